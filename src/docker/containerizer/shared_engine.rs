//! Manages project containers on a Docker daemon that the user also controls ([`EngineSharing`]).
//!
//! - If the user stops or removes a container, its task finishes with [`Exit::Stopped`], and the service framework
//!   leaves it stopped. Docker's events distinguish this from a crash ([`Shared::wait_for_shared_end`]).
//! - An unlimited restart policy is also set on the container in Docker, so that Docker starts it after a reboot
//!   ([`Shared::restart_policy`]). As a result, Docker also restarts it after a crash. The task then finishes with
//!   [`Exit::Restarting`], and the next task waits for that restart ([`TaskContext::await_restart`]).
//!
//! The agent never launches a task on its own. The cluster process requests one when the user starts a container.

use std::collections::HashMap;
use std::time::Duration;

use bollard::models::{ContainerInspectResponse, RestartPolicy, RestartPolicyNameEnum};
use bollard::query_parameters::EventsOptions;
use futures_util::StreamExt as _;
use mesita_agent::core::container::{ContainerEvent, Exit, LaunchSpec};
use mesita_api::config::EngineSharing;
use mesita_api::task_labels::EndlessRestart;
use mesita_base::backoff::Backoff;
use mesita_base::id::ContainerId;
use mesita_base::time::{Clock as _, Timestamp};
use nix::sys::signal::Signal;

use super::containers::{RETRY_DELAYS, Shared, TaskContext, is_running, started_at};
use crate::engine::{EngineError, ReadContainers as _, is_absent, is_podman, time_parameter};

/// Time that the events about the end of a container get to arrive, after the engine has reported that end.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(2);
/// An exit within this time after an unknown signal is attributed to that signal, unless its code reports an error.
const SIGNAL_EXIT_DELAY: Duration = Duration::from_secs(10);
/// The exit code of a process that a signal has killed is this plus the number of the signal.
const SIGNAL_EXIT_BASE: i32 = 128;
/// Time after an end in which Podman records that a user has asked for it. Docker records that before the end.
const LATE_STOP_TIMEOUT: Duration = Duration::from_millis(300);
/// Interval between two questions whether the engine has restarted a container.
const RESTART_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The exit status of a container that is gone, as after SIGKILL.
pub(super) const KILLED: i32 = 137;

/// How the wait for a restart by the engine ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RestartOutcome {
    Done,
    /// The engine could not start the container, and has given up.
    Failed,
    /// A user has stopped the container, whose last run exited with this status.
    Stopped(i32),
}

/// A container of a project, as the cluster defines it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ContainerPlace {
    pub(super) project: String,
    hash: String,
    number: u32,
}

pub(super) fn place_of(spec: &LaunchSpec) -> Option<ContainerPlace> {
    let (service, kept) = spec.service.as_ref().zip(spec.kept())?;
    Some(ContainerPlace {
        project: service.own.project.clone(),
        hash: kept.hash.clone(),
        number: service.number,
    })
}

/// What the events of the engine say about one run of a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct RunEvents {
    is_asked_to_stop: bool,
    is_signalled: bool,
    /// When the last signal was sent whose number the event omits, as Podman's do.
    unknown_signal_at: Option<Timestamp>,
    is_out_of_memory: bool,
    exit_code: Option<i32>,
    /// When the engine has noticed the end, by its own clock.
    ended_at: Option<Timestamp>,
}

impl RunEvents {
    /// Notes an event, which happened at `ended_at`. `stop_signal` is that of the container, by name or number.
    fn note(&mut self, action: &str, attributes: &HashMap<String, String>, stop_signal: &str) {
        let number = |key: &str| attributes.get(key).and_then(|text| text.parse::<i32>().ok());
        match action {
            // The engine also logs signals that ask for something else, such as a new configuration.
            "kill" => {
                self.is_signalled = true;
                match number("signal") {
                    Some(signal) => {
                        self.is_asked_to_stop |=
                            signal == Signal::SIGKILL as i32 || Some(signal) == signal_number(stop_signal);
                    }
                    None => self.unknown_signal_at = self.ended_at,
                }
            }
            "stop" => self.is_asked_to_stop = true,
            "oom" => self.is_out_of_memory = true,
            "die" => {
                let code = *self.exit_code.get_or_insert_with(|| number("exitCode").unwrap_or(KILLED));
                let delay = self.ended_at.zip(self.unknown_signal_at).map(|(end, signal)| end.since(signal));
                let is_like_a_stop = code == 0 || code > SIGNAL_EXIT_BASE;
                self.is_asked_to_stop |=
                    is_like_a_stop && delay.is_some_and(|delay| delay <= SIGNAL_EXIT_DELAY);
            }
            _ => {}
        }
    }
}

/// The number of a signal that is written as `TERM`, `SIGTERM` or `15`.
pub(super) fn signal_number(text: &str) -> Option<i32> {
    let name = format!("SIG{}", text.to_uppercase().trim_start_matches("SIG"));
    text.parse().ok().or_else(|| name.parse::<Signal>().ok().map(|signal| signal as i32))
}

/// The restart policy that a container has in the engine, if it is endless.
pub(super) fn policy_of(found: &ContainerInspectResponse) -> Option<RestartPolicyNameEnum> {
    let name = found.host_config.as_ref()?.restart_policy.as_ref()?.name?;
    Some(name)
        .filter(|name| matches!(name, RestartPolicyNameEnum::ALWAYS | RestartPolicyNameEnum::UNLESS_STOPPED))
}

/// Whether a container waits for its restart by the engine.
pub(super) fn is_restarting(found: &ContainerInspectResponse) -> bool {
    found.state.as_ref().is_some_and(|state| state.restarting == Some(true))
}

pub(super) fn exit_code(found: &ContainerInspectResponse) -> i32 {
    found.state.as_ref().and_then(|state| i32::try_from(state.exit_code?).ok()).unwrap_or(KILLED)
}

/// Whether the engine could not start a container, for example because its port was taken.
pub(super) fn has_start_error(found: &ContainerInspectResponse) -> bool {
    found.state.as_ref().and_then(|state| state.error.as_ref()).is_some_and(|error| !error.is_empty())
}

impl Shared {
    /// Whether the user's other tools decide about the container of a task.
    pub(super) fn is_shared_with_user(&self, spec: &LaunchSpec) -> bool {
        self.config.sharing >= EngineSharing::WithUser
            && spec.kept().is_some_and(|kept| kept.one_off.is_none())
    }

    /// The restart policy that the container of a task gets in the engine. One that mounts files of its task gets none, because
    /// those go with the task. Podman would restart a container without any delay, and not after a reboot.
    pub(super) async fn restart_policy(
        &self,
        spec: &LaunchSpec,
        has_task_files: bool,
    ) -> Option<RestartPolicy> {
        let is_wanted = self.config.sharing == EngineSharing::WithUserAndRestarts && !has_task_files;
        let name = match spec
            .service
            .as_ref()
            .filter(|_| is_wanted && self.is_shared_with_user(spec))?
            .endless_restart?
        {
            EndlessRestart::Always => RestartPolicyNameEnum::ALWAYS,
            EndlessRestart::UnlessStopped => RestartPolicyNameEnum::UNLESS_STOPPED,
        };
        // If the engine does not answer, the launch fails in its next step.
        is_podman()
            .await
            .is_ok_and(|is_podman| !is_podman)
            .then_some(RestartPolicy { name: Some(name), maximum_retry_count: None })
    }

    /// As [`Self::wait_for_end`], but also returns when the engine restarts the container, and says if a user has stopped it.
    pub(super) async fn wait_for_shared_end(
        &self,
        container_id: &ContainerId,
        name: &str,
    ) -> (Exit, bool, Timestamp) {
        let running = self.state().running.get(container_id).cloned();
        let (since, stop_signal) =
            running.map(|running| (running.started_at, running.stop_signal)).unwrap_or_default();
        let following = self.follow_run(name, since, stop_signal.as_deref().unwrap_or("SIGTERM"));
        let mut following = Box::pin(following);
        let (run, end) = tokio::select! {
            biased;
            run = &mut following => (run, None),
            end = Box::pin(self.wait_for_end(container_id, name)) => {
                (tokio::time::timeout(EVENTS_TIMEOUT, following).await.ok().flatten(), Some(end))
            }
        };
        let now = self.clock.now().wall;
        let Some(run) = run else { return end.unwrap_or((Exit::Lost, false, now)) };
        let code = run.exit_code.unwrap_or(KILLED);
        let is_own_wish = self.state().running.get(container_id).is_some_and(|running| running.is_signalled);
        let found = async { self.engine.client().await.ok()?.read_container(name).await.ok() }.await;
        // The user may also have stopped a later run. Any signal through the engine keeps it from restarting the container.
        let is_kept_down = found.as_ref().is_none_or(|found| {
            policy_of(found).is_some() && !is_running(found) && !has_start_error(found) && !run.is_signalled
        });
        let exit = if (run.is_asked_to_stop || is_kept_down) && !is_own_wish {
            // An engine that stops also signals its containers. It then accepts no connection, and later knows no events.
            let ended = ContainerInspectResponse { id: Some(name.to_owned()), ..found.unwrap_or_default() };
            if self.has_ended_with_engine(&ended).await == Ok(false) {
                Exit::Stopped(code)
            } else {
                Exit::Lost
            }
        } else if found.is_some_and(|found| is_running(&found) && policy_of(&found).is_some()) {
            Exit::Restarting(code)
        } else {
            Exit::Code(code)
        };
        // The kernel may also have killed another process of the container, long before its end.
        let is_out_of_memory = run.is_out_of_memory && code != 0 && !matches!(exit, Exit::Stopped(_));
        (exit, is_out_of_memory, run.ended_at.unwrap_or(now))
    }

    /// Reads the events of a container until the end of the run that began at `since`. Returns `None` if the container runs again
    /// after a time in which the engine did not answer.
    async fn follow_run(&self, name: &str, since: Option<Timestamp>, stop_signal: &str) -> Option<RunEvents> {
        let actions = ["kill", "stop", "oom", "die"].map(str::to_owned).to_vec();
        let filters =
            HashMap::from([("container".to_owned(), vec![name.to_owned()]), ("event".to_owned(), actions)]);
        let since_text = time_parameter(since.unwrap_or(Timestamp::from_nanos(0)));
        let options = EventsOptions { since: Some(since_text), until: None, filters: Some(filters) };
        let (mut run, mut backoff) =
            (RunEvents::default(), Backoff::new(RETRY_DELAYS.0, 2.0, RETRY_DELAYS.1));
        loop {
            if let Ok(client) = self.engine.client().await {
                let mut events = Box::pin(client.events(Some(options.clone())));
                while run.exit_code.is_none()
                    && let Some(Ok(event)) = events.next().await
                {
                    let attributes = event.actor.and_then(|actor| actor.attributes).unwrap_or_default();
                    run.ended_at = event.time_nano.map(Timestamp::from_nanos);
                    run.note(&event.action.unwrap_or_default(), &attributes, stop_signal);
                }
                if run.exit_code.is_some() {
                    if !run.is_asked_to_stop && is_podman().await.unwrap_or(false) {
                        let late = tokio::time::timeout(LATE_STOP_TIMEOUT, events.next()).await;
                        run.is_asked_to_stop =
                            matches!(late, Ok(Some(Ok(event))) if event.action.as_deref() == Some("stop"));
                    }
                    return Some(run);
                }
            }
            // `wait_for_end` reports an engine that does not answer.
            loop {
                tokio::time::sleep(backoff.next_delay()).await;
                let Ok(client) = self.engine.client().await else { continue };
                match client.read_container(name).await {
                    Ok(found) if started_at(&found) != since => return None,
                    Ok(_) => break,
                    Err(_) => {}
                }
            }
        }
    }

    /// How the task of a container has ended while the agent did not run. `exit` is what would hold on a node, and `found` is
    /// `None` if the container is gone.
    pub(super) fn exit_in_absence(
        &self,
        spec: &LaunchSpec,
        found: Option<&ContainerInspectResponse>,
        exit: Exit,
    ) -> Exit {
        if self.config.sharing != EngineSharing::WithUserAndRestarts || !self.is_shared_with_user(spec) {
            return exit;
        }
        let Some(found) = found else { return Exit::Stopped(KILLED) };
        let is_endless = spec.service.as_ref().is_some_and(|service| service.endless_restart.is_some());
        // Only a user keeps the engine from restarting a container. As with Docker Compose, other services stay down after a reboot.
        let stays_down = if is_endless {
            policy_of(found).is_some() && !has_start_error(found)
        } else {
            exit == Exit::Lost
        };
        if stays_down { Exit::Stopped(exit_code(found)) } else { exit }
    }
}

impl TaskContext<'_> {
    /// Waits until the engine has restarted a container.
    ///
    /// # Errors
    /// The engine does not answer.
    pub(super) async fn await_restart(
        self,
        before: &ContainerInspectResponse,
    ) -> Result<RestartOutcome, EngineError> {
        let (container_id, code) = (self.spec.container_id.clone(), exit_code(before));
        let message =
            format!("its container exited with status {code}, and Docker will restart it after a delay");
        // Sending fails if the agent has ended, and then the event does not matter.
        let _ = self.shared.events.send(ContainerEvent::LaunchProgress { container_id, message });
        loop {
            tokio::time::sleep(RESTART_POLL_INTERVAL).await;
            match self.client.read_container(before.id.as_deref().unwrap_or_default()).await {
                Ok(found) if !is_running(&found) && !has_start_error(&found) => {
                    return Ok(RestartOutcome::Stopped(code));
                }
                Ok(found) if !is_running(&found) => return Ok(RestartOutcome::Failed),
                Ok(found) if started_at(&found) != started_at(before) => return Ok(RestartOutcome::Done),
                Ok(_) => {}
                Err(error) if is_absent(&error) => return Ok(RestartOutcome::Stopped(code)),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_of(events: &[(&str, &str, &str)], stop_signal: &str) -> RunEvents {
        let mut run = RunEvents::default();
        for (action, key, value) in events {
            run.note(action, &HashMap::from([((*key).to_owned(), (*value).to_owned())]), stop_signal);
        }
        run
    }

    #[test]
    fn only_a_signal_that_stops_the_container_is_a_stop() {
        let is_stop =
            |signal, stop_signal| run_of(&[("kill", "signal", signal)], stop_signal).is_asked_to_stop;
        for (signal, stop_signal) in
            [("15", "SIGTERM"), ("9", "SIGTERM"), ("2", "int"), ("3", "3"), ("9", "SIGRTMIN+3")]
        {
            assert!(is_stop(signal, stop_signal), "{signal} for {stop_signal}");
        }
        for (signal, stop_signal) in [("1", "SIGTERM"), ("15", "SIGINT"), ("10", "nonsense")] {
            assert!(!is_stop(signal, stop_signal), "{signal} for {stop_signal}");
        }
    }

    #[test]
    fn an_unknown_signal_is_a_stop_only_if_the_container_exits_from_it() {
        for (seconds, code, is_stop) in
            [(0, "137", true), (9, "0", true), (1, "1", false), (60, "137", false)]
        {
            let mut run = RunEvents { ended_at: Some(Timestamp::from_nanos(0)), ..RunEvents::default() };
            run.note("kill", &HashMap::new(), "SIGTERM");
            run.ended_at = Some(Timestamp::from_nanos(seconds * 1_000_000_000));
            run.note("die", &HashMap::from([("exitCode".to_owned(), code.to_owned())]), "SIGTERM");
            assert_eq!(run.is_asked_to_stop, is_stop, "{code} after {seconds} s");
        }
    }

    #[test]
    fn a_crash_is_no_stop_and_the_first_end_counts() {
        let run = run_of(&[("oom", "", ""), ("die", "exitCode", "3"), ("die", "exitCode", "4")], "SIGTERM");
        assert_eq!(run, RunEvents { is_out_of_memory: true, exit_code: Some(3), ..RunEvents::default() });
        assert_eq!(run_of(&[("die", "exitCode", "")], "SIGTERM").exit_code, Some(KILLED));
    }
}
