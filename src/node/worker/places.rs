//! Where the volumes, snapshots and backups of an agent are on this machine.

use std::path::{Path, PathBuf};

use mesita_api::resources::volume_directory;
use mesita_api::transfers::{BackupFile, BackupStore, Volume, is_file_name};
use mesita_api::volume_orders::TransferError;
use mesita_base::id::Role;
use mesita_os::files::{passable_directory, private_directory};
use mesita_volumes::{Place, Result, failed};

use super::Worker;

/// Directories in the work directory of an agent.
const TRANSFERS: &str = "transfers";
const BACKUPS: &str = "backups";

fn checked(name: &str) -> Result<&str> {
    if is_file_name(name) {
        Ok(name)
    } else {
        Err(TransferError::lasting(format!("{name:?} is not the name of a file")))
    }
}

impl Worker {
    /// A private directory in the work directory of an agent.
    fn directory(&self, agent_id: &str, name: &str) -> Result<PathBuf> {
        let directory = self.work_directory(agent_id)?.join(name);
        private_directory(&directory).map_err(|error| failed("create", &directory, error))?;
        Ok(directory)
    }

    fn work_directory(&self, agent_id: &str) -> Result<PathBuf> {
        self.0.node.work_directory(agent_id).ok_or_else(|| TransferError::passing("its agent does not run"))
    }

    /// The directory for temporary files.
    pub(super) fn spool(&self, agent_id: &str) -> Result<PathBuf> {
        self.directory(agent_id, TRANSFERS)
    }

    /// The place of a volume. `None` if the engine has no such volume, unless it `creates` one.
    pub(super) async fn place(
        &self,
        agent_id: &str,
        volume: &Volume,
        creates: bool,
    ) -> Result<Option<Place>> {
        let name = checked(&volume.name)?;
        if let Some(role) = &volume.role {
            let work = self.work_directory(agent_id)?;
            let data = work.join(volume_directory(&Role::new(role), name));
            let of_role = data.parent().unwrap_or(&work);
            passable_directory(of_role).map_err(|error| failed("create", of_role, error))?;
            // The directory of the volumes may be a disk of its own.
            return Ok(Some(Place { workspace: work.join("volumes").join(TRANSFERS).join(name), data }));
        }
        #[cfg(feature = "docker")]
        {
            let engine = &self.0.engine;
            let data = if creates {
                Some(engine.create(name, &volume.labels).await?)
            } else {
                engine.find(name).await?
            };
            // The engine removes the directory above the data together with the volume.
            Ok(data.map(|data| Place { workspace: data.with_file_name("mesita"), data }))
        }
        #[cfg(not(feature = "docker"))]
        Err(TransferError::lasting(format!(
            "a node without the feature `docker` cannot {} {name}",
            if creates { "create" } else { "find" }
        )))
    }

    /// The place of a volume that must exist, or must be created.
    pub(super) async fn needed_place(&self, agent_id: &str, volume: &Volume, creates: bool) -> Result<Place> {
        let name = &volume.name;
        self.place(agent_id, volume, creates).await?.ok_or_else(|| {
            TransferError::lasting(format!(
                "the engine has no volume {name}; `mesita volume rm {name}` lets the cluster forget it"
            ))
        })
    }

    /// Checks that no container runs with a volume of the engine.
    pub(super) async fn check_unused(&self, volume: &Volume) -> Result<()> {
        #[cfg(feature = "docker")]
        if volume.role.is_none() {
            return self.0.engine.check_unused(&volume.name).await;
        }
        let _ = volume;
        Ok(())
    }

    /// The place of the snapshot from which the archive of a backup is written.
    pub(super) fn snapshot(&self, agent_id: &str, volume: &Volume) -> Result<Place> {
        let workspace = self.spool(agent_id)?.join("snapshots").join(checked(&volume.name)?);
        Ok(Place { data: workspace.join("data"), workspace })
    }

    /// The path of an archive that an agent of this node keeps.
    pub(super) fn archive_path(&self, agent_id: &str, file: &BackupFile) -> Result<PathBuf> {
        let directory = match &file.store {
            BackupStore::Node { directory: Some(directory), .. } => Path::new(directory).to_owned(),
            _ => self.directory(agent_id, BACKUPS)?,
        };
        Ok(directory.join(checked(&file.name)?))
    }
}

/// Identifies a directory among those of all machines. Two nodes may share an engine.
pub(super) fn identity(directory: &Path) -> String {
    format!("{} {}", mesita_os::owner::place(), directory.display())
}
