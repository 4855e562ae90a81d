//! Orders the snapshots of a repository as they were written, even if the clock has been wrong.
//!
//! A snapshot that is dated before the last one starts a new *epoch*, and records it in a tag. Snapshots are ordered by
//! epoch, and then by time. A repository whose clocks were always right has only epoch 0, which needs no tag.

use rustic_core::repofile::SnapshotFile;

use super::check::is_rewritten;

const EPOCH_TAG_PREFIX: &str = "clock-reset-";

fn epoch(snapshot: &SnapshotFile) -> u64 {
    snapshot.tags.iter().filter_map(|tag| tag.strip_prefix(EPOCH_TAG_PREFIX)?.parse().ok()).max().unwrap_or(0)
}

/// Sorts snapshots, oldest first. A snapshot comes after its rewritten copies, so it is the one that its tag refers to.
pub(super) fn sort(snapshots: &mut [SnapshotFile]) {
    snapshots.sort_by_key(|snapshot| (epoch(snapshot), snapshot.time.timestamp(), !is_rewritten(snapshot)));
}

/// Tags a new snapshot, if necessary, so that it is sorted after `last`.
pub(super) fn place_after(snapshot: &mut SnapshotFile, last: &SnapshotFile) {
    let is_clock_reset = snapshot.time.timestamp() < last.time.timestamp();
    let own = epoch(last).saturating_add(is_clock_reset.into());
    if own > 0 {
        snapshot.tags.add(format!("{EPOCH_TAG_PREFIX}{own}"));
    }
}
