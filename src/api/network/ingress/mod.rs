//! What the ingress of each node knows: routes, certificates and ACME challenges.
//!
//! Apps ask for routes with marathon-lb's labels ([`labels`]). The leading node collects them in an [`IngressState`],
//! and the directory carries that to all nodes. Each task in the directory has the routes of its own version of the app
//! ([`TaskIngress`]), so that old and new instances get their requests at the right port during a release.

pub mod labels;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use self::labels::{BackendPort, ProxyProtocol};
use crate::discovery::{EndpointPort, TaskPort};

/// The routes of a cluster, and what HTTPS needs for them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IngressState {
    /// The id of the service framework. Only its tasks get requests.
    pub framework_id: String,
    /// The routes. Several have the same host and path while one app takes over from another: the first with a ready
    /// instance counts.
    pub routes: Vec<Route>,
    /// The certificates. If two are valid for the same name, the first counts.
    pub certificates: Vec<Certificate>,
    /// The answers to pending HTTP-01 challenges, by their tokens.
    pub challenges: BTreeMap<String, String>,
}

/// Leads the requests for a host and a path to the instances of an app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Route {
    /// A host name in lower case. `*.example.com` stands for the names with one more label.
    pub host: String,
    /// The first segments of the path, without a slash at the end. Empty for all paths.
    pub path: String,
    /// The id of the app.
    pub app: String,
    /// A second host in `dev`: `web.shop.localhost` for the app `/shop/web`.
    pub local_name: Option<String>,
    /// Whether the host has a certificate, or waits for one.
    pub has_https: bool,
    /// Whether requests over HTTP get a redirect to HTTPS.
    pub redirects: bool,
}

/// A certificate with its private key. `Debug` does not print the key.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Certificate {
    /// The name of the secret that contains it.
    pub secret: String,
    /// The chain and the key in PEM.
    pub pem: String,
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Certificate({}, ***)", self.secret)
    }
}

/// What the labels of a task say about the connections to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskIngress {
    /// The routes that the task serves.
    pub routes: Vec<TaskRoute>,
    /// The TCP ports whose connections begin with a header of the PROXY protocol.
    pub proxy_protocol: Vec<(TaskPortNumber, ProxyProtocol)>,
}

/// A route that a task serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskRoute {
    /// See [`Route::host`].
    pub host: String,
    /// See [`Route::path`].
    pub path: String,
    /// The port that takes the requests.
    pub port: TaskPortNumber,
    /// Whether the port speaks HTTP/2 without TLS, and not HTTP/1.1.
    pub is_http2: bool,
}

/// A TCP port of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TaskPortNumber {
    /// The number.
    pub number: u16,
    /// Whether `number` is a port of the task's host, and not of the task's own network.
    pub is_host_port: bool,
}

impl TaskIngress {
    /// Reads the labels of a task. It leaves out what is not valid; the leader writes that into its log.
    pub fn of<'a>(
        labels: impl IntoIterator<Item = (&'a str, &'a str)>,
        ports: &[EndpointPort],
        has_own_network: bool,
    ) -> Self {
        let mut ingress = Self::default();
        for backend in labels::read(labels).into_iter().flatten() {
            let Some(port) = find_port(backend.port, ports, has_own_network) else { continue };
            ingress.proxy_protocol.extend(backend.proxy_protocol.map(|version| (port, version)));
            let route = |(host, path): (&str, &str)| TaskRoute {
                host: host.to_owned(),
                path: path.to_owned(),
                port,
                is_http2: backend.is_http2,
            };
            ingress.routes.extend(backend.routes().map(route));
        }
        ingress
    }

    /// Whether a route leads to this port.
    #[must_use]
    pub fn routes_to(&self, port: &TaskPort) -> bool {
        self.routes.iter().any(|route| route.port.is(port.number, port.is_host_port))
    }

    /// The version of the PROXY protocol that a port expects.
    #[must_use]
    pub fn proxy_protocol_of(&self, number: u16, is_host_port: bool) -> Option<ProxyProtocol> {
        self.proxy_protocol
            .iter()
            .find(|(port, _)| port.is(number, is_host_port))
            .map(|(_, version)| *version)
    }
}

impl TaskPortNumber {
    fn is(self, number: u16, is_host_port: bool) -> bool {
        self == Self { number, is_host_port }
    }
}

/// The port of a task that labels name. A port in the task's own network comes before one of its host.
fn find_port(wanted: BackendPort, ports: &[EndpointPort], has_own_network: bool) -> Option<TaskPortNumber> {
    let (number, is_host_port) = match wanted {
        BackendPort::Number(number) => (u32::from(number), !has_own_network),
        BackendPort::Index(index) => {
            let port = ports.get(index)?;
            match port.container_port.filter(|_| has_own_network) {
                Some(number) => (number, false),
                None => (port.number, port.is_host_port),
            }
        }
    };
    Some(TaskPortNumber { number: u16::try_from(number).ok()?, is_host_port })
}

impl ProxyProtocol {
    /// The bytes that precede a client's connection. `local` is the address to which the client has connected.
    #[must_use]
    pub fn header(self, client: SocketAddr, local: SocketAddr) -> Vec<u8> {
        let as_v6 = |address: IpAddr| match address {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        // Both addresses must be of the same family.
        let (name, family, text, bytes) = match (client.ip().to_canonical(), local.ip().to_canonical()) {
            (IpAddr::V4(from), IpAddr::V4(to)) => {
                ("TCP4", 0x11, format!("{from} {to}"), [from.octets(), to.octets()].concat())
            }
            (from, to) => {
                let (from, to) = (as_v6(from), as_v6(to));
                ("TCP6", 0x21, format!("{from} {to}"), [from.octets(), to.octets()].concat())
            }
        };
        match self {
            Self::V1 => format!("PROXY {name} {text} {} {}\r\n", client.port(), local.port()).into_bytes(),
            Self::V2 => {
                // The signature, version 2 with the command PROXY, the family, and the length of the rest.
                let length = if family == 0x11 { 12 } else { 36 };
                let head = [b"\r\n\r\n\0\r\nQUIT\n".as_slice(), &[0x21, family, 0, length]].concat();
                [head.as_slice(), &bytes, &client.port().to_be_bytes(), &local.port().to_be_bytes()].concat()
            }
        }
    }
}
