//! What the `deploy` section of a compose file says about where a service runs and how it is replaced.

use serde::{Deserialize, Serialize};

use crate::autoscaling::AutoscalePolicy;

/// Label of an app: a [`DeployPolicy`] as JSON. In a project, a change of it replaces no container.
pub const DEPLOY_POLICY: &str = "mesita/deploy";

/// Where the instances of an app run, and how they are replaced. The default is the behaviour of an app without the
/// label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct DeployPolicy {
    /// One instance runs on each node that fulfils the constraints, unless the app is scaled to zero.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub global: bool,
    /// Constraints in the syntax of Docker Swarm ([`NodeConstraint`]).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub constraints: Vec<String>,
    /// Properties such as `node.labels.zone`, over whose values the instances are spread evenly.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub spread: Vec<String>,
    /// Most instances on one node. Zero means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_replicas_per_node: Option<u32>,
    /// How an update replaces the instances.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update: Option<UpdatePolicy>,
    /// How a rollback replaces them. Without this, it works as an update does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback: Option<UpdatePolicy>,
    /// Time between the end of a task and its restart, in milliseconds. Without this, the time grows with each failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart_delay_ms: Option<u64>,
    /// A task that has run for so many milliseconds has started successfully, so earlier attempts no longer count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart_window_ms: Option<u64>,
    /// Most restarts of an app that is always restarted. `on-failure:N` has its own limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_restarts: Option<u32>,
    /// Lets the number of instances follow the load, unless the app is scaled to zero.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<AutoscalePolicy>,
    /// For a [`Replica`](crate::replicas::Replica): how many its service has. A release removes those with higher numbers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub numbered_replicas: Option<u32>,
}

/// The pace at which instances are replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct UpdatePolicy {
    /// Number of instances that are replaced at the same time. Zero means all.
    pub parallelism: u32,
    /// Time from the moment that a new instance is healthy until the next replacement begins, in milliseconds.
    pub delay_ms: u64,
    /// Without an order, the new instance starts first wherever it can run beside the old one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<UpdateOrder>,
}

/// Whether an old instance ends before its successor starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UpdateOrder {
    /// The new instance starts first, even if both write to the same volume.
    StartFirst,
    /// The old instance ends first.
    StopFirst,
}

/// A constraint such as `node.labels.disk == ssd`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConstraint {
    /// What it compares.
    pub property: NodeProperty,
    /// Whether the property must have the value (`==`), or must not (`!=`).
    pub must_equal: bool,
    /// The value. Upper and lower case do not matter.
    pub value: String,
}

/// A property of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeProperty {
    /// Its name.
    Name,
    /// The attribute of its agent with this name.
    Attribute(String),
}

/// The attributes that each node gives to its agent. They have the names of Docker Swarm's properties.
pub mod node_attributes {
    /// The name of the node.
    pub const NAME: &str = "node.hostname";
    /// `manager` if the node has a master, otherwise `worker`.
    pub const ROLE: &str = "node.role";
    /// The operating system, such as `linux`.
    pub const OS: &str = "node.platform.os";
    /// The processor, such as `x86_64` or `aarch64`.
    pub const ARCH: &str = "node.platform.arch";
}

impl DeployPolicy {
    /// Most instances on one node, if there is a limit.
    #[must_use]
    pub fn instances_per_node(&self) -> Option<usize> {
        let most = if self.global { Some(1) } else { self.max_replicas_per_node };
        most.filter(|most| *most > 0).and_then(|most| usize::try_from(most).ok())
    }

    /// Whether the policy says anything about where instances run.
    #[must_use]
    pub fn places(&self) -> bool {
        self.instances_per_node().is_some() || !self.constraints.is_empty() || !self.spread.is_empty()
    }
}

impl Default for UpdatePolicy {
    /// One instance after another, as in Docker Swarm.
    fn default() -> Self {
        Self { parallelism: 1, delay_ms: 0, order: None }
    }
}

impl NodeConstraint {
    /// Parses a constraint. `None` if it is malformed, or compares a property that nodes do not have.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (must_equal, (property, value)) = match text.split_once("==") {
            Some(parts) => (true, parts),
            None => (false, text.split_once("!=")?),
        };
        let value = Some(value.trim()).filter(|value| !value.is_empty())?.to_owned();
        Some(Self { property: NodeProperty::parse(property)?, must_equal, value })
    }
}

impl NodeProperty {
    /// Parses the name of a property. As in Docker Swarm, case matters only in the name of a label.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        use node_attributes::{ARCH, NAME, OS, ROLE};

        let text = text.trim();
        if text.eq_ignore_ascii_case(NAME) {
            return Some(Self::Name);
        }
        let after = |prefix: &str| {
            let (start, label) = text.split_at_checked(prefix.len())?;
            (start.eq_ignore_ascii_case(prefix) && !label.is_empty()).then_some(label)
        };
        let built_in = [ROLE, OS, ARCH].into_iter().find(|name| text.eq_ignore_ascii_case(name));
        let name = built_in.or_else(|| after("node.labels.")).or_else(|| after("engine.labels."))?;
        Some(Self::Attribute(name.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constraints_have_the_syntax_of_swarm() {
        let label = |name: &str| NodeProperty::Attribute(name.to_owned());
        for (text, property, must_equal, value) in [
            ("node.hostname==db-1", NodeProperty::Name, true, "db-1"),
            (" Node.Labels.Disk != slow hdd ", label("Disk"), false, "slow hdd"),
            ("engine.labels.a.b == 1", label("a.b"), true, "1"),
            ("NODE.ROLE == manager", label("node.role"), true, "manager"),
        ] {
            let expected = NodeConstraint { property, must_equal, value: value.to_owned() };
            assert_eq!(NodeConstraint::parse(text), Some(expected), "{text}");
        }
        for text in [
            "",
            "node.hostname = a",
            "node.hostname == ",
            "node.labels. == a",
            "disk == ssd",
            "node.labelsé == a",
        ] {
            assert_eq!(NodeConstraint::parse(text), None, "{text}");
        }
    }
}
