//! Fault injection for tests in a single-user cluster: lost agents, and network faults on the links between service
//! containers or virtual hosts.
//!
//! [`InjectedFaults`] implements the API and keeps the list of active faults. `links` applies link faults, and requires
//! the `docker` feature. [`VirtualNetwork`] applies the same faults between virtual hosts.

mod core;
mod injected;
mod link_checks;
#[cfg(feature = "docker")]
mod links;
#[cfg(feature = "docker")]
mod relay;
#[cfg(feature = "docker")]
mod run;
mod table;
mod traffic;
mod virtual_network;

pub use injected::{FaultTarget, InjectedFaults};
pub use link_checks::LinkFaults;
#[cfg(feature = "docker")]
pub use links::LinkFaultsConfig;
#[cfg(feature = "docker")]
pub use relay::{AddressRelays, AttributeError, VolumeAttributes};
pub use virtual_network::{Endpoint, VirtualNetwork};
