//! Nodes with an ingress, and a Compose project to deploy on them.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::compose_folder::ComposeFolder;
use crate::engine::remove_volumes_named;
use crate::harness::needs::Need;
use crate::ingress::set_secret;
use crate::nodes::{Node, command, token, wait_voters};
use crate::ports::{free_address, free_port};
use crate::support::{end, output_of, own_run_id, wait_for};

/// The user `ana` with the password `secret`.
pub(super) const USERS: &str = "ana:$2y$04$G.ihymBG7.2EA4OFQfDclubD.tCZOgJFMDgC7E0CZ8PFXiCeUZZIq\n";
pub(super) const LOGIN: &str = "--user ana:secret";

/// The fields are dropped in this order, so the nodes stop before their containers and volumes are removed.
pub(super) struct Site {
    pub(super) nodes: Vec<Node>,
    /// The HTTP and HTTPS address of each node's ingress.
    pub(super) addresses: Vec<[SocketAddr; 2]>,
    pub(super) project: ComposeFolder,
    _volumes: VolumeCleanup,
    folder: TempDir,
}

struct VolumeCleanup(String);

impl Drop for VolumeCleanup {
    fn drop(&mut self) {
        remove_volumes_named(&self.0);
    }
}

/// A response as curl has received it. The status is 0 if there was none.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) head: String,
    pub(super) body: String,
}

impl Reply {
    #[track_caller]
    pub(super) fn expect(self, status: u16, texts: &[&str]) -> Self {
        let has = |text: &&str| self.head.contains(*text) || self.body.contains(*text);
        assert!(self.status == status && texts.iter().all(has), "expected {status} and {texts:?}: {self:?}");
        self
    }
}

impl Site {
    /// A site without nodes. `None` if the test is skipped.
    pub(super) fn empty() -> Option<Self> {
        let features = Command::new("curl").arg("--version").output().map(|output| output.stdout);
        let features = String::from_utf8_lossy(&features.unwrap_or_default()).into_owned();
        let project = Need::Curl
            .check(features.contains("HTTP2") && features.contains("zstd"))
            .then(ComposeFolder::new)??;
        let (volumes, folder) =
            (VolumeCleanup(project.name.clone()), tempfile::tempdir().expect("a directory"));
        Some(Self { nodes: Vec::new(), addresses: Vec::new(), project, _volumes: volumes, folder })
    }

    pub(super) fn with_masters(count: usize) -> Option<Self> {
        let mut site = Self::empty()?;
        (0..count).for_each(|_| site.add_node("master,agent", None));
        wait_voters(&site.nodes[0], count);
        Some(site)
    }

    /// Three masters, of which only the first runs tasks. Agents that share a Docker Engine would each report the
    /// volumes of the others as copies of their own.
    pub(super) fn with_one_agent() -> Option<Self> {
        let mut site = Self::empty()?;
        ["master,agent", "master", "master"].into_iter().for_each(|roles| site.add_node(roles, None));
        wait_voters(&site.nodes[0], 3);
        Some(site)
    }

    /// Starts a node with these roles. `program` replaces the built one.
    pub(super) fn add_node(&mut self, roles: &str, program: Option<&Path>) {
        let number = self.nodes.len();
        if self.addresses.len() == number {
            let first = 40 + 2 * u8::try_from(number).expect("few nodes");
            self.addresses.push([first, first + 1].map(free_address));
        }
        let role = if roles == "agent" { "agent" } else { "master" };
        let mut arguments = match self.nodes.first() {
            None => vec!["--bootstrap".to_owned()],
            Some(first) => {
                ["--join", &first.peer(), "--token-file", &token(&first.data, role)].map(str::to_owned).into()
            }
        };
        arguments.extend(["--roles", roles].map(str::to_owned));
        let node = self.start(number, &Vec::from_iter(arguments.iter().map(String::as_str)), program);
        self.nodes.push(node);
    }

    /// Stops a node and starts the built program on its data. Its tasks and its ingress keep running.
    pub(super) fn restart(&mut self, number: usize, arguments: &[&str]) {
        end(&mut self.nodes[number].child);
        let again = self.start(number, arguments, None);
        std::mem::forget(std::mem::replace(&mut self.nodes[number], again));
    }

    fn start(&self, number: usize, arguments: &[&str], program: Option<&Path>) -> Node {
        let data = self.path(&format!("node-{number}"));
        let mut start = command(&data, arguments);
        let [http, https] = self.addresses[number];
        start
            .env("MESITA_INGRESS_HTTP_ADDR", http.to_string())
            .env("MESITA_INGRESS_HTTPS_ADDR", https.to_string());
        // A busy machine can take more than the default time to restart a node.
        start.env("MESITA_RUN_ID", own_run_id()).env("MESITA_MASTER_AGENT_UNREACHABLE_AFTER", "2m");
        let mut words = Vec::from_iter(start.get_args().map(OsStr::to_owned));
        // The other nodes know a restarted node by its address.
        let flag = words.iter().position(|word| word == "--peer-addr").expect("a node");
        let peer = self.nodes.get(number).map_or_else(|| format!("127.0.0.1:{}", free_port()), Node::peer);
        words[flag + 1] = peer.into();
        let mut changed = Command::new(program.map_or_else(|| start.get_program(), Path::as_os_str));
        for (name, value) in start.get_envs() {
            match value {
                Some(value) => changed.env(name, value),
                None => changed.env_remove(name),
            };
        }
        Node::of(&data, changed.args(words).stdin(Stdio::null()))
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Stores a certificate that [`Site::curl`] trusts.
    pub(super) fn add_certificate(&self, hosts: &[&str]) {
        let names = Vec::from_iter(hosts.iter().map(|host| (*host).to_owned()));
        let own = rcgen::generate_simple_self_signed(names).expect("signed");
        std::fs::write(self.path("authority.pem"), own.cert.pem()).expect("written");
        set_secret(
            &self.nodes[0],
            "ingress/certificates/site",
            &(own.cert.pem() + &own.signing_key.serialize_pem()),
        );
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        std::fs::write(self.project.path().join(name), text).expect("written");
    }

    /// A service that serves `/www` on port 80 after running a script.
    pub(super) fn web_server(&self, script: &str, mut keys: Value) -> Value {
        keys["healthcheck"] = json!({ "test": "busybox nc -w 1 127.0.0.1 80 -e true", "interval": "30s", "start_period": "2m", "start_interval": "1s" });
        self.project.service(&format!("mkdir -p /www/cgi-bin\n{script}\nexec httpd -f -p 80 -h /www"), keys)
    }

    /// Runs a command against a node, with an admin's token unless there is another one. Returns its standard output,
    /// or everything that it prints if it fails.
    pub(super) fn try_run(&self, node: usize, token: Option<&str>, line: &str) -> Result<String, String> {
        let mut command = self.project.command(&Vec::from_iter(line.split(' ')));
        command
            .env("MESITA_ADDR", self.nodes[node].master())
            .envs(token.map(|token| ("MESITA_TOKEN", token)));
        let output = output_of(&mut command);
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            false => Err(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()),
        }
    }

    #[track_caller]
    pub(super) fn run(&self, line: &str) -> String {
        self.try_run(0, None, line).expect(line)
    }

    /// Sends a request to the ingress of a node, whatever the host and the port of the URL.
    pub(super) fn curl(&self, node: usize, options: &str, url: &str) -> Reply {
        let address = self.addresses[node][usize::from(url.starts_with("https"))];
        let mut curl = Command::new("curl");
        curl.args([
            "--disable",
            "--silent",
            "--include",
            "--path-as-is",
            "--noproxy",
            "*",
            "--max-time",
            "100",
        ]);
        curl.arg("--connect-to").arg(format!("::{address}"));
        if url.starts_with("https") {
            curl.arg("--cacert").arg(self.path("authority.pem"));
        }
        let output = output_of(curl.args(options.split_whitespace()).arg(url));
        let text = String::from_utf8_lossy(&output.stdout);
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or_default();
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
        Reply { status, head: head.to_lowercase(), body: body.to_owned() }
    }

    /// Waits until every node responds to a request with this status.
    pub(super) fn wait_for_status(&self, options: &str, url: &str, status: u16) {
        for node in 0..self.addresses.len() {
            wait_for(&format!("{status} for {url} at node {node}"), || {
                (self.curl(node, options, url).status == status).then_some(())
            });
        }
    }
}

/// A shell command that creates a CGI program.
pub(super) fn cgi(name: &str, script: &str) -> String {
    format!(
        "cat >/www/cgi-bin/{name} <<'END'\n#!/bin/sh\n{script}\nEND\nbusybox chmod +x /www/cgi-bin/{name}\n"
    )
}
