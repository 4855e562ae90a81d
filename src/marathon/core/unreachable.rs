//! Tasks on unreachable agents (Marathon's `unreachableStrategy`).
//!
//! With the default strategy, an instance without data is replaced immediately. On nodes, the framework keeps its record
//! until the replacement is ready, because the instance may still be running. If its node returns first, it continues.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use mesita_api::copies::CopyState;
use mesita_api::marathon::UnreachableStrategy;
use mesita_api::v1::{self, TaskState};
use mesita_base::time::{Mono, Now, Timestamp};
use mesita_controllers::{last_backup, loss_advice};
use mesita_definitions::AppSpec;
use mesita_state::{Command, Instance, State};

use super::definitions::AppDefinitions;
use super::instance_status::InstanceStatus;
use super::io::Effect;
use super::state::Services;

/// Upper limit of the times in an `unreachableStrategy`.
const MAX_UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);

/// How long an instance waits for its unreachable machine if only volumes without a name are there. After that it starts
/// elsewhere with empty ones. A machine that restarts is usually back by then.
const UNNAMED_VOLUME_TIMEOUT: Duration = Duration::from_secs(60);

/// The volumes of an engine outlive the data directory of its node, so the user need not give them up.
const NAMESAKE_ADVICE: &str = ", but a new node has the same name and address; if it is the same host, remove the old node with \
     `mesita cluster remove ID` and the service will start with its existing data. Run \
     `mesita cluster status` to find the ID";

/// When a task on an unreachable agent is replaced and forgotten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UnreachableDeadlines {
    /// Since when the agent is unreachable.
    pub(super) since: Timestamp,
    /// When the framework launches a replacement. `None` if the app disables the strategy.
    pub(super) inactive_at: Option<Mono>,
    /// When the framework forgets the task. `None` if the app disables the strategy.
    pub(super) expunge_at: Option<Mono>,
    /// The task no longer counts as an instance of its app, so the framework replaces it.
    pub(super) inactive: bool,
    /// The framework forgets the task when another one has replaced it, instead of at a deadline.
    pub(super) awaits_replacement: bool,
}

/// The times after which an unreachable task is inactive, and is expunged, as its app says. `None` if never.
fn limits_of_app(app: Option<&AppSpec>) -> Option<(Duration, Duration)> {
    if let Some(timeout) = app.and_then(AppSpec::relaunch_timeout) {
        return Some((timeout, timeout));
    }
    // Without a definition, Marathon's default applies: both at once.
    let strategy = app.map(|app| app.definition.unreachable_strategy).unwrap_or_default();
    let UnreachableStrategy::Enabled { inactive_after_seconds, expunge_after_seconds } = strategy else {
        return None;
    };
    let seconds =
        |seconds: i64| Duration::from_secs(u64::try_from(seconds).unwrap_or(0)).min(MAX_UNREACHABLE_TIMEOUT);
    Some((seconds(inactive_after_seconds), seconds(expunge_after_seconds)))
}

impl Services {
    /// Handles the report that a task's agent is unreachable. Returns whether the instance waits for the agent.
    pub(super) fn on_unreachable(&mut self, instance: &Instance, update: &v1::TaskStatus, now: Now) -> bool {
        let limits = self.limits(instance);
        let awaits_replacement = self.is_kept_until_replaced(instance);
        let is_expunged = !awaits_replacement && limits.is_some_and(|(_, expunge)| expunge.is_zero());
        let keeps_volumes = self.keeps_volumes_for_successor(instance);
        let Some(status) = self.status_mut(instance) else { return false };
        // If the task should end anyway, the framework kills it when its agent comes back.
        if status.killing && !keeps_volumes || is_expunged {
            return false;
        }
        let since = update.unreachable_time.as_ref().map(|time| Timestamp::from_nanos(time.nanoseconds));
        let since = since.unwrap_or(now.wall);
        let at = |after: Duration| now.mono.after(after.saturating_sub(now.wall.since(since)));
        // The master cannot pass on a KILL now.
        status.kill_sent = None;
        status.state = TaskState::TaskUnreachable;
        status.unreachable.get_or_insert_with(|| UnreachableDeadlines {
            since,
            inactive_at: limits.map(|(inactive, _)| at(inactive)),
            expunge_at: limits.filter(|_| !awaits_replacement).map(|(_, expunge)| at(expunge)),
            inactive: awaits_replacement,
            awaits_replacement,
        });
        if status.awaits_replacement() {
            status.departure = None;
        }
        if self.nodes.is_reachable(&instance.agent_id) {
            self.link.note_doubtful_loss(now.mono);
        }
        true
    }

    /// The times after which an unreachable task is inactive, and is expunged. `None` if never.
    fn limits(&self, instance: &Instance) -> Option<(Duration, Duration)> {
        match self.status_of(instance).and_then(|status| status.app.as_deref()) {
            // Nothing could replace the task, because the app's definition cannot be read.
            None if self.damage(&instance.app_id).is_some() => None,
            // No other machine has its volumes.
            Some(app) if has_default_strategy(app) && is_bound_by_volumes(&self.state, instance) => self
                .is_bound_only_by_unnamed_volumes(instance)
                .then_some((UNNAMED_VOLUME_TIMEOUT, UNNAMED_VOLUME_TIMEOUT)),
            app => limits_of_app(app),
        }
    }

    /// Whether an instance stays recorded, if its node becomes unreachable, until another one has replaced it.
    pub(super) fn is_kept_until_replaced(&self, instance: &Instance) -> bool {
        let Some(app) = self.status_of(instance).and_then(|status| status.app.as_deref()) else {
            return false;
        };
        self.nodes.have_names()
            && has_default_strategy(app)
            && app.relaunch_timeout().is_none()
            && !self.runs_to_completion(app)
            && !has_data_on_machine(&self.state, instance)
    }

    /// The instances that await a replacement, and that the app would no longer use if their nodes returned.
    pub(super) fn replaced_unreachable_instances(&self, id: &str) -> Vec<Arc<Instance>> {
        let statuses = || self.instances_of(id).map(|(_, status)| status);
        let mut lost: Vec<&InstanceStatus> = statuses().filter(|one| one.awaits_replacement()).collect();
        let Some(definitions) = self.definitions(id).filter(|_| !lost.is_empty()) else { return Vec::new() };
        let app = &definitions.current.app;
        let ready = statuses().filter(|status| status.is_ready() && !status.is_leaving()).count();
        // The instances of a global service do not replace each other.
        let missing = if app.is_global && app.instances() > 0 {
            lost.len()
        } else {
            app.instances().saturating_sub(ready)
        };
        lost.sort_by_key(|status| Reverse((status.instance.version_ns, status.instance.staged_ns)));
        let current =
            lost.iter().filter(|status| status.instance.version_ns >= definitions.config_ns).count();
        lost.iter().skip(missing.min(current)).map(|status| Arc::clone(&status.instance)).collect()
    }

    /// The unreachable instances whose host has been set up again as a new node, and has reported that their data is gone.
    /// They cannot be running, and a restore must not wait for them to stop.
    pub(super) fn wiped_instances(&self, id: &str) -> Vec<Arc<Instance>> {
        let is_missing = |name: &String| {
            self.records.volume(name).current.is_some_and(|current| current.state == CopyState::Missing)
        };
        let lost =
            self.instances_of(id).filter(|(_, status)| status.unreachable.is_some() && !status.is_over());
        let wiped = lost
            .filter(|(one, _)| self.nodes.has_namesake(&one.agent_id) && one.volumes.iter().any(is_missing));
        wiped.map(|(instance, _)| Arc::clone(instance)).collect()
    }

    /// Whether an instance waits for its machine only for [`UNNAMED_VOLUME_TIMEOUT`].
    fn is_bound_only_by_unnamed_volumes(&self, instance: &Instance) -> bool {
        let app = self.status_of(instance).and_then(|status| status.app.as_deref());
        let Some(app) = app.filter(|app| has_default_strategy(app)) else { return false };
        let mut named = app.named_volumes().filter(|name| instance.volumes.iter().any(|one| one == name));
        is_bound_by_volumes(&self.state, instance)
            && !named.any(|name| is_on_machine_of(&self.state, name, instance))
    }

    /// Whether the successor of an unreachable instance should get its volumes if the machine soon returns. Until then,
    /// the framework does not give the instance up, even if a user has replaced or stopped it.
    pub(super) fn keeps_volumes_for_successor(&self, instance: &Instance) -> bool {
        let is_needed = |definitions: &AppDefinitions| definitions.current.app.instances() > 0;
        let has_successor = !self.ends_all && self.definitions(&instance.app_id).is_some_and(is_needed);
        has_successor && self.is_bound_only_by_unnamed_volumes(instance)
    }

    /// Forgets where the volumes of a lost instance are to which the user gave no name. Its successor creates them anew on
    /// another machine, as with Docker Swarm. Those in the backup of a named volume wait for its restore.
    pub(super) fn forget_unnamed_volumes(&mut self, instance: &Instance, effects: &mut Vec<Effect>) {
        let Some(app) = self.launched_from(instance) else { return };
        let is_unnamed = |volume: &&String| !app.named_volumes().any(|name| name == *volume);
        let named = app.named_volumes().filter(|name| is_on_machine_of(&self.state, name, instance));
        let backups = named.filter_map(|name| last_backup(self, name));
        let saved: Vec<&String> = backups.flat_map(|backup| &backup.volumes).collect();
        let lost = instance.volumes.iter().filter(is_unnamed).filter(|volume| !saved.contains(volume));
        let lost: Vec<String> =
            lost.filter(|volume| is_on_machine_of(&self.state, volume, instance)).cloned().collect();
        for name in lost {
            self.propose(Command::ForgetVolume { name }, effects);
        }
    }

    /// Names the unreachable machines of an app's instances, and says what the framework does about each instance.
    pub(super) fn unreachable_reasons(&self, id: &str) -> Vec<String> {
        let statuses = self.instances_of(id).filter(|(_, status)| !status.is_over());
        let lost = statuses.filter_map(|(instance, status)| Some((instance, status.unreachable?)));
        lost.map(|(instance, unreachable)| {
            let persistent = instance.local_volumes.iter().flat_map(|local| &local.volumes);
            let volume = persistent.map(|volume| &volume.persistence_id).chain(&instance.volumes).next();
            let end = match volume.filter(|_| has_data_on_machine(&self.state, instance)) {
                Some(_) if unreachable.expunge_at.is_some() => {
                    "; it will soon start on another node without its data".to_owned()
                }
                Some(_)
                    if instance.local_volumes.is_none() && self.nodes.has_namesake(&instance.agent_id) =>
                {
                    NAMESAKE_ADVICE.to_owned()
                }
                Some(volume) => format!(
                    "; it is waiting for that node because its data is there; if that node is permanently \
                     lost, {}",
                    loss_advice(self, volume)
                ),
                None if unreachable.awaits_replacement => {
                    "; it will keep running if that node returns before it is replaced".to_owned()
                }
                None => String::new(),
            };
            let (task_id, since) = (&instance.task_id, unreachable.since);
            let host = self.nodes.name_of(&instance.agent_id, &instance.host);
            format!("{task_id} is on {host}, which has been down since {since}{end}")
        })
        .collect()
    }
}

fn has_default_strategy(app: &AppSpec) -> bool {
    app.definition.unreachable_strategy == UnreachableStrategy::default()
}

/// Whether no other machine could run an instance, because the volumes are on the instance's machine.
pub(super) fn is_bound_by_volumes(state: &State, instance: &Instance) -> bool {
    instance.volumes.iter().any(|volume| is_on_machine_of(state, volume, instance))
}

/// Whether the machine of an instance has its data: volumes of the engine, or persistent volumes.
pub(super) fn has_data_on_machine(state: &State, instance: &Instance) -> bool {
    instance.local_volumes.is_some() || is_bound_by_volumes(state, instance)
}

fn is_on_machine_of(state: &State, volume: &str, instance: &Instance) -> bool {
    // The two records get a new address of their agent one after the other.
    let location = state.volumes().get(volume);
    location.is_some_and(|location| location.agent_id == instance.agent_id || location.host == instance.host)
}

impl InstanceStatus {
    /// Whether the task is unreachable, and is recorded only because it has no replacement yet.
    pub(super) fn awaits_replacement(&self) -> bool {
        !self.is_over() && self.unreachable.is_some_and(|unreachable| unreachable.awaits_replacement)
    }

    /// Whether the task waited for its agent because of its volumes, and a user has given one of these up or restored it
    /// elsewhere. If the task came back, it would go on with an old copy.
    pub(super) fn has_lost_volumes(&self, state: &State) -> bool {
        let is_unreachable = self.unreachable.is_some() && !self.removal_proposed;
        is_unreachable
            && self.instance.volumes.iter().any(|volume| !is_on_machine_of(state, volume, &self.instance))
            && self.app.as_ref().is_some_and(|app| has_default_strategy(app))
    }

    /// Whether the machine of the task is lost, so that a successor must start elsewhere.
    pub(super) fn has_lost_machine(&self) -> bool {
        matches!(self.state, TaskState::TaskUnreachable | TaskState::TaskGoneByOperator)
    }

    /// Marks the task as inactive if its replacement is due. Returns whether the framework must also forget the task.
    pub(super) fn is_given_up(&mut self, now: Mono) -> bool {
        let Some(unreachable) = &mut self.unreachable else { return false };
        unreachable.inactive |= unreachable.inactive_at.is_some_and(|at| at <= now);
        !self.removal_proposed && unreachable.expunge_at.is_some_and(|at| at <= now)
    }
}
