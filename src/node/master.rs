//! Starts one of a node's masters: its registry member, the Mesos master, the service framework and the API servers.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use futures_util::FutureExt as _;
use mesita_agent::containerizer::KeptArchives;
use mesita_api::config::{Advertise, Executor, Listen, NodeConfig};
use mesita_api::interfaces::volumes::{LaunchGuard, NodeWorkers};
use mesita_api::interfaces::{
    ContainerDns, Diagnostics, FaultApi, MetricsApi, NamesApi, SchedulerApi, TaskNetwork,
};
use mesita_base::clock::SystemClock;
use mesita_base::rng::Rng;
use mesita_base::spawn::{BackgroundJobs, Fatal};
use mesita_crypto::secrets::SecretKeys;
use mesita_faults::InjectedFaults;
use mesita_marathon::run::Prober;
use mesita_network::discovery;
use mesita_network::proxy::run::Handle as Proxy;
use mesita_registry::run::{Leadership, Registry};
#[cfg(feature = "tls")]
use mesita_volumes::worker::{ClusterAccess, Worker};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use super::damage::{Copies, explain, explain_store};
use super::data::Data;
use super::dns::Dns;
use super::error::StartError;
use super::event_records::EventRecords;
use super::flags;
use super::in_process_leader::{InProcessLeader, MasterApis};
use super::journal::{Journal, What};
use super::listen::{self, BoundListeners};
use super::master_links::{ApiSetup, LeaderLink, MasterGroup, RegistrySetup, keep_address, registry_setup};
use super::metrics::{FaultMetrics, LogMetrics, MeasuredParts, SharedParts};
use super::sessions::{MasterSessions, NodeSessions};
use super::start::serve;
use super::virtual_hosts::HostDialer;
#[cfg(feature = "tls")]
use super::worker_node::OwnNode;
use crate::membership::{ClusterOperations, NodeReports, Schedule};

/// What the masters and agents of a node need to start.
pub(super) struct Environment {
    pub(super) config: NodeConfig,
    pub(super) data: Data,
    pub(super) cluster_id: String,
    pub(super) master_group: Option<MasterGroup>,
    pub(super) leading: InProcessLeader,
    /// One per master.
    pub(super) clocks: Vec<Arc<SystemClock>>,
    pub(super) failures: mpsc::UnboundedSender<Fatal>,
    pub(super) agent_attributes: crate::AgentAttributes,
    /// The agents' virtual hosts. `None` if their tasks run directly on this machine.
    pub(super) machines: Option<mesita_hosts::Machines>,
    /// Listeners that the program around this node has bound.
    pub(super) bound_listeners: Mutex<BoundListeners>,
    /// The addresses of each master's Mesos and Marathon APIs. A master that starts again listens there again.
    pub(super) bound: Mutex<BTreeMap<usize, (SocketAddr, SocketAddr)>>,
    pub(super) journal: Journal,
    /// The keys of the secret store, which all masters of this node share.
    pub(super) secret_keys: SecretKeys,
    /// What runs in the cluster.
    pub(super) directory: discovery::run::Handle,
    /// Leads sessions into the tasks of this node.
    pub(super) sessions: NodeSessions,
    /// Works on the volumes of this node, and reaches those of others.
    #[cfg(feature = "tls")]
    pub(super) worker: Worker,
    /// The names that the DNS server of this node knows, if it has one.
    pub(super) names: Option<Arc<dyn NamesApi>>,
    /// Lets containers ask that server.
    pub(super) container_dns: Option<Arc<dyn ContainerDns>>,
    /// The metrics of the parts that the node has once.
    pub(super) shared_parts: Arc<SharedParts>,
    /// What other nodes report to the masters of this one.
    pub(super) node_reports: NodeReports,
    /// The images and files that the masters keep for the agents. Unset if other machines cannot join the cluster.
    pub(super) archives: Arc<OnceLock<Arc<dyn KeptArchives>>>,
    /// The identity of the node, if there are other nodes.
    #[cfg(feature = "tls")]
    pub(super) credentials: OnceLock<mesita_transport::Credentials>,
    /// What the listeners share if other machines cannot join the cluster.
    pub(super) own_cluster: Arc<mesita_server::OwnCluster>,
    /// The faults that tests inject over HTTP. `None` if other machines can join the cluster.
    pub(super) injected_faults: Option<InjectedFaults>,
}

impl Environment {
    pub(super) fn new(
        config: NodeConfig,
        data: Data,
        bound_listeners: BoundListeners,
        failures: mpsc::UnboundedSender<Fatal>,
        dns: &Dns,
    ) -> Result<Self, StartError> {
        let secret_keys = SecretKeys::open(data.root()).map_err(StartError::at(data.root()))?;
        let leading = InProcessLeader::default();
        let (journal, directory) = (Journal::new(), discovery::run::Handle::default());
        let (sessions, shared_parts) =
            (NodeSessions::new(directory.clone(), config.docker.privileged), Arc::new(SharedParts::new(dns)));
        Ok(Self {
            own_cluster: Arc::new(mesita_server::OwnCluster::new(data.root())),
            injected_faults: super::fault_hooks::api::of_node(&config, &data, &leading, &journal),
            data,
            cluster_id: Rng::new(rand::random()).uuid().to_string(),
            master_group: MasterGroup::of(config.masters),
            leading,
            clocks: (0..config.masters).map(|_| Arc::new(SystemClock::new())).collect(),
            failures,
            agent_attributes: crate::AgentAttributes::new(),
            machines: None,
            bound_listeners: Mutex::new(bound_listeners),
            bound: Mutex::default(),
            journal,
            secret_keys,
            #[cfg(feature = "tls")]
            worker: Worker::new(Arc::new(OwnNode {
                sessions: sessions.clone(),
                parts: Arc::clone(&shared_parts),
            })),
            sessions,
            directory,
            names: dns.names.clone(),
            container_dns: dns.for_containers.clone(),
            shared_parts,
            node_reports: NodeReports::default(),
            archives: Arc::default(),
            #[cfg(feature = "tls")]
            credentials: OnceLock::new(),
            config,
        })
    }

    /// Lets sessions, orders for volumes and the API for faults reach the agents.
    pub(super) fn set_agents(&self, jobs: &mut BackgroundJobs, agents: &Arc<super::agents::Agents>) {
        self.sessions.set_agents(agents);
        if let Some(machines) = &self.machines {
            machines.set_agents(Arc::downgrade(agents) as _);
        }
        #[cfg(feature = "tls")]
        self.worker.start(
            jobs,
            ClusterAccess {
                credentials: self.credentials.get().cloned(),
                archives: self.archives.get().cloned(),
            },
            agents.work_directories(),
        );
        if let Some(faults) = &self.injected_faults {
            faults.set_agents(Arc::downgrade(agents) as _);
            jobs.spawn("faults", faults.clone().run(jobs.shutdown()));
        }
    }

    /// What checks the copies of volumes before the agents launch a task.
    pub(super) fn launch_guard(&self) -> Option<Arc<dyn LaunchGuard>> {
        #[cfg(feature = "tls")]
        return Some(Arc::new(self.worker.clone()));
        #[cfg(not(feature = "tls"))]
        None
    }

    /// The way to the volumes of all nodes.
    fn workers(&self) -> Option<Arc<dyn NodeWorkers>> {
        #[cfg(feature = "tls")]
        return Some(Arc::new(self.worker.clone()));
        #[cfg(not(feature = "tls"))]
        None
    }

    /// Whether tasks go on running when the node stops. They cannot in a temporary directory, which the node removes.
    pub(super) fn tasks_outlive(&self) -> bool {
        self.config.tasks_outlive && !self.data.is_ephemeral()
    }

    fn listens(&self, number: usize) -> (Listen, Listen) {
        let bound = self.bound.lock().unwrap_or_else(PoisonError::into_inner).get(&number).copied();
        match bound {
            Some((master, marathon)) => {
                (Listen { address: master, required: true }, Listen { address: marathon, required: true })
            }
            None => (listen_of(self.config.master, number), listen_of(self.config.marathon, number)),
        }
    }

    /// The listeners of one master for the Mesos and Marathon APIs. `None` for a node without sockets.
    async fn bind(&self, number: usize) -> Result<Option<(TcpListener, TcpListener)>, StartError> {
        if !self.config.sockets {
            return Ok(None);
        }
        let (master, marathon) = {
            let mut bound_listeners = self.bound_listeners.lock().unwrap_or_else(PoisonError::into_inner);
            (bound_listeners.masters.remove(&number), bound_listeners.marathons.remove(&number))
        };
        let (master_listen, marathon_listen) = self.listens(number);
        let master = listen::adopt_or_bind(master, master_listen, "master").await?;
        Ok(Some((master, listen::adopt_or_bind(marathon, marathon_listen, "marathon").await?)))
    }

    /// The data of one master.
    pub(super) fn data_of(&self, number: usize) -> Data {
        match self.master_group {
            Some(_) => self.data.of_master(number),
            None => self.data.share(),
        }
    }

    fn copies(&self) -> Copies {
        if self.config.peers.is_some() { Copies::Nodes } else { Copies::None }
    }
}

/// A running master.
pub(super) struct RunningMaster {
    pub(super) jobs: BackgroundJobs,
    pub(super) registry: Registry,
    pub(super) leader: Arc<dyn LeaderLink>,
    /// The addresses of its Mesos API and its Marathon API.
    pub(super) addresses: Option<(SocketAddr, SocketAddr)>,
    /// The address to which other nodes connect.
    pub(super) peer: Option<SocketAddr>,
    /// Who may use the APIs of this node. `None`: the rules for a cluster of one user apply.
    pub(super) access: Option<mesita_server::Access>,
    /// Forwards connections to services on other nodes. `None` if there are no other nodes.
    pub(super) proxy: Option<Proxy>,
}

impl RunningMaster {
    /// Ends the master as a crash would: it notifies no other node, and loses all state that is not on the disk.
    pub(super) async fn crash(self, deadline: std::time::Duration) -> bool {
        drop(self.registry);
        self.jobs.crash(deadline).await
    }

    /// Starts the master with this number. Returns when its listeners accept connections; several masters may still
    /// be electing a leader.
    pub(super) async fn start(environment: &Environment, number: usize) -> Result<Self, StartError> {
        let config = &environment.config;
        let data = environment.data_of(number);
        let mut jobs = BackgroundJobs::of_part(environment.failures.clone(), data.registry_name());
        let listeners = environment.bind(number).await?;
        let addresses = listeners.as_ref().map(addresses_of).transpose()?;
        if let Some(addresses) = addresses {
            environment.bound.lock().unwrap_or_else(PoisonError::into_inner).insert(number, addresses);
        }
        let known_at = addresses.unwrap_or((listen::NO_ADDRESS, listen::NO_ADDRESS));
        let RegistrySetup { registry_config, others, peer_listener } =
            registry_setup(environment, number, known_at).await?;
        let (id, peer) = (registry_config.id, peer_listener.address());
        let (root, copies) = (data.root().to_owned(), environment.copies());
        let store = data.registry_store().map_err(|error| explain_store(error, &root, copies))?;
        let clock = &environment.clocks[number];
        let registry = Registry::start(&mut jobs, store, registry_config, others, Arc::clone(clock)).await;
        let registry = registry.map_err(|error| explain(error, &root, copies))?;
        keep_address(config, &root)?;
        start_snapshots(&mut jobs, environment, &registry, clock);

        let (master, diagnostics) = start_master(&mut jobs, config, &registry, clock, known_at.0, &root);
        let scheduler: Arc<dyn SchedulerApi> = Arc::clone(&master) as _;
        let proxy = peer_listener.proxy();
        let prober = prober(environment, proxy.as_ref());
        let service = start_services(&mut jobs, prober, &registry, &master, clock, known_at.1, environment);
        let metrics = metrics(environment, number, &registry, &master, &service);
        let release_routes = tags_router(environment, &registry, &master);
        let reports = environment.node_reports.clone();
        let apis = MasterApis {
            registry: registry.clone(),
            scheduler: Arc::clone(&scheduler),
            operator: Arc::clone(&master) as _,
            connector: Arc::clone(&master) as _,
            tasks: Arc::clone(&master) as _,
            history: Arc::clone(&master) as _,
            readiness: Arc::clone(&service) as _,
            service_status: Arc::clone(&service) as _,
            marathon: service,
            #[cfg(feature = "tls")]
            uploads: Default::default(),
            cluster: Arc::new(ClusterOperations::new(registry.clone(), master, Arc::clone(clock), reports)),
        };
        #[cfg(feature = "tls")]
        let release_routes =
            release_routes.merge(super::leader_jobs::start(&mut jobs, environment, &apis, clock));
        environment.leading.put(id, apis);

        // The scheduler API redirects its clients to the leader. The other APIs pass requests on to the leader.
        let leading = Arc::new(environment.leading.clone());
        let router = mesita_server::router(scheduler, leading.clone(), leading.clone(), leading.clone())
            .merge(start_page_and_faults(&mut jobs, environment))
            .merge(mesita_server::history_router(leading))
            .merge(sessions_router(environment, &registry))
            .merge(release_routes)
            .merge(events_router(&registry, clock))
            .merge(mesita_server::metrics_router(metrics, "/master"))
            .merge(mesita_server::names_router(environment.names.clone()));
        let router = mesita_server::with_diagnostics(router, mesita_server::OwnProcess::Master(diagnostics));
        let ApiSetup { router, leader, access } =
            peer_listener.open(&mut jobs, &registry, environment, router).await?;
        if config.allows_fault_injection {
            let journal = environment.journal.clone();
            jobs.spawn("journal", watch_leadership(registry.watch_leadership(), number, journal));
        }
        if let Some(listeners) = listeners {
            serve_on_both(&mut jobs, listeners, router, environment, access.as_ref());
        }
        Ok(Self { jobs, registry, leader, addresses, peer, access, proxy })
    }
}

/// Each port of a master has all its APIs.
fn serve_on_both(
    jobs: &mut BackgroundJobs,
    (master, marathon): (TcpListener, TcpListener),
    router: axum::Router,
    environment: &Environment,
    access: Option<&mesita_server::Access>,
) {
    serve(jobs, "master server", master, router.clone(), environment, access.cloned(), pending());
    let router = mesita_server::at_marathon_port(router);
    serve(jobs, "marathon server", marathon, router, environment, access.cloned(), pending());
}

fn addresses_of(
    (master, marathon): &(TcpListener, TcpListener),
) -> Result<(SocketAddr, SocketAddr), StartError> {
    Ok((listen::address_of(master, "master")?, listen::address_of(marathon, "marathon")?))
}

/// Starts the job that writes snapshots of the registry, if the node keeps its data.
fn start_snapshots(
    jobs: &mut BackgroundJobs,
    environment: &Environment,
    registry: &Registry,
    clock: &Arc<SystemClock>,
) {
    if let Some(settings) = environment.config.snapshots.filter(|_| !environment.data.is_ephemeral()) {
        let directory = environment.data.root().join("snapshots");
        let (registry, clock) = (registry.clone(), Arc::clone(clock));
        let schedule = Schedule { registry, directory, settings, clock };
        jobs.spawn("snapshots", schedule.run(jobs.shutdown()));
    }
}

/// Starts the job that keeps open web pages up to date. Returns the routes of the page, and those for faults if the
/// cluster takes them.
fn start_page_and_faults(jobs: &mut BackgroundJobs, environment: &Environment) -> axum::Router {
    let leading = Arc::new(environment.leading.clone());
    let faults = environment.injected_faults.clone().map(|faults| Arc::new(faults) as Arc<dyn FaultApi>);
    let page = mesita_server::Page::new(Arc::clone(&leading) as _, Arc::clone(&leading) as _, leading);
    let page = page.with_faults(faults.clone());
    let router = page.router();
    jobs.spawn("web UI", page.run(jobs.shutdown()).map(Ok));
    faults.map(mesita_server::faults_router).into_iter().fold(router, axum::Router::merge)
}

/// The routes that lead clients into tasks, and to the files of backups.
fn sessions_router(environment: &Environment, registry: &Registry) -> axum::Router {
    let sessions = mesita_server::sessions_router(Arc::new(MasterSessions {
        own: environment.sessions.clone(),
        registry: registry.clone(),
        #[cfg(feature = "tls")]
        credentials: environment.credentials.get().cloned(),
    }));
    let Some(workers) = environment.workers() else { return sessions };
    let registry = registry.clone();
    let keys = environment.secret_keys.clone();
    let secrets: mesita_server::BackupSecretSource = Arc::new(move |store| {
        mesita_marathon::run::backup_secrets(registry.view().service().secrets(), &keys, store)
            .map_err(|error| mesita_api::ApiError::Invalid(error.to_string()))
    });
    sessions
        .merge(mesita_server::backup_files_router(Arc::clone(&workers)))
        .merge(mesita_server::backup_contents_router(workers, secrets))
}

/// The metrics of a master. The first one also shows those of the parts that the node has once.
fn metrics(
    environment: &Environment,
    number: usize,
    registry: &Registry,
    master: &Arc<mesita_master::run::Handle>,
    service: &Arc<mesita_marathon::run::Handle>,
) -> Arc<dyn MetricsApi> {
    let log = LogMetrics(registry.clone());
    let mut parts: Vec<Arc<dyn MetricsApi>> = vec![master.clone(), service.clone(), Arc::new(log)];
    if number == 0 {
        parts.push(environment.shared_parts.clone());
        parts.push(Arc::new(FaultMetrics(registry.clone(), environment.node_reports.clone())));
    }
    Arc::new(MeasuredParts(parts))
}

/// Starts the service framework. `address` is where this master answers `/v2`.
fn start_services(
    jobs: &mut BackgroundJobs,
    prober: Prober,
    registry: &Registry,
    master: &Arc<mesita_master::run::Handle>,
    clock: &Arc<SystemClock>,
    address: SocketAddr,
    environment: &Environment,
) -> Arc<mesita_marathon::run::Handle> {
    let master = mesita_marathon::run::MasterHandles {
        scheduler: master.clone(),
        operator: master.clone(),
        workers: environment.workers(),
        tags: tags(environment, registry, master),
        ports: super::port_check::machine_ports(&environment.config),
        #[cfg(feature = "tls")]
        check_secret: mesita_ingress::check_secret,
        #[cfg(not(feature = "tls"))]
        check_secret: |_, _| Ok(()),
    };
    let (registry, clock, keys) = (registry.clone(), Arc::clone(clock), environment.secret_keys.clone());
    let address = listen::advertised_api(environment.config.advertise.as_ref(), address);
    mesita_marathon::run::Handle::start(jobs, registry, master, clock, prober, address, keys)
}

/// What resolves the image tags of releases. `None` unless this is a node that others can join.
fn tags(
    environment: &Environment,
    registry: &Registry,
    master: &Arc<mesita_master::run::Handle>,
) -> Option<mesita_marathon::run::Tags> {
    environment.config.peers.as_ref()?;
    let keys = environment.secret_keys.clone();
    Some(mesita_marathon::run::Tags { registry: registry.clone(), agents: master.clone(), keys })
}

fn events_router(registry: &Registry, clock: &Arc<SystemClock>) -> axum::Router {
    mesita_server::events_router(Arc::new(EventRecords::new(registry.clone(), Arc::clone(clock))))
}

fn tags_router(
    environment: &Environment,
    registry: &Registry,
    master: &Arc<mesita_master::run::Handle>,
) -> axum::Router {
    let tags = tags(environment, registry, master);
    tags.map(|tags| mesita_server::tags_router(Arc::new(tags))).unwrap_or_default()
}

/// Runs the health checks of the service framework. `proxy` leads them to the tasks of other nodes.
fn prober(environment: &Environment, proxy: Option<&Proxy>) -> Prober {
    if let Some(machines) = &environment.machines {
        return Prober::network(None).with_dialer(Arc::new(HostDialer(machines.clone())));
    }
    match environment.config.executor {
        Executor::Fake => Prober::Simulated,
        Executor::Process | Executor::Docker => {
            let prober = Prober::network(proxy.map(|proxy| Arc::new(proxy.clone()) as Arc<dyn TaskNetwork>));
            #[cfg(feature = "docker")]
            let prober =
                prober.with_containers(Arc::new(mesita_docker::containerizer::ContainerPorts::default()));
            prober
        }
    }
}

/// Starts the Mesos master. Also returns its settings and its log. `directory` contains its data.
fn start_master(
    jobs: &mut BackgroundJobs,
    config: &NodeConfig,
    registry: &Registry,
    clock: &Arc<SystemClock>,
    address: SocketAddr,
    directory: &std::path::Path,
) -> (Arc<mesita_master::run::Handle>, Diagnostics) {
    let mut master_config = master_config(config, address);
    let flags = flags::of_master(config, &master_config, directory);
    master_config.flags = Arc::new(flags.clone());
    let diagnostics = Diagnostics::new(flags, "/master/log", config.log.clone());
    let (registry, clock) = (registry.clone(), Arc::clone(clock));
    let master = mesita_master::run::Handle::start(jobs, master_config, registry, clock, diagnostics.clone());
    (master, diagnostics)
}

/// The configuration of the Mesos master, with the address that it advertises.
fn master_config(config: &NodeConfig, address: SocketAddr) -> mesita_master::core::Config {
    let mut master_config = mesita_master::core::Config::new(address);
    master_config.hostname = listen::advertised(config.advertise.as_ref(), address);
    if let Some(Advertise { host, port: Some(port) }) = &config.advertise {
        master_config.port = *port;
        // `host` may be a name: then the master keeps the address of its listener.
        master_config.ip = host.parse().unwrap_or(master_config.ip);
    }
    if master_config.ip.is_unspecified() {
        // Clients cannot connect to the unspecified address (0.0.0.0).
        master_config.ip = mesita_os::host::address();
    }
    master_config.agent_unreachable_after = config.agent_unreachable_after;
    master_config.agent_reregister_timeout = config.agent_reregister_timeout;
    master_config
}

/// Records in the journal when a master starts and stops leading.
async fn watch_leadership(
    mut leadership: watch::Receiver<Leadership>,
    number: usize,
    journal: Journal,
) -> Result<(), Fatal> {
    let mut led = false;
    loop {
        let leads = matches!(*leadership.borrow_and_update(), Leadership::Leader { .. });
        if leads != led {
            journal.record(if leads { What::Leader(number) } else { What::Deposed(number) });
            led = leads;
        }
        // The sender is dropped when the master ends.
        if leadership.changed().await.is_err() {
            return Ok(());
        }
    }
}

/// Only the first master insists on the configured port. Later masters take the next free one.
fn listen_of(listen: Listen, number: usize) -> Listen {
    Listen { required: listen.required && number == 0, ..listen }
}
