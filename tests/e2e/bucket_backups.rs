//! Tests cluster backups to a bucket, with several nodes and an app that has a persistent volume.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::alerts::Webhook;
use crate::ingress::set_secret;
use crate::nodes::{Node, cli, found, three, token, wait_leader, wait_voters};
use crate::seaweed::{LOGIN, Seaweed};
use crate::support::{output_of, program, wait_for};

fn run(node: &Node, line: &str) -> String {
    let (has_succeeded, said) = cli(node, &line.split(' ').collect::<Vec<_>>());
    assert!(has_succeeded, "{line}: {said}");
    said
}

/// Creates the key of the backups, and the secret of the apps.
fn create_secrets(node: &Node, folder: &Path) {
    run(node, &format!("volume backup-key {}/recovery.key", folder.display()));
    set_secret(node, "password", "sesame");
}

/// Deploys a database with its secrets.
fn deploy(node: &Node, folder: &Path, store: &Seaweed) {
    create_secrets(node, folder);
    deploy_app(node, folder, "/db", &store.endpoint);
}

/// Deploys an app on the nodes with the attribute `disk:ssd`, which logs its data and its secret at each start.
fn deploy_app(node: &Node, folder: &Path, id: &str, s3_endpoint: &str) {
    deploy_with_format(node, folder, id, s3_endpoint, "archive");
}

fn deploy_with_format(node: &Node, folder: &Path, id: &str, s3_endpoint: &str, format: &str) {
    let policy = json!({
        "volume": "data", "to": "s3://backups", "s3Endpoint": s3_endpoint, "schedule": "0 0 29 2 *", "before": "true",
        "format": format,
    });
    let volume = json!({ "containerPath": "data", "persistent": { "size": 64 }, "mode": "RW" });
    let app = json!({
        "id": id, "cmd": "echo $(cat data/rows) $PASSWORD >>$OUT/starts; exec sleep 1000", "cpus": 0.1, "mem": 32,
        "env": { "OUT": folder, "PASSWORD": { "secret": "own" } }, "secrets": { "own": { "source": "password" } },
        "container": { "type": "MESOS", "volumes": [volume] }, "constraints": [["disk", "IS", "ssd"]],
        "labels": { "mesita/backups": json!([policy]).to_string() },
    });
    fs::write(folder.join("app.json"), app.to_string()).expect("written");
    run(node, &format!("deploy {}/app.json", folder.display()));
}

fn join_with_ssd(first: &Node, data: &Path) -> Node {
    let join = ["--join", &first.peer(), "--token-file", &token(&first.data, "agent")];
    Node::start(data, &[&join[..], &["--roles", "agent", "--agent-attributes", "disk:ssd"]].concat())
}

/// Restores the cluster into the directory `new`. Returns that, and the file with the join token.
fn restore(folder: &Path, store: &Seaweed) -> (PathBuf, String) {
    let ((new, answer), file) = (restore_as_json(folder, store), folder.join("token"));
    assert_eq!([&answer["later_restores"], &answer["unchecked_volumes"]], [&json!([]); 2]);
    fs::write(&file, answer["join_token"].as_str().expect("a token")).expect("written");
    (new, file.display().to_string())
}

fn restore_as_json(folder: &Path, store: &Seaweed) -> (PathBuf, Value) {
    let line = format!(
        "cluster restore s3://backups --s3-endpoint {} --key-file recovery.key --data-dir new --yes --json",
        store.endpoint
    );
    let attempt = |login: &str| {
        let login = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"]
            .into_iter()
            .zip(login.split(':').chain([""]));
        output_of(program().args(line.split(' ')).current_dir(folder).envs(login))
    };
    for (login, words) in [(":", "AWS_ACCESS_KEY_ID"), ("key:wrong", "403")] {
        let refused = attempt(login);
        assert!(!refused.status.success() && format!("{refused:?}").contains(words), "{refused:?}");
    }
    let output = attempt(LOGIN);
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("downloading the cluster state"), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("to test disaster recovery"), "{output:?}");
    (folder.join("new"), serde_json::from_slice(&output.stdout).expect("JSON"))
}

/// Runs `volume restore --lost` while the restore of `volume` is waiting for the store.
fn restore_lost_during_another_restore(
    node: &Node,
    store: &Seaweed,
    volume: &str,
    folder: &Path,
) -> (bool, String) {
    store.signal("STOP");
    run(node, &format!("volume restore {volume} --yes --detach"));
    let log = folder.join("lost.log");
    let mut command = program();
    command.args(["volume", "restore", "--lost", "--yes", "--addr", &node.master()]);
    let mut child = command.stderr(fs::File::create(&log).expect("a file")).spawn().expect("it starts");
    let said = || fs::read_to_string(&log).expect("readable");
    wait_for("the note", || said().contains("in progress").then_some(()));
    store.signal("CONT");
    (child.wait().expect("it exits").success(), said())
}

#[test]
fn the_volume_of_a_lost_agent_node_returns_once_a_machine_fits_and_its_archive_is_whole() {
    let Some(store) = Seaweed::start() else { return };
    let (folder, data, first) = found();
    let (folder, agent) = (folder.path(), join_with_ssd(&first, &data[1]));
    set_secret(&first, "backup/s3", LOGIN);
    deploy(&first, folder, &store);
    let has_started =
        |wanted: &str| (fs::read_to_string(folder.join("starts")).ok()? == wanted).then_some(());
    wait_for("the first start", || has_started("sesame\n"));
    let volume = run(&first, "volume ls --quiet");
    fs::write(agent.data.join("agent-0/work/volumes/roles/marathon").join(&volume).join("rows"), "Ada")
        .expect("written");
    wait_for("the schedule", || run(&first, "volume backups").contains("is backed up").then_some(()));
    run(&first, &format!("volume backup {volume}"));
    drop((first, agent));

    let (new, token) = restore(folder, &store);
    let first = Node::start(&new, &[]);
    let lost = |flag| cli(&first, &["volume", "restore", "--lost", flag]);
    wait_for("the refusal", || {
        Some(lost("--yes")).filter(|(is_done, said)| !is_done && said.contains("ssd"))
    });
    let _second = Node::start(
        &data[2],
        &["--join", &first.peer(), "--token-file", &token, "--agent-attributes", "disk:ssd"],
    );
    wait_voters(&first, 2);
    wait_for("the plan", || lost("--dry-run").0.then_some(()));

    let key = store.keys_in("").into_iter().find(|key| key.ends_with(".age")).expect("an archive");
    let good = store.read(&key);
    store.write(&key, &good[..good.len() - 1]);
    let (is_done, said) = lost("--yes");
    assert!(!is_done && said.contains("is corrupt") && said.contains("--from NUMBER"), "{said}");
    let (is_done, said) = restore_lost_during_another_restore(&first, &store, &volume, folder);
    assert!(!is_done && said.contains("is corrupt"), "{said}");
    store.write(&key, &good);
    run(&first, "volume restore --lost");
    wait_for("one more start, with the data", || has_started("sesame\nAda sesame\n"));
}

#[test]
fn a_failed_backup_of_the_cluster_is_an_incident_that_the_next_leader_ends() {
    let Some(store) = Seaweed::start() else { return };
    let ((folder, mut nodes), webhook) = (three(), Webhook::start(200));
    let _agent = join_with_ssd(&nodes[0], &folder.path().join("agent"));
    run(&nodes[0], &format!("alert add {}", webhook.url));
    set_secret(&nodes[0], "backup/s3", "key:revoked");
    deploy(&nodes[0], folder.path(), &store);
    let next_message = || {
        std::iter::repeat_with(|| webhook.expect(""))
            .find(|text| text.contains("backup of the cluster"))
            .expect("endless")
    };
    assert!(next_message().contains("403"));

    nodes.remove(wait_leader(&nodes, &[0, 1, 2])).kill();
    let leader = &nodes[wait_leader(&nodes, &[0, 1])];
    assert!(run(leader, "volume backups").contains("has not been written yet"));
    set_secret(leader, "backup/s3", LOGIN);
    // The first leader may have died before it recorded that its message had arrived.
    while next_message().contains("403") {}
    assert!(restore(folder.path(), &store).0.join("secret-keys").exists());
}

#[test]
fn a_bucket_that_stalls_does_not_keep_the_cluster_out_of_another_one() {
    let Some(store) = Seaweed::start() else { return };
    let (folder, data, first) = found();
    let (folder, _agent) = (folder.path(), join_with_ssd(&first, &data[1]));
    set_secret(&first, "backup/s3", LOGIN);
    create_secrets(&first, folder);

    let stalled = TcpListener::bind("127.0.0.1:0").expect("a port");
    stalled.set_nonblocking(true).expect("a socket");
    deploy_app(&first, folder, "/archive", &format!("http://{}", stalled.local_addr().expect("an address")));
    let _unanswered = wait_for("the first request", || stalled.accept().ok());
    deploy_app(&first, folder, "/db", &store.endpoint);

    wait_for("the state in the other bucket", || (!store.keys_in("cluster").is_empty()).then_some(()));
    let listed = run(&first, "volume backups");
    assert!(!listed.contains("failed"), "the stalled request has ended first: {listed}");
    let listed = crate::masters::get(&first.master(), mesita::api::transfers::BACKUPS_PATH).1.to_string();
    assert!(listed.contains("listing the bucket"), "the stalled upload shows no progress: {listed}");
    assert!(stalled.accept().is_err(), "the stalled bucket got a second attempt");
}

#[test]
fn a_restore_finds_the_volume_backups_that_are_newer_than_its_cluster_backup() {
    for format in ["archive", "restic"] {
        let Some(store) = Seaweed::start() else { return };
        let (folder, data, first) = found();
        let (folder, agent) = (folder.path(), join_with_ssd(&first, &data[1]));
        set_secret(&first, "backup/s3", LOGIN);
        create_secrets(&first, folder);
        deploy_with_format(&first, folder, "/db", &store.endpoint, format);
        wait_for("the schedule", || run(&first, "volume backups").contains("is backed up").then_some(()));
        let volume = run(&first, "volume ls --quiet");
        let rows = agent.data.join("agent-0/work/volumes/roles/marathon").join(&volume).join("rows");
        let states =
            || Vec::from_iter(store.keys_in("cluster").into_iter().flat_map(|id| store.keys_in(&id)));
        let back_up = |text: &str| {
            fs::write(&rows, text).expect("written");
            run(&first, &format!("volume backup {volume}"));
        };
        back_up("Ada");
        let earlier = states();
        back_up("Ada Grace");
        drop((first, agent));
        states().iter().filter(|key| !earlier.contains(key)).for_each(|key| store.remove(key));

        let (new, answer) = restore_as_json(folder, &store);
        let command = answer["later_restores"][0].as_str().unwrap_or_else(|| panic!("{format}: {answer}"));
        let first = Node::start(&new, &["--agent-attributes", "disk:ssd"]);
        let script = format!("echo {} --yes", command.trim_start_matches("mesita "));
        let unquoted = output_of(Command::new("sh").args(["-c", &script])).stdout;
        let line = String::from_utf8(unquoted).expect("text");
        wait_for("a node", || cli(&first, &["volume", "restore", "--lost", "--dry-run"]).0.then_some(()));
        run(&first, line.trim_end());
        let has_newest =
            || fs::read_to_string(folder.join("starts")).ok()?.ends_with("Ada Grace sesame\n").then_some(());
        wait_for("a start with the newest data", has_newest);
    }
}
