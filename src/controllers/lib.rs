//! The controllers of the service framework: [`Releases`] of projects, scheduled [`Jobs`], and [`Operations`], which are
//! transfers of volumes, backups, migration, rebalancing and autoscaling.
//!
//! A controller owns what only the leader knows of its work. In a [`Turn`], it reads the services through a [`View`] and
//! answers with [`Command`]s, which `mesita_marathon` carries out. It never changes an app or an instance itself, and uses no
//! clock, disk or network.
//!
//! The tests need real services, so they are in `marathon::core::controllers`.

mod agents;
mod command;
mod instances;
mod jobs;
mod operations;
mod plan;
mod releases;
mod replicas;
mod view;

pub use agents::{AgentAvailability, KnownAgent, Nodes};
pub use command::{Command, Eviction, RollbackInputs, Turn};
pub use instances::{EndedInstance, Health, InstanceView, describe};
pub use jobs::Jobs;
pub use operations::{Operations, Records, Scale};
pub use plan::plan;
pub use releases::{
    InputsVerdict, OpenRelease, PlannedRelease, Releases, RestoredService, container_name, contested_port,
    kept_images, restored_services,
};
pub use view::{Items, ServicesView, View};
