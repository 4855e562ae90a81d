//! Tests sessions against a real process, with no master between the client and the node.

use std::process::{Child, Command};

use async_trait::async_trait;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use hyper::body::Bytes;
use mesita_api::interfaces::sessions::SessionStream;
use nix::sys::signal::Signal;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::frames::{INPUT_BYTES, INPUT_WINDOW};
use super::server::CommandInput;
use super::{Connector, Grant, RemoteTask, TaskFinder, serve};
use crate::containerizer::{ExecCommand, ExecError, Output, RunningTask, TaskLocation, TaskProcesses, pack};

/// A process that looks like a task.
struct Task {
    process: Child,
    sandbox: TempDir,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.process.kill().expect("killed");
        self.process.wait().expect("ended");
    }
}

/// Leads to a task. Its connections break after `frames` answers.
#[derive(Clone)]
struct Link {
    location: TaskLocation,
    frames: usize,
}

#[async_trait]
impl TaskFinder for Link {
    async fn find(&self, _: &Grant, _: bool) -> Result<Box<dyn RunningTask>, ExecError> {
        loop {
            // The environment of a new process appears a moment after its start.
            if let Some(found) = TaskProcesses::find(&self.location).map_err(ExecError::failed)? {
                return Ok(Box::new(found));
            }
            tokio::task::yield_now().await;
        }
    }
}

#[async_trait]
impl Connector for Link {
    async fn open(&self, input: SessionStream) -> Result<SessionStream, ExecError> {
        Ok(serve(Grant::default().before(input), Box::new(self.clone())).take(self.frames).boxed())
    }
}

fn start(frames: usize) -> (Task, RemoteTask) {
    let sandbox = tempfile::tempdir().expect("a directory");
    let process =
        Command::new("sleep").arg("1000").env("MESOS_SANDBOX", sandbox.path()).spawn().expect("runs");
    let container_id = sandbox.path().file_name().expect("a name").to_string_lossy().into_owned();
    let location =
        TaskLocation { task_id: "task".to_owned(), container_id, pid: Some(process.id()), is_docker: false };
    (Task { process, sandbox }, RemoteTask::new(Box::new(Link { location, frames }), None))
}

fn shell(script: &str) -> ExecCommand {
    ExecCommand { argv: ["sh", "-c", script].map(str::to_owned).to_vec(), ..ExecCommand::default() }
}

#[tokio::test]
async fn a_signal_overtakes_input_that_the_command_does_not_read() {
    let (_task, remote) = start(usize::MAX);
    let mut session = remote.exec(shell("exec sleep 1000")).await.expect("started");
    // This is more than the pipe of the command takes, and as much as can be on its way.
    session.input.write_all(&vec![0; INPUT_BYTES * (INPUT_WINDOW + 1)]).await.expect("written");
    session.control.signal(Signal::SIGTERM).await.expect("sent");
    assert_eq!(session.output.next().await, None);
    assert_eq!(session.control.exit_code().await, Ok(143));
}

#[tokio::test]
async fn output_that_is_cut_off_ends_with_an_error() {
    let (_task, remote) = start(2);
    let session = remote.exec(shell("echo begin; exec sleep 1000")).await.expect("started");
    let output: Vec<_> = session.output.collect().await;
    assert_eq!(output[0], Ok(Output::Stdout(Bytes::from_static(b"begin\n"))));
    assert!(
        matches!(&output[1..], [Err(ExecError::Failed(text))] if text.contains("incomplete")),
        "{output:?}"
    );
    assert!(session.control.exit_code().await.is_err());
}

#[tokio::test]
async fn a_command_sees_no_end_of_input_when_its_client_disconnects() {
    let (_task, remote) = start(usize::MAX);
    let session = remote.exec(shell("exec sleep 1000")).await.expect("started");
    let (writer, mut reader) = tokio::io::duplex(64);
    let input = CommandInput::new(Box::pin(writer), session.control.clone());
    let broken = stream::iter([Ok(Bytes::from_static(b"row")), Err(std::io::Error::other("disconnected"))]);
    input.pass(broken.boxed()).await.expect_err("it is incomplete");
    assert_eq!(reader.read(&mut [0; 64]).await.expect("read"), 3);
    assert!(reader.read(&mut [0]).now_or_never().is_none(), "the input is still open");

    session.control.signal(Signal::SIGKILL).await.expect("sent");
    assert_eq!(session.output.count().await, 0);
    assert_eq!(reader.read(&mut [0]).await.expect("read"), 0);
}

#[tokio::test]
async fn an_archive_that_fails_is_no_success() {
    let ((task, remote), source) = (start(usize::MAX), tempfile::NamedTempFile::new().expect("a file"));
    std::fs::write(source.path(), "content").expect("written");
    let archive = || pack(source.path().to_owned(), "copy".into());
    let failing = archive().chain(stream::iter([Err(std::io::Error::other("the disk failed"))]));
    let error = remote.write_files(".", failing.boxed()).await.expect_err("it is incomplete");
    assert_eq!(error.to_string(), "the disk failed");
    let error = remote.write_files("missing", archive()).await.expect_err("no directory");
    assert!(error.to_string().contains("no such directory"), "{error}");
    std::fs::create_dir(task.sandbox.path().join("folder")).expect("created");
    remote.write_files("folder", archive()).await.expect("copied");
    assert_eq!(std::fs::read(task.sandbox.path().join("folder/copy")).expect("a file"), b"content");
}
