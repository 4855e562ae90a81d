//! Answers the requests about operations.

use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{OperationRequest, Purpose, Transfer, TransferRequest};
use mesita_base::time::Now;
use mesita_definitions::OperationsUpdate;
use serde_json::{Value, json};

use super::records::RecordsDraft;
use crate::core::Services;

impl Services {
    /// The document that answers a request, and the update that the registry must record first.
    ///
    /// # Errors
    /// The request names something that does not exist, or cannot be carried out now.
    pub fn answer_operation(
        &self,
        request: &OperationRequest,
        now: Now,
    ) -> Result<(Value, Option<OperationsUpdate>), MarathonError> {
        let records = &self.operations.records;
        let (document, draft) = match request {
            OperationRequest::Transfers => {
                let all: Vec<Transfer> = records
                    .transfers
                    .values()
                    .map(|transfer| self.shown_transfer(transfer, now.mono))
                    .collect();
                (json!({ "transfers": all }), None)
            }
            OperationRequest::Transfer(number) => {
                (json!(self.shown_transfer(self.transfer(*number)?, now.mono)), None)
            }
            OperationRequest::Begin { request, is_dry_run } => match self.open_move(request) {
                Some(open) => (json!(self.shown_transfer(open, now.mono)), None),
                None => {
                    let transfer = self.plan_transfer(request, now.wall)?;
                    (json!(transfer), (!is_dry_run).then(|| self.begin_transfer(&transfer)))
                }
            },
            OperationRequest::Cancel(number) => {
                (json!({}), Some(self.cancel_transfer(self.transfer(*number)?, now.wall)?))
            }
            OperationRequest::Backups => (
                json!({ "backups": self.backups(), "schedules": self.shown_schedules(), "removals": self.open_removals() }),
                None,
            ),
            OperationRequest::Copies => (json!({ "volumes": self.all_copies() }), None),
            OperationRequest::RemoveBackup(number) => {
                self.remove_backup(*number, now.wall).map(|(document, draft)| (document, Some(draft)))?
            }
            OperationRequest::Schedule(volume, schedule) => {
                (json!({}), Some(self.set_schedule(volume, schedule, now.wall)?))
            }
            OperationRequest::RemoveSchedule(volume, number) => {
                (json!({}), Some(self.remove_schedule(volume, *number)?))
            }
            OperationRequest::Migration => {
                let migration = records
                    .migration
                    .clone()
                    .ok_or_else(|| MarathonError::NotFound("the cluster has had no migration".to_owned()))?;
                (json!(self.migration_status(migration, now.mono)), None)
            }
            OperationRequest::Migrate(request) => {
                let (migration, draft) = self.change_migration(request, now)?;
                (json!(self.migration_status(migration, now.mono)), draft)
            }
            OperationRequest::Rebalancing => {
                (json!(self.rebalancing_status(records.rebalancing.clone())), None)
            }
            OperationRequest::Rebalance(request) => {
                let (record, draft) = self.change_rebalancing(request)?;
                (json!(self.rebalancing_status(record)), Some(draft))
            }
        };
        Ok((document, draft.map(RecordsDraft::finish)))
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
        self.operations.records.transfers.get(&number).ok_or_else(missing)
    }
}
