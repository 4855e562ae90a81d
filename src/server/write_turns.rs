//! Lets connections take turns for long writes, so that one processor stays free for short requests while many clients
//! read large documents.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::base::future::BoxFuture;

/// A write needs a turn from this many bytes on.
const LONG_WRITE_BYTES: usize = 32 * 1024;

/// The turns of one listener. Each connection has a clone.
pub(super) struct WriteTurns {
    turns: Arc<Semaphore>,
    /// The place of this connection in the queue. It gives no turn if the semaphore is closed, which never happens.
    waiting: Option<BoxFuture<'static, Option<OwnedSemaphorePermit>>>,
}

impl Clone for WriteTurns {
    fn clone(&self) -> Self {
        Self { turns: Arc::clone(&self.turns), waiting: None }
    }
}

impl WriteTurns {
    /// Allows this many long writes at a time.
    pub(super) fn new(count: usize) -> Self {
        Self { turns: Arc::new(Semaphore::new(count)), waiting: None }
    }

    /// Waits until the connection may write this many bytes. Hold the result during one attempt, which never blocks: so a
    /// client that reads slowly delays no other.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        stream: &TcpStream,
        bytes: usize,
    ) -> Poll<Option<OwnedSemaphorePermit>> {
        // Connections with full sockets must not queue: they would wake each other for ever.
        if bytes < LONG_WRITE_BYTES || stream.poll_write_ready(cx).is_pending() {
            self.waiting = None;
            return Poll::Ready(None);
        }
        let waiting = self.waiting.get_or_insert_with(|| {
            let turns = Arc::clone(&self.turns);
            Box::pin(async move { turns.acquire_owned().await.ok() })
        });
        let turn = ready!(waiting.as_mut().poll(cx));
        self.waiting = None;
        Poll::Ready(turn)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn only_long_writes_to_sockets_with_room_wait_and_a_closed_connection_loses_its_place() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let stream = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
        stream.writable().await.expect("room");
        let poll = |turns: &mut WriteTurns, bytes| {
            turns.poll(&mut Context::from_waker(Waker::noop()), &stream, bytes)
        };
        let mut first = WriteTurns::new(1);
        let [mut closed, mut next, mut short] = [(); 3].map(|()| first.clone());
        let turn = poll(&mut first, LONG_WRITE_BYTES);
        assert!(turn.is_ready());
        assert!(poll(&mut closed, LONG_WRITE_BYTES).is_pending());
        assert!(poll(&mut next, LONG_WRITE_BYTES).is_pending());
        assert!(poll(&mut short, LONG_WRITE_BYTES - 1).is_ready());
        drop((turn, closed));
        assert!(poll(&mut first, LONG_WRITE_BYTES).is_pending(), "the one that has waited comes first");
        let turn = poll(&mut next, LONG_WRITE_BYTES);
        assert!(turn.is_ready());
        while stream.try_write(&[0; 8_192]).is_ok() {}
        assert!(matches!(poll(&mut first, LONG_WRITE_BYTES), Poll::Ready(None)), "the socket is full");
    }
}
