//! Handles the events that the master sends.

use std::sync::Arc;
use std::time::Duration;

use mesita_api::copies::VOLUME_REFUSED;
use mesita_api::v1::scheduler::{Event, call, event};
use mesita_api::v1::{self, TaskState};
use mesita_base::time::Now;
use mesita_state::{Command, Failure, Instance};

use super::app_state::FreeInstanceId;
use super::completion::{failed_by_itself, has_label};
use super::health::first_probe;
use super::in_place::DataLocation;
use super::instance_status::{InstanceStatus, KILL_RETRY_INTERVAL};
use super::io::Effect;
use super::state::Services;

impl Services {
    pub(super) fn on_event(&mut self, event: Event, now: Now, effects: &mut Vec<Effect>) {
        match event.r#type() {
            event::Type::Subscribed => {
                if let Some(subscribed) = event.subscribed {
                    self.on_subscribed(subscribed.framework_id, now, effects);
                }
            }
            event::Type::Offers => {
                self.on_offers(event.offers.map(|offers| offers.offers).unwrap_or_default(), now, effects);
            }
            event::Type::Update => {
                if let Some(update) = event.update {
                    self.on_update(update.status, now, effects);
                }
            }
            event::Type::InverseOffers => {
                self.accept_inverse_offers(event.inverse_offers.unwrap_or_default().inverse_offers, effects);
            }
            event::Type::Error => {
                let message = event.error.map(|error| error.message).unwrap_or_default();
                self.on_error(&message, now, effects);
            }
            event::Type::Failure => {
                let of_agent = event.failure.filter(|failure| failure.executor_id.is_none());
                if let Some(agent_id) = of_agent.and_then(|failure| failure.agent_id) {
                    self.link.note_failed_agent(agent_id.value);
                }
            }
            // Other events need no reaction: if an offer was rescinded, its ACCEPT leads to status updates.
            _ => {}
        }
    }

    fn on_update(&mut self, update: v1::TaskStatus, now: Now, effects: &mut Vec<Effect>) {
        let Ok(state) = TaskState::try_from(update.state) else {
            self.acknowledge(&update, effects);
            return;
        };
        if update.reason() == v1::task_status::Reason::Reconciliation {
            self.on_reconciled(now);
        }
        // A task that the framework has given up counts as unknown.
        let known = self
            .instance_of(&update.task_id.value)
            .filter(|instance| self.status_of(instance).is_some_and(|status| !status.removal_proposed));
        if let Some(instance) = known.as_ref().filter(|instance| instance.is_pod()) {
            self.acknowledge(&update, effects);
            return self.on_container_update(instance, state, update, now, effects);
        }
        if let Some(instance) = &known
            && self.on_final_update(instance, state, &update, now, effects)
        {
            if let Some(status) = self.status_mut(instance) {
                status.confirmed = true;
            }
            self.mark_dirty(&instance.app_id);
            return;
        }
        self.acknowledge(&update, effects);
        let Some(instance) = known else {
            self.kill_unknown_task(&update, state, effects);
            return;
        };
        self.on_instance_update(&instance, state, update, now, effects);
    }

    /// Handles an update of an instance: that of its task, or the sum of its tasks if it belongs to a pod.
    pub(super) fn on_instance_update(
        &mut self,
        instance: &Arc<Instance>,
        state: TaskState,
        update: v1::TaskStatus,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        self.mark_dirty(&instance.app_id);
        if self.status_of(instance).is_some_and(|status| !status.confirmed)
            && self.state.capacity().of_app(&instance.app_id).next().is_some()
        {
            // Other apps have left room for this instance as if it had exited.
            self.demand.on_relaxed_requirements();
        }
        if state != TaskState::TaskUnreachable
            && self.status_of(instance).is_some_and(InstanceStatus::awaits_replacement)
        {
            // The app has declined the offers of that agent.
            self.demand.on_relaxed_requirements();
        }
        let Some(status) = self.status_mut(instance) else { return };
        status.confirmed = status.pod_tasks.are_confirmed();
        let waits = state == TaskState::TaskUnreachable && self.on_unreachable(instance, &update, now);
        if waits {
            return;
        }
        if counts_as_ended(state) {
            self.on_ended(instance, state, &update, now, effects);
            return;
        }
        let Some(status) = self.status_mut(instance) else { return };
        // The agent is reachable again.
        status.unreachable = None;
        // A task never returns to an earlier state, so ignore late updates.
        let is_new = status.state != state;
        if rank(state) >= rank(status.state) || status.state == TaskState::TaskUnreachable {
            status.state = state;
        }
        if state == TaskState::TaskRunning && status.running_since.is_none() {
            self.on_running(instance, now, effects);
        }
        if is_new {
            self.note_progress(&instance.app_id, now.mono);
        }
        if let Some(status) = self.status_mut(instance) {
            note_health_and_addresses(status, update);
        }
    }

    /// Kills a task of this framework that the registry does not record, for example because its app was removed
    /// while the agent was unreachable.
    fn kill_unknown_task(&mut self, update: &v1::TaskStatus, state: TaskState, effects: &mut Vec<Effect>) {
        // The task has ended, or its agent is unreachable. The master would answer a KILL with the same update, for
        // ever.
        if counts_as_ended(state) {
            self.unknown_tasks.remove(&update.task_id.value);
            return;
        }
        if self.launching().any(|one| one.has_task(&update.task_id.value)) {
            return;
        }
        if let Some(agent_id) = &update.agent_id {
            self.unknown_tasks.insert(update.task_id.value.clone(), agent_id.value.clone());
        }
        let kill = call::Kill {
            task_id: update.task_id.clone(),
            agent_id: update.agent_id.clone(),
            kill_policy: None,
        };
        self.call(call::Type::Kill, |call| call.kill = Some(kill), effects);
    }

    fn on_running(&mut self, instance: &Instance, now: Now, effects: &mut Vec<Effect>) {
        self.forget_failed_launches(&instance.app_id);
        self.operations.note_launch_result(&self.records, instance, false);
        if instance.started_ns.is_none() {
            // Record the start time, so that a new leader knows it.
            let started = Instance { started_ns: Some(now.wall.nanos()), ..instance.clone() };
            self.propose(Command::RecordInstance(Box::new(started)), effects);
        }
        let Some(status) = self.status_mut(instance) else { return };
        status.running_since = Some(now.mono);
        status.started.get_or_insert(now.wall);
        let app = status.app.clone();
        // After an election, the health of all tasks is unknown. Those that ran before need no time to start.
        let ran_before = instance.started_ns.is_some();
        for (check, found) in app.iter().flat_map(|app| &app.health_checks).zip(&mut status.checks) {
            if check.is_run_by_framework() {
                let delay = if ran_before { Duration::ZERO } else { first_probe(check) };
                found.next = Some(now.mono.after(delay));
            }
        }
    }

    /// Handles the end of a task: removes the instance from the registry. The framework launches it again if the app
    /// still needs it.
    fn on_ended(
        &mut self,
        instance: &Arc<Instance>,
        state: TaskState,
        update: &v1::TaskStatus,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        self.operations.note_launch_result(&self.records, instance, has_label(update, VOLUME_REFUSED));
        let killed = self.status_of(instance).is_some_and(|status| status.killing);
        let is_attempt = !killed && (state == TaskState::TaskFinished || failed_by_itself(state, update));
        let is_counted = self.has_extended_records && is_attempt && self.max_restarts(instance).is_some();
        let has_succeeded = is_counted && self.has_outlived_window(instance, now.wall);
        if let Some(status) = self.status_mut(instance) {
            status.state = state;
            status.failures = if has_succeeded { 1 } else { status.failures + u32::from(is_counted) };
        }
        // The app is not to blame if its agent is being drained, or if the offer was no longer valid.
        let is_because = |reason: v1::task_status::Reason| update.reason == Some(reason.into());
        let drained = is_because(v1::task_status::Reason::AgentDraining);
        let is_the_apps_fault = !drained && !is_because(v1::task_status::Reason::InvalidOffers);
        let delays_relaunch = is_the_apps_fault
            && !killed
            && matches!(
                state,
                TaskState::TaskFailed
                    | TaskState::TaskError
                    | TaskState::TaskDropped
                    | TaskState::TaskGone
                    | TaskState::TaskFinished
            );
        let is_machine_available =
            matches!(state, TaskState::TaskFailed | TaskState::TaskFinished | TaskState::TaskKilled)
                && !drained;
        if let Some(status) = self.status_mut(instance).filter(|_| is_machine_available) {
            status.ended = Some(now.mono);
        }
        if drained {
            self.reset_delay(&instance.app_id);
        }
        if delays_relaunch {
            self.delay_relaunch(instance, update, now.mono);
        }
        if delays_relaunch && state == TaskState::TaskFinished {
            // Marathon does not count this as a failure, so the registry does not record it.
            self.note_end(instance, state, now);
        } else if delays_relaunch {
            let message = update.message.clone().unwrap_or_default();
            self.record_failure(instance, state, message, now, effects);
        }
        self.propose_removal(instance, effects);
    }

    /// Records the last failure of an app, which `/v2` shows to users.
    pub(super) fn record_failure(
        &mut self,
        instance: &Instance,
        state: TaskState,
        message: String,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        if !self.state.apps().contains_key(&instance.app_id) {
            return;
        }
        self.note_end(instance, state, now);
        let failure = Failure {
            host: instance.host.clone(),
            message,
            agent_id: Some(instance.agent_id.clone()),
            state: state.as_str_name().to_owned(),
            task_id: instance.task_id.clone(),
            time_ns: now.wall.nanos(),
            version_ns: instance.version_ns,
            started_ns: self.has_complete_records.then(|| instance.started_ns.unwrap_or(instance.staged_ns)),
            has_run: Some(self.has_run(instance)),
        };
        let app_id = instance.app_id.clone();
        self.propose(Command::Failed { app_id, failure: Box::new(failure) }, effects);
    }

    /// Proposes to remove an instance without a task from the registry. A new instance of the same configuration may
    /// reuse its id, so the number at the end of a task id tells how often the instance was launched. An upgrade reuses
    /// only the ids of instances with data on a machine.
    pub(super) fn propose_removal(&mut self, instance: &Instance, effects: &mut Vec<Effect>) {
        self.note_run_removal(instance, effects);
        let Some(status) = self.status_mut(instance).filter(|status| !status.removal_proposed) else {
            return;
        };
        status.removal_proposed = true;
        let is_machine_lost = status.has_lost_machine();
        let is_lost =
            is_machine_lost && status.app.as_ref().is_some_and(|app| app.relaunch_timeout().is_some());
        let given_up = (!status.has_ended()).then(|| (Arc::clone(&status.instance), status.live_tasks()));
        let needed = status.app.iter().flat_map(|app| &app.depends_on);
        let needed: Vec<String> = needed.map(|dependency| dependency.app_id.clone()).collect();
        let acknowledge = status.unrecorded_end.as_mut().and_then(|end| end.acknowledge.take());
        let free_id = FreeInstanceId {
            instance_id: instance.instance_id.clone(),
            launches: instance.incarnation,
            // Only a user starts a task again that has ended for good. That is no restart, so it only leaves its place.
            version_ns: if instance.end.is_some() { i64::MIN } else { instance.version_ns },
            failures: status.failures,
            earlier_launches: instance.earlier_launches,
            data_location: status.ended.and_then(|ended| DataLocation::new(status, ended)),
        };
        if let Some(app) = self.apps.get_mut(&instance.app_id) {
            app.free_id(free_id);
        }
        if let Some((instance, tasks)) = given_up {
            self.events.note_removal(instance, tasks);
        }
        if is_machine_lost {
            self.forget_unnamed_volumes(instance, effects);
        }
        if acknowledge.is_some() {
            self.call(call::Type::Acknowledge, |call| call.acknowledge = acknowledge, effects);
        }
        if is_lost {
            self.abandon_reservation(instance, effects);
        }
        self.propose(Command::Forget { instance_id: instance.instance_id.clone() }, effects);
        self.mark_dirty(&instance.app_id);
        // Apps that this instance needed may be waiting for its end.
        needed.iter().for_each(|id| self.mark_dirty(id));
    }

    pub(super) fn kill_tasks(&mut self, tasks: &[String], now: Now, effects: &mut Vec<Effect>) {
        for task_id in tasks {
            if let Some(instance) = self.instance_of(task_id) {
                self.kill(&instance, now, effects);
            }
        }
    }

    /// Kills the task of an instance, and repeats the KILL until the task has ended. Cancels the launch instead if
    /// the task is not launched yet. Without a subscription, the framework sends the KILL after it has subscribed
    /// again. A task that gets traffic first leaves the rotation ([`super::rotation`]).
    pub(super) fn kill(&mut self, instance: &Instance, now: Now, effects: &mut Vec<Effect>) {
        if self.launches.withdraw(instance) {
            self.propose_removal(instance, effects);
            return;
        }
        let Some(status) = self.status_mut(instance).filter(|status| !status.removal_proposed) else {
            return;
        };
        if status.has_ended() {
            self.propose_removal(instance, effects);
            return;
        }
        let is_unreachable = status.unreachable.is_some();
        if is_unreachable && !self.keeps_volumes_for_successor(instance) {
            // The framework kills the task when its agent comes back.
            self.propose_removal(instance, effects);
            return;
        }
        let signal_at = self.status_of(instance).and_then(|status| self.signal_time(status, now.mono));
        let Some(status) = self.status_mut(instance) else { return };
        if !status.killing {
            status.signal_at = signal_at;
            status.was_healthy = status.is_healthy();
            status.killing = true;
            self.mark_dirty(&instance.app_id);
        }
        let is_on = self.link.is_subscribed();
        let timeout = self.projects.stop_timeout_seconds(&instance.app_id);
        let kill_policy = timeout.map(|seconds| super::task::kill_policy(seconds.into()));
        let Some(status) = self.status_mut(instance) else { return };
        status.signal_at.take_if(|at| *at <= now.mono);
        if !is_on
            || is_unreachable
            || status.signal_at.is_some()
            || status.kill_sent.is_some_and(|at| at.after(KILL_RETRY_INTERVAL) > now.mono)
        {
            return;
        }
        status.kill_sent = Some(now.mono);
        for value in status.live_tasks() {
            let kill = call::Kill {
                task_id: v1::TaskId { value },
                agent_id: Some(v1::AgentId { value: instance.agent_id.clone() }),
                kill_policy,
            };
            self.call(call::Type::Kill, |call| call.kill = Some(kill), effects);
        }
    }
}

/// Notes the health, the check result and the addresses of a task, and what its launch waits for. An update without
/// them changes nothing.
fn note_health_and_addresses(status: &mut InstanceStatus, update: v1::TaskStatus) {
    if update.state() == TaskState::TaskStarting {
        status.launch_progress.clone_from(&update.message);
    }
    status.check_result = update.check_status.or(status.check_result);
    status.agent_health = update.healthy.or(status.agent_health);
    match update.healthy {
        Some(true) => status.agent_health_cause = None,
        Some(false) => {
            // The message of a reconciliation says nothing about the check.
            let is_from_check = update.reason() != v1::task_status::Reason::Reconciliation;
            let cause = update.message.filter(|_| is_from_check);
            status.agent_health_cause = cause.or_else(|| status.agent_health_cause.take());
        }
        None if update.reason() == v1::task_status::Reason::TaskHealthCheckStatusUpdated => {
            status.agent_health_cause = update.message;
        }
        None => {}
    }
    let networks = update.container_status.iter().flat_map(|container| &container.network_infos);
    let addresses: Vec<String> = networks
        .flat_map(|network| &network.ip_addresses)
        .filter_map(|address| address.ip_address.clone())
        .collect();
    if !addresses.is_empty() {
        status.addresses = addresses;
    }
}

/// How far a task has come in this state.
pub(super) fn rank(state: TaskState) -> u8 {
    match state {
        TaskState::TaskStaging => 0,
        TaskState::TaskStarting => 1,
        TaskState::TaskRunning => 2,
        _ => 3,
    }
}

/// Whether the framework replaces an instance whose task is in this state. For unreachable tasks, the app's
/// `unreachableStrategy` may delay that.
pub(super) fn counts_as_ended(state: TaskState) -> bool {
    !matches!(
        state,
        TaskState::TaskStaging | TaskState::TaskStarting | TaskState::TaskRunning | TaskState::TaskKilling
    )
}
