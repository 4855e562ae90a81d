//! `mesita compose kill`.

use clap::Args;
use mesita_client::Result;

use super::terminal;
use crate::compose::context::Context;

/// Arguments of `kill`.
#[derive(Debug, Args)]
pub(in crate::compose) struct Kill {
    /// The services [default: all].
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// The signal, by name or number.
    #[arg(short, long, default_value = "SIGKILL")]
    signal: String,
    /// Also send it to the containers of services that the files no longer have.
    #[arg(long)]
    remove_orphans: bool,
}

pub(super) async fn run(arguments: Kill, context: &Context) -> Result<()> {
    let existing = context.existing_with(&arguments.services).await?;
    let has_orphans = arguments.remove_orphans || terminal::is_set("COMPOSE_REMOVE_ORPHANS");
    existing.kill(&arguments.services, &arguments.signal, has_orphans).await
}
