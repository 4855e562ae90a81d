//! Passes the agents in the registry to the core, and the core's drains to the master.

use std::sync::Arc;

use mesita_api::v1::{self, master};
use mesita_base::id::NodeId;
use mesita_registry::core::{AgentEntry, Deactivation, Standing, State};

use super::ServiceLoop;
use crate::core::{AgentAvailability, KnownAgent, Services};

/// Tells the core how the agents differ from those in the state that it has seen last.
pub(super) fn refresh(core: &mut Services, seen: &State, view: &State) {
    core.set_nodes(nodes_of_agents(view));
    core.set_agents(
        seen.changed_agents(view).map(|(id, entry)| (id.to_string(), entry.and_then(known_agent))),
    );
}

/// The node of each agent that may still run tasks.
fn nodes_of_agents(view: &State) -> impl Iterator<Item = Option<NodeId>> {
    view.agents().filter(|(_, agent)| agent.standing != Standing::Gone).map(|(_, agent)| agent.node)
}

fn known_agent(entry: &AgentEntry) -> Option<KnownAgent> {
    let availability = match entry.deactivation {
        None => AgentAvailability::Active,
        Some(Deactivation::TasksContinue) => AgentAvailability::Paused,
        Some(Deactivation::MovesServices { until }) => AgentAvailability::MovesServices(until),
        Some(Deactivation::Drain(_)) => AgentAvailability::Drained,
    };
    let is_reachable = entry.standing == Standing::Admitted;
    (entry.standing != Standing::Gone).then(|| KnownAgent {
        info: Arc::clone(&entry.info),
        is_reachable,
        availability,
    })
}

impl ServiceLoop {
    /// Calls DRAIN_AGENT. The core repeats its request until the registry has recorded the drain.
    pub(super) fn drain_agent(&self, agent_id: String) {
        let operator = Arc::clone(&self.master.operator);
        let drain = master::call::DrainAgent {
            agent_id: v1::AgentId { value: agent_id.clone() },
            ..Default::default()
        };
        let kind = Some(master::call::Type::DrainAgent.into());
        let call = master::Call { r#type: kind, drain_agent: Some(drain), ..Default::default() };
        tokio::spawn(async move {
            if let Err(error) = operator.call(call, None).await {
                tracing::warn!(agent = %agent_id, %error, "the services have left an agent, but its drain cannot go on");
            }
        });
    }
}
