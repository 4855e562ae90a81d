//! Migrations, which empty machines with their data, and rebalancing, which spreads instances over all machines.

use serde::{Deserialize, Serialize};

use crate::jobs::Time;
use crate::transfers::{Machine, Transfer, Volume};

/// The path of the migration.
pub const MIGRATION_PATH: &str = "/mesita/v1/migration";
/// The path of the rebalancing.
pub const REBALANCING_PATH: &str = "/mesita/v1/rebalancing";

/// What a client wants of the migration. A cluster has one at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum MigrationRequest {
    /// Shows the steps, and changes nothing.
    Plan(Route),
    /// Begins a migration.
    Begin(Route),
    /// Lets the present step end, and begins no other.
    Pause,
    /// Goes on after a pause.
    Continue,
    /// Exchanges the old and the new machines, also after the end.
    Reverse,
    /// Reverses the last migration if it has this route. Unlike `Reverse`, a client may repeat it after a lost answer.
    ReverseOf(Route),
    /// Ends the migration where it is.
    Cancel,
}

/// The machines that a migration empties, and those that it fills.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Route {
    /// The old machines. Their masters lose their votes if this is a zone.
    pub from: MachineSet,
    /// The new ones.
    pub to: MachineSet,
    /// Also moves services that write to paths of their host, although that data stays behind.
    #[serde(default)]
    pub leaves_host_paths: bool,
}

/// Some machines of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MachineSet {
    /// Those whose label `zone`, or whose fault domain, has this name.
    Zone(String),
    /// The node with this name.
    Node(String),
    /// All that are not in the other set.
    Others,
}

/// Whether a migration goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MigrationState {
    /// It is only a plan.
    Planned,
    /// The cluster works on it.
    Running,
    /// A user has paused it, or a step has failed.
    Paused,
    /// The old machines are empty.
    Done,
    /// A user has ended it.
    Cancelled,
}

/// The record of a migration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Migration {
    /// The old and the new machines.
    pub route: Route,
    /// Whether it goes on.
    pub state: MigrationState,
    /// When it began.
    pub started: Time,
    /// The number of the transfer that it waits for.
    pub transfer: Option<u64>,
    /// It was reversed, and the machines that it had drained do not all take tasks again yet.
    #[serde(default)]
    pub reactivates: bool,
    /// Why it has paused by itself.
    pub problem: Option<String>,
}

/// A migration with what remains to be done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MigrationStatus {
    /// Its record.
    #[serde(flatten)]
    pub migration: Migration,
    /// The remaining steps in their order. The first one may have begun.
    pub steps: Vec<MigrationStep>,
    /// The transfer of the first step.
    pub current: Option<Transfer>,
    /// What the first step waits for.
    pub reasons: Vec<String>,
    /// What the user should know before the beginning.
    pub warnings: Vec<String>,
}

/// What a step of a migration does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StepAction {
    /// New instances of a service start on new machines, and then the old ones end.
    #[default]
    Replace,
    /// Volumes move with their services.
    Move,
    /// The old machines are drained.
    Drain,
    /// The old masters give up their votes and the leadership.
    HandOver,
}

/// One step of a migration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MigrationStep {
    /// What it does.
    pub action: StepAction,
    /// The ids of the apps that it concerns.
    pub services: Vec<String>,
    /// The volumes that it moves.
    pub volumes: Vec<Volume>,
    /// The machines that it leaves.
    pub from: Vec<Machine>,
    /// The machines that it is expected to use.
    pub to: Vec<Machine>,
    /// The size of the data in bytes. Only a plan measures it.
    pub bytes: Option<u64>,
    /// The time for which the services are expected to be down, in milliseconds.
    pub pause_ms: u64,
    /// Why the step is not possible until a user acts.
    pub problem: Option<String>,
}

/// What a client wants of the rebalancing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum RebalanceRequest {
    /// Moves instances until the machines are even.
    Begin,
    /// Stops that.
    Cancel,
    /// After a machine has joined or returned, moves one instance in each interval of so many seconds. `None` turns this off.
    Automatic(Option<u64>),
}

/// The record of the rebalancing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Rebalancing {
    /// Whether the cluster works on a request of a user.
    pub is_running: bool,
    /// The interval of the automatic rebalancing in seconds, if that is on.
    pub interval_seconds: Option<u64>,
}

/// The rebalancing with what remains to be done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RebalancingStatus {
    /// Its record.
    #[serde(flatten)]
    pub rebalancing: Rebalancing,
    /// The move that has begun.
    pub current: Option<InstanceMove>,
    /// The other moves that would make the machines even.
    pub moves: Vec<InstanceMove>,
    /// The moves that were given up since the last request, each with its reason.
    pub problems: Vec<String>,
}

/// The replacement of an instance by one on another machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct InstanceMove {
    /// The id of its app.
    pub service: String,
    /// The id of its task.
    pub task: String,
    /// Its machine.
    pub from: Machine,
    /// The machine of its successor.
    pub to: Machine,
    /// Why it moves.
    pub reason: String,
}

impl MigrationState {
    /// Whether the migration has begun and not ended.
    #[must_use]
    pub fn is_open(self) -> bool {
        matches!(self, Self::Running | Self::Paused)
    }
}

impl std::fmt::Display for MachineSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Zone(zone) => write!(f, "the zone {zone}"),
            Self::Node(node) => f.write_str(node),
            Self::Others => f.write_str("the other nodes"),
        }
    }
}
