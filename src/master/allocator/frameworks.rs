//! Tracks frameworks in the allocator: their roles, capabilities and suppressed roles.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::resources::Resources;
use mesita_api::v1::framework_info::Capability;
use mesita_api::v1::framework_info::capability::Type;
use mesita_base::id::{AgentId, FrameworkId, Role};
use mesita_base::time::Mono;

use super::agents::Agent;
use super::offer_constraints::OfferConstraints;
use super::state::Allocator;

/// The capabilities of a framework (Mesos framework capabilities).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a capability of its own")]
pub struct Capabilities {
    /// It accepts revocable resources.
    pub revocable: bool,
    /// It accepts offers from agents with GPUs.
    pub gpu: bool,
    /// It accepts shared volumes.
    pub shared: bool,
    /// It can have several roles.
    pub multi_role: bool,
    /// It knows refined reservations.
    pub reservation_refinement: bool,
    /// It knows the task states for partitioned agents, such as TASK_UNREACHABLE.
    pub partition_aware: bool,
}

impl From<&[Capability]> for Capabilities {
    fn from(list: &[Capability]) -> Self {
        let has = |wanted: Type| list.iter().any(|one| one.r#type == Some(wanted.into()));
        Self {
            revocable: has(Type::RevocableResources),
            gpu: has(Type::GpuResources),
            shared: has(Type::SharedResources),
            multi_role: has(Type::MultiRole),
            reservation_refinement: has(Type::ReservationRefinement),
            partition_aware: has(Type::PartitionAware),
        }
    }
}

/// The properties of a framework that the allocator uses.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FrameworkSpec {
    /// The framework's roles.
    pub roles: BTreeSet<Role>,
    /// Roles for which the framework suppressed offers.
    pub suppressed: BTreeSet<Role>,
    /// The framework's capabilities.
    pub capabilities: Capabilities,
    /// Smallest offers by role. They replace [`min_allocatable`](super::Config::min_allocatable) for the role.
    pub min_allocatable: BTreeMap<Role, Vec<Resources>>,
    /// The agents from which the framework wants offers.
    pub constraints: OfferConstraints,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Framework {
    pub(super) spec: FrameworkSpec,
    pub(super) active: bool,
    /// The number of agents with which its next REVIVE begins. `None` for all of them.
    pub(super) sample_size: Option<usize>,
}

impl Framework {
    /// Whether the framework takes offers in any role.
    fn wants_offers(&self) -> bool {
        self.active && !self.spec.roles.is_subset(&self.spec.suppressed)
    }
}

impl Allocator {
    /// Adds a framework. Only an active framework gets offers.
    pub fn add_framework(&mut self, id: &FrameworkId, spec: FrameworkSpec, active: bool) {
        self.remove_framework(id);
        for role in &spec.roles {
            self.join(role);
        }
        self.frameworks.insert(id.clone(), Framework { spec, active, sample_size: None });
        self.note_demand(id, &BTreeSet::new());
        self.offer_all_to(id);
    }

    /// Replaces a framework's properties. Removes its filters in roles that it left, and in roles that it no longer
    /// suppresses.
    pub fn update_framework(&mut self, id: &FrameworkId, spec: FrameworkSpec) {
        let Some(framework) = self.frameworks.get_mut(id) else { return };
        let old = std::mem::replace(&mut framework.spec, spec.clone());
        for role in spec.roles.difference(&old.roles) {
            self.join(role);
        }
        for role in old.roles.difference(&spec.roles) {
            self.leave(id, role);
        }
        self.note_demand(id, &BTreeSet::new());
        let revived: BTreeSet<Role> = old.suppressed.difference(&spec.suppressed).cloned().collect();
        let left = old.roles.difference(&spec.roles).cloned();
        self.drop_filters(id, &revived.iter().cloned().chain(left).collect());
        self.offer_all_to(id);
    }

    /// Starts offers to a framework that has connected.
    pub fn activate_framework(&mut self, id: &FrameworkId) {
        if let Some(framework) = self.frameworks.get_mut(id) {
            framework.active = true;
            // The REVIVE that belonged to the request may have been lost with the last connection.
            framework.sample_size = None;
            self.note_demand(id, &BTreeSet::new());
            self.offer_all_to(id);
        }
    }

    /// Stops offers to a framework that has disconnected, and removes its filters. Its suppressed roles stay
    /// suppressed.
    pub fn deactivate_framework(&mut self, id: &FrameworkId) {
        if let Some(framework) = self.frameworks.get_mut(id) {
            framework.active = false;
            let roles = framework.spec.roles.clone();
            self.note_demand(id, &roles);
            self.drop_filters(id, &roles);
        }
    }

    /// Removes a framework and frees all its resources.
    pub fn remove_framework(&mut self, id: &FrameworkId) {
        let Some(framework) = self.frameworks.remove(id) else { return };
        let agents: Vec<_> = self
            .agents
            .iter()
            .filter(|(_, agent)| agent.charged.contains_key(id))
            .map(|(id, _)| id.clone())
            .collect();
        for agent_id in agents {
            let charged = self.charged(id, &agent_id);
            self.release(id, &agent_id, &charged, None, Mono::default());
        }
        let unfiltered = self.remove_filters_if(|other, _| other == id);
        self.dirty.extend(unfiltered);
        self.deferred.set(id, None);
        for role in &framework.spec.roles {
            self.leave(id, role);
        }
    }

    /// Stops offers for these roles (empty: all).
    pub fn suppress(&mut self, id: &FrameworkId, roles: &BTreeSet<Role>) {
        if let Some(framework) = self.frameworks.get_mut(id) {
            framework
                .spec
                .suppressed
                .extend(if roles.is_empty() { &framework.spec.roles } else { roles }.iter().cloned());
            if !framework.wants_offers() {
                self.deferred.set(id, None);
            }
            self.note_demand(id, roles);
        }
    }

    /// Starts offers for these roles again (empty: all), and removes their filters. After
    /// [`Allocator::request_sample`], only some agents are offered at once.
    pub fn revive(&mut self, id: &FrameworkId, roles: &BTreeSet<Role>, now: Mono) {
        let Some(framework) = self.frameworks.get_mut(id) else { return };
        let roles = if roles.is_empty() { framework.spec.roles.clone() } else { roles.clone() };
        let was_suppressed = !framework.spec.suppressed.is_disjoint(&roles);
        framework.spec.suppressed.retain(|role| !roles.contains(role));
        let sample_size = framework.sample_size.take();
        self.note_demand(id, &roles);
        if let Some(size) = sample_size {
            self.remove_filters_if(|framework, role| framework == id && roles.contains(role));
            self.offer_sample(id, &roles, size, now);
            return;
        }
        self.drop_filters(id, &roles);
        // Otherwise, the framework has been offered everything except for what its filters held back.
        if was_suppressed || self.deferred.get(id).is_some() {
            self.offer_all_to(id);
        }
    }

    /// Whether any other framework wants offers.
    #[must_use]
    pub fn has_competitor(&self, id: &FrameworkId) -> bool {
        self.roles.in_order(false).any(|(_, other)| other != id)
    }

    /// Roles for which a framework suppressed offers.
    #[must_use]
    pub fn suppressed(&self, id: &FrameworkId) -> BTreeSet<Role> {
        self.frameworks.get(id).map(|framework| framework.spec.suppressed.clone()).unwrap_or_default()
    }

    /// Removes the filters of a framework in these roles, and lets the next allocation look at their agents.
    fn drop_filters(&mut self, id: &FrameworkId, roles: &BTreeSet<Role>) {
        let unfiltered = self.remove_filters_if(|framework, role| framework == id && roles.contains(role));
        self.dirty.extend(unfiltered);
    }

    /// Returns the agents that had such filters.
    fn remove_filters_if(&mut self, goes: impl Fn(&FrameworkId, &Role) -> bool) -> Vec<AgentId> {
        let has_any = |agent: &Agent| agent.filters.keys().any(|(framework, role)| goes(framework, role));
        // Only agents with filters have an expiry.
        let filtered = self.expiries.keys().filter(|id| self.agents.get(*id).is_some_and(has_any));
        let changed: Vec<AgentId> = filtered.cloned().collect();
        for agent_id in &changed {
            if let Some(agent) = self.agents.get_mut(agent_id) {
                agent.filters.retain(|(framework, role), filters| {
                    let is_dropped = goes(framework, role);
                    if is_dropped {
                        self.sums.count_filters(role, filters.len(), 0);
                    }
                    !is_dropped
                });
            }
            self.update_expiry(agent_id);
        }
        changed
    }

    /// Counts a framework among the subscribers of a role.
    fn join(&mut self, role: &Role) {
        *self.subscribers.entry(role.clone()).or_default() += 1;
    }

    fn leave(&mut self, id: &FrameworkId, role: &Role) {
        self.roles.set_active(role, id, false);
        if let Some(count) = self.subscribers.get_mut(role) {
            *count -= 1;
            if *count == 0 {
                self.subscribers.remove(role);
            }
        }
    }

    /// Tells the tree of roles whether a framework wants offers in these roles (empty: all of its own).
    fn note_demand(&mut self, id: &FrameworkId, roles: &BTreeSet<Role>) {
        let Some(Framework { spec, active, .. }) = self.frameworks.get(id) else { return };
        for role in if roles.is_empty() { &spec.roles } else { roles } {
            self.roles.set_active(
                role,
                id,
                *active && spec.roles.contains(role) && !spec.suppressed.contains(role),
            );
        }
    }

    /// Lets the next allocation look at all agents, if the framework takes offers.
    pub(super) fn offer_all_to(&mut self, id: &FrameworkId) {
        self.deferred.set(id, None);
        if self.frameworks.get(id).is_some_and(Framework::wants_offers) {
            self.dirty.extend(self.agents.keys().cloned());
        }
    }
}
