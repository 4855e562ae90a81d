//! Sends requests through an ingress on loopback.

mod access_rules;
mod floods;
mod forward_auth;
mod replicas;
mod response_rules;
mod support;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use mesita_api::discovery::{DirectoryChange, Endpoint};
use mesita_api::ingress::{Certificate, Route};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use self::support::{
    HOST, HTTP, HTTPS, TestIngress, accept, assert_status, echo, in_time, read_to_end, read_until, route,
    scripted, state, task, until,
};
use crate::core::tests::pem;

const SHORT: Duration = Duration::from_millis(300);
const GET: &str = "GET / HTTP/1.1\r\nHost: shop.example\r\n\r\n";

fn put(task: Endpoint) -> DirectoryChange {
    DirectoryChange::Task(Arc::new(task))
}

#[tokio::test]
async fn a_predecessor_serves_a_route_while_its_successor_has_no_ready_instance() {
    let proxy = TestIngress::start(|_, _| {});
    let old = route("");
    let new = Route { app: "/shop/site".to_owned(), ..route("") };
    let of_old = echo().await;
    let of_new = echo().await;
    proxy.apply(vec![put(task(&old, of_old)), state(vec![new.clone(), old], |_| {})]).await;
    for (is_ready, port) in [(false, of_old), (true, of_new), (false, of_old)] {
        proxy.apply(vec![put(Endpoint { is_ready, ..task(&new, of_new) })]).await;
        let response = proxy.send("GET /", "", "").await;
        assert!(response.contains(&format!("instance {port}\n")), "{response}");
    }
}

#[tokio::test]
async fn requests_go_to_the_ready_instances_of_the_longest_path_in_turn() {
    let proxy = TestIngress::start(|_, _| {});
    let (web, api) =
        (route(""), Route { local_name: Some("api.shop.localhost".to_owned()), ..route("/api") });
    let mut ports = [echo().await, echo().await, echo().await, echo().await];
    // Instances take turns in the order of their ids.
    ports.sort_by_key(ToString::to_string);
    let [one, two, of_api, unused] = ports;
    let of_other_framework = Endpoint { framework_id: "other".into(), ..task(&web, unused) };
    let of_other_app = task(&Route { app: "/thief".to_owned(), ..web.clone() }, unused);
    let not_ready = Endpoint { is_ready: false, ..task(&web, unused) };
    let tasks =
        [task(&web, one), task(&web, two), task(&api, of_api), of_other_framework, of_other_app, not_ready];
    proxy.apply(tasks.map(put).into()).await;
    assert_eq!(proxy.listener(HTTP), None, "there is no route yet");
    proxy.apply(vec![state(vec![web, api, route("/empty")], |_| {})]).await;
    for (path, port) in [("/", one), ("/apiary", two), ("/x", one), ("/api", of_api), ("/api/v1?q=/", of_api)]
    {
        let response = proxy.send(&format!("GET {path}"), "", "").await;
        assert!(response.contains(&format!("instance {port}\nGET {path}\n")), "{response}");
    }
    let mut local = proxy.begin("GET /any HTTP/1.0\r\nHost: API.shop.localhost.:8880\r\n\r\n").await;
    assert!(read_to_end(&mut local).await.contains(&format!("instance {of_api}\n")));
    assert_status(&proxy.send("GET /empty", "", "").await, 503);
    assert_eq!(proxy.listener(HTTPS), None, "there is no certificate");
    assert!(proxy.metrics().contains("mesita_ingress_requests_total{app=\"/shop/web\",status=\"2xx\"} 3\n"));
    proxy.apply(vec![state(Vec::new(), |_| {})]).await;
    until(|| proxy.listener(HTTP).is_none().then_some(())).await;
}

#[tokio::test]
async fn only_a_trusted_proxy_can_say_who_the_client_is() {
    let claims = "X-Forwarded-For: 192.0.2.1\r\nX_Forwarded_For: 192.0.2.2\r\nForwarded: for=192.0.2.1\r\n\
        X-Forwarded-Proto: https\r\nConnection: x-secret, x-forwarded-host\r\nX-Secret: 1\r\nProxy: 192.0.2.3\r\n";
    let port = echo().await;
    let response = TestIngress::serving(&[port], |_, _| {}).await.send("GET /", claims, "").await;
    let element = "for=127.0.0.1;proto=http;host=\"shop.example\"\n";
    for line in [
        "x-forwarded-for: 127.0.0.1\n",
        "x-forwarded-proto: http\n",
        "x-forwarded-host: shop.example\n",
        element,
    ] {
        assert!(response.contains(line), "{line}: {response}");
    }
    assert!(!response.contains("192.0.2") && !response.contains("x-secret"), "{response}");
    let proxy =
        TestIngress::serving(&[port], |config, _| config.trusted_proxies.push([127, 0, 0, 1].into())).await;
    let response = proxy.send("GET /", claims, "").await;
    for line in [
        "x-forwarded-for: 192.0.2.1, 127.0.0.1\n",
        "x-forwarded-proto: https\n",
        &format!("for=192.0.2.1, {element}"),
    ] {
        assert!(response.contains(line), "{line}: {response}");
    }
}

#[tokio::test]
async fn a_range_of_proxies_ends_at_its_prefix() {
    let port = echo().await;
    for (network, bits, is_trusted) in
        [("127.0.0.2", 30, true), ("127.0.0.2", 31, false), ("::", 0, false), ("127.0.0.1", 33, false)]
    {
        let range = (network.parse().unwrap(), bits);
        let proxy = TestIngress::serving(&[port], |config, _| config.trusted_networks.push(range)).await;
        let response = proxy.send("GET /", "X-Forwarded-For: 192.0.2.1\r\n", "").await;
        assert_eq!(response.contains("192.0.2.1"), is_trusted, "{range:?}");
    }
}

#[tokio::test]
async fn malformed_requests_are_refused_and_stay_text_in_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("access.log");
    let proxy = TestIngress::start(|config, _| {
        (config.access_log, config.max_body_bytes) = (Some(log.clone()), Some(4))
    });
    let public = route("/public");
    proxy.apply(vec![put(task(&public, echo().await)), state(vec![public], |_| {})]).await;
    let long = format!("GET /public HTTP/1.1\r\nHost: shop.example\r\n{}", "A: a\r\n".repeat(200));
    for (head, body, status) in [
        ("nonsense\r\n", "", 400),
        ("GET / HTTP/1.1\r\n", "", 400),
        ("GET /public HTTP/1.1\r\nHost: shop.example\r\nHost: other\r\n", "", 400),
        ("GET /public HTTP/1.1\r\nHost: shop.example\";for=<script>\r\n", "", 400),
        ("GET http://me@shop.example/public HTTP/1.1\r\nHost: shop.example\r\n", "", 400),
        ("GET /public/%2e%2E/admin HTTP/1.1\r\nHost: shop.example\r\n", "", 400),
        (
            "GET /\"script\"?token=s3cret HTTP/1.1\r\nHost: shop.example\r\nUser-Agent: \u{9b}2J\"\r\n",
            "",
            404,
        ),
        ("CONNECT shop.example:25 HTTP/1.1\r\nHost: shop.example\r\n", "", 501),
        ("POST /public HTTP/1.1\r\nHost: shop.example\r\nTransfer-Encoding: gzip, chunked\r\n", "", 501),
        (
            "POST /public HTTP/1.1\r\nHost: shop.example\r\nContent-Length: 1\r\nContent-Length: 2\r\n",
            "",
            400,
        ),
        ("POST /public HTTP/1.1\r\nHost: shop.example\r\nContent-Length: 5\r\n", "", 413),
        (
            "POST /public HTTP/1.1\r\nHost: shop.example\r\nTransfer-Encoding: chunked\r\n",
            "5\r\n12345\r\n",
            413,
        ),
        ("POST /public HTTP/1.1\r\nHost: shop.example\r\nTransfer-Encoding: chunked\r\n", "zz\r\n", 400),
        (&long, "", 431),
    ] {
        let response =
            read_to_end(&mut proxy.begin(format!("{head}Connection: close\r\n\r\n{body}")).await).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status} ")) && !response.contains("script"),
            "{head}{response}"
        );
    }
    let both = "Content-Length: 1\r\nTransfer-Encoding: chunked\r\n";
    let response = proxy.send("GET /public", both, "2\r\nok\r\n0\r\n\r\n").await;
    assert!(response.ends_with("\n\nok") && !response.contains("content-length: 1\n"), "{response}");
    let text =
        until(|| std::fs::read_to_string(&log).ok().filter(|text| text.contains("\"status\":200"))).await;
    assert!(text.is_ascii() && !text.contains("s3cret"), "{text}");
    let lines: Vec<serde_json::Value> =
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let line = lines.iter().find(|line| line["status"] == 404).unwrap();
    assert_eq!(
        [&line["path"], &line["user_agent"], &line["client"]],
        ["/\"script\"", "\\xc2\\x9b2J\"", "127.0.0.1"]
    );
}

#[tokio::test]
async fn slow_clients_and_slow_instances_get_their_timeouts() {
    let (listener, port) = scripted().await;
    let proxy = TestIngress::serving(&[port], |_, limits| limits.head_timeout = SHORT * 3).await;
    assert_status(&read_to_end(&mut proxy.begin("GET / HTTP/1.1\r\nHost: sh").await).await, 408);
    let proxy = TestIngress::serving(&[port], |config, limits| {
        (config.response_timeout, limits.body_timeout, limits.requests_per_app) = (SHORT, SHORT, 1);
    })
    .await;
    assert_status(&proxy.send("GET /", "", "").await, 504);
    drop(accept(&listener).await);
    for method in ["PUT /", "POST /"] {
        assert_status(&proxy.send(method, "Content-Length: 9\r\n", "half").await, 408);
    }
}

#[tokio::test]
async fn a_client_that_does_not_read_is_cut_off_and_one_app_cannot_take_all_room() {
    let (listener, port) = scripted().await;
    let proxy = TestIngress::serving(&[port], |_, limits| {
        (limits.head_timeout, limits.idle_timeout, limits.requests_per_app) = (SHORT * 3, SHORT * 3, 1);
    })
    .await;
    let api = route("/api");
    proxy.apply(vec![put(task(&api, echo().await)), state(vec![route(""), api], |_| {})]).await;
    let _deaf = proxy.begin(GET).await;
    let (mut instance, _) = accept(&listener).await;
    assert_status(&proxy.send("GET /", "", "").await, 503);
    assert_status(&proxy.send("GET /api", "", "").await, 200);
    instance.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
    let block = vec![b'x'; 1 << 16];
    in_time(async { while instance.write_all(&block).await.is_ok() {} }).await;
}

#[tokio::test]
async fn only_requests_that_are_safe_to_repeat_go_to_another_instance() {
    for (method, status) in [("GET /", 200), ("PUT /", 200), ("POST /", 502)] {
        let (listener, port) = scripted().await;
        let proxy = TestIngress::serving(&[port], |_, _| {}).await;
        let crash = async {
            let connection = accept(&listener).await;
            proxy.apply(vec![put(task(&route(""), echo().await))]).await;
            drop(connection);
        };
        let (response, ()) = tokio::join!(proxy.send(method, "Content-Length: 4\r\n", "body"), crash);
        assert_status(&response, status);
        assert_eq!(response.ends_with("\n\nbody"), status == 200, "{response}");
    }
    // A bound socket that does not listen refuses connections.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let proxy = TestIngress::serving(&[closed.local_addr().unwrap().port(), echo().await], |_, _| {}).await;
    for _ in 0..2 {
        assert!(proxy.send("POST /", "Content-Length: 4\r\n", "body").await.ends_with("\n\nbody"));
    }
    assert!(proxy.metrics().contains("mesita_ingress_retries_total{app=\"/shop/web\"} 1\n"));
}

#[tokio::test]
async fn a_connection_is_used_again_and_replaced_if_the_instance_closes_it() {
    let (listener, port) = scripted().await;
    let proxy = TestIngress::serving(&[port], |_, _| {}).await;
    let mut client = proxy.begin(GET).await;
    let (mut first, _) = accept(&listener).await;
    first.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\none").await.unwrap();
    read_until(&mut client, "one").await;
    client.write_all(GET.as_bytes()).await.unwrap();
    read_until(&mut first, "\r\n\r\n").await;
    drop(first);
    accept(&listener).await.0.write_all(b"HTTP/1.0 200 OK\r\n\r\ntwo").await.unwrap();
    assert_status(&read_until(&mut client, "two\r\n0\r\n\r\n").await, 200);
}

#[tokio::test]
async fn requests_do_not_wait_for_a_lost_machine() {
    let ((lost, port), (other, other_port)) = (scripted().await, scripted().await);
    let proxy = TestIngress::serving(&[port], |_, limits| limits.connect_timeout = SHORT).await;
    let mut post = proxy.begin("POST / HTTP/1.1\r\nHost: shop.example\r\n\r\n").await;
    let _held = accept(&lost).await;
    // The next request finds another instance, but it is the turn of the first.
    proxy.apply(vec![put(task(&route(""), other_port))]).await;
    let mut asked_first = Vec::new();
    if other_port.to_string() < port.to_string() {
        asked_first
            .push((proxy.begin("POST / HTTP/1.1\r\nHost: shop.example\r\n\r\n").await, accept(&other).await));
    }
    let _get = proxy.begin(GET).await;
    let _also_held = accept(&lost).await;
    proxy.network.silent.lock().unwrap().push(port);
    assert!(accept(&other).await.1.starts_with("GET / "));
    let gone = task(&route(""), port);
    proxy.apply(vec![DirectoryChange::TaskEnded(gone.framework_id, gone.task_id)]).await;
    assert_status(&read_until(&mut post, "\r\n").await, 502);
}

#[tokio::test]
async fn bodies_stream_and_outlast_the_rotation_and_a_stop() {
    let (listener, port) = scripted().await;
    let proxy = TestIngress::serving(&[port], |_, _| {}).await;
    let mut client = proxy
        .begin("POST / HTTP/1.1\r\nHost: shop.example\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nup\r\n")
        .await;
    let (mut instance, _) = accept(&listener).await;
    read_until(&mut instance, "up\r\n").await;
    proxy.apply(vec![put(Endpoint { is_ready: false, is_stopping: true, ..task(&route(""), port) })]).await;
    instance.write_all(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\ndown\r\n").await.unwrap();
    read_until(&mut client, "down\r\n").await;
    let address = proxy.listener(HTTP).unwrap();
    proxy.stop.send_replace(true);
    in_time(async { while tokio::net::TcpStream::connect(address).await.is_ok() {} }).await;
    client.write_all(b"0\r\n\r\n").await.unwrap();
    read_until(&mut instance, "0\r\n\r\n").await;
    instance.write_all(b"0\r\n\r\n").await.unwrap();
    read_until(&mut client, "0\r\n\r\n").await;
    assert!(!proxy.running.is_finished());
    client.write_all(GET.as_bytes()).await.unwrap();
    assert!(
        read_to_end(&mut client).await.contains("connection: close\r\n"),
        "the client is told to reconnect"
    );
    in_time(proxy.running).await.unwrap();
}

#[tokio::test]
async fn a_websocket_carries_bytes_both_ways_but_no_client_switches_to_http2() {
    let (listener, port) = scripted().await;
    let proxy = TestIngress::serving(&[port], |_, _| {}).await;
    let switch = |protocol: &str| format!("Connection: keep-alive, Upgrade\r\nUpgrade: {protocol}\r\n\r\n");
    let mut client =
        proxy.begin(format!("GET / HTTP/1.1\r\nHost: shop.example\r\n{}", switch("websocket"))).await;
    let (mut instance, head) = accept(&listener).await;
    assert!(head.contains("upgrade: websocket\r\n") && head.contains("connection: upgrade\r\n"), "{head}");
    instance
        .write_all(format!("HTTP/1.1 101 Switching Protocols\r\n{}hello", switch("websocket")).as_bytes())
        .await
        .unwrap();
    assert_status(&read_until(&mut client, "hello").await, 101);
    client.write_all(b"bye").await.unwrap();
    client.shutdown().await.unwrap();
    assert_eq!(read_to_end(&mut instance).await, "bye");

    let mut client = proxy.begin(format!("GET / HTTP/1.1\r\nHost: shop.example\r\n{}", switch("h2c"))).await;
    let (mut instance, head) = accept(&listener).await;
    assert!(!head.contains("h2c"), "{head}");
    instance
        .write_all(format!("HTTP/1.1 101 Switching Protocols\r\n{}", switch("h2c")).as_bytes())
        .await
        .unwrap();
    assert_status(&read_until(&mut client, "\r\n").await, 502);
}

#[tokio::test]
async fn https_has_a_certificate_for_each_host_and_http_leads_there() {
    let proxy = TestIngress::start(|_, _| {});
    let (web, own) = (Route { has_https: true, redirects: true, ..route("") }, pem(HOST, 2000, 2200));
    let stored =
        |pem: &str| Certificate { secret: "ingress/certificates/shop".to_owned(), pem: pem.to_owned() };
    let state = state(vec![web.clone()], |state| {
        state.certificates = vec![stored("damaged"), stored(&own)];
        state.challenges.insert("token".to_owned(), "token.key".to_owned());
    });
    proxy.apply(vec![put(task(&web, echo().await)), state]).await;
    let refused = proxy.handshake("other.example", &own, "h2").await.unwrap_err();
    assert!(refused.to_string().contains("alert"), "{refused}");
    let location =
        format!("location: https://shop.example:{}/a?b=c\r\n", proxy.listener(HTTPS).unwrap().port());
    let response = proxy.send("POST /a?b=c", "", "").await;
    assert!(response.starts_with("HTTP/1.1 308 ") && response.contains(&location), "{response}");
    assert!(proxy.send("GET /.well-known/acme-challenge/token", "", "").await.ends_with("\r\n\r\ntoken.key"));
    assert_status(&proxy.send("GET /.well-known/acme-challenge/other", "", "").await, 308);

    let stream = TokioIo::new(proxy.handshake(HOST, &own, "h2").await.unwrap());
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let request = Request::post("https://shop.example/a").header("cookie", "a=1").header("cookie", "b=2");
    let response = sender.send_request(request.body(Full::new(Bytes::from("body"))).unwrap()).await.unwrap();
    let seen = String::from_utf8(response.collect().await.unwrap().to_bytes().into()).unwrap();
    for line in [
        "POST /a\n",
        "\nhost: shop.example\n",
        "cookie: a=1; b=2\n",
        "x-forwarded-proto: https\n",
        "\n\nbody",
    ] {
        assert!(seen.contains(line), "{line}: {seen}");
    }
}

#[tokio::test]
async fn grpc_keeps_its_trailers() {
    let (listener, port) = scripted().await;
    let answer = |request: Request<Incoming>| async {
        assert_eq!(
            (request.uri().to_string().as_str(), request.headers().get("te")),
            ("http://shop.example/Shop/Buy", Some(&"trailers".try_into().unwrap()))
        );
        let trailers = HeaderMap::from_iter([("grpc-status".try_into().unwrap(), 5.into())]);
        Ok::<_, Infallible>(Response::new(request.into_body().with_trailers(async { Some(Ok(trailers)) })))
    };
    // It accepts one connection, which the second request uses again.
    tokio::spawn(async move {
        let stream = TokioIo::new(listener.accept().await.unwrap().0);
        hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .serve_connection(stream, service_fn(answer))
            .await
    });
    let (proxy, mut grpc) = (TestIngress::start(|_, _| {}), task(&route(""), port));
    grpc.ingress.routes[0].is_http2 = true;
    proxy.apply(vec![put(grpc), state(vec![route("")], |_| {})]).await;
    let stream = TokioIo::new(proxy.connect(HTTP).await);
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    for message in ["one", "two"] {
        let request = Request::post("http://shop.example/Shop/Buy").header("te", "trailers");
        let response =
            in_time(sender.send_request(request.body(Full::new(Bytes::from(message))).unwrap())).await;
        let body = in_time(response.unwrap().collect()).await.unwrap();
        assert_eq!(body.trailers().unwrap()["grpc-status"], "5");
        assert_eq!(body.to_bytes(), message);
    }
}

#[tokio::test]
async fn open_streams_of_an_http2_instance_delay_no_other_client() {
    let (listener, port) = scripted().await;
    let answer = |request: Request<Incoming>| async move {
        let pieces = if request.uri().path() == "/endless" { usize::MAX } else { 1 };
        let piece = || Ok::<_, Infallible>(hyper::body::Frame::data(Bytes::from_static(&[b'x'; 16_000])));
        let body = futures_util::stream::iter(std::iter::repeat_with(piece).take(pieces));
        Ok::<_, Infallible>(Response::new(http_body_util::StreamBody::new(body)))
    };
    tokio::spawn(async move {
        let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        builder.max_concurrent_streams(4);
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(builder.serve_connection(TokioIo::new(stream), service_fn(answer)));
        }
    });
    let (proxy, mut instance) = (TestIngress::start(|_, _| {}), task(&route(""), port));
    instance.ingress.routes[0].is_http2 = true;
    proxy.apply(vec![put(instance), state(vec![route("")], |_| {})]).await;
    let mut paused = Vec::new();
    for _ in 0..5 {
        let mut client = proxy.begin("GET /endless HTTP/1.1\r\nHost: shop.example\r\n\r\n").await;
        assert_status(&read_until(&mut client, "xxx").await, 200);
        paused.push(client);
        assert!(proxy.send("GET /short", "", "").await.ends_with("x\r\n0\r\n\r\n"));
    }
}

#[tokio::test]
async fn a_taken_port_is_replaced_by_a_fallback_or_awaited() {
    let (taken, port) = scripted().await;
    let serve = |fallback_port| {
        let listen =
            mesita_api::config::IngressListen { address: ([127, 0, 0, 1], port).into(), fallback_port };
        let config = mesita_api::config::IngressConfig { http: Some(listen), ..Default::default() };
        let (ingress, (changes, receiver)) = (
            super::Ingress::new(config, Arc::new(support::Loopback::default())),
            tokio::sync::mpsc::channel(1),
        );
        let listeners = Arc::new(Refusing { taken: port, asked: std::sync::Mutex::default() });
        changes.try_send(vec![state(vec![route("")], |_| {})]).unwrap();
        let own = Arc::clone(&listeners);
        tokio::spawn(async move { ingress.run(receiver, own, std::future::pending()).await });
        listeners
    };
    for (fallback, expected) in [(Some(8880), [port, 8880]), (None, [port, port])] {
        let listeners = serve(fallback);
        assert_eq!(until(|| listeners.asked.lock().unwrap().first_chunk::<2>().copied()).await, expected);
    }
    drop(taken);
}

/// Refuses one port, and gives a free one in place of any other.
struct Refusing {
    taken: u16,
    asked: std::sync::Mutex<Vec<u16>>,
}

impl super::Listeners for Refusing {
    fn open(&self, address: std::net::SocketAddr) -> std::io::Result<std::net::TcpListener> {
        self.asked.lock().unwrap().push(address.port());
        std::net::TcpListener::bind((address.ip(), if address.port() == self.taken { self.taken } else { 0 }))
    }

    fn close(&self, _: std::net::SocketAddr) {}
}
