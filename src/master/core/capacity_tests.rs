//! Tests that a service keeps its resources while it is being replaced, even if another framework wants every offer.

use mesita_api::agent_protocol::{self, from_agent};
use mesita_api::quota::Quota;
use mesita_api::resources::Resources;
use mesita_api::v1::scheduler::{self, call};
use mesita_api::v1::{self, TaskState};
use mesita_base::id::{FrameworkId, Role};
use mesita_registry::core::{Change, Command};
use mesita_state::CapacityHold;

use super::io::Effect;
use super::script_tests::{Script, again, events, framework_info, in_roles, offers};

const SERVICES: u64 = 1;
const BATCH: u64 = 2;
const TASK: &str = "web.instance-1._app.1";

/// An agent with 4 CPUs, of which the service framework uses one for [`TASK`].
struct Cluster {
    script: Script,
    agent: String,
    services: FrameworkId,
}

fn cpus(effects: &[Effect], conn: u64) -> i64 {
    let of = |offer: &v1::Offer| Resources::from_wire(&offer.resources).expect("resources").milli("cpus");
    offers(effects, conn).iter().map(of).sum()
}

impl Cluster {
    fn new(info: v1::FrameworkInfo) -> Self {
        let mut script = Script::new();
        let services = script.framework(SERVICES, info);
        let effects = script.register(1, "node");
        let offer = offers(&effects, SERVICES).remove(0);
        let mut cluster = Self { script, agent: offer.agent_id.value.clone(), services };
        cluster.call(call::Type::Suppress);
        cluster.script.launch(SERVICES, &cluster.services, &offer, TASK);
        cluster.record(mesita_state::Command::Framework { id: cluster.services.to_string() });
        cluster
    }

    fn call(&mut self, kind: call::Type) -> Vec<Effect> {
        let call = scheduler::Call { r#type: Some(kind.into()), ..Default::default() };
        self.script.call(SERVICES, &self.services, call)
    }

    fn record(&mut self, command: mesita_state::Command) -> Vec<Effect> {
        self.script.registry.apply(Command { time: self.script.now.wall, change: Change::Service(command) });
        self.script.feed(super::io::Input::Tick)
    }

    fn hold(&mut self, role: &str, places: u32, milli_cpus: i64) -> Vec<Effect> {
        self.record(mesita_state::Command::HoldCapacity(vec![CapacityHold {
            app_id: "/web".to_owned(),
            agent_id: self.agent.clone(),
            role: role.to_owned(),
            places,
            amounts: [("cpus".to_owned(), milli_cpus)].into(),
            accepts_unreserved: true,
            ..CapacityHold::default()
        }]))
    }

    fn stop_task(&mut self) -> Vec<Effect> {
        self.script.update(1, &self.services, TASK, TaskState::TaskKilled)
    }
}

#[test]
fn freed_resources_go_only_to_their_holder() {
    let mut cluster = Cluster::new(framework_info(60.0));
    cluster.hold("*", 1, 1_000);
    let effects = cluster.script.subscribe(BATCH, framework_info(60.0));
    assert_eq!(cpus(&effects, BATCH), 3_000, "a hold costs nothing while its task is running");
    assert_eq!(cpus(&cluster.stop_task(), BATCH), 0);
    assert_eq!(cpus(&cluster.call(call::Type::Revive), SERVICES), 1_000);
}

#[test]
fn a_hold_of_free_resources_takes_them_out_of_an_open_offer() {
    let mut cluster = Cluster::new(framework_info(60.0));
    assert_eq!(cpus(&cluster.script.subscribe(BATCH, framework_info(60.0)), BATCH), 3_000);
    let rescinded = |effects: &[Effect]| events(effects, BATCH).iter().any(|event| event.rescind.is_some());
    assert!(!rescinded(&cluster.hold("*", 1, 1_000)), "its task is using all of that hold");
    let mut effects = cluster.hold("*", 2, 3_000);
    assert!(rescinded(&effects));
    effects.extend(cluster.script.pass(2));
    assert_eq!(cpus(&effects, BATCH), 1_000);
}

#[test]
fn a_released_hold_is_offered_to_others() {
    let mut cluster = Cluster::new(framework_info(60.0));
    cluster.hold("*", 1, 1_000);
    cluster.script.subscribe(BATCH, framework_info(60.0));
    cluster.stop_task();
    assert_eq!(cpus(&cluster.hold("*", 0, 0), BATCH), 1_000);
}

#[test]
fn a_new_leader_holds_the_room_before_the_holder_subscribes() {
    let mut cluster = Cluster::new(framework_info(60.0));
    cluster.hold("*", 1, 1_000);
    let mut script = cluster.script.fail_over(5);
    script.subscribe(BATCH, framework_info(60.0));
    let effects = script.reregister(1, "node", &cluster.agent, Vec::new());
    assert_eq!(cpus(&effects, BATCH), 3_000);
    let effects = script.subscribe(SERVICES, again(framework_info(60.0), &cluster.services));
    assert_eq!(cpus(&effects, SERVICES), 1_000);
}

#[test]
fn held_quota_is_not_given_away_on_another_agent() {
    let mut cluster = Cluster::new(in_roles(&["eng"]));
    let limit = Quota { limits: [("cpus".to_owned(), 1_000)].into(), ..Quota::default() };
    cluster.script.master.allocator.set_quota(&Role::new("eng"), Some(limit));
    cluster.hold("eng", 1, 1_000);
    cluster.stop_task();
    cluster.script.subscribe(BATCH, in_roles(&["eng/batch"]));
    assert_eq!(cpus(&cluster.script.register(2, "other"), BATCH), 0);
    assert_eq!(cpus(&cluster.call(call::Type::Revive), SERVICES), 1_000);
}

#[test]
fn the_holder_gets_its_room_despite_the_guarantee_of_another_role() {
    let mut cluster = Cluster::new(in_roles(&["eng"]));
    let guarantee = Quota { guarantees: [("cpus".to_owned(), 8_000)].into(), ..Quota::default() };
    cluster.script.master.allocator.set_quota(&Role::new("ops"), Some(guarantee));
    cluster.hold("eng", 1, 1_000);
    cluster.stop_task();
    assert_eq!(cpus(&cluster.call(call::Type::Revive), SERVICES), 1_000, "but no more than its room");
    assert_eq!(cpus(&cluster.script.pass(2), SERVICES), 0);
}

#[test]
fn the_holder_learns_of_an_exit_before_it_is_offered_the_room() {
    let mut cluster = Cluster::new(framework_info(60.0));
    cluster.hold("*", 1, 1_000);
    cluster.script.subscribe(BATCH, framework_info(60.0));
    cluster.call(call::Type::Revive);
    let late = agent_protocol::StatusUpdate {
        framework_id: v1::FrameworkId { value: cluster.services.to_string() },
        status: v1::TaskStatus {
            task_id: v1::TaskId { value: TASK.to_owned() },
            state: TaskState::TaskRunning.into(),
            uuid: Some(vec![1; 16]),
            ..Default::default()
        },
        latest_state: TaskState::TaskKilled.into(),
    };
    let effects = cluster.script.say(1, from_agent::Message::Update(late));
    assert_eq!((cpus(&effects, SERVICES), cpus(&effects, BATCH)), (0, 0));
    assert_eq!(cpus(&cluster.stop_task(), SERVICES), 1_000);
}
