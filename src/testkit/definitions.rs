//! What the project of a test runs: its isolated files, and the request that follows from them.

use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;

use mesita_api::projects::{Apply, Goal};
use mesita_api::task_labels::{HEALTH, HealthSettings};
use mesita_client::Reporter;
use mesita_client::services::replica_sets::ReplicaSets;
use mesita_compose::reader::Loaded;
use mesita_definitions::routes::ROUTES_OPTIONAL;
use mesita_project::apply::DeploymentPlan;
use mesita_project::release::{self, ReleaseOptions};
use mesita_project::sources::Definitions;
use serde_json::{Value, json};

use super::addresses::publish_in;
use super::error::ProjectError;
use super::isolation::{Isolation, isolate};
use super::options::ProjectOptions;

/// Files that only keep an empty folder in Git.
const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".keep", ".gitignore"];

/// The definitions of a test's project. Only a change of the number of replicas with identities gives it other ones.
#[derive(Debug)]
pub(super) struct TestDefinitions {
    /// The project after its isolation.
    pub(super) loaded: Loaded,
    /// The request that starts it.
    pub(super) apply: Apply,
    pub(super) replicas: ReplicaSets,
    options: ProjectOptions,
    /// The ports of the host that its containers get.
    ports: Option<RangeInclusive<u16>>,
}

impl TestDefinitions {
    /// Pulls the images that are missing, and maps the services of an isolated project to apps.
    pub(super) async fn new(
        loaded: Loaded,
        options: ProjectOptions,
        ports: Option<RangeInclusive<u16>>,
        reporter: &dyn Reporter,
    ) -> Result<Self, ProjectError> {
        let mut apply = request(&loaded, reporter).await?;
        for service in &mut apply.services {
            adapt_health_check(&mut service.app)?;
            // The copies of a project ask for the same hosts, and only the first gets them.
            service.app["labels"][ROUTES_OPTIONAL] = json!("true");
            ports.iter().for_each(|ports| publish_in(ports, &mut service.app));
        }
        Ok(Self { replicas: ReplicaSets::of_files(&loaded.project), loaded, apply, options, ports })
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
