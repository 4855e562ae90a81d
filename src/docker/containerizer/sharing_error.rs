//! Why a container cannot share the network, a namespace or the volumes of another one.

use tokio::task::JoinError;

use super::holder_image::HolderImageError;
use super::run_error::RunError;
use crate::engine::EngineError;

/// Why a container cannot use a part of another container.
#[derive(Debug, thiserror::Error)]
pub(super) enum SharingError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Image(#[from] HolderImageError),
    #[error(transparent)]
    Aborted(#[from] JoinError),
    #[error(
        "the container uses the {what} of the service {service:?}, of which no container runs on this machine"
    )]
    ServiceNotRunning { what: String, service: String },
    #[error("the container uses the network of {name}, so it can have no networks or ports of its own")]
    OwnNetworkSettings { name: String },
    #[error("cannot share {shared} with service {service}: container missing on this machine")]
    ContainerMissing { shared: String, service: String },
    #[error("Failed to start the network of the task group: {problem}")]
    HolderStart { problem: Box<RunError> },
    #[error(
        "the tasks of a group share one network, and {what}; describe the network equally in all tasks of the group"
    )]
    GroupMismatch { what: NetworkMismatch },
}

/// How the network of a task group differs from what one of its tasks asks for.
#[derive(Debug, thiserror::Error)]
pub(super) enum NetworkMismatch {
    #[error("it has not joined {network:?}")]
    NotJoined { network: String },
    #[error("it does not publish the container port {port} in this way")]
    Port { port: String },
    #[error("their host name is not {other:?}")]
    Hostname { other: String },
}
