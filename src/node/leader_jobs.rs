//! Runs alerting, cluster backups, the removal of previews and the ingress controller while a master is the leader.
//! The ingress controller publishes routes and certificates in the service directory.

use std::sync::Arc;

use async_trait::async_trait;
use mesita_api::discovery::DirectoryChange;
use mesita_api::ingress::IngressState;
use mesita_api::interfaces::MarathonApi;
use mesita_api::interfaces::cluster::{ClusterApi, ClusterStatus, NodeSelection};
use mesita_api::marathon::{MarathonError, Request, SecretRequest};
use mesita_api::secrets::SecretValue;
use mesita_base::clock::SystemClock;
use mesita_base::spawn::BackgroundJobs;
use mesita_ingress::{Cluster, Controller};
use mesita_marathon::run::Previews;
use mesita_messages::ServiceStatusApi;
use mesita_messages::event_log::{Event, EventKind};
use mesita_messages::node_conditions::NodeCondition;
use mesita_messages::services::ServiceSummary;
use mesita_network::discovery;
use mesita_registry::core::RECORDS_EVENTS;
use mesita_registry::run::{Leadership, Registry};
use mesita_state::State;
use tokio::sync::watch;

use super::event_records::EventRecords;
use super::in_process_leader::MasterApis;
use super::master::Environment;
use super::membership::BucketBackups;

/// The master on which they run.
struct OwnMaster {
    events: EventRecords,
    registry: Registry,
    services: Arc<dyn MarathonApi>,
    service_status: Arc<dyn ServiceStatusApi>,
    cluster: Arc<dyn ClusterApi>,
    directory: discovery::run::Handle,
    /// What the controller of the ingress has published in this term.
    ingress: watch::Sender<Arc<IngressState>>,
}

/// Starts the background job of one master. Returns the routes for previews, which only a cluster of nodes has.
pub(super) fn start(
    jobs: &mut BackgroundJobs,
    environment: &Environment,
    apis: &MasterApis,
    clock: &Arc<SystemClock>,
) -> axum::Router {
    let (config, keys) = (environment.config.ingress.clone(), environment.secret_keys.clone());
    let (registry, clock) = (apis.registry.clone(), Arc::clone(clock));
    let master = Arc::new(OwnMaster {
        events: EventRecords::new(registry.clone(), Arc::clone(&clock)),
        registry: registry.clone(),
        services: Arc::clone(&apis.marathon),
        service_status: Arc::clone(&apis.service_status),
        cluster: Arc::clone(&apis.cluster),
        ingress: watch::Sender::default(),
        directory: environment.directory.clone(),
    });
    let backups = BucketBackups {
        service_status: Arc::clone(&apis.service_status),
        registry: registry.clone(),
        services: Arc::clone(&apis.marathon),
        keys: keys.clone(),
        archives: Arc::clone(&environment.archives),
        uploads: apis.uploads.clone(),
        data_dir: environment.data.root().to_owned(),
        clock: Arc::clone(&clock),
    };
    let previews = Previews {
        registry: registry.clone(),
        services: Arc::clone(&apis.marathon),
        ingress: master.ingress.subscribe(),
        clock: clock.clone(),
    };
    let router = match environment.config.peers {
        Some(_) => mesita_server::previews_router(Arc::new(previews.clone())),
        None => axum::Router::new(),
    };
    jobs.spawn_until_shutdown("leader jobs", async move {
        let mut leadership = registry.watch_leadership();
        loop {
            let current = *leadership.borrow_and_update();
            let controlling = async {
                if matches!(current, Leadership::Leader { .. }) {
                    let controller =
                        Controller::new(config.clone(), master.clone(), keys.clone(), clock.clone());
                    master.ingress.send_replace(Arc::default());
                    let alerts = Box::pin(mesita_alerts::run(&*master, &keys, &*clock));
                    let routes = Box::pin(controller.run(registry.watch()));
                    tokio::join!(routes, alerts, Box::pin(backups.run()), Box::pin(previews.keep_removing()));
                }
                std::future::pending().await
            };
            tokio::select! {
                // A master that has stopped leading must not overwrite what the next leader says.
                biased;
                has_stopped = async { leadership.wait_for(|next| *next != current).await.is_err() } => if has_stopped { return Ok(()) },
                () = controlling => {}
            }
        }
    });
    router
}

#[async_trait]
impl Cluster for OwnMaster {
    fn state(&self) -> Arc<State> {
        Arc::clone(self.registry.view().service())
    }

    async fn set_secret(&self, name: &str, value: Vec<u8>, is_new: bool) -> Result<(), MarathonError> {
        let request = SecretRequest::Set { name: name.to_owned(), value: SecretValue::new(value), is_new };
        self.services.call(Request::Secrets(request), None).await.map(drop)
    }

    async fn remove_secret(&self, name: &str) -> Result<(), MarathonError> {
        let request = SecretRequest::Remove { name: name.to_owned(), force: false };
        self.services.call(Request::Secrets(request), None).await.map(drop)
    }

    fn publish(&self, state: Arc<IngressState>) {
        self.ingress.send_replace(Arc::clone(&state));
        self.directory.apply(vec![DirectoryChange::Ingress(state)]);
    }
}

#[async_trait]
impl mesita_alerts::Cluster for OwnMaster {
    fn state(&self) -> Arc<State> {
        Cluster::state(self)
    }

    fn ingress(&self) -> Arc<IngressState> {
        self.ingress.borrow().clone()
    }

    async fn status(&self) -> Option<ClusterStatus> {
        let status = self.cluster.status(NodeSelection::ALL).await.ok()?;
        status.masters.iter().any(|master| master.role == "leader").then_some(status)
    }

    async fn services(&self) -> Result<Vec<ServiceSummary>, MarathonError> {
        self.service_status.service_summaries().await
    }

    async fn change_secret(&self, request: SecretRequest) -> Result<(), MarathonError> {
        self.services.call(Request::Secrets(request), None).await.map(drop)
    }

    fn conditions(&self) -> Vec<NodeCondition> {
        self.registry.view().conditions().collect()
    }

    /// Only a cluster of nodes has an authority. Nobody is on call for the others.
    fn records_alerts(&self) -> bool {
        let view = self.registry.view();
        view.version() >= RECORDS_EVENTS && view.authority().is_some()
    }

    fn recorded_alerts(&self) -> Vec<Event> {
        self.registry
            .view()
            .events()
            .of_kind(EventKind::Alert)
            .map(|recorded| recorded.event.clone())
            .collect()
    }

    async fn record(&self, events: Vec<Event>) {
        self.events.record(events).await;
    }
}
