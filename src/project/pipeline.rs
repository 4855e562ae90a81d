//! Sends a release. `up`, `deploy`, `compose up`, `rollback` and tests all follow these steps, and differ only in how
//! they display progress.
//!
//! 1. **Prepare.** `sources::Definitions::into_apps_on` checks the files, gets the images and builds the apps, and
//!    [`crate::release::assemble`] builds the request.
//! 2. **Send.** [`PreparedRelease::send`] checks that the cluster supports the request, stores its secrets, and returns
//!    the cluster's plan.
//! 3. **Follow.** `following::follow` waits for the cluster to report the result while a renderer shows progress.

use mesita_api::projects::{Apply, ProjectChange, Recreate};
use mesita_api::{backup_policy, jobs, replicas};
use mesita_client::older_clusters::lacks_field;
use mesita_client::services::client::MarathonClient;
use mesita_client::services::projects::ProjectClient;
use mesita_client::{ClientError, Reporter, Result};
use mesita_compose::reader::Project;
use mesita_definitions::routes::is_rules_label;
use mesita_messages::release_plan::PlannedReceipt;
use mesita_registry::core::{APPLIES_ROUTE_RULES, RECORDS_COPIES, RECORDS_PROJECTS};

use crate::replaced_secrets::ReplacedSecrets;
use crate::shipment::ProjectSecrets;
use crate::workload::{Workload, documents};
use crate::{release, shared_data};

/// A request to apply the files of a project.
pub(crate) struct PreparedRelease<'a> {
    pub(crate) apply: Apply,
    /// The apps from which the request was made.
    pub(crate) apps: &'a [Workload],
    /// The project from which the apps were made.
    pub(crate) files: &'a Project,
    /// What the secret store gets just before the request.
    pub(crate) secrets: &'a ProjectSecrets,
}

/// A request that the cluster has accepted.
pub(crate) struct SentRelease {
    /// The request as it was sent.
    pub(crate) apply: Apply,
    pub(crate) planned: PlannedReceipt,
    /// The earlier values of the secrets that it has replaced.
    pub(crate) replaced_secrets: ReplacedSecrets,
}

impl PreparedRelease<'_> {
    /// Sends the request, and reports the warnings.
    ///
    /// # Errors
    /// The cluster rejects the request, or does not respond.
    pub(crate) async fn send(
        self,
        client: &ProjectClient,
        is_dry_run: bool,
        reporter: &dyn Reporter,
    ) -> Result<SentRelease> {
        let sent = Box::pin(self.submit(client, is_dry_run)).await?;
        sent.planned.receipt.warnings.iter().for_each(|warning| reporter.warning(warning));
        Ok(sent)
    }

    /// Sends the request. A dry run only asks for the plan, and stores nothing.
    ///
    /// # Errors
    /// The cluster rejects the request, or does not respond.
    pub(crate) async fn submit(self, client: &ProjectClient, is_dry_run: bool) -> Result<SentRelease> {
        let mut apply = self.apply;
        let warnings = check_label_support(client.services(), self.apps).await?;
        Box::pin(shared_data::check_orphans(client, &apply, self.files)).await?;
        replace_outdated(client, self.apps, &mut apply).await?;
        let replaced_secrets = match is_dry_run {
            true => ReplacedSecrets::default(),
            false => Box::pin(self.secrets.store_for(client, &apply)).await?,
        };
        let mut sent = submit(client, &ProjectChange::Apply(apply.clone()), is_dry_run).await;
        // An earlier version knows no minimum run time.
        if sent.as_ref().is_err_and(|error| lacks_field(&error.message, "minRunMs")) {
            apply.min_run_ms = None;
            sent = submit(client, &ProjectChange::Apply(apply.clone()), is_dry_run).await;
        }
        let mut planned = match sent {
            Ok(planned) => planned,
            Err(error) => {
                return Err(Box::pin(replaced_secrets.undo_if_rejected(error, client.services())).await);
            }
        };
        planned.receipt.warnings.splice(0..0, warnings);
        Ok(SentRelease { apply, planned, replaced_secrets })
    }
}

async fn submit(client: &ProjectClient, change: &ProjectChange, is_dry_run: bool) -> Result<PlannedReceipt> {
    if is_dry_run { client.dry_run(change).await } else { client.change(change).await }
}

/// Sends any change of a project, or asks what it would do, and reports the cluster's warnings.
///
/// # Errors
/// The cluster rejects the change, or does not respond.
pub async fn send(
    client: &ProjectClient,
    change: &ProjectChange,
    is_dry_run: bool,
    reporter: &dyn Reporter,
) -> Result<PlannedReceipt> {
    let planned = submit(client, change, is_dry_run).await?;
    planned.receipt.warnings.iter().for_each(|warning| reporter.warning(warning));
    Ok(planned)
}

/// Looks for labels that a master of an earlier version would store and ignore, and returns warnings for those that can wait for the upgrade.
///
/// # Errors
/// Replicas would run without their names and roles, routes would be served without their rules, or the cluster
/// does not answer.
pub(crate) async fn check_label_support(services: &MarathonClient, apps: &[Workload]) -> Result<Vec<String>> {
    let has_rules = |app: &Workload| matches!(app, Workload::App(app) if app.labels.keys().any(|name| is_rules_label(name)));
    if apps.iter().any(has_rules) && services.command_version().await? < APPLIES_ROUTE_RULES {
        let problem =
            "the cluster runs an older version of mesita, which would serve routes without their rules";
        return Err(ClientError::new(problem).hint("upgrade all of its nodes first"));
    }
    // Each label, the command version since which masters act on it, and its key in compose files.
    let mut used = vec![
        (replicas::TEMPLATES, RECORDS_COPIES, "x-mesita.templates"),
        (backup_policy::BACKUPS, RECORDS_COPIES, "x-mesita.backup"),
        (jobs::SCHEDULE, RECORDS_PROJECTS, "x-mesita.schedule"),
    ];
    used.retain(|(label, ..)| apps.iter().any(|app| app.label(label).is_some()));
    let mut warnings = Vec::new();
    if used.is_empty() {
        return Ok(warnings);
    }
    let version = services.command_version().await?;
    for (label, _, feature) in used.into_iter().filter(|(_, since, _)| version < *since) {
        let problem = format!(
            "the cluster runs an older version of mesita, which ignores {feature}; upgrade all of its nodes"
        );
        if label == replicas::TEMPLATES {
            return Err(ClientError::new(problem));
        }
        warnings.push(problem);
    }
    Ok(warnings)
}

/// Asks for new containers for services that were deployed through `/v2`, if their image or one of their files has changed
/// since. The cluster does not know the inputs of such a service. `apps` are those from which `apply` was made: unlike the request,
/// they still say when their files changed.
///
/// # Errors
/// The cluster does not answer.
async fn replace_outdated(client: &ProjectClient, apps: &[Workload], apply: &mut Apply) -> Result<()> {
    let Some(status) = client.status().await? else { return Ok(()) };
    // Only a release names the containers of its tasks.
    let of_v2 =
        status.services.values().filter(|service| service.tasks.iter().any(|task| task.container.is_none()));
    let of_v2 = documents(of_v2.filter_map(|service| apps.iter().find(|app| app.id() == service.app_id)));
    if of_v2.is_empty() {
        return Ok(());
    }
    let services = client.services();
    let list = client.services().list().await?;
    let mut outdated = services.apps_with_rebuilt_images(&of_v2, &list).await?;
    outdated.extend(services.apps_with_changed_files(&of_v2, &list).await?);
    for service in &mut apply.services {
        if service.recreate == Recreate::IfChanged
            && outdated.iter().any(|id| id == release::app_id_of(service))
        {
            service.recreate = Recreate::Always;
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "pipeline_tests.rs"]
mod tests;
