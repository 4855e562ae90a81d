//! A service keeps its data in a bind mount. Neither a test nor a copy of its project may write there.

use std::fs;
use std::os::unix::fs::symlink;

use serde_json::json;

use crate::compose_folder::ComposeFolder;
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
        let owner = format!("the service db of the project {} writes there", shop.name);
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
        said.contains("an empty volume instead of the data in")
            && said.contains("the test shares the folder"),
        "{said}"
    );
    assert_eq!(writers(&shop), [""; 0]);
}
