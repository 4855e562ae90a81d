//! Binds container ports to host ports, and identifies what is using a port that is already taken.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use bollard::models::{ContainerSummary, PortBinding};
use bollard::query_parameters::ListContainersOptionsBuilder;
use mesita_agent::core::container::LaunchSpec;
use mesita_api::docker::is_protocol;
use mesita_api::v1::container_info::docker_info::{Network, PortMapping};
use mesita_base::limits;
use mesita_os::port_holder::{self, Holder};
use mesita_os::users;

use super::container_plan::{ContainerPlan, docker_info};
use super::labels;
use super::plan_error::PlanError;
use super::run_error::RunError;
use crate::engine::{ReadContainers as _, explain};

/// What a user can do if another program holds a port.
const REMEDY: &str = "stop it, or choose another port";

/// Binds the ports of a task: its port mappings to ports in its resources, and its published ports to ports that the
/// agent does not offer.
///
/// # Errors
/// A port is invalid or belongs to others, or the container has no network of its own.
pub(super) fn bind(
    spec: &LaunchSpec,
    network: Network,
    publish: IpAddr,
    plan: &mut ContainerPlan,
) -> Result<(), PlanError> {
    let docker = docker_info(spec)?;
    let has_network = !plan.endpoints.is_empty() || matches!(network, Network::Bridge | Network::User);
    let has_ports = !docker.port_mappings.is_empty() || !plan.published.is_empty();
    if has_ports && !has_network {
        return Err(PlanError::PortsWithoutNetwork);
    }
    let is_in =
        |ranges: &[(u64, u64)], port: u64| ranges.iter().any(|(begin, end)| (*begin..=*end).contains(&port));
    let mut bindings: HashMap<String, Option<Vec<PortBinding>>> = HashMap::new();
    let mut defaults = Vec::new();
    let mut bind = |container_port: String, address: Option<IpAddr>, host: String| {
        // For each address, the engine would choose another port of a range.
        if address.is_none() && host.parse::<u16>().is_ok_and(|port| port > 0) {
            defaults.push((container_port.clone(), host.clone()));
        }
        let binding =
            PortBinding { host_ip: Some(address.unwrap_or(publish).to_string()), host_port: Some(host) };
        bindings.entry(container_port).or_default().get_or_insert_default().push(binding);
    };
    // The mappings of a container of type MESOS also have the place of the parameter `publish`.
    let may_publish = spec.container.as_ref().is_some_and(|container| container.mesos.is_some());
    for mapping in &docker.port_mappings {
        let host = mapping.host_port;
        let is_published = may_publish && !is_in(&spec.offered_ports, u64::from(host));
        if !is_published && !is_in(&spec.ports, u64::from(host)) {
            return Err(PlanError::PortNotInResources { host });
        }
        bind(container_port(mapping)?, spec.host_addresses.get(&host).copied(), host.to_string());
    }
    for (port, last) in &plan.published {
        let mut hosts = (port.host..=last.unwrap_or(port.host)).map(u64::from);
        if let Some(host) = hosts.find(|host| is_in(&spec.offered_ports, *host) && !is_in(&spec.ports, *host))
        {
            return Err(PlanError::PortOfferedToOthers { host });
        }
        let container_port = format!("{}/{}", port.container, port.protocol);
        let last = last.map(|last| format!("-{last}")).unwrap_or_default();
        bind(container_port, port.address, format!("{}{last}", port.host));
    }
    // Each additional address costs another `docker-proxy` process for each port.
    if defaults.len() <= limits::PORT_MAPPINGS.max {
        match publish {
            IpAddr::V4(Ipv4Addr::LOCALHOST) => plan.default_bindings = defaults,
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => plan.public_bindings = defaults,
            _ => {}
        }
    }
    plan.body.exposed_ports = Some(bindings.keys().cloned().collect());
    plan.host.port_bindings = Some(bindings);
    Ok(())
}

/// A client that waits long enough for the engine to publish the ports of a container, which it does one at a time.
pub(super) fn client_for_start(client: &bollard::Docker, plan: &ContainerPlan) -> bollard::Docker {
    client.clone().with_timeout(client.timeout() + limits::time_to_publish(plan.published.len()))
}

/// The container's port of a mapping, as `80/tcp`.
fn container_port(mapping: &PortMapping) -> Result<String, PlanError> {
    let protocol = mapping.protocol.as_deref().unwrap_or("tcp").to_lowercase();
    if !is_protocol(&protocol) {
        return Err(PlanError::UnknownProtocol { protocol });
    }
    if !(1..=65_535).contains(&mapping.container_port) {
        return Err(PlanError::InvalidContainerPort { port: mapping.container_port });
    }
    Ok(format!("{}/{protocol}", mapping.container_port))
}

/// The error for a host port that is taken. It names the container or process that has the port, if that can be found.
pub(super) async fn explain_taken(client: &bollard::Docker, address: SocketAddr, is_udp: bool) -> RunError {
    let port = format!("{address}{}", if is_udp { "/udp" } else { "" });
    let holder = match client.read_containers(Some(ListContainersOptionsBuilder::new().build())).await {
        Ok(running) => running.iter().find(|one| publishes(one, address.port(), is_udp)).map(name_of),
        Err(error) => {
            tracing::debug!(problem = %explain(&error), "cannot determine which container is using a port");
            None
        }
    };
    let holder = match holder {
        Some(name) => Some(format!("{name}; {REMEDY}")),
        None => {
            let found = tokio::task::spawn_blocking(move || port_holder::find(address, is_udp)).await;
            found.ok().flatten().map(|holder| described(holder, std::process::id()))
        }
    };
    match holder {
        Some(holder) => RunError::PortHeld { port, holder },
        None => RunError::PortTaken { port },
    }
}

/// Says who holds a port, and what the user can do. `own_id` is the ID of this process, which also serves the APIs of
/// `mesita dev` and `mesita up`.
fn described(holder: Holder, own_id: u32) -> String {
    match holder {
        Holder::Process { pid, .. } if i64::from(pid) == i64::from(own_id) => {
            "one of this cluster's APIs; choose another port, or stop the project and start it again so \
             that the new cluster avoids the project's ports"
                .to_owned()
        }
        // No running container publishes the port. See moby/moby#25981.
        Holder::Process { pid, name } if name == "docker-proxy" || name == "dockerd" => format!(
            "the process {name} ({pid}); Docker can keep a port bound after a power failure, so restart \
             Docker if no container is using the port"
        ),
        Holder::Process { pid, name } => format!("the process {name} ({pid}); {REMEDY}"),
        Holder::User(user) => format!("a process owned by {}; {REMEDY}", users::name_of(user)),
    }
}

fn publishes(container: &ContainerSummary, port: u16, is_udp: bool) -> bool {
    let mut ports = container.ports.iter().flatten();
    ports.any(|own| {
        let protocol = own.typ.as_ref().map(ToString::to_string).unwrap_or_default();
        own.public_port == Some(port) && (protocol == "udp") == is_udp
    })
}

fn name_of(container: &ContainerSummary) -> String {
    let name = container.names.iter().flatten().next().map_or("", |name| name.trim_start_matches('/'));
    let own = container.labels.as_ref().filter(|own| !own.contains_key(labels::KEPT));
    match own.and_then(|own| own.get(labels::TASK)) {
        Some(task) => format!("the task {task} (container {name})"),
        None => format!("the container {name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_of_the_cluster_itself_has_another_remedy() {
        let holder = || Holder::Process { pid: 7, name: "nginx".to_owned() };
        assert_eq!(described(holder(), 8), "the process nginx (7); stop it, or choose another port");
        assert!(described(holder(), 7).starts_with("one of this cluster's APIs; choose another port"));
    }
}
