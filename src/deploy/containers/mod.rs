//! The containers of a compose project on the engine of this command, as Docker Compose's labels identify them. Commands
//! that only look at containers, or into them, ask the engine. Those that change what runs ask the cluster.

pub mod copy;
mod inside;
mod list;

pub use inside::{Commit, choose};
pub use list::{ProjectContainers, ServiceContainer, engine_error};
