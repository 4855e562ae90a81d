//! Tests projects on a Docker Engine that the user also controls with other tools, and that restarts when the machine
//! reboots.

use std::net::{Ipv6Addr, TcpListener, TcpStream};

use serde_json::{Value, json};

use crate::compose_folder::ComposeFolder;
use crate::engine::engine;
use crate::harness::needs::Need;
use crate::ports::free_port;
use crate::support::{own_run_id, processes_of, request, signal_process, wait_for};

const SLEEP: &str = "exec sleep 1000";

/// Sends a request about a container of the project, such as `POST web-1/stop`, as the `docker` command would.
fn docker(shop: &ComposeFolder, method: &str, path: &str) -> Value {
    let (status, answer) = engine(method, &format!("/containers/{}-{path}", shop.name), b"");
    assert!(status < 400, "{method} {path}: {answer}");
    answer
}

fn state(shop: &ComposeFolder, container: &str) -> Value {
    docker(shop, "GET", &format!("{container}/json"))["State"].take()
}

/// Waits until `mesita ps` shows a service with this status and this number of running instances.
fn await_status(shop: &ComposeFolder, name: &str, status: &str, running: u64) {
    wait_for(&format!("{name} to be {status} with {running} instances"), || {
        let listed: Value = serde_json::from_str(&shop.says(&["ps", "--json"])).expect("JSON");
        let is_meant = |one: &&Value| one["id"].as_str().is_some_and(|id| id.ends_with(&format!("/{name}")));
        let service = listed["services"].as_array()?.iter().find(is_meant)?;
        (service["status"] == status && service["running"] == running).then_some(())
    });
}

/// Sends a signal to the process of the project's cluster, and waits for its end.
pub(crate) fn end_cluster(shop: &ComposeFolder, signal: &str) {
    let listed: Value = serde_json::from_str(&shop.says(&["projects", "--json"])).expect("JSON");
    let pid = listed["projects"][0]["pid"].as_u64().expect("it runs");
    signal_process(u32::try_from(pid).expect("a pid"), signal);
    wait_for("the end of the cluster", || {
        processes_of(&own_run_id()).iter().all(|line| !line.contains("--background")).then_some(())
    });
}

#[test]
fn a_stop_and_a_start_with_other_tools_concern_one_container_and_stay_in_effect() {
    let Some(shop) = ComposeFolder::new() else { return };
    let web = shop.service(SLEEP, json!({ "restart": "always", "scale": 2 }));
    let worker = shop.service(SLEEP, json!({ "restart": "on-failure" }));
    shop.save(&json!({ "services": { "web": web, "worker": worker } }));
    shop.says(&["compose", "up", "-d"]);
    let first = state(&shop, "web-1")["StartedAt"].take();
    docker(&shop, "POST", "web-2/stop");
    docker(&shop, "DELETE", "worker-1?force=true");
    await_status(&shop, "web", "stopped", 1);
    await_status(&shop, "worker", "stopped", 0);
    assert!(shop.says(&["explain", "web"]).contains("was stopped outside of mesita"));

    docker(&shop, "POST", "web-2/start");
    let second = state(&shop, "web-2")["StartedAt"].take();
    await_status(&shop, "web", "running", 2);
    assert_eq!(state(&shop, "web-2")["StartedAt"], second, "the task keeps the container as it runs");
    let listed: Value = serde_json::from_str(&shop.says(&["ps", "--json"])).expect("JSON");
    assert_eq!(listed["services"][0]["restarts"], 0, "{listed}");
    docker(&shop, "POST", "web-2/kill");
    await_status(&shop, "web", "stopped", 1);
    shop.says(&["compose", "up", "-d"]);
    assert_eq!(
        (state(&shop, "web-2")["Running"].take(), state(&shop, "worker-1")["Running"].take()),
        (json!(true), json!(true))
    );
    assert_eq!(state(&shop, "web-1")["StartedAt"], first, "the other container has never stopped");
}

#[test]
fn a_stop_ends_a_container_that_was_started_with_another_tool() {
    let Some(shop) = ComposeFolder::new() else { return };
    let needs = json!({ "depends_on": ["db"] });
    shop.save(
        &json!({ "services": { "db": shop.service(SLEEP, json!({})), "web": shop.service(SLEEP, needs) } }),
    );
    shop.says(&["compose", "up", "-d"]);
    // Without its dependency, `web` may get no task.
    for service in ["db", "web"] {
        shop.says(&["compose", "stop"]);
        docker(&shop, "POST", &format!("{service}-1/start"));
        if service == "db" {
            await_status(&shop, "db", "running", 1);
        }
        shop.says(&["compose", "stop"]);
        assert_eq!(state(&shop, &format!("{service}-1"))["Running"], false, "{service}");
    }
}

#[test]
fn the_engine_restarts_a_service_that_crashes_until_its_user_stops_it() {
    let Some(shop) = ComposeFolder::new() else { return };
    let script =
        "echo x >>/tmp/runs; set -- $(cat /tmp/runs); echo run $#; [ $# = 3 ] && exec sleep 1000; exit 3";
    let always = json!({ "restart": "unless-stopped" });
    let services =
        json!({ "late": shop.service(script, always.clone()), "loop": shop.service("exit 3", always) });
    shop.save(&json!({ "services": services }));
    shop.says(&["compose", "up", "-d"]);
    wait_for("the third run", || shop.says(&["logs", "late"]).contains("run 3").then_some(()));
    await_status(&shop, "late", "running", 1);
    assert_eq!(docker(&shop, "GET", "late-1/json")["RestartCount"], 2);
    docker(&shop, "POST", "loop-1/stop");
    await_status(&shop, "loop", "stopped", 0);
    assert_eq!(state(&shop, "loop-1")["Status"], "exited");
}

#[test]
fn services_outlive_a_shutdown_and_the_next_command_finds_them() {
    let Some(shop) = ComposeFolder::new() else { return };
    let with = |restart: &str| shop.service(SLEEP, json!({ "restart": restart }));
    shop.save(
        &json!({ "services": { "db": with("always"), "web": with("unless-stopped"), "tool": with("no") } }),
    );
    shop.says(&["compose", "up", "-d"]);
    let policy = |name: &str| {
        docker(&shop, "GET", &format!("{name}-1/json"))["HostConfig"]["RestartPolicy"]["Name"].take()
    };
    assert_eq!([policy("db"), policy("web")], ["always", "unless-stopped"]);
    assert!(["no", ""].map(Value::from).contains(&policy("tool")));
    let states = shop.path().with_file_name("state").join("mesita/projects");
    let data = std::fs::read_dir(states)
        .expect("a state")
        .next()
        .expect("one")
        .expect("readable")
        .path()
        .join("data");
    assert!(data.join("registry").exists() && !data.join("ballast").exists());

    end_cluster(&shop, "TERM");
    // The engine of this test cannot restart, so the test does what it would.
    docker(&shop, "POST", "db-1/restart");
    docker(&shop, "POST", "web-1/stop");
    let started = state(&shop, "db-1")["StartedAt"].take();
    await_status(&shop, "db", "running", 1);
    await_status(&shop, "web", "stopped", 0);

    end_cluster(&shop, "KILL");
    docker(&shop, "DELETE", "tool-1?force=true");
    shop.says(&["compose", "up", "-d"]);
    assert!(["web-1", "tool-1"].iter().all(|container| state(&shop, container)["Running"] == true));
    assert_eq!(state(&shop, "db-1")["StartedAt"], started);
}

#[test]
fn a_published_port_answers_where_the_programs_of_this_machine_look_for_it() {
    let Some(shop) = ComposeFolder::new() else { return };
    let serve = "echo hello >/www/index.html; exec httpd -f -p 80 -h /www";
    let [open, local] = [(); 2].map(|()| free_port());
    let api =
        shop.service(serve, json!({ "ports": [format!("{open}:80"), format!("127.0.0.1:{local}:80")] }));
    let caller = json!({ "profiles": ["tools"], "network_mode": "bridge", "extra_hosts": ["host.docker.internal:host-gateway"] });
    shop.save(&json!({ "services": { "api": api, "caller": shop.service("true", caller) } }));
    shop.says(&["compose", "up", "-d"]);
    assert!(shop.says(&["compose", "port", "api", "80"]).starts_with("127.0.0.1:"));
    let call = |port: u16| {
        let url = format!("http://host.docker.internal:{port}/");
        shop.run(&["compose", "run", "--rm", "caller", "timeout", "5", "wget", "-qO-", &url]).stdout
    };
    wait_for("an answer", || (call(open) == b"hello\n").then_some(()));
    assert_eq!(call(local), b"", "a port with an address has only that one");
    if Need::Ipv6.check(TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()) {
        assert!(TcpStream::connect((Ipv6Addr::LOCALHOST, open)).is_ok());
    }
}

#[test]
fn start_undoes_stop_whatever_the_file_says_by_then() {
    let Some(shop) = ComposeFolder::new() else { return };
    let save = |word: &str| {
        let web = shop.service(SLEEP, json!({ "depends_on": ["db"], "environment": { "WORD": word } }));
        shop.save(&json!({ "services": { "db": shop.service(SLEEP, json!({})), "web": web } }));
    };
    save("deployed");
    shop.says(&["compose", "up", "-d", "--scale", "web=2"]);
    assert_eq!(shop.says(&["stop"]), "stopped db\nstopped web\n");
    assert_eq!((shop.says(&["ps", "-q"]), shop.containers("web").len()), (String::new(), 0));
    save("edited");
    let started = shop.run(&["start", "web"]);
    let said = String::from_utf8_lossy(&started.stderr);
    assert!(started.status.success() && said.contains("-web-2 Started"), "{said}");
    assert_eq!((shop.containers("db").len(), shop.containers("web").len()), (1, 2));
    assert_eq!(shop.says(&["exec", "web", "sh", "-c", "echo $WORD"]), "deployed\n");

    shop.says(&["compose", "rm", "--stop", "--force", "web"]);
    shop.says(&["start"]);
    assert_eq!(shop.containers("web").len(), 0, "`rm` is not undone");
    assert!(shop.says(&["deploy", "--dry-run"]).contains("web") && shop.containers("web").is_empty());
}

/// The outcome and the cause of each release that has ended.
fn verdicts(shop: &ComposeFolder) -> Vec<(Value, Value)> {
    let listed: Value = serde_json::from_str(&shop.says(&["releases", "--json"])).expect("JSON");
    let verdicts = listed["releases"].as_array().expect("a list").iter().map(|one| &one["verdict"]);
    verdicts.map(|verdict| (verdict["outcome"].clone(), verdict["cause"].clone())).collect()
}

#[test]
fn up_and_the_cluster_agree_that_a_crash_loop_has_failed() {
    let Some(shop) = ComposeFolder::new() else { return };
    // The worker cannot count as started before it has crashed once, however slow the machine is.
    let check = json!({ "test": ["CMD-SHELL", "test $$(wc -l < /shared/runs) -gt 1"], "interval": "200ms", "retries": 5000 });
    let worker = "echo >> /shared/runs; echo no such table >&2; exit 3";
    shop.save(&json!({ "volumes": { "shared": {} }, "services": {
        "db": shop.service(SLEEP, json!({ "healthcheck": check, "volumes": ["shared:/shared"] })),
        "worker": shop.service(worker, json!({ "restart": "on-failure", "volumes": ["shared:/shared"] })),
    } }));
    let output = shop.run(&["up", "-d"]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(5), "{said}");
    assert!(said.contains("worker is not running: its tasks keep exiting"), "{said}");
    assert_eq!(verdicts(&shop), [(json!("failed"), json!("crashLoop"))]);

    shop.save(
        &json!({ "volumes": { "shared": {} }, "services": { "worker": shop.service(SLEEP, json!({})) } }),
    );
    shop.says(&["up", "-d", "--remove-orphans"]);
    assert!(verdicts(&shop).contains(&(json!("succeeded"), Value::Null)), "`up` returns with the verdict");
}

#[test]
fn up_fails_if_its_deployment_is_cancelled_although_the_old_version_then_runs() {
    let Some(shop) = ComposeFolder::new() else { return };
    shop.save(&json!({ "services": { "web": shop.service(SLEEP, json!({})) } }));
    let started: Value = serde_json::from_str(&shop.says(&["up", "-d", "--json"])).expect("JSON");
    let address = started["address"].as_str().expect("an address");
    let check =
        json!({ "healthcheck": { "test": ["CMD-SHELL", "exit 1"], "interval": "1s", "retries": 5000 } });
    shop.save(&json!({ "services": { "web": shop.service(SLEEP, check) } }));
    let output = std::thread::scope(|scope| {
        let up = scope.spawn(|| shop.run(&["up", "-d"]));
        let id = wait_for("the deployment", || {
            let list: Value =
                serde_json::from_slice(&request(address, "GET", "/v2/deployments", &[], b"").1).ok()?;
            list[0]["id"].as_str().map(str::to_owned)
        });
        assert_eq!(request(address, "DELETE", &format!("/v2/deployments/{id}"), &[], b"").0, 200);
        up.join().expect("it ends")
    });
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(5) && said.contains("did not succeed"), "{said}");
}

#[test]
fn the_engine_knows_the_grace_period_of_services_and_of_apps() {
    let Some(shop) = ComposeFolder::new() else { return };
    shop.save(&json!({ "services": { "web": shop.service(SLEEP, json!({ "stop_grace_period": "2s" })) } }));
    shop.says(&["up", "-d"]);
    let app = json!({
        "id": format!("/{}/app", shop.name), "cmd": SLEEP, "cpus": 0.01, "mem": 32, "taskKillGracePeriodSeconds": 1,
        "container": { "type": "DOCKER", "docker": { "image": shop.name } }, "portDefinitions": [],
    });
    std::fs::write(shop.path().join("app.json"), app.to_string()).expect("written");
    shop.says(&["deploy", "app.json"]);
    assert_eq!(["web", "app"].map(|name| shop.containers(name)[0]["Config"]["StopTimeout"].clone()), [2, 1]);
}

#[test]
fn both_command_lines_keep_a_service_that_is_named_without_those_that_link_to_it() {
    let Some(shop) = ComposeFolder::new() else { return };
    let (db, web) = (shop.service(SLEEP, json!({})), shop.service(SLEEP, json!({ "links": ["db-1:store"] })));
    shop.save(&json!({ "services": { "db-1": db, "web": web } }));
    shop.says(&["up", "-d"]);
    let started = state(&shop, "db-1-1")["StartedAt"].take();
    for arguments in [&["up", "-d", "db-1"][..], &["compose", "up", "-d", "db-1"]] {
        shop.says(arguments);
        assert_eq!(state(&shop, "db-1-1")["StartedAt"], started, "{arguments:?}");
    }
}

#[test]
fn without_files_a_plain_service_with_a_number_is_not_taken_for_a_replica() {
    let Some(shop) = ComposeFolder::new() else { return };
    shop.save(&json!({ "services": { "db-1": shop.service(SLEEP, json!({})) } }));
    shop.says(&["compose", "up", "-d"]);
    assert_eq!(shop.says(&["compose", "-p", &shop.name, "ps", "--quiet", "db"]), "");
    let stopped = shop.run(&["compose", "-p", &shop.name, "stop", "db"]);
    assert!(!stopped.status.success());
    assert!(String::from_utf8_lossy(&stopped.stderr).contains("no such service: db"), "{stopped:?}");
    assert_eq!(shop.containers("db-1").len(), 1);
}
