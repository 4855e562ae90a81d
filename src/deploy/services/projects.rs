//! A client for projects, through `/mesita/v1/projects`.

use mesita_api::projects::{PATH, ProjectChange, ProjectStatus, Receipt, Release, Verdict};
use mesita_client::http::{HttpClient, Reply};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::cluster::target::Target;
use crate::services::client::MarathonClient;
use crate::{ClientError, Exit};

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
    pub fn new(target: &Target, project: &str) -> Result<Self, ClientError> {
        let (services, client) = (MarathonClient::new(target)?, target.client()?);
        Ok(Self { services, client, path: format!("{PATH}/{project}") })
    }

    /// The client for `/v2` of the same cluster.
    pub fn services(&self) -> &MarathonClient {
        &self.services
    }

    /// The path of the project in the API.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Whether the cluster has this API. Clusters of earlier versions, and Marathon, only have `/v2`.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn is_supported(&self) -> Result<bool, ClientError> {
        let reply = self.client.get(PATH).await?;
        if [404, 501].contains(&reply.status()) {
            return Ok(false);
        }
        self.services.check(reply).map(|_| true)
    }

    /// The state of the project. `None` if the cluster does not have it.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn status(&self) -> Result<Option<ProjectStatus>, ClientError> {
        match self.read(self.client.get(&self.path).await?) {
            Err(error) if error.exit == Exit::NotFound => Ok(None),
            status => status.map(Some),
        }
    }

    /// Whether the cluster has no project, no app and no pod.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn is_cluster_empty(&self) -> Result<bool, ClientError> {
        let has_projects = self.services.get(PATH).await?["projects"].get(0).is_some();
        Ok(!has_projects && self.services.list().await?.is_empty())
    }

    /// Whether the cluster remembers the first release of the project, also if that is deleted.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn has_first_release(&self) -> Result<bool, ClientError> {
        match self.services.get(&format!("{}/releases/1", self.path)).await {
            Err(error) if error.exit == Exit::NotFound => Ok(false),
            answer => answer.map(|_| true),
        }
    }

    /// Asks for a change. The cluster then carries it through, whatever becomes of this client.
    ///
    /// # Errors
    /// The cluster refuses. [`Exit::NotFound`]: it does not have the project.
    pub async fn change(&self, change: &ProjectChange) -> Result<Receipt, ClientError> {
        self.send(change, "").await
    }

    /// Asks what a change would do.
    ///
    /// # Errors
    /// The same as those of [`ProjectClient::change`].
    pub async fn dry_run(&self, change: &ProjectChange) -> Result<Receipt, ClientError> {
        self.send(change, "?dryRun=true").await
    }

    async fn send(&self, change: &ProjectChange, query: &str) -> Result<Receipt, ClientError> {
        let (operation, body) = match change {
            ProjectChange::Apply(apply) => {
                return self.read(self.client.put(&format!("{}{query}", self.path), &json!(apply)).await?);
            }
            ProjectChange::Start(selection) => ("start", json!(selection)),
            ProjectChange::Stop(selection) => ("stop", json!(selection)),
            ProjectChange::Restart(selection) => ("restart", json!(selection)),
            ProjectChange::Remove(removal) => ("remove", json!(removal)),
            ProjectChange::Delete(removal) => ("delete", json!(removal)),
        };
        self.read(self.client.post(&format!("{}/{operation}{query}", self.path), &body).await?)
    }

    /// Waits until the cluster has reached a verdict on a release, however long that takes.
    ///
    /// # Errors
    /// The cluster does not answer, or does not know the release.
    pub async fn verdict(&self, release: u64) -> Result<Verdict, ClientError> {
        loop {
            let reply = self.client.get(&format!("{}/releases/{release}", self.path)).await?;
            if let Some(verdict) = self.read::<Release>(reply)?.verdict {
                return Ok(verdict);
            }
        }
    }

    /// Tells the cluster that the client of a one-off task still runs.
    ///
    /// # Errors
    /// The cluster does not answer, or no longer has the task.
    pub async fn renew(&self, one_off: &str) -> Result<(), ClientError> {
        let reply = self.client.put(&format!("{}/leases/{one_off}", self.path), &json!({})).await?;
        self.services.check(reply).map(drop)
    }

    fn read<T: DeserializeOwned>(&self, reply: Reply) -> Result<T, ClientError> {
        serde_json::from_value(self.services.check(reply)?)
            .map_err(|error| ClientError::new(format!("the answer of the cluster cannot be read: {error}")))
    }
}

/// `None` if the caller may not change projects. A token for reading still serves `plan`, and a caller in a container may
/// still change ordinary services through `/v2`.
pub(crate) fn if_allowed<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(error) if error.exit == Exit::NotAuthorized => Ok(None),
        result => result.map(Some),
    }
}
