//! Lets a listener tell clients that the process has run out of file descriptors. Without a response, they would wait
//! until their timeout, and report that no server is running.

use std::fs::File;
use std::io;
use std::time::Duration;

use futures_util::FutureExt as _;
use mesita_base::exhaustion::Exhaustion;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy, sink};
use tokio::net::{TcpListener, TcpStream};

/// Maximum time for one response. The listener accepts no other connection meanwhile.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A descriptor that is closed to make room for one connection.
pub(super) struct SpareDescriptor(Option<File>);

impl SpareDescriptor {
    pub(super) fn new() -> Self {
        // If this fails, the next rejection tries again.
        Self(File::open("/dev/null").ok())
    }

    /// Rejects the next waiting client with a response that names the cause.
    pub(super) async fn reject_next(&mut self, listener: &TcpListener, cause: Exhaustion) {
        self.0 = None;
        if let Some(Ok((stream, _))) = listener.accept().now_or_never() {
            let sent = tokio::time::timeout(RESPONSE_TIMEOUT, respond(stream, cause)).await;
            tracing::debug!(?sent, "rejected a connection");
        }
        *self = Self::new();
    }
}

async fn respond(mut stream: TcpStream, cause: Exhaustion) -> io::Result<()> {
    let text = format!("the mesita node {cause}");
    let head = "HTTP/1.1 500 Internal Server Error\r\nconnection: close\r\ncontent-type: text/plain";
    // A client rejects a response that arrives before it has sent its request. `readable` would not do: it can return
    // without any data.
    stream.read_u8().await?;
    stream.write_all(format!("{head}\r\ncontent-length: {}\r\n\r\n{text}", text.len()).as_bytes()).await?;
    stream.shutdown().await?;
    // Closing with unread data would reset the connection, and the client could lose the response.
    copy(&mut stream, &mut sink()).await.map(drop)
}
