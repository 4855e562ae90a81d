//! Waits until services without a health check have run for a moment.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use mesita_client::services::client::{Change, MarathonClient, Wanted};
use mesita_client::{ClientError, Reporter};
use tokio::time::Instant;

use super::{CRASH_LOOP, DeploymentFailure, POLL_INTERVAL, settled};

/// Time for which services without a health check must run before they count as started. Most programs that cannot start
/// end earlier.
const MIN_RUN_TIME: Duration = Duration::from_secs(1);
/// Number of times that a service may end within [`MIN_RUN_TIME`]. After that, the wait for it fails.
const MAX_EARLY_CRASHES: u32 = 3;

/// Like [`settled`], but changed services without a health check must also keep running for `MIN_RUN_TIME`. Otherwise a
/// program that fails right after its start would count as running.
///
/// # Errors
/// The same as those of [`settled`]; or the tasks of a service end again and again.
pub async fn settled_and_stable(
    services: &MarathonClient,
    change: &Change,
    timeout: Duration,
    reporter: &dyn Reporter,
) -> Result<(), ClientError> {
    if change.monitored.is_some() {
        return settled(services, change, timeout, reporter).await;
    }
    let mut ends = BTreeMap::new();
    for (id, wanted) in &change.wanted {
        let Wanted::Versions(versions) = wanted else { continue };
        let found = services.find(id).await?;
        if found.is_some_and(|service| !service.has_checks && versions.first() == Some(&service.version)) {
            ends.insert(id.clone(), recent_ends(services, id).await?);
        }
    }
    let mut crashed = String::new();
    for _ in 0..MAX_EARLY_CRASHES {
        // The time in which other services become healthy counts, too.
        let mut running_since = None;
        let noting = async {
            running_since = all_running(services, ends.keys()).await.ok();
            std::future::pending::<Infallible>().await
        };
        tokio::select! {
            done = Box::pin(settled(services, change, timeout, reporter)) => done?,
            never = Box::pin(noting) => match never {},
        }
        if ends.is_empty() {
            return Ok(());
        }
        tokio::time::sleep_until(running_since.unwrap_or_else(Instant::now) + MIN_RUN_TIME).await;
        let mut is_stable = true;
        for (id, before) in &mut ends {
            let now = recent_ends(services, id).await?;
            if now > *before {
                is_stable = false;
                crashed.clone_from(id);
            }
            *before = now;
        }
        if is_stable {
            return Ok(());
        }
    }
    let failure = DeploymentFailure::Blocked { service: crashed, reason: CRASH_LOOP.to_owned() };
    Err(Box::pin(failure.in_running_cluster(services, change, timeout)).await)
}

/// Waits until each of these services has run its present configuration, and returns that time.
async fn all_running(
    services: &MarathonClient,
    ids: impl Iterator<Item = &String>,
) -> Result<Instant, ClientError> {
    for id in ids {
        while !services.find(id).await?.is_some_and(|service| service.is_up_to_date()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(Instant::now())
}

/// How often tasks of a service ended lately although it still needed them.
async fn recent_ends(services: &MarathonClient, id: &str) -> Result<u64, ClientError> {
    Ok(services.explain(id).await?["recentEnds"].as_u64().unwrap_or_default())
}
