//! Proves that a service works on a backup. The node of the volume does all of that in one step, and no service stops.

use mesita_api::backup_policy::BackupPolicy;
use mesita_api::jobs::Time;
use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{Backup, BackupFile, Purpose, Transfer, other_volume_problem};
use mesita_base::time::Timestamp;

use super::backups::{find_backup, owner};
use super::contention::idle_group;
use super::dump_proofs::awaits_proof;
use super::records::RecordsDraft;
use super::schedules::all_schedules;
use super::transfer_plan::{begin_transfer, new_transfer, readable_machine, refused, usable_store};
use super::volume_groups::{VolumeGroup, narrow_group};
use crate::{ClusterView, VolumesView};

/// Plans the verification of a backup. Without a `command`, that of a declared schedule counts.
pub(super) fn plan_verification(
    view: &dyn VolumesView,
    volume: &str,
    number: Option<u64>,
    command: Option<&String>,
    now: Timestamp,
) -> Result<Transfer, MarathonError> {
    let (group, backup) = (idle_group(view, volume, false)?, find_backup(view, volume, number)?);
    check_containers(view, &group, "a verification")?;
    other_volume_problem(volume, &backup.volumes).map_or(Ok(()), refused)?;
    let group = narrow_group(view, group, |one| backup.volumes.contains(&one.name));
    let mut schedules = view.records().volumes.get(volume).into_iter().flat_map(|record| &record.schedules);
    let command =
        command.or_else(|| schedules.find_map(|one| one.policy()?.verify_command.as_ref())).cloned();
    let file = BackupFile { store: usable_store(view, &backup.file.store)?, name: backup.file.name.clone() };
    let (purpose, machine) =
        (Purpose::Verify { backup: backup.number, file, command }, readable_machine(view, &group)?);
    Ok(new_transfer(view, purpose, group, machine.clone(), machine, now))
}

/// Checks that a node can find the containers of a group for some `work`, and that each master can go on with it.
pub(super) fn check_containers(
    view: &dyn ClusterView,
    group: &VolumeGroup,
    work: &str,
) -> Result<(), MarathonError> {
    if !view.has_copy_records() {
        return Err(MarathonError::NotImplemented(format!("upgrade all masters for {work}")));
    }
    let persistent = group.volumes.iter().find(|volume| volume.role.is_some());
    persistent.map_or(Ok(()), |volume| {
        refused(format!("{work} needs Docker volumes, and {} is a persistent one", volume.name))
    })
}

/// Records the outcome of a verification.
pub(super) fn note_verification(
    view: &dyn ClusterView,
    number: u64,
    failure: Option<String>,
    draft: &mut RecordsDraft,
    now: Timestamp,
) {
    let Ok(known) = find_backup(view, "", Some(number)) else { return };
    if let Some(backup) =
        draft.volume(view.records(), owner(known)).backups.iter_mut().find(|one| one.number == number)
    {
        backup.verified = failure.is_none().then_some(Time(now)).or(backup.verified);
        backup.verification_failure = failure;
    }
}

/// The backups whose declared verifications are still to come or go on, each with its volume and its policy. They are the last
/// one of a schedule, and the last one that a user has made in its store.
pub(super) fn due_verifications(view: &dyn ClusterView) -> Vec<(&str, &Backup, &BackupPolicy)> {
    let mut due = Vec::new();
    for (name, record, schedule) in all_schedules(view) {
        let Some(declaration) = &schedule.declared else { continue };
        let policy = &declaration.policy;
        let scheduled = record.backups.iter().rfind(|backup| schedule.has_made(backup));
        let mut in_store =
            record.backups.iter().filter(|one| one.file.store.is_same(&schedule.schedule.store));
        let by_hand = in_store.next_back().filter(|last| !last.is_scheduled && !last.is_of_old_copy);
        for backup in by_hand.into_iter().chain(scheduled) {
            let is_untried = backup.verified.is_none() && backup.verification_failure.is_none();
            if is_untried && (policy.verifies() || awaits_proof(view, backup, declaration)) {
                due.push((name.as_str(), backup, policy));
            }
        }
    }
    due
}

/// Begins the first of these that can begin.
pub(super) fn advance_verifications(view: &dyn VolumesView, now: Timestamp) -> Option<RecordsDraft> {
    due_verifications(view).into_iter().find_map(|(name, last, policy)| {
        match plan_verification(view, name, Some(last.number), policy.verify_command.as_ref(), now) {
            Ok(transfer) => Some(begin_transfer(view, &transfer)),
            // The end of the other transfer leads here again.
            Err(MarathonError::Exists(_)) => None,
            Err(refusal) => {
                let mut draft = RecordsDraft::new(view.state());
                note_verification(view, last.number, Some(refusal.to_string()), &mut draft, now);
                Some(draft)
            }
        }
    })
}
