//! Takes agents out of service and back: DEACTIVATE_AGENT, DRAIN_AGENT and REACTIVATE_AGENT (Mesos operator API).
//!
//! For a drain, the registry first records the request. `deactivation_changed` then rescinds the agent's offers and
//! forwards the request to the agent, which kills its tasks. Once the frameworks have acknowledged the last updates,
//! `finish_drains` records the agent as drained or marks it gone. A new leader resumes from what the registry has
//! recorded, and an agent that was disconnected receives the request when it reconnects.
//!
//! `mesita cluster drain` and SIGUSR1 add a step before this: the registry records [`Deactivation::MovesServices`], and
//! the service framework calls DRAIN_AGENT once it has replaced its instances.

use std::time::Duration;

use mesita_api::agent_protocol::{self, to_agent};
use mesita_api::v1::master::call;
use mesita_api::{ApiError, v1};
use mesita_base::id::{AgentId, FrameworkId, TaskId};
use mesita_base::time::{Now, Timestamp};
use mesita_registry::core::{
    Change, DEACTIVATES_AGENTS, Deactivation, DeactivationChange, Drain, MOVES_SERVICES,
};

use super::agents::Agent;
use super::calls::Answer;
use super::io::{Effect, LinkId, ReplyId};
use super::state::Master;

/// Longest grace period that a message can hold: 292 years.
const MAX_GRACE_PERIOD: Duration = Duration::from_nanos(i64::MAX.unsigned_abs());
/// Number of nanoseconds in a second.
const NANOS: i64 = 1_000_000_000;

/// The drain for which an agent still has to end its tasks.
pub(super) fn open_drain(deactivation: Option<Deactivation>) -> Option<Drain> {
    match deactivation {
        Some(Deactivation::Drain(drain)) if !drain.is_finished => Some(drain),
        _ => None,
    }
}

impl Agent {
    /// The drain of the agent, once no task and no operation is left whose end a framework has not acknowledged. An
    /// agent that is disconnected must return first, because it may have tasks that the master does not know.
    pub(super) fn drain_to_finish(&self) -> Option<Drain> {
        self.drain_apart_from_tasks().filter(|_| self.tasks.is_empty())
    }

    /// The drain of the agent, if nothing but tasks could keep it from finishing.
    fn drain_apart_from_tasks(&self) -> Option<Drain> {
        let is_changing = self.removal_proposed || self.drain_end_proposed;
        let is_over =
            self.link.is_some() && !is_changing && self.duplicates.is_empty() && self.operations.count() == 0;
        open_drain(self.deactivation).filter(|_| is_over)
    }
}

impl Master {
    /// DRAIN_AGENT: the agent kills its tasks and gets no others.
    pub(super) fn drain_agent(
        &mut self,
        reply: ReplyId,
        drain: &call::DrainAgent,
        effects: &mut Vec<Effect>,
    ) -> Result<Answer, ApiError> {
        let agent_id = AgentId::new(&drain.agent_id.value);
        if self.agents.get(&agent_id).is_some_and(|agent| !agent.can_be_drained()) {
            return Err(ApiError::Invalid(format!(
                "Agent {agent_id} is running an older version that does not support this call; upgrade its \
                 node, or drain the node by sending it SIGUSR1"
            )));
        }
        let max_grace_period = drain.max_grace_period.as_ref().map(grace_period).transpose()?;
        let mark_gone = drain.mark_gone.unwrap_or_default();
        self.deactivate(reply, agent_id, DeactivationChange::Drain { max_grace_period, mark_gone }, effects)
    }

    /// REACTIVATE_AGENT: the master offers the agent again.
    pub(super) fn reactivate_agent(
        &mut self,
        reply: ReplyId,
        reactivate: &call::ReactivateAgent,
        effects: &mut Vec<Effect>,
    ) -> Result<Answer, ApiError> {
        let agent_id = AgentId::new(&reactivate.agent_id.value);
        let present = self.agents.deactivation(&agent_id);
        // Unknown agents get the same answer as active ones (as in Mesos).
        DeactivationChange::Reactivate
            .apply(present, Timestamp::default())
            .map_err(|problem| ApiError::Invalid(problem.to_string()))?;
        self.deactivate(reply, agent_id, DeactivationChange::Reactivate, effects)
    }

    pub(super) fn deactivate(
        &mut self,
        reply: ReplyId,
        agent_id: AgentId,
        change: DeactivationChange,
        effects: &mut Vec<Effect>,
    ) -> Result<Answer, ApiError> {
        if !self.agents.is_known(&agent_id) {
            return Err(ApiError::Invalid(format!("Unknown agent {agent_id}")));
        }
        self.require_version(DEACTIVATES_AGENTS)?;
        self.record(Change::Deactivation { agent_id, change }, Some(reply), effects);
        Ok(Answer::WhenRecorded)
    }

    /// Has the service framework move its instances away from an agent that wants to leave the cluster.
    pub(super) fn move_services(&mut self, agent_id: AgentId, until: Timestamp, effects: &mut Vec<Effect>) {
        if self.command_version >= MOVES_SERVICES {
            let change = DeactivationChange::MoveServices { until };
            self.record(Change::Deactivation { agent_id, change }, None, effects);
        }
    }

    /// The registry has recorded or refused a change. Returns the answer to the operator.
    pub(super) fn deactivation_changed(
        &mut self,
        agent_id: &AgentId,
        change: DeactivationChange,
        refused: Option<String>,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ApiError> {
        if let Some(agent) = self.agents.get_mut(agent_id) {
            agent.drain_end_proposed = false;
        }
        match refused {
            Some(_) if self.agents.gone().contains_key(agent_id) => {
                return Err(ApiError::Conflict(format!("Agent {agent_id} was marked gone in the meantime")));
            }
            Some(problem) => return Err(ApiError::Invalid(problem)),
            None => {}
        }
        // This cannot fail, because the registry has applied the same change to the same state.
        let applied = change.apply(self.agents.deactivation(agent_id), now.wall);
        let deactivation = applied.map_err(|problem| ApiError::Internal(problem.to_string()))?;
        self.agents.set_deactivation(agent_id, deactivation);
        self.update_activation(agent_id, now, effects);
        let agent = self.agents.get(agent_id);
        let link = agent.and_then(|agent| agent.link);
        match (change, link) {
            (DeactivationChange::Drain { .. }, Some(link)) => self.send_drain(agent_id, link, effects),
            // A registration without an order to drain ends the drain at the agent.
            (DeactivationChange::Reactivate, Some(link)) => self.send_registered(agent_id, link, effects),
            (DeactivationChange::Reactivate, None) if agent.is_none() => {
                return Err(ApiError::Conflict(format!(
                    "Agent {agent_id} was reactivated but is not registered; its resources will be offered \
                     when it re-registers"
                )));
            }
            _ => {}
        }
        Ok(())
    }

    /// Passes the order to drain to an agent, if an operator has given one.
    pub(super) fn send_drain(&self, id: &AgentId, link: LinkId, effects: &mut Vec<Effect>) {
        let Some(Deactivation::Drain(drain)) = self.agents.deactivation(id) else { return };
        let order = agent_protocol::Drain {
            max_grace_period_ns: drain.max_grace_nanos(),
            mark_gone: drain.mark_gone,
            since_ns: Some(drain.since.nanos()),
        };
        effects.push(Effect::to_agent(link, to_agent::Message::Drain(order)));
    }

    /// Whether a drain waits only for schedulers that are disconnected, and therefore cannot acknowledge the end of their
    /// tasks. They get those updates when they return, so a drain that removes the agent must still wait.
    fn awaits_only_absent_schedulers(&self, agent: &Agent) -> bool {
        let is_unacknowledged = |(framework_id, task_id): &(FrameworkId, TaskId)| {
            let task = self.frameworks.get(framework_id).and_then(|framework| framework.tasks.get(task_id));
            self.frameworks.conn(framework_id).is_none() && task.is_some_and(|task| task.has_ended())
        };
        agent.drain_apart_from_tasks().is_some_and(|drain| !drain.mark_gone)
            && agent.tasks.iter().all(is_unacknowledged)
    }

    /// Ends the drains of agents that run no tasks any more.
    pub(super) fn finish_drains(&mut self, effects: &mut Vec<Effect>) {
        let abandoned = self.agents.draining().filter(|(_, agent)| self.awaits_only_absent_schedulers(agent));
        let abandoned = Vec::from_iter(abandoned.map(|(id, _)| id.clone()));
        let mut finished = self.agents.take_changed_drains();
        finished.retain(|id| self.agents.get(id).and_then(Agent::drain_to_finish).is_some());
        finished.extend(abandoned);
        for agent_id in finished {
            let Some(drain) = open_drain(self.agents.deactivation(&agent_id)) else { continue };
            let Some(agent) = self.agents.get_mut(&agent_id) else { continue };
            if drain.mark_gone {
                agent.removal_proposed = true;
                self.record(Change::MarkGone { agent_id }, None, effects);
            } else {
                agent.drain_end_proposed = true;
                let change = DeactivationChange::FinishDrain;
                self.record(Change::Deactivation { agent_id, change }, None, effects);
            }
        }
    }
}

/// Reads a grace period in the form of `google.protobuf.Duration`.
fn grace_period(duration: &prost_types::Duration) -> Result<Duration, ApiError> {
    let seconds = u64::try_from(duration.seconds).ok();
    let nanos = u32::try_from(duration.nanos).ok().filter(|nanos| i64::from(*nanos) < NANOS);
    let grace =
        seconds.zip(nanos).map(|(seconds, nanos)| Duration::new(seconds, nanos).min(MAX_GRACE_PERIOD));
    grace.ok_or_else(|| {
        let problem =
            "'drain_agent.max_grace_period' must have non-negative seconds, and nanos of less than one \
             second";
        ApiError::Invalid(problem.to_string())
    })
}

/// The state of a drain as the API shows it. `None` if the agent is not being drained.
pub(super) fn drain_info(deactivation: Option<Deactivation>) -> Option<v1::DrainInfo> {
    let Some(Deactivation::Drain(drain)) = deactivation else { return None };
    let state = if drain.is_finished { v1::DrainState::Drained } else { v1::DrainState::Draining };
    let max_grace_period = drain.max_grace_nanos().map(|nanoseconds| v1::DurationInfo { nanoseconds });
    let config = v1::DrainConfig { max_grace_period, mark_gone: Some(drain.mark_gone) };
    Some(v1::DrainInfo { state: state.into(), config })
}

/// When a drain began, in whole seconds (as in Mesos).
pub(super) fn drain_start(deactivation: Option<Deactivation>) -> Option<Timestamp> {
    let Some(Deactivation::Drain(drain)) = deactivation else { return None };
    Some(Timestamp::from_nanos(drain.since.nanos().div_euclid(NANOS) * NANOS))
}
