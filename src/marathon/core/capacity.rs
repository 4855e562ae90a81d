//! Holds the capacity of instances that are stopped for replacement during an update, a restart, a volume move or a
//! restore, and of instances that can run on only one node.
//!
//! 1. Before such an instance stops, [`Services::hold_capacity`] records a [`CapacityHold`] for its agent. The stop
//!    waits until the hold is committed.
//! 2. The master offers the freed resources only to this framework, and [`super::vacancies`] keeps other apps from
//!    using them.
//! 3. The hold remains while the replacement starts, crashes or is rolled back. It is released once all of the app's
//!    instances are ready and its deployment, release or transfer has finished.
//!
//! A hold has one *place* for each instance. A place is *vacant* unless it is occupied by an old instance that keeps
//! running, or by a ready new one. An app never holds more vacant places than the number of ready instances that it, or
//! its rollback, is missing.
//!
//! A *node-bound* app cannot use room on other nodes, so it has holds all the time. They must exist before a crash, because
//! the master offers a task's resources as soon as it exits. They also outlast a drain or a reboot of the node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesita_api::resources::Resources;
use mesita_api::transfers::{Purpose, Transfer};
#[cfg(planted)]
use mesita_base::planted::{self, Bug};
use mesita_controllers::KnownAgent;
use mesita_definitions::{AppSpec, RestartPolicy, contested_data};
use mesita_state::{CapacityHold, Command, Instance, State};

use super::departures::keeps_data_in_one_place;
use super::instance_status::InstanceStatus;
use super::io::Effect;
use super::nodes::violated_constraint;
use super::placement_failure::refusal;
use super::state::Services;

/// What the framework knows about holds in addition to their records.
#[derive(Debug, Default)]
pub(super) struct HoldProposals {
    /// Whether every master understands holds.
    is_supported: bool,
    /// The apps whose holds are being recorded, each with the number of the proposal.
    pending: BTreeMap<String, u64>,
}

/// The instances of an app on one agent.
#[derive(Default)]
struct Occupants<'a> {
    /// Those that have not exited.
    all: Vec<&'a InstanceStatus>,
    /// Those that fill a place.
    staying: Vec<&'a InstanceStatus>,
    /// Whether one is about to stop, or is ready and new. In both cases the agent gets a hold.
    needs_hold: bool,
}

/// The instances of an app, grouped by agent ID.
#[derive(Default)]
struct Occupancy<'a> {
    by_agent: BTreeMap<&'a str, Occupants<'a>>,
    /// The number of ready instances that the app still needs.
    missing: usize,
}

impl Occupancy<'_> {
    fn vacant_places(&self, hold: &CapacityHold) -> usize {
        let staying =
            self.by_agent.get(hold.agent_id.as_str()).map_or(0, |occupants| occupants.staying.len());
        (hold.places as usize).saturating_sub(staying)
    }
}

impl Services {
    /// Tells the framework whether every master understands capacity holds. Until then, it records none.
    pub fn set_hold_records(&mut self, is_supported: bool) {
        self.hold_proposals.is_supported = is_supported;
    }

    /// Updates the holds of an app. Returns whether the instances in `stopping` may stop now, because their room is held.
    pub(super) fn hold_capacity(
        &mut self,
        id: &str,
        stopping: &[Arc<Instance>],
        effects: &mut Vec<Effect>,
    ) -> bool {
        #[cfg(planted)]
        if planted::has(Bug::GiveAwayRoom) {
            return true;
        }
        if !self.hold_proposals.is_supported {
            return true;
        }
        if self.hold_proposals.pending.contains_key(id) {
            return false;
        }
        let mut wanted = self.wanted_holds(id, stopping);
        let mut changes = Vec::new();
        for recorded in self.state.capacity().of_app(id) {
            match wanted.remove(&recorded.agent_id) {
                Some(hold) => changes.extend((hold != **recorded).then_some(hold)),
                None => changes.push(CapacityHold { places: 0, ..CapacityHold::clone(recorded) }),
            }
        }
        changes.extend(wanted.into_values());
        let agents: BTreeSet<&str> = stopping.iter().map(|instance| instance.agent_id.as_str()).collect();
        let may_stop = changes.iter().all(|hold| !agents.contains(hold.agent_id.as_str()));
        if !changes.is_empty() {
            let seq = self.propose(Command::HoldCapacity(changes), effects);
            self.hold_proposals.pending.insert(id.to_owned(), seq);
        }
        may_stop
    }

    /// The holds that an app should have, by agent ID.
    fn wanted_holds(&self, id: &str, stopping: &[Arc<Instance>]) -> BTreeMap<String, CapacityHold> {
        let recorded = self.state.capacity().of_app(id);
        let mut holds: BTreeMap<String, CapacityHold> =
            recorded.map(|hold| (hold.agent_id.clone(), CapacityHold::clone(hold))).collect();
        let transfers: Vec<_> = self
            .records
            .open_transfers()
            .filter(|transfer| transfer.services.iter().any(|one| one == id))
            .collect();
        let moves = || transfers.iter().filter(|transfer| moves_services(transfer));
        let Some(app) = self.app(id).filter(|app| app.instances() > 0 && !self.ends_all) else {
            return BTreeMap::new();
        };
        let is_target = |agent_id: &str| moves().any(|transfer| transfer.to.agent_id == agent_id);
        if app.has_persistent_volumes() {
            // These instances have reservations, which nobody else can take, but the target of a move has none yet.
            holds.retain(|agent_id, _| is_target(agent_id));
            return self.with_move_targets(holds, app, moves().copied());
        }
        let is_bound = self.is_node_bound(app);
        if !is_bound && holds.is_empty() && stopping.is_empty() && moves().next().is_none() {
            return BTreeMap::new();
        }
        if is_bound && holds.is_empty() && self.instances_of(id).next().is_none() {
            holds = self.inherited_holds(app);
        }
        let awaits_node = |agent_id: &str| is_bound && self.awaits_node(app, agent_id);
        let mut occupancy = self.occupancy(app, stopping);
        if occupancy.missing > 0 {
            // A rollback needs the room of all old instances. Once the app is ready, the rest of its release may need it instead.
            occupancy.missing += self.instances_before_update(id).saturating_sub(app.instances());
        }
        // A ready instance may still fail while its release is monitored.
        let is_changing = self.progress.is_deployed(id) || self.projects.awaited_apps().any(|one| one == id);
        if occupancy.missing == 0 && transfers.is_empty() {
            if !is_bound && !is_changing {
                return BTreeMap::new();
            }
            // The loop below recreates the other holds for exactly the instances that are running. Another service of the
            // release may be waiting for the difference.
            holds.retain(|agent_id, _| awaits_node(agent_id));
        }
        for (agent_id, occupants) in occupancy.by_agent.iter().filter(|(_, occupants)| occupants.needs_hold) {
            let hold = holds.entry((*agent_id).to_owned()).or_default();
            (*agent_id).clone_into(&mut hold.agent_id);
            cover(hold, &occupants.all, &self.growth_on(app, agent_id));
        }
        holds.retain(|agent_id, hold| {
            let can_return = is_bound
                || self
                    .nodes
                    .get(agent_id)
                    .is_none_or(|agent| !agent.is_reachable || agent.keeps_instances());
            can_return && (!transfers.is_empty() || self.only_volume_elsewhere(app, &hold.host).is_none())
        });
        self.drop_surplus_places(
            holds.iter_mut().filter(|(id, _)| !is_target(id) && !awaits_node(id)).map(|(_, hold)| hold),
            &occupancy,
        );
        self.with_move_targets(holds, app, moves().copied())
    }

    /// Completes the holds of an app with the room that it needs on the nodes to which its volumes are moving.
    fn with_move_targets<'a>(
        &self,
        mut holds: BTreeMap<String, CapacityHold>,
        app: &AppSpec,
        moves: impl Iterator<Item = &'a Transfer>,
    ) -> BTreeMap<String, CapacityHold> {
        for target in moves.filter(|transfer| transfer.released.is_none()).map(|transfer| &transfer.to) {
            let occupancy = self.occupancy(app, &[]);
            let hold = holds.entry(target.agent_id.clone()).or_default();
            let staying = occupancy.by_agent.get(target.agent_id.as_str()).map(|one| one.staying.as_slice());
            cover_move(hold, app, staying.unwrap_or_default(), &target.host);
        }
        holds.retain(|_, hold| hold.places > 0);
        holds.iter_mut().for_each(|(agent_id, hold)| self.assign(hold, app, agent_id));
        holds
    }

    /// Whether an app is a global service whose node is drained or down. It is not missing an instance there.
    fn awaits_node(&self, app: &AppSpec, agent_id: &str) -> bool {
        let agent = self.nodes.get(agent_id).filter(|_| app.is_global);
        agent.is_some_and(|agent| !agent.keeps_instances() && violated_constraint(agent, app).is_none())
    }

    /// The room of the instances whose data an app takes over from a stopped or removed service, as in a rename.
    fn inherited_holds(&self, app: &AppSpec) -> BTreeMap<String, CapacityHold> {
        let is_predecessor = |status: &&InstanceStatus| {
            self.app(&status.instance.app_id).is_none_or(|other| other.instances() == 0)
                && !status.is_over()
                && status.app.as_deref().is_some_and(|old| contested_data(old, app).is_some())
        };
        let mut by_agent: BTreeMap<&String, Vec<&InstanceStatus>> = BTreeMap::new();
        for status in self.all_statuses().filter(is_predecessor) {
            by_agent.entry(&status.instance.agent_id).or_default().push(status);
        }
        let mut holds = BTreeMap::new();
        for (agent_id, instances) in by_agent {
            let mut hold = CapacityHold { agent_id: agent_id.clone(), ..CapacityHold::default() };
            cover(&mut hold, &instances, &Resources::new());
            holds.insert(agent_id.clone(), hold);
        }
        holds
    }

    /// Whether an app's instances are restarted, and each can run only on the node that it is on.
    fn is_node_bound(&self, app: &AppSpec) -> bool {
        if !self.nodes.have_names() || app.restart == RestartPolicy::Never || self.runs_to_completion(app) {
            return false;
        }
        let mut suitable = self.nodes.agents().filter(|agent| refusal(app, &agent.info, &[], &[]).is_none());
        app.is_global
            || keeps_data_in_one_place(app)
            || app.named_volumes().next().is_some()
            || !app.constraints.is_empty() && suitable.nth(1).is_none()
    }

    /// The number of instances before the current version of an app. Zero if that version only scaled the app.
    fn instances_before_update(&self, id: &str) -> usize {
        let entry = self.state.apps().get(id);
        let updated = entry.filter(|entry| entry.current.last_config_change_ns == entry.current.version_ns);
        let previous = updated.and_then(|entry| entry.versions().nth(1));
        // A rollback cannot return to an unreadable version.
        previous.and_then(|version| AppSpec::of_version(version).ok()).map_or(0, |app| app.instances())
    }

    fn occupancy<'a>(&'a self, app: &AppSpec, stopping: &[Arc<Instance>]) -> Occupancy<'a> {
        let config_ns = self.definitions(app.id()).map_or(i64::MIN, |definitions| definitions.config_ns);
        let stopping: BTreeSet<&str> =
            stopping.iter().map(|instance| instance.instance_id.as_str()).collect();
        let mut occupancy = Occupancy { missing: app.instances(), ..Occupancy::default() };
        for (instance, status) in self.instances_of(app.id()) {
            let will_stop = stopping.contains(instance.instance_id.as_str());
            let is_old = instance.version_ns < config_ns;
            let stays = !will_stop && !status.killing && !status.is_leaving() && !status.is_inactive();
            let is_ready = stays && !is_old && status.is_ready() && status.has_passed_readiness();
            occupancy.missing = occupancy.missing.saturating_sub(is_ready.into());
            if !status.is_over() {
                let occupants = occupancy.by_agent.entry(&instance.agent_id).or_default();
                // The room of an instance that is already stopping was held when that was decided, or is not needed.
                occupants.all.extend((!status.killing).then_some(status));
                occupants.staying.extend((is_ready || stays && is_old).then_some(status));
                occupants.needs_hold |= will_stop && !status.killing || is_ready;
            }
        }
        occupancy
    }

    /// Gives up the vacant places that exceed the missing instances: first those on agents that take no tasks, and last
    /// those in which an instance is starting.
    fn drop_surplus_places<'a>(
        &self,
        holds: impl Iterator<Item = &'a mut CapacityHold>,
        occupancy: &Occupancy<'_>,
    ) {
        let mut holds: Vec<&mut CapacityHold> = holds.collect();
        let vacant: usize = holds.iter().map(|hold| occupancy.vacant_places(hold)).sum();
        let mut surplus = vacant.saturating_sub(occupancy.missing);
        holds.sort_by_key(|hold| {
            let occupants = occupancy.by_agent.get(hold.agent_id.as_str());
            let takes_tasks = self.nodes.get(&hold.agent_id).is_some_and(KnownAgent::takes_tasks);
            (takes_tasks, occupants.is_some_and(|occupants| occupants.all.len() > occupants.staying.len()))
        });
        for hold in holds {
            let dropped = occupancy.vacant_places(hold).min(surplus);
            if dropped == 0 {
                continue;
            }
            surplus -= dropped;
            let places = hold.places.saturating_sub(u32::try_from(dropped).unwrap_or(u32::MAX));
            hold.amounts
                .values_mut()
                .for_each(|milli| *milli = *milli * i64::from(places) / i64::from(hold.places));
            hold.places = places;
            let staying =
                occupancy.by_agent.get(hold.agent_id.as_str()).map(|occupants| occupants.staying.as_slice());
            cover(hold, staying.unwrap_or_default(), &Resources::new());
        }
    }

    /// Fills in whose hold this is, and keeps only the ports that the app still has a use for.
    fn assign(&self, hold: &mut CapacityHold, app: &AppSpec, agent_id: &str) {
        let accepted = app.accepted_reservations();
        (hold.app_id, hold.agent_id, hold.role) =
            (app.id().to_owned(), agent_id.to_owned(), app.role.to_string());
        (hold.accepts_unreserved, hold.accepts_reserved) = (accepted.unreserved, accepted.own_role);
        // Another service may be waiting for a fixed port that the new definition gives up.
        let earlier = self.instances_of(app.id()).filter_map(|(_, status)| status.app.as_deref());
        let mut given_up: BTreeSet<u32> =
            earlier.flat_map(AppSpec::fixed_ports).map(|port| port.number).collect();
        app.fixed_ports().for_each(|port| _ = given_up.remove(&port.number));
        hold.ports.retain(|port| !given_up.contains(port));
    }

    /// Whether an update has taken an instance away from an app that has not been replaced yet.
    pub(super) fn has_lost_instance(&self, app: &AppSpec) -> bool {
        let occupancy = self.occupancy(app, &[]);
        let staying: usize = occupancy.by_agent.values().map(|occupants| occupants.staying.len()).sum();
        staying < app.instances()
            && self.state.capacity().of_app(app.id()).any(|hold| occupancy.vacant_places(hold) > 0)
    }

    /// Says where room is held for an app and not in use.
    pub(super) fn hold_reason(&self, id: &str) -> Option<String> {
        let vacant = self
            .state
            .capacity()
            .of_app(id)
            .filter(|hold| self.occupants(hold).count() < hold.places as usize);
        let nodes: Vec<&str> = vacant.map(|hold| self.nodes.name_of(&hold.agent_id, &hold.host)).collect();
        (!nodes.is_empty() && self.lacks_instances(id)).then(|| {
            format!("its capacity on {} is reserved for its replacement or a rollback", nodes.join(", "))
        })
    }

    /// Wakes the apps whose holds may have to change after a change of the replicated state.
    pub(super) fn holds_changed(&mut self, old: &State, new: &State) {
        let mut apps: BTreeSet<String> =
            old.capacity().changes(new.capacity()).map(|((id, _), _)| id.clone()).collect();
        if !apps.is_empty() {
            // Other apps may have declined offers because of a hold.
            self.demand.on_relaxed_requirements();
        }
        let has_new_operations = old.operations().revision() != new.operations().revision();
        if has_new_operations {
            apps.extend(self.records.open_transfers().flat_map(|transfer| transfer.services.clone()));
        }
        if !new.capacity().is_empty()
            && (has_new_operations
                || !old.projects().by_group().changes(new.projects().by_group()).is_empty())
        {
            apps.extend(new.capacity().iter().map(|hold| hold.app_id.clone()));
        }
        apps.iter().for_each(|id| self.mark_dirty(id));
    }

    /// Lets the app continue whose holds were recorded by this proposal.
    pub(super) fn on_holds_committed(&mut self, seq: u64) {
        let pending = &mut self.hold_proposals.pending;
        let apps: Vec<String> =
            pending.iter().filter(|(_, own)| **own <= seq).map(|(id, _)| id.clone()).collect();
        pending.retain(|_, own| *own > seq);
        apps.iter().for_each(|id| self.mark_dirty(id));
    }
}

/// Whether the services of a transfer will start on another node.
fn moves_services(transfer: &Transfer) -> bool {
    transfer.to.agent_id != transfer.from.agent_id
        && (matches!(transfer.purpose, Purpose::Move) || transfer.replaces_data())
}

/// Enlarges a hold so that it has room for these instances and for `extra`.
fn cover(hold: &mut CapacityHold, instances: &[&InstanceStatus], extra: &Resources) {
    let mut total = extra.clone();
    let mut ports: BTreeSet<u32> = hold.ports.iter().copied().collect();
    for InstanceStatus { instance, app, .. } in instances {
        hold.host.clone_from(&instance.host);
        if let Some(app) = app {
            total.add(&app.resources);
            ports.extend(app.used_ports(&instance.ports).map(|port| port.number));
        }
    }
    for (name, milli) in total.scalar_sums() {
        let held = hold.amounts.entry(name.to_owned()).or_default();
        *held = milli.max(*held);
    }
    hold.ports = ports.into_iter().collect();
    hold.places = hold.places.max(u32::try_from(instances.len()).unwrap_or(u32::MAX));
}

/// Holds room on the node to which an app's volumes are moving. `staying` are its instances that are already there.
fn cover_move(hold: &mut CapacityHold, app: &AppSpec, staying: &[&InstanceStatus], host: &str) {
    if hold.places as usize > staying.len() {
        return;
    }
    // Instances that share a volume move together.
    let moving = if app.named_volumes().next().is_some() { app.definition.instances } else { 1 };
    let mut needed = Resources::new();
    (0..moving).for_each(|_| needed.add(&app.resources));
    hold.ports.extend(app.fixed_ports().map(|port| port.number));
    cover(hold, staying, &needed);
    hold.places += moving;
    host.clone_into(&mut hold.host);
}
