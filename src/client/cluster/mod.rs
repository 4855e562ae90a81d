//! The address of a cluster, and mesita's own routes there.

pub mod contexts;
pub mod local_node;
pub mod options;
pub mod replies;
mod route;
mod ssh;
pub mod target;
