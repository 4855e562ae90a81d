//! Applies node conditions to services.
//!
//! - An instance is not placed on a node whose conditions would prevent it from starting. A service that has run before
//!   and has no other node still restarts if Docker's disk is almost full.
//! - During a Docker outage on a node, instances that are starting or cannot be observed are replaced elsewhere. An
//!   instance with data on the node is never replaced, because it may still be writing.
//! - An update does not stop an old instance while conditions prevent the new one from starting.

use std::sync::Arc;
use std::time::Duration;

use mesita_api::agent_names::machine_name;
#[cfg(planted)]
use mesita_base::planted::{self, Bug};
use mesita_base::time::Mono;
use mesita_controllers::KnownAgent;
use mesita_definitions::AppSpec;
use mesita_messages::node_conditions::Condition;
use mesita_state::Instance;

use super::departures::{Departure, keeps_data_in_one_place};
use super::deploy::TargetVersion;
use super::instance_status::InstanceStatus;
use super::io::Effect;
use super::matcher::{Reject, RejectReason};
use super::placement_failure::refusal;
use super::state::Services;
use super::unreachable::has_data_on_machine;

/// How long an engine may fail to carry out a kill before the instance gives up its place.
const STUCK_KILL_TIMEOUT: Duration = Duration::from_secs(30);
/// An explanation names the conditions of at most this many nodes.
const MAX_LISTED_NODES: usize = 3;

fn needs_engine(app: &AppSpec) -> bool {
    app.images().next().is_some()
}

/// The condition that keeps an instance of an app from starting on an agent.
pub(super) fn obstacle(agent: &KnownAgent, app: &AppSpec) -> Option<Condition> {
    agent.conditions.obstacle(needs_engine(app))
}

impl Services {
    /// Rejects the offer of an agent with a condition.
    pub(super) fn condition_refusal(&self, app: &AppSpec, agent_id: &str) -> Option<Reject> {
        let agent = self.nodes.get(agent_id)?;
        let details = self.launch_obstacle(agent, app)?.describe(machine_name(&agent.info));
        Some(RejectReason::UnfulfilledConstraint.because(details))
    }

    fn launch_obstacle(&self, agent: &KnownAgent, app: &AppSpec) -> Option<Condition> {
        let condition = obstacle(agent, app)?;
        let is_only_disk = agent.conditions.present.keys().all(|one| *one == Condition::EngineDiskFull);
        let is_restart = self.unstarted(app.id()).is_none();
        let has_no_other_node =
            || app.is_global || keeps_data_in_one_place(app) || !self.has_ready_node_for(app);
        (!(is_only_disk && is_restart && has_no_other_node())).then_some(condition)
    }

    /// The agent of an instance, if the engine that has the instance's container is down or unresponsive.
    fn agent_in_outage(&self, status: &InstanceStatus) -> Option<&KnownAgent> {
        self.nodes.faulty().next()?;
        let agent = self.nodes.get(&status.instance.agent_id)?;
        agent.conditions.engine_outage()?;
        status.app.as_deref().is_some_and(needs_engine).then_some(agent)
    }

    /// Whether an instance should be replaced on another node, because it cannot start or may have died unnoticed.
    pub(super) fn is_stranded(&self, app: &AppSpec, status: &InstanceStatus) -> bool {
        let Some(agent) = self.agent_in_outage(status) else { return false };
        #[cfg(planted)]
        if planted::has(Bug::WaitForEngine) {
            return false;
        }
        let is_in_doubt = status.is_coming() || agent.conditions.hides_containers;
        is_in_doubt && !app.is_global && self.nodes.have_names() && self.has_ready_node_for(app)
    }

    pub(super) fn has_ready_node_for(&self, app: &AppSpec) -> bool {
        let mut unobstructed = self.nodes.active().filter(|agent| obstacle(agent, app).is_none());
        unobstructed.any(|agent| refusal(app, &agent.info, &[], &[]).is_none())
    }

    /// Forgets the instances without data whose kills their engines do not carry out, so that successors can start. The agent
    /// completes such a kill when its engine is back. Returns when to look again.
    pub(super) fn give_up_stuck_kills(
        &mut self,
        id: &str,
        now: Mono,
        effects: &mut Vec<Effect>,
    ) -> Option<Mono> {
        let is_being_killed =
            |status: &InstanceStatus| status.killing && status.kill_sent.is_some() && !status.is_over();
        let killed = self.instances_of(id).filter(|(_, status)| is_being_killed(status));
        let patiences: Vec<(Arc<Instance>, Option<Duration>)> =
            killed.map(|(instance, status)| (Arc::clone(instance), self.kill_patience(status))).collect();
        let mut deadlines = Vec::new();
        for (instance, patience) in patiences {
            let Some(status) = self.status_mut(&instance) else { continue };
            status.stuck_since = patience.map(|_| status.stuck_since.unwrap_or(now));
            match status.stuck_since.zip(patience).map(|(since, patience)| since.after(patience)) {
                Some(deadline) if deadline <= now => self.propose_removal(&instance, effects),
                deadline => deadlines.extend(deadline),
            }
        }
        deadlines.into_iter().min()
    }

    /// How long to wait for the end of a killed instance. `None` means without a limit.
    fn kill_patience(&self, status: &InstanceStatus) -> Option<Duration> {
        let agent = self.agent_in_outage(status);
        let has_started = status.started.is_some();
        if agent.is_none() && has_started || !self.nodes.have_names() {
            return None;
        }
        let app = status.app.as_deref().filter(|app| needs_engine(app) && !app.is_global)?;
        // A stopped or removed service must not look gone while its container may run.
        let has_successor = self.target_version(app.id()).is_some_and(|target| target.app.instances() > 0);
        if !has_successor || self.departure(app, &status.instance, false) != Some(Departure::Moves) {
            return None;
        }
        // The agent itself signals a process that it can see.
        let is_hopeless = agent.is_some_and(|agent| !has_started || agent.conditions.hides_containers);
        Some(if is_hopeless { Duration::ZERO } else { STUCK_KILL_TIMEOUT })
    }

    /// Whether the old instances of an app must stay, because conditions keep their successors from starting.
    pub(super) fn awaits_healthy_node(&self, target: &TargetVersion) -> bool {
        let app = &*target.app;
        if app.instances() == 0 || !self.nodes.faulty().any(|agent| obstacle(agent, app).is_some()) {
            return false;
        }
        let is_tied_to_fault = |instance: &Instance| {
            let is_tied =
                app.is_global || keeps_data_in_one_place(app) || has_data_on_machine(&self.state, instance);
            is_tied
                && self
                    .nodes
                    .get(&instance.agent_id)
                    .is_some_and(|agent| agent.is_reachable && obstacle(agent, app).is_some())
        };
        let mut old = self.old_instances(app.id(), target.replace_before_ns).peekable();
        old.peek().is_some()
            && (!self.has_ready_node_for(app) || old.any(|(instance, _)| is_tied_to_fault(instance)))
    }

    /// Names the conditions of the nodes that have an instance of an app, or that could have a missing one.
    pub(super) fn condition_reasons(&self, id: &str) -> Vec<String> {
        let Some(app) = self.app(id).filter(|_| self.nodes.faulty().next().is_some()) else {
            return Vec::new();
        };
        let mut reasons = Vec::new();
        if self.target_version(id).is_some_and(|target| self.awaits_healthy_node(&target)) {
            reasons.push("its old instances are kept until a node can start the new version".to_owned());
        }
        let lacks_instances = self.missing_ignoring_delay(id) > 0;
        let of_node = |agent: &KnownAgent| {
            let condition = obstacle(agent, app)?;
            let mut statuses = self.instances_of(id).map(|(_, status)| status);
            let has_instance =
                statuses.any(|status| status.instance.agent_id == agent.id() && !status.is_over());
            let consequence = match has_instance {
                _ if self.launch_obstacle(agent, app).is_none() && (has_instance || lacks_instances) => {
                    "it cannot be updated there, and may fail to restart"
                }
                true if agent.conditions.hides_containers => "the state of its instances there is unknown",
                true => "no new instances will be started there",
                false if lacks_instances => "it cannot start there",
                false => return None,
            };
            let (what, details) =
                (condition.describe(machine_name(&agent.info)), agent.conditions.present.get(&condition)?);
            Some(format!("{what} ({details}), so {consequence}; {}", condition.remedy()))
        };
        reasons.extend(self.nodes.faulty().filter_map(of_node).take(MAX_LISTED_NODES));
        reasons
    }
}
