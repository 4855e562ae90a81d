//! The project of a test.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesita_api::faults::{Fault, LinkPeer};
use mesita_api::projects::{Goal, ProjectChange, ProjectStatus, Recreate};
use mesita_project::containers::ProjectContainers;

use super::checkpoint::{self, RestoreScope, SaveOptions};
use super::command::Command;
use super::definitions::TestDefinitions;
use super::deployment::Deployment;
use super::error::ProjectError;
use super::faults::{self, Link, Outage};
use super::health::has_completed;
use super::jobs::declared_jobs;
use super::ownership::OwnedProject;
use super::readiness::VolumeContent;
use super::remote::{remove_containers, selection};
use super::service::Service;

/// A compose project that runs for one test, with a name, ports, networks and volumes of its own.
///
/// Dropping it removes all of that, and blocks meanwhile. If a panic drops it, it first prints its [report](Project::report).
#[must_use = "dropping a project removes it"]
pub struct Project {
    deployment: SharedDeployment,
    pub(super) ownership: OwnedProject,
    warnings: Vec<String>,
    /// The definitions at each checkpoint, by its directory. They have the numbers of replicas at that time.
    saved: Mutex<BTreeMap<PathBuf, Arc<TestDefinitions>>>,
    /// Locked during a checkpoint or a reset. It keeps its value if that fails, or if the test drops its future.
    unfinished: tokio::sync::Mutex<Option<UnfinishedWork>>,
    /// Keeps the cluster running. It must be dropped after `ownership`.
    cluster: Option<Arc<dyn Send + Sync>>,
}

/// An operation that stops services, and has not started them again.
enum UnfinishedWork {
    /// These services ran before it.
    Checkpoint(BTreeSet<String>),
    Reset,
}

/// Tells the handles of services when their project ends.
struct SharedDeployment(Arc<Deployment>);

/// The saved volumes of a [`Project`]. Its files are removed with that project.
#[derive(Clone, Debug)]
pub struct Checkpoint {
    directory: PathBuf,
}

impl Project {
    pub(super) fn new(deployment: Deployment, ownership: OwnedProject, warnings: Vec<String>) -> Self {
        Self {
            deployment: SharedDeployment(Arc::new(deployment)),
            ownership,
            warnings,
            saved: Mutex::default(),
            unfinished: tokio::sync::Mutex::default(),
            cluster: None,
        }
    }

    /// Keeps a value for as long as the project exists.
    #[doc(hidden)]
    pub fn keeping(self, cluster: Arc<dyn Send + Sync>) -> Self {
        Self { cluster: Some(cluster), ..self }
    }

    pub(super) fn definitions(&self) -> Arc<TestDefinitions> {
        self.deployment.0.definitions()
    }

    /// A test must not change the faults or the data that an exploration controls.
    fn check_owned(&self, method: &str) -> Result<(), ProjectError> {
        if self.ownership.is_borrowed {
            return Err(ProjectError::Invalid(format!(
                "`{method}` would disturb the exploration of this project; leave this test out of the command of `mesita fault explore`"
            )));
        }
        Ok(())
    }

    /// The name that the project has in the cluster and in the engine: that of the files, with a random ending.
    #[must_use]
    pub fn name(&self) -> &str {
        self.deployment.0.remote.name()
    }

    /// How the project differs from its files in ways that its programs may notice, such as a fixed address that it lost.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// All services, in the order of their names. Each replica of a service with templates counts as one.
    #[must_use]
    pub fn services(&self) -> Vec<Service> {
        let definitions = self.deployment.0.definitions();
        let names = definitions.loaded.project.services.keys();
        names.map(|name| Service::new(Arc::clone(&self.deployment.0), name)).collect()
    }

    /// The services with templates, whose replicas [`Project::services`] lists.
    #[doc(hidden)]
    #[must_use]
    pub fn replica_sets(&self) -> Vec<Service> {
        let definitions = self.deployment.0.definitions();
        let sets =
            definitions.replicas.names().map(|name| Service::new(Arc::clone(&self.deployment.0), name));
        sets.filter(|set| set.check_defined().is_ok()).collect()
    }

    /// A service, by its name in the files. A replica of a service with templates also has a name of its own, such as `db-2`.
    ///
    /// # Errors
    /// The project has no such service.
    pub fn service(&self, name: &str) -> Result<Service, ProjectError> {
        let service = Service::new(Arc::clone(&self.deployment.0), name);
        service.check_defined()?;
        Ok(service)
    }

    /// The network between two services. With the same name twice, it is the one among the replicas of a service.
    ///
    /// An end can also be a replica (`db#2`), all other containers (`@all`), the test itself (`@test`) or an outside host
    /// (`@example.com`). With a port, as in `db:5432`, the other ports keep working.
    ///
    /// # Errors
    /// An end is malformed, or the project has no such service.
    pub fn link(&self, from: &str, to: &str) -> Result<Link, ProjectError> {
        self.check_owned("link")?;
        let link = Link::new(&self.deployment.0.remote.target, self.name(), from, to);
        for end in link.fault.ends().map_err(|error| ProjectError::Invalid(error.to_string()))? {
            if let LinkPeer::Service(name, _) = end.peer {
                self.service(name)?;
            }
        }
        Ok(link)
    }

    /// Cuts a service, or a replica such as `db#2`, off from all other containers. The test still reaches it.
    ///
    /// # Errors
    /// As [`Project::link`] and [`Link::cut`].
    pub async fn isolate(&self, service: &str) -> Result<Outage, ProjectError> {
        self.link(service, "@all")?.cut().await
    }

    /// Takes all free space of a volume, so that writes fail with "no space left on device".
    ///
    /// # Errors
    /// The project has no such volume, or it is not a `tmpfs` of at most 1 GiB.
    pub async fn fill(&self, volume: &str) -> Result<Outage, ProjectError> {
        self.check_owned("fill")?;
        let fault = Fault::FullVolume { project: self.name().to_owned(), volume: volume.to_owned() };
        Outage::begin(&self.deployment.0.remote.target, fault).await
    }

    /// Ends the faults of the project's links, and brings back the lost agents of its cluster.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn heal(&self) -> Result<(), ProjectError> {
        // All faults of an explored copy belong to its exploration.
        if self.ownership.is_borrowed {
            return Ok(());
        }
        faults::heal_project(&self.deployment.0.remote.target, self.name()).await
    }

    /// Waits until each service runs and is healthy, or has completed.
    ///
    /// It starts again what [`Service::kill`] or [`Service::signal`] has ended, even without a restart policy, and
    /// leaves the other replicas alone. It leaves out the services that [`Service::stop`] has stopped. A health
    /// check notices a broken link only after its `retries`. It also starts what a failed or cancelled [`Project::checkpoint`]
    /// has left stopped.
    ///
    /// # Errors
    /// The time is over, a service has failed by itself and has no restart policy, or the last reset has not succeeded.
    pub async fn wait_healthy(&self, timeout: Duration) -> Result<(), ProjectError> {
        let finishing = async { self.finish(&mut *self.unfinished.lock().await).await };
        self.deployment.0.remote.within(timeout, "the end of a checkpoint or a reset", finishing).await?;
        self.deployment.0.wait_healthy(timeout).await
    }

    /// Starts the services of an unfinished checkpoint. The volumes of an unfinished reset may have any content, so that is an error.
    async fn finish(&self, unfinished: &mut Option<UnfinishedWork>) -> Result<(), ProjectError> {
        match unfinished {
            None => return Ok(()),
            Some(UnfinishedWork::Checkpoint(services)) => {
                let start = ProjectChange::Start(selection(services.clone(), Goal::Healthy));
                self.deployment.0.release("the start after an unfinished checkpoint", start).await?;
            }
            Some(UnfinishedWork::Reset) => {
                let problem = "a reset has failed or was cancelled, so services may be down and volumes incomplete; call `reset` again";
                return Err(ProjectError::Invalid(problem.to_owned()));
            }
        }
        *unfinished = None;
        Ok(())
    }

    /// Gives services new containers, on the present volumes. Returns when they are healthy.
    pub(super) async fn replace_containers(&self, services: &BTreeSet<String>) -> Result<(), ProjectError> {
        let deployment = &self.deployment.0;
        let remote = &deployment.remote;
        let replacing = async {
            let mut scales = BTreeMap::new();
            for (name, service) in remote.status().await?.services {
                if services.contains(&name) {
                    scales.insert(name, service.scale);
                }
            }
            remote.kill(services.clone()).await?;
            remove_containers(&remote.engine, |container| services.contains(&container.service)).await?;
            remote.release(ProjectChange::Apply(deployment.scaled(&scales, Goal::Healthy))).await
        };
        remote.within(deployment.timeout, "new containers", replacing).await
    }

    /// The health check of a service, if it has one.
    pub(super) fn health_check(&self, service: &str) -> Option<Command> {
        self.deployment.0.definitions().health_check(service)
    }

    /// The project in the engine.
    pub(super) fn containers(&self) -> &ProjectContainers {
        &self.deployment.0.remote.engine
    }

    /// The services with their tasks.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn status(&self) -> Result<ProjectStatus, ProjectError> {
        self.deployment.0.remote.status().await
    }

    /// The state of each service with its reasons, the active faults, and the last lines of each container.
    pub async fn report(&self) -> String {
        self.deployment.0.remote.report().await
    }

    /// Saves all volumes. For that, it heals the faults, stops the services that can write to a volume, so that they save what
    /// they have in memory, and kills the others. It returns when all are healthy again.
    ///
    /// It first waits for the jobs that seed data, and warns of data that is not in a volume of the project.
    ///
    /// A database without a health check counts as healthy while it still creates its files. Wait for it first.
    ///
    /// # Errors
    /// A job has failed, the disk is full, or a service does not become healthy again.
    pub async fn checkpoint(&self) -> Result<Checkpoint, ProjectError> {
        self.check_owned("checkpoint")?;
        let Deployment { remote, timeout, reporter, .. } = &*self.deployment.0;
        let directory =
            self.ownership.record.directory.join(format!("checkpoint-{:016x}", rand::random::<u64>()));
        let definitions = self.deployment.0.definitions();
        let jobs = declared_jobs(&definitions.loaded.project);
        let options = SaveOptions { jobs, timeout: *timeout, reporter: &**reporter };
        let mut unfinished = self.unfinished.lock().await;
        self.finish(&mut unfinished).await?;
        let mut running = remote.status().await?.services;
        running.retain(|_, service| !service.is_one_off && !service.is_stopped && !has_completed(service));
        *unfinished = Some(UnfinishedWork::Checkpoint(running.keys().cloned().collect()));
        let saved = Box::pin(checkpoint::save_in(remote, &directory, &options, std::future::pending())).await;
        let has_stopped_none = |now: ProjectStatus| {
            !now.services.iter().any(|(name, service)| service.is_stopped && running.contains_key(name))
        };
        if saved.is_ok() || remote.status().await.is_ok_and(has_stopped_none) {
            *unfinished = None;
        }
        saved?;
        let restored = TestDefinitions::clone(&definitions).for_volumes(VolumeContent::Restored);
        self.saved().insert(directory.clone(), Arc::new(restored));
        Ok(Checkpoint { directory })
    }

    /// Returns to a checkpoint: heals the faults, gives the volumes exactly their saved content, and runs the services that
    /// ran then in new containers, as many as then. It returns when they are healthy. Addresses stay the same, logs begin
    /// anew, and services that had completed do not run again.
    ///
    /// # Errors
    /// The checkpoint is of another project, or a service does not become healthy.
    pub async fn reset(&self, checkpoint: &Checkpoint) -> Result<(), ProjectError> {
        self.restore(checkpoint, RestoreScope::All, Goal::Healthy).await
    }

    /// A quicker [`Project::reset`] that replaces only the containers with volumes. The other services keep running, with what
    /// they have in memory, so they must cope with the loss of their connections.
    ///
    /// # Errors
    /// As [`Project::reset`].
    pub async fn reset_volumes(&self, checkpoint: &Checkpoint) -> Result<(), ProjectError> {
        // A service that crashes meanwhile may come back through its restart policy, so it must not fail the release.
        self.restore(checkpoint, RestoreScope::OnlyNeeded, Goal::Started).await?;
        self.wait_healthy(self.deployment.0.timeout).await
    }

    async fn restore(
        &self,
        checkpoint: &Checkpoint,
        scope: RestoreScope,
        goal: Goal,
    ) -> Result<(), ProjectError> {
        let deployment = &self.deployment.0;
        let remote = &self.deployment.0.remote;
        let Some(definitions) = self.saved().get(&checkpoint.directory).cloned() else {
            return Err(ProjectError::Invalid(format!("the checkpoint is not one of {}", self.name())));
        };
        let mut unfinished = self.unfinished.lock().await;
        *unfinished = Some(UnfinishedWork::Reset);
        deployment.set_definitions(definitions);
        let resetting = async {
            let services = checkpoint::restore_volumes(remote, &checkpoint.directory, scope).await?;
            // New containers get the pace of health checks that suits restored volumes.
            let recreate =
                |name: &str| if services.kept.contains(name) { Recreate::Never } else { Recreate::IfChanged };
            for (index, stage) in services.stages.iter().enumerate() {
                let is_last = index + 1 == services.stages.len();
                let goal = if is_last { goal } else { Goal::Healthy };
                let apply = deployment.definitions().scaled(stage, goal, recreate);
                remote.release(ProjectChange::Apply(apply)).await?;
            }
            Ok(())
        };
        remote.within(deployment.timeout, "the reset", resetting).await?;
        *unfinished = None;
        Ok(())
    }

    fn saved(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Arc<TestDefinitions>>> {
        self.saved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the project, as dropping it does, but without blocking.
    ///
    /// # Errors
    /// Something cannot be removed.
    pub async fn down(self) -> Result<(), ProjectError> {
        drop(self.deployment);
        let removed = self.ownership.end().await;
        // The last project stops its cluster, and that blocks.
        tokio::task::spawn_blocking(move || drop(self.cluster)).await.map_err(ProjectError::of_request)?;
        removed
    }
}

impl fmt::Debug for Project {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Project").field(&self.name()).finish()
    }
}

impl Drop for SharedDeployment {
    fn drop(&mut self) {
        self.0.is_removed.store(true, Ordering::Release);
    }
}
