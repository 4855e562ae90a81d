//! The places where a test breaks the node itself: its stores, its clocks, and the connections between its masters and agents.
//!
//! Faults of users' services are in the crate `mesita-faults`, which reaches this node through [`api`].

pub(crate) mod api;
pub(crate) mod disk;
pub(crate) mod injector;
pub(crate) mod network;
