//! Tests backup schedules, retention and cleanups.

use mesita_api::backup_policy::BACKUPS;
use mesita_api::transfers::{BackupStore, OperationRequest, ScheduleRequest};
use mesita_api::volume_orders::{OrderState, TransferError};
use serde_json::{Value, json};

use super::harness::{Harness, assert_contains, database};
use crate::all_backups;

/// A database with a backup every minute, of which two stay on `b`.
pub(super) fn scheduled() -> Harness {
    let mut harness = Harness::with_database();
    let store = BackupStore::Node { node: "b".to_owned(), agent_id: String::new(), directory: None };
    let schedule = ScheduleRequest {
        cron: "* * * * *".to_owned(),
        time_zone: "UTC".to_owned(),
        keep: 2,
        store,
        hooks: None,
    };
    assert_eq!(
        harness.ask(&OperationRequest::Schedule("data".to_owned(), Box::new(schedule))),
        Ok(json!({}))
    );
    harness
}

/// Declares these backups, and returns the number of schedules.
fn declare(harness: &mut Harness, policies: &[Value]) -> usize {
    let mut app = database();
    app["labels"] = json!({ BACKUPS: json!(policies).to_string() });
    harness.pass(1);
    harness.put_app(&app);
    harness.pass(1);
    harness.cluster.records.volume("data").schedules.len()
}

#[test]
fn a_schedule_keeps_its_last_backups_and_those_made_by_hand() {
    let mut harness = scheduled();
    harness.begin(json!({ "action": "backup" })).expect("begun");
    harness.finish_orders();
    for _ in 0..3 {
        harness.pass(60);
        harness.finish_orders();
    }
    assert_eq!(Vec::from_iter(all_backups(&harness.cluster).iter().map(|backup| backup.number)), [1, 3, 4]);
}

#[test]
fn a_backup_whose_archive_stays_is_listed_again() {
    let mut harness = scheduled();
    harness.pass(60);
    harness.finish_orders();
    harness.ask(&OperationRequest::RemoveBackup(1)).expect("accepted");
    assert!(all_backups(&harness.cluster).is_empty());
    harness.answer_orders(&OrderState::Failed(TransferError::lasting("read-only")));
    assert_eq!(all_backups(&harness.cluster)[0].removal_failure.as_deref(), Some("read-only"));
}

#[test]
fn an_unreadable_declaration_keeps_its_schedule() {
    for (key, value) in [("compression", "zstd"), ("to", "tape:1")] {
        let mut harness = Harness::with_database();
        let mut policy = json!({ "volume": "data", "to": "node:b", "schedule": "@daily" });
        assert_eq!(declare(&mut harness, &[policy.clone()]), 1);
        policy[key] = json!(value);
        assert_eq!(declare(&mut harness, &[policy]), 1);
        assert_eq!(declare(&mut harness, &[]), 0);
        harness.assert_warned_once("cannot read the backups declared by /db");
    }
}

#[test]
fn a_schedule_with_unreadable_times_counts_as_failed() {
    let mut harness = scheduled();
    let stored = harness.cluster.records.volume("data").to_stored().to_string();
    harness.put_record("volume/data", &stored.replace("UTC", "Mars/Olympus"));
    harness.pass(60);
    harness.pass(60);
    assert!(harness.cluster.records.volume("data").schedules[0].failure.is_some());
    harness.assert_warned_once("the leader cannot parse the schedule");
}

#[test]
fn an_unreadable_record_does_not_pass_for_one_without_schedules() {
    let mut harness = scheduled();
    harness.put_record("volume/data", "{");
    let refusal =
        harness.ask(&OperationRequest::RemoveSchedule("data".to_owned(), None)).expect_err("refused");
    assert_contains(&refusal, "cannot read record volume/data");
}

#[test]
fn a_cleanup_that_is_given_up_is_reported() {
    let mut harness = Harness::with_database();
    harness.begin(json!({ "action": "move", "to": "b" })).expect("begun");
    harness.ask(&OperationRequest::Cancel(1)).expect("cancelled");
    harness.answer_orders(&OrderState::Failed(TransferError::passing("busy")));
    harness.pass(8 * 24 * 3_600);
    harness.assert_warned_once("gave up trying to remove the temporary transfer files on b");
}

#[test]
fn backups_continue_after_a_clock_that_was_far_ahead_is_corrected() {
    let mut harness = scheduled();
    let correct = harness.context.now.wall;
    harness.pass(90 * 86_400);
    harness.finish_orders();
    harness.context.now.wall = correct;
    for _ in 0..3 {
        harness.pass(60);
        harness.finish_orders();
    }
    assert_eq!(Vec::from_iter(all_backups(&harness.cluster).iter().map(|backup| backup.number)), [2, 3]);
}
