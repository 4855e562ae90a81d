//! `mesita deploy`: deploys apps from files and waits until they are healthy.

use clap::Args;
use mesita_client::cluster::target::Target;
use mesita_client::services::client::MarathonClient;
use mesita_client::{ClientError, Exit};
use mesita_project::app_files;
use mesita_project::cluster_search::{self, ProjectCluster};
use mesita_project::deployments::wait;
use mesita_project::foreign_owner::RefusalWatch;
use mesita_project::rollout::Rollout;
use mesita_project::sources::{Definitions, no_definitions};
use mesita_project::start::{Destination, Start, take_over};
use serde_json::json;

use crate::interaction::signals;
use crate::options::global::Global;
use crate::options::sources::SourceArgs;
use crate::output::{Printer, Report};

/// Arguments of `deploy`.
#[derive(Debug, Args)]
pub(crate) struct Deploy {
    #[command(flatten)]
    pub(crate) sources: SourceArgs,
    /// Replace running deployments of the same services.
    #[arg(long)]
    pub(crate) force: bool,
    /// Do not wait until the services are healthy.
    #[arg(short, long, alias = "no-wait")]
    pub(crate) detach: bool,
    /// Only show what would change, as `mesita plan` does.
    #[arg(long, conflicts_with = "detach")]
    pub(crate) dry_run: bool,
    /// Have the cluster return the project to its last good release if this one fails, also without this command.
    #[arg(long)]
    pub(crate) rollback: bool,
    /// Time for which changed services must stay healthy before the release succeeds. With --rollback, 10s by default.
    #[arg(long, value_name = "DURATION", value_parser = mesita_api::config::duration::parse)]
    pub(crate) monitor: Option<std::time::Duration>,
    /// Maximum time to wait. After it, a monitored release fails.
    #[arg(long, default_value = "5m", value_parser = mesita_api::config::duration::parse)]
    pub(crate) timeout: std::time::Duration,
}

/// Deploys definitions that the caller has read as one deployment, and waits for its end.
pub(crate) async fn deploy_definitions(
    definitions: Definitions,
    arguments: Deploy,
    target: &Target,
    printer: Printer,
) -> Result<Exit, ClientError> {
    if definitions.is_empty() {
        return Err(no_definitions("deploy"));
    }
    let rollout =
        Rollout { rolls_back: arguments.rollback, monitor: arguments.monitor, ..Rollout::of(&definitions) };
    let files = definitions.hold_files();
    let apps = Box::pin(definitions.into_apps_for(Some(target), &printer)).await?;
    if let Some(files) = &files {
        files.keep_for(target)?;
    }
    let services = MarathonClient::new(target)?;
    let ids = app_files::ids(&apps);
    let change =
        Box::pin(rollout.send(&services, &apps, arguments.force, arguments.timeout, &printer)).await?;
    let unchanged = services.unchanged(&change).await?;
    if !arguments.detach {
        let mut interrupt = signals::Interrupt::install()?;
        tokio::select! {
            waited = wait::settled(&services, &change, arguments.timeout, &printer) => waited?,
            () = interrupt.wait() => {
                printer.note(&format!("the deployment {} goes on; `mesita ps` shows it", change.deployment));
                return Ok(Exit::Command(130));
            }
        }
    }
    let verb = |id: &String| if unchanged.contains(id) { "unchanged" } else { "deployed" };
    let lines = ids.iter().map(|id| format!("{} {id}", verb(id))).collect();
    printer.report(&Report {
        json: json!({ "schema": 1, "deployment": change.deployment, "services": ids, "unchanged": unchanged }),
        items: None,
        lines,
        ids,
    })?;
    Ok(Exit::Ok)
}

/// Runs `mesita deploy` on the cluster that runs the project. A new project goes to the cluster that other commands find.
///
/// # Errors
/// The definitions have mistakes, another owner runs one of the services, or the deployment fails.
pub(crate) async fn deploy(
    arguments: Deploy,
    global: &Global,
    printer: Printer,
) -> Result<Exit, ClientError> {
    let definitions = arguments.sources.to_sources().read()?;
    if definitions.is_empty() {
        return Err(no_definitions("deploy"));
    }
    if !definitions.are_compose() {
        let target = cluster_search::of_current_folder(&global.cluster, &printer).await?;
        return Box::pin(deploy_definitions(definitions, arguments, &target, printer)).await;
    }
    let (project, named) = (definitions.project()?, global.cluster.addr.as_deref());
    let start = Start {
        definitions: &definitions,
        named,
        data_dir: None,
        is_one_off: false,
        // `deploy` starts no cluster, and its fallback below prefers the node.
        uses_node: false,
        timeout: arguments.timeout,
    };
    let cluster = match Box::pin(start.prepare(&global.cluster, &printer)).await? {
        Destination::Running(cluster, _) => *cluster,
        Destination::New(_) => {
            ProjectCluster { target: cluster_search::fallback(&project, &global.cluster)?, own: None }
        }
    };
    let services = MarathonClient::new(&cluster.target)?;
    take_over(&cluster, &definitions, &global.cluster, &printer).await?;
    let refusals = RefusalWatch::begin(&services, definitions.compose_services()).await?;
    let deploying = Box::pin(deploy_definitions(definitions, arguments, &cluster.target, printer));
    refusals.during(deploying).await?
}
