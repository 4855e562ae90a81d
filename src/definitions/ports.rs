//! The ports of an app: `portDefinitions` in host mode, `container.portMappings` otherwise.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

use mesita_api::docker::Parameter;
use mesita_api::marathon::App;
use mesita_api::task_labels::{HOST_IP, host_address};

/// The range of the service ports that the master chooses.
pub const SERVICE_PORTS: RangeInclusive<u32> = 10_000..=20_000;

/// The ports that programs in a network of their own get if their definition leaves the number open.
const GENERATED_PORTS: RangeInclusive<u32> = 30_000..=65_535;

/// A port of an app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortSpec {
    /// Name of the port.
    pub name: Option<String>,
    /// The port on the host that it needs.
    pub host: HostPort,
    /// Port in the container; zero means the number of the host port. `None` in host mode.
    pub container: Option<u32>,
    /// Whether the framework has chosen the port in the container.
    pub is_generated: bool,
    /// The networks in which the port is, if it is not in all of them.
    pub networks: Vec<String>,
    /// Its protocols.
    pub protocols: Protocols,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// The address of the host to which the port is bound. `None`: the agent's own.
    pub address: Option<IpAddr>,
}

/// The port on the host that a port of an app needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostPort {
    /// None: only other containers reach the port.
    None,
    /// Any free one.
    Any,
    /// The one with this number.
    Fixed(u32),
}

/// A port on a host that an instance uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UsedPort {
    /// Its number.
    pub number: u32,
    protocols: Protocols,
    address: Option<IpAddr>,
}

impl UsedPort {
    /// A TCP port at one address of the host, or at all.
    #[must_use]
    pub fn tcp(address: Option<IpAddr>, number: u16) -> Self {
        Self { number: number.into(), protocols: Protocols::Tcp, address }
    }

    /// The address of the host, unless the port is at the default one.
    #[must_use]
    pub fn address(&self) -> Option<IpAddr> {
        self.address
    }

    /// Whether two instances on one machine cannot use both.
    #[must_use]
    pub fn collides(&self, other: &Self) -> bool {
        let shares_protocol =
            self.protocols.names().iter().any(|protocol| other.protocols.names().contains(protocol));
        let is_one = |address: Option<IpAddr>| address.filter(|address| !address.is_unspecified());
        let shares_address = match (is_one(self.address), is_one(other.address)) {
            (Some(own), Some(other)) => own == other,
            // All addresses, or the one that the agent chooses.
            _ => true,
        };
        self.number == other.number && shares_protocol && shares_address
    }
}

/// The protocols of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocols {
    /// `tcp`.
    Tcp,
    /// `udp`.
    Udp,
    /// `udp,tcp`.
    UdpAndTcp,
}

impl Protocols {
    fn parse(text: &str) -> Self {
        match text {
            "udp" => Self::Udp,
            "udp,tcp" => Self::UdpAndTcp,
            _ => Self::Tcp,
        }
    }

    /// The names of the protocols.
    #[must_use]
    pub fn names(self) -> &'static [&'static str] {
        match self {
            Self::Tcp => &["tcp"],
            Self::Udp => &["udp"],
            Self::UdpAndTcp => &["udp", "tcp"],
        }
    }
}

impl PortSpec {
    /// The port on the host with this number, as this port uses it.
    #[must_use]
    pub fn used(&self, number: u32) -> UsedPort {
        UsedPort { number, protocols: self.protocols, address: self.address }
    }
}

/// The ports among `wanted` that collide with one of `used`. Both can be ranges with thousands of ports.
pub fn colliding_ports(
    wanted: impl Iterator<Item = UsedPort>,
    used: impl Iterator<Item = UsedPort>,
) -> impl Iterator<Item = UsedPort> {
    let mut by_number: BTreeMap<u32, Vec<UsedPort>> = BTreeMap::new();
    for port in used {
        by_number.entry(port.number).or_default().push(port);
    }
    wanted
        .filter(move |port| by_number.get(&port.number).into_iter().flatten().any(|used| used.collides(port)))
}

/// The fixed ports in the parameters `publish` of an app.
pub(super) fn published<'a>(parameters: impl Iterator<Item = &'a Parameter>) -> Vec<UsedPort> {
    let ports = parameters.filter_map(|parameter| match parameter {
        Parameter::Publish(port) => {
            let protocols = Protocols::parse(&port.protocol);
            Some(UsedPort { number: port.host.into(), protocols, address: port.address })
        }
        _ => None,
    });
    ports.collect()
}

fn address(labels: &BTreeMap<String, String>) -> Option<IpAddr> {
    host_address(labels.get(HOST_IP)?).ok()
}

/// The ports of an app, by position.
pub(super) fn of_app(app: &App) -> Vec<PortSpec> {
    let wanted = app.wanted_host_ports().into_iter().map(|port| match port {
        None => HostPort::None,
        Some(0) => HostPort::Any,
        Some(port) => HostPort::Fixed(port),
    });
    if app.is_host_mode() {
        let definitions = app.port_definitions.iter().flatten().zip(wanted);
        return definitions
            .map(|(port, host)| PortSpec {
                name: port.name.clone(),
                host,
                container: None,
                is_generated: false,
                networks: Vec::new(),
                protocols: Protocols::parse(&port.protocol),
                labels: port.labels.clone(),
                address: None,
            })
            .collect();
    }
    let named: BTreeSet<u32> = app.mappings().iter().map(|mapping| mapping.container_port).collect();
    let mut free = GENERATED_PORTS.filter(|port| !named.contains(port));
    let mappings = app.mappings().iter().zip(wanted);
    mappings
        .map(|(mapping, host)| {
            let is_generated = mapping.container_port == 0 && host == HostPort::None;
            PortSpec {
                name: mapping.name.clone(),
                host,
                container: if is_generated { free.next() } else { Some(mapping.container_port) },
                is_generated,
                networks: mapping.network_names.clone(),
                protocols: Protocols::parse(&mapping.protocol),
                labels: mapping.labels.clone(),
                address: address(&mapping.labels),
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_program_in_a_network_of_its_own_gets_a_port() {
        let mappings = json!([{ "containerPort": 30_000 }, {}, { "hostPort": 0 }, {}]);
        let container = json!({ "portMappings": mappings });
        let app = json!({ "id": "/a", "networks": [{ "name": "back" }], "container": container });
        let ports = of_app(&serde_json::from_value(app).expect("an app"));
        let chosen: Vec<_> = ports.iter().map(|port| (port.container, port.is_generated)).collect();
        assert_eq!(
            chosen,
            [(Some(30_000), false), (Some(30_001), true), (Some(0), false), (Some(30_002), true)]
        );
    }

    #[test]
    fn ports_collide_on_the_same_address_and_protocol() {
        let used = |values: &[&str]| {
            let parse = |value: &&str| Parameter::parse("publish", value).expect(value);
            published(values.iter().map(parse).collect::<Vec<_>>().iter())
        };
        let first = used(&["8080:80"])[0];
        let others = ["8080:81", "127.0.0.1:8080:80", "[::1]:8080:80/tcp", "8081:80", "8080:80/udp"];
        let collide: Vec<bool> = used(&others).iter().map(|other| first.collides(other)).collect();
        assert_eq!(collide, [true, true, true, false, false]);
        let [one, other, any] = used(&["10.0.0.1:53:53/udp", "10.0.0.2:53:53/udp", "0.0.0.0:53:53/udp"])[..]
        else {
            panic!("three ports");
        };
        assert!(!one.collides(&other) && one.collides(&any));
    }
}
