//! Validates rules, so that nothing in them can break the framing of a request or inject a header.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use super::{BasicAuth, ForwardAuth, RateLimit, Redirect, RouteRules, Url, htpasswd};

/// Maximum number of entries in an allow list, which each request searches.
const MAX_ADDRESS_RANGES: usize = 1000;
/// Maximum number of headers in a rule.
const MAX_HEADERS: usize = 50;
/// Maximum size of a header's name and value. Many servers reject longer lines.
const MAX_HEADER_BYTES: usize = 8000;
/// Maximum length of a realm.
const MAX_REALM_BYTES: usize = 100;
/// Maximum timeout, and maximum period of a rate limit.
const MAX_DURATION_MS: u64 = 24 * 3600 * 1000;
/// Maximum `average` and `burst` of a rate limit.
const MAX_REQUESTS: u32 = 100_000;

/// The headers that describe a connection or the framing of a message. Only the ingress sets them.
const RESERVED_HEADERS: [&str; 11] = [
    "connection",
    "content-encoding",
    "content-length",
    "expect",
    "host",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// An invalid rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{rule}: {problem}")]
pub struct RuleError {
    /// The key of the rule.
    pub rule: &'static str,
    /// What is wrong, and what is allowed.
    pub problem: String,
}

impl RuleError {
    pub(crate) fn new(rule: &'static str, problem: impl ToString) -> Self {
        Self { rule, problem: problem.to_string() }
    }
}

/// Parses an IP address or a CIDR range.
#[must_use]
pub fn address_range(text: &str) -> Option<IpNet> {
    match text.parse::<IpAddr>() {
        Ok(address) => Some(address.to_canonical().into()),
        Err(_) => text.parse().ok(),
    }
}

impl RouteRules {
    /// Validates all rules.
    ///
    /// # Errors
    /// Returns the first invalid rule.
    pub fn check(&self) -> Result<(), RuleError> {
        self.ip_allow_list.as_deref().map_or(Ok(()), check_allow_list)?;
        self.rate_limit.map_or(Ok(()), check_rate_limit)?;
        self.basic_auth.as_ref().map_or(Ok(()), check_basic_auth)?;
        self.forward_auth.as_ref().map_or(Ok(()), check_forward_auth)?;
        self.redirect_to.as_ref().map_or(Ok(()), check_redirect)?;
        check_headers("request_headers", &self.request_headers)?;
        check_headers("response_headers", &self.response_headers)?;
        if self.timeout_ms.is_some_and(|timeout| !(1..=MAX_DURATION_MS).contains(&timeout)) {
            return Err(RuleError::new("timeout", "use a duration from 1ms to 24h"));
        }
        if self.max_body_bytes == Some(0) {
            return Err(RuleError::new("max_body_size", "use a size of at least 1 byte"));
        }
        Ok(())
    }
}

fn check_allow_list(ranges: &[String]) -> Result<(), RuleError> {
    let invalid = |problem: String| Err(RuleError::new("ip_allow_list", problem));
    if !(1..=MAX_ADDRESS_RANGES).contains(&ranges.len()) {
        return invalid(format!("list from 1 to {MAX_ADDRESS_RANGES} addresses or ranges"));
    }
    match ranges.iter().find(|text| address_range(text).is_none()) {
        Some(text) => invalid(format!("{text:?} is not an IP address or a range such as 192.0.2.0/24")),
        None => Ok(()),
    }
}

fn check_rate_limit(limit: RateLimit) -> Result<(), RuleError> {
    if [limit.average, limit.burst].iter().any(|count| !(1..=MAX_REQUESTS).contains(count)) {
        let problem = format!("average and burst must be from 1 to {MAX_REQUESTS}");
        return Err(RuleError::new("rate_limit", problem));
    }
    if !(1..=MAX_DURATION_MS).contains(&limit.period_ms) {
        return Err(RuleError::new("rate_limit", "use a period from 1ms to 24h"));
    }
    Ok(())
}

fn check_basic_auth(auth: &BasicAuth) -> Result<(), RuleError> {
    let invalid = |problem: String| RuleError::new("basic_auth", problem);
    match (&auth.secret, &auth.users) {
        (Some(_), None) => {}
        (None, Some(users)) => drop(htpasswd::parse(users).map_err(|error| invalid(error.to_string()))?),
        _ => return Err(invalid("specify either secret or users".to_owned())),
    }
    let realm = auth.realm.as_deref().unwrap_or_default();
    let is_plain = |byte: u8| (b' '..=b'~').contains(&byte) && !b"\"\\".contains(&byte);
    if realm.len() > MAX_REALM_BYTES || !realm.bytes().all(is_plain) {
        return Err(invalid(format!(
            "the realm may have up to {MAX_REALM_BYTES} ASCII characters, without quotes or backslashes"
        )));
    }
    Ok(())
}

fn check_forward_auth(auth: &ForwardAuth) -> Result<(), RuleError> {
    let is_usable = Url::parse(&auth.address).is_some_and(|url| match &url.host {
        None => false,
        Some(_) if url.service().is_some() => !url.is_https,
        Some(host) => url.port.is_none() && host.parse::<IpAddr>().is_err(),
    });
    if !is_usable {
        let problem = format!(
            "{:?} is not a valid address; use a service of this project, as in http://auth:4180/, or a \
             route of this cluster, as in https://auth.example.com/check",
            auth.address
        );
        return Err(RuleError::new("forward_auth", problem));
    }
    check_names("forward_auth", auth.copy_headers.iter())
}

fn check_redirect(redirect: &Redirect) -> Result<(), RuleError> {
    if Url::parse(&redirect.url).is_none_or(|url| url.target.contains('?')) {
        let problem = format!(
            "{:?} is not a valid target; use a URL such as https://example.com or a path such as /new, \
             without a query",
            redirect.url
        );
        return Err(RuleError::new("redirect_to", problem));
    }
    if ![301, 302, 303, 307, 308].contains(&redirect.status) {
        return Err(RuleError::new("redirect_to", "the status must be 301, 302, 303, 307 or 308"));
    }
    Ok(())
}

fn check_headers(rule: &'static str, headers: &BTreeMap<String, String>) -> Result<(), RuleError> {
    check_names(rule, headers.keys())?;
    for (name, value) in headers {
        if value.chars().any(char::is_control) {
            let problem = format!(
                "the value of {name} contains a line break or another control character; in YAML, use >- \
                 for a long value"
            );
            return Err(RuleError::new(rule, problem));
        }
        if name.len() + value.len() > MAX_HEADER_BYTES {
            return Err(RuleError::new(rule, format!("{name} is longer than {MAX_HEADER_BYTES} bytes")));
        }
    }
    Ok(())
}

fn check_names<'a>(rule: &'static str, names: impl Iterator<Item = &'a String>) -> Result<(), RuleError> {
    let invalid = |problem: String| Err(RuleError::new(rule, problem));
    let mut seen = BTreeSet::new();
    for name in names {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if !(1..=MAX_HEADER_BYTES).contains(&name.len()) || !name.bytes().all(is_allowed) {
            return invalid(format!("{name:?} is not a valid header name; use letters, digits and dashes"));
        }
        let lowercase = name.to_ascii_lowercase();
        if RESERVED_HEADERS.contains(&lowercase.as_str()) {
            return invalid(format!("the ingress manages the header {name} itself; remove it"));
        }
        if !seen.insert(lowercase) {
            return invalid(format!("the header {name} is listed twice"));
        }
        if seen.len() > MAX_HEADERS {
            return invalid(format!("list at most {MAX_HEADERS} headers"));
        }
    }
    Ok(())
}
