//! Tests of images stored on the masters: loading them before an update, and the architectures that they require.

use mesita_api::archives::ArchiveId;
use mesita_api::deploy_policy::node_attributes::ARCH;
use mesita_api::kept_container::KEPT_CONTAINER;
use mesita_api::release_inputs::{WantedImage, WantedPermission};
use mesita_api::v1::TaskState::TaskUnreachable;
use mesita_messages::architectures::EMULATES_ATTRIBUTE;
use mesita_state::{Command, ImageChange, SealedSecret, SecretChange, StoredImage};
use serde_json::{Value, json};

use super::departures_tests::{Nodes, agent, service};
use super::script_tests::seconds;
use super::{ClusterAgent, Effect, ImageLoad, ImageLoadOutcome, Input};

const FIRST: &str = "web:mesita-1111111111111111";
const SECOND: &str = "web:mesita-2222222222222222";

/// A service that writes to a volume, and so ends before its successor starts.
fn with_data(image: &str) -> Value {
    let parameters = json!([{ "key": "volume", "value": "data:/data" }]);
    let container = json!({ "type": "DOCKER", "docker": { "image": image, "parameters": parameters } });
    service("/web", 1, &json!({}), json!({ "container": container }))
}

fn stateless(image: &str, instances: u32, deploy: &Value) -> Value {
    service(
        "/web",
        instances,
        deploy,
        json!({ "container": { "type": "DOCKER", "docker": { "image": image } } }),
    )
}

fn wanted(name: &str) -> WantedImage {
    WantedImage { name: name.to_owned(), ..WantedImage::default() }
}

impl Nodes {
    fn take_loads(&mut self) -> Vec<ImageLoad> {
        let taken = self.script.effects.extract_if(.., |effect| matches!(effect, Effect::LoadImages(_)));
        taken
            .filter_map(|effect| if let Effect::LoadImages(load) = effect { Some(load) } else { None })
            .collect()
    }

    fn only_load(&mut self) -> ImageLoad {
        let [load] = self.take_loads().try_into().expect("one request");
        load
    }

    fn answer_load(&mut self, load: ImageLoad, outcome: ImageLoadOutcome) {
        self.script.handle(Input::ImagesLoaded { load, outcome });
    }

    fn reasons_of_web(&self) -> String {
        self.script.core.reasons("/web", self.script.now.mono).join("\n")
    }

    fn failure_of_web(&self) -> Option<String> {
        let agents =
            self.agents.values().map(|agent| ClusterAgent { info: &agent.info, since: Default::default() });
        let failure = self.script.core.placement_failure("/web", &Vec::from_iter(agents), self.script.now);
        failure.map(|failure| failure.to_string())
    }

    /// Gives a node a processor, and more attributes.
    fn equip(&mut self, host: &'static str, processor: &str) {
        self.agents.insert(host, agent(host, &format!("{ARCH}:{processor}")));
        self.tell_agents();
    }

    /// The nodes `a` and `b` have x86-64, and `c` has arm64.
    fn mixed() -> Self {
        let mut nodes = Self::running(&[]);
        for (host, processor) in [("a", "x86_64"), ("b", "x86_64"), ("c", "aarch64")] {
            nodes.equip(host, processor);
        }
        nodes
    }

    fn keep_image(&mut self, name: &str, architectures: &str) {
        let archive = format!("{}{architectures}", ArchiveId { digest: [1; 32], size_bytes: 1 });
        let image = StoredImage { name: name.to_owned(), archive, ..StoredImage::default() };
        self.script.apply(Command::Images(ImageChange::Put(image)));
    }
}

#[test]
fn an_instance_that_ends_first_serves_until_its_node_has_the_new_image() {
    let mut nodes = Nodes::running(&[with_data(FIRST)]);
    assert_eq!(nodes.take_loads(), [], "a first start loads its image itself");
    let host = nodes.hosts("/web");
    nodes.script.put(&[with_data(SECOND)]);
    let load = nodes.only_load();
    assert_eq!(load.agent_id, format!("agent-{host}"));
    assert_eq!(load.images, [wanted(SECOND)].into());
    nodes.script.run_for(seconds(120));
    assert_eq!(nodes.launch(), [""; 0]);
    assert_eq!(nodes.end_killed(), [""; 0]);
    assert_eq!(nodes.take_loads(), [], "one request is open");
    assert!(nodes.reasons_of_web().contains(&format!("while node-{host} loads the new image")));
    nodes.answer_load(load, ImageLoadOutcome::Loaded);
    assert_eq!(nodes.end_killed(), [format!("/web on {host}")]);
    assert_eq!(nodes.start_all().len(), 1);
}

#[test]
fn a_slow_load_is_asked_for_again_and_a_failed_one_fails_the_deployment() {
    let mut nodes = Nodes::running(&[with_data(FIRST)]);
    nodes.script.put(&[with_data(SECOND)]);
    let load = nodes.only_load();
    nodes.answer_load(load, ImageLoadOutcome::Unanswered);
    assert_eq!(nodes.failure_of_web(), None);
    nodes.script.run_for(seconds(1));
    let load = nodes.only_load();
    nodes.answer_load(load, ImageLoadOutcome::Failed("no space left".to_owned()));
    assert!(nodes.failure_of_web().is_some_and(|text| text.contains("no space left")));
    assert!(nodes.reasons_of_web().contains("cannot run the new version: no space left"));
    nodes.script.run_for(seconds(29));
    assert_eq!(nodes.take_loads(), []);
    assert_eq!(nodes.end_killed(), [""; 0]);

    nodes.script.handle(Input::ResetDelay { app_id: "/web".to_owned() });
    assert_eq!(nodes.failure_of_web(), None, "the user tries again");
    let load = nodes.only_load();
    nodes.answer_load(load, ImageLoadOutcome::Loaded);
    assert_eq!(nodes.end_killed().len(), 1);
}

/// A service of a project, whose container has these settings.
fn of_project(image: &str, container: &Value) -> Value {
    let mut service = with_data(image);
    service["labels"][KEPT_CONTAINER] = json!(container.to_string());
    let parameters = service["container"]["docker"]["parameters"].as_array_mut().expect("parameters");
    parameters.push(json!({ "key": "platform", "value": "linux/arm64" }));
    service
}

#[test]
fn a_service_of_a_project_keeps_running_if_its_node_cannot_use_the_image_of_a_registry() {
    let mut nodes = Nodes::running(&[of_project("postgres:16", &json!({ "hash": "1" }))]);
    nodes.script.put(&[of_project("postgres:17", &json!({ "hash": "2" }))]);
    let load = nodes.only_load();
    let image = WantedImage { platform: Some("linux/arm64".to_owned()), ..wanted("postgres:17") };
    assert_eq!(load.images, [image].into());
    nodes.answer_load(load, ImageLoadOutcome::Failed("built for arm64".to_owned()));
    assert!(nodes.failure_of_web().is_some_and(|text| text.contains("built for arm64")));
    assert_eq!(nodes.end_killed(), [""; 0]);
}

#[test]
fn another_platform_of_the_same_name_is_another_image() {
    let mut nodes = Nodes::running(&[of_project("postgres:16", &json!({ "hash": "1" }))]);
    let mut changed = of_project("postgres:16", &json!({ "hash": "2" }));
    changed["container"]["docker"]["parameters"][1]["value"] = json!("linux/riscv64");
    nodes.script.put(&[changed]);
    let image = WantedImage { platform: Some("linux/riscv64".to_owned()), ..wanted("postgres:16") };
    assert_eq!(nodes.only_load().images, [image].into());
    assert_eq!(nodes.end_killed(), [""; 0]);
}

#[test]
fn a_marathon_app_with_data_keeps_running_if_its_new_image_cannot_be_pulled() {
    let mut nodes = Nodes::running(&[with_data("postgres:16")]);
    nodes.script.put(&[with_data("postgres:71")]);
    let load = nodes.only_load();
    assert_eq!(load.images, [wanted("postgres:71")].into());
    nodes.answer_load(load, ImageLoadOutcome::Failed("manifest unknown".to_owned()));
    assert!(nodes.failure_of_web().is_some_and(|text| text.contains("manifest unknown")));
    assert_eq!(nodes.end_killed(), [""; 0]);
}

#[test]
fn an_instance_that_ends_first_keeps_running_if_its_node_refuses_a_new_permission() {
    let mounting = |paths: &[&str]| {
        let mut app = with_data("postgres:16");
        let volume = |path| json!({ "hostPath": path, "containerPath": format!("/in/{path}"), "mode": "RO" });
        app["container"]["volumes"] = paths.iter().map(volume).collect();
        app
    };
    let mut nodes = Nodes::running(&[mounting(&["/srv"])]);
    let mut changed = mounting(&["/srv", "/etc", "relative"]);
    changed["container"]["docker"]["privileged"] = json!(true);
    let parameters = changed["container"]["docker"]["parameters"].as_array_mut().expect("parameters");
    parameters.push(json!({ "key": "cap-add", "value": "NET_ADMIN" }));
    parameters.push(json!({ "key": "cap-add", "value": "CHOWN" }));
    nodes.script.put(&[changed]);
    let load = nodes.only_load();
    let new = [
        WantedPermission::Privileged,
        WantedPermission::HostPath("/etc".to_owned()),
        WantedPermission::Parameter("cap-add".to_owned(), "NET_ADMIN".to_owned()),
    ];
    assert_eq!(load.permissions, new.into());
    assert_eq!(load.images, [].into());
    nodes.answer_load(load, ImageLoadOutcome::Failed("no privileged containers".to_owned()));
    assert!(nodes.failure_of_web().is_some_and(|text| text.contains("no privileged containers")));
    assert_eq!(nodes.end_killed(), [""; 0]);

    // An update that needs nothing new does not ask.
    nodes.script.put(&[mounting(&[])]);
    assert_eq!(nodes.take_loads(), []);
    assert_eq!(nodes.end_killed().len(), 1);
}

#[test]
fn an_instance_that_ends_first_keeps_running_if_its_node_cannot_create_a_changed_network() {
    let in_networks = |back: Value| {
        let mut app = with_data("postgres:16");
        app["labels"]["mesita/networks"] = json!({ "front": {}, "back": back }).to_string().into();
        app
    };
    let mut nodes = Nodes::running(&[in_networks(json!({}))]);
    nodes.script.put(&[in_networks(json!({ "subnet": "10.1.0.0/24" }))]);
    let load = nodes.only_load();
    let changed = WantedPermission::Network("back".to_owned(), r#"{"subnet":"10.1.0.0/24"}"#.to_owned());
    assert_eq!(load.permissions, [changed].into());
    nodes.answer_load(load, ImageLoadOutcome::Failed("its subnet overlaps".to_owned()));
    assert!(nodes.failure_of_web().is_some_and(|text| text.contains("its subnet overlaps")));
    assert_eq!(nodes.end_killed(), [""; 0]);
}

#[test]
fn a_forced_pull_is_tried_first_although_the_name_stays() {
    let mut nodes = Nodes::running(&[with_data("postgres:16")]);
    let mut forced = with_data("postgres:16");
    forced["container"]["docker"]["forcePullImage"] = json!(true);
    nodes.script.put(&[forced]);
    let load = nodes.only_load();
    assert_eq!(load.images, [WantedImage { is_forced: true, ..wanted("postgres:16") }].into());
    assert_eq!(nodes.end_killed(), [""; 0]);
    nodes.answer_load(load, ImageLoadOutcome::Loaded);
    assert_eq!(nodes.end_killed().len(), 1);
}

#[test]
fn a_load_names_the_login_of_the_app_once_that_secret_exists() {
    let mut nodes = Nodes::running(&[with_data("private/db:1")]);
    let mut private = with_data("private/db:2");
    private["container"]["docker"]["pullConfig"] = json!({ "secret": "login" });
    private["secrets"] = json!({ "login": { "source": "registry" } });
    nodes.script.put(&[private]);
    assert_eq!((nodes.end_killed().len(), nodes.take_loads()), (0, Vec::new()));
    let secret = SealedSecret { name: "registry".to_owned(), ..SealedSecret::default() };
    nodes.script.apply(Command::Secrets(SecretChange::Put(secret)));
    let image = WantedImage { login_secret: Some("registry".to_owned()), ..wanted("private/db:2") };
    assert_eq!(nodes.only_load().images, [image].into());
}

#[test]
fn a_service_that_must_make_room_for_its_successor_keeps_running_if_the_pull_fails() {
    let large = |image: &str| {
        let mut web = stateless(image, 1, &json!({}));
        web["mem"] = json!(3_000);
        web["networks"] = json!([{ "mode": "container/bridge" }]);
        web["labels"]["mesita/project"] = json!("shop");
        web
    };
    let mut nodes = Nodes::running(&[large("web:1")]);
    let host = nodes.hosts("/web");
    nodes.script.put(&[large("web:misspelt")]);
    nodes.script.offer_of(&host, "cpus:1;mem:100", &[]);
    nodes.script.run_for(seconds(11));
    let load = nodes.only_load();
    assert_eq!(load.images, [wanted("web:misspelt")].into());
    nodes.answer_load(load, ImageLoadOutcome::Failed("no such tag".to_owned()));
    assert_eq!(nodes.end_killed(), [""; 0]);

    nodes.script.run_for(seconds(30));
    let load = nodes.only_load();
    nodes.answer_load(load, ImageLoadOutcome::Loaded);
    assert_eq!(nodes.end_killed().len(), 1);
}

#[test]
fn a_rollback_does_not_pull_a_name_that_may_mean_another_image_by_now() {
    let mut nodes = Nodes::running(&[of_project("postgres:17", &json!({ "hash": "2" }))]);
    let restored = json!({ "hash": "1", "restoredImage": { "id": "sha256:16" } });
    nodes.script.put(&[of_project("postgres:16", &restored)]);
    assert_eq!(nodes.take_loads(), []);
    assert_eq!(nodes.end_killed().len(), 1);
}

#[test]
fn the_load_for_a_superseded_version_does_not_count() {
    let mut nodes = Nodes::running(&[with_data(FIRST)]);
    nodes.script.put(&[with_data(SECOND)]);
    let superseded = nodes.only_load();
    nodes.script.put(&[with_data("web:mesita-3333333333333333")]);
    let load = nodes.only_load();
    nodes.answer_load(superseded, ImageLoadOutcome::Loaded);
    assert_eq!(nodes.end_killed(), [""; 0]);
    nodes.answer_load(load, ImageLoadOutcome::Loaded);
    assert_eq!(nodes.end_killed().len(), 1);
}

#[test]
fn updates_that_need_no_load_do_not_wait() {
    // The new instance starts beside the old one.
    let mut nodes = Nodes::running(&[stateless(FIRST, 1, &json!({}))]);
    nodes.script.put(&[stateless(SECOND, 1, &json!({}))]);
    assert_eq!(nodes.start_all().len(), 1);
    assert_eq!((nodes.end_killed().len(), nodes.take_loads()), (1, Vec::new()));
    // The image stays the same, or the task may fetch the login for its registry.
    let mut fetching = with_data("private/db:2");
    fetching["fetch"] = json!([{ "uri": "file:///etc/docker.tar.gz" }]);
    for changed in [with_data(FIRST), fetching] {
        let mut nodes = Nodes::running(&[with_data(FIRST)]);
        nodes.script.put(std::slice::from_ref(&changed));
        assert_eq!((nodes.end_killed().len(), nodes.take_loads()), (1, Vec::new()), "{changed}");
    }
}

#[test]
fn a_rolling_update_does_not_wait_for_a_node_that_is_down() {
    let deploy = json!({ "maxReplicasPerNode": 1, "update": { "parallelism": 3, "order": "stop-first" } });
    let mut nodes = Nodes::running(&[stateless(FIRST, 3, &deploy)]);
    nodes.script.put(&[stateless(SECOND, 3, &deploy)]);
    let loads = nodes.take_loads();
    assert_eq!(loads.len(), 3);
    for load in loads.into_iter().filter(|load| load.agent_id != "agent-c") {
        nodes.answer_load(load, ImageLoadOutcome::Loaded);
    }
    assert_eq!(nodes.end_killed(), [""; 0]);
    let lost = nodes.script.state.instances().values().filter(|instance| instance.host == "c");
    let lost: Vec<String> = lost.map(|instance| instance.task_id.clone()).collect();
    nodes.change("c", |agent| agent.is_reachable = false);
    nodes.report(&lost, TaskUnreachable);
    assert_ne!(nodes.end_killed(), [""; 0]);
}

#[test]
fn a_service_runs_only_on_nodes_whose_processor_fits_its_image() {
    for (architectures, hosts) in
        [(" for arm64", "c"), (" for amd64", "ab"), (" for amd64,arm64", "abc"), ("", "abc")]
    {
        let mut nodes = Nodes::mixed();
        nodes.keep_image(FIRST, architectures);
        nodes.script.put(&[stateless(FIRST, 1, &json!({ "global": true }))]);
        nodes.start_all();
        assert_eq!(nodes.hosts("/web"), hosts, "{architectures}");
        let note = nodes.script.core.platform_note("/web").unwrap_or_default();
        for host in ["a", "b", "c"] {
            assert_eq!(note.contains(&format!("node-{host} ")), !hosts.contains(host), "{note}");
        }
    }
}

#[test]
fn a_node_of_another_processor_says_why_it_is_not_used_until_it_gets_an_emulator() {
    let mut nodes = Nodes::mixed();
    nodes.remove("c");
    nodes.keep_image(FIRST, " for arm64");
    nodes.script.put(&[stateless(FIRST, 1, &json!({}))]);
    assert_eq!(nodes.launch(), [""; 0]);
    let reasons = nodes.reasons_of_web();
    assert!(
        reasons.contains("node-a: ") && reasons.contains("built for arm64, but the node runs amd64"),
        "{reasons}"
    );
    let failure = nodes.failure_of_web().expect("no node fits");
    assert!(failure.contains("built for arm64") && failure.contains("`platform`"), "{failure}");
    nodes.equip("b", &format!("x86_64;{EMULATES_ATTRIBUTE}:arm64"));
    nodes.start_all();
    assert_eq!(nodes.hosts("/web"), "b");
}

#[test]
fn a_node_that_joins_later_gets_no_image_of_another_processor() {
    let mut nodes = Nodes::mixed();
    nodes.remove("c");
    nodes.keep_image(FIRST, " for amd64");
    nodes.script.put(&[stateless(FIRST, 1, &json!({}))]);
    nodes.start_all();
    nodes.equip("c", "aarch64");
    nodes.script.scale(&stateless(FIRST, 6, &json!({})));
    nodes.start_all();
    let hosts = nodes.hosts("/web");
    assert!(hosts.len() == 6 && !hosts.contains('c'), "{hosts}");
}
