//! Handles a request to a route with rules.
//!
//! The rules apply in this order: the allow list, the rate limit, basic auth, forward auth, the redirect, and then the
//! changes to the request and the response. Cheap checks come first, so that a rejected client costs little.

use std::sync::Arc;
use std::time::Duration;

use hyper::Response;
use hyper::body::Body as _;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use mesita_definitions::route_rules::Encoding;

use super::body::ResponseBody;
use super::client_body::ClientBody;
use super::encoder::Encoder;
use super::forward::Forwarding;
use super::forward_auth::{self, AuthDecision};
use super::policy::RouteState;
use super::request::{Exchange, text};
use super::table::Destination;
use crate::core::client_address::limit_key;
use crate::core::compression;
use crate::core::passwords::Credentials;
use crate::core::request::Refusal;
use crate::core::rules::without_prefix;

const X_FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");

/// A request whose route has been found.
pub(super) struct RuledRequest<'a> {
    pub(super) exchange: &'a mut Exchange,
    pub(super) destination: Arc<Destination>,
    pub(super) state: Arc<RouteState>,
    /// The host with its port.
    pub(super) authority: HeaderValue,
}

impl RuledRequest<'_> {
    pub(super) async fn answer(mut self, head: Parts, body: ClientBody) -> Response<ResponseBody> {
        let state = Arc::clone(&self.state);
        let encoding = compression::negotiate(&state.rules.encodings, &head.method, &head.headers);
        let outcome = self.respond(head, body).await;
        let mut response = outcome.unwrap_or_else(|refusal| self.exchange.refuse(refusal));
        state.rules.response_headers.apply(response.headers_mut());
        if !state.rules.encodings.is_empty() {
            self.compress(&mut response, encoding);
        }
        response
    }

    async fn respond(&mut self, head: Parts, body: ClientBody) -> Result<Response<ResponseBody>, Refusal> {
        let state = Arc::clone(&self.state);
        let rules = &state.rules;
        if let Some(rejection) = self.check_client(&head).await? {
            return Ok(rejection);
        }
        self.exchange.check_load()?;
        let mut approval = None;
        if let Some(service) = &rules.auth_service {
            let asking = forward_auth::ask(self.exchange, service, &self.destination, &head, &self.authority);
            match Box::pin(asking).await? {
                AuthDecision::Approved(approved) => approval = Some(approved),
                AuthDecision::Rejected(response) => return Ok(*response),
            }
        }
        let prefix = &self.destination.path;
        if let Some((status, location)) = rules.redirect(prefix, &head.uri)? {
            let mut response = text(status, "this page has moved\n".to_owned()).map(ResponseBody::own);
            response.headers_mut().insert(header::LOCATION, location);
            return Ok(response);
        }
        let mut target = None;
        if rules.strips_prefix && !prefix.is_empty() {
            target = Some(without_prefix(prefix, &head.uri)?);
        }
        let destination = Arc::clone(&self.destination);
        let mut forwarding = Forwarding::new(self.exchange, head, self.authority.clone(), destination);
        forwarding.set_limits(rules.timeout, rules.max_body_bytes);
        if let Some(target) = target {
            forwarding.set_target(target);
            let prefix = HeaderValue::try_from(prefix).map_err(|_| Refusal::BadPath)?;
            forwarding.headers().insert(X_FORWARDED_PREFIX, prefix);
        }
        rules.request_headers.apply(forwarding.headers());
        let Some(approval) = approval else { return forwarding.run(body).await };
        forwarding.headers().extend(approval.identity);
        let mut response = forwarding.run(body).await?;
        for cookie in approval.cookies {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        Ok(response)
    }

    /// Applies the allow list, the rate limit and basic auth. Returns the response for a client that may try again.
    async fn check_client(&mut self, head: &Parts) -> Result<Option<Response<ResponseBody>>, Refusal> {
        let state = Arc::clone(&self.state);
        if !state.rules.allows(self.exchange.client_address) {
            return Err(Refusal::AddressNotAllowed);
        }
        let client = limit_key(self.exchange.client_address.unwrap_or(self.exchange.client.address));
        if let Some(Err(wait)) = state.limiter.as_ref().map(|limiter| limiter.check(client)) {
            let mut response = self.exchange.refuse(Refusal::TooManyRequests);
            response.headers_mut().insert(header::RETRY_AFTER, whole_seconds(wait).into());
            return Ok(Some(response));
        }
        let Some(users) = &state.rules.users else { return Ok(None) };
        let is_user = match Credentials::of(&head.headers) {
            None => false,
            Some(credentials) if state.verified.contains(&credentials) => true,
            Some(credentials) => {
                let _waiting = self.destination.counters.wait_for_password();
                Box::pin(self.exchange.client.shared.password_checks.verify(&state, credentials, client))
                    .await?
            }
        };
        if is_user {
            return Ok(None);
        }
        let mut response = self.exchange.refuse(Refusal::Unauthorized);
        response.headers_mut().insert(header::WWW_AUTHENTICATE, users.challenge.clone());
        Ok(Some(response))
    }

    fn compress(&self, response: &mut Response<ResponseBody>, encoding: Option<Encoding>) {
        let length = response.body().size_hint().exact();
        if !compression::is_compressible(response.status(), response.headers(), length) {
            return;
        }
        compression::add_vary(response.headers_mut());
        let Some(encoding) = encoding else { return };
        let Ok(permit) = Arc::clone(&self.exchange.client.shared.encoders).try_acquire_owned() else {
            return;
        };
        match Encoder::new(encoding, length, permit) {
            Ok(encoder) => {
                compression::describe(response.headers_mut(), encoding);
                response.body_mut().compress_with(encoder);
            }
            Err(error) => tracing::debug!(%error, "sending a response uncompressed"),
        }
    }
}

fn whole_seconds(wait: Duration) -> u64 {
    wait.as_secs() + u64::from(wait.subsec_nanos() > 0)
}
