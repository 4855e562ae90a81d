//! Removes a project, or some of its services.
//!
//! One request removes the services from the cluster, along with their containers, networks and volumes. The command
//! then removes whatever no cluster owns, and stops the project's own cluster if it is running nothing else. If the
//! command is killed, that cluster still completes the request and shuts itself down.

use std::collections::BTreeSet;
use std::time::Duration;

use mesita_api::projects::{Leftovers, ProjectChange, Removal};
use mesita_client::services::faults;
use mesita_client::{ClientError, Result};
use mesita_compose::apps::{image_name, is_anonymous_volume_name};
use mesita_compose::reader;
use mesita_docker::engine::find_image;

use super::existing::ExistingProject;
use super::steps::{REMOVE, STOP};
use super::{Session, resources};
use crate::containers::{ContainerChange, ResourceKind, Resources, ServiceContainer};
use crate::local::project_lock::ProjectLock;
use crate::local::project_state::{DeploymentRecord, GeneratedFilesPolicy, ProjectState};
use crate::local::stop::{Shutdown, end_process};
use crate::release::OwnResources;
use crate::selection::select;
use crate::{cluster_search, release, volume_origin};

/// Maximum time to wait for a cluster that has another state directory than this command, and so ends by itself.
const OWN_END_TIMEOUT: Duration = Duration::from_secs(10);

/// What [`remove`] removes besides containers and networks.
#[derive(Debug, Default)]
pub struct RemoveOptions {
    /// The services. Empty for all.
    pub services: Vec<String>,
    /// Whether the volumes of the project go, with their data.
    pub removes_volumes: bool,
    /// Whether one-off tasks go, and services that the files no longer have.
    pub removes_orphans: bool,
    /// The images that go.
    pub images: Option<RemovedImages>,
    /// Time between the stop signal and SIGKILL, instead of that of the services.
    pub stop_timeout_seconds: Option<u32>,
}

/// A choice of images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovedImages {
    /// Those that were built for the project.
    Built,
    /// All that its services use.
    All,
}

/// Stops services of the project with this name, and removes their containers and networks.
///
/// # Errors
/// The cluster or the engine refuses, or the project's cluster does not end.
pub async fn remove(
    session: Session<'_>,
    name: String,
    mut files: Option<reader::Project>,
    options: &RemoveOptions,
) -> Result<()> {
    if let Some(files) = &mut files {
        select(files, &options.services, true);
    }
    let mut existing = ExistingProject::find_and_lock(session, name, files).await?;
    let named = existing.selected(&options.services);
    if !options.services.is_empty() && named.is_disjoint(&existing.graph.services()) {
        session.reporter.note(&format!("{} has none of these services", existing.project.title()));
        return Ok(());
    }
    for unknown in existing.unknown_services(&options.services) {
        // The name may be why the files were not used. Without them, the volumes of all services would go.
        if options.removes_volumes && existing.files.is_none() {
            return Err(ClientError::new(format!("no such service: {unknown}"))
                .hint("if the compose files define it, specify them with -f"));
        }
        session.reporter.warning(&format!("the project has no container for the service {unknown}"));
    }
    let mut services = existing.graph.with_dependents(named, |_| true);
    if options.removes_orphans {
        services.extend(orphans(&existing));
    }
    let is_here =
        existing.found.as_ref().is_none_or(|found| cluster_search::is_on_this_machine(&found.cluster.target));
    let mut unwanted = BTreeSet::new();
    if is_here {
        let present = existing.engine.resources().await?;
        if !options.removes_volumes {
            note_returning_volumes(&existing, &services, &present);
        }
        unwanted = resources_to_remove(&existing, present, options).await?;
    }
    if existing.known_containers.is_empty()
        && existing.status.is_none()
        && unwanted.is_empty()
        && existing.files.is_none()
    {
        session
            .reporter
            .warning(&format!("No resource found to remove for project {:?}.", existing.project.title()));
    }
    if options.services.is_empty()
        && !session.is_dry_run
        && let Some(found) = &existing.found
    {
        let target = &found.cluster.target;
        let name = existing.project.name.as_deref();
        if found.cluster.own.is_some() {
            Box::pin(faults::heal_before_removal(target, name)).await;
        } else if let Some(name) = name {
            Box::pin(faults::heal_own_before_removal(target, name)).await;
        }
    }
    Box::pin(remove_containers(&existing, &services, options)).await?;
    let lock = existing.lock.take();
    let ending = async {
        if session.is_dry_run {
            Ok(())
        } else {
            Box::pin(end_cluster(&existing, lock, options.removes_volumes)).await
        }
    };
    let (removed, ended) = tokio::join!(resources::remove(session, &existing.engine, &unwanted), ending);
    removed.and(ended)
}

/// The services that exist although the files do not have them.
fn orphans(existing: &ExistingProject<'_>) -> BTreeSet<String> {
    let Some(files) = &existing.files else { return BTreeSet::new() };
    let in_cluster =
        existing.status.iter().flat_map(|status| &status.services).filter(|(_, service)| !service.is_one_off);
    let names = in_cluster
        .map(|(name, _)| name)
        .chain(existing.known_containers.iter().map(|container| &container.service));
    names
        .filter(|name| !files.services.contains_key(*name) && !files.disabled_services.contains_key(*name))
        .cloned()
        .collect()
}

/// Has the cluster delete the services, and then removes those of their containers that it does not own.
async fn remove_containers(
    existing: &ExistingProject<'_>,
    services: &BTreeSet<String>,
    options: &RemoveOptions,
) -> Result<()> {
    let timeout = options.stop_timeout_seconds;
    let removes_one_offs = options.removes_orphans;
    let is_meant = |container: &ServiceContainer| {
        let is_selected = services.contains(&container.service);
        if !container.is_one_off {
            return is_selected;
        }
        removes_one_offs && (options.services.is_empty() || is_selected || !container.is_running())
    };
    let mut names = services.clone();
    names.extend(
        existing
            .containers
            .iter()
            .filter(|container| container.is_one_off && is_meant(container))
            .map(|container| container.name.clone()),
    );
    let mut volumes = defined(existing).volumes;
    if !options.removes_volumes {
        volumes.clear();
    }
    let leftovers = Leftovers {
        one_offs: removes_one_offs && options.services.is_empty(),
        unnamed_volumes: options.removes_volumes,
        volumes: volumes.into_keys().collect(),
        all_volumes: options.removes_volumes && existing.files.is_none(),
    };
    let removal =
        Removal { services: Some(names), leftovers, stop_timeout_seconds: timeout, keeps_definitions: false };
    // The request goes first, so that the cluster has it even if this command is killed.
    existing.carry_out(&ProjectChange::Delete(removal), |_| [STOP, REMOVE].concat()).await?;
    let changes =
        [ContainerChange::Stop(timeout), ContainerChange::Remove { with_volumes: options.removes_volumes }];
    existing
        .through_engine(|container| is_meant(container) && !existing.is_owned(container))
        .end(&changes)
        .await
}

/// The networks and volumes that the files create for the selected services, or with `--all-resources` for any.
fn defined(existing: &ExistingProject<'_>) -> OwnResources {
    let Some(files) = &existing.files else { return OwnResources::default() };
    if !existing.session.has_all_resources {
        return release::resources_of(files, files.services.values());
    }
    let networks = files.networks.iter().filter(|(_, network)| !network.is_external);
    let volumes = files.volumes.iter().filter(|(_, volume)| !volume.is_external);
    OwnResources {
        networks: networks.map(|(key, network)| (network.name.clone(), key.clone())).collect(),
        volumes: volumes.map(|(key, volume)| (volume.name.clone(), key.clone())).collect(),
    }
}

/// Names the anonymous volumes that `mesita up` created and would mount again. With Docker Compose, a service starts with
/// empty ones after `down`.
fn note_returning_volumes(existing: &ExistingProject<'_>, services: &BTreeSet<String>, present: &Resources) {
    let project = existing.project.title();
    for ((kind, name), is_own) in present {
        let is_of_service = |service: &String| is_anonymous_volume_name(name, &project, service);
        if *kind == ResourceKind::Volume && *is_own && services.iter().any(is_of_service) {
            existing.session.reporter.warning(&format!(
                "the anonymous volume {name} is kept, and `mesita up` will mount it again; to start with an \
                 empty one, use `mesita compose up`, or run `docker volume rm {name}`"
            ));
        }
    }
}

/// The networks, volumes and images on this engine that the command removes.
async fn resources_to_remove(
    existing: &ExistingProject<'_>,
    mut present: Resources,
    options: &RemoveOptions,
) -> Result<BTreeSet<(ResourceKind, String)>> {
    let OwnResources { networks, volumes } = defined(existing);
    let has_files = existing.files.is_some();
    present.retain(|(kind, name), is_own| match kind {
        ResourceKind::Network => *is_own && (!has_files || networks.contains_key(name)),
        ResourceKind::Volume if has_files => options.removes_volumes && volumes.contains_key(name),
        ResourceKind::Volume => options.removes_volumes && *is_own,
        ResourceKind::Container | ResourceKind::Image => false,
    });
    let mut unwanted: BTreeSet<(ResourceKind, String)> = present.into_keys().collect();
    let Some(which) = options.images else { return Ok(unwanted) };
    let project = existing.project.title();
    let services = existing.graph.services();
    let built = existing.engine.built_images().await?.into_iter();
    let mut images: Vec<String> = built
        .filter(|(_, service)| options.removes_orphans || services.contains(service))
        .map(|(name, _)| name)
        .collect();
    for (name, service) in existing.files.iter().flat_map(|files| &files.services) {
        if which == RemovedImages::All || service.image.is_none() {
            images.push(image_name(&project, name, service.image.as_deref()));
        }
    }
    if which == RemovedImages::All && !has_files {
        images.extend(
            existing
                .containers
                .iter()
                .filter(|container| !container.is_one_off)
                .filter_map(|container| container.summary.image.clone()),
        );
    }
    for image in images {
        let Some(found) = find_image(&existing.engine.client, &image).await.map_err(ClientError::of)? else {
            continue;
        };
        let tagged = format!("{image}:latest");
        unwanted.insert((
            ResourceKind::Image,
            if found.repo_tags.iter().flatten().any(|tag| *tag == tagged) { tagged } else { image },
        ));
    }
    Ok(unwanted)
}

/// Ends the project's own cluster and removes the project's state, unless services stay.
async fn end_cluster(
    existing: &ExistingProject<'_>,
    lock: Option<ProjectLock>,
    removes_volumes: bool,
) -> Result<()> {
    let project = &existing.project;
    // Without a state directory, this user has started no cluster in the background.
    let Ok(state) = ProjectState::of(project.clone()) else { return Ok(()) };
    if let Some(found) = &existing.found {
        if found.client.status().await?.is_some() {
            return Ok(());
        }
        if let Some(own) = found.cluster.own.as_ref().filter(|own| own.is_background) {
            if !found.client.is_cluster_empty().await? {
                return Ok(());
            }
            if !own.uses(&state.data_dir()) {
                drop(lock);
                // The wait only spares the next command a cluster that is ending. The project is gone either way.
                own.has_ended(OWN_END_TIMEOUT).await;
                return Ok(());
            }
            end_process(own, Shutdown::Graceful).await?;
        } else if state.data_dir().exists() {
            // The user has named another cluster, and the project's own one goes on.
            return DeploymentRecord::remove(project);
        }
    }
    if removes_volumes {
        volume_origin::forget(project);
    }
    state.remove(GeneratedFilesPolicy::Remove)
}
