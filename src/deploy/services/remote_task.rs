//! Instances on other machines: `mesita exec` reaches them through the operator API of their agent.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt as _;
use mesita_agent::containerizer::{
    ContainerError, ExecCommand, ExecError, Output, Session, SessionControl, TerminalControl,
};
use mesita_api::interfaces::{AgentApi as _, ContainerApi as _, OperatorApi as _};
use mesita_api::v1::agent::ProcessIo;
use mesita_api::v1::agent::call::LaunchNestedContainerSession;
use mesita_api::v1::agent::process_io::{Control, Data, Type, control, data};
use mesita_api::v1::{agent, master};
use mesita_api::{ApiError, v1};
use mesita_client::HttpAgent;
use mesita_os::terminal::WindowSize;
use nix::sys::signal::Signal;
use tokio::io::{AsyncReadExt as _, DuplexStream};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio_stream::wrappers::ReceiverStream;

use super::instances::{is_here, machine};
use super::state::Instance;
use crate::ClientError;
use crate::cluster::target::Target;

/// How long an agent may take to answer. Often a firewall drops what is sent to it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of bytes that are sent to the command at once.
const CHUNK_BYTES: usize = 16 * 1024;
/// Records that wait to be sent. Then this program reads no more input.
const RECORD_BUFFER: usize = 16;
/// Interval between the heartbeats that keep the input open (Mesos `http_heartbeat_interval`).
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30);

/// An instance on another machine.
pub struct RemoteTask {
    agent: Arc<HttpAgent>,
    container_id: v1::ContainerId,
}

impl RemoteTask {
    /// Finds the agent of an instance, which must be among the `tasks` of the cluster. `None` if the instance is on
    /// this machine, or if nothing answers at the address of its agent.
    ///
    /// # Errors
    /// The agent refuses this client.
    pub async fn find(
        target: &Target,
        tasks: &[v1::Task],
        instance: &Instance,
    ) -> Result<Option<Self>, ClientError> {
        let task = tasks.iter().find(|task| task.task_id.value == instance.task_id);
        // The API of an agent takes plain HTTP, which would show the token of an encrypted target.
        let may_connect = !is_here(&instance.host, target) && !target.is_encrypted();
        let Some(task) = task.filter(|_| may_connect) else { return Ok(None) };
        let status = task.statuses.iter().rev().find_map(|status| status.container_status.as_ref());
        let Some(container_id) = status.and_then(|status| status.container_id.clone()) else {
            return Ok(None);
        };
        let call = master::Call { r#type: Some(master::call::Type::GetAgents.into()), ..Default::default() };
        let agents = target.operator()?.call(call, None).await?.and_then(|response| response.get_agents);
        let mut infos = agents.into_iter().flat_map(|agents| agents.agents).map(|agent| agent.agent_info);
        let Some(info) = infos.find(|info| info.id.as_ref() == Some(&task.agent_id)) else {
            return Ok(None);
        };
        let agent = target.agent_at(machine(&info.hostname, target), info.port(), ANSWER_TIMEOUT)?;
        let call = agent::Call { r#type: Some(agent::call::Type::GetAgent.into()), ..Default::default() };
        match agent.read_state(call).await {
            Ok(_) => Ok(Some(Self { agent: Arc::new(agent), container_id })),
            // Agents of earlier versions do not have the call.
            Err(ApiError::Unreachable(_) | ApiError::NotImplemented(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Starts a command, and connects its streams. If it does not start, the reason is in its output.
    ///
    /// # Errors
    /// The instance has ended, or the connection broke.
    pub async fn exec(&self, command: ExecCommand) -> Result<Session, ClientError> {
        let name = format!("exec-{:032x}", rand::random::<u128>());
        let parent = Some(Box::new(self.container_id.clone()));
        let id = v1::ContainerId { value: name, parent };
        let has_terminal = command.terminal.is_some();
        let output = self.agent.open_checked_session(launch(id.clone(), command)).await?;
        let output = output.ok_or_else(|| ClientError::new("the agent has another command with this id"))?;
        let (input, typed) = tokio::io::duplex(CHUNK_BYTES);
        let (records, receiver) = mpsc::channel(RECORD_BUFFER);
        let reading = tokio::spawn(read_input(typed, records.clone()));
        let (agent, container_id) = (Arc::clone(&self.agent), id.clone());
        let sending = tokio::spawn(async move {
            let input = ReceiverStream::new(receiver).map(Ok).boxed();
            if let Err(problem) = agent.attach_input(container_id, input).await {
                tracing::warn!("the command gets no input: {problem}");
            }
        });
        let control = RemoteCommand {
            agent: Arc::clone(&self.agent),
            id,
            records: has_terminal.then_some(records),
            jobs: [reading.abort_handle(), sending.abort_handle()],
        };
        let output =
            output.filter_map(|record| std::future::ready(record.map(printed).map_err(cut_off).transpose()));
        Ok(Session { input: Box::pin(input), output: output.boxed(), control: Arc::new(control) })
    }
}

/// The call that starts a command.
fn launch(container_id: v1::ContainerId, command: ExecCommand) -> LaunchNestedContainerSession {
    let mut argv = command.argv;
    if let Some(directory) = command.directory {
        // The API has no working directory, so a shell changes to it.
        let script = ["sh", "-c", r#"cd "$0" && exec "$@""#].map(str::to_owned);
        argv = script.into_iter().chain([directory]).chain(argv).collect();
    }
    let variables = command.environment.into_iter().map(|(name, value)| v1::environment::Variable {
        name,
        value: Some(value),
        ..Default::default()
    });
    let terminal = command.terminal.map(|size| v1::TtyInfo { window_size: Some(window_size(size)) });
    LaunchNestedContainerSession {
        container_id,
        command: Some(v1::CommandInfo {
            shell: Some(false),
            value: argv.first().cloned(),
            arguments: argv,
            environment: Some(v1::Environment { variables: variables.collect() }),
            user: command.user,
            ..Default::default()
        }),
        container: terminal.map(|tty_info| v1::ContainerInfo {
            r#type: v1::container_info::Type::Mesos.into(),
            tty_info: Some(tty_info),
            ..Default::default()
        }),
    }
}

fn window_size(size: WindowSize) -> v1::tty_info::WindowSize {
    v1::tty_info::WindowSize { rows: size.rows.into(), columns: size.columns.into() }
}

/// The output in a record. Heartbeats have none.
fn printed(record: ProcessIo) -> Option<Output> {
    let data = record.data?;
    let is_error = data.r#type() == data::Type::Stderr;
    let bytes = data.data?.into();
    Some(if is_error { Output::Stderr(bytes) } else { Output::Stdout(bytes) })
}

fn cut_off(error: ApiError) -> ExecError {
    ExecError::Failed(format!(
        "the output of the command is incomplete, because its agent stopped or gave up waiting for its reader: {error}"
    ))
}

/// Sends what is typed for the command, until the session ends. Empty data closes the input of the command.
async fn read_input(mut typed: DuplexStream, records: mpsc::Sender<ProcessIo>) {
    let mut heartbeats = tokio::time::interval(HEARTBEAT_INTERVAL);
    let mut is_open = true;
    loop {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let record = tokio::select! {
            read = typed.read_buf(&mut chunk), if is_open => {
                is_open = matches!(read, Ok(1..));
                let data = Data { r#type: Some(data::Type::Stdin.into()), data: Some(chunk) };
                ProcessIo { r#type: Some(Type::Data.into()), data: Some(data), control: None }
            }
            _ = heartbeats.tick() => control_record(control::Type::Heartbeat, None),
        };
        if records.send(record).await.is_err() {
            return;
        }
    }
}

fn control_record(kind: control::Type, window_size: Option<v1::tty_info::WindowSize>) -> ProcessIo {
    let tty_info = window_size.map(|size| v1::TtyInfo { window_size: Some(size) });
    let control = Control { r#type: Some(kind.into()), tty_info, heartbeat: None };
    ProcessIo { r#type: Some(Type::Control.into()), control: Some(control), data: None }
}

/// A command in an instance on another machine.
struct RemoteCommand {
    agent: Arc<HttpAgent>,
    id: v1::ContainerId,
    /// Takes the size of the terminal, if the command has one.
    records: Option<mpsc::Sender<ProcessIo>>,
    /// They pass on the input.
    jobs: [AbortHandle; 2],
}

impl Drop for RemoteCommand {
    fn drop(&mut self) {
        self.jobs.iter().for_each(AbortHandle::abort);
    }
}

#[async_trait]
impl TerminalControl for RemoteCommand {
    async fn resize(&self, size: WindowSize) -> Result<(), ContainerError> {
        let Some(records) = &self.records else { return Ok(()) };
        let record = control_record(control::Type::TtyInfo, Some(window_size(size)));
        records
            .send(record)
            .await
            .map_err(|_| ContainerError::Agent("the connection to the agent broke".to_owned()))
    }
}

#[async_trait]
impl SessionControl for RemoteCommand {
    async fn signal(&self, signal: Signal) -> Result<(), ContainerError> {
        self.agent
            .kill(self.id.clone(), signal as i32)
            .await
            .map_err(|error| ContainerError::Agent(error.to_string()))
    }

    async fn exit_code(&self) -> Result<u8, ContainerError> {
        let end = self
            .agent
            .wait(self.id.clone())
            .await
            .map_err(|error| ContainerError::Agent(error.to_string()))?;
        match end.exit_status {
            Some(status) => Ok(exit_code(status)),
            None => Err(ContainerError::ExitLost(
                end.message.unwrap_or_else(|| "the exit status of the command was lost".to_owned()),
            )),
        }
    }
}

/// The exit code that a shell reports for a raw wait status: 128 plus the number of the signal, if one ended the
/// command.
fn exit_code(status: i32) -> u8 {
    let signal = status & 0x7f;
    let code = if signal == 0 { (status >> 8) & 0xff } else { 128 + signal };
    u8::try_from(code).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_statuses_become_exit_codes() {
        assert_eq!([0, 768, 9, 137 << 8].map(exit_code), [0, 3, 137, 137]);
    }

    #[test]
    fn a_shell_changes_the_directory() {
        let argv = ["cat", "a b"].map(str::to_owned).to_vec();
        let plain = launch(v1::ContainerId::default(), ExecCommand { argv, ..ExecCommand::default() });
        let command = plain.command.expect("a command");
        assert_eq!((command.value.as_deref(), command.arguments.len()), (Some("cat"), 2));
        assert!(plain.container.is_none(), "no terminal");
        let elsewhere = ExecCommand {
            argv: command.arguments,
            directory: Some("/srv".to_owned()),
            terminal: Some(WindowSize { rows: 2, columns: 3 }),
            ..ExecCommand::default()
        };
        let launched = launch(v1::ContainerId::default(), elsewhere);
        let arguments = launched.command.expect("a command").arguments;
        assert_eq!(arguments[3..], ["/srv", "cat", "a b"]);
        let size = launched.container.and_then(|container| container.tty_info?.window_size).expect("a size");
        assert_eq!((size.rows, size.columns), (2, 3));
    }
}
