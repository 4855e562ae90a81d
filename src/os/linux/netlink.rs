//! Configures network devices, by default in the calling thread's namespace, by sending netlink messages to the kernel.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd as _, OwnedFd};

use mesita_base::address::Subnet;
use mesita_base::netlink::{attribute, errno, message};
use nix::net::if_::if_nametoindex;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, recv, sendto, socket,
};

use super::netns::Namespace;

/// `NLM_F_ACK`: the kernel also answers if it succeeds.
const ACKNOWLEDGE: u16 = 0x04;
/// `NLM_F_CREATE` and `NLM_F_EXCL`: the object must be new.
pub(super) const CREATE: u16 = 0x0600;

/// `RTM_NEWLINK`, which also changes a device.
pub(super) const SET_DEVICE: u16 = 16;
/// `RTM_NEWADDR`.
pub(super) const ADD_ADDRESS: u16 = 20;
/// `RTM_DELADDR`.
const REMOVE_ADDRESS: u16 = 21;
/// `RTM_NEWROUTE`.
pub(super) const ADD_ROUTE: u16 = 24;
/// `RTM_DELROUTE`.
const REMOVE_ROUTE: u16 = 25;

/// Attributes of a device (linux/if_link.h): its hardware address, its name, the bridge that it belongs to, the kind of
/// a new device, and the open file of its namespace.
pub(super) const HARDWARE_ADDRESS: u16 = 1;
pub(super) const NAME: u16 = 3;
const BRIDGE: u16 = 10;
const KIND: u16 = 18;
pub(super) const NAMESPACE: u16 = 28;

/// `AF_INET`.
pub(super) const IPV4: u8 = 2;

/// Where packets for a range of addresses go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hop {
    /// To this host itself.
    Here,
    /// Directly to the hosts at the other end of the device.
    Neighbours,
    /// To this host, which passes them on.
    Gateway(Ipv4Addr),
}

/// Creates two connected devices (`veth`): one with this name, up, and a part of `bridge` if there is one; and `eth0`
/// with this hardware address in another namespace.
pub(super) fn add_cable(
    name: &str,
    bridge: Option<&str>,
    namespace: &Namespace,
    hardware_address: [u8; 6],
) -> io::Result<()> {
    let descriptor = u32::try_from(namespace.file().as_raw_fd()).map_err(io::Error::other)?;
    let other_end = [
        // A device cannot be up before both exist.
        device(0, false),
        attribute(NAME, b"eth0\0"),
        attribute(HARDWARE_ADDRESS, &hardware_address),
        attribute(NAMESPACE, &descriptor.to_ne_bytes()),
    ]
    .concat();
    let mut content = [device(0, true), attribute(NAME, format!("{name}\0").as_bytes())].concat();
    if let Some(bridge) = bridge {
        content.extend(attribute(BRIDGE, &if_nametoindex(bridge)?.to_ne_bytes()));
    }
    content.extend(veth_with_peer(&other_end));
    ask(SET_DEVICE, CREATE, &content)
}

/// The attribute that makes a new device one end of a `veth` pair. `peer` describes the other end.
pub(super) fn veth_with_peer(peer: &[u8]) -> Vec<u8> {
    // `IFLA_INFO_KIND`, and `IFLA_INFO_DATA` with `VETH_INFO_PEER`.
    attribute(KIND, &[attribute(1, b"veth"), attribute(2, &attribute(1, peer))].concat())
}

/// Lets a device send and receive.
pub(super) fn set_up(name: &str) -> io::Result<()> {
    ask(SET_DEVICE, 0, &device(if_nametoindex(name)?, true))
}

/// Makes a device a port of a bridge. Does nothing if it already is one.
pub(super) fn set_bridge(name: &str, bridge: &str) -> io::Result<()> {
    let bridge = attribute(BRIDGE, &if_nametoindex(bridge)?.to_ne_bytes());
    ask(SET_DEVICE, 0, &[device(if_nametoindex(name)?, true), bridge].concat())
}

/// Gives an address to a device. `bits` is the size of the range in which the device reaches others directly.
pub(super) fn add_address(device: &str, address: Ipv4Addr, bits: u8) -> io::Result<()> {
    ask(ADD_ADDRESS, CREATE, &address_message(if_nametoindex(device)?, address, bits))
}

/// Takes an address from a device.
pub(super) fn remove_address(device: &str, address: Ipv4Addr, bits: u8) -> io::Result<()> {
    ask(REMOVE_ADDRESS, 0, &address_message(if_nametoindex(device)?, address, bits))
}

/// `ifaddrmsg` with its attributes.
pub(super) fn address_message(device: u32, address: Ipv4Addr, bits: u8) -> Vec<u8> {
    let index = device.to_ne_bytes();
    // `IFA_LOCAL` and `IFA_ADDRESS`.
    let octets = address.octets();
    [vec![IPV4, bits, 0, 0], index.to_vec(), attribute(2, &octets), attribute(1, &octets)].concat()
}

/// Sends packets for a range of addresses over a device.
pub(super) fn add_route(to: Subnet, device: &str, hop: Hop) -> io::Result<()> {
    ask(ADD_ROUTE, CREATE, &route_message(to, if_nametoindex(device)?, hop))
}

/// Undoes [`add_route`].
pub(super) fn remove_route(to: Subnet, device: &str, hop: Hop) -> io::Result<()> {
    ask(REMOVE_ROUTE, 0, &route_message(to, if_nametoindex(device)?, hop))
}

pub(super) fn route_message(to: Subnet, device: u32, hop: Hop) -> Vec<u8> {
    // The table, the scope and the type of the route.
    let (table, scope, kind) = match hop {
        Hop::Here => (255, 254, 2),
        Hop::Neighbours => (254, 253, 1),
        Hop::Gateway(_) => (254, 0, 1),
    };
    // `rtmsg`. 4 means that a program has added the route; the last four bytes are flags.
    let mut content = vec![IPV4, to.bits(), 0, 0, table, 4, scope, kind, 0, 0, 0, 0];
    // `RTA_DST`, `RTA_OIF` and `RTA_GATEWAY`.
    if to.bits() > 0 {
        content.extend(attribute(1, &to.first().octets()));
    }
    content.extend(attribute(4, &device.to_ne_bytes()));
    if let Hop::Gateway(gateway) = hop {
        content.extend(attribute(5, &gateway.octets()));
    }
    content
}

/// `ifinfomsg`. The index 0 stands for a new device.
fn device(index: u32, is_up: bool) -> Vec<u8> {
    // `IFF_UP`, and the mask of the flags that change.
    let flags = u32::from(is_up).to_ne_bytes();
    [[0; 4], index.to_ne_bytes(), flags, flags].concat()
}

/// Sends a request, and waits for the answer, which the kernel gives at once.
fn ask(kind: u16, flags: u16, content: &[u8]) -> io::Result<()> {
    let protocol = SockProtocol::NetlinkRoute;
    let netlink = socket(AddressFamily::Netlink, SockType::Datagram, SockFlag::SOCK_CLOEXEC, protocol)?;
    ask_through(&netlink, kind, flags, content)
}

/// Like [`ask`], in the namespace in which the socket was opened.
pub(super) fn ask_through(netlink: &OwnedFd, kind: u16, flags: u16, content: &[u8]) -> io::Result<()> {
    let request = message(kind, ACKNOWLEDGE | flags, content);
    sendto(netlink.as_raw_fd(), &request, &NetlinkAddr::new(0, 0), MsgFlags::empty())?;
    let mut answer = [0; 4_096];
    let length = recv(netlink.as_raw_fd(), &mut answer, MsgFlags::empty())?;
    outcome(answer.get(..length).unwrap_or_default())
        .unwrap_or_else(|| Err(io::ErrorKind::InvalidData.into()))
}

/// How an answer ends. `None` if it goes on.
pub(super) fn outcome(answer: &[u8]) -> Option<io::Result<()>> {
    errno(answer).map(|code| if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_an_answer() {
        let answer = |code: i32| outcome(&message(2, 0, &code.to_ne_bytes())).expect("an end");
        assert!(answer(0).is_ok());
        // EEXIST.
        assert_eq!(answer(-17).expect_err("refused").kind(), io::ErrorKind::AlreadyExists);
        assert!(outcome(&[]).is_none());
    }
}
