//! `mesita compose down`.
//!
//! One request removes the services of the cluster, with their containers, networks and volumes. The command then removes what
//! no cluster owns, and ends the project's own cluster if that runs nothing else. If the command is killed, that cluster still
//! finishes the request, and ends by itself.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Args, ValueEnum};
use mesita_api::projects::{Leftovers, ProjectChange, Removal};
use mesita_client::ClientError;
use mesita_client::services::faults;
use mesita_compose::apps::image_name;
use mesita_docker::engine::find_image;
use mesita_project::containers::{ContainerChange, ResourceKind, ServiceContainer};
use mesita_project::local::project_lock::ProjectLock;
use mesita_project::local::project_state::{DeploymentRecord, ProjectState};
use mesita_project::local::stop::end_process;
use mesita_project::{cluster_search, release, volume_origin};

use super::existing::ExistingProject;
use super::steps::{REMOVE, STOP};
use super::stop::StopTimeout;
use super::{resources, terminal};
use crate::compose::context::{Context, NamedProject};

/// Maximum time to wait for a cluster that has another state directory than this command, and so ends by itself.
const OWN_END_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `down`.
#[derive(Debug, Default, Args)]
pub(in crate::compose) struct Down {
    /// The services [default: all].
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Also remove the volumes of the project, with their data. External ones stay.
    #[arg(short, long, alias = "volume")]
    volumes: bool,
    /// Also remove the containers of one-off tasks, and of services that the files no longer have.
    #[arg(long)]
    remove_orphans: bool,
    /// Also remove images.
    #[arg(long, value_name = "WHICH")]
    rmi: Option<Images>,
    #[command(flatten)]
    timeout: StopTimeout,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Images {
    /// Those that were built for the project.
    Local,
    /// All that its services use.
    All,
}

/// Removes the whole project with its orphans, for `wait --down-project`.
pub(in crate::compose) async fn remove_project(context: &Context) -> Result<(), ClientError> {
    run(Down { remove_orphans: true, ..Down::default() }, context).await
}

pub(super) async fn run(mut arguments: Down, context: &Context) -> Result<(), ClientError> {
    arguments.remove_orphans |= terminal::is_set("COMPOSE_REMOVE_ORPHANS");
    let NamedProject { name, loaded } = context.project_or_name(&arguments.services)?;
    let mut files = loaded.map(|loaded| loaded.project);
    files.iter_mut().for_each(|files| release::select(files, &arguments.services, true));
    let mut existing = ExistingProject::of(context, name, files, true).await?;
    let named = existing.selected(&arguments.services);
    if !arguments.services.is_empty() && named.is_disjoint(&existing.graph.services()) {
        context.printer.note(&format!("{} has none of these services", existing.project.title()));
        return Ok(());
    }
    let mut services = existing.graph.with_dependents(named, |_| true);
    services.extend(orphans(&existing).into_iter().filter(|_| arguments.remove_orphans));
    let is_here =
        existing.found.as_ref().is_none_or(|found| cluster_search::uses_this_engine(&found.cluster.target));
    let doomed = if is_here { doomed_resources(&existing, &arguments).await? } else { BTreeSet::new() };
    if existing.members.is_empty()
        && existing.status.is_none()
        && doomed.is_empty()
        && existing.files.is_none()
    {
        context
            .printer
            .warning(&format!("No resource found to remove for project {:?}.", existing.project.title()));
    }
    let own = existing.found.as_ref().filter(|found| found.cluster.own.is_some());
    if let Some(found) = own.filter(|_| arguments.services.is_empty() && !context.flags.dry_run) {
        Box::pin(faults::heal_agents(&found.cluster.target)).await;
    }
    Box::pin(remove_containers(&existing, &services, &arguments)).await?;
    let lock = existing.lock.take();
    let ending = async {
        if context.flags.dry_run {
            Ok(())
        } else {
            Box::pin(end_cluster(&existing, lock, arguments.volumes)).await
        }
    };
    let (removed, ended) = tokio::join!(resources::remove(context, &existing.engine, &doomed), ending);
    removed.and(ended)
}

/// The services that exist although the files do not have them.
fn orphans(existing: &ExistingProject<'_>) -> BTreeSet<String> {
    let Some(files) = &existing.files else { return BTreeSet::new() };
    let in_cluster =
        existing.status.iter().flat_map(|status| &status.services).filter(|(_, one)| !one.is_one_off);
    let names = in_cluster.map(|(name, _)| name).chain(existing.members.iter().map(|member| &member.service));
    names
        .filter(|name| !files.services.contains_key(*name) && !files.disabled_services.contains_key(*name))
        .cloned()
        .collect()
}

async fn remove_containers(
    existing: &ExistingProject<'_>,
    services: &BTreeSet<String>,
    arguments: &Down,
) -> Result<(), ClientError> {
    let (timeout, has_one_offs) = (arguments.timeout.seconds(), arguments.remove_orphans);
    let is_meant = |one: &ServiceContainer| match one.is_one_off {
        true => {
            has_one_offs
                && (arguments.services.is_empty() || services.contains(&one.service) || !one.is_running())
        }
        false => services.contains(&one.service),
    };
    let mut names = services.clone();
    names.extend(
        existing.containers.iter().filter(|one| one.is_one_off && is_meant(one)).map(|one| one.name.clone()),
    );
    let leftovers = Leftovers {
        one_offs: has_one_offs && arguments.services.is_empty(),
        unnamed_volumes: arguments.volumes,
        volumes: defined(existing).1.into_iter().filter(|_| arguments.volumes).collect(),
        all_volumes: arguments.volumes && existing.files.is_none(),
    };
    let removal =
        Removal { services: Some(names), leftovers, stop_timeout_seconds: timeout, keeps_definitions: false };
    // The request goes first, so that the cluster has it even if this command is killed.
    if let Some(mut follower) = existing.send(&ProjectChange::Delete(removal)).await? {
        existing.expect(&mut follower, |_, _| [STOP, REMOVE].concat());
        follower.finish().await?;
    }
    let changes =
        [ContainerChange::Stop(timeout), ContainerChange::Remove { with_volumes: arguments.volumes }];
    existing.through_engine(|one| is_meant(one) && !existing.is_owned(one)).end(&changes).await
}

/// The names of the networks and of the volumes that the files create for the selected services.
fn defined(existing: &ExistingProject<'_>) -> (BTreeSet<String>, BTreeSet<String>) {
    let Some(files) = &existing.files else { return Default::default() };
    if existing.context.flags.all_resources {
        let networks = files.networks.values().filter(|one| !one.is_external).map(|one| one.name.clone());
        let volumes = files.volumes.values().filter(|one| !one.is_external).map(|one| one.name.clone());
        return (networks.collect(), volumes.collect());
    }
    let (networks, volumes) = release::resources_of(files, files.services.values());
    (networks.into_keys().collect(), volumes.into_keys().collect())
}

/// The networks, volumes and images on this engine that the command removes.
async fn doomed_resources(
    existing: &ExistingProject<'_>,
    arguments: &Down,
) -> Result<BTreeSet<(ResourceKind, String)>, ClientError> {
    let ((networks, volumes), has_files) = (defined(existing), existing.files.is_some());
    let mut present = existing.engine.resources().await?;
    present.retain(|(kind, name), is_own| match kind {
        ResourceKind::Network => *is_own && (!has_files || networks.contains(name)),
        _ => arguments.volumes && if has_files { volumes.contains(name) } else { *is_own },
    });
    let mut doomed: BTreeSet<(ResourceKind, String)> = present.into_keys().collect();
    let Some(which) = arguments.rmi else { return Ok(doomed) };
    let (project, services) = (existing.project.title(), existing.graph.services());
    let built = existing.engine.built_images().await?.into_iter();
    let mut images: Vec<String> = built
        .filter(|(_, service)| arguments.remove_orphans || services.contains(service))
        .map(|(name, _)| name)
        .collect();
    for (name, service) in existing.files.iter().flat_map(|files| &files.services) {
        if which == Images::All || service.image.is_none() {
            images.push(image_name(&project, name, service.image.as_deref()));
        }
    }
    if which == Images::All && !has_files {
        images.extend(
            existing
                .containers
                .iter()
                .filter(|one| !one.is_one_off)
                .filter_map(|one| one.summary.image.clone()),
        );
    }
    for image in images {
        let Some(found) = find_image(&existing.engine.client, &image).await.map_err(ClientError::new)? else {
            continue;
        };
        let tagged = format!("{image}:latest");
        doomed.insert((
            ResourceKind::Image,
            if found.repo_tags.iter().flatten().any(|tag| *tag == tagged) { tagged } else { image },
        ));
    }
    Ok(doomed)
}

/// Ends the project's own cluster and removes the project's state, unless services stay.
async fn end_cluster(
    existing: &ExistingProject<'_>,
    lock: Option<ProjectLock>,
    has_volumes: bool,
) -> Result<(), ClientError> {
    let project = &existing.project;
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
                own.has_ended(OWN_END_TIMEOUT).await;
                return Ok(());
            }
            end_process(own, true).await?;
        } else if state.data_dir().exists() {
            // The user has named another cluster, and the project's own one goes on.
            return DeploymentRecord::remove(project);
        }
    }
    if has_volumes {
        volume_origin::forget(project);
    }
    state.remove(false)
}
