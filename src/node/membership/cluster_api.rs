//! Implements the cluster operations that operators request from a master: status, tokens, node removal and snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mesita_api::agent_names::{AgentNames, machine_name};
use mesita_api::interfaces::OperatorApi;
use mesita_api::interfaces::cluster::{
    AgentNodeStatus, ApiTokenRequest, ApiTokenStatus, BrokenLink, ClusterApi, ClusterStatus, CreatedToken,
    DrainRequest, DrainStatus, JoinTokenRequest, MasterStatus, NodeSelection,
};
use mesita_api::node_health::NodeHealth;
use mesita_api::v1::master as api;
use mesita_api::{ApiError, v1};
use mesita_base::clock::SystemClock;
use mesita_base::id::{AgentId, NodeId};
use mesita_base::time::{Clock, Timestamp};
use mesita_consensus::core::{Progress, Status};
use mesita_messages::node_conditions::ClusterConditions;
#[cfg(feature = "tls")]
use mesita_registry::core::AccessChange;
use mesita_registry::core::{AgentEntry, Change, KNOWS_NODES, Standing, State};
use mesita_registry::run::{Leadership, ProposeError, RecordError, Registry};

#[cfg(feature = "tls")]
use super::api_tokens;
use super::{NodeReports, drains};

/// Maximum number of used join tokens that the registry keeps.
#[cfg(feature = "tls")]
const MAX_USED_TOKENS: usize = 100;
/// How long the masters may take to agree that one of them leaves.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that the other masters get to show that they are alive, before the removal of one is refused.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between checks that a removed master has left the Raft group.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Performs cluster operations on one master.
pub struct ClusterOperations {
    registry: Registry,
    /// The Mesos master of the same node.
    master: Arc<dyn OperatorApi>,
    clock: Arc<SystemClock>,
    reports: NodeReports,
    /// Held while a node is removed, because each removal may change who can vote.
    removing: tokio::sync::Mutex<()>,
}

/// Keeps the registry from giving a retiring master its vote back. Dropping it ends that, whether the removal succeeded
/// or not.
struct Retiring<'a>(&'a Registry);

impl Drop for Retiring<'_> {
    fn drop(&mut self) {
        // This fails only if the registry has stopped, and then there is no vote to give back.
        let _ = self.0.retire(None);
    }
}

impl ClusterOperations {
    /// Creates the handler. `master` is the Mesos master on the same node, and `reports` contains the reports that the
    /// cluster's nodes send to it.
    #[must_use]
    pub fn new(
        registry: Registry,
        master: Arc<dyn OperatorApi>,
        clock: Arc<SystemClock>,
        reports: NodeReports,
    ) -> Self {
        Self { registry, master, clock, reports, removing: tokio::sync::Mutex::default() }
    }

    fn check_leads(&self) -> Result<(), ApiError> {
        if self.registry.is_leader() { Ok(()) } else { Err(ApiError::NotLeader { leader: None }) }
    }

    async fn record(&self, change: Change) -> Result<(), ApiError> {
        self.registry.record(change, self.clock.now().wall).await.map_err(|error| match error {
            RecordError::Refused(reason) => ApiError::Conflict(reason.to_string()),
            RecordError::Lost(error) => unavailable(error),
        })
    }

    /// Counts the nodes that have agents and no master, and lists the selected ones. `is_leader` says whether this master
    /// leads and so knows which agents are connected.
    async fn agent_nodes(
        &self,
        state: &State,
        selection: NodeSelection,
        is_leader: bool,
        now: Timestamp,
    ) -> Result<(usize, Vec<AgentNodeStatus>), ApiError> {
        let nodes: Vec<_> = agents_of(state).filter(|(node, _, _)| state.master(*node).is_none()).collect();
        let begin = selection.offset.min(nodes.len());
        let end = begin.saturating_add(selection.limit).min(nodes.len());
        let selected = &nodes[begin..end];
        if selected.is_empty() {
            return Ok((nodes.len(), Vec::new()));
        }
        let kind = Some(api::call::Type::GetAgents.into());
        let call = api::Call { r#type: kind, ..Default::default() };
        let response = if is_leader { self.master.call(call, None).await? } else { None };
        let registered = response.and_then(|response| response.get_agents).unwrap_or_default().agents;
        let registered: BTreeMap<&str, _> = registered
            .iter()
            .filter_map(|agent| Some((agent.agent_info.id.as_ref()?.value.as_str(), agent)))
            .collect();
        let names = AgentNames::of(agents_of(state).map(|(_, _, entry)| &*entry.info));
        let status = selected.iter().map(|(node, agent_id, entry)| {
            let known = registered.get(agent_id.as_str());
            // Mesos reports a drained agent as inactive, whether or not it is connected.
            let is_alive = known.is_some_and(|agent| {
                agent.active || agent.deactivated() && self.reports.is_reporting(*node, now)
            });
            AgentNodeStatus {
                id: node.to_string(),
                agent_id: agent_id.to_string(),
                hostname: entry.info.hostname.clone(),
                name: names.name(&entry.info),
                availability: Some(drains::availability(entry)),
                is_alive: is_leader.then_some(is_alive),
                version: known.map(|agent| agent.version.clone()).unwrap_or_default(),
                health: self.reports.health(*node, now),
            }
        });
        Ok((nodes.len(), status.collect()))
    }

    /// Takes the vote of a master that is to be removed, while that master still runs and can agree.
    async fn retire(&self, node: NodeId) -> Result<(), ApiError> {
        let status = self.registry.status().await.map_err(unavailable)?;
        let is_member = |status: &Status| status.members.iter().any(|member| member.id == node.get());
        if !is_member(&status) {
            return Ok(());
        }
        // A leader that has just taken over may not have heard from all others yet.
        let deadline = tokio::time::Instant::now() + FIRST_ANSWER_TIMEOUT;
        loop {
            self.check_leads()?;
            let mut others = self.registry.status().await.map_err(unavailable)?.members;
            others.retain(|member| member.is_voter && member.id != node.get());
            let alive = others.iter().filter(|member| member.is_active).count();
            if alive * 2 > others.len() {
                break;
            }
            if tokio::time::Instant::now() >= deadline {
                return Err(ApiError::Conflict(format!(
                    "removing master {node} would leave the cluster without a quorum: {alive} of {} other \
                     voting master(s) are alive. Check `mesita cluster status`, and wait until the others \
                     are alive and voting",
                    others.len()
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if node == self.registry.id() {
            self.registry.hand_over().map_err(unavailable)?;
            let mut leadership = self.registry.watch_leadership();
            let ended = leadership
                .wait_for(|leadership| matches!(leadership, Leadership::Follower { leader: Some(_) }));
            // Whether another leads now or not, the next attempt tells.
            let _ = tokio::time::timeout(RETIRE_TIMEOUT, ended).await;
            let reason = format!(
                "master {node} was the leader and must hand over leadership before it can be removed; try \
                 again"
            );
            return Err(ApiError::Unavailable(reason));
        }
        self.registry.retire(Some(node)).map_err(unavailable)?;
        let gone = async {
            while is_member(&self.registry.status().await?) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok::<(), ProposeError>(())
        };
        match tokio::time::timeout(RETIRE_TIMEOUT, gone).await {
            Ok(gone) => gone.map_err(unavailable),
            Err(_) => Err(ApiError::Unavailable(format!(
                "the masters did not agree to remove {node} within {} s, so nothing has changed. Check \
                 `mesita cluster status`",
                RETIRE_TIMEOUT.as_secs()
            ))),
        }
    }

    /// The state of a cluster whose APIs can ask for tokens, as its leader.
    #[cfg(feature = "tls")]
    fn tokens_state(&self) -> Result<Arc<State>, ApiError> {
        self.check_leads()?;
        let state = self.registry.view();
        if state.authority().is_none() {
            return Err(ApiError::Conflict(
                "this cluster serves only the user who started it and does not use tokens; tokens require \
                 a cluster started with `mesita node`"
                    .to_owned(),
            ));
        }
        Ok(state)
    }
}

pub(super) fn no_peers() -> ApiError {
    ApiError::Conflict(
        "nodes cannot join this cluster because it was not started with `mesita node`".to_owned(),
    )
}

fn unavailable(error: ProposeError) -> ApiError {
    ApiError::Unavailable(error.to_string())
}

#[async_trait]
impl ClusterApi for ClusterOperations {
    #[cfg(feature = "tls")]
    async fn api_tokens(&self) -> Result<Vec<ApiTokenStatus>, ApiError> {
        Ok(api_tokens::list(&*self.tokens_state()?, &self.clock))
    }

    #[cfg(feature = "tls")]
    async fn create_api_token(&self, request: ApiTokenRequest) -> Result<CreatedToken, ApiError> {
        let (change, created) = api_tokens::create(request, &*self.tokens_state()?, &self.clock)?;
        self.record(change).await.map(|()| created)
    }

    #[cfg(feature = "tls")]
    async fn revoke_api_token(&self, name: String) -> Result<(), ApiError> {
        api_tokens::check_version(&*self.tokens_state()?)?;
        self.record(Change::Access(AccessChange::RemoveToken { name })).await
    }

    #[cfg(feature = "tls")]
    async fn require_api_tokens(&self) -> Result<(), ApiError> {
        api_tokens::check_version(&*self.tokens_state()?)?;
        self.record(Change::Access(AccessChange::Require)).await
    }

    #[cfg(feature = "tls")]
    async fn replace_authority(&self) -> Result<(), ApiError> {
        self.check_leads()?;
        let change = super::authority::begin_replacement(&self.registry.view(), self.clock.now().wall)?;
        self.record(change).await
    }

    #[cfg(not(feature = "tls"))]
    async fn replace_authority(&self) -> Result<(), ApiError> {
        Err(no_peers())
    }

    #[cfg(not(feature = "tls"))]
    async fn api_tokens(&self) -> Result<Vec<ApiTokenStatus>, ApiError> {
        Err(no_peers())
    }

    #[cfg(not(feature = "tls"))]
    async fn create_api_token(&self, _request: ApiTokenRequest) -> Result<CreatedToken, ApiError> {
        Err(no_peers())
    }

    #[cfg(not(feature = "tls"))]
    async fn revoke_api_token(&self, _name: String) -> Result<(), ApiError> {
        Err(no_peers())
    }

    #[cfg(not(feature = "tls"))]
    async fn require_api_tokens(&self) -> Result<(), ApiError> {
        Err(no_peers())
    }

    /// The state of the cluster as the leader sees it, or, without a leader, what this master knows.
    async fn status(&self, selection: NodeSelection) -> Result<ClusterStatus, ApiError> {
        // A confirmed read rules out a deposed leader, whose view is outdated.
        let leads = self.registry.is_leader() && self.registry.read().await.is_ok();
        let status = self.registry.status().await.map_err(unavailable)?;
        let (state, own, now) = (self.registry.view(), self.registry.id(), self.clock.now().wall);
        self.reports.record(status.term, own, self.registry.disk(), None, now);
        self.reports.forget(|node| state.is_removed_node(node));
        let masters = status.members.iter().map(|member| MasterStatus {
            health: NodeId::new(member.id).map(|id| self.reports.health(id, now)).unwrap_or_default(),
            ..master_status(member, &status, &state, own, leads)
        });
        let mut warnings = warnings(&status, &state, leads.then_some(own));
        #[cfg(feature = "tls")]
        warnings.extend(api_tokens::open_warning(&state));
        let awaited = state.replaced_authority().map(|_| {
            let nodes = state.nodes_without_new_certificate();
            nodes.iter().map(NodeId::to_string).collect::<Vec<_>>()
        });
        warnings.extend(awaited.as_deref().map(replacement_warning));
        let shortage = self.registry.shortage().map(|shortage| format!("master {own}: {shortage}"));
        // The warning about the shortage says more.
        let other_than = shortage.is_some().then_some(own);
        let members = status.members.iter().filter_map(|member| NodeId::new(member.id));
        warnings.extend(self.reports.warnings(now, other_than, || node_names(members, &state)));
        let broken_links = self.reports.broken_links(&state, now);
        warnings.extend(BrokenLink::warnings(&broken_links));
        warnings.extend(shortage);
        warnings.extend(ClusterConditions { conditions: state.conditions().collect() }.warnings());
        warnings.extend(gone_agent_warnings(&state));
        warnings.extend(super::volume_warnings::list(&state, now));
        let masters = masters.collect();
        let (agent_node_count, agent_nodes) = self.agent_nodes(&state, selection, leads, now).await?;
        Ok(ClusterStatus {
            cluster_id: state.cluster_id().to_owned(),
            term: status.term,
            command_version: state.version(),
            committed: status.committed,
            applied: status.applied,
            snapshot: status.snapshot,
            time: Some(now.rfc3339_millis()),
            masters,
            agent_nodes,
            agent_node_count,
            lost_machines: super::lost_machines::list(&state),
            broken_links,
            awaiting_new_certificates: awaited,
            warnings,
        })
    }

    #[cfg(feature = "tls")]
    async fn join_token(&self, request: JoinTokenRequest) -> Result<CreatedToken, ApiError> {
        use mesita_registry::core::TokenEntry;
        use mesita_transport::{Authority, Token, secret_digest};

        self.check_leads()?;
        let for_masters = match request.role.as_str() {
            "master" => true,
            "agent" => false,
            other => {
                return Err(ApiError::Invalid(format!(
                    "invalid role {other:?}: must be \"master\" or \"agent\""
                )));
            }
        };
        let state = self.registry.view();
        let Some(authority) = state.authority() else { return Err(no_peers()) };
        let internal = |error: &dyn std::fmt::Display| ApiError::Internal(error.to_string());
        let authority =
            Authority::from_pem(&authority.certificate, &authority.key).map_err(|error| internal(&error))?;
        let token = Token::generate(authority.digest()).map_err(|error| internal(&error))?;
        let now = self.clock.now().wall;
        let expires = request.expires_in_seconds.map(|seconds| now.after(Duration::from_secs(seconds)));
        let entry = TokenEntry { for_masters, expires, once: request.once, spent: false };
        let digest = secret_digest(token.secret()).to_vec();
        // Used tokens are kept for a while, so that a node that tries one learns why it is refused.
        let used = state.tokens().filter(|(_, entry)| entry.spent).count();
        let ends = |entry: &TokenEntry| {
            (request.rotate && entry.for_masters == for_masters) || (entry.spent && used > MAX_USED_TOKENS)
        };
        for (digest, entry) in state.tokens().filter(|(_, entry)| ends(entry)) {
            let entry = TokenEntry { expires: Some(now), ..entry.clone() };
            self.record(Change::PutToken { digest: digest.to_vec(), entry }).await?;
        }
        self.record(Change::PutToken { digest, entry }).await?;
        Ok(CreatedToken { token: token.reveal() })
    }

    #[cfg(not(feature = "tls"))]
    async fn join_token(&self, _request: JoinTokenRequest) -> Result<CreatedToken, ApiError> {
        Err(no_peers())
    }

    async fn snapshot(&self) -> Result<Vec<u8>, ApiError> {
        self.check_leads()?;
        // The confirmed read makes the snapshot contain every change that was acknowledged before.
        self.registry.read().await.map_err(unavailable)?;
        Ok(super::snapshots::take(&self.registry, self.clock.now().wall).1)
    }

    /// Removes a node. Its agents are marked gone first, so that they end their tasks; an agent that is not connected is
    /// gone all the same.
    async fn remove_node(&self, id: String) -> Result<(), ApiError> {
        let _one = self.removing.lock().await;
        self.check_leads()?;
        let state = self.registry.view();
        if NodeId::parse(&id).is_some_and(|node| state.is_removed_node(node)) {
            return Ok(());
        }
        let is_known =
            |id: &NodeId| state.master(*id).is_some() || agents_of(&state).any(|(node, _, _)| node == *id);
        let Some(node) = NodeId::parse(&id).filter(is_known) else {
            return Err(ApiError::NotFound(format!(
                "node {id} not found; run `mesita cluster status` to list the nodes"
            )));
        };
        if state.master(node).is_some() && state.masters().count() == 1 {
            return Err(ApiError::Conflict(format!("cannot remove {node}: it is the last master")));
        }
        let _retiring = Retiring(&self.registry);
        self.retire(node).await?;
        if state.version() < KNOWS_NODES {
            return self.record(Change::RemoveMaster { id: node }).await;
        }
        // Mark the agents gone while they are connected: each then ends its tasks.
        let agents = agents_of(&state).filter(|(owner, _, _)| *owner == node);
        for (_, agent_id, _) in agents {
            let agent_id = v1::AgentId { value: agent_id.to_string() };
            let call = api::Call {
                r#type: Some(api::call::Type::MarkAgentGone.into()),
                mark_agent_gone: Some(api::call::MarkAgentGone { agent_id }),
                ..Default::default()
            };
            match self.master.call(call, None).await {
                // The master does not know the agent any more, which is the wanted outcome.
                Ok(_) | Err(ApiError::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        self.record(Change::RemoveNode { id: node }).await
    }

    async fn drain_node(&self, id: String, request: DrainRequest) -> Result<DrainStatus, ApiError> {
        self.check_leads()?;
        let (master, state) = (self.master.as_ref(), self.registry.view());
        match request {
            DrainRequest::Begin(settings) => {
                for change in drains::begin(master, &state, &id, settings, self.clock.now().wall).await? {
                    self.record(change).await?;
                }
                // The answer names the instances that the drain found, even if they have ended meanwhile.
                let availability = drains::status(&self.registry.view(), &id)?.availability;
                return Ok(DrainStatus { availability, ..drains::status(&state, &id)? });
            }
            DrainRequest::Reactivate => drains::reactivate(master, &state, &id).await?,
            DrainRequest::Show => {}
        }
        drains::status(&self.registry.view(), &id)
    }
}

/// The warning while the authority is being replaced.
fn replacement_warning(awaited: &[String]) -> String {
    if awaited.is_empty() {
        return "the certificate authority was just replaced".to_owned();
    }
    format!(
        "the certificate authority is being replaced, and these nodes do not have a new certificate yet: \
         {}. Start any that are stopped, or remove them (see `mesita cluster remove --help`); until then, \
         the old CA is still trusted",
        awaited.join(", ")
    )
}

/// The status of a master, without its health. `own` is this master, and `leads` says whether it leads.
fn master_status(
    member: &Progress,
    status: &Status,
    state: &State,
    own: NodeId,
    leads: bool,
) -> MasterStatus {
    let id = NodeId::new(member.id);
    let entry = id.and_then(|id| state.master(id)).cloned().unwrap_or_default();
    let role = match (leads && id == Some(own), member.is_voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "learner",
    };
    let behind = if id == Some(own) { 0 } else { status.last.saturating_sub(member.matched) };
    let agents = id.and_then(|id| drains::agents_of_node(state, &id.to_string()).ok()).unwrap_or_default();
    let agent = agents.first().map(|(_, entry)| *entry);
    MasterStatus {
        name: agent.map(|agent| machine_name(&agent.info).to_owned()).unwrap_or_default(),
        availability: agent.map(drains::availability),
        id: id.map(|id| id.to_string()).unwrap_or_default(),
        role: role.to_owned(),
        is_alive: (leads || id == Some(own)).then_some(member.is_active),
        // The leader does not know the lag of a master that never answered.
        lag: (leads && (member.is_active || member.matched > 0)).then_some(behind),
        peer_address: entry.peer_address,
        master_address: entry.master_address,
        version: entry.version,
        health: NodeHealth::default(),
    }
}

/// The names of all nodes for people. A master without an agent is known by its address.
pub(super) fn node_names(masters: impl Iterator<Item = NodeId>, state: &State) -> BTreeMap<NodeId, String> {
    let agents = agents_of(state).map(|(node, _, entry)| (node, machine_name(&entry.info).to_owned()));
    let mut names: BTreeMap<NodeId, String> = agents.collect();
    for id in masters {
        let address = state.master(id).map(|entry| entry.master_address.clone());
        let address = address.filter(|address| !address.is_empty());
        names.entry(id).or_insert_with(|| address.unwrap_or_else(|| id.to_string()));
    }
    names
}

/// Conditions that an operator should mend, each with its remedy.
fn warnings(status: &Status, state: &State, leader: Option<NodeId>) -> Vec<String> {
    let voters: Vec<_> = status.members.iter().filter(|member| member.is_voter).collect();
    let mut warnings = Vec::new();
    if leader.is_none() {
        warnings.push(format!(
            "the cluster has no leader, so this status shows only what the contacted master knows. Start \
             the other masters (a quorum requires {} masters); if they are permanently lost, see \
             `mesita cluster recover --help`",
            voters.len() / 2 + 1
        ));
    }
    let silent: Vec<NodeId> = voters
        .iter()
        .filter(|member| leader.is_some() && !member.is_active)
        .filter_map(|member| NodeId::new(member.id).filter(|id| Some(*id) != leader))
        .collect();
    if !silent.is_empty() {
        let names = node_names(silent.iter().copied(), state);
        let names: Vec<&str> = silent.iter().filter_map(|id| names.get(id)).map(String::as_str).collect();
        let spare = (voters.len() - silent.len()).saturating_sub(voters.len() / 2 + 1);
        warnings.push(format!(
            "{} of {} masters are not responding ({}), and the cluster can tolerate {spare} more \
             failure(s); restart or replace them (see `mesita cluster remove --help`)",
            silent.len(),
            voters.len(),
            names.join(", ")
        ));
    } else if !voters.is_empty() && voters.len().is_multiple_of(2) {
        warnings.push(even_count_warning(voters.len()));
    }
    warnings
}

/// The warnings about nodes that go on without an agent, because theirs is marked as gone. Nodes without a master end
/// with their agent.
fn gone_agent_warnings(state: &State) -> Vec<String> {
    let goes_on = |entry: &AgentEntry| match entry.node {
        Some(node) => state.master(node).is_some(),
        // No node can join this cluster, so its agents run in the process of the masters.
        None => state.authority().is_none(),
    };
    let is_gone = |entry: &AgentEntry| entry.standing == Standing::Gone;
    let has_other =
        |gone: &AgentEntry| state.agents().any(|(_, entry)| entry.node == gone.node && !is_gone(entry));
    let lost = state.agents().filter(|(_, entry)| is_gone(entry) && goes_on(entry) && !has_other(entry));
    lost.map(|(id, entry)| {
        format!(
            "agent {id} on {} was marked gone, so its node no longer runs tasks; to use the node again, \
             stop it, remove `agent-*` from its data directory, and start it",
            machine_name(&entry.info)
        )
    })
    .collect()
}

/// The warning about an even number of masters.
pub(super) fn even_count_warning(count: usize) -> String {
    format!(
        "{count} masters tolerate no more failures than {} would; add another master",
        count.saturating_sub(1)
    )
}

/// Agents that are not gone, with the nodes that they belong to.
pub(super) fn agents_of(state: &State) -> impl Iterator<Item = (NodeId, &AgentId, &AgentEntry)> {
    let present = state.agents().filter(|(_, entry)| entry.standing != Standing::Gone);
    present.filter_map(|(id, entry)| Some((entry.node?, id, entry)))
}

#[cfg(test)]
mod tests {
    use mesita_base::time::Timestamp;
    use mesita_registry::core::{Command, MasterEntry, Reply};

    use super::*;

    #[test]
    fn nodes_without_their_agent_are_named() {
        let node = NodeId::new;
        let admit = |id: &str, node: Option<NodeId>| {
            let id = Some(v1::AgentId { value: id.to_owned() });
            let info = v1::AgentInfo { id, hostname: "host".to_owned(), ..Default::default() };
            Change::AdmitAgent { info: Arc::new(info), node }
        };
        let gone = |id: &str| Change::MarkGone { agent_id: AgentId::new(id) };
        let mut state = State::default();
        let mut named = |changes: Vec<Change>| {
            for change in changes {
                let reply = state.apply(Command { time: Timestamp::default(), change });
                assert_eq!(reply, Reply::Done);
            }
            gone_agent_warnings(&state).len()
        };
        let masters = node(1).map(|id| (id, MasterEntry::default())).into_iter().collect();
        assert_eq!(named(vec![Change::PutMasters { masters }, admit("a", node(1)), admit("b", node(2))]), 0);
        assert_eq!(named(vec![gone("b")]), 0, "the node has ended with its agent");
        assert_eq!(named(vec![gone("a")]), 1);
        assert_eq!(named(vec![admit("c", node(1))]), 0, "the node has joined again");
        // The agents of a cluster in a single process.
        assert_eq!(named(vec![admit("d", None), admit("e", None), gone("d")]), 0);
        assert_eq!(named(vec![gone("e")]), 2);
    }
}
