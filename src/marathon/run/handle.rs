//! The handle through which other modules call the service framework.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mesita_api::ApiError;
use mesita_api::access::CONTAINER_CALLER;
use mesita_api::discovery::ReadinessReport;
use mesita_api::interfaces::volumes::NodeWorkers;
use mesita_api::interfaces::{
    EventStream, MarathonApi, MetricsApi, OperatorApi, Origin, Principal, ReadinessReporter, SchedulerApi,
};
use mesita_api::marathon::{MarathonError, Request, Response, SecretRequest};
use mesita_api::metrics::{MarathonMetrics, Metrics};
use mesita_api::migration::MigrationRequest;
use mesita_api::projects::{Apply, ProjectChange, ProjectRequest, Rollback};
use mesita_api::transfers::OperationRequest;
use mesita_base::clock::SystemClock;
use mesita_base::future::BoxFuture;
use mesita_base::spawn::BackgroundJobs;
use mesita_base::time::Clock;
use mesita_crypto::secrets::SecretKeys;
use mesita_definitions::RealPaths;
use mesita_messages::operations::{BackupOverview, OperationAnswer};
use mesita_messages::release_plan::PlannedReceipt;
use mesita_messages::services::{ServiceSummary, ShutdownProgress};
use mesita_messages::{Document, ServiceStatusApi, TypedResponse};
use mesita_registry::run::{Registry, run_while_leading};
use mesita_state::ProjectAccess;
use mesita_state::Projects;
use tokio::sync::{Mutex, mpsc, oneshot};

use super::Tags;
use super::event_loop::{AnswerSender, LoopRequest, PendingRequest, ReadinessRequest, ServiceLoop};
use super::machine_ports::MachinePorts;
use super::password_files;
use super::prober::Prober;
use super::release_inputs;
use super::requests::{check_request, hide_others};
use super::secrets::{SecretCheck, SecretStore};
use crate::core::ServiceMetrics;

/// Capacity of the request queue. Callers wait while it is full.
const REQUEST_QUEUE_CAPACITY: usize = 1_024;

/// Maximum time for which a request waits for a release. Clients give up after 30 s.
const RELEASE_WAIT: Duration = Duration::from_secs(20);

/// The master of this node, as the service framework uses it.
pub struct MasterHandles {
    /// Everything about tasks goes through this API.
    pub scheduler: Arc<dyn SchedulerApi>,
    /// Reaches agents for what outlives tasks: the containers, networks and volumes of projects.
    pub operator: Arc<dyn OperatorApi>,
    /// Reaches the data in the volumes of all nodes. `None` in a program without TLS.
    pub workers: Option<Arc<dyn NodeWorkers>>,
    /// Where this node listens for services. `None` if it runs no real tasks.
    pub ports: Option<MachinePorts>,
    /// Resolves the image tags of releases. `None` on a laptop, where the local engine decides what a tag means.
    pub tags: Option<Tags>,
    /// Refuses values of secrets that the node itself reads, such as certificates.
    pub check_secret: SecretCheck,
}

/// Sends requests to the service framework of this node, whether or not the node leads.
pub struct Handle {
    requests: mpsc::Sender<LoopRequest>,
    readiness: mpsc::Sender<ReadinessRequest>,
    registry: Registry,
    address: String,
    secrets: SecretStore,
    operator: Arc<dyn OperatorApi>,
    ports: Option<MachinePorts>,
    tags: Option<Tags>,
    workers: Option<Arc<dyn NodeWorkers>>,
    /// Held while agents get a list of the images that they must keep.
    image_lists: Arc<Mutex<()>>,
}

impl Handle {
    /// Starts the service framework. `address` is the `host:port` at which clients reach `/v2` on this node. `secret_keys` decrypt the secrets of
    /// apps.
    #[must_use]
    pub fn start(
        jobs: &mut BackgroundJobs,
        registry: Registry,
        master: MasterHandles,
        clock: Arc<SystemClock>,
        prober: Prober,
        address: String,
        secret_keys: SecretKeys,
    ) -> Arc<Self> {
        let (requests, queue) = mpsc::channel(REQUEST_QUEUE_CAPACITY);
        let shutdown = jobs.shutdown();
        // There is one directory.
        let (readiness, readiness_requests) = mpsc::channel(1);
        let secrets =
            SecretStore { registry: registry.clone(), keys: secret_keys.clone(), check: master.check_secret };
        let operator = Arc::clone(&master.operator);
        let ports = master.ports.clone();
        let workers = master.workers.clone();
        let tags = master.tags.clone();
        let event_loop = ServiceLoop {
            registry: registry.clone(),
            master,
            started: clock.now().mono,
            clock,
            prober,
            address: address.clone(),
            readiness_requests,
            secret_keys,
        };
        jobs.spawn("services", run_while_leading(event_loop, registry.clone(), queue, shutdown));
        Arc::new(Self {
            requests,
            readiness,
            registry,
            address,
            secrets,
            operator,
            ports,
            tags,
            workers,
            image_lists: Arc::default(),
        })
    }

    /// Hands the leadership over to another master.
    async fn abdicate(&self) -> Result<TypedResponse, MarathonError> {
        let refused = |reason: String| Err(MarathonError::Unavailable(reason));
        match self.registry.hand_over_in_time().await {
            Ok(true) => Ok(TypedResponse::ok(Document::Message { message: "Leadership abdicated" })),
            Ok(false) => {
                refused("this master is still the leader: no other master could take over".to_owned())
            }
            Err(error) => refused(format!("this master is still the leader: {error}")),
        }
    }

    /// Confirms the leadership: a deposed leader that does not know it yet would return outdated data.
    async fn confirm_leadership(&self) -> Result<(), MarathonError> {
        let confirmed = self.registry.read().await;
        confirmed.map_err(|error| MarathonError::Unavailable(format!("the cluster has no leader: {error}")))
    }

    /// Holds a request back for a while: one for a verdict until there is one, and new services of a project until its
    /// old ones are removed.
    async fn await_release(&self, request: &ProjectRequest) {
        let must_wait = |projects: &Projects| match request {
            ProjectRequest::Verdict { name, number } => {
                projects.release(name, *number).is_some_and(|one| one.verdict.is_none())
            }
            ProjectRequest::Change { name, change, .. } => {
                matches!(**change, ProjectChange::Apply(_) | ProjectChange::Rollback(_))
                    && projects.is_removing(name)
            }
            _ => false,
        };
        let mut applied = self.registry.watch();
        let waiting = async {
            while self.registry.is_leader() && must_wait(self.registry.view().service().projects()) {
                if applied.changed().await.is_err() {
                    return;
                }
            }
        };
        // After that, the answer says what is still open.
        let _ = tokio::time::timeout(RELEASE_WAIT, waiting).await;
    }

    /// Asks the loop, and waits for its answer.
    async fn ask<T: Send>(
        &self,
        request: impl FnOnce(AnswerSender<T>) -> LoopRequest + Send,
    ) -> Result<T, MarathonError> {
        let stopped = || MarathonError::Unavailable("the service framework has stopped".to_owned());
        let (answer, answered) = oneshot::channel();
        self.requests.send(request(answer)).await.map_err(|_| stopped())?;
        // The term ended before the answer. The next leader may or may not know the change.
        let lost = "the master lost leadership before responding; check whether the request took effect";
        answered.await.unwrap_or_else(|_| Err(MarathonError::Unavailable(lost.to_owned())))
    }
}

impl Handle {
    /// What this machine has at the host paths of a release.
    async fn real_paths(&self, request: &ProjectRequest) -> RealPaths {
        match request {
            // Simulated tasks mount nothing.
            ProjectRequest::Change { change, .. } if self.ports.is_some() => match &**change {
                ProjectChange::Apply(apply) => super::real_paths::look_up(apply, self.registry.view()).await,
                _ => RealPaths::default(),
            },
            _ => RealPaths::default(),
        }
    }

    /// Checks that the ports of a release are free, and that its password files are valid.
    async fn check_apply(
        &self,
        apply: &Apply,
        origin: &Origin,
        is_dry_run: bool,
    ) -> Result<(), MarathonError> {
        let state = self.registry.view();
        // A client stores its new secrets after a dry run.
        if !is_dry_run {
            let access = origin.project.as_deref().map(|name| ProjectAccess::new(name, state.service()));
            let may_read = |name: &str| {
                access.as_ref().is_none_or(|one| one.has_secret(name) || one.shares_secret(name))
            };
            password_files::check_release(apply, state.service(), &self.secrets.keys, may_read)?;
        }
        let Some(ports) = &self.ports else { return Ok(()) };
        let agents = Vec::from_iter(state.agents().map(|(_, agent)| &*agent.info));
        ports.check(apply, state.service(), &agents).await
    }

    /// Answers a request about a project. A release first checks that the machines have what it needs.
    async fn answer_for_project(
        &self,
        request: ProjectRequest,
        origin: Origin,
        is_confined: bool,
    ) -> Result<TypedResponse, MarathonError> {
        self.await_release(&request).await;
        let paths = self.real_paths(&request).await;
        let call = |request: ProjectRequest| {
            let paths = paths.clone();
            let request = Request::Projects(request);
            let origin = origin.clone();
            self.ask(move |answer| {
                LoopRequest::Call(PendingRequest { request, origin, is_confined, load: None, paths, answer })
            })
        };
        let ProjectRequest::Change { name, mut change, is_dry_run, author } = request else {
            return call(request).await;
        };
        let with = |change: &ProjectChange, is_dry_run: bool| ProjectRequest::Change {
            name: name.clone(),
            change: Box::new(change.clone()),
            is_dry_run,
            author: author.clone(),
        };
        if let ProjectChange::Apply(apply) = &*change {
            self.check_apply(apply, &origin, is_dry_run).await?;
        }
        if let (ProjectChange::Apply(apply), Some(tags)) = (&mut *change, &self.tags) {
            Box::pin(tags.record_missing(&name, apply)).await;
        }
        let mut warning = None;
        if matches!(*change, ProjectChange::Rollback(_)) {
            let receipt = receipt_of(call(with(&change, true)).await?)?.receipt;
            let state = self.registry.view();
            let keys = &self.secrets.keys;
            warning =
                release_inputs::check_rollback(self.operator.as_ref(), &state, keys, &name, &receipt).await?;
            // A release that is recorded meanwhile must not change the target.
            *change = ProjectChange::Rollback(Rollback { release: receipt.restores });
        }
        let response = call(with(&change, is_dry_run)).await?;
        let changes_images = match *change {
            ProjectChange::Apply(_) | ProjectChange::Rollback(_) => true,
            // The deletion itself reaches only the agents that have run the project.
            ProjectChange::Delete(_) => self.tags.is_some(),
            _ => false,
        };
        if changes_images && !is_dry_run {
            release_inputs::update_images(
                &self.operator,
                &self.registry,
                self.tags.clone(),
                &self.image_lists,
                name,
            );
        }
        let Some(warning) = warning else { return Ok(response) };
        let mut planned = receipt_of(response)?;
        planned.receipt.warnings.push(warning);
        Ok(TypedResponse::ok(Document::Receipt(planned)))
    }

    async fn answer(
        &self,
        request: Request,
        load: Option<String>,
        principal: Principal,
        origin: Origin,
    ) -> Result<TypedResponse, MarathonError> {
        self.confirm_leadership().await?;
        if request == Request::Abdicate {
            return self.abdicate().await;
        }
        if let Some(shortage) = self.registry.shortage().filter(|_| request.is_addition()) {
            return Err(MarathonError::Unavailable(format!("nothing was changed: {shortage}")));
        }
        let request = match request {
            Request::Secrets(SecretRequest::List { folder }) => return Ok(self.secrets.list(&folder)),
            Request::Secrets(SecretRequest::Get { name }) => return self.secrets.show(&name),
            Request::Secrets(SecretRequest::Set { name, value, is_new }) => {
                password_files::check_new_value(&name, value.bytes(), self.registry.view().service())?;
                Request::Secrets(self.secrets.encrypt(name, &value, is_new).await?)
            }
            request => request,
        };
        let is_confined = principal.as_deref() == Some(CONTAINER_CALLER);
        if super::other_tasks::are_needed_for(&request) {
            let usage = super::other_tasks::look_up(self.operator.as_ref(), &self.registry.view()).await;
            let usage = usage.map_err(|error| MarathonError::Unavailable(error.to_string()))?;
            self.ask(|answer| LoopRequest::OtherTasks { usage, answer }).await?;
        }
        if let Request::Projects(request) = request {
            return Box::pin(self.answer_for_project(request, origin, is_confined)).await;
        }
        let is_plan =
            matches!(request, Request::Operations(OperationRequest::Migrate(MigrationRequest::Plan(_))));
        let paths = RealPaths::default();
        let response = self
            .ask(|answer| {
                LoopRequest::Call(PendingRequest { request, origin, is_confined, load, paths, answer })
            })
            .await?;
        let Some(workers) = self.workers.as_deref().filter(|_| is_plan) else { return Ok(response) };
        let Document::Operation(OperationAnswer::Migration(mut plan)) = response.document else {
            return Err(wrong_answer());
        };
        super::estimates::add_sizes(&mut plan, workers).await;
        Ok(TypedResponse::ok(Document::Operation(OperationAnswer::Migration(plan))))
    }
}

/// Reads the loop's answer to the change of a project.
fn receipt_of(response: TypedResponse) -> Result<Box<PlannedReceipt>, MarathonError> {
    match response.document {
        Document::Receipt(receipt) => Ok(receipt),
        _ => Err(wrong_answer()),
    }
}

/// The error for a bug: the loop has answered with the document of another request.
fn wrong_answer() -> MarathonError {
    MarathonError::Unavailable("the service framework's response does not match the request".to_owned())
}

impl ServiceStatusApi for Handle {
    fn service_summaries(&self) -> BoxFuture<'_, Result<Vec<ServiceSummary>, MarathonError>> {
        Box::pin(async {
            match self.answer(Request::ServiceSummaries, None, None, Origin::default()).await?.document {
                Document::Summaries { services } => Ok(services),
                _ => Err(wrong_answer()),
            }
        })
    }

    fn backups(&self) -> BoxFuture<'_, Result<Box<BackupOverview>, MarathonError>> {
        Box::pin(async {
            let request = Request::Operations(OperationRequest::Backups);
            match self.answer(request, None, None, Origin::default()).await?.document {
                Document::Operation(OperationAnswer::Backups(overview)) => Ok(overview),
                _ => Err(wrong_answer()),
            }
        })
    }

    fn end_all(&self) -> BoxFuture<'_, Result<Option<ShutdownProgress>, MarathonError>> {
        Box::pin(async {
            match self.answer(Request::EndAll, None, None, Origin::default()).await?.document {
                Document::ShutdownProgress(progress) => Ok(Some(progress)),
                Document::Empty => Ok(None),
                _ => Err(wrong_answer()),
            }
        })
    }
}

#[async_trait]
impl MarathonApi for Handle {
    async fn call_from(
        &self,
        request: Request,
        principal: Principal,
        origin: Origin,
    ) -> Result<Response, MarathonError> {
        let Some(project) = origin.project.clone() else {
            return self.answer(request, None, principal, origin).await.map(TypedResponse::render);
        };
        let access = || ProjectAccess::new(&project, self.registry.view().service());
        let listing = check_request(&request, &access())?;
        let mut response = self.answer(request, None, principal, origin).await?;
        if let Some(listing) = listing {
            hide_others(&mut response.document, &listing, &access())?;
        }
        Ok(response.render())
    }

    async fn call_with_load(
        &self,
        request: Request,
        load: String,
        principal: Principal,
        origin: Origin,
    ) -> Result<Response, MarathonError> {
        if let Some(project) = &origin.project {
            check_request(&request, &ProjectAccess::new(project, self.registry.view().service()))?;
        }
        self.answer(request, Some(load), principal, origin).await.map(TypedResponse::render)
    }

    async fn events(&self, types: Vec<String>, client: IpAddr) -> Result<EventStream, MarathonError> {
        self.confirm_leadership().await?;
        self.ask(|answer| LoopRequest::ReadEvents { types, client, answer }).await
    }

    async fn metrics(&self) -> Result<MarathonMetrics, MarathonError> {
        self.confirm_leadership().await?;
        self.ask(|answer| LoopRequest::Metrics { answer }).await
    }

    fn leader(&self) -> Option<String> {
        self.registry.is_leader().then(|| self.address.clone())
    }
}

#[async_trait]
impl ReadinessReporter for Handle {
    async fn changed_readiness(&self, begins: bool) -> Result<ReadinessReport, ApiError> {
        let over = || ApiError::NotLeader { leader: None };
        let (answer, answered) = oneshot::channel();
        self.readiness.send(ReadinessRequest { begins, answer }).await.map_err(|_| over())?;
        answered.await.map_err(|_| over())
    }
}

#[async_trait]
impl MetricsApi for Handle {
    /// Only the leader knows the services. Other masters have no metrics for them.
    async fn metrics(&self, timeout: Option<Duration>) -> Box<dyn Metrics> {
        if !self.registry.is_leader() {
            return Box::new(None::<ServiceMetrics>);
        }
        let asked = self.ask(|answer| LoopRequest::ServiceMetrics { answer });
        // Without an answer, this master has lost its leadership, or has too much to do.
        let answered = tokio::time::timeout(timeout.unwrap_or(Duration::MAX), asked).await;
        Box::new(answered.ok().and_then(Result::ok))
    }
}
