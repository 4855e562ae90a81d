//! The keys of the secret store, and the encryption of secrets.
//!
//! The registry replicates secrets encrypted (`mesita_state::Secrets`). The keys are never in its log, its
//! snapshots or backups: each master has them in a file of its own ([`SecretKeys`]).
//!
//! 1. `marathon::run::secrets` encrypts a new value ([`SecretKey::seal`]) before the leader proposes it, and decrypts it
//!    for the tasks that it launches ([`SecretKey::open`]).
//! 2. The first secret needs a new key. `node::membership::secret_keys` gives it to a majority of the masters before the
//!    registry records its id. Masters that lack a key ask the others for it.

mod cipher;
mod keys;

pub use cipher::{CipherError, SecretKey};
pub use keys::{KEY_FILE, SecretKeys};
