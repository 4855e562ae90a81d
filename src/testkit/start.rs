//! Starts the project of a test.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mesita_api::projects::{Apply, Goal, ProjectChange};
use mesita_api::task_labels::{HEALTH, HealthSettings};
use mesita_client::Reporter;
use mesita_client::cluster::target::Target;
use mesita_compose::reader::Loaded;
use mesita_definitions::routes::ROUTES_OPTIONAL;
use mesita_docker::engine::is_podman;
use mesita_project::apply::DeploymentPlan;
use mesita_project::release::{self, ReleaseOptions};
use mesita_project::sources::Definitions;
use serde_json::{Value, json};

use super::addresses::{Forwarder, PortRange};
use super::deployment::Deployment;
use super::error::ProjectError;
use super::images::ImageBuilds;
use super::isolation::{Isolation, isolate};
use super::options::ProjectOptions;
use super::ownership::OwnedProject;
use super::project::Project;
use super::record::{self, ProjectRecord};
use super::remote::RemoteProject;

/// Characters of the original name that the name of a test's project keeps. Names of containers must fit into a DNS label.
const MAX_NAME_CHARACTERS: usize = 24;
/// Files that only keep an empty folder in Git.
const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".keep", ".gitignore"];
/// What agents say if the engine cannot create another network. By default it has addresses for about thirty.
const NO_ADDRESSES: &str = "has no address range left";
/// The longest pause before a project asks for its networks again, in milliseconds.
const MAX_NETWORK_PAUSE_MS: u64 = 2_000;

/// A cluster on this machine that runs containers for tests.
#[derive(Clone)]
pub struct TestCluster {
    /// Its address.
    pub target: Target,
    /// Its data directory. If that is temporary and this process is killed, the next start of a project removes it.
    pub data_dir: PathBuf,
    /// Gets the progress of builds and the warnings. Its `error` gets the report when a panic drops a project, and what a
    /// drop cannot remove.
    pub reporter: Arc<dyn Reporter + Send>,
}

/// Starts an isolated copy of a compose project, and returns when each service is healthy or has completed.
///
/// # Errors
/// The files have mistakes, an image cannot be had, or a service fails or takes too long. Nothing is left then.
pub async fn up(cluster: &TestCluster, options: ProjectOptions) -> Result<Project, ProjectError> {
    let (timeout, reporter) = (options.timeout, &*cluster.reporter);
    let reading = tokio::task::spawn_blocking(move || read(&options));
    let (loaded, builds, warnings) = reading.await.map_err(ProjectError::of_request)??;
    let project = &loaded.project;
    let remote = RemoteProject::connect(&cluster.target, &project.name).await?;
    let problems = Box::pin(record::remove_abandoned(&remote.engine)).await;
    warnings.iter().chain(&problems).for_each(|warning| reporter.warning(warning));
    // Podman cannot choose from a range. Without one, containers get ports of their agents.
    let ports = if is_podman().await.map_err(ProjectError::of_request)? { None } else { PortRange::claim() };
    let images = builds.names.values().cloned().collect();
    let record = ProjectRecord::create(&project.name, &project.folder, &cluster.data_dir, images)?;
    let ownership = OwnedProject::new(remote.clone(), record, ports, Arc::clone(&cluster.reporter))?;
    let started = async {
        builds.provide(&remote.engine.client, reporter).await?;
        let mut apply = request(&loaded, reporter).await?;
        for service in &mut apply.services {
            adapt_health_check(&mut service.app)?;
            // The copies of a project ask for the same hosts, and only the first gets them.
            service.app["labels"][ROUTES_OPTIONAL] = json!("true");
            ownership.ports.iter().for_each(|ports| ports.give_to(&mut service.app));
        }
        remote.within(timeout, "the project to be healthy", deploy(&ownership, &remote, &apply)).await?;
        Ok(apply)
    };
    let apply = match Box::pin(started).await {
        Ok(apply) => apply,
        Err(error) => {
            if let Err(left) = ownership.end().await {
                reporter.error(&left.into());
            }
            return Err(error);
        }
    };
    let forwarder = Forwarder::new(remote.engine.client.clone(), ownership.runtime.clone());
    let (signalled, is_removed) = Default::default();
    let deployment = Deployment { remote, loaded, apply, timeout, forwarder, signalled, is_removed };
    Ok(Project::new(deployment, ownership, warnings))
}

/// Reads and isolates the project. Blocks.
fn read(options: &ProjectOptions) -> Result<(Loaded, ImageBuilds, Vec<String>), ProjectError> {
    let mut loaded = options.load()?;
    let builds = ImageBuilds::take_from(&mut loaded.project);
    let name = format!("{:.MAX_NAME_CHARACTERS$}-{:08x}", loaded.project.name, rand::random::<u32>());
    let isolation = Isolation { name: &name, published: &options.published, is_empty: &is_empty };
    let warnings = isolate(&mut loaded.project, &isolation);
    Ok((loaded, builds, warnings))
}

fn is_empty(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => {
            entries.flatten().all(|entry| PLACEHOLDERS.iter().any(|name| entry.file_name() == *name))
        }
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    }
}

/// Pulls the images that are missing, and maps the services to apps.
async fn request(loaded: &Loaded, reporter: &dyn Reporter) -> Result<Apply, ProjectError> {
    let options = ReleaseOptions { goal: Goal::Healthy, fits_machine: true, ..ReleaseOptions::default() };
    let preparing = async {
        let plan =
            DeploymentPlan::new(Definitions::of_compose(loaded.clone(), false), None, reporter).await?;
        release::assemble(loaded, plan.apps, &options).await
    };
    Box::pin(preparing).await.map_err(|error| match error.into() {
        ProjectError::Request(problem) => ProjectError::Image(problem),
        other => other,
    })
}

/// Lets the health check of an app give way to other work. Each check starts a process through the engine, and those of
/// eight small stacks can take two processors.
fn adapt_health_check(app: &mut Value) -> Result<(), ProjectError> {
    let label = app.get_mut("labels").and_then(|labels| labels.get_mut(HEALTH));
    let Some(Value::String(label)) = label else { return Ok(()) };
    let settings: HealthSettings = serde_json::from_str(label).map_err(ProjectError::of_request)?;
    *label = json!(HealthSettings { adaptive: true, ..settings }).to_string();
    Ok(())
}

/// Applies the request. While other tests hold all addresses of the engine, it waits for them.
async fn deploy(ownership: &OwnedProject, remote: &RemoteProject, apply: &Apply) -> Result<(), ProjectError> {
    loop {
        match remote.release(ProjectChange::Apply(apply.clone())).await {
            Err(ProjectError::Failed { problem, .. })
                if problem.contains(NO_ADDRESSES) && record::count() > 1 =>
            {
                // Projects that each held some of their networks would wait for each other.
                ownership.delete().await?;
                tokio::time::sleep(Duration::from_millis(rand::random_range(0..MAX_NETWORK_PAUSE_MS))).await;
            }
            outcome => return outcome,
        }
    }
}
