//! Runs Compose projects in tests. Each project has its own name, ports, networks and volumes, and leaves nothing
//! behind.
//!
//! This crate is shared by `mesita::Cluster::up` and the CLI. It talks to the cluster over HTTP, and to the containers
//! through Docker. [`up`] performs these steps:
//!
//! 1. `options::ProjectOptions::load` reads the files, with the test's variables and overrides.
//! 2. `mesita_project::isolation::isolate` renames the project, and removes anything that parallel tests would share.
//! 3. `record::ProjectRecord::create` records on disk that this process owns the project, and
//!    `record::remove_abandoned` removes the projects of killed processes. `ci_container` does the same for a process
//!    in a container.
//! 4. `images::ImageBuilds::provide` builds the images, unless an earlier test has built them from the same files.
//! 5. `remote::RemoteProject::release` asks the cluster to run the services, and waits for the result. `readiness` sets
//!    the health check intervals, and `jobs::await_jobs` waits for the services that seed data.
//! 6. `ownership::OwnedProject` removes everything when the project is dropped.
//!
//! A [`Project`] provides [`Service`] and [`Link`] handles. `addresses` gives container ports stable addresses,
//! `health` decides when a wait is finished, `report` describes a failure, and [`checkpoint`] saves and restores
//! volumes. [`explore`] builds on all of these to discover how a project fails.

mod addresses;
mod attached;
pub mod checkpoint;
mod ci_container;
mod command;
mod definitions;
mod deployment;
mod environment;
mod error;
pub mod explore;
mod faults;
mod files;
mod folder_content;
mod folders;
mod health;
mod images;
mod jobs;
mod logs;
mod manifest;
mod options;
mod ownership;
mod project;
mod readiness;
mod record;
mod remote;
mod report;
mod service;
mod sessions;
mod start;
mod test_cluster;
mod unsaved;
mod volume_archive;

pub use addresses::{address_variable, if_published};
pub use command::{Command, Output};
pub use definitions::isolate_like_parent;
pub use environment::{Variables, file_variables, project_variables};
pub use error::ProjectError;
pub use faults::{Link, Outage, lose_agent};
pub use jobs::jobs_in_files;
pub use logs::LogMark;
pub use mesita_project::running_test::is_isolated_project;
pub use options::ProjectOptions;
pub use project::{Checkpoint, Project};
pub use record::remove_abandoned_projects;
pub use service::Service;
pub use start::up;
pub use test_cluster::TestCluster;
