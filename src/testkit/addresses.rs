//! The addresses at which a test reaches the ports of its containers.
//!
//! All containers of a service have one definition, so the engine chooses their host ports, anew at each start. It takes them
//! from a [`PortRange`] that no other project has. A [`Forwarder`] listens on addresses that never change, and passes each
//! connection to the port that the container has at that moment.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bollard::Docker;
use mesita_docker::engine::{ReadContainers as _, explain, is_absent};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::runtime::Handle;

/// The first port of the first range. Agents have the ports from 20000, and the kernel those from 32768.
const FIRST_PORT: u16 = 10_000;
/// The number of ports from one range to the next.
const RANGE_SIZE: u16 = 100;
/// The number of ranges.
const RANGE_COUNT: u16 = 100;
/// Pause after a failed `accept`. The process may have no file descriptor left, and no event says when one is free.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(10);

/// Host ports that only one project uses.
#[derive(Debug)]
pub(super) struct PortRange {
    first: u16,
    last: u16,
    /// Listens on the port after the last one. That is the claim: all users see it, and it ends with a killed process.
    _claim: TcpListener,
}

impl PortRange {
    /// Claims a range in which no program listens. `None` if there is none.
    pub(super) fn claim() -> Option<Self> {
        let listen = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok();
        let offset = rand::random_range(0..RANGE_COUNT);
        (0..RANGE_COUNT).find_map(|index| {
            // Round numbers are popular with other programs.
            let first = FIRST_PORT + (index + offset) % RANGE_COUNT * RANGE_SIZE + 1;
            let last = first + RANGE_SIZE - 3;
            let range = Self { first, last, _claim: listen(last + 1)? };
            (first..=last).all(|port| listen(port).is_some()).then_some(range)
        })
    }

    /// Lets the engine publish the ports of an app in this range. With ports of the agent, a container that gets another one
    /// would be replaced, and an agent among many has only ten.
    pub(super) fn give_to(&self, app: &mut Value) {
        let Some(mappings) = app.pointer_mut("/container/portMappings").and_then(Value::as_array_mut) else {
            return;
        };
        let flags = std::mem::take(mappings).into_iter().map(|mapping| {
            let (port, protocol) = (&mapping["containerPort"], mapping["protocol"].as_str().unwrap_or("tcp"));
            json!({ "key": "publish", "value": format!("127.0.0.1:{}-{}:{port}/{protocol}", self.first, self.last) })
        });
        if let Some(parameters) =
            app.pointer_mut("/container/docker/parameters").and_then(Value::as_array_mut)
        {
            parameters.extend(flags);
        }
    }
}

/// Passes connections on to the containers of a project.
#[derive(Debug)]
pub(super) struct Forwarder {
    client: Docker,
    /// Runs the listeners, also while the test blocks its own thread.
    runtime: Handle,
    /// The addresses, by the name of the container and its port.
    addresses: Mutex<BTreeMap<(String, u16), SocketAddr>>,
}

impl Forwarder {
    pub(super) fn new(client: Docker, runtime: Handle) -> Self {
        Self { client, runtime, addresses: Mutex::default() }
    }

    /// The address for a TCP port of the container with this name, which need not exist yet.
    pub(super) fn address(&self, container: &str, port: u16) -> io::Result<SocketAddr> {
        let mut addresses = self.addresses.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (container.to_owned(), port);
        if let Some(address) = addresses.get(&key) {
            return Ok(*address);
        }
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let (address, _context) = (listener.local_addr()?, self.runtime.enter());
        let listener = tokio::net::TcpListener::from_std(listener)?;
        self.runtime.spawn(accept(listener, self.client.clone(), key.clone()));
        addresses.insert(key, address);
        Ok(address)
    }
}

/// The variable in which a command finds the address for a port of a service.
#[must_use]
pub fn address_variable(service: &str, port: impl std::fmt::Display) -> String {
    format!("MESITA_SERVICE_{}_{port}", service.to_ascii_uppercase().replace(['-', '.'], "_"))
}

/// The address that a port of a container, such as `80/tcp`, has now. `None` if the container does not run.
pub(super) async fn present_address(
    client: &Docker,
    container: &str,
    port: &str,
) -> io::Result<Option<SocketAddr>> {
    let found = match client.read_container(container).await {
        Err(error) if is_absent(&error) => return Ok(None),
        found => found.map_err(|error| io::Error::other(explain(&error)))?,
    };
    let bindings = found.network_settings.and_then(|settings| settings.ports?.remove(port)?);
    let number = bindings.into_iter().flatten().find_map(|binding| binding.host_port?.parse().ok());
    Ok(number.map(|number: u16| (Ipv4Addr::LOCALHOST, number).into()))
}

async fn accept(listener: tokio::net::TcpListener, client: Docker, (container, port): (String, u16)) {
    loop {
        let mut near = match listener.accept().await {
            Ok((near, _)) => near,
            Err(error) => {
                tracing::debug!(%error, "a connection to {container} was not accepted");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let (client, container) = (client.clone(), container.clone());
        tokio::spawn(async move {
            if let Err(error) = forward(&mut near, &client, &container, port).await {
                // A reset tells the client that something went wrong. An ordinary end would look like an empty answer.
                let is_reset = near.set_zero_linger().is_ok();
                tracing::debug!(%error, is_reset, "a connection to {container} has ended");
            }
        });
    }
}

async fn forward(near: &mut TcpStream, client: &Docker, container: &str, port: u16) -> io::Result<()> {
    let address = present_address(client, container, &format!("{port}/tcp")).await?;
    let mut far = TcpStream::connect(address.ok_or(io::ErrorKind::ConnectionRefused)?).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    tokio::io::copy_bidirectional(near, &mut far).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn projects_get_ranges_of_their_own() {
        let ranges: Vec<PortRange> = (0..20).map(|_| PortRange::claim().expect("a free range")).collect();
        assert_eq!(std::collections::BTreeSet::from_iter(ranges.iter().map(|range| range.first)).len(), 20);
    }
}
