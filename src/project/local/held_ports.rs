//! Keeps the ports that services need free of the cluster's own APIs.
//!
//! Many compose files publish port 8080, which is also the default port of Marathon's API. While [`hold`] has these
//! ports, a new cluster finds them taken, and listens on the next free ones.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpListener};

use mesita_api::config::NodeConfig;
use mesita_definitions::{AppSpec, UnknownKeys, read};
use mesita_node::may_use_port;
use serde_json::Value;

/// Takes the host ports that the apps need and that the APIs of a cluster with this configuration could use. Dropping
/// the result frees the ports: do that after the cluster has started, and before its services do.
pub fn hold(apps: &[Value], config: &NodeConfig) -> Vec<TcpListener> {
    // If another program has a port, the cluster cannot take it either.
    let bind = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok();
    contested_ports(apps, config).into_iter().filter_map(bind).collect()
}

/// The host ports that the apps need and that the APIs could use.
fn contested_ports(apps: &[Value], config: &NodeConfig) -> BTreeSet<u16> {
    let dns = config.dns.as_ref().map(|dns| dns.listen);
    let listeners: Vec<_> = [config.master, config.agent, config.marathon].into_iter().chain(dns).collect();
    let mut ports = BTreeSet::new();
    // The cluster reports definitions that cannot be read.
    for app in apps.iter().filter_map(|app| read(app, UnknownKeys::Ignore).ok()) {
        let spec = AppSpec::new(app);
        let needed = spec.fixed_ports().filter_map(|port| u16::try_from(port.number).ok());
        ports.extend(needed.filter(|port| listeners.iter().any(|listen| may_use_port(*listen, *port))));
    }
    ports
}

#[cfg(test)]
mod tests {
    use mesita_api::config::{MARATHON_PORT, MASTER_PORT};
    use serde_json::json;

    use super::*;

    fn app(ports: &[u16]) -> Value {
        let mappings: Vec<Value> =
            ports.iter().map(|port| json!({ "containerPort": 80, "hostPort": port })).collect();
        let container = json!({ "type": "DOCKER", "docker": { "image": "x" }, "portMappings": mappings });
        json!({ "id": "/a", "networks": [{ "mode": "container/bridge" }], "container": container })
    }

    #[test]
    fn apis_leave_the_ports_of_services_free() {
        let apps = [app(&[80, MARATHON_PORT + 1, 31_000]), app(&[0, MASTER_PORT]), json!({ "id": 1 })];
        let mut config = NodeConfig::local();
        assert_eq!(contested_ports(&apps, &config), BTreeSet::from([MASTER_PORT, MARATHON_PORT + 1]));
        // An API cannot give way if the user chose its port.
        config.master.required = true;
        assert_eq!(contested_ports(&apps, &config), BTreeSet::from([MARATHON_PORT + 1]));
    }

    #[test]
    fn a_port_that_another_program_has_is_left_alone() {
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let port = taken.local_addr().expect("an address").port();
        let mut config = NodeConfig::local();
        config.marathon.address.set_port(port);
        assert_eq!(contested_ports(&[app(&[port])], &config), BTreeSet::from([port]));
        assert!(hold(&[app(&[port])], &config).is_empty());
    }
}
