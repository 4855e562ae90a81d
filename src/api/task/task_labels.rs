//! Labels of a task that tell its agent what Mesos has no field for. Their names begin with `mesita/`.
//!
//! The service framework copies the labels of an app to its tasks, and those of a port mapping to the port in the
//! task's discovery information. Other frameworks can set the same labels.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::copies::{VOLUME_CLAIMS, VolumeClaim};
use crate::deploy_policy::{DEPLOY_POLICY, DeployPolicy};
use crate::discovery::{NETWORK_SCOPE, ProjectService};
use crate::docker::{is_name, is_own_label};
use crate::kept_container::{
    CONTAINER_COUNT, CONTAINER_NUMBER, EngineHealthCheck, HOOKS, Hooks, KEPT_CONTAINER, KeptContainer,
};
use crate::v1;

/// Label of a task: settings of its health check, as JSON ([`HealthSettings`]).
pub const HEALTH: &str = "mesita/health";
/// Label of a task: the networks that its agent creates, as a JSON object from names to [`NetworkSettings`].
pub const NETWORKS: &str = "mesita/networks";
/// Label of a port: the address of the host to which the port is bound.
pub const HOST_IP: &str = "mesita/host-ip";
/// The label of a port that only the instance on the same machine answers, as with `mode: host` in Docker Swarm.
pub const LOCAL_PORT: &str = "mesita/local-port";
/// Label of an app and of volumes: the compose project that they belong to.
pub const PROJECT: &str = "mesita/project";
/// Label of an app and of volumes: the service in that project.
pub const SERVICE: &str = "mesita/service";
/// Label of an app: whether the service framework starts an ended task again, such as `on-failure:3`.
pub const RESTART: &str = "mesita/restart";
/// Label of an app: the apps that it waits for before its first start, such as `db=healthy,vpn=started:restart`.
pub const DEPENDS_ON: &str = "mesita/depends-on";
/// End of an entry of [`DEPENDS_ON`]: a deployment that replaces the instances of the other app also replaces those of
/// this one.
pub const WITH_RESTART: &str = ":restart";
/// Label of an app: `true` for a single task of a service (`mesita run SERVICE`). It is no instance of that service.
pub const ONE_OFF: &str = "mesita/one-off";
/// Label of an app: the `container_name` of its service. Its agent keeps Docker Compose from using that name.
pub const CONTAINER_NAME: &str = "mesita/container-name";
/// Label of an app: the mounts whose files the engine labels for SELinux, as JSON ([`SelinuxLabels`]).
pub const SELINUX_LABELS: &str = "mesita/selinux-labels";
/// Label of an app: the other projects that may write to its host folders, separated by commas.
pub const FOLDERS_SHARED_WITH: &str = "mesita/folders-shared-with";
/// The container paths of host folders without whose data the app may start on another node, as a JSON list.
pub const DISPOSABLE_FOLDERS: &str = "mesita/disposable-folders";
/// On a volume that is bound to a host folder: the agent creates that folder if it is missing, as for a bind mount.
pub const CREATES_FOLDER: &str = "mesita/creates-folder";
/// On a volume in an order: the options that bind it to a host folder, as a JSON object. The engine never gets this label.
pub const BIND_OPTIONS: &str = "mesita/bind-options";
/// Label of an app or task: whether agents send its output to their log receivers, `true` or `false`.
pub const FORWARD_LOGS: &str = "mesita/forward-logs";

/// Label of a task: the names under which it finds the other services of its project, as JSON ([`ServiceNames`]). The
/// service framework sets it at each launch, so that an app does not change with the others.
pub const SERVICE_NAMES: &str = "mesita/service-names";

/// Services by their names in each network of a task.
pub type ServiceNames = BTreeMap<String, BTreeMap<String, String>>;

/// How the engine labels the files of mounts, by their paths in the container.
pub type SelinuxLabels = BTreeMap<String, SelinuxLabel>;

/// How the engine labels the files of a mount for SELinux.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SelinuxLabel {
    /// All containers can use them.
    #[serde(rename = "z")]
    Shared,
    /// Only this container can use them.
    #[serde(rename = "Z")]
    Private,
}

impl SelinuxLabel {
    /// The option of a mount.
    #[must_use]
    pub fn flag(self) -> &'static str {
        match self {
            Self::Shared => "z",
            Self::Private => "Z",
        }
    }
}

/// The service of a compose project that a task belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskService {
    /// The service.
    pub own: ProjectService,
    /// The names of the others.
    pub names: ServiceNames,
    /// Whether the task is no instance of the service, but only runs with its definition ([`ONE_OFF`]).
    pub is_one_off: bool,
    /// The name that Docker Compose would give to its container, if the file names one.
    pub container_name: Option<String>,
    /// The mounts whose files the engine labels.
    pub selinux_labels: SelinuxLabels,
    /// Set if its container outlives the task.
    pub kept: Option<Box<KeptContainer>>,
    /// The number of such a container.
    pub number: u32,
    /// How many such containers the service has.
    pub count: Option<u32>,
    /// Its health check, if that runs a command.
    pub health_check: Option<EngineHealthCheck>,
    /// Time between the stop signal and SIGKILL, in whole seconds, if the task has a kill policy.
    pub grace_seconds: Option<i64>,
    /// What runs around its program.
    pub hooks: Hooks,
    /// Whether the service starts again after each end.
    pub endless_restart: Option<EndlessRestart>,
}

/// A restart policy without a limit and without a delay of its own, which an engine can also follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndlessRestart {
    /// `always`.
    Always,
    /// `unless-stopped`.
    UnlessStopped,
}

impl EndlessRestart {
    /// Reads the values of [`RESTART`] and [`DEPLOY_POLICY`]. The service framework has checked them.
    fn of(restart: Option<&str>, deploy: Option<&str>) -> Option<Self> {
        let deploy: DeployPolicy = serde_json::from_str(deploy.unwrap_or("{}")).ok()?;
        match restart.filter(|_| deploy.max_restarts.is_none() && deploy.restart_delay_ms.is_none())? {
            "always" => Some(Self::Always),
            "unless-stopped" => Some(Self::UnlessStopped),
            _ => None,
        }
    }
}

impl TaskService {
    /// Another service of the same project.
    #[must_use]
    pub fn sibling(&self, service: &str) -> ProjectService {
        ProjectService { project: self.own.project.clone(), service: service.to_owned() }
    }

    /// Whether the task is an instance of a service.
    #[must_use]
    pub fn is_instance_of(&self, service: &ProjectService) -> bool {
        self.own == *service && !self.is_one_off
    }
}

/// What the labels of a task ask for.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TaskLabels {
    /// Settings of the task's health check.
    pub health: Option<HealthSettings>,
    /// The networks that the agent creates if the task needs them and they are missing.
    pub networks: BTreeMap<String, NetworkSettings>,
    /// Addresses to which host ports are bound. The agent binds all others to its own address.
    pub host_addresses: BTreeMap<u32, IpAddr>,
    /// The ports of the host that lead to the task, also those that are not among its resources. Those with
    /// [`LOCAL_PORT`] are left out, because only the engine binds them.
    pub host_ports: BTreeSet<u16>,
    /// The service of a compose project that the task belongs to.
    pub service: Option<TaskService>,
    /// The output of the task stays on its machine.
    pub keeps_logs: bool,
    /// The copies of its volumes on which it may start.
    pub volume_claims: Vec<VolumeClaim>,
}

/// Settings of a health check. A task with this label is not killed for failed checks, unless its health check asks
/// for that with `consecutive_failures` above 0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct HealthSettings {
    /// The command of a COMMAND check, which runs without a shell. Empty: the check's own command.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub argv: Vec<String>,
    /// Number of consecutive failures after which the task is unhealthy; 1 if it is missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
    /// Seconds between two checks until the first success. Missing: the interval of the check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_interval: Option<f64>,
    /// Whether the check gives way to other work: the agent pauses longer after a slow check, and the engine does not run it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub adaptive: bool,
}

/// A network that an agent creates. Its JSON leaves default values out, so that new fields do not change it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct NetworkSettings {
    /// Its driver; `bridge` if it is missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub driver: Option<String>,
    /// Whether its containers cannot reach other networks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub internal: bool,
    /// Options for the driver.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
    /// Labels of the network in the engine.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Its address range, such as `172.28.0.0/16`. Missing: the engine chooses one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subnet: Option<String>,
    /// The address of the gateway in this range.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// The part of the range from which containers get their addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip_range: Option<String>,
    /// Addresses in the range that other hosts have, by their names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub aux_addresses: BTreeMap<String, String>,
    /// Another range, with addresses of the other kind (IPv4 or IPv6).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub second_range: Option<AddressRange>,
    /// Whether containers also get IPv6 addresses.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub enable_ipv6: bool,
    /// Whether containers get no IPv4 addresses (Docker 28 and newer).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disable_ipv4: bool,
    /// The driver that assigns the addresses, if not that of the engine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipam_driver: Option<String>,
    /// Options for that driver.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ipam_options: BTreeMap<String, String>,
}

impl NetworkSettings {
    /// Whether this is a bridge whose only addresses are those of IPv4 that the engine chooses.
    #[must_use]
    pub fn is_plain_bridge(&self) -> bool {
        let is_bridge = self.driver.as_deref().is_none_or(|driver| driver == "bridge");
        is_bridge && self.subnet.is_none() && !self.enable_ipv6 && !self.has_own_ipam()
    }

    /// Whether the engine does not assign IPv4 addresses in its usual way.
    #[must_use]
    pub fn has_own_ipam(&self) -> bool {
        self.disable_ipv4 || self.ipam_driver.is_some() || !self.ipam_options.is_empty()
    }

    /// Whether the settings name the IPv4 addresses of the network.
    #[must_use]
    pub fn has_ipv4_subnet(&self) -> bool {
        let mut subnets = self.subnet.iter().chain(self.second_range.iter().map(|range| &range.subnet));
        subnets.any(|subnet| subnet.parse::<ipnet::Ipv4Net>().is_ok())
    }
}

/// A range of addresses for the containers of a network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct AddressRange {
    /// The range, such as `172.28.0.0/16`.
    pub subnet: String,
    /// The address of the gateway in this range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// The part of the range from which containers get their addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip_range: Option<String>,
    /// Addresses in the range that other hosts have, by their names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub aux_addresses: BTreeMap<String, String>,
}

/// Time between the stop signal and SIGKILL, in whole seconds, if the task has a kill policy.
#[must_use]
pub fn grace_seconds(task: &v1::TaskInfo) -> Option<i64> {
    Some(task.kill_policy?.grace_period?.nanoseconds.saturating_add(999_999_999) / 1_000_000_000)
}

impl TaskLabels {
    /// Reads the labels of a task.
    ///
    /// # Errors
    /// The value of a label is malformed. The text names the label.
    pub fn of(task: &v1::TaskInfo) -> Result<Self, String> {
        let find = |name: &str| task.labels.iter().find_map(|labels| value(labels, name));
        let ports = task.discovery.iter().filter_map(|discovery| discovery.ports.as_ref());
        let (mut host_addresses, mut host_ports) = (BTreeMap::new(), BTreeSet::new());
        for port in ports.flat_map(|ports| &ports.ports) {
            if let Some(text) = port.labels.as_ref().and_then(|labels| value(labels, HOST_IP)) {
                host_addresses.insert(port.number, host_address(text)?);
            }
            let scope = port.labels.as_ref().and_then(|labels| value(labels, NETWORK_SCOPE));
            let is_local = port.labels.as_ref().and_then(|labels| value(labels, LOCAL_PORT)).is_some();
            if scope.is_none_or(|scope| scope == "host") && !is_local {
                host_ports.extend(u16::try_from(port.number).ok().filter(|port| *port > 0));
            }
        }
        let text = |name: &str| find(name).map(str::to_owned);
        let own = text(PROJECT).zip(text(SERVICE));
        let names = find(SERVICE_NAMES).map(|names| json(SERVICE_NAMES, names)).transpose()?;
        let selinux_labels = find(SELINUX_LABELS).map(selinux_labels).transpose()?.unwrap_or_default();
        let kept = find(KEPT_CONTAINER).map(|text| json(KEPT_CONTAINER, text)).transpose()?;
        let number = find(CONTAINER_NUMBER).map(|text| json(CONTAINER_NUMBER, text)).transpose()?;
        let hooks = find(HOOKS).map(|text| json(HOOKS, text)).transpose()?.unwrap_or_default();
        let count = find(CONTAINER_COUNT).map(|text| json(CONTAINER_COUNT, text)).transpose()?;
        let health = find(HEALTH).map(health).transpose()?;
        let health_check = task.health_check.as_ref().and_then(|check| for_engine(check, health.as_ref()?));
        Ok(Self {
            health,
            networks: find(NETWORKS).map(networks).transpose()?.unwrap_or_default(),
            host_addresses,
            host_ports,
            service: own.map(|(project, service)| TaskService {
                own: ProjectService { project, service },
                names: names.unwrap_or_default(),
                is_one_off: find(ONE_OFF).is_some(),
                container_name: text(CONTAINER_NAME),
                selinux_labels,
                kept,
                number: number.unwrap_or(1),
                count,
                health_check,
                grace_seconds: grace_seconds(task),
                hooks,
                endless_restart: EndlessRestart::of(find(RESTART), find(DEPLOY_POLICY)),
            }),
            keeps_logs: find(FORWARD_LOGS).map(forward_logs).transpose()? == Some(false),
            volume_claims: find(VOLUME_CLAIMS)
                .map(|text| json(VOLUME_CLAIMS, text))
                .transpose()?
                .unwrap_or_default(),
        })
    }
}

/// Reads the health check of a compose service back from its task. None if the engine should not run it.
fn for_engine(check: &v1::HealthCheck, settings: &HealthSettings) -> Option<EngineHealthCheck> {
    if settings.adaptive {
        return None;
    }
    let time = |seconds: f64| Duration::try_from_secs_f64((seconds * 1_000.0).round() / 1_000.0).ok();
    let test = match settings.argv.as_slice() {
        [] => vec!["CMD-SHELL".to_owned(), check.command.as_ref()?.value.clone()?],
        words => [&["CMD".to_owned()], words].concat(),
    };
    let (interval, retries) = (time(check.interval_seconds())?, settings.retries.unwrap_or(1));
    let start_interval = settings.start_interval.and_then(time);
    // The grace period includes the time that the agent saves by checking more often until the first success.
    let saved = interval.saturating_sub(start_interval.unwrap_or(interval)).saturating_mul(retries);
    Some(EngineHealthCheck {
        test,
        interval,
        timeout: time(check.timeout_seconds())?,
        retries,
        start_period: time(check.grace_period_seconds())?.saturating_sub(saved),
        start_interval,
    })
}

pub(crate) fn value<'a>(labels: &'a v1::Labels, name: &str) -> Option<&'a str> {
    labels
        .labels
        .iter()
        .find(|label| label.key == name)
        .map(|label| label.value.as_deref().unwrap_or_default())
}

/// Parses the value of [`HEALTH`].
///
/// # Errors
/// It is malformed.
pub fn health(text: &str) -> Result<HealthSettings, String> {
    let settings: HealthSettings = json(HEALTH, text)?;
    if settings.start_interval.is_some_and(|seconds| !seconds.is_finite() || seconds <= 0.0) {
        return Err(format!("the label {HEALTH} is invalid: startInterval must be greater than 0"));
    }
    Ok(settings)
}

/// Parses the value of [`NETWORKS`].
///
/// # Errors
/// It is malformed.
pub fn networks(text: &str) -> Result<BTreeMap<String, NetworkSettings>, String> {
    let networks: BTreeMap<String, NetworkSettings> = json(NETWORKS, text)?;
    let invalid = |problem: String| Err(format!("the label {NETWORKS} is invalid: {problem}"));
    for (name, settings) in &networks {
        if !is_name(name) || matches!(name.as_str(), "bridge" | "default" | "host" | "none") {
            return invalid(format!("{name:?} cannot be the name of a new network"));
        }
        if let Some(label) = settings.labels.keys().find(|label| is_own_label(label)) {
            return invalid(format!("mesita uses the label {label:?} itself"));
        }
        if settings.subnet.is_none() && (settings.gateway.is_some() || settings.ip_range.is_some()) {
            return invalid(format!("the gateway and the ipRange of {name:?} need a subnet"));
        }
    }
    Ok(networks)
}

/// Parses the value of [`SELINUX_LABELS`].
///
/// # Errors
/// It is malformed.
pub fn selinux_labels(text: &str) -> Result<SelinuxLabels, String> {
    json(SELINUX_LABELS, text)
}

/// Parses the value of [`HOST_IP`].
///
/// # Errors
/// It is not an address.
pub fn host_address(text: &str) -> Result<IpAddr, String> {
    text.parse().map_err(|_| format!("the label {HOST_IP} must be an address of the host, not {text:?}"))
}

/// Parses the value of [`FORWARD_LOGS`].
///
/// # Errors
/// It is neither `true` nor `false`.
pub fn forward_logs(text: &str) -> Result<bool, String> {
    text.parse().map_err(|_| format!("the label {FORWARD_LOGS} must be true or false, not {text:?}"))
}

fn json<'a, T: Deserialize<'a>>(label: &str, text: &'a str) -> Result<T, String> {
    serde_json::from_str(text).map_err(|error| format!("the label {label} is invalid: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> Option<v1::Labels> {
        let label = |(key, value): &(&str, &str)| v1::Label {
            key: (*key).to_owned(),
            value: Some((*value).to_owned()),
        };
        Some(v1::Labels { labels: pairs.iter().map(label).collect() })
    }

    #[test]
    fn labels_become_types() {
        let port = v1::Port { number: 8080, labels: labels(&[(HOST_IP, "0.0.0.0")]), ..Default::default() };
        let task = v1::TaskInfo {
            labels: labels(&[
                ("other", "{"),
                (HEALTH, r#"{"argv":["pg_isready"],"retries":3,"startInterval":0.5}"#),
                (
                    NETWORKS,
                    r#"{"shop_default":{"driver":"bridge","internal":true,"subnet":"10.9.0.0/24"},"b":{}}"#,
                ),
                (PROJECT, "shop"),
                (SERVICE, "web"),
                (FORWARD_LOGS, "false"),
                (SERVICE_NAMES, r#"{"shop_default":{"database":"db"}}"#),
            ]),
            discovery: Some(v1::DiscoveryInfo {
                ports: Some(v1::Ports { ports: vec![port] }),
                ..Default::default()
            }),
            ..Default::default()
        };
        let found = TaskLabels::of(&task).expect("valid");
        let health = found.health.expect("a health check");
        assert_eq!(
            (health.argv, health.retries, health.start_interval),
            (vec!["pg_isready".to_owned()], Some(3), Some(0.5))
        );
        assert!(found.keeps_logs);
        assert!(found.networks["shop_default"].internal && !found.networks["b"].internal);
        assert_eq!(found.host_addresses[&8080], IpAddr::from([0, 0, 0, 0]));
        assert_eq!(found.host_ports, BTreeSet::from([8080]));
        let service = found.service.expect("a service");
        assert_eq!((service.own.service.as_str(), service.sibling("db").project.as_str()), ("web", "shop"));
        assert_eq!(service.names["shop_default"]["database"], "db");
        assert!(service.is_instance_of(&service.own) && !service.is_instance_of(&service.sibling("db")));
        let pairs = [(PROJECT, "shop"), (SERVICE, "web"), (ONE_OFF, "true")];
        let one_off = TaskLabels::of(&v1::TaskInfo { labels: labels(&pairs), ..Default::default() });
        assert!(!one_off.expect("valid").service.expect("a service").is_instance_of(&service.own));
        assert_eq!(TaskLabels::of(&v1::TaskInfo::default()), Ok(TaskLabels::default()));
    }

    #[test]
    fn the_engine_does_not_run_an_adaptive_check() {
        let check = v1::HealthCheck::default();
        let settings = HealthSettings { argv: vec!["true".to_owned()], ..HealthSettings::default() };
        assert!(for_engine(&check, &settings).is_some());
        assert_eq!(for_engine(&check, &HealthSettings { adaptive: true, ..settings }), None);
    }

    #[test]
    fn malformed_labels_are_named() {
        for (label, bad) in [
            (HEALTH, "{"),
            (HEALTH, r#"{"retry":3}"#),
            (HEALTH, r#"{"startInterval":0}"#),
            (SERVICE_NAMES, r#"{"shop_default":"db"}"#),
            (FORWARD_LOGS, "no"),
            (NETWORKS, r#"{"host":{}}"#),
            (NETWORKS, r#"{"a b":{}}"#),
            (NETWORKS, r#"{"a":{"gateway":"10.0.0.1"}}"#),
            (NETWORKS, r#"{"a":{"labels":{"mesita.owner":"/x"}}}"#),
        ] {
            let task = v1::TaskInfo { labels: labels(&[(label, bad)]), ..Default::default() };
            assert!(TaskLabels::of(&task).expect_err(bad).contains(label), "{bad}");
        }
    }
}
