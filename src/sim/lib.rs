//! Simulates whole clusters without real clocks, sockets and disks. Masters and agents run on the pure cores, with
//! simulated frameworks, containers and custom executors around them. One seed decides everything that happens.
//!
//! The simulator carries out the effects of every core itself, often late or not at all. It has a virtual clock, a
//! network that delays, loses and cuts off messages, disks that lose unsynced writes, and processes that crash. A
//! checker verifies every step. A run tests only the decisions of the cores, so that is where decisions belong.

mod agents;
mod checker;
mod clients;
mod containers;
mod data;
mod disk;
mod drains;
mod events;
mod executor_calls;
mod executors;
mod faults;
mod frameworks;
mod history;
mod hosts;
mod kills;
mod launches;
mod master_output;
mod masters;
mod moves;
mod nodes;
mod offers;
mod project_history;
mod projects;
mod replicas;
mod rest;
mod rogue;
mod schedule;
mod service_effects;
mod sharing;
mod shrink;
mod world;

pub use data::{Counts, run_data_world};
pub use schedule::{EventKind, PlannedEvent};
pub use shrink::shrink;
pub use world::{Failure, Options, Report, play, run, schedule};
