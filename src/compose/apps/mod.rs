//! Turns a compose project into apps for the service framework, one per service.
//!
//! [`apps`] maps a [`Project`] in these steps:
//!
//! 1. `networks::LinkNames::of` finds the aliases that services give each other with `links`.
//! 2. `service::app` collects the parts of each app in a `Draft`: most keys become typed `docker run` flags, which each
//!    submodule adds with `Draft::add`.
//! 3. `Draft::finish` validates the app as the master does, so that no invalid app leaves this module.
//!
//! Anything that an app cannot express becomes a [`Problem`] or a [`Warning`] that points to the key in the file. An
//! unchanged service always maps to the same app. For that reason, keys that older versions accepted but ignored go
//! into its [`extras()`].
//!
//! If the services run on nodes, `shipment` decides how the nodes get this machine's images and files.
//!
//! This module accesses neither the disk nor Docker. The caller inspects the images ([`ImageFacts`]), checks the
//! [`Requirement`]s, and writes the files ([`FileToWrite`]) before it submits the apps. The caller also pulls and
//! builds images: rebuilding an image does not change its app.

mod draft;
mod extras;
mod health;
mod image;
mod ingress;
#[cfg(test)]
mod ingress_tests;
mod mounts;
mod names;
mod networks;
mod ports;
mod program;
#[cfg(test)]
mod replicas_tests;
mod resources;
mod rollout;
mod security;
mod service;
mod shipment;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

pub use extras::extras;
pub use image::ImageFacts;
pub use ingress::routed_port;
use mesita_api::marathon::App;
pub use mounts::is_anonymous_volume_name;
pub use names::{app_id, image_name};
pub use shipment::{HostPathKind, SharedMount, shared_mount, take_secrets_from_store, unpublished_images};

use self::draft::{Context, Draft, Findings, Place};
use self::networks::LinkNames;
use crate::reader::not_honoured::REFUSED_SERVICE_KEYS;
use crate::reader::{Position, Problem, ProblemKind, Project, Warning};

/// What the caller decides about the apps.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Folder for files that containers of this project mount. It must be absolute, and only its owner may read it.
    pub state_directory: PathBuf,
}

/// The apps of a project, and what they need.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Mapped {
    /// The apps, in the order of the names of their services.
    pub apps: Vec<App>,
    /// Files that must be written before the apps start.
    pub files: Vec<FileToWrite>,
    /// What must exist before the apps start. The engine would create some of it, empty.
    pub requirements: Vec<Requirement>,
    /// Volumes of the engine to which the project gives no name, for the first instance of each app. Further instances
    /// have volumes with a number after this name. They keep their data when an app is updated. As docker
    /// compose does not find them again after `down`, that command should remove them.
    pub unnamed_volumes: Vec<String>,
    /// What works differently than the user may expect.
    pub warnings: Vec<Warning>,
}

/// A secret or config that a container mounts, and that is not a file of the user.
#[derive(Clone, PartialEq, Eq)]
pub struct FileToWrite {
    /// Where it belongs, below [`Options::state_directory`].
    pub path: PathBuf,
    /// Its content.
    pub content: String,
    /// Its permissions, such as `0o444`.
    pub mode: u32,
    /// The id of its owner. None for the user who writes it.
    pub uid: Option<u32>,
    /// The id of its group. None for that of the user who writes it.
    pub gid: Option<u32>,
}

/// Does not show the content, which may be a password.
impl fmt::Debug for FileToWrite {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, content, mode, uid, gid } = self;
        write!(formatter, "{path:?} ({} bytes, mode {mode:o}, owner {uid:?}:{gid:?})", content.len())
    }
}

/// Something outside of the project that a service needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requirement {
    /// Where the file asks for it.
    pub position: Position,
    /// Path in the document, such as `services.web.volumes`.
    pub path: String,
    /// What it is.
    pub thing: RequiredThing,
}

/// What must exist outside of a project.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequiredThing {
    /// A file or folder of the host.
    HostPath(PathBuf),
    /// A volume of the engine.
    Volume(String),
    /// A network of the engine.
    Network(String),
}

/// Checks that each service is only a container. Others have no image to pull.
///
/// # Errors
/// A service has a provider, or uses a model.
pub fn check_services(project: &Project) -> Result<(), Vec<Problem>> {
    let mut findings = Findings::default();
    for (name, service) in &project.services {
        for (key, reason) in
            REFUSED_SERVICE_KEYS.into_iter().filter(|(key, _)| service.position_of(key).is_some())
        {
            let kind = ProblemKind::Unsupported { what: "this key".to_owned(), reason };
            findings.refuse(Place::of_key(name, service, key), kind);
        }
    }
    findings.finish(Vec::new()).map(drop)
}

/// Maps the services of a project to apps. `images` describes the image of each service; one
/// that it does not have is taken as unknown.
///
/// # Errors
/// A service cannot run as an app. The result has all problems, in the order of the files.
pub fn apps(
    project: &Project,
    images: &BTreeMap<String, ImageFacts>,
    options: &Options,
) -> Result<Mapped, Vec<Problem>> {
    check_services(project)?;
    let mut findings = Findings::default();
    let links = LinkNames::of(project, &mut findings);
    let context = Context { project, images, options, links };
    let mut services: BTreeMap<String, &str> = BTreeMap::new();
    let mut apps = Vec::new();
    for (name, service) in &project.services {
        let app_id = app_id(&project.name, name);
        let mut draft = Draft::new(&context, name, service, &mut findings);
        if let Some(other) = services.insert(app_id.clone(), name) {
            let kind = ProblemKind::SameApp { other: other.to_owned(), app_id };
            draft.refuse(draft.key(""), kind);
        }
        apps.extend(service::app(draft));
    }
    findings.finish(apps)
}
