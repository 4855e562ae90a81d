//! The records of backups, the removal of their archives, and the removal of what transfers leave on the nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{Backup, BackupFile, BackupStore, Phase, Purpose, Transfer};
use mesita_api::volume_orders::{OrderState, Step, TransferError, VolumeOrder};
use mesita_api::volume_record::FIRST_SCHEDULE;
use mesita_base::time::{Mono, Timestamp};
use serde_json::{Value, json};

use super::copies::current_copy;
use super::machines::agent_named;
use super::progress::Agenda;
use super::records::{Cleanup, RecordsDraft};
use super::schedules::expired;
use super::surveys::Surveys;
use super::transfer_updates::is_left_over;
use crate::{ClusterView, Command, Context};

/// Time from a failed clean-up until its next attempt.
const CLEANUP_RETRY_DELAY: Duration = Duration::from_secs(20);
/// A clean-up that has not succeeded for so long is given up.
const CLEANUP_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3_600);
/// The same two for the removal of a backup, for which a user may wait.
const REMOVAL_RETRY_DELAY: Duration = Duration::from_secs(2);
const REMOVAL_LIFETIME: Duration = Duration::from_secs(30);

/// The attempts of clean-ups, by their names.
#[derive(Debug, Default)]
pub(super) struct CleanupProgress(BTreeMap<String, CleanupAttempt>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum CleanupAttempt {
    Ordered(u64),
    Failed(TransferError, Mono),
    Done,
}

impl CleanupProgress {
    pub(super) fn on_answer(&mut self, round: u64, state: OrderState, now: Mono) {
        let ordered = self.0.iter().find(|(_, attempt)| **attempt == CleanupAttempt::Ordered(round));
        let Some(name) = ordered.map(|(name, _)| name.clone()) else { return };
        match state {
            OrderState::Working(_) => self.0.remove(&name),
            OrderState::Done(_) | OrderState::Surveyed(_) => self.0.insert(name, CleanupAttempt::Done),
            OrderState::Failed(error) => self.0.insert(name, CleanupAttempt::Failed(error, now)),
        };
    }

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
            let (attempt, agent_id) = (self.0.get(&name).cloned(), cleaning_agent(view, &cleanup.order));
            let is_over = attempt == Some(CleanupAttempt::Done)
                || now.wall.since(cleanup.since.0) > CLEANUP_LIFETIME && cleanup.backup.is_none();
            let Some(agent_id) = agent_id.filter(|_| !is_over) else {
                // Only a survey that begins from now on shows whether a late order has mounted a copy there.
                for volume in cleanup.order.volumes.iter().filter(|volume| is_left_over(view, volume)) {
                    surveys.note_change(&volume.name, agenda.round);
                    surveys.request(&cleanup.order.agent_id);
                }
                draft.remove_cleanup(&name);
                continue;
            };
            if let Some(backup) =
                backup_with_removal_failure(view, &cleanup, attempt.as_ref(), &agent_id, now.wall)
            {
                draft.remove_cleanup(&name);
                let backups = &mut draft.volume(view.records(), owner(&backup)).backups;
                backups.insert(backups.partition_point(|other| other.number < backup.number), backup);
                continue;
            }
            let delay = if cleanup.backup.is_some() { REMOVAL_RETRY_DELAY } else { CLEANUP_RETRY_DELAY };
            match attempt {
                Some(CleanupAttempt::Failed(_, at)) if at.after(delay) > now.mono => {
                    agenda.wake_at(at.after(delay))
                }
                Some(CleanupAttempt::Failed(..)) | None if view.is_reachable(&agent_id) => {
                    let round = agenda.next_round();
                    self.0.insert(name, CleanupAttempt::Ordered(round));
                    context.commands.push(Command::OrderVolumes(
                        round,
                        Box::new(VolumeOrder { agent_id, ..cleanup.order }),
                    ));
                }
                _ => {}
            }
        }
        draft.has_changes().then_some(draft)
    }
}

/// The order that removes an archive.
pub(super) fn deletion(file: &BackupFile) -> VolumeOrder {
    VolumeOrder { epoch: 0, agent_id: String::new(), volumes: Vec::new(), step: Step::Delete(file.clone()) }
}

/// The volume whose record has a backup.
pub(super) fn owner(backup: &Backup) -> &str {
    backup.volumes.first().map_or("", String::as_str)
}

/// All backups, the oldest first. Each is in the record of the volume that the user has named.
pub fn all_backups(view: &dyn ClusterView) -> Vec<&Backup> {
    let mut all: Vec<&Backup> = view.records().volumes.values().flat_map(|record| &record.backups).collect();
    all.sort_by_key(|backup| backup.number);
    all
}

/// The backup with a number, or else the last one that was made of a volume while it was current.
pub fn find_backup<'a>(
    view: &'a dyn ClusterView,
    volume: &str,
    number: Option<u64>,
) -> Result<&'a Backup, MarathonError> {
    let is_meant = |backup: &&Backup| {
        number.map_or_else(
            || !backup.is_of_old_copy && backup.volumes.iter().any(|name| name == volume),
            |number| backup.number == number,
        )
    };
    all_backups(view).into_iter().rfind(is_meant).ok_or_else(|| {
        let missing = number.map_or_else(
            || format!("{volume} has no backup"),
            |number| format!("there is no backup {number}"),
        );
        MarathonError::NotFound(format!("{missing}; `mesita volume backups` lists them"))
    })
}

/// Records the outcome of a backup that has ended, and removes those that its schedule no longer keeps.
pub(super) fn note_backup(
    view: &dyn ClusterView,
    transfer: &Transfer,
    draft: &mut RecordsDraft,
    now: Timestamp,
) {
    let (Purpose::Backup { file, is_scheduled, schedule, .. }, Some(volume)) =
        (&transfer.purpose, transfer.volumes.first())
    else {
        return;
    };
    let record = draft.volume(view.records(), &volume.name);
    let number = is_scheduled.then(|| schedule.unwrap_or(FIRST_SCHEDULE));
    let own = record.schedules.iter().position(|one| Some(one.number) == number);
    if let Some(at) = own.filter(|_| transfer.phase != Phase::Cancelled) {
        record.schedules[at].failure.clone_from(&transfer.problem);
    }
    if transfer.phase != Phase::Done {
        return;
    }
    // A volume may be given up while the archive is written.
    let is_of_earlier_volume = transfer.volumes.iter().any(|volume| {
        let current = current_copy(view, &volume.name).and_then(|current| current.stamp);
        volume.source.as_ref().is_some_and(|source| current.is_none_or(|own| own.identity != source.identity))
    });
    let is_comparable = |one: &&Backup| {
        !one.is_of_old_copy
            && one.volumes == transfer.names()
            && (one.file.is_encrypted(), one.file.is_dump()) == (file.is_encrypted(), file.is_dump())
    };
    // Later backups may have passed a slow upload.
    let position = record.backups.partition_point(|other| other.number < transfer.number);
    // A second empty backup is no all-clear.
    let previous_bytes = match record.backups[..position].iter().rfind(is_comparable) {
        Some(previous) if previous.has_shrunk() => previous.previous_bytes,
        previous => previous.map(|one| one.bytes),
    };
    record.backups.insert(
        position,
        Backup {
            number: transfer.number,
            time: transfer.released.unwrap_or(transfer.started),
            volumes: transfer.names(),
            bytes: transfer.bytes.unwrap_or(0),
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
    let unneeded = own.map(|at| expired(record, &record.schedules[at])).unwrap_or_default();
    // The cluster may be lost before its bucket has a state that knows the new backup.
    let is_last_known = |backup: &Backup| {
        view.records().cluster_backups.iter().any(|one| one.backups.contains(&backup.number))
    };
    let unneeded: Vec<Backup> = unneeded
        .into_iter()
        .filter(|backup| !is_restored(view, backup) && !is_last_known(backup))
        .cloned()
        .collect();
    unneeded.into_iter().for_each(|backup| delete_backup(view, backup, draft, now));
}

/// Keeps all schedules from removing the backups that a volume has now, because its data is given up.
pub(super) fn retain_backups(view: &dyn ClusterView, volume: &str, draft: &mut RecordsDraft) {
    let is_due =
        |backup: &Backup| !backup.is_of_earlier_volume && backup.volumes.iter().any(|name| name == volume);
    let records = view.records();
    for (name, _) in records.volumes.iter().filter(|(_, record)| record.backups.iter().any(is_due)) {
        let backups = draft.volume(records, name).backups.iter_mut();
        backups.filter(|backup| is_due(backup)).for_each(|backup| backup.is_of_earlier_volume = true);
    }
}

fn is_restored(view: &dyn ClusterView, backup: &Backup) -> bool {
    let mut open = view.records().open_transfers();
    open.any(|transfer| matches!(&transfer.purpose, Purpose::Restore { file, .. } | Purpose::Verify { file, .. } if file.name == backup.file.name))
}

fn delete_backup(view: &dyn ClusterView, backup: Backup, draft: &mut RecordsDraft, now: Timestamp) {
    draft.volume(view.records(), owner(&backup)).backups.retain(|other| other.number != backup.number);
    draft.add_cleanup(deletion(&backup.file), Some(backup), now);
}

/// Begins the removal of a backup. The answer has a `warning` if no node can reach its archive.
pub(super) fn remove_backup(
    view: &dyn ClusterView,
    number: u64,
    now: Timestamp,
) -> Result<(Value, RecordsDraft), MarathonError> {
    let (backup, mut draft) = (find_backup(view, "", Some(number))?, RecordsDraft::new(view.state()));
    if is_restored(view, backup) {
        return Err(MarathonError::Exists(format!(
            "a restore or a verification reads the backup {number}; wait for its end"
        )));
    }
    let record = draft.volume(view.records(), owner(backup));
    // The operator accepts the smaller size.
    if record.backup_before_drop().is_some_and(|full| full.number == number) {
        let later = record.backups.iter_mut().filter(|one| one.number > number);
        later.for_each(|one| one.previous_bytes = None);
    }
    delete_backup(view, backup.clone(), &mut draft, now);
    let answer = match cleaning_agent(view, &deletion(&backup.file)) {
        Some(_) => json!({}),
        None => {
            json!({ "warning": format!("no node of the cluster reaches {} any more, so that archive stays", backup.file) })
        }
    };
    Ok((answer, draft))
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

/// The agent that can carry out a clean-up. `None` if it has left the cluster.
fn cleaning_agent(view: &dyn ClusterView, order: &VolumeOrder) -> Option<String> {
    let agent = match order.file().map(|file| &file.store) {
        Some(BackupStore::S3(_)) => view.nodes().agents().max_by_key(|agent| agent.is_reachable),
        Some(BackupStore::Node { node, agent_id, .. }) => {
            view.nodes().get(agent_id).or_else(|| agent_named(view, node).ok())
        }
        None => view.nodes().get(&order.agent_id),
    };
    agent.map(|agent| agent.id().to_owned())
}
