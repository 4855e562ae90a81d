//! Sends the apps of `up`, `dev`, `deploy` and `with` to a cluster.
//!
//! The services of a compose project go to its API for projects, as one release that also removes the orphans. Marathon's
//! definitions go to `/v2`, and so does everything for a cluster without that API, or for a caller who may not use it.

use std::collections::BTreeMap;
use std::time::Duration;

use mesita_api::kept_container::compose_labels;
use mesita_api::projects::{Apply, Goal, ProjectChange, Receipt, Recreate, ServiceDefinition};
use mesita_api::task_labels::PROJECT;
use mesita_api::{backup_policy, jobs, replicas};
use mesita_client::older_clusters::lacks_field;
use mesita_client::services::client::{AwaitedRelease, Change, MarathonClient};
use mesita_client::services::projects::{ProjectClient, if_allowed};
use mesita_client::{ClientError, Reporter, Result};
use mesita_compose::reader::Loaded;
use mesita_messages::release_plan::PlannedReceipt;
use mesita_registry::core::{RECORDS_COPIES, RECORDS_PROJECTS};

use super::app_files::shared_route_warnings;
use super::orphans::OrphanPolicy;
use super::release::{self, ReleaseOptions};
use super::replaced_secrets::ReplacedSecrets;
use super::shipment::ProjectSecrets;
use super::sources::Definitions;
use super::workload::{Workload, documents};

/// What a deployment needs besides its apps. The default is for apps that belong to no project.
#[derive(Clone, Debug, Default)]
pub struct Rollout {
    /// The compose project.
    pub compose: Option<Loaded>,
    /// What happens to the services that its files no longer have.
    pub orphans: OrphanPolicy,
    /// Whether the cluster rolls the release back if it fails, whatever the files say.
    pub rolls_back: bool,
    /// Time for which changed services must stay healthy, instead of that in the files.
    pub monitor: Option<Duration>,
    /// Time for which changed services without a health check must run.
    pub min_run: Duration,
    /// What the store of the cluster gets just before the apps.
    pub(crate) secrets: ProjectSecrets,
}

/// Apps that the cluster has accepted.
pub(crate) struct SentApps {
    /// What the cluster does.
    pub(crate) change: Change,
    /// The values that a rollback needs again. Empty unless the cluster rolls the release back if it fails.
    pub(crate) secrets: ReplacedSecrets,
}

impl Rollout {
    /// What sends the apps of these definitions to a cluster.
    pub fn of(definitions: &Definitions) -> Self {
        Self { compose: definitions.compose.clone(), orphans: definitions.orphans(), ..Self::default() }
    }

    /// The same as [`Rollout::of`], for a deployment of only some services.
    pub fn keeping_orphans(definitions: &Definitions) -> Self {
        Self { compose: definitions.compose.clone(), ..Self::default() }
    }

    /// Creates or replaces services as one deployment. With `force`, it replaces running deployments of the same services.
    /// `timeout` is the time that a monitored release has. In a cluster without the API for projects, it limits the wait for orphans.
    ///
    /// # Errors
    /// The cluster refuses the apps, or does not answer.
    pub(crate) async fn send(
        &self,
        services: &MarathonClient,
        apps: &[Workload],
        force: bool,
        timeout: Duration,
        reporter: &dyn Reporter,
    ) -> Result<SentApps> {
        check_masters_know(services, apps, reporter).await?;
        if let Some((loaded, client)) = self.project_for(services, apps).await? {
            let millis = |period: Duration| u64::try_from(period.as_millis()).unwrap_or(u64::MAX);
            let mut apply = Apply {
                waits_its_turn: !force,
                rolls_back: self.rolls_back,
                monitor_ms: self.monitor.map(millis),
                min_run_ms: Some(millis(self.min_run)),
                timeout_seconds: Some(timeout.as_secs()),
                ..self.request(loaded, &client, apps).await?
            };
            let replaced = Box::pin(self.secrets.store_for(&client, &apply)).await?;
            let list = services.list().await?;
            let mut sent = services.apply(&client.apply_path(), &apply, &list, reporter).await;
            // An earlier version knows no minimum run time. Its verdict then counts only for a monitored release.
            if sent.as_ref().is_err_and(|error| lacks_field(&error.message, "minRunMs")) {
                apply.min_run_ms = None;
                sent = services.apply(&client.apply_path(), &apply, &list, reporter).await;
            }
            if let Some((change, receipt)) = if_allowed(sent)? {
                self.orphans.report(&list, reporter);
                for warning in &receipt.warnings {
                    reporter.warning(warning);
                }
                let untouched = untouched_apps(&apply, &receipt);
                let rolls_back = receipt.monitoring.as_ref().is_some_and(|monitoring| monitoring.rolls_back);
                let secrets = if rolls_back { replaced } else { ReplacedSecrets::default() };
                let longest =
                    receipt.monitoring.and_then(|monitoring| monitoring.periods_ms.into_values().max());
                let project = loaded.project.name.clone();
                let monitor = longest.map(Duration::from_millis);
                let release = AwaitedRelease { project, number: receipt.release, monitor };
                let verdict_counts = monitor.is_some() || apply.min_run_ms.is_some();
                let release = if verdict_counts { Some(release) } else { None };
                let change = Change { release, min_run: self.min_run, untouched, ..change };
                return Ok(SentApps { change, secrets });
            }
        }
        if self.rolls_back || self.monitor.is_some() {
            let problem = "only the releases of a compose project can be monitored and rolled back";
            let hint = "deploy compose files alone, with an admin token, to a cluster whose masters are all upgraded";
            return Err(ClientError::usage(problem).hint(hint));
        }
        self.secrets.store(services).await?;
        self.orphans.apply(services, timeout, reporter).await?;
        for warning in Box::pin(shared_route_warnings(services, apps)).await? {
            reporter.warning(&warning);
        }
        let documents = documents(apps);
        let change = services.deploy(&documents, force, reporter).await?;
        services.end_launch_delays(&documents).await?;
        Ok(SentApps {
            change: Change { min_run: self.min_run, ..change },
            secrets: ReplacedSecrets::default(),
        })
    }

    /// What the cluster would answer to `Rollout::send`. `None` if that would use `/v2`, which has no dry run, or if the request
    /// is not known without an engine.
    ///
    /// # Errors
    /// The cluster would refuse the apps, or does not answer.
    pub async fn dry_run(
        &self,
        services: &MarathonClient,
        apps: &[Workload],
    ) -> Result<Option<PlannedReceipt>> {
        let Some((loaded, client)) = self.project_for(services, apps).await? else { return Ok(None) };
        match self.request(loaded, &client, apps).await {
            Ok(apply) => if_allowed(client.dry_run(&ProjectChange::Apply(apply)).await),
            Err(error) => {
                tracing::debug!("there is no dry run: {error}");
                Ok(None)
            }
        }
    }

    /// The project and its client, if the apps can go as one release: all belong to it, and the cluster has the API for projects.
    async fn project_for(
        &self,
        services: &MarathonClient,
        apps: &[Workload],
    ) -> Result<Option<(&Loaded, ProjectClient)>> {
        let Some(loaded) = &self.compose else { return Ok(None) };
        if apps.iter().any(|app| app.label(PROJECT) != Some(&loaded.project.name)) {
            return Ok(None);
        }
        let client = ProjectClient::new(services.target(), &loaded.project.name)?;
        if !client.is_supported().await? {
            return Ok(None);
        }
        Ok(Some((loaded, client)))
    }

    /// The request for that release.
    async fn request(&self, loaded: &Loaded, client: &ProjectClient, apps: &[Workload]) -> Result<Apply> {
        let labels = BTreeMap::from([(compose_labels::CONFIG_FILES.to_owned(), config_files(loaded))]);
        let options = ReleaseOptions { goal: Goal::Settled, labels, ..ReleaseOptions::default() };
        let mut apply = release::assemble(loaded, apps.to_vec(), &options).await?;
        apply.remove_all_but = self.orphans.kept_services();
        replace_outdated(client, apps, &mut apply).await?;
        Ok(apply)
    }
}

/// Looks for labels that a master of an earlier version would store and ignore, and warns of those that can wait for the upgrade.
///
/// # Errors
/// Replicas would run without their names and roles, or the cluster does not answer.
pub(crate) async fn check_masters_know(
    services: &MarathonClient,
    apps: &[Workload],
    reporter: &dyn Reporter,
) -> Result<()> {
    // Each label, the command version since which masters act on it, and its key in compose files.
    let mut used = vec![
        (replicas::TEMPLATES, RECORDS_COPIES, "x-mesita.templates"),
        (backup_policy::BACKUPS, RECORDS_COPIES, "x-mesita.backup"),
        (jobs::SCHEDULE, RECORDS_PROJECTS, "x-mesita.schedule"),
    ];
    used.retain(|(label, ..)| apps.iter().any(|app| app.label(label).is_some()));
    if used.is_empty() {
        return Ok(());
    }
    let version = services.command_version().await?;
    for (label, _, feature) in used.into_iter().filter(|(_, since, _)| version < *since) {
        let problem =
            format!("the cluster has an earlier version, which ignores {feature}; upgrade all its nodes");
        if label == replicas::TEMPLATES {
            return Err(ClientError::new(problem));
        }
        reporter.warning(&problem);
    }
    Ok(())
}

/// The compose files of a project, with commas. Other tools pass them back with `-f`, so their order counts.
pub fn config_files(loaded: &Loaded) -> String {
    loaded.merged_files.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(",")
}

/// Asks for new containers for services that were deployed through `/v2`, if their image or one of their files has changed
/// since. The cluster does not know the inputs of such a service. `apps` are those from which `apply` was made: unlike the request,
/// they still say when their files changed.
///
/// # Errors
/// The cluster does not answer.
pub(crate) async fn replace_outdated(
    client: &ProjectClient,
    apps: &[Workload],
    apply: &mut Apply,
) -> Result<()> {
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

/// The IDs of the apps in a request that its release does not change.
fn untouched_apps(apply: &Apply, receipt: &Receipt) -> Vec<String> {
    let is_untouched =
        |service: &&ServiceDefinition| !receipt.changes.contains_key(release::service_name(service));
    apply.services.iter().filter(is_untouched).map(|one| release::app_id_of(one).to_owned()).collect()
}

#[cfg(test)]
#[path = "rollout_tests.rs"]
mod tests;
