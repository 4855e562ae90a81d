//! Limits the requests of a project's token to that project.
//!
//! [`check_request`] refuses what names something else, and [`hide_others`] removes the rest from lists. What a change would
//! do is checked on its outcome, in `host_power`.

use mesita_api::jobs::JobRequest;
use mesita_api::marathon::{MarathonError, PodRequest, Request, SecretRequest};
use mesita_api::project_scope::ProjectScope;
use mesita_api::projects::{ProjectChange, ProjectRequest};
use serde_json::Value;

/// A list in an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::run) enum Listing {
    /// Things with the id of an app: the pointers to the list, and to the id in each item.
    OfApps(&'static str, &'static str),
    RootGroup,
    Projects,
    Volumes,
    Secrets,
}

/// Checks what a request names. Returns the list in its answer that also has things of others, if there is one.
pub(in crate::run) fn check_request(
    request: &Request,
    scope: ProjectScope<'_>,
) -> Result<Option<Listing>, MarathonError> {
    let require = |is_own: bool, what: &str| {
        if is_own { Ok(None) } else { Err(MarathonError::Forbidden(scope.refusal(what))) }
    };
    let list = |list, id| Ok(Some(Listing::OfApps(list, id)));
    match request {
        Request::ListApps { .. } | Request::ExplainAll => list("/apps", "/id"),
        Request::Tasks { id: None, .. } => list("/tasks", "/appId"),
        Request::Deployments => list("", "/affectedApps/0"),
        Request::Queue { .. } => list("/queue", "/app/id"),
        Request::Jobs(JobRequest::List) => list("/jobs", "/id"),
        Request::GetGroup { id, .. } if id == "/" => Ok(Some(Listing::RootGroup)),
        Request::Projects(ProjectRequest::List) => Ok(Some(Listing::Projects)),
        Request::Volumes => Ok(Some(Listing::Volumes)),
        Request::Secrets(SecretRequest::List { folder }) if folder.is_empty() => Ok(Some(Listing::Secrets)),
        // The outcome shows which apps these change.
        Request::PutApps { .. } | Request::CancelDeployment { .. } | Request::KillTasks { id: None, .. } => {
            Ok(None)
        }
        Request::Info | Request::Leader => Ok(None),
        Request::GroupApps { group: id, .. }
        | Request::ListGroupApps { group: id, .. }
        | Request::GroupTasks { group: id }
        | Request::GetGroup { id, .. }
        | Request::GroupVersions { id }
        | Request::DeleteGroup { id, .. }
        | Request::GetApp { id, .. }
        | Request::DeleteApp { id, .. }
        | Request::RestartApp { id, .. }
        | Request::Versions { id }
        | Request::Version { id, .. }
        | Request::Tasks { id: Some(id), .. }
        | Request::TaskAddresses { id: Some(id), .. }
        | Request::KillTasks { id: Some(id), .. }
        | Request::ResetDelay { id }
        | Request::Explain { id }
        | Request::Pods(PodRequest::Get { id })
        | Request::Jobs(JobRequest::Status { id } | JobRequest::Run { id, .. }) => {
            require(scope.has_app(id), id)
        }
        Request::ForgetVolume { name } => require(scope.has_resource(name), &format!("the volume {name}")),
        Request::Secrets(SecretRequest::List { folder }) => {
            require(scope.has_secret(&format!("{folder}/")), &format!("the folder {folder}"))
        }
        Request::Secrets(
            SecretRequest::Get { name }
            | SecretRequest::Set { name, .. }
            | SecretRequest::Remove { name, .. },
        ) => require(scope.has_secret(name), &format!("the secret {name}")),
        Request::Projects(
            ProjectRequest::Status { name }
            | ProjectRequest::Verdict { name, .. }
            | ProjectRequest::Renew { name, .. },
        ) => require(name == scope.0, &format!("the project {name}")),
        Request::Projects(ProjectRequest::Change { name, change, .. }) => {
            if let ProjectChange::Remove(removal) | ProjectChange::Delete(removal) = &**change
                && let Some(volume) = removal.leftovers.volumes.iter().find(|one| !scope.has_resource(one))
            {
                return require(false, &format!("the volume {volume}"));
            }
            require(name == scope.0, &format!("the project {name}"))
        }
        _ => require(false, "this request"),
    }
}

/// Removes what belongs to others from an answer.
pub(in crate::run) fn hide_others(body: &mut Value, listing: Listing, scope: ProjectScope<'_>) {
    let mut keep = |list: &str, name: &str, is_own: &dyn Fn(&str) -> bool| {
        if let Some(items) = body.pointer_mut(list).and_then(Value::as_array_mut) {
            items.retain(|item| item.pointer(name).and_then(Value::as_str).is_some_and(is_own));
        }
    };
    match listing {
        Listing::OfApps(list, id) => keep(list, id, &|id| scope.has_app(id)),
        Listing::RootGroup => {
            keep("/groups", "/id", &|id| scope.has_app(id));
            keep("/apps", "/id", &|_| false);
            keep("/pods", "/id", &|_| false);
        }
        Listing::Projects => keep("/projects", "/name", &|name| name == scope.0),
        Listing::Volumes => keep("/volumes", "/name", &|name| scope.has_resource(name)),
        Listing::Secrets => keep("/array", "", &|name| scope.has_secret(name)),
    }
}
