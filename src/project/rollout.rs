//! Sends the apps of `up`, `dev`, `deploy` and `with` to a cluster.
//!
//! The services of a compose project go to the cluster's projects API, as one release that also removes orphans.
//! Marathon definitions go to `/v2`. So does everything else if the cluster does not have the projects API or the
//! caller is not allowed to use it.

use std::collections::BTreeMap;
use std::time::Duration;

use mesita_api::kept_container::compose_labels;
use mesita_api::projects::{Apply, Goal, Receipt, ServiceDefinition, Verdict};
use mesita_api::task_labels::PROJECT;
use mesita_client::services::client::{AwaitedRelease, Change, MarathonClient};
use mesita_client::services::projects::{ProjectClient, if_allowed};
use mesita_client::{ClientError, Exit, Reporter, Result};
use mesita_compose::reader::Loaded;
use mesita_messages::release_plan::PlannedReceipt;
use serde_json::json;

use super::app_files::shared_route_warnings;
use super::orphans::OrphanPolicy;
use super::pipeline::{PreparedRelease, SentRelease, check_label_support};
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
        match self.project_for(services, apps).await? {
            Some((loaded, client)) => {
                let millis = |period: Duration| u64::try_from(period.as_millis()).unwrap_or(u64::MAX);
                let apply = Apply {
                    waits_its_turn: !force,
                    rolls_back: self.rolls_back,
                    monitor_ms: self.monitor.map(millis),
                    min_run_ms: Some(millis(self.min_run)),
                    timeout_seconds: Some(timeout.as_secs()),
                    ..self.request(loaded, apps).await?
                };
                let release = PreparedRelease { apply, apps, files: &loaded.project, secrets: &self.secrets };
                let sending = self.send_release(release, &loaded.project.name, &client, reporter);
                if let Some(sent) = if_allowed(Box::pin(sending).await)? {
                    return Ok(sent);
                }
            }
            None => check_label_support(services, apps)
                .await?
                .iter()
                .for_each(|warning| reporter.warning(warning)),
        }
        if self.rolls_back || self.monitor.is_some() {
            let problem = "only releases of a compose project can be monitored and rolled back";
            let hint =
                "deploy only compose files, use an admin token, and make sure that all masters are upgraded";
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

    /// Sends a release, and describes it for the progress lines.
    async fn send_release(
        &self,
        release: PreparedRelease<'_>,
        project: &str,
        client: &ProjectClient,
        reporter: &dyn Reporter,
    ) -> Result<SentApps> {
        let list = client.services().list().await?;
        let documents: Vec<_> = release.apply.services.iter().map(|service| service.app.clone()).collect();
        let warnings = client.services().unapplied_changes(&documents, &list).await?;
        let SentRelease { apply, planned, replaced_secrets } = release.send(client, false, reporter).await?;
        warnings.iter().for_each(|warning| reporter.warning(warning));
        self.orphans.report(&list, reporter);
        let receipt = planned.receipt;
        let monitoring = receipt.monitoring.as_ref();
        let rolls_back = monitoring.is_some_and(|monitoring| monitoring.rolls_back);
        let longest = monitoring.and_then(|monitoring| monitoring.periods_ms.values().max());
        let monitor = longest.copied().map(Duration::from_millis);
        // Without a minimum run time, the verdict of an earlier version counts only for a monitored release.
        let verdict_counts = monitor.is_some() || apply.min_run_ms.is_some();
        let release = AwaitedRelease { project: project.to_owned(), number: receipt.release, monitor };
        let change = Change {
            release: verdict_counts.then_some(release),
            min_run: self.min_run,
            untouched: untouched_apps(&apply, &receipt),
            ..Change::of_apps(&json!(receipt), &documents, &list)?
        };
        Ok(SentApps {
            change,
            secrets: if rolls_back { replaced_secrets } else { ReplacedSecrets::default() },
        })
    }

    /// Creates the containers of a project and its volumes, without starting those that are not running.
    ///
    /// # Errors
    /// The cluster rejects the apps, or cannot create their containers within `timeout`.
    pub(crate) async fn create(
        &self,
        services: &MarathonClient,
        apps: &[Workload],
        timeout: Duration,
    ) -> Result<()> {
        let Some((loaded, client)) = self.project_for(services, apps).await? else {
            return Err(
                ClientError::new("this cluster does not support releases").hint("upgrade all of its masters")
            );
        };
        let apply = Apply { goal: Goal::Created, ..self.request(loaded, apps).await? };
        let release = PreparedRelease { apply, apps, files: &loaded.project, secrets: &self.secrets };
        let number = Box::pin(release.submit(&client, false)).await?.planned.receipt.release;
        let project = &loaded.project.name;
        match tokio::time::timeout(timeout, client.verdict(number)).await {
            Ok(Ok(Verdict::Succeeded)) => Ok(()),
            Ok(Ok(Verdict::Failed(failure))) => Err(ClientError::new(failure.to_string())),
            Ok(Ok(Verdict::Superseded)) => {
                Err(ClientError::new(format!("a later change of {project} has replaced this one")))
            }
            Ok(Err(error)) => Err(error),
            Err(_) => Err(ClientError::with(
                Exit::TimedOut,
                format!("timed out creating the containers of {project}"),
            )
            .hint(format!("run `mesita ps -p {project}` to see what they are waiting for"))),
        }
    }

    /// The cluster's plan for `Rollout::send`. `None` if that would use `/v2`, which has no dry
    /// run, or if the request is not known without an engine.
    ///
    /// # Errors
    /// The cluster would refuse the apps, or does not answer.
    pub async fn dry_run(
        &self,
        services: &MarathonClient,
        apps: &[Workload],
    ) -> Result<Option<PlannedReceipt>> {
        let Some((loaded, client)) = self.project_for(services, apps).await? else { return Ok(None) };
        let apply = match self.request(loaded, apps).await {
            Ok(apply) => apply,
            Err(error) => {
                tracing::debug!("skipping the dry run: {error}");
                return Ok(None);
            }
        };
        let release = PreparedRelease { apply, apps, files: &loaded.project, secrets: &self.secrets };
        Ok(if_allowed(Box::pin(release.submit(&client, true)).await)?.map(|sent| sent.planned))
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
    async fn request(&self, loaded: &Loaded, apps: &[Workload]) -> Result<Apply> {
        let labels = BTreeMap::from([(compose_labels::CONFIG_FILES.to_owned(), config_files(loaded))]);
        let options = ReleaseOptions { goal: Goal::Settled, labels, ..ReleaseOptions::default() };
        let mut apply = release::assemble(loaded, apps.to_vec(), &options).await?;
        apply.remove_all_but = self.orphans.kept_services();
        Ok(apply)
    }
}

/// The compose files of a project, with commas. Other tools pass them back with `-f`, so their order counts.
pub fn config_files(loaded: &Loaded) -> String {
    loaded.merged_files.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(",")
}

/// The IDs of the apps in a request that its release does not change.
fn untouched_apps(apply: &Apply, receipt: &Receipt) -> Vec<String> {
    let is_untouched =
        |service: &&ServiceDefinition| !receipt.changes.contains_key(release::service_name(service));
    apply.services.iter().filter(is_untouched).map(|one| release::app_id_of(one).to_owned()).collect()
}
