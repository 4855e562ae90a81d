//! The registry updates that advance a transfer to its next phase, restart it, or finish it.
//!
//! Moves, restores and copy choices go through `Copying` → `Finishing` → `Starting`; backups go through `Copying` →
//! `Finishing` → `Storing`. Services are stopped only during `Finishing`. The update that completes this phase also
//! makes the new copy current.
//!
//! - A *stamp* identifies a copy: an id, a generation that increases with each new copy, and the volume's identity.
//! - An attempt's *epoch* is a fencing token. A volume's `fence` is the epoch of its last failed attempt.
//! - A *survey* is a node's report of the copies that it has.

use mesita_api::copies::{CopyState, KnownCopy, Stamp, copy_id};
use mesita_api::jobs::Time;
use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{Machine, Phase, Purpose, Transfer, UPLOAD_PREFIX, Volume};
use mesita_api::volume_orders::Step;
use mesita_base::rng::Rng;
use mesita_base::time::Timestamp;
use mesita_definitions::ids;
use mesita_state::{Reservation, VolumeLocation};

use super::backups::{deletion_order, note_backup, numbered_backup, retain_backups};
use super::copies::{break_history, current_copy, is_same_place};
use super::dump_proofs::note_loaded_dump;
use super::records::RecordsDraft;
use super::replica_restores::joint_transfers;
use super::reservations::{left_reservations, reservation_of, reservations_with};
use super::transfer_orders::{hook_task, order, with_sources};
use super::transfer_plan::usable_store;
use super::verification::note_verification;
use super::volume_kind::{HasVolumeKind, VolumeKind};
use crate::{ClusterView, VolumesView};

/// The update after the last step of a phase.
pub(super) fn next_phase(
    view: &dyn VolumesView,
    mut transfer: Transfer,
    draft: &mut RecordsDraft,
    rng: &mut Rng,
    now: Timestamp,
) {
    transfer.is_source_lost |= transfer.replaces_data() && !view.is_reachable(&transfer.from.agent_id);
    match (&transfer.purpose, transfer.phase) {
        (Purpose::Backup { hooks, pauses, dump, .. }, Phase::Copying) => {
            let stops = !pauses
                && dump.is_none()
                && !transfer.backs_up_old_copy()
                && (hooks.is_none() || hook_task(view, &transfer).is_none());
            transfer.volumes = with_sources(view, &transfer);
            transfer.phase = Phase::Finishing;
            transfer.stopped = if stops { Some(Time(now)) } else { None };
        }
        (Purpose::Backup { .. }, Phase::Finishing) => {
            transfer.phase = Phase::Storing;
            transfer.released = Some(Time(now));
        }
        (Purpose::Backup { .. } | Purpose::Verify { .. }, _) => {
            return end_single_transfer(view, transfer, Phase::Done, None, draft, now);
        }
        (Purpose::RemoveCopy, _) => {
            end_single_transfer(view, transfer.clone(), Phase::Done, None, draft, now);
            for volume in &transfer.volumes {
                forget_copy(view, volume, &transfer.to, draft);
            }
            return;
        }
        (_, Phase::Copying) => {
            assign_stamps(view, &mut transfer, draft, rng);
            transfer.phase = Phase::Finishing;
            transfer.stopped = Some(Time(now));
        }
        _ => {
            for volume in &transfer.volumes {
                switch_copy(view, &transfer, volume, draft, now);
            }
            relocate(view, &transfer, draft, rng);
            transfer.phase = Phase::Starting;
            transfer.released = Some(Time(now));
        }
    }
    draft.put_transfer(&transfer);
}

/// Chooses the stamps of the copies that a transfer mounts. All its attempts use the same ones.
fn assign_stamps(view: &dyn ClusterView, transfer: &mut Transfer, draft: &mut RecordsDraft, rng: &mut Rng) {
    let id = copy_id(rng.bits());
    let records = view.records();
    transfer.volumes = with_sources(view, transfer);
    for volume in &mut transfer.volumes {
        let record = draft.volume(records, &volume.name);
        if view.has_copy_records() {
            let identity = volume.source.as_ref().map_or(&id, |source| &source.identity).clone();
            volume.stamp.get_or_insert_with(|| Stamp {
                identity,
                generation: record.next_generation(),
                id: id.clone(),
            });
        } else if volume.kind() == VolumeKind::Docker
            && transfer.from.host != transfer.to.host
            && record.copies.iter().all(|copy| copy.machine.host != transfer.to.host)
        {
            // From now on, the target may have a copy even if the transfer fails, and no survey finds it.
            record.copies.push(KnownCopy { machine: transfer.to.clone(), ..KnownCopy::default() });
        }
    }
}

/// Records that the copy which a transfer has mounted is the current one, and that the one before is old.
fn switch_copy(
    view: &dyn ClusterView,
    transfer: &Transfer,
    volume: &Volume,
    draft: &mut RecordsDraft,
    now: Timestamp,
) {
    let former = current_copy(view, &volume.name);
    let former_stamp = former.as_ref().and_then(|former| former.stamp.as_ref());
    if let (Some(old), Some(new)) = (former_stamp, &volume.stamp)
        && old.identity != new.identity
    {
        retain_backups(view, &volume.name, draft);
    }
    let record = draft.volume(view.records(), &volume.name);
    // A chosen copy is no old one any more. And the target renames a copy without a stamp, which its next survey lists anew.
    let is_gone = |copy: &KnownCopy| match &copy.stamp {
        Some(stamp) => transfer.purpose == Purpose::UseCopy && volume.source.as_ref() == Some(stamp),
        None => is_same_place(&copy.machine, &transfer.to, volume.kind()),
    };
    let state = match transfer.purpose {
        Purpose::Move => CopyState::Moved,
        _ if transfer.is_source_lost => CopyState::Diverged,
        _ => CopyState::Replaced,
    };
    // A machine that has never answered a restored cluster is probably gone for good. Its copy gets no time, which keeps
    // `VolumeRecord::diverged_copies` from warning of it.
    let is_of_lost_cluster =
        transfer.is_source_lost && former.as_ref().is_some_and(|former| record.awaits(&former.machine));
    if transfer.replaces_data() {
        let is_choice = transfer.purpose == Purpose::UseCopy;
        break_history(record, if is_choice { CopyState::Replaced } else { CopyState::Diverged });
    }
    let since = Some(Time(now));
    // Without records of copies, the reservation that a persistent volume leaves stands for its old copy.
    if let Some(former) = former
        && (view.has_copy_records() || volume.kind() == VolumeKind::Docker)
    {
        let since = if is_of_lost_cluster { None } else { since };
        record.copies.push(KnownCopy { state, since, replaced_in: Some(transfer.epoch), ..former });
    }
    record.copies.retain(|copy| !is_gone(copy));
    if view.has_copy_records() {
        let machine = transfer.to.clone();
        let stamp = volume.stamp.clone();
        record.current =
            Some(KnownCopy { machine, stamp, since, state: CopyState::Current, ..KnownCopy::default() });
        record.role.clone_from(&volume.role);
    }
}

/// Records that the operator stays with the current copies of a transfer's volumes.
pub(super) fn keep_current_copies(view: &dyn ClusterView, transfer: &Transfer, draft: &mut RecordsDraft) {
    for volume in &transfer.volumes {
        let record = draft.volume(view.records(), &volume.name);
        let open = record.copies.iter_mut().filter(|copy| copy.state.is_undecided());
        for copy in open {
            copy.state = CopyState::Replaced;
        }
        record.awaited.clear();
    }
}

/// Forgets a copy that was removed. The last one of a persistent volume on its agent takes the reservation along.
fn forget_copy(view: &dyn ClusterView, volume: &Volume, machine: &Machine, draft: &mut RecordsDraft) {
    let is_there = |copy: &KnownCopy| is_same_place(&copy.machine, machine, volume.kind());
    let record = draft.volume(view.records(), &volume.name);
    record.copies.retain(|copy| !is_there(copy) || copy.stamp != volume.source);
    if volume.kind() == VolumeKind::Docker && view.nodes().has_left(machine) {
        record.forgotten.extend(volume.source.as_ref().map(|stamp| stamp.id.clone()));
    }
    if !record.copies.iter().any(is_there) {
        let left = left_reservations(view, &volume.name).filter(|one| one.agent_id == machine.agent_id);
        let released = left.map(|one| Reservation { is_released: true, ..Reservation::clone(one) });
        draft.update.reservations.extend(released);
    }
}

/// Records that an attempt has stopped the services in vain. The next launch undoes what its node has done meanwhile.
fn record_fence(view: &dyn ClusterView, transfer: &Transfer, draft: &mut RecordsDraft) {
    if transfer.phase != Phase::Finishing {
        return;
    }
    for volume in transfer.volumes.iter().filter(|volume| volume.stamp.is_some()) {
        draft.volume(view.records(), &volume.name).fence = transfer.epoch;
    }
}

/// Records the copies that a move or a restore may have mounted on another machine, in any attempt, without a switch to them.
/// Unknown ones would pass for data of an earlier cluster once the volume is removed. After the clean-up, a survey drops
/// those that do not exist. `transfer` still has the phase in which it has ended.
fn note_leftover_copies(
    view: &dyn ClusterView,
    transfer: &Transfer,
    draft: &mut RecordsDraft,
    now: Timestamp,
) {
    let sends = matches!(transfer.purpose, Purpose::Move | Purpose::Restore { .. });
    if !sends || transfer.phase == Phase::Starting || transfer.from.host == transfer.to.host {
        return;
    }
    for volume in
        transfer.volumes.iter().filter(|volume| volume.stamp.is_some() && volume.kind() == VolumeKind::Docker)
    {
        draft.volume(view.records(), &volume.name).copies.push(KnownCopy {
            machine: transfer.to.clone(),
            stamp: volume.stamp.clone(),
            state: CopyState::Replaced,
            since: Some(Time(now)),
            ..KnownCopy::default()
        });
    }
}

/// Whether a transfer had a stamp for a new copy of this volume, and that copy is not the current one.
pub(super) fn is_left_over(view: &dyn ClusterView, volume: &Volume) -> bool {
    volume.stamp.is_some() && current_copy(view, &volume.name).is_none_or(|copy| copy.stamp != volume.stamp)
}

/// Records that the volumes are on the target. A persistent volume gets a reservation there, or that which it had before.
fn relocate(view: &dyn VolumesView, transfer: &Transfer, draft: &mut RecordsDraft, rng: &mut Rng) {
    let Machine { agent_id, host, .. } = transfer.to.clone();
    for name in transfer.names() {
        let Some(old) = reservation_of(view, &name).cloned() else {
            draft.update.volumes.push(VolumeLocation {
                name,
                host: host.clone(),
                agent_id: agent_id.clone(),
            });
            continue;
        };
        // Several volumes can share one reservation.
        if draft.update.reservations.iter().any(|one| one.instance_id == old.instance_id) {
            continue;
        }
        let earlier = reservations_with(view, &name)
            .find(|reservation| reservation.agent_id == agent_id && !reservation.is_released)
            .cloned();
        let new = match earlier {
            None => Reservation {
                instance_id: format!("{}.instance-{}", ids::safe(&old.app_id), rng.uuid()),
                host: host.clone(),
                agent_id: agent_id.clone(),
                launches: 0,
                needs_resources: Some(true),
                ..Reservation::clone(&old)
            },
            Some(earlier) => Reservation::clone(&earlier),
        };
        draft.update.reservations.push(Reservation { is_abandoned: true, ..Reservation::clone(&old) });
        // The instance that has just ended returns to the reservation that was left last.
        let last = view
            .state()
            .reservations()
            .of_app(&old.app_id)
            .map(|reservation| reservation.left_order)
            .max()
            .unwrap_or(0);
        let is_wanted = view.awaited_reservations(&old.app_id).contains(&old) || view.is_in_use(&old);
        let left_order = if is_wanted { last + 1 } else { old.left_order };
        draft.update.reservations.push(Reservation { is_abandoned: false, has_run: true, left_order, ..new });
    }
}

/// The update that lets the services start on their old data, and begins another attempt.
pub(super) fn restart_transfer(view: &dyn ClusterView, transfer: &Transfer, now: Timestamp) -> RecordsDraft {
    let epoch = view.records().next_epoch(now);
    let interruptions = transfer.interruptions + 1;
    let mut draft = RecordsDraft::new(view.state());
    record_fence(view, transfer, &mut draft);
    draft.put_transfer(&Transfer {
        phase: Phase::Copying,
        epoch,
        interruptions,
        stopped: None,
        ..transfer.clone()
    });
    draft
}

/// The update that ends a transfer and, in the restore of all replicas of a service, the transfers of the others.
pub(super) fn end_transfer(
    view: &dyn ClusterView,
    transfer: &Transfer,
    phase: Phase,
    problem: Option<&str>,
    now: Timestamp,
) -> RecordsDraft {
    let mut draft = RecordsDraft::new(view.state());
    for one in joint_transfers(view, transfer) {
        let problem = match problem {
            Some(problem) if one.number != transfer.number => Some(format!("{transfer} failed: {problem}")),
            problem => problem.map(str::to_owned),
        };
        end_single_transfer(view, one.clone(), phase, problem, &mut draft, now);
    }
    if let Some(numbers) = view.records().joint_numbers(transfer.number) {
        draft.remove_joint_record(numbers);
    }
    draft
}

/// Ends a transfer, and has the nodes remove what it leaves.
pub(super) fn end_single_transfer(
    view: &dyn ClusterView,
    mut transfer: Transfer,
    phase: Phase,
    problem: Option<String>,
    draft: &mut RecordsDraft,
    now: Timestamp,
) {
    record_fence(view, &transfer, draft);
    note_leftover_copies(view, &transfer, draft, now);
    if transfer.stopped.is_some() && transfer.released.is_none() {
        transfer.released = Some(Time(now));
    }
    let was_storing = transfer.phase == Phase::Storing;
    transfer.phase = phase;
    transfer.problem = problem;
    transfer.ended = Some(Time(now));
    if let Purpose::Verify { backup, ref file, .. } = transfer.purpose {
        let is_in_reach = view.is_reachable(&transfer.to.agent_id) && usable_store(view, &file.store).is_ok();
        match (phase, &transfer.problem) {
            // The cluster has cancelled it, which says nothing about the backup.
            (Phase::Cancelled, Some(_)) => {}
            // Nor does the loss of a node.
            (Phase::Failed, _) if !is_in_reach => {}
            (Phase::Cancelled, None) => {
                note_verification(view, backup, Some("it was canceled".to_owned()), draft, now)
            }
            // A restore takes the recorded `load`, so a success with another one does not end the failure of that.
            (Phase::Done, _) if view.records().loads.contains_key(&transfer.number) => {
                let known = numbered_backup(view, backup);
                if known.is_ok_and(|known| known.verification_failure.is_none()) {
                    note_verification(view, backup, None, draft, now);
                }
            }
            (_, problem) => note_verification(view, backup, problem.clone(), draft, now),
        }
    }
    if transfer.purpose != Purpose::RemoveCopy {
        draft.add_cleanup(order(&transfer, &transfer.to, Step::Discard), None, now);
    }
    let unneeded_archive = match &transfer.purpose {
        Purpose::Backup { file, .. } if was_storing && phase != Phase::Done => Some(file),
        Purpose::Restore { file, .. } if file.name.starts_with(UPLOAD_PREFIX) => Some(file),
        _ => None,
    };
    if let Some(file) = unneeded_archive {
        let volume = transfer.volumes.first().map_or("", |volume| &volume.name);
        draft.add_cleanup(deletion_order(view, file, volume), None, now);
    }
    note_backup(view, &transfer, draft, now);
    note_loaded_dump(view, &transfer, draft);
    if view.records().loads.contains_key(&transfer.number) {
        draft.set_load(transfer.number, None);
    }
    draft.put_transfer(&transfer);
}

/// The update that cancels a transfer.
pub(super) fn cancel_transfer(
    view: &dyn ClusterView,
    transfer: &Transfer,
    now: Timestamp,
) -> Result<RecordsDraft, MarathonError> {
    if !transfer.phase.is_open() || transfer.phase == Phase::Starting {
        return Err(MarathonError::Exists(format!("it is too late to cancel {transfer}")));
    }
    Ok(end_transfer(view, transfer, Phase::Cancelled, None, now))
}

/// The update that ends a transfer's wait for its services, which may never start. The data stays where it is.
pub(super) fn stop_waiting(view: &dyn ClusterView, transfer: &Transfer, now: Timestamp) -> RecordsDraft {
    let problem =
        format!("the data is now on {}, but the wait for its services was canceled", transfer.to.name);
    end_transfer(view, transfer, Phase::Failed, Some(&problem), now)
}
