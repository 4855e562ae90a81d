//! Writes and reads snapshots: backups of the registry that `restore` uses. Every master writes snapshots on a
//! schedule, and the leader also writes them on request.
//!
//! ```text
//! <data>/snapshots/<time>-<index>.mesita   readable only by the owner, because they contain the CA key
//! ```

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mesita_api::config::Snapshots;
use mesita_base::clock::SystemClock;
use mesita_base::spawn::{Fatal, Shutdown};
use mesita_base::time::{Clock, Timestamp};
use mesita_os::files;
use mesita_registry::core::{Backup, Standing, State};
use mesita_registry::run::Registry;

/// File name extension of snapshots.
const SUFFIX: &str = ".mesita";
/// Interval between checks whether a snapshot is due, and the pause after a failed one.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// A summary of the cluster state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    /// Name of the cluster.
    pub cluster_id: String,
    /// Version of the replicated commands.
    pub command_version: u32,
    /// The service framework's apps.
    pub apps: Vec<String>,
    /// Number of running or starting instances of these apps.
    pub instances: usize,
    /// Number of deployments in progress.
    pub deployments: usize,
    /// Number of frameworks that have not been removed.
    pub frameworks: usize,
    /// Number of admitted agents.
    pub agents: usize,
    /// The ID and peer address of each master.
    pub masters: Vec<(String, String)>,
    /// Number of secrets. A snapshot does not contain the key that decrypts them.
    pub secrets: usize,
}

impl Contents {
    /// Summarises a state.
    pub(super) fn of(state: &State) -> Self {
        let service = state.service();
        let admitted = state.agents().filter(|(_, entry)| entry.standing == Standing::Admitted);
        Self {
            cluster_id: state.cluster_id().to_owned(),
            command_version: state.version(),
            apps: service.apps().keys().cloned().collect(),
            instances: service.instances().len(),
            deployments: service.deployments().len(),
            frameworks: state.frameworks().filter(|(_, entry)| entry.removed.is_none()).count(),
            agents: admitted.count(),
            masters: state
                .masters()
                .map(|(id, entry)| (id.to_string(), entry.peer_address.clone()))
                .collect(),
            secrets: service.secrets().count(),
        }
    }
}

/// An error that prevents a snapshot from being used.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The file cannot be read.
    #[error("{path}: {source}")]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The file is not a snapshot, is corrupt, or was written by a newer version.
    #[error("{path}: {problem}")]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The cause.
        problem: String,
    },
}

/// A decoded snapshot of the cluster state.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub(super) backup: Backup,
}

impl Snapshot {
    /// Reads a snapshot file, either a scheduled one or one written by `mesita cluster snapshot save`.
    ///
    /// # Errors
    /// The file cannot be read, is not a snapshot, is corrupt, or was written by a newer version.
    pub fn read(path: &Path) -> Result<Self, SnapshotError> {
        let bytes =
            std::fs::read(path).map_err(|source| SnapshotError::File { path: path.to_owned(), source })?;
        Self::decode(&bytes).map_err(|problem| SnapshotError::Unreadable { path: path.to_owned(), problem })
    }

    /// Decodes the contents of a snapshot file.
    ///
    /// # Errors
    /// The bytes are not a valid snapshot. The error explains why.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        Backup::decode(bytes).map(|backup| Self { backup }).map_err(|error| error.0)
    }

    /// The time at which the snapshot was taken.
    #[must_use]
    pub fn taken(&self) -> Timestamp {
        self.backup.taken
    }

    /// Index of the last log entry that the snapshot covers.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.backup.index
    }

    /// Version of mesita that wrote the snapshot.
    #[must_use]
    pub fn program(&self) -> &str {
        &self.backup.program
    }

    /// A summary of the snapshot.
    #[must_use]
    pub fn contents(&self) -> Contents {
        Contents::of(&self.backup.state)
    }
}

/// Encodes the current registry as a snapshot file. Returns the index of the last log entry that it covers, too.
pub(super) fn take(registry: &Registry, now: Timestamp) -> (u64, Vec<u8>) {
    // The view is at least as new as the index says.
    let index = *registry.watch().borrow();
    let state = (*registry.view()).clone();
    let program = env!("CARGO_PKG_VERSION").to_owned();
    (index, Backup { taken: now, index, program, state }.encode())
}

/// Takes snapshots of a registry, when something has changed since the last.
pub(crate) struct Schedule {
    pub(crate) registry: Registry,
    pub(crate) directory: PathBuf,
    pub(crate) settings: Snapshots,
    pub(crate) clock: Arc<SystemClock>,
}

impl Schedule {
    pub(crate) async fn run(self, mut shutdown: Shutdown) -> Result<(), Fatal> {
        let mut applied = self.registry.watch();
        let mut newest = names_in(&self.directory).ok().and_then(|names| taken_at(names.last()?));
        let mut last_index = 0;
        loop {
            let (now, index) = (self.clock.now().wall, *applied.borrow_and_update());
            // A clock that was set back must not end the schedule.
            let since = newest.filter(|at| *at <= now).map(|at| now.since(at));
            let pause = since.map_or(Duration::ZERO, |since| self.settings.every.saturating_sub(since));
            if !pause.is_zero() {
                tokio::select! {
                    // Sleep in short pieces, because the wall clock may be changed meanwhile.
                    () = tokio::time::sleep(pause.min(CHECK_INTERVAL)) => continue,
                    () = shutdown.requested() => return Ok(()),
                }
            }
            if index == last_index {
                tokio::select! {
                    changed = applied.changed() => match changed {
                        Ok(()) => continue,
                        Err(_) => return Ok(()),
                    },
                    () = shutdown.requested() => return Ok(()),
                }
            }
            match self.take(now) {
                Ok(()) => (newest, last_index) = (Some(now), index),
                Err(error) => {
                    let path = self.directory.display();
                    tracing::warn!(%error, "cannot write a snapshot to {path}; free up disk space there");
                    tokio::select! {
                        () = tokio::time::sleep(CHECK_INTERVAL) => {}
                        () = shutdown.requested() => return Ok(()),
                    }
                }
            }
        }
    }

    fn take(&self, now: Timestamp) -> std::io::Result<()> {
        let (index, bytes) = take(&self.registry, now);
        files::write_private(&self.directory, &name_of(now, index), &bytes)?;
        keep_newest(&self.directory, self.settings.keep, now)
    }
}

/// Removes all but the newest `keep` snapshots.
fn keep_newest(directory: &Path, keep: usize, now: Timestamp) -> std::io::Result<()> {
    let mut names = names_in(directory)?;
    // Snapshots that are dated after `now` were taken before the clock was set back, so they are the oldest.
    names.sort_by_key(|name| taken_at(name) <= Some(now));
    names[..names.len().saturating_sub(keep)].iter().try_for_each(|name| files::remove(&directory.join(name)))
}

/// File names of the snapshots in a directory, oldest first.
fn names_in(directory: &Path) -> std::io::Result<Vec<String>> {
    let mut names = Vec::new();
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(names),
        entries => entries?,
    };
    for entry in entries {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| taken_at(name).is_some());
    names.sort_unstable();
    Ok(names)
}

/// `2026-01-31T12-00-00.000Z-00000000000000000041.mesita`: in order of time, and a name on every system.
fn name_of(taken: Timestamp, index: u64) -> String {
    format!("{}-{index:020}{SUFFIX}", taken.rfc3339_millis().replace(':', "-"))
}

/// The time in a snapshot's file name; None for other files.
fn taken_at(name: &str) -> Option<Timestamp> {
    let (time, _index) = name.strip_suffix(SUFFIX)?.rsplit_once('-')?;
    let (date, time) = time.split_once('T')?;
    Timestamp::parse_rfc3339(&format!("{date}T{}", time.replace('-', ":"))).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_snapshots_say_when_and_sort_by_time() {
        let at = |seconds: i64| Timestamp::from_nanos(seconds * 1_000_000_000);
        let (one, other) = (name_of(at(1_700_000_000), 9), name_of(at(1_800_000_000), 3));
        assert!(one < other, "{one} {other}");
        assert_eq!(taken_at(&one), Some(at(1_700_000_000)));
        for other in ["", "notes.txt", "x.mesita", "2026-mesita"] {
            assert_eq!(taken_at(other), None, "{other}");
        }
    }

    #[test]
    fn the_newest_snapshots_are_kept_and_nothing_else_is_touched() {
        let folder = tempfile::tempdir().expect("a directory");
        let names: Vec<String> = (0..5)
            .map(|day| name_of(Timestamp::from_nanos((1_800_000 - day) * 1_000_000_000_000), 7))
            .collect();
        for name in names.iter().map(String::as_str).chain(["notes.txt"]) {
            std::fs::write(folder.path().join(name), b"").expect("written");
        }
        keep_newest(folder.path(), 2, Timestamp::from_nanos(i64::MAX)).expect("removed");
        assert_eq!(names_in(folder.path()).expect("readable"), [names[1].clone(), names[0].clone()]);
        assert!(folder.path().join("notes.txt").exists());
        keep_newest(&folder.path().join("none"), 2, Timestamp::default()).expect("nothing to do");
    }

    #[test]
    fn snapshots_from_before_the_clock_was_set_back_do_not_displace_a_new_one() {
        let folder = tempfile::tempdir().expect("a directory");
        let at = |seconds: i64| Timestamp::from_nanos(seconds * 1_000_000_000);
        let now = at(1_800_000_000);
        let names = [name_of(at(1_900_000_000), 1), name_of(at(1_900_000_001), 2), name_of(now, 3)];
        for name in &names {
            std::fs::write(folder.path().join(name), b"").expect("written");
        }
        keep_newest(folder.path(), 2, now).expect("removed");
        assert_eq!(names_in(folder.path()).expect("readable"), [names[2].clone(), names[1].clone()]);
    }
}
