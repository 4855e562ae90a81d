//! mesita's own API for compose projects, below `/mesita/v1/projects`.
//!
//! Each [`ProjectChange`] is one request and one replicated command. It becomes a numbered [`Release`], which the cluster
//! carries through without the client, and for which it records a [`Verdict`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::kept_container::ComposeIdentity;

/// The path of the API.
pub const PATH: &str = "/mesita/v1/projects";

/// Time after its client's last sign of life at which the cluster ends a one-off task, in seconds.
pub const LEASE_SECONDS: u64 = 10;

/// Longest time for which a release with [`Apply::min_run_ms`] waits for the end of a service that had completed before it.
pub const MAX_RERUN_WAIT_MS: u64 = 10_000;

/// The limits by which the cluster, and a client that gets no verdict, recognise a crash loop.
#[doc(hidden)]
pub mod crash_loop {
    use std::time::Duration;

    /// Number of times that the tasks of a service may end while a change waits for it. Services that only end until their
    /// database is ready need fewer.
    pub const MAX_ENDS: u32 = 10;
    /// Number of crashes within the minimal run time at which a change fails. Those while another service starts do not count.
    pub const MAX_EARLY_CRASHES: u32 = 3;
    /// Time for which a service without a health check must run to count as started. Most programs that cannot start exit earlier.
    pub const MIN_RUN: Duration = Duration::from_secs(1);
    /// The minimal run time after a crash. A busy machine needs seconds to report the next one.
    pub const MIN_RUN_AFTER_CRASH: Duration = Duration::from_secs(5);
    /// The reason of such a failure.
    pub const CRASH_LOOP: &str = "its tasks end again and again";
}

/// A decoded request.
#[derive(Clone, Debug, PartialEq)]
pub enum ProjectRequest {
    /// `GET /`: a [`ProjectStatus`] for each project.
    List,
    /// `GET /NAME`: a [`ProjectStatus`].
    Status {
        /// The project.
        name: String,
    },
    /// `GET /NAME/releases/NUMBER`: a [`Release`]. The answer waits some seconds for the verdict.
    Verdict {
        /// The project.
        name: String,
        /// The release.
        number: u64,
    },
    /// `PUT /NAME`, `DELETE /NAME` and `POST /NAME/OPERATION`: a [`Receipt`].
    Change {
        /// The project.
        name: String,
        /// What changes.
        change: Box<ProjectChange>,
        /// Whether the answer only says what would happen.
        is_dry_run: bool,
        /// Who asks for it.
        author: String,
    },
    /// `PUT /NAME/leases/ONE-OFF`: the client of a one-off task still runs.
    Renew {
        /// The project.
        name: String,
        /// The name of the one-off task.
        one_off: String,
    },
}

/// A change of a project.
#[derive(Clone, Debug, PartialEq)]
pub enum ProjectChange {
    /// Creates or updates services.
    Apply(Apply),
    /// Starts services that are stopped or have ended, in their containers, and those in [`ProjectStatus::removed`].
    Start(Selection),
    /// Stops services, each before those that it depends on. Their containers stay.
    Stop(Selection),
    /// Stops services and starts them again, in the same containers.
    Restart(Selection),
    /// Stops services, and removes them with their containers.
    Remove(Removal),
    /// Removes services and networks. The project ends unless services stay.
    Delete(Removal),
    /// Gives all services the definitions of an earlier release, and removes those that came later.
    Rollback(Rollback),
}

/// The release to which a project returns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Rollback {
    /// Its number. `None` for the last one that succeeded before the current definitions were deployed.
    pub release: Option<u64>,
}

/// Definitions of services, and what to do with them. Other services of the project stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Apply {
    /// The services.
    pub services: Vec<ServiceDefinition>,
    /// Removes the services that are not in this list (orphans). `None` removes none.
    pub remove_all_but: Option<BTreeSet<String>>,
    /// When the release has succeeded.
    pub goal: Goal,
    /// Whether each container ends before its successor starts, as with Docker Compose.
    pub stops_first: bool,
    /// Whether agents replace the containers that Docker Compose has for these services.
    pub takes_over: bool,
    /// Whether the request is refused while a deployment changes one of the services. Otherwise it replaces that.
    pub waits_its_turn: bool,
    /// Time between the stop signal and SIGKILL for containers that end, instead of that of their services.
    pub stop_timeout_seconds: Option<u32>,
    /// Whether the cluster rolls the release back if it fails, whatever the labels of the services say ([`crate::releases`]).
    pub rolls_back: bool,
    /// Time for which changed services must stay healthy, instead of that in their labels.
    pub monitor_ms: Option<u64>,
    /// Time after which a monitored release fails if its services are not healthy.
    pub timeout_seconds: Option<u64>,
    /// Time for which changed services without a health check must run, unless they complete. With any value, the release also
    /// waits for services that had completed before it, and fails if a service lacks its image or its data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_run_ms: Option<u64>,
}

/// How the cluster monitors a release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Monitoring {
    /// The ids of the monitored apps, each with the time for which it must stay healthy. The release fails if one is unhealthy, or
    /// ends a few times.
    pub periods_ms: BTreeMap<String, u64>,
    /// As in [`Apply::timeout_seconds`].
    pub timeout_seconds: Option<u64>,
    /// Whether a failure leads to a rollback.
    pub rolls_back: bool,
    /// Whether it does so even if the service to blame has a label against that.
    pub ignores_labels: bool,
}

/// A service in an [`Apply`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ServiceDefinition {
    /// Its app in Marathon's JSON, with the labels of its project and its service.
    pub app: Value,
    /// Stands for what the app only names: the id of its image, and the versions of the files that it mounts. Another text
    /// means new containers.
    pub inputs: String,
    /// What Docker Compose's tools need to know about its containers.
    pub identity: ComposeIdentity,
    /// When its containers are replaced.
    pub recreate: Recreate,
    /// Whether new containers get empty volumes where the file gives the volume no name.
    pub renews_volumes: bool,
    /// Whether a service that has completed its work stays as it is, instead of running again.
    pub stays_completed: bool,
    /// Set if this is no service, but a single task of one.
    pub one_off: Option<OneOff>,
}

/// When the containers of a service are replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Recreate {
    /// If the definition or the inputs have changed.
    #[default]
    IfChanged,
    /// In any case.
    Always,
    /// Never: an existing service keeps its definition, except for its number of instances.
    Never,
}

/// A single task with the definition of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct OneOff {
    /// The name of its container. It also names the task in a [`Selection`] and in a [`ProjectStatus`].
    pub name: String,
    /// Whether the task ends when its client no longer renews its lease ([`LEASE_SECONDS`]).
    pub ends_with_client: bool,
    /// Whether its container is removed when it has run.
    pub removes_container: bool,
}

/// When a release that starts services has succeeded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Goal {
    /// The containers exist. Those that did not run are not started.
    Created,
    /// Each container has started, whatever became of it. The release fails if a container cannot start, or if a
    /// dependency has failed or is unhealthy.
    #[default]
    Started,
    /// Each container runs, healthy if it has a health check, or has completed. The release also fails if one is
    /// unhealthy or has failed.
    Healthy,
    /// As `Healthy`, but a service that is unhealthy, or that its restart policy starts again, gets more time.
    Settled,
}

/// Services of a project to start, stop or restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Selection {
    /// Names of services and one-off tasks; `None` for all services. Names that the project does not have are skipped.
    pub services: Option<BTreeSet<String>>,
    /// Limits a start to these containers. A service that is stopped as a whole still starts as a whole.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub containers: Option<BTreeSet<String>>,
    /// When a start or a restart has succeeded.
    pub goal: Goal,
    /// As in [`Apply::stop_timeout_seconds`].
    pub stop_timeout_seconds: Option<u32>,
}

/// Services of a project to remove.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Removal {
    /// As in [`Selection::services`].
    pub services: Option<BTreeSet<String>>,
    /// What else is removed.
    pub leftovers: Leftovers,
    /// As in [`Apply::stop_timeout_seconds`].
    pub stop_timeout_seconds: Option<u32>,
    /// Whether the cluster keeps the definitions, so that a start brings the services back ([`ProjectStatus::removed`]).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_definitions: bool,
}

/// What goes with removed services, besides their containers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Leftovers {
    /// The one-off tasks of the project, running or not, with their containers.
    pub one_offs: bool,
    /// The volumes of removed services to which the file gives no name.
    pub unnamed_volumes: bool,
    /// These volumes, by their names in the engine, with their data.
    pub volumes: BTreeSet<String>,
    /// All volumes that were created for the project, with their data.
    pub all_volumes: bool,
}

/// The answer to a [`ProjectChange`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Receipt {
    /// The number of the new release.
    pub release: u64,
    /// The deployment in `/v2` that changes the apps.
    pub deployment_id: String,
    /// The version of the changed apps (RFC 3339).
    pub version: String,
    /// What happens to each service and one-off task that the change concerns, by name.
    pub actions: BTreeMap<String, ServiceAction>,
    /// As in [`Release::changes`].
    pub changes: BTreeMap<String, ServiceChange>,
    /// As in [`Release::restores`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restores: Option<u64>,
    /// Set if the cluster monitors the release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub monitoring: Option<Monitoring>,
    /// What works differently than the user may expect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// How a release changes a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceChange {
    /// What happens to its containers.
    pub action: ServiceAction,
    /// How its definition differs from the one before, such as `image shop:1 to shop:2` or `env.MODE`.
    pub differences: Vec<String>,
}

/// What a release does with a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ServiceAction {
    /// Nothing.
    Keep,
    /// The service is new.
    Create,
    /// Its containers are replaced.
    Recreate,
    /// Only the number of its containers changes.
    Scale,
    /// Its containers start again.
    Start,
    /// Its containers stop and start again.
    Restart,
    /// Its containers stop.
    Stop,
    /// It is removed with its containers.
    Remove,
}

/// One change of a project.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Release {
    /// From 1.
    pub number: u64,
    /// `apply`, `start`, `stop`, `restart`, `remove`, `delete` or `rollback`.
    pub operation: String,
    /// When the cluster accepted it (RFC 3339).
    pub time: String,
    /// `None` while the cluster works on it.
    pub verdict: Option<Verdict>,
    /// Who asked for it: what the client says, and the name of its token.
    pub author: String,
    /// The services and one-off tasks that it changes, by name.
    pub changes: BTreeMap<String, ServiceChange>,
    /// Whether it changed the definitions of services, or repeated a release that had not succeeded.
    pub is_deployment: bool,
    /// Whether the cluster still has its definitions, so that a rollback can return to it.
    pub is_restorable: bool,
    /// The release to which this rollback returns.
    pub restores: Option<u64>,
    /// The rollback that the cluster began because this release has failed.
    pub rolled_back_by: Option<u64>,
}

/// How a release has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "camelCase")]
pub enum Verdict {
    /// It has reached its goal.
    Succeeded,
    /// A later change has taken its place.
    Superseded,
    /// It cannot reach its goal. Services that can still start go on trying.
    Failed(ReleaseFailure),
}

/// Why a release has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReleaseFailure {
    /// The service that is to blame. Empty if there is none.
    pub service: String,
    /// The name of its container, if a single one is to blame.
    pub container: Option<String>,
    /// Whether another service waited for this one in vain.
    pub is_dependency: bool,
    /// What has happened.
    pub cause: FailureCause,
    /// The same in a sentence.
    pub message: String,
}

impl fmt::Display for ReleaseFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.service.is_empty() {
            f.write_str(&self.message)
        } else {
            write!(f, "{}: {}", self.service, self.message)
        }
    }
}

/// What has happened to a service whose release has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum FailureCause {
    /// Its container could not be created or started, or one of its hooks has failed.
    NotStarted,
    /// No agent can run it.
    NotPlaceable,
    /// Its health check fails.
    Unhealthy,
    /// It has ended with this exit code.
    Exited(i32),
    /// It ends again and again.
    CrashLoop,
    /// It has not become ready in the time that its monitored release has.
    TimedOut,
    /// A container, network or volume cannot be removed.
    NotRemoved,
}

/// The state of a project.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProjectStatus {
    /// Its name.
    pub name: String,
    /// Its services and one-off tasks, by name.
    pub services: BTreeMap<String, ServiceStatus>,
    /// Its last releases, the newest last. Empty if the project was deployed through `/v2`.
    pub releases: Vec<Release>,
    /// The release to which a rollback without a number would return.
    pub previous_release: Option<u64>,
    /// The removed services that a start brings back, each with the number of its containers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub removed: BTreeMap<String, u32>,
}

/// The state of a service or a one-off task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServiceStatus {
    /// Its app in `/v2`.
    pub app_id: String,
    /// Whether it is a one-off task.
    pub is_one_off: bool,
    /// The number of its containers, also while it is stopped.
    pub scale: u32,
    /// Whether a user has stopped it, or has not started it yet.
    pub is_stopped: bool,
    /// Whether the cluster still has to start one of its containers, for the first time or again.
    pub will_start: bool,
    /// Its tasks, with those that have ended and are not started again.
    pub tasks: Vec<TaskStatus>,
    /// Why it does not run as it should.
    pub reasons: Vec<String>,
}

/// One run of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TaskStatus {
    /// The task in Mesos.
    pub task_id: String,
    /// The name of the container. `None` for a task that was deployed through `/v2`.
    pub container: Option<String>,
    /// Its machine.
    pub host: String,
    /// Such as `TASK_RUNNING`.
    pub state: String,
    /// The result of its health check, if there is one.
    pub is_healthy: Option<bool>,
    /// How it has ended, as a shell reports that.
    pub exit_code: Option<i32>,
}

/// Asks an agent to remove what a project no longer needs on its engine. Containers of tasks that have not ended stay, and so
/// do networks and volumes that a container uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Prune {
    /// The project.
    pub project: String,
    /// The framework, which identifies the cluster. What other clusters own stays.
    pub framework_id: String,
    /// The services that stay, each with the highest number of a container that stays.
    pub kept: BTreeMap<String, u32>,
    /// The services among them whose containers must not run. One may run without a task if the engine or a user has started it.
    pub stopped: BTreeSet<String>,
    /// Whether the networks of the project are removed.
    pub networks: bool,
    /// What else is removed.
    pub leftovers: Leftovers,
}

/// The answer to [`Prune`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Pruned {
    /// The volumes that were removed.
    pub volumes: Vec<String>,
    /// What the engine refused to remove, each in a sentence. Something that is still in use is no problem.
    pub problems: Vec<String>,
}
