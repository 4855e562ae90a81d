//! The commands that look at containers.

use clap::Subcommand;
use mesita_deploy::{ClientError, Exit};

use super::context::Context;

/// The commands of this group.
#[derive(Debug, Subcommand)]
pub(super) enum Command {}

/// Runs a command of this group.
pub(super) async fn run(command: Command, _context: &Context) -> Result<Exit, ClientError> {
    match command {}
}
