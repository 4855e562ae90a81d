//! Views of a fake cluster in which the test starts and stops every task. It has no constraints, delays or
//! dependencies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesita_api::v1::TaskState;
use mesita_base::time::{Mono, Timestamp};
use mesita_definitions::{AppSpec, Apps, Surroundings};
use mesita_state::{Instance, Reservation, State};

use crate::{
    AppsView, ClusterView, EndedInstance, Eviction, EvictionView, Health, InstanceView, Items, KnownAgent,
    Nodes, OperationsView, PlacementView, Records, ReleasesView, VolumesView,
};

#[derive(Default)]
pub(super) struct Cluster {
    pub(super) state: State,
    pub(super) records: Records,
    pub(super) nodes: Nodes,
    pub(super) stored_apps: Apps,
    /// With the numbers of instances that the autoscaler has chosen.
    pub(super) apps: Apps,
    pub(super) eviction: Option<Eviction>,
    /// The ids of the tasks whose health checks fail.
    pub(super) unhealthy: BTreeSet<String>,
    pub(super) unknown_tasks: BTreeMap<String, String>,
}

impl Cluster {
    fn all_statuses(&self) -> impl Iterator<Item = InstanceView<'_>> {
        self.state.instances().values().map(|instance| {
            let has_ended = instance.end.is_some();
            let is_healthy = !has_ended && !self.unhealthy.contains(&instance.task_id);
            InstanceView {
                instance,
                app: self.app(&instance.app_id),
                state: if has_ended { TaskState::TaskFinished } else { TaskState::TaskRunning },
                confirmed: true,
                started: instance.started_ns.map(Timestamp::from_nanos),
                running_since: None,
                is_unreachable: !self.is_reachable(&instance.agent_id),
                is_inactive: false,
                killing: false,
                removal_proposed: false,
                has_ended,
                is_over: has_ended,
                must_move: false,
                keeps_running: !has_ended,
                has_closed_route: false,
                is_healthy_or_completed: is_healthy || instance.end.as_ref().is_some_and(|end| end.succeeded),
                is_ready: is_healthy,
                role: None,
                health: if is_healthy { Health::Healthy } else { Health::Unhealthy },
                agent_health_cause: None,
            }
        })
    }
}

impl AppsView for Cluster {
    fn state(&self) -> &State {
        &self.state
    }
    fn is_shutting_down(&self) -> bool {
        false
    }
    fn are_tasks_reconciled(&self) -> bool {
        true
    }
    fn app(&self, id: &str) -> Option<&AppSpec> {
        self.apps.get(id).map(Arc::as_ref)
    }
    fn app_ids_from(&self, first: &str) -> Items<'_, &str> {
        let first = first.to_owned();
        Box::new(self.apps.ids().filter(move |id| *id >= first.as_str()))
    }
    fn stored_apps(&self) -> &Apps {
        &self.stored_apps
    }
    fn statuses(&self, id: &str) -> Items<'_, InstanceView<'_>> {
        let id = id.to_owned();
        Box::new(self.all_statuses().filter(move |status| status.instance.app_id == id))
    }
    fn has_unrecorded_launch(&self, _: &str) -> bool {
        false
    }
    fn missing_instances(&self, id: &str) -> u32 {
        let wanted = self.app(id).map_or(0, AppSpec::instances);
        u32::try_from(wanted.saturating_sub(self.statuses(id).count())).expect("few instances")
    }
    fn has_deployment(&self, _: &str) -> bool {
        false
    }
    fn reasons(&self, _: &str, _: Mono) -> Vec<String> {
        Vec::new()
    }
    fn failed_dependency(&self, _: &str) -> Option<String> {
        None
    }
    fn image_problem(&self, _: &Instance) -> Option<String> {
        None
    }
}

impl ClusterView for Cluster {
    fn nodes(&self) -> &Nodes {
        &self.nodes
    }
    fn records(&self) -> &Records {
        &self.records
    }
    fn knows_repositories(&self) -> bool {
        true
    }

    fn has_copy_records(&self) -> bool {
        true
    }
    fn apps_with_volume(&self, name: &str) -> Items<'_, &String> {
        let name = name.to_owned();
        let users = self.apps.iter().filter(move |(_, app)| app.volumes().any(|volume| volume == name));
        Box::new(users.map(|(id, _)| id))
    }
}

impl ReleasesView for Cluster {
    fn has_one_node(&self) -> bool {
        self.nodes.agents().count() == 1
    }
    fn definitions_in(&self, state: &State) -> (Apps, i64) {
        let newest = state.apps().values().map(|entry| entry.current.version_ns).max();
        (self.stored_apps.clone(), newest.unwrap_or(0))
    }
    fn changed_secrets(&self, _: &str) -> BTreeSet<&str> {
        BTreeSet::new()
    }
    fn ended(&self, id: &str) -> Items<'_, EndedInstance<'_>> {
        let instances = self.statuses(id).map(|status| status.instance.as_ref());
        Box::new(
            instances.filter_map(|instance| Some(EndedInstance { instance, end: instance.end.as_ref()? })),
        )
    }
    fn is_delayed(&self, _: &str) -> bool {
        false
    }
    fn unstarted(&self, id: &str) -> Option<&AppSpec> {
        if self.statuses(id).next().is_some() { None } else { self.app(id) }
    }
    fn waits_for_others(&self, _: &str) -> bool {
        false
    }
    fn awaits_completion_of(&self, _: &str) -> Option<&str> {
        None
    }
    fn recent_end_count(&self, _: &str, _: Mono) -> u32 {
        0
    }
    fn last_end(&self, _: &str, _: Mono) -> Option<(Timestamp, bool)> {
        None
    }
    fn blocked(&self, _: &str, _: Mono) -> Option<String> {
        None
    }
    fn on_nodes(&self, stored: &Arc<AppSpec>) -> Arc<AppSpec> {
        Arc::clone(stored)
    }
    fn surroundings(&self, _: &AppSpec, new: &AppSpec, _: &Apps) -> Surroundings {
        Surroundings::unknown(new)
    }
    fn lacks_quota(&self, _: &[&AppSpec]) -> bool {
        false
    }
    fn lacks_quota_without(&self, _: &[&AppSpec], _: &BTreeSet<String>) -> bool {
        false
    }
}

impl PlacementView for Cluster {
    fn launching(&self) -> Items<'_, &Instance> {
        Box::new(std::iter::empty())
    }
    fn placement_refusal(&self, _: &AppSpec, _: &KnownAgent, _: &[Instance]) -> Option<String> {
        None
    }
    fn planned_instance(&self, app: &AppSpec, agent: &KnownAgent) -> Instance {
        Instance {
            app_id: app.id().to_owned(),
            agent_id: agent.id().to_owned(),
            host: agent.info.hostname.clone(),
            ..Instance::default()
        }
    }
}

impl VolumesView for Cluster {
    fn unknown_tasks(&self) -> &BTreeMap<String, String> {
        &self.unknown_tasks
    }
    fn highest_volume_number(&self, _: &AppSpec) -> u32 {
        1
    }
    fn awaited_reservations(&self, _: &str) -> Vec<Arc<Reservation>> {
        Vec::new()
    }
    fn is_in_use(&self, _: &Reservation) -> bool {
        false
    }
}

impl EvictionView for Cluster {
    fn eviction(&self) -> Option<&Eviction> {
        self.eviction.as_ref()
    }
    fn status_of_task(&self, task_id: &str) -> Option<InstanceView<'_>> {
        self.all_statuses().find(|status| status.instance.task_id == task_id)
    }
    fn is_done(&self, id: &str) -> bool {
        self.missing_instances(id) == 0
    }
    fn can_move(&self, _: &AppSpec, instance: &Instance) -> bool {
        instance.volumes.is_empty()
    }
    fn keeps_spread(&self, _: &AppSpec, _: &Instance, _: &KnownAgent, _: &[Instance]) -> bool {
        true
    }
}

impl OperationsView for Cluster {
    fn has_maintenance(&self, _: &str) -> bool {
        false
    }
    fn is_any_missing(&self) -> bool {
        self.apps.ids().any(|id| self.missing_instances(id) > 0)
    }
    fn has_data_on_machine(&self, instance: &Instance) -> bool {
        !instance.volumes.is_empty()
    }
}
