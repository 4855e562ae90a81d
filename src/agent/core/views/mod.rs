//! The state of the agent as the operator API shows it.
//!
//! [`Agent::snapshot`](super::Agent::snapshot) copies references, which takes little time in the agent's loop.
//! Everything else happens outside of the loop: `messages` makes the answers of the operator API from a [`Snapshot`],
//! and `legacy` the JSON documents that older tools read.

mod container_metrics;
mod containers;
mod legacy;
mod messages;
mod snapshot;

pub use container_metrics::ContainerMetrics;
pub use containers::Statistics;
pub use snapshot::Snapshot;
pub(super) use snapshot::{ExecutorView, FrameworkView, TaskView};
