//! Serves the APIs on one listener: accepts connections up to a limit, and shuts down on request.

use std::convert::Infallible;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Method, Response, StatusCode, header};
use axum::middleware::{from_fn, from_fn_with_state};
use futures_util::FutureExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use mesita_api::access::is_mesos_api;
use mesita_api::interfaces::ByteStream;
use mesita_base::connections::{ConnectionLimits, Connections, Place};
use mesita_base::exhaustion::Exhaustion;
use mesita_base::spawn::Shutdown;
use mesita_os::host;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tower_service::Service;

use super::access::{self, Access, Connection};
use super::body::{AnswerBody, BodyTimeLimit, RequestBody};
use super::client_stream::{Answering, ClientStream, Requests};
use super::error::text;
use super::spare_descriptor::SpareDescriptor;
use super::tls_api::TlsAcceptor;
use super::write_turns::WriteTurns;
use super::{guard, path};

/// Largest body of a request.
pub(super) const MAX_BODY_BYTES: usize = mesita_base::limits::REQUEST_BODY.max;

/// Limits of a listener.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Largest head of a request, in bytes.
    pub head_bytes: usize,
    /// Most header fields of a request.
    pub head_fields: usize,
    /// Time in which the head must arrive, from its first byte (of the first request: from the connection's start).
    pub head_timeout: Duration,
    /// Time in which the body must arrive, beside what [`Limits::least_rate`] grants for its length.
    pub body_timeout: Duration,
    /// Time for which a client may leave a response unread. Reading at the minimum rate restores it.
    pub unread_timeout: Duration,
    /// Minimum rate, in bytes per second, at which clients must send bodies and read responses.
    pub least_rate: u32,
    /// Time for which a connection may be idle between two requests. Connections that a client has used for the APIs of
    /// Mesos have no such limit, because some clients of Mesos do not connect again.
    pub idle_timeout: Duration,
    /// Most connections at a time.
    pub connections: ConnectionLimits,
}

impl Default for Limits {
    fn default() -> Self {
        // A node has up to three such listeners. Each may use a quarter of the process's descriptors, so that stores,
        // containers and the connections between nodes always get theirs.
        let total = (host::open_files() / 4).clamp(64, 4_096);
        Self {
            head_bytes: 16 * 1024,
            head_fields: 100,
            head_timeout: Duration::from_secs(10),
            body_timeout: Duration::from_secs(10),
            unread_timeout: Duration::from_secs(60),
            least_rate: 16 * 1024,
            // Longer than a minute, the usual longest interval at which clients poll.
            idle_timeout: Duration::from_secs(75),
            // A single client cannot use all connections.
            connections: ConnectionLimits { total, per_client: total - total / 4 },
        }
    }
}

/// Most bytes that a connection reads or writes at once. With less, a long document needs many more system calls.
const MAX_BUFFER_BYTES: usize = 128 * 1024;
/// How long an open connection may continue after the end of its listener.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_millis(500);
/// Pause after the listener could not accept a connection, for example because the process has no free file
/// descriptor.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Serves `router` until the shutdown, to the clients that `access` admits. Requests must name a local host or one of
/// `hostnames`. Open connections end soon after this future has completed or was dropped.
///
/// # Errors
/// None at present: the listener logs errors and continues.
pub async fn serve(
    listener: TcpListener,
    router: Router,
    limits: Limits,
    hostnames: &[String],
    access: Access,
    shutdown: Shutdown,
) -> io::Result<()> {
    // A test reads this, to try each route with the token of a project.
    tracing::trace!(?router, "listener routes");
    let hosts = guard::Hosts::new(hostnames, host::name());
    // The last layer runs first.
    let router = router
        .layer(from_fn(guard::keep_secrets))
        .layer(from_fn_with_state(access.clone(), access::check))
        .layer(from_fn_with_state(hosts, guard::check));
    accept(listener, router, limits, &access, None, shutdown).await;
    Ok(())
}

/// Accepts connections until the shutdown. `router` must check the access itself.
pub(super) async fn accept(
    listener: TcpListener,
    router: Router,
    limits: Limits,
    access: &Access,
    tls: Option<Arc<dyn TlsAcceptor>>,
    mut shutdown: Shutdown,
) {
    let connections = Connections::new("API listener", limits.connections);
    let turns = WriteTurns::new(host::spare_processors());
    // The end of this function drops the sender, which tells the connections.
    let (_sender, listener_end) = watch::channel(());
    let mut spare = SpareDescriptor::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = shutdown.requested() => return,
        };
        let (stream, client) = match accepted {
            Ok(accepted) => accepted,
            // The client gave up, or the process has no free file descriptor. Later connections may succeed.
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                if let Some(exhaustion) = Exhaustion::of(&error).filter(|_| tls.is_none()) {
                    spare.reject_next(&listener, exhaustion).await;
                }
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        // Send small responses at once, without waiting for an acknowledgement. If this fails, the connection still
        // works.
        let _ = stream.set_nodelay(true);
        if !client.ip().is_loopback()
            && let Err(error) = mesita_os::keep_alive::keep_alive(&stream)
        {
            tracing::debug!(%error, %client, "cannot enable keepalive probes");
        }
        // Above the limit, the connection closes at once, and `admit` logs the reason.
        if let Some(place) = connections.admit(client.ip()) {
            let peer = Connection::of(&stream, access).await;
            tokio::spawn(connection(
                (stream, turns.clone(), tls.clone()),
                (peer, place),
                router.clone(),
                limits,
                listener_end.clone(),
            ));
        }
    }
}

async fn connection(
    (stream, turns, tls): (TcpStream, WriteTurns, Option<Arc<dyn TlsAcceptor>>),
    (peer, place): (Connection, Arc<Place>),
    router: Router,
    limits: Limits,
    mut listener_end: watch::Receiver<()>,
) {
    let requests = Requests::new(&place);
    let stream = ClientStream::new(stream, Arc::clone(&place), Arc::clone(&requests), limits, turns);
    let mut stream: Box<dyn ByteStream> = Box::new(stream);
    // The time limit for the first head includes the handshake.
    if let Some(tls) = tls {
        stream = tokio::select! {
            accepted = tls.accept(stream) => match accepted {
                Ok(stream) => stream,
                Err(error) => return tracing::debug!(%error, "TLS handshake failed"),
            },
            () = place.closed() => return,
        };
    }
    let in_service = Arc::clone(&requests);
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(peer.clone());
        respond(router.clone(), request, limits, in_service.begin())
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    // `ClientStream` and `Requests` limit the time for heads and between requests.
    builder.header_read_timeout(None::<Duration>);
    builder.max_header_size(limits.head_bytes).max_headers(limits.head_fields);
    builder.max_buf_size(limits.head_bytes.max(MAX_BUFFER_BYTES));
    // Some clients compare the names of headers with upper and lower case, as Mesos writes them.
    builder.title_case_headers(true);
    let served = builder.serve_connection(TokioIo::new(stream), service);
    tokio::pin!(served);
    let outcome = tokio::select! {
        outcome = served.as_mut() => outcome,
        () = place.closed() => return,
        () = requests.idle_for(limits.idle_timeout) => return,
        // The sender never sends, so this means that it was dropped.
        _ = listener_end.changed() => {
            served.as_mut().graceful_shutdown();
            // Streams that never end are cut off.
            tokio::time::timeout(SHUTDOWN_GRACE_PERIOD, served).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = outcome {
        tracing::debug!(%error, "connection closed with an error");
    }
}

/// Answers one request of a connection.
async fn respond(
    router: Router,
    mut request: hyper::Request<Incoming>,
    limits: Limits,
    answering: Answering,
) -> Result<Response<AnswerBody>, Infallible> {
    let answering = Arc::new(answering);
    // Do this first: permissions and routes depend on the path.
    if let Some(uri) = path::with_usual_path(request.uri()) {
        *request.uri_mut() = uri;
    }
    let is_call = request.method() == Method::POST && is_mesos_api(request.uri().path());
    let waits_for_consent = request.headers().contains_key(header::EXPECT);
    let time_limit = BodyTimeLimit::default();
    request.extensions_mut().insert(time_limit.clone());
    let request = request
        .map(|body| Body::new(RequestBody::new(body, limits, time_limit, &answering, waits_for_consent)));
    let response = answer(router, request).await?;
    if is_call && response.status().is_success() {
        answering.keep_open();
    }
    Ok(response.map(|body| AnswerBody::new(body, answering)))
}

/// Answers one request. If a handler panics, the client gets status 500 and the process continues.
async fn answer(mut router: Router, request: hyper::Request<Body>) -> Result<Response<Body>, Infallible> {
    let work = AssertUnwindSafe(async move { router.call(request).await });
    match work.catch_unwind().await {
        Ok(response) => response,
        Err(_) => {
            Ok(text(StatusCode::INTERNAL_SERVER_ERROR, "internal error; see the mesita log for details"))
        }
    }
}
