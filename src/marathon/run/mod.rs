//! Runs the service framework while this node is the leader: subscribes to the master, tracks the replicated state,
//! runs health checks and serves `/v2` requests.

mod changes;
mod estimates;
mod event_loop;
mod handle;
mod machine_ports;
mod other_tasks;
mod password_files;
mod previews;
mod prober;
mod real_paths;
mod registry_logins;
mod release_inputs;
mod requests;
mod secrets;
mod tags;
mod waiting_requests;

pub use handle::{Handle, MasterHandles};
pub use machine_ports::{MachinePorts, PortHolder};
pub use previews::Previews;
pub use prober::{NetworkProber, Prober, TaskDialer};
pub use secrets::{SecretCheck, backup_secrets};
pub use tags::Tags;
