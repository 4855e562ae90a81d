//! The observed status of an instance: the state of its task, its health, and whether it is being killed.

use std::sync::Arc;
use std::time::Duration;

use mesita_api::replicas::Role;
use mesita_api::v1::{self, TaskState};
use mesita_base::time::{Mono, Timestamp};
use mesita_controllers::Health;
use mesita_definitions::{AppSpec, HealthCheckSpec};
use mesita_state::Instance;

use super::completion::UnrecordedEnd;
use super::departures::Departure;
use super::pace::UpdatePause;
use super::pod_tasks::PodTasks;
use super::readiness::ReadinessStatus;
use super::route_checks::RouteCheck;
use super::unreachable::UnreachableDeadlines;

/// Interval between KILL calls for a task that has not ended yet.
pub(super) const KILL_RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// How long a task may take from its launch until it runs (Marathon: task_launch_timeout).
const LAUNCH_TIMEOUT: Duration = Duration::from_secs(300);

/// The results of one health check of an instance.
#[derive(Clone, Debug, Default)]
pub(super) struct CheckStatus {
    pub(super) alive: Option<bool>,
    pub(super) failures: u32,
    pub(super) first_success: Option<Timestamp>,
    pub(super) last_success: Option<Timestamp>,
    pub(super) last_failure: Option<Timestamp>,
    pub(super) cause: Option<String>,
    /// When the check runs next. `None` while it runs, or if it cannot run.
    pub(super) next: Option<Mono>,
}

/// The observed status of an instance and its task.
#[derive(Clone, Debug, Default)]
pub(super) struct InstanceStatus {
    pub(super) instance: Arc<Instance>,
    /// The definition that the instance was launched from, with its health checks. `None` if it cannot be read.
    pub(super) app: Option<Arc<AppSpec>>,
    /// The state of the task, or of all tasks together if this is an instance of a pod.
    pub(super) state: TaskState,
    /// The tasks of a pod. Empty for an app.
    pub(super) pod_tasks: PodTasks,
    /// The master has reported the task's state since the framework last subscribed.
    pub(super) confirmed: bool,
    pub(super) started: Option<Timestamp>,
    pub(super) running_since: Option<Mono>,
    /// Since when the framework waits for the task to run.
    pub(super) pending_since: Option<Mono>,
    /// Set while the task's agent is unreachable.
    pub(super) unreachable: Option<UnreachableDeadlines>,
    /// The framework wants the task to end, even if it could not send a KILL yet.
    pub(super) killing: bool,
    /// The task was healthy when the framework decided to kill it.
    pub(super) was_healthy: bool,
    /// When the first KILL is due, while the task leaves the rotation.
    pub(super) signal_at: Option<Mono>,
    /// Set if the instance should not stay on its agent.
    pub(super) departure: Option<Departure>,
    pub(super) update_pause: UpdatePause,
    /// The time that a new instance without a health check must run ([`super::min_run`]).
    pub(super) min_run: UpdatePause,
    /// When the framework last sent a KILL.
    pub(super) kill_sent: Option<Mono>,
    /// Since when its engine keeps the kill from completing.
    pub(super) stuck_since: Option<Mono>,
    pub(super) checks: Vec<CheckStatus>,
    pub(super) readiness: ReadinessStatus,
    /// Whether it listens at the ports of its routes.
    pub(super) route_check: RouteCheck,
    /// The last result of the check that `/v2` only shows.
    pub(super) check_result: Option<v1::CheckStatusInfo>,
    /// Result of the health check that the agent runs.
    pub(super) agent_health: Option<bool>,
    /// Why that check last failed, while it does.
    pub(super) agent_health_cause: Option<String>,
    /// What the launch waits for, if the agent says so.
    pub(super) launch_progress: Option<String>,
    pub(super) addresses: Vec<String>,
    /// Whether the directory was last told that the task is ready.
    pub(super) reported_readiness: Option<bool>,
    /// The framework has proposed to remove the instance from the registry.
    pub(super) removal_proposed: bool,
    /// When the task ended, if its machine remains available.
    pub(super) ended: Option<Mono>,
    /// The task ended and is not started again, but the registry has not recorded that yet.
    pub(super) unrecorded_end: Option<UnrecordedEnd>,
    /// How often tasks of the app's configuration have failed, if its restart policy limits that.
    pub(super) failures: u32,
}

impl InstanceStatus {
    pub(super) fn new(instance: Arc<Instance>, app: Option<Arc<AppSpec>>) -> Self {
        let checks = app.iter().flat_map(|app| &app.health_checks).map(|_| CheckStatus::default()).collect();
        // The recorded state applies until the master reports another one.
        let started = instance.started_ns.map(Timestamp::from_nanos);
        let state = match &instance.end {
            Some(end) if end.succeeded => TaskState::TaskFinished,
            Some(_) => TaskState::TaskFailed,
            None if started.is_some() => TaskState::TaskRunning,
            None => TaskState::TaskStaging,
        };
        Self {
            failures: instance.failures(),
            pod_tasks: PodTasks::new(&instance, app.as_deref(), state),
            instance,
            state,
            started,
            checks,
            app,
            ..Self::default()
        }
    }

    /// The ids of its tasks that have not ended.
    pub(super) fn live_tasks(&self) -> Vec<String> {
        if self.instance.is_pod() {
            self.pod_tasks.live().map(str::to_owned).collect()
        } else {
            vec![self.instance.task_id.clone()]
        }
    }

    /// Sets whether the master has reported the states of all its tasks since the framework last subscribed.
    pub(super) fn set_confirmed(&mut self, is_confirmed: bool) {
        self.confirmed = is_confirmed;
        self.pod_tasks.set_confirmed(is_confirmed);
    }

    /// The health checks that the instance was launched with.
    pub(super) fn health_checks(&self) -> &[HealthCheckSpec] {
        self.app.as_ref().map_or(&[], |app| &app.health_checks)
    }

    pub(super) fn health(&self) -> Health {
        if self.state != TaskState::TaskRunning {
            return Health::Pending;
        }
        if !self.confirmed {
            return Health::Unknown;
        }
        let opinions =
            self.health_checks().iter().zip(&self.checks).map(|(check, found)| {
                if check.is_run_by_framework() { found.alive } else { self.agent_health }
            });
        opinions.fold(Health::Healthy, |health, opinion| match opinion {
            Some(true) => health,
            Some(false) => Health::Unhealthy,
            None => health.min(Health::Unknown),
        })
    }

    /// What the task says of itself, if it is a replica that runs.
    pub(super) fn role(&self) -> Option<Role> {
        self.app.as_ref()?.replica.as_ref().filter(|_| self.is_probed())?;
        Role::of_status(self.check_result?)
    }

    pub(super) fn is_healthy(&self) -> bool {
        !self.killing && self.health() == Health::Healthy
    }

    /// Whether the task ended and is not started again.
    pub(super) fn has_ended(&self) -> bool {
        self.instance.end.is_some() || self.unrecorded_end.is_some()
    }

    /// Whether the task ended and is not started again, or the framework has proposed to remove its instance.
    pub(super) fn is_over(&self) -> bool {
        self.removal_proposed || self.has_ended()
    }

    /// Whether the instance has been unreachable for so long that another one takes its place.
    pub(super) fn is_inactive(&self) -> bool {
        self.unreachable.is_some_and(|unreachable| unreachable.inactive)
    }

    /// Whether the task does what it should: it is healthy, or has completed.
    pub(super) fn is_healthy_or_completed(&self) -> bool {
        self.is_healthy() || self.instance.end.as_ref().is_some_and(|end| end.succeeded)
    }

    /// Whether the task's health checks may run. The timers and the start of checks must use the same condition.
    pub(super) fn is_probed(&self) -> bool {
        self.state == TaskState::TaskRunning && !self.killing && !self.removal_proposed
    }

    /// When the framework must act on the instance even if no input arrives.
    pub(super) fn deadline(&self) -> Option<Mono> {
        if self.removal_proposed {
            return None;
        }
        let kill = self.kill_sent.filter(|_| self.killing).map(|at| at.after(KILL_RETRY_INTERVAL));
        let probes = self.checks.iter().filter(|_| self.is_probed()).filter_map(|check| check.next);
        let inactive = self.unreachable.filter(|one| !one.inactive).and_then(|one| one.inactive_at);
        let expunged = self.unreachable.and_then(|unreachable| unreachable.expunge_at);
        let others = [kill, self.signal_at, self.overdue_at(), inactive, expunged];
        probes.chain(others.into_iter().flatten()).min()
    }

    /// When the launch times out.
    pub(super) fn overdue_at(&self) -> Option<Mono> {
        self.pending_since.filter(|_| self.is_coming()).map(|since| since.after(self.launch_timeout()))
    }

    /// How long the task may take until it runs.
    pub(super) fn launch_timeout(&self) -> Duration {
        let ports = self.app.as_ref().map_or(0, |app| app.published_ports().len());
        LAUNCH_TIMEOUT + mesita_base::limits::time_to_publish(ports)
    }

    /// Whether the task is still starting. False while the master has not reported the task's state.
    pub(super) fn is_coming(&self) -> bool {
        let is_pending = matches!(self.state, TaskState::TaskStaging | TaskState::TaskStarting);
        is_pending && self.confirmed && !self.killing && !self.removal_proposed
    }
}
