//! Writes a snapshot in three steps, which the parent module describes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesita_api::repositories::RepositoryReport;
use mesita_api::transfers::DUMP_SUFFIX;
use mesita_api::volume_orders::{DataSize, TransferError};
use rustic_core::repofile::SnapshotFile;
use rustic_core::{BackupOptions, FileType};
use serde::{Deserialize, Serialize};

use super::backend::{Backend, SPOOLED_DATA, SPOOLED_METADATA};
use super::check::{Checker, is_rewritten};
use super::cipher::Cipher;
use super::files::{id_of, list_in, path_of};
use super::index::Index;
use super::lock::{Lock, LockKind};
use super::order;
use super::parent::Indexed;
use super::repository::{Destination, Repository, under_lock};
use super::source::{Source, SourceVolume};
use super::storage::{Directory, Storage as _};
use crate::walk::settled_before;
use crate::{ProgressMeter, Result, failed};

/// A pass that has added less than this leaves little for the time in which the services are stopped.
const SMALL_PASS_BYTES: u64 = 64 << 20;
/// The most passes after the first one. A service may write faster than the link carries.
const MAX_CATCH_UP_PASSES: usize = 3;
/// The host name in snapshots. It is constant, because restic groups snapshots by host, and volumes move.
const HOST_NAME: &str = "mesita";
/// The file in a spool with the [`SpooledSnapshot`].
const SNAPSHOT_FILE: &str = "snapshot.json";

/// The result of [`upload`]. It keeps the repository locked, because no snapshot protects its data from pruning yet.
pub struct Draft {
    archiver: Archiver,
    volumes: Vec<SourceVolume>,
    snapshot: SpooledSnapshot,
    lock: Lock,
}

/// The library's view of the repository.
struct Archiver {
    backend: Arc<Backend>,
    cipher: Cipher,
    indexed: Arc<Indexed>,
}

/// A snapshot that is not in the repository yet.
#[derive(Serialize, Deserialize)]
struct SpooledSnapshot {
    file: SnapshotFile,
    size: DataSize,
}

/// Uploads the files of volumes that may change meanwhile, and then what has changed, until that is little. `volumes`
/// has their names and directories. It creates the repository if necessary.
///
/// # Errors
/// A file cannot be read, or the repository cannot be opened, locked or written.
pub fn upload(
    destination: &Destination,
    volumes: &[(String, PathBuf)],
    tag: &str,
    meter: &ProgressMeter,
) -> Result<Draft> {
    let (repository, lock) = destination.create_or_open(meter)?;
    meter.begin("reading the repository's index", 0);
    let parent = choose_parent(&repository, tag)?;
    let mut first = SnapshotFile { hostname: HOST_NAME.to_owned(), ..SnapshotFile::default() };
    first.program_version = format!("mesita {}", env!("CARGO_PKG_VERSION"));
    first.tags.add(tag.to_owned());
    first.parent = parent.as_ref().map(|parent| parent.id);
    let mut archiver = Archiver::load(&repository)?;
    let mut last: Option<SpooledSnapshot> = None;
    let mut catch_up_passes = 0;
    loop {
        meter.begin(if last.is_none() { "uploading" } else { "uploading changes" }, 0);
        let volumes = volumes.iter().map(|(name, root)| {
            Ok(SourceVolume { name: name.clone(), root: root.clone(), settled_before: settled_before(root)? })
        });
        let volumes = volumes.collect::<Result<Vec<_>>>()?;
        let before = repository.files.written_bytes();
        let snapshot = match &last {
            Some(last) => archiver.pass(&last.file, Some(&last.file), volumes.clone(), None, meter)?,
            None => archiver.pass(&first, parent.as_ref(), volumes.clone(), None, meter)?,
        };
        let added = repository.files.written_bytes() - before;
        if added > 0 {
            // Two indexes would be in memory at once otherwise.
            drop(archiver);
            archiver = Archiver::load(&repository)?;
        }
        if added < SMALL_PASS_BYTES || catch_up_passes == MAX_CATCH_UP_PASSES {
            return Ok(Draft { archiver, volumes, snapshot, lock });
        }
        last = Some(snapshot);
        catch_up_passes += 1;
    }
}

/// Repairs the index, and returns the latest snapshot of the same kind. The library does not store a tree again that its
/// parent has, so a damaged snapshot cannot be the parent. Neither can a rewritten one, whose directories keep their
/// fingerprints even if they have lost files.
fn choose_parent(repository: &Repository, tag: &str) -> Result<Option<SnapshotFile>> {
    let index = Index::load(repository)?;
    index.repair(repository)?;
    if index.has_unindexed_packs {
        repository.findings.raise_suspicion()?;
    }
    let is_suspected = repository.findings.is_suspected()?;
    let mut checker = Checker::new(repository, &index);
    for snapshot in repository.snapshots()?.into_iter().rev() {
        if is_dump(&snapshot) == tag.ends_with(DUMP_SUFFIX)
            && !is_rewritten(&snapshot)
            && (!is_suspected || checker.damage(&snapshot)?.is_none())
        {
            return Ok(Some(snapshot));
        }
    }
    Ok(None)
}

pub(super) fn is_dump(snapshot: &SnapshotFile) -> bool {
    snapshot.tags.iter().any(|tag| tag.ends_with(DUMP_SUFFIX))
}

impl Archiver {
    fn load(repository: &Repository) -> Result<Self> {
        let backend = Backend::new(repository);
        let indexed = backend.run(|| backend.open(&repository.cipher)?.to_indexed_ids())?;
        Ok(Self { backend, cipher: repository.cipher, indexed: Arc::new(indexed) })
    }

    /// Stores the volumes, and returns a snapshot like `earlier` that also counts what `earlier` has added.
    fn pass(
        &self,
        earlier: &SnapshotFile,
        parent: Option<&SnapshotFile>,
        volumes: Vec<SourceVolume>,
        spool: Option<&Path>,
        meter: &ProgressMeter,
    ) -> Result<SpooledSnapshot> {
        let parent_root = parent.map(|parent| parent.tree);
        let parent = self.backend.begin_backup(&self.cipher, parent, spool)?;
        let mut options = BackupOptions::default().no_scan(true);
        options.parent_opts.force = parent.is_none();
        options.parent_opts.parents = parent.iter().map(|id| id.to_hex().as_str().to_owned()).collect();
        // Version 0.12 compares inodes only if it is told to ignore them.
        options.parent_opts.ignore_inode = true;
        let blank = SnapshotFile::default();
        let template = SnapshotFile { time: blank.time, summary: None, ..earlier.clone() };
        let source =
            Source::new(volumes, Arc::clone(&self.indexed), parent_root, template.time.timestamp(), meter)?;
        let mut stored =
            self.backend.run(|| self.indexed.archive(&options, &source, template, &source.paths()))?;
        let size = source.complete(&mut stored)?;
        let mut file = SnapshotFile {
            id: blank.id,
            original: None,
            parent: earlier.parent,
            parents: Vec::new(),
            ..stored
        };
        if let (Some(summary), Some(before)) = (&mut file.summary, &earlier.summary) {
            summary.data_added += before.data_added;
            summary.data_added_packed += before.data_added_packed;
        }
        Ok(SpooledSnapshot { file, size })
    }
}

impl Draft {
    /// The size of the files.
    #[must_use]
    pub fn size(&self) -> DataSize {
        self.snapshot.size
    }

    /// Does what a restart of the node does.
    #[cfg(test)]
    pub(super) fn lose(self) {
        self.lock.release();
    }

    /// The names of the volumes.
    pub(crate) fn volumes(&self) -> impl Iterator<Item = &str> {
        self.volumes.iter().map(|volume| volume.name.as_str())
    }

    /// Completes the snapshot of volumes that no longer change, in the empty directory `spool`.
    ///
    /// # Errors
    /// A file cannot be read, or the spool cannot be written.
    pub fn capture(
        &self,
        volumes: &[(String, PathBuf)],
        spool: &Path,
        meter: &ProgressMeter,
    ) -> Result<DataSize> {
        meter.begin("reading the last changes", 0);
        // Syncing again would prolong the pause, so only what had settled before the upload counts as settled.
        let with_settled_time = |(name, root): &(String, PathBuf)| {
            let uploaded = self.volumes.iter().find(|volume| volume.name == *name && volume.root == *root);
            let settled_before = uploaded.map_or(i64::MIN, |volume| volume.settled_before);
            SourceVolume { name: name.clone(), root: root.clone(), settled_before }
        };
        let volumes = volumes.iter().map(with_settled_time).collect();
        let draft = &self.snapshot.file;
        let snapshot = self.archiver.pass(draft, Some(draft), volumes, Some(spool), meter)?;
        snapshot.write(spool)?;
        Ok(snapshot.size)
    }

    /// Like [`Self::capture`], for files that cannot have changed since the upload.
    pub(crate) fn capture_unchanged(&self, spool: &Path) -> Result<()> {
        self.snapshot.write(spool)
    }
}

impl SpooledSnapshot {
    fn write(&self, spool: &Path) -> Result<()> {
        Directory(spool.to_owned()).write(SNAPSHOT_FILE, serde_json::json!(self).to_string().into())
    }

    fn read(spool: &Path) -> Result<Self> {
        let text = Directory(spool.to_owned()).read(SNAPSHOT_FILE, None)?;
        serde_json::from_slice(&text).map_err(|error| failed("read", &spool.join(SNAPSHOT_FILE), error))
    }
}

/// Uploads a spool and writes its snapshot. Returns the size of the snapshot's files. It can be repeated, and works
/// without the `draft`, which a restart of the node loses.
///
/// # Errors
/// The repository cannot be written, or lacks data that [`upload`] has sent or found there.
pub fn publish(
    destination: &Destination,
    spool: &Path,
    draft: Option<Draft>,
    meter: &ProgressMeter,
    report: &mut RepositoryReport,
) -> Result<DataSize> {
    let earlier_lock = draft.map(|draft| draft.lock);
    let SpooledSnapshot { file: mut snapshot, size } = SpooledSnapshot::read(spool)?;
    let locked = destination.lock(destination.unlock()?, LockKind::Shared, meter)?;
    if let Some(lock) = earlier_lock {
        lock.release();
    }
    under_lock(locked, |repository| {
        meter.begin("uploading the last changes", 0);
        upload_spool(repository, spool)?;
        meter.begin("checking the repository", 0);
        let index = Index::load(repository)?;
        index.repair(repository)?;
        let mut checker = Checker::new(repository, &index);
        let mut snapshots = repository.snapshots()?;
        let damage = checker.damage(&snapshot)?;
        if damage.is_some() || snapshots.iter().any(is_rewritten) || repository.findings.is_suspected()? {
            checker.check_all(&snapshots, report)?;
        }
        if let Some(damage) = damage {
            repository.findings.raise_suspicion()?;
            return Err(TransferError::lasting(format!("{damage}; the next backup will upload it again")));
        }
        if !snapshots
            .iter()
            .any(|known| known.tags.contains_all(&snapshot.tags) && known.tree == snapshot.tree)
        {
            if let Some(last) = snapshots.last() {
                order::place_after(&mut snapshot, last);
            }
            repository.save(FileType::Snapshot, &snapshot)?;
        }
        report.added_bytes = snapshot.summary.as_ref().map(|summary| summary.data_added_packed);
        snapshots.push(snapshot);
        report.tags = Some(snapshots.iter().flat_map(|one| one.tags.iter().cloned()).collect());
        Ok(size)
    })
}

/// Uploads the packs before the index files that name them.
fn upload_spool(repository: &Repository, spool: &Path) -> Result<()> {
    let parts = [
        (SPOOLED_DATA, FileType::Pack, false),
        (SPOOLED_METADATA, FileType::Pack, true),
        (SPOOLED_METADATA, FileType::Index, true),
    ];
    for (name, kind, is_cached) in parts {
        let directory = Directory(spool.join(name));
        for id in list_in(&directory, kind)?.into_keys() {
            let content = directory.read(&path_of(kind, &id), None)?;
            if id_of(&content) != id {
                return Err(TransferError::lasting(format!("a file in {} is corrupt", spool.display())));
            }
            repository.files.meter.advance(content.len() as u64)?;
            repository.files.write(kind, &id, content, is_cached)?;
        }
    }
    Ok(())
}
