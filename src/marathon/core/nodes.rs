//! The nodes of the cluster: their names, their drains, and what the `deploy` section of a service means on them.
//!
//! Offers show only the agents that have room now. A global service and a drain need all agents, so the run loop passes
//! on what the registry records of them ([`Services::refresh_agents`]).

use std::collections::BTreeMap;
use std::sync::Arc;

use mesita_api::agent_names::{machine_name, node_name};
use mesita_api::task_labels::ONE_OFF;
use mesita_api::v1;
use mesita_base::time::Timestamp;
use mesita_definitions::{AppSpec, Constraint};
use mesita_registry::core::{AgentEntry, Deactivation, Standing, State};

use super::app_state::AppState;
use super::matcher;
use super::operations::Scale;
use super::placement_failure::offer_of;
use super::state::Services;

/// What the registry records of an agent that is not gone.
#[derive(Clone, Debug, PartialEq)]
pub struct KnownAgent {
    /// Its host name, attributes and total resources.
    pub info: Arc<v1::AgentInfo>,
    /// False while the agent counts as lost.
    pub is_reachable: bool,
    /// Whether it takes tasks.
    pub availability: AgentAvailability,
}

/// Whether an agent takes tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentAvailability {
    /// It takes new tasks.
    Active,
    /// It keeps its tasks, and takes no new ones.
    Paused,
    /// The framework must move its instances away, and end them at this time at the latest.
    MovesServices(Timestamp),
    /// The agent ends all its tasks.
    Draining,
    /// The agent has ended all its tasks.
    Drained,
}

/// The agents of the cluster.
#[derive(Debug, Default)]
pub(super) struct Nodes {
    /// By agent id.
    agents: BTreeMap<String, KnownAgent>,
    /// The names of nodes, by the host name or address that instances record. Clusters on a developer's machine have
    /// none.
    names: BTreeMap<String, String>,
}

impl KnownAgent {
    /// Whether new instances may start on the agent.
    pub(super) fn takes_tasks(&self) -> bool {
        self.is_reachable && self.availability == AgentAvailability::Active
    }

    /// Whether instances may stay on the agent.
    pub(super) fn keeps_instances(&self) -> bool {
        self.is_reachable
            && matches!(self.availability, AgentAvailability::Active | AgentAvailability::Paused)
    }

    /// A constraint of an app's `deploy` section that the agent does not fulfil, whatever runs on it.
    pub(super) fn violated_constraint<'a>(&self, app: &'a AppSpec) -> Option<&'a Constraint> {
        let offer = offer_of(&self.info);
        let mut of_policy = app.constraints.iter().skip(app.definition.constraints.len());
        of_policy.find(|constraint| !matcher::satisfies(app, constraint, &offer, &[]))
    }
}

impl Nodes {
    pub(super) fn get(&self, agent_id: &str) -> Option<&KnownAgent> {
        self.agents.get(agent_id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &KnownAgent)> {
        self.agents.iter()
    }

    /// False for a cluster on a developer's machine.
    pub(super) fn have_names(&self) -> bool {
        !self.names.is_empty()
    }

    /// The agents that take new tasks.
    pub(super) fn active(&self) -> impl Iterator<Item = &KnownAgent> {
        self.agents.values().filter(|agent| agent.takes_tasks())
    }

    /// The name for people of the machine with this host name or address.
    pub(super) fn name<'a>(&'a self, host: &'a str) -> &'a str {
        self.names.get(host).map_or(host, String::as_str)
    }

    /// The name for people of the machine of an agent. Several nodes may share its address `host`.
    pub(super) fn name_of<'a>(&'a self, agent_id: &str, host: &'a str) -> &'a str {
        self.get(agent_id).map_or_else(|| self.name(host), |agent| machine_name(&agent.info))
    }

    /// The definition that the framework follows for a stored one. `scale` is what the autoscaler has chosen.
    pub(super) fn placed(
        &self,
        stored: &Arc<AppSpec>,
        scale: Option<&Scale>,
        has_one_node: bool,
    ) -> Arc<AppSpec> {
        Scale::apply(scale, self.with_placement(stored, has_one_node))
    }

    /// Docker Compose ignores `placement` and `mode`. So do clusters on a developer's machine, whose agents belong to no
    /// named node, and `mesita compose` on a single node.
    fn with_placement(&self, stored: &Arc<AppSpec>, has_one_node: bool) -> Arc<AppSpec> {
        let acts_as_compose = has_one_node && stored.kept.as_ref().is_some_and(|kept| kept.stops_first);
        if !stored.deploy.places() || self.names.is_empty() || acts_as_compose {
            return Arc::clone(stored);
        }
        let mut app = stored.placed();
        // A one-off task may have the labels of its service.
        app.is_global &= !app.definition.labels.contains_key(ONE_OFF);
        if app.is_global && app.instances() > 0 {
            let is_eligible =
                |agent: &&KnownAgent| agent.keeps_instances() && agent.violated_constraint(&app).is_none();
            // One instance stays missing if no node is eligible, so that the service can say why.
            let count = self.agents.values().filter(is_eligible).count().max(1);
            app.definition.instances = u32::try_from(count).unwrap_or(u32::MAX);
        }
        Arc::new(app)
    }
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
    })
}

impl Services {
    /// Tells the framework how the agents in the registry differ from those in the state that it has seen last, and
    /// how operators share and maintain them.
    pub fn refresh_agents(&mut self, seen: &State, view: &State) {
        self.sharing = Arc::clone(view.sharing());
        self.windows.set_schedule(view.maintenance());
        let present = view.agents().filter(|(_, agent)| agent.standing != Standing::Gone);
        self.set_nodes(present.map(|(_, agent)| agent.node));
        self.set_agents(
            seen.changed_agents(view).map(|(id, entry)| (id.to_string(), entry.and_then(known_agent))),
        );
    }

    /// Tells the framework which agents have changed, by their ids. `None` means that the agent is gone or has left.
    pub fn set_agents(&mut self, changes: impl Iterator<Item = (String, Option<KnownAgent>)>) {
        let changes: Vec<_> = changes.collect();
        changes.iter().for_each(|(id, _)| self.windows.note_agent(id));
        self.change_agents(changes);
    }

    pub(super) fn change_agents(&mut self, changes: Vec<(String, Option<KnownAgent>)>) {
        let (mut has_changed, mut is_drain_changed) = (false, false);
        for (id, agent) in changes {
            if self.nodes.agents.get(&id) == agent.as_ref() {
                continue;
            }
            has_changed = true;
            self.operations.note_agents(
                agent.as_ref().is_some_and(KnownAgent::takes_tasks)
                    && !self.nodes.get(&id).is_some_and(KnownAgent::takes_tasks),
            );
            is_drain_changed |= self.drains.note_agent(&id, agent.as_ref());
            let Some(agent) = agent else {
                // Its name stays, because volumes and failures may still refer to the machine.
                self.nodes.agents.remove(&id);
                continue;
            };
            if let Some(name) = node_name(&agent.info.attributes) {
                self.nodes.names.insert(agent.info.hostname.clone(), name.to_owned());
            }
            if agent.is_reachable && agent.has_node_name() {
                self.operations.note_node(&id);
            }
            self.nodes.agents.insert(id, agent);
        }
        if is_drain_changed {
            self.mark_all_dirty();
        }
        if has_changed {
            self.place_again();
        }
    }

    /// Follows a change of the agents or of the autoscaler with each app whose `deploy` section depends on them.
    pub(super) fn place_again(&mut self) {
        let mut changed = Vec::new();
        for (id, app) in &mut self.apps {
            let versions = AppState::definitions_mut(app).into_iter().flat_map(|all| all.versions_mut());
            for version in versions
                .filter(|version| version.stored.deploy.places() || version.stored.deploy.autoscale.is_some())
            {
                version.app =
                    self.nodes.placed(&version.stored, self.operations.scale(id), self.has_one_node);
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
