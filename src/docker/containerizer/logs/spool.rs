//! Fills a container's spools (`output_spool`), whose client must receive either every byte or an error.
//!
//! The attached connection delivers exact output, and the container blocks while the agent is not reading it
//! ([`Spools::fill_from_attached`]). After an agent restart, only Docker's log is available, and it may have dropped or
//! altered output. [`Spools::fill_from_log`] accepts the log only if that cannot have happened.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bollard::container::LogOutput;
use bollard::query_parameters::LogsOptionsBuilder;
use futures_util::StreamExt as _;
use mesita_agent::containerizer::output_spool::{STREAMS, SpoolWriter, WINDOW_BYTES};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

use super::read_ahead::{EngineProcess, LAST_OUTPUT_BYTES};
use super::reading::PIECE_BYTES;
use super::settings::{DRIVER, file_bytes};
use super::stalls::UncertainEnd;
use super::{Attached, END_TIMEOUT, Entries, RETRY_DELAYS};
use crate::engine::{Engine, EngineError, ReadContainers as _};

/// Interval between two checks whether a full spool has room again.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Entries that wait to be copied into the sandbox. Then the container waits.
const COPY_BUFFER: usize = 64;
/// Upper bound of the bytes that an entry needs in the engine's log, beside its output.
const ENTRY_OVERHEAD_BYTES: u64 = 64;

/// The spools of stdout and stderr, as far as they still take output.
pub(super) struct Spools([Option<SpoolWriter>; 2]);

/// The container whose output is spooled.
pub(super) struct Source<'a> {
    pub(super) engine: &'a Engine,
    pub(super) container: &'a str,
    pub(super) ended: watch::Receiver<bool>,
    /// Counts the entries, to show that the copying makes progress.
    pub(super) progress: &'a AtomicU64,
}

/// Why a spool does not get the whole output of its container.
#[derive(Debug, thiserror::Error)]
enum SpoolError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Output(#[from] UncertainEnd),
    #[error("the agent was restarted or could not attach to the container, and {problem}")]
    NotAttached { problem: EngineLogError },
    #[error("the agent lost its connection to the container: {0}")]
    ConnectionLost(EngineError),
    #[error("the agent lost its connection to the container: Docker closed it")]
    ConnectionClosed,
}

/// Why the log of the engine is no exact copy of the output.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum EngineLogError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("Docker's log cannot be read: {error}")]
    Unreadable { error: EngineError },
    #[error("Docker's log driver may alter the output")]
    OtherDriver,
    #[error("Docker's log may drop output beyond {} MiB", .0 >> 20)]
    MayBeRotated(u64),
    #[error("Docker's log may alter lines longer than {PIECE_BYTES} bytes")]
    LineTooLong,
    #[error("Docker's log is incomplete")]
    Incomplete,
}

impl Spools {
    /// Opens the spools of the task in a sandbox. `None` if it has none.
    pub(super) fn open(sandbox: &Path) -> Option<Self> {
        let writers = STREAMS.map(|stream| SpoolWriter::open(sandbox, stream));
        writers.iter().any(Option::is_some).then_some(Self(writers))
    }

    /// Returns the work that fills the spools, and the connection from which the caller copies to the sandbox.
    pub(super) fn fill(
        mut self,
        source: Source<'_>,
        attached: Option<Attached>,
    ) -> (impl Future<Output = ()> + Send, Option<Attached>) {
        let (copies, copied) = mpsc::channel(COPY_BUFFER);
        let (whole, attached) = match attached {
            Some(Attached { entries, is_whole: true }) => (
                Some(entries),
                Some(Attached { entries: ReceiverStream::new(copied).boxed(), is_whole: true }),
            ),
            other => (None, other),
        };
        let filling = async move {
            let filled = match whole {
                Some(entries) => self.fill_from_attached(source, entries, copies).await,
                None => {
                    self.fill_from_log(source).await.map_err(|problem| SpoolError::NotAttached { problem })
                }
            };
            for mut writer in self.0.into_iter().flatten() {
                match &filled {
                    Ok(()) => writer.finish(),
                    Err(reason) => writer.lose(&reason.to_string()),
                }
            }
        };
        (filling, attached)
    }

    async fn fill_from_attached(
        &mut self,
        mut source: Source<'_>,
        mut entries: Entries,
        copies: mpsc::Sender<Result<LogOutput, bollard::errors::Error>>,
    ) -> Result<(), SpoolError> {
        let client = source.engine.client().await?;
        let mut process = EngineProcess::new(client.clone(), source.container, None);
        let lost = |error: bollard::errors::Error| SpoolError::ConnectionLost(error.into());
        while let Some(entry) = process.next_output(&mut entries, size_of_entry).await? {
            let entry = entry.map_err(lost)?;
            if let Some(writer) = &mut self.0[stream_of(&entry)] {
                writer.write(entry.as_ref());
            }
            // If the sandbox takes no more output, the spools still do.
            let _ = copies.send(Ok(entry)).await;
            source.progress.fetch_add(1, Ordering::Relaxed);
            while self.is_full(WINDOW_BYTES)
                && (self.is_full(WINDOW_BYTES + LAST_OUTPUT_BYTES) || !process.may_have_ended().await)
            {
                tokio::time::sleep(ROOM_CHECK_INTERVAL).await;
            }
        }
        drop(copies);
        // An engine that stops closes the connection in the same way as at the end of the container.
        if matches!(tokio::time::timeout(END_TIMEOUT, source.ended.wait_for(|ended| *ended)).await, Ok(Ok(_)))
        {
            return Ok(());
        }
        let found = client.read_container(source.container).await.map_err(lost)?;
        let runs = found.state.is_some_and(|state| state.running == Some(true));
        if runs { Err(SpoolError::ConnectionClosed) } else { Ok(()) }
    }

    fn is_full(&mut self, limit: u64) -> bool {
        self.0.iter_mut().flatten().any(|writer| writer.is_full(limit))
    }

    /// Reads the log repeatedly, until one reading began after the container's end. The container does not wait for a
    /// reader of its log, so neither does this function. The size of a log file limits the spools instead.
    async fn fill_from_log(&mut self, mut source: Source<'_>) -> Result<(), EngineLogError> {
        let unreadable = |error| EngineLogError::Unreadable { error: EngineError::from(error) };
        let client = source.engine.client().await?;
        let found = client.read_container(source.container).await.map_err(unreadable)?;
        let settings = found.host_config.and_then(|host| host.log_config).unwrap_or_default();
        if settings.typ.as_deref() != Some(DRIVER) {
            return Err(EngineLogError::OtherDriver);
        }
        loop {
            let is_last = *source.ended.borrow_and_update();
            let options = LogsOptionsBuilder::new().follow(true).stdout(true).stderr(true).build();
            let mut entries = client.logs(source.container, Some(options));
            let mut position = LogPosition::at_start(file_bytes(&settings));
            while let Some(entry) = entries.next().await {
                self.add_from_log(&entry.map_err(unreadable)?, &mut position)?;
                source.progress.fetch_add(1, Ordering::Relaxed);
            }
            if is_last {
                return self.check_end_of_log(&position);
            }
            // The next reading follows in any case.
            let _ = tokio::time::timeout(RETRY_DELAYS.1, source.ended.changed()).await;
        }
    }

    /// Adds the part of an entry that its spool does not have yet.
    fn add_from_log(&mut self, entry: &LogOutput, position: &mut LogPosition) -> Result<(), EngineLogError> {
        let (stream, bytes): (usize, &[u8]) = (stream_of(entry), entry.as_ref());
        // A log that has lost its beginning still has a whole file.
        position.stored_bytes += bytes.len() as u64 + ENTRY_OVERHEAD_BYTES;
        if position.stored_bytes >= position.file_bytes {
            return Err(EngineLogError::MayBeRotated(position.file_bytes));
        }
        if bytes.len() >= PIECE_BYTES {
            return Err(EngineLogError::LineTooLong);
        }
        if let Some(writer) = &mut self.0[stream] {
            let known = usize::try_from(writer.written().saturating_sub(position.offsets[stream]));
            writer.write(bytes.get(known.unwrap_or(usize::MAX)..).unwrap_or_default());
        }
        position.offsets[stream] += bytes.len() as u64;
        Ok(())
    }

    fn check_end_of_log(&self, position: &LogPosition) -> Result<(), EngineLogError> {
        let mut streams = self.0.iter().zip(position.offsets);
        let is_short =
            streams.any(|(writer, end)| writer.as_ref().is_some_and(|writer| writer.written() > end));
        if is_short { Err(EngineLogError::Incomplete) } else { Ok(()) }
    }
}

/// How much of a log one reading has seen.
struct LogPosition {
    /// Bytes of each stream.
    offsets: [u64; 2],
    /// Upper bound of the space that the entries need in the engine's files.
    stored_bytes: u64,
    /// The size at which Docker rotates the log.
    file_bytes: u64,
}

impl LogPosition {
    const fn at_start(file_bytes: u64) -> Self {
        Self { offsets: [0; 2], stored_bytes: 0, file_bytes }
    }
}

fn size_of_entry(entry: &Result<LogOutput, bollard::errors::Error>) -> u64 {
    entry.as_ref().map_or(0, |entry| entry.as_ref().len() as u64)
}

/// The index of an entry's stream in [`STREAMS`].
fn stream_of(entry: &LogOutput) -> usize {
    usize::from(matches!(entry, LogOutput::StdErr { .. }))
}

#[cfg(test)]
mod tests {
    use mesita_agent::containerizer::output_spool::{create_for, read_spool};

    use super::*;

    #[test]
    fn a_log_continues_the_spool_only_if_it_is_exact() {
        let folder = tempfile::tempdir().expect("a directory");
        let sandbox = folder.path().join("runs/one");
        create_for(&sandbox).expect("created");
        SpoolWriter::open(&sandbox, "stdout").expect("a spool").write(b"one\ntw");
        let mut spools = Spools::open(&sandbox).expect("spools");
        let line = |bytes: &[u8]| LogOutput::StdOut { message: bytes.to_vec().into() };
        for _reading in 0..2 {
            let mut position = LogPosition::at_start(512 << 20);
            spools.add_from_log(&line(b"one\n"), &mut position).expect("exact");
            assert!(spools.check_end_of_log(&position).is_err(), "the spool has more than the log");
            spools.add_from_log(&line(b"two\n"), &mut position).expect("exact");
            assert_eq!(spools.check_end_of_log(&position), Ok(()));
            assert_eq!(read_spool(&sandbox, "stdout", 0, 100).expect("output").data, b"one\ntwo\n");
        }
        let long_line =
            spools.add_from_log(&line(&[b'x'; PIECE_BYTES]), &mut LogPosition::at_start(512 << 20));
        assert!(long_line.is_err_and(|problem| problem.to_string().contains("lines longer than")));
        let mut far = LogPosition { stored_bytes: 512 << 20, ..LogPosition::at_start(512 << 20) };
        assert!(
            spools
                .add_from_log(&line(b"\n"), &mut far)
                .is_err_and(|problem| problem.to_string().contains("512 MiB"))
        );
    }
}
