//! The tasks of the agent.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use mesita_api::task_exit::TaskExit;
use mesita_api::tasks;
use mesita_api::v1::{self, TaskState as State};
use mesita_base::id::{ContainerId, ExecutorId, FrameworkId, TaskId, Uuid};
use mesita_base::time::Mono;

use super::checks::Checks;
use super::containers::KillCause;
use super::updates::StatusUpdates;

/// Identifies a task.
pub(super) type TaskKey = (FrameworkId, TaskId);

/// Where a task runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// In a container of its own: a command task, or a task of a default executor.
    OwnContainer(ContainerId),
    /// In the container of its custom executor.
    Executor(ContainerId),
    /// It never ran on this agent. The agent only tells the scheduler so.
    Nowhere,
}

/// A kill that the agent asks a custom executor for.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct KillRequest {
    pub(super) cause: KillCause,
    /// Replaces the task's own kill policy.
    pub(super) policy: Option<v1::KillPolicy>,
}

/// A task, until the scheduler has acknowledged its terminal update.
#[derive(Clone, Debug)]
pub(super) struct Task {
    pub(super) info: Arc<v1::TaskInfo>,
    /// The executor. For a command task, its text equals the task's id.
    pub(super) executor_id: ExecutorId,
    pub(super) place: Place,
    /// The group of a default executor to which the task belongs.
    pub(super) group: Option<Uuid>,
    /// The sandbox of the executor that runs the task. None if the task never ran.
    pub(super) run_sandbox: Option<PathBuf>,
    /// Operating system user; the agent's own when absent.
    pub(super) user: Option<String>,
    pub(super) updates: StatusUpdates,
    pub(super) checks: Checks,
    /// When the task reaches its `max_completion_time`.
    pub(super) complete_by: Option<Mono>,
    /// Only for tasks of custom executors; otherwise the container has the kill.
    pub(super) kill_request: Option<KillRequest>,
    /// How its process ended, if the agent knows that.
    pub(super) exit: Option<TaskExit>,
    /// The label of its last status that says what the agent lacked to start it, or what becomes of its container.
    pub(super) end_label: Option<&'static str>,
}

impl Task {
    /// A task without updates, which is its own executor until the caller sets another one.
    pub(super) fn new(info: Arc<v1::TaskInfo>, place: Place) -> Self {
        Self {
            checks: Checks::new(&info),
            executor_id: ExecutorId::new(&info.task_id.value),
            info,
            place,
            group: None,
            run_sandbox: None,
            user: None,
            updates: StatusUpdates::default(),
            complete_by: None,
            kill_request: None,
            exit: None,
            end_label: None,
        }
    }

    pub(super) fn state(&self) -> State {
        self.updates.state()
    }

    pub(super) fn has_ended(&self) -> bool {
        is_terminal(self.state().into())
    }

    /// Whether the task has no executor but the implicit one of a command task.
    pub(super) fn is_plain(&self) -> bool {
        self.group.is_none() && !matches!(self.place, Place::Executor(_))
    }
}

/// The tasks by framework and id.
#[derive(Debug, Default)]
pub(super) struct Tasks {
    tasks: BTreeMap<TaskKey, Task>,
}

impl Tasks {
    pub(super) fn get(&self, key: &TaskKey) -> Option<&Task> {
        self.tasks.get(key)
    }

    pub(super) fn get_mut(&mut self, key: &TaskKey) -> Option<&mut Task> {
        self.tasks.get_mut(key)
    }

    pub(super) fn contains(&self, key: &TaskKey) -> bool {
        self.tasks.contains_key(key)
    }

    pub(super) fn insert(&mut self, key: TaskKey, task: Task) {
        self.tasks.insert(key, task);
    }

    pub(super) fn remove(&mut self, key: &TaskKey) -> Option<Task> {
        self.tasks.remove(key)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&TaskKey, &Task)> {
        self.tasks.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&TaskKey, &mut Task)> {
        self.tasks.iter_mut()
    }

    pub(super) fn keys(&self) -> Vec<TaskKey> {
        self.tasks.keys().cloned().collect()
    }

    /// The tasks of a framework.
    pub(super) fn of_framework(&self, id: &FrameworkId) -> Vec<TaskKey> {
        self.tasks.keys().filter(|(framework_id, _)| framework_id == id).cloned().collect()
    }

    /// The tasks of a group that have not ended.
    pub(super) fn live_in_group(&self, group: Uuid) -> Vec<TaskKey> {
        let members = self.tasks.iter().filter(|(_, task)| task.group == Some(group) && !task.has_ended());
        members.map(|(key, _)| key.clone()).collect()
    }

    /// The tasks of all groups that have not ended.
    #[cfg(planted)]
    pub(super) fn live_in_groups(&self) -> Vec<TaskKey> {
        let members = self.tasks.iter().filter(|(_, task)| task.group.is_some() && !task.has_ended());
        members.map(|(key, _)| key.clone()).collect()
    }
}

/// Whether a task in this state has ended on its agent.
pub(super) fn is_terminal(state: i32) -> bool {
    State::try_from(state).is_ok_and(tasks::is_terminal)
}
