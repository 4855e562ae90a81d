//! The commands that look at containers. They ask the engine, so they also work on a project that Docker Compose runs.
//!
//! Each command has a module. `scope` finds the project and its containers, and `layout` formats the result, with `template`
//! for Go's templates.

mod events;
mod images;
mod layout;
mod logs;
mod ls;
mod port;
mod ps;
mod scope;
mod stats;
mod template;
mod top;
mod volumes;
mod wait;

use clap::Subcommand;
use mesita_client::{Exit, Result};

use super::context::Context;
use crate::interaction::signals::EndSignals;

/// The commands of this group.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List containers.
    Ps(ps::Ps),
    /// List the projects that have running containers.
    Ls(ls::Ls),
    /// List the images of the containers.
    Images(images::Images),
    /// Print the address at which a port of a service is published.
    Port(port::Port),
    /// List the processes in the containers.
    Top(top::Top),
    /// Show the CPU time, memory and I/O that the containers use.
    Stats(stats::Stats),
    /// Print what happens to the containers, as it happens.
    Events(events::Events),
    /// Print the output of the containers.
    Logs(logs::Logs),
    /// Wait until the containers of services have exited, and exit with the code of the last one.
    Wait(wait::Wait),
    /// List volumes.
    Volumes(volumes::Volumes),
}

/// Runs a command of this group, until it ends or a signal interrupts it.
pub(super) async fn run(command: Command, context: &Context) -> Result<Exit> {
    let mut signals = EndSignals::install()?;
    tokio::select! {
        // Compose exits with this code after every signal.
        _ = signals.next() => Ok(Exit::Command(130)),
        exit = Box::pin(dispatch(command, context)) => exit,
    }
}

async fn dispatch(command: Command, context: &Context) -> Result<Exit> {
    match command {
        Command::Ps(arguments) => Box::pin(ps::run(arguments, context)).await?,
        Command::Ls(arguments) => Box::pin(ls::run(arguments, context)).await?,
        Command::Images(arguments) => Box::pin(images::run(arguments, context)).await?,
        Command::Port(arguments) => Box::pin(port::run(arguments, context)).await?,
        Command::Top(arguments) => Box::pin(top::run(arguments, context)).await?,
        Command::Stats(arguments) => Box::pin(stats::run(arguments, context)).await?,
        Command::Events(arguments) => Box::pin(events::run(arguments, context)).await?,
        Command::Logs(arguments) => Box::pin(logs::run(arguments, context)).await?,
        Command::Volumes(arguments) => Box::pin(volumes::run(arguments, context)).await?,
        Command::Wait(arguments) => return Box::pin(wait::run(arguments, context)).await,
    }
    Ok(Exit::Ok)
}
