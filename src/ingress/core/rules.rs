//! Applies the rules of a route that need neither state nor I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper::http::uri::PathAndQuery;
use hyper::{StatusCode, Uri};
use ipnet::IpNet;
use mesita_definitions::route_rules::{Encoding, ForwardAuth, RateLimit, RouteRules, Url, address_range};

use super::passwords::Users;
use super::request::Refusal;

/// The rules of a route, in the form that requests need.
pub(crate) struct Rules {
    allowed_clients: Option<Vec<IpNet>>,
    pub(crate) rate_limit: Option<RateLimit>,
    pub(crate) users: Option<Users>,
    pub(crate) auth_service: Option<AuthService>,
    redirect: Option<(String, StatusCode)>,
    pub(crate) strips_prefix: bool,
    pub(crate) request_headers: HeaderChanges,
    pub(crate) response_headers: HeaderChanges,
    pub(crate) encodings: Vec<Encoding>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) max_body_bytes: Option<u64>,
}

/// The service that decides about each request of a route.
pub(crate) struct AuthService {
    pub(crate) url: Url,
    pub(crate) authority: HeaderValue,
    pub(crate) target: Uri,
    /// The headers with which it identifies the user to the app.
    pub(crate) identity_headers: Vec<HeaderName>,
}

/// Headers to set, or to remove if their value is empty.
pub(crate) struct HeaderChanges(Vec<(HeaderName, HeaderValue)>);

impl Rules {
    /// Returns `None` if this version cannot apply all of the published rules.
    pub(crate) fn compile(json: &str) -> Option<Self> {
        let rules = RouteRules::parse(json).ok()?;
        let mut compiled = Self {
            allowed_clients: None,
            rate_limit: rules.rate_limit,
            users: None,
            auth_service: None,
            redirect: None,
            strips_prefix: rules.strip_prefix,
            request_headers: HeaderChanges::of(&rules.request_headers)?,
            response_headers: HeaderChanges::of(&rules.response_headers)?,
            encodings: rules.compress,
            timeout: rules.timeout_ms.map(Duration::from_millis),
            max_body_bytes: rules.max_body_bytes,
        };
        if let Some(ranges) = &rules.ip_allow_list {
            let ranges = ranges.iter().map(|text| address_range(text));
            compiled.allowed_clients = Some(ranges.collect::<Option<_>>()?);
        }
        if let Some(auth) = &rules.basic_auth {
            compiled.users = Some(Users::of(auth)?);
        }
        if let Some(auth) = &rules.forward_auth {
            compiled.auth_service = Some(AuthService::of(auth)?);
        }
        if let Some(redirect) = &rules.redirect_to {
            compiled.redirect = Some((redirect.url.clone(), StatusCode::from_u16(redirect.status).ok()?));
        }
        Some(compiled)
    }

    pub(crate) fn restricts_access(&self) -> bool {
        self.allowed_clients.is_some() || self.users.is_some() || self.auth_service.is_some()
    }

    pub(crate) fn is_redirect(&self) -> bool {
        self.redirect.is_some()
    }

    /// Whether the allow list admits a client. `None` is a client whose address a trusted proxy has not reported.
    pub(crate) fn allows(&self, client: Option<IpAddr>) -> bool {
        self.allowed_clients.as_ref().is_none_or(|ranges| {
            client.is_some_and(|client| ranges.iter().any(|range| range.contains(&client)))
        })
    }

    /// The status and the location of the redirect for a request to the route with the path `prefix`.
    pub(crate) fn redirect(
        &self,
        prefix: &str,
        uri: &Uri,
    ) -> Result<Option<(StatusCode, HeaderValue)>, Refusal> {
        let Some((url, status)) = &self.redirect else { return Ok(None) };
        let rest = uri.path().strip_prefix(prefix).filter(|rest| rest.starts_with('/'));
        let mut location = match rest {
            // Browsers read a location that starts with `//` or `/\` as another host.
            Some(rest) => format!("{}/{}", url.trim_end_matches('/'), rest.trim_start_matches(['/', '\\'])),
            None => url.clone(),
        };
        if let Some(query) = uri.query() {
            location = format!("{location}?{query}");
        }
        Ok(Some((*status, HeaderValue::try_from(location).map_err(|_| Refusal::BadPath)?)))
    }
}

/// The path and query of a request without the path of its route.
pub(crate) fn without_prefix(prefix: &str, uri: &Uri) -> Result<PathAndQuery, Refusal> {
    let target = uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let rest = target.strip_prefix(prefix).ok_or(Refusal::BadPath)?;
    let slash = if rest.starts_with('/') { "" } else { "/" };
    PathAndQuery::try_from(format!("{slash}{rest}")).map_err(|_| Refusal::BadPath)
}

impl AuthService {
    fn of(auth: &ForwardAuth) -> Option<Self> {
        let url = Url::parse(&auth.address)?;
        let names = auth.copy_headers.iter().map(|name| name.parse().ok());
        Some(Self {
            authority: HeaderValue::try_from(url.authority()?).ok()?,
            target: if url.target.is_empty() { Uri::from_static("/") } else { url.target.parse().ok()? },
            identity_headers: names.collect::<Option<_>>()?,
            url,
        })
    }
}

impl HeaderChanges {
    fn of(headers: &BTreeMap<String, String>) -> Option<Self> {
        let mut changes = Vec::new();
        for (name, value) in headers {
            changes.push((name.parse().ok()?, HeaderValue::from_bytes(value.trim().as_bytes()).ok()?));
        }
        Some(Self(changes))
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &HeaderName> {
        self.0.iter().map(|(name, _)| name)
    }

    pub(crate) fn apply(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.0 {
            if value.is_empty() {
                headers.remove(name);
            } else {
                headers.insert(name, value.clone());
            }
        }
    }
}
