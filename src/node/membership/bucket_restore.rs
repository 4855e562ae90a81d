//! Creates the data directory of a cluster's first node from a cluster backup in a bucket. All functions block and
//! require a Tokio runtime.

use std::path::Path;
use std::time::Duration;

use mesita_api::archives::ArchiveId;
use mesita_api::transfers::{BackupFile, BackupStore, Bucket, Progress};
use mesita_api::volume_record::{KEY_PREFIX, VolumeRecord};
use mesita_base::clock::SystemClock;
use mesita_base::time::{Clock as _, Timestamp};
use mesita_crypto::secrets::{KEY_FILE, SecretKeys};
use mesita_os::files;
use mesita_registry::core::{Change, Command, Standing, State, TokenEntry};
use mesita_state::{OperationRecord, OperationsUpdate, SealedSecret, SecretChange};
use mesita_transport::{Authority, Token, secret_digest};
use mesita_volumes::cluster_archive::{ClusterFolder, ClusterState};
use mesita_volumes::later_backups;

use super::ARCHIVES;
use super::recovery::{RecoveryError, at, failed, restore_with};
use super::snapshots::Snapshot;

/// How long other machines can join with the token that a restore gives.
const JOIN_TOKEN_LIFETIME: Duration = Duration::from_secs(24 * 3_600);

/// A cluster backup that was read from a bucket.
pub struct StoredCluster {
    folder: ClusterFolder,
    stored: ClusterState,
    snapshot: Snapshot,
}

impl StoredCluster {
    /// Reads the latest cluster backup at a bucket address. `login` is the credentials as `ACCESS_KEY:SECRET_KEY`, and
    /// `keys` is the text of the recovery key.
    ///
    /// # Errors
    /// The object storage rejects the request, the address has no cluster backup or has backups of several clusters,
    /// the key does not match, or the backup is corrupt.
    pub fn read(bucket: Bucket, login: String, keys: String) -> Result<Self, RecoveryError> {
        let (folder, name) = ClusterFolder::find(bucket, login, keys).map_err(failed)?;
        let address =
            format!("{}cluster/{}/{name}", BackupStore::S3(folder.bucket.clone()), folder.cluster_id);
        let stored = folder.get_state(&name).map_err(|error| failed(format!("{address}: {error}")))?;
        let Some(stored) = stored else {
            return Err(failed(format!(
                "the key cannot decrypt {address}; use the key file that `mesita volume backup-key` \
                 created for this cluster"
            )));
        };
        let snapshot =
            Snapshot::decode(&stored.snapshot).map_err(|problem| failed(format!("{address}: {problem}")))?;
        Ok(Self { folder, stored, snapshot })
    }

    /// Returns the backup's snapshot of the cluster state.
    #[must_use]
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Looks in the bucket for volume backups that were made after this cluster backup, and that it therefore does not
    /// list. Returns the name of each such volume with its newest backup, or with the reason why the search failed.
    #[must_use]
    pub fn later_backups(&self) -> Vec<(String, Result<BackupFile, RecoveryError>)> {
        let mut found = Vec::new();
        for (key, text) in self.snapshot.backup.state.service().operations().records() {
            let Some((name, record)) = key.strip_prefix(KEY_PREFIX).zip(VolumeRecord::parse(text)) else {
                continue;
            };
            let mut files = record.backups.into_iter().rev().map(|backup| backup.file);
            let Some(known) = files.find_map(|file| self.relocated(&file)) else { continue };
            let later = later_backups::find(&known, &self.folder.login, &self.folder.keys);
            found.extend(later.map_err(failed).transpose().map(|later| (name.to_owned(), later)));
        }
        found
    }

    /// The address of a backup in the bucket where the state was found, which may be a copy. `None` if the backup is at
    /// another destination.
    fn relocated(&self, file: &BackupFile) -> Option<BackupFile> {
        let old = &self.stored.index.bucket;
        let new = &self.folder.bucket;
        let BackupStore::S3(own) = &file.store else { return None };
        let prefix = if own.prefix == old.prefix { &new.prefix } else { &own.prefix };
        let store =
            BackupStore::S3(Bucket { prefix: prefix.clone(), secret: own.secret.clone(), ..new.clone() });
        let is_in_bucket = (&own.endpoint, &own.bucket) == (&old.endpoint, &old.bucket);
        is_in_bucket.then(|| BackupFile { store, name: file.name.clone() })
    }

    /// Returns the progress of a [`Self::restore`] that is running on another thread. The total is zero unless images
    /// or files are being downloaded.
    #[must_use]
    pub fn progress(&self) -> Progress {
        self.folder.meter.read()
    }

    /// Writes the data directory and returns a join token for masters.
    ///
    /// # Errors
    /// The directory is not empty or cannot be written, or an image is missing or corrupt. Nothing is left behind on
    /// failure.
    pub fn restore(&self, root: &Path, has_images: bool) -> Result<String, RecoveryError> {
        let authority = self
            .snapshot
            .backup
            .state
            .authority()
            .ok_or_else(|| failed("the backup contains no CA, so no node can join this cluster"))?;
        let authority = Authority::from_pem(&authority.certificate, &authority.key).map_err(failed)?;
        let token = Token::generate(authority.digest()).map_err(failed)?;
        restore_with(&self.snapshot, root, &mut |directory, state| {
            files::write_private(directory, KEY_FILE, &self.stored.secret_keys).map_err(at(root))?;
            if has_images {
                self.download_files(&directory.join(ARCHIVES))?;
            }
            let time = SystemClock::new().now().wall;
            let entry = TokenEntry {
                for_masters: true,
                expires: Some(time.after(JOIN_TOKEN_LIFETIME)),
                once: false,
                spent: false,
            };
            let mut changes = vec![
                Change::PutToken { digest: secret_digest(token.secret()).to_vec(), entry },
                self.new_login(&SecretKeys::open(directory).map_err(at(root))?, state, time)?,
                self.new_address(state),
            ];
            // Nodes without a master would count as present, with their volumes, until a timeout.
            let admitted = state.agents().filter(|(_, entry)| entry.standing == Standing::Admitted);
            changes.extend(admitted.map(|(id, _)| Change::MarkUnreachable { agent_id: id.clone() }));
            for change in changes {
                state.apply(Command { time, change });
            }
            Ok(())
        })?;
        Ok(token.reveal())
    }

    fn download_files(&self, directory: &Path) -> Result<(), RecoveryError> {
        let mut files = Vec::new();
        for (id, name) in &self.stored.index.files {
            let archive =
                ArchiveId::parse(id).ok_or_else(|| failed(format!("{id:?} is not a valid archive ID")))?;
            files.push((archive, name));
        }
        let total = files.iter().map(|(archive, _)| archive.size_bytes).sum();
        self.folder.meter.begin("downloading images and files", total);
        for (archive, name) in files {
            self.folder.get_file(archive, name, &directory.join(archive.to_string())).map_err(|error| {
                failed(format!(
                    "{name}: {error}. Use --no-images to restore everything else, then deploy the projects \
                     again"
                ))
            })?;
        }
        Ok(())
    }

    /// Gives the cluster the login of the operator. Its own may be revoked by now, or allow more than a drill should.
    fn new_login(&self, keys: &SecretKeys, state: &State, now: Timestamp) -> Result<Change, RecoveryError> {
        let name = self.stored.index.bucket.secret.clone();
        let key = state.service().secrets().get(&name).and_then(|old| keys.get(&old.key_id));
        let key = key.ok_or_else(|| {
            failed(format!("the cluster backup has no key for secret {name}; specify an earlier backup"))
        })?;
        let sealed = key.seal(&name, self.folder.login.as_bytes()).map_err(failed)?;
        let secret = SealedSecret { name, key_id: key.id(), sealed, changed_ns: now.nanos() };
        Ok(Change::Service(mesita_state::Command::Secrets(SecretChange::Put(secret))))
    }

    /// Lets the cluster look for its backups where the state was found, which may be a copy of the bucket.
    fn new_address(&self, state: &State) -> Change {
        let operations = state.service().operations();
        let records = operations.records().iter().filter(|(key, _)| key.starts_with(KEY_PREFIX)).filter_map(
            |(key, text)| {
                let mut record = VolumeRecord::parse(text)?;
                for backup in &mut record.backups {
                    if let Some(file) = self.relocated(&backup.file) {
                        backup.file = file;
                    }
                }
                Some(OperationRecord { key: key.clone(), value: Some(record.to_stored().to_string()) })
            },
        );
        let update = OperationsUpdate {
            revision: operations.revision(),
            records: records.collect(),
            ..OperationsUpdate::default()
        };
        Change::Service(mesita_state::Command::Operations(Box::new(update)))
    }
}
