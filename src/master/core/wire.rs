//! Conversions between API messages and the master's own types.

use std::net::IpAddr;
use std::sync::Arc;

use mesita_api::agent_protocol::to_agent;
use mesita_api::resources::{ResourceError, Resources};
pub(super) use mesita_api::tasks::is_terminal;
use mesita_api::v1::scheduler::{Event, event};
use mesita_api::{agent_protocol, v1};
use mesita_base::id::{AgentId, FrameworkId, NodeId, OfferId, TaskId};
use mesita_base::time::Timestamp;

use super::ReportedTasks;

/// The content of an agent's REGISTER or REREGISTER message.
#[derive(Clone, Debug, Default)]
pub(super) struct Registration {
    pub(super) info: Arc<v1::AgentInfo>,
    pub(super) address: Option<IpAddr>,
    pub(super) peer_address: Option<String>,
    pub(super) version: String,
    pub(super) capabilities: Vec<v1::agent_info::Capability>,
    pub(super) frameworks: Vec<v1::FrameworkInfo>,
    pub(super) tasks: ReportedTasks,
    pub(super) executors: Vec<v1::ExecutorInfo>,
    /// The resources with the reservations and volumes that operations made. Empty if there are none.
    pub(super) converted_resources: Vec<v1::Resource>,
    pub(super) operations: Vec<v1::Operation>,
    pub(super) takes_secrets: bool,
    /// The node that the registry must record as the agent's owner.
    pub(super) node: Option<NodeId>,
}

impl Registration {
    /// The id that the agent has, or gets.
    pub(super) fn agent_id(&self) -> Option<AgentId> {
        self.info.id.as_ref().map(|id| AgentId::new(&id.value))
    }

    /// All resources of the agent.
    pub(super) fn total(&self) -> Result<Resources, ResourceError> {
        let has_converted = !self.converted_resources.is_empty();
        Resources::from_wire(if has_converted { &self.converted_resources } else { &self.info.resources })
    }
}

impl From<agent_protocol::Register> for Registration {
    fn from(register: agent_protocol::Register) -> Self {
        Self {
            info: Arc::new(register.agent_info),
            address: ip_address(register.address),
            peer_address: register.peer_address,
            version: register.version,
            capabilities: register.capabilities,
            takes_secrets: register.takes_secrets.unwrap_or_default(),
            ..Self::default()
        }
    }
}

impl From<agent_protocol::Reregister> for Registration {
    fn from(mut register: agent_protocol::Reregister) -> Self {
        let tasks = ReportedTasks::take_from(&mut register);
        Self {
            info: Arc::new(register.agent_info),
            address: ip_address(register.address),
            peer_address: register.peer_address,
            version: register.version,
            capabilities: register.capabilities,
            frameworks: register.frameworks,
            tasks,
            executors: register.executors,
            converted_resources: register.total_resources,
            operations: register.operations,
            takes_secrets: register.takes_secrets.unwrap_or_default(),
            node: None,
        }
    }
}

/// The address that an agent reports. A text that is no address counts as missing.
fn ip_address(text: Option<String>) -> Option<IpAddr> {
    text?.parse().ok()
}

pub(super) fn framework_id(id: &FrameworkId) -> v1::FrameworkId {
    v1::FrameworkId { value: id.to_string() }
}

pub(super) fn agent_id(id: &AgentId) -> v1::AgentId {
    v1::AgentId { value: id.to_string() }
}

pub(super) fn task_id(id: &TaskId) -> v1::TaskId {
    v1::TaskId { value: id.to_string() }
}

pub(super) fn offer_id(id: &OfferId) -> v1::OfferId {
    v1::OfferId { value: id.to_string() }
}

pub(super) fn time_info(time: Timestamp) -> v1::TimeInfo {
    v1::TimeInfo { nanoseconds: time.nanos() }
}

/// An event of this type without content.
pub(super) fn event(kind: event::Type) -> Event {
    Event { r#type: Some(kind.into()), ..Event::default() }
}

/// An UPDATE event.
pub(super) fn update(status: v1::TaskStatus) -> Event {
    Event { update: Some(event::Update { status }), ..event(event::Type::Update) }
}

/// An UPDATE_OPERATION_STATUS event.
pub(super) fn operation_update(status: v1::OperationStatus) -> Event {
    let update = Some(event::UpdateOperationStatus { status });
    Event { update_operation_status: update, ..event(event::Type::UpdateOperationStatus) }
}

/// An ERROR event.
pub(super) fn error(message: impl Into<String>) -> Event {
    Event { error: Some(event::Error { message: message.into() }), ..event(event::Type::Error) }
}

/// A status that the master itself creates. It has no uuid, so schedulers do not acknowledge it.
pub(super) fn master_status(
    task_id: v1::TaskId,
    agent_id: Option<v1::AgentId>,
    state: v1::TaskState,
    reason: v1::task_status::Reason,
    message: impl Into<String>,
    time: Timestamp,
) -> v1::TaskStatus {
    v1::TaskStatus {
        task_id,
        state: state.into(),
        message: Some(message.into()),
        source: Some(v1::task_status::Source::Master.into()),
        reason: Some(reason.into()),
        agent_id,
        timestamp: Some(time.seconds()),
        ..Default::default()
    }
}

/// Makes an agent end all tasks and executors of a framework.
pub(super) fn shutdown_framework(id: &FrameworkId) -> to_agent::Message {
    to_agent::Message::ShutdownFramework(agent_protocol::ShutdownFramework { framework_id: framework_id(id) })
}
