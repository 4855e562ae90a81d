//! The orders with which the leader has nodes work on volumes.
//!
//! A node works on an order in the background, and answers within a second. The leader repeats the order until it has a
//! result, so a new leader takes over the work of the old one.

use serde::{Deserialize, Serialize};

use crate::backup_policy::{IDENTITIES_SECRET, RECIPIENTS_SECRET, RECOVERY_KEY_SECRET};
use crate::copies::{Survey, VolumeClaim};
use crate::transfers::{BackupFile, BackupStore, DumpCommands, Hooks, Progress, Volume};

/// One step of a transfer, for one agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeOrder {
    /// Each attempt of a transfer has a higher epoch than all before. A node that has worked on a volume refuses orders with
    /// a lower one, so a late order of a deposed leader changes nothing.
    pub epoch: u64,
    /// The agent that does the work.
    pub agent_id: String,
    /// The volumes.
    pub volumes: Vec<Volume>,
    /// The work.
    pub step: Step,
}

/// The work of an order. `replaces` names the volumes that the cluster knows on the receiving machine. That machine refuses to
/// set aside another volume that has files and no stamp.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Adds up the sizes of the files.
    Measure,
    /// Checks that only tasks of the cluster use the volumes. No other container would stop for the last copy.
    CheckUsers,
    /// Gets these images, so that the services need not wait for them.
    Pull(Vec<String>),
    /// Copies the volumes to another agent.
    Send {
        /// The id of that agent.
        to: String,
        /// See [`Step`].
        replaces: Vec<String>,
        /// The services have stopped: the copy is verified, and becomes the volume there.
        is_final: bool,
    },
    /// Copies the volumes to a snapshot on the same machine.
    Snapshot {
        /// The data is consistent now, and the snapshot is complete afterwards.
        is_final: bool,
        /// The commands that make it consistent, and the ids of the framework and the task in which they run.
        hooks: Option<(Hooks, String, String)>,
    },
    /// Completes the snapshot while the containers with the volumes are paused.
    PausedSnapshot,
    /// Writes a dump in the place of a snapshot.
    Dump(DumpCommands),
    /// Unpacks an archive in the place of a snapshot, and tries a copy of the service's container on it.
    Verify {
        /// The archive.
        file: BackupFile,
        /// A shell command that must succeed there, after the health check.
        command: Option<String>,
        /// The command that loads a dump. Without this, it is the one in the archive.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        load: Option<String>,
    },
    /// Writes the snapshot into an archive.
    Store(BackupFile),
    /// Unpacks an archive beside the volumes, and checks it.
    Fetch {
        /// The archive.
        file: BackupFile,
        /// See [`Step`].
        replaces: Vec<String>,
        /// Fails if the archive was made of a volume with another name.
        #[serde(default)]
        refuses_other_volume: bool,
        /// The command that loads a dump. Without this, it is the one in the archive.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        load: Option<String>,
    },
    /// Mounts the unpacked data, and sets the mounted copies aside.
    Install,
    /// Does the same with other copies that the machine has.
    Activate,
    /// Brings the copies on the machine in line with these claims, and reports all that it has.
    Survey(Vec<VolumeClaim>),
    /// Removes the volumes, which are old copies.
    RemoveCopy,
    /// Removes snapshots and incomplete copies, and ends pauses and verifications.
    Discard,
    /// Removes an archive.
    Delete(BackupFile),
}

/// The amount of data that an order has found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataSize {
    /// Bytes in all files, without holes.
    pub bytes: u64,
    /// Bytes in the files that have changed within the last minute.
    pub active_bytes: u64,
    /// Number of files and directories.
    pub files: u64,
    /// The data comes from the archive of a volume with another name.
    #[serde(default)]
    pub is_of_other_volume: bool,
}

/// Why a node cannot carry out an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{reason}")]
pub struct TransferError {
    /// A sentence for the user.
    pub reason: String,
    /// Whether another attempt would fail, too, unless a user acts.
    pub is_lasting: bool,
}

/// What has become of an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderState {
    /// The node works on it.
    Working(Progress),
    /// It is done.
    Done(DataSize),
    /// A survey is done.
    Surveyed(Survey),
    /// It has failed. If the leader repeats it, the node tries again.
    Failed(TransferError),
}

impl VolumeOrder {
    /// The archive that the order reads, writes or removes.
    #[must_use]
    pub fn file(&self) -> Option<&BackupFile> {
        match &self.step {
            Step::Store(file) | Step::Fetch { file, .. } | Step::Verify { file, .. } | Step::Delete(file) => {
                Some(file)
            }
            _ => None,
        }
    }

    /// The secrets with the keys that the order needs, as far as they exist. Only an order that reads gets private ones.
    #[must_use]
    pub fn key_secrets(&self) -> &'static [&'static str] {
        match &self.step {
            Step::Store(file) if file.is_encrypted() => &[RECIPIENTS_SECRET],
            Step::Fetch { file, .. } | Step::Verify { file, .. } if file.is_encrypted() => {
                &[IDENTITIES_SECRET, RECOVERY_KEY_SECRET]
            }
            _ => &[],
        }
    }

    /// The other agent to which the agent of the order connects.
    #[must_use]
    pub fn peer(&self) -> Option<&str> {
        match (&self.step, self.file().map(|file| &file.store)) {
            (Step::Send { to, .. }, _) => Some(to),
            (Step::Delete(_), _) => None,
            (_, Some(BackupStore::Node { agent_id, .. })) if *agent_id != self.agent_id => Some(agent_id),
            _ => None,
        }
    }
}

impl TransferError {
    /// An error that stays until a user acts.
    pub fn lasting(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_lasting: true }
    }

    /// An error after which another attempt may succeed.
    pub fn passing(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_lasting: false }
    }
}
