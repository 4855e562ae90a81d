//! Restores a replicated database as a whole.
//!
//! A replica that is restored on its own resyncs from the primary, which undoes the restore. The replicas also elect
//! their own primary, so any of them may be the next one. Every replica therefore gets the same archive in a separate
//! transfer, and a record ties these *joint* transfers together. They enter each phase in a single registry update: no
//! replica stops until all have checked the archive, none starts until all have the data, and if one transfer fails,
//! they all fail.

use std::collections::BTreeSet;

use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{BackupFile, Purpose, Transfer, TransferRequest, UPLOAD_PREFIX};
use mesita_base::time::Timestamp;
use mesita_definitions::AppSpec;

use super::backups::last_backup;
use super::contention::replaceable_group;
use super::machines::loads_for_volumes;
use super::recovery_plan::is_volume_lost;
use super::transfer_plan::{
    archive_to_restore, check_origin, known_backup, plan_restore, plan_transfer, refused,
};
use super::transfers::is_in_place;
use super::volume_groups::{VolumeGroup, narrow_group, other_volumes, place_group_among};
use crate::replicas::{has_primary, primary_problem, removed_replica, replica_volumes, replicas_of_service};
use crate::{AppsView, ClusterView, KnownAgent, VolumesView};

/// The transfers that a request begins. The name of a volume in a restore may be the id of a service with replicas.
pub(super) fn plan_transfers(
    view: &dyn VolumesView,
    request: &TransferRequest,
    now: Timestamp,
) -> Result<Vec<Transfer>, MarathonError> {
    let TransferRequest::Restore { volume, backup, file, to, only, refuses_other_volume } = request else {
        return Ok(vec![plan_transfer(view, request, now)?]);
    };
    let is_service_id = volume.starts_with('/');
    if !is_service_id {
        check_not_replicated(view, volume, *backup, file.as_ref())?;
        return Ok(vec![plan_transfer(view, request, now)?]);
    }
    if to.is_some() || *only {
        return refused(format!("all replicas of {volume} are restored together; omit --to and --only"));
    }
    let replicas = restorable_replicas(view, volume)?;
    // Each replica is an app of its own, with one instance.
    let volumes: Vec<String> = replicas.iter().flat_map(|app| app.written_volumes_of_instance(1)).collect();
    let last = volumes.iter().filter_map(|name| last_backup(view, name)).map(|one| one.number).max();
    let file = archive_to_restore(view, volume, backup.or(last), file.as_ref())?;
    let origin_warning = check_origin(view, &file, &volumes, *refuses_other_volume)?;
    let mut transfers = plan_replica_restores(view, &replicas, file, *refuses_other_volume, now)?;
    transfers[0].warnings.splice(..0, origin_warning);
    Ok(transfers)
}

/// The replicas of a service, if they can all get the same data.
fn restorable_replicas<'a>(view: &'a dyn AppsView, service: &str) -> Result<Vec<&'a AppSpec>, MarathonError> {
    let replicas = replicas_of_service(view, service);
    let Some(first) = replicas.first() else {
        return Err(MarathonError::NotFound(format!(
            "replicated service {service} not found; deploy or start it, or specify a volume"
        )));
    };
    if !has_primary(first) {
        return refused(format!(
            "{service} does not set x-mesita.primary, so its replicas may have different data; restore \
             each volume by name"
        ));
    }
    if let Some(id) = removed_replica(view, first) {
        return refused(format!(
            "{id} is stopped and would come back with its newer data; run `mesita start {id}` to include \
             it in the restore"
        ));
    }
    Ok(replicas)
}

/// One transfer for each replica. A replica whose machine is lost goes to a host without another replica, if there is one.
fn plan_replica_restores(
    view: &dyn VolumesView,
    replicas: &[&AppSpec],
    mut file: BackupFile,
    refuses_other_volume: bool,
    now: Timestamp,
) -> Result<Vec<Transfer>, MarathonError> {
    let groups = replicas.iter().map(|app| group_of_replica(view, app, &file));
    let groups = groups.collect::<Result<Vec<_>, _>>()?;
    let machines = groups.iter().filter_map(|group| group.machine.as_ref());
    let mut taken_hosts: BTreeSet<String> =
        machines.filter(|one| view.is_reachable(&one.agent_id)).map(|one| one.host.clone()).collect();
    let mut transfers = Vec::new();
    for (offset, group) in (0..).zip(groups) {
        let mut transfer = plan_restore(view, group.clone(), file.clone(), None, refuses_other_volume, now)?;
        // The registry does not know yet where the other replicas of lost machines go.
        if !is_in_place(&transfer) || group.machine.is_none() {
            let is_free = |agent: &&KnownAgent| !taken_hosts.contains(&agent.info.hostname);
            let free: Vec<&KnownAgent> = view.nodes().ready().filter(is_free).collect();
            let has_other_volumes =
                group.services.iter().any(|id| other_volumes(view, id, &group.volumes).count() > 0);
            // Without a free machine that fits, replicas share one.
            if !has_other_volumes
                && let Ok(machine) = place_group_among(view, &group, &free, &mut loads_for_volumes(view))
            {
                transfer = plan_restore(
                    view,
                    group,
                    file.clone(),
                    Some(&machine.agent_id),
                    refuses_other_volume,
                    now,
                )?;
            }
        }
        taken_hosts.insert(transfer.to.host.clone());
        // None of these transfers is recorded yet, so each was planned with the same number.
        transfer.number += offset;
        transfer.epoch += offset;
        // An upload goes to the machine of the first replica.
        if let Purpose::Restore { file: resolved, .. } = &transfer.purpose {
            file = resolved.clone();
        }
        transfers.push(transfer);
    }
    Ok(transfers)
}

/// The volumes of one replica that an archive fills.
fn group_of_replica(
    view: &dyn VolumesView,
    app: &AppSpec,
    file: &BackupFile,
) -> Result<VolumeGroup, MarathonError> {
    let mut names: Vec<String> = app.written_volumes_of_instance(1).collect();
    if file.is_dump() && names.len() > 1 {
        let dumped = known_backup(view, file).and_then(|backup| backup.volumes.first());
        let peers = dumped.map(|name| replica_volumes(view, name)).unwrap_or_default();
        names.retain(|name| peers.iter().any(|(_, peer)| peer == name));
    }
    let Some(first) = names.first() else {
        return refused(format!("{} does not write to any volume that matches {file}", app.id()));
    };
    let group = replaceable_group(view, first)?;
    Ok(narrow_group(view, group, |volume| names.contains(&volume.name)))
}

/// The other replicas that have data of their own in the place of this volume.
fn peers_with_data<'a>(view: &'a dyn ClusterView, volume: &str) -> Vec<&'a AppSpec> {
    let mut all = replica_volumes(view, volume);
    all.retain(|(_, other)| {
        *other != volume && view.state().volumes().contains_key(*other) && !is_volume_lost(view, other)
    });
    all.into_iter().map(|(app, _)| app).collect()
}

/// Refuses the restore of one replica while others would undo it.
fn check_not_replicated(
    view: &dyn ClusterView,
    volume: &str,
    backup: Option<u64>,
    file: Option<&BackupFile>,
) -> Result<(), MarathonError> {
    let peers = peers_with_data(view, volume);
    let Some(service) = peers.iter().filter(|app| app.instances() > 0).find_map(|app| app.replica_set_id())
    else {
        return Ok(());
    };
    let from = match (file, backup) {
        (Some(file), _) if file.name.starts_with(UPLOAD_PREFIX) => " --from FILE".to_owned(),
        (Some(file), _) => format!(" --from {file}"),
        (None, Some(number)) => format!(" --from {number}"),
        (None, None) => String::new(),
    };
    refused(format!(
        "{volume} belongs to one replica of {service}, which would resync from the primary and lose the \
         restored data; run `mesita volume restore {service}{from}` to restore all replicas together"
    ))
}

/// Says that other replicas may overwrite the data that this volume gets alone.
pub(super) fn peer_warning(view: &dyn ClusterView, volume: &str) -> Option<String> {
    let peers: Vec<&str> = peers_with_data(view, volume).into_iter().map(AppSpec::id).collect();
    if peers.is_empty() {
        return None;
    }
    let peers = peers.join(", ");
    Some(format!(
        "replicas {peers} keep their data; if one of them is the primary, it will overwrite the restored \
         {volume}"
    ))
}

/// The open transfers that go through their phases together with this one, and itself, in the order of their numbers.
pub(super) fn joint_transfers<'a>(view: &'a dyn ClusterView, transfer: &'a Transfer) -> Vec<&'a Transfer> {
    let records = view.records();
    let Some(numbers) = records.joint_numbers(transfer.number) else { return vec![transfer] };
    let all = numbers.iter().filter_map(|number| records.transfers.get(number));
    all.filter(|transfer| transfer.phase.is_open()).collect()
}

/// Why the replicas of a joint restore have no primary yet.
pub(super) fn missing_primary(view: &dyn ClusterView, transfer: &Transfer) -> Option<String> {
    view.records().joint_numbers(transfer.number)?;
    transfer.services.iter().find_map(|id| primary_problem(view, view.app(id)?))
}
