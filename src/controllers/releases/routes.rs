//! Rejects a release (a change to a project) that would not get the ingress routes that it requests.
//!
//! A *route* is a host and a path. If several apps request the same route, the app with the lowest *rank* holds it.
//! This is the app that requested it first, unless another app took it over with `--take-routes-from`, which is
//! recorded in the [`ROUTES_TAKEN_AT`] label.
//!
//! A conflict that predates the release only causes a warning, unless the release replaces the service that does not
//! hold the route. Such conflicts can exist because requests to `/v2` are not checked, and earlier versions did no
//! checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesita_api::ingress::labels::BackendPort;
use mesita_api::marathon::MarathonError;
use mesita_api::projects::ServiceAction;
use mesita_definitions::AppSpec;
use mesita_definitions::routes::{
    REMOVED_BY_RELEASE, ROUTES_OPTIONAL, ROUTES_TAKEN_AT, RequestedRoutes, RouteRank, bypass_warnings,
    is_http_proxy, route_rank,
};
use mesita_state::Operation;

use super::containers::{described, name_of, project_of, service_id};
use super::planning::ReleaseDraft;

/// A host and a path.
type Route = (String, String);

/// The apps that ask for each route.
type AppsByRoute = BTreeMap<Route, Vec<Arc<AppSpec>>>;

/// The routes that an app asks for.
pub(super) fn routes_of(app: &AppSpec) -> BTreeSet<Route> {
    let requested = RequestedRoutes::of(app);
    requested.routes().map(|(_, (host, path))| (host.to_owned(), path.to_owned())).collect()
}

impl ReleaseDraft<'_> {
    /// Checks the routes of the services that the release starts, and takes those that the request may take.
    pub(super) fn assign_routes(&mut self) -> Result<(), MarathonError> {
        let mut services = self.started_services();
        services.retain(|app| !app.definition.labels.contains_key(REMOVED_BY_RELEASE));
        let is_concerned = |app: &Arc<AppSpec>| {
            let requested = RequestedRoutes::of(app);
            !requested.backends.is_empty() || !requested.problems.is_empty()
        };
        services.retain(is_concerned);
        if services.is_empty() {
            return Ok(());
        }
        let proxy = self.apps.iter().map(|(_, app)| app).find(|app| is_http_proxy(app)).cloned();
        let mut apps_by_route = AppsByRoute::new();
        let mut all = Vec::new();
        for (_, app) in self.apps.iter() {
            let requested = RequestedRoutes::of(app);
            for (_, (host, path)) in requested.routes() {
                apps_by_route.entry((host.to_owned(), path.to_owned())).or_default().push(Arc::clone(app));
            }
            all.push(requested);
        }
        for app in &services {
            self.check_route_labels(app, proxy.as_deref())?;
            self.assign_routes_of(app, &apps_by_route, proxy.is_some())?;
            self.check_auth_routes(app, &all)?;
        }
        Ok(())
    }

    /// Refuses or warns of labels that are not valid. `proxy` is a user's own reverse proxy, such as marathon-lb.
    fn check_route_labels(&mut self, app: &AppSpec, proxy: Option<&AppSpec>) -> Result<(), MarathonError> {
        let requested = RequestedRoutes::of(app);
        for problem in &requested.problems {
            let problem = format!("{} has {problem}", name_of(app));
            // Another proxy may understand the label.
            if self.is_redefined(app) && (proxy.is_none() || requested.has_invalid_rules) {
                return Err(MarathonError::BadRequest(problem));
            }
            self.warnings.push(problem);
        }
        // On a laptop, ports are published on the loopback address.
        if self.view.nodes().have_names() {
            self.warnings.extend(bypass_warnings(app, name_of(app)));
        }
        // Only each node knows where its ingress listens. That of a laptop takes other ports by itself.
        let has_own_route = requested.routes().any(|(one, _)| matches!(one.port, BackendPort::Number(_)));
        if let Some(proxy) = proxy
            && has_own_route
            && self.view.nodes().have_names()
        {
            self.warnings.push(format!(
                "{} uses port 80 or 443, so the routes of {} will receive no requests on that host unless \
                 you set ingress.http_addr and ingress.https_addr to other ports",
                described(proxy, self.project),
                name_of(app)
            ));
        }
        Ok(())
    }

    fn assign_routes_of(
        &mut self,
        app: &AppSpec,
        apps_by_route: &AppsByRoute,
        has_proxy: bool,
    ) -> Result<(), MarathonError> {
        let mut is_contested = false;
        let mut takes_routes = false;
        for (backend, (host, path)) in RequestedRoutes::of(app).routes() {
            let route = (host.to_owned(), path.to_owned());
            let all = apps_by_route.get(&route).map(Vec::as_slice).unwrap_or_default();
            let (own, other_apps): (Vec<_>, Vec<_>) =
                all.iter().partition(|one| service_id(one) == service_id(app));
            is_contested |= !other_apps.is_empty();
            let ranks = own.iter().filter_map(|one| self.stored_rank(one, &route));
            let rank = ranks.map(|mut rank| {
                // The release keeps the service, even if an earlier one was about to remove it.
                rank.is_leaving = false;
                rank
            });
            let rank = rank.min();
            for holder in self.holders(&route, rank, &other_apps) {
                if self.may_take_routes(app, holder) {
                    takes_routes = true;
                    continue;
                }
                let problem = self.route_refusal(app, &route, holder);
                let was_taken = holder.definition.labels.contains_key(ROUTES_TAKEN_AT)
                    && self.order.operation == Operation::Apply;
                let is_old_conflict = rank.is_some() && !self.is_redefined(app) && !was_taken;
                let is_for_proxy = has_proxy && matches!(backend.port, BackendPort::Index(_));
                let is_optional = app.definition.labels.contains_key(ROUTES_OPTIONAL);
                if !is_old_conflict && !is_for_proxy && !is_optional {
                    return Err(MarathonError::Exists(problem));
                }
                self.warnings.push(problem);
            }
        }
        let has_outdated_mark = !is_contested && app.definition.labels.contains_key(ROUTES_TAKEN_AT);
        if takes_routes {
            self.relabel(app, ROUTES_TAKEN_AT, Some(self.version_ns.to_string()));
        } else if has_outdated_mark && self.versions.contains_key(app.id()) {
            self.relabel(app, ROUTES_TAKEN_AT, None);
        }
        Ok(())
    }

    /// The other apps that keep a service with this rank from a route, the first one first. A new route has no rank yet.
    fn holders<'a>(
        &self,
        route: &Route,
        rank: Option<RouteRank>,
        other_apps: &[&'a Arc<AppSpec>],
    ) -> Vec<&'a AppSpec> {
        let mut holders = Vec::new();
        for &app in other_apps {
            let labels = &app.definition.labels;
            if labels.contains_key(REMOVED_BY_RELEASE) && project_of(app) == Some(self.project) {
                continue;
            }
            let other = self.stored_rank(app, route);
            if rank.is_none_or(|rank| other.is_some_and(|other| other < rank)) {
                holders.push((other, &**app));
            }
        }
        holders.sort_by_key(|(rank, _)| (rank.is_none(), *rank));
        holders.into_iter().map(|(_, holder)| holder).collect()
    }

    /// The rank that an app has for a route before the release.
    fn stored_rank(&self, app: &AppSpec, (host, path): &Route) -> Option<RouteRank> {
        let versions = self.state.apps().get(app.id())?.versions();
        let history: Vec<_> =
            versions.map(|one| (one.version_ns, RequestedRoutes::of_version(one))).collect();
        route_rank(history.iter().map(|(time, routes)| (*time, routes)), (host, path))
    }

    fn may_take_routes(&self, app: &AppSpec, holder: &AppSpec) -> bool {
        let Some(source) = self.route_sources.get(app.id()) else { return false };
        let is_named = project_of(holder) == Some(source) || service_id(holder) == source;
        is_named && !self.order.started.contains(holder.id())
    }

    /// Whether a user has asked for new containers of a service.
    pub(super) fn is_redefined(&self, app: &AppSpec) -> bool {
        let action = self.actions.get(name_of(app));
        self.order.operation == Operation::Apply
            && matches!(action, Some(ServiceAction::Create | ServiceAction::Recreate))
    }

    fn route_refusal(&self, app: &AppSpec, (host, path): &Route, holder: &AppSpec) -> String {
        let remedy = match project_of(holder) {
            _ if self.order.started.contains(holder.id()) => {
                "give one of them a different host or path".to_owned()
            }
            Some(project) if project == self.project => format!(
                "if {} replaces that service, deploy with `--remove-orphans` to take over the route \
                 without downtime",
                name_of(app)
            ),
            project => format!(
                "choose another host or path, or take over the route without downtime with \
                 `mesita deploy --take-routes-from {}`",
                project.unwrap_or_else(|| service_id(holder))
            ),
        };
        let holder = described(holder, self.project);
        format!(
            "{} cannot use the route {host}{path} because it is already used by {holder}; {remedy}",
            name_of(app)
        )
    }
}
