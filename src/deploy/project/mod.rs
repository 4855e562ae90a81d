//! From the files of a project to the apps that a cluster runs, and what must be checked and cleaned up for that.

pub mod app_files;
pub mod cluster_search;
pub mod compose_apps;
pub mod containers;
pub mod foreign_owner;
pub mod generated_files;
pub mod leftovers;
pub mod one_off;
pub mod orphans;
pub mod release;
pub mod rollout;
pub mod several_machines;
pub mod sources;
pub mod start;
pub mod volume_origin;
pub mod volumes;
