//! Limits the requests of a project's token to that project.
//!
//! [`check_request`] refuses what names something else, and [`hide_others`] removes the rest from lists. What a change would
//! do is checked on its outcome, in `host_power`.

use mesita_api::jobs::JobRequest;
use mesita_api::marathon::{MarathonError, PodRequest, Request, SecretRequest};
use mesita_api::project_scope::ProjectOwnership as _;
use mesita_api::projects::{ProjectChange, ProjectRequest};
use mesita_definitions::{ProjectAccess, ids, project_group};
use serde_json::Value;

/// A list in an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::run) enum Listing {
    /// Things with the id of an app: the pointers to the list, and to the id or the ids in each item.
    OfApps(&'static str, &'static str),
    Group,
    Projects,
    Volumes,
    /// Names of secrets, without this beginning.
    Secrets(String),
}

/// Checks what a request names. Returns the list in its answer that also has things of others, if there is one.
pub(in crate::run) fn check_request(
    request: &Request,
    access: &ProjectAccess,
) -> Result<Option<Listing>, MarathonError> {
    let require = |is_own: bool, what: &str| {
        if is_own { Ok(None) } else { Err(MarathonError::Forbidden(access.scope().refusal(what))) }
    };
    let list = |list, id| Ok(Some(Listing::OfApps(list, id)));
    let in_group = |id: &str, listing| require(access.has_group(id), id).map(|_| Some(listing));
    match request {
        Request::ListApps { .. } | Request::ExplainAll => list("/apps", "/id"),
        Request::Tasks { id: None, .. } => list("/tasks", "/appId"),
        Request::Deployments => list("", "/affectedApps"),
        Request::Queue { .. } => list("/queue", "/app/id"),
        Request::Jobs(JobRequest::List) => list("/jobs", "/id"),
        Request::GetGroup { id, .. } if id == "/" => Ok(Some(Listing::Group)),
        Request::Projects(ProjectRequest::List) => Ok(Some(Listing::Projects)),
        Request::Volumes => Ok(Some(Listing::Volumes)),
        Request::Secrets(SecretRequest::List { folder }) if folder.is_empty() => {
            Ok(Some(Listing::Secrets(String::new())))
        }
        // The outcome shows which apps these change.
        Request::PutApps { .. } | Request::CancelDeployment { .. } | Request::KillTasks { id: None, .. } => {
            Ok(None)
        }
        Request::Info | Request::Leader => Ok(None),
        Request::GroupApps { group, .. } => in_group(group, Listing::OfApps("/*", "/id")),
        Request::ListGroupApps { group, .. } => in_group(group, Listing::OfApps("/apps", "/id")),
        Request::GroupTasks { group } => in_group(group, Listing::OfApps("/tasks", "/appId")),
        Request::GetGroup { id, .. } => in_group(id, Listing::Group),
        Request::GroupVersions { id } | Request::DeleteGroup { id, .. } => require(access.has_group(id), id),
        Request::GetApp { id, .. }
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
            require(access.has_app(id), id)
        }
        Request::ForgetVolume { name } => require(access.has_volume(name), &format!("the volume {name}")),
        Request::Secrets(SecretRequest::List { folder }) => {
            let start = format!("{}/", folder.trim_matches('/'));
            require(access.scope().may_name_secret(&start), &format!("the folder {folder}"))?;
            Ok(Some(Listing::Secrets(start)))
        }
        Request::Secrets(
            SecretRequest::Get { name }
            | SecretRequest::Set { name, .. }
            | SecretRequest::Remove { name, .. },
        ) => require(access.has_secret(name), &format!("the secret {name}")),
        Request::Projects(
            ProjectRequest::Status { name }
            | ProjectRequest::Verdict { name, .. }
            | ProjectRequest::Renew { name, .. },
        ) => require(is_own_project(name, access), &format!("the project {name}")),
        Request::Projects(ProjectRequest::Change { name, change, .. }) => {
            match foreign_part(change, access) {
                Some(part) => require(false, &part),
                None => require(is_own_project(name, access), &format!("the project {name}")),
            }
        }
        _ => require(false, "this request"),
    }
}

/// The releases of a project belong to the owner of its group.
fn is_own_project(name: &str, access: &ProjectAccess) -> bool {
    name == access.scope().0 && access.has_group(&project_group(name))
}

/// What a change names of others. Even a dry run would compare their apps with the new ones.
fn foreign_part(change: &ProjectChange, access: &ProjectAccess) -> Option<String> {
    match change {
        ProjectChange::Remove(removal) | ProjectChange::Delete(removal) => {
            let volume = removal.leftovers.volumes.iter().find(|name| !access.has_volume(name))?;
            Some(format!("the volume {volume}"))
        }
        ProjectChange::Apply(apply) => {
            let named = apply.services.iter().filter_map(|service| service.app["id"].as_str());
            named.filter_map(|id| ids::absolute(id).ok()).find(|id| !access.has_app(id))
        }
        _ => None,
    }
}

/// Removes what belongs to others from an answer.
pub(in crate::run) fn hide_others(body: &mut Value, listing: &Listing, access: &ProjectAccess) {
    let mut keep = |list: &str, name: &str, is_own: &dyn Fn(&str) -> bool| {
        let is_own = |name: &Value| name.as_str().is_some_and(is_own);
        if let Some(items) = body.pointer_mut(list).and_then(Value::as_array_mut) {
            items.retain(|item| match item.pointer(name) {
                Some(Value::Array(names)) => !names.is_empty() && names.iter().all(is_own),
                name => name.is_some_and(is_own),
            });
        }
    };
    match listing {
        Listing::OfApps(list, id) => keep(list, id, &|id| access.owns_app(id)),
        Listing::Group => {
            keep("/groups", "/id", &|id| access.has_group(id));
            keep("/apps", "/id", &|id| access.owns_app(id));
            keep("/pods", "/id", &|id| access.owns_app(id));
            let groups = body.get_mut("groups").and_then(Value::as_array_mut).into_iter().flatten();
            groups.for_each(|group| hide_others(group, listing, access));
        }
        Listing::Projects => keep("/projects", "/name", &|name| is_own_project(name, access)),
        Listing::Volumes => keep("/volumes", "/name", &|name| access.has_volume(name)),
        Listing::Secrets(folder) => keep("/array", "", &|name| access.has_secret(&format!("{folder}{name}"))),
    }
}
