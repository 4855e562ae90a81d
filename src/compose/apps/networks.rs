//! The networks of a service, and its names in them.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::docker::comma_separated;
use mesita_api::task_labels::{NETWORKS, NetworkSettings};
use serde_json::json;

use super::RequiredThing;
use super::draft::{Draft, Findings, Place};
use crate::reader::model::{Link, Network, NetworkMode, Project, Service, ServiceNetwork};
use crate::reader::{ProblemKind, WarningKind};

/// The engine's own networks, in which containers have no names.
const NETWORKS_WITHOUT_NAMES: [&str; 3] = ["bridge", "default", "none"];
/// The network stack of the host, as a network.
const HOST_NETWORK: &str = "host";
/// The option of an endpoint with the name of its network device (Docker 28 and newer).
const INTERFACE_NAME: &str = "com.docker.network.endpoint.ifname";

/// How containers are connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Connection {
    /// They share the network stack of the host.
    Host,
    /// They have addresses of their own.
    Own,
    /// They use the network of another service.
    OfService,
    /// They have no network.
    None,
}

/// Second names of services, which others give them with `links`. The engine knows no names that only one container
/// sees, so all containers of the same network see them.
#[derive(Debug, Default)]
pub(super) struct LinkNames<'a> {
    /// The names, by service and network.
    names: BTreeMap<(&'a str, &'a str), BTreeSet<&'a str>>,
}

impl<'a> LinkNames<'a> {
    /// Collects the second names of all services. Reports those that another service in the same network has.
    pub(super) fn of(project: &'a Project, findings: &mut Findings) -> Self {
        let mut links = Self::default();
        let mut owners: BTreeMap<(&str, &str), &str> = BTreeMap::new();
        for (name, service) in &project.services {
            for network in joined(service) {
                for own in own_names(name, service, &network.aliases) {
                    owners.entry((network.name.as_str(), own)).or_insert(name);
                }
            }
        }
        for (name, service) in &project.services {
            links.add(project, name, service, &mut owners, findings);
        }
        links
    }

    /// Adds the names that a service gives to others. `owners` has the service to which each name in a network belongs.
    fn add(
        &mut self,
        project: &'a Project,
        name: &str,
        service: &'a Service,
        owners: &mut BTreeMap<(&'a str, &'a str), &'a str>,
        findings: &mut Findings,
    ) {
        let place = || Place::of_key(name, service, "links");
        for Link { service: other, alias } in &service.networking.links {
            let others = project.services.get(other).map(joined).unwrap_or_default();
            let is_shared = |own: &&ServiceNetwork| others.iter().any(|network| network.name == own.name);
            let shared: Vec<&ServiceNetwork> = joined(service).iter().filter(is_shared).collect();
            if shared.is_empty() {
                let reason = "a link needs a network that both services join";
                findings.warn(place(), WarningKind::NotHonoured { reason });
            }
            for network in shared {
                if *owners.entry((network.name.as_str(), alias.as_str())).or_insert(other) == other {
                    let names = self.names.entry((other.as_str(), network.name.as_str())).or_default();
                    names.insert(alias);
                } else {
                    let what = format!("the name {alias:?} for {other:?}");
                    let reason = "another service has it in the same network, where all services see it";
                    findings.refuse(place(), ProblemKind::Unsupported { what, reason });
                }
            }
        }
    }

    fn get(&'a self, service: &'a str, network: &'a str) -> impl Iterator<Item = &'a str> {
        self.names.get(&(service, network)).into_iter().flatten().copied()
    }
}

/// The networks of the project that a service joins.
fn joined(service: &Service) -> &[ServiceNetwork] {
    match &service.networking.mode {
        NetworkMode::Networks(networks) => networks,
        _ => &[],
    }
}

/// The names that a service gives itself in a network, each once.
fn own_names<'a>(name: &'a str, service: &'a Service, aliases: &'a [String]) -> Vec<&'a str> {
    let own = [Some(name), service.container_name.as_deref(), service.networking.hostname.as_deref()];
    unique(own.into_iter().flatten().chain(aliases.iter().map(String::as_str)))
}

/// The names of a container in a network. A one-off task gets those of its service only if the user asks for them.
fn known_as<'a>(service: &'a Service, names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let one_off = service.one_off.as_ref();
    let names = names.filter(|_| one_off.is_none_or(|one_off| one_off.has_aliases));
    unique(names.chain(one_off.and_then(|one_off| one_off.name.as_deref())))
}

fn unique<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut seen = BTreeSet::new();
    names.filter(|name| seen.insert(*name)).collect()
}

/// Connects the containers of a service.
pub(super) fn join(draft: &mut Draft<'_>) -> Connection {
    let (name, service) = (draft.name, draft.service);
    let place = draft.key("network_mode");
    match &service.networking.mode {
        NetworkMode::Networks(networks) => return join_networks(draft, networks),
        NetworkMode::Bridge => {}
        NetworkMode::Host => return Connection::Host,
        NetworkMode::None => {
            draft.flag_at(place, "network", "none");
            return Connection::None;
        }
        NetworkMode::Service(owner) => {
            draft.flag_at(place, "network", format!("service:{owner}"));
            return Connection::OfService;
        }
        NetworkMode::Container(_) => {
            let reason = "containers share networks only with services of the project; use service:NAME";
            draft.unsupported(place, "the network of a container outside of the project", reason);
        }
        NetworkMode::Other(network) => {
            draft.require(place.clone(), RequiredThing::Network(network.clone()));
            draft.flag_at(
                place,
                "network",
                endpoint(network, &known_as(service, own_names(name, service, &[]).into_iter()), None),
            );
        }
    }
    Connection::Own
}

fn join_networks(draft: &mut Draft<'_>, networks: &[ServiceNetwork]) -> Connection {
    let (context, name, service) = (draft.context, draft.name, draft.service);
    let mut created: BTreeMap<&str, NetworkSettings> = BTreeMap::new();
    for network in networks {
        // The reader of the file has reported networks that are not defined.
        let Some(definition) = context.project.networks.get(&network.name) else { continue };
        let place = draft.key("networks");
        if definition.name == HOST_NETWORK && networks.len() == 1 {
            return Connection::Host;
        }
        if definition.is_external {
            draft.require(place.clone(), RequiredThing::Network(definition.name.clone()));
        } else {
            created.insert(&definition.name, settings(definition));
        }
        let own = own_names(name, service, &network.aliases).into_iter();
        let names = known_as(service, own.chain(context.links.get(name, &network.name)));
        draft.flag_at(place, "network", endpoint(&definition.name, &names, Some(network)));
    }
    if !created.is_empty() {
        draft.labels.insert(NETWORKS.to_owned(), json!(created).to_string());
    }
    Connection::Own
}

/// How agents create a network.
fn settings(network: &Network) -> NetworkSettings {
    let mut ranges = network.ranges.iter().cloned();
    let (subnet, gateway, ip_range) = match ranges.next() {
        Some(range) => (Some(range.subnet), range.gateway, range.ip_range),
        None => (None, None, None),
    };
    NetworkSettings {
        driver: network.driver.clone(),
        internal: network.is_internal,
        options: network.driver_options.clone(),
        labels: network.labels.clone(),
        subnet,
        gateway,
        ip_range,
        second_range: ranges.next(),
        enable_ipv6: network.has_ipv6 || network.ranges.iter().any(|range| range.subnet.contains(':')),
    }
}

/// The value of the flag `network`.
fn endpoint(network: &str, names: &[&str], settings: Option<&ServiceNetwork>) -> String {
    let mut parts = vec![format!("name={network}")];
    if !NETWORKS_WITHOUT_NAMES.contains(&network) {
        parts.extend(names.iter().map(|name| format!("alias={name}")));
    }
    if let Some(settings) = settings {
        let given = [
            ("ip", &settings.ipv4_address),
            ("ip6", &settings.ipv6_address),
            ("mac-address", &settings.mac_address),
        ];
        parts.extend(given.iter().filter_map(|(key, value)| Some(format!("{key}={}", value.as_ref()?))));
        parts.extend(settings.link_local_ips.iter().map(|address| format!("link-local-ip={address}")));
        parts.extend(settings.gateway_priority.map(|priority| format!("gw-priority={priority}")));
        parts
            .extend(settings.interface_name.iter().map(|name| format!("driver-opt={INTERFACE_NAME}={name}")));
        let options = settings.driver_options.iter();
        parts.extend(options.map(|(name, value)| format!("driver-opt={name}={value}")));
    }
    comma_separated(&parts)
}
