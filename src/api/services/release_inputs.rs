//! What the releases of a project need on a machine: their images, and the archives with their files.
//!
//! The leader tells the agents of a project which images its restorable releases have, so that they keep these and free the
//! others. Before a rollback, it also asks what they lack. Before an update stops an instance, it has them get the new image
//! and check that they allow the new container.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::kept_container::RestoredImage;
use crate::secrets::SecretValue;

/// Asks an agent to keep the images of a project's releases, and to check what some services need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReleaseInputs {
    /// The project.
    pub project: String,
    /// The ids of the images in the restorable releases, without the images that the masters keep.
    pub kept_images: BTreeSet<String>,
    /// What the agent checks, by service.
    pub needed: BTreeMap<String, ServiceInputs>,
    /// What the agent must allow. A request with permissions or `preloads` asks for nothing else, and its answer has at most
    /// one problem, under an empty name.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub permissions: BTreeSet<WantedPermission>,
    /// The images that the agent gets into its engine.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub preloads: BTreeSet<WantedImage>,
    /// Credentials for registries: by the secret that one of `preloads` names, or by the name of an image in `needed`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub logins: BTreeMap<String, SecretValue>,
}

/// Something of a container that only the operator of a node can allow.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum WantedPermission {
    /// The container is privileged.
    Privileged,
    /// One of its hooks is privileged.
    PrivilegedHook,
    /// It mounts this absolute path of the host.
    HostPath(String),
    /// It has this flag of `docker run`, with this value.
    Parameter(String, String),
}

/// An image that a task will need.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct WantedImage {
    /// Its name.
    pub name: String,
    /// Such as `linux/arm64`. `None` means that of the engine.
    pub platform: Option<String>,
    /// Whether the task pulls it even if the engine has it.
    pub is_forced: bool,
    /// The secret with the login for its registry.
    pub login_secret: Option<String>,
}

/// What a container of a service needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServiceInputs {
    /// The name of its image.
    pub image: String,
    /// The image that this name meant in the release.
    pub restored: Option<RestoredImage>,
    /// The host paths that stand for files in archives.
    pub snapshots: Vec<String>,
}

/// The answer to [`ReleaseInputs`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MissingInputs {
    /// What the agent lacks, in a sentence for each service that it cannot start.
    pub by_service: BTreeMap<String, String>,
}

/// The form in which [`ReleaseInputs`] reach an agent, in the place of a [`crate::projects::Prune`]. An agent of an earlier
/// version reads it as a request for no project, and reports nothing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct InputsCall {
    /// `None` if the call is a `Prune`.
    pub release_inputs: Option<ReleaseInputs>,
}
