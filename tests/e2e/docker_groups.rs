//! Tests Docker containers: shared networks, terminals, resource usage and exec. The tests use the containerizer the
//! way an agent does, without a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use mesita::api::v1;
use mesita::api::v1::container_info::DockerInfo;
use mesita::api::v1::container_info::docker_info::Network;
use mesita::config::HostAccess;
use mesita_agent::containerizer::{Attachment, Containerizer as _, Rotation, Session};
use mesita_agent::core::container::{
    ContainerEvent, Exit, Kind, LaunchSpec, SharedDirectory, Signal, Started, TerminalSize,
};
use mesita_docker::containerizer::{DataOwner, DockerConfig, DockerContainerizer};
use mesita_os::terminal::WindowSize;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::runtime::Runtime;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::containers::{command, read_until};
use crate::engine::{Image, containers_of, engine};
use crate::support::{DEADLINE, own_run_id, wait_for};

/// The docker containerizer of an agent. Dropping it removes its containers.
pub(crate) struct Agent {
    folder: tempfile::TempDir,
    pub(crate) runtime: Runtime,
    pub(crate) docker: DockerContainerizer,
    events: UnboundedReceiver<ContainerEvent>,
}

impl Agent {
    pub(crate) fn start() -> Self {
        let folder = tempfile::Builder::new().prefix("mesita-groups-").tempdir().expect("a directory");
        let (runtime, (docker, events)) = (Runtime::new().expect("a runtime"), containerizer(&folder));
        Self { folder, runtime, docker, events }
    }

    /// Replaces the containerizer, as a restarted agent does.
    pub(crate) fn restart(&mut self, known: Vec<LaunchSpec>) {
        self.docker.detach();
        (self.docker, self.events) = containerizer(&self.folder);
        let recovered = self.runtime.block_on(self.docker.recover(Some(self.id().into()), known));
        assert!(recovered.is_ok(), "{recovered:?}");
    }

    /// Unique in the engine.
    pub(crate) fn id(&self) -> String {
        self.folder.path().file_name().expect("a name").to_string_lossy().into_owned()
    }

    pub(crate) fn spec(&self, name: &str, script: &str, image: &Image, network: Option<&str>) -> LaunchSpec {
        let docker = DockerInfo {
            image: image.name.clone(),
            network: network.map(|_| Network::User.into()),
            ..DockerInfo::default()
        };
        let network =
            network.map(|name| v1::NetworkInfo { name: Some(name.to_owned()), ..Default::default() });
        LaunchSpec {
            container_id: format!("{}-{name}", self.id()).into(),
            agent_id: self.id().into(),
            release_image: None,
            framework_id: "framework".into(),
            executor_id: "group".into(),
            task_id: name.into(),
            kind: Kind::Docker,
            command: v1::CommandInfo { value: Some(script.to_owned()), ..Default::default() },
            container: Some(v1::ContainerInfo {
                docker: Some(docker),
                network_infos: network.into_iter().collect(),
                ..Default::default()
            }),
            environment: Vec::new(),
            user: None,
            sandbox: self.folder.path().join("parent/containers").join(name),
            cpus_milli: 100,
            mem_milli: 32_000,
            cpus_limit_milli: None,
            mem_limit_milli: None,
            ports: Vec::new(),
            offered_ports: Vec::new(),
            published_ports: BTreeSet::new(),
            keeps_logs: false,
            volume_claims: Vec::new(),
            grace_seconds: None,
            forwarding: Default::default(),
            fetch_cache: std::path::PathBuf::new(),
            host_addresses: BTreeMap::new(),
            networks: BTreeMap::new(),
            service: None,
            parent: Some(format!("{}-parent", self.id()).into()),
            mounts: Vec::new(),
            terminal: None,
            secrets: Default::default(),
        }
    }

    pub(crate) fn launch(&self, spec: &LaunchSpec) -> Started {
        self.runtime.block_on(self.docker.launch(spec.clone())).expect("started")
    }

    /// The end of the next container, whose remains are removed.
    pub(crate) fn next(&mut self) -> (String, Exit) {
        let Self { runtime, events, .. } = self;
        let event = runtime.block_on(async { tokio::time::timeout(DEADLINE, events.recv()).await });
        let event = event.expect("in time").expect("an event");
        let ContainerEvent::Exited { container_id, exit, .. } = event else { panic!("{event:?} is no end") };
        self.runtime.block_on(self.docker.remove_ended(container_id.clone())).expect("removed");
        (container_id.as_str().rsplit('-').next().unwrap_or_default().to_owned(), exit)
    }

    pub(crate) fn output(&self, name: &str) -> String {
        let path = self.folder.path().join("parent/containers").join(name).join("stdout");
        std::fs::read_to_string(path).expect("a log")
    }

    /// The ends of the names of this agent's containers.
    fn containers(&self) -> Vec<String> {
        let own = containers_of(&own_run_id());
        let own = own.iter().filter(|one| one["Labels"]["mesita.agent"] == self.id().as_str());
        let names = own.filter_map(|one| one["Names"][0].as_str()?.rsplit('-').next().map(str::to_owned));
        let mut names: Vec<String> = names.collect();
        names.sort();
        names
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        // A test that failed must say why, and not that this fails, too.
        let _ = self.runtime.block_on(self.docker.destroy_all(DEADLINE));
    }
}

fn containerizer(folder: &tempfile::TempDir) -> (DockerContainerizer, UnboundedReceiver<ContainerEvent>) {
    let config = DockerConfig {
        publish: Ipv4Addr::LOCALHOST.into(),
        publish_projects: Ipv4Addr::LOCALHOST.into(),
        owner: DataOwner { directory: folder.path().to_owned(), is_temporary: true },
        log_checkpoint_dir: folder.path().join("notes"),
        run_id: Some(own_run_id()),
        allowed: HostAccess::default(),
        is_node: false,
        sharing: Default::default(),
        rotation: Rotation::default(),
        services: None,
        roles: None,
        nodes: None,
        dns: None,
    };
    let (sender, events) = tokio::sync::mpsc::unbounded_channel();
    (DockerContainerizer::new(config, sender, None), events)
}

/// A network of the engine, which is removed when this value is dropped.
struct EngineNetwork(String);

impl EngineNetwork {
    fn create(name: String) -> Self {
        let network = json!({ "Name": name, "Labels": { "MESITA_RUN_ID": own_run_id() } });
        let (status, answer) = engine("POST", "/networks/create", network.to_string().as_bytes());
        assert_eq!(status, 201, "{answer}");
        Self(name)
    }
}

impl Drop for EngineNetwork {
    fn drop(&mut self) {
        engine("DELETE", &format!("/networks/{}", self.0), b"");
    }
}

#[test]
fn the_containers_of_a_group_share_a_network_whichever_ends_first() {
    let Some(image) = Image::make() else { return };
    // The engine removes a network only after its containers, so this value must be dropped last.
    let network = EngineNetwork::create(format!("{}-network", image.name));
    let mut agent = Agent::start();
    let spec = |name: &str, script: &str| agent.spec(name, script, &image, Some(&network.0));
    let first = spec("first", "exit 3");
    let server = spec("server", "echo shared > /www/index.html; exec httpd -f -p 127.0.0.1:8080 -h /www");
    let client = "until wget -qO- http://127.0.0.1:8080/; do sleep 0.1; done";
    let (client, late) = (spec("client", client), spec("late", client));
    let refused = agent.spec("other", "true", &image, Some("bridge"));

    let started = agent.launch(&first);
    assert!(!started.addresses.is_empty(), "the address of the group: {started:?}");
    assert_eq!(agent.launch(&server).addresses, started.addresses);
    assert_eq!(agent.next(), ("first".to_owned(), Exit::Code(3)));
    agent.launch(&client);
    assert_eq!(agent.next(), ("client".to_owned(), Exit::Code(0)));
    assert_eq!(agent.output("client"), "shared\n");
    let problem =
        agent.runtime.block_on(agent.docker.launch(refused)).expect_err("another network").to_string();
    assert!(problem.contains("share one network"), "{problem}");

    // A restarted agent keeps the network as long as a container needs it.
    agent.restart(vec![server.clone()]);
    assert_eq!(agent.containers(), ["parent.network", "server"]);
    agent.launch(&late);
    assert_eq!(agent.next(), ("late".to_owned(), Exit::Code(0)));
    agent.runtime.block_on(agent.docker.signal(server.container_id, Signal::Kill)).expect("sent");
    assert_eq!(agent.next().0, "server");
    wait_for("the end of the holder", || agent.containers().is_empty().then_some(()));
}

#[test]
fn a_container_has_a_terminal_shared_directories_and_commands_beside_it() {
    let Some(image) = Image::make() else { return };
    let mut agent = Agent::start();
    let script = "while read line; do echo got $line; busybox stty size; done; cat common/file; exit 4";
    let common = agent.folder.path().join("parent/common");
    let shared = |path: &str, is_read_only| SharedDirectory {
        host_path: common.clone(),
        volume: Some(common.clone()),
        container_path: path.to_owned(),
        is_read_only,
        is_exclusive: false,
    };
    let spec = LaunchSpec {
        mounts: vec![shared("common", false), shared("/only-read", true)],
        terminal: Some(TerminalSize { rows: 24, columns: 80 }),
        ..agent.spec("task", &format!("cd $MESOS_SANDBOX; {script}"), &image, None)
    };
    let sandbox = ("MESOS_SANDBOX".to_owned(), "/mnt/mesos/sandbox".to_owned());
    let spec = LaunchSpec { environment: vec![sandbox], ..spec };
    agent.launch(&spec);
    assert_eq!(agent.containers(), ["task"], "the host's network needs no holder");
    let id = || spec.container_id.clone();
    let Attachment { mut input, mut output, control } =
        agent.runtime.block_on(agent.docker.attach(id())).expect("attached");
    let write = "echo written > /mnt/mesos/sandbox/common/file; touch /only-read/x || exit 7";
    agent.runtime.block_on(async {
        input.write_all(b"one\n").await.expect("typed");
        read_until(&mut output, "got one\r\n24 80\r\n").await;
        control.resize(WindowSize { rows: 30, columns: 100 }).await.expect("resized");
        input.write_all(b"two\n").await.expect("typed");
        read_until(&mut output, "got two\r\n30 100\r\n").await;
        let session = agent.docker.exec(id(), command(&["sh", "-c", write])).await;
        let Session { output: mut errors, control, .. } = session.expect("started");
        read_until(&mut errors, "Read-only").await;
        assert_eq!(control.exit_code().await, Ok(7));
        let abandoned = agent.docker.exec(id(), command(&["sleep", "1000"])).await.expect("started");
        drop(abandoned.output);
        assert_eq!(abandoned.control.exit_code().await, Ok(137));
    });
    let usage = agent.runtime.block_on(agent.docker.statistics(id())).expect("measured").usage;
    assert!(usage.processes == 1 && usage.total_bytes.is_some_and(|bytes| bytes > 0), "{usage:?}");
    agent.runtime.block_on(input.write_all(b"\x04")).expect("typed");
    assert_eq!(agent.next(), ("task".to_owned(), Exit::Code(4)));
    let kept = agent.output("task");
    assert!(kept.contains("got one\r\n24 80\r\n") && kept.ends_with("written\r\n"), "{kept:?}");
    let found: Vec<Value> = containers_of(&own_run_id());
    assert!(found.iter().all(|one| one["Labels"]["mesita.agent"] != agent.id().as_str()), "{found:?}");
}
