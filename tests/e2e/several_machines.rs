//! Tests a Compose project on a multi-host cluster in which each host has its own Docker Engine: images (without a
//! registry) and mounted files are distributed to the other hosts, and published ports are reachable on all of them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::docker_engine::request_at;
use crate::engine::Image;
use crate::harness::needs::{Need, is_root};
use crate::machines::{Machine, Machines, with_binary};
use crate::nodes::{Node, command, token};
use crate::reaping::ContainerCleanup;
use crate::support::{TOKEN, end, output_of, program, signal_process, wait_for};

/// The engine of another machine. Dropping it ends it.
pub(crate) struct OtherEngine {
    process: Child,
    folder: TempDir,
    /// The command that runs it in its network.
    network: Vec<String>,
}

impl OtherEngine {
    /// Starts an engine in a network of its own, where nothing can reach its containers.
    fn start() -> Option<Self> {
        Self::start_in(&["unshare", "--net"])
    }

    /// Starts an engine with the settings of this machine's own one, but without images. `network` is a command that runs
    /// the engine in another network. `None` if the test is skipped.
    pub(crate) fn start_in(network: &[&str]) -> Option<Self> {
        if !(is_root() && Need::SecondEngine.check_programs(&["dockerd"])) {
            return None;
        }
        let folder = tempfile::tempdir().expect("a directory");
        let path = |name: &str| folder.path().join(name);
        let own = fs::read("/etc/docker/daemon.json").unwrap_or_default();
        let mut settings: Value = serde_json::from_slice(&own).unwrap_or_else(|_| json!({}));
        for (key, value) in [
            ("data-root", json!(path("data"))),
            ("exec-root", json!(path("exec"))),
            ("pidfile", json!(path("pid"))),
            ("hosts", json!([format!("unix://{}", path("socket").display())])),
            // The containers of the tests need no way to other machines, and no firewall.
            ("bridge", json!("none")),
            ("iptables", json!(false)),
            // The addresses of `Machines`.
            ("insecure-registries", json!(["203.0.113.0/24"])),
            ("log-level", json!("info")),
        ] {
            settings[key] = value;
        }
        if std::env::var_os("MESITA_CONTAINERD_STORE").is_some() {
            settings["features"] = json!({ "containerd-snapshotter": true });
            settings.as_object_mut().expect("settings").remove("storage-driver");
        }
        fs::write(path("settings.json"), settings.to_string()).expect("written");
        let network: Vec<String> = network.iter().map(|word| (*word).to_owned()).collect();
        let mut engine = Self { process: Self::spawn(&network, folder.path()), folder, network };
        engine.wait_until_ready();
        Some(engine)
    }

    fn spawn(network: &[String], folder: &Path) -> Child {
        // An engine without a bridge removes `docker0`, which would be that of the machine's own engine.
        Command::new(&network[0])
            .args(&network[1..])
            .args(["dockerd", "--config-file"])
            .arg(folder.join("settings.json"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(folder.join("log")).expect("a file"))
            .spawn()
            .expect("dockerd starts")
    }

    fn wait_until_ready(&mut self) {
        wait_for("another Docker engine", || {
            let has_ended = !matches!(self.process.try_wait(), Ok(None));
            let said = fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
            assert!(!has_ended, "another Docker engine cannot run here: {said}");
            said.contains("API listen on").then_some(())
        });
    }

    /// Stops it as `systemctl stop` does.
    pub(crate) fn stop(&mut self) {
        self.signal("TERM");
        wait_for("the end of the engine", || self.process.try_wait().expect("a child"));
    }

    /// Starts an engine that has stopped.
    pub(crate) fn start_again(&mut self, has_live_restore: bool) {
        let path = self.folder.path().join("settings.json");
        let mut settings: Value = serde_json::from_slice(&fs::read(&path).expect("settings")).expect("JSON");
        settings["live-restore"] = json!(has_live_restore);
        fs::write(path, settings.to_string()).expect("written");
        self.process = Self::spawn(&self.network, self.folder.path());
        self.wait_until_ready();
    }

    /// Its data root.
    pub(crate) fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.folder.path().join("socket")
    }

    pub(crate) fn signal(&self, signal: &str) {
        signal_process(self.process.id(), signal);
    }

    /// Its address, for DOCKER_HOST.
    pub(crate) fn address(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// The number of its volumes.
    fn volumes(&self) -> usize {
        let (_, found) = request_at(&self.socket(), "GET", "/volumes", b"");
        let found: Value = serde_json::from_slice(&found).expect("JSON");
        found["Volumes"].as_array().map_or(0, Vec::len)
    }
}

impl Drop for OtherEngine {
    fn drop(&mut self) {
        // A failed test may have left it frozen.
        if matches!(self.process.try_wait(), Ok(None)) {
            self.signal("CONT");
        }
        end(&mut self.process);
        // Engines leave the mounts of network namespaces behind.
        let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
        let paths = mounts.lines().filter_map(|line| line.split(' ').nth(1));
        for path in paths.filter(|path| Path::new(path).starts_with(self.folder.path())) {
            let _ = Command::new("umount").arg("-l").arg(path).status();
        }
    }
}

/// The complete archives on the disk of a node.
pub(crate) fn archives(data: &Path) -> BTreeSet<String> {
    let entries = fs::read_dir(data.join("archives")).expect("a directory").flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter(|name| !name.ends_with(".part")).collect()
}

/// What the tasks of a node have written.
fn output_of_tasks(data: &Path) -> String {
    let found = Command::new("find").arg(data).args(["-name", "stdout", "-type", "f"]).output();
    let found = String::from_utf8(found.expect("find runs").stdout).expect("paths");
    found.lines().map(|path| fs::read_to_string(path).unwrap_or_default()).collect()
}

/// Runs a command for the project in a folder, and returns its output as JSON.
fn run(first: &Node, folder: &Path, arguments: &[&str]) -> Value {
    let mut command = program();
    command.args(arguments).args(["--json", "--addr", &first.master()]);
    let output = command.current_dir(folder).stdin(Stdio::null()).output().expect("the program runs");
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("JSON")
}

#[test]
fn an_image_without_a_registry_and_a_mounted_file_reach_every_machine() {
    let Some(image) = Image::make() else { return };
    let Some(other) = OtherEngine::start() else { return };
    let folder = tempfile::tempdir().expect("a directory");
    let path = |name: &str| folder.path().canonicalize().expect("a path").join(name);
    let _sweep = ContainerCleanup(format!("mesita.owner={}", path("first").display()));
    let first = Node::start(&path("first"), &["--bootstrap"]);
    let peer = first.peer();
    let (for_masters, for_agents) = (token(&first.data, "master"), token(&first.data, "agent"));
    let join = ["--join", &peer, "--token-file", &for_masters, "--roles", "master"];
    let second = Node::start(&path("second"), &join);
    let join = ["--join", &peer, "--token-file", &for_agents, "--roles", "agent"];
    let mut third = command(&path("third"), &join);
    let third = Node::of(&path("third"), third.env("DOCKER_HOST", other.address()));

    // `down` removes the volumes of all projects with this name.
    let project = path(&format!("shop-{}", std::process::id()));
    fs::create_dir(&project).expect("made");
    fs::write(project.join("page.txt"), "the first page\n").expect("written");
    // Each agent has room for one instance.
    let compose = json!({ "services": { "web": {
        "image": image.name,
        "command": ["sh", "-c", "cat /page; trap 'exit 0' TERM; sleep 1000 & wait"],
        "network_mode": "none",
        "volumes": ["./page.txt:/page:ro", "/data"],
        "deploy": { "replicas": 2, "resources": { "reservations": { "cpus": "1.5" } } },
    } } });
    fs::write(project.join("compose.yaml"), compose.to_string()).expect("written");
    run(&first, &project, &["deploy"]);
    for node in [&first, &third] {
        wait_for("the page", || output_of_tasks(&node.data).contains("the first page").then_some(()));
    }

    // The other master has copies, so the cluster can lose a machine.
    let kept = archives(&first.data);
    assert_eq!(kept.len(), 3, "the layer, the rest of the image, and the page: {kept:?}");
    wait_for("copies on the other master", || (archives(&second.data) == kept).then_some(()));

    let action = || run(&first, &project, &["plan"])["services"][0]["action"].clone();
    assert_eq!(action(), "unchanged");
    fs::write(project.join("page.txt"), "another page\n").expect("written");
    assert_eq!(action(), "changed");

    let volumes = || run(&first, &project, &["volume", "ls"])["volumes"].clone();
    assert_eq!(volumes().as_array().map(Vec::len), Some(2), "one for each instance");
    assert_eq!(other.volumes(), 1);
    // Containers on the other engine would delay its end.
    run(&first, &project, &["down"]);
    assert_eq!(volumes(), json!([]), "new volumes can be anywhere");
    assert_eq!(other.volumes(), 0, "its agent has removed the volume");
}

/// Machines with an engine and a node each. The fields are dropped in this order.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    pub(crate) engines: Vec<OtherEngine>,
    machines: Machines,
    pub(crate) folder: TempDir,
    /// The binary of the nodes that start from now on.
    pub(crate) binary: PathBuf,
}

impl Cluster {
    /// Starts three machines. `None` if the test is skipped.
    pub(crate) fn start() -> Option<Self> {
        Self::start_with(3, program().get_program().into())
    }

    pub(crate) fn start_with(size: usize, binary: PathBuf) -> Option<Self> {
        let machines = Machines::create(size)?;
        let start_engine = |machine: &Machine| {
            let [program, network] = machine.enter();
            OtherEngine::start_in(&[&program, &network])
        };
        let engines = machines.all.iter().map(start_engine).collect::<Option<Vec<_>>>()?;
        let folder = tempfile::tempdir().expect("a directory");
        let mut cluster = Self { nodes: Vec::new(), engines, machines, folder, binary };
        for number in 0..size {
            let data = cluster.folder.path().canonicalize().expect("a path").join(format!("node-{number}"));
            let node = match cluster.nodes.first() {
                None => cluster.node(number, &data, &["--bootstrap"]),
                Some(first) => cluster.node(
                    number,
                    &data,
                    &["--join", &first.peer(), "--token-file", &token(&first.data, "master")],
                ),
            };
            cluster.nodes.push(node);
        }
        wait_for("all agents", || {
            let status = cluster.run(0, cluster.folder.path(), &["cluster", "status"]).ok()?;
            (status.matches(" yes ").count() == size).then_some(())
        });
        Some(cluster)
    }

    pub(crate) fn machine(&self, number: usize) -> &Machine {
        &self.machines.all[number]
    }

    /// Starts the node `node-NUMBER` on its machine.
    pub(crate) fn node(&self, number: usize, data: &Path, arguments: &[&str]) -> Node {
        let mut command = with_binary(&command(data, arguments), &self.binary);
        command.env("DOCKER_CONFIG", self.folder.path());
        command.args(["--name", &format!("node-{number}")]);
        command.env("DOCKER_HOST", self.engines[number].address());
        command.env("MESITA_MASTER_AGENT_UNREACHABLE_AFTER", "5s");
        Node::of(data, &mut self.machines.all[number].node(&command))
    }

    /// Starts a node again that was killed.
    pub(crate) fn restart(&mut self, number: usize) {
        let new = self.node(number, &self.nodes[number].data, &[]);
        // Dropping the old node would end its tasks.
        std::mem::forget(std::mem::replace(&mut self.nodes[number], new));
    }

    /// Runs a command for a project on a machine. Returns its output, or what is wrong.
    pub(crate) fn run(&self, number: usize, project: &Path, arguments: &[&str]) -> Result<String, String> {
        let mut command = program();
        command.args(arguments).current_dir(project).env("MESITA_TOKEN", TOKEN);
        command.env("MESITA_ADDR", self.nodes[number].master());
        // Other commands take the image from the engine of the tests.
        if arguments.first() == Some(&"down") {
            command.env("DOCKER_HOST", self.engines[number].address());
        }
        let output = output_of(&mut self.machines.all[number].on_machine(&command));
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }
}

/// A program that sends back each datagram. The image has none.
const ECHO: &str = r#"
fn main() {
    let socket = std::net::UdpSocket::bind("0.0.0.0:9000").expect("a port");
    let mut buffer = vec![0; 65_535];
    while let Ok((length, client)) = socket.recv_from(&mut buffer) {
        socket.send_to(&buffer[..length], client).expect("sent");
    }
}
"#;

/// Builds a program in a folder. It needs no library.
pub(crate) fn build_program(folder: &Path, name: &str, source: &str) {
    let file = format!("{name}.rs");
    fs::write(folder.join(&file), source).expect("written");
    let options =
        ["--edition", "2024", "-C", "target-feature=+crt-static", "-C", "strip=symbols", "-o", name, &file];
    let built = Command::new("rustc").args(options).current_dir(folder).output().expect("rustc runs");
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
}

/// Checks that datagrams to a published port come back from the service, whole and from the address that the client asked.
fn wait_for_echo(from: &Machine, address: &str) {
    // Larger than a packet of the network between the machines.
    let question = vec![7; 20_000];
    wait_for(&format!("datagrams of {} from {address}", from.address), || {
        from.ask(address, &question).map(|answer| assert_eq!(answer, question))
    });
}

#[test]
fn a_running_client_follows_a_name_that_a_renamed_service_keeps_as_an_alias() {
    let Some(image) = Image::make() else { return };
    let Some(cluster) = Cluster::start() else { return };
    let project = cluster.folder.path().join("shop");
    fs::create_dir(&project).expect("made");
    // Each machine has room for one instance.
    let service = |command: &str| {
        json!({
            "image": image.name, "pull_policy": "never", "command": ["sh", "-c", command], "stop_signal": "KILL",
            "deploy": { "resources": { "reservations": { "cpus": "1.5" } } },
        })
    };
    let client = service("while true; do timeout 2 wget -q -O - http://db/; sleep 0.2; done");
    for name in ["db", "maria"] {
        let page = format!("page-of-{name}");
        let mut server = service(&format!("echo {page} > /www/index.html; exec httpd -f -h /www"));
        server["networks"] = json!({ "default": { "aliases": ["db"] } });
        let file = json!({ "services": { "client": client, name: server } });
        fs::write(project.join("compose.yaml"), file.to_string()).expect("written");
        cluster.run(0, &project, &["deploy", "--remove-orphans"]).expect("deployed");
        let has_page = |node: &Node| output_of_tasks(&node.data).contains(&page);
        wait_for(&page, || cluster.nodes.iter().any(has_page).then_some(()));
    }
}

#[test]
fn services_on_different_machines_stay_connected_when_their_network_changes() {
    let Some(image) = Image::make() else { return };
    let Some(cluster) = Cluster::start() else { return };
    let project = cluster.folder.path().join("shop");
    fs::create_dir(&project).expect("made");
    for (round, network) in [json!({}), json!({ "driver_opts": { "com.docker.network.driver.mtu": "1400" } })]
        .into_iter()
        .enumerate()
    {
        // Each machine has room for one instance.
        let service = |command: String| {
            json!({
                "image": image.name, "pull_policy": "never", "command": ["sh", "-c", command], "stop_signal": "KILL",
                "deploy": { "resources": { "reservations": { "cpus": "1.5" } } },
            })
        };
        let reached = format!("reached-in-round-{round}");
        let client = service(format!(
            "while true; do timeout 2 wget -q -O - http://db/ && echo {reached}; sleep 0.2; done"
        ));
        let db = service("echo row > /www/index.html; exec httpd -f -h /www".to_owned());
        let file = json!({ "services": { "client": client, "db": db }, "networks": { "default": network } });
        fs::write(project.join("compose.yaml"), file.to_string()).expect("written");
        if round > 0 {
            let printed =
                cluster.run(0, &project, &["deploy", "db"]).expect_err("it would cut off the client");
            assert!(printed.contains("deploy client too"), "{printed}");
        }
        cluster.run(0, &project, &["deploy"]).expect("deployed");
        let has_reached = |node: &Node| output_of_tasks(&node.data).contains(&reached);
        wait_for(&reached, || cluster.nodes.iter().any(has_reached).then_some(()));
    }
}

#[test]
fn service_names_work_again_after_a_failed_replacement_of_their_network() {
    let Some(image) = Image::make() else { return };
    let Some(cluster) = Cluster::start() else { return };
    let project = cluster.folder.path().join("shop");
    fs::create_dir(&project).expect("made");
    let deploy = |network: Value| {
        let service = |command: &str, node: &str| {
            json!({
                "image": image.name, "pull_policy": "never", "command": ["sh", "-c", command], "stop_signal": "KILL",
                "deploy": {
                    "placement": { "constraints": [format!("node.hostname == {node}")] },
                    "update_config": { "order": "start-first" },
                },
            })
        };
        let db = service("echo row > /www/index.html; exec httpd -f -h /www", "node-1");
        let services = json!({ "client": service("exec sleep 1000", "node-0"), "db": db });
        let file = json!({ "services": services, "networks": { "default": network } });
        fs::write(project.join("compose.yaml"), file.to_string()).expect("written");
        cluster.run(0, &project, &["deploy", "--rollback"])
    };
    let reaches_db = || {
        let request = ["exec", "-T", "client", "timeout", "2", "wget", "-q", "-O", "-", "http://db/"];
        wait_for("the database", || {
            cluster.run(0, &project, &request).ok().filter(|page| page.contains("row"))
        });
    };
    deploy(json!({})).expect("deployed");
    reaches_db();
    // Nodes do not check a network with a named bridge in advance, so they restore the old one after the failure.
    let options =
        json!({ "com.docker.network.bridge.name": "shop0", "com.docker.network.driver.mtu": "large" });
    let printed = deploy(json!({ "driver_opts": options })).expect_err("Docker rejects the option");
    assert!(printed.contains("large"), "{printed}");
    reaches_db();
}

#[test]
fn every_machine_leads_a_published_port_to_its_service() {
    let Some(image) = Image::make() else { return };
    let Some(mut cluster) = Cluster::start() else { return };
    let project = cluster.folder.path().join("shop");
    fs::create_dir(&project).expect("made");
    build_program(&project, "echo", ECHO);
    // Each machine has room for one instance, which serves a page, sends back datagrams, and runs another command.
    let service = |name: &str, ports: Value, command: &str| {
        let serve = format!("echo {name} > /www/index.html; cat /www/index.html; httpd -p 8000 -h /www");
        let serve = format!("{serve}; busybox cp /echo /tmp/; busybox chmod 755 /tmp/echo; /tmp/echo &");
        json!({
            "image": image.name,
            "pull_policy": "never",
            "command": ["sh", "-c", format!("{serve} trap 'exit 0' TERM; {command} & wait")],
            "volumes": ["./echo:/echo:ro"],
            "ports": ports,
            "deploy": { "resources": { "reservations": { "cpus": "1.5" } } },
        })
    };
    let deploy = |cluster: &Cluster, services: Value| {
        fs::write(project.join("compose.yaml"), json!({ "services": services }).to_string())
            .expect("written");
        cluster.run(0, &project, &["deploy"]).expect("deployed");
    };
    let ports = json!(["127.0.0.1:18000:8000", "18001:8000", "18002:9000/udp"]);
    let find_late = "until timeout 5 wget -q -O - http://late:8000/; do sleep 0.2; done; sleep 1000";
    let web = service("web-page", ports, find_late);
    deploy(&cluster, json!({ "web": web }));
    let wait_for_page = |machine: &Machine, url: &str| {
        wait_for(&format!("{url} on {}", machine.address), || {
            machine.read(url).filter(|page| page == "web-page\n")
        });
    };
    for machine in &cluster.machines.all {
        wait_for_page(machine, "http://127.0.0.1:18000/");
        wait_for_page(&cluster.machines.all[0], &format!("http://{}:18001/", machine.address));
        wait_for_echo(machine, "127.0.0.1:18002");
        wait_for_echo(&cluster.machines.all[0], &format!("{}:18002", machine.address));
    }

    // A container that runs already finds a new service on another machine.
    deploy(&cluster, json!({ "web": web, "late": service("late-page", json!([]), "sleep 1000") }));
    let has_web = |node: &Node| output_of_tasks(&node.data).contains("web-page");
    let lost = cluster.nodes.iter().position(has_web).expect("the node of the service");
    let has_found = || output_of_tasks(&cluster.nodes[lost].data).contains("late-page");
    wait_for("the new service", || has_found().then_some(()));

    // Each machine has at most one of the two services.
    let refusal = cluster.run(0, &project, &["compose", "pause"]).expect_err("it would leave one running");
    assert!(refusal.contains("only reaches this Docker daemon"), "{refusal}");
    let waited = cluster.run(0, &project, &["compose", "wait", "--down-project", "web", "late"]);
    assert!(waited.is_err_and(|refusal| refusal.contains("only reaches this Docker daemon")));

    // The machine with the published service fails.
    cluster.nodes[lost].kill();
    drop(cluster.engines.remove(lost));
    let left: Vec<usize> = (0..3).filter(|number| *number != lost).collect();
    for number in &left {
        wait_for_page(&cluster.machines.all[*number], "http://127.0.0.1:18000/");
        wait_for_echo(&cluster.machines.all[*number], "127.0.0.1:18002");
    }
    // Containers would delay the end of their engines.
    cluster.run(left[0], &project, &["stop", "web", "late"]).expect("stopped");
}

#[test]
fn a_volume_of_the_engine_moves_with_its_service() {
    let Some(image) = Image::make() else { return };
    let Some(cluster) = Cluster::start() else { return };
    let project = cluster.folder.path().join("shop");
    fs::create_dir(&project).expect("made");
    let script = "echo start >> /data/log; trap 'echo end >> /data/log; exit 0' TERM; sleep 1000 & wait";
    let healthcheck = json!({ "test": ["CMD", "busybox", "pidof", "sleep"], "interval": "1s" });
    let db = json!({
        "image": image.name, "pull_policy": "never", "command": ["sh", "-c", script], "volumes": ["data:/data"], "healthcheck": healthcheck,
    });
    let file = json!({ "services": { "db": db }, "volumes": { "data": {} } });
    fs::write(project.join("compose.yaml"), file.to_string()).expect("written");
    let run = |arguments: &[&str]| cluster.run(0, &project, arguments).expect("it succeeds");
    run(&["deploy"]);
    let volumes = || cluster.engines.iter().map(OtherEngine::volumes).collect::<Vec<_>>();
    let from = volumes().iter().position(|count| *count == 1).expect("a volume");
    let to = (from + 1) % 3;
    let address = |number: usize| cluster.machines.all[number].address.to_string();
    let log = |number: usize| cluster.engines[number].folder.path().join("data/volumes/shop_data/_data/log");

    run(&["volume", "move", "data", "--to", &address(to)]);
    let read = |number: usize| fs::read_to_string(log(number)).expect("a file");
    assert_eq!([read(from), read(to)], ["start\nend\n", "start\nend\nstart\n"]);
    assert!(
        cluster.run(0, &project, &["volume", "rm", "shop_data", "--node", &address(to), "--yes"]).is_err()
    );
    run(&["volume", "rm", "shop_data", "--node", &address(from), "--yes"]);
    assert_eq!((volumes()[from], volumes()[to]), (0, 1));
    run(&["down", "--volumes", "--yes"]);
    assert_eq!(volumes(), [0, 0, 0]);
}
