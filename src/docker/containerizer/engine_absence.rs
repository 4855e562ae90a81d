//! What happens while the Docker engine does not answer, because it restarts or has stopped.
//!
//! - A launch waits a little, and then fails with [`LaunchFailure::Engine`]. The service framework may choose another
//!   machine, and does not blame the task ([`Shared::launch_when_engine_runs`]).
//! - A running container keeps its state until the engine is back and says how it ended. Some engines restart without
//!   ending their containers. But if the processes of a container are gone and the engine stays away, the container
//!   counts as lost, so that its service can run elsewhere ([`ProcessWatch`]).
//! - A container that the engine ended when it stopped counts as lost, too, whatever its exit status was. Otherwise, a
//!   service whose restart policy forbids restarts would stay down after each start of the machine
//!   ([`Shared::end_after_absence`]).
//! - An agent that starts waits for the engine, which may start at the same time ([`Shared::await_engine`]).

use std::sync::Arc;
use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::ContainerInspectResponse;
use mesita_agent::core::container::{Exit, LaunchFailure, LaunchSpec, Started};
use mesita_base::backoff::Backoff;
use mesita_base::id::ContainerId;
use mesita_base::time::{Clock as _, Mono};

use super::containers::{RETRY_DELAYS, Shared};
use super::ends::end_of;
use super::probe::ProbeTarget;
use crate::engine::{EngineError, PastEvent, is_podman, past_events, time_parameter};

/// How long a launch waits for an engine that has run before. Most engines restart within this time.
const LAUNCH_PATIENCE: Duration = Duration::from_secs(10);
/// How long an agent that starts waits for the engine that has its containers. After a start of the machine, the engine
/// may need longer than the agent.
pub(super) const RECOVERY_PATIENCE: Duration = Duration::from_secs(60);
/// How long the processes of a container may be gone while the engine cannot say how they ended. Longer than an engine
/// needs for an upgrade: until then, services can start again where their data and images are.
const LOSS_TIMEOUT: Duration = Duration::from_secs(120);
/// Number of events that Docker remembers. It forgets all of them when it stops.
const REMEMBERED_EVENTS: usize = 256;

impl Shared {
    /// Launches a container as soon as the engine answers.
    pub(super) async fn launch_when_engine_runs(
        self: Arc<Self>,
        spec: LaunchSpec,
    ) -> Result<Started, LaunchFailure> {
        // A machine on which no engine ever answered probably has none.
        let patience = if self.engine.has_answered() { LAUNCH_PATIENCE } else { Duration::ZERO };
        self.await_engine(patience).await.map_err(|error| LaunchFailure::Engine(error.to_string()))?;
        let outcome = Box::pin(Arc::clone(&self).launch(spec)).await;
        if outcome.is_ok() || self.engine.check().await.is_ok() {
            return outcome;
        }
        outcome.map_err(|failure| LaunchFailure::Engine(failure.to_string()))
    }

    /// Waits until the engine answers.
    ///
    /// # Errors
    /// It does not answer in time; the text says what to do.
    pub(super) async fn await_engine(&self, patience: Duration) -> Result<(), EngineError> {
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
                tracing::warn!(%problem, "the events of the engine are unknown; relying on the exit status of a container");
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
        let target = self.probe_target(container_id);
        let pid = target.as_ref().and_then(|target| target.own(target.pid?));
        ProcessWatch { process: target.zip(pid), gone_since: None }
    }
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
    gone_since: Option<Mono>,
}

impl ProcessWatch {
    /// Whether the container counts as lost, because its process has been gone for long. The caller asks only while the
    /// engine does not say how the container ended.
    pub(super) fn is_lost(&mut self, now: Mono) -> bool {
        let Some((target, pid)) = &self.process else { return false };
        let is_gone = target.own(*pid).is_none();
        note_absence(&mut self.gone_since, is_gone, now)
    }
}

/// Updates the time since when a process is gone. Returns whether that is too long ago.
fn note_absence(gone_since: &mut Option<Mono>, is_gone: bool, now: Mono) -> bool {
    if !is_gone {
        *gone_since = None;
        return false;
    }
    now.since(*gone_since.get_or_insert(now)) >= LOSS_TIMEOUT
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
        let mut gone_since = None;
        assert!(!note_absence(&mut gone_since, true, at(100)));
        assert!(!note_absence(&mut gone_since, true, at(219)), "the engine may come back");
        assert!(!note_absence(&mut gone_since, false, at(220)), "the process runs");
        assert!(!note_absence(&mut gone_since, true, at(221)), "the time begins anew");
        assert!(note_absence(&mut gone_since, true, at(341)));
    }

    #[test]
    fn a_process_that_is_not_visible_is_never_missed() {
        let mut watch = ProcessWatch::default();
        assert!(!watch.is_lost(Mono::from_start(Duration::from_secs(100_000))));
    }
}
