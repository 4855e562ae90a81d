//! Tests of monitored releases, project history and rollbacks.

use mesita_api::archives::{ArchiveId, SnapshotPath};
use mesita_api::jobs::SCHEDULE;
use mesita_api::kept_container::{RestoredImage, compose_labels};
use mesita_api::marathon::MarathonError;
use mesita_api::projects::{
    Apply, FailureCause, Goal, ProjectChange, Release, Rollback, Selection, ServiceDefinition, Verdict,
};
use mesita_api::releases::{FAILURE_ACTION, MONITOR};
use mesita_api::v1::TaskState;
use mesita_state::{Command, Reply, SealedSecret, SecretChange, shown_release};
use serde_json::json;

use super::releases::service;
use crate::core::script_tests::{Script, seconds};

/// A service that is restarted when it ends.
fn web(command: &str, labels: &[(&str, &str)]) -> ServiceDefinition {
    let mut web = service("web", 1, "");
    web.app["cmd"] = command.into();
    for (name, value) in labels.iter().chain(&[("mesita/restart", "always")]) {
        web.app["labels"][name] = json!(value);
    }
    web
}

fn deployment(services: &[ServiceDefinition], rolls_back: bool) -> ProjectChange {
    let services = services.to_vec();
    ProjectChange::Apply(Apply { services, goal: Goal::Settled, rolls_back, ..Apply::default() })
}

fn rollback(release: Option<u64>) -> ProjectChange {
    ProjectChange::Rollback(Rollback { release })
}

impl Script {
    fn deploy(&mut self, change: &ProjectChange) -> u64 {
        let number = self.release(change).release;
        self.start_all();
        number
    }

    fn shown(&self, number: u64) -> Release {
        shown_release(self.state.projects().release("shop", number).expect("recorded"))
    }

    fn cause(&self, number: u64) -> Option<FailureCause> {
        let Verdict::Failed(failure) = self.verdict(number)? else { return None };
        Some(failure.cause)
    }

    /// The commands that the tasks of web run.
    fn commands(&self) -> Vec<String> {
        let apps = self.core.instances_of("/shop/web").filter_map(|(_, status)| status.app.as_ref());
        apps.filter_map(|app| app.definition.cmd.clone()).collect()
    }

    /// Lets web crash, and start again after its delay.
    fn crash(&mut self) {
        self.exit(&self.tasks_of("/shop/web")[0], 1);
        self.commit();
        self.run_for(seconds(3));
        self.start_all();
    }
}

#[test]
fn a_crash_loop_after_the_start_rolls_back_where_the_flag_or_the_file_asks_for_it() {
    for (labels, flag, command) in [
        (vec![], true, "good"),
        (vec![(FAILURE_ACTION, "rollback")], false, "good"),
        (vec![(FAILURE_ACTION, "pause")], true, "good"),
        (vec![(MONITOR, "10000")], false, "bad"),
    ] {
        let mut script = Script::with_project(&[web("good", &[])]);
        let bad = script.deploy(&deployment(&[web("bad", &labels)], flag));
        for _ in 0..3 {
            script.run_for(seconds(8));
            assert_eq!((script.verdict(bad), script.commands()), (None, vec!["bad".to_owned()]));
            script.crash();
        }
        assert_eq!(script.cause(bad), Some(FailureCause::CrashLoop));
        assert_eq!(script.commands(), [command], "{labels:?}");
        if command == "good" {
            assert_eq!(script.shown(bad).rolled_back_by, Some(3));
            assert_eq!((script.shown(3).restores, script.verdict(3)), (Some(1), Some(Verdict::Succeeded)));
        }
    }
}

#[test]
fn a_release_succeeds_once_it_has_been_healthy_for_its_period_under_one_leader() {
    let mut script = Script::with_project(&[web("1", &[])]);
    let release = script.deploy(&deployment(&[web("2", &[(MONITOR, "20000")])], true));
    script.crash();
    script.run_for(seconds(19));
    script.new_term();
    script.subscribe();
    script.update(&script.tasks()[0], TaskState::TaskRunning);
    script.run_for(seconds(19));
    assert_eq!(script.verdict(release), None);
    script.run_for(seconds(2));
    assert_eq!(
        (script.verdict(release), script.commands()),
        (Some(Verdict::Succeeded), vec!["2".to_owned()])
    );
    assert_eq!(script.release(&deployment(&[web("2", &[(MONITOR, "20000")])], true)).monitoring, None);
}

#[test]
fn a_release_that_never_starts_is_rolled_back_by_the_next_leader() {
    let mut script = Script::with_project(&[web("good", &[])]);
    let release = script.release(&deployment(&[web("huge", &[])], true)).release;
    script.wait(seconds(601));
    assert!(!script.proposed.is_empty() && script.verdict(release).is_none());
    script.new_term();
    script.run_for(seconds(601));
    assert_eq!((script.cause(release), script.shown(3).restores), (Some(FailureCause::TimedOut), Some(1)));
}

#[test]
fn a_failed_migration_fails_the_release_and_the_earlier_one_cannot_block_the_rollback() {
    let services = |version: &str| {
        let (mut migrate, mut web) = (service("migrate", 1, ""), web(version, &[]));
        (migrate.inputs, web.app["labels"]["mesita/depends-on"]) =
            (version.to_owned(), json!("migrate=completed"));
        [migrate, web]
    };
    let migrate = |script: &mut Script, code| {
        script.exit(&script.tasks_of("/shop/migrate")[0], code);
        script.commit();
        script.start_all();
    };
    let mut script = Script::new();
    script.subscribe();
    script.deploy(&deployment(&services("1"), false));
    migrate(&mut script, 0);
    let [second, _] = services("2");
    let alone = script.deploy(&deployment(&[second], false));
    assert_eq!(script.verdict(alone), None, "the migration still runs");
    migrate(&mut script, 1);
    assert_eq!(script.cause(alone), Some(FailureCause::Exited(1)));
    script.deploy(&deployment(&services("3"), false));
    migrate(&mut script, 0);
    assert_eq!(script.commands(), ["3"]);
    assert_eq!(script.release(&rollback(None)).restores, Some(1));
    script.start_all();
    migrate(&mut script, 1);
    assert_eq!(script.commands(), ["1"]);
}

#[test]
fn a_rollback_returns_the_whole_project_and_leaves_unchanged_services_alone() {
    let with_image = |command: &str, id: &str| {
        let mut web = ServiceDefinition { inputs: id.to_owned(), ..web(command, &[]) };
        web.identity.labels.insert(compose_labels::IMAGE.to_owned(), id.to_owned());
        web
    };
    let mut script =
        Script::with_project(&[service("db", 1, ""), service("old", 1, ""), with_image("1", "a")]);
    let database = script.tasks_of("/shop/db");
    let mut second = with_image("2", "b");
    second.app["env"]["PASSWORD"] = "hunter2".into();
    let services = vec![service("db", 1, ""), service("new", 1, ""), second];
    let remove_all_but = Some(["db", "new", "web"].map(str::to_owned).into());
    script.deploy(&ProjectChange::Apply(Apply { services, remove_all_but, ..Apply::default() }));
    let shown = script.shown(2);
    assert_eq!(
        (shown.author.as_str(), Vec::from_iter(shown.changes.keys().map(String::as_str))),
        ("ada", vec!["new", "old", "web"])
    );
    assert_eq!(shown.changes["web"].differences, ["image or file content", "cmd", "env.PASSWORD"]);

    script.deploy(&rollback(None));
    assert_eq!(Vec::from_iter(script.state.apps().keys()), ["/shop/db", "/shop/old", "/shop/web"]);
    assert_eq!((script.commands(), script.tasks_of("/shop/db")), (vec!["1".to_owned()], database));
    let kept = script.core.app("/shop/web").and_then(|app| app.kept.clone()).expect("kept");
    assert_eq!(
        kept.restored_image,
        Some(RestoredImage { id: "a".to_owned(), replaced_id: Some("b".to_owned()) })
    );
}

#[test]
fn each_rollback_goes_further_back_and_skips_what_never_succeeded() {
    let mut script = Script::with_project(&[web("1", &[])]);
    script.deploy(&deployment(&[web("2", &[])], false));
    let overtaken = script.release(&deployment(&[web("3", &[])], false)).release;
    script.deploy(&deployment(&[web("4", &[])], false));
    assert_eq!(script.verdict(overtaken), Some(Verdict::Superseded));
    for wanted in ["2", "1"] {
        script.deploy(&rollback(None));
        assert_eq!(script.commands(), [wanted]);
    }
    for number in [None, Some(overtaken)] {
        let Err(MarathonError::NotFound(problem)) = script.try_release(&rollback(number)) else {
            panic!("{number:?}")
        };
        assert!(problem.ends_with("releases available for rollback: 1, 2, 4, 5, 6"), "{problem}");
    }
    script.deploy(&rollback(Some(4)));
    assert_eq!(script.commands(), ["4"]);
}

#[test]
fn after_a_failed_rollback_the_next_one_returns_to_the_last_working_release() {
    let mut script = Script::with_project(&[web("1", &[])]);
    for version in ["2", "3"] {
        script.deploy(&deployment(&[web(version, &[])], false));
    }
    let failed = script.release(&rollback(Some(2))).release;
    script.run_for(seconds(601));
    assert!(script.cause(failed).is_some(), "{:?}", script.verdict(failed));
    assert_eq!(script.state.projects().previous_release("shop").map(|release| release.number), Some(3));
}

#[test]
fn the_history_is_bounded_and_keeps_the_last_success_with_its_files() {
    let archive = |number: u8| ArchiveId { digest: [number; 32], size_bytes: 1 };
    let version = |number: u8| {
        let mut web = service("web", 1, "");
        web.app["cmd"] =
            SnapshotPath { archive: archive(number), name: "conf".to_owned() }.to_string().into();
        web
    };
    let mut script = Script::with_project(&[version(1)]);
    for number in 2..=30 {
        script.deploy(&deployment(&[version(number)], false));
    }
    let needed = script.state.needed_archives();
    assert_eq!(Vec::from_iter(needed), Vec::from_iter((21..=30).map(archive)));
    for number in 31..=45 {
        let monitored =
            Apply { services: vec![version(number)], monitor_ms: Some(1_000), ..Apply::default() };
        script.deploy(&ProjectChange::Apply(monitored));
        script.exit(script.tasks().last().expect("a task"), 1);
        script.commit();
    }
    for _ in 0..60 {
        script.deploy(&ProjectChange::Start(Selection::default()));
    }
    assert!(script.state.projects().get("shop").expect("recorded").releases.len() <= 50);
    assert_eq!(
        Vec::from_iter(script.state.needed_archives()),
        Vec::from_iter([30].into_iter().chain(36..=45).map(archive))
    );
    assert_eq!(script.release(&rollback(None)).restores, Some(30));
}

#[test]
fn a_rollback_never_undoes_a_deployment_that_came_first() {
    let mut script = Script::with_project(&[web("good", &[])]);
    let failed = script.release(&deployment(&[web("huge", &[])], true)).release;
    script.wait(seconds(601));
    let (_, late) = script.proposed.pop().expect("the rollback");
    script.deploy(&deployment(&[web("fixed", &[])], false));
    assert_eq!(script.state.apply(late, script.now.wall), Reply::Outdated);
    assert_eq!(
        (script.verdict(failed), script.commands()),
        (Some(Verdict::Superseded), vec!["fixed".to_owned()])
    );
}

#[test]
fn a_rollback_keeps_the_instance_that_the_failed_release_has_not_replaced() {
    for has_old_master in [false, true] {
        let mut script = Script::with_project(&[web("good", &[])]);
        script.core.has_copy_records = !has_old_master;
        let (tasks, containers) = (script.tasks(), script.containers());
        script.release(&deployment(&[web("bad", &[])], true));
        script.launch_all();
        assert_eq!((script.take_launches().len(), script.take_kills().len()), (1, 0));
        let release = script.deploy(&rollback(Some(1)));
        assert_eq!(
            (script.verdict(release), script.commands()),
            (Some(Verdict::Succeeded), vec!["good".to_owned()])
        );
        script.new_term();
        script.subscribe();
        script.update(&script.tasks()[0], TaskState::TaskRunning);
        script.start_all();
        assert_eq!([script.tasks() != tasks, script.containers() != containers], [has_old_master; 2]);
    }
}

fn web_with_secret(command: &str) -> ServiceDefinition {
    let mut web = web(command, &[]);
    web.app["secrets"] = json!({ "key": { "source": "shop/key" } });
    web.app["env"]["KEY"] = json!({ "secret": "key" });
    web
}

/// A project whose release 2 has succeeded, and whose secret has changed since.
fn with_changed_secret() -> Script {
    let store = |script: &mut Script| {
        script.run_for(seconds(1));
        let changed_ns = script.now.wall.nanos();
        let secret = SealedSecret { name: "shop/key".to_owned(), changed_ns, ..SealedSecret::default() };
        script.apply(Command::Secrets(SecretChange::Put(secret)));
        script.run_for(seconds(1));
    };
    let mut script = Script::with_project(&[service("db", 1, "")]);
    script.core.has_copy_records = true;
    store(&mut script);
    script.deploy(&deployment(&[web_with_secret("good")], false));
    store(&mut script);
    script
}

#[test]
fn a_rollback_keeps_the_instance_that_works_with_the_earlier_value_of_a_secret() {
    let mut script = with_changed_secret();
    let tasks = script.tasks_of("/shop/web");
    script.release(&deployment(&[web_with_secret("bad")], true));
    script.launch_all();
    assert_eq!((script.take_launches().len(), script.take_kills().len()), (1, 0));

    let receipt = script.release(&rollback(Some(2)));
    script.start_all();
    assert_eq!(script.tasks_of("/shop/web"), tasks);
    assert!(
        receipt.warnings.concat().contains("does not restore the previous value of secret shop/key"),
        "{receipt:?}"
    );
}

#[test]
fn a_rollback_to_a_release_whose_secret_was_removed_changes_nothing() {
    let mut script = with_changed_secret();
    script.deploy(&deployment(&[web("without", &[])], false));
    script.apply(Command::Secrets(SecretChange::Remove { name: "shop/key".to_owned() }));
    let refusal = script.refusal_of(&rollback(Some(2)));
    assert!(refusal.contains("web uses the secret shop/key, which no longer exists"), "{refusal}");
}

#[test]
fn a_failed_release_names_the_changed_secret_that_its_rollback_leaves() {
    for command in ["good", "bad"] {
        let mut script = with_changed_secret();
        let services = vec![web_with_secret(command)];
        let apply = Apply {
            services,
            goal: Goal::Settled,
            rolls_back: true,
            timeout_seconds: Some(5),
            ..Apply::default()
        };
        let release = script.release(&ProjectChange::Apply(apply)).release;
        script.launch_all();
        script.run_for(seconds(10));
        script.commit();
        let Some(Verdict::Failed(failure)) = script.verdict(release) else { panic!("no failure") };
        assert!(
            failure.message.contains("does not restore the previous value of secret shop/key"),
            "{failure}"
        );
    }
}

#[test]
fn a_rollback_calls_no_service_replaced_that_the_failed_release_has_not_reached() {
    let services = |version: &str| {
        let db = ServiceDefinition { inputs: version.to_owned(), ..service("db", 1, "") };
        [db, web(version, &[("mesita/depends-on", "db=started")])]
    };
    let mut script = Script::with_project(&services("1"));
    script.core.has_copy_records = true;
    let old = script.tasks_of("/shop/web");
    script.release(&deployment(&services("2"), true));
    script.launch_all();
    let release = script.deploy(&rollback(Some(1)));
    assert_eq!(script.tasks_of("/shop/web"), old);
    let change = &script.shown(release).changes["web"];
    assert_eq!(change.action, mesita_api::projects::ServiceAction::Keep);
    assert_eq!(change.differences, ["cmd", "keeps running"]);
}

#[test]
fn a_rollback_keeps_no_instance_that_follows_a_replaced_service() {
    let services = |version: &str| {
        let db = ServiceDefinition { inputs: version.to_owned(), ..service("db", 1, "") };
        [db, web(version, &[("mesita/depends-on", "db=started:restart")])]
    };
    let mut script = Script::with_project(&services("1"));
    script.core.has_copy_records = true;
    let old = script.tasks_of("/shop/web");
    script.release(&deployment(&services("2"), true));
    script.launch_all();
    script.take_launches().iter().for_each(|task| script.update(task, TaskState::TaskRunning));
    script.commit();
    assert_eq!(script.tasks_of("/shop/web"), old);
    script.deploy(&rollback(Some(1)));
    assert!(script.commands() == ["1"] && script.tasks_of("/shop/web") != old);
}

#[test]
fn the_history_says_when_the_schedule_of_a_job_pauses_and_resumes() {
    let mut job = service("report", 0, "");
    job.app["labels"][SCHEDULE] = json!({ "cron": "0 0 1 1 *" }).to_string().into();
    let services = [job, web("1", &[])];
    let mut script = Script::with_project(&services);
    let mut differences = |change: ProjectChange| {
        let number = script.deploy(&change);
        let changes = script.shown(number).changes.into_iter();
        Vec::from_iter(changes.flat_map(|(name, change)| {
            change.differences.into_iter().map(move |text| format!("{name}: {text}"))
        }))
    };
    let stop = || ProjectChange::Stop(Selection::default());

    assert_eq!(differences(stop()), ["report: schedule paused"]);
    assert_eq!(differences(stop()), [""; 0], "it was paused before");
    assert_eq!(differences(ProjectChange::Start(Selection::default())), ["report: schedule resumed"]);
    differences(stop());
    assert_eq!(differences(deployment(&services, false)), ["report: schedule resumed"]);
}

#[test]
fn a_rollback_keeps_the_instance_whose_larger_replacement_has_never_started() {
    let mut script = Script::with_project(&[web("1", &[])]);
    script.core.has_copy_records = true;
    let old = script.tasks_of("/shop/web");
    let mut larger = web("1", &[]);
    larger.app["cpus"] = json!(1_000);
    script.release(&deployment(&[larger], false));
    script.launch_all();
    let release = script.deploy(&rollback(Some(1)));
    assert_eq!(script.tasks_of("/shop/web"), old);
    assert_eq!(script.shown(release).changes["web"].differences, ["cpus", "keeps running"]);
}

#[test]
fn a_release_that_only_left_something_on_an_agent_is_a_rollback_target() {
    let mut script = Script::with_project(&[web("1", &[]), service("old", 1, "")]);
    let remove_all_but = Some(["web".to_owned()].into());
    let apply =
        Apply { services: vec![web("2", &[])], goal: Goal::Settled, remove_all_but, ..Apply::default() };
    let good = script.deploy(&ProjectChange::Apply(apply));
    script.run_for(seconds(2));
    let problems = vec!["containers may remain on b, which is down".to_owned()];
    script.answer_prunes(&Ok(mesita_api::projects::Pruned { problems, ..Default::default() }));
    assert_eq!(script.cause(good), Some(FailureCause::NotRemoved));
    script.deploy(&deployment(&[web("3", &[])], false));
    assert_eq!(script.release(&rollback(None)).restores, Some(good));
}
