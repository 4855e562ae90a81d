//! Restores the backups in `testdata/formats/12-*` and `14-*`. Their files are owned by other users, so the tests need
//! root.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesita_base::id::NodeId;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::alerts::Webhook;
use crate::compose_folder::ComposeFolder;
use crate::engine::{engine, remove_volumes_named};
use crate::formats::unpacked;
use crate::harness::needs::is_root;
use crate::ingress::{http, set_secret};
use crate::nodes::{Node, cli, command, give_identity};
use crate::ports::free_address;
use crate::seaweed::{LOGIN, Seaweed};
use crate::support::{file, output_of, own_run_id, program, wait_for};

const RECOVERY_KEY: &str = "testdata/formats/12-recovery.key";
const NODE_ID: &str = "5673df21ea57f397";
const CLUSTER_ID: &str = "a7342055-9186-48ff-9ac0-47cc6ea72321";

/// Starts the node `one`. Its state names `alerts.example` and `s3.example`, so a server of the test answers as its proxy.
fn start_behind_proxy(data: &Path, proxy: &str) -> Node {
    start_with_ingress(data, proxy, "off")
}

fn start_with_ingress(data: &Path, proxy: &str, http_address: &str) -> Node {
    let mut command = command(data, &["--name", "one"]);
    command.env("MESITA_INGRESS_HTTP_ADDR", http_address).env("MESITA_INGRESS_HTTPS_ADDR", "off");
    command.envs(["http_proxy", "HTTP_PROXY"].map(|name| (name, proxy)));
    command.envs(["no_proxy", "NO_PROXY"].map(|name| (name, "127.0.0.0/8")));
    Node::of(data, command.env("MESITA_RUN_ID", own_run_id()))
}

fn run(node: &Node, line: &str) -> String {
    let (has_succeeded, said) = cli(node, &Vec::from_iter(line.split(' ')));
    assert!(has_succeeded, "{line}: {said}");
    said
}

fn list(node: &Node, line: &str, key: &str) -> Vec<Value> {
    let answer: Value = serde_json::from_str(&run(node, &format!("{line} --json"))).expect("JSON");
    answer[key].as_array().expect(key).clone()
}

/// Waits until an app runs with its secret, and with these rows in its volume.
fn wait_for_rows(node: &Node, app: &str, rows: &str) {
    wait_for(&format!("{rows} in {app}"), || {
        let (_, said) = cli(node, &["exec", app, "sh", "-c", "echo $PASSWORD $(cat data/rows)"]);
        (said == format!("open-sesame {rows}")).then_some(())
    });
}

#[test]
fn a_directory_of_the_twelfth_version_has_its_replicas_alert_and_declared_backups() {
    const REPLICAS: [&str; 2] = ["/shop/db-1", "/shop/db-2"];
    if !is_root() {
        return;
    }
    let folder = unpacked("12-replicas");
    give_identity(folder.path(), NodeId::parse(NODE_ID).expect("an id"), Duration::ZERO);
    let webhook = Webhook::start(200);
    let node = start_behind_proxy(folder.path(), &webhook.url);

    let message = webhook.expect("POST http://alerts.example/hook");
    assert!(message.contains("PROBLEM") && message.contains("report"), "{message}");

    for replica in REPLICAS {
        wait_for_rows(&node, replica, "before-the-backup after-the-backup");
    }
    wait_for("the roles", || {
        let services = list(&node, "ps", "services");
        let roles = Vec::from_iter(services.iter().filter_map(|service| service["role"].as_str()));
        (roles == ["primary", "secondary"]).then_some(())
    });

    let schedules = list(&node, "volume backups", "schedules");
    assert_eq!(Vec::from_iter(schedules.iter().map(|schedule| &schedule["declaredBy"])), REPLICAS);
    for schedule in &schedules {
        assert_eq!(schedule["schedule"]["hooks"]["before"], "true");
        assert_eq!(schedule["retention"]["weekly"], 4);
    }
    // The node makes up for a scheduled backup that it has missed since the directory was written.
    wait_for("the end of all transfers", || {
        let transfers = list(&node, "volume transfers", "transfers");
        transfers.iter().all(|transfer| transfer["ended"].is_string()).then_some(())
    });
    // One replica is restored alone only while the others are stopped.
    run(&node, "scale /shop/db-1 0");
    let volume = schedules[1]["volume"].as_str().expect("a name");
    run(&node, &format!("volume restore {volume} --from 1 --yes"));
    wait_for_rows(&node, "/shop/db-2", "before-the-backup");
}

/// Copies the files below `root/prefix` into the bucket.
fn upload(store: &Seaweed, root: &Path, prefix: &str) {
    for entry in fs::read_dir(root.join(prefix)).expect("a directory") {
        let entry = entry.expect("an entry");
        let key = format!("{prefix}/{}", entry.file_name().to_string_lossy());
        if entry.path().is_dir() {
            upload(store, root, &key);
        } else {
            store.write(&key, &fs::read(entry.path()).expect("read"));
        }
    }
}

/// Uploads the bucket of a format version, and restores its cluster into the subdirectory `node`.
fn restore_bucket(version: u32, store: &Seaweed) -> TempDir {
    let folder = unpacked(&format!("{version}-bucket"));
    upload(store, folder.path(), "shop");
    let mut restore = program();
    restore.args(["cluster", "restore", "s3://backups/shop", "--yes", "--s3-endpoint", &store.endpoint]);
    restore.arg("--key-file").arg(file(&format!("testdata/formats/{version}-recovery.key")));
    restore.arg("--data-dir").arg(folder.path().join("node"));
    restore.envs(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].into_iter().zip(LOGIN.split(':')));
    let output = output_of(restore.env_remove("AWS_SESSION_TOKEN"));
    assert!(output.status.success(), "{output:?}");
    folder
}

#[test]
fn a_bucket_of_the_twelfth_version_brings_back_its_cluster_and_volume() {
    let Some(store) = is_root().then(Seaweed::start).flatten() else { return };
    let folder = restore_bucket(12, &store);
    let data = folder.path().join("node");
    let archives = fs::read_dir(data.join("archives")).expect("a directory");
    assert_eq!(archives.count(), 2, "the image and the file of the project `notes`");

    let node = start_behind_proxy(&data, &store.endpoint);
    wait_for("the plan", || cli(&node, &["volume", "restore", "--lost", "--dry-run"]).0.then_some(()));
    run(&node, "volume restore --lost --yes");
    wait_for_rows(&node, "/uploads", "in-the-bucket");
    assert!(run(&node, "cluster status --json").contains(CLUSTER_ID));
    assert!(run(&node, "image ls").contains("notes"));
    assert_eq!(list(&node, "releases -p notes", "releases").len(), 1);
    assert_eq!(list(&node, "alert ls", "receivers")[0]["name"], "chat");
    assert_eq!(list(&node, "volume backups", "schedules")[0]["declaredBy"], "/uploads");
}

fn volume_of(node: &Node, app: &str) -> String {
    let names = run(node, "volume ls --quiet");
    names.lines().find(|name| name.starts_with(app)).expect("a volume").to_owned()
}

#[test]
fn a_directory_of_the_fourteenth_version_has_its_rules_history_and_restic_repository() {
    let Some(store) = is_root().then(Seaweed::start).flatten() else { return };
    let folder = unpacked("14-restic");
    give_identity(folder.path(), NodeId::parse("5a779dc0e3671a12").expect("an ID"), Duration::ZERO);
    let ingress = free_address(6);
    let node = start_with_ingress(folder.path(), &store.endpoint, &ingress.to_string());
    wait_for_rows(&node, "/db", "first second third");

    let history = run(&node, "events --since 2027-01-01T00:00:00Z --until 2027-01-10T05:44:00Z");
    assert!(history.contains("PUT /secrets/v1/secret/default/users"), "{history}");
    wait_for("the protected route", || {
        TcpStream::connect(ingress).ok()?;
        (http(ingress, "admin.example", "/").0 == 401).then_some(())
    });

    // The node makes up for a scheduled backup that it has missed since the directory was written.
    wait_for("the end of all transfers of the volume", || {
        let mut transfers = list(&node, "volume transfers", "transfers");
        transfers.retain(|transfer| transfer["services"] == json!(["/db"]));
        transfers.iter().all(|transfer| transfer["ended"].is_string()).then_some(())
    });
    let volume = volume_of(&node, "db");
    // The new snapshot reuses the data of the stored ones.
    run(&node, &format!("volume backup {volume}"));
    let mut backups = list(&node, "volume backups", "backups");
    backups.retain(|backup| backup["volumes"] == json!([volume]));
    let newest = backups.last().and_then(|backup| backup["number"].as_u64()).expect("a number");
    for (backup, rows) in [(1, "first"), (2, "first second"), (newest, "first second third")] {
        run(&node, &format!("volume restore {volume} --from {backup} --yes"));
        wait_for_rows(&node, "/db", rows);
        assert_eq!(cli(&node, &["exec", "/db", "sh", "-c", "tail -n1 data/unchanged"]).1, "1000");
    }
}

#[test]
fn a_bucket_of_the_fourteenth_version_brings_back_its_cluster_and_restic_snapshots() {
    let Some(store) = is_root().then(Seaweed::start).flatten() else { return };
    let folder = restore_bucket(14, &store);
    let node = start_behind_proxy(&folder.path().join("node"), &store.endpoint);
    wait_for("the plan", || cli(&node, &["volume", "restore", "--lost", "--dry-run"]).0.then_some(()));
    // The backups of `/db` were on the lost node.
    let (has_succeeded, said) = cli(&node, &["volume", "restore", "--lost", "--yes"]);
    assert!(!has_succeeded && said.contains("no restic repository at node:one"), "{said}");
    wait_for_rows(&node, "/uploads", "first second");
    run(&node, &format!("volume restore {} --from 3 --yes", volume_of(&node, "uploads")));
    wait_for_rows(&node, "/uploads", "first");
}

/// A new cluster with the recovery key, and a service with one volume.
struct NewCluster {
    node: Node,
    folder: ComposeFolder,
}

impl NewCluster {
    /// `None` if the test is skipped.
    fn start() -> Option<Self> {
        let folder = is_root().then(ComposeFolder::new)??;
        let db = folder.service("exec sleep 1000", json!({ "volumes": ["data:/data"] }));
        folder.save(&json!({ "services": { "db": db }, "volumes": { "data": null } }));
        let data = folder.path().join("node");
        let node = Node::of(&data, command(&data, &["--bootstrap"]).env("MESITA_RUN_ID", own_run_id()));
        let cluster = Self { node, folder };
        cluster.folder.says(&["deploy", "--addr", &cluster.node.master()]);
        let key = fs::read_to_string(file(RECOVERY_KEY)).expect("read");
        set_secret(&cluster.node, "backup-recovery-key", &key);
        Some(cluster)
    }

    /// Restores an archive, and returns the directory of the volume.
    fn restore(&self, name: &str) -> PathBuf {
        let volume = format!("{}_data", self.folder.name);
        let archive = file("testdata/formats").join(name).display().to_string();
        let address = self.node.master();
        self.folder.says(&["volume", "restore", &volume, "--from", &archive, "--yes", "--addr", &address]);
        let (_, found) = engine("GET", &format!("/volumes/{volume}"), b"");
        PathBuf::from(found["Mountpoint"].as_str().expect("a volume"))
    }
}

impl Drop for NewCluster {
    fn drop(&mut self) {
        self.folder.run(&["down", "--volumes", "--yes", "--addr", &self.node.master()]);
        remove_volumes_named(&self.folder.name);
    }
}

fn assert_has_all_rows(path: &Path) {
    let expected: String = (1..=1000).map(|row| row.to_string() + "\n").collect();
    assert_eq!(fs::read_to_string(path).expect("read"), expected);
}

#[test]
fn an_encrypted_archive_of_the_twelfth_version_has_its_files_links_and_owners() {
    let Some(cluster) = NewCluster::start() else { return };
    let volume = cluster.restore("12-files.tar.zst.age");
    let metadata = |name: &str| fs::symlink_metadata(volume.join(name)).expect(name);

    assert_has_all_rows(&volume.join("rows"));
    let rows = metadata("rows");
    assert_eq!((rows.uid(), rows.gid()), (999, 998));
    assert_eq!(rows.mode() & 0o7777, 0o640);
    assert_eq!(rows.mtime(), 1_700_000_000);
    assert_eq!(metadata("hard-link").ino(), rows.ino());
    assert_eq!(fs::read_link(volume.join("link")).expect("a link"), Path::new("rows"));
    assert!(metadata("empty").is_dir());
    let sparse = fs::read(volume.join("sparse")).expect("read");
    assert_eq!(sparse.strip_prefix(vec![0; 1 << 20].as_slice()), Some(b"end".as_slice()));
}

#[test]
fn an_encrypted_dump_of_the_twelfth_version_is_loaded_by_its_own_command() {
    let Some(cluster) = NewCluster::start() else { return };
    let volume = cluster.restore("12-rows.dump.tar.zst.age");
    assert_has_all_rows(&volume.join("loaded"));
}
