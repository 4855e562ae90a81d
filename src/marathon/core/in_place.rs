//! Stops old instances that block their replacements, in cases that can only be detected from offers.
//!
//! [`mesita_definitions::replacement`] decides whether an old instance may stop first. With
//! [`Order::StopFirstIfNeeded`], and for a service that does not wait for capacity, this happens only if no offer fits
//! the new instance alongside the old ones, but an offer would fit it if one of them stopped. The framework stops one
//! healthy instance at a time, and only while all new instances are healthy. Instances that use the same data on one
//! node stop together.
//!
//! An instance that writes to its host is also relaunched on that host, because its data is there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mesita_api::resources::Resources;
use mesita_api::v1;
#[cfg(planted)]
use mesita_base::planted::{self, Bug};
use mesita_base::rng::Rng;
use mesita_base::time::{Mono, Now};
use mesita_controllers::{KnownAgent, has_room_for_instance};
use mesita_definitions::{
    AppSpec, ids, needed_from_all, replacement, shared_data, uses_host_paths, writes_to_host,
};
use mesita_messages::release_plan::{Order, StopCause};
use mesita_state::{Instance, State};

use super::conditions::obstacle;
use super::deploy::{MIN_TIMER_DELAY, TargetVersion};
use super::instance_status::InstanceStatus;
use super::matcher::{self, PortUse, Reject, RejectReason};
use super::placement_failure::offer_of;
use super::state::Services;
use super::unreachable::is_bound_by_volumes;

/// How long an upgrade waits for an offer with room beside the old instances before it ends one of them. Another
/// machine may still offer room, and then the app is never interrupted.
pub(super) const ROOM_SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an instance that writes to its machine waits for room there before it starts on another one.
const DATA_MACHINE_TIMEOUT: Duration = Duration::from_secs(60);
/// How much longer it waits while that machine has a condition. This covers an upgrade of its engine.
const FAULTY_MACHINE_EXTENSION: Duration = Duration::from_secs(120);

/// Old instances that must end to make room for a new one.
#[derive(Clone, Debug)]
pub(super) struct BlockingInstances {
    /// The configuration that needs the room: [`TargetVersion::replace_before_ns`].
    config_ns: i64,
    /// When the framework kills them.
    at: Mono,
    instances: BTreeSet<String>,
    /// Whether they use data or an address that the new instance needs.
    frees_data: bool,
}

/// The machine with the data that an ended instance wrote.
#[derive(Clone, Debug)]
pub(super) struct DataLocation {
    /// The ended instance.
    instance: Arc<Instance>,
    /// The definition that the instance was launched from.
    app: Option<Arc<AppSpec>>,
    /// Until when its successor waits for room there.
    until: Mono,
}

impl DataLocation {
    /// Returns where the data of an ended instance is. `None` if the instance did not write to its machine.
    pub(super) fn new(status: &InstanceStatus, ended: Mono) -> Option<Self> {
        let app = status.app.clone();
        let until = ended.after(DATA_MACHINE_TIMEOUT);
        app.as_ref().is_some_and(|app| writes_to_host(app)).then(|| Self {
            instance: Arc::clone(&status.instance),
            app,
            until,
        })
    }

    pub(super) fn is_on(&self, host: &str) -> bool {
        self.instance.host == host
    }

    /// Whether a user has moved the volumes, or has given up the data: it was only in volumes, and the registry does not bind
    /// them to the machine any more.
    fn is_given_up(&self, state: &State) -> bool {
        let has_host_paths = self.app.as_ref().is_some_and(|app| uses_host_paths(app));
        let exists = self.instance.volumes.iter().any(|name| state.volumes().contains_key(name));
        (exists || !has_host_paths)
            && !self.instance.volumes.is_empty()
            && !is_bound_by_volumes(state, &self.instance)
    }
}

/// The old instances of an app, collected while the framework places new ones.
#[derive(Default)]
pub(super) struct OldInstances {
    /// Instances that may end to make room, with their resources.
    replaceable: Vec<(Arc<Instance>, Resources)>,
    /// Like `replaceable`, but on nodes that they must leave. Their end frees only quota.
    leaving: Vec<(Arc<Instance>, Resources)>,
    /// Instances that still use the data of a new instance, by host.
    data_users: BTreeMap<String, Vec<DataUser>>,
    /// Tasks that the framework had given up, but that came back with their agents. The framework is killing them.
    /// Task id and agent id.
    returned: Vec<(String, String)>,
    /// Ids of the instances whose end would give an offer enough room.
    blocking: BTreeSet<String>,
    /// Whether old and new instances conflict on one node, so that more time would not bring a suitable offer.
    has_conflict: bool,
}

struct DataUser {
    instance_id: String,
    task_id: String,
    path: String,
}

impl OldInstances {
    /// Notes an old instance that has something that new ones on its machine need.
    fn note_use(&mut self, instance: &Instance, path: Option<&str>) {
        if let Some(path) = path {
            let (instance_id, task_id) = (instance.instance_id.clone(), instance.task_id.clone());
            let user = DataUser { instance_id, task_id, path: path.to_owned() };
            self.data_users.entry(instance.host.clone()).or_default().push(user);
        }
    }

    /// Why a new instance must not start on a machine yet.
    pub(super) fn forbids(&self, offer: &v1::Offer) -> Option<Reject> {
        let returned = self.returned.iter().find(|(_, agent_id)| *agent_id == offer.agent_id.value);
        let details = match returned {
            Some((task_id, _)) => {
                format!("the old task {task_id} is still using the data and must stop first")
            }
            None => {
                let user = self.data_users.get(&offer.hostname)?.first()?;
                format!("{} is still using {} and must stop first", user.task_id, user.path)
            }
        };
        Some(RejectReason::UnfulfilledConstraint.because(details))
    }

    /// Finds the old instances whose end would give an offer enough room. Only the first offer with a result counts.
    pub(super) fn find_blocking(
        &mut self,
        app: &AppSpec,
        offer: &v1::Offer,
        left: &Resources,
        others: &[Instance],
        ports: PortUse<'_>,
        rng: &mut Rng,
    ) {
        if !self.blocking.is_empty() {
            return;
        }
        let users = self.data_users.get(&offer.hostname).map(Vec::as_slice).unwrap_or_default();
        let here: Vec<_> =
            self.replaceable.iter().filter(|(one, _)| one.agent_id == offer.agent_id.value).collect();
        let is_user = |instance: &Instance| users.iter().any(|user| user.instance_id == instance.instance_id);
        // All users of the data have to stop. Without any, a single instance must free enough room.
        let choices: Vec<Vec<_>> = match users {
            [] => here.into_iter().map(|one| vec![one]).collect(),
            _ => vec![here.into_iter().filter(|(instance, _)| is_user(instance)).collect()],
        };
        for choice in choices {
            let ending: BTreeSet<String> =
                choice.iter().map(|(instance, _)| instance.instance_id.clone()).collect();
            let mut left = left.clone();
            choice.iter().for_each(|(_, freed)| left.add(freed));
            if users.iter().all(|user| ending.contains(&user.instance_id))
                && matcher::matches(app, offer, &left, others, PortUse { ending: &ending, ..ports }, rng)
                    .is_ok()
            {
                self.blocking = ending;
                return;
            }
        }
    }
}

impl Services {
    /// Whether an old instance is stopping to make room.
    pub(super) fn is_making_room(&self, target: &TargetVersion) -> bool {
        self.blocking_instances(target)
            .iter()
            .any(|one| self.status_of(one).is_some_and(|status| status.killing))
    }

    pub(super) fn blocking(&self, id: &str) -> Option<&BlockingInstances> {
        self.apps.get(id)?.blocking_instances.as_ref()
    }

    /// Instances of earlier configurations that have not ended.
    pub(super) fn old_instances(
        &self,
        id: &str,
        config_ns: i64,
    ) -> impl Iterator<Item = (&Arc<Instance>, &InstanceStatus)> {
        let old = move |(instance, status): &(&Arc<Instance>, &InstanceStatus)| {
            instance.version_ns < config_ns && !status.is_over()
        };
        self.instances_of(id).filter(old)
    }

    /// Collects the old instances that limit where new ones may start.
    pub(super) fn old_for_placing(&self, id: &str, target: &TargetVersion) -> OldInstances {
        let mut found = OldInstances::default();
        if !target.app.avoids_conflicts() {
            return found;
        }
        if writes_to_host(&target.app) {
            let prefix = format!("{}.", ids::safe(id));
            let own = self.unknown_tasks.iter().filter(|(task_id, _)| task_id.starts_with(&prefix));
            found.returned = own.map(|(task_id, agent_id)| (task_id.clone(), agent_id.clone())).collect();
        }
        let new = &*target.app;
        let mut by_version = BTreeMap::new();
        let mut note = |found: &mut OldInstances, instance: &Instance, old: &AppSpec| {
            let (plan, needed) = by_version.entry(instance.version_ns).or_insert_with(|| {
                let surroundings = self.surroundings(old, new, &self.known_apps.apps);
                (replacement(old, new, surroundings), needed_from_all(old, new, surroundings))
            });
            // Unless the registry has recorded which volumes an instance has to itself, a new one may get any of them.
            let own_volume =
                shared_data(old, new).filter(|_| instance.volumes.is_empty() && !new.overlaps_on_data());
            found.note_use(instance, needed.or(own_volume));
            let has_conflict = plan.order.cause().is_some_and(StopCause::is_conflict);
            found.has_conflict |= has_conflict;
            #[cfg(planted)]
            if planted::has(Bug::StopForRoom) {
                return true;
            }
            plan.order != Order::StartFirst || !plan.waits_for_room
        };
        // The registry may not have recorded all launches of earlier configurations yet.
        let unrecorded = self.unrecorded(id).filter(|one| one.version_ns < target.new_instances_config_ns);
        for (instance, old) in unrecorded.filter_map(|one| Some((one, self.launched_from(one)?))) {
            note(&mut found, instance, &old);
        }
        for (instance, status) in self.old_instances(id, target.new_instances_config_ns) {
            let Some(old) = &status.app else { continue };
            let may_stop = note(&mut found, instance, old);
            if may_stop && !status.killing && status.unreachable.is_none() {
                let is_managed = |port: &u32| self.offered_ports.has(&instance.agent_id, *port);
                let ports = old.used_ports(&instance.ports).map(|port| port.number);
                let held = old.resources_with(ports.filter(is_managed));
                let list = if status.is_leaving() { &mut found.leaving } else { &mut found.replaceable };
                list.push((Arc::clone(instance), held));
            }
        }
        found
    }

    /// Schedules the end of old instances, because no offer had room beside them.
    pub(super) fn note_blocking_instances(&mut self, target: &TargetVersion, old: OldInstances, now: Mono) {
        let id = target.app.id();
        let is_known =
            self.blocking(id).is_some_and(|blocking| blocking.config_ns == target.replace_before_ns);
        // While the app waits for its deployment step, all its instances stay.
        if is_known || target.waits || old.blocking.is_empty() {
            return;
        }
        let at = if old.has_conflict { now } else { now.after(ROOM_SEARCH_TIMEOUT) };
        let frees_data =
            old.data_users.values().flatten().any(|user| old.blocking.contains(&user.instance_id));
        let blocking = BlockingInstances {
            config_ns: target.replace_before_ns,
            at,
            instances: old.blocking,
            frees_data,
        };
        if let Some(app) = self.apps.get_mut(id) {
            app.blocking_instances = Some(blocking);
        }
        self.mark_dirty(id);
    }

    /// Looks for an old instance to stop if an upgrade has received no offer with room for a while. A node that is completely full
    /// makes no offers, and neither does a master once quota is exhausted. Returns when to look next.
    pub(super) fn search_room_without_offers(&mut self, id: &str, now: Now) -> Option<Mono> {
        let target = self.target_version(id)?;
        let is_stalled = self.blocking(id).is_none()
            && self.old_instances(id, target.replace_before_ns).next().is_some()
            && self.may_launch(&target.app)
            && self.missing(id, now) > 0
            && !self.is_replacing(&target);
        let since = &mut self.apps.get_mut(id)?.room_search_since;
        *since = is_stalled.then(|| since.unwrap_or(now.mono));
        let end = (*since)?.after(ROOM_SEARCH_TIMEOUT);
        if end > now.mono {
            return Some(end);
        }
        let (mut old, users) = (self.old_for_placing(id, &target), self.port_users(&[id.to_owned()]));
        let others = self.constrained_by(id, target.replace_before_ns);
        let agents = old.replaceable.iter().filter_map(|(instance, _)| self.nodes.get(&instance.agent_id));
        let offers: Vec<v1::Offer> =
            agents.filter(|agent| agent.is_ready()).map(|agent| offer_of(&agent.info)).collect();
        let ports = PortUse { offered: &self.offered_ports, users: &users, ending: &BTreeSet::new() };
        for offer in &offers {
            old.find_blocking(&target.app, offer, &Resources::new(), &others, ports, &mut self.rng);
        }
        if old.blocking.is_empty() {
            old.blocking.extend(self.leaving_quota_holder(&target.app, &old));
        }
        // The search has taken its time already.
        self.note_blocking_instances(&target, OldInstances { has_conflict: true, ..old }, now.mono);
        None
    }

    /// The ID of a leaving instance whose replacement has room on another node, and is waiting only for its quota.
    fn leaving_quota_holder(&self, app: &AppSpec, old: &OldInstances) -> Option<String> {
        let (instance, _) = old.leaving.iter().find(|(_, freed)| app.resources.without(freed).is_empty())?;
        // No room is held on the node that it leaves, so a replacement that has not started must block the next stop.
        let running = self.instances_of(app.id()).filter(|(_, status)| !status.is_over()).count();
        let is_waiting_for_quota = running >= app.instances()
            && self.lacks_quota(&[app])
            && self.has_ready_node_for(app)
            && has_room_for_instance(self, app);
        is_waiting_for_quota.then(|| instance.instance_id.clone())
    }

    /// Schedules the stop of an old instance whose port another service of its release is waiting for.
    pub(super) fn stop_to_make_room(&mut self, instance: &Instance, now: Mono) {
        let Some(config_ns) = self.definitions(&instance.app_id).map(|definitions| definitions.config_ns)
        else {
            return;
        };
        let instances = [instance.instance_id.clone()].into();
        if let Some(app) = self.apps.get_mut(&instance.app_id).filter(|app| app.blocking_instances.is_none())
        {
            app.blocking_instances =
                Some(BlockingInstances { config_ns, at: now, instances, frees_data: false });
            self.timers.set(&instance.app_id, Some(now.after(MIN_TIMER_DELAY)));
        }
    }

    /// Drops the plan to end healthy instances while another replacement is in progress. When that is complete, asks for
    /// offers again, which may lead to a new plan.
    pub(super) fn follow_replacement(&mut self, id: &str) {
        let awaits = self.apps.get(id).is_some_and(|app| app.awaits_replacement);
        let planned = self.blocking(id).map(|blocking| &blocking.instances);
        let Some(target) = self.target_version(id).filter(|_| awaits || planned.is_some()) else { return };
        let is_planned =
            |status: &InstanceStatus| planned.is_some_and(|ids| ids.contains(&status.instance.instance_id));
        let ends_healthy = self.instances_of(id).any(|(_, status)| is_planned(status) && status.is_healthy());
        let has_begun = self.instances_of(id).any(|(_, status)| is_planned(status) && status.killing);
        let is_replacing = self.is_replacing(&target);
        let Some(app) = self.apps.get_mut(id) else { return };
        if is_replacing && ends_healthy && !has_begun {
            app.blocking_instances = None;
            app.awaits_replacement = true;
        } else if awaits && !is_replacing {
            app.awaits_replacement = false;
            self.demand.on_relaxed_requirements();
        }
    }

    /// Whether an old instance of an upgrade is ending, a new one is not healthy yet, or the upgrade pauses.
    pub(super) fn is_replacing(&self, target: &TargetVersion) -> bool {
        let id = target.app.id();
        let is_changing = |status: &InstanceStatus| {
            let is_new = status.instance.version_ns >= target.replace_before_ns;
            status.killing || is_new && !status.is_inactive() && !(status.is_ready() && status.is_proven())
        };
        self.unrecorded(id).next().is_some()
            || self.instances_of(id).any(|(_, status)| is_changing(status))
            || self.is_update_paused(target)
    }

    /// The old instances that are scheduled to stop to make room.
    pub(super) fn blocking_instances(&self, target: &TargetVersion) -> Vec<Arc<Instance>> {
        let id = target.app.id();
        let Some(plan) = self.blocking(id).filter(|plan| plan.config_ns == target.replace_before_ns) else {
            return Vec::new();
        };
        let old = self.old_instances(id, target.replace_before_ns).map(|(instance, _)| instance);
        old.filter(|instance| plan.instances.contains(&instance.instance_id)).cloned().collect()
    }

    /// What a new instance needs on an agent in addition to the room of the old instances that are scheduled to stop there. An
    /// offer has shown that this much is free.
    pub(super) fn growth_on(&self, app: &AppSpec, agent_id: &str) -> Resources {
        let Some(plan) = self.blocking(app.id()) else { return Resources::new() };
        let planned = plan.instances.iter().filter_map(|id| self.apps.get(app.id())?.status(id));
        let here = planned.filter(|status| status.instance.agent_id == agent_id && !status.killing);
        let mut freed = here.filter_map(|status| status.app.as_ref()).peekable();
        if freed.peek().is_none() {
            return Resources::new();
        }
        freed.fold(app.resources.clone(), |needed, old| needed.without(&old.resources))
    }

    /// Old instances that must end now to make room.
    pub(super) fn instances_to_end_first(
        &self,
        id: &str,
        target: &TargetVersion,
        now: Mono,
    ) -> Vec<Arc<Instance>> {
        // Unless the old instances all use the same data, the app loses only one at a time.
        let is_due = |plan: &BlockingInstances| {
            plan.at <= now && (plan.frees_data || !self.has_lost_instance(&target.app))
        };
        if self.blocking(id).is_some_and(is_due) { self.blocking_instances(target) } else { Vec::new() }
    }

    /// Returns when old instances must end to make room. Removes the plan if it no longer applies.
    pub(super) fn in_place_kill_deadline(&mut self, id: &str, now: Mono) -> Option<Mono> {
        let blocking = self.blocking(id)?;
        let is_open = self.definitions(id).is_some_and(|app| app.config_ns == blocking.config_ns)
            && self
                .old_instances(id, blocking.config_ns)
                .any(|(one, _)| blocking.instances.contains(&one.instance_id));
        let at = blocking.at;
        if !is_open {
            self.apps.get_mut(id)?.blocking_instances = None;
            return None;
        }
        Some(at).filter(|at| *at > now)
    }

    /// Why missing instances should not start on `host`: their data is on another machine, which may soon offer room.
    pub(super) fn data_elsewhere(
        &self,
        app: &AppSpec,
        host: &str,
        missing: u32,
        now: Mono,
    ) -> Option<Reject> {
        let state = self.apps.get(app.id()).filter(|_| !app.is_global)?;
        let holds = |data_location: &&DataLocation| {
            let constraints = data_location.app.as_ref().map(|app| &app.constraints);
            let agent = self.nodes.get(&data_location.instance.agent_id);
            let is_faulty = agent.is_some_and(|agent| obstacle(agent, app).is_some());
            data_location.until.after(if is_faulty { FAULTY_MACHINE_EXTENSION } else { Duration::ZERO }) > now
                && agent.is_none_or(KnownAgent::keeps_instances)
                && constraints == Some(&app.constraints)
                && !data_location.is_given_up(&self.state)
        };
        let data_locations: Vec<&DataLocation> = state.data_locations().filter(holds).collect();
        let is_elsewhere = writes_to_host(app)
            && !data_locations
                .iter()
                .any(|data| self.nodes.address(&data.instance.agent_id, &data.instance.host) == host)
            && data_locations.len() >= usize::try_from(missing).unwrap_or(usize::MAX);
        let data_location = data_locations.first().filter(|_| is_elsewhere)?;
        let details = format!(
            "its data is on {}; another node is used only if that one has no capacity for a minute",
            self.nodes.name(&data_location.instance.host)
        );
        Some(RejectReason::UnfulfilledConstraint.because(details))
    }
}
