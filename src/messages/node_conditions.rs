//! Node conditions: faults that prevent a node from running tasks even though its process is responding.
//!
//! The agent reports them to the leader ([`ConditionReport`]), the registry records them, and [`PATH`] serves them.

use std::collections::BTreeMap;

use mesita_api::agent_protocol::{AgentAnswer, from_agent};
use serde::{Deserialize, Serialize};

/// The route that returns a [`ClusterConditions`].
pub const PATH: &str = mesita_api::http_names::CONDITIONS_PATH;

/// At most this many conditions get a warning of their own.
const MAX_WARNINGS: usize = 5;
/// The call number under which an agent sends a [`ConditionReport`]. Real calls start at 1, so earlier masters ignore it.
const REPORT_NUMBER: u64 = 0;

/// A fault of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    /// The Docker engine refuses connections.
    EngineDown,
    /// The engine accepts connections, but does not respond.
    EngineUnresponsive,
    /// The disk with the engine's images and volumes is out of space or inodes.
    EngineDiskFull,
    /// The disk with the node's data directory is out of space or inodes.
    DataDiskFull,
    /// A condition that only a later version knows.
    #[serde(other)]
    Other,
}

impl Condition {
    /// The conditions that this version reports.
    pub const ALL: [Self; 4] =
        [Self::EngineDown, Self::EngineUnresponsive, Self::EngineDiskFull, Self::DataDiskFull];

    /// Its name in JSON, metrics and tables.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::EngineDown => "engine-down",
            Self::EngineUnresponsive => "engine-unresponsive",
            Self::EngineDiskFull => "engine-disk-full",
            Self::DataDiskFull => "data-disk-full",
            Self::Other => "other",
        }
    }

    /// Describes the condition of a node in a sentence without a period.
    #[must_use]
    pub fn describe(self, node: &str) -> String {
        match self {
            Self::EngineDown => format!("Docker is down on {node}"),
            Self::EngineUnresponsive => format!("Docker is not responding on {node}"),
            Self::EngineDiskFull => format!("Docker's disk is full on {node}"),
            Self::DataDiskFull => format!("the data directory's disk is full on {node}"),
            Self::Other => format!("{node} has a fault"),
        }
    }

    /// What the operator can do on the node.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        match self {
            Self::EngineDown => "start Docker there (`systemctl start docker`)",
            Self::EngineUnresponsive => "restart Docker there (`systemctl restart docker`)",
            Self::EngineDiskFull => "free up space there (`docker system df` shows what is using it)",
            Self::DataDiskFull => "free up space there",
            Self::Other => "run `mesita doctor` there",
        }
    }

    /// Whether the engine cannot start, stop or inspect containers.
    #[must_use]
    pub fn is_engine_outage(self) -> bool {
        matches!(self, Self::EngineDown | Self::EngineUnresponsive)
    }
}

/// The current conditions of one node. The default is a healthy node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Conditions {
    /// Each condition with its details, which stay the same while it lasts.
    pub present: BTreeMap<Condition, String>,
    /// The agent cannot tell whether its containers run, because it sees neither the engine nor their processes.
    pub hides_containers: bool,
    /// The node has never had Docker. That is not a fault, but the node cannot run containers.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_engine: bool,
}

impl Conditions {
    /// A single condition.
    #[must_use]
    pub fn only(condition: Condition, details: impl Into<String>) -> Self {
        Self { present: BTreeMap::from([(condition, details.into())]), ..Self::default() }
    }

    /// Whether the node is healthy.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.present.is_empty()
    }

    /// The condition that keeps a task from starting on the node. Only tasks with an image need the engine.
    #[must_use]
    pub fn obstacle(&self, needs_engine: bool) -> Option<Condition> {
        self.present.keys().copied().find(|condition| needs_engine || *condition == Condition::DataDiskFull)
    }

    /// The condition that makes the engine unavailable.
    #[must_use]
    pub fn engine_outage(&self) -> Option<Condition> {
        self.present.keys().copied().find(|condition| condition.is_engine_outage())
    }
}

/// An agent's message to the leader. It names the agent, because an agent that waits for its engine has not registered yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConditionReport {
    /// The sender.
    pub agent_id: String,
    /// All its conditions.
    pub conditions: Conditions,
}

impl ConditionReport {
    /// Wraps the report. The agent protocol is a released type, so it cannot get a new kind of message.
    #[must_use]
    pub fn to_message(&self) -> from_agent::Message {
        let response = Some(serde_json::json!(self).to_string().into_bytes());
        from_agent::Message::AgentAnswer(AgentAnswer { number: REPORT_NUMBER, response, refusal: None })
    }

    /// Whether a message is a report, and not the answer to a call.
    #[must_use]
    pub fn is_report(answer: &AgentAnswer) -> bool {
        answer.number == REPORT_NUMBER
    }

    /// Reads a report. Returns `None` for any other message.
    #[must_use]
    pub fn of(answer: &AgentAnswer) -> Option<Self> {
        serde_json::from_slice(answer.response.as_deref().filter(|_| Self::is_report(answer))?).ok()
    }
}

/// The response of [`PATH`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterConditions {
    /// The conditions of all nodes.
    pub conditions: Vec<NodeCondition>,
}

impl ClusterConditions {
    /// A line for each of the first few conditions, and one that counts the others.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings: Vec<String> =
            self.conditions.iter().take(MAX_WARNINGS).map(NodeCondition::warning).collect();
        let more = self.conditions.len() - warnings.len();
        warnings.extend(
            (more > 0)
                .then(|| format!("{more} more node conditions; run `mesita cluster status` to list them")),
        );
        warnings
    }

    /// The conditions of the node with this name.
    pub fn of_node<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a NodeCondition> {
        self.conditions.iter().filter(move |one| one.node == name)
    }
}

/// One condition of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeCondition {
    /// The name of the node.
    pub node: String,
    /// The ID of its agent.
    pub agent_id: String,
    /// What is wrong.
    pub condition: Condition,
    /// What the agent has observed.
    pub details: String,
    /// Whether the state of the node's containers is unknown.
    pub hides_containers: bool,
}

impl NodeCondition {
    /// The condition, its details and the remedy in one line.
    #[must_use]
    pub fn warning(&self) -> String {
        let what = self.condition.describe(&self.node);
        let remedy = self.condition.remedy();
        format!("{what} ({}), so no new containers are placed on it; {remedy}", self.details)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_with_a_condition_of_a_later_version_still_counts() {
        let text = r#"{"agentId": "S1", "conditions": {"present": {"on-fire": "hot"}, "more": 1}}"#;
        let answer = AgentAnswer { number: 0, response: Some(text.into()), refusal: None };
        let conditions = ConditionReport::of(&answer).expect("a report").conditions;
        assert_eq!((conditions.obstacle(true), conditions.obstacle(false)), (Some(Condition::Other), None));
        assert_eq!(ConditionReport::of(&AgentAnswer { number: 1, ..answer }), None);
    }

    #[test]
    fn json_uses_the_names_of_conditions() {
        for condition in Condition::ALL {
            assert_eq!(serde_json::json!(condition), condition.name());
        }
    }
}
