//! Tests every rule over HTTP/1.1 and HTTP/2, and the logins in a browser.

use std::net::{Ipv4Addr, SocketAddr};

use serde_json::json;

use super::site::{LOGIN, Site, USERS, cgi};
use crate::browser::Browser;
use crate::ingress::set_secret;
use crate::ports::{free_address, free_port};
use crate::support::{output_of, wait_for};

pub(super) const HOSTS: [&str; 2] = ["shop.example", "*.shop.example"];

/// Saves a project whose service `web` has a route for each rule, under this domain.
pub(super) fn save_project(site: &Site, domain: &str, origin: &str) {
    let host = |name: &str| format!("{name}.{domain}");
    let forward_auth = json!({ "address": "http://auth/cgi-bin/check", "copy_headers": ["Remote-User"] });
    let ingress = json!([
        { "host": domain },
        { "host": domain, "path": "/admin", "basic_auth": "users" },
        { "host": host("www"), "redirect_to": origin },
        { "host": host("office"), "ip_allow_list": "192.0.2.0/24" },
        { "host": host("local"), "ip_allow_list": "127.0.0.0/8" },
        { "host": host("sso"), "forward_auth": forward_auth },
        { "host": host("limited"), "rate_limit": { "average": 1, "period": "1h" } },
        { "host": host("quick"), "timeout": "100ms" },
        {
            "host": host("api"), "path": "/v1", "strip_prefix": true, "compress": true, "max_body_size": 4,
            "request_headers": { "X-Tenant": "shop" }, "response_headers": { "X-Frame-Options": "DENY" },
        },
    ]);
    let pages = "mkdir /www/admin; echo home >/www/index.html; echo private >/www/admin/index.html; seq 5000 >/www/long.txt\n".to_owned()
        + &cgi("show", "echo Content-Type: text/plain; echo; echo \"uri=$REQUEST_URI user=$HTTP_REMOTE_USER tenant=$HTTP_X_TENANT\"")
        + &cgi("hang", "sleep 1000");
    let check = "case $HTTP_COOKIE in\n\
        *session=good*) printf 'Status: 200 OK\\r\\nRemote-User: ana\\r\\n\\r\\n' ;;\n\
        *) printf 'Status: 302 Found\\r\\nLocation: /login/\\r\\n\\r\\n' ;;\n\
        esac";
    let enter = "printf 'Status: 302 Found\\r\\nSet-Cookie: session=good; Path=/\\r\\nLocation: /cgi-bin/show\\r\\n\\r\\n'";
    let login =
        "echo please log in >/www/index.html\n".to_owned() + &cgi("check", check) + &cgi("enter", enter);
    let of_login = json!({ "host": host("sso"), "path": "/login", "strip_prefix": true });
    site.write("users", USERS);
    site.project.save(&json!({
        "services": {
            "web": site.web_server(&pages, json!({ "x-mesita": { "ingress": ingress } })),
            "auth": site.web_server(&login, json!({ "x-mesita": { "ingress": of_login } })),
        },
        "secrets": { "users": { "file": "users" } },
    }));
}

/// Checks each rule at one node.
pub(super) fn check_rules(site: &Site, node: usize) {
    wait_for("both services", || {
        let reply = site.curl(node, "--cookie session=good", "https://sso.shop.example/");
        (reply.status == 200 && site.curl(node, "", "https://sso.shop.example/login/").status == 200)
            .then_some(())
    });
    site.curl(node, "", "https://limited.shop.example/").expect(200, &["home"]);
    for (protocol, status_line) in [("--http1.1", "http/1.1 "), ("--http2", "http/2 ")] {
        let get = |options: &str, url: &str| {
            site.curl(node, &format!("{protocol} {options}"), &format!("https://{url}"))
        };
        get("", "shop.example/").expect(200, &["home", status_line]);
        get("", "shop.example/admin/").expect(401, &["www-authenticate: basic"]);
        get("--user ana:wrong", "SHOP.example/admin/").expect(401, &[]);
        get(LOGIN, "shop.example/admin/").expect(200, &["private"]);
        for path in ["%61dmin/", "/admin/", "x/../admin/"] {
            get("", &format!("shop.example/{path}")).expect(400, &[]);
        }
        get("", "www.shop.example/a?b").expect(308, &["location: https://shop.example/a?b"]);
        get("--header X-Forwarded-For:192.0.2.1", "office.shop.example/").expect(403, &[]);
        get("", "local.shop.example/").expect(200, &["home"]);
        let forged = "--header Remote-User:root";
        get(forged, "sso.shop.example/").expect(302, &["location: /login/"]);
        get(&format!("{forged} --cookie session=good"), "sso.shop.example/cgi-bin/show")
            .expect(200, &["user=ana "]);
        get(forged, "shop.example/cgi-bin/show").expect(200, &["user= "]);
        get("", "limited.shop.example/").expect(429, &["retry-after"]);
        get("", "quick.shop.example/cgi-bin/hang").expect(504, &[]);
        get("", "api.shop.example/v1/cgi-bin/show?q")
            .expect(200, &["uri=/cgi-bin/show?q ", "tenant=shop", "x-frame-options: deny"]);
        get("--data 12345", "api.shop.example/v1/cgi-bin/show").expect(413, &[]);
        for encoding in ["gzip", "zstd"] {
            let options = format!("--compressed --header Accept-Encoding:{encoding}");
            get(&options, "api.shop.example/v1/long.txt")
                .expect(200, &[&format!("content-encoding: {encoding}"), "\n4999\n5000\n"]);
        }
    }
    site.curl(node, LOGIN, "http://shop.example/admin/").expect(308, &["location: https://shop.example"]);
}

fn deployed(masters: usize) -> Option<Site> {
    let site = Site::with_masters(masters)?;
    site.add_certificate(&HOSTS);
    save_project(&site, HOSTS[0], "https://shop.example");
    site.run("deploy");
    Some(site)
}

#[test]
fn one_node_applies_every_rule_and_closes_a_route_whose_rule_cannot_be_applied() {
    let Some(site) = deployed(1) else { return };
    check_rules(&site, 0);
    let (secret, admin) = (format!("{}/users", site.project.name), "https://shop.example/admin/");

    site.write("plain", "ana:secret");
    let rejected =
        site.try_run(0, None, &format!("secret set {secret} --file plain")).expect_err("not a hash");
    assert!(rejected.contains("for basic_auth"), "{rejected}");
    site.run(&format!("secret rm --force {secret}"));
    site.wait_for_status(LOGIN, admin, 503);
    site.curl(0, "", "https://shop.example/").expect(200, &["home"]);
    set_secret(&site.nodes[0], &secret, "bob:$apr1$eogsKWQw$GCERaJPfPn3DA6fRNu0G80");
    site.wait_for_status("--user bob:hunter:2", admin, 200);
    site.curl(0, LOGIN, admin).expect(401, &[]);

    site.run("stop auth");
    site.wait_for_status("--cookie session=good", "https://sso.shop.example/", 503);

    let rejected = site.try_run(0, None, "export").expect_err("marathon-lb has no rules");
    assert!(rejected.contains("--drop-route-rules"), "{rejected}");
    site.write("ports.yaml", "services: {web: {ports: ['18080:80']}}");
    let plan = output_of(&mut site.project.command(&[
        "plan",
        "-f",
        "compose.yaml",
        "-f",
        "ports.yaml",
        "--addr",
        &site.nodes[0].master(),
    ]));
    let printed = String::from_utf8_lossy(&[plan.stdout, plan.stderr].concat()).into_owned();
    assert!(printed.contains("web publishes port 18080, which bypasses the rules of"), "{printed}");
}

#[test]
fn each_of_three_nodes_applies_every_rule() {
    let Some(site) = deployed(3) else { return };
    (0..3).for_each(|node| check_rules(&site, node));
}

#[test]
fn a_laptop_protects_a_route_and_its_local_name_with_a_password_file() {
    let Some(mut site) = Site::empty() else { return };
    site.addresses.push([free_address(39); 2]);
    let ingress = json!({ "host": "shop.example", "basic_auth": "users" });
    let web = site.web_server("echo home >/www/index.html", json!({ "x-mesita": { "ingress": ingress } }));
    site.write("users", USERS);
    site.project.save(&json!({ "services": { "web": web }, "secrets": { "users": { "file": "users" } } }));
    let mut up = site.project.command(&["compose", "up", "--wait"]);
    let output = output_of(up.env("MESITA_INGRESS_HTTP_ADDR", site.addresses[0][0].to_string()));
    assert!(output.status.success(), "{output:?}");
    for url in ["http://shop.example/".to_owned(), format!("http://web.{}.localhost/", site.project.name)] {
        site.wait_for_status(LOGIN, &url, 200);
        site.curl(0, "", &url).expect(401, &[]);
    }
}

#[test]
fn a_browser_logs_in_and_follows_a_redirect() {
    let Some(mut site) = Site::empty() else { return };
    let Some(mut browser) = Browser::open("about:blank") else { return };
    // Browsers resolve names under .localhost to this address only.
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
    site.addresses.push([address, free_address(38)]);
    site.add_node("master,agent", None);
    let domain = format!("shop.localhost:{}", address.port());
    save_project(&site, "shop.localhost", &format!("http://{domain}"));
    site.run("deploy");
    let mut visit = |url: String, expected: &str| {
        wait_for(&url, || (browser.load(&url) && browser.text().contains(expected)).then_some(()));
        browser.evaluate("location.host + location.pathname")
    };
    assert_eq!(visit(format!("http://www.{domain}/index.html"), "home"), format!("{domain}/index.html"));
    visit(format!("http://ana:secret@{domain}/admin/"), "private");
    visit(format!("http://{domain}/admin/index.html"), "private");
    assert_eq!(
        visit(format!("http://sso.{domain}/cgi-bin/show"), "please log in"),
        format!("sso.{domain}/login/")
    );
    visit(format!("http://sso.{domain}/login/cgi-bin/enter"), "user=ana");
}

#[test]
fn a_deploy_is_rejected_until_its_auth_address_is_a_route() {
    let Some(site) = Site::with_masters(1) else { return };
    let protected = json!({ "host": "shop.example", "forward_auth": "https://sso.example/" });
    let server =
        |route| site.web_server("echo hello >/www/index.html", json!({ "x-mesita": { "ingress": route } }));
    site.project.save(&json!({ "services": { "web": server(&protected) } }));
    let refusal = site.try_run(0, None, "deploy").expect_err("no auth service");
    assert!(refusal.contains("https://sso.example/ is not a route of this cluster"), "{refusal}");
    site.project
        .save(&json!({ "services": { "web": server(&protected), "auth": server(&json!("sso.example")) } }));
    site.run("deploy");
    site.wait_for_status("", "http://shop.example/", 200);
}

#[test]
fn a_release_that_never_becomes_healthy_does_not_open_a_protected_route() {
    let Some(site) = Site::with_masters(1) else { return };
    let save = |allowed: &str, script: &str| {
        let keys = json!({
            "x-mesita": { "ingress": { "host": "shop.example", "ip_allow_list": [allowed] } },
            "deploy": { "update_config": { "order": "start-first" } },
        });
        site.project.save(&json!({ "services": { "web": site.web_server(script, keys) } }));
    };
    let serve = "echo hello >/www/index.html";
    save("192.0.2.0/24", serve);
    site.run("deploy");
    site.wait_for_status("", "http://shop.example/", 403);

    save("0.0.0.0/0", "exit 1");
    let failure = site.try_run(0, None, "deploy").expect_err("it crashes");
    assert!(failure.contains("its previous version is still running"), "{failure}");
    site.curl(0, "", "http://shop.example/").expect(403, &[]);

    save("0.0.0.0/0", serve);
    site.run("deploy");
    site.wait_for_status("", "http://shop.example/", 200);
}

#[test]
fn renaming_an_auth_service_fails_no_request() {
    let Some(site) = Site::with_masters(1) else { return };
    let save = |name: &str, prelude: &str| {
        let route = json!({ "host": "shop.example", "forward_auth": format!("http://{name}/") });
        let keys = json!({ "x-mesita": { "ingress": route }, "deploy": { "update_config": { "order": "start-first" } } });
        let web = site.web_server("echo hello >/www/index.html", keys);
        let auth = site.web_server(&format!("{prelude}; echo ok >/www/index.html"), json!({}));
        site.project.save(&json!({ "services": { "web": web, name: auth } }));
    };
    save("auth", "true");
    site.run("deploy");
    site.wait_for_status("", "http://shop.example/", 200);

    // The new auth service starts more slowly than the service that it protects.
    save("gate", "sleep 5");
    let mut deploy = site.project.command(&["deploy", "--remove-orphans"]);
    let mut deploy = deploy.env("MESITA_ADDR", site.nodes[0].master()).spawn().expect("it starts");
    let mut failures = Vec::new();
    let status = wait_for("the end of the deployment", || {
        let ended = deploy.try_wait().expect("a status");
        let reply = site.curl(0, "", "http://shop.example/");
        failures.extend((reply.status != 200).then_some(reply));
        ended
    });
    assert!(status.success() && failures.is_empty(), "{status}: {failures:?}");
    assert!(!site.run("ps").contains("auth"));
}
