//! Relays: containers that give mesita a TUN device in the network namespace of another container.
//!
//! - **A container**, because the user's only privilege may be membership in the `docker` group, and Docker may run on
//!   another host. Docker can join a namespace, grant `NET_ADMIN` and pass `/dev/net/tun`, without giving any of that
//!   to the service itself.
//! - **A TUN device**, because it requires neither netem nor any tool on the host, and because routes to it also
//!   capture the packets of open connections. A proxy would only see new connections, and would change their addresses.
//! - **The attach stream** carries the packets (`protocol`). It needs no port, and it closes however this process
//!   exits. The relay program then exits, the kernel removes the device and its routes, and Docker removes the
//!   container.
//! - **An embedded program** (`program.rs`), because an image registry may not be available. It uses neither the
//!   standard library nor a C library, so it is static with every toolchain and only a few kB in size. It makes no
//!   decisions, so all logic can be unit tested.
//! - **No Compose labels**, so that no command mistakes a relay for one of the project's containers.

mod address;
mod attributes;
mod container;
mod protocol;
mod stream;

pub use address::AddressRelays;
pub use attributes::{AttributeError, VolumeAttributes};
pub(crate) use container::{RELAY_LABEL, RelayLauncher};
pub(crate) use stream::Relay;

use mesita_docker::engine::EngineError;

/// Why a relay does not start, or does not work.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum RelayError {
    #[error("faults between services require a mesita build for Linux on x86-64 or arm64")]
    UnsupportedBuild,
    #[error(
        "faults between services require Docker to run on the same architecture as mesita ({own}), but it \
         runs on {engine}"
    )]
    OtherArchitecture { own: &'static str, engine: String },
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(
        "Docker cannot start a fault injection relay with NET_ADMIN and /dev/net/tun for {container}: \
         {reason}"
    )]
    Start { container: String, reason: EngineError },
    #[error("a fault injection relay cannot {action}: {}", std::io::Error::from_raw_os_error(*errno))]
    Kernel { action: String, errno: i32 },
    #[error("a fault injection relay exited unexpectedly; try again")]
    Ended,
    #[error("a fault injection relay is not responding; check that Docker is responsive")]
    Silent,
}
