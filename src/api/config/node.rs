//! The configuration that a node starts with: its roles, listen addresses, resources and time limits.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::ingress::IngressConfig;
use super::log_receiver::LogReceiver;
use super::program_log::LogHandle;
use crate::resources::Resources;
use crate::v1;

/// Mesos version that the APIs report.
pub const MESOS_VERSION: &str = "1.11.0";
/// Marathon version that `/v2/info` reports.
pub const MARATHON_VERSION: &str = "1.11.24";
/// Default port of the master's API.
pub const MASTER_PORT: u16 = 5050;
/// Default port of the agent's API.
pub const AGENT_PORT: u16 = 5051;
/// Default port of Marathon's API.
pub const MARATHON_PORT: u16 = 8080;
/// Default port for connections from other nodes.
pub const PEER_PORT: u16 = 5052;
/// Default port at which the data plane of a node accepts other nodes. It lies below the other ports, because further
/// nodes on a machine count upwards from those.
pub const DATA_PORT: u16 = 5049;
/// Default port of the DNS server of `mesita dev`, which every user may use.
pub const DEV_DNS_PORT: u16 = 8053;
/// Default domain of the names of tasks.
pub const DEFAULT_DNS_DOMAIN: &str = "mesos";

/// Bytes in a MiB.
pub const MIB: u64 = 1024 * 1024;

/// Sockets through which a container could control the engine, and so the whole host.
pub const ENGINE_SOCKETS: [&str; 4] = [
    "/var/run/docker.sock",
    "/run/docker.sock",
    "/run/containerd/containerd.sock",
    "/run/podman/podman.sock",
];

/// Access of Docker containers to their host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostAccess {
    /// Containers may mount these host directories, and everything below them.
    pub host_paths: Vec<PathBuf>,
    /// Whether containers may be privileged, which makes them root on the host.
    pub privileged: bool,
    /// Capabilities that containers may have beyond Docker's defaults, such as `NET_ADMIN`.
    pub capabilities: Vec<String>,
}

impl HostAccess {
    /// Everything that a user of the Docker engine can give to a container.
    #[must_use]
    pub fn of_engine_user() -> Self {
        let sockets = ENGINE_SOCKETS.iter().map(PathBuf::from);
        Self {
            host_paths: sockets.chain([PathBuf::from("/")]).collect(),
            privileged: true,
            capabilities: Vec::new(),
        }
    }
}

/// A listen address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listen {
    /// Address and port. Port 0 takes any free port.
    pub address: SocketAddr,
    /// Whether a taken port is an error. If not, the node uses the next free port.
    pub required: bool,
}

/// The DNS server of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsConfig {
    /// Listen address, for UDP and TCP.
    pub listen: Listen,
    /// Whether the node runs without a DNS server if it cannot listen there.
    pub is_optional: bool,
    /// The domain of the names of tasks, in lower case.
    pub domain: String,
    /// The servers that answer all other questions. `None`: those in `/etc/resolv.conf`.
    pub forward: Option<Vec<SocketAddr>>,
}

/// Where a node keeps its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataDir {
    /// In memory, with sandboxes in a temporary directory that is removed at the end.
    Ephemeral,
    /// In this directory, which is created if absent.
    At(PathBuf),
}

/// How agents run tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Executor {
    /// As processes, and as containers if a Docker engine is available.
    Process,
    /// Only as containers of a Docker engine.
    Docker,
    /// Not at all, for tests: each task stays in TASK_RUNNING until it is killed or the test ends it. Its health checks
    /// succeed.
    Fake,
}

/// Who decides whether the containers of compose projects run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum EngineSharing {
    /// The cluster alone. A container that another tool stops counts as crashed.
    #[default]
    Exclusive,
    /// The engine belongs to its user: a container that another tool stops stays stopped.
    WithUser,
    /// As `WithUser`. The containers also get their restart policy in the engine, which starts them after a reboot.
    WithUserAndRestarts,
}

/// Default resources of an agent with [`Executor::Fake`]. They do not depend on the machine, so that tests behave the
/// same everywhere, and a laptop can simulate thousands of agents.
pub const FAKE_RESOURCES: &str = "cpus:4;mem:4096;disk:4096;ports:[31000-31099]";

/// Configuration of one process with masters, agents and the service framework.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeConfig {
    /// Listen address of the Mesos master API.
    pub master: Listen,
    /// Listen address of the first agent's API. Further agents take free ports on the same host address.
    pub agent: Listen,
    /// Listen address of the Marathon API.
    pub marathon: Listen,
    /// The DNS server. `None`: the node has none. Builds without the feature `dns` ignore this.
    pub dns: Option<DnsConfig>,
    /// The name of the node in commands, events and placement constraints. Without one, the node has its host name.
    pub name: Option<String>,
    /// Additional full host names that clients may use for the APIs, for example behind a proxy. IP addresses,
    /// `localhost` and names without a dot are always allowed.
    pub hostnames: Vec<String>,
    /// Where a master of a cluster with peers serves its APIs with TLS. `None`: nowhere.
    pub tls_addr: Option<SocketAddr>,
    /// A PEM file with the certificates and the key for `tls_addr`. `None`: the certificate of the node.
    pub tls_certificate: Option<PathBuf>,
    /// How this host introduces itself to others. The default is the listen address, or the host's own name if it
    /// listens on all addresses.
    pub advertise: Option<Advertise>,
    /// Connections to other nodes. `None` means that this process is a whole cluster.
    pub peers: Option<PeerConfig>,
    /// The ingress. Builds without the feature `tls` ignore this.
    pub ingress: IngressConfig,
    /// Where the node keeps its state.
    pub data_dir: DataDir,
    /// Number of masters in this process.
    pub masters: usize,
    /// Number of agents.
    pub agents: usize,
    /// Resources of each agent. Without this, the agents share the resources of the host equally.
    pub agent_resources: Option<Resources>,
    /// Attributes of every agent.
    pub agent_attributes: Vec<v1::Attribute>,
    /// Region and zone of every agent.
    pub agent_fault_domain: Option<v1::DomainInfo>,
    /// Time for which an agent keeps the sandbox of an ended task on an empty disk.
    pub gc_delay: Duration,
    /// Size in bytes at which a task's stdout or stderr is rotated.
    pub log_file_bytes: u64,
    /// Number of rotated files that are kept of each stdout and stderr.
    pub older_log_files: u32,
    /// Where agents send the output of tasks.
    pub forward_logs: Vec<LogReceiver>,
    /// How agents run tasks.
    pub executor: Executor,
    /// Access of docker tasks to this host.
    pub docker: HostAccess,
    /// Whether the user's other tools also control the containers of projects.
    pub engine_sharing: EngineSharing,
    /// Path of the program whose subcommand `launcher` starts process tasks. Without it, a thread of this process
    /// starts them, and no task outlives the node.
    pub launcher_path: Option<PathBuf>,
    /// Label for everything that this node creates, so that a test run can find what is left over.
    pub run_id: Option<String>,
    /// Minimum time without a message from the leader before the other masters elect a new one.
    pub election_timeout: Duration,
    /// Time without a message after which the master marks an agent as unreachable.
    pub agent_unreachable_after: Duration,
    /// Time that agents get to come back after a fail-over while most of them are absent.
    pub agent_reregister_timeout: Duration,
    /// Time that tasks get to end by themselves when the node stops. Zero kills them at once.
    pub stop_grace: Duration,
    /// Whether tasks keep running when the node stops. The node finds them again at its next start. Needs a data
    /// directory.
    pub tasks_outlive: bool,
    /// File with faults to inject, for tests of mesita itself.
    pub fault: Option<PathBuf>,
    /// Snapshots that a master writes to its data directory. `None` disables them.
    pub snapshots: Option<Snapshots>,
    /// Maximum time for stopping. After that, the node abandons what still runs.
    pub stop_deadline: Duration,
    /// Whether the APIs listen on sockets. If not, only this process can call them.
    pub sockets: bool,
    /// Whether a test can make single parts of the node fail.
    pub allows_fault_injection: bool,
    /// The log of this program, which the APIs then show. `None` if another program has set up its log itself.
    pub log: Option<LogHandle>,
}

/// Schedule of the registry snapshots that a master writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Snapshots {
    /// Interval between two snapshots.
    pub every: Duration,
    /// Number of snapshots that are kept; the master removes the oldest.
    pub keep: usize,
}

/// The host name and port that a node gives to others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advertise {
    /// Host name or address.
    pub host: String,
    /// Port at which clients reach the Mesos API, if it differs from the listen port.
    pub port: Option<u16>,
}

/// How a node in a process of its own connects to the other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerConfig {
    /// Listen address for other nodes. If it is not required, a node without masters replaces the address, but not the
    /// port, by the one at which the masters reach it.
    pub listen: Listen,
    /// Port at which the data plane accepts other nodes, at the address of `listen`. `None`: [`DATA_PORT`] beside
    /// [`PEER_PORT`], and any free port beside others.
    pub data_port: Option<u16>,
    /// How this host introduces itself to other nodes. The default is the listen address.
    pub advertise: Option<Advertise>,
    /// How the node becomes a member of a cluster.
    pub begin: Begin,
}

/// How a node becomes a member of a cluster.
#[derive(Clone, PartialEq, Eq)]
pub enum Begin {
    /// It uses the identity in its data directory.
    Again,
    /// It creates a new cluster.
    Bootstrap,
    /// It joins an existing cluster.
    Join {
        /// Peer address of one of its masters.
        address: String,
        /// Join token. Empty for a node that has already joined; it only asks the master for the addresses of the
        /// others.
        token: String,
    },
}

impl std::fmt::Debug for Begin {
    /// Does not print the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Again => f.write_str("Again"),
            Self::Bootstrap => f.write_str("Bootstrap"),
            Self::Join { address, .. } => write!(f, "Join({address}, ***)"),
        }
    }
}

impl NodeConfig {
    /// A cluster of one master and one agent without a data directory. It listens on the default ports on loopback.
    #[must_use]
    pub fn local() -> Self {
        let listen = |port| Listen { address: SocketAddr::from(([127, 0, 0, 1], port)), required: false };
        Self {
            master: listen(MASTER_PORT),
            agent: listen(AGENT_PORT),
            marathon: listen(MARATHON_PORT),
            dns: Some(DnsConfig {
                listen: listen(DEV_DNS_PORT),
                is_optional: true,
                domain: DEFAULT_DNS_DOMAIN.to_owned(),
                forward: None,
            }),
            name: None,
            hostnames: Vec::new(),
            tls_addr: None,
            tls_certificate: None,
            advertise: None,
            peers: None,
            ingress: IngressConfig::default(),
            data_dir: DataDir::Ephemeral,
            masters: 1,
            agents: 1,
            agent_resources: None,
            agent_attributes: Vec::new(),
            agent_fault_domain: None,
            gc_delay: Duration::from_secs(7 * 86_400),
            log_file_bytes: 10 * MIB,
            older_log_files: 5,
            forward_logs: Vec::new(),
            executor: Executor::Process,
            docker: HostAccess::default(),
            engine_sharing: EngineSharing::Exclusive,
            launcher_path: None,
            run_id: None,
            election_timeout: Duration::from_secs(1),
            agent_unreachable_after: Duration::from_secs(10),
            agent_reregister_timeout: Duration::from_secs(600),
            stop_grace: Duration::from_secs(10),
            tasks_outlive: false,
            fault: None,
            snapshots: None,
            stop_deadline: Duration::from_secs(30),
            sockets: true,
            allows_fault_injection: false,
            log: None,
        }
    }

    /// The same configuration with free ports in place of the default ports.
    #[must_use]
    pub fn on_free_ports(mut self) -> Self {
        let dns = self.dns.as_mut().map(|dns| &mut dns.listen);
        for listen in [&mut self.master, &mut self.agent, &mut self.marathon].into_iter().chain(dns) {
            *listen = Listen { address: SocketAddr::new(listen.address.ip(), 0), required: true };
        }
        self.ingress.use_free_ports();
        self
    }
}
