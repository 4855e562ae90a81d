//! Containers on a Docker engine, or on Podman. [`engine`] is the client of the engine, for agents and for the command
//! line. [`containerizer`] runs the tasks of an agent with it.

pub mod containerizer;
pub mod engine;
mod lock_table;
