//! Starts a task's container.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, EndpointIpamConfig, EndpointSettings, HostConfig,
    NetworkConnectRequest, NetworkingConfig,
};
use bollard::query_parameters::CreateContainerOptionsBuilder;
use mesita_agent::containerizer::{TerminalControl as _, sandbox};
use mesita_agent::core::container::{Exit, LaunchFailure, LaunchSpec, Started};
use mesita_api::config::EngineSharing;
use mesita_api::docker::NetworkEndpoint;
use mesita_os::users::{self, Account};
use tokio::sync::watch;

use super::commands::ContainerCommands;
use super::container_plan::{self, ContainerPlan, name_of};
use super::containers::{Shared, TaskContext};
use super::group_network::JoinedNetworks;
use super::kept_start::KeptStart;
use super::later_services::HostsError;
use super::network_errors::NetworkError;
use super::network_usage::NetworkUse;
use super::run_error::RunError;
use super::services::ForwardedHosts;
use super::start_permit::StartPermit;
use super::volume_parameters::move_host_paths;
use super::volumes::{creation, user_access};
use super::{binds, hooks, kept_plan, local_ports, logs, mesos_image, parameters, policy, ports};
use crate::engine::{
    EngineError, OwnContainer, ReadContainers as _, Refusal, missing_proxies, mounts_subpaths,
    sets_mac_addresses,
};

/// Pauses before further attempts to start a container whose chosen address is in use. The engine may still be taking it
/// from the previous container. After the last pause, the engine chooses the address.
const ADDRESS_DELAYS: [Duration; 3] =
    [Duration::from_millis(200), Duration::from_millis(800), Duration::ZERO];

/// A container whose image and networks are there.
struct Prepared {
    spec: LaunchSpec,
    account: Option<Account>,
    plan: ContainerPlan,
    networks: JoinedNetworks,
    /// The addresses in the plan that the agent has chosen.
    chosen: Vec<Ipv4Addr>,
    forwarded: ForwardedHosts,
}

impl Shared {
    pub(super) async fn launch(self: Arc<Self>, mut spec: LaunchSpec) -> Result<Started, LaunchFailure> {
        self.state().agent_id = Some(spec.agent_id.clone());
        if let Some(container) = &mut spec.container {
            move_host_paths(container);
        }
        let publish = if spec.service.is_some() { self.config.publish_projects } else { self.config.publish };
        let plan = container_plan::plan(&spec, publish, &self.config.owner, self.config.run_id.as_deref());
        let mut plan = plan.map_err(|problem| {
            LaunchFailure::Start(format!("Failed to create docker run options: {problem}"))
        })?;
        if spec.service.is_some() {
            let environment = plan.body.env.get_or_insert_default();
            plan.proxy_variables = missing_proxies(environment);
            environment.extend(plan.proxy_variables.iter().cloned());
        }
        let account = spec.user.as_deref().map(users::find).transpose();
        let account = account.map_err(|error| LaunchFailure::Prepare(error.to_string()))?;
        let client = self.engine.client().await?;
        // The agent may own networks from now on, which it removes at its end.
        self.state().used = true;
        sandbox::prepare(&spec, account).await?;
        // Pull first, because that can take long: another agent of this machine may remove a network that no container
        // has joined yet.
        TaskContext { shared: &self, client, spec: &spec }.ensure_images(&mut plan).await?;
        self.unpack_mounted_files(&mut spec).await?;
        if spec.container.as_ref().is_some_and(|container| container.mesos.is_some()) {
            mesos_image::complete(client, &mut plan).await.map_err(LaunchFailure::prepare)?;
        }
        let task = TaskContext { shared: &self, client, spec: &spec };
        let defined: Vec<String> = plan.endpoints.iter().map(|endpoint| endpoint.name.clone()).collect();
        task.forward_own_names(&plan).await.map_err(LaunchFailure::prepare)?;
        let (uses, chosen) = task.join_networks(&mut plan).await.map_err(LaunchFailure::prepare)?;
        let mut services = Box::pin(task.find_services(&defined, &mut plan)).await;
        let forwarded = Box::pin(task.find_forwarded_services(&defined, &plan)).await;
        super::services::check_role_names(&spec, &plan.host).map_err(LaunchFailure::prepare)?;
        Box::pin(task.leave_ports_to_node(&mut plan)).await;
        services.extend(self.reserve_ports(&spec, Some(&plan.host)).await);
        services.extend(Box::pin(task.add_name_servers(&mut plan)).await);
        Box::pin(task.find_other_containers(&mut plan)).await.map_err(LaunchFailure::prepare)?;
        let shared = Box::pin(task.join_service(&mut plan)).await;
        let group = match shared.map_err(LaunchFailure::prepare)? {
            Some(member) => Some(member),
            None => task.join_group(&mut plan).await.map_err(LaunchFailure::prepare)?,
        };
        let networks = JoinedNetworks { uses, group, services };
        // The engine completes a start even if the caller drops this future. So a separate task waits for it.
        let (cancel, cancelled) = watch::channel(false);
        self.state().starting.insert(spec.container_id.clone(), Arc::new(cancel));
        let shared = Arc::clone(&self);
        let starting = tokio::spawn(async move {
            let container_id = spec.container_id.clone();
            let prepared = Prepared { spec, account, plan, networks, chosen, forwarded };
            let outcome = Box::pin(Arc::clone(&shared).start(prepared, cancelled.clone())).await;
            // Use one lock for both steps, so that a later `cancel_launch` finds the container in `running`.
            let is_unwanted = {
                let mut state = shared.state();
                state.starting.remove(&container_id);
                *cancelled.borrow() && state.running.remove(&container_id).is_some()
            };
            if is_unwanted {
                shared.end_run(&container_id).await;
            }
            outcome
        });
        starting.await.unwrap_or_else(|error| Err(LaunchFailure::Prepare(error.to_string())))
    }

    async fn start(
        self: Arc<Self>,
        prepared: Prepared,
        cancelled: watch::Receiver<bool>,
    ) -> Result<Started, LaunchFailure> {
        let Prepared { spec, account, mut plan, mut networks, chosen, forwarded } = prepared;
        let mut permit = StartPermit::acquire(&self.starts, cancelled).await?;
        let client = self.engine.client().await?;
        let (mut binds, mut mounts) = policy::check(&spec, std::mem::take(&mut plan.guarded), &self.config)
            .await
            .map_err(LaunchFailure::start)?;
        let links = kept_plan::adapt_binds(&spec, &mut binds, &self.config.log_checkpoint_dir);
        let selinux = spec.service.as_ref().map(|service| service.selinux_labels.clone()).unwrap_or_default();
        binds::add(binds, &selinux, &plan.bind_options, &mut plan.host).map_err(LaunchFailure::start)?;
        let task = TaskContext { shared: &self, client, spec: &spec };
        let place_lock = self.place_locks.lock(&spec, &mut permit).await?;
        let acquired = Box::pin(task.acquire_service(binds::data_of(&plan.host))).await;
        let (guard, others) = acquired.map_err(LaunchFailure::prepare)?;
        networks.services.extend(guard);
        let digests = kept_plan::complete(&spec, &mut plan, &chosen);
        // These are no part of the digest, so that they replace no container of an earlier version.
        networks.services.extend(forwarded.add_to(&mut plan.host));
        let planned_hosts = plan.host.extra_hosts.clone();
        plan.body.stop_timeout = plan.body.stop_timeout.or(spec.grace_seconds);
        plan.host.restart_policy =
            self.restart_policy(&spec, !links.is_empty()).await.or(plan.host.restart_policy);
        local_ports::include_ipv6(&mut plan);
        if self.config.sharing >= EngineSharing::WithUser && digests.is_some() {
            Box::pin(local_ports::add(client, &mut plan)).await;
        }
        let unchanged = Box::pin(creation::apply_options(client, &plan.host)).await;
        mounts.forget(&unchanged.map_err(LaunchFailure::start)?);
        let pre_start_lock = self.hooks.lock_pre_start(&spec, &mut permit).await?;
        let running = async {
            let started = match spec.service.as_ref().zip(spec.kept()).zip(digests) {
                Some(((service, kept), digests)) => {
                    let start = KeptStart { task, service, kept, others, chosen, digests };
                    Box::pin(start.run(plan, links, place_lock, &mut permit)).await?
                }
                None => Ok(Box::pin(task.run_container(plan, &chosen, &mut permit)).await?),
            };
            let Ok((found, _)) = &started else { return Ok(started) };
            mounts.check(found).map_err(LaunchFailure::start)?;
            Box::pin(task.finish_start(found, &mut permit)).await?;
            Ok::<Result<StartedContainer, Exit>, LaunchFailure>(started)
        };
        let started = Box::pin(running).await;
        self.vacated.note_removal();
        let outcome = match started {
            Ok(Ok((found, attached))) => {
                // A container that starts again has the hosts of its first launch.
                if found.host_config.as_ref().is_some_and(|host| host.extra_hosts != planned_hosts) {
                    networks.services.extend(Box::pin(task.find_services_again(&found)).await);
                }
                Ok(Arc::clone(&self).track(spec, account, &found, attached, networks))
            }
            Ok(Err(exit)) => Ok(self.finish_unstarted(&spec, exit)),
            Err(failure) => {
                // The engine may have started the container even if it did not answer.
                self.end_run(&spec.container_id).await;
                Err(failure)
            }
        };
        drop(pre_start_lock);
        outcome
    }
}

impl TaskContext<'_> {
    /// Sets the size of the terminal of a container that has started, and runs its hooks.
    async fn finish_start(
        self,
        found: &ContainerInspectResponse,
        permit: &mut StartPermit<'_>,
    ) -> Result<(), LaunchFailure> {
        let Self { shared, client, spec } = self;
        let name = shared.engine_name(&spec.container_id);
        let engine_id = found.id.clone().unwrap_or_default();
        let container = ContainerCommands { client: client.clone(), name, engine_id };
        if let Some(size) = spec.terminal {
            // Engines before API 1.42 do not set the size themselves. This fails if the container has ended.
            let _ = container.resize(size.into()).await;
        }
        hooks::run_post_start(&container, spec, permit).await
    }

    /// Lets the names of the task's service lead to the proxy, if the task asks for that. The engine would lead clients to its
    /// container before that is healthy. The networks in the plan must have the names of the definition.
    async fn forward_own_names(self, plan: &ContainerPlan) -> Result<(), HostsError> {
        let Some(service) = self.spec.service.as_ref().filter(|_| self.spec.forwarding.own_names) else {
            return Ok(());
        };
        let names =
            plan.endpoints.iter().map(|one| (one.name.clone(), one.aliases.iter().cloned().collect()));
        Box::pin(self.shared.forward_names(&service.own, &names.collect())).await
    }

    /// Creates the networks that the task defines, and replaces the names in the plan by those in the engine. Also
    /// returns the addresses that it has chosen for the container.
    async fn join_networks(
        self,
        plan: &mut ContainerPlan,
    ) -> Result<(Vec<NetworkUse>, Vec<Ipv4Addr>), NetworkError> {
        let Self { shared, client, spec } = self;
        let (mut uses, mut chosen) = (Vec::new(), Vec::new());
        for endpoint in &mut plan.endpoints {
            let Some(settings) = spec.networks.get(&endpoint.name) else { continue };
            let (name, mut network) = shared.networks.join(client, spec, &endpoint.name, settings).await?;
            if endpoint.ipv4.is_none() {
                endpoint.ipv4 =
                    network.choose_address(client, spec, &name, &shared.vacated.reserved()).await?;
                chosen.extend(endpoint.ipv4);
            }
            endpoint.name = name;
            uses.push(network);
        }
        Ok((uses, chosen))
    }

    /// Creates a container, attaches to its output and starts it. Gives up the `chosen` addresses if they stay in use.
    async fn run_container(
        self,
        mut plan: ContainerPlan,
        chosen: &[Ipv4Addr],
        permit: &mut StartPermit<'_>,
    ) -> Result<StartedContainer, LaunchFailure> {
        let Self { shared, client, spec } = self;
        let mut is_first_attempt = true;
        let name = &name_of(spec.container_id.as_str());
        let mut delays = ADDRESS_DELAYS.into_iter().filter(|_| !chosen.is_empty());
        loop {
            let more_networks = create(shared, client, name, plan.clone()).await.map_err(refused)?;
            Box::pin(user_access::grant(client, name, spec)).await;
            if std::mem::take(&mut is_first_attempt) {
                Box::pin(self.run_pre_start(&plan, name, permit)).await?;
            }
            let networks = shared.networks.delay_replacements(&plan).await;
            permit.check()?;
            // Attach before the start, so that no output is missed.
            let attached = logs::attach(client, name, true, plan.body.tty == Some(true)).await;
            let patient = ports::client_for_start(client, &plan);
            let problem = match start_created(&patient, name, more_networks).await {
                Ok(found) => return Ok((found, attached)),
                Err(problem) => problem,
            };
            drop(networks);
            let Some(delay) = delays.next().filter(|_| problem.refusal() == Some(Refusal::AddressTaken))
            else {
                return Err(refused(problem));
            };
            shared.end(name).await;
            tokio::time::sleep(delay).await;
            if delay.is_zero() {
                tracing::warn!(%problem, container = %name, "cannot keep a service's IP address; assigning a new one");
                for endpoint in &mut plan.endpoints {
                    endpoint.ipv4.take_if(|address| chosen.contains(address));
                }
            }
        }
    }
}

/// A container that has started, and the connection that delivers its output.
pub(super) type StartedContainer = (ContainerInspectResponse, Result<logs::Attached, EngineError>);

/// The failure of a launch whose container the engine has refused.
pub(super) fn refused(problem: impl Into<RunError>) -> LaunchFailure {
    let problem: RunError = problem.into();
    LaunchFailure::Start(format!("Failed to run the container: {problem}"))
}

/// Networks of the engine, and its descriptions of a container in them.
pub(super) type Endpoints = Vec<(String, EndpointSettings)>;

/// Creates a container. Returns the networks to which it must still be connected.
pub(super) async fn create(
    shared: &Shared,
    client: &bollard::Docker,
    name: &str,
    plan: ContainerPlan,
) -> Result<Endpoints, RunError> {
    let ContainerPlan { mut body, mut host, endpoints, name_servers, platform, .. } = plan;
    host.dns = host.dns.or(name_servers);
    // The paths of a test are those of its own process. Those of a lasting cluster are the machine's, as under Compose.
    if shared.config.owner.is_temporary
        && let Some(container) = Box::pin(OwnContainer::find(client)).await?
    {
        container.translate_mounts(&mut host);
    }
    let has_mac_address = endpoints.iter().any(|endpoint| endpoint.mac_address.is_some());
    // Engines before API 1.44 accept only one network here. Later ones lose settings of those that are connected later.
    let takes_all = (has_mac_address || endpoints.len() > 1) && sets_mac_addresses(client).await?;
    if has_mac_address && !takes_all {
        return Err(RunError::MacAddressUnsupported);
    }
    let mut volumes = host.mounts.iter().flatten().filter_map(|mount| mount.volume_options.as_ref());
    if volumes.any(|options| options.subpath.is_some()) && !mounts_subpaths().await? {
        return Err(RunError::SubpathUnsupported);
    }
    let has_own_log_driver = parameters::has_own_log_driver(&host);
    let mut first: Endpoints = endpoints.into_iter().map(settings).collect();
    // Only the network `bridge` takes the links from the description of the container.
    for (_, endpoint) in first.iter_mut().filter(|(network, _)| network != "bridge") {
        endpoint.links.clone_from(&host.links);
    }
    let others = if takes_all || first.is_empty() { Vec::new() } else { first.split_off(1) };
    if let Some((network, _)) = first.first() {
        host.network_mode = Some(network.clone());
        body.networking_config =
            Some(NetworkingConfig { endpoints_config: Some(first.into_iter().collect()) });
    }
    Box::pin(creation::apply_labels(client, &host)).await?;
    body.host_config = Some(host);
    let options =
        CreateContainerOptionsBuilder::new().name(name).platform(&platform.unwrap_or_default()).build();
    let created = client.create_container(Some(options.clone()), body.clone()).await;
    match created.map_err(EngineError::from) {
        Err(error) if !has_own_log_driver && error.refusal() == Some(Refusal::UnknownLogDriver) => {
            tracing::warn!(
                "the container engine has no 'local' log driver, so binary container output may be altered"
            );
            let host_config = body.host_config.map(|host| HostConfig { log_config: None, ..host });
            let body = ContainerCreateBody { host_config, ..body };
            client.create_container(Some(options), body).await?;
            Ok(others)
        }
        Err(error) => Err(error.into()),
        Ok(_) => Ok(others),
    }
}

/// The name of a network, and the engine's description of a container in it.
pub(super) fn settings(endpoint: NetworkEndpoint) -> (String, EndpointSettings) {
    let has_address =
        endpoint.ipv4.is_some() || endpoint.ipv6.is_some() || !endpoint.link_local_ips.is_empty();
    let settings = EndpointSettings {
        aliases: Some(endpoint.aliases).filter(|aliases| !aliases.is_empty()),
        ipam_config: has_address.then(|| EndpointIpamConfig {
            ipv4_address: endpoint.ipv4.map(|address| address.to_string()),
            ipv6_address: endpoint.ipv6.map(|address| address.to_string()),
            link_local_ips: Some(endpoint.link_local_ips.iter().map(ToString::to_string).collect()),
        }),
        mac_address: endpoint.mac_address,
        gw_priority: endpoint.gateway_priority,
        driver_opts: Some(endpoint.driver_options.into_iter().collect())
            .filter(|options: &HashMap<_, _>| !options.is_empty()),
        ..EndpointSettings::default()
    };
    (endpoint.name, settings)
}

/// Connects a container to networks.
pub(super) async fn connect(
    client: &bollard::Docker,
    name: &str,
    networks: Endpoints,
) -> Result<(), RunError> {
    for (network, settings) in networks {
        let request = NetworkConnectRequest { container: name.to_owned(), endpoint_config: Some(settings) };
        client.connect_network(&network, request).await?;
    }
    Ok(())
}

/// Connects a new container to its other networks, and starts it.
pub(super) async fn start_created(
    client: &bollard::Docker,
    name: &str,
    networks: Endpoints,
) -> Result<ContainerInspectResponse, RunError> {
    connect(client, name, networks).await?;
    let started = async {
        client.start_container(name, None).await?;
        client.read_container(name).await
    };
    match started.await.map_err(EngineError::from) {
        Ok(found) => Ok(found),
        Err(EngineError::Refused { refusal: Refusal::HostPortTaken { address, is_udp }, .. }) => {
            Err(ports::explain_taken(client, address, is_udp).await)
        }
        Err(error) => Err(error.into()),
    }
}
