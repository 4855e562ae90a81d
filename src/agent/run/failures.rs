//! The errors that end the agent.

use mesita_base::spawn::Fatal;

/// The agent cannot continue without its checkpoints.
pub(super) fn storage_failure(problem: impl std::fmt::Display) -> Fatal {
    Fatal::new(
        format!("cannot read or write the agent's checkpoints: {problem}"),
        "The agent ends so that it reports nothing that a restart could lose",
    )
}

/// The master does not want this agent in its cluster.
pub(super) fn refused_by_master(reason: &str) -> Fatal {
    Fatal::new(
        format!("the master refused this agent: {reason}"),
        "If that is temporary, start the node again afterwards. Otherwise remove the agent's data directory to join as a new agent",
    )
}
