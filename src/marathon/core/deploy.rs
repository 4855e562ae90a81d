//! Reconciles an app's desired instances with its actual ones: counts missing instances, kills surplus ones, and
//! advances deployments.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mesita_api::v1::TaskState;
#[cfg(planted)]
use mesita_base::planted::{self, Bug};
use mesita_base::time::{Mono, Now};
use mesita_controllers::{Health, has_outdated_task, held_instances, is_held_by_plan};
use mesita_definitions::{AppSpec, KillSelection, UpgradeLimits, upgrade_limits};
use mesita_messages::release_plan::Order;
use mesita_state::Instance;

use super::app_state::AppState;
use super::definitions::Version;
use super::demand::MissingInstances;
use super::instance_status::InstanceStatus;
use super::io::Effect;
use super::launch::PlacementCounts;
use super::spread::GroupCounts;
use super::state::Services;

/// Shortest time until the framework looks at an app again, so that a deadline in the past does not make the loop spin.
pub(super) const MIN_TIMER_DELAY: Duration = Duration::from_millis(1);

/// The instances of one app, grouped by configuration and state.
#[derive(Default)]
struct InstanceGroups<'a> {
    /// Instances of the current configuration, except those that are ending.
    new: Vec<(&'a Arc<Instance>, &'a InstanceStatus)>,
    /// Instances of earlier configurations, except those that are ending.
    old: Vec<(&'a Arc<Instance>, &'a InstanceStatus)>,
    /// Number of instances that are being killed, or have ended and are still recorded. Each keeps its place until
    /// then, so that the framework does not replace it twice.
    ending: usize,
    /// Number of instances of earlier configurations that are being killed. The upgrade continues until there is
    /// none.
    ending_old: usize,
    /// Number of ending instances of earlier configurations that were not healthy when their end began.
    ending_unhealthy: usize,
    /// Instances of earlier configurations whose tasks ended and are not started again. Nothing of them has to end
    /// before their successors start.
    replaced: Vec<&'a Arc<Instance>>,
    /// Number of instances whose launch the registry has not recorded yet.
    launching: usize,
    /// The master has not reported the state of every instance, so the framework cannot know which ones it may kill.
    has_unconfirmed: bool,
}

/// The version of an app that should run now.
pub(super) struct TargetVersion {
    pub(super) version_ns: i64,
    pub(super) app: Arc<AppSpec>,
    /// Instances with an earlier version have another configuration, and are replaced. `i64::MIN` while the app waits
    /// for its deployment step or its dependencies: then no instance is replaced.
    pub(super) replace_before_ns: i64,
    /// The first version with the configuration that new instances get. While the app waits for its deployment step,
    /// this is the configuration before the deployment.
    pub(super) new_instances_config_ns: i64,
    /// The app waits for its deployment step, its dependencies, or the launch of its served version. Until then all its
    /// instances stay, whatever their version.
    pub(super) waits: bool,
    /// This is an earlier version that has served ([`super::served`]). Instances of later ones do not take its places.
    pub(super) is_served: bool,
}

impl TargetVersion {
    /// Whether a version has the configuration that new instances get.
    pub(super) fn has_config_of(&self, version_ns: i64) -> bool {
        version_ns >= self.new_instances_config_ns && (!self.is_served || version_ns <= self.version_ns)
    }
}

impl Services {
    /// Returns the version of an app that should run now. `None` if the app was removed, if it is new and waits for its
    /// deployment step or its dependencies, or if the cluster stops.
    pub(super) fn target_version(&self, id: &str) -> Option<TargetVersion> {
        let app = self.apps.get(id).filter(|_| !self.ends_all)?;
        let definitions = app.definitions()?;
        let waits_for_step = self.waits_for_earlier_step(id);
        let waits = waits_for_step || self.waits_for_dependencies(id);
        let served = self.served_target(id, waits);
        let waits = waits || served.is_some();
        let version = if let Some(served) = served {
            served
        } else if waits {
            // A version that never started could miss its own dependencies. After a restart of the whole cluster, an
            // app waits for its dependencies again, and must not go back to its earlier version.
            let had_its_turn = waits_for_step && !self.progress.awaits_first_start(id);
            let may_start = |before: &&Version| {
                app.has_launched(before.config_ns) || (had_its_turn && before.app.depends_on.is_empty())
            };
            definitions.before.as_ref().filter(may_start)?
        } else {
            &definitions.current
        };
        // Every version is later than `i64::MIN`, so no instance counts as old while the app waits.
        let replace_before_ns = if waits { i64::MIN } else { definitions.config_ns };
        Some(TargetVersion {
            version_ns: version.version_ns,
            app: Arc::clone(&version.app),
            replace_before_ns,
            new_instances_config_ns: version.config_ns,
            waits,
            is_served: served.is_some(),
        })
    }

    fn group_instances(&self, id: &str, config_ns: i64) -> InstanceGroups<'_> {
        let mut groups = InstanceGroups::default();
        for (instance, status) in self.instances_of(id) {
            if !status.removal_proposed && status.is_inactive() {
                continue;
            }
            if status.is_leaving() {
                continue;
            }
            #[cfg(planted)]
            if planted::has(Bug::RunAgain) && status.has_ended() {
                continue;
            }
            let is_old = instance.version_ns < config_ns;
            groups.has_unconfirmed |= !status.confirmed && !status.is_over();
            if status.killing || status.removal_proposed {
                groups.ending += 1;
                groups.ending_old += usize::from(is_old && !status.removal_proposed);
                groups.ending_unhealthy += usize::from(is_old && !status.was_healthy);
            } else if is_old && status.has_ended() {
                groups.replaced.push(instance);
            } else if is_old {
                groups.old.push((instance, status));
            } else {
                groups.new.push((instance, status));
            }
        }
        groups.launching = self.unrecorded(id).count();
        groups
    }

    /// Brings one app closer to its desired state: kills surplus instances, starts due health checks, and notes how
    /// many instances are missing.
    pub(super) fn settle_app(&mut self, id: &str, now: Now, effects: &mut Vec<Effect>) {
        self.note_roles(id);
        let head_start_end = self.advance_head_start(id, now.mono);
        let next_route_check = self.check_routes(id, now.mono, effects);
        let turn_end = self.advance_served(id, now.mono);
        self.note_absent_dependencies(id);
        self.note_departures(id);
        let pause_end = self.advance_pauses(id, now.mono);
        let min_run_end = self.advance_min_runs(id, now.mono);
        self.follow_replacement(id);
        self.skip_needless_rotation(id);
        self.release_unneeded(id, effects);
        self.acknowledge_recorded_ends(id, effects);
        self.check_timeouts(id, now, effects);
        let next_image_load = self.request_image_loads(id, now.mono, effects);
        let room_search_end = self.search_room_without_offers(id, now);
        self.kill_surplus(id, now, effects);
        let stuck_kill_end = self.give_up_stuck_kills(id, now.mono, effects);
        let next_ping = self.next_peer_check(id, now.mono);
        self.probe(id, now, effects);
        let next_readiness_check = self.check_readiness(id, now, effects);
        let missing = self.missing_ignoring_delay(id);
        let delayed = self.launch_delay_end(id, now.mono).filter(|_| missing > 0);
        let target = self.target_version(id).filter(|_| missing > 0 && delayed.is_none());
        let target = target.filter(|target| self.may_launch(&target.app));
        let due = target.map(|target| MissingInstances {
            version_ns: target.version_ns,
            count: missing,
            role: target.app.role.clone(),
        });
        self.demand.set(id, due);
        if missing == 0 {
            self.clear_rejects(id);
        }
        if self.apps.get(id).is_some_and(AppState::has_free_ids)
            && self.is_done(id)
            && let Some(app) = self.apps.get_mut(id)
        {
            app.forget_free_ids();
        }
        let is_quiet = missing == 0
            && self.launches.of_app(id).next().is_none()
            && !self.instances_of(id).any(|(_, status)| status.is_coming());
        let next_failure_check = self.forget_failures(id, is_quiet, now.mono);
        let in_place_kill = self.in_place_kill_deadline(id, now.mono);
        let instance_deadlines = self.instances_of(id).filter_map(|(_, status)| status.deadline());
        let next = instance_deadlines
            .chain(delayed)
            .chain(next_failure_check)
            .chain(in_place_kill)
            .chain(stuck_kill_end)
            .chain(min_run_end);
        let next =
            next.chain(next_readiness_check).chain(head_start_end).chain(pause_end).chain(room_search_end);
        let next = next.chain(next_image_load).chain(next_ping).chain(next_route_check).chain(turn_end).min();
        let next = next.map(|at| at.max(now.mono.after(MIN_TIMER_DELAY)));
        self.timers.set(&id.to_owned(), next);
    }

    /// Kills tasks that do not start in time, and forgets tasks that were unreachable for too long.
    fn check_timeouts(&mut self, id: &str, now: Now, effects: &mut Vec<Effect>) {
        let (mut overdue, mut expunged, state) = (Vec::new(), Vec::new(), Arc::clone(&self.state));
        for status in self.apps.get_mut(id).into_iter().flat_map(AppState::statuses_mut) {
            if status.is_coming() {
                status.pending_since.get_or_insert(now.mono);
            }
            if status.overdue_at().is_some_and(|at| at <= now.mono) {
                overdue.push((Arc::clone(&status.instance), status.launch_timeout()));
            }
            if status.is_given_up(now.mono) || status.has_lost_volumes(&state) {
                expunged.push(Arc::clone(&status.instance));
            }
        }
        for (instance, timeout) in overdue {
            let message = format!("killed because it was not running {} s after launch", timeout.as_secs());
            self.record_failure(&instance, TaskState::TaskFailed, message, now, effects);
            self.kill(&instance, now, effects);
        }
        expunged.extend(self.replaced_unreachable_instances(id));
        expunged.extend(self.wiped_instances(id));
        for instance in expunged {
            self.propose_removal(&instance, effects);
        }
    }

    /// Returns how many instances of an app may be launched now.
    pub(super) fn missing(&self, id: &str, now: Now) -> u32 {
        if self.launch_delay_end(id, now.mono).is_some() { 0 } else { self.missing_ignoring_delay(id) }
    }

    /// Until when the version that should run now may not launch, because its tasks have failed.
    fn launch_delay_end(&self, id: &str, now: Mono) -> Option<Mono> {
        if self.target_version(id)?.is_served {
            return self.apps.get(id)?.served.delayed_until(now);
        }
        self.delayed_until(id, now)
    }

    pub(super) fn missing_ignoring_delay(&self, id: &str) -> u32 {
        let Some(target) = self.target_version(id) else { return 0 };
        if target.is_served {
            return u32::try_from(self.missing_served(id)).unwrap_or(u32::MAX);
        }
        let groups = self.group_instances(id, target.replace_before_ns);
        let new = groups.new.len() + groups.launching;
        // Only an upgrade may exceed the number of instances in the definition. Without an upgrade, the framework
        // replaces a killed instance after it has ended, under the same instance id.
        let upgrade = !groups.old.is_empty() || groups.ending_old > 0;
        let limit = if upgrade { self.upgrade_limits(&target).max_running } else { target.app.instances() };
        let room = limit.saturating_sub(groups.old.len() + groups.ending + new);
        u32::try_from(target.app.instances().saturating_sub(new).min(room)).unwrap_or(u32::MAX)
    }

    /// Whether an app waits for an earlier step of a deployment.
    pub(super) fn waits_for_earlier_step(&self, id: &str) -> bool {
        self.progress.is_waiting(id)
    }

    /// Kills instances that should not run: all if the cluster stops, those of removed apps, those beyond the wanted
    /// number, and old ones as far as the limits of the upgrade allow.
    fn kill_surplus(&mut self, id: &str, now: Now, effects: &mut Vec<Effect>) {
        // The definition of an app may be damaged. Then its instances stay.
        let removed = !self.state.apps().contains_key(id);
        // Another app that is being stopped, too, may still need this one.
        let stays = self.ends_after(id).is_some();
        let alive = self.instances_of(id).filter(|(_, status)| !status.removal_proposed);
        let is_released = |instance: &Instance| self.state.reservations().is_released(&instance.instance_id);
        let mut victims: Vec<Arc<Instance>> = alive
            .filter(|(instance, status)| {
                status.killing
                    || is_released(instance)
                    || !stays && (removed || self.ends_all && !status.has_ended())
            })
            .map(|(instance, _)| Arc::clone(instance))
            .collect();
        if !stays {
            victims.extend(self.replaced_instances(id));
        }
        let held = held_instances(self, id);
        let stays = stays || self.replica_update_wait(id).is_some();
        let target = self.target_version(id).filter(|target| !target.waits && !stays);
        let target =
            target.filter(|target| !self.awaits_images(id, target) && !self.awaits_healthy_node(target));
        let unneeded =
            target.as_ref().map(|target| self.unneeded_instances(id, target, now.mono)).unwrap_or_default();
        let is_old = |instance: &&Arc<Instance>| {
            target.as_ref().is_some_and(|one| instance.version_ns < one.replace_before_ns)
        };
        let planned = target.as_ref().map(|target| self.blocking_instances(target)).unwrap_or_default();
        let replaced: Vec<Arc<Instance>> =
            unneeded.iter().filter(is_old).chain(&held).chain(&planned).cloned().collect();
        let has_room = self.hold_capacity(id, &replaced, effects) || replaced.is_empty();
        if has_room
            && !held.is_empty()
            && (!is_held_by_plan(self, id) || self.confirm_peers(id, now.mono, effects))
        {
            victims.extend(held);
        }
        let is_update = !unneeded.is_empty() && has_outdated_task(self, id);
        if has_room && target.is_some() && (!is_update || self.confirm_peers(id, now.mono, effects)) {
            self.note_replaced(id, &unneeded);
            victims.extend(unneeded);
        }
        for instance in victims {
            self.kill(&instance, now, effects);
        }
    }

    /// The instances beyond the wanted number, and the old ones that the upgrade may end now.
    fn unneeded_instances(&self, id: &str, target: &TargetVersion, now: Mono) -> Vec<Arc<Instance>> {
        let groups = self.group_instances(id, target.replace_before_ns);
        let has_new = !groups.new.is_empty() || groups.launching > 0;
        let mut unneeded = Vec::new();
        if !groups.has_unconfirmed && self.may_launch(&target.app) {
            unneeded.extend(self.instances_to_end_first(id, target, now));
        }
        unneeded.extend(groups.replaced.iter().map(|instance| Arc::clone(instance)));
        let served_ns = self.served_version(id).map_or(i64::MAX, |served| served.version_ns);
        unneeded.extend(surplus(&target.app, self.upgrade_limits(target), groups, served_ns));
        if has_new {
            // Served instances that start again are not broken, and give no further place to a version that was never healthy.
            unneeded.retain(|instance| !self.served_status(instance).is_some_and(InstanceStatus::is_coming));
        }
        unneeded
    }

    /// How many instances an upgrade keeps healthy, and how many it lets run.
    fn upgrade_limits(&self, target: &TargetVersion) -> UpgradeLimits {
        if !self.may_launch(&target.app) {
            // No new instance can start, so each old one is still needed.
            return UpgradeLimits { min_healthy: usize::MAX, max_running: usize::MAX };
        }
        let is_planned =
            self.replacement(target).is_some_and(|plan| matches!(plan.order, Order::StopFirst(_)));
        upgrade_limits(&target.app, is_planned || self.is_making_room(target), self.pausing_instances(target))
    }

    /// Whether an app is in its desired state, or cannot reach it without another deployment. An app is in its desired
    /// state if it was removed and has no instances left, or if all instances are new, and are healthy or have
    /// completed. The desired state of an app whose definition cannot be read is unknown.
    pub(super) fn is_done(&self, id: &str) -> bool {
        let Some(definitions) = self.definitions(id) else { return !self.apps.contains_key(id) };
        let groups = self.group_instances(id, definitions.config_ns);
        if self.failed_dependency(id).is_some() {
            return true;
        }
        let desired_instances = definitions.current.app.instances();
        let has_failed =
            |status: &InstanceStatus| status.instance.end.as_ref().is_some_and(|end| !end.succeeded);
        let awaits_readiness = self.awaits_readiness(id);
        let is_ready = |status: &InstanceStatus| {
            status.is_healthy_or_completed() && (!awaits_readiness || status.has_passed_readiness())
        };
        // The old version runs on if the new one has failed for good.
        let is_replaced = groups.old.is_empty() || groups.new.iter().any(|(_, status)| has_failed(status));
        is_replaced
            && groups.replaced.is_empty()
            && !self.instances_of(id).any(|(_, status)| status.must_move())
            && groups.ending == 0
            && groups.launching == 0
            && groups.new.len() == desired_instances
            && groups.new.iter().all(|(_, status)| is_ready(status) || has_failed(status))
    }
}

/// The instances of an app that should be killed now. Old instances of a later version than `served_ns` go first, because
/// none of them was healthy.
fn surplus(
    app: &AppSpec,
    limits: UpgradeLimits,
    groups: InstanceGroups<'_>,
    served_ns: i64,
) -> Vec<Arc<Instance>> {
    if groups.has_unconfirmed {
        return Vec::new();
    }
    let desired_instances = app.instances();
    let (mut new, mut old) = (groups.new, groups.old);
    let too_many = new.len().saturating_sub(desired_instances);
    if too_many > 0 {
        sort_for_killing(app, &mut new);
    }
    let mut victims: Vec<Arc<Instance>> =
        new.drain(..too_many).map(|(instance, _)| Arc::clone(instance)).collect();
    if old.is_empty() {
        return victims;
    }
    sort_for_killing(app, &mut old);
    old.sort_by_key(|(instance, status)| (instance.version_ns <= served_ns, status.health()));
    // Keep as many healthy instances as required, but always kill those beyond the allowed number (Marathon's rolling
    // restart).
    let ready = new.iter().filter(|(_, status)| status.is_proven());
    let healthy_new = ready.filter(|(_, status)| status.is_healthy_or_completed()).count();
    let healthy = healthy_new + old.iter().filter(|(_, status)| status.is_healthy_or_completed()).count();
    let above = (new.len() + old.len())
        .saturating_sub(limits.max_running)
        .max(old.len().saturating_sub(desired_instances));
    // Unhealthy instances that are already ending use up part of the kills allowed now.
    let allowed_kills = healthy.saturating_sub(limits.min_healthy).saturating_sub(groups.ending_unhealthy);
    let mut allowed_kills = allowed_kills.max(above);
    let full = new.len() + old.len() + groups.ending + groups.launching >= limits.max_running;
    if allowed_kills == 0 && groups.ending == 0 {
        // Each healthy new instance replaces an old one, even if that never became healthy. Otherwise the upgrade from
        // a broken version would wait until its health check has failed for good.
        allowed_kills = old.len().saturating_sub(desired_instances.saturating_sub(healthy_new));
    }
    if allowed_kills == 0 && full && groups.ending == 0 {
        // The upgrade is stuck because every place is taken. Kill unhealthy instances to make room. If enough others
        // are healthy, there is no need to wait for the first result of a health check, which a broken version may never give.
        let spared = if healthy >= limits.min_healthy { Health::Healthy } else { Health::Unknown };
        let unhealthy = old.iter().filter(|(_, status)| status.health() < spared).count();
        allowed_kills = unhealthy.min(desired_instances.saturating_sub(new.len() + groups.launching));
    }
    victims.extend(old.iter().take(allowed_kills).map(|(instance, _)| Arc::clone(instance)));
    victims
}

/// Sorts instances in the order in which to kill them: first those in the largest group of a constraint `GROUP_BY`,
/// then the least advanced ones, then those on the machine with the most instances, then by age as the app's
/// `killSelection` says.
fn sort_for_killing(app: &AppSpec, list: &mut [(&Arc<Instance>, &InstanceStatus)]) {
    // After a cancelled drain, an instance and its replacement have the same number.
    let numbers: BTreeSet<u32> = list.iter().filter_map(|(instance, _)| instance.number).collect();
    if list.len() > app.instances() && numbers.len() == list.len() {
        // As with Docker Compose, the containers with the highest numbers go.
        return list.sort_by_key(|(instance, _)| Reverse(instance.number));
    }
    let weight = |status: &InstanceStatus| match status.state {
        _ if status.has_ended() => 0,
        TaskState::TaskUnreachable => 0,
        TaskState::TaskStaging => 1,
        TaskState::TaskStarting => 2,
        _ if !status.is_healthy() => 3,
        _ => 4,
    };
    let oldest_first = app.kill_selection == KillSelection::OldestFirst;
    list.sort_by_key(|(instance, status)| {
        let age = if oldest_first { instance.staged_ns } else { i64::MAX - instance.staged_ns.max(0) };
        (weight(status), age)
    });
    // Count for each instance how many others remain in its group and on its machine after its end. Kill those with the
    // highest counts first.
    let (mut counts, mut groups) = (PlacementCounts::default(), GroupCounts::new(app));
    let (mut in_group, mut on_machine) = (BTreeMap::new(), BTreeMap::new());
    for (instance, _) in list.iter().rev() {
        let (id, host, agent_id) = (&instance.instance_id, &instance.host, &instance.agent_id);
        in_group.insert(id.clone(), Reverse(groups.beside(instance)));
        on_machine.insert(id.clone(), Reverse(counts.at(host, agent_id)));
        counts.add(host, agent_id, 1);
        groups.add(instance);
    }
    list.sort_by_key(|(instance, status)| {
        let id = &instance.instance_id;
        (in_group.get(id).copied(), weight(status), on_machine.get(id).copied())
    });
}
