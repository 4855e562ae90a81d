//! App, pod and group definitions: their canonical form, their validation rules, and their parsed form ([`AppSpec`]).

mod apps;
pub mod auth_routes;
mod behavior;
mod canonical;
mod check;
mod check_tasks;
mod coexist;
mod constraints;
mod containers;
pub mod default_reservation;
#[cfg(test)]
mod definitions_tests;
mod deploy_clock;
mod error;
pub mod files;
mod folders;
mod group_documents;
mod groups;
mod health_checks;
pub mod ids;
mod instance_volumes;
mod labels;
mod legacy;
mod merge;
mod patterns;
mod persistent;
mod pods;
mod policies;
mod ports;
mod replacement;
pub mod roles;
pub mod route_rules;
pub mod routes;
mod secrets;
mod service_ports;
mod sizes;
mod spec;
mod task_checks;
mod together;
mod unknown_keys;
mod values;
mod virtual_addresses;
mod wrong_types;

pub use apps::Apps;
pub use behavior::Behavior;
pub use canonical::{ReadError, UnknownKeys, read};
pub use check::check;
pub use coexist::{
    DataMount, commonly_used_data, contested_data, contested_data_or_address, data_on_host, overlap_warning,
    shared_address, shared_data, uses_host_paths, writes_to_host, written_host_path,
};
pub use constraints::{Constraint, Field, Operator};
pub use containers::{DEFAULT_NETWORK, needs_complete_masters};
pub use deploy_clock::{DeployClock, StoppingTasks};
pub use error::{DependencyError, FileError, NameError};
pub use folders::{RealPaths, WrittenFolder, needed_folders, written_folders};
pub use group_documents::GroupDocument;
pub use groups::{Group, Groups, ids_below, is_in_group, role_of_group, shared_ids_below};
pub use health_checks::{
    CheckedPort, DEFAULT_START_INTERVAL_MS, HealthCheckSpec, HealthProbe, add_default_port_indexes,
};
pub use labels::{CLUSTER_ONLY_LABELS, Dependency, DependencyCondition, RestartPolicy};
pub use merge::merge;
pub use patterns::Pattern;
pub use persistent::{PersistentVolumeSpec, check_reserved};
pub use pods::{ContainerSpec, PodSpec, check_pod, check_reserved_by_pod, is_pod_document, read_pod};
pub use policies::Policies;
pub use ports::{HostPort, PortSpec, Protocols, SERVICE_PORTS, UsedPort, colliding_ports};
pub use replacement::{
    OldInstance, Surroundings, UpgradeLimits, contested_port, needed_from_all, replacement,
    replacement_of_all, upgrade_limits,
};
pub use secrets::{check_secret_name, needed_secrets};
pub use spec::{AppSpec, KillSelection, NetworkMode};
pub use task_checks::{ReadinessSpec, StatusCheckSpec, StatusProbe};
pub use together::{check_change, check_together, depths, needed_apps};
pub use virtual_addresses::virtual_address_warning;
