//! Calls the controllers and executes their commands.

use std::sync::Arc;

use mesita_api::marathon::MarathonError;
use mesita_api::projects::{FailureCause, ProjectChange, Verdict};
use mesita_api::transfers::OperationRequest;
use mesita_api::volume_record::KEY_PREFIX;
use mesita_base::time::{Now, Timestamp};
use mesita_controllers::{
    Command, Context, PlannedRelease, Records, ReleasesView, app_failure, await_reports_after_restore,
    held_services, launch_conditions, plan_release, volume_names,
};
use mesita_messages::operations::OperationAnswer;
use mesita_registry::core::State as RegistryState;
use mesita_state::{Instance, OperationsUpdate, ReleaseOrder, State};

use crate::core::app_state::AppState;
use crate::core::{ClusterAgent, Effect, Services};

impl Services {
    /// Lets the controller in `field` decide, and then carries out its commands. The field is empty meanwhile, so that the
    /// view can borrow all of the services.
    pub(in crate::core) fn run_controller<C: Default>(
        &mut self,
        field: fn(&mut Self) -> &mut C,
        decide: impl FnOnce(&mut C, &Self, &mut Context),
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        let mut controller = std::mem::take(field(self));
        let mut context = Context { now, rng: self.rng.clone(), commands: Vec::new() };
        decide(&mut controller, self, &mut context);
        *field(self) = controller;
        self.rng = context.rng;
        for command in context.commands {
            self.carry_out(command, now, effects);
        }
    }

    fn carry_out(&mut self, command: Command, now: Now, effects: &mut Vec<Effect>) {
        match command {
            Command::Propose(proposal) => _ = self.propose(*proposal, effects),
            Command::Record(update) => {
                let seq = self.propose(mesita_state::Command::Operations(update), effects);
                self.operations.on_proposed(seq);
            }
            Command::Kill(instance) => self.kill(&instance, now, effects),
            Command::Replace(instance) => self.stop_to_make_room(&instance, now.mono),
            Command::Evict(eviction) => self.evict(eviction),
            Command::ReviveOffers => self.demand.on_relaxed_requirements(),
            Command::Prune(round, agent_id, request) => {
                effects.push(Effect::Prune { round, agent_id, request })
            }
            Command::CheckRollback(inputs) => effects.push(Effect::CheckRollback(inputs)),
            Command::OrderVolumes(round, order) => effects.push(Effect::OrderVolumes { round, order }),
            Command::ListOtherTasks(round) => effects.push(Effect::ListOtherTasks { round }),
            Command::Drain(agent_id) => effects.push(Effect::SetAvailability { agent_id, drains: true }),
            Command::Reactivate(agent_id) => {
                effects.push(Effect::SetAvailability { agent_id, drains: false })
            }
            Command::CheckVotes(revision) => effects.push(Effect::CheckVotes { revision }),
            Command::MeasureLoad { cpu_agents, ingress_agents } => {
                effects.push(Effect::MeasureLoad { cpu_agents, ingress_agents })
            }
            Command::InspectFolders { agents, paths } => {
                let paths = Vec::from_iter(paths);
                let ask = |agent_id| Effect::InspectFolders { agent_id, paths: paths.clone() };
                effects.extend(agents.into_iter().map(ask));
            }
            Command::WarnOperator(text) => effects.push(Effect::WarnOperator { text }),
        }
    }

    /// Gives the orders that are due, and proposes the first update that is.
    pub(in crate::core) fn advance_operations(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.operations.checks_addresses() {
            let has_open_proposal = self.has_open_proposal();
            self.run_controller(
                |all| &mut all.operations,
                |operations, view, context| operations.readdress_instances(view, context, has_open_proposal),
                now,
                effects,
            );
        }
        self.operations.begin_check(now.mono, self.jobs.is_supported() && !self.ends_all, self.committed_seq);
        while self.operations.is_checking() {
            self.run_controller(
                |all| &mut all.operations,
                |operations, view, context| operations.advance(view, context),
                now,
                effects,
            );
        }
    }

    /// Proposes the verdicts that are reached, and does what else projects wait for.
    pub(in crate::core) fn advance_projects(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Some(undecided) = self.projects.begin_check(&self.state, now.mono) else { return };
        for release in undecided {
            // These ended tasks get successors. The framework ignores a task that it has given up or forgotten.
            self.kill_tasks(&Vec::from_iter(release.order.relaunched.iter().cloned()), now, effects);
            self.run_controller(
                |all| &mut all.projects,
                |releases, view, context| releases.advance(view, context, &release),
                now,
                effects,
            );
        }
        self.run_controller(
            |all| &mut all.projects,
            |releases, view, context| releases.end_check(view, context),
            now,
            effects,
        );
    }

    /// Plans a change that a client requests. Unlike [`plan_release`], this knows whether the running deployments give way to it.
    ///
    /// # Errors
    /// Those of [`plan_release`].
    pub fn plan_request(
        &self,
        state: &State,
        project: &str,
        change: &ProjectChange,
        author: &str,
        deployment_id: String,
        now: Timestamp,
    ) -> Result<PlannedRelease, MarathonError> {
        let mut planned = plan_release(self, state, project, change, author, deployment_id, now)?;
        if matches!(change, ProjectChange::Apply(apply) if apply.fails_if_busy()) {
            planned.plan.force = self.projects.has_only_stale_locks(state, project, &planned.plan, now);
        }
        Ok(planned)
    }

    /// Ends the releases with a service that none of these agents can run until the user acts.
    pub fn fail_unplaceable(&mut self, agents: &[ClusterAgent<'_>], now: Now, effects: &mut Vec<Effect>) {
        for release in self.projects.undecided_releases(&self.state) {
            let failure = release.order.started.iter().find_map(|id| {
                let failure = self.placement_failure(id, agents, now)?;
                Some(app_failure(self, id, None, FailureCause::NotPlaceable, failure.to_string()))
            });
            if let Some(verdict) = failure.map(Verdict::Failed) {
                self.run_controller(
                    |all| &mut all.projects,
                    |releases, view, context| releases.end_release(view, context, &release, verdict),
                    now,
                    effects,
                );
            }
        }
    }

    /// Ends the attempt of a job whose instance is about to be removed.
    pub(in crate::core) fn note_run_removal(&mut self, instance: &Instance, effects: &mut Vec<Effect>) {
        if let Some(update) = self.status_of(instance).and_then(|one| self.jobs.interrupt(self, one.view())) {
            self.propose(mesita_state::Command::Job(Box::new(update)), effects);
        }
    }

    /// Takes over the changes of the records.
    pub(in crate::core) fn operations_changed(&mut self, old: &State, new: &State) {
        if old.operations().revision() == new.operations().revision() {
            return;
        }
        let held = held_services(self);
        let mut has_new_scale = false;
        for (key, _, value) in old.operations().records().changes(new.operations().records()) {
            has_new_scale |= Records::is_scale(key);
            if Records::is_folders(key) {
                self.demand.on_relaxed_requirements();
            }
            let before = key.strip_prefix(KEY_PREFIX).map(|name| (name, launch_conditions(self, name)));
            self.records.take_over(key, value.map(|text| text.as_str()));
            self.records.volumes_of(key).iter().for_each(|name| self.operations.note_volume(name));
            if let Some((name, _)) = before.filter(|(name, before)| *before != launch_conditions(self, name))
            {
                let users = self.references.volume_users(name).cloned().chain(self.demand.apps());
                users.collect::<Vec<_>>().iter().for_each(|id| self.mark_dirty(id));
                self.demand.on_relaxed_requirements();
            }
        }
        let now_held = held_services(self);
        held.symmetric_difference(&now_held).for_each(|id| self.mark_dirty(id));
        if !held.is_subset(&now_held) || !old.volumes().changes(new.volumes()).is_empty() {
            self.demand.on_relaxed_requirements();
        }
        if has_new_scale {
            self.place_again();
        }
        self.operations.note_records();
    }

    /// Prepares the apps of a release that has just opened.
    pub(in crate::core) fn begin_release(&mut self, order: &ReleaseOrder) {
        // The user may have removed the cause of failures without changing a definition.
        for id in order.started.iter() {
            self.retry_image_loads(id);
            if ReleasesView::is_delayed(self, id) {
                self.end_delay(id);
            }
        }
        // Tasks that are ending already get the new time limit.
        for id in order.stopped.iter().chain(&order.removed).filter(|_| order.stop_timeout_seconds.is_some())
        {
            self.apps
                .get_mut(id)
                .into_iter()
                .flat_map(AppState::statuses_mut)
                .for_each(|one| one.kill_sent = None);
            self.mark_dirty(id);
        }
    }

    /// Whether a release waits for an app that cannot be launched. Then [`Services::fail_unplaceable`] may end it.
    #[must_use]
    pub fn has_waiting_release(&self) -> bool {
        let waits = |id: &String| {
            self.apps.get(id).is_some_and(|app| !app.rejects.is_empty())
                || self.secret_failure(id).is_some()
                || self.quota_failure(id).is_some()
                || self.image_load_failure(id).is_some()
        };
        self.projects.awaited_apps().any(waits)
    }

    /// Tells the framework whether every master understands the records of jobs. Until then, no job runs.
    pub fn set_job_records(&mut self, is_supported: bool) {
        self.jobs.set_supported(is_supported);
    }

    /// Tells the framework whether every master understands the records of copies. Until then, copies get no stamps.
    pub fn set_copy_records(&mut self, is_supported: bool) {
        if is_supported && !std::mem::replace(&mut self.has_copy_records, true) {
            volume_names(self).iter().for_each(|name| self.operations.note_volume(name));
            self.operations.note_records();
        }
    }

    /// Tells the framework whether every master knows restic repositories. Until then, it begins no backup to one.
    pub fn set_repositories(&mut self, is_supported: bool) {
        self.knows_repositories = is_supported;
    }

    /// Answers a request as [`mesita_controllers::Operations::answer`] does.
    ///
    /// # Errors
    /// The request names something that does not exist, or cannot be carried out now.
    pub fn answer_operation(
        &self,
        request: &OperationRequest,
        now: Now,
    ) -> Result<(OperationAnswer, Option<OperationsUpdate>), MarathonError> {
        self.operations.answer(self, request, now)
    }
}

/// The update for the state of a snapshot from which a cluster begins again. Its volumes may have moved since, so each waits
/// for the reports of all nodes. Its open transfers end: they may be long over.
#[must_use]
pub fn after_snapshot_restore(snapshot: &RegistryState, now: Timestamp) -> Option<OperationsUpdate> {
    let mut services = Services::new(Arc::clone(snapshot.service()), 0);
    services.refresh_agents(&RegistryState::default(), snapshot);
    await_reports_after_restore(&services, now)
}
