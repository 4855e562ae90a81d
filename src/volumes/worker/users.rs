//! Finds the containers and tasks that use a volume, and is the way to the Docker engine.

use std::path::{Path, PathBuf};

use mesita_api::transfers::Volume;
use mesita_api::v1::agent::{Call, call};
use mesita_api::volume_orders::TransferError;

use super::Worker;
use crate::Result;

/// The name of a running container, and the id of the agent that has started it.
type Container = (String, Option<String>);

impl Worker {
    /// Checks that nothing runs with the copy `name` of an agent's volume. The leader cannot tell: it knows nothing of a task
    /// that it has given up, until the agent registers again. With `allows_tasks`, only containers count that no agent of this
    /// node has started, because the cluster cannot end them.
    pub(super) async fn check_unused(
        &self,
        agent_id: &str,
        volume: &Volume,
        name: &str,
        allows_tasks: bool,
    ) -> Result<()> {
        if volume.role.is_some() {
            if !allows_tasks && self.has_task_with(&self.work_directory(agent_id)?, name).await? {
                return Err(TransferError::passing(format!("a task still uses {name}")));
            }
            return Ok(());
        }
        let containers = self.containers_with(name).await?;
        let is_task = |(_, agent): &&Container| agent.as_ref().is_some_and(|id| self.has_agent(id));
        match (containers.iter().find(|one| !is_task(one)), containers.first()) {
            (Some((container, _)), _) => Err(TransferError::lasting(format!(
                "the container {container} uses {name}, and is no task of this cluster; stop it first"
            ))),
            (None, Some((container, _))) if !allows_tasks => {
                Err(TransferError::passing(format!("the container {container} still uses {name}")))
            }
            _ => Ok(()),
        }
    }

    /// Whether a task has the persistent volume in this work directory. An agent without an id yet may be its owner.
    pub(super) async fn has_task_with(&self, work_dir: &Path, persistence_id: &str) -> Result<bool> {
        for agent in self.agents() {
            let own = agent.agent_id().and_then(|id| self.0.node.work_directory(id.as_str()));
            if own.is_some_and(|own| own != work_dir) {
                continue;
            }
            let call = Call { r#type: Some(call::Type::GetState.into()), ..Call::default() };
            let answer =
                agent.read_state(call).await.map_err(|error| TransferError::passing(error.to_string()))?;
            let state = answer.get_state.unwrap_or_default();
            let of_tasks =
                state.get_tasks.iter().flat_map(|all| &all.launched_tasks).flat_map(|task| &task.resources);
            // The volumes of a pod belong to its executor.
            let executors = state.get_executors.iter().flat_map(|all| &all.executors);
            let of_executors = executors.flat_map(|executor| &executor.executor_info.resources);
            let mut volumes =
                of_tasks.chain(of_executors).filter_map(|one| one.disk.as_ref()?.persistence.as_ref());
            if volumes.any(|volume| volume.id == persistence_id) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

#[cfg(feature = "docker")]
impl Worker {
    /// The directory of a volume. `None` if the engine has no such volume, unless it `creates` one.
    pub(super) async fn engine_directory(&self, volume: &Volume, creates: bool) -> Result<Option<PathBuf>> {
        match creates {
            true => self.0.engine.create(&volume.name, &volume.labels).await.map(Some),
            false => self.0.engine.find(&volume.name).await,
        }
    }

    /// The directories of all volumes, or of those with a label (`NAME=VALUE`).
    pub(super) async fn engine_directories(&self, label: Option<String>) -> Result<Vec<PathBuf>> {
        self.0.engine.directories(label.as_deref()).await
    }

    pub(super) async fn containers_with(&self, name: &str) -> Result<Vec<Container>> {
        self.0.engine.users(name).await
    }

    pub(super) async fn remove_from_engine(&self, name: &str) -> Result<()> {
        self.0.engine.remove(name).await
    }
}

#[cfg(not(feature = "docker"))]
impl Worker {
    pub(super) async fn engine_directory(&self, volume: &Volume, _creates: bool) -> Result<Option<PathBuf>> {
        Err(TransferError::lasting(format!(
            "a node without the feature `docker` cannot reach {}",
            volume.name
        )))
    }

    pub(super) async fn engine_directories(&self, _label: Option<String>) -> Result<Vec<PathBuf>> {
        Ok(Vec::new())
    }

    pub(super) async fn containers_with(&self, _name: &str) -> Result<Vec<Container>> {
        Ok(Vec::new())
    }

    pub(super) async fn remove_from_engine(&self, name: &str) -> Result<()> {
        Err(TransferError::lasting(format!("a node without the feature `docker` cannot remove {name}")))
    }
}
