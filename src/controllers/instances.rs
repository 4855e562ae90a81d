//! Instances as controllers see them.

use std::sync::Arc;

use mesita_api::replicas::Role;
use mesita_api::task_exit::{exceeded_memory, was_stopped_in_engine};
use mesita_api::task_labels::ONE_OFF;
use mesita_api::v1::TaskState;
use mesita_base::time::{Mono, Timestamp};
use mesita_definitions::AppSpec;
use mesita_state::{Instance, InstanceEnd};

/// An instance with the observed status of its task.
#[derive(Clone, Copy, Debug)]
pub struct InstanceView<'a> {
    /// Its record.
    pub instance: &'a Arc<Instance>,
    /// The definition that it was launched from. `None` if that cannot be read.
    pub app: Option<&'a AppSpec>,
    /// The state of its task.
    pub state: TaskState,
    /// The master has reported that state since the framework last subscribed.
    pub confirmed: bool,
    /// When the task began to run.
    pub started: Option<Timestamp>,
    /// When this leader first saw it run.
    pub running_since: Option<Mono>,
    /// Its agent is unreachable.
    pub is_unreachable: bool,
    /// That has lasted so long that the instance gets a replacement.
    pub is_inactive: bool,
    /// The framework wants the task to end.
    pub killing: bool,
    /// The framework has proposed to remove the instance from the registry.
    pub removal_proposed: bool,
    /// The task ended and is not started again.
    pub has_ended: bool,
    /// Its removal is proposed, or it has ended.
    pub is_over: bool,
    /// It should not stay on its agent.
    pub must_move: bool,
    /// The task runs, and is not about to end.
    pub keeps_running: bool,
    /// The task does what it should.
    pub is_healthy_or_completed: bool,
    /// It can take over the work of another instance.
    pub is_ready: bool,
    /// It belongs to an update, and the port of one of its routes has accepted no connection yet.
    pub has_closed_route: bool,
    /// What it says of itself, if it is a replica that runs.
    pub role: Option<Role>,
    /// The result of its health checks.
    pub health: Health,
    /// Why the health check of the agent fails, while it does.
    pub agent_health_cause: Option<&'a str>,
}

/// The health of a task, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// A health check fails.
    Unhealthy,
    /// The task is not running.
    Pending,
    /// The task runs, but a health check has no result yet, or the master has not reported the task's state.
    Unknown,
    /// The task runs, and every health check succeeds.
    Healthy,
}

/// An instance whose task ended and is not started again.
#[derive(Clone, Copy, Debug)]
pub struct EndedInstance<'a> {
    /// The recorded instance.
    pub instance: &'a Instance,
    /// How its task ended.
    pub end: &'a InstanceEnd,
}

/// Describes an end: "completed", or "failed (exit status 3)".
#[must_use]
pub fn describe(end: &InstanceEnd) -> String {
    // The stored form of an end has no field for these two causes. Agents mark them by fixed beginnings of the message.
    let cause = if exceeded_memory(&end.message) { "memory limit exceeded, " } else { "" };
    if end.succeeded {
        "completed".to_owned()
    } else if was_stopped_in_engine(&end.message) {
        "was stopped outside of mesita".to_owned()
    } else if let Some(code) = end.exit_code {
        format!("failed ({cause}exit status {code})")
    } else if let Some(signal) = end.signal {
        format!("failed ({cause}signal {signal})")
    } else {
        format!("failed ({})", end.message)
    }
}

/// How a task has ended, as a shell reports that.
pub(crate) fn exit_code(end: &InstanceEnd) -> i32 {
    end.exit_code
        .or_else(|| end.signal.map(|signal| 128 + signal))
        .unwrap_or_else(|| i32::from(!end.succeeded))
}

impl InstanceView<'_> {
    /// Whether a rollback can leave the instance running. A new leader has not checked its health yet, so unknown health
    /// counts; the deployment still waits for the result.
    #[must_use]
    pub fn is_working(&self) -> bool {
        self.keeps_running && self.health != Health::Unhealthy && self.instance.started_ns.is_some()
    }

    /// Whether a stop would lose its work, because it does not start again.
    pub(crate) fn is_one_off(&self) -> bool {
        self.app.is_some_and(|app| app.definition.labels.contains_key(ONE_OFF))
    }
}
