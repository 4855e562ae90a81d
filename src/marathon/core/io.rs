//! The core's inputs and effects.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mesita_api::autoscaling::LoadSample;
use mesita_api::discovery::TaskPort;
use mesita_api::projects::{Prune, Pruned};
use mesita_api::repositories::RepositoryAnswer;
use mesita_api::transfers::BackupFile;
use mesita_api::v1::scheduler;
use mesita_api::volume_orders::{OrderState, VolumeOrder};
use mesita_api::{ApiError, marathon, v1};
use mesita_controllers::{InputsVerdict, OtherTasks, RollbackInputs};
use mesita_state::{Command, Deployment, Reply, State};

use super::image_loads::{ImageLoad, ImageLoadOutcome};

/// An event that the core reacts to.
#[derive(Clone, Debug)]
pub enum Input {
    /// The replicated state changed.
    State(Arc<State>),
    /// The master sent an event.
    Event(Box<scheduler::Event>),
    /// The subscription ended, or an attempt to subscribe failed.
    Disconnected,
    /// The registry committed a proposal. The resulting state came before, as [`Input::State`].
    Committed {
        /// The number from [`Effect::Propose`].
        seq: u64,
        /// The reply of the replicated state to the command.
        reply: Reply,
    },
    /// A health check has run.
    Probed {
        /// The task to check.
        task_id: String,
        /// Position of the check in the app's `healthChecks`.
        index: usize,
        /// `Ok` if the task is healthy, otherwise the reason why not.
        result: Result<(), ProbeError>,
    },
    /// The response to a health check counts neither as success nor as failure (`ignoreHttp1xx`).
    ProbeIgnored {
        /// The task to check.
        task_id: String,
        /// Position of the check in the app's `healthChecks`.
        index: usize,
    },
    /// A readiness check has run.
    ReadinessChecked {
        /// The task to check.
        task_id: String,
        /// The response, or why there is none.
        response: Result<HttpResponse, ProbeError>,
    },
    /// The result of [`Effect::CheckRoute`].
    RouteChecked {
        /// The task.
        task_id: String,
        /// `Ok` if it has accepted the connection.
        result: Result<(), ProbeError>,
    },
    /// A user wants these tasks killed. The framework replaces them if their app still needs them.
    Kill {
        /// The task ids.
        tasks: Vec<String>,
    },
    /// A user ends the launch delay of an app.
    ResetDelay {
        /// The app id.
        app_id: String,
    },
    /// The client of a one-off task still runs.
    RenewLease {
        /// The app of the task.
        app_id: String,
    },
    /// An agent has answered [`Effect::Prune`].
    Pruned {
        /// The number from the effect.
        round: u64,
        /// The agent.
        agent_id: String,
        /// Its answer, or why there is none.
        result: Result<Pruned, ApiError>,
    },
    /// The result of [`Effect::CheckRollback`].
    RollbackChecked {
        /// The project.
        project: String,
        /// The number of the release that has failed.
        release: u64,
        /// What the agents say.
        verdict: InputsVerdict,
    },
    /// The result of [`Effect::LoadImages`].
    ImagesLoaded {
        /// The request.
        load: ImageLoad,
        /// What the node says.
        outcome: ImageLoadOutcome,
    },
    /// The result of [`Effect::PingAgent`].
    AgentPinged {
        /// The app from the effect.
        app_id: String,
        /// The agent.
        agent_id: String,
        /// Whether it has answered in time.
        has_answered: bool,
    },
    /// A node has answered [`Effect::OrderVolumes`], or could not be asked.
    OrderAnswered {
        /// The number from the effect.
        round: u64,
        /// What has become of the order.
        state: OrderState,
    },
    /// Like [`Input::OrderAnswered`], for an order about a restic backup.
    RepositoryAnswered {
        /// The number from the effect.
        round: u64,
        /// The backup.
        file: Box<BackupFile>,
        /// The state of the order, and what the node has learned about the repository.
        answer: Box<RepositoryAnswer>,
    },
    /// The answer to [`Effect::ListOtherTasks`].
    OtherTasksListed {
        /// The number from the effect.
        round: u64,
        /// What the tasks use, or why the master did not list them.
        usage: Result<OtherTasks, String>,
    },
    /// [`Effect::CheckVotes`] has found that no master on standby votes.
    HandedOver {
        /// The number from the effect.
        revision: u64,
    },
    /// The answer to [`Effect::MeasureLoad`].
    Load(LoadSample),
    /// The answer to [`Effect::InspectFolders`].
    FoldersInspected {
        /// The agent that was asked.
        agent_id: String,
        /// `None` if its node did not answer.
        contents: Option<mesita_controllers::FolderContents>,
    },
    /// The cluster stops: end all tasks, each app before those that it depends on, and start no new ones.
    EndAll,
    /// A deadline passed.
    Tick,
}

/// An HTTP GET request to a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpRequest {
    /// `host:port`.
    pub address: String,
    /// Path of the request, with a leading slash.
    pub path: String,
    /// Whether the request goes over TLS. The certificate of the task does not matter.
    pub uses_tls: bool,
}

/// The response of a task to a readiness check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpResponse {
    /// HTTP status.
    pub status: u16,
    /// Its header `Content-Type`. Empty without one.
    pub content_type: String,
    /// The beginning of its body. Empty if the check does not keep it.
    pub body: String,
}

impl HttpResponse {
    /// A response with a status and nothing else.
    #[must_use]
    pub fn empty(status: u16) -> Self {
        Self { status, content_type: String::new(), body: String::new() }
    }
}

/// The address that a health check contacts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeTarget {
    /// Send an HTTP request.
    Http {
        /// The request.
        request: HttpRequest,
        /// Whether a response with a 1xx status counts neither as success nor as failure.
        ignores_informational: bool,
    },
    /// Open a TCP connection.
    Tcp {
        /// `host:port`.
        address: String,
        /// The container's own address and port, if `address` belongs to a port mapping. Docker's port proxy accepts
        /// connections to `address` even if no process in the container listens. Only the container's machine can
        /// reach this address.
        container: Option<String>,
    },
}

/// What happened to a deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeploymentChange {
    /// The current step has begun.
    StepBegan,
    /// The current step is complete.
    StepSucceeded,
    /// The current step was cancelled.
    StepFailed,
    /// The whole deployment is complete.
    Succeeded,
    /// The deployment was cancelled.
    Failed {
        /// What cancelled it.
        reason: String,
    },
}

/// An action for the run loop, which carries out effects in the order of their emission.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Subscribe with the master.
    Subscribe(Box<v1::FrameworkInfo>),
    /// Call the master.
    Call(Box<scheduler::Call>),
    /// Propose a command; [`Input::Committed`] follows.
    Propose {
        /// Number of the proposal.
        seq: u64,
        /// The command.
        command: Box<Command>,
    },
    /// Run a health check; [`Input::Probed`] follows.
    Probe {
        /// The task to check.
        task_id: String,
        /// Position of the check in the app's `healthChecks`.
        index: usize,
        /// The address to contact.
        target: ProbeTarget,
        /// The port behind the address, to which the nodes of the cluster connect each other. `None` if it is not
        /// known.
        port: Option<TaskPort>,
        /// Time limit of the check.
        timeout: Duration,
    },
    /// Ask a task whether it is ready; [`Input::ReadinessChecked`] follows.
    CheckReadiness {
        /// The task to check.
        task_id: String,
        /// The request to send.
        request: HttpRequest,
        /// The port behind the address, as in [`Effect::Probe`].
        port: Option<TaskPort>,
        /// Time limit of the check.
        timeout: Duration,
        /// Whether the body of the response is needed.
        needs_body: bool,
        /// A status that means that the task is ready. Simulated tasks answer with it.
        ready_status: u16,
    },
    /// Open a TCP connection to a port in the container of a task; [`Input::RouteChecked`] follows.
    CheckRoute {
        /// The task.
        task_id: String,
        /// `host:port`, with the address of the container.
        address: String,
        /// The port behind the address, as in [`Effect::Probe`].
        port: TaskPort,
        /// Time limit of the attempt.
        timeout: Duration,
    },
    /// Have an agent remove what a project no longer needs; [`Input::Pruned`] follows.
    Prune {
        /// Identifies the request.
        round: u64,
        /// The agent.
        agent_id: String,
        /// What stays and what goes.
        request: Box<Prune>,
    },
    /// Ask agents whether they have the images and files of a rollback; [`Input::RollbackChecked`] follows.
    CheckRollback(RollbackInputs),
    /// Have a node load images into its engine; [`Input::ImagesLoaded`] follows.
    LoadImages(ImageLoad),
    /// Find out whether an agent answers; [`Input::AgentPinged`] follows.
    PingAgent {
        /// The replica whose update waits for the answer.
        app_id: String,
        /// The agent.
        agent_id: String,
    },
    /// Have the master drain an agent from which all instances have moved away (DRAIN_AGENT).
    DrainAgent {
        /// The agent.
        agent_id: String,
    },
    /// Pass an order to a node; [`Input::OrderAnswered`] follows.
    OrderVolumes {
        /// Identifies the request.
        round: u64,
        /// The order.
        order: Box<VolumeOrder>,
    },
    /// Ask the master what the tasks of other frameworks use; [`Input::OtherTasksListed`] follows.
    ListOtherTasks {
        /// Comes back with the answer.
        round: u64,
    },
    /// Begin to drain an agent as an operator would, or let it take tasks again.
    SetAvailability {
        /// The agent.
        agent_id: String,
        /// Which of the two.
        drains: bool,
    },
    /// Check whether the masters on standby have lost their votes. [`Input::HandedOver`] follows only if they have.
    CheckVotes {
        /// The revision of the records that name them.
        revision: u64,
    },
    /// Read the counters for autoscaling; [`Input::Load`] follows.
    MeasureLoad {
        /// The agents whose tasks matter.
        cpu_agents: BTreeSet<String>,
        /// The agents whose nodes are asked for the requests of their ingresses.
        ingress_agents: BTreeSet<String>,
    },
    /// Ask a node which host paths have data; [`Input::FoldersInspected`] follows.
    InspectFolders {
        /// The agent of that node.
        agent_id: String,
        /// The paths.
        paths: Vec<std::path::PathBuf>,
    },
    /// Tell the operator that the stored definition of an app cannot be read.
    ReportDamage {
        /// The app id.
        app_id: String,
        /// Why it cannot be read.
        problem: String,
    },
    /// Tell the operator of a problem with the data of a volume.
    WarnOperator {
        /// The problem and its remedy.
        text: String,
    },
    /// Send an event to the readers of `/v2/events`. The core emits this only while there are some.
    Publish(Box<marathon::Event>),
    /// Tell them what happened to a deployment.
    PublishDeployment {
        /// The deployment, with the step to which the change refers.
        deployment: Arc<Deployment>,
        /// What happened.
        change: DeploymentChange,
    },
}

/// Why a task has failed a check. The errors of sockets and of HTTP are texts here, because the core knows no I/O.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProbeError {
    /// The framework does not know where to contact the task.
    #[error("the address of its port is unknown")]
    UnknownAddress,
    /// There is no connection.
    #[error("{address}: {error}")]
    Connect {
        /// The address that was contacted.
        address: String,
        /// What the system says.
        error: String,
    },
    /// Only Docker's port proxy has accepted the connection.
    #[error(
        "{address}: the port is mapped, but nothing is listening in the container; check that \
         containerPort is correct and that the program listens on 0.0.0.0"
    )]
    OnlyProxyListens {
        /// The address that was contacted.
        address: String,
    },
    /// The request could not be sent, or the answer is no HTTP.
    #[error("{0}")]
    Request(String),
    /// The status of the response means a failure.
    #[error("HTTP status {status} from {url}")]
    Status {
        /// The HTTP status.
        status: u16,
        /// What was requested.
        url: String,
    },
    /// The body of the response is incomplete.
    #[error("incomplete response: {0}")]
    BrokenBody(String),
    /// The check has reached its time limit.
    #[error("no response within {} s", .0.as_secs_f64())]
    Timeout(Duration),
}
