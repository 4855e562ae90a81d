//! Hands the planned trials to the copies of the project, and collects their results.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use mesita_base::clock::SystemClock;
use mesita_base::time::{Clock as _, Mono, rough_duration};
use mesita_client::Reporter;
use mesita_client::escape::plain;

use super::ExploreOptions;
use super::attempt::TrialRunner;
use super::core::baseline::Baseline;
use super::core::healing::Scrutiny;
use super::core::judge::Validity;
use super::core::plan::{Plan, time_left};
use super::core::results::{Exploration, TrialResult};
use super::core::trial::Trial;
use crate::ProjectError;
use crate::deployment::POLL_INTERVAL;

/// Trials that end with an error, after which the exploration gives up. Each may have waited for minutes.
const MAX_ERRORS: usize = 3;

pub(super) struct Schedule<'a> {
    pub(super) options: &'a ExploreOptions,
    pub(super) reporter: &'a dyn Reporter,
    /// The ids of the accepted findings.
    pub(super) accepted: BTreeSet<String>,
    /// Has started with the exploration.
    pub(super) clock: SystemClock,
    /// When the first trial began.
    pub(super) began: Mono,
    pub(super) plan: RefCell<Plan>,
    pub(super) running: RefCell<Vec<Trial>>,
    pub(super) found: RefCell<Exploration>,
}

impl Schedule<'_> {
    /// Runs trials in one copy, until none is left or the exploration is over.
    pub(super) async fn work(&self, runner: &mut TrialRunner<'_>) -> Result<(), ProjectError> {
        while let Some(trial) = self.next_trial().await {
            let (result, run) = Box::pin(runner.run(&trial, &self.found)).await;
            self.running.borrow_mut().retain(|other| *other != trial);
            if let Some(run) = run
                && self.options.only.is_none()
            {
                let has_invariant = self.options.invariant.is_some();
                self.plan.borrow_mut().follow_up(&runner.stack.baseline, &trial, &run, has_invariant);
            }
            self.record(&runner.stack.baseline, result)?;
            Box::pin(self.repeat_suspects(runner)).await?;
        }
        Ok(())
    }

    /// Repeats earlier trials from the checkpoint, with more runs after the heal, until one shows a finding.
    async fn repeat_suspects(&self, runner: &mut TrialRunner<'_>) -> Result<(), ProjectError> {
        for trial in std::mem::take(&mut runner.suspects) {
            if self.is_over() {
                break;
            }
            self.reporter.note(&format!("trying {} again, which may have caused that failure", trial.name()));
            runner.require_reset();
            runner.scrutiny = Scrutiny::Suspected;
            let (result, _) = Box::pin(runner.run(&trial, &self.found)).await;
            runner.scrutiny = Scrutiny::Usual;
            // It has had its second look.
            runner.passed_trials.clear();
            if result.validity == Validity::Error
                || !result.findings.is_empty()
                || !result.repeated.is_empty()
            {
                self.found.borrow_mut().trials.retain(|earlier| earlier.trial != trial);
                return self.record(&runner.stack.baseline, result);
            }
        }
        Ok(())
    }

    async fn next_trial(&self) -> Option<Trial> {
        while !self.is_over() {
            if let Some(trial) = self.plan.borrow_mut().take_next() {
                self.running.borrow_mut().push(trial.clone());
                return Some(trial);
            }
            // The trial of another copy may lead to further ones.
            if self.running.borrow().is_empty() {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        None
    }

    /// The first trial runs in any case: an exploration without one would pass for no reason.
    fn is_over(&self) -> bool {
        let found = self.found.borrow();
        let has_begun = !found.trials.is_empty() || !self.running.borrow().is_empty();
        found.count(Validity::Error) >= MAX_ERRORS || has_begun && self.budget_left().is_zero()
    }

    fn budget_left(&self) -> Duration {
        self.options.budget.unwrap_or(Duration::MAX).saturating_sub(self.clock.now().mono.since_start())
    }

    /// Shows the progress, and writes the report.
    fn record(&self, baseline: &Baseline, mut result: TrialResult) -> Result<(), ProjectError> {
        for finding in &mut result.findings {
            finding.is_accepted = self.accepted.contains(&plain(&finding.id));
            self.plan.borrow_mut().defer_similar(baseline, &result.trial, finding);
        }
        let mut found = self.found.borrow_mut();
        found.not_tried = self.running.borrow().iter().chain(self.plan.borrow().trials()).cloned().collect();
        let done = found.trials.len() + 1;
        let left = found.not_tried.len();
        let mean = self.clock.now().mono.since(self.began).div_f64(done as f64);
        let time = rough_duration(time_left(mean, left, self.budget_left()));
        let outcome = format!("{}: {}", result.trial.name(), result.summary());
        self.reporter.note(&format!("[{done}/{}, about {time} left] {outcome}", done + left));
        found.add(result);
        let Some(folder) = &self.options.report else { return Ok(()) };
        for (name, text) in found.files() {
            let path = folder.join(name);
            fs::write(&path, text).map_err(ProjectError::of_file(&path))?;
        }
        Ok(())
    }
}
