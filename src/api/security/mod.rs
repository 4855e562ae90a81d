//! What callers and their tasks may do, and how secrets stay hidden.

pub mod access;
pub mod host_power;
pub mod project_scope;
pub mod secrets;
