//! Tests of tasks on unreachable agents.

use mesita_api::v1;
use mesita_api::v1::TaskState::{TaskGoneByOperator, TaskRunning, TaskUnreachable};
use mesita_api::v1::scheduler::{Event, call, event};
use serde_json::json;

use super::departures_tests::Nodes;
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
    assert!(reasons.contains("no other node satisfies its constraints"), "{reasons}");
    nodes.change("a", |agent| agent.is_reachable = true);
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
