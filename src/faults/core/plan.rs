//! Decides which containers need a relay, and which routes lead through it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use mesita_api::discovery::ProjectService;
use mesita_api::faults::LinkFault;

/// A container of the engine.
#[derive(Clone, Debug, Default)]
pub(crate) struct Container {
    pub(crate) id: String,
    pub(crate) names: Vec<String>,
    /// `None` if it belongs to no compose project.
    pub(crate) service: Option<ProjectService>,
    pub(crate) is_running: bool,
    /// Whether it was created, and waits for its first start.
    pub(crate) is_new: bool,
    /// As in `docker run --network`.
    pub(crate) network_mode: String,
    /// Its addresses, by the names of its networks. If it does not run, those that it will have, where known.
    pub(crate) networks: BTreeMap<String, Vec<IpAddr>>,
    /// The ids of its endpoints in these networks.
    pub(crate) endpoints: BTreeSet<String>,
}

/// Identifies a network namespace. Each start of a container makes a new one, with new endpoints.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NamespaceId {
    container: String,
    endpoints: BTreeSet<String>,
}

/// A route to one address through a relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Route {
    pub(crate) peer: IpAddr,
    /// The container's own address in the network of the peer. Without it, the kernel could choose that of another.
    pub(crate) source: IpAddr,
}

/// Why a link cannot have faults.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnsuitableLink {
    #[error(
        "the service {0} uses the network of the host; remove its `network_mode: host` to break its links"
    )]
    HostNetwork(String),
    #[error("the service {0} has no network; remove its `network_mode: none` to give it links")]
    NoNetwork(String),
    #[error("the service {service} uses the network of the service {owner}; name {owner} instead")]
    NetworkOfService { service: String, owner: String },
    #[error("the service {service} uses the network of the container {owner}; give it a network of its own")]
    NetworkOfContainer { service: String, owner: String },
    #[error("the services {0} and {1} share no network; name two services with a common entry in `networks`")]
    NoSharedNetwork(String, String),
}

impl Container {
    pub(crate) fn namespace(&self) -> NamespaceId {
        NamespaceId { container: self.id.clone(), endpoints: self.endpoints.clone() }
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.networks.values().flatten().copied()
    }

    fn is_of(&self, service: &ProjectService) -> bool {
        self.service.as_ref() == Some(service)
    }

    /// Whether one of the faults is about its service.
    pub(crate) fn has_fault(&self, faults: &[LinkFault]) -> bool {
        faults.iter().flat_map(ends_of).any(|service| self.is_of(&service))
    }

    pub(crate) fn needs_relay(&self, faults: &[LinkFault]) -> bool {
        self.is_running && self.addresses().next().is_some() && self.has_fault(faults)
    }
}

/// The two services of a fault.
pub(super) fn ends_of(fault: &LinkFault) -> [ProjectService; 2] {
    [&fault.from, &fault.to]
        .map(|service| ProjectService { project: fault.project.clone(), service: service.clone() })
}

/// The container that has each address, or will have it at its next start.
pub(crate) fn address_owners(containers: &[Container]) -> BTreeMap<IpAddr, &Container> {
    let mut all: Vec<_> = containers.iter().collect();
    // The later entry wins.
    all.sort_by_key(|container| (container.is_running, container.is_new));
    all.into_iter()
        .flat_map(|container| container.addresses().map(move |address| (address, container)))
        .collect()
}

/// The routes that the faults need in a container. Even a fault in one direction needs them on both sides, because
/// `rp_filter` drops packets that arrive on another device than the answer would take.
///
/// They also lead to containers that do not run yet. So such a container gets no answer before it has its relay, and
/// its first connection cannot slip through the fault.
pub(crate) fn routes(
    own: &Container,
    faults: &[LinkFault],
    owners: &BTreeMap<IpAddr, &Container>,
) -> BTreeSet<Route> {
    let links: Vec<_> = faults.iter().map(ends_of).collect();
    let is_peer = |other: &Container| {
        let connects = |one, two| own.is_of(one) && other.is_of(two);
        other.id != own.id && links.iter().any(|[from, to]| connects(from, to) || connects(to, from))
    };
    let route = |(&peer, other): (&IpAddr, &&Container)| {
        let (network, _) = other.networks.iter().find(|(_, addresses)| addresses.contains(&peer))?;
        let source = *own.networks.get(network)?.iter().find(|source| source.is_ipv4() == peer.is_ipv4())?;
        Some(Route { peer, source })
    };
    owners.iter().filter(|(_, other)| is_peer(other)).filter_map(route).collect()
}

/// Checks that the services of a fault have a link. A service without containers passes.
pub(crate) fn check(fault: &LinkFault, containers: &[Container]) -> Result<(), UnsuitableLink> {
    let [from, to] = ends_of(fault).map(|service| networks_of(&service, containers));
    let (from, to) = (from?, to?);
    if !from.is_empty() && !to.is_empty() && from.is_disjoint(&to) {
        return Err(UnsuitableLink::NoSharedNetwork(fault.from.clone(), fault.to.clone()));
    }
    Ok(())
}

fn networks_of<'a>(
    service: &ProjectService,
    containers: &'a [Container],
) -> Result<BTreeSet<&'a String>, UnsuitableLink> {
    let mut own: Vec<_> = containers.iter().filter(|container| container.is_of(service)).collect();
    // Stopped containers may be of an earlier definition.
    if own.iter().any(|container| container.is_running) {
        own.retain(|container| container.is_running);
    }
    let unsuitable = |container: &&Container| {
        let service = service.service.clone();
        let owner = match container.network_mode.as_str() {
            "host" => return Some(UnsuitableLink::HostNetwork(service)),
            "none" => return Some(UnsuitableLink::NoNetwork(service)),
            mode => mode.strip_prefix("container:")?.to_owned(),
        };
        let found = containers.iter().find(|other| other.id == owner || other.names.contains(&owner));
        Some(match found.and_then(|found| found.service.as_ref()) {
            Some(other) => UnsuitableLink::NetworkOfService { service, owner: other.service.clone() },
            None => UnsuitableLink::NetworkOfContainer { service, owner },
        })
    };
    match own.iter().find_map(unsuitable) {
        Some(reason) => Err(reason),
        None => Ok(own.into_iter().flat_map(|container| container.networks.keys()).collect()),
    }
}

#[cfg(test)]
mod tests {
    use mesita_api::faults::LinkEffect;

    use super::*;

    fn container(id: &str, service: &str, networks: &[(&str, &str)]) -> Container {
        let addresses = |text: &str| text.split(' ').map(|address| address.parse().unwrap()).collect();
        Container {
            id: id.to_owned(),
            service: Some(ProjectService { project: "shop".to_owned(), service: service.to_owned() }),
            is_running: true,
            networks: networks.iter().map(|(name, text)| ((*name).to_owned(), addresses(text))).collect(),
            ..Container::default()
        }
    }

    fn cut(from: &str, to: &str) -> LinkFault {
        let (project, from, to) = ("shop".to_owned(), from.to_owned(), to.to_owned());
        LinkFault { project, from, to, one_way: true, effect: LinkEffect::Cut }
    }

    #[test]
    fn routes_lead_to_the_peers_in_shared_networks_and_to_no_other_container() {
        let stopped =
            |id, address| Container { is_running: false, ..container(id, "db", &[("back", address)]) };
        let containers = [
            container("web", "web", &[("front", "10.0.0.2"), ("back", "10.0.1.2 fd00::2")]),
            container("db-1", "db", &[("back", "10.0.1.3 fd00::3"), ("admin", "10.0.2.3")]),
            stopped("db-2", "10.0.1.4"),
            container("cache", "cache", &[("back", "10.0.1.5")]),
            stopped("db-whose-address-is-taken", "10.0.1.5"),
        ];
        let routes = |index: usize, fault| {
            let routes = routes(&containers[index], &[fault], &address_owners(&containers));
            routes.iter().map(|route| format!("{} from {}", route.peer, route.source)).collect::<Vec<_>>()
        };
        let of_web = ["10.0.1.3 from 10.0.1.2", "10.0.1.4 from 10.0.1.2", "fd00::3 from fd00::2"];
        assert_eq!(routes(0, cut("web", "db")), of_web);
        assert_eq!(routes(1, cut("web", "db")), ["10.0.1.2 from 10.0.1.3", "fd00::2 from fd00::3"]);
        assert_eq!(routes(1, cut("db", "db")), ["10.0.1.4 from 10.0.1.3"]);
        assert!(routes(0, LinkFault { project: "other".to_owned(), ..cut("web", "db") }).is_empty());
        let needs = containers.each_ref().map(|container| container.needs_relay(&[cut("web", "db")]));
        assert_eq!(needs, [true, true, false, false, false]);
    }

    #[test]
    fn services_without_a_link_are_refused() {
        let with_mode =
            |name, mode: &str| Container { network_mode: mode.to_owned(), ..container(name, name, &[]) };
        let containers = [
            container("id-of-web", "web", &[("front", "10.0.0.2")]),
            Container { is_running: false, ..with_mode("web", "host") },
            container("db", "db", &[("back", "10.0.1.3")]),
            with_mode("monitor", "host"),
            with_mode("batch", "none"),
            with_mode("sidecar", "container:id-of-web"),
            with_mode("guest", "container:vpn"),
        ];
        let refusal = |to| check(&cut("web", to), &containers).err().map(|error| error.to_string());
        assert_eq!([refusal("web"), refusal("later")], [None, None]);
        for (to, text) in [
            ("db", "web and db share no network"),
            ("monitor", "`network_mode: host`"),
            ("batch", "`network_mode: none`"),
            ("sidecar", "name web instead"),
            ("guest", "the container vpn"),
        ] {
            assert!(refusal(to).unwrap().contains(text), "{to}");
        }
    }
}
