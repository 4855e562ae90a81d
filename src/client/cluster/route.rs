//! Encrypted connections to a remote cluster: TLS with the cluster's own CA, and SSH.

use std::io;
use std::sync::Arc;

use mesita_api::interfaces::ByteStream;
use mesita_base::future::BoxFuture;
use mesita_base::text::unhex;
use mesita_crypto::proxy;
use mesita_crypto::tls_client::ServerStream;
#[cfg(feature = "remote")]
use mesita_transport::connect_to_api;
use tokio::net::TcpStream;

use super::ssh::Ssh;
use crate::Dialer;

/// The SHA-256 digest of a CA certificate.
type Digest = [u8; 32];

/// How a client reaches a cluster.
#[derive(Clone, Debug, Default)]
pub(super) enum Route {
    /// Plain HTTP, or whatever the URL of a Marathon says.
    #[default]
    Plain,
    /// Plain HTTP, to the master that a dialer chooses for each connection.
    ChosenMaster(Arc<dyn Dialer>),
    /// TLS, with a certificate from an authority that this machine trusts.
    Tls,
    /// TLS, with the certificate of a master.
    PinnedTls(Arc<PinnedTls>),
    /// Through an SSH server on the machine of a master.
    Ssh(Arc<Ssh>),
}

impl Route {
    /// What opens the connections, unless the HTTP client does.
    pub(super) fn dialer(&self) -> Option<Arc<dyn Dialer>> {
        match self {
            Self::Plain | Self::Tls => None,
            Self::ChosenMaster(dialer) => Some(Arc::clone(dialer)),
            Self::PinnedTls(tls) => Some(Arc::clone(tls) as _),
            Self::Ssh(ssh) => Some(Arc::clone(ssh) as _),
        }
    }
}

/// Connects to a master of the cluster that has a certain authority.
#[derive(Debug)]
pub(super) struct PinnedTls {
    /// `host:port`.
    pub(super) address: String,
    pub(super) authority: Digest,
}

impl Dialer for PinnedTls {
    fn dial(&self) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let direct = || async {
                let stream = TcpStream::connect(&self.address).await?;
                stream.set_nodelay(true)?;
                mesita_os::keep_alive::keep_alive(&stream)?;
                io::Result::<Box<dyn ServerStream>>::Ok(Box::new(stream))
            };
            let url = format!("https://{}", self.address).parse().map_err(io::Error::other)?;
            let stream = proxy::dial(&url, &proxy::configured(), direct).await?;
            connect_to_api(self.authority, Box::new(stream)).await
        })
    }
}

#[cfg(not(feature = "remote"))]
async fn connect_to_api(_: Digest, _: Box<dyn ByteStream>) -> io::Result<Box<dyn ByteStream>> {
    Err(io::Error::other("connecting to a remote cluster requires mesita's `cli` feature"))
}

/// Reads the digest of an authority from its hexadecimal digits.
pub(super) fn parse_authority(text: &str) -> Option<Digest> {
    unhex(&text.to_ascii_lowercase())?.try_into().ok()
}
