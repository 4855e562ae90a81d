//! `mesita cluster drain` and `reactivate`: empty a node for maintenance, and return it to service.
//!
//! The cluster itself runs the drain to completion. Before the drain starts, [`announce`] tells the user how it will
//! affect the node's services. With `--wait`, [`until_working`] then checks that the services that had to move are
//! healthy again.

use std::time::Duration;

use clap::Args;
use mesita_api::agent_names::machine_name;
use mesita_api::interfaces::cluster::{Availability, ClusterStatus, DrainSettings, DrainStatus, PATH};
use mesita_api::migration::{MachineSet, MigrationRequest, MigrationState, MigrationStatus, Route};
use mesita_api::task_labels::ONE_OFF;
use mesita_api::v1::{self, master};
use mesita_client::cluster::replies::{checked, read};
use mesita_client::cluster::target::Target;
use mesita_client::services::client::{MarathonClient, if_found};
use mesita_client::services::operations::OperationClient;
use mesita_client::services::state::Service;
use mesita_client::{ClientError, Exit, Result};
use mesita_definitions::{AppSpec, written_host_path};
use mesita_marathon::core::placement_failure_alone;
use serde_json::json;

use super::{RETRY_DELAY, node_named};
use crate::commands::outages::read_conditions;
use crate::interaction::data_loss;
use crate::output::{Printer, Report};

/// Arguments of `cluster drain`.
#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// Node name or ID, as shown by `mesita cluster status`.
    pub(crate) node: String,
    /// Wait until the node has no tasks and each service that moved has a healthy instance.
    #[arg(long)]
    pub(crate) wait: bool,
    /// Return as soon as the drain has started. This is the default.
    #[arg(short, long, conflicts_with = "wait")]
    pub(crate) detach: bool,
    /// Time after which instances are stopped even if they have no healthy replacement.
    #[arg(long, default_value = "5m", value_parser = mesita_api::config::duration::parse)]
    pub(crate) deadline: Duration,
    /// Maximum time to wait with `--wait`. The drain continues after a timeout [default: the deadline plus 5m].
    #[arg(long, requires = "wait", value_parser = mesita_api::config::duration::parse)]
    pub(crate) timeout: Option<Duration>,
    /// Also move the node's volumes, one at a time. This starts a migration, which you can monitor and control with
    /// `mesita cluster migrate`.
    #[arg(long, conflicts_with_all = ["deadline", "timeout"])]
    pub(crate) with_volumes: bool,
    /// With `--with-volumes`, only show the steps, the data to copy and the expected downtime.
    #[arg(long, requires = "with_volumes", alias = "plan")]
    pub(crate) dry_run: bool,
    /// Allow services that write to bind mounts or other host paths to start on other nodes without that data.
    #[arg(long)]
    pub(crate) leave_host_paths: bool,
}

/// How long `--wait` waits after the deadline by default, because tasks still have their grace periods then.
const GRACE_TIMEOUT: Duration = Duration::from_secs(300);

/// What a drain does to a service that has no volume on the node.
#[derive(Debug, PartialEq, Eq)]
enum Consequence<'a> {
    /// Other nodes run it.
    Moves,
    /// Other nodes run it, without the data in this host path.
    LeavesData(&'a str),
    /// Other nodes run it only if they have the data in this bind mount.
    NeedsData(std::path::PathBuf),
    /// No other node can run it.
    Waits,
}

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
    let services = MarathonClient::new(target)?;
    let mut moving = Box::pin(announce(arguments, &path, &services, printer)).await?;
    let settings = DrainSettings { deadline_seconds: Some(arguments.deadline.as_secs()) };
    let begun: DrainStatus = read(&checked(target.client()?.put(&path, &json!(settings)).await?)?)?;
    let mut status = begun.clone();
    if arguments.wait {
        let timeout = arguments.timeout.unwrap_or_else(|| arguments.deadline.saturating_add(GRACE_TIMEOUT));
        let waiting = Box::pin(async {
            until_drained(node, &path, target, &mut status).await?;
            until_working(&mut moving, &services, printer).await
        });
        let outcome = tokio::time::timeout(timeout, waiting).await;
        match outcome {
            Ok(outcome) => outcome?,
            Err(_) => return Err(Box::pin(with_conditions(unfinished(node, &status, &moving), target)).await),
        }
    }
    let mut lines = vec![match status.availability {
        Availability::Drained => {
            format!("{node} is drained; run `mesita cluster reactivate {node}` to let it accept tasks again")
        }
        _ => format!("{node} is draining; run `mesita cluster status` to check for remaining tasks"),
    }];
    let stopped = begun.apps_with_data.iter();
    lines.extend(stopped.map(|id| {
        format!(
            "warning: {id} has its data on {node} and is down until the node is reactivated; run \
             `mesita volume move` to move it to another node"
        )
    }));
    Ok(report(node, &DrainStatus { apps_with_data: begun.apps_with_data, ..status }, lines))
}

/// Warns of the services that a drain stops or separates from their data, and lets a person confirm the latter. Returns the
/// ids of the services that work now, and should work on other nodes afterwards.
async fn announce(
    arguments: &DrainArgs,
    path: &str,
    services: &MarathonClient,
    printer: Printer,
) -> Result<Vec<String>> {
    let node = &arguments.node;
    let before: DrainStatus = services.target().get(path).await?;
    let conditions = read_conditions(services.target()).await?;
    conditions.warnings().iter().for_each(|warning| printer.warning(warning));
    let mut others = other_agents(node, services.target()).await?;
    others.retain(|agent| conditions.of_node(machine_name(agent)).next().is_none());
    let mut moving = Vec::new();
    let mut leaves_data = false;
    for id in before.apps.iter().filter(|id| !before.apps_with_data.contains(id)) {
        let app = match definition_of(id, services).await {
            Ok(app) if app.definition.labels.contains_key(ONE_OFF) => continue,
            Ok(app) => app,
            // The service was removed meanwhile.
            Err(error) if error.exit == Exit::NotFound => continue,
            // A damaged definition must not keep an operator from emptying the node.
            Err(error) => {
                printer.warning(&format!(
                    "cannot determine whether {id} can move off {node}: {}",
                    error.message
                ));
                continue;
            }
        };
        let consequence = consequence(&app, &others);
        if let Some(warning) = consequence.warning(id, node) {
            printer.warning(&warning);
        }
        match consequence {
            Consequence::Moves => {}
            Consequence::LeavesData(_) | Consequence::NeedsData(_) => leaves_data = true,
            Consequence::Waits => continue,
        }
        let Some(service) = services.find(id).await?.filter(|service| !is_down(service)) else { continue };
        // A compose service moves in the version that has served.
        if !app.is_service() && service.has_outdated_instances() {
            printer.warning(&format!(
                "{id} has an unfinished update, and only its new version will start on other nodes; if \
                 that version fails, run `mesita cluster reactivate {node}` before the deadline to keep the \
                 old one"
            ));
        }
        moving.push(id.clone());
    }
    let needs_answer = leaves_data && !arguments.leave_host_paths && data_loss::can_ask();
    if needs_answer && !data_loss::agrees(&format!("Drain {node} and leave that data behind?"), printer) {
        return Err(ClientError::new(format!("{node} was not drained because you did not confirm"))
            .hint("use --leave-host-paths to skip the prompt"));
    }
    Ok(moving)
}

/// The agents that take tasks, except that of this node.
async fn other_agents(node: &str, target: &Target) -> Result<Vec<v1::AgentInfo>> {
    let name = name_of(node, target).await?;
    let agents = target.ask(master::call::Type::GetAgents).await?.get_agents.unwrap_or_default().agents;
    let mut others = Vec::new();
    for agent in agents {
        let info = agent.agent_info;
        let is_own = machine_name(&info) == name || info.id.as_ref().is_some_and(|id| id.value == name);
        if agent.active && agent.deactivated != Some(true) && !is_own {
            others.push(info);
        }
    }
    Ok(others)
}

/// The definition of an app or a pod.
async fn definition_of(id: &str, services: &MarathonClient) -> Result<AppSpec> {
    let document = match services.pod(id).await? {
        Some(pod) => pod,
        None => services.definition(id).await?,
    };
    AppSpec::of_document(&document)
        .map_err(|error| ClientError::new(format!("cannot read its definition: {error}")))
}

impl Consequence<'_> {
    fn warning(&self, id: &str, node: &str) -> Option<String> {
        match self {
            Self::Moves => None,
            Self::LeavesData(data) => Some(format!(
                "{id} will start on another node without the data that it wrote to {data} on {node}; to make \
                 it wait for this node instead, add the constraint `node.hostname == NAME`"
            )),
            Self::NeedsData(path) => Some(format!(
                "the data that {id} wrote to {} stays on {node}, so the service will be down until another \
                 node has that data or {node} is reactivated; copy the directory first, or declare a backup",
                path.display()
            )),
            Self::Waits => {
                Some(format!("no other node can run {id}, so it will be down until {node} is reactivated"))
            }
        }
    }
}

/// What a drain does to a service if `others` are the agents that remain.
fn consequence<'a>(app: &'a AppSpec, others: &[v1::AgentInfo]) -> Consequence<'a> {
    // One instance is enough to keep the service up.
    let mut single = app.clone();
    single.definition.instances = 1;
    if others.iter().all(|agent| placement_failure_alone(&single, &[agent]).is_some()) {
        return Consequence::Waits;
    }
    if let Some(path) = mesita_definitions::needed_folders(app).into_iter().next() {
        return Consequence::NeedsData(path);
    }
    match written_host_path(app) {
        // Each instance of a global service has the data of its own node.
        Some(data) if !app.deploy.global => Consequence::LeavesData(data),
        _ => Consequence::Moves,
    }
}

/// Whether a service should have instances, and none of them works.
fn is_down(service: &Service) -> bool {
    let should_run = service.instances > 0 && !service.is_job && !service.has_completed();
    should_run && (service.running == 0 || service.has_checks && service.healthy == 0)
}

/// Lets a node take tasks again. This also cancels a drain whose services are still moving.
pub(super) async fn reactivate(node: &str, target: &Target) -> Result<Report> {
    let path = drain_path(node, target).await?;
    let mut lines = Vec::new();
    if let Some(cancelled) = Box::pin(cancel_migration_from(node, target)).await? {
        lines.push(
            "canceled the migration of the node's volumes; volumes that have already moved remain on their \
             new nodes"
                .to_owned(),
        );
        if let Some(transfer) = cancelled.current.filter(|transfer| transfer.phase.is_open()) {
            lines.push(format!(
                "warning: it is too late to cancel {transfer}; run `mesita volume transfers` to check its \
                 progress"
            ));
        }
    }
    let status: DrainStatus = read(&checked(target.client()?.delete(&path).await?)?)?;
    lines.push(format!("{node} is accepting tasks again"));
    Ok(report(node, &status, lines))
}

/// Cancels a drain with volumes, which would go on and drain the node again. Returns it, if there was one.
///
/// # Errors
/// The migration of a whole zone is going to drain the node.
async fn cancel_migration_from(node: &str, target: &Target) -> Result<Option<MigrationStatus>> {
    let operations = OperationClient::new(target)?;
    let Some(status) = if_found(operations.migration().await)? else { return Ok(None) };
    if !matches!(status.migration.state, MigrationState::Running | MigrationState::Paused) {
        return Ok(None);
    }
    let name = name_of(node, target).await?;
    let mut emptied = status.steps.iter().flat_map(|step| &step.from);
    let is_emptied = emptied.any(|machine| machine.name == name || machine.agent_id == name);
    match &status.migration.route.from {
        MachineSet::Node(from) if *from == name || is_emptied => {
            Ok(Some(operations.migrate(&MigrationRequest::Cancel).await?))
        }
        from if is_emptied => {
            Err(ClientError::new(format!("the migration from {from} would drain {node} again"))
                .hint("stop the migration first with `mesita cluster migrate --cancel` or `--reverse`"))
        }
        _ => Ok(None),
    }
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
                    "the drain was canceled because {node} was reactivated"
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

/// Waits until each of these services has worked, or is removed. `awaited` always has the remaining ones.
async fn until_working(awaited: &mut Vec<String>, services: &MarathonClient, printer: Printer) -> Result<()> {
    let mut has_noted = false;
    loop {
        let asked = awaited.clone();
        for id in asked {
            match services.find(&id).await {
                Ok(Some(service)) if is_down(&service) => {}
                Ok(_) => awaited.retain(|other| *other != id),
                Err(error) if error.exit == Exit::NoLeader => {}
                Err(error) => return Err(error),
            }
        }
        if awaited.is_empty() {
            return Ok(());
        }
        if !has_noted {
            printer.note(&format!("waiting for a healthy instance of {}", awaited.join(", ")));
            has_noted = true;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// The error when `--wait` has timed out. `down` are the services that have not been seen to work on other nodes.
fn unfinished(node: &str, status: &DrainStatus, down: &[String]) -> ClientError {
    if status.availability == Availability::Drained
        && let Some(first) = down.first()
    {
        let problem = format!("{node} is drained, but no instance of {} is healthy", down.join(", "));
        return ClientError::with(Exit::TimedOut, problem).hint(format!(
            "run `mesita explain {first}` to see why, or `mesita cluster reactivate {node}` to let the \
             node accept tasks again"
        ));
    }
    let (problem, hint) = match status.apps.first() {
        _ if !status.is_reachable => (
            "the node is down".to_owned(),
            "start the node, or remove it with `mesita cluster remove`".to_owned(),
        ),
        Some(first) => (
            format!("the node is still running {}", status.apps.join(", ")),
            format!("run `mesita explain {first}` to see why"),
        ),
        None => (
            "tasks are still stopping".to_owned(),
            "run `mesita cluster status` to check progress".to_owned(),
        ),
    };
    ClientError::with(Exit::TimedOut, format!("{node} is still draining: {problem}")).hint(hint)
}

/// Adds the conditions of nodes to an error. They keep containers from ending on this node, or from starting on others.
async fn with_conditions(mut error: ClientError, target: &Target) -> ClientError {
    match read_conditions(target).await {
        Ok(conditions) => {
            conditions.warnings().iter().for_each(|warning| error.message += &format!("\n{warning}"))
        }
        Err(problem) => error.message += &format!("\ncannot read node conditions: {}", problem.message),
    }
    error
}

fn report(node: &str, status: &DrainStatus, lines: Vec<String>) -> Report {
    let mut json = json!(status);
    (json["schema"], json["node"]) = (json!(1), json!(node));
    Report::new(json, lines, vec![node.to_owned()])
}

#[cfg(test)]
mod tests {
    use mesita_api::resources::{Format, Resources, attributes};
    use serde_json::Value;

    use super::*;

    fn agent(name: &str) -> v1::AgentInfo {
        v1::AgentInfo {
            hostname: name.to_owned(),
            attributes: attributes::parse(&format!("node.hostname:{name}")).expect("attributes"),
            resources: Resources::parse("cpus:8;mem:8192")
                .expect("resources")
                .to_wire(Format::PostRefinement),
            ..Default::default()
        }
    }

    fn app(path: &str, mode: &str, deploy: &Value) -> AppSpec {
        let volume = json!({ "containerPath": "/data", "hostPath": path, "mode": mode });
        let app = json!({
            "id": "/db", "instances": 2, "portDefinitions": [], "labels": { "mesita/deploy": deploy.to_string() },
            "container": { "docker": { "image": "x" }, "volumes": [volume] },
        });
        AppSpec::new(serde_json::from_value(app).expect("an app"))
    }

    #[test]
    fn only_a_writer_that_another_node_can_run_leaves_its_data() {
        let others = [agent("two")];
        for (path, mode, deploy, expected) in [
            ("/srv/db", "RW", json!({}), Consequence::LeavesData("/srv/db")),
            ("/srv/db", "RW", json!({ "maxReplicasPerNode": 1 }), Consequence::LeavesData("/srv/db")),
            ("/srv/db", "RW", json!({ "constraints": ["node.hostname == one"] }), Consequence::Waits),
            ("/srv/db", "RW", json!({ "global": true }), Consequence::Moves),
            ("/etc/localtime", "RO", json!({}), Consequence::Moves),
            ("/run/docker.sock", "RW", json!({}), Consequence::Moves),
        ] {
            assert_eq!(consequence(&app(path, mode, &deploy), &others), expected, "{path} {mode} {deploy}");
        }
        assert_eq!(consequence(&app("/srv/db", "RW", &json!({})), &[]), Consequence::Waits);
    }

    #[test]
    fn a_compose_service_with_one_instance_waits_for_its_bind_mount() {
        let mut single = app("/srv/db", "RW", &json!({})).definition;
        single.instances = 1;
        single.labels.insert(mesita_api::task_labels::SERVICE.to_owned(), "db".to_owned());
        single.labels.insert(mesita_api::task_labels::PROJECT.to_owned(), "shop".to_owned());
        let single = AppSpec::new(single);
        assert_eq!(consequence(&single, &[agent("two")]), Consequence::NeedsData("/srv/db".into()));
    }

    #[test]
    fn a_service_is_down_if_it_needs_an_instance_and_none_works() {
        for (app, expected) in [
            (json!({ "instances": 1 }), true),
            (json!({ "instances": 1, "tasksRunning": 1, "healthChecks": [{}] }), true),
            (json!({ "instances": 2, "tasksRunning": 2, "tasksHealthy": 1, "healthChecks": [{}] }), false),
            (json!({ "instances": 1, "tasksRunning": 1 }), false),
            (json!({ "instances": 0 }), false),
        ] {
            assert_eq!(is_down(&Service::from_json(&app)), expected, "{app}");
        }
    }
}
