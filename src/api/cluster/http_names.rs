//! Mesita's own headers, paths and file names that HTTP clients and servers must agree on.

/// Header of a scheduler's request that any master should forward to the leader, which may listen on loopback only.
/// Without this header, the master redirects the scheduler to the leader.
pub const FORWARD: &str = "mesita-forward";

/// Header of a response that asks for a token. It names the file with the node's own token, for callers on the same
/// machine.
pub const TOKEN_FILE: &str = "mesita-token-file";

/// Header of a response that asks for a token only because the caller runs in a container.
pub const CALLER_IN_CONTAINER: &str = "mesita-caller-in-container";
/// Name of the file in a node's data directory with the admin token of that node.
pub const OWN_TOKEN: &str = "api-token";

/// Path on a master below which it passes on calls to its agents, by agent id.
pub const AGENTS_PATH: &str = "/mesita/v1/agents";

/// Path at which a master of a `mesita node` cluster names the digest of the certificate authority.
pub const AUTHORITY_PATH: &str = "/mesita/v1/authority";

/// Path of the API that manages the masters, nodes and tokens of a cluster.
pub const CLUSTER_PATH: &str = "/mesita/v1/cluster";

/// Path of the API for the archives that the masters keep for the agents.
pub const ARCHIVES_PATH: &str = "/mesita/v1/archives";

/// Path of the API for sessions in running tasks.
pub const SESSIONS_PATH: &str = "/mesita/v1/sessions";

/// The route with the conditions of the nodes.
pub const CONDITIONS_PATH: &str = "/mesita/v1/conditions";
/// The route with the history of the cluster.
pub const EVENTS_PATH: &str = "/mesita/v1/events";
