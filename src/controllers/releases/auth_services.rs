//! Checks that the routes with `forward_auth` can still reach their auth services after a release. The ingress responds
//! with 503 if they cannot.
//!
//! If a running service switches to another auth service, [`super::ordering`] updates it only after that one is healthy,
//! and [`super::renames`] removes the former auth service last.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesita_api::marathon::MarathonError;
use mesita_definitions::routes::{ROUTES_OPTIONAL, RequestedRoutes};
use mesita_definitions::{AppSpec, Apps, auth_routes};

use super::containers::{described, name_of, service_id};
use super::planning::ReleaseDraft;
use super::routes::routes_of;
use crate::AppsView;

fn all_routes(apps: &Apps) -> Vec<RequestedRoutes> {
    apps.iter().map(|(_, app)| RequestedRoutes::of(app)).collect()
}

/// Whether `auth` is an auth service of `app`. Both must be in one project.
pub(super) fn authenticates(auth: &AppSpec, app: &AppSpec) -> bool {
    let name = service_id(auth).rsplit('/').next().unwrap_or_default();
    service_id(auth) != service_id(app)
        && auth_routes::uses_service(&RequestedRoutes::of(app), name, &RequestedRoutes::of(auth))
}

/// Whether an app has a route with `forward_auth`.
pub(super) fn has_forward_auth(app: &AppSpec) -> bool {
    let own = RequestedRoutes::of(app);
    own.routes().any(|(_, route)| own.rules_of(route).is_some_and(|one| one.rules.forward_auth.is_some()))
}

/// Explains why an app's protected routes respond with 503 now, for example because their auth service was removed.
#[must_use]
pub fn auth_route_problems(view: &dyn AppsView, id: &str) -> Vec<String> {
    let Some(app) = view.app(id).filter(|app| has_forward_auth(app)) else { return Vec::new() };
    let all: Vec<RequestedRoutes> = view.apps().map(RequestedRoutes::of).collect();
    let problems = auth_routes::problems(&RequestedRoutes::of(app), &all);
    problems.iter().map(|problem| format!("its protected routes respond with 503: {problem}")).collect()
}

pub(super) fn outage_warning(app: &str, auth: &str) -> String {
    format!(
        "the protected routes of {app} can respond with 503 until {auth} is healthy; to avoid that, deploy {auth} \
         before you use it in forward_auth"
    )
}

impl ReleaseDraft<'_> {
    /// Rejects or warns about a route that could only respond with 503, because its auth service cannot be reached.
    pub(super) fn check_auth_routes(
        &mut self,
        app: &AppSpec,
        all: &[RequestedRoutes],
    ) -> Result<(), MarathonError> {
        // A laptop or a test may run a project without the auth service of another one.
        let is_required =
            self.view.nodes().have_names() && !app.definition.labels.contains_key(ROUTES_OPTIONAL);
        for problem in auth_routes::problems(&RequestedRoutes::of(app), all) {
            let problem = format!("{} cannot serve its protected routes: {problem}", name_of(app));
            if is_required && self.is_redefined(app) {
                return Err(MarathonError::BadRequest(problem));
            }
            self.warnings.push(problem);
        }
        self.warn_about_new_auth_services(app);
        Ok(())
    }

    /// Warns if a running service's open route gets an auth service that has not started. Protection applies immediately.
    fn warn_about_new_auth_services(&mut self, app: &AppSpec) {
        let is_running = |id: &str| self.view.live_instances(id).next().is_some();
        let Some(old) = self.before.get(app.id()).filter(|_| is_running(app.id())) else { return };
        let earlier = RequestedRoutes::of(old);
        let own = RequestedRoutes::of(app);
        let closes_route =
            earlier.routes().any(|(_, route)| !earlier.is_protected(route) && own.is_protected(route));
        if !closes_route {
            return;
        }
        let mut services = self.started_services();
        services.retain(|auth| authenticates(auth, app) && !is_running(auth.id()));
        self.warnings.extend(services.iter().map(|auth| outage_warning(name_of(app), name_of(auth))));
    }

    /// Warns about each service outside the release whose auth address this release removes or makes unusable.
    pub(super) fn warn_about_auth_users(&mut self) {
        let changed = self.versions.keys().chain(&self.order.removed);
        let mut apps = changed.flat_map(|id| self.before.get(id).into_iter().chain(self.apps.get(id)));
        if apps.all(|app| routes_of(app).is_empty()) {
            return;
        }
        let before = all_routes(&self.before);
        let after = all_routes(&self.apps);
        let others = self.apps.iter().map(|(_, app)| app);
        let others: Vec<&Arc<AppSpec>> =
            others.filter(|app| app.instances() > 0 && !self.order.started.contains(app.id())).collect();
        let mut warnings = BTreeSet::new();
        for app in others {
            let own = RequestedRoutes::of(app);
            if auth_routes::problems(&own, &after).len() > auth_routes::problems(&own, &before).len() {
                warnings.insert(format!(
                    "{} will respond with 503, because its forward_auth address is a route that this release removes \
                     or changes; update that address",
                    described(app, self.project)
                ));
            }
        }
        self.warnings.extend(warnings);
    }
}
