//! Measures `mesita volume move` between two nodes on this machine, beside `tar` through a TCP pipe.
//!
//! Both begin with the same page cache, end when the copy is on the disk, and take turns. The move also encrypts and verifies the data, and stops and starts
//! a service. `scripts/bench.sh` runs it. Compare the ratios, not the times. This is not a test.

#![expect(clippy::unwrap_used, reason = "a benchmark that cannot go on must end")]

use std::fs;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use mesita::base::rng::Rng;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

#[expect(dead_code, reason = "shared by all benchmarks, and none needs all of it")]
mod support;

use support::process::{KillOnDrop, signal};
use support::{header, median, now, row};

/// Copies of each kind.
const ROUNDS: usize = 3;
/// The number of files in a volume, their size in KiB, and where they are when a copy begins.
const VOLUMES: [(usize, usize, Cache); 4] = [
    (4, 256 << 10, Cache::Warm),
    (16, 256 << 10, Cache::Cold),
    (50_000, 8, Cache::Warm),
    (50_000, 8, Cache::Cold),
];

/// Whether the page cache has the files. Each copy sets that up, because some machines evict them within seconds.
#[derive(Clone, Copy)]
enum Cache {
    Warm,
    Cold,
}

struct Node {
    process: KillOnDrop,
    ready: Value,
    data: PathBuf,
}

impl Node {
    fn start(folder: &Path, name: &str, arguments: &[&str]) -> Self {
        let (data, mut command) = (folder.join(name), mesita(folder));
        command.args(["node", "--json", "--name", name, "--data-dir"]).arg(&data).args(arguments);
        for flag in ["--master-addr", "--agent-addr", "--marathon-addr", "--peer-addr", "--dns-addr"] {
            command.args([flag, "127.0.0.1:0"]);
        }
        let mut process = KillOnDrop(command.stdout(Stdio::piped()).spawn().unwrap());
        let line = BufReader::new(process.0.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
        Self { process, ready: serde_json::from_str(&line).unwrap(), data }
    }

    /// Runs a command, and returns its output.
    fn run(&self, arguments: &[&str]) -> String {
        let mut command = mesita(self.data.parent().unwrap());
        let output = command
            .args(arguments)
            .args(["--addr", self.ready["masters"][0].as_str().unwrap()])
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// The highest resident size of the process so far, in MiB.
    fn peak_memory(&self) -> f64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.0.id())).unwrap();
        let size = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
        size.unwrap().trim().parse::<f64>().unwrap() / 1024.0
    }
}

impl Drop for Node {
    /// Lets the node end its tasks.
    fn drop(&mut self) {
        signal(&self.process.0, Signal::SIGTERM);
        self.process.0.wait().unwrap();
    }
}

fn mesita(home: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mesita"));
    command.env("HOME", home).env("MESITA_LOG_LEVEL", "error").stdin(Stdio::null());
    command
}

fn sync(path: &Path) {
    assert!(Command::new("sync").arg("--file-system").arg(path).status().unwrap().success());
}

fn fill(volume: &Path, files: usize, kibibytes: usize) {
    let mut rng = Rng::new(1);
    let block: Vec<u8> = (0..kibibytes.min(1024) * 128).flat_map(|_| rng.bits().to_le_bytes()).collect();
    for number in 0..files {
        let folder = volume.join((number / 500).to_string());
        fs::create_dir_all(&folder).unwrap();
        let mut file = fs::File::create(folder.join(number.to_string())).unwrap();
        (0..kibibytes.div_ceil(1024)).for_each(|_| file.write_all(&block).unwrap());
    }
}

/// Lets the disk come to rest, and brings the files of a volume into the page cache or out of it.
fn prepare(volume: &Path, cache: Cache) {
    sync(volume);
    let paths = |folder: &Path| fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    for path in paths(volume).flat_map(|folder| paths(&folder)) {
        let mut file = fs::File::open(path).unwrap();
        match cache {
            Cache::Warm => drop(io::copy(&mut file, &mut io::sink()).unwrap()),
            Cache::Cold => mesita_os::disk::drop_cache(&file).unwrap(),
        }
    }
}

/// Each `tar` has one end of the connection as its pipe, with no program in between.
fn copy_with_tar(from: &Path, to: &Path) -> Duration {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    fs::create_dir(to).unwrap();
    let (start, near) = (now(), OwnedFd::from(TcpStream::connect(listener.local_addr().unwrap()).unwrap()));
    let far = OwnedFd::from(listener.accept().unwrap().0);
    let mut unpacking = Command::new("tar").args(["-x", "-B", "-C"]).arg(to).stdin(far).spawn().unwrap();
    assert!(
        Command::new("tar").args(["-c", "-C"]).arg(from).arg(".").stdout(near).status().unwrap().success()
    );
    assert!(unpacking.wait().unwrap().success());
    sync(to);
    start.elapsed()
}

/// The times of `tar` and of a move in a new cluster, and the peak memory of the larger node.
fn measure(files: usize, kibibytes: usize, cache: Cache) -> (Duration, Duration, f64) {
    let folder = tempfile::tempdir().unwrap();
    let source = Node::start(folder.path(), "source", &["--bootstrap"]);
    let volume = json!({ "containerPath": "data", "persistent": { "size": 5_000 }, "mode": "RW" });
    let container = json!({ "type": "MESOS", "volumes": [volume] });
    let app =
        json!({ "id": "/db", "cmd": "exec sleep 3600", "cpus": 0.1, "mem": 32, "container": container });
    let file = folder.path().join("db.json");
    fs::write(&file, app.to_string()).unwrap();
    source.run(&["deploy", file.to_str().unwrap()]);
    let token = source.data.join("identity/secrets/join-token-master");
    let join = ["--join", source.ready["peer"].as_str().unwrap(), "--token-file", token.to_str().unwrap()];
    let target = Node::start(folder.path(), "target", &join);
    let name = source.run(&["volume", "ls", "--quiet"]);
    let data = source.data.join("agent-0/work/volumes/roles/marathon").join(&name);
    fill(&data, files, kibibytes);

    prepare(&data, cache);
    let floor = copy_with_tar(&data, &folder.path().join("tar"));
    prepare(&data, cache);
    let start = now();
    source.run(&["volume", "move", &name, "--to", "target"]);
    let ours = start.elapsed();
    source.run(&["scale", "db", "0"]);
    (floor, ours, source.peak_memory().max(target.peak_memory()))
}

fn main() {
    header();
    for (files, kibibytes, cache) in VOLUMES {
        let rounds: Vec<_> = (0..ROUNDS).map(|_| measure(files, kibibytes, cache)).collect();
        let (floor, ours) = (
            median(rounds.iter().map(|one| one.0).collect()),
            median(rounds.iter().map(|one| one.1).collect()),
        );
        rounds.iter().for_each(|(floor, ours, _)| eprintln!("tar {floor:.1?}, move {ours:.1?}"));
        let memory = rounds.iter().map(|one| one.2).fold(0.0, f64::max);
        let place = match cache {
            Cache::Warm => "the page cache",
            Cache::Cold => "the disk",
        };
        row(
            &format!("move {} MiB in {files} files from {place}", files * kibibytes / 1024),
            &format!("tar: {:.1} s", floor / 1e3),
            &format!("{:.1} s, at most {memory:.0} MiB of memory", ours / 1e3),
            &format!("{:.2}×", floor / ours),
            "≥ 0.8×",
        );
    }
}
