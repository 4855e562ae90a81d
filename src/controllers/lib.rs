//! The service framework's controllers: project [`Releases`], scheduled [`Jobs`], and [`Operations`] (volume transfers,
//! backups, migration, rebalancing and autoscaling).
//!
//! A controller owns the part of its state that exists only on the leader. It reads the services through a view, such
//! as [`AppsView`], and returns [`Command`]s, which `mesita_marathon` executes. It never changes an app or an instance
//! itself, and does not access the clock, disk or network.
//!
//! The tests give each controller a view that they populate themselves. Scenarios that need offers, launches and
//! deployments are in `marathon::core::controllers`.

mod agents;
mod clock_correction;
mod command;
mod instances;
mod jobs;
mod operations;
mod plan;
mod releases;
mod replicas;
#[cfg(test)]
mod tests;
mod view;

pub use agents::{AgentAvailability, KnownAgent, Nodes, OtherTasks, OtherUsage};
pub use command::{Command, Context, Eviction, EvictionCause, RollbackInputs};
pub use instances::{EndedInstance, Health, InstanceView, describe};
pub use jobs::Jobs;
pub use operations::{
    CopyProblems, FolderContents, LaunchConditions, MissingFolder, Operations, Records, Scale, all_backups,
    answer_begin, await_reports_after_restore, copy_reasons, dump_services, find_backup, give_up_folder,
    give_up_unplaced, held_instances, held_services, is_held_by_plan, last_backup, launch_claims,
    launch_conditions, load_commands, loss_advice, old_copies, recovery_advice, repository_file,
    reservation_of, spared_volumes, transfer_of, transfer_reasons, volume_hold, volume_names,
};
pub use plan::plan;
pub use releases::{
    AdoptedImage, TagDecision, adopt, decide_tag, deployed_services, kept_image_warning, platform_of,
};
pub use releases::{
    InputsVerdict, OpenRelease, PlannedRelease, Releases, RestoredService, app_failure, auth_route_problems,
    container_name, described, has_room_for_instance, kept_images, one_off_app, plan_release, project_names,
    project_status, restored_services, room_wait, stopping_tasks,
};
pub use replicas::{
    has_outdated_task, is_scaled_away, is_up, replica_volumes, replica_wait, replicas_of, spread_refusal,
};
pub use view::{
    AppsView, ClusterView, EvictionView, Items, OperationsView, PlacementView, ReleasesView, VolumesView,
};
