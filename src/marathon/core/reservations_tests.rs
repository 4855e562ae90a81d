//! Tests of apps with persistent volumes: creating, reusing and releasing reservations.

use std::collections::BTreeMap;

use mesita_api::resources::{Resources, conversion};
use mesita_api::v1::TaskState::{self, TaskError, TaskFailed, TaskKilled, TaskRunning, TaskUnreachable};
use mesita_api::v1::offer::operation::Type::{self, Create, Destroy, Launch, Reserve, Unreserve};
use mesita_api::v1::scheduler::call;
use mesita_definitions::{UnknownKeys, check, read};
use mesita_state::{Command, ReservationChange};
use serde_json::{Value, json};

use super::script_tests::{Script, seconds};

const ROLE: &str = "marathon";
const TOTAL: &str = "cpus:4;mem:1024;disk:1000;ports:[31000-31009]";

/// An app whose instances have a persistent volume.
pub(super) fn database(instances: u32, more: Value) -> Value {
    let volume = json!({ "containerPath": "data", "persistent": { "size": 100 } });
    let container = json!({ "type": "MESOS", "volumes": [volume] });
    let mut app = json!({
        "id": "/db", "cmd": "serve", "cpus": 1, "mem": 64, "instances": instances, "backoffSeconds": 0,
        "container": container,
    });
    if let (Some(app), Value::Object(more)) = (app.as_object_mut(), more) {
        app.extend(more);
    }
    let app = read(&app, UnknownKeys::Refuse).expect("an app");
    assert_eq!(check(&app), Ok(()));
    json!(app)
}

/// An agent that carries out what the framework asks for.
struct Agent {
    host: &'static str,
    free: Resources,
    used: BTreeMap<String, Resources>,
}

impl Agent {
    fn new(host: &'static str) -> Self {
        Self { host, free: Resources::parse(TOTAL).expect("valid"), used: BTreeMap::new() }
    }

    /// Offers its free resources. Returns the operations of the framework, and the tasks that it launches.
    fn offer(&mut self, script: &mut Script) -> (Vec<Type>, Vec<String>) {
        script.run_for(seconds(1));
        script.offer_resources(ROLE, self.host, &self.free);
        script.commit();
        let (mut operations, mut launched) = (Vec::new(), Vec::new());
        let accepts = script.take_calls(call::Type::Accept).into_iter().filter_map(|call| call.accept);
        for operation in accepts.flat_map(|accept| accept.operations) {
            operations.push(operation.r#type());
            if operation.r#type() != Launch {
                let conversion = conversion(&operation).expect("a valid operation").unallocated();
                self.free.convert(&conversion).expect("offered resources");
                continue;
            }
            for task in operation.launch.expect("its member").task_infos {
                let resources = Resources::from_wire(&task.resources).expect("valid").unallocated();
                self.free.subtract(&resources).expect("offered resources");
                self.used.insert(task.task_id.value.clone(), resources);
                launched.push(task.task_id.value);
            }
        }
        (operations, launched)
    }

    /// Launches instances, and lets their tasks run.
    fn run(&mut self, script: &mut Script) -> (Vec<Type>, Vec<String>) {
        let (operations, launched) = self.offer(script);
        launched.iter().for_each(|task| script.update(task, TaskRunning));
        script.commit();
        (operations, launched)
    }

    fn end(&mut self, script: &mut Script, task: &str, state: TaskState) {
        self.free.add(&self.used.remove(task).expect("a task of this agent"));
        script.update(task, state);
        script.commit();
    }
}

/// A cluster in which this many instances run on one agent.
fn running(instances: u32, more: Value) -> (Script, Agent, Vec<String>) {
    let (mut script, mut agent) = (Script::new(), Agent::new("home"));
    script.put(&[database(instances, more)]);
    script.subscribe();
    let (_, tasks) = agent.run(&mut script);
    assert_eq!(tasks.len(), usize::try_from(instances).expect("few"));
    (script, agent, tasks)
}

/// Gives up the data of the instance with this task.
fn wipe(script: &mut Script, task: &str) {
    let instance = script.instance(task).expect("recorded").instance_id.clone();
    let change = ReservationChange::Release { instance_ids: vec![instance] };
    script.apply(Command::Reservations(change));
}

#[test]
fn an_instance_returns_to_its_volumes() {
    let (mut script, mut home) = (Script::new(), Agent::new("home"));
    script.put(&[database(1, json!({}))]);
    script.subscribe();
    let (operations, first) = home.run(&mut script);
    assert_eq!(operations, [Reserve, Create, Launch]);
    let used = home.used[&first[0]].clone();
    assert_eq!(used.only_volumes().to_string(), "disk(marathon):100");
    home.end(&mut script, &first[0], TaskFailed);
    let mut other = Agent::new("other");
    assert_eq!(other.offer(&mut script), (vec![], vec![]), "its data is elsewhere");
    let reasons = script.core.reasons("/db", script.now.mono).join("\n");
    assert!(
        reasons.contains("can only start on home") && reasons.contains("NoCorrespondingReservation"),
        "{reasons}"
    );

    // Another leader knows the reservation, too, and never uses the id of a task again.
    script.new_term();
    script.subscribe();
    let (operations, second) = home.run(&mut script);
    assert_eq!((operations, home.used[&second[0]] == used), (vec![Launch], true));
    assert_eq!(second[0], first[0].replace("._app.1", "._app.2"));

    // An upgrade ends the old instance first.
    script.put(&[database(1, json!({ "env": { "V": "2" } }))]);
    assert_eq!(script.take_kills(), second);
    assert_eq!(home.offer(&mut script), (vec![], vec![]));
    home.end(&mut script, &second[0], TaskKilled);
    let (operations, third) = home.run(&mut script);
    assert_eq!((operations, home.used[&third[0]] == used), (vec![Launch], true));
    assert!(script.state.deployments().is_empty());
}

#[test]
fn data_stays_when_an_app_shrinks() {
    let (mut script, mut agent, tasks) = running(2, json!({}));
    script.scale(&database(1, json!({})));
    let ended = script.take_kills();
    assert_eq!(ended.len(), 1);
    agent.end(&mut script, &ended[0], TaskKilled);
    assert_eq!(agent.offer(&mut script), (vec![], vec![]), "nothing is freed");
    // The other instance returns to its own data, although this place is free, too.
    let left = tasks.iter().find(|task| **task != ended[0]).expect("the other one");
    agent.end(&mut script, left, TaskFailed);
    let (_, again) = agent.run(&mut script);
    assert_eq!(again, [left.replace("._app.1", "._app.2")]);
    script.scale(&database(3, json!({})));
    let (operations, grown) = agent.run(&mut script);
    assert_eq!(operations, [Reserve, Create, Launch], "one returns, and one is new");
    assert!(grown.contains(&ended[0].replace("._app.1", "._app.2")), "{grown:?}");
}

#[test]
fn a_user_can_give_the_data_of_an_instance_up() {
    let (mut script, mut agent, tasks) = running(1, json!({}));
    wipe(&mut script, &tasks[0]);
    assert_eq!(script.take_kills(), tasks);
    agent.end(&mut script, &tasks[0], TaskKilled);
    assert_eq!(agent.offer(&mut script), (vec![Destroy, Unreserve], vec![]));
    assert_eq!(agent.free, Resources::parse(TOTAL).expect("valid"));
    let (operations, new) = agent.run(&mut script);
    assert_eq!(operations, [Reserve, Create, Launch]);
    assert!(new[0].ends_with("._app.1") && new != tasks, "{new:?}");
}

#[test]
fn nothing_of_a_removed_app_stays_reserved() {
    let (mut script, mut agent, tasks) = running(2, json!({}));
    script.effects.clear();
    script.remove("/db");
    assert_eq!(script.take_kills().len(), 2);
    for task in &tasks {
        agent.end(&mut script, task, TaskKilled);
    }
    assert_eq!(agent.offer(&mut script).0, [Destroy, Unreserve]);
    assert_eq!(agent.free, Resources::parse(TOTAL).expect("valid"));
    // The framework forgets the reservations once it is sure, and leaves their role.
    assert_eq!(agent.offer(&mut script), (vec![], vec![]));
    assert_eq!(script.state.reservations().iter().count(), 2);
    script.run_for(seconds(120));
    assert_eq!(agent.offer(&mut script), (vec![], vec![]));
    assert_eq!(script.state.reservations().iter().count(), 0);
    let update = script.take_calls(call::Type::UpdateFramework).pop().and_then(|call| call.update_framework);
    assert_eq!(update.map(|update| update.framework_info.roles), Some(vec!["*".to_owned()]));
}

#[test]
fn an_instance_that_never_ran_may_start_elsewhere() {
    let (mut script, mut home) = (Script::new(), Agent::new("home"));
    script.put(&[database(1, json!({}))]);
    script.subscribe();
    let (_, launched) = home.offer(&mut script);
    home.end(&mut script, &launched[0], TaskError);
    assert_eq!(home.offer(&mut script), (vec![Destroy, Unreserve], vec![]));
    let (operations, _) = Agent::new("other").run(&mut script);
    assert_eq!(operations, [Reserve, Create, Launch]);
}

#[test]
fn an_instance_waits_for_its_agent_unless_the_app_says_otherwise() {
    let (mut script, _, tasks) = running(1, json!({}));
    script.update(&tasks[0], TaskUnreachable);
    script.run_for(seconds(3 * 3_600));
    assert_eq!((script.tasks(), Agent::new("other").offer(&mut script).1), (tasks, vec![]));

    let residency =
        json!({ "taskLostBehavior": "RELAUNCH_AFTER_TIMEOUT", "relaunchEscalationTimeoutSeconds": 60 });
    let (mut script, mut home, tasks) = running(1, json!({ "residency": residency }));
    script.update(&tasks[0], TaskUnreachable);
    script.run_for(seconds(50));
    assert_eq!(Agent::new("other").offer(&mut script).1, [""; 0]);
    script.run_for(seconds(10));
    let (operations, _) = Agent::new("other").run(&mut script);
    assert_eq!(operations, [Reserve, Create, Launch]);
    // The agent returns. Its data stays until a user removes it.
    script.update(&tasks[0], TaskRunning);
    assert_eq!(script.take_kills(), tasks);
    home.end(&mut script, &tasks[0], TaskKilled);
    assert_eq!(home.offer(&mut script), (vec![], vec![]));
    assert_eq!(script.state.reservations().iter().filter(|one| one.is_abandoned).count(), 1);
}

#[test]
fn an_agent_that_is_gone_has_no_reservations() {
    let (mut script, _, tasks) = running(1, json!({}));
    let agent_id = script.instance(&tasks[0]).expect("recorded").agent_id.clone();
    script.state.forget_agent(&agent_id, false);
    script.update(&tasks[0], TaskState::TaskGoneByOperator);
    script.commit();
    assert_eq!(Agent::new("other").run(&mut script).0, [Reserve, Create, Launch]);
}

#[test]
fn an_instance_waits_for_the_volume_of_a_removed_node_unless_the_app_says_otherwise() {
    let residency =
        json!({ "taskLostBehavior": "RELAUNCH_AFTER_TIMEOUT", "relaunchEscalationTimeoutSeconds": 60 });
    for (more, launches) in [(json!({}), 0), (json!({ "residency": residency }), 1)] {
        let (mut script, _, tasks) = running(1, more);
        let agent_id = script.instance(&tasks[0]).expect("recorded").agent_id.clone();
        script.state.forget_agent(&agent_id, true);
        script.update(&tasks[0], TaskState::TaskGoneByOperator);
        script.commit();
        assert_eq!(Agent::new("other").offer(&mut script).1.len(), launches);
    }
}

#[test]
fn only_launches_after_a_failure_are_restarts() {
    let (mut script, mut home, _) = running(1, json!({}));
    let restarts = |script: &Script| {
        let instance = script.state.instances().values().next().expect("an instance");
        instance.incarnation - 1 - instance.earlier_launches.unwrap_or(0)
    };
    assert_eq!(restarts(&script), 0);
    script.put(&[database(1, json!({ "env": { "V": "2" } }))]);
    let replaced = script.take_kills();
    assert_eq!(replaced.len(), 1);
    home.end(&mut script, &replaced[0], TaskKilled);
    let (_, second) = home.run(&mut script);
    assert_eq!((second.len(), restarts(&script)), (1, 0), "an upgrade");
    home.end(&mut script, &second[0], TaskFailed);
    let (_, third) = home.run(&mut script);
    assert_eq!((third.len(), restarts(&script)), (1, 1), "a failure");
    let earlier: Vec<u32> = script.core.earlier_launches("/db").map(|(_, launches)| launches).collect();
    assert_eq!(earlier, [1]);
}
