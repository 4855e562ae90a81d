//! Tests common container engine setups: how mesita finds and connects to an engine, the user's Docker configuration,
//! platforms, and health checks without a route to the container.

use std::fs;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex};

use mesita_os::netns::RootlessNamespace;
use nix::errno::Errno;
use nix::sys::socket::{SockaddrStorage, connect};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio::runtime::Runtime;
use tokio_rustls::TlsAcceptor;

use crate::compose_folder::ComposeFolder;
use crate::engine::{ContainerCleanup, Image, engine};
use crate::harness::busybox::busybox;
use crate::harness::needs::{Need, is_root};
use crate::registry::Registry;
use crate::support::{Dev, lines_of, output_of, own_run_id, program, wait_for};

/// A kind of processor that no machine of these tests has.
const OTHER_ARCHITECTURE: &str = "s390x";

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn write(path: &Path, content: &str) {
    fs::create_dir_all(path.parent().expect("a parent")).expect("created");
    fs::write(path, content).expect("written");
}

/// The machine's engine behind other addresses.
struct Relay {
    runtime: Runtime,
    /// The path of the first request on each connection.
    paths: Arc<Mutex<Vec<String>>>,
}

impl Relay {
    fn new() -> Self {
        Self { runtime: Runtime::new().expect("a runtime"), paths: Arc::default() }
    }

    /// Listens at a socket, and returns its address. It responds with 404 to the `missing` endpoints.
    fn at_socket(&self, socket: &Path, missing: &'static [&str]) -> String {
        let listener = self.runtime.block_on(async { UnixListener::bind(socket) }).expect("a socket");
        let paths = Arc::clone(&self.paths);
        self.runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(forward(stream, Arc::clone(&paths), missing));
            }
        });
        format!("unix://{}", socket.display())
    }

    /// Listens on a free port, and returns its address.
    fn at_port(&self, tls: Option<TlsAcceptor>) -> String {
        let listener = self.runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("a port");
        let (address, paths) = (listener.local_addr().expect("bound"), Arc::clone(&self.paths));
        self.runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (tls, paths) = (tls.clone(), Arc::clone(&paths));
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => forward(tls.accept(stream).await?, paths, &[]).await,
                        None => forward(stream, paths, &[]).await,
                    }
                });
            }
        });
        format!("tcp://{address}")
    }

    fn take_paths(&self) -> Vec<String> {
        std::mem::take(&mut self.paths.lock().expect("no panic"))
    }
}

async fn forward(
    mut client: impl AsyncRead + AsyncWrite + Unpin,
    paths: Arc<Mutex<Vec<String>>>,
    missing: &[&str],
) -> std::io::Result<()> {
    let mut line = Vec::new();
    while !line.ends_with(b"\n") {
        line.push(client.read_u8().await?);
    }
    let path = text(&line).split(' ').nth(1).unwrap_or_default().to_owned();
    paths.lock().expect("no panic").push(path.clone());
    if missing.iter().any(|endpoint| path.ends_with(endpoint)) {
        while !line.ends_with(b"\r\n\r\n") {
            line.push(client.read_u8().await?);
        }
        return client.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n").await;
    }
    let mut engine = UnixStream::connect("/var/run/docker.sock").await?;
    engine.write_all(&line).await?;
    tokio::io::copy_bidirectional(&mut client, &mut engine).await.map(drop)
}

/// Writes the files of a client into a folder. Returns the server's side, which demands the client's certificate.
fn certificates(folder: &Path) -> TlsAcceptor {
    let key = || KeyPair::generate().expect("a key");
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(parameters, key()).expect("an authority");
    let issue = |key: &KeyPair| {
        let parameters = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
        parameters.signed_by(key, &authority).expect("a certificate")
    };
    let (client, server) = (key(), key());
    write(&folder.join("ca.pem"), &authority.pem());
    write(&folder.join("cert.pem"), &issue(&client).pem());
    write(&folder.join("key.pem"), &client.serialize_pem());
    let mut roots = RootCertStore::empty();
    roots.add(authority.der().clone()).expect("valid");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("the default versions")
        .with_client_cert_verifier(clients.build().expect("a verifier"))
        .with_single_cert(
            vec![issue(&server).der().clone()],
            server.serialize_der().try_into().expect("a key"),
        )
        .expect("a valid certificate");
    TlsAcceptor::from(Arc::new(config))
}

/// Runs a command in a project, whose folder also has the configuration of Docker.
fn run(project: &ComposeFolder, arguments: &[&str], variables: &[(&str, &str)]) -> Output {
    let mut command = project.command(arguments);
    command.env_remove("DOCKER_HOST").env_remove("DOCKER_CONTEXT").env("DOCKER_CONFIG", project.path());
    output_of(command.envs(variables.iter().copied()))
}

/// Builds the image of a project and runs its service once, with these variables. Returns the service's output.
fn build_and_run(project: &ComposeFolder, variables: &[(&str, &str)]) -> String {
    let built = Image { name: format!("{}-built", project.name) };
    let ran = run(project, &["run", "app"], variables);
    assert!(ran.status.success(), "{variables:?}: {}", text(&ran.stderr));
    drop(built);
    text(&ran.stdout).trim().to_owned()
}

/// A project whose service is built with one step, and then runs a script.
fn built_project(step: &str, script: &str, more: &Value) -> Option<ComposeFolder> {
    let project = ComposeFolder::new()?;
    write(&project.path().join("Dockerfile"), &format!("FROM {}\nRUN {step}", project.name));
    let mut service = project.service(script, more.clone());
    service["image"] = json!(format!("{}-built", project.name));
    service["build"] = json!(".");
    project.save(&json!({ "services": { "app": service } }));
    Some(project)
}

#[test]
fn an_engine_without_the_endpoints_of_buildkit_still_builds() {
    let Some(project) = built_project("echo built >/file", "cat /file", &json!({})) else { return };
    let relay = Relay::new();
    let address = relay.at_socket(&project.path().with_file_name("engine.sock"), &["/grpc", "/session"]);
    assert_eq!(build_and_run(&project, &[("DOCKER_HOST", &address)]), "built");
    let paths = relay.take_paths();
    assert!(paths.iter().any(|path| path.contains("/build?")), "{paths:?}");
}

#[test]
fn the_current_context_chooses_the_engine_and_each_request_names_a_version() {
    let Some(project) = built_project("echo built >/file", "cat /file", &json!({})) else { return };
    let relay = Relay::new();
    let address = relay.at_socket(&project.path().with_file_name("engine.sock"), &[]);
    // The folder's name is the SHA-256 digest of the context's name.
    let folder = "contexts/meta/3fd30542fe3f61b14bd4a4b2dc0b6fb30fa6f63ebce52dd1778aaa8c4dc02cff";
    let context = json!({ "Name": "mine", "Endpoints": { "docker": { "Host": address } } });
    write(&project.path().join(folder).join("meta.json"), &context.to_string());
    write(&project.path().join("config.json"), r#"{"currentContext": "mine", "auths": null}"#);
    assert_eq!(build_and_run(&project, &[]), "built");
    let paths = relay.take_paths();
    for wanted in ["/grpc", "/session", "/containers/create"] {
        assert!(paths.iter().any(|path| path.contains(wanted)), "{wanted} is missing in {paths:?}");
    }
    assert!(
        paths.iter().all(|path| path.starts_with("/v1.") || path == "/version" || path == "/_ping"),
        "{paths:?}"
    );
    let refused = run(&project, &["run", "app"], &[("DOCKER_CONTEXT", "gone")]);
    assert!(text(&refused.stderr).contains("\"gone\" does not exist"), "{}", text(&refused.stderr));
}

#[test]
fn an_engine_is_reached_over_tcp_and_tls() {
    let Some(project) = built_project("echo built >/file", "cat /file", &json!({})) else { return };
    let relay = Relay::new();
    assert_eq!(build_and_run(&project, &[("DOCKER_HOST", &relay.at_port(None))]), "built");
    assert_ne!(relay.take_paths(), [""; 0]);
    let address = relay.at_port(Some(certificates(&project.path())));
    let secure = [("DOCKER_HOST", address.as_str()), ("DOCKER_TLS_VERIFY", "1")];
    assert_eq!(build_and_run(&project, &secure), "built");
    assert_ne!(relay.take_paths(), [""; 0]);
    let strangers = project.path().join("strangers");
    certificates(&strangers);
    let refused = run(
        &project,
        &["run", "app"],
        &[secure[0], secure[1], ("DOCKER_CERT_PATH", strangers.to_str().expect("a path"))],
    );
    let said = text(&refused.stderr);
    assert!(said.contains(&address) && said.contains("certificate"), "{said}");
    assert_eq!(relay.take_paths(), [""; 0]);
}

#[test]
fn an_engine_is_reached_through_ssh() {
    let Some(project) = built_project("echo built >/file", "cat /file", &json!({})) else { return };
    let relay = Relay::new();
    let address = relay.at_port(None).replace("tcp://", "").replace(':', " ");
    let busybox = busybox().expect("the image has it").display().to_string();
    // Stands in for the login on another machine.
    let script = format!(
        "#!/bin/sh\ncase \"$*\" in *'-l me -p 2222 -- far docker system dial-stdio') exec '{busybox}' nc {address};; esac\necho 'Permission denied (publickey).' >&2\n"
    );
    let (draft, programs) = (project.path().join("draft"), project.path().join("programs"));
    write(&draft, &script);
    fs::set_permissions(&draft, fs::Permissions::from_mode(0o755)).expect("executable");
    fs::create_dir(&programs).expect("a folder");
    // A finished copy: a file that this process wrote could still be open in a child of another test.
    assert!(Command::new("cp").arg(&draft).arg(programs.join("ssh")).status().expect("cp runs").success());
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
    assert_eq!(build_and_run(&project, &[("DOCKER_HOST", "ssh://me@far:2222"), ("PATH", &path)]), "built");
    let refused = run(&project, &["run", "app"], &[("DOCKER_HOST", "ssh://other@far"), ("PATH", &path)]);
    let said = text(&refused.stderr);
    assert!(said.contains("ssh://other@far") && said.contains("Permission denied (publickey)"), "{said}");
}

#[test]
fn builds_and_containers_get_the_proxies_of_the_user() {
    let (step, script) =
        ("echo $https_proxy $NO_PROXY >/file", "echo $(cat /file) $HTTPS_PROXY $no_proxy $NO_PROXY");
    let Some(project) = built_project(step, script, &json!({ "environment": { "no_proxy": "own" } })) else {
        return;
    };
    let proxies = json!({ "httpsProxy": "http://proxy.invalid", "noProxy": "db", "ftpProxy": null });
    write(&project.path().join("config.json"), &json!({ "proxies": { "default": proxies } }).to_string());
    assert_eq!(build_and_run(&project, &[]), "http://proxy.invalid db http://proxy.invalid own db");
}

#[test]
fn a_container_keeps_its_files_and_proxies_when_the_users_proxies_change() {
    let Some(project) = ComposeFolder::new() else { return };
    let service = project.service("exec sleep 1000", json!({ "init": true }));
    project.save(&json!({ "services": { "app": service } }));
    let with_proxy = |proxy: &str, arguments: &[&str]| {
        let config = json!({ "proxies": { "default": { "httpsProxy": proxy } } });
        write(&project.path().join("config.json"), &config.to_string());
        let ran = run(&project, arguments, &[]);
        assert!(ran.status.success(), "{arguments:?}: {}", text(&ran.stderr));
        text(&ran.stdout).trim().to_owned()
    };
    let show = ["exec", "app", "sh", "-c", "echo $(cat /file) $https_proxy"];
    with_proxy("http://one.invalid", &["up", "-d"]);
    with_proxy("http://one.invalid", &["exec", "app", "sh", "-c", "echo kept >/file"]);
    with_proxy("http://two.invalid", &["restart"]);
    assert_eq!(with_proxy("http://two.invalid", &show), "kept http://one.invalid");
    with_proxy("http://two.invalid", &["compose", "up", "-d", "--force-recreate"]);
    assert_eq!(with_proxy("http://two.invalid", &show), "http://two.invalid");
}

/// A registry with an image for this kind of processor. The folder gets a configuration with its login.
fn registry_for(architecture: &str, folder: &Path) -> (Registry, Image) {
    let registry = Registry::start_for(architecture, "me", "secret");
    let auths = json!({ (registry.address.as_str()): { "auth": registry.login } });
    write(&folder.join("config.json"), &json!({ "auths": auths }).to_string());
    let image = Image { name: registry.image.clone() };
    (registry, image)
}

fn architecture_of(image: &Image) -> Value {
    engine("GET", &format!("/images/{}/json", image.name), b"").1["Architecture"].clone()
}

#[test]
fn the_platform_of_a_service_chooses_what_is_pulled_and_built() {
    let Some(project) = ComposeFolder::new() else { return };
    let (_registry, pulled) = registry_for(OTHER_ARCHITECTURE, &project.path());
    let built = Image { name: format!("{}-built", project.name) };
    let platform = format!("linux/{OTHER_ARCHITECTURE}");
    // The name of this image belongs to one of the machine's own platform at first.
    let (repository, tag) = pulled.name.rsplit_once(':').expect("a tag");
    assert_eq!(
        engine("POST", &format!("/images/{}/tag?repo={repository}&tag={tag}", project.name), b"").0,
        201
    );
    let save = |policy: &str| {
        let app = json!({ "build": ".", "image": built.name, "platform": platform, "command": ["/busybox", "echo", "runs"] });
        let other =
            json!({ "image": pulled.name, "platform": platform, "pull_policy": policy, "command": "/none" });
        project.save(&json!({ "services": { "app": app, "other": other } }));
    };
    save("never");
    let said = text(&run(&project, &["run", "other"], &[]).stderr);
    assert!(said.contains(&format!(", not {platform}")) && said.contains("docker pull --platform"), "{said}");
    save("missing");
    fs::copy(busybox().expect("the image has it"), project.path().join("busybox")).expect("copied");
    write(&project.path().join("Dockerfile"), &format!("FROM {}\nCOPY busybox /", pulled.name));
    // The image has no program, so only the pull succeeds.
    run(&project, &["run", "other"], &[]);
    assert_eq!(architecture_of(&pulled), OTHER_ARCHITECTURE);
    let ran = run(&project, &["run", "app"], &[]);
    assert_eq!(text(&ran.stdout).trim(), "runs", "{}", text(&ran.stderr));
    assert_eq!(architecture_of(&built), OTHER_ARCHITECTURE);
}

#[test]
fn an_agent_pulls_the_platform_of_a_task() {
    let Some(_base) = Image::make() else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let ((_registry, image), _cleanup) = (registry_for(OTHER_ARCHITECTURE, folder.path()), ContainerCleanup);
    let dev = Dev::start_with(&[], &[("DOCKER_CONFIG", folder.path().to_str().expect("a path"))]);
    let parameters = json!([{ "key": "platform", "value": format!("linux/{OTHER_ARCHITECTURE}") }]);
    let container = json!({ "type": "DOCKER", "docker": { "image": image.name, "parameters": parameters } });
    let app = json!({ "id": "/other", "cmd": "true", "cpus": 0.1, "mem": 32, "backoffSeconds": 300, "container": container });
    let (status, answer) = dev.send("POST", "/v2/apps", &app);
    assert_eq!(status, 201, "{answer}");
    wait_for("the pull", || (architecture_of(&image) == OTHER_ARCHITECTURE).then_some(()));
}

#[test]
fn health_checks_need_no_route_to_the_container() {
    let Some(image) = Image::make().filter(|_| is_root()) else { return };
    let (folder, _cleanup) = (tempfile::tempdir().expect("a folder"), ContainerCleanup);
    let check = |protocol: &str| json!({ "protocol": protocol, "path": "/", "portIndex": 0, "intervalSeconds": 2, "timeoutSeconds": 1.9, "gracePeriodSeconds": 300, "delaySeconds": 0 });
    let app = json!({
        "id": "/web", "cmd": "echo page >/www/index.html; exec httpd -f -p 80 -h /www", "cpus": 0.1, "mem": 32,
        "taskKillGracePeriodSeconds": 0,
        "networks": [{ "mode": "container", "name": "bridge" }],
        "container": { "type": "DOCKER", "docker": { "image": image.name }, "portMappings": [{ "containerPort": 80 }] },
        "healthChecks": [check("MESOS_HTTP"), check("HTTP")],
    });
    write(&folder.path().join("app.json"), &app.to_string());
    // As with an engine in a virtual machine, the cluster sees neither the networks nor the processes of containers.
    let mesita = program();
    let mut command = Command::new("unshare");
    command.args([
        "--net",
        "--pid",
        "--fork",
        "--mount-proc",
        "sh",
        "-c",
        "\"$0\" ip link set lo up; \"$@\"",
    ]);
    command.arg(busybox().expect("the image has it"));
    command.arg(mesita.get_program()).args(["with", "--timeout", "60s", "app.json", "--", "echo", "healthy"]);
    command
        .envs(mesita.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .env_remove("MESITA_ADDR");
    let ran =
        output_of(command.env("MESITA_RUN_ID", own_run_id()).current_dir(folder.path()).stdin(Stdio::null()));
    assert!(text(&ran.stdout).contains("healthy") && ran.status.success(), "{}", text(&ran.stderr));
}

#[test]
fn a_socket_can_be_opened_in_the_namespace_of_a_rootless_engine() {
    assert!(RootlessNamespace::of_process(std::process::id()).is_none());
    let mut command = Command::new("unshare");
    command
        .args(["--user", "--net", "sh", "-c", "echo; exec cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut child = command.spawn().expect("unshare runs");
    let is_ready = lines_of(&mut child).recv().is_ok();
    let socket = RootlessNamespace::of_process(child.id()).map(|namespace| namespace.tcp_socket(false));
    child.wait().expect("it ends with its input");
    if !Need::UserNamespaces.check(is_ready) {
        return;
    }
    // The new namespace has no route, not even to a port on which this process listens.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = SockaddrStorage::from(listener.local_addr().expect("an address"));
    let socket = socket.expect("a rootless namespace").expect("a socket");
    assert_eq!(connect(socket.as_raw_fd(), &address), Err(Errno::ENETUNREACH));
}
