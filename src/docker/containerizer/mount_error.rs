//! Why a container does not get a host path or a volume.

use std::io;
use std::path::{Path, PathBuf};

use mesita_api::config::ENGINE_SOCKETS;

/// What is wrong with a mount.
#[derive(Debug, thiserror::Error)]
pub(super) enum MountError {
    #[error("cannot create {path}: {error}")]
    CreateSource { path: PathBuf, error: io::Error },
    #[error(
        "the engine cannot label {path} for SELinux, because this mount has a colon in a path, or the option \
                     `recursive`; rename it, or label it with chcon"
    )]
    SelinuxLabel { path: String },
    #[error("the volume {inside:?} has two relative paths; one must be absolute")]
    TwoRelativePaths { inside: String },
    #[error("the host path {path:?} of a volume must not contain '..'")]
    PathLeadsUp { path: String },
    #[error("{name:?} is not a valid name of a volume")]
    InvalidVolumeName { name: String },
    #[error("the volume {inside:?} has no source")]
    NoSource { inside: String },
    #[error(
        "the host path of the volume {inside:?} was replaced while the container started; try again, and check who may write to its parent directory"
    )]
    Replaced { inside: String },
    #[error("the path {path} is in a volume that the task may only read")]
    ReadOnlyVolume { path: PathBuf },
    #[error("the path {path} of a volume leads out of {directory}, to {real}")]
    LeadsOut { path: PathBuf, directory: PathBuf, real: PathBuf },
    #[error("the host path {path} cannot be looked up: {error}")]
    Lookup { path: PathBuf, error: io::Error },
    /// `real` is `path` without its links.
    #[error("the host path {path}{} {reason}", link_target(.path, .real))]
    Forbidden { path: PathBuf, real: PathBuf, reason: ForbiddenPath },
}

/// Why no container may mount a host path. Each text continues that path.
#[derive(Debug, thiserror::Error)]
pub(super) enum ForbiddenPath {
    #[error("would give the container control of the engine, and so the whole host; the operator of this node can allow that by adding {} itself to docker.host_paths", ENGINE_SOCKETS[0])]
    EngineSocket,
    #[error("holds the keys of this node")]
    NodeKeys,
    #[error("is not below what this node allows ({allowed}); its operator can add it to docker.host_paths")]
    NotAllowed { allowed: String },
}

fn link_target(path: &Path, real: &Path) -> String {
    if real == path { String::new() } else { format!(", which leads to {},", real.display()) }
}
