//! Tries every route that a node serves with a project token. Each new route must be added to one of the lists here.

use std::collections::BTreeSet;
use std::fs::{self, File};

use regex::Regex;
use serde_json::{Value, json};

use crate::masters::get;
use crate::nodes::{Node, cli, command};
use crate::support::{TOKEN, request, wait_for};

/// Part of all names and values of the other owners.
const HIDDEN: &str = "swordfish";

/// Routes that refuse the token with every method.
const REFUSED: &str = "/state /state-summary /slaves /frameworks /tasks /roles /quota /weights /maintenance/status
    /maintenance/schedule /reserve /unreserve /create-volumes /destroy-volumes /teardown /machine/down /machine/up /redirect
    /api/v1/scheduler /containers /monitor/statistics /flags /logging/toggle /files/read /files/browse
    /files/download /files/debug /metrics /metrics/snapshot /system/stats.json /cluster/history /v2/events /v2/metrics
    /v1/version /v1/config /v1/hosts/{host} /v1/hosts/{host}/ports /v1/services/{service} /v1/enumerate
    /ui/events /ui/agents /ui/tasks/{id} /ui/frameworks/{id}/refusals /api/v1/resource_provider
    /mesita/v1/cluster/join-tokens /mesita/v1/cluster/snapshot /mesita/v1/cluster/nodes/{id} /mesita/v1/cluster/nodes/{id}/drain
    /mesita/v1/cluster/api-tokens /mesita/v1/cluster/api-tokens/{name} /mesita/v1/cluster/authentication
    /mesita/v1/cluster/authority/replacement /mesita/v1/migration /mesita/v1/rebalancing
    /mesita/v1/transfers /mesita/v1/transfers/{number} /mesita/v1/backups /mesita/v1/backups/{number}
    /mesita/v1/backup-schedules/{volume} /mesita/v1/backup-files /mesita/v1/backup-files/contents
    /mesita/v1/backup-files/restore /mesita/v1/volume-copies";

/// Routes that name no thing of a project, or that take tokens of their own. Their answers must show nothing of other owners.
const FILTERED: &str = "/ /ping /health /version /ui /ui/assets/{name} /api/v1 /v2 /v2/{*path} /v2/apps /v2/groups /v2/tasks
    /v2/tasks/delete /v2/deployments /v2/deployments/{id} /v2/queue /v2/info /v2/leader /v2/plugins /v2/plugins/{*path}
    /v2/eventSubscriptions /v2/volumes /v2/explain /v2/pods /secrets/v1/secret/default /mesita/v1/projects /mesita/v1/jobs
    /mesita/v1/cluster /mesita/v1/archives /mesita/v1/archives/{id} /mesita/v1/archives/images /mesita/v1/authority
    /mesita/v1/archives/layers /mesita/v1/archives/processors /ui/codes /ui/sessions /api/v1/executor
    /mesita/v1/conditions /mesita/v1/events";

/// Routes that must refuse the thing of another owner, each with such a thing in place of its part from the first `{`.
const CHECKED: [(&str, &str); 20] = [
    ("/v2/apps/{*path}", "my-blog/swordfish"),
    ("/v2/groups/{*path}", "other"),
    ("/v2/pods/{*path}", "my-blog/swordfish"),
    ("/v2/queue/{*path}", "my-blog/swordfish/delay"),
    ("/v2/explain/{*id}", "my-blog/swordfish"),
    ("/v2/volumes/{name}", "my_blog_swordfish"),
    ("/secrets/v1/secret/default/{*name}", "my_blog/swordfish"),
    ("/mesita/v1/jobs/{*id}", "my-blog/swordfish"),
    ("/mesita/v1/archives/projects/{project}", "my-blog"),
    ("/mesita/v1/archives/projects/{project}/releases/{number}", "my-blog/releases/1"),
    ("/mesita/v1/previews/{project}", "my-blog"),
    ("/mesita/v1/previews/{project}/{name}", "my-blog/pr-1"),
    ("/mesita/v1/previews/{project}/{name}/seed", "my-blog/pr-1/seed"),
    ("/mesita/v1/projects/{name}", "my-blog"),
    ("/mesita/v1/projects/{name}/{operation}", "my-blog/stop"),
    ("/mesita/v1/projects/{name}/releases/{number}", "my-blog/releases/1"),
    ("/mesita/v1/projects/{name}/leases/{one_off}", "my-blog/leases/a"),
    ("/mesita/v1/agents/{id}/volumes/{name}", "AGENT/volumes/my_blog_sword%66ish"),
    ("/mesita/v1/agents/{id}/api/v1", "AGENT/api/v1"),
    ("/mesita/v1/sessions", "?agent=AGENT&framework=FRAMEWORK&task=TASK"),
];

/// The token of `my_blog`, on a node where other owners have things whose names would fit that project.
struct Tenant {
    node: Node,
    token: String,
    /// A running task of the project `my-blog`.
    task: Value,
}

fn ask(base: &str, token: &str, method: &str, path: &str, body: &str) -> (u16, String) {
    let kind = if path.contains("sessions?agent") { "application/recordio" } else { "application/json" };
    let headers = [("Authorization", &*format!("Bearer {token}")), ("Content-Type", kind)];
    let (status, answer) = request(base, method, path, &headers, body.as_bytes());
    (status, String::from_utf8_lossy(&answer).into_owned())
}

fn stopped_app(id: &str, project: &str, volume: &str) -> Value {
    let docker =
        json!({ "image": "x", "parameters": [{ "key": "volume", "value": format!("{volume}:/data") }] });
    json!({
        "id": id, "instances": 0, "labels": { "mesita/project": project }, "networks": [{ "mode": "container/bridge" }],
        "container": { "type": "DOCKER", "docker": docker },
    })
}

impl Tenant {
    fn on(node: Node) -> Self {
        let (_, token) = cli(&node, &["cluster", "token", "create", "ci", "--project", "my_blog", "-q"]);
        let mut other = stopped_app("/other/swordfish", "other", "my_blog_swordfish");
        other["secrets"] = json!({ "a": { "source": "my_blog/swordfish" } });
        let labels = json!({ "mesita/project": "my-blog" });
        let twin = json!({ "cmd": "exec sleep 1000", "cpus": 0.1, "mem": 8, "labels": labels });
        for (token, path, body) in [
            (TOKEN, "/secrets/v1/secret/default/my_blog/swordfish", json!({ "value": HIDDEN })),
            (TOKEN, "/v2/apps/other/swordfish", other),
            (&token, "/v2/apps/my-blog/web", stopped_app("/my-blog/web", "my_blog", "my_blog_data")),
            (TOKEN, "/v2/apps/my-blog/swordfish", twin),
        ] {
            let (status, answer) = ask(&node.master(), token, "PUT", path, &body.to_string());
            assert_eq!(status, 201, "{path}: {answer}");
        }
        let task = wait_for("the task", || {
            let task = get(&node.master(), "/state").1["frameworks"][0]["tasks"][0].clone();
            (task["state"] == "TASK_RUNNING").then_some(task)
        });
        Self { node, token, task }
    }

    /// The answers to all methods that a path has.
    fn answers(&self, base: &str, path: &str) -> Vec<(u16, String)> {
        let file = "/frameworks/FRAMEWORK/executors/TASK/runs/latest/stdout";
        let body = match path.split('?').next().unwrap_or_default() {
            "/api/v1" => json!({ "type": "GET_TASKS" }),
            path if path.ends_with("/api/v1") => {
                json!({ "type": "READ_FILE", "read_file": { "path": file, "offset": 0 } })
            }
            path if path.contains("/executor") => json!({
                "type": "SUBSCRIBE", "subscribe": {}, "framework_id": { "value": "FRAMEWORK" }, "executor_id": { "value": "TASK" },
            }),
            path if path.starts_with("/secrets") => json!({ "value": "x" }),
            path if path.starts_with("/v2/apps/my") => json!({ "instances": 0 }),
            path if path.ends_with("/pr-1") => json!({ "hosts": [], "ttlSeconds": 60 }),
            path if path.ends_with("/seed") => json!({ "seed": { "volume": "a", "source": "b" } }),
            _ => json!({}),
        };
        let [path, body] = [path.to_owned(), body.to_string()].map(|text| {
            let ids = [("AGENT", "slave_id"), ("FRAMEWORK", "framework_id"), ("TASK", "id")];
            ids.iter()
                .fold(text, |text, (word, key)| text.replace(word, self.task[key].as_str().expect("an id")))
        });
        let all = ["GET", "POST", "PUT", "PATCH", "DELETE"]
            .map(|method| ask(base, &self.token, method, &path, &body));
        all.into_iter().filter(|(status, _)| *status != 405).collect()
    }

    /// What is wrong with a route.
    fn problem(&self, base: &str, route: &str) -> Option<String> {
        // The other spellings of a route have its class.
        let usual =
            route.trim_start_matches("/master").trim_start_matches("/slave(1)").trim_end_matches("{*below}");
        let usual = usual.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(usual);
        let is_in = |list: &str| list.split_whitespace().any(|listed| listed == usual);
        let named = CHECKED.iter().find(|(listed, _)| *listed == usual);
        let path = match named {
            Some((_, thing)) => format!("{}{thing}", usual.split('{').next().unwrap_or_default()),
            None => format!("{}?list=true", route.replace(['{', '*', '}'], "")),
        };
        let answers = self.answers(base, &path);
        let is_right = if named.is_some() || is_in(REFUSED) {
            !answers.is_empty() && answers.iter().all(|(status, _)| [401, 403].contains(status))
        } else if is_in(FILTERED) {
            answers.iter().all(|(status, answer)| *status != 0 && !answer.contains(HIDDEN))
        } else {
            return Some(format!("{usual} is not classified"));
        };
        (!is_right).then(|| format!("{path}: {answers:?}"))
    }
}

#[test]
fn every_route_is_classified_and_keeps_a_token_in_its_project() {
    let folder = tempfile::tempdir().expect("a directory");
    let (data, log) = (folder.path().join("node"), folder.path().join("log"));
    let mut start = command(&data, &["--bootstrap"]);
    start.env("MESITA_LOG", "mesita_server::serve=trace").stderr(File::create(&log).expect("created"));
    let tenant = Tenant::on(Node::of(&data, &mut start));
    let (master, agent) =
        (tenant.node.master(), tenant.node.ready["agents"][0].as_str().expect("an address"));
    let log = fs::read_to_string(log).expect("a log");
    let pattern = Regex::new(r#"RouteId\(\d+\): \\?"(/[^"\\]*)"#).expect("a pattern");
    let mut routes = BTreeSet::new();
    for line in log.lines() {
        let base = if line.contains("/slave(1)") { agent } else { &master };
        routes.extend(pattern.captures_iter(line).map(|found| (base, found[1].to_owned())));
    }
    routes.retain(|(_, route)| !route.contains("__private__axum"));
    let problems: BTreeSet<_> =
        routes.iter().filter_map(|(base, route)| tenant.problem(base, route)).collect();
    assert!(problems.is_empty(), "{problems:#?}");
    for listed in
        [REFUSED, FILTERED].into_iter().flat_map(str::split_whitespace).chain(CHECKED.map(|one| one.0))
    {
        assert!(routes.iter().any(|(_, route)| route == listed), "the node has no route {listed}");
    }
    for own in "/v2/groups/my-blog /v2/groups/my-blog/apps /v2/apps/my-blog/* /v2/apps/my-blog/*/tasks /secrets/v1/secret/default/my_blog?list=true".split(' ') {
        let (status, answer) = ask(&master, &tenant.token, "GET", own, "");
        assert!(status == 200 && !answer.contains(HIDDEN), "{own}: {status} {answer}");
    }
    let mounting = stopped_app("/my-blog/reader", "my_blog", "my_blog_swordfish").to_string();
    let (status, answer) = ask(&master, &tenant.token, "POST", "/v2/apps", &mounting);
    assert!(status == 403 && answer.contains("the volume my_blog_swordfish"), "{status} {answer}");
    assert_eq!(get(&master, "/v2/tasks").1["tasks"][0]["id"], tenant.task["id"]);
}
