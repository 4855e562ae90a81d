//! The cryptography behind TLS.
//!
//! The program uses ring. The library must not enable that feature of rustls: beside rustls's default provider, it makes the user's
//! own `ClientConfig::builder()` panic. So the library uses graviola, on the processors that graviola supports.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
#[cfg(any(feature = "rustls-ring", not(any(target_arch = "x86_64", target_arch = "aarch64"))))]
use rustls::crypto::ring as chosen;
use rustls::server::ProducesTickets;
#[cfg(all(not(feature = "rustls-ring"), any(target_arch = "x86_64", target_arch = "aarch64")))]
use rustls_graviola as chosen;

/// The cipher suites, key exchanges and signatures.
#[must_use]
pub fn provider() -> CryptoProvider {
    chosen::default_provider()
}

/// Encrypts the tickets with which clients resume their sessions.
///
/// # Errors
/// The system has no random numbers.
pub fn ticketer() -> Result<Arc<dyn ProducesTickets>, rustls::Error> {
    chosen::Ticketer::new()
}
