//! Compose projects in a cluster.

use std::path::Path;

use mesita_api::projects::{Goal, Leftovers, ProjectChange, ProjectStatus, Removal, Selection, Verdict};
use mesita_compose::reader::Request;
use mesita_deploy::cluster::target::Target;
use mesita_deploy::local::folder;
use mesita_deploy::project::generated_files::GeneratedFiles;
use mesita_deploy::project::release::{self, ReleaseOptions};
use mesita_deploy::project::sources::Definitions;
use mesita_deploy::project::volumes::TemporaryVolumes;
use mesita_deploy::services::projects::ProjectClient;
use mesita_deploy::{ClientError, ProgressDisplay, Reporter};

use super::{Cluster, ClusterError};

/// A compose project that runs in a [`Cluster`]. Its containers and networks end with the cluster. Its volumes stay unless
/// you call [`ComposeProject::down`].
#[derive(Debug)]
pub struct ComposeProject {
    client: ProjectClient,
    /// The secrets and configs that its containers mount.
    _files: Option<GeneratedFiles>,
}

impl Cluster {
    /// Runs a compose file, as `mesita compose up --wait` does: builds or pulls the images, and returns when each service is
    /// healthy or has completed. A second call deploys what has changed. The cluster needs sockets, and
    /// [`Executor::Docker`](super::Executor::Docker) to run real containers. Progress and warnings go to `tracing`.
    ///
    /// # Errors
    /// The file has mistakes, an image cannot be had, or a service cannot start, is unhealthy or has failed.
    pub async fn compose_up(&self, file: impl AsRef<Path>) -> Result<ComposeProject, ClusterError> {
        let loaded = folder::load(&Request { files: vec![file.as_ref().to_owned()], ..folder::request()? })?;
        let client = ProjectClient::new(&Target::at(self.master_url()), &loaded.project.name)?;
        let definitions = Definitions::of_compose(loaded.clone(), false);
        let project = ComposeProject { client, _files: definitions.hold_files() };
        let mut apps = Box::pin(definitions.into_apps(&LogReporter)).await?;
        TemporaryVolumes::in_directory(&self.root).give_to(&mut apps);
        let options = ReleaseOptions { goal: Goal::Healthy, fits_machine: true, ..ReleaseOptions::default() };
        project.release(ProjectChange::Apply(release::assemble(&loaded, apps, &options).await?)).await?;
        Ok(project)
    }
}

impl ComposeProject {
    /// The services with their tasks, and the last releases.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn status(&self) -> Result<ProjectStatus, ClusterError> {
        Ok(self.client.status().await?.unwrap_or_default())
    }

    /// Stops all services. Their containers keep their files.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn stop(&self) -> Result<(), ClusterError> {
        self.release(ProjectChange::Stop(Selection::default())).await
    }

    /// Starts the services again, and returns when each is healthy or has completed.
    ///
    /// # Errors
    /// A service cannot start, is unhealthy or has failed.
    pub async fn start(&self) -> Result<(), ClusterError> {
        self.release(ProjectChange::Start(Selection { goal: Goal::Healthy, ..Selection::default() })).await
    }

    /// Removes the project with its containers, networks and volumes, as `mesita compose down --volumes` does.
    ///
    /// # Errors
    /// Something cannot be removed.
    pub async fn down(self) -> Result<(), ClusterError> {
        let leftovers =
            Leftovers { one_offs: true, unnamed_volumes: true, all_volumes: true, ..Leftovers::default() };
        self.release(ProjectChange::Delete(Removal { leftovers, ..Removal::default() })).await
    }

    async fn release(&self, change: ProjectChange) -> Result<(), ClusterError> {
        let problem = match self.client.verdict(self.client.change(&change).await?.release).await? {
            Verdict::Succeeded => return Ok(()),
            Verdict::Superseded => "another change of the project took the place of this one".to_owned(),
            Verdict::Failed(failure) if failure.service.is_empty() => failure.message,
            Verdict::Failed(failure) => format!("{}: {}", failure.service, failure.message),
        };
        Err(ClusterError::Invalid(problem))
    }
}

impl From<ClientError> for ClusterError {
    fn from(error: ClientError) -> Self {
        let hint = error.hint.map(|hint| format!("; {hint}")).unwrap_or_default();
        Self::Invalid(error.message + &hint)
    }
}

/// Writes what the client library reports to the log of the program.
struct LogReporter;

impl Reporter for LogReporter {
    fn note(&self, text: &str) {
        tracing::info!("{text}");
    }

    fn warning(&self, text: &str) {
        tracing::warn!("{text}");
    }

    fn error(&self, error: &ClientError) {
        tracing::error!("{error}");
    }

    fn is_for_programs(&self) -> bool {
        true
    }

    fn progress(&self) -> Box<dyn ProgressDisplay> {
        Box::new(Self)
    }
}

impl ProgressDisplay for LogReporter {
    fn set(&mut self, name: &str, text: &str) {
        tracing::debug!("{name}: {text}");
    }

    fn replaces_texts(&self) -> bool {
        false
    }

    fn finish(self: Box<Self>) {}
}
