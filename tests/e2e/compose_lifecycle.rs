//! The commands of `mesita compose` that change what runs.

use std::process::Stdio;

use serde_json::{Value, json};

use crate::compose_folder::ComposeFolder;
use crate::engine::engine;
use crate::support::{own_run_id, processes_of, signal_process, wait_for};

const SLEEP: &str = "exec sleep 1000";

/// Runs a command of `mesita compose`. Returns whether it has succeeded, and its progress lines.
fn compose(shop: &ComposeFolder, arguments: &str) -> (bool, String) {
    let output = shop.run(&Vec::from_iter(["compose"].into_iter().chain(arguments.split(' '))));
    (output.status.success(), String::from_utf8_lossy(&output.stderr).replace(&shop.name, "shop"))
}

fn expect_line(shop: &ComposeFolder, arguments: &str, line: &str) {
    let (has_succeeded, lines) = compose(shop, arguments);
    assert!(has_succeeded && lines.contains(line), "{arguments}: {lines}");
}

/// The engine's description of the first container of a service.
fn container(shop: &ComposeFolder, service: &str) -> Option<Value> {
    let (status, found) = engine("GET", &format!("/containers/{}-{service}-1/json", shop.name), b"");
    (status == 200).then_some(found)
}

fn has_state(shop: &ComposeFolder) -> bool {
    let projects = shop.path().with_file_name("state").join("mesita/projects");
    std::fs::read_dir(projects).is_ok_and(|mut entries| entries.next().is_some())
}

#[test]
fn a_container_stays_until_down() {
    let Some(shop) = ComposeFolder::new() else { return };
    shop.save(&json!({ "services": { "web": shop.service(SLEEP, json!({ "restart": "always" })) } }));
    expect_line(&shop, "--dry-run up -d", "Container shop-web-1 Created");
    assert!(container(&shop, "web").is_none() && !has_state(&shop));

    expect_line(&shop, "create", "Container shop-web-1 Created");
    let created = container(&shop, "web").expect("a container");
    assert_eq!(created["State"]["Status"], "created");
    expect_line(&shop, "up -d", "Container shop-web-1 Started");
    expect_line(&shop, "up -d", "Container shop-web-1 Running");
    expect_line(&shop, "kill", "Container shop-web-1 Killed");
    let killed = container(&shop, "web").expect("a container");
    assert_eq!((&killed["Id"], &killed["State"]["ExitCode"]), (&created["Id"], &json!(137)));

    expect_line(&shop, &format!("-p {} down", shop.name), "Network shop_default Removed");
    assert!(container(&shop, "web").is_none() && !has_state(&shop));
    assert_eq!(processes_of(&own_run_id()), Vec::<String>::new());
}

#[test]
fn a_misspelt_service_is_refused_also_if_the_project_is_named() {
    let Some(shop) = ComposeFolder::new() else { return };
    let service = shop.service(SLEEP, json!({}));
    shop.save(&json!({ "services": { "web": service, "idle": service } }));
    expect_line(&shop, "up -d web", "Container shop-web-1 Started");
    let named = format!("-p {} ", shop.name);
    for flags in ["", &named] {
        for command in ["stop", "kill", "rm -fs", "pause", "unpause", "down -v"] {
            let (has_succeeded, lines) = compose(&shop, &format!("{flags}{command} web wbe"));
            assert!(!has_succeeded && lines.contains("no such service: wbe"), "{flags}{command}: {lines}");
        }
    }
    assert_eq!(container(&shop, "web").expect("a container")["State"]["Status"], "running");
    expect_line(&shop, &format!("{named}rm -f idle"), "No stopped containers");
    let (has_succeeded, lines) = compose(&shop, &format!("{named}stop idle wbe"));
    assert!(!has_succeeded && lines.contains("no such service: wbe"), "{lines}");
}

#[test]
fn the_cluster_finishes_a_down_that_was_killed() {
    let Some(shop) = ComposeFolder::new() else { return };
    let job = shop.service("exit 3", json!({}));
    let after = json!({ "depends_on": { "job": { "condition": "service_completed_successfully" } } });
    let script = "trap 'echo ending' TERM; while true; do sleep 1000 & wait; done";
    let slow = shop.service(script, json!({ "stop_grace_period": "1s" }));
    shop.save(&json!({ "services": { "job": job, "web": shop.service(SLEEP, after), "slow": slow } }));
    expect_line(&shop, "up -d slow", "Container shop-slow-1 Started");
    let (has_succeeded, lines) = compose(&shop, "up -d");
    assert!(
        !has_succeeded && lines.contains(r#"service "job" didn't complete successfully: exit 3"#),
        "{lines}"
    );

    let mut down =
        shop.command(&["compose", "down"]).stderr(Stdio::null()).spawn().expect("the program runs");
    wait_for("the stop signal", || {
        let (status, log) = engine("GET", &format!("/containers/{}-slow-1/logs?stdout=1", shop.name), b"");
        (status == 404 || log.to_string().contains("ending")).then_some(())
    });
    signal_process(down.id(), "KILL");
    down.wait().expect("it has ended");
    wait_for("the end of the cluster", || {
        (!has_state(&shop) && processes_of(&own_run_id()).is_empty()).then_some(())
    });
    assert!(container(&shop, "slow").is_none() && container(&shop, "job").is_none());
}
