//! What faults of a link do to the packets between real containers.

use std::io::Write as _;
use std::process::{Child, Stdio};
use std::sync::mpsc::Receiver;

use serde_json::json;

use crate::compose_folder::ComposeFolder;
use crate::engine::containers_of;
use crate::support::{DEADLINE, end, lines_of, own_run_id, wait_for};

/// Echoes what it gets.
const SERVER: &str = "exec busybox nc -ll -p 7 -e cat";

/// A connection from `web` to the echo server in `db`.
struct EchoConnection {
    client: Child,
    lines: Receiver<String>,
}

impl EchoConnection {
    fn open(shop: &ComposeFolder) -> Self {
        let mut command = shop.command(&["exec", "-T", "web", "sh", "-c", "busybox nc db 7; echo closed"]);
        let mut client = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
        Self { lines: lines_of(&mut client), client }
    }

    fn send(&mut self, line: &str) {
        writeln!(self.client.stdin.as_mut().expect("a pipe"), "{line}").expect("written");
    }

    #[track_caller]
    fn expect(&self, line: &str) {
        assert_eq!(self.lines.recv_timeout(DEADLINE).as_deref(), Ok(line));
    }
}

impl Drop for EchoConnection {
    fn drop(&mut self) {
        end(&mut self.client);
    }
}

fn succeeds(shop: &ComposeFolder, service: &str, script: &str) -> bool {
    shop.run(&["exec", "-T", service, "sh", "-c", script]).status.success()
}

fn relays() -> Vec<String> {
    let containers = containers_of(&own_run_id());
    let relays = containers.iter().filter(|container| container["Labels"]["mesita.relay"].is_string());
    relays.map(|relay| relay["Id"].to_string()).collect()
}

#[test]
fn faults_reach_open_connections_new_ones_and_restarted_containers() {
    let Some(shop) = ComposeFolder::new() else { return };
    let (web, db) = (shop.service("exec sleep 1000", json!({})), shop.service(SERVER, json!({})));
    shop.save(&json!({ "services": { "web": web, "db": db } }));
    shop.says(&["up", "-d"]);
    let connects = || succeeds(&shop, "web", "busybox nc -w 1 db 7 -e true");
    wait_for("the server", || {
        succeeds(&shop, "db", "busybox netstat -ltn | busybox grep -q :7").then_some(())
    });
    let mut open = EchoConnection::open(&shop);
    open.send("before");
    open.expect("before");

    shop.says(&["fault", "delay", "web", "db", "5ms"]);
    shop.says(&["fault", "limit", "web", "db", "1MB"]);
    open.send("slowly");
    open.expect("slowly");

    shop.says(&["fault", "hang", "web", "db"]);
    open.send("held");
    assert!(connects());
    shop.says(&["fault", "cut", "db", "web", "--one-way"]);
    assert!(!connects());
    assert!(open.lines.try_recv().is_err());
    shop.says(&["fault", "heal"]);
    open.expect("held");

    // The connection is idle, so only the probe can end it.
    shop.says(&["fault", "reset", "web", "db"]);
    open.expect("closed");
    assert!(!succeeds(&shop, "db", "busybox netstat -tn | busybox grep ESTABLISHED"));
    shop.says(&["fault", "heal"]);

    shop.says(&["fault", "cut", "web", "db"]);
    let inner = shop.says(&["fault", "cut", "web", "db", "-q"]);
    shop.says(&["fault", "heal", inner.trim()]);
    assert!(!connects(), "the outer cut stays");
    let before = relays();
    shop.says(&["restart", "db"]);
    wait_for("a new relay instead of the old one", || {
        let after = relays();
        (after.len() == 2 && after != before).then_some(())
    });
    assert!(!connects());
    let mut waiting = EchoConnection::open(&shop);
    waiting.send("after");
    shop.says(&["fault", "heal"]);
    waiting.expect("after");
}

#[test]
fn what_a_container_has_sent_into_a_cut_dies_with_it() {
    let Some(shop) = ComposeFolder::new() else { return };
    let db = shop.service("exec busybox nc -ll -p 7 -e busybox tee -a /got", json!({}));
    shop.save(&json!({ "services": { "web": shop.service("exec sleep 1000", json!({})), "db": db } }));
    shop.says(&["up", "-d"]);
    let wait_in = |service, script| wait_for(script, || succeeds(&shop, service, script).then_some(()));
    wait_in("db", "busybox netstat -ltn | busybox grep -q :7");
    let echoed = |line| {
        let mut connection = EchoConnection::open(&shop);
        connection.send(line);
        connection.expect(line);
        connection
    };
    let mut open = echoed("before");
    shop.says(&["fault", "cut", "web", "db"]);
    open.send("lost");
    wait_in("web", "busybox netstat -tn | busybox grep -q ' 5 '");
    shop.says(&["compose", "kill", "web"]);
    shop.says(&["fault", "heal"]);
    shop.says(&["up", "-d"]);
    let _later = echoed("after");
    wait_in("db", "busybox grep -q after /got");
    assert_eq!(shop.says(&["exec", "-T", "db", "cat", "/got"]), "before\nafter\n");
}
