//! The service framework's decision logic.
//!
//! After each batch of inputs, [`Services::settle`] compares the desired state (the replicated apps and deployments)
//! with the actual state (the replicated instances, and the task states that the master reported). It emits effects
//! that reconcile the two: kills, requests for offers, health checks and deployment steps. The core launches an
//! instance only after the registry has recorded it, so a deposed leader launches nothing.

mod absent_dependencies;
#[cfg(test)]
mod absent_dependencies_tests;
mod app_state;
mod attempt;
mod capacity;
#[cfg(test)]
mod capacity_tests;
mod completion;
#[cfg(test)]
mod completion_tests;
mod conditions;
#[cfg(test)]
mod conditions_tests;
#[cfg(test)]
mod constraints_tests;
mod containers;
mod controllers;
#[cfg(test)]
mod damage_tests;
mod default_load;
#[cfg(test)]
mod default_load_tests;
mod definitions;
mod delay;
mod demand;
mod departures;
#[cfg(test)]
mod departures_tests;
mod dependencies;
#[cfg(test)]
mod dependencies_tests;
mod deploy;
#[cfg(test)]
mod deploy_tests;
mod directory_reports;
#[cfg(test)]
mod directory_reports_tests;
mod events;
#[cfg(test)]
mod events_tests;
mod evictions;
mod folder_owners;
mod forwarding;
#[cfg(test)]
mod forwarding_tests;
mod health;
#[cfg(test)]
mod health_tests;
mod host_ports;
#[cfg(test)]
mod host_ports_tests;
mod image_loads;
#[cfg(test)]
mod image_tests;
mod in_place;
#[cfg(test)]
mod in_place_tests;
mod instance_status;
mod interruptions;
mod io;
mod known_apps;
mod launch;
#[cfg(test)]
mod launch_tests;
mod link;
#[cfg(test)]
mod link_tests;
mod maintenance;
mod matcher;
mod metrics;
mod min_run;
mod nodes;
mod offer_sample;
#[cfg(test)]
mod offer_sample_tests;
mod pace;
#[cfg(test)]
mod pace_tests;
mod peer_checks;
mod pending_launches;
mod placement_failure;
#[cfg(test)]
mod placement_failure_tests;
mod pod_tasks;
#[cfg(test)]
mod pod_tests;
mod quota;
mod readiness;
#[cfg(test)]
mod readiness_tests;
mod recent_ends;
#[cfg(test)]
mod recent_ends_tests;
mod references;
mod releases;
mod replacement;
mod replicas;
mod reservations;
#[cfg(test)]
mod reservations_tests;
#[cfg(test)]
mod restart_tests;
mod revive_queue;
mod roles;
#[cfg(test)]
mod roles_tests;
mod rotation;
mod route_checks;
#[cfg(test)]
mod script_tests;
mod secrets;
mod served;
mod service_metrics;
mod service_names;
mod spread;
mod state;
mod status_check;
mod steps;
mod task;
mod task_container;
mod task_events;
mod task_group;
#[cfg(test)]
mod task_tests;
#[cfg(test)]
mod tests;
mod unreachable;
#[cfg(test)]
mod unreachable_tests;
mod updates;
mod vacancies;
mod views;
mod volumes;
#[cfg(test)]
mod volumes_tests;

pub use controllers::{RequestView, after_snapshot_restore};
pub(crate) use forwarding::has_forwardable_ports;
pub use health::http_health;
pub use image_loads::{ImageLoad, ImageLoadOutcome};
pub use io::{DeploymentChange, Effect, HttpRequest, HttpResponse, Input, ProbeError, ProbeTarget};
pub use launch::{DECLINE_DURATION, MAX_LAUNCHES_PER_OFFER};
pub use link::{FAILOVER_TIMEOUT, RECONCILE_ALL_INTERVAL};
pub use matcher::{Reject, RejectReason};
pub use mesita_controllers::{
    AgentAvailability, EndedInstance, InputsVerdict, KnownAgent, PlannedRelease, RollbackInputs, describe,
    plan,
};
pub use metrics::ServiceCounters;
pub(crate) use nodes::has_other_frameworks;
pub use placement_failure::{ClusterAgent, PlacementFailure, placement_failure_alone};
pub use pod_tasks::ContainerTask;
pub use readiness::ReadinessResult;
pub use service_metrics::ServiceMetrics;
pub use state::{Services, UnusedOffer};
pub(crate) use task_events::stamp;
pub use views::{HealthResult, QueuedApp, TaskCounts, TaskView};
