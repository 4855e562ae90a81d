//! Request and response bodies. Both are streamed, including their trailers.

use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::HeaderMap;
use mesita_base::text::root_cause;

use super::client_body::ClientBody;
use super::encoder::Encoder;
use super::instance::{Connection, Instance};
use super::lock;
use super::request::Exchange;

type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// The body of a request to an instance.
pub(super) enum RequestBody {
    Whole(Bytes),
    Streamed { body: ClientBody, limit: Option<u64>, upload: Arc<Upload> },
}

/// How far a streamed body has come: its state, and the number of its bytes.
#[derive(Default)]
pub(super) struct Upload(Mutex<(UploadState, u64)>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum UploadState {
    #[default]
    WaitsForInstance,
    WaitsForClient,
    Complete,
    TooLarge,
    Broken,
}

impl Upload {
    pub(super) fn state(&self) -> UploadState {
        lock(&self.0).0
    }

    pub(super) fn bytes(&self) -> u64 {
        lock(&self.0).1
    }
}

impl RequestBody {
    pub(super) fn streamed(body: ClientBody, limit: Option<u64>) -> Self {
        Self::Streamed { body, limit, upload: Arc::default() }
    }

    /// The same body for another attempt. `None` if it is streamed.
    pub(super) fn copy(&self) -> Option<Self> {
        if let Self::Whole(bytes) = self { Some(Self::Whole(bytes.clone())) } else { None }
    }

    pub(super) fn upload(&self) -> Option<Arc<Upload>> {
        if let Self::Streamed { upload, .. } = self { Some(Arc::clone(upload)) } else { None }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let (body, limit, upload) = match self.get_mut() {
            Self::Whole(bytes) => return Poll::Ready(take_frame(bytes).map(Ok)),
            Self::Streamed { body, limit, upload } => (body, *limit, upload),
        };
        let polled = Pin::new(&mut *body).poll_frame(cx);
        let (state, bytes) = &mut *lock(&upload.0);
        *state = match &polled {
            Poll::Pending => UploadState::WaitsForClient,
            Poll::Ready(None) => UploadState::Complete,
            Poll::Ready(Some(Err(_))) => UploadState::Broken,
            Poll::Ready(Some(Ok(frame))) => {
                *bytes += length(frame);
                if body.is_end_stream() || frame.is_trailers() {
                    UploadState::Complete
                } else {
                    UploadState::WaitsForInstance
                }
            }
        };
        if limit.is_some_and(|limit| *bytes > limit) {
            *state = UploadState::TooLarge;
            return Poll::Ready(Some(Err("the request body is too large".into())));
        }
        polled.map_err(Into::into)
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Whole(bytes) => bytes.is_empty(),
            Self::Streamed { body, .. } => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(bytes) => exact_size(bytes),
            Self::Streamed { body, .. } => body.size_hint(),
        }
    }
}

/// The body of a response to a client. Its request is over when it is dropped.
pub(super) struct ResponseBody {
    content: Content,
    compression: Option<Box<Compression>>,
    exchange: Option<Exchange>,
    /// Whether it counts among the responses that wait for their client.
    is_blocked: bool,
}

enum Content {
    Own(Bytes),
    /// The second value is the connection, until the body is complete.
    OfInstance(Incoming, Option<Lease>),
}

/// The state of a body that is being compressed.
struct Compression {
    /// `None` after the last data.
    encoder: Option<Encoder>,
    /// The trailers that follow the last data.
    trailers: Option<HeaderMap>,
}

type Polled = Poll<Option<Result<Frame<Bytes>, BodyError>>>;

/// A connection that a request uses.
struct Lease {
    connection: Connection,
    instance: Arc<Instance>,
    upload: Option<Arc<Upload>>,
}

impl Lease {
    /// Lets another request use the connection, unless the instance has answered before the end of the request.
    fn end(self) {
        if self.upload.is_none_or(|upload| upload.state() == UploadState::Complete) {
            self.instance.keep(self.connection);
        }
    }
}

impl ResponseBody {
    pub(super) fn own(bytes: Bytes) -> Self {
        Self { content: Content::Own(bytes), compression: None, exchange: None, is_blocked: false }
    }

    pub(super) fn of_instance(
        body: Incoming,
        connection: Connection,
        instance: Arc<Instance>,
        upload: Option<Arc<Upload>>,
    ) -> Self {
        let mut lease = Some(Lease { connection, instance, upload });
        if let Some(lease) = lease.take_if(|_| body.is_end_stream()) {
            lease.end();
        }
        Self {
            content: Content::OfInstance(body, lease),
            compression: None,
            exchange: None,
            is_blocked: false,
        }
    }

    pub(super) fn compress_with(&mut self, encoder: Encoder) {
        self.compression = Some(Box::new(Compression { encoder: Some(encoder), trailers: None }));
    }

    pub(super) fn attach(&mut self, exchange: Exchange) {
        self.exchange = Some(exchange);
        self.set_blocked(true);
    }

    /// hyper asks for the next frame only when the client has room for it.
    fn set_blocked(&mut self, is_blocked: bool) {
        if let Some(exchange) = &self.exchange
            && std::mem::replace(&mut self.is_blocked, is_blocked) != is_blocked
        {
            let blocked = &exchange.client.activity.blocked;
            if is_blocked {
                blocked.fetch_add(1, Relaxed)
            } else {
                blocked.fetch_sub(1, Relaxed)
            };
        }
    }
}

impl Content {
    fn poll(&mut self, cx: &mut Context<'_>) -> Polled {
        let (body, lease) = match self {
            Self::Own(bytes) => return Poll::Ready(take_frame(bytes).map(Ok)),
            Self::OfInstance(body, lease) => (body, lease),
        };
        let polled = Pin::new(&mut *body).poll_frame(cx);
        let is_complete = match &polled {
            Poll::Ready(None) => true,
            Poll::Ready(Some(Ok(frame))) => frame.is_trailers() || body.is_end_stream(),
            Poll::Ready(Some(Err(_))) | Poll::Pending => false,
        };
        if let Some(lease) = lease.take_if(|_| is_complete) {
            lease.end();
        }
        polled.map_err(Into::into)
    }

    fn has_ended(&self) -> bool {
        match self {
            Self::Own(bytes) => bytes.is_empty(),
            Self::OfInstance(body, _) => body.is_end_stream(),
        }
    }
}

impl Compression {
    /// Flushes whenever the instance has nothing more to send, so that a stream is never delayed.
    fn poll(&mut self, content: &mut Content, cx: &mut Context<'_>) -> Polled {
        while let Some(encoder) = &mut self.encoder {
            let output = match content.poll(cx)? {
                Poll::Pending => {
                    let output = encoder.flush()?;
                    if output.is_empty() {
                        return Poll::Pending;
                    }
                    output
                }
                Poll::Ready(None) => self.finish(&[])?,
                Poll::Ready(Some(frame)) => match frame.into_data() {
                    Ok(data) if content.has_ended() => self.finish(&data)?,
                    Ok(data) => encoder.write(&data)?,
                    Err(frame) => {
                        self.trailers = frame.into_trailers().ok();
                        self.finish(&[])?
                    }
                },
            };
            if !output.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(output))));
            }
        }
        Poll::Ready(self.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn finish(&mut self, input: &[u8]) -> std::io::Result<Bytes> {
        self.encoder.take().map_or_else(|| Ok(Bytes::new()), |encoder| encoder.finish(input))
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let Self { content, compression, .. } = &mut *self;
        let polled = match compression {
            Some(compression) => compression.poll(content, cx),
            None => content.poll(cx),
        };
        self.set_blocked(polled.is_ready());
        let frame = ready!(polled);
        match (&mut self.exchange, &frame) {
            (Some(exchange), Some(Ok(frame))) => exchange.sent_bytes += length(frame),
            (Some(exchange), Some(Err(error))) => exchange.problem = Some(root_cause(&**error).to_string()),
            _ => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match &self.compression {
            Some(compression) => compression.encoder.is_none() && compression.trailers.is_none(),
            None => self.content.has_ended(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            _ if self.compression.is_some() => SizeHint::default(),
            Content::Own(bytes) => exact_size(bytes),
            Content::OfInstance(body, _) => body.size_hint(),
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        self.set_blocked(false);
    }
}

fn take_frame(bytes: &mut Bytes) -> Option<Frame<Bytes>> {
    (!bytes.is_empty()).then(|| Frame::data(std::mem::take(bytes)))
}

fn exact_size(bytes: &Bytes) -> SizeHint {
    SizeHint::with_exact(bytes.len() as u64)
}

fn length(frame: &Frame<Bytes>) -> u64 {
    frame.data_ref().map_or(0, |data| data.len() as u64)
}
