//! Tells the allocator which free resources belong to services that are being replaced.
//!
//! The service framework records a [`CapacityHold`] before it stops an instance of such a service. The master subtracts
//! what the service's tasks are using on that agent, and the allocator sets the rest aside for the service framework.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesita_api::resources::Resources;
use mesita_base::id::{AgentId, FrameworkId, OfferId, TaskId};
use mesita_base::time::Now;
use mesita_registry::core::State as Registry;
use mesita_state::{CapacityHold, CapacityHolds};

use super::io::Effect;
use super::state::Master;
use super::tasks::Task;
use crate::allocator::AgentHolds;

/// The master's index of the recorded holds.
#[derive(Debug, Default)]
pub(super) struct HoldIndex {
    seen: CapacityHolds,
    /// The service framework.
    framework_id: Option<FrameworkId>,
    /// The holds of each agent, by app ID.
    by_agent: BTreeMap<AgentId, BTreeMap<String, Arc<CapacityHold>>>,
    /// The agents whose holds or tasks have changed in a way that the allocator does not notice.
    changed: BTreeSet<AgentId>,
    /// The agents with a new or changed hold, whose resources other frameworks may have in open offers.
    newly_held: BTreeSet<AgentId>,
}

impl HoldIndex {
    /// Notes that a task has started or changed on an agent.
    pub(super) fn note_task(&mut self, agent_id: &AgentId) {
        if self.by_agent.contains_key(agent_id) {
            self.changed.insert(agent_id.clone());
        }
    }
}

impl Master {
    /// Reads the capacity holds from the registry. Call this before each [`Master::settle`].
    pub fn follow_holds(&mut self, registry: &Registry) {
        let (services, index) = (registry.service(), &mut self.holds);
        if index.framework_id.as_ref().map(FrameworkId::as_str) != services.framework_id() {
            index.framework_id = services.framework_id().map(FrameworkId::new);
            index.changed.extend(index.by_agent.keys().cloned());
        }
        for ((app_id, agent_id), hold) in index.seen.changes(services.capacity()) {
            let agent_id = AgentId::new(agent_id);
            let of_agent = index.by_agent.entry(agent_id.clone()).or_default();
            match hold {
                Some(hold) => of_agent.insert(app_id.clone(), Arc::clone(hold)),
                None => of_agent.remove(app_id),
            };
            if of_agent.is_empty() {
                index.by_agent.remove(&agent_id);
            }
            if hold.is_some() {
                index.newly_held.insert(agent_id.clone());
            }
            index.changed.insert(agent_id);
        }
        index.seen.clone_from(services.capacity());
    }

    /// Updates the allocator's holds on the agents where something has changed.
    pub(super) fn update_holds(&mut self, now: Now, effects: &mut Vec<Effect>) {
        for agent_id in std::mem::take(&mut self.holds.newly_held) {
            self.rescind_held(&agent_id, now, effects);
        }
        let mut changed = std::mem::take(&mut self.holds.changed);
        if !self.holds.by_agent.is_empty() {
            let with_holds =
                self.allocator.changed_agents().filter(|id| self.holds.by_agent.contains_key(*id));
            changed.extend(with_holds.cloned());
        }
        for agent_id in changed {
            self.allocator.set_holds(&agent_id, self.holds_on(&agent_id));
        }
    }

    /// Rescinds the offers of other frameworks that contain held resources. The target of a volume move is held while it
    /// is free, so a slow framework could otherwise still fill it.
    fn rescind_held(&mut self, agent_id: &AgentId, now: Now, effects: &mut Vec<Effect>) {
        let Some(holds) = self.holds_on(agent_id) else { return };
        let Some(agent) = self.agents.get(agent_id) else { return };
        let is_contested = |id: &&OfferId| {
            self.offers.get(id).is_some_and(|offer| {
                let mut held = holds.ready.iter().flat_map(|hold| hold.amounts.keys());
                offer.framework_id != holds.framework_id && held.any(|name| offer.resources.milli(name) > 0)
            })
        };
        for id in Vec::from_iter(agent.offers.iter().filter(is_contested).cloned()) {
            self.rescind(&id, None, now, effects);
        }
    }

    fn holds_on(&self, agent_id: &AgentId) -> Option<AgentHolds> {
        let framework_id = self.holds.framework_id.as_ref()?;
        let (agent, framework) = (self.agents.get(agent_id)?, self.frameworks.get(framework_id)?);
        let mut holds = AgentHolds {
            framework_id: framework_id.clone(),
            ready: Vec::new(),
            blocked: Vec::new(),
            offered: Resources::new(),
        };
        for hold in self.holds.by_agent.get(agent_id)?.values() {
            let prefix = hold.task_prefix();
            let keys = agent.tasks.range((framework_id.clone(), TaskId::new(&prefix))..);
            let keys =
                keys.take_while(|(owner, id)| owner == framework_id && id.as_str().starts_with(&prefix));
            let tasks: Vec<&Task> = keys.filter_map(|(_, id)| framework.tasks.get(id)).collect();
            let unused = hold.unused(tasks.iter().filter(|task| task.charged).map(|task| &task.resources));
            // A task's resources are free as soon as it exits, but the framework may still be acknowledging earlier
            // updates. Until it has seen the exit, it would mistake these resources for room for another app.
            let has_unreported_exit = tasks.iter().any(|task| !task.charged && !task.is_ending());
            if has_unreported_exit { holds.blocked.push(unused) } else { holds.ready.push(unused) }
        }
        let offers = agent.offers.iter().filter_map(|id| self.offers.get(id));
        offers
            .filter(|offer| offer.framework_id == *framework_id)
            .for_each(|offer| holds.offered.add(&offer.resources));
        Some(holds)
    }
}
