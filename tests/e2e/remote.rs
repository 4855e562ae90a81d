//! Tests remote access: the TLS listener, `ssh://` addresses and contexts.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::json;

use crate::compose_folder::ComposeFolder;
use crate::engine::{Image, engine};
use crate::harness::needs::{Need, find_program, is_root};
use crate::nodes::{Node, cli, command};
use crate::support::{output_of, program, wait_for};

/// Starts a node with a TLS listener, and returns it with the port of that listener.
pub(crate) fn node_with_tls(folder: &Path, variables: &[(&str, &Path)]) -> (Node, u16) {
    let (data, log) = (folder.join("node"), folder.join("log"));
    let mut start = command(&data, &["--bootstrap", "--tls-addr", "127.0.0.1:0"]);
    start.env("MESITA_LOG", "info").envs(variables.iter().copied());
    let node = Node::of(&data, start.stderr(File::create(&log).expect("created")));
    let port = wait_for("the address in the log", || {
        let log = fs::read_to_string(&log).ok()?;
        let (_, rest) = log.lines().find(|line| line.contains("accept TLS"))?.rsplit_once("127.0.0.1:")?;
        rest.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
    });
    (node, port)
}

/// Runs a command as a user whose files are in `home`. Returns the exit code and both streams.
fn as_user(home: &Path, arguments: &[&str], input: &str) -> (i32, String) {
    let mut command = program();
    command.args(arguments).current_dir(home).env("XDG_CONFIG_HOME", home).env_remove("MESITA_TOKEN");
    command.env("SSL_CERT_FILE", home.join("authority.pem")).env_remove("SSL_CERT_DIR");
    command.env("PATH", format!("{}:/usr/bin:/bin", home.display()));
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("runs");
    child.stdin.take().expect("piped").write_all(input.as_bytes()).expect("written");
    let output = child.wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().expect("a code"), said)
}

#[track_caller]
fn assert_says((code, said): (i32, String), is_success: bool, text: &str) {
    assert!((code == 0) == is_success && said.contains(text), "exit code {code}: {said}");
}

pub(crate) fn admin_token(node: &Node) -> String {
    let (is_created, said) = cli(node, &["cluster", "token", "create", "laptop", "--admin", "--json"]);
    assert!(is_created, "{said}");
    let mut documents = serde_json::Deserializer::from_str(&said).into_iter::<serde_json::Value>();
    documents.next().expect("a document").expect("JSON")["token"].as_str().expect("a token").to_owned()
}

#[test]
fn a_context_reaches_only_its_own_cluster_and_only_with_a_token() {
    let folder = tempfile::tempdir().expect("a directory");
    let (home, (node, port)) = (folder.path(), node_with_tls(folder.path(), &[]));
    let (address, token) = (format!("https://127.0.0.1:{port}"), admin_token(&node));
    let (_, authority) = cli(&node, &["context", "authority"]);
    let add = |address: &str, authority: &str, token: &str| {
        as_user(home, &["context", "add", "shop", address, "--authority", authority, "--token-stdin"], token)
    };
    assert_says(add(&address, &"0".repeat(64), &token), false, "no valid master certificate");
    assert_says(
        add(&node.master().replace("http:", "https:"), &authority, &token),
        false,
        "does not speak TLS",
    );
    assert_says(add(&address, &authority, "guessed"), false, "the token is not valid");
    assert_says(as_user(home, &["context", "use", "shop"], ""), false, "context \"shop\" not found");

    assert_says(add(&address, &authority, &token), true, "added context shop");
    let saved = fs::metadata(home.join("mesita/contexts.json")).expect("a file");
    assert_eq!(saved.permissions().mode() & 0o777, 0o600);
    assert_says(
        as_user(home, &["--context", "shop", "secret", "set", "password"], "s3cret"),
        true,
        "password",
    );
    assert_says(as_user(home, &["context", "use", "shop"], ""), true, "shop");
    assert_says(as_user(home, &["secret", "ls"], ""), true, "password");
    let (_, listed) = as_user(home, &["context", "ls", "--json"], "");
    assert!(listed.contains(&authority) && !listed.contains(&token), "{listed}");

    // An address overrides the context, and does not get its token.
    assert_says(
        as_user(home, &["ps", "--addr", &format!("{address}#{authority}")], ""),
        false,
        "requires a token",
    );
    assert_says(as_user(home, &["context", "rm", "shop"], ""), true, "removed");
    assert_says(as_user(home, &["context", "ls", "-q"], ""), true, "default");
}

#[test]
fn a_client_reaches_its_cluster_through_a_corporate_proxy() {
    let folder = tempfile::tempdir().expect("a directory");
    let (node, port) = node_with_tls(folder.path(), &[]);
    let (_, authority) = cli(&node, &["context", "authority"]);
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port");
    let mut status = program();
    status.args([
        "cluster",
        "status",
        "--addr",
        &format!("https://cluster.invalid:5443#{}", authority.trim()),
    ]);
    status.env("MESITA_TOKEN", admin_token(&node)).env("NO_PROXY", "");
    status.env("HTTPS_PROXY", format!("http://{}", proxy.local_addr().expect("bound")));
    std::thread::spawn(move || {
        for mut client in proxy.incoming().flatten() {
            let (mut reader, mut head) = (BufReader::new(client.try_clone().expect("cloned")), String::new());
            while reader.read_line(&mut head).expect("read") > 2 {}
            assert!(head.starts_with("CONNECT cluster.invalid:5443 "), "{head}");
            let mut server = TcpStream::connect(("127.0.0.1", port)).expect("connected");
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").expect("written");
            let mut responses = server.try_clone().expect("cloned");
            std::thread::spawn(move || std::io::copy(&mut reader, &mut server));
            std::thread::spawn(move || std::io::copy(&mut responses, &mut client));
        }
    });
    let output = status.output().expect("it ends");
    assert!(
        output.status.success() && String::from_utf8_lossy(&output.stdout).contains("leader"),
        "{output:?}"
    );
}

#[test]
fn a_deployment_needs_no_engine_on_the_machine_of_its_user() {
    let Some(shop) = ComposeFolder::new() else { return };
    let folder = tempfile::tempdir().expect("a directory");
    let (node, port) = node_with_tls(folder.path(), &[]);
    let (_, authority) = cli(&node, &["context", "authority"]);
    let (address, token) = (format!("https://127.0.0.1:{port}#{}", authority.trim()), admin_token(&node));
    let without_engine = |arguments: &[&str]| {
        let mut command = shop.command(arguments);
        command.env("DOCKER_HOST", format!("unix://{}/no-engine", folder.path().display()));
        let output = output_of(command.env("MESITA_ADDR", &address).env("MESITA_TOKEN", &token));
        (
            output.status.code().expect("a code"),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        )
    };
    // The service inherits a volume from an image that only the cluster can describe.
    let (_, base) = engine(
        "POST",
        "/containers/create",
        json!({ "Image": shop.name, "Cmd": ["true"] }).to_string().as_bytes(),
    );
    let base = base["Id"].as_str().expect("a container");
    let image = Image { name: format!("{}-db", shop.name) };
    engine("POST", &format!("/commit?container={base}&repo={}&changes=VOLUME+/data", image.name), b"");
    engine("DELETE", &format!("/containers/{base}"), b"");
    let db = shop.service("exec sleep 1000", json!({ "image": image.name, "volumes": ["notes:/notes"] }));
    shop.save(&json!({ "services": { "db": db }, "volumes": { "notes": {} } }));
    assert_says(without_engine(&["deploy"]), true, "deployed");
    assert_says(without_engine(&["export"]), true, "/data");
    assert_says(without_engine(&["deploy"]), true, "unchanged");

    // Nothing listens at this port, so the pull fails at once.
    shop.save(&json!({ "services": { "db": { "image": "127.0.0.1:1/absent" } } }));
    assert_says(without_engine(&["deploy"]), false, "the cluster cannot pull the image 127.0.0.1:1/absent");
    assert_says(without_engine(&["stop"]), true, "stopped db");
    // The node would remove the unused network later, unless it has done so already.
    wait_for("the removal of the network", || {
        [204, 404]
            .contains(&engine("DELETE", &format!("/networks/{}_default", shop.name), b"").0)
            .then_some(())
    });
}

#[test]
fn the_operators_certificate_is_renewed_without_a_restart() {
    let folder = tempfile::tempdir().expect("a directory");
    let (home, file) = (folder.path(), folder.path().join("api.pem"));
    let issue = || {
        let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
        fs::write(&file, issued.cert.pem() + &issued.signing_key.serialize_pem()).expect("written");
        issued.cert.pem()
    };
    fs::write(&file, "no certificate").expect("written");
    let mut refused = command(&home.join("other"), &["--bootstrap", "--tls-addr", "127.0.0.1:0"]);
    let refused = refused.env("MESITA_TLS_CERTIFICATE", &file).output().expect("it ends");
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains(&format!("cannot use {}", file.display())),
        "{refused:?}"
    );

    fs::write(home.join("authority.pem"), issue()).expect("written");
    let (node, port) = node_with_tls(home, &[("MESITA_TLS_CERTIFICATE", &file)]);
    let add = ["context", "add", "shop", &format!("https://localhost:{port}"), "--token-stdin"];
    assert_says(as_user(home, &add, &admin_token(&node)), true, "added");
    let renewed = issue();
    assert_says(as_user(home, &["--context", "shop", "cluster", "status"], ""), false, "certificate");
    fs::write(home.join("authority.pem"), renewed).expect("written");
    assert_says(as_user(home, &["--context", "shop", "cluster", "status"], ""), true, "leader");
}

/// Writes an `ssh` into `home` that is OpenSSH's own, with a configuration that starts a server for each connection.
fn set_up_ssh(home: &Path) {
    for key in ["host", "user"] {
        let mut keygen = Command::new("ssh-keygen");
        assert!(
            keygen
                .args(["-q", "-t", "ed25519", "-N", "", "-f"])
                .arg(home.join(key))
                .status()
                .expect("runs")
                .success()
        );
    }
    // The server refuses to start without it.
    fs::create_dir_all("/run/sshd").expect("created");
    symlink(env!("CARGO_BIN_EXE_mesita"), home.join("mesita")).expect("linked");
    let home = home.display();
    let [sshd, ssh] =
        ["sshd", "ssh"].map(|name| find_program(name).expect("a program").display().to_string());
    let server = format!(
        "HostKey {home}/host\nAuthorizedKeysFile {home}/user.pub\nStrictModes no\nUsePAM yes\nSetEnv PATH={home}\n"
    );
    let client = format!(
        "ProxyCommand {sshd} -i -f {home}/sshd_config\nIdentityFile {home}/user\nIdentitiesOnly yes\nBatchMode yes\n\
         UserKnownHostsFile {home}/known_hosts\nStrictHostKeyChecking accept-new\n"
    );
    // The first value of an option counts. A shared login would outlive the test.
    let program = format!("#!/bin/sh\nexec {ssh} -oControlPath=none -F {home}/ssh_config \"$@\"\n");
    for (name, text) in [("sshd_config", server), ("ssh_config", client), ("ssh", program)] {
        fs::write(format!("{home}/{name}"), text).expect("written");
    }
    fs::set_permissions(format!("{home}/ssh"), fs::Permissions::from_mode(0o755)).expect("set");
}

#[test]
fn an_ssh_address_needs_no_open_port_and_no_token() {
    if !(is_root() && Need::Sshd.check_programs(&["sshd", "ssh", "ssh-keygen"])) {
        return;
    }
    let folder = tempfile::tempdir().expect("a directory");
    let (home, data) = (folder.path(), folder.path().join("node"));
    set_up_ssh(home);
    let node = Node::start(&data, &["--bootstrap"]);
    let port = node.master().rsplit(':').next().expect("a port").to_owned();
    let status = |user: &str| {
        as_user(home, &["cluster", "status", "--addr", &format!("ssh://{user}@shop.invalid/{port}")], "")
    };
    assert_says(status("root"), true, "leader");
    assert_says(status("stranger"), false, "Permission denied");
}
