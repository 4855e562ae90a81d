//! The updates of the registry that take a transfer to its next phase, back to its first one, or to its end.

use mesita_api::jobs::Time;
use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{Machine, Phase, Purpose, Transfer, UPLOAD_PREFIX};
use mesita_api::volume_orders::Step;
use mesita_base::time::Timestamp;
use mesita_definitions::{Reservation, VolumeLocation, ids};

use super::records::RecordsDraft;
use super::transfer_orders::order;
use super::transfers::is_in_place;
use crate::core::Services;

impl Services {
    /// The update after the last step of a phase.
    pub(super) fn next_phase(&mut self, mut transfer: Transfer, now: Timestamp) -> RecordsDraft {
        let mut draft = RecordsDraft::new(&self.state);
        let (from, to) = (transfer.from.clone(), transfer.to.clone());
        match (&transfer.purpose, transfer.phase) {
            (Purpose::Backup { hooks, .. }, Phase::Copying) => {
                let stops = hooks.is_none() || self.hook_task(&transfer).is_none();
                (transfer.phase, transfer.stopped) = (Phase::Finishing, stops.then_some(Time(now)));
            }
            (Purpose::Backup { .. }, Phase::Finishing) => {
                (transfer.phase, transfer.released) = (Phase::Storing, Some(Time(now)))
            }
            (Purpose::Backup { .. }, _) => return self.end_transfer(transfer, Phase::Done, None, now),
            (Purpose::RemoveCopy, _) => {
                draft = self.end_transfer(transfer.clone(), Phase::Done, None, now);
                self.note_copies(&transfer, None, Some(&to), &mut draft);
                let left = transfer
                    .volumes
                    .iter()
                    .flat_map(|volume| self.left_reservations(&volume.name))
                    .filter(|one| one.agent_id == to.agent_id);
                draft
                    .update
                    .reservations
                    .extend(left.map(|one| Reservation { is_released: true, ..Reservation::clone(one) }));
                return draft;
            }
            (_, Phase::Copying) => {
                // From now on, the target may have a copy even if the transfer fails.
                self.note_copies(&transfer, Some(&to).filter(|_| from.host != to.host), None, &mut draft);
                (transfer.phase, transfer.stopped) = (Phase::Finishing, Some(Time(now)));
            }
            _ => {
                self.note_copies(
                    &transfer,
                    Some(&from).filter(|_| from.host != to.host),
                    Some(&to),
                    &mut draft,
                );
                self.relocate(&transfer, &mut draft);
                (transfer.phase, transfer.released) = (Phase::Starting, Some(Time(now)));
            }
        }
        draft.put_transfer(&transfer);
        draft
    }

    /// Changes the old copies of the transfer's volumes of the engine.
    fn note_copies(
        &self,
        transfer: &Transfer,
        added: Option<&Machine>,
        removed: Option<&Machine>,
        draft: &mut RecordsDraft,
    ) {
        for volume in transfer.volumes.iter().filter(|volume| volume.role.is_none()) {
            let mut record = self.operations.records.volume(&volume.name);
            record
                .copies
                .retain(|one| added.into_iter().chain(removed).all(|changed| changed.host != one.host));
            record.copies.extend(added.cloned());
            draft.put_volume(&volume.name, &record);
        }
    }

    /// Records that the volumes are on the target. A persistent volume gets a reservation there, or that which it had before.
    fn relocate(&mut self, transfer: &Transfer, draft: &mut RecordsDraft) {
        let Machine { agent_id, host, .. } = transfer.to.clone();
        for name in transfer.names() {
            let Some(old) = self.reservation_of(&name).cloned() else {
                draft.update.volumes.push(VolumeLocation {
                    name,
                    host: host.clone(),
                    agent_id: agent_id.clone(),
                });
                continue;
            };
            if draft.update.reservations.iter().any(|one| one.instance_id == old.instance_id) {
                continue;
            }
            let earlier = self
                .reservations_with(&name)
                .find(|one| one.agent_id == agent_id && !one.is_released)
                .cloned();
            let new = earlier.map_or_else(
                || Reservation {
                    instance_id: format!("{}.instance-{}", ids::safe(&old.app_id), self.rng.uuid()),
                    host: host.clone(),
                    agent_id: agent_id.clone(),
                    launches: 0,
                    needs_resources: Some(true),
                    ..Reservation::clone(&old)
                },
                |earlier| Reservation::clone(&earlier),
            );
            draft.update.reservations.push(Reservation { is_abandoned: true, ..Reservation::clone(&old) });
            // The instance that has just ended returns to the reservation that was left last.
            let last =
                self.state.reservations().of_app(&old.app_id).map(|one| one.left_order).max().unwrap_or(0);
            let is_wanted = self
                .vacant_reservations(&old.app_id, self.missing_ignoring_delay(&old.app_id))
                .contains(&old)
                || self.is_in_use(&old);
            let left_order = if is_wanted { last + 1 } else { old.left_order };
            draft.update.reservations.push(Reservation {
                is_abandoned: false,
                has_run: true,
                left_order,
                ..new
            });
        }
    }

    /// The update that lets the services start on their old data, and begins another attempt.
    pub(super) fn restart_transfer(&self, transfer: &Transfer, now: Timestamp) -> RecordsDraft {
        let (epoch, interruptions) = (self.operations.records.next_epoch(now), transfer.interruptions + 1);
        let mut draft = RecordsDraft::new(&self.state);
        draft.put_transfer(&Transfer {
            phase: Phase::Copying,
            epoch,
            interruptions,
            stopped: None,
            ..transfer.clone()
        });
        draft
    }

    /// The update that ends a transfer, and has the nodes remove what it leaves.
    pub(super) fn end_transfer(
        &self,
        mut transfer: Transfer,
        phase: Phase,
        problem: Option<String>,
        now: Timestamp,
    ) -> RecordsDraft {
        let mut draft = RecordsDraft::new(&self.state);
        transfer.released = transfer.released.or_else(|| transfer.stopped.map(|_| Time(now)));
        let was_storing = std::mem::replace(&mut transfer.phase, phase) == Phase::Storing;
        (transfer.problem, transfer.ended) = (problem, Some(Time(now)));
        let unneeded = match &transfer.purpose {
            Purpose::Backup { file, .. } => Some(file).filter(|_| was_storing && phase != Phase::Done),
            Purpose::Restore { file } => Some(file).filter(|file| file.name.starts_with(UPLOAD_PREFIX)),
            Purpose::Move | Purpose::RemoveCopy => None,
        };
        if transfer.purpose != Purpose::RemoveCopy {
            draft.add_cleanup(order(&transfer, &transfer.to, Step::Discard), now);
        }
        unneeded.into_iter().for_each(|file| self.delete_file(file, &mut draft, now));
        self.note_backup(&transfer, &mut draft, now);
        draft.put_transfer(&transfer);
        draft
    }

    /// The update that cancels a transfer.
    pub(super) fn cancel_transfer(
        &self,
        transfer: &Transfer,
        now: Timestamp,
    ) -> Result<RecordsDraft, MarathonError> {
        let is_installing = transfer.phase == Phase::Finishing
            && is_in_place(transfer)
            && self.is_reachable(&transfer.to.agent_id);
        if !transfer.phase.is_open() || transfer.phase == Phase::Starting || is_installing {
            return Err(MarathonError::Exists(format!("it is too late to cancel {transfer}")));
        }
        Ok(self.end_transfer(transfer.clone(), Phase::Cancelled, None, now))
    }
}
