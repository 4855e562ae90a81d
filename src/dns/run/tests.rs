//! A DNS server on loopback, over UDP and TCP.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use mesita_api::config::{DnsConfig, Listen};
use mesita_api::discovery::{DirectoryChange, Endpoint, MasterAddress};
use mesita_api::interfaces::{DirectoryApi, NamesApi as _};
use mesita_base::spawn::BackgroundJobs;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::mpsc;

use super::upstream::forward;
use super::{Listeners, NameServer};
use crate::core::Transport;

/// Any free port of this machine.
const ANY_PORT: &str = "127.0.0.1:0";
const DEADLINE: Duration = Duration::from_secs(10);
/// The app `/db` with the label `VIP_0` = `/db:5432`.
const VIRTUAL_NAME: &str = "db.marathon.l4lb.thisdcos.directory";

/// A directory that knows only the leading master.
struct Leader;

#[async_trait]
impl DirectoryApi for Leader {
    async fn watch(&self) -> mpsc::Receiver<Vec<DirectoryChange>> {
        let (sender, changes) = mpsc::channel(1);
        let address = Some(IpAddr::from([10, 0, 0, 1]));
        let masters = Arc::new([MasterAddress { address, port: 5050, is_leader: true, node_id: None }]);
        sender.try_send(vec![DirectoryChange::Masters(masters)]).expect("there is room");
        changes
    }
}

/// The virtual address of an app.
struct VirtualAddress;

#[async_trait]
impl DirectoryApi for VirtualAddress {
    async fn watch(&self) -> mpsc::Receiver<Vec<DirectoryChange>> {
        let (sender, changes) = mpsc::channel(1);
        let task = Endpoint {
            task_id: "db".into(),
            framework_id: "marathon".into(),
            framework: "marathon".to_owned(),
            name: "db".to_owned(),
            has_discovery_name: true,
            agent_id: "".into(),
            addresses: vec![IpAddr::from([198, 19, 0, 1])],
            ports: Vec::new(),
            service: None,
            network_names: std::collections::BTreeMap::new(),
            is_in_bridge: false,
            is_stopping: false,
            replica: None,
            ingress: Default::default(),
            is_ready: true,
        };
        sender.try_send(vec![DirectoryChange::Task(Arc::new(task))]).expect("there is room");
        changes
    }
}

/// Starts a server that passes other questions on. Returns its addresses for UDP and TCP.
async fn start(jobs: &mut BackgroundJobs, forward: Vec<SocketAddr>) -> (SocketAddr, SocketAddr) {
    let udp = UdpSocket::bind(ANY_PORT).await.expect("a socket");
    let tcp = TcpListener::bind(ANY_PORT).await.expect("a listener");
    let addresses = (udp.local_addr().expect("an address"), tcp.local_addr().expect("an address"));
    let config = DnsConfig {
        listen: Listen { address: addresses.1, required: true },
        is_optional: false,
        domain: "mesos".to_owned(),
        forward: Some(forward),
    };
    let listeners = Listeners { udp, tcp };
    let server = NameServer::new(config, Some(&listeners), 1).expect("a server");
    server.start(jobs, Arc::new(Leader), Some(Arc::new(VirtualAddress)), Some(listeners));
    let learning = async {
        while server.hosts("leader.mesos").is_empty() || server.hosts(VIRTUAL_NAME).is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(DEADLINE, learning).await.expect("the server learns the name");
    addresses
}

/// Another DNS server, which answers every question with this code.
async fn other_server(code: ResponseCode) -> SocketAddr {
    let socket = UdpSocket::bind(ANY_PORT).await.expect("a socket");
    let address = socket.local_addr().expect("an address");
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            // The bit for answers, and the code.
            buffer[2] |= 0x80;
            buffer[3] = code.low();
            socket.send_to(&buffer[..length], client).await.expect("sent");
        }
    });
    address
}

async fn ask(server: SocketAddr, transport: Transport, name: &str) -> Message {
    let mut question = Message::query();
    let name = Name::from_labels(name.split('.').map(str::as_bytes)).expect("a name");
    question.add_query(Query::query(name, RecordType::A));
    let bytes = question.to_vec().expect("a message");
    let answer = forward(&bytes, transport, &[server]).await.expect("an answer");
    let answer = Message::from_vec(&answer).expect("a message");
    assert_eq!(answer.metadata.id, question.metadata.id);
    answer
}

#[tokio::test]
async fn own_names_are_answered_and_others_are_passed_on() {
    let (mut jobs, _failures) = BackgroundJobs::new();
    // Nothing listens there any more.
    let closed = UdpSocket::bind(ANY_PORT).await.expect("a socket").local_addr().expect("an address");
    let (udp, tcp) = start(&mut jobs, vec![closed, other_server(ResponseCode::NotImp).await]).await;
    for (server, transport) in [(udp, Transport::Udp), (tcp, Transport::Tcp)] {
        for name in ["leader.mesos", VIRTUAL_NAME] {
            assert_eq!(ask(server, transport, name).await.answers.len(), 1, "{name} {transport:?}");
        }
    }
    let code = |answer: Message| answer.metadata.response_code;
    assert_eq!(code(ask(udp, Transport::Udp, "example.com").await), ResponseCode::NotImp);
    let (lonely, _) = start(&mut jobs, vec![closed]).await;
    assert_eq!(code(ask(lonely, Transport::Udp, "example.com").await), ResponseCode::ServFail);
    let (last, _) = start(&mut jobs, Vec::new()).await;
    assert_eq!(code(ask(last, Transport::Udp, "example.com").await), ResponseCode::Refused);
    assert!(jobs.stop(DEADLINE, std::future::pending()).await);
}

#[tokio::test]
async fn the_next_server_is_asked_after_a_failure_but_not_after_an_answer() {
    use ResponseCode::{NXDomain, NoError, Refused, ServFail};

    let (mut jobs, _failures) = BackgroundJobs::new();
    for (codes, wanted) in [
        ([Refused, ServFail, NoError], NoError),
        ([ServFail, NXDomain, NoError], NXDomain),
        ([ServFail, ServFail, Refused], Refused),
    ] {
        let servers = futures_util::future::join_all(codes.map(other_server)).await;
        let (udp, _) = start(&mut jobs, servers).await;
        assert_eq!(ask(udp, Transport::Udp, "example.com").await.metadata.response_code, wanted, "{codes:?}");
    }
    assert!(jobs.stop(DEADLINE, std::future::pending()).await);
}
