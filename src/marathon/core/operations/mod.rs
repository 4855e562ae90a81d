//! Operations that take many steps: transfers of volumes, scheduled backups, migrations, rebalancing and autoscaling.
//!
//! Each has a record in the registry (`records`), from which any leader goes on. A move takes this way:
//!
//! 1. `transfer_plan` checks the request, finds the volumes that belong together (`volume_groups`), and records a transfer.
//! 2. `transfers` repeats the order of each step (`transfer_orders`, [`Effect::OrderVolumes`]) until the node is done with it.
//! 3. In the phase `Finishing`, the rest of the core ends the instances that use the volumes, and launches none (`holds`).
//! 4. One update (`transfer_updates`) records the new place and ends that hold. So the services have exactly one copy, also
//!    if the leader changes.
//!
//! `copies` records which copy of a volume is the current one, and `surveys` compares that with what the nodes have.
//!
//! The core waits for each of its updates before it decides on the next one.

mod autoscaling;
#[cfg(test)]
mod autoscaling_tests;
mod backups;
#[cfg(test)]
mod backups_tests;
mod copies;
#[cfg(test)]
mod copies_tests;
mod copy_plan;
mod holds;
mod machines;
mod migration;
mod migration_plan;
mod rebalancing;
mod records;
mod requests;
mod schedules;
mod surveys;
#[cfg(test)]
mod tests;
mod transfer_orders;
mod transfer_plan;
mod transfer_updates;
mod transfers;
mod volume_groups;

use std::collections::BTreeMap;

use mesita_api::volume_record::{KEY_PREFIX, VolumeRecord};
use mesita_base::time::{Mono, Now};
use mesita_definitions::{Command, State};

use self::autoscaling::Autoscaler;
pub(super) use self::autoscaling::Scale;
use self::backups::CleanupProgress;
use self::copies::CopyProgress;
pub use self::copies::after_snapshot_restore;
use self::holds::Eviction;
use self::migration::MigrationProgress;
use self::rebalancing::Rebalancer;
use self::records::{Records, RecordsDraft};
use self::surveys::Surveys;
use self::transfers::TransferWork;
use super::{Effect, Services};

/// Advances one kind of operation. Returns the update that it needs.
type Part = fn(&mut Services, Now, &mut Vec<Effect>) -> Option<RecordsDraft>;

/// The records, and what only this leader knows of the work on them.
#[derive(Debug, Default)]
pub(super) struct OperationProgress {
    records: Records,
    /// By the numbers of the open transfers.
    transfers: BTreeMap<u64, TransferWork>,
    cleanups: CleanupProgress,
    copies: CopyProgress,
    surveys: Surveys,
    migration: MigrationProgress,
    rebalancer: Rebalancer,
    autoscaler: Autoscaler,
    /// The instances that a migration or a rebalancing replaces now.
    eviction: Option<Eviction>,
    /// The number of the last order.
    round: u64,
    /// The number of the last proposal.
    proposal: u64,
    /// Something has happened that may let an operation go on.
    is_due: bool,
    next_check: Option<Mono>,
}

impl OperationProgress {
    pub(super) fn next_deadline(&self) -> Option<Mono> {
        self.next_check
    }

    /// What the autoscaler has chosen for an app.
    pub(super) fn scale(&self, app_id: &str) -> Option<&Scale> {
        self.records.scales.get(app_id)
    }

    /// Notes a change of an app or its instances.
    pub(super) fn note_change(&mut self) {
        self.is_due |= !self.transfers.is_empty();
    }

    /// Notes a change of the agents. `has_room` says that one takes tasks that did not before.
    pub(super) fn note_agents(&mut self, has_room: bool) {
        self.is_due = true;
        self.rebalancer.is_wanted |= has_room;
    }

    /// Notes that the agent of a node has joined or returned.
    pub(super) fn note_node(&mut self, agent_id: &str) {
        self.surveys.request(agent_id);
    }

    /// The records of all volumes that have one.
    pub(super) fn volume_records(&self) -> &BTreeMap<String, VolumeRecord> {
        &self.records.volumes
    }

    /// Asks for the next look at this time at the latest.
    fn wake_at(&mut self, time: Mono) {
        self.next_check = Some(self.next_check.map_or(time, |earlier| earlier.min(time)));
    }

    fn next_round(&mut self) -> u64 {
        self.round += 1;
        self.round
    }
}

impl Services {
    /// Takes over the changes of the records.
    pub(super) fn operations_changed(&mut self, old: &State, new: &State) {
        if old.operations().revision() == new.operations().revision() {
            return;
        }
        let held = self.held_services();
        let mut has_new_scale = false;
        for (key, _, value) in old.operations().records().changes(new.operations().records()) {
            has_new_scale |= Records::is_scale(key);
            let before = key.strip_prefix(KEY_PREFIX).map(|name| (name, self.launch_conditions(name)));
            self.operations.records.take_over(key, value.map(|text| text.as_str()));
            self.operations.records.volumes_of(key).iter().for_each(|name| self.note_volume(name));
            if let Some((name, _)) = before.filter(|(name, before)| *before != self.launch_conditions(name)) {
                let users = self.references.volume_users(name).cloned().chain(self.demand.apps());
                users.collect::<Vec<_>>().iter().for_each(|id| self.mark_dirty(id));
                self.demand.on_relaxed_requirements();
            }
        }
        let now_held = self.held_services();
        held.symmetric_difference(&now_held).for_each(|id| self.mark_dirty(id));
        if !held.is_subset(&now_held) || !old.volumes().changes(new.volumes()).is_empty() {
            self.demand.on_relaxed_requirements();
        }
        if has_new_scale {
            self.place_again();
        }
        self.operations.migration.look_again();
        self.operations.is_due = true;
    }

    /// Gives the orders that are due, and proposes the first update that is.
    pub(super) fn advance_operations(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let progress = &mut self.operations;
        progress.is_due |= progress.next_check.take_if(|at| *at <= now.mono).is_some();
        if !progress.is_due
            || !self.jobs.is_supported()
            || self.ends_all
            || self.is_uncommitted(self.operations.proposal)
        {
            return;
        }
        (self.operations.is_due, self.operations.next_check) = (false, None);
        let parts: [Part; 9] = [
            Self::advance_copies,
            Self::apply_surveys,
            Self::advance_transfers,
            Self::advance_migration,
            Self::advance_autoscaling,
            Self::advance_rebalancing,
            Self::advance_schedules,
            Self::advance_cleanups,
            Self::order_surveys,
        ];
        if let Some(draft) = parts.into_iter().find_map(|advance| advance(self, now, effects)) {
            self.operations.proposal = self.propose(Command::Operations(Box::new(draft.finish())), effects);
            self.operations.is_due = true;
        }
    }
}
