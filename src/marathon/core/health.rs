//! Health checks that the framework runs itself (Marathon HTTP, HTTPS and TCP).

use std::time::Duration;

use mesita_api::discovery::TaskPort;
use mesita_api::v1::{self, TaskState};
use mesita_base::address::host_port;
use mesita_base::id::{FrameworkId, TaskId};
use mesita_base::time::Now;
use mesita_definitions::{CheckedPort, HealthCheckSpec, HealthProbe};

use super::app_state::AppState;
use super::instance_status::{CheckStatus, InstanceStatus};
use super::io::{Effect, HttpRequest, ProbeError, ProbeTarget};
use super::state::Services;

/// Shortest time between two runs of a check, so that an interval of zero does not keep the loop busy.
pub(super) const MIN_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Longest time from the start of a task to its first health check (Marathon's rule).
const MAX_FIRST_PROBE_DELAY: Duration = Duration::from_secs(5);
/// Time between health checks of a starting task, until it is healthy for the first time or its grace period ends.
/// Failures do not count during that time, and a deployment need not wait for a whole interval.
pub(super) const STARTUP_PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// Longest time for which the framework checks a starting task that often.
pub(super) const MAX_STARTUP_PROBE_PERIOD: Duration = Duration::from_secs(30);

/// Whether a task that answers a health check with this HTTP status is healthy. `None` if the response counts neither
/// as success nor as failure.
#[must_use]
pub fn http_health(status: u16, ignores_informational: bool) -> Option<bool> {
    if ignores_informational && (100..200).contains(&status) {
        return None;
    }
    Some((200..400).contains(&status))
}

impl Services {
    /// Starts the health checks of an app that are due.
    pub(super) fn probe(&mut self, app_id: &str, now: Now, effects: &mut Vec<Effect>) {
        let framework_id = self.link.framework_id.as_ref();
        for status in self.apps.get_mut(app_id).into_iter().flat_map(AppState::statuses_mut) {
            if !status.is_probed() {
                continue;
            }
            let app = status.app.clone();
            for (index, check) in app.iter().flat_map(|app| &app.health_checks).enumerate() {
                if status.checks.get(index).and_then(|found| found.next).is_none_or(|at| at > now.mono) {
                    continue;
                }
                // `on_probed` schedules the next run. A check without an address does not run again.
                status.checks[index].next = None;
                if let Some(target) = target(check, status) {
                    let port = task_port(check.port, status, framework_id);
                    let task_id = status.instance.task_id.clone();
                    effects.push(Effect::Probe { task_id, index, target, port, timeout: check.timeout });
                }
            }
        }
    }

    /// Handles the result of a health check. `None` if the response of the task is ignored.
    pub(super) fn on_probed(
        &mut self,
        task_id: &str,
        index: usize,
        result: Option<Result<(), ProbeError>>,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        let Some(instance) = self.instance_of(task_id) else { return };
        let Some(status) = self.status_mut(&instance).filter(|status| status.is_probed()) else {
            return;
        };
        let Some(check) = status.health_checks().get(index).cloned() else { return };
        let age = status.running_since.map_or(Duration::ZERO, |since| now.mono.since(since));
        let Some(found) = status.checks.get_mut(index) else { return };
        let kill = result.is_some_and(|result| found.record_result(&check, result, age, now));
        let cause = found.cause.clone().filter(|_| kill);
        let interval = check.interval.max(MIN_PROBE_INTERVAL);
        let comes_up = found.first_success.is_none() && age < check.grace.min(MAX_STARTUP_PROBE_PERIOD);
        found.next =
            Some(now.mono.after(if comes_up { STARTUP_PROBE_INTERVAL.min(interval) } else { interval }));
        self.mark_dirty(&instance.app_id);
        if let Some(cause) = cause {
            let message = format!("killed because its health check failed: {cause}");
            self.record_failure(&instance, TaskState::TaskFailed, message, now, effects);
            self.kill(&instance, now, effects);
        }
    }
}

impl CheckStatus {
    /// Records the result of a health check. Returns whether the task must be killed.
    fn record_result(
        &mut self,
        check: &HealthCheckSpec,
        result: Result<(), ProbeError>,
        age: Duration,
        now: Now,
    ) -> bool {
        let Err(cause) = result else {
            self.alive = Some(true);
            self.failures = 0;
            self.cause = None;
            self.first_success.get_or_insert(now.wall);
            self.last_success = Some(now.wall);
            return false;
        };
        self.cause = Some(cause.to_string());
        let in_grace = self.first_success.is_none() && age < check.grace;
        if in_grace {
            return false;
        }
        // The next failure after `maxConsecutiveFailures` failures in a row kills the task (Marathon's rule).
        let limit = check.survived_failures;
        let kill = limit > 0 && self.failures >= limit;
        self.alive = Some(false);
        self.failures = self.failures.saturating_add(1);
        self.last_failure = Some(now.wall);
        kill
    }
}

/// Time from the start of a task to the first run of a health check.
pub(super) fn first_probe(check: &HealthCheckSpec) -> Duration {
    let first = check.interval.min(MAX_FIRST_PROBE_DELAY);
    if check.grace.is_zero() { first } else { first.min(STARTUP_PROBE_INTERVAL) }
}

/// The container's own address and port behind the mapped host port that a check names.
fn container_address(check: &HealthCheckSpec, status: &InstanceStatus) -> Option<String> {
    let index = match check.port {
        CheckedPort::Number(port) => status.instance.ports.iter().position(|own| *own == port)?,
        CheckedPort::Index(index) => index,
    };
    let container = status.app.as_ref()?.ports.get(index)?.container.filter(|port| *port > 0)?;
    Some(host_port(status.addresses.first()?, container))
}

/// The address of a task's port: the host port on the agent's host, or the container's own address if the port has no
/// host port. `None` if it is not known yet.
pub(super) fn address(port: CheckedPort, status: &InstanceStatus) -> Option<String> {
    let (number, is_host_port) = port_number(port, status)?;
    let host = if is_host_port { &status.instance.host } else { status.addresses.first()? };
    Some(host_port(host, number))
}

/// The port of a task as the nodes of the cluster know it. `None` if it is not known yet.
pub(super) fn task_port(
    port: CheckedPort,
    status: &InstanceStatus,
    framework_id: Option<&v1::FrameworkId>,
) -> Option<TaskPort> {
    let (number, is_host_port) = port_number(port, status)?;
    let task = (FrameworkId::new(&framework_id?.value), TaskId::new(&status.instance.task_id));
    Some(TaskPort { task, number: u16::try_from(number).ok()?, is_host_port })
}

/// The number of a task's port, and whether it is a port of the agent's host. Otherwise, it is one of the container.
fn port_number(port: CheckedPort, status: &InstanceStatus) -> Option<(u32, bool)> {
    let number = match port {
        CheckedPort::Number(number) => number,
        CheckedPort::Index(index) => status.instance.ports.get(index).copied()?,
    };
    match (number, port) {
        (0, CheckedPort::Index(index)) => Some((status.app.as_ref()?.ports.get(index)?.container?, false)),
        _ => Some((number, true)),
    }
}

/// What a check contacts. `None` for checks that the agent runs.
fn target(check: &HealthCheckSpec, status: &InstanceStatus) -> Option<ProbeTarget> {
    let address = address(check.port, status)?;
    match &check.probe {
        HealthProbe::FrameworkTcp => {
            Some(ProbeTarget::Tcp { container: container_address(check, status), address })
        }
        HealthProbe::FrameworkHttp(path) => Some(ProbeTarget::Http {
            request: HttpRequest { address, path: path.clone(), uses_tls: check.uses_tls },
            ignores_informational: check.ignores_informational,
        }),
        HealthProbe::AgentHttp(_)
        | HealthProbe::AgentTcp
        | HealthProbe::AgentCommand(_)
        | HealthProbe::AgentProgram(_) => None,
    }
}
