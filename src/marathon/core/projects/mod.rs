//! Compose projects. Each change of one is a release, which the framework carries through without its client.
//!
//! 1. [`Services::plan_release`](super::Services::plan_release) turns a request into one plan for the registry: new versions of
//!    apps, and an order that says what the release must achieve. A dry run stops here.
//! 2. The rest of the core deploys these apps as any others. A stopped service is an app without instances.
//! 3. `progress` looks at the open releases after each change. `verdict` says whether one has succeeded or failed, and `pruning`
//!    has agents remove the containers, networks and volumes that the project no longer needs.
//!
//! A new leader finds the open releases in the registry, and goes on with them.

mod containers;
mod planning;
mod progress;
mod pruning;
mod status;
#[cfg(test)]
mod tests;
mod verdict;

pub use planning::PlannedRelease;
pub(super) use progress::ProjectProgress;
