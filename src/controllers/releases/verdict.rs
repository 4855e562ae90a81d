//! Decides whether a release has reached its goal, or cannot reach it.
//!
//! A *release* is one change to a project. Its `order` lists the apps that it starts, stops and removes, and sets a
//! goal for the started apps: `Created`, `Started`, `Healthy` or `Settled`. The last two both wait for the apps to
//! become healthy. `Healthy` fails on the first unhealthy task or failed start, while `Settled` lets services retry. A
//! release is *superseded* when a later change has undone its work.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::projects::crash_loop::MAX_ENDS;
use mesita_api::projects::{FailureCause, Goal, ReleaseFailure, Verdict};
use mesita_api::v1::TaskState;
use mesita_base::time::Now;
use mesita_definitions::{Dependency, DependencyCondition};
use mesita_state::{Instance, InstanceEnd, Operation};

use super::containers::{container_name, is_create_only, name_of};
use super::progress::OpenRelease;
use super::renames::awaits_removal;
use crate::instances::exit_code;
use crate::replicas::is_scaled_away;
use crate::{AppsView, Health, InstanceView, ReleasesView, describe};

/// Number of times that the tasks of a monitored service may end, besides once for each instance.
const MAX_MONITORED_ENDS: u32 = 2;

/// The verdict on a release as far as tasks are concerned. `None` while it is open. `ends_before` has the ends of
/// tasks that do not count.
pub(super) fn task_verdict(
    view: &dyn ReleasesView,
    release: &OpenRelease,
    ends_before: &BTreeMap<String, u32>,
    now: Now,
) -> Option<Verdict> {
    let order = &release.order;
    let is_stopped = |id: &String| view.app(id).is_none_or(|app| app.instances() == 0 && app.is_stopped());
    let is_superseded = order.started.iter().any(is_stopped)
        || order.stopped.iter().any(|id| view.app(id).is_some_and(|app| app.instances() > 0))
        || order.removed.iter().any(|id| view.app(id).is_some() && !awaits_removal(view, id, release));
    // Docker Compose's commands wait for the containers, whichever command has defined them last.
    let is_redeployed = (order.goal == Goal::Settled || order.monitoring.is_some())
        && view
            .state()
            .projects()
            .last_deployment(&release.project)
            .is_some_and(|last| last.number > release.number);
    if is_superseded || is_redeployed {
        return Some(Verdict::Superseded);
    }
    // A failed dependency says more than the failure of the same service on its own.
    let failure = order.started.iter().find_map(|id| dependency_failure(view, id, release, ends_before, now));
    let failure = failure.or_else(|| {
        order.started.iter().find_map(|id| own_failure(view, id, order.goal, release, ends_before, now))
    });
    if let Some(failure) = failure {
        return Some(Verdict::Failed(failure));
    }
    let has_ended = |id: &String| view.statuses(id).next().is_none() && !view.has_unrecorded_launch(id);
    let removed = order.removed.iter().filter(|id| !awaits_removal(view, id, release));
    let is_done = order.stopped.iter().chain(removed).all(has_ended)
        && order
            .started
            .iter()
            .all(|id| has_reached(view, id, order.goal, now) && !awaits_relaunch(view, id, release, now));
    let is_met = |dependency: &Dependency| match dependency.condition {
        DependencyCondition::Started => true,
        DependencyCondition::Healthy => has_reached(view, &dependency.app_id, Goal::Healthy, now),
        DependencyCondition::Completed => view.awaits_completion_of(&dependency.app_id).is_none(),
    };
    let are_met = |id: &String| judged_dependencies(view, id, release, now).into_iter().all(is_met);
    if is_done && order.started.iter().all(are_met) { Some(Verdict::Succeeded) } else { None }
}

/// The dependencies that must fulfil their conditions although a service runs already. Docker Compose waits for them in `up` and
/// `start`. Only the goal `Started` needs this: the higher ones wait for each service anyway.
fn judged_dependencies<'a>(
    view: &'a dyn ReleasesView,
    id: &str,
    release: &OpenRelease,
    now: Now,
) -> Vec<&'a Dependency> {
    let order = &release.order;
    let is_up = order.goal == Goal::Started && matches!(order.operation, Operation::Apply | Operation::Start);
    let Some(app) = view.app(id).filter(|app| is_up && app.instances() > 0) else { return Vec::new() };
    let is_judged = |dependency: &&Dependency| {
        !dependency.is_optional
            && dependency.condition != DependencyCondition::Started
            && order.started.contains(&dependency.app_id)
            && !awaits_relaunch(view, &dependency.app_id, release, now)
    };
    app.depends_on.iter().filter(is_judged).collect()
}

/// Whether containers that a release starts again have not started yet. Their ends before the release do not count for that.
fn awaits_relaunch(view: &dyn ReleasesView, id: &str, release: &OpenRelease, now: Now) -> bool {
    let relaunched = &release.order.relaunched;
    let prefix = format!("{}.", mesita_definitions::ids::safe(id));
    let has_started = |status: &InstanceView<'_>| {
        !relaunched.contains(&status.instance.task_id)
            && (status.started.is_some() || status.instance.end.is_some())
    };
    relaunched.iter().any(|task| task.starts_with(&prefix))
        && view.last_end(id, now.mono).is_none_or(|(time, _)| time.nanos() < release.time_ns)
        && view
            .app(id)
            .is_some_and(|app| current_instances(view, id).filter(has_started).count() < app.instances())
}

/// The instances of the present configuration that are not on their way out.
fn current_instances<'a>(
    view: &'a dyn AppsView,
    id: &str,
) -> impl Iterator<Item = InstanceView<'a>> + use<'a> {
    let config_ns = view.config_ns(id).unwrap_or(i64::MAX);
    view.statuses(id).filter(|one| !one.must_move && !one.is_inactive).filter(move |status| {
        status.instance.version_ns >= config_ns && !status.killing && !status.removal_proposed
    })
}

/// Whether an app has exactly its number of instances, all in its present configuration and as far as the goal asks.
pub(super) fn has_reached(view: &dyn ReleasesView, id: &str, goal: Goal, now: Now) -> bool {
    let Some(app) = view.app(id) else { return false };
    let current: Vec<InstanceView<'_>> = current_instances(view, id).collect();
    let is_gone = |status: &InstanceView<'_>| status.removal_proposed || status.is_inactive;
    let has_others = view.statuses(id).filter(|status| !is_gone(status)).count() > current.len();
    let count = |is_there: fn(&InstanceView<'_>) -> bool| current.iter().filter(|one| is_there(one)).count();
    // A crash counts until a successor has started.
    let awaits_restart = view.last_end(id, now.mono).is_some_and(|(time, has_run)| {
        let is_successor =
            |one: &InstanceView<'_>| one.instance.incarnation > 1 && one.instance.staged_ns >= time.nanos();
        has_run && !current.iter().any(|one| is_successor(one) && one.started.is_some())
    });
    let reached = match goal {
        _ if is_create_only(app) => count(|status| status.instance.end.is_some()),
        // A container that has crashed and waits for its restart has started, too.
        Goal::Created | Goal::Started
            if awaits_restart
                && count(|status| status.instance.incarnation == 1 || status.started.is_some())
                    < app.instances() =>
        {
            app.instances()
        }
        Goal::Created | Goal::Started => {
            count(|status| status.started.is_some() || status.instance.end.is_some())
        }
        Goal::Healthy | Goal::Settled => {
            count(|status| status.is_healthy_or_completed && !status.has_closed_route)
        }
    };
    // A one-shot service, such as a database migration, that still runs may yet fail.
    let is_unfinished =
        matches!(goal, Goal::Healthy | Goal::Settled) && view.awaits_completion_of(id).is_some();
    !has_others
        && !is_unfinished
        && reached >= app.instances()
        && current.iter().filter(|one| !is_gone(one)).count() <= app.instances()
}

/// Why a service cannot reach a goal, apart from its dependencies.
fn own_failure(
    view: &dyn ReleasesView,
    id: &str,
    goal: Goal,
    release: &OpenRelease,
    ends_before: &BTreeMap<String, u32>,
    now: Now,
) -> Option<ReleaseFailure> {
    let is_monitored = release.order.monitoring.iter().any(|one| one.periods_ms.contains_key(id));
    let (goal, max_ends) = match view.app(id) {
        Some(app) if is_monitored => {
            (Goal::Healthy, app.definition.instances.saturating_add(MAX_MONITORED_ENDS))
        }
        _ => (goal, MAX_ENDS),
    };
    let needs_health = matches!(goal, Goal::Healthy | Goal::Settled);
    for status in current_instances(view, id) {
        let instance = Some(&**status.instance);
        match &status.instance.end {
            Some(end) if !end.succeeded && status.started.is_none() => {
                return Some(app_failure(view, id, instance, FailureCause::NotStarted, end.message.clone()));
            }
            Some(end) if !end.succeeded && needs_health => return Some(exit_failure(view, status, end)),
            None if goal == Goal::Healthy && status.health == Health::Unhealthy => {
                let cause = status.agent_health_cause.map(|cause| format!(": {cause}"));
                let message = format!("it is unhealthy{}", cause.unwrap_or_default());
                return Some(app_failure(view, id, instance, FailureCause::Unhealthy, message));
            }
            // It runs or has completed, or the goal asks only for its start.
            _ => {}
        }
    }
    let entry = view.state().apps().get(id)?;
    let last = entry.last_failure.as_ref().filter(|failure| {
        failure.time_ns >= release.time_ns && failure.version_ns >= entry.current.last_config_change_ns
    });
    let is_own_fault = |state: &str| {
        [TaskState::TaskFailed, TaskState::TaskError].iter().any(|own| own.as_str_name() == state)
    };
    // The start of a test has a probation, too, but no user who could mend the cause meanwhile.
    let is_probation = release.order.probation_ms.is_some() && release.order.goal != Goal::Healthy;
    let has_one_attempt = goal != Goal::Settled && !is_probation;
    if has_one_attempt
        && let Some(last) = last
        && last.has_run == Some(false)
        && is_own_fault(&last.state)
    {
        return Some(app_failure(view, id, None, FailureCause::NotStarted, last.message.clone()));
    }
    let has_new_ends = view.last_end(id, now.mono).is_some_and(|(time, _)| time.nanos() >= release.time_ns);
    let ends = view.recent_end_count(id, now.mono).saturating_sub(ends_before.get(id).copied().unwrap_or(0));
    if !needs_health || !has_new_ends || ends < max_ends {
        return None;
    }
    let cause = last.map(|last| format!("; last failure: {}", last.message)).unwrap_or_default();
    Some(app_failure(view, id, None, FailureCause::CrashLoop, format!("its tasks keep exiting{cause}")))
}

/// The failure of a service that another one waits for, directly or through others.
fn dependency_failure(
    view: &dyn ReleasesView,
    id: &str,
    release: &OpenRelease,
    ends_before: &BTreeMap<String, u32>,
    now: Now,
) -> Option<ReleaseFailure> {
    let mut seen = BTreeSet::new();
    let mut waiting = vec![id];
    while let Some(next) = waiting.pop() {
        let dependencies: Vec<&Dependency> = match view.unstarted(next) {
            Some(app) => app.depends_on.iter().filter(|dependency| !dependency.is_optional).collect(),
            None if release.order.started.contains(next) => judged_dependencies(view, next, release, now),
            None => continue,
        };
        for dependency in dependencies {
            let other = dependency.app_id.as_str();
            if is_scaled_away(view, other) {
                continue;
            }
            if view.app(other).is_none() {
                let message = format!("{id} depends on {other}, which does not exist");
                return Some(app_failure(view, id, None, FailureCause::NotStarted, message));
            }
            let goal = match (dependency.condition, release.order.goal) {
                (DependencyCondition::Started, _) => Goal::Started,
                (DependencyCondition::Completed, _) | (_, Goal::Settled) => Goal::Settled,
                (DependencyCondition::Healthy, _) => Goal::Healthy,
            };
            let mut failure = own_failure(view, other, goal, release, ends_before, now);
            // A service that has exited never becomes healthy, even after a success.
            if failure.is_none() && dependency.condition == DependencyCondition::Healthy {
                failure = current_instances(view, other)
                    .find_map(|status| Some(exit_failure(view, status, status.instance.end.as_ref()?)));
            }
            if let Some(failure) = failure {
                return Some(ReleaseFailure {
                    is_dependency: failure.cause != FailureCause::NotStarted,
                    ..failure
                });
            }
            if seen.insert(other) {
                waiting.push(other);
            }
        }
    }
    None
}

fn exit_failure(view: &dyn AppsView, status: InstanceView<'_>, end: &InstanceEnd) -> ReleaseFailure {
    let cause = FailureCause::Exited(exit_code(end));
    let message = format!("its task {}", describe(end));
    app_failure(view, &status.instance.app_id, Some(status.instance), cause, message)
}

/// The failure of a release because of an app, or one of its instances.
pub fn app_failure(
    view: &dyn AppsView,
    id: &str,
    instance: Option<&Instance>,
    cause: FailureCause,
    message: String,
) -> ReleaseFailure {
    let app = view.app(id);
    ReleaseFailure {
        service: app.map_or(id, name_of).to_owned(),
        container: app.zip(instance).and_then(|(app, instance)| container_name(app, instance)),
        is_dependency: false,
        cause,
        message,
    }
}
