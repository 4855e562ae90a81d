//! Sends one HTTP request to an alert receiver (a webhook), and evaluates the response.
//!
//! The URL is a secret, and failure reasons are logged and shown to users, so a reason never includes the URL or a
//! response body that could echo it. Redirects are not followed. The caller retries, but drops a message after several
//! failed attempts. A failure counts as an attempt only if the receiver got the message and did not ask to retry later.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::{Request, Response, header};
use mesita_base::text::root_cause;
use mesita_crypto::proxy;
use serde_json::json;

use crate::core::outbox::Failure;
use crate::core::receiver::{Format, Receiver, parse_url, sanitize};

/// Longer reasons of failures are cut.
const MAX_REASON_BYTES: usize = 200;
/// With these bodies and the status 200, healthchecks.io says that it has ignored a heartbeat.
const IGNORED_HEARTBEATS: [&str; 2] = ["OK (not found)", "OK (rate limited)"];
/// Maximum size of a response body that is compared with those texts.
const MAX_BODY_BYTES: usize = 64;
/// How long to wait for that body after the status has arrived.
const BODY_TIMEOUT: Duration = Duration::from_secs(2);
/// The statuses with which a server, or a proxy before it, asks for a later retry.
const BUSY_STATUSES: [u16; 3] = [429, 502, 503];

/// Sends `text`, or a heartbeat without it. The head of the response must arrive within `timeout`.
pub(super) async fn send(receiver: &Receiver, text: String, timeout: Duration) -> Result<(), Failure> {
    let url = parse_url(&receiver.url).map_err(|error| undelivered(&error.to_string()))?;
    let (method, media_type, body) = match receiver.format {
        // Within backticks, a chat does not interpret markup.
        Format::Json => ("POST", "application/json", json!({ "text": format!("`{text}`") }).to_string()),
        Format::Text => ("POST", "text/plain; charset=utf-8", text),
        Format::Heartbeat => ("GET", "text/plain", String::new()),
    };
    let request = Request::builder().method(method).uri(&url).header(header::CONTENT_TYPE, media_type);
    let request = request.header(header::CONTENT_LENGTH, body.len());
    // The HTTP client reads the body only once it has a connection. From then on, the receiver may have got the message.
    let was_sent = Arc::new(AtomicBool::new(false));
    let body = Full::from(body).map_err(|never| match never {}).map_frame({
        let was_sent = Arc::clone(&was_sent);
        move |frame| {
            was_sent.store(true, Ordering::Relaxed);
            frame
        }
    });
    let request = request.body(body.boxed_unsync()).map_err(|error| undelivered(&error.to_string()))?;
    // The variables `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` apply.
    let proxy = proxy::configured().intercept(&url);
    let reason = match tokio::time::timeout(timeout, Box::pin(proxy::send(request, proxy.as_ref()))).await {
        // The connection must stay open while the body is read.
        Ok(Ok((response, _connection))) => return check_response(response).await,
        // Errors of TLS name the host, and some services have the secret there. `parse_url` ensures that there is a host.
        Ok(Err(error)) => root_cause(&*error).to_string().replace(url.host().unwrap_or_default(), "***"),
        Err(_) => format!("the server did not respond within {} s", timeout.as_secs()),
    };
    if was_sent.load(Ordering::Relaxed) { Err(failed_attempt(&reason)) } else { Err(undelivered(&reason)) }
}

/// Succeeds if the response confirms the request.
async fn check_response(response: Response<Incoming>) -> Result<(), Failure> {
    let status = response.status();
    if !status.is_success() {
        let reason = format!("the server responded with {status}");
        let is_busy = BUSY_STATUSES.contains(&status.as_u16());
        return Err(if is_busy { undelivered(&reason) } else { failed_attempt(&reason) });
    }
    let body = Limited::new(response.into_body(), MAX_BODY_BYTES).collect();
    // If the body is long, broken or late, the status alone confirms the request.
    let Ok(Ok(body)) = tokio::time::timeout(BODY_TIMEOUT, body).await else { return Ok(()) };
    let body = body.to_bytes();
    match IGNORED_HEARTBEATS.iter().find(|text| text.as_bytes() == body.trim_ascii()) {
        Some(text) => {
            Err(failed_attempt(&format!("the server ignored the request and responded with \"{text}\"")))
        }
        None => Ok(()),
    }
}

/// The receiver has certainly not shown the message, and may take it later.
fn undelivered(reason: &str) -> Failure {
    Failure { reason: sanitize(reason, MAX_REASON_BYTES), counts_as_attempt: false }
}

/// The receiver has refused the message, or may have shown it without a confirmation.
fn failed_attempt(reason: &str) -> Failure {
    Failure { reason: sanitize(reason, MAX_REASON_BYTES), counts_as_attempt: true }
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
            assert_eq!(outcome.err().map(|failure| failure.counts_as_attempt), counts, "{answer}");
        }
    }

    #[tokio::test]
    async fn a_closed_port_costs_no_attempt_and_a_stalled_server_is_left() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        assert!(!post(address, NO_HURRY).await.unwrap_err().counts_as_attempt);
        let _listener = socket.listen(1).unwrap();
        let failure = post(address, Duration::from_secs(1)).await.unwrap_err();
        assert_eq!(failure.reason, "the server did not respond within 1 s");
    }
}
