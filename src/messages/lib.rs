//! The answers of the service framework, as types. The crate `mesita` does not export them, so they may change with any
//! version. Their JSON may not: it is what `/v2` serves, with the members in the order of the fields.
//!
//! The answer to `GET /v2/deployments` takes this way:
//! 1. `marathon::run::requests::read` builds a [`Document`] of [`deployments::DeploymentStatus`].
//! 2. For the token of a project, `marathon::run::requests::project_scope` removes the deployments of others.
//! 3. [`TypedResponse::render`] turns the document into JSON, because the released trait `MarathonApi` returns that.
//! 4. A client reads the JSON into the same type with [`listed::readable_part`], which tolerates other versions.
//!
//! Components in the process of the framework skip the last two steps: they call [`ServiceStatusApi`].
//!
//! [`images`] has the messages about the layers of images, and [`architectures`] those about the processors of nodes.
//! [`release_image`] records which image a release runs, and [`tag_resolution`] has the messages that find it.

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
