//! Answers the requests about operations.

use std::collections::BTreeMap;

use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{OperationRequest, Purpose, Transfer, TransferRequest};
use mesita_base::time::{Now, Timestamp};
use mesita_definitions::OperationsUpdate;
use serde_json::{Value, json};

use super::backups::{all_backups, open_removals, remove_backup};
use super::cluster_backups::{cluster_schedules, update_cluster_backups};
use super::contention::{cancel_readers, transfer_of};
use super::copies::all_copies;
use super::declared_backups::unscheduled_volumes;
use super::dumps::check_given_load;
use super::machines::agent_named;
use super::migration::change_migration;
use super::progress::Operations;
use super::rebalancing::change_rebalancing;
use super::records::RecordsDraft;
use super::recovery_plan::recovery_plan;
use super::replica_restores::plan_transfers;
use super::schedules::{remove_schedule, set_schedule, shown_schedules};
use super::transfer_plan::{begin_transfer, usable_store};
use super::transfer_updates::cancel_transfer;
use super::transfers::unstarted_service;
use super::unreadable_records::{discard_numbered_records, discard_volume_record};
use super::verification::due_verifications;
use crate::{ClusterView, OperationsView, VolumesView};

impl Operations {
    /// The document that answers a request, and the update that the registry must record first.
    ///
    /// # Errors
    /// The request names something that does not exist, or cannot be carried out now.
    pub fn answer(
        &self,
        view: &dyn OperationsView,
        request: &OperationRequest,
        now: Now,
    ) -> Result<(Value, Option<OperationsUpdate>), MarathonError> {
        let records = view.records();
        let (document, draft) = match request {
            OperationRequest::Transfers => {
                let all: Vec<Transfer> = records
                    .transfers
                    .values()
                    .map(|transfer| self.shown_transfer(view, transfer, now.mono))
                    .collect();
                (json!({ "transfers": all }), None)
            }
            OperationRequest::Transfer(number) => {
                let transfer = find_transfer(view, *number)?;
                let mut document = json!(self.shown_transfer(view, transfer, now.mono));
                if transfer.only_reads() && transfer.stopped.is_some() {
                    document["unstarted"] = json!(unstarted_service(view, transfer));
                }
                (document, None)
            }
            OperationRequest::Begin { request, is_dry_run } => match open_move(view, request) {
                Some(open) => (json!(self.shown_transfer(view, open, now.mono)), None),
                None => return answer_begin(view, request, None, *is_dry_run, now.wall),
            },
            OperationRequest::Cancel(number) => match discard_numbered_records(view, *number) {
                Some(draft) => (json!({ "discarded": true }), Some(draft)),
                None => (json!({}), Some(cancel_transfer(view, find_transfer(view, *number)?, now.wall)?)),
            },
            OperationRequest::Backups => (backups_document(view, now), None),
            OperationRequest::NoteClusterBackup(new) => {
                (json!({}), update_cluster_backups(view, Some(new), now.wall))
            }
            OperationRequest::Copies => (json!({ "volumes": all_copies(view) }), None),
            OperationRequest::RemoveBackup(number) => {
                remove_backup(view, *number, now.wall).map(|(document, draft)| (document, Some(draft)))?
            }
            OperationRequest::Schedule(volume, schedule) => {
                (json!({}), Some(set_schedule(view, volume, schedule, now.wall)?))
            }
            OperationRequest::RemoveSchedule(volume, number) => {
                (json!({}), Some(remove_schedule(view, volume, *number)?))
            }
            OperationRequest::Migration => {
                let migration = records
                    .migration
                    .clone()
                    .ok_or_else(|| MarathonError::NotFound("the cluster has had no migration".to_owned()))?;
                (json!(self.migration_status(view, migration, now.mono)), None)
            }
            OperationRequest::Migrate(request) => {
                let (migration, draft) = change_migration(view, request, now)?;
                (json!(self.migration_status(view, migration, now.mono)), draft)
            }
            OperationRequest::Rebalancing => {
                (json!(self.rebalancer.status(view, records.rebalancing.clone())), None)
            }
            OperationRequest::Rebalance(request) => {
                let (record, draft) = change_rebalancing(view, request)?;
                (json!(self.rebalancer.status(view, record)), Some(draft))
            }
        };
        Ok((document, draft.map(RecordsDraft::finish)))
    }
}

/// Answers the request to begin a transfer. `load` is the operator's command for the load of a dump.
///
/// # Errors
/// As for [`Operations::answer`].
pub fn answer_begin(
    view: &dyn VolumesView,
    request: &TransferRequest,
    load: Option<&str>,
    is_dry_run: bool,
    now: Timestamp,
) -> Result<(Value, Option<OperationsUpdate>), MarathonError> {
    let (mut transfers, mut draft) = match request {
        TransferRequest::UseCopy { volume, copy, .. } if view.records().is_volume_unreadable(volume) => {
            let (transfer, draft) = discard_volume_record(view, volume, copy, now)?;
            (vec![transfer], draft)
        }
        _ => {
            let transfers = plan_transfers(view, request, now)?;
            let draft = begin_transfer(view, &transfers[0]);
            (transfers, draft)
        }
    };
    if let Some(load) = load {
        check_given_load(view, &transfers[0], load)?;
        transfers.iter().for_each(|transfer| draft.set_load(transfer.number, Some(load)));
    }
    let warnings = cancel_readers(view, &transfers, &mut draft, now);
    transfers[0].warnings.extend(warnings);
    let mut document = json!(transfers[0]);
    if transfers.len() > 1 {
        document["joint"] = json!(transfers[1..]);
        draft.put_joint_transfers(&transfers);
    }
    Ok((document, if is_dry_run { None } else { Some(draft.finish()) }))
}

fn backups_document(view: &dyn VolumesView, now: Now) -> Value {
    let verifying: Vec<u64> = due_verifications(view).iter().map(|(_, backup, _)| backup.number).collect();
    let out_of_reach =
        all_backups(view).into_iter().filter(|one| usable_store(view, &one.file.store).is_err());
    json!({
        "outOfReach": Vec::from_iter(out_of_reach.map(|backup| backup.number)),
        "verifying": verifying,
        "unloaded": BTreeMap::from_iter(view.records().unloaded_dumps()),
        "unreadable": BTreeMap::from_iter(view.records().unreadable()),
        "backups": all_backups(view), "schedules": shown_schedules(view), "removals": open_removals(view),
        "unscheduled": unscheduled_volumes(view), "cluster": cluster_schedules(view, now.wall),
        "recovery": recovery_plan(view), "revision": view.state().operations().revision(),
    })
}

/// The move that a client asks for again, because it has lost its connection.
fn open_move<'a>(view: &'a dyn ClusterView, request: &TransferRequest) -> Option<&'a Transfer> {
    let TransferRequest::Move { volume, to, .. } = request else { return None };
    let to = agent_named(view, to).ok()?;
    transfer_of(view, volume).filter(|open| open.purpose == Purpose::Move && open.to.agent_id == to.id())
}

fn find_transfer(view: &dyn ClusterView, number: u64) -> Result<&Transfer, MarathonError> {
    let missing = || {
        MarathonError::NotFound(format!(
            "there is no transfer {number}; `mesita volume transfers` lists them"
        ))
    };
    view.records().transfers.get(&number).ok_or_else(missing)
}
