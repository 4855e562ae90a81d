//! `mesita volume restore --lost`: carries out the cluster's plan for all lost volumes.

use std::collections::VecDeque;

use mesita_api::cluster_backups::PlannedRestore;
use mesita_api::transfers::{Phase, Transfer, TransferRequest};
use mesita_client::cluster::target::Target;
use mesita_client::services::operations::{OperationClient, POLL_INTERVAL};
use mesita_client::{ClientError, Reporter as _, Result};
use serde_json::json;

use super::transfers;
use crate::interaction::data_loss;
use crate::output::{Printer, Report, Table, ago, now};

/// Most restores that wait for their services at the same time. The cluster allows 16 transfers.
const MAX_STARTING: usize = 12;

pub(super) async fn restore_lost(
    is_confirmed: bool,
    is_dry_run: bool,
    target: &Target,
    printer: Printer,
) -> Result<Report> {
    let operations = OperationClient::new(target)?;
    let plan = operations.recovery_plan().await?;
    plan.warnings.iter().for_each(|warning| printer.warning(warning));
    if !plan.problems.is_empty() {
        return Err(ClientError::new(format!("nothing was restored: {}", plan.problems.join("\n")))
            .hint("let a machine join that fits, such as one with the old --name; `mesita volume restore NAME` restores one volume"));
    }
    let mut table = Table::new(&["VOLUMES", "BACKUP", "MADE", "NODE"]);
    for PlannedRestore { volumes, backup, time, node, .. } in &plan.restores {
        table.row(vec![
            volumes.join(", "),
            backup.to_string(),
            ago(&String::from(*time), now()),
            node.clone(),
        ]);
    }
    let names: Vec<String> = plan.restores.iter().flat_map(|one| one.volumes.clone()).collect();
    let mut report =
        Report::table("restores", plan.restores.iter().map(|one| json!(one)).collect(), &table, names);
    report.json["warnings"] = json!(plan.warnings);
    if plan.restores.is_empty() {
        report.lines = vec!["there is nothing to restore".to_owned()];
    } else if !is_dry_run {
        if !is_confirmed {
            let loss = format!(
                "{}\nthe services go on without all writes since these backups",
                report.lines.join("\n")
            );
            data_loss::ask(&loss, "restore", printer)?;
        }
        restore_all(&plan.restores, &operations, printer).await?;
        report.lines.push("these volumes are restored".to_owned());
    }
    Ok(report)
}

/// A service may become healthy only with the data of another one, so the next restore does not wait for that. A damaged backup
/// does not hold up the others.
async fn restore_all(all: &[PlannedRestore], operations: &OperationClient, printer: Printer) -> Result<()> {
    let (mut starting, mut failures) = (VecDeque::new(), Vec::new());
    for (at, planned) in all.iter().enumerate() {
        match bring_data(planned, operations, printer).await {
            Ok(transfer) => starting.push_back(transfer.number),
            Err(error) => failures.push(error.message),
        }
        let unawaited = if at + 1 < all.len() { MAX_STARTING } else { 0 };
        for number in starting.drain(..starting.len().saturating_sub(unawaited)) {
            failures.extend(
                transfers::follow(number, operations, printer).await.err().map(|error| error.message),
            );
        }
    }
    if failures.is_empty() {
        return Ok(());
    }
    Err(ClientError::new(failures.join("\n"))
        .hint("repeat the command for what is still lost; `mesita volume restore NAME --from NUMBER` takes another backup"))
}

/// Begins a restore, and waits until its data is in place or it has failed.
async fn bring_data(
    planned: &PlannedRestore,
    operations: &OperationClient,
    printer: Printer,
) -> Result<Transfer> {
    // The earlier restores may have taken hours, and a machine that has returned meanwhile has newer data than its backup.
    let (names, plan) = (planned.volumes.join(", "), operations.recovery_plan().await?);
    if !plan.problems.is_empty() || !plan.restores.iter().any(|one| one.volumes == planned.volumes) {
        return Err(ClientError::new(format!(
            "{names} was left alone, because its nodes have changed meanwhile"
        )));
    }
    let request = TransferRequest::Restore {
        volume: planned.volumes.first().cloned().unwrap_or_default(),
        backup: Some(planned.backup),
        file: None,
        to: Some(planned.agent_id.clone()),
        only: planned.volumes.len() == 1,
        refuses_other_volume: true,
    };
    let (mut transfer, mut display) = (operations.begin(&request, false).await?, printer.progress());
    while matches!(transfer.phase, Phase::Copying | Phase::Finishing) {
        transfers::progress_text(&transfer, display.replaces_texts())
            .iter()
            .for_each(|text| display.set(&names, text));
        tokio::time::sleep(POLL_INTERVAL).await;
        transfer = operations.transfer(transfer.number).await?;
    }
    display.finish();
    Ok(transfer)
}
