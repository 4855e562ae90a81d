//! The routes that an app requests, and which app gets a route that several request. The ingress and release planning
//! share these rules, so that a release can predict what the ingress will do.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use mesita_api::config::{HTTP_PORT, HTTPS_PORT};
use mesita_api::docker::Parameter;
use mesita_api::ingress::labels::{self, Backend, BackendPort};
use mesita_api::service::AppVersion;
use mesita_api::task_labels::ONE_OFF;

use crate::route_rules::{RULES, RouteRules, RuleError, Url};
use crate::{AppSpec, HostPort, NetworkMode};

/// Label of an app in a request to apply a project: the project, or the app, whose routes it may take. It is not stored.
pub const TAKES_ROUTES_FROM: &str = "mesita/takes-routes-from";
/// Label of an app that can do without its routes while another app has them, as the copies of a project in tests can.
pub const ROUTES_OPTIONAL: &str = "mesita/routes-optional";
/// Label of an app, set by the cluster: the version in which it took routes from another app, in nanoseconds.
pub const ROUTES_TAKEN_AT: &str = "mesita/routes-taken-at";
/// Label of a service, set by the cluster: the number of the release that removes it once its successors are healthy.
pub const REMOVED_BY_RELEASE: &str = "mesita/removed-by-release";

/// Whether a name in a certificate is valid for a host.
#[must_use]
pub fn covers(name: &str, host: &str) -> bool {
    let domain = host.split_once('.').map(|(_, domain)| domain);
    name == host || name.strip_prefix("*.").is_some_and(|wildcard| domain == Some(wildcard))
}

/// Whether `prefix` consists of the first segments of `path`.
#[must_use]
pub fn has_prefix(path: &str, prefix: &str) -> bool {
    prefix.is_empty()
        || path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// What one version of an app asks of the ingress.
#[derive(Clone, Debug, Default)]
pub struct RequestedRoutes {
    /// The ports with valid labels.
    pub backends: Vec<Backend>,
    /// What is wrong with the other labels. Each text follows "the app has".
    pub problems: Vec<String>,
    /// The routes of a replica belong to its whole service.
    pub replica_set_id: Option<String>,
    /// Whether the rules of some route cannot be applied. The ingress then closes all routes of the app, because another
    /// route could lead to what the rules protect.
    pub has_invalid_rules: bool,
    /// The rules, by host and path.
    rules: BTreeMap<(String, String), Arc<RequestedRules>>,
    taken_at_ns: Option<i64>,
    is_leaving: bool,
}

/// The rules of a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedRules {
    /// The content of the label.
    pub rules: RouteRules,
    /// The name of the htpasswd file in the cluster's secret store.
    pub password_secret: Option<String>,
}

impl RequestedRules {
    fn of(app: &AppSpec, json: &str, backend: &Backend) -> Result<Self, RuleError> {
        let rules = RouteRules::parse(json)?;
        let mut password_secret = None;
        if let Some(key) = rules.secret_key() {
            let undeclared = || RuleError::new("basic_auth", format!("{key:?} is not in the app's secrets"));
            password_secret = Some(app.definition.secrets.get(key).ok_or_else(undeclared)?.source.clone());
        }
        check_no_loop(&rules, backend)?;
        Ok(Self { rules, password_secret })
    }
}

/// Rejects a redirect to the route itself.
///
/// # Errors
/// The target has a host and a path of the backend.
pub fn check_no_loop(rules: &RouteRules, backend: &Backend) -> Result<(), RuleError> {
    let Some(target) = rules.redirect_to.as_ref().and_then(|redirect| Url::parse(&redirect.url)) else {
        return Ok(());
    };
    let is_target = |(host, path): (&str, &str)| {
        target.host.as_ref().is_none_or(|other| other == host)
            && target.port.is_none()
            && target.target.trim_end_matches('/') == path
    };
    if backend.routes().any(is_target) {
        return Err(RuleError::new(
            "redirect_to",
            "the route redirects to itself; give the target a route of its own",
        ));
    }
    Ok(())
}

/// Returns `true` if this is the name of a label with rules.
#[must_use]
pub fn is_rules_label(name: &str) -> bool {
    split_label(name).is_some_and(|(_, label)| label == RULES)
}

/// The index and the rest of a name such as `HAPROXY_0_VHOST`.
fn split_label(name: &str) -> Option<(usize, &str)> {
    let (index, label) = name.strip_prefix("HAPROXY_")?.split_once('_')?;
    Some((index.parse().ok()?, label))
}

/// The rank of an app among those that ask for the same route. The lowest one gets the requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RouteRank {
    /// The app is about to be removed, or only instances of an earlier version still ask for the route.
    pub is_leaving: bool,
    taken_at_ns: Reverse<Option<i64>>,
    /// The first of the versions that have asked for the route without a break.
    since_ns: i64,
}

impl RouteRank {
    /// When the app began to ask for the route, or took it.
    #[must_use]
    pub fn claimed_at_ns(self) -> i64 {
        self.taken_at_ns.0.map_or(self.since_ns, |taken| taken.max(self.since_ns))
    }
}

impl RequestedRoutes {
    /// Reads the labels of an app. A one-off task asks for nothing.
    #[must_use]
    pub fn of(app: &AppSpec) -> Self {
        let own = &app.definition.labels;
        if own.contains_key(ONE_OFF) {
            return Self::default();
        }
        let mut routes = Self {
            replica_set_id: app.replica_set_id().map(str::to_owned),
            taken_at_ns: own.get(ROUTES_TAKEN_AT).and_then(|text| text.parse().ok()),
            is_leaving: own.contains_key(REMOVED_BY_RELEASE),
            ..Self::default()
        };
        let mut by_index: BTreeMap<usize, Vec<(&str, &str)>> = BTreeMap::new();
        for (name, value) in own {
            if let Some((index, _)) = split_label(name) {
                by_index.entry(index).or_default().push((name, value));
            }
        }
        for (index, of_port) in by_index {
            let rules = of_port.iter().find(|(name, _)| is_rules_label(name)).map(|(_, json)| *json);
            let backend = routes.read_backend(app, of_port);
            if let Some(json) = rules
                && let Err(error) = routes.add_rules(app, json, backend.as_ref())
            {
                routes.has_invalid_rules = true;
                routes.problems.push(format!("an invalid label {}: {error}", labels::name(index, RULES)));
            }
            routes.backends.extend(backend);
        }
        routes
    }

    /// Reads the labels with one index, and notes their problem.
    fn read_backend(&mut self, app: &AppSpec, of_port: Vec<(&str, &str)>) -> Option<Backend> {
        let problem = match labels::read(of_port).pop()? {
            Ok(_) if app.pod.is_some() => "no route because it is a pod".to_owned(),
            Ok(Backend { port: BackendPort::Index(index), .. }) if index >= app.ports.len() => {
                let label = labels::name(index, labels::BACKEND_PORT);
                format!("no port with index {index}; add the port, or set the {label} label")
            }
            Ok(backend) => return Some(backend),
            Err(error) => format!("an invalid label {error}"),
        };
        self.problems.push(problem);
        None
    }

    fn add_rules(&mut self, app: &AppSpec, json: &str, backend: Option<&Backend>) -> Result<(), RuleError> {
        let Some(backend) = backend.filter(|backend| !backend.hosts.is_empty()) else {
            return Err(RuleError::new("rules", "there is no valid route with the same index"));
        };
        let rules = Arc::new(RequestedRules::of(app, json, backend)?);
        for (host, path) in backend.routes() {
            let earlier = self.rules.insert((host.to_owned(), path.to_owned()), Arc::clone(&rules));
            if earlier.is_some_and(|earlier| earlier != rules) {
                let problem = format!("{host}{path} is listed twice with different rules; combine them");
                return Err(RuleError::new("rules", problem));
            }
        }
        Ok(())
    }

    /// The rules of a host and path.
    #[must_use]
    pub fn rules_of(&self, (host, path): (&str, &str)) -> Option<&Arc<RequestedRules>> {
        self.rules.get(&(host.to_owned(), path.to_owned()))
    }

    /// Whether only some clients may use a host and path.
    #[must_use]
    pub fn is_protected(&self, route: (&str, &str)) -> bool {
        self.has_invalid_rules || self.rules_of(route).is_some_and(|one| one.rules.restricts_access())
    }

    /// Whether a backend's routes only redirect, so that its port receives no requests.
    #[must_use]
    pub fn only_redirects(&self, backend: &Backend) -> bool {
        let redirects = |route| self.rules_of(route).is_some_and(|one| one.rules.redirect_to.is_some());
        !backend.hosts.is_empty() && backend.routes().all(redirects)
    }

    /// The hosts on which requests for `path` reach `port` without any restriction.
    fn open_hosts(&self, port: BackendPort, path: &str) -> Vec<&str> {
        let covers = |prefix: &str| {
            path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let mut covering = Vec::from_iter(self.routes().filter(|(_, (_, prefix))| covers(prefix)));
        // The longest prefix of each host gets the requests.
        covering.sort_by_key(|(_, (host, prefix))| (*host, Reverse(prefix.len())));
        covering.dedup_by_key(|(_, (host, _))| *host);
        covering.retain(|(backend, route)| {
            backend.port == port && !self.is_protected(*route) && !self.only_redirects(backend)
        });
        covering.into_iter().map(|(_, (host, _))| host).collect()
    }

    /// The names of the htpasswd files in the cluster's secret store.
    #[must_use]
    pub fn password_secrets(&self) -> BTreeSet<&str> {
        self.rules.values().filter_map(|one| one.password_secret.as_deref()).collect()
    }

    /// The same for a stored version. One that cannot be read asks for nothing.
    #[must_use]
    pub fn of_version(version: &AppVersion) -> Self {
        // This search is much faster than parsing the definition.
        if !std::str::from_utf8(&version.definition).is_ok_and(|text| text.contains("\"HAPROXY_")) {
            return Self::default();
        }
        AppSpec::of_version(version).map(|app| Self::of(&app)).unwrap_or_default()
    }

    /// Each host and path, with its port.
    pub fn routes(&self) -> impl Iterator<Item = (&Backend, (&str, &str))> {
        self.backends.iter().flat_map(|backend| backend.routes().map(move |route| (backend, route)))
    }

    /// Whether the version asks for this host and path.
    #[must_use]
    pub fn has(&self, route: (&str, &str)) -> bool {
        self.routes().any(|(_, own)| own == route)
    }
}

/// The rank of a version for a host and a path. `history` has that version and then the earlier ones, the newest first, each
/// with its time. `None` if the version does not ask for the route.
pub fn route_rank<'a>(
    history: impl Iterator<Item = (i64, &'a RequestedRoutes)>,
    route: (&str, &str),
) -> Option<RouteRank> {
    let mut asking = history.take_while(|(_, version)| version.has(route));
    let (time, version) = asking.next()?;
    let since_ns = asking.last().map_or(time, |(first, _)| first);
    Some(RouteRank { is_leaving: version.is_leaving, taken_at_ns: Reverse(version.taken_at_ns), since_ns })
}

/// Whether an app serves HTTP or HTTPS at the ports of its machine. marathon-lb often does without declaring them.
#[must_use]
pub fn is_http_proxy(app: &AppSpec) -> bool {
    let docker = app.definition.container.as_ref().and_then(|container| container.docker.as_ref());
    let has_port =
        app.fixed_ports().any(|port| [HTTP_PORT, HTTPS_PORT].map(u32::from).contains(&port.number));
    app.definition.instances > 0
        && (has_port || docker.is_some_and(|docker| docker.image.contains("marathon-lb")))
}

/// Describes how clients can reach an app without passing the rules of its protected routes: through a port of the host,
/// or through another hostname on which a protected path is open. Ports on a loopback address are not reported.
#[must_use]
pub fn bypass_warnings(app: &AppSpec, name: &str) -> Vec<String> {
    let requested = RequestedRoutes::of(app);
    let mut warnings = Vec::new();
    for backend in requested.backends.iter().filter(|backend| !requested.only_redirects(backend)) {
        let Some((host, path)) = backend.routes().find(|route| requested.is_protected(*route)) else {
            continue;
        };
        for way in direct_access(app, backend.port) {
            warnings.push(format!(
                "{name} {way}, which bypasses the rules of {host}{path}; remove that, or block the port in \
                 your firewall"
            ));
        }
    }
    let protected = requested.routes().filter(|(_, route)| requested.is_protected(*route));
    for (backend, (host, path)) in protected.filter(|(_, (_, path))| !path.is_empty()) {
        for open in requested.open_hosts(backend.port, path) {
            warnings.push(format!(
                "{name} serves {open}{path} without the rules of {host}{path}; add {open} to the protected \
                 route's hosts"
            ));
        }
    }
    warnings
}

/// How other hosts can connect to a routed port. Each phrase follows the name of the service.
fn direct_access(app: &AppSpec, routed: BackendPort) -> Vec<String> {
    if app.network == NetworkMode::Host {
        return vec!["uses the host network".to_owned()];
    }
    let number = match routed {
        BackendPort::Number(number) => Some(u32::from(number)),
        BackendPort::Index(index) => app.ports.get(index).and_then(|port| port.container),
    };
    let is_public = |address: Option<IpAddr>| !address.is_some_and(|address| address.is_loopback());
    let mut host_ports = Vec::new();
    for port in app.ports.iter().filter(|port| port.container == number && is_public(port.address)) {
        match port.host {
            _ if !port.protocols.names().contains(&"tcp") => {}
            HostPort::Fixed(host) => host_ports.push(host),
            HostPort::Any => host_ports.push(0),
            HostPort::None => {}
        }
    }
    for parameter in app.parameters() {
        if let Parameter::Publish(port) | Parameter::PublishInRange(port, _) = parameter
            && Some(u32::from(port.container)) == number
            && port.protocol == "tcp"
            && is_public(port.address)
        {
            host_ports.push(port.host.into());
        }
    }
    let describe = |port: u32| match port {
        0 => "publishes its routed port on a free host port".to_owned(),
        port => format!("publishes port {port}"),
    };
    host_ports.into_iter().map(describe).collect()
}
