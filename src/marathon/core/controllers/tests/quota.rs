//! Tests of releases in a project that has used up its quota. The master makes no offers to such a project.

use mesita_api::projects::{ServiceDefinition, Verdict};
use mesita_api::quota::Quota;
use mesita_api::v1::TaskState;
use mesita_api::v1::scheduler::call;
use mesita_base::id::Role;
use mesita_registry::core::{Change, Command, Sharing, SharingChange, State};
use serde_json::json;

use super::conflicts::{cluster, deploy, deploy_only, with};
use crate::core::script_tests::{Script, seconds};
use crate::core::{AgentAvailability, Effect};

const WEB: &str = "/shop/web";

fn two_of(name: &str, things: &[&str]) -> ServiceDefinition {
    let mut service = with(name, &[&["mem 400", "host shop.test"], things].concat());
    service.app["instances"] = json!(2);
    service
}

/// A cluster in which `web` runs on the nodes `a` and `b`, and may use this much memory.
fn with_limit(hosts: &[&str], mem: i64) -> Script {
    let mut script = cluster(hosts, &[]);
    script.core.set_hold_records(true);
    script.release(&deploy(&[two_of("web", &[])]));
    script.subscribe();
    start_on(&mut script, &["a", "b"]);
    script.run_for(seconds(2));
    assert_eq!(hosts_of(&script), "ab");
    set_limit(&mut script, mem);
    script
}

fn set_limit(script: &mut Script, mem: i64) {
    let quota = Quota { limits: [("mem".to_owned(), mem * 1_000)].into(), ..Quota::default() };
    let set = Sharing { quotas: [(Role::new("shop"), quota)].into(), ..Sharing::default() };
    let change = Change::Sharing(SharingChange { set, ..SharingChange::default() });
    let mut registry = State::default();
    registry.apply(Command { time: script.now.wall, change });
    script.core.refresh_agents(&State::default(), &registry);
    script.settle();
}

fn start_on(script: &mut Script, hosts: &[&str]) {
    for host in hosts {
        script.offer_of(host, "cpus:8;mem:400;ports:[31000-31999]", &[]);
        script.commit();
    }
    script.take_launches().iter().for_each(|task| script.update(task, TaskState::TaskRunning));
    script.commit();
}

fn hosts_of(script: &Script) -> String {
    let mut hosts = Vec::from_iter(script.state.instances().values().map(|instance| instance.host.as_str()));
    hosts.sort_unstable();
    hosts.concat()
}

fn drain(script: &mut Script, host: &str) {
    let id = format!("agent-{host}");
    let mut agent = script.core.nodes.get(&id).expect("an agent").clone();
    agent.availability = AgentAvailability::MovesServices(script.now.wall.after(seconds(3_600)));
    script.core.set_agents([(id, Some(agent))].into_iter());
    script.settle();
}

/// Runs for three minutes, and offers `hosts` whenever there is quota. Returns the fewest instances that ran.
fn run_with_offers(script: &mut Script, hosts: &[&str]) -> usize {
    let mut fewest = usize::MAX;
    for _ in 0..180 {
        script.run_for(seconds(1));
        script.commit();
        script.take_kills().iter().for_each(|task| script.update(task, TaskState::TaskKilled));
        script.commit();
        fewest = fewest.min(script.tasks_of(WEB).len());
        if !script.core.lacks_quota(&[script.core.app(WEB).expect("an app")]) {
            start_on(script, hosts);
        }
    }
    fewest
}

#[test]
fn an_update_without_spare_quota_replaces_instances_that_must_leave_their_nodes() {
    for (drained, others, hosts) in [(&["a"][..], &["c", "b"][..], "bc"), (&["a", "b"], &["c"], "cc")] {
        let mut script = with_limit(&["a", "b", "c"], 800);
        drained.iter().for_each(|host| drain(&mut script, host));
        let release = script.release(&deploy(&[two_of("web", &["cmd v2"])])).release;
        assert_eq!(run_with_offers(&mut script, others), 1, "{drained:?}");
        assert_eq!(script.verdict(release), Some(Verdict::Succeeded), "{drained:?}");
        assert_eq!(hosts_of(&script), hosts);
    }
}

#[test]
fn an_update_does_not_stop_a_leaving_instance_if_services_have_filled_the_other_nodes() {
    let mut script = with_limit(&["a", "b", "c"], 800);
    script.put(&[with("big", &["project other", "mem 900"]).app]);
    script.offer_hosts(&[("c", 8)]);
    script.commit();
    assert_eq!(hosts_of(&script), "abc");
    drain(&mut script, "a");
    drain(&mut script, "b");
    script.release(&deploy(&[two_of("web", &["cmd v2"])]));
    assert_eq!(run_with_offers(&mut script, &[]), 2);
}

#[test]
fn an_update_stops_only_one_leaving_instance_if_another_framework_has_filled_the_other_nodes() {
    let mut script = with_limit(&["a", "b", "c"], 800);
    drain(&mut script, "a");
    drain(&mut script, "b");
    script.release(&deploy(&[two_of("web", &["cmd v2"])]));
    assert_eq!(run_with_offers(&mut script, &[]), 1);
}

#[test]
fn a_rename_stops_the_old_service_first_unless_the_quota_has_room_for_all_new_instances() {
    for (mem, stops_first) in [(400, false), (800, true), (1_200, true), (1_600, false)] {
        let mut script = with_limit(&["a", "b", "c"], mem);
        let warnings = script.release(&deploy_only(&[two_of("front", &[])])).warnings.concat();
        assert_eq!(warnings.contains("the quota is too low for both"), stops_first, "{mem}: {warnings}");
        script.commit();
        assert_eq!(script.take_kills().len(), if stops_first { 2 } else { 0 }, "{mem}");
    }
}

#[test]
fn an_update_replaces_its_instances_even_if_the_limit_is_below_their_usage() {
    let mut script = with_limit(&["a", "b"], 400);
    let old = script.tasks_of(WEB);
    script.release(&deploy(&[two_of("web", &["cmd v2"])]));
    for _ in 0..60 {
        script.run_for(seconds(1));
        script.commit();
        script.take_kills().iter().for_each(|task| script.update(task, TaskState::TaskKilled));
        script.commit();
        // The master offers held room regardless of quota.
        if script.tasks_of(WEB).len() < 2 {
            assert!(script.core.quota_failure(WEB).is_none());
            start_on(&mut script, &["a", "b"]);
        }
        assert_eq!(hosts_of(&script), "ab");
    }
    assert!(script.tasks_of(WEB).iter().all(|task| !old.contains(task)));
}

#[test]
fn a_higher_limit_brings_back_the_offers_that_a_service_has_declined() {
    let mut script = with_limit(&["a", "b", "c"], 800);
    script.release(&deploy(&[two_of("web", &[]), with("cache", &["mem 100"])]));
    start_on(&mut script, &["c"]);
    script.run_for(seconds(30));
    assert_eq!(hosts_of(&script), "ab");
    script.effects.clear();
    set_limit(&mut script, 900);
    script.run_for(seconds(6));
    let is_revive =
        |effect: &Effect| matches!(effect, Effect::Call(one) if one.r#type() == call::Type::Revive);
    assert!(script.effects.iter().any(is_revive), "{:?}", script.effects);
}
