//! Forwards connections and datagrams to services, as `core` decides.
//!
//! The core is notified of each change immediately. `Shared::perform_effects` then performs the effects in order:
//! `sockets` owns the addresses and the listeners, `listeners` accepts connections, `connect` forwards them, and
//! `ports` watches this node's containers. `datagrams` and `task_sockets` do the same for UDP. `health_checks` connects
//! the service framework to tasks. In a single-node cluster, `single_node` stands in for the other nodes. `own_process`
//! and `descriptors` let the proxy outlive its node.

mod borrowed;
mod connect;
mod datagrams;
mod descriptors;
mod health_checks;
mod listeners;
mod own_process;
mod ports;
mod single_node;
mod sockets;
mod task_sockets;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use async_trait::async_trait;
use mesita_api::discovery::{
    DirectoryChange, EngineNetwork, ListeningPorts, NodeAddress, ProjectService, Protocol, TaskKey, TaskPort,
};
use mesita_api::interfaces::tunnels::{DatagramQueues, OtherNodes, OwnTasks};
use mesita_api::interfaces::{AddressLender, DirectoryApi, ServiceAddresses, ServiceGuard, ServiceNetwork};
use mesita_api::replicas::Role;
use mesita_api::service_names::NamesOfServices;
use mesita_base::address::Subnet;
use mesita_base::connections::{ConnectionLimits, Connections};
use mesita_base::id::NodeId;
use mesita_base::rng::Rng;
use mesita_base::spawn::BackgroundJobs;
use mesita_os::host;
use tokio::net::TcpStream;
use tokio::sync::{Notify, Semaphore, watch};

pub use self::descriptors::{Descriptors, OfferedDescriptor};
pub use self::own_process::Routes;
use self::ports::PortWatcher;
use self::single_node::SingleNode;
use self::sockets::Sockets;
use crate::discovery::run::Handle as Directory;
use crate::proxy::core::{Backend, Effect, Proxy, ServicePort};

/// The range of the virtual addresses. No network on the internet has them (RFC 2544).
const VIRTUAL_RANGE: (Ipv4Addr, u8) = (Ipv4Addr::new(198, 19, 0, 0), 16);
/// Forwarded connections may use one in this many file descriptors of the process. Each needs two.
const DESCRIPTORS_PER_CONNECTION: usize = 6;
/// The sockets for datagrams to the tasks of this node may use one in this many file descriptors.
const DESCRIPTORS_PER_TASK_SOCKET: usize = 8;
/// Time that the launch of a container waits until this node knows all others. Only a new leader lacks some for longer.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between checks whether this node knows all others.
const DIRECTORY_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between the ticks of the core.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// The proxy of a node. Clones share it.
#[derive(Clone)]
pub struct Handle {
    shared: Arc<Shared>,
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Proxy")
    }
}

/// What all connections and containers share.
struct Shared {
    nodes: Arc<dyn OtherNodes>,
    lender: Option<Arc<dyn AddressLender>>,
    state: Mutex<State>,
    /// Held while effects are performed, so that they keep their order.
    sockets: tokio::sync::Mutex<Sockets>,
    /// Wakes the background job, because there are effects.
    has_effects: Notify,
    descriptors: Descriptors,
    ports: Arc<PortWatcher>,
    connections: Arc<Connections>,
    /// Limits the number of sockets for datagrams to tasks.
    task_sockets: Arc<Semaphore>,
    /// Virtual addresses, as the tasks of a directory.
    names: Directory,
    /// Whether the cluster has no other node, and never will.
    is_alone: bool,
    /// The port that the heartbeats of this node announce. 0: none.
    data_port: AtomicU16,
    /// True when the node stops. Then all connections end.
    has_stopped: watch::Sender<bool>,
}

struct State {
    core: Proxy,
    /// Effects of the core that nobody has performed yet.
    effects: Vec<Effect>,
    /// The names of the services that run.
    services: watch::Sender<Arc<NamesOfServices>>,
    /// The tasks with connections. Dropping the sender ends them.
    ends: BTreeMap<TaskKey, watch::Sender<()>>,
    /// The same for the connections that tasks have as primaries.
    primary_ends: BTreeMap<TaskKey, watch::Sender<()>>,
    /// The nodes with connections to the tasks of this one. Dropping the sender ends them.
    peers: BTreeMap<NodeId, watch::Sender<()>>,
    /// See [`Proxy::take_view`].
    view: Directory,
}

impl Handle {
    /// Creates a proxy that reaches other nodes through `nodes`. It does nothing before [`Handle::start`].
    #[must_use]
    pub fn new(nodes: Arc<dyn OtherNodes>) -> Self {
        Self::with(nodes, None, false)
    }

    /// Creates the proxy of a cluster that has only this node. It serves virtual addresses, and replicas at those of `lender`.
    #[must_use]
    pub fn of_single_node(own: NodeId, lender: Option<Arc<dyn AddressLender>>) -> Self {
        Self::with(Arc::new(SingleNode(own)), lender, true)
    }

    /// Creates a proxy that serves only replicas with an identity. All agents run in this process.
    #[must_use]
    pub fn for_replicas(own: NodeId, lender: Option<Arc<dyn AddressLender>>) -> Self {
        let proxy = Self::of_single_node(own, lender);
        proxy.shared.state().core.serves_only_replicas = true;
        proxy
    }

    fn with(nodes: Arc<dyn OtherNodes>, lender: Option<Arc<dyn AddressLender>>, is_alone: bool) -> Self {
        let range = Subnet::new(VIRTUAL_RANGE.0, VIRTUAL_RANGE.1);
        let mut core = Proxy::new(nodes.own_id(), nodes.cluster_id(), range);
        if is_alone {
            core.leave_ports_to_engine();
        }
        let total = (host::open_files() / DESCRIPTORS_PER_CONNECTION).max(2);
        // A single container cannot use all connections.
        let limits = ConnectionLimits { total, per_client: total - total / 4 };
        let task_sockets =
            (host::open_files() / DESCRIPTORS_PER_TASK_SOCKET).clamp(1, Semaphore::MAX_PERMITS);
        let shared = Shared {
            nodes,
            lender,
            state: Mutex::new(State {
                core,
                effects: Vec::new(),
                services: watch::Sender::default(),
                ends: BTreeMap::new(),
                primary_ends: BTreeMap::new(),
                peers: BTreeMap::new(),
                view: Directory::default(),
            }),
            sockets: tokio::sync::Mutex::default(),
            has_effects: Notify::new(),
            descriptors: Descriptors::default(),
            ports: Arc::default(),
            connections: Connections::new("forwarder", limits),
            task_sockets: Arc::new(Semaphore::new(task_sockets)),
            names: Directory::default(),
            is_alone,
            data_port: AtomicU16::new(0),
            has_stopped: watch::Sender::new(false),
        };
        // A reader of the names then forgets those of an earlier proxy.
        shared.names.apply(vec![DirectoryChange::Complete]);
        Self { shared: Arc::new(shared) }
    }

    /// Follows the directory, and forwards connections in the background.
    pub fn start(&self, jobs: &mut BackgroundJobs, directory: Arc<dyn DirectoryApi>) {
        self.start_jobs(jobs, Some(directory));
    }

    fn start_jobs(&self, jobs: &mut BackgroundJobs, directory: Option<Arc<dyn DirectoryApi>>) {
        let (shared, mut shutdown) = (Arc::clone(&self.shared), jobs.shutdown());
        jobs.spawn("forwarder", async move {
            tokio::select! {
                () = shared.run(directory) => {}
                () = shutdown.requested() => {}
            }
            shared.has_stopped.send_replace(true);
            shared.sockets.lock().await.close();
            Ok(())
        });
        let (ports, mut shutdown) = (Arc::clone(&self.shared.ports), jobs.shutdown());
        jobs.spawn("listening ports", async move {
            tokio::select! {
                () = ports.run() => {}
                () = shutdown.requested() => {}
            }
            Ok(())
        });
    }

    /// The forwarded connections, for metrics.
    #[must_use]
    pub fn connections(&self) -> Arc<Connections> {
        Arc::clone(&self.shared.connections)
    }

    /// The directory as the proxy sees it, for the ingress. It keeps the tasks of stopped nodes, and only tasks that should
    /// get new connections are ready in it.
    #[must_use]
    pub fn view(&self) -> Arc<dyn DirectoryApi> {
        Arc::new(self.shared.state().view.clone())
    }

    /// Tells other nodes at which port the data plane of this one accepts them.
    pub fn announce_data_port(&self, port: u16) {
        self.shared.data_port.store(port, Ordering::Relaxed);
    }

    /// The virtual addresses, as tasks that have them.
    #[must_use]
    pub fn names(&self) -> Arc<dyn DirectoryApi> {
        Arc::new(self.shared.names.clone())
    }
}

impl Shared {
    async fn run(self: &Arc<Self>, directory: Option<Arc<dyn DirectoryApi>>) {
        // No change waits for the effects of earlier ones: connections must not go to instances that have ended.
        tokio::select! {
            () = self.follow(directory) => {}
            () = self.perform_all_effects() => {}
            () = self.tick() => {}
            () = self.follow_bridges() => {}
        }
    }

    async fn tick(&self) {
        loop {
            tokio::time::sleep(TICK_INTERVAL).await;
            self.update(Proxy::tick);
        }
    }

    async fn follow_bridges(&self) {
        loop {
            tokio::time::sleep(TICK_INTERVAL).await;
            self.sockets.lock().await.follow_bridges().await;
        }
    }

    async fn follow(&self, directory: Option<Arc<dyn DirectoryApi>>) {
        let Some(directory) = directory else { return std::future::pending().await };
        let mut changes = directory.watch().await;
        while let Some(changes) = changes.recv().await {
            self.update(|core| changes.into_iter().for_each(|change| core.apply(change)));
        }
    }

    async fn perform_all_effects(self: &Arc<Self>) {
        loop {
            self.has_effects.notified().await;
            self.perform_effects(&mut *self.sockets.lock().await).await;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the core. The background job performs the effects.
    fn update(&self, change: impl FnOnce(&mut Proxy)) {
        self.state().change(change);
        self.has_effects.notify_one();
    }

    /// Changes the core, and performs the effects.
    async fn change<T>(self: &Arc<Self>, change: impl FnOnce(&mut Proxy) -> T) -> T {
        let outcome = self.state().change(change);
        self.perform_effects(&mut *self.sockets.lock().await).await;
        outcome
    }

    /// Performs the effects of all changes so far.
    async fn perform_effects(self: &Arc<Self>, sockets: &mut Sockets) {
        let effects = std::mem::take(&mut self.state().effects);
        for effect in effects {
            sockets.perform(effect, self).await;
        }
    }

    /// See [`ServiceNetwork::join`].
    async fn join(
        self: Arc<Self>,
        network: EngineNetwork,
        services: BTreeMap<ProjectService, Option<Ipv4Addr>>,
    ) -> Option<ServiceAddresses> {
        let mut sockets = self.sockets.lock().await;
        if !sockets.join_network(&network, &self).await {
            return None;
        }
        let addresses = self.state().change(|core| core.join(&network, services));
        self.perform_effects(&mut sockets).await;
        let has_all =
            self.lender.is_none() || addresses.values().all(|address| sockets.borrowed.contains_key(address));
        drop(sockets);
        let known = KnownAddresses {
            shared: self,
            bridge: network.bridge,
            addresses: addresses.values().copied().collect(),
        };
        has_all.then(|| ServiceAddresses { addresses, guard: Box::new(known) })
    }

    /// See [`ServiceNetwork::reserve_ports`].
    async fn reserve_ports(self: Arc<Self>, ports: Vec<(u16, u16)>) -> ReservedPorts {
        let reservation = self.change(|core| core.reserve_ports(ports)).await;
        ReservedPorts { shared: self, reservation }
    }

    /// The instances for a connection, each with a receiver that fails when the task has ended or has lost its role.
    fn choose(&self, port: &ServicePort) -> Vec<(Backend, watch::Receiver<()>)> {
        let mut state = self.state();
        let chosen = state.core.choose(port, &mut Rng::new(rand::random()));
        let with_end = |backend: Backend| {
            let end = match port.0.role() {
                Some(Role::Primary) => {
                    state.primary_ends.entry(backend.task.clone()).or_default().subscribe()
                }
                _ => state.end_of(&backend.task),
            };
            (backend, end)
        };
        chosen.into_iter().map(with_end).collect()
    }

    /// Whether other nodes run tasks, too. Waits for a moment if this node does not know all of them yet.
    async fn has_other_nodes(&self) -> bool {
        let is_known = async {
            while !self.state().core.is_complete() {
                tokio::time::sleep(DIRECTORY_CHECK_INTERVAL).await;
            }
        };
        if tokio::time::timeout(DIRECTORY_TIMEOUT, is_known).await.is_err() {
            tracing::debug!("starting a container before this node has discovered all other nodes");
        }
        self.state().core.has_other_nodes()
    }
}

impl State {
    /// Changes the core. Effects for [`Sockets`] wait for [`Shared::perform_effects`].
    fn change<T>(&mut self, change: impl FnOnce(&mut Proxy) -> T) -> T {
        let outcome = change(&mut self.core);
        for effect in self.core.take_effects() {
            match effect {
                Effect::EndConnections(task) => drop(self.ends.remove(&task)),
                Effect::EndPrimary(task) => drop(self.primary_ends.remove(&task)),
                Effect::EndConnectionsFrom(node) => drop(self.peers.remove(&node)),
                Effect::TellNames(names) => drop(self.services.send_replace(names)),
                effect => self.effects.push(effect),
            }
        }
        self.view.apply(self.core.take_view());
        outcome
    }

    /// A receiver that fails when the task has ended.
    fn end_of(&mut self, task: &TaskKey) -> watch::Receiver<()> {
        self.ends.entry(task.clone()).or_insert_with(|| watch::Sender::new(())).subscribe()
    }
}

/// The addresses that a container knows.
struct KnownAddresses {
    shared: Arc<Shared>,
    bridge: String,
    addresses: Vec<Ipv4Addr>,
}

impl Drop for KnownAddresses {
    fn drop(&mut self) {
        self.shared.update(|core| {
            self.addresses.iter().for_each(|address| core.leave(&self.bridge, *address));
        });
    }
}

/// The ports that a task uses.
struct ReservedPorts {
    shared: Arc<Shared>,
    reservation: u64,
}

impl Drop for ReservedPorts {
    fn drop(&mut self) {
        self.shared.update(|core| core.release_ports(self.reservation));
    }
}

#[async_trait]
impl ServiceNetwork for Handle {
    async fn join(
        &self,
        network: EngineNetwork,
        services: BTreeMap<ProjectService, Option<Ipv4Addr>>,
    ) -> Option<ServiceAddresses> {
        self.give_addresses(network, self.needed_addresses(services).await?).await
    }

    async fn forward(
        &self,
        network: EngineNetwork,
        services: BTreeMap<ProjectService, Option<Ipv4Addr>>,
    ) -> Option<ServiceAddresses> {
        self.give_addresses(network, services).await
    }

    fn names_of_services(&self) -> watch::Receiver<Arc<NamesOfServices>> {
        self.shared.state().services.subscribe()
    }

    async fn reserve_ports(&self, ports: Vec<(u16, u16)>) -> ServiceGuard {
        // The caller may drop this future when a launch is cancelled, but the effects must happen.
        match tokio::spawn(Arc::clone(&self.shared).reserve_ports(ports)).await {
            Ok(reserved) => Box::new(reserved),
            Err(error) => {
                tracing::error!(%error, "this node may still be using ports that a task needs");
                Box::new(())
            }
        }
    }

    async fn owns_published_ports(&self) -> bool {
        self.shared.has_other_nodes().await && self.shared.state().core.owns_published_ports()
    }

    fn watch_ports(&self, task: TaskKey, pid: u32) -> ServiceGuard {
        Box::new(self.shared.ports.add(task, pid))
    }
}

#[async_trait]
impl OwnTasks for Handle {
    async fn connect(&self, peer: NodeId, port: &TaskPort) -> io::Result<TcpStream> {
        let found = self.shared.state().core.find(peer, port, Protocol::Tcp);
        connect::connect_here(&found.map_err(io::Error::other)?).await
    }

    async fn carry_datagrams(
        &self,
        peer: NodeId,
        port: &TaskPort,
        clients: &mut DatagramQueues,
    ) -> io::Result<()> {
        let found = {
            let mut state = self.shared.state();
            let addresses = state.core.find(peer, port, Protocol::Udp);
            addresses.map(|addresses| (addresses, state.end_of(&port.task)))
        };
        let (addresses, mut end) = found.map_err(io::Error::other)?;
        tokio::select! {
            () = task_sockets::carry(&self.shared.task_sockets, &addresses, clients) => Ok(()),
            // The sender never sends, so this means that the task has ended. Another one may get its address.
            _ = end.changed() => Err(io::Error::other("the target instance has stopped")),
        }
    }

    fn listening_ports(&self, peer: NodeId) -> io::Result<watch::Receiver<Arc<ListeningPorts>>> {
        self.shared.state().core.check_peer(peer).map_err(io::Error::other)?;
        Ok(self.shared.ports.subscribe())
    }

    fn data_port(&self) -> Option<u16> {
        Some(self.shared.data_port.load(Ordering::Relaxed)).filter(|port| *port > 0)
    }

    fn silent_nodes(&self) -> Vec<NodeAddress> {
        self.shared.state().core.silent_nodes()
    }

    async fn lost(&self, peer: NodeId) {
        let mut end = self.shared.state().peers.entry(peer).or_default().subscribe();
        // The sender never sends, so the error means that the node is lost.
        let _ = end.changed().await;
    }
}
