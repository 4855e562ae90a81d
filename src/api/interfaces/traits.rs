//! The interfaces. Every call of the scheduler, operator and Marathon APIs takes the caller's principal. A stream
//! ends when either side drops its end.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use mesita_base::id::{AgentId, FrameworkId, NodeId};
use tokio::sync::mpsc;

use super::Diagnostics;
use crate::access::ExecutorCaller;
use crate::documents::Document;
use crate::metrics::{MarathonMetrics, Metrics};
use crate::negotiate::Encoding;
use crate::page::OfferRefusal;
use crate::pieces::Pieces;
use crate::projects::{Prune, Pruned};
use crate::release_inputs::{MissingInputs, ReleaseInputs};
use crate::v1::{self, agent, executor, master, scheduler};
use crate::{ApiError, agent_protocol, marathon};

/// The name of the caller, which the server has authenticated. `None` if the server did not ask for authentication.
pub type Principal = Option<String>;

/// An accepted subscription.
#[derive(Debug)]
pub struct SubscriptionStream<E> {
    /// Identifies this subscription in later calls (`Mesos-Stream-Id`). Empty for executors, whose calls need no such
    /// id.
    pub stream_id: String,
    /// Events in order. The channel closes when the server ends the subscription; dropping the
    /// receiver ends it from the client's side.
    pub events: mpsc::Receiver<E>,
    /// Dropped together with the stream. This tells the server at once that the client has stopped reading.
    pub guard: Box<dyn std::any::Any + Send + Sync>,
}

/// Mesos scheduler API, as the leading master offers it.
#[async_trait]
pub trait SchedulerApi: Send + Sync {
    /// SUBSCRIBE. `call.type` is SUBSCRIBE and `call.subscribe` is set.
    async fn subscribe(
        &self,
        call: scheduler::Call,
        principal: Principal,
    ) -> Result<SubscriptionStream<scheduler::Event>, ApiError>;

    /// Checks that this master leads, before the server reads the whole request.
    ///
    /// # Errors
    /// `NotLeader`.
    fn leads(&self) -> Result<(), ApiError> {
        Ok(())
    }

    /// Any other call. Success means accepted (202), except UPDATE_FRAMEWORK, which is done (200).
    async fn call(
        &self,
        call: scheduler::Call,
        stream_id: Option<String>,
        principal: Principal,
    ) -> Result<(), ApiError>;
}

/// Mesos executor API, as an agent offers it to its custom executors.
#[async_trait]
pub trait ExecutorApi: Send + Sync {
    /// Checks that the agent has recovered its executors, before the server reads the whole request.
    ///
    /// # Errors
    /// `Unavailable`: try again.
    fn is_ready(&self) -> Result<(), ApiError> {
        Ok(())
    }

    /// SUBSCRIBE. `call.type` is SUBSCRIBE and `call.subscribe` is set.
    async fn subscribe(
        &self,
        call: executor::Call,
        caller: ExecutorCaller,
    ) -> Result<SubscriptionStream<executor::Event>, ApiError>;

    /// Any other call. Success means accepted (202).
    async fn call(&self, call: executor::Call, caller: ExecutorCaller) -> Result<(), ApiError>;
}

/// Encoded events, framed as records ([`crate::recordio`]). The pieces need not begin and end with a record.
pub type RecordStream = BoxStream<'static, Bytes>;

/// Mesos operator API of a master.
#[async_trait]
pub trait OperatorApi: Send + Sync {
    /// SUBSCRIBE: the state of the cluster, then its changes ([`master::Event`]). All subscribers share the encoded
    /// events. The stream ends if the subscriber reads too slowly, or when the master no longer leads.
    async fn subscribe(&self, encoding: Encoding, principal: Principal) -> Result<RecordStream, ApiError>;

    /// Makes one other call. `None`: the call succeeded and has no response (an empty 200).
    async fn call(
        &self,
        call: master::Call,
        principal: Principal,
    ) -> Result<Option<master::Response>, ApiError>;

    /// Whether this master leads, as [`SchedulerApi::leads`].
    ///
    /// # Errors
    /// `NotLeader`.
    fn leads(&self) -> Result<(), ApiError> {
        Ok(())
    }

    /// Passes a call to the API of an agent, which the client may be unable to reach itself.
    async fn ask_agent(
        &self,
        agent_id: AgentId,
        call: agent::Call,
        principal: Principal,
    ) -> Result<agent::Response, ApiError>;

    /// Removes a volume that was created for a compose project from the Docker engine of an agent, with its data. A
    /// volume that does not exist is no error.
    ///
    /// # Errors
    /// `Conflict`: a container uses the volume, or it belongs to no compose project. `NotFound`, `Unavailable`: the
    /// agent is not connected.
    async fn remove_volume(&self, agent_id: AgentId, name: String) -> Result<(), ApiError>;

    /// Has an agent remove what a compose project no longer needs on its engine.
    ///
    /// # Errors
    /// `NotFound`, `Unavailable`: the agent is not connected. `Conflict`: its engine does not answer.
    async fn prune(&self, _agent_id: AgentId, _request: Prune) -> Result<Pruned, ApiError> {
        Err(ApiError::NotImplemented("only a master's own process can ask for this".to_owned()))
    }

    /// Has an agent keep the images of a project's releases, and returns what it lacks.
    ///
    /// # Errors
    /// As for [`OperatorApi::prune`].
    #[doc(hidden)]
    async fn keep_inputs(
        &self,
        _agent_id: AgentId,
        _inputs: ReleaseInputs,
    ) -> Result<MissingInputs, ApiError> {
        Err(ApiError::NotImplemented("only a master's own process can ask for this".to_owned()))
    }

    /// Explains why a framework gets no further offers.
    async fn explain_offers(&self, _framework_id: FrameworkId) -> Result<Vec<OfferRefusal>, ApiError> {
        Err(ApiError::NotImplemented("only a master's own process can answer this".to_owned()))
    }

    /// Renders a document about the state of the cluster: the response to a call, or the JSON of a legacy endpoint.
    async fn read(&self, document: Document, principal: Principal) -> Result<Pieces, ApiError>;
}

/// The metrics of a master or an agent.
#[async_trait]
pub trait MetricsApi: Send + Sync {
    /// The current metrics, without those that are not known after `timeout`.
    async fn metrics(&self, timeout: Option<Duration>) -> Box<dyn Metrics>;

    /// The same with those that take long to measure, and that only Prometheus gets.
    async fn all_metrics(&self) -> Box<dyn Metrics> {
        self.metrics(None).await
    }

    /// The requests that an ingress has answered. `None` if this part has none, or if it does not answer.
    async fn ingress_requests(&self) -> Option<crate::autoscaling::RequestCounts> {
        None
    }
}

/// One agent's connection to the leading master. Dropping either half breaks it.
#[derive(Debug)]
pub struct AgentLink<M = agent_protocol::ToAgent> {
    /// Messages from the agent.
    pub to_master: mpsc::Sender<agent_protocol::FromAgent>,
    /// Messages from the master, in order.
    pub from_master: mpsc::Receiver<M>,
}

/// Connects agents to the leading master.
#[async_trait]
pub trait MasterConnector: Send + Sync {
    /// Opens the connection. The agent then sends Register or Reregister. `node` is the node that the agent's
    /// certificate names, if the agent has one.
    async fn connect(&self, node: Option<NodeId>) -> Result<AgentLink, ApiError>;
}

/// The kind of link of which a leader can hold many. A channel keeps room for up to 64 messages, and one to an agent takes 7 KB.
#[doc(hidden)]
pub type BoxedAgentLink = AgentLink<Box<agent_protocol::ToAgent>>;

/// A master in this process, which also serves the agents of other nodes.
#[doc(hidden)]
#[async_trait]
pub trait LocalConnector: MasterConnector {
    /// As [`MasterConnector::connect`].
    async fn connect_boxed(&self, node: Option<NodeId>) -> Result<BoxedAgentLink, ApiError>;
}

/// One entry of a directory in a sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileEntry {
    /// Virtual path of the entry.
    pub path: String,
    /// Number of hard links.
    pub nlink: u64,
    /// Bytes.
    pub size: u64,
    /// When its content was changed last, in nanoseconds since the Unix epoch.
    pub mtime_ns: i64,
    /// File type and permission bits as in `stat`.
    pub mode: u32,
    /// Name of the owner, or the owner's number if it has no name.
    pub uid: String,
    /// Name of the group, or its number if it has no name.
    pub gid: String,
}

/// A piece of a file in a sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileChunk {
    /// Size of the whole file in bytes, when it was read.
    pub size: u64,
    /// Bytes from the requested offset, at most [`FileChunk::MAX_BYTES`].
    pub data: Vec<u8>,
}

impl FileChunk {
    /// Maximum number of bytes that one read returns: sixteen pages, as in Mesos.
    pub const MAX_BYTES: u64 = 64 * 1024;
}

/// A legacy JSON document of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentDocument {
    /// `/state`.
    State,
    /// `/containers`.
    Containers {
        /// With the containers inside those of executors.
        show_nested: bool,
        /// With the containers that belong to no executor.
        show_standalone: bool,
    },
    /// `/monitor/statistics`.
    Statistics,
}

/// What a container prints, until its end.
pub type ContainerOutput = BoxStream<'static, agent::ProcessIo>;
/// Input for a container.
pub type ContainerInput = BoxStream<'static, Result<agent::ProcessIo, ApiError>>;

/// Whether a call has launched a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaunchOutcome {
    /// The container runs now.
    Launched,
    /// A container with this id ran already.
    AlreadyRunning,
}

/// The containers of an agent, as callers of its operator API use them. Ids contain those of the parents.
#[async_trait]
pub trait ContainerApi: Send + Sync {
    /// Checks that the agent has recovered its containers, before the server reads the whole request.
    ///
    /// # Errors
    /// `Unavailable`: try again.
    fn has_recovered(&self) -> Result<(), ApiError> {
        Ok(())
    }

    /// LAUNCH_CONTAINER: starts a container inside another one, or a standalone one.
    async fn launch(&self, launch: agent::call::LaunchContainer) -> Result<LaunchOutcome, ApiError>;

    /// WAIT_CONTAINER: waits until a container has ended.
    async fn wait(&self, id: v1::ContainerId) -> Result<agent::response::WaitContainer, ApiError>;

    /// KILL_CONTAINER: sends a signal.
    async fn kill(&self, id: v1::ContainerId, signal: i32) -> Result<(), ApiError>;

    /// REMOVE_CONTAINER: removes the sandbox of an ended container.
    async fn remove(&self, id: v1::ContainerId) -> Result<(), ApiError>;

    /// LAUNCH_NESTED_CONTAINER_SESSION: runs a command in a container. The command ends when the caller drops its
    /// output. `None`: a container with this id runs already.
    async fn open_session(
        &self,
        launch: agent::call::LaunchNestedContainerSession,
    ) -> Result<Option<ContainerOutput>, ApiError>;

    /// ATTACH_CONTAINER_OUTPUT: what a session or a terminal prints from now on.
    async fn attach_output(&self, id: v1::ContainerId) -> Result<ContainerOutput, ApiError>;

    /// ATTACH_CONTAINER_INPUT: passes input on, until its end or that of the container. The end of `input` leaves that
    /// of the container open, so that another caller can continue.
    async fn attach_input(&self, id: v1::ContainerId, input: ContainerInput) -> Result<(), ApiError>;
}

/// The API of an agent: its id, its state, its metrics and the files of its sandboxes.
#[async_trait]
pub trait AgentApi: Send + Sync {
    /// The agent's id. `None` until a master has registered the agent.
    fn agent_id(&self) -> Option<AgentId>;

    /// Lists a directory given by its virtual path, such as
    /// `/frameworks/<framework>/executors/<executor>/runs/latest`. A file gives an empty list.
    async fn list_files(&self, path: String) -> Result<Vec<FileEntry>, ApiError>;

    /// Reads from `offset` at most `length` bytes (64 KiB when absent). `offset` past the end gives
    /// no data.
    async fn read_file(&self, path: String, offset: u64, length: Option<u64>) -> Result<FileChunk, ApiError>;

    /// Answers a call that reads the state: GET_AGENT, GET_STATE, GET_TASKS, GET_EXECUTORS, GET_FRAMEWORKS,
    /// GET_CONTAINERS, GET_OPERATIONS or GET_RESOURCE_PROVIDERS.
    async fn read_state(&self, call: agent::Call) -> Result<agent::Response, ApiError>;

    /// Returns a legacy document as text.
    async fn legacy_document(&self, document: AgentDocument) -> Result<String, ApiError>;

    /// GET_METRICS.
    async fn get_metrics(&self) -> Result<Vec<v1::Metric>, ApiError>;

    /// The settings and the log of the agent.
    ///
    /// # Errors
    /// `NotImplemented`: the agent runs in another process.
    fn diagnostics(&self) -> Result<&Diagnostics, ApiError> {
        Err(elsewhere())
    }

    /// The virtual paths that clients may read, each with the path of its file (`/files/debug`).
    ///
    /// # Errors
    /// `NotImplemented`: the agent runs in another process.
    async fn file_paths(&self) -> Result<BTreeMap<String, String>, ApiError> {
        Err(elsewhere())
    }
}

/// The refusal of what only the process of an agent can answer.
fn elsewhere() -> ApiError {
    ApiError::NotImplemented("only the process of the agent can answer this".to_owned())
}

/// Where a request to `/v2` comes from. Events about the request name it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// Address of the client.
    pub client: IpAddr,
    /// Path of the request.
    pub path: String,
    /// The project to which the caller's token is limited, if it is.
    pub project: Option<String>,
}

impl Default for Origin {
    /// This process, which needs no path.
    fn default() -> Self {
        Self { client: Ipv4Addr::LOCALHOST.into(), path: "/v2".to_owned(), project: None }
    }
}

/// Encoded events for a client of `GET /v2/events`: server-sent events, and lines that keep the connection alive.
pub type EventStream = BoxStream<'static, Bytes>;

/// Marathon's `/v2`.
#[async_trait]
pub trait MarathonApi: Send + Sync {
    /// One request in its decoded form, from a client of the HTTP API.
    async fn call_from(
        &self,
        request: marathon::Request,
        principal: Principal,
        origin: Origin,
    ) -> Result<marathon::Response, marathon::MarathonError>;

    /// One request in its decoded form, from this process.
    async fn call(
        &self,
        request: marathon::Request,
        principal: Principal,
    ) -> Result<marathon::Response, marathon::MarathonError> {
        self.call_from(request, principal, Origin::default()).await
    }

    /// Like [`Self::call_from`], for the beginning of a restore or a verification that loads its dump with this command.
    #[doc(hidden)]
    async fn call_with_load(
        &self,
        _request: marathon::Request,
        _load: String,
        _principal: Principal,
        _origin: Origin,
    ) -> Result<marathon::Response, marathon::MarathonError> {
        Err(marathon::MarathonError::NotImplemented("this API takes no command for the load".to_owned()))
    }

    /// The events from now on: those of the given types, or all if there are none. The stream ends if `client` reads
    /// too slowly, or when the master no longer leads.
    async fn events(
        &self,
        types: Vec<String>,
        client: IpAddr,
    ) -> Result<EventStream, marathon::MarathonError>;

    /// The metrics of the service framework.
    async fn metrics(&self) -> Result<MarathonMetrics, marathon::MarathonError>;

    /// `host:port` of the leading master's Marathon API, if this master knows it.
    fn leader(&self) -> Option<String>;
}
