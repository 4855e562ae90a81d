//! The simulated registry and master, and the invariants that must always hold.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use mesita_api::marathon::{self, App};
use mesita_api::resources::{Format, Resources, conversion};
use mesita_api::v1;
use mesita_api::v1::TaskState;
use mesita_api::v1::scheduler::{Call, Event, call, event};
use mesita_base::time::{Mono, Now, Timestamp};
use mesita_definitions::{AppSpec, RestartPolicy, UnknownKeys, check, read};
use mesita_state::{AppVersion, Command, Instance, Plan, State};
use serde_json::{Value, json};

use crate::core::ProbeError;
use crate::core::{DeploymentChange, Effect, Input, Services, plan};

/// A change that a user requests. The model plans it at its commit.
#[derive(Clone, Debug)]
pub(super) enum DesiredChange {
    Put(Box<App>),
    Remove(String),
}

#[derive(Clone, Debug)]
enum Queued {
    Proposal(u64, Command),
    DesiredChange(DesiredChange, bool),
}

/// A task as the master and its agent know it.
#[derive(Clone, Debug)]
pub(super) struct FakeTask {
    pub(super) agent: usize,
    pub(super) resources: Resources,
    pub(super) state: TaskState,
    pub(super) killed: bool,
    /// The newest update until it is acknowledged.
    unacknowledged: Option<v1::TaskStatus>,
}

/// The role of apps with persistent volumes.
const DATA_ROLE: &str = "marathon";

pub(super) struct FakeAgent {
    total: Resources,
    /// When the master may offer the agent's resources again, by role.
    filtered: BTreeMap<&'static str, Mono>,
}

pub(super) struct FakeOffer {
    agent: usize,
    role: &'static str,
    resources: Resources,
}

/// The framework, the replicated state and the master.
pub(super) struct Model {
    pub(super) services: Services,
    pub(super) state: State,
    pub(super) now: Now,
    queue: VecDeque<Queued>,
    pub(super) events: VecDeque<Event>,
    pub(super) agents: Vec<FakeAgent>,
    pub(super) offers: BTreeMap<String, FakeOffer>,
    pub(super) tasks: BTreeMap<String, FakeTask>,
    /// UUIDs of the delivered updates that the framework has not acknowledged.
    open_updates: BTreeSet<Vec<u8>>,
    /// The types of the calls that the framework made.
    pub(super) calls: Vec<call::Type>,
    pub(super) probes: Vec<(String, usize)>,
    pub(super) subscribing: bool,
    pub(super) subscribed: bool,
    /// Whether the framework wants no offers in the role `*`.
    pub(super) suppressed: bool,
    /// Whether the framework has the role [`DATA_ROLE`], and wants offers in it.
    wants_data_offers: bool,
    /// The tasks to which a load balancer sends requests. It reads them again when an event tells of a change.
    backends: BTreeSet<String>,
    has_news: bool,
    number: u64,
}

/// A small app.
pub(super) fn app(id: &str, instances: u32, more: &Value) -> Box<App> {
    let mut value = json!({ "id": id, "cmd": "true", "cpus": 0.5, "mem": 32, "instances": instances });
    value.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    let app = read(&value, UnknownKeys::Refuse).expect("an app");
    check(&app).expect("a valid app");
    Box::new(app)
}

pub(super) fn counts_as_ended(state: TaskState) -> bool {
    super::super::updates::counts_as_ended(state)
}

impl Model {
    pub(super) fn new(agents: usize) -> Self {
        let total = Resources::parse("cpus:10;mem:1024;disk:1000;ports:[1000-1099]").expect("valid");
        let agent = |_| FakeAgent { total: total.clone(), filtered: BTreeMap::new() };
        let mut services = Services::new(Arc::new(State::default()), 1);
        services.set_extended_records(true);
        services.set_event_readers(true);
        Self {
            services,
            state: State::default(),
            now: Now {
                mono: Mono::from_start(Duration::from_secs(100)),
                wall: Timestamp::from_nanos(1_700_000_000_000_000_000),
            },
            queue: VecDeque::new(),
            events: VecDeque::new(),
            agents: (0..agents).map(agent).collect(),
            offers: BTreeMap::new(),
            tasks: BTreeMap::new(),
            open_updates: BTreeSet::new(),
            calls: Vec::new(),
            probes: Vec::new(),
            subscribing: false,
            subscribed: false,
            suppressed: false,
            wants_data_offers: false,
            backends: BTreeSet::new(),
            has_news: false,
            number: 0,
        }
    }

    pub(super) fn number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    /// Handles one input and its consequences, as the run loop does.
    pub(super) fn handle(&mut self, input: Input) {
        let mut effects = Vec::new();
        self.services.handle(input, self.now, &mut effects);
        self.services.sanity_check();
        self.perform(effects);
        let mut effects = Vec::new();
        self.services.settle(self.now, &mut effects);
        self.services.sanity_check();
        self.perform(effects);
        let next = self.services.next_deadline();
        assert!(
            next.is_none_or(|at| at > self.now.mono),
            "the core has settled, but its next deadline is already due: {next:?}"
        );
        let backends = self.healthy_tasks();
        if std::mem::take(&mut self.has_news) {
            self.backends = backends;
        } else {
            assert_eq!(self.backends, backends, "no event has told of this change");
        }
    }

    fn healthy_tasks(&self) -> BTreeSet<String> {
        let tasks = self.services.tasks(None).into_iter();
        let running = tasks.filter(|task| task.state() == TaskState::TaskRunning);
        let healthy = running.filter(|task| task.health_results().all(|result| result.alive));
        healthy.map(|task| task.instance.task_id.clone()).collect()
    }

    fn perform(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Subscribe(info) => {
                    assert!(!self.subscribed, "subscribed twice");
                    self.subscribing = true;
                    self.wants_data_offers = info.roles.iter().any(|role| role == DATA_ROLE);
                }
                Effect::Call(call) => self.call(*call),
                Effect::Propose { seq, command } => {
                    if let Command::RecordInstance(instance) = &*command {
                        self.check_recorded(instance);
                    }
                    self.queue.push_back(Queued::Proposal(seq, *command));
                }
                Effect::Probe { task_id, index, .. } => self.probes.push((task_id, index)),
                Effect::CheckReadiness { task_id, .. } => panic!("{task_id} has no readiness check"),
                Effect::Prune { request, .. } => panic!("there is no project {}", request.project),
                Effect::CheckRollback(inputs) => panic!("there is no project {}", inputs.project),
                Effect::LoadImages(load) => panic!("the masters keep no image of {}", load.app_id),
                Effect::CheckRoute { task_id, .. } => panic!("{task_id} has no route"),
                Effect::PingAgent { app_id, .. } => panic!("{app_id} is no replica"),
                Effect::DrainAgent { agent_id } => panic!("no operator drains {agent_id}"),
                effect @ (Effect::OrderVolumes { .. }
                | Effect::SetAvailability { .. }
                | Effect::CheckVotes { .. }
                | Effect::ListOtherTasks { .. }
                | Effect::InspectFolders { .. }
                | Effect::MeasureLoad { .. }) => {
                    panic!("no operation asks for {effect:?}")
                }
                Effect::ReportDamage { app_id, problem } => panic!("{app_id} is damaged: {problem}"),
                Effect::WarnOperator { text } => panic!("no volume here has a second copy: {text}"),
                Effect::Publish(event) => {
                    self.has_news |= matches!(
                        *event,
                        marathon::Event::StatusUpdate { .. } | marathon::Event::HealthStatusChanged { .. }
                    );
                }
                // The run loop announces each change of apps itself.
                Effect::PublishDeployment { change, .. } => {
                    self.has_news |= change == DeploymentChange::StepBegan;
                }
            }
        }
    }

    /// Asserts that a new instance does not exceed the allowed number. Both recorded and proposed instances count.
    fn check_recorded(&self, new: &Instance) {
        let own = |queued: &Queued| match queued {
            Queued::Proposal(_, command) => Some(command.clone()),
            Queued::DesiredChange(..) => None,
        };
        let mut living: BTreeMap<String, Instance> = BTreeMap::new();
        for instance in self.state.instances().values().filter(|one| one.app_id == new.app_id) {
            living.insert(instance.instance_id.clone(), (**instance).clone());
        }
        for command in self.queue.iter().filter_map(own) {
            match command {
                Command::Forget { instance_id } => drop(living.remove(&instance_id)),
                Command::RecordInstance(instance) if instance.app_id == new.app_id => {
                    living.insert(instance.instance_id.clone(), *instance);
                }
                _ => {}
            }
        }
        if let Some(known) = living.get(&new.instance_id) {
            // A second proposal for the same task only updates its record; it launches nothing.
            assert_eq!(known.task_id, new.task_id, "{new:?} is one of {living:?}");
            return;
        }
        let entry = self.state.apps().get(&new.app_id).expect("a recorded app");
        let app = &self.services.app(&new.app_id).expect("a known app").definition;
        let upgrade = living.values().any(|one| one.version_ns < entry.current.last_config_change_ns);
        let most = if upgrade { app.instances * 2 } else { app.instances };
        let count = u32::try_from(living.len()).expect("few") + 1;
        assert!(count <= most, "{count} instances of {}, {most} allowed: {living:?}", new.app_id);
    }

    fn call(&mut self, call: Call) {
        let kind = call.r#type();
        self.calls.push(kind);
        if !self.subscribed {
            return;
        }
        match kind {
            call::Type::Accept => self.accept(call.accept.expect("its member")),
            call::Type::Decline => {
                let decline = call.decline.expect("its member");
                let refuse = decline.filters.and_then(|filters| filters.refuse_seconds).unwrap_or(5.0);
                for offer_id in decline.offer_ids {
                    if let Some(FakeOffer { agent, role, .. }) = self.offers.remove(&offer_id.value) {
                        let until = self.now.mono.after(Duration::from_secs_f64(refuse));
                        self.agents[agent].filtered.insert(role, until);
                    }
                }
            }
            call::Type::Suppress => self.set_suppressed(&call.suppress.expect("its member").roles, true),
            call::Type::Revive => self.set_suppressed(&call.revive.expect("its member").roles, false),
            call::Type::UpdateFramework => {
                let update = call.update_framework.expect("its member");
                let is_data = |role: &String| role == DATA_ROLE;
                self.wants_data_offers = update.framework_info.roles.iter().any(is_data)
                    && !update.suppressed_roles.iter().any(is_data);
            }
            call::Type::Kill => {
                let kill = call.kill.expect("its member");
                match self.tasks.get_mut(&kill.task_id.value) {
                    Some(task) if !counts_as_ended(task.state) => task.killed = true,
                    _ => self.send_status(kill.task_id, kill.agent_id, TaskState::TaskGone),
                }
            }
            call::Type::Reconcile => {
                let asked = call.reconcile.expect("its member").tasks;
                if asked.is_empty() {
                    let own = |(id, task): (&String, &FakeTask)| (id.clone(), task.agent, task.state);
                    for (value, agent, state) in self.tasks.iter().map(own).collect::<Vec<_>>() {
                        let agent_id = v1::AgentId { value: format!("S{agent}") };
                        self.send_status(v1::TaskId { value }, Some(agent_id), state);
                    }
                }
                for one in asked {
                    let known = self.tasks.get(&one.task_id.value).map(|task| task.state);
                    self.send_status(one.task_id, one.agent_id, known.unwrap_or(TaskState::TaskGone));
                }
            }
            call::Type::Acknowledge => {
                let acknowledge = call.acknowledge.expect("its member");
                let was_open = self.open_updates.remove(&acknowledge.uuid);
                assert!(was_open, "only updates with a uuid are acknowledged, each once: {acknowledge:?}");
                if let Some(task) = self.tasks.get_mut(&acknowledge.task_id.value) {
                    let own = |status: &v1::TaskStatus| status.uuid.as_ref() == Some(&acknowledge.uuid);
                    if task.unacknowledged.as_ref().is_some_and(own) {
                        task.unacknowledged = None;
                        if counts_as_ended(task.state) {
                            self.tasks.remove(&acknowledge.task_id.value);
                        }
                    }
                }
            }
            other => panic!("{other:?} is never called"),
        }
    }

    /// Handles a SUPPRESS or a REVIVE. Without roles, it means all of them.
    fn set_suppressed(&mut self, roles: &[String], is_suppressed: bool) {
        for role in ["*", DATA_ROLE] {
            if !roles.is_empty() && !roles.iter().any(|named| named == role) {
                continue;
            }
            match role {
                "*" => self.suppressed = is_suppressed,
                _ => self.wants_data_offers = !is_suppressed,
            }
            for agent in self.agents.iter_mut().filter(|_| !is_suppressed) {
                agent.filtered.remove(role);
            }
        }
    }

    fn accept(&mut self, accept: call::Accept) {
        let launches = accept.operations.iter().filter_map(|one| one.launch.as_ref());
        let infos: Vec<v1::TaskInfo> = launches.flat_map(|launch| launch.task_infos.clone()).collect();
        for info in &infos {
            let recorded = self.state.instances().values().find(|one| one.task_id == info.task_id.value);
            let recorded = recorded.unwrap_or_else(|| panic!("{} is not recorded", info.task_id.value));
            assert_eq!(recorded.agent_id, info.agent_id.value);
            let volumes = Resources::from_wire(&info.resources).expect("valid").persistent_volumes();
            let used: Vec<String> = volumes.into_iter().map(|volume| volume.id).collect();
            let own = recorded.local_volumes.iter().flat_map(|local| &local.volumes);
            assert_eq!(used, own.map(|volume| volume.persistence_id.clone()).collect::<Vec<_>>());
        }
        let [offer_id] = accept.offer_ids.as_slice() else { panic!("{:?}", accept.offer_ids) };
        let Some(FakeOffer { agent, role, resources: mut left }) = self.offers.remove(&offer_id.value) else {
            for info in infos {
                let status = self.status(info.task_id, Some(info.agent_id), TaskState::TaskDropped);
                let reason = Some(v1::task_status::Reason::InvalidOffers.into());
                self.update(v1::TaskStatus { reason, ..status });
            }
            return;
        };
        self.agents[agent].filtered.insert(role, self.now.mono.after(Duration::from_secs(5)));
        for operation in accept.operations.iter().filter(|one| one.launch.is_none()) {
            let conversion = conversion(operation).expect("a valid operation").unallocated();
            left.convert(&conversion).expect("offered resources");
            let total = &mut self.agents[agent].total;
            total.convert(&conversion).expect("resources of the agent");
            assert!(total.repeated_volume().is_none(), "each volume is created once");
        }
        for info in infos {
            let resources = Resources::from_wire(&info.resources).expect("valid").unallocated();
            left.subtract(&resources).expect("no more than was offered");
            let task = FakeTask {
                agent,
                resources,
                state: TaskState::TaskStaging,
                killed: false,
                unacknowledged: None,
            };
            let twin = self.tasks.insert(info.task_id.value.clone(), task);
            assert!(twin.is_none(), "two tasks are called {}", info.task_id.value);
        }
    }

    fn status(&self, task_id: v1::TaskId, agent_id: Option<v1::AgentId>, state: TaskState) -> v1::TaskStatus {
        v1::TaskStatus { task_id, agent_id, state: state.into(), ..Default::default() }
    }

    /// Sends an update that the master generates itself, which has no UUID.
    fn send_status(&mut self, task_id: v1::TaskId, agent_id: Option<v1::AgentId>, state: TaskState) {
        let status = self.status(task_id, agent_id, state);
        self.update(status);
    }

    fn update(&mut self, status: v1::TaskStatus) {
        self.events.push_back(Event {
            r#type: Some(event::Type::Update.into()),
            update: Some(event::Update { status }),
            ..Default::default()
        });
    }

    /// Moves a task to a new state. Its agent repeats the update until the framework acknowledges it.
    pub(super) fn advance(&mut self, task: &str, state: TaskState) {
        let uuid = self.number().to_be_bytes().repeat(2);
        let Some(known) = self.tasks.get_mut(task).filter(|known| !counts_as_ended(known.state)) else {
            return;
        };
        known.state = state;
        let status = v1::TaskStatus {
            task_id: v1::TaskId { value: task.to_owned() },
            agent_id: Some(v1::AgentId { value: format!("S{}", known.agent) }),
            state: state.into(),
            uuid: Some(uuid),
            ..Default::default()
        };
        known.unacknowledged = Some(status.clone());
        if self.subscribed {
            self.update(status);
        }
    }

    /// Offers the free resources of an agent in one of the framework's roles.
    pub(super) fn offer(&mut self, agent: usize) {
        let is_held = self.offers.values().any(|offer| offer.agent == agent);
        let filtered = &self.agents[agent].filtered;
        let is_open = |role: &str| filtered.get(role).is_none_or(|until| *until <= self.now.mono);
        let role = match (self.wants_data_offers && is_open(DATA_ROLE), !self.suppressed && is_open("*")) {
            (true, true) if self.number.is_multiple_of(2) => DATA_ROLE,
            (true, false) => DATA_ROLE,
            (_, true) => "*",
            (false, false) => return,
        };
        if !self.subscribed || is_held {
            return;
        }
        let mut free = self.agents[agent].total.clone();
        for task in self.tasks.values().filter(|task| task.agent == agent && !counts_as_ended(task.state)) {
            free.subtract(&task.resources).expect("never more than there is");
        }
        // Only frameworks in its role see a reservation.
        let free = if role == DATA_ROLE { free } else { free.unreserved() };
        let id = format!("O{}", self.number());
        self.offers.insert(id.clone(), FakeOffer { agent, role, resources: free.clone() });
        let offer = v1::Offer {
            id: v1::OfferId { value: id },
            framework_id: v1::FrameworkId { value: "F".to_owned() },
            agent_id: v1::AgentId { value: format!("S{agent}") },
            hostname: format!("host{agent}"),
            resources: free.to_wire(Format::PostRefinement),
            allocation_info: Some(v1::resource::AllocationInfo { role: Some(role.to_owned()) }),
            ..Default::default()
        };
        self.events.push_back(Event {
            r#type: Some(event::Type::Offers.into()),
            offers: Some(event::Offers { offers: vec![offer] }),
            ..Default::default()
        });
    }

    pub(super) fn deliver(&mut self, count: usize) {
        for _ in 0..count {
            let Some(event) = self.events.pop_front() else { return };
            let status = event.update.as_ref().map(|update| update.status.clone());
            let uuid = status.as_ref().and_then(|status| status.uuid.clone());
            self.open_updates.extend(uuid.clone());
            self.handle(Input::Event(Box::new(event)));
            // The end of a task that is not started again is acknowledged once it is recorded. If the framework is not
            // subscribed then, it does so after its next subscription.
            let ended = status.as_ref().filter(|status| counts_as_ended(status.state()));
            let must_wait = ended.is_some_and(|status| self.runs_once(&status.task_id.value));
            let is_open = uuid.is_some_and(|uuid| self.open_updates.contains(&uuid));
            assert!(!is_open || must_wait, "{status:?} is not acknowledged");
        }
    }

    pub(super) fn subscribe(&mut self) {
        if !self.subscribing {
            return;
        }
        self.subscribing = false;
        self.subscribed = true;
        self.suppressed = false;
        self.events.push_back(Event {
            r#type: Some(event::Type::Subscribed.into()),
            subscribed: Some(event::Subscribed {
                framework_id: v1::FrameworkId { value: "F".to_owned() },
                ..Default::default()
            }),
            ..Default::default()
        });
        // Agents repeat the updates that were not acknowledged.
        let again: Vec<_> = self.tasks.values().filter_map(|task| task.unacknowledged.clone()).collect();
        for status in again {
            self.update(status);
        }
    }

    pub(super) fn disconnect(&mut self) {
        if self.subscribed {
            self.subscribed = false;
            self.events.clear();
            self.offers.clear();
            self.handle(Input::Disconnected);
        }
    }

    /// Rescinds all offers.
    pub(super) fn rescind(&mut self) {
        self.offers.clear();
    }

    pub(super) fn request_change(&mut self, change: DesiredChange, force: bool) {
        self.queue.push_back(Queued::DesiredChange(change, force));
    }

    /// Commits the oldest proposal: the new state comes first, then the answer.
    pub(super) fn commit(&mut self) -> bool {
        let Some(queued) = self.queue.pop_front() else { return false };
        let time = self.now.wall;
        match queued {
            Queued::Proposal(seq, command) => {
                let reply = self.state.apply(command, time);
                self.handle(Input::State(Arc::new(self.state.clone())));
                self.handle(Input::Committed { seq, reply });
            }
            Queued::DesiredChange(change, force) => {
                if let Some(plan) = self.plan(change, force) {
                    self.state.apply(Command::Put(Box::new(plan)), time);
                    self.handle(Input::State(Arc::new(self.state.clone())));
                }
            }
        }
        true
    }

    fn plan(&mut self, change: DesiredChange, force: bool) -> Option<Plan> {
        let definition = |bytes: &[u8]| serde_json::from_slice::<App>(bytes).expect("an app");
        let current = self.state.apps().iter();
        let mut all: BTreeMap<String, App> =
            current.map(|(id, entry)| (id.clone(), definition(&entry.current.definition))).collect();
        let version = time_of(self.number());
        let (mut apps, mut removed, mut changed) = (Vec::new(), Vec::new(), BTreeMap::new());
        match change {
            DesiredChange::Put(app) => {
                let stored = all.get(&app.id);
                let scaled = stored.map(|stored| App { instances: app.instances, ..stored.clone() });
                let config = match self.state.apps().get(&app.id).filter(|_| scaled.as_ref() == Some(&*app)) {
                    Some(entry) => entry.current.last_config_change_ns,
                    None => version,
                };
                let kind = if config == version { "RestartApplication" } else { "ScaleApplication" };
                changed.insert(app.id.clone(), kind);
                apps.push(AppVersion {
                    id: app.id.clone(),
                    version_ns: version,
                    last_scaling_ns: version,
                    last_config_change_ns: config,
                    definition: serde_json::to_vec(&app).expect("JSON"),
                    is_pod: None,
                });
                all.insert(app.id.clone(), *app);
            }
            DesiredChange::Remove(id) => {
                all.remove(&id)?;
                removed.push(id);
            }
        }
        let all = all.into_iter().map(|(id, app)| (id, Arc::new(AppSpec::new(app)))).collect();
        let steps = plan(&all, self.state.groups().created(), &changed, &removed);
        let deployment_id = format!("deployment{version}");
        let version = Timestamp::from_nanos(version);
        let group_changes = None;
        Some(Plan {
            deployment_id,
            version,
            apps,
            removed,
            steps,
            force,
            create: false,
            group_changes,
            release: None,
            kept_tasks: BTreeMap::new(),
        })
    }

    pub(super) fn wait(&mut self, duration: Duration) {
        let until = self.now.mono.after(duration);
        loop {
            let next = self.services.next_deadline().unwrap_or(until).clamp(self.now.mono, until);
            let step = next.since(self.now.mono);
            self.now = Now { mono: next, wall: self.now.wall.after(step) };
            self.handle(Input::Tick);
            if next == until {
                return;
            }
        }
    }

    pub(super) fn probed(&mut self, well: bool) {
        let Some((task_id, index)) = self.probes.pop() else { return };
        let result = if well { Ok(()) } else { Err(ProbeError::Request("refused".to_owned())) };
        self.handle(Input::Probed { task_id, index, result });
    }

    /// Lets the cluster reach a stable state: commits proposals, delivers events, sends offers, runs tasks and
    /// advances the clocks.
    pub(super) fn come_to_rest(&mut self) {
        for _ in 0..40 {
            while self.commit() {}
            self.subscribe();
            self.deliver(usize::MAX);
            while self.commit() {}
            for task in self.tasks.keys().cloned().collect::<Vec<_>>() {
                let next = match (&self.tasks[&task].state, self.tasks[&task].killed) {
                    (_, true) => TaskState::TaskKilled,
                    (TaskState::TaskStaging, _) => TaskState::TaskStarting,
                    (TaskState::TaskStarting, _) => TaskState::TaskRunning,
                    _ => continue,
                };
                self.advance(&task, next);
            }
            self.deliver(usize::MAX);
            while !self.probes.is_empty() {
                self.probed(true);
            }
            self.wait(Duration::from_secs(20));
            (0..self.agents.len()).for_each(|agent| self.offer(agent));
        }
    }

    /// Whether the app of a task has a restart policy that lets ended tasks rest.
    fn runs_once(&self, task: &str) -> bool {
        let instance = self.state.instances().values().find(|instance| instance.task_id == task);
        let version = instance.and_then(|instance| {
            let entry = &self.state.apps().get(&instance.app_id)?;
            let mut versions = entry.earlier.iter().chain([&entry.current]);
            versions.find(|version| version.version_ns == instance.version_ns)
        });
        version.is_some_and(|version| {
            AppSpec::decode(&version.definition).expect("an app").restart != RestartPolicy::Always
        })
    }

    /// Asserts that each app has exactly the wanted instances, all running and with the newest configuration.
    pub(super) fn check_rest(&self) {
        assert!(self.state.deployments().is_empty(), "{:?}", self.state.deployments());
        let recorded = self.state.instances().values().filter(|one| one.end.is_none());
        let recorded: BTreeSet<&str> = recorded.map(|one| one.task_id.as_str()).collect();
        let living = self.tasks.iter().filter(|(_, task)| task.state == TaskState::TaskRunning);
        let living: BTreeSet<&str> = living.map(|(id, _)| id.as_str()).collect();
        assert_eq!(recorded, living, "recorded and running");
        let is_acknowledged = |task: &FakeTask| task.unacknowledged.is_none();
        assert!(self.tasks.values().all(is_acknowledged), "each status is acknowledged: {:?}", self.tasks);
        for (id, entry) in self.state.apps() {
            let own = self.state.instances().values().filter(|one| &one.app_id == id);
            let (new, old): (Vec<_>, Vec<_>) =
                own.partition(|one| one.version_ns >= entry.current.last_config_change_ns);
            let wanted = self.services.app(id).expect("known").instances();
            assert_eq!(new.len(), wanted, "instances of {id}");
            // If the new version failed for good, the old one runs on.
            let mut ends = new.iter().filter_map(|one| one.end.as_ref());
            assert!(old.is_empty() || ends.any(|end| !end.succeeded), "old instances of {id}");
            let ended = new.iter().filter(|one| one.end.is_some()).count();
            assert_eq!(self.services.counts(id).running, (old.len() + wanted - ended) as u64);
        }
        assert!(self.state.instances().values().all(|one| self.state.apps().contains_key(&one.app_id)));
        self.check_reservations();
    }

    /// Asserts that agents have the volumes of existing apps and no others, and nothing else is reserved.
    fn check_reservations(&self) {
        let kept = || self.state.reservations().iter();
        assert!(kept().all(|one| !one.is_released && self.state.apps().contains_key(&one.app_id)));
        let volumes = kept().flat_map(|one| &one.local_volumes.volumes);
        let recorded: BTreeSet<String> = volumes.map(|volume| volume.persistence_id.clone()).collect();
        let mut present = BTreeSet::new();
        for agent in &self.agents {
            let reserved = agent.total.converted();
            present.extend(reserved.persistent_volumes().into_iter().map(|volume| volume.id));
            let cpus = i64::try_from(reserved.only_volumes().count()).expect("few") * 500;
            assert_eq!(reserved.milli("cpus"), cpus, "each volume belongs to half a CPU: {reserved}");
        }
        assert_eq!(recorded, present, "volumes");
    }
}

fn time_of(number: u64) -> i64 {
    1_600_000_000_000_000_000 + i64::try_from(number).expect("small") * 1_000_000
}
