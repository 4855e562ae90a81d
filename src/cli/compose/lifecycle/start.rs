//! `mesita compose start`.

use clap::Args;
use mesita_deploy::ClientError;
use mesita_deploy::containers::ContainerChange;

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
    let name = existing.project.title();
    let Some(files) = &existing.files else {
        if existing.members.is_empty() {
            return Err(ClientError::new(format!("no container found for project {name:?}")));
        }
        if let Some(unknown) = services.difference(&existing.graph.services()).next() {
            return Err(ClientError::new(format!("no such service: {unknown}")));
        }
        return start(&existing, &services, &arguments).await;
    };
    let needs_container =
        |name: &&String| files.services.get(*name).is_some_and(|service| service.replicas > 0);
    match services.iter().find(needs_container).filter(|_| existing.members.iter().all(|one| one.is_one_off))
    {
        Some(service) => Err(ClientError::new(format!("service {service:?} has no container to start"))),
        None => start(&existing, &services, &arguments).await,
    }
}

async fn start(
    existing: &ExistingProject<'_>,
    services: &std::collections::BTreeSet<String>,
    arguments: &Start,
) -> Result<(), ClientError> {
    let starting = Box::pin(existing.start(services, ContainerChange::Start, arguments.wait));
    follow::within(arguments.wait_timeout, starting).await
}
