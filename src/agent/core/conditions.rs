//! Tracks the conditions of the agent's host and reports them to the master.
//!
//! A condition is set as soon as it is observed. A Docker Engine condition clears only after the daemon has been
//! healthy for a while, and each relapse extends that period. As a result, a crash-looping daemon receives no work
//! between crashes.

use std::collections::BTreeMap;
use std::time::Duration;

use mesita_api::agent_protocol::{self, from_agent};
use mesita_base::time::Mono;
use mesita_messages::node_conditions::{Condition, ConditionReport, Conditions};

use super::state::Agent;

/// How long the engine must be healthy before its conditions clear: after one fault, and after each further relapse.
const HOLD_TIMES: [Duration; 4] =
    [Duration::from_secs(2), Duration::from_secs(10), Duration::from_secs(30), Duration::from_secs(60)];
/// A fault within this time after a recovery is a relapse.
const RELAPSE_WINDOW: Duration = Duration::from_secs(120);

/// What the agent has observed.
#[derive(Debug, Default)]
pub(super) struct MachineConditions {
    /// The conditions of the engine that have not cleared.
    engine: BTreeMap<Condition, EngineCondition>,
    hides_containers: bool,
    lacks_engine: bool,
    /// When the engine last became healthy. `None` during a fault, and before the first one.
    recovered: Option<Mono>,
    relapses: usize,
    /// The details of a shortage on the disk of the data directory. Its check has its own hysteresis.
    data_disk: Option<String>,
    /// What the master knows.
    reported: Conditions,
}

#[derive(Debug)]
struct EngineCondition {
    details: String,
    /// Set when the fault is no longer observed.
    clears_at: Option<Mono>,
}

impl MachineConditions {
    pub(super) fn observe_engine(&mut self, observed: Conditions, now: Mono) {
        let was_faulty = self.engine.values().any(|condition| condition.clears_at.is_none());
        if observed.is_empty() {
            self.recovered = if was_faulty { Some(now) } else { self.recovered };
        } else if let Some(recovered) = self.recovered.take() {
            let is_relapse = now.since(recovered) < RELAPSE_WINDOW;
            self.relapses = if is_relapse { (self.relapses + 1).min(HOLD_TIMES.len() - 1) } else { 0 };
        }
        for condition in self.engine.values_mut() {
            condition.clears_at.get_or_insert_with(|| now.after(HOLD_TIMES[self.relapses]));
        }
        for (condition, details) in observed.present {
            self.engine.entry(condition).or_insert(EngineCondition { details, clears_at: None }).clears_at =
                None;
        }
        self.hides_containers = observed.hides_containers;
        self.lacks_engine = observed.lacks_engine;
    }

    pub(super) fn next_deadline(&self) -> Option<Mono> {
        self.engine.values().filter_map(|condition| condition.clears_at).min()
    }

    pub(super) fn clear_expired(&mut self, now: Mono) {
        self.engine.retain(|_, condition| condition.clears_at.is_none_or(|at| at > now));
    }

    pub(super) fn is_data_disk_full(&self) -> bool {
        self.data_disk.is_some()
    }

    /// Notes a new connection, on which the master assumes a healthy machine.
    pub(super) fn forget_report(&mut self) {
        self.reported = Conditions::default();
    }

    fn current(&self) -> Conditions {
        let of_engine = self.engine.iter().map(|(condition, state)| (*condition, state.details.clone()));
        let of_disk = self.data_disk.iter().map(|details| (Condition::DataDiskFull, details.clone()));
        Conditions {
            present: of_engine.chain(of_disk).collect(),
            hides_containers: self.hides_containers,
            lacks_engine: self.lacks_engine,
        }
    }
}

impl Agent {
    /// Handles a check of the data directory's disk. During a shortage, the master offers no resources of the agent.
    pub(super) fn on_disk_space(&mut self, shortage: Option<String>) {
        let is_short = shortage.is_some();
        if self.conditions.is_data_disk_full() != is_short {
            self.conditions.data_disk = shortage;
            if self.link.is_registered() {
                self.send_pausing(is_short);
            }
            self.report_conditions();
        }
    }

    pub(super) fn send_pausing(&mut self, is_paused: bool) {
        self.send_to_master(from_agent::Message::Pausing(agent_protocol::Pausing { is_paused }));
    }

    /// Tells the master the conditions if they have changed.
    pub(super) fn report_conditions(&mut self) {
        let Some(id) = self.link.id().filter(|_| self.link.connection().is_some()) else { return };
        let conditions = self.conditions.current();
        if conditions != self.conditions.reported {
            self.conditions.reported = conditions.clone();
            self.send_to_master(ConditionReport { agent_id: id.to_string(), conditions }.to_message());
        }
    }
}
