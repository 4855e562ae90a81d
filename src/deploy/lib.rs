//! The client library below the command line: it reads the files of a project, builds its images, finds its cluster,
//! deploys it, and follows its services. It parses no arguments, and tells the user things only through a [`Reporter`].
//!
//! `mesita deploy` takes this way:
//!
//! 1. [`project::sources::Sources::read`] reads the compose files or the Marathon definitions.
//! 2. For a compose project, [`project::start::Start::prepare`] finds its cluster, and checks that no other owner runs it.
//! 3. [`project::sources::Definitions::into_apps_for`] has the [`image_builder`] build and pull the images, and makes apps.
//! 4. [`services::client::MarathonClient::deploy`] sends them, and [`deployments::wait::settled`] waits for the verdict.
//!
//! Each module uses only those before it: [`local`], [`cluster`], [`services`], [`logs`], [`deployments`],
//! [`image_builder`], [`project`], [`watch`], [`testing`].

pub mod cluster;
pub mod containers;
pub mod deployments;
mod error;
pub mod escape;
mod exit;
pub mod image_builder;
pub mod local;
pub mod logs;
pub mod project;
mod reporter;
pub mod services;
pub mod testing;
pub mod watch;

pub use error::ClientError;
pub use exit::{Exit, code_of};
pub use reporter::{ProgressDisplay, Reporter};
