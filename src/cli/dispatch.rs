//! The entry point of the binary: parses the arguments, runs the command and returns the exit code.

use std::process::ExitCode;

use clap::FromArgMatches as _;
use clap::error::ErrorKind;
use mesita_base::text::without_passwords;
use mesita_client::cluster::target::Target;
use mesita_client::local::folder;
use mesita_client::{ClientError, Exit, Result};
use mesita_node::settings::{Layers, NodeCommand};
use mesita_project::{cluster_finder, cluster_search};

use crate::args::{Cli, Command};
use crate::commands::fault::FaultCommand::{Explore, Running};
use crate::commands::{
    alert, checkpoint, cluster, completion, config, context, cp, debug, demo_web, deploy, dev, doctor, down,
    events, exec, explain, explore, export, fault, image, import, job, logs, man, node, plan, previews,
    projects, ps, quota, reap, rebalance, releases, restart, rollback, run, scale, secret, stop, top, ui, up,
    version, volume, wait, with,
};
use crate::options::global::Global;
use crate::options::project;
use crate::output::{self, Report};
use crate::routing::{self, Route, documented_program};
use crate::{compose, config_layers, own_log, runtime, suggestions};

/// Descriptors that a command needs to start its runtime and to look for its project and cluster. Without them, it would
/// report those as missing.
const MIN_FREE_DESCRIPTORS: usize = 12;

/// Runs the program and returns its exit code.
#[must_use]
pub fn main() -> ExitCode {
    crate::commands::with::watch_if_asked();
    mesita_os::open_files::raise();
    if let Some(arguments) = launcher_arguments() {
        return mesita_agent::containerizer::launcher::main(arguments);
    }
    // A launcher also runs inside tasks, whose limits are their own choice.
    let is_launcher = std::env::args_os().nth(1).is_some_and(|word| word == "launcher");
    if !is_launcher && let Err(exhaustion) = mesita_os::open_files::check_available(MIN_FREE_DESCRIPTORS) {
        crate::output::say(&format!("error: mesita {exhaustion}"));
        return Exit::Error.into();
    }
    let program = routing::program();
    let (words, mut choice) = match routing::route(&program, std::env::args_os().collect()) {
        Route::Compose(call) => return compose::entry::main(call),
        Route::Own { words, choice } => (words, choice),
    };
    let parsed = program.try_get_matches_from(words).and_then(|found| {
        found.subcommand().into_iter().for_each(|(_, of_command)| project::add_to(&mut choice, of_command));
        Cli::from_arg_matches(&found)
    });
    let cli = match parsed {
        Ok(cli) => cli,
        Err(mut error) => {
            suggestions::improve(&mut error, std::env::args_os().skip(1));
            return usage(&error);
        }
    };
    // The launcher must stay single-threaded and logs nothing, so it starts before everything else.
    if let Command::Launcher { arguments } = cli.command {
        return mesita_agent::containerizer::launcher::main(arguments);
    }
    let mut layers = Layers::default();
    config_layers::add_flags(&cli, &mut layers);
    let outcome = config_layers::add_environment(&mut layers)
        .and_then(|()| config_layers::add_files(&cli, &mut layers))
        .and_then(|()| folder::choose(choice));
    // The global options do not depend on the command. If a configuration source has a mistake, the error is printed
    // in the format that the other sources ask for.
    let mut global = Global::new(&cli.global, &layers.effective(NodeCommand::Node));
    let printer = global.printer();
    let outcome = outcome
        .and_then(|()| if cli.command.uses_context() { global.use_context(&cli.global) } else { Ok(()) });
    match outcome.and_then(|()| start(cli.command, &global, &layers)) {
        Ok(exit) => exit.into(),
        Err(error) => {
            printer.error(&error);
            error.exit.into()
        }
    }
}

/// The arguments of a launcher that an agent starts. It lives as long as the node, and the definitions of all commands
/// would take most of its memory.
fn launcher_arguments() -> Option<Vec<String>> {
    let words: Option<Vec<String>> =
        std::env::args_os().skip(1).map(|word| word.into_string().ok()).collect();
    match words?.as_slice() {
        [command, arguments @ ..] if command == "launcher" => {
            matches!(arguments.first()?.as_str(), "--die-with-parent" | "--outlive")
                .then(|| arguments.to_vec())
        }
        _ => None,
    }
}

/// Prints clap's message. Help and versions count as success, anything else is a usage error.
fn usage(error: &clap::Error) -> ExitCode {
    let is_help = matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
    // The message can repeat an argument.
    let text = error.render().to_string();
    match without_passwords(&text) {
        safe if !is_help && safe != text => output::say(safe.trim_end()),
        _ => output::usage(error),
    }
    if !is_help { Exit::Usage.into() } else { Exit::Ok.into() }
}

fn start(command: Command, global: &Global, layers: &Layers) -> Result<Exit> {
    own_log::start(global)?;
    runtime::block_on(dispatch(command, global, layers))
}

async fn dispatch(command: Command, global: &Global, layers: &Layers) -> Result<Exit> {
    let printer = global.printer();
    let target = || Box::pin(cluster_finder::of_current_folder(&global.cluster, &printer));
    let show = |report: Report| printer.report(&report).map(|()| Exit::Ok);
    // A command about a cluster must work although that cluster does not list its services.
    let any_cluster = || cluster_search::any_cluster(&global.cluster);
    let of_dev = || layers.effective(NodeCommand::Dev);
    match command {
        Command::Dev(arguments) => Box::pin(dev::dev(arguments, &of_dev(), global)).await,
        Command::Up(arguments) => Box::pin(up::up(arguments, &of_dev(), global)).await,
        Command::Down(arguments) => Box::pin(down::down(arguments, global)).await,
        Command::Projects => show(projects::projects(global).await?),
        Command::Wait(arguments) => Box::pin(wait::wait(arguments, &target().await?, printer)).await,
        Command::Events(arguments) => Box::pin(events::events(arguments, &target().await?, printer)).await,
        Command::Plan(arguments) => show(Box::pin(plan::plan(&arguments, global)).await?.report()),
        Command::Deploy(arguments) => Box::pin(deploy::deploy(arguments, global)).await,
        Command::Preview(command) => show(Box::pin(previews::preview(command, global)).await?),
        Command::Releases(flags) => show(releases::releases(&flags, &target().await?).await?),
        Command::Rollback(arguments) => {
            Box::pin(rollback::rollback(arguments, &target().await?, printer)).await
        }
        Command::Job(command) => Box::pin(job::job(command, &target().await?, printer)).await,
        Command::Ps(arguments) => Box::pin(list_services(&arguments, global, &target().await?)).await,
        Command::Logs(arguments) => Box::pin(logs::logs(arguments, global, &target().await?)).await,
        Command::Scale(arguments) => show(Box::pin(scale::scale(arguments, global, &target().await?)).await?),
        Command::Restart(arguments) => {
            show(Box::pin(restart::restart(arguments, &target().await?, printer)).await?)
        }
        Command::Stop(arguments) => show(Box::pin(stop::stop(arguments, &target().await?, printer)).await?),
        Command::Exec(arguments) => Box::pin(exec::exec(arguments, &target().await?, printer)).await,
        Command::Cp(arguments) => Box::pin(cp::cp(arguments, &target().await?, printer)).await,
        Command::Top(arguments) => Box::pin(top::top(&arguments, global, &target().await?)).await,
        Command::Ui(arguments) => ui::ui(&arguments, &target().await?, printer).await,
        Command::Run(arguments) => Box::pin(run::run(arguments, global)).await,
        Command::Reap(arguments) => reap::reap(&arguments, printer).await,
        Command::With(arguments) => Box::pin(with::with(arguments, printer)).await,
        Command::Explain(arguments) => show(explain::explain(&arguments, &target().await?).await?),
        Command::Fault(Explore(arguments)) => Box::pin(explore::explore(arguments, printer)).await,
        Command::Fault(Running(command)) => Box::pin(fault::fault(command, global, &target().await?)).await,
        Command::Checkpoint(verb) => show(Box::pin(checkpoint::run(verb, global, &target().await?)).await?),
        Command::Doctor => Box::pin(doctor::doctor(global, layers, any_cluster())).await,
        Command::Debug(command) => show(Box::pin(debug::debug(command, layers, any_cluster())).await?),
        Command::Cluster(command) => {
            let node = layers.effective(NodeCommand::Node);
            show(cluster::cluster(command, any_cluster, &node, printer).await?)
        }
        Command::Import(command) => Box::pin(import::import(command, &target().await?, printer)).await,
        Command::Export(arguments) => Box::pin(export::export(&arguments, global)).await,
        Command::Image(command) => show(Box::pin(image::image(command, &target().await?, printer)).await?),
        Command::Quota(command) => show(Box::pin(quota::quota(command, &target().await?)).await?),
        Command::Rebalance(flags) => show(Box::pin(rebalance::run(&flags, &any_cluster()?, printer)).await?),
        Command::Alert(verb) => show(Box::pin(alert::alert(verb, &any_cluster()?)).await?),
        Command::Secret(command) => Box::pin(secret::secret(command, &target().await?, printer)).await,
        Command::Volume(command) => show(Box::pin(volume::volume(command, &target().await?, printer)).await?),
        Command::Node(arguments) => Box::pin(run_node(arguments, global, layers)).await,
        Command::Context(command) => show(context::context(command, any_cluster).await?),
        Command::Config(command) => show(config::config(&command, layers)?),
        Command::Completion(shell) => show(completion::completion(&shell, documented_program())?),
        Command::Man(arguments) => man::man(&arguments, documented_program()),
        Command::Version => show(version::report()),
        Command::DemoWeb(arguments) => demo_web::serve(arguments, any_cluster()?).await,
        Command::DataPlane { directory } => node::data_plane(&directory).await,
        Command::Launcher { .. } => {
            Err(ClientError::usage("internal error: the launcher should already have started"))
        }
    }
}

/// Runs `mesita ps`, whose own flags may choose the output format.
async fn list_services(arguments: &ps::Ps, global: &Global, target: &Target) -> Result<Exit> {
    let global = arguments.options(global);
    match arguments.watch {
        true => ps::watch(arguments, &global, target).await,
        false => global.printer().report(&ps::ps(arguments, &global, target).await?).map(|()| Exit::Ok),
    }
}

async fn run_node(arguments: node::NodeArgs, global: &Global, layers: &Layers) -> Result<Exit> {
    let printer = global.printer();
    let settings = layers.effective(NodeCommand::Node);
    if arguments.action.is_none() {
        return Box::pin(node::node(arguments, &settings, printer)).await;
    }
    let target = match node::install(&arguments, &settings, printer)? {
        Some(master) => global.cluster.token().map(|token| master.with_token(token)),
        None => cluster_search::any_cluster(&global.cluster),
    };
    Box::pin(doctor::doctor(global, layers, target)).await
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    use super::*;
    use crate::output::formats::Format;

    fn global(arguments: &[&str]) -> Global {
        let cli = Cli::try_parse_from([&["mesita"], arguments].concat()).expect("valid arguments");
        let mut layers = Layers::default();
        config_layers::add_flags(&cli, &mut layers);
        Global::new(&cli.global, &layers.effective(NodeCommand::Node))
    }

    #[test]
    fn the_arguments_are_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn json_is_an_alias() {
        assert_eq!(global(&["ps"]).output, Format::Table);
        assert_eq!(global(&["--json", "ps"]).output, Format::Json);
        assert_eq!(global(&["ps", "--json", "-o", "yaml"]).output, Format::Yaml);
        assert!(global(&["ps", "--json"]).printer().is_json());
    }
}
