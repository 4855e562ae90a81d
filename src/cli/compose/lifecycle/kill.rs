//! `mesita compose kill`.

use std::collections::BTreeSet;

use clap::Args;
use mesita_api::projects::{ProjectChange, Selection};
use mesita_client::ClientError;

use super::existing::ExistingProject;
use super::steps::KILL;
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

pub(super) async fn run(arguments: Kill, context: &Context) -> Result<(), ClientError> {
    let existing = ExistingProject::find(context, &arguments.services).await?;
    let mut services = existing.selected(&arguments.services);
    let has_orphans = arguments.remove_orphans || terminal::is_set("COMPOSE_REMOVE_ORPHANS");
    if has_orphans && arguments.services.is_empty() {
        services.extend(existing.members.iter().map(|member| member.service.clone()));
    }
    let running = existing.members.iter().filter(|one| one.is_running && services.contains(&one.service));
    let running: BTreeSet<&str> = running.map(|member| member.name.as_str()).collect();
    let is_fatal = ["KILL", "9"].contains(&arguments.signal.to_uppercase().trim_start_matches("SIG"));
    let is_elsewhere = |name: &&&str| !existing.containers.iter().any(|container| container.name == **name);
    if let Some(name) = running.iter().find(is_elsewhere).filter(|_| !is_fatal) {
        return Err(ClientError::new(format!(
            "{name} runs on another machine, where only SIGKILL reaches it"
        ))
        .hint("send the signal with `mesita exec`"));
    }
    if running.is_empty() {
        context.printer.note("No container to kill");
    }
    // The engine sends the signal, because a stop would begin with the stop signal and the `pre_stop` hooks.
    let here = existing.through_engine(|one| running.contains(one.name.as_str()));
    here.signal(&arguments.signal).await?;
    // Without a stop, the cluster would follow the restart policy.
    let selection =
        Selection { services: Some(services), stop_timeout_seconds: Some(0), ..Selection::default() };
    if is_fatal && let Some(mut follower) = existing.send(&ProjectChange::Stop(selection)).await? {
        existing.expect(&mut follower, |_, member| {
            if member.is_running && is_elsewhere(&&member.name.as_str()) { KILL.to_vec() } else { Vec::new() }
        });
        follower.finish().await?;
    }
    Ok(())
}
