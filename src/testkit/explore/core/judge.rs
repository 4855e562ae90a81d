//! Decides what in a trial is a finding. A request that fails while something that it needs is broken is none.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::config::duration;
use serde::Serialize;

use super::baseline::{Baseline, Exchange, Run, ServicePair};
use super::plan::{Effect, Trial};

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
    /// The first request that failed when all services were healthy again.
    pub(crate) late_failure: Option<Exchange>,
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
        let is_unaffected = route.is_some_and(|route| {
            route.is_reliable
                && !trial.breaks(baseline, route)
                && !seen.crashed.iter().any(|service| route.needs(service))
        });
        // The start of a crashed service may hold a request up for any time. The check of the recovery covers those.
        let awaits_start = trial.effect == Effect::Crash
            && seen.run.fault_time.as_ref().is_some_and(|time| exchange.began.after(patience) > time.end);
        if exchange.took.is_none_or(|took| took > patience) && route.is_none_or(|route| !route.is_endless) {
            if awaits_start {
                continue;
            }
            let usual =
                route.map(|route| format!(" (usually {}ms)", route.usual.as_millis())).unwrap_or_default();
            add("no-answer", name, format!("{name} gave no answer in {}{usual}", duration::text(patience)));
        } else if exchange.has_failed() && is_exposed && is_unaffected {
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
    let lasting = lasting_problem(baseline, trial, seen);
    // Without a working project, the invariant may not get to see the data.
    let is_blind = |run: &Run| lasting.is_some() && run.exchanges.iter().any(Exchange::has_failed);
    if let Some((kind, subject, text)) = &lasting {
        add(*kind, subject, format!("after the heal, {text}"));
    }
    if let Some(run) = seen.invariant.as_ref().filter(|run| run.code != Some(0) && !is_blind(run)) {
        let said = run.output.lines().last().map(|line| format!(": {line:.100}")).unwrap_or_default();
        let cause = seen.run.under_fault().find(|one| one.has_failed());
        let cause = cause.map(|one| format!("{} {}, and ", baseline.route_name(one), one.outcome()));
        add("invariant", "", cause.unwrap_or_default() + "the invariant failed" + &said);
    }
    findings
}

/// The kind, the subject and the text for a project that does not work after the heal.
fn lasting_problem<'a>(
    baseline: &'a Baseline,
    trial: &Trial,
    seen: &Observation,
) -> Option<(&'static str, &'a str, String)> {
    let no_recovery = |text| Some(("no-recovery", "", text));
    if let Some(reason) = &seen.unhealthy {
        return no_recovery(reason.clone());
    }
    let rerun = seen.rerun.as_ref().filter(|rerun| !has_recovered(baseline, rerun))?;
    if let Some(one) = lasting_failure(baseline, rerun) {
        return no_recovery(format!("{} still {}", baseline.route_name(one), one.outcome()));
    }
    // A silent service that the fault has not touched may only wait for another one.
    let touched = baseline.links.iter().filter(|link| trial.services.iter().all(|one| link.contains(one)));
    let is_silent_worker = |name: &&String| {
        baseline.routes.iter().all(|route| route.service != **name)
            && seen.live_links.iter().all(|link| !link.contains(name))
    };
    match touched.map(|[client, _]| client).find(is_silent_worker) {
        Some(name) => Some(("idle", name, format!("{name} looks healthy but does no work"))),
        None => no_recovery("all services look healthy but the command still fails".to_owned()),
    }
}

/// Describes a request that failed after the heal, in a project that then recovered. Stale connections in a pool do that.
pub(crate) fn transient_failure(baseline: &Baseline, seen: &Observation) -> Option<String> {
    let failed = seen.late_failure.as_ref()?;
    let route = baseline.route(failed).filter(|route| route.is_reliable)?;
    let text = format!("after the heal, {} {} (only at first)", route.name, failed.outcome());
    has_recovered(baseline, seen.rerun.as_ref()?).then_some(text)
}

/// Whether a run after the heal shows that the project works. The command may also fail on the data of its earlier run, as when
/// a user exists already.
pub(crate) fn has_recovered(baseline: &Baseline, rerun: &Run) -> bool {
    let is_refused = |one: &Exchange| {
        one.method != "GET" && matches!(one.status, Some(400 | 409 | 422)) && baseline.is_rejected(one)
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
    let failed = run.under_fault().find(|one| one.has_failed());
    // Otherwise it has given up on its last request, which it may have repeated.
    let polls =
        run.exchanges.chunk_by(|one, next| (&one.method, &one.target) == (&next.method, &next.target));
    let stop = failed.or_else(|| polls.last()?.first()).filter(|_| run.code != Some(0))?;
    Some(run.exchanges.partition_point(|one| one.began < stop.began))
}
