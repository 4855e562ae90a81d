//! State shared between a project and its service handles.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesita_api::projects::{Apply, Goal, ProjectChange, ProjectStatus, Recreate};
use mesita_client::Reporter;
use mesita_client::services::faults::FaultClient;
use mesita_docker::containerizer::is_cut_off;
use mesita_project::isolation::network_owner;

use super::addresses::Forwarder;
use super::definitions::TestDefinitions;
use super::error::ProjectError;
use super::health::{self, HealthStep};
use super::ownership::OwnedProject;
use super::remote::{RemoteProject, selection};

/// Interval between two questions for the state of a project. The cluster answers from memory.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The number of these questions after which a service that has crashed gets another try.
const POLLS_PER_RETRY: u64 = 50;

/// A project that a test has deployed.
pub(super) struct Deployment {
    pub(super) remote: RemoteProject,
    pub(super) definitions: Mutex<Arc<TestDefinitions>>,
    pub(super) reporter: Arc<dyn Reporter + Send>,
    /// The limit for operations that have none of their own.
    pub(super) timeout: Duration,
    pub(super) forwarder: Forwarder,
    /// The tasks to which the test has sent a signal, each with whether one of these signals asks a program to end.
    pub(super) signalled: Mutex<BTreeMap<String, bool>>,
    pub(super) is_removed: AtomicBool,
    /// The addresses at which an exploration observes the requests of this test, by service and port.
    pub(super) observed: BTreeMap<(String, u16), SocketAddr>,
}

impl Deployment {
    pub(super) fn new(
        remote: RemoteProject,
        definitions: TestDefinitions,
        reporter: Arc<dyn Reporter + Send>,
        ownership: &OwnedProject,
    ) -> Self {
        Self {
            forwarder: Forwarder::new(remote.clone(), ownership.runtime.clone()),
            remote,
            timeout: definitions.options.timeout,
            definitions: Mutex::new(Arc::new(definitions)),
            reporter,
            signalled: Mutex::default(),
            is_removed: AtomicBool::new(false),
            observed: BTreeMap::new(),
        }
    }

    /// The way to the project, unless that was removed.
    pub(super) fn remote(&self) -> Result<&RemoteProject, ProjectError> {
        if self.is_removed.load(Ordering::Acquire) { Err(ProjectError::Removed) } else { Ok(&self.remote) }
    }

    /// What the project runs now.
    pub(super) fn definitions(&self) -> Arc<TestDefinitions> {
        Arc::clone(&self.definitions.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn set_definitions(&self, definitions: Arc<TestDefinitions>) {
        *self.definitions.lock().unwrap_or_else(PoisonError::into_inner) = definitions;
    }

    pub(super) fn signalled(&self) -> MutexGuard<'_, BTreeMap<String, bool>> {
        self.signalled.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks for a change, and waits for it within the timeout of the project.
    pub(super) async fn release(&self, awaited: &str, change: ProjectChange) -> Result<(), ProjectError> {
        let remote = self.remote()?;
        let releasing = async {
            remote.release(change).await?;
            self.await_faults().await
        };
        remote.within(self.timeout, awaited, releasing).await
    }

    /// Waits until the faults of the project apply to its new containers. The cluster lists its faults only then.
    async fn await_faults(&self) -> Result<(), ProjectError> {
        FaultClient::new(&self.remote.target)?.list().await?;
        Ok(())
    }

    /// The request that gives services these numbers of containers, and leaves the present ones alone.
    pub(super) fn scaled(&self, scales: &BTreeMap<String, u32>, goal: Goal) -> Apply {
        self.definitions().scaled(scales, goal, |_| Recreate::Never)
    }

    /// See `Project::wait_healthy`.
    pub(super) async fn wait_healthy(&self, timeout: Duration) -> Result<(), ProjectError> {
        let remote = self.remote()?;
        let mut waiting = Vec::new();
        let mut outcome =
            remote.within(timeout, "the project to become healthy", self.poll_health(&mut waiting)).await;
        if let Err(ProjectError::Timeout { awaited, .. }) = &mut outcome
            && !waiting.is_empty()
        {
            *awaited = format!("{} to become healthy", waiting.join(", "));
        }
        outcome
    }

    /// Keeps the services that are not healthy yet in `waiting`.
    async fn poll_health(&self, waiting: &mut Vec<String>) -> Result<(), ProjectError> {
        let definitions = self.definitions();
        let checked = definitions.checked_services();
        let client = self.remote.client()?;
        let apps =
            Vec::from_iter(definitions.start_request().services.into_iter().map(|service| service.app));
        let mut revived = BTreeSet::new();
        let mut polls = 0_u64;
        loop {
            let mut status = client.status().await?.ok_or(ProjectError::Removed)?;
            // The cluster lists the earlier tasks of a service until a moment after the request to start it.
            for service in status.services.values_mut() {
                service.tasks.retain(|task| !revived.contains(&task.task_id));
            }
            let signalled = health::ended_by_signals(&status, &self.signalled());
            let step = health::next_step(&status, &checked, &signalled);
            match step {
                HealthStep::Done => {
                    *waiting = self.stale_services(&status).await?;
                    let services = client.status().await?.map(|status| status.services);
                    if waiting.is_empty() && services == Some(status.services) {
                        return self.await_faults().await;
                    }
                }
                HealthStep::Wait(services) => {
                    *waiting = services;
                    // A service that has crashed during a fault would wait longer and longer for its next start.
                    if polls.is_multiple_of(POLLS_PER_RETRY) {
                        client.services().end_launch_delays(&apps).await?;
                    }
                }
                HealthStep::Revive(services) => {
                    let tasks = services.iter().flat_map(|name| &status.services[name].tasks);
                    let has_survivors = tasks.clone().any(health::is_running);
                    let ended: Vec<_> = tasks.filter(|task| signalled.contains(&task.task_id)).collect();
                    revived.extend(ended.iter().map(|task| task.task_id.clone()));
                    let mut chosen = selection(services, Goal::Started);
                    // A service that is down as a whole waits for its dependencies again.
                    if has_survivors {
                        chosen.containers = ended.iter().map(|task| task.container.clone()).collect();
                    }
                    client.change(&ProjectChange::Start(chosen)).await?;
                }
                HealthStep::Fail(problem) => return Err(self.remote.failure(problem).await),
            }
            polls += 1;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The services with a container that is paused, has ended or has lost its network, although the cluster has not heard of that.
    async fn stale_services(&self, status: &ProjectStatus) -> Result<Vec<String>, ProjectError> {
        let engine = &self.remote.engine;
        let definitions = self.definitions();
        let mut working = BTreeSet::new();
        for container in engine.list().await?.into_iter().filter(|one| one.state() == "running") {
            // No new network comes from a service that is stopped or has completed.
            let owner = status.services.get(network_owner(&definitions.loaded.project, &container.service));
            let awaits_network = owner.is_some_and(|owner| owner.tasks.iter().any(health::is_running))
                && is_cut_off(&engine.client, &container.summary).await.map_err(ProjectError::of_request)?;
            if !awaits_network {
                working.insert(container.name);
            }
        }
        let runs = |name: &String| working.contains(name);
        let stale = status.services.iter().filter(|(_, service)| {
            let running = service.tasks.iter().filter(|task| health::is_running(task));
            !service.is_one_off && !running.filter_map(|task| task.container.as_ref()).all(runs)
        });
        Ok(stale.map(|(name, _)| name.clone()).collect())
    }
}
