//! The cluster's nodes, and how this node reaches the tasks that run on them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use mesita_api::discovery::{
    AgentAddress, Endpoint, Liveness, MasterAddress, NodeAddress, Port, TaskKey, TaskPort,
};
use mesita_base::id::{AgentId, NodeId};

use super::backends::Target;
use super::published::PublishedPorts;

/// How to reach an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// It runs on this node. The first address that answers is the right one.
    Here(Vec<SocketAddr>),
    /// It runs on another node.
    Away(NodeAddress, TaskPort),
}

/// Why another node must not connect to a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The other node does not belong to the cluster, as far as this node knows.
    #[error("the other node is unknown to this node")]
    UnknownNode,
    /// The task does not run, or not on this node.
    #[error("the task is not running on this node")]
    NotHere,
    /// The port belongs to something else.
    #[error("the task has no such port")]
    NoSuchPort,
}

/// The nodes of the cluster.
#[derive(Debug)]
pub(super) struct Nodes {
    pub(super) own: NodeId,
    pub(super) agents: BTreeMap<AgentId, Arc<AgentAddress>>,
    pub(super) masters: Arc<[MasterAddress]>,
    pub(super) liveness: BTreeMap<NodeId, Liveness>,
}

impl Nodes {
    /// What the heartbeats of a node show.
    pub(super) fn liveness_of(&self, node: NodeId) -> Liveness {
        if node == self.own {
            Liveness::Answers
        } else {
            self.liveness.get(&node).copied().unwrap_or_default()
        }
    }

    /// Whether the machine of an agent forwards connections.
    pub(super) fn agent_answers(&self, id: &AgentId) -> bool {
        let node = self.agents.get(id).and_then(|agent| agent.node_id);
        node.is_some_and(|node| self.liveness_of(node) == Liveness::Answers)
    }

    /// Whether the heartbeats of some node have stopped.
    pub(super) fn some_are_silent(&self) -> bool {
        self.liveness.values().any(|liveness| *liveness == Liveness::Silent)
    }

    /// The other nodes that run tasks and accept connections, once for each of their agents.
    pub(super) fn others(&self) -> impl Iterator<Item = NodeAddress> {
        self.agents.values().filter_map(|agent| {
            let id = agent.node_id.filter(|id| *id != self.own)?;
            Some(NodeAddress { id, address: agent.peer_address.clone()? })
        })
    }

    /// Whether other nodes run tasks, too.
    pub(super) fn are_several(&self) -> bool {
        self.agents.values().any(|agent| agent.node_id.is_some_and(|node| node != self.own))
    }

    /// Whether one of the nodes has this address.
    pub(super) fn have_address(&self, address: IpAddr) -> bool {
        let of_agents = self.agents.values().filter_map(|agent| agent.address);
        let for_nodes = self.agents.values().filter_map(|agent| agent.peer_address.as_deref());
        let for_nodes = for_nodes.filter_map(|text| Some(text.parse::<SocketAddr>().ok()?.ip()));
        let of_masters = self.masters.iter().filter_map(|master| master.address);
        of_agents.chain(for_nodes).chain(of_masters).any(|own| own == address)
    }

    /// Whether another node runs on this machine.
    pub(super) fn share_machine(&self) -> bool {
        let agents = self.agents.values().map(|agent| (agent.node_id, agent.address));
        let masters = self.masters.iter().map(|master| (master.node_id, master.address));
        let addresses = || agents.clone().chain(masters.clone());
        let own: Vec<IpAddr> =
            addresses().filter_map(|(node, address)| address.filter(|_| node == Some(self.own))).collect();
        let mut others = addresses().filter(|(node, _)| node.is_some_and(|node| node != self.own));
        others.any(|(_, address)| address.is_some_and(|address| own.contains(&address)))
    }

    /// Checks that a node belongs to the cluster. Its certificate is valid even after its removal.
    pub(super) fn check(&self, node: NodeId) -> Result<(), Refusal> {
        let agents = self.agents.values().map(|agent| agent.node_id);
        let mut nodes = agents.chain(self.masters.iter().map(|master| master.node_id));
        if nodes.any(|known| known == Some(node)) { Ok(()) } else { Err(Refusal::UnknownNode) }
    }

    /// The node of a task.
    pub(super) fn of_task(&self, task: &Endpoint) -> Option<NodeId> {
        self.agents.get(&task.agent_id)?.node_id
    }

    /// The node of a task with its address, which is empty for this node. `None` if the node accepts no connections.
    pub(super) fn address_of_task(&self, task: &Endpoint) -> Option<NodeAddress> {
        let agent = self.agents.get(&task.agent_id)?;
        let (id, address) = (agent.node_id?, agent.peer_address.clone());
        let address = if id == self.own { String::new() } else { address? };
        Some(NodeAddress { id, address })
    }

    /// How this node reaches a port of a task. `None` if it cannot.
    pub(super) fn route(
        &self,
        key: &TaskKey,
        task: &Endpoint,
        target: Target,
        published: &PublishedPorts,
    ) -> Option<Route> {
        let node = self.address_of_task(task)?;
        if node.id == self.own {
            return Some(Route::Here(self.find(task, target, published).ok()?));
        }
        let Target { port, is_host_port } = target;
        Some(Route::Away(node, TaskPort { task: key.clone(), number: port.number, is_host_port }))
    }

    /// The addresses at which a port of a task of this node may answer.
    pub(super) fn find(
        &self,
        task: &Endpoint,
        target: Target,
        published: &PublishedPorts,
    ) -> Result<Vec<SocketAddr>, Refusal> {
        let addresses = addresses(task, self.own_agent(task)?, target, published);
        if addresses.is_empty() { Err(Refusal::NoSuchPort) } else { Ok(addresses) }
    }

    /// The addresses of a port of this host that a health check contacts. The definition of the task need not mention
    /// the port (Marathon's rule).
    pub(super) fn find_checked(&self, task: &Endpoint, number: u16) -> Result<Vec<SocketAddr>, Refusal> {
        Ok(on_host(self.own_agent(task)?, number).collect())
    }

    /// Whether a node has a master.
    pub(super) fn is_master(&self, node: NodeId) -> bool {
        self.masters.iter().any(|master| master.node_id == Some(node))
    }

    /// The agent of a task, which must belong to this node.
    fn own_agent(&self, task: &Endpoint) -> Result<&AgentAddress, Refusal> {
        let agent = self.agents.get(&task.agent_id).filter(|agent| agent.node_id == Some(self.own));
        agent.map(AsRef::as_ref).ok_or(Refusal::NotHere)
    }
}

/// The addresses at which a port of a task may answer on its machine. There are none if the task has no such port.
fn addresses(
    task: &Endpoint,
    agent: &AgentAddress,
    target: Target,
    own_ports: &PublishedPorts,
) -> Vec<SocketAddr> {
    let Port { number, protocol } = target.port;
    let mut host_ports = task.ports.iter().filter(|port| port.is_host_port && port.has(protocol));
    if target.is_host_port {
        let is_own = host_ports.any(|port| port.number == u32::from(number));
        return on_host(agent, number).filter(|_| is_own).collect();
    }
    if task.addresses.is_empty() {
        return Vec::new();
    }
    // A program may listen on only one IP version.
    let own = [IpAddr::is_ipv4, IpAddr::is_ipv6]
        .map(|is_version| task.addresses.iter().find(|one| is_version(one)));
    // The engine may run in a virtual machine, which this node reaches only at published ports.
    let published = host_ports.filter(|port| port.container_port == Some(number.into()));
    let of_host = |number: u16| agent.address.map(|address| SocketAddr::new(address, number));
    let published = published.filter_map(|port| u16::try_from(port.number).ok());
    // A port on which the proxy itself listens would lead the connection in a circle.
    let published = published.filter(|number| !own_ports.is_open(Port { number: *number, protocol }));
    let published = published.filter_map(of_host);
    own.into_iter().flatten().map(|address| SocketAddr::new(*address, number)).chain(published).collect()
}

/// The addresses at which a port of an agent's host may answer.
fn on_host(agent: &AgentAddress, number: u16) -> impl Iterator<Item = SocketAddr> + use<> {
    let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
    agent.address.into_iter().chain([loopback]).map(move |address| SocketAddr::new(address, number))
}
