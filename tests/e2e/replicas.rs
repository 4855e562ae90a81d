//! Tests replicas with a stable identity. The test controls the election: a replica is the primary while its volume
//! contains the file `primary`.

use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use mesita::cluster::{Cluster, Command, Executor};
use mesita_base::clock::SystemClock;
use mesita_base::time::Clock as _;
use serde_json::{Value, json};

use crate::compose_folder::ComposeFolder;
use crate::engine::{containers_of, engine, networks_of, remove_volumes_named};
use crate::harness::needs::is_root;
use crate::ports::free_port;
use crate::several_machines;
use crate::support::{own_run_id, wait_for};

/// Serves its name and its starts over HTTP, and greets with its name on port 7. The first replica begins as the primary.
const SERVER: &str = "[ $ME != db-1 ] || [ -e /data/starts ] || touch /data/primary; \
                      echo $ME > /data/index.html; echo start >> /data/starts; httpd -p 80 -h /data; \
                      exec busybox nc -ll -p 7 -e sh -c 'echo $ME; cat'";

fn file(shop: &ComposeFolder, replicas: u32) -> Value {
    let db = json!({
        "scale": replicas, "volumes": ["data:/data"], "pull_policy": "never", "restart": "always",
        "environment": { "ME": "{{.Service.Name}}-{{.Task.Slot}}" },
        "x-mesita": { "templates": true, "primary": { "port": 80, "path": "/primary" } },
    });
    json!({
        "services": { "db": shop.service(SERVER, db), "web": shop.service("exec sleep 1000", json!({})) },
        "volumes": { "data": { "name": "${COMPOSE_PROJECT_NAME}_data-{{.Task.Slot}}" } },
    })
}

fn await_page(shop: &ComposeFolder, address: &str, wanted: &str) {
    wait_for(&format!("{wanted:?} at {address}"), || {
        (shop.run(&["exec", "web", "wget", "-qO-", address]).stdout == wanted.as_bytes()).then_some(())
    });
}

fn move_role(shop: &ComposeFolder, from: &str, to: &str) {
    shop.says(&["exec", from, "busybox", "rm", "/data/primary"]);
    shop.says(&["exec", to, "touch", "/data/primary"]);
}

#[track_caller]
fn assert_refused(shop: &ComposeFolder, line: &str, words: &str) {
    let output = shop.run(&Vec::from_iter(line.split(' ')));
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains(words), "{line}: {said}");
}

#[test]
fn names_and_ports_follow_the_primary_and_its_connections_are_reset() {
    let Some(shop) = ComposeFolder::new().filter(|_| is_root()) else { return };
    // No other test listens on this address, so the port stays free.
    let address = SocketAddr::from(([127, 0, 50, 1], free_port()));
    let mut file = file(&shop, 2);
    file["services"]["db"]["ports"] = json!([format!("{address}:7")]);
    shop.save(&file);
    // Only root can give a running container the names of later services.
    shop.says(&["up", "-d", "web"]);
    shop.says(&["up", "-d", "db"]);
    shop.says(&["exec", "db", "busybox", "rm", "/data/primary"]);
    let explained = wait_for("the warning", || {
        Some(shop.says(&["explain", "db"])).filter(|said| said.contains("succeeds on 0 replicas"))
    });
    assert!(explained.contains("are on the same node"), "{explained}");

    for (primary, other) in [("db-2", "db-1"), ("db-1", "db-2")] {
        shop.says(&["exec", primary, "touch", "/data/primary"]);
        await_page(&shop, "db", &format!("{primary}\n"));
        await_page(&shop, "db-ro", &format!("{other}\n"));
        let (mut open, mut greeting) = (TcpStream::connect(address).expect("connected"), [0; 5]);
        open.set_read_timeout(Some(Duration::from_secs(60))).expect("set");
        open.read_exact(&mut greeting).expect("a greeting");
        assert_eq!(&greeting[..4], primary.as_bytes());
        assert!(shop.says(&["ps"]).lines().any(|line| line.starts_with(primary) && line.contains("primary")));

        // `exec db` means the primary.
        shop.says(&["exec", "db", "busybox", "rm", "/data/primary"]);
        assert_eq!(open.read(&mut greeting).map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset));
    }

    // A user removes the containers that hold the addresses of the names.
    let relays =
        || containers_of(&own_run_id()).into_iter().filter(|one| one["Labels"]["mesita.relay"].is_string());
    let killed = relays().map(|one| {
        engine("POST", &format!("/containers/{}/kill", one["Id"].as_str().expect("an id")), b"").0
    });
    assert_eq!(Vec::from_iter(killed), [204; 2]);
    await_page(&shop, "db-ro", "db-1\n");

    let clock = SystemClock::new();
    let (began, mut waiting) = (clock.now().mono, TcpStream::connect(address).expect("connected"));
    waiting.write_all(b"hello").expect("written");
    assert!(
        waiting.read(&mut [0]).is_err()
            && clock.now().mono.since(began) >= mesita::api::replicas::ROLE_TIMEOUT
    );
    assert_refused(&shop, "volume replace db-1", "may have the last copy");
    assert_refused(&shop, "fault cut web db-1", "would not affect them");
    shop.says(&["down"]);
    assert_eq!((relays().count(), networks_of(&own_run_id()).len()), (0, 0));
}

#[test]
fn a_replica_keeps_its_volume_when_it_restarts_and_while_it_is_scaled_away() {
    let Some(shop) = ComposeFolder::new() else { return };
    let deploy = |replicas| {
        let mut file = file(&shop, replicas);
        file["services"]["db"]["x-mesita"] = json!({ "templates": true });
        shop.save(&file);
        shop.says(&["up", "-d"]);
    };
    deploy(2);
    await_page(&shop, "db-2/starts", "start\n");
    deploy(1);
    assert_eq!(shop.says(&["ps", "--services"]), "db-1\nweb\n");
    await_page(&shop, "db", "db-1\n");
    deploy(2);
    await_page(&shop, "db-2/starts", "start\nstart\n");
    assert_eq!(shop.says(&["restart", "db"]), "restarted db-1\nrestarted db-2\n");
    await_page(&shop, "db-1/starts", "start\nstart\n");

    for (line, words) in [
        ("compose scale db-1=2", "a replica can have only one instance"),
        ("up -d db-3", "service \"db-3\" is not defined"),
        ("volume replace db", "not a single replica"),
        ("volume replace web", "not a single replica"),
        ("volume replace db-1", "mesita scale db-1 0"),
    ] {
        assert_refused(&shop, line, words);
    }
    for line in ["stop db", "start db", "scale db-2 0"] {
        shop.says(&Vec::from_iter(line.split(' ')));
    }
    let volume = format!("{}_data-2", shop.name);
    assert_refused(
        &shop,
        "volume replace db-2",
        &format!("to delete the data instead, run `mesita volume rm {volume}`"),
    );
    shop.says(&["volume", "rm", "--yes", &volume]);
    shop.says(&["scale", "db-2", "1"]);
    await_page(&shop, "db-2/starts", "start\n");
}

#[test]
fn a_test_in_process_reaches_the_new_primary_after_the_loss_of_an_agent() {
    let Some(folder) = ComposeFolder::new() else { return };
    let mut file = file(&folder, 2);
    file["services"]["db"]["x-mesita"]["primary"] =
        json!({ "test": ["CMD", "busybox", "test", "-e", "/data/primary"] });
    folder.save(&file);
    let test = async {
        let builder = Cluster::builder().agents(2).executor(Executor::Docker).testing().run_id(own_run_id());
        let cluster = builder.start().await.expect("a cluster");
        let shop = cluster.up(folder.path()).await?;
        let (first, second) = (shop.service("db-1")?, shop.service("db-2")?);
        assert_ne!(first.agent().await?, second.agent().await?);
        let reach =
            |name| Command::shell(format!("until [ \"$(wget -qO- db)\" = {name} ]; do sleep 0.2; done"));
        second.exec(reach("db-1")).await?.check()?;
        let outage = cluster.lose_agent(first.agent().await?).await?;
        second.write_file("/data/primary", "").await?;
        second.exec(reach("db-2")).await?.check()?;
        outage.heal().await?;
        shop.down().await
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(Box::pin(test)).expect("no error");
}

#[test]
fn a_lost_replica_starts_empty_elsewhere_and_its_old_copy_stays() {
    let Some((shop, mut cluster)) = ComposeFolder::new().zip(several_machines::Cluster::start()) else {
        return;
    };
    let mut db = file(&shop, 3)["services"]["db"].take();
    (db["x-mesita"], db["network_mode"]) = (json!({ "templates": true }), json!("none"));
    db["environment"]["NODE"] = json!("{{.Node.Hostname}}");
    shop.save(&json!({ "services": { "db": db }, "volumes": file(&shop, 3)["volumes"] }));
    let run =
        |cluster: &several_machines::Cluster, arguments: &[&str]| cluster.run(2, &shop.path(), arguments);
    run(&cluster, &["deploy"]).expect("deployed");
    let is_on_second = |name: &&str| run(&cluster, &["exec", name, "sh", "-c", "[ $NODE = node-1 ]"]).is_ok();
    let [lost] = Vec::from_iter(["db-1", "db-2", "db-3"].into_iter().filter(is_on_second))[..] else {
        panic!("one on each node")
    };
    run(&cluster, &["exec", lost, "touch", "/data/old"]).expect("written");

    cluster.nodes[1].kill();
    wait_for("the advice", || {
        run(&cluster, &["explain", "db"]).ok().filter(|said| said.contains("volume replace"))
    });
    run(&cluster, &["volume", "replace", lost]).expect("replaced");
    let files = wait_for("the new replica", || run(&cluster, &["exec", lost, "ls", "/data"]).ok());
    assert!(!files.contains("old"), "{files}");
    cluster.restart(1);
    wait_for("the old copy", || {
        run(&cluster, &["volume", "copies"]).ok().filter(|said| said.contains("node-1"))
    });
}

#[test]
fn replicas_take_over_the_port_of_a_container_on_the_network_of_the_host() {
    let Some(shop) = ComposeFolder::new().filter(|_| is_root()) else { return };
    let address = SocketAddr::from(([127, 0, 50, 3], free_port()));
    let old = format!("exec httpd -f -p {address}");
    shop.save(&json!({ "services": { "db": shop.service(&old, json!({ "network_mode": "host" })) } }));
    shop.says(&["compose", "up", "-d"]);
    wait_for("the old container", || TcpStream::connect(address).ok());
    let mut file = file(&shop, 2);
    file["services"]["db"]["ports"] = json!([format!("{address}:7")]);
    shop.save(&file);
    shop.says(&["compose", "up", "-d", "--remove-orphans"]);
    let greeting =
        wait_for("the port", || BufReader::new(TcpStream::connect(address).ok()?).lines().next()?.ok());
    assert_eq!(greeting, "db-1");
}

#[test]
fn the_primary_gets_its_port_when_that_is_free_and_stays_reachable_through_an_update_and_a_rollback() {
    let Some(shop) = ComposeFolder::new() else { return };
    let taken = TcpListener::bind(("127.0.50.2", free_port())).expect("a port");
    let address = taken.local_addr().expect("an address");
    let mut file = file(&shop, 2);
    file["services"]["db"]["ports"] = json!([format!("{address}:7")]);
    file["services"]["web"]["links"] = json!(["db:postgres"]);
    shop.save(&file);
    let refused = shop.run(&["up", "-d"]);
    let said = String::from_utf8_lossy(&refused.stderr);
    let holder = format!("db needs port {address}, but it is in use by process");
    assert!(!refused.status.success() && said.contains(&holder), "{said}");
    drop(taken);
    shop.says(&["up", "-d"]);
    move_role(&shop, "db-1", "db-2");
    await_page(&shop, "postgres", "db-2\n");
    let greeting =
        wait_for("the port", || BufReader::new(TcpStream::connect(address).ok()?).lines().next()?.ok());
    assert_eq!(greeting, "db-2");

    file["services"]["db"]["environment"]["ME"] = json!("new-{{.Task.Slot}}");
    shop.save(&file);
    shop.says(&["up", "-d"]);
    await_page(&shop, "postgres", "new-2\n");
    shop.says(&["rollback"]);
    await_page(&shop, "db", "db-2\n");
    await_page(&shop, "db-ro/starts", "start\nstart\nstart\n");

    shop.says(&["down"]);
    wait_for("the release of the port", || TcpListener::bind(address).ok());
    shop.says(&["up", "-d"]);
    await_page(&shop, "db", "new-2\n");
}

#[test]
fn a_service_that_gets_templates_ends_before_its_replica_uses_the_volume() {
    let Some(shop) = ComposeFolder::new() else { return };
    let script = "trap 'echo end >> /data/starts; exit' TERM; echo start >> /data/starts; httpd -h /data; sleep 1000 & wait";
    let mut file = file(&shop, 1);
    file["volumes"]["data"] = json!({});
    for (starts, has_templates) in [false, true, false].into_iter().enumerate() {
        let keys = json!({ "volumes": ["data:/data"], "stop_grace_period": "1m", "x-mesita": { "templates": has_templates } });
        file["services"]["db"] = shop.service(script, keys);
        shop.save(&file);
        shop.says(&["up", "-d"]);
        await_page(&shop, "db/starts", &format!("{}start\n", "start\nend\n".repeat(starts)));
    }
}

#[test]
fn only_its_own_check_gives_a_replica_a_role_and_a_release_needs_exactly_one_primary() {
    let Some(shop) = ComposeFolder::new() else { return };
    let mut file = file(&shop, 2);
    file["services"]["db"]["healthcheck"] = json!({ "test": "exit 0", "interval": "1s", "timeout": "1m" });
    // On a busy machine, a check that timed out would leave its replica without a role.
    file["services"]["db"]["x-mesita"]["primary"] =
        json!({ "test": "[ -e /data/primary ]", "timeout": "1m" });
    shop.save(&file);
    shop.says(&["up", "-d"]);
    for replica in ["db-1", "db-2"] {
        wait_for("the engine's own check", || {
            shop.containers(replica).into_iter().find(|one| one["State"]["Health"]["Status"] == "healthy")
        });
    }
    move_role(&shop, "db-1", "db-2");
    await_page(&shop, "db", "db-2\n");
    await_page(&shop, "db-ro", "db-1\n");

    shop.says(&["exec", "db-1", "touch", "/data/primary"]);
    let both = "succeeds on 2 replicas (db-1, db-2)";
    wait_for("the second claim", || shop.says(&["explain", "db"]).contains(both).then_some(()));
    assert_refused(&shop, "deploy --timeout 2s", both);
}

#[test]
fn a_replicated_database_is_restored_as_a_whole_and_hands_its_role_over_when_it_shrinks() {
    let Some(shop) = ComposeFolder::new().filter(|_| is_root()) else { return };
    let save = |replicas| {
        let mut file = file(&shop, replicas);
        let db = &mut file["services"]["db"];
        db["x-mesita"]["primary"] = json!({ "test": "[ $$(cat /data/leader) = $$ME ]" });
        let hand_over = "[ $$(cat /data/leader) != $$ME ] || echo | busybox nc db-1 8";
        db["pre_stop"] = json!([{ "command": ["sh", "-c", hand_over] }]);
        db["stop_grace_period"] = json!("1m");
        db["command"][2] = json!(
            "trap exit TERM; [ -e /data/leader ] || echo db-3 > /data/leader; httpd -p 80 -h /data; \
             busybox nc -ll -p 8 -e sh -c 'echo $$ME > /data/leader' & wait"
        );
        shop.save(&file);
    };
    save(3);
    shop.says(&["up", "-d"]);
    shop.says(&["exec", "db-2", "sh", "-c", "echo orders > /data/rows"]);
    shop.says(&["volume", "backup", "data-2", "--to", "good.tar"]);
    for replica in ["db-1", "db-2", "db-3"] {
        shop.says(&["exec", replica, "sh", "-c", "echo deleted > /data/rows"]);
    }
    let remedy = format!("`mesita volume restore /{}/db --from FILE`", shop.name);
    assert_refused(&shop, "volume restore data-2 --from good.tar --yes", &remedy);
    let said = shop.says(&["volume", "restore", "db", "--from", "good.tar", "--yes"]);
    assert_eq!(said.matches("restored ").count(), 3, "{said}");
    for replica in ["db-1", "db-2", "db-3"] {
        assert_eq!(shop.says(&["exec", replica, "cat", "/data/rows"]), "orders\n");
    }

    save(1);
    let plan = shop.says(&["plan"]).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        plan.contains(&format!("db will no longer use the data in {0}_data-2, {0}_data-3;", shop.name)),
        "{plan}"
    );
    shop.says(&["up", "-d"]);
    assert_eq!(shop.says(&["exec", "db", "cat", "/data/leader"]), "db-1\n");
    assert!(shop.containers("db-2").is_empty() && shop.containers("db-3").is_empty());

    // `down` keeps old copies, and the volumes that the file no longer has.
    shop.says(&["down"]);
    remove_volumes_named(&shop.name);
}
