//! `mesita down`: stops a project, and removes what belongs to it except for named volumes.
//!
//! [`Subject`] finds the project. If it has a cluster of its own, that ends, too ([`end_process`]). In a cluster that was
//! started elsewhere, only the project's services end ([`stop_in_shared_cluster`]). Such a cluster can have several
//! machines, and volumes on all of them ([`ProjectVolumes`]). [`clean_up`] then removes what is left on this machine, also
//! after a cluster was killed or the machine was restarted. It leaves everything that another owner of the project may use.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use mesita_api::kept_container::compose_labels;
use mesita_api::task_labels::PROJECT;
use mesita_client::cluster::local_node::LocalNode;
use mesita_client::cluster::target::Target;
use mesita_client::local::clusters::{self, RunningCluster};
use mesita_client::local::project::Project;
use mesita_client::local::record::EngineChoice;
use mesita_client::services::client::MarathonClient;
use mesita_client::services::faults;
use mesita_client::services::state::Service;
use mesita_client::{ClientError, Exit};
use mesita_docker::containerizer::Reaper;
use mesita_project::cluster_search::{self, ProjectCluster, Search, uses_this_engine};
use mesita_project::deployments::stop;
use mesita_project::local::project_lock::ProjectLock;
use mesita_project::local::project_state::{DeploymentRecord, ProjectState};
use mesita_project::local::stop::end_process;
use mesita_project::orphans::{self, OrphanPolicy};
use mesita_project::volumes::{self, ProjectVolumes};
use mesita_project::{leftovers, owners, volume_origin};
use serde_json::json;

use self::subject::Subject;
use crate::interaction::data_loss;
use crate::options::global::Global;
use crate::output::{Printer, Report};

mod subject;

/// Arguments of `down`.
#[derive(Debug, Args)]
pub(crate) struct Down {
    /// Name of the project [default: that of this folder].
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
    /// Compose file of the project. Can be repeated.
    #[arg(short, long = "file", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Also remove the project's named volumes, with their data.
    #[arg(short, long)]
    volumes: bool,
    /// Maximum time for the services to end by themselves. After that, `down` kills them.
    #[arg(short, long, default_value = "5m", value_parser = mesita_api::config::duration::parse)]
    timeout: Duration,
    /// Also stop services of the project that its compose file no longer has. If the project has a cluster of its own, or
    /// if its file cannot be read, they always end.
    #[arg(long)]
    remove_orphans: bool,
    /// Do not ask on a terminal before persistent volumes, or the volumes of a project from another folder, are destroyed.
    #[arg(short, long)]
    yes: bool,
}

/// What `down` has done so far.
#[derive(Default)]
struct Outcome {
    /// Names of the services that have ended.
    stopped: Vec<String>,
    /// Names of the volumes that were removed.
    removed: Vec<String>,
    /// The volumes of the project in a cluster that goes on.
    in_cluster: Option<ProjectVolumes>,
    /// Describes a container of the project that another owner runs.
    other_owner: Option<String>,
}

/// Stops the project.
pub(crate) async fn down(arguments: Down, global: &Global, printer: Printer) -> Result<Exit, ClientError> {
    let subject =
        Subject::find(arguments.project_name.clone(), &arguments.files, global.cluster.addr.is_some())?;
    let project = &subject.project;
    let _lock = ProjectLock::take(project, arguments.timeout, &printer).await?;
    let cluster = Box::pin(find_cluster(project, global, printer)).await?;
    confirm_other_folder(project, cluster.as_ref(), &arguments, printer).await?;
    let mut outcome = match &cluster {
        Some(cluster) => Box::pin(stop_in(cluster, &subject, &arguments, printer)).await?,
        None => Outcome::default(),
    };
    let mut volumes = BTreeSet::new();
    if arguments.volumes {
        volumes.extend(subject.defined_volumes().0);
        volumes.extend(outcome.in_cluster.iter().flat_map(|in_cluster| in_cluster.named.clone()));
    }
    // The user may name a cluster on another machine, while a project with the same name has its data on this one.
    if cluster.as_ref().is_none_or(|cluster| uses_this_engine(&cluster.target)) {
        Box::pin(clean_up(&subject, &volumes, &arguments, &mut outcome, printer)).await?;
    } else {
        remove_generated_files(project).await?;
    }
    if let Some(in_cluster) = outcome.in_cluster.take().filter(|_| outcome.other_owner.is_none()) {
        volumes.extend(outcome.removed.iter().cloned());
        let mut of_agents = in_cluster.remove(&Vec::from_iter(volumes), &printer).await?;
        of_agents.retain(|name| !outcome.removed.contains(name));
        outcome.removed.extend(of_agents);
    }
    if global.cluster.addr.is_none() || cluster.is_some_and(|cluster| cluster.origin(project).is_some()) {
        DeploymentRecord::remove(project)?;
    }
    report(project, outcome, arguments.volumes, printer)
}

fn report(
    project: &Project,
    outcome: Outcome,
    has_volumes: bool,
    printer: Printer,
) -> Result<Exit, ClientError> {
    let Outcome { stopped, removed, other_owner, .. } = outcome;
    if stopped.is_empty() && removed.is_empty() && other_owner.is_none() {
        let advice =
            if project.name.is_none() { "; `--project-name` names a project of another folder" } else { "" };
        printer.note(&format!("nothing of {} runs any more{advice}", project.title()));
    }
    let lines = stopped.iter().map(|service| format!("stopped {service}"));
    let lines = lines.chain(removed.iter().map(|volume| format!("removed the volume {volume}"))).collect();
    let json = json!({ "schema": 1, "project": project.name, "services": stopped, "volumes": removed });
    printer.report(&Report { json, items: None, lines, ids: stopped })?;
    match other_owner {
        Some(other) if has_volumes => Err(ClientError::new(format!("the volumes stay, because {other}"))),
        Some(other) => {
            printer.warning(&other);
            Ok(Exit::Ok)
        }
        None => Ok(Exit::Ok),
    }
}

/// The cluster that the user names, else the one that runs the project, else one that may still know its volumes.
async fn find_cluster(
    project: &Project,
    global: &Global,
    printer: Printer,
) -> Result<Option<ProjectCluster>, ClientError> {
    if let Some(address) = &global.cluster.addr {
        return ProjectCluster::named(address, project, &global.cluster).map(Some);
    }
    match cluster_search::search(project, &global.cluster).await? {
        Search::Found(cluster) => return Ok(Some(*cluster)),
        Search::OtherEngine(other) => {
            let error = cluster_search::on_other_engine(project, &other);
            printer.note(&format!("{error}; {}", error.hint.as_deref().unwrap_or_default()));
            return Ok(None);
        }
        Search::Undecided(error) if error.exit == Exit::NoLeader => return Err(error),
        Search::Undecided(error) => {
            printer.warning(&error.message);
            return Ok(None);
        }
        Search::Absent => {}
    }
    let (Some(name), Ok(target)) = (&project.name, cluster_search::fallback(project, &global.cluster)) else {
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
        Err(_) if !was_killed => LocalNode::find().map(LocalNode::master).transpose().map(|_| None),
        // No other cluster runs.
        Err(_) => Ok(None),
    }
}

/// Tells the user that the project came from a second folder with its name, and asks before its data is destroyed.
async fn confirm_other_folder(
    project: &Project,
    cluster: Option<&ProjectCluster>,
    arguments: &Down,
    printer: Printer,
) -> Result<(), ClientError> {
    let killed = || Some(ProjectState::of(project.clone()).ok()?.started?.project);
    let mut origin = cluster.and_then(|cluster| cluster.origin(project)).or_else(killed);
    if origin.is_none() && arguments.volumes {
        origin = volume_origin::in_other_folder(project).await?;
    }
    let Some(origin) = origin.filter(|origin| arguments.project_name.is_none() && project.is_copy_of(origin))
    else {
        return Ok(());
    };
    printer.warning(&project.copy_warning(&origin));
    if !arguments.volumes || arguments.yes {
        return Ok(());
    }
    data_loss::ask("--volumes destroys its data", &project.title(), printer)
}

/// Ends the services of the project in a cluster, and the cluster if it was started for them.
async fn stop_in(
    cluster: &ProjectCluster,
    subject: &Subject,
    arguments: &Down,
    printer: Printer,
) -> Result<Outcome, ClientError> {
    let services = MarathonClient::new(&cluster.target)?;
    let is_of_subject =
        |own: &&RunningCluster| own.project.name.is_some() || arguments.project_name.is_none();
    let Some(own) = cluster.own.as_ref().filter(is_of_subject) else {
        return stop_in_shared_cluster(&services, subject, arguments, printer).await;
    };
    // A cluster that does not answer is killed.
    let list = services.list().await.unwrap_or_default();
    let guests = DeploymentRecord::list()
        .into_iter()
        .filter(|deployed| cluster.target.is_at(&Target::at(&deployed.address)));
    let guest = guests.map(|deployed| deployed.record.project).find(|guest| {
        guest.name != subject.project.name && list.iter().any(|service| service.is_in(guest.name.as_deref()))
    });
    if let Some(guest) = guest.filter(|_| subject.project.name.is_some()) {
        let (title, folder) = (guest.title(), guest.folder.display());
        printer.note(&format!(
            "the cluster goes on, because it also runs {title}, which was deployed from {folder}"
        ));
        return stop_in_shared_cluster(&services, subject, arguments, printer).await;
    }
    confirm_data_loss(&services, &list, arguments, printer).await?;
    Box::pin(faults::heal_agents(&cluster.target)).await;
    let stopped = shown(&list, own.project.name.as_deref());
    let ended =
        stop::delete_project(&services, own.project.name.as_deref(), &list, arguments.timeout, &printer)
            .await;
    if let Err(error) = &ended {
        tracing::warn!("the services did not end in order, so they are killed: {error}");
    }
    end_process(own, ended.is_ok()).await?;
    Ok(Outcome { stopped, ..Outcome::default() })
}

/// Asks a person before persistent volumes disappear with their services.
async fn confirm_data_loss(
    services: &MarathonClient,
    list: &[Service],
    arguments: &Down,
    printer: Printer,
) -> Result<(), ClientError> {
    let is_confirmed = arguments.yes || arguments.volumes || !data_loss::can_ask();
    data_loss::confirm(services, list, is_confirmed, printer).await
}

/// Stops the services of the project in a cluster that also serves others.
async fn stop_in_shared_cluster(
    services: &MarathonClient,
    subject: &Subject,
    arguments: &Down,
    printer: Printer,
) -> Result<Outcome, ClientError> {
    let Some(name) = &subject.project.name else { return Ok(Outcome::default()) };
    let mut list = services.list().await?;
    list.retain(|service| service.is_in(Some(name)));
    if let Some(definition) = subject.definition.as_ref().filter(|_| !arguments.remove_orphans) {
        let policy = OrphanPolicy::new(definition, false);
        let (orphans, kept): (Vec<Service>, Vec<Service>) =
            list.into_iter().partition(|service| policy.is_orphan(service));
        if !orphans.is_empty() {
            printer.warning(&orphans::warning(&orphans));
        }
        list = kept;
    }
    confirm_data_loss(services, &list, arguments, printer).await?;
    let volumes = ProjectVolumes::of(services.clone(), &list).await?;
    stop::delete_project(services, Some(name), &list, arguments.timeout, &printer).await?;
    Ok(Outcome { stopped: shown(&list, Some(name)), in_cluster: Some(volumes), ..Outcome::default() })
}

/// Removes what is left of the project on this machine. `named` has the named volumes that are known to belong to it.
async fn clean_up(
    subject: &Subject,
    named: &BTreeSet<String>,
    arguments: &Down,
    outcome: &mut Outcome,
    printer: Printer,
) -> Result<(), ClientError> {
    let (project, reaper) = (&subject.project, Reaper::default());
    let (clusters, engine) = (clusters::list(), EngineChoice::current());
    let mut states = ProjectState::list();
    states.retain(|state| {
        let is_meant = state.project.name.is_some() || arguments.project_name.is_none();
        is_meant && state.started.as_ref().is_some_and(|record| record.is(project, &engine))
    });
    states.extend(ProjectState::of(project.clone()).ok().filter(|state| state.started.is_none()));
    // The user may have named another cluster, while that of the project still runs.
    states.retain(|state| !clusters.iter().any(|cluster| cluster.uses(&state.data_dir())));
    let mut left = BTreeSet::new();
    for state in &states {
        left.extend(leftovers::end_leftovers(&reaper, project, &state.data_dir()).await?);
    }
    let killed = leftovers::end_killed_clusters(&reaper, project).await?;
    for data_dir in killed.kept.iter().map(|path| path.display()) {
        printer.warning(&format!(
            "a killed cluster left containers running; `mesita reap --data-dir {data_dir}` ends them"
        ));
    }
    left.extend(killed.ended);
    left.retain(|service| !outcome.stopped.contains(service));
    outcome.stopped.extend(left);
    let mut is_used = false;
    if let Some(name) = &project.name {
        let mut containers = owners::containers(name).await?;
        is_used = !containers.is_empty();
        if let Some(in_cluster) = outcome.in_cluster.as_ref().filter(|_| is_used) {
            // Services that the compose file no longer has go on, but have no other owner.
            let own = in_cluster.services.framework_id().await?;
            containers.retain(|container| !container.is_of(own.as_deref()));
        }
        outcome.other_owner = containers.into_iter().next().map(|container| container.refusal);
    }
    for state in &states {
        state.remove(is_used)?;
    }
    if let Some(name) = project.name.as_ref().filter(|_| outcome.other_owner.is_none()) {
        outcome.removed = remove_unnamed_volumes(&reaper, name).await?;
        if arguments.volumes {
            let mut spared = subject.defined_volumes().1;
            if let Some(in_cluster) = &outcome.in_cluster {
                spared.extend(in_cluster.contested().await?);
            }
            outcome.removed.extend(remove_named_volumes(subject, name, named, &spared).await?);
            volume_origin::forget(project);
        }
    }
    Ok(())
}

/// Removes the secrets and configs that were written for a cluster elsewhere, unless the project also runs here.
async fn remove_generated_files(project: &Project) -> Result<(), ClientError> {
    let (Some(name), Ok(state)) = (&project.name, ProjectState::of(project.clone())) else { return Ok(()) };
    if state.data_dir().exists() || !owners::containers(name).await?.is_empty() {
        return Ok(());
    }
    state.remove(false)
}

/// Removes the named volumes of a project from the engine: `named`, and the unused ones whose label shows that they were
/// created for the project, except for the `spared` ones.
async fn remove_named_volumes(
    subject: &Subject,
    name: &str,
    named: &BTreeSet<String>,
    spared: &BTreeSet<String>,
) -> Result<Vec<String>, ClientError> {
    let mut volumes = named.clone();
    volumes.extend(volumes::unused_with_label(&format!("{PROJECT}={name}")).await?);
    if subject.definition.is_none() {
        volumes.extend(volumes::unused_with_label(&format!("{}={name}", compose_labels::PROJECT)).await?);
    }
    volumes::remove_from_engine(&Vec::from_iter(volumes.difference(spared).cloned())).await
}

fn shown(list: &[Service], project: Option<&str>) -> Vec<String> {
    list.iter().map(|service| service.short_name(project).to_owned()).collect()
}

async fn remove_unnamed_volumes(reaper: &Reaper, project: &str) -> Result<Vec<String>, ClientError> {
    reaper.remove_project_volumes(project, false).await.map_err(ClientError::new)
}
