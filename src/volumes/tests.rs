//! Copies real directories over a link, and compares the results using tools that share no code with this crate.

mod extreme_files;

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use mesita_api::interfaces::volumes::Connection;
use mesita_api::volume_orders::{DataSize, TransferError};
use mesita_base::rng::Rng;
use rustix::fs::XattrFlags;

use crate::apply::Applier;
use crate::entry::{Entry, FileKind};
use crate::{
    Place, ProgressMeter, Result, SentFiles, UnknownFiles, archive, copy_final, copy_live, link, receive,
    remove_tree,
};

struct Machines {
    folder: tempfile::TempDir,
    source: PathBuf,
    target: Place,
}

impl Machines {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a directory");
        let source = folder.path().join("source");
        fs::create_dir(&source).expect("made");
        let target =
            Place { data: folder.path().join("target/data"), workspace: folder.path().join("target/work") };
        Self { folder, source, target }
    }

    async fn send_over<T: Send + 'static>(
        &self,
        (near, far): (Connection, Connection),
        epoch: u64,
        work: impl FnOnce(link::Link, &Path, &Path) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let target = self.target.clone();
        let unknown = if epoch > 1 { UnknownFiles::Replace } else { UnknownFiles::Refuse };
        let source = self.source.clone();
        let spool = self.folder.path().to_owned();
        let sending = link::run(near, move |link| work(link, &source, &spool));
        tokio::join!(
            sending,
            link::run(far, move |link| receive(link, &target, epoch, unknown, crate::Staging::install))
        )
        .0
    }

    async fn live(&self, epoch: u64) -> Result<Option<SentFiles>> {
        self.send_over(link::pipe(), epoch, live_copy).await
    }

    async fn last(&self, epoch: u64, sent: Option<SentFiles>) -> Result<DataSize> {
        self.send_over(link::pipe(), epoch, |link, root, spool| {
            copy_final(link, root, spool, sent, &ProgressMeter::default())
        })
        .await
    }

    fn archive(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let size = archive::write(
            &[("data".to_owned(), self.source.clone())],
            &mut bytes,
            &ProgressMeter::default(),
        );
        assert_eq!(size.expect("written").bytes, bytes.len() as u64);
        bytes
    }

    fn unpack(&self, mut bytes: &[u8], name: &str) -> Result<PathBuf> {
        let root = self.folder.path().join("unpacked");
        remove_tree(&root).and_then(|()| fs::create_dir(&root)).expect("made");
        archive::read(&mut bytes, &[(name.to_owned(), root.clone())], &ProgressMeter::default()).map(|_| root)
    }
}

fn live_copy(link: link::Link, root: &Path, spool: &Path) -> Result<Option<SentFiles>> {
    copy_live(link, root, spool, &ProgressMeter::default())
}

/// Everything about the files below a directory that a copy must keep.
pub(crate) fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    let mut open = vec![root.to_owned()];
    let mut inodes = BTreeMap::new();
    while let Some(path) = open.pop() {
        let status = fs::symlink_metadata(&path).expect("there");
        let own = path.strip_prefix(root).expect("below").to_owned();
        let content = if status.is_dir() {
            let mut names: Vec<_> =
                fs::read_dir(&path).expect("read").map(|entry| entry.expect("read").path()).collect();
            names.sort();
            open.extend(names);
            String::new()
        } else if status.is_file() {
            let content = ring::digest::digest(&ring::digest::SHA256, &fs::read(&path).expect("read"));
            format!("{content:?} {:?}", inodes.entry(status.ino()).or_insert_with(|| own.clone()))
        } else {
            format!("{:?} {}", fs::read_link(&path).ok().map(PathBuf::into_os_string), status.rdev())
        };
        let attributes = ["user.plain", "user.lines"].map(|name| {
            let mut value = [0; 16];
            rustix::fs::lgetxattr(&path, name, &mut value).ok().map(|length| value[..length].to_vec())
        });
        let owner = (status.uid(), status.gid());
        let time = (status.mtime(), status.mtime_nsec());
        found.insert(own, format!("{:o} {owner:?} {time:?} {attributes:?} {content}", status.mode()));
    }
    found
}

pub(crate) fn fill_with_everything(root: &Path) {
    let long = "n".repeat(150);
    fs::create_dir_all(root.join("a/deep").join(&long)).expect("made");
    fs::write(root.join("a/deep").join(&long).join(&long), "long").expect("written");
    fs::write(root.join("a.b"), vec![7; 200_000]).expect("written");
    fs::write(root.join("zeros"), vec![0; 300_000]).expect("written");
    fs::write(root.join(std::ffi::OsStr::from_bytes(b"odd \xff\n")), "").expect("written");
    let sparse = File::create(root.join("sparse")).expect("made");
    sparse.write_all_at(b"island", 5_000_000).and_then(|()| sparse.set_len(20_000_000)).expect("written");
    sparse.set_modified(SystemTime::UNIX_EPOCH + Duration::new(1_000_000, 123)).expect("set");
    fs::hard_link(root.join("a.b"), root.join("a/second")).expect("linked");
    symlink("/etc//./passwd", root.join("outside"))
        .and_then(|()| symlink(&long, root.join("long")))
        .expect("linked");
    nix::unistd::mkfifo(&root.join("pipe"), nix::sys::stat::Mode::S_IRWXU).expect("made");
    rustix::fs::setxattr(root.join("a.b"), "user.plain", b"v\0=", XattrFlags::empty()).expect("set");
    rustix::fs::setxattr(root.join("a"), "user.lines", b"1\n2", XattrFlags::empty()).expect("set");
    if mesita_os::users::own().uid == 0 {
        ["", "a.b", "outside", "pipe"]
            .iter()
            .try_for_each(|name| lchown(root.join(name), Some(999), Some(70_000)))
            .expect("owned");
    }
    for (name, mode) in [("a.b", 0o4451), ("a/deep", 0o2555), ("", 0o1750)] {
        fs::set_permissions(root.join(name), Permissions::from_mode(mode)).expect("set");
    }
}

pub(crate) fn assert_has_everything(source: &Path, copy: &Path) {
    assert_eq!(describe(copy), describe(source));
    let allocated = |name: &str| fs::metadata(copy.join(name)).expect("there").blocks() * 512;
    assert!(allocated("sparse") <= 16_384, "the holes are filled");
    assert!(allocated("zeros") >= 300_000, "zeros have become holes");
}

#[tokio::test]
async fn a_move_keeps_everything_about_the_files() {
    let machines = Machines::new();
    fill_with_everything(&machines.source);
    let sent = machines.live(1).await.expect("copied");
    assert!(!machines.target.data.exists(), "only a complete copy becomes the volume");
    machines.last(1, sent).await.expect("copied");
    assert_has_everything(&machines.source, &machines.target.data);
}

#[test]
fn an_archive_keeps_everything_about_the_files() {
    let machines = Machines::new();
    fill_with_everything(&machines.source);
    let bytes = machines.archive();
    assert!(bytes.len() < 1_000_000, "the archive has the holes");
    assert_has_everything(&machines.source, &machines.unpack(&bytes, "another name").expect("unpacked"));
    let file = machines.folder.path().join("backup.tar");
    fs::write(&file, bytes).expect("written");
    let unpacked = std::process::Command::new("tar")
        .arg("-xOf")
        .arg(file)
        .arg("data/sparse")
        .output()
        .expect("tar runs");
    assert!(
        unpacked.status.success()
            && unpacked.stdout == fs::read(machines.source.join("sparse")).expect("read")
    );
}

#[test]
fn any_damage_of_an_archive_is_found() {
    let machines = Machines::new();
    fs::write(machines.source.join("file"), "content").expect("written");
    let bytes = machines.archive();
    let changed = (0..bytes.len()).step_by(7).map(|at| {
        let mut changed = bytes.clone();
        changed[at] ^= 0x10;
        changed
    });
    let cut = (0..bytes.len()).step_by(128).map(|length| bytes[..length].to_vec());
    for damaged in changed.chain(cut).chain([[&bytes[..], b"\0"].concat()]) {
        let error =
            archive::read(&mut damaged.as_slice(), &[], &ProgressMeter::default()).expect_err("refused");
        assert!(error.is_lasting && error.reason.contains("the backup"), "{error}");
    }
}

/// Changes a few files, whose names collide often.
fn change_randomly(root: &Path, rng: &mut Rng) {
    for _ in 0..rng.below(12) {
        let names = ["a", "a.b", "a0", "b"];
        let mut draw = || {
            (0..=rng.below(3)).fold(root.to_owned(), |path, _| {
                path.join(names[usize::try_from(rng.below(4)).expect("small")])
            })
        };
        let path = draw();
        let other = draw();
        let offset = rng.below(300_000);
        let byte = u8::try_from(rng.below(3)).expect("small");
        let open = || File::options().write(true).create(true).truncate(false).open(&path);
        // Many of these are impossible with the present files.
        let _ = match rng.below(9) {
            0 | 1 => fs::create_dir_all(&path),
            2 | 3 => open().and_then(|file| file.write_all_at(&vec![byte; 100_000], offset)),
            4 => {
                open().and_then(|file| file.set_len(offset % 2 * offset).and_then(|()| file.set_len(offset)))
            }
            5 => remove_tree(&path),
            6 => fs::rename(&other, &path),
            7 if other.is_file() => fs::hard_link(&other, &path),
            _ => symlink("/nowhere/at/all", &path),
        };
    }
}

#[tokio::test]
async fn changes_between_the_passes_arrive() {
    for seed in 0..8 {
        let machines = Machines::new();
        let mut rng = Rng::new(seed);
        for epoch in 1..4 {
            let mut sent = None;
            for _ in 0..2 {
                (0..3).for_each(|_| change_randomly(&machines.source, &mut rng));
                sent = machines.live(epoch).await.expect("copied");
            }
            (0..3).for_each(|_| change_randomly(&machines.source, &mut rng));
            machines.last(epoch, sent.filter(|_| epoch != 2)).await.expect("copied");
            assert_eq!(
                describe(&machines.target.data),
                describe(&machines.source),
                "seed {seed}, epoch {epoch}"
            );
        }
    }
}

#[tokio::test]
async fn a_service_that_keeps_changing_its_files_does_not_break_the_copy() {
    for seed in 0..8 {
        let machines = Machines::new();
        let root = machines.source.clone();
        let (running, has_ended) = std::sync::mpsc::channel::<()>();
        let service = std::thread::spawn(move || {
            let mut rng = Rng::new(seed);
            while has_ended.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty) {
                change_randomly(&root, &mut rng);
            }
        });
        let mut sent = None;
        for _ in 0..3 {
            sent = machines.live(1).await.expect("copied");
        }
        drop(running);
        service.join().expect("it ends");
        machines.last(1, sent).await.expect("copied");
        assert_eq!(describe(&machines.target.data), describe(&machines.source), "seed {seed}");
    }
}

#[tokio::test]
async fn the_last_pass_finds_each_change_of_a_settled_file_and_reads_no_other() {
    let machines = Machines::new();
    let path = |name: &str| machines.source.join(name);
    fill_with_everything(&machines.source);
    for name in ["content", "attribute", "link", "same"] {
        fs::write(path(name), "before").expect("written");
    }
    let status = fs::metadata(path("content")).expect("there");
    // Only files that have not changed for a while can be skipped.
    while crate::walk::seconds_before_now(crate::walk::TIME_MARGIN) <= status.ctime() + 1 {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let sent = machines.live(1).await.expect("copied");
    let file = File::options().write(true).open(path("content")).expect("opened");
    file.write_all_at(b"after!", 0).and_then(|()| file.set_modified(status.modified()?)).expect("written");
    rustix::fs::setxattr(path("attribute"), "user.plain", b"new", XattrFlags::empty()).expect("set");
    fs::hard_link(path("link"), path("earlier link")).expect("linked");
    #[cfg(target_os = "linux")]
    let opened = {
        use rustix::fs::inotify::{CreateFlags, WatchFlags, add_watch, init};
        let events = init(CreateFlags::NONBLOCK).expect("inotify");
        for file in [path("same"), path("a.b")] {
            add_watch(&events, file, WatchFlags::OPEN).expect("watched");
        }
        File::from(events)
    };
    machines.last(1, sent).await.expect("copied");
    #[cfg(target_os = "linux")]
    std::io::Read::read(&mut &opened, &mut [0; 256]).expect_err("an unchanged file was opened");
    assert_has_everything(&machines.source, &machines.target.data);
}

#[tokio::test]
async fn a_block_that_is_damaged_on_its_way_is_found_while_the_service_runs() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let machines = Machines::new();
    fs::write(machines.source.join("file"), [b'#'; 1_000]).expect("written");
    let (near, before) = link::pipe();
    let (after, far) = link::pipe();
    let (mut sent, mut answers) = tokio::io::split(before);
    let (mut answered, mut passed_on) = tokio::io::split(after);
    let damage = async move {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(length @ 1..) = sent.read(&mut buffer).await {
            if let Some(at) = buffer[..length].windows(100).position(|bytes| bytes == [b'#'; 100]) {
                buffer[at + 50] = b'?';
            }
            passed_on.write_all(&buffer[..length]).await?;
        }
        passed_on.shutdown().await
    };
    tokio::spawn(damage);
    tokio::spawn(
        async move { tokio::io::copy(&mut answered, &mut answers).await.and(answers.shutdown().await) },
    );
    let error = machines.send_over((near, far), 1, live_copy).await.expect_err("found");
    assert!(error.reason.contains("differs") && !error.is_lasting, "{error}");
    machines.last(1, machines.live(1).await.expect("mended")).await.expect("copied");
    assert_eq!(describe(&machines.target.data), describe(&machines.source));
}

#[tokio::test]
async fn a_copy_that_differs_is_not_installed() {
    let machines = Machines::new();
    fs::write(machines.source.join("file"), "right").expect("written");
    let sent = machines.live(1).await.expect("copied");
    let copy =
        File::options().write(true).open(machines.target.workspace.join("incoming/file")).expect("opened");
    let time = copy.metadata().and_then(|status| status.modified()).expect("a time");
    copy.write_all_at(b"wrong", 0).and_then(|()| copy.set_modified(time)).expect("written");
    let error = machines.last(1, sent).await.expect_err("found");
    assert!(
        error.reason.contains("differs") && !error.is_lasting && !machines.target.data.exists(),
        "{error}"
    );
    machines.last(1, None).await.expect("the next attempt mends it");
    assert_eq!(fs::read(machines.target.data.join("file")).expect("read"), b"right");
}

#[tokio::test]
async fn late_orders_and_unknown_data_are_refused() {
    let machines = Machines::new();
    let file = machines.target.data.join("file");
    fs::write(machines.source.join("file"), "old").expect("written");
    fs::create_dir_all(&machines.target.data).and_then(|()| fs::write(&file, "unknown")).expect("written");
    let error = machines.live(1).await.expect_err("it may not replace that");
    assert!(error.is_lasting && error.reason.contains("does not track"), "{error}");
    machines.last(3, None).await.expect("copied");
    fs::write(&file, "new").expect("the service writes");
    machines.last(3, None).await.expect("it is done already");
    machines.last(2, None).await.expect_err("an earlier attempt");
    machines.target.discard(3).expect("discarded");
    machines.live(4).await.expect("copied");
    machines.target.discard(4).expect("discarded");
    machines.last(4, None).await.expect_err("it was given up");
    assert_eq!(fs::read(&file).expect("read"), b"new");
}

#[test]
fn an_installation_survives_a_crash_after_each_rename() {
    for renames in 0..=2 {
        let place = &Machines::new();
        let Place { data, workspace } = &place.target;
        fs::create_dir_all(data).and_then(|()| fs::write(data.join("file"), "old")).expect("written");
        let mut staging = place.target.lock_for(1).expect("claimed");
        let incoming = staging.open_empty(UnknownFiles::Replace).expect("opened");
        fs::write(incoming.join("file"), "new").expect("written");
        staging.install().expect_err("it is not complete");
        staging.seal().expect("sealed");
        drop(staging);
        let steps = [(data.clone(), workspace.join("replaced")), (incoming, data.clone())];
        steps.iter().take(renames).try_for_each(|(from, to)| fs::rename(from, to)).expect("renamed");
        for _ in 0..2 {
            place.target.lock_for(1).and_then(|mut staging| staging.install()).expect("installed");
            assert_eq!(fs::read(data.join("file")).expect("read"), b"new", "after {renames} renames");
        }
    }
}

#[test]
fn no_entry_leads_out_of_the_volume() {
    let machines = Machines::new();
    let secret = machines.folder.path().join("secret");
    fs::write(&secret, "secret").expect("written");
    let entry = |kind: FileKind, path: &str, target: &str| {
        let own = mesita_os::users::own();
        Entry {
            kind: kind.into(),
            path: path.into(),
            target: target.into(),
            uid: own.uid,
            gid: own.gid,
            mode: 0o700,
            ..Entry::default()
        }
    };
    for bad in [
        entry(FileKind::Regular, "../secret", ""),
        entry(FileKind::Regular, "/secret", ""),
        entry(FileKind::Regular, "up/secret", ""),
        entry(FileKind::Regular, "file", ""),
        entry(FileKind::Directory, "up", ""),
        entry(FileKind::HardLink, "link", "up/secret"),
        entry(FileKind::HardLink, "link", "../secret"),
    ] {
        let mut applier = Applier::new(&machines.source);
        let harmless = [
            entry(FileKind::Directory, "", ""),
            entry(FileKind::Symlink, "file", "../secret"),
            entry(FileKind::Symlink, "up", ".."),
        ];
        harmless.into_iter().try_for_each(|one| applier.put(one)).expect("applied");
        let refusal: TransferError = applier.put(bad.clone()).expect_err(&format!("{bad:?}"));
        assert!(refusal.is_lasting);
    }
    assert_eq!(fs::metadata(&secret).map(|status| (status.len(), status.nlink())).ok(), Some((6, 1)));
}

/// Reads an archive of volumes with these names into others. Returns the name of the source that each target has got.
fn sources_of_targets(sources: &[&str], targets: &[&str]) -> Result<Vec<String>> {
    let folder = tempfile::tempdir().expect("a folder");
    let volume = |name: &&str| ((*name).to_owned(), tempfile::tempdir_in(&folder).expect("made").keep());
    let sources: Vec<_> = sources.iter().map(volume).collect();
    sources.iter().for_each(|(name, root)| fs::write(root.join("name"), name).expect("written"));
    let mut bytes = Vec::new();
    archive::write(&sources, &mut bytes, &ProgressMeter::default()).expect("written");
    let targets: Vec<_> = targets.iter().map(volume).collect();
    archive::read(&mut bytes.as_slice(), &targets, &ProgressMeter::default())?;
    Ok(targets.iter().map(|(_, root)| fs::read_to_string(root.join("name")).unwrap_or_default()).collect())
}

#[test]
fn an_archive_of_two_volumes_fills_those_of_another_replica_or_project() {
    for (sources, targets) in [
        (["disk1-2", "disk2-2"], ["disk1-10", "disk2-10"]),
        (["shop_data", "shop_uploads"], ["my_store_data", "my_store_uploads"]),
        (["blog_pages", "blog_files"], ["blog_text", "blog_files"]),
        (["shop_db_data", "shop_web_data"], ["store_db_data", "store_web_data"]),
    ] {
        assert_eq!(sources_of_targets(&sources, &targets).expect("read"), sources);
    }
}

#[test]
fn an_archive_is_refused_if_its_volumes_do_not_fit_one_to_one() {
    for (sources, targets) in [
        (["disk1-2", "disk2-2"], &["disk3-2"][..]),
        (["disk1-2", "disk2-2"], &["disk1-x"]),
        (["shop_db_data", "shop_web_data"], &["store_data"]),
        (["shop_data", "shop_uploads"], &["shop_data", "shop_more_data"]),
        (["blog_files", "blog_pages"], &["blog_files", "blog_text"]),
        (["blog_pages", "blog_files"], &["blog_text", "blog_images"]),
    ] {
        let refusal = sources_of_targets(&sources, targets).expect_err("refused").reason;
        assert!(refusal.contains("no data for the volume"), "{refusal}");
    }
}
