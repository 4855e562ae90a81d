//! Runs one trial: an attempt, and for what that shows a second attempt and a control run.

use std::time::Duration;

use mesita_project::containers::LogRange;

use super::ExploreOptions;
use super::core::baseline::Run;
use super::core::judge::{Finding, Observation, control_length, has_recovered, judge, transient_failure};
use super::core::plan::Trial;
use super::core::results::{Exploration, TrialResult, Validity};
use super::core::timeline::{Timeline, TimelineEntry};
use super::run::{RunMode, run};
use super::stack::{Stack, used_links};
use crate::{Checkpoint, ProjectError};

/// Pause before a failed command or invariant gets another try after the heal.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Lines at the end of a container's log that are read.
const MAX_READ_LINES: usize = 10_000;

pub(super) struct TrialRunner<'a> {
    pub(super) stack: &'a Stack,
    pub(super) checkpoint: Checkpoint,
    pub(super) options: &'a ExploreOptions,
}

impl TrialRunner<'_> {
    /// Returns the result, and the run of the first attempt unless there was an error.
    pub(super) async fn run(&self, trial: &Trial, earlier: &Exploration) -> (TrialResult, Option<Run>) {
        let mut reproduce = self.options.invocation.clone();
        let end_of_flags = reproduce.len().saturating_sub(self.options.command.len() + 1);
        reproduce.splice(end_of_flags..end_of_flags, ["--only".to_owned(), trial.name()]);
        let (packets, findings, notes, timeline) = Default::default();
        let (trial, validity) = (trial.clone(), Validity::Error);
        let mut result = TrialResult { trial, packets, validity, findings, notes, reproduce, timeline };
        let run =
            self.attempt(&mut result, earlier).await.map_err(|error| result.notes.push(error.to_string()));
        (result, run.ok())
    }

    async fn attempt(&self, result: &mut TrialResult, earlier: &Exploration) -> Result<Run, ProjectError> {
        let (baseline, trial) = (&self.stack.baseline, &result.trial);
        let first = Box::pin(self.observe(RunMode::Faulty(trial))).await?;
        let mut findings = judge(baseline, trial, &first);
        let mut dismiss = |findings: &mut Vec<Finding>, reason: &str, applies: &dyn Fn(&str) -> bool| {
            let dismissed = findings.extract_if(.., |one| applies(&one.id));
            result.notes.extend(dismissed.map(|one| format!("{} ({reason})", one.text)));
        };
        dismiss(&mut findings, "as in an earlier trial", &|id| {
            earlier.findings().any(|(_, known)| known.id == id)
        });
        let is_suspect = !findings.is_empty();
        if is_suspect {
            result.timeline = self.timeline(trial, &first).await?;
            let again = judge(baseline, trial, &Box::pin(self.observe(RunMode::Faulty(trial))).await?);
            dismiss(&mut findings, "only once in two attempts", &|id| again.iter().all(|one| one.id != id));
        }
        if !findings.is_empty() {
            let mode = control_length(&first.run).map_or(RunMode::Plain, RunMode::Stopped);
            let control = judge(baseline, trial, &Box::pin(self.observe(mode)).await?);
            dismiss(&mut findings, "also without the fault", &|id| control.iter().any(|one| one.id == id));
        }
        result.notes.extend(transient_failure(baseline, &first));
        result.validity = match first.run.fault_time.is_some() && first.run.packets != Some(0) {
            false => Validity::HitNothing,
            true if is_suspect && findings.is_empty() => Validity::Inconclusive,
            true => Validity::Valid,
        };
        (result.findings, result.packets) = (findings, first.run.packets);
        Ok(first.run)
    }

    /// Runs the command from the checkpoint, and then sees whether the project has recovered.
    async fn observe(&self, mode: RunMode<'_>) -> Result<Observation, ProjectError> {
        let (stack, command) = (self.stack, &self.options.command);
        stack.reset(&self.checkpoint).await?;
        stack.prepare_run().await?;
        let mut tasks = stack.running_tasks().await?;
        tasks.retain(|_, service| stack.baseline.services.contains(service));
        if let RunMode::Faulty(trial) = mode {
            tasks.retain(|_, service| trial.services != [&**service]);
        }
        let mut seen = Observation {
            run: run(stack, command, mode, stack.command_limit()).await?,
            ..Observation::default()
        };
        seen.unhealthy = stack.health_problem(stack.recovery_limit()).await?;
        if seen.unhealthy.is_none() {
            Box::pin(self.check_recovery(&mut seen)).await?;
        }
        let survivors = stack.running_tasks().await?;
        seen.crashed.extend(
            tasks.into_iter().filter(|(task, _)| !survivors.contains_key(task)).map(|(_, service)| service),
        );
        Ok(seen)
    }

    async fn check_recovery(&self, seen: &mut Observation) -> Result<(), ProjectError> {
        let (stack, command) = (self.stack, &self.options.command);
        stack.wait_for_ports().await;
        // This comes first, because another run of the command could mend the data.
        if let Some(invariant) = &self.options.invariant {
            let limit = stack.limit_for(stack.baseline.invariant_time);
            seen.invariant = Some(self.retry(invariant, limit, &|run| run.code == Some(0)).await?);
        }
        let mut rerun = run(stack, command, RunMode::Plain, stack.command_limit()).await?;
        seen.late_failure = rerun.exchanges.iter().find(|one| one.has_failed()).cloned();
        // A pool may have to drop its broken connections first.
        if !has_recovered(&stack.baseline, &rerun) {
            let counter = stack.count("@all", "@all").await?;
            rerun = self
                .retry(command, stack.command_limit(), &|run| has_recovered(&stack.baseline, run))
                .await?;
            seen.live_links = used_links(&counter).await?;
            // A service may end only when it next uses a broken connection.
            seen.unhealthy = stack.health_problem(stack.recovery_limit()).await?;
        }
        seen.rerun = Some(rerun);
        Ok(())
    }

    /// Runs a command until it is good, or until the time for a request is over.
    async fn retry(
        &self,
        words: &[String],
        limit: Duration,
        is_good: &dyn Fn(&Run) -> bool,
    ) -> Result<Run, ProjectError> {
        let deadline = self.stack.now().after(self.options.patience);
        loop {
            let run = run(self.stack, words, RunMode::Plain, limit).await?;
            if is_good(&run) || self.stack.now() > deadline {
                return Ok(run);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn timeline(&self, trial: &Trial, seen: &Observation) -> Result<Vec<TimelineEntry>, ProjectError> {
        let mut timeline = Timeline::new(trial, seen, self.options.patience);
        for service in self.stack.project.services() {
            let lines =
                match service.lines(LogRange { tail: Some(MAX_READ_LINES), ..LogRange::default() }).await {
                    // One that had completed at the checkpoint has no container.
                    Err(ProjectError::NotRunning { .. }) => continue,
                    lines => lines?.into_iter().filter_map(|line| Some((line.time?, line.text))),
                };
            let text = |bytes: &[u8]| format!("{:.500}", String::from_utf8_lossy(bytes));
            timeline.add(service.name(), lines.map(|(time, bytes)| (time, "log", text(&bytes))));
        }
        Ok(timeline.into_entries())
    }
}
