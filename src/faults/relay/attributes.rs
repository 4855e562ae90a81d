//! Reads and sets the extended attributes and ACLs in volumes, which Docker's archive API omits.
//!
//! A relay does this, because the user may have no access to the volumes' files, and the project's images may have no
//! tools. The saved form is the sequence of `protocol` frames that sets the attributes again.

use std::collections::HashMap;

use bollard::Docker;

use super::{RelayError, RelayLauncher};

/// The volumes whose attributes are read or set. No other container may write to them in the meantime.
pub struct VolumeAttributes {
    launcher: RelayLauncher,
    volumes: Vec<String>,
}

/// Why attributes cannot be read or set.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct AttributeError(String);

impl From<RelayError> for AttributeError {
    fn from(error: RelayError) -> Self {
        Self(match error {
            RelayError::UnsupportedBuild => "this requires mesita for Linux on x86-64 or arm64".to_owned(),
            RelayError::OtherArchitecture { own, engine } => {
                format!("this requires Docker to run on {own}, like mesita, but it runs on {engine}")
            }
            RelayError::Engine(reason) | RelayError::Start { reason, .. } => reason.to_string(),
            RelayError::Kernel { action, errno } => {
                format!("the helper container cannot {action}: {}", std::io::Error::from_raw_os_error(errno))
            }
            RelayError::Ended => "the helper container exited unexpectedly".to_owned(),
            RelayError::Silent => "the helper container is not responding".to_owned(),
        })
    }
}

impl VolumeAttributes {
    /// The helper container gets `labels`, so that the caller can remove it after a cancellation.
    #[must_use]
    pub fn new(client: Docker, labels: HashMap<String, String>, volumes: Vec<String>) -> Self {
        Self { launcher: RelayLauncher::new(client, labels), volumes }
    }

    /// Returns the attributes of all files, in the form that [`Self::set`] takes. It is empty if there are none.
    ///
    /// # Errors
    /// The helper container cannot run, or cannot read a file.
    pub async fn read(mut self) -> Result<Vec<u8>, AttributeError> {
        self.launcher.ensure_image().await?;
        let mut relay = self.launcher.start_for_attributes(&self.volumes).await?;
        let saved = relay.list_attributes().await;
        self.launcher.end(relay);
        self.launcher.wait_for_removals().await;
        Ok(saved?)
    }

    /// Sets the attributes that [`Self::read`] has returned.
    ///
    /// # Errors
    /// The helper container cannot run, or the file system rejects an attribute.
    pub async fn set(mut self, saved: &[u8]) -> Result<(), AttributeError> {
        self.launcher.ensure_image().await?;
        let mut relay = self.launcher.start_for_attributes(&self.volumes).await?;
        let outcome = relay.set_attributes(saved).await;
        self.launcher.end(relay);
        self.launcher.wait_for_removals().await;
        Ok(outcome?)
    }
}
