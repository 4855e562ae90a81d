//! Opens a repository, and reads its snapshots.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use mesita_api::transfers::Bucket;
use mesita_api::volume_orders::TransferError;
use rustic_core::repofile::SnapshotFile;
use rustic_core::{FileType, Id};

use super::backend;
use super::check::Findings;
use super::cipher::Cipher;
use super::files::Files;
use super::keys::{CONFIG_FILE, RepositoryKeys, Unlocked};
use super::lock::{Lock, LockKind, Locks};
use super::storage::{Directory, Storage};
use crate::s3::BucketDirectory;
use crate::{ProgressMeter, Result};

/// How a node reaches a repository.
#[derive(Clone)]
pub struct Destination {
    /// The repository's location, for messages.
    pub(crate) name: String,
    pub(crate) storage: Arc<dyn Storage>,
    /// A second way to the same files. Locks must be renewed during a slow upload, and removed after a cancellation.
    pub(crate) lock_storage: Arc<dyn Storage>,
    /// The node's directory for this repository. Its loss only makes the next backup slower.
    pub(crate) local: PathBuf,
    pub(crate) keys: RepositoryKeys,
}

/// An open repository.
pub(super) struct Repository {
    pub(super) name: String,
    pub(super) files: Arc<Files>,
    pub(super) cipher: Cipher,
    /// Encrypted.
    pub(super) config: Bytes,
    pub(super) findings: Findings,
}

impl Destination {
    /// A repository in a directory on this machine. `local` is a directory for the cache.
    #[must_use]
    pub fn in_directory(repository: &Path, local: &Path, keys: RepositoryKeys) -> Self {
        let storage: Arc<dyn Storage> = Arc::new(Directory(repository.to_owned()));
        let name = repository.display().to_string();
        Self { name, lock_storage: Arc::clone(&storage), storage, local: local.to_owned(), keys }
    }

    /// A repository in a bucket, for reading.
    pub(crate) fn in_bucket(
        bucket: &Bucket,
        name: &str,
        login: &str,
        local: &Path,
        keys: RepositoryKeys,
    ) -> Result<Self> {
        let storage: Arc<dyn Storage> =
            Arc::new(BucketDirectory::new(bucket, name, login, &ProgressMeter::default())?);
        Ok(Self {
            name: name.to_owned(),
            lock_storage: Arc::clone(&storage),
            storage,
            local: local.to_owned(),
            keys,
        })
    }

    /// The tags of all snapshots.
    pub(crate) fn tags(&self, meter: &ProgressMeter) -> Result<Vec<String>> {
        let snapshots = self.open_for_reading(&self.local.join("cache"), meter)?.snapshots()?;
        Ok(snapshots.iter().flat_map(|snapshot| snapshot.tags.iter().cloned()).collect())
    }

    pub(super) fn unlock(&self) -> Result<Unlocked> {
        self.keys.unlock(self.storage.as_ref(), &self.name)
    }

    pub(super) fn locks(&self, cipher: Cipher) -> Locks {
        let storage = Arc::clone(&self.lock_storage);
        Locks { repository: self.name.clone(), storage, cipher, records: self.local.join("locks") }
    }

    /// Opens the repository for a backup, and creates it if necessary.
    pub(super) fn create_or_open(&self, meter: &ProgressMeter) -> Result<(Repository, Lock)> {
        let mut unlocked = self.unlock()?;
        self.keys.store_password(self.storage.as_ref(), &unlocked)?;
        if unlocked.config.is_none() {
            let config = backend::new_config(&unlocked.cipher)?;
            self.storage.write(CONFIG_FILE, config.clone())?;
            unlocked.config = Some(config);
        }
        self.lock(unlocked, LockKind::Shared, meter)
    }

    /// Opens an existing repository for changes.
    pub(super) fn lock(
        &self,
        unlocked: Unlocked,
        kind: LockKind,
        meter: &ProgressMeter,
    ) -> Result<(Repository, Lock)> {
        let config = self.existing_config(unlocked.config)?;
        let lock = self.locks(unlocked.cipher).acquire(kind, meter)?;
        let lease = Some(Arc::clone(&lock.lease));
        let files = Files::new(Arc::clone(&self.storage), &self.local.join("cache"), lease, meter);
        Ok((self.repository(files, unlocked.cipher, config), lock))
    }

    /// Opens an existing repository for reading, with an empty cache. A verification must not succeed on files that only
    /// this node has.
    pub(super) fn open_for_reading(&self, cache: &Path, meter: &ProgressMeter) -> Result<Repository> {
        let unlocked = self.unlock()?;
        let config = self.existing_config(unlocked.config)?;
        Ok(self.repository(
            Files::new(Arc::clone(&self.storage), cache, None, meter),
            unlocked.cipher,
            config,
        ))
    }

    fn existing_config(&self, config: Option<Bytes>) -> Result<Bytes> {
        config
            .ok_or_else(|| TransferError::lasting(format!("there is no restic repository at {}", self.name)))
    }

    fn repository(&self, files: Files, cipher: Cipher, config: Bytes) -> Repository {
        let findings = Findings(self.local.join("damage"));
        Repository { name: self.name.clone(), files: Arc::new(files), cipher, config, findings }
    }
}

impl Repository {
    /// The readable snapshots, oldest first.
    pub(super) fn snapshots(&self) -> Result<Vec<SnapshotFile>> {
        let mut all = Vec::new();
        for id in self.files.list(FileType::Snapshot)?.into_keys() {
            let sealed = self.files.read(FileType::Snapshot, &id)?;
            match sealed.and_then(|sealed| self.cipher.open_json::<SnapshotFile>(&sealed)) {
                Some(snapshot) => all.push(SnapshotFile { id: id.into(), ..snapshot }),
                None => tracing::warn!(repository = %self.name, snapshot = %id, "a snapshot file is corrupt"),
            }
        }
        super::order::sort(&mut all);
        Ok(all)
    }

    /// Encrypts and writes an index or snapshot file.
    pub(super) fn save(&self, kind: FileType, content: &impl serde::Serialize) -> Result<Id> {
        let sealed = self.cipher.seal_json(content)?;
        let id = super::files::id_of(&sealed);
        self.files.write(kind, &id, sealed.into(), true)?;
        Ok(id)
    }
}

/// Runs `work`, and then waits until the lock is removed, so that restic can be used as soon as an order has ended.
pub(super) fn under_lock<T>(
    (repository, lock): (Repository, Lock),
    work: impl FnOnce(&Repository) -> Result<T>,
) -> Result<T> {
    let outcome = work(&repository);
    lock.release();
    outcome
}
