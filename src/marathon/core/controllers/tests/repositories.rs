//! Tests of backups in restic format, and of what the nodes report about their repositories.

use mesita_api::transfers::{OperationRequest, TransferRequest};
use mesita_api::volume_orders::Step;
use serde_json::json;

use super::copies::{Disks, backup};
use super::declared_backups::declaring;

fn declared() -> TransferRequest {
    TransferRequest::Backup { volume: "data".to_owned(), store: None, hooks: None, copy: None, pauses: false }
}

impl Disks {
    fn with_repository(keep: usize) -> Self {
        let policy = json!({ "format": "restic", "pause": true, "keep": { "last": keep } });
        let mut disks = Self::running(&[declaring("/db", policy)]);
        disks.nodes.script.core.set_repositories(true);
        disks.create_key();
        disks.run(1);
        disks
    }

    fn names(&self) -> Vec<String> {
        self.nodes.script.core.records.volume("data").backups.into_iter().map(|one| one.file.name).collect()
    }

    fn first_tag(&self) -> String {
        self.names()[0].split_once('@').unwrap().1.to_owned()
    }
}

#[test]
fn only_the_declared_destination_gets_the_declared_format() {
    let mut disks = Disks::with_repository(9);
    disks.nodes.script.core.set_repositories(false);
    assert_eq!(disks.refusal(declared()), "restic backups require all masters to be upgraded");
    disks.nodes.script.core.set_repositories(true);
    disks.transfer(declared());
    disks.transfer(backup("data"));
    let names = disks.names();
    assert!(names[0].starts_with("data.restic@") && names[0].ends_with("Z-1"), "{names:?}");
    assert!(names[1].contains(".tar"), "{names:?}");
    let core = &disks.nodes.script.core;
    let pauses = disks.orders.iter().filter(|order| order.step == Step::PausedSnapshot);
    let files = Vec::from_iter(pauses.map(|order| core.repository_file(order).map(|file| file.name)));
    assert_eq!(files[..2], [Some(names[0].clone()), None]);
}

#[test]
fn a_change_of_format_keeps_the_schedule_and_its_retention() {
    let mut disks = Disks::with_repository(2);
    disks.nodes.script.put(&[declaring("/db", json!({ "pause": true, "keep": { "last": 2 } }))]);
    disks.run(45);
    assert_eq!(disks.kept_in(".tar.zst.age"), 2);
    disks.report.added_bytes = Some(123);
    disks
        .nodes
        .script
        .put(&[declaring("/db", json!({ "format": "restic", "pause": true, "keep": { "last": 2 } }))]);
    disks.run(100);
    assert_eq!(
        (disks.kept_in(".tar"), disks.kept_in("data.restic@"), disks.data_warnings()),
        (0, 2, String::new())
    );
    let listed = disks.nodes.ask(&OperationRequest::Backups).unwrap();
    assert_eq!(Vec::from_iter(listed["addedBytes"].as_object().unwrap().values()), [123, 123]);
    let records = disks.nodes.script.state.operations().records();
    assert!(
        records.iter().filter(|(key, _)| key.starts_with("added-bytes/")).count() <= 3,
        "old records remain"
    );
}

#[test]
fn a_damaged_backup_is_reported_until_a_later_backup_has_repaired_it() {
    let mut disks = Disks::with_repository(99);
    disks.transfer(declared());
    let tag = disks.first_tag();
    disks.report.checked.insert(tag.clone(), Some("a file is missing".to_owned()));
    disks.transfer(declared());
    disks.report.checked.clear();
    disks.transfer(declared());
    assert!(
        disks.data_warnings().starts_with("backup 1 of data is damaged: a file is missing;"),
        "{}",
        disks.data_warnings()
    );

    disks.report.checked.insert(tag, None);
    disks.transfer(declared());
    assert_eq!(disks.data_warnings(), "");

    disks.report.tags = Some([disks.first_tag()].into());
    let last = disks.transfer(declared())["number"].clone();
    assert!(disks.data_warnings().contains("older): its snapshot is missing"), "{}", disks.data_warnings());
    let mut backups = disks.listed("backups").into_iter();
    assert!(backups.next().unwrap()["verificationFailure"].is_null());
    assert!(backups.find(|one| one["number"] == last).unwrap()["verificationFailure"].is_null());
}

#[test]
fn only_a_restored_cluster_warns_that_its_repository_may_have_newer_snapshots() {
    for is_restored in [false, true] {
        let mut disks = Disks::with_repository(9);
        disks.transfer(declared());
        if is_restored {
            disks.restore_snapshot();
        }
        let plan = disks.lose("a");
        assert_eq!(plan.restores.len(), 1, "{plan:?}");
        let warns = plan.warnings.iter().any(|warning| warning.ends_with("data.restic`"));
        assert_eq!(warns, is_restored, "{plan:?}");
    }
}
