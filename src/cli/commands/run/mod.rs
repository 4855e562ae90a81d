//! `mesita run`: runs a one-off task, either a plain command or one based on a service's definition.
//! `mesita_project::run` starts it.

mod console;
mod input;
mod temporary_cluster;

use std::time::Duration;

use clap::Args;
use mesita_client::cluster::target::Target;
use mesita_client::escape::shell_command;
use mesita_client::local::folder;
use mesita_client::services::client::MarathonClient;
use mesita_client::services::lookup::{self, Purpose};
use mesita_client::services::replica_sets::ReplicaSets;
use mesita_client::{ClientError, Exit, Result};
use mesita_compose::reader::OneOffChanges;
use mesita_project::run::command::{self, CommandTask};
use mesita_project::run::replica::{ReplicaRun, concerns_replicas};
use mesita_project::run::service::{self, ServiceRun};
use mesita_project::run::{TaskOptions, agent_for_input, app};
use mesita_project::selection::select;
use mesita_project::sources::Definitions;
use mesita_project::start::Destination;
use mesita_project::{cluster_search, one_off};

use self::console::Console;
use self::input::TaskInput;
use crate::interaction::signals::Interrupt;
use crate::interaction::terminal::InputKind;
use crate::options::global::Global;
use crate::options::one_off::{ServiceChanges, variable};

/// Arguments of `run`.
#[derive(Debug, Args)]
pub(crate) struct Run {
    /// Service to base the task on. With --image, this is the first word of the command instead.
    service: Option<String>,
    /// Command to run, and its arguments [default: the service's command].
    #[arg(allow_hyphen_values = true, value_name = "CMD")]
    arguments: Vec<String>,
    /// Docker image to run the command in. Without an image, the command runs as a process on the agent.
    #[arg(long)]
    pub(crate) image: Option<String>,
    /// Number of CPUs for the task [default: 0.1, or the service's value].
    #[arg(long)]
    pub(crate) cpus: Option<f64>,
    /// Memory for the task, in MiB [default: 32, or the service's value].
    #[arg(long)]
    pub(crate) mem: Option<f64>,
    /// Set an environment variable. Can be repeated.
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
    /// Do not allocate a pseudo-TTY. This is the default if standard input or output is not a terminal.
    #[arg(short = 'T', long, alias = "no-TTY")]
    pub(crate) no_tty: bool,
    /// Accepted for compatibility with `-it` and `--rm`. Standard input is always attached, and the container is always
    /// removed.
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

    fn options(&self) -> Result<TaskOptions> {
        Ok(TaskOptions {
            // With such flags, the service has its command already, after the words of its entry point.
            command: if self.changes.are_empty() { self.words() } else { Vec::new() },
            variables: self.env.iter().map(|text| variable(text)).collect::<Result<_, _>>()?,
            cpus: self.cpus,
            mem: self.mem,
            keeps_ports: self.changes.have_ports(),
            keeps_names: self.changes.name.is_some(),
        })
    }
}

/// Runs the task and returns its exit code. If mesita itself fails, the code is 125, as with `docker run`.
pub(crate) async fn run(arguments: Run, global: &Global) -> Result<Exit> {
    let exit = match arguments.service() {
        Some(_) => Box::pin(run_service(&arguments, global)).await,
        None => Box::pin(run_command(&arguments, global)).await,
    };
    exit.map_err(|error| ClientError { exit: error.exit.beside_command(), ..error })
}

async fn run_command(arguments: &Run, global: &Global) -> Result<Exit> {
    let printer = global.printer();
    arguments.changes.refuse()?;
    if arguments.words().is_empty() {
        return Err(ClientError::usage("no command or service specified").hint(
            "use `mesita run -- COMMAND`, or `mesita run SERVICE` to run a one-off task of a service",
        ));
    }
    // Check the arguments before a cluster starts.
    command::resources(arguments.cpus, arguments.mem)?;
    let options = arguments.options()?;
    let image = arguments.image.as_deref();
    let mut interrupt = Interrupt::install()?;
    let (target, node) = temporary_cluster::find_or_start(global).await?;
    let running = async {
        let mut kind = InputKind::detect(arguments.no_tty);
        let needs_agent_here = kind != InputKind::Nothing && node.is_none() && image.is_none();
        if needs_agent_here && agent_for_input(&target, &printer).await?.is_none() {
            kind = InputKind::Nothing;
        }
        let input = TaskInput::new(kind, image.is_some())?;
        let task = CommandTask::open(&target, image, &options, &input.setup()?).await?;
        let console = Console { target: &target, no_tty: arguments.no_tty, printer, interrupt: &interrupt };
        Box::pin(console.follow(task, input, arguments.timeout)).await
    };
    let outcome = Box::pin(running).await;
    let Some(node) = node else { return outcome };
    let outcome = outcome.map_err(|error| match error.exit {
        // Other commands cannot look at this cluster any more.
        Exit::CannotBePlaced => error.hint("try lower values for --cpus and --mem"),
        _ => error,
    });
    temporary_cluster::stop(node, outcome, printer, &mut interrupt).await
}

/// Runs a task of a service. Unless a compose file in this folder defines the service, it must run in the cluster.
async fn run_service(arguments: &Run, global: &Global) -> Result<Exit> {
    let printer = global.printer();
    let options = arguments.options()?;
    let name = arguments.service().unwrap_or_default();
    let command = arguments.words();
    // The copy of a test runs the dependencies already, unless the test has stopped them.
    let is_of_test =
        std::env::var("COMPOSE_PROJECT_NAME").is_ok_and(|name| mesita_testkit::is_isolated_project(&name));
    if let Some(definitions) = Definitions::of_service(name, !arguments.no_deps && !is_of_test)? {
        return Box::pin(run_from_file(definitions, &options, arguments, global)).await;
    }
    arguments.changes.refuse()?;
    let target = cluster_search::of_current_folder(&global.cluster, &printer).await?;
    let services = MarathonClient::new(&target)?;
    let named = lookup::find(&services, name, Purpose::Change).await.map_err(|error| match error.exit {
        Exit::NotFound => {
            let words = ["mesita", "run", "--", name].into_iter().chain(command.iter().map(String::as_str));
            error.hint(format!("to run a command without a service, use `{}`", shell_command(words)))
        }
        _ => error,
    })?;
    let service = app::deployed(&services, &named.service.id).await?;
    if let (Some(replica), Some(project)) = (&named.service.replica, &named.service.project) {
        let deployed = &ReplicaSets::of_cluster(&services, project).await?;
        ReplicaRun { deployed, has_command: !command.is_empty(), reporter: &printer }
            .check_app(replica, &service)?;
    }
    let app = app::task_of(&service, &options)?;
    let interrupt = &Interrupt::install()?;
    let console = Console { target: &target, no_tty: arguments.no_tty, printer, interrupt };
    console.run_app(app, arguments.timeout).await
}

/// Runs a task of a service in a compose file, as `docker compose run` does. `definitions` has the service and its dependencies.
async fn run_from_file(
    mut definitions: Definitions,
    options: &TaskOptions,
    arguments: &Run,
    global: &Global,
) -> Result<Exit> {
    let printer = global.printer();
    definitions.images.rebuild = arguments.changes.build;
    if let Some(loaded) = &mut definitions.compose
        && mesita_testkit::is_isolated_project(&loaded.project.name)
    {
        Box::pin(mesita_testkit::isolate_like_parent(loaded, &printer)).await?;
    }
    let mut destination = service::destination(&definitions, &global.cluster, &printer).await?;
    let name = &Box::pin(keep_one_replica(&mut definitions, &destination, arguments, global)).await?;
    if let Some(loaded) = definitions.compose.as_mut().filter(|_| !arguments.changes.are_empty())
        && let Some(service) = loaded.project.services.get(name)
    {
        let changes = OneOffChanges {
            command: arguments.words(),
            has_terminal: service.process.has_terminal,
            has_stdin: service.process.has_stdin,
            ..arguments.changes.read()?
        };
        one_off::change_service(loaded, name, &changes, &folder::request()?)?;
    }
    let project = definitions.project()?;
    let mut interrupt = Interrupt::install()?;
    let mut prepared = tokio::select! {
        run = Box::pin(ServiceRun::prepare(definitions, name, options, &mut destination, &printer)) => run?,
        () = interrupt.wait() => return Ok(Exit::Command(130)),
    };
    let has_dependencies = prepared.has_dependencies();
    let mut run = async |target: &Target| {
        let console = Console { target, no_tty: arguments.no_tty, printer, interrupt: &interrupt };
        let run_app = async |app, timeout| console.run_app(app, timeout).await;
        Box::pin(prepared.run(target, arguments.timeout, &printer, run_app)).await
    };
    match destination {
        Destination::Running(cluster, _stay) => run(&cluster.target).await,
        Destination::New(_) => {
            Box::pin(temporary_cluster::for_project(project, has_dependencies, printer, &interrupt, run))
                .await
        }
    }
}

/// The name of the service whose definition the task gets. If that is a replica, the others leave the definitions.
async fn keep_one_replica(
    definitions: &mut Definitions,
    destination: &Destination,
    arguments: &Run,
    global: &Global,
) -> Result<String> {
    let typed = arguments.service().unwrap_or_default();
    let files = definitions.compose.as_mut().map(|loaded| &mut loaded.project);
    let Some(files) = files.filter(|files| concerns_replicas(files, typed)) else {
        return Ok(typed.to_owned());
    };
    let deployed = &match destination {
        Destination::Running(cluster, _) => {
            ReplicaSets::of_cluster(&MarathonClient::new(&cluster.target)?, &files.name).await?
        }
        Destination::New(_) => ReplicaSets::default(),
    };
    let has_command = !arguments.words().is_empty() || arguments.changes.have_entrypoint();
    let name = ReplicaRun { deployed, has_command, reporter: &global.printer() }.choose(files, typed)?;
    select(files, std::slice::from_ref(&name), true);
    Ok(name)
}
