//! The foreground part of `up`: it prints the output of the containers until they have exited, and stops them at Ctrl-C.
//!
//! 1. `Plan::new` decides from the flags whose output is printed, and whose exit ends the command.
//! 2. `Foreground::begin` starts to watch the engine. It comes before the release, so that no output is lost.
//! 3. `Foreground::run` prints while the cluster carries out the release. `outcome` decides what each exit means.
//! 4. When no container runs, only the cluster knows whether one will start, so `Foreground::is_over` asks it.

mod outcome;
mod plan;
mod session;

pub(super) use plan::{AttachFlags, Plan};
pub(super) use session::Foreground;
