//! `mesita down`: stops a project and removes everything that belongs to it except named volumes.
//!
//! `ProjectToStop` finds the project. If the project has its own cluster, that cluster is stopped too
//! ([`end_process`]). In a cluster that was started elsewhere, only the project's services are stopped
//! (`stop_in_shared_cluster`). Such a cluster can span several hosts, with volumes on any of them ([`ProjectVolumes`]).
//! `clean_up` then removes what is left on this machine, even after a cluster was killed or the machine was rebooted.
//! It keeps everything that another owner of the project may be using: Docker Compose, or another cluster on the same
//! Docker daemon.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use mesita_api::kept_container::compose_labels;
use mesita_api::task_labels::PROJECT;
use mesita_client::cluster::local_node::LocalNode;
use mesita_client::cluster::options::ClusterOptions;
use mesita_client::cluster::target::Target;
use mesita_client::local::clusters::{self, RunningCluster};
use mesita_client::local::project::Project;
use mesita_client::local::record::EngineChoice;
use mesita_client::services::client::MarathonClient;
use mesita_client::services::faults;
use mesita_client::services::projects::ProjectClient;
use mesita_client::services::state::Service;
use mesita_client::{ClientError, Exit, Reporter, Result};
use mesita_docker::containerizer::Reaper;

use self::subject::ProjectToStop;
use crate::cluster_search::{self, ProjectCluster, Search, is_on_this_machine, uses_this_engine};
use crate::deployments::stop;
use crate::local::project_lock::ProjectLock;
use crate::local::project_state::{DeploymentRecord, GeneratedFilesPolicy, ProjectState};
use crate::local::stop::{Shutdown, end_process};
use crate::orphans::{self, OrphanPolicy};
use crate::volumes::{self, ProjectVolumes};
use crate::{leftovers, owners, volume_origin};

mod subject;

/// What the user asks for.
pub struct DownOptions {
    /// The name of the project, instead of that of the current folder.
    pub project_name: Option<String>,
    /// Its compose files.
    pub files: Vec<PathBuf>,
    /// Whether its named volumes are removed, too.
    pub volumes: bool,
    /// Time after which its services are killed.
    pub timeout: Duration,
    /// Whether services end, too, that its compose file no longer has.
    pub remove_orphans: bool,
}

/// Asks the user before data is destroyed. Each error is a refusal.
pub trait DataLossConsent {
    /// The volumes of this project came from another folder.
    fn for_other_folder(&self, project: &Project) -> Result<()>;

    /// Persistent volumes disappear with these services.
    fn for_services<'a>(
        &'a self,
        services: &'a MarathonClient,
        list: &'a [Service],
    ) -> LocalBoxFuture<'a, Result<()>>;
}

/// What `down` has done so far.
#[derive(Default)]
pub struct DownOutcome {
    /// Names of the services that have ended.
    pub stopped: Vec<String>,
    /// Names of the volumes that were removed.
    pub removed: Vec<String>,
    /// The volumes of the project in a cluster that goes on.
    in_cluster: Option<ProjectVolumes>,
    /// Describes a container of the project that another owner runs.
    pub other_owner: Option<String>,
    /// Whether services go on that the compose file no longer has.
    has_orphans: bool,
}

impl DownOutcome {
    /// Whether `down` has found nothing of the project, neither to end nor to leave running.
    pub fn has_found_nothing(&self) -> bool {
        self.stopped.is_empty() && self.removed.is_empty() && self.other_owner.is_none() && !self.has_orphans
    }
}

/// Stops the project.
///
/// # Errors
/// The user, the cluster or the engine refuses.
pub async fn down(
    options: &DownOptions,
    access: &ClusterOptions,
    consent: &dyn DataLossConsent,
    reporter: &dyn Reporter,
) -> Result<(Project, DownOutcome)> {
    let subject = ProjectToStop::find(options.project_name.clone(), &options.files, access.addr.is_some())?;
    let project = &subject.project;
    let _lock = ProjectLock::take(project, options.timeout, reporter).await?;
    let cluster = Box::pin(find_cluster(project, access, reporter)).await?;
    if options.volumes
        && let Some(error) = &subject.file_error
    {
        reporter.warning(&format!(
            "cannot read the compose file, so the project's volumes are identified by their labels: {error}"
        ));
    }
    confirm_other_folder(project, cluster.as_ref(), options, consent, reporter).await?;
    // The user may name a cluster on another machine, while a project with the same name has its data on this one.
    let is_here = match &cluster {
        Some(cluster) => Box::pin(shares_engine(cluster, project)).await?,
        None => true,
    };
    let mut outcome = match &cluster {
        Some(cluster) => Box::pin(stop_in(cluster, &subject, options, consent, reporter)).await?,
        None => DownOutcome::default(),
    };
    let mut volumes = BTreeSet::new();
    if options.volumes {
        volumes.extend(subject.own_volumes());
        volumes.extend(outcome.in_cluster.iter().flat_map(|in_cluster| in_cluster.named.clone()));
    }
    if is_here {
        Box::pin(clean_up(&subject, &volumes, options, &mut outcome, reporter)).await?;
    } else {
        remove_generated_files(project).await?;
    }
    if outcome.other_owner.is_none()
        && let Some(in_cluster) = outcome.in_cluster.take()
    {
        volumes.extend(outcome.removed.iter().cloned());
        let mut of_agents = in_cluster.remove(&Vec::from_iter(volumes), reporter).await?;
        of_agents.retain(|name| !outcome.removed.contains(name));
        outcome.removed.extend(of_agents);
        if options.volumes && subject.definition.is_none() {
            Box::pin(in_cluster.warn_of_unknown(is_here, reporter)).await?;
        }
    }
    if access.addr.is_none() || cluster.is_some_and(|cluster| cluster.origin(project).is_some()) {
        DeploymentRecord::remove(project)?;
    }
    Ok((subject.project, outcome))
}

/// The cluster that the user names, else the one that runs the project, else one that may still know its volumes.
async fn find_cluster(
    project: &Project,
    access: &ClusterOptions,
    reporter: &dyn Reporter,
) -> Result<Option<ProjectCluster>> {
    if let Some(address) = &access.addr {
        return ProjectCluster::named(address, project, access).map(Some);
    }
    match cluster_search::search(project, access).await? {
        Search::Found(cluster) => return Ok(Some(*cluster)),
        Search::OtherEngine(other) => {
            // One engine can have several addresses, such as a socket and a port.
            if let Some(name) = &project.name
                && owners::has_container_here(name, &other).await?
            {
                return ProjectCluster::named(other.address(), project, access).map(Some);
            }
            let error = cluster_search::on_other_engine(project, &other);
            reporter.note(&format!("{error}; {}", error.hint.as_deref().unwrap_or_default()));
            return Ok(None);
        }
        Search::Undecided(error) if error.exit == Exit::NoLeader => return Err(error),
        Search::Undecided(error) => {
            reporter.warning(&error.message);
            return Ok(None);
        }
        Search::Absent => {}
    }
    // No cluster runs the project, so it is no error if none is the obvious one to ask for its volumes.
    let (Some(name), Ok(target)) = (&project.name, cluster_search::fallback(project, access)) else {
        return Ok(None);
    };
    if !uses_this_engine(&target) {
        return Ok(None);
    }
    let was_killed = ProjectState::of(project.clone()).is_ok_and(|state| state.started.is_some());
    match cluster_search::apps_of(&MarathonClient::new(&target)?, name).await {
        Ok(_) => Ok(Some(ProjectCluster { target, own: None })),
        // The node of another user may run the project, unless this user's cluster was killed.
        Err(error) if error.exit == Exit::NotAuthorized && !was_killed => Err(error),
        // A node without a master cannot say whether its cluster has the project.
        Err(_) if !was_killed => {
            if let Some(node) = LocalNode::find() {
                node.master()?;
            }
            Ok(None)
        }
        // No other cluster runs.
        Err(_) => Ok(None),
    }
}

/// Whether a cluster runs on this machine with the engine of this command. Its containers prove that also if it knows the
/// engine by another address.
async fn shares_engine(cluster: &ProjectCluster, project: &Project) -> Result<bool> {
    if is_on_this_machine(&cluster.target) {
        return Ok(true);
    }
    let (Some(own), Some(name)) = (&cluster.own, &project.name) else { return Ok(false) };
    let containers = owners::containers(name).await?;
    Ok(containers
        .iter()
        .filter_map(|container| container.cluster.as_ref())
        .any(|owner| own.uses(&owner.data_dir)))
}

/// Tells the user that the project came from a second folder with its name, and asks before its data is destroyed.
async fn confirm_other_folder(
    project: &Project,
    cluster: Option<&ProjectCluster>,
    options: &DownOptions,
    consent: &dyn DataLossConsent,
    reporter: &dyn Reporter,
) -> Result<()> {
    // A user who gives the name means the project from whichever folder.
    if options.project_name.is_some() {
        return Ok(());
    }
    let mut origin = cluster.and_then(|cluster| cluster.origin(project));
    // A killed cluster has left the record of its start, if this user has a state directory.
    if origin.is_none()
        && let Ok(state) = ProjectState::of(project.clone())
    {
        origin = state.started.map(|record| record.project);
    }
    if origin.is_none() && options.volumes {
        origin = volume_origin::in_other_folder(project).await?;
    }
    let Some(origin) = origin.filter(|origin| project.is_copy_of(origin)) else { return Ok(()) };
    reporter.warning(&project.copy_warning(&origin));
    if options.volumes { consent.for_other_folder(project) } else { Ok(()) }
}

/// Ends the services of the project in a cluster, and the cluster if it was started for them.
async fn stop_in(
    cluster: &ProjectCluster,
    subject: &ProjectToStop,
    options: &DownOptions,
    consent: &dyn DataLossConsent,
    reporter: &dyn Reporter,
) -> Result<DownOutcome> {
    let services = MarathonClient::new(&cluster.target)?;
    let is_of_subject = |own: &&RunningCluster| own.project.name.is_some() || options.project_name.is_none();
    let Some(own) = cluster.own.as_ref().filter(is_of_subject) else {
        return stop_in_shared_cluster(&services, subject, options, consent, reporter).await;
    };
    let list = services_before_shutdown(services.list().await, reporter)?;
    if let Some(other) = other_project_in(&cluster.target, &subject.project, &list) {
        let title = other.title();
        let folder = other.folder.display();
        reporter.note(&format!(
            "leaving the cluster running because it also runs {title}, which was deployed from {folder}"
        ));
        return stop_in_shared_cluster(&services, subject, options, consent, reporter).await;
    }
    consent.for_services(&services, &list).await?;
    Box::pin(faults::heal_before_removal(&cluster.target, own.project.name.as_deref())).await;
    let stopped = short_names(&list, own.project.name.as_deref());
    let ended =
        stop::delete_project(&services, own.project.name.as_deref(), &list, options.timeout, reporter).await;
    let shutdown = match ended {
        Ok(()) => Shutdown::Graceful,
        Err(error) => {
            tracing::warn!("killing the services because they did not stop gracefully: {error}");
            Shutdown::Immediate
        }
    };
    end_process(own, shutdown).await?;
    Ok(DownOutcome { stopped, ..DownOutcome::default() })
}

/// The services of a cluster that `down` is about to end. They decide whether it must go on for other projects, and whether the
/// user must agree to the loss of persistent volumes. `down` must be able to end a cluster that hangs, but not one that refuses.
fn services_before_shutdown(listed: Result<Vec<Service>>, reporter: &dyn Reporter) -> Result<Vec<Service>> {
    match listed {
        Err(error) if error.exit != Exit::NotAuthorized => {
            reporter.warning(&format!(
                "cannot list the cluster's services; stopping the cluster and all of its services: {error}"
            ));
            Ok(Vec::new())
        }
        listed => listed,
    }
}

/// Another compose project that this user has deployed to the cluster of `project`, and that has services in `list`.
fn other_project_in(cluster: &Target, project: &Project, list: &[Service]) -> Option<Project> {
    let name = project.name.as_ref()?;
    for deployed in DeploymentRecord::list() {
        let other = deployed.record.project;
        let has_services = list.iter().any(|service| service.is_in(other.name.as_deref()));
        if other.name.as_ref() != Some(name) && has_services && cluster.is_at(&Target::at(&deployed.address))
        {
            return Some(other);
        }
    }
    None
}

/// Stops the services of the project in a cluster that also serves others.
async fn stop_in_shared_cluster(
    services: &MarathonClient,
    subject: &ProjectToStop,
    options: &DownOptions,
    consent: &dyn DataLossConsent,
    reporter: &dyn Reporter,
) -> Result<DownOutcome> {
    let Some(name) = &subject.project.name else { return Ok(DownOutcome::default()) };
    let mut list = services.list().await?;
    list.retain(|service| service.is_in(Some(name)));
    if list.is_empty() {
        // The list omits the services that this token cannot see.
        ProjectClient::new(services.target(), name)?.check_access().await?;
    }
    let mut has_orphans = false;
    if !options.remove_orphans
        && let Some(definition) = &subject.definition
    {
        let policy = OrphanPolicy::new(definition, false);
        let (orphans, kept): (Vec<Service>, Vec<Service>) =
            list.into_iter().partition(|service| policy.is_orphan(service));
        has_orphans = !orphans.is_empty();
        if has_orphans {
            reporter.warning(&orphans::warning(&orphans));
        }
        list = kept;
    }
    consent.for_services(services, &list).await?;
    Box::pin(faults::heal_own_before_removal(services.target(), name)).await;
    let volumes = ProjectVolumes::of(services.clone(), &list, reporter).await?;
    stop::delete_project(services, Some(name), &list, options.timeout, reporter).await?;
    Ok(DownOutcome {
        stopped: short_names(&list, Some(name)),
        in_cluster: Some(volumes),
        has_orphans,
        ..DownOutcome::default()
    })
}

/// Removes what is left of the project on this machine. `named` has the named volumes that are known to belong to it.
async fn clean_up(
    subject: &ProjectToStop,
    named: &BTreeSet<String>,
    options: &DownOptions,
    outcome: &mut DownOutcome,
    reporter: &dyn Reporter,
) -> Result<()> {
    let project = &subject.project;
    let reaper = Reaper::default();
    let states = states_without_cluster(project, options);
    let mut left = BTreeSet::new();
    for state in &states {
        left.extend(leftovers::end_leftovers(&reaper, project, &state.data_dir()).await?);
    }
    let killed = leftovers::end_killed_clusters(&reaper, project).await?;
    for data_dir in killed.kept.iter().map(|path| path.display()) {
        reporter.warning(&format!(
            "a killed cluster left containers running; run `mesita reap --data-dir {data_dir}` to remove \
             them"
        ));
    }
    left.extend(killed.ended);
    left.retain(|service| !outcome.stopped.contains(service));
    outcome.stopped.extend(left);
    let mut has_containers = false;
    if let Some(name) = &project.name {
        let mut containers = owners::containers(name).await?;
        has_containers = !containers.is_empty();
        if has_containers && let Some(in_cluster) = &outcome.in_cluster {
            // Services that the compose file no longer has go on, but have no other owner.
            let own = in_cluster.services.framework_id().await?;
            containers.retain(|container| !container.is_of(own.as_deref()));
        }
        outcome.other_owner = containers.into_iter().next().map(|container| container.refusal);
    }
    let generated = if has_containers { GeneratedFilesPolicy::Keep } else { GeneratedFilesPolicy::Remove };
    for state in &states {
        state.remove(generated)?;
    }
    if outcome.other_owner.is_none()
        && let Some(name) = &project.name
    {
        outcome.removed = reaper.remove_project_volumes(name, false).await.map_err(ClientError::of)?;
        if !has_containers
            && !outcome.has_orphans
            && let Err(problem) = reaper.free_release_images(name).await
        {
            reporter.warning(&format!("cannot remove the images of earlier releases: {problem}"));
        }
        if options.volumes {
            let mut spared = subject.external_volumes();
            if let Some(in_cluster) = &outcome.in_cluster {
                spared.extend(in_cluster.diverged().await?);
            }
            outcome.removed.extend(remove_named_volumes(subject, name, named, &spared).await?);
            volume_origin::forget(project);
        }
    }
    Ok(())
}

/// The state directories of the project that no running cluster uses.
fn states_without_cluster(project: &Project, options: &DownOptions) -> Vec<ProjectState> {
    let engine = EngineChoice::current();
    let mut states = ProjectState::list();
    states.retain(|state| {
        let is_meant = state.project.name.is_some() || options.project_name.is_none();
        is_meant && state.started.as_ref().is_some_and(|record| record.is(project, &engine))
    });
    // A project that never ran in the background may still have generated files, if this user has a state directory.
    if let Ok(state) = ProjectState::of(project.clone())
        && state.started.is_none()
    {
        states.push(state);
    }
    // The user may have named another cluster, while that of the project still runs.
    let clusters = clusters::list();
    states.retain(|state| !clusters.iter().any(|cluster| cluster.uses(&state.data_dir())));
    states
}

/// Removes the secrets and configs that were written for a cluster elsewhere, unless the project also runs here.
async fn remove_generated_files(project: &Project) -> Result<()> {
    let (Some(name), Ok(state)) = (&project.name, ProjectState::of(project.clone())) else { return Ok(()) };
    if state.data_dir().exists() || !owners::containers(name).await?.is_empty() {
        return Ok(());
    }
    state.remove(GeneratedFilesPolicy::Remove)
}

/// Removes the named volumes of a project from the engine: `named`, and the unused ones whose label shows that they were
/// created for the project, except for the `spared` ones.
async fn remove_named_volumes(
    subject: &ProjectToStop,
    name: &str,
    named: &BTreeSet<String>,
    spared: &BTreeSet<String>,
) -> Result<Vec<String>> {
    let mut volumes = named.clone();
    volumes.extend(volumes::unused_with_label(&format!("{PROJECT}={name}")).await?);
    if subject.definition.is_none() {
        volumes.extend(volumes::unused_with_label(&format!("{}={name}", compose_labels::PROJECT)).await?);
    }
    volumes::remove_from_engine(&Vec::from_iter(volumes.difference(spared).cloned())).await
}

fn short_names(list: &[Service], project: Option<&str>) -> Vec<String> {
    list.iter().map(|service| service.short_name(project).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures_tests::RecordingReporter;

    #[test]
    fn a_cluster_that_refuses_the_token_is_not_taken_for_empty() {
        let refusal = ClientError::with(Exit::NotAuthorized, "the token is wrong");
        let listed = services_before_shutdown(Err(refusal.clone()), &RecordingReporter::default());
        assert_eq!(listed.err(), Some(refusal));
    }

    #[test]
    fn a_cluster_that_hangs_ends_with_a_warning() {
        let reporter = RecordingReporter::default();
        let silence = ClientError::with(Exit::TimedOut, "no answer");
        assert!(services_before_shutdown(Err(silence), &reporter).is_ok_and(|list| list.is_empty()));
        let warnings = reporter.warnings();
        assert!(matches!(&warnings[..], [only] if only.ends_with("no answer")), "{warnings:?}");
    }
}
