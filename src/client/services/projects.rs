//! A client for projects, through `/mesita/v1/projects`.

use mesita_api::projects::{PATH, ProjectChange, ProjectStatus, Release, Verdict};
use mesita_messages::release_plan::PlannedReceipt;
use mesita_os::{host, users};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::cluster::target::Target;
use crate::http::{HttpClient, Reply};
use crate::services::client::{MarathonClient, if_found, if_served, typed};
use crate::services::outage::through_outage;
use crate::{ClientError, Exit, Result};

/// Changes one project of a cluster, and asks for its state.
#[derive(Clone, Debug)]
pub struct ProjectClient {
    services: MarathonClient,
    client: HttpClient,
    path: String,
}

impl ProjectClient {
    /// A client for the project with this name.
    ///
    /// # Errors
    /// The address is not valid.
    pub fn new(target: &Target, project: &str) -> Result<Self> {
        let (services, client) = (MarathonClient::new(target)?, target.client()?);
        Ok(Self { services, client, path: format!("{PATH}/{project}") })
    }

    /// The project of a target and a client for it, for commands that need the API for projects.
    ///
    /// # Errors
    /// The target has no project, or its cluster does not answer or does not have the API.
    pub async fn of_target(target: &Target) -> Result<(&str, Self)> {
        let project = target.project().ok_or_else(|| {
            ClientError::usage("no Compose file found in this directory or any parent directory")
                .hint("specify the project with --project-name")
        })?;
        let client = Self::new(target, project)?;
        match client.is_supported().await? {
            true => Ok((project, client)),
            false => {
                Err(ClientError::new("this cluster does not support releases")
                    .hint("upgrade all of its masters"))
            }
        }
    }

    /// The client for `/v2` of the same cluster.
    pub fn services(&self) -> &MarathonClient {
        &self.services
    }

    /// Whether the cluster has this API. Clusters of earlier versions, and Marathon, only have `/v2`.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn is_supported(&self) -> Result<bool> {
        Ok(if_served(self.services.get(PATH).await)?.is_some())
    }

    /// Checks that the token covers the project, whether or not the project exists.
    ///
    /// # Errors
    /// The token belongs to another project, or the cluster does not respond.
    pub async fn check_access(&self) -> Result<()> {
        if_served(self.services.get(&self.path).await).map(drop)
    }

    /// The state of the project. `None` if the cluster does not have it.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn status(&self) -> Result<Option<ProjectStatus>> {
        if_found(self.read(self.client.get(&self.path).await?))
    }

    /// Whether the cluster has no project, no app and no pod.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn is_cluster_empty(&self) -> Result<bool> {
        let has_projects = self.services.get(PATH).await?["projects"].get(0).is_some();
        Ok(!has_projects && self.services.list().await?.is_empty())
    }

    /// Whether the cluster remembers the first release of the project, also if that is deleted.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn has_first_release(&self) -> Result<bool> {
        Ok(if_found(self.services.get(&format!("{}/releases/1", self.path)).await)?.is_some())
    }

    /// Asks for a change. The cluster then carries it through, whatever becomes of this client.
    ///
    /// # Errors
    /// The cluster refuses. [`Exit::NotFound`]: it does not have the project.
    pub async fn change(&self, change: &ProjectChange) -> Result<PlannedReceipt> {
        self.send(change, &format!("?{}", author_query())).await
    }

    /// Asks what a change would do.
    ///
    /// # Errors
    /// The same as those of [`ProjectClient::change`].
    pub async fn dry_run(&self, change: &ProjectChange) -> Result<PlannedReceipt> {
        self.send(change, "?dryRun=true").await
    }

    async fn send(&self, change: &ProjectChange, query: &str) -> Result<PlannedReceipt> {
        let (operation, body) = match change {
            ProjectChange::Apply(apply) => {
                let reply = self.client.put(&format!("{}{query}", self.path), &json!(apply)).await?;
                let ids: Vec<&str> =
                    apply.services.iter().filter_map(|service| service.app["id"].as_str()).collect();
                return typed(self.services.check_unlocked(reply, &ids, "mesita deploy --force").await?);
            }
            ProjectChange::Start(selection) => ("start", json!(selection)),
            ProjectChange::Stop(selection) => ("stop", json!(selection)),
            ProjectChange::Restart(selection) => ("restart", json!(selection)),
            ProjectChange::Remove(removal) => ("remove", json!(removal)),
            ProjectChange::Delete(removal) => ("delete", json!(removal)),
            ProjectChange::Rollback(rollback) => ("rollback", json!(rollback)),
        };
        self.read(self.client.post(&format!("{}/{operation}{query}", self.path), &body).await?)
    }

    /// Waits until the cluster has reached a verdict on a release, however long that takes.
    ///
    /// # Errors
    /// The cluster does not answer, or does not know the release.
    pub async fn verdict(&self, release: u64) -> Result<Verdict> {
        Ok(self.finished_release(release).await?.verdict.unwrap_or(Verdict::Superseded))
    }

    /// Waits until a release has a verdict, even across a change of leader.
    ///
    /// # Errors
    /// The cluster does not know the release, or does not respond for longer than an election takes.
    pub async fn finished_release(&self, number: u64) -> Result<Release> {
        // Each request is a long poll, so the loop needs no pause.
        loop {
            let release = through_outage(|| self.release(number)).await?;
            if release.verdict.is_some() {
                return Ok(release);
            }
        }
    }

    /// A release. The answer waits some seconds for its verdict.
    pub async fn release(&self, number: u64) -> Result<Release> {
        self.read(self.client.get(&format!("{}/releases/{number}", self.path)).await?)
    }

    /// Tells the cluster that the client of a one-off task still runs.
    ///
    /// # Errors
    /// The cluster does not answer, or no longer has the task.
    pub async fn renew(&self, one_off: &str) -> Result<()> {
        let reply = self.client.put(&format!("{}/leases/{one_off}", self.path), &json!({})).await?;
        self.services.check(reply).map(drop)
    }

    fn read<T: DeserializeOwned>(&self, reply: Reply) -> Result<T> {
        typed(self.services.check(reply)?)
    }
}

/// The parameter that names this user and this machine in the cluster's records.
pub(super) fn author_query() -> String {
    let author = format!("{}@{}", users::short_name(users::own().uid), host::name());
    form_urlencoded::Serializer::new(String::new()).append_pair("author", &author).finish()
}

/// `None` if the caller may not change projects. A token for reading still serves `plan`, and a caller in a container may
/// still change ordinary services through `/v2`.
pub fn if_allowed<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.exit == Exit::NotAuthorized => Ok(None),
        result => result.map(Some),
    }
}
