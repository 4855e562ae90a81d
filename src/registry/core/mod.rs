//! The replicated state of the cluster, and the commands that change it.
//!
//! Every master applies the same commands and must reach the same state, so applying a command uses no clocks, random
//! numbers, floats or unordered collections. Masters validate a command before they propose it. If the state has
//! changed by the time the command is applied, and the command is no longer valid, the reply is a rejection, never an
//! error.

mod access;
mod authority;
mod backup;
mod command;
mod deactivation;
mod event_log;
#[cfg(test)]
mod event_log_tests;
mod extensions;
mod joining;
mod maintenance;
mod masters;
mod refusal;
mod sharing;
mod state;
#[cfg(test)]
mod tests;

pub use access::{AccessChange, ApiToken, TokenNameError, check_token_name};
pub use authority::{Authority, AuthorityChange, ReplacedAuthority};
pub use backup::Backup;
pub use command::{Change, Command, DecodeError, Reply};
pub use deactivation::{Deactivation, DeactivationChange, Drain};
pub use event_log::{EventLog, MAX_EVENT_TEXT_BYTES, MAX_EVENTS_PER_KIND, MAX_FAILURES_PER_SERVICE};
pub use joining::TokenEntry;
pub use maintenance::{Maintenance, MaintenanceChange};
pub use masters::MasterEntry;
pub use refusal::Refusal;
pub use sharing::{Sharing, SharingChange};
pub use state::{AgentEntry, FrameworkEntry, MAX_REMOVED_FRAMEWORKS, Standing, State};

/// The newest version of commands and snapshots that this program knows.
pub const VERSION: u32 = 14;
/// The first version with [`Change::ForgetAgents`].
pub const FORGETS_AGENTS: u32 = 2;
/// The first version that records masters, the certificate authority and join tokens.
pub const KNOWS_MASTERS: u32 = 3;
/// The first version in which agents belong to nodes, and any node can be removed.
pub const KNOWS_NODES: u32 = 4;
/// The first version with [`Change::Join`].
pub const REMEMBERS_JOINS: u32 = 5;
/// The first version in which the APIs can require tokens. Clusters that are created with it do.
pub const KNOWS_API_TOKENS: u32 = 6;
/// The first version in which the certificate authority can be replaced.
pub const REPLACES_AUTHORITY: u32 = 7;
/// The first version that records how the tasks of services ended, and on which machines their volumes are.
pub const EXTENDS_INSTANCES: u32 = 8;
/// The first version in which operators can deactivate and drain agents.
pub const DEACTIVATES_AGENTS: u32 = 9;
/// The first version in which the service framework has groups, pods, secrets and reserved resources.
pub const COMPLETES_SERVICES: u32 = 10;
/// The first version that records compose projects and their releases.
pub const RECORDS_PROJECTS: u32 = 11;
/// The first version that records which project owns a secret, a volume, a network or a host name.
pub const RECORDS_OWNERS: u32 = 12;
/// The first version that records the stamps of the copies of volumes, and several schedules of backups for each.
pub const RECORDS_COPIES: u32 = 12;
/// The first version with [`DeactivationChange::MoveServices`].
pub const MOVES_SERVICES: u32 = 11;
/// The first version with quota, weights and maintenance schedules.
pub const SHARES_BY_QUOTA: u32 = 11;
/// The first version in which images share the archives of their layers.
pub const SHARES_LAYERS: u32 = 13;
/// The first version in which releases record the digests of their images.
pub const RECORDS_DIGESTS: u32 = 14;
/// The first version whose masters replicate large releases, and keep fewer versions of large apps.
pub const TAKES_LARGE_RELEASES: u32 = 14;
/// The first version in which a deployment of `/v2` can keep the instances that already run its definitions.
pub const KEEPS_INSTANCES: u32 = 14;
/// The first version that records the room that apps keep while their instances are being replaced.
pub const HOLDS_CAPACITY: u32 = 14;
/// The first version that records the conditions of nodes and a history of events.
pub const RECORDS_EVENTS: u32 = 14;
/// The first version whose masters can continue a backup to a restic repository.
pub const KNOWS_REPOSITORIES: u32 = 14;
/// The first version whose masters apply the rules of routes. An earlier leader would serve such a route unprotected.
pub const APPLIES_ROUTE_RULES: u32 = 14;
/// The first version that records previews.
pub const RECORDS_PREVIEWS: u32 = 14;
