//! Waits for service changes to finish. `verdict` follows a release, `v2` determines the result of all other changes,
//! and `progress` displays both.
//!
//! A *release* is a numbered change to a compose project, for which the cluster records a result. A *monitored* release
//! must also stay healthy for a while, and the cluster may roll it back. A service is *settled* if it is running as it
//! should and no deployment is changing it.

use std::collections::BTreeSet;
use std::time::Duration;

use mesita_api::projects::Receipt;
use mesita_client::services::client::{AwaitedRelease, Change, MarathonClient, Wanted};
use mesita_client::{Reporter, Result};

pub use self::failure::DeploymentFailure;
use self::progress::{Progress, ProgressStyle};
use self::v2::OnCrashLoop;

mod failure;
mod primaries;
mod progress;
mod reruns;
mod timeout;
mod v2;
mod verdict;

/// Time that the apps get to become healthy. After that, `dev` reports an error.
pub const DEPLOY_TIMEOUT: Duration = Duration::from_secs(300);

/// Waits until a deployment has ended and the services that it changed run as they should. For a monitored release, waits for
/// the verdict of the cluster, which has its own timeout.
///
/// # Errors
/// The deployment ended, but a service is not in the wanted state; or the timeout passed. The message says how far each
/// service is.
pub async fn settled(
    services: &MarathonClient,
    change: &Change,
    timeout: Duration,
    reporter: &dyn Reporter,
) -> Result<()> {
    let services = &services.through_outages();
    if let Some(release) = change.release.as_ref().filter(|release| release.monitor.is_some()) {
        return Box::pin(verdict::follow_monitored(services, change, release, reporter)).await;
    }
    let style = ProgressStyle::Lines(reporter.progress());
    wait_and_explain(Progress::new(services, change, style, reporter), timeout).await
}

/// Waits for the verdict on a rollback, and shows the progress of the services that it changes.
///
/// # Errors
/// The rollback has failed, or a later change has taken its place.
pub async fn rolled_back(
    services: &MarathonClient,
    project: &str,
    receipt: &Receipt,
    reporter: &dyn Reporter,
) -> Result<()> {
    let services = &services.through_outages();
    let ids = receipt.monitoring.iter().flat_map(|monitoring| monitoring.periods_ms.keys());
    let wanted = ids.map(|id| (id.clone(), Wanted::Versions(vec![receipt.version.clone()]))).collect();
    let change = Change { deployment: receipt.deployment_id.clone(), wanted, ..Change::default() };
    let release = AwaitedRelease { project: project.to_owned(), number: receipt.release, monitor: None };
    verdict::follow_monitored(services, &change, &release, reporter).await
}

/// Like [`settled`], without showing progress.
///
/// # Errors
/// The same as those of [`settled`].
pub(crate) async fn settled_silently(
    services: &MarathonClient,
    change: &Change,
    timeout: Duration,
    reporter: &dyn Reporter,
) -> Result<()> {
    let services = &services.through_outages();
    wait_and_explain(Progress::new(services, change, ProgressStyle::Hidden, reporter), timeout).await
}

/// Like [`settled`], but returns a failure that the caller can explain. It waits until the timeout even if tasks end
/// again and again, and does not wait while the cluster monitors healthy services.
///
/// # Errors
/// The same as those of [`settled`].
pub async fn with_progress(
    services: &MarathonClient,
    change: &Change,
    timeout: Duration,
    reporter: &dyn Reporter,
) -> Result<(), DeploymentFailure> {
    let services = &services.through_outages();
    wait(
        Progress::new(services, change, ProgressStyle::Lines(reporter.progress()), reporter),
        timeout,
        OnCrashLoop::KeepWaiting,
    )
    .await
}

/// Like [`with_progress`], but prints only what services wait for. The caller shows their output.
///
/// If a service cannot start until the user acts, this prints the reason and goes on: the user can set a missing secret
/// only while the cluster of the command runs.
///
/// # Errors
/// The same as those of [`settled`], except for services that cannot start until the user acts.
pub async fn with_reasons(
    services: &MarathonClient,
    change: &Change,
    timeout: Duration,
    reporter: &dyn Reporter,
) -> Result<(), DeploymentFailure> {
    let services = &services.through_outages();
    let mut printed = None;
    let mut change = change.clone();
    loop {
        let progress = Progress::new(services, &change, ProgressStyle::Reasons(BTreeSet::new()), reporter);
        let error = match wait(progress, timeout, OnCrashLoop::KeepWaiting).await {
            Err(DeploymentFailure::NotPlaceable { service, reason, remedy }) => {
                failure::not_placeable(services, &service, &reason, remedy)
            }
            ended => return ended,
        };
        if printed.as_ref() != Some(&error) {
            reporter.error(&error);
            printed = Some(error);
        }
        // A verdict is final, but the services go on trying.
        change.release = None;
    }
}

/// Waits, and turns a failure into the error of a command whose cluster keeps running.
async fn wait_and_explain(progress: Progress<'_>, timeout: Duration) -> Result<()> {
    let services = progress.services;
    let change = progress.change;
    let Err(failure) = wait(progress, timeout, OnCrashLoop::Fail).await else { return Ok(()) };
    Err(Box::pin(failure.in_running_cluster(services, change, timeout)).await)
}

/// Waits for the verdict on an unmonitored release, or else for the services themselves, until the timeout.
async fn wait(
    mut progress: Progress<'_>,
    timeout: Duration,
    on_crash_loop: OnCrashLoop,
) -> Result<(), DeploymentFailure> {
    let services = progress.services;
    let change = progress.change;
    let waiting = Box::pin(async {
        match change.release.as_ref().filter(|release| release.monitor.is_none()) {
            Some(release) => verdict::follow(&mut progress, release, on_crash_loop).await,
            None => v2::stable(&mut progress, on_crash_loop).await,
        }
    });
    // The timeout is for the start of the services.
    let expiry = Box::pin(timeout::expiry(services, change, timeout.saturating_add(change.min_run)));
    let waited = tokio::select! {
        biased;
        waited = waiting => waited,
        () = expiry => Err(DeploymentFailure::TimedOut),
    };
    progress.finish();
    waited
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::Router;
    use axum::http::StatusCode;

    use super::*;
    use crate::fixtures_tests::{RecordingReporter, serve};

    #[tokio::test]
    async fn a_wait_survives_an_election() {
        let requests = Arc::new(AtomicUsize::new(0));
        let respond = move || {
            let has_leader = requests.fetch_add(1, Ordering::Relaxed) >= 2;
            std::future::ready(if has_leader {
                (StatusCode::OK, "[]")
            } else {
                (StatusCode::SERVICE_UNAVAILABLE, "{}")
            })
        };
        let services = serve(Router::new().fallback(respond)).await;
        let waited =
            settled_silently(&services, &Change::default(), DEPLOY_TIMEOUT, &RecordingReporter::default())
                .await;
        assert_eq!(waited.map_err(|error| error.message), Ok(()));
    }
}
