//! Serves the controllers' queries about the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesita_base::time::{Mono, Timestamp};
use mesita_controllers::{
    AppsView, ClusterView, EndedInstance, Eviction, EvictionView, InstanceView, Items, KnownAgent, Nodes,
    OperationsView, PlacementView, Records, ReleasesView, Scale, VolumesView,
};
use mesita_definitions::{AppSpec, Apps, Surroundings};
use mesita_state::{Instance, Reservation, State};

use crate::core::Services;
use crate::core::departures::Departure;
use crate::core::instance_status::InstanceStatus;
use crate::core::nodes::with_placement;
use crate::core::placement_failure::{offer_of, planned_instance, refusal};
use crate::core::spread::GroupCounts;
use crate::core::unreachable::has_data_on_machine;

impl InstanceStatus {
    pub(super) fn view(&self) -> InstanceView<'_> {
        InstanceView {
            instance: &self.instance,
            app: self.app.as_deref(),
            state: self.state,
            confirmed: self.confirmed,
            started: self.started,
            running_since: self.running_since,
            is_unreachable: self.unreachable.is_some(),
            is_inactive: self.is_inactive(),
            killing: self.killing,
            removal_proposed: self.removal_proposed,
            has_ended: self.has_ended(),
            is_over: self.is_over(),
            must_move: self.must_move(),
            keeps_running: self.is_probed(),
            is_healthy_or_completed: self.is_healthy_or_completed(),
            is_ready: self.is_ready(),
            has_closed_route: !self.has_ended() && self.route_check.closed_port().is_some(),
            health: self.health(),
            role: self.role(),
            agent_health_cause: self.agent_health_cause.as_deref(),
        }
    }
}

impl AppsView for Services {
    fn state(&self) -> &State {
        &self.state
    }

    fn is_shutting_down(&self) -> bool {
        self.ends_all
    }

    fn are_tasks_reconciled(&self) -> bool {
        self.is_confirmed()
    }

    fn app(&self, id: &str) -> Option<&AppSpec> {
        self.app(id)
    }

    fn app_ids_from(&self, first: &str) -> Items<'_, &str> {
        Box::new(self.apps.range(first.to_owned()..).map(|(id, _)| id.as_str()))
    }

    fn stored_apps(&self) -> &Apps {
        &self.known_apps.apps
    }

    fn statuses(&self, id: &str) -> Items<'_, InstanceView<'_>> {
        Box::new(self.instances_of(id).map(|(_, status)| status.view()))
    }

    fn has_unrecorded_launch(&self, id: &str) -> bool {
        self.unrecorded(id).next().is_some()
    }

    fn missing_instances(&self, id: &str) -> u32 {
        self.missing_ignoring_delay(id)
    }

    fn has_deployment(&self, id: &str) -> bool {
        self.progress.is_deployed(id)
    }

    fn reasons(&self, id: &str, now: Mono) -> Vec<String> {
        self.reasons(id, now)
    }

    fn failed_dependency(&self, id: &str) -> Option<String> {
        self.failed_dependency(id)
    }

    fn image_problem(&self, instance: &Instance) -> Option<String> {
        Some(self.lacks_image(&instance.app_id, &instance.agent_id, Mono::default())?.details)
    }
}

impl ClusterView for Services {
    fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    fn records(&self) -> &Records {
        &self.records
    }

    fn knows_repositories(&self) -> bool {
        self.knows_repositories
    }

    fn has_copy_records(&self) -> bool {
        self.has_copy_records
    }

    fn apps_with_volume(&self, name: &str) -> Items<'_, &String> {
        Box::new(self.references.volume_users(name))
    }
}

impl ReleasesView for Services {
    fn has_one_node(&self) -> bool {
        self.has_one_node
    }

    fn definitions_in(&self, state: &State) -> (Apps, i64) {
        self.definitions_in(state)
    }

    fn changed_secrets(&self, id: &str) -> BTreeSet<&str> {
        self.changed_secrets(id)
    }

    fn ended(&self, id: &str) -> Items<'_, EndedInstance<'_>> {
        Box::new(self.ended(id))
    }

    fn is_delayed(&self, id: &str) -> bool {
        self.apps.get(id).is_some_and(|app| app.delay.is_some())
    }

    fn unstarted(&self, id: &str) -> Option<&AppSpec> {
        self.unstarted(id).map(|definitions| &*definitions.current.app)
    }

    fn waits_for_others(&self, id: &str) -> bool {
        self.waits_for_dependencies(id) || self.waits_for_earlier_step(id)
    }

    fn awaits_completion_of(&self, id: &str) -> Option<&str> {
        self.awaits_completion_of(id)
    }

    fn recent_end_count(&self, id: &str, now: Mono) -> u32 {
        self.recent_end_count(id, now)
    }

    fn last_end(&self, id: &str, now: Mono) -> Option<(Timestamp, bool)> {
        self.last_end(id, now)
    }

    fn blocked(&self, id: &str, now: Mono) -> Option<String> {
        self.blocked(id, now)
    }

    fn on_nodes(&self, stored: &Arc<AppSpec>) -> Arc<AppSpec> {
        let placed =
            with_placement(&self.nodes, &self.windows, self.state.images(), stored, self.has_one_node);
        Scale::apply(self.records.scale(stored.id()), placed)
    }

    fn surroundings(&self, old: &AppSpec, new: &AppSpec, apps: &Apps) -> Surroundings {
        self.surroundings(old, new, apps)
    }

    fn lacks_quota(&self, additional: &[&AppSpec]) -> bool {
        self.lacks_quota(additional)
    }

    fn lacks_quota_without(&self, additional: &[&AppSpec], stopped: &BTreeSet<String>) -> bool {
        self.lacks_quota_without(additional, stopped)
    }
}

impl PlacementView for Services {
    fn launching(&self) -> Items<'_, &Instance> {
        Box::new(self.launching())
    }

    fn placement_refusal(&self, app: &AppSpec, agent: &KnownAgent, others: &[Instance]) -> Option<String> {
        let failure = refusal(app, &agent.info, others, &self.lasting_port_users(app))?;
        Some(format!("{} ({})", failure.reason, failure.remedy))
    }

    fn planned_instance(&self, app: &AppSpec, agent: &KnownAgent) -> Instance {
        planned_instance(app, &agent.info)
    }
}

impl VolumesView for Services {
    fn unknown_tasks(&self) -> &BTreeMap<String, String> {
        &self.unknown_tasks
    }

    fn highest_volume_number(&self, app: &AppSpec) -> u32 {
        self.highest_volume_number(app)
    }

    fn awaited_reservations(&self, id: &str) -> Vec<Arc<Reservation>> {
        self.vacant_reservations(id, self.missing_ignoring_delay(id))
    }

    fn is_in_use(&self, reservation: &Reservation) -> bool {
        self.is_in_use(reservation)
    }
}

impl EvictionView for Services {
    fn eviction(&self) -> Option<&Eviction> {
        self.eviction.as_ref()
    }

    fn status_of_task(&self, task_id: &str) -> Option<InstanceView<'_>> {
        self.status_of(&*self.instance_of(task_id)?).map(InstanceStatus::view)
    }

    fn is_done(&self, id: &str) -> bool {
        self.is_done(id)
    }

    fn can_move(&self, app: &AppSpec, instance: &Instance) -> bool {
        self.departure(app, instance, true) == Some(Departure::Moves)
    }

    fn keeps_spread(&self, app: &AppSpec, moved: &Instance, to: &KnownAgent, others: &[Instance]) -> bool {
        let mut groups = GroupCounts::new(app);
        others.iter().for_each(|other| groups.add(other));
        groups.at(&offer_of(&to.info)) <= groups.beside(moved)
    }
}

impl OperationsView for Services {
    fn has_maintenance(&self, agent_id: &str) -> bool {
        self.windows.vacates(agent_id)
    }

    fn is_any_missing(&self) -> bool {
        self.demand.is_any_missing()
    }

    fn has_data_on_machine(&self, instance: &Instance) -> bool {
        has_data_on_machine(&self.state, instance)
    }
}
