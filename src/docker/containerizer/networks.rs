//! Creates the networks that tasks need, and removes them once they are no longer used.
//!
//! An app defines its networks in the `mesita/networks` label; any other network must already exist in Docker. Before a
//! launch, [`Networks::join`] finds or creates the network and returns a [`NetworkUse`], which the container holds
//! until it exits. A background task removes networks that have been unused for [`UNUSED_TIMEOUT`];
//! [`Networks::remove_all`] removes them when the cluster shuts down.
//!
//! A network belongs to a framework, because two clusters that run the same compose file at the same time must not
//! share one. If its name is taken, a suffix is added. Agents on the same host share a framework's networks. Docker
//! does not reserve a network's name while creating it, but it does reserve the bridge name. Each bridge name is
//! therefore derived from the network name: if two agents create the same network concurrently, one gets an error,
//! looks again, and finds the other's network.
//!
//! If a network's settings change, new tasks join a new network. If the two cannot coexist because they have the same
//! subnet, the new one replaces the old one and takes over all its containers (`subnets::replace`). For containers that
//! outlive their tasks, the network is always replaced (`project_networks`).

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bollard::models::{Network, NetworkCreateRequest};
use mesita_agent::containerizer::Leftovers;
use mesita_agent::core::container::LaunchSpec;
use mesita_api::task_labels::NetworkSettings;
use mesita_base::backoff::Backoff;
use mesita_base::time::Clock;
use tokio::sync::OwnedRwLockReadGuard;
use tokio::task::JoinSet;

use super::container_plan::ContainerPlan;
use super::engine_networks::{BRIDGE_NAME, digest, list, remove};
use super::labels::{self, DataOwner};
use super::network_check;
use super::network_errors::{NetworkError, describe};
use super::network_usage::{NetworkKey, NetworkLock, NetworkUsage, NetworkUse};
use super::project_networks::{self, ProjectNetwork};
use super::reap::reap_networks;
use super::subnets::{self, NodeAddresses};
use crate::engine::EngineError;

/// How long a network stays without a task that uses it.
pub(super) const UNUSED_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between two searches for unused networks.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// How long a launch waits while another agent creates the same network.
const CREATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Shortest and longest pause between two attempts to find or create a network.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(500));
/// How often a launch asks the engine for a free subnet, if others take it first. Then the engine chooses all addresses.
const MAX_SUBNET_PROBES: u32 = 4;

/// The networks that tasks of this agent use or have used.
pub(super) struct Networks {
    owner: DataOwner,
    run_id: Option<String>,
    nodes: Option<Arc<dyn NodeAddresses>>,
    usage: Arc<NetworkUsage>,
    /// The task that removes unused networks.
    sweeper: Mutex<JoinSet<()>>,
}

impl Networks {
    pub(super) fn new(
        owner: DataOwner,
        run_id: Option<String>,
        nodes: Option<Arc<dyn NodeAddresses>>,
    ) -> Self {
        Self { owner, run_id, nodes, usage: NetworkUsage::new(), sweeper: Mutex::default() }
    }

    /// See [`NetworkUsage::delay_replacements`].
    pub(super) async fn delay_replacements(&self, plan: &ContainerPlan) -> Vec<OwnedRwLockReadGuard<()>> {
        self.usage
            .delay_replacements(plan.endpoints.iter().map(|endpoint| endpoint.name.as_str()).collect())
            .await
    }

    /// Finds or creates a network for a container. Returns its name in the engine.
    ///
    /// # Errors
    /// The engine does not create the network. The text says what to do.
    pub(super) async fn join(
        &self,
        client: &bollard::Docker,
        spec: &LaunchSpec,
        name: &str,
        settings: &NetworkSettings,
    ) -> Result<(String, NetworkUse), NetworkError> {
        self.start_sweeper(client);
        let key = NetworkKey::new(&spec.framework_id, name, settings)?;
        let network_use = self.usage.begin(key.clone());
        let lock = self.usage.lock(&key).await;
        let name = Box::pin(self.find_or_create(client, &lock, settings, spec)).await?;
        self.usage.set_name(&key, Some(name.clone()));
        Ok((name, network_use))
    }

    /// Checks that a later [`Networks::join`] can create a network.
    ///
    /// # Errors
    /// The engine would not create the network. The text says what to do.
    pub(super) async fn check(
        &self,
        client: &bollard::Docker,
        name: &str,
        settings: &NetworkSettings,
    ) -> Result<(), NetworkError> {
        let wanted = NetworkKey::digest_of(settings)?;
        let mut existing =
            list(client, "name", name).await?.into_iter().filter_map(|one| NetworkKey::of(&one));
        if existing.any(|key| key.name == name && key.settings == wanted) {
            return Ok(());
        }
        if let Err(problem) = self.check_static_subnet(settings) {
            return Err(describe(client, name, settings, problem).await);
        }
        // During a replacement, the trial could take the subnet that has just been freed for the new network.
        let _delay = self.usage.delay_replacements([name].into()).await;
        let probe = || network_check::check(client, self.plain_request(name, settings), settings);
        match probe().await {
            Err(NetworkError::Creation { .. }) => {
                // A launch also removes unused networks before it gives up.
                self.clean_up(client, None).await?;
                probe().await
            }
            outcome => outcome,
        }
    }

    async fn find_or_create(
        &self,
        client: &bollard::Docker,
        lock: &NetworkLock,
        settings: &NetworkSettings,
        spec: &LaunchSpec,
    ) -> Result<String, NetworkError> {
        let key = &lock.key;
        let chooses_addresses = spec.service.is_some();
        let project = ProjectNetwork::of(spec, &key.name, &self.owner);
        let request = |name: &str| {
            // The labels depend on the name that the network gets.
            self.request(key, name, settings, project.as_ref())
        };
        let mut probes_left =
            if chooses_addresses && settings.is_plain_bridge() { MAX_SUBNET_PROBES } else { 0 };
        let started = self.usage.clock.now().mono;
        let mut backoff = Backoff::new(RETRY_DELAYS.0, 2.0, RETRY_DELAYS.1);
        let mut has_cleaned_up = false;
        loop {
            let existing = list(client, "name", &key.name).await?;
            if let Some(name) = self.find(client, lock, settings, project.as_ref(), &existing).await? {
                return Ok(name);
            }
            let is_taken = existing.iter().any(|network| network.name.as_ref() == Some(&key.name));
            if is_taken && !has_cleaned_up {
                // The network may belong to a node that was killed.
                has_cleaned_up = true;
                self.clean_up(client, Some(lock)).await?;
                continue;
            }
            let name = if is_taken { key.other_name() } else { key.name.clone() };
            let has_probed = probes_left > 0;
            let created = self.create(client, request(&name), settings, probes_left).await;
            probes_left = probes_left.saturating_sub(1);
            let Err(problem) = created else {
                if is_taken {
                    tracing::warn!(network = %key.name, engine_name = %name, "the network name is already in use; using a different name");
                }
                return Ok(name);
            };
            if problem.is_out_of_addresses() && !has_cleaned_up {
                has_cleaned_up = true;
                self.clean_up(client, Some(lock)).await?;
                continue;
            }
            let is_over = self.usage.clock.now().mono.since(started) >= CREATION_TIMEOUT;
            if !has_probed && (is_over || !problem.may_be_created_by_another()) {
                return Err(describe(client, &key.name, settings, problem).await);
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Finds a network among the existing ones, or replaces one that has earlier settings. Returns its name.
    async fn find(
        &self,
        client: &bollard::Docker,
        lock: &NetworkLock,
        settings: &NetworkSettings,
        project: Option<&ProjectNetwork<'_>>,
        existing: &[Network],
    ) -> Result<Option<String>, NetworkError> {
        let key = &lock.key;
        if let Some(found) = existing.iter().find(|network| NetworkKey::of(network).as_ref() == Some(key)) {
            return Ok(found.name.clone());
        }
        if let Err(problem) = self.check_static_subnet(settings) {
            return Err(describe(client, &key.name, settings, problem).await);
        }
        let wanted = self.request(key, &key.other_name(), settings, project);
        let left = project.and_then(|project| existing.iter().find(|one| project.may_take_over(one)));
        if left.is_some_and(|left| project_networks::fits(left, &wanted)) {
            return Ok(Some(key.name.clone()));
        }
        let is_earlier = |network: &&Network| {
            let is_own = NetworkKey::of(network)
                .is_some_and(|own| own.framework == key.framework && own.name == key.name);
            // The services of a project must stay in one network, also those that do not change.
            is_own && (project.is_some() || subnets::excludes(network, &wanted))
        };
        let Some(old) = existing.iter().find(is_earlier).or(left) else { return Ok(None) };
        // A replacement that fails interrupts the connections of all containers in the network.
        network_check::check(client, self.plain_request(&key.name, settings), settings).await?;
        let name = old.name.clone().unwrap_or_default();
        match self
            .replace(client, lock, old.clone(), self.request(key, &name, settings, project), settings)
            .await
        {
            Ok(()) => Ok(Some(name)),
            Err(problem) => Err(describe(client, &key.name, settings, problem).await),
        }
    }

    fn node_addresses(&self) -> Vec<IpAddr> {
        self.nodes.as_ref().map(|nodes| nodes.list()).unwrap_or_default()
    }

    /// Rejects a subnet that contains a node. Other drivers and existing bridges use the LAN's subnet on purpose.
    fn check_static_subnet(&self, settings: &NetworkSettings) -> Result<(), NetworkError> {
        let is_bridge = settings.driver.as_deref().is_none_or(|driver| driver == "bridge");
        if settings.subnet.is_none() || !is_bridge || settings.options.contains_key(BRIDGE_NAME) {
            return Ok(());
        }
        let hidden = subnets::hidden_node(subnets::ipam(settings).as_ref(), &self.node_addresses());
        hidden.map_or(Ok(()), |node| Err(NetworkError::HidesNode { node }))
    }

    /// Chooses the subnet of a bridge if Docker would otherwise choose it, because Docker's choice could contain a node.
    async fn avoid_nodes(
        &self,
        client: &bollard::Docker,
        request: &mut NetworkCreateRequest,
        settings: &NetworkSettings,
    ) -> Result<(), NetworkError> {
        let nodes = Vec::from_iter(self.node_addresses().into_iter().filter(|node| !node.is_loopback()));
        let is_bridge = request.driver.as_deref() == Some("bridge");
        if request.ipam.is_none() && is_bridge && !settings.has_own_ipam() && !nodes.is_empty() {
            let labels = labels::of_owner(&self.owner, self.run_id.as_deref());
            request.ipam = subnets::free_subnet(client, labels, nodes).await?;
        }
        Ok(())
    }

    /// Creates a network. While probes are left, it gets a free subnet as if the user had chosen that.
    async fn create(
        &self,
        client: &bollard::Docker,
        mut request: NetworkCreateRequest,
        settings: &NetworkSettings,
        probes_left: u32,
    ) -> Result<(), NetworkError> {
        if probes_left > 0 {
            let nodes = self.node_addresses();
            // If the engine refuses a guess, the next attempt asks it.
            let guessed = if probes_left == MAX_SUBNET_PROBES {
                Box::pin(subnets::next_default_subnet(client, &nodes)).await
            } else {
                None
            };
            request.ipam = match guessed {
                Some(ipam) => Some(ipam),
                None => {
                    subnets::free_subnet(client, labels::of_owner(&self.owner, self.run_id.as_deref()), nodes)
                        .await?
                }
            };
            let label = request.ipam.is_some().then(|| (labels::FREE_SUBNET.to_owned(), "true".to_owned()));
            request.labels.get_or_insert_default().extend(label);
        }
        self.avoid_nodes(client, &mut request, settings).await?;
        let name = request.name.clone();
        let id = client.create_network(request).await.map_err(EngineError::from)?.id;
        // Docker before version 25 gives a name twice, and then finds neither network by it. Docker Compose may just
        // have created its own.
        if list(client, "name", &name)
            .await?
            .iter()
            .filter(|other| other.name.as_ref() == Some(&name))
            .count()
            > 1
        {
            remove(client, &id).await?;
            return Err(NetworkError::Duplicate { name });
        }
        Ok(())
    }

    /// Replaces a network that has earlier settings.
    async fn replace(
        &self,
        client: &bollard::Docker,
        lock: &NetworkLock,
        old: Network,
        mut new: NetworkCreateRequest,
        settings: &NetworkSettings,
    ) -> Result<(), NetworkError> {
        self.avoid_nodes(client, &mut new, settings).await?;
        tracing::info!(network = %new.name, "replacing a network whose settings have changed");
        let earlier = NetworkKey::of(&old);
        let replacement_lock = self.usage.begin_replacement(lock, &new.name).await;
        subnets::replace(client, old, new, replacement_lock).await?;
        if let Some(earlier) = earlier {
            self.usage.note_replacement(&earlier, &lock.key);
        }
        Ok(())
    }

    fn request(
        &self,
        key: &NetworkKey,
        name: &str,
        settings: &NetworkSettings,
        project: Option<&ProjectNetwork<'_>>,
    ) -> NetworkCreateRequest {
        let mut request = self.plain_request(name, settings);
        let labels = request.labels.get_or_insert_default();
        labels.extend(settings.labels.clone());
        labels.extend(project.iter().flat_map(|project| project.labels(name)));
        labels.extend([
            (labels::FRAMEWORK.to_owned(), key.framework.clone()),
            (labels::NETWORK.to_owned(), key.name.clone()),
            (labels::NETWORK_SETTINGS.to_owned(), key.settings.clone()),
        ]);
        request
    }

    /// The request for a network that has only the labels of its node.
    fn plain_request(&self, name: &str, settings: &NetworkSettings) -> NetworkCreateRequest {
        let driver = settings.driver.clone().unwrap_or_else(|| "bridge".to_owned());
        let mut options: HashMap<String, String> = settings.options.clone().into_iter().collect();
        if driver == "bridge" {
            // As long as the names that the engine chooses, which is the maximum.
            options.entry(BRIDGE_NAME.to_owned()).or_insert_with(|| format!("br-{}", digest(name)));
        }
        NetworkCreateRequest {
            name: name.to_owned(),
            driver: Some(driver),
            internal: Some(settings.internal),
            enable_ipv6: Some(settings.enable_ipv6),
            enable_ipv4: settings.disable_ipv4.then_some(false),
            ipam: subnets::ipam(settings),
            options: Some(options),
            labels: Some(labels::of_owner(&self.owner, self.run_id.as_deref())),
            ..NetworkCreateRequest::default()
        }
    }

    /// Removes the networks that no task of this agent uses any more, and those of killed nodes.
    async fn clean_up(
        &self,
        client: &bollard::Docker,
        lock: Option<&NetworkLock>,
    ) -> Result<(), EngineError> {
        self.usage.remove_unused(client, Duration::ZERO, lock).await;
        let (_, problems) = reap_networks(client, &Leftovers::TemporaryNodes, false).await?;
        for problem in problems {
            tracing::debug!(%problem, "cannot remove a network left by a killed node");
        }
        Ok(())
    }

    /// Takes over the networks that earlier runs of this node created. Those without tasks are removed later.
    pub(super) async fn recover(&self, client: &bollard::Docker) -> Result<(), EngineError> {
        for network in self.own(client).await? {
            if let Some(key) = NetworkKey::of(&network) {
                self.usage.set_name(&key, network.name);
            }
        }
        self.start_sweeper(client);
        Ok(())
    }

    /// Whether this agent knows no network that it may have to remove.
    pub(super) fn is_empty(&self) -> bool {
        self.usage.is_empty()
    }

    /// Keeps the networks that a container has already joined, given by their names in the engine.
    pub(super) fn keep<'a>(&self, names: impl Iterator<Item = &'a String>) -> Vec<NetworkUse> {
        let names: Vec<&String> = names.collect();
        let joined = self.usage.names().into_iter().filter(|(_, name)| names.contains(&name));
        joined.map(|(key, _)| self.usage.begin(key)).collect()
    }

    /// Removes every network of this node that no container uses. The agent's containers are gone.
    ///
    /// # Errors
    /// The engine does not answer.
    pub(super) async fn remove_all(&self, client: &bollard::Docker) -> Result<(), EngineError> {
        self.stop_sweeper();
        // Other agents of the machine may have created some of the networks that the tasks of this agent used.
        let mut names: Vec<String> = self.usage.names().into_iter().map(|(_, name)| name).collect();
        names.extend(self.own(client).await?.into_iter().filter_map(|network| network.name));
        names.sort();
        names.dedup();
        let removals = names.iter().map(|name| async move {
            let Err(problem) = remove(client, name).await else { return };
            // The last agent that uses a network removes it.
            if !project_networks::has_containers(client, name, labels::OWNER).await {
                tracing::warn!(%problem, network = %name, "cannot remove a network");
            }
        });
        futures_util::future::join_all(removals).await;
        Ok(())
    }

    /// The networks that this node created.
    async fn own(&self, client: &bollard::Docker) -> Result<Vec<Network>, EngineError> {
        list(client, "label", &format!("{}={}", labels::OWNER, self.owner.directory.display())).await
    }

    fn start_sweeper(&self, client: &bollard::Docker) {
        let mut sweeper = self.sweeper.lock().unwrap_or_else(PoisonError::into_inner);
        if sweeper.is_empty() {
            let (usage, client) = (Arc::clone(&self.usage), client.clone());
            sweeper.spawn(async move {
                loop {
                    tokio::time::sleep(SWEEP_INTERVAL).await;
                    usage.remove_unused(&client, UNUSED_TIMEOUT, None).await;
                }
            });
        }
    }

    /// Leaves all networks as they are.
    pub(super) fn stop_sweeper(&self) {
        self.sweeper.lock().unwrap_or_else(PoisonError::into_inner).abort_all();
    }
}
