//! Why a request to the engine has failed.

use mesita_agent::containerizer::ContainerError;
use mesita_agent::core::container::LaunchFailure;

use super::explain;

/// Why a request to the engine has failed. The texts are parts of sentences for users.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EngineError {
    /// No engine answers, or the settings that lead to it are wrong. The text says what to do.
    #[error("{0}")]
    Unreachable(String),
    /// The engine has refused the request, or has not completed it.
    #[error("{0}")]
    Request(String),
    /// An archive on its way to or from the engine cannot be written or read.
    #[error("{0}")]
    Archive(String),
    /// A container is to run as a user that its image does not have.
    #[error("the image has no user {0:?}")]
    UnknownUser(String),
    /// A container is to run in a group that its image does not have.
    #[error("the image has no group {0:?}")]
    UnknownGroup(String),
}

impl From<bollard::errors::Error> for EngineError {
    fn from(error: bollard::errors::Error) -> Self {
        Self::Request(explain(&error))
    }
}

impl From<EngineError> for ContainerError {
    fn from(error: EngineError) -> Self {
        Self::Engine(error.to_string())
    }
}

impl From<EngineError> for LaunchFailure {
    fn from(error: EngineError) -> Self {
        Self::Prepare(error.to_string())
    }
}

/// For callers that make the error part of a longer message.
impl From<EngineError> for String {
    fn from(error: EngineError) -> Self {
        error.to_string()
    }
}
