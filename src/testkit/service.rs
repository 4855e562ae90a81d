//! The handle to a service in a test's project: its addresses, and the lifecycle of its containers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use mesita_api::projects::{Goal, ProjectChange, Selection, TaskStatus};
use mesita_client::services::faults::FaultClient;
use mesita_client::services::replica_sets::ContainerChoice;
use mesita_compose::reader::model::{NetworkMode, Protocol};
use mesita_project::containers::{ContainerChange, ServiceContainer, chosen};
use mesita_project::isolation::network_owner;

use super::addresses::{Upstream, present_address};
use super::deployment::{Deployment, POLL_INTERVAL};
use super::error::ProjectError;
use super::remote::selection;

/// A service of a project, or one of its replicas.
///
/// Unless you select a replica with [`Service::replica`], signals, pauses and logs apply to all replicas. Operations
/// that need a single container use the service's primary if it has one, and otherwise the first replica.
#[derive(Clone)]
pub struct Service {
    pub(super) deployment: Arc<Deployment>,
    name: String,
    replica: Option<u32>,
}

impl Service {
    pub(super) fn new(deployment: Arc<Deployment>, name: &str) -> Self {
        Self { deployment, name: name.to_owned(), replica: None }
    }

    /// Returns the service's name in the Compose files.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Selects a single replica of the service. Replicas are numbered from 1, as in container names.
    #[must_use]
    pub fn replica(&self, number: u32) -> Self {
        Self { replica: Some(number), ..self.clone() }
    }

    /// Returns the TCP ports that can be passed to [`Service::address`].
    #[must_use]
    pub fn ports(&self) -> Vec<u16> {
        self.published(Protocol::Tcp)
    }

    /// Returns the local address for a TCP port of the container.
    ///
    /// The address stays the same for the lifetime of the project. While the container is not running, connections are
    /// accepted and then reset. If the service has a primary, each new connection goes to the current primary.
    ///
    /// # Errors
    /// Returns an error if the port is not listed in `ports` or `expose`, and is not published in the options.
    pub fn address(&self, port: u16) -> Result<SocketAddr, ProjectError> {
        let observed = self.deployment.observed.get(&(self.name.clone(), port));
        if let Some(address) = observed.filter(|_| self.replica.is_none()) {
            return Ok(*address);
        }
        match self.upstream(port, Protocol::Tcp)? {
            Some(upstream) => {
                self.deployment.forwarder.address(upstream, port).map_err(ProjectError::of_request)
            }
            None => Ok((Ipv4Addr::LOCALHOST, port).into()),
        }
    }

    /// Returns [`Service::address`] as `http://127.0.0.1:PORT`, without a trailing slash.
    ///
    /// # Errors
    /// See [`Service::address`].
    pub fn url(&self, port: u16) -> Result<String, ProjectError> {
        Ok(format!("http://{}", self.address(port)?))
    }

    /// Returns the current address for a UDP port of the container. The address changes when the container restarts.
    ///
    /// # Errors
    /// Returns an error if the port is not listed in `ports` or `expose`, or if the container is not running.
    pub async fn udp_address(&self, port: u16) -> Result<SocketAddr, ProjectError> {
        let container = match self.upstream(port, Protocol::Udp)? {
            Some(Upstream::Container(name)) => name,
            Some(Upstream::Replicas(_)) => self.running_container().await?.name,
            None => return Ok((Ipv4Addr::LOCALHOST, port).into()),
        };
        let found =
            present_address(&self.deployment.remote.engine.client, &container, &format!("{port}/udp")).await;
        found.map_err(ProjectError::of_request)?.ok_or_else(|| self.not_running())
    }

    /// Changes the number of containers, and waits until the new ones have started. Use `wait_healthy` to wait until
    /// they are healthy.
    ///
    /// # Errors
    /// Returns an error if a container cannot start.
    pub async fn scale(&self, replicas: u32) -> Result<(), ProjectError> {
        if self.replica.is_some() {
            return Err(self.needs_whole_service("scale"));
        }
        let mut scales = BTreeMap::from([(self.name.clone(), replicas)]);
        if self.has_identities() {
            let present = self.deployment.definitions();
            let scaled =
                Box::pin(present.with_replicas(&self.name, replicas, &*self.deployment.reporter)).await?;
            self.deployment.set_definitions(Arc::new(scaled));
            scales = self.services().into_iter().map(|name| (name, replicas.min(1))).collect();
        }
        let change = ProjectChange::Apply(self.deployment.scaled(&scales, Goal::Started));
        self.deployment.release(&format!("{self} to scale to {replicas}"), change).await
    }

    /// Stops the service, using its stop signal and grace period. It remains stopped until [`Service::start`] is
    /// called.
    ///
    /// # Errors
    /// Returns an error if the cluster does not respond.
    pub async fn stop(&self) -> Result<(), ProjectError> {
        self.deployment
            .release(&format!("{self} to stop"), ProjectChange::Stop(self.all_replicas("stop")?))
            .await
    }

    /// Starts a stopped or exited service, or an exited replica, and waits until it has started. Use `wait_healthy` to
    /// wait until it is healthy.
    ///
    /// # Errors
    /// Returns an error if the service is scaled to 0 or cannot start, or if one of its dependencies does not become
    /// ready.
    pub async fn start(&self) -> Result<(), ProjectError> {
        self.check_defined()?;
        self.check_has_replicas().await?;
        let mut chosen = selection(self.services(), Goal::Started);
        if self.choice().number.is_some() {
            let status = self.deployment.remote()?.status().await?;
            if status.services.get(&self.name).is_some_and(|one| one.is_stopped) {
                return Err(ProjectError::Invalid(format!(
                    "the whole service {} was stopped; start the service instead of a single replica",
                    self.name
                )));
            }
            chosen.containers = Some([self.container().await?.name].into());
        }
        self.deployment.release(&format!("{self} to start"), ProjectChange::Start(chosen)).await
    }

    /// Restarts the service in the same containers.
    ///
    /// # Errors
    /// See [`Service::start`].
    pub async fn restart(&self) -> Result<(), ProjectError> {
        let change = ProjectChange::Restart(self.all_replicas("restart")?);
        self.check_has_replicas().await?;
        self.deployment.release(&format!("{self} to restart"), change).await
    }

    /// The cluster would report the start of no containers as a success.
    async fn check_has_replicas(&self) -> Result<(), ProjectError> {
        let status = self.deployment.remote()?.status().await?;
        let is_empty = |name: &String| status.services.get(name).is_some_and(|service| service.scale == 0);
        if self.services().iter().all(is_empty) {
            return Err(ProjectError::Invalid(format!("{self} has no containers; use `scale` to add some")));
        }
        Ok(())
    }

    /// Pauses the service's processes. Their connections stay open, but receive no responses.
    ///
    /// # Errors
    /// Returns an error if the service is not running.
    pub async fn pause(&self) -> Result<(), ProjectError> {
        self.set_paused(true).await
    }

    /// Resumes paused processes.
    ///
    /// # Errors
    /// Returns an error if the service is not running.
    pub async fn unpause(&self) -> Result<(), ProjectError> {
        self.set_paused(false).await
    }

    /// Kills the service with SIGKILL, and waits until the cluster has detected the crash.
    ///
    /// The restart policy applies. Without one, the service stays down until you call [`Service::start`] or the
    /// project's `wait_healthy`.
    ///
    /// # Errors
    /// Returns an error if the service is not running.
    pub async fn kill(&self) -> Result<(), ProjectError> {
        let killed = self.send("KILL").await?;
        let remote = self.deployment.remote()?;
        let noticing = async {
            let seems_alive = |task: &TaskStatus| killed.contains(&task.task_id) && task.exit_code.is_none();
            while self.tasks().await?.iter().any(seems_alive) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        remote.within(self.deployment.timeout, &format!("{self} to exit"), noticing).await
    }

    /// Crashes the service, and keeps its restart policy from bringing it back before [`Service::start`].
    pub(super) async fn kill_until_started(&self) -> Result<(), ProjectError> {
        // A stop alone would begin with the stop signal.
        self.kill().await?;
        let remote = self.deployment.remote()?;
        let stopping = remote.kill(self.services());
        remote.within(self.deployment.timeout, &format!("{self} to stop"), stopping).await
    }

    /// Sends a signal such as `HUP` or `SIGTERM` to the main process, without waiting for its effect.
    ///
    /// If the process exits, the service behaves as it does after [`Service::kill`]. A nonzero exit code after a signal
    /// such as `HUP` is treated as a failure of the service.
    ///
    /// # Errors
    /// Returns an error if the service is not running or the signal is unknown.
    pub async fn signal(&self, signal: &str) -> Result<(), ProjectError> {
        // The engine takes an empty name for KILL.
        if signal.is_empty() {
            return Err(ProjectError::Invalid(format!(
                "cannot signal {self}: specify a signal name, such as HUP"
            )));
        }
        self.send(signal).await.map(drop)
    }

    /// Waits until the container is no longer running, and returns its exit code.
    ///
    /// If the container was terminated by a signal, the code is 128 plus the signal number. If a restart policy has
    /// already restarted the container, this waits for its next exit.
    ///
    /// # Errors
    /// Returns an error if the timeout expires.
    pub async fn wait_exit(&self, timeout: Duration) -> Result<i32, ProjectError> {
        let container = self.container().await?;
        let remote = self.deployment.remote()?;
        let waiting = async {
            let mut engine = remote.engine.clone();
            engine.client.set_timeout(timeout.saturating_mul(2));
            let unknown = || ProjectError::of_request("Docker did not report the container's exit status");
            let code = engine.await_exit(&container.id).await?.ok_or_else(unknown)?;
            Ok(i32::try_from(code).unwrap_or(i32::MAX))
        };
        remote.within(timeout, &format!("{self} to exit"), waiting).await
    }

    /// Returns the zero-based number of the agent that is running the container.
    ///
    /// # Errors
    /// Returns an error if the service is not running.
    pub async fn agent(&self) -> Result<usize, ProjectError> {
        let name = self.running_container().await?.name;
        let tasks = self.tasks().await?;
        let task = tasks
            .iter()
            .find(|task| super::health::is_running(task) && task.container.as_ref() == Some(&name));
        let task = task.ok_or_else(|| self.not_running())?;
        Ok(FaultClient::new(&self.deployment.remote.target)?.agent_of_task(&task.task_id).await?)
    }

    /// What this handle means in the cluster, whatever the roles of replicas are.
    pub(super) fn choice(&self) -> ContainerChoice {
        self.deployment.definitions().replicas.choose(&self.name, self.replica)
    }

    /// Whether the name is that of a service with templates.
    fn has_identities(&self) -> bool {
        self.deployment.definitions().replicas.contains(&self.name)
    }

    /// Its services in the cluster: itself, or replicas with identities.
    pub(super) fn services(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::from_iter(self.choice().services);
        // The options of the test may leave replicas out.
        let definitions = self.deployment.definitions();
        names.retain(|name| definitions.loaded.project.services.contains_key(name));
        names
    }

    pub(super) fn check_defined(&self) -> Result<(), ProjectError> {
        if !self.services().is_empty() {
            return Ok(());
        }
        let definitions = self.deployment.definitions();
        let known = definitions.loaded.project.services.keys().cloned().collect();
        let name = self.replica.map_or_else(|| self.name.clone(), |number| format!("{}-{number}", self.name));
        Err(ProjectError::NoSuchService { name, known })
    }

    /// The containers that this handle means, whether they run or not. There is at least one, and a primary comes first.
    pub(super) async fn containers(&self) -> Result<Vec<ServiceContainer>, ProjectError> {
        super::remote::check_clock()?;
        let remote = self.deployment.remote()?;
        let choice = if self.has_identities() && self.replica.is_none() {
            remote.replicas().await?.choose(&self.name, None)
        } else {
            self.choice()
        };
        let mut containers = chosen(remote.engine.list().await?, &choice);
        containers.retain(|one| !one.is_one_off);
        if containers.is_empty() { Err(self.not_running()) } else { Ok(containers) }
    }

    pub(super) async fn container(&self) -> Result<ServiceContainer, ProjectError> {
        Ok(self.containers().await?.swap_remove(0))
    }

    pub(super) async fn running_container(&self) -> Result<ServiceContainer, ProjectError> {
        Ok(self.running_containers().await?.swap_remove(0))
    }

    async fn running_containers(&self) -> Result<Vec<ServiceContainer>, ProjectError> {
        let mut containers = self.containers().await?;
        containers.retain(ServiceContainer::is_running);
        if containers.is_empty() { Err(self.not_running()) } else { Ok(containers) }
    }

    pub(super) fn not_running(&self) -> ProjectError {
        ProjectError::NotRunning { service: self.to_string() }
    }

    async fn tasks(&self) -> Result<Vec<TaskStatus>, ProjectError> {
        let mut status = self.deployment.remote()?.status().await?;
        Ok(self
            .services()
            .iter()
            .filter_map(|name| status.services.remove(name))
            .flat_map(|own| own.tasks)
            .collect())
    }

    /// The subject of a change that the cluster applies to all containers of a service. A replica with an identity is one.
    fn all_replicas(&self, method: &str) -> Result<Selection, ProjectError> {
        self.check_defined()?;
        match self.choice().number {
            None => Ok(selection(self.services(), Goal::Started)),
            Some(_) => Err(self.needs_whole_service(method)),
        }
    }

    fn needs_whole_service(&self, method: &str) -> ProjectError {
        ProjectError::Invalid(format!(
            "`{method}` applies to a whole service, not to {self}; `kill`, `signal`, `pause` and `start` \
             work on a single replica"
        ))
    }

    /// Sends a signal, and returns the ids of the tasks that got it.
    async fn send(&self, signal: &str) -> Result<BTreeSet<String>, ProjectError> {
        let containers = self.running_containers().await?;
        let engine = &self.deployment.remote.engine;
        let is_meant =
            |task: &TaskStatus| containers.iter().any(|one| task.container.as_ref() == Some(&one.name));
        let tasks: BTreeSet<String> =
            self.tasks().await?.into_iter().filter(is_meant).map(|task| task.task_id).collect();
        try_join_all(containers.iter().map(|one| engine.change(&one.id, ContainerChange::Signal(signal))))
            .await?;
        for task in &tasks {
            *self.deployment.signalled().entry(task.clone()).or_default() |=
                super::health::asks_to_end(signal);
        }
        Ok(tasks)
    }

    async fn set_paused(&self, is_paused: bool) -> Result<(), ProjectError> {
        let mut containers = self.running_containers().await?;
        let engine = &self.deployment.remote.engine;
        containers.retain(|container| (container.state() == "paused") != is_paused);
        try_join_all(containers.iter().map(|one| engine.set_paused(&one.id, is_paused))).await?;
        Ok(())
    }

    fn published(&self, protocol: Protocol) -> Vec<u16> {
        let project = &self.deployment.definitions().loaded.project;
        let Some(first) = self.services().pop_first() else { return Vec::new() };
        let ports = project.services.get(network_owner(project, &first)).map(|one| &one.networking.ports);
        ports
            .into_iter()
            .flatten()
            .filter(|port| port.protocol == protocol)
            .map(|port| port.container_port)
            .collect()
    }

    /// What publishes a port. `None` if the service uses the network of the host.
    fn upstream(&self, port: u16, protocol: Protocol) -> Result<Option<Upstream>, ProjectError> {
        self.deployment.remote()?;
        self.check_defined()?;
        let project = &self.deployment.definitions().loaded.project;
        let first = self.services().pop_first().unwrap_or_default();
        let owner = network_owner(project, &first);
        let published = self.published(protocol);
        let is_internal = |key: &String| project.networks.get(key).is_some_and(|network| network.is_internal);
        let remedy = match project.services.get(owner).map(|service| &service.networking.mode) {
            Some(NetworkMode::Host) => return Ok(None),
            Some(NetworkMode::None | NetworkMode::Container(_)) => {
                "the service has no network of its own".to_owned()
            }
            Some(NetworkMode::Networks(joined))
                if joined.iter().all(|network| is_internal(&network.name)) =>
            {
                "all its networks are internal; use `exec`, or add a network with `override_yaml`".to_owned()
            }
            _ if self.replica == Some(0) => {
                return Err(ProjectError::Invalid("replicas are numbered from 1".to_owned()));
            }
            _ if published.contains(&port) => {
                if self.has_identities() && self.replica.is_none() && owner == first {
                    return Ok(Some(Upstream::Replicas(self.name.clone())));
                }
                let number = if owner == first { self.choice().number.unwrap_or(1) } else { 1 };
                return Ok(Some(Upstream::Container(format!("{}-{owner}-{number}", project.name))));
            }
            _ => format!(
                "use one of its container ports {published:?}, or add this port with the `publish` option"
            ),
        };
        Err(ProjectError::NotPublished { service: self.name.clone(), port, remedy })
    }
}

impl fmt::Display for Service {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.replica {
            Some(number) => write!(formatter, "replica {number} of {}", self.name),
            None => formatter.write_str(&self.name),
        }
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Service({self})")
    }
}
