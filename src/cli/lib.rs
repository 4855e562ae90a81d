//! The command line. `routing` tells mesita's own commands from those of `compose`. `args` lists the former, `dispatch`
//! runs one, and each has a module in `commands` with its arguments.
//! A command returns data or a [`ClientError`], and `output` prints it. What talks to a cluster or an engine
//! is in the libraries `mesita_project` and `mesita_client`.
//!
//! To add a command, write `commands/NAME.rs`, and name it in `commands`, `args::Command` and `dispatch::dispatch`.
//! `reference_tests` then writes its part of the manual.

mod args;
mod commands;
mod compose;
mod config_layers;
mod dispatch;
mod help;
mod interaction;
mod options;
mod output;
mod own_cluster;
mod own_log;
mod preview;
mod project_update;
#[cfg(test)]
mod reference_tests;
mod routing;
mod runtime;
mod service_logs;
mod suggestions;

pub use dispatch::main;
pub use mesita_client::{ClientError, ClientError as CliError, Exit};
