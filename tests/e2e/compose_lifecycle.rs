//! Tests the `mesita compose` commands that change what is running.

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

/// A project whose database has an unnamed volume, beside a service that keeps the project alive.
fn with_unnamed_volume() -> Option<ComposeFolder> {
    let shop = ComposeFolder::new()?;
    let db = shop.service(SLEEP, json!({ "volumes": ["/www"] }));
    shop.save(&json!({ "services": { "db": db, "web": shop.service(SLEEP, json!({})) } }));
    Some(shop)
}

/// The name of the unnamed volume of the database.
fn unnamed_volume(shop: &ComposeFolder) -> String {
    let found = container(shop, "db").expect("a container");
    let mut mounts = found["Mounts"].as_array().expect("a list").iter();
    let mount = mounts.find(|mount| mount["Destination"] == "/www").expect("a mount");
    mount["Name"].as_str().expect("a name").to_owned()
}

/// Runs commands that must succeed. Commas separate them.
fn run_all(shop: &ComposeFolder, commands: &str) {
    for command in commands.split(", ") {
        shop.says(&Vec::from_iter(command.split(' ')));
    }
}

#[test]
fn a_volume_of_docker_compose_stays_with_its_service_until_down() {
    let Some(shop) = with_unnamed_volume() else { return };
    let labels = json!({
        "com.docker.compose.project": shop.name, "com.docker.compose.service": "db",
        "com.docker.compose.container-number": "1", "com.docker.compose.config-hash": "1",
        "com.docker.compose.oneoff": "False", "MESITA_RUN_ID": own_run_id(),
    });
    let body = json!({
        "Image": shop.name, "Labels": labels, "Volumes": { "/www": {} }, "StopTimeout": 0,
        "Cmd": ["sleep", "1000"], "HostConfig": { "NetworkMode": "none" },
    });
    let name = format!("{}-db-1", shop.name);
    let created = engine("POST", &format!("/containers/create?name={name}"), body.to_string().as_bytes());
    assert_eq!(created.0, 201, "{created:?}");
    assert_eq!(engine("POST", &format!("/containers/{name}/start"), b"").0, 204);
    let volume = unnamed_volume(&shop);
    for commands in
        ["compose up -d", "stop db, start db", "compose scale db=0, compose scale db=1", "stop db, up -d"]
    {
        run_all(&shop, commands);
        assert_eq!(unnamed_volume(&shop), volume, "{commands}");
    }
    run_all(&shop, "stop db, compose down --volumes");
    assert_eq!(engine("GET", &format!("/volumes/{volume}"), b"").0, 404);
}

#[test]
fn up_and_compose_up_find_the_same_unnamed_volume() {
    for (first, second) in [("compose up -d", "up -d"), ("up -d", "compose up -d")] {
        let Some(shop) = with_unnamed_volume() else { return };
        run_all(&shop, first);
        let volume = unnamed_volume(&shop);
        run_all(&shop, &format!("stop db, {second}"));
        assert_eq!(unnamed_volume(&shop), volume, "{second}");
        run_all(&shop, "stop db, compose up -d --renew-anon-volumes db");
        assert_ne!(unnamed_volume(&shop), volume);
    }
}

#[test]
fn compose_down_warns_only_about_an_anonymous_volume_that_up_would_mount_again() {
    for (up, is_warned) in [("up -d", true), ("compose up -d", false)] {
        let Some(shop) = with_unnamed_volume() else { return };
        run_all(&shop, up);
        let volume = unnamed_volume(&shop);
        let (has_succeeded, lines) = compose(&shop, "down");
        let warning = format!("the anonymous volume {} is kept", volume.replace(&shop.name, "shop"));
        assert!(has_succeeded);
        assert_eq!(lines.contains(&warning), is_warned, "{lines}");
        run_all(&shop, "up -d");
        assert_eq!(unnamed_volume(&shop) == volume, is_warned);
        if !is_warned {
            assert_eq!(engine("DELETE", &format!("/volumes/{volume}"), b"").0, 204);
        }
    }
}

#[test]
fn up_fails_for_the_dependency_of_a_service_that_runs_already() {
    let Some(shop) = ComposeFolder::new() else { return };
    let up = |migration: &str, database: &str| {
        let needs = json!({
            "job": { "condition": "service_completed_successfully" }, "db": { "condition": "service_healthy" },
        });
        let check = json!({ "test": ["CMD", "cat", "/tmp/ready"], "interval": "200ms", "retries": 100 });
        shop.save(&json!({ "services": {
            "job": shop.service(migration, json!({})),
            "db": shop.service(database, json!({ "healthcheck": check })),
            "web": shop.service(SLEEP, json!({ "depends_on": needs })),
        } }));
        compose(&shop, "up -d")
    };
    let healthy = format!("touch /tmp/ready; {SLEEP}");
    let (has_succeeded, lines) = up("true", &healthy);
    assert!(has_succeeded, "{lines}");
    let (has_succeeded, lines) = up("sleep 1; exit 3", &healthy);
    assert!(!has_succeeded && lines.contains("didn't complete successfully: exit 3"), "{lines}");
    let (has_succeeded, lines) = up("true", "exit 127");
    assert!(!has_succeeded && lines.contains("dependency failed to start"), "{lines}");
    let (has_succeeded, lines) = up("true", &healthy);
    assert!(has_succeeded, "{lines}");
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
    expect_line(&shop, "pause web", "Container shop-web-1 Paused");
    assert!(compose(&shop, "up -d web").1.contains("shop-web-1 is paused and will stay paused"));
    expect_line(&shop, "unpause web", "Container shop-web-1 Unpaused");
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
