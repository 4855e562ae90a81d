//! HTTP clients for programs that run outside the cluster. They implement the traits in [`mesita_api::interfaces`].

mod scheduler;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::HeaderValue;
use hyper::http::request::Builder;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use mesita_api::ApiError;
use mesita_api::config::{MASTER_PORT, PEER_PORT};
use mesita_api::documents::Document;
pub use mesita_api::http_names::{AGENTS_PATH, CALLER_IN_CONTAINER, FORWARD, OWN_TOKEN, TOKEN_FILE};
use mesita_api::interfaces::{OperatorApi, Principal, RecordStream};
use mesita_api::json::{self, Json};
use mesita_api::negotiate::Encoding;
use mesita_api::pieces::Pieces;
use mesita_api::recordio::Decoder;
use mesita_api::v1::{agent, master};
use mesita_base::exhaustion::Exhaustion;
use mesita_base::future::BoxFuture;
use mesita_base::id::AgentId;
use mesita_base::text::{root_cause, url_without_password, without_passwords};
use mesita_crypto::proxy::Outbound;
use mesita_crypto::tls_client;
use prost::Message as _;
use serde_json::Value;
use tokio::sync::mpsc;

pub use self::scheduler::HttpScheduler;
use super::dialer::{Connector, Dialer};
use super::token::bearer;
pub use super::token::{FindToken, Token};

/// Events that a client buffers for a slow reader. The server closes the stream of a reader that stays too slow.
pub(super) const EVENT_BUFFER: usize = 1_024;

/// How long a client keeps an idle connection. Servers keep it longer, so that they do not close it just when the
/// client uses it again.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The content type of JSON documents.
const JSON: &str = "application/json";
/// The content type of other data.
const BYTES: &str = "application/octet-stream";

/// The content type of server-sent events.
const EVENT_STREAM: &str = "text/event-stream";

/// The body of a request, after its content type.
type Content = (&'static str, Bytes);

/// An HTTP client for a single server.
#[derive(Clone, Debug)]
pub struct HttpClient {
    /// The beginning of the URL of each request.
    pub(super) base: String,
    /// What messages call the server.
    pub(super) shown_base: String,
    pub(super) timeout: Duration,
    client: Client<tls_client::Connector<Connector>, Full<Bytes>>,
    /// Opens the connections of requests whose bodies are streams.
    pub(super) connector: tls_client::Connector<Connector>,
    pub(super) token: Token,
    /// The content type that requests ask for.
    accepted: &'static str,
    project: Option<HeaderValue>,
}

/// An HTTP response with any status code.
#[derive(Clone, Debug)]
pub struct Reply {
    pub(super) status: u16,
    pub(super) body: Bytes,
}

impl Reply {
    /// The status code.
    #[must_use]
    pub fn status(&self) -> u16 {
        self.status
    }

    /// Whether the status is 2xx.
    #[must_use]
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// The body.
    #[must_use]
    pub fn body(&self) -> &[u8] {
        &self.body
    }

    /// The body as text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The error message of a failed request: the body text, or the status code if the body is empty. HTML error pages
    /// from proxies add no information, so they are treated as empty.
    #[must_use]
    pub fn problem(&self) -> String {
        let text = self.text();
        let start = text.trim_start();
        if !start.is_empty() && !start.starts_with('<') {
            return text;
        }
        format!("the server responded with status {}", self.status)
    }

    /// The body as JSON, or null if it is not valid JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or(Value::Null)
    }

    pub(super) fn error(&self) -> ApiError {
        let text = self.problem();
        match self.status {
            401 | 403 => ApiError::Forbidden(text),
            404 => ApiError::NotFound(text),
            409 => ApiError::Conflict(text),
            501 => ApiError::NotImplemented(text),
            307 => ApiError::NotLeader { leader: None },
            503 => ApiError::Unavailable(text),
            400..=499 => ApiError::Invalid(text),
            _ => ApiError::Internal(text),
        }
    }
}

impl HttpClient {
    /// Creates a client for `http://host:port` or `https://host:port`. Calls time out after `timeout`. If the base URL
    /// includes a path, it is prepended to the path of every call.
    ///
    /// # Errors
    /// Fails if `base` is not an `http://` or `https://` address, or if this machine has no trusted CA certificates to
    /// verify it with.
    pub fn new(base: &str, timeout: Duration) -> Result<Self, ApiError> {
        Self::with_connector(base, timeout, Connector::Tcp(Outbound(tls_client::tcp())))
    }

    /// Creates a client that connects through `dialer`. `path` is prepended to the path of every call, and error
    /// messages refer to the server as `name`.
    ///
    /// # Errors
    /// Fails if `path` is not valid in a URL.
    pub fn through(
        dialer: Arc<dyn Dialer>,
        name: &str,
        path: &str,
        timeout: Duration,
    ) -> Result<Self, ApiError> {
        // Every listener serves this host name.
        let client =
            Self::with_connector(&format!("http://localhost{path}"), timeout, Connector::Dialer(dialer))?;
        Ok(Self { shown_base: name.to_owned(), ..client })
    }

    fn with_connector(base: &str, timeout: Duration, connector: Connector) -> Result<Self, ApiError> {
        let base = base.trim_end_matches('/').to_owned();
        let wrong =
            |problem: &str| ApiError::Unreachable(format!("{:?} {problem}", url_without_password(&base)));
        let uri: hyper::Uri = base.parse().map_err(|_| wrong("is not a valid address"))?;
        if !matches!(uri.scheme_str(), Some("http" | "https")) || uri.host().is_none() {
            return Err(wrong("is not an http:// or https:// address"));
        }
        let mut client = Client::builder(TokioExecutor::new());
        client.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        let connector = tls_client::connector(connector, &uri)
            .map_err(|error| ApiError::Unreachable(error.to_string()))?;
        let client = client.build(connector.clone());
        let shown_base = without_passwords(&base);
        Ok(Self {
            base,
            shown_base,
            timeout,
            client,
            connector,
            token: Token::default(),
            accepted: JSON,
            project: None,
        })
    }

    /// Returns this client, configured to authenticate with `token`.
    #[must_use]
    pub fn with_token(self, token: Token) -> Self {
        Self { token, ..self }
    }

    /// Tells the cluster which project the requests act on. A preview token needs this.
    #[cfg(feature = "commands")]
    pub(crate) fn for_project(self, name: Option<&str>) -> Self {
        Self { project: name.and_then(|name| HeaderValue::from_str(name).ok()), ..self }
    }

    /// Adds the headers that identify the caller.
    pub(super) fn identified(&self, mut request: Builder) -> Builder {
        if let Some(authorization) = self.token.authorization.get() {
            request = request.header("Authorization", authorization);
        }
        if let Some(project) = &self.project {
            request = request.header(mesita_api::http_names::PROJECT_HEADER, project);
        }
        request
    }

    /// Sends a GET request.
    ///
    /// # Errors
    /// Fails if the server does not respond.
    pub async fn get(&self, path: &str) -> Result<Reply, ApiError> {
        self.send(Method::GET, path, None).await
    }

    /// Sends a POST request with a JSON body.
    ///
    /// # Errors
    /// Fails if the server does not respond.
    pub async fn post(&self, path: &str, body: &Value) -> Result<Reply, ApiError> {
        self.send(Method::POST, path, Some((JSON, body.to_string().into()))).await
    }

    /// Sends a PUT request with a JSON body.
    ///
    /// # Errors
    /// Fails if the server does not respond.
    pub async fn put(&self, path: &str, body: &Value) -> Result<Reply, ApiError> {
        self.send(Method::PUT, path, Some((JSON, body.to_string().into()))).await
    }

    /// Sends a PUT request with a binary body.
    ///
    /// # Errors
    /// Fails if the server does not respond.
    pub async fn put_bytes(&self, path: &str, body: Bytes) -> Result<Reply, ApiError> {
        self.send(Method::PUT, path, Some((BYTES, body))).await
    }

    /// Sends a PATCH request with a JSON body.
    ///
    /// # Errors
    /// Fails if the server does not respond.
    pub async fn patch(&self, path: &str, body: &Value) -> Result<Reply, ApiError> {
        self.send(Method::PATCH, path, Some((JSON, body.to_string().into()))).await
    }

    /// Sends a DELETE request.
    ///
    /// # Errors
    /// Fails if the server does not respond.
    pub async fn delete(&self, path: &str) -> Result<Reply, ApiError> {
        self.send(Method::DELETE, path, None).await
    }

    /// Sends a GET request for server-sent events. The stream yields their bytes as they arrive, and ends when the
    /// connection closes.
    ///
    /// # Errors
    /// Fails if the server does not respond or rejects the request.
    pub async fn get_events(&self, path: &str) -> Result<BoxStream<'static, Bytes>, ApiError> {
        let client = Self { accepted: EVENT_STREAM, ..self.clone() };
        let response =
            tokio::time::timeout(self.timeout, client.request(Method::GET, path, None, None)).await;
        let body = self.checked_stream(response.map_err(|late| self.unreachable(&late))??).await?.into_body();
        Ok(body.into_data_stream().scan((), |_, piece| std::future::ready(piece.ok())).boxed())
    }

    async fn send(&self, method: Method, path: &str, body: Option<Content>) -> Result<Reply, ApiError> {
        self.reply_in_time(Box::pin(self.request(method, path, body, None))).await
    }

    /// Reads the whole body of a response.
    pub(super) async fn read_reply(&self, response: Response<Incoming>) -> Result<Reply, ApiError> {
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.map_err(|error| self.unreachable(&error))?;
        Ok(Reply { status, body: body.to_bytes() })
    }

    /// Waits for the whole response to a request, until the timeout.
    async fn reply_in_time(
        &self,
        request: BoxFuture<'_, Result<Response<Incoming>, ApiError>>,
    ) -> Result<Reply, ApiError> {
        let work = async { self.read_reply(request.await?).await };
        tokio::time::timeout(self.timeout, work).await.unwrap_or_else(|_| {
            Err(ApiError::Unreachable(format!(
                "{} did not respond within {} s",
                self.shown_base,
                self.timeout.as_secs()
            )))
        })
    }

    /// Sends a request. Returns when the head of the response has arrived.
    pub(super) async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<Content>,
        stream_id: Option<&str>,
    ) -> Result<Response<Incoming>, ApiError> {
        // Before the request: a clone may find the token while this request is under way without it.
        let known = self.token.authorization.get();
        let response = self.request_once(method.clone(), path, body.clone(), stream_id).await?;
        let file = response.headers().get(TOKEN_FILE).and_then(|file| file.to_str().ok());
        let (Some(find), Some(file), None) = (&self.token.find, file, known) else {
            return Ok(response);
        };
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        let found = match find(&self.base, Path::new(file)) {
            Ok(found) => found,
            // The response says why this request needs a token, and how to bring one into the container.
            Err(_) if response.headers().contains_key(CALLER_IN_CONTAINER) => return Ok(response),
            Err(problem) => return Err(ApiError::Forbidden(problem)),
        };
        // Another clone may have found the same token meanwhile.
        let _ = self.token.authorization.set(bearer(&found));
        self.request_once(method, path, body, stream_id).await
    }

    async fn request_once(
        &self,
        method: Method,
        path: &str,
        body: Option<Content>,
        stream_id: Option<&str>,
    ) -> Result<Response<Incoming>, ApiError> {
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.base));
        request = self.identified(request).header("Accept", self.accepted).header(FORWARD, "yes");
        let (kind, body) = body.map_or((None, Bytes::new()), |(kind, body)| (Some(kind), body));
        if let Some(kind) = kind {
            request = request.header("Content-Type", kind);
        }
        if let Some(stream_id) = stream_id {
            request = request.header("Mesos-Stream-Id", stream_id);
        }
        let request = request.body(Full::new(body));
        let request = request.map_err(|error| ApiError::Invalid(format!("{path:?}: {error}")))?;
        self.client.request(request).await.map_err(|error| self.unreachable(&error))
    }

    pub(super) fn unreachable(&self, error: &(dyn std::error::Error + 'static)) -> ApiError {
        if let Some(exhaustion) = Exhaustion::of(error) {
            let server = &self.shown_base;
            return ApiError::Internal(format!("cannot connect to {server}: this process {exhaustion}"));
        }
        let cause = error.source().map(root_cause);
        if cause.and_then(|cause| cause.downcast_ref::<hyper::Error>()).is_some_and(hyper::Error::is_parse) {
            return ApiError::Unreachable(format!(
                "the server at {} does not speak HTTP; use the Mesos API port (default {MASTER_PORT}), not \
                 the peer port (default {PEER_PORT}), which is only for other nodes",
                self.shown_base
            ));
        }
        let cause = cause.map_or_else(|| error.to_string(), ToString::to_string);
        ApiError::Unreachable(format!("no response from {}: {cause}", self.shown_base))
    }

    /// Sends a POST request whose response is a stream. Only the head of the response must arrive now.
    async fn open_stream<M: Json>(&self, path: &str, message: &M) -> Result<Response<Incoming>, ApiError> {
        self.checked_stream(self.request(Method::POST, path, content_of(message), None).await?).await
    }

    /// Passes on the response that begins a stream, or reads the error that came instead.
    pub(super) async fn checked_stream(
        &self,
        response: Response<Incoming>,
    ) -> Result<Response<Incoming>, ApiError> {
        if response.status() == StatusCode::OK {
            return Ok(response);
        }
        Err(self.read_reply(response).await?.error())
    }

    /// Sends a POST request with a message as its body.
    pub(super) async fn call<M: Json>(
        &self,
        path: &str,
        message: &M,
        stream_id: Option<&str>,
    ) -> Result<Reply, ApiError> {
        let request = self.request(Method::POST, path, content_of(message), stream_id);
        let reply = self.reply_in_time(Box::pin(request)).await?;
        if reply.is_success() { Ok(reply) } else { Err(reply.error()) }
    }
}

pub(super) fn parse<M: Json>(reply: &Reply) -> Result<M, ApiError> {
    json::from_slice(&reply.body)
        .map_err(|error| ApiError::Internal(format!("the response is not a Mesos message: {error}")))
}

/// A Mesos message as the body of a request.
pub(super) fn content_of<M: Json>(message: &M) -> Option<Content> {
    Some((JSON, json::to_string(message).into()))
}

/// Stops reading events when it is dropped, which closes the connection.
pub(super) struct EventReader(pub(super) tokio::task::JoinHandle<()>);

impl Drop for EventReader {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Passes on the records of a stream until it ends, or until their reader drops them.
pub(super) async fn read_events<E: Json + Send>(mut body: Incoming, events: mpsc::Sender<E>) {
    let mut decoder = Decoder::default();
    while let Some(Ok(frame)) = body.frame().await {
        let Ok(data) = frame.into_data() else { continue };
        decoder.push(&data);
        loop {
            match decoder.next_record() {
                Ok(Some(record)) => {
                    // A record that is no event ends the stream: what follows cannot be trusted.
                    let Ok(event) = json::from_slice(&record) else { return };
                    if events.send(event).await.is_err() {
                        return;
                    }
                }
                Ok(None) => break,
                Err(_) => return,
            }
        }
    }
}

/// An HTTP client for the operator API.
#[derive(Clone, Debug)]
pub struct HttpOperator {
    client: HttpClient,
}

impl HttpOperator {
    /// Creates an operator API client that sends its requests through `client`.
    #[must_use]
    pub fn new(client: HttpClient) -> Self {
        Self { client }
    }
}

#[async_trait]
impl OperatorApi for HttpOperator {
    async fn subscribe(&self, encoding: Encoding, _principal: Principal) -> Result<RecordStream, ApiError> {
        if encoding != Encoding::Json {
            return Err(ApiError::Invalid("this client only supports JSON-encoded events".to_owned()));
        }
        let kind = master::call::Type::Subscribe.into();
        let call = master::Call { r#type: Some(kind), ..Default::default() };
        let body = self.client.open_stream("/api/v1", &call).await?.into_body().into_data_stream();
        // An error ends the stream.
        Ok(Box::pin(body.scan((), |_, piece| std::future::ready(piece.ok()))))
    }

    async fn call(
        &self,
        call: master::Call,
        _principal: Principal,
    ) -> Result<Option<master::Response>, ApiError> {
        let reply = self.client.call("/api/v1", &call, None).await?;
        if reply.body.is_empty() { Ok(None) } else { parse(&reply).map(Some) }
    }

    async fn ask_agent(
        &self,
        agent_id: AgentId,
        call: agent::Call,
        _principal: Principal,
    ) -> Result<agent::Response, ApiError> {
        let path = format!("{AGENTS_PATH}/{agent_id}/api/v1");
        parse(&self.client.call(&path, &call, None).await?)
    }

    async fn remove_volume(&self, agent_id: AgentId, name: String) -> Result<(), ApiError> {
        let reply = self.client.delete(&format!("{AGENTS_PATH}/{agent_id}/volumes/{name}")).await?;
        if reply.is_success() { Ok(()) } else { Err(reply.error()) }
    }

    async fn read(&self, document: Document, _principal: Principal) -> Result<Pieces, ApiError> {
        let (kind, encoding) = match document {
            Document::Response(call, encoding) => (call.call_type(), encoding),
            Document::Legacy(document) => {
                let reply = self.client.get(&document.path()).await?;
                return if reply.is_success() { Ok(reply.body.into()) } else { Err(reply.error()) };
            }
            Document::Page(_) => {
                return Err(ApiError::NotImplemented(
                    "this document can only be read from within the master process".to_owned(),
                ));
            }
        };
        let call = master::Call { r#type: Some(kind.into()), ..Default::default() };
        let reply = self.client.call("/api/v1", &call, None).await?;
        match encoding {
            Encoding::Json => Ok(reply.body.into()),
            Encoding::Protobuf => Ok(Bytes::from(parse::<master::Response>(&reply)?.encode_to_vec()).into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_request_without_a_text_names_the_status() {
        for (body, problem) in [
            ("no such app", "no such app"),
            ("", "the server responded with status 401"),
            ("\n<html>Authorization Required</html>", "the server responded with status 401"),
        ] {
            let reply = Reply { status: 401, body: Bytes::from_static(body.as_bytes()) };
            assert_eq!(reply.problem(), problem);
        }
    }
}
