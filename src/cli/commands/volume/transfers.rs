//! `mesita volume move` and `transfers`: move volumes and list transfers. Also shows the progress of any transfer.

use std::time::Duration;

use clap::Args;
use indicatif::HumanBytes;
use mesita_api::transfers::{Phase, Purpose, Transfer, TransferRequest};
use mesita_client::services::operations::{JointTransfers, OperationClient, POLL_INTERVAL};
use mesita_client::{ClientError, Reporter as _, Result};
use serde_json::json;

use crate::commands::bucket_progress::show_uploads;
use crate::output::{Printer, Report, Table, activity_text, ago, now};

/// After this time, a command says what it waits for.
const SILENT_WAIT: Duration = Duration::from_secs(3);

/// Arguments of `volume move`.
#[derive(Debug, Args)]
pub(crate) struct MoveArgs {
    /// Volume name, as shown by `mesita volume ls`.
    name: String,
    /// Destination node.
    #[arg(long, value_name = "NODE")]
    to: String,
    /// Move the volume even if its services also write to bind mounts or other host paths. That data is left behind.
    #[arg(long)]
    leave_host_paths: bool,
    #[command(flatten)]
    start: StartArgs,
}

/// How a command begins its transfer.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct StartArgs {
    /// Return as soon as the transfer has started.
    #[arg(short, long)]
    pub(super) detach: bool,
    /// Only validate the request and show what it would do.
    #[arg(long, conflicts_with = "detach")]
    pub(super) dry_run: bool,
}

pub(super) async fn move_volume(
    arguments: MoveArgs,
    operations: &OperationClient,
    printer: Printer,
) -> Result<Report> {
    let MoveArgs { name, to, leave_host_paths, start } = arguments;
    let request = TransferRequest::Move {
        volume: operations.volume_name(&name).await?,
        to,
        leaves_host_paths: leave_host_paths,
    };
    run(&request, start, &[], operations, printer).await
}

/// Begins a transfer, and waits for its success unless the user does not want that. Prints its warnings, except for the
/// `known` ones.
pub(super) async fn run(
    request: &TransferRequest,
    start: StartArgs,
    known: &[String],
    operations: &OperationClient,
    printer: Printer,
) -> Result<Report> {
    let begun = if start.dry_run {
        operations.begin_joint(request, true).await?
    } else {
        operations.begin_after_backups(request, false, &printer).await?
    };
    let warnings = begun.warnings();
    let JointTransfers { first: transfer, joint } = begun;
    let warn = |texts: &[String], earlier: &[String]| {
        let new = texts.iter().filter(|text| !known.contains(text) && !earlier.contains(text));
        new.for_each(|text| printer.warning(text));
    };
    warn(&warnings, &[]);
    if start.dry_run {
        let lines = std::iter::once(&transfer).chain(&joint).map(dry_run_line).collect();
        return Ok(Report { lines, ..joint_report(&transfer, &joint) });
    }
    if start.detach {
        return Ok(joint_report(&transfer, &joint));
    }
    if transfer.replaces_data() {
        note_how_to_cancel(&transfer, printer);
    }
    let ended = follow(transfer.number, operations, printer).await?;
    warn(&ended.warnings, &warnings);
    if matches!(ended.purpose, Purpose::Backup { .. }) {
        let mut storing = Box::pin(operations.await_cluster_backups(ended.number));
        let warnings = match tokio::time::timeout(SILENT_WAIT, &mut storing).await {
            Ok(stored) => stored?,
            Err(_) => {
                printer.note(
                    "the backup is complete; waiting for the cluster state and images to be uploaded to \
                     the bucket",
                );
                Box::pin(show_uploads(storing, operations, printer)).await?
            }
        };
        warnings.iter().for_each(|text| printer.warning(text));
    }
    let mut others = Vec::new();
    for other in &joint {
        others.push(operations.transfer(other.number).await?);
    }
    let mut report = joint_report(&ended, &others);
    if matches!(ended.purpose, Purpose::Backup { .. }) {
        report.lines.extend(await_verification(ended.number, operations, printer).await?);
    }
    Ok(report)
}

/// Waits for the declared verification of a new backup. Returns a line about its success, or `None` if it has none.
pub(super) async fn await_verification(
    number: u64,
    operations: &OperationClient,
    printer: Printer,
) -> Result<Option<String>> {
    let mut listed = operations.backups().await?;
    let has_verification = listed.verifying.contains(&number);
    if has_verification {
        printer.note(&format!("backup {number} is stored; waiting for verification"));
    }
    while listed.verifying.contains(&number) {
        tokio::time::sleep(POLL_INTERVAL).await;
        listed = operations.backups().await?;
    }
    let backup = listed.backups.iter().find(|backup| backup.number == number);
    if let Some(failure) = backup.and_then(|backup| backup.verification_failure.as_ref()) {
        return Err(ClientError::new(format!(
            "backup {number} is stored, but verification failed: {failure}"
        ))
        .hint("run `mesita volume verify` to retry"));
    }
    if backup.is_some_and(|backup| backup.verified.is_some()) {
        return Ok(Some(format!("verified backup {number}")));
    }
    if has_verification {
        printer.warning(&format!(
            "backup {number} is not verified: verification was canceled or no node is available for it; \
             run `mesita volume verify` to retry"
        ));
    }
    Ok(None)
}

pub(super) async fn cancel(number: u64, operations: &OperationClient) -> Result<Report> {
    if let Some(transfer) = operations.cancel(number).await? {
        let mut report = report(&transfer);
        report.lines.extend(transfer.problem);
        return Ok(report);
    }
    let lines = vec![format!("discarded unreadable transfer record {number}")];
    Ok(Report::new(json!({ "schema": 1, "discarded": number }), lines, vec![number.to_string()]))
}

fn dry_run_line(transfer: &Transfer) -> String {
    let services =
        if transfer.services.is_empty() { "no services".to_owned() } else { transfer.services.join(", ") };
    format!("{transfer} can start; it would affect {services}")
}

/// The report of a transfer, and of those that are joint with it.
fn joint_report(first: &Transfer, others: &[Transfer]) -> Report {
    let mut all = report(first);
    if !others.is_empty() {
        all.json["joint"] = json!(others);
        all.lines.extend(others.iter().flat_map(|other| report(other).lines));
    }
    all
}

/// Shows the progress of a transfer until it has succeeded.
pub(super) async fn follow(number: u64, operations: &OperationClient, printer: Printer) -> Result<Transfer> {
    let mut display = printer.progress();
    let has_bar = display.replaces_texts();
    let followed = operations.follow(number, |transfer| {
        if let Some(text) = progress_text(transfer, has_bar) {
            display.set(&transfer.names().join(", "), &text);
        }
    });
    let followed = followed.await;
    display.finish();
    let transfer = followed.map_err(|error| {
        error.hint(format!(
            "the transfer continues in the background; run `mesita volume transfers {number}` to wait for it"
        ))
    })?;
    if transfer.only_reads() && transfer.stopped.is_some() {
        operations.await_restart(number, &printer).await?;
    }
    match (transfer.phase, &transfer.problem) {
        (Phase::Done, _) => Ok(transfer),
        (Phase::Cancelled, Some(reason)) => {
            Err(ClientError::new(format!("{transfer} was canceled: {reason}")))
        }
        (_, Some(problem)) => Err(ClientError::new(format!("{transfer} failed: {problem}"))),
        (_, None) => Err(ClientError::new(format!("{transfer} was canceled"))),
    }
}

/// The cluster runs a transfer, so it would still replace the data long after the user has interrupted the command.
pub(super) fn note_how_to_cancel(transfer: &Transfer, printer: Printer) {
    printer.note(&format!(
        "{transfer} continues if you interrupt this command; to stop it, run `mesita volume cancel {}`",
        transfer.number
    ));
}

/// What a transfer does now. Without `has_bar`, the text changes only in large steps, because each becomes a line.
pub(crate) fn progress_text(transfer: &Transfer, has_bar: bool) -> Option<String> {
    if !transfer.phase.is_open() {
        return has_bar.then(|| phase_name(transfer.phase).to_owned());
    }
    if let Some(problem) = &transfer.problem {
        return Some(format!("waiting: {problem}"));
    }
    Some(activity_text(transfer.progress.as_ref()?, has_bar))
}

fn phase_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Copying => "copying",
        Phase::Finishing => "finishing",
        Phase::Storing => "storing",
        Phase::Starting => "starting",
        Phase::Done => "done",
        Phase::Failed => "failed",
        Phase::Cancelled => "cancelled",
    }
}

/// The state of a transfer, and after its success what the user should know.
pub(crate) fn report(transfer: &Transfer) -> Report {
    let Transfer { number, from, to, .. } = transfer;
    let (names, size) = (
        transfer.names(),
        transfer.bytes.map(|bytes| format!(" ({})", HumanBytes(bytes))).unwrap_or_default(),
    );
    let volumes = format!("{}{size}", names.join(", "));
    let is_backup = matches!(transfer.purpose, Purpose::Backup { .. });
    let pause = transfer
        .stopped
        .zip(if is_backup { transfer.released } else { transfer.ended })
        .filter(|_| !transfer.services.is_empty());
    let pause = pause.map(|(stopped, end)| {
        let state = if is_backup { "was stopped" } else { "was down" };
        format!(
            "; {} {state} for {:.1} s",
            transfer.services.join(", "),
            end.0.since(stopped.0).as_secs_f64()
        )
    });
    let pause = pause.unwrap_or_default();
    let mut lines = vec![match (transfer.phase, &transfer.purpose) {
        (Phase::Done, Purpose::Move) => format!("moved {volumes} from {} to {}{pause}", from.name, to.name),
        (Phase::Done, Purpose::Backup { file, .. }) => {
            format!("backup {number} of {volumes} is in {file}{pause}")
        }
        (Phase::Done, Purpose::Verify { backup, .. }) => format!("verified backup {backup} of {volumes}"),
        (Phase::Done, Purpose::Restore { .. }) => format!("restored {volumes} on {}{pause}", to.name),
        (Phase::Done, Purpose::UseCopy) => {
            format!("the copy of {volumes} on {} is now the current copy{pause}", to.name)
        }
        (Phase::Done, Purpose::RemoveCopy) => format!("removed the old copy of {volumes} on {}", to.name),
        (Phase::Cancelled | Phase::Failed, _) => {
            format!("{transfer} did not complete: {}", phase_name(transfer.phase))
        }
        _ => format!("{transfer} is in progress; run `mesita volume transfers {number}` to wait for it"),
    }];
    let first =
        transfer.volumes.first().filter(|_| transfer.phase == Phase::Done && transfer.replaces_data());
    if let Some(volume) =
        first.filter(|volume| volume.stamp.is_some() && (volume.source.is_some() || transfer.is_source_lost))
    {
        let name = &volume.name;
        lines.push(format!(
            "the replaced data is kept as an old copy; run `mesita volume copies {name}` to list it, or \
             `mesita volume use {name} COPY` to switch back to it"
        ));
    } else if transfer.phase == Phase::Done && from.agent_id != to.agent_id {
        // The agents of `mesita dev` have one name.
        let node = if from.name == to.name { &from.agent_id } else { &from.name };
        lines.push(format!(
            "the old copy is kept on {} until you run `mesita volume rm {} --node {node}`",
            from.name,
            names.join(" ")
        ));
    }
    Report::new(json!({ "schema": 1, "transfer": transfer }), lines, vec![number.to_string()])
}

pub(super) fn list(transfers: &[Transfer]) -> Report {
    let (mut table, now) = (Table::new(&["NUMBER", "TRANSFER", "STARTED", "STATE", "DETAILS"]), now());
    for transfer in transfers {
        let details = transfer.problem.clone().or_else(|| progress_text(transfer, false));
        table.row(vec![
            transfer.number.to_string(),
            transfer.to_string().trim_start_matches("the ").to_owned(),
            ago(&String::from(transfer.started), now),
            phase_name(transfer.phase).to_owned(),
            details.unwrap_or_default(),
        ]);
    }
    let numbers = transfers.iter().map(|transfer| transfer.number.to_string()).collect();
    Report::table("transfers", transfers.iter().map(|transfer| json!(transfer)).collect(), &table, numbers)
}
