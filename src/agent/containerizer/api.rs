//! The interface of a containerizer.

use std::time::Duration;

use mesita_api::projects::{Prune, Pruned};
use mesita_base::future::BoxFuture;
use mesita_base::id::{AgentId, ContainerId};

use super::ContainerError;
use crate::containerizer::{AttachError, Attachment, ContainerStatistics, ExecCommand, ExecError, Session};
use crate::core::container::{
    ContainerEvent, LaunchFailure, LaunchSpec, Probe, ProbeResult, Signal, Started, Survivor,
};

/// Starts, signals and probes the containers of one agent, and finds them again after a restart of the agent.
pub trait Containerizer: Send + Sync {
    /// Starts a container: creates the sandbox, fetches files into it, pulls the image, starts the process. After a
    /// success, exactly one [`ContainerEvent::Exited`] follows on the agent's event channel; after a failure, none.
    fn launch(&self, spec: LaunchSpec) -> BoxFuture<'_, Result<Started, LaunchFailure>>;

    /// Ends a container whose launch future the agent dropped before it completed. No event follows. On success no
    /// process of the container runs or will run: this call waits for a start that is queued or in progress.
    fn cancel_launch(&self, container_id: ContainerId) -> BoxFuture<'_, Result<(), ContainerError>>;

    /// Sends a signal to every process of a container. Does nothing if the container is unknown or has ended.
    fn signal(&self, container_id: ContainerId, signal: Signal) -> BoxFuture<'_, Result<(), ContainerError>>;

    /// Sends a signal to the first process of a container, and to no other. Does nothing if the container is unknown or
    /// has ended.
    fn signal_first(
        &self,
        container_id: ContainerId,
        signal: nix::sys::signal::Signal,
    ) -> BoxFuture<'_, Result<(), ContainerError>>;

    /// Runs a probe against a running container, for at most `timeout` (zero: no limit).
    fn probe(&self, container_id: ContainerId, probe: Probe, timeout: Duration)
    -> BoxFuture<'_, ProbeResult>;

    /// Measures what a container uses. `None` if it does not run, or if its processes are not visible on this machine.
    fn statistics(&self, container_id: ContainerId) -> BoxFuture<'_, Option<ContainerStatistics>>;

    /// Runs a command beside the program of a running container, with the container's user and environment. The command
    /// ends with the container, and when the caller drops the output before its end.
    fn exec(
        &self,
        container_id: ContainerId,
        command: ExecCommand,
    ) -> BoxFuture<'_, Result<Session, ExecError>>;

    /// Connects to the terminal of a running container. There can be any number of such connections.
    fn attach(&self, container_id: ContainerId) -> BoxFuture<'_, Result<Attachment, AttachError>>;

    /// Finds the containers that outlived the last run of the agent. The result has an entry for each container in
    /// `known`; one that no longer exists is `Ended` with `Exit::Lost`. Kills and removes containers of this agent
    /// that are not in `known`. An agent without an id never had containers.
    fn recover(
        &self,
        agent_id: Option<AgentId>,
        known: Vec<LaunchSpec>,
    ) -> BoxFuture<'_, Result<Vec<Survivor>, ContainerError>>;

    /// Removes what is left of an ended container (exit record, engine container), because the agent has recorded its
    /// end. The sandbox stays.
    fn remove_ended(&self, container_id: ContainerId) -> BoxFuture<'_, Result<(), ContainerError>>;

    /// Removes a volume that was created for a compose project, with its data. A missing volume is no error. The
    /// default is for containerizers that create none.
    fn remove_volume(&self, _name: String) -> BoxFuture<'_, Result<(), ContainerError>> {
        Box::pin(async { Ok(()) })
    }

    /// Removes what a compose project no longer needs. The default is for containerizers that keep nothing.
    fn prune(&self, _request: Prune) -> BoxFuture<'_, Result<Pruned, ContainerError>> {
        Box::pin(async { Ok(Pruned::default()) })
    }

    /// Kills every container at once and waits until all are gone, for at most `timeout`. The agent calls this when
    /// it stops and its tasks must end with it.
    fn destroy_all(&self, timeout: Duration) -> BoxFuture<'_, Result<(), ContainerError>>;

    /// Kills every container of an agent that has crashed, as if its machine had lost power. [`Containerizer::recover`]
    /// then reports them as lost. The default is for containerizers that keep nothing of an ended container.
    fn power_off(&self, timeout: Duration) -> BoxFuture<'_, Result<(), ContainerError>> {
        self.destroy_all(timeout)
    }

    /// Stops starting and reporting containers, but leaves them running: the agent stops and its tasks go on. Another
    /// containerizer can find them again at once. The default does nothing.
    fn detach(&self) {}
}

/// The channel on which containerizers report events to the agent.
pub type Events = tokio::sync::mpsc::UnboundedSender<ContainerEvent>;
