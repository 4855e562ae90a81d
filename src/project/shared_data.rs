//! Rejects a new service that would write to the data of an orphan that is still running.
//!
//! This happens when a database service is renamed and `--remove-orphans` is omitted. Docker Compose runs both, and the
//! two servers corrupt their files.

use mesita_api::projects::Apply;
use mesita_client::services::projects::ProjectClient;
use mesita_client::{ClientError, Result};
use mesita_compose::reader::Project;
use mesita_definitions::{AppSpec, commonly_used_data};

use crate::release;

/// With this variable, Docker Compose users declare that the orphans of a project are intended.
const IGNORE_ORPHANS: &str = "COMPOSE_IGNORE_ORPHANS";

/// Checks a request that was made from `files`.
pub(crate) async fn check_orphans(client: &ProjectClient, apply: &Apply, files: &Project) -> Result<()> {
    let is_true = |text: String| ["1", "t", "true", "y", "yes"].contains(&text.to_ascii_lowercase().as_str());
    if apply.remove_all_but.is_some() || std::env::var(IGNORE_ORPHANS).is_ok_and(is_true) {
        return Ok(());
    }
    let Some(status) = client.status().await? else { return Ok(()) };
    let is_new = |name: &str| !status.services.contains_key(name);
    let new = apply.services.iter().filter(|one| one.one_off.is_none() && is_new(release::service_name(one)));
    let new = Vec::from_iter(new);
    if new.is_empty() {
        return Ok(());
    }
    for (name, orphan) in &status.services {
        let is_running = orphan.will_start || orphan.tasks.iter().any(|task| task.state == "TASK_RUNNING");
        if orphan.is_one_off || !is_running || is_declared(files, name) {
            continue;
        }
        let definition = client.services().definition(&orphan.app_id).await?;
        let old = AppSpec::new(serde_json::from_value(definition).map_err(ClientError::of)?);
        for service in &new {
            let app = AppSpec::new(serde_json::from_value(service.app.clone()).map_err(ClientError::of)?);
            if let Some(data) = commonly_used_data(&old, &app) {
                let problem = format!(
                    "{} would write to {data} while {name}, which the Compose file no longer defines, is still using it",
                    release::service_name(service)
                );
                return Err(ClientError::new(problem).hint(format!(
                    "if you renamed the service, add --remove-orphans; to run both, set {IGNORE_ORPHANS}=true"
                )));
            }
        }
    }
    Ok(())
}

/// A release itself removes the surplus replicas of a service, and replaces a service with its replicas.
fn is_declared(files: &Project, name: &str) -> bool {
    let set = mesita_api::replicas::split_name(name).map_or(name, |(set, _)| set);
    let mut services = files.services.values().chain(files.disabled_services.values());
    files.any_service(name).is_some()
        || files.any_service(set).is_some()
        || services.any(|service| service.is_replica_of(name) || service.is_replica_of(set))
}
