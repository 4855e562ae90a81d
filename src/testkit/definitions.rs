//! What the project of a test runs: its isolated files, and the request that follows from them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use mesita_api::projects::{Apply, Goal};
use mesita_api::task_labels::{HEALTH, HealthSettings};
use mesita_client::Reporter;
use mesita_client::services::replica_sets::ReplicaSets;
use mesita_compose::apps::ImageFacts;
use mesita_compose::reader::Loaded;
use mesita_definitions::routes::ROUTES_OPTIONAL;
use mesita_project::apply::DeploymentPlan;
use mesita_project::containers::ProjectContainers;
use mesita_project::release::{self, ReleaseOptions};
use mesita_project::sources::Definitions;
use serde_json::{Value, json};

use super::addresses::{PublishedPorts, publish_in};
use super::command::Command;
use super::error::ProjectError;
use super::isolation::{Isolation, isolate};
use super::options::ProjectOptions;
use super::readiness::{self, QUICK_INTERVAL_MS, VolumeContent};

/// The variable that tells a command the name of the isolated copy that it tests.
pub const COPY_VARIABLE: &str = "MESITA_ISOLATED_PROJECT";
/// Files that only keep an empty folder in Git.
const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".keep", ".gitignore"];

/// The definitions of a test's project. A reset gives it other ones, and so does a change of the number of replicas with
/// identities.
#[derive(Clone, Debug)]
pub(super) struct TestDefinitions {
    /// The project after its isolation.
    pub(super) loaded: Loaded,
    /// The request that starts it.
    pub(super) apply: Apply,
    pub(super) replicas: ReplicaSets,
    options: ProjectOptions,
    /// The ports of the host that its containers get.
    ports: Option<PublishedPorts>,
    /// The image of each service.
    images: BTreeMap<String, ImageFacts>,
}

impl TestDefinitions {
    /// Pulls the images that are missing, and maps the services of an isolated project to apps.
    pub(super) async fn new(
        loaded: Loaded,
        options: ProjectOptions,
        ports: Option<PublishedPorts>,
        reporter: &dyn Reporter,
    ) -> Result<Self, ProjectError> {
        let mut apply = request(&loaded, reporter).await?;
        for service in &mut apply.services {
            // The copies of a project ask for the same hosts, and only the first gets them.
            service.app["labels"][ROUTES_OPTIONAL] = json!("true");
            ports.iter().for_each(|ports| publish_in(ports, &mut service.app));
        }
        let images = mesita_images::known(&loaded.project.name, &loaded.project.services).await;
        let replicas = ReplicaSets::of_files(&loaded.project);
        Self { loaded, apply, replicas, options, ports, images }.for_volumes(VolumeContent::Empty)
    }

    /// Paces the health checks for containers that start on volumes with this content.
    pub(super) fn for_volumes(mut self, content: VolumeContent) -> Result<Self, ProjectError> {
        // If the engine has not described an image, the service may have data in any folder.
        let unknown = ImageFacts { volumes: vec!["/".to_owned()], ..ImageFacts::default() };
        for service in &mut self.apply.services {
            let name = release::service_name(service);
            let image = self.images.get(name).unwrap_or(&unknown);
            let interval = readiness::start_interval(&self.loaded.project, name, image, content);
            adapt_health_check(&mut service.app, interval)?;
        }
        Ok(self)
    }

    /// The health check of a service, if it has one.
    pub(super) fn health_check(&self, service: &str) -> Option<Command> {
        readiness::check_command(self.loaded.project.services.get(service)?, self.images.get(service)?)
    }

    /// Reads the files again, with another number of replicas for a service with templates.
    pub(super) async fn with_replicas(
        &self,
        service: &str,
        count: u32,
        reporter: &dyn Reporter,
    ) -> Result<Self, ProjectError> {
        let mut options = self.options.clone();
        options.replica_counts.insert(service.to_owned(), count);
        let reading = tokio::task::spawn_blocking(move || options.load().map(|loaded| (loaded, options)));
        let (mut loaded, options) = reading.await.map_err(ProjectError::of_request)??;
        let present = &self.loaded.project;
        // The start of the project has built the images.
        for (name, new) in &mut loaded.project.services {
            let model = new.replica.as_ref().map_or_else(|| name.clone(), |one| format!("{}-1", one.service));
            if let Some(old) = present.services.get(&model) {
                new.image.clone_from(&old.image);
                new.build.clone_from(&old.build);
                new.pull_policy = old.pull_policy;
            }
        }
        // The start has also reported the warnings.
        isolate_as(&present.name, &mut loaded, &options);
        Self::new(loaded, options, self.ports.clone(), reporter).await
    }
}

/// Gives a project this name, and makes all that it creates its own. Returns warnings.
pub(super) fn isolate_as(name: &str, loaded: &mut Loaded, options: &ProjectOptions) -> Vec<String> {
    isolate(&mut loaded.project, &Isolation { name, published: &options.published, is_empty: &is_empty })
}

/// Whether this process is a command that tests the isolated copy with this name. The copy has its services already, with other
/// definitions than the files.
#[must_use]
pub fn is_copy(project: &str) -> bool {
    std::env::var(COPY_VARIABLE).is_ok_and(|name| name == project)
}

/// Gives the files the networks and volumes of the copy whose name they have, so that a one-off task joins those. The task does not
/// wait for the services of the copy, which would replace them, or start one that the test has stopped.
///
/// # Errors
/// The engine does not answer.
pub async fn isolate_like_copy(loaded: &mut Loaded) -> Result<(), ProjectError> {
    let project = &mut loaded.project;
    let name = project.name.clone();
    // The start of the copy has reported the warnings.
    isolate(project, &Isolation { name: &name, published: &[], is_empty: &is_empty });
    let containers = ProjectContainers::connect(&name).await?.list().await?;
    // Only a service with a profile can be missing from the copy.
    let optional = project.services.iter().filter(|(_, service)| !service.profiles.is_empty());
    let mut missing = BTreeSet::from_iter(optional.map(|(name, _)| name.clone()));
    missing.retain(|name| containers.iter().all(|container| container.service != *name));
    for service in project.services.values_mut() {
        service.depends_on.retain(|name, _| missing.contains(name));
    }
    Ok(())
}

fn is_empty(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => {
            entries.flatten().all(|entry| PLACEHOLDERS.iter().any(|name| entry.file_name() == *name))
        }
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    }
}

async fn request(loaded: &Loaded, reporter: &dyn Reporter) -> Result<Apply, ProjectError> {
    let options = ReleaseOptions { goal: Goal::Healthy, fits_machine: true, ..ReleaseOptions::default() };
    // The grace period of a check must cover the failures at the quickest pace.
    let mut loaded = loaded.clone();
    for service in loaded.project.services.values_mut() {
        service.healthcheck.get_or_insert_default().start_interval_ms.get_or_insert(QUICK_INTERVAL_MS);
    }
    let preparing = async {
        let plan =
            DeploymentPlan::new(Definitions::of_compose(loaded.clone(), false), None, reporter).await?;
        release::assemble(&loaded, plan.apps, &options).await
    };
    Box::pin(preparing).await.map_err(|error| match error.into() {
        ProjectError::Request(problem) => ProjectError::Image(problem),
        other => other,
    })
}

/// Paces the health check of an app, and lets it give way to other work.
/// Each check starts a process through the engine, and those of
/// eight small stacks can take two processors.
fn adapt_health_check(app: &mut Value, start_interval: Duration) -> Result<(), ProjectError> {
    let label = app.get_mut("labels").and_then(|labels| labels.get_mut(HEALTH));
    let Some(Value::String(label)) = label else { return Ok(()) };
    let settings: HealthSettings = serde_json::from_str(label).map_err(ProjectError::of_request)?;
    let start_interval = Some(start_interval.as_secs_f64());
    *label = json!(HealthSettings { adaptive: true, start_interval, ..settings }).to_string();
    Ok(())
}
