//! Tests of updates on a full node: a stopped instance's capacity is held for its app, and apps that must not stop an
//! instance wait.

use mesita_api::v1::TaskState::{TaskFailed, TaskKilled, TaskRunning, TaskUnreachable};
use serde_json::{Value, json};

use super::AgentAvailability;
use super::departures_tests::{Nodes, database, service};
use super::script_tests::{Script, app, seconds};

/// The room of one instance.
const ONE_PLACE: &str = "cpus:1;mem:16;ports:[31000-31999]";
/// What is left on the full node.
const NO_PLACE: &str = "cpus:0.1;mem:1024;ports:[31000-31999]";

/// A service of a project with this `update_config`.
fn web(instances: u32, version: u32, update: &Value) -> Value {
    let more = json!({ "cpus": 1, "backoffSeconds": 0, "env": { "V": version.to_string() } });
    let mut web = service("/shop/web", instances, &json!({ "update": update }), more);
    web["labels"]["mesita/project"] = json!("shop");
    web
}

fn stop_first(version: u32) -> Value {
    web(1, version, &json!({ "order": "stop-first" }))
}

/// An app in the same role that is waiting for the same room. Its ID sorts first.
fn waiting_app() -> Value {
    app("/shop/batch", 1, json!({ "cpus": 1, "labels": { "mesita/project": "shop" } }))
}

fn running(app: &Value) -> (Script, Vec<String>) {
    let (mut script, tasks) = Script::running(std::slice::from_ref(app));
    script.core.set_hold_records(true);
    (script, tasks)
}

fn held_cpus(script: &Script) -> i64 {
    script.state.capacity().iter().map(|hold| hold.amounts["cpus"]).sum()
}

/// Offers resources of the only node, and returns the launched tasks.
fn offer(script: &mut Script, resources: &str) -> Vec<String> {
    script.offer_of("big", resources, &[]);
    script.commit();
    script.take_launches()
}

fn report(script: &mut Script, task: &str, state: mesita_api::v1::TaskState) {
    script.update(task, state);
    script.commit();
}

/// An update has stopped the only instance of `web`, while another app is waiting for room.
fn stopped_for_update() -> Script {
    let (mut script, old) = running(&stop_first(1));
    script.put(&[waiting_app()]);
    script.put(&[stop_first(2)]);
    assert_eq!(script.take_kills(), [""; 0], "its room is not recorded yet");
    script.commit();
    assert_eq!(script.take_kills(), old);
    assert_eq!(held_cpus(&script), 1_000);
    report(&mut script, &old[0], TaskKilled);
    script
}

#[test]
fn the_replacement_gets_the_room_and_then_the_hold_ends() {
    let mut script = stopped_for_update();
    let launched = offer(&mut script, ONE_PLACE);
    assert_eq!(launched, script.tasks_of("/shop/web"));
    assert_eq!((launched.len(), held_cpus(&script)), (1, 1_000));
    report(&mut script, &launched[0], TaskRunning);
    assert_eq!(held_cpus(&script), 0);
    assert_eq!(offer(&mut script, ONE_PLACE), script.tasks_of("/shop/batch"));
    assert_eq!(script.tasks().len(), 2);
}

#[test]
fn the_room_waits_for_a_rollback_even_under_a_new_leader() {
    let mut script = stopped_for_update();
    // This version never fits, so the room stays empty.
    let mut too_large = stop_first(3);
    too_large["cpus"] = json!(64);
    script.put(&[too_large]);
    script.new_term();
    script.core.set_hold_records(true);
    script.subscribe();
    script.run_for(seconds(600));
    assert_eq!(offer(&mut script, ONE_PLACE), [""; 0]);
    let reasons = |id| script.core.reasons(id, script.now.mono).join("; ");
    assert!(reasons("/shop/batch").contains("/shop/web"), "{}", reasons("/shop/batch"));
    assert!(
        reasons("/shop/web").contains("reserved for its replacement or a rollback"),
        "{}",
        reasons("/shop/web")
    );

    script.put(&[stop_first(1)]);
    let launched = offer(&mut script, ONE_PLACE);
    assert_eq!((launched.len(), &launched), (1, &script.tasks_of("/shop/web")));
}

#[test]
fn other_apps_get_what_exceeds_the_hold() {
    let mut script = stopped_for_update();
    assert_eq!(offer(&mut script, "cpus:2;mem:32;ports:[31000-31999]").len(), 2);
}

#[test]
fn a_removed_or_stopped_app_gives_its_room_back() {
    let mut script = stopped_for_update();
    script.remove("/shop/web");
    script.commit();
    assert_eq!(held_cpus(&script), 0);

    let mut script = stopped_for_update();
    script.scale(&web(0, 2, &json!({ "order": "stop-first" })));
    script.commit();
    assert_eq!(held_cpus(&script), 0);
}

#[test]
fn a_broken_release_on_a_full_node_costs_one_instance() {
    let (mut script, _) = running(&web(3, 1, &Value::Null));
    script.put(&[web(3, 2, &Value::Null)]);
    let mut stopped = Vec::new();
    for _ in 0..20 {
        let has_room = script.tasks().len() < 3;
        for task in offer(&mut script, if has_room { ONE_PLACE } else { NO_PLACE }) {
            report(&mut script, &task, TaskFailed);
        }
        script.run_for(seconds(5));
        for task in script.take_kills() {
            report(&mut script, &task, TaskKilled);
            stopped.push(task);
        }
    }
    assert_eq!(stopped.len(), 1, "{stopped:?}");
    assert!(held_cpus(&script) >= 1_000);
}

#[test]
fn without_a_health_check_a_new_instance_counts_only_after_its_minimum_run() {
    for (order, stops_at_start) in [("stop-first", 1), ("start-first", 0)] {
        let update = json!({ "order": order });
        let (mut script, _) = running(&web(3, 1, &update));
        script.core.set_min_run(seconds(2));
        script.put(&[web(3, 2, &update)]);
        script.commit();
        let stopped = script.take_kills();
        assert_eq!(stopped.len(), stops_at_start, "{order}");
        stopped.iter().for_each(|task| report(&mut script, task, TaskKilled));
        let crashing = offer(&mut script, ONE_PLACE).remove(0);
        report(&mut script, &crashing, TaskRunning);
        script.run_for(seconds(1));
        report(&mut script, &crashing, TaskFailed);
        script.run_for(seconds(5));
        assert_eq!(script.take_kills(), [""; 0], "{order}");

        let working = offer(&mut script, ONE_PLACE).remove(0);
        report(&mut script, &working, TaskRunning);
        script.run_for(seconds(2));
        assert_eq!(script.take_kills().len(), 1, "{order}");
    }
}

#[test]
fn an_update_that_also_scales_down_keeps_all_room_until_it_is_ready() {
    let update = json!({ "order": "stop-first" });
    let (mut script, _) = running(&web(3, 1, &update));
    script.put(&[web(1, 2, &update)]);
    script.commit();
    for task in script.take_kills() {
        report(&mut script, &task, TaskKilled);
    }
    assert_eq!((script.tasks().len(), held_cpus(&script)), (0, 3_000));
    let launched = offer(&mut script, ONE_PLACE);
    report(&mut script, &launched[0], TaskRunning);
    assert_eq!(held_cpus(&script), 0);
}

#[test]
fn a_marathon_app_and_a_service_that_starts_first_wait_for_room() {
    let marathon_app =
        |version: u32| app("/shop/web", 2, json!({ "cpus": 1, "env": { "V": version.to_string() } }));
    let starts_first = |version: u32| web(2, version, &json!({ "order": "start-first" }));
    for ([old, new], remedy) in [
        ([1, 2].map(marathon_app), "lower `upgradeStrategy.minimumHealthCapacity`"),
        ([1, 2].map(starts_first), "set `deploy.update_config.order: stop-first`"),
    ] {
        let (mut script, _) = running(&old);
        script.put(&[new]);
        assert_eq!(offer(&mut script, NO_PLACE), [""; 0]);
        script.run_for(seconds(600));
        assert_eq!(script.take_kills(), [""; 0]);
        let reasons = script.core.reasons("/shop/web", script.now.mono).join("; ");
        assert!(reasons.contains("is waiting for room") && reasons.contains(remedy), "{reasons}");
        assert_eq!(offer(&mut script, ONE_PLACE).len(), 1);
    }
}

#[test]
fn masters_of_an_earlier_version_get_no_holds() {
    let (mut script, old) = Script::running(&[stop_first(1)]);
    script.put(&[stop_first(2)]);
    assert_eq!(script.take_kills(), old);
    script.commit();
    assert_eq!(held_cpus(&script), 0);
}

/// Runs a service that needs a whole node.
fn filling_nodes(mut service: Value) -> Nodes {
    service["cpus"] = json!(8);
    service["backoffSeconds"] = json!(0);
    let mut nodes = Nodes::running(&[]);
    nodes.script.core.set_hold_records(true);
    nodes.script.put(&[service]);
    nodes.start_all();
    nodes.script.commit();
    nodes
}

fn held_hosts(nodes: &mut Nodes) -> String {
    nodes.script.commit();
    nodes.script.state.capacity().iter().map(|hold| hold.host.as_str()).collect()
}

fn only_on_a(id: &str) -> Value {
    app(id, 1, json!({ "cpus": 8, "constraints": [["hostname", "IS", "a"]] }))
}

#[test]
fn only_services_that_cannot_change_nodes_hold_room_while_they_run() {
    let mut never_restarted = only_on_a("/db");
    never_restarted["labels"]["mesita/restart"] = json!("no");
    for (service, hosts) in [
        (only_on_a("/db"), "a"),
        (database(&json!({})), "a"),
        (service("/db", 1, &json!({ "global": true }), json!({})), "abc"),
        (app("/db", 2, json!({})), ""),
        (app("/db", 1, json!({ "constraints": [["hostname", "LIKE", "a|b"]] })), ""),
        (never_restarted, ""),
    ] {
        let mut nodes = filling_nodes(service.clone());
        assert_eq!(held_hosts(&mut nodes), hosts, "{service}");
        nodes.script.remove("/db");
        assert_eq!(held_hosts(&mut nodes), "", "{service}");
    }
}

#[test]
fn a_waiting_app_does_not_get_the_room_of_a_database_that_crashes() {
    let mut nodes = filling_nodes(database(&json!({})));
    nodes.script.put(&[only_on_a("/batch")]);
    let crashed = nodes.script.tasks_of("/db");
    nodes.report(&crashed, TaskFailed);
    nodes.start_all();
    assert_eq!([nodes.hosts("/db"), nodes.hosts("/batch")], ["a", ""]);
}

#[test]
fn a_pinned_or_global_service_gets_its_room_back_after_a_drain() {
    for service in [only_on_a("/db"), service("/db", 1, &json!({ "global": true }), json!({}))] {
        let mut nodes = filling_nodes(service);
        let before = nodes.hosts("/db");
        nodes.drain("a");
        assert_eq!(nodes.end_killed(), ["/db on a"]);
        nodes.change("a", |agent| agent.availability = AgentAvailability::Drained);
        nodes.script.put(&[only_on_a("/batch")]);
        assert_eq!(held_hosts(&mut nodes), before);
        nodes.change("a", |agent| agent.availability = AgentAvailability::Active);
        nodes.start_all();
        assert_eq!([nodes.hosts("/db"), nodes.hosts("/batch")], [before.as_str(), ""]);
    }
}

#[test]
fn a_global_service_holds_room_on_an_unreachable_node_until_that_is_removed() {
    let mut nodes = filling_nodes(service("/db", 1, &json!({ "global": true }), json!({})));
    let there = nodes.script.state.instances().values().filter(|instance| instance.host == "c");
    let lost = Vec::from_iter(there.map(|instance| instance.task_id.clone()));
    nodes.change("c", |agent| agent.is_reachable = false);
    nodes.report(&lost, TaskUnreachable);
    assert_eq!(held_hosts(&mut nodes), "abc");
    nodes.remove("c");
    assert_eq!(held_hosts(&mut nodes), "ab");
}

#[test]
fn the_hold_of_a_database_shrinks_with_its_reservation() {
    let mut nodes = filling_nodes(database(&json!({})));
    let mut smaller = database(&json!({}));
    smaller["cpus"] = json!(2);
    nodes.script.put(&[smaller]);
    nodes.script.commit();
    nodes.end_killed();
    nodes.start_all();
    assert_eq!((held_hosts(&mut nodes).as_str(), held_cpus(&nodes.script)), ("a", 2_000));
}

#[test]
fn a_release_can_shrink_one_service_to_grow_another() {
    let sized = |id: &str, cpus: u32| {
        let mut service = stop_first(cpus);
        service["id"] = json!(id);
        service["cpus"] = json!(cpus);
        service
    };
    let (mut script, _) = Script::running(&[sized("/shop/grows", 1), sized("/shop/shrinks", 3)]);
    script.core.set_hold_records(true);
    script.put(&[sized("/shop/grows", 3), sized("/shop/shrinks", 1)]);
    script.commit();
    for task in script.take_kills() {
        report(&mut script, &task, TaskKilled);
    }
    let launched = offer(&mut script, "cpus:4;mem:32;ports:[31000-31999]");
    assert_eq!(launched, script.tasks_of("/shop/shrinks"));
    assert_eq!(script.tasks_of("/shop/grows"), [""; 0], "a rollback may still need the room");
    report(&mut script, &launched[0], TaskRunning);
    assert_eq!(offer(&mut script, "cpus:3;mem:16;ports:[31000-31999]").len(), 1);
}

#[test]
fn a_renamed_database_inherits_the_room_of_its_predecessor() {
    let mut nodes = filling_nodes(database(&json!({})));
    nodes.script.put(&[only_on_a("/batch")]);
    let mut renamed = database(&json!({}));
    renamed["id"] = json!("/store");
    renamed["cpus"] = json!(8);
    nodes.script.remove("/db");
    nodes.script.put(&[renamed]);
    assert_eq!(nodes.end_killed(), ["/db on a"], "it exits before the new hold is committed");
    nodes.start_all();
    assert_eq!([nodes.hosts("/store"), nodes.hosts("/batch")], ["a", ""]);
}

#[test]
fn a_rename_is_rejected_if_the_larger_successor_has_no_room_next_to_its_data() {
    use mesita_api::projects::{Apply, ProjectChange, ServiceDefinition};

    let release = |name: &str, cpus: u32| {
        let mut app = database(&json!({}));
        app["id"] = format!("/shop/{name}").into();
        app["cpus"] = json!(cpus);
        app["labels"] = json!({ "mesita/project": "shop", "mesita/service": name });
        let services = vec![ServiceDefinition { app, ..ServiceDefinition::default() }];
        let remove_all_but = Some([name.to_owned()].into());
        ProjectChange::Apply(Apply { services, remove_all_but, waits_its_turn: true, ..Apply::default() })
    };
    let mut nodes = Nodes::running(&[]);
    nodes.script.release(&release("db", 2));
    nodes.script.subscribe();
    nodes.start_all();
    let usage = mesita_controllers::OtherUsage { milli_cpus: 5_000, milli_mem: 0 };
    nodes.script.core.set_other_tasks([(format!("agent-{}", nodes.hosts("/shop/db")), usage)].into());
    let refusal = nodes.script.try_release(&release("store", 4)).expect_err("rejected").to_string();
    assert!(refusal.contains("db would stop for store") && refusal.contains("enough free CPUs"), "{refusal}");
    nodes.script.try_release(&release("store", 3)).expect("it fits");
}
