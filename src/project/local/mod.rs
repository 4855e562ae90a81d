//! What a project has on this machine: its state, its lock and the process of its cluster.

pub mod held_ports;
pub mod project_lock;
pub mod project_state;
pub mod spawn;
pub mod stop;
