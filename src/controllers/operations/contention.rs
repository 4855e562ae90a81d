//! Decides what happens when two transfers want the same volume. They take turns, with two exceptions:
//!
//! - A restore, or the choice of a copy, cancels the backups and verifications in its way. The data that it replaces stays as an
//!   old copy.
//! - A backup whose store is slow lets other transfers pass, except for further backups to that store. Its node has set the
//!   snapshot aside. A quick backup keeps its turn, so that the disk needs room for only one snapshot.

use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{BackupStore, Phase, Purpose, Transfer};
use mesita_base::time::Timestamp;

use super::records::RecordsDraft;
use super::transfer_plan::refused;
use super::volume_groups::VolumeGroup;
use crate::View;

/// Most transfers at the same time, without slow uploads. Each takes a thread and a connection on two nodes.
const MAX_OPEN_TRANSFERS: usize = 16;

/// Whether a backup lets other transfers pass. No other open transfer has a problem in its record.
pub(super) fn is_slow_upload(transfer: &Transfer) -> bool {
    transfer.phase == Phase::Storing && transfer.problem.is_some()
}

fn busy(open: &Transfer) -> MarathonError {
    let number = open.number;
    MarathonError::Exists(format!(
        "{open} goes on; wait for it, or end it with `mesita volume cancel {number}`"
    ))
}

impl View {
    fn exclusive_transfers(&self) -> impl Iterator<Item = &Transfer> {
        self.records().open_transfers().filter(|transfer| !is_slow_upload(transfer))
    }

    /// The transfer that has a volume to itself.
    #[must_use]
    pub fn transfer_of(&self, volume: &str) -> Option<&Transfer> {
        self.exclusive_transfers().find(|transfer| transfer.has_volume(volume))
    }

    /// Refuses any change of a volume that an unreadable record holds.
    pub(super) fn check_record(&self, volume: &str) -> Result<(), MarathonError> {
        match self.records().unreadable_hold(volume) {
            Some(problem) => refused(problem.to_owned()),
            None => Ok(()),
        }
    }

    pub(super) fn check_free(&self, volume: &str) -> Result<(), MarathonError> {
        self.check_record(volume)?;
        match self.transfer_of(volume) {
            Some(open) => Err(busy(open)),
            None => check_count(self.exclusive_transfers().count()),
        }
    }

    /// Like [`Self::check_free`], for a transfer that cancels backups and verifications.
    pub(super) fn check_replaceable(&self, volume: &str) -> Result<(), MarathonError> {
        self.check_record(volume)?;
        match self.transfer_of(volume) {
            Some(open) if !open.only_reads() => Err(busy(open)),
            _ => Ok(()),
        }
    }

    /// The group of a volume, if a transfer of it can begin.
    pub(super) fn free_group(&self, volume: &str, has_readers: bool) -> Result<VolumeGroup, MarathonError> {
        let group = self.volume_group(volume, has_readers)?;
        group.volumes.iter().try_for_each(|volume| self.check_free(&volume.name))?;
        self.group_problem(&group).map_or(Ok(group), refused)
    }

    /// The group of a volume, if it can get other data after [`Self::cancel_readers`].
    pub(super) fn replaceable_group(&self, volume: &str) -> Result<VolumeGroup, MarathonError> {
        let group = self.volume_group(volume, false)?;
        group.volumes.iter().try_for_each(|volume| self.check_replaceable(&volume.name))?;
        check_count(self.exclusive_transfers().filter(|open| !open.only_reads()).count())?;
        self.group_problem(&group).map_or(Ok(group), refused)
    }

    /// Cancels the backups and verifications that are in the way of new transfers. Returns a warning for each.
    pub(super) fn cancel_readers(
        &self,
        new: &[Transfer],
        draft: &mut RecordsDraft,
        now: Timestamp,
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        for open in self.exclusive_transfers().filter(|open| open.only_reads()) {
            let mut replacing = new.iter().filter(|one| one.replaces_data() && one.phase.is_open());
            let Some(first) = replacing.find(|one| one.volumes.iter().any(|own| open.has_volume(&own.name)))
            else {
                continue;
            };
            self.end_one(
                open.clone(),
                Phase::Cancelled,
                Some(format!("{first} has cancelled it")),
                draft,
                now,
            );
            warnings.push(format!("this cancels {open} (transfer {})", open.number));
        }
        warnings
    }

    pub(super) fn check_no_slow_upload(
        &self,
        volume: &str,
        store: &BackupStore,
    ) -> Result<(), MarathonError> {
        for open in self.records().open_transfers().filter(|open| open.has_volume(volume)) {
            if matches!(&open.purpose, Purpose::Backup { file, .. } if file.store.is_same(store)) {
                return Err(busy(open));
            }
        }
        Ok(())
    }

    /// Whether a backup still reads a volume of the services in a group.
    pub(crate) fn takes_snapshot_in(&self, group: &str) -> bool {
        let prefix = format!("{group}/");
        self.records().open_transfers().any(|open| {
            matches!(open.purpose, Purpose::Backup { .. })
                && open.phase != Phase::Storing
                && self.is_reachable(&open.from.agent_id)
                && open.services.iter().any(|id| id.starts_with(&prefix))
        })
    }

    /// Whether a transfer needs a container, and has outlived its services, as after `mesita down`.
    pub(super) fn has_lost_its_services(&self, transfer: &Transfer) -> bool {
        let needs_container = match &transfer.purpose {
            Purpose::Backup { hooks, dump, .. } => {
                transfer.phase == Phase::Finishing
                    && transfer.stopped.is_none()
                    && (hooks.is_some() || dump.is_some())
            }
            purpose => matches!(purpose, Purpose::Verify { .. }),
        };
        needs_container
            && !transfer.services.is_empty()
            && transfer.services.iter().all(|id| !self.state().apps().contains_key(id))
    }

    /// The update with which a backup becomes a slow upload.
    pub(super) fn let_others_pass(&self, transfer: &Transfer) -> RecordsDraft {
        let mut draft = RecordsDraft::new(self.state());
        let problem = Some("the store is slow, or does not answer".to_owned());
        draft.put_transfer(&Transfer { problem, ..transfer.clone() });
        draft
    }
}

fn check_count(open: usize) -> Result<(), MarathonError> {
    if open >= MAX_OPEN_TRANSFERS {
        return Err(MarathonError::Exists(format!(
            "{MAX_OPEN_TRANSFERS} transfers go on, which is the limit; wait for one of them"
        )));
    }
    Ok(())
}
