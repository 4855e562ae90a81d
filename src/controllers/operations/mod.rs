//! Multi-step operations: volume transfers, scheduled backups, migrations, rebalancing and autoscaling.
//!
//! Each operation has a record in the registry (`records`), from which any leader can resume it. A *transfer* moves,
//! backs up, restores or verifies volumes, or chooses or removes a copy. An *order* tells a node to perform one step. A
//! move works as follows:
//!
//! 1. `transfer_plan` validates the request, finds the volumes that belong together (`volume_groups`), and records a
//!    transfer.
//! 2. `transfers` resends the order for each step (`transfer_orders`) until the node has completed it.
//! 3. In the `Finishing` phase, the service framework stops the instances that use the volumes and launches no new ones
//!    (`holds`).
//! 4. A single update (`transfer_updates`) records the new location and releases the hold. The services therefore have
//!    exactly one copy, even if the leader changes.
//!
//! `copies` records which copy of a volume is current, and `surveys` asks the nodes which copies they actually have.
//! `addresses` updates all records when a host's address changes. `contention` resolves conflicts between transfers of
//! the same volume, and `unreadable_records` blocks the volumes of any record that this version cannot read. `folders`
//! records where services have data in bind mounts.
//!
//! All records share one revision, so `progress` checks the operations one at a time and waits for each update to
//! commit before making the next.

mod addresses;
mod autoscaling;
mod backup_choice;
mod backup_plan;
mod backups;
mod claims;
mod cluster_backups;
mod contention;
mod copies;
mod copy_advice;
mod copy_plan;
mod declared_backups;
mod dump_proofs;
mod dumps;
mod folders;
mod holds;
mod machines;
mod migration;
mod migration_plan;
mod progress;
mod rebalancing;
mod records;
mod recovery_plan;
mod replica_restores;
mod repositories;
mod requests;
mod reservations;
mod schedules;
mod survey_reports;
mod surveys;
mod transfer_orders;
mod transfer_plan;
mod transfer_updates;
mod transfer_waits;
mod transfers;
mod unreadable_records;
mod verification;
mod volume_groups;
mod volume_kind;

pub use autoscaling::Scale;
pub use backups::{all_backups, find_backup, last_backup};
pub use claims::launch_claims;
pub(crate) use contention::takes_snapshot_in;
pub use contention::transfer_of;
pub use copies::{await_reports_after_restore, give_up_unplaced, old_copies, spared_volumes, volume_names};
pub use copy_advice::{CopyProblems, copy_reasons, loss_advice, recovery_advice};
pub(crate) use declared_backups::{backup_warnings, check_backup_sources};
pub(crate) use dump_proofs::check_declared_dumps;
pub use dumps::{dump_services, load_commands};
pub use folders::{FolderContents, MissingFolder, give_up_folder};
pub use holds::{
    LaunchConditions, held_instances, held_services, is_held_by_plan, launch_conditions, transfer_reasons,
    volume_hold,
};
pub(crate) use machines::{Loads, loads_for_volumes, machine_loads, room_refusal};
pub use progress::Operations;
pub use records::Records;
pub use repositories::repository_file;
pub use requests::answer_begin;
pub use reservations::reservation_of;
