//! Tests basic auth, allow lists and rate limits, and the ways in which a client could get around them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mesita_api::ingress::Route;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;

use super::support::{
    HOST, TestIngress, assert_status, echo, read_to_end, read_until, route, routes_of_web, ruled_state, state,
};

/// Written by Apache's `htpasswd`.
const USERS: &str = "ana:$2y$04$G.ihymBG7.2EA4OFQfDclubD.tCZOgJFMDgC7E0CZ8PFXiCeUZZIq
bob:$apr1$eogsKWQw$GCERaJPfPn3DA6fRNu0G80
cy:{SHA}I7dElEdfX4dJgLdnbVEeI9iG2mQ=
dan:$2y$12$Y.RIgt69Lc6d5bjOj//0lu3TJBeGo/x1.OHZLjZ7/5xfBKgX47WyK";

fn with_users(users: &str) -> Value {
    json!({ "basic_auth": { "users": users, "realm": "staging" } })
}

fn login(credentials: &str) -> String {
    format!("Authorization: Basic {}\r\n", STANDARD.encode(credentials))
}

/// An ingress that trusts the test as a proxy, so that it can send requests for any client.
async fn behind_proxy(rules: &[(&str, Value)]) -> TestIngress {
    let trusted = vec![[127, 0, 0, 1].into(), [10, 9, 9, 9].into()];
    TestIngress::with_rules(echo().await, rules, |config, _| config.trusted_proxies = trusted).await
}

fn from(addresses: &str) -> String {
    format!("X-Forwarded-For: {addresses}\r\n")
}

#[tokio::test]
async fn basic_auth_admits_only_the_right_password_of_each_user() {
    let proxy = TestIngress::with_rules(echo().await, &[("", with_users(USERS))], |_, _| {}).await;
    for credentials in ["ana:secret", "bob:hunter:2", "cy:pässword", "ana:secret"] {
        assert_status(&proxy.send("GET /", &login(credentials), "").await, 200);
    }
    let wrong =
        ["ana:secre", "ana:", "ana", "bob:secret", "cy:password", "nobody:secret", ":secret"].map(login);
    let malformed =
        ["", "Authorization: Basic !\r\n", "Authorization: Bearer YW5hOnNlY3JldA==\r\n"].map(str::to_owned);
    for headers in wrong.into_iter().chain(malformed).chain([login("ana:secret") + &login("bob:forged")]) {
        let response = proxy.send("GET /", &headers, "").await;
        assert_status(&response, 401);
        assert!(response.contains("www-authenticate: Basic realm=\"staging\""), "{response}");
    }
    let upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\n";
    assert_status(&proxy.send("GET /", upgrade, "").await, 401);
    assert_status(&proxy.send("OPTIONS *", "", "").await, 401);
}

#[tokio::test]
async fn a_removed_user_is_locked_out_although_the_password_was_cached() {
    let proxy = TestIngress::with_rules(echo().await, &[("", with_users(USERS))], |_, _| {}).await;
    assert_status(&proxy.send("GET /", &login("ana:secret"), "").await, 200);
    let others = USERS.split_once('\n').unwrap().1;
    proxy.apply(vec![ruled_state(&routes_of_web(&[("", with_users(others))]))]).await;
    assert_status(&proxy.send("GET /", &login("ana:secret"), "").await, 401);
}

#[tokio::test]
async fn no_spelling_of_a_protected_path_reaches_the_app_through_an_open_route() {
    let routes = [("", Value::Null), ("/admin", with_users(USERS)), ("/admin/public", Value::Null)];
    let proxy = TestIngress::with_rules(echo().await, &routes, |_, _| {}).await;
    let spellings = "/%61dmin //admin /ADMIN/x /./admin /x/../admin /x/..;/admin /admin;x /admin%2Fx /%2561dmin /admin. \
        /admin%20 /admin%00.css /;/admin /\\admin /admin%3Fx /x/%252e%252e/admin /admin/public/../x \
        /admin/public/%2e%2e/x /%61dmin/PUBLIC /%25252525252561dmin";
    for path in spellings.split_whitespace() {
        assert_status(&proxy.send(&format!("GET {path}"), "", "").await, 400);
    }
    for path in ["/admin", "/admin/", "/admin?x", "/admin/PUBLIC", "http://SHOP.example./admin"] {
        assert_status(&proxy.send(&format!("GET {path}"), "", "").await, 401);
    }
    for path in ["/", "/administration", "/a%20b/100%25", "/x/admin", "/admin/public/a%2Fb", "/x?/../admin"] {
        assert_status(&proxy.send(&format!("GET {path}"), "", "").await, 200);
    }
    for host in ["SHOP.EXAMPLE", "shop.example.", "shop.example:8080"] {
        let request = format!("GET /admin HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        assert_status(&read_to_end(&mut proxy.begin(request).await).await, 401);
    }
    let response = proxy.send("GET /", "X-Original-URL: /admin\r\nX_Rewrite_Url: /admin\r\n", "").await;
    assert!(response.contains("GET /\n") && !response.contains("/admin"), "{response}");
}

#[tokio::test]
async fn a_route_whose_rules_are_missing_or_unknown_serves_nothing() {
    let proxy =
        TestIngress::with_rules(echo().await, &[("", Value::Null), ("/admin", Value::Null)], |_, _| {}).await;
    for reference in ["closed", "0", "1"] {
        let closed = Route { path: "/admin".to_owned(), app: format!("/shop/web#{reference}"), ..route("") };
        let later_rule = ("rules 1".to_owned(), json!({ "client_certificate": true }).to_string());
        proxy
            .apply(vec![state(vec![route(""), closed], |state| state.challenges.extend([later_rule]))])
            .await;
        assert_status(&proxy.send("GET /admin", "", "").await, 503);
        assert_status(&proxy.send("GET /Admin", "", "").await, 400);
        assert_status(&proxy.send("GET /", "", "").await, 200);
    }
}

#[tokio::test]
async fn only_a_trusted_proxy_decides_the_address_for_the_allow_list() {
    let rules = [("", json!({ "ip_allow_list": ["192.0.2.0/24", "2001:db8::/32"] }))];
    let direct = TestIngress::with_rules(echo().await, &rules, |_, _| {}).await;
    assert_status(&direct.send("GET /", &from("192.0.2.1"), "").await, 403);
    let proxy = behind_proxy(&rules).await;
    for (headers, status) in [
        (from("192.0.2.1"), 200),
        (from("198.51.100.1, 192.0.2.1:4711, 10.9.9.9"), 200),
        (from("::ffff:192.0.2.1"), 200),
        (from("[2001:db8::1]:80"), 200),
        (from("192.0.2.1, 198.51.100.1"), 403),
        (from("192.0.2.1") + &from("198.51.100.1"), 403),
        (from("192.0.2.1, unknown"), 403),
        ("X-Real-IP: 192.0.2.1\r\nForwarded: for=192.0.2.1\r\n".to_owned(), 403),
    ] {
        assert_status(&proxy.send("GET /", &headers, "").await, status);
    }
    let response = proxy.send("GET /", &(from("192.0.2.1") + "X-Real-IP: 203.0.113.1\r\n"), "").await;
    assert!(response.contains("x-real-ip: 192.0.2.1\n") && !response.contains("203.0"), "{response}");
}

#[tokio::test]
async fn a_rate_limit_counts_each_client_and_outlives_unrelated_changes() {
    let limit = json!({ "rate_limit": { "average": 1, "period_ms": 3_600_000, "burst": 2 } });
    let proxy = behind_proxy(&[("", limit.clone())]).await;
    for client in ["192.0.2.1", "192.0.2.1", "192.0.2.2", "2001:db8::1", "2001:db8::2", "2001:db8:0:1::1"] {
        assert_status(&proxy.send("GET /", &from(client), "").await, 200);
    }
    proxy.apply(vec![ruled_state(&routes_of_web(&[("/new", with_users(USERS)), ("", limit)]))]).await;
    for client in ["192.0.2.1", "203.0.113.7, 192.0.2.1", "2001:db8::3"] {
        let response = proxy.send("GET /", &from(client), "").await;
        assert_status(&response, 429);
        assert!(response.contains("retry-after: 3"), "{response}");
    }
}

#[tokio::test]
async fn a_flood_of_wrong_passwords_does_not_lock_out_other_clients() {
    const FLOOD: usize = 100;
    let rules = [("", with_users(USERS))];
    let proxy = TestIngress::with_rules(echo().await, &rules, |config, limits| {
        config.trusted_proxies = vec![[127, 0, 0, 1].into()];
        limits.requests_per_app = 4;
    })
    .await;
    let mut flood = Vec::new();
    for attempt in 0..FLOOD {
        let headers = from("192.0.2.66") + &login(&format!("dan:{attempt}"));
        flood.push(proxy.begin(format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n{headers}\r\n")).await);
    }
    // The first answer takes a whole hash, so the other requests are in the queue by then.
    read_until(&mut flood[0], "\r\n\r\n").await;
    assert_status(&proxy.send("GET /", &(from("192.0.2.1") + &login("ana:secret")), "").await, 200);
}

#[tokio::test]
async fn a_client_that_is_rejected_during_its_upload_can_finish_it_and_keep_the_connection() {
    let rules =
        [("/office", json!({ "ip_allow_list": ["192.0.2.1"] })), ("/small", json!({ "max_body_bytes": 4 }))];
    let proxy = TestIngress::with_rules(echo().await, &rules, |_, _| {}).await;
    let head = |path: &str, more: &str| {
        format!("POST {path} HTTP/1.1\r\nHost: shop.example\r\nContent-Length: 200000\r\n{more}\r\n")
    };
    let mut client = proxy.begin("").await;
    for (path, status) in [("/office", 403), ("/small", 413), ("/missing", 404)] {
        client.write_all(head(path, "").as_bytes()).await.unwrap();
        assert_status(&read_until(&mut client, "\r\n\r\n").await, status);
        read_until(&mut client, "\n").await;
        client.write_all(&vec![0; 200_000]).await.unwrap();
    }
    // This client must not be invited to send its body.
    client.write_all(head("/office", "Expect: 100-continue\r\n").as_bytes()).await.unwrap();
    assert_status(&read_until(&mut client, "\r\n\r\n").await, 403);
}
