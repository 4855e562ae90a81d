use std::collections::BTreeMap;

use mesita_base::time::Timestamp;
use mesita_definitions::routes::{REMOVED_BY_RELEASE, ROUTES_TAKEN_AT};
use mesita_definitions::{UnknownKeys, read};
use mesita_state::{AppVersion, Command, Instance, Reply, State};
use serde_json::{Value, json};

use super::certificate::{CertificateError, ServerCertificate};
use super::hosts::Router;
use super::paths::has_dot_segment;
use super::plan::{AppRoutes, Inputs, Plan, StoredCertificate, issuer_line};
use super::published::{self, PublishedRules};

const ACME: &str = "https://acme.example/directory";

/// A self-signed certificate with its key, valid between the beginnings of two years.
pub(crate) fn pem(host: &str, from: i32, to: i32) -> String {
    let mut parameters = rcgen::CertificateParams::new([host.to_owned()]).unwrap();
    (parameters.not_before, parameters.not_after) =
        (rcgen::date_time_ymd(from, 1, 1), rcgen::date_time_ymd(to, 1, 1));
    let key = rcgen::KeyPair::generate().unwrap();
    parameters.self_signed(&key).unwrap().pem() + &key.serialize_pem()
}

/// A cluster whose apps and certificates a test changes.
#[derive(Default)]
struct Cluster {
    state: State,
    routes: AppRoutes,
    certificates: BTreeMap<String, StoredCertificate>,
    secrets: BTreeMap<String, String>,
    version_ns: i64,
    has_other_ports: bool,
}

impl Cluster {
    fn apply(&mut self, command: Command) {
        assert_eq!(self.state.apply(command, Timestamp::default()), Reply::Done);
        self.routes.update(&self.state);
    }

    fn change(&mut self, apps: Vec<AppVersion>, removed: Vec<String>) {
        let (deployment_id, version) = (self.version_ns.to_string(), Timestamp::from_nanos(self.version_ns));
        let plan = mesita_state::Plan { deployment_id, version, apps, removed, ..plan_without_changes() };
        self.apply(Command::Put(Box::new(plan)));
    }

    fn deploy(&mut self, id: &str, labels: &Value) {
        self.put(id, &json!({ "id": id, "cmd": "serve", "labels": labels }));
    }

    fn put(&mut self, id: &str, app: &Value) {
        self.version_ns += 1;
        let app = read(app, UnknownKeys::Refuse).unwrap();
        let (id, definition) = (id.to_owned(), serde_json::to_vec(&app).unwrap());
        self.change(
            vec![AppVersion { id, version_ns: self.version_ns, definition, ..Default::default() }],
            Vec::new(),
        );
    }

    fn store(&mut self, secret: &str, pem: String) {
        let parsed = ServerCertificate::parse(&pem).unwrap();
        self.certificates.insert(format!("ingress/{secret}"), StoredCertificate { pem, parsed });
    }

    fn plan(&self, acme: Option<&str>, year: u32) -> Plan {
        let now = Timestamp::parse_rfc3339(&format!("{year}-06-01T00:00:00Z")).unwrap();
        let inputs = Inputs {
            certificates: &self.certificates,
            acme,
            has_local_names: false,
            has_default_ports: !self.has_other_ports,
            now,
        };
        self.routes.plan(inputs, &|name| self.secrets.get(name).cloned())
    }

    fn routes(&self) -> Vec<String> {
        let routes = self.plan(None, 2030).state.routes;
        routes.iter().map(|route| format!("{}{} {}", route.host, route.path, route.app)).collect()
    }
}

fn plan_without_changes() -> mesita_state::Plan {
    mesita_state::Plan {
        deployment_id: String::new(),
        version: Timestamp::default(),
        apps: Vec::new(),
        removed: Vec::new(),
        steps: Vec::new(),
        force: true,
        create: false,
        group_changes: None,
        release: None,
        kept_tasks: BTreeMap::new(),
    }
}

fn host(host: &str) -> Value {
    json!({ "HAPROXY_0_VHOST": host })
}

#[test]
fn the_app_that_had_a_route_first_keeps_it() {
    let mut cluster = Cluster::default();
    cluster.deploy("/shop", &host("a.example"));
    cluster.deploy("/copy", &host("a.example,b.example"));
    cluster.deploy("/shop", &json!({ "HAPROXY_0_VHOST": "a.example", "release": "2" }));
    assert_eq!(cluster.routes(), ["a.example /shop", "b.example /copy"]);
    let problems = cluster.plan(None, 2030).problems;
    assert!(
        problems.first().unwrap().starts_with("app /copy receives no requests for a.example because /shop")
    );
    cluster.change(Vec::new(), vec!["/shop".to_owned()]);
    assert_eq!(cluster.routes(), ["a.example /copy", "b.example /copy"]);
}

#[test]
fn a_former_route_stays_while_an_instance_serves_it() {
    let mut cluster = Cluster::default();
    cluster.deploy("/web", &host("old.example"));
    let instance_id = "web.instance-1".to_owned();
    let app_id = "/web".to_owned();
    let instance = Instance { instance_id: instance_id.clone(), app_id, version_ns: 1, ..Default::default() };
    cluster.apply(Command::RecordInstance(Box::new(instance)));
    cluster.deploy("/web", &host("new.example"));
    assert_eq!(cluster.routes(), ["old.example /web", "new.example /web"]);
    cluster.apply(Command::Forget { instance_id });
    assert_eq!(cluster.routes(), ["new.example /web"]);
}

#[test]
fn a_successor_comes_first_and_the_app_that_had_the_route_follows() {
    let mut cluster = Cluster::default();
    cluster.deploy("/web", &host("a.example"));
    cluster.deploy("/site", &host("a.example"));
    cluster.deploy("/web", &json!({ "HAPROXY_0_VHOST": "a.example", REMOVED_BY_RELEASE: "2" }));
    assert_eq!(cluster.routes(), ["a.example /site", "a.example /web"]);
    cluster.deploy("/new", &json!({ "HAPROXY_0_VHOST": "a.example", ROUTES_TAKEN_AT: "4" }));
    assert_eq!(cluster.routes(), ["a.example /new", "a.example /site", "a.example /web"]);
    assert_eq!(cluster.plan(None, 2030).problems.len(), 0);
    cluster.deploy("/web", &json!({ "HAPROXY_0_VHOST": "a.example", ROUTES_TAKEN_AT: "5" }));
    assert_eq!(cluster.routes()[0], "a.example /web");
}

#[test]
fn an_old_instance_does_not_keep_a_route_from_the_app_that_asks_for_it_now() {
    let mut cluster = Cluster::default();
    cluster.deploy("/web", &host("a.example"));
    let (instance_id, app_id) = ("web.instance-1".to_owned(), "/web".to_owned());
    let instance = Instance { instance_id, app_id, version_ns: 1, ..Default::default() };
    cluster.apply(Command::RecordInstance(Box::new(instance)));
    cluster.deploy("/web", &json!({}));
    cluster.deploy("/site", &host("a.example"));
    assert_eq!(cluster.routes(), ["a.example /site", "a.example /web"]);
}

#[test]
fn the_ingress_does_not_displace_a_proxy_that_serves_the_same_labels() {
    let container = json!({ "type": "DOCKER", "docker": { "image": "mesosphere/marathon-lb:v1.14.2" } });
    for mut proxy in [
        json!({ "id": "/lb", "container": container }),
        json!({ "id": "/lb", "cmd": "nginx", "requirePorts": true, "portDefinitions": [{ "port": 443 }] }),
    ] {
        let mut cluster = Cluster::default();
        cluster.put("/lb", &proxy);
        cluster.deploy("/web", &host("a.example"));
        let plan = cluster.plan(Some(ACME), 2030);
        assert!(plan.state.routes.is_empty() && plan.orders.is_empty(), "{plan:?}");
        assert!(plan.problems.first().unwrap().starts_with("app /lb needs port 80 or 443"));
        cluster.has_other_ports = true;
        assert_eq!(cluster.routes(), ["a.example /web"]);
        cluster.has_other_ports = false;
        cluster.deploy("/new", &json!({ "HAPROXY_0_VHOST": "b.example", "HAPROXY_0_BACKEND_PORT": "80" }));
        assert_eq!(cluster.routes(), ["b.example /new"]);
        proxy["instances"] = json!(0);
        cluster.put("/lb", &proxy);
        assert_eq!(cluster.routes(), ["a.example /web", "b.example /new"]);
    }
}

#[test]
fn wrong_labels_cost_only_their_own_route() {
    let mut cluster = Cluster::default();
    cluster.deploy("/web", &json!({ "HAPROXY_0_VHOST": "a.example", "HAPROXY_1_VHOST": "b.example" }));
    cluster.deploy("/bad", &host("a.example/\u{1b}[2J"));
    cluster.deploy("/only/dev", &host("dev.only.localhost"));
    assert_eq!(cluster.routes(), ["a.example /web"]);
    let problems = Vec::from_iter(cluster.plan(None, 2030).problems);
    assert!(
        problems[0].contains(r#"/bad has an invalid label HAPROXY_0_VHOST: "a.example/\u{1b}[2J""#),
        "{problems:?}"
    );
    assert!(problems[1].contains("/web has no port with index 1"), "{problems:?}");
}

#[test]
fn certificates_are_ordered_when_they_are_missing_or_due() {
    let mut cluster = Cluster::default();
    cluster.deploy("/web", &host("a.example,www.own.example,*.b.example,intranet,10.0.0.1,x.localhost"));
    let orders = |cluster: &Cluster, acme, year| Vec::from_iter(cluster.plan(acme, year).orders).join(" ");
    assert_eq!(orders(&cluster, None, 2030), "", "ACME is off");
    assert!(cluster.plan(None, 2030).state.routes.iter().all(|route| !route.has_https && !route.redirects));
    assert_eq!(orders(&cluster, Some(ACME), 2030), "a.example www.own.example");
    cluster.store("certificates/own", pem("*.own.example", 2030, 2033));
    cluster.store("acme/certificates/a.example", issuer_line(ACME) + &pem("a.example", 2030, 2033));
    cluster.store("acme/certificates/gone.example", pem("gone.example", 2030, 2031));
    assert_eq!(orders(&cluster, Some(ACME), 2031), "");
    assert_eq!(orders(&cluster, Some("https://other.example/"), 2031), "a.example");
    assert_eq!(orders(&cluster, Some(ACME), 2032), "a.example", "a third of its lifetime is left");
    assert_eq!(orders(&cluster, Some(ACME), 2033), "a.example www.own.example");
    let plan = cluster.plan(None, 2031);
    let used: Vec<&str> =
        plan.state.certificates.iter().map(|certificate| certificate.secret.as_str()).collect();
    assert_eq!(used, ["ingress/certificates/own", "ingress/acme/certificates/a.example"]);
    assert_eq!(plan.obsolete, ["ingress/acme/certificates/gone.example"]);
    assert!(plan.state.routes[1].redirects && !format!("{plan:?}").contains("PRIVATE"));
    assert!(
        cluster
            .plan(None, 2033)
            .problems
            .iter()
            .any(|problem| problem.contains("certificates/own has expired"))
    );
}

#[test]
fn a_certificate_needs_its_own_key() {
    let [one, other] = [(); 2].map(|()| pem("a.example", 2030, 2031));
    let split = |pem: &str| pem.find("-----BEGIN PRIVATE").unwrap();
    let ((certificate, key), other_key) = (one.split_at(split(&one)), &other[split(&other)..]);
    let error = |pem: &str| ServerCertificate::parse(pem).err();
    assert_eq!(error(&format!("{key}{certificate}")), None);
    assert_eq!(error(certificate), Some(CertificateError::NoKey));
    assert_eq!(error(key), Some(CertificateError::NoCertificate));
    assert_eq!(error(&format!("{certificate}{other_key}")), Some(CertificateError::OtherKey));
}

#[test]
fn a_host_comes_before_its_wildcard() {
    let mut router = Router::default();
    for (number, (host, path)) in
        [("*.example", ""), ("a.example", "/a"), ("a.example", "/a/b")].into_iter().enumerate()
    {
        router.add(host, path, number);
    }
    let find = |host, path| router.find(host, path).map(|(_, number)| *number);
    let found = [
        find("a.example", "/a/bc"),
        find("a.example", "/a/b/"),
        find("a.example", "/"),
        find("b.example", "/a"),
    ];
    assert_eq!(found, [Some(1), Some(2), Some(0), Some(0)]);
    assert_eq!([find("example", "/"), find("x.a.example", "/")], [None, None]);
}

#[test]
fn dot_segments_are_found_in_every_spelling() {
    for path in ["/a/..", "/a/./b", "/a/%2E%2e/b", "/a/..%2Fb", "/a/..\\b", "/a/..;x/b"] {
        assert!(has_dot_segment(path), "{path}");
    }
    for path in ["/a/.well-known", "/a/b..c", "/a/...", "/a/b%2Fc.txt"] {
        assert!(!has_dot_segment(path), "{path}");
    }
}

#[test]
fn a_route_is_closed_until_its_password_file_is_usable() {
    let mut cluster = Cluster::default();
    let labels = json!({
        "HAPROXY_0_VHOST": "shop.example", "HAPROXY_0_BACKEND_PORT": "80",
        "HAPROXY_0_RULES": r#"{"basic_auth":{"secret":"users"}}"#,
    });
    let secrets = json!({ "users": { "source": "shop/users" } });
    cluster.put("/web", &json!({ "id": "/web", "cmd": "serve", "labels": labels, "secrets": secrets }));
    for (value, expected) in [(None, "is missing"), (Some("ana:plain"), "is invalid")] {
        cluster.secrets.extend(value.map(|value| ("shop/users".to_owned(), value.to_owned())));
        let Plan { state, problems, .. } = cluster.plan(None, 2030);
        assert_eq!(published::read(&state, &state.routes[0]), ("/web", PublishedRules::Closed));
        assert!(problems.first().unwrap().contains(expected), "{problems:?}");
    }
    cluster.secrets.insert("shop/users".to_owned(), "bob:$apr1$eogsKWQw$GCERaJPfPn3DA6fRNu0G80".to_owned());
    let state = cluster.plan(None, 2030).state;
    assert!(
        matches!(published::read(&state, &state.routes[0]).1, PublishedRules::Json(json) if json.contains("$apr1$"))
    );
    assert_ne!(state.routes[0].app, "/web", "an earlier version must find no instances");
    assert!(
        state.challenges.keys().all(|key| key.parse::<hyper::Uri>().is_err()),
        "no request can read the hashes"
    );
}

#[test]
fn earlier_versions_serve_no_route_of_an_app_with_a_protected_path() {
    let mut cluster = Cluster::default();
    let labels = json!({
        "HAPROXY_0_VHOST": "shop.example", "HAPROXY_0_BACKEND_PORT": "80",
        "HAPROXY_1_VHOST": "shop.example", "HAPROXY_1_BACKEND_PORT": "80", "HAPROXY_1_PATH": "/admin",
        "HAPROXY_1_RULES": r#"{"ip_allow_list":["::1"]}"#,
    });
    cluster.deploy("/web", &labels);
    cluster.deploy("/blog", &json!({ "HAPROXY_0_VHOST": "blog.example", "HAPROXY_0_BACKEND_PORT": "80" }));
    let state = cluster.plan(None, 2030).state;
    let root = |host| state.routes.iter().find(|route| route.host == host && route.path.is_empty()).unwrap();
    assert_ne!(root("shop.example").app, "/web");
    assert_eq!(published::read(&state, root("shop.example")), ("/web", PublishedRules::None));
    assert_eq!(root("blog.example").app, "/blog");
}

#[test]
fn a_redirecting_host_gets_a_certificate() {
    let mut cluster = Cluster::default();
    let rules = r#"{"redirect_to":{"url":"https://shop.example"}}"#;
    cluster.deploy("/web", &json!({ "HAPROXY_0_VHOST": "www.shop.example", "HAPROXY_0_BACKEND_PORT": "80", "HAPROXY_0_RULES": rules }));
    assert_eq!(Vec::from_iter(cluster.plan(Some(ACME), 2030).orders), ["www.shop.example"]);
}

impl Cluster {
    /// Deploys `/web` with these rules, and records one instance of that version.
    fn release(&mut self, task: &str, rules: Option<&str>) {
        let mut labels = json!({ "HAPROXY_0_VHOST": "shop.example", "HAPROXY_0_BACKEND_PORT": "80" });
        if let Some(rules) = rules {
            labels["HAPROXY_0_RULES"] = rules.into();
        }
        self.deploy("/web", &labels);
        self.apply(Command::RecordInstance(Box::new(Instance {
            instance_id: format!("web.instance-{task}"),
            task_id: task.to_owned(),
            app_id: "/web".to_owned(),
            version_ns: self.version_ns,
            ..Default::default()
        })));
    }

    /// The rules that a node applies while only this task is ready.
    fn applied_rules(&self, ready: &str) -> String {
        let state = self.plan(None, 2030).state;
        let (app, current) = published::read(&state, &state.routes[0]);
        let interim = published::read_interim(&state, app, &state.routes[0], |task| task == ready);
        format!("{:?}", interim.unwrap_or(current))
    }
}

const OFFICE_ONLY: Option<&str> = Some(r#"{"ip_allow_list":["192.0.2.0/24"]}"#);
const COMPRESSED: Option<&str> = Some(r#"{"compress":["gzip"]}"#);

#[test]
fn changed_rules_apply_only_while_an_instance_of_their_version_is_ready() {
    for (old, new, before, after) in [
        (OFFICE_ONLY, None, "192.0.2.0", "None"),
        (OFFICE_ONLY, COMPRESSED, "192.0.2.0", "compress"),
        (None, COMPRESSED, "None", "compress"),
        (None, OFFICE_ONLY, "192.0.2.0", "192.0.2.0"),
    ] {
        let mut cluster = Cluster::default();
        cluster.release("old", old);
        cluster.release("new", new);
        assert!(cluster.applied_rules("old").contains(before), "{old:?} to {new:?}");
        assert!(cluster.applied_rules("new").contains(after), "{old:?} to {new:?}");
        cluster.apply(Command::Forget { instance_id: "web.instance-old".to_owned() });
        assert!(cluster.applied_rules("").contains(after), "{old:?} to {new:?}");
    }
}

#[test]
fn earlier_versions_serve_a_route_that_loses_its_protection_only_after_the_release() {
    let mut cluster = Cluster::default();
    cluster.release("old", OFFICE_ONLY);
    cluster.release("new", None);
    assert_eq!(cluster.plan(None, 2030).state.routes[0].app, "/web#open");
    cluster.apply(Command::Forget { instance_id: "web.instance-old".to_owned() });
    assert_eq!(cluster.plan(None, 2030).state.routes[0].app, "/web");
}

#[test]
fn a_rollback_does_not_use_the_rules_of_the_failed_release() {
    let mut cluster = Cluster::default();
    cluster.release("old", OFFICE_ONLY);
    cluster.release("failed", Some(r#"{"ip_allow_list":["0.0.0.0/0"]}"#));
    cluster.release("restored", OFFICE_ONLY);
    for ready in ["old", "restored"] {
        assert!(cluster.applied_rules(ready).contains("192.0.2.0"), "{ready}");
    }
}
