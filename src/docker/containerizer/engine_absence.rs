//! Handles periods in which the Docker daemon is down or unresponsive.
//!
//! - A launch fails with [`LaunchFailure::Engine`]. The service framework may choose another node, and does not count
//!   the failure against the task ([`Shared::launch_when_engine_runs`]).
//! - A running container keeps its state, because some engines restart without stopping their containers. The agent
//!   watches and signals the container's process directly. If the process disappears, the container is treated as lost,
//!   so that its service can run elsewhere ([`ProcessWatch`]).
//! - A container that the daemon stopped during its own shutdown is also treated as lost, regardless of its exit
//!   status. Otherwise, a service whose restart policy forbids restarts would stay down after every host reboot
//!   ([`Shared::end_after_absence`]).
//! - At startup, an agent waits for the daemon, which may be starting at the same time ([`Shared::await_engine`]).

use std::sync::Arc;
use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::ContainerInspectResponse;
use mesita_agent::core::container::{Exit, LaunchFailure, LaunchSpec, Started};
use mesita_base::backoff::Backoff;
use mesita_base::id::ContainerId;
use mesita_base::time::{Clock as _, Mono};
use mesita_messages::node_conditions::Condition;
use mesita_os::processes;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::container_plan::docker_info;
use super::containers::{RETRY_DELAYS, Shared};
use super::ends::end_of;
use super::probe::ProbeTarget;
use super::shared_engine::signal_number;
use crate::engine::{EngineError, PastEvent, find_image, is_podman, past_events, time_parameter};

/// How long a launch waits for an engine that has run before. Most engines restart within this time.
const LAUNCH_PATIENCE: Duration = Duration::from_secs(10);
/// How long an agent on a developer's machine waits at its start for the engine that has its containers. A node waits without
/// a limit, because its master is needed meanwhile.
const RECOVERY_PATIENCE: Duration = Duration::from_secs(60);
/// How long the process of a container may be gone while the engine cannot say how it ended, if no other node could replace the
/// container, or if a user waits for its exit status. This is longer than an upgrade of the engine takes.
const LOSS_TIMEOUT: Duration = Duration::from_secs(120);
/// The same for the services of a node.
const NODE_LOSS_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between two looks at a process during an outage.
const PROCESS_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Number of events that Docker remembers. It forgets all of them when it stops.
const REMEMBERED_EVENTS: usize = 256;

impl Shared {
    /// Launches a container as soon as the engine answers.
    pub(super) async fn launch_when_engine_runs(
        self: Arc<Self>,
        spec: LaunchSpec,
    ) -> Result<Started, LaunchFailure> {
        let present = self.health.conditions().present;
        let failure_of = |condition: Condition| {
            let details = present.get(&condition)?;
            let what = condition.describe("this node");
            Some(LaunchFailure::Engine(format!("{what} ({details}); {}", condition.remedy())))
        };
        let mut outages = present.keys().filter(|one| self.config.is_node && one.is_engine_outage());
        if let Some(failure) = outages.find_map(|condition| failure_of(*condition)) {
            return Err(failure);
        }
        // The service framework restarts services on an almost full disk, but a download would fill the rest of it.
        if let Some(failure) = failure_of(Condition::EngineDiskFull)
            && spec.kept().is_none()
            && !self.has_image_of(&spec).await
        {
            return Err(failure);
        }
        // A machine on which no engine ever answered probably has none.
        let patience = if self.engine.has_answered() { LAUNCH_PATIENCE } else { Duration::ZERO };
        self.await_engine(patience).await.map_err(|error| LaunchFailure::Engine(error.to_string()))?;
        self.monitor_engine();
        let outcome = Box::pin(Arc::clone(&self).launch(spec)).await;
        let has_space = !present.contains_key(&Condition::EngineDiskFull);
        if outcome.is_ok() || has_space && self.engine.check().await.is_ok() {
            return outcome;
        }
        outcome.map_err(|failure| LaunchFailure::Engine(failure.to_string()))
    }

    /// Whether the engine is known to have the image of a task.
    async fn has_image_of(&self, spec: &LaunchSpec) -> bool {
        let (Ok(client), Ok(info)) = (self.engine.client().await, docker_info(spec)) else { return false };
        matches!(find_image(client, &info.image).await, Ok(Some(_)))
    }

    /// Waits for the engine that has the containers of the agent's previous run.
    ///
    /// # Errors
    /// It does not respond in time; the text says what to do.
    pub(super) async fn await_engine_for_recovery(&self) -> Result<(), EngineError> {
        loop {
            match self.await_engine(RECOVERY_PATIENCE).await {
                Err(_) if self.config.is_node => {}
                outcome => return outcome,
            }
        }
    }

    /// Waits until the engine answers.
    ///
    /// # Errors
    /// It does not answer in time; the text says what to do.
    async fn await_engine(&self, patience: Duration) -> Result<(), EngineError> {
        let deadline = self.clock.now().mono.after(patience);
        let mut backoff = Backoff::new(RETRY_DELAYS.0, 2.0, RETRY_DELAYS.1);
        while let Err(problem) = self.engine.check().await {
            let left = deadline.since(self.clock.now().mono);
            if left.is_zero() {
                return Err(problem);
            }
            tracing::warn!(%problem, "waiting for the Docker engine");
            tokio::time::sleep(backoff.next_delay().min(left)).await;
        }
        Ok(())
    }

    /// Removes a container that has ended, if necessary when the engine is back.
    ///
    /// # Errors
    /// The engine answers, but cannot remove the container.
    pub(super) async fn remove_ended(self: Arc<Self>, name: String) -> Result<(), EngineError> {
        let Err(problem) = self.remove(&name).await else { return Ok(()) };
        if self.engine.check().await.is_ok() {
            return Err(problem);
        }
        let shared = Arc::clone(&self);
        self.in_background(async move { shared.end(&name).await });
        Ok(())
    }

    /// How a container ended, and whether it ran out of memory, if the engine may have stopped since the agent last saw
    /// the container. `None` if it still runs or never started.
    pub(super) async fn end_after_absence(
        &self,
        client: &Docker,
        found: &ContainerInspectResponse,
    ) -> Result<Option<(Exit, bool)>, Error> {
        let Some(end) = end_of(found) else { return Ok(None) };
        let ended_with_engine = match self.has_ended_with_engine(found).await {
            Ok(answer) => answer,
            Err(problem) => {
                // The caller asks again if the engine has gone away once more.
                client.ping().await?;
                tracing::warn!(%problem, "cannot read Docker's events; relying on the container's exit status");
                false
            }
        };
        Ok(Some(if ended_with_engine { (Exit::Lost, false) } else { end }))
    }

    /// Whether the engine may have ended a container by stopping.
    pub(super) async fn has_ended_with_engine(
        &self,
        found: &ContainerInspectResponse,
    ) -> Result<bool, EngineError> {
        if is_podman().await? {
            // Podman's containers outlive its service, and only end with the machine. Podman reports `refresh` when it
            // first runs after a boot. With `until`, it may end its answer before it has read its log.
            let started = found.state.as_ref().and_then(|state| state.started_at.as_deref());
            let query = form_urlencoded::Serializer::new(String::new())
                .append_pair("since", started.unwrap_or("0"))
                .append_pair("stream", "false")
                .append_pair("filters", r#"{"type":["system"]}"#)
                .finish();
            return Ok(past_events(&query).await?.iter().any(|event| event.action == "refresh"));
        }
        let now = time_parameter(self.clock.now().wall);
        // Without an end, the engine would keep sending new events.
        let events = past_events(&format!("since=0&until={now}")).await?;
        Ok(has_stopped_since(&events, found.id.as_deref().unwrap_or_default()))
    }

    /// Watches the first process of a running container.
    pub(super) fn watch_process(&self, container_id: &ContainerId) -> ProcessWatch {
        let Some(running) = self.running(container_id) else { return ProcessWatch::default() };
        let is_one_off = running.spec.kept().is_some_and(|kept| kept.one_off.is_some());
        ProcessWatch {
            process: running.visible_pid.map(|pid| (running.probe_target, pid)),
            timeout: if self.config.is_node && !is_one_off { NODE_LOSS_TIMEOUT } else { LOSS_TIMEOUT },
            gone_since: None,
        }
    }

    /// Returns when the container counts as lost during an outage. A frozen engine breaks no connection that would show it.
    pub(super) async fn until_lost(&self, process: &mut ProcessWatch) {
        loop {
            self.health.until_outage().await;
            if process.is_lost(self.clock.now().mono) {
                return;
            }
            tokio::time::sleep(PROCESS_CHECK_INTERVAL).await;
        }
    }

    /// Waits for an outage, and then sends a signal to the first process of a container. Returns false if this machine cannot see
    /// that process or may not signal it.
    pub(super) async fn signal_during_outage(&self, container_id: &ContainerId, name: &str) -> bool {
        self.health.until_outage().await;
        let Some(running) = self.running(container_id) else { return true };
        let Some(pid) = running.visible_pid else { return false };
        let Some(pid) = living(&running.probe_target, pid) else { return true };
        let signal = signal_number(name).and_then(|number| Signal::try_from(number).ok());
        signal.is_some_and(|signal| kill(pid, signal).is_ok())
    }

    /// Whether a start is in progress, or a process is gone whose end the engine has not reported. If that lasts, the engine may
    /// hang although it responds to pings.
    pub(super) fn waits_for_engine(&self) -> bool {
        let state = self.state();
        let mut pids = state.running.values().filter_map(|running| i32::try_from(running.visible_pid?).ok());
        !state.starting.is_empty() || pids.any(|pid| kill(Pid::from_raw(pid), None) == Err(Errno::ESRCH))
    }

    /// Whether only the engine could tell that some container still runs.
    pub(super) fn has_invisible_processes(&self) -> bool {
        self.state().running.values().any(|running| running.visible_pid.is_none())
    }
}

/// The first process of a container, unless it has ended or its ID belongs to another process now.
fn living(target: &ProbeTarget, pid: u32) -> Option<Pid> {
    let pid = i32::try_from(target.own(pid)?).ok()?;
    processes::is_alive(pid).then(|| Pid::from_raw(pid))
}

/// Whether the engine has stopped since a container ended, or ended it by stopping. `events` is all that it remembers.
fn has_stopped_since(events: &[PastEvent], engine_id: &str) -> bool {
    let is_end = |event: &PastEvent| event.action == "die" && event.actor == engine_id;
    // With a full memory, the engine may have forgotten the end although it never stopped.
    events.len() < REMEMBERED_EVENTS && !events.iter().any(is_end)
}

/// Notices that the first process of a container is gone. The default value watches nothing.
#[derive(Default)]
pub(super) struct ProcessWatch {
    /// The container, and the id of its process. `None` if the process is not visible on this machine.
    process: Option<(ProbeTarget, u32)>,
    /// How long the process may be gone.
    timeout: Duration,
    gone_since: Option<Mono>,
}

impl ProcessWatch {
    /// Whether the container counts as lost, because its process has been gone for long. The caller asks only while the
    /// engine does not say how the container ended.
    pub(super) fn is_lost(&mut self, now: Mono) -> bool {
        let Some((target, pid)) = &self.process else { return false };
        let is_gone = living(target, *pid).is_none();
        self.note_absence(is_gone, now)
    }

    /// Updates the time since when the process is gone. Returns whether that is too long ago.
    fn note_absence(&mut self, is_gone: bool, now: Mono) -> bool {
        if !is_gone {
            self.gone_since = None;
            return false;
        }
        now.since(*self.gone_since.get_or_insert(now)) >= self.timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_engine_that_stopped_does_not_remember_the_end_of_a_container() {
        let event = |action: &str, id: &str| PastEvent { action: action.to_owned(), actor: id.to_owned() };
        assert!(has_stopped_since(&[], "db"));
        assert!(has_stopped_since(&[event("die", "web"), event("destroy", "db")], "db"));
        assert!(!has_stopped_since(&[event("start", "web"), event("die", "db")], "db"), "it ended by itself");
        let full = vec![event("exec_start", "web"); REMEMBERED_EVENTS];
        assert!(!has_stopped_since(&full, "db"), "the engine may have forgotten it");
    }

    #[test]
    fn a_container_is_lost_only_if_its_process_stays_away() {
        let at = |seconds: u64| Mono::from_start(Duration::from_secs(seconds));
        let mut watch = ProcessWatch { timeout: LOSS_TIMEOUT, ..ProcessWatch::default() };
        assert!(!watch.note_absence(true, at(100)));
        assert!(!watch.note_absence(true, at(219)), "the engine may come back");
        assert!(!watch.note_absence(false, at(220)), "the process runs");
        assert!(!watch.note_absence(true, at(221)), "the timer restarts");
        assert!(watch.note_absence(true, at(341)));
    }

    #[test]
    fn a_process_that_is_not_visible_is_never_missed() {
        let mut watch = ProcessWatch::default();
        assert!(!watch.is_lost(Mono::from_start(Duration::from_secs(100_000))));
    }
}
