//! `mesita compose`: the command line of Docker Compose v5, with its defaults, output and exit codes.
//!
//! [`entry::call_by_name`] recognizes a call under the name `docker-compose`, and [`entry::main`] parses the
//! command line and runs a command with a `context::Context`. The commands are in groups: `lifecycle` changes what runs, with
//! one request to the cluster each. `inspect` and `sessions` look at containers and into them, through the engine. `images`
//! builds, pulls and pushes, and `config` only reads the files.

mod args;
mod config;
mod context;
mod docker_flags;
pub(crate) mod entry;
mod flags;
mod foreground;
mod images;
mod inspect;
mod lifecycle;
mod log_lines;
mod phrases;
mod pipe_handover;
mod progress;
mod sessions;
mod usage;
