//! Tests of releases that request another service's routes, ports or data.

use std::sync::Arc;

use mesita_api::marathon::App;
use mesita_api::projects::{
    Apply, Goal, ProjectChange, Pruned, Rollback, Selection, ServiceDefinition, Verdict,
};
use mesita_api::resources::{Format, Resources};
use mesita_api::v1::{self, TaskState};
use mesita_definitions::routes::{REMOVED_BY_RELEASE, ROUTES_OPTIONAL, ROUTES_TAKEN_AT, TAKES_ROUTES_FROM};
use serde_json::{Value, json};

use super::releases::service;
use crate::core::script_tests::{Script, seconds};
use crate::core::{AgentAvailability, KnownAgent};

/// A service with things such as `host shop.test`, `port 80`, `data /srv/a` or `needs db=started`.
pub(super) fn with(name: &str, things: &[&str]) -> ServiceDefinition {
    let mut app = service(name, 1, "").app;
    for (kind, value) in things.iter().filter_map(|thing| thing.split_once(' ')) {
        let number = || json!(value.parse::<u32>().expect("a number"));
        match kind {
            "host" => {
                app["labels"]["HAPROXY_0_VHOST"] = value.into();
                app["labels"]["HAPROXY_0_BACKEND_PORT"] = "80".into();
            }
            "port" => {
                app["portDefinitions"] = json!([{ "port": number() }]);
                app["requirePorts"] = true.into();
            }
            "replica-port" => {
                let (set, slot) = name.rsplit_once('-').expect("a replica");
                let slot: u32 = slot.parse().expect("a slot");
                let replica = json!({ "service": set, "slot": slot, "ports": [[null, number(), 80]] });
                app["labels"]["mesita/replica"] = replica.to_string().into();
            }
            "data" => {
                let volumes = json!([{ "containerPath": "/data", "hostPath": value, "mode": "RW" }]);
                app["container"] = json!({ "type": "MESOS", "volumes": volumes });
            }
            "project" => {
                app["id"] = format!("/{value}/{name}").into();
                app["labels"]["mesita/project"] = value.into();
            }
            "needs" => app["labels"]["mesita/depends-on"] = value.into(),
            "grace" => app["taskKillGracePeriodSeconds"] = number(),
            "mem" => app["mem"] = number(),
            "cmd" => app["cmd"] = value.into(),
            label => app["labels"][label] = value.into(),
        }
    }
    let app: App = serde_json::from_value(app).expect("an app");
    ServiceDefinition { app: json!(app), ..ServiceDefinition::default() }
}

/// The request of `mesita deploy`.
pub(super) fn request(services: &[ServiceDefinition]) -> Apply {
    Apply { services: services.to_vec(), goal: Goal::Settled, waits_its_turn: true, ..Apply::default() }
}

pub(super) fn deploy(services: &[ServiceDefinition]) -> ProjectChange {
    ProjectChange::Apply(request(services))
}

/// The same with `--remove-orphans`.
pub(super) fn only(services: &[ServiceDefinition]) -> Apply {
    let name = |one: &ServiceDefinition| one.app["labels"]["mesita/service"].as_str().map(str::to_owned);
    Apply { remove_all_but: services.iter().map(name).collect(), ..request(services) }
}

pub(super) fn deploy_only(services: &[ServiceDefinition]) -> ProjectChange {
    ProjectChange::Apply(only(services))
}

/// A cluster with these machines, in which the services were deployed through `/v2`, one after another.
pub(super) fn cluster(hosts: &[&str], services: &[ServiceDefinition]) -> Script {
    let mut script = Script::new();
    let agents = hosts.iter().map(|host| {
        let id = format!("agent-{host}");
        let resources = Resources::parse("cpus:8;mem:1000").expect("resources");
        let info = Arc::new(v1::AgentInfo {
            id: Some(v1::AgentId { value: id.clone() }),
            hostname: (*host).to_owned(),
            resources: resources.to_wire(Format::PostRefinement),
            ..Default::default()
        });
        (
            id,
            Some(KnownAgent {
                info,
                is_reachable: true,
                availability: AgentAvailability::Active,
                conditions: Default::default(),
            }),
        )
    });
    script.core.set_agents(agents);
    for service in services {
        script.put(std::slice::from_ref(&service.app));
    }
    script.subscribe();
    script.start_all();
    script.run_for(seconds(1));
    script
}

/// One machine with a project that a release has deployed.
fn project(services: &[ServiceDefinition]) -> Script {
    let mut script = cluster(&["big"], &[]);
    let release = script.release(&deploy(services)).release;
    script.subscribe();
    script.start_all();
    assert_eq!(script.verdict(release), Some(Verdict::Succeeded));
    script.run_for(seconds(1));
    script
}

impl Script {
    pub(super) fn refusal_of(&mut self, change: &ProjectChange) -> String {
        let before = self.state.clone();
        let refusal = self.try_release(change).expect_err("a refusal").to_string();
        assert!(self.state == before, "nothing changes");
        refusal
    }

    fn label_of(&self, id: &str, name: &str) -> Option<Value> {
        self.core.app(id)?.definition.labels.get(name).map(|value| json!(value))
    }

    fn launched_now(&mut self) -> Vec<String> {
        self.launch_all();
        self.take_launches()
    }

    fn finish_removals(&mut self) {
        self.run_for(seconds(2));
        self.start_all();
        self.answer_prunes(&Ok(Pruned::default()));
    }
}

#[test]
fn a_route_of_another_service_is_refused_with_its_holder_and_the_remedy() {
    let mut script = cluster(&["big"], &[with("web", &["project blog", "host blog.test"])]);
    script.release(&deploy(&[with("web", &["host shop.test"])]));
    script.start_all();
    for (services, wanted) in [
        (vec![with("web", &["host Blog.test."])], "already used by service web in project blog"),
        (vec![with("site", &["host x.test,blog.test"])], "--take-routes-from blog"),
        (
            vec![with("site", &["host shop.test"])],
            "used by service web; if site replaces that service, deploy with `--rem",
        ),
        (vec![with("a", &["host a.test"]), with("b", &["host a.test"])], "give one of them a different host"),
        (vec![with("site", &["host shop.test"]), with("web", &["host shop.test"])], "site cannot use"),
        (vec![with("site", &["host http://a.test"])], "site has an invalid label HAPROXY_0_VHOST"),
        (vec![with("site", &["HAPROXY_0_VHOST a.test"])], "site has no port with index 0"),
    ] {
        let refusal = script.refusal_of(&deploy(&services));
        assert!(refusal.contains(wanted), "{refusal}");
    }
    let beside = [with("api", &["host shop.test", "HAPROXY_0_PATH /api"]), with("all", &["host *.test"])];
    assert_eq!(script.release(&deploy(&beside)).warnings, [""; 0]);
}

#[test]
fn a_conflict_from_before_refuses_only_new_containers_of_the_service_that_goes_without() {
    let holder = with("web", &["host a.test"]);
    let loser = with("copy", &["host a.test"]);
    let wrong = with("odd", &["host a/b"]);
    let mut script = cluster(&["big"], &[holder, loser.clone(), wrong.clone()]);
    let receipt = script.release(&deploy(&[with("web", &["host a.test", "cmd v2"]), loser, wrong]));
    assert!(receipt.warnings[0].starts_with("copy cannot use the route a.test"), "{receipt:?}");
    assert_eq!(receipt.warnings.len(), 2);
    script.start_all();
    let refusal = script.refusal_of(&deploy(&[with("copy", &["host a.test", "cmd v2"])]));
    assert!(refusal.contains("because it is already used by service web;"), "{refusal}");
}

#[test]
fn labels_for_another_proxy_are_not_refused() {
    let mut script = cluster(&["big"], &[with("lb", &["project edge", "port 443"])]);
    let labels = ["HAPROXY_0_VHOST a.test", "HAPROXY_0_PATH -i /api", "port 8000"];
    assert_eq!(script.release(&deploy(&[with("web", &labels)])).warnings.len(), 1);
}

#[test]
fn a_project_takes_a_route_only_from_the_one_that_it_names_and_then_keeps_it() {
    let mut script = cluster(&["big"], &[with("web", &["project old", "host shop.test"])]);
    let taking = |source: &str| [with("web", &["host shop.test", &format!("{TAKES_ROUTES_FROM} {source}")])];
    assert!(script.refusal_of(&deploy(&taking("other"))).contains("--take-routes-from old"));
    script.release(&deploy(&taking("old")));
    script.start_all();
    let mark = script.label_of("/shop/web", ROUTES_TAKEN_AT);
    assert!(mark.is_some() && script.label_of("/shop/web", TAKES_ROUTES_FROM).is_none());
    assert!(script.release(&deploy(&[with("web", &["host shop.test"])])).changes.is_empty());
    assert!(script.release(&deploy(&[with("web", &["host shop.test", "cmd v2"])])).warnings.is_empty());
    script.start_all();
    assert_eq!(script.label_of("/shop/web", ROUTES_TAKEN_AT), mark);
    script.remove("/old/web");
    script.release(&deploy(&[with("web", &["host shop.test", "cmd v3"])]));
    assert_eq!(script.label_of("/shop/web", ROUTES_TAKEN_AT), None);
}

#[test]
fn a_service_with_optional_routes_starts_without_them_and_takes_none() {
    let mut script = cluster(&["big"], &[with("web", &["project first", "host shop.test"])]);
    let copy = with("web", &["host shop.test", &format!("{ROUTES_OPTIONAL} true")]);
    let receipt = script.release(&deploy(&[copy]));
    assert!(receipt.warnings.concat().contains("cannot use the route shop.test"), "{:?}", receipt.warnings);
    script.start_all();
    assert_eq!(script.verdict(receipt.release), Some(Verdict::Succeeded));
    assert_eq!(script.label_of("/shop/web", ROUTES_TAKEN_AT), None);
}

#[test]
fn a_project_whose_route_was_taken_cannot_deploy_as_if_it_had_it() {
    let web = with("web", &["host shop.test"]);
    let taker = with("web", &["project new", "host shop.test", &format!("{ROUTES_TAKEN_AT} 1")]);
    let mut script = cluster(&["big"], &[web.clone(), taker]);
    assert!(script.refusal_of(&deploy(&[web])).contains("--take-routes-from new"));
    let tasks = script.tasks();
    script.release(&deploy(&[with("web", &["host shop.test", &format!("{TAKES_ROUTES_FROM} new")])]));
    script.start_all();
    assert!(script.label_of("/shop/web", ROUTES_TAKEN_AT).is_some() && script.tasks() == tasks);
}

#[test]
fn a_renamed_service_ends_only_when_its_successor_is_healthy_also_under_a_new_leader() {
    let mut script = project(&[with("web", &["host shop.test", "needs api=started"]), with("api", &[])]);
    let old = script.tasks();
    let release = script.release(&deploy_only(&[with("site", &["host shop.test"])])).release;
    let new = script.launched_now();
    script.run_for(seconds(60));
    assert!(new.len() == 1 && script.take_kills().is_empty(), "{new:?}");
    script.new_term();
    script.subscribe();
    old.iter().chain(&new).for_each(|task| script.update(task, TaskState::TaskRunning));
    script.commit();
    assert_eq!((script.take_kills().len(), script.verdict(release)), (0, None));
    script.finish_removals();
    assert_eq!((script.tasks(), script.verdict(release)), (new, Some(Verdict::Succeeded)));
    assert_eq!(script.state.projects().last_success("shop").map(|one| one.definitions.len()), Some(1));
}

#[test]
fn the_old_service_outlives_a_failed_rename_and_its_rollback_or_correction() {
    for rolls_back in [false, true] {
        let mut script = project(&[with("web", &["host shop.test"])]);
        let old = script.tasks();
        let broken = Apply { rolls_back, ..only(&[with("site", &["host shop.test"])]) };
        let release = script.release(&ProjectChange::Apply(broken)).release;
        let new = script.launched_now();
        script.exit(&new[0], 1);
        script.commit();
        script.finish_removals();
        assert!(matches!(script.verdict(release), Some(Verdict::Failed(_))));
        assert_eq!(script.tasks_of("/shop/web"), old);
        assert_eq!(script.label_of("/shop/web", REMOVED_BY_RELEASE).is_none(), rolls_back);
        assert_eq!(script.core.app("/shop/site").is_none(), rolls_back);
        let release = script.release(&deploy_only(&[with("site", &["host shop.test", "cmd v2"])])).release;
        script.start_all();
        assert_eq!(script.tasks_of("/shop/web"), old);
        script.finish_removals();
        assert_eq!(
            (script.tasks_of("/shop/web").len(), script.verdict(release)),
            (0, Some(Verdict::Succeeded))
        );
    }
}

#[test]
fn a_rollback_of_a_rename_hands_the_route_back() {
    let mut script = project(&[with("web", &["host shop.test"])]);
    script.release(&deploy_only(&[with("site", &["host shop.test"])]));
    script.start_all();
    script.finish_removals();
    let release = script.release(&ProjectChange::Rollback(Rollback::default())).release;
    script.start_all();
    assert_eq!(script.tasks().len(), 2);
    script.finish_removals();
    assert_eq!(
        (script.tasks(), script.verdict(release)),
        (script.tasks_of("/shop/web"), Some(Verdict::Succeeded))
    );
}

#[test]
fn a_renamed_service_ends_first_if_both_cannot_run_and_the_release_says_why() {
    for (thing, reason) in
        [("port 8000", "port 8000"), ("data /srv/a", "/srv/a"), ("mem 600", "room for both")]
    {
        let mut script = project(&[with("web", &["host shop.test", thing])]);
        let receipt = script.release(&deploy_only(&[with("site", &["host shop.test", thing])]));
        assert!(receipt.warnings.len() == 1 && receipt.warnings[0].ends_with(reason), "{receipt:?}");
        assert!(script.launched_now().is_empty());
        script.finish_removals();
        assert_eq!(script.verdict(receipt.release), Some(Verdict::Succeeded));
    }
}

#[test]
fn an_orphan_is_removed_although_it_follows_a_replaced_service() {
    let mut script = project(&[with("db", &[]), with("old", &["needs db=started:restart"])]);
    script.release(&deploy_only(&[with("db", &["cmd v2"])]));
    assert!(script.core.app("/shop/old").is_none());
}

#[test]
fn a_port_of_another_service_is_refused_where_no_machine_has_it_free() {
    let holders =
        [with("web", &["project blog", "port 8000"]), with("db-1", &["project blog", "replica-port 5432"])];
    for (hosts, services, holder) in [
        (&["big"][..], vec![with("web", &["port 8000"])], Some("web in project blog")),
        (
            &["big"],
            vec![with("a", &["port 81"]), with("b", &["port 81"])],
            Some("already used by service b;"),
        ),
        (&["big", "small"], vec![with("web", &["port 8000"])], None),
        (&["big", "small"], vec![with("db", &["port 5432"])], Some("db in project blog")),
        (&["big", "small"], vec![with("db-1", &["replica-port 8000"])], Some("web in project blog")),
        (&["big"], vec![with("db-1", &["replica-port 5432"])], Some("db in project blog")),
        (&["big"], vec![with("db-1", &["replica-port 1"]), with("db-2", &["replica-port 1"])], None),
        (&["big"], vec![with("a", &["port 81"]), with("b", &["port 81", "needs a=completed"])], None),
    ] {
        let result =
            cluster(hosts, &holders).try_release(&deploy(&services)).map_err(|error| error.to_string());
        match (result, holder) {
            (Ok(_), None) => {}
            (Err(refusal), Some(holder)) if refusal.contains(holder) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_stopped_service_has_no_port_and_cannot_start_while_another_one_has_it() {
    let mut script = project(&[with("web", &["port 8000"])]);
    assert!(script.refusal_of(&deploy(&[with("site", &["port 8000"])])).contains("--remove-orphans"));
    let web = Selection { services: Some(["web".to_owned()].into()), ..Selection::default() };
    script.release(&ProjectChange::Stop(web.clone()));
    script.start_all();
    script.release(&deploy(&[with("site", &["port 8000"])]));
    script.start_all();
    assert!(script.refusal_of(&ProjectChange::Start(web)).contains("already used by service site;"));
}

#[test]
fn a_port_conflict_from_before_does_not_block_the_holder() {
    let mut script =
        cluster(&["big"], &[with("a", &["port 8000"]), with("b", &["project blog", "port 8000"])]);
    script.release(&deploy(&[with("a", &["port 8000", "cmd v2"])]));
}

#[test]
fn services_swap_their_ports_and_their_hosts() {
    let mut script =
        project(&[with("a", &["port 81", "host a.test"]), with("b", &["port 82", "host b.test"])]);
    let swapped = [with("a", &["port 82", "host b.test"]), with("b", &["port 81", "host a.test"])];
    let receipt = script.release(&deploy(&swapped));
    assert!(receipt.warnings[0].starts_with("a needs port 82, which b is using"), "{receipt:?}");
    script.start_all();
    script.run_for(seconds(3));
    script.start_all();
    assert_eq!(script.verdict(receipt.release), Some(Verdict::Succeeded));
}

#[test]
fn a_service_that_only_gives_its_port_away_serves_until_its_successor_runs() {
    let mut script = project(&[with("a", &["port 81"])]);
    let release = script.release(&deploy(&[with("a", &["port 82"]), with("b", &["port 81"])])).release;
    let launched = script.launched_now();
    script.run_for(seconds(30));
    assert!(launched.len() == 1 && script.take_kills().is_empty(), "{launched:?}");
    script.update(&launched[0], TaskState::TaskRunning);
    script.start_all();
    assert_eq!(script.verdict(release), Some(Verdict::Succeeded));
}

#[test]
fn changes_that_would_wait_for_each_other_are_refused() {
    let mut script = project(&[with("a", &["port 81", "data /srv/a"]), with("b", &["data /srv/b"])]);
    for (services, wanted) in [
        (
            [with("a", &["needs proxy=started"]), with("proxy", &["port 81"])],
            "a depends on proxy; proxy needs port 81, which a is using. Run `mesita stop a`",
        ),
        (
            [with("a", &["data /srv/b"]), with("b", &["data /srv/a"])],
            "a needs /srv/b, which b is using; b needs /srv/a, which a is using",
        ),
    ] {
        let refusal = script.refusal_of(&deploy(&services));
        assert!(refusal.contains(wanted), "{refusal}");
    }
}

#[test]
fn moving_data_has_one_writer_also_if_a_later_release_replaces_the_deployment() {
    for removes in [false, true] {
        let mut script = project(&[with("a", &["data /srv/a"])]);
        let mut services = vec![with("b", &["data /srv/a"]), with("c", &["needs b=started"])];
        services.extend([with("a", &[])].into_iter().filter(|_| !removes));
        script.release(&deploy_only(&services));
        services[1] = with("c", &["needs b=started", "cmd v2"]);
        let release =
            script.release(&ProjectChange::Apply(Apply { waits_its_turn: false, ..only(&services) }));
        for task in script.launched_now() {
            script.update(&task, TaskState::TaskRunning);
        }
        script.launch_all();
        assert!(script.tasks_of("/shop/b").is_empty(), "the old writer has not ended");
        script.start_all();
        assert_eq!(script.verdict(release.release), Some(Verdict::Succeeded));
    }
}

/// A routed service whose requests the auth service at this address must allow.
fn protected(things: &[&str], address: &str) -> ServiceDefinition {
    let rules = format!("HAPROXY_0_RULES {}", json!({ "forward_auth": { "address": address } }));
    with("web", &[things, &["host blog.test", rules.as_str()]].concat())
}

#[test]
fn a_release_warns_if_it_takes_the_auth_route_of_another_project() {
    let blog = protected(&["project blog"], "https://auth.test/");
    let mut script = cluster(&["big"], &[blog]);
    for (things, is_warned) in [
        (&["host auth.test"][..], false),
        (&["host auth.test", "cmd other"], false),
        (&["host login.test"], true),
        (&["host login.test", "cmd other"], false),
    ] {
        let warnings = script.release(&deploy(&[with("auth", things)])).warnings.concat();
        assert_eq!(
            warnings.contains("service web in project blog will respond with 503"),
            is_warned,
            "{warnings}"
        );
        script.start_all();
        script.run_for(seconds(1));
        let problems = script.core.view().auth_route_problems("/blog/web").concat();
        let is_cut_off = things.contains(&"host login.test");
        assert_eq!(problems.contains("https://auth.test/ is not a route"), is_cut_off, "{problems}");
    }
}

#[test]
fn a_renamed_auth_service_is_healthy_before_its_user_switches_and_the_old_one_ends_last() {
    let renames = [
        (with("auth", &[]), "http://auth:4180/", with("gate", &[]), "http://gate:4180/"),
        (
            with("auth", &["host a.test"]),
            "https://a.test/",
            with("gate", &["host b.test"]),
            "https://b.test/",
        ),
    ];
    for (auth, old_address, gate, new_address) in renames {
        let mut script = project(&[auth, protected(&[], old_address)]);
        let old_auth = script.tasks_of("/shop/auth");
        let old_web = script.tasks_of("/shop/web");
        let release = script.release(&deploy_only(&[gate, protected(&["cmd v2"], new_address)]));
        assert_eq!(release.warnings, [""; 0]);
        let launched = script.launched_now();
        script.run_for(seconds(30));
        assert_eq!(launched, script.tasks_of("/shop/gate"));
        assert_eq!((script.take_kills().len(), script.tasks_of("/shop/web")), (0, old_web.clone()));

        script.update(&launched[0], TaskState::TaskRunning);
        script.start_all();
        assert_ne!(script.tasks_of("/shop/web"), old_web);
        assert_eq!(script.tasks_of("/shop/auth"), old_auth);
        script.finish_removals();
        assert_eq!(script.tasks_of("/shop/auth"), [""; 0]);
        assert_eq!(script.verdict(release.release), Some(Verdict::Succeeded));
    }
}

#[test]
fn a_release_warns_if_a_route_cannot_wait_for_its_new_auth_service() {
    let open = with("web", &["host blog.test"]);
    let cases =
        [(open, with("gate", &[])), (protected(&[], "http://auth/"), with("gate", &["needs web=started"]))];
    for (old, gate) in cases {
        let mut script = project(&[with("auth", &[]), old]);
        let release = script.release(&deploy(&[gate, protected(&["cmd v2"], "http://gate/")]));
        assert!(release.warnings.concat().contains("503 until gate is healthy"), "{:?}", release.warnings);
        script.start_all();
        assert_eq!(script.verdict(release.release), Some(Verdict::Succeeded));
    }
}
