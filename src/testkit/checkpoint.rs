//! Saves the volumes of a running project in a directory, and returns the project to that state.
//!
//! The project need not be that of a test, and one process can restore what another one has saved. Its containers must be on
//! the engine of this process. Folders of the host, external volumes and volumes with driver options are not saved (`unsaved`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::try_join_all;
use mesita_api::docker::is_name;
use mesita_api::projects::{Goal, ProjectChange, ProjectStatus, Selection};
use mesita_client::Reporter;
use mesita_client::cluster::target::Target;
use mesita_os::files::{private_directory, remove, write_private};
use mesita_project::containers::{ContainerChange, ProjectContainers, ServiceContainer, ServiceGraph};
use serde::{Deserialize, Serialize};

use super::error::ProjectError;
use super::faults::heal_project;
use super::health::has_completed;
use super::jobs::await_jobs;
use super::remote::{RemoteProject, selection};
use super::unsaved;
use super::volume_archive::{self, DataVolume};

/// The file with the [`Manifest`]. It is written last, so a checkpoint without it is incomplete.
const MANIFEST_FILE: &str = "checkpoint.json";
/// The file with the content of the volumes.
const ARCHIVE_FILE: &str = "volumes.tar";
/// That file while it is written, so that a failure keeps an earlier checkpoint.
const UNFINISHED_FILE: &str = "volumes.tar.new";

/// What a checkpoint knows besides the content of the volumes.
#[derive(Debug, Serialize, Deserialize)]
struct Manifest {
    project: String,
    volumes: Vec<DataVolume>,
    /// The services that were neither stopped nor completed, with their numbers of containers.
    scales: BTreeMap<String, u32>,
    /// The services that had completed.
    completed: BTreeSet<String>,
    /// The services that completed ones have waited for. They start first, because the others no longer wait for them through those.
    #[serde(default)]
    prerequisites: BTreeSet<String>,
    /// The length of the archive. Checkpoints of 0.2.0 do not have it.
    #[serde(default)]
    archive_bytes: Option<u64>,
}

/// How a checkpoint is saved.
pub struct SaveOptions<'a> {
    /// The services whose end it waits for.
    pub jobs: BTreeSet<String>,
    /// The limit for saving the volumes, and again for the start of the services.
    pub timeout: Duration,
    /// Gets the warnings.
    pub reporter: &'a dyn Reporter,
}

/// The services of a project whose volumes were restored.
pub(super) struct RestoredServices {
    /// Those that should run, with their numbers of containers.
    pub(super) scales: BTreeMap<String, u32>,
    /// Those among them that must be healthy before the others start.
    pub(super) prerequisites: BTreeSet<String>,
    /// Those among them that have kept their containers.
    pub(super) kept: BTreeSet<String>,
}

/// The services that get new containers when the volumes are restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RestoreScope {
    All,
    /// Those that mount a volume, are paused, or did not run at the checkpoint.
    OnlyNeeded,
}

/// The directory for the named checkpoints of a project. It lies in the data directory of the cluster, and so ends with that.
/// A command that deletes the project from a cluster that goes on should remove it.
///
/// # Errors
/// The project has no container of a cluster on this machine.
pub async fn directory_of(project: &str) -> Result<PathBuf, ProjectError> {
    let containers = ProjectContainers::connect(project).await?.list().await?;
    let data_dir = containers.iter().find_map(ServiceContainer::data_dir).filter(|path| path.is_dir());
    let missing = || ProjectError::Invalid(format!("no cluster on this machine has containers of {project}"));
    Ok(data_dir.ok_or_else(missing)?.join("checkpoints").join(project))
}

/// The directory for one checkpoint, in the result of [`directory_of`].
///
/// # Errors
/// The name cannot be that of a directory.
pub fn named(checkpoints: &Path, name: &str) -> Result<PathBuf, ProjectError> {
    if !is_name(name) {
        let rule = "use letters, digits, `_`, `.` and `-`, with a letter or digit first";
        return Err(ProjectError::Invalid(format!("{name:?} is not a valid name for a checkpoint: {rule}")));
    }
    Ok(checkpoints.join(name))
}

/// The names of the complete checkpoints in the result of [`directory_of`], sorted.
#[must_use]
pub fn names(checkpoints: &Path) -> Vec<String> {
    let entries = fs::read_dir(checkpoints).into_iter().flatten().flatten();
    let complete = entries.filter(|entry| entry.path().join(MANIFEST_FILE).exists());
    Vec::from_iter(complete.filter_map(|entry| entry.file_name().into_string().ok()).collect::<BTreeSet<_>>())
}

/// Heals the faults, stops the services, saves the volumes in `directory`, and waits until the services are healthy again.
/// It replaces an earlier checkpoint there. After a failure, or when `interrupt` completes, that one stays, and the services
/// start again all the same.
///
/// # Errors
/// The directory cannot be written, the user interrupts, or a service does not become healthy in time.
pub async fn save(
    target: &Target,
    project: &str,
    directory: &Path,
    options: &SaveOptions<'_>,
    interrupt: impl Future<Output = ()>,
) -> Result<(), ProjectError> {
    save_in(&connect(target, project).await?, directory, options, interrupt).await
}

/// Heals the faults, replaces the volumes by those in `directory`, and waits until the services that ran at the checkpoint are
/// healthy in new containers. They keep their present definitions and numbers of containers.
///
/// # Errors
/// The directory has no checkpoint of the project, or a service does not become healthy in time.
pub async fn restore(
    target: &Target,
    project: &str,
    directory: &Path,
    timeout: Duration,
) -> Result<(), ProjectError> {
    let remote = connect(target, project).await?;
    let restoring = async {
        let services = restore_volumes(&remote, directory, RestoreScope::All).await?;
        start(&remote, services.prerequisites, services.scales.into_keys().collect()).await
    };
    remote.within(timeout, "the reset", restoring).await
}

/// Refuses a project with data that a checkpoint would miss, or that a reset would lose.
async fn connect(target: &Target, project: &str) -> Result<RemoteProject, ProjectError> {
    if mesita_images::archives::ClusterArchives::of(target)
        .await?
        .is_some_and(|archives| archives.status.has_several_machines)
    {
        let problem = "checkpoints need a cluster on this machine, and this one has other machines";
        return Err(ProjectError::Invalid(problem.to_owned()));
    }
    let remote = RemoteProject::connect(target, project).await?;
    for container in remote.engine.list().await?.iter().filter(|container| !container.is_one_off) {
        // The engine's own names for volumes are random, so a new container would not find such a volume again.
        let is_random = |name: &String| name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        if container.summary.mounts.iter().flatten().any(|mount| mount.name.as_ref().is_some_and(is_random)) {
            return Err(ProjectError::Invalid(format!(
                "{} has an anonymous volume that Docker Compose created; give it a name in the compose file, or start anew after `mesita compose down`",
                container.name
            )));
        }
    }
    Ok(remote)
}

pub(super) async fn save_in(
    remote: &RemoteProject,
    directory: &Path,
    options: &SaveOptions<'_>,
    interrupt: impl Future<Output = ()>,
) -> Result<(), ProjectError> {
    let mut interrupt = std::pin::pin!(async {
        interrupt.await;
        ProjectError::Request("the checkpoint was interrupted, and has changed nothing".to_owned())
    });
    let preparing = remote.within(options.timeout, "the checkpoint", prepare(remote, options));
    let (manifest, containers, image) = tokio::select! {
        prepared = preparing => prepared?,
        error = &mut interrupt => return Err(error),
    };
    let starting = start(remote, manifest.prerequisites.clone(), manifest.scales.keys().cloned().collect());
    let saving = stop_and_save(remote, directory, manifest, &containers, &image);
    let saved = tokio::select! {
        saved = remote.within(options.timeout, "the checkpoint", saving) => saved,
        error = &mut interrupt => {
            options.reporter.note("starting the services again");
            Err(error)
        }
    };
    let started = remote.within(options.timeout, "the start after the checkpoint", starting).await;
    let Err(error) = saved else { return started };
    let unfinished = directory.join(UNFINISHED_FILE);
    let removed = remove(&unfinished).map_err(ProjectError::of_file(&unfinished));
    for outcome in [started, removed, volume_archive::remove_helpers(&remote.engine).await] {
        if let Err(problem) = outcome {
            options.reporter.error(&problem.into());
        }
    }
    Err(error)
}

/// Waits for the jobs, and warns of the data that will be missing. Returns the manifest, the containers, and an image for the
/// helper container.
async fn prepare(
    remote: &RemoteProject,
    options: &SaveOptions<'_>,
) -> Result<(Manifest, Vec<ServiceContainer>, String), ProjectError> {
    heal_project(&remote.target, remote.name()).await?;
    await_jobs(remote, &options.jobs, options.reporter).await?;
    let (status, containers, image) = survey(remote).await?;
    let mut manifest = Manifest {
        project: remote.name().to_owned(),
        volumes: volume_archive::data_volumes(&remote.engine).await?,
        scales: BTreeMap::new(),
        completed: BTreeSet::new(),
        prerequisites: BTreeSet::new(),
        archive_bytes: None,
    };
    for (name, service) in status.services.into_iter().filter(|(_, one)| !one.is_one_off && !one.is_stopped) {
        if has_completed(&service) {
            manifest.completed.insert(name);
        } else {
            manifest.scales.insert(name, service.scale);
        }
    }
    manifest.prerequisites =
        ServiceGraph::of_containers(&containers).with_dependencies(manifest.completed.clone());
    manifest.prerequisites.retain(|name| manifest.scales.contains_key(name));
    for warning in unsaved::warnings(&remote.engine, &containers, &manifest.volumes).await? {
        options.reporter.warning(&warning);
    }
    Ok((manifest, containers, image))
}

async fn stop_and_save(
    remote: &RemoteProject,
    directory: &Path,
    mut manifest: Manifest,
    containers: &[ServiceContainer],
    image: &str,
) -> Result<(), ProjectError> {
    let unwritable = ProjectError::of_file(directory);
    private_directory(directory).map_err(&unwritable)?;
    // Only a service that can write to a volume has something to save, and so needs its grace period.
    let writes = |container: &&ServiceContainer| {
        let mut mounts = container.summary.mounts.iter().flatten().filter(|mount| mount.rw != Some(false));
        mounts.any(|mount| manifest.volumes.iter().any(|volume| mount.name.as_ref() == Some(&volume.name)))
    };
    let writers: BTreeSet<&String> = containers.iter().filter(writes).map(|one| &one.service).collect();
    let (writers, others) = manifest.scales.keys().cloned().partition(|name| writers.contains(name));
    kill(remote, others).await?;
    remote.release(ProjectChange::Stop(selection(writers, Goal::Started))).await?;
    let archive = directory.join(UNFINISHED_FILE);
    volume_archive::save(&remote.engine, &manifest.volumes, image, &archive).await?;
    manifest.archive_bytes = Some(fs::metadata(&archive).map_err(&unwritable)?.len());
    let text = serde_json::to_vec(&manifest).map_err(ProjectError::of_request)?;
    remove(&directory.join(MANIFEST_FILE)).map_err(&unwritable)?;
    fs::rename(archive, directory.join(ARCHIVE_FILE)).map_err(&unwritable)?;
    write_private(directory, MANIFEST_FILE, &text).map_err(&unwritable)
}

/// Ends the services and restores the volumes.
pub(super) async fn restore_volumes(
    remote: &RemoteProject,
    directory: &Path,
    scope: RestoreScope,
) -> Result<RestoredServices, ProjectError> {
    let path = directory.join(MANIFEST_FILE);
    let archive = directory.join(ARCHIVE_FILE);
    if !path.exists() {
        return Err(ProjectError::Invalid(format!("there is no checkpoint in {}", directory.display())));
    }
    let read = fs::read(&path).and_then(|text| Ok(serde_json::from_slice::<Manifest>(&text)?));
    let manifest = read.map_err(ProjectError::of_file(&path))?;
    if manifest.project != remote.name() {
        return Err(ProjectError::Invalid(format!("the checkpoint is one of {}", manifest.project)));
    }
    let length = fs::metadata(&archive).map_err(ProjectError::of_file(&archive))?.len();
    if let Some(saved) = manifest.archive_bytes.filter(|saved| *saved != length) {
        return Err(ProjectError::Invalid(format!(
            "nothing was changed, because {} has {length} bytes instead of {saved}; save the checkpoint again",
            archive.display()
        )));
    }
    let archive = tokio::fs::File::open(&archive).await.map_err(ProjectError::of_file(&archive))?;
    let (status, containers, image) = survey(remote).await?;
    let kept = match scope {
        RestoreScope::All => BTreeSet::new(),
        RestoreScope::OnlyNeeded => unaffected_services(&manifest, &containers),
    };
    // A completed service stays so, because others depend on that, and because a second run would change the data.
    let services = status.services.into_iter().filter(|(name, _)| !kept.contains(name));
    let ending =
        services.filter(|(name, service)| !(manifest.completed.contains(name) && has_completed(service)));
    let ending: BTreeSet<String> = ending.map(|(name, _)| name).collect();
    let mut scales = manifest.scales;
    scales.extend(manifest.completed.into_iter().filter(|name| ending.contains(name)).map(|name| (name, 1)));
    kill(remote, ending).await?;
    remove_containers(remote, |container| container.is_one_off || !kept.contains(&container.service)).await?;
    volume_archive::restore(&remote.engine, &manifest.volumes, &image, archive).await?;
    Ok(RestoredServices { scales, prerequisites: manifest.prerequisites, kept })
}

/// The services that can go on running while the volumes are replaced.
fn unaffected_services(manifest: &Manifest, containers: &[ServiceContainer]) -> BTreeSet<String> {
    let is_affected = |container: &ServiceContainer| {
        container.state() == "paused"
            || container.summary.mounts.iter().flatten().any(|mount| mount.name.is_some())
    };
    let has_affected = |name: &String| containers.iter().any(|one| one.service == *name && is_affected(one));
    manifest.scales.keys().filter(|name| !has_affected(name)).cloned().collect()
}

/// Heals the faults. Returns the state of the project, its containers, and an image for the helper container.
async fn survey(
    remote: &RemoteProject,
) -> Result<(ProjectStatus, Vec<ServiceContainer>, String), ProjectError> {
    let status = remote.status().await?;
    let containers = remote.engine.list().await?;
    heal_project(&remote.target, remote.name()).await?;
    volume_archive::remove_helpers(&remote.engine).await?;
    let image = containers.iter().find_map(|container| container.summary.image_id.clone());
    let missing = || ProjectError::Invalid(format!("{} has no container on this machine", remote.name()));
    Ok((status, containers, image.ok_or_else(missing)?))
}

/// Stops services without a grace period.
pub(super) async fn kill(remote: &RemoteProject, services: BTreeSet<String>) -> Result<(), ProjectError> {
    let stop = Selection { stop_timeout_seconds: Some(0), ..selection(services.clone(), Goal::Started) };
    let client = remote.client()?;
    let release = client.change(&ProjectChange::Stop(stop)).await?.release;
    remote.engine.kill_all(|container| services.contains(&container.service)).await?;
    remote.conclude(client.verdict(release).await?).await
}

/// Removes containers, all at once.
pub(super) async fn remove_containers(
    remote: &RemoteProject,
    is_meant: impl Fn(&ServiceContainer) -> bool,
) -> Result<(), ProjectError> {
    let containers = remote.engine.list().await?;
    let removal = ContainerChange::Remove { with_volumes: true };
    let meant = containers.iter().filter(|container| is_meant(container));
    try_join_all(meant.map(|container| remote.engine.change(&container.id, removal))).await?;
    Ok(())
}

async fn start(
    remote: &RemoteProject,
    prerequisites: BTreeSet<String>,
    all: BTreeSet<String>,
) -> Result<(), ProjectError> {
    if !prerequisites.is_empty() {
        remote.release(ProjectChange::Start(selection(prerequisites, Goal::Healthy))).await?;
    }
    remote.release(ProjectChange::Start(selection(all, Goal::Healthy))).await
}
