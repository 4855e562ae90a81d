//! The configuration of the program, as users write it.
//!
//! [`KEYS`] is the table of all keys. Flags, environment variables and files set their values. [`Layers`] collects
//! these values, each with its [`Source`]. [`Layers::effective`] chooses the value with the highest priority for each
//! key and returns the [`Settings`] of one command. [`node_config`] turns them into a [`NodeConfig`](mesita_api::config::NodeConfig), which is
//! complete and valid. This module reads no files and no environment: `cli::config_layers` passes in their text, and gets
//! typed values or a [`Problem`] back.

#[cfg(feature = "toml")]
mod file;
mod ingress;
mod key;
mod keys;
mod kind;
mod layers;
mod problem;
mod resolve;
mod sample;
#[cfg(all(test, feature = "toml"))]
mod tests;

pub use keys::*;
pub use kind::{InvalidValue, Kind, Raw, Value};
pub use layers::{Layer, Layers, Place, Setting, Settings, Source};
pub use problem::Problem;
pub use resolve::node_config;
pub use sample::sample;
