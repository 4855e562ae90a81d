//! Tests of agents that operators deactivate, drain and reactivate.

use std::time::Duration;

use mesita_api::agent_protocol::{self, from_agent, to_agent};
use mesita_api::v1::DrainState;
use mesita_api::v1::master::call::{self, Type};
use mesita_api::v1::master::{Call, response};
use mesita_api::v1::scheduler::event;
use mesita_api::{ApiError, v1};
use mesita_base::id::AgentId;
use mesita_base::time::Timestamp;
use mesita_registry::core::{
    Change, Command, DEACTIVATES_AGENTS, Deactivation, Standing, State as Registry, VERSION,
};

use super::support::*;
use crate::core::{Effect, Input, LinkId, ReplyId};

const LONG: Duration = Duration::from_secs(600);

/// A master whose cluster uses this version of commands.
pub(super) fn env(version: u32) -> TestEnv {
    let mut registry = Registry::default();
    let time = Timestamp::from_nanos(1);
    registry.apply(Command { time, change: Change::RaiseVersion(version) });
    TestEnv::over(registry)
}

fn operate(env: &mut TestEnv, kind: Type, fill: impl FnOnce(&mut Call)) -> Result<(), ApiError> {
    let reply = ReplyId(env.number());
    let mut call = Call { r#type: Some(kind.into()), ..Default::default() };
    fill(&mut call);
    env.handle(Input::OperatorCall { reply, call: Box::new(call), principal: None });
    env.reply(reply)
}

fn message_id(id: &AgentId) -> v1::AgentId {
    v1::AgentId { value: id.to_string() }
}

fn drain(env: &mut TestEnv, id: &AgentId, seconds: Option<i64>, mark_gone: bool) -> Result<(), ApiError> {
    let max_grace_period = seconds.map(|seconds| prost_types::Duration { seconds, nanos: 0 });
    let drain = call::DrainAgent { agent_id: message_id(id), max_grace_period, mark_gone: Some(mark_gone) };
    operate(env, Type::DrainAgent, |call| call.drain_agent = Some(drain))
}

fn deactivate(env: &mut TestEnv, id: &AgentId) -> Result<(), ApiError> {
    let deactivate = call::DeactivateAgent { agent_id: message_id(id) };
    operate(env, Type::DeactivateAgent, |call| call.deactivate_agent = Some(deactivate))
}

fn reactivate(env: &mut TestEnv, id: &AgentId) -> Result<(), ApiError> {
    let reactivate = call::ReactivateAgent { agent_id: message_id(id) };
    operate(env, Type::ReactivateAgent, |call| call.reactivate_agent = Some(reactivate))
}

/// The only registered agent in the answer to GET_AGENTS.
fn shown(env: &TestEnv) -> response::get_agents::Agent {
    let mut agents = env.master.get_agents().agents;
    assert_eq!(agents.len(), 1);
    agents.remove(0)
}

fn drain_state(env: &TestEnv) -> Option<DrainState> {
    shown(env).drain_info.map(|info| info.state())
}

/// Asserts that the agent gets the order to drain.
fn ordered(env: &mut TestEnv, link: LinkId) -> agent_protocol::Drain {
    match env.tell(link) {
        to_agent::Message::Drain(order) => order,
        other => panic!("{other:?} is no order to drain"),
    }
}

/// Ends the task, and lets the framework acknowledge that.
fn end_task(env: &mut TestEnv, scheduler: &Scheduler, agent: &TestAgent, task: &str) {
    env.status(agent, &scheduler.id, task, State::TaskKilled);
    let status = env.update(scheduler.conn, task, State::TaskKilled);
    env.silence();
    env.acknowledge(scheduler, &status);
    assert!(matches!(env.tell(agent.link), to_agent::Message::Acknowledge(_)));
}

#[test]
fn a_drained_agent_has_no_tasks_and_gets_none_until_it_is_reactivated() {
    let mut env = env(VERSION);
    let (scheduler, agent) = env.running(&framework_info(&[]), "t");
    drain(&mut env, &agent.id, Some(3), false).expect("the agent is known");
    let order = ordered(&mut env, agent.link);
    assert_eq!((order.max_grace_period_ns, order.mark_gone), (Some(3_000_000_000), false));
    env.silence();
    let agent_shown = shown(&env);
    assert_eq!((agent_shown.active, agent_shown.deactivated), (false, Some(true)));
    assert_eq!(agent_shown.estimated_drain_start_time.map(|time| time.nanoseconds % 1_000_000_000), Some(0));
    let config = agent_shown.drain_info.expect("a drain").config;
    assert_eq!(config.max_grace_period.map(|grace| grace.nanoseconds), Some(3_000_000_000));
    assert_eq!(drain_state(&env), Some(DrainState::Draining));
    assert!(
        matches!(reactivate(&mut env, &agent.id), Err(ApiError::Invalid(why)) if why.contains("DRAINING"))
    );
    // A second order replaces the first.
    drain(&mut env, &agent.id, None, false).expect("the agent is known");
    assert_eq!(ordered(&mut env, agent.link).max_grace_period_ns, None);

    end_task(&mut env, &scheduler, &agent, "t");
    assert_eq!(drain_state(&env), Some(DrainState::Drained));
    env.wait(LONG);
    env.silence();
    reactivate(&mut env, &agent.id).expect("it is drained");
    // The agent learns from a registration without an order that it may run tasks again.
    assert_eq!(env.registered(agent.link), agent.id);
    env.offer(scheduler.conn);
    env.silence();
    assert_eq!(drain_state(&env), None);
    assert!(
        matches!(reactivate(&mut env, &agent.id), Err(ApiError::Invalid(why)) if why.contains("not deact"))
    );
}

#[test]
fn a_drain_goes_on_after_a_fail_over_and_after_the_agent_was_unreachable() {
    for is_unreachable in [false, true] {
        let mut env = env(VERSION);
        let info = framework_info(&[]);
        let (mut scheduler, mut agent) = env.running(&info, "t");
        drain(&mut env, &agent.id, None, false).expect("the agent is known");
        ordered(&mut env, agent.link);
        if is_unreachable {
            env.handle(Input::AgentDisconnected { link: agent.link });
            env.wait(Duration::from_secs(20));
            assert_eq!(
                env.registry.agent(&agent.id).map(|entry| entry.standing),
                Some(Standing::Unreachable)
            );
        } else {
            env.fail_over();
            scheduler = env.subscribe(&with_id(&info, &scheduler.id));
        }
        env.effects.clear();
        let task =
            task_message(&scheduler.id, &task_info("t", &agent.id, "cpus:1;mem:64"), State::TaskRunning);
        env.come_back(&mut agent, &[with_id(&info, &scheduler.id)], &[task]);
        env.registered(agent.link);
        ordered(&mut env, agent.link);
        env.effects.clear();
        assert_eq!(drain_state(&env), Some(DrainState::Draining));
        end_task(&mut env, &scheduler, &agent, "t");
        assert_eq!(drain_state(&env), Some(DrainState::Drained));
        // A drained agent gets the order again when it returns, and no offers.
        env.come_back(&mut agent, &[], &[]);
        env.effects.pop_front();
        env.registered(agent.link);
        ordered(&mut env, agent.link);
        env.silence();
    }
}

#[test]
fn an_agent_can_be_gone_after_its_drain() {
    let mut env = env(VERSION);
    let (scheduler, agent) = env.running(&framework_info(&[]), "t");
    drain(&mut env, &agent.id, None, true).expect("the agent is known");
    assert!(ordered(&mut env, agent.link).mark_gone);
    end_task(&mut env, &scheduler, &agent, "t");
    assert!(matches!(env.tell(agent.link), to_agent::Message::Shutdown(_)));
    assert_eq!(env.effects.pop_front(), Some(Effect::Unlink { link: agent.link }));
    env.event(scheduler.conn, event::Type::Failure);
    env.silence();
    assert_eq!(env.registry.agent(&agent.id).map(|entry| entry.standing), Some(Standing::Gone));
    for refused in [drain(&mut env, &agent.id, None, false), deactivate(&mut env, &agent.id)] {
        assert!(matches!(refused, Err(ApiError::Invalid(why)) if why.contains("Unknown agent")));
    }
}

#[test]
fn a_deactivated_agent_keeps_its_tasks_and_gets_no_others() {
    let mut env = env(VERSION);
    let info = framework_info(&[]);
    let (scheduler, mut agent, offer) = env.one_offer(&info, "cpus:2;mem:128");
    env.accept(&scheduler, &[offer.id], &[task_info("t", &agent.id, "cpus:1;mem:64")]);
    env.run_task(agent.link, "t");
    env.effects.clear();
    env.wait(Duration::from_secs(10));
    env.effects.clear();
    deactivate(&mut env, &agent.id).expect("the agent is known");
    env.event(scheduler.conn, event::Type::Rescind);
    deactivate(&mut env, &agent.id).expect("a second call succeeds, too");
    env.wait(LONG);
    env.silence();
    assert_eq!((shown(&env).active, drain_state(&env)), (false, None));

    env.fail_over();
    let again = env.subscribe(&with_id(&info, &scheduler.id));
    let task = task_message(&scheduler.id, &task_info("t", &agent.id, "cpus:1;mem:64"), State::TaskRunning);
    env.come_back(&mut agent, &[with_id(&info, &scheduler.id)], &[task]);
    env.registered(agent.link);
    env.wait(LONG);
    env.silence();
    reactivate(&mut env, &agent.id).expect("it is deactivated");
    env.registered(agent.link);
    assert_eq!(resources_text(&env.offer(again.conn).resources), "cpus:1;mem:64");
}

#[test]
fn an_absent_agent_is_reactivated_for_its_return() {
    let mut env = env(VERSION);
    let agent = env.agent("one", "cpus:1");
    deactivate(&mut env, &agent.id).expect("the agent is known");
    env.fail_over();
    assert!(matches!(reactivate(&mut env, &agent.id), Err(ApiError::Conflict(_))));
    assert_eq!(env.registry.agent(&agent.id).and_then(|entry| entry.deactivation), None::<Deactivation>);
    let nobody = AgentId::new("nobody");
    for refused in [deactivate(&mut env, &nobody), reactivate(&mut env, &nobody)] {
        assert!(matches!(refused, Err(ApiError::Invalid(_))), "{refused:?}");
    }
}

#[test]
fn masters_and_agents_of_earlier_versions_are_told_apart() {
    let mut old = env(DEACTIVATES_AGENTS - 1);
    let agent = old.agent("one", "cpus:1");
    let refused = deactivate(&mut old, &agent.id);
    assert!(matches!(refused, Err(ApiError::Conflict(why)) if why.contains("upgrade")));
    let mut env = env(VERSION);
    let link = LinkId(env.number());
    let register = agent_protocol::Register {
        version: "1.11.0".to_owned(),
        agent_info: agent_info("one", "cpus:1"),
        ..Default::default()
    };
    env.say(link, from_agent::Message::Register(register));
    let id = env.registered(link);
    assert!(
        matches!(drain(&mut env, &id, None, false), Err(ApiError::Invalid(why)) if why.contains("upgrade"))
    );
    deactivate(&mut env, &id).expect("this needs nothing from the agent");
    assert!(matches!(drain(&mut env, &id, Some(-1), false), Err(ApiError::Invalid(_))));
}

#[test]
fn an_agent_that_waits_for_its_services_gets_no_order_until_they_have_moved() {
    let mut env = env(VERSION);
    let agent = env.agent("one", "cpus:1");
    env.say(agent.link, from_agent::Message::Draining(agent_protocol::Draining { waits_ms: Some(1_000) }));
    env.silence();
    let stored = Registry::restore(&env.registry.snapshot()).expect("our own bytes");
    let until = env.now.wall.after(Duration::from_secs(1));
    let deactivation = stored.agent(&agent.id).and_then(|entry| entry.deactivation);
    assert_eq!(deactivation, Some(Deactivation::MovesServices { until }));
    assert_eq!(drain(&mut env, &agent.id, None, false), Ok(()));
    ordered(&mut env, agent.link);
}

#[test]
fn a_disconnected_scheduler_delays_only_a_drain_that_removes_the_agent() {
    for (mark_gone, expected) in [(false, DrainState::Drained), (true, DrainState::Draining)] {
        let mut env = env(VERSION);
        let info = v1::FrameworkInfo { failover_timeout: Some(3_600.0), ..framework_info(&[]) };
        let (scheduler, agent) = env.running(&info, "t");
        drain(&mut env, &agent.id, None, mark_gone).expect("the agent is known");
        env.handle(Input::Disconnected { conn: scheduler.conn });
        assert_eq!(drain_state(&env), Some(DrainState::Draining), "its task is still running");
        env.status(&agent, &scheduler.id, "t", State::TaskKilled);
        assert_eq!(drain_state(&env), Some(expected));
    }
}
