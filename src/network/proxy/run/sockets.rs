//! This node's service addresses, and the tasks that listen on them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use mesita_api::discovery::{EngineNetwork, NodeAddress, Port, Protocol};
use mesita_base::address::Subnet;
use mesita_base::backoff::Backoff;
use mesita_os::host::network_device_index;
use mesita_os::virtual_host::VirtualHost;
use tokio::task::{AbortHandle, JoinHandle};

use super::borrowed::BorrowedAddress;
use super::descriptors::OfferedDescriptor;
use super::listeners::{self, Place};
use super::{Shared, VIRTUAL_RANGE};
use crate::proxy::core::{Effect, ServiceAddress, ServicePort};

/// Pauses between attempts to follow the ports of another node: the first, and the longest.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// The addresses of this node for services, and the tasks that listen there.
#[derive(Default)]
pub(super) struct Sockets {
    /// The hosts with the addresses in networks of the engine, by the bridges of these networks.
    hosts: BTreeMap<String, Arc<VirtualHost>>,
    /// For each of these bridges, its device index and its subnet when its host was last connected to it.
    connected: BTreeMap<String, (Option<u32>, Subnet)>,
    /// In place of the hosts, if the proxy has a lender.
    pub(super) borrowed: BTreeMap<Ipv4Addr, Arc<BorrowedAddress>>,
    /// The hosts and their routes for a successor, by their names in `Descriptors`.
    offered: BTreeMap<String, OfferedDescriptor>,
    /// Whether another process listens in the place of this one.
    is_passive: bool,
    virtual_host: VirtualAddresses,
    /// The virtual addresses outside of the usual range that this node has.
    own_addresses: BTreeSet<Ipv4Addr>,
    /// The tasks that listen on ports of this machine.
    published: BTreeMap<(IpAddr, Port), JoinHandle<()>>,
    listeners: BTreeMap<(ServiceAddress, Port), AbortHandle>,
    followed: BTreeMap<NodeAddress, AbortHandle>,
    heartbeats: BTreeMap<NodeAddress, AbortHandle>,
    /// Whether the log says why containers do not find services on other nodes.
    has_warned: bool,
}

/// The host with the virtual addresses.
#[derive(Default)]
enum VirtualAddresses {
    /// No port has needed one yet.
    #[default]
    Unused,
    /// This node has them.
    Own(Arc<VirtualHost>),
    /// Another node of this machine has them. They are the same in the whole cluster.
    OfOtherNode,
    /// There are none.
    Impossible,
}

impl Sockets {
    pub(super) async fn perform(&mut self, effect: Effect, shared: &Arc<Shared>) {
        match effect {
            Effect::FollowHeartbeats(nodes) => {
                let start = |node| tokio::spawn(follow_heartbeats(Arc::clone(shared), node));
                run_for_each(&mut self.heartbeats, nodes, start);
            }
            _ if self.is_passive => {}
            Effect::AddAddress(at) => self.add_address(at, shared).await,
            Effect::RemoveAddress(at) => self.remove_address(at).await,
            Effect::LeaveNetwork(bridge) => {
                self.hosts.remove(&bridge);
                self.connected.remove(&bridge);
                self.offered.remove(&host_name(&bridge));
            }
            Effect::Listen(at, port) => self.listen(at, port, shared),
            Effect::Close(at, port) => {
                if let Some(listener) = self.listeners.remove(&(at, port)) {
                    listener.abort();
                }
            }
            Effect::TooManyListeners => {
                tracing::warn!(
                    "this node is forwarding too many service ports, so some cannot be reached by name"
                );
            }
            Effect::Follow(nodes) => {
                run_for_each(&mut self.followed, nodes, |node| {
                    tokio::spawn(follow(Arc::clone(shared), node))
                });
            }
            Effect::Publish(address, port) => {
                let at = (address, port.1);
                let listening = listeners::listen(Arc::clone(shared), Place::Machine, address, port);
                self.published.insert(at, tokio::spawn(listening));
            }
            Effect::Withdraw(address, port) => {
                if let Some(listener) = self.published.remove(&(address, port)) {
                    listener.abort();
                    // The port is free only when the task has dropped its socket. The error says that it was aborted.
                    let _ = listener.await;
                }
            }
            Effect::Announce(change) => {
                if !matches!(self.virtual_host, VirtualAddresses::Impossible) {
                    shared.names.apply(vec![change]);
                }
            }
            // `State::change` has dealt with these.
            Effect::EndConnections(_)
            | Effect::EndPrimary(_)
            | Effect::EndConnectionsFrom(_)
            | Effect::TellNames(_) => {}
        }
    }

    /// Ends everything except for open connections.
    pub(super) fn close(&mut self) {
        self.listeners.values().chain(self.followed.values()).for_each(AbortHandle::abort);
        self.heartbeats.values().for_each(AbortHandle::abort);
        self.published.values().for_each(JoinHandle::abort);
        *self = Self::default();
    }

    /// Closes all listeners, and opens no others. The hosts keep their addresses for the successor.
    pub(super) async fn stop_listening(&mut self) {
        let (heartbeats, published) =
            (std::mem::take(&mut self.heartbeats), std::mem::take(&mut self.published));
        self.close();
        (self.heartbeats, self.is_passive) = (heartbeats, true);
        for listener in published.into_values() {
            listener.abort();
            // The error says that it was aborted.
            let _ = listener.await;
        }
    }

    /// Takes over a host of the predecessor or creates one, and offers it to the successor.
    async fn open_host(
        &mut self,
        name: String,
        shared: &Shared,
        create: impl FnOnce() -> io::Result<VirtualHost> + Send + 'static,
    ) -> io::Result<VirtualHost> {
        let host = match shared.descriptors.take_inherited(&name) {
            Some(descriptor) => VirtualHost::from_descriptor(descriptor)?,
            None => blocking(create).await?,
        };
        self.offer(name, &host, shared)?;
        Ok(host)
    }

    fn offer(&mut self, name: String, host: &VirtualHost, shared: &Shared) -> io::Result<()> {
        self.offered.insert(name.clone(), shared.descriptors.offer(name, host.descriptor()?));
        Ok(())
    }

    /// Creates a host for the addresses in a network. Returns false if that is not possible.
    pub(super) async fn join_network(&mut self, network: &EngineNetwork, shared: &Shared) -> bool {
        if shared.lender.is_some() {
            return true;
        }
        if !self.hosts.contains_key(&network.bridge) && !self.add_bridge_host(network, shared).await {
            return false;
        }
        self.connect(&network.bridge, network.subnet).await
    }

    /// Connects the hosts whose bridges have been created again without a task joining them afterward, as after a
    /// failed change to a network's settings.
    pub(super) async fn follow_bridges(&mut self) {
        for (bridge, (index, subnet)) in self.connected.clone() {
            if network_device_index(&bridge).is_some_and(|present| Some(present) != index) {
                self.connect(&bridge, subnet).await;
            }
        }
    }

    /// Connects a host to its bridge. Docker disconnects it when it recreates the bridge under the same name.
    async fn connect(&mut self, bridge: &str, subnet: Subnet) -> bool {
        let Some(host) = self.hosts.get(bridge).cloned() else { return false };
        self.connected.insert(bridge.to_owned(), (network_device_index(bridge), subnet));
        let name = bridge.to_owned();
        let outcome = blocking(move || host.rejoin(&name, subnet)).await;
        outcome
            .inspect_err(|error| tracing::warn!(%error, %bridge, "cannot connect the proxy to a network"))
            .is_ok()
    }

    async fn add_bridge_host(&mut self, network: &EngineNetwork, shared: &Shared) -> bool {
        let (bridge, subnet) = (network.bridge.clone(), network.subnet);
        let own = shared.nodes.own_id().to_string();
        let create = move || VirtualHost::in_bridge(&bridge, subnet, &own);
        match self.open_host(host_name(&network.bridge), shared, create).await {
            Ok(host) => {
                self.hosts.insert(network.bridge.clone(), Arc::new(host));
                true
            }
            Err(error) => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    tracing::warn!(
                        %error,
                        "containers on this node can only reach services on the same host; to reach other \
                         hosts, run the node as root on the Docker host"
                    );
                }
                false
            }
        }
    }

    async fn add_address(&mut self, at: ServiceAddress, shared: &Shared) {
        let Some(bridge) = &at.bridge else {
            self.add_virtual_host(shared).await;
            return self.add_named_address(at.address, shared).await;
        };
        if let Some(lender) = shared.lender.clone() {
            match BorrowedAddress::new(lender, bridge.clone(), at.address).await {
                Ok(place) => drop(self.borrowed.insert(at.address, Arc::new(place))),
                Err(error) => {
                    tracing::warn!(%error, %bridge, "cannot get an address for a replica name")
                }
            }
        }
        let (Some(host), address) = (self.hosts.get(bridge).cloned(), at.address) else { return };
        // An inherited host has its addresses already.
        if let Err(error) = blocking(move || host.add_address(address)).await
            && error.kind() != io::ErrorKind::AlreadyExists
        {
            tracing::warn!(%error, %address, %bridge, "cannot add a service address");
        }
    }

    async fn remove_address(&mut self, at: ServiceAddress) {
        if let (None, VirtualAddresses::Own(host)) = (&at.bridge, &self.virtual_host)
            && self.own_addresses.remove(&at.address)
        {
            let (host, address) = (Arc::clone(host), at.address);
            self.offered.remove(&route_name(address));
            if let Err(error) = blocking(move || host.remove_route(address)).await {
                tracing::warn!(%error, %address, "cannot remove an app's virtual address");
            }
            return;
        }
        self.borrowed.remove(&at.address);
        // The host of virtual addresses has all others of them from the beginning.
        let host = at.bridge.as_ref().and_then(|bridge| self.hosts.get(bridge)).cloned();
        let (Some(host), address) = (host, at.address) else { return };
        if let Err(error) = blocking(move || host.remove_address(address)).await {
            tracing::warn!(%error, %address, "cannot remove a service address");
        }
    }

    /// Adds a virtual address that a definition names. The host has all others from the beginning.
    async fn add_named_address(&mut self, address: Ipv4Addr, shared: &Shared) {
        let VirtualAddresses::Own(host) = &self.virtual_host else { return };
        if virtual_range().contains(address) {
            return;
        }
        let is_of_node = shared.state().core.is_address_of_node(address);
        if is_of_node {
            tracing::warn!(%address, "ignoring a VIP label because a host in the cluster has this address; choose an address \
                 that no host uses");
            return;
        }
        let (host, name) = (Arc::clone(host), route_name(address));
        let added = match (shared.descriptors.take_inherited(&name), Arc::clone(&host)) {
            (Some(_), _) => Ok(()),
            (None, host) => blocking(move || host.add_route(address)).await,
        };
        match added.and_then(|()| self.offer(name, &host, shared)) {
            Ok(()) => {
                self.own_addresses.insert(address);
            }
            Err(error) => {
                tracing::warn!(%error, %address, "cannot set up the virtual address from an app's definition on this host");
            }
        }
    }

    async fn add_virtual_host(&mut self, shared: &Shared) {
        if !matches!(self.virtual_host, VirtualAddresses::Unused) {
            return;
        }
        let create = || VirtualHost::with_range(virtual_range());
        self.virtual_host = match self.open_host("virtual host".to_owned(), shared, create).await {
            Ok(host) => VirtualAddresses::Own(Arc::new(host)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && shared.is_alone => {
                tracing::warn!(
                    "ignoring VIP labels because another cluster on this host is using the virtual addresses"
                );
                VirtualAddresses::Impossible
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                tracing::warn!("another node on this host is serving the virtual addresses of apps");
                VirtualAddresses::OfOtherNode
            }
            Err(error) => {
                tracing::warn!(%error, "ignoring VIP labels on this host because virtual addresses require root");
                VirtualAddresses::Impossible
            }
        };
    }

    fn listen(&mut self, at: ServiceAddress, port: ServicePort, shared: &Arc<Shared>) {
        if let Some(place) = self.borrowed.get(&at.address).filter(|_| port.1.protocol == Protocol::Tcp) {
            let (address, at) = ((at.address, port.1.number).into(), (at, port.1));
            let listening = listeners::listen_borrowed(Arc::clone(shared), Arc::clone(place), address, port);
            return drop(self.listeners.insert(at, tokio::spawn(listening).abort_handle()));
        }
        let host = match (&at.bridge, &self.virtual_host) {
            (Some(bridge), _) => self.hosts.get(bridge),
            (None, VirtualAddresses::Own(host)) => {
                let has_address =
                    virtual_range().contains(at.address) || self.own_addresses.contains(&at.address);
                Some(host).filter(|_| has_address)
            }
            (None, _) => None,
        };
        let Some(host) = host.cloned() else { return };
        let place = Place::VirtualHost(host, at.bridge.clone().unwrap_or_default());
        let (address, at) = (at.address.into(), (at, port.1));
        let listening = listeners::listen(Arc::clone(shared), place, address, port);
        self.listeners.insert(at, tokio::spawn(listening).abort_handle());
    }
}

/// Starts and aborts tasks, so that one runs for each of these nodes.
fn run_for_each(
    running: &mut BTreeMap<NodeAddress, AbortHandle>,
    nodes: BTreeSet<NodeAddress>,
    start: impl Fn(NodeAddress) -> JoinHandle<()>,
) {
    running.retain(|node, task| {
        let is_wanted = nodes.contains(node);
        if !is_wanted {
            task.abort();
        }
        is_wanted
    });
    for node in nodes {
        running.entry(node.clone()).or_insert_with(|| start(node).abort_handle());
    }
}

async fn follow_heartbeats(shared: Arc<Shared>, node: NodeAddress) {
    let report = |liveness| shared.update(|core| core.set_liveness(node.id, liveness));
    shared.nodes.follow_heartbeats(&node, &report).await;
}

/// The name of the host in a network, for a successor.
fn host_name(bridge: &str) -> String {
    format!("host {bridge}")
}

/// The name under which a successor learns that the virtual host has an address outside of its range.
fn route_name(address: Ipv4Addr) -> String {
    format!("route {address}")
}

fn virtual_range() -> Subnet {
    Subnet::new(VIRTUAL_RANGE.0, VIRTUAL_RANGE.1)
}

/// Runs something that blocks for a short time.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// Follows on which ports the containers of a node listen, until the task is aborted. While the node does not answer,
/// its last report counts.
async fn follow(shared: Arc<Shared>, node: NodeAddress) {
    if node.id == shared.nodes.own_id() {
        let mut ports = shared.ports.subscribe();
        loop {
            let list = ports.borrow_and_update().as_ref().clone();
            shared.update(|core| core.set_ports(node.id, list));
            if ports.changed().await.is_err() {
                return;
            }
        }
    }
    let mut backoff = Backoff::new(RETRY_DELAYS.0, 2.0, RETRY_DELAYS.1);
    loop {
        match shared.nodes.listening_ports(&node).await {
            Ok(mut lists) => {
                backoff.reset();
                while let Some(list) = lists.next().await {
                    shared.update(|core| core.set_ports(node.id, list));
                }
            }
            Err(error) => tracing::debug!(%error, node = %node.id, "cannot watch a node's ports"),
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}
