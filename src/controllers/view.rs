//! All that controllers can read of the services.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesita_base::time::{Mono, Timestamp};
use mesita_definitions::{AppSpec, Apps, Instance, Reservation, State};

use crate::{EndedInstance, Eviction, InstanceView, KnownAgent, Nodes, Records};

/// The services as controllers read them. Decisions that need no state of a controller are methods of this type.
pub type View = dyn ServicesView;

/// A sequence that borrows from the view.
pub type Items<'a, T> = Box<dyn Iterator<Item = T> + 'a>;

/// The questions that the service framework answers. No answer may depend on the state of a controller.
pub trait ServicesView {
    /// The replicated state, as far as the framework has processed it.
    fn state(&self) -> &State;
    /// The parsed records of operations in that state.
    fn records(&self) -> &Records;
    /// Whether every master understands version 12 of the commands, with the records of copies.
    fn has_copy_records(&self) -> bool;
    /// The agents.
    fn nodes(&self) -> &Nodes;
    /// Whether all agents belong to one node.
    fn has_one_node(&self) -> bool;
    /// Whether instances leave an agent because of a maintenance window.
    fn has_maintenance(&self, agent_id: &str) -> bool;
    /// Whether the cluster stops, so that all tasks end.
    fn ends_all(&self) -> bool;
    /// Whether the master has reported the state of every task.
    fn is_confirmed(&self) -> bool;
    /// What the last [`Command::Evict`](crate::Command::Evict) has asked for.
    fn eviction(&self) -> Option<&Eviction>;

    /// The definition of an app, as it applies on the present nodes. `None` if it was removed or cannot be read.
    fn app(&self, id: &str) -> Option<&AppSpec>;
    /// The ids of the apps from `first` on, in order, also of removed ones that still have instances.
    fn app_ids_from(&self, first: &str) -> Items<'_, &str>;
    /// The definitions as users wrote them.
    fn stored_apps(&self) -> &Apps;
    /// The same for a state that may be newer, and a version that is at least as new as all of them.
    fn definitions_in(&self, state: &State) -> (Apps, i64);
    /// The ids of the apps that use a volume in any version.
    fn apps_with_volume(&self, name: &str) -> Items<'_, &String>;
    /// The secrets that have changed since an instance of an app was launched with them.
    fn changed_secrets(&self, id: &str) -> BTreeSet<&str>;

    /// The recorded instances of an app.
    fn statuses(&self, id: &str) -> Items<'_, InstanceView<'_>>;
    /// The recorded instance with this task.
    fn status_of_task(&self, task_id: &str) -> Option<InstanceView<'_>>;
    /// The instances of an app whose tasks ended and are not started again.
    fn ended(&self, id: &str) -> Items<'_, EndedInstance<'_>>;
    /// The instances for which the framework has not sent the ACCEPT yet.
    fn launching(&self) -> Items<'_, &Instance>;
    /// Whether an app has a launch that the registry has not recorded yet.
    fn has_unrecorded(&self, id: &str) -> bool;
    /// The tasks that run without a record, with their agent ids.
    fn unknown_tasks(&self) -> &BTreeMap<String, String>;

    /// The number of instances that an app would launch now without its launch delay.
    fn missing_ignoring_delay(&self, id: &str) -> u32;
    /// Whether an app waits for offers.
    fn is_any_missing(&self) -> bool;
    /// Whether a deployment concerns an app.
    fn is_deployed(&self, id: &str) -> bool;
    /// Whether an app is in its desired state, or cannot reach it without another deployment.
    fn is_done(&self, id: &str) -> bool;
    /// Whether an app has a launch delay.
    fn is_delayed(&self, id: &str) -> bool;
    /// The definition of an app that has not started in its present configuration yet.
    fn unstarted(&self, id: &str) -> Option<&AppSpec>;
    /// Whether an app waits for its dependencies, or for an earlier step of its deployment.
    fn waits_for_others(&self, id: &str) -> bool;
    /// If this is a one-shot app that has not ended yet, an app that needs it completed.
    fn awaits_completion_of(&self, id: &str) -> Option<&str>;
    /// How often a task of an app recently ended although the app still needed it.
    fn recent_end_count(&self, id: &str, now: Mono) -> u32;
    /// When that last happened, and whether the task had run.
    fn last_end(&self, id: &str, now: Mono) -> Option<(Timestamp, bool)>;
    /// Why an app is not in its desired state.
    fn reasons(&self, id: &str, now: Mono) -> Vec<String>;
    /// Why it cannot reach that state unless the user changes something.
    fn blocked(&self, id: &str, now: Mono) -> Option<String>;
    /// Why it cannot start before another deployment: a dependency failed, or cannot start itself.
    fn failed_dependency(&self, id: &str) -> Option<String>;
    /// Why the agent of an instance could not get its image.
    fn image_problem(&self, instance: &Instance) -> Option<String>;

    /// The highest number that the volumes of an app's instances can have.
    fn highest_volume_number(&self, app: &AppSpec) -> u32;
    /// The reservations to which the missing instances of an app return.
    fn awaited_reservations(&self, id: &str) -> Vec<Arc<Reservation>>;
    /// Whether an instance with this reservation is recorded, or about to be recorded.
    fn is_in_use(&self, reservation: &Reservation) -> bool;
    /// Whether the machine of an instance has its volumes.
    fn has_data_on_machine(&self, instance: &Instance) -> bool;
    /// Whether a successor on another machine can replace an instance.
    fn can_move(&self, app: &AppSpec, instance: &Instance) -> bool;
    /// Why an agent cannot start an instance of an app until a user acts. `others` are the app's instances that stay.
    fn placement_refusal(&self, app: &AppSpec, agent: &KnownAgent, others: &[Instance]) -> Option<String>;
    /// An instance of an app on an agent, as far as constraints look at it.
    fn planned_instance(&self, app: &AppSpec, agent: &KnownAgent) -> Instance;
    /// Whether the groups of `GROUP_BY` and `spread` stay at least as even if one instance moves to an agent.
    fn keeps_spread(&self, app: &AppSpec, moved: &Instance, to: &KnownAgent, others: &[Instance]) -> bool;
}

impl View {
    /// The definitions of all apps, in the order of their ids.
    pub(crate) fn apps(&self) -> impl Iterator<Item = &AppSpec> {
        self.app_ids_from("").filter_map(|id| self.app(id))
    }

    /// The ids of the apps in a group, also of removed ones that still have instances.
    pub(crate) fn apps_in(&self, group: &str) -> impl Iterator<Item = &str> + use<'_> {
        let beginning = format!("{group}/");
        self.app_ids_from(&beginning).take_while(move |id| id.starts_with(&beginning))
    }

    /// The first version of an app's present configuration.
    pub(crate) fn config_ns(&self, id: &str) -> Option<i64> {
        self.app(id).and_then(|_| Some(self.state().apps().get(id)?.current.last_config_change_ns))
    }

    /// Whether an app has a stored definition that cannot be read.
    pub(crate) fn is_damaged(&self, id: &str) -> bool {
        self.state().apps().contains_key(id) && self.app(id).is_none()
    }

    /// The instances of an app that have not ended, and are not being removed.
    pub(crate) fn live_instances(&self, id: &str) -> impl Iterator<Item = &Instance> + use<'_> {
        self.statuses(id).filter(|status| !status.is_over).map(|status| &**status.instance)
    }
}
