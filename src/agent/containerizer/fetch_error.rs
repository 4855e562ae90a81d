//! Why a file of a task's `uris` does not arrive in its sandbox.

use std::io;
use std::path::PathBuf;

use super::download::DownloadError;

/// Why a fetch has failed. Each text continues "Failed to fetch URI: ".
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error(transparent)]
    Download(#[from] DownloadError),
    #[error(transparent)]
    Sandbox(#[from] io::Error),
    /// `mesita_api::fetch::source` has refused the URI, with this text.
    #[error("{0}")]
    InvalidUri(String),
    #[error("it cannot be unpacked: {error}")]
    Unpack { error: io::Error },
    #[error("{path}: {error}")]
    LocalFile { path: PathBuf, error: io::Error },
    #[error("the cache in {directory}: {error}")]
    Cache { directory: PathBuf, error: io::Error },
}
