//! Which running tasks answer under which names, and on which machines. DNS, the addresses of services and the
//! exchange between nodes read it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use mesita_base::address::Subnet;
use mesita_base::id::{AgentId, FrameworkId, NodeId, TaskId};
pub use mesita_base::port::{Port, Protocol};
use serde::Serialize;

use crate::ingress::{IngressState, TaskIngress};
use crate::replicas::{Replica, Role};
use crate::service_names::NetworkNames;

/// Identifies a task. Tasks of two frameworks can have the same id.
pub type TaskKey = (FrameworkId, TaskId);

/// A task that runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The task.
    pub task_id: TaskId,
    /// Its framework.
    pub framework_id: FrameworkId,
    /// Name of its framework, such as `marathon`.
    pub framework: String,
    /// `DiscoveryInfo.name`; the name of the task if it has none.
    pub name: String,
    /// Whether `name` comes from the task's DiscoveryInfo.
    pub has_discovery_name: bool,
    /// The agent that runs the task.
    pub agent_id: AgentId,
    /// The task's own addresses, if it has a network of its own.
    pub addresses: Vec<IpAddr>,
    /// Whether these belong to a bridge of the task's machine. On other machines, they lead to other containers.
    pub is_in_bridge: bool,
    /// The ports in its DiscoveryInfo. Without DiscoveryInfo, its host ports.
    pub ports: Vec<EndpointPort>,
    /// The service of a compose project that the task belongs to.
    pub service: Option<ProjectService>,
    /// The names of that service in the networks of the Docker engine.
    pub network_names: NetworkNames,
    /// Whether clients may be sent to the task: its health and readiness checks have succeeded, and none fails.
    pub is_ready: bool,
    /// Whether the task has got its signal to end. It is not ready then, but may finish its open connections.
    pub is_stopping: bool,
    /// The routes of the ingress that the task serves, and its ports that expect the PROXY protocol.
    pub ingress: TaskIngress,
    /// Set if it is a replica with an identity.
    pub replica: Option<Box<Replica>>,
}

impl Endpoint {
    /// Its role among the replicas of its service, if that is known.
    #[must_use]
    pub fn role(&self) -> Option<Role> {
        self.replica.as_ref()?.role
    }

    /// The key of the task.
    #[must_use]
    pub fn key(&self) -> TaskKey {
        (self.framework_id.clone(), self.task_id.clone())
    }
}

/// A port of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointPort {
    /// The number: of a host port, or of a port in the task's own network.
    pub number: u32,
    /// Whether `number` is a port of the task's host.
    pub is_host_port: bool,
    /// The port inside of the task's own network, if that is known.
    pub container_port: Option<u32>,
    /// Name of the port.
    pub name: Option<String>,
    /// `tcp` or `udp`. `None` means both.
    pub protocol: Option<String>,
    /// The values of its labels `VIP_0`, `VIP_1` and so on, such as `/db:5432`.
    pub vips: Vec<String>,
    /// A compose project publishes this host port on all machines, at this address of each.
    pub published_at: Option<IpAddr>,
}

impl EndpointPort {
    /// Whether the port exists for a protocol.
    #[must_use]
    pub fn has(&self, protocol: Protocol) -> bool {
        self.protocol.as_deref().is_none_or(|name| Protocol::of_name(name) == protocol)
    }
}

/// Beginning of the labels of ports that give all tasks with the same value one address (DC/OS).
pub const VIP_PREFIX: &str = "VIP_";
/// The domain of virtual addresses (DC/OS).
pub const VIRTUAL_DOMAIN: &str = "l4lb.thisdcos.directory";

/// Label of a port in a DiscoveryInfo that says whether its number belongs to the host or to the task's own network
/// (Marathon).
pub const NETWORK_SCOPE: &str = "network-scope";

/// The value of a label that begins with [`VIP_PREFIX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vip<'a> {
    /// `/db:5432`: the port 5432 of the name `db`. The cluster chooses the address.
    Named(&'a str, u16),
    /// `10.1.2.3:5432`: a port of an address that the definition names.
    At(Ipv4Addr, u16),
}

impl<'a> Vip<'a> {
    /// Reads the value of a label. `None` for other forms, and for addresses outside of the private ranges (RFC 1918),
    /// which could belong to a machine on the internet.
    #[must_use]
    pub fn parse(label: &'a str) -> Option<Self> {
        let (host, port) = label.rsplit_once(':')?;
        let port = port.parse::<u16>().ok().filter(|port| *port > 0)?;
        match host.strip_prefix('/') {
            Some(name) => (!name.is_empty()).then_some(Self::Named(name, port)),
            None => Some(Self::At(host.parse().ok().filter(Ipv4Addr::is_private)?, port)),
        }
    }
}

/// A service of a compose project.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProjectService {
    /// Name of the project.
    pub project: String,
    /// Name of the service.
    pub service: String,
}

/// A node, and where it accepts connections from others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeAddress {
    /// The node.
    pub id: NodeId,
    /// `host:port`.
    pub address: String,
}

/// What the heartbeats of another node show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Liveness {
    /// This node has not asked yet, or the other one has a version without heartbeats.
    #[default]
    Unknown,
    /// Its heartbeats arrive.
    Answers,
    /// Its heartbeats have stopped, or it accepts no connection.
    Silent,
}

/// A port of a task, as another node asks for it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskPort {
    /// The task.
    pub task: TaskKey,
    /// The number.
    pub number: u16,
    /// Whether `number` is a port of the task's host, and not of the task's own network.
    pub is_host_port: bool,
}

/// The ports on which tasks with a network of their own listen.
pub type ListeningPorts = BTreeMap<TaskKey, BTreeSet<Port>>;

/// The port at which programs ask DNS servers.
pub const DNS_PORT: u16 = 53;

/// A network of the Docker engine on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineNetwork {
    /// The name of its bridge among the network devices of the machine.
    pub bridge: String,
    /// The addresses of its containers.
    pub subnet: Subnet,
    /// The addresses that are in use.
    pub taken: BTreeSet<Ipv4Addr>,
}

/// An agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentAddress {
    /// The agent.
    pub agent_id: AgentId,
    /// Its host name, or its address.
    pub hostname: String,
    /// Its address, if that is known.
    pub address: Option<IpAddr>,
    /// Port of its API.
    pub port: Option<u16>,
    /// Its node. `None` if the cluster has only one.
    pub node_id: Option<NodeId>,
    /// `host:port` at which other nodes reach its node. `None` if it accepts no connections from other nodes.
    pub peer_address: Option<String>,
}

/// A master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MasterAddress {
    /// Its address. `None` if it advertises a name instead.
    pub address: Option<IpAddr>,
    /// Port of its APIs.
    pub port: u16,
    /// Whether it leads.
    pub is_leader: bool,
    /// Its node. `None` if the leader has an earlier version.
    pub node_id: Option<NodeId>,
}

/// A change of what runs. A receiver applies changes in their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectoryChange {
    /// A complete list follows, up to [`DirectoryChange::Complete`]. Until then, the receiver goes on with what it
    /// knew. It applies each change at once, and forgets at the end what the list did not mention.
    Begin,
    /// A task runs, or something about it changed.
    Task(Arc<Endpoint>),
    /// A task does not run any more.
    TaskEnded(FrameworkId, TaskId),
    /// An agent registered, or its addresses changed.
    Agent(Arc<AgentAddress>),
    /// An agent is gone.
    AgentEnded(AgentId),
    /// All masters, by their node ids.
    Masters(Arc<[MasterAddress]>),
    /// The agents that the master has marked as unreachable, and that may return. Their tasks may still run. A complete
    /// list without this change has none.
    Unreachable(Arc<[AgentId]>),
    /// The routes and certificates of the ingress. They stay across complete lists.
    Ingress(Arc<IngressState>),
    /// The list that began is complete.
    Complete,
}

/// What the service framework knows of its own tasks: its health checks and readiness checks decide whether they are
/// ready, not the master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadinessReport {
    /// The id of the service framework. `None` until it has registered for the first time.
    pub framework_id: Option<FrameworkId>,
    /// Tasks whose readiness changed. Each task that is not listed in any report is not known to be ready. A
    /// ready task is listed as not ready at the latest when the framework forgets it.
    pub tasks: Vec<(TaskId, bool)>,
}

/// The settings of a DNS server, with the names of mesos-dns (`GET /v1/config`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NameServerConfig {
    /// The domain of all names.
    pub domain: String,
    /// The listen address. Empty if the server does not listen.
    pub listener: String,
    /// The listen port. Zero if the server does not listen.
    pub port: u16,
    /// Time for which clients may keep an answer, in seconds.
    #[serde(rename = "TTL")]
    pub ttl: u32,
    /// The servers that answer all other questions.
    pub resolvers: Vec<String>,
}

/// An address of a name (mesos-dns: `GET /v1/hosts/{host}`). Empty texts mean that the name does not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct HostRecord {
    /// The name, with a dot at its end.
    pub host: String,
    /// The address.
    pub ip: String,
}

/// An instance of a service (mesos-dns: `GET /v1/services/{service}`). Empty texts mean that the name does not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ServiceRecord {
    /// The name in the question, such as `_web._tcp.marathon.mesos`.
    pub service: String,
    /// The name of the instance, with a dot at its end.
    pub host: String,
    /// The address of the instance.
    pub ip: String,
    /// The port, as text.
    pub port: String,
}

/// The names of a framework's tasks (mesos-dns: `GET /v1/enumerate`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FrameworkNames {
    /// Name of the framework.
    pub name: String,
    /// Its tasks.
    pub tasks: Vec<TaskNames>,
}

/// The names of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct TaskNames {
    /// Name of the task.
    pub name: String,
    /// Id of the task.
    pub id: String,
    /// Its records.
    pub records: Vec<NameRecord>,
}

/// A DNS record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct NameRecord {
    /// The name, with a dot at its end.
    pub name: String,
    /// The content: an address, or the name and the port of an instance.
    pub host: String,
    /// `A`, `AAAA` or `SRV`.
    pub rtype: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_without_a_protocol_exists_for_all() {
        let protocols = |name: Option<&str>| {
            let port = EndpointPort {
                number: 53,
                is_host_port: true,
                container_port: None,
                name: None,
                protocol: name.map(str::to_owned),
                vips: Vec::new(),
                published_at: None,
            };
            Protocol::ALL.map(|protocol| port.has(protocol))
        };
        assert_eq!(protocols(None), [true, true]);
        assert_eq!(protocols(Some("tcp")), [true, false]);
        // Some frameworks write it like this.
        assert_eq!(protocols(Some("UDP")), [false, true]);
    }
}
