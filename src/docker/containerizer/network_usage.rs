//! Counts the containers that use each of an agent's networks, and serializes changes to a network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bollard::models::{ContainerInspectResponse, Network};
use mesita_agent::core::container::LaunchSpec;
use mesita_api::kept_container::compose_labels::CONFIG_HASH;
use mesita_api::network_ranges;
use mesita_api::task_labels::NetworkSettings;
use mesita_base::clock::SystemClock;
use mesita_base::id::FrameworkId;
use mesita_base::time::{Clock, Mono};
use tokio::sync::{OwnedMutexGuard, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

use super::addresses::{AddressBook, holder_of};
use super::engine_networks::{digest, remove};
use super::network_errors::NetworkError;
use super::services::describe as engine_network;
use super::{labels, project_networks};
use crate::engine::EngineError;
use crate::lock_table::LockTable;

/// Identifies a network that agents create.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NetworkKey {
    pub(super) framework: String,
    /// The name in the definitions of the apps.
    pub(super) name: String,
    /// Digest of the settings. If they change, new tasks join a new network.
    pub(super) settings: String,
}

/// The framework and the name of a network.
type LockKey = (String, String);

impl NetworkKey {
    pub(super) fn new(
        framework: &FrameworkId,
        name: &str,
        settings: &NetworkSettings,
    ) -> Result<Self, NetworkError> {
        Ok(Self {
            framework: framework.to_string(),
            name: name.to_owned(),
            settings: Self::digest_of(settings)?,
        })
    }

    /// The value of [`Self::settings`] for these settings.
    pub(super) fn digest_of(settings: &NetworkSettings) -> Result<String, NetworkError> {
        Ok(digest(&serde_json::to_string(settings)?))
    }

    /// The key of a network in the engine. None if no agent created it.
    pub(super) fn of(network: &Network) -> Option<Self> {
        let label = |name: &str| network.labels.as_ref()?.get(name).cloned();
        Some(Self {
            framework: label(labels::FRAMEWORK)?,
            name: label(labels::NETWORK)?,
            settings: label(labels::NETWORK_SETTINGS)?,
        })
    }

    /// What the keys of a network have in common when its settings change.
    fn without_settings(&self) -> LockKey {
        (self.framework.clone(), self.name.clone())
    }

    /// The name in the engine if another network has the plain name.
    pub(super) fn other_name(&self) -> String {
        let suffix = digest(&format!("{} {}", self.framework, self.settings));
        format!("{}-{}", self.name, &suffix[..8])
    }
}

pub(super) struct NetworkUsage {
    pub(super) clock: SystemClock,
    networks: Mutex<BTreeMap<NetworkKey, NetworkState>>,
    /// Held while a network is looked up, created or removed.
    changes: LockTable<LockKey, tokio::sync::Mutex<()>>,
    /// Keeps starts and replacements apart. A replacement disconnects containers, and knows the addresses only of those
    /// that ran when it began. The key is the name in the engine, by which tasks also join external networks.
    replacements: LockTable<String, RwLock<()>>,
}

/// Keeps others from changing a network until the value and its clones are dropped.
#[derive(Clone)]
pub(super) struct NetworkLock {
    pub(super) key: NetworkKey,
    _guard: Arc<OwnedMutexGuard<()>>,
}

/// Delays the starts in a network and other changes of it, also after the launch that replaces it is cancelled.
pub(super) struct ReplacementLock {
    _changes: NetworkLock,
    _starts: OwnedRwLockWriteGuard<()>,
}

#[derive(Default)]
struct NetworkState {
    /// The name in the engine. None before the network exists, and after its removal.
    name: Option<String>,
    /// Number of containers that need the network.
    users: usize,
    unused_since: Mono,
    addresses: AddressBook,
}

/// Keeps a network until the value is dropped.
pub(super) struct NetworkUse {
    usage: Arc<NetworkUsage>,
    key: NetworkKey,
    /// The address of the container, if its service keeps it.
    address: Option<Ipv4Addr>,
}

impl NetworkUse {
    /// Chooses the address of a new instance of a compose service, but none of `reserved`. `None` leaves the choice to the engine.
    ///
    /// # Errors
    /// The engine does not describe the network.
    pub(super) async fn choose_address(
        &mut self,
        client: &bollard::Docker,
        spec: &LaunchSpec,
        name: &str,
        reserved: &BTreeSet<Ipv4Addr>,
    ) -> Result<Option<Ipv4Addr>, NetworkError> {
        let Some(service) = spec.service.as_ref().filter(|service| !service.is_one_off) else {
            return Ok(None);
        };
        let _unchanged = self.usage.delay_replacements(BTreeSet::from([name])).await;
        let found = client.inspect_network(name, None).await.map_err(EngineError::from)?;
        let is_free = found.labels.as_ref().is_some_and(|labels| labels.contains_key(labels::FREE_SUBNET));
        let is_given = spec.networks.get(&self.key.name).is_some_and(NetworkSettings::has_ipv4_subnet);
        // Docker refuses a chosen address in other networks.
        let Some(network) = engine_network(&found).filter(|_| is_free || is_given) else { return Ok(None) };
        let range = is_free.then(|| network_ranges::of_instances(network.subnet));
        let mut networks = self.usage.networks();
        let Some(entry) = networks.get_mut(&self.key) else { return Ok(None) };
        self.address =
            entry.addresses.choose(&holder_of(service), network.subnet, range, &(&network.taken | reserved));
        self.address.inspect(|address| entry.addresses.hold(&holder_of(service), *address));
        Ok(self.address)
    }

    /// Remembers the address that a running container has, for the next container of its service.
    pub(super) fn note_address(&mut self, spec: &LaunchSpec, found: &ContainerInspectResponse) {
        let Some(service) = spec.service.as_ref().filter(|service| !service.is_one_off) else { return };
        let mut networks = self.usage.networks();
        let Some(entry) = networks.get_mut(&self.key) else { return };
        let joined = found.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
        let endpoint = joined.zip(entry.name.as_ref()).and_then(|(joined, name)| joined.get(name));
        let Some(address) = endpoint.and_then(|endpoint| endpoint.ip_address.as_ref()?.parse().ok()) else {
            return;
        };
        self.address.replace(address).inspect(|chosen| entry.addresses.release(*chosen));
        entry.addresses.hold(&holder_of(service), address);
    }
}

impl Drop for NetworkUse {
    fn drop(&mut self) {
        let now = self.usage.clock.now().mono;
        let mut networks = self.usage.networks();
        if let Some(entry) = networks.get_mut(&self.key) {
            entry.users = entry.users.saturating_sub(1);
            entry.unused_since = now;
            self.address.inspect(|address| entry.addresses.release(*address));
            if entry.users == 0 && entry.name.is_none() {
                networks.remove(&self.key);
            }
        }
    }
}

impl NetworkUsage {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            clock: SystemClock::new(),
            networks: Mutex::default(),
            changes: LockTable::default(),
            replacements: LockTable::default(),
        })
    }

    /// Waits until nothing else changes a network.
    pub(super) async fn lock(&self, key: &NetworkKey) -> NetworkLock {
        let guard = self.changes.get(key.without_settings()).lock_owned().await;
        NetworkLock { key: key.clone(), _guard: Arc::new(guard) }
    }

    /// Locks a network without waiting. The caller may have the lock already, as `own`.
    fn try_lock(&self, key: &NetworkKey, own: Option<&NetworkLock>) -> Option<NetworkLock> {
        if let Some(own) = own.filter(|own| own.key.without_settings() == key.without_settings()) {
            return Some(NetworkLock { key: key.clone(), ..own.clone() });
        }
        let guard = self.changes.get(key.without_settings()).try_lock_owned().ok()?;
        Some(NetworkLock { key: key.clone(), _guard: Arc::new(guard) })
    }

    fn networks(&self) -> MutexGuard<'_, BTreeMap<NetworkKey, NetworkState>> {
        self.networks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until none of these networks of the engine is being replaced, and delays that until the value is dropped.
    pub(super) async fn delay_replacements(&self, names: BTreeSet<&str>) -> Vec<OwnedRwLockReadGuard<()>> {
        let mut delays = Vec::new();
        // All starts take the locks in the order of the names.
        for name in names {
            delays.push(self.replacements.get(name.to_owned()).read_owned().await);
        }
        delays
    }

    /// Waits for the starts in the network that has this name in the engine.
    pub(super) async fn begin_replacement(&self, lock: &NetworkLock, name: &str) -> ReplacementLock {
        let starts = self.replacements.get(name.to_owned()).write_owned().await;
        ReplacementLock { _changes: lock.clone(), _starts: starts }
    }

    /// Records that a network has taken the place of one with earlier settings.
    pub(super) fn note_replacement(&self, earlier: &NetworkKey, key: &NetworkKey) {
        self.set_name(earlier, None);
        let mut networks = self.networks();
        // The containers of the earlier settings keep their addresses, which the engine reports.
        let addresses = networks.get(earlier).map(|entry| entry.addresses.without_holders());
        if let Some((entry, addresses)) = networks.get_mut(key).zip(addresses) {
            entry.addresses = addresses;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.networks().is_empty()
    }

    /// The networks that the engine has, with their names there.
    pub(super) fn names(&self) -> Vec<(NetworkKey, String)> {
        self.networks().iter().filter_map(|(key, entry)| Some((key.clone(), entry.name.clone()?))).collect()
    }

    pub(super) fn begin(self: &Arc<Self>, key: NetworkKey) -> NetworkUse {
        self.networks().entry(key.clone()).or_default().users += 1;
        NetworkUse { usage: Arc::clone(self), key, address: None }
    }

    /// Records that the engine has a network, or that it has it no more.
    pub(super) fn set_name(&self, key: &NetworkKey, name: Option<String>) {
        let now = self.clock.now().mono;
        let mut networks = self.networks();
        let entry = networks
            .entry(key.clone())
            .or_insert_with(|| NetworkState { unused_since: now, ..NetworkState::default() });
        entry.name = name;
        if entry.users == 0 && entry.name.is_none() {
            networks.remove(key);
        }
    }

    /// The networks that no container has needed for some time.
    fn unused(&self, at_least: Duration) -> Vec<NetworkKey> {
        let now = self.clock.now().mono;
        let networks = self.networks();
        let unused = networks.iter().filter(|(_, entry)| entry.is_unused(now, at_least));
        unused.map(|(key, _)| key.clone()).collect()
    }

    /// Removes the networks that no container has needed for some time. Networks that others use or change stay.
    pub(super) async fn remove_unused(
        &self,
        client: &bollard::Docker,
        at_least: Duration,
        own: Option<&NetworkLock>,
    ) {
        for key in self.unused(at_least) {
            // Two launches that clean up must not wait for each other's locks.
            let Some(_lock) = self.try_lock(&key, own) else { continue };
            let now = self.clock.now().mono;
            let name = {
                let networks = self.networks();
                let entry = networks.get(&key).filter(|entry| entry.is_unused(now, at_least));
                entry.and_then(|entry| entry.name.clone())
            };
            let Some(name) = name else { continue };
            // The engine would remove it, and then refuse to start the stopped containers.
            let removed = match project_networks::has_containers(client, &name, CONFIG_HASH).await {
                true => Err("a project's containers still use it".to_owned()),
                false => remove(client, &name).await.map_err(String::from),
            };
            match removed {
                Ok(()) => self.set_name(&key, None),
                Err(problem) => {
                    tracing::debug!(%problem, network = %name, "cannot remove an unused network; retrying later");
                    if let Some(entry) = self.networks().get_mut(&key) {
                        entry.unused_since = now;
                    }
                }
            }
        }
    }
}

impl NetworkState {
    fn is_unused(&self, now: Mono, at_least: Duration) -> bool {
        self.users == 0 && now.since(self.unused_since) >= at_least
    }
}

#[cfg(test)]
#[path = "network_usage_tests.rs"]
mod tests;
