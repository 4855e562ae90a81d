//! The HTTP servers. Each file serves one API: it decodes a request, calls an interface of [`mesita_api::interfaces`] and
//! encodes the response. `messages` has the encodings of the Mesos APIs, and `error` converts each
//! [`mesita_api::ApiError`] to a status code.

mod access;
mod agent;
mod agent_containers;
mod agent_operator;
#[cfg(test)]
mod agent_tests;
mod agents;
mod archives;
mod body;
mod client_stream;
mod cluster;
mod compress;
mod container_callers;
mod diagnostics;
mod error;
mod events;
mod executor;
#[cfg(test)]
mod executor_tests;
mod faults;
mod guard;
mod history;
mod jsonp;
mod legacy;
mod legacy_forms;
mod marathon;
mod messages;
mod metrics;
mod names;
mod operator;
mod own_cluster;
mod page;
mod path;
mod previews;
mod project_scope;
mod revocation;
mod scheduler;
mod serve;
#[cfg(test)]
mod serve_tests;
mod sessions;
mod spare_descriptor;
mod tags;
#[cfg(test)]
mod tests;
mod tls_api;
#[cfg(feature = "tls")]
mod to_leader;
mod unbuilt;
mod write_turns;

use std::sync::Arc;

pub use access::{Access, Caller, TokenCheck};
pub use agent::router as agent_router;
pub use archives::{archives_router, layers_router};
use axum::Router;
use axum::middleware::from_fn;
use axum::routing::MethodRouter;
pub use diagnostics::{OwnProcess, with_diagnostics};
pub use events::{EventApi, events_router, recording_commands};
pub use faults::faults_router;
pub use history::history_router;
pub use marathon::at_marathon_port;
use mesita_api::interfaces::cluster::ClusterApi;
use mesita_api::interfaces::{MarathonApi, OperatorApi, SchedulerApi};
pub use metrics::metrics_router;
pub use names::names_router;
pub use own_cluster::OwnCluster;
pub use page::Page;
#[cfg(feature = "tls")]
pub use page::PageLogins;
pub use previews::previews_router;
pub use serve::{Limits, serve};
pub use sessions::{BackupSecretSource, backup_contents_router, backup_files_router, sessions_router};
pub use tags::tags_router;
pub use tls_api::{TlsAcceptor, serve_with_tls};
#[cfg(feature = "tls")]
pub use to_leader::{ToLeader, forwarding};

/// The routes of a master. Each API port of a master serves all of them, and those of [`with_diagnostics`].
pub fn router(
    scheduler: Arc<dyn SchedulerApi>,
    operator: Arc<dyn OperatorApi>,
    marathon: Arc<dyn MarathonApi>,
    cluster: Arc<dyn ClusterApi>,
) -> Router {
    scheduler::router(scheduler)
        .merge(operator::router(Arc::clone(&operator)))
        .merge(agents::router(Arc::clone(&operator)))
        .merge(legacy_forms::router(Arc::clone(&operator)))
        .merge(legacy::router(operator))
        .merge(marathon::router(marathon))
        .merge(cluster::router(cluster))
        .fallback(unbuilt::at_master)
        .layer(from_fn(access::authorize))
}

/// Adds a route as Mesos does: the path itself and everything below it that has no route of its own.
fn prefix<S: Clone + Send + Sync + 'static>(
    router: Router<S>,
    path: &str,
    route: &MethodRouter<S>,
) -> Router<S> {
    router
        .route(path, route.clone())
        .route(&format!("{path}/"), route.clone())
        .route(&format!("{path}/{{*below}}"), route.clone())
}
