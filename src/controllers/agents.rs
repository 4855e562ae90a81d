//! The cluster's agents, as recorded in the registry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesita_api::agent_names::{machine_name, node_name};
use mesita_api::transfers::Machine;
use mesita_api::v1;
use mesita_base::time::Timestamp;
use mesita_messages::node_conditions::Conditions;

/// What the registry records of an agent that is not gone.
#[derive(Clone, Debug, PartialEq)]
pub struct KnownAgent {
    /// Its host name, attributes and total resources.
    pub info: Arc<v1::AgentInfo>,
    /// False while the agent counts as lost.
    pub is_reachable: bool,
    /// Whether it takes tasks.
    pub availability: AgentAvailability,
    /// The faults of its engine and its disks.
    pub conditions: Conditions,
}

/// Whether an agent takes tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentAvailability {
    /// It takes new tasks.
    Active,
    /// It keeps its tasks, and takes no new ones.
    Paused,
    /// The framework must move its instances away, and end them at this time at the latest.
    MovesServices(Timestamp),
    /// The agent ends all its tasks.
    Draining,
    /// The agent has ended all its tasks.
    Drained,
}

/// The agents of the cluster.
#[derive(Debug, Default)]
pub struct Nodes {
    /// By agent id.
    agents: BTreeMap<String, KnownAgent>,
    /// The names of nodes, by the host name or address that instances record. Clusters on a developer's machine have
    /// none.
    names: BTreeMap<String, String>,
    /// The IDs of the agents that have conditions.
    faulty: BTreeSet<String>,
    /// The IDs of the agents that have never had Docker.
    without_engine: BTreeSet<String>,
    /// As of the last lookup, which precedes each decision that places a volume.
    pub other_tasks: OtherTasks,
    /// Whether the cluster has a framework besides the built-in one.
    pub has_other_frameworks: bool,
}

/// What the tasks of other frameworks use, by agent ID.
pub type OtherTasks = BTreeMap<String, OtherUsage>;

/// What the tasks of other frameworks use on one agent.
#[derive(Clone, Copy, Debug, Default)]
pub struct OtherUsage {
    /// Thousandths of a CPU.
    pub milli_cpus: i64,
    /// Thousandths of a MiB.
    pub milli_mem: i64,
}

impl KnownAgent {
    /// Whether new instances may start on the agent.
    pub fn takes_tasks(&self) -> bool {
        self.is_reachable && self.availability == AgentAvailability::Active
    }

    /// Whether it takes tasks and has no condition, so that work can move there now.
    pub fn is_ready(&self) -> bool {
        self.takes_tasks() && self.conditions.is_empty()
    }

    /// Whether instances may stay on the agent.
    pub fn keeps_instances(&self) -> bool {
        self.is_reachable
            && matches!(self.availability, AgentAvailability::Active | AgentAvailability::Paused)
    }

    pub(crate) fn machine(&self) -> Machine {
        Machine {
            agent_id: self.id().to_owned(),
            host: self.info.hostname.clone(),
            name: machine_name(&self.info).to_owned(),
        }
    }

    /// Whether it belongs to a `mesita node`.
    pub(crate) fn has_node_name(&self) -> bool {
        node_name(&self.info.attributes).is_some()
    }

    /// The agent id.
    pub fn id(&self) -> &str {
        self.info.id.as_ref().map_or("", |id| &id.value)
    }
}

impl Nodes {
    /// The agent with this id.
    pub fn get(&self, agent_id: &str) -> Option<&KnownAgent> {
        self.agents.get(agent_id)
    }

    /// Whether the cluster has this agent, and it answers.
    pub fn is_reachable(&self, agent_id: &str) -> bool {
        self.get(agent_id).is_some_and(|agent| agent.is_reachable)
    }

    /// The address that an agent has now. For one that has left, it is the `recorded` one.
    pub fn address<'a>(&'a self, agent_id: &str, recorded: &'a str) -> &'a str {
        self.get(agent_id).map_or(recorded, |agent| &agent.info.hostname)
    }

    /// Whether the agent of a machine was removed from the cluster.
    pub(crate) fn has_left(&self, machine: &Machine) -> bool {
        self.get(&machine.agent_id).is_none()
    }

    /// Whether another agent answers with the name and the address of this one's node, as after the loss of a data directory.
    pub fn has_namesake(&self, agent_id: &str) -> bool {
        let node = self.get(agent_id).filter(|agent| agent.has_node_name());
        let Some(own) = node.map(KnownAgent::machine) else { return false };
        let others = self.agents().filter(|other| other.is_reachable && other.id() != agent_id);
        others.map(KnownAgent::machine).any(|other| other.host == own.host && other.name == own.name)
    }

    /// All agents, in the order of their ids.
    pub fn agents(&self) -> impl Iterator<Item = &KnownAgent> {
        self.agents.values()
    }

    /// All agents with their ids.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &KnownAgent)> {
        self.agents.iter()
    }

    /// Whether the cluster consists of `mesita node`s, which have names. False for a cluster on a developer's machine.
    pub fn have_names(&self) -> bool {
        !self.names.is_empty()
    }

    /// The agents that take new tasks.
    pub fn active(&self) -> impl Iterator<Item = &KnownAgent> {
        self.agents.values().filter(|agent| agent.takes_tasks())
    }

    /// The agents to which work can move now.
    pub fn ready(&self) -> impl Iterator<Item = &KnownAgent> {
        self.agents.values().filter(|agent| agent.is_ready())
    }

    /// The agents that have conditions.
    pub fn faulty(&self) -> impl Iterator<Item = &KnownAgent> {
        self.faulty.iter().filter_map(|id| self.get(id))
    }

    /// The IDs of the agents that have never had Docker.
    pub fn without_engine(&self) -> impl Iterator<Item = &str> {
        self.without_engine.iter().map(String::as_str)
    }

    /// The name for people of the machine with this host name or address.
    pub fn name<'a>(&'a self, host: &'a str) -> &'a str {
        self.names.get(host).map_or(host, String::as_str)
    }

    /// The name for people of the machine of an agent. Several nodes may share its address `host`.
    pub fn name_of<'a>(&'a self, agent_id: &str, host: &'a str) -> &'a str {
        self.get(agent_id).map_or_else(|| self.name(host), |agent| machine_name(&agent.info))
    }

    /// Replaces or removes an agent. Its name stays, because volumes and failures may still refer to the machine.
    pub fn set(&mut self, id: String, agent: Option<KnownAgent>) {
        if agent.as_ref().is_some_and(|agent| !agent.conditions.is_empty()) {
            self.faulty.insert(id.clone());
        } else {
            self.faulty.remove(&id);
        }
        if agent.as_ref().is_some_and(|agent| agent.conditions.lacks_engine) {
            self.without_engine.insert(id.clone());
        } else {
            self.without_engine.remove(&id);
        }
        let Some(agent) = agent else {
            self.agents.remove(&id);
            return;
        };
        if let Some(name) = node_name(&agent.info.attributes) {
            self.names.insert(agent.info.hostname.clone(), name.to_owned());
        }
        self.agents.insert(id, agent);
    }
}
