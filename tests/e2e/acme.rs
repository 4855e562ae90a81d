//! Tests against an ACME server that forgets accounts, enforces rate limits and suggests renewal times. The test mocks
//! the server, because Debian's Pebble cannot do any of that on demand. `ingress.rs` tests complete orders against
//! Pebble.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::ingress::set_secret;
use crate::nodes::{Node, command};
use crate::ports::free_address;
use crate::support::{DEADLINE, request, wait_for};

/// A node, and the server at which it orders.
struct AcmeScript {
    node: Node,
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    url: String,
    folder: TempDir,
}

fn decoded(part: &Value) -> Value {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part.as_str().expect("a text")).expect("base64"))
        .expect("JSON")
}

fn problem(name: &str) -> Value {
    json!({ "type": format!("urn:ietf:params:acme:error:{name}"), "detail": format!("the detail of {name}") })
}

fn start_node(folder: &std::path::Path, url: &str, arguments: &[&str]) -> Node {
    Node::of(&folder.join("node"), &mut node_command(folder, url, arguments))
}

fn node_command(folder: &std::path::Path, url: &str, arguments: &[&str]) -> std::process::Command {
    let [data, authority, log] = ["node", "authority.pem", "log"].map(|name| folder.join(name));
    let mut command = command(&data, arguments);
    command.env("MESITA_INGRESS_HTTP_ADDR", free_address(1).to_string());
    command.env("MESITA_INGRESS_HTTPS_ADDR", free_address(2).to_string());
    command
        .env("MESITA_INGRESS_ACME_AUTHORITY", authority)
        .env("MESITA_INGRESS_ACME_DIRECTORY", format!("{url}/dir"));
    command.stderr(File::create(log).expect("a file"));
    command
}

fn publish(node: &Node, name: &str) {
    let labels = json!({ "HAPROXY_0_VHOST": format!("{name}.example") });
    let app = json!({ "id": name, "cmd": "true", "instances": 0, "labels": labels }).to_string();
    let json = [("Content-Type", "application/json")];
    assert_eq!(request(&node.master(), "POST", "/v2/apps", &json, app.as_bytes()).0, 201);
}

impl AcmeScript {
    fn start() -> Self {
        let (folder, listener) =
            (tempfile::tempdir().expect("a directory"), TcpListener::bind("127.0.0.1:0").expect("a port"));
        listener.set_nonblocking(true).expect("set");
        let url = format!("https://{}", listener.local_addr().expect("bound"));
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("signed");
        fs::write(folder.path().join("authority.pem"), own.cert.pem()).expect("written");
        let tls =
            rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
                .with_safe_default_protocol_versions()
                .expect("versions")
                .with_no_client_auth()
                .with_single_cert(
                    vec![own.cert.der().clone()],
                    PrivatePkcs8KeyDer::from(own.signing_key.serialize_der()).into(),
                );
        let node = start_node(folder.path(), &url, &["--bootstrap"]);
        Self { node, listener, tls: Arc::new(tls.expect("a certificate")), url, folder }
    }

    /// Answers the next request, which must be for this path, and returns its body. Serves the directory and nonces before it.
    fn answer(&self, path: &str, status: u16, header: &str, answer: &Value) -> Value {
        let url = |name: &str| format!("{}/{name}", self.url);
        let directory = json!({ "newNonce": url("nonce"), "newAccount": url("account"), "newOrder": url("order"), "renewalInfo": url("renewal") });
        loop {
            let (socket, _) = wait_for(&format!("a request for {path}"), || self.listener.accept().ok());
            socket
                .set_nonblocking(false)
                .and_then(|()| socket.set_read_timeout(Some(DEADLINE)))
                .expect("set");
            let server = rustls::ServerConnection::new(Arc::clone(&self.tls)).expect("a server");
            let (mut stream, mut head) =
                (BufReader::new(rustls::StreamOwned::new(server, socket)), String::new());
            while stream.read_line(&mut head).expect("read") > 2 {}
            let mut body = Vec::new();
            if head.starts_with("POST") {
                // The body may come in one chunk. Only its end has a closing brace.
                stream
                    .skip_until(b'{')
                    .and_then(|_| b"{".chain(&mut stream).read_until(b'}', &mut body))
                    .expect("read");
            }
            while head.contains("chunked")
                && !head.ends_with("\n0\r\n\r\n")
                && stream.read_line(&mut head).expect("read") > 0
            {}
            let asked = head.split(' ').nth(1).expect("a path");
            let is_routine = ["/dir", "/nonce"].contains(&asked);
            assert!(is_routine || asked.starts_with(path), "expected {path}: {head}");
            let (status, text) =
                if is_routine { (200, directory.to_string()) } else { (status, answer.to_string()) };
            let text = if head.starts_with("HEAD") { "" } else { &text };
            let headers =
                format!("{header}\r\nReplay-Nonce: n\r\nConnection: close\r\nContent-Length: {}", text.len());
            stream
                .get_mut()
                .write_all(format!("HTTP/1.1 {status} -\r\n{headers}\r\n\r\n{text}").as_bytes())
                .expect("written");
            if !is_routine {
                return serde_json::from_slice(&body).unwrap_or_default();
            }
        }
    }

    fn create_account(&self, id: &str) -> Value {
        self.answer("/account", 201, &format!("Location: {id}"), &json!({ "status": "valid" }))
    }

    fn refuse(&self, path: &str, status: u16, name: &str) -> Value {
        self.answer(path, status, "Retry-After: 7200", &problem(name))
    }

    fn await_log(&self, texts: [&str; 2]) {
        wait_for(&format!("{texts:?} in the log"), || {
            let log = fs::read_to_string(self.folder.path().join("log")).expect("read");
            log.lines().any(|line| texts.iter().all(|text| line.contains(text))).then_some(())
        });
    }
}

#[test]
fn a_forgotten_account_is_replaced_and_a_rate_limit_is_obeyed() {
    let acme = AcmeScript::start();
    publish(&acme.node, "shop");
    acme.create_account("first");
    acme.refuse("/order", 400, "accountDoesNotExist");
    acme.create_account("second");
    acme.refuse("/order", 429, "rateLimited");
    acme.await_log(["retrying in 120 min", "the detail of rateLimited"]);
    publish(&acme.node, "blog");
    assert_eq!(decoded(&acme.refuse("/order", 429, "rateLimited")["protected"])["kid"], "second");
}

#[test]
fn a_rate_limit_outlives_the_leader_that_has_met_it() {
    let mut acme = AcmeScript::start();
    publish(&acme.node, "shop");
    acme.create_account("first");
    acme.refuse("/order", 429, "rateLimited");
    acme.await_log(["retrying in 120 min", "the detail of rateLimited"]);
    acme.node.kill();
    let _next = start_node(acme.folder.path(), &acme.url, &[]);
    acme.await_log(["retrying in 11", "waiting for the ACME server's rate limit to expire"]);
    assert!(acme.listener.accept().is_err(), "no request has come");
}

#[test]
fn a_server_that_binds_accounts_gets_the_key_from_a_secret() {
    let acme = AcmeScript::start();
    publish(&acme.node, "shop");
    acme.refuse("/account", 403, "externalAccountRequired");
    acme.await_log([
        "failed to obtain a certificate for shop.example",
        "in the secret ingress/acme/external-account",
    ]);
    set_secret(&acme.node, "ingress/acme/external-account", "customer:c2VjcmV0\n");
    publish(&acme.node, "blog");
    let account = decoded(&acme.create_account("first")["payload"]);
    assert_eq!(decoded(&account["externalAccountBinding"]["protected"])["kid"], "customer");
}

#[test]
fn a_young_certificate_is_renewed_when_its_server_asks_for_that() {
    let acme = AcmeScript::start();
    let mut parameters = rcgen::CertificateParams::new(["shop.example".to_owned()]).expect("a name");
    (parameters.not_after, parameters.use_authority_key_identifier_extension) =
        (rcgen::date_time_ymd(2250, 1, 1), true);
    let key = rcgen::KeyPair::generate().expect("a key");
    let pem = parameters.self_signed(&key).expect("signed").pem() + &key.serialize_pem();
    set_secret(
        &acme.node,
        "ingress/acme/certificates/shop.example",
        &format!("Issued by {}/dir\n{pem}", acme.url),
    );
    acme.create_account("first");
    let window = json!({ "start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z" });
    acme.answer("/renewal/", 200, "Retry-After: 7200", &json!({ "suggestedWindow": window }));
    publish(&acme.node, "shop");
    assert!(decoded(&acme.refuse("/order", 409, "alreadyReplaced")["payload"])["replaces"].is_string());
    assert!(decoded(&acme.refuse("/order", 429, "rateLimited")["payload"])["replaces"].is_null());
}

#[test]
fn requests_to_the_server_use_the_proxy_of_the_node() {
    let folder = tempfile::tempdir().expect("a directory");
    let own = rcgen::generate_simple_self_signed(["acme.invalid".to_owned()]).expect("signed");
    fs::write(folder.path().join("authority.pem"), own.cert.pem()).expect("written");
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port");
    proxy.set_nonblocking(true).expect("set");
    let mut command = node_command(folder.path(), "https://acme.invalid", &["--bootstrap"]);
    command.env("HTTPS_PROXY", format!("http://{}", proxy.local_addr().expect("bound"))).env("NO_PROXY", "");
    let node = Node::of(&folder.path().join("node"), &mut command);
    publish(&node, "shop");
    let (socket, _) = wait_for("a request to the proxy", || proxy.accept().ok());
    socket.set_nonblocking(false).and_then(|()| socket.set_read_timeout(Some(DEADLINE))).expect("set");
    let mut line = String::new();
    BufReader::new(socket).read_line(&mut line).expect("read");
    assert!(line.starts_with("CONNECT acme.invalid:443 "), "{line}");
}
