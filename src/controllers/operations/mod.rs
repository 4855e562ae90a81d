//! Operations that take many steps: transfers of volumes, scheduled backups, migrations, rebalancing and autoscaling.
//!
//! Each has a record in the registry (`records`), from which any leader goes on. A *transfer* is a move, a backup, a
//! restore or a verification of volumes, or the choice or the removal of a copy. An *order* tells a node to do one step. A
//! move takes this way:
//!
//! 1. `transfer_plan` checks the request, finds the volumes that belong together (`volume_groups`), and records a transfer.
//! 2. `transfers` repeats the order of each step (`transfer_orders`) until the node is done with it.
//! 3. In the phase `Finishing`, the service framework ends the instances that use the volumes, and launches none (`holds`).
//! 4. One update (`transfer_updates`) records the new place and ends that hold. So the services have exactly one copy, also
//!    if the leader changes.
//!
//! `copies` records which copy of a volume is the current one, and `surveys` asks the nodes which copies they really have.
//! `addresses` lets all records follow a machine to a new address. `contention` decides between two transfers of one
//! volume, and `unreadable_records` holds the volumes of a record that this version cannot read. `folders` records where
//! services have data in bind mounts.
//!
//! All records share one revision. So `progress` checks the operations one by one, and waits for each update before the
//! next one.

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
pub(crate) use machines::{Loads, machine_loads, room_refusal};
pub use progress::Operations;
pub use records::Records;
pub use requests::answer_begin;
pub use reservations::reservation_of;
