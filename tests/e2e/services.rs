//! Tests the service framework on a real cluster: how fast it starts instances, and which failures it survives.

use std::time::Duration;

use mesita::Cluster;
use serde_json::json;

use super::ports::free_port;
use super::support::{DEADLINE, Dev, now, wait_for};

/// If the framework had to wait for filters to expire, three rounds of offers would take longer than this.
const AT_ONCE: Duration = Duration::from_secs(8);

fn start(dev: &Dev, instances: usize) {
    let app =
        json!({ "id": "/many", "cmd": "exec sleep 1000", "cpus": 0.01, "mem": 8, "instances": instances });
    assert_eq!(dev.send("POST", "/v2/apps", &app).0, 201);
    wait_for("all tasks to run", || (running(dev) == instances).then_some(()));
}

fn running(dev: &Dev) -> usize {
    dev.tasks("/many").iter().filter(|task| task["state"] == "TASK_RUNNING").count()
}

#[test(alone)]
fn twenty_instances_on_one_agent_start_at_once() {
    // Its tasks are simulated, because a busy machine takes seconds to start twenty processes.
    let cluster = Cluster::builder().start_blocking().expect("a cluster");
    let app = json!({ "id": "/many", "cmd": "exec sleep 1000", "cpus": 0.01, "mem": 8, "instances": 20 });
    let from = now();
    cluster.deploy(app).expect("accepted");
    cluster.wait_healthy("/many", DEADLINE).expect("all run");
    let took = from.elapsed();
    assert!(took < AT_ONCE, "{took:?}");
}

#[test]
fn services_come_back_after_their_framework_was_torn_down() {
    let dev = Dev::start(&[]);
    start(&dev, 3);
    let before: Vec<String> = dev.tasks("/many").iter().map(|task| task["id"].to_string()).collect();
    let framework = || dev.get("/v2/info").1["frameworkId"].clone();
    let old = framework();
    let teardown = json!({ "type": "TEARDOWN", "teardown": { "framework_id": { "value": old } } });
    assert_eq!(dev.send("POST", "/api/v1", &teardown).0, 200);
    wait_for("another framework with tasks of its own", || {
        let fresh = dev.tasks("/many").iter().all(|task| !before.contains(&task["id"].to_string()));
        (framework() != old && fresh && running(&dev) == 3).then_some(())
    });
}

#[test]
fn a_command_does_not_wait_for_a_port_that_stays_in_use() {
    let dev = Dev::start(&[]);
    let port = free_port();
    let app = json!({ "id": "/web", "cmd": "exec sleep 1000", "cpus": 0.1, "mem": 32,
        "requirePorts": true, "portDefinitions": [{ "port": port }] });
    assert_eq!(dev.send("POST", "/v2/apps", &app).0, 201);
    wait_for("the end of the deployment", || {
        dev.get("/v2/deployments").1.as_array().is_some_and(Vec::is_empty).then_some(())
    });
    let from = now();
    let scaled = dev.cli(&["scale", "web", "2"]);
    let said = String::from_utf8_lossy(&scaled.stderr).into_owned();
    assert_eq!(scaled.status.code(), Some(5), "{said}");
    assert!(from.elapsed() < DEADLINE, "it waited for {:?}", from.elapsed());
    assert!(said.contains(&format!("port {port} on ")) && said.contains(" is used by /web itself"), "{said}");
    assert!(said.contains("let mesita choose the host port"), "{said}");
    assert_eq!(dev.get("/v2/deployments").1.as_array().map(Vec::len), Some(1), "the deployment goes on");
    let back = dev.cli(&["scale", "--force", "web", "1"]);
    assert!(back.status.success(), "{}", String::from_utf8_lossy(&back.stderr));
    assert_eq!(dev.tasks("/web").len(), 1);
}

#[test]
fn a_check_runs_without_a_shell_as_its_label_says() {
    let dev = Dev::start(&[]);
    // With a shell, the check would look for two files.
    let health = json!({ "argv": ["ls", "a b"], "startInterval": 0.1 }).to_string();
    let check = json!({ "protocol": "COMMAND", "command": { "value": "see the label" }, "delaySeconds": 0,
        "intervalSeconds": 60, "gracePeriodSeconds": 0, "maxConsecutiveFailures": 0 });
    let app = json!({ "id": "/checked", "cmd": "touch 'a b'; exec sleep 1000", "cpus": 0.1, "mem": 32,
        "labels": { "mesita/health": health }, "healthChecks": [check] });
    assert_eq!(dev.send("POST", "/v2/apps", &app).0, 201);
    wait_for("a healthy task", || {
        let task = dev.tasks("/checked").into_iter().next()?;
        (task["healthCheckResults"][0]["alive"] == true).then_some(())
    });
}
