//! The replicated state of the service framework, and the commands that change it. Both treat app definitions as
//! opaque bytes, so masters never compare floats.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesita_api::service as wire;
use mesita_base::shared_map::SharedMap;
use mesita_base::time::Timestamp;
use mesita_definitions::{AppSpec, needed_secrets};
pub use wire::{Action, AppVersion, Attribute, Failure, Instance, InstanceEnd, VolumeLocation};

use super::capacity::{CapacityHold, CapacityHolds};
use super::groups::{GroupChanges, GroupRecords, ReplacedApp, ReplacedGroup};
use super::images::{ImageChange, Images};
use super::jobs::{JobUpdate, Jobs};
use super::operations::{Operations, OperationsUpdate};
use super::owners::Owners;
use super::projects::{EndRelease, NewRelease, Projects};
use super::reservations::{ReservationChange, Reservations};
use super::secrets::{SecretChange, Secrets};

/// Number of earlier versions to keep for each app.
const MAX_VERSIONS: usize = 50;
/// Number of earlier versions that an app keeps regardless of their size.
const MIN_VERSIONS: usize = 10;
/// Bytes of the earlier versions of an app above which the oldest are dropped. Each snapshot contains all of them.
const MAX_HISTORY_BYTES: usize = 512 << 10;

/// The kind of the action for an app that no deployment has started yet. While such an app waits for its step, it has
/// no earlier version that could run.
pub const FIRST_START: &str = "StartApplication";

/// One app with its history.
#[derive(Clone, Debug, PartialEq)]
pub struct AppEntry {
    /// The version that should run.
    pub current: AppVersion,
    /// Earlier versions, newest last.
    pub earlier: Vec<AppVersion>,
    /// The last failed task.
    pub last_failure: Option<Failure>,
}

impl AppEntry {
    /// The stored versions, newest first.
    pub fn versions(&self) -> impl Iterator<Item = &AppVersion> {
        std::iter::once(&self.current).chain(self.earlier.iter().rev())
    }

    pub(super) fn to_wire(&self) -> wire::App {
        wire::App {
            current: self.current.clone(),
            earlier: self.earlier.clone(),
            last_failure: self.last_failure.clone(),
        }
    }

    pub(super) fn from_wire(app: wire::App) -> Self {
        Self { current: app.current, earlier: app.earlier, last_failure: app.last_failure }
    }
}

/// A change of apps that is in progress.
#[derive(Clone, Debug, PartialEq)]
pub struct Deployment {
    /// Its id.
    pub id: String,
    /// Time of the change, which is also the version of the changed apps.
    pub version: Timestamp,
    /// The actions of each step.
    pub steps: Vec<Vec<Action>>,
    /// The current step.
    pub current: usize,
    /// The apps that the deployment removes, so that a rollback can restore them.
    pub removed: Vec<Arc<AppEntry>>,
    /// The groups that the deployment changes, as they were before.
    pub replaced_groups: Vec<ReplacedGroup>,
}

impl Deployment {
    /// The ids of the apps that the deployment locks.
    #[must_use]
    pub fn affected(&self) -> BTreeSet<&str> {
        self.steps.iter().flatten().map(|action| action.app_id.as_str()).collect()
    }

    /// The actions for the apps that the deployment has not reached yet.
    pub fn waiting(&self) -> impl Iterator<Item = &Action> {
        let reached = self.steps.len().min(self.current.saturating_add(1));
        let (reached, later) = self.steps.split_at(reached);
        let reached: BTreeSet<&str> = reached.iter().flatten().map(|action| action.app_id.as_str()).collect();
        later.iter().flatten().filter(move |action| !reached.contains(action.app_id.as_str()))
    }

    /// Whether the deployment created an app.
    #[must_use]
    pub fn creates(&self, entry: &AppEntry) -> bool {
        entry.earlier.first().unwrap_or(&entry.current).version_ns == self.version.nanos()
    }
}

/// A requested change of apps.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Id of the deployment.
    pub deployment_id: String,
    /// Time of the change, which is also the version of the changed apps.
    pub version: Timestamp,
    /// New and changed apps.
    pub apps: Vec<AppVersion>,
    /// Ids of the apps to remove.
    pub removed: Vec<String>,
    /// The actions of each step.
    pub steps: Vec<Vec<Action>>,
    /// Cancels other deployments that lock one of the apps, instead of refusing the change.
    pub force: bool,
    /// Refuses the change if one of the apps exists already.
    pub create: bool,
    /// Changes of the groups that users created. With `Some`, the state also remembers what the plan replaces. Only
    /// masters that know version 10 of the registry's commands understand this.
    pub group_changes: Option<GroupChanges>,
    /// The release of a project that the plan carries out. Only masters that know version 11 of the registry's commands
    /// understand this.
    pub release: Option<NewRelease>,
    /// The tasks that already run the plan's definitions, by instance ID. They get the version of the plan, so they are not
    /// replaced. Masters understand this since version 12 if the plan has a release, and otherwise since version 14.
    pub kept_tasks: BTreeMap<String, String>,
}

/// One replicated command of the service framework.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Changes apps.
    Put(Box<Plan>),
    /// A step of a deployment begins.
    Step {
        /// The deployment.
        deployment_id: String,
        /// Index of the step.
        step: u32,
    },
    /// A deployment is done.
    Finish {
        /// The deployment.
        deployment_id: String,
    },
    /// Records an instance before its launch, and its start time once the task runs.
    RecordInstance(Box<Instance>),
    /// The task of an instance ended, and is not started again. Only masters that know version 8 of the registry's
    /// commands understand this.
    End {
        /// The instance.
        instance_id: String,
        /// The task that ended.
        task_id: String,
        /// How it ended.
        end: Box<InstanceEnd>,
    },
    /// An instance has ended, and another one may replace it.
    Forget {
        /// The instance.
        instance_id: String,
    },
    /// A user gives up the data in a volume: the next instance creates the volume anew, on any machine. Only masters
    /// that know version 8 of the registry's commands understand this.
    ForgetVolume {
        /// Name of the volume.
        name: String,
    },
    /// A task failed.
    Failed {
        /// The app id.
        app_id: String,
        /// Details of the failure.
        failure: Box<Failure>,
    },
    /// The cluster has reached a verdict on a release of a project.
    EndRelease(EndRelease),
    /// The record of a scheduled job changes, together with the apps of its attempts.
    Job(Box<JobUpdate>),
    /// Records of operations change, together with the places of volumes.
    Operations(Box<OperationsUpdate>),
    /// The secrets change.
    Secrets(SecretChange),
    /// The images that the masters keep change.
    Images(ImageChange),
    /// The reservations of instances with persistent volumes change.
    Reservations(ReservationChange),
    /// Adds, changes or removes at least one capacity hold. Since version 14 of the registry's commands.
    HoldCapacity(Vec<CapacityHold>),
    /// Changes the previews. Since version 14 of the registry's commands.
    Previews(Box<crate::PreviewChange>),
    /// A command, and the owners to record if it succeeds. Since version 12 of the registry's commands.
    WithOwners(Vec<wire::Ownership>, Box<Command>),
    /// The master has assigned an id to the framework.
    Framework {
        /// The id.
        id: String,
    },
}

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The command was applied.
    Done,
    /// These deployments lock one of the apps.
    Locked(Vec<String>),
    /// An app exists already.
    Exists(String),
    /// An app does not exist (any more).
    Missing(String),
    /// The command was decided on a record of a project, a job or an operation that has changed since.
    Outdated,
}

/// The replicated state of the service framework. A copy costs little, however many apps and instances there are, and a
/// change of the copy costs as much as what it changes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    pub(super) framework_id: Option<String>,
    pub(super) apps: SharedMap<String, Arc<AppEntry>>,
    pub(super) deployments: SharedMap<String, Arc<Deployment>>,
    pub(super) instances: SharedMap<String, Arc<Instance>>,
    pub(super) volumes: SharedMap<String, VolumeLocation>,
    pub(super) secrets: Arc<Secrets>,
    pub(super) images: Arc<Images>,
    pub(super) groups: Arc<GroupRecords>,
    pub(super) reservations: Arc<Reservations>,
    pub(super) projects: Projects,
    pub(super) jobs: Jobs,
    pub(super) operations: Operations,
    pub(super) owners: Owners,
    pub(super) capacity: CapacityHolds,
    pub(super) previews: crate::Previews,
}

impl State {
    /// The framework's id. `None` before its first subscription.
    #[must_use]
    pub fn framework_id(&self) -> Option<&str> {
        self.framework_id.as_deref()
    }

    /// The apps by id.
    #[must_use]
    pub fn apps(&self) -> &SharedMap<String, Arc<AppEntry>> {
        &self.apps
    }

    /// The running deployments by id.
    #[must_use]
    pub fn deployments(&self) -> &SharedMap<String, Arc<Deployment>> {
        &self.deployments
    }

    /// The instances by id.
    #[must_use]
    pub fn instances(&self) -> &SharedMap<String, Arc<Instance>> {
        &self.instances
    }

    /// The machines that have the volumes of apps, by name of the volume.
    #[must_use]
    pub fn volumes(&self) -> &SharedMap<String, VolumeLocation> {
        &self.volumes
    }

    /// The secrets of the cluster.
    #[must_use]
    pub fn secrets(&self) -> &Arc<Secrets> {
        &self.secrets
    }

    /// The secrets that an app needs and that do not exist.
    pub fn missing_secrets<'a>(&self, app: &'a AppSpec) -> impl Iterator<Item = &'a str> {
        needed_secrets(&app.definition).filter(move |name| self.secrets.get(name).is_none())
    }

    /// The images that the masters keep.
    #[must_use]
    pub fn images(&self) -> &Arc<Images> {
        &self.images
    }

    /// The reservations of instances with persistent volumes.
    #[must_use]
    pub fn reservations(&self) -> &Arc<Reservations> {
        &self.reservations
    }

    /// The compose projects with their releases.
    #[must_use]
    pub fn projects(&self) -> &Projects {
        &self.projects
    }

    /// The scheduled jobs with their runs.
    #[must_use]
    pub fn jobs(&self) -> &Jobs {
        &self.jobs
    }

    /// The records of transfers, migrations and autoscaling.
    #[must_use]
    pub fn operations(&self) -> &Operations {
        &self.operations
    }

    /// The room that apps keep on agents while their instances are being replaced.
    #[must_use]
    pub fn capacity(&self) -> &CapacityHolds {
        &self.capacity
    }

    /// Forgets the reservations on an agent that never returns, so that their apps start elsewhere. With `keeps_current`,
    /// those stay whose data an app still needs.
    pub fn forget_agent(&mut self, agent_id: &str, keeps_current: bool) {
        Arc::make_mut(&mut self.reservations).forget_agent(agent_id, keeps_current);
        self.projects.forget_agent(agent_id);
    }

    /// The groups that users created, and what the last plans replaced.
    #[must_use]
    pub fn groups(&self) -> &Arc<GroupRecords> {
        &self.groups
    }

    /// Applies a command that was proposed at `time`.
    pub fn apply(&mut self, command: Command, _time: Timestamp) -> Reply {
        match command {
            Command::Put(plan) => return self.put(*plan),
            Command::Step { deployment_id, step } => {
                if let Some(deployment) = self.deployments.get_mut(&deployment_id) {
                    Arc::make_mut(deployment).current = usize::try_from(step).unwrap_or(usize::MAX);
                }
            }
            Command::Finish { deployment_id } => {
                self.deployments.remove(&deployment_id);
            }
            Command::RecordInstance(instance) => {
                if !self.apps.contains_key(&instance.app_id) {
                    return Reply::Missing(instance.app_id);
                }
                self.note_volumes(&instance);
                self.note_reservation(&instance);
                self.projects.note_instance(&instance);
                self.instances.insert(instance.instance_id.clone(), Arc::new(*instance));
            }
            Command::ForgetVolume { name } => drop(self.volumes.remove(&name)),
            Command::End { instance_id, task_id, end } => {
                if let Some(instance) =
                    self.instances.get_mut(&instance_id).filter(|one| one.task_id == task_id)
                {
                    Arc::make_mut(instance).end = Some(*end);
                }
            }
            Command::Forget { instance_id } => {
                let instance = self.instances.remove(&instance_id);
                if instance.is_some_and(|instance| instance.local_volumes.is_some()) {
                    Arc::make_mut(&mut self.reservations).note_end(&instance_id);
                }
            }
            Command::Failed { app_id, failure } => {
                if let Some(app) = self.apps.get_mut(&app_id) {
                    Arc::make_mut(app).last_failure = Some(*failure);
                }
            }
            Command::EndRelease(end) => self.projects.end_release(end),
            Command::Job(update) => return self.update_job(*update),
            Command::Operations(update) => return self.update_operations(*update),
            Command::Secrets(change) => Arc::make_mut(&mut self.secrets).apply(change),
            Command::Images(change) => Arc::make_mut(&mut self.images).apply(change),
            Command::Reservations(change) => Arc::make_mut(&mut self.reservations).apply(change),
            Command::HoldCapacity(holds) => self.capacity.apply(holds),
            Command::Previews(change) => return self.change_previews(*change),
            Command::WithOwners(records, command) => match self.apply(*command, _time) {
                Reply::Done => self.owners = std::mem::take(&mut self.owners).with(records),
                refusal => return refusal,
            },
            Command::Framework { id } => self.framework_id = Some(id),
        }
        Reply::Done
    }

    /// Notes that the volumes of an instance are on its machine, unless they exist elsewhere.
    fn note_volumes(&mut self, instance: &Instance) {
        for name in &instance.volumes {
            if !self.volumes.contains_key(name) {
                let (host, agent_id) = (instance.host.clone(), instance.agent_id.clone());
                let location = VolumeLocation { name: name.clone(), host, agent_id };
                self.volumes.insert(name.clone(), location);
            }
        }
    }

    /// Notes that an instance with persistent volumes is launched, or runs.
    fn note_reservation(&mut self, instance: &Instance) {
        if instance.local_volumes.is_none() {
            return;
        }
        let recorded = self.instances.get(&instance.instance_id);
        let is_launch = recorded.is_none_or(|recorded| recorded.task_id != instance.task_id);
        let reservations = Arc::make_mut(&mut self.reservations);
        if is_launch {
            reservations.note_launch(instance);
        }
        if instance.started_ns.is_some() {
            reservations.note_run(&instance.instance_id);
        }
    }

    fn update_job(&mut self, mut update: JobUpdate) -> Reply {
        let is_orphan = !update.started.is_empty() && !self.apps.contains_key(&update.job_id);
        if is_orphan || update.revision.is_some_and(|revision| revision != self.jobs.revision(&update.job_id))
        {
            return Reply::Outdated;
        }
        update.removed.iter().for_each(|id| drop(self.apps.remove(id)));
        std::mem::take(&mut update.started).into_iter().for_each(|app| self.put_app(app));
        self.jobs.apply(update);
        Reply::Done
    }

    fn update_operations(&mut self, update: OperationsUpdate) -> Reply {
        let is_given_up = |name: &String| !self.volumes.contains_key(name);
        if update.revision != self.operations.revision() || update.placed_volumes.iter().any(is_given_up) {
            return Reply::Outdated;
        }
        for location in update.volumes {
            self.volumes.insert(location.name.clone(), location);
        }
        for reservation in update.reservations {
            Arc::make_mut(&mut self.reservations).put_moved(reservation);
        }
        self.operations.apply(update.records, update.standby_agent_ids);
        Reply::Done
    }

    fn put(&mut self, plan: Plan) -> Reply {
        // The framework plans rollbacks itself, and a client may have been faster, or the other way round.
        if plan
            .release
            .as_ref()
            .is_some_and(|new| new.release.number != self.projects.next_number(&new.project))
        {
            return Reply::Outdated;
        }
        let touched: BTreeSet<&str> = plan
            .apps
            .iter()
            .map(|app| app.id.as_str())
            .chain(plan.removed.iter().map(String::as_str))
            .collect();
        if plan.create
            && let Some(twin) = touched.iter().find(|id| self.apps.contains_key(**id))
        {
            return Reply::Exists((*twin).to_owned());
        }
        // The framework itself may just have removed a one-off task that a release removes, too.
        let missing = plan.removed.iter().find(|id| !self.apps.contains_key(*id));
        if let Some(missing) = missing.filter(|_| plan.release.is_none()) {
            return Reply::Missing(missing.clone());
        }
        let is_touched = |action: &Action| touched.contains(action.app_id.as_str());
        let conflicts: Vec<String> = self
            .deployments
            .values()
            .filter(|deployment| deployment.steps.iter().flatten().any(is_touched))
            .map(|deployment| deployment.id.clone())
            .collect();
        if !conflicts.is_empty() && !plan.force {
            return Reply::Locked(conflicts);
        }
        for id in conflicts {
            self.deployments.remove(&id);
        }
        let replaced_groups = match plan.group_changes {
            Some(changes) => {
                let apps = ReplacedApp::all(&self.apps, &plan.apps, &plan.removed);
                Arc::make_mut(&mut self.groups).apply(plan.version, changes, apps)
            }
            None => Vec::new(),
        };
        plan.kept_tasks.iter().for_each(|(id, task_id)| self.keep_task(id, task_id, plan.version));
        if let Some(release) = plan.release {
            self.projects.add_release(release, self.instances.values().map(AsRef::as_ref));
        }
        let removed = plan.removed.iter().filter_map(|id| self.apps.remove(id)).collect();
        for app in plan.apps {
            self.put_app(app);
        }
        if !plan.steps.is_empty() {
            let deployment = Deployment {
                id: plan.deployment_id.clone(),
                version: plan.version,
                steps: plan.steps,
                current: 0,
                removed,
                replaced_groups,
            };
            self.deployments.insert(plan.deployment_id, Arc::new(deployment));
        }
        Reply::Done
    }

    /// Lets a running instance count as one of a new version, unless it has another task by now.
    fn keep_task(&mut self, id: &String, task_id: &str, version: Timestamp) {
        if let Some(instance) =
            self.instances.get_mut(id).filter(|one| one.task_id == task_id && one.end.is_none())
        {
            Arc::make_mut(instance).version_ns = version.nanos();
        }
    }

    fn put_app(&mut self, version: AppVersion) {
        let Some(entry) = self.apps.get_mut(&version.id) else {
            let entry = AppEntry { current: version, earlier: Vec::new(), last_failure: None };
            self.apps.insert(entry.current.id.clone(), Arc::new(entry));
            return;
        };
        let entry = Arc::make_mut(entry);
        let old = std::mem::replace(&mut entry.current, version);
        entry.earlier.push(old);
        if entry.earlier.len() > MAX_VERSIONS {
            entry.earlier.remove(0);
        }
    }

    /// Drops the oldest versions of an app whose history is large. All masters must do this at the same commands.
    pub fn trim_history(&mut self, id: &str) {
        let Some(entry) = self.apps.get(id) else { return };
        let mut bytes = 0;
        let fitting = entry.earlier.iter().rev().take_while(|version| {
            bytes += version.definition.len();
            bytes <= MAX_HISTORY_BYTES
        });
        let surplus = entry.earlier.len().saturating_sub(fitting.count().max(MIN_VERSIONS));
        if surplus > 0
            && let Some(entry) = self.apps.get_mut(id)
        {
            Arc::make_mut(entry).earlier.drain(..surplus);
        }
    }
}

/// A version of an app. `config_ns` is the first version with its configuration.
#[must_use]
pub fn new_version(id: String, definition: Vec<u8>, version_ns: i64, config_ns: i64) -> AppVersion {
    let (last_scaling_ns, last_config_change_ns) = (version_ns, config_ns);
    AppVersion { id, version_ns, last_scaling_ns, last_config_change_ns, definition, is_pod: None }
}
