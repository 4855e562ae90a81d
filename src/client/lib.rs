//! Clients of a cluster. Those in [`http`] and [`HttpAgent`] implement the interfaces of `mesita_api` over HTTP, and
//! [`Framework`] is the client side of the scheduler API.
//!
//! The feature `commands` adds what the command line and `Cluster::up` ask of a cluster: `cluster` finds it, `services` has the
//! requests, and `logs` reads the output of tasks. These modules print nothing, and tell the user things through a `Reporter`.

#[cfg(feature = "commands")]
pub mod cluster;
mod dialer;
#[cfg(feature = "commands")]
mod error;
#[cfg(feature = "commands")]
pub mod escape;
#[cfg(feature = "commands")]
mod exit;
mod framework;
pub mod http;
mod http_agent;
mod http_containers;
mod http_streams;
#[cfg(feature = "commands")]
pub mod local;
#[cfg(feature = "commands")]
pub mod logs;
#[cfg(feature = "commands")]
pub mod older_clusters;
#[cfg(feature = "commands")]
mod reporter;
#[cfg(feature = "commands")]
pub mod services;
mod token;

pub use dialer::Dialer;
pub use framework::{Framework, scalar_resource};
pub use http_agent::HttpAgent;
#[cfg(feature = "commands")]
pub use {
    error::{ClientError, Result},
    exit::{Exit, code_of},
    reporter::{ProgressDisplay, Reporter},
};
