//! TCP listeners that the standard library cannot create.

use std::io;
use std::net::{Ipv6Addr, SocketAddrV6, TcpListener};
use std::os::fd::AsRawFd as _;

use nix::sys::socket::sockopt::Ipv6V6Only;
use nix::sys::socket::{Backlog, SockaddrIn6, bind, listen, setsockopt};
use tokio::net::TcpSocket;

/// Listens on all IPv4 and IPv6 addresses, whatever the system's default is. The listener does not block.
///
/// # Errors
/// The port is taken, or the system has no IPv6.
pub fn bind_all_addresses(port: u16) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v6()?;
    socket.set_reuseaddr(true)?;
    setsockopt(&socket, Ipv6V6Only, &false)?;
    bind(socket.as_raw_fd(), &SockaddrIn6::from(SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, port, 0, 0)))?;
    listen(&socket, Backlog::MAXCONN)?;
    Ok(std::os::fd::AsFd::as_fd(&socket).try_clone_to_owned()?.into())
}
