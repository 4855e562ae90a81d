//! Measures the master's core at the size of a data center. Agents and frameworks exist only as messages, and the registry
//! commits at once, so the figures contain neither sockets nor Raft.
//!
//! `scripts/bench.sh` runs it. `MESITA_BENCH_AGENTS` sets the number of agents; the default needs 7 GB. This is not a test.

#![expect(clippy::unwrap_used, reason = "a benchmark that cannot go on must end")]

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use mesita::api::agent_protocol::{Register, Reregister, StatusUpdate, from_agent, to_agent};
use mesita::api::quota::Quota;
use mesita::api::v1::scheduler::{Call, call};
use mesita::api::v1::{self, TaskState};
use mesita::base::id::{AgentId, FrameworkId, Role};
use mesita::base::time::{Mono, Now};
use mesita::master::allocator::{self, Allocator, FrameworkSpec};
use mesita::master::core::{Config, ConnId, Effect, Input, LinkId, Master, ReplyId};
use mesita::registry::core::{Command, State};
use mesita::resources::{Format, Resources};

#[expect(dead_code, reason = "shared by all benchmarks, and none needs all of it")]
mod support;

use support::process::usage;
use support::{header, median, now, row};

const DEFAULT_AGENTS: u32 = 45_000;
/// Tasks that fill an agent. With the default number of agents, they are about a million.
const TASKS_PER_AGENT: u32 = 23;
const AGENT_RESOURCES: &str = "cpus:23;mem:23552";
const TASK_RESOURCES: &str = "cpus:1;mem:1024";
/// Frameworks in the measurements of the allocator, each with a role and a quota of its own.
const ROLES: u32 = 2_000;
/// Agents for one allocation, as in the benchmark of Apache Mesos.
const ALLOCATED_AGENTS: u32 = 20_000;

fn parse(text: &str) -> Resources {
    Resources::parse(text).unwrap()
}

/// An allocator whose guarantees add up to half of the agents, and whose limits to twice as much as they have.
fn allocator(agents: u32) -> Allocator {
    let mut allocator = Allocator::new(allocator::Config::default(), 1);
    let cpus = |factor: i64| {
        [("cpus".to_owned(), i64::from(agents * TASKS_PER_AGENT) * factor / i64::from(ROLES))].into()
    };
    for number in 0..ROLES {
        let role = Role::new(format!("role-{number}"));
        allocator.set_quota(&role, Some(Quota { guarantees: cpus(500), limits: cpus(2_000) }));
        let spec = FrameworkSpec { roles: [role].into(), ..FrameworkSpec::default() };
        allocator.add_framework(&FrameworkId::new(format!("framework-{number}")), spec, true);
    }
    let total = parse(AGENT_RESOURCES);
    (0..agents).for_each(|number| {
        allocator.add_agent(&AgentId::new(format!("agent-{number}")), &total, &BTreeMap::new())
    });
    allocator
}

/// Milliseconds to take back the resources of one offer, and to offer them again.
fn one_change(agents: u32) -> f64 {
    let mut allocator = allocator(agents);
    let grants = allocator.allocate(Mono::default());
    let times = grants.iter().step_by(grants.len() / 100).map(|grant| {
        let start = now();
        allocator.release(&grant.framework_id, &grant.agent_id, &grant.resources, None, Mono::default());
        assert!(!allocator.allocate(Mono::default()).is_empty());
        start.elapsed()
    });
    median(times.collect())
}

/// A master with one framework, which fills every offer with tasks.
struct Cluster {
    master: Master,
    registry: State,
    framework: v1::FrameworkInfo,
    agents: Vec<v1::AgentInfo>,
    task: v1::TaskInfo,
    acknowledged: u32,
}

fn elect(registry: &State, seed: u64) -> Master {
    Master::new(Config::new(SocketAddr::from(([127, 0, 0, 1], 5050))), registry, seed, Now::default())
}

fn running(task_id: v1::TaskId, agent_id: v1::AgentId) -> v1::TaskStatus {
    let (state, uuid) = (TaskState::TaskRunning.into(), Some(vec![7; 16]));
    v1::TaskStatus { task_id, state, agent_id: Some(agent_id), uuid, ..Default::default() }
}

impl Cluster {
    fn start() -> Self {
        let (registry, framework) =
            (State::default(), v1::FrameworkInfo { name: "bench".to_owned(), ..Default::default() });
        let task = v1::TaskInfo {
            resources: parse(TASK_RESOURCES).allocated_to(&Role::new("*")).to_wire(Format::PreRefinement),
            command: Some(v1::CommandInfo { value: Some("serve".to_owned()), ..Default::default() }),
            ..Default::default()
        };
        let mut cluster = Self {
            master: elect(&registry, 1),
            registry,
            framework,
            agents: Vec::new(),
            task,
            acknowledged: 0,
        };
        cluster.subscribe();
        cluster
    }

    fn subscribe(&mut self) {
        let subscribe =
            Box::new(call::Subscribe { framework_info: self.framework.clone(), ..Default::default() });
        self.run(Input::Subscribe { conn: ConnId(0), stream_id: String::new(), subscribe, principal: None });
    }

    /// Handles an input and all that follows from it.
    fn run(&mut self, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while !inputs.is_empty() {
            let mut effects = Vec::new();
            inputs.drain(..).for_each(|input| self.master.handle(input, Now::default(), &mut effects));
            self.master.settle(Now::default(), &mut effects);
            inputs.extend(effects.into_iter().filter_map(|effect| self.answer(effect)));
        }
    }

    fn tasks_of(&self, agent_id: &v1::AgentId) -> impl Iterator<Item = v1::TaskInfo> {
        (0..TASKS_PER_AGENT).map(move |number| {
            let task_id = v1::TaskId { value: format!("{}-{number}", agent_id.value) };
            v1::TaskInfo { task_id, agent_id: agent_id.clone(), ..self.task.clone() }
        })
    }

    /// What the registry, an agent or the framework answers.
    fn answer(&mut self, effect: Effect) -> Option<Input> {
        let mut call = Call { framework_id: self.framework.id.clone(), ..Default::default() };
        match effect {
            Effect::Propose { seq, change } => {
                let reply = self.registry.apply(Command { time: Now::default().wall, change: *change });
                return Some(Input::Committed { seq, reply });
            }
            Effect::SendToAgent { link, message } => return self.answer_as_agent(link, *message),
            Effect::SendToScheduler { event, .. } if event.subscribed.is_some() => {
                self.framework.id = Some(event.subscribed?.framework_id);
                return None;
            }
            Effect::SendToScheduler { event, .. } if event.offers.is_some() => {
                let offer = event.offers?.offers.pop()?;
                let launch = Some(v1::offer::operation::Launch {
                    task_infos: self.tasks_of(&offer.agent_id).collect(),
                });
                let operation = v1::offer::Operation {
                    r#type: Some(v1::offer::operation::Type::Launch.into()),
                    launch,
                    ..Default::default()
                };
                call.set_type(call::Type::Accept);
                call.accept = Some(call::Accept {
                    offer_ids: vec![offer.id],
                    operations: vec![operation],
                    filters: None,
                });
            }
            Effect::SendToScheduler { event, .. } => {
                let status = event.update?.status;
                assert_eq!(status.state(), TaskState::TaskRunning, "{status:?}");
                call.set_type(call::Type::Acknowledge);
                call.acknowledge = Some(call::Acknowledge {
                    agent_id: status.agent_id?,
                    task_id: status.task_id,
                    uuid: status.uuid?,
                });
            }
            _ => return None,
        }
        Some(Input::Call {
            reply: ReplyId(0),
            call: Box::new(call),
            stream_id: Some(String::new()),
            principal: None,
        })
    }

    fn answer_as_agent(&mut self, link: LinkId, message: to_agent::Message) -> Option<Input> {
        match message {
            to_agent::Message::Registered(registered) => {
                self.agents[usize::try_from(link.0).ok()?].id = Some(registered.agent_id)
            }
            to_agent::Message::Acknowledge(_) => self.acknowledged += 1,
            to_agent::Message::RunTask(run) => {
                let status = running(run.task.task_id, run.task.agent_id);
                let update =
                    StatusUpdate { framework_id: run.framework.id?, latest_state: status.state, status };
                return Some(Input::Agent { link, message: Box::new(from_agent::Message::Update(update)) });
            }
            _ => {}
        }
        None
    }

    /// Registers an agent, whose tasks then start.
    fn add_agent(&mut self, number: u32) {
        let resources = parse(AGENT_RESOURCES).to_wire(Format::PostRefinement);
        let agent_info =
            v1::AgentInfo { hostname: format!("agent-{number}"), resources, ..Default::default() };
        self.agents.push(agent_info.clone());
        let message = Box::new(from_agent::Message::Register(Register { agent_info, ..Default::default() }));
        self.run(Input::Agent { link: LinkId(number.into()), message });
    }

    /// Lets an agent report its tasks to a new leader. Returns how long the master takes.
    fn return_agent(&mut self, number: u32) -> Duration {
        let agent_info = self.agents[usize::try_from(number).unwrap()].clone();
        let framework_id = FrameworkId::new(&self.framework.id.as_ref().unwrap().value);
        let tasks = self.tasks_of(agent_info.id.as_ref().unwrap()).map(|info| {
            let task = mesita::api::tasks::task_message(&framework_id, &info);
            v1::Task {
                state: TaskState::TaskRunning.into(),
                statuses: vec![running(info.task_id, info.agent_id)],
                ..task
            }
        });
        let reregister = Reregister { tasks: tasks.collect(), agent_info, ..Default::default() };
        let start = now();
        self.run(Input::Agent {
            link: LinkId(number.into()),
            message: Box::new(from_agent::Message::Reregister(reregister)),
        });
        start.elapsed()
    }
}

fn tasks(agents: u32) {
    let (mut cluster, (_, before_kib)) = (Cluster::start(), usage(std::process::id()));
    let (tenth, count) = (agents / 10, agents / 10 * 10 * TASKS_PER_AGENT);
    let seconds: Vec<f64> = (0..10)
        .map(|part| {
            let start = now();
            (part * tenth..(part + 1) * tenth).for_each(|number| cluster.add_agent(number));
            start.elapsed().as_secs_f64()
        })
        .collect();
    assert_eq!(cluster.acknowledged, count);
    let rate = |tasks: u32, seconds: f64| format!("{:.0}/s", f64::from(tasks) / seconds);
    row(
        &format!("{count} tasks accepted, running and acknowledged"),
        "",
        &rate(count, seconds.iter().sum()),
        "",
        "≥ 20,000/s",
    );
    let (first, last) = (rate(count / 10, seconds[0]) + " (the first tenth)", rate(count / 10, seconds[9]));
    row("their last tenth", &first, &last, &format!("{:.2}×", seconds[0] / seconds[9]), "≥ 0.9×");
    let kib = f64::from(u32::try_from(usage(std::process::id()).1 - before_kib).unwrap());
    row(
        "memory for a task, with its part of an agent",
        "",
        &format!("{:.1} KiB", kib / f64::from(count)),
        "",
        "≤ 2 KiB",
    );

    let start = now();
    let old = std::mem::replace(&mut cluster.master, elect(&cluster.registry, 2));
    cluster.subscribe();
    row(
        "a new leader takes over, and records a subscription",
        "",
        &format!("{:.0} ms", median(vec![start.elapsed()])),
        "",
        "≤ 100 ms",
    );
    // Freeing the old leader must take no time of the new one. malloc finishes that at its next large request.
    drop(old);
    drop(std::hint::black_box(vec![1_u8; 1 << 16]));
    let time: Duration = (0..tenth * 10).map(|number| cluster.return_agent(number)).sum();
    row("it learns all tasks from their agents", "", &rate(count, time.as_secs_f64()), "", "≥ 100,000/s");
}

fn main() {
    // `cargo test --benches` only checks that the benchmark builds.
    if std::env::args().any(|argument| argument == "--test") {
        return;
    }
    let agents = std::env::var("MESITA_BENCH_AGENTS").map_or(DEFAULT_AGENTS, |text| text.parse().unwrap());
    header();
    // The memory of tasks can be measured only before other work has freed some.
    tasks(agents);
    let allocated = ALLOCATED_AGENTS.min(agents);
    let (mut allocator, start) = (allocator(allocated), now());
    assert!(allocator.allocate(Mono::default()).len() >= usize::try_from(allocated).unwrap());
    let work = format!("an allocation of {allocated} agents to {ROLES} frameworks with quota");
    row(
        &work,
        "",
        &format!("{:.0} ms", median(vec![start.elapsed()])),
        "",
        "≤ 100 ms; Apache Mesos: 3,800 ms",
    );
    let [few, many] = [100, agents].map(one_change);
    let (floor, ratio) = (format!("{few:.3} ms (among 100)"), format!("{:.1}×", many / few));
    row(&format!("one changed agent among {agents}"), &floor, &format!("{many:.3} ms"), &ratio, "≤ 1.5×");
}
