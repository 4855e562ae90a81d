//! Tests the runs of a job that is scheduled every minute.

use mesita_api::jobs::{Outcome, SCHEDULE};
use mesita_state::jobs::JobUpdate;
use serde_json::{Value, json};

use super::harness::{Harness, assert_contains};
use crate::AppsView;
use crate::command::Proposal;

fn job(mut schedule: Value) -> Value {
    schedule["cron"] = json!("* * * * *");
    json!({ "id": "/job", "instances": 0, "labels": { SCHEDULE: schedule.to_string() } })
}

/// A job whose first run has begun, and the id of its task.
fn running(schedule: Value) -> (Harness, String) {
    let mut harness = Harness::new();
    harness.put_app(&job(schedule));
    harness.pass(60);
    let task = harness.start_task("/job-run-1", "a");
    (harness, task)
}

fn outcomes(harness: &Harness) -> Result<Vec<Option<Outcome>>, String> {
    let status = harness.jobs.job_status(&harness.cluster, "/job", harness.context.now);
    Ok(status.map_err(|error| error.to_string())?.runs.iter().map(|run| run.outcome).collect())
}

#[test]
fn a_run_is_skipped_while_the_one_before_goes_on() {
    let (mut harness, task) = running(json!({}));
    harness.pass(60);
    let cluster = &harness.cluster;
    let by_hand = harness.jobs.plan_run(cluster, &cluster.state, "/job", "ann", harness.context.now.wall);
    assert_contains(&by_hand.expect_err("refused").to_string(), "is still in progress");
    harness.exit_task(&task, 0);
    harness.pass(1);
    assert_eq!(outcomes(&harness), Ok(vec![Some(Outcome::Succeeded), Some(Outcome::Skipped)]));
}

#[test]
fn a_failed_attempt_is_repeated_after_its_delay() {
    let (mut harness, task) = running(json!({ "retries": 1 }));
    harness.exit_task(&task, 3);
    harness.pass(0);
    harness.pass(9);
    assert!(harness.cluster.app("/job-run-1-2").is_none());
    harness.pass(1);
    let task = harness.start_task("/job-run-1-2", "a");
    harness.exit_task(&task, 3);
    harness.pass(0);
    assert_eq!(outcomes(&harness), Ok(vec![Some(Outcome::Failed)]));
}

#[test]
fn a_run_that_takes_too_long_stays_open_until_its_task_has_ended() {
    let (mut harness, _) = running(json!({ "timeout": "5s" }));
    harness.pass(5);
    assert_eq!(outcomes(&harness), Ok(vec![None]));
    harness.remove_tasks("/job-run-1");
    harness.pass(1);
    assert_eq!(outcomes(&harness), Ok(vec![Some(Outcome::TimedOut)]));
}

#[test]
fn a_job_with_an_unreadable_schedule_keeps_its_runs() {
    let (mut harness, task) = running(json!({}));
    harness.put_app(&job(json!({ "jitter": "5s" })));
    harness.pass(1);
    harness.pass(20);
    assert!(harness.cluster.app("/job-run-1").is_some(), "the run goes on");
    harness.assert_warned_once("job /job cannot run: its schedule cannot be read");
    assert_contains(&outcomes(&harness).expect_err("no status"), "jitter");

    harness.exit_task(&task, 0);
    harness.put_app(&job(json!({})));
    harness.pass(1);
    assert_eq!(outcomes(&harness), Ok(vec![Some(Outcome::Succeeded)]));
}

#[test]
fn an_unreadable_run_does_not_begin_again() {
    let (mut harness, task) = running(json!({ "retries": 1 }));
    harness.exit_task(&task, 3);
    harness.pass(0);
    harness.remove_tasks("/job-run-1");
    let mut runs = harness.cluster.state.jobs().by_id().get("/job").expect("a record").runs.clone();
    runs[0].details = "7".to_owned();
    harness.commit(Proposal::Job(Box::new(JobUpdate {
        job_id: "/job".to_owned(),
        runs,
        ..JobUpdate::default()
    })));
    harness.pass(1);
    assert!(harness.cluster.app("/job-run-1").is_none());
    harness.assert_warned_once("the record of run 1 cannot be read");

    harness.remove_app("/job");
    harness.pass(1);
    assert!(harness.cluster.state.jobs().by_id().get("/job").is_none());
}

#[test]
fn runs_continue_once_each_after_a_clock_that_was_far_ahead_is_corrected() {
    let (mut harness, _) = running(json!({}));
    let correct = harness.context.now.wall;
    harness.pass(90 * 86_400);
    let before = outcomes(&harness).expect("a job").len();
    harness.context.now.wall = correct;
    for _ in 0..12 {
        harness.pass(15);
    }
    // The first of the three times is already recorded as missed.
    assert_eq!(outcomes(&harness).expect("a job").len(), before + 2);
}
