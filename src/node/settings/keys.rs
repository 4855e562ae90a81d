//! The table of all configuration keys, with the name, accepted values, description, flag and environment variable of
//! each.

use std::time::Duration;

use mesita_api::docker::CAPABILITIES;
use mesita_base::nearest::nearest;

pub use super::key::{Commands, Key, KeyDefault, NodeCommand};
use super::kind::Kind;

/// Finds a key by its full name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.name == name).copied()
}

/// Suggests the key that the user probably meant: a key with the same name in another table, or else the key with the
/// most similar name.
#[must_use]
pub fn nearest_key(typed: &str) -> Option<&'static str> {
    let last = typed.rsplit('.').next().unwrap_or(typed);
    let same = KEYS.iter().find(|key| key.split().1 == last).map(|key| key.name);
    same.filter(|name| typed.contains('.') != name.contains('.'))
        .or_else(|| nearest(typed, KEYS.iter().map(|key| key.name)))
}

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);
const YEAR: Duration = Duration::from_secs(365 * 86_400);

macro_rules! keys {
    ($($(#[doc = $doc:literal])+ $name:ident = $key:expr;)+) => {
        $($(#[doc = $doc])+ pub static $name: Key = $key;)+

        /// All keys, in the order of the sample file. Keys that are not in a table come first.
        pub static KEYS: &[&Key] = &[$(&$name),+];
    };
}

keys! {
    /// Address of the cluster that commands connect to.
    ADDR = Key {
        name: "addr",
        kind: Kind::Target,
        default: KeyDefault::Described("the project's cluster, otherwise a local cluster or 127.0.0.1:5050", "127.0.0.1:5050"),
        meaning: "Address of the cluster to connect to: the Mesos or Marathon API of any master",
        variable: "MESITA_ADDR",
        flag: Some("addr"),
        commands: Commands::All,
    };
    /// File containing the API token that commands authenticate with.
    TOKEN_FILE = Key {
        name: "token_file",
        kind: Kind::Path("a file"),
        default: KeyDefault::Described("the contacted node's admin token, if that node is running on this machine", "/etc/mesita/token"),
        meaning: "File containing the API token that commands authenticate with (create one with \
             `mesita cluster token create`). Alternatively, set MESITA_TOKEN to the token itself",
        variable: "MESITA_TOKEN_FILE",
        flag: None,
        commands: Commands::All,
    };
    /// Output format of commands.
    OUTPUT = Key {
        name: "output",
        kind: Kind::Choice(&["table", "json", "jsonl", "yaml", "name"]),
        default: KeyDefault::Fixed("table"),
        meaning: "Output format",
        variable: "MESITA_OUTPUT",
        flag: Some("output"),
        commands: Commands::All,
    };
    /// When to use colored output.
    COLOR = Key {
        name: "color",
        kind: Kind::Choice(&["auto", "always", "never"]),
        default: KeyDefault::Fixed("auto"),
        meaning: "When to use color; `auto` respects NO_COLOR",
        variable: "MESITA_COLOR",
        flag: Some("color"),
        commands: Commands::All,
    };
    /// Name of the node.
    NAME = Key {
        name: "name",
        kind: Kind::Text("a hostname"),
        default: KeyDefault::Described("the hostname", "db-1"),
        meaning: "Node name, used in commands, events and the node.hostname placement constraint",
        variable: "MESITA_NODE_NAME",
        flag: Some("name"),
        commands: Commands::Node,
    };
    /// Roles of a node.
    ROLES = Key {
        name: "roles",
        kind: Kind::Choices(&["master", "agent"]),
        default: KeyDefault::Fixed("master,agent"),
        meaning: "Roles of this node",
        variable: "MESITA_ROLES",
        flag: Some("roles"),
        commands: Commands::Node,
    };
    /// Directory for the node's state.
    DATA_DIR = Key {
        name: "data_dir",
        kind: Kind::Path("a directory (created if missing)"),
        default: KeyDefault::PerCommand("/var/lib/mesita", "a temporary directory that is removed on exit"),
        meaning: "Data directory for persistent state",
        variable: "MESITA_DATA_DIR",
        flag: Some("data-dir"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Hostname or address that the node advertises to other hosts.
    ADVERTISE = Key {
        name: "advertise",
        kind: Kind::Advertise,
        default: KeyDefault::Described("the listen address", "node1.example.com"),
        meaning: "Hostname or IP address that other hosts use to reach this one. Add a port if clients reach \
             the Mesos API through a proxy or port mapping",
        variable: "MESITA_ADVERTISE",
        flag: Some("advertise"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Additional hostnames that clients may use to reach the APIs.
    HOSTNAMES = Key {
        name: "hostnames",
        kind: Kind::Hosts,
        default: KeyDefault::Fixed(""),
        meaning: "Additional fully qualified hostnames that clients may use to reach the APIs, for example \
             behind a reverse proxy. IP addresses, `localhost`, names without a dot, the advertised name \
             and the host's own name are always allowed",
        variable: "MESITA_HOSTNAMES",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Whether the unencrypted APIs may be exposed to other hosts.
    INSECURE = Key {
        name: "insecure",
        kind: Kind::Switch,
        default: KeyDefault::Fixed("false"),
        meaning: "Allow the APIs to listen on addresses that other hosts can reach, even though requests and \
             tokens are sent unencrypted",
        variable: "MESITA_INSECURE",
        flag: Some("insecure"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Grace period for tasks to exit before they are killed.
    STOP_GRACE = Key {
        name: "stop_grace",
        kind: Kind::Time(Duration::ZERO, DAY),
        default: KeyDefault::Fixed("10s"),
        meaning: "Grace period for tasks to exit when mesita shuts down, after which they are killed. Tasks on \
             a `node` with a data directory keep running",
        variable: "MESITA_STOP_GRACE",
        flag: None,
        commands: Commands::Both,
    };
    /// mesita's own log level.
    LOG_LEVEL = Key {
        name: "log.level",
        kind: Kind::Text("error, warn, info, debug, trace, or a per-module filter such as \"info,mesita::master=debug\""),
        default: KeyDefault::Fixed("warn"),
        meaning: "Log level for mesita's own log on stderr: error, warn, info, debug, trace, or a per-module \
             filter",
        variable: "MESITA_LOG",
        flag: Some("log-level"),
        commands: Commands::All,
    };
    /// Format of mesita's own log.
    LOG_FORMAT = Key {
        name: "log.format",
        kind: Kind::Choice(&["text", "json"]),
        default: KeyDefault::Fixed("text"),
        meaning: "Format of mesita's own log",
        variable: "MESITA_LOG_FORMAT",
        flag: Some("log-format"),
        commands: Commands::All,
    };
    /// Peer address of a master in the cluster to join.
    JOIN_ADDR = Key {
        name: "join.addr",
        kind: Kind::Endpoint,
        default: KeyDefault::Described("none", "10.0.0.1:5052"),
        meaning: "Peer address of a master in the cluster to join. A node that has already joined uses it only \
             to discover the other masters",
        variable: "MESITA_JOIN_ADDR",
        flag: Some("join"),
        commands: Commands::Node,
    };
    /// File containing the join token.
    JOIN_TOKEN_FILE = Key {
        name: "join.token_file",
        kind: Kind::Path("a file"),
        default: KeyDefault::Described("none; alternatively, set MESITA_JOIN_TOKEN to the token", "/etc/mesita/join-token"),
        meaning: "File containing the join token from `mesita cluster join-token`",
        variable: "MESITA_JOIN_TOKEN_FILE",
        flag: Some("token-file"),
        commands: Commands::Node,
    };
    /// Listen address of the master API.
    MASTER_ADDR = Key {
        name: "master.addr",
        kind: Kind::Listen,
        default: KeyDefault::PerCommand("127.0.0.1:5050", "127.0.0.1:5050, or the next free port"),
        meaning: "Listen address of the Mesos master API; port 0 picks a free port",
        variable: "MESITA_MASTER_ADDR",
        flag: Some("master-addr"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Leader election timeout.
    MASTER_ELECTION_TIMEOUT = Key {
        name: "master.election_timeout",
        kind: Kind::Time(Duration::from_millis(100), MINUTE),
        default: KeyDefault::Fixed("1s"),
        meaning: "Raft election timeout: the minimum time without a message from the leader before the other \
             masters elect a new one. Use the same value on every node",
        variable: "MESITA_MASTER_ELECTION_TIMEOUT",
        flag: None,
        commands: Commands::Both,
    };
    /// Time without a message after which the master marks an agent as unreachable.
    MASTER_AGENT_UNREACHABLE_AFTER = Key {
        name: "master.agent_unreachable_after",
        kind: Kind::Time(SECOND, DAY),
        default: KeyDefault::Fixed("10s"),
        meaning: "Heartbeat timeout: the time without a message from an agent after which the master marks it \
             as unreachable (75s in Mesos)",
        variable: "MESITA_MASTER_AGENT_UNREACHABLE_AFTER",
        flag: None,
        commands: Commands::Both,
    };
    /// Time that agents have to re-register after a failover.
    MASTER_AGENT_REREGISTER_TIMEOUT = Key {
        name: "master.agent_reregister_timeout",
        kind: Kind::Time(SECOND, DAY),
        default: KeyDefault::Fixed("10m"),
        meaning: "How long to wait for agents to re-register after a master failover while most of them are \
             still missing, for example after a power outage",
        variable: "MESITA_MASTER_AGENT_REREGISTER_TIMEOUT",
        flag: None,
        commands: Commands::Both,
    };
    /// Listen address of the agent API.
    AGENT_ADDR = Key {
        name: "agent.addr",
        kind: Kind::Listen,
        default: KeyDefault::PerCommand("127.0.0.1:5051", "127.0.0.1:5051, or the next free port"),
        meaning: "Listen address of the agent API; port 0 picks a free port",
        variable: "MESITA_AGENT_ADDR",
        flag: Some("agent-addr"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Resources of each agent.
    AGENT_RESOURCES = Key {
        name: "agent.resources",
        kind: Kind::Resources,
        default: KeyDefault::Described("the host's resources", "cpus:4;mem:4096;disk:4096;ports:[31000-32000]"),
        meaning: "Resources that each agent offers, such as CPUs, memory, disk and ports. If you omit a \
             resource, such as `ports`, the agent has none of it",
        variable: "MESITA_AGENT_RESOURCES",
        flag: Some("agent-resources"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Attributes of each agent.
    AGENT_ATTRIBUTES = Key {
        name: "agent.attributes",
        kind: Kind::Attributes,
        default: KeyDefault::Described("none", "rack:r1;zone:a"),
        meaning: "Attributes of each agent, for placement constraints",
        variable: "MESITA_AGENT_ATTRIBUTES",
        flag: Some("agent-attributes"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Region and zone of the host.
    AGENT_FAULT_DOMAIN = Key {
        name: "agent.fault_domain",
        kind: Kind::Text("the region and zone, separated by a slash"),
        default: KeyDefault::Described("none", "eu-west/a"),
        meaning: "Region and availability zone of the host, for the @region and @zone placement constraints",
        variable: "MESITA_AGENT_FAULT_DOMAIN",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Retention period for the sandboxes of finished tasks.
    AGENT_GC_DELAY = Key {
        name: "agent.gc_delay",
        kind: Kind::Time(SECOND, YEAR),
        default: KeyDefault::Fixed("7d"),
        meaning: "How long to keep a finished task's sandbox before garbage collection. This is the retention \
             on an empty disk; it shrinks as the disk fills up",
        variable: "MESITA_AGENT_GC_DELAY",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Size at which a task's stdout and stderr are rotated.
    AGENT_LOG_FILE_MIB = Key {
        name: "agent.log_file_mib",
        kind: Kind::Count(1, 1_000_000),
        default: KeyDefault::Fixed("10"),
        meaning: "Log rotation size in MiB for a task's stdout and stderr. At this size, stdout is renamed to \
             stdout.1 and a new file is started",
        variable: "MESITA_AGENT_LOG_FILE_MIB",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Number of rotated log files to keep for a task's stdout and stderr.
    AGENT_OLDER_LOG_FILES = Key {
        name: "agent.older_log_files",
        kind: Kind::Count(0, 1_000),
        default: KeyDefault::Fixed("5"),
        meaning: "Number of rotated log files to keep for each task's stdout and for its stderr; 0 keeps none",
        variable: "MESITA_AGENT_OLDER_LOG_FILES",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Log forwarding destinations for task output.
    AGENT_FORWARD_LOGS = Key {
        name: "agent.forward_logs",
        kind: Kind::LogReceivers,
        default: KeyDefault::Fixed(""),
        meaning: "Log forwarding destinations for task output: `syslog://HOST:PORT` (RFC 5424 over UDP, with \
             each line's fields in the structured data element `mesita@32473`), `syslog+tcp://…`, \
             `syslog+tls://…`, `gelf://HOST:PORT` (UDP), `gelf+tcp://…`, `gelf+tls://…`, `journald`, or \
             `file:///PATH/{app}.log` (JSON lines, rotated like a task's stdout). To exclude an app, set \
             the label `mesita/forward-logs: \"false\"`. Forwarding never blocks tasks: if a destination is \
             slow or down, up to 8 MiB of output is buffered for it, and older lines are dropped and \
             counted in the `mesita_dropped_log_lines_total` metric. If the node crashes, the last few \
             seconds of output may be delivered twice, and buffered lines are lost",
        variable: "MESITA_AGENT_FORWARD_LOGS",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Listen address of the Marathon API.
    MARATHON_ADDR = Key {
        name: "marathon.addr",
        kind: Kind::Listen,
        default: KeyDefault::PerCommand("127.0.0.1:8080", "127.0.0.1:8080, or the next free port"),
        meaning: "Listen address of the Marathon API; port 0 picks a free port",
        variable: "MESITA_MARATHON_ADDR",
        flag: Some("marathon-addr"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Listen address of the DNS server.
    DNS_ADDR = Key {
        name: "dns.addr",
        kind: Kind::OptionalListen,
        default: KeyDefault::Described("127.0.0.1:53 if the node can bind it, otherwise off; for `dev`, 127.0.0.1:8053 or the next \
             free port", "127.0.0.1:8053"),
        meaning: "Listen address of the DNS server for service discovery, which resolves task names such as \
             hello.marathon.mesos; port 0 picks a free port. App containers also use this server unless it \
             is off",
        variable: "MESITA_DNS_ADDR",
        flag: Some("dns-addr"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// DNS domain for task names.
    DNS_DOMAIN = Key {
        name: "dns.domain",
        kind: Kind::Domain,
        default: KeyDefault::Fixed("mesos"),
        meaning: "DNS domain for task names",
        variable: "MESITA_DNS_DOMAIN",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Upstream DNS servers for all other names.
    DNS_FORWARD = Key {
        name: "dns.forward",
        kind: Kind::Addresses,
        default: KeyDefault::Described("the servers in /etc/resolv.conf", "10.0.0.53"),
        meaning: "Upstream DNS servers to which queries for all other names are forwarded. If the list is \
             empty, those queries are refused",
        variable: "MESITA_DNS_FORWARD",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// HTTP listen address of the ingress.
    INGRESS_HTTP_ADDR = Key {
        name: "ingress.http_addr",
        kind: Kind::OptionalListen,
        default: KeyDefault::Described("0.0.0.0:80; for `dev`, 127.0.0.1:80 or the first free port starting at 8880", "0.0.0.0:80"),
        meaning: "HTTP listen address of the ingress (reverse proxy). The node listens only while at least one \
             service has a route",
        variable: "MESITA_INGRESS_HTTP_ADDR",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// HTTPS listen address of the ingress.
    INGRESS_HTTPS_ADDR = Key {
        name: "ingress.https_addr",
        kind: Kind::OptionalListen,
        default: KeyDefault::Described("0.0.0.0:443; for `dev`, 127.0.0.1:443 or the first free port starting at 8443", "0.0.0.0:443"),
        meaning: "HTTPS listen address of the ingress (reverse proxy). The node listens only while at least one \
             route has a TLS certificate or is waiting for one",
        variable: "MESITA_INGRESS_HTTPS_ADDR",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Load balancers in front of the ingress.
    INGRESS_TRUSTED_PROXIES = Key {
        name: "ingress.trusted_proxies",
        kind: Kind::Networks,
        default: KeyDefault::Fixed(""),
        meaning: "Addresses of trusted proxies or load balancers in front of the ingress. The ingress preserves \
             their X-Forwarded-For, X-Forwarded-Proto and Forwarded headers, and overwrites these headers \
             for all other clients. Allow lists and rate limits use the address that they report",
        variable: "MESITA_INGRESS_TRUSTED_PROXIES",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// The access log of the ingress.
    INGRESS_ACCESS_LOG = Key {
        name: "ingress.access_log",
        kind: Kind::Path("a file"),
        default: KeyDefault::Described("none", "/var/log/mesita-access.log"),
        meaning: "Access log file, to which the ingress appends one JSON line per request",
        variable: "MESITA_INGRESS_ACCESS_LOG",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Timeout for an instance to start its response.
    INGRESS_RESPONSE_TIMEOUT = Key {
        name: "ingress.response_timeout",
        kind: Kind::Time(SECOND, DAY),
        default: KeyDefault::Fixed("1m"),
        meaning: "Upstream timeout: how long the ingress waits for an instance to start responding to a request",
        variable: "MESITA_INGRESS_RESPONSE_TIMEOUT",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Maximum request body size.
    INGRESS_MAX_BODY_MIB = Key {
        name: "ingress.max_body_mib",
        kind: Kind::Count(0, 1_048_576),
        default: KeyDefault::Fixed("0"),
        meaning: "Maximum request body size (upload limit) that the ingress accepts, in MiB; 0 means unlimited",
        variable: "MESITA_INGRESS_MAX_BODY_MIB",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Directory URL of the ACME server.
    INGRESS_ACME_DIRECTORY = Key {
        name: "ingress.acme_directory",
        kind: Kind::Text("a URL that starts with https://"),
        default: KeyDefault::Described("none, so the cluster does not request certificates", "https://acme.example.com/directory"),
        meaning: "Directory URL of the ACME server, such as Let's Encrypt, from which the cluster automatically \
             obtains TLS certificates for its routes. Set it on every master. By setting it, you agree to \
             that server's terms of service",
        variable: "MESITA_INGRESS_ACME_DIRECTORY",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Contact email address for the ACME account.
    INGRESS_ACME_EMAIL = Key {
        name: "ingress.acme_email",
        kind: Kind::Text("an email address"),
        default: KeyDefault::Described("none", "admin@example.com"),
        meaning: "Contact email address that the cluster sends to the ACME server when it creates its account",
        variable: "MESITA_INGRESS_ACME_EMAIL",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// CA certificate of a private ACME server.
    INGRESS_ACME_AUTHORITY = Key {
        name: "ingress.acme_authority",
        kind: Kind::Path("a PEM file"),
        default: KeyDefault::Described("the CAs that this host trusts", "/etc/mesita/acme-ca.pem"),
        meaning: "File containing the certificate of the CA that signed a private ACME server's certificate",
        variable: "MESITA_INGRESS_ACME_AUTHORITY",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Listen address for node-to-node traffic.
    PEER_ADDR = Key {
        name: "peer.addr",
        kind: Kind::Listen,
        default: KeyDefault::Fixed("127.0.0.1:5052"),
        meaning: "Listen address for node-to-node traffic, which always uses mutual TLS; port 0 picks a free \
             port. If this is not set, a restarted master listens on its previous address, and an \
             agent-only node listens on the address at which the masters reach it",
        variable: "MESITA_PEER_ADDR",
        flag: Some("peer-addr"),
        commands: Commands::Node,
    };
    /// Port on which the data plane accepts connections from other nodes.
    PEER_DATA_PORT = Key {
        name: "peer.data_port",
        kind: Kind::Count(0, 65_535),
        default: KeyDefault::Described("5049 if the port of peer.addr is 5052, otherwise any free port", "5049"),
        meaning: "TCP port on which other nodes reach this node's tasks over mutual TLS, even while the node is \
             restarting; 0 picks a free port. If a firewall blocks it, they fall back to peer.addr",
        variable: "MESITA_PEER_DATA_PORT",
        flag: None,
        commands: Commands::Node,
    };
    /// TLS listen address of the APIs.
    TLS_ADDR = Key {
        name: "tls.addr",
        kind: Kind::Listen,
        default: KeyDefault::Described("none", "0.0.0.0:5443"),
        meaning: "Listen address on which a master serves its APIs over TLS (HTTPS) for remote access; clients \
             must present an API token",
        variable: "MESITA_TLS_ADDR",
        flag: Some("tls-addr"),
        commands: Commands::Node,
    };
    /// Custom certificate for the TLS listener.
    TLS_CERTIFICATE = Key {
        name: "tls.certificate",
        kind: Kind::Path("a file"),
        default: KeyDefault::Described("the node's certificate", "/etc/mesita/api.pem"),
        meaning: "PEM file containing the certificate chain and private key for tls.addr",
        variable: "MESITA_TLS_CERTIFICATE",
        flag: None,
        commands: Commands::Node,
    };
    /// Interval between the snapshots that a master writes.
    SNAPSHOTS_EVERY = Key {
        name: "snapshots.every",
        kind: Kind::Time(SECOND, DAY),
        default: KeyDefault::Fixed("1h"),
        meaning: "How often a master writes a snapshot of the cluster state to its data directory. No snapshot \
             is written if the state has not changed",
        variable: "MESITA_SNAPSHOTS_EVERY",
        flag: None,
        commands: Commands::Node,
    };
    /// Number of snapshots that a master keeps.
    SNAPSHOTS_KEEP = Key {
        name: "snapshots.keep",
        kind: Kind::Count(0, 10_000),
        default: KeyDefault::Fixed("48"),
        meaning: "Snapshot retention: the number of scheduled snapshots that a master keeps; 0 disables them",
        variable: "MESITA_SNAPSHOTS_KEEP",
        flag: None,
        commands: Commands::Node,
    };
    /// Host directories that containers may bind-mount.
    DOCKER_HOST_PATHS = Key {
        name: "docker.host_paths",
        kind: Kind::Paths,
        default: KeyDefault::PerCommand("", "the current directory and the directories containing the app files"),
        meaning: "Host directories that Docker tasks may bind-mount, including everything under them. Symbolic \
             links are resolved before a path is checked. The Docker socket must be listed explicitly",
        variable: "MESITA_DOCKER_HOST_PATHS",
        flag: Some("docker-host-paths"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Capabilities that containers may have.
    DOCKER_CAPABILITIES = Key {
        name: "docker.capabilities",
        kind: Kind::AnyOf(CAPABILITIES),
        default: KeyDefault::Fixed(""),
        meaning: "Linux capabilities that Docker tasks may add to Docker's defaults (cap_add), such as \
             NET_ADMIN for a VPN. Some capabilities give control over the host",
        variable: "MESITA_DOCKER_CAPABILITIES",
        flag: Some("docker-capabilities"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Whether privileged containers are allowed.
    DOCKER_PRIVILEGED = Key {
        name: "docker.privileged",
        kind: Kind::Switch,
        default: KeyDefault::Fixed("false"),
        meaning: "Allow privileged containers, which have root access to the host, and Docker parameters that \
             grant equivalent access",
        variable: "MESITA_DOCKER_PRIVILEGED",
        flag: Some("docker-privileged"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Number of masters that `dev` runs.
    DEV_MASTERS = Key {
        name: "dev.masters",
        kind: Kind::Count(1, 7),
        default: KeyDefault::Fixed("1"),
        meaning: "Number of masters; with more than one, another master takes over if the leader fails",
        variable: "MESITA_DEV_MASTERS",
        flag: Some("masters"),
        commands: Commands::Dev,
    };
    /// Number of agents that `dev` runs.
    DEV_AGENTS = Key {
        name: "dev.agents",
        kind: Kind::Count(1, 32),
        default: KeyDefault::Fixed("1"),
        meaning: "Number of agents",
        variable: "MESITA_DEV_AGENTS",
        flag: Some("agents"),
        commands: Commands::Dev,
    };
}
