//! Records on disk which process owns a test's project, and removes all resources of such a project.
//!
//! The record is written before anything is created in Docker, and is removed last. The next run can therefore find
//! what a killed process left behind, even after a reboot.

use std::collections::{BTreeSet, HashMap};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bollard::query_parameters::{ListNetworksOptionsBuilder, ListVolumesOptionsBuilder};
use mesita_agent::containerizer::Leftovers;
use mesita_api::kept_container::compose_labels;
use mesita_api::task_labels::PROJECT;
use mesita_client::local::clusters::state_directory;
use mesita_client::local::project::Project;
use mesita_client::local::record::EngineChoice;
use mesita_docker::containerizer::{Reaper, remove_network};
use mesita_node::reap_directories;
use mesita_os::files::{passable_directory, private_directory, private_options, write_private};
use mesita_os::owner::{self, Owner};
use mesita_project::containers::{ProjectContainers, engine_error};
use mesita_project::generated_files::GeneratedFiles;
use mesita_project::volumes::remove_from_engine;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::error::ProjectError;
use super::remote::remove_containers;
use super::{ci_container, volume_archive};

/// The file with the [`ProjectRecord`], in the directory of a project.
const RECORD_FILE: &str = "project.json";
/// How long the network of a project may stay in use after its containers have been removed.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval between attempts to remove it.
const NETWORK_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// What is needed to remove the project of a test.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ProjectRecord {
    /// The name of the project.
    pub(super) name: String,
    /// The folder of its compose file.
    folder: PathBuf,
    /// The address of its engine.
    engine: String,
    /// The data directory of its cluster.
    data_dir: PathBuf,
    /// The built images that it uses.
    images: BTreeSet<String>,
    /// The directory with this record and with the checkpoints.
    #[serde(skip)]
    pub(super) directory: PathBuf,
}

impl ProjectRecord {
    /// Records that this process owns a project.
    pub(super) fn create(
        name: &str,
        folder: &Path,
        data_dir: &Path,
        images: BTreeSet<String>,
    ) -> Result<Self, ProjectError> {
        let directory = root()?.join(name);
        let engine = EngineChoice::current().address;
        let name = name.to_owned();
        let folder = folder.to_owned();
        let data_dir = data_dir.to_owned();
        let record = Self { name, folder, engine, data_dir, images, directory };
        let write = || {
            private_directory(&record.directory)?;
            owner::write(&record.directory, false)?;
            write_private(&record.directory, RECORD_FILE, &serde_json::to_vec(&record)?)
        };
        write().map_err(ProjectError::of_file(&record.directory))?;
        Ok(record)
    }

    /// The record of a project that another process owns.
    pub(super) fn find(name: &str) -> Result<Self, ProjectError> {
        let missing =
            || ProjectError::Invalid(format!("project {name} does not belong to any of this user's tests"));
        Self::read(root()?.join(name))?.ok_or_else(missing)
    }

    /// `None` while another process creates or removes the record, and for the lock file beside the directories.
    fn read(directory: PathBuf) -> Result<Option<Self>, ProjectError> {
        let path = directory.join(RECORD_FILE);
        let unreadable = ProjectError::of_file(&path);
        let text = match fs::read(&path) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            text => text.map_err(&unreadable)?,
        };
        let record = serde_json::from_slice(&text).map_err(|error| unreadable(error.into()))?;
        Ok(Some(Self { directory, ..record }))
    }

    /// Holds the secrets and configs that are written for the project.
    pub(super) fn hold_files(&self) -> Option<GeneratedFiles> {
        GeneratedFiles::hold(Project::of_compose(self.name.clone(), &self.folder))
    }

    /// Removes what the engine still has of the project, then its files. No cluster may run the project any more.
    pub(super) async fn remove(&self, engine: &ProjectContainers) -> Result<(), ProjectError> {
        remove_from(engine).await?;
        // The last holder removes the files.
        drop(self.hold_files());
        match fs::remove_dir_all(&self.directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(ProjectError::of_file(&self.directory)(error))
            }
            _ => Ok(()),
        }
    }
}

/// The records of the projects on one engine.
#[derive(Default)]
struct Records {
    readable: Vec<ProjectRecord>,
    /// An error for each other record, whose engine is unknown.
    unreadable: Vec<ProjectError>,
}

impl Records {
    fn of_own_engine() -> Result<Self, ProjectError> {
        Self::read(&root()?, &EngineChoice::current().address)
    }

    fn read(root: &Path, engine: &str) -> Result<Self, ProjectError> {
        let mut records = Self::default();
        for entry in fs::read_dir(root).map_err(ProjectError::of_file(root))? {
            match ProjectRecord::read(entry.map_err(ProjectError::of_file(root))?.path()) {
                Ok(record) => records.readable.extend(record),
                Err(error) => records.unreadable.push(error),
            }
        }
        records.readable.retain(|record| record.engine == engine);
        Ok(records)
    }

    /// Fails if a record is unreadable, because its project may use any image.
    fn into_images(mut self) -> Result<BTreeSet<String>, ProjectError> {
        if let Some(error) = self.unreadable.pop() {
            return Err(error);
        }
        Ok(self.readable.into_iter().flat_map(|record| record.images).collect())
    }
}

/// Removes what the engine has of a project. No cluster may run the project any more.
async fn remove_from(engine: &ProjectContainers) -> Result<(), ProjectError> {
    let client = &engine.client;
    remove_containers(engine, |_| true).await?;
    volume_archive::remove_helpers(engine).await?;
    let labelled = |label: &str| HashMap::from([("label", vec![format!("{label}={}", engine.project)])]);
    let networks = ListNetworksOptionsBuilder::new().filters(&labelled(compose_labels::PROJECT)).build();
    let volumes = ListVolumesOptionsBuilder::new().filters(&labelled(PROJECT)).build();
    let (networks, volumes) =
        tokio::try_join!(client.list_networks(Some(networks)), client.list_volumes(Some(volumes)))
            .map_err(engine_error)?;
    remove_from_engine(&Vec::from_iter(volumes.volumes.into_iter().flatten().map(|one| one.name))).await?;
    for id in networks.into_iter().filter_map(|network| network.id) {
        remove_network_when_unused(engine, &id).await?;
    }
    // This goes last, so that the next test finds what a failure has left.
    remove_from_engine(&[ci_container::marker_name(&engine.project)]).await?;
    Ok(())
}

/// An agent that has just returned from a fault may still be creating or removing a container in the network.
async fn remove_network_when_unused(engine: &ProjectContainers, id: &str) -> Result<(), ProjectError> {
    let deadline = Instant::now() + NETWORK_TIMEOUT;
    while let Err(error) = remove_network(&engine.client, id).await {
        if Instant::now() >= deadline {
            return Err(ProjectError::of_request(error));
        }
        tokio::time::sleep(NETWORK_RETRY_INTERVAL).await;
        remove_containers(engine, |_| true).await?;
    }
    Ok(())
}

/// The directory with the records of this user.
fn root() -> Result<PathBuf, ProjectError> {
    let root = state_directory()?.join("tests");
    passable_directory(&root).map_err(ProjectError::of_file(&root))?;
    Ok(root)
}

/// Waits until no other thread or process of this user builds images for tests. Closing the file releases the lock.
pub(super) async fn lock_builds() -> Result<File, ProjectError> {
    let path = root()?.join("builds.lock");
    let unusable = ProjectError::of_file(&path);
    let locking = tokio::task::spawn_blocking(move || {
        let file = private_options().create(true).write(true).open(path)?;
        file.lock().map(|()| file)
    });
    locking.await.map_err(io::Error::other).flatten().map_err(unusable)
}

/// The number of projects that tests have.
pub(super) fn count() -> Result<usize, ProjectError> {
    Ok(Records::of_own_engine()?.readable.len())
}

/// The built images that the projects of tests use.
pub(super) fn used_images() -> Result<BTreeSet<String>, ProjectError> {
    Records::of_own_engine()?.into_images()
}

/// Removes the projects of processes that were killed, with the temporary directories of their clusters. Returns what stays.
pub(super) async fn remove_abandoned(engine: &ProjectContainers) -> Vec<String> {
    let may_stay =
        |error: ProjectError| format!("the project of a killed test may have been left behind: {error}");
    let records = match Records::of_own_engine() {
        Ok(records) => records,
        Err(error) => return vec![may_stay(error)],
    };
    let mut problems = Vec::from_iter(records.unreadable.into_iter().map(may_stay));
    let here = owner::place();
    for record in records.readable {
        if owner::look(&record.directory, &here) != Owner::Gone {
            continue;
        }
        // Another test that starts at the same time may have removed the project, or may hold the lock to do so.
        let Ok(lock) = File::open(record.directory.join(RECORD_FILE)) else { continue };
        if lock.try_lock().is_err() {
            continue;
        }
        // A temporary cluster may have containers besides those of the project, such as the helpers of faults.
        let is_cluster_gone =
            !record.data_dir.exists() || !reap_directories(Some(&record.data_dir), true).is_empty();
        if is_cluster_gone {
            problems.extend(remove_cluster(&record.data_dir).await);
        }
        let engine = engine.of_project(&record.name);
        if let Err(error) = record.remove(&engine).await {
            problems
                .push(format!("cannot fully remove project {}, whose test was killed: {error}", record.name));
            continue;
        }
        for (path, problem) in reap_directories(Some(&record.data_dir), false) {
            if let Some(problem) = problem {
                problems.push(format!("cannot remove {}: {problem}", path.display()));
            }
        }
    }
    problems.extend(remove_of_ended_containers(engine).await);
    problems
}

/// Removes the projects left behind by killed tests.
///
/// # Errors
/// Returns an error if Docker does not respond, or if something cannot be removed.
pub async fn remove_abandoned_projects() -> Result<(), ProjectError> {
    // Each record names its own project.
    let problems = Box::pin(remove_abandoned(&ProjectContainers::connect("").await?)).await;
    if problems.is_empty() { Ok(()) } else { Err(ProjectError::Request(problems.join("; "))) }
}

/// Removes the projects of tests that have ended together with their containers. Returns what stays.
async fn remove_of_ended_containers(engine: &ProjectContainers) -> Vec<String> {
    let projects = match ci_container::abandoned(&engine.client).await {
        Ok(projects) => projects,
        Err(error) => {
            return vec![format!("the projects of killed CI jobs may have been left behind: {error}")];
        }
    };
    let mut problems = Vec::new();
    for project in projects {
        problems.extend(remove_cluster(&project.data_dir).await);
        let engine = engine.of_project(&project.name);
        if let Err(error) = remove_from(&engine).await {
            problems.push(format!(
                "cannot fully remove project {}, whose test was killed: {error}",
                engine.project
            ));
        }
    }
    problems
}

/// Removes the containers of a cluster that has ended. Returns what stays.
async fn remove_cluster(data_dir: &Path) -> Vec<String> {
    match Reaper::default().reap(&Leftovers::StoppedNode(data_dir.to_owned()), false).await {
        Ok(reaped) => reaped.problems,
        Err(error) => vec![error.to_string()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_record_is_named_hides_no_other_and_keeps_all_images() {
        let root = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            write_private(&root.path().join(name), RECORD_FILE, text.as_bytes()).unwrap()
        };
        write("a", r#"{"name":"a","folder":"/","engine":"own","data_dir":"/","images":["a:1"]}"#);
        write("b", r#"{"name":"b","folder":"/","engine":"other","data_dir":"/","images":["b:1"]}"#);
        fs::write(root.path().join("builds.lock"), "").unwrap();
        fs::create_dir(root.path().join("starting")).unwrap();
        let records = || Records::read(root.path(), "own").unwrap();
        assert_eq!(Vec::from_iter(records().into_images().unwrap()), ["a:1"]);
        write("damaged", "{");
        assert_eq!(records().readable.len(), 1);
        assert!(records().into_images().unwrap_err().to_string().contains("damaged/project.json"));
    }
}
