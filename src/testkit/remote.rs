//! A project as its cluster and its engine know it: changes, and waits with a deadline.

use std::collections::BTreeSet;
use std::time::Duration;

use mesita_api::projects::{Goal, ProjectChange, ProjectStatus, Selection, Verdict};
use mesita_client::cluster::target::Target;
use mesita_client::services::projects::ProjectClient;
use mesita_client::services::replica_sets::ReplicaSets;
use mesita_project::containers::ProjectContainers;

use super::error::ProjectError;
use super::report;

/// The way to a project. It keeps no connection to the cluster, because tests may use it from several runtimes.
#[derive(Clone, Debug)]
pub(super) struct RemoteProject {
    pub(super) target: Target,
    pub(super) engine: ProjectContainers,
}

impl RemoteProject {
    pub(super) async fn connect(target: &Target, name: &str) -> Result<Self, ProjectError> {
        Ok(Self { target: target.clone(), engine: ProjectContainers::connect(name).await? })
    }

    pub(super) fn name(&self) -> &str {
        &self.engine.project
    }

    pub(super) fn client(&self) -> Result<ProjectClient, ProjectError> {
        Ok(ProjectClient::new(&self.target, self.name())?)
    }

    pub(super) async fn status(&self) -> Result<ProjectStatus, ProjectError> {
        let missing =
            || ProjectError::Invalid(format!("the cluster does not run the project {}", self.name()));
        self.client()?.status().await?.ok_or_else(missing)
    }

    /// The replicas with identities, and their present roles.
    pub(super) async fn replicas(&self) -> Result<ReplicaSets, ProjectError> {
        Ok(ReplicaSets::of_cluster(self.client()?.services(), self.name()).await?)
    }

    pub(super) async fn report(&self) -> String {
        Box::pin(report::report(&self.target, &self.engine)).await
    }

    /// The error for a service that has failed.
    pub(super) async fn failure(&self, problem: String) -> ProjectError {
        ProjectError::Failed { problem, report: self.report().await }
    }

    /// Gives up `work` after a time. `awaited` completes "waited in vain for".
    pub(super) async fn within<T>(
        &self,
        timeout: Duration,
        awaited: &str,
        work: impl Future<Output = Result<T, ProjectError>>,
    ) -> Result<T, ProjectError> {
        match tokio::time::timeout(timeout, Box::pin(work)).await {
            Ok(outcome) => outcome,
            Err(_) => Err(ProjectError::Timeout {
                awaited: awaited.to_owned(),
                timeout,
                report: self.report().await,
            }),
        }
    }

    /// Asks for a change, and waits until it has succeeded.
    pub(super) async fn release(&self, change: ProjectChange) -> Result<(), ProjectError> {
        let client = self.client()?;
        self.conclude(client.verdict(client.change(&change).await?.release).await?).await
    }

    pub(super) async fn conclude(&self, verdict: Verdict) -> Result<(), ProjectError> {
        let problem = match verdict {
            Verdict::Succeeded => return Ok(()),
            Verdict::Superseded => "another change of the project took the place of this one".to_owned(),
            Verdict::Failed(failure) if failure.service.is_empty() => failure.message,
            Verdict::Failed(failure) => format!("{}: {}", failure.service, failure.message),
        };
        Err(self.failure(problem).await)
    }
}

/// These services, with a goal for their start.
pub(super) fn selection(services: BTreeSet<String>, goal: Goal) -> Selection {
    Selection { services: Some(services), goal, ..Selection::default() }
}
