//! Transfers of the data in volumes (moves, backups and restores), and mesita's API for them.
//!
//! The types are both the documents of the API and the records in the registry, so later versions must still read them.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

pub use super::backup_stores::{BackupFile, BackupStore, Bucket, DUMP_SUFFIX, ENCRYPTED_SUFFIX};
use crate::cluster_backups::ClusterBackup;
use crate::copies::Stamp;
use crate::jobs::Time;
use crate::migration::{MigrationRequest, RebalanceRequest};

/// The path of the transfers.
pub const TRANSFERS_PATH: &str = "/mesita/v1/transfers";
/// The path of the backups.
pub const BACKUPS_PATH: &str = "/mesita/v1/backups";
/// The path below which each volume has its schedule of backups.
pub const SCHEDULES_PATH: &str = "/mesita/v1/backup-schedules";
/// The path through which clients upload and download the files of backups. Its query is a [`FileAccess`].
pub const BACKUP_FILES_PATH: &str = "/mesita/v1/backup-files";

/// Most backups of one volume.
pub const MAX_BACKUPS: usize = mesita_base::limits::BACKUPS.max;

/// A request about operations that the cluster carries through in many steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperationRequest {
    /// Lists the open transfers, and the last ones that have ended.
    Transfers,
    /// Shows the transfer with this number.
    Transfer(u64),
    /// Begins a transfer.
    Begin {
        /// What to do.
        request: Box<TransferRequest>,
        /// Only shows the transfer that would begin.
        is_dry_run: bool,
    },
    /// Cancels the transfer with this number.
    Cancel(u64),
    /// Lists the backups and their schedules.
    Backups,
    /// Removes the backup with this number.
    RemoveBackup(u64),
    /// Adds a schedule to a volume, or changes the one with the same times and the same store.
    Schedule(String, Box<ScheduleRequest>),
    /// Removes the schedule of a volume with this number, or all its schedules.
    RemoveSchedule(String, Option<u32>),
    /// Records what the leader has stored of the cluster itself. No route leads here.
    NoteClusterBackup(Box<ClusterBackup>),
    /// Lists the copies of all volumes.
    Copies,
    /// Shows the last migration.
    Migration,
    /// Plans, begins or changes a migration.
    Migrate(MigrationRequest),
    /// Shows what a rebalancing would do.
    Rebalancing,
    /// Begins a rebalancing, or changes its settings.
    Rebalance(RebalanceRequest),
}

/// What a client wants done with a volume. Nodes are given by their names, their addresses, or the ids of their agents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum TransferRequest {
    /// Moves a volume, and those that its services use together with it.
    Move {
        /// Its name.
        volume: String,
        /// The node that gets it.
        to: String,
        /// Moves it even if its services also write to paths of their host, which stay behind.
        #[serde(default)]
        leaves_host_paths: bool,
    },
    /// Makes a backup of a volume, and of those to which its writers also write.
    Backup {
        /// Its name.
        volume: String,
        /// Where the backup goes. Without this, it goes to the store of the schedule, or else to the node of the volume.
        store: Option<BackupStore>,
        /// Commands that make the data consistent. Without them, the services stop.
        hooks: Option<Hooks>,
        /// The id or the node of an old copy to back up instead.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        copy: Option<String>,
        /// Pauses the containers instead of stopping them.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pauses: bool,
    },
    /// Unpacks a backup beside the volume, and tries its service on that without any network.
    Verify {
        /// The name of the volume.
        volume: String,
        /// The number of a backup. Without this, it is the last one of the volume.
        backup: Option<u64>,
        /// A shell command that must succeed in the service, after its health check.
        command: Option<String>,
    },
    /// Replaces the data of the same volumes by that of a backup. What they had becomes an old copy.
    Restore {
        /// Its name.
        volume: String,
        /// The number of a backup. Without this and without a file, it is the last one of the volume.
        backup: Option<u64>,
        /// A backup that the cluster has no record of.
        file: Option<BackupFile>,
        /// The node that gets the data. Without this, it is that of the volume, or another one if that is down.
        to: Option<String>,
        /// Leaves the other volumes alone.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        only: bool,
        /// Fails if the archive was made of a volume with another name.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        refuses_other_volume: bool,
    },
    /// Makes a copy the current one, together with the copies of the other volumes that were replaced with it.
    UseCopy {
        /// The name of the volume.
        volume: String,
        /// The id of the copy, or its node.
        copy: String,
        /// Leaves the other volumes alone.
        #[serde(default)]
        only: bool,
    },
    /// Removes an old copy.
    RemoveCopy {
        /// The name of the volume.
        volume: String,
        /// The node of the copy, or its id.
        #[serde(alias = "copy")]
        node: String,
    },
}

/// A machine with an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Machine {
    /// The id of its agent.
    pub agent_id: String,
    /// Its address, as instances record it.
    pub host: String,
    /// Its name for people.
    pub name: String,
}

/// A volume of the engine, or a persistent volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Volume {
    /// Its name in the engine, or its persistence id.
    pub name: String,
    /// The labels that it gets in an engine.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The role of a persistent volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The copy that a transfer reads, chooses or removes. Without this, it is the mounted one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<Stamp>,
    /// Whether that is not the current copy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_old_copy: bool,
    /// No task has created it yet. Its machine then sends an empty one, as a launch there would begin with one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
    /// The stamp of the copy that a transfer mounts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Stamp>,
}

/// The beginning of the names of files that clients upload for a restore. The cluster removes them afterwards.
pub const UPLOAD_PREFIX: &str = "upload-";

/// Shell commands that run in an instance around a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hooks {
    /// Makes the files consistent. If it fails, there is no backup.
    pub before: String,
    /// Undoes that. It also runs after a failure.
    pub after: Option<String>,
}

/// Shell commands that take the place of a copy of the files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DumpCommands {
    /// Prints all data of the running service.
    pub dump: String,
    /// Reads that output into a service on an empty volume.
    pub load: String,
}

/// What a transfer does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Purpose {
    /// Brings the volumes to another machine.
    Move,
    /// Writes them into an archive.
    Backup {
        /// The archive.
        file: BackupFile,
        /// Commands that run instead of a stop.
        hooks: Option<Hooks>,
        /// Whether a schedule has asked for it, and removes it later.
        is_scheduled: bool,
        /// The number of that schedule.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        schedule: Option<u32>,
        /// Whether the containers pause instead of a stop.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pauses: bool,
        /// Set if the archive gets the output of a command instead of the files.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        dump: Option<DumpCommands>,
    },
    /// Tries their service on a backup.
    Verify {
        /// The number of the backup.
        backup: u64,
        /// Its archive.
        file: BackupFile,
        /// As in the request.
        command: Option<String>,
    },
    /// Fills them from an archive.
    Restore {
        /// The archive.
        file: BackupFile,
        /// As in the request.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        refuses_other_volume: bool,
    },
    /// Makes other copies the current ones.
    UseCopy,
    /// Removes an old copy.
    RemoveCopy,
}

/// How far a transfer has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Phase {
    /// The data is copied while the services run.
    Copying,
    /// The services stop, and the rest is copied and verified.
    Finishing,
    /// The services run again, and the archive of a backup is written.
    Storing,
    /// The data is in its new place, and the services start.
    Starting,
    /// The transfer has succeeded.
    Done,
    /// It has failed.
    Failed,
    /// A user has cancelled it.
    Cancelled,
}

/// A move, a backup or a restore of volumes that belong together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Transfer {
    /// Its number. A backup has the number of its transfer.
    pub number: u64,
    /// What it does.
    #[serde(flatten)]
    pub purpose: Purpose,
    /// The volumes. The first is the one that the user has named.
    pub volumes: Vec<Volume>,
    /// The ids of the apps that use them.
    pub services: Vec<String>,
    /// The machine that had the volumes at the beginning.
    pub from: Machine,
    /// The machine that has them at the end.
    pub to: Machine,
    /// How far it has come.
    pub phase: Phase,
    /// Identifies the attempt ([`crate::volume_orders::VolumeOrder::epoch`]).
    pub epoch: u64,
    /// Number of times that the services were started again because the last copy was interrupted.
    #[serde(default)]
    pub interruptions: u32,
    /// When it began.
    pub started: Time,
    /// When the services were told to stop. `None` while they need not.
    pub stopped: Option<Time>,
    /// When they could start again.
    pub released: Option<Time>,
    /// When it ended.
    pub ended: Option<Time>,
    /// The size of the data in bytes, once it is known.
    pub bytes: Option<u64>,
    /// Why it has failed, or what it waits for.
    pub problem: Option<String>,
    /// What happens now. The registry does not record this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
    /// What the user may not expect of it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Whether the first machine was out of reach at some time, so that its copies diverge.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_source_lost: bool,
}

/// The work that a node is doing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// A few words, such as "copying".
    pub activity: String,
    /// Bytes that the activity has handled.
    pub bytes: u64,
    /// Bytes that it has to handle. Zero if that is not known.
    pub total: u64,
}

/// A backup that is complete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// The number of its transfer.
    pub number: u64,
    /// The moment whose data it has.
    pub time: Time,
    /// The names of its volumes.
    pub volumes: Vec<String>,
    /// The size of its archive in bytes.
    pub bytes: u64,
    /// Its archive.
    pub file: BackupFile,
    /// Whether a schedule has made it, and removes it later.
    pub is_scheduled: bool,
    /// The number of that schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<u32>,
    /// Whether one of its volumes was given up since. No schedule removes such a backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_earlier_volume: bool,
    /// Whether it was made of an old copy. A restore takes it only by its number.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_old_copy: bool,
    /// Why its archive could not be removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removal_failure: Option<String>,
    /// The size of the archive before it with the same volumes and the same format. After a drop to less than half, it stays the
    /// size before that drop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_bytes: Option<u64>,
    /// When its service has last worked on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified: Option<Time>,
    /// Why its last verification has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification_failure: Option<String>,
}

/// When backups of a volume are made, and how many stay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ScheduleRequest {
    /// A cron expression.
    pub cron: String,
    /// Its time zone.
    pub time_zone: String,
    /// Number of scheduled backups that stay.
    pub keep: usize,
    /// Where they go.
    pub store: BackupStore,
    /// Commands that run instead of a stop.
    pub hooks: Option<Hooks>,
}

/// The file of a backup that a client uploads or downloads. It is in the data directory of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileAccess {
    /// The id of the node's agent.
    pub agent: String,
    /// The name of the file.
    pub name: String,
    /// Whether the client sends it.
    pub upload: bool,
}

impl OperationRequest {
    /// Whether the request may change a record.
    #[must_use]
    pub fn is_change(&self) -> bool {
        !matches!(
            self,
            Self::Transfers
                | Self::Transfer(_)
                | Self::Backups
                | Self::Copies
                | Self::Migration
                | Self::Rebalancing
        )
    }
}

impl ScheduleRequest {
    /// Whether both have the same times and the same store, and so are one schedule.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.cron == other.cron && self.store.is_same(&other.store)
    }
}

impl Backup {
    /// The number of the schedule that has made it.
    #[must_use]
    pub fn schedule_number(&self) -> Option<u32> {
        self.is_scheduled.then(|| self.schedule.unwrap_or(crate::volume_record::FIRST_SCHEDULE))
    }
}

impl Phase {
    /// Whether the cluster still works on the transfer.
    #[must_use]
    pub fn is_open(self) -> bool {
        !matches!(self, Self::Done | Self::Failed | Self::Cancelled)
    }
}

impl Transfer {
    /// Whether it concerns the volume with this name.
    #[must_use]
    pub fn has_volume(&self, name: &str) -> bool {
        self.volumes.iter().any(|volume| volume.name == name)
    }

    /// The names of its volumes.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.volumes.iter().map(|volume| volume.name.clone()).collect()
    }

    /// Whether its services go on with other data than they had.
    #[must_use]
    pub fn replaces_data(&self) -> bool {
        matches!(self.purpose, Purpose::Restore { .. } | Purpose::UseCopy)
    }

    /// Whether it only reads an old copy, which no service uses.
    #[must_use]
    pub fn backs_up_old_copy(&self) -> bool {
        matches!(self.purpose, Purpose::Backup { .. }) && self.volumes.iter().any(|volume| volume.is_old_copy)
    }

    /// Whether it is a backup or a verification, which leave the data as it is.
    #[must_use]
    pub fn only_reads(&self) -> bool {
        matches!(self.purpose, Purpose::Backup { .. } | Purpose::Verify { .. })
    }

    /// Whether no instance may use its volumes now.
    #[must_use]
    pub fn holds_services(&self) -> bool {
        self.phase == Phase::Finishing && self.stopped.is_some()
    }
}

impl fmt::Display for Transfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (names, to) = (self.names().join(", "), &self.to.name);
        match self.purpose {
            Purpose::Move => write!(f, "the move of {names} to {to}"),
            Purpose::Backup { .. } => write!(f, "the backup of {names}"),
            Purpose::Verify { backup, .. } => write!(f, "the verification of the backup {backup} of {names}"),
            Purpose::Restore { .. } => write!(f, "the restore of {names} on {to}"),
            Purpose::UseCopy => write!(f, "the change to the copy of {names} on {to}"),
            Purpose::RemoveCopy => write!(f, "the removal of the old copy of {names} on {to}"),
        }
    }
}

/// Whether a text can be the name of a file in a directory.
#[must_use]
pub fn is_file_name(name: &str) -> bool {
    !["", ".", ".."].contains(&name) && !name.contains(['/', '\0'])
}

/// The volume of a backup that stands for the one with this name: that with the same name, or else the persistent volume of
/// the same app and path.
#[must_use]
pub fn own_volume<'a>(name: &str, present: &'a [String]) -> Option<&'a String> {
    let app_and_path = |id: &str| id.rsplit_once('#').map(|(first, _)| first.to_owned());
    let is_similar =
        |other: &&String| app_and_path(name).is_some() && app_and_path(other) == app_and_path(name);
    present.iter().find(|other| *other == name).or_else(|| present.iter().find(is_similar))
}

/// Says that a backup with the volumes `present` is none of the volume `name`.
#[must_use]
pub fn other_volume_problem(name: &str, present: &[String]) -> Option<String> {
    let problem = || format!("{OTHER_VOLUME_WARNING} {}, not of {name}", present.join(", "));
    own_volume(name, present).is_none().then(problem)
}

/// The beginning of that sentence.
pub const OTHER_VOLUME_WARNING: &str = "the backup was made of";
/// What a user can do about [`other_volume_problem`].
pub const OTHER_VOLUME_REMEDY: &str = "if you want that data in this volume, add --yes";
