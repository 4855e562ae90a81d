//! `mesita compose rm`.

use std::collections::BTreeSet;

use clap::Args;
use mesita_api::projects::{Leftovers, ProjectChange, Removal};
use mesita_client::ClientError;
use mesita_project::containers::ContainerChange;

use super::existing::ExistingProject;
use super::steps::{Member, REMOVE};
use super::terminal;
use crate::compose::context::Context;

/// Arguments of `rm`.
#[derive(Debug, Args)]
pub(in crate::compose) struct Rm {
    /// The services [default: all].
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Do not ask first.
    #[arg(short, long)]
    force: bool,
    /// Stop the services first.
    #[arg(short, long)]
    stop: bool,
    /// Also remove the volumes of these containers that have no name, with their data.
    #[arg(short, long)]
    volumes: bool,
    /// Has no effect, as with Docker Compose.
    #[arg(short = 'a', long = "all", hide = true)]
    _all: bool,
}

pub(super) async fn run(arguments: Rm, context: &Context) -> Result<(), ClientError> {
    let existing = ExistingProject::find(context, &arguments.services).await?;
    let mut services = existing.selected(&arguments.services);
    if arguments.stop {
        existing.stop(&services, None).await?;
    }
    let (stopped, running): (Vec<&Member>, Vec<&Member>) =
        existing.members_of(&services).partition(|member| arguments.stop || !member.is_running);
    let names: BTreeSet<&str> = stopped.iter().map(|member| member.name.as_str()).collect();
    if names.is_empty() {
        context.printer.note("No stopped containers");
        return Ok(());
    }
    let announcement = format!("Going to remove {}", Vec::from_iter(names.iter().copied()).join(", "));
    if arguments.force {
        context.printer.data(&[announcement])?;
    } else if !terminal::confirm(&announcement, context.printer) {
        return Ok(());
    }
    // A service stays in the cluster while one of its containers runs.
    let in_use: BTreeSet<String> = running.iter().map(|member| member.service.clone()).collect();
    services = &stopped.iter().map(|member| member.service.clone()).collect::<BTreeSet<_>>() - &in_use;
    let leftovers = Leftovers { unnamed_volumes: arguments.volumes, ..Leftovers::default() };
    let removal = Removal { services: Some(services), leftovers, ..Removal::default() };
    if let Some(mut follower) = existing.send(&ProjectChange::Remove(removal)).await? {
        existing.expect(&mut follower, |_, _| REMOVE.to_vec());
        follower.finish().await?;
    }
    let rest = existing.through_engine(|one| {
        names.contains(one.name.as_str()) && (!existing.is_owned(one) || in_use.contains(&one.service))
    });
    rest.end(&[ContainerChange::Remove { with_volumes: arguments.volumes }]).await
}
