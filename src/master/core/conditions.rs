//! Records the conditions that agents report, so that the service framework and operators can see them.
//!
//! An agent sends its conditions before it re-registers; a registration without a report means that it has none. A
//! leader change therefore requires no extra message from healthy agents, and does not clear the conditions of
//! unhealthy ones.

use std::collections::BTreeMap;

use mesita_base::id::AgentId;
use mesita_messages::node_conditions::{ConditionReport, Conditions};
use mesita_registry::core::{Change, RECORDS_EVENTS, State as Registry};

use super::io::{Effect, LinkId};
use super::proposals::Pending;
use super::state::Master;

/// What agents have reported.
#[derive(Debug, Default)]
pub(super) struct ReportedConditions {
    /// The last report on each open connection.
    by_link: BTreeMap<LinkId, Conditions>,
    /// What the registry has, or will have after the open proposals. Agents with nothing to report are missing.
    recorded: BTreeMap<AgentId, Conditions>,
    /// Changes that the master has not proposed yet.
    unrecorded: BTreeMap<AgentId, Conditions>,
}

impl ReportedConditions {
    pub(super) fn recover(registry: &Registry) -> Self {
        let affected = registry.agents().filter(|(_, entry)| entry.conditions != Conditions::default());
        let recorded = affected.map(|(id, entry)| (id.clone(), entry.conditions.clone())).collect();
        Self { recorded, ..Self::default() }
    }

    /// Applies the report that has preceded a registration.
    pub(super) fn note_registration(&mut self, id: &AgentId, link: LinkId) {
        self.note(id, self.by_link.get(&link).cloned().unwrap_or_default());
    }

    pub(super) fn close_link(&mut self, link: LinkId) {
        self.by_link.remove(&link);
    }

    /// The registry no longer has the agent.
    pub(super) fn forget(&mut self, id: &AgentId) {
        self.recorded.remove(id);
        self.unrecorded.remove(id);
    }

    fn note(&mut self, id: &AgentId, conditions: Conditions) {
        if self.recorded.get(id).cloned().unwrap_or_default() == conditions {
            self.unrecorded.remove(id);
        } else {
            self.unrecorded.insert(id.clone(), conditions);
        }
    }
}

impl Master {
    pub(super) fn on_condition_report(&mut self, link: LinkId, report: ConditionReport) {
        let id = AgentId::new(&report.agent_id);
        let is_outdated =
            self.agents.get(&id).and_then(|agent| agent.link).is_some_and(|newest| newest > link);
        if is_outdated || self.ownership_problem(link, &id).is_some() {
            return;
        }
        self.conditions.by_link.insert(link, report.conditions.clone());
        if self.agents.is_known(&id) {
            self.conditions.note(&id, report.conditions);
        }
    }

    /// Proposes the changed conditions as soon as every master can read them.
    pub(super) fn record_conditions(&mut self, effects: &mut Vec<Effect>) {
        if self.command_version < RECORDS_EVENTS {
            return;
        }
        for (id, conditions) in std::mem::take(&mut self.conditions.unrecorded) {
            let report = ConditionReport { agent_id: id.to_string(), conditions: conditions.clone() };
            self.propose(Change::SetConditions(report), Pending::Nothing, effects);
            if conditions == Conditions::default() {
                self.conditions.recorded.remove(&id);
            } else {
                self.conditions.recorded.insert(id, conditions);
            }
        }
    }
}
