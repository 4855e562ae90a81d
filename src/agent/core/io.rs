//! The agent core's inputs and effects.

use std::path::PathBuf;
use std::time::Duration;

use mesita_api::ApiError;
use mesita_api::access::ExecutorCaller;
use mesita_api::agent_protocol::{from_agent, to_agent};
use mesita_api::v1::executor;
use mesita_base::id::ContainerId;
use mesita_messages::node_conditions::Conditions;

use super::container::{
    ContainerEvent, Exit, LaunchFailure, LaunchSpec, Probe, ProbeResult, Signal, Started,
};
use super::operator_io::{OperatorEffect, OperatorInput};

/// The event stream of a custom executor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnId(pub u64);

/// A call of a custom executor, or of the operator API, that waits for an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplyId(pub u64);

/// An event that the agent core handles.
#[derive(Clone, Debug)]
pub enum Input {
    /// The agent is connected to a master.
    Connected,
    /// The connection to the master broke.
    Disconnected,
    /// The master sent a message.
    Master(Box<to_agent::Message>),
    /// The launch of a container takes long.
    LaunchProgress {
        /// The container.
        container_id: ContainerId,
        /// What the launch waits for, and how far it is.
        message: String,
    },
    /// The containerizer started a container.
    Started {
        /// The container.
        container_id: ContainerId,
        /// Its process id and addresses.
        started: Started,
    },
    /// The containerizer could not start a container.
    LaunchFailed {
        /// The container.
        container_id: ContainerId,
        /// The reason.
        failure: LaunchFailure,
    },
    /// A container ended.
    Exited {
        /// The container.
        container_id: ContainerId,
        /// How its first process ended.
        exit: Exit,
        /// The kernel killed the container because it exceeded its memory limit.
        out_of_memory: bool,
    },
    /// The containerizer could not send a signal.
    SignalFailed {
        /// The container.
        container_id: ContainerId,
        /// The signal.
        signal: Signal,
    },
    /// A probe ([`Effect::Probe`]) has finished.
    Probed {
        /// The container.
        container_id: ContainerId,
        /// True for the task's health check, false for its (informative) check.
        health: bool,
        /// The outcome.
        result: ProbeResult,
    },
    /// A custom executor opened an event stream with SUBSCRIBE; `api::validate` has checked the form of the call.
    ExecutorSubscribe {
        /// The call to answer.
        reply: ReplyId,
        /// The event stream. After a refusal, the agent does not use it.
        conn: ConnId,
        /// The call.
        call: Box<executor::Call>,
        /// How the caller proves who it is.
        caller: ExecutorCaller,
    },
    /// A custom executor made any other call; `api::validate` has checked its form.
    ExecutorCall {
        /// The call to answer.
        reply: ReplyId,
        /// The call.
        call: Box<executor::Call>,
        /// How the caller proves who it is.
        caller: ExecutorCaller,
    },
    /// The event stream of a custom executor ended.
    ExecutorDisconnected {
        /// The stream.
        conn: ConnId,
    },
    /// An input that concerns the containers of the operator API.
    Operator(Box<OperatorInput>),
    /// Every write up to this [`Effect::Persist`] is on disk.
    Persisted {
        /// Number of the write.
        seq: u64,
    },
    /// A container's sandbox exceeds the disk limit of its task ([`super::Agent::disk_limits`]).
    DiskExceeded {
        /// The container.
        container_id: ContainerId,
    },
    /// The node stops: the agent kills its tasks. The process may end when [`super::Agent::is_idle`] holds.
    Stop,
    /// The agent is to leave its cluster: it kills its tasks, waits until the frameworks acknowledge that, and
    /// unregisters. [`Effect::Drained`] follows.
    Drain,
    /// The result of a check of the free disk space.
    DiskSpace {
        /// What the disk lacks for more tasks, if anything.
        shortage: Option<String>,
    },
    /// The conditions of the Docker engine have changed.
    Engine(Conditions),
    /// [`super::Agent::next_deadline`] has passed.
    Tick,
}

impl From<ContainerEvent> for Input {
    fn from(event: ContainerEvent) -> Self {
        match event {
            ContainerEvent::LaunchProgress { container_id, message } => {
                Self::LaunchProgress { container_id, message }
            }
            ContainerEvent::Engine(conditions) => Self::Engine(conditions),
            ContainerEvent::Exited { container_id, exit, out_of_memory, .. } => {
                Self::Exited { container_id, exit, out_of_memory }
            }
        }
    }
}

/// An action for the run loop, which carries out the effects in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Send a message to the master.
    SendToMaster(Box<from_agent::Message>),
    /// Write these key-value pairs to the disk (`None` removes a key), then report [`Input::Persisted`].
    Persist {
        /// Number of the write.
        seq: u64,
        /// The changes.
        changes: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    },
    /// Start a container.
    Launch(Box<LaunchSpec>),
    /// Cancel a launch whose result is not known yet. [`Input::LaunchFailed`] follows once the container neither runs
    /// nor can start any more, or [`Input::Started`] if the cancellation came too late.
    CancelLaunch {
        /// The container.
        container_id: ContainerId,
    },
    /// Send a signal to a container.
    Signal {
        /// The container.
        container_id: ContainerId,
        /// The signal.
        signal: Signal,
    },
    /// Run a probe for a check or health check.
    Probe {
        /// The container.
        container_id: ContainerId,
        /// True for the task's health check, false for its (informative) check.
        health: bool,
        /// What to run.
        probe: Box<Probe>,
        /// Time limit; zero for none.
        timeout: Duration,
    },
    /// Remove what the containerizer still keeps of an ended container.
    Forget {
        /// The container.
        container_id: ContainerId,
    },
    /// Remove the data of a destroyed persistent volume. A directory that does not exist is no error. Tasks of later
    /// effects must not find the data any more.
    RemoveVolume {
        /// The directory of the volume.
        directory: PathBuf,
    },
    /// Answer a call of a custom executor.
    Reply {
        /// The call.
        reply: ReplyId,
        /// Whether the agent accepted the call.
        result: Result<(), ApiError>,
    },
    /// Send an event to a custom executor.
    SendToExecutor {
        /// The executor's event stream.
        conn: ConnId,
        /// The event.
        event: Box<executor::Event>,
    },
    /// Close the event stream of a custom executor after the events that were sent before.
    CloseExecutor {
        /// The stream.
        conn: ConnId,
    },
    /// An action that concerns the containers of the operator API.
    Operator(Box<OperatorEffect>),
    /// The master is silent: drop the connection and connect to the current leader.
    Reconnect,
    /// The drain has finished: the agent may end.
    Drained {
        /// No master counts the agent as a member any more. If false, the master will later treat the agent as lost.
        unregistered: bool,
        /// Number of status updates that no framework acknowledged.
        unacknowledged: usize,
        /// Number of tasks that the agent could not end.
        unended: usize,
    },
    /// The master refuses this agent: end all tasks.
    Shutdown {
        /// The master's reason.
        reason: String,
    },
}

impl Effect {
    pub(super) fn to_executor(conn: ConnId, event: executor::Event) -> Self {
        Self::SendToExecutor { conn, event: Box::new(event) }
    }
}
