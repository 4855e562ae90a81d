//! The *engine worlds* have Docker daemons that crash, hang and run out of disk space while their agents keep running.
//!
//! A world deploys a project, and then breaks one daemon at a time. Meanwhile, it may update the project or lose its
//! leader. The checks look only at the containers that are actually running:
//!
//! - No data has two writers, at any step.
//! - A stateless service has all its instances again within [`REPLACEMENT_TIME`].
//! - A container that the agent can still see keeps running, unless an update replaces it.
//! - After the repair, every service has exactly the desired instances, and no condition remains.
//!
//! Each world ends with two situations in which no other node can help: all disks are almost full, and the only node that
//! a service may use is cut off.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use mesita_agent::core::Input;
use mesita_agent::core::container::Exit;
use mesita_api::projects::{Apply, Goal, ProjectChange, ServiceDefinition};
use mesita_base::id::{ContainerId, TaskId};
use mesita_base::rng::Rng;
use mesita_messages::node_conditions::{Condition, Conditions};
use serde_json::json;

use super::containers::ContainerEvent;
use super::data::Counts;
use super::faults::pick;
use super::projects::{self, PROJECT};
use super::world::{Failure, Options, SimEvent, World, panic_text};

/// The number of faults in each world.
const FAULTS: usize = 3;
/// Time for an election, or for a release on a healthy cluster.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// Time from a fault until the services without data must be complete again.
const REPLACEMENT_TIME: Duration = Duration::from_secs(30);
/// Time from a repair until all services must be complete. It covers the longest time for which a condition stays.
const RECOVERY_TIME: Duration = Duration::from_secs(90);
/// Some faults last this much longer, which exceeds every wait for a node with data.
const LONG_FAULT: Duration = Duration::from_secs(200);
/// How long an agent sees a process gone before it reports the loss.
const LOSS_TIME: Duration = Duration::from_secs(5);
/// The services without data, each with its number of instances.
const STATELESS: [(&str, usize); 2] = [("web", 3), ("worker", 1)];
/// The services with one instance that writes: to a volume, and to a host path that machines may share.
const WRITERS: [&str; 2] = ["db", "files"];
/// The service that is constrained to one host.
const PINNED: &str = "pinned";
/// Long enough for the leader to declare a host unreachable.
const OUTAGE_TIME: Duration = Duration::from_secs(40);

/// How an engine fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// It stops, and its containers end with it.
    Dies,
    /// It stops, and its containers keep running.
    DiesWithLiveRestore,
    /// It carries out all requests only after its repair.
    Hangs,
    /// It starts no container.
    FillsUp,
}

/// The engine of a machine.
#[derive(Debug, Default)]
pub(super) struct Engine {
    fault: Option<Fault>,
    /// The agent can neither see nor signal processes, as with a rootless engine.
    hides_processes: bool,
    /// The containers that have died, although the agent does not know that yet.
    dead: BTreeSet<ContainerId>,
    /// What happens after the repair.
    delayed: Vec<(ContainerId, ContainerEvent)>,
}

impl Engine {
    /// What becomes of an event of a container. `None` if it waits for the repair.
    pub(super) fn pass(&mut self, id: &ContainerId, event: ContainerEvent) -> Option<ContainerEvent> {
        match (self.fault, event) {
            (None, _) | (Some(Fault::FillsUp), ContainerEvent::Exits(_)) => return Some(event),
            (_, ContainerEvent::Exits(_)) if !self.hides_processes => return Some(event),
            (Some(Fault::Hangs), _) | (_, ContainerEvent::Exits(_)) => {}
            (_, ContainerEvent::Starts | ContainerEvent::Fails) => return Some(ContainerEvent::Fails),
        }
        self.delayed.push((id.clone(), event));
        None
    }
}

impl Fault {
    /// The condition that the agent observes, and how long that takes.
    fn observation(self) -> (Condition, Duration) {
        match self {
            Self::Dies | Self::DiesWithLiveRestore => (Condition::EngineDown, Duration::from_secs(2)),
            Self::Hangs => (Condition::EngineUnresponsive, Duration::from_secs(12)),
            Self::FillsUp => (Condition::EngineDiskFull, Duration::from_secs(2)),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Dies => "an engine died",
            Self::DiesWithLiveRestore => "an engine died with live-restore",
            Self::Hangs => "an engine hung",
            Self::FillsUp => "an engine filled up",
        }
    }
}

fn definition(name: &str, instances: usize, revision: usize) -> ServiceDefinition {
    let mut service = projects::definition((name, ""), 0);
    let app = &mut service.app;
    app["instances"] = instances.into();
    app["env"] = json!({ "REVISION": revision.to_string() });
    app["container"] = json!({ "type": "DOCKER", "docker": { "image": "database" } });
    match name {
        "db" => {
            app["container"]["docker"]["parameters"] = json!([{ "key": "volume", "value": "rows:/data" }])
        }
        "files" => {
            app["container"]["volumes"] =
                json!([{ "containerPath": "/data", "hostPath": "/srv", "mode": "RW" }])
        }
        _ => {}
    }
    service
}

fn apply(revision: usize) -> ProjectChange {
    let services = STATELESS.into_iter().chain(WRITERS.map(|name| (name, 1)));
    let services = services.map(|(name, instances)| definition(name, instances, revision)).collect();
    ProjectChange::Apply(Apply { services, goal: Goal::Settled, ..Apply::default() })
}

/// Runs one engine world, and returns how often each kind of thing happened.
///
/// # Errors
/// A service stayed down, or data had two writers.
pub fn run_engine_world(seed: u64) -> Result<Counts, Failure> {
    let options = Options { frameworks: 0, rogues: 0, apps: 0, ..Options::default() };
    let mut world = World::new(seed, options, &[]);
    for slot in &mut world.agents {
        slot.machine.is_node = true;
        slot.machine.engine.hides_processes = seed.is_multiple_of(2);
    }
    let mut counts = Counts::new();
    let ran = catch_unwind(AssertUnwindSafe(|| world.run_engine_faults(&mut counts)));
    match ran.unwrap_or_else(|panic| Err(panic_text(panic.as_ref()))) {
        Ok(()) => Ok(counts),
        Err(what) => Err(Failure { seed, at: world.now.since_start(), what, trace: world.trace.into() }),
    }
}

impl World {
    fn run_engine_faults(&mut self, counts: &mut Counts) -> Result<(), String> {
        let mut rng = Rng::new(self.rng.bits());
        self.run_checking_writers(SETTLE_TIME)?;
        self.begin_release(&apply(0))?;
        self.run_until_complete()?;
        for revision in 1..=FAULTS {
            let host = pick(rng.bits(), self.agents.len());
            let fault =
                [Fault::Dies, Fault::DiesWithLiveRestore, Fault::Hangs, Fault::FillsUp][pick(rng.bits(), 4)];
            let updates = rng.below(2) == 0;
            self.note(|| format!("{fault:?} on host {host}, with an update: {updates}"));
            let before = self.tasks_on(host);
            self.break_engine(host, fault);
            if updates {
                self.begin_release(&apply(revision))?;
            }
            self.observe_fault(host, fault)?;
            if let Some(leader) = self.leader().filter(|_| rng.below(3) == 0) {
                self.crash(leader, Duration::from_secs(3));
                self.run_checking_writers(SETTLE_TIME)?;
            }
            self.check_replaced()?;
            let must_survive =
                !updates && fault != Fault::Dies && !self.agents[host].machine.engine.hides_processes;
            if must_survive && self.tasks_on(host) != before {
                return Err(format!("{before:?} were running on host {host}, but were replaced"));
            }
            if rng.below(6) == 0 {
                self.run_checking_writers(LONG_FAULT)?;
            }
            self.repair_engine(host);
            self.run_until_complete()?;
            *counts.entry(fault.name()).or_default() += 1;
            *counts.entry("an update met a faulty engine").or_default() += u64::from(updates);
        }
        self.crash_on_almost_full_disks(pick(rng.bits(), self.agents.len()))?;
        self.cut_off_pinned_service(pick(rng.bits(), self.agents.len()))
    }

    /// The containers of a host crash while all nodes report a full disk, although they can still start containers.
    fn crash_on_almost_full_disks(&mut self, host: usize) -> Result<(), String> {
        self.note(|| format!("all disks are almost full, and the containers of host {host} crash"));
        for any in 0..self.agents.len() {
            self.agent(any, Input::Engine(Conditions::only(Condition::EngineDiskFull, "simulated")));
        }
        self.run_checking_writers(SETTLE_TIME)?;
        for container_id in Vec::from_iter(self.agents[host].machine.running().map(|(id, _)| id.clone())) {
            let what = ContainerEvent::Exits(Exit::Code(1));
            self.enqueue(self.now, SimEvent::Container { host, container_id, what });
        }
        self.run_checking_writers(REPLACEMENT_TIME)?;
        self.check_counts()?;
        (0..self.agents.len()).for_each(|any| self.repair_engine(any));
        self.run_until_complete()
    }

    /// A service that only one host may run must survive a network outage of that host.
    fn cut_off_pinned_service(&mut self, host: usize) -> Result<(), String> {
        self.note(|| format!("host {host} is cut off"));
        let mut service = definition(PINNED, 1, 0);
        service.app["constraints"] = json!([["hostname", "CLUSTER", self.agents[host].machine.hostname()]]);
        self.begin_release(&ProjectChange::Apply(Apply { services: vec![service], ..Apply::default() }))?;
        self.run_checking_writers(SETTLE_TIME)?;
        let pinned =
            |world: &Self| world.tasks_on(host).into_iter().find(|task| task.as_str().contains(PINNED));
        let before = pinned(self).ok_or_else(|| self.lack_of(PINNED))?;
        let others = (0..self.machine_count()).filter(|other| *other != host);
        self.conditions.cut.extend(Vec::from_iter(others.flat_map(|other| [(host, other), (other, host)])));
        // A second instance of `files` may start meanwhile, because nothing can stop the first.
        self.run_until(self.now.after(OUTAGE_TIME))?;
        self.conditions.cut.clear();
        self.run_until(self.now.after(REPLACEMENT_TIME))?;
        if pinned(self).as_ref() == Some(&before) {
            return Ok(());
        }
        Err(format!("{before} was replaced, although no other host could run it"))
    }

    /// Runs until the services have been complete at two looks in a row, which a release in progress is not.
    fn run_until_complete(&mut self) -> Result<(), String> {
        let end = self.now.after(RECOVERY_TIME);
        let mut was_complete = false;
        loop {
            self.run_checking_writers(SETTLE_TIME / 2)?;
            match self.check_complete() {
                Ok(()) if was_complete => return Ok(()),
                Err(problem) if self.now >= end => return Err(problem),
                outcome => was_complete = outcome.is_ok(),
            }
        }
    }

    fn break_engine(&mut self, host: usize, fault: Fault) {
        let machine = &mut self.agents[host].machine;
        machine.engine.fault = Some(fault);
        if fault == Fault::Dies {
            machine.engine.dead = machine.running().map(|(id, _)| id.clone()).collect();
        }
        for container_id in machine.engine.dead.clone() {
            let what = ContainerEvent::Exits(Exit::Lost);
            self.enqueue(self.now.after(LOSS_TIME), SimEvent::Container { host, container_id, what });
        }
    }

    /// Lets the agent notice a fault, and runs until the replacements are due.
    fn observe_fault(&mut self, host: usize, fault: Fault) -> Result<(), String> {
        let (condition, delay) = fault.observation();
        self.run_checking_writers(delay)?;
        let hides_containers =
            condition.is_engine_outage() && self.agents[host].machine.engine.hides_processes;
        self.agent(
            host,
            Input::Engine(Conditions { hides_containers, ..Conditions::only(condition, "simulated") }),
        );
        self.run_checking_writers(REPLACEMENT_TIME.saturating_sub(delay))
    }

    fn repair_engine(&mut self, host: usize) {
        let engine = &mut self.agents[host].machine.engine;
        engine.fault = None;
        for (container_id, what) in std::mem::take(&mut engine.delayed) {
            self.enqueue(self.now, SimEvent::Container { host, container_id, what });
        }
        self.agent(host, Input::Engine(Conditions::default()));
    }

    fn run_checking_writers(&mut self, duration: Duration) -> Result<(), String> {
        let end = self.now.after(duration);
        while self.now < end {
            self.run_until(self.queue.keys().next().map_or(end, |(at, _)| end.min(*at)))?;
            if let Some(name) = WRITERS.into_iter().find(|name| self.count_running(name) > 1) {
                return Err(format!("the data of {name} has two writers"));
            }
        }
        Ok(())
    }

    fn check_replaced(&self) -> Result<(), String> {
        match STATELESS.into_iter().find(|(name, instances)| self.count_running(name) < *instances) {
            Some((name, _)) => Err(self.lack_of(name)),
            None => Ok(()),
        }
    }

    fn check_counts(&self) -> Result<(), String> {
        let mut services = STATELESS.into_iter().chain(WRITERS.map(|name| (name, 1)));
        let wrong = services.find(|(name, instances)| self.count_running(name) != *instances);
        wrong.map_or(Ok(()), |(name, _)| Err(self.lack_of(name)))
    }

    fn check_complete(&self) -> Result<(), String> {
        self.check_counts()?;
        let mut states =
            self.masters.values().filter_map(|slot| slot.process.as_ref()).map(|process| &process.state);
        states.try_for_each(|state| match state.conditions().next() {
            Some(left) => Err(format!("{left:?} has not cleared")),
            None => Ok(()),
        })
    }

    fn lack_of(&self, name: &str) -> String {
        let mut processes = self.masters.values().filter_map(|slot| slot.process.as_ref());
        let leader = processes.find(|process| process.leads().is_some());
        let reasons = leader.map(|process| process.reasons(&format!("/{PROJECT}/{name}"), self.now));
        format!("{name} has {} running instances: {reasons:?}", self.count_running(name))
    }

    /// The tasks whose containers really run on a machine.
    fn running_on(&self, host: usize) -> impl Iterator<Item = &TaskId> {
        let machine = &self.agents[host].machine;
        machine
            .running()
            .filter(|(id, _)| !machine.engine.dead.contains(*id))
            .map(|(_, container)| &container.key.1)
    }

    fn tasks_on(&self, host: usize) -> Vec<TaskId> {
        self.running_on(host).cloned().collect()
    }

    fn count_running(&self, name: &str) -> usize {
        let is_own = |task: &&TaskId| {
            let service = task.as_str().strip_prefix(PROJECT).and_then(|rest| rest.strip_prefix('_'));
            service.is_some_and(|service| service.starts_with(name))
        };
        (0..self.agents.len()).flat_map(|host| self.running_on(host)).filter(is_own).count()
    }
}
