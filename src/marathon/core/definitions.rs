//! Tracks the replicated state: parses app definitions and indexes instances.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesita_controllers::Scale;
use mesita_definitions::AppSpec;
use mesita_state::{AppEntry, AppVersion, Instance, State};

use super::app_state::AppState;
use super::instance_status::InstanceStatus;
use super::io::Effect;
use super::nodes;
use super::state::Services;

/// A parsed version of an app.
#[derive(Clone, Debug)]
pub(super) struct Version {
    pub(super) version_ns: i64,
    /// The first version with the same configuration.
    pub(super) config_ns: i64,
    /// The definition as the user wrote it.
    pub(super) stored: Arc<AppSpec>,
    /// The definition on the present nodes ([`super::nodes::with_placement`]), with the autoscaler's count.
    pub(super) app: Arc<AppSpec>,
}

impl Version {
    /// Parses a stored version. The master validated it before it was proposed, so an error means that the data is
    /// damaged, or that a later version of mesita wrote it.
    fn read(stored: &AppVersion) -> Result<Self, serde_json::Error> {
        let app = Arc::new(AppSpec::of_version(stored)?);
        let config_ns = stored.last_config_change_ns;
        Ok(Self { version_ns: stored.version_ns, config_ns, stored: Arc::clone(&app), app })
    }
}

/// The parsed definitions of an app.
#[derive(Clone, Debug)]
pub(super) struct AppDefinitions {
    pub(super) current: Version,
    /// The previous version, which applies while the app waits for its deployment step.
    pub(super) before: Option<Version>,
    /// The newest version of a compose service that has been healthy ([`super::served`]).
    pub(super) served: Option<Version>,
    /// Instances with an earlier version have another configuration.
    pub(super) config_ns: i64,
}

impl AppDefinitions {
    pub(super) fn versions(&self) -> impl Iterator<Item = &Version> {
        [Some(&self.current), self.before.as_ref(), self.served.as_ref()].into_iter().flatten()
    }

    pub(super) fn versions_mut(&mut self) -> impl Iterator<Item = &mut Version> {
        [Some(&mut self.current), self.before.as_mut(), self.served.as_mut()].into_iter().flatten()
    }
}

impl Services {
    /// Takes over a new replicated state, and processes only the entries that differ.
    pub(super) fn on_state(&mut self, state: Arc<State>) {
        if Arc::ptr_eq(&self.state, &state) {
            return;
        }
        let old = std::mem::replace(&mut self.state, Arc::clone(&state));
        for (id, _, entry) in old.apps().changes(state.apps()) {
            let before = self.known_apps.apps.get(id).cloned();
            self.app_changed(id, entry);
            let definitions = self.apps.get(id).and_then(AppState::definitions);
            self.operations.note_app(id, definitions.map(|all| &*all.current.app));
            self.projects.note_definition(
                id,
                before.as_deref(),
                self.known_apps.apps.get(id).map(Arc::as_ref),
            );
        }
        let mut is_deployed = false;
        for (_, before, after) in old.deployments().changes(state.deployments()) {
            is_deployed = true;
            for deployment in [before, after].into_iter().flatten() {
                for id in deployment.affected() {
                    self.mark_dirty(id);
                }
                self.progress.on_recorded(&deployment.id, after.map(AsRef::as_ref));
            }
        }
        if is_deployed {
            self.progress.find_deployed_apps(&state);
        }
        let mut inherited_apps = BTreeSet::new();
        for (id, before, after) in old.instances().changes(state.instances()) {
            self.instance_changed(id, before, after);
            if let Some(instance) = after
                && before.is_none()
                && !self.is_launching(instance)
            {
                inherited_apps.insert(instance.app_id.clone());
            }
        }
        inherited_apps.iter().for_each(|id| self.presume_served(id));
        self.projects.on_state(&old, &state).iter().for_each(|opened| self.begin_release(&opened.order));
        self.jobs.on_state(&old, &state, &self.known_apps.apps);
        self.volumes_changed(&old, &state);
        self.operations_changed(&old, &state);
        self.holds_changed(&old, &state);
        for (_, before, after) in old.reservations().by_instance().changes(state.reservations().by_instance())
        {
            self.reservation_changed(before, after);
        }
        if !Arc::ptr_eq(old.secrets(), state.secrets()) {
            self.secrets_changed(&old, &state);
        }
        if !Arc::ptr_eq(old.images(), state.images()) {
            self.images_changed(&old, &state);
        }
    }

    /// Wakes the apps that can start anywhere now, because a volume is forgotten.
    fn volumes_changed(&mut self, old: &State, new: &State) {
        let changes = old.volumes().changes(new.volumes());
        changes.iter().for_each(|(name, ..)| self.operations.note_volume(name));
        let forgotten: Vec<&String> =
            changes.into_iter().filter(|(_, _, after)| after.is_none()).map(|(name, _, _)| name).collect();
        if forgotten.is_empty() {
            return;
        }
        // Volumes of instances that ended before this master led have no known users. An app that waits for one has
        // missing instances.
        let users = forgotten.into_iter().flat_map(|name| self.references.volume_users(name)).cloned();
        let apps: Vec<String> = users.chain(self.demand.apps()).collect();
        apps.iter().for_each(|id| self.mark_dirty(id));
        self.demand.on_relaxed_requirements();
    }

    /// Wakes the apps whose secrets now exist, or are gone.
    fn secrets_changed(&mut self, old: &State, new: &State) {
        let (old, new) = (old.secrets(), new.secrets());
        let names = old.iter().chain(new.iter()).map(|secret| secret.name.as_str());
        let changed = names.filter(|name| old.get(name).is_some() != new.get(name).is_some());
        let apps: Vec<String> =
            changed.flat_map(|name| self.references.secret_users(name)).cloned().collect();
        apps.iter().for_each(|id| self.mark_dirty(id));
    }

    /// Ends the launch delay of apps for which a client has just given an image to the masters. The launches may have
    /// failed because no registry had it.
    fn images_changed(&mut self, old: &State, new: &State) {
        let (old, new) = (old.images(), new.images());
        let is_given = |name: &str| new.find(name).is_some_and(|image| old.find(name) != Some(image));
        let delayed = self.apps.iter().filter(|(_, app)| app.delay.is_some());
        let waiting = delayed.filter(|(_, app)| {
            let definitions = app.definitions();
            definitions.is_some_and(|definitions| definitions.current.app.images().any(is_given))
        });
        let waiting: Vec<String> = waiting.map(|(id, _)| id.clone()).collect();
        waiting.iter().for_each(|id| self.end_delay(id));
        // A name may now mean an image for another processor.
        let mut names = new.iter().flat_map(|image| image.aliases.iter().chain([&image.name]));
        if names.any(|name| old.find(name).is_some() && old.architectures(name) != new.architectures(name)) {
            self.place_again();
        }
    }

    /// Marks an app that changed in some way, so that the next [`Services::settle`] processes it.
    pub(super) fn mark_dirty(&mut self, app_id: &str) {
        self.progress.note_change();
        self.projects.note_change();
        self.operations.note_change();
        if self.dirty_apps.contains(app_id) {
            return;
        }
        let mut marked = vec![app_id.to_owned()];
        // The other replicas may wait for this one, also after its removal.
        let set = app_id.rsplit_once('-').map_or(app_id, |(set, _)| set);
        marked.extend(self.references.replicas(set).cloned());
        while let Some(id) = marked.pop() {
            // These may wait for this app.
            let is_waiting = |other: &&String| {
                !self.dirty_apps.contains(*other)
                    && (self.unstarted(other).is_some() || self.follows_dependencies(other))
            };
            let dependents = self.references.dependents(&id).filter(is_waiting);
            marked.extend(dependents.cloned());
            self.dirty_apps.insert(id);
        }
    }

    /// Marks every app, as [`Services::mark_dirty`] does.
    pub(super) fn mark_all_dirty(&mut self) {
        let apps: Vec<String> = self.apps.keys().cloned().collect();
        apps.iter().for_each(|id| self.mark_dirty(id));
    }

    fn app_changed(&mut self, id: &str, entry: Option<&Arc<AppEntry>>) {
        self.mark_dirty(id);
        let Some(entry) = entry else {
            self.apps.entry(id.to_owned()).or_default().remove_definitions();
            self.known_apps.apps.remove(id);
            return self.forget_if_over(id);
        };
        let config_ns = entry.current.last_config_change_ns;
        let before = entry.earlier.last().and_then(|stored| self.parsed_version(stored).ok());
        let served = self.definitions(id).and_then(|known| known.served.as_ref());
        let served = served.and_then(|served| self.newest_of_config(entry, served.config_ns));
        let definitions = self.parsed_version(&entry.current).map(|current| AppDefinitions {
            current,
            before,
            served,
            config_ns,
        });
        let current = definitions.as_ref().ok().map(|definitions| Arc::clone(&definitions.current.stored));
        let needed = current.iter().flat_map(|app| &app.depends_on);
        let needed: Vec<String> = needed.map(|dependency| dependency.app_id.clone()).collect();
        self.known_apps.put(id, entry.current.version_ns, current);
        let versions = definitions.iter().flat_map(AppDefinitions::versions);
        versions.for_each(|version| self.references.add(&version.app));
        let app = self.apps.entry(id.to_owned()).or_default();
        // Between two attempts of a crashing app, only its last failure shows that it has started before.
        entry.last_failure.iter().for_each(|failure| app.note_launch(failure.version_ns));
        let was_damaged = app.damage().is_some();
        if app.redefine(config_ns, definitions) {
            self.unreported_damage.insert(id.to_owned());
        }
        if was_damaged {
            // Now the framework may know which ports the instances use.
            for status in app.statuses() {
                self.port_index.add(status);
                self.default_load.add(status);
            }
        }
        // These may have waited for the end of this app, which now runs on.
        needed.iter().for_each(|id| self.mark_dirty(id));
    }

    /// Parses a stored version, unless the framework has done that before.
    fn parsed_version(&self, stored: &AppVersion) -> Result<Version, serde_json::Error> {
        let mut known = self.definitions(&stored.id).into_iter().flat_map(AppDefinitions::versions);
        if let Some(version) = known.find(|version| version.version_ns == stored.version_ns) {
            return Ok(version.clone());
        }
        let read = Version::read(stored)?;
        let placed = nodes::with_placement(
            &self.nodes,
            &self.windows,
            self.state.images(),
            &read.stored,
            self.has_one_node,
        );
        Ok(Version { app: Scale::apply(self.records.scale(read.stored.id()), placed), ..read })
    }

    /// The newest version of an app with this configuration, if one is still stored and can be read.
    pub(super) fn newest_of_config(&self, entry: &AppEntry, config_ns: i64) -> Option<Version> {
        let stored = entry.versions().find(|stored| stored.last_config_change_ns == config_ns)?;
        self.parsed_version(stored).ok()
    }

    fn forget_if_over(&mut self, id: &str) {
        if self.apps.get(id).is_some_and(AppState::is_over) {
            self.apps.remove(id);
            self.references.remove(id);
        }
    }

    /// Reports each damaged app once.
    pub(super) fn report_damage(&mut self, effects: &mut Vec<Effect>) {
        for app_id in std::mem::take(&mut self.unreported_damage) {
            if let Some(problem) = self.damage(&app_id).map(str::to_owned) {
                effects.push(Effect::ReportDamage { app_id, problem });
            }
        }
    }

    /// Why the stored definition of an app cannot be read. `None` if it can be read, or if there is no such app.
    #[must_use]
    pub fn damage(&self, id: &str) -> Option<&str> {
        self.apps.get(id)?.damage()
    }

    fn instance_changed(&mut self, id: &str, before: Option<&Arc<Instance>>, after: Option<&Arc<Instance>>) {
        for instance in [before, after].into_iter().flatten() {
            self.mark_dirty(&instance.app_id);
        }
        let mut status_before = None;
        if let Some(before) = before {
            before.task_ids().iter().for_each(|task_id| drop(self.by_task.remove(task_id)));
            status_before = self.apps.get_mut(&before.app_id).and_then(|app| app.remove_status(id));
            if let Some(status) = &status_before {
                self.port_index.remove(status);
                self.default_load.remove(status);
            }
            self.forget_if_over(&before.app_id);
        }
        // A relaunched instance has another task, to which the status of the old one does not apply.
        let is_over =
            |status: &mut InstanceStatus| after.is_none_or(|after| status.instance.task_id != after.task_id);
        if let Some(status) = status_before.take_if(is_over) {
            self.directory_reports.note_forgotten(&status);
        }
        let Some(after) = after else { return };
        self.by_task.extend(after.task_ids().into_iter().map(|task_id| (task_id, id.to_owned())));
        let status = match status_before {
            Some(status) => InstanceStatus { instance: Arc::clone(after), ..status },
            None => {
                let mut status = InstanceStatus::new(Arc::clone(after), self.launched_from(after));
                // The master does not know a task before its launch, so the framework need not ask about it.
                status.set_confirmed(self.is_launching(after) || status.has_ended());
                status
            }
        };
        // The instance may be of a removed app, or need other apps than the current definition.
        if let Some(app) = &status.app {
            self.references.add(app);
        }
        self.references.add_volumes(after);
        self.port_index.add(&status);
        self.default_load.add(&status);
        self.apps.entry(after.app_id.clone()).or_default().put_status(status);
    }

    /// Returns the definition that an instance was launched from, or the current one if that version is not stored
    /// any more.
    pub(super) fn launched_from(&self, instance: &Instance) -> Option<Arc<AppSpec>> {
        let definitions = self.definitions(&instance.app_id);
        let mut versions = definitions.into_iter().flat_map(AppDefinitions::versions);
        if let Some(version) = versions.find(|one| one.version_ns == instance.version_ns) {
            return Some(Arc::clone(&version.app));
        }
        let mut others = self.instances_of(&instance.app_id);
        if let Some((_, status)) = others.find(|(other, _)| other.version_ns == instance.version_ns) {
            return status.app.clone();
        }
        // A deployment keeps the definitions of the apps that it removes.
        let removed = || {
            let mut removed = self.state.deployments().values().flat_map(|deployment| &deployment.removed);
            removed.find(|entry| entry.current.id == instance.app_id)
        };
        let entry = self.state.apps().get(&instance.app_id).or_else(removed);
        let mut stored = entry.into_iter().flat_map(|entry| entry.earlier.iter().chain([&entry.current]));
        let version = stored
            .find(|version| version.version_ns == instance.version_ns)
            .and_then(|version| Version::read(version).ok())
            .or_else(|| definitions.map(|definitions| definitions.current.clone()));
        version.map(|version| version.app)
    }

    /// The parsed definitions of an app. `None` if the app was removed.
    pub(super) fn definitions(&self, app_id: &str) -> Option<&AppDefinitions> {
        self.apps.get(app_id)?.definitions()
    }

    /// The recorded instances of an app with their status.
    pub(super) fn instances_of<'a>(
        &'a self,
        app_id: &str,
    ) -> impl Iterator<Item = (&'a Arc<Instance>, &'a InstanceStatus)> + use<'a> {
        let statuses = self.apps.get(app_id).into_iter().flat_map(AppState::statuses);
        statuses.map(|status| (&status.instance, status))
    }

    /// The recorded instances of all apps.
    pub(super) fn all_statuses(&self) -> impl Iterator<Item = &InstanceStatus> {
        self.apps.values().flat_map(AppState::statuses)
    }

    pub(super) fn all_statuses_mut(&mut self) -> impl Iterator<Item = &mut InstanceStatus> {
        self.apps.values_mut().flat_map(AppState::statuses_mut)
    }

    pub(super) fn status_of(&self, instance: &Instance) -> Option<&InstanceStatus> {
        self.apps.get(&instance.app_id)?.status(&instance.instance_id)
    }

    pub(super) fn status_mut(&mut self, instance: &Instance) -> Option<&mut InstanceStatus> {
        self.apps.get_mut(&instance.app_id)?.status_mut(&instance.instance_id)
    }

    pub(super) fn instance_of(&self, task_id: &str) -> Option<Arc<Instance>> {
        self.by_task.get(task_id).and_then(|id| self.state.instances().get(id)).cloned()
    }

    /// Whether the framework has not sent the ACCEPT for the task of an instance yet.
    fn is_launching(&self, instance: &Instance) -> bool {
        self.launches.of_app(&instance.app_id).any(|one| one.task_id == instance.task_id)
    }
}
