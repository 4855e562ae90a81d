//! Checks that a cluster recovers after the last fault.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mesita_api::resources::Resources;
use mesita_api::v1::TaskState;
use mesita_base::id::{AgentId, ExecutorId, FrameworkId, TaskId};
use mesita_state::Instance;

use super::frameworks::{Framework, Task, rank};
use super::masters::Process;
use super::schedule::EventKind;
use super::world::World;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The cluster must recover within this time after the last fault, or after the end of one of the longer waits.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);
/// The wait for lost status updates, because an agent waits longer before each repetition, up to ten minutes.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(800);
/// The same for containers that ignore SIGTERM. An agent that restarts during the grace period sends SIGKILL late if
/// its clock was set back, by up to an hour.
const KILL_TIMEOUT: Duration = Duration::from_secs(2 * 3_600);

/// A condition that does not hold yet after the last fault.
pub(super) struct Violation {
    pub(super) why: String,
    /// The condition may be violated for this long. `run_until_recovered` says from when.
    pub(super) patience: Duration,
}

impl From<String> for Violation {
    fn from(why: String) -> Self {
        Self { why, patience: RECOVERY_TIMEOUT }
    }
}

impl From<&str> for Violation {
    fn from(why: &str) -> Self {
        Self::from(why.to_owned())
    }
}

/// Checks that no agent has a persistent volume without a reservation in the registry, which nobody would ever use or
/// destroy.
fn check_volumes(process: &Process) -> Result<(), String> {
    let reservations = process.state.service().reservations().iter();
    let volumes = reservations.flat_map(|reservation| &reservation.local_volumes.volumes);
    let known: BTreeSet<&str> = volumes.map(|volume| volume.persistence_id.as_str()).collect();
    for agent in process.agents() {
        let resources = Resources::from_wire(&agent.total_resources).unwrap_or_default();
        let volumes = resources.persistent_volumes();
        if let Some(volume) = volumes.iter().find(|volume| !known.contains(volume.id.as_str())) {
            return Err(format!("the volume {} exists, but no service has it", volume.id));
        }
    }
    Ok(())
}

impl World {
    /// Runs the world after its last fault, until the cluster has recovered.
    ///
    /// The end of a long timeout causes work, as a fault does: a leader records that a transfer has failed, and the
    /// other masters apply that a moment later. So `RECOVERY_TIMEOUT` begins anew after each longer wait.
    pub(super) fn run_until_recovered(&mut self) -> Result<(), String> {
        let last_fault = self.now;
        let mut last_long_wait = last_fault;
        loop {
            self.run_until(self.now.after(CHECK_INTERVAL))?;
            let Err(violation) = self.check_recovered() else { return Ok(()) };
            let is_long_wait = violation.patience > RECOVERY_TIMEOUT;
            let since = if is_long_wait { last_fault } else { last_long_wait };
            if self.now.since(since) >= violation.patience {
                return Err(format!("the cluster does not recover: {}", violation.why));
            }
            if is_long_wait {
                last_long_wait = self.now;
            }
        }
    }

    /// Checks that the cluster has recovered from all faults.
    fn check_recovered(&mut self) -> Result<(), Violation> {
        if self.options.only_majority {
            return self.check_majority();
        }
        self.check_all()?;
        self.masters.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| self.compare_state(id));
        self.checker.problems.pop().map_or(Ok(()), |problem| Err(problem.into()))
    }

    fn check_all(&self) -> Result<(), Violation> {
        let leaders: Vec<u64> =
            self.masters.iter().filter(|(_, node)| node.leads().is_some()).map(|(id, _)| *id).collect();
        let [leader] = leaders[..] else {
            return Err(Violation::from(format!("the leaders are {leaders:?}")));
        };
        for (id, node) in &self.masters {
            let applied = node.process.as_ref().map_or(0, |process| process.applied);
            if applied < self.checker.last() {
                return Err(format!("node {id} has applied {applied} of {}", self.checker.last()).into());
            }
        }
        let process = self.masters[&leader].process.as_ref().ok_or("the leader is down")?;
        let members: BTreeSet<(u64, bool)> = process.members().into_iter().collect();
        let wanted: BTreeSet<(u64, bool)> = self.masters.keys().map(|id| (*id, true)).collect();
        if members != wanted || members.len() as u64 != self.options.masters {
            return Err(Violation::from(format!("the members are {members:?}, the nodes {wanted:?}")));
        }
        self.check_drains(process)?;
        super::moves::check_transfers(process)?;
        if process.active_agents() != self.agents.len() {
            let hosts = self.agents.iter().map(|host| {
                let link = host.link.and_then(|id| self.links.get(&id));
                let link = link.map(|link| (link.node, link.term, link.is_up, link.is_dead));
                (host.machine.agent_id(), host.machine.is_up(), host.wake, link)
            });
            let hosts: Vec<_> = hosts.collect();
            return Err(Violation::from(format!("{} agents are active: {hosts:?}", process.active_agents())));
        }
        let ids = self.agents.iter().filter_map(|host| host.machine.agent_id());
        if let Some(id) = ids.into_iter().find(|id| self.gone.contains(id)) {
            return Err(Violation::from(format!("the agent {id} was marked gone, and is here")));
        }
        if let Some((host, count)) = self.unsettled() {
            let why = format!("agent {host} still has {count} tasks or executors that have ended");
            return Err(Violation { why, patience: UPDATE_TIMEOUT });
        }
        if let Some(problem) = self.agents.iter().find_map(|host| host.machine.unconfirmed_update()) {
            return Err(problem.into());
        }
        let mut running = self.running(|_| true)?;
        self.check_services(process, &running)?;
        self.check_frameworks(&mut running)?;
        for instance in process.state.service().instances().values() {
            running.remove(&TaskId::new(&instance.task_id));
        }
        if let Some(task) = running.keys().next() {
            return Err(format!("{task} runs, but no framework knows it").into());
        }
        self.check_groups()?;
        check_volumes(process)?;
        self.check_executors(process)
    }

    /// Checks that no task runs whose group has failed.
    fn check_groups(&self) -> Result<(), Violation> {
        for framework in &self.frameworks {
            let has_failed = |id: &TaskId| framework.tasks.get(id).is_some_and(Task::has_failed);
            let running = framework.tasks.iter().filter(|(_, task)| task.state == TaskState::TaskRunning);
            for (id, _) in running {
                if let Some(other) = framework.group_of(id).find(|other| has_failed(other)) {
                    let is_asked = self.agents.iter().any(|host| host.machine.is_asked_to_end(id));
                    let why = format!("{id} runs, although {other} of its group has ended");
                    let patience = if is_asked { KILL_TIMEOUT } else { RECOVERY_TIMEOUT };
                    return Err(Violation { why, patience });
                }
            }
        }
        Ok(())
    }

    /// Checks that no executor outlives its framework, and that frameworks are charged for exactly the executors that
    /// run.
    fn check_executors(&self, process: &Process) -> Result<(), Violation> {
        let mut running: BTreeSet<(AgentId, FrameworkId, ExecutorId)> = BTreeSet::new();
        for host in &self.agents {
            let Some(agent_id) = host.machine.agent_id() else { continue };
            let executors = host.machine.executors().into_iter();
            running.extend(executors.map(|(framework_id, id)| (agent_id.clone(), framework_id, id)));
        }
        if let Some((_, framework_id, id)) = running.iter().find(|(_, id, _)| self.checker.is_removed(id)) {
            let why = format!("the executor {id} runs, although its framework {framework_id} was removed");
            return Err(Violation { why, patience: KILL_TIMEOUT });
        }
        let charged = process.executors();
        match charged.symmetric_difference(&running).next() {
            None => Ok(()),
            Some(one) => {
                let (runs, is_charged) = (running.contains(one), charged.contains(one));
                Err(format!("the executor {one:?} runs: {runs}, its framework is charged: {is_charged}")
                    .into())
            }
        }
    }

    fn unsettled(&self) -> Option<(usize, usize)> {
        let counts = self.agents.iter().map(|host| host.machine.unsettled()).enumerate();
        counts.into_iter().find(|(_, count)| *count > 0)
    }

    /// Returns the tasks that run on some machines. Fails if one of them runs twice.
    fn running(&self, counts: impl Fn(usize) -> bool) -> Result<BTreeMap<TaskId, usize>, String> {
        let mut running: BTreeMap<TaskId, usize> = BTreeMap::new();
        for (_, host) in self.agents.iter().enumerate().filter(|(number, _)| counts(*number)) {
            for task in host.machine.running_tasks() {
                *running.entry(task.clone()).or_default() += 1;
            }
        }
        match running.iter().find(|(_, count)| **count > 1) {
            Some((task, _)) => Err(format!("{task} runs twice")),
            None => Ok(running),
        }
    }

    fn check_services(&self, process: &Process, running: &BTreeMap<TaskId, usize>) -> Result<(), String> {
        let services = process.state.service();
        let reasons = |app: &str| process.reasons(app, self.now);
        if let Some(id) = services.deployments().keys().next() {
            let why: Vec<_> = self.clients.apps.keys().map(|app| (app, reasons(app))).collect();
            return Err(format!("{id} is not done: {why:?}"));
        }
        for app in self.clients.apps.keys() {
            let wanted = self.wanted(app, process);
            let config = services.apps().get(app).map_or(0, |entry| entry.current.last_config_change_ns);
            let is_old = |one: &&Arc<Instance>| one.app_id == *app && one.version_ns < config;
            if let Some(old) = services.instances().values().find(is_old) {
                return Err(format!("{} is of an earlier configuration of {app}", old.task_id));
            }
            let instances = services.instances().values().filter(|instance| instance.app_id == *app);
            let is_present =
                |one: &&Arc<Instance>| one.end.is_some() || running.contains_key(&TaskId::new(&one.task_id));
            let alive = instances.filter(is_present).count();
            if alive != wanted as usize {
                let known = services.instances().values().filter(|instance| instance.app_id == *app);
                let known: Vec<String> =
                    known.map(|one| format!("{} on {}", one.task_id, one.agent_id)).collect();
                let agents: Vec<_> = process.state.agents().map(|(id, entry)| (id, entry.standing)).collect();
                return Err(format!(
                    "{app} has {alive} instances of {wanted}: {known:?} ({} are active of {agents:?}): {:?}",
                    process.active_agents(),
                    reasons(app)
                ));
            }
        }
        super::projects::check(services, running)
    }

    fn check_frameworks(&self, running: &mut BTreeMap<TaskId, usize>) -> Result<(), Violation> {
        for framework in &self.frameworks {
            for (id, task) in &framework.tasks {
                let runs = running.remove(id).is_some();
                match rank(task.state) {
                    5 if runs => return Err(format!("{id} runs and is {:?}", task.state).into()),
                    5 => {}
                    2 if runs => {}
                    _ => {
                        let why = format!("{id} is {:?}, runs: {runs}", task.state);
                        return Err(Violation { why, patience: UPDATE_TIMEOUT });
                    }
                }
            }
        }
        Ok(())
    }

    /// Chooses a minority of the machines that stays broken, in one of several ways. Returns the connections that
    /// stay broken.
    pub(super) fn break_some(&mut self) -> BTreeSet<(usize, usize)> {
        let machine_count = self.machine_count();
        let mut all: Vec<usize> = (0..machine_count).collect();
        self.rng.shuffle(&mut all);
        all.truncate(machine_count.saturating_sub(1) / 2);
        self.broken = all.into_iter().collect();
        let (broken, how) = (self.broken.clone(), self.rng.below(4));
        self.note(|| format!("machines {broken:?} stay broken, way {how}"));
        let pairs = (0..machine_count).flat_map(|from| (0..machine_count).map(move |to| (from, to)));
        let crosses = pairs.filter(|(from, to)| broken.contains(from) != broken.contains(to));
        match how {
            // The minority can receive messages but not send any, or the other way round.
            0 => crosses.filter(|(from, _)| broken.contains(from)).collect(),
            1 => crosses.filter(|(_, to)| broken.contains(to)).collect(),
            2 => crosses.collect(),
            _ => {
                self.dead = broken.clone();
                for id in self.masters.keys().copied().collect::<Vec<_>>() {
                    if broken.contains(&self.machine_of(id)) {
                        self.stop(id);
                    }
                }
                for (_, host) in self.agents.iter_mut().enumerate().filter(|(host, _)| broken.contains(host))
                {
                    host.life += 1;
                    host.machine.crash(0, true);
                }
                BTreeSet::new()
            }
        }
    }

    /// Checks that the cluster works with a majority of the machines: it has one leader, acknowledges a new change,
    /// and runs its services on the machines that work.
    fn check_majority(&mut self) -> Result<(), Violation> {
        let is_well = |id: u64| !self.broken.contains(&self.machine_of(id));
        let leaders: Vec<u64> = self
            .masters
            .iter()
            .filter(|(id, node)| node.leads().is_some() && is_well(**id))
            .map(|(id, _)| *id)
            .collect();
        let [leader] = leaders[..] else { return Err(format!("the leaders are {leaders:?}").into()) };
        if self.clients.writes_acknowledged <= self.acknowledged_before {
            let draw = self.rng.bits();
            self.client(EventKind::Scale, draw);
            return Err("no change is acknowledged".into());
        }
        let has_stream =
            |framework: &Framework| framework.stream.as_ref().is_some_and(|(_, at, _)| *at == leader);
        if let Some(framework) = self.frameworks.iter().find(|one| !one.is_rogue && !has_stream(one)) {
            return Err(format!("framework {} is not subscribed", framework.number).into());
        }
        let process = self.masters[&leader].process.as_ref().ok_or("the leader is down")?;
        let running = self.running(|host| !self.broken.contains(&host))?;
        Ok(self.check_services(process, &running)?)
    }
}
