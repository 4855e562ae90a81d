//! The sums that decide how much of the unreserved resources a role may get.
//!
//! A top-level role *consumes* its reservations, and the unreserved resources that it uses or is offered. The part of its
//! guarantee that it does not consume is *unmet*. The allocator keeps the sum of all unmet parts free, as *headroom*. What
//! is free beyond that is the *surplus*. So a role may get its unmet part and the surplus, as far as its limit allows.
//! Revocable resources count nowhere.

use std::collections::BTreeMap;

use mesita_api::quota::Quota;
use mesita_api::resources::{Amounts, Resources, roles};
use mesita_base::id::{AgentId, Role};

use super::sorter::add;

/// The quota of all roles, and how far they use it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Ledger {
    quotas: BTreeMap<Role, Quota>,
    /// By top-level role, whether it has quota or not.
    consumed: BTreeMap<Role, Amounts>,
    /// The sum of all guarantees.
    guaranteed: Amounts,
    /// The sum of their unmet parts.
    headroom: Amounts,
    /// The free resources of each active agent. Empty while there are no guarantees, because only these need it.
    free_by_agent: BTreeMap<AgentId, Resources>,
    /// The sum of their open scalars.
    free: Amounts,
    /// Agents with unknown tasks have yet to return after an election, so a limit may be used up already.
    pub(super) is_incomplete: bool,
}

/// The rule that keeps a role from getting more of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    Limit,
    Headroom,
    Recovery,
}

/// The amount of a resource; zero if it has no entry.
pub(super) fn amount(amounts: &Amounts, name: &str) -> i64 {
    amounts.get(name).copied().unwrap_or(0)
}

impl Ledger {
    pub(super) fn quotas(&self) -> &BTreeMap<Role, Quota> {
        &self.quotas
    }

    /// The sum of all guarantees.
    pub(super) fn guaranteed(&self) -> &Amounts {
        &self.guaranteed
    }

    /// How much of a resource a top-level role consumes.
    pub(super) fn consumed(&self, role: &str, name: &str) -> i64 {
        self.consumed.get(role).map_or(0, |consumed| amount(consumed, name))
    }

    /// The part of a top-level role's guarantee that it does not consume. `None` if it has no guarantee of the resource.
    pub(super) fn unmet(&self, role: &str, name: &str) -> Option<i64> {
        let guarantee = self.quotas.get(role)?.guarantees.get(name).filter(|milli| **milli > 0)?;
        Some(guarantee.saturating_sub(self.consumed(role, name)).max(0))
    }

    /// Whether a top-level role has less than its guarantee.
    pub(super) fn is_needy(&self, role: &str) -> bool {
        let mut names = self.quotas.get(role).into_iter().flat_map(|quota| quota.guarantees.keys());
        names.any(|name| self.unmet(role, name).is_some_and(|unmet| unmet > 0))
    }

    /// What is free beyond the headroom. Negative if too little is free for the guarantees. `None` if the resource needs
    /// no headroom.
    pub(super) fn surplus(&self, name: &str) -> Option<i64> {
        Some(amount(&self.free, name).saturating_sub(*self.headroom.get(name)?))
    }

    /// How much more of a resource a top-level role may get, and why not more. `None` if there is no bound.
    pub(super) fn allowance(&self, role: &str, name: &str) -> Option<(i64, Rule)> {
        let by_limit = self.quotas.get(role).and_then(|quota| quota.limits.get(name)).map(|limit| {
            let room = limit.saturating_sub(self.consumed(role, name)).max(0);
            if self.is_incomplete { (0, Rule::Recovery) } else { (room, Rule::Limit) }
        });
        let with_own = |surplus: i64| surplus.max(0).saturating_add(self.unmet(role, name).unwrap_or(0));
        let by_headroom = self.surplus(name).map(|surplus| (with_own(surplus), Rule::Headroom));
        by_limit.into_iter().chain(by_headroom).min_by_key(|(milli, _)| *milli)
    }

    pub(super) fn set_quota(&mut self, role: &Role, quota: Option<Quota>) {
        self.count_guarantees(role, -1);
        match quota {
            Some(quota) => self.quotas.insert(role.clone(), quota),
            None => self.quotas.remove(role),
        };
        self.count_guarantees(role, 1);
        if self.guaranteed.is_empty() {
            (self.free_by_agent, self.free) = Default::default();
        }
    }

    fn count_guarantees(&mut self, role: &Role, sign: i64) {
        for (name, milli) in self.quotas.get(role).into_iter().flat_map(|quota| &quota.guarantees) {
            let unmet = self.unmet(role.as_str(), name).unwrap_or(0);
            add(&mut self.headroom, name, unmet * sign);
            add(&mut self.guaranteed, name, milli * sign);
        }
    }

    /// Adds to what a role and the roles above it consume, or subtracts from it.
    pub(super) fn consume(&mut self, role: &Role, name: &str, milli: i64) {
        let top = roles::top_level(role.as_str());
        let before = self.unmet(top, name);
        let consumed = match self.consumed.get_mut(top) {
            Some(consumed) => consumed,
            None => self.consumed.entry(Role::new(top)).or_default(),
        };
        add(consumed, name, milli);
        if consumed.is_empty() {
            self.consumed.remove(top);
        }
        if let Some((before, after)) = before.zip(self.unmet(top, name)) {
            add(&mut self.headroom, name, after - before);
        }
    }

    /// Notes the free resources of an agent. `None` if it is inactive or gone: it then helps no guarantee.
    pub(super) fn set_free(&mut self, id: &AgentId, free: Option<&Resources>) {
        if self.guaranteed.is_empty() {
            return;
        }
        let old = match free {
            Some(free) => self.free_by_agent.insert(id.clone(), free.clone()),
            None => self.free_by_agent.remove(id),
        };
        for (resources, sign) in [(old.as_ref(), -1), (free, 1)] {
            for (name, milli) in resources.into_iter().flat_map(Resources::open_scalars) {
                add(&mut self.free, name, milli * sign);
            }
        }
    }
}
