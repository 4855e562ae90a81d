//! Tests a node whose Docker Engine freezes, stops and restarts. The tests compare `ps` with the processes that
//! actually exist.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};

use crate::docker_engine::request_at;
use crate::engine::Image;
use crate::several_machines::Cluster;
use crate::support::{signal_process, wait_for};

/// The node whose engine fails.
const SICK: usize = 1;

/// A project on two nodes. `db` and `web` run on the sick one, and `worker` has an instance on each.
struct Shop {
    cluster: Cluster,
    folder: PathBuf,
    /// Identifies the processes of this project in their command lines.
    mark: String,
}

impl Shop {
    fn deploy(image: &Image, test: &str) -> Option<Self> {
        let cluster = Cluster::start_with(2, crate::support::program().get_program().into())?;
        let folder = cluster.folder.path().join("shop");
        let shop = Self { cluster, folder, mark: format!("{test}-{}", std::process::id()) };
        let service = |name: &str, deploy: Value| {
            let script = "echo hello > /www/index.html; trap 'exit 0' TERM; httpd -f -h /www & wait";
            json!({
                "image": image.name, "pull_policy": "never", "restart": "always", "deploy": deploy,
                "command": ["sh", "-c", script, format!("{}-{name}", shop.mark)],
            })
        };
        let pinned = json!({ "placement": { "constraints": [format!("node.hostname == node-{SICK}")] } });
        let (mut web, mut db) = (service("web", pinned.clone()), service("db", pinned));
        web["healthcheck"] =
            json!({ "test": "echo >> /www/checks", "interval": "500ms", "timeout": "5s", "retries": 1 });
        web["ports"] = json!(["18000:80", { "target": 80, "published": 18001, "mode": "host" }]);
        db["volumes"] = json!(["rows:/data"]);
        let services = json!({ "web": web, "db": db, "worker": service("worker", json!({ "replicas": 2 })) });
        fs::create_dir(&shop.folder).expect("made");
        let file = json!({ "services": services, "volumes": { "rows": {} } });
        fs::write(shop.folder.join("compose.yaml"), file.to_string()).expect("written");
        shop.run(&["deploy"]);
        Some(shop)
    }

    fn run(&self, arguments: &[&str]) -> String {
        wait_for("a leader", || self.cluster.run(0, &self.folder, arguments).ok())
    }

    fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.run(&[arguments, &["--json"]].concat())).expect("JSON")
    }

    /// The first processes of the containers, each with its service.
    fn processes(&self) -> BTreeMap<u32, String> {
        let of_process = |entry: fs::DirEntry| {
            let line = fs::read_to_string(entry.path().join("cmdline")).ok()?;
            let service = line
                .trim_end_matches('\0')
                .rsplit('\0')
                .next()?
                .strip_prefix(&self.mark)?
                .strip_prefix('-')?;
            Some((entry.file_name().to_str()?.parse().ok()?, service.to_owned()))
        };
        fs::read_dir("/proc").expect("processes").flatten().filter_map(of_process).collect()
    }

    /// Waits until `ps` and the processes both show these numbers of `db`, `web` and `worker`.
    fn wait_for_instances(&self, expected: [u64; 3]) {
        wait_for(&format!("{expected:?} instances"), || {
            let (listed, processes) = (self.json(&["ps"]), self.processes());
            let is_right = |(name, count): (&str, u64)| {
                let service =
                    listed["services"].as_array().into_iter().flatten().find(|one| one["name"] == name);
                service.map_or(Some(0), |service| service["running"].as_u64()) == Some(count)
                    && processes.values().filter(|service| *service == name).count() as u64 == count
            };
            ["db", "web", "worker"].into_iter().zip(expected).all(is_right).then_some(())
        });
    }

    fn wait_for_conditions(&self, expected: &[&str]) {
        wait_for(&format!("the conditions {expected:?}"), || {
            let status = self.json(&["cluster", "status"]);
            let conditions = status["conditions"].as_array()?.iter().map(|one| one["condition"].as_str());
            let has_leader = status["masters"].as_array()?.iter().any(|master| master["role"] == "leader");
            (has_leader && conditions.eq(expected.iter().copied().map(Some))).then_some(())
        });
    }

    /// Whether `web` responds at a port of a machine.
    fn serves(&self, machine: usize, port: u16) -> bool {
        let page = self
            .cluster
            .machine(0)
            .read(&format!("http://{}:{port}/", self.cluster.machine(machine).address));
        page.is_some_and(|page| page == "hello\n")
    }

    /// The kind and the action of each event in the history.
    fn history(&self) -> Vec<String> {
        let events = self.run(&["events", "--since", "1h", "--until", "0s", "--json"]);
        let events = events.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        events
            .map(|event| ["kind", "action", "by"].map(|key| event[key].as_str().unwrap_or("-")).join(" "))
            .collect()
    }
}

impl Drop for Shop {
    fn drop(&mut self) {
        // With live-restore, they would outlive their engine.
        self.cluster.nodes.iter_mut().for_each(crate::nodes::Node::kill);
        for pid in self.processes().into_keys() {
            let _ = Command::new("kill").args(["-KILL", &pid.to_string()]).status();
        }
    }
}

#[test]
fn a_container_that_dies_on_a_frozen_engine_is_replaced_and_the_others_keep_their_traffic() {
    let Some(image) = Image::make() else { return };
    let Some(shop) = Shop::deploy(&image, "frozen") else { return };
    shop.wait_for_instances([1, 1, 2]);
    wait_for("both ports", || (shop.serves(0, 18000) && shop.serves(SICK, 18001)).then_some(()));
    assert!(!shop.serves(0, 18001), "only the machine of the instance has a port with `mode: host`");
    let engine = &shop.cluster.engines[SICK];
    let inspect = |name: &str| request_at(&engine.socket(), "GET", &format!("/containers/{name}/json"), b"");
    let (_, worker) = ["shop-worker-1", "shop-worker-2"]
        .map(inspect)
        .into_iter()
        .find(|(status, _)| *status == 200)
        .expect("a worker");
    let worker: Value = serde_json::from_slice(&worker).expect("JSON");

    engine.signal("STOP");
    signal_process(
        worker["State"]["Pid"].as_u64().and_then(|pid| pid.try_into().ok()).expect("a process"),
        "KILL",
    );
    shop.wait_for_conditions(&["engine-unresponsive"]);
    shop.wait_for_instances([1, 1, 2]);
    assert!(shop.serves(0, 18000));
    assert!(shop.run(&["explain", "web"]).contains("Docker is not responding on node-1"));
    // The agent ends containers without its engine.
    shop.run(&["stop", "db"]);
    shop.wait_for_instances([0, 1, 2]);

    let before = shop.processes();
    engine.signal("CONT");
    shop.wait_for_conditions(&[]);
    assert_eq!((shop.processes(), shop.serves(0, 18000)), (before, true));
}

#[test]
fn a_node_outlasts_restarts_of_its_engine_and_the_history_tells_what_happened() {
    let Some(image) = Image::make() else { return };
    let Some(mut shop) = Shop::deploy(&image, "stopped") else { return };
    shop.wait_for_instances([1, 1, 2]);

    // Without live-restore, the containers end with their engine.
    shop.cluster.engines[SICK].stop();
    shop.wait_for_conditions(&["engine-down"]);
    shop.wait_for_instances([0, 0, 2]);
    shop.cluster.engines[SICK].start_again(true);
    shop.wait_for_conditions(&[]);
    shop.wait_for_instances([1, 1, 2]);
    let health = |shop: &Shop| shop.json(&["ps", "web"])["instances"][0]["health"].clone();
    wait_for("a healthy service", || (health(&shop) == "healthy" && shop.serves(0, 18000)).then_some(()));

    let before = shop.processes();
    shop.cluster.engines[SICK].stop();
    shop.wait_for_conditions(&["engine-down"]);
    for _ in 0..10 {
        assert!(shop.serves(0, 18000), "a check that cannot run has failed");
        assert_eq!(health(&shop), "healthy");
    }
    // A node that starts without its engine keeps its master running, and says why its agent is absent.
    shop.cluster.nodes[SICK].kill();
    shop.cluster.restart(SICK);
    wait_for("unknown containers", || {
        (shop.json(&["cluster", "status"])["conditions"][0]["hidesContainers"] == true).then_some(())
    });
    shop.cluster.engines[SICK].start_again(true);
    shop.wait_for_conditions(&[]);
    shop.wait_for_instances([1, 1, 2]);
    let db = |processes: BTreeMap<u32, String>| processes.into_iter().find(|(_, service)| service == "db");
    assert_eq!(db(shop.processes()), db(before), "the database was not restarted");

    let history = shop.history();
    for event in [
        "command PUT admin",
        "release succeeded -",
        "failure failed -",
        "condition began -",
        "condition cleared -",
    ] {
        assert!(history.iter().any(|recorded| recorded == event), "{event} is not in {history:#?}");
    }
}

/// A small file system in memory.
struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Takes the place of a directory, and of its content.
    fn replace(directory: PathBuf) -> Self {
        let script = r#"mv "$0" "$0.old" && mkdir "$0" && mount -t tmpfs -o size=400m tmpfs "$0" && cp -a "$0.old/." "$0""#;
        assert!(Command::new("sh").args(["-c", script]).arg(&directory).status().expect("sh runs").success());
        Self(directory)
    }

    fn fill_all_but(&self, bytes: u64) {
        let space = nix::sys::statvfs::statvfs(&self.0).expect("a file system");
        let length = (space.blocks_available() * space.fragment_size() - bytes).to_string();
        let status = Command::new("fallocate").args(["-l", &length]).arg(self.0.join("filler")).status();
        assert!(status.expect("fallocate runs").success());
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[test]
fn a_service_restarts_on_an_almost_full_disk_and_its_output_continues_after_a_corrupt_log() {
    let Some(image) = Image::make() else { return };
    let Some(mut shop) = Shop::deploy(&image, "full") else { return };
    shop.cluster.engines[SICK].stop();
    let disk = SmallDisk::replace(shop.cluster.engines[SICK].data());
    shop.cluster.engines[SICK].start_again(false);
    shop.wait_for_conditions(&[]);
    shop.wait_for_instances([1, 1, 2]);
    let db =
        |shop: &Shop| shop.processes().into_iter().find(|(_, service)| service == "db").map(|(pid, _)| pid);

    disk.fill_all_but(30 << 20);
    shop.wait_for_conditions(&["engine-disk-full"]);
    let crashed = db(&shop).expect("a database");
    signal_process(crashed, "KILL");
    let pid = wait_for("the restart", || db(&shop).filter(|pid| *pid != crashed));
    shop.wait_for_instances([1, 1, 2]);
    fs::remove_file(disk.0.join("filler")).expect("removed");

    // A restarted node continues from Docker's log.
    let print = |text: &str| fs::write(format!("/proc/{pid}/fd/1"), text).expect("written");
    print("before\n");
    wait_for("the first line", || shop.run(&["logs", "db"]).contains("before").then_some(()));
    let (_, found) =
        request_at(&shop.cluster.engines[SICK].socket(), "GET", "/containers/shop-db-1/json", b"");
    let found: Value = serde_json::from_slice(&found).expect("JSON");
    let log =
        disk.0.join("containers").join(found["Id"].as_str().expect("an ID")).join("local-logs/container.log");
    shop.cluster.nodes[SICK].kill();
    fs::OpenOptions::new()
        .append(true)
        .open(log)
        .and_then(|mut log| log.write_all(b"torn entry"))
        .expect("written");
    print("a line that makes Docker read past the torn entry\n");
    shop.cluster.restart(SICK);
    let output = wait_for("new output", || {
        print("after\n");
        Some(shop.run(&["logs", "db"])).filter(|output| output.contains("after"))
    });
    assert!(!output.contains("Error grabbing logs") && output.matches("before").count() == 1, "{output}");
}
