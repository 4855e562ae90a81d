//! Tests against a mock S3 server on loopback that rejects requests, forgets state and drops connections.
//! `tests/e2e/moves.rs` uses a real server, which checks signatures.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest as _, Md5};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use super::*;

const KEY: &str = "db/a.tar";

#[derive(Clone, Copy)]
enum Fault {
    Refuses(u16, &'static str),
    /// The store does the work, and its answer gets lost.
    Silent,
    /// A byte of the request changes on its way.
    Damages,
    /// The answer ends after so many bytes of its body.
    BreaksAfter(usize),
}

/// Gets the name of a call, and how often it was made, with this time.
type Rule = fn(&str, usize) -> Option<Fault>;

#[derive(Default)]
struct Content {
    /// The name and the head of each request.
    calls: Vec<(&'static str, String)>,
    /// The key and the parts of each upload.
    uploads: BTreeMap<String, (&'static str, BTreeMap<u32, Vec<u8>>)>,
    /// The parts of the object.
    object: Vec<Vec<u8>>,
}

fn after<'a>(head: &'a str, start: &str) -> Option<&'a str> {
    head.split_once(start)?.1.split([' ', '&', '\r']).next()
}

fn refused(status: u16, code: &str) -> (u16, String, Vec<u8>) {
    (status, String::new(), format!("<Error><Code>{code}</Code><Request>secret</Request></Error>").into())
}

impl Content {
    fn count(&self, call: &str) -> usize {
        self.calls.iter().filter(|(name, _)| *name == call).count()
    }

    fn answer(&mut self, head: &str, mut body: Vec<u8>, rule: Rule) -> Vec<u8> {
        let call =
            match (head.split(' ').next().unwrap(), head.contains("uploadId="), head.contains("uploads")) {
                ("POST", false, _) => "begin",
                ("POST", ..) => "complete",
                ("PUT", ..) => "part",
                ("GET", _, true) => "list",
                ("GET", ..) => "get",
                (_, true, _) => "abort",
                _ => "delete",
            };
        self.calls.push((call, head.to_owned()));
        let fault = rule(call, self.count(call));
        if let Some(Fault::Damages) = fault {
            body[0] ^= 1;
        }
        let (status, headers, mut answer) = match fault {
            Some(Fault::Refuses(status, code)) => refused(status, code),
            _ => self.carry_out(call, head, body),
        };
        let length = answer.len();
        let tag = self.object.len();
        match fault {
            Some(Fault::Silent) => return Vec::new(),
            Some(Fault::BreaksAfter(bytes)) => answer.truncate(bytes),
            _ => {}
        }
        [
            format!("HTTP/1.1 {status} -\r\ncontent-length: {length}\r\netag: v{tag}\r\n{headers}\r\n")
                .into(),
            answer,
        ]
        .concat()
    }

    fn carry_out(&mut self, call: &str, head: &str, body: Vec<u8>) -> (u16, String, Vec<u8>) {
        let id = after(head, "uploadId=").unwrap_or_default();
        let mut inside = "<ETag>e</ETag>".to_owned();
        match call {
            "part" | "complete" if !self.uploads.contains_key(id) => return refused(404, "NoSuchUpload"),
            "part" if after(head, "content-md5: ") != Some(&STANDARD.encode(Md5::digest(&body))) => {
                return refused(400, "BadDigest");
            }
            "part" => {
                let number = after(head, "partNumber=").unwrap().parse().unwrap();
                self.uploads.get_mut(id).unwrap().1.insert(number, body);
            }
            "begin" => {
                inside = format!("<UploadId>{}</UploadId>", self.calls.len());
                self.uploads.insert(self.calls.len().to_string(), (KEY, BTreeMap::new()));
            }
            "complete" => self.object = self.uploads.remove(id).unwrap().1.into_values().collect(),
            "list" => {
                inside.extend(self.uploads.iter().map(|(id, (key, _))| {
                    format!("<Upload><Key>{key}</Key><UploadId>{id}</UploadId></Upload>")
                }))
            }
            "abort" => drop(self.uploads.remove(id)),
            "delete" => self.object.clear(),
            _ if after(head, "if-match: v").is_some_and(|tag| tag != self.object.len().to_string()) => {
                return refused(412, "PreconditionFailed");
            }
            _ => {
                let all = self.object.concat();
                let Some(range) = after(head, "range: bytes=") else { return (200, String::new(), all) };
                let start: usize = range.split('-').next().unwrap().parse().unwrap();
                return (
                    206,
                    format!("content-range: bytes {start}-{}/{}\r\n", all.len() - 1, all.len()),
                    all[start..].into(),
                );
            }
        }
        (200, String::new(), format!("<Result>{inside}</Result>").into())
    }
}

async fn serve(stream: TcpStream, content: &Mutex<Content>, rule: Rule) {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    let mut body = vec![0; after(&head, "content-length: ").map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).await.unwrap();
    let answer = content.lock().unwrap().answer(&head, body, rule);
    stream.write_all(&answer).await.unwrap();
}

struct TestStore {
    url: String,
    content: Arc<Mutex<Content>>,
    meter: ProgressMeter,
    runtime: Runtime,
}

impl TestStore {
    fn start(rule: Rule) -> Self {
        let runtime = Runtime::new().unwrap();
        let content = Arc::new(Mutex::default());
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let served = Arc::clone(&content);
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                serve(stream, &served, rule).await;
            }
        });
        Self { url, content, meter: ProgressMeter::default(), runtime }
    }

    /// The store is also the proxy. Parts have 100 bytes, and each request has three attempts.
    fn object_at(&self, endpoint: &str, login: &str) -> Result<BucketObject> {
        let [endpoint, region, bucket, prefix, secret] =
            [endpoint, "eu", "backups", "", "backup/s3"].map(str::to_owned);
        let place = Bucket { endpoint, region, bucket, prefix, secret };
        let _inside = self.runtime.enter();
        let transport = Transport::new(
            &place,
            KEY,
            login,
            proxy::Matcher::builder().all(&self.url).build(),
            &self.meter,
        )?;
        let backoff = BackoffConfig { init_backoff: Duration::from_millis(1), ..RETRIES.backoff };
        let object =
            BucketObject::with(transport, KEY.into(), RetryConfig { backoff, max_retries: 2, ..RETRIES })?;
        Ok(BucketObject { min_part_bytes: 100, ..object })
    }

    fn object(&self) -> BucketObject {
        self.object_at(&self.url, "key:secret").unwrap()
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap()
    }

    fn upload(&self) -> Result<()> {
        self.object().upload(DataSize::default(), write_archive)
    }
}

fn archive() -> Vec<u8> {
    (0..=250).cycle().take(550).collect()
}

fn write_archive(to: &mut dyn Write) -> Result<()> {
    let written = archive().chunks(130).try_for_each(|piece| to.write_all(piece));
    written.map_err(|error| crate::failed("write", "the backup".as_ref(), error))
}

#[test]
fn only_the_request_that_failed_is_repeated_and_all_parts_have_one_size() {
    let store = TestStore::start(|call, count| match (call, count) {
        ("part", 2) => Some(Fault::Refuses(503, "SlowDown")),
        ("part", 4) => Some(Fault::Refuses(400, "RequestTimeout")),
        ("part", 6) => Some(Fault::Damages),
        ("part", 8) => Some(Fault::Silent),
        ("complete", 1) => Some(Fault::Refuses(200, "InternalError")),
        _ => None,
    });
    store.upload().unwrap();
    let content = store.content();
    assert_eq!(content.object, Vec::from_iter(archive().chunks(100)));
    assert_eq!(["begin", "part", "complete"].map(|call| content.count(call)), [1, 10, 2]);
}

#[test]
fn a_failed_upload_leaves_nothing_and_says_whether_another_one_can_succeed() {
    let cases: [(Rule, &str, usize, bool); 3] = [
        (|call, _| (call == "part").then_some(Fault::Refuses(403, "AccessDenied")), "AccessDenied", 1, true),
        (|call, _| (call == "part").then_some(Fault::Refuses(503, "SlowDown")), "SlowDown", 3, false),
        (|call, _| (call == "part").then_some(Fault::Refuses(404, "NoSuchUpload")), "NoSuchUpload", 1, false),
    ];
    for (rule, code, attempts, is_lasting) in cases {
        let store = TestStore::start(rule);
        let error = store.upload().unwrap_err();
        let content = store.content();
        assert!(error.reason.ends_with(&format!("for s3://backups/db/a.tar: {code}")), "{error}");
        assert_eq!((error.is_lasting, content.count("part")), (is_lasting, attempts), "{error}");
        assert!(content.object.is_empty() && content.uploads.is_empty());
    }
}

#[test]
fn an_upload_with_a_missing_part_is_never_completed() {
    let store = TestStore::start(|call, count| {
        ((call, count) == ("part", 2)).then_some(Fault::Refuses(403, "AccessDenied"))
    });
    let careless = |to: &mut dyn Write| Ok(write_archive(to).is_ok());
    assert!(store.object().upload(DataSize::default(), careless).is_err());
    assert_eq!(store.content().count("complete"), 0);
}

#[test]
fn cancelled_work_sends_only_the_abort() {
    let store = TestStore::start(|_, _| None);
    let error = store.object().upload(DataSize::default(), |to| {
        store.meter.cancel();
        write_archive(to)
    });
    assert_eq!(error.unwrap_err().reason, "the operation was canceled");
    assert_eq!(["part", "abort"].map(|call| store.content().count(call)), [0, 1]);
}

#[test]
fn the_next_attempt_or_the_removal_aborts_the_uploads_of_this_object_alone() {
    let store = TestStore::start(|call, count| ((call, count) == ("begin", 1)).then_some(Fault::Silent));
    for work in [TestStore::upload, |store: &TestStore| store.object().remove()] {
        let left = [("crashed", KEY), ("foreign", "db/a.tar.gz")];
        store.content().uploads.extend(left.map(|(id, key)| (id.to_owned(), (key, BTreeMap::new()))));
        work(&store).unwrap();
        assert_eq!(Vec::from_iter(store.content().uploads.keys()), ["foreign"]);
    }
    let store = TestStore::start(|call, _| (call == "list").then_some(Fault::Refuses(403, "AccessDenied")));
    store.upload().unwrap();
    assert_eq!(store.content().object.concat(), archive(), "the login need not be allowed to list uploads");
}

#[test]
fn a_download_continues_for_as_long_as_it_makes_progress() {
    let store = TestStore::start(|call, count| {
        (call == "get").then_some(Fault::BreaksAfter(if count <= 12 { 50 } else { 0 }))
    });
    store.upload().unwrap();
    let object = store.object();
    let mut read = Vec::new();
    object.download().unwrap().read_to_end(&mut read).unwrap();
    assert_eq!((read, store.content().count("get")), (archive(), 11));
    assert!(object.download().unwrap().read_to_end(&mut Vec::new()).is_err(), "a part is not the whole");
}

#[test]
fn a_download_never_continues_in_another_version_of_its_object() {
    let store = TestStore::start(|call, _| (call == "get").then_some(Fault::BreaksAfter(300)));
    store.upload().unwrap();
    let object = store.object();
    let mut download = object.download().unwrap();
    store.content().object = vec![vec![0; 550]];
    let error = download.read_to_end(&mut Vec::new()).unwrap_err();
    assert!(error.to_string().contains("PreconditionFailed"), "{error}");
}

#[test]
fn requests_have_the_session_token_and_pass_the_proxy_unless_the_store_is_local() {
    let store = TestStore::start(|_, _| None);
    store.object_at("http://user@Store.invalid:80/s3?a", "key:se:cret\r\ntoken\n").unwrap().remove().unwrap();
    let head = std::mem::take(&mut store.content().calls).remove(0).1;
    assert!(head.starts_with("DELETE http://store.invalid/s3/backups/db/a.tar "), "{head}");
    assert_eq!(
        ["host: ", "x-amz-security-token: "].map(|name| after(&head, name)),
        ["store.invalid", "token"].map(Some)
    );
    store.object().remove().unwrap();
    assert!(store.content().calls[0].1.starts_with("DELETE /backups/db/a.tar "));
}

#[test]
fn a_malformed_login_or_place_is_refused_without_showing_the_login() {
    let store = TestStore::start(|_, _| None);
    for (endpoint, login, named) in [
        (store.url.as_str(), "hunter2", "backup/s3"),
        (&store.url, "k\u{7}y:hunter2", "backup/s3"),
        (&store.url, "key:hunter2\ntoken\nmore", "backup/s3"),
        ("store.invalid:9000", "key:hunter2", "https://"),
    ] {
        let error = store.object_at(endpoint, login).err().unwrap();
        assert!(
            error.is_lasting && error.reason.contains(named) && !error.reason.contains("hunter2"),
            "{error}"
        );
    }
    assert_eq!(key_of("./a b/x/../#1.tar").unwrap().as_ref(), "a b/#1.tar");
}

#[test]
fn a_large_volume_gets_parts_that_have_room_for_it() {
    for (bytes, files) in [(2 << 40, 1), (0, 200_000_000)] {
        let room = part_bytes(DataSize { bytes, files, ..DataSize::default() }) * MAX_PARTS;
        assert!(room as u64 > bytes + files * 2_048, "{bytes} bytes in {files} files");
    }
}
