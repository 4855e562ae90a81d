//! Starts the containerizers of an agent.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use mesita_agent::containerizer::{self, Containerizer, Events};
use mesita_agent::core::container::Kind;
use mesita_api::config::{Executor, NodeConfig};

use super::StartError;
use super::agents::Environment;

/// The directories of an agent.
pub(super) struct AgentDirectories<'a> {
    /// The data directory of the node.
    pub(super) directory: &'a std::path::Path,
    /// Whether the node removes that directory when it stops.
    pub(super) is_temporary: bool,
    /// The directory of this agent in it.
    pub(super) of_agent: &'a std::path::Path,
    /// The directory for the notes of its containerizers.
    pub(super) notes: std::path::PathBuf,
}

/// Chooses the launcher, which is the parent of process tasks. If tasks must not outlive this node, it also ends
/// those that outlived an earlier node.
async fn launcher_of(
    config: &NodeConfig,
    tasks_outlive: bool,
    directory: std::path::PathBuf,
) -> Result<containerizer::Launcher, StartError> {
    match config.launcher_path.clone() {
        Some(program) if tasks_outlive => Ok(containerizer::Launcher::OutlivesAgent { program, directory }),
        Some(program) => {
            containerizer::ProcessContainerizer::end_outliving(program.clone(), &directory).await?;
            Ok(containerizer::Launcher::EndsWithAgent(program))
        }
        None if tasks_outlive || directory.exists() => Err(StartError::NoLauncher),
        None => Ok(containerizer::Launcher::Thread),
    }
}

/// Ends processes in the directory of an agent that an earlier node left because it was killed.
async fn end_leftover_processes(home: &std::path::Path) -> Result<(), StartError> {
    let failed =
        |problem: String| containerizer::ContainerizerError::Left { place: home.to_owned(), problem };
    let of = home.to_owned();
    let ended = tokio::task::spawn_blocking(move || containerizer::end_strays(|path| path.starts_with(&of)));
    let ended =
        ended.await.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))?;
    if !ended.is_empty() {
        tracing::warn!(directory = %home.display(), count = ended.len(), "ended processes of an earlier node");
    }
    Ok(())
}

pub(super) async fn start_containerizers(
    environment: &Environment,
    tasks_outlive: bool,
    host: IpAddr,
    home: AgentDirectories<'_>,
    events: Events,
) -> Result<BTreeMap<Kind, Arc<dyn Containerizer>>, StartError> {
    let config = &environment.config;
    let mut all: BTreeMap<Kind, Arc<dyn Containerizer>> = BTreeMap::new();
    let rotation =
        containerizer::Rotation { max_bytes: config.log_file_bytes, older_files: config.older_log_files };
    if config.executor == Executor::Process {
        let launcher = launcher_of(config, tasks_outlive, home.notes.join("launcher")).await?;
        if !tasks_outlive && !home.is_temporary {
            end_leftover_processes(home.of_agent).await?;
        }
        let process = containerizer::ProcessContainerizer::start(launcher, events.clone())
            .await?
            .with_rotation(rotation)
            .with_service_network(environment.services.clone());
        all.insert(Kind::Process, Arc::new(process));
    }
    #[cfg(feature = "docker")]
    {
        let run_id = config.run_id.clone();
        let AgentDirectories { directory, is_temporary, notes, .. } = home;
        let owner = mesita_docker::containerizer::DataOwner { directory: directory.to_owned(), is_temporary };
        let docker_config = mesita_docker::containerizer::DockerConfig {
            publish: host,
            // On several machines, a published port leads to its service on each of them, as with Docker compose.
            publish_projects: if environment.services.is_some() {
                std::net::Ipv4Addr::UNSPECIFIED.into()
            } else {
                host
            },
            owner,
            log_checkpoint_dir: notes,
            run_id,
            allowed: config.docker.clone(),
            sharing: config.engine_sharing,
            rotation,
            services: environment.services.clone(),
            roles: environment.proxy.clone(),
            dns: environment.container_dns.clone(),
        };
        let docker = mesita_docker::containerizer::DockerContainerizer::new(
            docker_config,
            events,
            environment.archives.clone(),
        );
        all.insert(Kind::Docker, Arc::new(docker));
    }
    #[cfg(not(feature = "docker"))]
    {
        let _ = (host, home.directory, events, &environment.container_dns, &environment.archives);
        if config.executor == Executor::Docker {
            return Err(StartError::NoDocker);
        }
    }
    Ok(all)
}

/// The fake containerizers of an agent. After a restart the agent gets the same ones back, with their running tasks.
pub(super) fn fakes(
    had: &mut BTreeMap<Kind, Arc<containerizer::FakeContainerizer>>,
    events: &Events,
) -> BTreeMap<Kind, Arc<dyn Containerizer>> {
    let fakes = [Kind::Process, Kind::Docker].map(|kind| {
        let fake = had
            .entry(kind)
            .or_insert_with(|| Arc::new(containerizer::FakeContainerizer::new(events.clone())));
        fake.report_to(events.clone());
        (kind, Arc::clone(fake) as Arc<dyn Containerizer>)
    });
    fakes.into()
}
