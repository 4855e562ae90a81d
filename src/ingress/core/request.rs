//! Validates requests and rewrites their headers for the next hop (RFC 9110, section 7.6).

use std::borrow::Cow;
use std::net::IpAddr;

use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode, Version};

pub(crate) const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(crate) const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// Headers that concern one connection only. `proxy` becomes the variable `HTTP_PROXY` in CGI programs.
const HOP_BY_HOP: [&str; 8] = [
    "connection",
    "keep-alive",
    "proxy",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];

/// Why the ingress answers a request itself. The texts contain nothing that the client has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("the request must have exactly one valid Host header")]
    BadHost,
    #[error("the path must start with a slash and must not contain . or .. segments")]
    BadPath,
    #[error("the path is an alternative spelling of a protected path")]
    AmbiguousPath,
    #[error("a user name and password are required")]
    Unauthorized,
    #[error("your IP address is not allowed")]
    AddressNotAllowed,
    #[error("too many requests; try again later")]
    TooManyRequests,
    #[error("the rules of this route cannot be applied")]
    RulesUnavailable,
    #[error("the authentication service is unavailable")]
    AuthUnavailable,
    #[error("the request body is malformed or incomplete")]
    BadBody,
    #[error("this server does not support CONNECT tunnels")]
    Connect,
    #[error("this server supports only chunked transfer encoding")]
    TransferCoding,
    #[error("no service has a route for this host and path")]
    NoRoute,
    #[error("timed out waiting for the request")]
    SlowClient,
    #[error("the request body is too large")]
    TooLarge,
    #[error("the service has no ready instances")]
    NoInstance,
    #[error("the service is handling too many requests")]
    Overloaded,
    #[error("no instance of the service returned a valid response")]
    BadGateway,
    #[error("the service did not respond in time")]
    GatewayTimeout,
}

impl Refusal {
    pub(crate) fn status(self) -> StatusCode {
        match self {
            Self::BadHost | Self::BadPath | Self::AmbiguousPath | Self::BadBody => StatusCode::BAD_REQUEST,
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::AddressNotAllowed => StatusCode::FORBIDDEN,
            Self::TooManyRequests => StatusCode::TOO_MANY_REQUESTS,
            Self::Connect | Self::TransferCoding => StatusCode::NOT_IMPLEMENTED,
            Self::NoRoute => StatusCode::NOT_FOUND,
            Self::SlowClient => StatusCode::REQUEST_TIMEOUT,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::NoInstance | Self::Overloaded | Self::RulesUnavailable | Self::AuthUnavailable => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::BadGateway => StatusCode::BAD_GATEWAY,
            Self::GatewayTimeout => StatusCode::GATEWAY_TIMEOUT,
        }
    }
}

/// The client of a connection, as headers name it.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    address: HeaderValue,
    /// The beginning of its element of `Forwarded`, up to the value of `host`.
    forwarded: String,
    is_tls: bool,
    /// Whether it is a load balancer whose headers count.
    pub(crate) is_trusted: bool,
}

impl Origin {
    pub(crate) fn new(address: IpAddr, is_tls: bool, is_trusted: bool) -> Self {
        let node = if address.is_ipv4() { address.to_string() } else { format!("\"[{address}]\"") };
        let forwarded = format!("for={node};proto={};host=\"", scheme(is_tls));
        let address =
            HeaderValue::try_from(address.to_string()).unwrap_or(HeaderValue::from_static("unknown"));
        Self { address, forwarded, is_tls, is_trusted }
    }

    /// Whether the first client has used HTTPS.
    pub(crate) fn is_secure(&self, headers: &HeaderMap) -> bool {
        self.is_tls
            || (self.is_trusted && headers.get(X_FORWARDED_PROTO).is_some_and(|proto| proto == "https"))
    }

    /// Tells an instance about the client. `authority` must come from [`check`]. `client` is the address behind any trusted
    /// proxies.
    pub(crate) fn add_headers(
        &self,
        headers: &mut HeaderMap,
        authority: &HeaderValue,
        client: Option<IpAddr>,
    ) {
        if !self.is_trusted {
            remove_all(headers, is_about_client);
        } else if headers.contains_key(X_FORWARDED_FOR) {
            // A CDN passes on the X-Real-IP that its client has sent.
            headers.remove(X_REAL_IP);
            let client = client.and_then(|client| HeaderValue::try_from(client.to_string()).ok());
            headers.extend(client.map(|client| (X_REAL_IP, client)));
        }
        let element = [self.forwarded.as_bytes(), authority.as_bytes(), b"\""].concat();
        if let Ok(element) = HeaderValue::try_from(element) {
            append_to_list(headers, header::FORWARDED, element);
        }
        append_to_list(headers, X_FORWARDED_FOR, self.address.clone());
        headers.entry(X_FORWARDED_PROTO).or_insert(HeaderValue::from_static(scheme(self.is_tls)));
        headers.entry(X_FORWARDED_HOST).or_insert_with(|| authority.clone());
        headers.entry(X_REAL_IP).or_insert_with(|| self.address.clone());
    }
}

pub(crate) fn scheme(is_tls: bool) -> &'static str {
    if is_tls { "https" } else { "http" }
}

/// Checks the head of a request. Returns its host with the port, which contains only the characters of names and
/// addresses.
pub(crate) fn check(head: &Parts) -> Result<HeaderValue, Refusal> {
    if head.method == Method::CONNECT {
        return Err(Refusal::Connect);
    }
    let mut hosts = head.headers.get_all(header::HOST).iter();
    // The target counts if it has a host (RFC 9112, section 3.2.2).
    let authority = match (head.uri.authority(), hosts.next(), hosts.next()) {
        (Some(authority), _, None) => {
            HeaderValue::from_str(authority.as_str()).map_err(|_| Refusal::BadHost)?
        }
        (None, Some(host), None) => host.clone(),
        _ => return Err(Refusal::BadHost),
    };
    host_of(&authority).ok_or(Refusal::BadHost)?;
    let is_about_server = head.method == Method::OPTIONS && head.uri.path() == "*";
    if !head.uri.path().starts_with('/') && !is_about_server {
        return Err(Refusal::BadPath);
    }
    let mut codings = head.headers.get_all(header::TRANSFER_ENCODING).iter();
    if codings.next().is_some_and(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"chunked"))
        || codings.next().is_some()
    {
        return Err(Refusal::TransferCoding);
    }
    Ok(authority)
}

/// The host of an authority in lower case, without the port and without a dot at its end. `None` if it is malformed.
pub(crate) fn host_of(authority: &HeaderValue) -> Option<Cow<'_, str>> {
    let text = authority.to_str().ok()?;
    let (host, port) = text.rsplit_once(':').filter(|_| !text.ends_with(']')).unwrap_or((text, ""));
    let is_valid = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            !host.is_empty()
                && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        }
    };
    let host = host.strip_suffix('.').unwrap_or(host);
    let is_lower = !host.bytes().any(|byte| byte.is_ascii_uppercase());
    (is_valid && port.bytes().all(|byte| byte.is_ascii_digit()))
        .then(|| if is_lower { Cow::Borrowed(host) } else { Cow::Owned(host.to_ascii_lowercase()) })
}

/// The port of an authority that [`host_of`] accepts.
pub(crate) fn port_of(authority: &str) -> Option<u16> {
    authority.rsplit_once(':')?.1.parse().ok()
}

/// The protocol to which a request asks to switch, such as `websocket`. Not HTTP/2, with which the client could send
/// requests for any path.
pub(crate) fn upgrade_of(head: &Parts) -> Option<HeaderValue> {
    let protocol = head.headers.get(header::UPGRADE).filter(|_| head.version == Version::HTTP_11)?;
    let is_http = protocol.to_str().ok()?.split(',').any(|name| {
        let name = name.trim().to_ascii_lowercase();
        name.starts_with("h2") || name.starts_with("http")
    });
    (!is_http && has_token(&head.headers, &header::CONNECTION, "upgrade")).then(|| protocol.clone())
}

/// Removes the headers that concern only the connection on which a message came.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let named: Vec<HeaderName> = tokens(headers, &header::CONNECTION)
        .filter(|token| !token.eq_ignore_ascii_case("keep-alive"))
        .filter_map(|token| token.parse().ok())
        .collect();
    // A chunked body has the length that its chunks have.
    let is_chunked = headers.contains_key(header::TRANSFER_ENCODING);
    remove_all(headers, |name| {
        HOP_BY_HOP.contains(&name.as_str())
            || named.contains(name)
            || (is_chunked && name == header::CONTENT_LENGTH)
    });
}

/// Removes what an instance must not get from the headers of a request.
pub(crate) fn clean(headers: &mut HeaderMap) {
    let takes_trailers = has_token(headers, &header::TE, "trailers");
    remove_hop_by_hop(headers);
    // The ingress asks for the body itself.
    headers.remove(header::EXPECT);
    if takes_trailers {
        // gRPC servers insist on it.
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
}

/// Joins the cookies, which HTTP/2 sends one by one and HTTP/1.1 in one header (RFC 9113, section 8.2.3).
pub(crate) fn join_cookies(headers: &mut HeaderMap) {
    if headers.get_all(header::COOKIE).iter().nth(1).is_some()
        && let Some(cookies) = joined(headers.get_all(header::COOKIE).iter(), b"; ")
    {
        headers.insert(header::COOKIE, cookies);
    }
}

/// Whether a header says something about the client. Many frameworks take `_` for `-`.
pub(crate) fn is_about_client(name: &HeaderName) -> bool {
    let name = name.as_str();
    let name = if name.contains('_') { Cow::Owned(name.replace('_', "-")) } else { Cow::Borrowed(name) };
    name == "forwarded" || name == "x-real-ip" || name.starts_with("x-forwarded-")
}

/// Whether a header is one from which some frameworks and auth services take the method or the URL.
pub(crate) fn is_about_original(name: &HeaderName) -> bool {
    ["x-original-method", "x-original-uri", "x-original-url", "x-rewrite-url"]
        .iter()
        .any(|one| is_alike(one, name))
}

/// Removes these headers, and those that a framework would read as the same.
pub(crate) fn remove_lookalikes(headers: &mut HeaderMap, names: &[HeaderName]) {
    remove_all(headers, |name| names.iter().any(|one| is_alike(one.as_str(), name)));
}

/// CGI and its descendants replace all punctuation in a header name with `_`.
fn is_alike(one: &str, other: &HeaderName) -> bool {
    let folded = |byte: u8| if byte.is_ascii_alphanumeric() { byte } else { b'_' };
    one.len() == other.as_str().len() && one.bytes().map(folded).eq(other.as_str().bytes().map(folded))
}

pub(crate) fn remove_all(headers: &mut HeaderMap, is_unwanted: impl Fn(&HeaderName) -> bool) {
    let unwanted: Vec<HeaderName> = headers.keys().filter(|name| is_unwanted(name)).cloned().collect();
    for name in unwanted {
        headers.remove(name);
    }
}

fn append_to_list(headers: &mut HeaderMap, name: HeaderName, value: HeaderValue) {
    let list =
        headers.contains_key(&name).then(|| joined(headers.get_all(&name).iter().chain([&value]), b", "));
    headers.insert(name, list.flatten().unwrap_or(value));
}

fn joined<'a>(values: impl Iterator<Item = &'a HeaderValue>, separator: &[u8]) -> Option<HeaderValue> {
    HeaderValue::try_from(values.map(HeaderValue::as_bytes).collect::<Vec<_>>().join(separator)).ok()
}

pub(super) fn tokens<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}

pub(super) fn has_token(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    tokens(headers, name).any(|other| other.eq_ignore_ascii_case(token))
}
