//! Benchmarks HTTPS requests through the ingress against Caddy, Traefik and nginx.
//!
//! All proxies use the same certificate and the same backend, keep their backend connections alive, and have access
//! logging disabled. They run in alternating rounds, and each result is the median of the rounds. Everything runs on
//! loopback, so the client and the backend share CPUs with the proxy. Proxies that are not on the `PATH` are skipped.
//!
//! mesita and Traefik also have routes with basic auth and with compression. `MESITA_BENCH_BASELINE` names a binary without
//! route rules, to measure what they cost a route that has none.
//!
//! Run it with `scripts/bench.sh`. `MESITA_BENCH_SECONDS` sets the length of a round. This is not a test.

#![expect(clippy::unwrap_used, reason = "a benchmark that cannot go on must end")]

use std::convert::Infallible;
use std::io::{BufRead as _, BufReader};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Either, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use nix::sys::signal::Signal;
use rustls::pki_types::CertificateDer;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;

#[expect(dead_code, reason = "shared by all benchmarks, and none needs all of it")]
mod support;

use support::process::{free_ports, on_path, signal};
use support::{header, now, quantile, row, runtime, until};

const HOST: &str = "shop.example";
/// Requests in progress at every moment.
const CLIENTS: usize = 64;
/// With HTTP/2, this many of them share a connection.
const STREAMS: usize = 8;
/// Clients of an endless download that take one piece of it in each such interval.
const SLOW_CLIENTS: usize = 64;
const SLOW_INTERVAL: Duration = Duration::from_millis(500);
const BODY_BYTES: usize = 1024;
const ROUNDS: usize = 3;
const DEFAULT_SECONDS: f64 = 3.0;

/// The protocol of the clients, the path that chooses the protocol of the server, and the number of slow clients.
type Load = (&'static str, &'static str, usize);
const LOADS: [Load; 5] = [
    ("HTTP/1.1", "/http1", 0),
    ("HTTP/2", "/http1", 0),
    ("HTTP/1.1", "/http1", SLOW_CLIENTS),
    ("HTTP/2", "/h2c", 0),
    ("HTTP/2", "/h2c", SLOW_CLIENTS),
];

/// The user `ana`, with the cheapest bcrypt hash, which favors a proxy that computes it for each request.
const USERS: &str = "ana:$2y$04$G.ihymBG7.2EA4OFQfDclubD.tCZOgJFMDgC7E0CZ8PFXiCeUZZIq";
/// The paths of the routes with rules, and the header that their clients send. The first login is `ana:secret`.
const HEADERS: [(&str, (&str, &str)); 4] = [
    ("/auth", ("authorization", "Basic YW5hOnNlY3JldA==")),
    (WRONG_PASSWORD, ("authorization", "Basic YW5hOndyb25n")),
    ("/page/gzip", ("accept-encoding", "gzip")),
    ("/page/zstd", ("accept-encoding", "zstd")),
];
const WRONG_PASSWORD: &str = "/auth/wrong";
/// The response that is compressed: English text, which is similar to a web page.
const PAGE: &str = include_str!("../LICENSE");

/// A running proxy.
struct Proxy {
    name: &'static str,
    port: u16,
    process: Child,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // After SIGKILL, the workers of nginx and the task of mesita would stay.
        if self.process.try_wait().unwrap().is_none() {
            signal(&self.process, Signal::SIGTERM);
        }
        self.process.wait().unwrap();
    }
}

/// Sends requests on one connection.
enum Sender {
    Http1(http1::SendRequest<String>),
    Http2(http2::SendRequest<String>),
}

impl Sender {
    async fn connect(port: u16, certificate: &CertificateDer<'static>, is_http2: bool) -> Option<Self> {
        let mut authorities = rustls::RootCertStore::empty();
        authorities.add(certificate.clone()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config =
            rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let mut config = config.unwrap().with_root_certificates(authorities).with_no_client_auth();
        config.alpn_protocols = vec![if is_http2 { "h2" } else { "http/1.1" }.into()];
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.ok()?;
        stream.set_nodelay(true).unwrap();
        let stream = TlsConnector::from(Arc::new(config)).connect(HOST.try_into().unwrap(), stream).await;
        let stream = TokioIo::new(stream.ok()?);
        if is_http2 {
            let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.ok()?;
            tokio::spawn(connection);
            return Some(Self::Http2(sender));
        }
        let (sender, connection) = http1::handshake(stream).await.ok()?;
        tokio::spawn(connection);
        Some(Self::Http1(sender))
    }

    async fn send(&mut self, path: &str) -> Response<Incoming> {
        let mut request = Request::builder();
        if let Some((_, (name, value))) = HEADERS.iter().find(|(own, _)| *own == path) {
            request = request.header(*name, *value);
        }
        let response = match self {
            Self::Http1(sender) => {
                let request = request.uri(path).header("host", HOST).body(String::new()).unwrap();
                sender.ready().await.unwrap();
                sender.send_request(request).await
            }
            Self::Http2(sender) => {
                let request = request.uri(format!("https://{HOST}{path}")).body(String::new()).unwrap();
                sender.send_request(request).await
            }
        };
        response.unwrap()
    }

    /// Whether a request gets the whole answer of the server.
    async fn get(&mut self, path: &str) -> bool {
        let response = self.send(path).await;
        let is_ok = response.status() == 200;
        let length = response.collect().await.unwrap().to_bytes().len();
        is_ok && if path.starts_with("/page") { length < PAGE.len() / 2 } else { length == BODY_BYTES }
    }
}

/// Requests a second, and the 99th percentile of their times in milliseconds.
async fn measure(
    proxy: &Proxy,
    certificate: &CertificateDer<'static>,
    (protocol, path, slow_clients): Load,
    length: Duration,
) -> [f64; 2] {
    let (is_http2, mut slow) = (protocol == "HTTP/2", JoinSet::new());
    for _ in 0..slow_clients {
        let mut sender = Sender::connect(proxy.port, certificate, is_http2).await.unwrap();
        let mut response = sender.send(&format!("{path}/endless")).await;
        slow.spawn(async move {
            while let Some(Ok(_)) = response.frame().await {
                tokio::time::sleep(SLOW_INTERVAL).await;
            }
            drop(sender);
        });
    }
    let mut senders = Vec::new();
    while senders.len() < CLIENTS {
        match Sender::connect(proxy.port, certificate, is_http2).await.unwrap() {
            Sender::Http2(shared) => senders.extend((0..STREAMS).map(|_| Sender::Http2(shared.clone()))),
            sender @ Sender::Http1(_) => senders.push(sender),
        }
    }
    // Meanwhile, the proxy opens its connections to the server, and the downloads fill their buffers.
    let (name, start) = (proxy.name, now() + length / 3);
    let client = |mut sender: Sender| async move {
        let mut times = Vec::new();
        while now() < start + length {
            let sent = now();
            assert!(sender.get(path).await, "a request through {name} has failed");
            times.extend((sent >= start).then(|| sent.elapsed()));
        }
        times
    };
    let clients: Vec<_> = senders.into_iter().map(|sender| tokio::spawn(client(sender))).collect();
    let mut times = Vec::new();
    for client in clients {
        times.extend(client.await.unwrap());
    }
    assert!(slow.try_join_next().is_none(), "{name} has ended a slow download");
    [f64::from(u32::try_from(times.len()).unwrap()) / length.as_secs_f64(), quantile(&mut times, 0.99)]
}

/// Starts the server behind the proxies. Returns its port.
async fn serve(is_http2: bool) -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let answer = |request: Request<Incoming>| async move {
        let piece = || Ok::<_, Infallible>(Frame::data(Bytes::from_static(&[b'x'; 16 * BODY_BYTES])));
        let (path, response) = (request.uri().path(), Response::builder());
        if path.ends_with("/endless") {
            response.body(Either::Left(StreamBody::new(futures_util::stream::repeat_with(piece))))
        } else if path.starts_with("/page") {
            response.header("content-type", "text/html").body(Either::Right(PAGE.to_owned()))
        } else {
            response.body(Either::Right("x".repeat(BODY_BYTES)))
        }
    };
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            stream.set_nodelay(true).unwrap();
            let (stream, service) = (TokioIo::new(stream), hyper::service::service_fn(answer));
            match is_http2 {
                true => tokio::spawn(
                    hyper::server::conn::http2::Builder::new(TokioExecutor::new())
                        .serve_connection(stream, service),
                ),
                false => {
                    tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(stream, service))
                }
            };
        }
    });
    port
}

/// A command that has its files in `folder`, and none of this user's settings.
fn command(program: &str, folder: &Path) -> Command {
    let mut command = Command::new(program);
    command
        .current_dir(folder)
        .env_clear()
        .env("HOME", folder)
        .env("PATH", std::env::var_os("PATH").unwrap());
    command.stdin(Stdio::null()).stdout(Stdio::null());
    command
}

/// Starts `mesita dev` with an app whose port is that of the server.
fn mesita(name: &'static str, binary: &str, folder: &Path, port: u16, [server, h2c]: [u16; 2]) -> Proxy {
    let program = || {
        let mut command = command(binary, folder);
        command.env("MESITA_CONFIG_DIR", folder).env("MESITA_LOG", "error");
        command
    };
    let mut dev = program();
    dev.args(["dev", "--json"])
        .stdout(Stdio::piped())
        .env("MESITA_INGRESS_HTTPS_ADDR", format!("127.0.0.1:{port}"));
    dev.envs(
        ["MASTER", "AGENT", "MARATHON", "DNS", "INGRESS_HTTP"]
            .map(|name| (format!("MESITA_{name}_ADDR"), "127.0.0.1:0")),
    );
    let mut proxy = Proxy { name, port, process: dev.spawn().unwrap() };
    let mut lines = BufReader::new(proxy.process.stdout.take().unwrap()).lines();
    let ready: Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
    std::thread::spawn(move || lines.count());
    let mut labels = json!({
        "HAPROXY_0_VHOST": HOST, "HAPROXY_0_BACKEND_PORT": server.to_string(),
        "HAPROXY_1_VHOST": HOST, "HAPROXY_1_BACKEND_PORT": h2c.to_string(),
        "HAPROXY_1_PATH": "/h2c", "HAPROXY_1_BACKEND_PROTOCOL": "h2c",
    });
    let rules = [
        ("/auth", json!({ "basic_auth": { "users": USERS } })),
        ("/page", json!({ "compress": ["zstd", "gzip"] })),
    ];
    for ((path, rules), index) in rules.into_iter().zip(2..) {
        let values = [
            ("VHOST", HOST.to_owned()),
            ("BACKEND_PORT", server.to_string()),
            ("PATH", path.to_owned()),
            ("RULES", rules.to_string()),
        ];
        for (label, value) in values {
            labels[format!("HAPROXY_{index}_{label}")] = json!(value);
        }
    }
    let app = json!({ "id": "/web", "cmd": "exec sleep 100000", "cpus": 0.1, "mem": 16, "labels": labels });
    std::fs::write(folder.join("web.json"), app.to_string()).unwrap();
    for arguments in [&["secret", "set", "ingress/certificates/shop"][..], &["deploy", "web.json"]] {
        let mut client = program();
        client.args(arguments).env("MESITA_ADDR", ready["masters"][0].as_str().unwrap());
        let output = client.stdin(std::fs::File::open(folder.join("shop.pem")).unwrap()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    proxy
}

/// The other proxies on PATH. None of them orders certificates, has a port for administration, or calls home.
fn others(folder: &Path, ports: &[u16], servers: [u16; 2]) -> Vec<Proxy> {
    let (pem, [server, h2c]) = (folder.join("shop.pem"), servers.map(|port| format!("127.0.0.1:{port}")));
    let address = |index: usize| format!("127.0.0.1:{}", ports[index]);
    let handler = json!({
        "handler": "reverse_proxy", "upstreams": [{ "dial": server }],
        "transport": { "protocol": "http", "keep_alive": { "max_idle_conns_per_host": CLIENTS * 2 } },
    });
    let transport = json!({ "protocol": "http", "versions": ["h2c"] });
    let of_h2c =
        json!({ "handler": "reverse_proxy", "upstreams": [{ "dial": h2c }], "transport": transport });
    let caddy = json!({
        "admin": { "disabled": true, "config": { "persist": false } },
        "logging": { "logs": { "default": { "level": "ERROR" } } },
        "apps": {
            "tls": { "disable_ocsp_stapling": true, "certificates": { "load_files": [{ "certificate": pem, "key": pem }] } },
            "http": { "servers": { "shop": {
                "listen": [address(0)], "protocols": ["h1", "h2"], "automatic_https": { "disable": true },
                "tls_connection_policies": [{}], "routes": [
                    { "match": [{ "host": [HOST], "path": ["/h2c*"] }], "handle": [of_h2c] },
                    { "match": [{ "host": [HOST] }], "handle": [handler] },
                ],
            }}},
        },
    });
    let traefik = json!({
        "global": { "checkNewVersion": false, "sendAnonymousUsage": false },
        "entryPoints": { "shop": { "address": address(1) } },
        "providers": { "file": { "filename": "routes.yaml" } },
    });
    let files = [
        ("caddy.conf", caddy.to_string()),
        ("traefik.yaml", traefik.to_string()),
        ("routes.yaml", traefik_routes(&pem, &server, &h2c).to_string()),
        ("nginx.conf", nginx_config(folder, &address(2), &server, &h2c)),
    ];
    files.iter().for_each(|(name, text)| std::fs::write(folder.join(name), text).unwrap());
    let nginx = format!("{}/nginx.conf", folder.display());
    let commands = [
        ("caddy", &["run", "--config", "caddy.conf"][..]),
        ("traefik", &["--configFile=traefik.yaml"]),
        ("nginx", &["-e", "stderr", "-c", &nginx]),
    ];
    let start = |((name, arguments), port): ((&'static str, &[&str]), &u16)| {
        let log = || std::fs::File::create(log_of(folder, name)).unwrap();
        let spawn = || command(name, folder).args(arguments).stderr(log()).spawn().unwrap();
        on_path(name).then(|| Proxy { name, port: *port, process: spawn() })
    };
    commands.into_iter().zip(ports).filter_map(start).collect()
}

fn traefik_routes(pem: &Path, server: &str, h2c: &str) -> Value {
    let router = |path: &str, service: &str, middlewares: &[&str]| {
        let rule = format!("Host(`{HOST}`) && PathPrefix(`{path}`)");
        json!({ "rule": rule, "service": service, "middlewares": middlewares, "tls": {} })
    };
    json!({
        "tls": { "certificates": [{ "certFile": pem, "keyFile": pem }] },
        "http": {
            "routers": {
                "shop": { "rule": format!("Host(`{HOST}`)"), "service": "shop", "tls": {} },
                "h2c": router("/h2c", "h2c", &[]),
                "auth": router("/auth", "shop", &["auth"]),
                "page": router("/page", "shop", &["compress"]),
            },
            "middlewares": {
                "auth": { "basicAuth": { "users": [USERS] } },
                "compress": { "compress": { "encodings": ["zstd", "gzip"] } },
            },
            "services": {
                "shop": { "loadBalancer": { "servers": [{ "url": format!("http://{server}") }] } },
                "h2c": { "loadBalancer": { "servers": [{ "url": format!("h2c://{h2c}") }] } },
            },
        },
    })
}

/// The file with the stderr of a proxy. mesita writes to that of the benchmark.
fn log_of(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{name}.log"))
}

/// Waits until a request gets through. Ends the benchmark at once if the proxy has exited.
async fn wait_until_ready(proxy: &mut Proxy, folder: &Path, certificate: &CertificateDer<'static>) {
    until(proxy.name, async || {
        if let Some(status) = proxy.process.try_wait().unwrap() {
            let log = std::fs::read_to_string(log_of(folder, proxy.name)).unwrap_or_default();
            panic!("{} has ended with {status}\n{log}", proxy.name);
        }
        Sender::connect(proxy.port, certificate, false).await?.get("/h2c").await.then_some(())
    })
    .await;
}

fn nginx_config(folder: &Path, address: &str, server: &str, h2c: &str) -> String {
    let here = folder.display();
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {here}/{kind};"));
    // Started by root, nginx would look for a group that some systems lack.
    let user = if nix::unistd::geteuid().is_root() { "user root root;" } else { "" };
    format!(
        "{user} daemon off; worker_processes auto; pid {here}/nginx.pid; events {{}}
        http {{
            access_log off; proxy_max_temp_file_size 0; keepalive_requests 1000000000; {}
            upstream shop {{ server {server}; keepalive {CLIENTS}; keepalive_requests 1000000000; }}
            upstream h2c {{ server {h2c}; keepalive {CLIENTS}; keepalive_requests 1000000000; }}
            server {{
                listen {} ssl http2 reuseport; ssl_certificate {here}/shop.pem; ssl_certificate_key {here}/shop.pem;
                location /h2c {{ grpc_pass grpc://h2c; grpc_set_header X-Forwarded-For $remote_addr; }}
                location / {{
                    proxy_pass http://shop; proxy_http_version 1.1; proxy_set_header Connection \"\";
                    proxy_set_header Host $host; proxy_set_header X-Forwarded-For $remote_addr;
                }}
            }}
        }}",
        temporary.concat(),
        address
)
}

/// Prints the rows of one load. The figures of mesita come first.
fn print((protocol, path, slow): Load, proxies: &[Proxy], figures: &[[f64; 2]]) {
    let [rate, p99] = figures[0];
    let ours = [format!("{rate:.0}/s"), format!("{p99:.2} ms")];
    for name in ["caddy", "traefik", "nginx"] {
        let work =
            format!("HTTPS requests with {protocol} to {path}, {CLIENTS} at once beside {slow} slow ones");
        let targets = if name == "nginx" { ["≥ 1×", "none"] } else { ["≥ 1×", "≤ 1×"] };
        let Some([their_rate, their_p99]) =
            proxies.iter().position(|proxy| proxy.name == name).map(|at| figures[at])
        else {
            row(&work, "", &ours.join(", p99 "), "", targets[0]);
            support::skip(name, "it is not on PATH");
            continue;
        };
        row(
            &work,
            &format!("{name}: {their_rate:.0}/s"),
            &ours[0],
            &format!("{:.2}×", rate / their_rate),
            targets[0],
        );
        row(
            "their p99",
            &format!("{name}: {their_p99:.2} ms"),
            &ours[1],
            &format!("{:.2}×", p99 / their_p99),
            targets[1],
        );
    }
}

/// Starts clients that send wrong passwords until the result is dropped.
async fn flood(proxy: &Proxy, certificate: &CertificateDer<'static>) -> JoinSet<()> {
    let mut clients = JoinSet::new();
    for _ in 0..CLIENTS {
        let mut sender = Sender::connect(proxy.port, certificate, false).await.unwrap();
        clients.spawn(async move { while !sender.get(WRONG_PASSWORD).await {} });
    }
    clients
}

/// Prints one row with the median throughput of two measurements, which alternate. The second one is the floor.
async fn compare(work: &str, floor: &str, target: &str, rounds: usize, measure: impl AsyncFn(bool) -> f64) {
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..rounds {
        rates[0].push(measure(true).await);
        rates[1].push(measure(false).await);
    }
    let [ours, theirs] = rates.map(|mut rates| {
        rates.sort_by(f64::total_cmp);
        rates[rounds / 2]
    });
    row(
        work,
        &format!("{floor}: {theirs:.0}/s"),
        &format!("{ours:.0}/s"),
        &format!("{:.2}×", ours / theirs),
        target,
    );
}

async fn measure_rules(proxies: &[Proxy], certificate: &CertificateDer<'static>, length: Duration) {
    let rate = async |proxy: &Proxy, path| measure(proxy, certificate, ("HTTP/2", path, 0), length).await[0];
    let ours = &proxies[0];
    for (work, path, name, target, rounds) in [
        ("basic auth", "/auth", "traefik", "≥ 1×", ROUNDS),
        ("gzip of 11 KB", "/page/gzip", "traefik", "≥ 1×", ROUNDS),
        ("zstd of 11 KB", "/page/zstd", "traefik", "≥ 1×", ROUNDS),
        // A difference of 3 % needs more rounds.
        ("a route without rules", "/http1", "baseline", "≥ 0.97×", 5 * ROUNDS),
    ] {
        match proxies.iter().find(|proxy| proxy.name == name) {
            Some(other) => {
                compare(work, name, target, rounds, async |is_ours| {
                    rate(if is_ours { ours } else { other }, path).await
                })
                .await
            }
            None if name == "baseline" => {}
            None => support::skip(work, "traefik is not on PATH"),
        }
    }
    let with_flood = async |is_flooded| {
        let _flood = if is_flooded { Some(flood(ours, certificate).await) } else { None };
        rate(ours, "/http1").await
    };
    compare("another route, during a flood of wrong passwords", "no flood", "≥ 0.9×", 3 * ROUNDS, with_flood)
        .await;
}

fn main() -> std::process::ExitCode {
    measure_all();
    support::exit_code()
}

fn measure_all() {
    let seconds = std::env::var("MESITA_BENCH_SECONDS").map_or(DEFAULT_SECONDS, |text| text.parse().unwrap());
    let (folder, own) =
        (tempfile::tempdir().unwrap(), rcgen::generate_simple_self_signed([HOST.to_owned()]).unwrap());
    std::fs::write(folder.path().join("shop.pem"), own.cert.pem() + &own.signing_key.serialize_pem())
        .unwrap();
    runtime().block_on(async {
        let (server, ports) = ([serve(false).await, serve(true).await], free_ports(5));
        let mut proxies = vec![mesita("mesita", support::program(), folder.path(), ports[3], server)];
        proxies.extend(others(folder.path(), &ports, server));
        let others_end = proxies.len();
        if let Ok(binary) = std::env::var("MESITA_BENCH_BASELINE") {
            let own_folder = folder.path().join("baseline");
            std::fs::create_dir(&own_folder).unwrap();
            std::fs::copy(folder.path().join("shop.pem"), own_folder.join("shop.pem")).unwrap();
            proxies.push(mesita("baseline", &binary, &own_folder, ports[4], server));
        }
        for proxy in &mut proxies {
            wait_until_ready(proxy, folder.path(), own.cert.der()).await;
        }
        header();
        measure_rules(&proxies, own.cert.der(), Duration::from_secs_f64(seconds)).await;
        proxies.truncate(others_end);
        for load in LOADS {
            let mut rounds = vec![Vec::new(); proxies.len()];
            for _ in 0..ROUNDS {
                for (proxy, figures) in proxies.iter().zip(&mut rounds) {
                    figures
                        .push(measure(proxy, own.cert.der(), load, Duration::from_secs_f64(seconds)).await);
                }
            }
            let medians = |rounds: &mut Vec<[f64; 2]>| {
                [0, 1].map(|figure| {
                    rounds.sort_by(|one, other| one[figure].total_cmp(&other[figure]));
                    rounds[ROUNDS / 2][figure]
                })
            };
            print(load, &proxies, &rounds.iter_mut().map(medians).collect::<Vec<_>>());
        }
    });
}
