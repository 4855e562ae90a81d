//! Prints the output of a task started by `mesita run`. Every byte is printed exactly once, or the command fails.
//!
//! The task asks its agent for spools ([`mesita_api::tasks::SPOOL_VARIABLE`]), which keep the output until this process
//! has read it. Reads go through a master, so they can reach any agent. A read acknowledges the bytes before its
//! offset, and can be retried after any error. The next read starts only after the previous bytes have been printed, so
//! a slow reader slows down the task.
//!
//! Older agents and launchers have no spools. In that case the output comes from the files in the sandbox, which are
//! considered complete only if they were never rotated.

use std::sync::Arc;
use std::time::Duration;

use mesita_api::ApiError;
use mesita_api::interfaces::AgentApi as _;
use mesita_api::tasks::SPOOLS_PATH;
use mesita_api::v1::{TaskState, agent};
use mesita_base::future::BoxFuture;
use mesita_client::cluster::target::Target;
use mesita_client::logs::reader::{LogReader, Stream};
use mesita_client::{ClientError, HttpAgent, Result};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::exit::Ended;
use super::task::Placement;

/// Pause between two reads that find no output.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Pause between two reads after a person has typed something or output has arrived, so that typing feels immediate.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Number of fast reads after each of these events.
const FAST_POLLS: u32 = 50;
/// Interval between the reads that tell the agent that this program still waits for its own reader.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// How long the agent may be away while output of a successful task is left, for example during a restart.
const AGENT_TIMEOUT_AFTER_SUCCESS: Duration = Duration::from_secs(60);
/// The same time for a task that failed or was lost, so that the command fails in any case.
const AGENT_TIMEOUT_AFTER_FAILURE: Duration = Duration::from_secs(5);

/// Prints bytes of a stream.
pub type WriteOutput = Box<dyn Fn(Stream, Vec<u8>) -> BoxFuture<'static, Result<()>> + Send + Sync>;

/// How far the task is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The agent cannot tell yet whether the task gets spools.
    Starting,
    Running,
    Succeeded,
    Failed,
}

/// Prints the output of one task in the background, until it is dropped. So a slow reader delays neither an interrupt nor
/// the acknowledgement of an update.
pub struct TaskOutput {
    /// `None` when all output is printed.
    printing: Option<JoinHandle<Result<()>>>,
    phase: watch::Sender<Phase>,
}

impl TaskOutput {
    /// Starts at the beginning of the output. `typed` is notified when a person types something.
    ///
    /// # Errors
    /// The address of the cluster is not valid.
    pub fn start(
        target: &Target,
        source: &Placement,
        write: WriteOutput,
        streams_share_a_file: bool,
        typed: Arc<Notify>,
    ) -> Result<Self> {
        let (phase, phases) = watch::channel(Phase::Starting);
        let stdout = StreamReader::new(target, source, Stream::Stdout)?;
        let stderr = StreamReader::new(target, source, Stream::Stderr)?;
        let printing = tokio::spawn(async move {
            let print = |readers| Box::pin(print(readers, &write, phases.clone(), &typed));
            if streams_share_a_file {
                return print(vec![stdout, stderr]).await;
            }
            // A program may read one stream and leave the other one for later.
            tokio::try_join!(print(vec![stdout]), print(vec![stderr])).map(drop)
        });
        Ok(Self { printing: Some(printing), phase })
    }

    /// Notes that the task runs.
    pub fn on_running(&self) {
        self.phase.send_if_modified(|phase| std::mem::replace(phase, Phase::Running) != Phase::Running);
    }

    /// Completes when output was lost, or cannot be printed. The caller may drop this future and call again.
    pub async fn failure(&mut self) -> ClientError {
        match self.printed().await {
            Ok(()) => std::future::pending().await,
            Err(error) => error,
        }
    }

    /// Prints everything that is left of a task that has ended.
    ///
    /// # Errors
    /// Output was lost, or cannot be printed.
    pub async fn finish(mut self, ended: &Ended) -> Result<()> {
        let phase = if ended.state == TaskState::TaskFinished { Phase::Succeeded } else { Phase::Failed };
        self.phase.send_replace(phase);
        self.printed().await
    }

    async fn printed(&mut self) -> Result<()> {
        let Some(printing) = &mut self.printing else { return Ok(()) };
        let printed = printing.await;
        self.printing = None;
        printed.map_err(|error| ClientError::new(format!("cannot print the output: {error}")))?
    }
}

impl Drop for TaskOutput {
    fn drop(&mut self) {
        if let Some(printing) = &self.printing {
            printing.abort();
        }
    }
}

/// Prints from each stream alternately, until all are complete.
async fn print(
    mut readers: Vec<StreamReader>,
    write: &WriteOutput,
    mut phases: watch::Receiver<Phase>,
    typed: &Notify,
) -> Result<()> {
    // An error means that the owner is gone, which also stops this function.
    let _ = phases.wait_for(|phase| *phase != Phase::Starting).await;
    let mut fast_polls = FAST_POLLS;
    while !readers.iter().all(|reader| reader.is_complete) {
        let phase = *phases.borrow_and_update();
        let mut has_printed = false;
        for index in 0..readers.len() {
            let bytes = readers[index].read(phase).await?;
            has_printed |= !bytes.is_empty();
            tokio::select! {
                written = write(readers[index].stream, bytes) => written?,
                never = send_heartbeats(&readers) => never?,
            }
        }
        if has_printed {
            fast_polls = FAST_POLLS;
        } else if readers.iter().any(|reader| !reader.is_complete) {
            let pause = if fast_polls > 0 { FAST_POLL_INTERVAL } else { POLL_INTERVAL };
            fast_polls = fast_polls.saturating_sub(1);
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = typed.notified() => fast_polls = FAST_POLLS,
                Ok(()) = phases.changed() => {}
            }
        }
    }
    Ok(())
}

/// Tells the agent that the spools still have a client. Never completes.
async fn send_heartbeats(readers: &[StreamReader]) -> Result<()> {
    loop {
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        for reader in readers {
            // The next real read reports what is wrong.
            let _ = reader.agent.read_file(reader.spool_path(), reader.offset, Some(0)).await;
        }
    }
}

/// Where a stream is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Unknown,
    Spool,
    Sandbox,
}

/// Why a read has failed.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    /// The agent or the master has returned an error, which may pass.
    #[error(transparent)]
    Request(#[from] ApiError),
    /// No later read can make the output complete.
    #[error(transparent)]
    Fatal(#[from] ClientError),
}

/// Reads one stream of a task.
struct StreamReader {
    source: Placement,
    stream: Stream,
    agent: HttpAgent,
    sandbox: LogReader,
    origin: Origin,
    /// Bytes that were read from the spool.
    offset: u64,
    is_complete: bool,
    /// Since when the reads for an ended task have brought nothing.
    waiting_since: Option<Instant>,
}

impl StreamReader {
    fn new(target: &Target, source: &Placement, stream: Stream) -> Result<Self> {
        Ok(Self {
            source: source.clone(),
            stream,
            agent: target.agent(&source.agent_id)?,
            sandbox: LogReader::new(target, source.framework_id.as_str()),
            origin: Origin::Unknown,
            offset: 0,
            is_complete: false,
            waiting_since: None,
        })
    }

    fn spool_path(&self) -> String {
        let Placement { framework_id, task_id, .. } = &self.source;
        format!("{SPOOLS_PATH}{framework_id}/{task_id}/{}", self.stream.name())
    }

    /// Returns the next bytes, or none if there are none at the moment. The task was in `phase` before this call.
    async fn read(&mut self, phase: Phase) -> Result<Vec<u8>> {
        if self.is_complete {
            return Ok(Vec::new());
        }
        let read = if self.origin == Origin::Sandbox {
            self.read_sandbox(phase).await
        } else {
            self.read_spool().await
        };
        let problem = match read {
            Ok(bytes) if self.is_complete || !bytes.is_empty() => {
                self.waiting_since = None;
                return Ok(bytes);
            }
            Ok(_) => "the agent has not recorded the end of the output".to_owned(),
            // The master says "not found" about an agent that it has given up, which may still return.
            Err(ReadError::Request(
                error @ (ApiError::NotFound(_)
                | ApiError::Unreachable(_)
                | ApiError::Unavailable(_)
                | ApiError::NotLeader { .. }),
            )) => error.to_string(),
            Err(ReadError::Fatal(error)) => return Err(error),
            Err(ReadError::Request(error)) => return Err(self.incomplete(&error.to_string())),
        };
        let timeout = match phase {
            // If the agent stays away, the master reports the end of the task.
            Phase::Starting | Phase::Running => return Ok(Vec::new()),
            Phase::Succeeded => AGENT_TIMEOUT_AFTER_SUCCESS,
            Phase::Failed => AGENT_TIMEOUT_AFTER_FAILURE,
        };
        if self.waiting_since.get_or_insert_with(Instant::now).elapsed() < timeout {
            return Ok(Vec::new());
        }
        Err(self.incomplete(&problem))
    }

    /// Reads the spool. If the first read finds none, later reads use the sandbox.
    async fn read_spool(&mut self) -> Result<Vec<u8>, ReadError> {
        let mut read = self.agent.read_file(self.spool_path(), self.offset, None).await;
        if self.origin == Origin::Unknown && matches!(read, Err(ApiError::NotFound(_))) {
            // Make sure that the agent lacks the spool, and not the master the agent.
            let kind = Some(agent::call::Type::GetHealth.into());
            self.agent.read_state(agent::Call { r#type: kind, ..Default::default() }).await?;
            read = self.agent.read_file(self.spool_path(), self.offset, None).await;
            if matches!(read, Err(ApiError::NotFound(_))) {
                self.origin = Origin::Sandbox;
                return Ok(Vec::new());
            }
        }
        let chunk = read?;
        self.origin = Origin::Spool;
        // The read at the very end lets the agent delete the rest.
        self.is_complete = chunk.size == self.offset;
        self.offset += chunk.data.len() as u64;
        Ok(chunk.data)
    }

    /// Reads the files of the sandbox. The task goes on whatever happens to them, so errors and rotations count only at its end.
    async fn read_sandbox(&mut self, phase: Phase) -> Result<Vec<u8>, ReadError> {
        let Placement { task_id, agent_id, .. } = &self.source;
        let bytes = self.sandbox.read(task_id, agent_id, self.stream).await?;
        if !bytes.is_empty() || matches!(phase, Phase::Starting | Phase::Running) {
            return Ok(bytes);
        }
        match self.sandbox.last_error(task_id, self.stream) {
            // A task that could not start may have no files.
            Some(ApiError::NotFound(_)) if phase == Phase::Failed => {}
            Some(error) => return Err(error.into()),
            None if self.sandbox.has_changed_files(task_id, self.stream) => {
                let message = format!(
                    "the task's {} may be incomplete: its node runs an older version of mesita, which \
                     guarantees exact output only up to the size of one log file",
                    self.stream.name()
                );
                let hint = "upgrade the node; for tasks without an image, also restart the node while no such \
                     task is running";
                return Err(ClientError::new(message).hint(hint).into());
            }
            None => {}
        }
        self.is_complete = true;
        Ok(bytes)
    }

    fn incomplete(&self, problem: &str) -> ClientError {
        ClientError::new(format!("the task's {} is incomplete: {problem}", self.stream.name()))
            .hint("discard the output; the task may have done its work anyway, so check that before you run it again")
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::http::StatusCode;
    use serde_json::{Value, json};

    use super::*;

    /// Reads the stdout of a successful task from an agent without spools, whose sandbox has these files. Each holds `hi`.
    async fn read_from_earlier_agent(names: &'static [&'static str]) -> Result<Vec<u8>, ClientError> {
        let answer = move |body: String| async move {
            let call: Value = serde_json::from_str(&body).expect("JSON");
            let path = call["read_file"]["path"].as_str().unwrap_or_default();
            if path.starts_with(SPOOLS_PATH) {
                return (StatusCode::NOT_FOUND, "there is no file".to_owned());
            }
            let file = |name: &&str| json!({ "path": format!("/frameworks/F/executors/T/runs/latest/{name}"), "size": 2 });
            let files: Vec<Value> = names.iter().map(file).collect();
            let answer =
                json!({ "list_files": { "file_infos": files }, "read_file": { "size": 2, "data": "aGk=" } });
            (StatusCode::OK, answer.to_string())
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let target = Target::at(format!("http://{}", listener.local_addr().expect("an address")));
        tokio::spawn(async move { axum::serve(listener, Router::new().fallback(answer)).await });
        let source = Placement {
            framework_id: "F".to_owned(),
            task_id: "T".to_owned(),
            agent_id: "S".to_owned(),
            container: None,
        };
        let mut reader = StreamReader::new(&target, &source, Stream::Stdout)?;
        let mut bytes = Vec::new();
        while !reader.is_complete {
            bytes.extend(reader.read(Phase::Succeeded).await?);
        }
        Ok(bytes)
    }

    #[tokio::test]
    async fn the_files_of_an_earlier_agent_count_only_if_they_were_not_rotated() {
        assert_eq!(read_from_earlier_agent(&["stdout"]).await, Ok(b"hi".to_vec()));
        let error =
            read_from_earlier_agent(&["stdout", "stdout.1"]).await.expect_err("output may be missing");
        assert!(error.message.contains("older version"), "{error}");
    }
}
