//! Which faults are tried, in which order, and when each begins and ends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesita_base::time::Timestamp;
use serde::Serialize;

use super::baseline::{Baseline, Exchange, Route, Run, ServicePair};

/// The shortest time of a fault, so that it also reaches the work that a request leaves to others.
const MIN_FAULT_TIME: Duration = Duration::from_secs(1);
/// How much longer than usual a command may repeat its requests, before it counts as waiting for the heal.
const STALL_TIME: Duration = Duration::from_secs(2);

/// The kinds of faults, from the one that finds most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Effect {
    Hang,
    Reset,
    Crash,
    Delay,
}

/// One fault, and its beginning.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Trial {
    pub(crate) effect: Effect,
    /// The client and the server of a link, or the service that crashes.
    pub(crate) services: Vec<String>,
    /// The route before whose first request the fault begins. Without one, it begins before the command.
    pub(crate) at: Option<String>,
}

/// The trials that are still to run.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// Each with its rank. The lowest runs first.
    pub(crate) queue: Vec<(u32, Trial)>,
    /// The routes that were requested under each fault.
    covered: BTreeMap<String, BTreeSet<String>>,
}

impl Trial {
    /// Such as `hang`.
    #[must_use]
    pub fn effect_name(&self) -> String {
        format!("{:?}", self.effect).to_lowercase()
    }

    /// Such as `web → db`.
    #[must_use]
    pub fn place(&self) -> String {
        self.services.join(" → ")
    }

    /// Such as `hang web db`.
    pub(crate) fn fault_name(&self) -> String {
        format!("{} {}", self.effect_name(), self.services.join(" "))
    }

    /// Such as `hang web db at POST web/notes`.
    pub(crate) fn name(&self) -> String {
        self.at.iter().fold(self.fault_name(), |name, route| format!("{name} at {route}"))
    }

    /// Whether the fault may take away something that a route needs.
    pub(crate) fn breaks(&self, baseline: &Baseline, route: &Route) -> bool {
        match &self.services[..] {
            services if services.iter().any(|name| baseline.replicas.get(name) == Some(&true)) => true,
            // A service without clients may have some through a Unix socket.
            [service] => route.needs(service) || baseline.links.iter().all(|[_, server]| server != service),
            services => route.links.iter().any(|link| link == services),
        }
    }
}

impl Plan {
    /// Each fault, from the start of the command. Among those of one kind, faults that requests depend on come first.
    pub(crate) fn new(baseline: &Baseline) -> Self {
        let effects = [Effect::Hang, Effect::Reset, Effect::Delay];
        // Clients reach a service with a primary by its own name, so the cluster refuses faults between them and one replica.
        let is_possible = |link: &&ServicePair| {
            !matches!(
                link.each_ref().map(|name| baseline.replicas.get(name)),
                [Some(true), None] | [None, Some(true)]
            )
        };
        let of_links = baseline
            .links
            .iter()
            .filter(is_possible)
            .flat_map(|link| effects.map(|effect| (effect, link.to_vec())));
        let crashes = baseline.services.iter().map(|service| (Effect::Crash, vec![service.clone()]));
        let trials = of_links.chain(crashes).map(|(effect, services)| Trial { effect, services, at: None });
        let mut queue = Vec::from_iter(trials.map(|trial| (trial.effect as u32, trial)));
        queue.sort_by_key(|(rank, trial)| {
            (*rank, !baseline.routes.iter().any(|route| trial.breaks(baseline, route)))
        });
        Self { queue, ..Self::default() }
    }

    /// The trial with this name, at any route.
    pub(crate) fn find(&self, baseline: &Baseline, name: &str) -> Option<Trial> {
        let starts = || baseline.routes.iter().map(|route| Some(route.name.clone())).chain([None]);
        let mut all =
            self.queue.iter().flat_map(|(_, trial)| starts().map(|at| Trial { at, ..trial.clone() }));
        all.find(|trial| trial.name() == name)
    }

    /// A command stops at its first error, so the fault is tried again from the first route that it has not met. The crash of
    /// a route's own service only stops the command there, which matters to an invariant alone. If none of the remaining
    /// routes needs what is broken, the trial waits until each fault has had its first.
    pub(crate) fn follow_up(
        &mut self,
        baseline: &Baseline,
        (rank, trial): (u32, Trial),
        run: &Run,
        has_invariant: bool,
    ) {
        let covered = self.covered.entry(trial.fault_name()).or_default();
        // After a failed login, requests are rejected before they meet the fault.
        let met = run.under_fault().filter(|one| !baseline.is_rejected(one));
        covered.extend(met.map(|one| baseline.route_name(one)).chain(trial.at.clone()));
        let is_telling = |route: &&Route| has_invariant || trial.services != [&*route.service];
        let left =
            || baseline.routes.iter().filter(is_telling).filter(|route| !covered.contains(&route.name));
        if let Some(route) = left().next() {
            let step =
                if left().any(|route| trial.breaks(baseline, route)) { 1 } else { Effect::Delay as u32 };
            self.queue.push((rank + step, Trial { at: Some(route.name.clone()), ..trial }));
            self.queue.sort_by_key(|(rank, _)| *rank);
        }
    }
}

/// The likely time of the remaining trials. One that begins within the budget runs to its end.
pub(crate) fn time_left(mean: Duration, trials: usize, budget: Duration) -> Duration {
    mean.mul_f64(budget.div_duration_f64(mean).ceil().min(trials as f64))
}

/// Whether a request may still get its answer in time.
pub(crate) fn is_awaited(baseline: &Baseline, exchange: &Exchange, now: Timestamp) -> bool {
    exchange.took.is_none()
        && now.since(exchange.began) <= baseline.patience_for(exchange)
        && baseline.route(exchange).is_none_or(|route| !route.is_endless)
}

/// Whether a fault that began at `since` has shown all it can: the command has ended or only repeats itself, and the requests
/// up to then have their answers or are overdue.
pub(crate) fn may_heal(baseline: &Baseline, run: &Run, since: Timestamp, now: Timestamp) -> bool {
    let mut seen = BTreeSet::new();
    let firsts =
        run.exchanges.iter().filter(|one| one.began >= since && seen.insert(baseline.route_name(one)));
    let progress = firsts.map(|one| one.began.after(one.took.unwrap_or_default())).max().unwrap_or(since);
    let stalled = progress.after(baseline.command_time + STALL_TIME);
    let end = if run.code.is_some() { since.after(MIN_FAULT_TIME) } else { stalled };
    now >= end && !run.exchanges.iter().any(|one| one.began < stalled && is_awaited(baseline, one, now))
}
