//! Views of instance state for request handlers.

use std::sync::Arc;

use mesita_api::v1::{self, TaskState};
use mesita_base::time::{Mono, Timestamp};
use mesita_controllers::{CopyProblems, copy_reasons, describe, transfer_reasons};
use mesita_definitions::{AppSpec, HealthCheckSpec, overlap_warning};
use mesita_state::Instance;

use super::instance_status::{CheckStatus, InstanceStatus};
use super::matcher::Reject;
use super::placement_failure::PlacementFailure;
use super::pod_tasks::ContainerTask;
use super::state::{Services, UnusedOffer};

/// Counts of an app's tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TaskCounts {
    /// Staging or starting.
    pub staged: u64,
    /// Running.
    pub running: u64,
    /// Running, and all health checks succeed.
    pub healthy: u64,
    /// Running, and a health check fails.
    pub unhealthy: u64,
}

/// A task of an app.
#[derive(Clone, Copy, Debug)]
pub struct TaskView<'a> {
    /// The recorded instance.
    pub instance: &'a Instance,
    /// The current definition of its app. `None` if it cannot be read.
    pub app: Option<&'a AppSpec>,
    status: &'a InstanceStatus,
}

/// The last result of a health check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HealthResult<'a> {
    /// Whether the task was healthy.
    pub alive: bool,
    /// Number of failures in a row.
    pub failures: u32,
    /// When the check first succeeded.
    pub first_success: Option<Timestamp>,
    /// When the check last succeeded.
    pub last_success: Option<Timestamp>,
    /// When the check last failed.
    pub last_failure: Option<Timestamp>,
    /// Why the check last failed.
    pub last_failure_cause: Option<&'a str>,
}

/// An app with missing instances.
#[derive(Clone, Debug)]
pub struct QueuedApp<'a> {
    /// The app id.
    pub id: &'a str,
    /// Number of missing instances.
    pub count: u32,
    /// Seconds until the next launch.
    pub delay_seconds: u64,
    /// Why the last offers did not fit, by host.
    pub rejects: &'a std::collections::BTreeMap<String, Reject>,
    /// Why the framework asks for no offers: a secret is missing.
    pub secret_failure: Option<PlacementFailure>,
}

impl<'a> TaskView<'a> {
    /// State of the task.
    #[must_use]
    pub fn state(&self) -> TaskState {
        self.status.state
    }

    /// Whether its agent is lost.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        self.status.unreachable.is_some()
    }

    /// When the task started to run.
    #[must_use]
    pub fn started(&self) -> Option<Timestamp> {
        self.status.started
    }

    /// Addresses of its container.
    #[must_use]
    pub fn addresses(&self) -> &'a [String] {
        &self.status.addresses
    }

    /// The tasks of its containers, in the order of the definition, if this is an instance of a pod.
    #[must_use]
    pub fn containers(&self) -> &'a [ContainerTask] {
        self.status.pod_tasks.all()
    }

    /// The definition from which it was launched. `None` if it cannot be read.
    #[must_use]
    pub fn launched_from(&self) -> Option<&'a AppSpec> {
        self.status.app.as_deref()
    }

    /// The last result of its check (`check`). `None` before the first one.
    #[must_use]
    pub fn check_result(&self) -> Option<v1::CheckStatusInfo> {
        self.status.check_result
    }

    /// What it says of itself, if it is a replica that runs.
    #[must_use]
    pub fn role(&self) -> Option<mesita_api::replicas::Role> {
        self.status.role()
    }

    /// The results of its health checks. Checks without a result are left out.
    pub fn health_results(&self) -> impl Iterator<Item = HealthResult<'a>> {
        let agent = self.status.agent_health.map(|alive| HealthResult { alive, ..HealthResult::default() });
        self.status.checks.iter().filter_map(CheckStatus::result).chain(agent)
    }
}

impl CheckStatus {
    fn result(&self) -> Option<HealthResult<'_>> {
        Some(HealthResult {
            alive: self.alive?,
            failures: self.failures,
            first_success: self.first_success,
            last_success: self.last_success,
            last_failure: self.last_failure,
            last_failure_cause: self.cause.as_deref().filter(|_| self.last_failure.is_some()),
        })
    }
}

impl Services {
    /// Whether the master has reported the state of every task since the framework last subscribed. Until then, `/v2`
    /// shows the recorded states.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        let heard = self.all_statuses().all(|status| status.confirmed || status.is_over());
        heard && (self.link.is_subscribed() || !self.is_needed())
    }

    /// The recorded tasks that ran already, and whose health the framework checks itself.
    pub fn checked_tasks(&self) -> impl Iterator<Item = &str> {
        let running = self.all_statuses().filter(|status| status.started.is_some() && !status.has_ended());
        let checked =
            running.filter(|status| status.health_checks().iter().any(HealthCheckSpec::is_run_by_framework));
        checked.map(|status| status.instance.task_id.as_str())
    }

    /// Counts of an app's tasks.
    #[must_use]
    pub fn counts(&self, id: &str) -> TaskCounts {
        let mut counts = TaskCounts::default();
        if !self.state.apps().contains_key(id) {
            return counts;
        }
        for (_, status) in self.of_app(id) {
            match status.state {
                TaskState::TaskRunning => counts.running += 1,
                TaskState::TaskStaging | TaskState::TaskStarting => counts.staged += 1,
                _ => {}
            }
            if !status.health_checks().is_empty() && status.state == TaskState::TaskRunning {
                counts.healthy += u64::from(status.is_healthy());
                counts.unhealthy += u64::from(status.is_unhealthy());
            }
        }
        counts
    }

    fn of_app<'a>(&'a self, id: &'a str) -> impl Iterator<Item = (&'a Instance, &'a InstanceStatus)> {
        let alive = self.instances_of(id).filter(|(_, status)| !status.is_over());
        alive.map(|(instance, status)| (instance.as_ref(), status))
    }

    /// The tasks of one app, or of all apps.
    #[must_use]
    pub fn tasks<'a>(&'a self, id: Option<&'a str>) -> Vec<TaskView<'a>> {
        let ids: Vec<&str> = match id {
            Some(id) => vec![id],
            None => self.state.apps().keys().map(String::as_str).collect(),
        };
        let mut tasks = Vec::new();
        for id in ids {
            let app = self.app(id);
            // The core may not know a new app yet. An app whose definition cannot be read still has tasks.
            if app.is_some() || self.damage(id).is_some() {
                tasks.extend(self.of_app(id).map(|(instance, status)| TaskView { instance, app, status }));
            }
        }
        tasks
    }

    /// The launch queue.
    #[must_use]
    pub fn queue(&self, now: Mono) -> Vec<QueuedApp<'_>> {
        self.apps.keys().filter_map(|id| self.waiting(id, now)).collect()
    }

    /// Whether the launch queue has an app.
    #[must_use]
    pub fn is_queued(&self, id: &str) -> bool {
        self.missing_ignoring_delay(id) > 0
    }

    /// The last offer of a host that no app could use, while an app waits.
    #[must_use]
    pub fn unused_offer(&self, host: &str) -> Option<&UnusedOffer> {
        self.unused_offers.get(host)
    }

    /// The entry of one app in the launch queue.
    fn waiting<'a>(&'a self, id: &'a str, now: Mono) -> Option<QueuedApp<'a>> {
        let app = self.apps.get(id)?;
        let count = self.missing_ignoring_delay(id);
        let left = app.delay.as_ref().map_or(0, |delay| delay.left(now).as_millis().div_ceil(1_000));
        let delay_seconds = u64::try_from(left).unwrap_or(u64::MAX);
        let (rejects, secret_failure) = (&app.rejects, self.secret_failure(id));
        (count > 0).then_some(QueuedApp { id, count, delay_seconds, rejects, secret_failure })
    }

    /// Explains why an app is not in its desired state.
    #[must_use]
    pub fn reasons(&self, id: &str, now: Mono) -> Vec<String> {
        let mut reasons = Vec::new();
        if let Some(problem) = self.damage(id) {
            reasons.push(format!(
                "its stored definition cannot be read ({problem}): its instances keep running, but mesita \
                 cannot restart, scale or check them. Redeploy the app"
            ));
        }
        if self.waits_for_earlier_step(id) {
            reasons.push("it is waiting for an earlier step of its deployment".to_owned());
        }
        if let Some(other) = self.awaits_completion_of(id).filter(|_| self.progress.is_deployed(id)) {
            reasons
                .push(format!("its deployment is waiting for it to complete because {other} depends on it"));
        }
        reasons.extend(transfer_reasons(self, id));
        reasons.extend(self.dependency_reasons(id));
        reasons.extend(
            self.ends_after(id).map(|other| format!("it will stop after {other}, which depends on it")),
        );
        reasons.extend(self.ending_reason(id));
        reasons.extend(self.completion_reasons(id));
        reasons.extend(self.replacement_reason(id));
        reasons.extend(self.hold_reason(id));
        reasons.extend(self.image_load_reasons(id));
        reasons.extend(self.pause_reason(id));
        reasons.extend(self.departure_reasons(id));
        reasons.extend(self.replica_reason(id, now));
        reasons.extend(self.app(id).and_then(overlap_warning));
        let unknown = self.of_app(id).filter(|(_, status)| !status.confirmed).count();
        if unknown > 0 {
            reasons.push(format!(
                "the state of {unknown} of its tasks is unknown, so surplus tasks will not be killed yet"
            ));
        }
        reasons.extend(self.unreachable_reasons(id));
        reasons.extend(self.queue_reasons(id, now));
        reasons.extend(self.room_wait_reason(id));
        reasons.extend(self.launch_reasons(id));
        reasons.extend(copy_reasons(self, id, CopyProblems::All));
        reasons.extend(self.volume_reasons(id));
        reasons.extend(self.folder_failure(id).map(|failure| failure.to_string()));
        reasons.extend(self.reservation_reasons(id));
        reasons.extend(self.condition_reasons(id));
        if self.ended(id).next().is_none() {
            // Alerts quote the last reason, so an earlier failure goes first.
            let position = if self.is_failing(id, now) { reasons.len() } else { 0 };
            reasons.splice(position..position, self.end_reasons(id, now));
        }
        reasons.extend(self.readiness_reasons(id));
        reasons.extend(self.route_check_reason(id));
        reasons.extend(self.health_reasons(id));
        if reasons.is_empty() {
            reasons.extend(self.start_reasons(id));
        }
        if reasons.is_empty() && self.has_open_proposal() && self.lacks_instances(id) {
            reasons.push("it is waiting for the masters to record its next step".to_owned());
        }
        reasons
    }

    /// Why instances of an app are not healthy.
    fn health_reasons(&self, id: &str) -> Vec<String> {
        let mut reasons = Vec::new();
        for (instance, status) in self.of_app(id) {
            for check in &status.checks {
                let Some(cause) = &check.cause else { continue };
                let text = match check.alive {
                    Some(false) => "is unhealthy",
                    _ => "is not healthy yet",
                };
                reasons.push(format!("{} {text}: {cause}", instance.task_id));
            }
            let cause = status.agent_health_cause.as_deref();
            if status.awaits_agent_health() {
                let cause = cause.unwrap_or("its health check has not passed yet");
                reasons.push(format!("{} is not healthy yet: {cause}", instance.task_id));
            } else if status.agent_health == Some(false) {
                let cause = cause.unwrap_or("its health check has failed");
                reasons.push(format!("{} is unhealthy: {cause}", instance.task_id));
            }
        }
        reasons
    }

    /// Why the missing instances of an app do not start.
    fn queue_reasons(&self, id: &str, now: Mono) -> Vec<String> {
        let Some(queued) = self.waiting(id, now) else { return Vec::new() };
        let QueuedApp { count, delay_seconds: left, rejects, secret_failure, .. } = queued;
        if let Some(failure) = secret_failure {
            return vec![format!("{count} to launch, but {failure}")];
        }
        if self.apps.get(id).is_some_and(|app| app.awaits_dependencies) {
            // The framework asks for no offers. `dependency_reasons` names the dependencies.
            return Vec::new();
        }
        let first = if left > 0 {
            let cause = self.delay_cause(id, now);
            format!("{count} to launch, delayed by {left} s because {cause}")
        } else if rejects.is_empty() {
            format!("{count} to launch, waiting for offers")
        } else {
            format!("{count} to launch, but no offer matches:")
        };
        let of_hosts = rejects.iter().map(|(host, reject)| format!("{}: {reject}", self.nodes.name(host)));
        std::iter::once(first).chain(of_hosts).chain(self.quota_reason(id).filter(|_| left == 0)).collect()
    }

    /// Instances keep their places until they have ended.
    fn ending_reason(&self, id: &str) -> Option<String> {
        // An earlier leader, an operator or a drain may have asked for the end.
        let is_ending = |status: &InstanceStatus| status.killing || status.state == TaskState::TaskKilling;
        let ending = self.of_app(id).filter(|(_, status)| is_ending(status)).count();
        let verb = if ending == 1 { "is" } else { "are" };
        (ending > 0).then(|| format!("{ending} of its instances {verb} stopping"))
    }

    /// What the launches of its tasks wait for.
    fn launch_reasons<'a>(&'a self, id: &'a str) -> impl Iterator<Item = String> {
        let starting = self.of_app(id).filter(|(_, status)| status.state == TaskState::TaskStarting);
        starting.filter_map(|(instance, status)| {
            let progress = status.launch_progress.as_ref()?;
            Some(format!(
                "{} is starting on {}: {progress}",
                instance.task_id,
                self.nodes.name_of(&instance.agent_id, &instance.host)
            ))
        })
    }

    /// Whether an app wants more instances than run or have ended for good.
    #[must_use]
    pub fn lacks_instances(&self, id: &str) -> bool {
        let present = self.counts(id).running + self.ended(id).count() as u64;
        self.app(id).is_some_and(|app| present < app.definition.instances.into())
    }

    /// Which tasks of an app are launched, but do not run yet.
    fn start_reasons<'a>(&'a self, id: &'a str) -> impl Iterator<Item = String> {
        let is_starting = |state| matches!(state, TaskState::TaskStaging | TaskState::TaskStarting);
        self.of_app(id).filter(move |(_, status)| is_starting(status.state)).map(|(instance, _)| {
            let machine = self.nodes.name_of(&instance.agent_id, &instance.host);
            format!("{} is waiting for {machine} to start it", instance.task_id)
        })
    }

    /// Why an app cannot reach its desired state unless the user changes something: an image is missing, its task
    /// failed and is not started again, or an app that it waits for failed. [`Services::placement_failure`] finds apps
    /// that no agent can run, and those whose secrets are missing.
    #[must_use]
    pub fn blocked(&self, id: &str, now: Mono) -> Option<String> {
        // Tasks of an earlier configuration do not matter: the new ones may only wait for their dependencies.
        let config_ns = self.definitions(id).map_or(i64::MIN, |definitions| definitions.config_ns);
        let failed =
            self.ended(id).find(|ended| !ended.end.succeeded && ended.instance.version_ns >= config_ns);
        failed
            .map(|ended| format!("its task {}", describe(ended.end)))
            .or_else(|| self.failed_dependency(id))
            .or_else(|| self.missing_image(id, now).map(str::to_owned))
            .or_else(|| copy_reasons(self, id, CopyProblems::Lasting).pop())
    }

    /// The parsed definition of this version of an app, if it is the current one.
    #[must_use]
    pub fn definition(&self, id: &str, version_ns: i64) -> Option<Arc<AppSpec>> {
        let current = self.definitions(id).map(|definitions| &definitions.current);
        current.filter(|current| current.version_ns == version_ns).map(|current| Arc::clone(&current.stored))
    }

    /// An app's parsed definition, as it applies on the present nodes: a global service has an instance for each.
    #[must_use]
    pub fn app(&self, id: &str) -> Option<&AppSpec> {
        self.definitions(id).map(|definitions| definitions.current.app.as_ref())
    }
}

impl InstanceStatus {
    /// Whether the task runs, and its agent has not reported a result of the health check. During the grace period,
    /// agents report no failures.
    fn awaits_agent_health(&self) -> bool {
        self.confirmed
            && self.is_probed()
            && self.agent_health.is_none()
            && self.health_checks().iter().any(|check| !check.is_run_by_framework())
    }

    fn is_unhealthy(&self) -> bool {
        self.agent_health == Some(false) || self.checks.iter().any(|check| check.alive == Some(false))
    }
}
