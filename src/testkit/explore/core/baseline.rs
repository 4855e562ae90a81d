//! What the command and the project do without a fault.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesita_base::time::Timestamp;

/// A client and a server, by the names of their services.
pub(crate) type ServicePair = [String; 2];

/// An HTTP request of the command, and its answer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Exchange {
    pub(crate) service: String,
    pub(crate) method: String,
    pub(crate) target: String,
    pub(crate) began: Timestamp,
    /// `None` while the service has neither answered nor ended the connection.
    pub(crate) took: Option<Duration>,
    pub(crate) status: Option<u16>,
    /// The links that carried data meanwhile. Only runs that count packets have them.
    pub(crate) links: BTreeSet<ServicePair>,
}

/// One run of a command.
#[derive(Clone, Debug, Default)]
pub(crate) struct Run {
    pub(crate) exchanges: Vec<Exchange>,
    /// The ports of this machine at which it has reached the project, in any protocol.
    pub(crate) used_ports: BTreeSet<u16>,
    /// `None` if the command was ended.
    pub(crate) code: Option<u8>,
    /// The end of what it wrote.
    pub(crate) output: String,
    pub(crate) began: Timestamp,
    pub(crate) took: Duration,
    /// When its fault began, and when it ended.
    pub(crate) fault_time: Option<std::ops::Range<Timestamp>>,
    /// The packets that a fault of a link has hit.
    pub(crate) packets: Option<u64>,
}

/// Requests that differ only in ids and queries.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    /// Such as `GET web/notes/*`.
    pub(crate) name: String,
    pub(crate) service: String,
    /// The median time to an answer.
    pub(crate) usual: Duration,
    pub(crate) statuses: BTreeSet<u16>,
    /// Whether each request got an answer without a server error. The failures of other routes tell nothing.
    pub(crate) is_reliable: bool,
    /// Whether a request stayed without an answer, as a long poll does.
    pub(crate) is_endless: bool,
    /// The links that its requests need.
    pub(crate) links: BTreeSet<ServicePair>,
}

#[derive(Debug, Default)]
pub(crate) struct Baseline {
    /// The segments of paths that are no ids.
    words: BTreeSet<String>,
    /// In the order of their first requests.
    pub(crate) routes: Vec<Route>,
    /// Two services have one link, even if each is a client of the other.
    pub(crate) links: BTreeSet<ServicePair>,
    /// The services that keep running.
    pub(crate) services: BTreeSet<String>,
    /// The services that are replicas, each with whether its clients reach it through the proxy, and so not over a link.
    pub(crate) replicas: BTreeMap<String, bool>,
    pub(crate) invariant_time: Duration,
    /// The longest time of the command.
    pub(crate) command_time: Duration,
    /// Whether the command also passes on the data that it has left.
    pub(crate) is_repeatable: bool,
    /// How long any request may take.
    pub(crate) patience: Duration,
}

/// How many times longer than usual a slow route may take.
const SLOW_ROUTE_FACTOR: u32 = 5;

impl Exchange {
    pub(crate) fn has_failed(&self) -> bool {
        self.status.is_none_or(|status| status >= 500)
    }

    /// How it has ended, such as `answered 500`.
    pub(crate) fn outcome(&self) -> String {
        match (self.status, self.took) {
            (Some(status), _) => format!("answered {status}"),
            (None, Some(_)) => "lost its connection".to_owned(),
            (None, None) => "gave no answer".to_owned(),
        }
    }

    fn segments(&self) -> impl Iterator<Item = &str> {
        self.target.split('?').take(1).flat_map(|path| path.split('/'))
    }
}

impl Route {
    pub(crate) fn needs(&self, service: &String) -> bool {
        self.service == *service || self.links.iter().any(|link| link.contains(service))
    }
}

impl Run {
    /// The requests that began under the fault.
    pub(crate) fn under_fault(&self) -> impl Iterator<Item = &Exchange> {
        self.exchanges
            .iter()
            .filter(|one| self.fault_time.as_ref().is_some_and(|time| time.contains(&one.began)))
    }
}

impl Baseline {
    /// Learns from runs that began at the same checkpoint. `links` are all that carried data in them.
    pub(crate) fn learn(&mut self, runs: &[Run], links: &BTreeSet<ServicePair>) {
        let is_second = |[client, server]: &ServicePair| {
            client > server && links.contains(&[server.clone(), client.clone()])
        };
        self.links = links.iter().filter(|link| !is_second(link)).cloned().collect();
        self.command_time = runs.iter().map(|run| run.took).max().unwrap_or_default();
        let is_number = |word: &&str| word.parse::<u64>().is_ok();
        let words = |run: &Run| {
            run.exchanges
                .iter()
                .flat_map(Exchange::segments)
                .filter(|word| !is_number(word))
                .map(str::to_owned)
                .collect()
        };
        self.words =
            runs.iter().map(words).reduce(|common: BTreeSet<_>, next| &common & &next).unwrap_or_default();
        for first in runs.iter().flat_map(|run| &run.exchanges) {
            if self.route(first).is_none() {
                self.routes.push(self.describe_route(first, runs));
            }
        }
    }

    fn describe_route(&self, first: &Exchange, runs: &[Run]) -> Route {
        let name = self.route_name(first);
        let is_own = |one: &&Exchange| self.route_name(one) == name;
        let by_run =
            Vec::from_iter(runs.iter().map(|run| Vec::from_iter(run.exchanges.iter().filter(is_own))));
        let all = by_run.concat();
        let mut times = Vec::from_iter(all.iter().filter_map(|one| one.took));
        times.sort();
        // In a single run, a health check or a worker may have used a link at the same time.
        let is_needed = |link: &&ServicePair| {
            let uses = |one: &&Exchange| one.links.iter().any(|used| is_same_link(used, link));
            2 * by_run.iter().filter(|own| own.is_empty() || own.iter().any(uses)).count() > runs.len()
        };
        Route {
            service: first.service.clone(),
            usual: times.get(times.len() / 2).copied().unwrap_or_default(),
            statuses: all.iter().filter_map(|one| one.status).collect(),
            is_reliable: !all.iter().any(|one| one.has_failed()),
            is_endless: times.len() < all.len(),
            links: self.links.iter().filter(is_needed).cloned().collect(),
            name,
        }
    }

    pub(crate) fn route_name(&self, exchange: &Exchange) -> String {
        let segments = exchange.segments().map(|word| if self.words.contains(word) { word } else { "*" });
        format!("{} {}{}", exchange.method, exchange.service, Vec::from_iter(segments).join("/"))
    }

    pub(crate) fn route(&self, exchange: &Exchange) -> Option<&Route> {
        let name = self.route_name(exchange);
        self.routes.iter().find(|route| route.name == name)
    }

    /// Whether a request got a status from 400 to 499 that its route does not usually have.
    pub(crate) fn is_rejected(&self, exchange: &Exchange) -> bool {
        let is_usual = |status| self.route(exchange).is_some_and(|route| route.statuses.contains(&status));
        exchange.status.is_some_and(|status| status / 100 == 4 && !is_usual(status))
    }

    /// The time after which a request counts as unanswered.
    pub(crate) fn patience_for(&self, exchange: &Exchange) -> Duration {
        self.route(exchange).map_or(self.patience, |route| self.patience.max(route.usual * SLOW_ROUTE_FACTOR))
    }
}

pub(crate) fn is_same_link([one, two]: &ServicePair, other: &ServicePair) -> bool {
    [[one, two], [two, one]].contains(&other.each_ref())
}
