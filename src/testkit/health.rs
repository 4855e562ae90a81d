//! Decides from the state of a project whether a wait for its health is over. Uses no cluster.

use std::collections::BTreeSet;

use mesita_api::projects::{ProjectStatus, ServiceStatus, TaskStatus};

/// What a wait for health does next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum HealthStep {
    /// Each service is healthy, has completed, or was stopped.
    Done,
    /// These services are not there yet.
    Wait(Vec<String>),
    /// The test has ended tasks of these services, and no restart policy starts them again.
    Revive(BTreeSet<String>),
    /// A service has failed by itself and does not start again.
    Fail(String),
}

/// `checked` has the services with a health check, and `signalled` the tasks to which the test has sent a signal.
pub(super) fn next_step(
    status: &ProjectStatus,
    checked: &BTreeSet<String>,
    signalled: &BTreeSet<String>,
) -> HealthStep {
    let mut waiting = Vec::new();
    let mut ended = BTreeSet::new();
    for (name, service) in status.services.iter().filter(|(_, one)| !one.is_one_off && !one.is_stopped) {
        for task in &service.tasks {
            let Some(code) = task.exit_code else { continue };
            if signalled.contains(&task.task_id) {
                ended.insert(name.clone());
            } else if code != 0 && !service.will_start {
                return HealthStep::Fail(format!("{name} has exited with {code}, and does not restart"));
            }
        }
        let is_well = |task: &&TaskStatus| {
            task.exit_code == Some(0)
                || is_running(task) && (task.is_healthy == Some(true) || !checked.contains(name))
        };
        if service.will_start || service.tasks.iter().filter(is_well).count() < service.scale as usize {
            waiting.push(name.clone());
        }
    }
    if !ended.is_empty() {
        HealthStep::Revive(ended)
    } else if !waiting.is_empty() {
        HealthStep::Wait(waiting)
    } else {
        HealthStep::Done
    }
}

/// Whether the cluster believes that a task runs.
pub(super) fn is_running(task: &TaskStatus) -> bool {
    task.state == "TASK_RUNNING"
}

/// Whether a service has done its work, as a migration does.
pub(super) fn has_completed(service: &ServiceStatus) -> bool {
    !service.will_start
        && !service.tasks.is_empty()
        && service.tasks.iter().all(|task| task.exit_code == Some(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_test_has_ended_is_started_again() {
        let step = |state: &str, is_healthy, exit_code, signalled: &[&str]| {
            let task_id = "t".to_owned();
            let state = state.to_owned();
            let task = TaskStatus { task_id, state, is_healthy, exit_code, ..TaskStatus::default() };
            let db = ServiceStatus { scale: 1, tasks: vec![task], ..ServiceStatus::default() };
            let stopped = ServiceStatus { scale: 1, is_stopped: true, ..ServiceStatus::default() };
            let services = [("db".to_owned(), db), ("web".to_owned(), stopped)].into();
            let signalled = signalled.iter().map(|id| (*id).to_owned()).collect();
            next_step(
                &ProjectStatus { services, ..ProjectStatus::default() },
                &["db".to_owned()].into(),
                &signalled,
            )
        };
        let waits = HealthStep::Wait(vec!["db".to_owned()]);
        let revives = HealthStep::Revive(["db".to_owned()].into());
        assert_eq!(step("TASK_RUNNING", Some(true), None, &["t"]), HealthStep::Done);
        assert_eq!(step("TASK_FINISHED", None, Some(0), &[]), HealthStep::Done);
        assert_eq!(step("TASK_RUNNING", None, None, &[]), waits);
        assert_eq!(step("TASK_UNREACHABLE", Some(true), None, &[]), waits);
        assert_eq!(step("TASK_FAILED", None, Some(137), &["t"]), revives);
        assert_eq!(step("TASK_FINISHED", None, Some(0), &["t"]), revives);
        assert!(matches!(step("TASK_FAILED", None, Some(1), &[]), HealthStep::Fail(_)));
    }
}
