//! Reads the networks, names and ports of a service.

use std::collections::BTreeMap;
use std::str::FromStr;

use super::ports;
use super::references::References;
use super::service::started;
use crate::reader::cursor::{Cursor, Fields};
use crate::reader::model::{Link, NetworkMode, Networking, Service, ServiceNetwork};
use crate::reader::problem::{Definition, ProblemKind};

/// The network of services that name none.
pub(super) const DEFAULT_NETWORK: &str = "default";

pub(super) fn networking(fields: &mut Fields<'_>, references: &References<'_>) -> Networking {
    let networks = fields.get("networks");
    let mode = fields.non_empty("network_mode");
    if let (Some(_), Some(mode)) = (&networks, &mode) {
        mode.problem(ProblemKind::conflict("networks", "network_mode"));
    }
    Networking {
        mode: match mode {
            Some(mode) => network_mode(&mode, references),
            None => service_networks(networks.as_ref(), references),
        },
        ports: fields.or_empty("ports", ports::ports),
        exposed_ports: fields.or_empty("expose", ports::exposed_ports),
        hostname: fields.text("hostname"),
        domain: fields.text("domainname"),
        mac_address: fields.text("mac_address"),
        links: fields.or_empty("links", |cursor| links(cursor, references)),
        external_links: fields.texts("external_links").iter().map(|text| external_link(text)).collect(),
        extra_hosts: fields.or_empty("extra_hosts", hosts),
        dns_servers: fields.texts("dns"),
        dns_search: fields.texts("dns_search"),
        dns_options: fields.texts("dns_opt"),
    }
}

fn network_mode(cursor: &Cursor<'_>, references: &References<'_>) -> NetworkMode {
    let text = cursor.text().unwrap_or_default();
    match text.split_once(':') {
        Some(("service", service)) => {
            references.check(cursor, Definition::Service, service);
            NetworkMode::Service(service.to_owned())
        }
        Some(("container", container)) => NetworkMode::Container(container.to_owned()),
        _ => match text.as_str() {
            "bridge" | "default" => NetworkMode::Bridge,
            "host" => NetworkMode::Host,
            "none" => NetworkMode::None,
            _ => NetworkMode::Other(text),
        },
    }
}

/// Turns `network_mode: container:NAME` into `service:…` if a service of the project has that `container_name`. Its
/// container must start first.
pub(super) fn find_containers(services: &mut BTreeMap<String, Service>) {
    let named =
        services.iter().filter_map(|(name, service)| Some((service.container_name.clone()?, name.clone())));
    let names: BTreeMap<String, String> = named.collect();
    for service in services.values_mut() {
        let NetworkMode::Container(container) = &service.networking.mode else { continue };
        let Some(owner) = names.get(container) else { continue };
        follow_owner(service, owner.clone());
        service.networking.mode = NetworkMode::Service(owner.clone());
    }
}

/// Lets a service start after the one whose namespace it uses, and restart with it: a new container has new namespaces.
pub(super) fn follow_owner(service: &mut Service, owner: String) {
    let dependency = started(service.position.clone());
    service.depends_on.entry(owner).or_insert(dependency).is_followed = true;
}

fn service_networks(cursor: Option<&Cursor<'_>>, references: &References<'_>) -> NetworkMode {
    let mut networks: Vec<(i64, ServiceNetwork)> = Vec::new();
    for (name, entry) in cursor.into_iter().flat_map(Cursor::names) {
        references.check(&entry, Definition::Network, name);
        networks.extend(entry.fields(|fields| service_network(name, fields)));
    }
    if networks.is_empty() {
        networks.push((0, plain(DEFAULT_NETWORK)));
    }
    networks.sort_by(|(priority, one), (other_priority, other)| {
        other_priority.cmp(priority).then_with(|| one.name.cmp(&other.name))
    });
    NetworkMode::Networks(networks.into_iter().map(|(_, network)| network).collect())
}

fn plain(name: &str) -> ServiceNetwork {
    ServiceNetwork { name: name.to_owned(), ..ServiceNetwork::default() }
}

/// A network of a service, with its priority.
fn service_network(name: &str, fields: &mut Fields<'_>) -> (i64, ServiceNetwork) {
    let priority = fields.read("priority", |cursor| cursor.integer("an integer")).unwrap_or_default();
    let network = ServiceNetwork {
        name: name.to_owned(),
        aliases: fields.texts("aliases"),
        ipv4_address: address::<std::net::Ipv4Addr>(fields, "ipv4_address", "an IPv4 address"),
        ipv6_address: address::<std::net::Ipv6Addr>(fields, "ipv6_address", "an IPv6 address"),
        mac_address: fields.text("mac_address"),
        link_local_ips: fields.texts("link_local_ips"),
        gateway_priority: fields.read("gw_priority", |cursor| cursor.integer("an integer")),
        interface_name: fields.text("interface_name"),
        driver_options: fields.text_pairs("driver_opts"),
    };
    (priority, network)
}

fn address<T: FromStr>(fields: &mut Fields<'_>, key: &'static str, expected: &str) -> Option<String> {
    fields.non_empty(key)?.parsed(expected, |text| text.parse::<T>().ok().map(|_| text.to_owned()))
}

fn links(list: &Cursor<'_>, references: &References<'_>) -> Vec<Link> {
    let mut links = Vec::new();
    for entry in list.items() {
        let Some(text) = entry.text() else { continue };
        let (service, alias) = text.split_once(':').unwrap_or((&text, &text));
        references.check(&entry, Definition::Service, service);
        links.push(Link { service: service.to_owned(), alias: alias.to_owned() });
    }
    links
}

/// Reads `CONTAINER[:ALIAS]`.
fn external_link(text: &str) -> (String, String) {
    let (container, alias) = text.split_once(':').unwrap_or((text, text));
    (container.to_owned(), alias.to_owned())
}

/// Reads `extra_hosts`: a mapping from names to addresses, or a list of `name=address` or `name:address`.
pub(super) fn hosts(cursor: &Cursor<'_>) -> BTreeMap<String, Vec<String>> {
    let mut hosts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    if cursor.is_mapping() {
        for (name, addresses) in cursor.entries() {
            hosts.insert(name.to_owned(), addresses.texts().iter().map(|text| unbracketed(text)).collect());
        }
        return hosts;
    }
    for entry in cursor.items() {
        let pair = entry.parsed("NAME=ADDRESS", |text| {
            let (name, addresses) = text.split_once('=').or_else(|| text.split_once(':'))?;
            Some((name.trim().to_owned(), addresses.to_owned())).filter(|(name, _)| !name.is_empty())
        });
        if let Some((name, addresses)) = pair {
            hosts.entry(name).or_default().extend(addresses.split(',').map(unbracketed));
        }
    }
    hosts
}

fn unbracketed(address: &str) -> String {
    address.trim().trim_start_matches('[').trim_end_matches(']').to_owned()
}
