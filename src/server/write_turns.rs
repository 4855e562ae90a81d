//! Lets connections take turns for long writes, so that one processor stays free for short requests while many clients
//! read large documents.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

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
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, bytes: usize) -> Poll<Option<OwnedSemaphorePermit>> {
        if bytes < LONG_WRITE_BYTES {
            self.waiting = None;
            return Poll::Ready(None);
        }
        let waiting = self.waiting.get_or_insert_with(|| {
            let turns = Arc::clone(&self.turns);
            Box::pin(async move {
                let turn = turns.acquire_owned().await.ok();
                // The runtime looks for new requests now. Otherwise it would do that only after dozens of turns.
                tokio::task::yield_now().await;
                turn
            })
        });
        let turn = ready!(waiting.as_mut().poll(cx));
        self.waiting = None;
        Poll::Ready(turn)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    /// Tries twice, because a connection yields once when it gets its turn.
    fn try_write(turns: &mut WriteTurns, bytes: usize) -> Poll<Option<OwnedSemaphorePermit>> {
        let cx = &mut Context::from_waker(Waker::noop());
        match turns.poll(cx, bytes) {
            Poll::Pending => turns.poll(cx, bytes),
            ready => ready,
        }
    }

    #[test]
    fn only_long_writes_wait_and_a_closed_connection_loses_its_place() {
        let mut first = WriteTurns::new(1);
        let [mut closed, mut next, mut short] = [(); 3].map(|()| first.clone());
        let turn = try_write(&mut first, LONG_WRITE_BYTES);
        assert!(turn.is_ready());
        assert!(try_write(&mut closed, LONG_WRITE_BYTES).is_pending());
        assert!(try_write(&mut next, LONG_WRITE_BYTES).is_pending());
        assert!(try_write(&mut short, LONG_WRITE_BYTES - 1).is_ready());
        drop((turn, closed));
        assert!(try_write(&mut first, LONG_WRITE_BYTES).is_pending(), "the one that has waited comes first");
        assert!(try_write(&mut next, LONG_WRITE_BYTES).is_ready());
    }
}
