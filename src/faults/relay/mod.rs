//! Relays: containers that give mesita a TUN device in the network namespace of another container.
//!
//! - **A container**, because the user may only be in the group `docker`, and the engine may run on another machine. The
//!   engine can join a namespace, grant `NET_ADMIN` and pass `/dev/net/tun`, and the service itself gets none of that.
//! - **A TUN device**, because it needs neither netem nor a tool of the host, and because routes to it take the packets of
//!   open connections, too. A proxy would see only new connections, and would change their addresses.
//! - **The attach stream** carries the packets (`protocol`). It needs no port, and it closes when this process ends in any
//!   way. The program then exits, the kernel removes the device with its routes, and the engine removes the container.
//! - **An embedded program** (`program.rs`), because there may be no registry. It has no standard library and no C
//!   library, so it is static with every toolchain and has 4 kB. It decides nothing, so all logic has unit tests.
//! - **No labels of Compose**, so that no command takes a relay for a container of the project.

mod address;
mod container;
mod protocol;
mod stream;

pub use address::AddressRelays;
pub(crate) use container::{RELAY_LABEL, RelayLauncher};
pub(crate) use stream::{PacketSink, Relay};

use mesita_docker::engine::EngineError;

/// Why a relay does not start, or does not work.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum RelayError {
    #[error("faults between services need a build of mesita for Linux on x86-64 or arm64")]
    UnsupportedBuild,
    #[error(
        "faults between services need a Docker engine on {own}, like mesita, and this one runs on {engine}"
    )]
    OtherArchitecture { own: &'static str, engine: String },
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("the engine does not start a relay with NET_ADMIN and /dev/net/tun beside {container}: {reason}")]
    Start { container: String, reason: EngineError },
    #[error("a relay cannot {action}: {}", std::io::Error::from_raw_os_error(*errno))]
    Kernel { action: String, errno: i32 },
    #[error("a relay has ended unexpectedly; try again")]
    Ended,
    #[error("a relay does not answer; check that the Docker engine does")]
    Silent,
}
