//! Connections between masters over mutual TLS on loopback, all in this process.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use mesita::api::archives::ArchiveId;
use mesita::api::discovery::DirectoryChange;
use mesita::api::node_health::NodeReport;
use mesita_base::clock::SystemClock;
use mesita_base::id::NodeId;
use mesita_base::time::{Clock, Timestamp};
use mesita_consensus::run::Link;
use mesita_crypto::secrets::SecretKey;
use mesita_messages::images::KeptImage;
use mesita_transport::{
    AgentStream, ArchiveParts, Authority, Credentials, Faults, ForwardReply, ForwardRequest, Hello, Identity,
    Joined, Leader, Membership, PeerHandler, PeerName, PeerRefusal, PeerServer, ReceivedJoinRequest, Role,
    WireNetwork,
};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::id;

/// Refuses every request of other nodes: only consensus messages pass.
struct ConsensusOnly;

fn closed<T>() -> Result<T, PeerRefusal> {
    Err(PeerRefusal::Unavailable("this node only votes".to_owned()))
}

#[async_trait]
impl PeerHandler for ConsensusOnly {
    fn membership(&self, _node_id: NodeId) -> Membership {
        Membership::Member
    }

    async fn join(&self, _request: ReceivedJoinRequest) -> Result<Joined, PeerRefusal> {
        closed()
    }

    async fn renew(
        &self,
        _peer: PeerName,
        _presented_certificate: Vec<u8>,
        _csr: Vec<u8>,
    ) -> Result<String, PeerRefusal> {
        closed()
    }

    async fn agent(&self, _peer: PeerName, _stream: AgentStream) -> Result<(), PeerRefusal> {
        closed()
    }

    async fn forward(&self, _peer: PeerName, _request: ForwardRequest) -> Result<ForwardReply, PeerRefusal> {
        closed()
    }

    async fn secret_key(
        &self,
        _key_id: Vec<u8>,
        _given: Option<SecretKey>,
    ) -> Result<Option<SecretKey>, PeerRefusal> {
        closed()
    }

    async fn next_leader(&self, _other_than: &str) {}

    fn report(&self, _node_id: NodeId, _report: NodeReport, _certificate_end: Option<Timestamp>) {}

    async fn directory(&self, _peer: PeerName) -> Result<mpsc::Receiver<Vec<DirectoryChange>>, PeerRefusal> {
        closed()
    }

    async fn archive(&self, _archive: ArchiveId, _offset_bytes: u64) -> Result<ArchiveParts, PeerRefusal> {
        closed()
    }

    fn image(&self, _name: &str) -> Option<KeptImage> {
        None
    }

    fn leader(&self, _peer: &PeerName, _presented_certificate: &[u8]) -> Leader {
        Leader::default()
    }

    fn hello(&self, _hello: Hello) {}
}

/// Connects this many masters to each other. The listeners end when the returned set is dropped.
pub(crate) async fn connect(count: usize) -> (JoinSet<()>, Vec<Link>) {
    let now = SystemClock::new().now().wall;
    let authority = Authority::generate("bench", now).unwrap();
    let (mut servers, mut networks, mut links) = (JoinSet::new(), Vec::new(), Vec::new());
    let mut addresses = BTreeMap::new();
    for number in 0..count {
        let node_id = id(number);
        let cluster_id = "bench".to_owned();
        let name = PeerName { cluster_id: cluster_id.clone(), role: Role::Master, node_id };
        let credentials = Credentials::new(Identity::issue(&authority, &name, now).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer_address = listener.local_addr().unwrap().to_string();
        addresses.insert(node_id, peer_address.clone());
        let hello = Hello {
            node_id,
            cluster_id,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            max_command_version: 1,
            peer_address,
            apis: BTreeMap::new(),
        };
        let (network, events) = WireNetwork::new(credentials.clone(), hello, Faults::default());
        let server = PeerServer::new(credentials, Arc::new(ConsensusOnly), &network).unwrap();
        servers.spawn(server.serve(listener, std::future::pending()));
        let network = Arc::new(network);
        links.push(Link { network: Arc::clone(&network) as _, events });
        networks.push(network);
    }
    for (number, network) in networks.iter().enumerate() {
        let others = addresses.iter().filter(|(node, _)| **node != id(number));
        network.set_peers(others.map(|(node, address)| (*node, address.clone())).collect());
    }
    for (number, network) in networks.iter().enumerate() {
        let others = (0..count).filter(|other| *other != number).map(id);
        crate::support::until("connections", async || {
            others.clone().all(|other| network.round_trip(other).is_some()).then_some(())
        })
        .await;
    }
    (servers, links)
}
