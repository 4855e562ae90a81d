//! Tests the ingress and its certificates.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::json;

use crate::compose_folder::ComposeFolder;
use crate::harness::needs::Need;
use crate::nodes::{Node, cli, command, command_at, token, wait_leader, wait_voters};
use crate::ports::{free_address, free_port};
use crate::support::{DEADLINE, Dev, end, output_of, own_run_id, raw, remember, request, wait_for};

const HOST: &str = "shop.example";
const ACME_SECRET: &str = "ingress/acme/certificates/shop.example";

fn get_text(host: &str, path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")
}

pub(crate) fn http(address: SocketAddr, host: &str, path: &str) -> (u16, String) {
    let (status, body) = raw(&address.to_string(), get_text(host, path).as_bytes());
    remember(&format!("{address} {host}{path}"), &body);
    (status, String::from_utf8_lossy(&body).into_owned())
}

/// The successful response to a request from a client that trusts only `authority`.
pub(crate) fn https(address: SocketAddr, host: &str, path: &str, authority: &str) -> Option<String> {
    let mut authorities = rustls::RootCertStore::empty();
    authorities
        .add(CertificateDer::from_pem_slice(authority.as_bytes()).expect("PEM"))
        .expect("an authority");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.expect("versions").with_root_certificates(authorities).with_no_client_auth();
    let client = rustls::ClientConnection::new(Arc::new(config), host.to_owned().try_into().expect("a name"));
    let socket = TcpStream::connect(address).ok()?;
    socket.set_read_timeout(Some(DEADLINE)).expect("a timeout");
    let (mut stream, mut response) =
        (rustls::StreamOwned::new(client.expect("a client"), socket), String::new());
    let outcome =
        stream.write_all(get_text(host, path).as_bytes()).and_then(|()| stream.read_to_string(&mut response));
    remember(&format!("{address} {host}{path}"), format!("{outcome:?} {response}").as_bytes());
    response.starts_with("HTTP/1.1 200").then_some(response)
}

/// A self-signed certificate and its key. Most of its lifetime has passed.
fn old_certificate(host: &str) -> (String, String) {
    let mut parameters = rcgen::CertificateParams::new([host.to_owned()]).expect("a name");
    (parameters.not_before, parameters.not_after) =
        (rcgen::date_time_ymd(1970, 1, 2), rcgen::date_time_ymd(2050, 1, 1));
    let key = rcgen::KeyPair::generate().expect("a key");
    (parameters.self_signed(&key).expect("signed").pem(), key.serialize_pem())
}

/// An ACME server on loopback, whose own DNS server leads all names to one address.
struct Pebble {
    processes: [Child; 2],
    directory: String,
    /// The authority of the certificates that it issues.
    root: String,
}

impl Pebble {
    /// `None` if the test is skipped. The server checks challenges at `checked`. Its own certificate is `pebble.pem`.
    fn start(folder: &Path, checked: SocketAddr) -> Option<Self> {
        if !Need::Pebble.check_programs(&["pebble", "pebble-challtestsrv"]) {
            return None;
        }
        let [api, management, dns, dns_management] = [10, 11, 12, 13].map(free_address);
        let own =
            rcgen::generate_simple_self_signed([api.ip().to_string(), "pebble".to_owned()]).expect("signed");
        let config = json!({ "pebble": {
            "listenAddress": api, "managementListenAddress": management, "httpPort": checked.port(),
            "tlsPort": checked.port(), "certificate": "pebble.pem", "privateKey": "pebble.key",
        }});
        let files =
            [("pem", own.cert.pem()), ("key", own.signing_key.serialize_pem()), ("json", config.to_string())];
        for (extension, text) in files {
            std::fs::write(folder.join("pebble").with_extension(extension), text).expect("written");
        }
        let mut names = Command::new("pebble-challtestsrv");
        names.args([
            "-http01=",
            "-https01=",
            "-tlsalpn01=",
            "-defaultIPv6=",
            "-defaultIPv4",
            &checked.ip().to_string(),
        ]);
        names.args(["-dns01", &dns.to_string(), "-management", &dns_management.to_string()]);
        let mut server = Command::new("pebble");
        server
            .args(["-config", "pebble.json", "-dnsserver", &dns.to_string()])
            .current_dir(folder)
            .env_clear();
        server.envs([
            ("PEBBLE_VA_NOSLEEP", "1"),
            ("PEBBLE_WFE_NONCEREJECT", "0"),
            ("PEBBLE_AUTHZREUSE", "0"),
        ]);
        server.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        let processes = [names, server].map(|mut one| one.stdout(Stdio::null()).spawn().expect("it starts"));
        let mut pebble = Self { processes, directory: format!("https://{api}/dir"), root: String::new() };
        let response = wait_for("pebble", || {
            [api, dns].into_iter().try_for_each(|address| TcpStream::connect(address).ok().map(drop))?;
            https(management, "pebble", "/roots/0", &own.cert.pem())
        });
        response.split_once("\r\n\r\n").expect("a body").1.clone_into(&mut pebble.root);
        Some(pebble)
    }
}

impl Drop for Pebble {
    fn drop(&mut self) {
        self.processes.iter_mut().for_each(end);
    }
}

pub(crate) fn set_secret(node: &Node, name: &str, value: &str) {
    let (path, body) = (format!("/secrets/v1/secret/default/{name}"), json!({ "value": value }).to_string());
    let set = |method| {
        request(&node.master(), method, &path, &[("Content-Type", "application/json")], body.as_bytes()).0
    };
    assert!(set("PUT") == 201 || set("PATCH") == 204, "{name}");
}

#[test]
fn an_unusable_certificate_does_not_replace_the_stored_one() {
    let dev = Dev::start(&[]);
    let path = "/secrets/v1/secret/default/ingress/certificates/shop";
    let (certificate, key) = old_certificate(HOST);
    let usable = json!({ "value": format!("{certificate}{key}") });
    assert_eq!(dev.send("PUT", path, &json!({ "value": key })).0, 400);
    assert_eq!(dev.send("PUT", path, &usable).0, 201);
    let with_other_key = format!("{}{key}", old_certificate(HOST).0);
    for (value, cause) in [(certificate, "no readable private key"), (with_other_key, "does not match")] {
        let (status, answer) = dev.send("PATCH", path, &json!({ "value": value }));
        assert!(status == 400 && answer.to_string().contains(cause), "{status} {answer}");
    }
    assert_eq!(dev.get(path).1["value"], usable["value"]);
}

#[test]
fn deploy_warns_of_the_routes_that_an_app_file_does_not_get() {
    let folder = tempfile::tempdir().expect("a directory");
    let dev = Dev::start_with(&[], &[("MESITA_INGRESS_HTTP_ADDR", "off")]);
    let deploy = |id: &str, host: &str| {
        let labels = json!({ "HAPROXY_0_VHOST": host, "HAPROXY_0_BACKEND_PORT": "8000" });
        let app = json!({ "id": id, "cmd": "true", "instances": 0, "labels": labels });
        let path = folder.path().join("app.json");
        std::fs::write(&path, app.to_string()).expect("written");
        let output = dev.cli(&["deploy", path.to_str().expect("a path")]);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    for _ in 0..2 {
        let said = deploy("/shop", HOST);
        assert!(!said.contains("both request the route"), "{said}");
    }
    let said = deploy("/copy", HOST);
    assert!(said.contains("/shop and /copy both request the route shop.example"), "{said}");
    let said = deploy("/typo", "https://shop.example");
    assert!(said.contains("/typo: the app has an invalid label HAPROXY_0_VHOST"), "{said}");
}

#[test]
fn every_node_serves_https_with_certificates_from_acme_and_from_secrets() {
    let folder = tempfile::tempdir().expect("a directory");
    let (plain, secure) = ([1, 2].map(free_address), [3, 4].map(free_address));
    // The server checks the node that has no master.
    let Some(pebble) = Pebble::start(folder.path(), plain[1]) else { return };
    let start = |number: usize, arguments: &[&str]| {
        let data = folder.path().join(format!("node-{number}"));
        let mut command = command_at(&data, arguments, "127.0.0.1", "31000-31009");
        command.env("MESITA_INGRESS_HTTP_ADDR", plain[number].to_string());
        command.env("MESITA_INGRESS_HTTPS_ADDR", secure[number].to_string());
        command.env("MESITA_INGRESS_ACME_AUTHORITY", folder.path().join("pebble.pem"));
        Node::of(&data, command.env("MESITA_INGRESS_ACME_DIRECTORY", &pebble.directory))
    };
    let first = start(0, &["--bootstrap"]);
    let _second = start(
        1,
        &["--roles", "agent", "--join", &first.peer(), "--token-file", &token(&first.data, "agent")],
    );
    assert!(
        plain.iter().chain(&secure).all(|address| TcpStream::connect(address).is_err()),
        "there is no route"
    );

    let (own, key) = old_certificate("own.example");
    set_secret(&first, "ingress/certificates/own", &format!("{own}{key}"));
    // Other tests use the ports that the agents offer, so the task takes a free one.
    let port = free_port();
    let app = json!({
        "id": "/web", "cpus": 0.1, "mem": 32, "portDefinitions": [],
        "cmd": format!("exec {} demo-web --host 127.0.0.1 --port {port}", env!("CARGO_BIN_EXE_mesita")),
        "labels": { "HAPROXY_0_VHOST": format!("{HOST},own.example"), "HAPROXY_0_BACKEND_PORT": port.to_string() },
    });
    let json = [("Content-Type", "application/json")];
    assert_eq!(request(&first.master(), "POST", "/v2/apps", &json, app.to_string().as_bytes()).0, 201);
    for (plain, secure) in plain.into_iter().zip(secure) {
        for (host, authority) in [("own.example", &own), (HOST, &pebble.root)] {
            assert!(
                wait_for("a page over HTTPS", || https(secure, host, "/", authority))
                    .contains("<h1>/web</h1>")
            );
        }
        assert_eq!((http(plain, HOST, "/").0, http(plain, "other.example", "/").0), (308, 404));
    }
    let (_, stored) = cli(&first, &["secret", "show", ACME_SECRET, "--reveal"]);
    let key_line = stored.lines().skip_while(|line| !line.contains("BEGIN PRIVATE")).nth(1).expect("a key");
    let found =
        output_of(Command::new("grep").args(["-rlF", "-D", "skip", "--", key_line]).arg(folder.path()));
    assert_eq!(String::from_utf8_lossy(&found.stdout), "", "no file has the key in clear text");
    let metrics = String::from_utf8(request(&first.master(), "GET", "/metrics", &[], b"").1).expect("a text");
    assert!(
        metrics.contains(&format!("mesita_ingress_certificate_expiry_seconds{{secret=\"{ACME_SECRET}\"}}"))
    );

    // The pause between two orders for a host is a minute, so another host shows the renewal.
    let (due, key) = old_certificate("due.example");
    set_secret(
        &first,
        "ingress/acme/certificates/due.example",
        &format!("Issued by {}\n{due}{key}", pebble.directory),
    );
    let app = json!({ "id": "/due", "cmd": "true", "instances": 0, "labels": { "HAPROXY_0_VHOST": "due.example" } });
    assert_eq!(request(&first.master(), "POST", "/v2/apps", &json, app.to_string().as_bytes()).0, 201);
    wait_for("the renewal", || {
        let (is_there, stored) =
            cli(&first, &["secret", "show", "ingress/acme/certificates/due.example", "--reveal"]);
        (is_there && !stored.contains(due.trim())).then_some(())
    });
}

#[test]
fn the_next_leader_gets_the_certificate_that_a_killed_one_had_ordered() {
    let folder = tempfile::tempdir().expect("a directory");
    let plain = [1, 2, 3].map(free_address);
    // The checks of the server pass through the test.
    let checks = TcpListener::bind(free_address(4)).expect("a port");
    checks.set_nonblocking(true).expect("set");
    let Some(pebble) = Pebble::start(folder.path(), checks.local_addr().expect("bound")) else { return };
    let start = |number: usize, arguments: &[&str]| {
        let data = folder.path().join(format!("node-{number}"));
        let mut command = command_at(&data, arguments, "127.0.0.1", "31000-31009");
        command.env("MESITA_INGRESS_HTTP_ADDR", plain[number].to_string());
        command.env("MESITA_INGRESS_HTTPS_ADDR", "127.0.0.1:0");
        command.env("MESITA_INGRESS_ACME_AUTHORITY", folder.path().join("pebble.pem"));
        Node::of(&data, command.env("MESITA_INGRESS_ACME_DIRECTORY", &pebble.directory))
    };
    let first = start(0, &["--bootstrap"]);
    let join = ["--join", &first.peer(), "--token-file", &token(&first.data, "master")];
    let mut nodes = [first, start(1, &join), start(2, &join)];
    wait_voters(&nodes[0], 3);
    let app = json!({ "id": "/web", "cmd": "true", "instances": 0, "labels": { "HAPROXY_0_VHOST": HOST } });
    let json = [("Content-Type", "application/json")];
    assert_eq!(request(&nodes[0].master(), "POST", "/v2/apps", &json, app.to_string().as_bytes()).0, 201);
    let unanswered = wait_for("the first check", || checks.accept().ok());
    let leader = wait_leader(&nodes, &[0, 1, 2]);
    nodes[leader].kill();
    drop(unanswered);
    let other = (leader + 1) % 3;
    wait_for("the certificate", || {
        while let Ok((server, _)) = checks.accept() {
            server.set_nonblocking(false).expect("set");
            let ends = Arc::new([server, TcpStream::connect(plain[other]).expect("the ingress")]);
            for (ends, from) in [(Arc::clone(&ends), 0), (ends, 1)] {
                std::thread::spawn(move || std::io::copy(&mut &ends[from], &mut &ends[1 - from]));
            }
        }
        cli(&nodes[other], &["secret", "show", ACME_SECRET, "--reveal"])
            .1
            .contains("BEGIN CERTIFICATE")
            .then_some(())
    });
}

#[test]
fn a_compose_service_answers_at_its_host_and_at_its_local_name() {
    let Some(shop) = ComposeFolder::new() else { return };
    let script = "mkdir -p /www/api; echo $HOSTNAME > /www/api/name; exec httpd -f -p 8000 -h /www";
    let ingress = json!({ "host": HOST, "path": "/api", "port": 8000 });
    let web = shop.service(script, json!({ "hostname": "web-1", "x-mesita": { "ingress": ingress } }));
    shop.save(&json!({ "services": { "web": web } }));
    let address = free_address(5);
    let up = output_of(
        shop.command(&["compose", "up", "-d"]).env("MESITA_INGRESS_HTTP_ADDR", address.to_string()),
    );
    assert!(up.status.success(), "{up:?}");
    for host in [HOST.to_owned(), format!("web.{}.localhost", shop.name)] {
        wait_for("the service", || {
            (http(address, &host, "/api/name") == (200, "web-1\n".to_owned())).then_some(())
        });
    }
    assert!(http(address, HOST, "/").1.contains("no service has a route"));
}

/// The answers that a client gets while `change` runs, without repetitions.
fn answers_during(address: SocketAddr, change: impl FnOnce() + Send) -> Vec<(u16, String)> {
    let mut answers = std::thread::scope(|scope| {
        let changing = scope.spawn(change);
        let mut answers = Vec::new();
        wait_for("the change", || {
            let is_over = changing.is_finished();
            answers.push(http(address, HOST, "/"));
            is_over.then_some(())
        });
        answers
    });
    answers.dedup();
    answers
}

#[test]
fn a_renamed_service_and_a_renamed_project_get_their_host_without_a_gap() {
    let Some(shop) = ComposeFolder::new() else { return };
    let (data, address) = (shop.path().join("node"), free_address(7));
    let mut start = command(&data, &["--bootstrap"]);
    start.env("MESITA_RUN_ID", own_run_id()).env("MESITA_INGRESS_HTTP_ADDR", address.to_string());
    let node = Node::of(&data, &mut start);
    let master = node.master();
    let save = |name: &str| {
        let script = format!("mkdir -p /www; echo {name} > /www/index.html; exec httpd -f -p 80 -h /www");
        let check = json!({ "test": "busybox nc -w 1 127.0.0.1 80 -e true", "interval": "1s" });
        let service = shop.service(&script, json!({ "healthcheck": check, "x-mesita": { "ingress": HOST } }));
        shop.save(&json!({ "services": { name: service } }));
    };
    let typed = |line: &str| {
        let output = shop.run(&[Vec::from_iter(line.split(' ')), vec!["--addr", &master]].concat());
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let works = |line: &str| {
        let (is_success, said) = typed(line);
        assert!(is_success, "{line}: {said}");
    };
    let page = |name: &str| (200, format!("{name}\n"));
    save("web");
    works("deploy");
    wait_for("the service", || TcpStream::connect(address).ok());
    wait_for("its page", || (http(address, HOST, "/") == page("web")).then_some(()));

    save("site");
    let (is_success, said) = typed("deploy");
    assert!(!is_success && said.contains("it is already used by service web"), "{said}");
    assert_eq!(answers_during(address, || works("deploy --remove-orphans")), [page("web"), page("site")]);
    assert!(shop.containers("web").is_empty());

    save("front");
    let deploy = format!("deploy -p {}-new", shop.name);
    let remedy = format!("--take-routes-from {}", shop.name);
    let (is_success, said) = typed(&deploy);
    assert!(!is_success && said.contains(&remedy), "{said}");
    let dry_run = format!("{deploy} {remedy} --dry-run --addr {master}");
    let plan = shop.says(&Vec::from_iter(dry_run.split(' ')));
    assert!(plan.contains("1 created") && !plan.contains("would reject"), "{plan}");
    let rename = || {
        works(&format!("{deploy} {remedy}"));
        works(&deploy);
        works("down --remove-orphans");
    };
    assert_eq!(answers_during(address, rename), [page("site"), page("front")]);
    works(&format!("down -p {}-new", shop.name));
}
