//! Reads basic auth credentials, and verifies them against an htpasswd file.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{self, HeaderMap, HeaderValue};
use mesita_definitions::route_rules::BasicAuth;
use mesita_definitions::route_rules::htpasswd::{self, Algorithm, PasswordHash};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};

/// Maximum length of an `Authorization` header. The time to compute an apr1 hash grows with the password.
const MAX_HEADER_BYTES: usize = 1024;
const DEFAULT_REALM: &str = "restricted";

/// The users of a route.
pub(crate) struct Users {
    hashes: BTreeMap<String, PasswordHash>,
    /// The value of `WWW-Authenticate`.
    pub(crate) challenge: HeaderValue,
}

/// The decoded `user:password` of a request.
pub(crate) struct Credentials(Vec<u8>);

impl Credentials {
    /// Returns `None` unless the request has exactly one well-formed `Authorization: Basic` header. The app could read
    /// a second one as the user.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        let mut values = headers.get_all(header::AUTHORIZATION).iter();
        let value = values.next().filter(|value| value.len() <= MAX_HEADER_BYTES)?;
        let (scheme, encoded) = value.to_str().ok()?.split_once(' ')?;
        if values.next().is_some() || !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }
        STANDARD.decode(encoded.trim()).ok().map(Self)
    }

    /// Identifies the credentials in a cache, which then contains no passwords.
    pub(crate) fn fingerprint(&self) -> [u8; 32] {
        let mut fingerprint = [0; 32];
        fingerprint.copy_from_slice(digest(&SHA256, &self.0).as_ref());
        fingerprint
    }
}

impl Users {
    pub(super) fn of(auth: &BasicAuth) -> Option<Self> {
        let realm = auth.realm.as_deref().unwrap_or(DEFAULT_REALM);
        Some(Self {
            hashes: htpasswd::parse(auth.users.as_deref()?).ok()?,
            challenge: HeaderValue::try_from(format!("Basic realm=\"{realm}\", charset=\"UTF-8\"")).ok()?,
        })
    }

    /// Computes a password hash, which takes from microseconds to a second.
    pub(crate) fn verify(&self, credentials: &Credentials) -> bool {
        let mut parts = credentials.0.splitn(2, |byte| *byte == b':');
        let (Some(user), Some(password)) = (parts.next(), parts.next()) else { return false };
        let known = std::str::from_utf8(user).ok().and_then(|user| self.hashes.get(user));
        // An unknown user takes as long as a known one, so that the time does not reveal names.
        let Some(hash) = known.or_else(|| self.hashes.values().next()) else { return false };
        matches(hash, password) && known.is_some()
    }
}

fn matches(hash: &PasswordHash, password: &[u8]) -> bool {
    match hash.algorithm {
        // A hash that cannot be decoded matches no password.
        Algorithm::Bcrypt => bcrypt::verify(password, &hash.text).unwrap_or(false),
        Algorithm::Apr1 => crypt3_rs::crypt::apr1::verify(password, &hash.text),
        Algorithm::Sha1 => {
            let computed = format!("{{SHA}}{}", STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password)));
            // Comparing digests keeps the time independent of the stored hash.
            digest(&SHA256, computed.as_bytes()).as_ref() == digest(&SHA256, hash.text.as_bytes()).as_ref()
        }
    }
}
