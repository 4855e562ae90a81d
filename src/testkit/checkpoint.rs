//! Saves the volumes of a running project in a directory, and returns the project to that state.
//!
//! The project need not be that of a test, and one process can restore what another one has saved. Its containers must be on
//! the engine of this process. Folders of the host, external volumes and volumes with driver options are left as they are.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::try_join_all;
use mesita_api::docker::is_name;
use mesita_api::projects::{Goal, ProjectChange, ProjectStatus, Selection};
use mesita_client::cluster::target::Target;
use mesita_os::files::{private_directory, remove, write_private};
use mesita_project::containers::{ContainerChange, ProjectContainers, ServiceContainer};
use serde::{Deserialize, Serialize};

use super::error::ProjectError;
use super::faults::heal_project;
use super::health::has_completed;
use super::remote::{RemoteProject, selection};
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
/// It replaces an earlier checkpoint there.
///
/// # Errors
/// The directory cannot be written, or a service does not become healthy in time.
pub async fn save(
    target: &Target,
    project: &str,
    directory: &Path,
    timeout: Duration,
) -> Result<(), ProjectError> {
    let remote = connect(target, project).await?;
    remote.within(timeout, "the checkpoint", save_in(&remote, directory)).await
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
    let restoring =
        async { start(&remote, restore_volumes(&remote, directory, RestoreScope::All).await?).await };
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

pub(super) async fn save_in(remote: &RemoteProject, directory: &Path) -> Result<(), ProjectError> {
    let unwritable = ProjectError::of_file(directory);
    let (status, containers, image) = survey(remote).await?;
    private_directory(directory).map_err(&unwritable)?;
    let mut manifest = Manifest {
        project: remote.name().to_owned(),
        volumes: volume_archive::data_volumes(&remote.engine).await?,
        scales: BTreeMap::new(),
        completed: BTreeSet::new(),
    };
    for (name, service) in status.services.into_iter().filter(|(_, one)| !one.is_one_off && !one.is_stopped) {
        if has_completed(&service) {
            manifest.completed.insert(name);
        } else {
            manifest.scales.insert(name, service.scale);
        }
    }
    // Only a service that can write to a volume has something to save, and so needs its grace period.
    let writes = |container: &&ServiceContainer| {
        let mut mounts = container.summary.mounts.iter().flatten().filter(|mount| mount.rw != Some(false));
        mounts.any(|mount| manifest.volumes.iter().any(|volume| mount.name.as_ref() == Some(&volume.name)))
    };
    let writers: BTreeSet<&String> = containers.iter().filter(writes).map(|one| &one.service).collect();
    let (writers, others) = manifest.scales.keys().cloned().partition(|name| writers.contains(name));
    let saving = async {
        kill(remote, others).await?;
        remote.release(ProjectChange::Stop(selection(writers, Goal::Started))).await?;
        let archive = directory.join(UNFINISHED_FILE);
        volume_archive::save(&remote.engine, &manifest.volumes, &image, &archive).await?;
        remove(&directory.join(MANIFEST_FILE)).map_err(&unwritable)?;
        fs::rename(archive, directory.join(ARCHIVE_FILE)).map_err(&unwritable)?;
        let text = serde_json::to_vec(&manifest).map_err(std::io::Error::other);
        text.and_then(|text| write_private(directory, MANIFEST_FILE, &text)).map_err(&unwritable)
    };
    saving.await.and(start(remote, manifest.scales).await)
}

/// Ends the services and restores the volumes. Returns the services that should start, with their numbers of containers.
pub(super) async fn restore_volumes(
    remote: &RemoteProject,
    directory: &Path,
    scope: RestoreScope,
) -> Result<BTreeMap<String, u32>, ProjectError> {
    let (path, archive) = (directory.join(MANIFEST_FILE), directory.join(ARCHIVE_FILE));
    if !path.exists() {
        return Err(ProjectError::Invalid(format!("there is no checkpoint in {}", directory.display())));
    }
    let read = fs::read(&path).and_then(|text| Ok(serde_json::from_slice::<Manifest>(&text)?));
    let manifest = read.map_err(ProjectError::of_file(&path))?;
    if manifest.project != remote.name() {
        return Err(ProjectError::Invalid(format!("the checkpoint is one of {}", manifest.project)));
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
    let (engine, mut containers) = (&remote.engine, remote.engine.list().await?);
    containers.retain(|container| container.is_one_off || !kept.contains(&container.service));
    let removal = ContainerChange::Remove { with_volumes: true };
    try_join_all(containers.iter().map(|container| engine.change(&container.id, removal))).await?;
    volume_archive::restore(engine, &manifest.volumes, &image, archive).await?;
    Ok(scales)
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
    let (status, containers) = (remote.status().await?, remote.engine.list().await?);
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

async fn start(remote: &RemoteProject, scales: BTreeMap<String, u32>) -> Result<(), ProjectError> {
    remote.release(ProjectChange::Start(selection(scales.into_keys().collect(), Goal::Healthy))).await
}
