//! Backup records, and the cleanups that remove archives and temporary transfer files.
//!
//! [`note_backup`] records a finished backup and applies its schedule's retention policy. A *cleanup* is a recorded
//! order to a node, which [`CleanupProgress::advance`] retries until it succeeds. A backup is removed from the list
//! when its cleanup starts. If the archive cannot be removed, the backup is listed again with the reason.

use std::collections::BTreeMap;
use std::time::Duration;

use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{Backup, BackupFile, BackupStore, Phase, Purpose, Transfer};
use mesita_api::volume_orders::{OrderState, Step, TransferError, VolumeOrder};
use mesita_api::volume_record::{FIRST_SCHEDULE, VolumeRecord};
use mesita_base::time::{Mono, Timestamp};
use mesita_messages::operations::OperationAnswer;

use super::copies::current_copy;
use super::machines::agent_named;
use super::progress::Agenda;
use super::records::{Cleanup, RecordsDraft};
use super::schedules::expired_backups;
use super::surveys::Surveys;
use super::transfer_updates::is_left_over;
use crate::{ClusterView, Command, Context};

/// Time from a failed clean-up until its next attempt.
const CLEANUP_RETRY_DELAY: Duration = Duration::from_secs(20);
/// A clean-up that has not succeeded for so long is given up.
const CLEANUP_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3_600);
/// Time until the next attempt to remove a backup, for which a user may wait.
const REMOVAL_RETRY_DELAY: Duration = Duration::from_secs(2);
/// A backup whose removal still fails after so long is listed again.
const REMOVAL_LIFETIME: Duration = Duration::from_secs(30);

/// The attempts of clean-ups, by their names.
#[derive(Debug, Default)]
pub(super) struct CleanupProgress(BTreeMap<String, CleanupAttempt>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum CleanupAttempt {
    /// The order with this number awaits its answer.
    Ordered(u64),
    /// The order has failed at this time.
    Failed(TransferError, Mono),
    Done,
}

impl CleanupProgress {
    pub(super) fn on_answer(&mut self, order_number: u64, state: OrderState, now: Mono) {
        let ordered = self.0.iter().find(|(_, attempt)| **attempt == CleanupAttempt::Ordered(order_number));
        let Some(name) = ordered.map(|(name, _)| name.clone()) else { return };
        match state {
            // The next check asks again.
            OrderState::Working(_) => self.0.remove(&name),
            OrderState::Done(_) | OrderState::Surveyed(_) => self.0.insert(name, CleanupAttempt::Done),
            OrderState::Failed(error) => self.0.insert(name, CleanupAttempt::Failed(error, now)),
        };
    }

    /// Gives the orders that are due. Returns the update that removes the clean-ups that are over.
    pub(super) fn advance(
        &mut self,
        view: &dyn ClusterView,
        context: &mut Context,
        agenda: &mut Agenda,
        surveys: &mut Surveys,
    ) -> Option<RecordsDraft> {
        let now = context.now;
        let cleanups = view.records().cleanups.clone();
        self.0.retain(|name, _| cleanups.contains_key(name));
        let mut draft = RecordsDraft::new(view.state());
        for (name, cleanup) in cleanups {
            let attempt = self.0.get(&name).cloned();
            let is_done = attempt == Some(CleanupAttempt::Done);
            let is_expired = cleanup.backup.is_none() && now.wall.since(cleanup.since.0) > CLEANUP_LIFETIME;
            if is_expired && !is_done {
                context.commands.push(Command::WarnOperator(expiry_warning(view, &cleanup.order)));
            }
            // A machine that has left the cluster keeps its files.
            let agent_id = if is_done || is_expired { None } else { cleaning_agent(view, &cleanup.order) };
            let Some(agent_id) = agent_id else {
                // A late order of the transfer may have mounted a copy there. Only a new report of the node (a survey) shows that.
                for volume in cleanup.order.volumes.iter().filter(|volume| is_left_over(view, volume)) {
                    surveys.note_change(&volume.name, agenda.last_order);
                    surveys.request(&cleanup.order.agent_id);
                }
                draft.remove_cleanup(&name);
                continue;
            };
            if let Some(backup) =
                backup_with_removal_failure(view, &cleanup, attempt.as_ref(), &agent_id, now.wall)
            {
                draft.remove_cleanup(&name);
                let backups = &mut draft.volume(view.records(), owning_volume(&backup)).backups;
                backups.insert(backups.partition_point(|other| other.number < backup.number), backup);
                continue;
            }
            let delay = if cleanup.backup.is_some() { REMOVAL_RETRY_DELAY } else { CLEANUP_RETRY_DELAY };
            match attempt {
                Some(CleanupAttempt::Failed(_, at)) if at.after(delay) > now.mono => {
                    agenda.wake_at(at.after(delay))
                }
                Some(CleanupAttempt::Failed(..)) | None if view.is_reachable(&agent_id) => {
                    let order_number = agenda.next_order_number();
                    self.0.insert(name, CleanupAttempt::Ordered(order_number));
                    context.commands.push(Command::OrderVolumes(
                        order_number,
                        Box::new(VolumeOrder { agent_id, ..cleanup.order }),
                    ));
                }
                // An answer is on its way, or the node is down.
                _ => {}
            }
        }
        draft.if_changed()
    }
}

/// The order that removes a backup of `volume`. For a repository in a bucket, it prefers the node of that volume, which
/// already has the repository's password and a cache of its index.
pub(super) fn deletion_order(view: &dyn ClusterView, file: &BackupFile, volume: &str) -> VolumeOrder {
    let preferred = current_copy(view, volume).filter(|_| file.snapshot().is_some());
    let agent_id = preferred.map(|current| current.machine.agent_id).unwrap_or_default();
    VolumeOrder { epoch: 0, agent_id, volumes: Vec::new(), step: Step::Delete(file.clone()) }
}

/// The volume whose record has a backup.
pub(super) fn owning_volume(backup: &Backup) -> &str {
    backup.volumes.first().map_or("", String::as_str)
}

/// All backups, the oldest first. Each is in the record of the volume that the user has named.
pub fn all_backups(view: &dyn ClusterView) -> Vec<&Backup> {
    view.records().backups()
}

/// The backup with a number, or else the last one that was made of a volume while it was current.
pub fn find_backup<'a>(
    view: &'a dyn ClusterView,
    volume: &str,
    number: Option<u64>,
) -> Result<&'a Backup, MarathonError> {
    if let Some(number) = number {
        return numbered_backup(view, number);
    }
    last_backup(view, volume).ok_or_else(|| {
        MarathonError::NotFound(format!(
            "{volume} has no backups; run `mesita volume backups` to list all backups"
        ))
    })
}

pub(super) fn numbered_backup(view: &dyn ClusterView, number: u64) -> Result<&Backup, MarathonError> {
    let found = all_backups(view).into_iter().rfind(|backup| backup.number == number);
    found.ok_or_else(|| {
        MarathonError::NotFound(format!(
            "backup {number} not found; run `mesita volume backups` to list backups"
        ))
    })
}

/// The last backup that was made of the current copy of a volume.
pub fn last_backup<'a>(view: &'a dyn ClusterView, volume: &str) -> Option<&'a Backup> {
    view.records().latest_backup(volume)
}

/// Records the outcome of a backup that has ended, and removes those that its schedule no longer keeps.
pub(super) fn note_backup(
    view: &dyn ClusterView,
    transfer: &Transfer,
    draft: &mut RecordsDraft,
    now: Timestamp,
) {
    let Purpose::Backup { file, is_scheduled, schedule, .. } = &transfer.purpose else { return };
    let Some(volume) = transfer.volumes.first() else { return };
    let record = draft.volume(view.records(), &volume.name);
    let number = schedule.unwrap_or(FIRST_SCHEDULE);
    let schedule_index = record.schedules.iter().position(|known| *is_scheduled && known.number == number);
    if transfer.phase != Phase::Cancelled
        && let Some(at) = schedule_index
    {
        record.schedules[at].failure.clone_from(&transfer.problem);
    }
    if transfer.phase != Phase::Done {
        return;
    }
    // A volume may be given up while the archive is written. Its successor has another identity.
    let is_of_earlier_volume = transfer.volumes.iter().any(|volume| {
        let current = current_copy(view, &volume.name).and_then(|current| current.stamp);
        volume.source.as_ref().is_some_and(|source| current.is_none_or(|own| own.identity != source.identity))
    });
    let format = |file: &BackupFile| (file.snapshot().is_some(), file.is_encrypted(), file.is_dump());
    let is_comparable = |backup: &&Backup| {
        !backup.is_of_old_copy && backup.volumes == transfer.names() && format(&backup.file) == format(file)
    };
    // Later backups may have passed a slow upload.
    let position = record.backups.partition_point(|other| other.number < transfer.number);
    let bytes = transfer.bytes.unwrap_or(0);
    let previous = record.backups[..position].iter().rfind(is_comparable);
    let previous_bytes = previous.map(|previous| compared_size(record, previous, bytes));
    record.backups.insert(
        position,
        Backup {
            number: transfer.number,
            time: transfer.released.unwrap_or(transfer.started),
            volumes: transfer.names(),
            bytes,
            file: file.clone(),
            is_scheduled: *is_scheduled,
            schedule: *schedule,
            is_of_earlier_volume,
            is_of_old_copy: volume.is_old_copy,
            removal_failure: None,
            previous_bytes,
            verified: None,
            verification_failure: None,
        },
    );
    let Some(at) = schedule_index else { return };
    let unneeded: Vec<Backup> = expired_backups(record, &record.schedules[at]).into_iter().cloned().collect();
    for backup in unneeded {
        // The cluster may be lost before its bucket has a state that knows the new backup.
        let is_in_saved_state =
            view.records().cluster_backups.iter().any(|saved| saved.backups.contains(&backup.number));
        if !is_in_saved_state && !is_being_read(view, &backup) {
            delete_backup(view, backup, draft, now);
        }
    }
}

/// The size with which a new backup of `bytes` is compared. That is the size of the `previous` one, unless the new one only
/// continues a drop.
fn compared_size(record: &VolumeRecord, previous: &Backup, bytes: u64) -> u64 {
    let is_new_drop = Backup { bytes, previous_bytes: Some(previous.bytes), ..previous.clone() }.has_shrunk();
    let open_drop = record.size_drops().into_iter().find(|drop| drop.after.number == previous.number);
    match open_drop {
        Some(drop) if !is_new_drop => drop.before.bytes,
        _ => previous.bytes,
    }
}

/// Keeps all schedules from removing the backups that a volume has now, because its data is given up.
pub(super) fn retain_backups(view: &dyn ClusterView, volume: &str, draft: &mut RecordsDraft) {
    let needs_mark =
        |backup: &Backup| !backup.is_of_earlier_volume && backup.volumes.iter().any(|name| name == volume);
    let records = view.records();
    for (name, _) in records.volumes.iter().filter(|(_, record)| record.backups.iter().any(needs_mark)) {
        let backups = draft.volume(records, name).backups.iter_mut();
        for backup in backups.filter(|backup| needs_mark(backup)) {
            backup.is_of_earlier_volume = true;
        }
    }
}

/// Keeps all schedules from removing the backups that a restored cluster has inherited. After a drill, the cluster that has
/// made them still needs them.
pub(super) fn retain_inherited_backups(view: &dyn ClusterView, draft: &mut RecordsDraft) {
    for name in view.records().volumes.keys() {
        for backup in draft.volume(view.records(), name).backups.iter_mut().filter(|one| one.is_scheduled) {
            // The number stays for `VolumeRecord::last_success`.
            backup.schedule = backup.schedule_number();
            backup.is_scheduled = false;
        }
    }
}

/// Whether a restore or a verification reads a backup now.
fn is_being_read(view: &dyn ClusterView, backup: &Backup) -> bool {
    view.records().open_transfers().any(|transfer| match &transfer.purpose {
        Purpose::Restore { file, .. } | Purpose::Verify { file, .. } => file.name == backup.file.name,
        _ => false,
    })
}

fn delete_backup(view: &dyn ClusterView, backup: Backup, draft: &mut RecordsDraft, now: Timestamp) {
    draft
        .volume(view.records(), owning_volume(&backup))
        .backups
        .retain(|other| other.number != backup.number);
    let order = deletion_order(view, &backup.file, owning_volume(&backup));
    draft.add_cleanup(order, Some(backup), now);
}

/// Begins the removal of a backup. The answer has a `warning` if no node can reach its archive.
pub(super) fn remove_backup(
    view: &dyn ClusterView,
    number: u64,
    now: Timestamp,
) -> Result<(OperationAnswer, RecordsDraft), MarathonError> {
    let backup = numbered_backup(view, number)?;
    let mut draft = RecordsDraft::new(view.state());
    if is_being_read(view, backup) {
        return Err(MarathonError::Exists(format!(
            "backup {number} is in use by a restore or verification; wait for it to finish"
        )));
    }
    end_size_drops(draft.volume(view.records(), owning_volume(backup)), backup);
    delete_backup(view, backup.clone(), &mut draft, now);
    let warning = match cleaning_agent(view, &deletion_order(view, &backup.file, owning_volume(backup))) {
        Some(_) => None,
        None => Some(format!(
            "the archive {} was not deleted because no node in the cluster can access it anymore",
            backup.file
        )),
    };
    Ok((OperationAnswer::Accepted { warning }, draft))
}

/// Follows the removal of a backup on either side of a drop in size.
fn end_size_drops(record: &mut VolumeRecord, removed: &Backup) {
    let drops = record.size_drops().into_iter().map(|drop| (drop.before.number, drop.after.number));
    for (before, after) in drops.collect::<Vec<_>>() {
        for backup in &mut record.backups {
            // By removing the large backup, the operator accepts the small ones.
            let is_compared =
                (before..=after).contains(&backup.number) && backup.previous_bytes == Some(removed.bytes);
            if removed.number == before && is_compared {
                backup.previous_bytes = None;
            }
            // The small backup has kept the large one from expiring. That now stays as a backup by hand does.
            if removed.number == after && backup.number == before {
                backup.is_scheduled = false;
                backup.schedule = None;
            }
        }
    }
}

/// The numbers of the backups whose archives are being removed.
pub(super) fn open_removals(view: &dyn ClusterView) -> Vec<u64> {
    view.records().cleanups.values().filter_map(|cleanup| Some(cleanup.backup.as_ref()?.number)).collect()
}

/// The backup of a clean-up with the reason, if its archive stays.
fn backup_with_removal_failure(
    view: &dyn ClusterView,
    cleanup: &Cleanup,
    attempt: Option<&CleanupAttempt>,
    agent_id: &str,
    now: Timestamp,
) -> Option<Backup> {
    let failure = match attempt {
        Some(CleanupAttempt::Failed(error, _))
            if error.is_lasting || now.since(cleanup.since.0) >= REMOVAL_LIFETIME =>
        {
            error.reason.clone()
        }
        Some(CleanupAttempt::Failed(..)) | None if !view.is_reachable(agent_id) => {
            format!("{} is down", view.nodes().name_of(agent_id, agent_id))
        }
        _ => return None,
    };
    Some(Backup { removal_failure: Some(failure), ..cleanup.backup.clone()? })
}

/// Says what stays when a clean-up is given up.
fn expiry_warning(view: &dyn ClusterView, order: &VolumeOrder) -> String {
    let leftover = match order.file() {
        Some(file) => format!("the archive {file}"),
        None => format!(
            "the temporary transfer files on {}",
            view.nodes().name_of(&order.agent_id, &order.agent_id)
        ),
    };
    format!("gave up trying to remove {leftover} after a week")
}

/// The agent that can carry out a clean-up. `None` if it has left the cluster.
fn cleaning_agent(view: &dyn ClusterView, order: &VolumeOrder) -> Option<String> {
    let agent = match order.file().map(|file| &file.store) {
        Some(BackupStore::S3(_)) => {
            view.nodes().agents().max_by_key(|agent| (agent.is_reachable, agent.id() == order.agent_id))
        }
        Some(BackupStore::Node { node, agent_id, .. }) => {
            // A node that was set up anew has another agent. If the name finds none, `remove_backup` warns.
            view.nodes().get(agent_id).or_else(|| agent_named(view, node).ok())
        }
        None => view.nodes().get(&order.agent_id),
    };
    agent.map(|agent| agent.id().to_owned())
}
