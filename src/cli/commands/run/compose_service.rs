//! `mesita run SERVICE` in the folder of a compose project: takes the service from the compose file, as `docker compose
//! run` does.
//!
//! [`run`] prepares the images, and finds the cluster of the project. If none runs, it starts one for the time of the
//! command. [`run_in`] starts the services that the task depends on, and then the task itself. The cluster holds the task
//! back until its dependencies fulfil their conditions.
//!
//! Further `run` commands use the dependencies in such a temporary cluster, so it ends only after their tasks.

use std::time::Duration;

use mesita_api::config::HostAccess;
use mesita_api::task_labels::{DEPENDS_ON, SERVICE};
use mesita_client::cluster::target::Target;
use mesita_client::local::clusters::{self, RunningCluster};
use mesita_client::local::folder::{self, DiskFiles};
use mesita_client::local::project::Project;
use mesita_client::services::client::MarathonClient;
use mesita_client::services::state::Service;
use mesita_client::{ClientError, Exit};
use mesita_compose::reader::{self, OneOffChanges};
use mesita_node::settings::{NodeCommand, Settings};
use mesita_project::foreign_owner::RefusalWatch;
use mesita_project::local::project_lock::ProjectLock;
use mesita_project::rollout::Rollout;
use mesita_project::sources::{ComposeServices, Definitions};
use mesita_project::start::{Destination, Start};
use serde_json::Value;

use super::one_off::{run_app, task_of};
use super::{Run, start_cluster, stop_cluster, variables};
use crate::interaction::signals::Interrupt;
use crate::interaction::terminal::InputKind;
use crate::options::global::Global;
use crate::output::Printer;
use crate::own_cluster::{ready, setup};

/// Additional time to wait for the task if services that it depends on have to start first.
const DEPENDENCIES_TIMEOUT: Duration = Duration::from_secs(300);
/// Time that the agent of a new cluster gets to register.
const AGENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The apps to run.
struct Plan {
    /// The one-off task.
    task: Value,
    /// The services that it depends on.
    dependencies: Vec<Value>,
    /// Sends these services to the cluster.
    rollout: Rollout,
}

impl Plan {
    /// Separates the app of the service from its dependencies, and turns it into a one-off task.
    fn new(apps: Vec<Value>, arguments: &Run, variables: &[(String, String)]) -> Result<Self, ClientError> {
        let name = arguments.service().unwrap_or_default();
        let (own, dependencies): (Vec<Value>, Vec<Value>) =
            apps.into_iter().partition(|app| app["labels"][SERVICE].as_str() == Some(name));
        let service = own.first().ok_or_else(|| ClientError::new(format!("{name} has no definition")))?;
        let mut task = task_of(service, arguments, variables);
        if let Some(labels) = task["labels"].as_object_mut().filter(|_| arguments.no_deps) {
            labels.remove(DEPENDS_ON);
        }
        Ok(Self { task, dependencies, rollout: Rollout::default() })
    }
}

/// Runs a task of a service. `definitions` has the service and its dependencies.
pub(crate) async fn run(
    mut definitions: Definitions,
    arguments: &Run,
    global: &Global,
    printer: Printer,
) -> Result<Exit, ClientError> {
    let variables = variables(&arguments.env)?;
    change_service(&mut definitions, arguments)?;
    let project = definitions.project()?;
    let (named, timeout) = (global.cluster.addr.as_deref(), DEPENDENCIES_TIMEOUT);
    let start = Start {
        definitions: &definitions,
        named,
        data_dir: None,
        is_one_off: true,
        uses_node: true,
        timeout,
    };
    let destination = Box::pin(start.prepare(&global.cluster, &printer)).await?;
    let running = match &destination {
        Destination::Running(cluster, _) => Some(cluster.target.clone()),
        Destination::New(_) => None,
    };
    if let Destination::Running(cluster, _) = &destination
        && let Some(origin) = cluster.origin(&project).filter(|origin| project.is_copy_of(origin))
    {
        printer.warning(&project.copy_warning(&origin));
    }
    let mut interrupt = Interrupt::install()?;
    // Dropped when the task has ended, and with it a cluster that this command started.
    let files = definitions.hold_files();
    let rollout = Rollout::keeping_orphans(&definitions);
    let apps = tokio::select! {
        apps = Box::pin(definitions.into_apps_for(running.as_ref(), &printer)) => apps?,
        () = interrupt.wait() => return Ok(Exit::Command(130)),
    };
    let plan = Plan { rollout, ..Plan::new(apps, arguments, &variables)? };
    let (target, _stay) = match destination {
        Destination::Running(cluster, stay) => (cluster.target, stay),
        Destination::New(lock) => {
            return Box::pin(run_in_new_cluster(project, lock, plan, arguments, printer, &mut interrupt))
                .await;
        }
    };
    if let Some(files) = &files {
        files.keep_for(&target)?;
    }
    let lock = tokio::select! {
        lock = ProjectLock::take(&project, timeout, &printer), if !plan.dependencies.is_empty() => lock?,
        () = std::future::ready(()), if plan.dependencies.is_empty() => None,
        () = interrupt.wait() => return Ok(Exit::Command(130)),
    };
    Box::pin(run_in(&target, lock, plan, arguments, printer, &mut interrupt)).await
}

/// Applies the flags that change the service.
fn change_service(definitions: &mut Definitions, arguments: &Run) -> Result<(), ClientError> {
    definitions.rebuild = arguments.changes.build;
    let Some(loaded) = definitions.compose.as_mut().filter(|_| !arguments.changes.are_empty()) else {
        return Ok(());
    };
    let Some(service) = loaded.project.services.get_mut(arguments.service().unwrap_or_default()) else {
        return Ok(());
    };
    let changes = OneOffChanges {
        command: arguments.words(),
        has_terminal: service.process.has_terminal,
        has_stdin: service.process.has_stdin,
        ..arguments.changes.read()?
    };
    let warnings = reader::make_one_off(service, &changes, &folder::request()?, &DiskFiles);
    loaded.warnings.extend(warnings.map_err(|problems| folder::problems(&problems))?);
    Ok(())
}

async fn run_in_new_cluster(
    project: Project,
    lock: Option<ProjectLock>,
    plan: Plan,
    arguments: &Run,
    printer: Printer,
    interrupt: &mut Interrupt,
) -> Result<Exit, ClientError> {
    let title = project.title();
    if !printer.is_json() {
        printer.note(&format!("{title} does not run; starting a cluster for this task"));
    }
    let mut config = setup::resolve(&Settings::none(NodeCommand::Dev))?.on_free_ports();
    // Only the user who starts the cluster can deploy to it.
    config.docker = HostAccess::of_engine_user();
    let (target, node) = start_cluster(config).await?;
    if node.wait_for_agents(AGENT_TIMEOUT).await.is_err() {
        tracing::warn!("the agent has not registered so far");
    }
    let target = target.with_project(&project);
    let mut cluster = RunningCluster::own(&ready::line(&node), project, false);
    cluster.is_temporary = true;
    // A cluster with nothing but the task does not run the project, and must not keep `up` from starting it.
    let announced = (!plan.dependencies.is_empty()).then(|| clusters::announce(&cluster)).transpose();
    // Without the announcement, the agents refuse the services of other commands.
    let announcement = announced.inspect_err(|error| tracing::debug!("{error}")).unwrap_or_default();
    let mut end = interrupt.clone();
    let outcome = Box::pin(run_in(&target, lock, plan, arguments, printer, interrupt)).await;
    if let Some(announcement) = announcement.as_ref().filter(|announcement| !announcement.try_close()) {
        printer.note(&format!("another `mesita run` still uses the services of {title}; Ctrl-C ends them"));
        tokio::select! {
            () = announcement.close() => {}
            () = end.wait() => {}
        }
    }
    stop_cluster(node, outcome, printer, interrupt).await
}

/// Starts the dependencies while the command has the lock, and then the task.
async fn run_in(
    target: &Target,
    lock: Option<ProjectLock>,
    plan: Plan,
    arguments: &Run,
    printer: Printer,
    interrupt: &mut Interrupt,
) -> Result<Exit, ClientError> {
    let services = MarathonClient::new(target)?;
    let missing = not_started(plan.dependencies, &services.list().await?);
    let ids =
        missing.iter().chain([&plan.task]).filter_map(|app| app["id"].as_str().map(str::to_owned)).collect();
    let project = target.project().filter(|_| !missing.is_empty());
    let started = project.map(|project| ComposeServices { project: project.to_owned(), ids });
    let refusals = RefusalWatch::begin(&services, started).await?;
    let mut timeout = arguments.timeout;
    if !missing.is_empty() {
        Box::pin(plan.rollout.send(&services, &missing, false, DEPENDENCIES_TIMEOUT, &printer)).await?;
        timeout += DEPENDENCIES_TIMEOUT;
    }
    drop(lock);
    let kind = InputKind::detect(arguments.no_tty);
    refusals.during(Box::pin(run_app(plan.task, kind, timeout, target, printer, interrupt))).await?
}

/// The dependencies that the cluster has to start: those that it does not know, that have no instances, or that failed.
fn not_started(mut dependencies: Vec<Value>, list: &[Service]) -> Vec<Value> {
    let is_started =
        |service: &Service| service.instances > 0 && service.ended.iter().all(|task| task.succeeded);
    dependencies.retain(|app| {
        !list.iter().any(|service| app["id"].as_str() == Some(service.id.as_str()) && is_started(service))
    });
    dependencies
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use mesita_client::services::state::{EndedInstance, Instance};
    use serde_json::json;

    use super::*;
    use crate::args::{Cli, Command};

    #[test]
    fn only_dependencies_that_do_not_run_are_started() {
        let service = |id: &str, instances: u32| {
            Instance::of_app(&json!({ "id": id, "instances": instances, "tasksRunning": instances })).0
        };
        let mut failed = service("/n/failed", 1);
        failed.ended = vec![EndedInstance {
            task_id: "t".to_owned(),
            succeeded: false,
            exit_code: Some(1),
            signal: None,
            ..EndedInstance::default()
        }];
        let list = [service("/n/db", 1), service("/n/stopped", 0), failed];
        let apps = ["/n/db", "/n/stopped", "/n/failed", "/n/new"].map(|id| json!({ "id": id }));
        let missing = not_started(apps.to_vec(), &list);
        let missing: Vec<&str> = missing.iter().filter_map(|app| app["id"].as_str()).collect();
        assert_eq!(missing, ["/n/stopped", "/n/failed", "/n/new"]);
    }

    #[test]
    fn the_task_waits_for_its_dependencies_unless_the_user_leaves_them_out() {
        let app = |name: &str, needed: &str| {
            let labels = json!({ "mesita/service": name, "mesita/depends-on": needed });
            json!({ "id": format!("/n/{name}"), "labels": labels })
        };
        let plan = |words: &[&str]| {
            let cli = Cli::try_parse_from([&["mesita", "run"], words].concat()).expect("valid arguments");
            let Command::Run(arguments) = cli.command else { panic!("another command") };
            Plan::new(vec![app("db", ""), app("web", "db=healthy")], &arguments, &[]).expect("a plan")
        };
        let Plan { task, dependencies, .. } = plan(&["web", "ls"]);
        assert_eq!(
            (&task["labels"]["mesita/depends-on"], &task["args"]),
            (&json!("db=healthy"), &json!(["ls"]))
        );
        assert_eq!(dependencies, [app("db", "")]);
        assert!(plan(&["--no-deps", "web"]).task["labels"].get("mesita/depends-on").is_none());
    }
}
