//! Applies a project's files for `up`, `create`, `scale` and other commands that start services.
//!
//! [`PreparedApply::new`] selects the services, gets their images and builds the request, without holding the project
//! lock. [`PreparedApply::connect`] finds or starts the cluster, and [`PreparedApply::send`] sends the request and
//! follows the release. [`PreparedApply::run`] does both.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use futures_util::future::LocalBoxFuture;
use mesita_api::kept_container::{KeptContainer, compose_labels};
use mesita_api::projects::{Apply, Goal, ProjectChange, Removal, ServiceAction};
use mesita_client::local::project::Project;
use mesita_client::services::projects::ProjectClient;
use mesita_client::services::replica_sets::ReplicaSets;
use mesita_client::{ClientError, Result};
use mesita_compose::reader::{self, Loaded};
use mesita_images::for_nodes::ImagePolicy;

use super::existing::{ExistingProject, finder};
use super::follow::{self, Follower};
use super::steps::{CREATE, KnownContainer, REMOVE, STOP, Steps};
use super::unowned::UnownedContainers;
use super::{Event, Session, prerequisites, resources};
use crate::cluster_finder::FoundCluster;
use crate::containers::{
    ContainerChange, ProjectContainers, ResourceKind, Resources, ServiceContainer, ServiceGraph,
};
use crate::generated_files::GeneratedFiles;
use crate::local::project_lock::ProjectLock;
use crate::pipeline::PreparedRelease;
use crate::release::{self, OwnResources, ReleaseOptions};
use crate::selection::select;
use crate::shipment::ProjectSecrets;
use crate::sources::Definitions;
use crate::workload::Workload;
use crate::{cluster_search, compose_rules, rollout, start, volume_origin};

/// What a command asks for. The default brings all enabled services up to date, and starts them.
#[derive(Clone, Debug, Default)]
pub struct ApplyOptions {
    /// The services, and what happens to their containers.
    pub release: ReleaseOptions,
    /// What the flags say about images on nodes. On a laptop, the caller provides the images.
    pub images: ImagePolicy,
    /// Whether the services that the named ones depend on are left alone.
    pub skips_dependencies: bool,
    /// Whether orphans get no warning.
    pub ignores_orphans: bool,
    /// The files with variables that the user names.
    pub env_files: Vec<PathBuf>,
    /// Whether a volume whose definition has changed is replaced without a question.
    pub replaces_volumes: bool,
    /// Maximum time for the services to become ready, in seconds. 0 for no limit.
    pub wait_timeout_seconds: u32,
}

/// A request that is ready to be sent.
pub struct PreparedApply<'a> {
    session: Session<'a>,
    options: ApplyOptions,
    /// The files. Only the selected services are enabled.
    pub loaded: Loaded,
    /// The client for the project's containers on this engine.
    pub engine: ProjectContainers,
    project: Project,
    graph: ServiceGraph,
    /// The request.
    pub apply: Apply,
    /// The apps from which the request was made.
    apps: Vec<Workload>,
    /// The secrets and configs that its services mount.
    files: Option<GeneratedFiles>,
    /// What the store of the cluster gets just before the request.
    secrets: ProjectSecrets,
    /// A service without a health check for whose health others would wait. These are not in the request.
    unchecked: Option<String>,
}

/// The cluster for a request, and the state of the project before it.
pub struct Connection {
    /// `None` if no cluster runs and the request needs none: in a dry run, or without services.
    found: Option<FoundCluster>,
    /// The containers of the project on all machines.
    known_containers: Vec<KnownContainer>,
    /// Whether the cluster has services of the project, even without containers.
    is_deployed: bool,
    /// The networks and volumes of this engine. `None` for a cluster on other machines.
    present: Option<Resources>,
}

impl Connection {
    /// Whether the cluster uses the engine of this command.
    pub fn is_here(&self) -> bool {
        self.present.is_some()
    }

    /// The client of the cluster, if there is one.
    pub fn client(&self) -> Option<&ProjectClient> {
        self.found.as_ref().map(|found| &found.client)
    }
}

impl<'a> PreparedApply<'a> {
    /// Builds and pulls the images of the selected services. No container changes yet, unless the user lets a volume be
    /// replaced.
    ///
    /// # Errors
    /// A service is not valid, or an image cannot be had.
    pub async fn new(
        session: Session<'a>,
        mut loaded: Loaded,
        mut options: ApplyOptions,
        provide_images: impl AsyncFnOnce(&mut reader::Project) -> Result<()>,
    ) -> Result<Self> {
        options.release.named = ReplicaSets::of_files(&loaded.project).expand(&options.release.named);
        select(&mut loaded.project, &options.release.named, !options.skips_dependencies);
        if loaded.project.services.is_empty() && !session.has_all_resources {
            return Err(ClientError::new("no service selected"));
        }
        compose_rules::check(&loaded.project)?;
        let project = Project::of_compose(loaded.project.name.clone(), &loaded.project.folder);
        let engine = ProjectContainers::connect_for(&project, session.cluster).await?;
        let containers = engine.list().await?;
        let running = finder(session, &project, &containers).running().await?;
        let target = running.as_ref().map(|found| &found.cluster.target);
        if target.is_none_or(cluster_search::uses_this_engine) {
            prerequisites::check_shared(&loaded.project, &containers)?;
        }
        let for_images = Definitions::of_compose(loaded.clone()).with_images(options.images.clone());
        let nodes = Box::pin(for_images.choose_images(target, session.is_dry_run, session.reporter)).await?;
        let chosen = nodes.as_ref().map(|nodes| &nodes.images);
        if nodes.is_none() {
            Box::pin(provide_images(&mut loaded.project)).await?;
        }
        if target.is_none_or(cluster_search::uses_this_engine) {
            Box::pin(replace_volumes(session, &engine, &loaded.project, options.replaces_volumes)).await?;
        }
        let unchecked = if options.release.goal == Goal::Created || session.is_dry_run {
            None
        } else {
            Box::pin(prerequisites::without_unchecked(&mut loaded, chosen, session.reporter)).await?
        };
        options.release.acts_as_compose = true;
        options.release.fits_machine = running.as_ref().is_none_or(|found| found.cluster.own.is_some());
        options.release.labels.extend(file_labels(&options.env_files, &loaded));
        let mut files = None;
        let (apps, secrets) = if session.is_dry_run {
            (Box::pin(release::preview_apps(&loaded.project, chosen)).await?, ProjectSecrets::default())
        } else {
            let definitions = Definitions::of_compose(loaded.clone());
            files = definitions.hold_files();
            Box::pin(definitions.into_apps_on(target, nodes, session.reporter)).await?
        };
        let apply = Box::pin(release::assemble(&loaded, apps.clone(), &options.release)).await?;
        let graph = ServiceGraph::of_project(&loaded.project);
        Ok(Self { session, options, loaded, engine, project, graph, apply, apps, files, secrets, unchecked })
    }

    /// Sends the request, and reports the progress until the release has reached its goal.
    ///
    /// # Errors
    /// No cluster can be had, it refuses, or the release fails.
    pub async fn run(&self) -> Result<()> {
        let (connection, lock) = Box::pin(self.connect()).await?;
        Box::pin(self.send(&connection, lock)).await?.await
    }

    /// Takes the project's lock, finds or starts its cluster, and deals with what the cluster does not own.
    ///
    /// # Errors
    /// The engine does not answer, or no cluster can be had.
    pub async fn connect(&self) -> Result<(Connection, Option<ProjectLock>)> {
        let session = self.session;
        let graph = &self.graph;
        let lock = finder(session, &self.project, &[]).lock().await?;
        let (containers, present) = tokio::try_join!(self.engine.list(), self.engine.resources())?;
        let found = Box::pin(self.cluster(&containers)).await?;
        let is_here =
            found.as_ref().is_none_or(|found| cluster_search::uses_this_engine(&found.cluster.target));
        let containers = if is_here { containers } else { Vec::new() };
        for container in containers.iter().filter(|container| container.state() == "paused") {
            let name = &container.name;
            session.reporter.warning(&format!(
                "{name} is paused and will stay paused unless it is replaced; use `unpause` to resume it"
            ));
        }
        let status = match &found {
            Some(found) => found.client.status().await?,
            None => None,
        };
        let is_shared = found.as_ref().is_some_and(|found| found.cluster.own.is_none());
        let known_containers =
            KnownContainer::list(&containers, if is_shared { status.as_ref() } else { None });
        let unowned = containers.iter().filter(|container| !container.is_owned_by(status.as_ref())).collect();
        self.handle_orphans(
            &known_containers,
            UnownedContainers { session, engine: &self.engine, graph, containers: unowned },
        )
        .await?;
        if session.has_all_resources {
            resources::create_unused(session, &self.engine, &self.loaded.project, &present).await?;
        }
        let present = if is_here { Some(present) } else { None };
        let is_deployed = status.is_some_and(|status| {
            status.services.values().any(|service| !service.is_one_off) || !status.removed.is_empty()
        });
        Ok((Connection { found, known_containers, is_deployed, present }, lock))
    }

    /// Keeps a one-off task from replacing the secrets of services that are deployed.
    pub(super) async fn spare_deployed_secrets(&mut self, connection: &Connection) -> Result<()> {
        match connection.client() {
            Some(client) if connection.is_deployed => {
                self.secrets.keep_only_new(client.services(), self.session.reporter).await
            }
            _ => Ok(()),
        }
    }

    /// Sends the request, and releases the lock. The result reports the progress until the release has reached its goal.
    ///
    /// # Errors
    /// The cluster refuses. The result fails if the release does.
    pub async fn send<'b>(
        &'b self,
        connection: &'b Connection,
        lock: Option<ProjectLock>,
    ) -> Result<LocalBoxFuture<'b, Result<()>>> {
        let Some(client) = connection.client() else {
            let services = self.loaded.project.services.keys();
            let actions = services.map(|name| (name.clone(), ServiceAction::Create)).collect();
            follow::report(self.session, self.steps(&actions, connection).finish());
            return Ok(Box::pin(std::future::ready(Ok(()))));
        };
        let mut follower = Follower::new(self.session, client, &self.engine, &self.graph);
        let release = PreparedRelease {
            apply: self.apply.clone(),
            apps: &self.apps,
            files: &self.loaded.project,
            secrets: &self.secrets,
        };
        let sent = Box::pin(release.send(client, self.session.is_dry_run, self.session.reporter)).await?;
        follower.receipt = sent.planned.receipt;
        drop(lock);
        if connection.found.as_ref().is_some_and(|found| found.cluster.own.is_some()) {
            self.note_local_ports(&follower.receipt.actions);
        }
        follower.steps = self.steps(&follower.receipt.actions, connection);
        let following = async move {
            let verdict = follower.verdict().await?;
            follower.conclude(verdict, self.apply.goal == Goal::Healthy).await?;
            self.report_dependencies(client).await
        };
        Ok(Box::pin(follow::within(self.options.wait_timeout_seconds, Box::pin(following))))
    }

    /// Stops services of the project, as a foreground `up` does at its end.
    ///
    /// # Errors
    /// The cluster or the engine refuses.
    pub async fn stop(&self, services: &BTreeSet<String>, timeout: Option<u32>) -> Result<()> {
        let files = &self.loaded.project;
        ExistingProject::find(self.session, files.name.clone(), Some(files.clone()))
            .await?
            .stop(services, timeout)
            .await
    }

    /// Says that the ports of new services do not answer on all addresses, as they would with Docker Compose.
    fn note_local_ports(&self, actions: &BTreeMap<String, ServiceAction>) {
        let services = self.loaded.project.services.iter();
        let new = services.filter(|(name, _)| actions.get(*name) == Some(&ServiceAction::Create));
        let mut ports = new.flat_map(|(_, service)| &service.networking.ports);
        if ports.any(|port| port.host_ip.is_none()) {
            self.session.observer.event(Event::LocalPorts);
        }
    }

    /// Reports the dependencies that are not ready although the release has succeeded.
    async fn report_dependencies(&self, client: &ProjectClient) -> Result<()> {
        if let Some(service) = &self.unchecked {
            return Err(prerequisites::unchecked_error(&self.engine, service).await);
        }
        if !prerequisites::optional(&self.loaded.project).is_empty()
            && let Some(status) = client.status().await?
        {
            let failures = prerequisites::optional_failures(&self.loaded.project, &status);
            for text in &failures {
                self.session.reporter.warning(text);
            }
        }
        Ok(())
    }

    /// The cluster for the request. `None` if there is none and nothing would need one.
    async fn cluster(&self, containers: &[ServiceContainer]) -> Result<Option<FoundCluster>> {
        let session = self.session;
        let finder = finder(session, &self.project, containers);
        if session.is_dry_run || self.apply.services.is_empty() {
            return finder.running().await;
        }
        let definitions = Definitions::of_compose(self.loaded.clone());
        if containers.is_empty() {
            volume_origin::take_over(&definitions, session.reporter).await?;
        }
        let found = Box::pin(finder.find_or_start(&self.apps)).await?;
        Box::pin(start::take_over(&found.cluster, &definitions, session.cluster, session.reporter)).await?;
        if let Some(files) = &self.files {
            files.keep_for(&found.cluster.target)?;
        }
        Ok(Some(found))
    }

    /// Warns of orphans: containers of services that the files no longer have, and ended one-off containers. With
    /// `--remove-orphans`, removes those that the cluster does not own instead; the release removes the others.
    async fn handle_orphans(
        &self,
        known_containers: &[KnownContainer],
        mut unowned: UnownedContainers<'_>,
    ) -> Result<()> {
        let files = &self.loaded.project;
        // The release itself removes the replicas that an enabled service no longer has.
        let is_defined =
            |service: &String| files.enables(service) || files.disabled_services.contains_key(service);
        let orphans = known_containers.iter().filter(|container| {
            if container.is_one_off { !container.is_running } else { !is_defined(&container.service) }
        });
        let names: Vec<&str> = orphans.map(|container| container.name.as_str()).collect();
        if self.options.release.removes_orphans {
            unowned.containers.retain(|container| names.contains(&container.name.as_str()));
            let stop = ContainerChange::Stop(self.apply.stop_timeout_seconds);
            return unowned.end(&[stop, ContainerChange::Remove { with_volumes: false }]).await;
        }
        if !names.is_empty() && !self.options.ignores_orphans {
            self.session.reporter.warning(&format!(
                "Found orphan containers ({}) for this project. No service in the compose files needs \
                 them; use --remove-orphans to remove them",
                names.join(", ")
            ));
        }
        Ok(())
    }

    /// The progress lines that follow from what the cluster does.
    fn steps(&self, actions: &BTreeMap<String, ServiceAction>, connection: &Connection) -> Steps {
        let graph = &self.graph;
        let before = &connection.known_containers;
        let present = connection.present.as_ref();
        let files = &self.loaded.project;
        let mut steps = Steps::default();
        let OwnResources { networks, volumes } =
            release::resources_of(files, files.services.values().filter(|service| service.replicas > 0));
        let networks = networks.into_keys().map(|name| (ResourceKind::Network, name));
        for resource in networks.chain(volumes.into_keys().map(|name| (ResourceKind::Volume, name))) {
            if present.is_some_and(|present| !present.contains_key(&resource)) {
                steps.add_resource(resource.0, &resource.1, &CREATE);
            }
        }
        let starts = self.apply.goal != Goal::Created;
        for name in graph.layers(actions.keys().cloned().collect()).into_iter().flatten() {
            if self
                .apply
                .services
                .iter()
                .flat_map(|service| &service.one_off)
                .any(|one_off| one_off.name == name)
            {
                steps.add(&name, &name, &CREATE);
                continue;
            }
            let definition =
                self.apply.services.iter().find(|service| release::service_name(service) == name);
            let identity = definition.map(|service| service.identity.clone()).unwrap_or_default();
            let kept = KeptContainer { identity, ..KeptContainer::default() };
            let service = files.services.get(&name);
            let given = service.and_then(|service| service.container_name.as_deref());
            let numbers = 1..=service.map_or(0, |service| service.replicas);
            let names: Vec<String> =
                numbers.map(|number| kept.name(&files.name, &name, given, number)).collect();
            steps.add_applied(&name, actions[&name], &names, before, starts);
        }
        if starts {
            steps.add_waits(graph, self.apply.goal == Goal::Healthy);
        }
        steps
    }
}

/// Compose's labels with the files of the project.
fn file_labels(env_files: &[PathBuf], loaded: &Loaded) -> BTreeMap<String, String> {
    let absolute = |path| std::path::absolute(path).unwrap_or_else(|_| PathBuf::clone(path));
    let env_files: Vec<String> = env_files.iter().map(|path| absolute(path).display().to_string()).collect();
    let labels = [
        (compose_labels::CONFIG_FILES, rollout::config_files(loaded)),
        (compose_labels::ENVIRONMENT_FILE, env_files.join(",")),
    ];
    labels
        .into_iter()
        .filter(|(_, paths)| !paths.is_empty())
        .map(|(label, paths)| (label.to_owned(), paths))
        .collect()
}

/// Removes the volumes whose definitions have changed, with the services that mount them, if the user agrees.
async fn replace_volumes(
    session: Session<'_>,
    engine: &ProjectContainers,
    files: &reader::Project,
    is_confirmed: bool,
) -> Result<()> {
    if !is_confirmed && !session.observer.can_ask() {
        return Ok(());
    }
    let mut volumes = BTreeSet::new();
    for (name, key) in release::resources_of(files, files.services.values()).volumes {
        let question =
            format!("The volume {name} was created with different settings. Recreate it and lose its data?");
        if engine.has_outdated_volume(&files.volumes[&key]).await?
            && (is_confirmed || session.observer.confirm(&question))
        {
            volumes.insert(name);
        }
    }
    if volumes.is_empty() {
        return Ok(());
    }
    let users = files.services.iter().filter(|(_, service)| {
        release::resources_of(files, [*service]).volumes.keys().any(|name| volumes.contains(name))
    });
    let services: BTreeSet<String> = users.map(|(name, _)| name.clone()).collect();
    let existing = ExistingProject::find(session, files.name.clone(), Some(files.clone())).await?;
    let removal = Removal { services: Some(services.clone()), ..Removal::default() };
    existing.carry_out(&ProjectChange::Remove(removal), |_| [STOP, REMOVE].concat()).await?;
    existing
        .unowned(&services)
        .end(&[ContainerChange::Stop(None), ContainerChange::Remove { with_volumes: false }])
        .await?;
    let volumes = volumes.into_iter().map(|name| (ResourceKind::Volume, name)).collect();
    resources::remove(session, engine, &volumes).await
}
