//! Counts requests and connections. Labels come only from routes and secrets, so clients cannot add series.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mesita_api::metrics::{Kind, Metrics, Writer};
use serde::{Deserialize, Serialize};

use super::Shared;

/// The classes of status codes.
const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];
/// The bounds by which durations are counted, with their labels.
const DURATION_BOUNDS: [(Duration, &str); 7] = [
    (Duration::from_millis(5), "0.005"),
    (Duration::from_millis(25), "0.025"),
    (Duration::from_millis(100), "0.1"),
    (Duration::from_millis(250), "0.25"),
    (Duration::from_secs(1), "1"),
    (Duration::from_secs(5), "5"),
    (Duration::MAX, "+Inf"),
];

#[derive(Debug, Default)]
pub(super) struct Counter(AtomicU64);

/// What happens before a request has a route.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) failed_handshakes: Counter,
    pub(super) slow_clients: Counter,
    pub(super) malformed: Counter,
    pub(super) without_route: Counter,
}

/// The requests for an app.
#[derive(Debug, Default)]
pub(super) struct AppCounters {
    pub(super) app: String,
    pub(super) retries: Counter,
    in_progress: AtomicU64,
    /// Those of them that are waiting for a password check.
    unauthenticated: AtomicU64,
    by_class: [Counter; CLASSES.len()],
    by_duration: [Counter; DURATION_BOUNDS.len()],
}

/// A request that is waiting for a password check.
pub(super) struct PasswordWait<'a>(&'a AtomicU64);

impl Drop for PasswordWait<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The metrics of an ingress at one moment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct IngressMetrics {
    connections: usize,
    /// By their reasons.
    refusals: BTreeMap<String, u64>,
    lost_log_lines: u64,
    apps: BTreeMap<String, AppMetrics>,
    /// In seconds since 1970, by the names of the secrets.
    certificate_ends: BTreeMap<String, f64>,
    hosts_without_certificate: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct AppMetrics {
    in_progress: u64,
    retries: u64,
    by_class: Vec<u64>,
    by_duration: Vec<u64>,
}

impl Counter {
    pub(super) fn add(&self, count: u64) {
        if count > 0 {
            self.0.fetch_add(count, Ordering::Relaxed);
        }
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl AppCounters {
    pub(super) fn new(app: &str) -> Arc<Self> {
        Arc::new(Self { app: app.to_owned(), ..Self::default() })
    }

    /// Counts a request as in progress.
    pub(super) fn begin(&self) {
        self.in_progress.fetch_add(1, Ordering::Relaxed);
    }

    /// Excludes a request from [`Self::load`] until the result is dropped, so that a flood of wrong passwords does not
    /// lock out the users who are logged in.
    pub(super) fn wait_for_password(&self) -> PasswordWait<'_> {
        self.unauthenticated.fetch_add(1, Ordering::Relaxed);
        PasswordWait(&self.unauthenticated)
    }

    /// The number of requests that occupy the app.
    pub(super) fn load(&self) -> u64 {
        self.in_progress.load(Ordering::Relaxed).saturating_sub(self.unauthenticated.load(Ordering::Relaxed))
    }

    pub(super) fn end(&self, status: u16, duration: Duration) {
        self.in_progress.fetch_sub(1, Ordering::Relaxed);
        self.by_class[usize::from(status / 100).clamp(1, CLASSES.len()) - 1].add(1);
        self.by_duration[DURATION_BOUNDS.partition_point(|(bound, _)| *bound < duration)].add(1);
    }

    fn read(&self) -> AppMetrics {
        AppMetrics {
            in_progress: self.in_progress.load(Ordering::Relaxed),
            retries: self.retries.get(),
            by_class: self.by_class.iter().map(Counter::get).collect(),
            by_duration: self.by_duration.iter().map(Counter::get).collect(),
        }
    }
}

impl IngressMetrics {
    pub(super) fn of(shared: &Shared) -> Self {
        let (table, counters, connections) = (shared.table(), &shared.counters, shared.connections.counts());
        let refusals = [
            ("too_many_connections", connections.refused),
            ("handshake", counters.failed_handshakes.get()),
            ("slow_client", counters.slow_clients.get()),
            ("malformed", counters.malformed.get()),
            ("no_route", counters.without_route.get()),
        ];
        let hosts =
            table.state.routes.iter().filter(|route| route.has_https).map(|route| route.host.as_str());
        let lacking: BTreeSet<&str> =
            hosts.filter(|host| table.certificates.by_host.find(host).next().is_none()).collect();
        Self {
            connections: connections.open,
            refusals: refusals.into_iter().map(|(reason, count)| (reason.to_owned(), count)).collect(),
            lost_log_lines: shared.access_log.as_ref().map_or(0, |log| log.lost_lines.get()),
            apps: table.apps.iter().map(|(app, counters)| (app.clone(), counters.read())).collect(),
            certificate_ends: table
                .certificates
                .ends
                .iter()
                .map(|(secret, end)| (secret.clone(), end.seconds()))
                .collect(),
            hosts_without_certificate: lacking.len(),
        }
    }

    /// The numbers of requests that have ended, by app id.
    #[must_use]
    pub fn requests(&self) -> BTreeMap<String, u64> {
        self.apps.iter().map(|(app, metrics)| (app.clone(), metrics.by_class.iter().sum())).collect()
    }

    fn write_apps(&self, out: &mut Writer) {
        out.own_family("ingress_requests", Kind::Counter, "Completed requests, by app and status class");
        for (app, metrics) in &self.apps {
            for (class, count) in CLASSES.into_iter().zip(&metrics.by_class) {
                out.own_sample(&[("app", app), ("status", class)], *count);
            }
        }
        let help = "Requests completed within this many seconds, for histogram_quantile";
        out.own_family("ingress_requests_by_duration", Kind::Counter, help);
        for (app, metrics) in &self.apps {
            let mut sum = 0;
            for ((_, bound), count) in DURATION_BOUNDS.into_iter().zip(&metrics.by_duration) {
                sum += count;
                out.own_sample(&[("app", app), ("le", bound)], sum);
            }
        }
        out.own_family("ingress_requests_in_progress", Kind::Gauge, "Requests and WebSockets in progress");
        self.apps.iter().for_each(|(app, metrics)| out.own_sample(&[("app", app)], metrics.in_progress));
        out.own_family("ingress_retries", Kind::Counter, "Retries after an instance did not respond");
        self.apps.iter().for_each(|(app, metrics)| out.own_sample(&[("app", app)], metrics.retries));
    }
}

impl Metrics for IngressMetrics {
    fn write(&self, out: &mut Writer) {
        out.own(
            "ingress_connections",
            Kind::Gauge,
            "Open client connections to the ingress",
            self.connections,
        );
        self.write_apps(out);
        out.own_family(
            "ingress_refusals",
            Kind::Counter,
            "Connections and requests rejected before reaching a route",
        );
        self.refusals.iter().for_each(|(reason, count)| out.own_sample(&[("reason", reason)], *count));
        let help = "Expiry time of an ingress certificate, in seconds since the Unix epoch";
        out.own_family("ingress_certificate_expiry_seconds", Kind::Gauge, help);
        self.certificate_ends.iter().for_each(|(secret, end)| out.own_sample(&[("secret", secret)], *end));
        let help = "Hosts waiting for their first certificate";
        out.own("ingress_hosts_without_certificate", Kind::Gauge, help, self.hosts_without_certificate);
        let help = "Access log lines dropped because the disk was slow or failed";
        out.own("ingress_lost_log_lines", Kind::Counter, help, self.lost_log_lines);
    }
}
