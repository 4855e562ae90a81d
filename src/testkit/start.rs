//! Starts a test's isolated project.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use mesita_api::projects::{Apply, ProjectChange};
use mesita_compose::reader::Loaded;
use mesita_docker::containerizer::NO_SUBNET_LEFT;
use mesita_docker::engine::{OwnContainer, is_podman};
use mesita_project::apply::MIN_RUN_TIME;

use super::addresses::{PortRange, PublishedPorts};
use super::attached::ExploredProject;
use super::ci_container;
use super::definitions::{TestDefinitions, isolate_as};
use super::deployment::Deployment;
use super::error::ProjectError;
use super::folders::isolate_folders;
use super::images::ImageBuilds;
use super::jobs::{await_jobs, declared_jobs};
use super::options::ProjectOptions;
use super::ownership::OwnedProject;
use super::project::Project;
use super::record::{self, ProjectRecord};
use super::remote::{RemoteProject, check_clock};
use super::test_cluster::TestCluster;

/// Characters of the original name that the name of a test's project keeps. Names of containers must fit into a DNS label.
const MAX_NAME_CHARACTERS: usize = 24;
/// The longest pause before a project asks for its networks again, in milliseconds.
const MAX_NETWORK_PAUSE_MS: u64 = 2_000;

/// Starts a Compose project in isolation, and waits until every service is healthy or has completed.
///
/// A service without a health check must have been running for [`MIN_RUN_TIME`]. When the test is run by an
/// exploration, this returns the project being explored instead.
///
/// # Errors
/// Returns an error if the files are invalid, an image cannot be built or pulled, or a service fails or times out. In
/// that case, nothing is left behind.
pub async fn up(cluster: &TestCluster, options: ProjectOptions) -> Result<Project, ProjectError> {
    check_clock()?;
    match ExploredProject::for_test(&options)? {
        Some(copy) => Box::pin(copy.attach(cluster, &options)).await,
        None => Box::pin(start_isolated(cluster, options)).await,
    }
}

async fn start_isolated(cluster: &TestCluster, options: ProjectOptions) -> Result<Project, ProjectError> {
    let timeout = options.timeout;
    let reporter = &*cluster.reporter;
    let read_options = options.clone();
    let reading = tokio::task::spawn_blocking(move || read(&read_options));
    let (mut loaded, builds, mut warnings) = reading.await.map_err(ProjectError::of_request)??;
    let project = &loaded.project;
    let remote = RemoteProject::connect(&cluster.target, &project.name).await?;
    let problems = Box::pin(record::remove_abandoned(&remote.engine)).await;
    for warning in warnings.iter().chain(&problems) {
        reporter.warning(warning);
    }
    // Podman cannot choose from a range. Without one, containers get ports of their agents.
    let ports =
        if is_podman().await.map_err(ProjectError::of_request)? { None } else { PortRange::reserve() };
    let own_container = OwnContainer::find(&remote.engine.client).await.map_err(ProjectError::of_request)?;
    let gateway = own_container.as_ref().and_then(|container| container.gateway);
    if gateway.is_some() && ports.is_none() {
        return Err(ProjectError::Invalid(
            "with this container engine, a test that runs in a container cannot reach its project's ports; \
             start the test's container with `--network host`"
                .to_owned(),
        ));
    }
    let jobs = declared_jobs(project);
    let images = builds.images.names.values().cloned().collect();
    let record = ProjectRecord::create(&project.name, &project.folder, &cluster.data_dir, images)?;
    let ownership = OwnedProject::new(remote.clone(), record, ports, Arc::clone(&cluster.reporter))?;
    let started = async {
        if let Some(container) = &own_container {
            ci_container::mark(&remote.engine, container, &cluster.data_dir).await?;
        }
        builds.provide(&remote.engine.client, reporter).await?;
        let of_folders = isolate_folders(&mut loaded.project, &BTreeMap::new(), reporter).await?;
        warnings.extend(of_folders.into_iter().inspect(|warning| reporter.warning(warning)));
        let address = gateway.unwrap_or(Ipv4Addr::LOCALHOST);
        let ports = ownership.ports.as_ref().map(|range| PublishedPorts { address, range: range.ports() });
        let definitions = TestDefinitions::new(loaded, options, ports, reporter).await?;
        let min_run_ms = u64::try_from(MIN_RUN_TIME.as_millis()).ok();
        let deploying = deploy(&ownership, &remote, Apply { min_run_ms, ..definitions.start_request() });
        remote.within(timeout, "the project to become healthy", deploying).await?;
        let deployment =
            Deployment::new(remote.clone(), definitions, Arc::clone(&cluster.reporter), &ownership);
        if !jobs.is_empty() {
            remote.within(timeout, "the jobs to finish", await_jobs(&remote, &jobs, reporter)).await?;
            // This fails if a job has.
            deployment.wait_healthy(timeout).await?;
        }
        Ok(deployment)
    };
    match Box::pin(started).await {
        Ok(deployment) => Ok(Project::new(deployment, ownership, builds.images, warnings)),
        Err(error) => {
            if let Err(left) = ownership.end().await {
                reporter.error(&left.into());
            }
            Err(error)
        }
    }
}

/// Reads and isolates the project. Blocks.
fn read(options: &ProjectOptions) -> Result<(Loaded, ImageBuilds, Vec<String>), ProjectError> {
    let mut loaded = options.load()?;
    let builds = ImageBuilds::take_from(&mut loaded.project);
    let name = format!("{:.MAX_NAME_CHARACTERS$}-{:08x}", loaded.project.name, rand::random::<u32>());
    let warnings = isolate_as(&name, &mut loaded, options);
    Ok((loaded, builds, warnings))
}

/// Applies the request. While other tests hold all addresses of the engine, it waits for them.
async fn deploy(ownership: &OwnedProject, remote: &RemoteProject, apply: Apply) -> Result<(), ProjectError> {
    loop {
        match remote.release(ProjectChange::Apply(apply.clone())).await {
            Err(ProjectError::Failed { problem, .. })
                if problem.contains(NO_SUBNET_LEFT) && record::count()? > 1 =>
            {
                // Projects that each held some of their networks would wait for each other.
                ownership.delete().await?;
                tokio::time::sleep(Duration::from_millis(rand::random_range(0..MAX_NETWORK_PAUSE_MS))).await;
            }
            outcome => return outcome,
        }
    }
}
