//! Reads the TLS settings for a Docker daemon from the files that the `docker` command uses.

use std::path::{Path, PathBuf};

use mesita_crypto::TlsError;
use mesita_crypto::tls_config::{ServerTrust, TrustedCertificates, machine_authorities};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::endpoint::{TlsFiles, Trust};

/// Why the files for TLS cannot be used. No variant has a source: `dial::cause` would drop the name of the file.
#[derive(Debug, thiserror::Error)]
pub(super) enum TlsFilesError {
    #[error(transparent)]
    Settings(#[from] TlsError),
    #[error("{file}: {error}")]
    InvalidKey { file: PathBuf, error: rustls::Error },
    #[error("{file} does not contain a certificate")]
    NoCertificate { file: PathBuf },
    #[error("{file}: {error}")]
    Unreadable { file: PathBuf, error: rustls::pki_types::pem::Error },
}

/// Reads the files.
///
/// # Errors
/// A file is missing or not valid. The text names it.
pub(super) fn client_config(files: &TlsFiles) -> Result<ClientConfig, TlsFilesError> {
    let trust = match files.trust {
        Trust::Authority => {
            ServerTrust::Authorities(TrustedCertificates::new(certificates(&files.folder.join("ca.pem"))?))
        }
        Trust::Machine => {
            ServerTrust::Authorities(machine_authorities().unwrap_or_else(|_| TrustedCertificates::none()))
        }
        Trust::Any => ServerTrust::AnyCertificate { checks_key: true },
    };
    let builder = trust.builder()?;
    let (certificate, key) = (files.folder.join("cert.pem"), files.folder.join("key.pem"));
    if !certificate.exists() {
        return Ok(builder.with_no_client_auth());
    }

    let secret = PrivateKeyDer::from_pem_file(&key)
        .map_err(|error| TlsFilesError::Unreadable { file: key.clone(), error })?;
    builder
        .with_client_auth_cert(certificates(&certificate)?, secret)
        .map_err(|error| TlsFilesError::InvalidKey { file: key, error })
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsFilesError> {
    match CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Ok(found) if found.is_empty() => Err(TlsFilesError::NoCertificate { file: file.to_owned() }),
        found => found.map_err(|error| TlsFilesError::Unreadable { file: file.to_owned(), error }),
    }
}
