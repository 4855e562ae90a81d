//! Learns what is usual for a project, from runs without a fault.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use mesita_client::Reporter;

use super::ExploreOptions;
use super::core::baseline::Run;
use super::ports::ObservedPort;
use super::run::{RunMode, run};
use super::stack::{BACKGROUND_TIME, Stack, used_links};
use crate::{Checkpoint, ProjectError, address_variable};

/// Runs without a fault from which the baseline is learned. With three, a majority decides what a route needs.
const LEARNING_RUNS: usize = 3;
/// The longest time of a command before the usual one is known.
const FIRST_RUN_TIMEOUT: Duration = Duration::from_secs(600);

impl Stack {
    /// Sets the project up, learns its baseline, and returns the checkpoint of all trials.
    pub(super) async fn learn(
        &mut self,
        options: &ExploreOptions,
        reporter: &dyn Reporter,
    ) -> Result<Checkpoint, ProjectError> {
        // Without a health check, a service counts as started before it listens.
        let limit = |port: &ObservedPort| port.declared.map_or(options.patience, |_| self.recovery_limit());
        self.listens = join_all(self.ports.iter().map(|port| port.wait_listening(limit(port)))).await;
        for (port, _) in self.ports.iter().zip(&self.listens).filter(|(_, listens)| !**listens) {
            reporter
                .warning(&format!("{} does not listen at its port {}", port.service, port.container_port));
        }
        self.prepare_run().await?;
        if let Some(setup) = &options.setup {
            self.must_pass("--setup", setup, RunMode::Plain).await?;
        }
        let checkpoint = self.project.checkpoint().await?;
        let (mut runs, mut links) = (Vec::new(), BTreeSet::new());
        for number in 1..=LEARNING_RUNS {
            reporter.note(&format!("run {number} of {} without a fault", LEARNING_RUNS + 1));
            if number > 1 {
                self.reset(&checkpoint).await?;
            }
            let (counter, ()) = tokio::try_join!(self.count("@all", "@all"), self.prepare_run())?;
            let run = self.must_pass("the command", &options.command, RunMode::Counting(&counter)).await?;
            if number == 1 {
                self.check_reached(&run, reporter)?;
            }
            runs.push(run);
            tokio::time::sleep(BACKGROUND_TIME).await;
            links.extend(used_links(&counter).await?);
        }
        if let Some(invariant) = &options.invariant {
            self.baseline.invariant_time =
                self.must_pass("--invariant", invariant, RunMode::Plain).await?.took;
        }
        self.baseline.learn(&runs, &links);
        reporter.note("last run without a fault, on the data of the one before");
        self.baseline.is_repeatable =
            run(self, &options.command, RunMode::Plain, self.command_limit()).await?.code == Some(0);
        if !self.baseline.is_repeatable {
            reporter.warning("the command fails on the data of its last run, so only requests and health checks show whether the project recovers");
        }
        if self.baseline.routes.is_empty() {
            reporter.warning(
                "the command sends no plain HTTP/1 to the ports of the project, so no request is judged",
            );
        }
        self.baseline.services = self.running_tasks().await?.into_values().collect();
        Ok(checkpoint)
    }

    /// Refuses a command that tests something else, such as the user's own running project.
    fn check_reached(&self, run: &Run, reporter: &dyn Reporter) -> Result<(), ProjectError> {
        for port in self.ports.iter().filter(|port| !run.used_ports.contains(&port.address.port())) {
            let Some(taken) = port.taken() else { continue };
            let (service, variable) = (&port.service, address_variable(&port.service, port.container_port));
            let problem = format!(
                "the command has not reached the copy of {service}, whose port {taken} is not free; stop what listens there, or let the command use ${variable}"
            );
            if run.exchanges.is_empty() {
                return Err(ProjectError::Request(problem));
            }
            reporter.warning(&problem);
        }
        Ok(())
    }

    async fn must_pass(&self, name: &str, words: &[String], mode: RunMode<'_>) -> Result<Run, ProjectError> {
        let run = run(self, words, mode, FIRST_RUN_TIMEOUT).await?;
        let end = match run.code {
            Some(0) => return Ok(run),
            Some(code) => format!("exited with {code}"),
            None => format!("took more than {} s", FIRST_RUN_TIMEOUT.as_secs()),
        };
        let port = |port: &ObservedPort| {
            format!("\n  {}={}", address_variable(&port.service, port.container_port), port.address)
        };
        let ports = String::from_iter(self.ports.iter().map(port));
        let problem = format!(
            "{name} must pass without a fault, but {end}:\n{}\nit had these addresses:{ports}",
            run.output
        );
        Err(ProjectError::Failed { problem, report: self.project.report().await })
    }
}
