//! Joins the routes with the tasks in the directory. Requests read an immutable [`Table`], which is replaced on every
//! change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hyper::header::HeaderName;
use mesita_api::config::HTTP_PORT;
use mesita_api::discovery::{DirectoryChange, Endpoint, TaskKey, TaskPort};
use mesita_api::ingress::{IngressState, Route, TaskPortNumber};
use mesita_api::replicas::Role;
use mesita_base::time::Timestamp;
use mesita_definitions::ids;
use rustls::sign::CertifiedKey;
use tokio::sync::watch;

use super::instance::Instance;
use super::metrics::AppCounters;
use super::policy::{Policies, Policy};
use crate::core::certificate::ServerCertificate;
use crate::core::hosts::{HostMap, Router};
use crate::core::paths::{ProtectedPaths, has_dot_segment};
use crate::core::plan::task_prefix;
use crate::core::published;
use crate::core::request::Refusal;
use crate::core::rules::{AuthService, Rules};

/// Some frameworks route by these headers instead of by the path, which would lead around a protected path.
const PATH_OVERRIDES: [HeaderName; 2] =
    [HeaderName::from_static("x-original-url"), HeaderName::from_static("x-rewrite-url")];

/// What the ingress serves at one moment.
#[derive(Default)]
pub(super) struct Table {
    pub(super) state: Arc<IngressState>,
    pub(super) router: Router<Arc<Destination>>,
    protected: ProtectedPaths,
    pub(super) certificates: Arc<Certificates>,
    pub(super) apps: BTreeMap<String, Arc<AppCounters>>,
    instances: BTreeMap<(TaskPort, bool), Arc<Instance>>,
}

/// Where the requests of a route go.
pub(super) struct Destination {
    pub(super) counters: Arc<AppCounters>,
    /// The path of the route.
    pub(super) path: String,
    pub(super) redirects: bool,
    pub(super) policy: Policy,
    /// The headers that clients may not send, because the app trusts them on this or another route.
    pub(super) untrusted_headers: Arc<[HeaderName]>,
    /// The auth service, if it is a service of the same project.
    auth_service: Option<Arc<Destination>>,
    /// The instances that are ready.
    pub(super) instances: Vec<Arc<Instance>>,
    /// Whether requests wait, because none of the replicas is the primary.
    pub(super) awaits_primary: bool,
    /// Counts the choices, so that the instances take turns.
    turn: AtomicUsize,
}

/// A route with the id of its app and its policy.
struct PublishedRoute<'a> {
    route: &'a Route,
    app: &'a str,
    policy: Policy,
}

/// The certificates of a table.
#[derive(Default)]
pub(super) struct Certificates {
    pub(super) by_host: HostMap<Arc<CertifiedKey>>,
    /// When each expires, by the name of its secret.
    pub(super) ends: BTreeMap<String, Timestamp>,
}

/// Follows the directory.
#[derive(Default)]
pub(super) struct TableBuilder {
    state: Arc<IngressState>,
    /// The tasks that have routes or may be auth services. Dropping the sender ends the connections to the task when they are
    /// silent, and a message at once.
    tasks: BTreeMap<TaskKey, (Arc<Endpoint>, watch::Sender<()>)>,
    /// The tasks that a complete list has not mentioned yet.
    unconfirmed: BTreeSet<TaskKey>,
    has_changed: bool,
    /// The prefixes of the ids of the tasks that the last table uses as auth services.
    auth_prefixes: BTreeSet<String>,
    policies: Policies,
    /// What the next table takes over from the last one.
    certificates: Arc<Certificates>,
    apps: BTreeMap<String, Arc<AppCounters>>,
    instances: BTreeMap<(TaskPort, bool), Arc<Instance>>,
}

impl Table {
    pub(super) fn has_routes(&self) -> bool {
        !self.state.routes.is_empty()
    }

    /// Whether the node needs its listener for HTTP, or that for HTTPS.
    pub(super) fn needs_listener(&self, is_tls: bool) -> bool {
        match is_tls {
            false => self.has_routes(),
            true => {
                !self.state.certificates.is_empty() || self.state.routes.iter().any(|route| route.has_https)
            }
        }
    }

    /// Rejects a path that the app could read as belonging to another route than `destination`.
    pub(super) fn check_path(
        &self,
        host: &str,
        path: &str,
        destination: &Destination,
    ) -> Result<(), Refusal> {
        if !destination.path.is_empty() && has_dot_segment(path) {
            return Err(Refusal::BadPath);
        }
        if self.protected.is_evaded_by(host, path) { Err(Refusal::AmbiguousPath) } else { Ok(()) }
    }

    /// Where the auth requests of a route go. They pass no rules, so they must not lead to a protected route.
    pub(super) fn auth_destination(
        &self,
        route: &Destination,
        service: &AuthService,
    ) -> Option<Arc<Destination>> {
        if service.url.service().is_some() {
            return route.auth_service.clone();
        }
        let (host, path) = (service.url.host.as_deref()?, service.target.path());
        let found = self.router.find(host, path)?.1;
        let is_plain = |rules: &Rules| !rules.is_redirect() && !rules.strips_prefix;
        let is_usable = !found.policy.is_protected()
            && found.policy.rules().is_none_or(is_plain)
            && self.check_path(host, path, found).is_ok();
        is_usable.then(|| Arc::clone(found))
    }

    fn add(&mut self, host: &str, path: &str, destination: Arc<Destination>) {
        if destination.policy.is_protected() {
            self.protected.add(host, path);
        }
        self.router.add(host, path, destination);
    }

    pub(super) fn instances(&self) -> impl Iterator<Item = &Instance> {
        self.instances.values().map(AsRef::as_ref)
    }
}

impl Destination {
    /// The same instances and rules at a path of a local name, which has no certificate.
    fn for_local_name(&self, path: &str) -> Arc<Self> {
        Arc::new(Self {
            counters: Arc::clone(&self.counters),
            path: path.to_owned(),
            redirects: false,
            policy: self.policy.clone(),
            untrusted_headers: Arc::clone(&self.untrusted_headers),
            auth_service: self.auth_service.clone(),
            instances: self.instances.clone(),
            awaits_primary: self.awaits_primary,
            turn: AtomicUsize::new(0),
        })
    }

    /// The next instance in turn among those that are not in `tried`. One that has just failed comes last. Also returns
    /// whether others are left.
    pub(super) fn choose(&self, tried: &[Arc<Instance>]) -> Option<(Arc<Instance>, bool)> {
        let untried =
            || self.instances.iter().filter(|one| !tried.iter().any(|other| Arc::ptr_eq(one, other)));
        let sound = || untried().filter(|instance| !instance.has_failed());
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let in_turn = turn.checked_rem(sound().count()).and_then(|index| sound().nth(index));
        let chosen = in_turn.or_else(|| untried().nth(turn.checked_rem(untried().count())?))?;
        Some((Arc::clone(chosen), untried().nth(1).is_some()))
    }
}

impl TableBuilder {
    pub(super) fn apply(&mut self, change: DirectoryChange) {
        match change {
            DirectoryChange::Begin => self.unconfirmed = self.tasks.keys().cloned().collect(),
            DirectoryChange::Task(task) if !task.ingress.routes.is_empty() || task.service.is_some() => {
                self.has_changed |= self.is_used(&task);
                self.unconfirmed.remove(&task.key());
                let known = self
                    .tasks
                    .entry(task.key())
                    .or_insert_with(|| (Arc::clone(&task), watch::Sender::new(())));
                if known.0.role() == Some(Role::Primary) && task.role() != Some(Role::Primary) {
                    std::mem::take(&mut known.1).send_replace(());
                    self.instances.retain(|(port, _), _| port.task != task.key());
                }
                known.0 = task;
            }
            DirectoryChange::TaskEnded(framework_id, task_id) => self.end(&(framework_id, task_id)),
            DirectoryChange::Complete => {
                std::mem::take(&mut self.unconfirmed).iter().for_each(|key| self.end(key))
            }
            DirectoryChange::Ingress(state) => {
                if state.certificates != self.state.certificates {
                    self.certificates = Arc::new(Certificates::of(&state));
                }
                (self.state, self.has_changed) = (state, true);
            }
            _ => {}
        }
    }

    fn end(&mut self, key: &TaskKey) {
        if let Some((task, _)) = self.tasks.remove(key) {
            self.has_changed |= self.is_used(&task);
        }
    }

    fn is_used(&self, task: &Endpoint) -> bool {
        !task.ingress.routes.is_empty()
            || self.auth_prefixes.iter().any(|prefix| task.task_id.as_str().starts_with(prefix))
    }

    /// The table after the changes. `None` if none of them concerns the ingress.
    pub(super) fn build(&mut self) -> Option<Table> {
        if !std::mem::take(&mut self.has_changed) {
            return None;
        }
        let state = Arc::clone(&self.state);
        let routes = self.read_routes(&state);
        let untrusted = UntrustedHeaders::of(&routes);
        let certificates = Arc::clone(&self.certificates);
        let mut table = Table { state: Arc::clone(&state), certificates, ..Table::default() };
        let mut local = Vec::new();
        let mut unserved = Vec::new();
        for published in &routes {
            let route = published.route;
            let destination = self.destination(published, untrusted.of_route(published), &mut table);
            if let Some(name) = &route.local_name {
                local.push((name, destination.for_local_name(&route.path), destination.for_local_name("")));
            }
            // A later entry for the same route may be that of a predecessor that still serves.
            if destination.instances.is_empty() && !published.policy.rules().is_some_and(Rules::is_redirect) {
                unserved.push((route, destination));
            } else {
                table.add(&route.host, &route.path, Arc::new(destination));
            }
        }
        for (route, destination) in unserved {
            table.add(&route.host, &route.path, Arc::new(destination));
        }
        for (name, destination, _) in &local {
            table.add(name, &destination.path, Arc::clone(destination));
        }
        // All other paths of a local name lead where the first route of its app leads.
        for (name, _, destination) in local {
            table.add(name, "", destination);
        }
        self.apps.clone_from(&table.apps);
        self.instances.clone_from(&table.instances);
        Some(table)
    }

    /// Reads the rules of all routes. Unchanged rules keep their rate limits and verified passwords.
    fn read_routes<'a>(&mut self, state: &'a IngressState) -> Vec<PublishedRoute<'a>> {
        let earlier = std::mem::take(&mut self.policies);
        self.auth_prefixes.clear();
        let mut routes = Vec::new();
        for route in &state.routes {
            let (app, rules) = published::read(state, route);
            let is_ready = |id: &str| {
                let key: TaskKey = (state.framework_id.as_str().into(), id.into());
                self.tasks.get(&key).is_some_and(|(task, _)| task.is_ready)
            };
            let rules = published::read_interim(state, app, route, is_ready).unwrap_or(rules);
            let route =
                PublishedRoute { route, app, policy: self.policies.get(app, &route.path, rules, &earlier) };
            self.auth_prefixes.extend(route.auth_service().map(|(app, _)| ids::safe(&app)));
            routes.push(route);
        }
        routes
    }

    fn destination(
        &self,
        published: &PublishedRoute<'_>,
        untrusted_headers: Arc<[HeaderName]>,
        table: &mut Table,
    ) -> Destination {
        let route = published.route;
        let port_of = |task: &Endpoint| {
            let served =
                task.ingress.routes.iter().find(|one| one.host == route.host && one.path == route.path)?;
            Some((served.port, served.is_http2))
        };
        let auth_service = published.auth_service().map(|(app, number)| {
            let port_of = |task: &Endpoint| {
                Some((TaskPortNumber { number, is_host_port: task.addresses.is_empty() }, false))
            };
            Arc::new(self.destination_of_app(&app, &port_of, table))
        });
        Destination {
            path: route.path.clone(),
            redirects: route.redirects,
            policy: published.policy.clone(),
            untrusted_headers,
            auth_service,
            ..self.destination_of_app(published.app, &port_of, table)
        }
    }

    /// A destination without rules. `port_of` returns the port of a task, and whether it speaks HTTP/2.
    fn destination_of_app(
        &self,
        app: &str,
        port_of: &dyn Fn(&Endpoint) -> Option<(TaskPortNumber, bool)>,
        table: &mut Table,
    ) -> Destination {
        let mut instances = Vec::new();
        let serves = |task: &Endpoint| {
            if has_primary(task) { task.role() == Some(Role::Primary) } else { task.is_ready }
        };
        for (key, (task, end)) in self.tasks_of(app).filter(|(_, (task, _))| serves(task)) {
            let Some((TaskPortNumber { number, is_host_port }, is_http2)) = port_of(task) else { continue };
            let port = TaskPort { task: key.clone(), number, is_host_port };
            let instance = table.instances.entry((port, is_http2)).or_insert_with_key(|key| {
                let known = self.instances.get(key).cloned();
                known.unwrap_or_else(|| Arc::new(Instance::new(key.0.clone(), key.1, end.subscribe())))
            });
            instances.push(Arc::clone(instance));
        }
        let new_counters = || self.apps.get(app).cloned().unwrap_or_else(|| AppCounters::new(app));
        Destination {
            counters: Arc::clone(table.apps.entry(app.to_owned()).or_insert_with(new_counters)),
            path: String::new(),
            redirects: false,
            policy: Policy::Open,
            untrusted_headers: Arc::default(),
            auth_service: None,
            awaits_primary: instances.is_empty()
                && self.tasks_of(app).any(|(_, (task, _))| has_primary(task)),
            instances,
            turn: AtomicUsize::new(0),
        }
    }

    /// The tasks of an app, or of its replicas.
    fn tasks_of<'a>(
        &'a self,
        app: &'a str,
    ) -> impl Iterator<Item = (&'a TaskKey, &'a (Arc<Endpoint>, watch::Sender<()>))> {
        let with_prefix = |prefix: String| {
            let first: TaskKey = (self.state.framework_id.as_str().into(), prefix.as_str().into());
            self.tasks
                .range(first.clone()..)
                .take_while(move |(key, _)| key.0 == first.0 && key.1.as_str().starts_with(&prefix))
        };
        let replicas = with_prefix(format!("{}-", ids::safe(app))).filter(move |(key, (task, _))| {
            task.replica
                .as_ref()
                .is_some_and(|one| key.1.as_str().starts_with(&task_prefix(&format!("{app}-{}", one.slot))))
        });
        with_prefix(task_prefix(app)).chain(replicas)
    }
}

impl PublishedRoute<'_> {
    /// The id and the port of the auth service, if it is named as a service. It is always in the group of the route's
    /// app, so a project cannot reach the private services of another one.
    fn auth_service(&self) -> Option<(String, u16)> {
        let url = &self.policy.rules()?.auth_service.as_ref()?.url;
        let group = self.app.rsplit_once('/')?.0;
        Some((format!("{group}/{}", url.service()?), url.port.unwrap_or(HTTP_PORT)))
    }
}

/// The headers that clients may not send, by app. An app cannot tell through which of its routes a request came.
struct UntrustedHeaders<'a>(BTreeMap<&'a str, Vec<HeaderName>>);

impl<'a> UntrustedHeaders<'a> {
    fn of(routes: &[PublishedRoute<'a>]) -> Self {
        let mut by_app: BTreeMap<&str, Vec<HeaderName>> = BTreeMap::new();
        for route in routes.iter().filter(|route| route.policy.is_protected()) {
            let names = by_app.entry(route.app).or_insert_with(|| PATH_OVERRIDES.to_vec());
            let service = route.policy.rules().and_then(|rules| rules.auth_service.as_ref());
            for name in service.iter().flat_map(|service| &service.identity_headers) {
                if !names.contains(name) {
                    names.push(name.clone());
                }
            }
        }
        Self(by_app)
    }

    /// Also includes the headers that the route sets, so that a client cannot add another spelling of them.
    fn of_route(&self, route: &PublishedRoute<'_>) -> Arc<[HeaderName]> {
        let set = route.policy.rules().into_iter().flat_map(|rules| rules.request_headers.names());
        self.0.get(route.app).into_iter().flatten().chain(set).cloned().collect()
    }
}

fn has_primary(task: &Endpoint) -> bool {
    task.replica.as_ref().is_some_and(|replica| replica.has_primary)
}

impl Certificates {
    fn of(state: &IngressState) -> Self {
        let mut certificates = Self::default();
        for certificate in &state.certificates {
            match ServerCertificate::parse(&certificate.pem) {
                Ok(parsed) => {
                    for name in &parsed.names {
                        certificates.by_host.get_or_insert_with(name, || Arc::clone(&parsed.key));
                    }
                    certificates.ends.insert(certificate.secret.clone(), parsed.not_after);
                }
                // The leader has read it, but may be of another version.
                Err(error) => {
                    tracing::warn!("ingress: cannot use the secret {}: {error}", certificate.secret)
                }
            }
        }
        certificates
    }
}
