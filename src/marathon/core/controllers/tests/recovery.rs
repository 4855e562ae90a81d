//! Tests of cluster backups in buckets, and of the recovery plan for lost volumes.

use mesita_api::backup_policy::{BACKUPS, DEFAULT_S3_SECRET};
use mesita_api::cluster_backups::{ClusterBackup, ClusterSchedule, RECORD_KEY, RecoveryPlan};
use mesita_api::jobs::Time;
use mesita_api::transfers::{OperationRequest, TransferRequest};
use mesita_api::volume_orders::{OrderState, Step, TransferError};
use mesita_controllers::loss_advice;
use mesita_state::{Command, SealedSecret, SecretChange};
use serde_json::{Value, json};

use super::backups::OFTEN;
use super::copies::{Disks, backup, choose, mounting, restore};

fn with_bucket(has_cluster: bool) -> Value {
    let policy = json!({ "volume": "data", "to": "s3://b", "schedule": OFTEN, "keep": { "last": 1 }, "pause": true, "cluster": has_cluster });
    let mut app = mounting("/db", &["data:/data"]);
    app["labels"] = json!({ BACKUPS: json!([policy]).to_string() });
    app
}

impl Disks {
    fn bucket(&mut self) -> ClusterSchedule {
        serde_json::from_value(self.listed("cluster").remove(0)).expect("a schedule")
    }

    fn store_cluster(&mut self) {
        let (ClusterSchedule { last, newest_backups, .. }, time) =
            (self.bucket(), Some(Time(self.nodes.script.now.wall)));
        let stored = ClusterBackup { time, backups: newest_backups, ..last };
        self.nodes.ask(&OperationRequest::NoteClusterBackup(Box::new(stored))).expect("recorded");
    }

    fn plan(&mut self) -> RecoveryPlan {
        serde_json::from_value(self.nodes.ask(&OperationRequest::Backups).expect("listed")["recovery"].take())
            .expect("a plan")
    }

    /// Gives `data` up with its machine `a`. The service starts with an empty volume on `b`.
    pub(super) fn begin_anew(&mut self) {
        self.set_reachable("a", false);
        self.give_up("data");
        self.run(60);
        assert_eq!(self.states(), "b current, a diverged");
    }

    pub(super) fn lose(&mut self, host: &str) -> RecoveryPlan {
        self.set_reachable(host, false);
        self.run(2);
        self.plan()
    }
}

#[test]
fn the_last_backup_that_a_bucket_knows_stays_until_it_has_a_newer_state() {
    let mut disks = Disks::running(&[with_bucket(true)]);
    disks.create_key();
    disks.run(20);
    assert!(!disks.bucket().is_due, "without the login");
    let login = SealedSecret { name: DEFAULT_S3_SECRET.to_owned(), ..SealedSecret::default() };
    disks.nodes.script.apply(Command::Secrets(SecretChange::Put(login)));
    disks.run(30);
    for _ in 0..2 {
        let known = disks.listed("backups").pop().expect("a backup");
        assert!(disks.bucket().is_due);
        disks.store_cluster();
        assert!(!disks.bucket().is_due);
        disks.run(40);
        assert!(matches!(&disks.listed("backups")[..], [first, _] if *first == known));
    }
    disks.nodes.script.put(&[with_bucket(false)]);
    disks.run(30);
    assert_eq!((disks.listed("cluster").len(), disks.listed("backups").len()), (0, 1));
    assert!(disks.nodes.script.state.operations().records().get(RECORD_KEY).is_none());
}

#[test]
fn lost_volumes_return_together_and_to_the_machine_that_has_the_others() {
    let mut disks =
        Disks::running(&[mounting("/db", &["data:/data", "log:/log", "files:/files:ro", "cache:/cache:ro"])]);
    disks.transfer(backup("data"));
    disks.transfer(backup("files"));
    assert_eq!(disks.plan(), RecoveryPlan::default());
    let plan = disks.lose("a");
    let restores: Vec<_> = plan
        .restores
        .iter()
        .map(|one| format!("{} {} {}", one.volumes.join("+"), one.backup, one.node))
        .collect();
    assert_eq!(restores, ["data+log 1 node-b", "files 2 node-b"]);
    assert!(
        matches!(&plan.warnings[..], [only] if only.starts_with("cache has no current, accessible backup")),
        "{plan:?}"
    );
    assert_eq!(disks.listed("unrecoverable"), ["cache"]);
    disks.transfer(restore("data", false));
    assert_eq!(disks.plan().restores, plan.restores[1..]);
    assert_eq!(disks.lose("c").restores, [], "that node has the archives");
}

#[test]
fn a_constraint_that_no_machine_meets_is_named_before_a_restore() {
    let pinned = |id, mounts: &[&str]| {
        let mut app = mounting(id, mounts);
        app["constraints"] = json!([["hostname", "IS", "a"]]);
        app
    };
    let mut disks = Disks::running(&[pinned("/db", &["data:/data"]), pinned("/web", &[])]);
    disks.transfer(backup("data"));
    let RecoveryPlan { restores, problems, warnings } = disks.lose("a");
    assert!(
        restores.is_empty() && problems.concat().starts_with("cannot restore data to any node: /db"),
        "{problems:?}"
    );
    assert!(
        warnings.iter().any(|text| text.contains("run /web") && text.contains("hostname")),
        "{warnings:?}"
    );
}

#[test]
fn a_machine_that_has_not_reported_yet_keeps_its_data_from_being_replaced() {
    let mut disks = Disks::with_database();
    disks.transfer(backup("data"));
    disks.restore_snapshot();
    assert!(disks.plan().problems.concat().contains("node-a has not reported"));
    disks.run(5);
    assert_eq!(disks.plan(), RecoveryPlan::default());
}

#[test]
fn a_restored_cluster_advises_the_restore_and_reports_a_diverged_copy_only_if_its_machine_returns() {
    let mut disks = Disks::with_database();
    disks.transfer(backup("data"));
    disks.set_reachable("a", false);
    disks.restore_snapshot();
    disks.run(5);
    let remedy = disks.nodes.script.core.recovery_failure("/db").expect("blocked").remedy;
    assert!(remedy.contains("`mesita volume restore --lost`"), "{remedy}");
    assert!(!disks.reasons().contains("volume rm"), "{}", disks.reasons());

    assert_eq!(disks.transfer(restore("data", false))["to"]["name"], "node-b");
    assert_eq!(disks.states(), "b current, a diverged");
    assert_eq!(disks.data_warnings(), "");
    disks.set_reachable("a", true);
    disks.run(3);
    assert!(disks.data_warnings().contains("on node-a has diverged"), "{}", disks.data_warnings());
}

#[test]
fn all_advice_about_an_empty_machine_names_the_restore_if_a_backup_is_within_reach() {
    let mut disks = Disks::with_database();
    disks.transfer(backup("data"));
    disks.copies.remove("a");
    disks.run(61);
    disks.end_database();
    disks.run(3);
    for advice in [disks.reasons(), disks.data_warnings()] {
        assert!(advice.contains("`mesita volume restore --lost`"), "{advice}");
        assert!(!advice.contains("is on node-a"), "{advice}");
    }
    disks.lose("c");
    assert!(!disks.reasons().contains("--lost"), "{}", disks.reasons());
}

#[test]
fn the_plan_names_a_volume_whose_restore_is_in_progress() {
    let mut disks = Disks::with_database();
    disks.transfer(backup("data"));
    assert_eq!(disks.lose("a").restores.len(), 1);
    disks.nodes.begin(restore("data", false)).expect("begun");
    let plan = disks.plan();
    assert_eq!(plan.restores, []);
    assert!(plan.warnings.concat().contains("is in progress as transfer 2"), "{plan:?}");
}

#[test]
fn the_plan_names_an_unnamed_volume_that_starts_empty() {
    let mut app = mounting("/db", &["data:/data"]);
    let unnamed = "type=volume,source=db_1a,target=/cache,volume-label=mesita/service=db";
    let parameters = app["container"]["docker"]["parameters"].as_array_mut().expect("a list");
    parameters.push(json!({ "key": "mount", "value": unnamed }));
    let warnings = Disks::running(&[app]).lose("a").warnings;
    for start in ["data has no current, accessible backup", "db_1a is an anonymous volume with no backup"] {
        assert!(warnings.iter().any(|text| text.starts_with(start)), "{warnings:?}");
    }
}

fn restore_from(number: u64) -> TransferRequest {
    TransferRequest::Restore {
        volume: "data".to_owned(),
        backup: Some(number),
        file: None,
        to: None,
        only: false,
        refuses_other_volume: true,
    }
}

fn planned_backups(plan: &RecoveryPlan) -> Vec<u64> {
    plan.restores.iter().map(|one| one.backup).collect()
}

/// The backup 1 is of a volume that was given up, and the backup 2 of its empty successor.
fn with_empty_successor() -> Disks {
    let mut disks = Disks::with_database();
    disks.transfer(backup("data"));
    disks.begin_anew();
    disks.transfer(backup("data"));
    disks
}

#[test]
fn the_restore_of_a_new_volume_names_the_backup_of_the_one_that_was_given_up() {
    let advice = "`mesita volume restore data --from 1` to restore the earlier data";
    let mut disks = with_empty_successor();
    let warnings = disks.transfer(restore("data", false))["warnings"].to_string();
    assert!(warnings.contains(advice), "{warnings}");
    let warnings = disks.transfer(restore_from(1))["warnings"].to_string();
    assert!(!warnings.contains("removed and recreated"), "{warnings}");

    let plan = with_empty_successor().lose("b");
    assert_eq!(planned_backups(&plan), [2]);
    assert!(plan.warnings.concat().contains(advice), "{plan:?}");
}

#[test]
fn a_lost_volume_returns_from_the_given_up_backup_that_it_was_restored_from() {
    let mut disks = with_empty_successor();
    disks.transfer(restore_from(1));
    // The cluster forgets the oldest of so many transfers.
    for _ in 0..55 {
        disks.transfer(TransferRequest::Verify { volume: "data".to_owned(), backup: None, command: None });
    }
    assert_eq!(planned_backups(&disks.lose("b")), [1]);
}

#[test]
fn a_later_backup_or_the_return_to_the_replaced_copy_outdates_a_restore() {
    let mut disks = with_empty_successor();
    disks.transfer(restore_from(1));
    disks.transfer(backup("data"));
    assert_eq!(planned_backups(&disks.lose("b")), [4]);

    let mut disks = with_empty_successor();
    let replaced = disks.copies["b"][0].metadata.stamp.id.clone();
    disks.transfer(restore_from(1));
    disks.transfer(choose(&replaced));
    assert_eq!(planned_backups(&disks.lose("b")), [2]);
}

#[test]
fn a_bucket_gets_a_new_state_after_the_restore_of_another_backup_than_the_last() {
    let policy = json!({ "volume": "data", "to": "s3://b", "schedule": "@yearly" });
    let mut app = mounting("/db", &["data:/data"]);
    app["labels"] = json!({ BACKUPS: json!([policy]).to_string() });
    let mut disks = Disks::running(&[app]);
    disks.create_key();
    let login = SealedSecret { name: DEFAULT_S3_SECRET.to_owned(), ..SealedSecret::default() };
    disks.nodes.script.apply(Command::Secrets(SecretChange::Put(login)));
    disks.run(20);
    disks.transfer(backup("data"));
    disks.transfer(backup("data"));
    disks.store_cluster();
    for (number, is_due) in [(2, false), (1, true)] {
        disks.transfer(restore_from(number));
        assert_eq!(disks.bucket().is_due, is_due, "after the restore of {number}");
    }
    disks.store_cluster();
    assert!(!disks.bucket().is_due);
}

#[test]
fn a_bucket_gets_a_new_state_after_a_failed_verification() {
    let policy = json!({ "volume": "data", "to": "s3://b", "schedule": "@yearly" });
    let mut app = mounting("/db", &["data:/data"]);
    app["labels"] = json!({ BACKUPS: json!([policy]).to_string() });
    let mut disks = Disks::running(&[app]);
    disks.create_key();
    let login = SealedSecret { name: DEFAULT_S3_SECRET.to_owned(), ..SealedSecret::default() };
    disks.nodes.script.apply(Command::Secrets(SecretChange::Put(login)));
    disks.run(20);
    disks.transfer(backup("data"));
    disks.store_cluster();
    disks.run(5);
    assert!(!disks.bucket().is_due);
    disks.fault = |step| {
        matches!(step, Step::Verify { .. }).then(|| OrderState::Failed(TransferError::lasting("no rows")))
    };
    let verify = TransferRequest::Verify { volume: "data".to_owned(), backup: None, command: None };
    assert_eq!(disks.transfer(verify)["phase"], "failed");
    assert!(disks.bucket().is_due);
}

/// A service with two backups and a restart policy. The restore of the second one has just launched it.
fn starting_after_restore(restart: &str) -> (Disks, u64) {
    let mut app = mounting("/db", &["data:/data"]);
    app["labels"]["mesita/restart"] = restart.into();
    app["healthChecks"] =
        json!([{ "protocol": "COMMAND", "command": { "value": "true" }, "gracePeriodSeconds": 900 }]);
    let mut disks = Disks::running(&[app]);
    disks.transfer(backup("data"));
    disks.transfer(backup("data"));
    let waiting = disks.transfer(restore_from(2));
    assert_eq!(waiting["phase"], "starting");
    (disks, waiting["number"].as_u64().expect("a number"))
}

#[test]
fn a_restore_takes_the_place_of_one_whose_service_does_not_become_healthy() {
    let (mut disks, first) = starting_after_restore("always");
    assert!(disks.refusal(backup("data")).contains("waiting for its services to become healthy"));
    assert_eq!(disks.transfer(restore_from(1))["phase"], "starting");
    let ended = disks.nodes.transfer(first);
    assert!(
        ended["phase"] == "failed"
            && ended["problem"].to_string().contains("before its services became healthy"),
        "{ended}"
    );
}

#[test]
fn a_restore_fails_if_its_service_fails_and_is_not_restarted() {
    let (mut disks, number) = starting_after_restore("no");
    let script = &mut disks.nodes.script;
    script.exit(&script.tasks_of("/db")[0], 1);
    disks.run(3);
    let ended = disks.nodes.transfer(number);
    assert!(ended["phase"] == "failed" && ended["problem"].to_string().contains("/db failed"), "{ended}");
}

#[test]
fn a_restore_says_that_a_service_stays_down_which_has_failed_before() {
    let (mut disks, _) = starting_after_restore("no");
    let script = &mut disks.nodes.script;
    script.exit(&script.tasks_of("/db")[0], 1);
    disks.run(3);
    let warnings = disks.transfer(restore_from(1))["warnings"].to_string();
    assert!(
        warnings.contains("will not start on the new data until you run `mesita start /db`"),
        "{warnings}"
    );
}

#[test]
fn a_lost_volume_returns_from_a_verified_backup_if_the_last_one_has_failed_its_verification() {
    let verify = || TransferRequest::Verify { volume: "data".to_owned(), backup: None, command: None };
    for (has_verified_one, wanted) in [(true, 1), (false, 2)] {
        let mut disks = Disks::with_database();
        disks.transfer(backup("data"));
        if has_verified_one {
            disks.transfer(verify());
        }
        disks.transfer(backup("data"));
        disks.fault = |step| {
            matches!(step, Step::Verify { .. }).then(|| OrderState::Failed(TransferError::lasting("no rows")))
        };
        disks.transfer(verify());
        assert_eq!(disks.lose("a").restores[0].backup, wanted);
    }
}

#[test]
fn neither_advice_nor_a_restore_takes_another_volume_back_unannounced() {
    let mut disks = Disks::running(&[mounting("/db", &["data:/data", "log:/log"])]);
    disks.transfer(backup("data"));
    disks.nodes.script.put(&[mounting("/db", &["data:/data"])]);
    disks.run(10);
    disks.transfer(backup("data"));
    disks.nodes.script.put(&[mounting("/db", &["data:/data", "log:/log"])]);
    disks.run(10);
    disks.lose("a");
    let advice = loss_advice(&disks.nodes.script.core, "log");
    assert!(advice.contains("`mesita volume restore log --only`"), "{advice}");
    let advice = loss_advice(&disks.nodes.script.core, "data");
    assert!(advice.contains("`mesita volume restore data`"), "{advice}");
    let warnings = disks.transfer(restore("log", false))["warnings"].to_string();
    let expected = "also reverts data to backup 1, although it has the newer backup 2";
    assert!(warnings.contains(expected), "{warnings}");
}
