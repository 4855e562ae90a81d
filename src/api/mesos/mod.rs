//! The rules and formats of the Mesos APIs, beyond their protobuf messages.

pub mod documents;
pub mod legacy_json;
pub mod maintenance;
pub mod mesos_duration;
pub mod metrics;
pub mod negotiate;
pub mod offer_sample;
pub mod quota;
pub mod recordio;
pub mod tasks;
pub mod validate;
