//! What `up`, `dev`, `run` and `deploy` do before they build or start anything of a project.
//!
//! [`Start::prepare`] takes the project's lock, finds the cluster that runs the project (`cluster_search`), and checks
//! that no other owner runs its services (`foreign_owner`). If no cluster runs, the command keeps the lock until its new
//! cluster has announced itself, so that a command that races with it finds this cluster. [`take_over`] tells the user if
//! the definitions replace those of another folder.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use mesita_client::cluster::local_node::LocalNode;
use mesita_client::cluster::options::ClusterOptions;
use mesita_client::cluster::target;
use mesita_client::local::project::Project;
use mesita_client::local::record::EngineChoice;
use mesita_client::services::client::MarathonClient;
use mesita_client::{ClientError, Exit, Reporter, Result};

use super::cluster_search::{ProjectCluster, Search};
use super::foreign_owner::Starter;
use super::sources::Definitions;
use super::{cluster_search, foreign_owner, leftovers, volume_origin};
use crate::local::project_lock::ProjectLock;
use crate::local::project_state::{DeploymentRecord, ProjectState};

/// Number of times that a node without a leader is asked for the project. An election takes a few seconds.
const SEARCH_ATTEMPTS: u32 = 3;
/// Pause between two of these attempts.
const SEARCH_PAUSE: Duration = Duration::from_secs(1);
/// Maximum time that the cluster of a `run` needs to stop its services.
const TEMPORARY_END_TIMEOUT: Duration = Duration::from_secs(120);

/// What a command wants to start.
pub struct Start<'a> {
    /// What the command will deploy.
    pub definitions: &'a Definitions,
    /// Address of the cluster that the user names.
    pub named: Option<&'a str>,
    /// Data directory of the cluster that the command would start. Its containers are not those of another owner.
    pub data_dir: Option<&'a Path>,
    /// Whether the command only runs one task, and so can use the cluster that another `run` has started.
    pub is_one_off: bool,
    /// Whether the node of this machine gets a project that no cluster runs.
    pub uses_node: bool,
    /// Maximum time to wait for another command.
    pub timeout: Duration,
}

/// Where the definitions go.
pub enum Destination {
    /// To a cluster that runs. The file keeps the cluster of another `run` from ending.
    Running(Box<ProjectCluster>, Option<File>),
    /// To a cluster that the command starts while it has this lock.
    New(Option<ProjectLock>),
}

impl Start<'_> {
    /// Finds out where the definitions go.
    ///
    /// # Errors
    /// Another owner runs a service of the project, or it is unknown whether a node runs the project.
    pub async fn prepare(&self, options: &ClusterOptions, reporter: &dyn Reporter) -> Result<Destination> {
        let project = self.definitions.project()?;
        if let Some(address) = self.named {
            let cluster = ProjectCluster::named(address, &project, options)?;
            // Any other cluster may be on another machine. Its agents then check for themselves.
            let engine = target::running_at(&cluster.target).and_then(|announced| announced.engine);
            if engine == Some(EngineChoice::current().address) {
                foreign_owner::check(self.definitions, Starter::Cluster(&cluster.target)).await?;
            }
            return Ok(Destination::Running(Box::new(cluster), None));
        }
        let lock = ProjectLock::take(&project, self.timeout, reporter).await?;
        let Some((cluster, stay)) =
            find_cluster(&project, self.is_one_off, self.uses_node, options, reporter).await?
        else {
            Box::pin(leftovers::clean_up_before_start(&project, reporter)).await?;
            foreign_owner::check(self.definitions, Starter::New(self.data_dir)).await?;
            foreign_owner::announce_replacements(self.definitions, reporter).await?;
            volume_origin::take_over(self.definitions, reporter).await?;
            return Ok(Destination::New(lock));
        };
        foreign_owner::check(self.definitions, Starter::Cluster(&cluster.target)).await?;
        foreign_owner::announce_replacements(self.definitions, reporter).await?;
        Ok(Destination::Running(cluster, stay))
    }
}

/// The cluster that runs a project, and the file that keeps it from ending if it is that of a `run`. Only a command that
/// `is_one_off` can use such a cluster. With `uses_node`, the node of this machine gets a project that no cluster runs.
///
/// # Errors
/// It is unknown whether a node runs the project, the node cannot take it, or it runs in the cluster of a `run`.
pub async fn find_cluster(
    project: &Project,
    is_one_off: bool,
    uses_node: bool,
    options: &ClusterOptions,
    reporter: &dyn Reporter,
) -> Result<Option<(Box<ProjectCluster>, Option<File>)>> {
    let on_node = || {
        let node = uses_node.then(LocalNode::find).flatten();
        node.map(|node| Ok((Box::new(cluster_of(node, project, options)?), None))).transpose()
    };
    let mut attempts = 0;
    loop {
        attempts += 1;
        let cluster = match cluster_search::search(project, options).await? {
            Search::Found(cluster) => cluster,
            Search::OtherEngine(_) => return Ok(None),
            Search::Absent => return on_node(),
            // Any program may have the default port, so silence there must not keep all projects from starting.
            Search::Undecided(error) if error.exit != Exit::NoLeader => {
                reporter.warning(&error.message);
                return on_node();
            }
            Search::Undecided(error) if attempts >= SEARCH_ATTEMPTS => return Err(error),
            Search::Undecided(_) => {
                tokio::time::sleep(SEARCH_PAUSE).await;
                continue;
            }
        };
        let Some(temporary) = cluster.own.as_ref().filter(|own| own.is_temporary) else {
            return Ok(Some((cluster, None)));
        };
        let (title, pid) = (project.title(), temporary.process.pid);
        let stay = temporary.keep_running();
        if stay.is_none() && temporary.has_ended(TEMPORARY_END_TIMEOUT).await {
            continue;
        }
        if stay.is_some() && is_one_off {
            return Ok(Some((cluster, stay)));
        }
        let message =
            format!("{title} runs in the cluster of `mesita run` (process {pid}), which ends with its task");
        return Err(
            ClientError::new(message).hint("wait for the end of that task, or end it with `mesita down`")
        );
    }
}

/// The cluster of this machine's node, for a project that it does not run yet.
fn cluster_of(node: LocalNode, project: &Project, options: &ClusterOptions) -> Result<ProjectCluster> {
    let master = node.master()?;
    let Some(name) = &project.name else {
        return Err(ClientError::usage(
            "a node runs on this machine, and there is no compose project to give it",
        )
        .hint(
            "`mesita deploy FILE` deploys definitions to the node; `mesita dev` starts a separate cluster",
        ));
    };
    // The node knows nothing of that cluster's volumes, and could start the services on another machine.
    if ProjectState::of(project.clone()).is_ok_and(|state| state.started.is_some()) {
        return Err(ClientError::new(format!(
            "a node runs on this machine, but {name} last ran in a cluster of its own"
        ))
        .hint(format!(
            "`mesita down -p {name}` removes the rest of that cluster, and keeps its volumes on this machine"
        )));
    }
    ProjectCluster::named(&master, project, options)
}

/// Records that a cluster runs the project from its folder from now on, and warns if it came from another one.
///
/// # Errors
/// The cluster does not answer, or its announcement cannot be changed.
pub async fn take_over(
    cluster: &ProjectCluster,
    definitions: &Definitions,
    options: &ClusterOptions,
    reporter: &dyn Reporter,
) -> Result<()> {
    let project = &definitions.project()?;
    let Some(name) = &project.name else { return Ok(()) };
    let (origin, address) = (cluster.origin(project), cluster.target.address());
    let is_unknown =
        options.addr.is_some() && target::running_at(&cluster.target).is_none_or(|one| !one.is_node);
    if origin.as_ref().is_some_and(|origin| origin.folder == project.folder)
        || is_unknown && cluster.own.is_none()
    {
        return Ok(());
    }
    if let Some(own) = &cluster.own {
        reporter.warning(&project.takeover_warning(&own.project));
        volume_origin::record(definitions);
        if own.is_background {
            ProjectState::of(own.project.clone())?.moved_to(project.clone()).record_start()?;
        }
        return own.announce_for(project);
    }
    if cluster_search::apps_of(&MarathonClient::new(&cluster.target)?, name).await?.is_empty() {
        volume_origin::take_over(definitions, reporter).await?;
    } else {
        volume_origin::record(definitions);
        reporter.warning(&match &origin {
            Some(origin) => project.takeover_warning(origin),
            None => format!(
                "{name} runs already in the cluster at {address}, from an unknown folder; the files of {} apply to it now",
                project.folder.display()
            ),
        });
    }
    if let Err(error) = DeploymentRecord::write(project, address) {
        // Without the record, the next deployment warns again.
        tracing::debug!("the deployment is not recorded: {error}");
    }
    Ok(())
}
