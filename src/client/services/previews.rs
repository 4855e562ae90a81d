//! The client of the previews API.

use std::time::Duration;

use mesita_messages::previews::{
    OpenPreview, PATH, PreviewList, PreviewPolicy, PreviewStatus, Seed, SeedRequest,
};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::cluster::replies::checked;
use crate::cluster::target::Target;
use crate::http::{HttpClient, Reply};
use crate::{ClientError, Exit, Result};

/// Interval between requests while the cluster seeds or removes a preview, or elects a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a request is repeated while the cluster has no leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Manages the previews of one project. All requests are safe to repeat.
pub struct PreviewClient {
    client: HttpClient,
    path: String,
}

enum Call<'a> {
    Get,
    Put(&'a Value),
    Post(&'a Value),
    Delete,
}

impl PreviewClient {
    /// A client for the previews of the project `of`.
    ///
    /// # Errors
    /// The address of the cluster is not valid.
    pub fn new(target: &Target, of: &str) -> Result<Self> {
        Ok(Self { client: target.client()?, path: format!("{PATH}/{of}") })
    }

    /// Lists the previews.
    ///
    /// # Errors
    /// The cluster rejects the request, or does not respond.
    pub async fn list(&self) -> Result<PreviewList> {
        self.send(&Call::Get, "").await
    }

    /// Replaces the policy.
    ///
    /// # Errors
    /// The cluster rejects the request, or does not respond.
    pub async fn set_policy(&self, policy: &PreviewPolicy) -> Result<PreviewList> {
        self.send(&Call::Put(&json!(policy)), "").await
    }

    /// Creates or renews the record of a preview. If an earlier one with this name is being removed, waits for that.
    ///
    /// # Errors
    /// The cluster rejects the request, or does not respond.
    pub async fn open(&self, name: &str, request: &OpenPreview, timeout: Duration) -> Result<PreviewStatus> {
        self.wait_for_removal(name, timeout).await?;
        let list = self.send(&Call::Put(&json!(request)), &format!("/{name}")).await?;
        find(list, name).ok_or_else(|| removed_meanwhile(name))
    }

    /// Fills a volume from a backup unless that has been done, and waits for the result.
    ///
    /// # Errors
    /// The cluster rejects the request, or the restore fails or takes longer than `timeout`.
    pub async fn seed(&self, name: &str, seed: &Seed, timeout: Duration) -> Result<()> {
        let start = Instant::now();
        let mut request = SeedRequest { seed: seed.clone(), retries: true };
        loop {
            let list = self.send(&Call::Post(&json!(request)), &format!("/{name}/seed")).await?;
            if find(list, name).ok_or_else(|| removed_meanwhile(name))?.preview.seeded.contains(&seed.volume)
            {
                return Ok(());
            }
            if start.elapsed() >= timeout {
                return Err(ClientError::with(
                    Exit::TimedOut,
                    format!("{} is still being restored", seed.volume),
                )
                .hint("run the command again to continue, with a longer --timeout"));
            }
            request.retries = false;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts to remove a preview. Returns whether it existed.
    ///
    /// # Errors
    /// The cluster rejects the request, or does not respond.
    pub async fn remove(&self, name: &str) -> Result<bool> {
        let exists = find(self.list().await?, name).is_some();
        self.send(&Call::Delete, &format!("/{name}")).await?;
        Ok(exists)
    }

    /// Waits while a preview is being removed.
    ///
    /// # Errors
    /// The cluster does not respond, or the removal takes longer than `timeout`.
    pub async fn wait_for_removal(&self, name: &str, timeout: Duration) -> Result<()> {
        let start = Instant::now();
        while let Some(status) = find(self.list().await?, name).filter(|status| status.preview.is_removing) {
            if start.elapsed() >= timeout {
                let cause = status.problem.map(|problem| format!(": {problem}")).unwrap_or_default();
                return Err(ClientError::with(
                    Exit::TimedOut,
                    format!("the preview {name} is still being removed{cause}"),
                )
                .hint("the cluster keeps trying; run `mesita preview ls` to check"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn send(&self, call: &Call<'_>, below: &str) -> Result<PreviewList> {
        let path = format!("{}{below}", self.path);
        let start = Instant::now();
        loop {
            let reply = match call {
                Call::Get => self.client.get(&path).await?,
                Call::Put(body) => self.client.put(&path, body).await?,
                Call::Post(body) => self.client.post(&path, body).await?,
                Call::Delete => self.client.delete(&path).await?,
            };
            if reply.status() != 503 || start.elapsed() >= ELECTION_TIMEOUT {
                return read(reply, matches!(call, Call::Get));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn read(reply: Reply, is_list: bool) -> Result<PreviewList> {
    if is_list && reply.status() == 404 {
        return Err(ClientError::new("this cluster does not support previews")
            .hint("use a cluster of `mesita node`, and upgrade all of its masters"));
    }
    serde_json::from_value(checked(reply)?.json()).map_err(ClientError::of)
}

fn find(list: PreviewList, name: &str) -> Option<PreviewStatus> {
    list.previews.into_iter().find(|status| status.preview.name == name)
}

fn removed_meanwhile(name: &str) -> ClientError {
    ClientError::new(format!("the preview {name} was removed while it was being deployed"))
}
