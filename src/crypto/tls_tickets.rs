//! The tickets with which TLS clients resume their sessions.

use std::sync::Arc;

use rustls::server::ProducesTickets;

/// Encrypts tickets with a random key.
///
/// # Errors
/// The system has no random numbers.
pub fn ticketer() -> Result<Arc<dyn ProducesTickets>, rustls::Error> {
    crate::tls_provider::chosen::Ticketer::new()
}
