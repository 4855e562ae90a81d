//! The state of a node's proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use mesita_api::discovery::{
    DirectoryChange, Endpoint, EngineNetwork, ListeningPorts, Liveness, NodeAddress, Port, ProjectService,
    Protocol, TaskKey, TaskPort,
};
use mesita_api::replicas::Role;
use mesita_api::service_names::NamesOfServices;
use mesita_base::address::Subnet;
use mesita_base::id::NodeId;

use super::absences::Absences;
use super::addresses::Networks;
use super::backends::{Backends, Destination, ServicePort, Target, ports_of_task};
use super::effects::{Effect, ServiceAddress, announced};
use super::nodes::{Nodes, Refusal, Route};
use super::primaries::{Primary, services_of};
use super::published::PublishedPorts;
use crate::discovery::core::Unconfirmed;

/// Maximum number of ports on which the proxy listens. Each needs a file descriptor. Above it, further ones stay
/// closed.
const MAX_LISTENERS: usize = 4_096;
/// Maximum number of nodes whose heartbeats the proxy follows. Each needs a connection. The proxy reaches further nodes
/// only while they run, and keeps no routes to them.
const MAX_HEARTBEAT_NODES: usize = 512;

/// Decides what a node forwards.
#[derive(Debug)]
pub struct Proxy {
    cluster_id: String,
    /// The addresses for [`Destination::Virtual`].
    virtual_range: Subnet,
    pub(super) nodes: Nodes,
    pub(super) tasks: BTreeMap<TaskKey, Arc<Endpoint>>,
    /// The tasks of each service, ready or not.
    pub(super) members: BTreeMap<ProjectService, BTreeSet<TaskKey>>,
    pub(super) primaries: BTreeMap<ProjectService, Primary>,
    pub(super) unconfirmed: Unconfirmed,
    is_complete: bool,
    pub(super) absences: Absences,
    /// Ready tasks that get no new connections, because their nodes are silent or absent and others are not.
    pub(super) passed_over: BTreeSet<TaskKey>,
    /// Whether `passed_over` or `primaries` may have to change.
    pub(super) needs_rank_check: bool,
    /// The changes for [`Proxy::take_view`].
    pub(super) view: Vec<DirectoryChange>,
    /// The nodes in the last [`Effect::FollowHeartbeats`].
    heartbeat_nodes: BTreeSet<NodeAddress>,
    /// Whether the node may listen on published ports.
    may_publish: bool,
    /// Whether it ignores all other tasks, and takes all agents for those of this node.
    pub(crate) serves_only_replicas: bool,
    /// The last report of each node that is followed.
    reports: BTreeMap<NodeId, ListeningPorts>,
    /// The ports on which the containers of `tasks` listen. A container keeps them while its node restarts.
    listening: BTreeMap<TaskKey, BTreeSet<Port>>,
    pub(super) backends: Backends,
    networks: Networks,
    addresses: BTreeMap<Destination, BTreeSet<ServiceAddress>>,
    virtual_addresses: BTreeSet<Ipv4Addr>,
    listeners: BTreeSet<(ServiceAddress, Port)>,
    pub(super) published: PublishedPorts,
    /// The names in the last [`Effect::TellNames`].
    pub(super) names: Arc<NamesOfServices>,
    followed: BTreeSet<NodeAddress>,
    /// Whether other nodes may have to be followed.
    needs_check: bool,
    /// Whether the published ports on which this node listens may have to change.
    needs_port_check: bool,
    /// Whether the nodes whose heartbeats the proxy follows may have to change.
    needs_heartbeat_check: bool,
    /// Services whose names may have changed.
    pub(super) renamed_services: BTreeSet<ProjectService>,
    /// Whether the names of all services may have changed.
    pub(super) needs_name_check: bool,
    pub(super) effects: Vec<Effect>,
}

impl Proxy {
    /// The proxy of a node without any address. `virtual_range` has the virtual addresses of the cluster.
    #[must_use]
    pub fn new(own: NodeId, cluster_id: String, virtual_range: Subnet) -> Self {
        Self {
            cluster_id,
            virtual_range,
            nodes: Nodes { own, agents: BTreeMap::new(), masters: Arc::default(), liveness: BTreeMap::new() },
            tasks: BTreeMap::new(),
            members: BTreeMap::new(),
            primaries: BTreeMap::new(),
            unconfirmed: Unconfirmed::default(),
            is_complete: false,
            absences: Absences::default(),
            passed_over: BTreeSet::new(),
            needs_rank_check: false,
            view: Vec::new(),
            heartbeat_nodes: BTreeSet::new(),
            may_publish: true,
            serves_only_replicas: false,
            reports: BTreeMap::new(),
            listening: BTreeMap::new(),
            backends: Backends::default(),
            networks: Networks::default(),
            addresses: BTreeMap::new(),
            virtual_addresses: BTreeSet::new(),
            listeners: BTreeSet::new(),
            published: PublishedPorts::default(),
            names: Arc::default(),
            followed: BTreeSet::new(),
            needs_check: false,
            needs_heartbeat_check: false,
            needs_port_check: false,
            renamed_services: BTreeSet::new(),
            needs_name_check: false,
            effects: Vec::new(),
        }
    }

    /// Applies a change of the directory.
    pub fn apply(&mut self, change: DirectoryChange) {
        match change {
            DirectoryChange::Begin => {
                let (tasks, agents) = (self.tasks.keys().cloned(), self.nodes.agents.keys().cloned());
                self.unconfirmed = Unconfirmed { tasks: tasks.collect(), agents: agents.collect() };
                self.apply(DirectoryChange::Unreachable(Arc::default()));
            }
            DirectoryChange::Task(task) => self.put_task(task),
            DirectoryChange::TaskEnded(framework_id, task_id) => {
                self.keep_or_end_task(&(framework_id, task_id))
            }
            DirectoryChange::Agent(mut agent) => {
                self.unconfirmed.agents.remove(&agent.agent_id);
                self.absences.agents.remove(&agent.agent_id);
                if agent.node_id.is_none() || self.serves_only_replicas {
                    // The cluster has only this node.
                    Arc::make_mut(&mut agent).node_id = Some(self.nodes.own);
                }
                self.view.push(DirectoryChange::Agent(Arc::clone(&agent)));
                self.nodes.agents.insert(agent.agent_id.clone(), agent);
                self.check_all();
            }
            DirectoryChange::AgentEnded(id) => self.keep_or_end_agent(&id),
            DirectoryChange::Masters(masters) => {
                self.view.push(DirectoryChange::Masters(Arc::clone(&masters)));
                self.nodes.masters = masters;
                self.needs_port_check = true;
            }
            DirectoryChange::Unreachable(agents) => {
                self.absences.unreachable = Arc::clone(&agents);
                self.view.push(DirectoryChange::Unreachable(agents));
            }
            change @ DirectoryChange::Ingress(_) => self.view.push(change),
            DirectoryChange::Complete => {
                let Unconfirmed { tasks, agents } = std::mem::take(&mut self.unconfirmed);
                agents.iter().for_each(|id| self.keep_or_end_agent(id));
                tasks.iter().for_each(|key| self.keep_or_end_task(key));
                self.is_complete = true;
                self.view.push(DirectoryChange::Complete);
                self.check_all();
            }
        }
    }

    /// Takes over what the heartbeats of another node show.
    pub fn set_liveness(&mut self, node: NodeId, liveness: Liveness) {
        self.needs_rank_check |= self.nodes.liveness.insert(node, liveness) != Some(liveness);
    }

    /// Whether the heartbeats of a node have stopped.
    pub(super) fn is_silent(&self, node: NodeId) -> bool {
        self.nodes.liveness_of(node) == Liveness::Silent
    }

    /// Whether the heartbeats of a node arrive.
    #[must_use]
    pub fn answers(&self, node: NodeId) -> bool {
        self.nodes.liveness_of(node) == Liveness::Answers
    }

    /// The other nodes whose heartbeats arrive.
    #[must_use]
    pub fn answering_nodes(&self) -> Vec<NodeId> {
        self.nodes.liveness.keys().copied().filter(|node| self.answers(*node)).collect()
    }

    /// The other nodes whose heartbeats have stopped, or have never arrived.
    #[must_use]
    pub fn silent_nodes(&self) -> Vec<NodeAddress> {
        self.heartbeat_nodes.iter().filter(|node| self.is_silent(node.id)).cloned().collect()
    }

    /// The agents of this node do not reserve ports, so the engine publishes all of them.
    pub fn leave_ports_to_engine(&mut self) {
        self.may_publish = false;
    }

    /// Whether the node, and not the engine, should listen on the published ports of a container that starts now. Two
    /// nodes on one machine could not agree on who does. On the only node, the engine keeps the address of the client, unless
    /// the task asks for the proxy (`api::forwarding`).
    #[must_use]
    pub fn owns_published_ports(&self) -> bool {
        self.may_publish && self.nodes.are_several() && !self.nodes.share_machine()
    }

    /// Whether the node listens for a service, or some service or route leads to a task. If not, the proxy carries no traffic.
    #[must_use]
    pub fn has_routes(&self) -> bool {
        let is_served = |task: &Arc<Endpoint>| task.service.is_some() || !task.ingress.routes.is_empty();
        !self.addresses.is_empty() || self.tasks.values().any(is_served)
    }

    /// The ports on which the containers of each node listen, as [`Proxy::set_ports`] takes them.
    #[must_use]
    pub fn listening_ports(&self) -> BTreeMap<NodeId, ListeningPorts> {
        let mut all: BTreeMap<NodeId, ListeningPorts> = BTreeMap::new();
        for (key, ports) in &self.listening {
            if let Some(node) = self.tasks.get(key).and_then(|task| self.nodes.of_task(task)) {
                all.entry(node).or_default().insert(key.clone(), ports.clone());
            }
        }
        all
    }

    /// Takes the changes of the directory as this proxy sees it: with the tasks that it keeps while their agents are
    /// absent, and with only those tasks as ready that should get new connections.
    pub fn take_view(&mut self) -> Vec<DirectoryChange> {
        self.update_ranks();
        std::mem::take(&mut self.view).into_iter().map(|change| self.with_served_role(change)).collect()
    }

    fn update_ranks(&mut self) {
        if std::mem::take(&mut self.needs_rank_check) {
            self.update_primaries();
            self.update_passed_over();
        }
    }

    /// The nodes of the cluster have changed.
    pub(super) fn check_all(&mut self) {
        (self.needs_check, self.needs_port_check, self.needs_name_check) = (true, true, true);
        self.needs_rank_check = true;
        self.needs_heartbeat_check = true;
    }

    /// Leaves ports of this machine to a task, given as inclusive ranges. After the effects that follow, the task can
    /// listen there. Returns the number of the reservation.
    pub fn reserve_ports(&mut self, ports: Vec<(u16, u16)>) -> u64 {
        self.needs_port_check = true;
        self.published.reserve(ports)
    }

    /// The task with this reservation has ended.
    pub fn release_ports(&mut self, reservation: u64) {
        self.needs_port_check = true;
        self.published.release(reservation);
    }

    /// Takes over the ports on which the containers of a node listen.
    pub fn set_ports(&mut self, node: NodeId, ports: ListeningPorts) {
        for (key, ports) in &ports {
            let is_new = self.listening.get(key) != Some(ports);
            if is_new && self.tasks.get(key).is_some_and(|task| self.nodes.of_task(task) == Some(node)) {
                self.listening.insert(key.clone(), ports.clone());
                self.update_backends(key);
            }
        }
        self.reports.insert(node, ports);
    }

    /// Whether the directory has been complete. Until then, this node may not know all others.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Whether several nodes run tasks, so that the engine's own names do not lead to all of them.
    #[must_use]
    pub fn has_other_nodes(&self) -> bool {
        self.nodes.are_several()
    }

    /// Gives the services addresses that a container will know, or knows already. Each address must be returned with
    /// [`Proxy::leave`] when the container has ended.
    pub fn join(
        &mut self,
        network: &EngineNetwork,
        services: BTreeMap<ProjectService, Option<Ipv4Addr>>,
    ) -> BTreeMap<ProjectService, Ipv4Addr> {
        let (own, mut found) = (self.nodes.own.to_string(), BTreeMap::new());
        for (service, known) in services {
            let addresses = self.networks.of(network);
            let Some(address) = addresses.add_user(&service, known, &own, &network.taken) else { continue };
            let at = ServiceAddress { bridge: Some(network.bridge.clone()), address };
            self.add_address(&Destination::Project(service.clone()), at);
            found.insert(service, address);
        }
        self.leave_if_unused(&network.bridge);
        found
    }

    /// A container that knew this address has ended.
    pub fn leave(&mut self, bridge: &str, address: Ipv4Addr) {
        if let Some(service) = self.networks.remove_user(bridge, address) {
            let at = ServiceAddress { bridge: Some(bridge.to_owned()), address };
            self.remove_address(&Destination::Project(service), &at);
            self.leave_if_unused(bridge);
        }
    }

    fn leave_if_unused(&mut self, bridge: &str) {
        if self.networks.forget_if_empty(bridge) {
            self.effects.push(Effect::LeaveNetwork(bridge.to_owned()));
        }
    }

    /// The addresses of a port that another node wants to reach. The first one that answers is the right one.
    ///
    /// # Errors
    /// The other node may not reach this port.
    pub fn find(
        &self,
        peer: NodeId,
        port: &TaskPort,
        protocol: Protocol,
    ) -> Result<Vec<SocketAddr>, Refusal> {
        self.nodes.check(peer)?;
        let task = self.tasks.get(&port.task).ok_or(Refusal::NotHere)?;
        let own_port = Port { number: port.number, protocol };
        let target = Target { port: own_port, is_host_port: port.is_host_port };
        let may_reach_host = || task.ingress.routes_to(port) || self.nodes.is_master(peer);
        match self.nodes.find(task, target, &self.published) {
            // Routes and health checks use no UDP.
            Err(Refusal::NoSuchPort)
                if port.is_host_port && protocol == Protocol::Tcp && may_reach_host() =>
            {
                self.nodes.find_checked(task, port.number)
            }
            found => found,
        }
    }

    /// How the health checks and the ingress of this node reach a port of a task. `None` if the proxy cannot lead them there.
    #[must_use]
    pub fn route(&self, port: &TaskPort) -> Option<Route> {
        let node = self.nodes.address_of_task(self.tasks.get(&port.task)?)?;
        if node.id == self.nodes.own {
            return self.find(node.id, port, Protocol::Tcp).ok().map(Route::Here);
        }
        Some(Route::Away(node, port.clone()))
    }

    /// Whether a node of the cluster has this address. A virtual address would then cut the node off from this one.
    #[must_use]
    pub fn is_address_of_node(&self, address: Ipv4Addr) -> bool {
        self.nodes.have_address(address.into())
    }

    /// Checks that a node belongs to the cluster.
    ///
    /// # Errors
    /// This node does not know the other one.
    pub fn check_peer(&self, peer: NodeId) -> Result<(), Refusal> {
        self.nodes.check(peer)
    }

    /// Takes the effects since the last call, in their order.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        self.update_ranks();
        if std::mem::take(&mut self.needs_check) {
            let followed = self.nodes_to_follow();
            if followed != self.followed {
                self.reports.retain(|id, _| followed.iter().any(|node| node.id == *id));
                self.followed.clone_from(&followed);
                self.effects.push(Effect::Follow(followed));
            }
        }
        if std::mem::take(&mut self.needs_port_check) {
            self.update_published();
        }
        if std::mem::take(&mut self.needs_heartbeat_check) {
            let nodes: BTreeSet<NodeAddress> = self.nodes.others().take(MAX_HEARTBEAT_NODES).collect();
            if nodes != self.heartbeat_nodes {
                let ids: BTreeSet<NodeId> = nodes.iter().map(|node| node.id).collect();
                self.nodes.liveness.retain(|id, _| ids.contains(id));
                self.heartbeat_nodes.clone_from(&nodes);
                self.effects.push(Effect::FollowHeartbeats(nodes));
            }
        }
        if self.update_names() {
            self.effects.push(Effect::TellNames(Arc::clone(&self.names)));
        }
        std::mem::take(&mut self.effects)
    }

    /// Opens and closes published ports.
    fn update_published(&mut self) {
        let owns_all = self.owns_published_ports();
        let is_own = |key: &TaskKey| {
            self.tasks.get(key).is_some_and(|task| self.nodes.of_task(task) == Some(self.nodes.own))
        };
        let published = self.backends.published().filter_map(|(at, service, tasks)| {
            let has_own_task = tasks.keys().any(is_own);
            let is_of_replicas = tasks
                .keys()
                .take(1)
                .filter_map(|key| self.tasks.get(key))
                .any(|task| task.service.as_ref() != Some(service));
            // A task of this node may have started while the node owned all ports.
            (is_of_replicas || owns_all || has_own_task && self.may_publish).then_some((
                at,
                service,
                has_own_task,
            ))
        });
        self.effects.extend(self.published.update(published));
    }

    fn put_task(&mut self, task: Arc<Endpoint>) {
        let key = task.key();
        self.absences.tasks.remove(&key);
        self.passed_over.remove(&key);
        self.view.push(DirectoryChange::Task(Arc::clone(&task)));
        self.unconfirmed.tasks.remove(&key);
        if !self.listening.contains_key(&key) {
            // The report of its node may have been faster.
            let report = self.nodes.of_task(&task).and_then(|node| self.reports.get(&node));
            let ports = report.and_then(|report| report.get(&key)).cloned();
            self.listening.extend(ports.map(|ports| (key.clone(), ports)));
        }
        for service in &services_of(&task) {
            if Role::of_destination(&service.service) == Some(Role::Primary)
                && !self.primaries.contains_key(service)
            {
                self.primaries.insert(service.clone(), Primary::default());
                self.needs_name_check = true;
            }
            self.members.entry(service.clone()).or_default().insert(key.clone());
            self.needs_check |= self.addresses.contains_key(&Destination::Project(service.clone()));
            let before = self.tasks.get(&key).map(|before| &before.network_names);
            if before != Some(&task.network_names) {
                self.renamed_services.insert(service.clone());
            }
        }
        self.tasks.insert(key.clone(), task);
        self.update_backends(&key);
    }

    pub(super) fn end_task(&mut self, key: &TaskKey) {
        self.unconfirmed.tasks.remove(key);
        let Some(task) = self.tasks.remove(key) else { return };
        self.listening.remove(key);
        self.passed_over.remove(key);
        self.needs_port_check |= task.ports.iter().any(|port| port.published_at.is_some());
        self.view.push(DirectoryChange::TaskEnded(key.0.clone(), key.1.clone()));
        for service in &services_of(&task) {
            let Some(members) = self.members.get_mut(service) else { continue };
            members.remove(key);
            if members.is_empty() {
                self.members.remove(service);
            }
            self.needs_check |= self.addresses.contains_key(&Destination::Project(service.clone()));
            self.renamed_services.insert(service.clone());
        }
        self.update_backends(key);
        self.effects.push(Effect::EndConnections(key.clone()));
    }

    /// Opens and closes ports after something about a task has changed.
    fn update_backends(&mut self, key: &TaskKey) {
        let task = self.tasks.get(key).filter(|task| task.replica.is_some() || !self.serves_only_replicas);
        let default_address = if self.may_publish { Ipv4Addr::UNSPECIFIED } else { Ipv4Addr::LOCALHOST };
        let ports = task
            .map(|task| ports_of_task(task, self.listening.get(key), default_address.into()))
            .unwrap_or_default();
        self.needs_rank_check = true;
        self.needs_port_check |= ports.iter().any(|((to, _), _)| matches!(to, Destination::Published(..)));
        for port in self.backends.put(key, ports) {
            if matches!(port.0, Destination::Published(..)) {
                self.needs_port_check = true;
            } else if self.backends.has(&port) {
                self.open(&port);
            } else {
                self.close(&port);
            }
        }
    }

    /// A port of a service has got its first task.
    fn open(&mut self, (destination, port): &ServicePort) {
        if !self.addresses.contains_key(destination)
            && let Some(at) = self.virtual_address(destination)
        {
            // This also opens the port.
            self.add_address(destination, at.clone());
            self.effects.extend(announced(destination, Some(at.address)));
            return;
        }
        for at in self.addresses.get(destination).cloned().unwrap_or_default() {
            self.listen(at, destination, *port);
        }
    }

    /// A port of a service has lost its last task.
    fn close(&mut self, (destination, port): &ServicePort) {
        for at in self.addresses.get(destination).cloned().unwrap_or_default() {
            if self.listeners.remove(&(at.clone(), *port)) {
                self.effects.push(Effect::Close(at.clone(), *port));
            }
            if at.bridge.is_none() && self.backends.ports_of(destination).is_empty() {
                self.effects.extend(announced(destination, None));
                self.remove_address(destination, &at);
            }
        }
    }

    fn listen(&mut self, at: ServiceAddress, destination: &Destination, port: Port) {
        if self.listeners.len() >= MAX_LISTENERS {
            self.effects.push(Effect::TooManyListeners);
        } else if self.listeners.insert((at.clone(), port)) {
            self.effects.push(Effect::Listen(at, (destination.clone(), port)));
        }
    }

    /// The address in the definition, or else one that is the same on all nodes, unless two names lead to the same one.
    fn virtual_address(&self, destination: &Destination) -> Option<ServiceAddress> {
        let address = match destination {
            Destination::At(address) => *address,
            Destination::Virtual { name, framework } => {
                let text = format!("{} {framework}/{name}", self.cluster_id);
                self.virtual_range.addresses_for(&text).find(|one| !self.virtual_addresses.contains(one))?
            }
            Destination::Project(_) | Destination::Published(..) => return None,
        };
        Some(ServiceAddress { bridge: None, address })
    }

    fn add_address(&mut self, destination: &Destination, at: ServiceAddress) {
        if !self.addresses.entry(destination.clone()).or_default().insert(at.clone()) {
            return;
        }
        if at.bridge.is_none() {
            self.virtual_addresses.insert(at.address);
        }
        self.needs_check |= at.bridge.is_some();
        self.effects.push(Effect::AddAddress(at.clone()));
        for port in self.backends.ports_of(destination) {
            self.listen(at.clone(), destination, port);
        }
    }

    fn remove_address(&mut self, destination: &Destination, at: &ServiceAddress) {
        for port in self.backends.ports_of(destination) {
            if self.listeners.remove(&(at.clone(), port)) {
                self.effects.push(Effect::Close(at.clone(), port));
            }
        }
        if let Some(addresses) = self.addresses.get_mut(destination) {
            addresses.remove(at);
            if addresses.is_empty() {
                self.addresses.remove(destination);
            }
        }
        if at.bridge.is_none() {
            self.virtual_addresses.remove(&at.address);
        }
        self.needs_check |= at.bridge.is_some();
        self.effects.push(Effect::RemoveAddress(at.clone()));
    }

    /// The nodes with tasks of the services that have addresses here.
    fn nodes_to_follow(&self) -> BTreeSet<NodeAddress> {
        let services = self.addresses.keys().filter_map(|destination| match destination {
            Destination::Project(service) => self.members.get(service),
            _ => None,
        });
        let tasks = services.flatten().filter_map(|key| self.tasks.get(key));
        tasks.filter_map(|task| self.nodes.address_of_task(task)).collect()
    }
}
