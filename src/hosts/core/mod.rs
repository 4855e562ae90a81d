//! Decision logic, without clocks or I/O.

pub(crate) mod addresses;
pub(crate) mod allowed_exit;
pub(crate) mod log;
pub(crate) mod placeholders;
pub(crate) mod placement;
pub(crate) mod schedule;
pub(crate) mod timeline;
