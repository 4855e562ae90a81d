//! Runs the current binary on data directories written by earlier versions (`testdata/formats`).

use std::io::Read as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use mesita_base::id::NodeId;
use mesita_registry::core::VERSION;
use mesita_registry::run::read_stopped_registry;
use mesita_storage::SledStore;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::docker_engine::{has_engine, request};
use crate::engine::{Image, engine};
use crate::harness::needs::{Need, is_root};
use crate::ingress::https;
use crate::masters::get;
use crate::nodes::{Node, cli, give_identity};
use crate::ports::{free_address, free_port};
use crate::reaping::ContainerCleanup;
use crate::support::{Dev, file, program, wait_for};

/// Unpacks a data directory.
pub(crate) fn unpacked(name: &str) -> TempDir {
    let folder = tempfile::tempdir().expect("a directory");
    let archive = file(&format!("testdata/formats/{name}.tar.gz"));
    let status = Command::new("tar").arg("xzf").arg(archive).arg("-C").arg(folder.path()).status();
    assert!(status.expect("tar runs").success(), "{name}");
    folder
}

/// Runs a command that must succeed.
fn stdout_of(dev: &Dev, arguments: &[&str]) -> String {
    let output = dev.cli(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

fn json_of(dev: &Dev, arguments: &[&str]) -> Value {
    serde_json::from_str(&stdout_of(dev, &[arguments, &["--json"]].concat())).expect("JSON")
}

/// Waits until the app `/db` runs with these rows in its volume.
fn wait_for_rows(dev: &Dev, expected: &str) {
    wait_for(expected, || {
        let read = dev.cli(&["exec", "/db", "sh", "-c", "echo $(grep -v start data/rows)"]);
        (read.stdout == format!("{expected}\n").as_bytes()).then_some(())
    });
}

/// Checks that the program shows everything that the directory held, and stores it in the newest format.
fn goes_on(name: &str, masters: &str, framework: &str) {
    let folder = unpacked(name);
    let data = folder.path().to_str().expect("a path").to_owned();
    for start in ["from the old format", "from the new one"] {
        let dev = Dev::start(&["--data-dir", &data, "--masters", masters]);
        let apps = wait_for(&format!("the services of {name}, {start}"), || {
            let (status, body) = dev.get("/v2/apps");
            let apps = body["apps"].as_array().cloned().unwrap_or_default();
            let running =
                |id: &str| apps.iter().find(|app| app["id"] == id).map(|app| app["tasksRunning"].clone());
            let is_up = running("/web") == Some(json!(2)) && running("/shop/cart") == Some(json!(1));
            (status == 200 && is_up).then_some(apps)
        });
        let mut seen: Vec<(&str, u64)> = apps
            .iter()
            .map(|app| {
                (app["id"].as_str().unwrap_or_default(), app["instances"].as_u64().unwrap_or_default())
            })
            .collect();
        seen.sort_unstable();
        assert_eq!(seen, [("/big", 1), ("/idle", 0), ("/shop/cart", 1), ("/web", 2)]);
        assert_eq!(dev.get("/v2/info").1["frameworkId"], json!(framework), "it is another framework");
        let (_, deployments) = dev.get("/v2/deployments");
        assert_eq!(deployments.as_array().map(Vec::len), Some(1), "what waited still waits: {deployments}");
        let status = wait_for("commands of the newest version", || {
            let (_, status) = dev.get("/mesita/v1/cluster");
            (status["command_version"] == json!(VERSION)).then_some(status)
        });
        assert_eq!(status["masters"].as_array().map(|all| all.len().to_string()).as_deref(), Some(masters));
        dev.stop("TERM");
    }
}

#[test]
fn a_directory_of_the_first_version_goes_on() {
    goes_on("1-first", "1", "5df4a460-594a-4f67-9a87-6b67f5bf125b-0000");
}

#[test]
fn a_directory_of_the_second_version_goes_on() {
    goes_on("2-forgets-agents", "1", "4b3d62b4-499d-40fb-af7c-89f012f82f01-0000");
}

#[test]
fn a_directory_of_the_third_version_goes_on() {
    goes_on("3-masters", "1", "f561663b-4d6e-4144-8877-8e8e8c047061-0000");
}

#[test]
fn a_directory_of_the_fourth_version_goes_on() {
    goes_on("4-marks", "1", "ec5539ab-fb3a-40aa-971f-aed0cf016173-0000");
}

#[test]
fn a_directory_of_the_fifth_version_goes_on() {
    goes_on("5-journal", "1", "6e890210-c4e0-4a70-85af-ccfda817f9fb-0000");
}

#[test]
fn a_directory_of_the_seventh_version_goes_on() {
    goes_on("7-authority", "1", "b3eb470c-cd8b-4768-82a0-d7a7f34d9bb6-0000");
}

#[test]
fn a_directory_of_the_tenth_version_has_its_project_pod_secret_and_volume() {
    let folder = unpacked("10-projects");
    let dev = Dev::start(&["--data-dir", folder.path().to_str().expect("a path")]);
    wait_for("the row of the volume and the secret, in a new task", || {
        let read = dev.cli(&["exec", "/db", "sh", "-c", "echo $(cat data/row) $PASSWORD"]);
        (read.stdout == b"written-by-50f317f open-sesame\n").then_some(())
    });
    wait_for("the pod", || (dev.get("/v2/pods/pair::status").1["status"] == "STABLE").then_some(()));
    wait_for("both instances", || (dev.get("/v2/apps/web").1["app"]["tasksRunning"] == 2).then_some(()));
    assert_eq!(dev.get("/v2/apps/notes/db").1["app"]["labels"]["mesita/project"], "notes");
    assert_eq!(dev.get("/v2/info").1["frameworkId"], "2149a510-59e8-4225-b3b5-df2a7ddfdb50-0000");
}

#[test]
fn a_directory_of_the_eleventh_version_has_its_moved_volume_backups_and_schedule() {
    const VOLUME: &str = "db#data#3a49d7ea-264e-428f-a45a-5e01f1e181b0";
    let folder = unpacked("11-volumes");
    let dev = Dev::start(&["--data-dir", folder.path().to_str().expect("a path"), "--agents", "2"]);
    let run = |arguments: &[&str]| stdout_of(&dev, arguments);
    let has_rows = |expected: &str| wait_for_rows(&dev, expected);
    has_rows("before-the-move after-the-move after-the-backups");
    let listed = json_of(&dev, &["volume", "backups"]);
    assert_eq!(listed["schedules"][0]["schedule"]["cron"], "0 0 29 2 *", "{listed}");
    assert_eq!(listed["backups"][0]["number"], 3, "{listed}");
    let copies = wait_for("the stamps of both copies", || {
        let copies = dev.get("/mesita/v1/volume-copies").1["volumes"][0]["copies"].clone();
        (copies[0]["stamp"].is_object() && copies[1]["stamp"].is_object()).then_some(copies)
    });
    let id = |number: usize| copies[number]["stamp"]["id"].as_str().expect("an id");
    // The files in the backups belong to root.
    if !is_root() {
        return;
    }
    run(&["volume", "restore", VOLUME, "--yes"]);
    has_rows("before-the-move after-the-move");
    run(&["volume", "use", VOLUME, id(1)]);
    has_rows("before-the-move");
    let archive = file("testdata/formats/volume-archive-1.tar");
    run(&["volume", "restore", VOLUME, "--yes", "--from", archive.to_str().expect("a path")]);
    has_rows("before-the-move after-the-move");
    assert_eq!(dev.cli(&["exec", "/db", "readlink", "data/link"]).stdout, b"rows\n");
    run(&["volume", "use", VOLUME, id(0)]);
    has_rows("before-the-move after-the-move after-the-backups");
}

#[test]
fn a_directory_of_the_eleventh_version_has_its_releases_job_quota_backup_and_certificate() {
    let folder = unpacked("11-releases");
    let secure = free_address(6);
    let dev = Dev::start_with(
        &["--data-dir", folder.path().to_str().expect("a path"), "--agents", "2"],
        &[("MESITA_INGRESS_HTTP_ADDR", "off"), ("MESITA_INGRESS_HTTPS_ADDR", &secure.to_string())],
    );
    wait_for_rows(&dev, "before-the-move after-the-move after-the-backup");

    let mode = || dev.get("/v2/apps/notes/editor").1["app"]["env"]["MODE"].clone();
    let releases = json_of(&dev, &["releases", "-p", "notes"]);
    assert_eq!(releases["releases"][0]["changes"]["editor"]["differences"], json!(["env.MODE"]));
    assert_eq!(mode(), "two");
    stdout_of(&dev, &["rollback", "-p", "notes"]);
    assert_eq!(mode(), "one");

    let role = &json_of(&dev, &["quota", "ls"])["roles"][2];
    assert_eq!(role["name"], "notes");
    assert_eq!(role["quota"]["limit"], json!({ "cpus": 2.0, "mem": 512.0 }));

    let history = json_of(&dev, &["job", "history", "/report"]);
    let first = history["runs"].as_array().expect("runs").iter().find(|run| run["number"] == 1);
    assert_eq!(first.expect("the stored run")["outcome"], "succeeded");
    assert_eq!(stdout_of(&dev, &["job", "run", "/report"]), "reported\n");

    let scheduled = &json_of(&dev, &["volume", "backups"])["schedules"][0];
    assert_eq!(scheduled["schedule"]["keep"], 3);
    // The files in the backup belong to root.
    if is_root() {
        let volume = scheduled["volume"].as_str().expect("a name");
        stdout_of(&dev, &["volume", "restore", volume, "--from", "2", "--yes"]);
        wait_for_rows(&dev, "before-the-move after-the-move");
    }

    // Other tests use the ports that the agents offer, so the task takes a free one.
    let port = free_port();
    let app = json!({
        "id": "/web", "cpus": 0.1, "mem": 64, "portDefinitions": [],
        "cmd": format!("exec \"$MESITA_EXE\" demo-web --host 127.0.0.1 --port {port}"),
        "labels": { "HAPROXY_0_VHOST": "notes.example", "HAPROXY_0_BACKEND_PORT": port.to_string() },
    });
    assert_eq!(dev.send("POST", "/v2/apps", &app).0, 201);
    let certificate = stdout_of(&dev, &["secret", "show", "--reveal", "ingress/certificates/notes"]);
    wait_for("a page with the stored certificate", || https(secure, "notes.example", "/", &certificate));
}

/// The content of a file in an image of the engine.
fn file_in_image(image: &Image, path: &str) -> Vec<u8> {
    let config = json!({ "Image": image.name, "Cmd": ["/none"] }).to_string();
    let container = engine("POST", "/containers/create", config.as_bytes()).1["Id"].clone();
    let container = format!("/containers/{}", container.as_str().expect("an ID"));
    let (_, archive) = request("GET", &format!("{container}/archive?path={path}"), b"");
    engine("DELETE", &container, b"");
    let mut archive = tar::Archive::new(archive.as_slice());
    let mut entry = archive.entries().expect("an archive").next().expect("a file").expect("readable");
    let mut content = Vec::new();
    entry.read_to_end(&mut content).expect("readable");
    content
}

#[test]
fn a_directory_of_the_thirteenth_version_has_the_layered_image_of_each_release() {
    if !Need::Docker.check(has_engine()) {
        return;
    }
    let images = ["9e8286d113cf6c2b", "d99a557f69f84b28"];
    let images = images.map(|pin| Image { name: format!("format-13-notes:mesita-{pin}") });
    let folder = unpacked("13-images");
    let data = folder.path().canonicalize().expect("a path");
    let _cleanup = ContainerCleanup(format!("mesita.owner={}", data.display()));
    give_identity(&data, NodeId::parse("8d8435e964b41c00").expect("an ID"), Duration::ZERO);
    let node = Node::start(&data, &["--name", "one"]);
    let run = |arguments: &[&str]| {
        let (has_succeeded, output) = cli(&node, arguments);
        assert!(has_succeeded, "{arguments:?}: {output}");
    };
    for (image, page) in images.iter().zip(["second-page\n", "first-page\n"]) {
        if page.starts_with("first") {
            run(&["rollback", "-p", "notes"]);
        }
        // The image has no program, so the agent only loads it.
        run(&["scale", "/notes/web=1", "--detach"]);
        let path = format!("/images/{}/json", image.name);
        wait_for("the image", || (engine("GET", &path, b"").0 == 200).then_some(()));
        assert_eq!(file_in_image(image, "/page"), page.as_bytes());
        assert!(file_in_image(image, "/base") == vec![0; 3_000_000]);
    }
}

#[test]
fn a_directory_of_three_masters_goes_on() {
    goes_on("3-three-masters", "3", "634297a0-04fc-4f4e-9aad-22f314ee6de5-0000");
}

#[test]
fn registries_of_nodes_are_read() {
    let folder = unpacked("3-nodes");
    let nodes = std::fs::read_dir(folder.path()).expect("readable").flatten();
    let registries: Vec<_> = nodes.map(|node| node.path().join("registry")).collect();
    assert!(registries.len() >= 2);
    for directory in registries {
        for _ in ["the old format", "the new one"] {
            let store = SledStore::open(&directory).expect("whole");
            let held = read_stopped_registry(&store).expect("trusted").expect("a registry");
            let apps: Vec<&String> = held.state.service().apps().keys().collect();
            assert!(apps.iter().any(|app| *app == "/web"), "{apps:?}");
            // The registry of a master that stopped early may lack the newest entries.
            assert!(held.state.masters().count() >= 2);
            assert_eq!(held.state.version(), 3);
        }
    }
}

#[test]
fn nodes_of_the_third_version_go_on() {
    let folder = unpacked("3-nodes");
    let mut nodes: Vec<Node> = Vec::new();
    for (name, id) in [("node-0", "43a61dc46554d78b"), ("node-1", "53c63e6a1fde212f")] {
        let data = folder.path().join(name);
        give_identity(&data, NodeId::parse(id).expect("an id"), Duration::ZERO);
        let others: Vec<String> = nodes.iter().map(Node::peer).collect();
        let join = others.first().map_or_else(Vec::new, |peer| vec!["--join", peer]);
        nodes.push(Node::start(&data, &join));
    }
    for node in &nodes {
        wait_for("the app, and commands of the newest version", || {
            let (_, status) = get(&node.master(), "/mesita/v1/cluster");
            let app = get(&node.master(), "/v2/apps/web").0;
            (app == 200 && status["command_version"] == json!(VERSION)).then_some(())
        });
    }
}

#[test]
fn a_newer_format_is_refused_and_left_alone() {
    let folder = tempfile::tempdir().expect("a directory");
    let data = folder.path().to_str().expect("a path").to_owned();
    Dev::start(&["--data-dir", &data]).stop("TERM");
    let format = folder.path().join("registry/format");
    std::fs::write(&format, "99\n").expect("writable");
    let listed = |at: &Path| -> Vec<String> {
        let entries = std::fs::read_dir(at).expect("readable").flatten();
        let mut names: Vec<String> =
            entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        names.sort_unstable();
        names
    };
    let before = listed(&folder.path().join("registry"));
    let output = program().args(["dev", "--json", "--data-dir", &data]).output().expect("the program runs");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && said.contains("99") && said.contains("upgrade"), "{said}");
    assert_eq!(listed(&folder.path().join("registry")), before);
    let document: Value = serde_json::from_str(said.lines().last().unwrap_or_default()).unwrap_or_default();
    assert!(document["error"]["message"].is_string(), "{said}");
}
