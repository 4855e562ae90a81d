//! The rules of an ingress route: who may use it, and how requests and responses are changed.
//!
//! An app stores them as JSON in the label `HAPROXY_n_RULES`, next to the other labels of the route. Unknown keys are
//! errors, so a version that cannot apply a rule closes the route instead of ignoring the rule.

mod check;
pub mod htpasswd;
#[cfg(test)]
mod tests;
mod url;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::check::{RuleError, address_range};
pub use self::url::Url;

/// The name of the label, after `HAPROXY_n_`.
pub const RULES: &str = "RULES";

/// All rules of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RouteRules {
    /// The addresses and CIDR ranges of the clients that may use the route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip_allow_list: Option<Vec<String>>,
    /// How many requests each client may send.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<RateLimit>,
    /// The users who may use the route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub basic_auth: Option<BasicAuth>,
    /// The service that decides who may use the route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forward_auth: Option<ForwardAuth>,
    /// Where clients are sent instead of to the app.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redirect_to: Option<Redirect>,
    /// Whether the app receives the path without the route's prefix.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub strip_prefix: bool,
    /// Headers to set on requests. An empty value removes the header.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub request_headers: BTreeMap<String, String>,
    /// Headers to set on responses. An empty value removes the header.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub response_headers: BTreeMap<String, String>,
    /// The encodings for responses, in order of preference.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub compress: Vec<Encoding>,
    /// Replaces the node's `ingress.response_timeout`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Replaces the node's limit on request bodies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_body_bytes: Option<u64>,
}

/// HTTP basic authentication. Exactly one of `secret` and `users` is set.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BasicAuth {
    /// The key in the app's `secrets` whose value is the htpasswd file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// The content of the htpasswd file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub users: Option<String>,
    /// The name that browsers use to tell protected areas apart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub realm: Option<String>,
}

/// Omits the password hashes.
impl fmt::Debug for BasicAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BasicAuth").field("secret", &self.secret).finish_non_exhaustive()
    }
}

/// Asks another service about each request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ForwardAuth {
    /// A URL. A host without dots is a service in the app's group, and any other host is a route of the cluster.
    pub address: String,
    /// The headers to copy from a successful response to the request. Clients cannot set them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copy_headers: Vec<String>,
}

/// A redirect. The rest of the path after the route's prefix, and the query, are appended to the URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Redirect {
    /// A URL, or a path on the same host.
    pub url: String,
    /// The status code.
    #[serde(default = "Redirect::default_status")]
    pub status: u16,
}

impl Redirect {
    /// Permanent Redirect, which preserves the method and the body.
    #[must_use]
    pub fn default_status() -> u16 {
        308
    }
}

/// A token bucket for each client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RateLimit {
    /// The number of requests per period.
    pub average: u32,
    /// The length of the period.
    pub period_ms: u64,
    /// The number of requests that a client may send at once.
    pub burst: u32,
}

/// A content encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Encoding {
    /// Zstandard (RFC 8878).
    Zstd,
    /// gzip (RFC 1952).
    Gzip,
}

impl Encoding {
    /// The name in HTTP headers.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Zstd => "zstd",
            Self::Gzip => "gzip",
        }
    }
}

impl RouteRules {
    /// Parses and validates the value of the label.
    ///
    /// # Errors
    /// The value is not valid JSON, has an unknown key, or has an invalid rule.
    pub fn parse(json: &str) -> Result<Self, RuleError> {
        let rules: Self = serde_json::from_str(json).map_err(|error| RuleError::new("rules", error))?;
        rules.check()?;
        Ok(rules)
    }

    /// The value of the label.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// Whether the rules decide who may use the route.
    #[must_use]
    pub fn restricts_access(&self) -> bool {
        self.ip_allow_list.is_some() || self.basic_auth.is_some() || self.forward_auth.is_some()
    }

    /// The key in the app's `secrets` that has the htpasswd file.
    #[must_use]
    pub fn secret_key(&self) -> Option<&str> {
        self.basic_auth.as_ref()?.secret.as_deref()
    }
}
