//! Predicts whether the ingress can reach an auth service that `forward_auth` addresses by the hostname of a route.

use std::collections::BTreeSet;

use crate::route_rules::{RouteRules, Url};
use crate::routes::{RequestedRoutes, covers, has_prefix};

/// How well a route matches a URL, or `None` if it does not. The ingress uses the route with the highest value.
#[must_use]
pub fn match_rank((host, prefix): (&str, &str), url: &Url) -> Option<(bool, usize)> {
    let wanted = url.host.as_deref()?;
    let path = url.target.split('?').next()?;
    let is_match = covers(host, wanted) && has_prefix(path, prefix);
    is_match.then_some((host == wanted, prefix.len()))
}

/// The address in a route's `forward_auth`, unless it is the name of a service.
#[must_use]
pub fn routed_address(rules: &RouteRules) -> Option<Url> {
    Url::parse(&rules.forward_auth.as_ref()?.address).filter(|url| url.service().is_none())
}

/// Whether one of the routes in `own` uses another service for `forward_auth`, either by its name or by one of its routes.
#[must_use]
pub fn uses_service(own: &RequestedRoutes, name: &str, routes: &RequestedRoutes) -> bool {
    let auths = own.routes().filter_map(|(_, route)| own.rules_of(route)?.rules.forward_auth.as_ref());
    auths.filter_map(|auth| Url::parse(&auth.address)).any(|url| match url.service() {
        Some(service) => service == name,
        None => routes.routes().any(|(_, route)| match_rank(route, &url).is_some()),
    })
}

/// Describes each auth address in `own` for which the ingress would respond with 503. `all` has the routes of all apps.
#[must_use]
pub fn problems(own: &RequestedRoutes, all: &[RequestedRoutes]) -> BTreeSet<String> {
    let addresses = own.routes().filter_map(|(_, route)| routed_address(&own.rules_of(route)?.rules));
    addresses
        .filter_map(|url| Some(format!("the forward_auth address {url} {}", problem(&url, all)?)))
        .collect()
}

fn problem(url: &Url, all: &[RequestedRoutes]) -> Option<&'static str> {
    let routes = all.iter().flat_map(|app| app.routes().map(move |(_, route)| (app, route)));
    let matches = routes.filter_map(|(app, route)| Some((match_rank(route, url)?, app, route)));
    let Some((_, app, route)) = matches.max_by_key(|(rank, ..)| *rank) else {
        return Some(
            "is not a route of this cluster; deploy the auth service first, or use a service of this project, as \
             in http://auth:4180/",
        );
    };
    if app.is_protected(route) {
        return Some("leads to a protected route; give the auth service an unprotected route");
    }
    let rules = &app.rules_of(route)?.rules;
    (rules.redirect_to.is_some() || rules.strip_prefix).then_some(
        "leads to a route with redirect_to or strip_prefix; give the auth service a route without them",
    )
}
