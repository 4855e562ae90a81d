//! Tests the validation of rules, and how an app's labels select them.

use serde_json::{Value, json};

use super::htpasswd::{self, Algorithm, HtpasswdError};
use super::{RouteRules, Url};
use crate::routes::{RequestedRoutes, bypass_warnings};
use crate::{AppSpec, UnknownKeys, read};

const BCRYPT: &str = "ana:$2y$04$G.ihymBG7.2EA4OFQfDclubD.tCZOgJFMDgC7E0CZ8PFXiCeUZZIq";
const APR1: &str = "bob:$apr1$eogsKWQw$GCERaJPfPn3DA6fRNu0G80";

#[test]
fn invalid_rules_name_the_rule_and_the_remedy() {
    for (rules, expected) in [
        (json!({ "ip_allow_list": [] }), "ip_allow_list: list from 1"),
        (json!({ "ip_allow_list": ["10.0.0.0/33"] }), "such as 192.0.2.0/24"),
        (json!({ "basic_auth": {} }), "either secret or users"),
        (json!({ "basic_auth": { "users": "ana:secret" } }), "htpasswd -nB"),
        (json!({ "basic_auth": { "users": APR1, "realm": "a\"\r\nX: y" } }), "realm"),
        (json!({ "forward_auth": { "address": "http://169.254.169.254/" } }), "a route of this cluster"),
        (json!({ "forward_auth": { "address": "https://auth/" } }), "as in http://auth:4180/"),
        (json!({ "forward_auth": { "address": "/auth" } }), "not a valid address"),
        (
            json!({ "forward_auth": { "address": "http://a/", "copy_headers": ["Host"] } }),
            "manages the header Host",
        ),
        (json!({ "redirect_to": { "url": "//evil.example" } }), "not a valid target"),
        (json!({ "redirect_to": { "url": "/a\r\nSet-Cookie: x" } }), "not a valid target"),
        (json!({ "redirect_to": { "url": "/a", "status": 200 } }), "301"),
        (json!({ "request_headers": { "X-A": "1\r\nX-B: 2" } }), "line break"),
        (json!({ "request_headers": { "X A": "1" } }), "not a valid header name"),
        (json!({ "request_headers": { "X-A": "1", "x-a": "2" } }), "listed twice"),
        (json!({ "response_headers": { "Content-Length": "1" } }), "manages the header"),
        (json!({ "rate_limit": { "average": 0, "period_ms": 1, "burst": 1 } }), "average and burst"),
        (json!({ "timeout_ms": 0 }), "timeout"),
        (json!({ "rule_of_a_later_version": true }), "unknown field"),
    ] {
        let error = RouteRules::parse(&rules.to_string()).unwrap_err().to_string();
        assert!(error.contains(expected), "{rules}: {error}");
    }
}

#[test]
fn a_url_is_written_as_it_was_read() {
    for text in ["/", "/a/b?c=d", "http://auth:4180", "https://shop.example/a%20b"] {
        assert_eq!(Url::parse(text).unwrap().to_string(), text);
    }
    for text in
        ["", "shop.example", "ftp://a/", "http://user@a/", "http://a:0/", "http://*.a/", "/a#b", "/\\a"]
    {
        assert_eq!(Url::parse(text), None, "{text}");
    }
}

#[test]
fn an_htpasswd_file_may_come_from_any_editor() {
    let file = format!("\u{feff}# users\r\n{BCRYPT}\r\n\r\n {APR1}:a comment\r\n");
    let algorithms = Vec::from_iter(htpasswd::parse(&file).unwrap().values().map(|hash| hash.algorithm));
    assert_eq!(algorithms, [Algorithm::Bcrypt, Algorithm::Apr1]);
    for (file, expected) in [
        ("# nobody\n".to_owned(), HtpasswdError::Empty),
        (format!("{APR1}\nana:plain-password"), HtpasswdError::Malformed(2)),
        // Compose has interpolated the dollar signs.
        ("bob:/GCERaJPfPn3DA6fRNu0G80".to_owned(), HtpasswdError::Malformed(1)),
        (BCRYPT.replace("$04$", "$15$"), HtpasswdError::TooCostly(1)),
        (format!("{APR1}\n{APR1}"), HtpasswdError::Duplicate(2)),
    ] {
        assert_eq!(htpasswd::parse(&file).err(), Some(expected));
    }
}

fn app(labels: &Value, mapping: &Value) -> AppSpec {
    let mut all = json!({ "HAPROXY_0_VHOST": "shop.example", "HAPROXY_0_BACKEND_PORT": "80" });
    all.as_object_mut().unwrap().extend(labels.as_object().unwrap().clone());
    let container = json!({ "docker": { "image": "web" }, "portMappings": [mapping] });
    let app = json!({ "id": "/web", "labels": all, "networks": [{ "mode": "container/bridge" }], "container": container });
    AppSpec::new(read(&app, UnknownKeys::Refuse).unwrap())
}

#[test]
fn rules_that_cannot_be_applied_close_all_routes_of_the_app() {
    let allowed = json!({ "ip_allow_list": ["10.0.0.1"] }).to_string();
    for labels in [
        json!({ "HAPROXY_0_RULES": "{" }),
        json!({ "HAPROXY_0_RULES": r#"{"basic_auth":{"secret":"undeclared"}}"# }),
        json!({ "HAPROXY_0_RULES": r#"{"redirect_to":{"url":"https://shop.example/"}}"# }),
        // Without the protected route, its path would be served by the open one.
        json!({ "HAPROXY_1_VHOST": "shop.example", "HAPROXY_1_PATH": "admin", "HAPROXY_1_RULES": allowed }),
        json!({ "HAPROXY_1_RULES": allowed }),
    ] {
        let requested = RequestedRoutes::of(&app(&labels, &json!({ "containerPort": 80 })));
        assert!(requested.is_protected(("shop.example", "")) && !requested.problems.is_empty(), "{labels}");
    }
}

#[test]
fn a_published_port_is_reported_if_it_bypasses_a_protected_route() {
    let warnings = |rules: &str, mapping: Value| {
        bypass_warnings(&app(&json!({ "HAPROXY_0_RULES": rules }), &mapping), "web")
    };
    let protected = r#"{"ip_allow_list":["10.0.0.1"]}"#;
    let found = warnings(protected, json!({ "containerPort": 80, "hostPort": 8080 }));
    assert!(
        found[0].starts_with("web publishes port 8080, which bypasses the rules of shop.example"),
        "{found:?}"
    );
    assert_eq!(warnings(protected, json!({ "containerPort": 80, "hostPort": 0 })).len(), 1);
    assert_eq!(warnings(protected, json!({ "containerPort": 22, "hostPort": 2222 })), [""; 0]);
    assert_eq!(
        warnings(protected, json!({ "containerPort": 80, "hostPort": 80, "protocol": "udp" })),
        [""; 0]
    );
    assert_eq!(
        warnings(r#"{"compress":["gzip"]}"#, json!({ "containerPort": 80, "hostPort": 8080 })),
        [""; 0]
    );
}

#[test]
fn a_protected_path_is_reported_if_another_host_serves_it_without_rules() {
    let warnings = |changes: Value| {
        let mut labels = json!({
            "HAPROXY_0_VHOST": "shop.example,www.shop.example",
            "HAPROXY_1_VHOST": "shop.example",
            "HAPROXY_1_PATH": "/admin",
            "HAPROXY_1_BACKEND_PORT": "80",
            "HAPROXY_1_RULES": r#"{"ip_allow_list":["10.0.0.1"]}"#,
        });
        labels.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        bypass_warnings(&app(&labels, &json!({ "containerPort": 22, "hostPort": 2222 })), "web")
    };
    let found = warnings(json!({}));
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(
        found[0].starts_with("web serves www.shop.example/admin without the rules of shop.example/admin")
    );
    for changes in [
        json!({ "HAPROXY_1_VHOST": "shop.example,www.shop.example" }),
        json!({ "HAPROXY_0_PATH": "/adm" }),
        json!({ "HAPROXY_0_BACKEND_PORT": "81" }),
        json!({ "HAPROXY_0_RULES": r#"{"redirect_to":{"url":"https://other.example"}}"# }),
    ] {
        assert_eq!(warnings(changes.clone()), [""; 0], "{changes}");
    }
}

#[test]
fn an_auth_address_must_lead_to_a_plain_route() {
    let routes = |host: &str, path: &str, rules: Value| {
        let labels =
            json!({ "HAPROXY_0_VHOST": host, "HAPROXY_0_PATH": path, "HAPROXY_0_RULES": rules.to_string() });
        RequestedRoutes::of(&app(&labels, &json!({ "containerPort": 80 })))
    };
    let problems = |address: &str| {
        let own = routes("shop.example", "/", json!({ "forward_auth": { "address": address } }));
        let all = [
            own.clone(),
            routes("*.sso.example", "/", json!({})),
            routes("eu.sso.example", "/v1", json!({ "strip_prefix": true })),
            routes("shop.example", "/oauth2", json!({})),
        ];
        Vec::from_iter(crate::auth_routes::problems(&own, &all)).concat()
    };
    for (address, expected) in [
        ("https://login.example/check", "is not a route of this cluster"),
        ("https://shop.example/oauth2x", "leads to a protected route"),
        ("https://eu.sso.example/v1/check", "redirect_to or strip_prefix"),
    ] {
        assert!(problems(address).contains(expected), "{address}: {}", problems(address));
    }
    for address in ["http://auth:4180/", "https://shop.example/oauth2?a=/b", "https://eu.sso.example"] {
        assert_eq!(problems(address), "", "{address}");
    }
}
