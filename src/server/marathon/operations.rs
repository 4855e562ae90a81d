//! mesita's own API for transfers of volumes, backups, migrations and rebalancing. The service framework answers it.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::{MethodRouter, delete, get, put};
use mesita_api::copies::COPIES_PATH;
use mesita_api::interfaces::MarathonApi;
use mesita_api::marathon::{MarathonError, Request};
use mesita_api::migration::{MIGRATION_PATH, REBALANCING_PATH};
use mesita_api::transfers::{BACKUPS_PATH, OperationRequest, TRANSFERS_PATH};
use serde::de::DeserializeOwned;

use super::Api;
use super::call::{Answer, Call};

pub(super) fn routes() -> [(&'static str, MethodRouter<Arc<dyn MarathonApi>>); 8] {
    let fixed = |request: OperationRequest| move |State(api): Api, call: Call| answer(api, call, request);
    [
        (TRANSFERS_PATH, get(fixed(OperationRequest::Transfers)).post(begin)),
        ("/mesita/v1/transfers/{number}", get(show).delete(cancel)),
        (BACKUPS_PATH, get(fixed(OperationRequest::Backups))),
        ("/mesita/v1/backups/{number}", delete(remove_backup)),
        ("/mesita/v1/backup-schedules/{volume}", put(set_schedule).delete(remove_schedule)),
        (COPIES_PATH, get(fixed(OperationRequest::Copies))),
        (MIGRATION_PATH, get(fixed(OperationRequest::Migration)).post(migrate)),
        (REBALANCING_PATH, get(fixed(OperationRequest::Rebalancing)).post(rebalance)),
    ]
}

async fn answer(api: Arc<dyn MarathonApi>, call: Call, request: OperationRequest) -> Answer {
    call.answer(&api, Request::Operations(request)).await
}

fn body<T: DeserializeOwned>(call: &Call) -> Result<T, MarathonError> {
    serde_json::from_value(call.json()?).map_err(|error| MarathonError::BadRequest(error.to_string()))
}

fn number(text: &str) -> Result<u64, MarathonError> {
    text.parse()
        .map_err(|_| MarathonError::NotFound(format!("{text:?} is not the number of a transfer or a backup")))
}

async fn begin(State(api): Api, call: Call) -> Answer {
    let request =
        OperationRequest::Begin { request: body(&call)?, is_dry_run: call.query.flag("dryRun", false) };
    answer(api, call, request).await
}

async fn show(State(api): Api, Path(text): Path<String>, call: Call) -> Answer {
    answer(api, call, OperationRequest::Transfer(number(&text)?)).await
}

async fn cancel(State(api): Api, Path(text): Path<String>, call: Call) -> Answer {
    answer(api, call, OperationRequest::Cancel(number(&text)?)).await
}

async fn remove_backup(State(api): Api, Path(text): Path<String>, call: Call) -> Answer {
    answer(api, call, OperationRequest::RemoveBackup(number(&text)?)).await
}

async fn set_schedule(State(api): Api, Path(volume): Path<String>, call: Call) -> Answer {
    let request = OperationRequest::Schedule(volume, body(&call)?);
    answer(api, call, request).await
}

async fn remove_schedule(State(api): Api, Path(volume): Path<String>, call: Call) -> Answer {
    let number = call.query.get("number").map(|text| {
        text.parse()
            .map_err(|_| MarathonError::BadRequest(format!("{text:?} is not the number of a schedule")))
    });
    let request = OperationRequest::RemoveSchedule(volume, number.transpose()?);
    answer(api, call, request).await
}

async fn migrate(State(api): Api, call: Call) -> Answer {
    let request = OperationRequest::Migrate(body(&call)?);
    answer(api, call, request).await
}

async fn rebalance(State(api): Api, call: Call) -> Answer {
    let request = OperationRequest::Rebalance(body(&call)?);
    answer(api, call, request).await
}
