//! Sets up this node's access to the images and files that the masters store for the agents.

use std::sync::Arc;

use mesita_base::spawn::BackgroundJobs;
use mesita_registry::run::Registry;
use mesita_transport::Dialler;

use super::StartError;
use super::master::Environment;
use crate::archive_store::{ArchiveKeeper, ArchiveUploads, Archives, ImageRecords, Masters, Store};
use crate::membership::{ARCHIVES, LeaderFromAgentNode};

/// Opens the archives of a node with a master. Adds the routes for clients that send archives to `router`.
pub(super) fn of_master(
    jobs: &mut BackgroundJobs,
    registry: &Registry,
    environment: &Environment,
    dialler: Dialler,
    router: axum::Router,
) -> Result<(axum::Router, Store), StartError> {
    let images = ImageRecords::new(registry.clone());
    let store = open(jobs, environment, Masters::Here(registry.clone()), Some(images.clone()), dialler)?;
    let clock = Arc::clone(&environment.clocks[0]);
    let uploads = ArchiveUploads {
        store: store.clone(),
        registry: registry.clone(),
        images,
        clock,
        refuses_host_paths: environment.config.docker.host_paths.is_empty()
            && !environment.config.docker.privileged,
        #[cfg(feature = "docker")]
        descriptions: Default::default(),
    };
    let uploads = Arc::new(uploads);
    let router = router.merge(mesita_server::layers_router(Arc::clone(&uploads) as _));
    Ok((router.merge(mesita_server::archives_router(uploads)), store))
}

/// Opens the archives of a node that has only agents.
pub(super) fn of_agent_node(
    jobs: &mut BackgroundJobs,
    environment: &Environment,
    connector: &LeaderFromAgentNode,
) -> Result<(), StartError> {
    let masters = Masters::Elsewhere(Arc::new(connector.master_addresses()));
    open(jobs, environment, masters, None, connector.dialler.clone()).map(drop)
}

fn open(
    jobs: &mut BackgroundJobs,
    environment: &Environment,
    masters: Masters,
    images: Option<ImageRecords>,
    dialler: Dialler,
) -> Result<Store, StartError> {
    let path = environment.data.root().join(ARCHIVES);
    let archives = Archives::open(&path, masters, dialler);
    let archives = Arc::new(archives.map_err(|source| StartError::DataDir { path, source })?);
    jobs.spawn_until_shutdown("archives", ArchiveKeeper::new(Arc::clone(&archives), images).run());
    let store = archives.store.clone();
    // A node opens them once, because only clusters of one process start a master again.
    let _ = environment.archives.set(archives);
    Ok(store)
}
