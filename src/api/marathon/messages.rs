//! Requests to `/v2`, responses and errors.

use serde_json::Value;

use super::pod_request::PodRequest;
use super::secret_requests::SecretRequest;
use super::selector::Selector;
use crate::jobs::JobRequest;
use crate::projects::{ProjectChange, ProjectRequest};
use crate::transfers::OperationRequest;

/// How the app definitions of a change are applied to the stored apps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// POST: complete definitions of apps that must not exist yet.
    Create,
    /// PUT with `partialUpdate=false`: complete definitions, which replace the stored ones.
    Replace,
    /// PUT: absent fields keep their stored values. An app that does not exist is created.
    Update,
    /// PATCH: like PUT, but the apps must exist.
    Patch,
}

/// The parameter `status` of `GET /v2/tasks`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskStatus {
    /// Running tasks.
    Running,
    /// Tasks that were launched but do not run yet.
    Staging,
}

/// Optional members of an app in a response (parameter `embed`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Embed {
    /// `apps.counts`. Responses of `/v2/apps` always have them.
    pub counts: bool,
    /// `apps.deployments`. Responses of `/v2/apps` always have them.
    pub deployments: bool,
    /// `apps.tasks`.
    pub tasks: bool,
    /// `apps.lastTaskFailure`.
    pub last_failure: bool,
    /// `apps.readiness`.
    pub readiness: bool,
    /// `apps.taskStats`.
    pub stats: bool,
    /// `podsAsApps`: also includes pods, in the form of apps. This is an extension of mesita, for programs that show
    /// all services alike.
    pub pods_as_apps: bool,
}

/// The members of a group in a response (parameter `embed`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupEmbed {
    /// `group.groups`.
    pub groups: bool,
    /// `group.apps`.
    pub apps: bool,
    /// `group.pods`.
    pub pods: bool,
    /// `group.apps.counts` and so on: the optional members of the apps.
    pub of_apps: Embed,
}

/// A decoded request to `/v2`.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// `GET /v2/apps`, with filters.
    ListApps {
        /// Only apps whose command contains this text.
        cmd: Option<String>,
        /// Only apps whose ID contains this text.
        id: Option<String>,
        /// Only apps whose labels match all of these selectors.
        labels: Vec<Selector>,
        /// Optional members to include.
        embed: Embed,
    },
    /// `GET /v2/apps/{group}/*`.
    GroupApps {
        /// Absolute path of the group; `/` for all apps.
        group: String,
        /// Optional members to include.
        embed: Embed,
    },
    /// `GET /v2/groups/{group}/apps`: the same list in another form.
    ListGroupApps {
        /// Absolute path of the group; `/` for all apps.
        group: String,
        /// Optional members to include.
        embed: Embed,
    },
    /// `GET /v2/groups/{id}` and `GET /v2/groups/{id}/versions/{version}`.
    GetGroup {
        /// Absolute path; `/` for the root.
        id: String,
        /// Timestamp of an earlier version. `None` for the present one.
        version: Option<String>,
        /// The members to include.
        embed: GroupEmbed,
    },
    /// `GET /v2/groups/{id}/versions`.
    GroupVersions {
        /// Absolute path; `/` for the root.
        id: String,
    },
    /// `POST`, `PUT` and `PATCH` of `/v2/groups/{id}`.
    PutGroup {
        /// Absolute path; `/` for the root.
        id: String,
        /// The group, or one of `{"version": …}` and `{"scaleBy": …}`.
        group: Value,
        /// POST creates a group, PUT creates or changes one, and PATCH changes one. A group has no `Replace`.
        mode: Mode,
        /// Whether the change cancels running deployments of the same apps.
        force: bool,
        /// Whether the response only shows the steps of the deployment, and nothing changes.
        dry_run: bool,
    },
    /// `DELETE /v2/groups/{id}`.
    DeleteGroup {
        /// Absolute path; `/` for all apps and groups.
        id: String,
        /// Whether the change cancels running deployments of the same apps.
        force: bool,
    },
    /// `GET /v2/apps/{id}`.
    GetApp {
        /// Absolute id.
        id: String,
        /// Optional members to include.
        embed: Embed,
    },
    /// `POST /v2/apps`, PUT and PATCH of `/v2/apps` and `/v2/apps/{id}`.
    PutApps {
        /// The app definitions. Each one has an `id`.
        apps: Vec<Value>,
        /// How the definitions are applied to the stored apps.
        mode: Mode,
        /// Whether the path names the app. The response to its creation differs then.
        path_names_app: bool,
        /// Whether the change cancels running deployments of the same apps.
        force: bool,
        /// Apps whose instances are replaced even if the definition is unchanged, for example because their image was
        /// rebuilt under the same tag.
        restart: Vec<String>,
    },
    /// `DELETE /v2/apps/{id}`.
    DeleteApp {
        /// Absolute id.
        id: String,
        /// Whether the change cancels running deployments of the same apps.
        force: bool,
    },
    /// `POST /v2/apps/{id}/restart`.
    RestartApp {
        /// Absolute id.
        id: String,
        /// Whether the change cancels running deployments of the same apps.
        force: bool,
    },
    /// `GET /v2/apps/{id}/versions`.
    Versions {
        /// Absolute id.
        id: String,
    },
    /// `GET /v2/apps/{id}/versions/{version}`.
    Version {
        /// Absolute id.
        id: String,
        /// Timestamp of the version.
        version: String,
    },
    /// `GET /v2/apps/{id}/tasks`, or `GET /v2/tasks` without an id.
    Tasks {
        /// Absolute id.
        id: Option<String>,
        /// Only tasks with one of these states. An empty list means all tasks.
        status: Vec<TaskStatus>,
    },
    /// `GET /v2/apps/{group}/*/tasks`.
    GroupTasks {
        /// Absolute path of the group; `/` for all apps.
        group: String,
    },
    /// `GET /v2/tasks` and `GET /v2/apps/{id}/tasks` in plain text: the addresses of the running tasks by service port,
    /// for scripts.
    TaskAddresses {
        /// Only tasks of the app with this absolute ID.
        id: Option<String>,
        /// Networks whose container addresses are shown for ports that are not mapped to the host. `*` means all.
        container_networks: Vec<String>,
    },
    /// `DELETE /v2/apps/{id}/tasks` and `…/tasks/{task}`, `POST /v2/tasks/delete`.
    KillTasks {
        /// Only tasks of the app with this absolute ID.
        id: Option<String>,
        /// Only tasks on this host.
        host: Option<String>,
        /// Only these tasks. `None` means all tasks of the app.
        tasks: Option<Vec<String>>,
        /// Whether the number of instances is lowered by the number of killed tasks.
        scale: bool,
        /// Whether the persistent volumes of the tasks are destroyed, also those of instances that have ended.
        wipe: bool,
        /// Whether a change with `scale` cancels running deployments of the same apps.
        force: bool,
        /// Whether the path names a single task. The response then describes only that task.
        path_names_task: bool,
    },
    /// `GET /v2/deployments`.
    Deployments,
    /// `DELETE /v2/deployments/{id}`.
    CancelDeployment {
        /// ID of the deployment.
        id: String,
        /// Whether the deployment stops where it is instead of being rolled back.
        force: bool,
    },
    /// `GET /v2/queue`.
    Queue {
        /// Whether to show the last offers that the apps refused (`embed=lastUnusedOffers`).
        last_unused_offers: bool,
    },
    /// `DELETE /v2/queue/{id}/delay`.
    ResetDelay {
        /// Absolute id.
        id: String,
    },
    /// A request to `/v2/pods`.
    Pods(PodRequest),
    /// `GET /v2/info`.
    Info,
    /// `GET /v2/leader`.
    Leader,
    /// `DELETE /v2/leader`: another master takes over.
    Abdicate,
    /// `GET /v2/explain/{id}`: why an app does not run as it should. This is an extension of mesita.
    Explain {
        /// Absolute id.
        id: String,
    },
    /// `GET /v2/explain`: the same for all apps.
    ExplainAll,
    /// The state of every service in a few words, for the web page.
    ServiceSummaries,
    /// `GET /v2/volumes`: which machines have the volumes of apps. This is an extension of mesita.
    Volumes,
    /// `DELETE /v2/volumes/{name}`: gives up the data in a volume, so that its apps may start on another machine. A
    /// persistent volume is destroyed.
    ForgetVolume {
        /// Name of the volume.
        name: String,
    },
    /// A request to the secrets API of DC/OS, which belongs to Marathon's there.
    Secrets(SecretRequest),
    /// A request to mesita's own API for compose projects.
    Projects(ProjectRequest),
    /// A request to mesita's own API for scheduled jobs.
    Jobs(JobRequest),
    /// A request to mesita's own API for transfers of volumes, migrations and rebalancing.
    Operations(OperationRequest),
    /// Ends all tasks, each app before those that it depends on, and starts no new ones. A cluster asks this itself
    /// when it stops; no path of `/v2` leads here. The response counts the `tasks` that still run, and has the longest
    /// of their grace periods (`graceSeconds`). It is empty, and nothing happens, if the order does not matter.
    EndAll,
}

impl Request {
    /// Whether the request changes apps, or what they need. Such requests are handled one after another.
    #[must_use]
    pub fn is_change(&self) -> bool {
        if let Self::Pods(request) = self {
            return request.is_change();
        }
        if let Self::Operations(request) = self {
            return request.is_change();
        }
        matches!(
            self,
            Self::PutApps { .. }
                | Self::DeleteApp { .. }
                | Self::RestartApp { .. }
                | Self::PutGroup { .. }
                | Self::DeleteGroup { .. }
                | Self::CancelDeployment { .. }
                | Self::KillTasks { scale: true, .. }
                | Self::KillTasks { wipe: true, .. }
                | Self::ForgetVolume { .. }
                | Self::Projects(ProjectRequest::Change { .. })
                | Self::Jobs(JobRequest::Run { .. })
                | Self::Secrets(SecretRequest::Store { .. } | SecretRequest::Remove { .. })
        )
    }

    /// Whether the request stores new data. Such requests are refused while the disk is nearly full.
    #[must_use]
    pub fn is_addition(&self) -> bool {
        if let Self::Pods(request) = self {
            return request.is_addition();
        }
        if let Self::Projects(ProjectRequest::Change { change, is_dry_run, .. }) = self {
            return !is_dry_run && matches!(**change, ProjectChange::Apply(_));
        }
        matches!(
            self,
            Self::PutApps { .. }
                | Self::RestartApp { .. }
                | Self::PutGroup { .. }
                | Self::Secrets(SecretRequest::Set { .. })
        )
    }

    /// Whether the response depends on the state of tasks.
    #[must_use]
    pub fn is_about_tasks(&self) -> bool {
        if let Self::Pods(request) = self {
            return request.is_about_tasks();
        }
        matches!(
            self,
            Self::ListApps { .. }
                | Self::GroupApps { .. }
                | Self::ListGroupApps { .. }
                | Self::GetGroup { .. }
                | Self::GetApp { .. }
                | Self::Tasks { .. }
                | Self::GroupTasks { .. }
                | Self::TaskAddresses { .. }
                | Self::KillTasks { .. }
                | Self::Queue { .. }
                | Self::Explain { .. }
                | Self::ExplainAll
                | Self::ServiceSummaries
                | Self::Projects(
                    ProjectRequest::List | ProjectRequest::Status { .. } | ProjectRequest::Change { .. }
                )
                | Self::Jobs(_)
                | Self::Operations(_)
                | Self::Volumes
                | Self::ForgetVolume { .. }
        )
    }
}

/// The kind of a successful response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    /// The response contains the requested document (200).
    Ok,
    /// The response contains a text instead of a document (200).
    Text,
    /// The app was created, and is available at this path (201).
    Created(String),
    /// The change was accepted but is not finished. There is no document (202).
    Accepted,
    /// The change is finished. There is no document (204).
    Nothing,
}

/// A successful response of `/v2`.
#[derive(Clone, Debug, PartialEq)]
pub struct Response {
    /// The kind of the response.
    pub done: Done,
    /// The JSON document, or the text.
    pub body: Value,
    /// ID of the deployment that the request started.
    pub deployment: Option<String>,
}

impl Response {
    /// A response with a document.
    #[must_use]
    pub fn ok(body: Value) -> Self {
        Self { done: Done::Ok, body, deployment: None }
    }

    /// A response in plain text.
    #[must_use]
    pub fn text(text: String) -> Self {
        Self { done: Done::Text, body: Value::String(text), deployment: None }
    }

    /// A response without a document.
    #[must_use]
    pub fn empty(done: Done) -> Self {
        Self { done, body: Value::Null, deployment: None }
    }
}

/// Errors at one position of a JSON document.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
pub struct Detail {
    /// Path of the position, such as `/healthChecks(0)/portIndex`.
    pub path: String,
    /// The errors at this position.
    pub errors: Vec<String>,
}

/// An error response of `/v2`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MarathonError {
    /// The body is not valid JSON (400).
    BadJson(String),
    /// The JSON has the wrong structure (422).
    BadShape(Vec<Detail>),
    /// The definition violates a rule (422).
    Invalid(Vec<Detail>),
    /// The request is not valid (400).
    BadRequest(String),
    /// The named app, task, deployment or secret does not exist (404).
    NotFound(String),
    /// The app or secret exists already, or is in use (409).
    Exists(String),
    /// Running deployments lock the app (409).
    Locked(Vec<String>),
    /// This version does not support the request yet (501).
    NotImplemented(String),
    /// The caller may not make this change (403).
    Forbidden(String),
    /// The request cannot be served at the moment (503).
    Unavailable(String),
}

impl std::fmt::Display for MarathonError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::BadShape(details) | Self::Invalid(details) => {
                let details: Vec<String> = details
                    .iter()
                    .map(|detail| format!("{} {}", detail.path, detail.errors.join(", ")).trim().to_owned())
                    .collect();
                f.write_str(&details.join("; "))
            }
            Self::Locked(deployments) => {
                write!(f, "a running deployment locks the app: {}", deployments.join(", "))
            }
            Self::BadJson(text)
            | Self::BadRequest(text)
            | Self::NotFound(text)
            | Self::Exists(text)
            | Self::NotImplemented(text)
            | Self::Forbidden(text)
            | Self::Unavailable(text) => f.write_str(text),
        }
    }
}
