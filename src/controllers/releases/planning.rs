//! Decides what a change to a project does to each of its services.
//!
//! Such a change is a *release*. [`plan_release`] builds it in a [`ReleaseDraft`] and returns a single registry
//! command: the new app versions, their deployment steps, and an *order* that specifies what the release must achieve.
//! Both client requests and automatic rollbacks are planned here.
//!
//! As with Docker Compose, containers outlive their tasks. The [`KeptContainer`] label describes them, and changing its
//! `hash` makes the agent recreate them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesita_api::docker::{OtherContainer, Parameter};
use mesita_api::kept_container::{KEPT_CONTAINER, KeptContainer, RestoredImage};
use mesita_api::marathon::{App, MarathonError};
use mesita_api::projects::{
    Apply, Goal, ProjectChange, Receipt, Recreate, Removal, ServiceAction, ServiceDefinition,
};
use mesita_api::task_labels::{ONE_OFF, PROJECT, SERVICE};
use mesita_base::time::Timestamp;
use mesita_definitions::routes::{REMOVED_BY_RELEASE, ROUTES_TAKEN_AT, TAKES_ROUTES_FROM};
use mesita_definitions::{AppSpec, Apps, Behavior, check_change, ids};
use mesita_messages::release_plan::ReleasePlan;
use mesita_state::{
    Action, AppVersion, GroupChanges, Instance, NewRelease, Operation, Plan, ReleaseOrder, ReleaseRecord,
    State, new_version, project_group,
};
use serde_json::json;

use super::container_reuse::{action_in_same_containers, has_same_containers, in_stored_containers};
use super::containers::{is_one_off, name_of, scale_of, service_id};
use super::start_stop::volumes_generation_at;
use super::tags::accept_record;
use crate::operations::{backup_warnings, check_backup_sources, check_declared_dumps};
use crate::{ReleasesView, plan};

/// Number of releases of one project that may be without a verdict. More are refused.
const MAX_OPEN_RELEASES: usize = 500;

/// A release that the registry can record.
#[derive(Clone, Debug)]
pub struct PlannedRelease {
    /// The change of the registry.
    pub plan: Plan,
    /// What it does, for the client.
    pub receipt: Receipt,
    /// How it does that.
    pub services: ReleasePlan,
}

/// Collects the parts of a release.
pub(super) struct ReleaseDraft<'a> {
    pub(super) view: &'a dyn ReleasesView,
    pub(super) state: &'a State,
    pub(super) project: &'a str,
    pub(super) behavior: Behavior,
    now: Timestamp,
    pub(super) version_ns: i64,
    /// All apps before the change.
    pub(super) before: Apps,
    /// All apps after the change.
    pub(super) apps: Apps,
    /// The new versions, by app id.
    pub(super) versions: BTreeMap<String, AppVersion>,
    pub(super) order: ReleaseOrder,
    /// What happens to each service, by its name.
    pub(super) actions: BTreeMap<String, ServiceAction>,
    pub(super) plan: ReleasePlan,
    pub(super) warnings: Vec<String>,
    /// The project or app whose routes each service may take, by the id of the service.
    pub(super) route_sources: BTreeMap<String, String>,
    /// The instances that a rollback leaves running.
    pub(super) survivors: Vec<Arc<Instance>>,
}

/// Which dependent services a release may restart.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Followers {
    All,
    /// Only those that the request names.
    Selected,
}

/// Plans a change of a project. `state` may be newer than the one that the framework has processed. The apps of an
/// [`Apply`] must be valid and in canonical form.
///
/// # Errors
/// The project does not exist, is being deleted, or the apps do not belong to it or do not fit together.
/// Another service has one of their routes or ports.
pub fn plan_release(
    view: &dyn ReleasesView,
    state: &State,
    project: &str,
    change: &ProjectChange,
    author: &str,
    deployment_id: String,
    now: Timestamp,
) -> Result<PlannedRelease, MarathonError> {
    check_name(project)?;
    let (apps, newest) = view.definitions_in(state);
    let newest = newest.max(state.groups().newest_change().map_or(0, Timestamp::nanos));
    // Versions have milliseconds, as `/v2` shows them, and are later than all existing ones.
    let version_ns = (now.nanos() / 1_000_000 * 1_000_000).max(newest + 1_000_000);
    let mut draft = ReleaseDraft {
        view,
        state,
        project,
        behavior: Behavior::of_request(change),
        now,
        version_ns,
        before: apps.clone(),
        apps,
        versions: BTreeMap::new(),
        order: ReleaseOrder { author: author.to_owned(), ..ReleaseOrder::default() },
        actions: BTreeMap::new(),
        plan: ReleasePlan::new(),
        warnings: Vec::new(),
        route_sources: BTreeMap::new(),
        survivors: Vec::new(),
    };
    draft.check_admission(change)?;
    match change {
        ProjectChange::Apply(apply) => draft.apply(apply)?,
        ProjectChange::Start(selection) => {
            draft.start(selection, Operation::Start);
            draft.restore_removed(selection)?;
        }
        ProjectChange::Restart(selection) => draft.start(selection, Operation::Restart),
        ProjectChange::Stop(selection) => draft.stop(selection),
        ProjectChange::Remove(removal) => draft.remove_selected(removal, Operation::Remove),
        ProjectChange::Delete(removal) => draft.remove_selected(removal, Operation::Delete),
        ProjectChange::Rollback(rollback) => draft.roll_back(rollback)?,
    }
    draft.repeat_kept_definitions();
    draft.assign_routes()?;
    draft.warn_about_auth_users();
    draft.check_ports()?;
    draft.plan_left_volumes();
    draft.plan_replacements();
    draft.finish(deployment_id)
}

impl ReleaseDraft<'_> {
    /// Refuses a change of a project that does not exist, has too many open releases, or is still removing services.
    fn check_admission(&self, change: &ProjectChange) -> Result<(), MarathonError> {
        let project = self.project;
        let record = self.state.projects().get(self.project);
        if !matches!(change, ProjectChange::Apply(_)) && record.is_none() && self.members().is_empty() {
            return Err(MarathonError::NotFound(format!("project {project} not found in the cluster")));
        }
        let open =
            record.iter().flat_map(|record| &record.releases).filter(|release| release.verdict.is_none());
        if open.count() >= MAX_OPEN_RELEASES {
            let problem =
                format!("{project} already has {MAX_OPEN_RELEASES} releases in progress; try again later");
            return Err(MarathonError::Unavailable(problem));
        }
        let adds_services = matches!(change, ProjectChange::Apply(_) | ProjectChange::Rollback(_));
        if adds_services { self.check_no_removal() } else { Ok(()) }
    }

    /// Refuses new services while a release removes some.
    pub(super) fn check_no_removal(&self) -> Result<(), MarathonError> {
        let project = self.project;
        if self.state.projects().is_removing(project) {
            let problem =
                format!("services of {project} are still being removed; try again when they have stopped");
            return Err(MarathonError::Exists(problem));
        }
        Ok(())
    }

    /// The services and one-off tasks that the project has so far, as they are after the change.
    fn members(&self) -> Vec<Arc<AppSpec>> {
        let apps = self.state.apps_below(&project_group(self.project)).filter_map(|id| self.apps.get(id));
        let is_own =
            |app: &&Arc<AppSpec>| app.definition.labels.get(PROJECT).is_some_and(|own| own == self.project);
        apps.filter(is_own).cloned().collect()
    }

    /// All services that the project has after the change, also new ones.
    pub(super) fn services(&self) -> Vec<Arc<AppSpec>> {
        let new = self.versions.keys().filter(|id| !self.state.apps().contains_key(*id));
        let new = new.filter_map(|id| self.apps.get(id)).filter(|app| !is_one_off(app));
        self.selected(None).into_iter().chain(new.cloned()).collect()
    }

    /// The services that must reach the goal of the release, as they are after the change.
    pub(super) fn started_services(&self) -> Vec<Arc<AppSpec>> {
        let apps = self.order.started.iter().filter_map(|id| self.apps.get(id));
        apps.filter(|app| !is_one_off(app)).cloned().collect()
    }

    /// Whether the release replaces the tasks of an app, or starts its first ones.
    pub(super) fn is_renewed(&self, id: &str) -> bool {
        self.versions.get(id).is_some_and(|version| version.last_config_change_ns == self.version_ns)
    }

    /// The members with these names, or all services.
    pub(super) fn selected(&self, names: Option<&BTreeSet<String>>) -> Vec<Arc<AppSpec>> {
        let mut members = self.members();
        members.retain(|app| match names {
            Some(names) => names.contains(name_of(app)),
            None => !is_one_off(app),
        });
        members
    }

    fn apply(&mut self, apply: &Apply) -> Result<(), MarathonError> {
        self.order.goal = apply.goal;
        self.order.stop_timeout_seconds = apply.stop_timeout_seconds;
        self.order.timeout_seconds = apply.timeout_seconds;
        let mut replaced = Vec::new();
        for service in &apply.services {
            let mut app = self.parse_service_app(service)?;
            let id = app.id.clone();
            accept_record(&mut app, self.apps.get(&id).map(AsRef::as_ref))?;
            if let Some(source) = app.labels.remove(TAKES_ROUTES_FROM) {
                self.route_sources.insert(id.clone(), source);
            }
            self.warnings.extend(backup_warnings(self.view, &app));
            if !self.order.started.insert(id.clone()) {
                return Err(MarathonError::BadRequest(format!(
                    "the request lists app {id} twice; list it only once"
                )));
            }
            let has_failed = self.view.ended(&id).any(|ended| !ended.end.succeeded);
            let action = self.apply_service(app, service, apply, digest(&service.inputs), None);
            if action == ServiceAction::Recreate || (action == ServiceAction::Start && has_failed) {
                replaced.push(id);
            }
        }
        // A service may have fewer replicas than before, or may get or lose their identities.
        let applied = self.order.started.iter().filter_map(|id| self.apps.get(id));
        let replica_counts: BTreeMap<String, u32> = applied
            .map(|app| (service_id(app).to_owned(), app.deploy.numbered_replicas.unwrap_or(0)))
            .collect();
        for app in self.selected(None) {
            let count = replica_counts.get(service_id(&app));
            let is_surplus =
                count.is_some_and(|count| app.replica.as_ref().is_none_or(|replica| replica.slot > *count));
            let is_orphan = apply.remove_all_but.as_ref().is_some_and(|names| !names.contains(name_of(&app)));
            if (is_orphan || is_surplus) && !self.order.started.contains(app.id()) {
                self.remove(&app);
            }
        }
        self.check_room_of_successors()?;
        self.check_networks()?;
        check_backup_sources(self.view, &self.started_services())?;
        self.warnings.extend(check_declared_dumps(self.view, &self.services())?);
        // Docker Compose leaves the services alone that the user has not selected.
        self.restart_followers(
            replaced,
            match self.behavior {
                Behavior::Compose => Followers::Selected,
                Behavior::Deploy => Followers::All,
            },
        );
        self.order.monitoring = self.monitoring(apply);
        self.order.probation_ms = self.probation_ms(apply);
        Ok(())
    }

    /// The app of a service, with its service ports.
    fn parse_service_app(&self, service: &ServiceDefinition) -> Result<App, MarathonError> {
        let mut app: App = serde_json::from_value(service.app.clone())
            .map_err(|error| MarathonError::BadRequest(format!("invalid app definition: {error}")))?;
        let project = self.project;
        let group = project_group(self.project);
        let has_labels =
            app.labels.get(PROJECT).is_some_and(|own| own == project) && app.labels.contains_key(SERVICE);
        let is_pod = self.apps.get(&app.id).is_some_and(|stored| stored.pod.is_some());
        if !has_labels || ids::parent(&app.id) != Some(&group) || is_pod {
            return Err(MarathonError::BadRequest(format!(
                "{} is not a service of {project}: a service must be an app directly under {group}, with \
                 the labels {PROJECT}={project} and {SERVICE}",
                app.id
            )));
        }
        if service.one_off.is_some() {
            app.labels.insert(ONE_OFF.to_owned(), "true".to_owned());
        }
        self.apps.assign_service_ports(app).map_err(MarathonError::Invalid)
    }

    /// Gives a service the definition `app`. `restored_image` is for new containers.
    pub(super) fn apply_service(
        &mut self,
        mut app: App,
        service: &ServiceDefinition,
        apply: &Apply,
        inputs_hash: String,
        restored_image: Option<RestoredImage>,
    ) -> ServiceAction {
        let stored = self.apps.get(&app.id).cloned();
        let mut kept = stored.as_ref().and_then(|stored| stored.kept.as_deref().cloned()).unwrap_or_default();
        let is_recreated = match (&stored, service.recreate) {
            (None, _) | (_, Recreate::Always) => true,
            (Some(stored), Recreate::IfChanged) => {
                // The inputs of a service that was deployed through `/v2` are not known.
                (stored.kept.is_some() && kept.inputs_hash != inputs_hash)
                    || !has_same_containers(&stored.definition, &app)
                    || self.has_changed_secret(&app.id)
                    || self.shares_replaced_volumes(stored)
            }
            (Some(stored), Recreate::Never) => {
                app = in_stored_containers(&app, stored);
                false
            }
        };
        keep_route_marks(&mut app, stored.as_deref());
        if is_recreated || kept.hash.is_empty() {
            kept.hash = digest(&format!("{} {}", app.id, self.version_ns));
            kept.inputs_hash = inputs_hash;
            kept.restored_image = restored_image;
            kept.renews_volumes = service.renews_volumes;
            if is_recreated && service.renews_volumes {
                kept.volumes_generation = self.new_volumes_generation();
            } else if stored.is_none() && service.one_off.is_none() {
                kept.volumes_generation = self.volumes_generation_of_absent(&app.id);
            }
        }
        let mut relaunches_some = false;
        if let Some(stored) = &stored
            && !is_recreated
            && apply.goal != Goal::Created
        {
            relaunches_some = self.relaunch_ended(stored, None, service.stays_completed);
        }
        let action = match &stored {
            None => ServiceAction::Create,
            Some(_) if is_recreated => ServiceAction::Recreate,
            Some(stored) => {
                let is_down = !relaunches_some && self.is_down(stored, service.stays_completed);
                action_in_same_containers(stored, &app, is_down, self.behavior)
            }
        };
        self.describe_start(&mut kept, action, service, apply);
        if stored.as_ref().is_some_and(|stored| app.instances < scale_of(stored)) {
            // The agents must remove the surplus containers.
            self.order.pruned.get_or_insert_default();
        }
        kept.identity = service.identity.clone();
        kept.one_off = service.one_off.clone();
        kept.stopped_scale = None;
        let name = self.put(app, Some(kept), action);
        if relaunches_some && action == ServiceAction::Keep {
            self.actions.insert(name, ServiceAction::Start);
        }
        action
    }

    /// Notes in the label of a service how the agents start its containers in this release.
    fn describe_start(
        &self,
        kept: &mut KeptContainer,
        action: ServiceAction,
        service: &ServiceDefinition,
        apply: &Apply,
    ) {
        if action == ServiceAction::Keep {
            return;
        }
        self.behavior.record_in(kept);
        kept.is_rollback = self.order.operation == Operation::Rollback;
        // Agents replace the containers that Docker Compose created before this time, so round it up.
        let next_second = self.now.nanos() / 1_000_000_000 + 1;
        kept.takes_over_before = if apply.takes_over { Some(next_second) } else { None };
        if action != ServiceAction::Scale {
            let waits_for_client = service.one_off.as_ref().is_some_and(|one_off| one_off.ends_with_client);
            kept.is_create_only = apply.goal == Goal::Created || waits_for_client;
            kept.restarts_in_parallel = false;
        }
    }

    /// Whether an instance has an earlier value of a secret that the project stores as `PROJECT/SECRET`.
    pub(super) fn has_changed_secret(&self, id: &str) -> bool {
        let is_own = |name: &str| name.split_once('/').is_some_and(|(folder, _)| folder == self.project);
        self.view.changed_secrets(id).iter().any(|name| is_own(name))
    }

    /// Whether a service mounts the unnamed volumes of another one (`volumes_from`), which has got new ones since.
    fn shares_replaced_volumes(&self, stored: &AppSpec) -> bool {
        let group = project_group(self.project);
        stored.parameters().any(|parameter| {
            let Parameter::VolumesFrom { source: OtherContainer::Service(name), .. } = parameter else {
                return false;
            };
            let mut others = self.view.apps_in(&group).filter_map(|id| self.apps.get(id));
            let kept = others.find(|other| name_of(other) == name).and_then(|source| source.kept.as_ref());
            kept.zip(self.containers_defined_ns(stored))
                .is_some_and(|(kept, defined_ns)| kept.volumes_generation > volumes_generation_at(defined_ns))
        })
    }

    /// When a service got its present containers. A restart is a new configuration in the same containers.
    fn containers_defined_ns(&self, stored: &AppSpec) -> Option<i64> {
        let hash_of = |app: &AppSpec| app.kept.as_ref().map(|kept| kept.hash.clone());
        let has_same_hash = |version: &&AppVersion| {
            AppSpec::of_version(version).is_ok_and(|app| hash_of(&app) == hash_of(stored))
        };
        let first = self.state.apps().get(stored.id())?.versions().take_while(has_same_hash).last()?;
        Some(first.last_config_change_ns)
    }

    /// Restarts the services that follow those whose containers are replaced (`restart: true` in `depends_on`).
    pub(super) fn restart_followers(&mut self, mut replaced: Vec<String>, scope: Followers) {
        while let Some(id) = replaced.pop() {
            let followers: Vec<Arc<AppSpec>> =
                self.apps.followers(&id).filter_map(|other| self.apps.get(other).cloned()).collect();
            for app in followers {
                // A rollback cannot leave the instances of a follower running.
                if self.survivors.extract_if(.., |instance| instance.app_id == app.id()).count() > 0 {
                    replaced.push(app.id().to_owned());
                }
                let is_excluded = scope == Followers::Selected && !self.order.started.contains(app.id());
                if app.instances() > 0 && !is_excluded && !self.is_renewed(app.id()) {
                    self.put(app.definition.clone(), app.kept.as_deref().cloned(), ServiceAction::Restart);
                    self.order.started.insert(app.id().to_owned());
                    replaced.push(app.id().to_owned());
                }
            }
        }
    }

    fn remove_selected(&mut self, removal: &Removal, operation: Operation) {
        self.order.operation = operation;
        self.order.stop_timeout_seconds = removal.stop_timeout_seconds;
        self.order.pruned = Some(removal.leftovers.clone());
        for app in self.selected(removal.services.as_ref()) {
            if removal.keeps_definitions && !is_one_off(&app) {
                self.order.kept_definitions.insert(app.id().to_owned(), json!(app.definition).to_string());
            }
            self.remove(&app);
        }
        for app in self.members().iter().filter(|app| removal.leftovers.one_offs && is_one_off(app)) {
            self.remove(app);
        }
        self.order.ends_project = operation == Operation::Delete && self.members().is_empty();
    }

    pub(super) fn remove(&mut self, app: &AppSpec) {
        self.apps.remove(app.id());
        self.versions.remove(app.id());
        self.order.removed.insert(app.id().to_owned());
        self.order.pruned.get_or_insert_default();
        self.actions.insert(name_of(app).to_owned(), ServiceAction::Remove);
    }

    /// Gives an app a new version, unless nothing changes. Its tasks are replaced unless they only change in number. Returns
    /// the name of the service.
    pub(super) fn put(&mut self, mut app: App, kept: Option<KeptContainer>, action: ServiceAction) -> String {
        if let Some(kept) = kept {
            app.labels.insert(KEPT_CONTAINER.to_owned(), json!(kept).to_string());
        }
        let keeps_tasks = matches!(action, ServiceAction::Keep | ServiceAction::Scale | ServiceAction::Stop);
        let is_same = self.apps.get(&app.id).is_some_and(|stored| stored.definition == app);
        let id = app.id.clone();
        let definition = json!(app).to_string().into_bytes();
        let spec = AppSpec::new(app);
        let name = name_of(&spec).to_owned();
        self.actions.insert(name.clone(), action);
        if keeps_tasks && is_same {
            return name;
        }
        let config_ns = match self.state.apps().get(&id) {
            Some(entry) if keeps_tasks => entry.current.last_config_change_ns,
            _ => self.version_ns,
        };
        self.versions.insert(id.clone(), new_version(id.clone(), definition, self.version_ns, config_ns));
        self.apps.insert(id, Arc::new(spec));
        name
    }

    /// Sets or removes a label of the cluster's own, which replaces no task. A removed service stays removed in the draft.
    pub(super) fn relabel(&mut self, app: &AppSpec, name: &str, value: Option<String>) {
        let id = app.id().to_owned();
        let mut definition = app.definition.clone();
        match value {
            Some(value) => definition.labels.insert(name.to_owned(), value),
            None => definition.labels.remove(name),
        };
        let latest = self.versions.get(&id).or_else(|| Some(&self.state.apps().get(&id)?.current));
        let config_ns = latest.map_or(self.version_ns, |version| version.last_config_change_ns);
        let encoded = json!(definition).to_string().into_bytes();
        self.versions.insert(id.clone(), new_version(id.clone(), encoded, self.version_ns, config_ns));
        if self.apps.get(&id).is_some() {
            self.apps.insert(id, Arc::new(AppSpec::new(definition)));
        }
    }

    /// The steps of the deployment that removes these apps, and changes the others.
    fn steps(&mut self, removed: &[String]) -> Result<Vec<Vec<Action>>, MarathonError> {
        let kind = |version: &AppVersion| {
            let has_tasks = self.apps.get(&version.id).is_some_and(|app| app.instances() > 0);
            let is_replaced = version.last_config_change_ns == self.version_ns && has_tasks;
            if is_replaced && self.state.apps().contains_key(&version.id) {
                "RestartApplication"
            } else {
                "ScaleApplication"
            }
        };
        let staying = self.versions.iter().filter(|(id, _)| self.apps.get(id).is_some());
        let mut kinds: BTreeMap<_, _> = staying.map(|(id, version)| (id.clone(), kind(version))).collect();
        let mut ending = self.ending_data_users();
        if !ending.is_empty() {
            // These may have waited in the deployment that this one replaces.
            for app in self.changing_services() {
                kinds.entry(app.id().to_owned()).or_insert("ScaleApplication");
            }
        }
        ending.extend_from_slice(removed);
        let steps = plan(&self.apps, self.state.groups().created(), &kinds, &ending);
        self.order_steps(steps)
    }

    /// Checks that the apps fit together, and turns the draft into the plan and the receipt.
    fn finish(mut self, deployment_id: String) -> Result<PlannedRelease, MarathonError> {
        let groups = self.state.groups().created();
        let changed = self.versions.keys().map(String::as_str);
        check_change(&self.apps, groups, changed, std::iter::empty()).map_err(MarathonError::Invalid)?;
        self.order.changes = self.changes();
        let number = self.state.projects().next_number(self.project);
        let definitions = self.restorable_definitions();
        let mut postponed = self.postpone_surplus_replicas(number);
        if self.behavior == Behavior::Deploy {
            postponed.extend(self.postpone_removals(number));
        }
        let removed: Vec<String> = self.order.removed.difference(&postponed).cloned().collect();
        let steps = self.steps(&removed)?;
        let release = ReleaseRecord {
            number,
            time_ns: self.now.nanos(),
            order: json!(self.order).to_string(),
            is_deployment: Some(!definitions.is_empty()),
            definitions,
            ..ReleaseRecord::default()
        };
        let version = Timestamp::from_nanos(self.version_ns);
        let kept_tasks = self
            .survivors
            .iter()
            .map(|instance| (instance.instance_id.clone(), instance.task_id.clone()))
            .collect();
        let plan = Plan {
            deployment_id: deployment_id.clone(),
            version,
            steps,
            apps: self.versions.into_values().collect(),
            removed,
            force: true,
            create: false,
            group_changes: Some(GroupChanges::default()),
            release: Some(NewRelease { project: self.project.to_owned(), release, ..NewRelease::default() }),
            kept_tasks,
        };
        // The replicas of a service have the same findings.
        let mut seen = BTreeSet::new();
        self.warnings.retain(|warning| seen.insert(warning.clone()));
        let receipt = Receipt {
            release: number,
            deployment_id,
            version: version.rfc3339_millis(),
            actions: self.actions,
            changes: self.order.changes,
            restores: self.order.restores,
            monitoring: self.order.monitoring,
            warnings: self.warnings,
        };
        Ok(PlannedRelease { plan, receipt, services: self.plan })
    }
}

/// Only the cluster sets these labels. A service that is applied keeps the routes that it has taken, and is no longer leaving.
fn keep_route_marks(app: &mut App, stored: Option<&AppSpec>) {
    app.labels.remove(REMOVED_BY_RELEASE);
    app.labels.remove(ROUTES_TAKEN_AT);
    if let Some(time) = stored.and_then(|stored| stored.definition.labels.get(ROUTES_TAKEN_AT)) {
        app.labels.insert(ROUTES_TAKEN_AT.to_owned(), time.clone());
    }
}

fn check_name(project: &str) -> Result<(), MarathonError> {
    let is_plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    if project.starts_with(is_plain)
        && project.chars().all(|letter| is_plain(letter) || "-_".contains(letter))
    {
        return Ok(());
    }
    Err(MarathonError::BadRequest(format!(
        "invalid project name {project:?}: use only lowercase letters, digits, `-` and `_`, and start with \
         a letter or digit"
    )))
}

/// A number that follows from a text, in hexadecimal digits (FNV-1a with 128 bits).
pub(super) fn digest(text: &str) -> String {
    let add = |hash: u128, byte: u8| (hash ^ u128::from(byte)).wrapping_mul(0x0100_0000_0000_0000_0000_013b);
    format!("{:032x}", text.bytes().fold(0x6c62_272e_07bb_0142_62b8_2175_6295_c58d, add))
}
