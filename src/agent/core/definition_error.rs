//! Why this agent cannot provide the container that a task, an executor or an operator defines.

use mesita_api::resources::ResourceError;

use super::container::RlimitError;
use super::volumes::VolumeError;

/// What is wrong with the definition of a container. Each text names the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum DefinitionError {
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Rlimit(#[from] RlimitError),
    #[error(transparent)]
    Resources(#[from] ResourceError),
    #[error("the container has no image")]
    NoImage,
    #[error("images of type APPC are not supported: use an image of type DOCKER")]
    AppcImage,
    #[error("the agent cannot look up the login for the registry: send the secret as a VALUE")]
    LoginByReference,
    #[error("'rlimit_info' needs a DOCKER container: use its parameter 'ulimit'")]
    RlimitsWithImage,
    #[error("a container that joins several networks must name each of them")]
    UnnamedNetwork,
    #[error("'linux_info.{name}' needs a DOCKER container: use its parameters")]
    IsolationWithImage { name: &'static str },
    #[error("the volume {path:?} has a source that is not supported: use a host path or a Docker volume")]
    UnsupportedVolumeSource { path: String },
    #[error("only tasks can have secrets: write the value to the container's input")]
    SecretsWithoutTask,
    #[error(
        "a process without an image cannot run in a Docker container: use LAUNCH_NESTED_CONTAINER_SESSION, or give the new container an image"
    )]
    ProcessInDockerContainer,
    #[error("Expecting 'command.value' to be present: the container has no image")]
    NoCommand,
    #[error("the resources of a container must be neither reserved nor revocable")]
    ReservedResources,
    #[error("a session runs in the container of its parent: leave out the image")]
    SessionWithImage,
    #[error("Expecting 'launch_nested_container_session.command.value' to be present")]
    SessionWithoutCommand,
    #[error("a session cannot fetch files: leave out 'command.uris'")]
    SessionWithUris,
    #[error("a process without an image cannot have '{name}': give the container an image, or leave it out")]
    NeedsImage { name: String },
}
