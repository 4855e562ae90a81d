//! TLS connections to servers outside the cluster. Their certificates must be issued by a CA that this machine trusts.

use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
pub use tls::{Connector, connect, connector};
use tokio::io::{AsyncRead, AsyncWrite};

/// Probes keep a quiet connection open in NAT routers, and reveal one that a router has dropped.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// A connection to a server, with or without TLS.
pub trait ServerStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ServerStream for T {}

/// Opens the TCP connections below a [`connector`], for URLs of any scheme.
#[must_use]
pub fn tcp() -> HttpConnector {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_keepalive(Some(KEEP_ALIVE_INTERVAL));
    tcp.set_keepalive_interval(Some(KEEP_ALIVE_INTERVAL));
    tcp
}

#[cfg(feature = "tls")]
mod tls {
    use std::sync::Arc;

    use hyper::Uri;
    use rustls::ClientConfig;
    use rustls::pki_types::ServerName;
    use tokio::net::TcpStream;
    use tokio_rustls::TlsConnector;

    use super::ServerStream;
    use crate::TlsError;
    use crate::tls_config::{ServerTrust, TrustedCertificates, machine_authorities};

    /// Connects an HTTP client through `C`, with TLS if the URL begins with `https://`.
    pub type Connector<C> = hyper_rustls::HttpsConnector<C>;

    /// A connector for the server of `url`. Reads the trusted authorities only if that server needs them.
    ///
    /// # Errors
    /// This machine has no trusted authorities. The text says what to do.
    pub fn connector<C>(inner: C, url: &Uri) -> Result<Connector<C>, TlsError> {
        let trusted = if url.scheme_str() == Some("https") {
            machine_authorities()?
        } else {
            TrustedCertificates::none()
        };
        Ok(Connector::from((inner, config(ServerTrust::Authorities(trusted))?)))
    }

    /// Begins TLS for another protocol than HTTP, and checks that the server has a certificate for `host`.
    ///
    /// # Errors
    /// The certificate is not valid, or this machine has no trusted authorities. The text says why.
    pub async fn connect(host: &str, stream: TcpStream) -> Result<Box<dyn ServerStream>, TlsError> {
        connect_trusting(machine_authorities()?, host, stream).await
    }

    pub(super) async fn connect_trusting(
        authorities: TrustedCertificates,
        host: &str,
        stream: TcpStream,
    ) -> Result<Box<dyn ServerStream>, TlsError> {
        let name =
            ServerName::try_from(host.to_owned()).map_err(|error| TlsError::Handshake(error.to_string()))?;
        let config = config(ServerTrust::Authorities(authorities))?;
        let connected = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        Ok(Box::new(connected.map_err(|error| TlsError::Handshake(error.to_string()))?))
    }

    fn config(trust: ServerTrust) -> Result<ClientConfig, TlsError> {
        Ok(trust.builder()?.with_no_client_auth())
    }
}

#[cfg(not(feature = "tls"))]
mod tls {
    use hyper::Uri;
    use tokio::net::TcpStream;

    use super::ServerStream;
    use crate::TlsError;

    /// Connects an HTTP client through `C`.
    pub type Connector<C> = C;

    /// A connector for the server of `url`.
    ///
    /// # Errors
    /// That server needs TLS.
    pub fn connector<C>(inner: C, url: &Uri) -> Result<Connector<C>, TlsError> {
        if url.scheme_str() == Some("https") { Err(TlsError::Unsupported) } else { Ok(inner) }
    }

    /// Refuses to connect.
    ///
    /// # Errors
    /// Always.
    pub async fn connect(_host: &str, _stream: TcpStream) -> Result<Box<dyn ServerStream>, TlsError> {
        Err(TlsError::Unsupported)
    }
}

#[cfg(feature = "tls")]
#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::ServerConfig;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};
    use tokio_rustls::TlsAcceptor;

    use super::tls::connect_trusting;
    use crate::tls_config::TrustedCertificates;

    /// Greets every client over TLS, with a certificate for `marathon.example`. Returns its address and certificate.
    async fn start_server(
        change: impl FnOnce(&mut rcgen::CertificateParams),
    ) -> (String, CertificateDer<'static>) {
        let key = rcgen::KeyPair::generate().expect("a key");
        let mut parameters =
            rcgen::CertificateParams::new(vec!["marathon.example".to_owned()]).expect("a name");
        change(&mut parameters);
        let certificate = parameters.self_signed(&key).expect("a certificate").der().clone();
        let secret = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the default versions")
            .with_no_client_auth()
            .with_single_cert(vec![certificate.clone()], secret)
            .expect("a valid certificate");
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // A client that does not trust the certificate ends the connection.
                if let Ok(mut stream) = acceptor.accept(stream).await {
                    stream.write_all(b"hello").await.expect("written");
                    stream.shutdown().await.expect("closed");
                }
            }
        });
        (address, certificate)
    }

    /// The greeting of a server or the TLS error, for a client that trusts these certificates.
    async fn greeting(address: &str, trusted: &[&CertificateDer<'static>], host: &str) -> String {
        let authorities = TrustedCertificates::new(trusted.iter().copied().cloned().collect());
        let stream = TcpStream::connect(address).await.expect("connected");
        let mut stream = match connect_trusting(authorities, host, stream).await {
            Ok(stream) => stream,
            Err(error) => return error.to_string(),
        };
        let mut text = String::new();
        stream.read_to_string(&mut text).await.expect("readable");
        text
    }

    #[tokio::test]
    async fn only_trusted_certificates_for_the_right_host_are_accepted() {
        for is_ca in [rcgen::IsCa::NoCa, rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained)] {
            let (address, own) = start_server(|parameters| parameters.is_ca = is_ca).await;
            let (_, lookalike) = start_server(|parameters| parameters.is_ca = is_ca).await;
            assert_eq!(greeting(&address, &[&own], "marathon.example").await, "hello");
            let error = greeting(&address, &[&own], "other.example").await;
            assert!(error.contains("not valid for name"), "{error}");
            for trusted in [&[&lookalike][..], &[]] {
                let error = greeting(&address, trusted, "marathon.example").await;
                assert!(error.contains("invalid peer certificate"), "{error}");
            }

            let (address, expired) = start_server(|parameters| {
                parameters.is_ca = is_ca;
                parameters.not_after = rcgen::date_time_ymd(2001, 1, 1);
            })
            .await;
            let error = greeting(&address, &[&expired], "marathon.example").await;
            assert!(error.contains("expired"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_trusted_certificate_must_still_satisfy_its_name_constraints() {
        let (address, own) = start_server(|parameters| {
            let other = rcgen::GeneralSubtree::DnsName("other.example".to_owned());
            parameters.name_constraints = Some(rcgen::NameConstraints {
                permitted_subtrees: vec![other],
                excluded_subtrees: Vec::new(),
            });
        })
        .await;
        let error = greeting(&address, &[&own], "marathon.example").await;
        assert!(error.contains("NameConstraintViolation"), "{error}");
    }
}
