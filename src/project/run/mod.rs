//! Single tasks on any node of a cluster, for `mesita run`.
//!
//! A task is a plain command with a framework of its own ([`command`]), or an app of its own with the definition of a service
//! ([`app`]). For a service of a compose file, [`service`] first starts the dependencies. The caller follows either kind as a
//! [`SingleTask`], prints its [`output`], and learns its [`exit`] code.

pub mod app;
pub mod command;
pub mod exit;
pub mod output;
pub mod replica;
pub mod service;
mod task;

pub use task::{InputSetup, Placement, SingleTask, TaskOptions, agent_for_input};
