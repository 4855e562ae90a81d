//! `mesita cluster drain` and `reactivate`: empty a node for maintenance, and use it again.

use std::time::Duration;

use clap::Args;
use mesita_api::interfaces::cluster::{Availability, ClusterStatus, DrainSettings, DrainStatus, PATH};
use mesita_api::migration::{MachineSet, MigrationRequest, Route};
use mesita_client::cluster::replies::{checked, read};
use mesita_client::cluster::target::Target;
use mesita_client::{ClientError, Exit, Result};
use serde_json::json;

use super::{RETRY_DELAY, node_named};
use crate::output::{Printer, Report};

/// Arguments of `cluster drain`.
#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// Name or ID of the node, as shown by `mesita cluster status`.
    pub(crate) node: String,
    /// Wait until the node has no tasks.
    #[arg(long)]
    pub(crate) wait: bool,
    /// Return as soon as the cluster has begun. This is the default.
    #[arg(short, long, conflicts_with = "wait")]
    pub(crate) detach: bool,
    /// Time after which instances end even if they have no healthy replacement.
    #[arg(long, default_value = "5m", value_parser = mesita_api::config::duration::parse)]
    pub(crate) deadline: Duration,
    /// Maximum time to wait with `--wait`. The drain goes on after that [default: the deadline and 5m].
    #[arg(long, requires = "wait", value_parser = mesita_api::config::duration::parse)]
    pub(crate) timeout: Option<Duration>,
    /// Also move the volumes of the node, one after another. This is a migration, which `mesita cluster migrate` shows and
    /// controls.
    #[arg(long, conflicts_with_all = ["deadline", "timeout"])]
    pub(crate) with_volumes: bool,
    /// With `--with-volumes`: only show the steps, the data to copy and the expected pauses.
    #[arg(long, requires = "with_volumes", alias = "plan")]
    pub(crate) dry_run: bool,
    /// With `--with-volumes`: also move services that write to paths of the host. That data stays behind.
    #[arg(long, requires = "with_volumes")]
    pub(crate) leave_host_paths: bool,
}

/// How long `--wait` waits after the deadline by default, because tasks still have their grace periods then.
const GRACE_TIMEOUT: Duration = Duration::from_secs(300);

/// Begins the drain of a node, and waits for its end if the user wants that.
pub(super) async fn drain(arguments: &DrainArgs, target: &Target, printer: Printer) -> Result<Report> {
    let node = &arguments.node;
    if arguments.with_volumes {
        let route = Route {
            from: MachineSet::Node(name_of(node, target).await?),
            to: MachineSet::Others,
            leaves_host_paths: arguments.leave_host_paths,
        };
        let request =
            if arguments.dry_run { MigrationRequest::Plan(route) } else { MigrationRequest::Begin(route) };
        return super::migrate::run(&request, arguments.wait, target, printer).await;
    }
    let path = drain_path(node, target).await?;
    let settings = DrainSettings { deadline_seconds: Some(arguments.deadline.as_secs()) };
    let begun: DrainStatus = read(&checked(target.client()?.put(&path, &json!(settings)).await?)?)?;
    let mut status = begun.clone();
    if arguments.wait {
        let timeout = arguments.timeout.unwrap_or_else(|| arguments.deadline.saturating_add(GRACE_TIMEOUT));
        let waiting = tokio::time::timeout(timeout, until_drained(node, &path, target, &mut status));
        waiting.await.unwrap_or_else(|_| Err(not_drained(node, &status)))?;
    }
    let mut lines = vec![match status.availability {
        Availability::Drained => {
            format!("{node} is drained; `mesita cluster reactivate {node}` lets it take tasks again")
        }
        _ => format!("{node} is being drained; `mesita cluster status` shows when it has no tasks"),
    }];
    let stopped = begun.apps_with_data.iter();
    lines.extend(stopped.map(|id| {
        format!("warning: {id} has its data on {node}, and is down until the node is reactivated; `mesita volume move` brings it elsewhere")
    }));
    Ok(report(node, &DrainStatus { apps_with_data: begun.apps_with_data, ..status }, lines))
}

/// Lets a node take tasks again. This also cancels a drain whose services are still moving.
pub(super) async fn reactivate(node: &str, target: &Target) -> Result<Report> {
    let path = drain_path(node, target).await?;
    let status: DrainStatus = read(&checked(target.client()?.delete(&path).await?)?)?;
    Ok(report(node, &status, vec![format!("{node} takes tasks again")]))
}

/// The name of the node whose ID a user has typed. Any other text stays as it is.
async fn name_of(typed: &str, target: &Target) -> Result<String> {
    let status: ClusterStatus = target.get(PATH).await?;
    let id = node_named(&status, typed, false).unwrap_or_default();
    let of_master = status.masters.into_iter().map(|master| (master.id, master.name));
    let mut all = of_master.chain(status.agent_nodes.into_iter().map(|node| (node.id, node.agent_id)));
    Ok(all
        .find(|(own, name)| *own == id && !name.is_empty())
        .map_or_else(|| typed.to_owned(), |(_, name)| name))
}

async fn drain_path(node: &str, target: &Target) -> Result<String> {
    let status: ClusterStatus = target.get(PATH).await?;
    Ok(format!("{PATH}/nodes/{}/drain", node_named(&status, node, false)?))
}

/// Asks for the state of a drain until it is over. `status` always has the last answer.
async fn until_drained(node: &str, path: &str, target: &Target, status: &mut DrainStatus) -> Result<()> {
    let client = target.client()?;
    loop {
        match status.availability {
            Availability::Drained => return Ok(()),
            Availability::Draining => tokio::time::sleep(RETRY_DELAY).await,
            Availability::Active | Availability::Paused => {
                return Err(ClientError::new(format!(
                    "the drain was cancelled: {node} was reactivated meanwhile"
                )));
            }
        }
        let reply = client.get(path).await?;
        // Status 503 means that the masters are electing a new leader, which goes on with the drain.
        if reply.status() != 503 {
            *status = read(&checked(reply)?)?;
        }
    }
}

fn not_drained(node: &str, status: &DrainStatus) -> ClientError {
    let (problem, hint) = match status.apps.first() {
        _ if !status.is_reachable => {
            ("it is down".to_owned(), "start it, or remove it with mesita cluster remove".to_owned())
        }
        Some(first) => {
            (format!("it still runs {}", status.apps.join(", ")), format!("mesita explain {first}"))
        }
        None => ("tasks of other frameworks are still ending".to_owned(), "mesita cluster status".to_owned()),
    };
    ClientError::with(Exit::TimedOut, format!("the drain of {node} goes on: {problem}")).hint(hint)
}

fn report(node: &str, status: &DrainStatus, lines: Vec<String>) -> Report {
    let mut json = json!(status);
    (json["schema"], json["node"]) = (json!(1), json!(node));
    Report::new(json, lines, vec![node.to_owned()])
}
