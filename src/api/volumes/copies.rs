//! The copies of a volume: what each one knows of itself on its machine, and what the cluster records of them.
//!
//! A machine has at most one *mounted* copy of a volume, which tasks get under the volume's name. Its other copies are *set
//! aside* under names of their own. The leader tells a machine what it expects there with a [`VolumeClaim`], at each launch and
//! in each [`Survey`]. Later versions must still read these types, because machines and the registry store them.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::jobs::Time;
use crate::transfers::Machine;

/// The path of the list of all copies.
pub const COPIES_PATH: &str = "/mesita/v1/volume-copies";
/// Label of a task: the copies on which it may start, as a JSON list of [`VolumeClaim`]. Only the service framework sets it.
pub const VOLUME_CLAIMS: &str = "mesita/volume-claims";
/// Label of a status: the agent has refused the task, because it lacks the current copy of a volume.
pub const VOLUME_REFUSED: &str = "mesita.volume-refused";

/// Tells a copy from all other copies of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The same for all copies, until a user gives the volume up and an empty one takes its name.
    pub identity: String,
    /// Each move, each restore and each choice of a copy raises it.
    pub generation: u64,
    /// The name of this copy. A cluster that was restored from a snapshot may use a generation again, but never an id.
    pub id: String,
}

/// What a copy that no task uses contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyContents {
    /// Bytes in its files.
    pub bytes: u64,
    /// The last modification of a file.
    pub changed: Time,
}

/// What a copy knows of itself. Its machine stores this beside the user's files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CopyMetadata {
    /// The name of the volume.
    pub volume: String,
    /// The role of a persistent volume.
    pub role: Option<String>,
    /// Which copy it is.
    pub stamp: Stamp,
    /// Its id before a user chose it. The cluster may have missed that the choice has succeeded.
    pub former_id: Option<String>,
    /// The epoch of the order that has mounted it.
    pub epoch: u64,
    /// No order up to this epoch may replace it.
    pub fence: u64,
    /// Whether a task may have written to it.
    pub is_used: bool,
    /// Whether the cluster has gone on with another copy.
    pub is_outdated: bool,
    /// Whether a program outside of the cluster has changed it since then.
    pub is_modified: bool,
    /// `None` until it is measured, and again after a launch.
    pub contents: Option<CopyContents>,
}

/// What the cluster expects of one volume on one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeClaim {
    /// The name of the volume.
    pub volume: String,
    /// The role of a persistent volume.
    pub role: Option<String>,
    /// What must be mounted.
    pub expected: Expected,
    /// The ids of the old copies on this machine, each with what becomes of it.
    pub old: Vec<(String, Disposal)>,
    /// The generation for a copy that has no stamp yet.
    pub generation: u64,
    /// The transfers up to this epoch have ended without a result.
    pub fence: u64,
    /// Whether the operator must choose a copy, and so needs the contents of all.
    pub needs_contents: bool,
    /// The engine belongs to a developer, who may remove volumes. No launch is refused.
    pub is_lenient: bool,
}

/// The mounted copy that the cluster expects on a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Expected {
    /// None: the current copy is elsewhere.
    #[default]
    Nothing,
    /// Files that have no stamp yet, and on which no task may start: an old copy, or one that a restored snapshot does not know.
    OldCopy,
    /// The current copy, which has no stamp yet, and which the first launch creates.
    New,
    /// The current copy, which has no stamp yet. An earlier agent of this machine has created it.
    Existing,
    /// The current copy, with this id.
    Copy(String),
}

/// What a machine does with an old copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Disposal {
    /// It leaves the copy where it is.
    Keep,
    /// It sets the copy aside, so that no removal of the volume takes it along.
    SetAside,
    /// It removes the copy if that is unchanged: its successor has moved back here.
    Remove,
}

/// The copies on one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Survey {
    /// Those with a stamp.
    pub copies: Vec<ReportedCopy>,
    /// Volumes that exist but cannot get one: they have a driver, or the node does not see the files of the engine.
    pub unmanaged: Vec<String>,
    /// Volumes about which the machine cannot say anything now.
    pub unreadable: Vec<String>,
}

/// A copy in a [`Survey`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReportedCopy {
    /// What it knows of itself.
    pub metadata: CopyMetadata,
    /// False for the mounted copy.
    pub is_set_aside: bool,
}

/// What a copy is to the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CopyState {
    /// Services start on it.
    Current,
    /// It should be the current one, but its machine does not have it.
    Missing,
    /// It should be the current one, but it knows that it has a successor.
    Outdated,
    /// A move has left it, and the current copy has all its writes.
    Moved,
    /// A user has replaced it. Records without a state have this one.
    #[default]
    Replaced,
    /// A user has given the volume up.
    GivenUp,
    /// It was replaced while its machine was out of reach, so it may have writes that no other copy has.
    Diverged,
    /// The cluster has no record of making it, and it may be newer than the current one.
    Competing,
}

/// A copy in the records of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct KnownCopy {
    /// Where it is.
    #[serde(flatten)]
    pub machine: Machine,
    /// `None` until its machine has reported it.
    pub stamp: Option<Stamp>,
    /// What it is to the cluster.
    pub state: CopyState,
    /// Since when it is current, or old.
    pub since: Option<Time>,
    /// The epoch of the transfer that has replaced it. Copies of several volumes with the same one belong together.
    pub replaced_in: Option<u64>,
    /// Whether it has a name of its own on its machine ([`set_aside_name`]).
    pub is_set_aside: bool,
    /// `None` while tasks may write to it.
    pub contents: Option<CopyContents>,
}

/// The copies of one volume, as [`COPIES_PATH`] lists them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeCopies {
    /// The name of the volume.
    pub name: String,
    /// The current copy first, if the volume has one.
    pub copies: Vec<KnownCopy>,
}

/// The name under which a machine keeps a copy that is set aside.
#[must_use]
pub fn set_aside_name(volume: &str, id: &str) -> String {
    format!("{volume}.copy-{id}")
}

/// The id of a new copy.
#[must_use]
pub fn copy_id(random: u64) -> String {
    format!("{:08x}", random >> 32)
}

impl CopyState {
    /// Whether the cluster has gone on with another copy, or with none.
    #[must_use]
    pub fn is_old(self) -> bool {
        matches!(self, Self::Moved | Self::Replaced | Self::GivenUp | Self::Diverged)
    }

    /// Whether the copy may have writes that no other copy has, and no user has decided about them.
    #[must_use]
    pub fn is_undecided(self) -> bool {
        matches!(self, Self::Diverged | Self::Competing)
    }

    /// Whether the copy stands in the place of the current one.
    #[must_use]
    pub fn is_current(self) -> bool {
        matches!(self, Self::Current | Self::Missing | Self::Outdated)
    }
}

impl KnownCopy {
    /// Its id, once its machine has reported it.
    #[must_use]
    pub fn id(&self) -> Option<&str> {
        self.stamp.as_ref().map(|stamp| stamp.id.as_str())
    }

    /// What a user types for it: its id, or else its node.
    #[must_use]
    pub fn label(&self) -> &str {
        self.id().unwrap_or(&self.machine.name)
    }
}

impl fmt::Display for CopyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Current => "current",
            Self::Missing => "missing",
            Self::Outdated => "outdated",
            Self::Moved => "moved",
            Self::Replaced => "replaced",
            Self::GivenUp => "given up",
            Self::Diverged => "diverged",
            Self::Competing => "competing",
        })
    }
}

impl fmt::Display for KnownCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {} ({}", self.id().unwrap_or("the copy"), self.machine.name, self.state)?;
        if let Some(stamp) = &self.stamp {
            write!(f, ", generation {}", stamp.generation)?;
        }
        match (self.contents, self.since) {
            (Some(CopyContents { bytes, changed }), _) => {
                write!(f, ", {bytes} bytes, changed {})", changed.0)
            }
            (None, Some(since)) => write!(f, ", since {})", since.0),
            (None, None) => f.write_str(")"),
        }
    }
}
