//! Injects faults into a simulated cluster, and repairs them.

use std::collections::BTreeSet;
use std::time::Duration;

use mesita_agent::core::Input as AgentInput;
use mesita_agent::core::container::Exit;
use mesita_base::id::ContainerId;
use mesita_base::rng::Rng;
use mesita_consensus::core as consensus;
use mesita_registry::core::{Change, VERSION};

use super::containers::{ContainerEvent, ContainerState};
use super::schedule::{EventKind, PlannedEvent};
use super::world::{SimEvent, World};

/// Maximum delay of a late message, in microseconds.
const MAX_LATENESS_MICROS: u64 = 120_000_000;

/// The state of the simulated network and disks.
#[derive(Clone, Debug, Default)]
pub(super) struct Conditions {
    /// Broken connections between machines, as sender and receiver.
    pub(super) cut: BTreeSet<(usize, usize)>,
    pub(super) slow_disks: bool,
    pub(super) slow_network: bool,
    pub(super) late_messages: bool,
}

impl Conditions {
    pub(super) fn passes(&self, from: usize, to: usize) -> bool {
        !self.cut.contains(&(from, to))
    }

    /// Draws how long a packet takes.
    pub(super) fn latency(&self, rng: &mut Rng) -> Duration {
        let most = if self.slow_network { 400_000 } else { 2_000 };
        Duration::from_micros(100 + rng.below(most))
    }

    /// Draws how long a message takes that others may overtake.
    pub(super) fn latency_of_datagram(&self, rng: &mut Rng) -> Duration {
        if self.late_messages && rng.below(10) == 0 {
            return Duration::from_micros(rng.below(MAX_LATENESS_MICROS));
        }
        self.latency(rng)
    }

    /// Draws how long a sync takes.
    pub(super) fn sync(&self, rng: &mut Rng) -> Duration {
        let most = if self.slow_disks { 1_500_000 } else { 3_000 };
        Duration::from_micros(50 + rng.below(most))
    }
}

/// The end of a lasting fault.
#[derive(Clone, Debug)]
pub(super) enum Repair {
    Network(BTreeSet<(usize, usize)>),
    SlowDisks,
    SlowNetwork,
    LateMessages,
    DiskSpace { host: usize },
}

impl World {
    /// Carries out a planned event.
    pub(super) fn carry_out(&mut self, planned: PlannedEvent) {
        if !self.faulty {
            return;
        }
        let PlannedEvent { what, draw, lasts, .. } = planned;
        if what.is_fault() {
            self.faults += 1;
            self.note(|| format!("fault: {what:?}"));
        }
        let host = pick(draw, self.agents.len());
        match what {
            EventKind::CrashMaster => self.crash_drawn(draw, lasts),
            EventKind::CrashLeader => {
                if let Some(node) = self.leader() {
                    self.crash(node, lasts);
                }
            }
            EventKind::Depose => self.depose(draw),
            EventKind::CrashAgent => self.crash_agent(host, false, lasts),
            EventKind::PowerOff => self.crash_agent(host, true, lasts),
            EventKind::Freeze => self.freeze(pick(draw, self.machine_count()), lasts),
            EventKind::Cut => self.cut(true, draw, lasts),
            EventKind::OneWay => self.cut(false, draw, lasts),
            EventKind::SlowDisks => {
                self.conditions.slow_disks = true;
                self.repair_after(lasts, Repair::SlowDisks);
            }
            EventKind::SlowNetwork => {
                self.conditions.slow_network = true;
                self.repair_after(lasts, Repair::SlowNetwork);
            }
            EventKind::LateMessages => {
                self.conditions.late_messages = true;
                self.repair_after(lasts, Repair::LateMessages);
            }
            EventKind::FailingDisk => {
                if let Some(node) = self.drawn_node(draw).and_then(|id| self.masters.get_mut(&id)) {
                    node.fails_next = true;
                }
            }
            EventKind::FullDisk => self.crash_drawn(draw, lasts + Duration::from_secs(5)),
            EventKind::ShortOfRoom => {
                self.agent(host, AgentInput::DiskSpace { shortage: Some("no space".to_owned()) });
                self.checker.volumes.full_disks.insert(host);
                self.repair_after(lasts, Repair::DiskSpace { host });
            }
            EventKind::Damage => self.damage(draw, lasts),
            EventKind::AgentDamage => self.damage_agent(host, lasts),
            EventKind::Replace => self.replace_drawn(draw),
            EventKind::ClockJump => self.jump(draw),
            EventKind::MarkGone => self.mark_gone(host, draw, lasts),
            EventKind::KillTask => self.kill_task(host, draw),
            EventKind::DropFramework => self.drop_framework(pick(draw, self.frameworks.len()), lasts),
            EventKind::TwinFramework => self.subscribe_again(pick(draw, self.frameworks.len())),
            EventKind::Drain => self.begin_drain(host, draw, lasts),
            EventKind::Move => self.request_transfer(host, draw),
            EventKind::Share => self.change_sharing(host, draw),
            EventKind::Release => self.release(draw),
            EventKind::MoveTag => self.images.move_tag(),
            EventKind::RegistryOutage => self.images.down_until = self.now.after(lasts / 2),
            EventKind::Scale | EventKind::Deploy | EventKind::Upgrade | EventKind::Read => {
                self.client(what, draw)
            }
        }
    }

    fn repair_after(&mut self, lasts: Duration, repair: Repair) {
        let at = self.now.after(lasts);
        self.enqueue(at, SimEvent::Repair(repair));
    }

    pub(super) fn repair(&mut self, repair: Repair) {
        if !self.faulty {
            return;
        }
        match repair {
            Repair::Network(cut) => self.conditions.cut.retain(|pair| !cut.contains(pair)),
            Repair::SlowDisks => self.conditions.slow_disks = false,
            Repair::SlowNetwork => self.conditions.slow_network = false,
            Repair::LateMessages => self.conditions.late_messages = false,
            Repair::DiskSpace { host } => {
                self.agent(host, AgentInput::DiskSpace { shortage: None });
                self.checker.volumes.full_disks.remove(&host);
            }
        }
    }

    /// The number of machines. Each may have a master and an agent.
    pub(super) fn machine_count(&self) -> usize {
        self.agents.len().max(usize::try_from(self.options.masters).unwrap_or(0))
    }

    /// The number of the machine on which a master runs.
    pub(super) fn machine_of(&self, node: u64) -> usize {
        usize::try_from(node - 1).unwrap_or(0) % self.machine_count().max(1)
    }

    fn drawn_node(&self, draw: u64) -> Option<u64> {
        self.masters.keys().nth(pick(draw, self.masters.len())).copied()
    }

    fn crash_drawn(&mut self, draw: u64, down: Duration) {
        if let Some(node) = self.drawn_node(draw) {
            self.crash(node, down);
        }
    }

    pub(super) fn crash(&mut self, id: u64, down: Duration) {
        if self.stop(id) {
            let at = self.now.after(Duration::from_millis(1) + down / 3);
            self.enqueue(at, SimEvent::Boot { node: id });
        }
    }

    /// Makes the leader lose its last log entries to a successor that replaces them with fewer.
    fn depose(&mut self, draw: u64) {
        let Some(node) = self.leader() else { return };
        let (machine, machine_count) = (self.machine_of(node), self.machine_count());
        let others = (0..machine_count).filter(|other| *other != machine);
        let cut: BTreeSet<(usize, usize)> =
            others.flat_map(|other| [(machine, other), (other, machine)]).collect();
        self.conditions.cut.extend(cut.iter().copied());
        for _ in 0..draw % 16 {
            // This command changes nothing, but adds an entry to the log.
            self.with(node, |process, now| process.record(Change::RaiseVersion(VERSION), now));
        }
        let healed = Duration::from_millis(1_500 + (draw >> 8) % 2_000);
        self.repair_after(healed, Repair::Network(cut));
        let at = self.now.after(healed + Duration::from_millis((draw >> 24) % 400));
        self.enqueue(at, SimEvent::Crash { node });
    }

    /// Ends the process of a master. A random part of its unsynced writes reaches the disk all the same. Returns
    /// false if the process was down.
    pub(super) fn stop(&mut self, id: u64) -> bool {
        let Some(node) = self.masters.get_mut(&id).filter(|node| node.process.is_some()) else {
            return false;
        };
        node.process = None;
        (node.wake, node.fails_next) = (None, false);
        let unsynced = node.disk.unsynced() as u64 + 1;
        let kept = usize::try_from(self.rng.below(unsynced)).unwrap_or(0);
        node.disk.crash(kept);
        self.note(|| format!("node {id} ends"));
        self.deposed(id);
        // The other masters learn that their connections to it broke.
        let others: Vec<u64> = self.masters.keys().copied().filter(|other| *other != id).collect();
        for other in others {
            let round_trip = Duration::from_millis(1);
            self.with(other, |process, _| {
                process.consensus(consensus::Input::Broken { peer: id, round_trip });
            });
        }
        true
    }

    pub(super) fn crash_agent(&mut self, host: usize, power: bool, down: Duration) {
        if !self.agents[host].machine.is_up() {
            return;
        }
        let unsynced = self.agents[host].machine.disk.unsynced() as u64 + 1;
        let kept = usize::try_from(self.rng.below(unsynced)).unwrap_or(0);
        self.agents[host].life += 1;
        let ended: Vec<_> = self.agents[host].machine.running().map(|(_, one)| one.key.clone()).collect();
        for key in ended.iter().filter(|_| power) {
            self.checker.ended(&key.1, self.now);
        }
        // The containerizer gives up the launches in progress.
        let containers = self.agents[host].machine.containers.values();
        let starting = containers.filter(|container| container.state == ContainerState::Starting);
        for task in starting.map(|container| container.key.1.clone()).collect::<Vec<_>>() {
            self.checker.failed(task);
        }
        self.agents[host].machine.crash(kept, power);
        if power {
            self.checker.lost_power();
        }
        self.note(|| format!("agent {host} ends, power failure: {power}"));
        if let Some(link) = self.agents[host].link.take()
            && !power
        {
            self.enqueue_within(20, SimEvent::DownAtMaster { link });
        }
        let at = self.now.after(Duration::from_millis(1) + down);
        self.enqueue(at, SimEvent::AgentBoot { host });
    }

    fn freeze(&mut self, machine: usize, lasts: Duration) {
        let until = self.now.after(lasts);
        let (known, _) = self.frozen.entry(machine).or_insert_with(|| (until, Vec::new()));
        *known = until.max(*known);
        self.enqueue(until, SimEvent::Thaw { machine });
    }

    /// A frozen machine continues with the events that wait for it, unless it was frozen again for longer.
    pub(super) fn thaw(&mut self, machine: usize) {
        let now = self.now;
        if self.frozen.get(&machine).is_some_and(|(until, _)| *until <= now)
            && let Some((_, waiting)) = self.frozen.remove(&machine)
        {
            waiting.into_iter().for_each(|event| self.handle(event));
        }
    }

    fn cut(&mut self, both: bool, draw: u64, lasts: Duration) {
        let machine_count = self.machine_count();
        let is_apart = |machine: usize| draw >> (machine % 64) & 1 == 1;
        let pairs = (0..machine_count).flat_map(|from| (0..machine_count).map(move |to| (from, to)));
        let cut: BTreeSet<(usize, usize)> = pairs
            .filter(|(from, to)| is_apart(*from) != is_apart(*to) && (both || is_apart(*from)))
            .collect();
        self.conditions.cut.extend(cut.iter().copied());
        self.repair_after(lasts, Repair::Network(cut));
    }

    /// Damages the disk of a master, which refuses to start from then on. An operator removes the master and lets a
    /// new one join. Until that is done no other disk is damaged: a cluster that loses two of three masters cannot be
    /// saved.
    fn damage(&mut self, draw: u64, lasts: Duration) {
        let Some(id) = self.drawn_node(draw) else { return };
        if self.is_replacing || self.options.masters < 3 {
            return;
        }
        self.is_replacing = true;
        self.stop(id);
        self.masters.get_mut(&id).expect("drawn").is_damaged = true;
        self.note(|| format!("the disk of node {id} is damaged"));
        let at = self.now.after(lasts / 4);
        self.enqueue(at, SimEvent::Replace { old: id, new: None });
    }

    fn replace_drawn(&mut self, draw: u64) {
        if let Some(id) = self.drawn_node(draw).filter(|_| !self.is_replacing) {
            self.is_replacing = true;
            self.replace(id, None);
        }
    }

    /// Damages the disk of an agent. The agent starts again with an empty disk, and an operator marks the old agent
    /// gone.
    fn damage_agent(&mut self, host: usize, lasts: Duration) {
        self.give_up_agent(host);
        self.crash_agent(host, true, lasts);
        self.agents[host].machine.wipe();
    }

    /// An operator wants to mark an agent gone, and repeats the request until it has an effect.
    fn give_up_agent(&mut self, host: usize) {
        self.gone.extend(self.agents[host].machine.agent_id());
    }

    /// An operator marks an agent gone. Mostly the agent has just crashed, and comes back all the same.
    fn mark_gone(&mut self, host: usize, draw: u64, lasts: Duration) {
        self.give_up_agent(host);
        if !draw.is_multiple_of(4) {
            self.crash_agent(host, draw & 2 == 0, lasts);
        }
    }

    /// Sets the wall clock of a machine off by up to an hour, mostly by much less.
    fn jump(&mut self, draw: u64) {
        let most = [2_000, 60_000, 3_600_000][pick(draw, 3)];
        let by = i64::try_from((draw >> 8) % most).unwrap_or(0);
        let machine = pick(draw >> 2, self.machine_count());
        let offset = self.clocks.entry(machine).or_default();
        *offset = if draw & 1 == 0 { by } else { -by };
        let now = *offset;
        self.note(|| format!("the clock of machine {machine} is off by {now} ms"));
    }

    fn kill_task(&mut self, host: usize, draw: u64) {
        let running: Vec<ContainerId> =
            self.agents[host].machine.running().map(|(id, _)| id.clone()).collect();
        if let Some(container_id) = running.get(pick(draw, running.len())).cloned() {
            let what = ContainerEvent::Exits(Exit::Signal(9));
            self.enqueue(self.now, SimEvent::Container { host, container_id, what });
        }
    }
}

impl World {
    /// Ends the process of a scheduler, and with it the connection. The scheduler keeps its state, as if it were on
    /// disk.
    fn drop_framework(&mut self, framework: usize, down: Duration) {
        let Some(known) = self.frameworks.get_mut(framework) else { return };
        let Some((conn, node, _)) = known.stream.take() else { return };
        known.unanswered_offers.clear();
        self.enqueue_within(20, SimEvent::SchedulerGone { node, conn });
        let at = self.now.after(down);
        self.enqueue(at, SimEvent::SchedulerConnects { framework });
    }

    /// Starts another instance of a scheduler. The earlier one must get no more events.
    fn subscribe_again(&mut self, framework: usize) {
        if self.frameworks.get(framework).is_some_and(|known| known.id.is_some() && !known.is_over) {
            self.subscribe(framework);
        }
    }
}

/// Chooses one of `count` items.
pub(super) fn pick(draw: u64, count: usize) -> usize {
    usize::try_from(draw % (count as u64).max(1)).unwrap_or(0)
}
