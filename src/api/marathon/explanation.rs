//! The answer to `GET /v2/explain/{id}`, which is an extension of mesita.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::task_exit::{exceeded_memory, was_stopped_in_engine};

/// Why an app does not run as it should. Masters of earlier versions leave some fields out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Explanation {
    /// The id of the app.
    pub id: String,
    /// What it waits for, the most important reason last.
    pub reasons: Vec<String>,
    /// What the autoscaler has measured and decided.
    pub autoscaling: Vec<String>,
    /// Why it cannot reach its desired state until the user acts.
    pub blocked: Option<String>,
    /// What the user can do if that is because no agent can run it, or because a secret is missing.
    pub remedy: Option<String>,
    /// The secrets of which an instance has an earlier value.
    pub changed_secrets: BTreeSet<String>,
    /// How often its tasks ended lately although it still needed them.
    pub recent_ends: u32,
    /// The launches that were no restarts, by the ids of the instances.
    pub earlier_launches: BTreeMap<String, u64>,
    /// The tasks that are not started again.
    pub ended: Vec<EndedInstance>,
    /// The task that ended last although the app still needed it.
    pub last_ended: Option<TaskOnAgent>,
}

/// Where the sandbox of a task is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskOnAgent {
    /// The id of the task.
    pub task_id: String,
    /// The id of its agent.
    pub slave_id: String,
}

/// A task that ended and is not started again, because of the restart policy of its service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct EndedInstance {
    /// The id of the task.
    pub task_id: String,
    /// The id of its agent.
    pub slave_id: String,
    /// Its machine.
    pub host: String,
    /// Whether it completed its work.
    pub succeeded: bool,
    /// Its exit code, unless a signal ended it.
    pub exit_code: Option<i32>,
    /// The signal that ended it.
    pub signal: Option<i32>,
    /// What its agent said about its end.
    pub message: String,
    /// Its end as a part of a sentence, such as `failed (exit status 1)`.
    pub status: String,
    /// When it ended (RFC 3339).
    pub ended_at: String,
}

impl EndedInstance {
    /// How the task ended, in a few words.
    pub fn state_name(&self) -> String {
        match (self.succeeded, self.exit_code, self.signal) {
            (true, ..) => "completed".to_owned(),
            _ if was_stopped_in_engine(&self.message) => "stopped".to_owned(),
            _ if exceeded_memory(&self.message) => "out of memory".to_owned(),
            (false, Some(code), _) => format!("exited {code}"),
            (false, None, Some(signal)) => format!("signal {signal}"),
            (false, None, None) => "failed".to_owned(),
        }
    }
}
