//! The records of backups, their schedules and their retention, and the removal of what transfers leave on the nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use mesita_api::cron::Timetable;
use mesita_api::jobs::Time;
use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{
    Backup, BackupFile, BackupStore, MAX_BACKUPS, Phase, Purpose, ScheduleRequest, Transfer,
};
use mesita_api::volume_orders::{OrderState, Step, VolumeOrder};
use mesita_base::time::{Mono, Now, Timestamp};

use super::records::RecordsDraft;
use crate::core::{Effect, Services};

/// Longest time between two looks at a schedule. Its next time is one of the wall clock, which may be set forward.
const MAX_SLEEP: Duration = Duration::from_secs(15);
/// Time from a failed clean-up until its next attempt.
const CLEANUP_RETRY_DELAY: Duration = Duration::from_secs(20);
/// A clean-up that has not succeeded for so long is given up.
const CLEANUP_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The attempts of clean-ups, by their names.
#[derive(Debug, Default)]
pub(super) struct CleanupProgress(BTreeMap<String, CleanupAttempt>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CleanupAttempt {
    Ordered(u64),
    DueAt(Mono),
    Done,
}

impl CleanupProgress {
    pub(super) fn on_answer(&mut self, round: u64, state: &OrderState, now: Mono) {
        if let Some(attempt) = self.0.values_mut().find(|attempt| **attempt == CleanupAttempt::Ordered(round))
        {
            *attempt = match state {
                OrderState::Working(_) => CleanupAttempt::DueAt(now),
                OrderState::Done(_) => CleanupAttempt::Done,
                OrderState::Failed(_) => CleanupAttempt::DueAt(now.after(CLEANUP_RETRY_DELAY)),
            };
        }
    }
}

impl Services {
    /// All backups, the oldest first. Each is in the record of the volume that the user has named.
    pub(super) fn backups(&self) -> Vec<&Backup> {
        let mut all: Vec<&Backup> =
            self.operations.records.volumes.values().flat_map(|record| &record.backups).collect();
        all.sort_by_key(|backup| backup.number);
        all
    }

    /// The backup with a number, or else the last one that has a volume.
    pub(super) fn find_backup(&self, volume: &str, number: Option<u64>) -> Result<&Backup, MarathonError> {
        let is_meant = |backup: &&Backup| {
            number.map_or_else(
                || backup.volumes.iter().any(|name| name == volume),
                |number| backup.number == number,
            )
        };
        self.backups().into_iter().rfind(is_meant).ok_or_else(|| {
            let missing = number.map_or_else(
                || format!("{volume} has no backup"),
                |number| format!("there is no backup {number}"),
            );
            MarathonError::NotFound(format!("{missing}; `mesita volume backups` lists them"))
        })
    }

    /// Records the outcome of a backup that has ended, and removes those that its schedule no longer keeps.
    pub(super) fn note_backup(&self, transfer: &Transfer, draft: &mut RecordsDraft, now: Timestamp) {
        let (Purpose::Backup { file, is_scheduled, .. }, Some(volume)) =
            (&transfer.purpose, transfer.volumes.first())
        else {
            return;
        };
        let mut record = self.operations.records.volume(&volume.name);
        if *is_scheduled {
            record.failure.clone_from(&transfer.problem);
        }
        if transfer.phase == Phase::Done {
            record.backups.push(Backup {
                number: transfer.number,
                time: transfer.released.unwrap_or(transfer.started),
                volumes: transfer.names(),
                bytes: transfer.bytes.unwrap_or(0),
                file: file.clone(),
                is_scheduled: *is_scheduled,
            });
            let keep = record
                .schedule
                .as_ref()
                .filter(|_| *is_scheduled)
                .map_or(usize::MAX, |schedule| schedule.keep);
            let scheduled = record.backups.iter().rev().filter(|backup| backup.is_scheduled);
            let expired: Vec<Backup> =
                scheduled.skip(keep).filter(|backup| !self.is_restored(backup)).cloned().collect();
            expired.iter().for_each(|backup| self.delete_file(&backup.file, draft, now));
            record.backups.retain(|backup| !expired.contains(backup));
        }
        draft.put_volume(&volume.name, &record);
    }

    fn is_restored(&self, backup: &Backup) -> bool {
        let mut open = self.operations.records.open_transfers();
        open.any(|transfer| matches!(&transfer.purpose, Purpose::Restore { file } if file.name == backup.file.name))
    }

    pub(super) fn delete_file(&self, file: &BackupFile, draft: &mut RecordsDraft, now: Timestamp) {
        let order = VolumeOrder {
            epoch: 0,
            agent_id: String::new(),
            volumes: Vec::new(),
            step: Step::Delete(file.clone()),
        };
        draft.add_cleanup(order, now);
    }

    pub(super) fn remove_backup(&self, number: u64, now: Timestamp) -> Result<RecordsDraft, MarathonError> {
        let (backup, mut draft) = (self.find_backup("", Some(number))?, RecordsDraft::new(&self.state));
        if self.is_restored(backup) {
            return Err(MarathonError::Exists(format!(
                "a restore reads the backup {number}; wait for its end"
            )));
        }
        let name = backup.volumes.first().map_or("", String::as_str);
        let mut record = self.operations.records.volume(name);
        record.backups.retain(|other| other.number != number);
        draft.put_volume(name, &record);
        self.delete_file(&backup.file, &mut draft, now);
        Ok(draft)
    }

    pub(super) fn set_schedule(
        &self,
        volume: &str,
        schedule: Option<&ScheduleRequest>,
        now: Timestamp,
    ) -> Result<RecordsDraft, MarathonError> {
        let (mut record, mut draft) =
            (self.operations.records.volume(volume), RecordsDraft::new(&self.state));
        record.schedule = match schedule {
            None if record.schedule.is_none() => {
                return Err(MarathonError::NotFound(format!(
                    "{volume} has no schedule; `mesita volume backups` lists them"
                )));
            }
            None => None,
            Some(schedule) => {
                let problem = self
                    .group_problem(&self.volume_group(volume)?)
                    .or_else(|| Timetable::new(&schedule.cron, &schedule.time_zone).err());
                let is_kept = (1..=MAX_BACKUPS).contains(&schedule.keep);
                if let Some(problem) = problem.or_else(|| {
                    (!is_kept).then(|| format!("a schedule keeps from 1 to {MAX_BACKUPS} backups"))
                }) {
                    return Err(MarathonError::BadRequest(problem));
                }
                Some(ScheduleRequest { store: self.checked_store(&schedule.store)?, ..schedule.clone() })
            }
        };
        (record.done_until, record.failure) = (Time(now), None);
        draft.put_volume(volume, &record);
        Ok(draft)
    }

    /// When the next backup of a volume is due.
    pub(super) fn next_backup(&self, volume: &str) -> Option<Timestamp> {
        let record = self.operations.records.volumes.get(volume)?;
        let schedule = record.schedule.as_ref()?;
        Timetable::new(&schedule.cron, &schedule.time_zone).ok()?.next_after(record.done_until.0)
    }

    /// Begins the first backup that is due. All times that have passed meanwhile lead to this one.
    pub(super) fn advance_schedules(&mut self, now: Now, _effects: &mut Vec<Effect>) -> Option<RecordsDraft> {
        let names = self.operations.records.volumes.keys();
        let times: Vec<(String, Timestamp)> =
            names.filter_map(|name| Some((name.clone(), self.next_backup(name)?))).collect();
        for (name, due) in times {
            if due > now.wall {
                self.operations.wake_at(now.mono.after(due.since(now.wall).min(MAX_SLEEP)));
                continue;
            }
            let mut record = self.operations.records.volume(&name);
            let mut draft = match self.plan_backup(&name, None, None, true, now.wall) {
                Ok(transfer) => self.begin_transfer(&transfer),
                // The end of the other transfer wakes the schedule.
                Err(MarathonError::Exists(_)) => continue,
                Err(refusal) => {
                    record.failure = Some(refusal.to_string());
                    RecordsDraft::new(&self.state)
                }
            };
            record.done_until = Time(now.wall);
            draft.put_volume(&name, &record);
            return Some(draft);
        }
        None
    }

    pub(super) fn advance_cleanups(&mut self, now: Now, effects: &mut Vec<Effect>) -> Option<RecordsDraft> {
        let cleanups = self.operations.records.cleanups.clone();
        self.operations.cleanups.0.retain(|name, _| cleanups.contains_key(name));
        let mut draft = RecordsDraft::new(&self.state);
        for (name, cleanup) in cleanups {
            let agent_id = self.cleaning_agent(&cleanup.order);
            let attempt =
                self.operations.cleanups.0.get(&name).copied().unwrap_or(CleanupAttempt::DueAt(now.mono));
            match (attempt, agent_id) {
                (CleanupAttempt::Done, _) | (_, None) => draft.remove_cleanup(&name),
                _ if now.wall.since(cleanup.since.0) > CLEANUP_LIFETIME => draft.remove_cleanup(&name),
                (CleanupAttempt::DueAt(at), _) if at > now.mono => self.operations.wake_at(at),
                (CleanupAttempt::DueAt(_), Some(agent_id)) if self.is_reachable(&agent_id) => {
                    let round = self.operations.next_round();
                    self.operations.cleanups.0.insert(name, CleanupAttempt::Ordered(round));
                    effects.push(Effect::OrderVolumes {
                        round,
                        order: Box::new(VolumeOrder { agent_id, ..cleanup.order }),
                    });
                }
                _ => {}
            }
        }
        (!draft.update.records.is_empty()).then_some(draft)
    }

    /// The agent that can carry out a clean-up. `None` if it has left the cluster.
    fn cleaning_agent(&self, order: &VolumeOrder) -> Option<String> {
        let agent = match order.file().map(|file| &file.store) {
            Some(BackupStore::S3(_)) => {
                self.nodes.iter().map(|(_, agent)| agent).max_by_key(|agent| agent.is_reachable)
            }
            Some(BackupStore::Node { node, agent_id, .. }) => {
                self.nodes.get(agent_id).or_else(|| self.agent_named(node).ok())
            }
            None => self.nodes.get(&order.agent_id),
        };
        agent.map(|agent| agent.id().to_owned())
    }
}
