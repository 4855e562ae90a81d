//! Waits for the services that prepare data and end, although no other service waits for them.
//!
//! Compose has no key for such a job. It is taken to be a service with `restart: "no"` that has neither ports nor a health check.

use std::collections::BTreeSet;
use std::time::Duration;

use mesita_api::projects::ServiceStatus;
use mesita_base::clock::SystemClock;
use mesita_base::time::Clock as _;
use mesita_client::Reporter;
use mesita_compose::reader::Project;
use mesita_compose::reader::model::{Restart, Service};
use mesita_project::containers::ServiceContainer;

use super::error::ProjectError;
use super::health::is_running;
use super::remote::RemoteProject;

/// The age of a container after which it counts as a service that keeps running.
const MAX_JOB_TIME: Duration = Duration::from_secs(30);
/// Interval between two looks at the containers. The engine answers each.
const JOB_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The services that the files declare as jobs.
#[must_use]
pub fn declared_jobs(project: &Project) -> BTreeSet<String> {
    let is_job = |service: &Service| could_be_job(service) && service.position_of("restart").is_some();
    project.services.iter().filter(|(_, service)| is_job(service)).map(|(name, _)| name.clone()).collect()
}

/// Whether nothing in the definition of a service says that it keeps running.
pub(super) fn could_be_job(service: &Service) -> bool {
    service.restart == Restart::No
        && service.networking.ports.is_empty()
        && service.networking.exposed_ports.is_empty()
        && service.healthcheck.is_none()
}

/// Waits until the containers of these services have ended, and warns of those that go on.
pub(super) async fn await_jobs(
    remote: &RemoteProject,
    jobs: &BTreeSet<String>,
    reporter: &dyn Reporter,
) -> Result<(), ProjectError> {
    if jobs.is_empty() {
        return Ok(());
    }
    let clock = SystemClock::new();
    loop {
        let mut running = remote.engine.list().await?;
        running.retain(|one| jobs.contains(&one.service) && one.is_running() && !one.is_one_off);
        let earliest = clock.now().wall.seconds() - MAX_JOB_TIME.as_secs_f64();
        let is_young =
            |one: &ServiceContainer| one.summary.created.is_some_and(|time| time as f64 > earliest);
        // A checkpoint goes by what the cluster knows.
        let is_noticed = |(name, service): (&String, &ServiceStatus)| {
            !jobs.contains(name)
                || running.iter().any(|one| one.service == *name)
                || !service.tasks.iter().any(is_running)
        };
        if running.iter().any(is_young) || !remote.status().await?.services.iter().all(is_noticed) {
            tokio::time::sleep(JOB_POLL_INTERVAL).await;
            continue;
        }
        for ServiceContainer { service, .. } in running {
            reporter.warning(&format!(
                "{service} has `restart: \"no\"` but has not ended in {} s, so mesita goes on; if it is a job, let a service \
                 wait for it with `condition: service_completed_successfully`, and otherwise remove that key",
                MAX_JOB_TIME.as_secs()
            ));
        }
        return Ok(());
    }
}

#[cfg(test)]
mod tests {
    use super::super::options::project_of;
    use super::*;

    #[test]
    fn only_a_service_that_says_so_and_serves_nothing_is_a_job() {
        let project = project_of(
            "services:
               seed: {image: a, restart: 'no'}
               worker: {image: a}
               retrying: {image: a, restart: on-failure}
               web: {image: a, restart: 'no', ports: ['80']}
               cache: {image: a, restart: 'no', expose: ['80']}
               db: {image: a, restart: 'no', healthcheck: {test: a}}",
        );
        assert_eq!(Vec::from_iter(declared_jobs(&project)), ["seed"]);
    }
}
