//! Starts an agent's containerizers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use mesita_agent::containerizer::{
    self, Containerizer, ContainerizerError, Events, FakeContainerizer, Launcher, ProcessContainerizer,
    Rotation,
};
use mesita_agent::core::container::Kind;
use mesita_api::config::{Executor, NodeConfig};
use mesita_os::namespaces::HostNamespaces;

use super::StartError;
use super::agents::store_name;
use super::cluster_link::ClusterLink;
use super::master::Environment;

/// The nodes in the service directory.
#[cfg(feature = "docker")]
#[derive(Debug)]
struct KnownNodes(mesita_network::discovery::run::Handle);

#[cfg(feature = "docker")]
impl mesita_docker::containerizer::NodeAddresses for KnownNodes {
    fn list(&self) -> Vec<IpAddr> {
        use mesita_api::discovery::DirectoryChange;

        let mut addresses = Vec::new();
        for change in self.0.list() {
            match change {
                DirectoryChange::Agent(agent) => {
                    let peer = agent.peer_address.as_ref().and_then(|text| text.parse().ok());
                    addresses.extend(
                        agent.address.into_iter().chain(peer.map(|at: std::net::SocketAddr| at.ip())),
                    );
                }
                DirectoryChange::Masters(masters) => {
                    addresses.extend(masters.iter().filter_map(|one| one.address))
                }
                _ => {}
            }
        }
        addresses
    }
}

/// Chooses the launcher, which is the parent of process tasks. If tasks must not outlive this node, it also ends
/// those that outlived an earlier node.
async fn launcher_of(
    config: &NodeConfig,
    tasks_outlive: bool,
    directory: std::path::PathBuf,
) -> Result<Launcher, StartError> {
    match config.launcher_path.clone() {
        Some(program) if tasks_outlive => Ok(Launcher::OutlivesAgent { program, directory }),
        Some(program) => {
            ProcessContainerizer::end_outliving(program.clone(), &directory).await?;
            Ok(Launcher::EndsWithAgent(program))
        }
        None if tasks_outlive || directory.exists() => Err(StartError::NoLauncher),
        None => Ok(Launcher::Thread),
    }
}

/// Ends processes in the directory of an agent that an earlier node left because it was killed.
async fn end_leftover_processes(home: &std::path::Path) -> Result<(), StartError> {
    let failed = |problem: String| ContainerizerError::Left { place: home.to_owned(), problem };
    let of = home.to_owned();
    let ended = tokio::task::spawn_blocking(move || containerizer::end_strays(|path| path.starts_with(&of)));
    let ended =
        ended.await.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))?;
    if !ended.is_empty() {
        tracing::warn!(directory = %home.display(), count = ended.len(), "stopped processes left behind by a previous node");
    }
    Ok(())
}

pub(super) async fn start_containerizers(
    environment: &Environment,
    link: &ClusterLink,
    agent: usize,
    host: IpAddr,
    events: Events,
) -> Result<BTreeMap<Kind, Arc<dyn Containerizer>>, StartError> {
    let Environment { config, data, .. } = environment;
    let (tasks_outlive, notes) = (environment.tasks_outlive(), data.agent_notes(agent));
    let mut all: BTreeMap<Kind, Arc<dyn Containerizer>> = BTreeMap::new();
    let rotation = Rotation { max_bytes: config.log_file_bytes, older_files: config.older_log_files };
    if config.executor == Executor::Process {
        let launcher = launcher_of(config, tasks_outlive, notes.join("launcher")).await?;
        if !tasks_outlive && !data.is_ephemeral() {
            end_leftover_processes(&data.root().join(store_name(agent))).await?;
        }
        let process = ProcessContainerizer::start(launcher, events.clone())
            .await?
            .with_rotation(rotation)
            .with_service_network(link.services.clone());
        all.insert(Kind::Process, Arc::new(process));
    }
    #[cfg(feature = "docker")]
    {
        use mesita_docker::containerizer::{DataOwner, DockerConfig, DockerContainerizer};

        let docker_config = DockerConfig {
            publish: host,
            // On several machines, a published port leads to its service on each of them, as with Docker compose.
            publish_projects: if link.services.is_some() {
                std::net::Ipv4Addr::UNSPECIFIED.into()
            } else {
                host
            },
            owner: DataOwner { directory: data.root().to_owned(), is_temporary: data.is_ephemeral() },
            log_checkpoint_dir: notes,
            run_id: config.run_id.clone(),
            allowed: config.docker.clone(),
            is_node: config.peers.is_some(),
            sharing: config.engine_sharing,
            rotation,
            services: link.services.clone(),
            roles: link.proxy.clone().map(|proxy| Arc::new(proxy) as _),
            nodes: link.cluster_ip.map(|_| Arc::new(KnownNodes(environment.directory.clone())) as _),
            dns: environment.container_dns.clone(),
        };
        let docker = DockerContainerizer::new(docker_config, events, environment.archives.get().cloned());
        #[cfg(feature = "tls")]
        environment.worker.add_containerizer(&docker);
        all.insert(Kind::Docker, Arc::new(docker));
    }
    #[cfg(not(feature = "docker"))]
    {
        let _ = (host, events, &environment.container_dns, &environment.archives);
        if config.executor == Executor::Docker {
            return Err(StartError::NoDocker);
        }
    }
    Ok(all)
}

/// The containerizer of an agent on a virtual host. It has none for Docker, whose containers would bypass the host's network.
pub(super) async fn start_on_host(
    config: &NodeConfig,
    host: HostNamespaces,
    events: Events,
) -> Result<BTreeMap<Kind, Arc<dyn Containerizer>>, StartError> {
    let rotation = Rotation { max_bytes: config.log_file_bytes, older_files: config.older_log_files };
    let process = ProcessContainerizer::start_on_host(host, events).await?.with_rotation(rotation);
    Ok([(Kind::Process, Arc::new(process) as _)].into())
}

/// The fake containerizers of an agent. After a restart the agent gets the same ones back, with their running tasks.
pub(super) fn fakes(
    had: &mut BTreeMap<Kind, Arc<FakeContainerizer>>,
    events: &Events,
) -> BTreeMap<Kind, Arc<dyn Containerizer>> {
    let fakes = [Kind::Process, Kind::Docker].map(|kind| {
        let fake = had.entry(kind).or_insert_with(|| Arc::new(FakeContainerizer::new(events.clone())));
        fake.report_to(events.clone());
        (kind, Arc::clone(fake) as Arc<dyn Containerizer>)
    });
    fakes.into()
}
