//! A [`RunningTask`](super::RunningTask) on another machine. [`RemoteTask`] turns each call into a session
//! (`mesita_api::interfaces::sessions`), and [`serve`] makes the call on the node of the task.
//!
//! 1. The master puts a [`Grant`] before the client's stream. It names the task, so that a client cannot.
//! 2. The client sends its `Call`, and the node answers with `Started`, or at once with the outcome.
//! 3. After `Started`, data flows in both directions. The node confirms each piece of input, and the client sends at most
//!    `INPUT_WINDOW` pieces ahead. So a signal never waits behind input that the command does not read.
//! 4. The node sends the outcome, and the client closes the session. If the node closed it, input that is still on its way
//!    would reset the connection, and the outcome with it.

mod client;
mod frames;
mod server;
#[cfg(test)]
mod tests;

pub use client::{Connector, RemoteTask};
pub use frames::Grant;
pub use server::{TaskFinder, serve};
