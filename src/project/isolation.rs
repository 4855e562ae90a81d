//! Rewrites a project so that any number of isolated projects can run alongside each other and the original. Does not
//! access the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use mesita_compose::reader::Project;
use mesita_compose::reader::model::{HostPort, Network, NetworkMode, Port, Protocol};

/// Networks that every engine has. A project cannot get a copy of them.
const ENGINE_NETWORKS: [&str; 3] = ["host", "bridge", "none"];

/// What [`isolate`] needs to know.
pub struct Isolation<'a> {
    /// The new name of the project.
    pub name: &'a str,
    /// Further TCP ports that the test wants to reach, with their services.
    pub published: &'a [(String, u16)],
    /// What the isolated project is for.
    pub purpose: Purpose,
}

/// What an isolated project is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A test, which has a cluster of its own.
    Test,
    /// A preview, which shares a cluster with production.
    Preview,
}

impl Purpose {
    fn subject(self) -> &'static str {
        match self {
            Self::Test => "the test",
            Self::Preview => "the preview",
        }
    }
}

/// Makes everything that a project creates its own. Returns a warning for each change that its programs may notice.
pub fn isolate(project: &mut Project, isolation: &Isolation<'_>) -> Vec<String> {
    let mut warnings = Vec::new();
    isolation.name.clone_into(&mut project.name);
    replace_container_names(project);
    publish_ports(project, isolation);
    own_networks(project, isolation.purpose, &mut warnings);
    own_volumes(project, isolation.purpose, &mut warnings);
    if isolation.purpose == Purpose::Preview {
        return warnings;
    }
    for (name, service) in &mut project.services {
        // Each cluster believes that it has the whole machine, so reservations would only keep services from starting.
        service.resources.cpus_reservation = None;
        service.resources.memory_reservation_bytes = None;
        if service.networking.mode == NetworkMode::Host {
            warnings.push(format!("{name} uses the host network, so parallel tests share its ports"));
        }
    }
    warnings
}

/// The service whose containers have the ports of `name`: the service itself, unless it uses the network of another one.
pub fn network_owner<'a>(project: &'a Project, name: &'a str) -> &'a str {
    // The reader refuses cycles, because each such service depends on the other.
    match project.services.get(name).map(|service| &service.networking.mode) {
        Some(NetworkMode::Service(owner)) => network_owner(project, owner),
        _ => name,
    }
}

/// Turns each `container_name` into a name in the networks of its service.
fn replace_container_names(project: &mut Project) {
    let mut services = BTreeMap::new();
    for (name, service) in &mut project.services {
        let Some(container) = service.container_name.take() else { continue };
        if let NetworkMode::Networks(networks) = &mut service.networking.mode {
            for network in networks {
                network.aliases.push(container.clone());
            }
        }
        services.insert(container, name.clone());
    }
    for service in project.services.values_mut() {
        if let NetworkMode::Container(container) = &service.networking.mode
            && let Some(owner) = services.get(container)
            && service.depends_on.contains_key(owner)
        {
            service.networking.mode = NetworkMode::Service(owner.clone());
        }
    }
}

/// Publishes each port that the files or the test name once, on a free port of the loopback address.
fn publish_ports(project: &mut Project, isolation: &Isolation<'_>) {
    let published = isolation.published;
    let mut wanted: BTreeMap<String, BTreeSet<(u16, Protocol)>> = BTreeMap::new();
    for (name, service) in &project.services {
        let networking = &service.networking;
        let ports = wanted.entry(network_owner(project, name).to_owned()).or_default();
        ports.extend(networking.ports.iter().map(|port| (port.container_port, port.protocol)));
        if isolation.purpose == Purpose::Test {
            ports.extend(networking.exposed_ports.iter().map(|port| (port.container_port, port.protocol)));
        }
        ports.extend(
            published
                .iter()
                .filter(|(own, _)| own == name || service.is_replica_of(own))
                .map(|(_, port)| (*port, Protocol::Tcp)),
        );
    }
    for (name, service) in &mut project.services {
        let has_ports = !matches!(
            service.networking.mode,
            NetworkMode::Host | NetworkMode::None | NetworkMode::Container(_)
        );
        service.networking.ports.clear();
        if !has_ports {
            continue;
        }
        // A service in the network of another one has no entry.
        for (container_port, protocol) in wanted.remove(name).unwrap_or_default() {
            if protocol != Protocol::Sctp {
                service.networking.ports.push(Port {
                    position: service.position.clone(),
                    container_port,
                    host_port: HostPort::Any,
                    host_ip: Some(Ipv4Addr::LOCALHOST.into()),
                    protocol,
                    name: None,
                    is_local: false,
                });
            }
        }
    }
}

/// Makes each network a plain bridge network of the project, with addresses that the engine chooses.
fn own_networks(project: &mut Project, purpose: Purpose, warnings: &mut Vec<String>) {
    // Several keys can mean the same network.
    let mut names = BTreeMap::new();
    for (key, network) in &mut project.networks {
        if ENGINE_NETWORKS.contains(&network.name.as_str()) {
            continue;
        }
        if network.is_external {
            warnings.push(format!(
                "{} uses a new network instead of the external network {}",
                purpose.subject(),
                network.name
            ));
        }
        if !network.ranges.is_empty() {
            warnings.push(format!(
                "network {key} uses a free subnet instead of its static one; services must reach each \
                 other by name"
            ));
        }
        let name = names.entry(network.name.clone()).or_insert_with(|| format!("{}_{key}", project.name));
        *network = Network {
            position: network.position.take(),
            name: name.clone(),
            is_internal: network.is_internal,
            labels: std::mem::take(&mut network.labels),
            has_ipv6: network.has_ipv6 && network.ranges.is_empty(),
            ..Network::default()
        };
    }
    for (name, service) in &mut project.services {
        let NetworkMode::Networks(networks) = &mut service.networking.mode else { continue };
        for network in networks {
            for address in [network.ipv4_address.take(), network.ipv6_address.take()].into_iter().flatten() {
                warnings.push(format!("{name} uses a free address instead of {address}"));
            }
        }
    }
}

/// Makes each volume one of the project. It keeps options only if they mount memory, or a folder, about which `folders` decides.
fn own_volumes(project: &mut Project, purpose: Purpose, warnings: &mut Vec<String>) {
    let mut names = BTreeMap::new();
    for (key, volume) in &mut project.volumes {
        let is_memory = volume.driver_options.get("type").is_some_and(|kind| kind == "tmpfs");
        let keeps_options = is_memory || volume.bound_folder().is_some();
        let is_elsewhere =
            !volume.driver_options.is_empty() || volume.driver.as_ref().is_some_and(|name| name != "local");
        if volume.is_external || is_elsewhere && !keeps_options {
            warnings.push(format!(
                "{} uses an empty volume instead of volume {}",
                purpose.subject(),
                volume.name
            ));
            volume.is_external = false;
            volume.driver = None;
            volume.driver_options = BTreeMap::new();
        }
        let name = names.entry(volume.name.clone()).or_insert_with(|| format!("{}_{key}", project.name));
        volume.name.clone_from(name);
    }
}

#[cfg(test)]
mod tests {
    use mesita_compose::apps;
    use serde_json::json;

    use super::*;
    use crate::fixtures_tests::project_of;

    /// The isolated project, its warnings, and its apps as text.
    fn isolated(text: &str) -> (Project, Vec<String>, String) {
        let mut project = project_of(text);
        let published = [("db".to_owned(), 5432)];
        let warnings =
            isolate(&mut project, &Isolation { name: "t1", published: &published, purpose: Purpose::Test });
        let mapped = apps::apps(&project, &BTreeMap::new(), &apps::Options::default()).expect("apps");
        assert_eq!((mapped.requirements, mapped.warnings), (Vec::new(), Vec::new()));
        (project, warnings, json!(mapped.apps).to_string())
    }

    #[test]
    fn each_port_is_published_once_by_the_owner_of_its_network() {
        let (project, warnings, apps) = isolated(
            "services:
               web: {image: a, ports: ['8080:80', '8081:80', '53:53/udp'], expose: [9000]}
               db: {image: a, network_mode: 'service:web'}
               host: {image: a, network_mode: host, expose: [1]}",
        );
        let ports = |name: &str| {
            Vec::from_iter(project.services[name].networking.ports.iter().map(|one| one.container_port))
        };
        assert_eq!([ports("web"), ports("db"), ports("host")], [vec![53, 80, 5432, 9000], vec![], vec![]]);
        assert!(!apps.contains("808") && apps.contains("127.0.0.1"), "{apps}");
        assert_eq!(warnings, ["host uses the host network, so parallel tests share its ports"]);
    }

    #[test]
    fn no_fixed_name_or_address_stays() {
        let (project, warnings, apps) = isolated(
            "services:
               web:
                 image: a
                 container_name: front
                 mem_reservation: 900g
                 networks: {inner: {ipv4_address: 10.9.0.2}, outer: {}}
                 volumes: ['one:/1', 'two:/2', 'old:/3', 'nfs:/4', 'plain:/5']
             \nnetworks: {inner: {name: fixed, ipam: {config: [{subnet: 10.9.0.0/24}]}}, outer: {external: true}}\
             \nvolumes: {one: {name: fixed}, two: {name: fixed}, old: {external: true}, plain: {},
                nfs: {driver_opts: {type: nfs, device: ':/fixed'}}}",
        );
        for word in ["shop", "fixed", "10.9.", "container-name", "921600"] {
            assert!(!apps.contains(word), "{word} in {apps}");
        }
        assert!(apps.contains("front"), "{apps}");
        let names = Vec::from_iter(project.volumes.values().map(|volume| volume.name.as_str()));
        assert_eq!(names, ["t1_nfs", "t1_old", "t1_one", "t1_plain", "t1_one"]);
        assert_eq!(warnings.len(), 5, "{warnings:#?}");
    }
}
