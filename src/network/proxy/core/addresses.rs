//! The service addresses on this node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use mesita_api::discovery::{EngineNetwork, ProjectService};
use mesita_api::network_ranges;
use mesita_base::address::Subnet;

/// The addresses that services have in a network of the engine.
#[derive(Debug)]
pub(super) struct NetworkAddresses {
    subnet: Subnet,
    /// Each address with its service, and the number of containers that know it.
    used: BTreeMap<Ipv4Addr, (ProjectService, usize)>,
}

impl NetworkAddresses {
    /// Gives a container the address of a service. It stays the same while a container knows it; `known` is the one
    /// that this container already knows. `node` keeps several nodes at the same engine apart. Returns `None` if the
    /// address that it knows meanwhile belongs to something else, or if there is none left.
    pub(super) fn add_user(
        &mut self,
        service: &ProjectService,
        known: Option<Ipv4Addr>,
        node: &str,
        taken: &BTreeSet<Ipv4Addr>,
    ) -> Option<Ipv4Addr> {
        // A program in the container can write to the list of hosts from which the node knows the address.
        if known.is_some_and(|address| {
            !self.may_hold(address) || taken.contains(&address) && !self.used.contains_key(&address)
        }) {
            return None;
        }
        // The former address of an instance stays only for the containers that know it.
        let has_service = |(address, (own, _)): &(&Ipv4Addr, &(ProjectService, usize))| {
            own == service && self.is_for_services(**address)
        };
        let address = known.or_else(|| self.used.iter().find(has_service).map(|(address, _)| *address));
        let address = address.or_else(|| {
            let text = format!("{node} {}/{}", service.project, service.service);
            // The last address of a network stands for all of its hosts.
            let is_taken = |address: Ipv4Addr| {
                taken.contains(&address) || self.used.contains_key(&address) || address == self.subnet.last()
            };
            network_ranges::of_services(self.subnet)?.addresses_for(&text).find(|address| !is_taken(*address))
        })?;
        let (owner, users) = self.used.entry(address).or_insert_with(|| (service.clone(), 0));
        if owner != service {
            return None;
        }
        *users += 1;
        Some(address)
    }

    /// A container that knew this address has ended. Returns the service if no other container knows the address.
    pub(super) fn remove_user(&mut self, address: Ipv4Addr) -> Option<ProjectService> {
        let (_, users) = self.used.get_mut(&address)?;
        *users -= 1;
        if *users > 0 {
            return None;
        }
        self.used.remove(&address).map(|(service, _)| service)
    }

    /// Whether the proxy can have this address: one for services, or one that an instance has left.
    fn may_hold(&self, address: Ipv4Addr) -> bool {
        self.is_for_services(address) || network_ranges::of_instances(self.subnet).contains(address)
    }

    /// Whether a service can have this address. The last address of a network stands for all of its hosts.
    fn is_for_services(&self, address: Ipv4Addr) -> bool {
        address != self.subnet.last()
            && network_ranges::of_services(self.subnet).is_some_and(|range| range.contains(address))
    }
}

/// The networks of the engine in which containers know addresses of services, by their bridges.
#[derive(Debug, Default)]
pub(super) struct Networks(BTreeMap<String, NetworkAddresses>);

impl Networks {
    /// The addresses in a network.
    pub(super) fn of(&mut self, network: &EngineNetwork) -> &mut NetworkAddresses {
        let new = || NetworkAddresses { subnet: network.subnet, used: BTreeMap::new() };
        let known = self.0.entry(network.bridge.clone()).or_insert_with(new);
        // The network may have been replaced. Addresses in its old subnet stay only until their users are gone.
        known.subnet = network.subnet;
        known
    }

    /// A container that knew this address has ended. Returns the service if no other container knows the address.
    pub(super) fn remove_user(&mut self, bridge: &str, address: Ipv4Addr) -> Option<ProjectService> {
        self.0.get_mut(bridge)?.remove_user(address)
    }

    /// Forgets a network in which no container knows an address any more. Returns whether this is so.
    pub(super) fn forget_if_empty(&mut self, bridge: &str) -> bool {
        let is_empty = self.0.get(bridge).is_some_and(|known| known.used.is_empty());
        if is_empty {
            self.0.remove(bridge);
        }
        is_empty
    }
}
