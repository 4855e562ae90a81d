//! The commands that need no container: `config` prints what the files say, `version` the version of Compose that mesita
//! follows, and `__complete` what a shell can complete. What belongs to Docker's own services is refused here.

mod complete;
mod digests;
mod show;
mod variables;
mod version;

use std::ffi::OsString;

use clap::{Args, Subcommand};
pub(super) use complete::complete;
use mesita_client::{ClientError, Exit, Result};
pub(super) use version::{Version, plugin_metadata};

use super::context::Context;

/// The commands of this group.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Check the compose files, and print them merged and in the long syntax.
    #[command(alias = "convert")]
    Config(show::Config),
    /// Print the version of Docker Compose that this command follows.
    Version(Version),
    /// Not supported.
    #[command(hide = true, disable_help_flag = true)]
    Publish(Refused),
    /// Not supported.
    #[command(hide = true, disable_help_flag = true)]
    Bridge(Refused),
    /// Not supported.
    #[command(hide = true, disable_help_flag = true)]
    Alpha(Refused),
}

/// Arguments of a command that is refused.
#[derive(Debug, Args)]
pub(super) struct Refused {
    /// Any words.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<OsString>,
}

/// Runs a command of this group.
pub(super) async fn run(command: Command, context: &Context) -> Result<Exit> {
    let refusal = match command {
        Command::Config(arguments) => return Box::pin(show::config(&arguments, context)).await,
        Command::Version(arguments) => return arguments.print(context.printer),
        Command::Publish(_) => {
            "mesita does not publish projects to a registry; use Docker Compose for `publish`"
        }
        Command::Bridge(_) => {
            "mesita does not convert projects for other platforms; use Docker Compose for `bridge`"
        }
        Command::Alpha(_) => "mesita does not have the experimental commands; use Docker Compose for `alpha`",
    };
    Err(ClientError::new(refusal))
}
