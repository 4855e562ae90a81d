//! Decides whether and how a response is compressed.

use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Method, StatusCode};
use mesita_definitions::route_rules::Encoding;

use super::request::{has_token, tokens};

/// Smaller responses fit into one packet anyway.
const MIN_BYTES: u64 = 1024;

/// The media types to compress, in addition to `text/*`, `*+json` and `*+xml`.
const COMPRESSIBLE_TYPES: [&str; 11] = [
    "application/javascript",
    "application/json",
    "application/wasm",
    "application/x-javascript",
    "application/x-ndjson",
    "application/xml",
    "application/yaml",
    "font/otf",
    "font/ttf",
    "image/vnd.microsoft.icon",
    "image/x-icon",
];

/// The encoding that the client prefers. Of equally good ones, the first in `offered` is chosen.
pub(crate) fn negotiate(offered: &[Encoding], method: &Method, request: &HeaderMap) -> Option<Encoding> {
    if method == Method::HEAD {
        return None;
    }
    let mut best = (0.0, None);
    for encoding in offered {
        let quality = quality_of(request, encoding.name()).or_else(|| quality_of(request, "*"));
        if let Some(quality) = quality.filter(|quality| *quality > best.0) {
            best = (quality, Some(*encoding));
        }
    }
    best.1
}

fn quality_of(request: &HeaderMap, name: &str) -> Option<f32> {
    tokens(request, &header::ACCEPT_ENCODING).find_map(|token| {
        let (coding, weight) = token.split_once(';').unwrap_or((token, "q=1"));
        if !coding.trim().eq_ignore_ascii_case(name) {
            return None;
        }
        let quality = weight.split_once('=').and_then(|(_, number)| number.trim().parse().ok());
        Some(quality.unwrap_or(0.0))
    })
}

/// Whether a response is worth compressing, and may be changed. Server-sent events are never compressed.
pub(crate) fn is_compressible(status: StatusCode, headers: &HeaderMap, length: Option<u64>) -> bool {
    let has_whole_body = !status.is_informational() && ![204, 205, 206, 304].contains(&status.as_u16());
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    has_whole_body
        && length.is_none_or(|length| length >= MIN_BYTES)
        && content_type.is_some_and(is_compressible_type)
        && !headers.contains_key(header::CONTENT_ENCODING)
        && !headers.contains_key(header::CONTENT_RANGE)
        && !has_token(headers, &header::CACHE_CONTROL, "no-transform")
}

fn is_compressible_type(content_type: &str) -> bool {
    let media_type = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    if media_type == "text/event-stream" || media_type.starts_with("application/grpc") {
        return false;
    }
    media_type.starts_with("text/")
        || media_type.ends_with("+json")
        || media_type.ends_with("+xml")
        || COMPRESSIBLE_TYPES.contains(&media_type.as_str())
}

/// Tells caches that other clients may receive another encoding.
pub(crate) fn add_vary(headers: &mut HeaderMap) {
    if !has_token(headers, &header::VARY, "accept-encoding") {
        headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    }
}

/// Changes the headers of a response whose body is compressed.
pub(crate) fn describe(headers: &mut HeaderMap, encoding: Encoding) {
    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static(encoding.name()));
    // These describe the uncompressed bytes.
    for name in ["content-length", "accept-ranges", "content-digest", "content-md5", "repr-digest"] {
        headers.remove(name);
    }
    if let Some(tag) = headers.get(header::ETAG).filter(|tag| !tag.as_bytes().starts_with(b"W/"))
        && let Ok(weak) = HeaderValue::try_from([b"W/", tag.as_bytes()].concat())
    {
        headers.insert(header::ETAG, weak);
    }
}
