//! Tests of the agent core. The tests play its master, its containerizer and its disk: in written scenarios, and in
//! random sequences with crashes that lose unfinished writes.

mod checks;
mod conditions;
mod containers;
mod drain;
mod executors;
mod groups;
mod kill;
mod metrics;
mod model;
mod operations;
mod played_executor;
mod random;
mod recovery;
mod restart;
mod returning_executors;
mod secrets;
mod streams;
mod support;
mod views;
