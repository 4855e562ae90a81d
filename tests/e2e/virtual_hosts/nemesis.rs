//! Tests the nemesis: its seed, its healing, and its reports.

use std::time::Duration;

use mesita::hosts::{FaultKind, HostError, Nemesis};

use super::environment::{child_test, text_of};
use super::{BRIEFLY, Lab, has_user_namespaces, problem, shell};
use crate::harness::needs::has_python;
use crate::support::{output_of, wait_for};

fn quick() -> Nemesis {
    Nemesis::new().fault_duration(Duration::from_millis(40))
}

/// Waits until the report mentions `text` this many times.
fn wait_reported(lab: &Lab, text: &str, count: usize) {
    wait_for(text, || (lab.report().matches(text).count() >= count).then_some(()));
}

#[test]
fn a_seed_repeats_its_faults_and_everything_is_healed() {
    let faults = |seed: u64| {
        let lab = Lab::new()?;
        lab.run_peers();
        let kinds = FaultKind::DEFAULT.iter().copied().chain([FaultKind::FullDisk]);
        let run = lab.start_nemesis(quick().faults(kinds).seed(seed)).unwrap();
        // Each kind occurs once per round.
        wait_reported(&lab, "has space again", 2);
        let report = run.finish().unwrap();
        for (from, to) in [(0, 1), (1, 2), (2, 0)] {
            lab.connected(from, to).does("append data 100000");
        }
        assert_eq!(report.seed, seed);
        Some(report.faults[..=FaultKind::DEFAULT.len()].to_vec())
    };
    let Some(first) = faults(7) else { return };
    assert_eq!(faults(7).as_ref(), Some(&first));
    assert_ne!(faults(8), Some(first));
}

#[test]
fn the_faults_reach_the_chosen_hosts_only() {
    let Some(lab) = Lab::new() else { return };
    lab.run_peers();
    let nemesis = Nemesis::new().faults([FaultKind::Partition]).on_hosts([1, 2]).seed(1);
    let run = lab.start_nemesis(nemesis).unwrap();
    let mut open = lab.connected(1, 2);
    wait_for("a partition", || {
        open.does("send probe");
        (open.read(BRIEFLY) == "timeout").then_some(())
    });
    let faults = run.finish().unwrap().faults;
    assert!(faults.iter().all(|fault| !fault.contains("agent-0")), "{faults:?}");
}

#[test]
fn a_program_that_does_not_survive_a_crash_fails_the_run() {
    let Some(lab) = Lab::new() else { return };
    let script = "mkdir lock || { echo stale lock; exit 9; }; echo up; exec sleep 1000";
    lab.run(shell("db", script).ready_log("up")).unwrap();
    let nemesis = quick().faults([FaultKind::Crash]).on_hosts([0]).seed(5);
    let error = lab.with_nemesis(nemesis, || wait_reported(&lab, "db-1 exited with code 9", 1)).unwrap_err();
    let error = error.to_string();
    for expected in ["db-1 exited unexpectedly with code 9", "agent-0 crashed", "stale lock", "SEED=5"] {
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_program_that_exits_just_after_a_full_disk_is_restarted() {
    let Some(lab) = Lab::new() else { return };
    // It notices the full disk, but exits only when there is space again.
    let script =
        "echo up; while echo row >>rows && rm rows; do :; done; until echo row >>rows; do :; done; exit 1";
    let db = lab.run(shell("db", &format!("exec 2>/dev/null; {script}")).ready_log("up")).unwrap();
    let nemesis = quick().faults([FaultKind::FullDisk]).on_hosts([0]).seed(3);
    lab.with_nemesis(nemesis, || wait_reported(&lab, "db-1 exited with code 1", 1)).unwrap();
    assert!(db.logs().unwrap().starts_with("up\nup\n"));
}

#[test]
fn a_run_whose_faults_affect_nothing_is_not_a_success() {
    let Some(lab) = Lab::new() else { return };
    lab.run(shell("db", "echo up; exec sleep 1000").ready_log("up")).unwrap();
    let nemesis = quick().faults([FaultKind::Partition, FaultKind::Pause]).on_hosts([1, 2]).seed(1);
    let error = problem(lab.with_nemesis(nemesis, || wait_reported(&lab, "is resumed", 2)));
    assert!(error.starts_with("no fault of the nemesis affected a packet or a program"), "{error}");
}

#[test]
fn a_run_without_faults_is_not_a_success() {
    let Some(lab) = Lab::new() else { return };
    let hourly = Nemesis::new().fault_duration(Duration::from_secs(3_600));
    let early = problem(lab.with_nemesis(hourly, || ()));
    assert!(early.starts_with("the workload finished before the nemesis injected a fault"), "{early}");
    let alone = problem(lab.start_nemesis(quick().faults([FaultKind::Partition]).on_hosts([0])));
    assert!(alone.ends_with("two hosts for network faults"), "{alone}");
    assert!(problem(lab.start_nemesis(quick().on_hosts([5]))).starts_with("there is no host 5"));
}

#[test]
#[ignore = "fails on purpose, as a child of the next test"]
fn a_workload_that_panics() {
    let lab = Lab::start();
    lab.run(shell("db", "echo accepted a write; exec sleep 1000").ready_log("write")).unwrap();
    let workload = || {
        wait_reported(&lab, "healed: ", 1);
        panic!("a write was lost");
    };
    lab.with_nemesis(quick().faults([FaultKind::Hang]), workload).unwrap();
}

#[test]
fn a_failed_test_prints_its_seed_and_a_timeline() {
    if !has_user_namespaces() || !has_python() {
        return;
    }
    let failing = |seed: &str| {
        let output =
            output_of(child_test("nemesis::a_workload_that_panics").env("MESITA_NEMESIS_SEED", seed));
        assert!(!output.status.success());
        text_of(&output)
    };
    let text = failing("4711");
    let mut rest = text.as_str();
    for expected in
        ["a write was lost", "accepted a write", "hang", "healed: ", "set MESITA_NEMESIS_SEED=4711"]
    {
        rest = rest.split_once(expected).unwrap_or_else(|| panic!("no {expected:?} in order:\n{text}")).1;
    }
    let text = failing("0x10");
    assert!(text.contains(r#"MESITA_NEMESIS_SEED must be a non-negative integer, not "0x10""#), "{text}");
}

#[test]
#[ignore = "fails on purpose, as a child of the next test"]
fn a_test_that_returns_an_error() -> Result<(), HostError> {
    let lab = Lab::start();
    lab.with_nemesis(quick().faults([FaultKind::Pause]).seed(12), || wait_reported(&lab, "is resumed", 1))?;
    lab.host(0)?.exec(["false"])?.check().map(drop)
}

#[test]
fn a_test_that_fails_without_a_panic_also_prints_the_timeline() {
    if !has_user_namespaces() {
        return;
    }
    let text = text_of(&output_of(&mut child_test("nemesis::a_test_that_returns_an_error")));
    for expected in ["the command exited with code 1", "is paused", "set MESITA_NEMESIS_SEED=12"] {
        assert!(text.contains(expected), "{text}");
    }
}
