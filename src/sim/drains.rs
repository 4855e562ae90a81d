//! An operator drains one machine at a time, as `mesita cluster drain --wait` does, and reactivates it afterwards.

use std::time::Duration;

use mesita_api::v1::{self, master as operator};
use mesita_base::id::AgentId;
use mesita_base::time::Mono;
use mesita_registry::core::{Change, Deactivation, DeactivationChange, Standing};

use super::masters::Process;
use super::world::World;

/// The deadline of a drain. No jump of a clock reaches it, so an instance may only end when its replacement runs.
const DEADLINE: Duration = Duration::from_secs(7 * 24 * 3_600);

/// What the operator wants, and has seen.
#[derive(Debug, Default)]
pub(super) struct Drains {
    /// The agent to drain, and when the operator changes their mind, if ever.
    wanted: Option<(AgentId, Option<Mono>)>,
    /// Number of drains that have finished.
    pub(super) finished: u64,
}

impl World {
    /// The operator decides to drain a machine, unless another drain goes on.
    pub(super) fn begin_drain(&mut self, host: usize, draw: u64, lasts: Duration) {
        let cancelled_at = (draw >> 32).is_multiple_of(4).then(|| self.now.after(lasts / 8));
        let new = self.agents[host].machine.agent_id().map(|id| (id, cancelled_at));
        self.drains.wanted = self.drains.wanted.take().or(new);
    }

    /// The operator takes the next step at a leader, and repeats it until it has an effect.
    pub(super) fn operate_drains(&mut self, node: u64) {
        let Some(process) = self.masters[&node].process.as_ref() else { return };
        self.drains.wanted.take_if(|(_, cancelled_at)| cancelled_at.is_some_and(|at| at <= self.now));
        let wanted = self.drains.wanted.as_ref().map(|(id, _)| id.clone());
        let others = process.out_of_use().map(|(id, _)| id.clone());
        let others: Vec<AgentId> = others.filter(|id| Some(id) != wanted.as_ref()).collect();
        let is_current = process.applied == self.checker.last();
        let entry = wanted
            .as_ref()
            .and_then(|id| process.state.agent(id))
            .filter(|one| one.standing != Standing::Gone);
        let deactivation = entry.map(|entry| entry.deactivation);
        for id in &others {
            self.with(node, |process, _| process.set_active(id, true));
        }
        let Some(agent_id) = wanted.filter(|_| others.is_empty() && is_current) else { return };
        match deactivation {
            None => self.drains.wanted = None,
            Some(None) => self.with(node, |process, _| process.set_active(&agent_id, false)),
            Some(Some(Deactivation::TasksContinue)) => self.with(node, |process, now| {
                let change = DeactivationChange::MoveServices { until: now.wall.after(DEADLINE) };
                process.record(Change::Deactivation { agent_id, change }, now);
            }),
            Some(Some(Deactivation::Drain(drain))) if drain.is_finished => {
                let hosts =
                    self.agents.iter().filter(|host| host.machine.agent_id().as_ref() == Some(&agent_id));
                let left = hosts.flat_map(|host| host.machine.running_tasks());
                self.checker
                    .problems
                    .extend(left.map(|task| format!("{agent_id} is drained, but runs {task}")));
                self.drains.finished += 1;
                self.drains.wanted = None;
            }
            Some(Some(Deactivation::MovesServices { .. } | Deactivation::Drain(_))) => {}
        }
    }

    /// Checks that the last drain has finished, and that all agents take tasks again.
    pub(super) fn check_drains(&self, process: &Process) -> Result<(), String> {
        match process.out_of_use().next() {
            Some((id, how)) => {
                let apps = process.state.service().apps().keys();
                let reasons: Vec<_> = apps.flat_map(|app| process.reasons(app, self.now)).collect();
                Err(format!("{id} is out of use: {how:?}: {reasons:?}"))
            }
            None => {
                self.drains.wanted.as_ref().map_or(Ok(()), |(id, _)| Err(format!("{id} is not drained yet")))
            }
        }
    }
}

impl Process {
    /// The agents that are deactivated, and not gone.
    fn out_of_use(&self) -> impl Iterator<Item = (&AgentId, Deactivation)> {
        let present = self.state.agents().filter(|(_, entry)| entry.standing != Standing::Gone);
        present.filter_map(|(id, entry)| Some((id, entry.deactivation?)))
    }

    /// REACTIVATE_AGENT or DEACTIVATE_AGENT.
    fn set_active(&mut self, id: &AgentId, is_active: bool) {
        let (agent_id, mut call) = (v1::AgentId { value: id.to_string() }, operator::Call::default());
        if is_active {
            call.set_type(operator::call::Type::ReactivateAgent);
            call.reactivate_agent = Some(operator::call::ReactivateAgent { agent_id });
        } else {
            call.set_type(operator::call::Type::DeactivateAgent);
            call.deactivate_agent = Some(operator::call::DeactivateAgent { agent_id });
        }
        self.operator_says(call);
    }

    /// DRAIN_AGENT, as the service framework calls it.
    pub(super) fn drain(&mut self, agent_id: String) {
        let drain =
            operator::call::DrainAgent { agent_id: v1::AgentId { value: agent_id }, ..Default::default() };
        let kind = Some(operator::call::Type::DrainAgent.into());
        self.operator_says(operator::Call { r#type: kind, drain_agent: Some(drain), ..Default::default() });
    }

    /// MARK_AGENT_GONE.
    pub(super) fn mark_gone(&mut self, agent_id: &AgentId) {
        let gone = operator::call::MarkAgentGone { agent_id: v1::AgentId { value: agent_id.to_string() } };
        let kind = Some(operator::call::Type::MarkAgentGone.into());
        self.operator_says(operator::Call {
            r#type: kind,
            mark_agent_gone: Some(gone),
            ..Default::default()
        });
    }
}
