//! The typed model of a compose project. Everything is resolved: files are merged, variables are substituted, and paths
//! are absolute.

mod build;
mod deploy;
mod ingress;
mod mount;
mod network;
mod preview;
mod resources;
mod service;

use std::collections::BTreeMap;
use std::path::PathBuf;

pub use build::{BaseService, Build, BuildContext, BuildSecret, Dockerfile, NamedContext};
pub use deploy::Rollout;
pub use ingress::IngressRule;
pub use mesita_api::docker::{Propagation, Recursion};
use mesita_api::task_labels::AddressRange;
pub use mesita_api::task_labels::SelinuxLabel;
pub(in crate::reader) use mount::FolderBackups;
pub use mount::{BindMount, FileMount, FolderRules, Mount, MountSource, VolumesFrom};
pub use network::{ExposedPort, HostPort, Link, NetworkMode, Networking, Port, Protocol, ServiceNetwork};
pub use preview::{Inherited, PreviewSettings};
pub use resources::{Device, DeviceCount, DeviceRequest, Resources, Security, SharedNamespace, Ulimit};
pub(in crate::reader) use service::KeyPositions;
pub use service::{
    Condition, Dependency, HealthTest, Healthcheck, OneOffNames, Process, PullPolicy, Restart, Service,
    WatchAction, WatchRule,
};

use super::problem::Position;

/// A project: what one or more compose files describe together.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Project {
    /// Name: lower-case letters, digits, `-` and `_`.
    pub name: String,
    /// The project's folder, at which relative paths start.
    pub folder: PathBuf,
    /// The services that run with the active profiles.
    pub services: BTreeMap<String, Service>,
    /// The services that no active profile enables. References in them are not checked.
    pub disabled_services: BTreeMap<String, Service>,
    /// Networks that the file defines, and `default` if a service uses it.
    pub networks: BTreeMap<String, Network>,
    /// Named volumes.
    pub volumes: BTreeMap<String, Volume>,
    /// Secrets whose content is known.
    pub secrets: BTreeMap<String, Secret>,
    /// Configs whose content is known.
    pub configs: BTreeMap<String, Config>,
    /// How it is copied for a branch or a pull request.
    pub preview: Option<PreviewSettings>,
    /// Whether a test has replaced the bind mounts that contain data.
    pub has_isolated_folders: bool,
}

impl Project {
    /// A service, whether it is enabled or not. An enabled one can use the container of one that a command leaves alone.
    #[must_use]
    pub fn any_service(&self, name: &str) -> Option<&Service> {
        self.services.get(name).or_else(|| self.disabled_services.get(name))
    }

    /// Whether a name is that of an enabled service, or of a further replica that `scale` may have given to one.
    #[must_use]
    pub fn enables(&self, name: &str) -> bool {
        if self.any_service(name).is_some() {
            return self.services.contains_key(name);
        }
        mesita_api::replicas::split_name(name)
            .is_some_and(|(set, _)| self.services.values().any(|service| service.is_replica_of(set)))
    }
}

/// A network of the engine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Network {
    /// Where it is defined. None for the implicit `default`.
    pub position: Option<Position>,
    /// Name in the engine, such as `notes_default`.
    pub name: String,
    /// Whether it must exist already. Then everything below is empty.
    pub is_external: bool,
    /// Driver; None for the engine's default.
    pub driver: Option<String>,
    /// Options of the driver.
    pub driver_options: BTreeMap<String, String>,
    /// Whether its containers cannot reach other networks.
    pub is_internal: bool,
    /// Labels of the network.
    pub labels: BTreeMap<String, String>,
    /// Addresses of the containers: at most one range for IPv4, and one for IPv6. Empty to let the engine choose.
    pub ranges: Vec<AddressRange>,
    /// Whether containers also get IPv6 addresses.
    pub has_ipv6: bool,
    /// Whether containers get no IPv4 addresses.
    pub lacks_ipv4: bool,
    /// The driver that assigns the addresses; None for that of the engine.
    pub ipam_driver: Option<String>,
    /// Options of that driver.
    pub ipam_options: BTreeMap<String, String>,
}

/// A named volume of the engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// Where it is defined.
    pub position: Position,
    /// Name in the engine, such as `notes_pgdata`.
    pub name: String,
    /// Its schedules of backups, without its name.
    pub backups: Vec<mesita_api::dumps::DeclaredBackup>,
    /// Whether it must exist already. Then everything below is empty.
    pub is_external: bool,
    /// Driver; None for the engine's default.
    pub driver: Option<String>,
    /// Options of the driver.
    pub driver_options: BTreeMap<String, String>,
    /// Labels of the volume.
    pub labels: BTreeMap<String, String>,
}

impl Volume {
    /// The host folder that has the volume's data, if its options bind it to one.
    #[must_use]
    pub fn bound_folder(&self) -> Option<&std::path::Path> {
        mesita_api::docker::bound_folder(&self.driver_options)
    }
}

/// A secret that services can mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Secret {
    /// Where it is defined.
    pub position: Position,
    /// The secret itself.
    pub content: FileContent,
}

/// A configuration file that services can mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Where it is defined.
    pub position: Position,
    /// Content of the file.
    pub content: FileContent,
}

/// Where the content of a secret or config comes from.
#[derive(Clone, PartialEq, Eq)]
pub enum FileContent {
    /// A file on this machine.
    File(PathBuf),
    /// Text from the compose file or from an environment variable.
    Text(String),
    /// A secret in the store of the cluster, by its name there.
    Stored(String),
}

/// Does not show the text, which may be a password.
impl std::fmt::Debug for FileContent {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File(path) => write!(formatter, "File({path:?})"),
            Self::Text(text) => write!(formatter, "Text({} bytes)", text.len()),
            Self::Stored(name) => write!(formatter, "Stored({name:?})"),
        }
    }
}
