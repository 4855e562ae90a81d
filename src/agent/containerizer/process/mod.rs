//! Runs tasks as plain processes. The containerizer sends requests to the launcher and handles its events.
//!
//! The launcher either ends with the agent or outlives it ([`Launcher`]). After each connection to a launcher that
//! outlives the agent, the containerizer asks which tasks run and which have ended, and compares the answer with the
//! tasks that the agent knows. So both agree again after either of them was gone.
//!
//! Commands beside a task (`commands`) are children of the agent, and clients reach the terminal of a task through the
//! launcher (`terminal`).

mod attach;
mod commands;
mod containerizer;
mod link;
mod reserved_ports;
mod shared;
mod strays;
mod task_processes;
mod terminal;

pub use attach::end_launcher;
pub use containerizer::{Launcher, ProcessContainerizer};
pub use strays::{Stray, end_strays, is_removed, strays};
pub use task_processes::TaskProcesses;
