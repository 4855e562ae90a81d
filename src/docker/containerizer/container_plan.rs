//! Translates a task launch into a Docker container configuration, following the Mesos Docker executor's mapping to
//! `docker run`.

use std::net::IpAddr;

use bollard::models::{ContainerCreateBody, HostConfig};
use mesita_agent::containerizer::limits;
use mesita_agent::core::container::LaunchSpec;
use mesita_api::docker::{
    BindOptions, DROPPED_CAPABILITIES, NetworkEndpoint, OtherContainer, Parameter, PublishedPort,
    check_image, is_name,
};
use mesita_api::v1;
use mesita_api::v1::container_info::DockerInfo;
use mesita_api::v1::container_info::docker_info::Network;
use mesita_os::cgroup::{CPU_PERIOD, MOST_PROCESSES};

use super::labels::{self, DataOwner};
use super::plan_error::PlanError;
use super::{logs, parameters, ports};

/// Path of the sandbox in the container.
pub const SANDBOX_PATH: &str = "/mnt/mesos/sandbox";
/// Start of the names of all containers of tasks.
const NAME_PREFIX: &str = "mesos-";

/// The container's name in the engine.
pub(super) fn name_of(container_id: &str) -> String {
    format!("{NAME_PREFIX}{container_id}")
}

/// A container to create.
#[derive(Clone, Debug, Default)]
pub(super) struct ContainerPlan {
    /// The engine's description of the container, without its second half.
    pub(super) body: ContainerCreateBody,
    /// The second half.
    pub(super) host: HostConfig,
    /// The networks that the container joins. If there is none, `host.network_mode` names the only one.
    pub(super) endpoints: Vec<NetworkEndpoint>,
    /// The service whose network the container uses, instead of one of its own.
    pub(super) network_of: Option<String>,
    /// What else it shares with other containers.
    pub(super) others: SharedWithOthers,
    /// The parameters that need a permission of the node's operator, which `policy` checks.
    pub(super) guarded: Vec<Parameter>,
    /// The entries of the environment that come from the `proxies` in the user's Docker configuration.
    pub(super) proxy_variables: Vec<String>,
    /// How host paths are mounted.
    pub(super) bind_options: Vec<BindOptions>,
    /// Ports outside of the task's resources, each with the last port of the host if the engine has a choice.
    pub(super) published: Vec<(PublishedPort, Option<u16>)>,
    /// The ports that are bound to 127.0.0.1 because their definitions name no address: that of the container, and that of the host.
    pub(super) default_bindings: Vec<(String, String)>,
    /// The same for 0.0.0.0.
    pub(super) public_bindings: Vec<(String, String)>,
    /// The DNS servers that the node provides. They belong to the network, so a container that shares one has none.
    pub(super) name_servers: Option<Vec<String>>,
    /// Hardware address in the first network. `plan` moves it there.
    pub(super) mac_address: Option<String>,
    /// The system and the processor of the image, such as `linux/arm64`, if not those of the engine.
    pub(super) platform: Option<String>,
}

/// What a container shares with others, which `other_containers` finds at its launch.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedWithOthers {
    /// The owner of its shared memory and semaphores.
    pub(super) ipc: Option<OtherContainer>,
    /// The owner of its process ids.
    pub(super) pid: Option<OtherContainer>,
    /// The name of the container whose network it uses.
    pub(super) network: Option<String>,
    /// Containers whose volumes it mounts, and whether it can only read them.
    pub(super) volumes: Vec<(OtherContainer, bool)>,
    /// Containers that it finds under a second name.
    pub(super) links: Vec<(OtherContainer, String)>,
}

impl ContainerPlan {
    /// Joins a network. The new description of the endpoint replaces an earlier one.
    pub(super) fn join(&mut self, endpoint: NetworkEndpoint) {
        match self.endpoints.iter_mut().find(|other| other.name == endpoint.name) {
            Some(other) => *other = endpoint,
            None => self.endpoints.push(endpoint),
        }
    }
}

/// Plans the container of a task. The engine binds published ports to the address `publish`, unless the task names
/// another one.
///
/// # Errors
/// The task contradicts itself, or asks for something that is not allowed.
pub(super) fn plan(
    spec: &LaunchSpec,
    publish: IpAddr,
    owner: &DataOwner,
    run_id: Option<&str>,
) -> Result<ContainerPlan, PlanError> {
    let container = spec.container.as_ref().ok_or(PlanError::NoContainer)?;
    let docker = docker_info(spec)?;
    check_image(&docker.image).map_err(PlanError::InvalidImage)?;
    let (network, network_name) = network(docker, container)?;
    if container.hostname.is_some() && network == Network::Host {
        return Err(PlanError::HostnameOnHostNetwork);
    }
    let privileged = docker.privileged.unwrap_or(false);
    let (entrypoint, cmd) = command(&spec.command)?;
    let body = ContainerCreateBody {
        image: Some(docker.image.clone()),
        hostname: container.hostname.clone(),
        env: Some(spec.environment.iter().map(|(name, value)| format!("{name}={value}")).collect()),
        entrypoint,
        cmd,
        labels: Some(labels::of(spec, owner, run_id)),
        ..ContainerCreateBody::default()
    };
    let mut host = HostConfig {
        network_mode: Some(network_name.clone()),
        privileged: Some(privileged),
        // As with Docker Compose, a service has only the limit that its file names.
        pids_limit: if spec.service.is_some() { Some(-1) } else { i64::try_from(MOST_PROCESSES).ok() },
        volume_driver: volume_driver(container)?,
        ..HostConfig::default()
    };
    if !privileged {
        host.cap_drop = Some(DROPPED_CAPABILITIES.map(str::to_owned).to_vec());
        host.security_opt = Some(vec!["no-new-privileges".to_owned()]);
    }
    limits(spec, &mut host);
    let mut plan = ContainerPlan { body, host, ..ContainerPlan::default() };
    if network == Network::User {
        plan.join(NetworkEndpoint { name: network_name.clone(), ..NetworkEndpoint::default() });
    }
    for flag in &docker.parameters {
        let parameter = Parameter::parse(&flag.key, &flag.value).map_err(PlanError::InvalidParameter)?;
        plan.guarded.extend(parameter.needed_permission().map(|_| parameter.clone()));
        parameters::apply(parameter, &mut plan);
    }
    plan.host.log_config = Some(logs::settings::choose(plan.host.log_config.take()));
    // As with `docker run`, the container's input ends when the client that attached to it disconnects.
    let is_attached = plan.body.attach_stdin == Some(true) && plan.body.open_stdin == Some(true);
    plan.body.stdin_once = is_attached.then_some(true);
    if let Some(size) = spec.terminal {
        (plan.body.tty, plan.body.open_stdin) = (Some(true), Some(true));
        plan.host.console_size = Some(vec![size.rows.into(), size.columns.into()]);
    }
    if let Some(address) = plan.mac_address.take() {
        if plan.endpoints.is_empty() {
            plan.join(NetworkEndpoint { name: network_name, ..NetworkEndpoint::default() });
        }
        plan.endpoints[0].mac_address = Some(address);
    }
    // The engine refuses a guaranteed amount of memory above the limit.
    let host = &mut plan.host;
    host.memory_reservation =
        host.memory_reservation.filter(|least| host.memory.is_none_or(|most| *least <= most));
    ports::bind(spec, network, publish, &mut plan)?;
    if let Some(kept) = spec.service.as_ref().and_then(|service| service.kept.as_ref()) {
        parameters::apply_extras(&kept.identity.extras, &mut plan);
    }
    Ok(plan)
}

/// The Docker part of a task's description.
pub(super) fn docker_info(spec: &LaunchSpec) -> Result<&DockerInfo, PlanError> {
    let docker = spec.container.as_ref().and_then(|container| container.docker.as_ref());
    docker.ok_or(PlanError::NoDockerInfo)
}

fn network(docker: &DockerInfo, container: &v1::ContainerInfo) -> Result<(Network, String), PlanError> {
    let network = match docker.network.map(Network::try_from) {
        None => Network::Host,
        Some(Ok(network)) => network,
        Some(Err(_)) => return Err(PlanError::UnknownNetworkType),
    };
    let name = match network {
        Network::Host => "host".to_owned(),
        Network::Bridge => "bridge".to_owned(),
        Network::None => "none".to_owned(),
        Network::User => match container.network_infos.as_slice() {
            [v1::NetworkInfo { name: Some(name), .. }] if is_name(name) => name.clone(),
            [v1::NetworkInfo { name: Some(name), .. }] => {
                return Err(PlanError::InvalidNetworkName { name: name.clone() });
            }
            _ => return Err(PlanError::UnnamedUserNetwork),
        },
    };
    Ok((network, name))
}

/// The driver of the docker volumes. The engine's API has a single one for all volumes of a container.
fn volume_driver(container: &v1::ContainerInfo) -> Result<Option<String>, PlanError> {
    let drivers = container
        .volumes
        .iter()
        .filter_map(|volume| volume.source.as_ref()?.docker_volume.as_ref()?.driver.as_ref());
    let mut only: Option<&String> = None;
    for driver in drivers {
        if only.is_some_and(|other| other != driver) {
            return Err(PlanError::SeveralVolumeDrivers);
        }
        only = Some(driver);
    }
    Ok(only.cloned())
}

fn limits(spec: &LaunchSpec, host: &mut HostConfig) {
    let limits = limits::of(spec);
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    host.cpu_shares = Some(signed(limits.cpu_shares));
    if let Some(quota) = limits.cpu_quota {
        host.cpu_period = Some(signed(CPU_PERIOD));
        host.cpu_quota = Some(signed(quota));
    }
    host.memory = limits.memory.map(signed);
    host.memory_reservation = spec.mem_limit_milli.map(|_| signed(limits::bytes_of(spec.mem_milli)));
}

/// Entry point and arguments.
type Command = (Option<Vec<String>>, Option<Vec<String>>);

/// A shell command replaces the image's entry point; anything else follows it.
fn command(command: &v1::CommandInfo) -> Result<Command, PlanError> {
    if command.shell.unwrap_or(true) {
        let value = command.value.clone().ok_or(PlanError::EmptyShellCommand)?;
        return Ok((Some(vec!["/bin/sh".to_owned()]), Some(vec!["-c".to_owned(), value])));
    }
    let words: Vec<String> = command.value.iter().chain(&command.arguments).cloned().collect();
    Ok((None, (!words.is_empty()).then_some(words)))
}

#[cfg(test)]
#[path = "container_plan_tests.rs"]
mod tests;
