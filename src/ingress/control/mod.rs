//! Runs on the leader: distributes routes and certificates to all nodes, and orders the certificates that are due.

mod acme;
mod renewal;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use mesita_api::config::{HTTP_PORT, HTTPS_PORT, IngressConfig, IngressListen};
use mesita_api::ingress::IngressState;
use mesita_api::marathon::MarathonError;
use mesita_base::backoff::Backoff;
use mesita_base::time::{Clock, Timestamp};
use mesita_crypto::secrets::SecretKeys;
use mesita_state::{SealedSecret, Secrets, State};
use tokio::sync::watch;
use tokio::time::Instant;

use self::acme::{AcmeClient, OrderError};
use self::renewal::RenewalPoller;
use crate::core::certificate::ServerCertificate;
use crate::core::plan::{ACME_CERTIFICATES, AppRoutes, Inputs, OWN_CERTIFICATES, Plan, StoredCertificate};

/// Interval between checks whether a certificate is due, if nothing changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Shortest time between two plans, which bounds their cost in a busy cluster.
const MIN_PLAN_INTERVAL: Duration = Duration::from_millis(20);
/// Time that a new leader waits for the keys of certificates and password files. Meanwhile, nodes
/// use what the former leader said.
const KEY_TIMEOUT: Duration = Duration::from_secs(5);
/// Pauses between two orders for the same host: the first, its factor, and the longest. Let's Encrypt allows five
/// failures in an hour.
const ORDER_DELAYS: (Duration, f64, Duration) = (Duration::from_secs(60), 3.0, Duration::from_secs(3600));
/// Maximum number of orders at the same time.
const MAX_ORDERS: usize = 4;

/// What the [`Controller`] needs from the master on which it runs.
#[async_trait]
pub trait Cluster: Send + Sync {
    /// The apps and the secrets.
    fn state(&self) -> Arc<State>;

    /// Stores a secret. `is_new` says that it does not exist yet.
    ///
    /// # Errors
    /// The cluster refuses, or this master does not lead any more.
    async fn set_secret(&self, name: &str, value: Vec<u8>, is_new: bool) -> Result<(), MarathonError>;

    /// Removes a secret.
    ///
    /// # Errors
    /// As for [`Cluster::set_secret`].
    async fn remove_secret(&self, name: &str) -> Result<(), MarathonError>;

    /// Tells all nodes.
    fn publish(&self, state: Arc<IngressState>);
}

/// Keeps the routes and the certificates of a cluster up to date during one term of a leader.
pub struct Controller {
    config: IngressConfig,
    store: SecretStore,
    clock: Arc<dyn Clock>,
    routes: AppRoutes,
    certificates: Certificates,
    /// The hosts for which this leader has ordered a certificate, while they still need one.
    attempts: BTreeMap<String, Attempts>,
    /// What the log says already.
    problems: BTreeSet<String>,
}

struct Attempts {
    delays: Backoff,
    /// `None` while an order is in progress.
    next: Option<Instant>,
}

/// Reads and writes secrets.
#[derive(Clone)]
struct SecretStore {
    cluster: Arc<dyn Cluster>,
    keys: SecretKeys,
}

/// The certificates among the secrets.
#[derive(Default)]
struct Certificates {
    usable: BTreeMap<String, StoredCertificate>,
    /// What was read of each secret: its encrypted value, and why it is not usable.
    read: BTreeMap<String, (Vec<u8>, Option<String>)>,
    /// The secrets whose key this master lacks.
    locked: BTreeSet<String>,
}

type Order = BoxFuture<'static, (String, Result<(), OrderError>)>;

impl Controller {
    /// Creates the controller for one term.
    #[must_use]
    pub fn new(
        config: IngressConfig,
        cluster: Arc<dyn Cluster>,
        keys: SecretKeys,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            config,
            store: SecretStore { cluster, keys },
            clock,
            routes: AppRoutes::default(),
            certificates: Certificates::default(),
            attempts: BTreeMap::new(),
            problems: BTreeSet::new(),
        }
    }

    /// Works until `changes` ends, which announces changes of [`Cluster::state`]. Drop the future at the end of the term.
    pub async fn run(mut self, mut changes: watch::Receiver<u64>) {
        self.wait_for_keys().await;
        let challenges = watch::Sender::new(BTreeMap::new());
        let mut pending = challenges.subscribe();
        let acme = self.config.acme.clone();
        let acme = acme.map(|config| {
            Arc::new(AcmeClient::new(config, self.store.clone(), challenges.clone(), Arc::clone(&self.clock)))
        });
        let mut renewals = RenewalPoller::default();
        let mut orders: FuturesUnordered<Order> = FuturesUnordered::new();
        loop {
            changes.borrow_and_update();
            let Plan { mut state, orders: due, obsolete, .. } = self.plan();
            state.challenges.extend(pending.borrow_and_update().clone());
            self.store.cluster.publish(Arc::new(state));
            if let Some(acme) = &acme {
                self.start_orders(acme, due, &mut orders);
                renewals.ask(acme, &self.certificates.usable);
            }
            if let Some(secret) = obsolete.first()
                && let Err(error) = self.store.cluster.remove_secret(secret).await
            {
                tracing::warn!(%error, secret, "cannot remove an expired certificate yet");
            }
            tokio::time::sleep(MIN_PLAN_INTERVAL).await;
            tokio::select! {
                Some((host, outcome)) = orders.next() => self.end_order(&host, outcome),
                () = renewals.answer(&mut self.certificates.usable) => {}
                changed = changes.changed() => if changed.is_err() { return },
                _ = pending.changed() => {}
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    async fn wait_for_keys(&self) {
        let deadline = Instant::now() + KEY_TIMEOUT;
        loop {
            let state = self.store.cluster.state();
            let has_keys = state.secrets().iter().all(|secret| self.store.keys.get(&secret.key_id).is_some());
            if has_keys || Instant::now() >= deadline {
                return;
            }
            tokio::time::sleep(MIN_PLAN_INTERVAL).await;
        }
    }

    /// Plans from the present state, and logs each problem once.
    fn plan(&mut self) -> Plan {
        let state = self.store.cluster.state();
        self.routes.update(&state);
        self.certificates.update(state.secrets(), &self.store);
        let now: Timestamp = self.clock.now().wall;
        let inputs = Inputs {
            certificates: &self.certificates.usable,
            acme: self.config.acme.as_ref().map(|acme| acme.directory.as_str()),
            has_local_names: self.config.has_local_names,
            has_default_ports: self.config.http.iter().chain(&self.config.https).any(is_default),
            now,
        };
        let mut plan = self.routes.plan(inputs, &|name| self.store.open(state.secrets().get(name)?));
        plan.problems.extend(self.certificates.problems());
        for problem in plan.problems.difference(&self.problems) {
            tracing::warn!("ingress: {problem}");
        }
        self.problems = std::mem::take(&mut plan.problems);
        plan
    }

    fn start_orders(
        &mut self,
        acme: &Arc<AcmeClient>,
        due: BTreeSet<String>,
        orders: &mut FuturesUnordered<Order>,
    ) {
        let now = Instant::now();
        self.attempts
            .retain(|host, attempts| due.contains(host) || attempts.next.is_none_or(|next| next > now));
        for host in due {
            let delays = Backoff::new(ORDER_DELAYS.0, ORDER_DELAYS.1, ORDER_DELAYS.2);
            let attempts = self.attempts.entry(host.clone()).or_insert(Attempts { delays, next: Some(now) });
            if orders.len() < MAX_ORDERS && attempts.next.take_if(|next| *next <= now).is_some() {
                let acme = Arc::clone(acme);
                orders.push(Box::pin(async move {
                    let outcome = acme.order(&host).await;
                    (host, outcome)
                }));
            }
        }
    }

    fn end_order(&mut self, host: &str, outcome: Result<(), OrderError>) {
        let Some(attempts) = self.attempts.get_mut(host) else { return };
        // Also after a success: a wrong clock can make a new certificate due at once.
        let delay = attempts.delays.next_delay();
        let delay = outcome.as_ref().err().and_then(OrderError::retry_after).unwrap_or_default().max(delay);
        attempts.next = Some(Instant::now() + delay);
        match outcome {
            Ok(()) => tracing::info!("ingress: obtained a new certificate for {host}"),
            Err(error) => {
                let (error, minutes) = (error.to_string(), delay.as_secs() / 60);
                tracing::warn!(
                    ?error,
                    "ingress: failed to obtain a certificate for {host}; retrying in {minutes} min"
                );
            }
        }
    }
}

/// Checks the new value of a secret, if it is a certificate of the operator. A wrong one would replace the only stored
/// copy of the certificate in use, so the next leader would have none.
///
/// # Errors
/// The ingress cannot use the value.
pub fn check_secret(name: &str, value: &[u8]) -> Result<(), MarathonError> {
    if !name.starts_with(OWN_CERTIFICATES) {
        return Ok(());
    }
    match ServerCertificate::parse(&String::from_utf8_lossy(value)) {
        Ok(_) => Ok(()),
        Err(problem) => Err(MarathonError::BadRequest(format!("invalid value for {name}: {problem}"))),
    }
}

/// Whether a listener has an address at which an app may expect to be.
fn is_default(listen: &IngressListen) -> bool {
    [HTTP_PORT, HTTPS_PORT].contains(&listen.address.port())
        && (listen.address.ip().is_unspecified() || listen.fallback_port.is_some())
}

impl SecretStore {
    /// The text of a secret. `None` if this master cannot decrypt it.
    fn open(&self, secret: &SealedSecret) -> Option<String> {
        let value = self.keys.get(&secret.key_id)?.open(&secret.name, &secret.sealed).ok()?;
        Some(String::from_utf8_lossy(&value).into_owned())
    }

    fn get(&self, name: &str) -> Option<String> {
        self.open(self.cluster.state().secrets().get(name)?)
    }

    async fn set(&self, name: &str, value: &str) -> Result<(), MarathonError> {
        let is_new = self.cluster.state().secrets().get(name).is_none();
        self.cluster.set_secret(name, value.as_bytes().to_vec(), is_new).await
    }
}

impl Certificates {
    /// Reads the secrets that have changed. If a new value is not usable, the former one stays in use.
    fn update(&mut self, secrets: &Secrets, store: &SecretStore) {
        self.read.retain(|name, _| secrets.get(name).is_some());
        self.usable.retain(|name, _| secrets.get(name).is_some());
        self.locked.clear();
        let is_certificate =
            |name: &str| name.starts_with(OWN_CERTIFICATES) || name.starts_with(ACME_CERTIFICATES);
        for secret in secrets.iter().filter(|secret| is_certificate(&secret.name)) {
            if self.read.get(&secret.name).is_some_and(|(sealed, _)| *sealed == secret.sealed) {
                continue;
            }
            let Some(pem) = store.open(secret) else {
                self.locked.insert(secret.name.clone());
                continue;
            };
            let problem = match ServerCertificate::parse(&pem) {
                Ok(parsed) => {
                    self.usable.insert(secret.name.clone(), StoredCertificate { pem, parsed });
                    None
                }
                Err(error) => Some(error.to_string()),
            };
            self.read.insert(secret.name.clone(), (secret.sealed.clone(), problem));
        }
    }

    fn problems(&self) -> impl Iterator<Item = String> {
        let wrong = self.read.iter().filter_map(|(name, (_, problem))| Some((name, problem.as_deref()?)));
        let locked = self.locked.iter().map(|name| (name, "this master cannot decrypt it; set it again"));
        wrong.chain(locked).map(|(name, problem)| format!("cannot use the secret {name}: {problem}"))
    }
}
