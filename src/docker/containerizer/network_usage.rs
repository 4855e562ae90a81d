//! Counts the containers that need each network of an agent, and orders the changes of a network.

use std::collections::BTreeMap;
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
use super::lock_table::LockTable;
use super::networks::{digest, remove};
use super::services::describe as engine_network;
use super::{labels, project_networks};
use crate::engine::explain;

/// Identifies a network that agents create.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) framework: String,
    /// The name in the definitions of the apps.
    pub(super) name: String,
    /// Digest of the settings. If they change, new tasks join a new network.
    pub(super) settings: String,
}

/// The framework and the name of a network.
type LockKey = (String, String);

impl Key {
    pub(super) fn new(
        framework: &FrameworkId,
        name: &str,
        settings: &NetworkSettings,
    ) -> Result<Self, String> {
        let text = serde_json::to_string(settings).map_err(|error| error.to_string())?;
        Ok(Self { framework: framework.to_string(), name: name.to_owned(), settings: digest(&text) })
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

pub(super) struct Usage {
    pub(super) clock: SystemClock,
    networks: Mutex<BTreeMap<Key, Entry>>,
    /// Held while a network is looked up, created or removed.
    changes: LockTable<LockKey, tokio::sync::Mutex<()>>,
    /// Keeps starts and replacements apart. A replacement disconnects containers, and knows the addresses only of those
    /// that ran when it began.
    replacements: LockTable<LockKey, RwLock<()>>,
}

#[derive(Default)]
struct Entry {
    /// The name in the engine. None before the network exists, and after its removal.
    name: Option<String>,
    /// Number of containers that need the network.
    users: usize,
    unused_since: Mono,
    addresses: AddressBook,
}

/// Keeps a network until the value is dropped.
pub(super) struct NetworkUse {
    usage: Arc<Usage>,
    key: Key,
    /// The address of the container, if its service keeps it.
    address: Option<Ipv4Addr>,
}

impl NetworkUse {
    /// Chooses the address of a new instance of a compose service. `None` leaves the choice to the engine.
    ///
    /// # Errors
    /// The engine does not describe the network.
    pub(super) async fn choose_address(
        &mut self,
        client: &bollard::Docker,
        spec: &LaunchSpec,
        name: &str,
    ) -> Result<Option<Ipv4Addr>, String> {
        let Some(service) = spec.service.as_ref().filter(|service| !service.is_one_off) else {
            return Ok(None);
        };
        let _unchanged = self.usage.replacements.get(self.key.without_settings()).read_owned().await;
        let found = client.inspect_network(name, None).await.map_err(|error| explain(&error))?;
        let is_free = found.labels.as_ref().is_some_and(|labels| labels.contains_key(labels::FREE_SUBNET));
        let is_given = spec.networks.get(&self.key.name).is_some_and(NetworkSettings::has_ipv4_subnet);
        // Docker refuses a chosen address in other networks.
        let Some(network) = engine_network(&found).filter(|_| is_free || is_given) else { return Ok(None) };
        let range = is_free.then(|| network_ranges::of_instances(network.subnet));
        let mut networks = self.usage.networks();
        let Some(entry) = networks.get_mut(&self.key) else { return Ok(None) };
        self.address = entry.addresses.choose(&holder_of(service), network.subnet, range, &network.taken);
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

impl Usage {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            clock: SystemClock::new(),
            networks: Mutex::default(),
            changes: LockTable::default(),
            replacements: LockTable::default(),
        })
    }

    /// Waits until nothing else changes a network.
    pub(super) async fn lock(&self, key: &Key) -> OwnedMutexGuard<()> {
        let changing = self.changes.get(key.without_settings()).lock_owned().await;
        // A replacement goes on if its launch is cancelled.
        drop(self.replacements.get(key.without_settings()).read_owned().await);
        changing
    }

    fn networks(&self) -> MutexGuard<'_, BTreeMap<Key, Entry>> {
        self.networks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until no network of a task is being replaced, and delays replacements until the value is dropped.
    pub(super) async fn delay_replacements(&self, spec: &LaunchSpec) -> Vec<OwnedRwLockReadGuard<()>> {
        let mut delays = Vec::new();
        // All starts take the locks in the order of the names.
        for name in spec.networks.keys() {
            delays.push(
                self.replacements.get((spec.framework_id.to_string(), name.clone())).read_owned().await,
            );
        }
        delays
    }

    /// Waits for the starts in a network, and delays further ones until the value is dropped.
    pub(super) async fn begin_replacement(&self, key: &Key) -> OwnedRwLockWriteGuard<()> {
        self.replacements.get(key.without_settings()).write_owned().await
    }

    /// Records that a network has taken the place of one with earlier settings.
    pub(super) fn note_replacement(&self, earlier: &Key, key: &Key) {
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
    pub(super) fn names(&self) -> Vec<(Key, String)> {
        self.networks().iter().filter_map(|(key, entry)| Some((key.clone(), entry.name.clone()?))).collect()
    }

    pub(super) fn begin(self: &Arc<Self>, key: Key) -> NetworkUse {
        self.networks().entry(key.clone()).or_default().users += 1;
        NetworkUse { usage: Arc::clone(self), key, address: None }
    }

    /// Records that the engine has a network, or that it has it no more.
    pub(super) fn set_name(&self, key: &Key, name: Option<String>) {
        let now = self.clock.now().mono;
        let mut networks = self.networks();
        let entry =
            networks.entry(key.clone()).or_insert_with(|| Entry { unused_since: now, ..Entry::default() });
        entry.name = name;
        if entry.users == 0 && entry.name.is_none() {
            networks.remove(key);
        }
    }

    /// The networks that no container has needed for some time.
    fn unused(&self, at_least: Duration) -> Vec<Key> {
        let now = self.clock.now().mono;
        let networks = self.networks();
        let unused = networks.iter().filter(|(_, entry)| entry.is_unused(now, at_least));
        unused.map(|(key, _)| key.clone()).collect()
    }

    /// Removes the networks that no container has needed for some time. Networks that others use or change stay.
    /// The caller has the lock of `locked`.
    pub(super) async fn remove_unused(
        &self,
        client: &bollard::Docker,
        at_least: Duration,
        locked: Option<&Key>,
    ) {
        for key in self.unused(at_least) {
            // Two launches that clean up must not wait for each other's locks.
            let changing = self.changes.get(key.without_settings()).try_lock_owned();
            if changing.is_err() && locked.map(Key::without_settings) != Some(key.without_settings()) {
                continue;
            }
            let now = self.clock.now().mono;
            let name = {
                let networks = self.networks();
                let entry = networks.get(&key).filter(|entry| entry.is_unused(now, at_least));
                entry.and_then(|entry| entry.name.clone())
            };
            let Some(name) = name else { continue };
            // The engine would remove it, and then refuse to start the stopped containers.
            let removed = match project_networks::has_containers(client, &name, CONFIG_HASH).await {
                true => Err("it has containers of a project".to_owned()),
                false => remove(client, &name).await.map_err(String::from),
            };
            match removed {
                Ok(()) => self.set_name(&key, None),
                Err(problem) => {
                    tracing::debug!(%problem, network = %name, "cannot remove an unused network; trying again later");
                    if let Some(entry) = self.networks().get_mut(&key) {
                        entry.unused_since = now;
                    }
                }
            }
        }
    }
}

impl Entry {
    fn is_unused(&self, now: Mono, at_least: Duration) -> bool {
        self.users == 0 && now.since(self.unused_since) >= at_least
    }
}

#[cfg(test)]
#[path = "network_usage_tests.rs"]
mod tests;
