//! Proves that a service works on a backup. The node of the volume does all of that in one step, and no service stops.

use mesita_api::backup_policy::BackupPolicy;
use mesita_api::jobs::Time;
use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{Backup, BackupFile, Purpose, Transfer, other_volume_problem};
use mesita_base::time::Timestamp;

use super::backups::owner;
use super::records::RecordsDraft;
use super::transfer_plan::refused;
use super::volume_groups::VolumeGroup;
use crate::View;

impl View {
    /// Plans the verification of a backup. Without a `command`, that of a declared schedule counts.
    pub(super) fn plan_verification(
        &self,
        volume: &str,
        number: Option<u64>,
        command: Option<&String>,
        now: Timestamp,
    ) -> Result<Transfer, MarathonError> {
        let (group, backup) = (self.free_group(volume, false)?, self.find_backup(volume, number)?);
        self.check_containers(&group, "a verification")?;
        other_volume_problem(volume, &backup.volumes).map_or(Ok(()), refused)?;
        let group = self.narrowed(group, |one| backup.volumes.contains(&one.name));
        let mut schedules =
            self.records().volumes.get(volume).into_iter().flat_map(|record| &record.schedules);
        let command =
            command.or_else(|| schedules.find_map(|one| one.policy()?.verify_command.as_ref())).cloned();
        let file =
            BackupFile { store: self.usable_store(&backup.file.store)?, name: backup.file.name.clone() };
        let (purpose, machine) =
            (Purpose::Verify { backup: backup.number, file, command }, self.readable_machine(&group)?);
        Ok(self.new_transfer(purpose, group, machine.clone(), machine, now))
    }

    /// Checks that a node can find the containers of a group for some `work`, and that each master can go on with it.
    pub(super) fn check_containers(&self, group: &VolumeGroup, work: &str) -> Result<(), MarathonError> {
        if !self.has_copy_records() {
            return Err(MarathonError::NotImplemented(format!("upgrade all masters for {work}")));
        }
        let persistent = group.volumes.iter().find(|volume| volume.role.is_some());
        persistent.map_or(Ok(()), |volume| {
            refused(format!("{work} needs Docker volumes, and {} is a persistent one", volume.name))
        })
    }

    /// Records the outcome of a verification.
    pub(super) fn note_verification(
        &self,
        number: u64,
        failure: Option<String>,
        draft: &mut RecordsDraft,
        now: Timestamp,
    ) {
        let Ok(known) = self.find_backup("", Some(number)) else { return };
        if let Some(backup) =
            draft.volume(self.records(), owner(known)).backups.iter_mut().find(|one| one.number == number)
        {
            backup.verified = failure.is_none().then_some(Time(now)).or(backup.verified);
            backup.verification_failure = failure;
        }
    }

    /// The backups whose declared verifications are still to come or go on, each with its volume and its policy. They are the last
    /// one of a schedule, and the last one that a user has made in its store.
    pub(super) fn due_verifications(&self) -> Vec<(&str, &Backup, &BackupPolicy)> {
        let mut due = Vec::new();
        for (name, record, schedule) in self.schedules() {
            let Some(declaration) = &schedule.declared else { continue };
            let policy = &declaration.policy;
            let scheduled = record.backups.iter().rfind(|backup| schedule.has_made(backup));
            let mut in_store =
                record.backups.iter().filter(|one| one.file.store.is_same(&schedule.schedule.store));
            let by_hand = in_store.next_back().filter(|last| !last.is_scheduled && !last.is_of_old_copy);
            for backup in by_hand.into_iter().chain(scheduled) {
                let is_untried = backup.verified.is_none() && backup.verification_failure.is_none();
                if is_untried && (policy.verifies() || self.awaits_proof(backup, declaration)) {
                    due.push((name.as_str(), backup, policy));
                }
            }
        }
        due
    }

    /// Begins the first of these that can begin.
    pub(super) fn advance_verifications(&self, now: Timestamp) -> Option<RecordsDraft> {
        self.due_verifications().into_iter().find_map(|(name, last, policy)| {
            match self.plan_verification(name, Some(last.number), policy.verify_command.as_ref(), now) {
                Ok(transfer) => Some(self.begin_transfer(&transfer)),
                // The end of the other transfer leads here again.
                Err(MarathonError::Exists(_)) => None,
                Err(refusal) => {
                    let mut draft = RecordsDraft::new(self.state());
                    self.note_verification(last.number, Some(refusal.to_string()), &mut draft, now);
                    Some(draft)
                }
            }
        })
    }
}
