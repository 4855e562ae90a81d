//! Faults that tests inject into a cluster of one user: lost agents, and broken links between the containers of services.
//!
//! [`InjectedFaults`] answers the API, and keeps the list of the faults in effect. `links` carries out those of links, and needs
//! the feature `docker`.

#[cfg(feature = "docker")]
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

pub use injected::{FaultTarget, InjectedFaults};
pub use link_checks::LinkFaults;
#[cfg(feature = "docker")]
pub use links::LinkFaultsConfig;
#[cfg(feature = "docker")]
pub use relay::AddressRelays;
