//! Tests volume moves between nodes, volume backups, zone migrations, and moving instances as hosts and load change.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use mesita::client::http::{HttpClient, Token};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::framework_tasks::BatchJob;
use crate::harness::needs::is_root;
use crate::masters::get;
use crate::nodes::{Node, cli, command, masters_of, token, wait_leader, wait_voters};
use crate::remote::admin_token;
use crate::seaweed::{LOGIN, Seaweed};
use crate::support::{DEADLINE, Dev, program, wait_for};

const NAMES: [&str; 3] = ["one", "two", "three"];
const ZONES: [&str; 3] = ["zone:east", "zone:east", "zone:west"];

/// Three nodes, and a service that counts in its volume. It also writes each number to a file outside, where a number would
/// repeat if the service ran twice or on old data.
struct CountingCluster {
    nodes: Vec<Node>,
    folder: TempDir,
    volume: String,
}

fn start_node(folder: &Path, number: usize, arguments: &[&str]) -> Node {
    let data = folder.join(NAMES[number]);
    let mut command = command(&data, arguments);
    Node::of(&data, command.args(["--name", NAMES[number], "--agent-attributes", ZONES[number]]))
}

impl CountingCluster {
    /// The service begins on the first node. It ends only while there is a file `may-end`, and is healthy only with `healthy`.
    fn start() -> Self {
        let folder = tempfile::tempdir().expect("a directory");
        let first = start_node(folder.path(), 0, &["--bootstrap"]);
        let mut counting = Self { nodes: vec![first], folder, volume: String::new() };
        ["may-end", "healthy"].into_iter().for_each(|gate| counting.set(gate, true));
        // SIGTERM goes to the process group, so it can end `wc` before that has printed.
        let script = "trap 'ends=1' TERM; touch data/log; until [ -n \"$ends\" ] && [ -e $OUT/may-end ]; do \
            n=$(wc -l < data/log) || continue; echo $n >> data/log; echo $n $MESOS_TASK_ID >> $OUT/numbers; sleep 0.05; done";
        let volume = json!({ "containerPath": "data", "persistent": { "size": 64 }, "mode": "RW" });
        let test = format!("test -e {}", counting.path("healthy").display());
        let check = json!({ "protocol": "COMMAND", "command": { "value": test }, "delaySeconds": 0, "intervalSeconds": 1, "timeoutSeconds": 20 });
        counting.deploy(&json!({
            "id": "/db", "cmd": script, "cpus": 0.1, "mem": 32, "env": { "OUT": counting.folder.path() },
            "container": { "type": "MESOS", "volumes": [volume] }, "healthChecks": [check], "taskKillGracePeriodSeconds": 100,
        }));
        counting.volume = counting.run(&["volume", "ls", "--quiet"]);
        let (peer, token) = (counting.nodes[0].peer(), token(&counting.nodes[0].data, "master"));
        for number in [1, 2] {
            counting.nodes.push(start_node(
                counting.folder.path(),
                number,
                &["--join", &peer, "--token-file", &token],
            ));
        }
        wait_voters(&counting.nodes[0], 3);
        wait_leader(&counting.nodes, &[0, 1, 2]);
        counting
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn set(&self, gate: &str, is_open: bool) {
        if is_open { fs::write(self.path(gate), "") } else { fs::remove_file(self.path(gate)) }
            .expect("changed");
    }

    /// The node that commands go to.
    fn desk(&self) -> &Node {
        self.nodes.last().expect("a node")
    }

    fn run(&self, arguments: &[&str]) -> String {
        let (has_succeeded, said) = cli(self.desk(), arguments);
        assert!(has_succeeded, "{arguments:?}: {said}");
        said
    }

    fn refusal(&self, arguments: &[&str]) -> String {
        let (has_succeeded, said) = cli(self.desk(), arguments);
        assert!(!has_succeeded, "{arguments:?}: {said}");
        said
    }

    fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&cli(self.desk(), &[arguments, &["--json"]].concat()).1).unwrap_or_default()
    }

    fn deploy(&self, app: &Value) {
        fs::write(self.path("app.json"), app.to_string()).expect("written");
        self.run(&["deploy", self.path("app.json").to_str().expect("a path")]);
    }

    fn volumes_of(&self, number: usize) -> PathBuf {
        self.path(NAMES[number]).join("agent-0/work/volumes")
    }

    fn copy_on(&self, number: usize) -> PathBuf {
        self.volumes_of(number).join("roles/marathon").join(&self.volume)
    }

    fn lines_on(&self, number: usize) -> usize {
        fs::read_to_string(self.copy_on(number).join("log")).unwrap_or_default().lines().count()
    }

    fn wait_for_counting_on(&self, number: usize) {
        let before = self.lines_on(number);
        wait_for(&format!("the service to count on {}", NAMES[number]), || {
            (self.lines_on(number) > before).then_some(())
        });
    }

    fn assert_no_number_repeats(&self) {
        let text = fs::read_to_string(self.path("numbers")).expect("numbers");
        let lines: Vec<&str> = text.lines().collect();
        let number = |line: &str| line.split(' ').next().and_then(|word| word.parse::<u64>().ok());
        assert_eq!(lines.windows(2).find(|pair| number(pair[0]) >= number(pair[1])), None);
    }

    fn wait_for_phase(&self, number: usize, phase: &str) {
        wait_for(&format!("the phase {phase} of transfer {number}"), || {
            let transfers = self.json(&["volume", "transfers"]);
            let transfer = transfers["transfers"].as_array()?.iter().find(|one| one["number"] == number)?;
            assert_ne!(transfer["phase"], "failed", "{transfer}");
            (transfer["phase"] == phase).then_some(())
        });
    }

    fn kill_and_restart(&mut self, number: usize) {
        self.nodes[number].kill();
        let new = start_node(self.folder.path(), number, &[]);
        // Dropping the old node would end its tasks.
        std::mem::forget(std::mem::replace(&mut self.nodes[number], new));
    }

    /// The number of tasks of an app on each node.
    fn spread(&self, app: &str) -> Vec<usize> {
        let agents = get(&self.desk().master(), "/slaves").1;
        let tasks = get(&self.desk().master(), "/tasks?limit=1000").1;
        let on = |name: &&str| {
            let agents = agents["slaves"].as_array().into_iter().flatten();
            let mut own = agents.filter(|agent| {
                agent["attributes"].as_object().into_iter().flatten().any(|(_, value)| value == name)
            });
            let id = own.next().map(|agent| &agent["id"]);
            let is_here = |task: &&Value| {
                task["name"] == app && task["state"] == "TASK_RUNNING" && Some(&task["slave_id"]) == id
            };
            tasks["tasks"].as_array().into_iter().flatten().filter(is_here).count()
        };
        NAMES.iter().map(on).collect()
    }
}

#[test]
fn a_move_goes_on_whoever_is_killed_in_whichever_phase() {
    let mut cluster = CountingCluster::start();
    fs::write(cluster.copy_on(0).join("large"), vec![7; 30_000_000]).expect("written");
    let victims = ["source", "target", "leader", "command"].into_iter();
    for (round, (victim, phase)) in victims
        .flat_map(|victim| ["copying", "finishing", "starting"].map(|phase| (victim, phase)))
        .enumerate()
    {
        let (from, to, leader) = (round % 3, (round + 1) % 3, wait_leader(&cluster.nodes, &[0, 1, 2]));
        ["may-end", "healthy"]
            .into_iter()
            .filter(|gate| *gate == "healthy" || phase != "starting")
            .for_each(|gate| cluster.set(gate, false));
        let mut command = program();
        command.args([
            "volume",
            "move",
            &cluster.volume,
            "--to",
            NAMES[to],
            "--addr",
            &cluster.desk().master(),
        ]);
        let mut command =
            command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the program starts");
        if phase == "copying" {
            // Nothing holds this phase, so the kill may also meet the next one.
            wait_for("the move to begin", || {
                cluster.json(&["volume", "transfers"])["transfers"].get(round).map(drop)
            });
        } else {
            cluster.wait_for_phase(round + 1, phase);
        }
        match victim {
            "source" => cluster.kill_and_restart(from),
            "target" => cluster.kill_and_restart(to),
            "leader" => cluster.kill_and_restart(leader),
            _ => command.kill().expect("killed"),
        }
        ["may-end", "healthy"].into_iter().for_each(|gate| cluster.set(gate, true));
        cluster.wait_for_phase(round + 1, "done");
        command.kill().and_then(|()| command.wait()).expect("it has ended");
        cluster.wait_for_counting_on(to);
        cluster.assert_no_number_repeats();
        assert_eq!(fs::metadata(cluster.copy_on(to).join("large")).expect("copied").len(), 30_000_000);
        assert!(cluster.lines_on(from) > 0, "the old copy stays");
    }
    cluster.run(&["volume", "rm", &cluster.volume, "--node", "two", "--yes"]);
    wait_for("the removal of the old copy", || (!cluster.copy_on(1).exists()).then_some(()));
    cluster.wait_for_counting_on(0);
}

/// A small file system. Dropping it unmounts it.
struct SmallDisk(PathBuf);

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let status = Command::new("umount").arg("--lazy").arg(&self.0).status();
        assert!(std::thread::panicking() || status.is_ok_and(|status| status.success()));
    }
}

#[test]
fn a_full_disk_at_the_target_ends_the_move_and_leaves_the_service_alone() {
    if !is_root() {
        return;
    }
    let cluster = CountingCluster::start();
    fs::create_dir_all(cluster.volumes_of(1)).expect("made");
    let mounted = Command::new("mount")
        .args(["-t", "tmpfs", "-o", "size=4m", "small"])
        .arg(cluster.volumes_of(1))
        .status();
    assert!(mounted.expect("mount runs").success());
    let _disk = SmallDisk(cluster.volumes_of(1));
    fs::write(cluster.copy_on(0).join("large"), vec![7; 8_000_000]).expect("written");
    let task = cluster.json(&["volume", "ls"])["volumes"][0]["task"].clone();

    let said = cluster.refusal(&["volume", "move", &cluster.volume, "--to", "two"]);
    assert!(said.contains("two") && said.contains("space"), "{said}");
    cluster.wait_for_counting_on(0);
    assert_eq!(cluster.json(&["volume", "ls"])["volumes"][0]["task"], task, "it has not stopped");

    fs::remove_file(cluster.copy_on(0).join("large")).expect("removed");
    cluster.run(&["volume", "move", &cluster.volume, "--to", "two"]);
    cluster.wait_for_counting_on(1);
    cluster.assert_no_number_repeats();
}

#[test]
fn a_move_to_a_node_that_another_framework_fills_is_rejected_before_the_service_stops() {
    let cluster = CountingCluster::start();
    let leader = wait_leader(&cluster.nodes, &[0, 1, 2]);
    let client = HttpClient::new(&cluster.nodes[leader].master(), DEADLINE).expect("an address");
    let client = client.with_token(Token::given(admin_token(&cluster.nodes[leader])));
    let _job = BatchJob::through(client, "greedy").fill_agents(3);
    let said = wait_for("the tasks", || {
        let (is_accepted, said) =
            cli(cluster.desk(), &["volume", "move", &cluster.volume, "--to", "two", "--dry-run"]);
        (!is_accepted).then_some(said)
    });
    assert!(said.contains("two does not have enough free CPUs"), "{said}");
    cluster.refusal(&["volume", "move", &cluster.volume, "--to", "two"]);
    cluster.wait_for_counting_on(0);
}

#[test]
fn a_backup_is_restored_unless_it_is_damaged() {
    let mut cluster = CountingCluster::start();
    let (volume, note, file) =
        (cluster.volume.clone(), cluster.copy_on(0).join("note"), cluster.path("backup.tar"));
    let (file_name, store) =
        (file.to_str().expect("a path"), format!("node:two:{}", cluster.path("store").display()));
    let read = |path: &Path| fs::read_to_string(path).expect("a file");
    fs::write(&note, "in the file").expect("written");
    cluster.run(&["volume", "backup", &volume, "--to", file_name]);
    let task = cluster.json(&["volume", "ls"])["volumes"][0]["task"].clone();
    let hooks = ["--before", "printf 'on the node' > data/note", "--after", "printf later > data/note"];
    cluster.run(&[&["volume", "backup", &volume, "--to", &store], &hooks[..]].concat());
    let said = cluster.refusal(&["volume", "backup", &volume, "--before", "echo no lock; exit 3"]);
    assert!(said.contains("no lock"), "{said}");

    let archive = fs::read_dir(cluster.path("store"))
        .expect("a directory")
        .flatten()
        .next()
        .expect("an archive")
        .path();
    let whole = fs::read(&archive).expect("read");
    let at = whole.windows(11).position(|bytes| bytes == b"on the node").expect("the note");
    fs::write(&archive, [&whole[..at], b"O", &whole[at + 1..]].concat()).expect("written");
    let said = cluster.refusal(&["volume", "restore", &volume, "--yes"]);
    assert!(said.contains("corrupt"), "{said}");
    assert_eq!(
        (read(&note), &cluster.json(&["volume", "ls"])["volumes"][0]["task"]),
        ("later".to_owned(), &task)
    );
    fs::write(&archive, whole).expect("written");

    cluster.run(&["volume", "restore", &volume, "--from", file_name, "--yes"]);
    assert_eq!(read(&note), "in the file");

    drop(cluster.nodes.remove(0));
    wait_for("the loss of the node", || {
        let (_, said) = cli(cluster.desk(), &["volume", "restore", &volume, "--dry-run"]);
        (said.contains(" on two") || said.contains(" on three")).then_some(())
    });
    cluster.run(&["volume", "restore", &volume, "--to", "three", "--yes"]);
    assert_eq!(read(&cluster.copy_on(2).join("note")), "on the node");
    cluster.wait_for_counting_on(2);
}

#[test]
fn the_service_of_a_removed_node_waits_for_a_restore_or_until_its_volume_is_given_up() {
    let mut cluster = CountingCluster::start();
    let volume = cluster.volume.clone();
    let remove_first = |cluster: &mut CountingCluster, name: &str| {
        let said = cluster.refusal(&["cluster", "remove", name]);
        assert!(said.contains(&format!("the data of {volume} is on {name}")), "{said}");
        cluster.run(&["cluster", "remove", name, "--yes"]);
        drop(cluster.nodes.remove(0));
        wait_for("the advice", || {
            cli(cluster.desk(), &["explain", "/db"])
                .1
                .contains("if that node is permanently lost, you can run `mesita volume restore")
                .then_some(())
        });
        assert_eq!(cluster.run(&["volume", "ls", "--quiet"]), volume, "no empty volume takes its place");
    };
    fs::write(cluster.copy_on(0).join("note"), "saved").expect("written");
    cluster.run(&["volume", "backup", &volume, "--to", "node:three"]);
    remove_first(&mut cluster, "one");
    cluster.run(&["volume", "restore", &volume, "--to", "two", "--yes"]);
    assert_eq!(fs::read_to_string(cluster.copy_on(1).join("note")).expect("restored"), "saved");
    wait_for("no copy on the removed node", || {
        (cluster.json(&["volume", "ls"])["volumes"][0]["copies"] == json!([])).then_some(())
    });

    remove_first(&mut cluster, "two");
    cluster.run(&["volume", "rm", &volume, "--yes"]);
    wait_for("a task on a new volume", || {
        let listed = cluster.json(&["volume", "ls"])["volumes"][0].clone();
        (listed["name"] != volume && listed["task"].is_string()).then_some(())
    });
}

#[test]
fn a_backup_goes_to_an_s3_store_and_comes_back() {
    let Some(store) = Seaweed::start() else { return };
    let cluster = CountingCluster::start();
    let (volume, large) = (cluster.volume.as_str(), cluster.copy_on(0).join("large"));
    // More than one part of an upload.
    let content: Vec<u8> = (0..5_000_000_u32).flat_map(u32::to_le_bytes).collect();
    fs::write(&large, &content).expect("written");
    let set_login = |login: &str| {
        fs::write(cluster.path("login"), login).expect("written");
        let mut command = program();
        command.args(["secret", "set", "backup/s3", "--addr", &cluster.desk().master()]);
        assert!(
            command
                .stdin(fs::File::open(cluster.path("login")).expect("a file"))
                .status()
                .expect("it runs")
                .success()
        );
    };
    let backup = ["volume", "backup", volume, "--to", "s3://backups/db", "--s3-endpoint", &store.endpoint];

    set_login("key:wrong");
    let said = cluster.refusal(&backup);
    assert!(said.contains("SignatureDoesNotMatch") && !said.contains("wrong"), "{said}");
    set_login(LOGIN);
    cluster.run(&backup);
    let backups = cluster.json(&["volume", "backups"])["backups"].take();
    assert_eq!(json!(store.sizes_in("db")), json!([backups[0]["bytes"]]));

    fs::write(&large, "changed").expect("written");
    cluster.run(&["volume", "restore", volume, "--yes"]);
    assert!(fs::read(&large).expect("read") == content);
    cluster.run(&["volume", "backups", "--rm", &backups[0]["number"].to_string(), "--yes"]);
    wait_for("the removal of the object", || store.sizes_in("db").is_empty().then_some(()));
}

#[test]
fn a_drain_takes_the_volumes_along() {
    let cluster = CountingCluster::start();
    cluster.run(&["cluster", "drain", "one", "--with-volumes", "--wait"]);
    let spread = cluster.spread("db");
    assert!(spread == [0, 1, 0] || spread == [0, 0, 1], "{spread:?}");
    cluster.wait_for_counting_on(if spread[1] == 1 { 1 } else { 2 });
    cluster.assert_no_number_repeats();
    let said = cluster.refusal(&["volume", "move", &cluster.volume, "--to", "one"]);
    assert!(said.contains("one is not accepting tasks"), "{said}");
}

#[test]
fn a_reactivation_cancels_a_drain_with_volumes_but_not_the_migration_of_a_zone() {
    let cluster = CountingCluster::start();
    let state = || cluster.json(&["cluster", "migrate"])["state"].clone();
    // No move can end.
    cluster.set("may-end", false);
    cluster.run(&["cluster", "drain", "one", "--with-volumes"]);
    cluster.run(&["cluster", "reactivate", "two"]);
    assert_eq!(state(), "running");
    cluster.run(&["cluster", "reactivate", "one"]);
    assert_eq!(state(), "cancelled");

    let migrate = ["cluster", "migrate", "--from", "east", "--to", "west", "--detach"];
    wait_for("the end of the cancelled move", || cli(cluster.desk(), &migrate).0.then_some(()));
    let said = cluster.refusal(&["cluster", "reactivate", "one"]);
    assert!(said.contains("would drain one again"), "{said}");
    cluster.set("may-end", true);
}

#[test]
fn a_zone_migrates_with_its_data_and_its_masters_and_comes_back() {
    let mut cluster = CountingCluster::start();
    cluster
        .deploy(&json!({ "id": "/web", "cmd": "exec sleep 1000", "cpus": 0.1, "mem": 32, "instances": 3 }));
    let there = ["cluster", "migrate", "--from", "east", "--to", "west"];
    let plan = cluster.json(&[&there[..], &["--plan"]].concat());
    let step = plan["steps"].as_array().into_iter().flatten().find(|step| step["action"] == "move").cloned();
    assert!(
        step.is_some_and(|step| step["bytes"].as_u64() > Some(0) && step["pauseMs"].as_u64() > Some(0)),
        "{plan}"
    );
    let voters = |cluster: &CountingCluster| {
        let mut masters = masters_of(cluster.desk());
        masters.retain(|master| master["role"] != "learner");
        masters.iter().map(|master| master["name"].clone()).collect::<Vec<_>>()
    };

    cluster.run(&there);
    assert_eq!(
        (cluster.spread("web"), cluster.spread("db"), voters(&cluster)),
        (vec![0, 0, 3], vec![0, 0, 1], vec![json!("three")])
    );
    cluster.run(&["cluster", "migrate", "--reverse"]);
    assert_eq!((cluster.spread("web")[2], cluster.spread("db")[2], voters(&cluster).len()), (0, 0, 2));

    cluster.run(&["cluster", "reactivate", "three"]);
    cluster.run(&["rebalance"]);
    assert_eq!(cluster.spread("web"), [1, 1, 1]);

    wait_voters(cluster.desk(), 3);
    cluster.run(&there);
    cluster.nodes.drain(..2);
    cluster.run(&["scale", "web", "4"]);
    cluster.wait_for_counting_on(2);
    cluster.assert_no_number_repeats();
}

#[test]
fn a_busy_service_gets_more_instances_and_explain_says_why() {
    let dev = Dev::start(&[]);
    let policy = json!({ "autoscale": { "min": 1, "max": 2, "milliCpus": 1, "upCooldownMs": 0 } });
    let app = json!({
        "id": "/busy", "cmd": "while :; do n=0; while [ $n -lt 20000 ]; do n=$((n + 1)); done; sleep 0.3; done",
        "cpus": 0.5, "mem": 32, "labels": { "mesita/deploy": policy.to_string() },
    });
    assert_eq!(dev.send("PUT", "/v2/apps/busy", &app).0, 201);
    wait_for("a second instance", || (dev.tasks("/busy").len() == 2).then_some(()));
    let said = String::from_utf8(dev.cli(&["explain", "busy"]).stdout).expect("text");
    assert!(said.contains("from 1 to 2 instances because its instances are using"), "{said}");
}
