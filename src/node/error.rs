//! The error of a node that did not start.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use mesita_agent::containerizer::ContainerizerError;
use mesita_registry::run::RegistryError;
use mesita_storage::StoreError;

use super::fault_hooks::network::Part;
use crate::membership::MembershipError;

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A listener could not be bound.
    #[error("cannot listen on {address} for the {what} API: {}", listen_problem(what, *address, source))]
    Listen {
        /// `master`, `agent`, `marathon`, `dns` or `peer`.
        what: &'static str,
        /// The address.
        address: SocketAddr,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file with the certificate for the TLS listener cannot be used.
    #[error(
        "tls.certificate: {path} cannot be used: {source}. Put the chain of certificates and its key into it, in PEM"
    )]
    ApiCertificate {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: io::Error,
    },
    /// The data directory cannot be used.
    #[error(
        "cannot use {path} for data: {source}. Make it writable for this user, or choose another with --data-dir"
    )]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file that describes injected faults cannot be used.
    #[error("cannot use the fault file {path}: {problem}")]
    Faults {
        /// The file.
        path: PathBuf,
        /// What is wrong with the file.
        problem: String,
    },
    /// The data in a store is damaged.
    #[error("{what}. {remedy}")]
    Damaged {
        /// What is damaged.
        what: String,
        /// What the operator can do.
        remedy: String,
    },
    /// A store refused to open.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The registry refused to start.
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// A containerizer could not start.
    #[error(transparent)]
    Containerizer(#[from] ContainerizerError),
    /// The configuration asks for process tasks that outlive the node, or an earlier node left some, but no launcher
    /// program is configured.
    #[error(
        "process tasks that outlive their node need the mesita program as their launcher: set `launcher_path`, or Cluster::builder().launcher(PATH)"
    )]
    NoLauncher,
    /// The node cannot join its cluster or stay in it.
    #[error("{0}")]
    Peer(String),
    /// [`Node::restart`](super::Node::restart) was called for a part that runs or does not exist.
    #[error("cannot restart {0}: it is running, or does not exist")]
    NotEnded(Part),
    /// The configuration asks for Docker tasks, but this build does not support them.
    #[error("this build of mesita cannot run Docker tasks: build it with the feature docker")]
    NoDocker,
    /// The configuration has no masters, neither in this node nor elsewhere.
    #[error("a cluster needs at least one master")]
    NoMasters,
    /// The data directory holds the state of a different number of masters.
    #[error(
        "{path} holds the state of {holds} master(s), not of {wanted}. Start it with --masters {holds}, or choose another --data-dir"
    )]
    OtherMasters {
        /// The directory.
        path: PathBuf,
        /// Number of masters whose state the directory holds.
        holds: usize,
        /// Number of masters in the configuration.
        wanted: usize,
    },
    /// Every block of host ports is claimed.
    #[error(
        "no block of free host ports is left for an agent. End other clusters on this machine, or name ports with --agent-resources 'cpus:1;mem:1024;ports:[40000-40099]'"
    )]
    NoPorts,
}

impl StartError {
    /// Converts an error of a file or directory at `path`.
    pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> Self + Copy {
        move |source| Self::DataDir { path: path.to_owned(), source }
    }
}

/// Describes why a listener could not be bound, and what the operator can do.
fn listen_problem(what: &str, address: SocketAddr, source: &io::Error) -> String {
    let (ip, port) = (address.ip(), address.port());
    match source.kind() {
        io::ErrorKind::AddrNotAvailable => {
            let any = SocketAddr::new(any_address(ip), port);
            format!(
                "no interface of this machine has {ip}. Choose an address of this machine with --{what}-addr, or {any} for all of them. If other machines reach this one at {ip}, add --advertise {ip}"
            )
        }
        io::ErrorKind::PermissionDenied => format!(
            "{source}. This user may not use port {port}: choose one from 1024 on with --{what}-addr IP:PORT"
        ),
        _ => format!(
            "{source}. Stop what uses the port, or choose another with --{what}-addr IP:PORT (port 0: any free one)"
        ),
    }
}

/// The address that stands for all interfaces, in the same version of IP.
fn any_address(ip: IpAddr) -> IpAddr {
    if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

impl From<MembershipError> for StartError {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::Refused(reason) => Self::Peer(reason),
            MembershipError::DataDir { path, source } => Self::DataDir { path, source },
            MembershipError::Store(error) => Self::Store(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remedy_for_a_listener_depends_on_the_problem() {
        let error = |address: &str, kind: io::ErrorKind| {
            let address = address.parse().expect("an address");
            StartError::Listen { what: "peer", address, source: kind.into() }.to_string()
        };
        let said = error("203.0.113.7:5052", io::ErrorKind::AddrNotAvailable);
        assert!(said.contains("no interface of this machine has 203.0.113.7."), "{said}");
        assert!(
            said.contains("--peer-addr, or 0.0.0.0:5052") && said.contains("--advertise 203.0.113.7"),
            "{said}"
        );
        let said = error("[2001:db8::7]:5052", io::ErrorKind::AddrNotAvailable);
        assert!(said.contains("[::]:5052") && said.contains("--advertise 2001:db8::7"), "{said}");
        let said = error("127.0.0.1:80", io::ErrorKind::PermissionDenied);
        assert!(said.contains("port 80") && !said.contains("Stop what"), "{said}");
        let said = error("127.0.0.1:5052", io::ErrorKind::AddrInUse);
        assert!(said.contains("Stop what uses the port") && said.contains("--peer-addr"), "{said}");
    }
}
