//! Settings for all TLS clients, except for connections between nodes.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme,
};

use crate::TlsError;

/// The certificates that a client accepts from a server.
#[derive(Debug)]
pub enum ServerTrust {
    /// Those that one of these authorities has issued for the name of the server.
    Authorities(TrustedCertificates),
    /// All of them.
    AnyCertificate {
        /// Whether the server must prove that it has the key of its certificate.
        checks_key: bool,
    },
}

/// Trusted certificates: those of CAs, and self-signed ones of servers.
#[derive(Clone, Debug)]
pub struct TrustedCertificates {
    anchors: RootCertStore,
    certificates: Vec<CertificateDer<'static>>,
}

impl TrustedCertificates {
    /// Skips the certificates that only other programs can read, which systems also have.
    #[must_use]
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut anchors = RootCertStore::empty();
        anchors.add_parsable_certificates(certificates.iter().cloned());
        Self { anchors, certificates }
    }

    /// Trusts nothing.
    #[must_use]
    pub fn none() -> Self {
        Self::new(Vec::new())
    }

    /// Whether none of the certificates can be used.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.anchors.is_empty()
    }
}

impl ServerTrust {
    /// Settings that only lack the client's own certificate.
    ///
    /// # Errors
    /// The cryptography library supports no safe version of TLS.
    pub fn builder(self) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, TlsError> {
        let failed = |error: Error| TlsError::Handshake(error.to_string());
        let provider = Arc::new(crate::tls_provider::provider().map_err(failed)?);
        let algorithms = provider.signature_verification_algorithms;
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = builder.map_err(failed)?;
        Ok(builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Verifier { trust: self, algorithms })))
    }

    const fn checks_key(&self) -> bool {
        !matches!(self, Self::AnyCertificate { checks_key: false })
    }
}

/// The authorities that this machine trusts, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`.
///
/// # Errors
/// There are none. The text says what to do.
pub fn machine_authorities() -> Result<TrustedCertificates, TlsError> {
    let found = rustls_native_certs::load_native_certs();
    let authorities = TrustedCertificates::new(found.certs);
    if !authorities.is_empty() {
        return Ok(authorities);
    }
    let cause = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
    Err(TlsError::NoAuthorities(cause))
}

#[derive(Debug)]
struct Verifier {
    trust: ServerTrust,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let ServerTrust::Authorities(trusted) = &self.trust else {
            return Ok(ServerCertVerified::assertion());
        };
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &trusted.anchors,
            intermediates,
            now,
            algorithms,
        ) {
            // `openssl req -x509` marks a self-signed certificate as a CA, which webpki rejects for a server after it has
            // checked the dates. OpenSSL and Go accept one that is itself trusted.
            Err(Error::InvalidCertificate(CertificateError::Other(error)))
                if error.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity)
                    && trusted.certificates.iter().any(|one| one == certificate) => {}
            verified => verified?,
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.trust.checks_key() {
            verify_tls12_signature(message, certificate, signature, &self.algorithms)
        } else {
            Ok(HandshakeSignatureValid::assertion())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.trust.checks_key() {
            verify_tls13_signature(message, certificate, signature, &self.algorithms)
        } else {
            Ok(HandshakeSignatureValid::assertion())
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
