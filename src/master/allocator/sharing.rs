//! Quota and weights: what the master tells the allocator about them, and asks it.

use mesita_api::quota::{Quota, Weight};
use mesita_api::resources::{Amounts, Resources, roles};
use mesita_base::id::{AgentId, FrameworkId, Role};

use super::quota::Ledger;
use super::state::Allocator;

impl Allocator {
    /// Sets a role's weight among its siblings.
    pub fn set_weight(&mut self, role: &Role, weight: Weight) {
        self.roles.set_weight(role, (weight != Weight::DEFAULT).then_some(weight.get()));
    }

    /// Sets or removes the quota of a top-level role. Resources that frameworks hold stay with them.
    pub fn set_quota(&mut self, role: &Role, quota: Option<Quota>) {
        let had_guarantees = !self.ledger.guaranteed().is_empty();
        self.ledger.set_quota(role, quota);
        if !had_guarantees && !self.ledger.guaranteed().is_empty() {
            for (id, agent) in &self.agents {
                self.ledger.set_free(id, agent.active.then_some(&agent.free));
            }
        }
        self.roles.set_needy(role, self.ledger.is_needy(role.as_str()));
        self.withheld.regain_all();
    }

    /// While the master awaits agents after an election, it does not know how much the roles use. Until then, they get
    /// nothing of a resource for which they have a limit.
    pub fn set_awaits_agents(&mut self, awaits_agents: bool) {
        if std::mem::replace(&mut self.ledger.is_incomplete, awaits_agents) && !awaits_agents {
            self.withheld.regain_all();
        }
    }

    /// The thousandths of a resource that count against the quota of a top-level role, with those in its offers.
    #[must_use]
    pub fn consumed(&self, role: &str, name: &str) -> i64 {
        self.ledger.consumed(role, name)
    }

    /// The sum of all guarantees.
    #[must_use]
    pub fn guaranteed(&self) -> &Amounts {
        self.ledger.guaranteed()
    }

    /// The thousandths of a resource that all agents have, except revocable ones.
    #[must_use]
    pub fn capacity(&self, name: &str) -> i64 {
        self.sums.capacity().get(name, false).milli()
    }

    /// Whether an offer stands in the way of quota: its role is beyond a limit, or the guarantees of others need it.
    #[must_use]
    pub fn violates_quota(&self, role: &Role, offered: &Resources) -> bool {
        let top = roles::top_level(role.as_str());
        let quota = self.ledger.quotas().get(top);
        offered.open_scalars().any(|(name, _)| {
            let exceeds =
                |amounts: &Amounts| amounts.get(name).map(|most| self.ledger.consumed(top, name) > *most);
            let is_needed = self.ledger.surplus(name).is_some_and(|surplus| surplus < 0);
            quota.and_then(|quota| exceeds(&quota.limits)) == Some(true)
                || is_needed && quota.and_then(|quota| exceeds(&quota.guarantees)) != Some(false)
        })
    }

    /// Adds resources to the shares and the quota of a framework and its roles, or removes them; `sign` is 1 or −1.
    pub(super) fn account(&mut self, framework_id: &FrameworkId, resources: &Resources, sign: i64) {
        for (role, part) in resources.by_allocation_role() {
            self.roles.charge(&role, framework_id, &part.scalar_sums(), sign);
            part.open_scalars().for_each(|(name, milli)| self.consume(&role, name, milli * sign));
        }
    }

    /// Adds the reservations of an agent to what their roles consume, or removes them.
    pub(super) fn account_reservations(&mut self, total: &Resources, sign: i64) {
        total.reserved_scalars().for_each(|(role, name, milli)| self.consume(role, name, milli * sign));
    }

    /// As [`Allocator::account`], but for quota alone.
    pub(super) fn account_quota(&mut self, resources: &Resources, sign: i64) {
        for (role, part) in resources.by_allocation_role() {
            part.open_scalars().for_each(|(name, milli)| self.consume(&role, name, milli * sign));
        }
    }

    fn consume(&mut self, role: &Role, name: &str, milli: i64) {
        let top = roles::top_level(role.as_str());
        let was_needy = self.ledger.is_needy(top);
        self.ledger.consume(role, name, milli);
        if self.ledger.is_needy(top) != was_needy {
            self.roles.set_needy(&Role::new(top), !was_needy);
        }
        if milli < 0 && self.ledger.quotas().contains_key(top) {
            self.withheld.regain(top);
        }
    }

    /// Tells the ledger the free resources of an agent. Call this after each change of them, and of whether it is active.
    pub(super) fn count_free(&mut self, id: &AgentId) {
        if !self.ledger.guaranteed().is_empty() {
            self.ledger
                .set_free(id, self.agents.get(id).filter(|agent| agent.active).map(|agent| &agent.free));
        }
    }

    /// Asserts that the ledger has what follows from the agents.
    pub(super) fn check_ledger(&self) {
        let mut ledger = Ledger::default();
        ledger.is_incomplete = self.ledger.is_incomplete;
        self.ledger.quotas().iter().for_each(|(role, quota)| ledger.set_quota(role, Some(quota.clone())));
        for (id, agent) in &self.agents {
            ledger.set_free(id, agent.active.then_some(&agent.free));
            agent.total.reserved_scalars().for_each(|(role, name, milli)| ledger.consume(role, name, milli));
            for (role, part) in agent.charged.values().flat_map(Resources::by_allocation_role) {
                part.open_scalars().for_each(|(name, milli)| ledger.consume(&role, name, milli));
            }
        }
        assert_eq!(ledger, self.ledger, "the sums of quota");
    }
}
