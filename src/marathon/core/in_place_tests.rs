//! Tests of upgrades that stop an old instance before starting its replacement.

use mesita_api::v1::TaskState::{TaskFailed, TaskKilled, TaskRunning};
use serde_json::{Value, json};

use super::ProbeError;
use super::script_tests::{Script, app, seconds};

/// An app whose instances write to a directory of their machine.
fn database(instances: u32, version: u32, more: Value) -> Value {
    let container = json!({ "type": "DOCKER", "docker": { "image": "postgres" },
        "volumes": [{ "containerPath": "/data", "hostPath": "/srv/db", "mode": "RW" }] });
    let mut app =
        app("/db", instances, json!({ "container": container, "env": { "V": version.to_string() } }));
    if let (Some(app), Value::Object(more)) = (app.as_object_mut(), more) {
        app.extend(more);
    }
    app
}

fn strategy(least: f64, over: f64) -> Value {
    json!({ "upgradeStrategy": { "minimumHealthCapacity": least, "maximumOverCapacity": over } })
}

/// Launches all missing instances for which there is room, and reports their tasks as running.
fn launch_and_run(script: &mut Script) -> Vec<String> {
    script.launch_all();
    let launched = script.take_launches();
    launched.iter().for_each(|task| script.update(task, TaskRunning));
    script.commit();
    launched
}

#[test]
fn a_database_ends_before_its_successor_starts() {
    // An explicit default has no effect: a GET returns the default strategy, and clients send it back.
    for more in [json!({}), strategy(1.0, 1.0)] {
        let (mut script, old) = Script::running(&[database(1, 1, more.clone())]);
        script.put(&[database(1, 2, more)]);
        assert_eq!(script.take_kills(), old);
        assert_eq!(launch_and_run(&mut script), [""; 0], "the old instance has not ended");
        script.update(&old[0], TaskKilled);
        script.commit();
        assert_eq!(launch_and_run(&mut script).len(), 1);
        assert!(script.state.deployments().is_empty());
    }
}

/// A service of a compose project in a network.
fn service(name: &str, instances: u32, version: u32, endpoint: &str) -> Value {
    let parameters = json!([{ "key": "network", "value": format!("name=shop,alias={name}{endpoint}") }]);
    let more = json!({
        "container": { "type": "DOCKER", "docker": { "image": "x", "parameters": parameters } },
        "networks": [{ "mode": "container/bridge" }],
        "labels": { "mesita/project": "shop", "mesita/service": name, "mesita/networks": r#"{"shop":{}}"# },
        "env": { "V": version.to_string() },
    });
    app(&format!("/shop/{name}"), instances, more)
}

#[test]
fn an_instance_with_a_fixed_address_ends_before_its_successor_starts() {
    let (mut script, old) = Script::running(&[service("web", 1, 1, ",ip=10.0.0.9")]);
    script.put(&[service("web", 1, 2, ",ip=10.0.0.9")]);
    assert_eq!(script.take_kills(), old);
    assert_eq!(launch_and_run(&mut script), [""; 0], "the old instance has not ended");
}

#[test]
fn a_service_on_the_host_network_ends_before_its_successor_starts() {
    let on_host = |version: u32| {
        let mut app = service("web", 1, version, "");
        app["container"]["docker"]["parameters"] = json!([]);
        app["labels"]["mesita/networks"] = "{}".into();
        app["networks"] = json!([{ "mode": "host" }]);
        app["portDefinitions"] = json!([]);
        app
    };
    let (mut script, old) = Script::running(&[on_host(1)]);
    script.put(&[on_host(2)]);
    assert_eq!(script.take_kills(), old);
    assert_eq!(launch_and_run(&mut script), [""; 0], "the old instance has not ended");
    script.update(&old[0], TaskKilled);
    script.commit();
    assert_eq!(launch_and_run(&mut script).len(), 1);
}

#[test]
fn on_one_node_a_service_with_clients_is_replaced_one_instance_after_another() {
    for (nodes, has_client, kills) in [(1, true, 1), (1, false, 0), (2, true, 0)] {
        let mut apps = vec![service("api", 2, 1, "")];
        apps.extend(has_client.then(|| service("front", 1, 1, "")));
        let (mut script, _) = Script::running(&apps);
        script.core.set_nodes((1..=nodes).map(mesita_base::id::NodeId::new));
        script.put(&[service("api", 2, 2, "")]);
        assert_eq!(script.take_kills().len(), kills, "{nodes} nodes, a client: {has_client}");
    }
}

#[test]
fn a_service_in_an_external_network_may_have_clients_there() {
    let external = |version: u32| {
        let mut app = service("api", 1, version, "");
        app["labels"]["mesita/networks"] = "{}".into();
        app
    };
    let (mut script, old) = Script::running(&[external(1)]);
    script.core.set_nodes([None].into_iter());
    script.put(&[external(2)]);
    assert_eq!(script.take_kills(), old);
}

#[test]
fn an_explicit_strategy_is_followed() {
    let (mut script, old) = Script::running(&[database(1, 1, strategy(1.0, 0.5))]);
    script.put(&[database(1, 2, strategy(1.0, 0.5))]);
    assert_eq!(script.take_kills(), [""; 0]);
    assert_eq!(launch_and_run(&mut script).len(), 1, "beside the old one");
    assert_eq!(script.take_kills(), old);
}

#[test]
fn instances_that_share_a_machine_and_its_data_all_end_first() {
    let (mut script, old) = Script::running(&[database(3, 1, json!({}))]);
    script.put(&[database(3, 2, json!({}))]);
    let mut ended = Vec::new();
    for _ in 0..3 {
        for task in script.take_kills() {
            script.update(&task, TaskKilled);
            ended.push(task);
        }
        script.commit();
        if ended.len() < 3 {
            assert_eq!(launch_and_run(&mut script), [""; 0], "{ended:?} have ended");
        }
    }
    assert_eq!(ended.len(), old.len());
    assert_eq!(launch_and_run(&mut script).len(), 3);
}

#[test]
fn machines_with_data_are_upgraded_one_after_another() {
    let (mut script, _) = Script::running(&[]);
    script.put(&[database(3, 1, json!({}))]);
    script.subscribe();
    let hosts = [("a", 8), ("b", 8), ("c", 8)];
    script.offer_hosts(&hosts);
    script.commit();
    for task in script.take_launches() {
        script.update(&task, TaskRunning);
    }
    script.commit();
    script.put(&[database(3, 2, json!({}))]);
    for round in 0..3 {
        let kills = script.take_kills();
        assert_eq!(kills.len(), 1, "round {round}");
        let host = script.instance(&kills[0]).expect("recorded").host.clone();
        script.update(&kills[0], TaskKilled);
        script.commit();
        script.offer_hosts(&hosts);
        script.commit();
        let launched = script.take_launches();
        assert_eq!(launched.len(), 1, "round {round}");
        assert_eq!(script.instance(&launched[0]).expect("recorded").host, host, "where its data is");
        script.update(&launched[0], TaskRunning);
        script.commit();
    }
    assert!(script.state.deployments().is_empty());
}

#[test]
fn an_external_volume_moves_to_another_machine_after_the_old_instance_has_ended() {
    let external = json!({ "name": "db", "provider": "dvdi", "options": { "dvdi/driver": "rexray" } });
    let volumes = json!([{ "containerPath": "data", "mode": "RW", "external": external }]);
    let container = json!({ "type": "MESOS", "volumes": volumes });
    // The new instance needs more, so it might not fit where the old one was.
    let with_memory = |mem: u32| app("/db", 1, json!({ "mem": mem, "container": container }));
    let (mut script, old) = Script::running(&[with_memory(16)]);
    script.put(&[with_memory(32)]);
    assert_eq!(script.take_kills(), old);
    script.offer_hosts(&[("other", 8)]);
    script.commit();
    assert_eq!(script.take_launches(), [""; 0], "the volume is still attached");
    script.update(&old[0], TaskKilled);
    script.commit();
    script.offer_hosts(&[("other", 8)]);
    script.commit();
    assert_eq!(script.take_launches().len(), 1);
}

#[test]
fn a_database_that_needs_more_than_there_is_keeps_running() {
    let (mut script, old) = Script::running(&[database(1, 1, json!({}))]);
    script.put(&[database(1, 2, json!({ "mem": 1_000_000 }))]);
    script.offer("big");
    assert_eq!(script.take_kills(), [""; 0], "nothing could take its place");
    script.put(&[database(1, 3, json!({ "mem": 60_000 }))]);
    script.offer("big");
    assert_eq!(script.take_kills(), old, "an offer shows that there is room in its place");
}

#[test]
fn a_database_that_crashed_returns_to_its_data() {
    let (mut script, old) = Script::running(&[database(1, 1, json!({ "backoffSeconds": 0 }))]);
    script.update(&old[0], TaskFailed);
    script.commit();
    script.run_for(seconds(2));
    script.offer("other");
    script.commit();
    assert_eq!(script.take_launches(), [""; 0], "its data is elsewhere");
    script.offer("big");
    script.commit();
    assert_eq!(script.take_launches().len(), 1);
    // The app does not wait for ever for its previous machine.
    let task = script.tasks().remove(0);
    script.update(&task, TaskFailed);
    script.commit();
    script.run_for(seconds(70));
    script.offer("other");
    script.commit();
    assert_eq!(script.take_launches().len(), 1);
}

/// Runs an app on a single machine with these resources, and deploys the next version.
fn upgrade_on(resources: &str, old: &Value, new: &Value) -> (Script, String) {
    let mut script = Script::new();
    script.put(std::slice::from_ref(old));
    script.subscribe();
    script.offer_of("only", resources, &[]);
    script.commit();
    let task = script.take_launches().remove(0);
    script.update(&task, TaskRunning);
    script.commit();
    script.put(std::slice::from_ref(new));
    assert_eq!(script.take_kills(), [""; 0], "there may be room elsewhere");
    (script, task)
}

#[test]
fn a_fixed_port_does_not_block_its_own_replacement() {
    let web = |version: u32| {
        let ports = json!({ "requirePorts": true, "portDefinitions": [{ "port": 8000 }] });
        let mut app = app("/web", 1, ports);
        app["cmd"] = json!(format!("serve {version}"));
        app
    };
    let (mut script, old) = upgrade_on("cpus:4;mem:4096;ports:[8000-8001]", &web(1), &web(2));
    script.offer_of("only", "cpus:3.9;mem:4080;ports:[8001-8001]", &[]);
    assert_eq!(script.take_kills(), std::slice::from_ref(&old));
    script.update(&old, TaskKilled);
    script.commit();
    script.offer_of("only", "cpus:4;mem:4096;ports:[8000-8001]", &[]);
    script.commit();
    assert_eq!(script.take_launches().len(), 1);
    // If the port is free on another machine, the upgrade does not interrupt the app.
    let (mut script, _) = upgrade_on("cpus:4;mem:4096;ports:[8000-8001]", &web(1), &web(2));
    script.offer_of("other", "cpus:4;mem:4096;ports:[8000-8001]", &[]);
    script.commit();
    assert_eq!((script.take_kills().len(), script.take_launches().len()), (0, 1));
}

#[test]
fn a_service_is_upgraded_on_a_machine_with_room_for_one_instance() {
    let large = |version: u32| {
        let mut app = app("/web", 1, json!({ "mem": 3_000, "labels": { "mesita/project": "shop" } }));
        app["cmd"] = json!(format!("serve {version}"));
        app
    };
    let (mut script, old) = upgrade_on("cpus:4;mem:4096;ports:[8000-8001]", &large(1), &large(2));
    script.offer_of("only", "cpus:3.9;mem:1096;ports:[8000-8001]", &[]);
    assert_eq!(script.take_kills(), [""; 0], "another machine may have room");
    script.run_for(seconds(11));
    assert_eq!(script.take_kills(), [old]);
}

#[test]
fn an_app_with_one_instance_on_each_host_can_be_upgraded() {
    let constraints = json!({ "constraints": [["hostname", "UNIQUE"]] });
    let web = |version: u32| {
        let mut app = app("/web", 2, constraints.clone());
        app["cmd"] = json!(format!("serve {version}"));
        app
    };
    let mut script = Script::new();
    script.put(&[web(1)]);
    script.subscribe();
    let hosts = [("a", 8), ("b", 8)];
    for version in 1..=2 {
        script.offer_hosts(&hosts);
        script.commit();
        let launched = script.take_launches();
        assert_eq!(launched.len(), 2, "version {version}");
        launched.iter().for_each(|task| script.update(task, TaskRunning));
        script.commit();
        for task in script.take_kills() {
            script.update(&task, TaskKilled);
        }
        script.commit();
        assert_eq!(script.hosts(), [("a", 1), ("b", 1)].into());
        script.put(&[web(version + 1)]);
    }
}

#[test]
fn reasons_name_the_app_that_uses_a_port() {
    let web = |id: &str| app(id, 1, json!({ "requirePorts": true, "portDefinitions": [{ "port": 8000 }] }));
    let mut script = Script::new();
    script.put(&[web("/one")]);
    script.subscribe();
    script.offer_of("only", "cpus:4;mem:4096;ports:[8000-8001]", &[]);
    script.commit();
    let holder = script.take_launches().remove(0);
    script.update(&holder, TaskRunning);
    script.put(&[web("/two")]);
    script.offer_of("only", "cpus:3.9;mem:4080;ports:[8001-8001]", &[]);
    let reasons = script.core.reasons("/two", script.now.mono).join("\n");
    assert!(reasons.contains("port 8000 on only is used by /one"), "{reasons}");
    script.remove("/one");
    script.update(&holder, TaskKilled);
    script.commit();
    script.offer_of("only", "cpus:3.9;mem:4080;ports:[8001-8001]", &[]);
    let reasons = script.core.reasons("/two", script.now.mono).join("\n");
    assert!(reasons.contains("port 8000 on only is used by another framework"), "{reasons}");
}

#[test]
fn a_failing_check_is_explained_while_the_instance_is_replaced_again_and_again() {
    let checked =
        json!({ "healthChecks": [super::script_tests::check(json!({ "maxConsecutiveFailures": 1 }))] });
    let (mut script, tasks) = Script::running(&[app("/a", 1, checked)]);
    for _ in 0..3 {
        script.run_for(seconds(11));
        script.answer_probes(&Err(ProbeError::Request("HTTP status 500".to_owned())));
    }
    script.commit();
    assert_eq!(script.take_kills(), tasks);
    script.update(&tasks[0], TaskKilled);
    script.commit();
    script.launch_all();
    let reasons = script.core.reasons("/a", script.now.mono).join("\n");
    assert!(reasons.contains("health check failed: HTTP status 500"), "{reasons}");
}

#[test]
fn numeric_attributes_are_compared_as_numbers() {
    for (value, serves) in [("2", true), ("2.0", true), ("2.5", false), ("two", false)] {
        let mut script = Script::new();
        script.put(&[app("/a", 1, json!({ "constraints": [["rack", "IS", value]] }))]);
        script.subscribe();
        script.offer_of("only", "cpus:4;mem:4096;ports:[8000-8001]", &[("rack", "2")]);
        script.commit();
        assert_eq!(script.take_launches().len(), usize::from(serves), "{value}");
    }
}

/// Found by the simulator: during an upgrade, another deployment made the app wait for its step.
#[test]
fn an_app_that_waits_for_its_step_shares_no_data_either() {
    let (mut script, _) = Script::running(&[database(1, 1, json!({})), app("/web", 1, json!({}))]);
    let old = script.tasks_of("/db");
    script.put(&[database(3, 2, json!({}))]);
    assert_eq!(script.take_kills(), [""; 0], "no offer has shown yet that there is room in its place");
    let web = app("/web", 1, json!({ "env": { "V": "2" } }));
    script.put_in_steps(&[web, database(0, 2, json!({}))], &[&["/web"], &["/db"]], true);
    script.launch_all();
    assert_eq!(script.tasks_of("/db"), old, "nothing starts beside the one that has not ended");
}

#[test]
fn a_task_that_came_back_holds_its_successor_until_it_has_ended() {
    let lost = "db.instance-lost._app.1";
    for is_framework_removed in [false, true] {
        let mut script = Script::new();
        script.put(&[database(1, 1, json!({}))]);
        script.subscribe();
        script.update(lost, TaskRunning);
        assert_eq!(script.take_kills(), [lost]);
        assert_eq!(launch_and_run(&mut script), [""; 0], "it still writes");
        if is_framework_removed {
            // The master ends the tasks of a removed framework and sends no updates.
            script.error("Framework has been removed");
            script.run_for(seconds(5));
            script.subscribe_as("another");
        } else {
            script.update(lost, TaskKilled);
        }
        assert_eq!(launch_and_run(&mut script).len(), 1);
    }
}
