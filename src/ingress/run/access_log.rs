//! The access log: one JSON line per request.
//!
//! Requests append their lines to a buffer, so a slow disk does not delay them. Each write reopens the file, which lets
//! other programs rotate it.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Uri, Version};
use mesita_base::clock::SystemClock;
use mesita_base::time::Clock as _;
use serde::Serialize;
use tokio::sync::Notify;

use super::lock;
use super::metrics::Counter;
use super::request::Exchange;
use crate::core::request::scheme;

/// Time for which lines collect before they are written.
const WRITE_DELAY: Duration = Duration::from_millis(100);
/// Maximum size of the lines that wait. Further ones are lost, and counted.
const MAX_BUFFER_BYTES: usize = 8 << 20;
/// Size at which the file is renamed to `NAME.1`, which replaces the one before.
const MAX_FILE_BYTES: u64 = 100 << 20;
/// Maximum number of bytes of a client's text in a line. The rest is cut off.
const MAX_TEXT_BYTES: usize = 1024;

pub(super) struct AccessLog {
    path: PathBuf,
    clock: SystemClock,
    buffer: Mutex<Vec<u8>>,
    has_lines: Notify,
    has_warned: AtomicBool,
    pub(super) lost_lines: Counter,
}

/// What the log keeps of the head of a request.
pub(super) struct RequestLine {
    method: Method,
    uri: Uri,
    version: Version,
    host: Option<HeaderValue>,
    user_agent: Option<HeaderValue>,
}

/// A line. It lacks the query, which often has tokens.
#[derive(Serialize)]
struct Entry<'a> {
    time: String,
    client: std::net::IpAddr,
    scheme: &'a str,
    protocol: String,
    method: String,
    host: Option<String>,
    path: String,
    status: u16,
    bytes: u64,
    duration_ms: f64,
    app: Option<&'a str>,
    task: Option<&'a str>,
    user_agent: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl RequestLine {
    pub(super) fn of(head: &Parts) -> Self {
        let [host, user_agent] =
            [header::HOST, header::USER_AGENT].map(|name| head.headers.get(name).cloned());
        Self { method: head.method.clone(), uri: head.uri.clone(), version: head.version, host, user_agent }
    }
}

impl AccessLog {
    pub(super) fn new(path: PathBuf) -> Self {
        Self {
            path,
            clock: SystemClock::new(),
            buffer: Mutex::default(),
            has_lines: Notify::new(),
            has_warned: AtomicBool::new(false),
            lost_lines: Counter::default(),
        }
    }

    pub(super) fn add(&self, request: &RequestLine, exchange: &Exchange) {
        let authority = request.uri.authority().map(|authority| authority.as_str().as_bytes());
        let entry = Entry {
            time: self.clock.now().wall.rfc3339_millis(),
            client: exchange.client_address.unwrap_or(exchange.client.address),
            scheme: scheme(exchange.client.is_tls),
            protocol: format!("{:?}", request.version),
            method: printable(request.method.as_str().as_bytes()),
            host: authority.or_else(|| request.host.as_ref().map(HeaderValue::as_bytes)).map(printable),
            path: printable(request.uri.path().as_bytes()),
            status: exchange.status,
            bytes: exchange.sent_bytes,
            duration_ms: (exchange.started.elapsed().as_secs_f64() * 1e6).round() / 1e3,
            app: exchange.app.as_ref().map(|counters| counters.app.as_str()),
            task: exchange.instance.as_ref().map(|instance| instance.port.task.1.as_str()),
            user_agent: request.user_agent.as_ref().map(|agent| printable(agent.as_bytes())),
            error: exchange.problem.as_ref().map(|problem| printable(problem.as_bytes())),
        };
        let line = serde_json::to_vec(&entry);
        let mut buffer = lock(&self.buffer);
        match line {
            Ok(line) if buffer.len() < MAX_BUFFER_BYTES => {
                buffer.extend_from_slice(&line);
                buffer.push(b'\n');
                self.has_lines.notify_one();
            }
            _ => self.lost_lines.add(1),
        }
    }

    /// Writes the lines as they come. It never returns.
    pub(super) async fn keep_writing(&self) {
        loop {
            self.has_lines.notified().await;
            tokio::time::sleep(WRITE_DELAY).await;
            self.write().await;
        }
    }

    /// Writes the lines that wait.
    pub(super) async fn write(&self) {
        let (path, lines) = (self.path.clone(), std::mem::take(&mut *lock(&self.buffer)));
        let count = lines.split_inclusive(|byte| *byte == b'\n').count() as u64;
        if count == 0 {
            return;
        }
        let written = tokio::task::spawn_blocking(move || append(&path, &lines)).await;
        let written = written.unwrap_or_else(|error| Err(io::Error::other(error)));
        let had_failed = self.has_warned.swap(written.is_err(), Ordering::Relaxed);
        if let Err(error) = written {
            self.lost_lines.add(count);
            if !had_failed {
                tracing::warn!(%error, "the ingress cannot write {} (ingress.access_log)", self.path.display());
            }
        }
    }
}

fn append(path: &Path, lines: &[u8]) -> io::Result<()> {
    let mut file = std::fs::OpenOptions::new().create(true).append(true).open(path)?;
    file.write_all(lines)?;
    if file.metadata()?.len() >= MAX_FILE_BYTES {
        let mut older = path.as_os_str().to_owned();
        older.push(".1");
        std::fs::rename(path, older)?;
    }
    Ok(())
}

/// A client's text with `\xNN` for all bytes that are not printable ASCII, so that no terminal acts on them.
fn printable(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes.iter().take(MAX_TEXT_BYTES) {
        match byte {
            b' '..=b'~' => text.push(char::from(*byte)),
            _ => text.extend(byte.escape_ascii().map(char::from)),
        }
    }
    text
}
