//! A project as it exists now: its containers, its cluster, and what its files say if there are any.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use mesita_api::kept_container::KeptContainer;
use mesita_api::projects::{Goal, ProjectChange, ProjectStatus, Selection, ServiceAction};
use mesita_client::local::project::Project;
use mesita_client::services::replica_sets::ReplicaSets;
use mesita_client::{ClientError, Result};
use mesita_compose::reader;
use mesita_node::DirectoryUse;

use super::Session;
use super::follow::Follower;
use super::steps::{Member, RESTART, START, STOP};
use super::unowned::Unowned;
use crate::cluster_finder::{ClusterFinder, FoundCluster};
use crate::containers::{ContainerChange, ProjectContainers, ServiceContainer, ServiceGraph};
use crate::local::project_lock::ProjectLock;
use crate::{cluster_search, leftovers};

/// The subject of a command that needs no files.
pub struct ExistingProject<'a> {
    pub(super) session: Session<'a>,
    pub(super) project: Project,
    pub(super) files: Option<reader::Project>,
    /// The enabled services of the files. Without files, the services that exist.
    pub graph: ServiceGraph,
    replicas: ReplicaSets,
    pub(super) engine: ProjectContainers,
    /// The containers on this engine. Empty if the user names a cluster that does not use it.
    pub(super) containers: Vec<ServiceContainer>,
    /// All containers, also those on other machines.
    pub(super) members: Vec<Member>,
    pub(super) found: Option<FoundCluster>,
    /// `None` if no cluster has the project.
    pub(super) status: Option<ProjectStatus>,
    /// Keeps other commands from starting or ending the cluster.
    pub(super) lock: Option<ProjectLock>,
}

impl<'a> ExistingProject<'a> {
    /// Finds a project by its name.
    ///
    /// # Errors
    /// The engine or the project's cluster does not answer, or its containers belong to another cluster.
    pub async fn find(session: Session<'a>, name: String, files: Option<reader::Project>) -> Result<Self> {
        Self::of(session, name, files, false).await
    }

    /// The result has the lock if it `keeps_lock`.
    pub(super) async fn of(
        session: Session<'a>,
        name: String,
        files: Option<reader::Project>,
        keeps_lock: bool,
    ) -> Result<Self> {
        let engine = ProjectContainers::connect(&name).await?;
        let project = match &files {
            Some(files) => Project::of_compose(name, &files.folder),
            None => Project { name: Some(name), folder: PathBuf::new() },
        };
        let lock = finder(session, &project, &[]).lock().await?;
        let mut containers = engine.list().await?;
        let finder = finder(session, &project, &containers);
        let found =
            if session.is_dry_run { finder.running().await? } else { Box::pin(finder.find()).await? };
        let status = match &found {
            Some(found) => found.client.status().await?,
            None => check_owners(&containers).await.map(|()| None)?,
        };
        if found.as_ref().is_some_and(|found| !cluster_search::uses_this_engine(&found.cluster.target)) {
            containers.clear();
        }
        let is_shared = found.as_ref().is_some_and(|found| found.cluster.own.is_none());
        let members = Member::list(&containers, status.as_ref().filter(|_| is_shared));
        let existing = graph_without_files(&containers, status.as_ref());
        let (graph, replicas) = match &files {
            Some(files) => with_added_replicas(files, &existing.services()),
            None => {
                let replicas = replicas_without_files(&existing, found.as_ref(), &engine.project).await?;
                (existing, replicas)
            }
        };
        let lock = lock.filter(|_| keeps_lock);
        Ok(Self {
            session,
            project,
            files,
            graph,
            replicas,
            engine,
            containers,
            members,
            found,
            status,
            lock,
        })
    }

    /// The named services, or all enabled ones. The name of a service with templates stands for all its replicas.
    pub fn selected(&self, named: &[String]) -> BTreeSet<String> {
        if named.is_empty() {
            self.graph.services()
        } else {
            self.replicas.expand(named).into_iter().collect()
        }
    }

    /// The containers of these services, without those of one-off tasks.
    pub(super) fn members_of(&self, services: &BTreeSet<String>) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.is_one_off && services.contains(&member.service))
    }

    /// Whether the cluster decides what happens to a container.
    pub(super) fn is_owned(&self, container: &ServiceContainer) -> bool {
        container.is_owned_by(self.status.as_ref())
    }

    /// Some of the containers, for changes through the engine.
    pub(super) fn through_engine(&self, is_meant: impl Fn(&ServiceContainer) -> bool) -> Unowned<'_> {
        let containers = self.containers.iter().filter(|container| is_meant(container)).collect();
        Unowned { session: self.session, engine: &self.engine, graph: &self.graph, containers }
    }

    /// The containers of these services that the cluster does not own, without those of one-off tasks.
    pub(super) fn unowned(&self, services: &BTreeSet<String>) -> Unowned<'_> {
        self.through_engine(|one| !one.is_one_off && services.contains(&one.service) && !self.is_owned(one))
    }

    /// Sends a change to the cluster. `None` if no cluster has the project.
    async fn send(&self, change: &ProjectChange) -> Result<Option<Follower<'_>>> {
        let Some(found) = self.found.as_ref().filter(|_| self.status.is_some()) else { return Ok(None) };
        Follower::send(self.session, &found.client, &self.engine, &self.graph, change).await.map(Some)
    }

    /// Expects steps of the cluster's containers that the receipt concerns.
    fn expect(
        &self,
        follower: &mut Follower<'_>,
        steps: impl Fn(ServiceAction, &Member) -> Vec<&'static str>,
    ) {
        for member in &self.members {
            let is_foreign = self.containers.iter().any(|one| one.name == member.name && !self.is_owned(one));
            let key = if member.is_one_off { &member.name } else { &member.service };
            if let Some(action) = follower.receipt.actions.get(key).filter(|_| !is_foreign) {
                follower.steps.add(&member.name, &member.service, &steps(*action, member));
            }
        }
    }

    /// Sends a change, reports the `steps` of each container, and waits for the verdict. Does nothing if no cluster has the project.
    pub(super) async fn carry_out(
        &self,
        change: &ProjectChange,
        steps: impl Fn(&Member) -> Vec<&'static str>,
    ) -> Result<()> {
        let Some(mut follower) = self.send(change).await? else { return Ok(()) };
        self.expect(&mut follower, |_, member| steps(member));
        let verdict = follower.verdict().await?;
        follower.conclude(verdict, false).await
    }

    /// Why there is nothing to start, in Compose's words.
    pub fn nothing_to_start(&self, services: &BTreeSet<String>) -> Option<String> {
        let is_empty = self.members.iter().all(|member| member.is_one_off)
            && self.status.iter().all(|status| status.removed.is_empty());
        match &self.files {
            None if is_empty => Some(format!("no container found for project {:?}", self.project.title())),
            None => services
                .difference(&self.graph.services())
                .next()
                .map(|name| format!("no such service: {name}")),
            Some(files) => {
                let needs_container =
                    |name: &&String| files.services.get(*name).is_some_and(|one| one.replicas > 0);
                let service = services.iter().find(needs_container).filter(|_| is_empty)?;
                Some(format!("service {service:?} has no container to start"))
            }
        }
    }

    /// Stops services, and keeps their containers.
    ///
    /// # Errors
    /// The cluster or the engine refuses, or another command changes the services meanwhile.
    pub async fn stop(&self, services: &BTreeSet<String>, timeout: Option<u32>) -> Result<()> {
        let selection = Selection {
            services: Some(services.clone()),
            stop_timeout_seconds: timeout,
            ..Selection::default()
        };
        self.carry_out(&ProjectChange::Stop(selection), |_| STOP.to_vec()).await?;
        self.unowned(services).end(&[ContainerChange::Stop(timeout)]).await
    }

    /// Starts or restarts services. With `awaits_all`, this also waits until they are healthy.
    ///
    /// # Errors
    /// A service or one that it depends on does not start.
    pub async fn start(
        &self,
        services: &BTreeSet<String>,
        change: ContainerChange<'_>,
        awaits_all: bool,
    ) -> Result<()> {
        self.unowned(services).start(change, awaits_all).await?;
        let goal = if awaits_all { Goal::Healthy } else { Goal::Started };
        let selection = |stop_timeout_seconds| Selection {
            services: Some(services.clone()),
            goal,
            stop_timeout_seconds,
            containers: None,
        };
        let (change, steps) = match change {
            ContainerChange::Restart(timeout) => (ProjectChange::Restart(selection(timeout)), RESTART),
            _ => (ProjectChange::Start(selection(None)), START),
        };
        let Some(mut follower) = self.send(&change).await? else { return Ok(()) };
        self.expect(&mut follower, |action, member| {
            if action == ServiceAction::Keep || member.is_running && steps == START {
                Vec::new()
            } else {
                steps.to_vec()
            }
        });
        for (service, scale) in self.status.iter().flat_map(|status| &status.removed) {
            let defined = self.files.as_ref().and_then(|files| files.services.get(service));
            let given = defined.and_then(|defined| defined.container_name.as_deref());
            for number in (1..=*scale).filter(|_| follower.receipt.actions.contains_key(service)) {
                let name = KeptContainer::default().name(&self.engine.project, service, given, number);
                follower.steps.add(&name, service, &steps);
            }
        }
        follower.steps.add_waits(&self.graph, awaits_all);
        let verdict = follower.verdict().await?;
        follower.conclude(verdict, awaits_all).await
    }
}

/// The search for the cluster of a project.
pub(super) fn finder<'a>(
    session: Session<'a>,
    project: &'a Project,
    containers: &'a [ServiceContainer],
) -> ClusterFinder<'a> {
    ClusterFinder {
        project,
        containers,
        options: session.cluster,
        settings: session.settings,
        reporter: session.reporter,
    }
}

fn graph_without_files(containers: &[ServiceContainer], status: Option<&ProjectStatus>) -> ServiceGraph {
    let mut graph = ServiceGraph::of_containers(containers);
    let services = status.iter().flat_map(|status| &status.services);
    services.filter(|(_, service)| !service.is_one_off).for_each(|(name, _)| graph.add(name));
    status.iter().flat_map(|status| status.removed.keys()).for_each(|name| graph.add(name));
    graph
}

/// The services of the files and their replicas, with those among the `existing` ones that `scale` has added.
fn with_added_replicas(files: &reader::Project, existing: &BTreeSet<String>) -> (ServiceGraph, ReplicaSets) {
    let mut graph = ServiceGraph::of_project(files);
    existing.iter().filter(|name| files.enables(name)).for_each(|name| graph.add(name));
    (graph, ReplicaSets::of_files_and_names(files, existing.iter().map(String::as_str)))
}

/// Only the cluster can tell the replica `db-1` from a plain service of that name.
async fn replicas_without_files(
    graph: &ServiceGraph,
    found: Option<&FoundCluster>,
    project: &str,
) -> Result<ReplicaSets> {
    let numbered = ReplicaSets::of_names(graph.services().iter().map(String::as_str));
    match found {
        Some(found) if numbered.names().next().is_some() => {
            ReplicaSets::of_cluster(found.client.services(), project).await
        }
        _ => Ok(ReplicaSets::default()),
    }
}

/// Refuses containers of a node that runs, but that this command has not found. The node would undo each change.
async fn check_owners(containers: &[ServiceContainer]) -> Result<()> {
    let directories: BTreeSet<&Path> = containers.iter().filter_map(ServiceContainer::data_dir).collect();
    for directory in directories.into_iter().filter(|directory| directory.exists()) {
        if matches!(leftovers::check_use(directory.to_owned()).await?, DirectoryUse::Running) {
            let problem = format!(
                "the containers belong to the cluster with the data directory {}",
                directory.display()
            );
            return Err(ClientError::new(problem).hint("set MESITA_ADDR to the address of that cluster"));
        }
    }
    Ok(())
}
