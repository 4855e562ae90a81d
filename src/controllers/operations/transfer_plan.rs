//! Validates a transfer request and creates its record. Any problem that can be detected in advance is rejected here,
//! before a service stops.
//!
//! A *transfer* moves, backs up, restores or verifies a group of related volumes, or chooses or removes an old copy.
//! [`plan_transfer`] creates the record, and [`begin_transfer`] creates the update that stores it. A *store* is a
//! backup destination: an S3 bucket or a directory on a node. `typed` is a name as the user entered it.

use mesita_api::copies::CopyState;
use mesita_api::jobs::Time;
use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{
    Backup, BackupFile, BackupStore, Machine, OTHER_VOLUME_REMEDY, Phase, Purpose, Transfer, TransferRequest,
    is_file_name, other_volume_problem, own_volume,
};
use mesita_base::time::{Timestamp, rough_duration};

use super::backup_choice::{choice_warnings, is_data_origin, volumes_with_later_backup};
use super::backup_plan::{BackupMethod, plan_manual_backup};
use super::backups::{all_backups, find_backup};
use super::contention::{idle_group, replaceable_group};
use super::copies::is_released_on;
use super::copy_advice::loss_advice;
use super::copy_plan::{plan_choice, plan_removal};
use super::holds::{copy_problem, snapshot_wait};
use super::machines::{agent_named, loads_for_volumes};
use super::records::RecordsDraft;
use super::replica_restores::peer_warning;
use super::reservations::reservation_of;
use super::transfer_updates::keep_current_copies;
use super::verification::plan_verification;
use super::volume_groups::{
    Grouping, VolumeGroup, host_path_problem, is_abandoned_volume, narrow_group, other_volumes, place_group,
    place_group_among,
};
use super::volume_kind::{HasVolumeKind, VolumeKind};
use crate::replicas::is_planned_stop;
use crate::{AgentAvailability, ClusterView, KnownAgent, PlacementView, VolumesView};

/// Number of ended transfers whose records stay.
const MAX_ENDED_TRANSFERS: usize = 50;

pub(super) fn refused<T>(problem: String) -> Result<T, MarathonError> {
    Err(MarathonError::BadRequest(problem))
}

/// The record of the transfer that a client wants.
pub(super) fn plan_transfer(
    view: &dyn VolumesView,
    request: &TransferRequest,
    now: Timestamp,
) -> Result<Transfer, MarathonError> {
    match request {
        TransferRequest::Move { volume, to, leaves_host_paths } => {
            plan_move(view, volume, to, *leaves_host_paths, now)
        }
        TransferRequest::Backup { volume, store, hooks, copy, pauses } => {
            let method = BackupMethod::requested(hooks.clone(), *pauses);
            plan_manual_backup(view, volume, copy.as_deref(), store.as_ref(), method, now)
        }
        TransferRequest::Restore { volume, backup, file, to, only, refuses_other_volume } => {
            let group = replaceable_group(view, volume)?;
            let file = archive_to_restore(view, volume, *backup, file.as_ref())?;
            let origin = check_origin(view, &file, std::slice::from_ref(volume), *refuses_other_volume)?;
            let restores_group = !only && !file.is_dump();
            let group = narrow_group(view, group, |one| restores_group || one.name == *volume);
            let rollbacks = rollback_warnings(view, volume, &group, &file);
            let mut transfer = plan_restore(view, group, file, to.as_deref(), *refuses_other_volume, now)?;
            transfer.warnings.splice(..0, origin);
            transfer.warnings.extend(rollbacks);
            transfer.warnings.extend(peer_warning(view, volume));
            Ok(transfer)
        }
        TransferRequest::Verify { volume, backup, command } => {
            plan_verification(view, volume, *backup, command.as_ref(), now)
        }
        TransferRequest::UseCopy { volume, copy, only } => {
            let mut transfer = plan_choice(view, volume, copy, *only, now)?;
            if transfer.phase.is_open() {
                transfer.warnings.extend(peer_warning(view, volume));
            }
            Ok(transfer)
        }
        TransferRequest::RemoveCopy { volume, node } => plan_removal(view, volume, node, now),
    }
}

fn plan_move(
    view: &dyn VolumesView,
    volume: &str,
    to: &str,
    leaves_host_paths: bool,
    now: Timestamp,
) -> Result<Transfer, MarathonError> {
    let group = idle_group(view, volume, Grouping::Mounted)?;
    if !leaves_host_paths && let Some(problem) = host_path_problem(view, &group.services) {
        return refused(problem);
    }
    if let Some(problem) = group.volumes.iter().find_map(|volume| choice_problem(view, &volume.name)) {
        return refused(problem);
    }
    if group.volumes.iter().any(|volume| is_abandoned_volume(view, volume)) {
        return refused(format!(
            "only an outdated copy of {volume} remains; to use it, back it up and restore that backup"
        ));
    }
    let from = readable_machine(view, &group)?;
    let to = agent_named(view, to)?;
    check_target(view, &group, to)?;
    Ok(new_transfer(view, Purpose::Move, group, from, to.machine(), now))
}

/// Why the operator must first choose among the copies of a volume.
pub(super) fn choice_problem(view: &dyn ClusterView, name: &str) -> Option<String> {
    copy_problem(view, name)
        .map(|problem| format!("{problem}; run `mesita volume copies {name}` to list the copies"))
}

/// Why the machine of a volume has nothing that a backup could read.
pub(super) fn backup_source_problem(view: &dyn ClusterView, name: &str) -> Option<String> {
    let record = view.records().volumes.get(name)?;
    match record.current.as_ref().map(|current| current.state) {
        Some(CopyState::Missing | CopyState::Outdated) => choice_problem(view, name),
        None if view.has_copy_records() && !record.copies.is_empty() => {
            Some(format!("{name} has only old copies; select one with `--copy`"))
        }
        _ => None,
    }
}

/// The archive that a request names: a file, a backup with a number, or the last backup of a volume.
pub(super) fn archive_to_restore(
    view: &dyn ClusterView,
    volume: &str,
    backup: Option<u64>,
    file: Option<&BackupFile>,
) -> Result<BackupFile, MarathonError> {
    match file {
        Some(file) if !is_file_name(&file.name) => {
            refused(format!("{:?} is not a valid file name", file.name))
        }
        Some(file) => Ok(file.clone()),
        None => Ok(find_backup(view, volume, backup)?.file.clone()),
    }
}

/// The record of the backup with this archive.
pub(super) fn known_backup<'a>(view: &'a dyn ClusterView, file: &BackupFile) -> Option<&'a Backup> {
    all_backups(view)
        .into_iter()
        .rfind(|backup| backup.file.name == file.name && backup.file.store.is_same(&file.store))
}

/// Refuses an archive that was made of none of these volumes, or returns a warning about that.
pub(super) fn check_origin(
    view: &dyn ClusterView,
    file: &BackupFile,
    volumes: &[String],
    refuses_other_volume: bool,
) -> Result<Option<String>, MarathonError> {
    let Some(backup) = known_backup(view, file) else { return Ok(None) };
    if volumes.iter().any(|name| own_volume(name, &backup.volumes).is_some()) {
        return Ok(None);
    }
    let problem = volumes.first().and_then(|name| other_volume_problem(name, &backup.volumes));
    if refuses_other_volume && let Some(problem) = &problem {
        return refused(format!("{problem}; {OTHER_VOLUME_REMEDY}"));
    }
    Ok(problem)
}

/// Names the volumes of a group that the restore of `volume` takes back behind their own last backups.
fn rollback_warnings(
    view: &dyn ClusterView,
    volume: &str,
    group: &VolumeGroup,
    file: &BackupFile,
) -> Vec<String> {
    let Some(backup) = known_backup(view, file) else { return Vec::new() };
    let mut warnings = Vec::new();
    for (other, later) in volumes_with_later_backup(view, volume, backup) {
        if group.has_volume(other) {
            warnings.push(format!(
                "this also reverts {other} to backup {}, although it has the newer backup {}; use --only \
                 to prevent this",
                backup.number, later.number
            ));
        }
    }
    warnings
}

pub(super) fn plan_restore(
    view: &dyn PlacementView,
    group: VolumeGroup,
    file: BackupFile,
    to: Option<&str>,
    refuses_other_volume: bool,
    now: Timestamp,
) -> Result<Transfer, MarathonError> {
    let to = replacement_target(view, &group, to)?;
    let mut warnings = Vec::new();
    if let Some(backup) = known_backup(view, &file) {
        let is_lost = group.machine.as_ref().is_some_and(|from| !view.is_reachable(&from.agent_id));
        let number = backup.number;
        let age = rough_duration(now.since(backup.time.0));
        if is_lost {
            warnings.push(format!("backup {number} is {age} old and does not include any later writes"));
        }
        if let Some(named) = group.volumes.first() {
            warnings.extend(choice_warnings(view, &named.name, backup));
        }
    }
    if file.is_dump() && group.services.is_empty() {
        warnings.push(
            "no service uses the volume, so the dump may be loaded with the settings and passwords from \
             when it was made; deploy the service first"
                .to_owned(),
        );
    }
    let store = match file.store {
        // A client uploads its file to the machine that gets the data.
        BackupStore::Node { node, directory, .. } if node.is_empty() => {
            BackupStore::Node { node, agent_id: to.agent_id.clone(), directory }
        }
        store => store,
    };
    let file = BackupFile { store: usable_store(view, &store)?, name: file.name };
    let mut transfer = new_replacement(view, Purpose::Restore { file, refuses_other_volume }, group, to, now);
    transfer.warnings.splice(..0, warnings);
    Ok(transfer)
}

/// The warnings about the machines that a restored cluster awaits for the volumes of a group.
pub(super) fn snapshot_waits(view: &dyn ClusterView, group: &VolumeGroup) -> Vec<String> {
    group.volumes.iter().filter_map(|volume| snapshot_wait(view, &volume.name)).collect()
}

/// The transfer that gives the services of a group other data, with the warnings about that.
pub(super) fn new_replacement(
    view: &dyn ClusterView,
    purpose: Purpose,
    group: VolumeGroup,
    to: Machine,
    now: Timestamp,
) -> Transfer {
    let from = group.machine.clone().unwrap_or_else(|| to.clone());
    let is_source_lost = !view.is_reachable(&from.agent_id);
    let mut warnings = Vec::new();
    if is_source_lost {
        warnings.push(format!(
            "{} is not responding; if it is only disconnected, its services are still accepting writes, \
             which will remain in a diverged copy on that node",
            from.name
        ));
    }
    warnings.extend(snapshot_waits(view, &group));
    for id in &group.services {
        if view.statuses(id).any(|status| status.instance.end.as_ref().is_some_and(|end| !end.succeeded)) {
            warnings.push(format!(
                "{id} has failed and will not start on the new data until you run `mesita start {id}`"
            ));
        }
        let left = other_volumes(view, id, &group.volumes).find(|(_, machine)| machine.host != to.host);
        if let Some((name, machine)) = left {
            warnings.push(format!(
                "{id} also needs {name}, which is on {}; it will start once that volume is also on {}",
                machine.name, to.name
            ));
        }
    }
    Transfer { warnings, is_source_lost, ..new_transfer(view, purpose, group, from, to, now) }
}

pub(super) fn new_transfer(
    view: &dyn ClusterView,
    purpose: Purpose,
    group: VolumeGroup,
    from: Machine,
    to: Machine,
    now: Timestamp,
) -> Transfer {
    Transfer {
        number: view.records().next_transfer_number(),
        purpose,
        volumes: group.volumes,
        services: group.services,
        from,
        to,
        phase: Phase::Copying,
        epoch: view.records().next_epoch(now),
        interruptions: 0,
        started: Time(now),
        stopped: None,
        released: None,
        ended: None,
        bytes: None,
        problem: None,
        progress: None,
        warnings: Vec::new(),
        is_source_lost: false,
    }
}

/// The update that begins a transfer, and forgets the oldest ones.
pub(super) fn begin_transfer(view: &dyn ClusterView, transfer: &Transfer) -> RecordsDraft {
    let mut draft = RecordsDraft::new(view.state());
    let records = view.records();
    draft.put_transfer(transfer);
    // Only the choice of the current copy is done from the start.
    if transfer.phase == Phase::Done {
        keep_current_copies(view, transfer, &mut draft);
    }
    let awaited = records.migration.as_ref().and_then(|migration| migration.transfer);
    let ended = records
        .transfers
        .values()
        .rev()
        .filter(|transfer| !transfer.phase.is_open() && Some(transfer.number) != awaited);
    for one in ended.skip(MAX_ENDED_TRANSFERS).filter(|one| !is_data_origin(view, one)) {
        draft.remove_transfer(one.number);
    }
    draft
}

/// The machine with the data of a group, if it answers.
pub(super) fn readable_machine(
    view: &dyn ClusterView,
    group: &VolumeGroup,
) -> Result<Machine, MarathonError> {
    let name = group.volumes.first().map_or("", |volume| &volume.name);
    match &group.machine {
        Some(machine) if view.is_reachable(&machine.agent_id) => Ok(machine.clone()),
        Some(machine) => refused(format!(
            "{name} is on {}, which is down; start the node. If it is lost, {}",
            machine.name,
            loss_advice(view, name)
        )),
        None => refused(format!("{name} has no data yet because no instance has used it")),
    }
}

/// Checks that the services of a group could go on with their data on an agent.
fn check_target(
    view: &dyn PlacementView,
    group: &VolumeGroup,
    agent: &KnownAgent,
) -> Result<(), MarathonError> {
    let name = group.volumes.first().map_or("", |volume| &volume.name);
    let to = agent.machine();
    let has_engine_volume = group.volumes.iter().any(|volume| volume.kind() == VolumeKind::Docker);
    if group
        .machine
        .as_ref()
        .is_some_and(|from| from.agent_id == to.agent_id || (has_engine_volume && from.host == to.host))
    {
        return refused(format!("{name} is already on {}", to.name));
    }
    if !agent.is_reachable {
        return refused(format!("{} is down; start it, or choose another node", to.name));
    }
    if has_engine_volume && agent.conditions.lacks_engine {
        return refused(format!("{} does not run Docker; install it there, or choose another node", to.name));
    }
    if agent.availability != AgentAvailability::Active {
        return refused(format!("{0} is not accepting tasks; run `mesita cluster reactivate {0}`", to.name));
    }
    // The agent would remove the new data together with the old.
    if group.volumes.iter().any(|volume| is_released_on(view, &volume.name, &to.agent_id)) {
        return Err(MarathonError::Exists(format!(
            "{} is still removing an old copy of {name}; try again in two minutes",
            to.name
        )));
    }
    placement_problem(view, group, agent).map_or(Ok(()), refused)
}

fn placement_problem(view: &dyn PlacementView, group: &VolumeGroup, agent: &KnownAgent) -> Option<String> {
    let problem = place_group(view, group, agent, &mut loads_for_volumes(view)).err()?;
    let name = group.volumes.first().map_or("", |volume| &volume.name);
    Some(format!("cannot place {name} on {} because {problem}", agent.machine().name))
}

/// Why a move or a backup must not stop its services now: the node has a condition that may keep them from starting again.
pub(super) fn restart_problem(view: &dyn ClusterView, transfer: &Transfer) -> Option<String> {
    let pauses = matches!(transfer.purpose, Purpose::Backup { pauses: true, .. });
    if transfer.phase != Phase::Copying || pauses || !is_planned_stop(transfer) {
        return None;
    }
    let conditions = &view.nodes().get(&transfer.to.agent_id)?.conditions;
    let mut running = transfer.services.iter().filter(|id| view.live_instances(id).next().is_some());
    running.find_map(|id| {
        let condition = conditions.obstacle(view.app(id)?.images().next().is_some())?;
        let fault = condition.describe(&transfer.to.name);
        Some(format!(
            "{fault}, so {id} was not stopped, because it might not start again; {}",
            condition.remedy()
        ))
    })
}

/// Why the services of a move must not stop for it. Its target may have filled up since the move began.
pub(super) fn move_target_problem(view: &dyn PlacementView, transfer: &Transfer) -> Option<String> {
    let group = VolumeGroup {
        volumes: transfer.volumes.clone(),
        services: transfer.services.clone(),
        machine: Some(transfer.from.clone()),
    };
    let problem = placement_problem(view, &group, view.nodes().get(&transfer.to.agent_id)?)?;
    Some(format!("{problem}; the data stays on {}", transfer.from.name))
}

/// The machine on which a group gets other data: the one that the user names, else its own, else one with room.
pub(super) fn replacement_target(
    view: &dyn PlacementView,
    group: &VolumeGroup,
    typed: Option<&str>,
) -> Result<Machine, MarathonError> {
    let location = group.machine.as_ref().filter(|machine| view.is_reachable(&machine.agent_id));
    // An earlier restore may have brought another volume of these services to a new machine.
    let mut others = group.services.iter().flat_map(|id| other_volumes(view, id, &group.volumes));
    let agent = if let Some(typed) = typed {
        agent_named(view, typed)?
    } else if let Some(location) = location {
        return Ok(location.clone());
    } else if let Some((_, machine)) = others.find(|(_, machine)| view.is_reachable(&machine.agent_id)) {
        agent_named(view, &machine.agent_id)?
    } else {
        let agents: Vec<&KnownAgent> = view.nodes().ready().collect();
        match place_group_among(view, group, &agents, &mut loads_for_volumes(view)) {
            Ok(machine) => agent_named(view, &machine.agent_id)?,
            Err(problem) => return refused(format!("cannot place the data on any node: {problem}")),
        }
    };
    if location.is_none_or(|location| location.agent_id != agent.id()) {
        check_target(view, group, agent)?;
        let reserved = group.volumes.iter().filter_map(|volume| reservation_of(view, &volume.name));
        let mut all = reserved
            .flat_map(|reservation| &reservation.local_volumes.volumes)
            .map(|volume| &volume.persistence_id);
        if let Some(left) = all.find(|name| !group.has_volume(name)) {
            return refused(format!(
                "cannot leave {left} behind: an instance's persistent volumes must be on the same node"
            ));
        }
    }
    Ok(agent.machine())
}

/// Checks a store, and fills in its agent.
pub(super) fn checked_store(
    view: &dyn ClusterView,
    store: &BackupStore,
) -> Result<BackupStore, MarathonError> {
    if let Some(problem) = store.problem() {
        return refused(problem);
    }
    match store {
        BackupStore::Node { node, agent_id, directory } => {
            let agent = match view.nodes().get(agent_id) {
                Some(agent) if agent.is_reachable => agent,
                _ => agent_named(view, node)?,
            };
            let Machine { name, agent_id, .. } = agent.machine();
            Ok(BackupStore::Node { node: name, agent_id, directory: directory.clone() })
        }
        BackupStore::S3(bucket) if view.state().secrets().get(&bucket.secret).is_none() => refused(format!(
            "secret {0} for the backup destination not found; set it to ACCESS_KEY:SECRET_KEY with \
             `mesita secret set {0}`",
            bucket.secret
        )),
        BackupStore::S3(_) => Ok(store.clone()),
    }
}

/// Like [`checked_store`], but also refuses a store whose node is down.
pub(super) fn usable_store(
    view: &dyn ClusterView,
    store: &BackupStore,
) -> Result<BackupStore, MarathonError> {
    match checked_store(view, store)? {
        BackupStore::Node { node, agent_id, .. } if !view.is_reachable(&agent_id) => {
            refused(format!("{node}, which stores the backups, is down; start the node"))
        }
        store => Ok(store),
    }
}
