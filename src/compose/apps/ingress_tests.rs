//! Tests `x-mesita.ingress`.

use std::collections::BTreeMap;

use mesita_api::marathon::App;
use serde_json::{Value, json};

use super::{Options, apps};
use crate::reader::tests::read;

/// The labels of the ingress that a service with these keys gets, without their prefix, or its problems.
fn labels(keys: &str) -> Result<String, String> {
    let text = format!("name: shop\nservices: {{web: {{image: x, {keys}}}}}");
    let loaded = read(&[("compose.yaml", &text)])?;
    let mapped = apps(&loaded.project, &BTreeMap::new(), &Options { state_directory: "/state".into() });
    let mapped = mapped.map_err(|problems| problems[0].to_string())?;
    let labels = mapped.apps[0].labels.iter();
    let labels = labels.filter_map(|(key, value)| Some(format!("{}={value}", key.strip_prefix("HAPROXY_")?)));
    Ok(labels.collect::<Vec<_>>().join("; "))
}

#[test]
fn rules_become_labels() {
    for (keys, expected) in [
        ("x-mesita: {ingress: Shop.example}", "0_BACKEND_PORT=80; 0_VHOST=shop.example"),
        ("expose: [3000], x-mesita: {ingress: {}}", "0_BACKEND_PORT=3000; 0_VHOST=web.shop.localhost"),
        (
            "x-mesita: {ingress: [{host: [a.example, b.example], path: [/, /api/], port: 9, protocol: grpc, redirect: false}, {port: 25, proxy_protocol: v2}]}",
            "0_BACKEND_PORT=9; 0_BACKEND_PROTOCOL=h2c; 0_PATH=/ /api; 0_REDIRECT_TO_HTTPS=false; 0_VHOST=a.example,b.example; 1_BACKEND_PORT=25; 1_PROXY_PROTOCOL=v2",
        ),
    ] {
        assert_eq!(labels(keys).as_deref(), Ok(expected));
    }
}

#[test]
fn a_wrong_rule_says_what_is_expected() {
    for (keys, expected) in [
        ("x-mesita: {ingress: 'https://a.example'}", "without a scheme or port"),
        ("x-mesita: {ingress: true}", "a host name"),
        ("x-mesita: {ingress: {host: 'a.example,b.example'}}", "a host name"),
        ("x-mesita: {ingress: {host: a.example, path: api}}", "such as /api"),
        ("x-mesita: {ingress: {hosts: a.example}}", "did you mean"),
        ("x-mesita: {ingress: {host: a.example, proxy_protocol: v1}}", "proxy_protocol"),
        ("expose: [80, 81], x-mesita: {ingress: a.example}", "the service has more than one port"),
    ] {
        let problem = labels(keys).expect_err(keys);
        assert!(problem.contains(expected) && problem.contains("x-mesita.ingress"), "{keys}: {problem}");
    }
}

const USERS: &str = "bob:$apr1$eogsKWQw$GCERaJPfPn3DA6fRNu0G80";

/// The app of `web`, whose only route has these keys, in a project with a service `My_Auth` and several secrets.
fn ruled(keys: &str) -> Result<App, String> {
    let text = format!(
        "name: shop\nservices: {{web: {{image: x, x-mesita: {{ingress: {{host: a.example, {keys}}}}}}}, My_Auth: {{image: x}}}}\n\
         secrets: {{local: {{file: users}}, plain: {{file: plain}}, absent: {{file: absent}}, stored: {{external: true, name: shop/users}}}}"
    );
    let loaded = read(&[("compose.yaml", &text), ("users", USERS), ("plain", "bob:hunter2")])?;
    let mapped = apps(&loaded.project, &BTreeMap::new(), &Options { state_directory: "/state".into() });
    Ok(mapped.map_err(|problems| problems[0].to_string())?.apps.pop().expect("web"))
}

#[test]
fn route_rules_become_one_label() {
    let users = USERS.replace('$', "$$");
    for (keys, expected) in [
        ("basic_auth: local", json!({ "basic_auth": { "users": USERS } })),
        (
            &format!("basic_auth: {{users: ['{users}'], realm: x}}"),
            json!({ "basic_auth": { "users": USERS, "realm": "x" } }),
        ),
        ("basic_auth: stored", json!({ "basic_auth": { "secret": "stored" } })),
        ("ip_allow_list: '10.0.0.0/8, ::1'", json!({ "ip_allow_list": ["10.0.0.0/8", "::1"] })),
        (
            "forward_auth: 'http://My_Auth:4180/'",
            json!({ "forward_auth": { "address": "http://my-auth:4180/" } }),
        ),
        (
            "redirect_to: 'https://b.example'",
            json!({ "redirect_to": { "url": "https://b.example", "status": 308 } }),
        ),
        (
            "rate_limit: {average: 5, period: 1m}",
            json!({ "rate_limit": { "average": 5, "period_ms": 60_000, "burst": 5 } }),
        ),
        ("compress: true, strip_prefix: true", json!({ "compress": ["zstd", "gzip"], "strip_prefix": true })),
        ("timeout: 2m, max_body_size: 1k", json!({ "timeout_ms": 120_000, "max_body_bytes": 1024 })),
        (
            "response_headers: {Server: null, X-A: 1}",
            json!({ "response_headers": { "Server": "", "X-A": "1" } }),
        ),
    ] {
        let label = &ruled(keys).expect(keys).labels["HAPROXY_0_RULES"];
        assert_eq!(serde_json::from_str::<Value>(label).expect("JSON"), expected, "{keys}");
    }
    assert_eq!(ruled("basic_auth: stored").expect("valid").secrets["stored"].source, "shop/users");
    assert!(!ruled("compress: false").expect("valid").labels.contains_key("HAPROXY_0_RULES"));
}

#[test]
fn a_mistake_in_a_rule_never_leaves_the_route_open() {
    for (keys, expected) in [
        ("basic_auth: '${UNSET:-}'", "basic_auth"),
        ("basic_auth: null", "basic_auth"),
        ("ip_allow_list: []", "list from 1"),
        ("forward_auth: {copy_headers: X-A}", "address"),
        ("basicauth: local", "did you mean"),
        ("basic_auth: locl", "did you mean"),
        ("basic_auth: absent", "exists and can be read"),
        ("basic_auth: plain", "htpasswd -nB"),
        ("forward_auth: 'http://auth/'", "a service of this project"),
        ("redirect_to: 'https://a.example'", "redirects to itself"),
        ("request_headers: {X-A: \"1\\nX-B: 2\"}", "line break"),
    ] {
        let problem = ruled(keys).expect_err(keys);
        assert!(problem.contains(expected) && !problem.contains("hunter2"), "{keys}: {problem}");
    }
}
