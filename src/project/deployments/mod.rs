//! Waits for deployments, and explains those that do not end.

pub mod explanation;
pub mod stop;
pub mod wait;
