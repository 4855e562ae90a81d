//! A cluster that runs in this process, as with `dev`, `up`, `run`, `with` and `node`.

pub(crate) mod background;
pub(crate) mod foreground;
pub(crate) mod ready;
pub(crate) mod setup;
