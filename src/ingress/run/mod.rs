//! Serves the routes on one node.

mod access_log;
mod body;
mod client;
mod client_body;
mod encoder;
mod forward;
mod forward_auth;
mod instance;
mod listeners;
mod metrics;
mod password_checks;
mod policy;
mod rate_limit;
mod request;
mod ruled;
mod table;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::atomic::AtomicU16;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use mesita_api::config::{HTTPS_PORT, IngressConfig};
use mesita_api::discovery::DirectoryChange;
use mesita_api::interfaces::TaskNetwork;
use mesita_base::connections::{ConnectionLimits, Connections};
use mesita_os::host;
use tokio::sync::{Semaphore, mpsc, watch};

use self::access_log::AccessLog;
pub use self::listeners::{Listeners, NewListeners};
use self::metrics::Counters;
pub use self::metrics::IngressMetrics;
use self::password_checks::PasswordChecks;
use self::table::{Table, TableBuilder};

/// The connections of clients may use one in this many file descriptors of the process. Those to instances need about
/// as many.
const DESCRIPTORS_PER_CLIENT: usize = 4;

/// The ingress of a node. Clones share it.
#[derive(Clone)]
pub struct Ingress {
    shared: Arc<Shared>,
}

/// What all connections share.
struct Shared {
    config: IngressConfig,
    limits: Limits,
    network: Arc<dyn TaskNetwork>,
    table: watch::Sender<Arc<Table>>,
    connections: Arc<Connections>,
    counters: Counters,
    access_log: Option<AccessLog>,
    password_checks: PasswordChecks,
    /// Limits the responses that are compressed concurrently.
    encoders: Arc<Semaphore>,
    /// The port in redirects.
    https_port: AtomicU16,
}

/// The limits that have no setting.
#[derive(Clone, Copy, Debug)]
struct Limits {
    /// Time for the TLS handshake, and for the head of a request. A slower client gets the status 408.
    head_timeout: Duration,
    /// Time for which the body of a request may pause. A slower client gets the status 408.
    body_timeout: Duration,
    /// Time for which a connection stays open while its client sends no request, or reads no response. It is above the
    /// 60 s of common load balancers, so that these close first.
    idle_timeout: Duration,
    /// The same after the listener has closed. Most clients send a request meanwhile, and are told to reconnect.
    drain_timeout: Duration,
    /// The same for a connection that has switched to another protocol, such as WebSocket.
    tunnel_timeout: Duration,
    /// Time to connect to an instance while others are left to try.
    connect_timeout: Duration,
    /// Interval at which a request that waits for its response checks its timeouts.
    check_interval: Duration,
    /// Requests in progress for one app, so that an app that hangs leaves room for others. More get the status 503.
    requests_per_app: u64,
}

impl fmt::Debug for Ingress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ingress")
    }
}

impl Ingress {
    /// Creates an ingress that reaches tasks through `network`. It does nothing before [`Ingress::run`].
    #[must_use]
    pub fn new(config: IngressConfig, network: Arc<dyn TaskNetwork>) -> Self {
        Self::with_limits(config, network, Limits::default())
    }

    fn with_limits(config: IngressConfig, network: Arc<dyn TaskNetwork>, limits: Limits) -> Self {
        let total = max_connections();
        // All connections of a load balancer come from one address.
        let is_direct = config.trusted_proxies.is_empty() && config.trusted_networks.is_empty();
        let per_client = if is_direct { total / 2 } else { total };
        let shared = Shared {
            limits,
            network,
            table: watch::Sender::default(),
            connections: Connections::new("ingress", ConnectionLimits { total, per_client }),
            counters: Counters::default(),
            access_log: config.access_log.clone().map(AccessLog::new),
            password_checks: PasswordChecks::default(),
            encoders: Arc::new(Semaphore::new(encoder::MAX_ENCODERS)),
            https_port: AtomicU16::new(config.https.map_or(HTTPS_PORT, |listen| listen.address.port())),
            config,
        };
        Self { shared: Arc::new(shared) }
    }

    /// Follows the directory, and listens while there are routes. If `changes` ends, the last routes stay.
    ///
    /// After `stop`, it accepts no more connections, and returns when the open ones have finished. Dropping the future
    /// ends them at once.
    pub async fn run(
        &self,
        changes: mpsc::Receiver<Vec<DirectoryChange>>,
        listeners: Arc<dyn Listeners>,
        stop: impl Future<Output = ()> + Send,
    ) {
        let stopping = watch::Sender::new(false);
        let serving = self.shared.serve_boxed(changes, &*listeners, stopping.subscribe());
        let stopped = async {
            stop.await;
            stopping.send_replace(true);
            std::future::pending().await
        };
        tokio::select! {
            () = serving => {}
            () = stopped => {}
        }
    }

    /// The metrics at this moment.
    #[must_use]
    pub fn metrics(&self) -> IngressMetrics {
        IngressMetrics::of(&self.shared)
    }
}

impl Shared {
    /// The crate that polls a future compiles it. Without this box, each caller would compile the whole ingress, and for size.
    #[inline(never)]
    fn serve_boxed<'a>(
        self: &'a Arc<Self>,
        changes: mpsc::Receiver<Vec<DirectoryChange>>,
        listeners: &'a dyn Listeners,
        stopping: watch::Receiver<bool>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(self.serve(changes, listeners, stopping))
    }

    async fn serve(
        self: &Arc<Self>,
        changes: mpsc::Receiver<Vec<DirectoryChange>>,
        listeners: &dyn Listeners,
        stopping: watch::Receiver<bool>,
    ) {
        let listen = |is_tls| listeners::serve(self, is_tls, listeners, stopping.clone());
        let following = async {
            self.follow(changes).await;
            std::future::pending().await
        };
        let logging = async {
            match &self.access_log {
                Some(log) => log.keep_writing().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            ((), ()) = async { tokio::join!(listen(false), listen(true)) } => {}
            () = following => {}
            () = logging => {}
            () = self.close_idle_connections() => {}
        }
        if let Some(log) = &self.access_log {
            log.write().await;
        }
    }

    async fn follow(&self, mut changes: mpsc::Receiver<Vec<DirectoryChange>>) {
        let mut builder = TableBuilder::default();
        while let Some(batch) = changes.recv().await {
            let waiting = std::iter::from_fn(|| changes.try_recv().ok()).flatten();
            batch.into_iter().chain(waiting).for_each(|change| builder.apply(change));
            if let Some(table) = builder.build() {
                self.table.send_replace(Arc::new(table));
            }
        }
    }

    /// Closes the connections to instances that have not been used for a while. It never returns.
    async fn close_idle_connections(&self) {
        let mut tables = self.table.subscribe();
        // A node without routes has nothing to wake up for.
        while tables.wait_for(|table| table.has_routes()).await.is_ok() {
            tokio::time::sleep(instance::MAX_IDLE_TIME).await;
            self.table().instances().for_each(instance::Instance::close_idle);
        }
    }

    fn table(&self) -> Arc<Table> {
        Arc::clone(&self.table.borrow())
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            head_timeout: Duration::from_secs(10),
            body_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(75),
            drain_timeout: Duration::from_secs(5),
            tunnel_timeout: Duration::from_secs(3600),
            connect_timeout: Duration::from_secs(1),
            check_interval: Duration::from_millis(250),
            requests_per_app: u64::try_from(max_connections() / 2).unwrap_or(u64::MAX),
        }
    }
}

fn max_connections() -> usize {
    (host::open_files() / DESCRIPTORS_PER_CLIENT).max(2)
}

/// Locks a mutex whose content is valid after every statement.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
