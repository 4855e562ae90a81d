//! Runs the registry on a master: proposes commands to consensus, and gives access to the applied state.

#[cfg(test)]
mod behind_tests;
mod cluster_recorder;
mod handle;
mod in_order;
mod offline;
mod terms;
#[cfg(test)]
mod tests;

pub use handle::{Committed, Leadership, Others, RecordError, Registry, RegistryConfig, RegistryError};
pub use in_order::{Outcome, PendingCommit, start_proposer};
pub use mesita_consensus::core::Status;
pub use mesita_consensus::run::{Link, ProposeError};
pub use offline::{StoppedRegistry, read_stopped_registry, write_initial_registry};
pub use terms::{LeadEnd, LeaderComponent, LeadingTerm, run_while_leading};
