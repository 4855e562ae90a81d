//! Handles requests about transfers, backups, migrations and rebalancing.
//!
//! Nothing is modified here. A change request produces a record update, and the caller sends the response once the
//! registry has committed that update.

use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{OperationRequest, Purpose, Transfer, TransferRequest};
use mesita_base::time::{Now, Timestamp};
use mesita_messages::operations::{BackupOverview, BegunTransfers, OperationAnswer, TransferStatus};
use mesita_state::OperationsUpdate;

use super::backups::{all_backups, open_removals, remove_backup};
use super::cluster_backups::{cluster_schedules, update_cluster_backups};
use super::contention::{awaits_only_services, end_yielding, transfer_of};
use super::copies::all_copies;
use super::declared_backups::{DeclaredBackups, unscheduled_volumes};
use super::dumps::check_given_load;
use super::machines::agent_named;
use super::migration::change_migration;
use super::progress::Operations;
use super::rebalancing::change_rebalancing;
use super::records::RecordsDraft;
use super::recovery_plan::{recovery_plan, unrecoverable_volumes};
use super::replica_restores::plan_transfers;
use super::repositories::added_bytes;
use super::schedules::{remove_schedule, set_schedule, shown_schedules};
use super::transfer_plan::{begin_transfer, usable_store};
use super::transfer_updates::{cancel_transfer, stop_waiting};
use super::transfer_waits::unstarted_service;
use super::unreadable_records::{discard_numbered_records, discard_volume_record};
use super::verification::expected_verifications;
use crate::{ClusterView, OperationsView, VolumesView};

impl Operations {
    /// The answer to a request, and the update that the registry must record first.
    ///
    /// # Errors
    /// The request names something that does not exist, or cannot be carried out now.
    pub fn answer(
        &self,
        view: &dyn OperationsView,
        request: &OperationRequest,
        now: Now,
    ) -> Result<(OperationAnswer, Option<OperationsUpdate>), MarathonError> {
        let accepted = OperationAnswer::Accepted { warning: None };
        let (answer, draft) = match request {
            OperationRequest::Transfers => {
                let all = view.records().transfers.values();
                let transfers = all.map(|transfer| self.shown_transfer(view, transfer, now.mono)).collect();
                (OperationAnswer::Transfers { transfers }, None)
            }
            OperationRequest::Transfer(number) => {
                (self.answer_transfer(view, find_transfer(view, *number)?, now), None)
            }
            OperationRequest::Begin { request, is_dry_run } => match open_move(view, request) {
                Some(open) => (self.answer_transfer(view, open, now), None),
                None => return answer_begin(view, request, None, *is_dry_run, now.wall),
            },
            OperationRequest::Cancel(number) => match discard_numbered_records(view, *number) {
                Some(draft) => (OperationAnswer::Discarded { discarded: true }, Some(draft)),
                None => (accepted, Some(cancel(view, find_transfer(view, *number)?, now.wall)?)),
            },
            OperationRequest::Backups => {
                (OperationAnswer::Backups(Box::new(backup_overview(view, &self.declared, now))), None)
            }
            OperationRequest::NoteClusterBackup(new) => {
                (accepted, update_cluster_backups(view, Some(new), now.wall))
            }
            OperationRequest::Copies => (OperationAnswer::Copies { volumes: all_copies(view) }, None),
            OperationRequest::RemoveBackup(number) => {
                let (answer, draft) = remove_backup(view, *number, now.wall)?;
                (answer, Some(draft))
            }
            OperationRequest::Schedule(volume, schedule) => {
                (accepted, Some(set_schedule(view, volume, schedule, now.wall)?))
            }
            OperationRequest::RemoveSchedule(volume, number) => {
                (accepted, Some(remove_schedule(view, volume, *number)?))
            }
            OperationRequest::Migration => {
                let Some(migration) = view.records().migration.clone() else {
                    return Err(MarathonError::NotFound(
                        "no migration has been run on this cluster".to_owned(),
                    ));
                };
                (OperationAnswer::Migration(Box::new(self.migration_status(view, migration, now.mono))), None)
            }
            OperationRequest::Migrate(request) => {
                let (migration, draft) = change_migration(view, request, now)?;
                let status = self.migration_status(view, migration, now.mono);
                (OperationAnswer::Migration(Box::new(status)), draft)
            }
            OperationRequest::Rebalancing => {
                let status = self.rebalancer.status(view, view.records().rebalancing.clone());
                (OperationAnswer::Rebalancing(Box::new(status)), None)
            }
            OperationRequest::Rebalance(request) => {
                let (record, draft) = change_rebalancing(view, request)?;
                (OperationAnswer::Rebalancing(Box::new(self.rebalancer.status(view, record))), Some(draft))
            }
        };
        Ok((answer, draft.map(RecordsDraft::finish)))
    }

    fn answer_transfer(&self, view: &dyn VolumesView, transfer: &Transfer, now: Now) -> OperationAnswer {
        let mut status =
            TransferStatus { transfer: self.shown_transfer(view, transfer, now.mono), unstarted: None };
        // A backup ends without waiting for the services that it has stopped, so its client must ask.
        if transfer.only_reads() && transfer.stopped.is_some() {
            status.unstarted = Some(unstarted_service(view, transfer).cloned());
        }
        OperationAnswer::Transfer(Box::new(status))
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
) -> Result<(OperationAnswer, Option<OperationsUpdate>), MarathonError> {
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
        for transfer in &transfers {
            draft.set_load(transfer.number, Some(load));
        }
    }
    let warnings = end_yielding(view, &transfers, &mut draft, now);
    transfers[0].warnings.extend(warnings);
    if transfers.len() > 1 {
        draft.put_joint_transfers(&transfers);
    }
    let first = transfers.remove(0);
    let answer = OperationAnswer::Begun(Box::new(BegunTransfers { first, joint: transfers }));
    Ok((answer, if is_dry_run { None } else { Some(draft.finish()) }))
}

fn backup_overview(view: &dyn VolumesView, declared: &DeclaredBackups, now: Now) -> BackupOverview {
    let records = view.records();
    let backups = all_backups(view);
    let out_of_reach = backups.iter().filter(|backup| usable_store(view, &backup.file.store).is_err());
    BackupOverview {
        out_of_reach: out_of_reach.map(|backup| backup.number).collect(),
        verifying: expected_verifications(view, declared, now.wall),
        unloaded: records.unloaded_dumps().map(|(volume, warning)| (volume.to_owned(), warning)).collect(),
        unreadable: records.unreadable().map(|(key, problem)| (key.to_owned(), problem.to_owned())).collect(),
        backups: backups.into_iter().cloned().collect(),
        added_bytes: added_bytes(view),
        schedules: shown_schedules(view),
        removals: open_removals(view),
        unscheduled: unscheduled_volumes(view),
        cluster: cluster_schedules(view, now.wall),
        recovery: recovery_plan(view),
        unrecoverable: unrecoverable_volumes(view),
        revision: view.state().operations().revision(),
    }
}

/// The move that a client asks for again, because it has lost its connection.
fn open_move<'a>(view: &'a dyn ClusterView, request: &TransferRequest) -> Option<&'a Transfer> {
    let TransferRequest::Move { volume, to, .. } = request else { return None };
    // The plan of the move reports an unknown node.
    let to = agent_named(view, to).ok()?;
    transfer_of(view, volume).filter(|open| open.purpose == Purpose::Move && open.to.agent_id == to.id())
}

fn cancel(
    view: &dyn ClusterView,
    transfer: &Transfer,
    now: Timestamp,
) -> Result<RecordsDraft, MarathonError> {
    if awaits_only_services(view, transfer) {
        return Ok(stop_waiting(view, transfer, now));
    }
    cancel_transfer(view, transfer, now)
}

fn find_transfer(view: &dyn ClusterView, number: u64) -> Result<&Transfer, MarathonError> {
    let missing = || {
        MarathonError::NotFound(format!(
            "transfer {number} not found; run `mesita volume transfers` to list transfers"
        ))
    };
    view.records().transfers.get(&number).ok_or_else(missing)
}
