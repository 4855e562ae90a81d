//! Injects faults into a cluster, and repairs them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesita_agent::containerizer::FakeContainerizer;
use mesita_agent::core::container::{Exit, LaunchSpec};
use mesita_api::v1::{self, container_info};
use mesita_node::What;
use mesita_storage::{Fault, FaultKind};

use super::{Cluster, ClusterError, Part};

/// How long the leader may take to list its tasks before an agent is killed. The test may have broken it, too.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);

/// How far the wall clock of a part differs from the system's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Skew {
    /// The clock is ahead by this time.
    Ahead(Duration),
    /// The clock is behind by this time.
    Behind(Duration),
}

impl Skew {
    fn nanos(self) -> i64 {
        let nanos = |by: Duration| i64::try_from(by.as_nanos()).unwrap_or(i64::MAX);
        match self {
            Self::Ahead(by) => nanos(by),
            Self::Behind(by) => -nanos(by),
        }
    }
}

/// The ids of the tasks that the test has ended. The masters count them as running until they hear of that.
#[derive(Clone, Debug, Default)]
pub(super) struct EndedTasks(Arc<Mutex<BTreeSet<String>>>);

impl EndedTasks {
    pub(super) fn ids(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The ids of the tasks that have outlived the crash of their agent, by the number of that agent.
#[derive(Debug, Default)]
pub(super) struct SurvivingTasks(Mutex<BTreeMap<usize, Vec<String>>>);

impl SurvivingTasks {
    pub(super) fn by_agent(&self) -> MutexGuard<'_, BTreeMap<usize, Vec<String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A task that the fake executor pretends to run.
#[derive(Clone, Debug)]
pub struct Task {
    spec: LaunchSpec,
    agent: usize,
    fake: Arc<FakeContainerizer>,
    ended: EndedTasks,
}

impl Task {
    /// Its id.
    #[must_use]
    pub fn id(&self) -> &str {
        self.spec.task_id.as_str()
    }

    /// The id of its framework.
    #[must_use]
    pub fn framework_id(&self) -> &str {
        self.spec.framework_id.as_str()
    }

    /// The number of its agent.
    #[must_use]
    pub fn agent(&self) -> usize {
        self.agent
    }

    /// Ends the task with this exit code: 0 leads to TASK_FINISHED, any other to TASK_FAILED. [`Cluster::wait_healthy`] then waits
    /// for its successor.
    ///
    /// # Errors
    /// The task has already ended.
    pub fn exit(&self, code: i32) -> Result<(), ClusterError> {
        let has_ended = || ClusterError::Invalid(format!("the task {} has ended", self.id()));
        self.ended.ids().insert(self.id().to_owned());
        self.fake.exit(&self.spec.container_id, Exit::Code(code)).then_some(()).ok_or_else(has_ended)
    }
}

impl Cluster {
    /// Ends a part as a crash would: it loses what is not on disk, and does not notify the other parts. The processes of an
    /// agent end with it. Its containers run on, and so do the tasks of the fake executor.
    ///
    /// # Errors
    /// The part does not exist or does not run, or it does not end in time.
    pub async fn kill(&self, part: impl Into<Part>) -> Result<(), ClusterError> {
        let part = part.into();
        let tasks = if matches!(part, Part::Agent(_)) { self.running_tasks().await } else { Vec::new() };
        let agents_before = self.running_agents().await?;
        if self.fault_injector.has(part) {
            self.note(format!("the {part} is killed"));
        }
        if !self.ask(move |node| Box::pin(node.kill(part))).await? {
            return Err(not_running(part));
        }
        let Part::Agent(number) = part else { return Ok(()) };
        let are_fake = !self.fault_injector.fakes().is_empty();
        for task in self.of_ended_agents(tasks, &agents_before).await? {
            if are_fake || task.container.as_ref().is_some_and(has_image) {
                self.surviving_tasks.by_agent().entry(number).or_default().push(task.task_id.value);
            } else {
                self.ended_tasks.ids().insert(task.task_id.value);
            }
        }
        Ok(())
    }

    /// Those of the tasks whose agent ran before, and does not run now.
    pub(super) async fn of_ended_agents(
        &self,
        mut tasks: Vec<v1::Task>,
        agents_before: &BTreeSet<String>,
    ) -> Result<Vec<v1::Task>, ClusterError> {
        let ended = agents_before - &self.running_agents().await?;
        tasks.retain(|task| ended.contains(&task.agent_id.value));
        Ok(tasks)
    }

    /// The ids of the agents that run.
    pub(super) async fn running_agents(&self) -> Result<BTreeSet<String>, ClusterError> {
        self.ask(|node| {
            let ids = node.agents().filter_map(|agent| agent.agent_id()).map(|id| id.as_str().to_owned());
            Box::pin(std::future::ready(ids.collect()))
        })
        .await
    }

    /// The tasks that the leader counts as running. Empty if no master answers.
    pub(super) async fn running_tasks(&self) -> Vec<v1::Task> {
        let listing = super::real_time::timeout(&self.thread.runtime, LIST_TIMEOUT, self.listed_tasks());
        let Some(Ok(listed)) = listing.await else {
            return Vec::new();
        };
        let mut tasks = listed.tasks;
        tasks.retain(|task| task.state() == v1::TaskState::TaskRunning);
        tasks
    }

    /// Restarts a part that has ended, with the state on its disk. Removes faults of the disk.
    ///
    /// # Errors
    /// The part still runs, or does not start.
    pub async fn restart(&self, part: impl Into<Part>) -> Result<(), ClusterError> {
        let part = part.into();
        let started = self.ask(move |node| Box::pin(node.restart(part))).await?;
        started.map_err(|error| ClusterError::Invalid(error.to_string()))?;
        self.note(format!("the {part} was restarted"));
        Ok(())
    }

    /// Kills a master as [`Cluster::kill`] does.
    ///
    /// # Errors
    /// As [`Cluster::kill`].
    pub async fn kill_master(&self, number: usize) -> Result<(), ClusterError> {
        self.kill(Part::Master(number)).await
    }

    /// Restarts a master as [`Cluster::restart`] does.
    ///
    /// # Errors
    /// As [`Cluster::restart`].
    pub async fn restart_master(&self, number: usize) -> Result<(), ClusterError> {
        self.restart(Part::Master(number)).await
    }

    /// Kills the leading master as [`Cluster::kill`] does, and returns its number.
    ///
    /// # Errors
    /// No master leads, or the leader does not end in time.
    pub async fn kill_leader(&self) -> Result<usize, ClusterError> {
        let none = || ClusterError::Invalid("no master leads".to_owned());
        let leader = self.leader().await.ok_or_else(none)?;
        self.kill_master(leader).await?;
        Ok(leader)
    }

    /// Pauses a part, as SIGSTOP pauses a process: it does nothing, but its connections stay open. (If a client sends
    /// a request to a paused master on an open HTTP connection, another master may answer it.)
    ///
    /// # Errors
    /// The part does not run.
    pub async fn pause(&self, part: impl Into<Part>) -> Result<(), ClusterError> {
        let part = part.into();
        self.note(format!("the {part} is paused"));
        let paused = self.ask(move |node| Box::pin(std::future::ready(node.pause(part)))).await?;
        paused.then_some(()).ok_or_else(|| not_running(part))
    }

    /// Resumes a part after [`Cluster::pause`].
    ///
    /// # Errors
    /// The part does not run.
    pub async fn resume(&self, part: impl Into<Part>) -> Result<(), ClusterError> {
        let part = part.into();
        self.note(format!("the {part} is resumed"));
        let resumed = self.ask(move |node| Box::pin(std::future::ready(node.resume(part)))).await?;
        resumed.then_some(()).ok_or_else(|| not_running(part))
    }

    /// Drops every message between two groups of parts, in both directions. The senders get no error. Numbers mean
    /// masters: `partition(&[0], &[1, 2])`. Agents exchange messages only with the leading master.
    ///
    /// # Errors
    /// There is no such part.
    pub fn partition<A, B>(&self, one: &[A], other: &[B]) -> Result<(), ClusterError>
    where
        A: Copy + Into<Part>,
        B: Copy + Into<Part>,
    {
        self.partition_one_way(one, other)?;
        self.partition_one_way(other, one)
    }

    /// Drops every message from the parts `from` to the parts `to`, but none in the other direction.
    ///
    /// # Errors
    /// There is no such part.
    pub fn partition_one_way<A, B>(&self, from: &[A], to: &[B]) -> Result<(), ClusterError>
    where
        A: Copy + Into<Part>,
        B: Copy + Into<Part>,
    {
        let from = self.all_known(from)?;
        let to = self.all_known(to)?;
        for from in from {
            for to in to.iter().filter(|to| **to != from) {
                self.note(format!("messages from the {from} to the {to} are dropped"));
                self.fault_injector.cut(from, *to);
            }
        }
        Ok(())
    }

    /// Cuts an agent off from every master, as if its machine lost its network. Its tasks run on. [`Cluster::heal`]
    /// reconnects it.
    ///
    /// # Errors
    /// There is no such agent.
    pub fn drop_agent(&self, number: usize) -> Result<(), ClusterError> {
        let masters: Vec<Part> =
            self.fault_injector.parts().filter(|part| matches!(part, Part::Master(_))).collect();
        self.partition(&[Part::Agent(number)], &masters)
    }

    /// Delays every message between masters, and between masters and agents, by this time.
    pub fn delay(&self, delay: Duration) {
        self.note(format!("every message takes {} ms", delay.as_millis()));
        self.fault_injector.delay(delay);
    }

    /// Removes every partition, every delay and every fault of a disk, and reconnects agents that were cut off. Does
    /// not resume or restart parts, and does not change clocks.
    pub fn heal(&self) {
        self.note("the network and all disks work again".to_owned());
        self.fault_injector.heal();
    }

    /// Makes all further writes to the disk of a part fail. At the next one the part ends, because it must not
    /// continue without a working disk. [`Cluster::restart`] removes the fault.
    ///
    /// # Errors
    /// There is no such part.
    pub fn fail_disk_write(&self, part: impl Into<Part>) -> Result<(), ClusterError> {
        let part = self.known(part.into())?;
        self.note(format!("the disk of the {part} fails"));
        self.fault_injector.fail_disk(part, Fault::from(FaultKind::SyncFails, 0));
        Ok(())
    }

    /// Makes the disk of a part appear nearly full, until [`Cluster::heal`]. The part accepts nothing new, and
    /// continues with what it has.
    ///
    /// # Errors
    /// There is no such part.
    pub fn fill_disk(&self, part: impl Into<Part>) -> Result<(), ClusterError> {
        let part = self.known(part.into())?;
        self.note(format!("the disk of the {part} is full"));
        self.fault_injector.fill_disk(part);
        Ok(())
    }

    /// Changes the wall clock of a part at once and permanently. The clock that measures durations is not affected.
    ///
    /// # Errors
    /// There is no such part.
    pub fn skew_clock(&self, part: impl Into<Part>, skew: Skew) -> Result<(), ClusterError> {
        let part = self.known(part.into())?;
        self.note(format!("the clock of the {part} is changed: {skew:?}"));
        self.fault_injector.skew_clock(part, skew.nanos());
        Ok(())
    }

    /// The tasks that the fake executor runs now, of services and of frameworks.
    #[must_use]
    pub fn tasks(&self) -> Vec<Task> {
        let fakes = self.fault_injector.fakes().iter();
        let of = |(agent, fake): &(usize, Arc<FakeContainerizer>)| {
            let agent = *agent;
            let fake = Arc::clone(fake);
            let ended = self.ended_tasks.clone();
            fake.running().into_iter().map(move |spec| Task {
                spec,
                agent,
                fake: Arc::clone(&fake),
                ended: ended.clone(),
            })
        };
        fakes.flat_map(of).collect()
    }

    /// One of [`Cluster::tasks`], by its id.
    ///
    /// # Errors
    /// The fake executor runs no such task now.
    pub fn task(&self, id: &str) -> Result<Task, ClusterError> {
        let found = self.fault_injector.fakes().iter().find_map(|(agent, fake)| {
            Some(Task {
                spec: fake.running_task(id)?,
                agent: *agent,
                fake: Arc::clone(fake),
                ended: self.ended_tasks.clone(),
            })
        });
        found.ok_or_else(|| ClusterError::Invalid(format!("no task {id} runs with the fake executor")))
    }

    fn all_known<P: Copy + Into<Part>>(&self, side: &[P]) -> Result<Vec<Part>, ClusterError> {
        side.iter().map(|part| self.known((*part).into())).collect()
    }

    fn known(&self, part: Part) -> Result<Part, ClusterError> {
        let none = || ClusterError::Invalid(format!("there is no {part}"));
        self.fault_injector.has(part).then_some(part).ok_or_else(none)
    }

    fn note(&self, what: String) {
        self.fault_injector.journal().record(What::Fault(what));
    }
}

fn has_image(container: &v1::ContainerInfo) -> bool {
    container.r#type() == container_info::Type::Docker
        || container.mesos.as_ref().is_some_and(|mesos| mesos.image.is_some())
}

fn not_running(part: Part) -> ClusterError {
    ClusterError::Invalid(format!("there is no {part} that runs"))
}
