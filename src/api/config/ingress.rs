//! The settings of a node's ingress.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// Default port of the ingress for HTTP.
pub const HTTP_PORT: u16 = 80;
/// Default port of the ingress for HTTPS.
pub const HTTPS_PORT: u16 = 443;

/// The settings of a node's ingress. Builds without the feature `tls` ignore them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IngressConfig {
    /// Where the node listens for HTTP while some service has a route. `None`: nowhere.
    pub http: Option<IngressListen>,
    /// Where the node listens for HTTPS while some route has a certificate, or waits for one. `None`: nowhere.
    pub https: Option<IngressListen>,
    /// Whether services with a route also answer at `SERVICE.PROJECT.localhost`.
    pub has_local_names: bool,
    /// Load balancers whose forwarding headers the ingress believes.
    pub trusted_proxies: Vec<IpAddr>,
    /// Ranges of further ones, each as an address and the length of its prefix.
    pub trusted_networks: Vec<(IpAddr, u8)>,
    /// The file that gets a line for each request.
    pub access_log: Option<PathBuf>,
    /// Time that an instance has to begin its response after the end of the request.
    pub response_timeout: Duration,
    /// Maximum size of the body of a request. `None`: no limit.
    pub max_body_bytes: Option<u64>,
    /// The ACME server that issues certificates while this node leads.
    pub acme: Option<AcmeConfig>,
}

/// A listen address of the ingress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressListen {
    /// Address and port. Port 0 takes any free port.
    pub address: SocketAddr,
    /// If the node cannot have the port of `address`, it takes the first free one from this port on. Without it, the
    /// node waits for the port.
    pub fallback_port: Option<u16>,
}

/// An ACME server (RFC 8555).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeConfig {
    /// URL of its directory.
    pub directory: String,
    /// The address to which the server may write.
    pub email: Option<String>,
    /// A PEM file with the authority of the server's own certificate. `None`: the authorities of this machine.
    pub authority: Option<PathBuf>,
}

impl Default for IngressConfig {
    /// Free ports on loopback, and no ACME.
    fn default() -> Self {
        let listen = IngressListen { address: SocketAddr::from(([127, 0, 0, 1], 0)), fallback_port: None };
        Self {
            http: Some(listen),
            https: Some(listen),
            has_local_names: true,
            trusted_proxies: Vec::new(),
            trusted_networks: Vec::new(),
            access_log: None,
            response_timeout: Duration::from_secs(60),
            max_body_bytes: None,
            acme: None,
        }
    }
}

impl IngressConfig {
    /// Whether the ingress believes the forwarding headers of a client.
    #[must_use]
    pub fn trusts(&self, client: IpAddr) -> bool {
        let mut networks =
            self.trusted_networks.iter().flat_map(|(address, bits)| IpNet::new(*address, *bits));
        self.trusted_proxies.contains(&client) || networks.any(|network| network.contains(&client))
    }

    /// Replaces the ports by free ones.
    pub fn use_free_ports(&mut self) {
        self.http.iter_mut().chain(&mut self.https).for_each(|listen| listen.address.set_port(0));
    }
}
