//! Resolves conflicts between transfers that need the same volume. A transfer (such as a move, backup or restore) locks
//! its volumes, and a second transfer is rejected with [`MarathonError::Exists`]. There are two exceptions:
//!
//! - Restoring a backup or choosing a copy cancels any conflicting backups and verifications. It also aborts an earlier
//!   move or restore that is only waiting for its services, which may never start on that data. The replaced data is kept as an
//!   old copy.
//! - A backup to a slow destination does not block other transfers, except for more backups to the same destination,
//!   because its node has already set the snapshot aside. A fast backup keeps its lock, so that the disk only needs
//!   space for one snapshot.

use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{BackupStore, Phase, Purpose, Transfer, Volume};
use mesita_base::time::Timestamp;

use super::holds::instances_using;
use super::records::RecordsDraft;
use super::replica_restores::joint_transfers;
use super::transfer_plan::refused;
use super::transfer_updates::end_single_transfer;
use super::volume_groups::{Grouping, VolumeGroup, group_problem, volume_group};
use crate::{AppsView, ClusterView, VolumesView};

/// Most transfers at the same time, without slow uploads. Each takes a thread and a connection on two nodes.
const MAX_OPEN_TRANSFERS: usize = 16;

/// Whether a backup has given up its lock. [`mark_slow_upload`] records that as a problem, which no other open transfer has.
pub(super) fn is_slow_upload(transfer: &Transfer) -> bool {
    transfer.phase == Phase::Storing && transfer.problem.is_some()
}

fn busy(open: &Transfer) -> MarathonError {
    let number = open.number;
    MarathonError::Exists(if open.phase == Phase::Starting {
        format!(
            "{open} is waiting for its services to become healthy; run `mesita volume transfers {number}` \
             to wait for it, or `mesita volume cancel {number}` to stop waiting"
        )
    } else {
        format!(
            "{open} is in progress; wait for it to finish, or cancel it with `mesita volume cancel {number}`"
        )
    })
}

/// Whether a transfer and those that are joint with it have switched to the new data, and only wait for their services.
pub(super) fn awaits_only_services(view: &dyn ClusterView, open: &Transfer) -> bool {
    joint_transfers(view, open).into_iter().all(|one| {
        let has_leftovers =
            instances_using(view, one).any(|status| status.instance.agent_id != one.to.agent_id);
        one.phase == Phase::Starting && !has_leftovers
    })
}

/// Whether a transfer that replaces data may end this one.
fn gives_way(view: &dyn ClusterView, open: &Transfer) -> bool {
    open.only_reads() || awaits_only_services(view, open)
}

fn exclusive_transfers(view: &dyn ClusterView) -> impl Iterator<Item = &Transfer> {
    view.records().open_transfers().filter(|transfer| !is_slow_upload(transfer))
}

/// The transfer that has a volume to itself.
#[must_use]
pub fn transfer_of<'a>(view: &'a dyn ClusterView, volume: &str) -> Option<&'a Transfer> {
    exclusive_transfers(view).find(|transfer| transfer.has_volume(volume))
}

/// Refuses any change of a volume that an unreadable record holds.
pub(super) fn check_record(view: &dyn ClusterView, volume: &str) -> Result<(), MarathonError> {
    match view.records().unreadable_hold(volume) {
        Some(problem) => refused(problem.to_owned()),
        None => Ok(()),
    }
}

/// Refuses a new transfer of a volume that is locked, or if too many transfers are open.
pub(super) fn check_idle(view: &dyn ClusterView, volume: &str) -> Result<(), MarathonError> {
    check_record(view, volume)?;
    match transfer_of(view, volume) {
        Some(open) => Err(busy(open)),
        None => check_count(exclusive_transfers(view).count()),
    }
}

/// Like [`check_idle`], for a transfer that replaces data.
pub(super) fn check_replaceable(view: &dyn ClusterView, volume: &str) -> Result<(), MarathonError> {
    check_record(view, volume)?;
    match transfer_of(view, volume) {
        Some(open) if !gives_way(view, open) => Err(busy(open)),
        _ => Ok(()),
    }
}

/// The volumes that must be transferred together with this one, if none of them is locked.
pub(super) fn idle_group(
    view: &dyn VolumesView,
    volume: &str,
    grouping: Grouping,
) -> Result<VolumeGroup, MarathonError> {
    let group = volume_group(view, volume, grouping)?;
    for volume in &group.volumes {
        check_idle(view, &volume.name)?;
    }
    match group_problem(view, &group) {
        Some(problem) => refused(problem),
        None => Ok(group),
    }
}

/// The group of a volume, if it can get other data after [`end_yielding`].
pub(super) fn replaceable_group(view: &dyn VolumesView, volume: &str) -> Result<VolumeGroup, MarathonError> {
    let group = volume_group(view, volume, Grouping::Written)?;
    for volume in &group.volumes {
        check_replaceable(view, &volume.name)?;
    }
    check_count(exclusive_transfers(view).filter(|open| !open.only_reads()).count())?;
    match group_problem(view, &group) {
        Some(problem) => refused(problem),
        None => Ok(group),
    }
}

/// Ends the transfers that give way to new ones. Returns a warning for each.
pub(super) fn end_yielding(
    view: &dyn ClusterView,
    new: &[Transfer],
    draft: &mut RecordsDraft,
    now: Timestamp,
) -> Vec<String> {
    let mut warnings = Vec::new();
    for open in exclusive_transfers(view).filter(|open| gives_way(view, open)) {
        // Joint transfers end together.
        let joint = joint_transfers(view, open);
        let is_replaced = |volume: &Volume| joint.iter().any(|one| one.has_volume(&volume.name));
        let mut replacing =
            new.iter().filter(|transfer| transfer.replaces_data() && transfer.phase.is_open());
        let Some(first) = replacing.find(|one| one.volumes.iter().any(is_replaced)) else { continue };
        if let Some(numbers) = view.records().joint_numbers(open.number) {
            draft.remove_joint_record(numbers);
        }
        if open.only_reads() {
            let problem = format!("it was superseded by {first}");
            end_single_transfer(view, open.clone(), Phase::Cancelled, Some(problem), draft, now);
            warnings.push(format!("this cancels {open} (transfer {})", open.number));
        } else {
            let problem = format!("superseded by {first} before its services became healthy");
            end_single_transfer(view, open.clone(), Phase::Failed, Some(problem), draft, now);
            warnings.push(format!(
                "this aborts {open} (transfer {}), whose services are not healthy",
                open.number
            ));
        }
    }
    warnings
}

/// Refuses a backup while an earlier one of the volume still uploads to the same store.
pub(super) fn check_no_slow_upload(
    view: &dyn ClusterView,
    volume: &str,
    store: &BackupStore,
) -> Result<(), MarathonError> {
    for open in view.records().open_transfers().filter(|open| open.has_volume(volume)) {
        if matches!(&open.purpose, Purpose::Backup { file, .. } if file.store.is_same(store)) {
            return Err(busy(open));
        }
    }
    Ok(())
}

/// Whether a backup still reads a volume of the services in a Marathon group, such as `/shop`.
pub(crate) fn takes_snapshot_in(view: &dyn ClusterView, group: &str) -> bool {
    let prefix = format!("{group}/");
    view.records().open_transfers().any(|open| {
        matches!(open.purpose, Purpose::Backup { .. })
            && open.phase != Phase::Storing
            && view.is_reachable(&open.from.agent_id)
            && open.services.iter().any(|id| id.starts_with(&prefix))
    })
}

/// Whether a transfer needs a container, and has outlived its services, as after `mesita down`.
pub(super) fn has_lost_its_services(view: &dyn AppsView, transfer: &Transfer) -> bool {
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
        && transfer.services.iter().all(|id| !view.state().apps().contains_key(id))
}

/// The update with which a backup becomes a slow upload.
pub(super) fn mark_slow_upload(view: &dyn AppsView, transfer: &Transfer) -> RecordsDraft {
    let mut draft = RecordsDraft::new(view.state());
    let problem = Some("the backup destination is slow or not responding".to_owned());
    draft.put_transfer(&Transfer { problem, ..transfer.clone() });
    draft
}

fn check_count(open: usize) -> Result<(), MarathonError> {
    if open >= MAX_OPEN_TRANSFERS {
        return Err(MarathonError::Exists(format!(
            "the limit of {MAX_OPEN_TRANSFERS} concurrent transfers has been reached; wait for one to finish"
        )));
    }
    Ok(())
}
