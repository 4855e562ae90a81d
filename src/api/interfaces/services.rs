//! The interfaces to the proxy of a node. It leads containers to the services of their project on other nodes, and
//! the health checks of the service framework to the tasks of all nodes. Containers reach the DNS server of the node in a
//! similar way.

use std::any::Any;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::{fmt, io};

use async_trait::async_trait;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

use crate::discovery::{EngineNetwork, ProjectService, TaskKey, TaskPort};
use crate::service_names::NamesOfServices;

/// Keeps something for a container until it is dropped.
pub type ServiceGuard = Box<dyn Any + Send + Sync>;

/// The addresses at which a container reaches services.
pub struct ServiceAddresses {
    /// The address of each service.
    pub addresses: BTreeMap<ProjectService, Ipv4Addr>,
    /// Keeps the addresses. A container must hold this value as long as it runs, because it does not notice if an
    /// address leads to another service.
    pub guard: ServiceGuard,
}

/// Gives the containers of this node addresses for the services of their project.
#[async_trait]
pub trait ServiceNetwork: fmt::Debug + Send + Sync {
    /// Gives each of these services an address in a network. Connections to it lead to a ready instance, on whatever
    /// node it runs. A container that was started earlier knows some addresses already, which then stay.
    ///
    /// Returns `None` if all instances run on this machine, so that the network's own names lead to them, or if this
    /// node cannot provide addresses.
    async fn join(
        &self,
        network: EngineNetwork,
        services: BTreeMap<ProjectService, Option<Ipv4Addr>>,
    ) -> Option<ServiceAddresses>;

    /// Like [`ServiceNetwork::join`], but also if all instances run on this machine.
    #[doc(hidden)]
    async fn forward(
        &self,
        network: EngineNetwork,
        services: BTreeMap<ProjectService, Option<Ipv4Addr>>,
    ) -> Option<ServiceAddresses> {
        self.join(network, services).await
    }

    /// The names of all services that run, now and after each change. There are none while all instances run on this
    /// machine.
    fn names_of_services(&self) -> watch::Receiver<Arc<NamesOfServices>>;

    /// Frees ports of this machine for a task, given as inclusive ranges: the node itself may listen there, because
    /// another machine has an instance of a service that publishes the port. The task can listen when this returns. The
    /// guard must exist until the task has ended.
    async fn reserve_ports(&self, ports: Vec<(u16, u16)>) -> ServiceGuard;

    /// Whether the node itself listens on the published TCP ports of a service that starts here, in place of the engine.
    /// Such a port leads to all instances, and stays open while the one of this machine starts or ends.
    async fn owns_published_ports(&self) -> bool;

    /// Finds out on which ports a container listens, as long as a node of the cluster wants to know it. `pid` is a
    /// process of the container.
    fn watch_ports(&self, task: TaskKey, pid: u32) -> ServiceGuard;
}

/// Gives a proxy without root sockets at an address in a network of the engine.
#[async_trait]
pub trait AddressLender: Send + Sync {
    /// Takes the address until the connection closes. That answers each byte with an unbound TCP socket (`SCM_RIGHTS`).
    ///
    /// # Errors
    /// The engine refuses, or does not run on this machine.
    async fn lend(&self, bridge: &str, address: Ipv4Addr) -> io::Result<std::os::unix::net::UnixStream>;
}

/// The DNS servers of a container.
pub struct ContainerNameServers {
    /// Their addresses. The first is that of the node; the others answer while the node does not run.
    pub addresses: Vec<IpAddr>,
    /// Keeps the server of the node in the network. A container must hold this value as long as it runs.
    pub guard: ServiceGuard,
}

/// Lets the containers of this node ask its DNS server.
#[async_trait]
pub trait ContainerDns: fmt::Debug + Send + Sync {
    /// Answers questions in a network, at the same address after a restart of the node. Returns `None` if this node cannot
    /// have an address there.
    async fn serve(&self, network: EngineNetwork) -> Option<ContainerNameServers>;

    /// The same at an address outside of all networks, which containers reach through their gateway.
    async fn serve_routed(&self) -> Option<ContainerNameServers> {
        None
    }
}

/// The data of a connection in both directions.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// An open connection to a task.
pub struct TaskConnection {
    /// The data.
    pub stream: Box<dyn ByteStream>,
    /// Whether the task runs on the machine of this process.
    pub is_own_machine: bool,
}

/// Connects this node to the tasks of all nodes, so that their ports need not be open between the machines.
#[async_trait]
pub trait TaskNetwork: fmt::Debug + Send + Sync {
    /// Connects to a port of a task, through the link to its node if that is another one.
    ///
    /// Returns `None` if this node knows no such way, for example because the task runs on an agent of Apache Mesos.
    /// Then only the address of the port can lead to the task.
    async fn connect_to_task(&self, port: &TaskPort) -> Option<io::Result<TaskConnection>>;
}
