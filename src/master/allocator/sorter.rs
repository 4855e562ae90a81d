//! Orders clients (roles or frameworks) by their dominant share. A change of one client costs the logarithm of the
//! number of clients; only a change of the cluster's total resources reorders all.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::resources::Amounts;

/// The sort key of a client: share over weight (as bits of a float, which sort correctly because it is never
/// negative), number of allocations, name.
type Place<K> = (u64, u64, K);

#[derive(Clone, Debug, Default, PartialEq)]
struct Client {
    allocated: Amounts,
    allocations: u64,
    weight: Option<f64>,
    /// It wants offers.
    is_active: bool,
    /// It has less than its guarantee.
    is_below_guarantee: bool,
    /// The first two parts of its [`Place`], while it is active.
    rank: Option<(u64, u64)>,
}

/// Clients ordered by share. It keeps a client only while that has resources or a weight, lacks its guarantee, or is active.
#[derive(Clone, Debug)]
pub(super) struct Sorter<K> {
    clients: BTreeMap<K, Client>,
    active: BTreeSet<Place<K>>,
    /// The active clients that have less than their guarantees.
    below_guarantee: BTreeSet<Place<K>>,
}

impl<K> Default for Sorter<K> {
    fn default() -> Self {
        Self { clients: BTreeMap::new(), active: BTreeSet::new(), below_guarantee: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> Sorter<K> {
    /// Whether there is no client.
    pub(super) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// Whether a client wants offers.
    pub(super) fn has_active(&self) -> bool {
        !self.active.is_empty()
    }

    /// Adds `sums` to the resources of a client, or subtracts them; `sign` is 1 or −1.
    pub(super) fn charge(&mut self, name: &K, sums: &BTreeMap<&str, i64>, sign: i64, totals: &Amounts) {
        self.change(name, totals, |client| {
            for (resource, milli) in sums {
                add(&mut client.allocated, resource, milli.saturating_mul(sign));
            }
            let allocations = client.allocations.saturating_add_signed(sign);
            client.allocations = if client.allocated.is_empty() { 0 } else { allocations };
        });
    }

    /// Sets a client's weight. `None` is the weight one.
    pub(super) fn set_weight(&mut self, name: &K, weight: Option<f64>, totals: &Amounts) {
        self.change(name, totals, |client| client.weight = weight);
    }

    pub(super) fn set_active(&mut self, name: &K, is_active: bool, totals: &Amounts) {
        self.change(name, totals, |client| client.is_active = is_active);
    }

    pub(super) fn set_below_guarantee(&mut self, name: &K, is_below_guarantee: bool, totals: &Amounts) {
        self.change(name, totals, |client| client.is_below_guarantee = is_below_guarantee);
    }

    /// Sorts the clients again after a change of the totals.
    pub(super) fn reorder(&mut self, totals: &Amounts) {
        for name in self.names(false).cloned().collect::<Vec<K>>() {
            self.change(&name, totals, |_| {});
        }
    }

    /// The active clients, smallest share first.
    pub(super) fn names(&self, only_below_guarantee: bool) -> impl Iterator<Item = &K> {
        if only_below_guarantee { &self.below_guarantee } else { &self.active }
            .iter()
            .map(|(_, _, name)| name)
    }

    /// The dominant share of a client, divided by its weight. Zero for unknown clients.
    pub(super) fn share_of(&self, name: &K, totals: &Amounts) -> f64 {
        self.clients.get(name).map_or(0.0, |client| share(client, totals))
    }

    fn change(&mut self, name: &K, totals: &Amounts, change: impl FnOnce(&mut Client)) {
        let client = self.clients.entry(name.clone()).or_default();
        if let Some((share, allocations)) = client.rank.take() {
            let old = (share, allocations, name.clone());
            self.active.remove(&old);
            if client.is_below_guarantee {
                self.below_guarantee.remove(&old);
            }
        }
        change(client);
        if client.is_active {
            let place = (share(client, totals).to_bits(), client.allocations, name.clone());
            client.rank = Some((place.0, place.1));
            self.below_guarantee.extend(client.is_below_guarantee.then(|| place.clone()));
            self.active.insert(place);
        } else if *client == Client::default() {
            self.clients.remove(name);
        }
    }
}

/// Adds to an amount, or subtracts from it. An amount of zero has no entry.
pub(super) fn add(amounts: &mut Amounts, name: &str, milli: i64) {
    let Some(own) = amounts.get_mut(name) else {
        amounts.extend((milli != 0).then(|| (name.to_owned(), milli)));
        return;
    };
    *own = own.saturating_add(milli);
    if *own == 0 {
        amounts.remove(name);
    }
}

/// A client's dominant share: its largest part of any resource, divided by its weight.
#[expect(clippy::cast_precision_loss, reason = "a share is an approximation")]
fn share(client: &Client, totals: &Amounts) -> f64 {
    let parts = client.allocated.iter().filter_map(|(resource, own)| {
        let total = totals.get(resource).copied().filter(|total| *total > 0)?;
        Some(*own as f64 / total as f64)
    });
    parts.fold(0.0, f64::max) / client.weight.unwrap_or(1.0)
}
