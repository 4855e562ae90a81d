//! The data plane of a `node`: the service proxy and the ingress, in a process that outlives the node.
//!
//! **The start.** `DataPlane::start` looks for sockets in `<data>/data-plane` (`processes`). If a process of the same
//! program and settings listens there, the node uses it. Otherwise it starts one ([`run`]), which takes over the routes,
//! listeners and virtual hosts of its predecessor (`handover`). The predecessor retires: it accepts nothing more, and
//! ends with its last connection.
//!
//! **While the node runs**, `link` sends the directory and the node's certificate to each process, and `session` applies
//! them there. Containers get their addresses and ports as leases (`leases`). If the process dies, the node starts another
//! one and repeats its leases.
//!
//! **While the node is away**, the process keeps its routes and leases, and other nodes reach it at its data port. A
//! node that returns takes its leases again, and the process drops the others. The process ends when the node is
//! drained or removed, when it has no node and no routes, or when its socket is deleted.
//!
//! The node keeps a proxy without listeners. It serves health checks, and other nodes that cannot use the data port.

mod handover;
mod leases;
mod link;
mod log;
mod metrics;
mod process;
mod processes;
mod protocol;
mod session;

pub use link::DataPlane;
pub use metrics::TrafficMetrics;
pub use process::run;
pub use processes::{DIRECTORY, Location, end_all};
pub use protocol::Settings;
