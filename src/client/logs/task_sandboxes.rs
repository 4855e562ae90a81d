//! Finds the sandboxes of tasks. Those of pods lie in the sandbox of their executor, and only the master knows where.

use std::collections::BTreeMap;

use mesita_api::tasks::sandbox;

use crate::ClientError;
use crate::cluster::target::Target;
use crate::services::instances;
use crate::services::names::container_of;

/// The sandboxes of the tasks of pods, and of those that were found on their agents, by task ID.
#[derive(Debug, Default)]
pub(crate) struct TaskSandboxes {
    known: BTreeMap<String, String>,
}

impl TaskSandboxes {
    /// The virtual path of a task's sandbox. There may be no sandbox yet.
    ///
    /// # Errors
    /// The master does not answer.
    pub(crate) async fn find(
        &mut self,
        target: &Target,
        framework_id: &str,
        task_id: &str,
    ) -> Result<String, ClientError> {
        if let Some(known) = self.known.get(task_id) {
            return Ok(known.clone());
        }
        if container_of(task_id).is_some() {
            let all = instances::all_tasks(target).await?;
            let mut tasks = all.tasks.iter().chain(&all.completed_tasks).chain(&all.unreachable_tasks);
            let found = tasks.find(|task| task.task_id.value == task_id).and_then(sandbox);
            if let Some(found) = found {
                self.known.insert(task_id.to_owned(), found.clone());
                return Ok(found);
            }
        }
        Ok(format!("/frameworks/{framework_id}/executors/{task_id}/runs/latest"))
    }

    /// Remembers the sandbox of a task that was found on its agent.
    pub(crate) fn insert(&mut self, task_id: &str, sandbox: String) {
        self.known.insert(task_id.to_owned(), sandbox);
    }

    /// Forgets a task whose files are never read again.
    pub(crate) fn forget(&mut self, task_id: &str) {
        self.known.remove(task_id);
    }
}
