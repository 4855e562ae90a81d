//! The handle to a running cluster, and the thread that runs it.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc as blocking};
use std::time::Duration;

use mesita_api::config::NodeConfig;
use mesita_api::interfaces::{DirectoryApi, LocalConnector, MarathonApi, OperatorApi, SchedulerApi};
use mesita_api::marathon::{Mode, Request};
use mesita_base::future::BoxFuture;
use mesita_hosts::{Hosts, Machines};
use mesita_node::{Addresses, Embedding, Failure, FaultInjector, Node, Part};
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use super::faults::{EndedTasks, SurvivingTasks};
use super::logs::{Logs, written_last};
use super::waits::RunningSince;
use super::watchdog::watch_if_asked;
use super::{Builder, ClusterError, Executor};

/// How long the agents may take to register.
const AGENTS_DEADLINE: Duration = Duration::from_secs(20);
/// How long dropping a cluster waits for its thread, beyond the node's own deadline.
const DROP_DEADLINE: Duration = Duration::from_secs(30);

/// Number of events that a cluster prints when its test fails.
const PRINTED_EVENTS: usize = 50;
/// Number of log lines that a cluster prints when its test fails.
const PRINTED_LOG_LINES: usize = 50;

/// A cluster that runs in the current process.
pub struct Cluster {
    addresses: Addresses,
    marathon: Arc<dyn MarathonApi>,
    scheduler: Arc<dyn SchedulerApi>,
    operator: Arc<dyn OperatorApi>,
    directory: Arc<dyn DirectoryApi>,
    pub(super) fault_injector: FaultInjector,
    pub(super) hosts: Option<Hosts>,
    pub(super) ended_tasks: EndedTasks,
    pub(super) surviving_tasks: SurvivingTasks,
    pub(super) logs: Logs,
    is_kept: Arc<AtomicBool>,
    keeps_on_failure: bool,
    pub(super) root: PathBuf,
    pub(super) executor: Executor,
    pub(super) running_since: RunningSince,
    /// Shared with all projects of the cluster.
    pub(super) thread: Arc<ClusterThread>,
    result: Option<oneshot::Receiver<Result<(), ClusterError>>>,
}

/// Stops the cluster when dropped, and waits until it has stopped.
pub(super) struct ClusterThread {
    /// Sends requests to the thread. Dropping the sender stops the cluster.
    requests: Mutex<Option<mpsc::Sender<NodeRequest>>>,
    ended: Mutex<blocking::Receiver<()>>,
    /// The thread's runtime. Its clock keeps running even if the test has paused its own.
    pub(super) runtime: Handle,
}

impl ClusterThread {
    fn requests(&self) -> MutexGuard<'_, Option<mpsc::Sender<NodeRequest>>> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for ClusterThread {
    fn drop(&mut self) {
        drop(self.requests().take());
        // The channel closes when the thread is done. After the deadline the thread is left running, which is better
        // than a test that hangs.
        let ended = self.ended.get_mut().unwrap_or_else(PoisonError::into_inner);
        if ended.recv_timeout(DROP_DEADLINE) == Err(blocking::RecvTimeoutError::Timeout) {
            tracing::error!("a cluster did not stop in time");
        }
    }
}

/// A request to the cluster's thread, which calls it with the node.
pub(super) type NodeRequest = Box<dyn for<'a> FnOnce(&'a mut Node) -> BoxFuture<'a, ()> + Send>;

/// What the cluster's thread returns to [`start`] once all parts are running.
struct Running {
    addresses: Addresses,
    marathon: Arc<dyn MarathonApi>,
    scheduler: Arc<dyn SchedulerApi>,
    operator: Arc<dyn OperatorApi>,
    directory: Arc<dyn DirectoryApi>,
    fault_injector: FaultInjector,
    hosts: Option<Hosts>,
    root: PathBuf,
    runtime: Handle,
}

impl Cluster {
    /// Returns a builder for a new cluster.
    #[must_use]
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Returns the base URL of the first master's Mesos API. If that master is not the leader, it redirects schedulers
    /// to the leader.
    #[must_use]
    pub fn master_url(&self) -> String {
        self.master_urls().into_iter().next().unwrap_or_default()
    }

    /// Returns the base URL of each master's Mesos API.
    #[must_use]
    pub fn master_urls(&self) -> Vec<String> {
        self.addresses.master_urls()
    }

    /// Returns the base URL of the Marathon API on the first master. The other masters also serve this API.
    #[must_use]
    pub fn marathon_url(&self) -> String {
        self.marathon_urls().into_iter().next().unwrap_or_default()
    }

    /// Returns the base URL of the Marathon API on each master. Any running master can handle requests.
    #[must_use]
    pub fn marathon_urls(&self) -> Vec<String> {
        self.addresses.marathons.iter().map(|address| format!("http://{address}")).collect()
    }

    /// Returns the log of a master or agent, oldest line first.
    ///
    /// The cluster keeps only the last 2,000 lines across all parts, and none if your program has set up logging.
    #[must_use]
    pub fn log(&self, part: impl Into<Part>) -> Vec<String> {
        self.fault_injector.name_of(part.into()).map_or_else(Vec::new, |name| self.logs.of_part(&name))
    }

    /// Returns the base URL of each agent's API.
    #[must_use]
    pub fn agent_urls(&self) -> Vec<String> {
        self.addresses.agents.iter().map(|address| format!("http://{address}")).collect()
    }

    /// Returns an in-process client for the Marathon API.
    #[must_use]
    pub fn marathon(&self) -> Arc<dyn MarathonApi> {
        Arc::clone(&self.marathon)
    }

    /// Returns an in-process client for the scheduler API.
    #[must_use]
    pub fn scheduler(&self) -> Arc<dyn SchedulerApi> {
        Arc::clone(&self.scheduler)
    }

    /// Returns an in-process client for the master's operator API.
    #[must_use]
    pub fn operator(&self) -> Arc<dyn OperatorApi> {
        Arc::clone(&self.operator)
    }

    /// Returns the service discovery directory, which maps names to tasks and their addresses.
    #[must_use]
    pub fn directory(&self) -> Arc<dyn DirectoryApi> {
        Arc::clone(&self.directory)
    }

    /// Returns the zero-based number of the leading master, or `None` during an election.
    pub async fn leader(&self) -> Option<usize> {
        self.ask(|node| Box::pin(std::future::ready(node.leader()))).await.ok().flatten()
    }

    /// Creates or updates a service. `app` is its definition, in the format of a `PUT /v2/apps` request body.
    ///
    /// # Errors
    /// Returns an error if the cluster rejects the definition. The error includes the response of the Marathon API.
    pub async fn deploy(&self, app: Value) -> Result<(), ClusterError> {
        let apps = vec![app];
        let restart = Vec::new();
        let request =
            Request::PutApps { apps, mode: Mode::Update, path_names_app: false, force: true, restart };
        let marathon = self.marathon();
        match super::real_time::with_timers_of(&self.thread.runtime, marathon.call(request, None)).await {
            Ok(_) => Ok(()),
            Err(refusal) => {
                Err(ClusterError::Invalid(format!("the cluster rejected the service: {refusal}")))
            }
        }
    }

    /// Returns a connector for simulated agents that exist only as messages. Used by `benches/scale`.
    #[doc(hidden)]
    pub async fn connector(&self) -> Result<Arc<dyn LocalConnector>, ClusterError> {
        self.ask(|node| Box::pin(async { node.local_connector() })).await
    }

    /// Calls `ask` with the node, on the cluster's thread, and returns the result.
    pub(super) async fn ask<T: Send + 'static>(
        &self,
        ask: impl for<'a> FnOnce(&'a mut Node) -> BoxFuture<'a, T> + Send + 'static,
    ) -> Result<T, ClusterError> {
        let requests = self.thread.requests().clone();
        ask_node(requests, ask).await
    }

    /// Returns a sender for node requests that does not keep the cluster running.
    #[cfg(feature = "compose")]
    pub(super) fn weak_requests(&self) -> Option<mpsc::WeakSender<NodeRequest>> {
        self.thread.requests().as_ref().map(mpsc::Sender::downgrade)
    }

    /// Stops all tasks, agents and masters, even if a project of the cluster still exists.
    ///
    /// Each task receives SIGTERM, and is killed after its grace period, which is capped at three seconds.
    ///
    /// # Errors
    /// Returns an error if a part failed while the cluster was running, or if tasks, threads or files were left behind.
    /// Also returns an error if a program on a virtual host has crashed without the test noticing; dropping the cluster
    /// panics in that case.
    pub async fn shutdown(mut self) -> Result<(), ClusterError> {
        let crashes = self.hosts.as_ref().map_or(Ok(()), Hosts::report_crashes);
        drop(self.thread.requests().take());
        let lost = || ClusterError::Left(vec!["the cluster's thread exited unexpectedly".to_owned()]);
        let stopped = match self.result.take() {
            Some(result) => result.await.unwrap_or_else(|_| Err(lost())),
            None => Err(lost()),
        };
        crashes?;
        stopped
    }
}

impl Cluster {
    /// Prints the most recent events, log lines and task output for a failed test. Keeps the files if the builder
    /// requested that.
    fn print_failure(&self) {
        let mut text = String::from("\ncluster events:\n");
        for event in self.fault_injector.journal().last(PRINTED_EVENTS) {
            text.push_str(&format!("  {event}\n"));
        }
        text.push_str("cluster log:\n");
        for line in self.logs.last(PRINTED_LOG_LINES) {
            text.push_str(&format!("  {line}\n"));
        }
        for (path, lines) in written_last(&self.root) {
            text.push_str(&format!("last lines of {path}:\n"));
            lines.iter().for_each(|line| text.push_str(&format!("  {line}\n")));
        }
        if let Some(hosts) = &self.hosts {
            text.push_str(&hosts.report());
        }
        if self.keeps_on_failure && self.root.exists() {
            self.is_kept.store(true, Ordering::Release);
            text.push_str(&format!("the cluster's files were kept in {}\n", self.root.display()));
        }
        eprint!("{text}");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let is_shut_down = self.result.is_none();
        if std::thread::panicking() {
            return self.print_failure();
        }
        let Some(hosts) = self.hosts.as_ref().filter(|_| !is_shut_down) else { return };
        if let Err(crashes) = hosts.report_crashes() {
            if self.keeps_on_failure {
                self.is_kept.store(true, Ordering::Release);
                eprintln!("the cluster's files were kept in {}", self.root.display());
            }
            panic!("{crashes}");
        }
        if hosts.has_had_nemesis() {
            // The test may be returning an error. Its harness shows this output only in that case.
            eprint!("{}", hosts.report());
        }
    }
}

/// Implements [`Cluster::ask`]. `requests` is `None` if the cluster has stopped.
pub(super) async fn ask_node<T: Send + 'static>(
    requests: Option<mpsc::Sender<NodeRequest>>,
    ask: impl for<'a> FnOnce(&'a mut Node) -> BoxFuture<'a, T> + Send + 'static,
) -> Result<T, ClusterError> {
    let ended = || ClusterError::Invalid("the cluster has stopped".to_owned());
    let (answer, answered) = oneshot::channel();
    let request: NodeRequest = Box::new(move |node| {
        let asked = ask(node);
        Box::pin(async move {
            // Sending fails if the caller no longer waits for the answer.
            let _ = answer.send(asked.await);
        })
    });
    requests.ok_or_else(ended)?.send(request).await.map_err(|_| ended())?;
    answered.await.map_err(|_| ended())
}

/// Cluster settings that are not part of the node configuration.
#[derive(Default)]
pub(super) struct Options {
    pub(super) embedding: Embedding,
    pub(super) keeps_on_failure: bool,
}

/// Starts a node on its own runtime and thread.
pub(super) async fn start(config: NodeConfig, options: Options) -> Result<Cluster, ClusterError> {
    let executor = config.executor;
    let logs = Logs::new();
    let is_kept = Arc::new(AtomicBool::new(false));
    let (requests, received) = mpsc::channel(1);
    let (ready, is_ready) = oneshot::channel();
    let (finish, result) = oneshot::channel();
    let (end, ended) = blocking::channel();
    let arguments = ThreadArguments {
        config,
        embedding: options.embedding,
        logs: logs.clone(),
        is_kept: Arc::clone(&is_kept),
        keeps_on_failure: options.keeps_on_failure,
    };
    let thread = std::thread::Builder::new().name("mesita-cluster".to_owned()).spawn(move || {
        let _guard = arguments.logs.capture();
        let outcome = run_thread(arguments, ready, received);
        // Sending fails if no caller waits for the outcome.
        let _ = finish.send(outcome);
        drop(end);
    });
    thread.map_err(|error| ClusterError::Start(error.to_string()))?;
    let running = match is_ready.await {
        Ok(running) => running?,
        Err(_) => return Err(ClusterError::Start("its thread exited unexpectedly".to_owned())),
    };
    Ok(Cluster {
        addresses: running.addresses,
        marathon: running.marathon,
        scheduler: running.scheduler,
        operator: running.operator,
        directory: running.directory,
        fault_injector: running.fault_injector,
        hosts: running.hosts,
        ended_tasks: EndedTasks::default(),
        surviving_tasks: SurvivingTasks::default(),
        logs,
        is_kept,
        keeps_on_failure: options.keeps_on_failure,
        root: running.root,
        executor,
        running_since: RunningSince::default(),
        thread: Arc::new(ClusterThread {
            requests: Mutex::new(Some(requests)),
            ended: Mutex::new(ended),
            runtime: running.runtime,
        }),
        result: Some(result),
    })
}

/// The arguments of a cluster's thread.
struct ThreadArguments {
    config: NodeConfig,
    embedding: Embedding,
    logs: Logs,
    is_kept: Arc<AtomicBool>,
    keeps_on_failure: bool,
}

/// The body of the cluster's thread: creates a runtime, and runs the node on it until the cluster stops.
fn run_thread(
    arguments: ThreadArguments,
    ready: oneshot::Sender<Result<Running, ClusterError>>,
    received: mpsc::Receiver<NodeRequest>,
) -> Result<(), ClusterError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_name("mesita-cluster")
        .on_thread_start(arguments.logs.on_thread())
        .enable_all()
        .build();
    match runtime {
        Ok(runtime) => runtime.block_on(run_node(arguments, ready, received)),
        Err(error) => {
            let failure = ClusterError::Start(error.to_string());
            // Sending fails if the caller of `start` no longer waits.
            let _ = ready.send(Err(failure.clone()));
            Err(failure)
        }
    }
}

async fn run_node(
    arguments: ThreadArguments,
    ready: oneshot::Sender<Result<Running, ClusterError>>,
    received: mpsc::Receiver<NodeRequest>,
) -> Result<(), ClusterError> {
    let wanted = arguments.config.agents;
    let executor = arguments.config.executor;
    let grace = arguments.config.stop_grace;
    let starting = Node::start_embedded(arguments.config, arguments.embedding);
    let mut node = match Box::pin(starting).await {
        Ok(node) => node,
        Err(error) => {
            let failure = ClusterError::Start(error.to_string());
            // Sending fails if the caller of `start` no longer waits.
            let _ = ready.send(Err(failure.clone()));
            return Err(failure);
        }
    };
    let watchdog = mesita_node::watchdog::Watchdog::start(&node, executor, watch_if_asked);
    let registered = node.wait_for_agents(AGENTS_DEADLINE).await.map_err(|registered| ClusterError::Agents {
        registered,
        wanted,
        seconds: AGENTS_DEADLINE.as_secs(),
    });
    let running = registered.map(|()| Running {
        addresses: node.addresses().clone(),
        marathon: node.marathon(),
        scheduler: node.scheduler(),
        operator: node.operator(),
        directory: node.directory(),
        fault_injector: node.fault_injector(),
        hosts: node.machines().map(Machines::hosts),
        root: node.data_dir().to_owned(),
        runtime: Handle::current(),
    });
    let all_well = running.is_ok();
    // Sending fails if the caller of `start` no longer waits. Then the request channel is closed, and the node stops.
    let _ = ready.send(running);
    let failure = if all_well { handle_requests(&mut node, received).await } else { None };
    // If the cluster failed, its test fails, too, so its files are kept if the builder says so.
    if arguments.is_kept.load(Ordering::Acquire) || arguments.keeps_on_failure && failure.is_some() {
        node.keep();
        if let Some(Err(error)) = node.machines().map(Machines::save_files) {
            eprintln!("{error}");
        }
    }
    let left = Box::pin(node.stop(tokio::time::sleep(grace))).await;
    if let Some(watchdog) = watchdog {
        watchdog.dismiss();
    }
    match (failure, left) {
        (Some(failure), _) => Err(failure),
        (None, Err(left)) => Err(ClusterError::Left(left)),
        (None, Ok(())) => Ok(()),
    }
}

/// Handles requests until the [`Cluster`] is dropped or the node fails.
async fn handle_requests(node: &mut Node, mut received: mpsc::Receiver<NodeRequest>) -> Option<ClusterError> {
    loop {
        let failure = tokio::select! {
            request = received.recv() => {
                request?(node).await;
                continue;
            }
            failure = node.next_failure() => failure,
        };
        match failure {
            Failure::Node(fatal) => return Some(ClusterError::Failed(fatal)),
            Failure::Part(part, fatal) => node.end_faulty_part(part, &fatal).await,
        }
    }
}
