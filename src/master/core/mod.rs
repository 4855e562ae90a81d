//! The master's decision logic.
//!
//! The lifecycle of a task: an agent registers, and its free resources are added to the allocator. The allocator grants
//! them to a subscribed framework, and the master offers them to the framework's scheduler. The scheduler turns the
//! offer into tasks with ACCEPT; the master validates each task and sends it to the agent. The agent reports status
//! updates, which the master records and forwards to the scheduler. The scheduler acknowledges them, and the master
//! forwards the acknowledgments to the agent. The framework is charged for the resources from the time of the offer
//! until the task first reaches a terminal state.
//!
//! A task with its own executor, or a task group, differs only in that the agent starts the executor first. The master
//! tracks such executors, and charges the framework for their resources until they exit.
//!
//! Each part of the state is in the module of the same name: [`Master`] consists of the connections, the agents, the
//! frameworks with their tasks, the offers, and the proposals to the registry. `calls` and `operator` receive scheduler
//! and operator calls; `operations` implements the offer operations.
//!
//! Readers get a [`Snapshot`], which the master creates at almost no cost. `views` and `legacy` render responses from
//! it. `task_chunks` and `agent_chunks` cache the encodings of whatever has not changed since the last read.
//!
//! [`Master::handle`] processes one input. [`Master::settle`] runs after each batch of inputs: it handles expired
//! deadlines and makes offers.

mod accept;
mod agent_chunks;
mod agent_messages;
mod agents;
mod calls;
mod capacity;
#[cfg(test)]
mod capacity_tests;
mod conditions;
#[cfg(test)]
mod conditions_tests;
mod connections;
mod deactivation;
mod directory;
#[cfg(test)]
mod directory_tests;
mod executors;
mod forget;
#[cfg(test)]
mod forget_tests;
mod framework_check;
mod frameworks;
mod history;
mod ids;
mod inverse_offers;
mod io;
mod kill;
mod legacy;
#[cfg(test)]
mod legacy_tests;
#[cfg(test)]
mod links_tests;
mod losses;
mod maintenance;
mod metrics;
mod monitoring;
#[cfg(test)]
mod names_tests;
mod nodes;
mod offer_expiry;
mod offers;
mod operations;
mod operator;
mod page;
mod proposals;
mod reconcile;
#[cfg(test)]
mod recorded_tests;
mod registration;
mod removal;
mod reported_tasks;
mod returning;
mod role_usage;
mod sanity_check;
#[cfg(test)]
mod script_tests;
mod sharing;
mod silence;
mod snapshot;
#[cfg(test)]
mod snapshot_tests;
mod state;
#[cfg(test)]
mod streams_tests;
mod subscribe;
mod task_chunks;
mod tasks;
#[cfg(test)]
mod tasks_tests;
#[cfg(test)]
mod tests;
mod unencoded;
mod update_framework;
mod updates;
mod usage;
mod views;
mod wire;

pub use history::{ClusterUsage, CommitTotals, History, SAMPLE_INTERVAL};
pub use io::{ConnId, Effect, Input, LinkId, ReplyId};
pub use metrics::MasterMetrics;
pub use operator::changes_cluster;
pub use reported_tasks::ReportedTasks;
pub use snapshot::Snapshot;
pub use state::{Config, Master};
pub use unencoded::EncodePart;
