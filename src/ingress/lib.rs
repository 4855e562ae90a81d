//! The ingress: an HTTP and HTTPS reverse proxy on every node, and its certificate management.
//!
//! **Routes.** On the leader, [`Controller`] reads the labels of all apps (`core::plan`) and the certificates stored as
//! secrets, and orders missing certificates (`control::acme`). The directory distributes the result to all nodes. On
//! each node, [`Ingress::run`] joins it with the tasks in the directory (`run::table`), and listens as long as there
//! are routes (`run::listeners`). `core::published` explains how the rules of routes reach the nodes.
//!
//! **A request** is handled as follows:
//! 1. `run::client` performs the TLS handshake, speaks HTTP/1.1 or HTTP/2, and closes connections from slow clients.
//! 2. `run::request` validates the request (`core::request`), finds its route, and handles challenges and redirects
//!    itself. If the route has rules, `run::ruled` applies them (`core::rules`, `run::forward_auth`).
//! 3. `run::forward` chooses an instance and sends the request, retrying on another instance if that is safe.
//!    `run::instance` maintains the connections to each instance.
//! 4. `run::body` streams the response. When it completes, the request is recorded (`run::metrics`, `run::access_log`).
//!
//! This crate does not know how to reach a task, or which process it runs in: the caller passes a
//! [`TaskNetwork`](mesita_api::interfaces::TaskNetwork) and [`Listeners`].

mod control;
mod core;
mod run;

pub use control::{Cluster, Controller, check_secret};
pub use run::{Ingress, IngressMetrics, Listeners, NewListeners};
