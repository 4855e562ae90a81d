//! `mesita deploy`: deploys apps from files and waits until they are healthy.

use std::time::Duration;

use clap::Args;
use mesita_client::services::client::MarathonClient;
use mesita_client::{ClientError, Exit, Result};
use mesita_project::app_files;
use mesita_project::apply::{self, DeploymentPlan};
use mesita_project::deploy_queue::DeployQueue;
use mesita_project::sources::no_definitions;
use serde_json::json;

use super::plan;
use crate::interaction::signals;
use crate::options::global::Global;
use crate::options::images::ImageArgs;
use crate::options::sources::SourceArgs;
use crate::output::Report;

/// Arguments of `deploy`.
#[derive(Debug, Args)]
pub(crate) struct Deploy {
    #[command(flatten)]
    pub(crate) sources: SourceArgs,
    #[command(flatten)]
    images: ImageArgs,
    /// Wait for the project's in-progress release to finish instead of failing. --timeout applies to this wait
    /// separately.
    #[arg(long, conflicts_with = "force")]
    queue: bool,
    /// Override in-progress deployments of the same services, such as an unfinished rolling update.
    #[arg(long)]
    pub(crate) force: bool,
    /// Take over another project's ingress host names, for example after renaming a project. The other project keeps
    /// serving them until the new services are healthy.
    #[arg(long, value_name = "PROJECT")]
    pub(crate) take_routes_from: Option<String>,
    /// Do not wait for the services to become healthy.
    #[arg(short, long, alias = "no-wait")]
    pub(crate) detach: bool,
    /// Only show what would change, like `mesita plan`.
    #[arg(long, conflicts_with = "detach")]
    pub(crate) dry_run: bool,
    /// Automatically roll back to the last successful release if this one fails, even if this command has exited.
    #[arg(long)]
    pub(crate) rollback: bool,
    /// How long changed services must stay healthy for the release to succeed [default: 10s with --rollback].
    #[arg(long, value_name = "DURATION", value_parser = mesita_api::config::duration::parse)]
    pub(crate) monitor: Option<std::time::Duration>,
    /// Maximum time to wait for image registries, and then for the services, excluding the `stop_grace_period` of old
    /// instances. A monitored release fails when it times out.
    #[arg(long, default_value = "5m", value_parser = mesita_api::config::duration::parse)]
    pub(crate) timeout: std::time::Duration,
}

/// Runs `mesita deploy` on the cluster that runs the project. A new project goes to the cluster that other commands find.
///
/// # Errors
/// The definitions have mistakes, another owner runs one of the services, or the deployment fails.
pub(crate) async fn deploy(arguments: Deploy, global: &Global) -> Result<Exit> {
    let printer = global.printer();
    let mut definitions = arguments.sources.to_sources().read()?;
    arguments.images.apply(&mut definitions.images, arguments.timeout);
    if definitions.is_empty() {
        return Err(no_definitions(if arguments.dry_run { "plan" } else { "deploy" }));
    }
    if arguments.take_routes_from.is_some() && !definitions.are_compose() {
        return Err(ClientError::usage("only a Compose project can take over routes from another project"));
    }
    definitions.restart_warning().iter().for_each(|warning| printer.warning(warning));
    let route_source = arguments.take_routes_from.as_deref();
    if arguments.dry_run {
        let plan = Box::pin(plan::of_definitions(definitions, route_source, global)).await?;
        return printer.report(&plan.report()).map(|()| Exit::Ok);
    }
    let target =
        Box::pin(apply::running_cluster(&definitions, arguments.timeout, &global.cluster, &printer)).await?;
    // An app of Marathon counts as deployed as soon as it runs.
    let min_run = if definitions.are_compose() { apply::MIN_RUN_TIME } else { Duration::ZERO };
    let services = MarathonClient::new(&target)?;
    let mut queue = DeployQueue::new(&definitions, &target, arguments.timeout)?;
    let (ids, sent) = loop {
        if arguments.queue {
            queue.wait_for_turn(&printer).await?;
        }
        // Tags are resolved only now, because the release before this one may have changed the images.
        let mut plan = DeploymentPlan::new(definitions.clone(), Some(&target), &printer).await?;
        plan.rollout.rolls_back = arguments.rollback;
        plan.rollout.monitor = arguments.monitor;
        plan.rollout.min_run = min_run;
        plan::take_routes(&mut plan.apps, route_source);
        match plan.send(&services, arguments.force, arguments.timeout, &printer).await {
            Ok(sent) => break (app_files::ids(&plan.apps), sent),
            Err(error) if error.is_locked && arguments.queue => queue.note_rejection(error)?,
            Err(error) if error.is_locked => {
                let hint = error
                    .hint
                    .iter()
                    .map(String::as_str)
                    .chain(["use `mesita deploy --queue` to wait for the current release"]);
                let hint = Vec::from_iter(hint).join("; ");
                return Err(error.hint(hint));
            }
            Err(error) => return Err(error),
        }
    };
    let change = &sent.change;
    let unchanged = services.through_outages().unchanged(change).await?;
    if !arguments.detach {
        let mut interrupt = signals::Interrupt::install()?;
        tokio::select! {
            waited = sent.settled(arguments.timeout) => waited?,
            () = interrupt.wait() => {
                printer.note(&format!("deployment {} continues in the background; run `mesita ps` to check its progress", change.deployment));
                return Ok(Exit::Command(130));
            }
        }
    }
    let changed = if arguments.detach { "deploying" } else { "deployed" };
    let verb = |id: &String| if unchanged.contains(id) { "unchanged" } else { changed };
    let lines = ids.iter().map(|id| format!("{} {id}", verb(id))).collect();
    printer.report(&Report::new(
        json!({ "schema": 1, "deployment": change.deployment, "services": ids, "unchanged": unchanged }),
        lines,
        ids,
    ))?;
    Ok(Exit::Ok)
}
