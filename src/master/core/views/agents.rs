//! GET_AGENTS and GET_EXECUTORS.

use std::sync::Arc;

use bytes::Bytes;
use mesita_api::json::shared_elements;
use mesita_api::resources::Format;
use mesita_api::v1;
use mesita_api::v1::master::response::{self, get_agents, get_executors};
use mesita_base::address::{agent_pid, host_port};
use mesita_base::id::AgentId;
use prost::Message;
use prost::encoding::message;

use crate::core::agent_chunks::AgentChunk;
use crate::core::agents::Agent;
use crate::core::deactivation::{drain_info, drain_start};
use crate::core::snapshot::Snapshot;
use crate::core::usage::{Share, Usage};
use crate::core::wire;

impl Snapshot {
    pub(super) fn get_agents(&self, usage: &Usage) -> response::GetAgents {
        response::GetAgents {
            agents: self.agents.iter().map(|(id, agent)| agent_message(agent, usage.of_agent(id))).collect(),
            recovered_agents: self.recovered_agents().cloned().collect(),
        }
    }

    /// Agents that have not re-registered since the election.
    pub(super) fn recovered_agents(&self) -> impl Iterator<Item = &v1::AgentInfo> {
        self.awaited.values().map(|info| &**info)
    }

    pub(super) fn get_executors(&self) -> response::GetExecutors {
        response::GetExecutors { executors: executor_messages(&self.agents).collect(), ..Default::default() }
    }
}

impl AgentChunk<'_> {
    fn messages(&self, usage: &Usage) -> impl Iterator<Item = get_agents::Agent> {
        self.iter().map(move |(id, agent)| agent_message(agent, usage.of_agent(id)))
    }

    /// The agents in JSON, separated by commas.
    pub(in crate::core) fn json(&self) -> &Arc<str> {
        let encode = || shared_elements(self.messages(&self.usage()), |w, agent| w.message(&agent));
        self.known.json.get_or_init(encode)
    }

    /// The agents in protobuf, as elements of the list in GetAgents.
    pub(in crate::core) fn protobuf(&self) -> &Bytes {
        self.known.protobuf.get_or_init(|| repeated(1, self.messages(&self.usage())))
    }

    /// The executors of the agents in JSON, separated by commas.
    pub(in crate::core) fn executors_json(&self) -> &Arc<str> {
        let encode = || shared_elements(executor_messages(self.iter()), |w, executor| w.message(&executor));
        self.known.executors_json.get_or_init(encode)
    }

    /// The executors of the agents in protobuf, as elements of the list in GetExecutors.
    pub(in crate::core) fn executors_protobuf(&self) -> &Bytes {
        self.known.executors_protobuf.get_or_init(|| repeated(1, executor_messages(self.iter())))
    }
}

/// Encodes messages as a repeated field.
fn repeated<M: Message>(field: u32, messages: impl Iterator<Item = M>) -> Bytes {
    let mut encoded = Vec::new();
    messages.for_each(|one| message::encode(field, &one, &mut encoded));
    // A boxed slice has no spare capacity.
    encoded.into_boxed_slice().into()
}

fn executor_messages<'a>(
    agents: impl IntoIterator<Item = (&'a AgentId, &'a Agent)>,
) -> impl Iterator<Item = get_executors::Executor> {
    agents.into_iter().flat_map(|(agent_id, agent)| {
        agent.executors.iter().map(move |(_, executor)| get_executors::Executor {
            executor_info: executor.info.clone(),
            agent_id: wire::agent_id(agent_id),
        })
    })
}

pub(in crate::core) fn agent_message(agent: &Agent, share: &Share) -> get_agents::Agent {
    let endpoint = host_port(&agent.info.hostname, agent.info.port());
    get_agents::Agent {
        agent_info: (*agent.info).clone(),
        active: agent.is_active(),
        deactivated: Some(agent.is_deactivated()),
        version: agent.version.clone(),
        pid: Some(agent_pid(&endpoint)),
        registered_time: Some(wire::time_info(agent.registered)),
        reregistered_time: agent.reregistered.map(wire::time_info),
        total_resources: agent.total.to_wire(Format::Endpoint),
        allocated_resources: share.used.to_wire(Format::Endpoint),
        offered_resources: share.offered.to_wire(Format::Endpoint),
        capabilities: agent.capabilities.clone(),
        drain_info: drain_info(agent.deactivation),
        estimated_drain_start_time: drain_start(agent.deactivation).map(wire::time_info),
        ..Default::default()
    }
}
