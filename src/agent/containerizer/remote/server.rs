//! The node side of a session.

use std::io;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use futures_util::{StreamExt as _, stream};
use hyper::body::Bytes;
use mesita_api::interfaces::sessions::SessionStream;
use nix::sys::signal::Signal;
use tokio::io::AsyncWriteExt as _;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::frames::{
    Call, Frame, FrameReader, FrameWriter, Grant, INPUT_BYTES, INPUT_WINDOW, Message, Reply, broken,
    unexpected,
};
use crate::containerizer::{
    Archive, ContainerError, ExecError, InputWriter, Output, RunningTask, Session, SessionControl,
};

/// Finds the tasks of this node for sessions.
#[async_trait]
pub trait TaskFinder: Send + Sync {
    /// The way into the task of a grant. `is_privileged` says whether the client wants to run a privileged command.
    ///
    /// # Errors
    /// The task does not run here, or the client may not do that.
    async fn find(&self, grant: &Grant, is_privileged: bool) -> Result<Box<dyn RunningTask>, ExecError>;
}

/// The command of a session, once it runs.
type RunningCommand = OnceLock<Arc<dyn SessionControl>>;

/// Answers a session in the background. If the client disconnects, its command ends.
#[must_use]
pub fn serve(input: SessionStream, tasks: Box<dyn TaskFinder>) -> SessionStream {
    let (client, output) = FrameWriter::new();
    tokio::spawn(async move {
        let mut frames = FrameReader::new(input);
        tokio::select! {
            outcome = Box::pin(answer(&mut frames, &client, tasks.as_ref())) => {
                // An error means that the client has disconnected.
                if client.send(Message::Outcome(outcome)).await.is_err() {
                    return;
                }
            }
            () = client.closed() => return,
        }
        tokio::select! {
            () = async { while frames.next().await.is_ok() {} } => {}
            () = client.closed() => {}
        }
    });
    output
}

async fn answer(
    frames: &mut FrameReader,
    client: &FrameWriter,
    tasks: &dyn TaskFinder,
) -> Result<Reply, ExecError> {
    let Frame::Message(Message::Grant(grant)) = frames.next().await? else { return Err(unexpected()) };
    let Frame::Message(Message::Call(call)) = frames.next().await? else { return Err(unexpected()) };
    let is_privileged = matches!(&call, Call::Exec(one) | Call::ExecDetached(one) if one.is_privileged);
    let task = tasks.find(&grant, is_privileged).await?;
    let (queue, queued) = mpsc::channel(INPUT_WINDOW + 1);
    let command = RunningCommand::new();
    tokio::select! {
        outcome = Box::pin(make(call, task.as_ref(), input_of(queued, client.clone()), client, &command)) => outcome,
        error = receive(frames, queue, client, &command) => Err(error),
    }
}

async fn make(
    call: Call,
    task: &dyn RunningTask,
    input: Archive,
    client: &FrameWriter,
    running: &RunningCommand,
) -> Result<Reply, ExecError> {
    let failed = |error: ContainerError| ExecError::Failed(error.to_string());
    match call {
        Call::Exec(command) => {
            let Session { input: to_command, mut output, control } =
                task.exec(command).await?.ending_with_output();
            let to_command = CommandInput::new(to_command, Arc::clone(&control));
            let control = running.get_or_init(|| control);
            client.send(Message::Started).await?;
            let printing = async {
                while let Some(part) = output.next().await {
                    let frame = match part? {
                        Output::Stdout(bytes) => Frame::Data(bytes),
                        Output::Stderr(bytes) => Frame::ErrorData(bytes),
                    };
                    client.send(frame).await?;
                }
                control.exit_code().await.map(Reply::ExitCode).map_err(failed)
            };
            return tokio::select! {
                outcome = printing => outcome,
                Err(error) = to_command.pass(input) => Err(error),
            };
        }
        Call::ExecDetached(command) => task.exec_detached(command).await?,
        Call::AttachInput => {
            let mut to_task = task.attach_input().await.map_err(failed)?;
            client.send(Message::Started).await?;
            pass_input(input, &mut to_task).await?;
        }
        Call::ResizeTerminal(size) => task.resize_terminal(size).await.map_err(failed)?,
        Call::Processes => return task.processes().await.map(Reply::Processes).map_err(failed),
        Call::FileKind(path) => return task.file_kind(&path).await.map(Reply::FileKind).map_err(failed),
        Call::ReadFiles(path) => {
            let mut archive = task.read_files(&path).await.map_err(failed)?;
            client.send(Message::Started).await?;
            while let Some(piece) = archive.next().await {
                client
                    .send(Frame::Data(piece.map_err(|error| ExecError::Failed(error.to_string()))?))
                    .await?;
            }
        }
        Call::WriteFiles(directory) => {
            client.send(Message::Started).await?;
            task.write_files(&directory, input).await.map_err(failed)?;
        }
    }
    Ok(Reply::Done)
}

/// The input of a command. If the client disconnects, it stays open until the command has been killed. Otherwise the
/// command would see a regular end, and could commit the part of the data that it has received.
pub(super) struct CommandInput {
    /// `None` after the regular end.
    writer: Option<InputWriter>,
    command: Arc<dyn SessionControl>,
    runtime: Handle,
}

impl CommandInput {
    pub(super) fn new(writer: InputWriter, command: Arc<dyn SessionControl>) -> Self {
        Self { writer: Some(writer), command, runtime: Handle::current() }
    }

    pub(super) async fn pass(mut self, input: Archive) -> Result<(), ExecError> {
        if let Some(writer) = &mut self.writer {
            pass_input(input, writer).await?;
        }
        self.writer = None;
        Ok(())
    }
}

impl Drop for CommandInput {
    fn drop(&mut self) {
        let Some(writer) = self.writer.take() else { return };
        let command = Arc::clone(&self.command);
        self.runtime.spawn(async move {
            if let Err(problem) = command.exit_code().await {
                tracing::debug!(%problem, "cannot wait for a command whose client has disconnected");
            }
            drop(writer);
        });
    }
}

/// Passes input to a program, and closes it at its end. What the program no longer reads is dropped.
async fn pass_input(mut input: Archive, program: &mut InputWriter) -> Result<(), ExecError> {
    let mut is_open = true;
    while let Some(piece) = input.next().await {
        let piece = piece.map_err(broken)?;
        is_open = is_open && program.write_all(&piece).await.and(program.flush().await).is_ok();
    }
    // An error means that the program has closed its input, or has ended.
    let _ = program.shutdown().await;
    Ok(())
}

/// The input of the client, of which `None` is the regular end. Each piece that is taken makes room for another one.
fn input_of(queued: mpsc::Receiver<Option<Bytes>>, client: FrameWriter) -> Archive {
    let pieces = stream::try_unfold((queued, client), |(mut queued, client)| async move {
        let piece = queued.recv().await.ok_or(io::ErrorKind::UnexpectedEof)?;
        let Some(piece) = piece else { return Ok(None) };
        client.send(Message::InputTaken).await.map_err(io::Error::other)?;
        Ok(Some((piece, (queued, client))))
    });
    pieces.boxed()
}

/// Handles the frames of the client until its connection ends. Returns why it has.
async fn receive(
    frames: &mut FrameReader,
    queue: mpsc::Sender<Option<Bytes>>,
    client: &FrameWriter,
    command: &RunningCommand,
) -> ExecError {
    loop {
        let frame = match frames.next().await {
            Ok(frame) => frame,
            Err(error) => return error,
        };
        let piece = match (frame, command.get()) {
            (Frame::Data(piece), _) if piece.len() <= INPUT_BYTES => Some(piece),
            (Frame::Message(Message::EndOfInput), _) => None,
            (Frame::Message(Message::Signal(number)), Some(command)) => {
                let Ok(signal) = Signal::try_from(number) else { return unexpected() };
                if let Err(problem) = command.signal(signal).await {
                    let warning = format!("cannot send {signal} to the command: {problem}");
                    // The next frame shows whether the client has disconnected.
                    let _ = client.send(Message::Warning(warning)).await;
                }
                continue;
            }
            (Frame::Message(Message::Resize(size)), Some(command)) => {
                // An error means that the command is just ending.
                let _ = command.resize(size).await;
                continue;
            }
            _ => return unexpected(),
        };
        // A closed queue means that the call has no use for more input.
        if let Err(mpsc::error::TrySendError::Full(_)) = queue.try_send(piece) {
            return broken("the client sent too much unacknowledged input");
        }
    }
}
