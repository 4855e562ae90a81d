//! Tests that every command resolves the name of a templated service to that service. The second replica is initially
//! the primary.

use std::io::{BufRead as _, BufReader};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use mesita::cluster::{Cluster, Command, Executor};
use serde_json::{Value, json};

use crate::compose_folder::ComposeFolder;
use crate::ports::free_port;
use crate::support::{output_of, own_run_id, wait_for};

/// Tells its name in its log, in its volume, over HTTP and on port 7.
const SERVER: &str = "echo $ME | busybox tee /data/index.html; [ $ME = db-2 ] && touch /data/primary; \
                      httpd -p 80 -h /data; exec busybox nc -ll -p 7 -e sh -c 'echo $ME'";

fn file(shop: &ComposeFolder, replicas: u32) -> Value {
    let db = json!({
        "scale": replicas, "volumes": ["data:/data"], "pull_policy": "never", "expose": [7],
        "environment": { "ME": "db-{{.Task.Slot}}" }, "hostname": "db-{{.Task.Slot}}",
        "x-mesita": { "templates": true, "primary": { "port": 80, "path": "/primary" } },
    });
    json!({
        "services": {
            "db": shop.service(SERVER, db),
            "web": shop.service("exec sleep 1000", json!({ "depends_on": ["db"] })),
        },
        "volumes": { "data": { "name": "${COMPOSE_PROJECT_NAME}_data-{{.Task.Slot}}" } },
    })
}

#[track_caller]
fn says(shop: &ComposeFolder, line: &str) -> String {
    shop.says(&Vec::from_iter(line.split(' ')))
}

#[track_caller]
fn assert_refused(shop: &ComposeFolder, line: &str, words: &str) {
    let output = shop.run(&Vec::from_iter(line.split(' ')));
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains(words), "{line}: {said}");
}

/// The numbers of the replicas that the output of a command names.
#[track_caller]
fn named_in(shop: &ComposeFolder, line: &str) -> Vec<u32> {
    let said = says(shop, line);
    (1..=5).filter(|slot| said.contains(&format!("db-{slot}"))).collect()
}

fn await_primary(shop: &ComposeFolder) {
    wait_for("the primary", || says(shop, "ps db").contains("primary").then_some(()));
}

fn greeting(address: SocketAddr) -> Option<String> {
    BufReader::new(TcpStream::connect(address).ok()?).lines().next()?.ok()
}

#[test]
fn a_command_takes_the_primary_or_all_replicas() {
    let Some(shop) = ComposeFolder::new() else { return };
    // No other test listens on this address, so the port stays free.
    let address = SocketAddr::from(([127, 0, 50, 9], free_port()));
    let mut file = file(&shop, 2);
    file["services"]["db"]["ports"] = json!([format!("{address}:7")]);
    shop.save(&file);
    says(&shop, "compose up -d --no-deps db");
    await_primary(&shop);
    let by_name = format!("compose -p {}", shop.name);

    for (line, wanted) in [
        ("exec db cat /data/index.html", vec![2]),
        ("exec --index 1 db cat /data/index.html", vec![1]),
        ("compose exec db cat /data/index.html", vec![2]),
        ("compose exec --index 1 db cat /data/index.html", vec![1]),
        (&format!("{by_name} exec db cat /data/index.html"), vec![2]),
        ("compose cp db:/data/index.html -", vec![2]),
        ("run db cat /data/index.html", vec![2]),
        ("run db-1 cat /data/index.html", vec![1]),
        ("compose run --rm db cat /data/index.html", vec![2]),
        ("compose run --rm db busybox hostname", vec![]),
        ("logs --index 1 db", vec![1]),
        ("compose logs --index 1 db", vec![1]),
        ("compose logs db", vec![1, 2]),
        ("compose ps db", vec![1, 2]),
        (&format!("{by_name} ps db"), vec![1, 2]),
        ("compose images db", vec![1, 2]),
        ("compose top db", vec![1, 2]),
        ("top db", vec![1, 2]),
    ] {
        assert_eq!(named_in(&shop, line), wanted, "{line}");
    }
    assert_eq!(says(&shop, "compose port db 7"), format!("{address}\n"));
    for (copy, name) in [("cp", "one"), ("compose cp", "other")] {
        says(&shop, &format!("{copy} compose.yaml db:/{name}"));
        (1..=2).for_each(|slot| drop(says(&shop, &format!("exec db-{slot} ls /{name}"))));
    }

    let warned = shop.run(&["run", "db", "true"]).stderr;
    assert!(String::from_utf8_lossy(&warned).contains("mounts the data of db-2, which is running"));
    for (line, words) in [
        ("run db", "would start a second db-2"),
        ("compose run db-1", "would start a second db-1"),
        ("compose run --use-aliases db true", "connections intended for db"),
        ("exec --index 3 db true", "db has no replica 3"),
        ("compose exec --index 3 db true", "is not running container #3"),
        ("scale db-1 2", "`mesita scale db 2`"),
        ("scale db 51", "the maximum is 50"),
    ] {
        assert_refused(&shop, line, words);
    }

    for (change, running) in [
        ("compose stop db", vec![]),
        ("compose start db", vec![1, 2]),
        (&format!("{by_name} kill db"), vec![]),
        ("compose restart db", vec![1, 2]),
        ("compose up -d --scale db=3 db", vec![1, 2, 3]),
    ] {
        says(&shop, change);
        assert_eq!(named_in(&shop, "compose ps"), running, "{change}");
    }
    // The files have only two replicas.
    says(&shop, "compose down");
    assert_eq!(says(&shop, "compose ps --all --quiet"), "");
}

#[test]
fn scaling_is_a_release_that_replaces_no_replica() {
    let Some(shop) = ComposeFolder::new() else { return };
    shop.save(&file(&shop, 2));
    says(&shop, "up -d");
    let first = || shop.containers("db-1").pop().expect("a container")["Id"].take();
    let before = first();

    let mut changed = file(&shop, 3);
    changed["services"]["web"]["environment"] = json!({ "MODE": "new" });
    shop.save(&changed);
    let plan: Value = serde_json::from_str(&says(&shop, "plan --json")).expect("JSON");
    let services = plan["services"].as_array().expect("a list").iter();
    let replaced = services.filter(|one| !one["replacement"].is_null()).map(|one| &one["name"]);
    assert_eq!(Vec::from_iter(replaced), ["web"], "{plan:#}");

    assert_eq!(says(&shop, "scale db 4"), "scaled db from 2 to 4\n");
    assert_eq!(says(&shop, "exec db-4 cat /data/index.html"), "db-4\n");
    assert_eq!(shop.run(&["exec", "web", "sh", "-c", "echo $MODE"]).stdout, b"\n", "only db has changed");
    let back = says(&shop, "rollback --dry-run");
    assert!(back.contains("db-1 changed (replicas 4 to 2)") && !back.contains("replaced"), "{back}");

    changed["services"]["db"]["environment"]["MODE"] = json!("new");
    shop.save(&changed);
    assert_refused(&shop, "scale db 2", "scaling would replace db-1");
    // `web` now waits for the third replica, which then goes.
    shop.save(&file(&shop, 3));
    says(&shop, "up -d");
    assert_eq!(says(&shop, "scale db=2"), "scaled db from 3 to 2\n");
    assert_eq!(named_in(&shop, "ps --services"), [1, 2]);
    says(&shop, "compose stop web");
    says(&shop, "compose start --wait-timeout 60 web");
    assert_eq!(first(), before);

    let elsewhere = tempfile::tempdir().expect("a folder");
    let mut command = shop.command(&["scale", "-p", &shop.name, "db", "3"]);
    let said = output_of(command.current_dir(elsewhere.path())).stderr;
    let said = String::from_utf8_lossy(&said);
    assert!(said.contains("in the project directory"), "{said}");
    assert_eq!(says(&shop, "scale db 0"), "scaled db from 2 to 0\n");
    assert_eq!(says(&shop, "scale db 2"), "scaled db from 0 to 2\n");
    assert_eq!(named_in(&shop, "compose ps"), [1, 2]);
}

#[test]
fn a_test_reaches_breaks_and_scales_the_service() {
    let Some(folder) = ComposeFolder::new() else { return };
    folder.save(&file(&folder, 2));
    let test = async {
        let builder = Cluster::builder().executor(Executor::Docker).testing().run_id(own_run_id());
        let cluster = builder.start().await.expect("a cluster");
        let shop = cluster.up(folder.path()).await?;
        let (db, web) = (shop.service("db")?, shop.service("web")?);
        let reach =
            |name| Command::shell(format!("until [ \"$(wget -qO- db)\" = {name} ]; do sleep 0.1; done"));
        let address = db.address(7)?;
        let greeted =
            async || tokio::task::spawn_blocking(move || greeting(address)).await.expect("no panic");
        web.exec(reach("db-2")).await?.check()?;
        assert_eq!(greeted().await.as_deref(), Some("db-2"));
        assert_eq!(db.exec(["cat", "/data/index.html"]).await?.stdout, "db-2\n");
        assert_eq!(db.replica(1).run(["cat", "/data/index.html"]).await?.stdout, "db-1\n");
        db.wait_for_log("db-1", Duration::from_secs(60)).await?;
        assert!(db.replica(3).stop().await.is_err());

        for (from, to) in [("web", "db"), ("db", "@all")] {
            let outage = shop.link(from, to)?.reset().await?;
            for name in ["db", "db-ro", "db-1"] {
                assert_ne!(web.exec(["wget", "-qO-", name]).await?.code, 0, "{name} under {from} {to}");
            }
            db.replica(1).exec(reach("db-2")).await?.check()?;
            outage.heal().await?;
            web.exec(reach("db-2")).await?.check()?;
        }

        db.exec(["busybox", "rm", "/data/primary"]).await?.check()?;
        db.replica(1).write_file("/data/primary", "").await?;
        web.exec(reach("db-1")).await?.check()?;
        assert_eq!(greeted().await.as_deref(), Some("db-1"), "the address follows the primary");
        db.replica(1).exec(["busybox", "rm", "/data/primary"]).await?.check()?;
        db.replica(2).write_file("/data/primary", "").await?;

        let checkpoint = shop.checkpoint().await?;
        db.scale(3).await?;
        db.replica(3).wait_for_log("db-3", Duration::from_secs(60)).await?;
        shop.reset(&checkpoint).await?;
        assert_eq!(Vec::from_iter(shop.status().await?.services.into_keys()), ["db-1", "db-2", "web"]);
        db.stop().await?;
        assert!(db.exec(["true"]).await.is_err());
        shop.down().await
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(Box::pin(test)).expect("no error");
}
