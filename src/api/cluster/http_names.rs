//! The mesita-specific headers, paths and file names that HTTP clients and servers must agree on.

/// The request header with which a scheduler asks any master to forward its request to the leader, which may listen
/// only on loopback. Without this header, the master redirects the scheduler to the leader.
pub const FORWARD: &str = "mesita-forward";

/// A header on responses that require a token. It gives callers on the same host the path of the node's own token file.
pub const TOKEN_FILE: &str = "mesita-token-file";

/// A header on responses that require a token only because the caller runs in a container.
pub const CALLER_IN_CONTAINER: &str = "mesita-caller-in-container";
/// The name of the file in a node's data directory that contains the node's admin token.
pub const OWN_TOKEN: &str = "api-token";

/// The path under which a master forwards calls to its agents, by agent id.
pub const AGENTS_PATH: &str = "/mesita/v1/agents";

/// The path at which a master of a `mesita node` cluster serves the digest of the cluster's CA.
pub const AUTHORITY_PATH: &str = "/mesita/v1/authority";

/// Path of the API that manages the masters, nodes and tokens of a cluster.
pub const CLUSTER_PATH: &str = "/mesita/v1/cluster";

/// Path of the API for the archives that the masters store for the agents.
pub const ARCHIVES_PATH: &str = "/mesita/v1/archives";

/// Path of the API for sessions in running tasks.
pub const SESSIONS_PATH: &str = "/mesita/v1/sessions";

/// Path of the endpoint for node conditions.
pub const CONDITIONS_PATH: &str = "/mesita/v1/conditions";
/// Path of the endpoint for the cluster's event history.
pub const EVENTS_PATH: &str = "/mesita/v1/events";

/// The path of the previews API.
pub const PREVIEWS_PATH: &str = "/mesita/v1/previews";
/// The request header that names the project that a command acts on. A preview token has access to only that preview.
pub const PROJECT_HEADER: &str = "mesita-project";
