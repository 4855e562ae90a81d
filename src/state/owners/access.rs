//! Determines what a project token can access.

use std::sync::OnceLock;

use mesita_api::ApiError;
use mesita_api::project_scope::{ProjectOwnership, ProjectScope};
use mesita_definitions::AppSpec;
use mesita_definitions::routes::{ROUTES_TAKEN_AT, TAKES_ROUTES_FROM};
use mesita_messages::previews::{Preview, PreviewPolicy, shared_secret};

use super::preview_limits;
use super::records::{Kind, Owners, owner_of, routes_of, stored, used_by};
use crate::{Plan, State, project_group};

/// The things of one project in a state: those that it owns, and the free names that it may take.
#[derive(Debug)]
pub struct ProjectAccess {
    project: String,
    state: State,
    owners: OnceLock<Owners>,
}

impl ProjectAccess {
    /// The access of the project with this name.
    #[must_use]
    pub fn new(project: &str, state: &State) -> Self {
        Self { project: project.to_owned(), state: state.clone(), owners: OnceLock::new() }
    }

    /// The limits of the project that need no records.
    pub fn scope(&self) -> ProjectScope<'_> {
        ProjectScope(&self.project)
    }

    /// Whether a path is the project's group, or lies in it.
    pub fn has_group(&self, id: &str) -> bool {
        self.scope().may_name_app(id) && self.is_available(Kind::Group, &project_group(&self.project))
    }

    /// Whether the project owns an app, or could create it.
    pub fn has_app(&self, id: &str) -> bool {
        if self.state.apps().contains_key(id) { self.owns_app(id) } else { self.has_group(id) }
    }

    /// Whether the project owns an app, or did until its removal.
    pub fn owns_app(&self, id: &str) -> bool {
        self.scope().may_name_app(id)
            && match self.state.apps().contains_key(id) {
                true => stored(&self.state, id).is_some_and(|app| owner_of(&app) == self.project),
                false => self.owners().get(Kind::RemovedApp, id) == Some(&self.project),
            }
    }

    /// Whether the project owns a secret, or could create it.
    pub fn has_secret(&self, name: &str) -> bool {
        self.scope().may_name_secret(name) && self.is_available(Kind::Secret, name)
    }

    /// Checks that an app belongs to the project, and uses nothing of others.
    ///
    /// # Errors
    /// What is beyond the project, as a sentence for the user.
    pub fn check_app(&self, app: &AppSpec) -> Result<(), ApiError> {
        if app.pod.is_some() || !self.has_app(app.id()) {
            return Err(ApiError::Forbidden(self.scope().refusal(app.id())));
        }
        let mut definition = app.definition.clone();
        definition.secrets.retain(|_, secret| !self.shares_secret(&secret.source));
        self.scope().check_app(&definition).map_err(ApiError::Forbidden)?;
        if self.takes_routes(app) {
            let refusal = self.scope().refusal("taking over another service's routes");
            return Err(ApiError::Forbidden(format!("{refusal}. Deploy {} with an admin token", app.id())));
        }
        let foreign = used_by(app).into_iter().find(|(kind, name)| match kind {
            Kind::Group => false,
            Kind::Secret if self.shares_secret(name) => false,
            Kind::Host => !self.has_host(name) && !self.has_shared_routes(app, name),
            _ => !self.is_available(*kind, name),
        });
        let Some((kind, name)) = foreign else { return Ok(()) };
        let refusal = self.scope().refusal(&format!("the {}", kind.key(&name)));
        let remedy = format!("Use a different name, or deploy {} with an admin token", app.id());
        Err(ApiError::Forbidden(format!("{refusal}: it has a different owner. {remedy}")))
    }

    /// Whether the project has created a volume, or was the first to use it.
    pub fn owns_volume(&self, name: &str) -> bool {
        self.owners().get(Kind::Volume, name) == Some(&self.project)
    }

    /// Whether the project is a preview, and its services can use this secret along with the other previews.
    pub fn shares_secret(&self, name: &str) -> bool {
        self.preview().is_some_and(|preview| name.starts_with(&shared_secret(&preview.of, "")))
    }

    /// Checks a change against the preview policy, if the project is a preview.
    ///
    /// # Errors
    /// The preview is gone, or the change exceeds the policy.
    pub fn check_preview_policy(&self, plan: &Plan) -> Result<(), ApiError> {
        if plan.apps.is_empty() {
            return Ok(());
        }
        let Some((preview, policy)) = self.limited_preview().map_err(ApiError::Forbidden)? else {
            return Ok(());
        };
        for app in plan.apps.iter().filter_map(|version| AppSpec::of_version(version).ok()) {
            preview_limits::check_app(&app, preview, policy).map_err(ApiError::Forbidden)?;
        }
        preview_limits::check_quota(plan, &preview.of, policy, &self.state).map_err(ApiError::Forbidden)
    }

    fn preview(&self) -> Option<&Preview> {
        self.state.previews().get(&self.project)
    }

    fn limited_preview(&self) -> Result<Option<(&Preview, &PreviewPolicy)>, String> {
        let (previews, project) = (self.state.previews(), &self.project);
        match self.preview() {
            Some(preview) if preview.is_removing => Err(format!("the preview {project} is being removed")),
            Some(preview) => match previews.policy(&preview.of) {
                Some(policy) => Ok(Some((preview, policy))),
                None => Err(format!(
                    "{} has no preview policy, so only an admin can change its previews",
                    preview.of
                )),
            },
            // A request can wait for longer than the removal of its preview takes.
            None if previews.reserves(project) && !self.state.is_other_project(project) => {
                Err(format!("the preview {project} does not exist; create it with `mesita preview up`"))
            }
            None => Ok(None),
        }
    }

    /// Whether an app would overtake another one that has the same route. It may keep what an admin has given it.
    fn takes_routes(&self, app: &AppSpec) -> bool {
        let labels = &app.definition.labels;
        let is_new = |time: &String| {
            let before = stored(&self.state, app.id());
            before.is_none_or(|before| before.definition.labels.get(ROUTES_TAKEN_AT) != Some(time))
        };
        labels.contains_key(TAKES_ROUTES_FROM) || labels.get(ROUTES_TAKEN_AT).is_some_and(is_new)
    }

    fn owners(&self) -> &Owners {
        self.owners.get_or_init(|| Owners::of(&self.state))
    }

    fn is_available(&self, kind: Kind, name: &str) -> bool {
        self.owners().get(kind, name).is_none_or(|owner| owner == self.project)
    }

    /// A new wildcard would also get requests for the hosts that it covers.
    fn has_host(&self, host: &str) -> bool {
        let covers_other = |domain: &str| {
            let others = self.owners().0.iter().filter(|(_, owner)| **owner != self.project);
            let mut hosts =
                others.filter_map(|(key, _)| key.strip_prefix(&Kind::Host.key(""))?.split_once('.'));
            hosts.any(|(_, rest)| rest == domain)
        };
        match self.owners().get(Kind::Host, host) {
            Some(owner) => owner == self.project,
            None => !host.strip_prefix("*.").is_some_and(covers_other),
        }
    }

    /// Whether the project has all routes of `app` on a host already, which only an admin can have given it.
    fn has_shared_routes(&self, app: &AppSpec, host: &str) -> bool {
        let apps =
            self.state.apps_below(&project_group(&self.project)).filter_map(|id| stored(&self.state, id));
        let shared: Vec<_> =
            apps.filter(|app| owner_of(app) == self.project).flat_map(|app| routes_of(&app)).collect();
        routes_of(app).iter().all(|route| route.0 != host || shared.contains(route))
    }
}

impl ProjectOwnership for ProjectAccess {
    fn has_task(&self, task_id: &str) -> bool {
        let app = task_id.rsplit_once(".instance-");
        app.is_some_and(|(app, _)| self.owns_app(&format!("/{}", app.replace('_', "/"))))
    }

    fn has_volume(&self, name: &str) -> bool {
        let mut reservations = self.state.reservations().iter();
        match reservations.find(|one| one.local_volumes.volumes.iter().any(|one| one.persistence_id == name))
        {
            Some(reservation) => self.owns_app(&reservation.app_id),
            None => self.scope().may_name_resource(name) && self.is_available(Kind::Volume, name),
        }
    }
}
