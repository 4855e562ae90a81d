//! Single tasks on any node of a cluster, for `mesita run`.
//!
//! A task is a plain command with a framework of its own ([`command`]), or an app of its own with the definition of a service
//! ([`app`]). For a service of a compose file, [`service`] first starts the dependencies. The caller follows either kind as a
//! [`SingleTask`], prints its [`output`], and learns its [`exit`] code.

pub(crate) mod app;
pub(crate) mod command;
pub(crate) mod exit;
pub(crate) mod output;
pub(crate) mod service;
mod task;

pub(crate) use task::{InputSetup, Placement, SingleTask, TaskOptions, agent_for_input};
