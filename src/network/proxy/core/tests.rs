//! Tests of what a node does when services start, move and stop.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use mesita_api::discovery::{
    AgentAddress, DirectoryChange, Endpoint, EndpointPort, EngineNetwork, ListeningPorts, MasterAddress,
    NodeAddress, Port, ProjectService, Protocol, TaskKey, TaskPort,
};
use mesita_api::service_names::NetworkNames;
use mesita_base::address::Subnet;
use mesita_base::id::NodeId;
use mesita_base::rng::Rng;

use super::{Destination, Effect, Proxy, Refusal, Route, ServiceAddress, ServicePort};

/// The number of the node to which the proxy belongs.
pub(super) const OWN: u64 = 1;
pub(super) const OTHER: u64 = 2;

pub(super) fn id(node: u64) -> NodeId {
    NodeId::new(node).expect("not zero")
}

pub(super) fn proxy() -> Proxy {
    let range = Subnet::parse("198.19.0.0/16").expect("a range");
    let mut proxy = Proxy::new(id(OWN), "c1".to_owned(), range);
    for node in [OWN, OTHER] {
        proxy.apply(DirectoryChange::Agent(Arc::new(AgentAddress {
            agent_id: format!("S{node}").into(),
            hostname: format!("node-{node}"),
            address: Some(format!("10.0.0.{node}").parse().expect("an address")),
            port: Some(5051),
            node_id: Some(id(node)),
            peer_address: Some(format!("10.0.0.{node}:5052")),
        })));
    }
    proxy.take_effects();
    proxy
}

pub(super) fn service(name: &str) -> ProjectService {
    ProjectService { project: "shop".to_owned(), service: name.to_owned() }
}

pub(super) fn key(task: &str) -> TaskKey {
    ("f".into(), task.into())
}

/// A container of a service on a node.
pub(super) fn container(task: &str, name: &str, node: u64) -> Endpoint {
    Endpoint {
        task_id: task.into(),
        framework_id: "f".into(),
        framework: "marathon".to_owned(),
        name: name.to_owned(),
        has_discovery_name: true,
        agent_id: format!("S{node}").into(),
        addresses: vec![IpAddr::from([172, 18, 0, 2])],
        ports: Vec::new(),
        service: Some(service(name)),
        network_names: BTreeMap::new(),
        is_in_bridge: true,
        is_stopping: false,
        replica: None,
        ingress: Default::default(),
        is_ready: true,
    }
}

/// A process with a host port that has a virtual address.
fn process(task: &str, node: u64, vip: &str) -> Endpoint {
    let port = EndpointPort {
        number: 31_000,
        is_host_port: true,
        container_port: None,
        name: None,
        protocol: Some("tcp".to_owned()),
        vips: vec![vip.to_owned()],
        published_at: None,
    };
    Endpoint { addresses: Vec::new(), ports: vec![port], service: None, ..container(task, "web", node) }
}

pub(super) fn put(proxy: &mut Proxy, task: Endpoint) {
    proxy.apply(DirectoryChange::Task(Arc::new(task)));
}

fn network() -> EngineNetwork {
    let subnet = Subnet::parse("172.18.0.0/16").expect("a range");
    EngineNetwork { bridge: "br-shop".to_owned(), subnet, taken: BTreeSet::new() }
}

/// Lets a container know the address of a service.
fn join(proxy: &mut Proxy, name: &str, known: Option<Ipv4Addr>) -> Ipv4Addr {
    proxy.join(&network(), BTreeMap::from([(service(name), known)]))[&service(name)]
}

fn at(address: Ipv4Addr) -> ServiceAddress {
    ServiceAddress { bridge: Some("br-shop".to_owned()), address }
}

pub(super) fn listens(task: &str, ports: &[Port]) -> ListeningPorts {
    BTreeMap::from([(key(task), ports.iter().copied().collect())])
}

#[test]
fn a_service_on_another_node_has_an_address_with_the_ports_of_its_containers() {
    let mut proxy = proxy();
    assert!(proxy.has_other_nodes());
    put(&mut proxy, container("db.1", "db", OTHER));
    proxy.take_effects();
    let address = join(&mut proxy, "db", None);
    assert!(network().subnet.contains(address) && address.octets()[2] >= 240, "{address} is one of the last");
    let other = NodeAddress { id: id(OTHER), address: "10.0.0.2:5052".to_owned() };
    let followed = Effect::Follow(BTreeSet::from([other.clone()]));
    assert_eq!(proxy.take_effects(), [Effect::AddAddress(at(address)), followed]);

    proxy.set_ports(id(OTHER), listens("db.1", &[Port::tcp(5432)]));
    let db = (Destination::Project(service("db")), Port::tcp(5432));
    assert_eq!(proxy.take_effects(), [Effect::Listen(at(address), db.clone())]);
    let port = TaskPort { task: key("db.1"), number: 5432, is_host_port: false };
    let chosen = proxy.choose(&db, &mut Rng::new(1));
    assert_eq!(chosen[0].route, Route::Away(other, port));

    // The service moves to this node, where its address leads to the container.
    put(&mut proxy, Endpoint { is_ready: false, is_stopping: true, ..container("db.1", "db", OTHER) });
    assert_eq!(proxy.take_effects(), [Effect::Close(at(address), Port::tcp(5432))]);
    put(&mut proxy, container("db.2", "db", OWN));
    proxy.set_ports(id(OWN), listens("db.2", &[Port::tcp(5432)]));
    proxy.apply(DirectoryChange::TaskEnded("f".into(), "db.1".into()));
    let effects = proxy.take_effects();
    assert!(effects.contains(&Effect::Listen(at(address), db.clone())), "{effects:?}");
    assert!(effects.contains(&Effect::EndConnections(key("db.1"))), "{effects:?}");
    let chosen = proxy.choose(&db, &mut Rng::new(1));
    let container = SocketAddr::from(([172, 18, 0, 2], 5432));
    assert_eq!((chosen.len(), &chosen[0].route), (1, &Route::Here(vec![container])));
}

#[test]
fn an_address_stays_as_long_as_a_container_knows_it() {
    let mut proxy = proxy();
    let (first, second) = (join(&mut proxy, "db", None), join(&mut proxy, "db", None));
    assert_eq!(first, second);
    proxy.take_effects();
    proxy.leave("br-shop", first);
    assert_eq!(proxy.take_effects(), [], "the second container knows it");
    proxy.leave("br-shop", first);
    let left = [Effect::RemoveAddress(at(first)), Effect::LeaveNetwork("br-shop".to_owned())];
    assert_eq!(proxy.take_effects(), left);
    // After a restart of the node, containers have addresses that it would not choose now.
    let known = Ipv4Addr::new(172, 18, 250, 9);
    assert_eq!(join(&mut proxy, "db", Some(known)), known);
    assert_eq!(join(&mut proxy, "db", None), known);
    let taken = proxy.join(&network(), BTreeMap::from([(service("web"), Some(known))]));
    assert!(taken.is_empty(), "it leads to another service");
    let gateway = Ipv4Addr::new(172, 18, 0, 1);
    let found = proxy.join(&network(), BTreeMap::from([(service("web"), Some(gateway))]));
    assert!(found.is_empty(), "no service can have this address");
}

#[test]
fn the_former_address_of_an_instance_is_held_only_for_the_containers_that_know_it() {
    let mut proxy = proxy();
    let former = Ipv4Addr::new(172, 18, 70, 1);
    let in_use = EngineNetwork { taken: BTreeSet::from([former]), ..network() };
    assert!(proxy.join(&in_use, BTreeMap::from([(service("web"), Some(former))])).is_empty());
    assert_eq!(join(&mut proxy, "web", Some(former)), former);
    assert_ne!(join(&mut proxy, "web", None), former);
}

#[test]
fn addresses_in_use_are_avoided() {
    let mut proxy = proxy();
    let first = join(&mut proxy, "db", None);
    proxy.leave("br-shop", first);
    let crowded = EngineNetwork { taken: BTreeSet::from([first]), ..network() };
    let found = proxy.join(&crowded, BTreeMap::from([(service("db"), None)]));
    assert_ne!(found[&service("db")], first);
    let subnet = Subnet::parse("10.9.0.0/29").expect("a range");
    let tiny = EngineNetwork { bridge: "br-tiny".to_owned(), subnet, taken: BTreeSet::new() };
    assert!(proxy.join(&tiny, BTreeMap::from([(service("db"), None)])).is_empty());
}

#[test]
fn a_virtual_address_is_the_same_on_all_nodes_and_has_a_name() {
    let mut proxy = proxy();
    put(&mut proxy, process("web.1", OTHER, "/web:80"));
    let effects = proxy.take_effects();
    let [Effect::AddAddress(at), Effect::Listen(_, port), Effect::Announce(published)] = &*effects else {
        panic!("{effects:?}")
    };
    assert_eq!(port.1, Port::tcp(80));
    let DirectoryChange::Task(published) = published else { panic!("{published:?}") };
    assert_eq!((published.name.as_str(), published.framework.as_str()), ("web", "marathon"));
    assert_eq!(published.addresses, [IpAddr::V4(at.address)]);
    let mut same = self::proxy();
    put(&mut same, process("web.1", OTHER, "/web:80"));
    assert_eq!(same.take_effects(), effects);

    put(&mut proxy, process("web.2", OWN, "/web:80"));
    let chosen = proxy.choose(port, &mut Rng::new(1));
    let own = ["10.0.0.1:31000", "127.0.0.1:31000"].map(|address| address.parse().expect("an address"));
    assert!(
        chosen.len() == 2 && chosen.iter().any(|one| one.route == Route::Here(own.to_vec())),
        "{chosen:?}"
    );
    for task in ["web.1", "web.2"] {
        proxy.apply(DirectoryChange::TaskEnded("f".into(), task.into()));
    }
    let effects = proxy.take_effects();
    let ended = Effect::Announce(DirectoryChange::TaskEnded("marathon".into(), "web".into()));
    assert!(effects.contains(&ended) && effects.contains(&Effect::RemoveAddress(at.clone())), "{effects:?}");
    for wrong in ["web:80", "/web", "/:80", "/web:0", "10.0.0.1", "8.8.8.8:80"] {
        put(&mut proxy, process("web.3", OWN, wrong));
        assert_eq!(proxy.take_effects(), [], "{wrong}");
    }
}

#[test]
fn other_nodes_reach_only_ports_of_tasks() {
    let mut proxy = proxy();
    put(&mut proxy, container("db.1", "db", OWN));
    put(&mut proxy, process("web.1", OWN, "/web:80"));
    put(&mut proxy, container("db.2", "db", OTHER));
    let find = |node, task: &str, number, is_host_port| {
        proxy.find(id(node), &TaskPort { task: key(task), number, is_host_port }, Protocol::Tcp)
    };
    assert_eq!(find(OTHER, "db.1", 5432, false), Ok(vec![SocketAddr::from(([172, 18, 0, 2], 5432))]));
    assert_eq!(find(OTHER, "web.1", 31_000, true).map(|found| found.len()), Ok(2));
    assert_eq!(find(OTHER, "web.1", 22, true), Err(Refusal::NoSuchPort));
    assert_eq!(find(OTHER, "web.1", 22, false), Err(Refusal::NoSuchPort));
    assert_eq!(find(OTHER, "db.2", 5432, false), Err(Refusal::NotHere));
    assert_eq!(find(3, "db.1", 5432, false), Err(Refusal::UnknownNode));
}

#[test]
fn health_checks_reach_the_tasks_of_all_nodes_that_have_an_address() {
    let mut proxy = proxy();
    let master =
        |node| MasterAddress { address: None, port: 5050, is_leader: node == OWN, node_id: Some(id(node)) };
    proxy.apply(DirectoryChange::Masters(Arc::new([master(OWN), master(3)])));
    put(&mut proxy, process("web.1", OWN, "/web:80"));
    put(&mut proxy, process("web.2", OTHER, "/web:80"));
    let port = |task: &str, number| TaskPort { task: key(task), number, is_host_port: true };
    let other = NodeAddress { id: id(OTHER), address: "10.0.0.2:5052".to_owned() };
    assert_eq!(proxy.route(&port("web.2", 31_000)), Some(Route::Away(other, port("web.2", 31_000))));
    // The definition of an app need not list the port of a health check.
    let own = ["10.0.0.1:8080", "127.0.0.1:8080"].map(|address| address.parse().expect("an address"));
    assert_eq!(proxy.route(&port("web.1", 8080)), Some(Route::Here(own.to_vec())));
    let find = |node, protocol| proxy.find(id(node), &port("web.1", 8080), protocol);
    assert_eq!(find(3, Protocol::Tcp), Ok(own.to_vec()));
    assert_eq!(find(3, Protocol::Udp), Err(Refusal::NoSuchPort), "no check uses UDP");
    assert_eq!(find(OTHER, Protocol::Tcp), Err(Refusal::NoSuchPort), "it has no master");
    // An agent of Apache Mesos has no node, and an old node no address.
    assert_eq!(proxy.route(&port("unknown", 31_000)), None);
    proxy.apply(DirectoryChange::AgentEnded("S2".into()));
    assert_eq!(proxy.route(&port("web.2", 31_000)), None);
}

#[test]
fn ports_in_the_definition_count_until_the_node_has_looked() {
    let mut proxy = proxy();
    let address = join(&mut proxy, "web", None);
    let port = EndpointPort { container_port: Some(8000), ..process("x", OWN, "").ports.remove(0) };
    put(&mut proxy, Endpoint { ports: vec![port], ..container("web.1", "web", OTHER) });
    let web = |number| (Destination::Project(service("web")), Port::tcp(number));
    let effects = proxy.take_effects();
    assert!(effects.contains(&Effect::Listen(at(address), web(8000))), "{effects:?}");
    // The program in the container listens on another port.
    proxy.set_ports(id(OTHER), listens("web.1", &[Port::tcp(80)]));
    let mut changes = proxy.take_effects();
    changes.retain(|effect| !matches!(effect, Effect::Follow(_)));
    assert_eq!(changes, [Effect::Listen(at(address), web(80)), Effect::Close(at(address), Port::tcp(8000))]);
}

/// The address of each machine at which the tests publish a port.
const PUBLISHED_AT: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
pub(super) const PUBLISHED: Port = Port::tcp(18_000);

/// A container of a service whose project publishes a port.
pub(super) fn publisher(task: &str, name: &str, node: u64) -> Endpoint {
    let port = EndpointPort {
        number: PUBLISHED.number.into(),
        container_port: Some(8000),
        vips: Vec::new(),
        published_at: Some(PUBLISHED_AT),
        ..process("x", node, "").ports.remove(0)
    };
    Endpoint { ports: vec![port], ..container(task, name, node) }
}

pub(super) fn published(name: &str, port: Port) -> ServicePort {
    (Destination::Published(service(name), PUBLISHED_AT), port)
}

pub(super) fn publishes(name: &str) -> Effect {
    Effect::Publish(PUBLISHED_AT, published(name, PUBLISHED))
}

#[test]
fn a_published_port_leads_to_an_instance_on_another_machine() {
    let mut proxy = proxy();
    put(&mut proxy, Endpoint { is_ready: false, ..publisher("web.1", "web", OTHER) });
    assert_eq!(proxy.take_effects(), [publishes("web")]);
    put(&mut proxy, publisher("web.1", "web", OTHER));
    assert_eq!(proxy.take_effects(), []);
    let other = NodeAddress { id: id(OTHER), address: "10.0.0.2:5052".to_owned() };
    let port = TaskPort { task: key("web.1"), number: 8000, is_host_port: false };
    let published = published("web", PUBLISHED);
    let chosen = proxy.choose(&published, &mut Rng::new(1));
    assert_eq!(chosen[0].route, Route::Away(other, port));

    // The master has given up the other machine.
    proxy.apply(DirectoryChange::TaskEnded("f".into(), "web.1".into()));
    proxy.apply(DirectoryChange::AgentEnded(format!("S{OTHER}").into()));
    assert!(proxy.choose(&published, &mut Rng::new(1)).is_empty());
    let effects = proxy.take_effects();
    let (ended, withdrawn) =
        (Effect::EndConnections(key("web.1")), Effect::Withdraw(PUBLISHED_AT, PUBLISHED));
    assert_eq!(effects, [ended, withdrawn, Effect::FollowHeartbeats(BTreeSet::new())]);
}

#[test]
fn udp_ports_lead_to_services_as_tcp_ports_do() {
    let mut proxy = proxy();
    let address = join(&mut proxy, "dns", None);
    proxy.take_effects();
    let mut dns = publisher("dns.1", "dns", OTHER);
    let port = dns.ports.first_mut().expect("a port");
    // Some frameworks write capital letters.
    (port.protocol, port.vips) = (Some("UDP".to_owned()), vec!["10.1.2.3:53".to_owned()]);
    put(&mut proxy, dns);
    let udp = Port::udp(PUBLISHED.number);
    let own = (Destination::Project(service("dns")), Port::udp(8000));
    let named = (Destination::At([10, 1, 2, 3].into()), Port::udp(53));
    let effects = proxy.take_effects();
    for (effect, port) in [
        (Effect::Publish(PUBLISHED_AT, published("dns", udp)), published("dns", udp)),
        (Effect::Listen(at(address), own.clone()), own.clone()),
        (
            Effect::Listen(ServiceAddress { bridge: None, address: [10, 1, 2, 3].into() }, named.clone()),
            named,
        ),
    ] {
        assert!(effects.contains(&effect), "{effects:?}");
        let chosen = proxy.choose(&port, &mut Rng::new(1));
        assert!(matches!(&chosen[0].route, Route::Away(_, port) if port.number == 8000), "{chosen:?}");
        assert!(proxy.leads_to(&port, &key("dns.1")));
        let same_number = (port.0, Port::tcp(port.1.number));
        assert!(proxy.choose(&same_number, &mut Rng::new(1)).is_empty(), "it is another port");
    }
    // The node of the container has looked, and cannot find every UDP port.
    proxy.set_ports(id(OTHER), listens("dns.1", &[Port::tcp(8000)]));
    assert!(proxy.leads_to(&own, &key("dns.1")));
    proxy.apply(DirectoryChange::TaskEnded("f".into(), "dns.1".into()));
    assert!(!proxy.leads_to(&own, &key("dns.1")));
    let effects = proxy.take_effects();
    assert!(effects.contains(&Effect::Withdraw(PUBLISHED_AT, udp)), "{effects:?}");
}

#[test]
fn a_published_port_is_free_for_tasks_of_this_machine() {
    let mut proxy = proxy();
    put(&mut proxy, publisher("web.1", "web", OTHER));
    assert_eq!(proxy.take_effects(), [publishes("web")]);
    let own = proxy.reserve_ports(vec![(17_000, 17_000), (17_999, 18_001)]);
    assert_eq!(proxy.take_effects(), [Effect::Withdraw(PUBLISHED_AT, PUBLISHED)]);
    // A new version starts before the old one ends.
    let next = proxy.reserve_ports(vec![(18_000, 18_000)]);
    proxy.release_ports(own);
    assert_eq!(proxy.take_effects(), []);
    let elsewhere = proxy.reserve_ports(vec![(18_001, 18_001)]);
    proxy.release_ports(next);
    assert_eq!(proxy.take_effects(), [publishes("web")]);
    proxy.release_ports(elsewhere);
    assert_eq!(proxy.take_effects(), []);
}

#[test]
fn a_published_port_stays_with_its_service() {
    let mut proxy = proxy();
    put(&mut proxy, publisher("web.1", "web", OTHER));
    proxy.take_effects();
    put(&mut proxy, publisher("api.1", "api", OTHER));
    assert_eq!(proxy.take_effects(), [], "another service has the port");
    proxy.apply(DirectoryChange::TaskEnded("f".into(), "web.1".into()));
    let effects = proxy.take_effects();
    let changes =
        [Effect::EndConnections(key("web.1")), Effect::Withdraw(PUBLISHED_AT, PUBLISHED), publishes("api")];
    assert_eq!(effects, changes);
}

/// An agent of the other node that has this address.
fn agent_at(address: [u8; 4]) -> DirectoryChange {
    DirectoryChange::Agent(Arc::new(AgentAddress {
        agent_id: format!("S{OTHER}").into(),
        hostname: "node-2".to_owned(),
        address: Some(address.into()),
        port: None,
        node_id: Some(id(OTHER)),
        peer_address: Some("10.0.0.2:5052".to_owned()),
    }))
}

#[test]
fn nodes_on_one_machine_leave_published_ports_to_the_engine() {
    let mut proxy = proxy();
    put(&mut proxy, publisher("web.1", "web", OTHER));
    assert_eq!(proxy.take_effects(), [publishes("web")]);
    proxy.apply(agent_at([10, 0, 0, 1]));
    assert_eq!(proxy.take_effects(), [Effect::Withdraw(PUBLISHED_AT, PUBLISHED)]);
    proxy.apply(agent_at([10, 0, 0, 2]));
    assert_eq!(proxy.take_effects(), [publishes("web")]);
}

#[test]
fn running_containers_learn_the_names_of_later_services() {
    let mut proxy = proxy();
    let names = |name: &str| NetworkNames::from([("shop_default".to_owned(), [name.to_owned()].into())]);
    put(&mut proxy, Endpoint { network_names: names("db"), ..container("db.1", "db", OWN) });
    let told = |names: &[(ProjectService, NetworkNames)]| {
        Effect::TellNames(Arc::new(names.iter().cloned().collect()))
    };
    let db = (service("db"), names("db"));
    assert_eq!(proxy.take_effects(), [told(std::slice::from_ref(&db))]);
    put(&mut proxy, Endpoint { network_names: names("db"), ..container("db.2", "db", OTHER) });
    assert_eq!(proxy.take_effects(), [], "they are the same");
    put(&mut proxy, Endpoint { network_names: names("web"), ..container("web.1", "web", OTHER) });
    assert_eq!(proxy.take_effects(), [told(&[db.clone(), (service("web"), names("web"))])]);
    proxy.apply(DirectoryChange::TaskEnded("f".into(), "web.1".into()));
    assert!(proxy.take_effects().contains(&told(std::slice::from_ref(&db))), "its last task has ended");
    // On the only node, the names of the engine lead to all containers.
    proxy.apply(DirectoryChange::AgentEnded(format!("S{OTHER}").into()));
    assert_eq!(proxy.take_effects(), [Effect::FollowHeartbeats(BTreeSet::new()), told(&[])]);
}

#[test]
fn a_definition_can_name_its_virtual_address() {
    let mut proxy = proxy();
    // The only node of a cluster has no id in the directory.
    proxy.apply(DirectoryChange::Agent(Arc::new(AgentAddress {
        agent_id: "S9".into(),
        hostname: "localhost".to_owned(),
        address: Some(Ipv4Addr::LOCALHOST.into()),
        port: None,
        node_id: None,
        peer_address: None,
    })));
    put(&mut proxy, process("web.1", 9, "10.1.2.3:80"));
    let address = Ipv4Addr::new(10, 1, 2, 3);
    let at = ServiceAddress { bridge: None, address };
    let web = (Destination::At(address), Port::tcp(80));
    let listening = [Effect::AddAddress(at.clone()), Effect::Listen(at.clone(), web.clone())];
    assert_eq!(proxy.take_effects(), listening);
    let chosen = proxy.choose(&web, &mut Rng::new(1));
    assert!(
        matches!(&chosen[0].route, Route::Here(addresses) if addresses[0].port() == 31_000),
        "{chosen:?}"
    );
    proxy.apply(DirectoryChange::TaskEnded("f".into(), "web.1".into()));
    let effects = proxy.take_effects();
    assert!(effects.contains(&Effect::RemoveAddress(at)), "{effects:?}");
}

#[test]
fn a_container_is_tried_over_ipv4_and_then_over_ipv6() {
    let mut proxy = proxy();
    let addresses: [IpAddr; 3] = ["fd00::2", "172.18.0.2", "172.19.0.2"].map(|text| text.parse().unwrap());
    put(&mut proxy, Endpoint { addresses: addresses.to_vec(), ..container("web.1", "web", 1) });
    join(&mut proxy, "web", None);
    proxy.set_ports(id(OWN), listens("web.1", &[Port::tcp(80)]));
    let chosen = proxy.choose(&(Destination::Project(service("web")), Port::tcp(80)), &mut Rng::new(1));
    let expected = [addresses[1], addresses[0]].map(|address| SocketAddr::new(address, 80));
    assert!(matches!(&chosen[0].route, Route::Here(found) if *found == expected), "{chosen:?}");
}

#[test]
fn addresses_of_nodes_are_known() {
    let proxy = proxy();
    assert!(proxy.is_address_of_node([10, 0, 0, 2].into()));
    assert!(!proxy.is_address_of_node([10, 0, 0, 3].into()));
}
