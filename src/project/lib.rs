//! Client-side project handling, from a project's files to the releases that a cluster carries out. This crate does not
//! parse arguments, and reports to the user only through a [`mesita_client::Reporter`].
//!
//! [`pipeline`] describes the steps shared by all commands that deploy. [`operations`] adds what is specific to
//! `mesita compose`, and displays progress as Docker Compose does. [`apply`] and [`deployments::wait`] do the same for
//! `mesita up`, `deploy` and tests, and also send Marathon files to `/v2`.
//!
//! [`run`] starts the task for `mesita run` on any node, and [`operations::PreparedRun`] starts the task for
//! `mesita compose run`.

pub mod app_files;
pub mod apply;
pub mod cluster_finder;
pub mod cluster_search;
pub mod compose_apps;
mod compose_rules;
pub mod containers;
pub mod deploy_queue;
pub mod deployments;
mod digest;
pub mod down;
#[cfg(test)]
mod fixtures_tests;
mod following;
pub mod foreign_owner;
pub mod generated_files;
pub mod isolation;
pub mod leftovers;
pub mod local;
pub mod one_off;
pub mod operations;
pub mod orphans;
pub mod owners;
pub mod pipeline;
pub mod previews;
pub mod release;
mod replaced_secrets;
pub mod rollout;
pub mod run;
pub mod running_test;
pub mod selection;
pub mod settings_error;
mod shared_data;
pub mod shipment;
pub mod sources;
pub mod start;
pub mod test_images;
pub mod volume_origin;
pub mod volumes;
pub mod watch;
pub mod workload;
