//! Tests of a new leader, which learns its state from the registry, agents and schedulers.

use std::time::Duration;

use mesita_api::agent_protocol::to_agent;
use mesita_api::v1;
use mesita_api::v1::scheduler::event;
use mesita_registry::core::Standing;

use super::support::{Reason, State, TestEnv, framework_info, task_info, task_message, update, with_id};

#[test]
fn agents_come_back_before_their_scheduler() {
    let mut env = TestEnv::new();
    let info = framework_info(&[]);
    let (scheduler, mut agent) = env.running(&info, "t");
    env.fail_over();
    let task = task_info("t", &agent.id, "cpus:1;mem:64");
    let tasks = [task_message(&scheduler.id, &task, State::TaskRunning)];
    env.come_back(&mut agent, &[with_id(&info, &scheduler.id)], &tasks);
    env.registered(agent.link);
    env.silence();
    // Another framework gets no offer of the resources that the task uses.
    let other = env.subscribe(&info);
    env.silence();
    // The master drops an update while the scheduler is disconnected; the agent sends it again.
    let finished = State::TaskFinished;
    env.say(agent.link, update(&scheduler.id, &agent.id, "t", finished, finished, &[1; 16]));
    env.offer(other.conn);
    env.silence();
    let again = env.subscribe(&with_id(&info, &scheduler.id));
    assert_eq!(again.id, scheduler.id);
    assert!(matches!(env.tell(agent.link), to_agent::Message::UpdateFramework(_)));
    env.silence();
    env.say(agent.link, update(&scheduler.id, &agent.id, "t", finished, finished, &[1; 16]));
    let status = env.update(again.conn, "t", finished);
    env.acknowledge(&again, &status);
    assert!(matches!(env.tell(agent.link), to_agent::Message::Acknowledge(_)));
    env.silence();
}

#[test]
fn agents_come_back_after_their_scheduler() {
    let mut env = TestEnv::new();
    let info = framework_info(&[]);
    let (scheduler, mut agent) = env.running(&info, "t");
    env.fail_over();
    let again = env.subscribe(&with_id(&info, &scheduler.id));
    env.silence();
    let task = task_info("t", &agent.id, "cpus:1;mem:64");
    let tasks = [task_message(&scheduler.id, &task, State::TaskRunning)];
    env.come_back(&mut agent, &[with_id(&info, &scheduler.id)], &tasks);
    env.registered(agent.link);
    // The new leader sends no updates about states that the scheduler already knows.
    env.silence();
    env.reconcile(&again, &[]);
    env.master_update(again.conn, "t", State::TaskRunning, Reason::Reconciliation);
    env.silence();
}

#[test]
fn agents_that_stay_away_are_unreachable_when_most_are_back() {
    let mut env = TestEnv::new();
    let mut agents: Vec<_> = (0..3).map(|number| env.agent(&format!("host{number}"), "cpus:1")).collect();
    env.fail_over();
    let scheduler = env.subscribe(&framework_info(&[]));
    // While most agents are absent, as after a power failure, the master gives up none.
    env.wait(Duration::from_secs(60));
    env.silence();
    for agent in agents.iter_mut().take(2) {
        env.come_back(agent, &[], &[]);
        env.registered(agent.link);
        env.offers(scheduler.conn);
    }
    env.wait(Duration::from_secs(1));
    let failure = env.event(scheduler.conn, event::Type::Failure).failure.expect("the content of the event");
    assert_eq!(failure.agent_id.map(|id| id.value).as_deref(), Some(agents[2].id.as_str()));
    env.silence();
    assert_eq!(env.registry.agent(&agents[2].id).map(|entry| entry.standing), Some(Standing::Unreachable));
}

#[test]
fn the_rest_of_a_failover_timeout_is_kept() {
    let mut env = TestEnv::new();
    let info = v1::FrameworkInfo { failover_timeout: Some(300.0), ..framework_info(&[]) };
    let scheduler = env.subscribe(&info);
    env.handle(crate::core::Input::Disconnected { conn: scheduler.conn });
    env.wait(Duration::from_secs(60));
    env.fail_over();
    env.wait(Duration::from_secs(239));
    assert!(env.registry.framework(&scheduler.id).is_some_and(|framework| framework.removed.is_none()));
    env.wait(Duration::from_secs(1));
    assert!(env.registry.framework(&scheduler.id).is_some_and(|framework| framework.removed.is_some()));
}

#[test]
fn a_duplicate_task_does_not_replace_the_current_one() {
    let mut env = TestEnv::new();
    let info = framework_info(&[]);
    let (scheduler, mut agent) = env.running(&info, "t");
    env.fail_over();
    let again = env.subscribe(&with_id(&info, &scheduler.id));
    let second = env.agent("two", "cpus:2;mem:128");
    let offer = env.offer(again.conn);
    env.accept(&again, &[offer.id], &[task_info("t", &second.id, "cpus:1;mem:64")]);
    env.run_task(second.link, "t");
    let known = with_id(&info, &scheduler.id);
    let task = task_info("t", &agent.id, "cpus:1;mem:64");
    for state in [State::TaskRunning, State::TaskFinished] {
        env.come_back(&mut agent, std::slice::from_ref(&known), &[task_message(&scheduler.id, &task, state)]);
        env.effects.clear();
        // The task that the master learned of first keeps the id.
        env.reconcile(&again, &[("t", None)]);
        let status = env.master_update(again.conn, "t", State::TaskStaging, Reason::Reconciliation);
        assert_eq!(status.agent_id.map(|id| id.value).as_deref(), Some(second.id.as_str()));
    }
}

#[test]
fn each_framework_is_charged_for_its_own_tasks_of_a_mixed_report() {
    let mut env = TestEnv::new();
    let info = framework_info(&[]);
    let mut agent = env.agent("a", "cpus:100;mem:64");
    env.fail_over();
    let [one, other, unknown] = ["one", "other", "unknown"].map(mesita_base::id::FrameworkId::new);
    let tasks = [
        (&one, "a", "cpus:1", State::TaskRunning),
        (&one, "b", "cpus:1", State::TaskRunning),
        (&other, "a", "cpus:1", State::TaskRunning),
        (&unknown, "a", "cpus:4", State::TaskRunning),
        (&one, "twice", "cpus:8", State::TaskRunning),
        (&one, "twice", "cpus:8", State::TaskFailed),
        (&other, "ended", "cpus:16", State::TaskFinished),
        (&other, "b", "cpus:32", State::TaskStaging),
    ];
    let tasks =
        tasks.map(|(id, name, size, state)| task_message(id, &task_info(name, &agent.id, size), state));
    env.come_back(&mut agent, &[with_id(&info, &one), with_id(&info, &other)], &tasks);
    let usage = env.master.snapshot().usage();
    assert_eq!(
        [one, other, unknown].map(|id| usage.of_framework(&id).used.milli("cpus")),
        [2_000, 33_000, 0]
    );
}
