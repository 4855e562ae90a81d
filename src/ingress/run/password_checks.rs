//! Verifies passwords without slowing down other requests.
//!
//! Hashes are computed on low-priority threads, on at most half of the CPUs. Each client has one attempt in the queue at
//! a time, so a client that floods a route delays another client's login by only one hash. Correct credentials are
//! cached, so users who are logged in never wait.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mesita_os::host;
use tokio::sync::{Semaphore, oneshot};

use super::lock;
use super::policy::RouteState;
use crate::core::passwords::Credentials;
use crate::core::request::Refusal;

/// Maximum time that a request waits for its password to be checked. It then receives the status 429.
const MAX_WAIT: Duration = Duration::from_secs(15);
/// The pause in a client's queue after a wrong password. Without it, one client keeps a thread busy.
const FAILURE_DELAY: Duration = Duration::from_millis(50);
/// Maximum number of cached credentials of a route. bcrypt ignores the end of a long password, so one user can have many.
const MAX_CACHED_CREDENTIALS: usize = 4096;

/// The fingerprints of the credentials that were correct. A changed password file gets a new cache.
#[derive(Default)]
pub(super) struct VerifiedCredentials(Mutex<HashSet<[u8; 32]>>);

impl VerifiedCredentials {
    pub(super) fn contains(&self, credentials: &Credentials) -> bool {
        let fingerprint = credentials.fingerprint();
        lock(&self.0).contains(&fingerprint)
    }

    fn insert(&self, credentials: &Credentials) {
        let mut cache = lock(&self.0);
        if cache.len() >= MAX_CACHED_CREDENTIALS {
            cache.clear();
        }
        cache.insert(credentials.fingerprint());
    }
}

/// The queue of password checks of all routes.
pub(super) struct PasswordChecks {
    threads: Arc<Semaphore>,
    /// The clients that have requests waiting. The limit on connections bounds their number.
    clients: Mutex<HashMap<IpAddr, Arc<tokio::sync::Mutex<()>>>>,
}

/// A request in the queue of its client. The last one removes that queue.
struct Queued<'a> {
    checks: &'a PasswordChecks,
    client: IpAddr,
    turn: Option<Arc<tokio::sync::Mutex<()>>>,
}

impl Default for PasswordChecks {
    fn default() -> Self {
        Self { threads: Arc::new(Semaphore::new((host::processors() / 2).max(1))), clients: Mutex::default() }
    }
}

impl PasswordChecks {
    /// Whether the credentials belong to a user of the route.
    pub(super) async fn verify(
        &self,
        route: &Arc<RouteState>,
        credentials: Credentials,
        client: IpAddr,
    ) -> Result<bool, Refusal> {
        let turn = Arc::clone(lock(&self.clients).entry(client).or_default());
        let queued = Queued { checks: self, client, turn: Some(turn) };
        let checking = async {
            let _turn = queued.turn.as_ref().ok_or(Refusal::Overloaded)?.lock().await;
            // A browser sends the same credentials in several requests at once.
            if route.verified.contains(&credentials) {
                return Ok(true);
            }
            let is_correct = self.compute(Arc::clone(route), credentials).await?;
            if !is_correct {
                tokio::time::sleep(FAILURE_DELAY).await;
            }
            Ok(is_correct)
        };
        tokio::time::timeout(MAX_WAIT, checking).await.unwrap_or(Err(Refusal::TooManyRequests))
    }

    async fn compute(&self, route: Arc<RouteState>, credentials: Credentials) -> Result<bool, Refusal> {
        let permit = Arc::clone(&self.threads).acquire_owned().await.map_err(|_| Refusal::Overloaded)?;
        let (result, received) = oneshot::channel();
        // A thread from tokio's pool would keep the low priority. The thread holds the permit, because it continues if
        // the client disconnects.
        let spawned = std::thread::Builder::new().name("password check".to_owned()).spawn(move || {
            if let Err(error) = host::lower_thread_priority() {
                tracing::debug!(%error, "checking a password at normal priority");
            }
            let is_correct = route.rules.users.as_ref().is_some_and(|users| users.verify(&credentials));
            if is_correct {
                route.verified.insert(&credentials);
            }
            drop(permit);
            // The client may have disconnected.
            let _ = result.send(is_correct);
        });
        spawned.map_err(|_| Refusal::Overloaded)?;
        received.await.map_err(|_| Refusal::Overloaded)
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        let mut clients = lock(&self.checks.clients);
        self.turn = None;
        if clients.get(&self.client).is_some_and(|turn| Arc::strong_count(turn) == 1) {
            clients.remove(&self.client);
        }
    }
}
