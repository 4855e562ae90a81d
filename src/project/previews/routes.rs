//! Moves a preview's routes to its own hostnames, and protects them.

use std::collections::{BTreeMap, BTreeSet};

use mesita_client::{ClientError, Result};
use mesita_compose::apps::routed_port;
use mesita_compose::reader::Project;
use mesita_compose::reader::model::{IngressRule, PreviewSettings};
use mesita_definitions::auth_routes::{match_rank, routed_address};
use mesita_definitions::route_rules::{RouteRules, Url};

/// Keeps search engines from listing a preview.
const ROBOTS_HEADER: (&str, &str) = ("X-Robots-Tag", "noindex");

/// Returns the new hostnames, starting with the main one.
pub(super) fn move_to_domain(
    project: &mut Project,
    name: &str,
    settings: &PreviewSettings,
) -> Result<Vec<String>> {
    let originals = hosts_by_rank(project, name);
    if originals.is_empty() {
        return Ok(Vec::new());
    }
    let Some(domain) = &settings.domain else {
        return Err(ClientError::usage("the project has routes, but no domain for its previews").hint(
            "add `x-mesita: {preview: {domain: preview.example.com}}` at the top level of the Compose file",
        ));
    };
    let new_hosts = new_hosts(&originals, name, domain);
    let original = project.clone();
    let settings = &mut settings.clone();
    address_auth_by_name(&mut settings.protection, &original);
    let auth_url = settings.protection.forward_auth.as_ref().and_then(|auth| Url::parse(&auth.address));
    for (service, definition) in &mut project.services {
        // The login page cannot be behind itself.
        let is_auth_service =
            auth_url.as_ref().and_then(Url::service).is_some_and(|one| one.eq_ignore_ascii_case(service));
        for route in definition.ingress.iter_mut().filter(|route| !route.hosts.is_empty()) {
            address_auth_by_name(&mut route.rules, &original);
            protect(route, settings, is_auth_service);
            if !settings.is_public && !is_auth_service && !route.rules.restricts_access() {
                return Err(ClientError::usage(format!("{service} would be open to everyone in a preview"))
                    .hint("add basic_auth, ip_allow_list or forward_auth to x-mesita.preview, or set `public: true` there"));
            }
            rename_hosts(route, &new_hosts);
        }
    }
    let hosts = originals.iter().filter_map(|host| new_hosts.get(host));
    Ok(hosts.cloned().collect())
}

/// Replaces an auth address that is one of the project's own routes with the name of that route's service. In a preview,
/// the route is protected, so auth requests could not use it.
fn address_auth_by_name(rules: &mut RouteRules, project: &Project) {
    let Some(url) = routed_address(rules) else { return };
    let mut matches = Vec::new();
    for (name, service) in &project.services {
        let name = service.replica.as_ref().map_or(name, |replica| &replica.service);
        for route in &service.ingress {
            let paths = route.paths.iter().map(|path| path.trim_end_matches('/'));
            let paths = Vec::from_iter(paths.chain(route.paths.is_empty().then_some("")));
            let all =
                route.hosts.iter().flat_map(|host| paths.iter().map(move |path| (host.as_str(), *path)));
            let rank = all.filter_map(|one| match_rank(one, &url)).max();
            matches.extend(rank.zip(routed_port(service, route)).map(|(rank, port)| (rank, name, port)));
        }
    }
    if let (Some((_, name, port)), Some(auth)) = (matches.into_iter().max(), &mut rules.forward_auth) {
        auth.address = format!("http://{name}:{port}{}", url.target);
    }
}

/// The hosts of a project. The main one is first: it serves pages at `/`, is not named like an API, and is the
/// shortest. A host that the file has derived from the preview's name is preferred.
fn hosts_by_rank(project: &Project, name: &str) -> Vec<String> {
    let mut ranked = BTreeSet::new();
    for route in project.services.values().flat_map(|service| &service.ingress) {
        let has_root = route.paths.is_empty() || route.paths.iter().any(|path| path == "/");
        for host in &route.hosts {
            let label = host.split('.').next().unwrap_or_default();
            let is_secondary = [
                label != name,
                route.rules.redirect_to.is_some(),
                label == "*",
                !has_root,
                ["admin", "api"].contains(&label),
            ];
            ranked.insert((is_secondary, host.len(), host));
        }
    }
    let mut hosts: Vec<String> = Vec::new();
    for (.., host) in ranked {
        if !hosts.contains(host) {
            hosts.push(host.clone());
        }
    }
    hosts
}

/// The main host becomes `NAME.DOMAIN`, and `api.example.com` becomes `NAME-api.DOMAIN`. One wildcard DNS record and one
/// wildcard certificate then cover all previews. Hosts that the file already puts under `NAME.DOMAIN` are kept.
fn new_hosts(originals: &[String], name: &str, domain: &str) -> BTreeMap<String, String> {
    let main = format!("{name}.{domain}");
    let is_own = |host: &&String| **host == main || host.ends_with(&format!(".{main}"));
    let mut hosts: BTreeMap<String, String> =
        originals.iter().filter(is_own).map(|one| (one.clone(), one.clone())).collect();
    for original in originals.iter().filter(|host| !is_own(host)) {
        let (wildcard, rest) =
            original.strip_prefix("*.").map_or(("", original.as_str()), |rest| ("*.", rest));
        let label = rest.split('.').next().unwrap_or_default();
        let numbered = (2..).map(|number| format!("{name}-{label}-{number}"));
        let labels = [name.to_owned(), format!("{name}-{label}")].into_iter().chain(numbered);
        let mut candidates = labels.map(|label| format!("{wildcard}{label}.{domain}"));
        let free = candidates.find(|candidate| hosts.values().all(|taken| taken != candidate));
        hosts.extend(free.map(|host| (original.clone(), host)));
    }
    hosts
}

/// Adds the preview's rules. A route's own rule of the same kind is kept, because it may admit fewer clients.
fn protect(route: &mut IngressRule, settings: &PreviewSettings, is_auth_service: bool) {
    let (rules, protection) = (&mut route.rules, settings.protection.clone());
    if rules.basic_auth.is_none() {
        rules.basic_auth = protection.basic_auth;
        route.local_users.clone_from(&settings.local_users);
    }
    rules.ip_allow_list = rules.ip_allow_list.take().or(protection.ip_allow_list);
    if !is_auth_service {
        rules.forward_auth = rules.forward_auth.take().or(protection.forward_auth);
    }
    if rules.response_headers.keys().all(|name| !name.eq_ignore_ascii_case(ROBOTS_HEADER.0)) {
        rules.response_headers.insert(ROBOTS_HEADER.0.to_owned(), ROBOTS_HEADER.1.to_owned());
    }
}

/// Also renames the target of a redirect, so that it does not lead from the preview to production.
fn rename_hosts(route: &mut IngressRule, new_hosts: &BTreeMap<String, String>) {
    let rename = |host: &mut String| {
        if let Some(new) = new_hosts.get(host) {
            host.clone_from(new);
        }
    };
    route.hosts.iter_mut().for_each(rename);
    if let Some(redirect) = &mut route.rules.redirect_to
        && let Some(mut url) = Url::parse(&redirect.url)
    {
        url.host.iter_mut().for_each(rename);
        redirect.url = url.to_string();
    }
}
