//! Parsed operation records, and drafts of updates to them.
//!
//! The registry stores each record as JSON under a `KIND/NAME` key. [`Records`] parses a record only when it changes. A
//! controller collects its changes in a [`RecordsDraft`], and the registry applies the resulting update only to the
//! revision that the draft was based on.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::cluster_backups::{self, ClusterBackup};
use mesita_api::copies::KnownCopy;
use mesita_api::jobs::Time;
use mesita_api::migration::{Migration, Rebalancing};
use mesita_api::transfers::{Backup, Transfer};
use mesita_api::volume_orders::VolumeOrder;
use mesita_api::volume_record::{KEY_PREFIX, VolumeRecord};
use mesita_base::time::Timestamp;
use mesita_state::{OperationRecord, OperationsUpdate, State};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Scale;
use super::dump_proofs::DumpProof;
use super::folders::FolderRecord;
use super::unreadable_records::UnreadableRecord;

/// The kinds of records, each with a field in [`Records`]. A key is one of these, a slash, and a name.
pub(super) const TRANSFER: &str = "transfer";
const LOAD: &str = "transfer-load";
const ADDED_BYTES: &str = "added-bytes";
const DUMP_PROOFS: &str = "dump-proofs";
const JOINT: &str = "joint-transfers";
const CLEANUP: &str = "cleanup";
const FOLDERS: &str = "folders";
const SCALE: &str = "scale";
const MIGRATION: &str = "migration";
const REBALANCING: &str = "rebalancing";

/// An order that removes something, and is repeated until it succeeds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Cleanup {
    pub(super) order: VolumeOrder,
    pub(super) since: Time,
    /// The backup whose archive it removes. That is listed again if the removal fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) backup: Option<Backup>,
}

/// The records of operations in the replicated state, parsed.
#[derive(Debug, Default)]
pub struct Records {
    pub(super) transfers: BTreeMap<u64, Transfer>,
    /// The numbers of transfers that go through their phases together, by the first of them.
    joint: BTreeMap<String, Vec<u64>>,
    pub(super) volumes: BTreeMap<String, VolumeRecord>,
    pub(super) cleanups: BTreeMap<String, Cleanup>,
    /// By app id.
    pub(super) scales: BTreeMap<String, Scale>,
    /// By app id.
    pub(super) folders: BTreeMap<String, FolderRecord>,
    pub(super) migration: Option<Migration>,
    pub(super) rebalancing: Rebalancing,
    pub(super) cluster_backups: Vec<ClusterBackup>,
    /// The commands that operators have given for the load of a dump, by the numbers of the open transfers.
    pub(super) loads: BTreeMap<u64, String>,
    /// The bytes that restic backups have added to their repositories, by the numbers of the backups.
    pub(super) added_bytes: BTreeMap<u64, u64>,
    /// By the names of the volumes that declare dumps.
    pub(super) dump_proofs: BTreeMap<String, Vec<DumpProof>>,
    /// By their keys. The other fields lack these records.
    pub(super) unreadable: BTreeMap<String, UnreadableRecord>,
}

impl Records {
    /// Parses all records of a state.
    pub fn of(state: &State) -> Self {
        let mut records = Self::default();
        for (key, text) in state.operations().records() {
            records.take_over(key, Some(text));
        }
        records
    }

    /// Takes over a record, or its removal. A kind that only a later version knows is left to that version.
    pub fn take_over(&mut self, key: &str, text: Option<&str>) {
        self.unreadable.remove(key);
        if let Err(error) = self.replace(key, text) {
            self.unreadable
                .insert(key.to_owned(), UnreadableRecord::new(key, text.unwrap_or_default(), &error));
        }
    }

    /// Parses a record into its field. After an error, the earlier value is gone, too.
    fn replace(&mut self, key: &str, text: Option<&str>) -> serde_json::Result<()> {
        if let Some(name) = key.strip_prefix(KEY_PREFIX) {
            self.volumes.remove(name);
            if let Some(text) = text {
                self.volumes.insert(name.to_owned(), VolumeRecord::from_stored(text)?);
            }
        }
        // Only masters write keys, and they put numbers there. No transfer has the number 0, so a damaged key replaces none.
        match key.split_once('/') {
            Some((TRANSFER, number)) => replace_entry(&mut self.transfers, number.parse().unwrap_or(0), text),
            Some((LOAD, number)) => replace_entry(&mut self.loads, number.parse().unwrap_or(0), text),
            Some((ADDED_BYTES, number)) => {
                replace_entry(&mut self.added_bytes, number.parse().unwrap_or(0), text)
            }
            Some((JOINT, first)) => replace_entry(&mut self.joint, first.to_owned(), text),
            Some((CLEANUP, name)) => replace_entry(&mut self.cleanups, name.to_owned(), text),
            Some((SCALE, id)) => replace_entry(&mut self.scales, id.to_owned(), text),
            Some((FOLDERS, id)) => replace_entry(&mut self.folders, id.to_owned(), text),
            Some((DUMP_PROOFS, name)) => replace_entry(&mut self.dump_proofs, name.to_owned(), text),
            Some((MIGRATION, _)) => replace_value(&mut self.migration, text),
            Some((REBALANCING, _)) => replace_value(&mut self.rebalancing, text),
            _ if key == cluster_backups::RECORD_KEY => replace_value(&mut self.cluster_backups, text),
            _ => Ok(()),
        }
    }

    /// What the buckets have of the cluster.
    pub fn cluster_backups(&self) -> &[ClusterBackup] {
        &self.cluster_backups
    }

    /// Whether a key is that of a record of the autoscaler.
    pub fn is_scale(key: &str) -> bool {
        key.split_once('/').is_some_and(|(kind, _)| kind == SCALE)
    }

    /// Whether a key is that of a record of host folders.
    pub fn is_folders(key: &str) -> bool {
        key.split_once('/').is_some_and(|(kind, _)| kind == FOLDERS)
    }

    /// The volumes that the record with this key concerns.
    pub fn volumes_of(&self, key: &str) -> Vec<String> {
        if let Some(name) = key.strip_prefix(KEY_PREFIX) {
            return vec![name.to_owned()];
        }
        if let Some((TRANSFER, number)) = key.split_once('/')
            && let Ok(number) = number.parse()
            && let Some(transfer) = self.transfers.get(&number)
        {
            return transfer.names();
        }
        Vec::new()
    }

    /// The transfers that have not ended.
    pub fn open_transfers(&self) -> impl Iterator<Item = &Transfer> {
        self.transfers.values().filter(|transfer| transfer.phase.is_open())
    }

    /// The open transfers and the last ones that have ended, the oldest first.
    pub fn transfers(&self) -> impl DoubleEndedIterator<Item = &Transfer> {
        self.transfers.values()
    }

    /// The backups of all volumes, the oldest first.
    pub(super) fn backups(&self) -> Vec<&Backup> {
        let mut all: Vec<&Backup> = self.volumes.values().flat_map(|record| &record.backups).collect();
        all.sort_by_key(|backup| backup.number);
        all
    }

    /// The last backup that was made of the current copy of a volume.
    #[must_use]
    pub fn latest_backup(&self, volume: &str) -> Option<&Backup> {
        let is_of_volume = |backup: &&Backup| backup.volumes.iter().any(|name| name == volume);
        self.backups().into_iter().filter(is_of_volume).rfind(|backup| !backup.is_of_old_copy)
    }

    /// The numbers of the joint transfers to which one belongs. `None` if it goes alone.
    pub(super) fn joint_numbers(&self, number: u64) -> Option<&[u64]> {
        self.joint.values().map(Vec::as_slice).find(|numbers| numbers.contains(&number))
    }

    /// The record of a volume, which may be empty.
    pub fn volume(&self, name: &str) -> VolumeRecord {
        self.volumes.get(name).cloned().unwrap_or_default()
    }

    /// The recorded copies of a volume, without the current one.
    pub(super) fn copies(&self, name: &str) -> &[KnownCopy] {
        self.volumes.get(name).map_or(&[], |record| &record.copies)
    }

    /// Whether a late order of a transfer that has ended can still mount a copy. Its clean-up puts an end to that.
    pub(super) fn may_still_arrive(&self, name: &str, copy: &KnownCopy) -> bool {
        let mut volumes = self.cleanups.values().flat_map(|cleanup| &cleanup.order.volumes);
        copy.stamp.is_some() && volumes.any(|volume| volume.name == name && volume.stamp == copy.stamp)
    }

    /// The migration that goes on.
    pub fn open_migration(&self) -> Option<&Migration> {
        self.migration.as_ref().filter(|migration| migration.state.is_open())
    }

    /// The epoch for a new attempt of a transfer: a fencing token, by which nodes refuse the orders of earlier attempts. It follows
    /// the clock, so that it also is above those which nodes remember from before the restore of a snapshot.
    pub(super) fn next_epoch(&self, now: Timestamp) -> u64 {
        let highest = self.transfers.values().map(|transfer| transfer.epoch).max().unwrap_or(0);
        (highest + 1).max(now.nanos().unsigned_abs() / 1_000_000)
    }

    /// What the autoscaler has chosen for an app.
    pub fn scale(&self, app_id: &str) -> Option<&Scale> {
        self.scales.get(app_id)
    }

    /// The records of all volumes that have one.
    pub fn volume_records(&self) -> &BTreeMap<String, VolumeRecord> {
        &self.volumes
    }
}

fn replace_entry<K: Ord, T: DeserializeOwned>(
    all: &mut BTreeMap<K, T>,
    key: K,
    text: Option<&str>,
) -> serde_json::Result<()> {
    all.remove(&key);
    if let Some(text) = text {
        all.insert(key, serde_json::from_str(text)?);
    }
    Ok(())
}

fn replace_value<T: DeserializeOwned + Default>(value: &mut T, text: Option<&str>) -> serde_json::Result<()> {
    *value = T::default();
    if let Some(text) = text {
        *value = serde_json::from_str(text)?;
    }
    Ok(())
}

/// An update that is being put together. The last change of a record counts.
#[derive(Debug)]
pub(super) struct RecordsDraft {
    pub(super) update: OperationsUpdate,
    /// The records of volumes that the draft has touched, by name.
    volumes: BTreeMap<String, VolumeChange>,
    /// Those of them that cannot be read. A change would overwrite all that they say.
    unreadable: BTreeSet<String>,
}

#[derive(Debug)]
struct VolumeChange {
    old: VolumeRecord,
    new: VolumeRecord,
}

impl VolumeChange {
    /// The registry stores no empty record, so two empty ones are the same.
    fn is_change(&self) -> bool {
        self.old != self.new && !(self.old.is_empty() && self.new.is_empty())
    }
}

impl RecordsDraft {
    pub(super) fn new(state: &State) -> Self {
        let revision = state.operations().revision();
        let standby_agent_ids = state.operations().standby_agent_ids().to_vec();
        let update = OperationsUpdate { revision, standby_agent_ids, ..OperationsUpdate::default() };
        Self { update, volumes: BTreeMap::new(), unreadable: BTreeSet::new() }
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.update.records.is_empty()
            || !self.update.volumes.is_empty()
            || self.changed_volumes().next().is_some()
    }

    /// The draft, unless it changes nothing.
    pub(super) fn if_changed(self) -> Option<Self> {
        if self.has_changes() { Some(self) } else { None }
    }

    fn changed_volumes(&self) -> impl Iterator<Item = (&String, &VolumeRecord)> {
        self.volumes
            .iter()
            .filter(|(name, change)| change.is_change() && !self.unreadable.contains(*name))
            .map(|(name, change)| (name, &change.new))
    }

    /// The update. It removes the record of a volume that has nothing left.
    pub(super) fn finish(mut self) -> OperationsUpdate {
        let stored = self.changed_volumes().map(|(name, record)| OperationRecord {
            key: format!("{KEY_PREFIX}{name}"),
            value: if record.is_empty() { None } else { Some(record.to_stored().to_string()) },
        });
        let stored: Vec<OperationRecord> = stored.collect();
        self.update.records.extend(stored);
        self.update
    }

    /// Writes a record, or removes it if `value` is `None`.
    fn set(&mut self, kind: &str, name: &str, value: Option<&impl Serialize>) {
        let value = value.map(|value| serde_json::json!(value).to_string());
        self.update.records.push(OperationRecord { key: format!("{kind}/{name}"), value });
    }

    pub(super) fn put_transfer(&mut self, transfer: &Transfer) {
        self.set(TRANSFER, &transfer.number.to_string(), Some(transfer));
    }

    pub(super) fn put_joint_transfers(&mut self, transfers: &[Transfer]) {
        for transfer in transfers {
            self.put_transfer(transfer);
        }
        let numbers: Vec<u64> = transfers.iter().map(|transfer| transfer.number).collect();
        self.set(JOINT, &numbers[0].to_string(), Some(&numbers));
    }

    pub(super) fn remove_joint_record(&mut self, numbers: &[u64]) {
        self.set(JOINT, &numbers[0].to_string(), None::<&Vec<u64>>);
    }

    pub(super) fn set_load(&mut self, transfer: u64, load: Option<&str>) {
        self.set(LOAD, &transfer.to_string(), load.as_ref());
    }

    pub(super) fn set_added_bytes(&mut self, backup: u64, bytes: Option<u64>) {
        self.set(ADDED_BYTES, &backup.to_string(), bytes.as_ref());
    }

    pub(super) fn put_dump_proofs(&mut self, volume: &str, proofs: &[DumpProof]) {
        self.set(DUMP_PROOFS, volume, if proofs.is_empty() { None } else { Some(&proofs) });
    }

    pub(super) fn remove_transfer(&mut self, number: u64) {
        self.set(TRANSFER, &number.to_string(), None::<&Transfer>);
    }

    /// The record of a volume with the changes of this draft, for further ones.
    pub(super) fn volume(&mut self, records: &Records, name: &str) -> &mut VolumeRecord {
        if records.is_volume_unreadable(name) {
            self.unreadable.insert(name.to_owned());
        }
        let unchanged = || VolumeChange { old: records.volume(name), new: records.volume(name) };
        &mut self.volumes.entry(name.to_owned()).or_insert_with(unchanged).new
    }

    /// Records a clean-up. The revision and its position in the update give it a unique name.
    pub(super) fn add_cleanup(&mut self, order: VolumeOrder, backup: Option<Backup>, now: Timestamp) {
        let name = format!("{}.{}", self.update.revision, self.update.records.len());
        self.set(CLEANUP, &name, Some(&Cleanup { order, since: Time(now), backup }));
    }

    pub(super) fn remove_cleanup(&mut self, name: &str) {
        self.set(CLEANUP, name, None::<&Cleanup>);
    }

    pub(super) fn set_scale(&mut self, app_id: &str, scale: Option<&Scale>) {
        self.set(SCALE, app_id, scale);
    }

    pub(super) fn set_folders(&mut self, app_id: &str, record: Option<&FolderRecord>) {
        self.set(FOLDERS, app_id, record);
    }

    pub(super) fn put_cluster_backups(&mut self, all: &[&ClusterBackup]) {
        let value = if all.is_empty() { None } else { Some(serde_json::json!(all).to_string()) };
        self.update.records.push(OperationRecord { key: cluster_backups::RECORD_KEY.to_owned(), value });
    }

    pub(super) fn put_migration(&mut self, migration: &Migration) {
        self.set(MIGRATION, "", Some(migration));
    }

    pub(super) fn put_rebalancing(&mut self, rebalancing: &Rebalancing) {
        self.set(REBALANCING, "", Some(rebalancing));
    }
}
