//! `mesita with`: runs a command against a temporary cluster.
//!
//! The cluster uses free ports and temporary directories. It stops when the command exits, when the process that
//! started `with` exits, or, without a command, when standard input closes. If `with` is killed, a watchdog process cleans
//! up. The caller therefore never has to.
//!
//! With `--isolate`, the project runs as an isolated test project (`mesita_testkit`). With `--driver`, standard input
//! carries requests from the Python package: for Compose projects (`driver`) or, with `--virtual-hosts`, for programs on
//! virtual hosts (`hosts_driver`).

use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use mesita_api::config::{Executor, FAKE_RESOURCES, HostAccess, NodeConfig};
use mesita_api::resources::Resources;
use mesita_client::services::client::MarathonClient;
use mesita_client::{ClientError, Exit};
use mesita_hosts::Machines;
use mesita_node::settings::{NodeCommand, Settings};
use mesita_node::watchdog::{self, Watchdog};
use mesita_node::{Embedding, Node};
use mesita_os::watched::Parent;
use mesita_project::apply::{DeploymentPlan, MIN_RUN_TIME};
use mesita_project::deployments::explanation::output_of_last_task;
use mesita_project::deployments::wait::DeploymentFailure;
use mesita_project::foreign_owner::{self, Starter};
use mesita_project::sources::{Definitions, Sources};
use mesita_project::volumes::TemporaryVolumes;
use mesita_project::workload::Workload;
use mesita_project::{leftovers, volume_origin};
use mesita_testkit::{Project, ProjectOptions, TestCluster};
use serde_json::{Value, json};
use tokio::process::Child;
use tokio::sync::oneshot;

use self::child::{code, reachable_ports, start, stop, variables};
use crate::interaction::signals::Interrupt;
use crate::output::Printer;
use crate::own_cluster::{ready, setup};

mod child;
mod driver;
mod hosts_driver;
mod protocol;
mod requests;

/// Time that agents get to register.
const AGENTS_TIMEOUT: Duration = Duration::from_secs(20);

/// Time between SIGTERM and SIGKILL for programs on virtual hosts, so that they can write coverage data.
const PROGRAM_STOP_GRACE: Duration = Duration::from_secs(3);

/// What to do about a missing secret: the command must set it, because no other program can reach the cluster before.
const SECRETS_HINT: &str = "the temporary cluster has no secrets; have your command run `mesita secret set` and then \
     `mesita deploy FILE`";

/// Arguments of `with`.
#[derive(Debug, Args)]
pub(crate) struct With {
    /// Compose files or Marathon definitions to deploy. The command starts once the services are healthy.
    pub(crate) files: Vec<PathBuf>,
    /// Number of masters.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) masters: usize,
    /// Number of agents.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) agents: usize,
    /// Resources per agent, such as `cpus:4;mem:4096;ports:[31000-31099]`. By default, the agents share this machine's
    /// resources; with `--fake`, each has 4 CPUs and 4 GiB of memory.
    #[arg(long, value_name = "TEXT")]
    pub(crate) resources: Option<String>,
    /// Simulate tasks instead of running them. A simulated task is healthy and stays in TASK_RUNNING until it is killed.
    #[arg(long)]
    pub(crate) fake: bool,
    /// Give the Compose project its own name, ports, networks and volumes, so that several commands can test it in
    /// parallel. Addresses are passed in variables such as `MESITA_SERVICE_WEB_8000` (port 8000 of the service `web`).
    /// If the command fails, the services' status and last log lines are printed.
    #[arg(long, requires = "files", conflicts_with = "fake")]
    pub(crate) isolate: bool,
    /// Build images even if they exist, so that the command tests your current source. With `--isolate`, images are
    /// always built again when their source changes.
    #[arg(long, requires = "files", conflicts_with = "fake")]
    pub(crate) build: bool,
    /// Serve requests from the Python package using this protocol version.
    #[arg(long, hide = true, value_name = "VERSION", conflicts_with_all = ["files", "command", "fake"])]
    pub(crate) driver: Option<u32>,
    /// Make each agent a virtual host, on which the Python package runs programs without Docker.
    #[arg(long, hide = true, requires = "driver")]
    pub(crate) virtual_hosts: bool,
    /// Maximum time to wait for the apps to become healthy.
    #[arg(long, default_value = "5m", value_parser = mesita_api::config::duration::parse)]
    pub(crate) timeout: std::time::Duration,
    /// Command to run. If omitted, `with` prints the cluster's addresses as one line of JSON and stops the cluster when
    /// standard input closes.
    #[arg(last = true, value_name = "CMD")]
    pub(crate) command: Vec<std::ffi::OsString>,
}

/// Why `with` stops the cluster.
enum End {
    Command(ExitStatus),
    Input,
    Parent,
    Interrupt,
    Failed(ClientError),
}

/// Starts the cluster, runs the command, and stops the cluster.
pub(crate) async fn with(arguments: With, printer: Printer) -> Result<Exit, ClientError> {
    let parent = Parent::now();
    let mut parent = on_a_thread(move || parent.wait());
    let passes_on = !arguments.command.is_empty();
    let as_own_failure = |error: ClientError| {
        // Wrong arguments are reported before the command starts, so their code is clear.
        if !passes_on || error.exit == Exit::Usage {
            return error;
        }
        ClientError { exit: error.exit.beside_command(), ..error }
    };
    if let Some(version) = arguments.driver {
        driver::check_version(version)?;
    }
    let has_definitions = !arguments.files.is_empty() && !arguments.isolate;
    let sources = Sources { build: arguments.build, ..Sources::of_files(&arguments.files) };
    let definitions = if has_definitions { Some(sources.read()?) } else { None };
    let config = config(&arguments, definitions.as_ref())?;
    let mut interrupt = Interrupt::install()?;
    // Dropped when the cluster has ended.
    let _files = definitions.as_ref().and_then(Definitions::hold_files);
    let mut plan = definitions.as_ref().map(DeploymentPlan::of).unwrap_or_default();
    if plan.rollout.compose.is_some() && !arguments.fake {
        plan.rollout.min_run = MIN_RUN_TIME;
    }
    plan.apps = match definitions {
        Some(definitions) => tokio::select! {
            apps = Box::pin(prepare(definitions, arguments.fake, printer)) => apps.map_err(as_own_failure)?,
            () = interrupt.wait() => return Ok(Exit::Command(130)),
        },
        None => Vec::new(),
    };
    let executor = config.executor;
    let mut node = start_node(config, &arguments, printer).await.map_err(as_own_failure)?;
    let watchdog = Watchdog::start(&node, executor, watch_if_asked);
    let volumes = TemporaryVolumes::in_directory(node.data_dir());
    volumes.give_to(&mut plan.apps);
    // The command may deploy a compose project, too.
    let may_have_volumes = !arguments.fake && (plan.rollout.compose.is_some() || passes_on);
    let outcome = run_with_cluster(&mut node, plan, arguments, printer, &mut parent, &mut interrupt).await;
    let stopped = Box::pin(node.stop(interrupt.wait_again())).await;
    if let Err(left) = stopped {
        printer.error(&ClientError::not_cleaned_up(&left));
    }
    if may_have_volumes && let Err(error) = volumes.remove().await {
        printer.error(&error);
    }
    if let Some(watchdog) = watchdog {
        watchdog.dismiss();
    }
    outcome.map_err(as_own_failure)
}

/// Runs the watchdog of a `with` and exits, if this process was started as one.
pub(crate) fn watch_if_asked() {
    watchdog::watch_if_asked(async |data_dir| {
        let projects = Box::pin(mesita_testkit::remove_abandoned_projects()).await;
        let volumes = Box::pin(TemporaryVolumes::in_directory(data_dir).remove()).await;
        projects.map_err(std::io::Error::other)?;
        volumes.map_err(std::io::Error::other)
    });
}

async fn start_node(config: NodeConfig, arguments: &With, printer: Printer) -> Result<Node, ClientError> {
    let embedding = Embedding { has_virtual_hosts: arguments.virtual_hosts, ..Embedding::default() };
    let problem = match Box::pin(Node::start_embedded(config, embedding)).await {
        Ok(node) => return Ok(node),
        Err(error) => error.to_string(),
    };
    if arguments.driver.is_some() {
        // Python puts this into its exception. It includes the remedy if user namespaces are forbidden.
        printer.document(&json!({ "error": problem }))?;
    }
    Err(ClientError::new(problem))
}

/// Makes sure that no other owner runs the services, and prepares their images.
async fn prepare(
    definitions: Definitions,
    is_simulated: bool,
    printer: Printer,
) -> Result<Vec<Workload>, ClientError> {
    if definitions.are_compose() && !is_simulated {
        leftovers::clean_up_before_start(&definitions.project()?, &printer).await?;
        foreign_owner::check(&definitions, Starter::New(None)).await?;
        volume_origin::take_over(&definitions, &printer).await?;
    }
    definitions.into_apps(&printer).await
}

fn config(arguments: &With, definitions: Option<&Definitions>) -> Result<NodeConfig, ClientError> {
    let mut config = setup::resolve(&Settings::none(NodeCommand::Dev))?.on_free_ports();
    let wrong = |problem: String| ClientError::with(Exit::Usage, problem);
    for (name, count) in [("--masters", arguments.masters), ("--agents", arguments.agents)] {
        if !(1..=1_000).contains(&count) {
            return Err(wrong(format!("{name} {count}: the number must be from 1 to 1000")));
        }
    }
    if arguments.isolate || arguments.driver.is_some() || definitions.is_some_and(Definitions::are_compose) {
        // Only the user who starts the cluster can deploy to it.
        config.docker = HostAccess::of_engine_user();
    } else {
        setup::allow_project(&mut config, &arguments.files)?;
        // Test suites keep their files in the temporary directory.
        config.docker.host_paths.push(std::env::temp_dir());
    }
    config.masters = arguments.masters;
    config.agents = arguments.agents;
    if arguments.fake {
        config.executor = Executor::Fake;
    }
    let resources = arguments.resources.as_deref().or_else(|| arguments.fake.then_some(FAKE_RESOURCES));
    if let Some(text) = resources {
        let resources = Resources::parse(text);
        config.agent_resources =
            Some(resources.map_err(|error| wrong(format!("--resources {text:?}: {error}")))?);
    }
    // After a test, tasks are killed at once.
    config.stop_grace = Duration::ZERO;
    if arguments.virtual_hosts {
        config.executor = Executor::Process;
        config.stop_grace = PROGRAM_STOP_GRACE;
        // Virtual hosts resolve names through their own `/etc/hosts`.
        config.dns = None;
    }
    Ok(config)
}

async fn run_with_cluster(
    node: &mut Node,
    plan: DeploymentPlan,
    arguments: With,
    printer: Printer,
    parent: &mut oneshot::Receiver<()>,
    interrupt: &mut Interrupt,
) -> Result<Exit, ClientError> {
    let ready = tokio::select! {
        ready = Box::pin(begin(node, plan, &arguments, printer)) => ready,
        () = interrupt.wait() => return Ok(Exit::Command(130)),
        _ = &mut *parent => return Err(ClientError::new("the process that started this command has exited")),
    };
    // Dropping the project removes it.
    let (line, project) = ready?;
    let command = arguments.command;
    if command.is_empty() || printer.is_json() {
        printer.document(&line)?;
    }
    let mut child = match &command[..] {
        [] => None,
        [program, rest @ ..] => {
            Some(start(program, rest, variables(node, &arguments.files, project.as_ref(), &line)?)?)
        }
    };
    let cluster = test_cluster(node, printer);
    let hosts = node.machines().map(Machines::hosts);
    let working = async {
        let served = match (arguments.driver, hosts) {
            (None, _) => return ended(&mut child).await,
            (Some(_), None) => Box::pin(driver::serve(cluster, printer)).await,
            (Some(_), Some(hosts)) => Box::pin(hosts_driver::serve(hosts, printer)).await,
        };
        served.map_or_else(End::Failed, |()| End::Input)
    };
    let end = tokio::select! {
        end = working => end,
        _ = &mut *parent => End::Parent,
        () = interrupt.wait() => End::Interrupt,
        fatal = node.wait_for_failure() => End::Failed(ClientError::new(fatal.to_string())),
    };
    if let (Some(project), End::Command(status)) = (&project, &end)
        && !status.success()
    {
        project.report().await.lines().for_each(|line| printer.note(line));
    }
    if let Some(child) = &mut child
        && !matches!(end, End::Command(_))
    {
        // A terminal also sends Ctrl-C to the command, which may take its time to end.
        let was_asked = matches!(end, End::Interrupt) && std::io::IsTerminal::is_terminal(&std::io::stdin());
        let status = stop(child, !was_asked, interrupt).await?;
        if matches!(end, End::Interrupt) {
            return Ok(code(status));
        }
    }
    match end {
        End::Command(status) => Ok(code(status)),
        End::Input => Ok(Exit::Ok),
        End::Interrupt => Ok(Exit::Command(130)),
        End::Parent => Err(ClientError::new("the process that started this command has exited")),
        End::Failed(error) => Err(error),
    }
}

pub(super) async fn wait_for_agents(node: &Node) -> Result<(), ClientError> {
    node.wait_for_agents(AGENTS_TIMEOUT).await.map_err(|registered| {
        ClientError::new(format!(
            "only {registered} of {} agents have registered",
            node.addresses().agents.len()
        ))
    })
}

pub(super) fn test_cluster(node: &Node, printer: Printer) -> TestCluster {
    let target = ready::target(node);
    TestCluster { target, data_dir: node.data_dir().to_owned(), reporter: Arc::new(printer) }
}

/// Waits until the cluster is ready and the apps are healthy. Returns the ready line, and the project if it is isolated.
async fn begin(
    node: &Node,
    plan: DeploymentPlan,
    arguments: &With,
    printer: Printer,
) -> Result<(Value, Option<Project>), ClientError> {
    wait_for_agents(node).await?;
    let mut line = ready::line(node);
    let cluster = test_cluster(node, printer);
    let timeout = arguments.timeout;
    if arguments.isolate
        && let Some((first, others)) = arguments.files.split_first()
    {
        let options = others.iter().fold(ProjectOptions::new(first), ProjectOptions::file).timeout(timeout);
        let project = Box::pin(mesita_testkit::up(&cluster, options)).await?;
        line["project"] = project.name().into();
        line["services"] = addresses(&project)?;
        return Ok((line, Some(project)));
    }
    if !plan.apps.is_empty() {
        let services = MarathonClient::new(&cluster.target)?;
        let sent = plan.send(&services, true, timeout, &printer).await?;
        let settled = sent.with_progress(timeout).await;
        if let Err(failure) = settled {
            let lacks_secret = lacks_secret(&failure, &plan.apps);
            let output = match &failure {
                DeploymentFailure::Blocked { service, .. } => output_of_last_task(&services, service).await,
                _ => String::new(),
            };
            let mut error = failure.in_own_cluster(&services, &sent.change, timeout).await;
            error.message.push_str(&output);
            return Err(if lacks_secret { error.hint(SECRETS_HINT) } else { error });
        }
    }
    Ok((line, None))
}

/// For each service, the addresses of the TCP ports that this machine can reach.
fn addresses(project: &Project) -> Result<Value, ClientError> {
    let mut services = serde_json::Map::new();
    for service in project.services().into_iter().chain(project.replica_sets()) {
        services.insert(service.name().to_owned(), json!(reachable_ports(&service)?));
    }
    Ok(services.into())
}

/// Whether a service cannot start because it needs a secret, which a new cluster does not have.
fn lacks_secret(failure: &DeploymentFailure, apps: &[Workload]) -> bool {
    let DeploymentFailure::NotPlaceable { service, .. } = failure else { return false };
    apps.iter().any(|app| app.id() == service && app.has_secrets())
}

/// Waits for the end of the command, or of standard input if there is no command.
async fn ended(child: &mut Option<Child>) -> End {
    if let Some(child) = child {
        return match child.wait().await {
            Ok(status) => End::Command(status),
            Err(error) => End::Failed(ClientError::new(format!("cannot wait for the command: {error}"))),
        };
    }
    let is_closed = on_a_thread(|| {
        // A read error counts as the end of the input.
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
    });
    // If the thread panicked, the input counts as ended, too.
    let _ = is_closed.await;
    End::Input
}

/// Runs blocking work on a thread of its own, and signals its end. The program can exit before the work is done.
fn on_a_thread(work: impl FnOnce() + Send + 'static) -> oneshot::Receiver<()> {
    let (done, is_done) = oneshot::channel();
    std::thread::spawn(move || {
        work();
        // The receiver may not exist any more.
        let _ = done.send(());
    });
    is_done
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::{Cli, Command as Subcommand};

    fn resources_of(arguments: &[&str]) -> Option<Resources> {
        let cli = Cli::try_parse_from([&["mesita", "with"], arguments].concat()).expect("valid arguments");
        let Subcommand::With(arguments) = cli.command else { panic!("another command: {arguments:?}") };
        config(&arguments, None).expect("a valid configuration").agent_resources
    }

    #[test]
    fn simulated_agents_do_not_share_the_resources_of_the_host() {
        let parsed = |text: &str| Some(Resources::parse(text).expect("resources"));
        assert_eq!(resources_of(&["--fake", "--agents", "500"]), parsed(FAKE_RESOURCES));
        assert_eq!(resources_of(&["--fake", "--resources", "cpus:1"]), parsed("cpus:1"));
        assert_eq!(resources_of(&["--agents", "500"]), None);
    }
}
