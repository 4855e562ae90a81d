//! Starts, stops and removes containers that no running cluster owns, such as those of Docker Compose.

use std::time::Duration;

use bollard::models::HealthStatusEnum;
use bollard::query_parameters::{
    KillContainerOptions, RemoveContainerOptions, RestartContainerOptions, StopContainerOptions,
};
use mesita_client::{ClientError, Result};
use mesita_compose::reader::model::Condition;
use mesita_docker::engine::{ReadContainers as _, is_absent, is_conflict};

use super::list::{ProjectContainers, engine_error};

/// Interval between two questions whether a container has reached a condition.
const CONDITION_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What happens to a container. Timeouts are the seconds between the stop signal and SIGKILL, instead of the container's own.
#[derive(Clone, Copy, Debug)]
pub enum ContainerChange<'a> {
    /// It starts.
    Start,
    /// It stops.
    Stop(Option<u32>),
    /// It stops and starts again.
    Restart(Option<u32>),
    /// It gets this signal.
    Signal(&'a str),
    /// It is removed, even if it runs.
    Remove {
        /// Whether its volumes without a name are removed, too.
        with_volumes: bool,
    },
}

impl ProjectContainers {
    /// Changes a container. One that is gone needs no stop and no removal.
    ///
    /// # Errors
    /// The engine refuses.
    pub async fn change(&self, container: &str, change: ContainerChange<'_>) -> Result<()> {
        let seconds =
            |timeout: Option<u32>| timeout.map(|seconds| i32::try_from(seconds).unwrap_or(i32::MAX));
        let ended = match change {
            ContainerChange::Start => {
                return self.client.start_container(container, None).await.map_err(engine_error);
            }
            ContainerChange::Restart(timeout) => {
                let options = RestartContainerOptions { t: seconds(timeout), signal: None };
                return self.client.restart_container(container, Some(options)).await.map_err(engine_error);
            }
            ContainerChange::Stop(timeout) => {
                let options = StopContainerOptions { t: seconds(timeout), signal: None };
                self.client.stop_container(container, Some(options)).await
            }
            ContainerChange::Signal(signal) => {
                let options = KillContainerOptions { signal: signal.to_owned() };
                self.client.kill_container(container, Some(options)).await
            }
            ContainerChange::Remove { with_volumes } => {
                let options = RemoveContainerOptions { v: with_volumes, force: true, link: false };
                self.client.remove_container(container, Some(options)).await
            }
        };
        match ended {
            Err(error) if !is_absent(&error) && !is_conflict(&error) => Err(engine_error(error)),
            // A conflict means that the container no longer runs, or that the engine is removing it already.
            _ => Ok(()),
        }
    }

    /// Waits until the engine says that a container has reached a condition. One that runs without a health check is healthy.
    ///
    /// # Errors
    /// The container has ended or is unhealthy instead, or the engine does not describe it.
    pub async fn await_condition(&self, container: &str, condition: Condition) -> Result<()> {
        loop {
            let found = self.client.read_container(container).await.map_err(engine_error)?;
            let state = found.state.unwrap_or_default();
            let exit_code = if state.running == Some(true) { None } else { state.exit_code };
            let problem = match (condition, exit_code, state.health.and_then(|health| health.status)) {
                (Condition::Started, ..) | (Condition::Completed, Some(0), _) => return Ok(()),
                (_, Some(code), _) => format!("exited ({code})"),
                (Condition::Healthy, _, Some(HealthStatusEnum::UNHEALTHY)) => "is unhealthy".to_owned(),
                (Condition::Completed, ..) | (_, _, Some(HealthStatusEnum::STARTING)) => {
                    tokio::time::sleep(CONDITION_POLL_INTERVAL).await;
                    continue;
                }
                (Condition::Healthy, ..) => return Ok(()),
            };
            return Err(ClientError::new(format!("container {container} {problem}")));
        }
    }
}
