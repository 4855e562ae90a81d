//! Opens an HTTP client's connections, either over TCP to the host in the URL or through a dialer that the caller
//! provides.

use std::error::Error;
use std::fmt::Debug;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use hyper::Uri;
use hyper_util::rt::TokioIo;
use mesita_api::interfaces::ByteStream;
use mesita_base::future::BoxFuture;
use mesita_crypto::proxy::Outbound;
use mesita_crypto::tls_client::ServerStream;
use tower_service::Service;

/// Opens connections to one server, for example through SSH.
pub trait Dialer: Debug + Send + Sync {
    /// Opens another connection, on which the client speaks HTTP.
    fn dial(&self) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>>;
}

/// The source of a client's connections.
#[derive(Clone, Debug)]
pub(super) enum Connector {
    Tcp(Outbound),
    Dialer(Arc<dyn Dialer>),
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn ServerStream>>;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let stream: Box<dyn ServerStream> = match connector {
                Self::Tcp(mut tcp) => tcp.call(url).await?.into_inner(),
                Self::Dialer(dialer) => Box::new(dialer.dial().await?),
            };
            Ok(TokioIo::new(stream))
        })
    }
}
