//! Clients of a cluster. Those in [`http`] and [`HttpAgent`] implement the interfaces of `mesita_api` over HTTP, and
//! [`Framework`] is the client side of the scheduler API.

mod dialer;
mod framework;
pub mod http;
mod http_agent;
mod http_containers;
mod http_streams;
mod token;

pub use dialer::Dialer;
pub use framework::{Framework, scalar_resource};
pub use http_agent::HttpAgent;
