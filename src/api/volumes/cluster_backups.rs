//! Backups of the cluster itself, which go to the buckets of declared backups, and the plan by which lost volumes return.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::backup_stores::{BackupStore, Bucket};
use crate::jobs::Time;
use crate::retention::Retention;

/// The key of the list of [`ClusterBackup`]s among the records of operations.
pub const RECORD_KEY: &str = "cluster-backups/";

/// What a bucket has of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterBackup {
    /// The place.
    pub bucket: Bucket,
    /// When the last state was stored.
    pub time: Option<Time>,
    /// The numbers of the newest backups that this state knows. No schedule removes them.
    pub backups: BTreeSet<u64>,
    /// The objects with images and files, each with the number of the last state that needs it.
    pub files: BTreeMap<String, u64>,
    /// What went wrong at the last attempt.
    pub failure: Option<String>,
}

/// A bucket that should have the state of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterSchedule {
    /// What it has.
    pub last: ClusterBackup,
    /// The states that stay.
    pub keep: Retention,
    /// The time zone of these periods.
    pub time_zone: String,
    /// The [`ClusterBackup::backups`] of a state that is stored now.
    pub newest_backups: BTreeSet<u64>,
    /// Whether the leader should store one.
    pub is_due: bool,
}

/// How the volumes without a current copy would return from their backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryPlan {
    /// The restores, in their order.
    pub restores: Vec<PlannedRestore>,
    /// Why they cannot begin.
    pub problems: Vec<String>,
    /// What still does not run afterwards, and what may be lost.
    pub warnings: Vec<String>,
}

/// One restore of a [`RecoveryPlan`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlannedRestore {
    /// One volume, or all to which its services write.
    pub volumes: Vec<String>,
    /// The number of the backup.
    pub backup: u64,
    /// The moment whose data it has.
    pub time: Time,
    /// The name of the node that gets the data.
    pub node: String,
    /// The id of its agent.
    pub agent_id: String,
}

impl ClusterBackup {
    /// Reads the record. One that only a later version can read counts as missing.
    #[must_use]
    pub fn parse_all(text: Option<&str>) -> Vec<Self> {
        text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// Its place, in the form that lists show and compare.
    #[must_use]
    pub fn store(&self) -> BackupStore {
        BackupStore::S3(self.bucket.clone())
    }

    /// Its failure as a sentence for the operator.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        Some(format!("the backup of the cluster to {} has failed: {}", self.store(), self.failure.as_ref()?))
    }
}
