//! Compose projects. Each change of one is a release, which the framework carries through without its client.
//!
//! 1. `planning` turns a request into one plan for the registry: new versions of
//!    apps, and an order that says what the release must achieve. `routes` and `ports` refuse what other services hold,
//!    `ordering` and `renames` decide who waits for whom, and `locks` whether a running deployment gives way. `replacements` and
//!    `left_volumes` add how each service is replaced and which data it leaves behind. A dry run stops here.
//! 2. The service framework deploys these apps as any others. A stopped service is an app without instances.
//! 3. `progress` looks at the open releases after each change. `verdict` says whether one has succeeded or failed, and `pruning`
//!    has agents remove the containers, networks and volumes that the project no longer needs.
//! 4. `monitoring` delays the success of a release until its services have stayed healthy. If such a release fails, `rollback`
//!    plans the next one from the definitions that `history` has put into the record of the last success. `probation` is
//!    the short form of that for `mesita up`.
//! 5. For replicas, `scale_in` ends the surplus ones one by one, and `primaries` waits until exactly one has the role.
//!
//! A new leader finds the open releases in the registry, and goes on with them.

mod container_reuse;
mod containers;
mod grace;
mod history;
mod inputs;
mod left_volumes;
mod locks;
mod monitoring;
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

pub use containers::{container_name, described};
pub use grace::stopping_tasks;
pub use inputs::{InputsVerdict, RestoredService, kept_images, restored_services};
pub use planning::{PlannedRelease, plan_release};
pub use progress::{OpenRelease, Releases};
pub use replacements::room_wait;
pub use status::{one_off_app, project_names, project_status};
pub use tags::{
    AdoptedImage, TagDecision, adopt, decide_tag, deployed_services, kept_image_warning, platform_of,
};
pub use verdict::app_failure;
