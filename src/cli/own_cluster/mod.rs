//! A cluster that runs in this process, as with `dev`, `up`, `run`, `with` and `node`.

pub(crate) mod background;
pub(crate) mod foreground;
pub(crate) mod held_ports;
pub(crate) mod project_cluster;
pub(crate) mod ready;
pub(crate) mod setup;
pub(crate) mod spawn;
