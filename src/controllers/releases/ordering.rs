//! Orders the services in a release when a port, data or a role moves from one service to another.
//!
//! - A service that takes over a port automatically waits until the other service's old instance has stopped. If
//!   services are waiting for each other's ports, [`ReleaseProgress::free_swapped_ports`] stops their old instances
//!   first.
//! - Nothing prevents two services from mounting the same volume, so [`ReleaseDraft::order_steps`] puts the service
//!   that takes over the data in a later deployment step.
//! - A running service that switches to another auth service is updated in a later step than that one.
//! - Any other cycle would deadlock, so `order_steps` rejects it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mesita_api::marathon::MarathonError;
use mesita_definitions::{
    AppSpec, Behavior, contested_data_or_address, contested_port, ids, needed_apps, shared_data,
};
use mesita_state::{Action, project_group};

use super::auth_services::{authenticates, has_forward_auth, outage_warning};
use super::containers::name_of;
use super::planning::ReleaseDraft;
use super::progress::{OpenRelease, ReleaseProgress};
use crate::replicas::has_outdated_task;
use crate::{AppsView, Command, Context, InstanceView, ReleasesView};

/// Time for which services that wait for each other's ports may find free ones on other machines.
const PORT_SEARCH_TIME: Duration = Duration::from_secs(2);

/// A service cannot start its new instances before another one has done something. Both are named by their ids.
#[derive(Debug)]
struct Wait {
    service: String,
    other: String,
    cause: WaitCause,
}

#[derive(Debug, PartialEq, Eq)]
enum WaitCause {
    /// The other one must have started.
    Dependency,
    /// An old instance of the other one has this port.
    Port(u32),
    /// An old instance of the other one uses this volume, path or address.
    Data(String),
    /// The other one is its new auth service, and must be healthy.
    Authentication,
}

impl WaitCause {
    /// Whether only a later deployment step makes a service wait for this.
    fn needs_later_step(&self) -> bool {
        matches!(self, Self::Data(_) | Self::Authentication)
    }
}

/// The shortest cycle that begins with a wait.
fn cycle<'a>(first: &'a Wait, waits: &'a [Wait]) -> Option<Vec<&'a Wait>> {
    let mut seen = BTreeSet::from([&first.other]);
    let mut paths = std::collections::VecDeque::from([vec![first]]);
    while let Some(path) = paths.pop_front() {
        let end = &path.last()?.other;
        if *end == first.service {
            return Some(path);
        }
        for next in waits.iter().filter(|wait| wait.service == *end && seen.insert(&wait.other)) {
            paths.push_back([path.as_slice(), &[next]].concat());
        }
    }
    None
}

impl ReleaseDraft<'_> {
    /// Adds to the steps of a deployment what moving data needs. Docker Compose lets services share the data instead.
    pub(super) fn order_steps(&mut self, steps: Vec<Vec<Action>>) -> Result<Vec<Vec<Action>>, MarathonError> {
        let mut waits = self.waits();
        waits.retain(|wait| self.behavior == Behavior::Deploy || !wait.cause.needs_later_step());
        self.drop_circular_auth_waits(&mut waits);
        if waits.iter().all(|wait| wait.cause == WaitCause::Dependency) {
            return Ok(steps);
        }
        let is_port = |wait: &&Wait| matches!(wait.cause, WaitCause::Port(_));
        if let Some(cycle) = waits.iter().filter(|wait| !is_port(wait)).find_map(|wait| cycle(wait, &waits)) {
            let reasons: Vec<String> = cycle.iter().map(|wait| self.wait_in_words(wait)).collect();
            let giver = cycle.iter().find(|wait| wait.cause != WaitCause::Dependency);
            return Err(MarathonError::Exists(format!(
                "these changes would wait for each other forever: {}. Run `mesita stop {}` first, or \
                 deploy them one at a time",
                reasons.join("; "),
                giver.map_or("SERVICE", |wait| self.name(&wait.other))
            )));
        }
        for wait in waits.iter().filter(is_port).filter(|wait| cycle(wait, &waits).is_some()) {
            let warning = format!(
                "{}, so the old instance will stop before its replacement starts",
                self.wait_in_words(wait)
            );
            self.warnings.push(warning);
        }
        let needs_steps = waits.iter().any(|wait| wait.cause.needs_later_step());
        Ok(if needs_steps { in_order(steps, &waits) } else { steps })
    }

    /// A service cannot wait for an auth service that is waiting for it.
    fn drop_circular_auth_waits(&mut self, waits: &mut Vec<Wait>) {
        while let Some(position) = waits
            .iter()
            .position(|wait| wait.cause == WaitCause::Authentication && cycle(wait, waits).is_some())
        {
            let wait = waits.remove(position);
            let warning = outage_warning(self.name(&wait.service), self.name(&wait.other));
            self.warnings.push(warning);
        }
    }

    /// The apps that an earlier release has removed, and whose last instances have data that a service now gets.
    pub(super) fn ending_data_users(&self) -> Vec<String> {
        let services = self.changing_services();
        let group = project_group(self.project);
        let has_data = |status: InstanceView<'_>| {
            if status.is_over {
                return false;
            }
            status
                .app
                .is_some_and(|old| services.iter().any(|new| contested_data_or_address(old, new).is_some()))
        };
        let removed = self.view.apps_in(&group).filter(|id| {
            ids::parent(id) == Some(&group)
                && !self.state.apps().contains_key(*id)
                && self.apps.get(id).is_none()
        });
        removed.filter(|id| self.view.statuses(id).any(has_data)).map(str::to_owned).collect()
    }

    /// The services that have yet to replace or to start their instances, also for an earlier release.
    pub(super) fn changing_services(&self) -> Vec<Arc<AppSpec>> {
        let mut services = self.started_services();
        services.retain(|app| {
            let id = app.id();
            self.is_renewed(id) || self.view.unstarted(id).is_some() || has_outdated_task(self.view, id)
        });
        services
    }

    /// All waits among the services that the release changes.
    fn waits(&self) -> Vec<Wait> {
        let services = self.changing_services();
        let running = |id: &str| {
            let statuses = self.view.statuses(id).filter(|status| !status.is_over);
            let by_version: BTreeMap<i64, &AppSpec> =
                statuses.filter_map(|status| Some((status.instance.version_ns, status.app?))).collect();
            Vec::from_iter(by_version.into_values())
        };
        let running: BTreeMap<&str, Vec<&AppSpec>> =
            services.iter().map(|app| (app.id(), running(app.id()))).collect();
        let mut waits = Vec::new();
        for app in services.iter().filter(|app| app.instances() > 0) {
            let wait =
                |other: &str, cause| Wait { service: app.id().to_owned(), other: other.to_owned(), cause };
            let needed = needed_apps(app, &self.apps, self.state.groups().created());
            waits.extend(
                needed.filter(|id| running.contains_key(id)).map(|id| wait(id, WaitCause::Dependency)),
            );
            let own = &running[app.id()];
            let may_switch_auth = !own.is_empty() && has_forward_auth(app);
            for other in services.iter().filter(|other| other.id() != app.id()) {
                if may_switch_auth
                    && authenticates(other, app)
                    && !own.iter().any(|old| authenticates(other, old))
                {
                    waits.push(wait(other.id(), WaitCause::Authentication));
                }
                let old = &running[other.id()];
                let port = old.iter().find_map(|old| contested_port(old, app));
                // If the new definition of the other service keeps the port, a wait would not help.
                if let Some(port) = port
                    && contested_port(other, app).is_none()
                {
                    waits.push(wait(other.id(), WaitCause::Port(port)));
                }
                // Services may share data on purpose, before the release or after it.
                let moves = |old: &&&AppSpec| own.iter().all(|own| shared_data(old, own).is_none());
                let data = old.iter().filter(moves).find_map(|old| contested_data_or_address(old, app));
                if let Some(data) = data
                    && contested_data_or_address(other, app).is_none()
                {
                    waits.push(wait(other.id(), WaitCause::Data(data.to_owned())));
                }
            }
        }
        waits
    }

    fn name<'a>(&'a self, id: &'a str) -> &'a str {
        self.apps.get(id).map_or(id, |app| name_of(app))
    }

    fn wait_in_words(&self, wait: &Wait) -> String {
        let service = self.name(&wait.service);
        let other = self.name(&wait.other);
        match &wait.cause {
            WaitCause::Dependency => format!("{service} depends on {other}"),
            WaitCause::Authentication => format!("{service} uses {other} for forward_auth"),
            WaitCause::Port(port) => format!("{service} needs port {port}, which {other} is using"),
            WaitCause::Data(data) => format!("{service} needs {data}, which {other} is using"),
        }
    }
}

/// Moves each service to the step of those that it waits for, or to the next one if the cause needs that. No cycle of the
/// waits may contain such a cause.
fn in_order(steps: Vec<Vec<Action>>, waits: &[Wait]) -> Vec<Vec<Action>> {
    let last = steps.len().saturating_sub(1);
    let mut actions = BTreeMap::new();
    for (step, list) in steps.into_iter().enumerate() {
        actions.extend(list.into_iter().map(|action| (action.app_id.clone(), (step, action))));
    }
    // A service that still waits for the deployment that this one replaces must go on waiting.
    for id in waits.iter().flat_map(|wait| [&wait.service, &wait.other]) {
        let action = Action { kind: "ScaleApplication".to_owned(), app_id: id.clone() };
        actions.entry(id.clone()).or_insert((last, action));
    }
    let mut has_moved = true;
    while has_moved {
        has_moved = false;
        for wait in waits {
            let earliest = actions[&wait.other].0 + usize::from(wait.cause.needs_later_step());
            if let Some((step, _)) = actions.get_mut(&wait.service).filter(|(step, _)| *step < earliest) {
                *step = earliest;
                has_moved = true;
            }
        }
    }
    let mut steps: BTreeMap<usize, Vec<Action>> = BTreeMap::new();
    for (step, action) in actions.into_values() {
        steps.entry(step).or_default().push(action);
    }
    steps.into_values().collect()
}

/// The instances of earlier configurations of one service that have a port which another one needs now.
fn port_holders<'a>(
    view: &'a dyn AppsView,
    other: &str,
    app: &'a AppSpec,
) -> impl Iterator<Item = InstanceView<'a>> + use<'a> {
    let config_ns = view.config_ns(other);
    view.statuses(other).filter(move |status| {
        Some(status.instance.version_ns) < config_ns
            && !status.is_over
            && status.app.is_some_and(|old| contested_port(old, app).is_some())
    })
}

/// The waits for ports among those services of a release that lack instances, and neither start nor end one.
fn port_waits(view: &dyn ReleasesView, release: &OpenRelease) -> Vec<Wait> {
    let is_stalled = |app: &&AppSpec| {
        let id = app.id();
        let config_ns = view.config_ns(app.id());
        let is_busy = |status: InstanceView<'_>| {
            let is_new = Some(status.instance.version_ns) >= config_ns;
            status.killing || (is_new && !status.is_healthy_or_completed)
        };
        app.fixed_ports().next().is_some()
            && view.missing_instances(id) > 0
            && !view.waits_for_others(id)
            && !view.is_delayed(id)
            && !view.has_unrecorded_launch(id)
            && !view.statuses(id).any(is_busy)
    };
    let services = release.order.started.iter().filter_map(|id| view.app(id));
    let stalled: Vec<&AppSpec> = services.filter(is_stalled).collect();
    let mut waits = Vec::new();
    for app in &stalled {
        for other in stalled.iter().filter(|other| other.id() != app.id()) {
            let port =
                port_holders(view, other.id(), app).find_map(|status| contested_port(status.app?, app));
            let service = app.id().to_owned();
            let other = other.id().to_owned();
            if let Some(port) = port {
                waits.push(Wait { service, other, cause: WaitCause::Port(port) });
            }
        }
    }
    waits
}

impl ReleaseProgress {
    /// Ends one old instance of each service in a cycle of services that wait for each other's ports.
    pub(super) fn free_swapped_ports(
        &mut self,
        view: &dyn ReleasesView,
        context: &mut Context,
        release: &OpenRelease,
    ) {
        let now = context.now.mono;
        let waits = port_waits(view, release);
        let in_cycles: Vec<&Wait> = waits.iter().filter(|wait| cycle(wait, &waits).is_some()).collect();
        if in_cycles.is_empty() {
            self.port_swap_since = None;
            return;
        }
        if now.since(*self.port_swap_since.get_or_insert(now)) < PORT_SEARCH_TIME {
            return;
        }
        for wait in in_cycles {
            let holder = view.app(&wait.service).and_then(|app| port_holders(view, &wait.other, app).next());
            if let Some(status) = holder {
                context.commands.push(Command::Replace(Arc::clone(status.instance)));
            }
        }
    }
}
