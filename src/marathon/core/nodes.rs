//! The cluster's nodes: their names, their drains, and how a service's `deploy` section applies to them.
//!
//! Offers only reveal the agents that currently have free capacity. Global services and drains need to know about all
//! agents, so the run loop passes in the registry's agent records ([`Services::refresh_agents`]).

use std::sync::Arc;

use mesita_api::agent_names::machine_name;
use mesita_api::task_labels::ONE_OFF;
use mesita_controllers::{AgentAvailability, KnownAgent, Nodes, Scale};
use mesita_definitions::{AppSpec, Behavior, Constraint, Operator};
use mesita_messages::architectures::{Processor, listed};
use mesita_registry::core::{AgentEntry, Deactivation, Standing, State};
use mesita_state::Images;

use super::app_state::AppState;
use super::maintenance::MaintenanceWindows;
use super::matcher;
use super::placement_failure::offer_of;
use super::state::Services;

/// A constraint of an app's `deploy` section or of its image that the agent does not fulfil, whatever runs on it.
pub(super) fn violated_constraint<'a>(agent: &KnownAgent, app: &'a AppSpec) -> Option<&'a Constraint> {
    let offer = offer_of(&agent.info);
    let mut of_policy = app.constraints.iter().skip(app.definition.constraints.len());
    of_policy.find(|constraint| !matcher::satisfies(app, constraint, &offer, &[]))
}

/// One constraint for each agent that cannot run an image of an app, because of its CPU or because it has no Docker.
fn platform_constraints(nodes: &Nodes, images: &Images, app: &AppSpec) -> Vec<Constraint> {
    let mut constraints = Vec::new();
    if app.images().next().is_some() {
        constraints.extend(nodes.without_engine().map(Constraint::of_agent_without_engine));
    }
    let known = app.images().map(|image| images.architectures(image));
    for architectures in known.filter(|architectures| !architectures.is_empty()) {
        for agent in nodes.agents() {
            if let Some(processor) = Processor::of_agent(&agent.info)
                && !processor.runs_any(&architectures)
            {
                constraints.push(Constraint::of_unfit_agent(
                    agent.id(),
                    &listed(&architectures),
                    &processor.native,
                ));
            }
        }
    }
    constraints
}

/// Docker Compose ignores `placement` and `mode`. So do clusters on a developer's machine, whose agents belong to no
/// named node, and `mesita compose` on a single node. The processors of the nodes count in any case.
pub(super) fn with_placement(
    nodes: &Nodes,
    windows: &MaintenanceWindows,
    images: &Images,
    stored: &Arc<AppSpec>,
    has_one_node: bool,
) -> Arc<AppSpec> {
    let acts_as_compose = has_one_node && stored.behavior() == Some(Behavior::Compose);
    let places = stored.deploy.places() && nodes.have_names() && !acts_as_compose;
    let of_platform = platform_constraints(nodes, images, stored);
    if !places && of_platform.is_empty() {
        return Arc::clone(stored);
    }
    let mut app = if places { stored.placed() } else { AppSpec::clone(stored) };
    app.constraints.extend(of_platform);
    // A one-off task may have the labels of its service.
    app.is_global &= !app.definition.labels.contains_key(ONE_OFF);
    if app.is_global && app.instances() > 0 {
        let is_eligible = |agent: &&KnownAgent| {
            (agent.keeps_instances() || windows.vacates(agent.id()))
                && violated_constraint(agent, &app).is_none()
        };
        // One instance stays missing if no node is eligible, so that the service can say why.
        let count = nodes.agents().filter(is_eligible).count().max(1);
        app.definition.instances = u32::try_from(count).unwrap_or(u32::MAX);
    }
    Arc::new(app)
}

fn known_agent(entry: &AgentEntry) -> Option<KnownAgent> {
    let availability = match entry.deactivation {
        None => AgentAvailability::Active,
        Some(Deactivation::TasksContinue) => AgentAvailability::Paused,
        Some(Deactivation::MovesServices { until }) => AgentAvailability::MovesServices(until),
        Some(Deactivation::Drain(drain)) if drain.is_finished => AgentAvailability::Drained,
        Some(Deactivation::Drain(_)) => AgentAvailability::Draining,
    };
    let is_reachable = entry.standing == Standing::Admitted;
    (entry.standing != Standing::Gone).then(|| KnownAgent {
        info: Arc::clone(&entry.info),
        is_reachable,
        availability,
        conditions: entry.conditions.clone(),
    })
}

/// Whether the registry has a framework besides the built-in one.
pub(crate) fn has_other_frameworks(state: &State) -> bool {
    let own = state.service().framework_id();
    state.frameworks().any(|(id, _)| Some(id.as_str()) != own)
}

impl Services {
    /// Tells the framework how the agents in the registry differ from those in the state that it has seen last, and
    /// how operators share and maintain them.
    pub fn refresh_agents(&mut self, seen: &State, view: &State) {
        if !Arc::ptr_eq(&self.sharing, view.sharing()) && self.sharing.quotas != view.sharing().quotas {
            // Apps may have declined offers because of the earlier limits.
            self.demand.on_relaxed_requirements();
        }
        self.sharing = Arc::clone(view.sharing());
        self.windows.set_schedule(view.maintenance());
        self.nodes.has_other_frameworks = has_other_frameworks(view);
        if !self.nodes.has_other_frameworks {
            self.nodes.other_tasks.clear();
        }
        let present = view.agents().filter(|(_, agent)| agent.standing != Standing::Gone);
        self.set_nodes(present.map(|(_, agent)| agent.node));
        let present = view.agents().filter(|(_, agent)| agent.standing == Standing::Admitted);
        self.set_hosts(present.map(|(_, agent)| (agent.node, agent.info.hostname.as_str())));
        self.set_agents(
            seen.changed_agents(view).map(|(id, entry)| (id.to_string(), entry.and_then(known_agent))),
        );
    }

    /// Tells the framework what the tasks of other frameworks use, so that it moves no volume to a node that they fill.
    pub fn set_other_tasks(&mut self, usage: mesita_controllers::OtherTasks) {
        self.nodes.other_tasks = usage;
    }

    /// Names the nodes that an app does not use, because their processors cannot run its image.
    #[must_use]
    pub fn platform_note(&self, id: &str) -> Option<String> {
        let mut excluded = Vec::new();
        for constraint in &self.app(id)?.constraints {
            if let Operator::UnfitForImage(agent_id) = &constraint.operator
                && let Some(agent) = self.nodes.get(agent_id)
            {
                excluded.push(format!(
                    "{} does not satisfy the constraint {constraint}",
                    machine_name(&agent.info)
                ));
            }
        }
        if excluded.is_empty() {
            return None;
        }
        Some(format!("it runs only on nodes that support its image: {}", excluded.join("; ")))
    }

    /// Tells the framework which agents have changed, by their ids. `None` means that the agent is gone or has left.
    pub fn set_agents(&mut self, changes: impl Iterator<Item = (String, Option<KnownAgent>)>) {
        let changes: Vec<_> = changes.collect();
        changes.iter().for_each(|(id, _)| self.windows.note_agent(id));
        self.change_agents(changes);
    }

    pub(super) fn change_agents(&mut self, changes: Vec<(String, Option<KnownAgent>)>) {
        let mut has_changed = false;
        let mut is_drain_changed = false;
        let mut are_conditions_changed = false;
        for (id, agent) in changes {
            if self.nodes.get(&id) == agent.as_ref() {
                continue;
            }
            has_changed = true;
            let is_reachable = |agent: Option<&KnownAgent>| agent.map(|agent| agent.is_reachable);
            if (is_reachable(self.nodes.get(&id)), is_reachable(agent.as_ref())) == (Some(false), Some(true))
            {
                self.link.note_returned_agent();
            }
            let is_usable =
                |agent: &KnownAgent| agent.is_reachable && agent.conditions.obstacle(true).is_none();
            if self.nodes.get(&id).is_some_and(|old| !is_usable(old)) && agent.as_ref().is_some_and(is_usable)
            {
                self.renew_head_starts();
            }
            let is_faulty = |agent: &KnownAgent| !agent.conditions.is_empty();
            are_conditions_changed |= self.nodes.get(&id).into_iter().chain(&agent).any(is_faulty);
            self.operations.note_agent(&id, self.nodes.get(&id), agent.as_ref());
            is_drain_changed |= self.drains.note_agent(&id, agent.as_ref());
            self.nodes.set(id, agent);
        }
        if are_conditions_changed {
            // The framework has declined the offers of such an agent.
            self.demand.on_relaxed_requirements();
        }
        // Whether an instance leaves a node before its maintenance depends on the other nodes.
        if is_drain_changed || are_conditions_changed || has_changed && self.windows.vacates_any() {
            self.mark_all_dirty();
        }
        if has_changed {
            self.place_again();
        }
    }

    /// Follows a change of the agents or of the autoscaler with each app whose `deploy` section or image depends on them.
    pub(super) fn place_again(&mut self) {
        let mut changed = Vec::new();
        for (id, app) in &mut self.apps {
            let versions = AppState::definitions_mut(app).into_iter().flat_map(|all| all.versions_mut());
            for version in versions {
                let deploy = &version.stored.deploy;
                let images = self.state.images();
                let is_restricted = version.app.is_placed()
                    || version.app.constraints.len() > version.stored.constraints.len()
                    || !platform_constraints(&self.nodes, images, &version.stored).is_empty();
                if !deploy.places() && deploy.autoscale.is_none() && !is_restricted {
                    continue;
                }
                let placed =
                    with_placement(&self.nodes, &self.windows, images, &version.stored, self.has_one_node);
                version.app = Scale::apply(self.records.scale(id), placed);
                changed.push(id.clone());
            }
        }
        if !changed.is_empty() {
            // An agent whose offers the framework has declined may have other labels now.
            self.demand.on_relaxed_requirements();
        }
        changed.iter().for_each(|id| self.mark_dirty(id));
    }
}
