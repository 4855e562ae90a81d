//! Runs tasks as containers on the Docker daemon that the `docker` command would use.
//!
//! A launch (`start::launch`) plans the container (`container_plan::plan`), pulls the image if it is missing (`image`),
//! and creates the networks that the task defines (`networks::join`). It checks the operator's policy (`policy::check`)
//! and that no other owner is running the service (`placeholders`). It then creates a container named `mesos-<container id>`
//! with the labels in `labels`, connects it to its networks, starts it, and inspects it once.
//!
//! After that, one loop copies the container's output into the sandbox and another waits for it to exit. After an agent
//! restart, both loops start again (`recovery`), and copying resumes where the sandbox files end. The agent does not
//! wait for Docker until its first Docker task, so an agent without Docker starts as fast as any other.
//! `engine_monitor` reports the daemon's conditions, and `engine_absence` describes what happens during an outage.
//!
//! The container of a project's service has Docker Compose's name and labels instead, and outlives its task
//! (`kept_start`) until the cluster requests its removal (`prune`). Lifecycle hooks run before and after its main
//! process (`hooks`). On a laptop, Docker and the user also start and stop these containers (`shared_engine`).
//!
//! The containers of a task group share a network (`group_network`). The containers of a Compose project can resolve
//! its services on other nodes (`services`, `later_services`), and can use another service's network
//! (`service_network`). Other containers query the node's DNS server (`name_servers`). A service keeps its IP address
//! (`addresses`, `former_addresses`).
//!
//! Images that are not in any registry, and files from the machine that deployed an app, are downloaded from the
//! masters (`archives`). Docker retains the other images of earlier releases (`release_images`).

mod addresses;
mod archives;
mod binds;
mod checks;
mod commands;
mod container_plan;
mod containers;
mod ends;
mod engine_absence;
mod engine_monitor;
mod engine_networks;
mod former_addresses;
mod group_network;
mod holder_image;
mod hooks;
mod image;
mod image_calls;
mod inherited_volumes;
mod kept_plan;
mod kept_runs;
mod kept_start;
pub mod labels;
mod later_services;
mod local_ports;
mod logs;
mod main_process;
mod mesos_image;
mod mount_error;
mod moved_names;
mod name_servers;
mod network_check;
mod network_errors;
mod network_usage;
mod networks;
mod node_platform;
mod other_containers;
mod ownership;
mod parameters;
mod placeholders;
mod plan_error;
mod policy;
mod ports;
mod power_loss;
mod preloads;
mod probe;
mod project_networks;
mod prune;
mod reap;
mod recorded_image;
mod recovery;
mod release_images;
mod replacement;
mod run_error;
mod secrets;
mod service_network;
mod services;
mod shared_engine;
mod shared_listing;
mod sharing_error;
mod start;
mod start_permit;
mod state_error;
mod subnets;
mod task_container;
mod terminal_stream;
mod volume_parameters;
mod volumes;

pub use container_plan::SANDBOX_PATH;
pub use containers::{DockerConfig, DockerContainerizer};
pub use engine_networks::{ADDRESS_RELAY_PREFIX, remove as remove_network};
pub use image::rebuilt;
pub use labels::{DataOwner, of_owner as owner_labels};
pub use main_process::AttachRequest;
pub use network_errors::NO_SUBNET_LEFT;
pub use ownership::{ContainerOwner, ProjectContainer, service_of_container};
pub use probe::ContainerPorts;
pub use reap::{Orphan, Reaped, Reaper, remove as remove_own_container};
pub use service_network::is_cut_off;
pub use services::bridge_name;
pub use subnets::NodeAddresses;
pub use task_container::TaskContainer;
pub use volumes::data::{EngineVolumes, VolumeDirectory};
pub use volumes::dumps::DumpLoad;
