//! What the components of a cluster have in common: messages and their validation, the types of Marathon's API, the
//! [`resources`] algebra, the [`config`] of a node, and the [`interfaces`] through which the components call each other.
//!
//! This crate performs no I/O.

pub mod access;
pub mod agent_names;
pub mod archives;
pub mod autoscaling;
pub mod backup_policy;
mod backup_stores;
pub mod cluster_backups;
pub mod cluster_documents;
pub mod config;
pub mod copies;
pub mod cron;
pub mod deploy_policy;
pub mod discovery;
pub mod docker;
pub mod documents;
#[doc(hidden)]
pub mod dumps;
mod error;
pub mod faults;
pub mod fetch;
#[doc(hidden)]
pub mod forwarding;
pub mod history;
pub mod host_power;
pub mod http_names;
pub mod ingress;
pub mod interfaces;
pub mod jobs;
pub mod kept_container;
pub mod legacy_json;
pub mod maintenance;
pub mod marathon;
pub mod mesos_duration;
pub mod metrics;
pub mod migration;
pub mod negotiate;
pub mod network_ranges;
pub mod node_health;
pub mod offer_sample;
pub mod one_off;
pub mod output_times;
pub mod page;
pub mod project_scope;
pub mod projects;
pub mod quota;
pub mod recordio;
#[doc(hidden)]
pub mod release_inputs;
pub mod releases;
pub mod replicas;
pub mod resources;
pub mod retention;
pub mod secrets;
pub mod service_names;
pub mod task_exit;
pub mod task_labels;
pub mod tasks;
pub mod transfers;
pub mod validate;
pub mod volume_orders;
pub mod volume_record;

pub use error::ApiError;
pub use mesita_proto::{agent_protocol, binary, json, pieces, registry, service, v1};
