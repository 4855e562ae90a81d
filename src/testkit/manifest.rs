//! The files of a checkpoint: an archive of the volumes, and a [`Manifest`] of the services. Does not access the
//! cluster or Docker.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mesita_api::projects::ProjectStatus;
use mesita_definitions::AppSpec;
use mesita_os::files::{remove, sync_directory, write_private};
use serde::{Deserialize, Serialize};

use super::error::ProjectError;
use super::health::has_completed;
use super::volume_archive::DataVolume;

/// The file with the [`Manifest`]. A checkpoint without it is incomplete.
pub(super) const MANIFEST_FILE: &str = "checkpoint.json";
/// The file with the content of the volumes.
pub(super) const ARCHIVE_FILE: &str = "volumes.tar";
/// The manifest until [`Manifest::commit`] renames it, so that a failure keeps an earlier checkpoint.
const NEW_MANIFEST_FILE: &str = "checkpoint.json.new";
/// The same for the archive.
pub(super) const NEW_ARCHIVE_FILE: &str = "volumes.tar.new";

/// Numbers of containers, by the names of their services.
pub(super) type Scales = BTreeMap<String, u32>;

/// What a checkpoint knows besides the content of the volumes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Manifest {
    project: String,
    pub(super) volumes: Vec<DataVolume>,
    /// The services that were neither stopped nor completed.
    pub(super) scales: Scales,
    /// The services that had completed.
    pub(super) completed: BTreeSet<String>,
    /// The services that completed ones have waited for, such as the database of a migration.
    #[serde(default)]
    prerequisites: BTreeSet<String>,
    /// The length of the archive. Checkpoints of 0.2.0 do not have it.
    #[serde(default)]
    archive_bytes: Option<u64>,
    /// The extended attributes and ACLs in the volumes, in Base64. Checkpoints of 0.3.0 do not have them.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    attributes: String,
}

impl Manifest {
    /// Describes a running project. `apps` has the cluster's definitions by their ids. Only they tell what a completed service
    /// depends on, because a restore removes its container.
    pub(super) fn new(
        status: &ProjectStatus,
        apps: &BTreeMap<String, AppSpec>,
        volumes: Vec<DataVolume>,
    ) -> Self {
        let mut manifest = Self { project: status.name.clone(), volumes, ..Self::default() };
        let mut unvisited = Vec::new();
        for (name, service) in &status.services {
            if service.is_one_off || service.is_stopped {
                continue;
            }
            if has_completed(service) {
                manifest.completed.insert(name.clone());
                unvisited.push(&service.app_id);
            } else {
                manifest.scales.insert(name.clone(), service.scale);
            }
        }
        let mut needed = BTreeSet::new();
        while let Some(id) = unvisited.pop() {
            // An optional dependency need not exist.
            if needed.insert(id)
                && let Some(app) = apps.get(id)
            {
                unvisited.extend(app.depends_on.iter().map(|dependency| &dependency.app_id));
            }
        }
        for name in manifest.scales.keys() {
            if needed.contains(&status.services[name].app_id) {
                manifest.prerequisites.insert(name.clone());
            }
        }
        manifest
    }

    /// Reads the manifest of a checkpoint, and checks that it belongs to the project and fits the archive.
    pub(super) fn read(directory: &Path, project: &str) -> Result<Self, ProjectError> {
        let path = directory.join(MANIFEST_FILE);
        let unreadable = ProjectError::of_file(&path);
        if !path.try_exists().map_err(&unreadable)? {
            return Err(ProjectError::Invalid(format!("there is no checkpoint in {}", directory.display())));
        }
        let text = fs::read(&path).map_err(&unreadable)?;
        let manifest: Self = serde_json::from_slice(&text).map_err(|error| unreadable(error.into()))?;
        if manifest.project != project {
            return Err(ProjectError::Invalid(format!(
                "the checkpoint belongs to project {}",
                manifest.project
            )));
        }
        let archive = directory.join(ARCHIVE_FILE);
        let length = fs::metadata(&archive).map_err(ProjectError::of_file(&archive))?.len();
        if let Some(saved) = manifest.archive_bytes
            && saved != length
        {
            return Err(ProjectError::Invalid(format!(
                "nothing was changed, because {} is {length} bytes long instead of {saved}; save the \
                 checkpoint again",
                archive.display()
            )));
        }
        Ok(manifest)
    }

    pub(super) fn set_attributes(&mut self, attributes: &[u8]) {
        self.attributes = STANDARD.encode(attributes);
    }

    pub(super) fn attributes(&self) -> Result<Vec<u8>, ProjectError> {
        STANDARD.decode(&self.attributes).map_err(|error| {
            ProjectError::Invalid(format!(
                "nothing was changed, because {MANIFEST_FILE} is damaged: {error}; save the checkpoint again"
            ))
        })
    }

    /// Replaces the checkpoint in `directory` by this manifest and [`NEW_ARCHIVE_FILE`].
    pub(super) fn commit(mut self, directory: &Path) -> io::Result<()> {
        // The steps that a full disk can fail come before the earlier checkpoint goes.
        let archive = File::open(directory.join(NEW_ARCHIVE_FILE))?;
        archive.sync_all()?;
        self.archive_bytes = Some(archive.metadata()?.len());
        write_private(directory, NEW_MANIFEST_FILE, &serde_json::to_vec(&self)?)?;
        // The earlier manifest must never describe the new archive.
        remove(&directory.join(MANIFEST_FILE))?;
        fs::rename(directory.join(NEW_ARCHIVE_FILE), directory.join(ARCHIVE_FILE))?;
        fs::rename(directory.join(NEW_MANIFEST_FILE), directory.join(MANIFEST_FILE))?;
        sync_directory(directory)
    }

    /// The services to start, stage by stage. Each stage must be healthy before the next, and the last one has all services.
    ///
    /// The cluster starts the client of a completed migration at once. So the database of that migration needs an earlier stage.
    pub(super) fn start_stages(&self) -> Vec<Scales> {
        let mut first = self.scales.clone();
        first.retain(|name, _| self.prerequisites.contains(name));
        if first.is_empty() { vec![self.scales.clone()] } else { vec![first, self.scales.clone()] }
    }
}

#[cfg(test)]
mod tests {
    use mesita_api::projects::{ServiceStatus, TaskStatus};
    use mesita_compose::apps;
    use tempfile::TempDir;

    use super::super::options::project_of;
    use super::*;

    const MANIFEST_OF_0_2_0: &str = r#"{"project":"shop","volumes":[{"name":"shop_data","labels":{"mesita/project":"shop"}}],"scales":{"db":1,"web":2},"completed":["migrate"]}"#;

    /// A checkpoint of 0.2.0, and the archive of the next one.
    fn old_checkpoint() -> TempDir {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("checkpoint.json"), MANIFEST_OF_0_2_0).unwrap();
        fs::write(folder.path().join("volumes.tar"), "old").unwrap();
        fs::write(folder.path().join(NEW_ARCHIVE_FILE), "newer").unwrap();
        folder
    }

    #[test]
    fn a_checkpoint_of_0_2_0_is_read_and_starts_in_one_stage() {
        let manifest = Manifest::read(old_checkpoint().path(), "shop").unwrap();
        assert_eq!(manifest.start_stages(), [Scales::from([("db".into(), 1), ("web".into(), 2)])]);
        assert_eq!(Vec::from_iter(&manifest.completed), ["migrate"]);
        assert_eq!(manifest.volumes[0].name, "shop_data");
        assert_eq!(manifest.attributes().unwrap(), b"");
    }

    #[test]
    fn attributes_are_stored_with_the_manifest_and_damage_is_reported() {
        let folder = old_checkpoint();
        let mut manifest = Manifest::read(folder.path(), "shop").unwrap();
        manifest.set_attributes(b"\0\xff");
        manifest.commit(folder.path()).unwrap();
        let mut manifest = Manifest::read(folder.path(), "shop").unwrap();
        assert_eq!(manifest.attributes().unwrap(), b"\0\xff");
        manifest.attributes.push('!');
        assert!(manifest.attributes().unwrap_err().to_string().contains("checkpoint.json is damaged"));
    }

    #[test]
    fn a_manifest_that_cannot_be_written_keeps_the_earlier_checkpoint() {
        let folder = old_checkpoint();
        fs::create_dir(folder.path().join(NEW_MANIFEST_FILE)).unwrap();
        Manifest::default().commit(folder.path()).unwrap_err();
        Manifest::read(folder.path(), "shop").unwrap();
        assert_eq!(fs::read(folder.path().join(ARCHIVE_FILE)).unwrap(), b"old");
    }

    #[test]
    fn a_foreign_cut_damaged_or_missing_checkpoint_is_refused() {
        let folder = old_checkpoint();
        let folder = folder.path();
        Manifest::read(folder, "shop").unwrap().commit(folder).unwrap();
        assert_eq!(fs::read_dir(folder).unwrap().count(), 2);
        let problem = |project| Manifest::read(folder, project).unwrap_err().to_string();
        assert_eq!(problem("blog"), "the checkpoint belongs to project shop");
        fs::write(folder.join(ARCHIVE_FILE), "ne").unwrap();
        assert!(problem("shop").contains("is 2 bytes long instead of 5"));
        fs::remove_file(folder.join(ARCHIVE_FILE)).unwrap();
        assert!(problem("shop").contains("volumes.tar: No such file"));
        fs::write(folder.join(MANIFEST_FILE), "{").unwrap();
        assert!(problem("shop").contains("checkpoint.json: EOF"));
        fs::remove_file(folder.join(MANIFEST_FILE)).unwrap();
        assert!(problem("shop").starts_with("there is no checkpoint"));
    }

    #[test]
    fn what_a_migration_without_a_container_has_waited_for_starts_first() {
        let project = project_of(
            "services:
               disk: {image: a}
               stopped: {image: a}
               Main_DB: {image: a, depends_on: [disk]}
               migrate: {image: a, depends_on: [Main_DB, stopped]}
               web: {image: a, depends_on: [migrate]}",
        );
        let mut status = ProjectStatus::default();
        let mut specs = BTreeMap::new();
        for app in apps::apps(&project, &BTreeMap::new(), &apps::Options::default()).unwrap().apps {
            let name = app.labels[mesita_api::task_labels::SERVICE].clone();
            let mut service =
                ServiceStatus { app_id: app.id.clone(), is_stopped: name == "stopped", ..Default::default() };
            if name == "migrate" {
                service.tasks.push(TaskStatus { exit_code: Some(0), ..TaskStatus::default() });
            }
            status.services.insert(name, service);
            specs.insert(app.id.clone(), AppSpec::new(app));
        }
        let stages = Manifest::new(&status, &specs, Vec::new()).start_stages();
        assert_eq!(Vec::from_iter(stages[0].keys()), ["Main_DB", "disk"]);
        assert_eq!(Vec::from_iter(stages[1].keys()), ["Main_DB", "disk", "web"]);
    }
}
