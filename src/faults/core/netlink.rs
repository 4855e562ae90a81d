//! The netlink messages that a relay passes to the kernel, and their answers. Relays have the byte order of this machine.

use std::net::{IpAddr, SocketAddr};

use mesita_base::netlink::{DUMP, SOCKETS, attribute, errno, message, messages};

use super::packet::{field, octets};
use super::plan::Route;

const RTM_SETLINK: u16 = 19;
const RTM_NEWROUTE: u16 = 24;
const RTM_DELROUTE: u16 = 25;
const NLM_F_REPLACE: u16 = 0x100;
const NLM_F_CREATE: u16 = 0x400;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
/// Packets that wait in a TUN device for the relay. The default of 500 loses some in a burst of TCP.
const DEVICE_QUEUE_PACKETS: u32 = 4096;

/// The ends of a TCP connection, as one of its two containers sees them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Connection {
    pub(super) local: SocketAddr,
    pub(super) remote: SocketAddr,
}

/// Keeps a device from getting a link-local IPv6 address, which the service would see.
pub(crate) fn forbid_own_address(device: u32) -> Vec<u8> {
    const IFLA_AF_SPEC: u16 = 26;
    const IFLA_INET6_ADDR_GEN_MODE: u16 = 8;
    const IN6_ADDR_GEN_MODE_NONE: u8 = 1;
    let mode = attribute(IFLA_INET6_ADDR_GEN_MODE, &[IN6_ADDR_GEN_MODE_NONE]);
    set_link(device, 0, attribute(IFLA_AF_SPEC, &attribute(AF_INET6.into(), &mode)))
}

/// Brings a device up.
pub(crate) fn bring_up(device: u32) -> Vec<u8> {
    const IFF_UP: u32 = 1;
    const IFLA_TXQLEN: u16 = 13;
    set_link(device, IFF_UP, attribute(IFLA_TXQLEN, &DEVICE_QUEUE_PACKETS.to_ne_bytes()))
}

fn set_link(device: u32, flags: u32, attribute: Vec<u8>) -> Vec<u8> {
    // `struct ifinfomsg`: family and type, index, flags, and the flags to change.
    let link = [0, device, flags, flags].map(u32::to_ne_bytes).concat();
    message(RTM_SETLINK, 0, &[link, attribute].concat())
}

/// Sends the packets for one address to a device. It replaces the route of an earlier relay that is still ending.
pub(crate) fn add_route(device: u32, route: Route) -> Vec<u8> {
    message(RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE, &route_body(device, route))
}

/// Undoes [`add_route`].
pub(crate) fn delete_route(device: u32, route: Route) -> Vec<u8> {
    message(RTM_DELROUTE, 0, &route_body(device, route))
}

fn route_body(device: u32, route: Route) -> Vec<u8> {
    const RT_TABLE_MAIN: u8 = 254;
    const RTPROT_STATIC: u8 = 4;
    const RT_SCOPE_LINK: u8 = 253;
    const RTN_UNICAST: u8 = 1;
    const RTA_DST: u16 = 1;
    const RTA_OIF: u16 = 4;
    const RTA_PREFSRC: u16 = 7;
    let (family, prefix) = if route.peer.is_ipv4() { (AF_INET, 32) } else { (AF_INET6, 128) };
    [
        // `struct rtmsg`.
        vec![family, prefix, 0, 0, RT_TABLE_MAIN, RTPROT_STATIC, RT_SCOPE_LINK, RTN_UNICAST, 0, 0, 0, 0],
        attribute(RTA_DST, &octets(route.peer)),
        attribute(RTA_OIF, &device.to_ne_bytes()),
        attribute(RTA_PREFSRC, &octets(route.source)),
    ]
    .concat()
}

/// Asks for the TCP connections that a program or its peer may wait on: one message for each family of sockets.
pub(crate) fn list_connections() -> [Vec<u8>; 2] {
    const IPPROTO_TCP: u8 = 6;
    /// `ESTABLISHED`, `FIN_WAIT1`, `FIN_WAIT2`, `CLOSE_WAIT`, `LAST_ACK` and `CLOSING`.
    const STATES: u32 = 1 << 1 | 1 << 4 | 1 << 5 | 1 << 8 | 1 << 9 | 1 << 11;
    [AF_INET, AF_INET6].map(|family| {
        // `struct inet_diag_req_v2`, with an empty id of a socket.
        let request = [[family, IPPROTO_TCP, 0, 0].as_slice(), &STATES.to_ne_bytes(), &[0; 48]].concat();
        message(SOCKETS, DUMP, &request)
    })
}

/// The connections in an answer to [`list_connections`]. IPv4 addresses of IPv6 sockets get their IPv4 form.
pub(crate) fn connections(answer: &[u8]) -> impl Iterator<Item = Connection> {
    messages(answer).filter(|(kind, _)| *kind == SOCKETS).filter_map(|(_, body)| {
        // The offsets are those of `struct inet_diag_msg`.
        let end = |address, port| {
            let address = match *body.first()? {
                AF_INET => IpAddr::from(field::<4>(body, address)?),
                _ => IpAddr::from(field::<16>(body, address)?).to_canonical(),
            };
            Some(SocketAddr::new(address, u16::from_be_bytes(field(body, port)?)))
        };
        Some(Connection { local: end(8, 4)?, remote: end(24, 6)? })
    })
}

/// The `errno` in an answer, if the kernel has refused the request.
pub(crate) fn refusal(answer: &[u8]) -> Option<i32> {
    errno(answer).filter(|code| *code != 0)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn an_ipv4_connection_of_an_ipv6_socket_has_ipv4_addresses() {
        let mapped = |last| Ipv4Addr::new(10, 0, 0, last).to_ipv6_mapped().octets();
        let socket = [[AF_INET6, 1, 0, 0, 0, 80, 0x9c, 0x40].as_slice(), &mapped(3), &mapped(2)].concat();
        let answer = [message(SOCKETS, 0, &socket), message(3, 0, &[0; 4])].concat();
        let (local, remote) = ("10.0.0.3:80".parse().unwrap(), "10.0.0.2:40000".parse().unwrap());
        assert_eq!(connections(&answer).collect::<Vec<_>>(), [Connection { local, remote }]);
        assert_eq!(refusal(&answer), None);
        assert_eq!(refusal(&message(2, 0, &(-13_i32).to_ne_bytes())), Some(13));
    }
}
