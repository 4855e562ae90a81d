//! Tests related Docker tasks, as Compose files describe them: shared networks, names and fixed ports.

use std::net::TcpListener;

use serde_json::{Value, json};

use crate::engine::{ContainerCleanup, Image, containers_of, inspect, networks_of};
use crate::harness::needs::is_root;
use crate::ports::free_port;
use crate::support::{Dev, own_run_id, processes_of, program, request, wait_for};

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// An app with these flags of `docker run` and these labels.
fn app(id: &str, image: &Image, cmd: &str, parameters: &[(&str, &str)], labels: &Value) -> Value {
    let parameters: Vec<Value> =
        parameters.iter().map(|(key, value)| json!({ "key": key, "value": value })).collect();
    json!({
        "id": id, "cmd": cmd, "cpus": 0.05, "mem": 32, "labels": labels,
        "networks": [{ "mode": "container/bridge" }],
        "container": { "type": "DOCKER", "docker": { "image": image.name, "parameters": parameters } },
    })
}

fn deploy(dev: &Dev, app: &Value) {
    let (status, answer) = dev.send("POST", "/v2/apps", app);
    assert_eq!(status, 201, "{answer}");
}

/// Waits until an app has a task whose standard output contains a text. Lines of the other stream could stand between.
fn wait_for_log(dev: &Dev, app: &str, wanted: &str) {
    wait_for(&format!("{wanted:?} in the log of {app}"), || {
        let service = app.trim_start_matches('/');
        let logs = text(&dev.cli(&["logs", service, "--no-prefix", "--stream", "stdout"]).stdout);
        logs.contains(wanted).then_some(())
    });
}

/// The message of an app's last failure.
fn failure(dev: &Dev, app: &str) -> String {
    wait_for("a failure", || {
        let (_, answer) = dev.get(&format!("/v2/apps{app}?embed=app.lastTaskFailure"));
        Some(answer["app"].get("lastTaskFailure")?["message"].as_str()?.to_owned())
    })
}

/// A label with the networks of a test. Their names contain that of the image, so that tests do not disturb each other.
fn networks_label(image: &Image) -> (String, String, Value) {
    let (front, back) = (format!("{}_front", image.name), format!("{}_back", image.name));
    let networks = json!({ (front.as_str()): {}, (back.as_str()): { "internal": true } });
    let label = json!({ "mesita/networks": networks.to_string() });
    (front, back, label)
}

#[test]
fn containers_find_each_other_by_name_in_networks_that_end_with_the_cluster() {
    let Some(image) = Image::make() else { return };
    let _sweep = ContainerCleanup;
    let (front, back, labels) = networks_label(&image);
    let serve = |name: &str| format!("echo {name} > /www/index.html; exec httpd -f -p 8080 -h /www");
    let joins = |network: &str, alias: &str| format!("name={network},alias={alias},alias={alias}-too");
    let (web, db) = (joins(&front, "web"), joins(&back, "db"));
    // The client is in both networks, the servers are in one each. The engine asks the name server of this machine for
    // names that it does not know (yet), and that server may never answer.
    let client = "until timeout 5 wget -q -O - http://web:8080/ && timeout 5 wget -q -O - http://db-too:8080/; \
                  do sleep 0.1; done; exec sleep 1000";
    let stranger = "until timeout 5 wget -q -O - http://web:8080/; do sleep 0.1; done; \
                    timeout 5 wget -q -O - http://db:8080/ || echo no db; exec sleep 1000";
    let dev = Dev::start(&[]);
    // All start at the same time, so that several launches need the same missing network.
    for one in [
        app("/client", &image, client, &[("network", &front), ("network", &back)], &labels),
        app("/stranger", &image, stranger, &[("network", &front)], &labels),
        app("/web", &image, &serve("page"), &[("network", &web)], &labels),
        app("/db", &image, &serve("rows"), &[("network", &db)], &labels),
    ] {
        deploy(&dev, &one);
    }
    wait_for_log(&dev, "/client", "page\nrows");
    wait_for_log(&dev, "/stranger", "page\nno db");
    let mut names: Vec<String> =
        networks_of(&dev.run_id).iter().map(|one| one["Name"].as_str().unwrap_or("").to_owned()).collect();
    names.sort();
    assert_eq!(names, [back, front]);
    let run_id = dev.run_id.clone();
    assert_eq!(dev.stop("INT"), Some(0));
    assert_eq!((containers_of(&run_id), networks_of(&run_id)), (Vec::new(), Vec::new()));
}

#[test]
fn containers_know_the_names_of_apps_of_their_own_cluster() {
    let Some(image) = Image::make() else { return };
    if !is_root() {
        return;
    }
    let (_sweep, data) = (ContainerCleanup, tempfile::tempdir().expect("a directory"));
    let arguments = ["--data-dir", data.path().to_str().expect("a path")];
    let [dev, other] = [(&arguments[..], "ours"), (&[], "theirs")].map(|(arguments, page)| {
        let dev = Dev::start(arguments);
        let serve = format!("echo {page} > /www/index.html; exec httpd -f -p 8080 -h /www");
        deploy(&dev, &app("/web", &image, &serve, &[], &json!({})));
        dev
    });
    let fetch = "timeout 5 wget -q -O - http://web.marathon.mesos:8080/";
    let client = format!("until {fetch}; do sleep 0.1; done; exec sleep 1000");
    deploy(&other, &app("/client", &image, &client, &[], &json!({})));
    deploy(&dev, &app("/client", &image, &client, &[], &json!({})));
    let mut on_host = app("/on-host", &image, &client, &[], &json!({}));
    on_host["networks"] = json!([{ "mode": "host" }]);
    deploy(&dev, &on_host);
    let pod = json!({ "id": "/pod", "networks": [{ "mode": "container/bridge" }], "containers": [{
        "name": "client", "resources": { "cpus": 0.05, "mem": 32 },
        "image": { "kind": "DOCKER", "id": image.name }, "exec": { "command": { "shell": client } },
    }] });
    assert_eq!(dev.send("POST", "/v2/pods", &pod).0, 201);
    // The engine keeps networks apart, so this container can only look the name up.
    let (front, _, labels) = networks_label(&image);
    let look_up = "until timeout 5 nslookup -type=a web.marathon.mesos; do sleep 0.1; done; exec sleep 1000";
    deploy(&dev, &app("/apart", &image, look_up, &[("network", &front)], &labels));
    let show = "echo servers $(grep nameserver /etc/resolv.conf) end; exec sleep 1000";
    deploy(&dev, &app("/own-server", &image, show, &[("dns", "192.0.2.53")], &json!({})));
    wait_for_log(&other, "/client", "theirs");
    for client in ["/client", "/on-host", "/pod"] {
        wait_for_log(&dev, client, "ours");
    }
    wait_for_log(&dev, "/apart", "Name:\tweb.marathon.mesos");
    wait_for_log(&dev, "/own-server", "servers nameserver 192.0.2.53 end");

    // Containers that outlive their cluster find its server again.
    let task = dev.tasks("/client")[0]["id"].clone();
    drop(other);
    let run_id = dev.run_id.clone();
    dev.stop("KILL");
    let is_own = |line: &String| line.contains("mesita");
    wait_for("every process of ours to end", || (!processes_of(&run_id).iter().any(is_own)).then_some(()));
    let dev = Dev::start(&arguments);
    wait_for("the page after a restart", || {
        (text(&dev.cli(&["exec", "client", "sh", "-c", fetch]).stdout).trim() == "ours").then_some(())
    });
    assert_eq!(dev.tasks("/client")[0]["id"], task);
}

#[test]
fn two_clusters_with_the_same_project_have_networks_of_their_own() {
    let Some(image) = Image::make() else { return };
    let _sweep = ContainerCleanup;
    let (front, _, labels) = networks_label(&image);
    let network = format!("name={front},alias=me");
    // Each instance serves the name of its cluster, and must find only itself.
    let script = "echo $CLUSTER > /www/index.html; httpd -p 8080 -h /www; i=0; \
                  while [ $i -lt 20 ]; do i=$((i+1)); wget -q -O - http://me:8080/; done; echo done; exec sleep 1000";
    let start = |cluster: &str| {
        let dev = Dev::start(&[]);
        let mut definition = app("/me", &image, script, &[("network", &network)], &labels);
        definition["env"] = json!({ "CLUSTER": cluster });
        deploy(&dev, &definition);
        dev
    };
    let (first, second) = (start("first"), start("second"));
    for (dev, own, other) in [(&first, "first", "second"), (&second, "second", "first")] {
        wait_for_log(dev, "/me", "done");
        let logs = text(&dev.cli(&["logs", "me", "--no-prefix"]).stdout);
        assert!(logs.contains(own) && !logs.contains(other), "{logs}");
    }
    assert_eq!(first.stop("INT"), Some(0));
    assert_eq!(networks_of(&own_run_id()).len(), 1, "the second cluster still runs");
    assert_eq!(second.stop("INT"), Some(0));
    assert_eq!(networks_of(&own_run_id()), Vec::<Value>::new());
}

#[test]
fn networks_of_a_killed_cluster_are_reaped() {
    let Some(image) = Image::make() else { return };
    let _sweep = ContainerCleanup;
    let (front, _, labels) = networks_label(&image);
    // The node of any other test may remove the networks of a killed node whose directory is temporary.
    let folder = tempfile::tempdir().expect("a folder");
    let data = folder.path().join("data");
    let dev = Dev::start(&["--data-dir", data.to_str().expect("a path")]);
    deploy(&dev, &app("/one", &image, "echo up; exec sleep 1000", &[("network", &front)], &labels));
    wait_for_log(&dev, "/one", "up");
    let run_id = dev.run_id.clone();
    dev.stop("KILL");
    let own = || processes_of(&run_id).iter().filter(|line| line.contains("mesita")).count();
    wait_for("every process of ours to end", || (own() == 0).then_some(()));
    assert_eq!(networks_of(&run_id).len(), 1);
    let reaped = program().args(["reap", "--data-dir", data.to_str().expect("a path")]).output();
    let said = text(&reaped.expect("it runs").stdout);
    assert!(said.contains(&format!("removed the network {front}")), "{said}");
    assert_eq!((containers_of(&run_id), networks_of(&run_id)), (Vec::new(), Vec::new()));
}

#[test]
fn a_fixed_port_is_published_and_a_taken_one_is_named_with_its_owner() {
    let Some(image) = Image::make() else { return };
    let _sweep = ContainerCleanup;
    let dev = Dev::start(&[]);
    let port = free_port();
    let publish = format!("{port}:8080");
    let serve = "echo served > /www/index.html; exec httpd -f -p 8080 -h /www";
    deploy(&dev, &app("/web", &image, serve, &[("publish", &publish)], &json!({})));
    let base = format!("http://127.0.0.1:{port}");
    wait_for("the page", || {
        std::net::TcpStream::connect(("127.0.0.1", port)).ok()?;
        (text(&request(&base, "GET", "/", &[], b"").1).trim() == "served").then_some(())
    });
    let bound = &inspect(&containers_of(&dev.run_id)[0])["HostConfig"]["PortBindings"]["8080/tcp"][0];
    assert_eq!(bound["HostIp"], "127.0.0.1", "nothing is published to the world");

    deploy(&dev, &app("/late", &image, serve, &[("publish", &publish)], &json!({})));
    wait_for("the reason why the second app does not start", || {
        let (_, explanation) = dev.get("/v2/explain/late");
        let reason = format!("port {port} on 127.0.0.1 is used by /web");
        explanation["reasons"].to_string().contains(&reason).then_some(())
    });

    let listener = TcpListener::bind("127.0.0.1:0").expect("bound");
    let taken = listener.local_addr().expect("an address").port();
    let publish = format!("127.0.0.1:{taken}:8080");
    deploy(&dev, &app("/later", &image, serve, &[("publish", &publish)], &json!({})));
    let said = failure(&dev, "/later");
    assert!(said.contains(&format!("({})", std::process::id())), "{said}");
}

#[test]
fn a_check_without_a_shell_and_the_stop_signal_reach_the_container_as_they_are_written() {
    let Some(image) = Image::make() else { return };
    let _sweep = ContainerCleanup;
    let dev = Dev::start(&[]);
    let script = "trap 'exit 7' USR1; trap '' TERM; touch '/tmp/a b'; while true; do sleep 0.05; done";
    let check = json!([{ "protocol": "COMMAND", "command": { "value": "see the label" }, "delaySeconds": 0,
        "intervalSeconds": 60, "gracePeriodSeconds": 0, "timeoutSeconds": 20, "maxConsecutiveFailures": 0 }]);
    let with_check = |id: &str, file: &str| {
        let health = json!({ "argv": ["ls", file], "retries": 2, "startInterval": 0.2 });
        let labels = json!({ "mesita/health": health.to_string() });
        let mut definition =
            app(id, &image, script, &[("stop-signal", "SIGUSR1"), ("stop-timeout", "60")], &labels);
        definition["healthChecks"] = check.clone();
        deploy(&dev, &definition);
    };
    with_check("/well", "/tmp/a b");
    with_check("/ill", "/tmp/$HOME");
    let tasks = |state: &str| {
        let (_, answer) = dev.send("POST", "/api/v1", &json!({ "type": "GET_TASKS" }));
        answer["get_tasks"][state].as_array().cloned().unwrap_or_default()
    };
    let last_status = |name: &str, state: &str| {
        let task = tasks(state).into_iter().find(|task| task["name"] == name)?;
        task["statuses"].as_array()?.last().cloned()
    };
    wait_for("a healthy task", || {
        last_status("well", "tasks")?["healthy"].as_bool().filter(|healthy| *healthy)
    });
    let ill = wait_for("an unhealthy task", || {
        last_status("ill", "tasks").filter(|status| status["healthy"] == false)
    });
    let said = ill["message"].as_str().unwrap_or_default();
    assert!(said.contains("/tmp/$HOME: No such file"), "{said}");
    assert_eq!(dev.send("DELETE", "/v2/apps/well?force=true", &json!(null)).0, 200);
    let ended = wait_for("the task's end", || last_status("well", "completed_tasks"));
    assert_eq!(ended["message"], "Container exited with status 7", "it got its own signal");
}

#[test]
fn networks_survive_kill_9_with_their_containers_and_end_with_the_next_cluster() {
    let Some(image) = Image::make() else { return };
    let (_sweep, folder) = (ContainerCleanup, tempfile::tempdir().expect("a directory"));
    let data = ["--data-dir", folder.path().to_str().expect("a path")];
    let (front, _, labels) = networks_label(&image);
    let dev = Dev::start(&data);
    deploy(&dev, &app("/one", &image, "echo up; exec sleep 1000", &[("network", &front)], &labels));
    wait_for_log(&dev, "/one", "up");
    let run_id = dev.run_id.clone();
    let ids = || networks_of(&run_id).iter().map(|one| one["Id"].clone()).collect::<Vec<_>>();
    let before = ids();
    dev.stop("KILL");
    let own = || processes_of(&run_id).iter().filter(|line| line.contains("mesita")).count();
    wait_for("every process of ours to end", || (own() == 0).then_some(()));

    let dev = Dev::start(&data);
    // A second task joins the same network as the first one.
    let find = "until timeout 5 wget -q -O - http://two:8080/; do sleep 0.1; done; exec sleep 1000";
    let serve = "echo found > /www/index.html; exec httpd -f -p 8080 -h /www";
    let two = format!("name={front},alias=two");
    deploy(&dev, &app("/two", &image, serve, &[("network", &two)], &labels));
    deploy(&dev, &app("/three", &image, find, &[("network", &front)], &labels));
    wait_for_log(&dev, "/three", "found");
    assert_eq!((before.len(), ids()), (1, before));
    assert_eq!(dev.stop("INT"), Some(0));
    assert_eq!((containers_of(&run_id), networks_of(&run_id)), (Vec::new(), Vec::new()));
}
