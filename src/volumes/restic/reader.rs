//! Reads the files of a snapshot.
//!
//! A request for each small file would be slow, so the reader collects the next files in a [`Batch`], downloads their
//! chunks in few requests, and then passes the files on in order.

use std::collections::BTreeMap;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;

use bytes::Bytes;
use mesita_api::repositories::{MISSING_SNAPSHOT, damage_error};
use mesita_api::volume_orders::TransferError;
use rustic_core::Id;
use rustic_core::repofile::{BlobType, Node, SnapshotFile, Tree};

use super::backup::is_dump;
use super::check::{Checker, lacks};
use super::files::part_of;
use super::index::{Blob, Index};
use super::lock::{Lock, LockKind};
use super::nodes::entry_of;
use super::repository::{Destination, Repository};
use crate::archive::{DUMP_FORMAT, FORMAT, Manifest};
use crate::contents::{BackupReader, FileSink, Selection, counterparts};
use crate::entry::{Entry, FileKind};
use crate::{ProgressMeter, Result, failed};

/// The subdirectory of a node's directory for a repository in which each reader has its own cache.
pub(crate) const TEMPORARY_CACHES: &str = "readers";
/// The limits of a batch, which bound the memory of a restore.
const BATCH_BYTES: u64 = 32 << 20;
const BATCH_ITEMS: usize = 16_384;
/// Two chunks are downloaded together if at most so many bytes lie between them.
const MAX_GAP_BYTES: u64 = 512 << 10;

/// Reads one snapshot of a repository.
pub(crate) struct SnapshotReader {
    destination: Destination,
    /// `None` for the latest snapshot.
    tag: Option<String>,
    /// What the snapshot lacks, if a read has found something.
    pub(crate) damage: Option<String>,
}

/// The files whose chunks are not downloaded yet.
struct Batch<'a> {
    repository: &'a Repository,
    index: &'a Index,
    sink: &'a mut dyn FileSink,
    items: Vec<Item>,
    bytes: u64,
    /// The path of the last file that the sink has got, and its next offset.
    position: (Vec<u8>, u64),
    damage: &'a mut Option<String>,
}

enum Item {
    /// With the position of its volume.
    Entry(usize, Entry),
    Chunk(Blob),
}

impl SnapshotReader {
    pub(crate) fn new(destination: Destination, tag: Option<&str>) -> Self {
        Self { destination, tag: tag.map(str::to_owned), damage: None }
    }

    fn find(&mut self, repository: &Repository) -> Result<SnapshotFile> {
        let is_wanted =
            |snapshot: &SnapshotFile| self.tag.as_ref().is_none_or(|tag| snapshot.tags.contains(tag));
        if let Some(found) = repository.snapshots()?.into_iter().rfind(is_wanted) {
            return Ok(found);
        }
        self.damage = Some(MISSING_SNAPSHOT.to_owned());
        let tagged = self.tag.as_ref().map(|tag| format!(" with the tag {tag}")).unwrap_or_default();
        Err(TransferError::lasting(format!("the repository {} has no snapshot{tagged}", repository.name)))
    }

    fn read_from(
        &mut self,
        repository: &Repository,
        selection: &Selection,
        sink: &mut dyn FileSink,
        meter: &ProgressMeter,
    ) -> Result<Manifest> {
        let snapshot = self.find(repository)?;
        let index = Index::load(repository)?;
        index.corrupt_files().iter().try_for_each(|id| repository.findings.note_corrupt(id))?;
        if let Some(truncation) = Checker::new(repository, &index).truncation(&snapshot)? {
            return Err(damage_error(self.damage.insert(truncation)));
        }
        let position = (Vec::new(), 0);
        let damage = &mut self.damage;
        let mut batch =
            Batch { repository, index: &index, sink, items: Vec::new(), bytes: 0, position, damage };
        let mut roots = batch.children(&snapshot.tree, &[])?;
        roots.retain(Node::is_dir);
        let manifest = Manifest {
            format: if is_dump(&snapshot) { DUMP_FORMAT } else { FORMAT },
            volumes: roots.iter().map(|root| root.name().to_string_lossy().into_owned()).collect(),
            bytes: snapshot.summary.map_or(0, |summary| summary.total_bytes_processed),
        };
        meter.begin("reading the snapshot", manifest.bytes);
        for (volume, source) in counterparts(&selection.volumes, &manifest.volumes)?.into_iter().enumerate() {
            batch.add_volume(volume, roots[source].clone(), selection)?;
        }
        batch.flush()?;
        Ok(manifest)
    }
}

impl BackupReader for SnapshotReader {
    fn read(
        &mut self,
        selection: &Selection,
        sink: &mut dyn FileSink,
        meter: &ProgressMeter,
    ) -> Result<Manifest> {
        let local = self.destination.local.join(TEMPORARY_CACHES);
        let cache = std::fs::create_dir_all(&local).and_then(|()| tempfile::tempdir_in(&local));
        let cache = cache.map_err(|error| failed("write to", &local, error))?;
        meter.begin("reading the repository's index", 0);
        let repository = self.destination.open_for_reading(cache.path(), meter)?;
        let locks = self.destination.locks(repository.cipher);
        // A restore must also work with read-only credentials, and from a full bucket.
        let lock = locks.acquire(LockKind::Reading, meter);
        let lock =
            lock.inspect_err(|error| tracing::info!(%error, "reading a repository without a lock")).ok();
        let was_pruning = locks.has_exclusive() == Ok(true);
        let mut outcome = self.read_from(&repository, selection, sink, meter);
        if outcome.is_err() && self.damage.is_some() && (was_pruning || locks.has_exclusive() == Ok(true)) {
            self.damage = None;
            outcome = Err(TransferError::passing("the repository is being pruned; try again afterward"));
        }
        if self.damage.is_some() {
            repository.findings.raise_suspicion()?;
        }
        lock.into_iter().for_each(Lock::release);
        outcome
    }
}

impl Batch<'_> {
    /// Adds the selected files of a volume, depth first.
    fn add_volume(&mut self, volume: usize, root: Node, selection: &Selection) -> Result<()> {
        // The first path of each file with several links, by device and inode.
        let mut linked: BTreeMap<(u64, u64), Vec<u8>> = BTreeMap::new();
        let mut pending = vec![(Vec::new(), root)];
        while let Some((path, node)) = pending.pop() {
            let Some(entry) = entry_of(path.clone(), &node) else { continue };
            if selection.has_content && node.is_file() && node.meta.links > 1 {
                let first =
                    linked.entry((node.meta.device_id, node.meta.inode)).or_insert_with(|| path.clone());
                if *first != path {
                    let link = Entry {
                        path,
                        kind: FileKind::HardLink.into(),
                        target: first.clone(),
                        ..Entry::default()
                    };
                    self.add(Item::Entry(volume, link))?;
                    continue;
                }
            }
            self.add(Item::Entry(volume, entry))?;
            for chunk in node.content.iter().flatten().filter(|_| selection.has_content) {
                let blob = self.index.find(BlobType::Data, chunk).copied();
                let blob = blob.ok_or_else(|| self.damaged(&path))?;
                self.add(Item::Chunk(blob))?;
            }
            let Some(subtree) = node.subtree.filter(|_| selection.enters(&path)) else { continue };
            for child in self.children(&subtree, &path)?.into_iter().rev() {
                let separator: &[u8] = if path.is_empty() { b"" } else { b"/" };
                let child_path = [&path, separator, child.name().as_bytes()].concat();
                if selection.includes(&child_path) {
                    pending.push((child_path, child));
                }
            }
        }
        Ok(())
    }

    fn children(&mut self, tree: &Id, path: &[u8]) -> Result<Vec<Node>> {
        match self.index.read_tree::<Tree>(self.repository, tree)? {
            Some(tree) => Ok(tree.nodes),
            None => Err(self.damaged(&[path, b"/"].concat())),
        }
    }

    fn damaged(&mut self, path: &[u8]) -> TransferError {
        damage_error(self.damage.insert(lacks(self.repository, &String::from_utf8_lossy(path))))
    }

    fn add(&mut self, item: Item) -> Result<()> {
        if let Item::Chunk(blob) = &item {
            self.bytes += blob.range().end - blob.range().start;
        }
        self.items.push(item);
        if self.bytes >= BATCH_BYTES || self.items.len() >= BATCH_ITEMS { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<()> {
        let items = std::mem::take(&mut self.items);
        self.bytes = 0;
        let sealed = self.download(&items)?;
        // The holes of a sparse file are many chunks with the same content.
        let mut last: Option<(Id, Vec<u8>)> = None;
        for item in items {
            let blob = match item {
                Item::Chunk(blob) => blob,
                Item::Entry(volume, entry) => {
                    self.repository.files.meter.advance(0)?;
                    self.position = (entry.path.clone(), 0);
                    self.sink.put(volume, entry)?;
                    continue;
                }
            };
            if last.as_ref().is_none_or(|(id, _)| *id != blob.id) {
                let opened =
                    sealed.get(&blob.id).and_then(|sealed| blob.open(&self.repository.cipher, sealed));
                last = opened.map(|content| (blob.id, content));
            }
            let Some((_, content)) = &last else {
                self.repository.findings.note_corrupt(self.index.pack_of(&blob))?;
                return Err(self.damaged(&self.position.0.clone()));
            };
            self.sink.write(self.position.1, content)?;
            self.position.1 += content.len() as u64;
            self.repository.files.meter.advance(content.len() as u64)?;
        }
        Ok(())
    }

    /// Returns the encrypted chunks by their IDs.
    fn download(&self, items: &[Item]) -> Result<BTreeMap<Id, Bytes>> {
        let chunks =
            items.iter().filter_map(|item| if let Item::Chunk(blob) = item { Some(blob) } else { None });
        let mut blobs: Vec<&Blob> = chunks.collect();
        blobs.sort_unstable_by_key(|blob| (blob.pack, blob.range().start));
        blobs.dedup_by_key(|blob| blob.id);
        let is_near = |one: &&Blob, next: &&Blob| {
            one.pack == next.pack && next.range().start <= one.range().end + MAX_GAP_BYTES
        };
        let mut sealed = BTreeMap::new();
        for run in blobs.chunk_by(is_near) {
            let start = run[0].range().start;
            let end = run[run.len() - 1].range().end;
            let content = self.repository.files.read_data(self.index.pack_of(run[0]), start..end)?;
            for blob in run {
                let Range { start: from, end: until } = blob.range();
                // A copy lets the gaps be freed.
                sealed.extend(
                    part_of(&content, from - start..until - start)
                        .map(|part| (blob.id, Bytes::copy_from_slice(part))),
                );
            }
        }
        Ok(sealed)
    }
}
