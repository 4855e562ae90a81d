//! The state of the allocator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesita_api::resources::Resources;
use mesita_base::deadlines::Deadlines;
use mesita_base::id::{AgentId, FrameworkId, Role};
use mesita_base::rng::Rng;
use mesita_base::shared_map::SharedMap;
use mesita_base::time::Mono;

use super::agents::Agent;
use super::frameworks::Framework;
use super::holds::HeldQuota;
use super::metrics::RunningSums;
use super::quota::QuotaUsage;
use super::roles::RoleTree;
use super::withheld::WithheldResources;

/// Settings of the allocator.
#[derive(Clone, Debug)]
pub struct Config {
    /// The shortest time until the allocator offers declined resources to the same framework again.
    pub allocation_interval: Duration,
    /// An offer must contain at least one of these.
    pub min_allocatable: Vec<Resources>,
}

impl Default for Config {
    /// Mesos' defaults: one second; 0.01 cpus or 32 MB.
    fn default() -> Self {
        let alternatives = ["cpus:0.01", "mem:32"];
        Self {
            allocation_interval: Duration::from_secs(1),
            min_allocatable: alternatives.iter().filter_map(|text| Resources::parse(text).ok()).collect(),
        }
    }
}

/// Resources that a framework gets as one offer.
#[derive(Clone, Debug, PartialEq)]
pub struct Grant {
    /// The framework.
    pub framework_id: FrameworkId,
    /// The role in which the framework gets the resources.
    pub role: Role,
    /// The agent that has the resources.
    pub agent_id: AgentId,
    /// The resources, allocated to the role.
    pub resources: Resources,
}

/// Distributes the agents' resources among the frameworks.
#[derive(Clone, Debug)]
pub struct Allocator {
    pub(super) config: Config,
    pub(super) rng: Rng,
    pub(super) agents: SharedMap<AgentId, Agent>,
    pub(super) frameworks: BTreeMap<FrameworkId, Framework>,
    pub(super) roles: RoleTree,
    /// The number of frameworks in each role.
    pub(super) subscribers: BTreeMap<Role, usize>,
    pub(super) quota: QuotaUsage,
    pub(super) held_quota: HeldQuota,
    pub(super) withheld: WithheldResources,
    /// Agents that may have something new to offer.
    pub(super) dirty: BTreeSet<AgentId>,
    /// For each agent with decline filters, when the first of them ends.
    pub(super) expiries: Deadlines<AgentId>,
    /// For each framework that got only a sample of the agents, when it gets the others.
    pub(super) deferred: Deadlines<FrameworkId>,
    /// The agent with which the last sample ended.
    pub(super) last_sampled: Option<AgentId>,
    /// What the metrics show.
    pub(super) sums: RunningSums,
}

impl Allocator {
    /// An allocator without agents and frameworks.
    #[must_use]
    pub fn new(config: Config, seed: u64) -> Self {
        Self {
            config,
            rng: Rng::new(seed),
            agents: SharedMap::default(),
            frameworks: BTreeMap::new(),
            roles: RoleTree::default(),
            subscribers: BTreeMap::new(),
            quota: QuotaUsage::default(),
            held_quota: HeldQuota::default(),
            withheld: WithheldResources::default(),
            dirty: BTreeSet::new(),
            expiries: Deadlines::default(),
            deferred: Deadlines::default(),
            last_sampled: None,
            sums: RunningSums::default(),
        }
    }

    /// When the caller must call [`Allocator::allocate`] again if nothing else happens.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Mono> {
        let dirty = (!self.dirty.is_empty() || self.withheld.is_due()).then(Mono::default);
        dirty.into_iter().chain(self.expiries.first()).chain(self.deferred.first()).min()
    }

    /// The resources of an agent that are offered to a framework or used by its tasks.
    #[must_use]
    pub fn charged(&self, framework_id: &FrameworkId, agent_id: &AgentId) -> Resources {
        let agent = self.agents.get(agent_id);
        agent.and_then(|agent| agent.charged.get(framework_id)).cloned().unwrap_or_default()
    }

    /// Asserts that no agent has granted more than it has, and that all sums agree.
    ///
    /// # Panics
    /// They do not agree, which is a bug.
    pub fn sanity_check(&self) {
        for (id, agent) in &self.agents {
            let mut sum = Resources::new();
            for charged in agent.charged.values() {
                assert!(!charged.is_empty(), "an empty charge on {id}");
                assert!(!charged.has_unallocated(), "a charge without a role on {id}");
                sum.add(&charged.unallocated());
            }
            assert_eq!(sum, agent.used, "the used resources of {id} are not the sum of its charges");
            assert!(
                agent.overcommitted || agent.total.suffices_for(&sum),
                "{id} has {} but granted {sum}",
                agent.total
            );
            assert_eq!(agent.compute_free(), agent.free, "free resources of {id}");
            if let Some(end) = agent.first_expiry() {
                let known = self.expiries.get(id);
                assert!(known.is_some_and(|at| at <= end), "{id} has a filter until {end:?}, not {known:?}");
            }
        }
        let filtered = self.agents.values().filter(|agent| agent.first_expiry().is_some()).count();
        let known = self.expiries.keys().count();
        assert_eq!(filtered, known, "the allocator has expiries of agents without filters");
        self.check_sums();
        self.check_quota_usage();
    }
}
