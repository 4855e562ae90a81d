//! `mesita fault explore`: starts a temporary cluster for `mesita_testkit::explore`, and prints the findings.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use mesita_api::config::{HostAccess, duration};
use mesita_client::{ClientError, Exit};
use mesita_node::Node;
use mesita_node::settings::{NodeCommand, Settings};
use mesita_testkit::explore::{Exploration, ExploreOptions};
use serde_json::json;

use super::with::{test_cluster, wait_for_agents};
use crate::interaction::signals::Interrupt;
use crate::output::{Printer, Report, Table};
use crate::own_cluster::setup;

/// Arguments of `fault explore`.
#[derive(Debug, Args)]
pub(crate) struct Explore {
    /// A line for `sh -c` that checks the data after each heal.
    #[arg(long, value_name = "CMD")]
    invariant: Option<String>,
    /// A line for `sh -c` that runs once, and prepares the data from which all trials begin.
    #[arg(long, value_name = "CMD")]
    setup: Option<String>,
    /// The time after which a request counts as unanswered, and a failure after the heal as lasting.
    #[arg(long, value_name = "TIME", default_value = "12s", value_parser = parse_patience)]
    patience: Duration,
    /// Begin no further trial after this time, such as 5m. The likeliest trials come first.
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    budget: Option<Duration>,
    /// A file with findings that do not fail the command: lines from `findings.txt` of a report.
    #[arg(long, value_name = "FILE")]
    accepted: Option<PathBuf>,
    /// The folder for the report.
    #[arg(long, value_name = "DIR", default_value = "mesita-report")]
    report: PathBuf,
    /// Run one trial, such as "hang web db at POST web/notes". It writes no report, and accepts no finding.
    #[arg(long, value_name = "TRIAL", overrides_with = "only")]
    only: Option<String>,
    /// The command that tests the project. It must pass without a fault.
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<String>,
}

fn parse_patience(text: &str) -> Result<Duration, &'static str> {
    duration::parse(text)
        .ok()
        .filter(|time| (1..=600).contains(&time.as_secs()))
        .ok_or("write a time from 1s to 10m")
}

/// Runs `mesita fault explore`.
pub(crate) async fn explore(arguments: Explore, printer: Printer) -> Result<Exit, ClientError> {
    let Explore { invariant, setup, patience, budget, accepted, report, only, command } = arguments;
    let [invariant, setup] =
        [invariant, setup].map(|line| Some(vec!["sh".to_owned(), "-c".to_owned(), line?]));
    let [accepted, report] = [accepted, Some(report)].map(|path| path.filter(|_| only.is_none()));
    let invocation = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    let options =
        ExploreOptions { command, invariant, setup, patience, budget, only, accepted, report, invocation };
    let found = Box::pin(in_new_cluster(&options, printer)).await.map_err(|error| match error.exit {
        Exit::Usage => error,
        exit => ClientError { exit: exit.beside_command(), ..error },
    })?;
    let (mut table, mut ids, mut reproductions) =
        (Table::new(&["WHERE", "FAULT", "FINDING"]), Vec::new(), Vec::new());
    for (result, finding) in found.findings().filter(|(_, finding)| !finding.is_accepted) {
        table.row(vec![result.trial.place(), result.trial.effect_name(), finding.text.clone()]);
        reproductions.push(format!("  {}", result.shell_line()));
        ids.push(finding.id.clone());
    }
    reproductions.dedup();
    let without_findings = if found.is_conclusive() { Exit::Ok } else { Exit::RunFailed };
    let (exit, mut lines) =
        if ids.is_empty() { (without_findings, Vec::new()) } else { (Exit::Error, table.lines()) };
    if let (Some(folder), Exit::Error) = (&options.report, exit) {
        lines.push(format!("Reproduce them with `pytest {}`, or:", folder.join("findings.py").display()));
        lines.extend(reproductions);
    }
    let page = options.report.map(|folder| format!(" Report: {}", folder.join("index.html").display()));
    lines.push(format!("{}.{}", found.summary(), page.unwrap_or_default()));
    printer.report(&Report { json: json!(found), items: Some("trials"), lines, ids }).map(|()| exit)
}

async fn in_new_cluster(options: &ExploreOptions, printer: Printer) -> Result<Exploration, ClientError> {
    let mut config = setup::resolve(&Settings::none(NodeCommand::Dev))?.on_free_ports();
    (config.docker, config.stop_grace) = (HostAccess::of_engine_user(), Duration::ZERO);
    let mut interrupt = Interrupt::install()?;
    let node = Box::pin(Node::start(config)).await.map_err(|error| ClientError::new(error.to_string()))?;
    let exploring = async {
        wait_for_agents(&node).await?;
        Ok(Box::pin(mesita_testkit::explore::explore(&test_cluster(&node, printer), options)).await?)
    };
    let found = tokio::select! {
        found = exploring => found,
        () = interrupt.wait() => Err(ClientError::with(Exit::Command(130), "the exploration was interrupted")),
    };
    if let Err(left) = Box::pin(node.stop(interrupt.wait_again())).await {
        printer.error(&ClientError::not_cleaned_up(&left));
    }
    found
}
