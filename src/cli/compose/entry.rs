//! The entry point of `mesita compose`.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser as _};
use mesita_deploy::{ClientError, Exit};
use mesita_node::settings::{Layers, NodeCommand};

use super::args::{Command, ComposeCli};
use super::context::Context;
use super::progress::Progress;
use super::{config, images, inspect, lifecycle, sessions};
use crate::args::Cli;
use crate::options::global::Global;
use crate::output::formats::Format;
use crate::output::{self, Printer};
use crate::{config_layers, own_log};

/// The arguments for Compose's command line, if the program was called as Compose.
pub(crate) fn arguments(mut words: impl Iterator<Item = OsString>) -> Option<Vec<OsString>> {
    let is_compose = Path::new(&words.next()?).file_name().is_some_and(|name| name == "docker-compose");
    let mut words = words.peekable();
    let has_command = words.next_if(|word| word == "compose").is_some();
    (is_compose || has_command).then(|| words.collect())
}

/// Runs a command, and returns its exit code. As with Compose, that is 1 for all failures of the program itself.
pub(crate) fn main(arguments: Vec<OsString>) -> ExitCode {
    let cli = match ComposeCli::try_parse_from(std::iter::once("compose".into()).chain(arguments)) {
        Ok(cli) => cli,
        Err(error) => {
            output::usage(&error);
            return ExitCode::from(u8::from(error.use_stderr()));
        }
    };
    match start(cli) {
        Ok(exit) => exit.into(),
        Err(error) if error.is_quiet() => ExitCode::SUCCESS,
        Err(error) => {
            output::say(&error.message);
            error.hint.iter().for_each(|hint| output::say(&format!("hint: {hint}")));
            if let Exit::Command(code) = error.exit { code.into() } else { ExitCode::FAILURE }
        }
    }
}

fn start(cli: ComposeCli) -> Result<Exit, ClientError> {
    let printer = Printer::new(Format::Table);
    let Some(command) = cli.command else {
        return printer.data(&[ComposeCli::command().render_help().to_string()]).map(|()| Exit::Ok);
    };
    // mesita's variables and configuration files apply as they do for `mesita up`.
    let (own, mut layers) = (Cli::parse_from(["mesita", "up"]), Layers::default());
    config_layers::add_environment(&own, &mut layers)?;
    config_layers::add_files(&own, &mut layers)?;
    let global = Global::new(&own.global, &layers.effective(NodeCommand::Node));
    own_log::start(&global)?;
    let (settings, progress) =
        (layers.effective(NodeCommand::Dev), Progress::new(cli.global.progress.as_deref()));
    let context = Context { flags: cli.global, global, settings, printer, progress };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| ClientError::new(format!("the runtime could not start: {error}")))?;
    let exit = runtime.block_on(run(command, &context));
    runtime.shutdown_background();
    exit
}

async fn run(command: Command, context: &Context) -> Result<Exit, ClientError> {
    match command {
        Command::Lifecycle(command) => Box::pin(lifecycle::run(command, context)).await,
        Command::Inspect(command) => Box::pin(inspect::run(command, context)).await,
        Command::Sessions(command) => Box::pin(sessions::run(command, context)).await,
        Command::Images(command) => Box::pin(images::run(command, context)).await,
        Command::Config(command) => Box::pin(config::run(command, context)).await,
    }
}
