//! The records of operations in their parsed form, and drafts of their updates.

use std::collections::BTreeMap;

use mesita_api::jobs::Time;
use mesita_api::migration::{Migration, Rebalancing};
use mesita_api::transfers::{Transfer, VolumeRecord};
use mesita_api::volume_orders::VolumeOrder;
use mesita_base::time::Timestamp;
use mesita_definitions::{OperationRecord, OperationsUpdate, State};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Scale;

/// The kinds of records. A key is one of these, a slash, and a name.
const TRANSFER: &str = "transfer";
const VOLUME: &str = "volume";
const CLEANUP: &str = "cleanup";
const SCALE: &str = "scale";
const MIGRATION: &str = "migration";
const REBALANCING: &str = "rebalancing";

/// An order that removes something, and is repeated until it succeeds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Cleanup {
    pub(super) order: VolumeOrder,
    pub(super) since: Time,
}

#[derive(Debug, Default)]
pub(super) struct Records {
    pub(super) transfers: BTreeMap<u64, Transfer>,
    pub(super) volumes: BTreeMap<String, VolumeRecord>,
    pub(super) cleanups: BTreeMap<String, Cleanup>,
    /// By app id.
    pub(super) scales: BTreeMap<String, Scale>,
    pub(super) migration: Option<Migration>,
    pub(super) rebalancing: Rebalancing,
}

impl Records {
    /// Takes over a record, or its removal. One that only a later version can read counts as missing.
    pub(super) fn take_over(&mut self, key: &str, text: Option<&str>) {
        fn parse<T: DeserializeOwned>(text: Option<&str>) -> Option<T> {
            serde_json::from_str(text?).ok()
        }
        fn set<K: Ord, T: DeserializeOwned>(all: &mut BTreeMap<K, T>, key: K, text: Option<&str>) {
            match parse(text) {
                Some(value) => all.insert(key, value),
                None => all.remove(&key),
            };
        }
        match key.split_once('/') {
            Some((TRANSFER, number)) => set(&mut self.transfers, number.parse().unwrap_or(0), text),
            Some((VOLUME, name)) => set(&mut self.volumes, name.to_owned(), text),
            Some((CLEANUP, name)) => set(&mut self.cleanups, name.to_owned(), text),
            Some((SCALE, id)) => set(&mut self.scales, id.to_owned(), text),
            Some((MIGRATION, _)) => self.migration = parse(text),
            Some((REBALANCING, _)) => self.rebalancing = parse(text).unwrap_or_default(),
            _ => {}
        }
    }

    /// Whether a key is that of a record of the autoscaler.
    pub(super) fn is_scale(key: &str) -> bool {
        key.split_once('/').is_some_and(|(kind, _)| kind == SCALE)
    }

    pub(super) fn open_transfers(&self) -> impl Iterator<Item = &Transfer> {
        self.transfers.values().filter(|transfer| transfer.phase.is_open())
    }

    /// A copy of the record of a volume, for a change.
    pub(super) fn volume(&self, name: &str) -> VolumeRecord {
        self.volumes.get(name).cloned().unwrap_or_default()
    }

    pub(super) fn open_migration(&self) -> Option<&Migration> {
        self.migration.as_ref().filter(|migration| migration.state.is_open())
    }

    /// An epoch above all earlier ones. It follows the clock, so that it also is above those which nodes remember from
    /// before the restore of a snapshot.
    pub(super) fn next_epoch(&self, now: Timestamp) -> u64 {
        let highest = self.transfers.values().map(|transfer| transfer.epoch).max().unwrap_or(0);
        (highest + 1).max(now.nanos().unsigned_abs() / 1_000_000)
    }
}

/// An update that is being put together. The last change of a record counts.
#[derive(Debug)]
pub(super) struct RecordsDraft {
    pub(super) update: OperationsUpdate,
}

impl RecordsDraft {
    pub(super) fn new(state: &State) -> Self {
        let (revision, standby_agent_ids) =
            (state.operations().revision(), state.operations().standby_agent_ids().to_vec());
        Self { update: OperationsUpdate { revision, standby_agent_ids, ..OperationsUpdate::default() } }
    }

    pub(super) fn finish(self) -> OperationsUpdate {
        self.update
    }

    fn set(&mut self, kind: &str, name: &str, value: Option<&impl Serialize>) {
        let value = value.map(|value| serde_json::json!(value).to_string());
        self.update.records.push(OperationRecord { key: format!("{kind}/{name}"), value });
    }

    pub(super) fn put_transfer(&mut self, transfer: &Transfer) {
        self.set(TRANSFER, &transfer.number.to_string(), Some(transfer));
    }

    pub(super) fn remove_transfer(&mut self, number: u64) {
        self.set(TRANSFER, &number.to_string(), None::<&Transfer>);
    }

    /// Removes a record that has nothing left.
    pub(super) fn put_volume(&mut self, name: &str, record: &VolumeRecord) {
        let is_needed = !record.copies.is_empty() || !record.backups.is_empty() || record.schedule.is_some();
        self.set(VOLUME, name, is_needed.then_some(record));
    }

    pub(super) fn add_cleanup(&mut self, order: VolumeOrder, now: Timestamp) {
        let name = format!("{}.{}", self.update.revision, self.update.records.len());
        self.set(CLEANUP, &name, Some(&Cleanup { order, since: Time(now) }));
    }

    pub(super) fn remove_cleanup(&mut self, name: &str) {
        self.set(CLEANUP, name, None::<&Cleanup>);
    }

    pub(super) fn set_scale(&mut self, app_id: &str, scale: Option<&Scale>) {
        self.set(SCALE, app_id, scale);
    }

    pub(super) fn put_migration(&mut self, migration: &Migration) {
        self.set(MIGRATION, "", Some(migration));
    }

    pub(super) fn put_rebalancing(&mut self, rebalancing: &Rebalancing) {
        self.set(REBALANCING, "", Some(rebalancing));
    }
}
