//! Removes the old service last when a release moves its routes, or its role in `forward_auth`, to another service, as
//! in a rename.
//!
//! 1. [`ReleaseDraft::postpone_removals`] keeps the old service and gives it the [`REMOVED_BY_RELEASE`] label. The
//!    ingress then sends it requests only while the new service has no ready instance.
//! 2. When the release would otherwise succeed, [`ReleaseProgress::after_removals`] removes the old service, and the
//!    result is delayed until that service has stopped.
//!
//! After a failure, the old service is an ordinary orphan that keeps serving, and a rollback just removes the label.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mesita_api::marathon::MarathonError;
use mesita_api::projects::{Goal, Verdict};
use mesita_api::task_labels::CONTAINER_NAME;
use mesita_definitions::routes::REMOVED_BY_RELEASE;
use mesita_definitions::{AppSpec, Behavior, contested_data, contested_data_or_address};

use super::auth_services::authenticates;
use super::containers::{name_of, service_id};
use super::planning::ReleaseDraft;
use super::ports::common_ports;
use super::progress::{OpenRelease, ReleaseProgress};
use super::removal::propose_removal;
use super::routes::routes_of;
use crate::operations::{loads_for_volumes, machine_loads};
use crate::{AppsView, Context, ReleasesView};

/// Time for which the old service runs beside a healthy successor. Meanwhile every ingress learns of the successor, and the old
/// service answers its last requests.
const OVERLAP: Duration = Duration::from_secs(1);

/// What keeps a new service from running beside an old one, as the end of the sentence "both use …".
fn contested(old: &AppSpec, new: &AppSpec) -> Option<String> {
    if let Some(port) = common_ports(old, new).first() {
        return Some(format!("port {port}"));
    }
    let name = new.definition.labels.get(CONTAINER_NAME);
    if let Some(name) = name.filter(|name| old.definition.labels.get(CONTAINER_NAME) == Some(name)) {
        return Some(format!("the container name {name}"));
    }
    contested_data_or_address(old, new).map(str::to_owned)
}

impl ReleaseDraft<'_> {
    /// Keeps the removed services until the others are healthy, if one of them hands a route over. Returns the ids of those that
    /// stay. All stay that can, because the one with the route may need them.
    pub(super) fn postpone_removals(&mut self, number: u64) -> BTreeSet<String> {
        if !matches!(self.order.goal, Goal::Healthy | Goal::Settled) {
            return BTreeSet::new();
        }
        let mut postponed: Vec<Arc<AppSpec>> = Vec::new();
        let services = self.started_services();
        let removed = self.order.removed.iter().filter_map(|id| self.before.get(id));
        let running = removed.filter(|old| self.view.live_instances(old.id()).next().is_some());
        let mut hands_over = false;
        for old in running {
            // The replicas of a service that stays have no successors.
            if services.iter().any(|new| service_id(new) == service_id(old)) {
                continue;
            }
            let routes = routes_of(old);
            // The running instances of a protected service need their auth service until they are replaced.
            let is_protected_by_old = |new: &AppSpec| {
                let mut live = self.view.statuses(new.id()).filter(|status| !status.is_over);
                live.any(|status| status.app.is_some_and(|running| authenticates(old, running)))
            };
            let successor =
                services.iter().find(|new| !routes_of(new).is_disjoint(&routes) || is_protected_by_old(new));
            match (self.obstacle(old, &services), successor) {
                (None, _) => {
                    hands_over |= successor.is_some();
                    postponed.push(Arc::clone(old));
                }
                (Some(obstacle), Some(successor)) => self.warnings.push(format!(
                    "{} will stop before {} starts, so requests will fail in between: {obstacle}",
                    name_of(old),
                    name_of(successor)
                )),
                // It ends first, and hands no route over whose requests could fail.
                (Some(_), None) => {}
            }
        }
        if !hands_over {
            return BTreeSet::new();
        }
        for old in &postponed {
            self.relabel(old, REMOVED_BY_RELEASE, Some(number.to_string()));
        }
        postponed.iter().map(|old| old.id().to_owned()).collect()
    }

    /// Rejects a rename that would stop a service for a larger successor, which has no room on the node with its data.
    pub(super) fn check_room_of_successors(&self) -> Result<(), MarathonError> {
        if self.behavior != Behavior::Deploy || !self.view.nodes().have_names() {
            return Ok(());
        }
        let mut services = self.started_services();
        services.retain(|new| new.instances() > 0 && self.before.get(new.id()).is_none());
        for old in self.order.removed.iter().filter_map(|id| self.before.get(id)) {
            let takes_over = |new: &&Arc<AppSpec>| {
                contested_data(old, new).is_some() && !new.resources.without(&old.resources).is_empty()
            };
            let Some(new) = services.iter().find(takes_over) else { continue };
            let loads = loads_for_volumes(self.view);
            for instance in self.view.live_instances(old.id()) {
                let load = loads.get(&instance.agent_id).map(|load| load.with(old, -1).with(new, 1));
                let Some(resource) = load.and_then(|load| load.lacks()) else { continue };
                return Err(MarathonError::BadRequest(format!(
                    "{} would stop for {}, which reserves more and could not start, because {} does not have \
                     enough free {resource}; deploy the rename first, and then raise the reservation",
                    name_of(old),
                    name_of(new),
                    self.view.nodes().name_of(&instance.agent_id, &instance.host)
                )));
            }
        }
        Ok(())
    }

    /// Why a removed service must end before these services start.
    fn obstacle(&self, old: &AppSpec, services: &[Arc<AppSpec>]) -> Option<String> {
        for new in services.iter().filter(|new| new.instances() > 0) {
            let runs_beside = self.view.statuses(new.id()).any(|status| {
                !status.is_over && status.app.is_some_and(|running| contested(old, running).is_some())
            });
            if !runs_beside && let Some(thing) = contested(old, new) {
                return Some(format!("{} and {} both use {thing}", name_of(old), name_of(new)));
            }
        }
        let mut missing: Vec<&AppSpec> = Vec::new();
        for app in services {
            let count = app.instances().saturating_sub(self.view.live_instances(app.id()).count());
            missing.extend(std::iter::repeat_n(app.as_ref(), count));
        }
        // If the new instances exceed the quota anyway, the old service must keep serving.
        if self.view.lacks_quota(&missing) && !self.view.lacks_quota_without(&missing, &self.order.removed) {
            return Some("the quota is too low for both".to_owned());
        }
        if self.has_room_for(&missing) { None } else { Some("no node has room for both".to_owned()) }
    }

    /// Whether one more instance of each of these definitions fits while all present ones run.
    fn has_room_for(&self, missing: &[&AppSpec]) -> bool {
        let mut loads = machine_loads(self.view);
        loads.retain(|id, _| self.view.nodes().get(id).is_some_and(crate::KnownAgent::takes_tasks));
        // Without a machine, the end of the old service would not help.
        if loads.is_empty() {
            return true;
        }
        for app in missing {
            let Some(load) = loads.values_mut().find(|load| load.with(app, 1).lacks().is_none()) else {
                return false;
            };
            *load = load.with(app, 1);
        }
        true
    }
}

/// Whether a release has yet to remove this service.
pub(super) fn awaits_removal(view: &dyn AppsView, id: &str, release: &OpenRelease) -> bool {
    let number = view.app(id).and_then(|app| app.definition.labels.get(REMOVED_BY_RELEASE));
    number.is_some_and(|number| number.parse() == Ok(release.number))
}

impl ReleaseProgress {
    /// Holds the success of a release back until it has removed the services that it has kept so far.
    pub(super) fn after_removals(
        &mut self,
        view: &dyn ReleasesView,
        context: &mut Context,
        release: &OpenRelease,
        verdict: Option<Verdict>,
    ) -> Option<Verdict> {
        let now = context.now;
        let waiting = release.order.removed.iter().filter(|id| awaits_removal(view, id, release));
        let removed: Vec<String> = waiting.cloned().collect();
        if removed.is_empty() || verdict != Some(Verdict::Succeeded) {
            self.overlap_since = None;
            return verdict;
        }
        let since = *self.overlap_since.get_or_insert(now.mono);
        if now.mono.since(since) >= OVERLAP {
            self.overlap_since = None;
            propose_removal(view, context, removed);
        }
        None
    }
}
