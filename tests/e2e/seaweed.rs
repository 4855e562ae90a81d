//! Runs SeaweedFS on loopback as S3-compatible object storage.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::process::{Child, Command};
use std::sync::atomic::{AtomicU8, Ordering};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::needs::Need;
use crate::ports::free_port;
use crate::support::{signal_process, wait_for};

/// What the store accepts as `ACCESS_KEY:SECRET_KEY`.
pub(crate) const LOGIN: &str = "key:secret";
/// The last byte of the address of the next store.
static NEXT_HOST: AtomicU8 = AtomicU8::new(200);

/// A store with the empty bucket `backups`.
pub(crate) struct Seaweed {
    process: Child,
    _folder: TempDir,
    pub(crate) endpoint: String,
    /// Shows the objects as files, without a login.
    filer: String,
    /// It creates these outside of its directory.
    sockets: Vec<String>,
}

impl Seaweed {
    /// `None` if the test is skipped.
    pub(crate) fn start() -> Option<Self> {
        if !Need::SeaweedFs.check_programs(&["weed"]) {
            return None;
        }
        let (folder, (key, secret)) = (tempfile::tempdir().expect("a directory"), LOGIN.split_once(':')?);
        let user = json!({ "name": "test", "credentials": [{ "accessKey": key, "secretKey": secret }], "actions": ["Admin"] });
        fs::write(folder.path().join("users.json"), json!({ "identities": [user] }).to_string())
            .expect("written");
        let [_, _, high, low] = std::process::id().to_be_bytes();
        let ip = Ipv4Addr::new(127, high | 0x80, low, NEXT_HOST.fetch_add(1, Ordering::Relaxed));
        let ports = [(); 8].map(|()| free_port());
        let mut command = Command::new("weed");
        command.args(["-logtostderr", "server", "-dir=.", &format!("-ip={ip}"), "-master.telemetry=false"]);
        command.args(["-master.volumeSizeLimitMB=100", "-volume.max=20", "-volume.minFreeSpace=100MiB"]);
        command.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]);
        command.args(["-s3", "-s3.config=users.json", "-s3.port.iceberg=0"]);
        let mut sockets = Vec::new();
        for (part, ports) in ["s3", "filer", "master", "volume"].into_iter().zip(ports.chunks(2)) {
            command.args([format!("-{part}.port={}", ports[0]), format!("-{part}.port.grpc={}", ports[1])]);
            sockets.push(format!("/tmp/seaweedfs-{part}-grpc-{}.sock", ports[1]));
        }
        let log = File::create(folder.path().join("log")).expect("a file");
        let process =
            command.current_dir(&folder).stdout(log.try_clone().expect("a file")).stderr(log).spawn();
        let [endpoint, filer] = [ports[0], ports[2]].map(|port| format!("http://{ip}:{port}"));
        let store = Self { process: process.expect("it starts"), _folder: folder, endpoint, filer, sockets };
        // The store never answers some requests that come during its start.
        let succeeds = |request: minreq::Request| {
            request.with_timeout(2).send().ok().filter(|answer| answer.status_code < 300).map(drop)
        };
        wait_for("the store", || succeeds(minreq::get(format!("{}/status", store.endpoint))));
        wait_for("the bucket", || succeeds(minreq::post(format!("{}/buckets/backups/", store.filer))));
        Some(store)
    }

    /// `STOP` makes all requests wait, and `CONT` ends that.
    pub(crate) fn signal(&self, signal: &str) {
        signal_process(self.process.id(), signal);
    }

    /// The sizes of the objects whose keys begin with `directory/`.
    pub(crate) fn sizes_in(&self, directory: &str) -> Vec<u64> {
        self.entries(directory).iter().filter_map(|one| one["FileSize"].as_u64()).collect()
    }

    /// The keys of these objects, and of the directories among them.
    pub(crate) fn keys_in(&self, directory: &str) -> Vec<String> {
        let key = |one: &Value| Some(one["FullPath"].as_str()?.strip_prefix("/buckets/backups/")?.to_owned());
        self.entries(directory).iter().filter_map(key).collect()
    }

    pub(crate) fn read(&self, key: &str) -> Vec<u8> {
        let answer = minreq::get(format!("{}/buckets/backups/{key}", self.filer)).send().expect("an answer");
        assert_eq!(answer.status_code, 200, "{key}");
        answer.into_bytes()
    }

    pub(crate) fn write(&self, key: &str, content: &[u8]) {
        let answer = minreq::put(format!("{}/buckets/backups/{key}", self.filer)).with_body(content).send();
        assert_eq!(answer.expect("an answer").status_code, 201, "{key}");
    }

    pub(crate) fn remove(&self, key: &str) {
        let answer = minreq::delete(format!("{}/buckets/backups/{key}", self.filer)).send();
        assert_eq!(answer.expect("an answer").status_code, 204, "{key}");
    }

    fn entries(&self, directory: &str) -> Vec<Value> {
        let request = minreq::get(
            format!("{}/buckets/backups/{directory}", self.filer).trim_end_matches('/').to_owned() + "/",
        );
        let answer = request.with_header("Accept", "application/json").send().expect("an answer");
        // The directory vanishes with its last object.
        let listing: Value = serde_json::from_slice(answer.as_bytes()).unwrap_or_default();
        listing["Entries"].as_array().cloned().unwrap_or_default()
    }
}

impl Drop for Seaweed {
    fn drop(&mut self) {
        // After SIGTERM it waits for its clients for many seconds.
        let ended = self.process.kill().and_then(|()| self.process.wait());
        let removed = self.sockets.iter().try_for_each(|path| mesita_os::files::remove(path.as_ref()));
        assert!(std::thread::panicking() || ended.and(removed).is_ok());
    }
}
