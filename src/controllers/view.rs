//! The read-only views that controllers have of the services. The service framework implements these traits.
//!
//! Each controller takes the narrowest view that it needs. A view includes the views to its left:
//!
//! ```text
//! AppsView ─ ClusterView ─┬─ ReleasesView
//!                         └─ PlacementView ─┬─ VolumesView ──┬─ OperationsView
//!                                           └─ EvictionView ─┘
//! ```
//!
//! No method's result may depend on a controller's state, because the framework lends out that state during a call.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesita_base::time::{Mono, Timestamp};
use mesita_definitions::{AppSpec, Apps, Surroundings};
use mesita_state::{Instance, Reservation, State};

use crate::{EndedInstance, Eviction, InstanceView, KnownAgent, Nodes, Records};

/// A sequence that borrows from the view.
pub type Items<'a, T> = Box<dyn Iterator<Item = T> + 'a>;

/// The apps and their instances. Scheduled jobs need no more.
pub trait AppsView {
    /// The replicated state, as far as the framework has processed it.
    fn state(&self) -> &State;
    /// Whether the cluster stops, so that all tasks end.
    fn is_shutting_down(&self) -> bool;
    /// Whether the master has reported the state of every task.
    fn are_tasks_reconciled(&self) -> bool;
    /// The definition of an app, as it applies on the present nodes. `None` if it was removed or cannot be read.
    fn app(&self, id: &str) -> Option<&AppSpec>;
    /// The ids of the apps from `first` on, in order, also of removed ones that still have instances.
    fn app_ids_from(&self, first: &str) -> Items<'_, &str>;
    /// The definitions as users wrote them.
    fn stored_apps(&self) -> &Apps;
    /// The recorded instances of an app.
    fn statuses(&self, id: &str) -> Items<'_, InstanceView<'_>>;
    /// Whether an app has a launch that the registry has not recorded yet.
    fn has_unrecorded_launch(&self, id: &str) -> bool;
    /// The number of instances that an app would launch now without its launch delay.
    fn missing_instances(&self, id: &str) -> u32;
    /// Whether a deployment concerns an app.
    fn has_deployment(&self, id: &str) -> bool;
    /// Why an app is not in its desired state.
    fn reasons(&self, id: &str, now: Mono) -> Vec<String>;
    /// Why an app cannot start before another deployment: a dependency failed, or cannot start itself.
    fn failed_dependency(&self, id: &str) -> Option<String>;
    /// Why the agent of an instance could not get its image.
    fn image_problem(&self, instance: &Instance) -> Option<String>;

    /// The definitions of all apps, in the order of their ids.
    fn apps(&self) -> Items<'_, &AppSpec> {
        Box::new(self.app_ids_from("").filter_map(|id| self.app(id)))
    }

    /// The ids of the apps in a group, also of removed ones that still have instances.
    fn apps_in(&self, group: &str) -> Items<'_, &str> {
        let beginning = format!("{group}/");
        Box::new(self.app_ids_from(&beginning).take_while(move |id| id.starts_with(&beginning)))
    }

    /// The first version of an app's present configuration.
    fn config_ns(&self, id: &str) -> Option<i64> {
        self.app(id).and_then(|_| Some(self.state().apps().get(id)?.current.last_config_change_ns))
    }

    /// Whether an app has a stored definition that cannot be read.
    fn is_damaged(&self, id: &str) -> bool {
        self.state().apps().contains_key(id) && self.app(id).is_none()
    }

    /// The instances of an app that have not ended, and are not being removed.
    fn live_instances(&self, id: &str) -> Items<'_, &Instance> {
        Box::new(self.statuses(id).filter(|status| !status.is_over).map(|status| &**status.instance))
    }
}

/// Adds the agents, and the records of operations and volumes.
pub trait ClusterView: AppsView {
    /// The agents.
    fn nodes(&self) -> &Nodes;
    /// The parsed records of operations in the replicated state.
    fn records(&self) -> &Records;
    /// Whether every master understands version 12 of the commands, with the records of copies.
    fn has_copy_records(&self) -> bool;
    /// Whether every master can continue a backup to a restic repository.
    fn knows_repositories(&self) -> bool;
    /// The ids of the apps that use a volume in any version.
    fn apps_with_volume(&self, name: &str) -> Items<'_, &String>;

    /// Whether the cluster has this agent, and the agent answers.
    fn is_reachable(&self, agent_id: &str) -> bool {
        self.nodes().is_reachable(agent_id)
    }
}

/// Adds what the plan of a release and its verdict need: how far apps have started, and why not.
pub trait ReleasesView: ClusterView {
    /// Whether all agents belong to one node.
    fn has_one_node(&self) -> bool;
    /// The definitions in a state that may be newer, and a version, in nanoseconds, that is at least as new as all of them.
    fn definitions_in(&self, state: &State) -> (Apps, i64);
    /// The secrets that have changed since an instance of an app was launched with them.
    fn changed_secrets(&self, id: &str) -> BTreeSet<&str>;
    /// The instances of an app whose tasks ended and are not started again.
    fn ended(&self, id: &str) -> Items<'_, EndedInstance<'_>>;
    /// Whether an app has a launch delay.
    fn is_delayed(&self, id: &str) -> bool;
    /// The definition of an app that has not started in its present configuration yet.
    fn unstarted(&self, id: &str) -> Option<&AppSpec>;
    /// Whether an app waits for its dependencies, or for an earlier step of its deployment.
    fn waits_for_others(&self, id: &str) -> bool;
    /// The id of an app that waits for the one-shot app `id` to complete. `None` once `id` has ended.
    fn awaits_completion_of(&self, id: &str) -> Option<&str>;
    /// How often a task of an app recently ended although the app still needed it.
    fn recent_end_count(&self, id: &str, now: Mono) -> u32;
    /// When a task of an app last ended although the app still needed it, and whether that task had run.
    fn last_end(&self, id: &str, now: Mono) -> Option<(Timestamp, bool)>;
    /// Why an app cannot reach its desired state unless the user changes something.
    fn blocked(&self, id: &str, now: Mono) -> Option<String>;
    /// A definition as it applies on the present nodes.
    fn on_nodes(&self, stored: &Arc<AppSpec>) -> Arc<AppSpec>;
    /// What the cluster adds to two definitions of an app when it replaces instances. `apps` has all new definitions.
    fn surroundings(&self, old: &AppSpec, new: &AppSpec, apps: &Apps) -> Surroundings;
    /// Whether the running services leave too little quota for one more instance of each of these definitions.
    fn lacks_quota(&self, additional: &[&AppSpec]) -> bool;
    /// The same, once the instances of the apps with these IDs have stopped.
    fn lacks_quota_without(&self, additional: &[&AppSpec], stopped: &BTreeSet<String>) -> bool;
}

/// Adds where instances can be placed.
pub trait PlacementView: ClusterView {
    /// The instances for which the framework has not sent the ACCEPT yet.
    fn launching(&self) -> Items<'_, &Instance>;
    /// Why an agent cannot start an instance of an app until a user acts. `others` are the app's instances that stay.
    fn placement_refusal(&self, app: &AppSpec, agent: &KnownAgent, others: &[Instance]) -> Option<String>;
    /// An instance of an app on an agent, as far as constraints look at it.
    fn planned_instance(&self, app: &AppSpec, agent: &KnownAgent) -> Instance;
}

/// Adds which instances use volumes, or will. Transfers and backups need that.
pub trait VolumesView: PlacementView {
    /// The tasks that run without a record, with their agent ids.
    fn unknown_tasks(&self) -> &BTreeMap<String, String>;
    /// The highest number that the volumes of an app's instances can have.
    fn highest_volume_number(&self, app: &AppSpec) -> u32;
    /// The reservations to which the missing instances of an app return.
    fn awaited_reservations(&self, id: &str) -> Vec<Arc<Reservation>>;
    /// Whether an instance with this reservation is recorded, or about to be recorded.
    fn is_in_use(&self, reservation: &Reservation) -> bool;
}

/// Adds which instances can be replaced on other machines. Rebalancing needs that.
pub trait EvictionView: PlacementView {
    /// What the last [`Command::Evict`](crate::Command::Evict) has asked for.
    fn eviction(&self) -> Option<&Eviction>;
    /// The recorded instance with this task.
    fn status_of_task(&self, task_id: &str) -> Option<InstanceView<'_>>;
    /// Whether an app is in its desired state, or cannot reach it without another deployment.
    fn is_done(&self, id: &str) -> bool;
    /// Whether a successor on another machine can replace an instance.
    fn can_move(&self, app: &AppSpec, instance: &Instance) -> bool;
    /// Whether the groups of `GROUP_BY` and `spread` stay at least as even if one instance moves to an agent.
    fn keeps_spread(&self, app: &AppSpec, moved: &Instance, to: &KnownAgent, others: &[Instance]) -> bool;
}

/// Adds what a migration needs, which moves both volumes and instances.
pub trait OperationsView: VolumesView + EvictionView {
    /// Whether instances leave an agent because of a maintenance window.
    fn has_maintenance(&self, agent_id: &str) -> bool;
    /// Whether an app waits for offers.
    fn is_any_missing(&self) -> bool;
    /// Whether the machine of an instance has its volumes.
    fn has_data_on_machine(&self, instance: &Instance) -> bool;
}
