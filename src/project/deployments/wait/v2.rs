//! Judges a change for which the cluster has no verdict: one of Marathon's files, or one in a cluster of an earlier version.
//! For releases, `controllers` has the same rules in its module `probation`.

use std::collections::BTreeMap;

use mesita_api::marathon::Explanation;
use mesita_api::projects::crash_loop::{CRASH_LOOP, MAX_EARLY_CRASHES, MAX_ENDS, MIN_RUN_AFTER_CRASH};
use mesita_client::services::client::Wanted;
use mesita_client::services::names::with_short_names;

use super::failure::DeploymentFailure;
use super::progress::{POLL_INTERVAL, Progress};

/// Waits until the deployment has ended and its services run. A wait that `is_patient` outlasts crash loops.
pub(super) async fn settled(progress: &mut Progress<'_>, is_patient: bool) -> Result<(), DeploymentFailure> {
    let (mut ends_before, project) = (BTreeMap::new(), progress.services.project());
    loop {
        let state = progress.update(false).await?;
        let crashes = state.explanations.iter().find_map(|one| crash_loop(one, &mut ends_before, project));
        match state.blocked.or_else(|| crashes.filter(|_| !is_patient)).or(state.undone) {
            Some(failure) => return Err(failure),
            None if state.is_settled => return Ok(()),
            None => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Like [`settled`], but changed services without a health check must also run for the time that the change names.
pub(super) async fn stable(progress: &mut Progress<'_>, is_patient: bool) -> Result<(), DeploymentFailure> {
    let (services, change, mut ends) = (progress.services, progress.change, BTreeMap::new());
    for (id, wanted) in change.wanted.iter().filter(|_| !change.min_run.is_zero()) {
        let Wanted::Versions(versions) = wanted else { continue };
        let found = services.find(id).await?;
        if found.is_some_and(|service| !service.has_checks && versions.first() == Some(&service.version)) {
            ends.insert(id, services.explanation(id).await?.recent_ends);
        }
    }
    let mut crashed = None;
    for _ in 0..MAX_EARLY_CRASHES {
        settled(progress, is_patient).await?;
        let end =
            tokio::time::Instant::now() + crashed.take().map_or(change.min_run, |_| MIN_RUN_AFTER_CRASH);
        while crashed.is_none() {
            if ends.is_empty() || tokio::time::Instant::now() >= end {
                return Ok(());
            }
            tokio::time::sleep(change.min_run).await;
            for (id, before) in &mut ends {
                let now = services.explanation(id).await?.recent_ends;
                crashed = (now > std::mem::replace(before, now)).then_some(*id).or(crashed);
            }
        }
    }
    Err(DeploymentFailure::Blocked {
        service: crashed.cloned().unwrap_or_default(),
        reason: CRASH_LOOP.to_owned(),
    })
}

/// The failure of a service whose tasks have ended too often since its first explanation.
fn crash_loop(
    explanation: &Explanation,
    ends_before: &mut BTreeMap<String, u32>,
    project: Option<&str>,
) -> Option<DeploymentFailure> {
    let Explanation { id, recent_ends, reasons, .. } = explanation;
    let before = *ends_before.entry(id.clone()).or_insert(*recent_ends);
    let cause = reasons.last().map(|reason| format!("; {}", with_short_names(reason, project)));
    let (service, reason) = (id.clone(), format!("{CRASH_LOOP}{}", cause.unwrap_or_default()));
    (recent_ends.saturating_sub(before) >= MAX_ENDS).then_some(DeploymentFailure::Blocked { service, reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_ends_when_tasks_end_too_often() {
        let mut ends_before = BTreeMap::new();
        let mut check = |recent_ends| {
            let (id, reasons) =
                ("/notes/web".to_owned(), vec!["it is late".to_owned(), "no disk".to_owned()]);
            let explanation = Explanation { id, recent_ends, reasons, ..Explanation::default() };
            crash_loop(&explanation, &mut ends_before, Some("notes"))
        };
        assert_eq!(check(70), None, "earlier ends do not count");
        assert_eq!(check(79), None);
        let (service, reason) = ("/notes/web".to_owned(), format!("{CRASH_LOOP}; no disk"));
        assert_eq!(check(80), Some(DeploymentFailure::Blocked { service, reason }));
    }
}
