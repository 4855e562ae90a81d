//! Tests of maintenance schedules and inverse offers.

use std::time::Duration;

use mesita_api::agent_protocol::to_agent;
use mesita_api::v1::scheduler::{call, event};
use mesita_api::{ApiError, v1};
use mesita_registry::core::VERSION;
use serde_json::{Value, json};

use super::deactivation::env;
use super::sharing::{operate, read};
use super::support::*;
use crate::core::Effect;

fn schedule(env: &mut TestEnv, machines: &Value, start: i64) -> Result<(), ApiError> {
    let window = json!({ "machine_ids": machines, "unavailability": { "start": { "nanoseconds": start } } });
    operate(env, "UPDATE_MAINTENANCE_SCHEDULE", &json!({ "schedule": { "windows": [window] } }))
}

fn inverse_offer(env: &mut TestEnv, scheduler: &Scheduler) -> v1::InverseOffer {
    env.event(scheduler.conn, event::Type::InverseOffers)
        .inverse_offers
        .expect("its content")
        .inverse_offers
        .remove(0)
}

#[test]
fn frameworks_are_asked_to_leave_a_machine_in_the_schedule() {
    let mut env = env(VERSION);
    let (scheduler, ..) = env.one_offer(&framework_info(&[]), "cpus:1");
    let answer = |env: &TestEnv| {
        read(env, "GET_MAINTENANCE_STATUS")["status"]["draining_machines"][0]["statuses"][0]["status"].take()
    };
    schedule(&mut env, &json!([{ "hostname": "One" }]), 7).expect("set");
    env.event(scheduler.conn, event::Type::Rescind);
    assert_eq!(env.offer(scheduler.conn).unavailability.map(|window| window.start.nanoseconds), Some(7));
    let asked = inverse_offer(&mut env, &scheduler);
    assert_eq!(answer(&env), "UNKNOWN");
    let decline = call::DeclineInverseOffers { inverse_offer_ids: vec![asked.id], filters: None };
    env.call(&scheduler, call::Type::DeclineInverseOffers, |call| {
        call.decline_inverse_offers = Some(decline)
    })
    .expect("accepted");
    env.wait(Duration::from_secs(4));
    env.silence();
    assert_eq!(answer(&env), "DECLINE");
    env.wait(Duration::from_secs(1));
    let again = inverse_offer(&mut env, &scheduler);

    schedule(&mut env, &json!([{ "hostname": "another" }]), 7).expect("set");
    env.event(scheduler.conn, event::Type::Rescind);
    let rescinded = env.event(scheduler.conn, event::Type::RescindInverseOffer).rescind_inverse_offer;
    assert_eq!(rescinded.map(|rescinded| rescinded.inverse_offer_id), Some(again.id));
    assert_eq!(env.offer(scheduler.conn).unavailability, None);
    env.silence();
}

#[test]
fn the_agents_of_a_machine_that_is_down_stay_out() {
    let mut env = env(VERSION);
    let (scheduler, mut agent) = env.running(&framework_info(&[]), "t");
    let (one, other) = (json!([{ "hostname": "one", "ip": "10.0.0.1" }]), json!([{ "ip": "10.0.0.2" }]));
    let change = |env: &mut TestEnv, kind: &str| operate(env, kind, &json!({ "machines": one }));
    assert!(change(&mut env, "START_MAINTENANCE").is_err(), "it is not in the schedule");
    for wrong in [
        json!([]),
        json!([{}]),
        json!([{ "ip": "10.0.0" }]),
        json!([{ "hostname": "a" }, { "hostname": "A" }]),
    ] {
        assert!(matches!(schedule(&mut env, &wrong, 0), Err(ApiError::Invalid(_))), "{wrong}");
    }
    schedule(&mut env, &one, 0).expect("set");
    inverse_offer(&mut env, &scheduler);
    assert!(change(&mut env, "STOP_MAINTENANCE").is_err(), "it is not down");
    change(&mut env, "START_MAINTENANCE").expect("down");
    assert!(
        matches!(env.tell(agent.link), to_agent::Message::Shutdown(order) if order.reason.contains("maintenance"))
    );
    env.update(scheduler.conn, "t", v1::TaskState::TaskLost);
    env.event(scheduler.conn, event::Type::RescindInverseOffer);

    env.fail_over();
    assert_eq!(read(&env, "GET_MAINTENANCE_STATUS"), json!({ "status": { "down_machines": one } }));
    assert!(schedule(&mut env, &other, 0).is_err(), "it must stay in the schedule");
    env.come_back(&mut agent, &[], &[]);
    assert!(matches!(env.tell(agent.link), to_agent::Message::Shutdown(_)));
    env.effects.clear();
    change(&mut env, "STOP_MAINTENANCE").expect("up");
    assert_eq!(read(&env, "GET_MAINTENANCE_SCHEDULE"), json!({ "schedule": {} }));
    env.come_back(&mut agent, &[], &[]);
    assert_eq!(env.registered(agent.link), agent.id);
}

#[test]
fn schedulers_learn_that_the_tasks_of_an_agent_have_outlived_the_maintenance() {
    let mut env = env(VERSION);
    let info = framework_info(&[]);
    let (scheduler, mut agent) = env.running(&info, "t");
    let machines = json!([{ "hostname": "one", "ip": "10.0.0.1" }]);
    schedule(&mut env, &machines, 0).expect("set");
    env.effects.clear();
    // The order to shut down does not reach the agent.
    for kind in ["START_MAINTENANCE", "STOP_MAINTENANCE"] {
        operate(&mut env, kind, &json!({ "machines": machines })).expect("done");
        env.effects.clear();
    }
    let tasks = |env: &mut TestEnv, list: &str| read(env, "GET_TASKS")[list].as_array().map_or(0, Vec::len);
    assert_eq!((tasks(&mut env, "tasks"), tasks(&mut env, "completed_tasks")), (0, 1));

    let task = task_info("t", &agent.id, "cpus:1;mem:64");
    let reported = [task_message(&scheduler.id, &task, v1::TaskState::TaskRunning)];
    env.come_back(&mut agent, &[with_id(&info, &scheduler.id)], &reported);
    assert_eq!(env.registered(agent.link), agent.id);
    let reason = v1::task_status::Reason::AgentReregistered;
    env.master_update(scheduler.conn, "t", v1::TaskState::TaskRunning, reason);
    env.silence();
    assert_eq!((tasks(&mut env, "tasks"), tasks(&mut env, "completed_tasks")), (1, 0));
}

#[test]
fn a_new_schedule_touches_only_the_machines_whose_windows_differ() {
    let mut env = env(VERSION);
    for host in ["Rack", "rack-2", "other"] {
        env.agent(host, "cpus:1");
    }
    env.subscribe(&framework_info(&[]));
    let mut offered_anew = |hosts: &[&str], start| {
        env.effects.clear();
        schedule(&mut env, &hosts.iter().map(|host| json!({ "hostname": host })).collect(), start)
            .expect("set");
        let offers = env.effects.drain(..).filter_map(|effect| match effect {
            Effect::SendToScheduler { event, .. } => event.offers,
            _ => None,
        });
        let mut hosts = Vec::from_iter(offers.flat_map(|all| all.offers).map(|offer| offer.hostname));
        hosts.sort();
        hosts
    };
    assert_eq!(offered_anew(&["rack", "absent"], 1), ["Rack"]);
    assert_eq!(offered_anew(&["rack", "rack-2"], 1), ["rack-2"]);
    assert_eq!(offered_anew(&["rack", "rack-2"], 2), ["Rack", "rack-2"]);
    assert_eq!(offered_anew(&["rack-2"], 2), ["Rack"]);
}
