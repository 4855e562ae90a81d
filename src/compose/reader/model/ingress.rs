//! Ingress settings: how clients outside the cluster reach a service.

use mesita_api::ingress::labels::ProxyProtocol;
use mesita_definitions::route_rules::RouteRules;

use crate::reader::problem::Position;

/// An entry of `x-mesita.ingress`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IngressRule {
    /// Where it is defined.
    pub position: Position,
    /// Host names. Empty if the service only has its name in `dev`.
    pub hosts: Vec<String>,
    /// Beginnings of paths. Empty for all paths.
    pub paths: Vec<String>,
    /// The port in the container. None for the only one that the service declares.
    pub port: Option<u16>,
    /// Whether the port speaks HTTP/2 without TLS.
    pub is_http2: bool,
    /// Whether requests over HTTP get a redirect. None: if the host has a certificate.
    pub redirects: Option<bool>,
    /// Set if the port takes TCP connections with the PROXY protocol, and not requests.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// The rules of its routes. The secret of `basic_auth` is a key in the project's `secrets`.
    pub rules: RouteRules,
    /// The content of that secret, if it is on this machine and can be read.
    pub local_users: Option<String>,
}
