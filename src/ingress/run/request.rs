//! Handles one request: finds its route and forwards it, unless the ingress can respond itself.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::upgrade::OnUpgrade;
use hyper::{Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use mesita_api::config::HTTPS_PORT;
use tokio::time::Instant;

use super::access_log::RequestLine;
use super::body::ResponseBody;
use super::client::Client;
use super::client_body::ClientBody;
use super::forward::Forwarding;
use super::instance::Instance;
use super::lock;
use super::metrics::AppCounters;
use super::policy::Policy;
use super::ruled::RuledRequest;
use super::table::Destination;
use crate::core::client_address::behind_proxy;
use crate::core::request::{self as rules, Refusal};

/// Where an ACME server asks for the answer to a challenge (RFC 8555, section 8.3).
const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
/// The status in the log of a request whose client has gone before the response, as in nginx.
const CLIENT_CLOSED: u16 = 499;

/// A request in progress. When it is dropped, it appears in the metrics and in the access log.
pub(super) struct Exchange {
    pub(super) client: Arc<Client>,
    /// The address behind any trusted proxies. `None` if they have reported a malformed one.
    pub(super) client_address: Option<IpAddr>,
    pub(super) started: Instant,
    /// `None` if there is no access log.
    line: Option<Box<RequestLine>>,
    /// `None` if the request has no route.
    pub(super) app: Option<Arc<AppCounters>>,
    /// The instance that was tried last.
    pub(super) instance: Option<Arc<Instance>>,
    pub(super) status: u16,
    pub(super) sent_bytes: u64,
    /// Why the request failed.
    pub(super) problem: Option<String>,
}

/// What the ingress does with a request.
enum Decision {
    Answer(Response<Bytes>),
    /// The value is the host with its port.
    Forward(Arc<Destination>, HeaderValue),
}

pub(super) async fn answer(client: Arc<Client>, request: Request<Incoming>) -> Response<ResponseBody> {
    let (mut head, body) = request.into_parts();
    let body = ClientBody::new(body, &head.headers);
    let mut exchange = Exchange::begin(client, &head);
    let (version, upgrade) = (head.version, head.extensions.remove::<OnUpgrade>());
    let outcome = match decide(&mut exchange, &head) {
        Ok(Decision::Answer(response)) => Ok(response.map(ResponseBody::own)),
        Ok(Decision::Forward(destination, authority)) => match destination.policy.clone() {
            Policy::Open => match exchange.check_load() {
                Ok(()) => Forwarding::new(&mut exchange, head, authority, destination).run(body).await,
                Err(refusal) => Err(refusal),
            },
            Policy::Closed => Err(Refusal::RulesUnavailable),
            Policy::Ruled(state) => {
                let request = RuledRequest { exchange: &mut exchange, destination, state, authority };
                // The box keeps the future of routes without rules small.
                Ok(Box::pin(request.answer(head, body)).await)
            }
        },
        Err(refusal) => Err(refusal),
    };
    let mut response = outcome.unwrap_or_else(|refusal| exchange.refuse(refusal));
    exchange.status = response.status().as_u16();
    if let Some(upgrade) = upgrade.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS) {
        let (client, of_instance) = (Arc::clone(&exchange.client), hyper::upgrade::on(&mut response));
        *lock(&client.tunnel) = Some(Box::pin(tunnel(exchange, upgrade, of_instance)));
        return response;
    }
    if version < Version::HTTP_2 && exchange.client.is_draining.load(Relaxed) {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response.body_mut().attach(exchange);
    response
}

fn decide(exchange: &mut Exchange, head: &Parts) -> Result<Decision, Refusal> {
    let authority = rules::check(head)?;
    let host = rules::host_of(&authority).ok_or(Refusal::BadHost)?;
    let (client, path) = (&exchange.client, head.uri.path());
    let table = client.shared.table();
    // Other tokens may be those of a service that orders certificates itself.
    if let Some(answer) =
        path.strip_prefix(CHALLENGE_PATH).and_then(|token| table.state.challenges.get(token))
    {
        return Ok(Decision::Answer(text(StatusCode::OK, answer.clone())));
    }
    let destination = table.router.find(&host, path).ok_or(Refusal::NoRoute)?.1;
    destination.counters.begin();
    exchange.app = Some(Arc::clone(&destination.counters));
    table.check_path(&host, path, destination)?;
    if destination.redirects && !client.origin.is_secure(&head.headers) {
        return redirect(&host, client.shared.https_port.load(Relaxed), head).map(Decision::Answer);
    }
    Ok(Decision::Forward(Arc::clone(destination), authority))
}

/// Sends the client to the same URL with HTTPS. With the status 308, it keeps the method and the body.
fn redirect(host: &str, port: u16, head: &Parts) -> Result<Response<Bytes>, Refusal> {
    let target =
        head.uri.path_and_query().map(|target| target.as_str()).filter(|target| target.starts_with('/'));
    let port = if port == HTTPS_PORT { String::new() } else { format!(":{port}") };
    let location = HeaderValue::try_from(format!("https://{host}{port}{}", target.unwrap_or("/")));
    let mut response = text(StatusCode::PERMANENT_REDIRECT, "this service uses HTTPS\n".to_owned());
    response.headers_mut().insert(header::LOCATION, location.map_err(|_| Refusal::BadPath)?);
    Ok(response)
}

pub(super) fn text(status: StatusCode, text: String) -> Response<Bytes> {
    let mut response = Response::new(Bytes::from(text));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

/// Copies between a client and an instance that have switched to another protocol.
async fn tunnel(mut exchange: Exchange, client: OnUpgrade, instance: OnUpgrade) {
    let copied = match tokio::try_join!(client, instance) {
        Ok((client, instance)) => {
            tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(instance)).await
        }
        Err(error) => Err(std::io::Error::other(error)),
    };
    match copied {
        Ok((_, to_client)) => exchange.sent_bytes = to_client,
        Err(error) => exchange.problem = Some(error.to_string()),
    }
    drop(exchange);
}

impl Exchange {
    fn begin(client: Arc<Client>, head: &Parts) -> Self {
        client.begin_request();
        let client_address = match client.origin.is_trusted {
            true => behind_proxy(client.address, &head.headers, |hop| client.shared.config.trusts(hop)),
            false => Some(client.address),
        };
        Self {
            client_address,
            started: Instant::now(),
            line: client.shared.access_log.as_ref().map(|_| Box::new(RequestLine::of(head))),
            app: None,
            instance: None,
            status: CLIENT_CLOSED,
            sent_bytes: 0,
            problem: None,
            client,
        }
    }

    /// Rejects a request for an app that has too many in progress.
    pub(super) fn check_load(&self) -> Result<(), Refusal> {
        let load = self.app.as_ref().map_or(0, |app| app.load());
        if load > self.client.shared.limits.requests_per_app { Err(Refusal::Overloaded) } else { Ok(()) }
    }

    /// Notes why the request fails, and returns the response.
    pub(super) fn refuse(&mut self, refusal: Refusal) -> Response<ResponseBody> {
        self.problem.get_or_insert_with(|| refusal.to_string());
        text(refusal.status(), format!("{refusal}\n")).map(ResponseBody::own)
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let shared = &self.client.shared;
        self.client.end_request();
        match &self.app {
            Some(app) => app.end(self.status, self.started.elapsed()),
            // The answer to a challenge is no refusal.
            None => shared.counters.without_route.add(self.problem.is_some().into()),
        }
        if let (Some(log), Some(line)) = (&shared.access_log, &self.line) {
            log.add(line, self);
        }
    }
}
