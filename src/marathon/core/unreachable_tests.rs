//! Tests of tasks on unreachable agents.

use mesita_api::v1;
use mesita_api::v1::TaskState::{TaskGone, TaskGoneByOperator, TaskRunning, TaskUnreachable};
use mesita_api::v1::scheduler::{Event, call, event};
use serde_json::json;

use super::departures_tests::{Nodes, service};
use super::script_tests::{Script, app, seconds};

fn unreachable(strategy: serde_json::Value) -> (Script, String) {
    let (mut script, tasks) = Script::running(&[app("/a", 1, json!({ "unreachableStrategy": strategy }))]);
    script.update(&tasks[0], TaskUnreachable);
    script.commit();
    (script, tasks[0].clone())
}

#[test]
fn by_default_an_unreachable_task_is_replaced_at_once() {
    let (mut script, lost) = unreachable(json!({ "inactiveAfterSeconds": 0, "expungeAfterSeconds": 0 }));
    script.launch_all();
    assert_eq!(script.take_launches().len(), 1);
    script.update(&lost, TaskRunning);
    assert_eq!(script.take_kills(), [lost], "forgotten, and killed when it shows up again");
}

#[test]
fn a_disabled_strategy_waits_for_ever() {
    let (mut script, lost) = unreachable(json!("disabled"));
    script.run_for(seconds(100_000));
    script.launch_all();
    assert!(script.take_launches().is_empty());
    script.update(&lost, TaskRunning);
    assert_eq!(script.take_kills(), [""; 0]);
    assert_eq!(script.core.counts("/a").running, 1);
}

#[test]
fn inactive_tasks_are_replaced_and_expunged_tasks_forgotten() {
    let strategy = json!({ "inactiveAfterSeconds": 60, "expungeAfterSeconds": 600 });
    let (mut script, lost) = unreachable(strategy.clone());
    script.run_for(seconds(59));
    script.launch_all();
    assert!(script.take_launches().is_empty(), "it may come back");
    script.run_for(seconds(2));
    script.launch_all();
    let launched = script.take_launches();
    assert_eq!(launched.len(), 1, "a replacement");
    assert_eq!(script.state.instances().len(), 2);
    script.update(&launched[0], TaskRunning);
    script.commit();
    // The agent is back, so the app has one instance too many.
    script.update(&lost, TaskRunning);
    assert_eq!(script.take_kills().len(), 1);

    let (mut script, lost) = unreachable(strategy);
    script.run_for(seconds(601));
    script.commit();
    assert!(script.instance(&lost).is_none(), "expunged");
    script.update(&lost, TaskRunning);
    assert_eq!(script.take_kills(), [lost]);
}

/// Reports the failure of an agent or of an executor on it. Returns the tasks about which the framework then asks.
fn asked_after_failure(script: &mut Script, agent_id: &str, executor_id: Option<&str>) -> Vec<String> {
    script.take_calls(call::Type::Reconcile);
    let failure = Some(event::Failure {
        agent_id: Some(v1::AgentId { value: agent_id.to_owned() }),
        executor_id: executor_id.map(|id| v1::ExecutorId { value: id.to_owned() }),
        ..Default::default()
    });
    script.event(Event { r#type: Some(event::Type::Failure.into()), failure, ..Default::default() });
    let calls = script.take_calls(call::Type::Reconcile).into_iter().filter_map(|call| call.reconcile);
    calls.flat_map(|reconcile| reconcile.tasks).map(|task| task.task_id.value).collect()
}

#[test]
fn the_removal_of_an_agent_ends_the_wait_for_a_task_that_the_master_does_not_know() {
    let (mut script, lost) = unreachable(json!("disabled"));
    let agent_id = script.instance(&lost).expect("an instance").agent_id.clone();
    assert_eq!(asked_after_failure(&mut script, &agent_id, Some("executor")), [""; 0]);
    assert_eq!(asked_after_failure(&mut script, &agent_id, None), [lost.as_str()]);
    assert_eq!(asked_after_failure(&mut script, "another", None), [""; 0]);
    script.update(&lost, TaskGoneByOperator);
    script.commit();
    script.launch_all();
    assert_eq!(script.take_launches().len(), 1);
}

/// A service that only the node `a` can run, and its task, after that node has become unreachable.
fn pinned_and_cut_off() -> (Nodes, Vec<String>) {
    let pinned = app("/web", 1, json!({ "constraints": [["hostname", "LIKE", "a|d"]] }));
    let mut nodes = Nodes::running(&[pinned]);
    let tasks = nodes.script.tasks_of("/web");
    nodes.change("a", |agent| agent.is_reachable = false);
    nodes.report(&tasks, TaskUnreachable);
    nodes.script.run_for(seconds(60));
    nodes.script.commit();
    (nodes, tasks)
}

#[test]
fn a_task_that_no_other_node_could_run_survives_an_outage() {
    let (mut nodes, tasks) = pinned_and_cut_off();
    let reasons = nodes.script.core.reasons("/web", nodes.script.now.mono).concat();
    assert!(reasons.contains("it will keep running if that node returns"), "{reasons}");
    nodes.change("a", |agent| agent.is_reachable = true);
    assert_eq!(nodes.launch(), [""; 0], "the node's offer has arrived before the status of its task");
    nodes.report(&tasks, TaskRunning);
    assert_eq!((nodes.start_all(), nodes.script.take_kills()), (Vec::new(), Vec::new()));
    assert_eq!(nodes.script.tasks_of("/web"), tasks);
}

#[test]
fn such_a_task_is_replaced_when_a_suitable_node_joins() {
    let (mut nodes, _) = pinned_and_cut_off();
    nodes.join("d");
    nodes.script.commit();
    nodes.start_all();
    assert_eq!(nodes.hosts("/web"), "d");
}

#[test]
fn such_a_task_is_given_up_when_its_service_is_moved_or_stopped() {
    for (changed, count) in
        [(app("/web", 1, json!({ "constraints": [] })), 1), (app("/web", 0, json!({})), 0)]
    {
        let (mut nodes, lost) = pinned_and_cut_off();
        nodes.script.put(&[changed]);
        nodes.script.commit();
        nodes.start_all();
        let tasks = nodes.script.tasks_of("/web");
        assert!(tasks.len() == count && !tasks.contains(&lost[0]), "{tasks:?}");
    }
}

#[test]
fn such_a_task_starts_again_if_its_node_returns_without_it() {
    let (mut nodes, lost) = pinned_and_cut_off();
    nodes.change("a", |agent| agent.is_reachable = true);
    nodes.launch();
    nodes.script.take_calls(call::Type::Revive);
    nodes.report(&lost, TaskGone);
    nodes.script.run_for(seconds(10));
    assert!(!nodes.script.take_calls(call::Type::Revive).is_empty(), "it has declined the node's offer");
    assert_eq!(nodes.start_all().len(), 1);
    assert_eq!(nodes.hosts("/web"), "a");
}

/// Makes a node unreachable, and returns its tasks.
fn cut_off(nodes: &mut Nodes, host: &str) -> Vec<String> {
    let there = nodes.script.state.instances().values().filter(|instance| instance.host == host);
    let tasks: Vec<String> = there.map(|instance| instance.task_id.clone()).collect();
    nodes.change(host, |agent| agent.is_reachable = false);
    nodes.report(&tasks, TaskUnreachable);
    tasks
}

fn reconnect(nodes: &mut Nodes, host: &str, tasks: &[String]) {
    nodes.change(host, |agent| agent.is_reachable = true);
    nodes.report(tasks, TaskRunning);
}

#[test]
fn a_returning_task_stops_only_if_its_replacement_is_running() {
    let mut nodes = Nodes::running(&[app("/web", 1, json!({}))]);
    let lost = cut_off(&mut nodes, "a");
    let starting = nodes.launch();
    assert_eq!(starting.len(), 1);
    reconnect(&mut nodes, "a", &lost);
    assert_eq!(nodes.end_killed(), ["/web on b"]);

    cut_off(&mut nodes, "a");
    nodes.start_all();
    assert_eq!(nodes.hosts("/web"), "b");
    reconnect(&mut nodes, "a", &lost);
    assert_eq!(nodes.script.take_kills(), lost);
}

#[test]
fn an_app_keeps_no_more_unreachable_tasks_than_it_is_missing() {
    let mut nodes = Nodes::running(&[app("/web", 1, json!({}))]);
    cut_off(&mut nodes, "a");
    nodes.launch();
    cut_off(&mut nodes, "b");
    assert_eq!(nodes.script.tasks_of("/web").len(), 1);
}

#[test]
fn a_global_service_keeps_its_task_through_an_outage_that_blocks_no_update() {
    let global = |version: u32| {
        service("/agent", 1, &json!({ "global": true }), json!({ "env": { "V": version.to_string() } }))
    };
    let mut nodes = Nodes::running(&[global(1)]);
    let before = nodes.script.tasks_of("/agent");
    let lost = cut_off(&mut nodes, "c");
    assert!(nodes.script.core.is_done("/agent"));
    reconnect(&mut nodes, "c", &lost);
    assert_eq!((nodes.start_all(), nodes.script.take_kills()), (Vec::new(), Vec::new()));
    assert_eq!(nodes.script.tasks_of("/agent"), before);

    cut_off(&mut nodes, "c");
    nodes.script.put(&[global(2)]);
    for _ in 0..4 {
        nodes.start_all();
        nodes.end_killed();
    }
    assert_eq!(nodes.hosts("/agent"), "ab");
    assert!(nodes.script.core.is_done("/agent"));
}
