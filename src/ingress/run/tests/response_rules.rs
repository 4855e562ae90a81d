//! Tests the rules that change requests and responses.

use std::io::{Read as _, Write as _};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Incoming;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};

use super::support::{
    HOST, HTTP, TestIngress, accept, assert_status, echo, in_time, routes_of_web, ruled_state, scripted,
};

#[tokio::test]
async fn a_redirect_keeps_the_rest_of_the_url_and_needs_no_instance() {
    let proxy = TestIngress::start(|_, _| {});
    let to = |url: &str, status: u16| json!({ "redirect_to": { "url": url, "status": status } });
    let routes = [
        ("", to("https://new.example", 308)),
        ("/old", to("/", 302)),
        ("/docs", to("https://docs.example/v2/", 301)),
    ];
    proxy.apply(vec![ruled_state(&routes_of_web(&routes))]).await;
    for (path, status, location) in [
        ("/", 308, "https://new.example/"),
        ("/a%20b?c=%0D%0A", 308, "https://new.example/a%20b?c=%0D%0A"),
        ("/old", 302, "/"),
        ("/old//evil.example", 302, "/evil.example"),
        ("/old/\\evil.example", 302, "/evil.example"),
        ("/docs?q", 301, "https://docs.example/v2/?q"),
        ("/docs/a", 301, "https://docs.example/v2/a"),
    ] {
        let response = proxy.send(&format!("GET {path}"), "", "").await;
        assert_status(&response, status);
        assert!(response.contains(&format!("location: {location}\r\n")), "{path}: {response}");
    }
}

#[tokio::test]
async fn the_prefix_and_the_headers_are_changed() {
    let rules = json!({
        "strip_prefix": true, "max_body_bytes": 4,
        "request_headers": { "X-Tenant": "shop", "Cookie": "" },
        "response_headers": { "X-Frame-Options": "DENY" },
    });
    let proxy = TestIngress::with_rules(echo().await, &[("/api", rules)], |_, _| {}).await;
    for (path, stripped) in [("/api", "/"), ("/api?q", "/?q"), ("/api/api/a%2Fb", "/api/a%2Fb")] {
        let headers = "X-Tenant: forged\r\nX_Tenant: forged\r\nConnection: X-Tenant\r\nCookie: forged\r\n";
        let response = proxy.send(&format!("GET {path}"), headers, "").await;
        for expected in [
            &format!("\nGET {stripped}\n"),
            "x-forwarded-prefix: /api\n",
            "x-tenant: shop\n",
            "x-frame-options: DENY\r",
        ] {
            assert!(response.contains(expected), "{expected} in {response}");
        }
        assert!(!response.contains("forged"), "{response}");
    }
    assert_status(&proxy.send("POST /api", "Content-Length: 4\r\n", "1234").await, 200);
    assert_status(
        &proxy.send("POST /api", "Transfer-Encoding: chunked\r\n", "5\r\n12345\r\n0\r\n\r\n").await,
        413,
    );
    let response = proxy.send("POST /api", "Content-Length: 5\r\n", "12345").await;
    assert_status(&response, 413);
    assert!(response.contains("x-frame-options: DENY"), "{response}");
}

#[tokio::test]
async fn a_route_has_its_own_timeout() {
    let (_silent, port) = scripted().await;
    let endless = std::time::Duration::MAX;
    let proxy = TestIngress::with_rules(port, &[("", json!({ "timeout_ms": 50 }))], |config, _| {
        config.response_timeout = endless
    })
    .await;
    assert_status(&proxy.send("GET /", "", "").await, 504);
}

async fn compressing() -> (TestIngress, TcpListener) {
    let (instance, port) = scripted().await;
    let rules: Value = json!({ "compress": ["zstd", "gzip"] });
    (TestIngress::with_rules(port, &[("", rules)], |_, _| {}).await, instance)
}

/// Sends a request, to which the instance sends the start of a response. Also returns the instance's connection.
async fn exchange(
    (proxy, instance): &(TestIngress, TcpListener),
    accepted: &str,
    sent: &str,
) -> (Response<Incoming>, TcpStream) {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(proxy.connect(HTTP).await)).await.unwrap();
    tokio::spawn(connection);
    let request = Request::get("/").header("host", HOST).header("accept-encoding", accepted);
    let responding = async {
        let (mut stream, _) = accept(instance).await;
        stream.write_all(sent.replacen("\r\n", "\r\nConnection: close\r\n", 1).as_bytes()).await.unwrap();
        stream
    };
    let (response, stream) =
        tokio::join!(in_time(sender.send_request(request.body(Empty::<Bytes>::new()).unwrap())), responding);
    (response.unwrap(), stream)
}

fn encoding_of(response: &Response<Incoming>) -> &str {
    response.headers().get("content-encoding").map_or("", |value| value.to_str().unwrap())
}

#[tokio::test]
async fn a_response_is_compressed_in_the_encoding_that_the_client_prefers() {
    let (parts, text) = (compressing().await, "a line of text\n".repeat(2000));
    let sent = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nETag: \"1\"\r\nContent-Length: {}\r\n\r\n{text}",
        text.len()
    );
    for (accepted, expected) in
        [("gzip, zstd", "zstd"), ("zstd;q=0.5, GZIP", "gzip"), ("*, zstd;q=0", "gzip"), ("br", "")]
    {
        let (response, _stream) = exchange(&parts, accepted, &sent).await;
        assert_eq!(encoding_of(&response), expected, "{accepted}");
        assert_eq!(response.headers()["vary"], "Accept-Encoding");
        assert_eq!(response.headers()["etag"], if expected.is_empty() { "\"1\"" } else { "W/\"1\"" });
        let body = in_time(response.collect()).await.unwrap().to_bytes();
        let mut decoded = Vec::new();
        match expected {
            "zstd" => decoded = zstd::decode_all(&body[..]).unwrap(),
            "gzip" => drop(flate2::read::GzDecoder::new(&body[..]).read_to_end(&mut decoded).unwrap()),
            _ => decoded = body.to_vec(),
        }
        assert_eq!(decoded, text.as_bytes());
    }
}

#[tokio::test]
async fn some_responses_are_never_compressed() {
    let parts = compressing().await;
    for head in [
        "200 OK\r\nContent-Type: text/event-stream; charset=utf-8",
        "200 OK\r\nContent-Type: image/png",
        "200 OK\r\nContent-Type: application/grpc+json",
        "200 OK\r\nContent-Type: text/html\r\nContent-Length: 100",
        "200 OK\r\nContent-Type: text/html\r\nCache-Control: private, no-transform",
        "200 OK\r\nContent-Type: text/html\r\nContent-Encoding: br",
        "206 Partial Content\r\nContent-Type: text/html",
    ] {
        let (mut response, _stream) =
            exchange(&parts, "gzip", &format!("HTTP/1.1 {head}\r\n\r\ndata: 1\n\n")).await;
        assert_ne!(encoding_of(&response), "gzip", "{head}");
        assert_eq!(in_time(response.frame()).await.unwrap().unwrap().into_data().unwrap(), "data: 1\n\n");
    }
}

#[tokio::test]
async fn a_compressed_stream_is_not_delayed_and_does_not_hide_a_broken_instance() {
    let parts = compressing().await;
    let sent = "HTTP/1.1 200 OK\r\nContent-Type: application/x-ndjson\r\nTransfer-Encoding: chunked\r\n\r\n3\r\n{}\n\r\n";
    let (mut response, stream) = exchange(&parts, "gzip", sent).await;
    let mut decoder = flate2::write::GzDecoder::new(Vec::new());
    while decoder.get_ref() != b"{}\n" {
        decoder.write_all(&in_time(response.frame()).await.unwrap().unwrap().into_data().unwrap()).unwrap();
        decoder.flush().unwrap();
    }
    drop(stream);
    assert!(in_time(response.collect()).await.is_err(), "a truncated body must not look complete");
}
