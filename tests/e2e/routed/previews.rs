//! Tests previews from their creation to their removal, next to production.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use super::site::{LOGIN, Site, USERS, cgi};
use crate::engine::{containers_of, engine, networks_of};
use crate::ingress::set_secret;
use crate::masters::get;
use crate::support::{own_run_id, remember, request, wait_for};

const PRODUCTION: &str = "http://shop.example/data/orders";
const PREVIEWS: usize = 10;

/// Saves a shop that keeps orders in a volume. Each start of a version also writes its name there, as a migration would.
fn save_shop(site: &Site, version: &str) {
    let script = format!(
        "echo {version} >/www/index.html; echo {version} >>/www/data/orders; cat /run/secrets/key >/www/key\n"
    ) + &cgi(
        "order",
        "echo $QUERY_STRING >>/www/data/orders; echo Content-Type: text/plain; echo",
    );
    let keys = json!({ "volumes": ["data:/www/data"], "secrets": ["key"], "x-mesita": { "ingress": "shop.example" } });
    let job = site.project.service("true", json!({ "x-mesita": { "schedule": "0 0 29 2 *" } }));
    site.project.save(&json!({
        "x-mesita": { "preview": { "domain": "preview.example", "basic_auth": "viewers", "seed": ["data"] } },
        "services": { "web": site.web_server(&script, keys), "invoices": job },
        "volumes": { "data": {} },
        "secrets": { "key": { "file": "key" }, "viewers": { "external": true } },
    }));
}

/// Deploys production with one order and a backup. Returns a preview token under this policy.
fn open_shop(site: &Site, policy: &str) -> String {
    let name = &site.project.name;
    site.write("key", "live-key");
    save_shop(site, "v1");
    site.run("deploy");
    site.wait_for_status("", PRODUCTION, 200);
    site.curl(0, "", "http://shop.example/cgi-bin/order?a-table").expect(200, &[]);
    site.run(&format!("volume backup {name}_data"));
    site.wait_for_status("", PRODUCTION, 200);
    set_secret(&site.nodes[0], &format!("{name}.previews/viewers"), USERS);
    set_secret(&site.nodes[0], &format!("{name}.previews/key"), "test-key");
    site.run(&format!("preview policy --domain preview.example {policy}"));
    site.run(&format!("cluster token create ci --previews {name}")).trim().to_owned()
}

/// Waits until neither the cluster nor Docker has anything of a preview.
fn wait_until_nothing_is_left(site: &Site) {
    let prefix = format!("{}-preview-", site.project.name);
    let paths = [
        "/v2/apps",
        "/mesita/v1/projects",
        "/mesita/v1/volume-copies",
        "/secrets/v1/secret/default?list=true",
    ];
    wait_for("the removal of all previews", || {
        let mut lists: Vec<Value> = paths.iter().map(|path| get(&site.nodes[0].master(), path).1).collect();
        lists.push(get(&site.nodes[0].master(), &format!("/mesita/v1/previews/{}", site.project.name)).1);
        lists.push(engine("GET", "/volumes", b"").1);
        lists.extend(containers_of(&own_run_id()).into_iter().chain(networks_of(&own_run_id())));
        let texts = lists.iter().map(Value::to_string);
        let left = Vec::from_iter(
            texts.filter_map(|text| Some(text[text.find(&prefix)?..].chars().take(200).collect::<String>())),
        );
        remember("leftovers", left.join("\n").as_bytes());
        left.is_empty().then_some(())
    });
}

#[test]
fn a_preview_token_deploys_protected_copies_and_cannot_touch_production() {
    let Some(site) = Site::with_masters(1) else { return };
    let token = open_shop(&site, "--max 1 --mem 64M");
    let (name, orders) = (&site.project.name, site.curl(0, "", PRODUCTION).body);
    let ci = |line: &str| site.try_run(0, Some(&token), line);
    let fails = |line: &str, expected: &str| {
        let printed = ci(line).expect_err(line);
        assert!(printed.contains(expected), "{line}: {printed}");
    };
    save_shop(&site, "v2");
    fails("preview up pr-1", "cannot seed");
    fails("preview policy --allow-seed", "admin token");
    site.run("preview policy --allow-seed");
    assert_eq!(ci("preview up pr-1").as_deref(), Ok("http://pr-1.preview.example\n"));
    site.wait_for_status(LOGIN, "http://pr-1.preview.example/", 200);
    let page =
        |options: &str, path: &str| site.curl(0, options, &format!("http://pr-1.preview.example{path}"));
    page("", "/data/orders").expect(401, &[]);
    page(LOGIN, "/key").expect(200, &["test-key", "x-robots-tag: noindex"]);
    assert_eq!(
        page(LOGIN, "/data/orders").body,
        "v1\na-table\nv2\n",
        "the preview starts on the seeded data"
    );

    page(LOGIN, "/cgi-bin/order?a-test").expect(200, &[]);
    save_shop(&site, "v3");
    ci("preview up pr-1").expect("an update");
    site.wait_for_status(LOGIN, "http://pr-1.preview.example/", 200);
    assert_eq!(page(LOGIN, "/data/orders").body, "v1\na-table\nv2\na-test\nv3\n", "an update keeps the data");
    let services = ci(&format!("ps -p {name}-preview-pr-1")).expect("the token covers its preview");
    assert!(services.contains("web") && !services.contains("invoices"), "{services}");

    fails("preview up pr-2", "limit of 1 previews");
    site.write("large.yaml", "services: {web: {mem_reservation: 128m}}");
    fails("preview up pr-1 -f compose.yaml -f large.yaml", "their quota is 64 MiB");
    site.write("thief.yaml", "x-mesita: {preview: {inherit: {secrets: [key]}}}\nsecrets: {key: !override {external: true, name: NAME/key}}".replace("NAME", name).as_str());
    fails("preview up pr-1 -f compose.yaml -f thief.yaml", "needs an admin token");
    for line in [
        "deploy".to_owned(),
        "down".to_owned(),
        "ps".to_owned(),
        format!("deploy -p {name}-preview-pr-7"),
        format!("secret get {name}/key"),
    ] {
        assert!(ci(&line).is_err(), "{line}");
    }
    let authorization = format!("Bearer {token}");
    for project in [name.clone(), format!("{name}-preview-pr-1")] {
        let headers = [("Authorization", authorization.as_str()), ("Mesita-Project", &project)];
        for (method, path) in [
            ("DELETE", format!("/mesita/v1/projects/{name}")),
            ("GET", format!("/v2/apps/{name}/web")),
            ("GET", format!("/secrets/v1/secret/default/{name}/key")),
            ("GET", format!("/secrets/v1/secret/default/{name}.previews/key")),
            ("GET", "/mesita/v1/backups".to_owned()),
        ] {
            assert_eq!(
                request(&site.nodes[0].master(), method, &path, &headers, b"").0,
                403,
                "{path} as {project}"
            );
        }
    }

    assert_eq!(ci("preview down pr-1").as_deref(), Ok("removed preview pr-1\n"));
    assert!(ci("preview down pr-1").is_ok(), "a closed pull request may have had no preview");
    wait_until_nothing_is_left(&site);
    assert_eq!(site.curl(0, "", PRODUCTION).body, orders);
    ci("preview up pr-1").expect("a reopened pull request");
    site.wait_for_status(LOGIN, "http://pr-1.preview.example/", 200);
    assert_eq!(page(LOGIN, "/data/orders").body, "v1\na-table\nv3\n");
}

/// Stops the client of production even if the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn change_leader(site: &Site) {
    let master = site.nodes[0].master();
    let leader = || Some(get(&master, "/v2/leader").1["leader"].as_str()?.to_owned());
    let before = wait_for("a leader", leader);
    wait_for("the handover", || {
        (request(&master, "DELETE", "/v2/leader", &[], b"").0 == 200 || leader()? != before).then_some(())
    });
    wait_for("another leader", || leader().filter(|after| *after != before));
}

// Twenty deployments next to other tests would slow Docker down for all of them.
#[test(alone)]
fn ten_previews_come_and_go_across_leader_changes_without_disturbing_production() {
    let Some(site) = Site::with_one_agent() else { return };
    let token = open_shop(&site, "--allow-seed");
    let (orders, is_over) = (site.curl(0, "", PRODUCTION).body, AtomicBool::new(false));
    let up_all = |version: &str, flags: &str| {
        save_shop(&site, version);
        std::thread::scope(|scope| {
            for number in 0..PREVIEWS {
                let (site, token, line) = (&site, &token, format!("preview up pr-{number} {flags}"));
                scope.spawn(move || site.try_run(number % 3, Some(token), &line).expect(&line));
            }
        });
    };
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        scope.spawn(|| {
            for node in (0..3).cycle().take_while(|_| !is_over.load(Ordering::Relaxed)) {
                assert_eq!(site.curl(node, "", PRODUCTION).expect(200, &[]).body, orders);
            }
        });
        up_all("v2", "--ttl 1h");
        change_leader(&site);
        up_all("v3", "--ttl 1h");
        for number in 0..PREVIEWS {
            let url = format!("http://pr-{number}.preview.example/data/orders");
            site.wait_for_status(LOGIN, &url, 200);
            assert_eq!(site.curl(number % 3, LOGIN, &url).body, "v1\na-table\nv2\nv3\n");
        }
        up_all("v3", "--ttl 1s");
        change_leader(&site);
        wait_until_nothing_is_left(&site);
    });
}
