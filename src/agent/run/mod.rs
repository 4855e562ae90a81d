//! Runs an agent: the loop that owns its [`core`](super::core::Agent), the connections of
//! custom executors, the files of sandboxes, disk limits, and destroyed volumes.
//!
//! The callers of the operator API read copies of the state (`state_reads`) and use containers (`containers`). The loop
//! never waits for their streams: it only says which container a call means.

mod cancellation;
mod containers;
mod disk;
mod event_loop;
mod executors;
mod failures;
mod files;
mod forwarded_calls;
mod handle;
mod inbox;
mod metrics;
mod operator_calls;
mod outbox;
mod recovery;
mod sandboxes;
mod secrets;
mod sessions;
mod state_reads;
mod task_logs;
mod token_key;
mod volumes;

pub use handle::{Drained, Handle};
