//! Tells the service framework which ports on this host its releases need, and which processes are using them.

use std::net::{Ipv4Addr, SocketAddr};

use mesita_api::config::{Executor, NodeConfig};
use mesita_marathon::run::{MachinePorts, PortHolder};
use mesita_os::port_holder::{self, Holder};
use mesita_os::{processes, users};

/// Bytes after which Linux cuts the name of a process.
const MAX_PROCESS_NAME_BYTES: usize = 15;

/// How the names of the processes begin that hold published ports: those of Docker and Podman, with and without root.
const ENGINE_PROCESSES: [&str; 5] = ["docker", "rootless", "conmon", "pasta", "slirp4netns"];

/// `None` for a node that runs no real tasks.
pub(super) fn machine_ports(config: &NodeConfig) -> Option<MachinePorts> {
    if config.executor == Executor::Fake {
        return None;
    }
    // Without ACME, the port for HTTPS stays closed until an operator stores a certificate.
    let https = config.ingress.https.filter(|_| config.ingress.acme.is_some());
    let listeners = config.ingress.http.into_iter().chain(https);
    let fixed = listeners.filter(|listen| listen.fallback_port.is_none() && listen.address.port() != 0);
    let default_address = if config.peers.is_some() { Ipv4Addr::UNSPECIFIED } else { Ipv4Addr::LOCALHOST };
    Some(MachinePorts {
        ingress: fixed.map(|listen| listen.address).collect(),
        apis: fixed_apis(config),
        default_address: default_address.into(),
        is_node: config.peers.is_some(),
        find_holder,
    })
}

/// [`find_holder`] ignores this node, so its own APIs are listed instead. Those that can use another port are omitted.
fn fixed_apis(config: &NodeConfig) -> Vec<(SocketAddr, &'static str)> {
    let mut apis = vec![
        (config.master, "master.addr"),
        (config.agent, "agent.addr"),
        (config.marathon, "marathon.addr"),
    ];
    apis.extend(config.peers.iter().map(|peers| (peers.listen, "peer.addr")));
    apis.retain(|(listen, _)| listen.required && listen.address.port() != 0);
    apis.into_iter().map(|(listen, key)| (listen.address, key)).collect()
}

/// The program that holds a TCP port, unless it is this node or its data plane.
fn find_holder(address: SocketAddr) -> Option<PortHolder> {
    match port_holder::find(address, false)? {
        Holder::Process { name, .. } if is_own_program(&name) => None,
        Holder::Process { pid, name } => Some(PortHolder {
            description: format!("process {name} ({pid})"),
            may_be_engine: ENGINE_PROCESSES.iter().any(|start| name.starts_with(start))
                || is_in_container(pid),
        }),
        Holder::User(user) => Some(PortHolder {
            description: format!("a process owned by {}", users::name_of(user)),
            may_be_engine: true,
        }),
    }
}

/// A container on the network of the host holds its ports itself. Its processes have other ids inside.
fn is_in_container(pid: i32) -> bool {
    processes::innermost_id(pid).is_some_and(|inner| inner != pid)
}

/// A process without a name has just ended, and holds nothing any more.
fn is_own_program(name: &str) -> bool {
    let own = std::env::current_exe().unwrap_or_default();
    name.is_empty() || is_name_of(name, &own.file_name().unwrap_or_default().to_string_lossy())
}

/// Whether the processes of the program with this file name have a name.
fn is_name_of(name: &str, file_name: &str) -> bool {
    // Linux marks the file of a running program that an upgrade has replaced.
    let file_name = file_name.trim_end_matches(" (deleted)");
    name == file_name || name.len() >= MAX_PROCESS_NAME_BYTES && file_name.starts_with(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_that_the_system_has_cut_may_be_a_prefix() {
        assert!(is_name_of("mesita", "mesita") && is_name_of("mesita", "mesita (deleted)"));
        assert!(is_name_of("mesita-x86_64-l", "mesita-x86_64-linux"));
        assert!(!is_name_of("mes", "mesita") && !is_name_of("mesita-proxy", "mesita"));
    }
}
