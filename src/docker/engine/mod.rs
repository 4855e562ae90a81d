//! The Docker and Podman client shared by agents and the command line.
//!
//! A request goes through these steps:
//!
//! 1. `endpoint::Endpoint::find` chooses the daemon as the `docker` command does, once per process.
//! 2. [`Engine::client`] asks the daemon which API versions it supports, and `version::Agreement::new` chooses one.
//! 3. `transport::Transport` adds that version to the request path, and `dial::Dialer` opens a connection through a
//!    socket, over TCP, or through `ssh`. [`RawConnection`] uses the same route for the few requests that the client
//!    library does not support. `deadlines` applies timeouts to all of them.
//! 4. [`explain`] condenses the daemon's errors into one line. An [`EngineError`] contains that line and the
//!    [`Refusal`] that `messages` recognizes in it.
//!
//! [`pull()`] pulls an image from its registry, using the credentials that [`RegistryLogins`] finds in the Docker
//! configuration.

mod config;
mod connection;
mod credentials;
mod deadlines;
#[cfg(test)]
mod deadlines_tests;
mod descriptions;
mod dial;
mod disk;
mod endpoint;
mod error;
mod events;
mod existing;
mod health;
mod image_report;
mod inspection;
mod long_calls;
mod messages;
mod own_container;
pub mod owners;
mod pausing;
mod platform;
mod port_tunnel;
mod program_image;
mod proxy_ability;
mod pull;
mod push;
mod raw_connection;
mod ssh;
mod tag_lookup;
mod tls;
mod transport;
mod version;
pub mod volumes;
mod whole_archive;
mod whole_images;

pub use connection::{
    Engine, address, explain, find_image, has_named_contexts, is_absent, is_conflict, is_podman,
    missing_proxies, mounts_subpaths, proxy_variables, sets_mac_addresses, unconnected_client,
};
pub use credentials::{Credentials, LoginError, RegistryLogins};
pub use descriptions::ImageDescriptions;
pub use disk::EngineDisk;
pub use error::EngineError;
pub use events::{PastEvent, past_events, time_parameter};
pub(crate) use existing::{all_containers, if_applicable, if_present};
pub use existing::{has_network, has_volume};
pub(crate) use health::Examination;
pub use image_report::report_of;
pub use inspection::ReadContainers;
pub(crate) use long_calls::LongCalls;
pub use messages::Refusal;
pub(crate) use messages::{is_log_error, start_error};
pub use own_container::{OwnContainer, is_current_run};
pub use pausing::pause;
pub(crate) use pausing::start_unpaused;
pub(crate) use platform::architecture_in;
pub use platform::{find_image_for, for_platform, platform_of};
pub use port_tunnel::connect_inside;
pub use program_image::import_program;
pub use proxy_ability::proxy_ability;
pub use pull::{LayerProgress, PullError, PullProgress, check_source, pull, pull_for};
pub use push::push;
pub use raw_connection::RawConnection;
pub use tag_lookup::digest_in_registry;
pub use whole_archive::whole_archive;
pub use whole_images::{
    has_same_content, load_image, remove_image_name, remove_older_pins, save_image, tag_image,
    tag_same_content,
};
pub(crate) use whole_images::{older_pins, remove_same_content};
