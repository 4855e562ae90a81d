//! One attempt of a trial, or its control run: prepares the project, runs the command, and checks the recovery.
//!
//! The project keeps running from one attempt to the next, as long as the command and the invariant pass after each heal. After a
//! lasting failure, a few services get new containers, and only if that does not help is there a reset.

use std::collections::BTreeSet;
use std::time::Duration;

use super::ExploreOptions;
use super::core::judge::{
    Observation, control_length, damaged_services, fail_alike, has_recovered, is_working,
};
use super::core::run::Run;
use super::core::trial::{Effect, Trial};
use super::counter::LinkCounter;
use super::load::Load;
use super::run::{RunMode, run};
use super::stack::Stack;
use crate::{Checkpoint, ProjectError};

/// Pause before a failed command or invariant gets another try after the heal.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct TrialRunner<'a> {
    pub(super) stack: Stack,
    pub(super) options: &'a ExploreOptions,
    checkpoint: Checkpoint,
    state: ProjectState,
    /// Whether a fault has been in effect since the last reset.
    has_had_fault: bool,
}

/// What is known about the project between two runs.
#[derive(Default)]
enum ProjectState {
    /// This run of the command has shown that it works.
    Working(Box<Run>),
    /// The command fails, probably for what these services have in their containers.
    Damaged(BTreeSet<String>),
    #[default]
    NeedsReset,
}

/// What an observation runs.
#[derive(Clone, Copy)]
pub(super) enum Attempt<'a> {
    WithFault,
    /// The same requests as in this run, without the fault.
    Control(&'a Run),
}

impl<'a> TrialRunner<'a> {
    /// `last_run` has passed on the present data.
    pub(super) fn new(
        stack: Stack,
        checkpoint: Checkpoint,
        last_run: Option<Run>,
        options: &'a ExploreOptions,
    ) -> Self {
        let state = last_run.map_or(ProjectState::NeedsReset, |run| ProjectState::Working(Box::new(run)));
        Self { stack, checkpoint, options, state, has_had_fault: false }
    }

    /// Has the next attempt begin with a reset.
    pub(super) fn require_reset(&mut self) {
        self.state = ProjectState::NeedsReset;
    }

    /// Brings the project into a state in which the command passes. Returns the last run on the present data, unless that is
    /// the data of the checkpoint.
    pub(super) async fn prepare(&mut self, needs_checkpoint: bool) -> Result<Option<Run>, ProjectError> {
        let mut earlier = match std::mem::take(&mut self.state) {
            _ if needs_checkpoint => None,
            ProjectState::Working(run) => Some(*run),
            ProjectState::Damaged(services) => self.repair(&services).await?,
            ProjectState::NeedsReset => None,
        };
        if earlier.is_none() {
            self.stack.reset(&self.checkpoint).await?;
            self.has_had_fault = false;
        }
        if earlier.is_none() && !needs_checkpoint {
            let run = self.retry(&self.options.command, self.stack.command_limit()).await?;
            if !run.has_passed() {
                let problem = format!("the command fails after a reset, without a fault\n{}", run.output);
                return Err(ProjectError::Failed { problem, report: self.stack.project.report().await });
            }
            earlier = Some(run);
        }
        self.stack.empty_trial_folder()?;
        Ok(earlier)
    }

    /// Gives services new containers. Returns a run of the command, if that and the invariant then pass.
    async fn repair(&self, services: &BTreeSet<String>) -> Result<Option<Run>, ProjectError> {
        match self.stack.project.replace_containers(services).await {
            // The reset that follows reports what keeps them from starting.
            Err(ProjectError::Failed { .. } | ProjectError::Timeout { .. }) => return Ok(None),
            other => other?,
        }
        if self.stack.health_problem().await?.is_some() {
            return Ok(None);
        }
        self.stack.wait_for_ports().await;
        self.stack.empty_trial_folder()?;
        let run = run(&self.stack, &self.options.command, RunMode::Plain, self.stack.command_limit()).await?;
        let is_sound =
            is_working(&self.stack.baseline, &run) && self.stack.invariant_holds(self.options).await?;
        Ok(Some(run).filter(|_| is_sound))
    }

    /// Runs the command or the load, and then sees whether the project has recovered. Returns whether an earlier fault had been in
    /// effect since the last reset.
    pub(super) async fn observe(
        &mut self,
        trial: &Trial,
        attempt: Attempt<'_>,
        seen: &mut Observation,
    ) -> Result<bool, ProjectError> {
        let earlier = Box::pin(self.prepare(trial.needs_checkpoint(&self.stack.baseline))).await?;
        let follows_other_fault = self.has_had_fault;
        let mut tasks = self.stack.running_tasks().await?;
        tasks.retain(|_, service| self.stack.baseline.services.contains(service));
        if let Attempt::WithFault = attempt {
            self.has_had_fault = true;
            tasks.retain(|_, service| trial.services != [&**service]);
        }
        let has_sound_data = Box::pin(self.exercise(trial, attempt, earlier.as_ref(), seen)).await?;
        let stack = &self.stack;
        seen.unhealthy = stack.health_problem().await?;
        if seen.unhealthy.is_none() && has_sound_data {
            let has_restarted = trial.effect == Effect::Crash || !stack.lost_tasks(&tasks).await?.is_empty();
            if has_restarted {
                stack.wait_for_ports().await;
            }
            self.state = Box::pin(self.check_recovery(trial, seen)).await?;
        }
        seen.crashed = self.stack.lost_tasks(&tasks).await?;
        Ok(follows_other_fault)
    }

    /// Fills in `seen.run`. Returns false if mesita's own requests have changed the data.
    async fn exercise(
        &self,
        trial: &Trial,
        attempt: Attempt<'_>,
        earlier: Option<&Run>,
        seen: &mut Observation,
    ) -> Result<bool, ProjectError> {
        let stack = &self.stack;
        if let (Some(_), Some(earlier)) = (&trial.load, earlier) {
            let Some(load) = Load::prepare(stack, trial, earlier).await else { return Ok(true) };
            seen.run = match attempt {
                Attempt::WithFault => load.run_under_fault(trial).await?,
                Attempt::Control(_) => load.run_alone().await,
            };
            return Ok(load.is_safe());
        }
        let replays: Vec<_>;
        let mode = match attempt {
            Attempt::WithFault => RunMode::Faulty { trial, earlier },
            Attempt::Control(first) => {
                let routes = first.replays.iter().filter_map(|one| stack.baseline.route(one));
                replays = routes.filter_map(|route| stack.baseline.recorded(route, earlier?)).collect();
                RunMode::Control { length: control_length(first), replays: &replays }
            }
        };
        seen.run = run(stack, &self.options.command, mode, stack.command_limit()).await?;
        Ok(true)
    }

    /// Runs the invariant and the command after the heal.
    async fn check_recovery(
        &self,
        trial: &Trial,
        seen: &mut Observation,
    ) -> Result<ProjectState, ProjectError> {
        let stack = &self.stack;
        let baseline = &stack.baseline;
        let command = &self.options.command;
        let invariant_limit = stack.limit_for(baseline.invariant_time);
        let began = stack.now();
        // This comes first, because another run of the command could mend the data.
        if let (Some(invariant), None) = (&self.options.invariant, &trial.load) {
            seen.invariant = Some(self.retry(invariant, invariant_limit).await?);
            stack.empty_trial_folder()?;
        }
        let mut rerun = run(stack, command, RunMode::Plain, stack.command_limit()).await?;
        seen.late_failure = rerun.exchanges.iter().find(|one| one.has_failed()).cloned();
        // A pool may have to drop its broken connections first.
        if !has_recovered(baseline, &rerun) {
            let counter = LinkCounter::start(&stack.project).await?;
            // The invariant may have spent the patience on the same request.
            let is_known = seen.invariant.as_ref().is_some_and(|run| fail_alike(baseline, run, &rerun));
            let deadline = if is_known { began } else { rerun.began }.after(baseline.patience);
            loop {
                tokio::time::sleep(RETRY_PAUSE).await;
                rerun = run(stack, command, RunMode::Plain, stack.command_limit()).await?;
                if has_recovered(baseline, &rerun) || stack.now() > deadline {
                    break;
                }
            }
            counter.stop().await?;
            seen.live_links = counter.read().await?.into_keys().collect();
            // A service may end only when it next uses a broken connection.
            seen.unhealthy = stack.health_problem().await?;
        }
        let rerun = seen.rerun.insert(rerun);
        if baseline.needs_checkpoint || seen.unhealthy.is_some() {
            return Ok(ProjectState::NeedsReset);
        }
        if !is_working(baseline, rerun) {
            let services = damaged_services(baseline, trial, rerun);
            return Ok(if services.is_empty() {
                ProjectState::NeedsReset
            } else {
                ProjectState::Damaged(services)
            });
        }
        let has_broken_invariant = seen.invariant.as_ref().is_some_and(|run| !run.has_passed());
        if has_broken_invariant && !stack.invariant_holds(self.options).await? {
            return Ok(ProjectState::NeedsReset);
        }
        Ok(ProjectState::Working(Box::new(rerun.clone())))
    }

    /// Runs a command until it passes, or until the time for a request is over.
    async fn retry(&self, words: &[String], limit: Duration) -> Result<Run, ProjectError> {
        let deadline = self.stack.now().after(self.options.patience);
        loop {
            let run = run(&self.stack, words, RunMode::Plain, limit).await?;
            if run.has_passed() || self.stack.now() > deadline {
                return Ok(run);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}
