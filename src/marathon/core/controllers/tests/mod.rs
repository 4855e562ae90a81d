//! Tests of the controllers together with the services.

mod autoscaling;
mod backups;
mod copies;
mod declared_backups;
mod jobs;
mod operations;
mod probation;
mod recovery;
mod releases;
mod replicas;
mod rollback;
mod start_stop;
