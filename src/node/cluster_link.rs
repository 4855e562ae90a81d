//! Connects a node to the rest of its cluster: its agents to the leading master, its directory to that of the leader,
//! and its tasks to those of other nodes.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use mesita_api::config::Executor;
#[cfg(feature = "tls")]
use mesita_api::config::PeerConfig;
use mesita_api::interfaces::{AddressLender, DirectorySource, ServiceNetwork};
#[cfg(feature = "tls")]
use mesita_base::address::host_port;
use mesita_base::spawn::BackgroundJobs;
use mesita_network::proxy::run::Handle as Proxy;
#[cfg(feature = "tls")]
use tokio::net::TcpListener;

use super::agents::MasterConnection;
use super::error::StartError;
#[cfg(feature = "tls")]
use super::listen;
use super::master::{Environment, RunningMaster};
use super::traffic::Traffic;
use super::wires::FaultyNetwork;
#[cfg(feature = "tls")]
use crate::membership::{ApiTokens, LeaderFromAgentNode, TokenSource};

/// The links of a node to its cluster.
pub(super) struct ClusterLink {
    /// Connects the agents to the leading master.
    pub(super) master: MasterConnection,
    /// The address at which other nodes reach this host. `None` if there are no other nodes.
    pub(super) cluster_ip: Option<IpAddr>,
    /// Who may use the APIs of the agents. `None`: the rules for a cluster of one user apply.
    pub(super) access: Option<mesita_server::Access>,
    /// The listener for other nodes.
    pub(super) peer: Option<SocketAddr>,
    /// `host:port` of that listener as the agents report it to the master. `None` if a master of this node announces
    /// it.
    pub(super) peer_address: Option<String>,
    /// Forwards connections to services. `None` if there is nothing to forward.
    pub(super) proxy: Option<Proxy>,
    /// Leads containers to services on other nodes. `None` if there are no other nodes.
    pub(super) services: Option<Arc<dyn ServiceNetwork>>,
}

/// Connects a node, whose masters run already, to its cluster.
pub(super) async fn connect(
    jobs: &mut BackgroundJobs,
    environment: &Environment,
    masters: &[Option<RunningMaster>],
    network: &FaultyNetwork,
) -> Result<(ClusterLink, Traffic), StartError> {
    let (mut link, source) = match masters.iter().flatten().next() {
        Some(master) => (of_master(environment, master, network), Arc::clone(&master.directory_source)),
        None => masters_elsewhere(jobs, environment).await?,
    };
    let traffic = Traffic::start(jobs, environment, &mut link).await;
    // Hundreds of clusters with faults may share a process, so they have neither virtual addresses nor an ingress.
    let master = masters.iter().flatten().next().filter(|_| environment.config.executor != Executor::Fake);
    if let Some(master) = master.filter(|_| link.proxy.is_none()) {
        link.proxy
            .insert(Proxy::for_replicas(master.registry.id(), address_lender(environment)))
            .start(jobs, Arc::new(environment.directory.clone()));
    }
    environment.directory.follow(jobs, source);
    Ok((link, traffic))
}

#[cfg(feature = "docker")]
fn address_lender(Environment { config, data, .. }: &Environment) -> Option<Arc<dyn AddressLender>> {
    use mesita_docker::containerizer::{DataOwner, owner_labels};

    let owner = DataOwner { directory: data.root().to_owned(), is_temporary: data.is_ephemeral() };
    Some(Arc::new(mesita_faults::AddressRelays(owner_labels(&owner, config.run_id.as_deref()))))
}

#[cfg(not(feature = "docker"))]
fn address_lender(_: &Environment) -> Option<Arc<dyn AddressLender>> {
    None
}

fn of_master(environment: &Environment, master: &RunningMaster, network: &FaultyNetwork) -> ClusterLink {
    if environment.config.allows_fault_injection {
        let (leading, journal) = (environment.leading.clone(), environment.journal.clone());
        return ClusterLink {
            master: MasterConnection::Faulty(leading, network.clone(), journal),
            cluster_ip: None,
            access: None,
            peer: master.peer,
            peer_address: None,
            proxy: None,
            services: None,
        };
    }
    // Without other nodes, the proxy only serves virtual addresses and replicas.
    let proxy = master.proxy.clone().or_else(|| {
        let runs_tasks = environment.config.executor != Executor::Fake;
        runs_tasks.then(|| Proxy::of_single_node(master.registry.id(), address_lender(environment)))
    });
    ClusterLink {
        master: MasterConnection::Direct(Arc::clone(&master.leader_connector)),
        cluster_ip: master.peer.map(|at| at.ip()),
        access: master.access.clone(),
        peer: master.peer,
        peer_address: None,
        proxy,
        services: master.proxy.clone().map(|proxy| Arc::new(proxy) as _),
    }
}

/// Connects a node without masters to those of its cluster. Also returns the source of its directory.
async fn masters_elsewhere(
    jobs: &mut BackgroundJobs,
    environment: &Environment,
) -> Result<(ClusterLink, Arc<dyn DirectorySource>), StartError> {
    #[cfg(feature = "tls")]
    if let Some(peers) = &environment.config.peers {
        let data = &environment.data;
        let clock = Arc::new(mesita_base::clock::SystemClock::new());
        let connector = LeaderFromAgentNode::start(jobs, peers, data.root(), &clock).await?;
        super::archives::of_agent_node(jobs, environment, &connector)?;
        let cluster_ip = connector.own_address().await;
        environment.credentials.get_or_init(|| connector.credentials());
        let proxy = Proxy::new(connector.other_nodes());
        let listener = listen_for_nodes(peers, cluster_ip).await?;
        let peer = listen::address_of(&listener, "peer")?;
        connector.serve_tasks(
            jobs,
            listener,
            Arc::new(proxy.clone()),
            Arc::new(environment.sessions.clone()),
            Arc::new(environment.worker.clone()),
        )?;
        let host = listen::advertised(peers.advertise.as_ref(), peer);
        let tokens = ApiTokens::open(data.root(), TokenSource::Elsewhere(connector.requires_api_tokens()))?;
        let link = ClusterLink {
            master: MasterConnection::Direct(Arc::clone(&connector) as _),
            cluster_ip,
            access: Some(mesita_server::Access::Tokens(Arc::new(tokens))),
            peer: Some(peer),
            peer_address: Some(host_port(&host, peer.port())),
            services: Some(Arc::new(proxy.clone())),
            proxy: Some(proxy),
        };
        return Ok((link, connector));
    }
    let _ = (jobs, environment);
    Err(StartError::NoMasters)
}

/// Binds the listener of a node without masters. Unless the configuration insists on an address, others reach it where
/// the masters do.
#[cfg(feature = "tls")]
async fn listen_for_nodes(peers: &PeerConfig, own_ip: Option<IpAddr>) -> Result<TcpListener, StartError> {
    let mut listen = peers.listen;
    if let Some(ip) = own_ip.filter(|_| !listen.required) {
        listen.address.set_ip(ip);
    }
    listen::bind(listen, "peer").await
}
