//! Simulates whole clusters without real clocks, sockets and disks. Masters and agents run on the pure cores, with
//! simulated frameworks, containers and custom executors around them. One seed decides everything that happens.
//!
//! The simulator carries out the effects of every core itself, often late or not at all. It has a virtual clock, a
//! network that delays, loses and cuts off messages, disks that lose unsynced writes, and processes that crash. A
//! checker verifies every step. A run tests only the decisions of the cores, so that is where decisions belong.
//!
//! Most seeds have three masters and three agents, some have one master or five. `schedule` lists the faults and the
//! actions of clients. The *data worlds* number each write to a volume, and `data::rules` says what must hold for them.
//! The *update worlds* (`updates`) compare releases with their plans, mostly on full clusters.
//! The *engine worlds* (`engines`) have Docker engines that die, hang and fill up.
//!
//! # Checks after each step
//!
//! - Each term has one leader. Each master applies each command once, in the same order, and has the same state at the
//!   same index.
//! - A change is acknowledged only after it is committed. Reads and changes see everything that any client knew before
//!   they began (linearizability).
//! - No task is launched twice or killed without a reason, and no update arrives out of order. Each task ends once.
//! - No agent reports the end of a task that still runs, in a container of its own or in an executor.
//! - A task that fails ends its group, and nothing else. No agent runs an executor twice, or ends one without a reason.
//! - No agent is over-committed, no offer exceeds its agent's resources, and declined resources are not offered again.
//! - No two tasks use the same persistent volume, or two copies of a volume. A task starts on the newest data of its
//!   volumes.
//! - A rollback leaves the services as they were after the release that it names, and a failed release that asks for
//!   one gets it.
//! - All instances of a service in one release run the same image digest, although tags move and the registry fails.
//! - A drain ends a service's instance only when its replacement runs, and a drained agent has no task. Every drain
//!   finishes.
//! - Every service that lacks instances has a reason.
//! - No time of a schedule becomes two runs, and no attempt starts two tasks.
//! - No deployment skips a step, no upgrade leaves fewer instances than the app allows, a scheduler has only one
//!   subscribed instance, and no agent returns after it was marked as gone.
//!
//! # Checks after the last fault
//!
//! Everything must come to rest: one leader, the expected masters, every agent, every service with its instances, no
//! unknown task, and no unacknowledged update. Frameworks are charged for exactly the executors that run, and no
//! executor outlives its framework. Each persistent volume belongs to a service, and each move has ended. For a quarter
//! of the seeds, there is a second run in which only a majority of the machines recovers, and the others stay cut off
//! or dead. Even then a master must lead and accept a change, every framework must be subscribed there, and services
//! must run on the working machines.

mod agents;
mod checker;
mod clients;
mod containers;
mod data;
mod disk;
mod drains;
mod engines;
mod events;
mod executor_calls;
mod executors;
mod faults;
mod frameworks;
mod history;
mod hosts;
mod images;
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
mod updates;
mod world;

pub use data::{Counts, run_data_world};
pub use engines::run_engine_world;
pub use schedule::{EventKind, PlannedEvent};
pub use shrink::shrink;
pub use updates::run_update_world;
pub use world::{Failure, Options, Report, play, run, schedule};
