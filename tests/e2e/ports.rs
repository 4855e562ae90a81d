//! Finds ports for programs that bind them later.
//!
//! A port from binding port 0 does not stay free: once its socket is closed, the kernel can give it to another test.

use std::net::{self, Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};

/// A port that no program uses. No agent offers it, and the kernel gives it to no connection, so it stays free until
/// the test uses it.
pub(crate) fn free_port() -> u16 {
    // A socket with the port in its name claims the port against other tests, until this process ends.
    let claim =
        |port: u16| UnixListener::bind_addr(&SocketAddr::from_abstract_name(format!("mesita-test-{port}"))?);
    let is_free = |port: &u16| {
        claim(*port).map(std::mem::forget).is_ok() && TcpListener::bind(("127.0.0.1", *port)).is_ok()
    };
    // The containers of an earlier test may still come and go, so each process begins elsewhere.
    let first = usize::try_from(std::process::id() % 1_000).expect("small");
    (30_000..31_000).cycle().skip(first).take(1_000).find(is_free).expect("a free port")
}

/// A [`free_port`] at a loopback address that no other test uses.
pub(crate) fn free_address(number: u8) -> net::SocketAddr {
    let [_, _, high, low] = std::process::id().to_be_bytes();
    (Ipv4Addr::new(127, high | 0x80, low, number), free_port()).into()
}
