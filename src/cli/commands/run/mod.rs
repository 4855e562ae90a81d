//! `mesita run`: runs one task. The command is a framework of its own: it subscribes, accepts the first offer that
//! fits, launches the task, passes its input on, streams its output and tears the framework down.
//!
//! `mesita run SERVICE` runs a task of a service instead (`one_off`, or `compose_service` for one of a compose file).

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use mesita_api::config::NodeConfig;
use mesita_api::interfaces::OperatorApi as _;
use mesita_api::resources::Resources;
use mesita_api::task_exit::described_signal;
use mesita_api::tasks::SPOOL_VARIABLE;
use mesita_api::v1::scheduler::{call, event};
use mesita_api::v1::{TaskState, master, scheduler};
use mesita_api::{ApiError, v1};
use mesita_client::cluster::local_node::LocalNode;
use mesita_client::cluster::target::Target;
use mesita_client::services::client::MarathonClient;
use mesita_client::services::instances;
use mesita_client::services::lookup::{self, Purpose};
use mesita_client::{ClientError, Exit, Framework, scalar_resource};
use mesita_node::Node;
use mesita_node::settings::{NodeCommand, Settings};
use mesita_project::cluster_search;
use mesita_project::sources::Definitions;

use super::run::input::{PassedInput, TaskInput};
use super::run::one_off::{run_app, task_of};
use super::run::output::{OutputSource, TaskOutput};
use crate::interaction::signals::Interrupt;
use crate::interaction::terminal::InputKind;
use crate::options::global::Global;
use crate::options::one_off::ServiceChanges;
use crate::output::Printer;
use crate::output::formats::Format;
use crate::own_cluster::setup;

pub(crate) mod compose_service;
pub(crate) mod input;
pub(crate) mod one_off;
pub(crate) mod output;

/// Resources of the task, unless the user asks for others.
const DEFAULT_CPUS: f64 = 0.1;
const DEFAULT_MEM_MIB: f64 = 32.0;
/// ID of the only task. It need not be unique, because every run has a new framework.
const TASK_ID: &str = "run";
/// Time for which the master does not offer declined resources to this framework again, in seconds. This is its
/// default.
const DECLINED_SECONDS: f64 = 5.0;
/// The same time once the task is launched, in seconds. The framework then needs no more offers.
const DECLINED_SECONDS_AFTER_LAUNCH: f64 = 3_600.0;

/// Arguments of `run`.
#[derive(Debug, Args)]
pub(crate) struct Run {
    /// Service whose definition the task gets. With --image, this is the first word of the command instead.
    service: Option<String>,
    /// Command for the task, and its arguments [default: that of the service].
    #[arg(allow_hyphen_values = true, value_name = "CMD")]
    arguments: Vec<String>,
    /// Docker image to run the command in. Without an image, the command runs as a process on the agent.
    #[arg(long)]
    pub(crate) image: Option<String>,
    /// Number of CPUs for the task [default: 0.1, or that of the service].
    #[arg(long)]
    pub(crate) cpus: Option<f64>,
    /// Memory for the task, in MiB [default: 32, or that of the service].
    #[arg(long)]
    pub(crate) mem: Option<f64>,
    /// Set an environment variable of the task. Can be repeated.
    #[arg(long, short, value_name = "NAME=VALUE")]
    pub(crate) env: Vec<String>,
    /// Maximum time to wait for an agent with enough free resources.
    #[arg(long, default_value = "30s", value_parser = mesita_api::config::duration::parse)]
    pub(crate) timeout: Duration,
    #[command(flatten)]
    pub(crate) changes: ServiceChanges,
    /// Do not start the services that SERVICE depends on.
    #[arg(long)]
    pub(crate) no_deps: bool,
    /// Do not use a terminal. This is the default if the input or the output of this command is not one.
    #[arg(short = 'T', long, alias = "no-TTY")]
    pub(crate) no_tty: bool,
    /// Accepted because people type `-it`, and `--rm`. The task always gets the input, and leaves no container behind.
    #[arg(short = 'i', long = "interactive", hide = true)]
    _interactive: bool,
    /// See `_interactive`.
    #[arg(short = 't', long = "tty", hide = true)]
    _tty: bool,
    /// See `_interactive`.
    #[arg(long = "rm", hide = true)]
    _rm: bool,
    /// Command to run without a service, and its arguments.
    #[arg(last = true)]
    command: Vec<String>,
}

impl Run {
    /// The service whose definition the task gets.
    pub(crate) fn service(&self) -> Option<&str> {
        self.service.as_deref().filter(|_| self.image.is_none())
    }

    /// The command of the task, and its arguments.
    pub(crate) fn words(&self) -> Vec<String> {
        let first = self.service.iter().filter(|_| self.image.is_some());
        first.chain(&self.arguments).chain(&self.command).cloned().collect()
    }
}

/// Runs the task and returns its exit code. If mesita itself fails, the code is 125, as with `docker run`.
pub(crate) async fn run(arguments: Run, global: &Global, printer: Printer) -> Result<Exit, ClientError> {
    let exit = match arguments.service() {
        Some(_) => Box::pin(run_service(&arguments, global, printer)).await,
        None => Box::pin(run_command(&arguments, global, printer)).await,
    };
    exit.map_err(|error| ClientError { exit: error.exit.beside_command(), ..error })
}

async fn run_command(arguments: &Run, global: &Global, printer: Printer) -> Result<Exit, ClientError> {
    arguments.changes.refuse()?;
    check(arguments)?;
    let mut interrupt = Interrupt::install()?;
    let (target, node) = cluster(global, printer).await?;
    let outcome = run_in(&target, node.is_some(), arguments, printer, &mut interrupt).await;
    let outcome = match outcome {
        // Other commands cannot look at this cluster any more.
        Err(error) if node.is_some() && error.exit == Exit::CannotBePlaced => {
            Err(error.hint("smaller --cpus and --mem may fit"))
        }
        outcome => outcome,
    };
    match node {
        Some(node) => stop_cluster(node, outcome, printer, &mut interrupt).await,
        None => outcome,
    }
}

/// Starts a cluster for the time of one task.
pub(crate) async fn start_cluster(config: NodeConfig) -> Result<(Target, Node), ClientError> {
    let node = Box::pin(Node::start(config)).await.map_err(|error| ClientError::new(error.to_string()))?;
    let first = node.addresses().master_urls().into_iter().next().unwrap_or_default();
    Ok((Target::at(first), node))
}

/// Stops such a cluster after the task, and returns the `outcome` of the task. The second interrupt skips the grace
/// periods.
///
/// # Errors
/// The task failed, or not everything of the cluster could be removed.
pub(crate) async fn stop_cluster(
    node: Node,
    outcome: Result<Exit, ClientError>,
    printer: Printer,
    interrupt: &mut Interrupt,
) -> Result<Exit, ClientError> {
    let stopped = Box::pin(node.stop(interrupt.wait_again())).await;
    let Err(left) = stopped else { return outcome };
    let problem = ClientError::not_cleaned_up(&left);
    match outcome {
        Err(error) if !error.is_quiet() => {
            printer.error(&problem);
            Err(error)
        }
        _ => Err(problem),
    }
}

async fn run_in(
    target: &Target,
    is_own_cluster: bool,
    arguments: &Run,
    printer: Printer,
    interrupt: &mut Interrupt,
) -> Result<Exit, ClientError> {
    let mut kind = InputKind::detect(arguments.no_tty);
    let may_be_elsewhere = !is_own_cluster && arguments.image.is_none();
    if kind != InputKind::Nothing && may_be_elsewhere && agent_for_input(target, printer).await?.is_none() {
        kind = InputKind::Nothing;
    }
    let input = TaskInput::new(kind, arguments.image.is_some())?;
    let task = task(arguments, &input)?;
    let session = Session::open(target).await?;
    Box::pin(session.run(task, input, arguments.timeout, printer, interrupt)).await
}

/// The host name of an agent on this machine, because only such an agent can pass the input to a plain process. If there is none, tells
/// the user that the task gets no input.
pub(crate) async fn agent_for_input(
    target: &Target,
    printer: Printer,
) -> Result<Option<String>, ClientError> {
    let call = master::Call { r#type: Some(master::call::Type::GetAgents.into()), ..Default::default() };
    let response = target.operator()?.call(call, None).await?;
    let agents = response.and_then(|response| response.get_agents).unwrap_or_default().agents;
    let mut names = agents.into_iter().filter(|agent| agent.active).map(|agent| agent.agent_info.hostname);
    let found = names.find(|name| instances::is_here(name, target));
    if found.is_none() {
        printer.note("the task gets no input, because it has no image, and no agent runs on this machine");
    }
    Ok(found)
}

/// Returns the running cluster, or starts a temporary one for this task.
async fn cluster(global: &Global, printer: Printer) -> Result<(Target, Option<Node>), ClientError> {
    let target = cluster_search::of_current_folder(&global.cluster, &printer).await?;
    let answers = target.client()?.get("/health").await;
    match answers {
        Ok(_) => Ok((target, None)),
        Err(error) if global.cluster.addr.is_some() => Err(error.into()),
        Err(error) => {
            if let Some(node) = LocalNode::find() {
                node.master()?;
                return Err(error.into());
            }
            if global.output == Format::Table {
                printer.note("no cluster is running; starting the task in one of its own");
            }
            let config = setup::resolve(&Settings::none(NodeCommand::Dev))?.on_free_ports();
            let (target, node) = start_cluster(config).await?;
            Ok((target, Some(node)))
        }
    }
}

/// Checks the arguments before a cluster starts.
fn check(arguments: &Run) -> Result<(), ClientError> {
    if arguments.words().is_empty() {
        return Err(ClientError::with(Exit::Usage, "there is nothing to run")
            .hint("type `mesita run -- COMMAND`, or `mesita run SERVICE` for a task of a service"));
    }
    task(arguments, &TaskInput::Nothing).map(drop)
}

/// Builds the task. Its agent is not known yet.
fn task(arguments: &Run, input: &TaskInput) -> Result<v1::TaskInfo, ClientError> {
    let usage = |message: String| ClientError::with(Exit::Usage, message);
    let (cpus, mem) = (arguments.cpus.unwrap_or(DEFAULT_CPUS), arguments.mem.unwrap_or(DEFAULT_MEM_MIB));
    let resources = vec![scalar_resource("cpus", cpus), scalar_resource("mem", mem)];
    Resources::from_wire(&resources)
        .map_err(|error| usage(error.to_string()).hint("see --cpus and --mem"))?;
    let spool = (SPOOL_VARIABLE.to_owned(), "true".to_owned());
    let variables = variables(&arguments.env)?
        .into_iter()
        .chain([spool])
        .map(|(name, value)| v1::environment::Variable { name, value: Some(value), ..Default::default() });
    let parameters = input.docker_parameters().into_iter();
    let parameters =
        parameters.map(|(key, value)| v1::Parameter { key: key.to_owned(), value: value.to_owned() });
    let container = arguments.image.as_ref().map(|image| v1::ContainerInfo {
        r#type: v1::container_info::Type::Docker.into(),
        docker: Some(v1::container_info::DockerInfo {
            image: image.clone(),
            parameters: parameters.collect(),
            ..Default::default()
        }),
        ..Default::default()
    });
    let name = arguments.words().join(" ");
    let words = input.wrap(arguments.words())?;
    let command = v1::CommandInfo {
        shell: Some(false),
        value: words.first().cloned(),
        // In a container, `value` and `arguments` follow the entry point of the image. For a process, `arguments` is
        // the whole argv.
        arguments: if arguments.image.is_some() { words[1..].to_vec() } else { words },
        environment: Some(v1::Environment { variables: variables.collect() }),
        ..Default::default()
    };
    Ok(v1::TaskInfo {
        name,
        task_id: v1::TaskId { value: TASK_ID.to_owned() },
        command: Some(command),
        container,
        resources,
        ..Default::default()
    })
}

/// Reads the values of `--env`.
pub(crate) fn variables(texts: &[String]) -> Result<Vec<(String, String)>, ClientError> {
    let read = |text: &String| {
        let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
        let (name, value) =
            pair.ok_or_else(|| ClientError::with(Exit::Usage, format!("--env {text:?} is not NAME=VALUE")))?;
        Ok((name.to_owned(), value.to_owned()))
    };
    texts.iter().map(read).collect()
}

/// The subscription of this run's framework.
struct Session {
    framework: Framework,
    target: Target,
}

/// How the task ended.
pub(crate) struct Ended {
    state: TaskState,
    message: String,
}

impl Ended {
    /// Reads the newest status of a task; `None` while the task goes on.
    ///
    /// # Errors
    /// The status has an unknown state.
    pub(crate) fn of(status: &v1::TaskStatus) -> Result<Option<Self>, ClientError> {
        let is_live =
            [TaskState::TaskStaging, TaskState::TaskStarting, TaskState::TaskRunning, TaskState::TaskKilling];
        let state = TaskState::try_from(status.state)
            .map_err(|_| ClientError::new("the task has a state that this version does not know"))?;
        let message = status.message.clone().unwrap_or_default();
        Ok((!is_live.contains(&state)).then_some(Self { state, message }))
    }
}

impl Session {
    async fn open(target: &Target) -> Result<Self, ClientError> {
        let api = Arc::new(target.scheduler()?);
        let info = v1::FrameworkInfo { name: "mesita run".to_owned(), ..Default::default() };
        let framework = Framework::subscribe(api, info).await.map_err(call_error)?;
        Ok(Self { framework, target: target.clone() })
    }

    async fn run(
        mut self,
        mut task: v1::TaskInfo,
        input: TaskInput,
        timeout: Duration,
        printer: Printer,
        interrupt: &mut Interrupt,
    ) -> Result<Exit, ClientError> {
        let placed = tokio::select! {
            placed = tokio::time::timeout(timeout, self.launch(&mut task, &input)) => placed,
            () = interrupt.wait() => return Ok(Exit::Command(130)),
        };
        match placed {
            Ok(launched) => launched?,
            Err(_) => {
                let wanted = Resources::from_wire(&task.resources)
                    .map(|resources| resources.to_string())
                    .unwrap_or_default();
                return Err(ClientError::with(
                    Exit::CannotBePlaced,
                    format!("no agent offered {wanted} within {} s", timeout.as_secs()),
                )
                .hint("`mesita ps` shows what runs; smaller --cpus and --mem may fit"));
            }
        }
        Box::pin(self.watch(&task, input, printer, interrupt)).await
    }

    /// Passes the input on and prints the output of the task until it ends. The first interrupt kills the task; the
    /// second one returns at once.
    async fn watch(
        mut self,
        task: &v1::TaskInfo,
        input: TaskInput,
        printer: Printer,
        interrupt: &mut Interrupt,
    ) -> Result<Exit, ClientError> {
        let source = OutputSource {
            framework_id: self.framework.id().map(|id| id.value.clone()).unwrap_or_default(),
            task_id: TASK_ID.to_owned(),
            agent_id: task.agent_id.value.clone(),
        };
        let typed = Arc::default();
        let mut output = TaskOutput::start(&self.target, &source, printer, Arc::clone(&typed))?;
        let (mut input, mut passed_input) = (Some(input), PassedInput::default());
        let mut second_interrupt = interrupt.clone();
        let mut killing = false;
        let ended = loop {
            tokio::select! {
                event = self.framework.next_event() => {
                    let event = event.ok_or_else(|| ClientError::new("the master closed the stream"))?;
                    let Some(status) = self.on_event(event).await? else { continue };
                    if let Some(ended) = Ended::of(&status)? {
                        break ended;
                    }
                    if status.state == i32::from(TaskState::TaskRunning) && let Some(input) = input.take() {
                        output.on_running();
                        let container = input::container_of(&self.target, &source, task.container.as_ref(), &status);
                        passed_input = input.start(container, Arc::clone(&typed), printer).await?;
                    }
                }
                () = interrupt.wait(), if !killing => {
                    killing = true;
                    let killed = self.framework.kill(task.task_id.clone(), task.agent_id.clone()).await;
                    killed.map_err(call_error)?;
                }
                () = second_interrupt.wait_again() => return Ok(Exit::Command(130)),
                error = output.failure() => return Err(error),
            }
        };
        let interrupted =
            async { if killing { interrupt.wait_again().await } else { interrupt.wait().await } };
        let exit = finish(&ended, output, passed_input, printer, interrupted).await?;
        self.framework.teardown().await.map_err(call_error)?;
        Ok(exit)
    }

    /// Waits for an offer with enough resources, and accepts it. A plain process with an input needs an agent on this machine.
    async fn launch(&mut self, task: &mut v1::TaskInfo, input: &TaskInput) -> Result<(), ClientError> {
        let wanted =
            Resources::from_wire(&task.resources).map_err(|error| ClientError::new(error.to_string()))?;
        loop {
            let event = self.framework.next_event().await;
            let event = event.ok_or_else(|| ClientError::new("the master closed the stream"))?;
            if let Some(error) = event.error {
                return Err(ClientError::new(error.message));
            }
            let offers = event.offers.map(|offers| offers.offers).unwrap_or_default();
            let mut chosen = None;
            let mut others = Vec::new();
            for offer in offers {
                let offered = Resources::from_wire(&offer.resources)
                    .map_err(|error| ClientError::new(error.to_string()))?;
                let is_near =
                    !input.needs_this_machine() || instances::is_here(&offer.hostname, &self.target);
                if chosen.is_none() && is_near && offered.unallocated().contains(&wanted) {
                    chosen = Some(offer);
                } else {
                    others.push(offer.id);
                }
            }
            // Return the other offers, so that other frameworks can use them.
            if !others.is_empty() {
                self.framework.decline(others, DECLINED_SECONDS).await.map_err(call_error)?;
            }
            let Some(offer) = chosen else { continue };
            task.agent_id = offer.agent_id.clone();
            self.framework.launch(&offer, vec![task.clone()], None).await.map_err(call_error)?;
            // The framework needs no more offers, because it has only one task.
            let suppress = |call: &mut scheduler::Call| call.suppress = Some(call::Suppress::default());
            return self.framework.call(call::Type::Suppress, suppress).await.map_err(call_error);
        }
    }

    /// Acknowledges a status update, and returns it.
    async fn on_event(&mut self, event: scheduler::Event) -> Result<Option<v1::TaskStatus>, ClientError> {
        if let Some(error) = event.error {
            return Err(ClientError::new(error.message));
        }
        // Decline later offers at once.
        let spare: Vec<v1::OfferId> = event
            .offers
            .map(|offers| offers.offers.into_iter().map(|offer| offer.id).collect())
            .unwrap_or_default();
        if !spare.is_empty() {
            self.framework.decline(spare, DECLINED_SECONDS_AFTER_LAUNCH).await.map_err(call_error)?;
        }
        let Some(event::Update { status }) = event.update else { return Ok(None) };
        self.framework.acknowledge(&status).await.map_err(call_error)?;
        Ok(Some(status))
    }
}

/// Converts the error of a call to the master.
fn call_error(error: ApiError) -> ClientError {
    match error {
        ApiError::Unreachable(problem) => {
            ClientError::new(format!("the master cannot be reached any more: {problem}"))
        }
        other => other.into(),
    }
}

/// Prints the rest of the output of an ended task, and returns its exit code. `interrupted` ends the waiting for a slow
/// reader.
///
/// # Errors
/// The output is incomplete.
pub(crate) async fn finish(
    ended: &Ended,
    output: TaskOutput,
    input: PassedInput,
    printer: Printer,
    interrupted: impl Future<Output = ()>,
) -> Result<Exit, ClientError> {
    let rest = async {
        output.finish(ended.state).await?;
        input.finish().await
    };
    let printed = tokio::select! {
        printed = rest => printed,
        () = interrupted => return Ok(Exit::Command(130)),
    };
    // How the task ended may explain why output is missing.
    let exit = exit_of(ended, printer);
    printed.and(exit)
}

/// The exit code of the task: its status, or 128 plus the number of the signal that ended it.
fn exit_of(ended: &Ended, printer: Printer) -> Result<Exit, ClientError> {
    if ended.state == TaskState::TaskFinished {
        return Ok(Exit::Ok);
    }
    let (exit, is_all) = match own_code(&ended.message) {
        Some((code, is_all)) => (Exit::Command(code), is_all),
        None => (not_started(&ended.message), false),
    };
    if !is_all {
        printer.note(&format!("the task ended as {}: {}", ended.state.as_str_name(), ended.message));
    }
    Ok(exit)
}

/// The exit code if the command did not start, as in Docker: 127 if it does not exist, 126 if it cannot be executed.
/// Only messages of the launcher and of Docker's runtime count, because a missing image is reported in similar words.
fn not_started(message: &str) -> Exit {
    let says = |words: &[&str]| words.iter().any(|words| message.contains(words));
    // The runtime writes about the program after `exec: `. Before it, the Docker engine may report other denied
    // permissions.
    let runtime = message.split_once("exec: ").map_or("", |(_, rest)| rest);
    if says(&["was not found; give its path", "executable file not found"]) {
        Exit::Command(127)
    } else if says(&["cannot be executed"]) || runtime.contains("permission denied") {
        Exit::Command(126)
    } else {
        Exit::RunFailed
    }
}

/// Reads the exit code from an executor's message. The second value tells whether the message says nothing else.
fn own_code(message: &str) -> Option<(u8, bool)> {
    // The phrase after `text`, up to the remedy that may follow it.
    let phrase_after = |text: &str| {
        let (_, rest) = message.split_once(text)?;
        let phrase = rest.split(';').next()?;
        let has_no_prefix = message.starts_with("Command ") || message.starts_with("Container ");
        Some((phrase, has_no_prefix && rest == phrase))
    };
    if let Some((phrase, is_all)) = phrase_after("exited with status ") {
        let code = phrase.split(' ').next()?;
        return Some((code.parse().ok()?, is_all && code == phrase));
    }
    let (phrase, is_all) = phrase_after("terminated with signal ")?;
    let number = described_signal(phrase).and_then(|number| u8::try_from(number).ok());
    // Agents of earlier versions name the symbol of the signal.
    let number =
        number.or_else(|| phrase.parse::<nix::sys::signal::Signal>().ok().map(|signal| signal as u8));
    Some((number?.checked_add(128)?, is_all))
}

/// Runs a task of a service.
pub(crate) async fn run_service(
    arguments: &Run,
    global: &Global,
    printer: Printer,
) -> Result<Exit, ClientError> {
    let variables = variables(&arguments.env)?;
    let (name, command) = (arguments.service().unwrap_or_default(), arguments.words());
    if let Some(definitions) = Definitions::of_service(name, !arguments.no_deps)? {
        return Box::pin(compose_service::run(definitions, arguments, global, printer)).await;
    }
    arguments.changes.refuse()?;
    let target = cluster_search::of_current_folder(&global.cluster, &printer).await?;
    let services = MarathonClient::new(&target)?;
    let named = lookup::find(&services, name, Purpose::Change).await.map_err(|error| match error.exit {
        Exit::NotFound => {
            let words = ["mesita", "run", "--", name].into_iter().chain(command.iter().map(String::as_str));
            error.hint(format!(
                "`{}` runs a command without a service",
                mesita_client::escape::shell_command(words)
            ))
        }
        _ => error,
    })?;
    let service = services.definition(&named.service.id).await?;
    let app = task_of(&service, arguments, &variables);
    let mut interrupt = Interrupt::install()?;
    let kind = InputKind::detect(arguments.no_tty);
    Box::pin(run_app(app, kind, arguments.timeout, &target, printer, &mut interrupt)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exit(state: TaskState, message: &str) -> Exit {
        let printer = Printer::for_tests();
        exit_of(&Ended { state, message: message.to_owned() }, printer).expect("an exit")
    }

    #[test]
    fn the_command_s_own_code_is_passed_on() {
        assert_eq!(exit(TaskState::TaskFinished, "Command exited with status 0"), Exit::Ok);
        assert_eq!(exit(TaskState::TaskFailed, "Command exited with status 3"), Exit::Command(3));
        assert_eq!(exit(TaskState::TaskFailed, "Container exited with status 17"), Exit::Command(17));
        assert_eq!(
            exit(TaskState::TaskKilled, "Command terminated with signal Terminated"),
            Exit::Command(143)
        );
        let real_time = "Command terminated with signal Real-time signal 2";
        assert_eq!(exit(TaskState::TaskFailed, real_time), Exit::Command(164));
        assert_eq!(exit(TaskState::TaskFailed, "Command terminated with signal SIGHUP"), Exit::Command(129));
        let no_memory = "Memory limit exceeded: Container exited with status 137; give the task more mem";
        assert_eq!(exit(TaskState::TaskFailed, no_memory), Exit::Command(137));
        assert_eq!(exit(TaskState::TaskLost, "the agent is gone"), Exit::RunFailed);
    }

    #[test]
    fn a_command_that_did_not_start_has_docker_s_codes() {
        for (message, wanted) in [
            ("the command \"x\" was not found; give its path, or set PATH in the task's environment", 127),
            ("the command \"x\" cannot be executed by the task's user; check its mode and owner", 126),
            ("runc: unable to start: exec: \"x\": executable file not found in $PATH: unknown", 127),
            ("runc: unable to start: exec: \"/etc/passwd\": permission denied: unknown", 126),
            ("the image \"x\" was not found", 125),
            ("permission denied while connecting to the engine", 125),
        ] {
            assert_eq!(exit(TaskState::TaskFailed, message).code(), wanted, "{message}");
        }
    }
}
