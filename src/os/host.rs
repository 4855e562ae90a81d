//! Detects the host's resources (Mesos agent: resource auto-detection).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs as _, UdpSocket};
use std::path::Path;

pub use super::system::host::{
    check_runs_nodes, hard_limits, has_legacy_iptables, linux_version, lower_thread_priority, route_table,
};
use super::{disk, system};

/// Bytes of a MiB.
const MIB: u64 = 1024 * 1024;

/// Resources that an agent offers unless its configuration says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Host {
    /// Hardware threads.
    pub cpus: u32,
    /// Memory in MiB, without the part that the system keeps.
    pub mem_mib: u64,
    /// Disk of the work directory's file system in MiB, without the part that the system keeps.
    pub disk_mib: u64,
}

/// Detects: all hardware threads (1 if unknown); memory less 1 GiB, or half below 2 GiB (1 GiB if
/// unknown); disk less 5 GiB, or half below 10 GiB (10 GiB if unknown).
#[must_use]
pub fn detect(work_dir: &Path) -> Host {
    let cpus = u32::try_from(processors()).unwrap_or(1);
    let mem = system::host::memory().map_or(1_024, |memory| keep(memory.total / MIB, 1_024));
    let disk = disk::space(work_dir).map_or(10_240, |space| keep(space.total / MIB, 5_120));
    Host { cpus, mem_mib: mem, disk_mib: disk }
}

/// Whether the network namespace of this process has a device with this name.
#[must_use]
pub fn has_network_device(name: &str) -> bool {
    network_device_index(name).is_some()
}

/// The index of the network device with this name. A device that is created again gets another one.
#[must_use]
pub fn network_device_index(name: &str) -> Option<u32> {
    nix::net::if_::if_nametoindex(name).ok()
}

/// The hardware threads that this process may use; 1 if unknown.
#[must_use]
pub fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// The processors for work that takes long, at least one. Another one stays free for the master and for short requests.
#[must_use]
pub fn spare_processors() -> usize {
    processors().saturating_sub(1).max(1)
}

/// The name of this host, or `localhost` if it has none.
#[must_use]
pub fn name() -> String {
    let name = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
    name.filter(|name| !name.is_empty()).unwrap_or_else(|| "localhost".to_owned())
}

/// Whether a name or address belongs to this host. Blocks while the system looks the name up.
#[must_use]
pub fn is_own(host: &str) -> bool {
    let Ok(addresses) = (host, 0).to_socket_addrs() else { return host == name() };
    // The system binds a socket only to an address of this host.
    addresses.into_iter().any(|address| UdpSocket::bind(address).is_ok())
}

/// The addresses at which a container could reach this host.
///
/// # Errors
/// The system does not list them.
pub fn addresses() -> std::io::Result<Vec<IpAddr>> {
    let usable = |interface: nix::ifaddrs::InterfaceAddress| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|socket| IpAddr::from(socket.ip()));
        let v6 = address.as_sockaddr_in6().map(|socket| socket.ip()).filter(|ip| !ip.is_unicast_link_local());
        v4.or_else(|| v6.map(IpAddr::from)).filter(|address| !address.is_loopback())
    };
    Ok(nix::ifaddrs::getifaddrs()?.filter_map(usable).collect())
}

/// An address at which other hosts reach this one, or loopback if there is none.
#[must_use]
pub fn address() -> IpAddr {
    // Connecting a UDP socket sends nothing: the system only chooses a route. Both addresses are reserved for
    // documentation.
    let own = |from: IpAddr, to: &str| {
        let socket = UdpSocket::bind((from, 0)).ok()?;
        socket.connect(to).ok()?;
        socket.local_addr().ok().map(|address| address.ip())
    };
    own(Ipv4Addr::UNSPECIFIED.into(), "192.0.2.1:9")
        .or_else(|| own(Ipv6Addr::UNSPECIFIED.into(), "[2001:db8::1]:9"))
        .unwrap_or_else(|| Ipv4Addr::LOCALHOST.into())
}

/// How many files and sockets this process may have open; 1024, the usual limit, if the system does not say.
#[must_use]
pub fn open_files() -> usize {
    let limit = nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE);
    limit.map_or(1_024, |(soft, _)| usize::try_from(soft).unwrap_or(usize::MAX))
}

/// Subtracts the part that the system keeps: `kept`, but never more than half.
fn keep(total: u64, kept: u64) -> u64 {
    if total >= 2 * kept { total - kept } else { total / 2 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_detected() {
        let host = detect(Path::new("/"));
        assert!(host.cpus >= 1 && host.mem_mib > 0 && host.disk_mib > 0, "{host:?}");
        assert_eq!((keep(4_096, 1_024), keep(1_000, 1_024)), (3_072, 500));
    }

    #[test]
    fn this_host_knows_its_own_addresses() {
        assert!(is_own("127.0.0.1") && is_own("localhost"));
        // An address that is reserved for documentation.
        assert!(!is_own("192.0.2.1"));
    }
}
