//! Manages services and their instances through the `/v2` API.

pub mod agent_names;
#[cfg(feature = "remote")]
pub mod backup_contents;
#[cfg(feature = "remote")]
pub mod backup_files;
pub mod change_signal;
pub mod client;
pub mod faults;
pub mod followed_cluster;
pub mod groups;
pub mod instances;
pub mod jobs;
pub mod lookup;
pub mod names;
pub mod operations;
pub mod outage;
pub mod previews;
pub mod primaries;
pub mod projects;
pub mod remote_task;
pub mod replica_sets;
pub mod secret_value;
pub mod secrets;
pub mod state;
pub mod volumes;
