//! The TLS settings for an engine, from the files that the `docker` command uses.

use std::path::Path;

use mesita_crypto::tls_config::{ServerTrust, authorities, machine_authorities};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

use super::endpoint::{TlsFiles, Trust};

/// Reads the files.
///
/// # Errors
/// A file is missing or not valid. The text names it.
pub(super) fn client_config(files: &TlsFiles) -> Result<ClientConfig, String> {
    let trust = match files.trust {
        Trust::Authority => {
            ServerTrust::Authorities(authorities(certificates(&files.folder.join("ca.pem"))?))
        }
        Trust::Machine => {
            ServerTrust::Authorities(machine_authorities().unwrap_or_else(|_| RootCertStore::empty()))
        }
        Trust::Any => ServerTrust::AnyCertificate { checks_key: true },
    };
    let builder = trust.builder().map_err(|error| error.to_string())?;
    let (certificate, key) = (files.folder.join("cert.pem"), files.folder.join("key.pem"));
    if !certificate.exists() {
        return Ok(builder.with_no_client_auth());
    }
    let invalid = |error: &dyn std::fmt::Display| format!("{}: {error}", key.display());
    let secret = PrivateKeyDer::from_pem_file(&key).map_err(|error| invalid(&error))?;
    builder.with_client_auth_cert(certificates(&certificate)?, secret).map_err(|error| invalid(&error))
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    match CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Ok(found) if found.is_empty() => Err(format!("{} has no certificate", file.display())),
        found => found.map_err(|error| format!("{}: {error}", file.display())),
    }
}
