//! Moves or stops instances that must leave their agents: because an operator is draining the node, the node no longer
//! satisfies the service's `placement`, a migration or rebalancing evicts them, or a Docker outage strands them.
//!
//! [`Services::note_departures`] marks them. An instance that can move no longer counts toward its app, so the
//! framework launches a replacement, and [`Services::replaced_instances`] stops the old instance once the replacement
//! is healthy. [`Services::advance_drains`] then stops the instances that cannot move and asks the master to drain the
//! agent, which stops the tasks of other frameworks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mesita_api::replicas::Role;
use mesita_api::task_labels::ONE_OFF;
#[cfg(planted)]
use mesita_base::planted::{self, Bug};
use mesita_base::time::{Mono, Now, Timestamp};
use mesita_controllers::{AgentAvailability, Health, KnownAgent, replica_wait, replicas_of};
use mesita_definitions::{AppSpec, writes_to_host, written_host_path};
use mesita_state::Instance;

use super::instance_status::InstanceStatus;
use super::io::Effect;
use super::nodes::violated_constraint;
use super::placement_failure::PlacementFailure;
use super::state::Services;
use super::unreachable::has_data_on_machine;

/// Interval between requests to drain an agent without instances, until the registry has recorded that.
const DRAIN_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// How an instance leaves its agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Departure {
    /// It ends when a replacement on another machine is healthy.
    Moves,
    /// It ends by itself, like a migration, and must not run twice. A drain waits for that.
    Finishes,
    /// It has data on the drained machine, so it ends after the instances that may need it have moved.
    Stops,
    /// It violates the placement of its app, but stays with its data until a user acts.
    Misplaced,
}

/// The agents from which the framework moves its instances.
#[derive(Debug, Default)]
pub(super) struct Drains {
    /// By agent id.
    agents: BTreeMap<String, AgentDrain>,
    /// When a drain needs a look even if nothing else happens.
    next_deadline: Option<Mono>,
}

#[derive(Clone, Copy, Debug)]
struct AgentDrain {
    /// When the instances end even without replacements.
    until: Timestamp,
    /// Earliest time of the next request to the master.
    retry_at: Option<Mono>,
}

impl Drains {
    /// Notes a change of an agent. Returns whether a drain has begun, changed or ended.
    pub(super) fn note_agent(&mut self, id: &str, agent: Option<&KnownAgent>) -> bool {
        match agent.map(|agent| agent.availability) {
            Some(AgentAvailability::MovesServices(until)) => {
                self.agents.insert(id.to_owned(), AgentDrain { until, retry_at: None });
                true
            }
            _ => self.agents.remove(id).is_some(),
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Mono> {
        self.next_deadline
    }
}

impl InstanceStatus {
    /// Whether the instance runs only until a replacement on another machine is healthy.
    pub(super) fn is_leaving(&self) -> bool {
        self.departure == Some(Departure::Moves) && !self.is_over()
    }

    /// Whether the app is not in its desired state as long as the instance is where it is.
    pub(super) fn must_move(&self) -> bool {
        matches!(self.departure, Some(Departure::Moves | Departure::Misplaced)) && !self.is_over()
    }

    /// Whether the instance can take over the work of another one.
    pub(super) fn is_ready(&self) -> bool {
        self.is_healthy_or_completed() && !self.removal_proposed && !self.fails_readiness()
    }
}

/// Whether a new instance of an app cannot take over on another machine. Machines may share a host path over the network, so
/// two instances must not write to it at the same time. Nor may two have the identity of one replica.
pub(super) fn keeps_data_in_one_place(app: &AppSpec) -> bool {
    app.replica.is_some() || app.has_exclusive_volume() || writes_to_host(app) && !app.overlaps_on_data()
}

/// The host path whose data stays behind when an app starts on another machine. A volume would keep the app where it is.
pub(super) fn unbound_host_path(app: &AppSpec) -> Option<&str> {
    let is_bound = app.is_global || app.has_persistent_volumes() || app.volumes().next().is_some();
    written_host_path(app).filter(|_| !is_bound)
}

impl Services {
    /// Decides which instances of an app must leave their agents.
    pub(super) fn note_departures(&mut self, id: &str) {
        let Some(definitions) = self.definitions(id) else { return };
        let (app, config_ns) = (Arc::clone(&definitions.current.app), definitions.config_ns);
        let most = app.deploy.instances_per_node().filter(|_| app.is_placed());
        let may_depart = app.is_placed() || !self.drains.agents.is_empty();
        let mut staying: BTreeMap<&str, usize> = BTreeMap::new();
        let mut changes = Vec::new();
        let is_running =
            |status: &InstanceStatus| !status.killing && !status.is_over() && !status.awaits_replacement();
        for (instance, status) in self.instances_of(id).filter(|(_, status)| is_running(status)) {
            let is_evicted = self.evicted_by(instance).is_some() || self.is_stranded(&app, status);
            let agent = self.nodes.get(&instance.agent_id).filter(|_| may_depart || is_evicted);
            let departure = agent.and_then(|agent| {
                let is_drained = matches!(agent.availability, AgentAvailability::MovesServices(_))
                    && !self.stays_for_maintenance(&app, &instance.agent_id);
                if !is_drained {
                    // An upgrade replaces the instances of earlier configurations anyway.
                    let count = staying.entry(&instance.agent_id).or_default();
                    *count += usize::from(instance.version_ns >= config_ns);
                    let is_wrong = most.is_some_and(|most| *count > most)
                        || violated_constraint(agent, &app).is_some()
                        || app.is_global && !agent.is_reachable;
                    #[cfg(planted)]
                    if is_evicted && planted::has(Bug::MoveStrandedData) {
                        return Some(Departure::Moves);
                    }
                    if is_evicted {
                        return self.departure(&app, instance, true).filter(|how| *how == Departure::Moves);
                    }
                    if !is_wrong || instance.version_ns < config_ns {
                        return None;
                    }
                }
                self.departure(&app, instance, is_drained)
            });
            if departure != status.departure {
                changes.push((Arc::clone(instance), departure));
            }
        }
        for (instance, departure) in changes {
            if let Some(status) = self.status_mut(&instance) {
                status.departure = departure;
            }
        }
    }

    /// How an instance leaves an agent on which it should not stay.
    pub(super) fn departure(
        &self,
        app: &AppSpec,
        instance: &Instance,
        is_drained: bool,
    ) -> Option<Departure> {
        if self.runs_to_completion(app) {
            return is_drained.then_some(Departure::Finishes);
        }
        let has_data = has_data_on_machine(&self.state, instance) || keeps_data_in_one_place(app);
        Some(match (has_data && !app.is_global, is_drained) {
            (false, _) => Departure::Moves,
            (true, true) => Departure::Stops,
            (true, false) => Departure::Misplaced,
        })
    }

    /// Whether an app's tasks are expected to exit by themselves, like a migration.
    pub(super) fn runs_to_completion(&self, app: &AppSpec) -> bool {
        app.definition.labels.contains_key(ONE_OFF) || self.is_awaited_to_complete(app.id())
    }

    /// The leaving instances of an app that it no longer needs.
    pub(super) fn replaced_instances(&self, id: &str) -> Vec<Arc<Instance>> {
        let statuses = || self.instances_of(id).map(|(_, status)| status).filter(|status| !status.killing);
        let mut leaving: Vec<&InstanceStatus> = statuses().filter(|status| status.is_leaving()).collect();
        let Some(target) = self.target_version(id).filter(|_| !leaving.is_empty()) else { return Vec::new() };
        // The master is about to report these as unreachable, and they continue if their nodes return.
        leaving.retain(|status| {
            self.nodes.is_reachable(&status.instance.agent_id)
                || !self.is_kept_until_replaced(&status.instance)
        });
        leaving.sort_by_key(|status| status.health());
        // The instances of a global service do not replace each other, so their health does not matter.
        let takes_over =
            |status: &&InstanceStatus| status.is_ready() || target.app.is_global && !status.is_over();
        let ready = statuses().filter(|status| !status.is_leaving()).filter(takes_over).count();
        let spare = (ready + leaving.len()).saturating_sub(target.app.instances());
        let is_replaced = |(position, status): &(usize, &InstanceStatus)| {
            *position < spare || status.confirmed && status.health() == Health::Pending
        };
        let replaced = leaving.into_iter().enumerate().filter(is_replaced);
        replaced.map(|(_, status)| Arc::clone(&status.instance)).collect()
    }

    /// Ends the remaining instances on each drained agent when waiting no longer helps, and has the master drain the
    /// agents without instances.
    pub(super) fn advance_drains(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.drains.next_deadline = None;
        if !self.link.is_subscribed() && self.is_needed() {
            return;
        }
        let mut deadlines = Vec::new();
        for (agent_id, drain) in self.drains.agents.clone() {
            if self.windows.vacates(&agent_id) {
                continue;
            }
            let is_here =
                |status: &&InstanceStatus| status.instance.agent_id == agent_id && !status.is_over();
            let remaining: Vec<&InstanceStatus> = self.all_statuses().filter(is_here).collect();
            if remaining.is_empty() {
                deadlines.extend(self.request_drain(&agent_id, now.mono, effects));
                continue;
            }
            let left = drain.until.since(now.wall);
            if !left.is_zero() && remaining.iter().any(|status| self.delays_drain(status)) {
                deadlines.push(now.mono.after(left));
                continue;
            }
            // The framework keeps instances on a lost machine as their apps say.
            let running =
                remaining.into_iter().filter(|status| !status.killing && status.unreachable.is_none());
            let victims = running.map(|status| (status.role(), Arc::clone(&status.instance))).collect();
            self.end_in_order(victims, now, effects);
        }
        self.drains.next_deadline = deadlines.into_iter().min();
    }

    /// Ends those instances that may end now. The primary of a service comes last.
    fn end_in_order(
        &mut self,
        mut victims: Vec<(Option<Role>, Arc<Instance>)>,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        victims.sort_by_key(|(role, _)| *role == Some(Role::Primary));
        // The replicas that come after one which waits for its pings.
        let mut later = BTreeSet::new();
        for (_, instance) in victims {
            let id = &instance.app_id;
            if later.contains(id) || replica_wait(self, id).is_some() {
                continue;
            }
            if self.confirm_peers(id, now.mono, effects) {
                self.kill(&instance, now, effects);
            } else {
                later.extend(replicas_of(self, id).into_iter().map(|app| app.id().to_owned()));
            }
        }
    }

    /// Whether the other instances on a drained agent run on for the sake of this one.
    fn delays_drain(&self, status: &InstanceStatus) -> bool {
        match status.departure {
            Some(Departure::Moves) => status.killing || !self.has_no_other_place(&status.instance.app_id),
            Some(Departure::Finishes) => true,
            Some(Departure::Stops | Departure::Misplaced) | None => false,
        }
    }

    /// Has the master drain an agent that can get that order. Returns when to repeat the request.
    fn request_drain(&mut self, agent_id: &str, now: Mono, effects: &mut Vec<Effect>) -> Option<Mono> {
        self.nodes.get(agent_id).filter(|agent| agent.is_reachable)?;
        let drain = self.drains.agents.get_mut(agent_id)?;
        if drain.retry_at.is_none_or(|at| at <= now) {
            drain.retry_at = Some(now.after(DRAIN_RETRY_INTERVAL));
            effects.push(Effect::DrainAgent { agent_id: agent_id.to_owned() });
        }
        drain.retry_at
    }

    /// Why an app cannot reach its desired state: an instance cannot leave a machine on which it should not be.
    pub(super) fn misplacement(&self, id: &str) -> Option<PlacementFailure> {
        let is_misplaced = |(_, status): &(_, &InstanceStatus)| {
            status.departure == Some(Departure::Misplaced) && status.must_move() && !status.killing
        };
        let (instance, _) = self.instances_of(id).find(is_misplaced)?;
        let name = self.nodes.name_of(&instance.agent_id, &instance.host);
        let rule = self.app(id).and_then(|app| violated_constraint(self.nodes.get(&instance.agent_id)?, app));
        let rule = rule.map_or_else(|| "max_replicas_per_node".to_owned(), ToString::to_string);
        Some(PlacementFailure {
            reason: format!("its data is on {name}, which does not satisfy the constraint {rule}"),
            remedy: "change the constraint, or move the data with `mesita volume move`".to_owned(),
        })
    }

    /// Says which instances of an app leave their machines, and what they wait for.
    pub(super) fn departure_reasons(&self, id: &str) -> Vec<String> {
        let running = self.instances_of(id).filter(|(_, status)| !status.killing && !status.is_over());
        let reasons = running.filter_map(|(instance, status)| {
            let (task_id, name) = (&instance.task_id, self.nodes.name_of(&instance.agent_id, &instance.host));
            let place = if self.windows.vacates(&instance.agent_id) {
                format!("{name}, which is scheduled for maintenance")
            } else if self.drains.agents.contains_key(&instance.agent_id) {
                format!("{name}, which is being drained")
            } else if let Some(cause) = self.evicted_by(instance) {
                format!("{name}, from which {cause} is moving it")
            } else if self.app(id).is_some_and(|app| self.is_stranded(app, status)) {
                format!("{name}, where Docker is not working")
            } else {
                format!("{name}, which does not satisfy its placement rules")
            };
            let loss = match status.app.as_deref().and_then(unbound_host_path) {
                Some(path) => format!("; the data it wrote to {path} will not be available on another node"),
                None => String::new(),
            };
            Some(match status.departure? {
                Departure::Moves => {
                    format!("{task_id} is on {place}; it will stop when its replacement is healthy{loss}")
                }
                Departure::Finishes => format!("{task_id} is on {place}; it is allowed to finish first"),
                Departure::Stops => {
                    format!("{task_id} is on {place}; it will stop last because its data is there{loss}")
                }
                Departure::Misplaced => {
                    format!("{task_id} is on {place}; it remains there because its data is on that node")
                }
            })
        });
        reasons.collect()
    }
}
