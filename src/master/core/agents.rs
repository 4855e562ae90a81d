//! The master's records of agents.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use mesita_api::maintenance::keys_of_agent;
use mesita_api::resources::Resources;
use mesita_api::v1;
use mesita_base::id::{AgentId, FrameworkId, NodeId, OfferId, TaskId};
use mesita_base::time::{Now, Timestamp};
use mesita_registry::core::{Deactivation, Standing, State as Registry};

use super::agent_chunks::AgentMap;
use super::deactivation::open_drain;
use super::executors::Executors;
use super::io::LinkId;
use super::operations::Operations;
use super::silence::Contact;
use super::wire::Registration;

/// The registered agents, and those that are absent.
#[derive(Debug, Default)]
pub(super) struct Agents {
    registered: AgentMap,
    /// The registered agents by hostname and port, except for those that report no port.
    by_address: BTreeMap<(String, i32), BTreeSet<AgentId>>,
    /// The registered agents, each with the keys under which a maintenance schedule can name its machine.
    by_machine: BTreeSet<(String, AgentId)>,
    awaited: Arc<BTreeMap<AgentId, Arc<v1::AgentInfo>>>,
    unreachable: BTreeMap<AgentId, Timestamp>,
    gone: BTreeMap<AgentId, Timestamp>,
    /// The node that each agent belongs to, as recorded in the registry.
    owners: BTreeMap<AgentId, NodeId>,
    /// How operators keep agents out of use, registered or not.
    deactivations: BTreeMap<AgentId, Deactivation>,
    /// The draining agents that have changed since [`Agents::take_changed_drains`]. Only their drains can be over.
    changed_drains: BTreeSet<AgentId>,
}

/// The hostname and port that tell agents without an id apart. `None` if the agent reports no port.
fn address_of(info: &v1::AgentInfo) -> Option<(String, i32)> {
    Some((info.hostname.clone(), info.port?))
}

/// Why an agent that returns was not registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Absence {
    /// It had not re-registered since the election.
    Awaited,
    /// It was marked unreachable.
    Unreachable,
}

impl Agents {
    /// The agents in the registry. None has re-registered since the election.
    pub(super) fn recover(registry: &Registry) -> Self {
        let mut agents = Self::default();
        for (id, entry) in registry.agents() {
            agents.owners.extend(entry.node.map(|node| (id.clone(), node)));
            let deactivation = entry.deactivation.filter(|_| entry.standing != Standing::Gone);
            agents.deactivations.extend(deactivation.map(|deactivation| (id.clone(), deactivation)));
            match entry.standing {
                Standing::Admitted => {
                    Arc::make_mut(&mut agents.awaited).insert(id.clone(), Arc::clone(&entry.info));
                }
                Standing::Unreachable => {
                    agents.unreachable.insert(id.clone(), entry.since);
                }
                Standing::Gone => {
                    agents.gone.insert(id.clone(), entry.since);
                }
            }
        }
        agents
    }

    /// The registered agents. Copies of the map are cheap.
    pub(super) fn registered(&self) -> &AgentMap {
        &self.registered
    }

    /// A registered agent.
    pub(super) fn get(&self, id: &AgentId) -> Option<&Agent> {
        self.registered.get(id)
    }

    pub(super) fn get_mut(&mut self, id: &AgentId) -> Option<&mut Agent> {
        let agent = self.registered.get_mut(id)?;
        if open_drain(agent.deactivation).is_some() {
            self.changed_drains.insert(id.clone());
        }
        Some(agent)
    }

    /// The registered agents with the hostname and port in this info. None if it has no port.
    pub(super) fn with_address_of(&self, info: &v1::AgentInfo) -> impl Iterator<Item = &AgentId> {
        address_of(info).and_then(|address| self.by_address.get(&address)).into_iter().flatten()
    }

    /// The registered agents on a machine of the maintenance schedule.
    pub(super) fn on_machine(&self, key: &str) -> impl Iterator<Item = &AgentId> {
        let following = self.by_machine.range((key.to_owned(), AgentId::new(""))..);
        following.map_while(move |(machine, id)| (machine == key).then_some(id))
    }

    /// The contact with a registered agent. It changes often, but documents do not show it: so their encodings stay.
    pub(super) fn contact_mut(&mut self, id: &AgentId) -> Option<&mut Contact> {
        self.registered.get_mut_keeping_notes(id).map(|agent| &mut agent.contact)
    }

    /// Adds an agent that has registered, or takes over what a known one reports.
    pub(super) fn register(
        &mut self,
        id: &AgentId,
        registration: &Registration,
        total: &Resources,
        link: LinkId,
        now: Now,
    ) -> &mut Agent {
        self.forget_address(id);
        self.by_machine.extend(keys_of_agent(&registration.info).map(|key| (key, id.clone())));
        if let Some(address) = address_of(&registration.info) {
            self.by_address.entry(address).or_default().insert(id.clone());
        }
        let create = || Agent { registered: now.wall, contact: Contact::new(now.mono), ..Agent::default() };
        let agent = self.registered.get_or_insert_with(id, create);
        agent.deactivation = self.deactivations.get(id).copied();
        if open_drain(agent.deactivation).is_some() {
            self.changed_drains.insert(id.clone());
        }
        agent.apply_registration(registration, total.clone(), link, now);
        agent
    }

    fn forget_address(&mut self, id: &AgentId) {
        let Some(agent) = self.registered.get(id) else { return };
        for key in keys_of_agent(&agent.info) {
            self.by_machine.remove(&(key, id.clone()));
        }
        let Some(address) = address_of(&agent.info) else { return };
        if let Some(agents) = self.by_address.get_mut(&address) {
            agents.remove(id);
            if agents.is_empty() {
                self.by_address.remove(&address);
            }
        }
    }

    /// Whether an agent belongs to the cluster, registered or not.
    pub(super) fn is_known(&self, id: &AgentId) -> bool {
        self.registered.contains_key(id) || self.awaited.contains_key(id) || self.unreachable.contains_key(id)
    }

    /// How an operator keeps an agent out of use, registered or not.
    pub(super) fn deactivation(&self, id: &AgentId) -> Option<Deactivation> {
        self.deactivations.get(id).copied()
    }

    /// The registered agents whose drain has not finished.
    pub(super) fn draining(&self) -> impl Iterator<Item = (&AgentId, &Agent)> {
        let open =
            self.deactivations.iter().filter(|(_, deactivation)| open_drain(Some(**deactivation)).is_some());
        open.filter_map(|(id, _)| Some((id, self.get(id)?)))
    }

    /// The draining agents that have changed since the last call.
    pub(super) fn take_changed_drains(&mut self) -> BTreeSet<AgentId> {
        std::mem::take(&mut self.changed_drains)
    }

    pub(super) fn set_deactivation(&mut self, id: &AgentId, deactivation: Option<Deactivation>) {
        if let Some(deactivation) = deactivation {
            self.deactivations.insert(id.clone(), deactivation);
        } else {
            self.deactivations.remove(id);
        }
        if let Some(agent) = self.registered.get_mut(id) {
            agent.deactivation = deactivation;
        }
        if open_drain(deactivation).is_some() {
            self.changed_drains.insert(id.clone());
        }
    }

    /// Removes a registered agent.
    pub(super) fn remove(&mut self, id: &AgentId) -> Option<Agent> {
        self.forget_address(id);
        self.registered.remove(id)
    }

    /// The number of registered agents.
    pub(super) fn count(&self) -> usize {
        self.registered.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&AgentId, &Agent)> {
        self.registered.iter()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Agent> {
        self.registered.values()
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Agent> {
        self.registered.values_mut()
    }

    /// Agents in the registry that have not re-registered since the election.
    pub(super) fn awaited(&self) -> &Arc<BTreeMap<AgentId, Arc<v1::AgentInfo>>> {
        &self.awaited
    }

    /// Stops waiting for an agent. Returns whether it was awaited.
    fn stop_waiting(&mut self, id: &AgentId) -> bool {
        // A change copies the map if a reader has it, so change it only if necessary.
        self.awaited.contains_key(id) && Arc::make_mut(&mut self.awaited).remove(id).is_some()
    }

    /// Unreachable agents, with the time when they were marked so.
    pub(super) fn unreachable(&self) -> &BTreeMap<AgentId, Timestamp> {
        &self.unreachable
    }

    /// Agents that an operator marked gone, with the time.
    pub(super) fn gone(&self) -> &BTreeMap<AgentId, Timestamp> {
        &self.gone
    }

    /// Notes that an absent agent has returned. Returns why it was absent.
    pub(super) fn end_absence(&mut self, id: &AgentId) -> Option<Absence> {
        let was_awaited = self.stop_waiting(id).then_some(Absence::Awaited);
        self.unreachable.remove(id).map(|_| Absence::Unreachable).or(was_awaited)
    }

    pub(super) fn mark_unreachable(&mut self, id: &AgentId, since: Timestamp) {
        self.stop_waiting(id);
        self.unreachable.insert(id.clone(), since);
    }

    pub(super) fn mark_gone(&mut self, id: &AgentId, since: Timestamp) {
        self.stop_waiting(id);
        self.unreachable.remove(id);
        self.deactivations.remove(id);
        self.gone.insert(id.clone(), since);
    }

    #[cfg(planted)]
    pub(super) fn resurrect(&mut self, id: &AgentId) {
        self.gone.remove(id);
    }

    /// Forgets unreachable and gone agents, and returns them. An agent that returned in the meantime is neither any
    /// more.
    pub(super) fn forget(&mut self, ids: &[AgentId]) -> BTreeSet<AgentId> {
        let mut forgotten = BTreeSet::new();
        for id in ids {
            // Keep the owner of an agent that has returned: the registry has recorded it again.
            if !self.registered.contains_key(id) {
                self.owners.remove(id);
                self.deactivations.remove(id);
            }
            let was_unreachable = self.unreachable.remove(id).is_some();
            if self.gone.remove(id).is_some() || was_unreachable {
                forgotten.insert(id.clone());
            }
        }
        forgotten
    }

    /// The node that an agent belongs to.
    pub(super) fn owner(&self, id: &AgentId) -> Option<NodeId> {
        self.owners.get(id).copied()
    }

    pub(super) fn set_owner(&mut self, id: &AgentId, node: NodeId) {
        self.owners.insert(id.clone(), node);
    }

    pub(super) fn forget_owner(&mut self, id: &AgentId) {
        self.owners.remove(id);
    }

    /// Asserts that the registered agents are found by their addresses, and the drains that are over.
    pub(super) fn sanity_check(&self) {
        let mut by_address: BTreeMap<(String, i32), BTreeSet<AgentId>> = BTreeMap::new();
        for (id, agent) in self.iter() {
            if let Some(address) = address_of(&agent.info) {
                by_address.entry(address).or_default().insert(id.clone());
            }
            assert!(
                agent.drain_to_finish().is_none() || self.changed_drains.contains(id),
                "the master does not notice that {id} is drained"
            );
        }
        assert_eq!(by_address, self.by_address, "the agents by address");
    }
}

/// A registered agent, with what the master knows of its tasks.
#[derive(Clone, Debug, Default)]
pub(super) struct Agent {
    pub(super) info: Arc<v1::AgentInfo>,
    /// Its address. `None` for agents of earlier versions, which report only their hostname.
    pub(super) address: Option<IpAddr>,
    /// `host:port` at which its node accepts connections from other nodes. `None` if the node does not, or has a
    /// master.
    pub(super) peer_address: Option<String>,
    /// `None` while the agent is disconnected.
    pub(super) link: Option<LinkId>,
    pub(super) version: String,
    pub(super) capabilities: Vec<v1::agent_info::Capability>,
    /// Whether the agent keeps the values of secrets off its disk. Agents of earlier versions do not.
    pub(super) takes_secrets: bool,
    /// All resources, with reservations and volumes.
    pub(super) total: Resources,
    pub(super) registered: Timestamp,
    pub(super) reregistered: Option<Timestamp>,
    pub(super) contact: Contact,
    pub(super) offers: BTreeSet<OfferId>,
    pub(super) tasks: BTreeSet<(FrameworkId, TaskId)>,
    pub(super) executors: Executors,
    pub(super) operations: Operations,
    /// Tasks on this agent whose ids meanwhile belong to tasks on other agents. The master kills them.
    pub(super) duplicates: BTreeMap<(FrameworkId, TaskId), DuplicateTask>,
    /// The master has proposed to mark the agent as unreachable or gone, or to remove it; this is not committed yet.
    pub(super) removal_proposed: bool,
    /// The agent ends its tasks and will unregister, so the master does not offer its resources.
    pub(super) draining: bool,
    /// The agent accepts no new tasks for now, for example because its disk is nearly full.
    pub(super) paused: bool,
    /// How an operator keeps the agent out of use. [`Agents`] sets this.
    pub(super) deactivation: Option<Deactivation>,
    /// The master has proposed to record that the agent is drained; this is not committed yet.
    pub(super) drain_end_proposed: bool,
}

/// A task whose id meanwhile belongs to a task on another agent.
#[derive(Clone, Debug)]
pub(super) struct DuplicateTask {
    /// The resources that the framework is charged for; none once the duplicate has ended.
    pub(super) charged: Resources,
    /// The duplicate has ended, but the agent still reports it until its last update is acknowledged.
    pub(super) has_ended: bool,
}

impl Agent {
    /// Whether the master offers the agent's resources to frameworks.
    pub(super) fn is_active(&self) -> bool {
        self.link.is_some() && !self.is_deactivated()
    }

    /// Whether the agent can run executors and task groups. Agents of earlier versions lack this capability, and know
    /// only command tasks.
    pub(super) fn runs_executors(&self) -> bool {
        self.has(v1::agent_info::capability::Type::AgentOperationFeedback)
    }

    /// Whether the agent can reserve resources and manage volumes. Agents of earlier versions lack this capability.
    pub(super) fn converts_resources(&self) -> bool {
        self.has(v1::agent_info::capability::Type::ResizeVolume)
    }

    /// Whether an operator can drain the agent. Agents of earlier versions do not know that order.
    pub(super) fn can_be_drained(&self) -> bool {
        self.has(v1::agent_info::capability::Type::AgentDraining)
    }

    fn has(&self, wanted: v1::agent_info::capability::Type) -> bool {
        self.capabilities.iter().any(|capability| capability.r#type == Some(wanted.into()))
    }

    /// Whether an operator or the agent itself has stopped the offers.
    pub(super) fn is_deactivated(&self) -> bool {
        self.draining || self.paused || self.deactivation.is_some()
    }

    /// Whether the agent has tasks or executors of a framework.
    pub(super) fn runs(&self, id: &FrameworkId) -> bool {
        let mut owners = self.tasks.iter().chain(self.duplicates.keys()).map(|(owner, _)| owner);
        owners.any(|owner| owner == id) || self.executors.of(id).next().is_some()
    }

    /// Forgets the tasks and executors of a framework that is removed.
    pub(super) fn remove_framework(&mut self, id: &FrameworkId) {
        self.tasks.retain(|(owner, _)| owner != id);
        self.duplicates.retain(|(owner, _), _| owner != id);
        self.executors.remove_framework(id);
    }

    /// Takes over what the agent reports about itself when it registers again.
    fn apply_registration(&mut self, registration: &Registration, total: Resources, link: LinkId, now: Now) {
        self.info = Arc::clone(&registration.info);
        self.address = registration.address;
        self.peer_address.clone_from(&registration.peer_address);
        self.version.clone_from(&registration.version);
        self.capabilities.clone_from(&registration.capabilities);
        self.takes_secrets = registration.takes_secrets;
        self.total = total;
        self.link = Some(link);
        self.contact.note_message(now.mono);
        self.removal_proposed = false;
        self.draining = false;
        self.paused = false;
    }
}
