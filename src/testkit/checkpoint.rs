//! Saves the volumes of a running project to a directory, and restores the project to that state.
//!
//! The project does not have to belong to a test, and one process can restore what another has saved. Its containers
//! must be on the Docker daemon that this process uses. Bind mounts, external volumes and volumes with driver options
//! are not saved (`unsaved`).
//!
//! [`save`] waits for jobs and records what is running (`prepare`), archives the volumes (`stop_and_save`), and
//! restarts the services. [`restore`] replaces the containers and volumes (`restore_volumes`), and starts the services
//! listed in the manifest.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use mesita_api::docker::is_name;
use mesita_api::projects::{Goal, ProjectChange, ProjectStatus};
use mesita_client::Reporter;
use mesita_client::cluster::target::Target;
use mesita_definitions::AppSpec;
use mesita_docker::engine::is_podman;
use mesita_os::files::{private_directory, remove};
use mesita_project::containers::{ProjectContainers, ServiceContainer};

use super::error::ProjectError;
use super::faults::heal_project;
use super::health::has_completed;
use super::jobs::{await_jobs, failed_job};
use super::manifest::{ARCHIVE_FILE, MANIFEST_FILE, Manifest, NEW_ARCHIVE_FILE, Scales};
use super::remote::{RemoteProject, remove_containers, selection};
use super::unsaved;
use super::volume_archive;

/// Options for saving a checkpoint.
pub struct SaveOptions<'a> {
    /// The services that must finish before the checkpoint is saved.
    pub jobs: BTreeSet<String>,
    /// The timeout for saving the volumes. It applies again to restarting the services.
    pub timeout: Duration,
    /// Receives warnings.
    pub reporter: &'a dyn Reporter,
}

/// The services of a project whose volumes were restored.
pub(super) struct RestoredServices {
    /// Those that should run, as [`Manifest::start_stages`] returns them.
    pub(super) stages: Vec<Scales>,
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

/// Returns the directory for a project's named checkpoints.
///
/// It is inside the cluster's data directory, and is removed along with it. A command that deletes the project but
/// leaves the cluster running should remove this directory.
///
/// # Errors
/// Returns an error if no cluster on this machine has a container for the project.
pub async fn directory_of(project: &str) -> Result<PathBuf, ProjectError> {
    let containers = ProjectContainers::connect(project).await?.list().await?;
    let data_dir = containers.iter().find_map(ServiceContainer::data_dir).filter(|path| path.is_dir());
    let missing =
        || ProjectError::Invalid(format!("no cluster on this machine has containers for project {project}"));
    Ok(data_dir.ok_or_else(missing)?.join("checkpoints").join(project))
}

/// Returns the directory of a single checkpoint, inside the directory returned by [`directory_of`].
///
/// # Errors
/// Returns an error if the name is not valid as a directory name.
pub fn named(checkpoints: &Path, name: &str) -> Result<PathBuf, ProjectError> {
    if !is_name(name) {
        let rule = "use only letters, digits, `_`, `.` and `-`, and start with a letter or digit";
        return Err(ProjectError::Invalid(format!("{name:?} is not a valid checkpoint name: {rule}")));
    }
    Ok(checkpoints.join(name))
}

/// Returns the sorted names of the complete checkpoints in the directory returned by [`directory_of`].
///
/// # Errors
/// Returns an error if the directory exists but cannot be read.
pub fn names(checkpoints: &Path) -> Result<Vec<String>, ProjectError> {
    let unreadable = ProjectError::of_file(checkpoints);
    let entries = match fs::read_dir(checkpoints) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(&unreadable)?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry.map_err(&unreadable)?;
        if entry.path().is_dir() && entry.path().join(MANIFEST_FILE).try_exists().map_err(&unreadable)? {
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    names.sort();
    Ok(names)
}

/// Heals all faults, stops the services, saves the volumes to `directory`, and waits until the services are healthy
/// again.
///
/// An existing checkpoint in `directory` is replaced. If saving fails or `interrupt` completes, the existing checkpoint
/// is kept, and the services are still restarted.
///
/// # Errors
/// Returns an error if a job has failed, the directory cannot be written, the user interrupts, or a service does not
/// become healthy in time.
pub async fn save(
    target: &Target,
    project: &str,
    directory: &Path,
    options: &SaveOptions<'_>,
    interrupt: impl Future<Output = ()>,
) -> Result<(), ProjectError> {
    save_in(&connect(target, project).await?, directory, options, interrupt).await
}

/// Heals all faults, restores the volumes from `directory`, and waits until the services that were running at the
/// checkpoint are healthy in new containers.
///
/// The services keep their current definitions and container counts.
///
/// # Errors
/// Returns an error if the directory does not contain a checkpoint of the project, or if a service does not become
/// healthy in time.
pub async fn restore(
    target: &Target,
    project: &str,
    directory: &Path,
    timeout: Duration,
) -> Result<(), ProjectError> {
    let remote = connect(target, project).await?;
    let restoring = async {
        let services = restore_volumes(&remote, directory, RestoreScope::All).await?;
        start(&remote, services.stages).await
    };
    remote.within(timeout, "the reset to finish", restoring).await
}

/// Refuses a project with data that a checkpoint would miss, or that a reset would lose.
async fn connect(target: &Target, project: &str) -> Result<RemoteProject, ProjectError> {
    if mesita_images::archives::ClusterArchives::of(target)
        .await?
        .is_some_and(|archives| archives.status.has_several_machines)
    {
        let problem =
            "checkpoints require a cluster that runs only on this machine, but this cluster has other hosts";
        return Err(ProjectError::Invalid(problem.to_owned()));
    }
    let remote = RemoteProject::connect(target, project).await?;
    for container in remote.engine.list().await?.iter().filter(|container| !container.is_one_off) {
        // The engine's own names for volumes are random, so a new container would not find such a volume again.
        let is_random = |name: &String| name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        if container.summary.mounts.iter().flatten().any(|mount| mount.name.as_ref().is_some_and(is_random)) {
            return Err(ProjectError::Invalid(format!(
                "{} has an anonymous volume that was created by Docker Compose; give the volume a name in \
                 the Compose file, or run `mesita compose down` and start the project again",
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
    let mut interrupt = std::pin::pin!(interrupt);
    let preparing = remote.within(options.timeout, "the checkpoint to finish", prepare(remote, options));
    let prepared = tokio::select! {
        prepared = preparing => prepared?,
        () = &mut interrupt => {
            return Err(ProjectError::of_request(
                "the checkpoint was interrupted before any service was stopped; faults may have been healed",
            ));
        }
    };
    let starting = start(remote, prepared.manifest.start_stages());
    let saving = stop_and_save(remote, directory, prepared, options.reporter);
    let saved = tokio::select! {
        saved = remote.within(options.timeout, "the checkpoint to finish", saving) => Some(saved),
        () = &mut interrupt => {
            options.reporter.note("restarting the services");
            None
        }
    };
    let started =
        remote.within(options.timeout, "the services to restart after the checkpoint", starting).await;
    let error = match saved {
        Some(Ok(())) => return started,
        Some(Err(error)) => error,
        None => interrupted(&started),
    };
    let unfinished = directory.join(NEW_ARCHIVE_FILE);
    let removed = remove(&unfinished).map_err(ProjectError::of_file(&unfinished));
    for outcome in [started, removed, volume_archive::remove_helpers(&remote.engine).await] {
        if let Err(problem) = outcome {
            options.reporter.error(&problem.into());
        }
    }
    Err(error)
}

/// The error for an interrupt that came when the services had begun to stop. `started` is the outcome of their restart.
fn interrupted(started: &Result<(), ProjectError>) -> ProjectError {
    let services = if started.is_ok() {
        "the services are running again, but may have lost their in-memory state"
    } else {
        "some services are still stopped; run `mesita compose start` to start them"
    };
    ProjectError::Request(format!(
        "the checkpoint was interrupted and nothing was saved; the faults were healed, and {services}"
    ))
}

/// What a checkpoint learns before it stops the services.
struct PreparedSave {
    manifest: Manifest,
    containers: Vec<ServiceContainer>,
    helper_image: String,
}

/// Heals the faults, waits for the jobs, and warns of the data that will be missing.
async fn prepare(remote: &RemoteProject, options: &SaveOptions<'_>) -> Result<PreparedSave, ProjectError> {
    heal_project(&remote.target, remote.name()).await?;
    for job in await_jobs(remote, &options.jobs, options.reporter).await? {
        options.reporter.warning(&format!(
            "the checkpoint interrupts {job} and saves what it has written so far; {job} will run again \
             now and after each restore"
        ));
    }
    let status = remote.status().await?;
    if let Some(job) = failed_job(&status, &options.jobs) {
        let problem = format!(
            "nothing was saved because job {job} failed; start it again, or stop it to save the data as is"
        );
        return Err(remote.failure(problem).await);
    }
    volume_archive::remove_helpers(&remote.engine).await?;
    let containers = remote.engine.list().await?;
    let helper_image = helper_image(remote, &containers)?;
    let volumes = volume_archive::data_volumes(&remote.engine).await?;
    // Podman cannot archive the directory that contains the mounts of a stopped container.
    if !volumes.is_empty() && is_podman().await.map_err(ProjectError::of_request)? {
        let problem =
            "checkpoints of volumes are not supported on Podman; use Docker Engine, which can be rootless";
        return Err(ProjectError::Invalid(problem.to_owned()));
    }
    let manifest = Manifest::new(&status, &deployed_apps(remote, &status).await?, volumes);
    for warning in unsaved::warnings(&remote.engine, &containers, &manifest.volumes).await? {
        options.reporter.warning(&warning);
    }
    Ok(PreparedSave { manifest, containers, helper_image })
}

/// The cluster's definitions of the services, by their ids.
async fn deployed_apps(
    remote: &RemoteProject,
    status: &ProjectStatus,
) -> Result<BTreeMap<String, AppSpec>, ProjectError> {
    let client = remote.client()?;
    let mut apps = BTreeMap::new();
    for service in status.services.values() {
        if !service.is_one_off {
            let document = client.services().definition(&service.app_id).await?;
            apps.insert(
                service.app_id.clone(),
                AppSpec::of_document(&document).map_err(ProjectError::of_request)?,
            );
        }
    }
    Ok(apps)
}

async fn stop_and_save(
    remote: &RemoteProject,
    directory: &Path,
    prepared: PreparedSave,
    reporter: &dyn Reporter,
) -> Result<(), ProjectError> {
    let PreparedSave { mut manifest, containers, helper_image } = prepared;
    let unwritable = ProjectError::of_file(directory);
    private_directory(directory).map_err(&unwritable)?;
    // Only a service that can write to a volume has something to save, and so needs its grace period.
    let writes = |container: &&ServiceContainer| {
        let mut mounts = container.summary.mounts.iter().flatten().filter(|mount| mount.rw != Some(false));
        mounts.any(|mount| manifest.volumes.iter().any(|volume| mount.name.as_ref() == Some(&volume.name)))
    };
    let writers: BTreeSet<&String> = containers.iter().filter(writes).map(|one| &one.service).collect();
    let (writers, others) = manifest.scales.keys().cloned().partition(|name| writers.contains(name));
    remote.kill(others).await?;
    remote.release(ProjectChange::Stop(selection(writers, Goal::Started))).await?;
    let archive = directory.join(NEW_ARCHIVE_FILE);
    volume_archive::save(&remote.engine, &manifest.volumes, &helper_image, &archive).await?;
    if !manifest.volumes.is_empty() {
        match volume_archive::attributes(&remote.engine, &manifest.volumes).read().await {
            Ok(attributes) => manifest.set_attributes(&attributes),
            // Most volumes have none, so the checkpoint is still useful.
            Err(error) => {
                reporter.warning(&format!("the checkpoint omits extended attributes and ACLs: {error}"))
            }
        }
    }
    manifest.commit(directory).map_err(&unwritable)
}

/// Ends the services and restores the volumes.
pub(super) async fn restore_volumes(
    remote: &RemoteProject,
    directory: &Path,
    scope: RestoreScope,
) -> Result<RestoredServices, ProjectError> {
    let mut manifest = Manifest::read(directory, remote.name())?;
    let attributes = manifest.attributes()?;
    let archive = directory.join(ARCHIVE_FILE);
    let archive = tokio::fs::File::open(&archive).await.map_err(ProjectError::of_file(&archive))?;
    let status = remote.status().await?;
    let containers = remote.engine.list().await?;
    let image = helper_image(remote, &containers)?;
    heal_project(&remote.target, remote.name()).await?;
    volume_archive::remove_helpers(&remote.engine).await?;
    let kept = match scope {
        RestoreScope::All => BTreeSet::new(),
        RestoreScope::OnlyNeeded => unaffected_services(&manifest, &containers),
    };
    let mut ending = BTreeSet::new();
    for (name, service) in status.services {
        if manifest.completed.contains(&name) {
            // A completed service stays so, because others depend on that, and because a second run would change the data.
            if has_completed(&service) {
                continue;
            }
            manifest.scales.insert(name.clone(), 1);
        }
        if !kept.contains(&name) {
            ending.insert(name);
        }
    }
    remote.kill(ending).await?;
    remove_containers(&remote.engine, |container| container.is_one_off || !kept.contains(&container.service))
        .await?;
    volume_archive::restore(&remote.engine, &manifest.volumes, &image, archive).await?;
    if !attributes.is_empty() {
        volume_archive::attributes(&remote.engine, &manifest.volumes).set(&attributes).await.map_err(
            |error| ProjectError::Request(format!("cannot restore extended attributes and ACLs: {error}")),
        )?;
    }
    Ok(RestoredServices { stages: manifest.start_stages(), kept })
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

/// An image for the helper container of `volume_archive`. Any image serves that the engine has.
fn helper_image(remote: &RemoteProject, containers: &[ServiceContainer]) -> Result<String, ProjectError> {
    let image = containers.iter().find_map(|container| container.summary.image_id.clone());
    image.ok_or_else(|| {
        ProjectError::Invalid(format!("project {} has no containers on this machine", remote.name()))
    })
}

async fn start(remote: &RemoteProject, stages: Vec<Scales>) -> Result<(), ProjectError> {
    for stage in stages {
        remote.release(ProjectChange::Start(selection(stage.into_keys().collect(), Goal::Healthy))).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupt_says_that_the_services_run_only_if_they_do() {
        assert!(
            interrupted(&Ok(())).to_string().contains("the services are running again, but may have lost")
        );
        assert!(
            interrupted(&Err(ProjectError::Removed)).to_string().contains("some services are still stopped")
        );
    }

    #[test]
    fn a_directory_that_cannot_be_read_is_no_empty_list() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        for (name, file) in [("b", MANIFEST_FILE), ("a", MANIFEST_FILE), ("cut", NEW_ARCHIVE_FILE)] {
            fs::create_dir(at(name)).unwrap();
            fs::write(at(name).join(file), "").unwrap();
        }
        fs::write(at("file"), "").unwrap();
        assert_eq!(names(folder.path()).unwrap(), ["a", "b"]);
        assert!(names(&at("absent")).unwrap().is_empty());
        assert!(matches!(names(&at("file")), Err(ProjectError::File { .. })));
    }
}
