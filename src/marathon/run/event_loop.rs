//! Runs the service framework on the leader: feeds requests, master events and health check results to the core, and
//! executes its effects.

mod agents;
mod event_readers;
mod observers;

use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use mesita_api::ApiError;
use mesita_api::discovery::ReadinessReport;
use mesita_api::interfaces::{EventStream, Origin, SchedulerApi, SubscriptionStream};
use mesita_api::marathon::{MarathonError, Request};
use mesita_api::metrics::MarathonMetrics;
use mesita_api::v1::scheduler;
use mesita_base::clock::{SystemClock, sleep_until};
use mesita_base::spawn::Shutdown;
use mesita_base::time::{Clock, Mono};
use mesita_crypto::secrets::SecretKeys;
use mesita_definitions::RealPaths;
use mesita_messages::TypedResponse;
use mesita_registry::core::{
    COMPLETES_SERVICES, Change, Command, EXTENDS_INSTANCES, HOLDS_CAPACITY, KNOWS_REPOSITORIES,
    RECORDS_COPIES, RECORDS_OWNERS, RECORDS_PROJECTS, Reply, State as RegistryState,
};
use mesita_registry::run::{LeadEnd, LeaderComponent, LeadingTerm, Registry, start_proposer};
use mesita_state::{ProjectAccess, with_owners};
use tokio::sync::{mpsc, oneshot};

use self::observers::Observers;
use super::changes::ChangeQueue;
use super::handle::MasterHandles;
use super::prober::Prober;
use super::requests::{self, Answer, Confinement, Proposal, RequestContext};
use super::secrets::add_values;
use super::waiting_requests::WaitingRequests;
use crate::core::{Effect, Input, ProbeError, ServiceMetrics, Services};

/// Most events of one kind to handle before the core settles, so that deadlines and requests do not wait long.
const MAX_EVENT_BATCH: usize = 256;

/// The channel for the answer to a question.
pub(super) type AnswerSender<T> = oneshot::Sender<Result<T, MarathonError>>;

/// A request, and the channel for its answer.
pub(super) struct PendingRequest {
    pub(super) request: Request,
    pub(super) origin: Origin,
    /// The caller runs in a container and has no token, so it may change only ordinary containers.
    pub(super) is_confined: bool,
    /// The command with which the requested transfer loads a dump.
    pub(super) load: Option<String>,
    /// What this machine has at the host paths of the requested release.
    pub(super) paths: RealPaths,
    pub(super) answer: AnswerSender<TypedResponse>,
}

/// What other modules ask the loop.
pub(super) enum LoopRequest {
    /// A request to `/v2`.
    Call(PendingRequest),
    /// A client wants to read events of these types. Without types, it wants all.
    ReadEvents { types: Vec<String>, client: IpAddr, answer: AnswerSender<EventStream> },
    /// A client reads the metrics.
    Metrics { answer: AnswerSender<MarathonMetrics> },
    /// Prometheus reads the metrics of services.
    ServiceMetrics { answer: AnswerSender<ServiceMetrics> },
    /// What other frameworks use, for the request that follows.
    OtherTasks { usage: mesita_controllers::OtherTasks, answer: AnswerSender<()> },
}

/// The directory waits for changes in the readiness of tasks.
pub(super) struct ReadinessRequest {
    /// The reader is new.
    pub(super) begins: bool,
    pub(super) answer: oneshot::Sender<ReadinessReport>,
}

enum LoopEvent {
    Subscribed(SubscriptionStream<scheduler::Event>),
    NotSubscribed,
    Committed(u64, Reply),
    ChangeDone {
        proposal: Box<Proposal>,
        /// Where the request comes from, if it has definitions of apps or changes a pod.
        posted: Option<Origin>,
        outcome: Result<mesita_state::Reply, MarathonError>,
        answer: AnswerSender<TypedResponse>,
    },
    Probed {
        task_id: String,
        index: usize,
        /// `None` if the response counts neither as success nor as failure.
        result: Option<Result<(), ProbeError>>,
    },
    /// An answer for the core.
    Input(Box<Input>),
    /// A client has stopped reading events.
    ReaderLeft,
    /// The registry did not accept a proposal, which ends the term.
    ProposalFailed,
}

pub(super) struct ServiceLoop {
    pub(super) registry: Registry,
    pub(super) master: MasterHandles,
    pub(super) clock: Arc<SystemClock>,
    pub(super) prober: Prober,
    /// `host:port` at which this node answers `/v2`.
    pub(super) address: String,
    pub(super) secret_keys: SecretKeys,
    pub(super) readiness_requests: mpsc::Receiver<ReadinessRequest>,
    /// When this process created the framework.
    pub(super) started: Mono,
}

/// The state of the framework during one term of leadership.
struct Term {
    core: Services,
    /// The state of the registry whose agents the core knows.
    seen: Arc<RegistryState>,
    stream: Option<SubscriptionStream<scheduler::Event>>,
    events: mpsc::UnboundedSender<LoopEvent>,
    /// Calls to the master. A background task sends them one after another, because their order matters.
    calls: mpsc::UnboundedSender<(scheduler::Call, String)>,
    /// Proposals to the registry, in order. Unbounded, because the core proposes only a few commands for each
    /// instance and deployment, and then waits for them.
    proposals: mpsc::UnboundedSender<(u64, Command)>,
    changes: ChangeQueue,
    waiting_requests: WaitingRequests,
    /// The directory, while it waits for changes.
    directory: Option<oneshot::Sender<ReadinessReport>>,
    observers: Observers,
}

impl Term {
    fn on_readiness_request(&mut self, request: ReadinessRequest) {
        if request.begins {
            self.core.begin_readiness();
        }
        self.directory = Some(request.answer);
    }

    /// Answers the directory if it waits and something has changed for it.
    fn report_readiness(&mut self) {
        let Some(answer) = self.directory.take() else { return };
        match self.core.readiness_changes() {
            // This fails if the directory no longer waits. Then its next reader begins anew.
            Some(report) => drop(answer.send(report)),
            None => self.directory = Some(answer),
        }
    }
}

#[async_trait]
impl LeaderComponent for ServiceLoop {
    type Request = LoopRequest;

    async fn lead(
        &mut self,
        mut leading: LeadingTerm,
        queue: &mut mpsc::Receiver<LoopRequest>,
        shutdown: &mut Shutdown,
    ) -> LeadEnd {
        // Unbounded because every sender sends one event.
        let (events, mut inbox) = mpsc::unbounded_channel();
        let (calls, queue_of_calls) = mpsc::unbounded_channel();
        tokio::spawn(send_calls(Arc::clone(&self.master.scheduler), queue_of_calls));
        let proposals = start_proposer(&self.registry, events.clone(), |outcome| {
            outcome.map_or(LoopEvent::ProposalFailed, |(seq, reply)| LoopEvent::Committed(seq, reply))
        });
        let mut applied = self.registry.watch();
        let mut term = self.begin_term(events, calls, proposals);
        self.settle(&mut term);
        loop {
            let deadline =
                term.core.next_deadline().into_iter().chain(term.waiting_requests.deadline()).min();
            let deadline = deadline.map(|deadline| self.clock.instant(deadline));
            let mut effects = Vec::new();
            tokio::select! {
                Some(event) = inbox.recv() => {
                    if matches!(event, LoopEvent::ProposalFailed) {
                        return LeadEnd::TermOver;
                    }
                    self.on_event(&mut term, event, &mut effects);
                }
                event = next_event(&mut term.stream) => self.on_master_event(&mut term, event, &mut effects),
                request = queue.recv() => match request {
                    Some(request) => self.on_loop_request(&mut term, request, &mut effects),
                    None => return LeadEnd::NodeStops,
                },
                changed = applied.changed() => {
                    if changed.is_err() {
                        return LeadEnd::NodeStops;
                    }
                    applied.borrow_and_update();
                    self.refresh(&mut term, &mut effects);
                }
                Some(request) = self.readiness_requests.recv() => term.on_readiness_request(request),
                () = sleep_until(deadline) => term.core.handle(Input::Tick, self.clock.now(), &mut effects),
                () = leading.ended() => return LeadEnd::TermOver,
                () = shutdown.requested() => return LeadEnd::NodeStops,
            }
            if !self.handle_pending_events(&mut term, &mut inbox, &mut effects) {
                return LeadEnd::TermOver;
            }
            for pending in term.waiting_requests.released(self.clock.now()) {
                self.on_request(&mut term, pending, &mut effects);
            }
            self.perform(&mut term, effects);
            self.settle(&mut term);
            term.report_readiness();
        }
    }

    fn refuse(&self, request: LoopRequest) {
        let refusal = MarathonError::Unavailable("the cluster has no leader".to_owned());
        // Sending fails if the caller no longer waits.
        match request {
            LoopRequest::Call(pending) => drop(pending.answer.send(Err(refusal))),
            LoopRequest::ReadEvents { answer, .. } => drop(answer.send(Err(refusal))),
            LoopRequest::Metrics { answer } => drop(answer.send(Err(refusal))),
            LoopRequest::ServiceMetrics { answer } => drop(answer.send(Err(refusal))),
            LoopRequest::OtherTasks { answer, .. } => drop(answer.send(Err(refusal))),
        }
    }
}

impl ServiceLoop {
    /// Builds the state of a new term from the registry.
    fn begin_term(
        &self,
        events: mpsc::UnboundedSender<LoopEvent>,
        calls: mpsc::UnboundedSender<(scheduler::Call, String)>,
        proposals: mpsc::UnboundedSender<(u64, Command)>,
    ) -> Term {
        let (view, now) = (self.registry.view(), self.clock.now());
        let mut core = Services::new(Arc::clone(view.service()), rand::random());
        core.set_min_run(mesita_api::projects::crash_loop::MIN_RUN);
        follow_registry(&mut core, &RegistryState::default(), &view);
        let unchecked = core.checked_tasks().map(str::to_owned).collect();
        let (changes, observers) = (ChangeQueue::default(), Observers::new(now.mono));
        let waiting_requests = WaitingRequests::new(view.service(), unchecked, now);
        Term {
            core,
            seen: view,
            stream: None,
            events,
            calls,
            proposals,
            changes,
            waiting_requests,
            observers,
            directory: None,
        }
    }

    /// Handles the events that arrived meanwhile, so that the core settles once for all of them. Returns false if the
    /// term is over.
    fn handle_pending_events(
        &self,
        term: &mut Term,
        inbox: &mut mpsc::UnboundedReceiver<LoopEvent>,
        effects: &mut Vec<Effect>,
    ) -> bool {
        for _ in 0..MAX_EVENT_BATCH {
            let Ok(event) = inbox.try_recv() else { break };
            if matches!(event, LoopEvent::ProposalFailed) {
                return false;
            }
            self.on_event(term, event, effects);
        }
        for _ in 0..MAX_EVENT_BATCH {
            // Leave the end of the stream to the loop in `lead`.
            let Some(Ok(event)) = term.stream.as_mut().map(|stream| stream.events.try_recv()) else { break };
            self.on_master_event(term, Some(event), effects);
        }
        true
    }

    /// Handles an event from the master, or the end of the event stream (`None`).
    fn on_master_event(&self, term: &mut Term, event: Option<scheduler::Event>, effects: &mut Vec<Effect>) {
        let input = match event {
            Some(event) => {
                term.waiting_requests.on_master_event(&event);
                term.observers.counters.count_event(&event);
                Input::Event(Box::new(event))
            }
            None => {
                term.stream = None;
                Input::Disconnected
            }
        };
        term.core.handle(input, self.clock.now(), effects);
    }

    fn refresh(&self, term: &mut Term, effects: &mut Vec<Effect>) {
        let view = self.registry.view();
        follow_registry(&mut term.core, &term.seen, &view);
        term.seen = Arc::clone(&view);
        let state = Arc::clone(view.service());
        let tasks = term.changes.take_recorded_kills(&state);
        term.waiting_requests.refresh(&state);
        term.core.handle(Input::State(state), self.clock.now(), effects);
        if !tasks.is_empty() {
            term.core.handle(Input::Kill { tasks }, self.clock.now(), effects);
        }
    }

    fn settle(&self, term: &mut Term) {
        let mut effects = Vec::new();
        term.core.settle(self.clock.now(), &mut effects);
        if term.core.has_waiting_release() {
            let view = self.registry.view();
            term.core.fail_unplaceable(&requests::cluster_agents(&view), self.clock.now(), &mut effects);
        }
        self.perform(term, effects);
    }

    fn on_event(&self, term: &mut Term, event: LoopEvent, effects: &mut Vec<Effect>) {
        let input = match event {
            LoopEvent::Subscribed(stream) => {
                term.stream = Some(stream);
                return;
            }
            LoopEvent::NotSubscribed => Input::Disconnected,
            LoopEvent::Committed(seq, reply) => {
                self.refresh(term, effects);
                let reply = match reply {
                    Reply::Service(reply) => reply,
                    Reply::Done | Reply::Refused(_) => mesita_state::Reply::Done,
                };
                Input::Committed { seq, reply }
            }
            LoopEvent::ChangeDone { proposal, posted, outcome, answer } => {
                self.publish_change(term, &proposal.command, posted.as_ref(), &outcome);
                self.refresh(term, effects);
                let tasks = term.changes.end();
                if outcome == Ok(mesita_state::Reply::Done) && !tasks.is_empty() {
                    term.core.handle(Input::Kill { tasks }, self.clock.now(), effects);
                }
                // The client may have disconnected.
                let _ = answer.send(outcome.and_then(|reply| requests::change_response(*proposal, reply)));
                while let Some(pending) = term.changes.next() {
                    self.on_request(term, pending, effects);
                }
                return;
            }
            LoopEvent::Probed { task_id, index, result } => {
                term.waiting_requests.on_probed(&task_id);
                match result {
                    Some(result) => Input::Probed { task_id, index, result },
                    None => Input::ProbeIgnored { task_id, index },
                }
            }
            LoopEvent::Input(input) => *input,
            LoopEvent::ReaderLeft => return self.remove_closed_readers(term),
            LoopEvent::ProposalFailed => return,
        };
        term.core.handle(input, self.clock.now(), effects);
    }

    fn on_loop_request(&self, term: &mut Term, request: LoopRequest, effects: &mut Vec<Effect>) {
        match request {
            LoopRequest::Call(pending) => self.on_request(term, pending, effects),
            // Sending fails if the caller no longer waits.
            LoopRequest::ReadEvents { types, client, answer } => {
                drop(answer.send(self.attach_reader(term, types, client)));
            }
            LoopRequest::Metrics { answer } => drop(answer.send(Ok(self.metrics(term)))),
            LoopRequest::ServiceMetrics { answer } => drop(answer.send(Ok(term.core.service_metrics()))),
            LoopRequest::OtherTasks { usage, answer } => {
                term.core.set_other_tasks(usage);
                drop(answer.send(Ok(())));
            }
        }
    }

    fn on_request(&self, term: &mut Term, pending: PendingRequest, effects: &mut Vec<Effect>) {
        let now = self.clock.now();
        let admitted =
            term.waiting_requests.admit(pending, now).and_then(|pending| term.changes.admit(pending));
        let Some(PendingRequest { request, origin, is_confined, load, paths, answer }) = admitted else {
            return;
        };
        let changed_group = term.observers.has_readers().then(|| requests::changed_group(&request)).flatten();
        let project = origin.project.clone();
        let view = self.registry.view();
        let access = project.as_deref().map(|name| ProjectAccess::new(name, view.service()));
        let of_project = access.as_ref().map(Confinement::Project);
        let confinement = of_project.or_else(|| is_confined.then_some(Confinement::Container));
        let posted = matches!(request, Request::PutApps { .. } | Request::Pods(_)).then_some(origin);
        let (core, address) = (&term.core, self.address.as_str());
        let context = RequestContext { state: view.service(), core, registry: &view, now, address };
        let mut outcome = match (request, load) {
            (Request::Operations(request), Some(load)) => {
                requests::operations::answer(&request, Some(&load), context)
            }
            (Request::Projects(request), _) => requests::projects::answer(request, &paths, context),
            (request, _) => requests::answer(request, context),
        };
        outcome = outcome.and_then(|answer| requests::require_rule_support(answer, view.version()));
        if let Some(confinement) = confinement {
            outcome = outcome.and_then(|answer| requests::confine(answer, confinement, context.state));
        }
        // Sending fails if the client has disconnected.
        match outcome {
            Err(error) => {
                if let Some(group_id) = changed_group {
                    self.publish_refusal(term, group_id, &error);
                }
                let _ = answer.send(Err(error));
            }
            Ok(Answer::Now(response)) => drop(answer.send(Ok(response))),
            Ok(Answer::Input(input, response)) => {
                term.core.handle(input, now, effects);
                let _ = answer.send(Ok(response));
            }
            Ok(Answer::Propose(proposal)) => {
                let command = match view.version() >= RECORDS_OWNERS {
                    true => with_owners(proposal.command.clone(), project.as_deref(), context.state),
                    false => Ok(proposal.command.clone()),
                };
                let change = match command {
                    Ok(command) => Change::Service(command),
                    // The client may have disconnected.
                    Err(refusal) => return drop(answer.send(Err(refusal))),
                };
                term.changes.begin(&proposal);
                let committed = self.registry.propose(Command { time: now.wall, change });
                let events = term.events.clone();
                tokio::spawn(async move {
                    let outcome = match committed.await.map(|committed| committed.reply) {
                        Ok(Reply::Service(reply)) => Ok(reply),
                        Ok(Reply::Done | Reply::Refused(_)) => Ok(mesita_state::Reply::Done),
                        Err(error) => {
                            Err(MarathonError::Unavailable(format!("the change was not recorded: {error}")))
                        }
                    };
                    // The term may be over. `answer` is then dropped, which tells the client that the leadership was
                    // lost.
                    let _ = events.send(LoopEvent::ChangeDone { proposal, posted, outcome, answer });
                });
            }
        }
    }

    fn perform(&self, term: &mut Term, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Subscribe(info) => self.subscribe(term, *info),
                Effect::Call(mut call) => {
                    term.observers.counters.count_call(&call);
                    add_values(&mut call, self.registry.view().service().secrets(), &self.secret_keys);
                    let stream_id =
                        term.stream.as_ref().map(|stream| stream.stream_id.clone()).unwrap_or_default();
                    // The background task that sends calls lives as long as the term.
                    let _ = term.calls.send((*call, stream_id));
                }
                Effect::Propose { seq, command } => {
                    let change = Change::Service(*command);
                    // The background task that proposes commands lives as long as the term.
                    let _ = term.proposals.send((seq, Command { time: self.clock.now().wall, change }));
                }
                Effect::Prune { round, agent_id, request } => self.prune(term, round, agent_id, *request),
                Effect::CheckRollback(inputs) => self.check_rollback(term, inputs),
                Effect::LoadImages(load) => self.load_images(term, load),
                Effect::CheckRoute { task_id, address, port, timeout } => {
                    self.check_route(term, task_id, address, port, timeout)
                }
                Effect::PingAgent { app_id, agent_id } => self.ping_agent(term, app_id, agent_id),
                Effect::DrainAgent { agent_id } => self.drain_agent(agent_id),
                Effect::OrderVolumes { round, order } => self.order_volumes(term, round, *order),
                Effect::ListOtherTasks { round } => self.list_other_tasks(term, round),
                Effect::SetAvailability { agent_id, drains } => self.set_availability(agent_id, drains),
                Effect::InspectFolders { agent_id, paths } => self.inspect_folders(term, agent_id, paths),
                Effect::CheckVotes { revision } => self.check_votes(term, revision),
                Effect::MeasureLoad { cpu_agents, ingress_agents } => {
                    self.measure_load(term, cpu_agents, ingress_agents)
                }
                Effect::ReportDamage { app_id, problem } => {
                    tracing::error!(
                        app = %app_id, %problem,
                        "cannot read an app's stored definition: its instances keep running, but will not \
                         be replaced if they exit. Redeploy the app"
                    );
                }
                Effect::WarnOperator { text } => tracing::warn!("{text}"),
                Effect::Publish(event) => term.observers.readers.publish(&event, self.clock.now().wall),
                Effect::PublishDeployment { deployment, change } => {
                    self.publish_deployment(term, &deployment, change);
                }
                Effect::Probe { task_id, index, target, port, timeout } => {
                    let (prober, events) = (self.prober.clone(), term.events.clone());
                    tokio::spawn(async move {
                        let result = prober.run(&target, port.as_ref(), timeout).await;
                        // The term may be over.
                        let _ = events.send(LoopEvent::Probed { task_id, index, result });
                    });
                }
                Effect::CheckReadiness { task_id, request, port, timeout, needs_body, ready_status } => {
                    let prober = self.prober.clone();
                    term.await_input(async move {
                        let port = port.as_ref();
                        let response =
                            prober.check_readiness(&request, port, timeout, needs_body, ready_status).await;
                        Some(Input::ReadinessChecked { task_id, response })
                    });
                }
            }
        }
    }

    fn subscribe(&self, term: &mut Term, info: mesita_api::v1::FrameworkInfo) {
        let (scheduler, events) = (Arc::clone(&self.master.scheduler), term.events.clone());
        // Discard the events that remain in the previous stream.
        term.stream = None;
        let call = scheduler::Call {
            framework_id: info.id.clone(),
            r#type: Some(scheduler::call::Type::Subscribe.into()),
            subscribe: Some(scheduler::call::Subscribe { framework_info: info, ..Default::default() }),
            ..Default::default()
        };
        tokio::spawn(async move {
            let event = match scheduler.subscribe(call, None).await {
                Ok(stream) => LoopEvent::Subscribed(stream),
                // These errors are normal while a master stops or loses its leadership. The core tries again.
                Err(error @ (ApiError::Unavailable(_) | ApiError::NotLeader { .. })) => {
                    tracing::debug!(%error, "the service framework is not subscribed");
                    LoopEvent::NotSubscribed
                }
                Err(error) => {
                    tracing::warn!(%error, "the service framework is not subscribed");
                    LoopEvent::NotSubscribed
                }
            };
            // The term may be over.
            let _ = events.send(event);
        });
    }
}

/// Sends calls to the master one after another.
async fn send_calls(
    scheduler: Arc<dyn SchedulerApi>,
    mut queue: mpsc::UnboundedReceiver<(scheduler::Call, String)>,
) {
    while let Some((call, stream_id)) = queue.recv().await {
        // The core repeats what matters: kills, reconciliation, and launches of missing instances.
        match scheduler.call(call, Some(stream_id), None).await {
            Ok(()) => {}
            // These errors are normal while a master stops or loses its leadership.
            Err(error @ (ApiError::Unavailable(_) | ApiError::NotLeader { .. })) => {
                tracing::debug!(%error, "a call from the service framework was rejected");
            }
            Err(error) => tracing::warn!(%error, "a call from the service framework was rejected"),
        }
    }
}

async fn next_event(stream: &mut Option<SubscriptionStream<scheduler::Event>>) -> Option<scheduler::Event> {
    match stream {
        Some(stream) => stream.events.recv().await,
        None => std::future::pending().await,
    }
}

/// Tells the core which records all masters know, and how the agents have changed since `seen`.
fn follow_registry(core: &mut Services, seen: &RegistryState, view: &RegistryState) {
    core.set_extended_records(view.version() >= EXTENDS_INSTANCES);
    core.set_complete_records(view.version() >= COMPLETES_SERVICES);
    core.set_job_records(view.version() >= RECORDS_PROJECTS);
    core.set_copy_records(view.version() >= RECORDS_COPIES);
    core.set_hold_records(view.version() >= HOLDS_CAPACITY);
    core.set_repositories(view.version() >= KNOWS_REPOSITORIES);
    core.refresh_agents(seen, view);
}
