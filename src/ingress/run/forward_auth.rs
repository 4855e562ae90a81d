//! Asks a route's auth service about a request, as Traefik's ForwardAuth and Caddy's `forward_auth` do.
//!
//! The service receives a GET request with the client's headers, and the original method and URL in `X-Forwarded-*`
//! headers. A 2xx status approves the request. Any other response, such as a redirect to a login page, goes to the client.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Request, Response};

use super::body::ResponseBody;
use super::forward::Forwarding;
use super::request::Exchange;
use super::table::Destination;
use crate::core::request::{self as rules, Refusal};
use crate::core::rules::AuthService;

/// Time for the auth service to respond.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of an approval's body that is read so that its connection can be reused.
const MAX_DRAINED_BYTES: usize = 16 * 1024;
/// Maximum time to read that body.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

pub(super) enum AuthDecision {
    Approved(Approval),
    Rejected(Box<Response<ResponseBody>>),
}

/// What the auth service adds to an approved request.
pub(super) struct Approval {
    /// The headers for the app.
    pub(super) identity: HeaderMap,
    /// The cookies for the client, such as a refreshed session.
    pub(super) cookies: Vec<HeaderValue>,
}

pub(super) async fn ask(
    exchange: &mut Exchange,
    service: &AuthService,
    route: &Destination,
    head: &Parts,
    authority: &HeaderValue,
) -> Result<AuthDecision, Refusal> {
    let Some(destination) = exchange.client.shared.table().auth_destination(route, service) else {
        exchange.problem = Some(format!("{} is not an unprotected route of this cluster", service.url));
        return Err(Refusal::AuthUnavailable);
    };
    let (mut question, ()) = Request::new(()).into_parts();
    question.uri = service.target.clone();
    question.headers = head.headers.clone();
    rules::clean(&mut question.headers);
    rules::remove_lookalikes(&mut question.headers, &route.untrusted_headers);
    let description = describe(exchange, head, authority)?;
    let mut forwarding =
        Forwarding::new(exchange, question, service.authority.clone(), Arc::clone(&destination));
    forwarding.set_limits(Some(TIMEOUT), None);
    let headers = forwarding.headers();
    // Even a trusted proxy may pass on what its client claims about the request.
    rules::remove_all(headers, |name| rules::is_about_client(name) || rules::is_about_original(name));
    headers.remove(header::CONTENT_LENGTH);
    headers.extend(description);
    let response = forwarding.run_without_body().await;
    exchange.instance = None;
    let response = response.map_err(|refusal| {
        let cause = exchange.problem.take().unwrap_or_else(|| refusal.to_string());
        exchange.problem = Some(format!("auth service {}: {cause}", service.url));
        Refusal::AuthUnavailable
    })?;
    if !response.status().is_success() {
        return Ok(AuthDecision::Rejected(Box::new(response)));
    }
    let (head, body) = response.into_parts();
    // If the body is long or slow, dropping it closes the connection, and the approval still counts.
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, Limited::new(body, MAX_DRAINED_BYTES).collect()).await;
    let mut identity = HeaderMap::new();
    for name in &service.identity_headers {
        for value in head.headers.get_all(name) {
            identity.append(name, value.clone());
        }
    }
    let cookies = head.headers.get_all(header::SET_COOKIE).iter().cloned().collect();
    Ok(AuthDecision::Approved(Approval { identity, cookies }))
}

/// The headers that describe the original request. Auth services take the first entry of `X-Forwarded-For` as the
/// client, so it has only one.
fn describe(exchange: &Exchange, head: &Parts, authority: &HeaderValue) -> Result<HeaderMap, Refusal> {
    let client = exchange.client_address.ok_or(Refusal::AddressNotAllowed)?.to_string();
    let host = rules::host_of(authority).ok_or(Refusal::BadHost)?;
    let port = authority.to_str().ok().and_then(rules::port_of);
    let host = port.map_or_else(|| host.to_string(), |port| format!("{host}:{port}"));
    let scheme = rules::scheme(exchange.client.origin.is_secure(&head.headers));
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    let values = [
        ("x-forwarded-method", head.method.as_str()),
        ("x-forwarded-proto", scheme),
        ("x-forwarded-host", &host),
        ("x-forwarded-uri", target),
        ("x-forwarded-for", &client),
        ("x-real-ip", &client),
    ];
    let mut headers = HeaderMap::new();
    for (name, value) in values {
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| Refusal::BadPath)?;
        headers.insert(HeaderName::from_static(name), value);
    }
    Ok(headers)
}
