//! Copies a container's output into its sandbox, exactly once and in order.
//!
//! The agent attaches to a container before starting it, and writes the output as it arrives. If that connection closes
//! before the container exits, or if the agent restarts, [`Copier::run`] continues from Docker's log. It reads the log
//! repeatedly until it has completed a read that started after the container exited.
//!
//! The position in the log is a byte count, never a timestamp: the files in the sandbox show how much of each stream
//! has been copied ([`OutputFile::written`]), and the next read skips that many bytes. A crash therefore neither
//! duplicates nor loses output. A checkpoint ([`checkpoint::LogCheckpoint`]), stored outside the sandbox, records how
//! many bytes each stream had before a given second. A read can start there instead of at the beginning of a long log,
//! which Docker may have discarded.
//!
//! New containers use the `local` log driver, which preserves all bytes. `json-file` replaces bytes that are not valid
//! UTF-8, and older Docker versions duplicate and lose its entries while a reader follows the log, so the agent polls
//! it instead. Docker versions before 23 lose the newline of a `local` line that is longer than
//! [`reading::PIECE_BYTES`]; [`Stream::take`] restores it.

mod checkpoint;
pub(super) mod earlier_runs;
pub(super) mod read_ahead;
mod reading;
pub(super) mod settings;
mod spool;
mod stalls;

use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bollard::container::LogOutput;
use bollard::query_parameters::{AttachContainerOptionsBuilder, LogsOptionsBuilder};
use futures_util::{Stream as Items, StreamExt};
use mesita_agent::containerizer::Output;
use mesita_agent::containerizer::output::{OutputFile, Rotation};
use mesita_base::backoff::Backoff;
use mesita_base::time::Timestamp;
use mesita_os::files::remove;
use mesita_os::users::Account;
use tokio::sync::{Notify, watch};

use self::reading::{Purpose, Reading, Stream};
use self::spool::{Source, Spools};
use super::terminal_stream;
use crate::engine::{self, Engine, EngineError};

/// Bytes of output between two checkpoints. After a restart the agent reads at most this much again, and the output
/// of [`reading::CHECKPOINT_LAG_SECONDS`].
const CHECKPOINT_INTERVAL_BYTES: u64 = 16 * 1024 * 1024;
/// How long the agent waits for more output of an ended container before it gives up.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a container may take to end after its attached connection has closed. After that, the agent looks for
/// more output in the log.
const END_TIMEOUT: Duration = Duration::from_secs(2);
/// Time without new entries after which the agent writes the newline that the engine may have lost.
const LINE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of entries that are written to the files together.
const BATCH_ENTRIES: usize = 1024;
/// Shortest and longest pause between two readings of the log while the container runs.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));

/// Added to a container's standard error where output is missing.
const GAP_NOTICE: &str =
    "mesita: some output is missing here, because Docker's log is corrupt (was the disk full?)\n";

/// Why output of a container has not reached its sandbox.
#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A full disk can leave a partial entry, at which every later reading of the log fails.
    #[error("Docker's log is corrupt")]
    CorruptLog,
    #[error("cannot store the output in {sandbox}: {error}")]
    Store { sandbox: PathBuf, error: io::Error },
}

/// Where the output of a container goes.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) sandbox: PathBuf,
    /// Owner of the files.
    pub(super) account: Option<Account>,
    /// File of the checkpoint. Files beside it store where the newest output file of each stream begins.
    pub(super) checkpoint: PathBuf,
    pub(super) rotation: Rotation,
    /// The entries up to this time come from earlier runs of the container.
    pub(super) earlier_output_until: Option<Timestamp>,
    /// The entries after this time come from later runs. A reading then does not wait for more.
    pub(super) own_output_until: Option<Timestamp>,
}

impl Target {
    /// Opens the output file of a stream.
    fn open(&self, name: &str) -> io::Result<OutputFile> {
        let start = start_file(&self.checkpoint, name);
        OutputFile::open_counted(&self.sandbox, name, self.account, self.rotation, start)
    }
}

fn start_file(checkpoint: &Path, stream: &str) -> PathBuf {
    checkpoint.with_extension(stream)
}

/// Output from the attached connection, or entries of the log.
type Entries = Pin<Box<dyn Items<Item = Result<LogOutput, bollard::errors::Error>> + Send>>;

/// An attached connection, which delivers the output of a container from now on.
pub(super) struct Attached {
    entries: Entries,
    /// Whether the agent attached before the container started, and so gets all of its output.
    pub(super) is_whole: bool,
}

/// Attaches to a container.
///
/// # Errors
/// The engine refuses. All output is still in the log.
pub(super) async fn attach(
    client: &bollard::Docker,
    container: &str,
    is_whole: bool,
    has_terminal: bool,
) -> Result<Attached, EngineError> {
    if has_terminal {
        let (_, output) = terminal_stream::attach(container, false).await?;
        let entries = output.map(|part| match part {
            Ok(Output::Stdout(message) | Output::Stderr(message)) => Ok(LogOutput::Console { message }),
            Err(error) => Err(io::Error::other(error).into()),
        });
        return Ok(Attached { entries: entries.boxed(), is_whole });
    }
    let options = AttachContainerOptionsBuilder::new().stdout(true).stderr(true).stream(true).build();
    let attached = client.attach_container(container, Some(options)).await;
    attached.map(|attached| Attached { entries: attached.output, is_whole }).map_err(EngineError::from)
}

/// Copies the output of one container.
pub(super) struct Copier {
    target: Target,
    /// Whether a reading follows the log, instead of ending after its current entries.
    follow: bool,
    /// Number of batches of entries that the engine has sent. Shows whether the copying makes progress.
    batches: AtomicU64,
    /// Notified when the checkpoint is far behind.
    is_checkpoint_due: Notify,
    /// Last byte of each stream since the agent attached.
    last_bytes: Mutex<[Option<u8>; 2]>,
    /// Opened before the task counts as running, when its client begins to read them.
    spools: Mutex<Option<Spools>>,
}

impl Copier {
    /// Creates the copier for a container with this log driver.
    pub(super) fn new(target: Target, driver: Option<&str>) -> Self {
        Self {
            spools: Mutex::new(Spools::open(&target.sandbox)),
            follow: driver != Some("json-file") && target.own_output_until.is_none(),
            target,
            batches: AtomicU64::new(0),
            is_checkpoint_due: Notify::new(),
            last_bytes: Mutex::default(),
        }
    }

    /// Copies the output of a container. Completes when the files have all output from before `ended` became true.
    pub(super) async fn run(
        &self,
        engine: &Engine,
        container: &str,
        attached: Option<Attached>,
        ended: watch::Receiver<bool>,
    ) {
        let spools = self.spools.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some(spools) = spools else { return self.copy(engine, container, attached, ended).await };
        let source = Source { engine, container, ended: ended.clone(), progress: &self.batches };
        let (filling, attached) = spools.fill(source, attached);
        tokio::join!(Box::pin(filling), Box::pin(self.copy(engine, container, attached, ended)));
    }

    /// Copies the output into the sandbox.
    async fn copy(
        &self,
        engine: &Engine,
        container: &str,
        attached: Option<Attached>,
        mut ended: watch::Receiver<bool>,
    ) {
        match attached {
            Some(Attached { entries, is_whole: true }) => {
                let copied = tokio::select! {
                    copied = self.copy_attached(entries) => copied,
                    never = self.update_checkpoint(engine, container) => never,
                };
                if let Err(problem) = copied {
                    tracing::warn!(%problem, %container, "falling back to the container's log for its output");
                } else if let Ok(Ok(_)) =
                    tokio::time::timeout(END_TIMEOUT, ended.wait_for(|ended| *ended)).await
                {
                    return;
                }
                self.read_until(engine, container, ended).await;
            }
            Some(Attached { entries, is_whole: false }) => {
                tokio::select! {
                    () = self.read_until(engine, container, ended) => {}
                    () = self.watch_last_bytes(entries) => {}
                }
            }
            None => self.read_until(engine, container, ended).await,
        }
    }

    /// A copier for the rest of a run that has ended at this time, although its container may run again. It takes the place of
    /// this one, which would follow the log until the end of that later run.
    pub(super) fn until(&self, end: Timestamp) -> Self {
        Self::new(Target { own_output_until: Some(end), ..self.target.clone() }, None)
    }

    /// Waits for `run`, a call of [`Copier::run`]. Returns false if the engine stops sending before that completes.
    pub(super) async fn finish(&self, run: impl Future<Output = ()>) -> bool {
        let mut run = std::pin::pin!(run);
        loop {
            let before = self.batches.load(Ordering::Relaxed);
            if tokio::time::timeout(SILENCE_TIMEOUT, &mut run).await.is_ok() {
                return true;
            }
            if self.batches.load(Ordering::Relaxed) == before {
                return false;
            }
        }
    }

    /// Writes the output that arrives on an attached connection, which was opened before the container started.
    async fn copy_attached(&self, entries: Entries) -> Result<(), CopyError> {
        let target = &self.target;
        let disk = |error: io::Error| CopyError::Store { sandbox: target.sandbox.clone(), error };
        let mut stdout = Stream::from_now(target.open("stdout").map_err(disk)?);
        let mut stderr = Stream::from_now(target.open("stderr").map_err(disk)?);
        let mut entries = entries.ready_chunks(BATCH_ENTRIES);
        let mut since_checkpoint = 0;
        while let Some(batch) = entries.next().await {
            let mut outcome = Ok(());
            for entry in batch {
                match entry {
                    Ok(LogOutput::StdErr { message }) => stderr.add(&message),
                    Ok(LogOutput::StdOut { message } | LogOutput::Console { message }) => {
                        stdout.add(&message);
                    }
                    Ok(LogOutput::StdIn { .. }) => {}
                    Err(error) => outcome = Err(EngineError::from(error)),
                }
            }
            since_checkpoint += stdout.pending.len() + stderr.pending.len();
            let written = stdout.flush();
            stderr.flush().and(written).map_err(disk)?;
            self.batches.fetch_add(1, Ordering::Relaxed);
            outcome?;
            if u64::try_from(since_checkpoint).unwrap_or(u64::MAX) >= CHECKPOINT_INTERVAL_BYTES {
                since_checkpoint = 0;
                self.is_checkpoint_due.notify_one();
            }
        }
        Ok(())
    }

    /// Updates the checkpoint now and then, while the output comes from the attached connection. Never completes.
    async fn update_checkpoint(&self, engine: &Engine, container: &str) -> Result<(), CopyError> {
        loop {
            self.is_checkpoint_due.notified().await;
            if let Err(problem) = self.read(engine, container, Purpose::Checkpoint).await {
                tracing::debug!(%problem, %container, "cannot update a container's log checkpoint");
            }
        }
    }

    /// Records the last byte of each stream. Never completes: the caller stops it when the log is read to its end.
    async fn watch_last_bytes(&self, mut entries: Entries) {
        while let Some(entry) = entries.next().await {
            let (stream, message) = match entry {
                Ok(LogOutput::StdErr { message }) => (1, message),
                Ok(LogOutput::StdOut { message } | LogOutput::Console { message }) => (0, message),
                _ => continue,
            };
            if let Some(last) = message.last() {
                self.last_bytes.lock().unwrap_or_else(PoisonError::into_inner)[stream] = Some(*last);
            }
        }
        std::future::pending().await
    }

    /// Reads the log repeatedly, until one reading began after the container's end.
    async fn read_until(&self, engine: &Engine, container: &str, mut ended: watch::Receiver<bool>) {
        let mut backoff = Backoff::new(RETRY_DELAYS.0, 2.0, RETRY_DELAYS.1);
        loop {
            let is_last = *ended.borrow_and_update();
            match self.read(engine, container, Purpose::Copy).await {
                Ok(_) if is_last => return,
                // The engine ends a reading early when the container ends, or when the engine restarts.
                Ok(has_grown) => {
                    if has_grown {
                        backoff.reset();
                    }
                }
                // A full disk must not keep the task from ending: removing its container is what frees the space.
                Err(problem @ (CopyError::Store { .. } | CopyError::CorruptLog)) if is_last => {
                    return tracing::warn!(%problem, %container, "the end of a container's output is lost");
                }
                Err(CopyError::CorruptLog) => {
                    let copied = tokio::select! {
                        copied = self.copy_past_corrupt_log(engine, container) => copied,
                        // A container that has already exited never closes the connection.
                        () = some_time_after(&mut ended) => return,
                    };
                    if let Err(problem) = copied {
                        tracing::warn!(%problem, %container, "cannot copy a container's output; retrying");
                    }
                }
                Err(problem) => {
                    tracing::warn!(%problem, %container, "cannot copy a container's output; retrying");
                }
            }
            tokio::select! {
                () = tokio::time::sleep(backoff.next_delay()) => {}
                changed = ended.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Marks the gap in the output, and copies what the container writes from now on.
    async fn copy_past_corrupt_log(&self, engine: &Engine, container: &str) -> Result<(), CopyError> {
        let attached = attach(engine.client().await?, container, false, false).await?;
        tracing::warn!(%container, "Docker's log of a container is corrupt, so some of its output is lost");
        let notice = LogOutput::StdErr { message: GAP_NOTICE.into() };
        self.copy_attached(futures_util::stream::iter([Ok(notice)]).chain(attached.entries).boxed()).await
    }

    /// Reads the log once, from the checkpoint to its end. Returns whether it had new output.
    async fn read(&self, engine: &Engine, container: &str, purpose: Purpose) -> Result<bool, CopyError> {
        let target = &self.target;
        let disk = |error: io::Error| CopyError::Store { sandbox: target.sandbox.clone(), error };
        let client = engine.client().await?;
        let mut reading = Reading::open(target, purpose).map_err(disk)?;
        let earlier = target.earlier_output_until.map_or(0, |time| time.nanos() / 1_000_000_000);
        let since = i32::try_from(reading.checkpoint.before_second.max(earlier)).unwrap_or(0);
        let follow = self.follow && purpose == Purpose::Copy;
        let options =
            LogsOptionsBuilder::new().follow(follow).stdout(true).stderr(true).timestamps(true).since(since);
        let mut entries = client.logs(container, Some(options.build())).ready_chunks(BATCH_ENTRIES);
        loop {
            let Ok(batch) = tokio::time::timeout(LINE_TIMEOUT, entries.next()).await else {
                reading.end_lines(self.last_bytes(), false);
                reading.flush(target).map_err(disk)?;
                continue;
            };
            let Some(batch) = batch else { break };
            let mut outcome = Ok(());
            for entry in batch {
                match entry {
                    Ok(LogOutput::StdErr { message }) => {
                        reading.entry(true, &message, target).map_err(disk)?
                    }
                    Ok(LogOutput::Console { message }) if engine::is_log_error(&message) => {
                        outcome = Err(CopyError::CorruptLog);
                    }
                    Ok(LogOutput::StdOut { message } | LogOutput::Console { message }) => {
                        reading.entry(false, &message, target).map_err(disk)?;
                    }
                    Ok(LogOutput::StdIn { .. }) => {}
                    // The engine is removing the container, and has no more of its output.
                    Err(error) if engine::is_conflict(&error) || engine::is_absent(&error) => {}
                    Err(error) => outcome = Err(EngineError::from(error).into()),
                }
            }
            reading.flush(target).map_err(disk)?;
            self.batches.fetch_add(1, Ordering::Relaxed);
            outcome?;
        }
        reading.end_lines(self.last_bytes(), true);
        reading.flush(target).map_err(disk)?;
        Ok(reading.stdout.has_grown || reading.stderr.has_grown)
    }

    fn last_bytes(&self) -> [Option<u8>; 2] {
        *self.last_bytes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Completes when a container has ended, and its last output has had time to arrive.
async fn some_time_after(ended: &mut watch::Receiver<bool>) {
    // Without a sender, nobody waits for the output either.
    drop(ended.wait_for(|ended| *ended).await);
    tokio::time::sleep(END_TIMEOUT).await;
}

/// Deletes the files that store how much output of a container was copied.
pub(super) fn forget(checkpoint: &Path) -> io::Result<()> {
    let starts = ["stdout", "stderr"].map(|stream| start_file(checkpoint, stream));
    starts.iter().map(PathBuf::as_path).chain([checkpoint]).try_for_each(remove)
}

#[cfg(test)]
#[path = "logs_tests.rs"]
mod tests;
