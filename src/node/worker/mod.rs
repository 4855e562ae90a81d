//! Works on the volumes of this node for the leader, and leads a master to the workers of other nodes.
//!
//! 1. The leader passes an order to `master`, which first tells the other node of a copy to expect it.
//! 2. `connections` takes the order on the node of its agent, and `jobs` runs it in the background.
//! 3. `steps` does the work with `mesita_volumes`, on the directories that `places` finds. `copies` keeps what a step replaces.
//! 4. On the other node, `connections` accepts data only for an order that a master has announced.

mod connections;
mod copies;
mod hooks;
mod jobs;
mod master;
mod places;
mod steps;
#[cfg(test)]
mod tests;
mod users;

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use mesita_api::interfaces::archives::ArchiveSource;
use mesita_base::spawn::BackgroundJobs;
use mesita_transport::Credentials;

use self::jobs::Jobs;
use super::metrics::SharedParts;
use super::sessions::NodeSessions;

/// The worker of this node. Clones share it.
#[derive(Clone)]
pub(super) struct Worker(Arc<Shared>);

struct Shared {
    /// Finds agents, nodes and tasks.
    node: NodeSessions,
    parts: Arc<SharedParts>,
    /// Unset until the node has joined its cluster.
    cluster: OnceLock<ClusterAccess>,
    jobs: Mutex<Jobs>,
    #[cfg(feature = "docker")]
    engine: mesita_docker::containerizer::EngineVolumes,
}

/// What a node has if there are other nodes.
pub(super) struct ClusterAccess {
    pub(super) credentials: Option<Credentials>,
    pub(super) archives: Option<Arc<dyn ArchiveSource>>,
}

impl Worker {
    pub(super) fn new(node: NodeSessions, parts: Arc<SharedParts>) -> Self {
        Self(Arc::new(Shared {
            node,
            parts,
            cluster: OnceLock::new(),
            jobs: Mutex::default(),
            #[cfg(feature = "docker")]
            engine: Default::default(),
        }))
    }

    /// Lets the worker reach other nodes, and ends its work with the node.
    pub(super) fn start(&self, jobs: &mut BackgroundJobs, cluster: ClusterAccess) {
        self.0.cluster.get_or_init(|| cluster);
        let (worker, mut shutdown) = (self.clone(), jobs.shutdown());
        jobs.spawn("volume worker", async move {
            while tokio::time::timeout(jobs::TICK, shutdown.requested()).await.is_err() {
                worker.jobs().tick();
            }
            *worker.jobs() = Jobs::default();
            Ok(())
        });
    }

    fn jobs(&self) -> MutexGuard<'_, Jobs> {
        self.0.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
