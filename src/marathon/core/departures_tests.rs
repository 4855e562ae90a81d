//! Tests of drains, and of a service's `placement` and `mode`.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesita_api::deploy_policy::{DEPLOY_POLICY, node_attributes};
use mesita_api::resources::{Format, Resources, attributes};
use mesita_api::v1::TaskState::{TaskKilled, TaskRunning, TaskUnreachable};
use mesita_api::v1::{self, scheduler::call};
use serde_json::{Value, json};

use super::script_tests::{Script, app, seconds};
use super::{AgentAvailability, ClusterAgent, Effect, KnownAgent};

const RESOURCES: &str = "cpus:8;mem:8192;ports:[31000-31999]";
const NODES: [(&str, &str); 3] = [("a", "zone:x;disk:SSD"), ("b", "zone:x"), ("c", "zone:y")];

/// A framework on three nodes, whose names are `node-a`, `node-b` and `node-c`.
pub(super) struct Nodes {
    pub(super) script: Script,
    pub(super) agents: BTreeMap<&'static str, KnownAgent>,
}

/// An app with a `deploy` section, and with the members of `more`.
pub(super) fn service(id: &str, instances: u32, deploy: &Value, more: Value) -> Value {
    let mut service = app(id, instances, more);
    service["labels"][DEPLOY_POLICY] = json!(deploy.to_string());
    service
}

pub(super) fn agent(host: &str, labels: &str) -> KnownAgent {
    let attributes = attributes::parse(&format!("{labels};{}:node-{host}", node_attributes::NAME));
    let info = v1::AgentInfo {
        id: Some(v1::AgentId { value: format!("agent-{host}") }),
        hostname: host.to_owned(),
        attributes: attributes.expect("attributes"),
        resources: Resources::parse(RESOURCES).expect("resources").to_wire(Format::PostRefinement),
        ..Default::default()
    };
    KnownAgent {
        info: Arc::new(info),
        is_reachable: true,
        availability: AgentAvailability::Active,
        conditions: Default::default(),
    }
}

pub(super) fn database(deploy: &Value) -> Value {
    let parameters = json!([{ "key": "volume", "value": "data:/data" }]);
    let container = json!({ "type": "DOCKER", "docker": { "image": "db", "parameters": parameters } });
    service("/db", 1, deploy, json!({ "container": container }))
}

impl Nodes {
    /// Lets as many instances of the apps run as fit.
    pub(super) fn running(apps: &[Value]) -> Self {
        let agents = NODES.into_iter().map(|(host, labels)| (host, agent(host, labels))).collect();
        let mut nodes = Self { script: Script::new(), agents };
        nodes.tell_agents();
        nodes.script.put(apps);
        nodes.script.subscribe();
        nodes.start_all();
        nodes
    }

    pub(super) fn tell_agents(&mut self) {
        let agents = self.agents.iter().map(|(host, agent)| (format!("agent-{host}"), Some(agent.clone())));
        self.script.core.set_agents(agents);
        self.script.settle();
    }

    pub(super) fn change(&mut self, host: &str, change: impl FnOnce(&mut KnownAgent)) {
        change(self.agents.get_mut(host).expect("a node"));
        self.tell_agents();
    }

    pub(super) fn remove(&mut self, host: &str) {
        self.agents.remove(host).expect("a node");
        self.script.core.set_agents([(format!("agent-{host}"), None)].into_iter());
        self.script.settle();
    }

    pub(super) fn join(&mut self, host: &'static str) {
        self.agents.insert(host, agent(host, "zone:x"));
        self.tell_agents();
    }

    pub(super) fn drain(&mut self, host: &str) {
        let until = self.script.now.wall.after(seconds(300));
        self.change(host, |agent| agent.availability = AgentAvailability::MovesServices(until));
    }

    /// Offers the active nodes. Returns the tasks that the framework launches.
    pub(super) fn launch(&mut self) -> Vec<String> {
        let is_active =
            |agent: &&KnownAgent| agent.is_reachable && agent.availability == AgentAvailability::Active;
        let offer = |agent: &KnownAgent| {
            let attributes = agent.info.attributes.clone();
            let agent_id = v1::AgentId { value: agent.id().to_owned() };
            v1::Offer { attributes, agent_id, ..self.script.make_offer(&agent.info.hostname, RESOURCES, &[]) }
        };
        let offers = self.agents.values().filter(is_active).map(offer).collect();
        self.script.send_offers(offers);
        self.script.commit();
        self.script.take_launches()
    }

    /// Like [`Self::launch`], and lets the tasks run.
    pub(super) fn start_all(&mut self) -> Vec<String> {
        let launched = self.launch();
        self.report(&launched, TaskRunning);
        launched
    }

    pub(super) fn report(&mut self, tasks: &[String], state: v1::TaskState) {
        tasks.iter().for_each(|task| self.script.update(task, state));
        self.script.commit();
    }

    /// Ends the tasks that the framework has killed. Returns their apps and hosts.
    pub(super) fn end_killed(&mut self) -> Vec<String> {
        let killed = self.script.take_kills();
        let instances = killed.iter().filter_map(|task| self.script.instance(task));
        let places = instances.map(|instance| format!("{} on {}", instance.app_id, instance.host)).collect();
        self.report(&killed, TaskKilled);
        places
    }

    pub(super) fn hosts(&self, id: &str) -> String {
        let own = self.script.state.instances().values().filter(|instance| instance.app_id == id);
        let mut hosts: Vec<&str> = own.map(|instance| instance.host.as_str()).collect();
        hosts.sort_unstable();
        hosts.concat()
    }

    /// The number of requests to drain an agent since the last call.
    pub(super) fn take_drains(&mut self) -> usize {
        self.script.effects.extract_if(.., |effect| matches!(effect, Effect::DrainAgent { .. })).count()
    }

    fn failure(&self, id: &str) -> String {
        let since = mesita_base::time::Timestamp::default();
        let agents: Vec<_> =
            self.agents.values().map(|agent| ClusterAgent { info: &agent.info, since }).collect();
        let failure = self.script.core.placement_failure(id, &agents, self.script.now);
        failure.map(|failure| failure.reason).unwrap_or_default()
    }
}

#[test]
fn instances_run_where_the_placement_says() {
    for (instances, deploy, hosts) in [
        (2, json!({ "constraints": ["node.hostname == NODE-B"] }), "bb"),
        (2, json!({ "constraints": ["node.labels.disk == ssd"] }), "aa"),
        (2, json!({ "constraints": ["node.labels.disk != ssd"] }), "bc"),
        (1, json!({ "constraints": ["node.labels.zone == x", "node.hostname != node-a"] }), "b"),
        (4, json!({ "spread": ["node.labels.zone"] }), "abcc"),
        // The nodes without the label are one group.
        (4, json!({ "spread": ["node.labels.disk"] }), "aabc"),
        (7, json!({ "maxReplicasPerNode": 2 }), "aabbcc"),
        (1, json!({ "global": true }), "abc"),
        (1, json!({ "global": true, "constraints": ["node.labels.zone == x"] }), "ab"),
        (0, json!({ "global": true }), ""),
        (1, json!({ "constraints": ["node.hostname == "] }), ""),
    ] {
        assert_eq!(
            Nodes::running(&[service("/web", instances, &deploy, json!({}))]).hosts("/web"),
            hosts,
            "{deploy}"
        );
    }
}

#[test]
fn a_service_without_a_place_names_the_nodes_and_the_rule() {
    for (instances, deploy, rule) in [
        (1, json!({ "global": true, "constraints": ["node.labels.gpu == yes"] }), "node.labels.gpu == yes"),
        (4, json!({ "maxReplicasPerNode": 1 }), "max_replicas_per_node: 1"),
    ] {
        let nodes = Nodes::running(&[service("/web", instances, &deploy, json!({}))]);
        let failure = nodes.failure("/web");
        assert!(failure.contains(&format!("node-b does not satisfy the constraint {rule}")), "{failure}");
        let reasons = nodes.script.core.reasons("/web", nodes.script.now.mono);
        assert!(reasons.contains(&format!("node-c: UnfulfilledConstraint: {rule}")), "{reasons:?}");
    }
}

#[test]
fn a_cluster_without_nodes_ignores_the_placement() {
    let deploy = json!({ "constraints": ["node.labels.gpu == yes"], "maxReplicasPerNode": 1 });
    assert_eq!(Script::running(&[service("/web", 3, &deploy, json!({}))]).1.len(), 3);
}

#[test]
fn a_global_service_follows_the_nodes_and_uses_the_volume_of_each() {
    let mut nodes = Nodes::running(&[database(&json!({ "global": true }))]);
    assert_eq!(nodes.hosts("/db"), "abc");
    nodes.agents.insert("d", agent("d", "zone:y"));
    nodes.tell_agents();
    nodes.start_all();
    assert_eq!(nodes.hosts("/db"), "abcd");
    nodes.drain("b");
    assert_eq!(nodes.end_killed(), ["/db on b"]);
    let on_c = nodes.script.state.instances().values().filter(|one| one.host == "c");
    let lost: Vec<String> = on_c.map(|one| one.task_id.clone()).collect();
    nodes.report(&lost, TaskUnreachable);
    nodes.change("c", |agent| agent.is_reachable = false);
    assert_eq!((nodes.start_all().len(), nodes.end_killed().len()), (0, 0));
    assert!(!nodes.script.core.is_queued("/db"), "nothing waits for the absent nodes");
    nodes.change("c", |agent| agent.is_reachable = true);
    nodes.start_all();
    assert_eq!(nodes.hosts("/db"), "acd");
}

#[test]
fn an_instance_moves_when_its_node_loses_a_label_unless_its_data_is_there() {
    let on_ssd = json!({ "constraints": ["node.labels.disk == ssd"] });
    let mut nodes = Nodes::running(&[service("/web", 1, &on_ssd, json!({})), database(&on_ssd)]);
    nodes.change("a", |known| *known = agent("a", "zone:x"));
    assert_eq!((nodes.start_all().len(), nodes.end_killed().len()), (0, 0), "no other node fits");
    nodes.script.take_calls(call::Type::Revive);
    nodes.change("c", |known| *known = agent("c", "disk:ssd"));
    assert_eq!(nodes.script.take_calls(call::Type::Revive).len(), 1, "it had declined that node");
    nodes.start_all();
    assert_eq!(nodes.end_killed(), ["/web on a"]);
    assert_eq!([nodes.hosts("/web"), nodes.hosts("/db")], ["c", "a"]);
    assert!(nodes.failure("/db").starts_with("its data is on node-a, which does not satisfy"));
}

/// A web server and a database, which both run on `a`.
fn shop_on_a() -> Nodes {
    let on_a = json!({ "constraints": ["node.hostname == node-a"] });
    let mut nodes = Nodes::running(&[service("/web", 1, &on_a, json!({})), database(&on_a)]);
    nodes.script.scale(&app("/web", 1, json!({})));
    nodes.script.commit();
    nodes
}

#[test]
fn a_drain_replaces_first_then_stops_the_data_and_then_drains_the_agent() {
    let mut nodes = shop_on_a();
    nodes.drain("a");
    let replacement = nodes.launch();
    nodes.script.run_for(seconds(60));
    assert_eq!((replacement.len(), nodes.end_killed().len()), (1, 0), "the replacement is still starting");
    // Another leader goes on with the drain.
    nodes.script.new_term();
    nodes.tell_agents();
    nodes.script.subscribe();
    let old: Vec<String> =
        nodes.script.tasks().into_iter().filter(|task| !replacement.contains(task)).collect();
    nodes.report(&old, TaskRunning);
    assert_eq!((nodes.launch().len(), nodes.end_killed().len()), (0, 0));
    nodes.report(&replacement, TaskRunning);
    assert_eq!((nodes.end_killed(), nodes.take_drains()), (vec!["/web on a".to_owned()], 0));
    assert_eq!((nodes.end_killed(), nodes.take_drains()), (vec!["/db on a".to_owned()], 1));
    nodes.script.run_for(seconds(5));
    assert_eq!(nodes.take_drains(), 1, "the request may have been lost");
    nodes.change("a", |agent| agent.availability = AgentAvailability::Drained);
    nodes.script.run_for(seconds(60));
    assert_eq!((nodes.start_all().len(), nodes.take_drains()), (0, 0));
    nodes.change("a", |agent| agent.availability = AgentAvailability::Active);
    nodes.start_all();
    assert_eq!(nodes.hosts("/db"), "a");
}

#[test]
fn a_drain_waits_for_a_replacement_until_its_deadline() {
    let mut nodes = shop_on_a();
    nodes.drain("a");
    nodes.script.run_for(seconds(299));
    assert_eq!(nodes.end_killed().len(), 0);
    nodes.script.run_for(seconds(1));
    assert_eq!(nodes.end_killed(), ["/db on a", "/web on a"]);
    assert_eq!(nodes.take_drains(), 1);
}

#[test]
fn a_drain_does_not_wait_for_a_place_that_no_node_has() {
    let port = json!({ "portDefinitions": [{ "port": 8080 }], "requirePorts": true });
    let mut nodes = Nodes::running(&[app("/web", 3, port)]);
    nodes.drain("b");
    assert_eq!((nodes.end_killed(), nodes.take_drains()), (vec!["/web on b".to_owned()], 1));
}

/// A compose service with these mounts of the engine, and with `/srv/db` of the host if `host_mode` is set.
fn with_data(mounts: &[&str], host_mode: Option<&str>, deploy: &Value) -> Value {
    let parameters = Vec::from_iter(mounts.iter().map(|mount| json!({ "key": "mount", "value": mount })));
    let volumes = Vec::from_iter(
        host_mode.map(|mode| json!({ "containerPath": "/host", "hostPath": "/srv/db", "mode": mode })),
    );
    let docker = json!({ "image": "db", "parameters": parameters });
    let container = json!({ "type": "DOCKER", "docker": docker, "volumes": volumes });
    let mut db = service("/db", 1, deploy, json!({ "container": container }));
    db["labels"]["mesita/service"] = json!("db");
    db
}

#[test]
fn a_release_names_the_services_that_may_start_elsewhere_without_their_data() {
    let unnamed = "type=volume,source=shop_db_1a,target=/data,volume-label=mesita/service=db";
    let named = "type=volume,source=shop_logs,target=/logs";
    let mut nodes = Nodes::running(&[service("/web", 1, &json!({}), json!({}))]);
    let told = |nodes: &Nodes, db: Value| {
        nodes.script.core.data_warnings(None, &nodes.script.plan(&[db], &[&["/db"]], true)).concat()
    };
    let anywhere = json!({});
    assert!(
        told(&nodes, with_data(&[unnamed], None, &anywhere)).starts_with("db has only anonymous volumes")
    );
    assert!(told(&nodes, with_data(&[], Some("RW"), &anywhere)).starts_with("db writes to /srv/db"));
    for safe in [
        with_data(&[], Some("RO"), &anywhere),
        with_data(&[unnamed, named], Some("RW"), &anywhere),
        with_data(&[unnamed], None, &json!({ "global": true })),
        with_data(&[], Some("RW"), &json!({ "constraints": ["node.hostname == node-a"] })),
    ] {
        assert_eq!(told(&nodes, safe), "");
    }
    nodes.remove("b");
    nodes.remove("c");
    assert_eq!(told(&nodes, with_data(&[unnamed], None, &anywhere)), "", "there is no other node");
}

#[test]
fn a_release_also_warns_of_the_unchanged_services_of_its_project() {
    let mut db = with_data(&[], Some("RW"), &json!({}));
    db["id"] = json!("/shop/db");
    let nodes = Nodes::running(&[db]);
    let plan = nodes.script.plan(&[service("/shop/web", 1, &json!({}), json!({}))], &[&["/shop/web"]], true);
    let told = |group: &str| nodes.script.core.data_warnings(Some(group), &plan).concat();
    assert!(told("/shop").starts_with("db writes to /srv/db"), "{}", told("/shop"));
    assert_eq!(told("/blog"), "");
}

#[test]
fn a_drain_explains_that_a_host_path_stays_behind() {
    let on_a = json!({ "constraints": ["node.hostname == node-a"] });
    let mut nodes =
        Nodes::running(&[service("/web", 1, &on_a, json!({})), with_data(&[], Some("RW"), &on_a)]);
    // The database runs on while the drain waits for the replacement of the web server.
    nodes.script.scale(&app("/web", 1, json!({})));
    nodes.script.commit();
    nodes.drain("a");
    let reasons = nodes.script.core.reasons("/db", nodes.script.now.mono).join("\n");
    assert!(
        reasons.contains("the data it wrote to /srv/db will not be available on another node"),
        "{reasons}"
    );
}

#[test]
fn a_cancelled_drain_keeps_the_instance_that_serves() {
    let mut nodes = shop_on_a();
    nodes.drain("a");
    let replacement = nodes.launch();
    nodes.change("a", |agent| agent.availability = AgentAvailability::Active);
    assert_eq!(nodes.script.take_kills(), replacement);
}

#[test]
fn a_one_off_task_finishes_on_a_drained_node_and_does_not_run_twice() {
    let labels = json!({ "labels": { "mesita/one-off": "true", "mesita/restart": "no" } });
    let mut nodes = Nodes::running(&[service("/task", 1, &json!({ "global": true }), labels)]);
    nodes.drain(&nodes.hosts("/task"));
    assert_eq!((nodes.launch().len(), nodes.end_killed().len(), nodes.take_drains()), (0, 0, 0));
    let task = nodes.script.tasks().remove(0);
    nodes.script.exit(&task, 0);
    assert_eq!(nodes.take_drains(), 1);
}

/// Schedules the maintenance of the node `a` to start in 700 seconds.
fn schedule_maintenance(nodes: &mut Nodes) -> v1::Unavailability {
    use mesita_registry::core::{Change, Command, MaintenanceChange, State};

    let start = v1::TimeInfo { nanoseconds: nodes.script.now.wall.after(seconds(700)).nanos() };
    let unavailability = v1::Unavailability { start, duration: None };
    let machine_ids = vec![v1::MachineId { hostname: Some("node-a".to_owned()), ip: None }];
    let windows = vec![v1::maintenance::Window { machine_ids, unavailability }];
    let change = Change::Maintenance(MaintenanceChange::Schedule(v1::maintenance::Schedule { windows }));
    let mut registry = State::default();
    registry.apply(Command { time: nodes.script.now.wall, change });
    nodes.script.core.refresh_agents(&State::default(), &registry);
    unavailability
}

#[test]
fn pinned_and_global_services_run_and_restart_during_a_maintenance_window() {
    for deploy in [json!({ "constraints": ["node.hostname == node-a"] }), json!({ "global": true })] {
        let mut nodes = Nodes::running(&[service("/web", 1, &deploy, json!({ "backoffSeconds": 0 }))]);
        let hosts = nodes.hosts("/web");
        let unavailability = Some(schedule_maintenance(&mut nodes));
        nodes.script.run_for(seconds(800));
        let offer_a = |nodes: &mut Nodes| {
            let attributes = nodes.agents["a"].info.attributes.clone();
            let agent_id = v1::AgentId { value: "agent-a".to_owned() };
            let plain = nodes.script.make_offer("a", RESOURCES, &[]);
            nodes.script.send_offers(vec![v1::Offer { unavailability, attributes, agent_id, ..plain }]);
            nodes.script.commit();
            nodes.script.take_launches()
        };
        assert_eq!((offer_a(&mut nodes).len(), nodes.end_killed().len()), (0, 0), "{deploy}");

        let on_a = nodes.script.state.instances().values().filter(|instance| instance.host == "a");
        let crashed = Vec::from_iter(on_a.map(|instance| instance.task_id.clone()));
        nodes.report(&crashed, v1::TaskState::TaskFailed);
        let restarted = offer_a(&mut nodes);
        nodes.report(&restarted, TaskRunning);
        assert_eq!((restarted.len(), offer_a(&mut nodes).len()), (1, 0), "{deploy}");
        assert_eq!((nodes.end_killed().len(), nodes.hosts("/web")), (0, hosts), "{deploy}");
    }
}

#[test]
fn instances_that_can_move_do_so_before_a_maintenance_window() {
    let on_a = json!({ "constraints": ["node.hostname == node-a"] });
    let mut nodes = Nodes::running(&[service("/web", 3, &json!({}), json!({})), database(&on_a)]);
    let unavailability = schedule_maintenance(&mut nodes);
    nodes.script.wait(seconds(99));
    assert!(!nodes.script.core.reasons("/web", nodes.script.now.mono).concat().contains("maintenance"));

    nodes.script.wait(seconds(1));
    let offer =
        v1::Offer { unavailability: Some(unavailability), ..nodes.script.make_offer("a", RESOURCES, &[]) };
    nodes.script.send_offers(vec![offer]);
    let reasons = nodes.script.core.reasons("/web", nodes.script.now.mono).join("\n");
    assert!(
        reasons.contains("node-a, which is scheduled for") && reasons.contains("AgentMaintenance"),
        "{reasons}"
    );
    nodes.agents.remove("a");
    assert_eq!(nodes.start_all().len(), 1);
    assert_eq!(nodes.end_killed(), ["/web on a"]);
    nodes.script.wait(seconds(1_000));
    assert_eq!(
        (nodes.end_killed().len(), nodes.take_drains()),
        (0, 0),
        "the database runs until the machine is down"
    );
}
