//! Kills the node, fills the backup destination and deletes a pack file. Afterward, each listed backup must restore
//! completely or be reported as damaged.
//!
//! `MESITA_SEED` repeats the random choices of a run.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use super::restic::{Restic, has_restic};
use super::shop::{STORE, Shop, number_of, snapshot_of};
use super::tree::{Description, KIB, MIB, describe, paths_under, write_random};
use crate::kills::{Rng, seed};
use crate::support::{DEADLINE, Foreground, now, wait_for};

/// The interval at which a repository is watched. Some steps of a backup take only a few milliseconds.
const WATCH_INTERVAL: Duration = Duration::from_millis(1);
/// The size of the backup destination that gets full.
const DISK_BYTES: u64 = 16 * MIB;
const DAMAGED: &str = "the backup is damaged";

/// A change in one of a repository's directories.
#[derive(Clone, Copy, Debug)]
enum Event {
    Created(&'static str),
    Removed(&'static str),
}

/// The steps of a backup. Only the first backup creates a key.
const BACKUP_EVENTS: [Event; 5] = [
    Event::Created("keys"),
    Event::Created("locks"),
    Event::Created("data"),
    Event::Created("index"),
    Event::Created("snapshots"),
];
/// The steps of a removal and its prune.
const REMOVAL_EVENTS: [Event; 4] =
    [Event::Created("locks"), Event::Removed("snapshots"), Event::Created("index"), Event::Removed("data")];

/// A shop that backs up to a directory, and what its backups must contain.
struct Scenario {
    shop: Shop,
    rng: Rng,
    /// By backup number.
    expected: BTreeMap<u64, Description>,
}

impl Scenario {
    /// `None` if the test is skipped.
    fn start() -> Option<Self> {
        let shop = has_restic().then(|| Shop::with_app(json!({})))??;
        let seed = seed();
        eprintln!("MESITA_SEED={seed}");
        let mut rng = Rng::new(seed);
        fs::create_dir(shop.data.join("uploads")).expect("created");
        write_random(&shop.data.join("unchanged"), 16 * KIB, &mut rng);
        shop.wait_until_idle();
        Some(Self { shop, rng, expected: BTreeMap::new() })
    }

    /// Gives the next backup data that only it needs, and data that later backups need too.
    fn change_files(&mut self) {
        let upload = format!("uploads/{:016x}", self.rng.below(u64::MAX));
        write_random(&self.shop.data.join(upload), 4 * KIB, &mut self.rng);
        write_random(&self.shop.data.join("rewritten"), 512 * KIB, &mut self.rng);
    }

    /// Records that the latest backup is new and has the volume's current files. Returns its number.
    fn expect_new_backup(&mut self) -> u64 {
        let latest = self.shop.backups().last().map(number_of);
        let Some(number) = latest.filter(|number| !self.expected.contains_key(number)) else {
            panic!("no new backup is listed: {}", self.shop.run("volume transfers"));
        };
        self.expected.insert(number, describe(&self.shop.data));
        number
    }

    fn change_and_back_up(&mut self) -> u64 {
        self.change_files();
        self.shop.run("volume backup DATA");
        self.expect_new_backup()
    }

    /// The files under one of the repository's directories. The repository need not exist yet.
    fn repository_files(&self, directory: &str) -> BTreeSet<PathBuf> {
        let repositories = fs::read_dir(self.shop.path(STORE)).into_iter().flatten().flatten();
        let paths = repositories.flat_map(|repository| paths_under(&repository.path().join(directory)));
        paths.filter(|path| path.is_file()).collect()
    }

    /// Removes the largest pack that is not one of these. It has the contents of the files.
    fn remove_new_contents(&self, earlier_packs: &BTreeSet<PathBuf>) {
        let packs = self.repository_files("data");
        let largest =
            packs.difference(earlier_packs).max_by_key(|path| path.metadata().expect("a size").len());
        fs::remove_file(largest.expect("a pack")).expect("removed");
    }

    /// Runs a command, and kills the node a random time after the event. Then restarts the node, and waits until it has
    /// finished the operation. Returns `false` if the command finished before the node could be killed.
    fn interrupt(&mut self, line: &str, event: Event) -> bool {
        let (Event::Created(directory) | Event::Removed(directory)) = event;
        let before = self.repository_files(directory);
        // Short delays are the most likely.
        let longest_delay = 1_u64 << self.rng.below(6);
        let delay = self.rng.below(longest_delay);
        let (mut client, started) = (Foreground::start(self.shop.command(line)), now());
        let mut polls_since_event = 0;
        while polls_since_event <= delay {
            std::thread::park_timeout(WATCH_INTERVAL);
            if let Some(status) = client.0.try_wait().expect("our own child") {
                assert!(status.success(), "{line}: {status}");
                eprintln!("{line}: finished before the kill at {event:?}");
                return false;
            }
            assert!(started.elapsed() < DEADLINE, "{line} hangs before {event:?}");
            let present = self.repository_files(directory);
            let has_happened = match event {
                Event::Created(_) => !present.is_subset(&before),
                Event::Removed(_) => !present.is_superset(&before),
            };
            if has_happened || polls_since_event > 0 {
                polls_since_event += 1;
            }
        }
        // `Node::kill` starts a program, which takes longer than some steps.
        for child in [&mut self.shop.node.child, &mut client.0] {
            child.kill().and_then(|()| child.wait()).expect("killed");
        }
        eprintln!("{line}: killed the node {delay} polls after {event:?}");
        self.shop.restart_node();
        self.shop.wait_until_idle();
        true
    }

    /// The numbers of the listed backups that are reported as damaged.
    fn damaged(&self) -> Vec<u64> {
        let mut damaged = Vec::new();
        for backup in self.shop.backups() {
            if let Some(failure) = backup["verificationFailure"].as_str() {
                assert!(failure.starts_with(DAMAGED), "{backup}");
                damaged.push(number_of(&backup));
            }
        }
        damaged
    }

    /// Checks that exactly these backups are reported as damaged, and that all others restore completely.
    fn check_backups(&self, damaged: &[u64]) {
        let shop = &self.shop;
        let listed = Vec::from_iter(shop.backups().iter().map(number_of));
        assert_eq!(listed, Vec::from_iter(self.expected.keys().copied()));
        assert_eq!(self.damaged(), damaged);
        let status = shop.run("cluster status");
        assert_eq!(status.contains("is damaged"), !damaged.is_empty(), "{status}");
        for (number, files) in &self.expected {
            let restore = format!("volume restore DATA --yes --from {number}");
            // Otherwise, a restore of the latest backup could pass without doing anything.
            fs::write(shop.data.join("newer"), "not in any backup").expect("written");
            if damaged.contains(number) {
                let before = describe(&shop.data);
                shop.assert_fails(&restore, &[DAMAGED]);
                assert_eq!(describe(&shop.data), before, "backup {number} must not replace anything");
            } else {
                shop.run(&restore);
                assert_eq!(&describe(&shop.data), files, "backup {number}");
            }
        }
    }

    /// Checks that restic finds no errors, and exactly one snapshot for each listed backup.
    fn check_with_restic(&self) {
        let restic = Restic::in_directory(&self.shop, &self.shop.path(STORE));
        restic.check();
        let backups = self.shop.backups();
        let mut listed = Vec::from_iter(backups.iter().map(|backup| snapshot_of(backup).1));
        listed.sort_unstable();
        assert_eq!(restic.tags(), listed);
    }
}

#[test]
fn all_backups_restore_after_kills_during_backups_and_prunes() {
    let Some(mut scenario) = Scenario::start() else { return };
    let mut kills = 0;
    for event in BACKUP_EVENTS {
        scenario.change_files();
        kills += u32::from(scenario.interrupt("volume backup DATA", event));
        scenario.expect_new_backup();
    }
    assert!(kills > 0, "no backup was interrupted");
    scenario.check_backups(&[]);

    kills = 0;
    for event in REMOVAL_EVENTS {
        let count = u64::try_from(scenario.expected.len()).expect("few");
        let position = usize::try_from(scenario.rng.below(count)).expect("few");
        let number = *scenario.expected.keys().nth(position).expect("a backup");
        kills += u32::from(scenario.interrupt(&format!("volume backups --rm {number} --yes"), event));
        // A leader that finds the node down lists the backup again, with the reason.
        if let Some(backup) = scenario.shop.backups().iter().find(|backup| number_of(backup) == number) {
            assert!(backup["removalFailure"].is_string(), "{backup}");
            scenario.shop.remove_backup(number);
        }
        scenario.expected.remove(&number);
    }
    assert!(kills > 0, "no removal was interrupted");
    // This backup would report damage, and must not rely on data that a prune has deleted.
    scenario.change_and_back_up();
    scenario.check_backups(&[]);
    scenario.check_with_restic();
}

/// A small file system in memory, which is unmounted on drop.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(path: &Path) -> Self {
        fs::create_dir_all(path).expect("created");
        let size = format!("size={DISK_BYTES}");
        let status = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(path).status();
        assert!(status.expect("mount runs").success());
        Self(path.to_owned())
    }

    /// Creates a file that takes all free space.
    fn fill(&self) -> File {
        let mut file = File::create(self.0.join("ballast")).expect("created");
        let error = io::copy(&mut io::repeat(7).take(DISK_BYTES), &mut file).expect_err("it does not fit");
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        file
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let status = Command::new("umount").arg("--lazy").arg(&self.0).status();
        assert!(std::thread::panicking() || status.is_ok_and(|status| status.success()));
    }
}

#[test]
fn a_full_destination_fails_the_backup_and_damages_nothing() {
    let Some(mut scenario) = Scenario::start() else { return };
    let disk = SmallDisk::mount(&scenario.shop.path(STORE));
    scenario.change_and_back_up();
    let ballast = disk.fill();
    let full_size = ballast.metadata().expect("a size").len();
    // A restore must work although not even its lock fits.
    scenario.check_backups(&[]);

    // First nothing fits, and then only a part of the new data.
    for free in [0, (32 + scenario.rng.below(400)) * KIB] {
        ballast.set_len(full_size - free).expect("truncated");
        scenario.change_files();
        scenario.shop.assert_fails("volume backup DATA", &["space"]);
    }
    ballast.set_len(0).expect("truncated");
    // The files are the same as in the failed backup, whose data must not be treated as stored.
    scenario.shop.run("volume backup DATA");
    scenario.expect_new_backup();
    scenario.check_backups(&[]);
    scenario.check_with_restic();
}

#[test]
fn a_deleted_pack_file_damages_only_the_backup_that_needs_it() {
    let Some(mut scenario) = Scenario::start() else { return };
    scenario.change_and_back_up();
    let earlier_packs = scenario.repository_files("data");
    let number = scenario.change_and_back_up();
    assert!(scenario.damaged().is_empty());
    // The next backup can upload only the smaller file again.
    scenario.remove_new_contents(&earlier_packs);

    scenario.change_and_back_up();
    let warning = format!("backup {number} of {} is damaged", scenario.shop.volume);
    wait_for("the warning", || scenario.shop.run("cluster status").contains(&warning).then_some(()));
    let table = scenario.shop.run("volume backups");
    let row = table.lines().find(|line| line.trim_start().starts_with(&format!("{number} ")));
    assert!(row.is_some_and(|row| row.contains("damaged")), "{table}");
    scenario.check_backups(&[number]);

    scenario.shop.remove_backup(number);
    scenario.expected.remove(&number);
    scenario.check_backups(&[]);
    scenario.check_with_restic();
}

#[test]
fn a_backup_that_restic_has_truncated_is_damaged_and_does_not_affect_later_ones() {
    let Some(mut scenario) = Scenario::start() else { return };
    scenario.change_and_back_up();
    let earlier_packs = scenario.repository_files("data");
    scenario.change_files();
    // A backup reuses a directory of its parent only if the directory had not changed for two seconds.
    let changed = fs::metadata(scenario.shop.data.join("rewritten")).and_then(|file| file.modified());
    let changed = changed.expect("a time");
    wait_for("the files to settle", || (changed.elapsed().ok()?.as_secs() > 3).then_some(()));
    scenario.shop.run("volume backup DATA");
    let truncated = scenario.expect_new_backup();
    scenario.remove_new_contents(&earlier_packs);
    Restic::in_directory(&scenario.shop, &scenario.shop.path(STORE)).repair();

    scenario.shop.run("volume backup DATA");
    scenario.expect_new_backup();
    wait_for("the damage", || (scenario.damaged() == [truncated]).then_some(()));
    scenario.check_backups(&[truncated]);
}
