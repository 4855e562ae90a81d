//! The handle to a test's isolated project.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesita_api::faults::{Fault, LinkPeer};
use mesita_api::projects::{Goal, ProjectChange, ProjectStatus, Recreate};
use mesita_project::containers::ProjectContainers;
use mesita_project::test_images::TestImages;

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

/// A Compose project that runs for a single test, with its own name, ports, networks and volumes.
///
/// Dropping the project removes all of these, and blocks until they are gone. If it is dropped during a panic, it first
/// prints its [report](Project::report).
#[must_use = "dropping a project removes it"]
pub struct Project {
    deployment: SharedDeployment,
    pub(super) ownership: OwnedProject,
    /// The images that were built for it. Empty if an exploration owns the project.
    pub(super) images: TestImages,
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

/// A snapshot of a [`Project`]'s volumes. Its files are removed along with the project.
#[derive(Clone, Debug)]
pub struct Checkpoint {
    directory: PathBuf,
}

impl Project {
    pub(super) fn new(
        deployment: Deployment,
        ownership: OwnedProject,
        images: TestImages,
        warnings: Vec<String>,
    ) -> Self {
        Self {
            deployment: SharedDeployment(Arc::new(deployment)),
            ownership,
            images,
            warnings,
            saved: Mutex::default(),
            unfinished: tokio::sync::Mutex::default(),
            cluster: None,
        }
    }

    /// Keeps `cluster` alive for as long as the project exists.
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
                "`{method}` would interfere with the exploration of this project; exclude this test from \
                 the command that `mesita fault explore` runs"
            )));
        }
        Ok(())
    }

    /// Returns the project's name in the cluster and in Docker: the name from the Compose files, with a random suffix.
    #[must_use]
    pub fn name(&self) -> &str {
        self.deployment.0.remote.name()
    }

    /// Returns warnings about differences from the Compose files that the services may notice, such as a static address
    /// that was removed.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns all services, sorted by name. Each replica of a service with templates is listed as a separate service.
    #[must_use]
    pub fn services(&self) -> Vec<Service> {
        let definitions = self.deployment.0.definitions();
        let names = definitions.loaded.project.services.keys();
        names.map(|name| Service::new(Arc::clone(&self.deployment.0), name)).collect()
    }

    /// Returns the services with templates, whose replicas are listed by [`Project::services`].
    #[doc(hidden)]
    #[must_use]
    pub fn replica_sets(&self) -> Vec<Service> {
        let definitions = self.deployment.0.definitions();
        let sets =
            definitions.replicas.names().map(|name| Service::new(Arc::clone(&self.deployment.0), name));
        sets.filter(|set| set.check_defined().is_ok()).collect()
    }

    /// Returns the service with this name in the Compose files. Each replica of a service with templates also has its
    /// own name, such as `db-2`.
    ///
    /// # Errors
    /// Returns an error if the project has no such service.
    pub fn service(&self, name: &str) -> Result<Service, ProjectError> {
        let service = Service::new(Arc::clone(&self.deployment.0), name);
        service.check_defined()?;
        Ok(service)
    }

    /// Returns the network link between two services. Pass the same name twice for the link between a service's
    /// replicas.
    ///
    /// An endpoint can also be a replica (`db#2`), all other containers (`@all`), the test itself (`@test`) or an
    /// external host (`@example.com`). If it includes a port, as in `db:5432`, other ports are not affected.
    ///
    /// # Errors
    /// Returns an error if an endpoint is malformed, or if the project has no such service.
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

    /// Disconnects a service, or a replica such as `db#2`, from all other containers. The test can still reach it.
    ///
    /// # Errors
    /// See [`Project::link`] and [`Link::cut`].
    pub async fn isolate(&self, service: &str) -> Result<Outage, ProjectError> {
        self.link(service, "@all")?.cut().await
    }

    /// Fills a volume, so that writes fail with "no space left on device".
    ///
    /// # Errors
    /// Returns an error if the volume does not exist, or is not a `tmpfs` of at most 1 GiB.
    pub async fn fill(&self, volume: &str) -> Result<Outage, ProjectError> {
        self.check_owned("fill")?;
        let fault = Fault::FullVolume { project: self.name().to_owned(), volume: volume.to_owned() };
        Outage::begin(&self.deployment.0.remote.target, fault).await
    }

    /// Heals all faults on the project's links, and brings back the cluster's lost agents.
    ///
    /// # Errors
    /// Returns an error if the cluster does not respond.
    pub async fn heal(&self) -> Result<(), ProjectError> {
        // All faults of an explored copy belong to its exploration.
        if self.ownership.is_borrowed {
            return Ok(());
        }
        faults::heal_project(&self.deployment.0.remote.target, self.name()).await
    }

    /// Waits until every service is running and healthy, or has completed.
    ///
    /// Containers terminated by [`Service::kill`] or [`Service::signal`] are restarted, even without a restart policy;
    /// other replicas are not affected. Services left stopped by a failed or canceled [`Project::checkpoint`] are also
    /// started. Services stopped with [`Service::stop`] are ignored.
    ///
    /// Note that a health check only detects a broken link after its `retries` are exhausted.
    ///
    /// # Errors
    /// Returns an error if the timeout expires, a service without a restart policy has failed on its own, or the last
    /// reset did not succeed.
    pub async fn wait_healthy(&self, timeout: Duration) -> Result<(), ProjectError> {
        let finishing = async { self.finish(&mut *self.unfinished.lock().await).await };
        self.deployment.0.remote.within(timeout, "a checkpoint or reset to finish", finishing).await?;
        self.deployment.0.wait_healthy(timeout).await
    }

    /// Starts the services of an unfinished checkpoint. The volumes of an unfinished reset may have any content, so that is an error.
    async fn finish(&self, unfinished: &mut Option<UnfinishedWork>) -> Result<(), ProjectError> {
        match unfinished {
            None => return Ok(()),
            Some(UnfinishedWork::Checkpoint(services)) => {
                let start = ProjectChange::Start(selection(services.clone(), Goal::Healthy));
                self.deployment
                    .0
                    .release("the services to restart after an unfinished checkpoint", start)
                    .await?;
            }
            Some(UnfinishedWork::Reset) => {
                let problem = "a reset failed or was canceled, so services may be down and volumes incomplete; call \
                     `reset` again";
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
        remote.within(deployment.timeout, "the new containers to become healthy", replacing).await
    }

    /// The health check of a service, if it has one.
    pub(super) fn health_check(&self, service: &str) -> Option<Command> {
        self.deployment.0.definitions().health_check(service)
    }

    /// The project in the engine.
    pub(super) fn containers(&self) -> &ProjectContainers {
        &self.deployment.0.remote.engine
    }

    /// Returns the status of the services and their tasks.
    ///
    /// # Errors
    /// Returns an error if the cluster does not respond.
    pub async fn status(&self) -> Result<ProjectStatus, ProjectError> {
        self.deployment.0.remote.status().await
    }

    /// Returns a report with the state of each service and the reasons for it, the active faults, and the last log
    /// lines of each container.
    pub async fn report(&self) -> String {
        self.deployment.0.remote.report().await
    }

    /// Saves all volumes as a checkpoint.
    ///
    /// This first waits for the jobs that seed data, and warns about data that is not in one of the project's volumes.
    /// It heals all faults, gracefully stops the services that can write to a volume so that they flush their data, and
    /// kills the others. It returns once all services are healthy again.
    ///
    /// A database without a health check is considered healthy even while it is still creating its files, so wait for
    /// it to be ready first.
    ///
    /// # Errors
    /// Returns an error if a job has failed, the disk is full, or a service does not become healthy again.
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

    /// Restores a checkpoint, and waits until the services are healthy.
    ///
    /// This heals all faults and restores the volumes to exactly their saved contents. The services that were running
    /// at the checkpoint start in new containers, with the same number of replicas as then. Addresses stay the same,
    /// logs start empty, and services that had completed do not run again.
    ///
    /// # Errors
    /// Returns an error if the checkpoint belongs to another project, or if a service does not become healthy.
    pub async fn reset(&self, checkpoint: &Checkpoint) -> Result<(), ProjectError> {
        self.restore(checkpoint, RestoreScope::All, Goal::Healthy).await
    }

    /// A faster version of [`Project::reset`] that only replaces containers with volumes.
    ///
    /// The other services keep running with their in-memory state, so they must be able to handle lost connections.
    ///
    /// # Errors
    /// See [`Project::reset`].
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
            return Err(ProjectError::Invalid(format!(
                "the checkpoint does not belong to project {}",
                self.name()
            )));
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
        remote.within(deployment.timeout, "the reset to finish", resetting).await?;
        *unfinished = None;
        Ok(())
    }

    fn saved(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Arc<TestDefinitions>>> {
        self.saved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the project. This is equivalent to dropping it, but does not block.
    ///
    /// # Errors
    /// Returns an error if part of the project cannot be removed.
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
