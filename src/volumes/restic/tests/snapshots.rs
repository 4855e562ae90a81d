//! Tests what a snapshot contains, and what it costs.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, SystemTime};

use super::{Fixture, noise};
use crate::restic::storage::{Directory, Storage as _};
use crate::restic::{SnapshotReader, upload};
use crate::tests::{assert_has_everything, describe, fill_with_everything};
use crate::{ProgressMeter, contents};

#[test]
fn a_snapshot_keeps_everything_about_the_files() {
    let fixture = Fixture::new();
    fill_with_everything(&fixture.source);
    // Unoptimized chunking is slow.
    File::options().write(true).open(fixture.source.join("sparse")).unwrap().set_len(5_100_000).unwrap();
    let before_1970 = SystemTime::UNIX_EPOCH - Duration::new(1_000, 250);
    File::create(fixture.source.join("quoted \"\\")).unwrap().set_modified(before_1970).unwrap();
    fixture.back_up("one").unwrap();
    assert_has_everything(&fixture.source, &fixture.restore("one").unwrap());
    assert!(fixture.stored_bytes() < 100_000);
    assert_eq!(fixture.files("locks").len(), 0);
}

#[test]
fn a_backup_reads_and_adds_only_what_has_changed() {
    let fixture = Fixture::new();
    fixture.write("old/large", noise(1, 400_000));
    fixture.settle();
    assert!(fixture.back_up("one").unwrap().added_bytes > Some(400_000));
    let first = describe(&fixture.source);

    let draft = fixture.upload("two").unwrap();
    assert!(fixture.meter.read().bytes < 1_000, "the unchanged file was read");
    let report = fixture.publish(&fixture.capture(&draft).unwrap(), Some(draft)).unwrap();
    assert_eq!(report.added_bytes, Some(0));

    fixture.write("copy", noise(1, 400_000));
    fixture.write("new", noise(2, 10_000));
    let report = fixture.back_up("three").unwrap();
    assert!((10_000..15_000).contains(&report.added_bytes.unwrap()), "{report:?}");
    assert_eq!(report.tags.unwrap(), ["one", "two", "three"].map(str::to_owned).into());
    fixture.assert_restores_source("three");
    assert_eq!(describe(&fixture.restore("one").unwrap()), first);
}

#[test]
fn a_file_that_is_rewritten_with_its_old_size_and_mtime_is_noticed() {
    let fixture = Fixture::new();
    let rewrite = |content: &str| {
        fixture.write("file", content);
        File::open(fixture.source.join("file")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    };
    rewrite("monday");
    fixture.settle();
    fixture.back_up("one").unwrap();
    rewrite("friday");
    fixture.settle();
    let draft = fixture.upload("two").unwrap();
    fixture.publish(&fixture.capture(&draft).unwrap(), Some(draft)).unwrap();
    fixture.assert_restores_source("two");

    let draft = fixture.upload("three").unwrap();
    rewrite("sunday");
    fixture.publish(&fixture.capture(&draft).unwrap(), Some(draft)).unwrap();
    fixture.assert_restores_source("three");
}

#[test]
fn the_pause_needs_no_network_and_spools_only_the_last_changes() {
    let fixture = Fixture::new();
    fixture.write("kept/large", noise(1, 400_000));
    fixture.write("removed", "soon");
    fixture.settle();
    let draft = fixture.upload("one").unwrap();
    fixture.write("late", noise(2, 8_000));
    fs::remove_file(fixture.source.join("removed")).unwrap();

    fixture.allow(|request| panic!("the pause has waited for {request}"));
    let spool = fixture.capture(&draft).unwrap();
    assert!(fixture.meter.read().bytes < 9_000, "the pause has read an unchanged file");
    let spooled = Directory(fixture.folder.path().to_owned()).list("spool").unwrap();
    assert!(spooled.iter().map(|(_, size)| size).sum::<u64>() < 15_000, "{spooled:?}");
    let paused = describe(&fixture.source);
    fixture.write("late", "the service has resumed");

    fixture.allow(|_| true);
    assert_eq!(fixture.files("snapshots").len(), 0, "only a complete backup is a snapshot");
    draft.lose();
    let reports = [(); 2].map(|()| fixture.publish(&spool, None).unwrap());
    assert_eq!(reports[0], reports[1]);
    assert_eq!(fixture.files("snapshots").len(), 1);
    assert_eq!(describe(&fixture.restore("one").unwrap()), paused);
}

#[test]
fn unchanged_directories_are_reused_and_every_kind_of_change_is_still_noticed() {
    let fixture = Fixture::new();
    let path = |name: &str| fixture.source.join(name);
    for directory in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        fixture.write(&format!("{directory}/deep/file"), directory);
    }
    (0..200).for_each(|number| fixture.write(&format!("many/{number}"), "x"));
    fs::hard_link(path("many/0"), path("a/link")).unwrap();
    fixture.settle();
    fixture.back_up("one").unwrap();

    fixture.write("a/deep/file", "A");
    fs::remove_file(path("b/deep/file")).unwrap();
    fs::set_permissions(path("c/deep/file"), fs::Permissions::from_mode(0o600)).unwrap();
    rustix::fs::setxattr(path("d/deep/file"), "user.plain", b"v", rustix::fs::XattrFlags::empty()).unwrap();
    for (from, to) in [("e", "swap"), ("f", "e"), ("swap", "f")] {
        fs::rename(path(from), path(to)).unwrap();
    }
    fixture.settle();
    let draft = fixture.upload("two").unwrap();
    fixture.write("g/deep/file", "G");
    let spool = fixture.empty("spool");
    assert_eq!(draft.capture(&fixture.volumes(), &spool, &fixture.meter).unwrap().bytes, 208);
    // The meter counts each entry of the scan, and each that is passed to the library.
    assert!(fixture.meter.read().bytes < 300, "{:?}", fixture.meter.read());
    fixture.publish(&spool, Some(draft)).unwrap();
    fixture.assert_restores_source("two");
}

#[test]
fn a_volume_that_cannot_be_read_completely_gets_no_snapshot() {
    let fixture = Fixture::new();
    fixture.write("file", "content");
    let draft = fixture.upload("one").unwrap();
    let name = b"user.\xff".as_slice();
    rustix::fs::setxattr(fixture.source.join("file"), name, b"", rustix::fs::XattrFlags::empty()).unwrap();
    let error = fixture.capture(&draft).unwrap_err();
    assert!(error.is_lasting && error.reason.contains("source/file: restic cannot store"), "{error}");

    fs::remove_dir_all(&fixture.source).unwrap();
    assert!(fixture.capture(&draft).unwrap_err().reason.contains("cannot read"));
    fs::create_dir(&fixture.source).unwrap();
    let cancelled = ProgressMeter::default();
    cancelled.cancel();
    let error = draft.capture(&fixture.volumes(), &fixture.empty("spool"), &cancelled).unwrap_err();
    assert!(error.reason.contains("canceled"), "{error}");
}

#[test]
fn several_volumes_are_restored_together_or_alone() {
    let fixture = Fixture::new();
    let volumes = ["shop_uploads", "shop_db"].map(|name| (name.to_owned(), fixture.empty(name)));
    for (name, root) in &volumes {
        fs::write(root.join("name"), name).unwrap();
    }
    let draft = upload(&fixture.destination, &volumes, "one", &fixture.meter).unwrap();
    let spool = fixture.empty("spool");
    assert_eq!(draft.capture(&volumes, &spool, &fixture.meter).unwrap().bytes, 19);
    fixture.publish(&spool, Some(draft)).unwrap();

    let restore = |names: &[&str]| {
        let roots = Vec::from_iter(names.iter().map(|name| (name.to_string(), fixture.empty(name))));
        contents::unpack(
            &mut SnapshotReader::new(fixture.destination.clone(), None),
            &roots,
            &fixture.meter,
        )?;
        crate::Result::Ok(Vec::from_iter(
            roots.iter().map(|(_, root)| fs::read_to_string(root.join("name")).unwrap()),
        ))
    };
    assert_eq!(restore(&["shop_uploads", "shop_db"]).unwrap(), ["shop_uploads", "shop_db"]);
    assert_eq!(restore(&["staging_db"]).unwrap(), ["shop_db"]);
    assert!(restore(&["cache"]).unwrap_err().reason.contains("no data for the volume cache"));
    assert!(fixture.restore("two").unwrap_err().reason.contains("no snapshot with the tag two"));
}

#[test]
fn pruning_frees_only_what_no_other_snapshot_needs() {
    let fixture = Fixture::new();
    assert_eq!(fixture.forget("one"), Ok(Default::default()), "the repository does not exist yet");
    fixture.write("kept", noise(1, 20_000));
    fixture.back_up("one").unwrap();
    fixture.write("removed", noise(2, 300_000));
    fixture.back_up("two").unwrap();
    fs::remove_file(fixture.source.join("removed")).unwrap();
    fixture.back_up("three").unwrap();
    fs::write(fixture.files("data")[0].with_extension("partial"), noise(3, 50_000)).unwrap();
    for tag in ["one", "two", "two"] {
        assert_eq!(fixture.forget(tag), Ok(Default::default()));
    }
    assert!(fixture.stored_bytes() < 25_000, "{}", fixture.stored_bytes());
    fixture.assert_restores_source("three");
}

#[test]
fn a_file_with_the_content_of_an_empty_tree_survives_pruning() {
    let fixture = Fixture::new();
    fs::create_dir(fixture.source.join("empty")).unwrap();
    fixture.back_up("one").unwrap();
    fixture.write("upload.json", "{\"nodes\":[]}\n");
    fixture.back_up("two").unwrap();
    for (old, new) in [("one", "three"), ("two", "four")] {
        assert_eq!(fixture.forget(old), Ok(Default::default()));
        fixture.assert_restores_source(if old == "one" { "two" } else { "three" });
        fixture.back_up(new).unwrap();
    }
}

#[test]
fn the_latest_snapshot_is_the_last_one_written_even_if_the_clock_was_wrong() {
    let fixture = Fixture::new();
    for (tag, year) in [("one", 2030), ("two", 2040), ("three", 2031), ("four", 2032), ("five", 2020)] {
        fixture.write("version", tag);
        let draft = fixture.upload(tag).unwrap();
        let spool = fixture.capture(&draft).unwrap();
        let path = spool.join("snapshot.json");
        let mut spooled: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        spooled["file"]["time"] = format!("{year}-01-01T00:00:00+00:00").into();
        fs::write(path, spooled.to_string()).unwrap();
        fixture.publish(&spool, Some(draft)).unwrap();
        // A repeated upload adds no snapshot.
        fixture.publish(&spool, None).unwrap();

        let root = fixture.empty("restored");
        let mut latest = SnapshotReader::new(fixture.destination.clone(), None);
        contents::unpack(&mut latest, &[("data".to_owned(), root.clone())], &fixture.meter).unwrap();
        assert_eq!(fs::read_to_string(root.join("version")).unwrap(), tag);
    }
    assert_eq!(fs::read_dir(fixture.repository.join("snapshots")).unwrap().count(), 5);
}
