//! Derives the cluster's routes from its apps, and their certificates from its secrets.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use mesita_api::ingress::labels::{Backend, BackendPort};
use mesita_api::ingress::{Certificate, IngressState, Route};
use mesita_base::time::Timestamp;
use mesita_definitions::routes::{RequestedRoutes, RequestedRules, RouteRank, is_http_proxy, route_rank};
use mesita_definitions::{AppSpec, ids};
use mesita_state::{AppEntry, AppVersion, Instance, State};

use super::certificate::ServerCertificate;
use super::published::RulePublisher;

/// The folder of the secrets in which operators store certificates.
pub(crate) const OWN_CERTIFICATES: &str = "ingress/certificates/";
/// The folder of the secrets with certificates from ACME. The host follows.
pub(crate) const ACME_CERTIFICATES: &str = "ingress/acme/certificates/";
/// Maximum size of all certificates in use, which each node gets in one message. The rest stay unused.
const MAX_CERTIFICATE_BYTES: usize = 8 << 20;

/// The routes that apps ask for. It reads each version of an app once.
#[derive(Debug, Default)]
pub(crate) struct AppRoutes {
    state: State,
    /// Only the apps that have a label of the ingress in some version. The versions are in the order of time.
    apps: BTreeMap<String, BTreeMap<i64, RequestedRoutes>>,
    /// The apps that need port 80 or 443 of their machines. `None` while no app has routes, which saves reading them all.
    other_proxies: Option<BTreeSet<String>>,
}

/// A route that a version of an app asks for.
struct RouteCandidate {
    rank: RouteRank,
    /// Keeps the routes of an app in the order of its labels. The first one also serves its local name.
    position: usize,
    route: Route,
    /// What the labels say about redirects.
    redirects: Option<bool>,
    rules: Option<Arc<RequestedRules>>,
    /// Whether the app has rules that cannot be applied.
    is_closed: bool,
    /// The apps and versions that have these rules for the route.
    versions: Vec<(String, i64)>,
    /// An earlier version of the same app that still has instances, and has other rules.
    predecessor: Option<Box<Self>>,
}

impl RouteCandidate {
    /// Takes note of another version, or another replica, that asks for the same route.
    fn merge(&mut self, other: Self) {
        if other.rules == self.rules {
            self.versions.extend(other.versions);
        } else if other.rank.is_leaving && !other.is_closed {
            self.predecessor.get_or_insert_with(|| Box::new(other));
        }
    }

    fn is_protected(&self) -> bool {
        self.rules.as_ref().is_some_and(|requested| requested.rules.restricts_access())
    }

    /// The version whose rules apply until an instance of this one is ready. An open route is protected immediately.
    fn interim_version(&self) -> Option<&Self> {
        let is_urgent = |earlier: &Self| self.is_closed || self.is_protected() && !earlier.is_protected();
        self.predecessor.as_deref().filter(|earlier| !is_urgent(earlier))
    }
}

/// A certificate among the secrets.
#[derive(Clone, Debug)]
pub(crate) struct StoredCertificate {
    pub(crate) pem: String,
    pub(crate) parsed: ServerCertificate,
}

/// What the plan depends on besides the apps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Inputs<'a> {
    /// By the names of their secrets.
    pub(crate) certificates: &'a BTreeMap<String, StoredCertificate>,
    /// The directory of the ACME server, if there is one.
    pub(crate) acme: Option<&'a str>,
    pub(crate) has_local_names: bool,
    /// Whether the ingress would take port 80 or 443 of all addresses, or of loopback in `dev`.
    pub(crate) has_default_ports: bool,
    pub(crate) now: Timestamp,
}

/// What all nodes get, and what the leader has to do.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// It has no ACME challenges.
    pub(crate) state: IngressState,
    /// The hosts for which a certificate must be ordered.
    pub(crate) orders: BTreeSet<String>,
    /// The secrets with certificates from ACME that have expired and have no route.
    pub(crate) obsolete: Vec<String>,
    /// What the operator should know.
    pub(crate) problems: BTreeSet<String>,
}

/// The first line of a secret with a certificate from ACME. After a change of the server, for example from staging to
/// production, the certificates of the former one are due.
pub(crate) fn issuer_line(directory: &str) -> String {
    format!("Issued by {directory}\n")
}

impl AppRoutes {
    /// Follows a change of the apps.
    pub(crate) fn update(&mut self, state: &State) {
        for (id, _, entry) in self.state.apps().changes(state.apps()) {
            if let Some(proxies) = &mut self.other_proxies {
                proxies.remove(id);
                proxies.extend(entry.is_some_and(|entry| is_proxy(&entry.current)).then(|| id.clone()));
            }
            let known = self.apps.remove(id).unwrap_or_default();
            let versions = entry.map(|entry| read_versions(entry, &known)).unwrap_or_default();
            if versions.values().any(|version| !version.backends.is_empty() || !version.problems.is_empty()) {
                self.apps.insert(id.clone(), versions);
            }
        }
        if self.other_proxies.is_none() && !self.apps.is_empty() {
            let proxies = state.apps().iter().filter(|(_, entry)| is_proxy(&entry.current));
            self.other_proxies = Some(proxies.map(|(id, _)| id.clone()).collect());
        }
        self.state = state.clone();
    }

    /// `secret` returns the value of a secret.
    pub(crate) fn plan(&self, inputs: Inputs<'_>, secret: &dyn Fn(&str) -> Option<String>) -> Plan {
        let mut plan = Plan::default();
        let mut publisher = RulePublisher::default();
        let mut used = BTreeSet::new();
        let candidates = self.candidates(inputs, &mut plan.problems);
        for candidate in granted(candidates, &mut plan.problems) {
            if let Some(earlier) = candidate.interim_version() {
                let tasks = self.tasks_of(&candidate.versions);
                publisher.attach_interim(&candidate.route, earlier.rules.as_deref(), &tasks, secret);
            }
            let RouteCandidate { mut route, redirects, rules, is_closed, .. } = candidate;
            let found = best_certificate(&route.host, inputs);
            used.extend(found.map(|(secret, _)| secret));
            let is_current = |(secret, stored): (&String, &StoredCertificate), directory| match is_own(secret)
            {
                true => !stored.parsed.has_expired(inputs.now),
                false => !stored.parsed.is_due(inputs.now) && stored.pem.starts_with(&issuer_line(directory)),
            };
            let acme = inputs.acme.filter(|_| is_public(&route.host));
            if acme.is_some_and(|directory| !found.is_some_and(|found| is_current(found, directory))) {
                plan.orders.insert(route.host.clone());
            } else if let Some((secret, _)) =
                found.filter(|(_, stored)| stored.parsed.has_expired(inputs.now))
            {
                plan.problems
                    .insert(format!("the certificate in the secret {secret} has expired; replace it"));
            }
            route.has_https = found.is_some() || acme.is_some();
            route.redirects = redirects.unwrap_or(route.has_https);
            if is_closed {
                publisher.close(&mut route);
            } else if let Some(Err(error)) = rules.map(|rules| publisher.attach(&mut route, &rules, secret)) {
                plan.problems.insert(format!("the route {}{} is closed: {error}", route.host, route.path));
            }
            plan.state.routes.push(route);
        }
        publisher.finish(&mut plan.state);
        plan.add_certificates(&used, inputs);
        if !plan.state.routes.is_empty() {
            self.state.framework_id().unwrap_or_default().clone_into(&mut plan.state.framework_id);
        }
        plan
    }

    /// What the versions in use ask for.
    fn candidates(&self, inputs: Inputs<'_>, problems: &mut BTreeSet<String>) -> Vec<RouteCandidate> {
        let has_local_names = inputs.has_local_names;
        let other_proxy = self.other_proxies.iter().flatten().next().filter(|_| inputs.has_default_ports);
        let mut candidates = Vec::new();
        for (app, versions) in &self.apps {
            let owner = versions
                .values()
                .next_back()
                .and_then(|version| version.replica_set_id.as_ref())
                .unwrap_or(app);
            let local_name = format!("{}.localhost", ids::reversed(owner));
            let current = versions.keys().next_back();
            for (time, version) in self.versions_in_use(app, versions) {
                problems.extend(version.problems.iter().map(|problem| format!("app {app} has {problem}")));
                for (backend, (host, path)) in version.routes() {
                    let rules = version.rules_of((host, path)).cloned();
                    if other_proxy.is_some_and(|proxy| leaves_to(proxy, backend, problems)) {
                        if rules.is_some() {
                            problems
                                .insert(format!("the rules of {host}{path} have no effect in another proxy"));
                        }
                        continue;
                    }
                    let history = versions.range(..=time).rev().map(|(time, version)| (*time, version));
                    let Some(mut rank) = route_rank(history, (host, path)) else { continue };
                    rank.is_leaving |= current != Some(&time);
                    if has_local_names || host != local_name {
                        let is_served = !version.only_redirects(backend);
                        let local_name = (has_local_names && is_served).then(|| local_name.clone());
                        let versions = vec![(app.clone(), time)];
                        let (host, path, app) = (host.to_owned(), path.to_owned(), owner.clone());
                        let route = Route { host, path, app, local_name, ..Route::default() };
                        candidates.push(RouteCandidate {
                            rank,
                            position: candidates.len(),
                            route,
                            redirects: backend.redirects,
                            rules,
                            is_closed: version.has_invalid_rules,
                            versions,
                            predecessor: None,
                        });
                    }
                }
            }
        }
        candidates
    }

    fn instances_of(&self, app: &str) -> Vec<&Arc<Instance>> {
        let instances = self.state.instances();
        let prefix = task_prefix(app);
        let own = instances.keys_after(&prefix).take_while(|id| id.starts_with(&prefix));
        own.filter_map(|id| instances.get(id)).collect()
    }

    /// The IDs of the tasks that run one of these versions.
    fn tasks_of(&self, versions: &[(String, i64)]) -> Vec<&str> {
        let mut tasks = Vec::new();
        for (app, time) in versions {
            let own = self.instances_of(app).into_iter().filter(|instance| instance.version_ns == *time);
            tasks.extend(own.map(|instance| instance.task_id.as_str()));
        }
        tasks
    }

    /// The current version of an app, then those that instances still run.
    fn versions_in_use<'a>(
        &self,
        app: &str,
        versions: &'a BTreeMap<i64, RequestedRoutes>,
    ) -> impl Iterator<Item = (i64, &'a RequestedRoutes)> {
        let mut times: BTreeSet<i64> = self.instances_of(app).iter().map(|one| one.version_ns).collect();
        let current = self.state.apps().get(app).map(|entry| entry.current.version_ns);
        times.retain(|time| Some(*time) != current);
        current.into_iter().chain(times).filter_map(|time| Some((time, versions.get(&time)?)))
    }
}

impl Plan {
    fn add_certificates(&mut self, used: &BTreeSet<&String>, inputs: Inputs<'_>) {
        let mut ranked: Vec<_> = inputs.certificates.iter().collect();
        ranked.sort_by_key(|certificate| rank(*certificate, inputs.now));
        let mut bytes = 0;
        for (secret, stored) in ranked {
            // A route for a wildcard has hosts that only clients name.
            let is_below_wildcard = || {
                let mut wildcards = self.state.routes.iter().filter(|route| route.host.starts_with('*'));
                wildcards.any(|route| {
                    stored
                        .parsed
                        .names
                        .iter()
                        .any(|name| mesita_definitions::routes::covers(&route.host, name))
                })
            };
            let is_needed = used.contains(secret) || (is_own(secret) && is_below_wildcard());
            if !is_needed {
                if !is_own(secret) && stored.parsed.has_expired(inputs.now) {
                    self.obsolete.push(secret.clone());
                }
                continue;
            }
            bytes += stored.pem.len();
            if bytes > MAX_CERTIFICATE_BYTES {
                self.problems.insert(format!(
                    "the secret {secret} is ignored: the total size of all certificates is limited to 8 MiB"
                ));
                continue;
            }
            self.state.certificates.push(Certificate { secret: secret.clone(), pem: stored.pem.clone() });
        }
    }
}

/// The candidates that count, the oldest first. Of several for one route, the lowest rank gets it. The apps from which that one takes
/// the route over follow it, and get requests while it has no ready instance.
fn granted(mut candidates: Vec<RouteCandidate>, problems: &mut BTreeSet<String>) -> Vec<RouteCandidate> {
    candidates.sort_by_key(|candidate| candidate.rank);
    let mut by_route: BTreeMap<(String, String), Vec<RouteCandidate>> = BTreeMap::new();
    for candidate in candidates {
        let Route { host, path, app, .. } = &candidate.route;
        let granted = by_route.entry((host.clone(), path.clone())).or_default();
        if let Some(same_app) = granted.iter_mut().find(|other| other.route.app == *app) {
            same_app.merge(candidate);
            continue;
        }
        match granted.first() {
            Some(holder) if candidate.rank.claimed_at_ns() >= holder.rank.claimed_at_ns() => {
                let holder = &holder.route.app;
                if !candidate.rank.is_leaving {
                    problems.insert(format!(
                        "app {app} receives no requests for {host}{path} because {holder} already uses \
                         this route; remove the route from one of them"
                    ));
                }
            }
            _ => granted.push(candidate),
        }
    }
    let mut routes: Vec<Vec<RouteCandidate>> = by_route.into_values().collect();
    for candidates in &mut routes {
        candidates.sort_by_key(|candidate| Reverse(candidate.rank.claimed_at_ns()));
    }
    routes.sort_by_key(|candidates| {
        candidates.first().map(|candidate| (candidate.rank.claimed_at_ns(), candidate.position))
    });
    routes.into_iter().flatten().collect()
}

/// The beginning of the ids of an app's instances and tasks.
pub(crate) fn task_prefix(app: &str) -> String {
    format!("{}.instance-", ids::safe(app))
}

fn is_proxy(version: &AppVersion) -> bool {
    AppSpec::of_version(version).is_ok_and(|app| is_http_proxy(&app))
}

/// Whether the routes of a backend belong to another proxy, which the ingress must not displace. A label with the number
/// of a port, which every rule of a compose file becomes, can only be meant for the ingress.
fn leaves_to(proxy: &str, backend: &Backend, problems: &mut BTreeSet<String>) -> bool {
    let is_left = matches!(backend.port, BackendPort::Index(_));
    let consequence = match is_left {
        true => "so the ingress leaves routes from marathon-lb labels to that app",
        false => "and so does the ingress; on each host, whichever starts first gets the port",
    };
    problems.insert(format!(
        "app {proxy} needs port 80 or 443, {consequence}. To run both, set ingress.http_addr and \
         ingress.https_addr to other ports"
    ));
    is_left
}

fn read_versions(entry: &AppEntry, known: &BTreeMap<i64, RequestedRoutes>) -> BTreeMap<i64, RequestedRoutes> {
    let read = |version: &AppVersion| {
        known.get(&version.version_ns).cloned().unwrap_or_else(|| RequestedRoutes::of_version(version))
    };
    entry.versions().map(|version| (version.version_ns, read(version))).collect()
}

fn is_own(secret: &str) -> bool {
    secret.starts_with(OWN_CERTIFICATES)
}

/// Orders certificates, the best first: valid ones, those of the operator, those that last longer.
fn rank((secret, stored): (&String, &StoredCertificate), now: Timestamp) -> impl Ord + use<> {
    let ServerCertificate { not_before, not_after, .. } = stored.parsed;
    (now > not_after || now < not_before, !is_own(secret), Reverse(not_after))
}

fn best_certificate<'a>(host: &str, inputs: Inputs<'a>) -> Option<(&'a String, &'a StoredCertificate)> {
    let own = inputs.certificates.range(OWN_CERTIFICATES.to_owned()..);
    let ordered = inputs.certificates.get_key_value(&format!("{ACME_CERTIFICATES}{host}"));
    let valid = own.chain(ordered).filter(|(_, stored)| stored.parsed.covers(host));
    valid.min_by_key(|certificate| rank(*certificate, inputs.now))
}

/// Whether an ACME server can check a host with an HTTP-01 challenge.
fn is_public(host: &str) -> bool {
    host.contains('.')
        && !host.contains(['*', '_'])
        && !host.ends_with(".localhost")
        && host.parse::<IpAddr>().is_err()
}
