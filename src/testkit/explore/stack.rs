//! The isolated project that an exploration injects faults into, together with its baseline.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use mesita_base::clock::SystemClock;
use mesita_base::time::{Clock as _, Timestamp};
use mesita_compose::reader::model::NetworkMode;
use tokio::process::Command;

use super::core::baseline::{Baseline, ReplicaAccess};
use super::core::command_line::replace_port;
use super::ports::ObservedPort;
use crate::attached::{EXPLORATION_VARIABLE, ExploredProject};
use crate::health::is_running;
use crate::jobs::could_be_job;
use crate::{Checkpoint, Project, ProjectError, TestCluster, Variables, address_variable, project_variables};

/// Time without the command in which services use their links by themselves: to find these, and to let a fault reach them.
pub(super) const BACKGROUND_TIME: Duration = Duration::from_secs(1);

pub(super) struct Stack {
    pub(super) project: Project,
    pub(super) ports: Vec<ObservedPort>,
    /// For each port, whether its service listens after a start.
    pub(super) listens: Vec<bool>,
    pub(super) baseline: Baseline,
    /// The services that may be jobs, although the files do not say so.
    pub(super) possible_jobs: Vec<String>,
    /// Why the calls to outside hosts could not be counted.
    pub(super) outside_problem: Option<String>,
    /// For each service with `network_mode: service:NAME`, that name.
    network_owners: BTreeMap<String, String>,
    cluster_address: String,
    /// The value of [`EXPLORATION_VARIABLE`].
    description: String,
    /// The variables that direct `mesita` commands to this project.
    variables: Variables,
    clock: SystemClock,
}

impl Stack {
    pub(super) fn new(
        cluster: &TestCluster,
        project: Project,
        ports: Vec<ObservedPort>,
        original: &mesita_compose::reader::Project,
        patience: Duration,
    ) -> Result<Self, ProjectError> {
        let addresses = ports.iter().map(|port| (port.service.clone(), port.container_port, port.address));
        let copy = ExploredProject::new(cluster, &project, &original.name, addresses.collect())?;
        let description = serde_json::to_string(&copy).map_err(ProjectError::of_request)?;
        let mut baseline = Baseline::default();
        baseline.patience = patience;
        let mut network_owners = BTreeMap::new();
        for (name, service) in &original.services {
            if let NetworkMode::Service(owner) = &service.networking.mode {
                network_owners.insert(name.clone(), owner.clone());
            }
            if let Some(replica) = &service.replica {
                let access = if replica.has_primary { ReplicaAccess::Proxied } else { ReplicaAccess::Direct };
                baseline.replicas.insert(name.clone(), access);
                baseline.replica_sets.insert(replica.service.clone());
            }
        }
        let possible_jobs = original.services.iter().filter(|(_, service)| could_be_job(service));
        Ok(Self {
            variables: project_variables(&project)?,
            project,
            description,
            ports,
            listens: Vec::new(),
            baseline,
            possible_jobs: possible_jobs.map(|(name, _)| name.clone()).collect(),
            outside_problem: None,
            network_owners,
            cluster_address: cluster.target.address().to_owned(),
            clock: SystemClock::new(),
        })
    }

    pub(super) fn now(&self) -> Timestamp {
        self.clock.now().wall
    }

    /// Returns to the checkpoint, and waits for the ports.
    pub(super) async fn reset(&self, checkpoint: &Checkpoint) -> Result<(), ProjectError> {
        match self.project.reset(checkpoint).await {
            // Without health checks, a service can lose the race with its database.
            Err(ProjectError::Failed { .. }) => self.project.reset(checkpoint).await?,
            other => other?,
        }
        self.wait_for_ports().await;
        Ok(())
    }

    /// Empties the folder that the commands of a trial share.
    pub(super) fn empty_trial_folder(&self) -> Result<(), ProjectError> {
        let folder = self.trial_folder();
        if folder.exists() {
            std::fs::remove_dir_all(&folder).map_err(ProjectError::of_file(&folder))?;
        }
        std::fs::create_dir(&folder).map_err(ProjectError::of_file(&folder))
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
        mesita_os::open_files::restore_in(command.as_std_mut());
        command.args(words[1..].iter().map(|word| redirect(word)));
        command.envs(std::env::vars_os().filter_map(|(name, value)| Some((name, redirect(value.to_str()?)))));
        for port in &self.ports {
            command.env(address_variable(&port.service, port.container_port), port.address.to_string());
        }
        command.envs(self.variables.clone());
        command.env("MESITA_ADDR", &self.cluster_address);
        command.env(EXPLORATION_VARIABLE, &self.description);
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

    /// Whether a health check passes now. The cluster reports a failure only after the check's retries.
    pub(super) async fn passes_check(
        &self,
        service: &str,
        check: &crate::Command,
    ) -> Result<bool, ProjectError> {
        match self.project.service(service)?.exec(check.clone()).await {
            Ok(output) => Ok(output.success()),
            Err(ProjectError::Timeout { .. } | ProjectError::NotRunning { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Kills the containers of a command that was ended, which would otherwise reach into the next run.
    pub(super) async fn end_one_off_containers(&self) -> Result<(), ProjectError> {
        Ok(self.project.containers().kill_all(|container| container.is_one_off).await?)
    }

    /// Waits for the health of all services. Returns why that does not come.
    pub(super) async fn health_problem(&self) -> Result<Option<String>, ProjectError> {
        let limit = self.recovery_limit();
        match self.project.wait_healthy(limit).await {
            Err(ProjectError::Failed { problem, .. }) => Ok(Some(problem)),
            Err(ProjectError::Timeout { awaited, .. }) => {
                Ok(Some(format!("{limit:?} was not long enough for {awaited}")))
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

    /// Whether a fault with these targets is aimed at a service alone, or at the one whose network it uses.
    pub(super) fn is_target(&self, service: &str, targets: &[String]) -> bool {
        targets == [service]
            || self.network_owners.get(service).is_some_and(|owner| self.is_target(owner, targets))
    }

    /// The services of those `tasks` that have ended.
    pub(super) async fn lost_tasks(
        &self,
        tasks: &BTreeMap<String, String>,
    ) -> Result<BTreeSet<String>, ProjectError> {
        let survivors = self.running_tasks().await?;
        let lost = tasks.iter().filter(|(task, _)| !survivors.contains_key(*task));
        Ok(lost.map(|(_, service)| service.clone()).collect())
    }
}
