//! Derives terminal task statuses from a container's exit.

use mesita_api::docker::{RESTARTED_BY_ENGINE, STOPPED_BY_USER};
use mesita_api::resources::{Format, Resources, Scalar, Value};
use mesita_api::task_exit::{MEMORY_LIMIT_EXCEEDED, STOPPED_IN_ENGINE, TaskExit, signal_description};
use mesita_api::v1::agent::response::WaitContainer;
use mesita_api::v1::task_status::{Reason, Source};
use mesita_api::v1::{self, TaskState as State};

use super::container::Exit;
use super::containers::KillCause;
use super::mesos_container::is_docker_type;
use super::sandboxes::{disk_message, disk_milli};
use super::streams::NewStatus;

/// How a container ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct ContainerEnd {
    pub(super) exit: Exit,
    /// The kernel killed the container because it exceeded its memory limit.
    pub(super) out_of_memory: bool,
    /// Why the agent ended it; none if it ended by itself.
    pub(super) cause: Option<KillCause>,
    /// The memory that the container could use, in thousandths of a MiB.
    pub(super) mem_limit_milli: i64,
}

/// The resource of which a container used more than this limit.
fn limitation(name: &str, limit_milli: i64) -> v1::TaskResourceLimitation {
    let limit = Resources::one(name, Value::Scalar(Scalar::from_milli(limit_milli)));
    v1::TaskResourceLimitation { resources: limit.to_wire(Format::PostRefinement) }
}

impl ContainerEnd {
    /// How the first process ended, if that is known.
    pub(super) fn task_exit(&self) -> Option<TaskExit> {
        match self.exit {
            Exit::Code(code) | Exit::Stopped(code) | Exit::Restarting(code) => Some(TaskExit::Code(code)),
            Exit::Signal(signal) => Some(TaskExit::Signal(signal)),
            Exit::Lost => None,
        }
    }

    /// The label that tells the framework what becomes of the container.
    pub(super) fn label(&self) -> Option<&'static str> {
        match (self.cause, self.exit) {
            (None, Exit::Stopped(_)) => Some(STOPPED_BY_USER),
            (None, Exit::Restarting(_)) => Some(RESTARTED_BY_ENGINE),
            _ => None,
        }
    }

    /// The raw wait status, as `waitpid` returns it; -1 if it is unknown.
    pub(super) fn wait_status(&self) -> i32 {
        self.task_exit().map_or(-1, TaskExit::wait_status)
    }

    /// The answer to WAIT_CONTAINER. As in Mesos, it has a state and a reason only if the agent ended the container,
    /// because the container exceeded a limit.
    pub(super) fn wait_response(&self) -> WaitContainer {
        let exit_status = (self.exit != Exit::Lost).then(|| self.wait_status());
        let reason = match self.cause {
            Some(KillCause::DiskLimit) => Some(Reason::ContainerLimitationDisk),
            None if self.out_of_memory => Some(Reason::ContainerLimitationMemory),
            _ => None,
        };
        let is_explained = reason.is_some() || self.exit == Exit::Lost;
        WaitContainer {
            exit_status,
            state: reason.map(|_| State::TaskFailed.into()),
            reason: reason.map(Into::into),
            limitation: self.exceeded_memory(reason),
            message: is_explained.then(|| self.message("Container")),
        }
    }

    /// The terminal status of the task that the container belonged to.
    pub(super) fn status_of_task(&self, task: &v1::TaskInfo, is_partition_aware: bool) -> NewStatus {
        let (state, reason, source) = match self.cause {
            Some(KillCause::MaxCompletionTime) => {
                (State::TaskFailed, Some(Reason::MaxCompletionTimeReached), Source::Executor)
            }
            Some(KillCause::DiskLimit) => {
                (State::TaskFailed, Some(Reason::ContainerLimitationDisk), Source::Agent)
            }
            Some(cause) if cause.is_drain() => {
                (killed(cause, is_partition_aware), Some(Reason::AgentDraining), Source::Executor)
            }
            Some(_) => (State::TaskKilled, None, Source::Executor),
            None if matches!(self.exit, Exit::Stopped(_)) => (State::TaskKilled, None, Source::Executor),
            None if self.out_of_memory => {
                (State::TaskFailed, Some(Reason::ContainerLimitationMemory), Source::Agent)
            }
            None if self.exit == Exit::Lost => {
                (State::TaskFailed, Some(Reason::ExecutorTerminated), Source::Agent)
            }
            None if self.task_exit() == Some(TaskExit::Code(0)) => {
                (State::TaskFinished, None, Source::Executor)
            }
            None => (State::TaskFailed, None, Source::Executor),
        };
        let message = match self.cause {
            Some(KillCause::DiskLimit) => disk_message(&task.resources),
            _ => self.message(if is_docker_type(task.container.as_ref()) { "Container" } else { "Command" }),
        };
        let limitation = match self.cause {
            Some(KillCause::DiskLimit) => {
                Some(limitation("disk", i64::try_from(disk_milli(&task.resources)).unwrap_or(i64::MAX)))
            }
            _ => self.exceeded_memory(reason),
        };
        NewStatus { reason, message: Some(message), limitation, ..NewStatus::new(state, source) }
    }

    /// The memory limit, if the container ended for this reason because it exceeded the limit.
    fn exceeded_memory(&self, reason: Option<Reason>) -> Option<v1::TaskResourceLimitation> {
        (reason == Some(Reason::ContainerLimitationMemory)).then(|| limitation("mem", self.mem_limit_milli))
    }

    /// The terminal status of the tasks that a custom executor had when it ended.
    pub(super) fn status_of_remaining_tasks(&self, is_partition_aware: bool) -> NewStatus {
        let gone = if is_partition_aware { State::TaskGone } else { State::TaskLost };
        let (state, reason) = match self.cause {
            Some(KillCause::RegistrationTimeout) => (State::TaskFailed, Reason::ExecutorRegistrationTimeout),
            Some(KillCause::ReregistrationTimeout) => (gone, Reason::ExecutorReregistrationTimeout),
            Some(KillCause::DiskLimit) => (State::TaskFailed, Reason::ContainerLimitationDisk),
            Some(cause) if cause.is_drain() => (killed(cause, is_partition_aware), Reason::AgentDraining),
            _ if self.out_of_memory => (State::TaskFailed, Reason::ContainerLimitationMemory),
            _ => (State::TaskFailed, Reason::ExecutorTerminated),
        };
        let message = match self.cause {
            Some(KillCause::RegistrationTimeout | KillCause::ReregistrationTimeout) => {
                "the executor did not subscribe to the agent in time".to_owned()
            }
            Some(KillCause::DiskLimit) => {
                "Disk limit exceeded: increase the disk resource of the executor or its tasks".to_owned()
            }
            _ => self.message("Executor"),
        };
        let limitation = self.exceeded_memory(Some(reason));
        NewStatus { limitation, ..NewStatus::of_agent(state, reason, message) }
    }

    /// Describes the end; `what` is the subject.
    fn message(&self, what: &str) -> String {
        let text = match self.exit {
            Exit::Stopped(code) if self.cause.is_none() => {
                return format!("{STOPPED_IN_ENGINE}: {what} exited with status {code}");
            }
            Exit::Code(code) | Exit::Stopped(code) | Exit::Restarting(code) => {
                format!("{what} exited with status {code}")
            }
            Exit::Signal(number) => format!("{what} terminated with signal {}", signal_description(number)),
            Exit::Lost => format!("{what} was lost: its exit status is unknown"),
        };
        if self.out_of_memory {
            format!(
                "{MEMORY_LIMIT_EXCEEDED}: {text}; increase the task's memory limit, or free memory on the host if the task has none"
            )
        } else {
            text
        }
    }
}

/// The terminal status of a task that was killed before it could run.
pub(super) fn killed_before_start(cause: KillCause, message: &str, is_partition_aware: bool) -> NewStatus {
    let reason = if cause.is_drain() { Reason::AgentDraining } else { Reason::TaskKilledDuringLaunch };
    NewStatus::of_agent(killed(cause, is_partition_aware), reason, message)
}

/// The answer to WAIT_CONTAINER for a container that never ran.
pub(super) fn never_ran(reason: Reason, message: String) -> WaitContainer {
    let state = if reason == Reason::TaskKilledDuringLaunch { State::TaskKilled } else { State::TaskFailed };
    WaitContainer {
        state: Some(state.into()),
        reason: Some(reason.into()),
        message: Some(message),
        ..Default::default()
    }
}

/// The state of a killed task. If the agent will never return, frameworks that distinguish that get a state of its own.
pub(super) fn killed(cause: KillCause, is_partition_aware: bool) -> State {
    if cause == KillCause::MarkedGone && is_partition_aware {
        State::TaskGoneByOperator
    } else {
        State::TaskKilled
    }
}

/// The status of a task whose container could not be started.
pub(super) fn launch_failed(message: String) -> NewStatus {
    NewStatus::of_agent(State::TaskFailed, Reason::ContainerLaunchFailed, message)
}
