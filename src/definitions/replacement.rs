//! Decides how the instances of one definition replace the instances of another: in which order, why, and how many must
//! remain healthy.
//!
//! This is the only place that makes this decision. The service framework follows it, the release plan announces it,
//! and `mesita plan` calls this module directly for Marathon files, which have no dry run.
//!
//! Marathon starts the new instance first. mesita does the same unless the two cannot run side by side because they use
//! the same data, address or port. An `upgradeStrategy` other than Marathon's default is followed as written.
//! Insufficient resources or quota are not such a conflict: a Marathon app, or a service with `order: start-first`,
//! waits for capacity.

use std::collections::BTreeMap;

use mesita_api::deploy_policy::UpdateOrder;
#[cfg(planted)]
use mesita_base::planted::{self, Bug};
use mesita_messages::release_plan::{DirectAddress, Order, PortConflict, Replacement, StopCause};

use crate::{
    AppSpec, Behavior, NetworkMode, colliding_ports, commonly_used_data, contested_data, shared_address,
    shared_data,
};

/// What the cluster adds to the two definitions.
#[derive(Clone, Copy, Debug)]
pub struct Surroundings {
    /// Why other containers may know the address of the old container.
    pub direct_address: Option<DirectAddress>,
    /// Why two instances on one node cannot both have the fixed ports. `None` if the proxy shares them.
    pub port_conflict: Option<PortConflict>,
    /// Whether the new task starts the old container again.
    pub reuses_container: bool,
}

/// The numbers of instances during an update.
#[derive(Clone, Copy, Debug)]
pub struct UpgradeLimits {
    /// Instances that must stay healthy.
    pub min_healthy: usize,
    /// Instances that may run, old and new ones together.
    pub max_running: usize,
}

impl Surroundings {
    /// For a cluster about which nothing is known.
    #[must_use]
    pub fn unknown(new: &AppSpec) -> Self {
        let port_conflict = (!new.asks_for_overlap()).then_some(PortConflict::OnSameNode);
        Self { direct_address: None, port_conflict, reuses_container: false }
    }
}

/// A host port that the instances of both definitions use.
#[must_use]
pub fn contested_port(old: &AppSpec, new: &AppSpec) -> Option<u32> {
    Some(colliding_ports(new.fixed_ports(), old.fixed_ports()).next()?.number)
}

/// How instances of `new` replace instances of `old`.
#[must_use]
pub fn replacement(old: &AppSpec, new: &AppSpec, surroundings: Surroundings) -> Replacement {
    let order = order(old, new, surroundings);
    let waits_for_room = !new.is_service() || requested_order(new) == Some(UpdateOrder::StartFirst);
    let running = old.instances().min(new.instances());
    let mut min_healthy =
        upgrade_limits(new, matches!(order, Order::StopFirst(_)), 0).min_healthy.min(running);
    if new.avoids_conflicts() && (order != Order::StartFirst || !waits_for_room) {
        min_healthy = min_healthy.min(running.saturating_sub(1));
    }
    // All old instances on a node stop before the first new one gets what they share.
    if new.avoids_conflicts() && needed_from_all(old, new, surroundings).is_some() {
        min_healthy = 0;
    }
    Replacement { order, waits_for_room, min_healthy }
}

/// An instance that an update replaces.
#[derive(Clone, Copy, Debug)]
pub struct OldInstance<'a> {
    /// The version of its definition.
    pub version_ns: i64,
    /// `None` if the definition is unreadable. It is then assumed to use the same data as the new one.
    pub app: Option<&'a AppSpec>,
    /// Whether the instance was already asked to stop.
    pub is_stopping: bool,
}

/// How instances of `new` replace old instances, which may have several definitions. The one that interrupts the most decides.
/// Returns `None` if there are no old instances.
pub fn replacement_of_all<'a>(
    old: impl Iterator<Item = OldInstance<'a>>,
    new: &'a AppSpec,
    surroundings: impl Fn(&AppSpec) -> Surroundings,
) -> Option<Replacement> {
    let mut running = BTreeMap::new();
    let mut stopping = BTreeMap::new();
    for instance in old {
        let versions = if instance.is_stopping { &mut stopping } else { &mut running };
        versions.insert(instance.version_ns, instance.app.unwrap_or(new));
    }
    // An instance that is already stopping must not make the others stop earlier.
    let deciding = if running.is_empty() { stopping } else { running };
    let plans = deciding.into_values().map(|old| replacement(old, new, surroundings(old)));
    plans.max_by(|one, other| one.order.cmp(&other.order))
}

/// What a new instance can use on a node only when no old instance is running there.
#[must_use]
pub fn needed_from_all<'a>(old: &AppSpec, new: &'a AppSpec, surroundings: Surroundings) -> Option<&'a str> {
    let data = commonly_used_data(old, new).filter(|_| !new.overlaps_on_data());
    // If the new instance fits in the place of an old one, the instances are replaced one at a time instead.
    let needs_address = surroundings.direct_address.is_some() && !new.fits_in_place_of(old);
    data.or_else(|| contested_address(old, new)).or_else(|| needs_address.then_some("the service's address"))
}

/// An address at which the instances of both definitions would listen.
fn contested_address<'a>(old: &AppSpec, new: &'a AppSpec) -> Option<&'a str> {
    // With `start-first`, the user states that the program can share its ports.
    let on_host = binds_undeclared_host_ports(old) && binds_undeclared_host_ports(new) && !new.starts_first();
    shared_address(old, new).or_else(|| on_host.then_some("of the host"))
}

/// Whether an app is a Compose service on the host network, whose definition does not say which ports it binds.
fn binds_undeclared_host_ports(app: &AppSpec) -> bool {
    app.is_service()
        && app.definition.container.is_some()
        && app.network == NetworkMode::Host
        && app.ports.is_empty()
}

fn requested_order(app: &AppSpec) -> Option<UpdateOrder> {
    app.update_policy()?.order
}

fn order(old: &AppSpec, new: &AppSpec, surroundings: Surroundings) -> Order {
    if new.behavior() == Some(Behavior::Compose) {
        return Order::StopFirst(StopCause::Compose);
    }
    if let Some(replica) = &new.replica {
        return Order::StopFirst(StopCause::Replica { has_primary: replica.has_primary });
    }
    let conflicts = if new.avoids_conflicts() { conflicts(old, new, surroundings) } else { Vec::new() };
    let by_strategy = new.update_policy().is_none() && strategy_limits(new).min_healthy < new.instances();
    let settings = [
        (requested_order(new) == Some(UpdateOrder::StopFirst), StopCause::Order),
        (surroundings.reuses_container, StopCause::SameContainer),
        (new.has_persistent_volumes(), StopCause::PersistentVolumes),
        (by_strategy, StopCause::Strategy),
    ];
    let setting = settings.into_iter().find_map(|(applies, cause)| applies.then_some(cause));
    let is_certain = setting.is_some() || conflicts.iter().any(|(_, is_certain)| *is_certain);
    // Name the cause that is the hardest to remove. A port that may be free on another node explains no certain stop.
    let mut causes = conflicts.into_iter().map(|(cause, _)| cause);
    let conflict =
        causes.find(|cause| !is_certain || !matches!(cause, StopCause::Port(_, PortConflict::OnSameNode)));
    let cause = match (conflict, setting) {
        (Some(data @ StopCause::Data(_)), _) => Some(data),
        (_, Some(StopCause::Order)) => Some(StopCause::Order),
        (conflict, setting) => conflict.or(setting),
    };
    match cause {
        Some(cause) if is_certain => Order::StopFirst(cause),
        Some(cause) => Order::StopFirstIfNeeded(cause),
        None => Order::StartFirst,
    }
}

/// What keeps the two instances from running on one node, and for each conflict whether the old one can stop immediately.
fn conflicts(old: &AppSpec, new: &AppSpec, surroundings: Surroundings) -> Vec<(StopCause, bool)> {
    // Otherwise the old instance keeps running until an offer shows that its replacement can start.
    let will_fit = new.has_exclusive_volume() || new.fits_in_place_of(old);
    // Each instance returns to its own volumes, even with `start-first`.
    let own_volume = shared_data(old, new).filter(|_| new.own_volumes_of_instance(1).next().is_some());
    let data = contested_data(old, new)
        .map(|data| (data, will_fit))
        .or_else(|| own_volume.map(|data| (data, false)));
    let port = contested_port(old, new).zip(surroundings.port_conflict);
    let conflicts = [
        data.map(|(data, is_certain)| (StopCause::Data(data.to_owned()), is_certain)),
        contested_address(old, new).map(|address| (StopCause::Address(address.to_owned()), will_fit)),
        port.map(|(number, conflict)| (StopCause::Port(number, conflict), false)),
        surroundings.direct_address.map(|cause| (StopCause::KnownAddress(cause), will_fit)),
    ];
    conflicts.into_iter().flatten().collect()
}

impl AppSpec {
    /// Whether mesita stops an old instance that is in the way of its replacement.
    #[must_use]
    pub fn avoids_conflicts(&self) -> bool {
        #[cfg(planted)]
        if planted::has(Bug::ShareData) {
            return false;
        }
        self.has_default_strategy()
    }
}

/// The limits of an update to `new`. `pausing` is the number of new instances that are waiting for the update's `delay`.
#[must_use]
pub fn upgrade_limits(new: &AppSpec, stops_first: bool, pausing: usize) -> UpgradeLimits {
    let instances = new.instances();
    let in_place =
        |down: usize| UpgradeLimits { min_healthy: instances.saturating_sub(down), max_running: instances };
    if new.behavior() == Some(Behavior::Compose) {
        return in_place(instances);
    }
    if let Some(policy) = new.update_policy() {
        let slots = match usize::try_from(policy.parallelism) {
            Ok(0) | Err(_) => instances,
            Ok(slots) => slots.min(instances),
        };
        let free = slots.saturating_sub(pausing);
        let side_by_side = UpgradeLimits { min_healthy: instances, max_running: instances + free };
        return if stops_first { in_place(free) } else { side_by_side };
    }
    let by_strategy = strategy_limits(new);
    let strategy_stops_first = by_strategy.min_healthy < instances;
    if new.has_persistent_volumes() {
        // A new instance starts where an old one has stopped, so at least one must stop first (Marathon's rule).
        in_place(instances.saturating_sub(by_strategy.min_healthy).max(1))
    } else if stops_first && (!strategy_stops_first || new.has_exclusive_volume() || new.replica.is_some()) {
        in_place(1)
    } else {
        by_strategy
    }
}

/// The limits that `upgradeStrategy` sets. If they leave no room for a change, Marathon allows one more instance.
fn strategy_limits(app: &AppSpec) -> UpgradeLimits {
    let strategy = app.definition.upgrade_strategy;
    let min_healthy = part(app, strategy.minimum_health_capacity, f64::ceil);
    #[cfg(planted)]
    let min_healthy = if planted::has(Bug::UpgradeAtOnce) { 0 } else { min_healthy };
    let over = part(app, 1.0 + strategy.maximum_over_capacity, f64::floor);
    UpgradeLimits {
        min_healthy,
        max_running: if over == min_healthy { over.saturating_add(1) } else { over },
    }
}

/// The number of instances times a factor, rounded.
fn part(app: &AppSpec, factor: f64, round: fn(f64) -> f64) -> usize {
    let value = round(f64::from(app.definition.instances) * factor).clamp(0.0, f64::from(u32::MAX));
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "clamped just before")]
    let whole = value as u32;
    usize::try_from(whole).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn app(instances: u32, more: &[&Value]) -> AppSpec {
        let mut app = json!({ "id": "/shop/web", "cpus": 1, "instances": instances });
        for members in more {
            app.as_object_mut().expect("an object").extend(members.as_object().expect("an object").clone());
        }
        AppSpec::new(serde_json::from_value(app).expect("an app"))
    }

    fn service(update: &Value) -> Value {
        json!({ "labels": { "mesita/project": "shop", "mesita/deploy": json!({ "update": update }).to_string() } })
    }

    fn planned(old: &AppSpec, new: &AppSpec) -> (Order, bool, usize) {
        let Replacement { order, waits_for_room, min_healthy } =
            replacement(old, new, Surroundings::unknown(new));
        (order, waits_for_room, min_healthy)
    }

    #[test]
    fn only_a_service_without_an_order_stops_an_instance_for_lack_of_room() {
        let same = |app: AppSpec| planned(&app, &app);
        assert_eq!(same(app(3, &[])), (Order::StartFirst, true, 3));
        assert_eq!(
            same(app(3, &[&service(&json!({ "order": "start-first" }))])),
            (Order::StartFirst, true, 3)
        );
        assert_eq!(same(app(3, &[&service(&Value::Null)])), (Order::StartFirst, false, 2));
        let two_at_once = service(&json!({ "order": "stop-first", "parallelism": 2 }));
        assert_eq!(same(app(3, &[&two_at_once])), (Order::StopFirst(StopCause::Order), false, 1));
        let half = json!({ "upgradeStrategy": { "minimumHealthCapacity": 0.5, "maximumOverCapacity": 0 } });
        assert_eq!(same(app(4, &[&half])), (Order::StopFirst(StopCause::Strategy), true, 2));
    }

    #[test]
    fn no_more_instances_are_promised_than_run_before_and_after() {
        assert_eq!(planned(&app(1, &[]), &app(5, &[])).2, 1);
        assert_eq!(planned(&app(5, &[]), &app(2, &[])).2, 2);
    }

    #[test]
    fn a_larger_database_stops_only_once_its_replacement_is_known_to_fit() {
        let volumes = json!([{ "containerPath": "/data", "hostPath": "/srv/db", "mode": "RW" }]);
        let data = json!({ "container": { "type": "MESOS", "volumes": volumes } });
        let cause = || StopCause::Data("/srv/db".to_owned());
        let old = app(2, &[&data]);
        assert_eq!(planned(&old, &old), (Order::StopFirst(cause()), true, 0));
        assert_eq!(
            planned(&old, &app(2, &[&data, &json!({ "cpus": 2 })])).0,
            Order::StopFirstIfNeeded(cause())
        );
        let explicit =
            json!({ "upgradeStrategy": { "minimumHealthCapacity": 1, "maximumOverCapacity": 0.5 } });
        assert_eq!(planned(&old, &app(2, &[&data, &explicit])), (Order::StartFirst, true, 2));
    }

    #[test]
    fn a_fixed_port_costs_one_instance_at_a_time() {
        let web = app(3, &[&json!({ "requirePorts": true, "portDefinitions": [{ "port": 8000 }] })]);
        let cause = StopCause::Port(8000, PortConflict::OnSameNode);
        assert_eq!(planned(&web, &web), (Order::StopFirstIfNeeded(cause), true, 2));
    }
}
