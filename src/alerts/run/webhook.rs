//! Sends one request to a receiver.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Request, header};
use mesita_base::text::root_cause;
use mesita_crypto::proxy::{self, Matcher};
use serde_json::json;

use crate::core::outbox::Failure;
use crate::core::receiver::{Format, Receiver, inert, parse_url};

/// Longer reasons of failures are cut.
const MAX_REASON_BYTES: usize = 200;
/// With these bodies and the status 200, healthchecks.io says that it has ignored a heartbeat.
const IGNORED_HEARTBEATS: [&str; 2] = ["OK (not found)", "OK (rate limited)"];
/// A longer body is none of these.
const MAX_BODY_BYTES: usize = 64;
/// Time in which such a body follows its status.
const BODY_TIMEOUT: Duration = Duration::from_secs(2);

/// Follows no redirect, and repeats no body, which could have the URL.
pub(super) async fn send(receiver: &Receiver, text: String, timeout: Duration) -> Result<(), Failure> {
    let fail = |reason: &str, counts| Failure { reason: inert(reason, MAX_REASON_BYTES), counts };
    let url = parse_url(&receiver.url).map_err(|problem| fail(problem, false))?;
    let (method, media_type, body) = match receiver.format {
        // A code span shows markup as it is.
        Format::Json => ("POST", "application/json", json!({ "text": format!("`{text}`") }).to_string()),
        Format::Text => ("POST", "text/plain; charset=utf-8", text),
        Format::Heartbeat => ("GET", "text/plain", String::new()),
    };
    let request = Request::builder().method(method).uri(&url).header(header::CONTENT_TYPE, media_type);
    let request = request.header(header::CONTENT_LENGTH, body.len());
    let was_sent = Arc::new(AtomicBool::new(false));
    let is_sent = Arc::clone(&was_sent);
    let body = Full::from(body).map_err(|never| match never {}).map_frame(move |frame| {
        is_sent.store(true, Ordering::Relaxed);
        frame
    });
    let (request, proxy) = (request.body(body.boxed_unsync()), Matcher::from_env().intercept(&url));
    let request = request.map_err(|error| fail(&error.to_string(), false))?;
    let reason = match tokio::time::timeout(timeout, Box::pin(proxy::send(request, proxy.as_ref()))).await {
        Ok(Ok((response, _connection))) if response.status().is_success() => {
            let body = Limited::new(response.into_body(), MAX_BODY_BYTES).collect();
            // The status stands if the body is long, broken or late.
            let Ok(Ok(body)) = tokio::time::timeout(BODY_TIMEOUT, body).await else { return Ok(()) };
            let body = body.to_bytes();
            return match IGNORED_HEARTBEATS.iter().find(|text| text.as_bytes() == body.trim_ascii()) {
                Some(text) => {
                    Err(fail(&format!("the server answered \"{text}\", so it has ignored the request"), true))
                }
                None => Ok(()),
            };
        }
        Ok(Ok((response, _))) => {
            let is_busy = [429, 502, 503].contains(&response.status().as_u16());
            return Err(fail(&format!("the server answered {}", response.status()), !is_busy));
        }
        // Errors of TLS name the host, and some services have the secret there.
        Ok(Err(error)) => root_cause(&*error).to_string().replace(url.host().unwrap_or_default(), "***"),
        Err(_) => format!("the server did not answer within {} s", timeout.as_secs()),
    };
    Err(fail(&reason, was_sent.load(Ordering::Relaxed)))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    const NO_HURRY: Duration = Duration::from_secs(60);

    async fn post(address: std::net::SocketAddr, timeout: Duration) -> Result<(), Failure> {
        let receiver =
            Receiver { id: 1, url: format!("http://{address}/s3cret"), format: Format::Text, tests: 0 };
        send(&receiver, "hello".to_owned(), timeout).await
    }

    #[tokio::test]
    async fn only_a_success_confirms_and_no_failure_repeats_what_the_server_says() {
        for (answer, counts) in [
            ("HTTP/1.1 200 OK\r\nContent-Length: 999999999999\r\n\r\n", None),
            ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nOK", None),
            ("HTTP/1.1 200 OK\r\nContent-Length: 14\r\n\r\nOK (not found)", Some(true)),
            ("HTTP/1.1 404 no /s3cret\r\nContent-Length: 7\r\n\r\n/s3cret", Some(true)),
            ("HTTP/1.1 307 Elsewhere\r\nLocation: /s3cret/\r\n\r\n", Some(true)),
            ("HTTP/1.1 429 Slow down\r\n\r\n", Some(false)),
            ("HTTP/1.1 503 Later\r\n\r\n", Some(false)),
            ("what is /s3cret?\r\n", Some(true)),
            ("", Some(true)),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let server = async {
                let (mut stream, mut request) = (listener.accept().await.unwrap().0, Vec::new());
                while !request.ends_with(b"\r\n\r\nhello") {
                    assert!(stream.read_buf(&mut request).await.unwrap() > 0);
                }
                stream.write_all(answer.as_bytes()).await.unwrap();
            };
            let (outcome, ()) = tokio::join!(post(listener.local_addr().unwrap(), NO_HURRY), server);
            assert!(!format!("{outcome:?}").contains("s3cret"), "{outcome:?}");
            assert_eq!(outcome.err().map(|failure| failure.counts), counts, "{answer}");
        }
    }

    #[tokio::test]
    async fn a_closed_port_costs_no_attempt_and_a_stalled_server_is_left() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        assert!(!post(address, NO_HURRY).await.unwrap_err().counts);
        let _listener = socket.listen(1).unwrap();
        let failure = post(address, Duration::from_secs(1)).await.unwrap_err();
        assert_eq!(failure.reason, "the server did not answer within 1 s");
    }
}
