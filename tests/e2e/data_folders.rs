//! Tests a service that keeps its data in a bind mount. Neither a test nor a second copy of the project may write
//! there, and the data is backed up.

use std::fs;
use std::os::unix::fs::symlink;

use serde_json::json;

use crate::compose_folder::ComposeFolder;
use crate::engine::{engine, remove_volumes_named};
use crate::harness::needs::is_root;
use crate::local_node::node_beside;
use crate::support::wait_for;

/// Each container adds the name of its project to the data.
const SERVER: &str = "echo $PROJECT >> /data/writers; exec sleep 1000";

fn save(shop: &ComposeFolder, volumes: &[&str]) {
    let mut db = shop.service(SERVER, json!({ "volumes": volumes, "network_mode": "none" }));
    db["environment"] = json!({ "PROJECT": "${COMPOSE_PROJECT_NAME}" });
    shop.save(&json!({ "services": { "db": db } }));
}

fn writers(shop: &ComposeFolder) -> Vec<String> {
    let text = fs::read_to_string(shop.path().join("data/writers")).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

#[test]
fn a_staging_copy_is_rejected_also_through_a_link() {
    let Some(shop) = ComposeFolder::new() else { return };
    let folder = shop.path().display().to_string();
    let _node = node_beside(&shop, &["--bootstrap", "--docker-host-paths", &folder]);
    save(&shop, &["./data:/data"]);
    shop.says(&["deploy"]);
    wait_for("the first write", || (!writers(&shop).is_empty()).then_some(()));
    symlink("data", shop.path().join("link")).expect("made");
    let staging = format!("{}-staging", shop.name);
    for (command, volume) in
        [("plan", "./data:/data"), ("deploy", "./data:/data"), ("deploy", "./link:/data")]
    {
        save(&shop, &[volume]);
        let output = shop.run(&[command, "-p", &staging]);
        assert_eq!(output.status.success(), command == "plan", "{output:?}");
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        // `plan` wraps its lines.
        let said = Vec::from_iter(said.split_whitespace()).join(" ");
        let owner = format!("service db in project {} writes there", shop.name);
        assert!(said.contains(&owner), "{command} {volume}: {said}");
    }
    assert_eq!(writers(&shop), std::slice::from_ref(&shop.name));
    shop.says(&["down"]);
}

#[test]
fn a_test_and_its_one_off_tasks_get_a_volume_and_share_the_source_code() {
    let Some(shop) = ComposeFolder::new() else { return };
    for file in ["data/PG_VERSION", "code/app.py"] {
        let path = shop.path().join(file);
        fs::create_dir(path.parent().expect("a parent")).expect("made");
        fs::write(path, "").expect("written");
    }
    save(&shop, &["./data:/data", "./code:/app"]);
    let task =
        ["compose", "run", "--rm", "-T", "db", "sh", "-c", "ls /app /data; echo task >> /data/writers"];
    let output = shop.run(
        &[&["with", "--isolate", "compose.yaml", "--", env!("CARGO_BIN_EXE_mesita")][..], &task].concat(),
    );
    let (listed, said) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{said}");
    assert_eq!(Vec::from_iter(listed.split_whitespace()), ["/app:", "app.py", "/data:", "writers"], "{said}");
    assert!(
        said.contains("an empty volume instead of the data in") && said.contains("is shared with the test"),
        "{said}"
    );
    assert_eq!(writers(&shop), [""; 0]);
}

/// Runs `mesita` with these arguments inside an isolated test. Returns its error output if it fails.
fn inside_test(shop: &ComposeFolder, line: &str) -> Result<(), String> {
    let with = ["with", "--isolate", "compose.yaml", "--", env!("CARGO_BIN_EXE_mesita")];
    let output = shop.run(&Vec::from_iter(with.into_iter().chain(line.split(' '))));
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

#[test]
fn no_command_inside_a_test_writes_to_the_developers_folder() {
    let Some(shop) = ComposeFolder::new() else { return };
    fs::create_dir(shop.path().join("data")).expect("made");
    fs::write(shop.path().join("data/PG_VERSION"), "").expect("written");
    save(&shop, &["./data:/data"]);
    for line in ["compose up -d", "up -d"] {
        let printed = inside_test(&shop, line).expect_err(line);
        assert!(printed.contains("inside an isolated test"), "{line}: {printed}");
    }
    assert_eq!(inside_test(&shop, "run db touch /data/writers"), Ok(()));
    assert!(!shop.path().join("data/writers").exists());
}

#[test]
fn no_command_inside_a_test_removes_the_developers_volume() {
    let Some(shop) = ComposeFolder::new() else { return };
    let volume = format!("{}-fixed", shop.name);
    let db = shop.service("exec sleep 1000", json!({ "volumes": ["data:/data"], "network_mode": "none" }));
    shop.save(&json!({ "services": { "db": db }, "volumes": { "data": { "name": volume } } }));
    shop.says(&["up", "-d"]);
    shop.says(&["down"]);
    for line in ["compose down -v", "down --volumes"] {
        let outcome = inside_test(&shop, line);
        assert_eq!(engine("GET", &format!("/volumes/{volume}"), b"").0, 200, "{line}: {outcome:?}");
    }
}

#[test]
fn a_renamed_service_does_not_start_next_to_its_predecessor_on_one_volume() {
    let Some(shop) = ComposeFolder::new() else { return };
    let save = |name: &str| {
        let db =
            shop.service("exec sleep 1000", json!({ "volumes": ["data:/data"], "network_mode": "none" }));
        shop.save(&json!({ "services": { name: db }, "volumes": { "data": {} } }));
    };
    save("db");
    shop.says(&["up", "-d"]);
    save("postgres");
    for command in [&["deploy"][..], &["compose", "up", "-d"]] {
        let output = shop.run(command);
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && printed.contains("postgres would write to"), "{printed}");
    }
    assert_eq!(["db", "postgres"].map(|name| shop.containers(name).len()), [1, 0]);
    shop.says(&["deploy", "--remove-orphans"]);
    assert_eq!(["db", "postgres"].map(|name| shop.containers(name).len()), [0, 1]);
}

/// `db` writes to `./data`, which has a backup, and `proxy` reads it.
fn save_with_backup(shop: &ComposeFolder) {
    let backup = json!({ "to": "node:one", "schedule": "0 0 29 2 *", "pause": true, "verify_command": "test -s /data/rows" });
    let data =
        json!({ "type": "bind", "source": "./data", "target": "/data", "x-mesita": { "backup": backup } });
    let service =
        |volume| shop.service("exec sleep 1000", json!({ "volumes": [volume], "network_mode": "none" }));
    shop.save(&json!({ "services": { "db": service(data), "proxy": service(json!("./data:/www:ro")) } }));
}

#[test]
fn a_bind_mount_is_backed_up_restored_and_missed_like_a_volume() {
    let Some(shop) = is_root().then(ComposeFolder::new).flatten() else { return };
    let folder = shop.path().display().to_string();
    let _node = node_beside(&shop, &["--bootstrap", "--name", "one", "--docker-host-paths", &folder]);
    let volume = format!("{}_data", shop.name);
    let write = |text: &str| fs::write(shop.path().join("data/rows"), text).expect("written");
    let rows = || fs::read_to_string(shop.path().join("data/rows")).expect("read");
    save_with_backup(&shop);
    shop.says(&["volume", "backup-key", "recovery.key"]);
    shop.says(&["deploy"]);
    write("monday");
    shop.says(&["volume", "backup", &volume]);
    write("tuesday");
    shop.says(&["volume", "restore", &volume, "--yes"]);
    assert_eq!(rows(), "monday");
    assert!(shop.says(&["exec", "proxy", "cat", "/www/rows"]).contains("monday"));
    let old_copies = fs::read_dir(shop.path().join(".data.mesita/copies")).expect("listed");
    let old_rows =
        old_copies.map(|copy| fs::read_to_string(copy.expect("an entry").path().join("data/rows")));
    assert_eq!(Vec::from_iter(old_rows.map(Result::ok)), [Some("tuesday".to_owned())]);

    // As with Docker Compose, the folder outlives its volume.
    write("wednesday");
    shop.says(&["down", "--volumes"]);
    shop.says(&["deploy"]);
    shop.says(&["volume", "backup", &volume]);
    shop.says(&["restart"]);
    assert!(shop.says(&["exec", "db", "cat", "/data/rows"]).contains("wednesday"));

    shop.says(&["stop"]);
    fs::remove_dir_all(shop.path().join("data")).expect("removed");
    let output = shop.run(&["start", "--wait-timeout", "20"]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains(&volume), "{said}");
    shop.says(&["volume", "restore", &volume, "--yes"]);
    assert_eq!(rows(), "wednesday");
    shop.says(&["down", "--volumes"]);
    remove_volumes_named(&shop.name);
}
