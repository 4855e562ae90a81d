//! Forwards a request to an instance, and retries on another instance if that is safe.
//!
//! Any request is retried if none of it has been sent yet. After that, a request is retried only if it is idempotent,
//! its body is still available, and the response has not started.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::{Authority, PathAndQuery, Scheme};
use hyper::{Request, Response, StatusCode, Uri, Version};
use mesita_api::config::IngressConfig;
use mesita_api::replicas::{ROLE_RETRY_INTERVAL, ROLE_TIMEOUT};
use mesita_base::text::root_cause;
use tokio::time::timeout;

use super::Shared;
use super::body::{RequestBody, ResponseBody, Upload, UploadState};
use super::client_body::ClientBody;
use super::instance::{Connection, Instance};
use super::request::Exchange;
use super::table::Destination;
use crate::core::request::{self as rules, Refusal};

/// Maximum number of attempts for a request.
const MAX_ATTEMPTS: usize = 4;
/// Maximum size of a body that the ingress keeps, so that it can send an idempotent request again.
const MAX_KEPT_BODY_BYTES: u64 = 64 * 1024;
/// The last instance that is left gets this many times the usual time to accept a connection.
const LAST_CONNECT_FACTOR: u32 = 5;

/// A request on its way to an instance.
pub(super) struct Forwarding<'a> {
    exchange: &'a mut Exchange,
    /// With the headers that an instance gets.
    head: Parts,
    authority: HeaderValue,
    upgrade: Option<HeaderValue>,
    destination: Arc<Destination>,
    /// Replaces the path and query in `head`, which still select the route.
    target: Option<PathAndQuery>,
    response_timeout: Duration,
    max_body_bytes: Option<u64>,
}

/// Why an attempt gave no response.
enum Failure {
    /// Another attempt is safe, with this body.
    Retry {
        body: RequestBody,
        /// Whether the connection had been idle. The instance may have closed it just then, and be sound.
        was_idle: bool,
    },
    Final(Refusal),
}

impl<'a> Forwarding<'a> {
    pub(super) fn new(
        exchange: &'a mut Exchange,
        mut head: Parts,
        authority: HeaderValue,
        destination: Arc<Destination>,
    ) -> Self {
        let upgrade = rules::upgrade_of(&head);
        rules::clean(&mut head.headers);
        if !destination.untrusted_headers.is_empty() {
            rules::remove_lookalikes(&mut head.headers, &destination.untrusted_headers);
        }
        exchange.client.origin.add_headers(&mut head.headers, &authority, exchange.client_address);
        let IngressConfig { response_timeout, max_body_bytes, .. } = exchange.client.shared.config;
        Self {
            exchange,
            head,
            authority,
            upgrade,
            destination,
            target: None,
            response_timeout,
            max_body_bytes,
        }
    }

    /// Replaces the node's limits with those that a route specifies.
    pub(super) fn set_limits(&mut self, response_timeout: Option<Duration>, max_body_bytes: Option<u64>) {
        self.response_timeout = response_timeout.unwrap_or(self.response_timeout);
        self.max_body_bytes = max_body_bytes.or(self.max_body_bytes);
    }

    /// Sets the path and query that the instance receives.
    pub(super) fn set_target(&mut self, target: PathAndQuery) {
        self.target = Some(target);
    }

    /// The headers that the instance receives.
    pub(super) fn headers(&mut self) -> &mut HeaderMap {
        &mut self.head.headers
    }

    pub(super) async fn run(mut self, body: ClientBody) -> Result<Response<ResponseBody>, Refusal> {
        let body = self.prepare(body).await?;
        self.send(body).await
    }

    pub(super) async fn run_without_body(mut self) -> Result<Response<ResponseBody>, Refusal> {
        self.send(RequestBody::Whole(bytes::Bytes::new())).await
    }

    async fn send(&mut self, mut body: RequestBody) -> Result<Response<ResponseBody>, Refusal> {
        let shared = Arc::clone(&self.exchange.client.shared);
        while self.destination.awaits_primary && self.exchange.started.elapsed() < ROLE_TIMEOUT {
            Box::pin(tokio::time::sleep(ROLE_RETRY_INTERVAL)).await;
            self.find_route_again(&shared);
        }
        let (mut tried, mut may_reuse) = (Vec::new(), true);
        for attempt in 0..MAX_ATTEMPTS {
            let Some((instance, has_others)) = self.destination.choose(&tried) else {
                return Err(if attempt == 0 { Refusal::NoInstance } else { Refusal::BadGateway });
            };
            self.destination.counters.retries.add((attempt > 0).into());
            self.exchange.instance = Some(Arc::clone(&instance));
            match self.attempt(&shared, &instance, body, has_others, may_reuse).await {
                Ok(response) => return Ok(response),
                Err(Failure::Final(refusal)) => return Err(refusal),
                Err(Failure::Retry { body: kept, was_idle }) => {
                    (body, may_reuse) = (kept, false);
                    tried.extend((!was_idle).then_some(instance));
                }
            }
            self.find_route_again(&shared);
        }
        Err(Refusal::BadGateway)
    }

    /// Takes the instances that have become ready meanwhile.
    fn find_route_again(&mut self, shared: &Shared) {
        let (table, host) = (shared.table(), rules::host_of(&self.authority).unwrap_or_default());
        if let Some((_, found)) = table.router.find(&host, self.head.uri.path())
            && found.counters.app == self.destination.counters.app
            && found.path == self.destination.path
        {
            self.destination = Arc::clone(found);
        }
    }

    /// Reads the short body of an idempotent request. All others are streamed.
    async fn prepare(&mut self, body: ClientBody) -> Result<RequestBody, Refusal> {
        if body.is_end_stream() {
            return Ok(RequestBody::Whole(bytes::Bytes::new()));
        }
        let (length, limit) = (body.size_hint().exact(), self.max_body_bytes);
        if length.zip(limit).is_some_and(|(length, limit)| length > limit) {
            return Err(Refusal::TooLarge);
        }
        if !self.head.method.is_idempotent() || length.is_none_or(|length| length > MAX_KEPT_BODY_BYTES) {
            return Ok(RequestBody::streamed(body, limit));
        }
        let whole = timeout(self.exchange.client.shared.limits.body_timeout, Box::pin(body.collect())).await;
        Ok(RequestBody::Whole(
            whole.map_err(|_| Refusal::SlowClient)?.map_err(|_| Refusal::BadBody)?.to_bytes(),
        ))
    }

    async fn attempt(
        &mut self,
        shared: &Shared,
        instance: &Arc<Instance>,
        body: RequestBody,
        has_others: bool,
        may_reuse: bool,
    ) -> Result<Response<ResponseBody>, Failure> {
        let (copy, upload) = (body.copy().filter(|_| self.head.method.is_idempotent()), body.upload());
        let idle = if may_reuse { instance.reuse(copy.is_some()).await } else { None };
        let was_idle = idle.is_some();
        let mut connection = match idle {
            Some(connection) => connection,
            None => {
                let patience =
                    shared.limits.connect_timeout * if has_others { 1 } else { LAST_CONNECT_FACTOR };
                match Box::pin(instance.connect(&*shared.network, patience)).await {
                    Ok(connection) => connection,
                    Err(error) => return Err(self.failure(&error, Some(body), false)),
                }
            }
        };
        let request = self.request(instance.is_http2, body).map_err(Failure::Final)?;
        let may_leave = has_others && copy.is_some();
        let sent = tokio::select! {
            biased;
            sent = connection.send(request) => sent,
            refusal = watch(shared, instance, upload.as_deref(), may_leave, self.response_timeout) => return Err(match refusal {
                Some(refusal) => Failure::Final(refusal),
                None => self.failure(&std::io::Error::other("its host is not responding"), copy, false),
            }),
        };
        match sent {
            Ok(response) => self.respond(response, connection, instance, upload).map_err(Failure::Final),
            Err(mut error) => Err(match upload.map(|upload| upload.state()) {
                Some(UploadState::TooLarge) => Failure::Final(Refusal::TooLarge),
                Some(UploadState::Broken) => Failure::Final(Refusal::BadBody),
                _ => {
                    let unsent = error.take_message().map(Request::into_body);
                    self.failure(&error.into_error(), unsent.or(copy), was_idle)
                }
            }),
        }
    }

    fn failure(
        &mut self,
        error: &(dyn std::error::Error + 'static),
        body: Option<RequestBody>,
        was_idle: bool,
    ) -> Failure {
        self.exchange.problem = Some(root_cause(error).to_string());
        body.map_or(Failure::Final(Refusal::BadGateway), |body| Failure::Retry { body, was_idle })
    }

    /// The request for an instance.
    fn request(&self, is_http2: bool, body: RequestBody) -> Result<Request<RequestBody>, Refusal> {
        let mut headers = self.head.headers.clone();
        let mut target = hyper::http::uri::Parts::default();
        target.path_and_query = self.target.as_ref().or_else(|| self.head.uri.path_and_query()).cloned();
        if is_http2 {
            headers.remove(header::HOST);
            target.scheme = Some(Scheme::HTTP);
            target.authority =
                Some(Authority::try_from(self.authority.as_bytes()).map_err(|_| Refusal::BadHost)?);
        } else {
            headers.insert(header::HOST, self.authority.clone());
            rules::join_cookies(&mut headers);
            // Otherwise hyper would leave out the body of a GET.
            if body.size_hint().exact().is_none() {
                headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
            }
            if let Some(protocol) = &self.upgrade {
                headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
                headers.insert(header::UPGRADE, protocol.clone());
            } else if headers.contains_key(header::TE) {
                headers.insert(header::CONNECTION, HeaderValue::from_static("te"));
            }
        }
        let mut request = Request::new(body);
        *request.method_mut() = self.head.method.clone();
        *request.uri_mut() = Uri::from_parts(target).map_err(|_| Refusal::BadPath)?;
        *request.headers_mut() = headers;
        Ok(request)
    }

    /// The response for the client.
    fn respond(
        &mut self,
        mut response: Response<Incoming>,
        connection: Connection,
        instance: &Arc<Instance>,
        upload: Option<Arc<Upload>>,
    ) -> Result<Response<ResponseBody>, Refusal> {
        self.exchange.problem = None;
        // An instance that speaks HTTP/1.0 must not close the connection of the client.
        *response.version_mut() = Version::HTTP_11;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            self.upgrade.as_ref().ok_or(Refusal::BadGateway)?;
            return Ok(response.map(|_| ResponseBody::own(bytes::Bytes::new())));
        }
        rules::remove_hop_by_hop(response.headers_mut());
        Ok(response.map(|body| ResponseBody::of_instance(body, connection, Arc::clone(instance), upload)))
    }
}

/// Completes when a request must not wait for its response any longer: with a refusal, or with `None` if the machine of
/// the instance does not answer and `may_leave` is true.
async fn watch(
    shared: &Shared,
    instance: &Arc<Instance>,
    upload: Option<&Upload>,
    may_leave: bool,
    response_timeout: Duration,
) -> Option<Refusal> {
    let limits = &shared.limits;
    let (mut quiet, mut seen) = (Duration::ZERO, 0);
    loop {
        tokio::time::sleep(limits.check_interval).await;
        let received = upload.map_or(0, Upload::bytes);
        quiet = if std::mem::replace(&mut seen, received) == received {
            quiet + limits.check_interval
        } else {
            Duration::ZERO
        };
        // A stream of gRPC may pause for as long as its server has time.
        if !instance.is_http2 && upload.is_some_and(|upload| upload.state() == UploadState::WaitsForClient) {
            if quiet >= limits.body_timeout {
                return Some(Refusal::SlowClient);
            }
        } else if quiet >= response_timeout {
            return Some(Refusal::GatewayTimeout);
        } else if may_leave && instance.is_cut_off(&shared.network, limits.connect_timeout) {
            return None;
        }
    }
}
