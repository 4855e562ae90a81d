//! The warnings of the cluster about data: diverged and missing copies of volumes, and backups that have failed.

use mesita_api::cluster_backups::{ClusterBackup, RECORD_KEY};
use mesita_api::volume_record::{KEY_PREFIX, VolumeRecord};
use mesita_base::time::Timestamp;
use mesita_registry::core::State;

/// Most warnings about volumes in the status of the cluster. One more counts the others.
const MAX_WARNINGS: usize = 20;

pub(super) fn list(state: &State, now: Timestamp) -> Vec<String> {
    let records = state.service().operations().records();
    let of_cluster = ClusterBackup::parse_all(records.get(RECORD_KEY).map(|text| text.as_str()));
    let of_volumes = records.iter().filter_map(|(key, text)| {
        let name = key.strip_prefix(KEY_PREFIX)?;
        Some(VolumeRecord::parse(text)?.warnings(name, Some(now)))
    });
    let mut warnings: Vec<String> =
        of_cluster.iter().filter_map(ClusterBackup::warning).chain(of_volumes.flatten()).collect();
    let more = warnings.split_off(warnings.len().min(MAX_WARNINGS)).len();
    warnings.extend((more > 0).then(|| {
        format!(
            "volumes have {more} more warnings; `mesita volume copies` and `mesita volume backups` show all"
        )
    }));
    warnings
}
