//! Virtual hosts that exist only in this process. They require network namespaces, so creating one fails on this
//! system.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;

use mesita_base::address::Subnet;

use super::{USE_LINUX, needs_linux};

/// A host that exists only in this process. No value of this type exists.
#[derive(Debug)]
pub struct VirtualHost(Infallible);

impl VirtualHost {
    /// Connects a new host to a bridge of this machine.
    ///
    /// # Errors
    /// Always.
    pub fn in_bridge(_bridge: &str, _subnet: Subnet, _name: &str) -> io::Result<Self> {
        Err(no_container_network())
    }

    /// Connects a host to its bridge again.
    ///
    /// # Errors
    /// Only on Linux.
    pub fn rejoin(&self, _bridge: &str, _subnet: Subnet) -> io::Result<()> {
        match self.0 {}
    }

    /// Creates a host that has all addresses of a range.
    ///
    /// # Errors
    /// Always.
    pub fn with_range(_range: Subnet) -> io::Result<Self> {
        Err(needs_linux("a virtual address", USE_LINUX))
    }

    /// Creates a host that this machine and its containers reach at one address.
    ///
    /// # Errors
    /// Always.
    pub fn routed(_address: Ipv4Addr) -> io::Result<Self> {
        Err(no_container_network())
    }

    /// Gives another address to a host with a range.
    ///
    /// # Errors
    /// Only on Linux.
    pub fn add_route(&self, _address: Ipv4Addr) -> io::Result<()> {
        match self.0 {}
    }

    /// Undoes [`VirtualHost::add_route`].
    ///
    /// # Errors
    /// Only on Linux.
    pub fn remove_route(&self, _address: Ipv4Addr) -> io::Result<()> {
        match self.0 {}
    }

    /// A descriptor from which another process gets the same host.
    ///
    /// # Errors
    /// Only on Linux.
    pub fn descriptor(&self) -> io::Result<OwnedFd> {
        match self.0 {}
    }

    /// The host of another process.
    ///
    /// # Errors
    /// Always.
    pub fn from_descriptor(_descriptor: OwnedFd) -> io::Result<Self> {
        Err(no_container_network())
    }

    /// Gives the host another address.
    ///
    /// # Errors
    /// Only on Linux.
    pub fn add_address(&self, _address: Ipv4Addr) -> io::Result<()> {
        match self.0 {}
    }

    /// Takes an address from the host.
    ///
    /// # Errors
    /// Only on Linux.
    pub fn remove_address(&self, _address: Ipv4Addr) -> io::Result<()> {
        match self.0 {}
    }

    /// Listens at an address of the host.
    ///
    /// # Errors
    /// Only on Linux.
    pub fn listen(&self, _address: SocketAddrV4) -> io::Result<TcpListener> {
        match self.0 {}
    }

    /// Takes datagrams at an address of the host.
    ///
    /// # Errors
    /// Only on Linux.
    pub fn bind_udp(&self, _address: SocketAddrV4) -> io::Result<UdpSocket> {
        match self.0 {}
    }
}

/// Reserves an address in a network of containers. No value of this type exists.
#[derive(Debug)]
pub struct AddressLock(Infallible);

impl AddressLock {
    /// Locks the first of these addresses that is not locked yet.
    ///
    /// # Errors
    /// Always.
    pub fn first_free(_addresses: impl Iterator<Item = Ipv4Addr>) -> io::Result<Self> {
        Err(no_container_network())
    }

    /// The address.
    #[must_use]
    pub fn address(&self) -> Ipv4Addr {
        match self.0 {}
    }
}

fn no_container_network() -> io::Error {
    needs_linux("listening on a container network", USE_LINUX)
}
