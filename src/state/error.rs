//! The error for stored bytes that cannot be decoded.

/// Why stored bytes are neither a command nor a state of the service framework.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not the protobuf message.
    #[error(transparent)]
    Malformed(#[from] prost::DecodeError),
    /// Only a later version of mesita knows the command.
    #[error("the service command was written by a newer version of mesita")]
    LaterVersion,
    /// A part of the message is missing or not valid.
    #[error("{0}")]
    Content(String),
}

impl DecodeError {
    pub(crate) fn of_previews(error: serde_json::Error) -> Self {
        Self::Content(format!("invalid record of previews: {error}"))
    }
}
