//! The cryptography behind TLS.
//!
//! The program uses ring. The library must not enable that feature of rustls: beside rustls's default provider, it makes the user's
//! own `ClientConfig::builder()` panic. So the library uses graviola, on the processors that graviola supports.

use rustls::crypto::CryptoProvider;
#[cfg(any(feature = "rustls-ring", not(any(target_arch = "x86_64", target_arch = "aarch64"))))]
pub(crate) use rustls::crypto::ring as chosen;
#[cfg(all(not(feature = "rustls-ring"), any(target_arch = "x86_64", target_arch = "aarch64")))]
pub(crate) use rustls_graviola as chosen;

/// The cipher suites, key exchanges and signatures.
#[must_use]
pub fn provider() -> CryptoProvider {
    chosen::default_provider()
}
