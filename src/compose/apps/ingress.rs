//! Turns `x-mesita.ingress` into the labels that request routes.

use std::collections::BTreeSet;

use mesita_api::ingress::labels::{
    self, BACKEND_PORT, BACKEND_PROTOCOL, PATH, PROXY_PROTOCOL, ProxyProtocol, REDIRECT_TO_HTTPS, VHOST,
};
use mesita_api::marathon::SecretSource;
use mesita_definitions::ids;
use mesita_definitions::route_rules::{RULES, RouteRules, Url, htpasswd};
use mesita_definitions::routes::check_no_loop;

use super::draft::Draft;
use super::names::{app_id, service_segment};
use crate::reader::ProblemKind;
use crate::reader::model::{FileContent, IngressRule, Protocol, Service};

/// The port of a service that declares none.
const DEFAULT_PORT: u16 = 80;

/// Adds the labels. A single task of a service gets no requests.
pub(super) fn add(draft: &mut Draft<'_>) {
    let service = draft.service;
    if service.one_off.is_some() {
        return;
    }
    for (index, rule) in service.ingress.iter().enumerate() {
        let place = draft.entry("x-mesita.ingress", &rule.position);
        // A redirect sends no requests to the service.
        let any_port = rule.rules.redirect_to.as_ref().map(|_| DEFAULT_PORT);
        let Some(port) = routed_port(service, rule).or(any_port) else {
            let found = "a rule without `port`";
            let expected = "`port`, because the service has more than one port";
            draft.refuse(place, ProblemKind::invalid(found, expected));
            continue;
        };
        let hosts = match (&rule.hosts[..], rule.proxy_protocol) {
            (_, Some(_)) => None,
            ([], None) => {
                let name = service.replica.as_ref().map_or(draft.name, |replica| &replica.service);
                Some(format!("{}.localhost", ids::reversed(&app_id(&draft.context.project.name, name))))
            }
            (hosts, None) => Some(hosts.join(",")),
        };
        let rules = match for_label(draft, rule) {
            Ok(rules) => rules,
            Err(problem) => {
                draft.refuse(place, problem);
                continue;
            }
        };
        let version = |version| if version == ProxyProtocol::V1 { "v1" } else { "v2" }.to_owned();
        let values = [
            (VHOST, hosts),
            (PATH, Some(rule.paths.join(" ")).filter(|paths| !paths.is_empty())),
            (BACKEND_PORT, Some(port.to_string())),
            (BACKEND_PROTOCOL, rule.is_http2.then(|| "h2c".to_owned())),
            (REDIRECT_TO_HTTPS, rule.redirects.map(|redirects| redirects.to_string())),
            (PROXY_PROTOCOL, rule.proxy_protocol.map(version)),
            (RULES, (rules != RouteRules::default()).then(|| rules.to_json())),
        ];
        let own: Vec<(String, String)> = values
            .into_iter()
            .filter_map(|(label, value)| Some((labels::name(index, label), value?)))
            .collect();
        let read = labels::read(own.iter().map(|(label, value)| (label.as_str(), value.as_str())));
        let problem = match read.first() {
            Some(Ok(backend)) => check_no_loop(&rules, backend).err().map(|error| error.problem),
            Some(Err(error)) => Some(error.problem.to_string()),
            None => None,
        };
        if let Some(problem) = problem {
            draft.refuse(place, ProblemKind::invalid("this rule", format!("a valid route: {problem}")));
        }
        draft.labels.extend(own);
    }
}

/// Replaces the names of the project's secrets and services with those that the cluster knows.
fn for_label(draft: &mut Draft<'_>, route: &IngressRule) -> Result<RouteRules, ProblemKind> {
    let project = draft.context.project;
    let mut rules = route.rules.clone();
    if let Some(auth) = &mut rules.basic_auth
        && let Some(key) = auth.secret.clone()
    {
        let invalid =
            |expected: String| ProblemKind::invalid(format!("the secret {key} in basic_auth"), expected);
        if let Some(Err(error)) = route.local_users.as_deref().map(htpasswd::parse) {
            return Err(invalid(format!("a valid htpasswd file: {error}")));
        }
        match project.secrets.get(&key).map(|secret| &secret.content) {
            Some(FileContent::Stored(name)) => {
                drop(draft.secrets.insert(key, SecretSource { source: name.clone() }))
            }
            // A cluster on a laptop keeps no files in its secret store.
            _ if route.local_users.is_some() => {
                auth.secret = None;
                auth.users.clone_from(&route.local_users);
            }
            _ => return Err(invalid("an htpasswd file that exists and can be read".to_owned())),
        }
    }
    if let Some(auth) = &mut rules.forward_auth
        && let Some(mut url) = Url::parse(&auth.address)
        && let Some(name) = url.service()
    {
        let services = project.services.iter().chain(&project.disabled_services);
        let mut names =
            services.map(|(own, one)| one.replica.as_ref().map_or(own, |replica| &replica.service));
        let Some(service) = names.find(|own| own.eq_ignore_ascii_case(name)) else {
            let expected = "the name of a service of this project, or the hostname of a route";
            return Err(ProblemKind::invalid(format!("the host {name} in forward_auth"), expected));
        };
        url.host = Some(service_segment(service));
        auth.address = url.to_string();
    }
    Ok(rules)
}

/// The container port that receives a route's requests. `None` if the route does not choose among several.
#[must_use]
pub fn routed_port(service: &Service, route: &IngressRule) -> Option<u16> {
    route.port.or_else(|| only_port(service))
}

/// The TCP port in `ports` and `expose`. None if there are several.
fn only_port(service: &Service) -> Option<u16> {
    let published = service.networking.ports.iter().map(|port| (port.container_port, port.protocol));
    let exposed = service.networking.exposed_ports.iter().map(|port| (port.container_port, port.protocol));
    let tcp = published.chain(exposed).filter(|(_, protocol)| *protocol == Protocol::Tcp);
    let ports: BTreeSet<u16> = tcp.map(|(number, _)| number).collect();
    (ports.len() <= 1).then(|| ports.first().copied().unwrap_or(DEFAULT_PORT))
}
