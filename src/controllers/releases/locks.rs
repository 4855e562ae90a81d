//! A deployment keeps other releases out only while it can still succeed in its time. It goes on after a failure, because its
//! services may yet start, but then the correction must be able to replace it.

use std::time::Duration;

use mesita_base::time::Timestamp;
use mesita_definitions::{Deployment, Plan, ReleaseOrder, ReleaseRecord, State};

use super::monitoring::DEFAULT_TIMEOUT;

/// Most time between a release and the version of its deployment. Versions have whole milliseconds, and differ from each other.
const MAX_VERSION_OFFSET: Duration = Duration::from_millis(100);

/// Whether deployments lock the apps of a plan, and none of them is worth waiting for.
pub(super) fn has_only_stale_locks(state: &State, project: &str, plan: &Plan, now: Timestamp) -> bool {
    let is_touched =
        |id: &&str| plan.apps.iter().any(|app| app.id == *id) || plan.removed.iter().any(|one| one == id);
    let deployments = state.deployments().values();
    let locks: Vec<_> = deployments.filter(|one| one.affected().iter().any(is_touched)).collect();
    let releases = state.projects().get(project).map(|record| record.releases.as_slice()).unwrap_or_default();
    !locks.is_empty()
        && locks.iter().all(|one| has_failed_task(state, one) || has_lost_its_turn(releases, one, now))
}

fn has_failed_task(state: &State, deployment: &Deployment) -> bool {
    let entries = deployment.affected().into_iter().filter_map(|id| state.apps().get(id));
    let mut failures = entries.filter_map(|entry| entry.last_failure.as_ref());
    failures.any(|failure| failure.version_ns >= deployment.version.nanos())
}

/// Whether a deployment belongs to a release that has a verdict, has used up its time, or undoes a failed one.
fn has_lost_its_turn(releases: &[ReleaseRecord], deployment: &Deployment, now: Timestamp) -> bool {
    let time = |release: &ReleaseRecord| Timestamp::from_nanos(release.time_ns);
    let is_own = |release: &&ReleaseRecord| {
        time(release).since(deployment.version) < Duration::from_millis(1)
            && deployment.version.since(time(release)) <= MAX_VERSION_OFFSET
    };
    let Some(release) = releases.iter().rfind(is_own) else { return false };
    let timeout = ReleaseOrder::of(release).timeout_seconds.map_or(DEFAULT_TIMEOUT, Duration::from_secs);
    release.verdict.is_some()
        || now.since(time(release)) >= timeout
        || releases.iter().any(|failed| failed.rolled_back_by == Some(release.number))
}
