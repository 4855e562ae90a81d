//! Lists the files in a backup, and restores single files from it.

use std::path::PathBuf;

use mesita_api::agent_names::machine_name;
use mesita_api::copies::CopyState;
use mesita_api::interfaces::volumes::Connection;
use mesita_api::repositories::{
    CONTENTS_PATH, ContentsAction, ContentsRequest, ExistingFiles, RESTORE_FILES_PATH,
};
use mesita_api::transfers::{BackupFile, BackupStore, TransferRequest, Volume};
use mesita_api::v1::AgentInfo;
use mesita_volumes::contents::{self, Selection};
pub use mesita_volumes::contents::{ListedFile, RestoredFiles};
use mesita_volumes::link;

use super::backup_files::{exchange, failed};
use super::instances::active_agents;
use super::operations::OperationClient;
use super::projects::if_allowed;
use crate::cluster::target::Target;
use crate::{ClientError, Result};

/// One path of one volume in a backup.
pub struct BackupPath<'a> {
    target: &'a Target,
    operations: OperationClient,
    file: BackupFile,
    volume: String,
    path: String,
}

/// The backup that a user means.
pub enum BackupChoice {
    /// The latest backup of the volume's current data.
    Latest,
    /// The backup with this number.
    Number(u64),
    /// A backup that the cluster may have no record of.
    File(BackupFile),
}

impl<'a> BackupPath<'a> {
    /// Finds the volume and the backup.
    ///
    /// # Errors
    /// The path leads out of the volume, the backup does not exist, or the cluster does not respond.
    pub async fn find(target: &'a Target, volume: &str, backup: BackupChoice, path: &str) -> Result<Self> {
        Selection::checked_path(path).map_err(|error| ClientError::usage(error.reason))?;
        let operations = OperationClient::new(target)?;
        let volume = operations.volume_name(volume).await?;
        let mut listed = operations.backups().await?.backups.into_iter();
        let hint = "run `mesita volume backups` to list the backups";
        let file = match backup {
            BackupChoice::File(file) => file,
            BackupChoice::Number(number) => {
                let found = listed.find(|one| one.number == number);
                found.ok_or_else(|| ClientError::new(format!("backup {number} not found")).hint(hint))?.file
            }
            BackupChoice::Latest => {
                let found = listed.rfind(|one| !one.is_of_old_copy && one.volumes.contains(&volume));
                found.ok_or_else(|| ClientError::new(format!("{volume} has no backups")).hint(hint))?.file
            }
        };
        Ok(Self { target, operations, file, volume, path: path.to_owned() })
    }

    /// The full name of the volume.
    #[must_use]
    pub fn volume(&self) -> &str {
        &self.volume
    }

    /// Lists the file at the path, or the contents of the directory there.
    ///
    /// # Errors
    /// The backup lacks the path or cannot be read.
    pub async fn list(&self, is_recursive: bool) -> Result<Vec<ListedFile>> {
        let request = self.read_request(ContentsAction::List { is_recursive }).await?;
        let path = Selection::checked_path(&self.path).map_err(failed)?;
        let connection = self.connect(CONTENTS_PATH, &request).await?;
        link::run(connection, move |link| contents::receive_listing(link, &path)).await.map_err(failed)
    }

    /// Restores the path below a directory on this machine.
    ///
    /// # Errors
    /// The backup lacks the path or cannot be read, or a file cannot be written.
    pub async fn download(&self, directory: PathBuf, existing: ExistingFiles) -> Result<RestoredFiles> {
        let request = self.read_request(ContentsAction::Download).await?;
        let connection = self.connect(CONTENTS_PATH, &request).await?;
        link::run(connection, move |link| contents::receive_files(link, &directory, existing))
            .await
            .map_err(failed)
    }

    /// Restores the path in the current copy of the volume.
    ///
    /// # Errors
    /// As for [`Self::download`]. The volume's node is down, or the volume is being moved or restored.
    pub async fn restore(&self, existing: ExistingFiles) -> Result<RestoredFiles> {
        // The plan of a full restore has the volume's details, and fails while a transfer changes the volume.
        let full = TransferRequest::Restore {
            volume: self.volume.clone(),
            backup: None,
            file: Some(self.file.clone()),
            to: None,
            only: true,
            refuses_other_volume: false,
        };
        let plan = self.operations.begin(&full, true).await?;
        let copies = self.operations.copies().await?.into_iter().filter(|one| one.name == self.volume);
        let current = copies.flat_map(|one| one.copies).find(|copy| copy.state == CopyState::Current);
        let current = current.filter(|copy| copy.machine.agent_id == plan.to.agent_id);
        let (Some(current), Some(volume)) = (current, plan.volumes.into_iter().next()) else {
            return Err(ClientError::new(format!("no running node has the current copy of {}", self.volume))
                .hint("restore the whole volume, or add --target DIR to restore to this machine"));
        };
        let request = ContentsRequest {
            agent_id: current.machine.agent_id,
            file: self.located_file().await?,
            volume: Volume { source: current.stamp, ..volume },
            path: self.path.clone(),
            action: ContentsAction::Restore(existing),
        };
        let connection = self.connect(RESTORE_FILES_PATH, &request).await?;
        link::run(connection, contents::receive_outcome).await.map_err(failed)
    }

    /// A backup on a node is read there, and one in a bucket by the master's node, so the volume's node may be down.
    async fn read_request(&self, action: ContentsAction) -> Result<ContentsRequest> {
        let file = self.located_file().await?;
        let agent_id = match &file.store {
            BackupStore::Node { agent_id, .. } => agent_id.clone(),
            BackupStore::S3(_) => String::new(),
        };
        let volume = Volume { name: self.volume.clone(), ..Volume::default() };
        Ok(ContentsRequest { agent_id, file, volume, path: self.path.clone(), action })
    }

    /// The backup, with the current agent of its node. A node that has been set up again has a new one.
    async fn located_file(&self) -> Result<BackupFile> {
        let BackupStore::Node { node, agent_id, directory } = &self.file.store else {
            return Ok(self.file.clone());
        };
        let agents = if_allowed(active_agents(self.target).await)?.unwrap_or_default();
        let id_of = |agent: &AgentInfo| agent.id.as_ref().map(|id| id.value.clone());
        let recorded = agents.iter().find(|agent| id_of(agent).as_ref() == Some(agent_id));
        let named = || agents.iter().find(|agent| machine_name(agent).eq_ignore_ascii_case(node));
        let store = match recorded.or_else(named).and_then(id_of) {
            Some(agent_id) => {
                BackupStore::Node { node: node.clone(), agent_id, directory: directory.clone() }
            }
            // A drained node is not active, but can still read its backups.
            None if !agent_id.is_empty() => self.file.store.clone(),
            None => {
                let listed = self.operations.backups().await?.backups.into_iter();
                let known = listed.map(|one| one.file.store).rfind(|store| store.is_same(&self.file.store));
                known.ok_or_else(|| {
                    ClientError::new(format!("no active node is named {node}"))
                        .hint("run `mesita cluster status` to list the nodes")
                })?
            }
        };
        Ok(BackupFile { store, name: self.file.name.clone() })
    }

    async fn connect(&self, route: &str, request: &ContentsRequest) -> Result<Connection> {
        let request = serde_json::json!(request).to_string();
        exchange(self.target, route, &[("request", &request)]).await
    }
}
