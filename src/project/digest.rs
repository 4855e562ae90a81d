//! Computes the digests in names and labels.

use ring::digest::{SHA256, digest};

/// The SHA-256 digest in hexadecimal digits.
pub(crate) fn sha256(bytes: &[u8]) -> String {
    mesita_base::text::hex(digest(&SHA256, bytes).as_ref())
}
