//! `mesita compose start`.

use std::collections::BTreeSet;

use clap::Args;
use mesita_client::ClientError;
use mesita_project::containers::ContainerChange;

use super::existing::ExistingProject;
use super::follow;
use crate::compose::context::Context;

/// Arguments of `start`.
#[derive(Debug, Args)]
pub(in crate::compose) struct Start {
    /// The services, which start with those that they depend on [default: all].
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Return only when the services run, and are healthy if they have a health check.
    #[arg(long)]
    wait: bool,
    /// Fail if the services are not ready after this time; 0 for no limit.
    #[arg(long, default_value_t = 0, value_name = "SECONDS")]
    wait_timeout: u32,
}

pub(super) async fn run(arguments: Start, context: &Context) -> Result<(), ClientError> {
    let existing = ExistingProject::find(context, &arguments.services).await?;
    let services = existing.graph.with_dependencies(existing.selected(&arguments.services));
    if let Some(problem) = problem(&existing, &services) {
        return Err(ClientError::new(problem).hint("`up` creates the containers"));
    }
    let starting = Box::pin(existing.start(&services, ContainerChange::Start, arguments.wait));
    follow::within(arguments.wait_timeout, starting).await
}

/// Why there is nothing to start, in Compose's words.
fn problem(existing: &ExistingProject<'_>, services: &BTreeSet<String>) -> Option<String> {
    let is_empty = existing.members.iter().all(|member| member.is_one_off)
        && existing.status.iter().all(|status| status.removed.is_empty());
    match &existing.files {
        None if is_empty => Some(format!("no container found for project {:?}", existing.project.title())),
        None => services
            .difference(&existing.graph.services())
            .next()
            .map(|name| format!("no such service: {name}")),
        Some(files) => {
            let needs_container =
                |name: &&String| files.services.get(*name).is_some_and(|one| one.replicas > 0);
            let service = services.iter().find(needs_container).filter(|_| is_empty)?;
            Some(format!("service {service:?} has no container to start"))
        }
    }
}
