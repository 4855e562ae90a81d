//! The commands that change what runs.
//!
//! Each reads its flags, and calls `mesita_project::operations`. `terminal` prints the events of these operations.

mod create;
pub(super) mod down;
mod kill;
mod restart;
mod rm;
mod scale;
mod start;
mod stop;
mod terminal;
mod up;
mod watch;

use clap::Subcommand;
use mesita_client::{Exit, Result};

use super::context::Context;

/// The commands of this group.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Create the containers of the services, and start them.
    Up(up::Up),
    /// Create the containers of the services without starting them.
    Create(create::Create),
    /// Start the existing containers of the services.
    Start(start::Start),
    /// Stop the services, and keep their containers.
    Stop(stop::Stop),
    /// Stop the services and start them again, in the same containers.
    Restart(restart::Restart),
    /// Send a signal to the containers, by default SIGKILL.
    Kill(kill::Kill),
    /// Remove the containers of stopped services.
    Rm(rm::Rm),
    /// Stop the services, and remove their containers and networks.
    Down(down::Down),
    /// Change the number of containers of services.
    Scale(scale::Scale),
    /// Start the services, and bring changed files into their containers by the rules in `develop.watch`.
    Watch(watch::Watch),
}

/// Runs a command of this group.
pub(super) async fn run(command: Command, context: &Context) -> Result<Exit> {
    let done = match command {
        Command::Up(arguments) => return Box::pin(up::run(arguments, context)).await,
        Command::Watch(arguments) => return Box::pin(watch::run(arguments, context)).await,
        Command::Create(arguments) => Box::pin(create::run(arguments, context)).await,
        Command::Start(arguments) => Box::pin(start::run(arguments, context)).await,
        Command::Stop(arguments) => Box::pin(stop::run(arguments, context)).await,
        Command::Restart(arguments) => Box::pin(restart::run(arguments, context)).await,
        Command::Kill(arguments) => Box::pin(kill::run(arguments, context)).await,
        Command::Rm(arguments) => Box::pin(rm::run(arguments, context)).await,
        Command::Down(arguments) => Box::pin(down::run(arguments, context)).await,
        Command::Scale(arguments) => Box::pin(scale::run(arguments, context)).await,
    };
    done.map(|()| Exit::Ok)
}
