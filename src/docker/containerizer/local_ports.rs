//! Makes a port whose definition names no address available at all the addresses that its clients use.
//!
//! On a laptop, the default is 127.0.0.1. Local clients also use `::1`, which `localhost` may resolve to, and the gateway of
//! the `bridge` network, which is `host.docker.internal`. On a server, the default is 0.0.0.0, and clients also use IPv6.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use bollard::Docker;
use bollard::models::{ContainerInspectResponse, HostConfig, PortBinding};

use super::container_plan::ContainerPlan;
use crate::engine::is_podman;

/// Lets Docker choose the addresses of the ports that are bound to 0.0.0.0 by default. It then includes IPv6 if the host has it.
pub(super) fn include_ipv6(plan: &mut ContainerPlan) {
    let all_ipv4 = Some(Ipv4Addr::UNSPECIFIED.to_string());
    for (container_port, host_port) in std::mem::take(&mut plan.public_bindings) {
        let bindings =
            plan.host.port_bindings.as_mut().and_then(|all| all.get_mut(&container_port)?.as_mut());
        for binding in bindings.into_iter().flatten() {
            if binding.host_ip == all_ipv4 && binding.host_port.as_ref() == Some(&host_port) {
                binding.host_ip = None;
            }
        }
    }
}

/// Adds the local addresses to the ports that are bound to 127.0.0.1 by default.
pub(super) async fn add(client: &Docker, plan: &mut ContainerPlan) {
    if plan.default_bindings.is_empty() {
        return;
    }
    let addresses = other_addresses(client).await;
    for (container_port, host_port) in &plan.default_bindings {
        let bindings = plan.host.port_bindings.as_mut().and_then(|all| all.get_mut(container_port)?.as_mut());
        let Some(bindings) = bindings else { continue };
        for address in &addresses {
            let binding =
                PortBinding { host_ip: Some(address.to_string()), host_port: Some(host_port.clone()) };
            if !bindings.contains(&binding) {
                bindings.push(binding);
            }
        }
    }
}

/// The addresses that this machine has. With an engine in a virtual machine, it lacks the gateway, and `host.docker.internal`
/// leads to 127.0.0.1.
async fn other_addresses(client: &Docker) -> Vec<IpAddr> {
    // Podman would hold a port of `::1` without forwarding it, so that clients would not try 127.0.0.1.
    if is_podman().await.unwrap_or(true) {
        return Vec::new();
    }
    // An engine may run without this network.
    let ranges = client.inspect_network("bridge", None).await.ok().and_then(|found| found.ipam?.config);
    let gateway = ranges.into_iter().flatten().find_map(|range| match range.gateway {
        Some(gateway) => gateway.parse::<Ipv4Addr>().ok(),
        // Until its second start, an engine names only the subnet.
        None => Some(Ipv4Addr::from_bits(
            mesita_base::address::Subnet::parse(&range.subnet?)?.first().to_bits() | 1,
        )),
    });
    let addresses = gateway.map(IpAddr::V4).into_iter().chain([Ipv6Addr::LOCALHOST.into()]);
    addresses.filter(|address| UdpSocket::bind((*address, 0)).is_ok()).collect()
}

/// Whether a container binds an address that its plan no longer has, such as an earlier gateway. It could not start.
pub(super) fn has_outdated_address(found: &ContainerInspectResponse, plan: &ContainerPlan) -> bool {
    let addresses = |host: &HostConfig| -> Vec<IpAddr> {
        let bindings = host.port_bindings.iter().flat_map(|all| all.values().flatten().flatten());
        bindings.filter_map(|binding| binding.host_ip.as_ref()?.parse().ok()).collect()
    };
    let (bound, planned) = (found.host_config.as_ref().map(addresses), addresses(&plan.host));
    let is_gone = |address: &IpAddr| !planned.contains(address) && UdpSocket::bind((*address, 0)).is_err();
    !plan.default_bindings.is_empty() && bound.iter().flatten().any(is_gone)
}
