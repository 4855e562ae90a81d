//! GET_TASKS.

use mesita_api::v1::master::response::GetTasks;

use crate::core::snapshot::Snapshot;
use crate::core::tasks::Task;

impl Snapshot {
    pub(super) fn get_tasks(&self) -> GetTasks {
        let live = self.frameworks.values().flat_map(|framework| framework.tasks.values());
        let unreachable = self.frameworks.values().flat_map(|framework| framework.unreachable.values());
        let completed = self.all_frameworks().flat_map(|framework| framework.completed.values());
        GetTasks {
            tasks: live.map(Task::message).collect(),
            unreachable_tasks: unreachable.map(Task::message).collect(),
            completed_tasks: completed.map(Task::message).collect(),
            ..Default::default()
        }
    }
}
