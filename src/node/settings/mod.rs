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

pub use keys::{
    ADDR, ADVERTISE, AGENT_ADDR, AGENT_ATTRIBUTES, AGENT_FAULT_DOMAIN, AGENT_FORWARD_LOGS, AGENT_GC_DELAY,
    AGENT_LOG_FILE_MIB, AGENT_OLDER_LOG_FILES, AGENT_RESOURCES, COLOR, Commands, DATA_DIR, DEV_AGENTS,
    DEV_MASTERS, DNS_ADDR, DNS_DOMAIN, DNS_FORWARD, DOCKER_CAPABILITIES, DOCKER_HOST_PATHS,
    DOCKER_PRIVILEGED, HOSTNAMES, INGRESS_ACCESS_LOG, INGRESS_ACME_AUTHORITY, INGRESS_ACME_DIRECTORY,
    INGRESS_ACME_EMAIL, INGRESS_HTTP_ADDR, INGRESS_HTTPS_ADDR, INGRESS_MAX_BODY_MIB,
    INGRESS_RESPONSE_TIMEOUT, INGRESS_TRUSTED_PROXIES, INSECURE, JOIN_ADDR, JOIN_TOKEN_FILE, KEYS, Key,
    KeyDefault, LOG_FORMAT, LOG_LEVEL, MARATHON_ADDR, MASTER_ADDR, MASTER_AGENT_REREGISTER_TIMEOUT,
    MASTER_AGENT_UNREACHABLE_AFTER, MASTER_ELECTION_TIMEOUT, NAME, NodeCommand, OUTPUT, PEER_ADDR,
    PEER_DATA_PORT, ROLES, SNAPSHOTS_EVERY, SNAPSHOTS_KEEP, STOP_GRACE, TLS_ADDR, TLS_CERTIFICATE,
    TOKEN_FILE, find, nearest_key,
};
pub use kind::{InvalidValue, Kind, Raw, Value};
pub use layers::{Layer, Layers, Place, Setting, Settings, Source};
pub use problem::Problem;
pub use resolve::node_config;
pub use sample::sample;
