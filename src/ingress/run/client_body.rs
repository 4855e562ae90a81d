//! The body of a client's request, which is read on for a while if the response does not need it.
//!
//! Dropping an unfinished body resets its stream or closes its connection. A client that is still sending then often
//! reports a broken connection instead of the response. nginx has `lingering_close` for the same reason.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::{self, HeaderMap};
use tokio::runtime::Handle;

/// How long the rest of an unneeded body is read and discarded.
const LINGER_TIME: Duration = Duration::from_secs(2);

pub(super) struct ClientBody {
    /// `None` after its end.
    rest: Option<Incoming>,
    /// Whether the client sends nothing until it gets `100 Continue`, which the first read triggers.
    awaits_continue: bool,
}

impl ClientBody {
    pub(super) fn new(body: Incoming, headers: &HeaderMap) -> Self {
        let rest = Some(body).filter(|body| !body.is_end_stream());
        Self { awaits_continue: rest.is_some() && headers.contains_key(header::EXPECT), rest }
    }
}

impl Body for ClientBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        self.awaits_continue = false;
        let Some(body) = &mut self.rest else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        if !matches!(frame, Some(Ok(_))) {
            self.rest = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.rest.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.rest.as_ref().map_or_else(|| SizeHint::with_exact(0), Body::size_hint)
    }
}

impl Drop for ClientBody {
    fn drop(&mut self) {
        if !self.is_end_stream()
            && !self.awaits_continue
            && let (Some(mut body), Ok(runtime)) = (self.rest.take(), Handle::try_current())
        {
            let discarding = async move { while let Some(Ok(_)) = body.frame().await {} };
            runtime.spawn(async { tokio::time::timeout(LINGER_TIME, discarding).await });
        }
    }
}
