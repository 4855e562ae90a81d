//! Copies the output of a container into its sandbox: each byte once, in order.
//!
//! The agent attaches to a container before it starts it, and writes the output as it arrives. If that connection
//! ends before the container does, or if the agent restarts, [`Copier::run`] continues with the engine's log. It
//! reads the log repeatedly, until one reading began after the container's end.
//!
//! The position in the log is a number of bytes, never a time: the files in the sandbox show how much of each stream
//! is already copied ([`OutputFile::written`]), and the next reading skips as many bytes. So a crash neither repeats
//! nor loses a byte. A checkpoint ([`LogCheckpoint`]), stored outside of the sandbox, holds the number of bytes of
//! each stream before a certain second. A reading can start there, instead of at the beginning of a long log that the
//! engine may have dropped.
//!
//! New containers use the log driver `local`, which keeps all bytes unchanged. `json-file` replaces bytes that are
//! not UTF-8, and older engines repeat and lose entries of it while a reader follows the log, so the agent polls it
//! instead. Engines before version 23 lose the newline of a `local` line that is longer than [`PIECE_BYTES`];
//! [`Stream::take`] restores it.

mod checkpoint;
pub(super) mod earlier_runs;
pub(super) mod read_ahead;
mod spool;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bollard::container::LogOutput;
use bollard::models::HostConfigLogConfig;
use bollard::query_parameters::{AttachContainerOptionsBuilder, LogsOptionsBuilder};
use futures_util::{Stream as Items, StreamExt};
use mesita_agent::containerizer::Output;
use mesita_agent::containerizer::output::{OutputFile, Rotation};
use mesita_base::backoff::Backoff;
use mesita_base::time::Timestamp;
use mesita_os::files::remove;
use mesita_os::users::Account;
use tokio::sync::{Notify, watch};

use self::checkpoint::LogCheckpoint;
use self::spool::{Source, Spools};
use super::terminal_stream;
use crate::engine::{self, Engine};

/// Bytes of output between two checkpoints. After a restart the agent reads at most this much again, and the output
/// of [`CHECKPOINT_LAG_SECONDS`].
const CHECKPOINT_INTERVAL_BYTES: u64 = 16 * 1024 * 1024;
/// Seconds by which a checkpoint stays behind the newest entry, in case the clock is set back by a few seconds.
const CHECKPOINT_LAG_SECONDS: i64 = 60;
/// Size of each of the two log files that the engine keeps for a container. An agent that is more than one file
/// behind loses the output that the engine drops.
const ENGINE_LOG_FILE_MIB: u64 = 512;
/// Name of the log driver of new containers.
const DRIVER: &str = "local";
/// How long the agent waits for more output of an ended container before it gives up.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a container may take to end after its attached connection has closed. After that, the agent looks for
/// more output in the log.
const END_TIMEOUT: Duration = Duration::from_secs(2);
/// Size of the pieces into which the engine's log splits a longer line.
const PIECE_BYTES: usize = 16 * 1024;
/// Time without new entries after which the agent writes the newline that the engine may have lost.
const LINE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of entries that are written to the files together.
const BATCH_ENTRIES: usize = 1024;
/// Length of `2024-05-01T10:00:01`.
const TIME_TO_SECOND: usize = 19;
/// Shortest and longest pause between two readings of the log while the container runs.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));

/// The log driver of new containers. Its log keeps the output until the agent has copied it.
pub(super) fn driver() -> HostConfigLogConfig {
    let size = format!("{ENGINE_LOG_FILE_MIB}m");
    let options = [("max-size", size.as_str()), ("max-file", "2"), ("compress", "false")];
    let config = options.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    HostConfigLogConfig { typ: Some(DRIVER.to_owned()), config: Some(config) }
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
    is_whole: bool,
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
) -> Result<Attached, String> {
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
    attached
        .map(|attached| Attached { entries: attached.output, is_whole })
        .map_err(|error| engine::explain(&error))
}

/// One output stream of a container: its file, and how much of the log the file already has.
struct Stream {
    /// None if this reading only updates the checkpoint.
    file: Option<OutputFile>,
    /// Bytes to skip: the file already has them, or there is no file.
    skip: u64,
    /// Bytes to write.
    pending: Vec<u8>,
    has_grown: bool,
    /// Number of bytes after the checkpoint, by the second of their entries.
    seconds: BTreeMap<i64, u64>,
    /// Whether the last entry was a piece of a line that continues in the next entry.
    is_mid_line: bool,
    /// Second of the last piece of a long line, if the engine may have lost its newline.
    maybe_lost_newline_at: Option<i64>,
}

impl Stream {
    /// Continues a file. The reading begins after the first `before_checkpoint` bytes of the stream.
    fn from_checkpoint(file: OutputFile, before_checkpoint: u64) -> Self {
        let skip = file.written().saturating_sub(before_checkpoint);
        Self::new(Some(file), skip)
    }

    /// Appends everything to a file, because all of it is new.
    fn from_now(file: OutputFile) -> Self {
        Self::new(Some(file), 0)
    }

    /// Writes nothing, and only counts the bytes for the checkpoint.
    fn only_count() -> Self {
        Self::new(None, u64::MAX)
    }

    fn new(file: Option<OutputFile>, skip: u64) -> Self {
        Self {
            file,
            skip,
            pending: Vec::new(),
            has_grown: false,
            seconds: BTreeMap::new(),
            is_mid_line: false,
            maybe_lost_newline_at: None,
        }
    }

    fn add(&mut self, bytes: &[u8]) {
        let skipped = usize::try_from(self.skip).unwrap_or(usize::MAX).min(bytes.len());
        self.skip -= u64::try_from(skipped).unwrap_or(self.skip);
        self.pending.extend_from_slice(bytes.get(skipped..).unwrap_or_default());
    }

    /// Adds the output of a log entry.
    fn take(&mut self, second: i64, content: &[u8]) {
        self.end_line();
        self.add(content);
        *self.seconds.entry(second).or_default() += u64::try_from(content.len()).unwrap_or(0);
        let (has_end, is_piece) = (content.ends_with(b"\n"), content.len() >= PIECE_BYTES);
        self.maybe_lost_newline_at = Some(second).filter(|_| self.is_mid_line && !has_end && !is_piece);
        self.is_mid_line = !has_end && is_piece;
    }

    /// Adds the newline of a long line, if the engine may have lost it.
    fn end_line(&mut self) {
        if let Some(second) = self.maybe_lost_newline_at.take() {
            self.add(b"\n");
            *self.seconds.entry(second).or_default() += 1;
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        // If only a part is written before an error, the next reading finds it in the file and skips it.
        let written = self.file.as_mut().map_or(Ok(()), |file| file.write(&self.pending));
        self.has_grown |= !self.pending.is_empty();
        self.pending.clear();
        written
    }

    /// Removes the counts of entries before a second, and returns their sum.
    fn count_before(&mut self, second: i64) -> u64 {
        let later = self.seconds.split_off(&second);
        std::mem::replace(&mut self.seconds, later).into_values().sum()
    }
}

/// One reading of a container's log.
struct Reading {
    stdout: Stream,
    stderr: Stream,
    checkpoint: LogCheckpoint,
    /// The timestamp of the last entry up to its second, as text and parsed. Many entries share it.
    last_time: Option<(Vec<u8>, i64)>,
    /// Second of the newest entry.
    newest: i64,
    /// Bytes since the last checkpoint.
    since_checkpoint: u64,
    /// Whether the clock was set back to before the checkpoint. Then timestamps do not tell the order of entries.
    is_clock_back: bool,
}

impl Reading {
    fn open(target: &Target, purpose: Purpose) -> io::Result<Self> {
        let checkpoint = LogCheckpoint::read(&target.checkpoint)?;
        let open = |name: &str, before_checkpoint: u64| match purpose {
            Purpose::Copy => target.open(name).map(|file| Stream::from_checkpoint(file, before_checkpoint)),
            Purpose::Checkpoint => Ok(Stream::only_count()),
        };
        let stdout = open("stdout", checkpoint.stdout)?;
        let stderr = open("stderr", checkpoint.stderr)?;
        Ok(Self {
            stdout,
            stderr,
            checkpoint,
            last_time: None,
            newest: i64::MIN,
            since_checkpoint: 0,
            is_clock_back: false,
        })
    }

    /// Adds a log entry, which consists of a timestamp, a space and the output.
    fn entry(&mut self, is_stderr: bool, bytes: &[u8], target: &Target) -> io::Result<()> {
        if target.earlier_output_until.is_some_and(|until| earlier_runs::is_written_by(bytes, until)) {
            return Ok(());
        }
        let (second, content) = self.split(bytes);
        if second < self.checkpoint.before_second {
            // The next reading must start at the beginning of the log. From the checkpoint it would miss this entry.
            self.is_clock_back = true;
            self.checkpoint = LogCheckpoint::default();
            self.checkpoint.write(&target.checkpoint)?;
        }
        if is_stderr {
            self.stderr.take(second, content);
        } else {
            self.stdout.take(second, content);
        }
        self.newest = self.newest.max(second);
        self.since_checkpoint += u64::try_from(content.len()).unwrap_or(0);
        Ok(())
    }

    /// As the function [`split`], but faster if the entry has the same second as the last one.
    fn split<'a>(&mut self, bytes: &'a [u8]) -> (i64, &'a [u8]) {
        if let Some((start, second)) = &self.last_time
            && bytes.starts_with(start)
            && let Some(at) = bytes.iter().take(64).position(|byte| *byte == b' ')
        {
            return (*second, &bytes[at + 1..]);
        }
        let (second, content) = split(bytes);
        self.last_time =
            bytes.get(..TIME_TO_SECOND).filter(|_| second > 0).map(|start| (start.to_vec(), second));
        (second, content)
    }

    /// Handles a pause or the end (`is_over`) of the log: adds the newline of a long line if the engine has lost it.
    /// The last byte of the stream shows whether the container wrote one. If that byte is unknown, a pause means that
    /// it did, because the engine delivers the last piece of a line only after the line is complete.
    fn end_lines(&mut self, last_bytes: [Option<u8>; 2], is_over: bool) {
        for (stream, last_byte) in [&mut self.stdout, &mut self.stderr].into_iter().zip(last_bytes) {
            if last_byte.map_or(!is_over, |byte| byte == b'\n') {
                stream.end_line();
            }
        }
    }

    /// Writes the added output to the files, and stores a new checkpoint if the last one is far behind.
    fn flush(&mut self, target: &Target) -> io::Result<()> {
        self.stdout.flush()?;
        self.stderr.flush()?;
        if self.since_checkpoint < CHECKPOINT_INTERVAL_BYTES || self.is_clock_back {
            return Ok(());
        }
        // Keep the checkpoint before a long line that may lack its newline: the next reading needs all its pieces.
        let lost_newlines =
            [self.stdout.maybe_lost_newline_at, self.stderr.maybe_lost_newline_at].into_iter().flatten();
        let second = lost_newlines.chain([self.newest - CHECKPOINT_LAG_SECONDS]).min().unwrap_or_default();
        if second <= self.checkpoint.before_second || self.stdout.is_mid_line || self.stderr.is_mid_line {
            return Ok(());
        }
        let (stdout, stderr) = (self.stdout.count_before(second), self.stderr.count_before(second));
        if stdout + stderr == 0 {
            return Ok(());
        }
        self.checkpoint = LogCheckpoint {
            before_second: second,
            stdout: self.checkpoint.stdout + stdout,
            stderr: self.checkpoint.stderr + stderr,
        };
        self.since_checkpoint = 0;
        self.checkpoint.write(&target.checkpoint)
    }
}

/// Splits a log entry into the second of its timestamp and its output. The second is zero if there is no timestamp.
fn split(bytes: &[u8]) -> (i64, &[u8]) {
    let Some(at) = bytes.iter().take(64).position(|byte| *byte == b' ') else { return (0, bytes) };
    let time = std::str::from_utf8(&bytes[..at]).ok().and_then(|text| Timestamp::parse_rfc3339(text).ok());
    match time {
        Some(time) => (time.nanos().div_euclid(1_000_000_000), &bytes[at + 1..]),
        None => (0, bytes),
    }
}

/// The purpose of a reading of the log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Copy the output that the files do not have yet.
    Copy,
    /// Only update the checkpoint, while the output comes from the attached connection.
    Checkpoint,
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
            target,
            follow: driver != Some("json-file"),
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
                    tracing::warn!(%problem, %container, "reading the output of a container from its log");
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
    async fn copy_attached(&self, entries: Entries) -> Result<(), String> {
        let target = &self.target;
        let disk =
            |error: io::Error| format!("cannot store the output in {}: {error}", target.sandbox.display());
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
                    Err(error) => outcome = Err(engine::explain(&error)),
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
    async fn update_checkpoint(&self, engine: &Engine, container: &str) -> Result<(), String> {
        loop {
            self.is_checkpoint_due.notified().await;
            if let Err(problem) = self.read(engine, container, Purpose::Checkpoint).await {
                tracing::debug!(%problem, %container, "cannot update the log checkpoint of a container");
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
                Err(problem) => {
                    tracing::warn!(%problem, %container, "cannot copy output of a container; trying again");
                }
            }
            tokio::select! {
                () = tokio::time::sleep(backoff.next_delay()) => {}
                changed = ended.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Reads the log once, from the checkpoint to its end. Returns whether it had new output.
    async fn read(&self, engine: &Engine, container: &str, purpose: Purpose) -> Result<bool, String> {
        let target = &self.target;
        let disk =
            |error: io::Error| format!("cannot store the output in {}: {error}", target.sandbox.display());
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
                    Ok(LogOutput::StdOut { message } | LogOutput::Console { message }) => {
                        reading.entry(false, &message, target).map_err(disk)?;
                    }
                    Ok(LogOutput::StdIn { .. }) => {}
                    // The engine is removing the container, and has no more of its output.
                    Err(error) if engine::is_conflict(&error) => {}
                    Err(error) => outcome = Err(engine::explain(&error)),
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

/// Deletes the files that store how much output of a container was copied.
pub(super) fn forget(checkpoint: &Path) -> io::Result<()> {
    let starts = ["stdout", "stderr"].map(|stream| start_file(checkpoint, stream));
    starts.iter().map(PathBuf::as_path).chain([checkpoint]).try_for_each(remove)
}

#[cfg(test)]
#[path = "logs_tests.rs"]
mod tests;
