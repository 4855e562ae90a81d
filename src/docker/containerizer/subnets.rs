//! Finds a free subnet for a new network, and replaces an existing network when the new one needs its subnet.

use std::collections::HashMap;
use std::net::IpAddr;

use bollard::Docker;
use bollard::models::{
    EndpointIpamConfig, EndpointSettings, Ipam, IpamConfig, Network, NetworkConnectRequest,
    NetworkCreateRequest, NetworkDisconnectRequest,
};
use futures_util::future::join_all;
use ipnet::IpNet;
use mesita_api::task_labels::NetworkSettings;

use super::engine_networks::{BRIDGE_NAME, remove};
use super::network_errors::NetworkError;
use super::network_usage::ReplacementLock;
use crate::engine::{
    EngineError, ReadContainers as _, all_containers, explain, if_present, is_absent, is_podman,
};

/// The most subnets that [`free_subnet`] passes over because they contain a node.
const MAX_SKIPPED_SUBNETS: usize = 8;

/// The prefix of networks that exist only for a moment, to find out what Docker would do.
pub(super) const PROBE_PREFIX: &str = "mesita-probe-";

/// The IP addresses of the cluster's nodes. Docker avoids only the subnets to which its host has a route. A network that
/// contains the address of a node behind a router would cut the host off from that node.
pub trait NodeAddresses: std::fmt::Debug + Send + Sync {
    /// The addresses that are known at the moment.
    fn list(&self) -> Vec<IpAddr>;
}

/// An address among `nodes` that a network would hide.
pub(super) fn hidden_node(ipam: Option<&Ipam>, nodes: &[IpAddr]) -> Option<IpAddr> {
    let subnets = subnets_of(ipam);
    nodes.iter().copied().find(|node| subnets.iter().any(|subnet| subnet.contains(node)))
}

/// The subnets in the description of a network.
pub(super) fn subnets_of(ipam: Option<&Ipam>) -> Vec<IpNet> {
    let ranges = ipam.into_iter().flat_map(|ipam| ipam.config.iter().flatten());
    ranges.filter_map(|range| range.subnet.as_deref()?.parse().ok()).collect()
}

/// Whether two lists of subnets have common addresses.
pub(super) fn overlap(one: &[IpNet], other: &[IpNet]) -> bool {
    let have_common =
        |one: &IpNet, other: &IpNet| one.contains(&other.network()) || other.contains(&one.network());
    one.iter().any(|one| other.iter().any(|other| have_common(one, other)))
}

/// Whether the engine cannot have the new network beside the old one.
pub(super) fn excludes(old: &Network, new: &NetworkCreateRequest) -> bool {
    let bridge = |options: &Option<HashMap<String, String>>| options.as_ref()?.get(BRIDGE_NAME).cloned();
    let has_same_bridge = bridge(&old.options).is_some() && bridge(&old.options) == bridge(&new.options);
    has_same_bridge || overlap(&subnets_of(old.ipam.as_ref()), &subnets_of(new.ipam.as_ref()))
}

/// The subnet that Docker would choose next, found without the network that [`free_subnet`] creates and removes, which
/// takes as long as the start of a container. `None` unless the engine has its default pools and the routes of this machine.
pub(super) async fn next_default_subnet(client: &Docker, nodes: &[IpAddr]) -> Option<Ipam> {
    let (info, networks) = tokio::try_join!(client.info(), client.list_networks(None)).ok()?;
    if info.default_address_pools.is_some_and(|pools| !pools.is_empty()) {
        return None;
    }
    let bridge = networks.iter().find(|network| network.name.as_deref() == Some("bridge"))?;
    let device = bridge.options.as_ref()?.get(BRIDGE_NAME)?.clone();
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let routes = routes_in(&mesita_os::host::route_table());
    let own = subnets_of(bridge.ipam.as_ref());
    if !routes.iter().any(|(name, route)| *name == device && own.contains(route)) {
        return None;
    }
    // Docker also avoids the name servers of its machine.
    let resolvers = read("/etc/resolv.conf") + &read("/run/systemd/resolve/resolv.conf");
    let servers =
        resolvers.split_whitespace().filter_map(|word| word.parse::<IpAddr>().ok()).map(IpNet::from);
    let mut taken: Vec<IpNet> =
        networks.iter().flat_map(|network| subnets_of(network.ipam.as_ref())).collect();
    taken.extend(routes.into_iter().map(|(_, route)| route).chain(servers));
    taken.extend(nodes.iter().copied().map(IpNet::from));
    let mut pool =
        (17..=31).filter_map(|part| Some((part, format!("172.{part}.0.0/16").parse::<IpNet>().ok()?)));
    let (part, subnet) = pool.find(|(_, subnet)| !overlap(&[*subnet], &taken))?;
    let (subnet, gateway) = (Some(subnet.to_string()), Some(format!("172.{part}.0.1")));
    Some(Ipam {
        config: Some(vec![IpamConfig { subnet, gateway, ..IpamConfig::default() }]),
        ..Ipam::default()
    })
}

/// The devices and destinations in the kernel's table of IPv4 routes, without default routes.
fn routes_in(table: &str) -> Vec<(String, IpNet)> {
    let address = |hex: &str| u32::from_str_radix(hex, 16).ok().map(|bits| IpAddr::from(bits.to_ne_bytes()));
    let route = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let destination = IpNet::with_netmask(address(fields.get(1)?)?, address(fields.get(7)?)?).ok()?;
        Some((fields[0].to_owned(), destination)).filter(|_| destination.prefix_len() > 0)
    };
    table.lines().filter_map(route).collect()
}

/// Asks the engine which addresses it would give to a new network. Docker lets a container choose its address only in a
/// network that was created with a subnet, and only the engine knows its pools and the routes of its machine. The subnet
/// contains none of `nodes`.
///
/// # Errors
/// The engine has no subnet left, or does not answer.
pub(super) async fn free_subnet(
    client: &Docker,
    labels: HashMap<String, String>,
    nodes: Vec<IpAddr>,
) -> Result<Option<Ipam>, NetworkError> {
    let client = client.clone();
    // A separate task removes the networks even if the launch is cancelled.
    let probing = tokio::spawn(async move {
        let mut probes = Vec::new();
        let found = loop {
            match probe(&client, &labels, &mut probes).await {
                Ok(ipam) => match hidden_node(ipam.as_ref(), &nodes) {
                    // While this probe exists, the engine proposes another subnet.
                    Some(_) if probes.len() <= MAX_SKIPPED_SUBNETS => {}
                    Some(node) => break Err(NetworkError::HidesNode { node }),
                    None => break Ok(ipam),
                },
                Err(error) => break Err(error.into()),
            }
        };
        let removals = join_all(probes.iter().map(|name| remove(&client, name))).await;
        removals.into_iter().collect::<Result<Vec<_>, _>>()?;
        found
    });
    probing.await?
}

/// A new name with [`PROBE_PREFIX`].
pub(super) fn probe_name() -> String {
    format!("{PROBE_PREFIX}{:016x}", rand::random::<u64>())
}

/// Creates a network, adds its name to `created`, and returns its addresses.
async fn probe(
    client: &Docker,
    labels: &HashMap<String, String>,
    created: &mut Vec<String>,
) -> Result<Option<Ipam>, EngineError> {
    let name = probe_name();
    // An internal network needs fewer rules in the firewall, and so less time.
    let request = NetworkCreateRequest {
        name: name.clone(),
        internal: Some(true),
        labels: Some(labels.clone()),
        ..NetworkCreateRequest::default()
    };
    client.create_network(request).await?;
    created.push(name.clone());
    let config = client.inspect_network(&name, None).await?.ipam.and_then(|ipam| ipam.config);
    Ok(config.map(|config| Ipam { config: Some(config), ..Ipam::default() }))
}

/// How the engine assigns the addresses of a new network. None for its usual way.
pub(super) fn ipam(settings: &NetworkSettings) -> Option<Ipam> {
    let pairs = |pairs: &std::collections::BTreeMap<String, String>| {
        (!pairs.is_empty()).then(|| pairs.clone().into_iter().collect())
    };
    let first = settings.subnet.clone().map(|subnet| IpamConfig {
        subnet: Some(subnet),
        gateway: settings.gateway.clone(),
        ip_range: settings.ip_range.clone(),
        auxiliary_addresses: pairs(&settings.aux_addresses),
    });
    let second = settings.second_range.clone().map(|range| IpamConfig {
        auxiliary_addresses: pairs(&range.aux_addresses),
        subnet: Some(range.subnet),
        gateway: range.gateway,
        ip_range: range.ip_range,
    });
    let ranges: Vec<IpamConfig> = first.into_iter().chain(second).collect();
    let ipam = Ipam {
        driver: settings.ipam_driver.clone(),
        config: Some(ranges).filter(|ranges| !ranges.is_empty()),
        options: pairs(&settings.ipam_options),
    };
    Some(ipam).filter(|ipam| *ipam != Ipam::default())
}

/// Replaces a network by one with other settings. Its containers keep running, and keep their names and addresses there.
///
/// # Errors
/// The engine refuses the new network. Then the containers are in a network with the old settings again.
pub(super) async fn replace(
    client: &Docker,
    old: Network,
    new: NetworkCreateRequest,
    lock: ReplacementLock,
) -> Result<(), NetworkError> {
    let client = client.clone();
    // A separate task connects the containers again even if the launch is cancelled.
    let replacing = tokio::spawn(async move {
        let _lock = lock;
        let name = new.name.clone();
        let members = members(&client, &name).await?;
        let mut outcome = vacate(&client, &name, &members).await;
        let mut subnets = subnets_of(old.ipam.as_ref());
        if outcome.is_ok() {
            let wanted = subnets_of(new.ipam.as_ref());
            outcome = client.create_network(new).await.map(drop).map_err(EngineError::from);
            match outcome {
                Ok(()) => subnets = wanted,
                Err(_) => drop(client.create_network(request_of(old)).await.map_err(EngineError::from)?),
            }
        }
        for (container, settings) in members {
            let endpoint_config = Some(settings_in(&subnets, settings));
            let request = NetworkConnectRequest { container: container.clone(), endpoint_config };
            match client.connect_network(&name, request).await {
                Err(error) if !is_absent(&error) => {
                    tracing::warn!(problem = %explain(&error), %container, network = %name, "cannot reconnect a container to its network");
                }
                _ => {}
            }
        }
        outcome
    });
    Ok(replacing.await??)
}

/// The ids of the containers in a network, with their settings there.
async fn members(client: &Docker, network: &str) -> Result<Vec<(String, EndpointSettings)>, EngineError> {
    let ids: Vec<String> = if is_podman().await? {
        // Podman keeps a network for its stopped containers, too, but does not name them in its description.
        let listed = all_containers(client, &[("network", &[network])]).await?;
        listed.into_iter().filter_map(|container| container.id).collect()
    } else {
        let found = client.inspect_network(network, None).await.map_err(EngineError::from)?;
        found.containers.unwrap_or_default().into_keys().collect()
    };
    let mut members = Vec::new();
    for id in ids {
        let Some(found) = if_present(client.read_container(&id).await)? else { continue };
        let settings = found.network_settings.and_then(|settings| settings.networks?.remove(network));
        members.extend(settings.map(|settings| (id, settings)));
    }
    Ok(members)
}

/// Disconnects containers from a network, and removes it.
async fn vacate(
    client: &Docker,
    network: &str,
    members: &[(String, EndpointSettings)],
) -> Result<(), EngineError> {
    for (container, _) in members {
        let request = NetworkDisconnectRequest { container: container.clone(), force: Some(true) };
        // The container may just have ended. If it is still connected, the removal fails.
        if let Err(error) = client.disconnect_network(network, request).await {
            tracing::debug!(problem = %explain(&error), %container, "cannot disconnect a container");
        }
    }
    remove(client, network).await
}

/// The settings of a container for a network with these subnets.
fn settings_in(subnets: &[IpNet], old: EndpointSettings) -> EndpointSettings {
    let is_inside = |text: &String| {
        text.parse::<IpAddr>().is_ok_and(|address| subnets.iter().any(|subnet| subnet.contains(&address)))
    };
    let ipam_config = EndpointIpamConfig {
        ipv4_address: old.ip_address.filter(is_inside),
        ipv6_address: old.global_ipv6_address.filter(is_inside),
        ..old.ipam_config.unwrap_or_default()
    };
    EndpointSettings {
        ipam_config: Some(ipam_config),
        aliases: old.aliases,
        mac_address: old.mac_address,
        driver_opts: old.driver_opts,
        gw_priority: old.gw_priority,
        ..EndpointSettings::default()
    }
}

/// The request that creates a network like this one.
fn request_of(network: Network) -> NetworkCreateRequest {
    NetworkCreateRequest {
        name: network.name.unwrap_or_default(),
        driver: network.driver,
        internal: network.internal,
        enable_ipv6: network.enable_ipv6,
        ipam: network.ipam,
        options: network.options,
        labels: network.labels,
        ..NetworkCreateRequest::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_are_read_from_the_table_of_the_kernel() {
        let hex = |bytes: [u8; 4]| format!("{:08X}", u32::from_ne_bytes(bytes));
        let (destination, mask) = (hex([172, 17, 0, 0]), hex([255, 255, 0, 0]));
        let table =
            format!("Iface Destination\neth0 0 1 3 0 0 0 0\ndocker0 {destination} 0 1 0 0 0 {mask} 0\n");
        assert_eq!(routes_in(&table), [("docker0".to_owned(), "172.17.0.0/16".parse().expect("a subnet"))]);
    }

    #[test]
    fn subnets_of_both_kinds_overlap() {
        let overlaps = |one: &str, other: &str| {
            overlap(&[one.parse().expect("a subnet")], &[other.parse().expect("a subnet")])
        };
        assert!(overlaps("10.0.0.0/8", "10.9.0.0/24") && overlaps("10.9.0.7/24", "10.0.0.0/8"));
        assert!(overlaps("fd00::/48", "fd00:0:0:1::/64"));
        assert!(!overlaps("10.9.0.0/24", "10.9.1.0/24") && !overlaps("0.0.0.0/0", "fd00::/64"));
    }
}
