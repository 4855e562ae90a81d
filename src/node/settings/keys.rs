//! The table of all configuration keys: their names, values and meanings, and the flag and variable that set each
//! one.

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

/// The key that the user probably meant: the same name in another table, else the most similar name.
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

        /// Every key, in the order of the sample file: keys without a table come first.
        pub static KEYS: &[&Key] = &[$(&$name),+];
    };
}

keys! {
    /// Address of the cluster that commands talk to.
    ADDR = Key {
        name: "addr",
        kind: Kind::Target,
        default: KeyDefault::Described("the project's, else a local one or 127.0.0.1:5050", "127.0.0.1:5050"),
        meaning: "Address of the cluster: the Mesos or Marathon API of any master",
        variable: "MESITA_ADDR",
        flag: Some("addr"),
        commands: Commands::All,
    };
    /// File with the API token that commands send.
    TOKEN_FILE = Key {
        name: "token_file",
        kind: Kind::Path("a file"),
        default: KeyDefault::Described("the admin token of the contacted node, if that node runs on this machine", "/etc/mesita/token"),
        meaning: "File with the API token that commands send (`mesita cluster token create` makes one); the variable MESITA_TOKEN can hold the token itself",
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
    /// When commands print colours.
    COLOR = Key {
        name: "color",
        kind: Kind::Choice(&["auto", "always", "never"]),
        default: KeyDefault::Fixed("auto"),
        meaning: "When to print colours; `auto` means on a terminal, unless NO_COLOR is set",
        variable: "MESITA_COLOR",
        flag: Some("color"),
        commands: Commands::All,
    };
    /// Name of the node.
    NAME = Key {
        name: "name",
        kind: Kind::Text("a host name"),
        default: KeyDefault::Described("the host name", "db-1"),
        meaning: "Name of the node in commands, events and the placement constraint node.hostname",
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
    /// Directory for the state of a node.
    DATA_DIR = Key {
        name: "data_dir",
        kind: Kind::Path("a directory, made if absent"),
        default: KeyDefault::PerCommand("/var/lib/mesita", "a temporary directory, removed at the end"),
        meaning: "Directory for persistent state",
        variable: "MESITA_DATA_DIR",
        flag: Some("data-dir"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Host name or address that a node gives to other machines.
    ADVERTISE = Key {
        name: "advertise",
        kind: Kind::Advertise,
        default: KeyDefault::Described("the listen address", "node1.example.com"),
        meaning: "Host name or address that other machines use for this host; with a port, the address at which clients reach its Mesos API through a proxy or a port mapping",
        variable: "MESITA_ADVERTISE",
        flag: Some("advertise"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Additional host names that clients may use for the APIs.
    HOSTNAMES = Key {
        name: "hostnames",
        kind: Kind::Hosts,
        default: KeyDefault::Fixed(""),
        meaning: "Additional full host names that clients may use for the APIs, for example behind a proxy; IP addresses, `localhost`, names without a dot, and the advertised and own name of the host are always allowed",
        variable: "MESITA_HOSTNAMES",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Whether other machines may reach the APIs.
    INSECURE = Key {
        name: "insecure",
        kind: Kind::Switch,
        default: KeyDefault::Fixed("false"),
        meaning: "Allow the APIs to listen on addresses that other machines can reach, although requests and tokens travel unencrypted",
        variable: "MESITA_INSECURE",
        flag: Some("insecure"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Time that tasks get to end before they are killed.
    STOP_GRACE = Key {
        name: "stop_grace",
        kind: Kind::Time(Duration::ZERO, DAY),
        default: KeyDefault::Fixed("10s"),
        meaning: "Time that tasks get to end by themselves when mesita stops, before they are killed; tasks of a `node` with a data directory keep running",
        variable: "MESITA_STOP_GRACE",
        flag: None,
        commands: Commands::Both,
    };
    /// Level of mesita's own log.
    LOG_LEVEL = Key {
        name: "log.level",
        kind: Kind::Text("error, warn, info, debug, trace, or a filter per module such as \"info,mesita::master=debug\""),
        default: KeyDefault::Fixed("warn"),
        meaning: "Level of mesita's own log on stderr: error, warn, info, debug, trace, or a filter per module",
        variable: "MESITA_LOG",
        flag: Some("log-level"),
        commands: Commands::All,
    };
    /// Format of mesita's own log.
    LOG_FORMAT = Key {
        name: "log.format",
        kind: Kind::Choice(&["text", "json"]),
        default: KeyDefault::Fixed("text"),
        meaning: "Format of mesita's own log: plain text, or one JSON object per line",
        variable: "MESITA_LOG_FORMAT",
        flag: Some("log-format"),
        commands: Commands::All,
    };
    /// Peer address of a master whose cluster the node joins.
    JOIN_ADDR = Key {
        name: "join.addr",
        kind: Kind::Endpoint,
        default: KeyDefault::Described("none", "10.0.0.1:5052"),
        meaning: "Peer address of a master whose cluster this node joins. A node that has already joined only asks that master for the addresses of the others",
        variable: "MESITA_JOIN_ADDR",
        flag: Some("join"),
        commands: Commands::Node,
    };
    /// File with the join token.
    JOIN_TOKEN_FILE = Key {
        name: "join.token_file",
        kind: Kind::Path("a file"),
        default: KeyDefault::Described("none; the variable MESITA_JOIN_TOKEN can hold the token", "/etc/mesita/join-token"),
        meaning: "File with the join token that `mesita cluster join-token` printed",
        variable: "MESITA_JOIN_TOKEN_FILE",
        flag: Some("token-file"),
        commands: Commands::Node,
    };
    /// Listen address of the master API.
    MASTER_ADDR = Key {
        name: "master.addr",
        kind: Kind::Listen,
        default: KeyDefault::PerCommand("127.0.0.1:5050", "127.0.0.1:5050, or the next free port"),
        meaning: "Listen address of the Mesos master API; port 0 takes any free port",
        variable: "MESITA_MASTER_ADDR",
        flag: Some("master-addr"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Minimum silence of the leader before the other masters elect a new one.
    MASTER_ELECTION_TIMEOUT = Key {
        name: "master.election_timeout",
        kind: Kind::Time(Duration::from_millis(100), MINUTE),
        default: KeyDefault::Fixed("1s"),
        meaning: "Minimum time without a message from the leader before the other masters elect a new one; use the same value on every node",
        variable: "MESITA_MASTER_ELECTION_TIMEOUT",
        flag: None,
        commands: Commands::Both,
    };
    /// Silence after which the master marks an agent as unreachable.
    MASTER_AGENT_UNREACHABLE_AFTER = Key {
        name: "master.agent_unreachable_after",
        kind: Kind::Time(SECOND, DAY),
        default: KeyDefault::Fixed("10s"),
        meaning: "Time without a message after which the master marks an agent as unreachable (75s in Mesos)",
        variable: "MESITA_MASTER_AGENT_UNREACHABLE_AFTER",
        flag: None,
        commands: Commands::Both,
    };
    /// Time that agents get to come back after a fail-over.
    MASTER_AGENT_REREGISTER_TIMEOUT = Key {
        name: "master.agent_reregister_timeout",
        kind: Kind::Time(SECOND, DAY),
        default: KeyDefault::Fixed("10m"),
        meaning: "Time that agents get to come back after a fail-over of the master while most of them are absent, for example after a power failure",
        variable: "MESITA_MASTER_AGENT_REREGISTER_TIMEOUT",
        flag: None,
        commands: Commands::Both,
    };
    /// Listen address of the agent API.
    AGENT_ADDR = Key {
        name: "agent.addr",
        kind: Kind::Listen,
        default: KeyDefault::PerCommand("127.0.0.1:5051", "127.0.0.1:5051, or the next free port"),
        meaning: "Listen address of the agent API; port 0 takes any free port",
        variable: "MESITA_AGENT_ADDR",
        flag: Some("agent-addr"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Resources of each agent.
    AGENT_RESOURCES = Key {
        name: "agent.resources",
        kind: Kind::Resources,
        default: KeyDefault::Described("the resources of the host", "cpus:4;mem:4096;disk:4096;ports:[31000-32000]"),
        meaning: "Resources of each agent. It has none of those that you leave out, such as `ports`",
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
    /// Region and zone of the machine.
    AGENT_FAULT_DOMAIN = Key {
        name: "agent.fault_domain",
        kind: Kind::Text("the region and the zone with a slash between them"),
        default: KeyDefault::Described("none", "eu-west/a"),
        meaning: "Region and zone of the machine, for the placement constraints @region and @zone",
        variable: "MESITA_AGENT_FAULT_DOMAIN",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Time for which sandboxes of ended tasks are kept.
    AGENT_GC_DELAY = Key {
        name: "agent.gc_delay",
        kind: Kind::Time(SECOND, YEAR),
        default: KeyDefault::Fixed("7d"),
        meaning: "Time for which the sandbox of an ended task is kept on an empty disk; the fuller the disk, the shorter the time",
        variable: "MESITA_AGENT_GC_DELAY",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Size at which a task's stdout and stderr are rotated.
    AGENT_LOG_FILE_MIB = Key {
        name: "agent.log_file_mib",
        kind: Kind::Count(1, 1_000_000),
        default: KeyDefault::Fixed("10"),
        meaning: "Size in MiB at which the stdout or stderr of a task is rotated: the file becomes stdout.1, and a new one begins",
        variable: "MESITA_AGENT_LOG_FILE_MIB",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Number of rotated files that are kept of a task's stdout and stderr.
    AGENT_OLDER_LOG_FILES = Key {
        name: "agent.older_log_files",
        kind: Kind::Count(0, 1_000),
        default: KeyDefault::Fixed("5"),
        meaning: "Number of rotated files that are kept for each stdout and stderr; 0 keeps none",
        variable: "MESITA_AGENT_OLDER_LOG_FILES",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Receivers for the output of tasks.
    AGENT_FORWARD_LOGS = Key {
        name: "agent.forward_logs",
        kind: Kind::LogReceivers,
        default: KeyDefault::Fixed(""),
        meaning: "Where agents send the output of tasks: `syslog://HOST:PORT` (RFC 5424 over UDP, with the fields of a line as structured data `mesita@32473`), `syslog+tcp://…`, `syslog+tls://…`, `gelf://HOST:PORT` (UDP), `gelf+tcp://…`, `gelf+tls://…`, `journald`, or JSON lines in `file:///PATH/{app}.log`, which are rotated like the stdout of a task. The label `mesita/forward-logs: \"false\"` excludes an app. Tasks never wait for a receiver: if it is slow or gone, at most 8 MiB of output wait for it, and older lines are dropped. The metric `mesita_dropped_log_lines_total` counts them. After a crash of the node, the output of the last seconds can arrive twice, and lines that waited are lost",
        variable: "MESITA_AGENT_FORWARD_LOGS",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Listen address of the Marathon API.
    MARATHON_ADDR = Key {
        name: "marathon.addr",
        kind: Kind::Listen,
        default: KeyDefault::PerCommand("127.0.0.1:8080", "127.0.0.1:8080, or the next free port"),
        meaning: "Listen address of the Marathon API; port 0 takes any free port",
        variable: "MESITA_MARATHON_ADDR",
        flag: Some("marathon-addr"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Listen address of the DNS server.
    DNS_ADDR = Key {
        name: "dns.addr",
        kind: Kind::OptionalListen,
        default: KeyDefault::Described("127.0.0.1:53 if the node may use it, else off; for `dev` 127.0.0.1:8053, or the next free port", "127.0.0.1:8053"),
        meaning: "Listen address of the DNS server, which knows the names of tasks, such as hello.marathon.mesos; port 0 takes any free port. Unless it is off, the containers of apps ask this server, too",
        variable: "MESITA_DNS_ADDR",
        flag: Some("dns-addr"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Domain of the names of tasks.
    DNS_DOMAIN = Key {
        name: "dns.domain",
        kind: Kind::Domain,
        default: KeyDefault::Fixed("mesos"),
        meaning: "Domain of the names of tasks",
        variable: "MESITA_DNS_DOMAIN",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// DNS servers for all other names.
    DNS_FORWARD = Key {
        name: "dns.forward",
        kind: Kind::Addresses,
        default: KeyDefault::Described("the servers in /etc/resolv.conf", "10.0.0.53"),
        meaning: "DNS servers that answer questions about all other names; with an empty list, the DNS server refuses these questions",
        variable: "MESITA_DNS_FORWARD",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Listen address of the ingress for HTTP.
    INGRESS_HTTP_ADDR = Key {
        name: "ingress.http_addr",
        kind: Kind::OptionalListen,
        default: KeyDefault::Described("0.0.0.0:80; for `dev` 127.0.0.1:80, or the first free port from 8880", "0.0.0.0:80"),
        meaning: "Listen address of the ingress for HTTP. The node listens there only while some service has a route",
        variable: "MESITA_INGRESS_HTTP_ADDR",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Listen address of the ingress for HTTPS.
    INGRESS_HTTPS_ADDR = Key {
        name: "ingress.https_addr",
        kind: Kind::OptionalListen,
        default: KeyDefault::Described("0.0.0.0:443; for `dev` 127.0.0.1:443, or the first free port from 8443", "0.0.0.0:443"),
        meaning: "Listen address of the ingress for HTTPS. The node listens there only while some route has a certificate, or waits for one",
        variable: "MESITA_INGRESS_HTTPS_ADDR",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Load balancers in front of the ingress.
    INGRESS_TRUSTED_PROXIES = Key {
        name: "ingress.trusted_proxies",
        kind: Kind::Networks,
        default: KeyDefault::Fixed(""),
        meaning: "Addresses of load balancers in front of the ingress. It keeps their X-Forwarded-For, X-Forwarded-Proto and Forwarded headers, and replaces those of all other clients",
        variable: "MESITA_INGRESS_TRUSTED_PROXIES",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// The access log of the ingress.
    INGRESS_ACCESS_LOG = Key {
        name: "ingress.access_log",
        kind: Kind::Path("a file"),
        default: KeyDefault::Described("none", "/var/log/mesita-access.log"),
        meaning: "File to which the ingress appends a line of JSON for each request",
        variable: "MESITA_INGRESS_ACCESS_LOG",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Time that an instance has for its response.
    INGRESS_RESPONSE_TIMEOUT = Key {
        name: "ingress.response_timeout",
        kind: Kind::Time(SECOND, DAY),
        default: KeyDefault::Fixed("1m"),
        meaning: "Time that an instance has to begin its response to a request of the ingress",
        variable: "MESITA_INGRESS_RESPONSE_TIMEOUT",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Maximum size of the body of a request.
    INGRESS_MAX_BODY_MIB = Key {
        name: "ingress.max_body_mib",
        kind: Kind::Count(0, 1_048_576),
        default: KeyDefault::Fixed("0"),
        meaning: "Maximum size of the body of a request to the ingress, in MiB; 0 sets no limit",
        variable: "MESITA_INGRESS_MAX_BODY_MIB",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// The ACME server.
    INGRESS_ACME_DIRECTORY = Key {
        name: "ingress.acme_directory",
        kind: Kind::Text("a URL that begins with https://"),
        default: KeyDefault::Described("none, so the cluster orders no certificates", "https://acme.example.com/directory"),
        meaning: "Directory of the ACME server at which the cluster orders certificates for its routes. Set it on every master; with it, you agree to the terms of that server",
        variable: "MESITA_INGRESS_ACME_DIRECTORY",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// The contact of the ACME account.
    INGRESS_ACME_EMAIL = Key {
        name: "ingress.acme_email",
        kind: Kind::Text("an email address"),
        default: KeyDefault::Described("none", "admin@example.com"),
        meaning: "Email address that the cluster gives to the ACME server when it creates its account",
        variable: "MESITA_INGRESS_ACME_EMAIL",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// The authority of a private ACME server.
    INGRESS_ACME_AUTHORITY = Key {
        name: "ingress.acme_authority",
        kind: Kind::Path("a PEM file"),
        default: KeyDefault::Described("the authorities that this machine trusts", "/etc/mesita/acme-ca.pem"),
        meaning: "File with the authority that has signed the certificate of a private ACME server",
        variable: "MESITA_INGRESS_ACME_AUTHORITY",
        flag: None,
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Listen address for other nodes.
    PEER_ADDR = Key {
        name: "peer.addr",
        kind: Kind::Listen,
        default: KeyDefault::Fixed("127.0.0.1:5052"),
        meaning: "Listen address for other nodes, which always use mutual TLS; port 0 takes any free port. If nothing sets it, a restarted master listens on its previous address, and a node without masters at the address at which the masters reach it",
        variable: "MESITA_PEER_ADDR",
        flag: Some("peer-addr"),
        commands: Commands::Node,
    };
    /// Port at which the data plane accepts other nodes.
    PEER_DATA_PORT = Key {
        name: "peer.data_port",
        kind: Kind::Count(0, 65_535),
        default: KeyDefault::Described("5049 if the port of peer.addr is 5052, otherwise any free port", "5049"),
        meaning: "TCP port at which other nodes reach the tasks of this one over mutual TLS, also while the node restarts; 0 takes any free port. If a firewall closes it, they use peer.addr",
        variable: "MESITA_PEER_DATA_PORT",
        flag: None,
        commands: Commands::Node,
    };
    /// Listen address of the APIs with TLS.
    TLS_ADDR = Key {
        name: "tls.addr",
        kind: Kind::Listen,
        default: KeyDefault::Described("none", "0.0.0.0:5443"),
        meaning: "Address at which a master serves its APIs with TLS, to callers with a token",
        variable: "MESITA_TLS_ADDR",
        flag: Some("tls-addr"),
        commands: Commands::Node,
    };
    /// The operator's certificate for that address.
    TLS_CERTIFICATE = Key {
        name: "tls.certificate",
        kind: Kind::Path("a file"),
        default: KeyDefault::Described("the certificate of the node", "/etc/mesita/api.pem"),
        meaning: "File with the chain of certificates and the private key for tls.addr, in PEM",
        variable: "MESITA_TLS_CERTIFICATE",
        flag: None,
        commands: Commands::Node,
    };
    /// Interval between the snapshots that a master writes.
    SNAPSHOTS_EVERY = Key {
        name: "snapshots.every",
        kind: Kind::Time(SECOND, DAY),
        default: KeyDefault::Fixed("1h"),
        meaning: "Interval at which a master writes a snapshot of the registry to its data directory, if the registry has changed",
        variable: "MESITA_SNAPSHOTS_EVERY",
        flag: None,
        commands: Commands::Node,
    };
    /// Number of snapshots that a master keeps.
    SNAPSHOTS_KEEP = Key {
        name: "snapshots.keep",
        kind: Kind::Count(0, 10_000),
        default: KeyDefault::Fixed("48"),
        meaning: "Number of these snapshots that a master keeps; with 0, it writes none",
        variable: "MESITA_SNAPSHOTS_KEEP",
        flag: None,
        commands: Commands::Node,
    };
    /// Host directories that containers may mount.
    DOCKER_HOST_PATHS = Key {
        name: "docker.host_paths",
        kind: Kind::Paths,
        default: KeyDefault::PerCommand("", "the current directory and the directories of the app files"),
        meaning: "Directories of the host that docker tasks may mount, with everything below them; mesita resolves symbolic links before it checks a path. The socket of the Docker engine must be named itself",
        variable: "MESITA_DOCKER_HOST_PATHS",
        flag: Some("docker-host-paths"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Capabilities that containers may have.
    DOCKER_CAPABILITIES = Key {
        name: "docker.capabilities",
        kind: Kind::AnyOf(CAPABILITIES),
        default: KeyDefault::Fixed(""),
        meaning: "Capabilities that docker tasks may add to Docker's defaults, such as NET_ADMIN for a VPN; some of them give power over the host",
        variable: "MESITA_DOCKER_CAPABILITIES",
        flag: Some("docker-capabilities"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Whether privileged containers are allowed.
    DOCKER_PRIVILEGED = Key {
        name: "docker.privileged",
        kind: Kind::Switch,
        default: KeyDefault::Fixed("false"),
        meaning: "Allow privileged containers, which are root on the host, and parameters that give as much power",
        variable: "MESITA_DOCKER_PRIVILEGED",
        flag: Some("docker-privileged"),
        commands: Commands::BothDevIgnoresSystem,
    };
    /// Number of masters that `dev` runs.
    DEV_MASTERS = Key {
        name: "dev.masters",
        kind: Kind::Count(1, 7),
        default: KeyDefault::Fixed("1"),
        meaning: "Number of masters; with several, another one takes over when the leader fails",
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
