//! Matches missing instances to offers, and accepts those offers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mesita_api::resources::{Resources, roles};
use mesita_api::v1;
use mesita_api::v1::scheduler::call;
use mesita_base::id::Role;
use mesita_base::time::Now;
use mesita_controllers::launch_claims;
use mesita_definitions::{AppSpec, role_of_group};
use mesita_state::{Command, Instance, Reservation};

use super::delay::Delay;
use super::deploy::TargetVersion;
use super::host_ports::PortUsers;
use super::in_place::OldInstances;
use super::instance_status::InstanceStatus;
use super::io::Effect;
use super::matcher::{self, PortUse, Reject, RejectReason, explain};
use super::pending_launches::Launch;
use super::reservations::with_disks;
use super::spread::GroupCounts;
use super::state::{Services, UnusedOffer};
use super::task_group::{InstanceLaunch, operations};
use super::vacancies::Vacancies;

/// Most instances that the framework launches from one offer, which limits how much the registry records at once.
pub const MAX_LAUNCHES_PER_OFFER: usize = 100;
/// How long the master should not repeat a declined offer.
pub const DECLINE_DURATION: Duration = Duration::from_secs(120);

/// An offer, its remaining resources, and the tasks to launch from it.
pub(super) struct OpenOffer {
    pub(super) offer: v1::Offer,
    pub(super) role: Role,
    pub(super) left: Resources,
    /// The CPUs in `left` without the default load of the agent, in thousandths. Each app compares all offers by them, and
    /// to add them up takes long.
    pub(super) free_milli_cpus: i64,
    pub(super) tasks: Vec<(Instance, InstanceLaunch)>,
}

impl OpenOffer {
    fn new(offer: v1::Offer) -> Self {
        // Treat unreadable resources as none, so that no instance fits.
        let left = Resources::from_wire(&offer.resources).unwrap_or_default().unallocated();
        Self { free_milli_cpus: left.milli("cpus"), left, role: role_of(&offer), offer, tasks: Vec::new() }
    }
}

/// The role in which the framework got an offer.
pub(super) fn role_of(offer: &v1::Offer) -> Role {
    let allocation = offer.allocation_info.as_ref();
    Role::new(allocation.and_then(|allocation| allocation.role.as_deref()).unwrap_or(roles::DEFAULT))
}

fn are_of_one_host(open_offers: &[OpenOffer]) -> bool {
    open_offers.windows(2).all(|pair| pair[0].offer.hostname == pair[1].offer.hostname)
}

/// What decides where the missing instances of an app may start.
struct Placement {
    target: TargetVersion,
    /// The instances that its constraints take into account.
    others: Vec<Instance>,
    old: OldInstances,
    /// The agents on which an unreachable instance may still be running. Their offers can arrive before its status.
    unconfirmed_agents: BTreeSet<String>,
}

/// Who uses ports and volumes. All apps that are placed on the same group of offers share this.
struct SharedUse {
    port_users: PortUsers,
    /// Instances with volumes or numbered containers that are about to be launched.
    volume_users: Vec<Instance>,
    /// The definition of each instance that was placed on these offers.
    placed: Vec<Arc<AppSpec>>,
    vacancies: Vacancies,
}

/// How many instances of an app are on each host, on each agent, and in each group of its constraints.
#[derive(Default)]
pub(super) struct PlacementCounts {
    hosts: BTreeMap<String, usize>,
    agents: BTreeMap<String, usize>,
    groups: GroupCounts,
    /// All offers come from one host, so the number of instances there does not matter. Otherwise, each new instance
    /// would change the rank of every offer, which takes long with thousands of simulated agents.
    is_one_host: bool,
    /// Among the agents of one host, the one that has the container of a crashed task, with its files and its log.
    home_agent: Option<String>,
}

/// Sort key of an offer: the framework tries the lowest one first. The last member is the offer's position.
type Rank = (usize, usize, usize, bool, Reverse<i64>, usize);

impl PlacementCounts {
    pub(super) fn add(&mut self, host: &str, agent_id: &str, count: usize) {
        *self.hosts.entry(host.to_owned()).or_default() += count;
        *self.agents.entry(agent_id.to_owned()).or_default() += count;
    }

    /// The numbers of instances on a host and on an agent.
    pub(super) fn at(&self, host: &str, agent_id: &str) -> (usize, usize) {
        let count = |map: &BTreeMap<String, usize>, key: &str| map.get(key).copied().unwrap_or(0);
        (count(&self.hosts, host), count(&self.agents, agent_id))
    }

    /// Prefers the group and then the machine with the fewest instances of the app, so that few are lost with either.
    /// Among equal machines, the home agent comes first, and then the one with the most free CPUs.
    fn rank(&self, open_offers: &[OpenOffer], at: usize) -> Rank {
        let OpenOffer { offer, free_milli_cpus, .. } = &open_offers[at];
        let (on_host, on_agent) = self.at(&offer.hostname, &offer.agent_id.value);
        let on_host = if self.is_one_host { 0 } else { on_host };
        let is_away = self.home_agent.as_ref() != Some(&offer.agent_id.value);
        (self.groups.at(offer), on_host, on_agent, is_away, Reverse(*free_milli_cpus), at)
    }
}

impl Services {
    pub(super) fn on_offers(&mut self, offers: Vec<v1::Offer>, now: Now, effects: &mut Vec<Effect>) {
        offers.iter().for_each(|offer| self.offered_ports.note(offer));
        if self.demand.on_offers(&offers.iter().map(role_of).collect(), &self.link.roles) {
            self.call(call::Type::Suppress, |call| call.suppress = Some(call::Suppress::default()), effects);
            return self.decline(offers.into_iter().map(OpenOffer::new).collect(), false, now, effects);
        }
        let offers = self.free_released(offers, now, effects);
        let mut open_offers: Vec<OpenOffer> = offers.into_iter().map(OpenOffer::new).collect();
        for open_offer in &mut open_offers {
            open_offer.free_milli_cpus -= self.default_load.milli_cpus(&open_offer.offer.agent_id.value);
        }
        let missing = self.demand.apps();
        let is_waiting = !missing.is_empty();
        let mut shared = SharedUse {
            port_users: self.port_users(&missing),
            volume_users: Vec::new(),
            placed: Vec::new(),
            vacancies: self.vacancies(),
        };
        for id in missing {
            if open_offers.iter().all(|open_offer| open_offer.tasks.len() >= MAX_LAUNCHES_PER_OFFER) {
                break;
            }
            self.place(&id, &mut open_offers, &mut shared, now);
        }
        let (unused, used): (Vec<OpenOffer>, _) =
            open_offers.into_iter().partition(|one| one.tasks.is_empty());
        self.decline(unused, is_waiting, now, effects);
        for OpenOffer { offer, tasks, .. } in used {
            let mut uncommitted = BTreeSet::new();
            for (instance, _) in &tasks {
                self.mark_dirty(&instance.app_id);
                uncommitted
                    .insert(self.propose(Command::RecordInstance(Box::new(instance.clone())), effects));
            }
            self.launches.add(offer, tasks, &uncommitted);
        }
    }

    /// Declines offers with one call. If an app `is_waiting`, the launch queue shows them.
    fn decline(&mut self, unused: Vec<OpenOffer>, is_waiting: bool, now: Now, effects: &mut Vec<Effect>) {
        if unused.is_empty() {
            return;
        }
        let offer_ids = unused.iter().map(|one| one.offer.id.clone()).collect();
        let filters = Some(v1::Filters { refuse_seconds: Some(DECLINE_DURATION.as_secs_f64()) });
        let decline = call::Decline { offer_ids, filters };
        self.call(call::Type::Decline, |call| call.decline = Some(decline), effects);
        for OpenOffer { offer, role, .. } in unused {
            self.demand.on_declined(&role);
            if is_waiting {
                self.unused_offers.insert(offer.hostname.clone(), UnusedOffer { offer, time: now.wall });
            }
        }
    }

    /// Places the missing instances of an app, each where the fewest others are.
    fn place(&mut self, id: &str, open_offers: &mut [OpenOffer], shared: &mut SharedUse, now: Now) {
        // A secret may have been removed since the framework asked for offers, or a dependency lost.
        let target = self.target_version(id).filter(|target| self.may_launch(&target.app));
        let Some(target) = target else { return };
        let mut missing = self.missing(id, now);
        if missing == 0 {
            self.clear_rejects(id);
            return;
        }
        let returning = self.return_to_volumes(&target, open_offers, &mut shared.port_users, missing, now);
        missing = missing.saturating_sub(u32::try_from(returning.instances.len()).unwrap_or(u32::MAX));
        let is_one_host = are_of_one_host(open_offers);
        // Among nodes, one batch may have the offers of one host by chance.
        let returns_to_container = is_one_host && !self.nodes.have_names() && target.app.kept.is_some();
        let mut counts = self.placement_counts(id, target.replace_before_ns, returns_to_container);
        returning.instances.iter().for_each(|one| counts.add(&one.host, &one.agent_id, 1));
        let mut placement = self.placement(target);
        placement.others.extend(returning.instances);
        counts.groups = GroupCounts::new(&placement.target.app);
        placement.others.iter().for_each(|instance| counts.groups.add(instance));
        counts.is_one_host = is_one_host;
        if returns_to_container {
            counts.home_agent = self.last_ended_task(id, now.mono).map(|(_, agent_id)| agent_id.to_owned());
        }
        let in_role = (0..open_offers.len()).filter(|at| open_offers[*at].role == placement.target.app.role);
        let mut order: BTreeSet<Rank> = in_role.map(|at| counts.rank(open_offers, at)).collect();
        while missing > 0
            && let Some(first) = order.pop_first()
        {
            let at = first.5;
            let rank = counts.rank(open_offers, at);
            if rank != first {
                // Another offer of this machine or group got an instance meanwhile.
                order.insert(rank);
                continue;
            }
            if open_offers[at].tasks.len() < MAX_LAUNCHES_PER_OFFER
                && let Some(instance) =
                    self.use_offer(&mut placement, shared, &mut open_offers[at], missing, now)
            {
                counts.add(&instance.host, &instance.agent_id, 1);
                counts.groups.add(&instance);
                order.insert(counts.rank(open_offers, at));
                missing -= 1;
            }
        }
        if missing == 0 && !returning.are_waiting {
            self.clear_rejects(id);
        } else {
            self.note_blocking_instances(&placement.target, placement.old, now.mono);
        }
    }

    /// Collects what decides where the missing instances of an app may start.
    fn placement(&self, target: TargetVersion) -> Placement {
        let id = target.app.id();
        let mut others = if target.app.constraints.is_empty() {
            Vec::new()
        } else {
            self.constrained_by(id, target.replace_before_ns)
        };
        if target.is_served {
            others.retain(|instance| instance.version_ns <= target.version_ns);
        }
        let lost = self.instances_of(id).filter(|(_, status)| status.awaits_replacement());
        let unconfirmed_agents = lost.map(|(instance, _)| instance.agent_id.clone()).collect();
        Placement { others, old: self.old_for_placing(id, &target), unconfirmed_agents, target }
    }

    /// Launches one instance from an offer, if it fits. Otherwise notes the reason.
    fn use_offer(
        &mut self,
        placement: &mut Placement,
        shared: &mut SharedUse,
        open_offer: &mut OpenOffer,
        missing: u32,
        now: Now,
    ) -> Option<Instance> {
        let Placement { target, others, old, unconfirmed_agents } = placement;
        let SharedUse { port_users, volume_users, placed, vacancies } = shared;
        let (app, OpenOffer { offer, left, free_milli_cpus, tasks, .. }) =
            (Arc::clone(&target.app), open_offer);
        let (host, agent_id) = (offer.hostname.as_str(), offer.agent_id.value.as_str());
        let usable = vacancies.usable_by(&app, agent_id, left, self.quota_limits(&app));
        let (volume_number, without_volumes) = match self.volume_number(&app, host, volume_users.iter()) {
            Ok(number) => (number, None),
            Err(reject) => (1, Some(reject)),
        };
        let forbidden =
            self.condition_refusal(&app, agent_id).or_else(|| old.forbids(offer)).or(without_volumes);
        let mut forbidden =
            forbidden.or_else(|| self.agent_refusal(target, offer, volume_users, missing, now));
        if unconfirmed_agents.contains(agent_id) {
            forbidden = Some(
                RejectReason::UnfulfilledConstraint
                    .because("an unreachable instance may still be running on this node"),
            );
        }
        let ports = PortUse { offered: &self.offered_ports, users: port_users, ending: &BTreeSet::new() };
        let found = match forbidden {
            Some(reject) => Err(reject.into()),
            None => matcher::matches(&app, offer, &usable, others, ports, &mut self.rng),
        };
        let found =
            found.and_then(|found| self.within_quota(&app, agent_id, &usable, found, placed, vacancies));
        let mismatch = match found.and_then(|found| with_disks(&app, left, found)) {
            Ok(found) => {
                for used in found.disks.iter().chain([&found.resources]) {
                    left.subtract(used).ok()?;
                }
                *free_milli_cpus -= app.counted_milli("cpus");
                placed.push(Arc::clone(&app));
                vacancies.fill(&app, agent_id);
                let number = self.container_number(target, volume_number, volume_users);
                let instance = self.instance(target, offer, found.ports.clone(), volume_number, None, now);
                let instance = Instance { number, ..instance };
                let launch = InstanceLaunch::new(&app, &instance, &found, volume_number, &offer.framework_id);
                tasks.push((instance.clone(), launch));
                port_users.add(&instance, &app);
                others.push(instance.clone());
                if app.volumes().next().is_some() || number.is_some() {
                    volume_users.push(instance.clone());
                }
                return Some(instance);
            }
            Err(mismatch) => mismatch,
        };
        old.find_blocking(&app, offer, &usable, others, ports, &mut self.rng);
        let mut reject = explain(mismatch, host, self.nodes.name(host), port_users);
        if let Some(holder) = vacancies.other_holder(&app, agent_id).filter(|_| reject.reason.is_shortage()) {
            reject.details += &format!(", excluding the capacity reserved for the replacement of {holder}");
        }
        if let Some(state) = self.apps.get_mut(app.id()) {
            state.rejects.insert(host.to_owned(), reject);
        }
        None
    }

    /// Why an instance must not start on the agent of an offer, regardless of its resources.
    fn agent_refusal(
        &self,
        target: &TargetVersion,
        offer: &v1::Offer,
        volume_users: &[Instance],
        missing: u32,
        now: Now,
    ) -> Option<Reject> {
        let (app, agent_id) = (&target.app, offer.agent_id.value.as_str());
        self.maintenance_refusal(app, offer, now.wall)
            .or_else(|| self.eviction_refusal(app, agent_id))
            .or_else(|| self.spread_refusal(app, offer, volume_users))
            .or_else(|| self.folder_refusal(app.id(), agent_id))
            .or_else(|| self.data_elsewhere(app, &offer.hostname, missing, now.mono))
            .or_else(|| self.lacks_image(app.id(), agent_id, now.mono).filter(|_| !target.is_served))
    }

    /// The instances that the constraints of an app take into account: those of the current configuration on machines
    /// that are reachable.
    pub(super) fn constrained_by(&self, id: &str, config_ns: i64) -> Vec<Instance> {
        let is_current = |(instance, status): &(&Arc<Instance>, &InstanceStatus)| {
            instance.version_ns >= config_ns
                && !status.has_ended()
                && !status.is_leaving()
                && !status.is_inactive()
        };
        let placed = self.instances_of(id).filter(is_current).map(|(instance, _)| instance.as_ref());
        placed.chain(self.unrecorded(id)).cloned().collect()
    }

    /// Instances for which the framework has not sent the ACCEPT yet.
    pub(super) fn launching(&self) -> impl Iterator<Item = &Instance> + Clone {
        self.launches.instances()
    }

    /// Instances of an app whose launch the registry has not recorded yet.
    pub(super) fn unrecorded(&self, id: &str) -> impl Iterator<Item = &Instance> + use<'_> {
        self.launches.of_app(id).filter(|instance| {
            let recorded = self.state.instances().get(&instance.instance_id);
            recorded.is_none_or(|recorded| recorded.task_id != instance.task_id)
        })
    }

    /// Counts where the instances of an app run or will start, without those that end or will be replaced. Recent
    /// failures count as instances: otherwise a machine on which every task fails would always look free. Among the
    /// agents of one machine, a compose service `ignores_failures`, because another agent would replace its container.
    fn placement_counts(&self, id: &str, config_ns: i64, ignores_failures: bool) -> PlacementCounts {
        let mut counts = PlacementCounts::default();
        let delay = self.apps.get(id).and_then(|app| app.delay.as_ref()).filter(|_| !ignores_failures);
        for (host, agent_id, failures) in delay.into_iter().flat_map(Delay::failures_by_agent) {
            counts.add(host, agent_id, failures);
        }
        for (instance, status) in self.instances_of(id) {
            let is_ending = status.killing || status.is_over() || status.is_leaving();
            if instance.version_ns >= config_ns && !is_ending && !status.is_inactive() {
                counts.add(&instance.host, &instance.agent_id, 1);
            }
        }
        for instance in self.unrecorded(id) {
            counts.add(&instance.host, &instance.agent_id, 1);
        }
        counts
    }

    /// A new instance, which returns to `reservation` if there is one.
    pub(super) fn instance(
        &mut self,
        target: &TargetVersion,
        offer: &v1::Offer,
        ports: Vec<u32>,
        volume_number: u32,
        reservation: Option<&Reservation>,
        now: Now,
    ) -> Instance {
        let app = &target.app;
        self.offered_ports.note_chosen(&offer.agent_id.value, app, &ports);
        let identity = self.identity(target, &offer.hostname, reservation);
        let containers: Vec<String> = app.containers().map(str::to_owned).collect();
        let first = containers.first().map_or("_app", String::as_str);
        Instance {
            task_id: format!("{}.{first}.{}", identity.instance_id, identity.incarnation),
            containers,
            app_id: app.id().to_owned(),
            version_ns: target.version_ns,
            agent_id: offer.agent_id.value.clone(),
            host: offer.hostname.clone(),
            ports,
            staged_ns: now.wall.nanos(),
            attributes: matcher::constrained(app, offer),
            volumes: self.recorded_volumes(app, volume_number),
            ..identity
        }
    }

    /// Accepts an offer, after the registry has recorded all instances to launch from it.
    pub(super) fn accept(&mut self, mut launch: Launch, now: Now, effects: &mut Vec<Effect>) {
        // The app may have changed while the registry recorded the instances. Skip those that it no longer needs.
        launch.tasks.retain(|(instance, _)| self.is_wanted(instance));
        for (instance, _) in &launch.tasks {
            self.note_progress(&instance.app_id, now.mono);
        }
        let launches = launch.tasks.into_iter();
        let launches: Vec<InstanceLaunch> = launches
            .map(|(instance, mut launch)| {
                launch.task_mut().into_iter().for_each(|task| self.fill_templates(&instance, task));
                let role = role_of_group(&instance.app_id, self.state.groups().created());
                let launch = launch.with_enforced_role(role.is_some());
                self.with_service_names(&instance, launch.with_claims(&launch_claims(self, &instance)))
            })
            .collect();
        let role = role_of(&launch.offer);
        let offer_ids = vec![launch.offer.id];
        if launches.is_empty() {
            self.demand.on_declined(&role);
            let decline = call::Decline { offer_ids, filters: None };
            self.call(call::Type::Decline, |call| call.decline = Some(decline), effects);
            return;
        }
        // Do not filter the rest of the offer: if instances are still missing, the framework asks for it with a
        // REVIVE.
        let filters = Some(v1::Filters { refuse_seconds: Some(0.0) });
        self.demand.on_accepted(&role);
        let accept = call::Accept { offer_ids, operations: operations(launches), filters };
        self.call(call::Type::Accept, |call| call.accept = Some(accept), effects);
    }

    /// Whether the registry holds the instance with this task, and the instance is not ending.
    fn is_wanted(&self, instance: &Instance) -> bool {
        let status = self.status_of(instance).filter(|status| status.instance.task_id == instance.task_id);
        status.is_some_and(|status| !status.killing && !status.removal_proposed)
    }

    /// Removes the recorded instances of an offer that became invalid with its subscription. They were never
    /// launched.
    pub(super) fn cancel_launch(&mut self, launch: Launch, effects: &mut Vec<Effect>) {
        for (instance, _) in launch.tasks {
            if self.instance_of(&instance.task_id).is_some() {
                self.propose_removal(&instance, effects);
            }
        }
    }

    pub(super) fn clear_rejects(&mut self, id: &str) {
        if let Some(app) = self.apps.get_mut(id) {
            app.rejects.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open_offer(host: &str, agent: &str) -> OpenOffer {
        let agent_id = v1::AgentId { value: agent.to_owned() };
        OpenOffer::new(v1::Offer { agent_id, hostname: host.to_owned(), ..Default::default() })
    }

    #[test]
    fn an_instance_changes_the_rank_of_other_agents_only_if_the_hosts_differ() {
        for (third_host, is_changed) in [("a", false), ("b", true)] {
            let offers = [open_offer("a", "1"), open_offer("a", "2"), open_offer(third_host, "3")];
            let mut counts = PlacementCounts { is_one_host: are_of_one_host(&offers), ..Default::default() };
            let before = counts.rank(&offers, 1);
            counts.add("a", "1", 1);
            assert_eq!(counts.rank(&offers, 1) != before, is_changed, "{third_host}");
            assert!(counts.rank(&offers, 0) > counts.rank(&offers, 1), "the other agent comes first");
        }
    }
}
