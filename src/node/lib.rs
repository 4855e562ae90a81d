//! Starts and stops a node's masters and agents according to its configuration.
//!
//! [`Node::start`] opens the data directory and starts the masters, each with its registry, service framework and
//! servers, followed by the agents. [`Node::stop`] stops them all. If one of the node's background jobs fails, the node
//! must shut down: [`Node::wait_for_failure`] returns the cause and advice for the operator.

mod agents;
#[cfg(feature = "tls")]
pub mod archive_store;
#[cfg(feature = "tls")]
mod archives;
mod cluster_link;
#[cfg(feature = "tls")]
mod cluster_uploads;
mod containerizers;
mod damage;
mod data;
mod dns;
mod error;
mod event_records;
mod fault_hooks;
mod flags;
mod in_process_leader;
mod journal;
#[cfg(feature = "tls")]
mod leader_jobs;
mod leftovers;
mod listen;
mod master;
mod master_links;
pub mod membership;
mod metrics;
mod ordered_stop;
mod permissions;
mod port_check;
mod ports;
mod renamed;
mod sessions;
pub mod settings;
mod start;
#[cfg(feature = "tls")]
mod tls_api;
mod traffic;
mod virtual_hosts;
#[doc(hidden)]
pub mod watchdog;
#[cfg(feature = "tls")]
mod worker_node;
#[cfg(all(test, feature = "tls"))]
mod worker_tests;

pub use error::StartError;
pub use fault_hooks::injector::FaultInjector;
pub use fault_hooks::network::Part;
pub use journal::{Event, Journal, What};
pub use leftovers::{ClosedStores, DirectoryUse, reap_directories, reap_processes};
#[cfg(feature = "tls")]
pub use listen::kept_address;
pub use listen::{Addresses, BoundListeners, may_use_port};
pub use sessions::find_task;
pub use start::{Failure, Node};

/// Attributes that individual agents have in addition to their node's, keyed by agent number.
#[doc(hidden)]
pub type AgentAttributes = std::collections::BTreeMap<usize, Vec<mesita_api::v1::Attribute>>;

/// Settings of a cluster in a test, in addition to its `NodeConfig`.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct Embedding {
    /// Listeners that the caller has already bound.
    pub bound_listeners: BoundListeners,
    /// Additional attributes for individual agents.
    pub agent_attributes: AgentAttributes,
    /// Whether each agent gets a virtual host.
    pub has_virtual_hosts: bool,
}
