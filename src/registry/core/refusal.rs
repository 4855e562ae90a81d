//! Why the registry refuses a command.

use mesita_api::ApiError;
use mesita_base::id::{AgentId, FrameworkId, NodeId};

use super::access::MAX_API_TOKENS;
use super::joining::MAX_JOIN_TOKENS;

/// Why a command does not fit the state. A refused command changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The cluster was created before, with this id.
    #[error("the cluster is already called {0}")]
    ClusterExists(String),
    /// A master with this id is or was a member.
    #[error("the node {0} has joined before")]
    NodeExists(NodeId),
    /// The node has neither a master nor an agent.
    #[error("the node {0} is not known")]
    UnknownNode(NodeId),
    /// The agent belongs to a node that an operator has removed.
    #[error("the node {0} was removed from the cluster")]
    RemovedNode(NodeId),
    /// A removed master cannot return under its id.
    #[error("the master {0} was removed from the cluster")]
    RemovedMaster(NodeId),
    /// No master has this id.
    #[error("the master {0} is not known")]
    UnknownMaster(NodeId),
    /// The cluster would have no master left.
    #[error("the master {0} is the last one")]
    LastMaster(NodeId),
    /// The `AgentInfo` lacks its id.
    #[error("the agent has no id")]
    AgentWithoutId,
    /// The id of a new agent is taken.
    #[error("the agent {0} was admitted before")]
    AgentExists(AgentId),
    /// No agent has this id.
    #[error("the agent {0} is not known")]
    UnknownAgent(AgentId),
    /// An agent that was marked as gone never returns.
    #[error("the agent {0} is gone")]
    GoneAgent(AgentId),
    /// The agent is unknown, unreachable or gone.
    #[error("the agent is not admitted")]
    AgentNotAdmitted,
    /// The agent has no drain that could finish.
    #[error("the agent is not being drained")]
    NotDraining,
    /// The agent is active already. The text is that of Mesos.
    #[error("Agent is not deactivated")]
    NotDeactivated,
    /// An agent cannot be reactivated during its drain.
    #[error("the agent is still DRAINING: wait until it is DRAINED")]
    StillDraining,
    /// The `FrameworkInfo` lacks its id.
    #[error("the framework has no id")]
    FrameworkWithoutId,
    /// The id of a removed framework stays refused. Schedulers know this text from Mesos.
    #[error("Framework has been removed")]
    RemovedFramework,
    /// The framework was never added, or was removed.
    #[error("the framework {0} is not known")]
    UnknownFramework(FrameworkId),
    /// The first certificate authority was set before.
    #[error("the cluster has an authority")]
    AuthorityExists,
    /// The certificate authority has changed since the command was proposed.
    #[error("the authority to be replaced is not the cluster's")]
    OtherAuthority,
    /// Only one replacement of the certificate authority runs at a time.
    #[error("the authority is being replaced already")]
    ReplacementRuns,
    /// The command is a step of a replacement, and none runs.
    #[error("the authority is not being replaced")]
    NoReplacement,
    /// Two keys have asked the new authority for the certificate of this node.
    #[error(
        "another key already has a new certificate for the node {0}. If this node did not request it, an attacker has the key of the replaced authority. Remove the node with mesita cluster remove, and let it join again with an empty data directory"
    )]
    CertifiedOtherKey(NodeId),
    /// The registry has no room for another join token.
    #[error("there are {MAX_JOIN_TOKENS} join tokens; let some of them expire")]
    TooManyJoinTokens,
    /// No join token has this digest.
    #[error("the join token is not known")]
    UnknownJoinToken,
    /// The time of the join token is over.
    #[error("the join token has expired; make a new one with mesita cluster join-token")]
    ExpiredJoinToken,
    /// The join token admitted only one node.
    #[error("the join token was used; make a new one with mesita cluster join-token")]
    SpentJoinToken,
    /// A valid API token has this name.
    #[error("there is a token {0}; revoke it first, or choose another name")]
    ApiTokenExists(String),
    /// The registry has no room for another API token.
    #[error("there are {MAX_API_TOKENS} API tokens; revoke some of them")]
    TooManyApiTokens,
    /// No API token has this name.
    #[error("there is no token {0}; mesita cluster token ls lists them")]
    UnknownApiToken(String),
    /// A change of quota, weights or maintenance breaks a rule of the operator API.
    #[error(transparent)]
    OperatorRule(#[from] ApiError),
}
