//! The isolated copy of the project that an exploration breaks, and what is usual for it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use mesita_api::faults::LinkEffect;
use mesita_base::clock::SystemClock;
use mesita_base::time::{Clock as _, Timestamp};
use mesita_client::Reporter;
use tokio::process::Command;

use super::ExploreOptions;
use super::core::baseline::{Baseline, Run, ServicePair};
use super::core::http::replace_port;
use super::ports::ObservedPort;
use super::run::{RunMode, run};
use crate::health::is_running;
use crate::{Checkpoint, Outage, Project, ProjectError, TestCluster, address_variable};

/// Runs without a fault from which the baseline is learned. With three, a majority decides what a route needs.
const LEARNING_RUNS: usize = 3;
/// The longest time of a command before the usual one is known.
const FIRST_RUN_TIMEOUT: Duration = Duration::from_secs(600);
/// Time without the command in which services use their links by themselves: to find these, and to let a fault reach them.
pub(super) const BACKGROUND_TIME: Duration = Duration::from_secs(1);

pub(super) struct Stack {
    pub(super) project: Project,
    pub(super) ports: Vec<ObservedPort>,
    /// For each port, whether its service listens after a start.
    listens: Vec<bool>,
    pub(super) baseline: Baseline,
    cluster_address: String,
    clock: SystemClock,
}

impl Stack {
    pub(super) fn new(
        cluster: &TestCluster,
        project: Project,
        ports: Vec<ObservedPort>,
        patience: Duration,
    ) -> Self {
        let (mut baseline, cluster_address) = (Baseline::default(), cluster.target.address().to_owned());
        baseline.patience = patience;
        Self { project, ports, listens: Vec::new(), baseline, cluster_address, clock: SystemClock::new() }
    }

    pub(super) fn now(&self) -> Timestamp {
        self.clock.now().wall
    }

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
            reporter.note(&format!("run {number} of {LEARNING_RUNS} without a fault"));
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

    /// Without health checks, a service can lose the race with its database, so a failed start gets another try.
    pub(super) async fn reset(&self, checkpoint: &Checkpoint) -> Result<(), ProjectError> {
        match self.project.reset(checkpoint).await {
            Err(ProjectError::Failed { .. }) => self.project.reset(checkpoint).await,
            other => other,
        }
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

    /// Empties the folder that the commands of a trial share, and waits for the ports.
    pub(super) async fn prepare_run(&self) -> Result<(), ProjectError> {
        let folder = self.trial_folder();
        let emptied = if folder.exists() { std::fs::remove_dir_all(&folder) } else { Ok(()) };
        emptied.and_then(|()| std::fs::create_dir(&folder)).map_err(ProjectError::of_file(&folder))?;
        self.wait_for_ports().await;
        Ok(())
    }

    /// If a service does not listen in time, the command will show that.
    pub(super) async fn wait_for_ports(&self) {
        let ports = self.ports.iter().zip(&self.listens).filter(|(_, listens)| **listens);
        join_all(ports.map(|(port, _)| port.wait_listening(self.recovery_limit()))).await;
    }

    fn trial_folder(&self) -> PathBuf {
        self.project.ownership.record.directory.join("trial")
    }

    /// A command whose words and variables lead to this copy, also where they name a port that another program has.
    pub(super) fn command(&self, words: &[String]) -> Command {
        let moved = || self.ports.iter().filter_map(|port| Some((port.taken()?, port.address.port())));
        let redirect =
            |text: &str| moved().fold(text.to_owned(), |text, (old, new)| replace_port(&text, old, new));
        let mut command = Command::new(&words[0]);
        command.args(words[1..].iter().map(|word| redirect(word)));
        command.envs(std::env::vars_os().filter_map(|(name, value)| Some((name, redirect(value.to_str()?)))));
        for port in &self.ports {
            command.env(address_variable(&port.service, port.container_port), port.address.to_string());
        }
        command.env("COMPOSE_PROJECT_NAME", self.project.name()).env("MESITA_ADDR", &self.cluster_address);
        command.env("MESITA_TRIAL_DIR", self.trial_folder());
        command
    }

    /// How long a command may take while no fault is in effect.
    pub(super) fn command_limit(&self) -> Duration {
        self.limit_for(self.baseline.command_time)
    }

    pub(super) fn limit_for(&self, usual: Duration) -> Duration {
        self.baseline.patience + 3 * usual
    }

    /// How long services may take to become healthy.
    pub(super) fn recovery_limit(&self) -> Duration {
        5 * self.baseline.patience
    }

    pub(super) async fn count(&self, from: &str, to: &str) -> Result<Outage, ProjectError> {
        self.project.link(from, to)?.inject(LinkEffect::Count).await
    }

    /// Waits for the health of all services. Returns why that does not come.
    pub(super) async fn health_problem(&self, limit: Duration) -> Result<Option<String>, ProjectError> {
        match self.project.wait_healthy(limit).await {
            Err(ProjectError::Failed { problem, .. }) => Ok(Some(problem)),
            Err(ProjectError::Timeout { awaited, .. }) => {
                Ok(Some(format!("{limit:?} were not enough for {awaited}")))
            }
            other => other.map(|()| None),
        }
    }

    /// The service of each task that runs.
    pub(super) async fn running_tasks(&self) -> Result<BTreeMap<String, String>, ProjectError> {
        let mut tasks = BTreeMap::new();
        for (name, service) in
            self.project.status().await?.services.into_iter().filter(|(_, one)| !one.is_one_off)
        {
            tasks.extend(
                service.tasks.into_iter().filter(is_running).map(|task| (task.task_id, name.clone())),
            );
        }
        Ok(tasks)
    }
}

/// Ends a count, and returns the links that have carried data.
pub(super) async fn used_links(counter: &Outage) -> Result<BTreeSet<ServicePair>, ProjectError> {
    counter.heal().await?;
    Ok(counter.counted().await?.links.into_iter().map(|link| [link.client, link.server]).collect())
}
