//! The addresses of a proxy that cannot count on root. A container holds each, and hands its sockets over. They take only TCP.

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use mesita_api::interfaces::AddressLender;
use tokio::net::TcpSocket;
use tokio::sync::Mutex;

use super::sockets::blocking;

/// How long the container may take to answer, and the interval between checks that it still does.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Connections that may wait for `accept`.
const BACKLOG: u32 = 1_024;

pub(super) struct BorrowedAddress {
    lender: Arc<dyn AddressLender>,
    bridge: String,
    address: Ipv4Addr,
    /// Leads to the container.
    holder: Mutex<Arc<UnixStream>>,
}

impl BorrowedAddress {
    pub(super) async fn new(
        lender: Arc<dyn AddressLender>,
        bridge: String,
        address: Ipv4Addr,
    ) -> io::Result<Self> {
        Ok(Self {
            holder: Mutex::new(Arc::new(lender.lend(&bridge, address).await?)),
            lender,
            bridge,
            address,
        })
    }

    /// Returns a listener, and a future that completes when its container has ended, as in a restart of the engine.
    pub(super) async fn listen(
        &self,
        address: SocketAddr,
    ) -> io::Result<(tokio::net::TcpListener, impl Future + use<>)> {
        let mut holder = self.holder.lock().await;
        if new_socket(Arc::clone(&holder)).await.is_err() {
            *holder = Arc::new(self.lender.lend(&self.bridge, self.address).await?);
        }
        let (holder, socket) =
            (Arc::clone(&holder), std::net::TcpStream::from(new_socket(Arc::clone(&holder)).await?));
        socket.set_nonblocking(true)?;
        let socket = TcpSocket::from_std_stream(socket);
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        let end = async move {
            while new_socket(Arc::clone(&holder)).await.is_ok() {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        Ok((socket.listen(BACKLOG)?, end))
    }
}

async fn new_socket(holder: Arc<UnixStream>) -> io::Result<OwnedFd> {
    let ask = move || {
        holder.set_nonblocking(false)?;
        holder.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        (&*holder).write_all(&[0])?;
        mesita_os::descriptors::receive(&holder)
    };
    blocking(ask).await
}
