//! Tests of services on nodes with conditions.

use mesita_api::v1::TaskState::{TaskFailed, TaskRunning, TaskStarting, TaskUnreachable};
use mesita_messages::node_conditions::{Condition, Conditions};
use serde_json::{Value, json};

use super::departures_tests::{Nodes, database, service};
use super::script_tests::{app, seconds};

fn web(instances: u32, deploy: &Value) -> Value {
    service(
        "/web",
        instances,
        deploy,
        json!({ "container": { "type": "DOCKER", "docker": { "image": "web" } } }),
    )
}

fn changed(mut app: Value) -> Value {
    app["env"] = json!({ "VERSION": "2" });
    app
}

impl Nodes {
    fn set_condition(&mut self, host: &str, condition: Condition) {
        self.change(host, |agent| agent.conditions = Conditions::only(condition, "details"));
    }

    fn hide_containers(&mut self, host: &str) {
        let conditions =
            Conditions { hides_containers: true, ..Conditions::only(Condition::EngineDown, "details") };
        self.change(host, |agent| agent.conditions = conditions);
    }

    fn heal(&mut self, host: &str) {
        self.change(host, |agent| agent.conditions = Conditions::default());
    }

    fn last_reason(&self, id: &str) -> String {
        self.script.core.reasons(id, self.script.now.mono).pop().unwrap_or_default()
    }
}

#[test]
fn a_node_gets_only_the_tasks_that_its_condition_does_not_concern() {
    for (condition, hosts_of_commands) in [
        (Condition::EngineDown, "abc"),
        (Condition::EngineUnresponsive, "abc"),
        (Condition::EngineDiskFull, "abc"),
        (Condition::DataDiskFull, "bc"),
    ] {
        let mut nodes = Nodes::running(&[]);
        nodes.set_condition("a", condition);
        let one_each = json!({ "maxReplicasPerNode": 1 });
        nodes.script.put(&[web(3, &one_each), service("/command", 3, &one_each, json!({}))]);
        nodes.start_all();
        assert_eq!(
            (nodes.hosts("/web").as_str(), nodes.hosts("/command").as_str()),
            ("bc", hosts_of_commands)
        );
        assert!(
            nodes.last_reason("/web").starts_with(&condition.describe("node-a")),
            "{}",
            nodes.last_reason("/web")
        );
        nodes.heal("a");
        nodes.start_all();
        assert_eq!(nodes.hosts("/web"), "abc");
    }
}

#[test]
fn an_instance_that_the_agent_still_sees_stays() {
    let mut nodes = Nodes::running(&[web(3, &json!({}))]);
    nodes.set_condition("a", Condition::EngineDown);
    nodes.script.run_for(seconds(600));
    assert_eq!((nodes.start_all().len(), nodes.script.take_kills().len()), (0, 0));
}

#[test]
fn a_hung_launch_moves_without_waiting_for_its_kill() {
    let mut nodes = Nodes::running(&[]);
    nodes.script.put(&[web(1, &json!({}))]);
    let hung = nodes.launch();
    nodes.report(&hung, TaskStarting);
    let host = nodes.hosts("/web");
    nodes.set_condition(&host, Condition::EngineUnresponsive);
    nodes.script.commit();
    assert_eq!(nodes.script.take_kills(), hung);
    nodes.start_all();
    assert!(nodes.hosts("/web").len() == 1 && nodes.hosts("/web") != host, "{}", nodes.hosts("/web"));
    // The engine thaws, and starts the container after all.
    nodes.report(&hung, TaskRunning);
    assert_eq!(nodes.script.take_kills(), hung);
}

#[test]
fn a_launch_that_hangs_on_a_responsive_engine_moves_after_its_timeout() {
    let mut nodes = Nodes::running(&[]);
    nodes.script.put(&[web(1, &json!({}))]);
    let hung = nodes.launch();
    nodes.report(&hung, TaskStarting);
    nodes.script.run_for(seconds(301));
    assert_eq!((nodes.script.take_kills(), nodes.launch()), (hung, vec![]));
    nodes.script.run_for(seconds(31));
    nodes.script.commit();
    assert_eq!(nodes.start_all().len(), 1);
}

#[test]
fn an_unobserved_instance_ends_only_when_its_replacement_runs() {
    let mut nodes = Nodes::running(&[web(1, &json!({}))]);
    let (old, host) = (nodes.script.tasks(), nodes.hosts("/web"));
    nodes.hide_containers(&host);
    assert!(nodes.last_reason("/web").contains("the state of its instances there is unknown"));
    let new = nodes.launch();
    assert_eq!((new.len(), nodes.script.take_kills().len()), (1, 0));
    nodes.report(&new, TaskRunning);
    nodes.script.commit();
    assert_eq!((nodes.script.take_kills(), nodes.script.tasks()), (old, new));
}

#[test]
fn an_unobserved_instance_with_data_or_without_another_node_waits() {
    let pinned = web(1, &json!({ "constraints": ["node.hostname == node-b"] }));
    for (id, definition) in [("/db", database(&json!({}))), ("/web", pinned)] {
        let mut nodes = Nodes::running(&[definition]);
        nodes.hide_containers(&nodes.hosts(id));
        nodes.script.run_for(seconds(3_600));
        assert_eq!((nodes.launch().len(), nodes.script.take_kills().len()), (0, 0), "{id}");
    }
}

#[test]
fn a_removed_service_stays_listed_until_its_container_is_known_to_be_gone() {
    let mut nodes = Nodes::running(&[web(1, &json!({}))]);
    let host = nodes.hosts("/web");
    nodes.hide_containers(&host);
    nodes.script.remove("/web");
    nodes.script.run_for(seconds(3_600));
    nodes.script.commit();
    assert_eq!(nodes.hosts("/web"), host);
}

#[test]
fn an_update_stops_nothing_that_a_condition_would_keep_from_starting_again() {
    let stop_first =
        json!({ "update": { "order": "stop-first" }, "constraints": ["node.hostname == node-b"] });
    for (id, definition) in [("/db", database(&json!({}))), ("/web", web(1, &stop_first))] {
        let mut nodes = Nodes::running(std::slice::from_ref(&definition));
        let host = nodes.hosts(id);
        nodes.set_condition(&host, Condition::EngineDiskFull);
        nodes.script.put(&[changed(definition)]);
        nodes.launch();
        nodes.script.run_for(seconds(600));
        assert_eq!(nodes.script.take_kills(), [""; 0], "{id}");
        nodes.heal(&host);
        nodes.launch();
        nodes.script.commit();
        assert_eq!(nodes.end_killed(), [format!("{id} on {host}")]);
    }
}

/// Alerts quote the last reason.
#[test]
fn an_earlier_failure_is_not_the_last_reason() {
    let mut nodes = Nodes::running(&[database(&json!({})), app("/other", 1, json!({}))]);
    nodes.report(&nodes.script.tasks_of("/db"), TaskFailed);
    assert!(nodes.last_reason("/db").starts_with("last failure"), "{}", nodes.last_reason("/db"));
    nodes.script.run_for(seconds(60));
    let second = nodes.start_all();
    nodes.script.run_for(seconds(60));
    nodes.report(&second, TaskUnreachable);
    assert!(nodes.last_reason("/db").contains("which has been down"), "{}", nodes.last_reason("/db"));
}

#[test]
fn a_database_gets_its_head_start_when_the_engine_returns_from_a_long_outage() {
    let mut dependent = web(1, &json!({}));
    dependent["labels"]["mesita/depends-on"] = json!("db");
    let mut nodes = Nodes::running(&[database(&json!({})), dependent]);
    nodes.start_all();
    let tasks = nodes.script.tasks();
    assert_eq!(tasks.len(), 2);
    ["a", "b", "c"].into_iter().for_each(|host| nodes.set_condition(host, Condition::EngineDown));
    nodes.report(&tasks, TaskFailed);
    nodes.script.run_for(seconds(60));
    ["a", "b", "c"].into_iter().for_each(|host| nodes.heal(host));
    for app in ["db.", "web."] {
        let launched = nodes.start_all();
        assert!(launched.len() == 1 && launched[0].starts_with(app), "{launched:?}");
    }
}

#[test]
fn a_crashed_service_restarts_on_an_almost_full_disk_only_if_no_other_node_can_take_it() {
    let mut nodes = Nodes::running(&[web(1, &json!({}))]);
    let crash = |nodes: &mut Nodes| {
        let tasks = nodes.script.tasks_of("/web");
        nodes.report(&tasks, TaskFailed);
        nodes.script.run_for(seconds(10));
        nodes.start_all()
    };
    let first = nodes.hosts("/web");
    nodes.set_condition(&first, Condition::EngineDiskFull);
    assert_eq!(crash(&mut nodes).len(), 1);
    assert_ne!(nodes.hosts("/web"), first);

    ["a", "b", "c"].into_iter().for_each(|host| nodes.set_condition(host, Condition::EngineDiskFull));
    assert_eq!(crash(&mut nodes).len(), 1);
    nodes.script.put(&[database(&json!({}))]);
    assert_eq!(nodes.start_all(), [""; 0], "new work waits");

    ["a", "b", "c"].into_iter().for_each(|host| nodes.set_condition(host, Condition::EngineDown));
    assert_eq!(crash(&mut nodes), [""; 0]);
}

#[test]
fn a_node_without_docker_gets_only_commands_until_docker_starts() {
    let mut nodes = Nodes::running(&[]);
    nodes.change("b", |agent| agent.conditions.lacks_engine = true);
    let global = json!({ "global": true });
    let mut one_each = web(3, &json!({}));
    one_each["id"] = json!("/unique");
    one_each["constraints"] = json!([["hostname", "UNIQUE"]]);
    nodes.script.put(&[web(1, &global), service("/command", 1, &global, json!({})), one_each]);
    nodes.start_all();
    assert_eq!(["/web", "/command", "/unique"].map(|id| nodes.hosts(id)), ["ac", "abc", "ac"]);
    assert!(nodes.script.core.is_done("/web"), "a global service does not wait for that node");
    let reasons = nodes.script.core.reasons("/unique", nodes.script.now.mono).join("; ");
    assert!(reasons.contains("that it runs Docker"), "{reasons}");

    nodes.heal("b");
    nodes.start_all();
    assert_eq!(["/web", "/unique"].map(|id| nodes.hosts(id)), ["abc", "abc"]);
}
