//! The service framework's response types. The `mesita` crate does not export them, so they may change in any version.
//! Their JSON must not change: it is what `/v2` serves, with members in field order.
//!
//! The response to `GET /v2/deployments` is produced as follows:
//! 1. `marathon::run::requests::read` builds a [`Document`] of [`deployments::DeploymentStatus`].
//! 2. For a project token, `marathon::run::requests::project_scope` removes the deployments of other projects.
//! 3. [`TypedResponse::render`] converts the document to JSON, because the released `MarathonApi` trait returns JSON.
//! 4. A client parses the JSON into the same type with [`listed::readable_part`], which tolerates other versions.
//!
//! Components in the framework's process skip the last two steps by calling [`ServiceStatusApi`].
//!
//! [`images`] contains the messages about image layers, and [`architectures`] the messages about node architectures.
//! [`release_image`] records which image a release runs, and [`tag_resolution`] contains the messages that resolve it.

pub mod apps;
pub mod architectures;
mod definition;
pub mod deployments;
mod document;
pub mod event_log;
pub mod images;
mod interfaces;
pub mod listed;
pub mod node_conditions;
pub mod operations;
pub mod output_files;
pub mod pods;
pub mod previews;
pub mod queue;
pub mod registry_logins;
pub mod release_image;
pub mod release_plan;
pub mod services;
pub mod tag_resolution;
pub mod tasks;
#[cfg(test)]
mod tests;
pub mod volumes;

pub use definition::Definition;
pub use document::{Document, TypedResponse};
pub use interfaces::ServiceStatusApi;
