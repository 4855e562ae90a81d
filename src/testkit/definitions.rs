//! The definitions that a test's project runs: its isolated Compose files, and the request derived from them.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::marathon::App;
use mesita_api::projects::{Apply, Goal, Recreate, ServiceDefinition};
use mesita_api::task_labels::{self, HEALTH, HealthSettings};
use mesita_client::Reporter;
use mesita_client::services::replica_sets::ReplicaSets;
use mesita_compose::apps::ImageFacts;
use mesita_compose::reader::Loaded;
use mesita_definitions::routes::ROUTES_OPTIONAL;
use mesita_project::apply::DeploymentPlan;
use mesita_project::containers::ProjectContainers;
use mesita_project::isolation::{Isolation, Purpose, isolate};
use mesita_project::release::{self, ReleaseOptions};
use mesita_project::running_test;
use mesita_project::sources::Definitions;
use serde_json::json;

use super::addresses::{PublishedPorts, publish_in};
use super::command::Command;
use super::error::ProjectError;
use super::folders::isolate_folders;
use super::options::ProjectOptions;
use super::readiness::{self, QUICK_INTERVAL_MS, VolumeContent};

/// The definitions of a test's project. A reset gives it other ones, and so does a change of the number of replicas with
/// identities.
#[derive(Clone, Debug)]
pub(super) struct TestDefinitions {
    /// The project after its isolation.
    pub(super) loaded: Loaded,
    /// The request that starts it, without its services.
    empty_request: Apply,
    services: Vec<TestService>,
    pub(super) replicas: ReplicaSets,
    pub(super) options: ProjectOptions,
    /// The ports of the host that its containers get.
    pub(super) ports: Option<PublishedPorts>,
    /// The images that the engine has described in time, by service.
    images: BTreeMap<String, ImageFacts>,
}

/// A service of a test's project. [`TestService::render`] turns it into a part of a request.
#[derive(Clone, Debug)]
struct TestService {
    name: String,
    app: App,
    /// The content of the app's label [`HEALTH`]. `None` without a health check.
    health: Option<HealthSettings>,
    /// The rest of the definition. Its own app is empty.
    definition: ServiceDefinition,
}

impl TestService {
    fn new(mut definition: ServiceDefinition, ports: Option<&PublishedPorts>) -> Result<Self, ProjectError> {
        let name = release::service_name(&definition).to_owned();
        let mut app: App = serde_json::from_value(definition.app.take()).map_err(ProjectError::of_request)?;
        // The copies of a project ask for the same hosts, and only the first gets them.
        app.labels.insert(ROUTES_OPTIONAL.to_owned(), "true".to_owned());
        if let Some(ports) = ports {
            publish_in(ports, &mut app);
        }
        let mut health = None;
        if let Some(label) = app.labels.get(HEALTH) {
            let settings = task_labels::health(label).map_err(ProjectError::of_request)?;
            // Each check starts a process through the engine, and those of eight small stacks can take two processors.
            health = Some(HealthSettings { adaptive: true, ..settings });
        }
        Ok(Self { name, app, health, definition })
    }

    fn render(&self, instances: u32) -> ServiceDefinition {
        let mut app = App { instances, ..self.app.clone() };
        if let Some(health) = &self.health {
            app.labels.insert(HEALTH.to_owned(), json!(health).to_string());
        }
        ServiceDefinition { app: json!(app), ..self.definition.clone() }
    }
}

impl TestDefinitions {
    /// Pulls the images that are missing, and maps the services of an isolated project to apps.
    pub(super) async fn new(
        loaded: Loaded,
        options: ProjectOptions,
        ports: Option<PublishedPorts>,
        reporter: &dyn Reporter,
    ) -> Result<Self, ProjectError> {
        let mut empty_request = request(&loaded, reporter).await?;
        let mut services = Vec::new();
        for definition in std::mem::take(&mut empty_request.services) {
            services.push(TestService::new(definition, ports.as_ref())?);
        }
        let images = mesita_images::known(&loaded.project.name, &loaded.project.services).await;
        let replicas = ReplicaSets::of_files(&loaded.project);
        let definitions = Self { loaded, empty_request, services, replicas, options, ports, images };
        Ok(definitions.for_volumes(VolumeContent::Empty))
    }

    /// Paces the health checks for containers that start on volumes with this content.
    pub(super) fn for_volumes(mut self, content: VolumeContent) -> Self {
        // If the engine has not described an image, the service may have data in any folder.
        let unknown = ImageFacts { volumes: vec!["/".to_owned()], ..ImageFacts::default() };
        for TestService { name, app, health, .. } in &mut self.services {
            if let (Some(check), Some(health)) = (app.health_checks.first(), health) {
                let image = self.images.get(name).unwrap_or(&unknown);
                let interval = readiness::start_interval(&self.loaded.project, name, check, image, content);
                health.start_interval = Some(interval.as_secs_f64());
            }
        }
        self
    }

    /// The request that starts the project.
    pub(super) fn start_request(&self) -> Apply {
        let services = self.services.iter().map(|service| service.render(service.app.instances));
        Apply { services: services.collect(), ..self.empty_request.clone() }
    }

    /// The request that gives services these numbers of containers. `recreate` gets the name of each.
    pub(super) fn scaled(
        &self,
        scales: &BTreeMap<String, u32>,
        goal: Goal,
        recreate: impl Fn(&str) -> Recreate,
    ) -> Apply {
        let mut apply = Apply { goal, ..self.empty_request.clone() };
        for service in &self.services {
            if let Some(&instances) = scales.get(&service.name) {
                apply.services.push(ServiceDefinition {
                    recreate: recreate(&service.name),
                    stays_completed: true,
                    ..service.render(instances)
                });
            }
        }
        apply
    }

    /// The services that have a health check.
    pub(super) fn checked_services(&self) -> BTreeSet<String> {
        let checked = self.services.iter().filter(|service| !service.app.health_checks.is_empty());
        checked.map(|service| service.name.clone()).collect()
    }

    /// The health check that the cluster runs for a service, if it has one.
    pub(super) fn health_check(&self, name: &str) -> Option<Command> {
        let service = self.services.iter().find(|service| service.name == name)?;
        readiness::check_command(service.app.health_checks.first()?, service.health.as_ref()?)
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
        isolate_folders(&mut loaded.project, &BTreeMap::new(), reporter).await?;
        Self::new(loaded, options, self.ports.clone(), reporter).await
    }
}

/// Gives a project this name, and makes all that it creates its own. Returns warnings.
pub(super) fn isolate_as(name: &str, loaded: &mut Loaded, options: &ProjectOptions) -> Vec<String> {
    isolate(&mut loaded.project, &Isolation { name, published: &options.published, purpose: Purpose::Test })
}

/// Rewrites the loaded files to use the networks and volumes of the isolated project with the same name, so that a
/// one-off task uses them too.
///
/// The task does not wait for the project's services, because that would replace them, or start one that the test has
/// stopped.
///
/// # Errors
/// Returns an error if Docker does not respond, an image cannot be built or pulled, or the task would write to one of
/// the developer's database files.
pub async fn isolate_like_parent(loaded: &mut Loaded, reporter: &dyn Reporter) -> Result<(), ProjectError> {
    let project = &mut loaded.project;
    let name = project.name.clone();
    running_test::confine(project);
    let containers = ProjectContainers::connect(&name).await?.list().await?;
    let services = containers.iter().filter(|container| !container.is_one_off);
    let images = services.filter_map(|one| Some((one.service.clone(), one.summary.image.clone()?))).collect();
    isolate_folders(project, &images, reporter).await?;
    // Only a service with a profile can be missing from the copy.
    let optional = project.services.iter().filter(|(_, service)| !service.profiles.is_empty());
    let mut missing = BTreeSet::from_iter(optional.map(|(name, _)| name.clone()));
    missing.retain(|name| containers.iter().all(|container| container.service != *name));
    for service in project.services.values_mut() {
        service.depends_on.retain(|name, _| missing.contains(name));
    }
    Ok(())
}

async fn request(loaded: &Loaded, reporter: &dyn Reporter) -> Result<Apply, ProjectError> {
    let options = ReleaseOptions { goal: Goal::Healthy, fits_machine: true, ..ReleaseOptions::default() };
    // The grace period of a check must cover the failures at the quickest pace.
    let mut loaded = loaded.clone();
    for service in loaded.project.services.values_mut() {
        service.healthcheck.get_or_insert_default().start_interval_ms.get_or_insert(QUICK_INTERVAL_MS);
    }
    let preparing = async {
        let plan = DeploymentPlan::new(Definitions::of_compose(loaded.clone()), None, reporter).await?;
        release::assemble(&loaded, plan.apps, &options).await
    };
    Box::pin(preparing).await.map_err(ProjectError::of_image)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The definitions of a project whose images the engine has not described.
    fn without_images() -> TestDefinitions {
        let folder = tempfile::tempdir().unwrap();
        let text = "name: shop\nservices:
      db: {image: a, ports: ['80', '53/udp'], cpus: 0.5, volumes: [/data], healthcheck: {test: [CMD, ping], interval: 7s}}
      web: {image: a, depends_on: [db]}";
        std::fs::write(folder.path().join("compose.yaml"), text).unwrap();
        let options = ProjectOptions::new(folder.path());
        let loaded = options.load().unwrap();
        let images = BTreeMap::new();
        let ports = Some(PublishedPorts { address: [127, 0, 0, 1].into(), range: 5..=9 });
        let mut services = Vec::new();
        for app in mesita_compose::apps::apps(&loaded.project, &images, &Default::default()).unwrap().apps {
            let definition = ServiceDefinition { app: json!(app), ..ServiceDefinition::default() };
            services.push(TestService::new(definition, ports.as_ref()).unwrap());
        }
        let replicas = ReplicaSets::of_files(&loaded.project);
        TestDefinitions {
            loaded,
            empty_request: Apply::default(),
            services,
            replicas,
            options,
            ports,
            images,
        }
    }

    #[test]
    fn a_service_has_its_health_check_although_its_image_is_unknown() {
        let definitions = without_images();
        assert_eq!(definitions.health_check("db").unwrap().words, ["ping"]);
        assert!(definitions.health_check("web").is_none());
        assert_eq!(Vec::from_iter(definitions.checked_services()), ["db"]);
    }

    #[test]
    fn a_request_has_the_ports_the_pace_and_the_scale_of_the_test() {
        for (content, seconds) in [(VolumeContent::Empty, 7.0), (VolumeContent::Restored, 0.2)] {
            let definitions = without_images().for_volumes(content);
            assert_eq!(definitions.start_request().services.len(), 2);
            let apply = definitions.scaled(&[("db".into(), 3)].into(), Goal::Healthy, |_| Recreate::Never);
            let [db] = &apply.services[..] else { panic!("{apply:?}") };
            assert!(db.stays_completed && db.recreate == Recreate::Never);
            assert_eq!(db.app["instances"], 3);
            assert_eq!(db.app["container"]["portMappings"], json!([]));
            let flags = db.app["container"]["docker"]["parameters"].as_array().unwrap();
            for value in ["127.0.0.1:5-9:80/tcp", "127.0.0.1:5-9:53/udp"] {
                assert!(flags.contains(&json!({ "key": "publish", "value": value })), "{flags:?}");
            }
            let health = task_labels::health(db.app["labels"][HEALTH].as_str().unwrap()).unwrap();
            assert!(health.adaptive);
            assert_eq!(health.start_interval, Some(seconds));
        }
    }
}
