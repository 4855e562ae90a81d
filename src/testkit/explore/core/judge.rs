//! Decides what in a trial is a finding. A request that fails while something that it needs is broken is none.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::config::duration;
use serde::Serialize;

use super::baseline::{Baseline, Exchange, Run, ServicePair};
use super::plan::Trial;

/// What happened in one attempt of a trial, or in its control run.
#[derive(Debug, Default)]
pub(crate) struct Observation {
    pub(crate) run: Run,
    /// The services that lost a task, other than by the fault itself.
    pub(crate) crashed: BTreeSet<String>,
    /// Why the project did not become healthy after the heal.
    pub(crate) unhealthy: Option<String>,
    /// The last run of the invariant.
    pub(crate) invariant: Option<Run>,
    /// The last run of the command after the heal.
    pub(crate) rerun: Option<Run>,
    /// The links that carried data while that failed.
    pub(crate) live_links: BTreeSet<ServicePair>,
}

/// A way in which the project fails.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// The fault, the kind and the subject, which stay the same from one exploration to the next.
    pub id: String,
    pub(crate) kind: &'static str,
    /// What happened.
    pub text: String,
    /// Whether the file of accepted findings lists it.
    pub is_accepted: bool,
}

/// The findings of an observation, each once.
pub(crate) fn judge(baseline: &Baseline, trial: &Trial, seen: &Observation) -> Vec<Finding> {
    let mut findings: Vec<Finding> = Vec::new();
    let mut add = |kind, subject: &str, text| {
        let id = format!("{}: {kind} {subject}", trial.fault_name()).trim_end().to_owned();
        if findings.iter().all(|earlier| earlier.id != id) {
            findings.push(Finding { id, kind, text, is_accepted: false });
        }
    };
    for exchange in &seen.run.exchanges {
        let (route, name) = (baseline.route(exchange), &baseline.route_name(exchange));
        let patience = baseline.patience_for(exchange);
        // A control run has no fault, so each of its requests counts.
        let is_exposed = seen.run.fault_time.as_ref().is_none_or(|time| time.contains(&exchange.began));
        let is_unaffected = route.is_some_and(|route| route.is_reliable && !trial.breaks(route));
        let must_work = is_exposed && is_unaffected && seen.crashed.is_empty();
        if exchange.took.is_none_or(|took| took > patience) && route.is_none_or(|route| !route.is_endless) {
            let usual =
                route.map(|route| format!(" (usually {}ms)", route.usual.as_millis())).unwrap_or_default();
            add("no-answer", name, format!("{name} gave no answer in {}{usual}", duration::text(patience)));
        } else if exchange.has_failed() && must_work {
            add(
                "collateral",
                name,
                format!("{name} {}, although it does not need {}", exchange.outcome(), trial.place()),
            );
        }
    }
    for service in &seen.crashed {
        add("crash", service, format!("{service} crashed"));
    }
    if let Some(reason) = &seen.unhealthy {
        add("no-recovery", "", format!("after the heal, {reason}"));
    } else if let Some(rerun) = seen.rerun.as_ref().filter(|rerun| !has_recovered(baseline, rerun)) {
        let is_silent = |service: &&String| seen.live_links.iter().all(|link| !link.contains(service));
        let workers = baseline
            .links
            .iter()
            .map(|[client, _]| client)
            .filter(|name| baseline.routes.iter().all(|route| route.service != **name));
        // A silent service that the fault has not touched may only wait for another one.
        let is_touched = |name: &&String| {
            baseline
                .links
                .iter()
                .any(|link| link.contains(name) && trial.services.iter().all(|one| link.contains(one)))
        };
        match (lasting_failure(baseline, rerun), workers.filter(is_touched).find(is_silent)) {
            (Some(one), _) => add(
                "no-recovery",
                "",
                format!("after the heal, {} still {}", baseline.route_name(one), one.outcome()),
            ),
            (None, Some(name)) => {
                add("idle", name, format!("after the heal, {name} looks healthy but does no work"))
            }
            (None, None) => add(
                "no-recovery",
                "",
                "after the heal, all services look healthy but the command still fails".to_owned(),
            ),
        }
    } else if seen.invariant.as_ref().is_some_and(|run| run.code != Some(0)) {
        let cause = seen.run.under_fault().find(|one| one.has_failed());
        let cause = cause.map(|one| format!("{} {}, and ", baseline.route_name(one), one.outcome()));
        add("invariant", "", cause.unwrap_or_default() + "the invariant failed");
    }
    findings
}

/// Whether a run after the heal shows that the project works. The command may also fail on the data of its earlier run, as when
/// a user exists already.
pub(crate) fn has_recovered(baseline: &Baseline, rerun: &Run) -> bool {
    let is_refused = |one: &Exchange| {
        let is_usual = |status| baseline.route(one).is_some_and(|route| route.statuses.contains(&status));
        one.method != "GET"
            && one.status.is_some_and(|status| [400, 409, 422].contains(&status) && !is_usual(status))
    };
    lasting_failure(baseline, rerun).is_none()
        && (rerun.code == Some(0) || !baseline.is_repeatable || rerun.exchanges.iter().any(is_refused))
}

/// A failed request that is the last of its route.
fn lasting_failure<'a>(baseline: &Baseline, run: &'a Run) -> Option<&'a Exchange> {
    let judged = run
        .exchanges
        .iter()
        .filter_map(|one| Some((&baseline.route(one).filter(|route| route.is_reliable)?.name, one)));
    BTreeMap::from_iter(judged).into_values().find(|last| last.has_failed())
}

/// The number of requests after which the control run is stopped. So it leaves the same half-done data as a command that has
/// failed under the fault.
pub(crate) fn control_length(run: &Run) -> Option<usize> {
    let last = run.exchanges.len().saturating_sub(1);
    (run.code != Some(0)).then(|| run.exchanges.iter().position(Exchange::has_failed).unwrap_or(last))
}
