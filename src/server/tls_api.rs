//! A listener for remote clients: it accepts only TLS, and serves only callers with a token.

use std::io;
use std::path::Path;
use std::sync::Arc;

use axum::Router;
use axum::middleware::from_fn_with_state;
use mesita_api::interfaces::ByteStream;
use mesita_base::future::BoxFuture;
use mesita_base::spawn::Shutdown;
use mesita_os::host;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::access::{self, Access, Caller, TokenCheck};
use super::guard;
use super::serve::{Limits, accept};

/// The server's side of TLS.
pub trait TlsAcceptor: Send + Sync {
    /// Answers the handshake on a new connection.
    fn accept(&self, stream: Box<dyn ByteStream>) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>>;
}

/// Requires tokens also in a cluster whose listeners on loopback do not.
struct RequiredTokens(Arc<dyn TokenCheck>);

impl TokenCheck for RequiredTokens {
    fn is_required(&self) -> bool {
        true
    }

    fn find(&self, name: Option<&str>, token: &str) -> Option<Caller> {
        self.0.find(name, token)
    }

    fn for_project(&self, caller: Caller, project: &str) -> Caller {
        self.0.for_project(caller, project)
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.0.changes()
    }

    fn own_file(&self) -> &Path {
        self.0.own_file()
    }
}

/// Serves `router` until the shutdown. Unlike [`serve`](super::serve()), it exchanges secrets with other machines.
pub async fn serve_with_tls(
    listener: TcpListener,
    router: Router,
    hostnames: Vec<String>,
    acceptor: Arc<dyn TlsAcceptor>,
    tokens: Arc<dyn TokenCheck>,
    shutdown: Shutdown,
) {
    let access = Access::Tokens(Arc::new(RequiredTokens(tokens)));
    let router = router
        .layer(from_fn_with_state(access.clone(), access::check))
        .layer(from_fn_with_state(guard::Hosts::new(&hostnames, host::name()), guard::check));
    accept(listener, router, Limits::default(), &access, Some(acceptor), shutdown).await;
}

#[cfg(test)]
mod tests {
    use mesita_base::spawn::BackgroundJobs;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;

    /// A cluster from before tokens. It also stands for the handshake, which is not under test.
    struct OpenCluster;

    impl TokenCheck for OpenCluster {
        fn is_required(&self) -> bool {
            false
        }

        fn find(&self, _: Option<&str>, token: &str) -> Option<Caller> {
            (token == "known").then(Caller::anybody)
        }

        fn for_project(&self, caller: Caller, _: &str) -> Caller {
            caller
        }

        fn changes(&self) -> watch::Receiver<()> {
            watch::channel(()).1
        }

        fn own_file(&self) -> &Path {
            Path::new("api-token")
        }
    }

    impl TlsAcceptor for OpenCluster {
        fn accept(&self, stream: Box<dyn ByteStream>) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
            Box::pin(std::future::ready(Ok(stream)))
        }
    }

    #[tokio::test]
    async fn even_an_open_cluster_asks_other_machines_for_a_token() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let ((jobs, _), cluster) = (BackgroundJobs::new(), Arc::new(OpenCluster));
        let router = Router::new().route("/state", axum::routing::get(|| async { "state" }));
        tokio::spawn(serve_with_tls(listener, router, Vec::new(), cluster.clone(), cluster, jobs.shutdown()));
        for (header, status) in [("", "401"), ("Authorization: Bearer known\r\n", "200")] {
            let (mut stream, mut answer) = (TcpStream::connect(address).await.expect("open"), String::new());
            let request =
                format!("GET /state HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{header}\r\n");
            stream.write_all(request.as_bytes()).await.expect("written");
            stream.read_to_string(&mut answer).await.expect("an answer");
            assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{answer}");
        }
    }
}
