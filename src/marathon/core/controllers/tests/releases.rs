//! Tests of releases, from the request to the result.

use std::collections::BTreeMap;

use mesita_api::ApiError;
use mesita_api::marathon::{App, MarathonError};
use mesita_api::projects::{
    Apply, FailureCause, Goal, LEASE_SECONDS, OneOff, ProjectChange, Prune, Pruned, Receipt, Recreate,
    Removal, Selection, ServiceAction, ServiceDefinition, Verdict,
};
use mesita_api::v1::TaskState;
use mesita_api::v1::scheduler::call;
use mesita_controllers::project_status;
use mesita_state::{Command, shown_release};
use serde_json::{Value, json};

use crate::core::script_tests::{Script, app, seconds};
use crate::core::{Effect, Input};

fn definition(name: &str, instances: u32, needs: &str) -> Value {
    let labels = json!({
        "mesita/project": "shop", "mesita/service": name, "mesita/depends-on": needs, "mesita/restart": "no",
    });
    app(&format!("/shop/{name}"), instances, json!({ "labels": labels, "portDefinitions": [] }))
}

pub(super) fn service(name: &str, instances: u32, needs: &str) -> ServiceDefinition {
    let app: App = serde_json::from_value(definition(name, instances, needs)).expect("an app");
    ServiceDefinition { app: json!(app), ..ServiceDefinition::default() }
}

pub(super) fn apply(services: &[ServiceDefinition]) -> ProjectChange {
    ProjectChange::Apply(Apply { services: services.to_vec(), stops_first: true, ..Apply::default() })
}

impl Script {
    /// A cluster in which these services have started.
    pub(super) fn with_project(services: &[ServiceDefinition]) -> Self {
        let mut script = Self::new();
        let release = script.release(&apply(services)).release;
        script.subscribe();
        script.start_all();
        assert_eq!(script.verdict(release), Some(Verdict::Succeeded));
        script
    }

    pub(in crate::core) fn try_release(&mut self, change: &ProjectChange) -> Result<Receipt, MarathonError> {
        let id = format!("deployment-{}", self.core.rng.uuid());
        let planned = self.core.plan_request(&self.state, "shop", change, "ada", id, self.now.wall)?;
        self.apply(Command::Put(Box::new(planned.plan)));
        self.commit();
        Ok(planned.receipt)
    }

    pub(in crate::core) fn release(&mut self, change: &ProjectChange) -> Receipt {
        self.try_release(change).expect("accepted")
    }

    /// Ends the tasks that the core kills, and lets those run that it launches, until it does neither.
    pub(super) fn start_all(&mut self) {
        loop {
            let killed = self.take_kills();
            killed.iter().for_each(|task| self.update(task, TaskState::TaskKilled));
            self.commit();
            self.launch_all();
            let launched = self.take_launches();
            launched.iter().for_each(|task| self.update(task, TaskState::TaskRunning));
            self.commit();
            if killed.is_empty() && launched.is_empty() {
                return;
            }
        }
    }

    pub(super) fn verdict(&self, release: u64) -> Option<Verdict> {
        shown_release(self.state.projects().release("shop", release).expect("recorded")).verdict
    }

    /// The hash of each container that has a task, by name.
    pub(super) fn containers(&self) -> BTreeMap<String, String> {
        let named = self.core.all_statuses().map(|status| {
            let app = status.app.as_ref().expect("a definition");
            let name = mesita_controllers::container_name(app, &status.instance).expect("a number");
            (name, app.kept.as_ref().expect("kept").hash.clone())
        });
        named.collect()
    }

    /// Answers the requests to agents, and returns them.
    pub(super) fn answer_prunes(&mut self, result: &Result<Pruned, ApiError>) -> Vec<Prune> {
        let mut requests = Vec::new();
        for effect in std::mem::take(&mut self.effects) {
            if let Effect::Prune { round, agent_id, request } = effect {
                self.handle(Input::Pruned { round, agent_id, result: result.clone() });
                requests.push(*request);
            }
        }
        self.commit();
        requests
    }
}

#[test]
fn only_a_changed_service_gets_new_containers() {
    let mut script = Script::with_project(&[service("db", 1, ""), service("web", 2, "db=started")]);
    let (before, tasks) = (script.containers(), script.tasks_of("/shop/db"));
    assert_eq!(before.keys().collect::<Vec<_>>(), ["shop-db-1", "shop-web-1", "shop-web-2"]);

    let rebuilt = ServiceDefinition { inputs: "another image".to_owned(), ..service("web", 2, "db=started") };
    let receipt = script.release(&apply(&[service("db", 1, ""), rebuilt.clone()]));
    assert_eq!(
        (receipt.actions["db"], receipt.actions["web"]),
        (ServiceAction::Keep, ServiceAction::Recreate)
    );
    script.launch_all();
    assert!(script.take_launches().is_empty(), "the old containers end first");
    assert_eq!(script.verdict(receipt.release), None);
    script.start_all();
    assert_eq!(script.verdict(receipt.release), Some(Verdict::Succeeded));
    let after = script.containers();
    assert!(after.keys().eq(before.keys()) && after["shop-web-2"] != before["shop-web-2"]);
    assert_eq!(script.tasks_of("/shop/db"), tasks);

    let action = |script: &mut Script, service| script.release(&apply(&[service])).actions["web"];
    let alone = ServiceDefinition { app: service("web", 2, "").app, ..rebuilt.clone() };
    assert_eq!(action(&mut script, alone), ServiceAction::Keep, "dependencies are no part of a container");
    let kept = ServiceDefinition { recreate: Recreate::Never, ..service("web", 2, "") };
    assert_eq!(action(&mut script, kept), ServiceAction::Keep);
    assert_eq!(
        action(&mut script, ServiceDefinition { recreate: Recreate::Always, ..rebuilt }),
        ServiceAction::Recreate
    );
}

#[test]
fn a_stopped_project_starts_in_the_same_containers() {
    let mut script = Script::with_project(&[service("db", 1, ""), service("web", 2, "db=started")]);
    let before = script.containers();
    let stop = Selection { stop_timeout_seconds: Some(3), ..Selection::default() };
    let stopped = script.release(&ProjectChange::Stop(stop)).release;
    let kills: Vec<call::Kill> =
        script.take_calls(call::Type::Kill).into_iter().filter_map(|call| call.kill).collect();
    assert!(kills.len() == 2 && kills.iter().all(|kill| kill.task_id.value.contains("web")), "{kills:?}");
    assert_eq!(
        kills[0].kill_policy.and_then(|policy| policy.grace_period).map(|time| time.nanoseconds),
        Some(3_000_000_000)
    );
    kills.iter().for_each(|kill| script.update(&kill.task_id.value, TaskState::TaskKilled));
    script.commit();
    assert_eq!(script.verdict(stopped), None);
    script.start_all();
    assert_eq!((script.verdict(stopped), script.tasks().len()), (Some(Verdict::Succeeded), 0));
    assert_eq!(script.answer_prunes(&Ok(Pruned::default())), [], "stopped containers stay");

    for change in [ProjectChange::Start, ProjectChange::Restart] {
        let (tasks, release) = (script.tasks(), script.release(&change(Selection::default())).release);
        script.start_all();
        assert_eq!(
            (script.verdict(release), script.containers()),
            (Some(Verdict::Succeeded), before.clone())
        );
        assert!(script.tasks().iter().all(|task| !tasks.contains(task)));
    }
}

#[test]
fn a_restart_waits_only_for_dependencies_that_ask_for_it() {
    let services =
        [service("db", 1, ""), service("web", 1, "db=started"), service("job", 1, "db=started:restart")];
    let mut script = Script::with_project(&services);
    let database = script.tasks_of("/shop/db");
    let release = script.release(&ProjectChange::Restart(Selection::default())).release;
    let killed = script.take_kills();
    killed
        .iter()
        .filter(|task| !database.contains(task))
        .for_each(|task| script.update(task, TaskState::TaskKilled));
    script.commit();
    script.launch_all();
    let launched = script.take_launches();
    assert!(launched.len() == 1 && launched[0].starts_with("shop_web."), "{launched:?}");
    script.update(&launched[0], TaskState::TaskRunning);
    script.update(&database[0], TaskState::TaskKilled);
    script.commit();
    script.start_all();
    assert_eq!(script.verdict(release), Some(Verdict::Succeeded));
}

#[test]
fn the_containers_with_the_highest_numbers_go() {
    let mut script = Script::with_project(&[service("web", 3, "")]);
    let release = script.release(&apply(&[service("web", 1, "")])).release;
    script.take_kills().iter().for_each(|task| script.update(task, TaskState::TaskKilled));
    script.commit();
    assert_eq!(script.containers().keys().collect::<Vec<_>>(), ["shop-web-1"]);
    assert_eq!(script.answer_prunes(&Ok(Pruned::default()))[0].kept, BTreeMap::from([("web".to_owned(), 1)]));
    assert_eq!(script.verdict(release), Some(Verdict::Succeeded));
}

#[test]
fn a_release_fails_as_soon_as_a_dependency_has() {
    let mut script = Script::new();
    let release =
        script.release(&apply(&[service("setup", 1, ""), service("web", 1, "setup=completed")])).release;
    script.subscribe();
    script.start_all();
    assert_eq!(script.verdict(release), None);
    script.exit(&script.tasks_of("/shop/setup")[0], 3);
    script.commit();
    let Some(Verdict::Failed(failure)) = script.verdict(release) else {
        panic!("{:?}", script.verdict(release))
    };
    assert_eq!(
        (failure.container.as_deref(), failure.cause),
        (Some("shop-setup-1"), FailureCause::Exited(3))
    );
    assert!(failure.is_dependency);
}

#[test]
fn a_release_waits_for_the_dependency_of_a_service_that_runs_already() {
    let services = [service("setup", 1, ""), service("web", 1, "setup=completed")];
    let mut script = Script::new();
    script.subscribe();
    for (code, has_succeeded) in [(0, true), (3, false), (0, true)] {
        let release = script.release(&apply(&services)).release;
        script.start_all();
        assert_eq!(script.verdict(release), None, "the setup still runs");
        script.exit(&script.tasks_of("/shop/setup")[0], code);
        script.commit();
        script.start_all();
        assert_eq!(script.verdict(release).expect("a verdict") == Verdict::Succeeded, has_succeeded);
    }
    let alone = script.release(&apply(&services[..1])).release;
    script.start_all();
    assert_eq!(script.verdict(alone), Some(Verdict::Succeeded), "no selected service needs it");
}

#[test]
fn a_service_starts_although_an_optional_dependency_has_failed() {
    let mut script = Script::new();
    let mut web = service("web", 1, "setup=completed");
    web.identity.extras.optional_dependencies.insert("/shop/setup".to_owned());
    let release = script.release(&apply(&[service("setup", 1, ""), web])).release;
    script.subscribe();
    script.start_all();
    assert!(script.tasks_of("/shop/web").is_empty(), "it still waits for the end");
    script.exit(&script.tasks_of("/shop/setup")[0], 3);
    script.commit();
    script.start_all();
    assert_eq!((script.tasks_of("/shop/web").len(), script.verdict(release)), (1, Some(Verdict::Succeeded)));
}

#[test]
fn the_goal_decides_whether_a_failed_service_fails_the_release() {
    for (goal, has_succeeded) in [(Goal::Started, true), (Goal::Healthy, false)] {
        let mut script = Script::new();
        let services = vec![service("job", 1, ""), service("web", 1, "")];
        let release =
            script.release(&ProjectChange::Apply(Apply { services, goal, ..Apply::default() })).release;
        script.subscribe();
        script.launch_all();
        let job = &script.tasks_of("/shop/job")[0];
        script.update(job, TaskState::TaskRunning);
        script.exit(job, 1);
        script.update(&script.tasks_of("/shop/web")[0], TaskState::TaskRunning);
        script.commit();
        assert_eq!(script.verdict(release).map(|verdict| verdict == Verdict::Succeeded), Some(has_succeeded));
    }
}

#[test]
fn a_new_leader_finishes_a_deletion() {
    let mut script = Script::with_project(&[service("web", 1, "")]);
    let release = script.release(&ProjectChange::Delete(Removal::default())).release;
    script.update(&script.tasks()[0], TaskState::TaskKilled);
    script.commit();
    assert!(matches!(script.try_release(&apply(&[service("web", 1, "")])), Err(MarathonError::Exists(_))));
    script.effects.clear();
    script.new_term();
    script.settle();
    assert_eq!(script.answer_prunes(&Err(ApiError::Unavailable("not connected".to_owned()))).len(), 1);
    assert!(project_status(&script.core, "shop", script.now.mono).is_some());
    script.run_for(seconds(1));
    let asked = script.answer_prunes(&Ok(Pruned::default()));
    assert!(asked.len() == 1 && asked[0].networks && asked[0].kept.is_empty(), "{asked:?}");
    assert_eq!(script.verdict(release), Some(Verdict::Succeeded));
    assert_eq!(project_status(&script.core, "shop", script.now.mono), None);
}

#[test]
fn a_one_off_task_ends_with_its_client() {
    let mut script = Script::with_project(&[service("web", 1, "")]);
    let one_off =
        OneOff { name: "shop-job-run-1".to_owned(), ends_with_client: true, removes_container: true };
    let created = script
        .release(&apply(&[ServiceDefinition { one_off: Some(one_off), ..service("job", 1, "") }]))
        .release;
    script.launch_all();
    let creating = script.take_launches();
    script.exit(&creating[0], 0);
    script.commit();
    assert_eq!(script.verdict(created), Some(Verdict::Succeeded));
    let services = Some(["shop-job-run-1".to_owned()].into());
    script.release(&ProjectChange::Start(Selection { services, ..Selection::default() }));
    script.start_all();
    let task = script.tasks_of("/shop/job");
    for _ in 0..3 {
        script.handle(Input::RenewLease { app_id: "/shop/job".to_owned() });
        script.run_for(seconds(LEASE_SECONDS - 1));
    }
    assert!(task.len() == 1 && script.take_kills().is_empty());
    script.run_for(seconds(2));
    assert_eq!(script.take_kills(), task);
}

#[test]
fn a_one_off_task_of_v2_ends_with_its_client_only_if_that_renews_a_lease() {
    let mut job = definition("job", 1, "");
    job["labels"]["mesita/one-off"] = "true".into();
    let (mut script, tasks) = Script::running(&[job]);
    script.run_for(seconds(2 * LEASE_SECONDS));
    script.handle(Input::RenewLease { app_id: "/shop/job".to_owned() });
    script.run_for(seconds(LEASE_SECONDS - 1));
    assert!(script.take_kills().is_empty());
    script.run_for(seconds(2));
    assert_eq!(script.take_kills(), tasks);
}

#[test]
fn a_service_follows_the_new_unnamed_volumes_of_the_one_whose_volumes_it_shares() {
    let data = || service("data", 1, "");
    let mut user = service("user", 1, "");
    let parameters = json!([{ "key": "volumes-from", "value": "service:data" }]);
    user.app["container"] = json!({ "type": "DOCKER", "docker": { "image": "x", "parameters": parameters } });
    let mut script = Script::with_project(&[data(), user.clone()]);
    let mut release = |change: &ProjectChange| {
        script.run_for(seconds(1));
        let actions = script.release(change).actions;
        script.start_all();
        actions.get("user").copied()
    };
    let both = apply(&[data(), user]);
    assert_eq!(release(&both), Some(ServiceAction::Keep));
    release(&apply(&[ServiceDefinition { recreate: Recreate::Always, renews_volumes: true, ..data() }]));
    // The old container starts again, with the old volumes.
    assert_eq!(release(&ProjectChange::Restart(Selection::default())), Some(ServiceAction::Restart));
    assert_eq!([release(&both), release(&both)], [ServiceAction::Recreate, ServiceAction::Keep].map(Some));
}

#[test]
fn services_of_v2_are_taken_over_without_a_restart() {
    let (mut script, tasks) = Script::running(&[definition("web", 2, "")]);
    let receipt = script.release(&apply(&[service("web", 2, "")]));
    script.start_all();
    assert_eq!(
        (receipt.actions["web"], script.verdict(receipt.release)),
        (ServiceAction::Keep, Some(Verdict::Succeeded))
    );
    assert_eq!(script.tasks(), tasks);
}
