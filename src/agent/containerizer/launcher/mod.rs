//! The launcher: a small process that starts process tasks and is their parent.
//!
//! The agent starts the launcher and sends it requests to start and signal tasks. The launcher answers with events
//! about started and ended tasks. It has a session of its own, and adopts processes whose parents have ended
//! (subreaper). If a library has no program that it could start as its launcher, a thread does the same work
//! (`thread`). The launcher also holds the terminals of tasks that have one (`terminal`).
//!
//! With `--die-with-parent` the launcher's standard input is one end of a socket pair. The socket closes when the
//! agent ends. Then the launcher kills every process of every task, and exits.
//!
//! With `--outlive DIRECTORY` the launcher listens on a socket in that directory, and continues when the agent ends.
//! It records how tasks end, and deletes such a record only after the restarted agent has recorded the end itself. If
//! the launcher dies, the next launcher of the directory ends the processes that it left.
//!
//! The same subcommand also starts a task of `mesita run` that needs an input (`with_input`).

mod ends_with_agent;
mod outlive;
mod program;
pub(super) mod protocol;
mod pump;
mod records;
mod remains;
mod requests;
mod tasks;
mod terminal;
pub(super) mod thread;
mod with_input;

pub(super) use outlive::{READY_LINE, SOCKET_FILE, TAKEN_MESSAGE, end_remains};
pub use program::main;
pub(super) use tasks::{SANDBOX_VARIABLES, decode, kill_by_sandbox};
