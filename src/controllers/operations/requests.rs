//! Answers the requests about operations.

use std::collections::BTreeMap;

use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{OperationRequest, Purpose, Transfer, TransferRequest};
use mesita_base::time::{Now, Timestamp};
use mesita_definitions::OperationsUpdate;
use serde_json::{Value, json};

use super::progress::Operations;
use super::records::RecordsDraft;
use crate::View;

impl Operations {
    /// The document that answers a request, and the update that the registry must record first.
    ///
    /// # Errors
    /// The request names something that does not exist, or cannot be carried out now.
    pub fn answer(
        &self,
        view: &View,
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
                let transfer = view.transfer(*number)?;
                let mut document = json!(self.shown_transfer(view, transfer, now.mono));
                if transfer.only_reads() && transfer.stopped.is_some() {
                    document["unstarted"] = json!(view.unstarted_service(transfer));
                }
                (document, None)
            }
            OperationRequest::Begin { request, is_dry_run } => match view.open_move(request) {
                Some(open) => (json!(self.shown_transfer(view, open, now.mono)), None),
                None => return view.answer_begin(request, None, *is_dry_run, now.wall),
            },
            OperationRequest::Cancel(number) => match view.discard_numbered_records(*number) {
                Some(draft) => (json!({ "discarded": true }), Some(draft)),
                None => (json!({}), Some(view.cancel_transfer(view.transfer(*number)?, now.wall)?)),
            },
            OperationRequest::Backups => (view.backups_document(now), None),
            OperationRequest::NoteClusterBackup(new) => {
                (json!({}), view.update_cluster_backups(Some(new), now.wall))
            }
            OperationRequest::Copies => (json!({ "volumes": view.all_copies() }), None),
            OperationRequest::RemoveBackup(number) => {
                view.remove_backup(*number, now.wall).map(|(document, draft)| (document, Some(draft)))?
            }
            OperationRequest::Schedule(volume, schedule) => {
                (json!({}), Some(view.set_schedule(volume, schedule, now.wall)?))
            }
            OperationRequest::RemoveSchedule(volume, number) => {
                (json!({}), Some(view.remove_schedule(volume, *number)?))
            }
            OperationRequest::Migration => {
                let migration = records
                    .migration
                    .clone()
                    .ok_or_else(|| MarathonError::NotFound("the cluster has had no migration".to_owned()))?;
                (json!(self.migration_status(view, migration, now.mono)), None)
            }
            OperationRequest::Migrate(request) => {
                let (migration, draft) = view.change_migration(request, now)?;
                (json!(self.migration_status(view, migration, now.mono)), draft)
            }
            OperationRequest::Rebalancing => {
                (json!(self.rebalancer.status(view, records.rebalancing.clone())), None)
            }
            OperationRequest::Rebalance(request) => {
                let (record, draft) = view.change_rebalancing(request)?;
                (json!(self.rebalancer.status(view, record)), Some(draft))
            }
        };
        Ok((document, draft.map(RecordsDraft::finish)))
    }
}

impl View {
    /// Answers the request to begin a transfer. `load` is the operator's command for the load of a dump.
    ///
    /// # Errors
    /// As for [`Operations::answer`].
    pub fn answer_begin(
        &self,
        request: &TransferRequest,
        load: Option<&str>,
        is_dry_run: bool,
        now: Timestamp,
    ) -> Result<(Value, Option<OperationsUpdate>), MarathonError> {
        let (mut transfers, mut draft) = match request {
            TransferRequest::UseCopy { volume, copy, .. } if self.records().is_volume_unreadable(volume) => {
                let (transfer, draft) = self.discard_volume_record(volume, copy, now)?;
                (vec![transfer], draft)
            }
            _ => {
                let transfers = self.plan_transfers(request, now)?;
                let draft = self.begin_transfer(&transfers[0]);
                (transfers, draft)
            }
        };
        if let Some(load) = load {
            self.check_given_load(&transfers[0], load)?;
            transfers.iter().for_each(|transfer| draft.set_load(transfer.number, Some(load)));
        }
        let warnings = self.cancel_readers(&transfers, &mut draft, now);
        transfers[0].warnings.extend(warnings);
        let mut document = json!(transfers[0]);
        if transfers.len() > 1 {
            document["joint"] = json!(transfers[1..]);
            draft.put_joint_transfers(&transfers);
        }
        Ok((document, if is_dry_run { None } else { Some(draft.finish()) }))
    }

    fn backups_document(&self, now: Now) -> Value {
        let verifying: Vec<u64> =
            self.due_verifications().iter().map(|(_, backup, _)| backup.number).collect();
        let out_of_reach =
            self.backups().into_iter().filter(|one| self.usable_store(&one.file.store).is_err());
        json!({
            "outOfReach": Vec::from_iter(out_of_reach.map(|backup| backup.number)),
            "verifying": verifying,
            "unloaded": BTreeMap::from_iter(self.records().unloaded_dumps()),
            "unreadable": BTreeMap::from_iter(self.records().unreadable()),
            "backups": self.backups(), "schedules": self.shown_schedules(), "removals": self.open_removals(),
            "unscheduled": self.unscheduled_volumes(), "cluster": self.cluster_schedules(now.wall),
            "recovery": self.recovery_plan(), "revision": self.state().operations().revision(),
        })
    }

    /// The move that a client asks for again, because it has lost its connection.
    fn open_move(&self, request: &TransferRequest) -> Option<&Transfer> {
        let TransferRequest::Move { volume, to, .. } = request else { return None };
        let to = self.agent_named(to).ok()?;
        self.transfer_of(volume).filter(|open| open.purpose == Purpose::Move && open.to.agent_id == to.id())
    }

    fn transfer(&self, number: u64) -> Result<&Transfer, MarathonError> {
        let missing = || {
            MarathonError::NotFound(format!(
                "there is no transfer {number}; `mesita volume transfers` lists them"
            ))
        };
        self.records().transfers.get(&number).ok_or_else(missing)
    }
}
