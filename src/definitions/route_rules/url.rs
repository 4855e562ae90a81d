//! Parses the URLs in rules.

use std::fmt;

use mesita_api::ingress::labels;

/// Maximum length of a URL.
const MAX_URL_BYTES: usize = 2048;

/// An HTTP URL, or only a path. All of its characters are safe in a header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    /// Whether the scheme is `https`.
    pub is_https: bool,
    /// The host in lowercase. `None` if the URL is only a path.
    pub host: Option<String>,
    /// The port, if the URL specifies one.
    pub port: Option<u16>,
    /// The path with its query. It is empty, or starts with a single slash.
    pub target: String,
}

impl Url {
    /// Returns `None` for another scheme, credentials, a fragment, or characters that need percent-encoding.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~:/?@!$&'()*+,;=%".contains(&byte);
        if text.len() > MAX_URL_BYTES || !text.bytes().all(is_allowed) {
            return None;
        }
        if text.starts_with('/') {
            let url = Self { is_https: false, host: None, port: None, target: text.to_owned() };
            return Some(url).filter(|_| !text.starts_with("//"));
        }
        let (scheme, rest) = text.split_once("://")?;
        if !["http", "https"].contains(&scheme) {
            return None;
        }
        let (authority, target) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (host, port) = match authority.split_once(':') {
            Some((host, port)) => (host, Some(port.parse().ok().filter(|port| *port > 0)?)),
            None => (authority, None),
        };
        let host = labels::host(host).ok().filter(|host| !host.starts_with('*'))?;
        Some(Self { is_https: scheme == "https", host: Some(host), port, target: target.to_owned() })
    }

    /// The host, if it is the name of a service and not a domain name.
    #[must_use]
    pub fn service(&self) -> Option<&str> {
        self.host.as_deref().filter(|host| !host.contains('.'))
    }

    /// The host with its port, as in a `Host` header.
    #[must_use]
    pub fn authority(&self) -> Option<String> {
        let host = self.host.as_ref()?;
        Some(self.port.map_or_else(|| host.clone(), |port| format!("{host}:{port}")))
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(authority) = self.authority() {
            let scheme = if self.is_https { "https" } else { "http" };
            write!(f, "{scheme}://{authority}")?;
        }
        f.write_str(&self.target)
    }
}
