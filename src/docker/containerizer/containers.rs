//! The containerizer for Docker tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use bollard::models::{ContainerInspectResponse, EndpointSettings, NetworkSettings};
use bollard::query_parameters::KillContainerOptionsBuilder;
use mesita_agent::containerizer::KeptArchives;
use mesita_agent::containerizer::{
    AttachError, Attachment, ContainerError, ContainerStatistics, Containerizer, Events, ExecCommand,
    ExecError, Rotation, Session,
};
use mesita_agent::core::container::{
    ContainerEvent, Exit, LaunchFailure, LaunchSpec, Probe, ProbeResult, Signal, Started, Survivor,
};
use mesita_api::config::{EngineSharing, HostAccess};
use mesita_api::interfaces::{ContainerDns, ServiceNetwork};
use mesita_api::projects::{Prune, Pruned};
use mesita_api::release_inputs::{MissingInputs, ReleaseInputs};
use mesita_base::clock::SystemClock;
use mesita_base::id::{AgentId, ContainerId};
use mesita_base::time::{Clock, Timestamp};
use mesita_messages::tag_resolution::{ImageCall, ImageReply};
use mesita_os::usage;
use mesita_os::users::Account;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use super::commands::ContainerCommands;
use super::engine_monitor::EngineHealth;
use super::former_addresses::VacatedAddresses;
use super::group_network::{GroupNetworks, JoinedNetworks};
use super::hooks::{HookState, PreStop};
use super::image::Pulls;
use super::image_calls::ImageCalls;
use super::kept_runs::KeptRun;
use super::kept_start::PlaceLocks;
use super::labels::DataOwner;
use super::later_services::ServiceContainers;
use super::logs::{self, Attached, Copier};
use super::networks::Networks;
use super::placeholders::Placeholders;
use super::preloads::Preloads;
use super::probe::ProbeTarget;
use super::release_images::NewReleaseTags;
use super::shared_engine::{ContainerPlace, is_restarting, place_of};
use super::{archives, secrets, terminal_stream, volumes};
use crate::engine::{Engine, EngineError, if_applicable};

/// Containers per core that start at the same time. With more, none starts faster.
const STARTS_PER_CORE: usize = 2;
/// Shortest and longest pause between attempts when the engine does not answer.
pub(super) const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));

/// Settings of the docker containerizer.
#[derive(Clone, Debug)]
pub struct DockerConfig {
    /// Address to which the engine binds published ports: the agent's own, never one that is more exposed.
    pub publish: IpAddr,
    /// The same for the ports of compose projects.
    pub publish_projects: IpAddr,
    /// The agent's node. The labels of its containers name it, so that leftovers of dead nodes can be found.
    pub owner: DataOwner,
    /// Directory in which the agent stores how much of each container's output it has copied.
    pub log_checkpoint_dir: PathBuf,
    /// Becomes the label `MESITA_RUN_ID` of every container.
    pub run_id: Option<String>,
    /// Host paths and privileges that containers may have.
    pub allowed: HostAccess,
    /// Whether the agent belongs to a node of a cluster that other machines can join, and not to a developer's machine.
    pub is_node: bool,
    /// Whether the user's other tools also control the containers of projects.
    pub sharing: EngineSharing,
    /// How much of their output is kept.
    pub rotation: Rotation,
    /// Gives containers the addresses of services that run on other nodes. `None`: the cluster has no other nodes.
    pub services: Option<Arc<dyn ServiceNetwork>>,
    /// Without `services`, this still leads containers to the primaries of replicas.
    pub roles: Option<Arc<dyn ServiceNetwork>>,
    /// The addresses that the subnets of new networks must not contain. `None`: the cluster has no other nodes.
    pub nodes: Option<Arc<dyn super::NodeAddresses>>,
    /// Lets containers ask the DNS server of the node. `None`: the node has none.
    pub dns: Option<Arc<dyn ContainerDns>>,
}

/// The containerizer for the docker tasks of one agent.
pub struct DockerContainerizer {
    pub(super) shared: Arc<Shared>,
}

/// What the calls and background tasks of a containerizer share.
pub(super) struct Shared {
    pub(super) config: DockerConfig,
    pub(super) engine: Engine,
    pub(super) health: EngineHealth,
    pub(super) pulls: Pulls,
    pub(super) preloads: Preloads,
    pub(super) image_calls: ImageCalls,
    pub(super) place_locks: PlaceLocks,
    pub(super) networks: Networks,
    pub(super) groups: GroupNetworks,
    pub(super) placeholders: Placeholders,
    pub(super) hooks: HookState,
    pub(super) service_containers: ServiceContainers,
    pub(super) vacated: VacatedAddresses,
    /// Held while the tags that keep the images of releases change.
    pub(super) release_tags: tokio::sync::Mutex<NewReleaseTags>,
    pub(super) events: Events,
    /// The images and files that the masters keep. `None` if other machines cannot join the cluster.
    pub(super) archives: Option<Arc<dyn KeptArchives>>,
    pub(super) clock: SystemClock,
    /// Limits how many containers start at the same time.
    pub(super) starts: Semaphore,
    /// Number of permits of `starts`.
    pub(super) permits: u32,
    state: Mutex<State>,
}

/// What every step needs that launches or recovers the container of a task.
#[derive(Clone, Copy)]
pub(super) struct TaskContext<'a> {
    pub(super) shared: &'a Arc<Shared>,
    pub(super) client: &'a bollard::Docker,
    pub(super) spec: &'a LaunchSpec,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) agent_id: Option<AgentId>,
    pub(super) running: BTreeMap<ContainerId, Running>,
    /// The tasks whose containers outlive them, until the agent has recorded their ends.
    pub(super) kept: BTreeMap<ContainerId, KeptRun>,
    /// The containers that the engine restarts, from the end of their last task until the launch of the next one.
    pub(super) restarting: BTreeSet<ContainerPlace>,
    /// Whether the engine has, or had, containers or networks of this agent.
    pub(super) used: bool,
    /// Whether the agent is still looking for the containers of its previous run.
    pub(super) is_recovering: bool,
    /// Containers that are being started, until all receivers are dropped. True: the agent cancelled the launch.
    pub(super) starting: BTreeMap<ContainerId, Arc<watch::Sender<bool>>>,
    /// Background tasks that copy the output of running containers, report their ends, and remove what their groups
    /// needed.
    trackers: JoinSet<()>,
    /// The agent is stopping and leaves its containers running: it tracks no more of them.
    has_left: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Running {
    pub(super) spec: Arc<LaunchSpec>,
    pub(super) probe_target: ProbeTarget,
    /// The ID of its first process, if this machine can see that.
    pub(super) visible_pid: Option<u32>,
    has_terminal: bool,
    /// The signal that asks the container to end, if it is not SIGTERM.
    pub(super) stop_signal: Option<String>,
    /// The container whose network this one uses, as the engine names it.
    pub(super) network_owner: Option<String>,
    /// The agent stops the container because its network is gone.
    pub(super) is_cut_off: bool,
    /// The agent has sent the container a signal, so the engine's record of one is no sign of a user.
    pub(super) is_signalled: bool,
    pub(super) started_at: Option<Timestamp>,
    pub(super) pre_stop: PreStop,
}

impl DockerContainerizer {
    /// Creates a containerizer, which connects to the engine when it first needs it. `archives` has images that no registry
    /// has, and files that containers mount.
    #[must_use]
    pub fn new(config: DockerConfig, events: Events, archives: Option<Arc<dyn KeptArchives>>) -> Self {
        let cores = mesita_os::host::processors();
        let permits = u32::try_from(cores * STARTS_PER_CORE).unwrap_or(u32::MAX);
        let networks = Networks::new(config.owner.clone(), config.run_id.clone(), config.nodes.clone());
        let shared = Shared {
            config,
            networks,
            groups: GroupNetworks::default(),
            placeholders: Placeholders::default(),
            hooks: HookState::default(),
            service_containers: ServiceContainers::default(),
            vacated: VacatedAddresses::default(),
            release_tags: tokio::sync::Mutex::default(),
            engine: Engine::default(),
            health: EngineHealth::default(),
            pulls: Pulls::default(),
            preloads: Preloads::default(),
            image_calls: ImageCalls::default(),
            place_locks: PlaceLocks::default(),
            events,
            archives,
            clock: SystemClock::new(),
            starts: Semaphore::new(cores * STARTS_PER_CORE),
            permits,
            state: Mutex::new(State::default()),
        };
        Self { shared: Arc::new(shared) }
    }
}

impl Shared {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a running container, and starts to copy its output and to wait for its end.
    pub(super) fn track(
        self: Arc<Self>,
        spec: LaunchSpec,
        account: Option<Account>,
        found: &ContainerInspectResponse,
        attached: Result<Attached, EngineError>,
        mut networks: JoinedNetworks,
    ) -> Started {
        let spec = Arc::new(spec);
        let of_group = networks.group.as_ref().and_then(|group| group.settings.as_ref());
        let started = started(&spec, found, of_group.or(found.network_settings.as_ref()));
        let stop_signal = found.config.as_ref().and_then(|config| config.stop_signal.clone());
        let mode = found.host_config.as_ref().and_then(|host| host.network_mode.as_deref());
        let probe_target = ProbeTarget {
            engine_id: found.id.clone().unwrap_or_default(),
            pid: started.pid,
            host_network: mode == Some("host"),
            address: started.addresses.iter().find_map(|address| address.parse().ok()),
        };
        networks.services.extend(self.watch_ports(&spec, &probe_target));
        networks.services.extend(self.find_later_services(&spec, found));
        let running = Running {
            spec: Arc::clone(&spec),
            visible_pid: started.pid.and_then(|pid| probe_target.own(pid)),
            probe_target,
            has_terminal: found.config.as_ref().is_some_and(|config| config.tty == Some(true)),
            stop_signal: stop_signal.filter(|text| !text.is_empty()),
            network_owner: mode.and_then(|mode| mode.strip_prefix("container:")).map(str::to_owned),
            is_cut_off: false,
            is_signalled: false,
            started_at: started_at(found),
            pre_stop: PreStop::default(),
        };
        networks.uses.iter_mut().for_each(|network| network.note_address(&spec, found));
        let log_config = found.host_config.as_ref().and_then(|host| host.log_config.as_ref());
        let driver = log_config.and_then(|config| config.typ.as_deref());
        let copier = Arc::new(Copier::new(self.target(&spec, account), driver));
        if let Some(problem) = attached.as_ref().err().filter(|_| !is_restarting(found)) {
            tracing::warn!(%problem, container = %spec.container_id, "falling back to Docker's log for container output");
        }
        let (shared, tracked) = (Arc::clone(&self), Arc::clone(&spec));
        let mut state = self.state();
        if !state.has_left {
            state.running.insert(spec.container_id.clone(), running);
            // Remove the tasks that have completed.
            while state.trackers.try_join_next().is_some() {}
            state.trackers.spawn(async move {
                shared.copy_until_end(tracked, copier, attached.ok(), networks).await;
            });
        }
        drop(state);
        self.end_cut_off_containers(&spec);
        started
    }

    pub(super) fn running(&self, container_id: &ContainerId) -> Option<Running> {
        self.state().running.get(container_id).cloned()
    }

    /// The running containers of another service in the project of a task.
    pub(super) fn containers_of_sibling(&self, spec: &LaunchSpec, service: &str) -> Vec<ContainerId> {
        let Some(sibling) = spec.service.as_ref().map(|own| own.sibling(service)) else { return Vec::new() };
        let is_wanted = |other: &LaunchSpec| {
            let service = other.service.as_ref();
            service.is_some_and(|service| service.is_instance_of(&sibling))
                && other.framework_id == spec.framework_id
        };
        let state = self.state();
        let found = state.running.values().filter(|running| is_wanted(&running.spec));
        found.map(|running| running.spec.container_id.clone()).collect()
    }

    /// Runs a task in the background, unless the agent is stopping and leaves its containers running.
    pub(super) fn in_background(&self, work: impl Future<Output = ()> + Send + 'static) {
        let mut state = self.state();
        if !state.has_left {
            state.trackers.spawn(work);
        }
    }

    /// Whether the agent is stopping and leaves its containers running.
    pub(super) fn has_left(&self) -> bool {
        self.state().has_left
    }

    /// Copies the output of a container and reports its end.
    async fn copy_until_end(
        self: Arc<Self>,
        spec: Arc<LaunchSpec>,
        copier: Arc<Copier>,
        attached: Option<Attached>,
        networks: JoinedNetworks,
    ) {
        let name = self.engine_name(&spec.container_id);
        let (ended, has_ended) = watch::channel(false);
        let is_whole = attached.as_ref().is_some_and(|attached| attached.is_whole);
        // Dropping the set stops the copying.
        let mut output = JoinSet::new();
        output.spawn({
            let (shared, copier, name) = (Arc::clone(&self), Arc::clone(&copier), name.clone());
            async move { copier.run(&shared.engine, &name, attached, has_ended).await }
        });
        let (exit, out_of_memory, at) = match self.is_shared_with_user(&spec) {
            true => Box::pin(self.wait_for_shared_end(&spec.container_id, &name)).await,
            false => self.wait_for_end(&spec.container_id, &name).await,
        };
        drop(networks);
        let Some(running) = self.state().running.remove(&spec.container_id) else {
            // The agent has cancelled the launch or is stopping, and expects no event.
            return;
        };
        // The program did not choose this end, so its service starts again whatever its restart policy is.
        let exit = if running.is_cut_off { Exit::Lost } else { exit };
        self.end_cut_off_containers(&spec);
        ended.send_replace(true);
        // All output must be in the sandbox before the agent learns of the end.
        let is_complete = if exit == Exit::Lost && self.health.has_outage() {
            false
        } else if !is_whole && self.is_shared_with_user(&spec) {
            output.shutdown().await;
            let rest = copier.until(at);
            rest.finish(Box::pin(rest.run(&self.engine, &name, None, ended.subscribe()))).await
        } else {
            copier.finish(async { drop(output.join_next().await) }).await
        };
        if let (Exit::Restarting(_), Some(place)) = (exit, place_of(&spec)) {
            self.state().restarting.insert(place);
        }
        if !is_complete {
            tracing::warn!(container = %name, "the end of a container's output is missing");
        }
        self.release_container(&spec.container_id);
        // Sending fails if the agent has ended, and then the event does not matter.
        let _ = self.events.send(ContainerEvent::Exited {
            container_id: spec.container_id.clone(),
            exit,
            at,
            out_of_memory,
        });
        archives::remove_mounted_files(&spec).await;
    }

    /// Where a container's output goes.
    pub(super) fn target(&self, spec: &LaunchSpec, account: Option<Account>) -> logs::Target {
        logs::Target {
            sandbox: spec.sandbox.clone(),
            account,
            checkpoint: self.checkpoint_file(&spec.container_id),
            rotation: self.config.rotation,
            earlier_output_until: self
                .kept_run(&spec.container_id)
                .and_then(|run| run.earlier_output_until()),
            own_output_until: None,
        }
    }

    pub(super) fn checkpoint_file(&self, container_id: &ContainerId) -> PathBuf {
        self.config.log_checkpoint_dir.join(container_id.as_str())
    }

    async fn signal(&self, container_id: &ContainerId, signal: Signal) -> Result<(), EngineError> {
        let Some(running) = self.running(container_id) else { return Ok(()) };
        match signal {
            Signal::Term => self.run_pre_stop(&running).await,
            Signal::Kill => self.wait_for_pre_stop(&running).await,
        }
        let term = running.stop_signal.as_deref().unwrap_or("SIGTERM");
        self.send_signal(container_id, if signal == Signal::Term { term } else { "SIGKILL" }).await
    }

    /// Sends a signal to the first process of a container. The engine does so, which may run on another machine.
    async fn send_signal(&self, container_id: &ContainerId, name: &str) -> Result<(), EngineError> {
        if self.kept_run(container_id).is_some_and(|run| run.has_ended) {
            // The container may run for the next task.
            return Ok(());
        }
        self.state().running.entry(container_id.clone()).and_modify(|running| running.is_signalled = true);
        let options = KillContainerOptionsBuilder::new().signal(name).build();
        let through_engine = async {
            let client = self.engine.client().await?;
            // The container may have ended in the meantime.
            if_applicable(client.kill_container(&self.engine_name(container_id), Some(options)).await)
        };
        tokio::select! {
            biased;
            true = self.signal_during_outage(container_id, name) => Ok(()),
            sent = Box::pin(through_engine) => sent,
        }
    }

    /// The way into a running container.
    pub(super) async fn commands(&self, running: &Running) -> Result<ContainerCommands, EngineError> {
        Ok(ContainerCommands {
            client: self.engine.client().await?.clone(),
            name: self.engine_name(&running.spec.container_id),
            engine_id: running.probe_target.engine_id.clone(),
        })
    }
}

/// When a container was started last.
pub(super) fn started_at(found: &ContainerInspectResponse) -> Option<Timestamp> {
    Timestamp::parse_rfc3339(found.state.as_ref()?.started_at.as_deref()?).ok()
}

/// Whether a container runs, or is paused.
pub(super) fn is_running(found: &ContainerInspectResponse) -> bool {
    found.state.as_ref().is_some_and(|state| state.running == Some(true))
}

/// Measures what a container uses. `None` if its processes are not visible on this machine. Blocks.
fn measure(running: &Running, at: Timestamp) -> Option<ContainerStatistics> {
    let target = &running.probe_target;
    let pid = i32::try_from(target.own(target.pid?)?).ok()?;
    Some(ContainerStatistics::new(&running.spec, usage::of(pid, &target.engine_id)?, at))
}

/// Describes a running container for the agent.
fn started(
    spec: &LaunchSpec,
    found: &ContainerInspectResponse,
    settings: Option<&NetworkSettings>,
) -> Started {
    let pid = found.state.as_ref().and_then(|state| state.pid).filter(|pid| *pid > 0);
    let mode = found.host_config.as_ref().and_then(|host| host.network_mode.as_deref()).unwrap_or_default();
    let networks = settings.and_then(|settings| settings.networks.as_ref());
    // The address in the first network of the task comes first.
    let mut ends: Vec<(&String, &EndpointSettings)> = networks.into_iter().flatten().collect();
    ends.sort_by_key(|(name, _)| (name.as_str() != mode, *name));
    let addresses = ends.into_iter().flat_map(|(_, end)| [&end.ip_address, &end.global_ipv6_address]);
    let addresses: Vec<String> = addresses.flatten().filter(|address| !address.is_empty()).cloned().collect();
    let names = spec.container.iter().flat_map(|container| &container.network_infos);
    Started {
        pid: pid.and_then(|pid| u32::try_from(pid).ok()),
        addresses,
        network: names.filter_map(|network| network.name.clone()).next(),
        inspect: secrets::describe(found, &spec.secrets.variables),
    }
}

#[async_trait]
impl Containerizer for DockerContainerizer {
    async fn launch(&self, spec: LaunchSpec) -> Result<Started, LaunchFailure> {
        Box::pin(Arc::clone(&self.shared).launch_when_engine_runs(spec)).await
    }

    async fn cancel_launch(&self, container_id: ContainerId) -> Result<(), ContainerError> {
        let starting = self.shared.state().starting.get(&container_id).cloned();
        if let Some(starting) = starting {
            starting.send_replace(true);
            starting.closed().await;
        }
        // Without this entry, the background task does not report the end of the container.
        let runs = self.shared.state().running.remove(&container_id).is_some();
        if runs {
            self.shared.end_run(&container_id).await;
        }
        Ok(())
    }

    async fn signal(&self, container_id: ContainerId, signal: Signal) -> Result<(), ContainerError> {
        self.shared.signal(&container_id, signal).await.map_err(ContainerError::from)
    }

    async fn signal_first(
        &self,
        container_id: ContainerId,
        signal: nix::sys::signal::Signal,
    ) -> Result<(), ContainerError> {
        self.shared.send_signal(&container_id, signal.as_str()).await.map_err(ContainerError::from)
    }

    async fn probe(&self, container_id: ContainerId, what: Probe, timeout: Duration) -> ProbeResult {
        self.shared.probe(&container_id, &what, timeout).await
    }

    async fn probe_health(&self, container_id: ContainerId, what: Probe, timeout: Duration) -> ProbeResult {
        self.shared.probe_health(&container_id, &what, timeout).await
    }

    async fn statistics(&self, container_id: ContainerId) -> Option<ContainerStatistics> {
        let running = self.shared.running(&container_id)?;
        let at = self.shared.clock.now().wall;
        tokio::task::spawn_blocking(move || measure(&running, at)).await.ok().flatten()
    }

    async fn exec(&self, container_id: ContainerId, command: ExecCommand) -> Result<Session, ExecError> {
        let running = self.shared.running(&container_id).ok_or(ExecError::NotRunning)?;
        let commands = self.shared.commands(&running).await.map_err(ExecError::failed)?;
        Ok(commands.exec(command).await?.ending_with_output())
    }

    async fn attach(&self, container_id: ContainerId) -> Result<Attachment, AttachError> {
        let running = self.shared.running(&container_id).ok_or(AttachError::NotRunning)?;
        if !running.has_terminal {
            return Err(AttachError::NoTerminal);
        }
        let commands = self.shared.commands(&running).await.map_err(AttachError::failed)?;
        let attached = terminal_stream::attach(&commands.name, true).await;
        let (input, output) = attached.map_err(AttachError::failed)?;
        Ok(Attachment { input, output, control: Arc::new(commands) })
    }

    async fn recover(
        &self,
        agent_id: Option<AgentId>,
        known: Vec<LaunchSpec>,
    ) -> Result<Vec<Survivor>, ContainerError> {
        Arc::clone(&self.shared).recover(agent_id, known).await.map_err(ContainerError::from)
    }

    async fn remove_ended(&self, container_id: ContainerId) -> Result<(), ContainerError> {
        logs::forget(&self.shared.checkpoint_file(&container_id))
            .map_err(|error| ContainerError::System(error.to_string()))?;
        let obsolete = self.shared.forget_run(&container_id).await?;
        let Some(name) = obsolete else { return Ok(()) };
        let removed = Arc::clone(&self.shared).remove_ended(name).await;
        self.shared.vacated.note_removal();
        removed.map_err(ContainerError::from)
    }

    async fn prune(&self, request: Prune) -> Result<Pruned, ContainerError> {
        let pruned = self.shared.prune(&request).await;
        self.shared.vacated.note_removal();
        pruned.map_err(ContainerError::from)
    }

    async fn keep_inputs(&self, inputs: ReleaseInputs) -> Result<MissingInputs, ContainerError> {
        Ok(Box::pin(self.shared.keep_inputs(&inputs)).await?)
    }

    async fn call_images(&self, call: ImageCall) -> Result<ImageReply, ContainerError> {
        Ok(self.shared.poll_image_call(call).await?)
    }

    async fn remove_volume(&self, name: String) -> Result<(), ContainerError> {
        volumes::remove_of_project(self.shared.engine.client().await?, &name)
            .await
            .map_err(|error| ContainerError::Engine(error.to_string()))
    }

    fn detach(&self) {
        let mut state = self.shared.state();
        self.shared.networks.stop_sweeper();
        state.has_left = true;
        state.running.clear();
        state.trackers.abort_all();
    }

    async fn power_off(&self, timeout: Duration) -> Result<(), ContainerError> {
        self.detach();
        let late = |_| {
            ContainerError::TimedOut(format!("containers are still running after {} s", timeout.as_secs()))
        };
        tokio::time::timeout(timeout, self.shared.power_off())
            .await
            .map_err(late)?
            .map_err(ContainerError::from)
    }

    async fn destroy_all(&self, timeout: Duration) -> Result<(), ContainerError> {
        match tokio::time::timeout(timeout, self.shared.destroy_all()).await {
            Ok(done) => done.map_err(|problem| {
                ContainerError::Engine(format!("cannot remove all of this agent's containers: {problem}"))
            }),
            Err(_) => Err(ContainerError::TimedOut(format!(
                "cannot remove all of this agent's containers within {} s",
                timeout.as_secs()
            ))),
        }
    }
}
