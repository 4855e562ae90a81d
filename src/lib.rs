//! A whole Mesos-style cluster in one process: masters that replicate their state with Raft, agents, and a built-in
//! counterpart of Marathon. It speaks the Mesos v1 HTTP API and Marathon's `/v2`.
//!
//! # Where to begin
//!
//! - **A cluster inside a test or a program**: [`Cluster`], and the guide in [`cluster`].
//!
//!   ```
//!   use std::time::Duration;
//!
//!   let cluster = mesita::Cluster::builder().masters(3).start_blocking()?;
//!   cluster.deploy(serde_json::json!({ "id": "/web", "cmd": "serve", "instances": 2 }))?;
//!   cluster.wait_healthy("/web", Duration::from_secs(10))?;
//!   cluster.shutdown()?;
//!   # Ok::<(), Box<dyn std::error::Error>>(())
//!   ```
//! - **A compose project under faults**, with the feature `compose`: `Cluster::up`, in the same guide.
//! - **A framework, or a tool for operators**: the interfaces in [`client`], over HTTP ([`client::http`]) or without a
//!   socket ([`Cluster::scheduler`]); their messages are in [`api::v1`], amounts of resources in [`resources`].
//! - **A node in a process of one's own**: [`node::Node`], which [`config::NodeConfig`] describes.
//!
//! The hidden modules change without notice. `docs/architecture.md` explains the crates behind this one.

pub mod cluster;
mod internal;
mod renamed;

pub use cluster::Cluster;
pub use internal::*;
#[doc(inline)]
pub use mesita_api as api;
#[doc(inline)]
pub use mesita_api::resources;

pub mod client {
    //! The interfaces of a cluster, and [`http`] clients that implement them.

    pub use mesita_api::interfaces::*;
    pub use mesita_client::{Framework, HttpAgent, http, scalar_resource};

    pub use crate::renamed::client::*;
}

pub mod config {
    //! The configuration of a node ([`NodeConfig`]), and the keys from which [`node_config`] makes it.

    pub use mesita_api::config::*;
    pub use mesita_node::settings::*;

    pub use crate::renamed::config::*;
}

pub mod node {
    //! Starts and stops a [`Node`] in a process of one's own.

    pub use mesita_node::*;

    pub use crate::renamed::node::*;
}

/// The manual's example must compile.
#[cfg(doctest)]
#[doc = include_str!("../docs/guides/testing.md")]
struct Manual;
