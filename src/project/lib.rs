//! Projects in the client: from their files to the releases that a cluster carries through. This crate parses no arguments, and
//! tells the user things only through a [`mesita_client::Reporter`].
//!
//! [`operations`] applies, stops, starts and removes projects for `mesita compose`. `mesita up` and `deploy` take this way:
//!
//! 1. [`sources::Sources::read`] reads the compose files or the Marathon definitions.
//! 2. For a compose project, [`start::Start::prepare`] finds its cluster, and checks that no other owner runs it.
//! 3. `sources::Definitions::into_apps_for` has `mesita_images` build and pull the images, and makes
//!    typed definitions ([`workload::Workload`]).
//! 4. [`apply::DeploymentPlan::send`] sends them, and [`deployments::wait::settled`] waits for the verdict.
//!
//! [`run`] starts the task of `mesita run` on any node, and [`operations::PreparedRun`] that of `mesita compose run`.

pub mod app_files;
pub mod apply;
pub mod cluster_finder;
pub mod cluster_search;
pub mod compose_apps;
pub mod containers;
pub mod deploy_queue;
pub mod deployments;
pub mod down;
#[cfg(test)]
mod fixtures_tests;
pub mod foreign_owner;
pub mod generated_files;
pub mod leftovers;
pub mod local;
pub mod one_off;
pub mod operations;
pub mod orphans;
pub mod owners;
pub mod release;
mod replaced_secrets;
pub mod rollout;
pub mod run;
pub mod selection;
pub mod settings_error;
pub mod shipment;
pub mod sources;
pub mod start;
pub mod volume_origin;
pub mod volumes;
pub mod watch;
pub mod workload;
