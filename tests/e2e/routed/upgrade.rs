//! Tests that no node of the previous version serves a protected route during a rolling upgrade.

use serde_json::json;

use super::rules::{HOSTS, check_rules, save_project};
use super::site::{LOGIN, Site};
use crate::masters::get;
use crate::mixed::previous;
use crate::nodes::{wait_leader, wait_voters};
use crate::support::{request, wait_for};

/// The node without a master.
const AGENT: usize = 3;

#[test]
fn rules_wait_for_the_masters_and_close_their_routes_on_an_old_agent() {
    let Some(previous) = previous() else { return };
    let Some(mut site) = Site::empty() else { return };
    for role in ["master,agent", "master,agent", "master,agent", "agent"] {
        site.add_node(role, Some(&previous));
    }
    wait_voters(&site.nodes[0], 3);
    site.add_certificate(&HOSTS);
    save_project(&site, HOSTS[0], "https://shop.example");
    let version =
        |site: &Site| get(&site.nodes[0].master(), "/mesita/v1/cluster").1["command_version"].as_u64();
    let old_version = version(&site);
    for master in 0..AGENT {
        let rejected = site.try_run(0, None, "deploy").expect_err("an old master could lead");
        assert!(rejected.contains("without their rules"), "{rejected}");
        if wait_leader(&site.nodes, &[0, 1, 2]) < master {
            let labels =
                json!({ "HAPROXY_0_VHOST": "a.example", "HAPROXY_0_RULES": r#"{"ip_allow_list":["::1"]}"# });
            let app = json!({ "id": "/a", "cmd": "true", "labels": labels }).to_string();
            let headers = [("Content-Type", "application/json")];
            assert_eq!(request(&site.nodes[0].master(), "POST", "/v2/apps", &headers, app.as_bytes()).0, 501);
        }
        site.restart(master, &[]);
        wait_leader(&site.nodes, &[0, 1, 2]);
    }
    wait_for("the new version", || (version(&site) > old_version).then_some(()));
    site.run("deploy");
    (0..AGENT).for_each(|node| check_rules(&site, node));

    wait_for("the routes at the old agent", || {
        (site.curl(AGENT, "", "https://shop.example/").status == 503).then_some(())
    });
    for protocol in ["--http1.1", "--http2"] {
        for url in
            ["shop.example/admin/", "office.shop.example/", "sso.shop.example/", "shop.example/%61dmin/"]
        {
            let reply = site.curl(AGENT, &format!("{protocol} {LOGIN}"), &format!("https://{url}"));
            assert_eq!(reply.status, 503, "{url}: {reply:?}");
        }
    }
    site.restart(AGENT, &["--roles", "agent"]);
    check_rules(&site, AGENT);
}
