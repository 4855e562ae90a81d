//! Detects requests that spell the path of a protected route differently.
//!
//! The ingress matches paths literally, but servers decode and normalize them in many ways. `/%61dmin`, `//admin` and
//! `/Admin` miss the route `/admin`, and would reach the same page through an unprotected route `/`.

use percent_encoding::percent_decode;

use mesita_definitions::routes::has_prefix;

use super::hosts::HostMap;

/// Maximum number of times that a path is decoded. A path that still changes after that is rejected.
const MAX_DECODINGS: usize = 4;

/// The paths of the protected routes, by host.
#[derive(Debug, Default)]
pub(crate) struct ProtectedPaths(HostMap<Vec<ProtectedPath>>);

#[derive(Debug)]
struct ProtectedPath {
    literal: String,
    normalized: String,
}

impl ProtectedPaths {
    pub(crate) fn add(&mut self, host: &str, path: &str) {
        let normalized = normalize(path).unwrap_or_default();
        self.0
            .get_or_insert_with(host, Vec::new)
            .push(ProtectedPath { literal: path.to_owned(), normalized });
    }

    /// Whether some server could read a path as one of a protected route that it does not match literally.
    pub(crate) fn is_evaded_by(&self, host: &str, path: &str) -> bool {
        let mut missed = self.0.find(host).flatten().filter(|one| !has_prefix(path, &one.literal)).peekable();
        if missed.peek().is_none() {
            return false;
        }
        let is_plain =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"/-_".contains(&byte);
        // Most paths are already normalized, and need no allocation.
        if path.bytes().all(is_plain) && !path.contains("//") {
            return missed.any(|one| has_prefix(path, &one.normalized));
        }
        normalize(path).is_none_or(|normalized| missed.any(|one| has_prefix(&normalized, &one.normalized)))
    }
}

/// Whether some server could read a path as leaving its first segments, as in `/public/../admin`.
pub(crate) fn has_dot_segment(path: &str) -> bool {
    path.contains(['.', '%']) && normalize(path).is_none()
}

/// The most permissive reading of a path: decoded, in lowercase, and without empty segments or parameters. `None` if it
/// has a dot segment, which servers resolve in different ways.
fn normalize(path: &str) -> Option<String> {
    let decoded = String::from_utf8_lossy(&decode(path)?).to_lowercase();
    let mut normalized = String::with_capacity(decoded.len());
    for segment in decoded.split(['/', '\\']) {
        // Servlet containers ignore parameters. The other characters end a path that has been decoded once already.
        let name = segment.split([';', '?', '#', '\0']).next().unwrap_or_default();
        let name = name.trim_matches(|letter: char| letter.is_whitespace() || letter.is_control());
        if name == "." || name == ".." {
            return None;
        }
        // Windows ignores trailing dots.
        let name = name.trim_end_matches('.');
        if !name.is_empty() {
            normalized.push('/');
            normalized.push_str(name);
        }
    }
    Some(normalized)
}

fn decode(path: &str) -> Option<Vec<u8>> {
    let mut bytes = path.as_bytes().to_vec();
    for _ in 0..=MAX_DECODINGS {
        let decoded: Vec<u8> = percent_decode(&bytes).collect();
        if decoded.len() == bytes.len() {
            return Some(decoded);
        }
        bytes = decoded;
    }
    None
}
