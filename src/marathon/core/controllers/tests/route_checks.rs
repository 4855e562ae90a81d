//! Tests of updates whose new instances must listen on their routes' ports.

use mesita_api::projects::{Apply, Goal, ProjectChange, Verdict};
use mesita_api::v1::{self, TaskState};

use super::releases::service;
use crate::core::departures_tests::Nodes;
use crate::core::script_tests::seconds;
use crate::core::{Effect, Input, ProbeError};

const NONE: [&str; 0] = [];

impl Nodes {
    /// Deploys web with a route to each of these ports, and lets its instance run with this address.
    fn deploy_routed(&mut self, ports: &[u16], address: Option<&str>) -> u64 {
        let mut web = service("web", 1, "");
        web.app["cmd"] = format!("serve {ports:?}").into();
        for (index, port) in ports.iter().enumerate() {
            web.app["labels"][format!("HAPROXY_{index}_VHOST")] = format!("{index}.shop.test").into();
            web.app["labels"][format!("HAPROXY_{index}_BACKEND_PORT")] = port.to_string().into();
        }
        let apply = Apply { services: vec![web], goal: Goal::Settled, ..Apply::default() };
        let release = self.script.release(&ProjectChange::Apply(apply)).release;
        let ip = v1::network_info::IpAddress { ip_address: address.map(str::to_owned), ..Default::default() };
        let network = v1::NetworkInfo { ip_addresses: vec![ip], ..Default::default() };
        let container = v1::ContainerStatus { network_infos: vec![network], ..Default::default() };
        for task in self.launch() {
            self.script.update_with(&task, TaskState::TaskRunning, |status| {
                status.container_status = Some(container.clone());
            });
        }
        self.script.commit();
        release
    }

    /// Answers the attempts to connect for some seconds. Returns their addresses.
    fn listen_at(&mut self, open: &[u16]) -> Vec<String> {
        let mut asked = Vec::new();
        for _ in 0..5 {
            let is_check = |effect: &mut Effect| matches!(effect, Effect::CheckRoute { .. });
            for effect in Vec::from_iter(self.script.effects.extract_if(.., is_check)) {
                let Effect::CheckRoute { task_id, address, port, .. } = effect else { continue };
                let refused = ProbeError::Connect { address: address.clone(), error: "refused".to_owned() };
                let result = if open.contains(&port.number) { Ok(()) } else { Err(refused) };
                self.script.handle(Input::RouteChecked { task_id, result });
                asked.push(address);
            }
            self.script.run_for(seconds(1));
        }
        asked
    }
}

fn serving(ports: &[u16]) -> Nodes {
    let mut nodes = Nodes::running(&[]);
    let release = nodes.deploy_routed(ports, Some("10.0.0.1"));
    assert_eq!(nodes.listen_at(&[]), NONE, "a first release replaces nothing");
    assert_eq!(nodes.script.verdict(release), Some(Verdict::Succeeded));
    nodes
}

#[test]
fn a_service_on_the_host_network_is_checked_at_a_port_of_its_host() {
    let mut nodes = serving(&[80]);
    nodes.deploy_routed(&[81], Some("10.0.0.2"));
    let is_on_host = |effect: &Effect| matches!(effect, Effect::CheckRoute { port, .. } if port.is_host_port);
    assert!(nodes.script.effects.iter().any(is_on_host), "{:?}", nodes.script.effects);
}

#[test]
fn an_old_instance_stays_until_its_successor_listens_at_all_routed_ports() {
    let mut nodes = serving(&[80]);
    let release = nodes.deploy_routed(&[81, 82], Some("10.0.0.2"));
    assert!(nodes.listen_at(&[82]).contains(&"10.0.0.2:81".to_owned()));
    assert_eq!(nodes.end_killed(), NONE);
    assert_eq!(nodes.script.verdict(release), None);
    let reasons = nodes.script.core.reasons("/shop/web", nodes.script.now.mono).join("; ");
    assert!(reasons.contains("is not accepting connections on port 81"), "{reasons}");

    assert_eq!(nodes.listen_at(&[81]), ["10.0.0.2:81"], "each port must accept one connection");
    assert_eq!(nodes.end_killed().len(), 1);
    assert_eq!(nodes.script.verdict(release), Some(Verdict::Succeeded));
}

#[test]
fn a_corrected_release_ends_the_instance_with_the_closed_port_first() {
    let mut nodes = serving(&[80]);
    let served = nodes.script.tasks();
    nodes.deploy_routed(&[81], Some("10.0.0.2"));
    nodes.listen_at(&[]);
    nodes.deploy_routed(&[82], Some("10.0.0.3"));
    assert_eq!(nodes.end_killed().len(), 1);
    assert!(nodes.script.tasks().contains(&served[0]));
}

#[test]
fn nothing_waits_for_a_first_route() {
    let mut nodes = serving(&[]);
    nodes.deploy_routed(&[81], Some("10.0.0.2"));
    assert_eq!(nodes.listen_at(&[]), NONE);
    assert_eq!(nodes.end_killed().len(), 1);
}

#[test]
fn a_container_without_an_address_must_listen_at_the_port_of_its_host() {
    let mut nodes = serving(&[80]);
    let release = nodes.deploy_routed(&[81], None);
    let asked = nodes.listen_at(&[]);
    assert!(["a:81", "b:81", "c:81"].contains(&asked[0].as_str()), "{asked:?}");
    assert_eq!(nodes.end_killed(), NONE);
    nodes.listen_at(&[81]);
    assert_eq!(nodes.end_killed().len(), 1);
    assert_eq!(nodes.script.verdict(release), Some(Verdict::Succeeded));
}

#[test]
fn the_release_waits_for_the_port_after_the_old_instance_is_gone_and_under_a_new_leader() {
    let mut nodes = serving(&[80]);
    let old = nodes.script.tasks().remove(0);
    let release = nodes.deploy_routed(&[81], None);
    let new = nodes.script.tasks().into_iter().find(|task| *task != old).expect("a new task");
    nodes.script.exit(&old, 1);
    nodes.script.commit();
    assert_eq!(nodes.script.verdict(release), None);
    nodes.script.new_term();
    nodes.tell_agents();
    nodes.script.subscribe();
    nodes.script.update_with(&new, TaskState::TaskRunning, |_| {});
    nodes.script.commit();
    assert_ne!(nodes.listen_at(&[]), NONE);
    assert_eq!(nodes.script.verdict(release), None);
    nodes.listen_at(&[81]);
    nodes.script.commit();
    assert_eq!(nodes.script.verdict(release), Some(Verdict::Succeeded));
}
