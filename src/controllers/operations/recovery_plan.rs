//! Plans the restores of all volumes that are lost, so that the operator sees each obstacle before the first one begins.

use mesita_api::cluster_backups::{PlannedRestore, RecoveryPlan};
use mesita_api::copies::CopyState;
use mesita_api::transfers::{Backup, Machine};

use super::backups::{all_backups, find_backup};
use super::contention::{check_replaceable, transfer_of};
use super::copies::{current_copy, enforces_copies, loss_advice, responsible_machine};
use super::machines::{Loads, machine_loads};
use super::transfer_plan::usable_store;
use super::volume_groups::{VolumeGroup, other_volumes, place_group_among, volume_groups};
use crate::replicas::replica_volumes;
use crate::{ClusterView, KnownAgent, PlacementView, VolumesView};

pub(super) fn recovery_plan(view: &dyn VolumesView) -> RecoveryPlan {
    let mut plan = RecoveryPlan::default();
    plan.warnings.extend(view.records().unreadable().map(|(_, problem)| problem.to_owned()));
    let lost: Vec<&String> =
        view.records().volumes.keys().filter(|name| is_volume_lost(view, name)).collect();
    if lost.is_empty() {
        return plan;
    }
    let (written_together, mut loads) = (volume_groups(view, false), machine_loads(view));
    for group in &volume_groups(view, true) {
        if group.services.is_empty() {
            let saved = lost.iter().filter(|name| has(group, name) && find_backup(view, name, None).is_ok());
            plan.warnings.extend(saved.map(|name| format!("{name} is left out, because no service has it; `mesita volume restore {name}` restores it")));
            continue;
        }
        let mut restores = Vec::new();
        for part in
            written_together.iter().filter(|part| part.volumes.iter().all(|one| has(group, &one.name)))
        {
            let names = lost.iter().copied().filter(|name| has(part, name));
            restores.extend(choose_backups(view, names.collect(), part.volumes.len(), &mut plan));
        }
        let Some(first) = restores.first().map(|(volumes, _)| volumes.join(", ")) else { continue };
        match recovery_target(view, group, &mut loads) {
            Ok(to) => plan.restores.extend(restores.into_iter().map(|(volumes, backup)| PlannedRestore {
                volumes,
                backup: backup.number,
                time: backup.time,
                node: to.name.clone(),
                agent_id: to.agent_id.clone(),
            })),
            Err(problem) => plan.problems.push(format!("no node can take {first}: {problem}")),
        }
    }
    for app in view.apps().filter(|app| app.instances() > 0 && !app.is_global) {
        let refusals = view.nodes().active().map(|agent| view.placement_refusal(app, agent, &[]));
        let refusal = refusals.collect::<Option<Vec<String>>>().and_then(|mut all| all.pop());
        plan.warnings.extend(refusal.map(|refusal| format!("no node can run {}: {refusal}", app.id())));
    }
    plan
}

/// Whether no machine that answers is known to have the current copy of a volume, and no transfer brings one.
pub(super) fn is_volume_lost(view: &dyn ClusterView, name: &str) -> bool {
    let Some(record) = view.records().volumes.get(name).filter(|_| enforces_copies(view)) else {
        return false;
    };
    let has_no_copy = match current_copy(view, name) {
        Some(current) => {
            current.state == CopyState::Missing
                || !view
                    .is_reachable(&responsible_machine(view, &current.machine, record.role.as_ref()).agent_id)
                || record.awaits(&current.machine)
        }
        None => !record.awaited.is_empty(),
    };
    has_no_copy && transfer_of(view, name).is_none_or(|open| !open.replaces_data())
}

/// Set if another replica has later data for a lost volume. With its own backup, this one could become the primary.
pub(super) fn replica_advice(view: &dyn ClusterView, name: &str) -> Option<String> {
    let all = replica_volumes(view, name);
    let rank = |volume: &str| {
        (
            view.state().volumes().contains_key(volume) && !is_volume_lost(view, volume),
            find_backup(view, volume, None).ok().map(|backup| backup.number),
        )
    };
    let (own, _) = all.iter().find(|(_, volume)| *volume == name)?;
    let (_, best) =
        all.iter().max_by_key(|(_, volume)| rank(volume)).filter(|(_, best)| rank(best) > rank(name))?;
    Some(format!(
        "{name} is left out, because {best} has later data; `mesita volume replace {}` lets it copy that",
        own.id()
    ))
}

/// The backups for the lost ones among `count` volumes to which the same services write.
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
        let silent = record
            .awaited
            .iter()
            .find(|one| view.is_reachable(&responsible_machine(view, one, None).agent_id));
        plan.problems.extend(
            silent.map(|one| format!("{} has not reported its copies of {name} yet; try again", one.name)),
        );
        if let Err(busy) = check_replaceable(view, name) {
            plan.problems.push(busy.to_string());
        }
        plan.problems.extend(record.has(CopyState::Competing).then(|| {
            format!("a node has a copy of {name} that may be newer than its backups; see `mesita volume copies {name}`")
        }));
        let is_usable = |one: &&Backup| {
            !one.is_of_old_copy
                && !one.is_of_earlier_volume
                && one.volumes.contains(name)
                && usable_store(view, &one.file.store).is_ok()
        };
        match all_backups(view).into_iter().rfind(is_usable) {
            Some(backup) => chosen.push((vec![name.clone()], backup)),
            None => plan.warnings.push(format!(
                "{name} has no backup that is current and within reach, so its services wait: {}",
                loss_advice(view, name)
            )),
        }
        plan.warnings.extend(record.doubts(name));
    }
    match chosen.first() {
        Some(&(_, first)) if chosen.iter().filter(|(_, one)| one.number == first.number).count() == count => {
            vec![(chosen.into_iter().flat_map(|(names, _)| names).collect(), first)]
        }
        _ => chosen,
    }
}

/// A machine on which the services of a group can run. If they still have a volume somewhere, it is that one.
fn recovery_target(
    view: &dyn PlacementView,
    group: &VolumeGroup,
    loads: &mut Loads,
) -> Result<Machine, String> {
    let own = group.volumes.iter().filter_map(|volume| Some((volume.name.as_str(), group.machine.clone()?)));
    let mut all = own.chain(group.services.iter().flat_map(|id| other_volumes(view, id, &group.volumes)));
    let fixed =
        all.find(|(name, machine)| !is_volume_lost(view, name) && view.is_reachable(&machine.agent_id));
    let may_take =
        |agent: &&KnownAgent| fixed.as_ref().is_none_or(|(_, machine)| machine.agent_id == agent.id());
    place_group_among(view, group, &view.nodes().active().filter(may_take).collect::<Vec<_>>(), loads)
}

fn has(group: &VolumeGroup, name: &str) -> bool {
    group.volumes.iter().any(|volume| volume.name == name)
}
