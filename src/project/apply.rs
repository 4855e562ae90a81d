//! Deploys definitions to a cluster for `mesita up`, `dev`, `deploy` and `with`. `run` and tests build the same plan,
//! and `compose up` builds the same apps.
//!
//! [`DeploymentPlan::new`] gets the images and builds the apps; up to that point, a command can be interrupted without
//! leaving anything behind. [`DeploymentPlan::send`] submits the apps to the cluster, and [`SentPlan`] waits for the
//! result. [`up`] and [`BackgroundCluster`] run all these steps for `mesita up`.

use std::time::Duration;

use mesita_client::cluster::options::ClusterOptions;
use mesita_client::cluster::target::Target;
use mesita_client::local::clusters::RunningCluster;
use mesita_client::local::project::Project;
use mesita_client::services::client::{Change, MarathonClient};
use mesita_client::{ClientError, Reporter, Result};
use mesita_node::settings::{self, Settings};

use crate::cluster_search::{self, ProjectCluster};
use crate::deployments::wait::{self, DeploymentFailure};
use crate::foreign_owner::RefusalWatch;
use crate::generated_files::GeneratedFiles;
use crate::local::project_lock::ProjectLock;
use crate::local::project_state::{GeneratedFilesPolicy, ProjectState};
use crate::local::spawn::WhenUnused;
use crate::local::stop::Shutdown;
use crate::local::{held_ports, spawn, stop};
use crate::replaced_secrets::ReplacedSecrets;
use crate::rollout::{Rollout, SentApps};
use crate::settings_error::settings_error;
use crate::sources::{ComposeServices, Definitions};
use crate::start::{self, Destination, Start};
use crate::workload::Workload;

/// Time for which `up`, `deploy` and tests let services without a health check run before they count as started. Most programs that cannot start
/// end earlier.
pub const MIN_RUN_TIME: Duration = mesita_api::projects::crash_loop::MIN_RUN;

/// Apps that are ready to be sent.
#[derive(Default)]
pub struct DeploymentPlan {
    /// The apps and pods.
    pub apps: Vec<Workload>,
    /// How they are deployed.
    pub rollout: Rollout,
    /// Those of them that come from a compose project.
    compose: Option<ComposeServices>,
    /// The secrets and configs that they mount.
    files: Option<GeneratedFiles>,
}

impl DeploymentPlan {
    /// The plan without its apps, for a command that runs the cluster itself, and so holds the mounted files until its end.
    pub fn of(definitions: &Definitions) -> Self {
        Self { rollout: Rollout::of(definitions), compose: definitions.compose_services(), ..Self::default() }
    }

    /// Gets the images and writes the mounted files. `target` is the cluster, if it runs already.
    ///
    /// # Errors
    /// An image cannot be had, or a service cannot run as an app.
    pub async fn new(
        definitions: Definitions,
        target: Option<&Target>,
        reporter: &dyn Reporter,
    ) -> Result<Self> {
        let mut plan = Self { files: definitions.hold_files(), ..Self::of(&definitions) };
        (plan.apps, plan.rollout.secrets) = Box::pin(definitions.into_apps_for(target, reporter)).await?;
        if let (Some(files), Some(target)) = (&plan.files, target) {
            files.keep_for(target)?;
        }
        Ok(plan)
    }

    /// Sends the apps, as `Rollout::send` does.
    ///
    /// # Errors
    /// The cluster refuses the apps, or does not answer.
    pub async fn send<'a>(
        &self,
        services: &'a MarathonClient,
        force: bool,
        timeout: Duration,
        reporter: &'a dyn Reporter,
    ) -> Result<SentPlan<'a>> {
        let refusals = RefusalWatch::begin(services, self.compose.clone()).await?;
        let SentApps { change, secrets } =
            Box::pin(self.rollout.send(services, &self.apps, force, timeout, reporter)).await?;
        Ok(SentPlan { change, secrets, services, refusals, reporter })
    }
}

/// A plan that the cluster has accepted. Each wait ends early if Docker Compose or another cluster runs one of the services.
pub struct SentPlan<'a> {
    /// What the cluster does.
    pub change: Change,
    secrets: ReplacedSecrets,
    services: &'a MarathonClient,
    refusals: RefusalWatch<'a>,
    reporter: &'a dyn Reporter,
}

/// Why a plan did not bring its services up.
#[derive(Debug, thiserror::Error)]
pub enum UpError {
    /// Docker Compose or another cluster runs one of the services.
    #[error(transparent)]
    OtherOwner(ClientError),
    /// The cluster has refused the plan, or its deployment has failed.
    #[error(transparent)]
    Deployment(ClientError),
}

impl From<UpError> for ClientError {
    fn from(error: UpError) -> Self {
        match error {
            UpError::OtherOwner(error) | UpError::Deployment(error) => error,
        }
    }
}

impl SentPlan<'_> {
    /// Shows the progress until the services run as they should ([`wait::settled`]).
    pub async fn settled(&self, timeout: Duration) -> Result<(), UpError> {
        let waiting = wait::settled(self.services, &self.change, timeout, self.reporter);
        let waited = self.refusals.during(waiting).await.map_err(UpError::OtherOwner)?;
        let Err(mut error) = waited else { return Ok(()) };
        if let Some(release) = &self.change.release {
            error = Box::pin(self.secrets.put_back(error, self.services, release, self.reporter)).await;
        }
        Err(UpError::Deployment(error))
    }

    /// Shows the progress, and outlasts crash loops until the timeout ([`wait::with_progress`]).
    pub async fn with_progress(&self, timeout: Duration) -> Result<(), DeploymentFailure> {
        let waiting = wait::with_progress(self.services, &self.change, timeout, self.reporter);
        self.refusals.during(waiting).await.map_err(DeploymentFailure::OtherOwner)?
    }

    /// Prints only what the services wait for ([`wait::with_reasons`]).
    pub async fn with_reasons(&self, timeout: Duration) -> Result<(), DeploymentFailure> {
        let waiting = wait::with_reasons(self.services, &self.change, timeout, self.reporter);
        self.refusals.during(waiting).await.map_err(DeploymentFailure::OtherOwner)?
    }
}

/// Sends a plan, releases the lock, and waits until the services are healthy. If nothing changed, this returns at once.
///
/// # Errors
/// Another owner runs one of the services, or the deployment has failed.
pub async fn up(
    plan: &mut DeploymentPlan,
    services: &MarathonClient,
    lock: Option<ProjectLock>,
    timeout: Duration,
    reporter: &dyn Reporter,
) -> Result<(), UpError> {
    match begin_up(plan, services, lock, timeout, reporter).await.map_err(UpError::Deployment)? {
        Some(sent) => sent.settled(timeout).await,
        None => Ok(()),
    }
}

/// Like [`up`], but leaves the wait to the caller. Returns `None` if there are no services to wait for.
///
/// # Errors
/// The cluster rejects the plan.
pub async fn begin_up<'a>(
    plan: &mut DeploymentPlan,
    services: &'a MarathonClient,
    _lock: Option<ProjectLock>,
    timeout: Duration,
    reporter: &'a dyn Reporter,
) -> Result<Option<SentPlan<'a>>> {
    if plan.apps.is_empty() {
        return plan.rollout.orphans.apply(services, timeout, reporter).await.map(|()| None);
    }
    plan.rollout.min_run = MIN_RUN_TIME;
    plan.send(services, true, timeout, reporter).await.map(Some)
}

/// The cluster to which `mesita deploy` goes: the one that runs the project, else the one that other commands find.
///
/// # Errors
/// No cluster runs, or another owner runs one of the services.
pub async fn running_cluster(
    definitions: &Definitions,
    timeout: Duration,
    options: &ClusterOptions,
    reporter: &dyn Reporter,
) -> Result<Target> {
    if !definitions.are_compose() {
        return cluster_search::of_current_folder(options, reporter).await;
    }
    let project = definitions.project()?;
    // `uses_node` is not needed: `cluster_search::fallback` prefers the node of this machine.
    let start = Start {
        definitions,
        named: options.addr.as_deref(),
        data_dir: None,
        is_one_off: false,
        uses_node: false,
        timeout,
    };
    let cluster = match Box::pin(start.prepare(options, reporter)).await? {
        Destination::Running(cluster, _) => *cluster,
        Destination::New(_) => {
            ProjectCluster { target: cluster_search::fallback(&project, options)?, own: None }
        }
    };
    start::take_over(&cluster, definitions, options, reporter).await?;
    Ok(cluster.target)
}

/// A cluster that `mesita up --detach` has started in a process of its own.
pub struct BackgroundCluster {
    /// Its client.
    pub services: MarathonClient,
    process: RunningCluster,
    /// The state of the project before the start.
    state: ProjectState,
}

impl BackgroundCluster {
    /// Makes the plan, and starts a cluster for it.
    ///
    /// # Errors
    /// Those of [`DeploymentPlan::new`]; or the cluster does not start in time.
    pub async fn start(
        definitions: Definitions,
        timeout: Duration,
        settings: &Settings,
        options: &ClusterOptions,
        reporter: &dyn Reporter,
    ) -> Result<(Self, DeploymentPlan)> {
        let project = definitions.project()?;
        let state = ProjectState::of(project.clone())?;
        if let Some(earlier) = state.started.as_ref().filter(|record| record.project.folder != project.folder)
        {
            reporter.warning(&project.takeover_warning(&earlier.project));
        }
        let plan = DeploymentPlan::new(definitions, None, reporter).await?;
        let _held = held_ports::hold(&plan.apps, &settings::node_config(settings).map_err(settings_error)?);
        let process = spawn::start_cluster(&state, WhenUnused::KeepRunning, timeout).await?;
        let target = process.target().with_token(options.token()?).with_project(&project);
        Ok((Self { services: MarathonClient::new(&target)?, process, state }, plan))
    }

    /// Ends the cluster, because another owner runs its project.
    ///
    /// # Errors
    /// Its process does not end, or its files cannot be removed.
    pub async fn discard(&self, project: &Project, timeout: Duration, reporter: &dyn Reporter) -> Result<()> {
        let _lock = ProjectLock::take(project, timeout, reporter).await?;
        stop::end_process(&self.process, Shutdown::Graceful).await?;
        // The data directory of an earlier cluster may have services that the user still needs.
        if self.state.started.is_none() { self.state.remove(GeneratedFilesPolicy::Remove) } else { Ok(()) }
    }
}
