//! Finds the snapshots whose data is incomplete.
//!
//! Checking all snapshots takes as long as reading all their directory listings, so it happens only while the node
//! suspects damage. [`Findings`] remembers that suspicion between orders.
//!
//! `restic repair snapshots` makes a snapshot consistent by cutting the missing data out of its files. It keeps the
//! snapshot's summary, so a *rewritten* snapshot is damaged if it has fewer files or bytes than its summary says.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use mesita_api::repositories::RepositoryReport;
use rustic_core::repofile::{BlobType, SnapshotFile};
use rustic_core::{FileType, Id};
use serde::Deserialize;

use super::index::Index;
use super::repository::Repository;
use crate::error::exists;
use crate::worker::places::entries;
use crate::{Result, failed, remove_tree};

/// A local directory that exists while the node suspects damage. It has an empty file for each file of the repository
/// that a reader has found corrupt.
pub(super) struct Findings(pub(super) PathBuf);

/// Checks snapshots against an index.
pub(super) struct Checker<'a> {
    repository: &'a Repository,
    index: &'a Index,
    /// The trees below which nothing is missing.
    complete: BTreeSet<Id>,
    /// What is below the trees of rewritten snapshots.
    totals: BTreeMap<Id, TreeTotal>,
}

/// The number of entries other than directories, and the sum of their lengths.
#[derive(Clone, Copy, Default)]
struct TreeTotal {
    files: u64,
    bytes: u64,
}

/// The parts of a tree that refer to other blobs.
#[derive(Deserialize)]
struct References {
    nodes: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    content: Option<Vec<Id>>,
    subtree: Option<Id>,
    #[serde(default)]
    size: u64,
}

/// Whether another program has written this snapshot in place of one of mesita's.
pub(super) fn is_rewritten(snapshot: &SnapshotFile) -> bool {
    snapshot.original.is_some()
}

impl Findings {
    pub(super) fn is_suspected(&self) -> Result<bool> {
        exists(&self.0)
    }

    pub(super) fn raise_suspicion(&self) -> Result<()> {
        std::fs::create_dir_all(&self.0).map_err(|error| failed("create", &self.0, error))
    }

    pub(super) fn note_corrupt(&self, file: &Id) -> Result<()> {
        self.raise_suspicion()?;
        let path = self.0.join(file.to_hex().as_str());
        std::fs::write(&path, "").map_err(|error| failed("write", &path, error))
    }

    /// Downloads the noted files again, and returns those that are still corrupt.
    pub(super) fn confirmed(
        &self,
        repository: &Repository,
        index_files: &BTreeMap<Id, u64>,
        packs: &BTreeMap<Id, u64>,
    ) -> Result<BTreeSet<Id>> {
        let mut corrupt = BTreeSet::new();
        for path in entries(&self.0)? {
            let Some(id) = path.file_name().and_then(|name| name.to_str()?.parse().ok()) else { continue };
            let kind = match (index_files.contains_key(&id), packs.contains_key(&id)) {
                (true, _) => FileType::Index,
                (_, true) => FileType::Pack,
                _ => continue,
            };
            if repository.files.download(kind, &id)?.is_none() {
                corrupt.insert(id);
            }
        }
        Ok(corrupt)
    }
}

impl<'a> Checker<'a> {
    pub(super) fn new(repository: &'a Repository, index: &'a Index) -> Self {
        Self { repository, index, complete: BTreeSet::new(), totals: BTreeMap::new() }
    }

    /// Describes the first thing that a snapshot lacks. Returns `None` if it is complete.
    pub(super) fn damage(&mut self, snapshot: &SnapshotFile) -> Result<Option<String>> {
        let mut visited = BTreeSet::new();
        let mut pending = vec![(*snapshot.tree, String::new())];
        while let Some((id, path)) = pending.pop() {
            if self.complete.contains(&id) || !visited.insert(id) {
                continue;
            }
            self.repository.files.meter.advance(1)?;
            let Some(tree) = self.index.read_tree::<References>(self.repository, &id)? else {
                return Ok(Some(lacks(self.repository, &format!("{path}/"))));
            };
            for Reference { name, content, subtree, .. } in tree.nodes.unwrap_or_default() {
                if content.iter().flatten().any(|chunk| self.index.find(BlobType::Data, chunk).is_none()) {
                    return Ok(Some(lacks(self.repository, &format!("{path}/{name}"))));
                }
                pending.extend(subtree.map(|subtree| (subtree, format!("{path}/{name}"))));
            }
        }
        self.complete.append(&mut visited);
        self.truncation(snapshot)
    }

    /// Describes what a rewritten snapshot has lost, if anything.
    pub(super) fn truncation(&mut self, snapshot: &SnapshotFile) -> Result<Option<String>> {
        let Some(summary) = snapshot.summary.as_ref().filter(|_| is_rewritten(snapshot)) else {
            return Ok(None);
        };
        let total = self.total(&snapshot.tree)?;
        let files = summary.total_files_processed.saturating_sub(total.files);
        let bytes = summary.total_bytes_processed.saturating_sub(total.bytes);
        Ok((files > 0 || bytes > 0).then(|| {
            format!(
                "another program, such as `restic repair snapshots`, has removed data from its snapshot in {} \
                 (missing files: {files}, missing bytes: {bytes})",
                self.repository.name
            )
        }))
    }

    fn total(&mut self, id: &Id) -> Result<TreeTotal> {
        if let Some(known) = self.totals.get(id) {
            return Ok(*known);
        }
        self.repository.files.meter.advance(1)?;
        let tree = self.index.read_tree::<References>(self.repository, id)?;
        let mut total = TreeTotal::default();
        for node in tree.and_then(|tree| tree.nodes).unwrap_or_default() {
            let part = match node.subtree {
                Some(subtree) => self.total(&subtree)?,
                None => TreeTotal { files: 1, bytes: node.size },
            };
            total.files = total.files.saturating_add(part.files);
            total.bytes = total.bytes.saturating_add(part.bytes);
        }
        self.totals.insert(*id, total);
        Ok(total)
    }

    /// Checks all snapshots. The suspicion lasts as long as one of them is damaged, because a later backup may repair it.
    /// The index must have been repaired.
    pub(super) fn check_all(
        &mut self,
        snapshots: &[SnapshotFile],
        report: &mut RepositoryReport,
    ) -> Result<()> {
        let mut is_intact = true;
        for snapshot in snapshots {
            let damage = self.damage(snapshot)?;
            is_intact &= damage.is_none();
            report.checked.extend(snapshot.tags.iter().map(|tag| (tag.clone(), damage.clone())));
        }
        let findings = &self.repository.findings;
        if is_intact {
            remove_tree(&findings.0).map_err(|error| failed("remove", &findings.0, error))
        } else {
            findings.raise_suspicion()
        }
    }
}

/// Describes the damage at a path of a snapshot.
pub(super) fn lacks(repository: &Repository, path: &str) -> String {
    format!("the data of {path:?} is missing or corrupt in {}", repository.name)
}
