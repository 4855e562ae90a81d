//! The containers of a compose project on the engine of this command, as Docker Compose's labels identify them. Commands
//! that only look at containers, or into them, ask the engine. Those that change what runs ask the cluster.

pub mod cluster_view;
pub mod copy;
mod events;
mod inside;
mod list;
mod log_reader;
mod monitor;

pub use events::ContainerEvent;
pub use inside::{Commit, choose};
pub use list::{ProjectContainers, ServiceContainer, engine_error};
pub use log_reader::{Activity, LogLine, LogRange};
pub use monitor::{Monitor, Subjects};
