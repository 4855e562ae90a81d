//! Virtual hosts that exist only in this process: network namespaces connected to the real host by a virtual link.
//!
//! The node listens on them on behalf of others. Its ports there cannot conflict with programs on the real host, and
//! neither the firewall nor containers' published ports interfere. The kernel removes a virtual host when its last
//! socket closes, so nothing is left behind after a crash.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, UdpSocket};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use mesita_base::address::Subnet;
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, sendto, socket};

use super::netlink::{self, Hop};
use super::netns::Namespace;

/// The network device of each host.
const DEVICE: &str = "eth0";

/// The address through which this machine reaches a host with a whole range of addresses.
const RANGE_GATEWAY: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 2);
/// Size of the network between this machine and a routed host.
const CABLE_BITS: u8 = 30;

/// A host that exists only in this process.
#[derive(Debug)]
pub struct VirtualHost {
    namespace: Namespace,
    /// The end of the cable on this machine.
    device: String,
}

impl VirtualHost {
    /// Connects a new host to a bridge of this machine, in which others have the addresses `subnet`. The host gets
    /// addresses with [`VirtualHost::add_address`]. Its hardware address follows from `name`, so that others, which
    /// remember it for a while, find the host again at once after a restart. Blocks for milliseconds.
    ///
    /// # Errors
    /// Only root may do so, or there is no such bridge in the network of this process.
    pub fn in_bridge(bridge: &str, subnet: Subnet, name: &str) -> io::Result<Self> {
        let [a, b, c, d] = crc32c::crc32c(format!("{name} {bridge}").as_bytes()).to_be_bytes();
        let host = Self::connect(Some(bridge), [0x02, 0x6d, a, b, c, d])?;
        host.namespace.run(move || netlink::add_route(subnet, DEVICE, Hop::Neighbours))?;
        Ok(host)
    }

    /// Connects a host from [`VirtualHost::in_bridge`] to its bridge again, in case the bridge has been recreated, perhaps
    /// with another subnet. Blocks for milliseconds.
    ///
    /// # Errors
    /// There is no such bridge.
    pub fn rejoin(&self, bridge: &str, subnet: Subnet) -> io::Result<()> {
        netlink::set_bridge(&self.device, bridge)?;
        match self.namespace.run(move || netlink::add_route(subnet, DEVICE, Hop::Neighbours)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            added => added,
        }
    }

    /// Creates a host that has all addresses of a range. This machine and its containers reach it. Blocks for
    /// milliseconds.
    ///
    /// # Errors
    /// Only root may do so. `AlreadyExists`: this machine has a route to these addresses, for example because of
    /// another node.
    pub fn with_range(range: Subnet) -> io::Result<Self> {
        let host = Self::routed(RANGE_GATEWAY)?;
        host.namespace.run(move || netlink::add_route(range, "lo", Hop::Here))?;
        netlink::add_route(range, &host.device, Hop::Gateway(RANGE_GATEWAY))?;
        Ok(host)
    }

    /// Creates a host that this machine and its containers reach at one address, which must be the third of a /30 network. The
    /// machine gets the second. Blocks for milliseconds.
    ///
    /// # Errors
    /// Only root may do so.
    pub fn routed(address: Ipv4Addr) -> io::Result<Self> {
        let own_end = Ipv4Addr::from(u32::from(address).saturating_sub(1));
        // A host without a bridge has no neighbour that could confuse hardware addresses.
        let host = Self::connect(None, [0x02, 0, 0, 0, 0, 1])?;
        host.namespace.run(move || {
            netlink::set_up("lo")?;
            netlink::add_address(DEVICE, address, CABLE_BITS)?;
            let everything = Subnet::new(Ipv4Addr::UNSPECIFIED, 0);
            netlink::add_route(everything, DEVICE, Hop::Gateway(own_end))
        })?;
        netlink::add_address(&host.device, own_end, CABLE_BITS)?;
        Ok(host)
    }

    /// Gives another address to a host with a range. Blocks for milliseconds.
    ///
    /// # Errors
    /// `AlreadyExists`: the address belongs to a network that this machine knows, so a machine or a container may have it.
    pub fn add_route(&self, address: Ipv4Addr) -> io::Result<()> {
        let routes = std::fs::read_to_string("/proc/thread-self/net/route")?;
        if let Some(network) = network_of(address, &routes) {
            let problem = format!("{address} belongs to this host's network {network}");
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, problem));
        }
        let only = Subnet::new(address, 32);
        self.namespace.run(move || netlink::add_route(only, "lo", Hop::Here))?;
        netlink::add_route(only, &self.device, Hop::Gateway(RANGE_GATEWAY))
    }

    /// Undoes [`VirtualHost::add_route`]. Blocks for milliseconds.
    ///
    /// # Errors
    /// The host does not have this address.
    pub fn remove_route(&self, address: Ipv4Addr) -> io::Result<()> {
        let only = Subnet::new(address, 32);
        netlink::remove_route(only, &self.device, Hop::Gateway(RANGE_GATEWAY))?;
        self.namespace.run(move || netlink::remove_route(only, "lo", Hop::Here))
    }

    /// Creates a host with a cable to this machine.
    fn connect(bridge: Option<&str>, hardware_address: [u8; 6]) -> io::Result<Self> {
        let namespace = Namespace::create()?;
        let device = device_of(&namespace)?;
        netlink::add_cable(&device, bridge, &namespace, hardware_address)?;
        namespace.run(|| netlink::set_up(DEVICE))?;
        Ok(Self { namespace, device })
    }

    /// A descriptor from which another process gets the same host ([`VirtualHost::from_descriptor`]).
    ///
    /// # Errors
    /// There are no more descriptors.
    pub fn descriptor(&self) -> io::Result<OwnedFd> {
        Ok(self.namespace.file().try_clone()?.into())
    }

    /// The host of another process, with its addresses and routes.
    ///
    /// # Errors
    /// The descriptor is not open.
    pub fn from_descriptor(descriptor: OwnedFd) -> io::Result<Self> {
        let namespace = Namespace::from_file(descriptor.into());
        Ok(Self { device: device_of(&namespace)?, namespace })
    }

    /// Gives the host another address, and tells its neighbours. Blocks briefly.
    ///
    /// # Errors
    /// The host has this address already.
    pub fn add_address(&self, address: Ipv4Addr) -> io::Result<()> {
        self.namespace.run(move || {
            netlink::add_address(DEVICE, address, 32)?;
            announce(address)
        })
    }

    /// Takes an address from the host. Blocks briefly.
    ///
    /// # Errors
    /// The host does not have this address.
    pub fn remove_address(&self, address: Ipv4Addr) -> io::Result<()> {
        self.namespace.run(move || netlink::remove_address(DEVICE, address, 32))
    }

    /// Listens at an address of the host. Blocks briefly.
    ///
    /// # Errors
    /// The host does not have this address, or this process listens there already.
    pub fn listen(&self, address: SocketAddrV4) -> io::Result<TcpListener> {
        self.namespace.run(move || {
            let listener = TcpListener::bind(address)?;
            listener.set_nonblocking(true)?;
            Ok(listener)
        })
    }

    /// Takes datagrams at an address of the host. Blocks briefly.
    ///
    /// # Errors
    /// The host does not have this address, or this process takes datagrams there already.
    pub fn bind_udp(&self, address: SocketAddrV4) -> io::Result<UdpSocket> {
        self.namespace.run(move || UdpSocket::bind(address))
    }
}

/// Sends a gratuitous ARP request (RFC 5227) from the host of this thread. A container may have had the address, and its
/// neighbours would send to its hardware address for another half minute.
fn announce(address: Ipv4Addr) -> io::Result<()> {
    let mut devices = getifaddrs()?.filter(|device| device.interface_name == DEVICE);
    let link = devices.find_map(|device| device.address?.as_link_addr().copied());
    let link = link.ok_or_else(|| io::Error::other("the virtual host has no network device"))?;
    let own = link.addr().ok_or_else(|| io::Error::other("the virtual host has no MAC address"))?;
    let ethernet = [&[0xff; 6][..], &own, &[0x08, 0x06]].concat();
    // Ethernet, IPv4, the lengths of their addresses, and a request.
    let kind = [0, 1, 0x08, 0, 6, 4, 0, 1];
    let frame = [&ethernet[..], &kind, &own, &address.octets(), &[0; 6], &address.octets()].concat();
    let sender = socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, None)?;
    sendto(sender.as_raw_fd(), &frame, &link, MsgFlags::empty())?;
    Ok(())
}

/// The name of the end of a host's cable on this machine.
fn device_of(namespace: &Namespace) -> io::Result<String> {
    // The number of a namespace is unique on the machine. Names of devices have at most 15 characters.
    Ok(format!("ms{}", namespace.file().metadata()?.ino()))
}

/// Reserves an address among the mesita processes of this machine, until the value is dropped or its process ends.
#[derive(Debug)]
pub struct AddressLock {
    address: Ipv4Addr,
    /// Has the address in its name, which only one socket in a network namespace can have.
    _socket: UnixDatagram,
}

impl AddressLock {
    /// Locks the first of these addresses that is not locked yet.
    ///
    /// # Errors
    /// `AddrNotAvailable`: all have one. Otherwise, the system refuses to create a socket.
    pub fn first_free(addresses: impl Iterator<Item = Ipv4Addr>) -> io::Result<Self> {
        for address in addresses {
            match UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!(
                "mesita-address-{address}"
            ))?) {
                Ok(socket) => return Ok(Self { address, _socket: socket }),
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                Err(error) => return Err(error),
            }
        }
        Err(io::Error::new(io::ErrorKind::AddrNotAvailable, "the network has no free addresses"))
    }

    /// The address.
    #[must_use]
    pub fn address(&self) -> Ipv4Addr {
        self.address
    }
}

/// The network of this machine to which an address belongs, besides the one with all addresses. `routes` is the kernel's
/// table: after a title, each line has a device, the first address, the gateway and, in the eighth column, the mask.
fn network_of(address: Ipv4Addr, routes: &str) -> Option<Subnet> {
    // The kernel writes addresses as numbers whose bytes in memory are in the order of the network.
    let number = |text: &str| Some(u32::from_be(u32::from_str_radix(text, 16).ok()?));
    let networks = routes.lines().skip(1).filter_map(|line| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let (first, mask) = (number(columns.get(1)?)?, number(columns.get(7)?)?);
        Some(Subnet::new(first.into(), u8::try_from(mask.count_ones()).ok()?))
    });
    networks.filter(|network| network.bits() > 0).find(|network| network.contains(address))
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;
    use std::time::Duration;

    use super::*;

    /// Addresses that are reserved for documentation.
    const RANGE: &str = "203.0.113.0/24";

    #[test]
    #[cfg(target_endian = "little")]
    fn an_address_can_belong_to_a_network_of_the_machine() {
        let routes = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
            eth0\t00000000\t0100000A\t0003\t0\t0\t0\t00000000\t0\t0\t0\n\
            eth0\t0000000A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n";
        let found = network_of(Ipv4Addr::new(10, 0, 0, 7), routes);
        assert_eq!(found, Subnet::parse("10.0.0.0/24"));
        assert_eq!(network_of(Ipv4Addr::new(10, 1, 2, 3), routes), None);
    }

    #[test]
    fn an_address_has_one_lock() {
        // Other processes that run this test use other addresses.
        let addresses = [0, 1].map(|last| Ipv4Addr::from(0xF000_0000 + 2 * std::process::id() + last));
        let locks = [(); 2].map(|()| AddressLock::first_free(addresses.into_iter()).expect("a free one"));
        assert_eq!(locks.each_ref().map(AddressLock::address), addresses);
        let third = AddressLock::first_free(addresses.into_iter());
        assert_eq!(third.expect_err("both are taken").kind(), io::ErrorKind::AddrNotAvailable);
    }

    #[test]
    fn ports_of_a_virtual_host_do_not_collide_with_those_of_the_machine() {
        // In a namespace of its own, the test does not change the network of the machine.
        let machine = match Namespace::create() {
            Ok(machine) => machine,
            Err(error) => {
                assert_eq!(error.kind(), io::ErrorKind::PermissionDenied, "{error}");
                return;
            }
        };
        let tested = machine.run(|| {
            netlink::set_up("lo")?;
            let host = VirtualHost::with_range(Subnet::parse(RANGE).expect("a range"))?;
            let address = SocketAddrV4::new(Ipv4Addr::new(203, 0, 113, 7), 80);
            let _own = TcpListener::bind("0.0.0.0:80")?;
            let listener = host.listen(address)?;
            let client = TcpStream::connect_timeout(&address.into(), Duration::from_secs(10))?;
            listener.set_nonblocking(false)?;
            let (_, from) = listener.accept()?;
            assert_eq!(Some(from), client.local_addr().ok());
            let (server, client) = (host.bind_udp(address)?, UdpSocket::bind("0.0.0.0:0")?);
            for socket in [&server, &client] {
                socket.set_read_timeout(Some(Duration::from_secs(10)))?;
            }
            client.connect(address)?;
            client.send(b"question")?;
            let (length, from) = server.recv_from(&mut [0; 16])?;
            assert_eq!(length, 8);
            server.send_to(b"answer", from)?;
            assert_eq!(client.recv(&mut [0; 16])?, 6);
            let other = Ipv4Addr::new(10, 1, 2, 3);
            host.add_route(other)?;
            let _listener = host.listen(SocketAddrV4::new(other, 80))?;
            TcpStream::connect_timeout(&SocketAddrV4::new(other, 80).into(), Duration::from_secs(10))?;
            assert_eq!(host.add_route(other).expect_err("it is taken").kind(), io::ErrorKind::AlreadyExists);
            host.remove_route(other)?;
            let again = VirtualHost::with_range(Subnet::parse(RANGE).expect("a range"));
            assert_eq!(again.expect_err("it is taken").kind(), io::ErrorKind::AlreadyExists);
            Ok(())
        });
        tested.expect("root may do this");
    }
}
