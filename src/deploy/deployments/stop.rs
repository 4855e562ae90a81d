//! Stops services in the order of their dependencies.

use std::time::Duration;

use mesita_api::projects::{Leftovers, ProjectChange, Removal, Verdict};

use super::wait;
use crate::services::client::MarathonClient;
use crate::services::projects::{ProjectClient, if_allowed};
use crate::services::state::Service;
use crate::{ClientError, Exit, Reporter};

/// Stops and removes services. Each one ends before those that it depends on.
///
/// # Errors
/// The cluster refuses, or the services do not end in time.
pub async fn stop_in_order(
    services: &MarathonClient,
    list: &[Service],
    timeout: Duration,
    reporter: &dyn Reporter,
) -> Result<(), ClientError> {
    if let [service] = list {
        let change = services.remove(&service.id).await?;
        return wait::settled(services, &change, timeout, reporter).await;
    }
    if !list.is_empty() {
        let change = services.suspend(list).await?;
        wait::settled(services, &change, timeout, reporter).await?;
    }
    // Their tasks have ended, so this takes no time that is worth showing.
    for service in list {
        let change = services.remove(&service.id).await?;
        wait::settled_silently(services, &change, timeout, reporter).await?;
    }
    Ok(())
}

/// Removes services of a compose project as one release, which the cluster finishes even if this program ends. A cluster
/// without the API for projects gets the requests of [`stop_in_order`], and so does a list with other services.
///
/// # Errors
/// The cluster refuses, or the services do not end in time.
pub async fn delete_project(
    services: &MarathonClient,
    project: Option<&str>,
    list: &[Service],
    timeout: Duration,
    reporter: &dyn Reporter,
) -> Result<(), ClientError> {
    let project = project.filter(|_| !list.is_empty() && list.iter().all(|service| service.is_in(project)));
    let client = match project.map(|project| ProjectClient::new(services.target(), project)).transpose()? {
        Some(client) if client.is_supported().await? => client,
        _ => return stop_in_order(services, list, timeout, reporter).await,
    };
    let names = list.iter().map(|service| service.name.clone()).collect();
    let leftovers = Leftovers { one_offs: true, ..Leftovers::default() };
    let removal = Removal { services: Some(names), leftovers, ..Removal::default() };
    let Some(receipt) = if_allowed(client.change(&ProjectChange::Delete(removal)).await)? else {
        return stop_in_order(services, list, timeout, reporter).await;
    };
    let mut progress = reporter.progress();
    list.iter().for_each(|service| progress.set(&service.name, "stopping"));
    let verdict = tokio::time::timeout(timeout, client.verdict(receipt.release)).await;
    progress.finish();
    let late = |_| {
        let message =
            format!("not everything has ended after {} s; the cluster goes on with it", timeout.as_secs());
        ClientError::with(Exit::TimedOut, message)
    };
    match verdict.map_err(late)?? {
        Verdict::Succeeded => Ok(()),
        Verdict::Superseded => {
            Err(ClientError::with(Exit::DeploymentFailed, "a service was deployed again meanwhile"))
        }
        // The services have ended, and only something on a machine stays.
        Verdict::Failed(failure) => {
            reporter.warning(&failure.message);
            Ok(())
        }
    }
}
