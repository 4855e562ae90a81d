//! Finds how a project fails, by running a command of its user under one fault after another.
//!
//! [`explore`] takes this way:
//!
//! 1. `learn` runs the command without a fault, and counts the packets between the services during each request
//!    that passes through the `ports`. From that, `core::baseline` knows the links, the routes, and what each route needs.
//! 2. `core::plan::Plan` lists the trials.
//! 3. `trial::TrialRunner::run` returns to the checkpoint, and has `run::run` run the command under the fault.
//!    `core::judge::judge` names the findings, which must repeat, and must not show in a control run.
//! 4. The `core::report_files` are written after each trial, so an interrupted exploration has its report.

mod core;
mod learn;
mod ports;
mod process;
mod run;
mod stack;
mod trial;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesita_base::clock::SystemClock;
use mesita_base::time::{Clock as _, rough_duration};
use mesita_client::Reporter;
use mesita_client::escape::plain;

use self::core::baseline::Baseline;
pub use self::core::judge::Finding;
use self::core::plan::Plan;
pub use self::core::plan::Trial;
use self::core::results::Validity;
pub use self::core::results::{Exploration, TrialResult};
use self::ports::ObservedPort;
use self::stack::Stack;
use self::trial::TrialRunner;
use crate::{ProjectError, ProjectOptions, TestCluster};

/// Trials that end with an error, after which the exploration gives up. Each may have waited for minutes.
const MAX_ERRORS: usize = 3;

/// What the user chooses about an exploration. Each command is a program with its arguments.
#[derive(Debug)]
pub struct ExploreOptions {
    /// The command that uses the project.
    pub command: Vec<String>,
    /// A command that must pass after each heal.
    pub invariant: Option<Vec<String>>,
    /// A command that runs once, before the checkpoint.
    pub setup: Option<Vec<String>>,
    /// The time after which a request counts as unanswered.
    pub patience: Duration,
    /// The time after which no further trial begins.
    pub budget: Option<Duration>,
    /// The name of the only trial to run.
    pub only: Option<String>,
    /// The file of accepted findings.
    pub accepted: Option<PathBuf>,
    /// The folder of the report.
    pub report: Option<PathBuf>,
    /// The words with which the user has asked for all this. They end with `--` and the command.
    pub invocation: Vec<String>,
}

/// Explores a copy of the project of the command line.
///
/// # Errors
/// The project does not start, a command fails without a fault, or a file cannot be read or written.
pub async fn explore(cluster: &TestCluster, options: &ExploreOptions) -> Result<Exploration, ProjectError> {
    let (clock, reporter) = (SystemClock::new(), &*cluster.reporter);
    let accepted = options.accepted.as_deref().map(read_accepted).transpose()?.unwrap_or_default();
    let files = ProjectOptions::of_command_line()?;
    let original = files.load()?.project;
    if let Some(folder) = &options.report {
        fs::create_dir_all(folder).map_err(ProjectError::of_file(folder))?;
    }
    reporter.note(&format!("starting a copy of {}", original.name));
    let project = Box::pin(crate::up(cluster, files)).await?;
    let ports = ObservedPort::open_all(&project, &original).await.map_err(ProjectError::of_request)?;
    let mut stack = Stack::new(cluster, project, ports, options.patience);
    let checkpoint = Box::pin(stack.learn(options, reporter)).await?;
    let replicas =
        original.services.into_iter().filter_map(|(name, one)| Some((name, one.replica?.has_primary)));
    stack.baseline.replicas = replicas.collect();
    let mut plan = plan(&stack.baseline, options, reporter)?;
    let (services, links) = (stack.baseline.services.iter().cloned().collect(), stack.baseline.links.clone());
    let mut found =
        Exploration { schema: 1, project: original.name, services, links, ..Exploration::default() };
    let (runner, began) = (TrialRunner { stack: &stack, checkpoint, options }, clock.now().mono);
    let budget_left =
        || options.budget.unwrap_or(Duration::MAX).saturating_sub(clock.now().mono.since_start());
    // An exploration without a trial would pass for no reason.
    while !plan.queue.is_empty() && (found.trials.is_empty() || !budget_left().is_zero()) {
        let (rank, trial) = plan.queue.remove(0);
        let (mut result, run) = Box::pin(runner.run(&trial, &found)).await;
        result
            .findings
            .iter_mut()
            .for_each(|finding| finding.is_accepted = accepted.contains(&plain(&finding.id)));
        if let (None, Some(run)) = (&options.only, run) {
            plan.follow_up(&stack.baseline, (rank, trial), &run, options.invariant.is_some());
        }
        let (done, left) = (found.trials.len() + 1, plan.queue.len());
        let mean = clock.now().mono.since(began).div_f64(done as f64);
        let time = rough_duration(core::plan::time_left(mean, left, budget_left()));
        reporter.note(&format!(
            "[{done}/{}, about {time} left] {}: {}",
            done + left,
            result.trial.name(),
            result.summary().lines().next().unwrap_or_default()
        ));
        found.trials.push(result);
        found.not_tried = plan.queue.iter().map(|(_, trial)| trial.name()).collect();
        options.report.iter().try_for_each(|folder| write_report(folder, &found))?;
        if found.count(Validity::Error) >= MAX_ERRORS {
            break;
        }
    }
    Box::pin(stack.project.down()).await?;
    Ok(found)
}

fn plan(
    baseline: &Baseline,
    options: &ExploreOptions,
    reporter: &dyn Reporter,
) -> Result<Plan, ProjectError> {
    for route in &baseline.routes {
        let links =
            route.links.iter().map(|link| link.join(" → ")).reduce(|all, link| format!("{all}, {link}"));
        let (usual, links) = (route.usual.as_millis(), links.as_deref().unwrap_or("no link"));
        reporter.note(&format!("{} takes {usual}ms, and needs {links}", route.name));
    }
    let mut plan = Plan::new(baseline);
    if plan.queue.is_empty() {
        return Err(ProjectError::Invalid(
            "no service of the project keeps running, so there is nothing to break".to_owned(),
        ));
    }
    if let Some(name) = &options.only {
        let known = Vec::from_iter(plan.queue.iter().map(|(_, trial)| trial.name())).join(", ");
        let unknown = ProjectError::Invalid(format!(
            "there is no trial {name:?}; write one of these, with an optional `at ROUTE`: {known}"
        ));
        plan.queue = vec![(0, plan.find(baseline, name).ok_or(unknown)?)];
    }
    Ok(plan)
}

fn read_accepted(path: &Path) -> Result<BTreeSet<String>, ProjectError> {
    let text = fs::read_to_string(path).map_err(ProjectError::of_file(path))?;
    core::results::accepted_ids(&text).map_err(|line| {
        ProjectError::Invalid(format!(
            "{}:{line}: this is no finding; copy a line from the report's findings.txt",
            path.display()
        ))
    })
}

fn write_report(folder: &Path, found: &Exploration) -> Result<(), ProjectError> {
    let mut files = found.files().into_iter().map(|(name, text)| (folder.join(name), text));
    files.try_for_each(|(path, text)| fs::write(&path, text).map_err(ProjectError::of_file(&path)))
}
