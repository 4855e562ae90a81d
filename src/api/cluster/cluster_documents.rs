//! The requests and answers of the API about the nodes of a cluster.

use serde::{Deserialize, Serialize};

use crate::node_health::NodeHealth;

/// The path of this API.
pub const PATH: &str = crate::http_names::CLUSTER_PATH;

/// The state of the cluster as its leader knows it. Without a leader, the master that receives the request answers
/// with what it knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// The id of the cluster.
    pub cluster_id: String,
    /// Raft term of the leader.
    pub term: u64,
    /// Version of replicated commands that every master understands.
    pub command_version: u32,
    /// Index of the last log entry that a majority of the masters has on disk.
    pub committed: u64,
    /// Index of the last log entry that is applied.
    pub applied: u64,
    /// Index of the last snapshot.
    pub snapshot: u64,
    /// The time of the master that answers (RFC 3339). Earlier versions do not tell it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// The masters.
    pub masters: Vec<MasterStatus>,
    /// Nodes that have agents and no master: those that the request selects.
    #[serde(default)]
    pub agent_nodes: Vec<AgentNodeStatus>,
    /// The number of all nodes that have agents and no master.
    #[serde(default)]
    pub agent_node_count: usize,
    /// The machines that the cluster has lost, and that may return: at most [`MAX_LOST_MACHINES`], the latest loss first.
    #[serde(default)]
    pub lost_machines: Vec<LostMachine>,
    /// The machines that reach the leader, but not another one: at most [`MAX_BROKEN_LINKS`].
    #[serde(default)]
    pub broken_links: Vec<BrokenLink>,
    /// While the certificate authority is replaced: the nodes that have no new certificate yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaiting_new_certificates: Option<Vec<String>>,
    /// Problems that an operator should solve, with a remedy for each.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// Maximum number of lost machines in a [`ClusterStatus`], so that it stays short when a whole zone is lost.
pub const MAX_LOST_MACHINES: usize = 100;

/// A machine whose agent counts as unreachable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostMachine {
    /// Its name for people.
    pub name: String,
    /// Id of its agent.
    pub agent_id: String,
    /// When the cluster gave it up (RFC 3339).
    pub since: String,
}

/// Maximum number of broken links in a [`ClusterStatus`] and in the metrics. Each direction counts.
pub const MAX_BROKEN_LINKS: usize = 100;
/// Maximum number of them that warnings name.
const MAX_NAMED_LINKS: usize = 6;

/// A machine that cannot connect to another one, although both run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BrokenLink {
    /// The name of the machine that tries.
    pub from: String,
    /// The name of the machine that does not answer it.
    pub to: String,
    /// The `host:port` that it tries.
    pub address: String,
}

impl BrokenLink {
    /// A warning with the remedy for each of the first links, and one that counts the others.
    #[must_use]
    pub fn warnings(links: &[Self]) -> Vec<String> {
        let named = links.iter().take(MAX_NAMED_LINKS).map(|Self { from, to, address }| {
            format!("{from} cannot reach {to} at {address}, so its services cannot reach those there. Open this TCP port between the machines")
        });
        let more = links.len().saturating_sub(MAX_NAMED_LINKS);
        let rest =
            format!("at least {more} more links are broken; `mesita cluster status --json` lists them");
        named.chain((more > 0).then_some(rest)).collect()
    }
}

/// One master.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MasterStatus {
    /// Its id.
    pub id: String,
    /// The name of its node. Empty if the node has no agent, and from earlier versions.
    #[serde(default)]
    pub name: String,
    /// Whether the node takes tasks. `None` if it has no agent, and from earlier versions.
    #[serde(default)]
    pub availability: Option<Availability>,
    /// `leader`, `voter` or `learner`.
    pub role: String,
    /// Whether the leader heard from the master within an election timeout. Without a leader, the master that answers
    /// knows this only of itself.
    pub is_alive: Option<bool>,
    /// Number of log entries that the master is behind the leader. `None` without a leader, or if the master never
    /// answered it.
    pub lag: Option<u64>,
    /// `host:port` for other nodes; empty for masters of one process.
    pub peer_address: String,
    /// `host:port` of its Mesos API.
    pub master_address: String,
    /// Version of its program.
    pub version: String,
    /// Its disk and its certificate.
    #[serde(flatten)]
    pub health: NodeHealth,
}

/// The agent of a node that has no master.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentNodeStatus {
    /// Id of the node.
    pub id: String,
    /// Id of its agent.
    pub agent_id: String,
    /// Host name of the agent.
    pub hostname: String,
    /// The name of the node, with the port of the agent if others have the same name. Earlier versions do not tell it.
    #[serde(default)]
    pub name: String,
    /// Whether the node takes tasks. Earlier versions do not tell it.
    #[serde(default)]
    pub availability: Option<Availability>,
    /// Whether the agent is connected to the leader. `None` without a leader.
    pub is_alive: Option<bool>,
    /// Version of Mesos that the agent implements. Empty while it is not connected.
    pub version: String,
    /// The disk and the certificate of the node.
    #[serde(flatten)]
    pub health: NodeHealth,
}

/// Whether a node takes tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Availability {
    /// It takes new tasks.
    Active,
    /// It keeps its tasks, and takes no new ones (DEACTIVATE_AGENT).
    Paused,
    /// Its tasks move away or end.
    Draining,
    /// It has no tasks, and takes none.
    Drained,
}

/// How long a drain waits for the replacements of services, in seconds, unless the operator says otherwise.
pub const DEFAULT_DRAIN_DEADLINE_SECONDS: u64 = 300;

/// What a client wants of the drain of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainRequest {
    /// Begin to drain the node.
    Begin(DrainSettings),
    /// Change nothing.
    Show,
    /// Let the node take tasks again.
    Reactivate,
}

/// The settings of a drain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DrainSettings {
    /// Seconds after which instances end even if they have no healthy replacement.
    pub deadline_seconds: Option<u64>,
}

/// How far the drain of a node has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainStatus {
    /// Whether the node takes tasks.
    pub availability: Availability,
    /// Whether the node is in contact with the cluster. A drain ends only while it is.
    pub is_reachable: bool,
    /// The ids of the apps that have instances on the node.
    pub apps: Vec<String>,
    /// Those of them whose data is on the node, so that they cannot start elsewhere.
    pub apps_with_data: Vec<String>,
}

impl Availability {
    /// The word that the API uses.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Paused => "paused",
            Self::Draining => "draining",
            Self::Drained => "drained",
        }
    }
}

/// The part of [`ClusterStatus::agent_nodes`] that a client wants. A large cluster has thousands of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeSelection {
    /// Skips this many nodes.
    pub offset: usize,
    /// At most this many nodes.
    pub limit: usize,
}

impl NodeSelection {
    /// All nodes.
    pub const ALL: Self = Self { offset: 0, limit: usize::MAX };
    /// Only the number of nodes.
    pub const NONE: Self = Self { offset: 0, limit: 0 };

    /// Reads `offset` and `limit` from the query of a request. Values that are not valid count as absent.
    #[must_use]
    pub fn of_query(query: &str) -> Self {
        let mut selection = Self::ALL;
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            match &*name {
                "offset" => selection.offset = value.parse().unwrap_or(selection.offset),
                "limit" => selection.limit = value.parse().unwrap_or(selection.limit),
                _ => {}
            }
        }
        selection
    }
}

/// A request for a join token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JoinTokenRequest {
    /// `master` or `agent`.
    pub role: String,
    /// Seconds until the token expires. `None`: it never expires.
    #[serde(default)]
    pub expires_in_seconds: Option<u64>,
    /// The token admits only one node.
    #[serde(default)]
    pub once: bool,
    /// Earlier tokens of the role become invalid.
    #[serde(default)]
    pub rotate: bool,
}

/// A new token. Only this response contains it: the cluster stores no more than it needs to recognise the token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedToken {
    /// The token.
    pub token: String,
}

impl std::fmt::Debug for CreatedToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CreatedToken(***)")
    }
}

/// A request for an API token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApiTokenRequest {
    /// Name of the token. Callers with this token have it as their principal.
    pub name: String,
    /// The token allows every request.
    #[serde(default)]
    pub admin: bool,
    /// The token allows reading everything except the cluster's secrets.
    #[serde(default)]
    pub reads: bool,
    /// The token allows frameworks with these roles.
    #[serde(default)]
    pub roles: Vec<String>,
    /// The token allows deploying and operating this compose project, and nothing else.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// Seconds until the token expires. `None`: it is valid until it is revoked.
    #[serde(default)]
    pub expires_in_seconds: Option<u64>,
}

/// Describes an API token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiTokenStatus {
    /// Name of the token.
    pub name: String,
    /// The token allows every request.
    pub admin: bool,
    /// The token allows reading.
    pub reads: bool,
    /// The token allows frameworks with these roles.
    pub roles: Vec<String>,
    /// The compose project to which the token is limited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// When the token expires.
    pub expires: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_without_a_valid_selection_gets_all_nodes() {
        let read = NodeSelection::of_query("offset=200&limit=100&other=1");
        assert_eq!(read, NodeSelection { offset: 200, limit: 100 });
        for query in ["", "limit=-1&offset=x"] {
            assert_eq!(NodeSelection::of_query(query), NodeSelection::ALL, "{query}");
        }
    }
}
