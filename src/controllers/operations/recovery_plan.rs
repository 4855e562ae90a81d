//! Plans the restores of all lost volumes, so that the operator sees every obstacle before the first restore starts.
//!
//! This is the plan for `mesita volume restore --lost`. Its `problems` block the recovery; its `warnings` do not.
//! Volumes that an instance mounts together are restored to the same host, and the volumes that it writes to should
//! come from the same backup.
//!
//! Every backup listing includes this plan, and the client fetches it again before each restore.

use mesita_api::cluster_backups::{PlannedRestore, RecoveryPlan};
use mesita_api::copies::CopyState;
use mesita_api::transfers::{Backup, Machine};

use super::backup_choice::{data_origin, given_up_warning};
use super::backups::{all_backups, last_backup};
use super::contention::{check_replaceable, transfer_of};
use super::copies::{current_copy, enforces_copies, is_copy_reachable, responsible_machine};
use super::copy_advice::loss_advice;
use super::folders::lost_folder_warnings;
use super::machines::{Loads, loads_for_volumes};
use super::transfer_plan::usable_store;
use super::volume_groups::{Grouping, NoRoom, VolumeGroup, other_volumes, place_group_among, volume_groups};
use super::volume_kind::{HasVolumeKind, VolumeKind};
use crate::replicas::replica_volumes;
use crate::{ClusterView, KnownAgent, PlacementView, VolumesView};

/// Chooses a backup and a machine for each lost volume.
pub(super) fn recovery_plan(view: &dyn VolumesView) -> RecoveryPlan {
    let mut plan = RecoveryPlan::default();
    plan.warnings.extend(view.records().unreadable().map(|(_, problem)| problem.to_owned()));
    plan.warnings.extend(lost_folder_warnings(view));
    for transfer in view.records().open_transfers().filter(|transfer| transfer.replaces_data()) {
        plan.warnings.push(format!("{transfer} is in progress as transfer {}", transfer.number));
    }
    let lost: Vec<&String> =
        view.records().volumes.keys().filter(|name| is_volume_lost(view, name)).collect();
    if lost.is_empty() {
        return plan;
    }
    let written_together = volume_groups(view, Grouping::Written);
    let mut loads = loads_for_volumes(view);
    for group in &volume_groups(view, Grouping::Mounted) {
        if group.services.is_empty() {
            let saved =
                lost.iter().filter(|name| group.has_volume(name) && last_backup(view, name).is_some());
            for name in saved {
                plan.warnings.push(format!(
                    "{name} is skipped because no service uses it; to restore it, run \
                     `mesita volume restore {name}`"
                ));
            }
            continue;
        }
        let mut restores = Vec::new();
        for part in
            written_together.iter().filter(|part| part.volumes.iter().all(|one| group.has_volume(&one.name)))
        {
            let names = lost.iter().copied().filter(|name| part.has_volume(name));
            restores.extend(choose_backups(view, names.collect(), part.volumes.len(), &mut plan));
        }
        let Some(first_names) = restores.first().map(|(volumes, _)| volumes.join(", ")) else { continue };
        match recovery_target(view, group, &mut loads) {
            Ok(to) => plan.restores.extend(restores.into_iter().map(|(volumes, backup)| PlannedRestore {
                volumes,
                backup: backup.number,
                time: backup.time,
                node: to.name.clone(),
                agent_id: to.agent_id.clone(),
            })),
            Err(problem) => {
                plan.problems.push(format!("cannot restore {first_names} to any node: {problem}"))
            }
        }
    }
    for app in view.apps().filter(|app| app.instances() > 0 && !app.is_global) {
        let refusals = view.nodes().active().map(|agent| view.placement_refusal(app, agent, &[]));
        let refusals: Vec<Option<String>> = refusals.collect();
        if refusals.iter().all(Option::is_some)
            && let Some(Some(refusal)) = refusals.last()
        {
            plan.warnings.push(format!("no node can run {}: {refusal}", app.id()));
        }
    }
    plan
}

/// The lost volumes without a usable backup, for which services still wait after the plan is carried out.
pub(super) fn unrecoverable_volumes(view: &dyn ClusterView) -> Vec<String> {
    let is_unrecoverable = |name: &&String| {
        let mut apps = view.apps_with_volume(name).filter_map(|id| view.app(id));
        is_volume_lost(view, name)
            && apps.any(|app| app.instances() > 0)
            && !is_unnamed(view, name)
            && replica_advice(view, name).is_none()
            && recovery_backup(view, name).is_none()
    };
    view.records().volumes.keys().filter(is_unrecoverable).cloned().collect()
}

/// Whether no machine that answers is known to have the current copy of a volume, and no transfer brings one.
pub(super) fn is_volume_lost(view: &dyn ClusterView, name: &str) -> bool {
    if !enforces_copies(view) {
        return false;
    }
    let Some(record) = view.records().volumes.get(name) else { return false };
    let has_no_copy = match current_copy(view, name) {
        Some(current) => {
            current.state == CopyState::Missing
                || !is_copy_reachable(view, &current, record.kind())
                || record.awaits(&current.machine)
        }
        None => !record.awaited.is_empty(),
    };
    has_no_copy && transfer_of(view, name).is_none_or(|open| !open.replaces_data())
}

/// Advises against the restore of a lost volume if another replica has later data: the restored replica could become
/// the primary with its older data.
pub(super) fn replica_advice(view: &dyn ClusterView, name: &str) -> Option<String> {
    let all = replica_volumes(view, name);
    // Live data is later than any backup.
    let rank = |volume: &str| {
        (
            view.state().volumes().contains_key(volume) && !is_volume_lost(view, volume),
            last_backup(view, volume).map(|backup| backup.number),
        )
    };
    let (own, _) = all.iter().find(|(_, volume)| *volume == name)?;
    let (_, best) =
        all.iter().max_by_key(|(_, volume)| rank(volume)).filter(|(_, best)| rank(best) > rank(name))?;
    Some(format!(
        "{name} is skipped because {best} has newer data; run `mesita volume replace {}` to resync the \
         replica from that data",
        own.id()
    ))
}

/// The backups for the lost ones among `count` volumes to which the same services write, each with the volumes that it restores.
/// If one backup has all `count` volumes, they share one restore.
fn choose_backups<'a>(
    view: &'a dyn ClusterView,
    lost: Vec<&String>,
    count: usize,
    plan: &mut RecoveryPlan,
) -> Vec<(Vec<String>, &'a Backup)> {
    let mut chosen = Vec::new();
    for name in lost {
        if let Some(advice) = replica_advice(view, name) {
            plan.warnings.push(advice);
            continue;
        }
        let record = view.records().volume(name);
        let unreported = record
            .awaited
            .iter()
            .find(|one| view.is_reachable(&responsible_machine(view, one, VolumeKind::Docker).agent_id));
        if let Some(machine) = unreported {
            plan.problems
                .push(format!("{} has not reported its copies of {name} yet; try again", machine.name));
        }
        if let Err(busy) = check_replaceable(view, name) {
            plan.problems.push(busy.to_string());
        }
        if record.has(CopyState::Competing) {
            plan.problems.push(
            format!("a node has a copy of {name} that may be newer than its backups; see `mesita volume copies {name}`"));
        }
        match recovery_backup(view, name) {
            Some(backup) => {
                plan.warnings.extend(given_up_warning(view, name, backup));
                plan.warnings
                    .extend(unrecorded_backups_warning(name, backup).filter(|_| !record.awaited.is_empty()));
                chosen.push((vec![name.clone()], backup));
            }
            None if is_unnamed(view, name) && last_backup(view, name).is_none() => {
                plan.warnings.push(format!(
                    "{name} is an anonymous volume with no backup, so its service will start with an empty \
                     volume; if the service keeps waiting, run `mesita volume rm {name}`"
                ))
            }
            None => plan.warnings.push(format!(
                "{name} has no current, accessible backup, so its services cannot start: {}",
                loss_advice(view, name)
            )),
        }
        // These name a backup that has failed its verification, or is much smaller than earlier ones.
        plan.warnings.extend(record.doubts(name));
    }
    if let Some(&(_, first)) = chosen.first()
        && chosen.iter().filter(|(_, backup)| backup.number == first.number).count() == count
    {
        let names = chosen.into_iter().flat_map(|(names, _)| names).collect();
        return vec![(names, first)];
    }
    chosen
}

/// For a cluster that was restored from an earlier state, which lacks the backups that were made after it. A restore from a
/// bucket finds those that are in that bucket, but a repository may be elsewhere.
fn unrecorded_backups_warning(name: &str, backup: &Backup) -> Option<String> {
    let repository = backup.file.snapshot()?.repository;
    Some(format!(
        "the restored cluster has no record of any backup of {name} that is newer than its own state; to restore \
         the repository's latest snapshot instead of backup {}, run `mesita volume restore {name} --from {}{repository}`",
        backup.number, backup.file.store
    ))
}

/// Whether a volume belongs to one instance, whose successor on another machine gets an empty one.
fn is_unnamed(view: &dyn ClusterView, name: &str) -> bool {
    let mut apps = view.apps_with_volume(name).filter_map(|id| view.app(id));
    let is_named = apps.any(|app| app.named_volumes().any(|volume| volume == name));
    !is_named && view.records().volume(name).kind() == VolumeKind::Docker
}

/// The backup from which a lost volume returns: the last one with its present data in a store that is within reach. If
/// that has failed its verification, the last one that has passed it.
pub(super) fn recovery_backup<'a>(view: &'a dyn ClusterView, name: &str) -> Option<&'a Backup> {
    if let Some(origin) = data_origin(view, name)
        && usable_store(view, &origin.backup.file.store).is_ok()
    {
        return Some(origin.backup);
    }
    let mut usable = all_backups(view);
    usable.retain(|backup| {
        !backup.is_of_old_copy
            && !backup.is_of_earlier_volume
            && backup.volumes.iter().any(|volume| volume == name)
            && usable_store(view, &backup.file.store).is_ok()
    });
    let last = usable.pop()?;
    if last.verification_failure.is_none() {
        return Some(last);
    }
    let has_passed = |backup: &&Backup| backup.verified.is_some() && backup.verification_failure.is_none();
    Some(usable.into_iter().rfind(has_passed).unwrap_or(last))
}

/// A machine on which the services of a group can run. If they still have a volume somewhere, it is that one.
fn recovery_target(
    view: &dyn PlacementView,
    group: &VolumeGroup,
    loads: &mut Loads,
) -> Result<Machine, NoRoom> {
    let own = group.volumes.iter().filter_map(|volume| Some((volume.name.as_str(), group.machine.clone()?)));
    let mut all = own.chain(group.services.iter().flat_map(|id| other_volumes(view, id, &group.volumes)));
    let surviving_volume =
        all.find(|(name, machine)| !is_volume_lost(view, name) && view.is_reachable(&machine.agent_id));
    let may_take = |agent: &&KnownAgent| {
        surviving_volume.as_ref().is_none_or(|(_, machine)| machine.agent_id == agent.id())
    };
    place_group_among(view, group, &view.nodes().ready().filter(may_take).collect::<Vec<_>>(), loads)
}
