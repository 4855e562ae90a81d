//! Chooses the running instances that `exec`, `cp` and `top` work on, and finds the way into them.

use std::net::IpAddr;

use mesita_agent::containerizer::{ExecError, RunningTask, TaskLocation};
use mesita_api::interfaces::OperatorApi as _;
use mesita_api::v1::{self, master};
use mesita_os::host;

use super::client::MarathonClient;
use super::local_task::find_task;
use super::lookup::{self, Purpose};
use super::state::Instance;
use crate::cluster::target::Target;
pub use crate::escape::shell_command;
use crate::{ClientError, Exit};

/// The running instances of a service in the order of `mesita ps`, or the instance that `name` refers to.
///
/// # Errors
/// Nothing has this name, or no instance runs.
pub async fn running(
    services: &MarathonClient,
    name: &str,
    purpose: Purpose,
) -> Result<Vec<Instance>, ClientError> {
    let named = lookup::find(services, name, purpose).await?;
    let mut instances = match named.instance {
        Some(instance) => vec![instance],
        None => services.instances(&named.service.id).await?,
    };
    instances.retain(Instance::is_running);
    if instances.is_empty() {
        let name = named.service.short_name(services.project());
        return Err(ClientError::with(Exit::NotFound, format!("no instance of {name} runs"))
            .hint(format!("`mesita explain {name}` says why")));
    }
    Ok(instances)
}

/// The instance with this number, from 1, or the first one.
///
/// # Errors
/// There are not so many instances.
pub fn choose(mut instances: Vec<Instance>, number: Option<usize>) -> Result<Instance, ClientError> {
    let (number, count) = (number.unwrap_or(1), instances.len());
    if !(1..=count).contains(&number) {
        let message =
            format!("there is no instance {number}: the running ones have the numbers 1 to {count}");
        return Err(ClientError::with(Exit::NotFound, message));
    }
    Ok(instances.swap_remove(number - 1))
}

/// Finds the way into an instance, which must be among the `tasks` of the cluster. `command` is what the user can type
/// on the machine of the instance instead.
///
/// # Errors
/// The instance runs on another machine, belongs to another user, or has just ended.
pub async fn enter(
    target: &Target,
    tasks: &[v1::Task],
    instance: &Instance,
    command: &str,
) -> Result<Box<dyn RunningTask>, ClientError> {
    let id = &instance.task_id;
    let task = tasks.iter().find(|task| task.task_id.value == *id);
    let location = task.and_then(location).ok_or_else(|| {
        ClientError::with(Exit::NotFound, format!("{id} has just ended"))
            .hint("`mesita ps` shows its successor")
    })?;
    let machine = machine(&instance.host, target);
    let problem = match find_task(&location).await {
        Ok(Some(task)) => return Ok(task),
        Ok(None) => None,
        Err(problem) => Some(problem),
    };
    if !host::is_own(machine) {
        let message =
            format!("{id} runs on {machine}, and this command reaches only the instances of its own machine");
        return Err(ClientError::new(message).hint(format!("type this on {machine}: {command}")));
    }
    Err(match problem {
        Some(problem) => ClientError::new(format!("{id} cannot be entered: {problem}")),
        None if location.is_docker => ClientError::new(format!("this Docker engine does not have {id}"))
            .hint("set DOCKER_HOST as for the agent"),
        None => ClientError::new(format!("this user sees no process of {id}"))
            .hint("use sudo, or type the command as the user of the agent"),
    })
}

/// The machine of an instance. The agent of a cluster on a single machine says 127.0.0.1.
pub fn machine<'a>(host: &'a str, target: &'a Target) -> &'a str {
    let is_loopback = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    if is_loopback { target.host() } else { host }
}

/// The tasks that run or will soon.
pub async fn tasks(target: &Target) -> Result<Vec<v1::Task>, ClientError> {
    Ok(all_tasks(target).await?.tasks)
}

/// All tasks that the master knows, also those that have ended.
pub async fn all_tasks(target: &Target) -> Result<master::response::GetTasks, ClientError> {
    let call = master::Call { r#type: Some(master::call::Type::GetTasks.into()), ..Default::default() };
    let response = target.operator()?.call(call, None).await?;
    Ok(response.and_then(|response| response.get_tasks).unwrap_or_default())
}

/// Whether an agent with this host name runs on this machine.
pub fn is_here(hostname: &str, target: &Target) -> bool {
    host::is_own(machine(hostname, target))
}

/// Where a task runs; `None` if its agent has not said so yet.
fn location(task: &v1::Task) -> Option<TaskLocation> {
    let status = task.statuses.iter().rev().find(|status| status.container_status.is_some())?;
    location_of(&task.task_id.value, task.container.as_ref(), status)
}

/// Where a task runs, according to one of its status updates.
pub fn location_of(
    task_id: &str,
    container: Option<&v1::ContainerInfo>,
    status: &v1::TaskStatus,
) -> Option<TaskLocation> {
    let status = status.container_status.as_ref()?;
    let has_image = |container: &v1::ContainerInfo| {
        container.docker.is_some() || container.mesos.as_ref().is_some_and(|mesos| mesos.image.is_some())
    };
    Some(TaskLocation {
        task_id: task_id.to_owned(),
        container_id: status.container_id.as_ref().map(|id| id.value.clone()).filter(|id| !id.is_empty())?,
        pid: status.executor_pid,
        is_docker: container.is_some_and(has_image),
    })
}

/// The error for a command that did not start, with the exit code that Docker and shells use.
pub fn start_error(error: ExecError) -> ClientError {
    let exit = match error {
        ExecError::NotFound(_) => Exit::Command(127),
        ExecError::NotExecutable(_) => Exit::Command(126),
        ExecError::NotRunning | ExecError::Failed(_) => Exit::RunFailed,
    };
    ClientError::with(exit, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instance_of_a_remote_cluster_is_on_its_machine() {
        let target = Target::at("http://node-1:5050");
        assert_eq!((machine("127.0.0.1", &target), machine("node-2", &target)), ("node-1", "node-2"));
    }

    #[test]
    fn a_command_is_shown_as_it_must_be_typed() {
        let words = ["mesita", "exec", "db", "sh", "-c", "echo 'a b' $HOME", ""];
        assert_eq!(shell_command(words), r"mesita exec db sh -c 'echo '\''a b'\'' $HOME' ''");
    }
}
