//! The tree of roles, with the frameworks as its leaves. At each node, the children compete for resources. The
//! frameworks of a role together compete with its sub-roles as one child.

use std::collections::BTreeMap;

use mesita_api::resources::Amounts;
use mesita_base::id::{FrameworkId, Role};

use super::sorter::{Sorter, add};

/// A child of a node: a role, or `None` for the node's own frameworks.
type Child = Option<Role>;

/// Roles and their frameworks, ordered by share.
#[derive(Clone, Debug, Default)]
pub(super) struct RoleTree {
    /// The children of each role. `None` is the root.
    nodes: BTreeMap<Option<Role>, Sorter<Child>>,
    frameworks: BTreeMap<Role, Sorter<FrameworkId>>,
    /// Sums of the scalar resources of all agents.
    totals: Amounts,
    /// The totals have changed since [`RoleTree::reorder`].
    is_stale: bool,
}

fn parent_of(role: &Role) -> Option<Role> {
    role.as_str().rsplit_once('/').map(|(parent, _)| Role::new(parent))
}

/// The nodes from a role up to the root, each with its child on that path.
fn path_from(role: &Role) -> impl Iterator<Item = (Option<Role>, Child)> {
    let up = |(node, _): &(Option<Role>, Child)| node.as_ref().map(|role| (parent_of(role), node.clone()));
    std::iter::successors(Some((Some(role.clone()), None)), up)
}

/// Changes a sorter, which exists only while it has clients. Returns whether one of them is active.
fn change<N: Ord + Clone, K: Ord + Clone>(
    sorters: &mut BTreeMap<N, Sorter<K>>,
    node: &N,
    change: impl FnOnce(&mut Sorter<K>),
) -> bool {
    let sorter = sorters.entry(node.clone()).or_default();
    change(sorter);
    let has_active = sorter.has_active();
    if sorter.is_empty() {
        sorters.remove(node);
    }
    has_active
}

impl RoleTree {
    /// Notes whether a framework wants offers in a role.
    pub(super) fn set_active(&mut self, role: &Role, id: &FrameworkId, is_active: bool) {
        let totals = &self.totals;
        let mut has_active =
            change(&mut self.frameworks, role, |sorter| sorter.set_active(id, is_active, totals));
        for (node, child) in path_from(role) {
            has_active =
                change(&mut self.nodes, &node, |sorter| sorter.set_active(&child, has_active, totals));
        }
    }

    /// Whether a framework in this role, or below it, wants offers.
    pub(super) fn is_active(&self, role: &Role) -> bool {
        self.nodes.get(&Some(role.clone())).is_some_and(Sorter::has_active)
    }

    /// Adds resources to the shares of a framework and of its role, or removes them; `sign` is 1 or −1.
    pub(super) fn charge(&mut self, role: &Role, id: &FrameworkId, sums: &BTreeMap<&str, i64>, sign: i64) {
        let totals = &self.totals;
        change(&mut self.frameworks, role, |sorter| sorter.charge(id, sums, sign, totals));
        for (node, child) in path_from(role) {
            change(&mut self.nodes, &node, |sorter| sorter.charge(&child, sums, sign, totals));
        }
    }

    pub(super) fn set_weight(&mut self, role: &Role, weight: Option<f64>) {
        let child = Some(role.clone());
        change(&mut self.nodes, &parent_of(role), |sorter| sorter.set_weight(&child, weight, &self.totals));
    }

    /// Notes whether a top-level role has less than its guarantee.
    pub(super) fn set_below_guarantee(&mut self, role: &Role, is_below_guarantee: bool) {
        change(&mut self.nodes, &None, |sorter| {
            sorter.set_below_guarantee(&Some(role.clone()), is_below_guarantee, &self.totals)
        });
    }

    /// The dominant share of a role among its siblings, divided by its weight.
    pub(super) fn share(&self, role: &Role) -> f64 {
        let siblings = self.nodes.get(&parent_of(role));
        siblings.map_or(0.0, |sorter| sorter.share_of(&Some(role.clone()), &self.totals))
    }

    /// Adds the resources of an agent to the totals, or removes them.
    pub(super) fn change_totals(&mut self, sums: &BTreeMap<&str, i64>, sign: i64) {
        sums.iter().for_each(|(name, milli)| add(&mut self.totals, name, milli.saturating_mul(sign)));
        self.is_stale = true;
    }

    /// Sorts everything again if the totals have changed.
    pub(super) fn reorder(&mut self) {
        if std::mem::take(&mut self.is_stale) {
            self.nodes.values_mut().for_each(|sorter| sorter.reorder(&self.totals));
            self.frameworks.values_mut().for_each(|sorter| sorter.reorder(&self.totals));
        }
    }

    /// The frameworks that want offers, with their roles, smallest share first. With `only_below_guarantee`, those whose top-level
    /// roles have less than their guarantees. The walk costs only as much as the caller reads.
    pub(super) fn in_order(&self, only_below_guarantee: bool) -> impl Iterator<Item = (&Role, &FrameworkId)> {
        let children = |node: &Option<Role>, only_below_guarantee| {
            self.nodes.get_key_value(node).map(|(node, sorter)| (node, sorter.names(only_below_guarantee)))
        };
        let mut stack: Vec<_> = children(&None, only_below_guarantee).into_iter().collect();
        let roles = std::iter::from_fn(move || {
            loop {
                let (node, remaining) = stack.last_mut()?;
                let node: &Option<Role> = node;
                match remaining.next() {
                    Some(None) => return node.as_ref(),
                    Some(child) => stack.extend(children(child, false)),
                    None => drop(stack.pop()),
                }
            }
        });
        roles.flat_map(|role| {
            self.frameworks
                .get(role)
                .into_iter()
                .flat_map(|sorter| sorter.names(false))
                .map(move |id| (role, id))
        })
    }
}
