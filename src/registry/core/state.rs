//! The state of the registry.

mod events;
mod snapshot;

use std::collections::BTreeSet;
use std::sync::Arc;

use mesita_api::agent_names::{machine_name, node_name};
use mesita_api::v1;
use mesita_base::id::{AgentId, FrameworkId, NodeId};
#[cfg(planted)]
use mesita_base::planted::{self, Bug};
use mesita_base::shared_map::SharedMap;
use mesita_base::time::Timestamp;
use mesita_messages::node_conditions::{ConditionReport, Conditions, NodeCondition};
use mesita_state::Command as ServiceCommand;

use super::access::{ApiAccess, ApiToken};
use super::authority::{Authority, ReplacedAuthority};
use super::command::{Change, Command, Reply};
use super::deactivation::{Deactivation, DeactivationChange};
use super::event_log::EventLog;
use super::joining::{Joining, TokenEntry};
use super::maintenance::Maintenance;
use super::masters::{MasterEntry, Masters};
use super::refusal::Refusal;
use super::sharing::Sharing;
use super::{KNOWS_API_TOKENS, RECORDS_COPIES, RECORDS_EVENTS, VERSION};

/// The registry remembers at most this many removed frameworks, whose ids stay refused.
pub const MAX_REMOVED_FRAMEWORKS: usize = 1_000;

/// The status of an agent in the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The agent belongs to the cluster.
    Admitted,
    /// The agent was silent for too long. It may return.
    Unreachable,
    /// The agent will never return, and the registry refuses it.
    Gone,
}

/// The record of an agent.
#[derive(Clone, Debug, PartialEq)]
pub struct AgentEntry {
    /// The info that the agent last reported.
    pub info: Arc<v1::AgentInfo>,
    /// The status of the agent.
    pub standing: Standing,
    /// When the agent got this status.
    pub since: Timestamp,
    /// The node whose certificate the agent presented. No other node may use the agent's id.
    pub node: Option<NodeId>,
    /// How an operator keeps the agent out of use, if one does.
    pub deactivation: Option<Deactivation>,
    /// The faults that the agent last reported.
    pub conditions: Conditions,
}

/// The record of a framework.
#[derive(Clone, Debug, PartialEq)]
pub struct FrameworkEntry {
    /// The info that the scheduler last sent. Of a removed framework, the registry keeps only the id.
    pub info: Arc<v1::FrameworkInfo>,
    /// When the framework first subscribed.
    pub registered: Timestamp,
    /// When the master removes the framework unless its scheduler returns.
    pub deadline: Option<Timestamp>,
    /// When the framework was removed.
    pub removed: Option<Timestamp>,
}

/// The state of the registry. Clones are cheap, because they share the parts that do not change.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    cluster_id: String,
    version: u32,
    agents: SharedMap<AgentId, AgentEntry>,
    frameworks: SharedMap<FrameworkId, FrameworkEntry>,
    service: Arc<mesita_state::State>,
    masters: Arc<Masters>,
    joining: Arc<Joining>,
    access: Arc<ApiAccess>,
    sharing: Arc<Sharing>,
    maintenance: Arc<Maintenance>,
    events: Arc<EventLog>,
}

impl State {
    /// The name of the cluster; empty before the first command.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// The version of commands that every master understands.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.version
    }

    /// All agents in the registry, including unreachable and gone ones.
    pub fn agents(&self) -> impl Iterator<Item = (&AgentId, &AgentEntry)> {
        self.agents.iter()
    }

    /// The agents whose records differ in a later state, with their later records. `None` for a removed agent.
    pub fn changed_agents<'a>(
        &'a self,
        later: &'a Self,
    ) -> impl Iterator<Item = (&'a AgentId, Option<&'a AgentEntry>)> {
        self.agents.changes(&later.agents).into_iter().map(|(id, _, after)| (id, after))
    }

    /// The record of an agent.
    #[must_use]
    pub fn agent(&self, id: &AgentId) -> Option<&AgentEntry> {
        self.agents.get(id)
    }

    /// All frameworks, including removed ones.
    pub fn frameworks(&self) -> impl Iterator<Item = (&FrameworkId, &FrameworkEntry)> {
        self.frameworks.iter()
    }

    /// The record of a framework.
    #[must_use]
    pub fn framework(&self, id: &FrameworkId) -> Option<&FrameworkEntry> {
        self.frameworks.get(id)
    }

    /// The recorded masters. The registry does not record the only master of a cluster that others cannot join, as in
    /// `mesita dev`.
    pub fn masters(&self) -> impl Iterator<Item = (NodeId, &MasterEntry)> {
        self.masters.present.iter().map(|(id, entry)| (*id, entry))
    }

    /// The record of a master.
    #[must_use]
    pub fn master(&self, id: NodeId) -> Option<&MasterEntry> {
        self.masters.present.get(&id)
    }

    /// Whether a node was removed and may not join again.
    #[must_use]
    pub fn is_removed_node(&self, id: NodeId) -> bool {
        self.masters.is_removed(id)
    }

    /// The certificate authority of the cluster. `None` if others cannot join the cluster, as in `mesita dev`.
    #[must_use]
    pub fn authority(&self) -> Option<&Authority> {
        self.joining.authority.as_ref()
    }

    /// The former authority while it is being replaced, until every node has a new certificate.
    #[must_use]
    pub fn replaced_authority(&self) -> Option<&ReplacedAuthority> {
        self.joining.replacement.as_ref().map(|replacement| &replacement.replaced)
    }

    /// The nodes that do not use a certificate of the new authority yet. Empty unless the authority is being
    /// replaced.
    #[must_use]
    pub fn nodes_without_new_certificate(&self) -> BTreeSet<NodeId> {
        let Some(replacement) = &self.joining.replacement else { return BTreeSet::new() };
        let agents = self.agents.values().filter(|agent| agent.standing != Standing::Gone);
        let nodes = self.masters.present.keys().copied().chain(agents.filter_map(|agent| agent.node));
        nodes.filter(|id| !replacement.is_confirmed(*id)).collect()
    }

    /// The join tokens, under the SHA-256 of their secrets.
    pub fn tokens(&self) -> impl Iterator<Item = (&[u8], &TokenEntry)> {
        self.joining.tokens.iter().map(|(digest, entry)| (digest.as_slice(), entry))
    }

    /// Whether the APIs require tokens. In clusters that are older than tokens, they do so only after an operator has
    /// said so.
    #[must_use]
    pub fn requires_api_tokens(&self) -> bool {
        self.access.is_required
    }

    /// Whether nothing has changed who may use the APIs since an earlier state. A snapshot counts as a change.
    #[must_use]
    pub fn has_same_access(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.access, &other.access)
    }

    /// The API tokens with their names.
    pub fn api_tokens(&self) -> impl Iterator<Item = (&str, &ApiToken)> {
        self.access.tokens.iter().map(|(name, token)| (name.as_str(), token))
    }

    /// The API token with this name.
    #[must_use]
    pub fn api_token(&self, name: &str) -> Option<&ApiToken> {
        self.access.tokens.get(name)
    }

    /// Whether a node has joined recently with this join request.
    #[must_use]
    pub fn has_joined(&self, join_request_digest: &[u8]) -> bool {
        self.joining.joined.iter().any(|joined| joined == join_request_digest)
    }

    /// The quota and the weights of roles.
    #[must_use]
    pub fn sharing(&self) -> &Arc<Sharing> {
        &self.sharing
    }

    /// The planned maintenance of machines.
    #[must_use]
    pub fn maintenance(&self) -> &Arc<Maintenance> {
        &self.maintenance
    }

    /// The history of the cluster.
    #[must_use]
    pub fn events(&self) -> &EventLog {
        &self.events
    }

    /// The conditions of all agents that are not gone. Those of an unreachable agent are the last ones that it reported.
    pub fn conditions(&self) -> impl Iterator<Item = NodeCondition> {
        let present = self.agents().filter(|(_, entry)| entry.standing != Standing::Gone);
        present.flat_map(|(id, entry)| {
            entry.conditions.present.iter().map(move |(condition, details)| NodeCondition {
                node: machine_name(&entry.info).to_owned(),
                agent_id: id.to_string(),
                condition: *condition,
                details: details.clone(),
                hides_containers: entry.conditions.hides_containers,
            })
        })
    }

    /// The state of the service framework.
    #[must_use]
    pub fn service(&self) -> &Arc<mesita_state::State> {
        &self.service
    }

    /// Makes one master the only one, without a command in the log. The registry refuses all other masters from then
    /// on, and their agents are gone. Does nothing if no masters are recorded.
    pub fn leave_only_master(&mut self, id: NodeId, now: Timestamp) {
        let others: Vec<NodeId> =
            self.masters().map(|(other, _)| other).filter(|other| *other != id).collect();
        others.into_iter().for_each(|other| self.mark_agents_gone(other, now));
        if !self.masters.present.is_empty() {
            let entry =
                self.masters.present.get(&id).cloned().unwrap_or_else(|| MasterEntry {
                    max_command_version: VERSION,
                    ..MasterEntry::default()
                });
            Arc::make_mut(&mut self.masters).leave_only(id, entry);
        }
    }

    /// Applies a command.
    pub fn apply(&mut self, command: Command) -> Reply {
        let time = command.time;
        let events =
            if self.version >= RECORDS_EVENTS { self.events_of(&command.change) } else { Vec::new() };
        let reply = self.try_apply(command).unwrap_or_else(Reply::Refused);
        if matches!(reply, Reply::Done | Reply::Service(mesita_state::Reply::Done)) {
            events.into_iter().for_each(|event| Arc::make_mut(&mut self.events).record(event, time));
        }
        reply
    }

    fn try_apply(&mut self, command: Command) -> Result<Reply, Refusal> {
        let time = command.time;
        match command.change {
            Change::CreateCluster { cluster_id, version } => self.create(cluster_id, version)?,
            Change::AdmitAgent { info, node } => self.admit(info, node, time)?,
            Change::UpdateAgent { info, node } => self.update_agent(info, node)?,
            Change::RemoveAgent { agent_id } => self.remove_agent(&agent_id)?,
            Change::MarkUnreachable { agent_id } => self.mark(&agent_id, Standing::Unreachable, time)?,
            Change::MarkGone { agent_id } => self.mark(&agent_id, Standing::Gone, time)?,
            Change::MarkReachable { info, node } => self.mark_reachable(info, node, time)?,
            Change::Deactivation { agent_id, change } => self.change_deactivation(&agent_id, change, time)?,
            Change::ForgetAgents { agent_ids } => self.forget_agents(&agent_ids),
            Change::AddFramework { info } => self.add_framework(info, time)?,
            Change::SetFrameworkDeadline { framework_id, deadline } => {
                self.live_framework(&framework_id)?.deadline = deadline;
            }
            Change::RemoveFramework { framework_id } => self.remove_framework(&framework_id, time)?,
            Change::PutMasters { masters } => Arc::make_mut(&mut self.masters).put(masters)?,
            Change::RemoveMaster { id } => Arc::make_mut(&mut self.masters).remove(id)?,
            Change::RemoveNode { id } => self.remove_node(id, time)?,
            Change::SetAuthority(authority) => Arc::make_mut(&mut self.joining).set_authority(authority)?,
            Change::Authority(change) => Arc::make_mut(&mut self.joining).change_authority(change)?,
            Change::PutToken { digest, entry } => {
                Arc::make_mut(&mut self.joining).put_token(digest, entry, time)?
            }
            Change::SpendToken { digest } => Arc::make_mut(&mut self.joining).spend(&digest, time)?,
            Change::Join { token, join_request_digest, master } => {
                self.join(&token, join_request_digest, master, time)?
            }
            Change::Access(change) => Arc::make_mut(&mut self.access).apply(change, time)?,
            Change::Sharing(change) => Arc::make_mut(&mut self.sharing).apply(&change)?,
            Change::Maintenance(change) => self.maintenance = self.maintenance.after(&change)?.into(),
            Change::Service(command) => return Ok(self.apply_to_service(command, time)),
            Change::SetConditions(report) => self.set_conditions(report)?,
            Change::RecordEvents(_) => {}
            Change::RaiseVersion(version) => self.version = self.version.max(version),
        }
        Ok(Reply::Done)
    }

    fn create(&mut self, cluster_id: String, version: u32) -> Result<(), Refusal> {
        if !self.cluster_id.is_empty() {
            return Err(Refusal::ClusterExists(self.cluster_id.clone()));
        }
        self.cluster_id = cluster_id;
        self.version = version;
        Arc::make_mut(&mut self.access).is_required = version >= KNOWS_API_TOKENS;
        Ok(())
    }

    fn join(
        &mut self,
        token: &[u8],
        join_request_digest: Vec<u8>,
        master: Option<(NodeId, MasterEntry)>,
        now: Timestamp,
    ) -> Result<(), Refusal> {
        if self.has_joined(&join_request_digest) {
            return Ok(());
        }
        if let Some((id, _)) = &master
            && (self.masters.is_removed(*id) || self.masters.present.contains_key(id))
        {
            return Err(Refusal::NodeExists(*id));
        }
        let joining = Arc::make_mut(&mut self.joining);
        joining.spend(token, now)?;
        joining.note_joined(join_request_digest);
        master.map_or(Ok(()), |master| Arc::make_mut(&mut self.masters).put(vec![master]))
    }

    fn admit(
        &mut self,
        info: Arc<v1::AgentInfo>,
        node: Option<NodeId>,
        since: Timestamp,
    ) -> Result<(), Refusal> {
        let id = agent_id(&info).ok_or(Refusal::AgentWithoutId)?;
        if self.agents.contains_key(&id) {
            return Err(Refusal::AgentExists(id));
        }
        self.refuse_removed_node(node)?;
        let deactivation = None;
        let conditions = Conditions::default();
        let entry = AgentEntry { info, standing: Standing::Admitted, since, node, deactivation, conditions };
        self.agents.insert(id, entry);
        Ok(())
    }

    fn update_agent(&mut self, info: Arc<v1::AgentInfo>, node: Option<NodeId>) -> Result<(), Refusal> {
        let id = agent_id(&info);
        let entry = id.and_then(|id| self.agents.get_mut(&id));
        let admitted = entry.filter(|entry| entry.standing == Standing::Admitted);
        let entry = admitted.ok_or(Refusal::AgentNotAdmitted)?;
        entry.info = info;
        entry.node = node.or(entry.node);
        Ok(())
    }

    fn remove_agent(&mut self, id: &AgentId) -> Result<(), Refusal> {
        self.agents.remove(id).map(drop).ok_or_else(|| Refusal::UnknownAgent(id.clone()))
    }

    fn forget_agents(&mut self, ids: &[AgentId]) {
        let agents = &mut self.agents;
        for id in ids {
            if agents.get(id).is_some_and(|entry| entry.standing != Standing::Admitted) {
                agents.remove(id);
            }
        }
    }

    fn mark(&mut self, id: &AgentId, standing: Standing, since: Timestamp) -> Result<(), Refusal> {
        let entry = self.agents.get_mut(id).ok_or_else(|| Refusal::UnknownAgent(id.clone()))?;
        if entry.standing == Standing::Gone {
            return Err(Refusal::GoneAgent(id.clone()));
        }
        entry.standing = standing;
        entry.since = since;
        if standing == Standing::Gone {
            self.forget_reservations(id);
        }
        Ok(())
    }

    /// The nodes whose masters should not vote: a migration has emptied them, and they are still out of use.
    pub fn standby_nodes(&self) -> impl Iterator<Item = NodeId> {
        let agents = self
            .service
            .operations()
            .standby_agent_ids()
            .iter()
            .filter_map(|id| self.agent(&AgentId::new(id)));
        agents.filter(|agent| agent.deactivation.is_some()).filter_map(|agent| agent.node)
    }

    /// Tells the service framework that nothing on this agent will ever return. The current volumes of a node stay recorded, so
    /// that their apps wait until a user restores them or gives them up.
    fn forget_reservations(&mut self, id: &AgentId) {
        let is_node = self.agent(id).is_some_and(|entry| node_name(&entry.info.attributes).is_some());
        if self.service.reservations().iter().any(|reservation| reservation.agent_id == id.as_str()) {
            let keeps_current = is_node && self.version >= RECORDS_COPIES;
            Arc::make_mut(&mut self.service).forget_agent(id.as_str(), keeps_current);
        }
    }

    fn apply_to_service(&mut self, command: ServiceCommand, time: Timestamp) -> Reply {
        let may_give_up = matches!(command, ServiceCommand::Reservations(_) | ServiceCommand::Operations(_));
        let changed_apps: Vec<String> = match &command {
            ServiceCommand::Put(plan) if self.version >= super::TAKES_LARGE_RELEASES => {
                plan.apps.iter().map(|app| app.id.clone()).collect()
            }
            _ => Vec::new(),
        };
        let service = Arc::make_mut(&mut self.service);
        let reply = service.apply(command, time);
        changed_apps.iter().for_each(|id| service.trim_history(id));
        if may_give_up && self.version >= RECORDS_COPIES {
            // An agent that is gone never offers what was given up on it.
            let given_up =
                self.service.reservations().iter().filter(|one| one.is_released || one.is_abandoned);
            let is_gone = |id: &AgentId| self.agent(id).is_some_and(|entry| entry.standing == Standing::Gone);
            let gone: BTreeSet<AgentId> =
                given_up.map(|one| AgentId::new(&one.agent_id)).filter(is_gone).collect();
            gone.iter().for_each(|id| self.forget_reservations(id));
        }
        Reply::Service(reply)
    }

    fn mark_reachable(
        &mut self,
        info: Arc<v1::AgentInfo>,
        node: Option<NodeId>,
        since: Timestamp,
    ) -> Result<(), Refusal> {
        let id = agent_id(&info).ok_or(Refusal::AgentWithoutId)?;
        #[cfg(planted)]
        if planted::has(Bug::ResurrectGone) {
            self.agents.remove(&id);
        }
        if self.agents.get(&id).is_some_and(|entry| entry.standing == Standing::Gone) {
            return Err(Refusal::GoneAgent(id));
        }
        self.refuse_removed_node(node)?;
        let known = self.agents.get(&id);
        let node = node.or_else(|| known?.node);
        let deactivation = known.and_then(|known| known.deactivation);
        let conditions = known.map(|known| known.conditions.clone()).unwrap_or_default();
        let entry = AgentEntry { info, standing: Standing::Admitted, since, node, deactivation, conditions };
        self.agents.insert(id, entry);
        Ok(())
    }

    fn change_deactivation(
        &mut self,
        id: &AgentId,
        change: DeactivationChange,
        time: Timestamp,
    ) -> Result<(), Refusal> {
        let entry = self.agents.get_mut(id).filter(|entry| entry.standing != Standing::Gone);
        let entry = entry.ok_or_else(|| Refusal::UnknownAgent(id.clone()))?;
        entry.deactivation = change.apply(entry.deactivation, time)?;
        Ok(())
    }

    fn set_conditions(&mut self, report: ConditionReport) -> Result<(), Refusal> {
        let id = AgentId::new(&report.agent_id);
        let entry = self.agents.get_mut(&id).filter(|entry| entry.standing != Standing::Gone);
        entry.ok_or(Refusal::UnknownAgent(id))?.conditions = report.conditions;
        Ok(())
    }

    /// Refuses an agent whose node was removed from the cluster.
    fn refuse_removed_node(&self, node: Option<NodeId>) -> Result<(), Refusal> {
        let removed = node.filter(|node| self.is_removed_node(*node));
        removed.map_or(Ok(()), |node| Err(Refusal::RemovedNode(node)))
    }

    fn remove_node(&mut self, id: NodeId, since: Timestamp) -> Result<(), Refusal> {
        let has_agents = self.agents.values().any(|entry| entry.node == Some(id));
        let masters = Arc::make_mut(&mut self.masters);
        if masters.present.contains_key(&id) {
            masters.remove(id)?;
        } else if has_agents {
            masters.refuse(id);
        } else {
            return Err(Refusal::UnknownNode(id));
        }
        self.mark_agents_gone(id, since);
        Ok(())
    }

    /// Marks the agents of a removed node as gone.
    fn mark_agents_gone(&mut self, node: NodeId, since: Timestamp) {
        let is_lost = |entry: &AgentEntry| entry.node == Some(node) && entry.standing != Standing::Gone;
        let lost: Vec<AgentId> =
            self.agents.iter().filter(|(_, entry)| is_lost(entry)).map(|(id, _)| id.clone()).collect();
        for id in lost {
            if let Some(entry) = self.agents.get_mut(&id) {
                entry.standing = Standing::Gone;
                entry.since = since;
            }
            self.forget_reservations(&id);
        }
    }

    fn add_framework(&mut self, info: Arc<v1::FrameworkInfo>, time: Timestamp) -> Result<(), Refusal> {
        let id = FrameworkId::new(&info.id.as_ref().ok_or(Refusal::FrameworkWithoutId)?.value);
        let frameworks = &mut self.frameworks;
        match frameworks.get_mut(&id) {
            Some(entry) if entry.removed.is_some() => {
                return Err(Refusal::RemovedFramework);
            }
            Some(entry) => {
                entry.info = info;
                entry.deadline = None;
            }
            None => {
                frameworks
                    .insert(id, FrameworkEntry { info, registered: time, deadline: None, removed: None });
            }
        }
        Ok(())
    }

    /// A framework that was not removed.
    fn live_framework(&mut self, id: &FrameworkId) -> Result<&mut FrameworkEntry, Refusal> {
        let entry = self.frameworks.get_mut(id).filter(|entry| entry.removed.is_none());
        entry.ok_or_else(|| Refusal::UnknownFramework(id.clone()))
    }

    fn remove_framework(&mut self, id: &FrameworkId, time: Timestamp) -> Result<(), Refusal> {
        let entry = self.live_framework(id)?;
        entry.removed = Some(time);
        entry.info = tombstone(id);
        let frameworks = &mut self.frameworks;
        let removed = frameworks.iter().filter_map(|(id, entry)| entry.removed.map(|at| (at, id.clone())));
        let mut removed: Vec<_> = removed.collect();
        removed.sort();
        for (_, id) in removed.iter().take(removed.len().saturating_sub(MAX_REMOVED_FRAMEWORKS)) {
            frameworks.remove(id);
        }
        Ok(())
    }
}

/// The info that remains of a removed framework: its id, which stays refused.
fn tombstone(id: &FrameworkId) -> Arc<v1::FrameworkInfo> {
    let id = Some(v1::FrameworkId { value: id.to_string() });
    Arc::new(v1::FrameworkInfo { id, ..Default::default() })
}

fn agent_id(info: &v1::AgentInfo) -> Option<AgentId> {
    info.id.as_ref().map(|id| AgentId::new(&id.value))
}
