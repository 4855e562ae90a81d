//! Tests forward auth with a scripted auth service.

use std::sync::Arc;

use mesita_api::discovery::{DirectoryChange, Endpoint, ProjectService};
use mesita_api::ingress::{Route, TaskIngress};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;

use super::support::{
    TestIngress, accept, assert_status, echo, route, routes_of_web, ruled_state, scripted, task,
};

const APPROVAL: &str = "HTTP/1.1 202 Accepted\r\nRemote-User: ana\r\nX-Other: 1\r\nSet-Cookie: session=new\r\n\
    Content-Length: 0\r\nConnection: close\r\n\r\n";

fn rules(address: &str) -> Value {
    json!({ "forward_auth": { "address": address, "copy_headers": ["Remote-User", "Remote-Groups"] } })
}

/// A task of a Compose service without routes.
fn service(app: &str, port: u16) -> DirectoryChange {
    let service = Some(ProjectService { project: "shop".to_owned(), service: "auth".to_owned() });
    let task = task(&Route { app: app.to_owned(), ..route("") }, port);
    DirectoryChange::Task(Arc::new(Endpoint { ingress: TaskIngress::default(), service, ..task }))
}

/// An ingress with an open route `/`, and a route `/app` that asks the returned listener.
async fn start() -> (TestIngress, TcpListener) {
    let (auth, port) = scripted().await;
    let routes = [("", Value::Null), ("/app", rules(&format!("http://auth:{port}/check?x=1")))];
    let proxy = TestIngress::with_rules(echo().await, &routes, |config, _| {
        config.trusted_proxies = vec![[127, 0, 0, 1].into()]
    })
    .await;
    proxy.apply(vec![service("/shop/auth", port)]).await;
    (proxy, auth)
}

/// Responds to one auth request, and returns its head.
async fn answer(auth: &TcpListener, response: &str) -> String {
    let (mut stream, head) = accept(auth).await;
    stream.write_all(response.as_bytes()).await.unwrap();
    head
}

#[tokio::test]
async fn the_app_receives_only_the_identity_that_the_auth_service_reports() {
    let (proxy, auth) = start().await;
    let forged = "Remote-User: root\r\nRemote_Groups: root\r\nRemote.User: root\r\nConnection: Remote-User\r\n\
        X-Forwarded-For: 10.6.6.6, 192.0.2.1\r\nX-Forwarded-Host: public.example\r\nX-Forwarded-Uri: /public\r\n\
        X-Original-URL: /public\r\nCookie: session=old\r\nContent-Length: 2\r\n";
    let (response, asked) = tokio::join!(proxy.send("POST /app/x?y", forged, "hi"), answer(&auth, APPROVAL));
    assert!(asked.starts_with("GET /check?x=1 HTTP/1.1\r\n"), "{asked}");
    for line in ["method: POST", "proto: http", "host: shop.example", "uri: /app/x?y", "for: 192.0.2.1"] {
        assert!(asked.contains(&format!("x-forwarded-{line}\r\n")), "{line} in {asked}");
    }
    assert!(asked.contains("cookie: session=old"), "{asked}");
    assert!(
        ["root", "public", "10.6.6.6", "content-length"].iter().all(|text| !asked.contains(text)),
        "{asked}"
    );
    assert!(response.contains("remote-user: ana\n") && response.ends_with("\nhi"), "{response}");
    assert!(response.contains("set-cookie: session=new\r\n"), "{response}");
    assert!(!response.contains("root") && !response.contains("x-other"), "{response}");
    let through_open_route = proxy.send("GET /", "Remote-User: root\r\n", "").await;
    assert_status(&through_open_route, 200);
    assert!(!through_open_route.contains("root"), "{through_open_route}");
}

#[tokio::test]
async fn the_client_receives_every_answer_that_is_not_an_approval() {
    let (proxy, auth) = start().await;
    for status in [302, 401, 500] {
        let rejection = format!(
            "HTTP/1.1 {status} No\r\nLocation: /login\r\nContent-Length: 2\r\nConnection: close\r\n\r\nno"
        );
        let (response, _) = tokio::join!(proxy.send("GET /app", "", ""), answer(&auth, &rejection));
        assert_status(&response, status);
        assert!(response.contains("location: /login") && response.ends_with("\r\nno"), "{response}");
    }
}

#[tokio::test]
async fn a_route_serves_nothing_while_its_auth_service_is_unreachable() {
    let (proxy, auth) = start().await;
    let nonsense = async {
        loop {
            answer(&auth, "nonsense\r\n\r\n").await;
        }
    };
    tokio::select! {
        response = proxy.send("GET /app", "", "") => assert_status(&response, 503),
        () = nonsense => {}
    }
    let DirectoryChange::Task(task) = service("/shop/auth", auth.local_addr().unwrap().port()) else {
        unreachable!()
    };
    proxy.apply(vec![DirectoryChange::TaskEnded(task.framework_id.clone(), task.task_id.clone())]).await;
    assert_status(&proxy.send("GET /app", "", "").await, 503);
}

#[tokio::test]
async fn an_auth_address_reaches_no_private_service_or_protected_route_of_another_project() {
    let (port, proxy) =
        (echo().await, TestIngress::with_rules(echo().await, &[("", Value::Null)], |_, _| {}).await);
    let login = Route { host: "sso.example".to_owned(), app: "/sso/web".to_owned(), ..route("") };
    let private = Route { path: "/private".to_owned(), ..login.clone() };
    proxy.apply(vec![service("/sso/auth", port), DirectoryChange::Task(Arc::new(task(&login, port)))]).await;
    for (address, status) in [
        ("https://sso.example/check", 200),
        ("https://sso.example/private", 503),
        ("https://sso.example/%70rivate", 503),
        ("https://elsewhere.example/", 503),
        (&format!("http://auth:{port}/"), 503),
    ] {
        let mut routes = routes_of_web(&[("", rules(address))]);
        routes.extend([
            (login.clone(), Value::Null),
            (private.clone(), json!({ "ip_allow_list": ["192.0.2.1"] })),
        ]);
        proxy.apply(vec![ruled_state(&routes)]).await;
        assert_status(&proxy.send("GET /", "", "").await, status);
    }
}
