//! The replicated [`State`] of the service framework, and each [`Command`] that changes it.
//!
//! The state contains app versions, instances and deployments, and the records of projects, jobs, operations, images,
//! secrets and owners. `mesita_registry` replicates it, and `mesita_definitions` defines which apps are valid.

mod capacity;
mod command_encoding;
mod error;
mod extensions;
mod groups;
mod images;
pub mod jobs;
mod operations;
mod owners;
mod previews;
mod projects;
mod replicated;
mod reservations;
mod secrets;
mod state_encoding;

pub use capacity::{CapacityHold, CapacityHolds, UnusedHold};
pub use error::DecodeError;
pub use groups::{GroupChanges, GroupRecords, GroupSnapshot, ReplacedGroup};
pub use images::{ImageChange, Images, ImagesInUse, MAX_IMAGES, StoredImage};
pub use operations::{OperationRecord, Operations, OperationsUpdate};
pub use owners::{ProjectAccess, with_owners};
pub use previews::{PreviewChange, Previews};
pub use projects::{
    EndRelease, NewRelease, Operation, ProjectRecord, Projects, ReleaseOrder, ReleaseRecord, project_group,
    shown_release,
};
pub use replicated::{
    Action, AppEntry, AppVersion, Attribute, Command, Deployment, FIRST_START, Failure, Instance,
    InstanceEnd, Plan, Reply, State, VolumeLocation, new_version,
};
pub use reservations::{
    LocalVolume, LocalVolumes, Reservation, ReservationChange, Reservations, new_local_volumes,
};
pub use secrets::{SealedSecret, SecretChange, Secrets};
