//! Turns errors of the system, and panics, into sentences for the user.

use std::io;
use std::path::Path;

use mesita_api::volume_orders::TransferError;

/// The result of work on a volume.
pub type Result<T> = std::result::Result<T, TransferError>;

/// The error for a file that this machine cannot handle. `verb` says what was tried, such as "read".
pub fn failed(verb: &str, path: &Path, error: impl Into<io::Error>) -> TransferError {
    let error = error.into();
    // A reader or a writer has passed on the error of a connection.
    if let Some(inner) = error.get_ref().and_then(|inner| inner.downcast_ref::<TransferError>()) {
        return inner.clone();
    }
    let remedy = match error.kind() {
        io::ErrorKind::PermissionDenied if mesita_os::users::own().uid != 0 => "; run the node as root",
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "; free some space there",
        _ => "",
    };
    TransferError::lasting(format!("cannot {verb} {}: {error}{remedy}", path.display()))
}

/// Runs blocking work on a thread. Only its meter can cancel it.
///
/// # Errors
/// The work has failed or panicked.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(crashed)
}

/// The outcome of work that has panicked.
pub(crate) fn crashed<T>(error: tokio::task::JoinError) -> Result<T> {
    Err(TransferError::lasting(format!("the work on the files has crashed: {error}")))
}

/// The error for a record that does not belong where it is.
pub(crate) fn unexpected() -> TransferError {
    TransferError::passing("the other node sent unexpected data")
}
