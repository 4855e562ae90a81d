//! Runs the masters of the simulated cluster, and carries out the outputs of their processes.

use mesita_base::time::Now;

use super::master_output::Output;
use super::masters::Process;
use super::moves::SentOrder;
use super::world::{MasterSlot, SimEvent, World};

/// Number of commands after which the checker compares the states of the masters.
const COMPARISON_INTERVAL: u64 = 64;

impl World {
    pub(super) fn is_alive(&self, node: u64, life: u64) -> bool {
        self.masters.get(&node).is_some_and(|node| node.life == life && node.process.is_some())
    }

    /// Lets a process do some work, and carries out its outputs.
    pub(super) fn with(&mut self, id: u64, work: impl FnOnce(&mut Process, Now)) {
        let (now, mut out) = (self.now_at(self.machine_of(id)), Vec::new());
        let Some(node) = self.masters.get_mut(&id) else { return };
        let Some(process) = &mut node.process else { return };
        work(process, now);
        process.settle(&mut node.disk, now, &mut out);
        self.node_out(id, out);
    }

    pub(super) fn boot(&mut self, id: u64) {
        let (now, seed, mut out) = (self.now_at(self.machine_of(id)), self.rng.bits(), Vec::new());
        let (voters, is_dead) = (self.options.masters, self.dead.contains(&self.machine_of(id)));
        let is_startable = |node: &&mut MasterSlot| node.process.is_none() && !node.is_damaged && !is_dead;
        let Some(node) = self.masters.get_mut(&id).filter(is_startable) else { return };
        node.life += 1;
        let life = node.life;
        let first: Vec<u64> = if node.is_first { (1..=voters).collect() } else { Vec::new() };
        let mut process = Process::boot(id, first, &mut node.disk, seed, now, &mut out);
        process.records_copies = self.options.records_copies;
        let applied = process.booted_at;
        node.process = Some(process);
        self.note(|| format!("node {id} boots"));
        self.checker.booted(id, applied);
        self.enqueue_within(100, SimEvent::ConsensusTick { node: id, life });
        self.node_out(id, out);
    }

    pub(super) fn node_out(&mut self, id: u64, out: Vec<Output>) {
        for one in out {
            let life = self.masters[&id].life;
            match one {
                Output::Written => {
                    let at = self.now.after(self.conditions.sync(&mut self.rng));
                    self.enqueue(at, SimEvent::Synced { node: id, life });
                }
                Output::Raft { to, message, snapshot } => {
                    if self.faulty && self.rng.below(200) == 0 {
                        continue;
                    }
                    let at = self.now.after(self.conditions.latency_of_datagram(&mut self.rng));
                    if self.faulty && self.rng.below(200) == 0 {
                        let (message, snapshot) = (message.clone(), snapshot.clone());
                        let later = at.after(self.conditions.latency_of_datagram(&mut self.rng));
                        self.enqueue(later, SimEvent::Raft { from: id, to, message, snapshot });
                    }
                    self.enqueue(at, SimEvent::Raft { from: id, to, message, snapshot });
                }
                Output::Alarm { alarm, at } => {
                    self.enqueue(at, SimEvent::ConsensusTimer { node: id, life, alarm })
                }
                Output::Agent { link, term, message } => {
                    let latency = self.conditions.latency(&mut self.rng);
                    if let Some(known) = self.links.get_mut(&link.0) {
                        let at = self.now.after(latency).max(known.last[0]);
                        known.last[0] = at;
                        self.enqueue(at, SimEvent::ToAgent { link: link.0, term, message });
                    }
                }
                Output::Unlink { link } => {
                    let last = self.links.get(&link.0).map_or(self.now, |known| known.last[0]);
                    let at = self.now.after(self.conditions.latency(&mut self.rng)).max(last);
                    self.enqueue(at, SimEvent::DownAtAgent { link: link.0 });
                }
                Output::Scheduler { conn, event } => {
                    self.checker.told(id, conn, &event, self.now);
                    self.tell(conn, event);
                }
                Output::Close { conn } => {
                    self.checker.closed(conn);
                    self.close(conn);
                }
                Output::Order { serial, round, order } => {
                    self.send_order(SentOrder { node: id, serial, round, order: *order })
                }
                Output::Applied { index, data } => self.applied(id, index, data),
                Output::Restored { index } => self.restored(id, index),
                Output::Recorded { client, index } => self.recorded(client, index),
                Output::Readable { client } => self.read_answered(client, id),
                Output::Leads { term } => {
                    self.note(|| format!("node {id} leads in term {term}"));
                    self.checker.leads(id, term);
                }
                Output::Deposed => self.deposed(id),
            }
        }
        self.plan_wake(id);
    }

    fn applied(&mut self, id: u64, index: u64, data: Vec<u8>) {
        if let Some(line) = self.checker.applied(id, index, data, self.now) {
            self.note(|| format!("{index}: {line}"));
        }
        if self.masters[&id].process.as_ref().is_some_and(|it| it.applied % COMPARISON_INTERVAL == 0) {
            self.compare_state(id);
        }
    }

    fn restored(&mut self, id: u64, index: u64) {
        self.note(|| format!("node {id} installs a snapshot"));
        self.restores += 1;
        self.checker.restored(id, index);
        self.compare_state(id);
    }

    pub(super) fn compare_state(&mut self, id: u64) {
        if let Some(process) = self.masters[&id].process.as_ref() {
            self.checker.state(id, process.applied, process.state.snapshot());
        }
    }

    pub(super) fn plan_wake(&mut self, id: u64) {
        let Some(node) = self.masters.get_mut(&id) else { return };
        let next = node.process.as_ref().and_then(Process::next_deadline);
        let Some(at) = next.filter(|at| node.wake.is_none_or(|planned| *at < planned)) else { return };
        node.wake = Some(at);
        let life = node.life;
        self.enqueue(at, SimEvent::MasterDeadline { node: id, life });
    }

    /// Tells the agents and schedulers that were connected to a node that their connections are gone.
    pub(super) fn deposed(&mut self, id: u64) {
        self.checker.deposed(id);
        let links: Vec<u64> =
            self.links.iter().filter(|(_, link)| link.node == id).map(|(id, _)| *id).collect();
        for link in links {
            self.enqueue_within(50, SimEvent::DownAtAgent { link });
        }
        for framework in 0..self.frameworks.len() {
            if let Some((conn, _, _)) =
                self.frameworks[framework].stream.clone().filter(|(_, node, _)| *node == id)
            {
                self.enqueue_within(50, SimEvent::SchedulerLearnsStreamClosed { framework, conn });
            }
        }
    }
}
