//! The interfaces through which nodes reach the tasks of each other.
//!
//! [`OwnTasks`] lets other nodes in, and [`OtherNodes`] connects to them. `mesita_transport` carries the connections and datagrams:
//! to the data port of the other node if it has one that answers, and otherwise to its peer listener.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use mesita_base::future::BoxFuture;
use mesita_base::id::NodeId;
use tokio::io::DuplexStream;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};

use crate::discovery::{ListeningPorts, Liveness, NodeAddress, TaskPort};

/// An open connection to a task on another node.
pub trait Tunnel: Send {
    /// Sends a short header to the task, before the data of a client.
    ///
    /// # Errors
    /// The connection broke.
    fn send_header<'a>(&'a mut self, header: &'a [u8]) -> BoxFuture<'a, io::Result<()>>;

    /// Carries a client's connection until both the client and the task have ended their sides.
    ///
    /// # Errors
    /// The connection broke. The client's connection is reset when it is dropped, so that the client does not take a
    /// part for the whole.
    fn carry<'a>(self: Box<Self>, client: &'a mut TcpStream) -> BoxFuture<'a, io::Result<()>>;

    /// Returns the connection as a stream for this process, which a background task carries. If the connection breaks,
    /// the stream ends. The task soon loses its connection after this process has ended its side.
    fn into_stream(self: Box<Self>) -> DuplexStream;
}

/// Maximum number of datagrams that wait in each queue of [`DatagramQueues`]. Together, they need at most 16 MiB.
pub const MAX_QUEUED_DATAGRAMS: usize = 256;

/// A datagram between a client and a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Datagram {
    /// The client.
    pub client: SocketAddr,
    /// The content.
    pub content: Bytes,
}

/// The datagrams between a task and its clients. A datagram that finds a queue full is lost, so that a slow connection
/// delays no others.
#[derive(Debug)]
pub struct DatagramQueues {
    /// Datagrams for the task. The queue ends when there are no more clients.
    pub to_task: mpsc::Receiver<Datagram>,
    /// Datagrams for the clients.
    pub from_task: mpsc::Sender<Datagram>,
}

/// Reaches the tasks of other nodes.
#[async_trait]
pub trait OtherNodes: Send + Sync {
    /// This node.
    fn own_id(&self) -> NodeId;

    /// The id of the cluster.
    fn cluster_id(&self) -> String;

    /// Follows the heartbeats of a node until the future is dropped, and finds its data port. `report` learns whether
    /// the node answers.
    async fn follow_heartbeats(&self, node: &NodeAddress, report: &(dyn Fn(Liveness) + Send + Sync));

    /// Connects to a task.
    ///
    /// # Errors
    /// The node does not answer, or the task does not.
    async fn connect(&self, node: &NodeAddress, port: &TaskPort) -> io::Result<Box<dyn Tunnel>>;

    /// Carries datagrams to a UDP port of a task and back, until there are no more clients.
    ///
    /// # Errors
    /// The node does not answer any more, or it refuses.
    async fn carry_datagrams(
        &self,
        node: &NodeAddress,
        port: &TaskPort,
        clients: &mut DatagramQueues,
    ) -> io::Result<()>;

    /// Follows on which ports the containers of a node listen: a complete list, and another one after each change. The
    /// stream ends with the connection.
    ///
    /// # Errors
    /// The node does not answer.
    async fn listening_ports(&self, node: &NodeAddress) -> io::Result<BoxStream<'static, ListeningPorts>>;
}

/// Lets other nodes reach the tasks of this one.
#[async_trait]
pub trait OwnTasks: Send + Sync {
    /// Connects to a task of this node for another one.
    ///
    /// # Errors
    /// `peer` does not belong to the cluster, the task does not run here or has no such port, or it does not answer.
    async fn connect(&self, peer: NodeId, port: &TaskPort) -> io::Result<TcpStream>;

    /// Carries datagrams of another node to a UDP port of a task of this one and back, until there are no more clients.
    ///
    /// # Errors
    /// `peer` does not belong to the cluster, or the task does not run here any more or has no such port.
    async fn carry_datagrams(
        &self,
        peer: NodeId,
        port: &TaskPort,
        clients: &mut DatagramQueues,
    ) -> io::Result<()>;

    /// The ports on which the containers of this node listen. They are up to date while there is a receiver.
    ///
    /// # Errors
    /// `peer` does not belong to the cluster.
    fn listening_ports(&self, peer: NodeId) -> io::Result<watch::Receiver<Arc<ListeningPorts>>>;

    /// The port at which the data plane of this node accepts other nodes, if it is a process of its own.
    fn data_port(&self) -> Option<u16> {
        None
    }

    /// The other nodes whose heartbeats do not arrive here.
    fn silent_nodes(&self) -> Vec<NodeAddress> {
        Vec::new()
    }

    /// Completes when the cluster has lost the machine of another node, which cannot end its connections any more.
    async fn lost(&self, _peer: NodeId) {
        std::future::pending().await
    }
}
