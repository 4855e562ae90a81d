//! The proxy of a node: each service has one address there, which leads to a ready instance on whatever node it
//! runs.
//!
//! **Services of compose projects.** Before a container starts, `run::Handle::join` gives the other services of its
//! project addresses in the container's networks, and the container gets their names in its `/etc/hosts`.
//! `core::Proxy` decides on which ports the node listens there: on those on which the instances listen, which
//! every node finds out for its own containers (`run::ports`). Containers that run already get the names of later
//! services (`run::Handle::names_of_services`).
//!
//! **Published ports.** If a compose project publishes a port, each node listens there while the service has an
//! instance (`core::published`), as the routing mesh of Docker Swarm does. Before a task of this machine starts that binds
//! a port itself, the node frees the port (`run::Handle::reserve_ports`), and takes it again after the end of the task.
//!
//! **Virtual addresses.** A port with the label `VIP_0` = `/db:5432` is at `db.marathon.l4lb.thisdcos.directory:5432`,
//! as in DC/OS. The addresses are the same on all nodes, and the DNS server knows them (`run::Handle::names`). With
//! `10.1.2.3:5432`, the port is at this address. A cluster of one node needs its proxy only for them
//! (`run::Handle::of_single_node`).
//!
//! **A connection** takes this way: `run::listeners` accepts it, `core::Proxy::choose` finds instances for it
//! on all nodes, and `run::connect` connects to the first that answers: directly, or over the mutual TLS
//! link of its node (`api::interfaces::tunnels::OtherNodes`). There, `core::Proxy::find` checks that the task has such a port.
//!
//! **Replicas with an identity** are behind their own names and behind those of their service, which may lead only to the primary
//! (`core::primaries`). These names and their published ports need the proxy on a single machine, too.
//!
//! **Heartbeats** of the other nodes show which machines forward connections. A silent one gets none while others are
//! ready (`core::choice`), and one that answers keeps its routes although its node is stopped (`core::absences`).
//!
//! **Datagrams** have no connections: `run::datagrams` receives them, and sends all those of a client to the same
//! instance until the client has been idle for a while (`core::Sessions`). On the node of the instance,
//! `run::task_sockets` has a socket for each client. If a queue on the way is full, datagrams are lost.
//!
//! **Health checks** of the service framework take the same way to the tasks of other nodes (`core::Proxy::route`),
//! so that no other port must be open between the machines.
//!
//! Except for published ports, the node listens in network namespaces (`os::virtual_host`), so that its ports do not
//! collide with those of programs and containers on the machine. Only root can create them. Other nodes write that into
//! their log once, and still let others reach their tasks.

pub mod core;
mod metrics;
pub mod run;

pub use metrics::ProxyMetrics;
