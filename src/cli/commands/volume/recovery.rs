//! `mesita volume restore --lost`: runs the cluster's recovery plan for all lost volumes.

use std::collections::VecDeque;

use mesita_api::cluster_backups::{PlannedRestore, RecoveryPlan};
use mesita_api::transfers::{Backup, Phase, Transfer, TransferRequest};
use mesita_client::cluster::target::Target;
use mesita_client::services::operations::{OperationClient, POLL_INTERVAL};
use mesita_client::{ClientError, Reporter as _, Result};
use serde_json::json;

use super::transfers;
use crate::interaction::data_loss;
use crate::output::{Printer, Report, Table, ago, now};

/// Most restores that wait for their services at the same time. The cluster allows 16 transfers.
const MAX_STARTING: usize = 12;
/// Most older backups of a volume that are tried in each store. If so many fail, the whole store is probably lost.
const MAX_FALLBACKS: usize = 5;

pub(super) async fn restore_lost(
    is_confirmed: bool,
    is_dry_run: bool,
    target: &Target,
    printer: Printer,
) -> Result<Report> {
    let operations = OperationClient::new(target)?;
    let earlier = if is_dry_run { Vec::new() } else { await_earlier_restores(&operations, printer).await? };
    let mut plan = operations.recovery_plan().await?;
    plan.warnings.iter().for_each(|warning| printer.warning(warning));
    if !plan.problems.is_empty() {
        return Err(ClientError::new(format!("nothing was restored: {}", plan.problems.join("\n"))).hint(
            "add a suitable node, such as one with the old --name, or run `mesita volume restore NAME` to \
             restore a single volume",
        ));
    }
    let mut report = plan_report(&plan);
    if plan.restores.is_empty() {
        report.lines = vec!["there is nothing to restore".to_owned()];
    } else if !is_dry_run {
        if !is_confirmed {
            let loss = format!(
                "{}\nthe services will lose all writes made since these backups",
                report.lines.join("\n")
            );
            data_loss::ask(&loss, "restore", printer)?;
        }
        restore_all(&mut plan, &operations, printer).await?;
        report = plan_report(&plan);
        report.lines.push("these volumes have been restored".to_owned());
    }
    // Their services may have been waiting for the data that the plan has restored.
    for transfer in earlier.iter().filter(|transfer| !is_restored_again(transfer, &plan)) {
        transfers::follow(transfer.number, &operations, printer).await?;
        report.lines.push(format!("{transfer} has finished"));
    }
    if !is_dry_run {
        check_none_left(&operations.backups().await?.unrecoverable, &plan)?;
    }
    Ok(report)
}

/// Returns the restores that are in progress, once each has put its data in place or has failed. A volume whose restore
/// fails is lost again, so the plan must be made afterward.
async fn await_earlier_restores(operations: &OperationClient, printer: Printer) -> Result<Vec<Transfer>> {
    let mut earlier = Vec::new();
    for transfer in operations.transfers().await? {
        if !transfer.phase.is_open() || !transfer.replaces_data() {
            continue;
        }
        printer.note(&format!("waiting for {transfer}, which is already in progress"));
        let transfer = await_data(transfer, operations, printer).await?;
        if let (Phase::Failed, Some(problem)) = (transfer.phase, &transfer.problem) {
            printer.warning(&format!("{transfer} failed: {problem}"));
        }
        earlier.push(transfer);
    }
    Ok(earlier)
}

fn is_restored_again(transfer: &Transfer, plan: &RecoveryPlan) -> bool {
    let is_planned = |name: &String| plan.restores.iter().any(|planned| planned.volumes.contains(name));
    transfer.names().iter().all(is_planned)
}

/// Fails if services still wait for volumes after the restores of a plan.
fn check_none_left(unrecoverable: &[String], plan: &RecoveryPlan) -> Result<()> {
    if unrecoverable.is_empty() {
        return Ok(());
    }
    let mut lines =
        vec![format!("services are still waiting for {}: no usable backup", unrecoverable.join(", "))];
    for PlannedRestore { volumes, backup, node, .. } in &plan.restores {
        lines.push(format!("restored {} on {node} from backup {backup}", volumes.join(", ")));
    }
    Err(ClientError::new(lines.join("\n")).hint(
        "bring back the node that has the data or its backups; to discard the data instead, run \
         `mesita volume rm NAME`",
    ))
}

fn plan_report(plan: &RecoveryPlan) -> Report {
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
    report
}

/// A service may become healthy only with the data of another one, so the next restore does not wait for that. A damaged backup
/// does not hold up the others. Afterwards, the plan names the backups that were used.
async fn restore_all(plan: &mut RecoveryPlan, operations: &OperationClient, printer: Printer) -> Result<()> {
    let mut starting = VecDeque::new();
    let mut failures = Vec::new();
    let count = plan.restores.len();
    for (at, planned) in plan.restores.iter_mut().enumerate() {
        match Box::pin(bring_newest_usable(planned, &mut plan.warnings, operations, printer)).await {
            Ok(transfer) => starting.push_back(transfer.number),
            Err(error) => failures.push(error.message),
        }
        let unawaited = if at + 1 < count { MAX_STARTING } else { 0 };
        for number in starting.drain(..starting.len().saturating_sub(unawaited)) {
            failures.extend(
                transfers::follow(number, operations, printer).await.err().map(|error| error.message),
            );
        }
    }
    if failures.is_empty() {
        return Ok(());
    }
    Err(ClientError::new(failures.join("\n")).hint(
        "run the command again for the remaining volumes, or use a different backup with \
         `mesita volume restore NAME --from NUMBER`",
    ))
}

/// Like [`bring_data`], but goes on with older backups as long as a restore fails before it has replaced anything.
async fn bring_newest_usable(
    planned: &mut PlannedRestore,
    warnings: &mut Vec<String>,
    operations: &OperationClient,
    printer: Printer,
) -> Result<Transfer> {
    let mut transfer = bring_data(planned, operations, printer).await?;
    let listed = operations.backups().await?;
    for older in older_backups(&listed.backups, &listed.out_of_reach, planned) {
        if transfer.phase != Phase::Failed || transfer.stopped.is_some() {
            break;
        }
        let warning = format!(
            "cannot restore backup {} of {}: {}; trying older backup {}, created {}",
            planned.backup,
            planned.volumes.join(", "),
            transfer.problem.unwrap_or_default().trim_end_matches('.'),
            older.number,
            ago(&String::from(older.time), now()),
        );
        printer.warning(&warning);
        warnings.push(warning);
        planned.backup = older.number;
        planned.time = older.time;
        transfer = bring_data(planned, operations, printer).await?;
    }
    Ok(transfer)
}

/// The backups that can stand in for a planned one, the newest first.
fn older_backups<'a>(all: &'a [Backup], out_of_reach: &[u64], planned: &PlannedRestore) -> Vec<&'a Backup> {
    let fits = |backup: &&Backup| {
        backup.number < planned.backup
            && !out_of_reach.contains(&backup.number)
            && !backup.is_of_old_copy
            && !backup.is_of_earlier_volume
            && planned.volumes.iter().all(|name| backup.volumes.contains(name))
    };
    let mut chosen: Vec<&Backup> = Vec::new();
    for backup in all.iter().rev().filter(fits) {
        let in_same_store = chosen.iter().filter(|other| other.file.store.is_same(&backup.file.store));
        if in_same_store.count() < MAX_FALLBACKS {
            chosen.push(backup);
        }
    }
    chosen
}

/// Begins a restore, and waits until its data is in place or it has failed.
async fn bring_data(
    planned: &PlannedRestore,
    operations: &OperationClient,
    printer: Printer,
) -> Result<Transfer> {
    // The earlier restores may have taken hours, and a machine that has returned meanwhile has newer data than its backup.
    let plan = operations.recovery_plan().await?;
    if !plan.problems.is_empty() || !plan.restores.iter().any(|one| one.volumes == planned.volumes) {
        return Err(ClientError::new(format!(
            "skipped {} because the nodes involved changed after the restore was planned",
            planned.volumes.join(", ")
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
    let transfer = operations.begin(&request, false).await?;
    transfers::note_how_to_cancel(&transfer, printer);
    await_data(transfer, operations, printer).await
}

/// Waits until the data of a restore is in place, or the restore has failed.
async fn await_data(
    mut transfer: Transfer,
    operations: &OperationClient,
    printer: Printer,
) -> Result<Transfer> {
    let names = transfer.names().join(", ");
    let mut display = printer.progress();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_after_which_services_wait_fails_and_says_what_it_has_restored() {
        let time = "2026-01-01T00:00:00.000Z";
        let planned =
            json!({ "volumes": ["data"], "backup": 3, "time": time, "node": "two", "agentId": "S2" });
        let restores = vec![serde_json::from_value(planned).expect("a restore")];
        let plan = RecoveryPlan { restores, ..RecoveryPlan::default() };
        assert!(check_none_left(&[], &plan).is_ok());
        assert_eq!(
            check_none_left(&["cache".to_owned()], &plan).expect_err("a service waits").message,
            "services are still waiting for cache: no usable backup\nrestored data on two from backup 3"
        );
    }

    #[test]
    fn only_an_older_backup_of_the_same_data_stands_in() {
        let time = "2026-01-01T00:00:00.000Z";
        let file = json!({ "store": { "node": { "node": "one", "agentId": "S1", "directory": null } }, "name": "a.tar" });
        let backup = |number: u64| {
            json!({
                "number": number, "time": time, "bytes": 7, "file": file, "isScheduled": true,
                "volumes": if number == 10 { json!(["data"]) } else { json!(["data", "log"]) },
                "isOfOldCopy": number == 9, "isOfEarlierVolume": number == 7,
            })
        };
        let mut all: Vec<Backup> = serde_json::from_value((1..=12).map(backup).collect()).expect("backups");
        let planned =
            json!({ "volumes": ["data", "log"], "backup": 11, "time": time, "node": "two", "agentId": "S2" });
        let planned = serde_json::from_value(planned).expect("a plan");
        let older =
            |all: &[Backup]| Vec::from_iter(older_backups(all, &[6], &planned).iter().map(|one| one.number));
        assert_eq!(older(&all), [8, 5, 4, 3, 2]);
        let elsewhere = json!({ "node": { "node": "three", "agentId": "S3", "directory": null } });
        all[0].file.store = serde_json::from_value(elsewhere).expect("a store");
        assert_eq!(older(&all), [8, 5, 4, 3, 2, 1], "a lost store does not use up the attempts of another");
    }
}
