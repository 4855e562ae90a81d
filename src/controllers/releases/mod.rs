//! Releases of Compose projects. Every change to a project is a release, which the framework completes independently of
//! the client.
//!
//! 1. `planning` turns a request into a single plan for the registry: new app versions, and an order that specifies
//!    what the release must achieve. `routes`, `ports` and `networks` reject conflicts with other services,
//!    `ordering` and `renames` decide which service waits for which, and `locks` decides whether a running deployment
//!    can be replaced. `replacements` and `left_volumes` add how each service is replaced and which data it leaves
//!    behind. A dry run stops here.
//! 2. The service framework deploys these apps like any others. A stopped service is an app without instances.
//! 3. `progress` checks the open releases after each change. `verdict` determines whether a release has succeeded or
//!    failed, and `pruning` tells agents to remove the containers, networks and volumes that the project no longer
//!    needs.
//! 4. `monitoring` delays a release's success until its services have stayed healthy. If a monitored release fails,
//!    `rollback` plans the next release from the definitions that `history` stored in the last successful release's
//!    record. `probation` is a shorter form of monitoring for `mesita up`.
//! 5. For replicas, `scale_in` stops the surplus ones one at a time, and `primaries` waits until exactly one is the
//!    primary.
//!
//! A new leader finds the open releases in the registry and resumes them.

mod auth_services;
mod container_reuse;
mod containers;
mod grace;
mod history;
mod inputs;
mod left_volumes;
mod locks;
mod monitoring;
mod networks;
mod one_offs;
mod ordering;
mod planning;
mod ports;
mod primaries;
mod probation;
mod progress;
mod pruning;
mod removal;
mod renames;
mod replacements;
mod rollback;
mod routes;
mod scale_in;
mod start_stop;
mod status;
mod tags;
mod verdict;

pub use auth_services::auth_route_problems;
pub use containers::{container_name, described};
pub use grace::stopping_tasks;
pub use inputs::{InputsVerdict, RestoredService, kept_images, restored_services};
pub use planning::{PlannedRelease, plan_release};
pub use progress::{OpenRelease, Releases};
pub use replacements::{has_room_for_instance, room_wait};
pub use status::{one_off_app, project_names, project_status};
pub use tags::{
    AdoptedImage, TagDecision, adopt, decide_tag, deployed_services, kept_image_warning, platform_of,
};
pub use verdict::app_failure;
