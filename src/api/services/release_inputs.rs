//! The inputs that a project's releases need on a host: their images, and the archives that contain their files.
//!
//! The leader tells a project's agents which images its restorable releases use, so that they keep those and free the
//! rest. Before a rollback, it also asks them what they are missing. Before an update stops an instance, it has them
//! fetch the new image and check that they allow the new container.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::kept_container::RestoredImage;
use crate::secrets::SecretValue;

/// A request for an agent to keep the images of a project's releases, and to check that it has what certain services
/// need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReleaseInputs {
    /// The project name.
    pub project: String,
    /// The ids of the images in restorable releases, excluding images that the masters store.
    pub kept_images: BTreeSet<String>,
    /// The inputs that the agent checks, by service.
    pub needed: BTreeMap<String, ServiceInputs>,
    /// The permissions that the agent must grant. A request with permissions or `preloads` asks for nothing else, and
    /// its response has at most one problem, under an empty name.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub permissions: BTreeSet<WantedPermission>,
    /// The images for the agent to load into its container engine.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub preloads: BTreeSet<WantedImage>,
    /// Registry credentials, keyed by a secret name from `preloads` or by an image name from `needed`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub logins: BTreeMap<String, SecretValue>,
}

/// A container feature that a node may refuse.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum WantedPermission {
    /// The container is privileged.
    Privileged,
    /// One of the container's hooks is privileged.
    PrivilegedHook,
    /// The container mounts this absolute host path.
    HostPath(String),
    /// The container has this `docker run` flag and value.
    Parameter(String, String),
    /// The container joins the network with this name and these settings, given as JSON. Docker must be able to create it.
    Network(String, String),
}

/// An image that a task will need.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct WantedImage {
    /// The image name.
    pub name: String,
    /// The platform, such as `linux/arm64`, or `None` for the container engine's platform.
    pub platform: Option<String>,
    /// Whether the task pulls the image even if the container engine already has it.
    pub is_forced: bool,
    /// The secret that contains the registry credentials.
    pub login_secret: Option<String>,
}

/// The inputs that a service's container needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServiceInputs {
    /// The image name.
    pub image: String,
    /// The image that this name referred to in the release.
    pub restored: Option<RestoredImage>,
    /// The host paths that refer to files in archives.
    pub snapshots: Vec<String>,
}

/// The response to [`ReleaseInputs`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MissingInputs {
    /// For each service that the agent cannot start, a message that describes what is missing.
    pub by_service: BTreeMap<String, String>,
}

/// The envelope in which [`ReleaseInputs`] are sent to an agent in place of a [`crate::projects::Prune`]. Older agents
/// interpret it as a request for no project, and report nothing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct InputsCall {
    /// `None` if the call is a `Prune`.
    pub release_inputs: Option<ReleaseInputs>,
}
