//! A shop whose `GET /notes` needs `db`, whose `GET /about` needs nothing, and whose worker uses `db`, too.

use std::collections::BTreeSet;
use std::time::Duration;

use mesita_base::time::Timestamp;

use super::baseline::{Baseline, Exchange, Run, ServicePair};
use super::http::{StatusReader, replace_port, request_line};
use super::judge::{Finding, Observation, control_length, has_recovered, judge, transient_failure};
use super::plan::{Plan, Trial, may_heal, time_left};
use super::results::{Exploration, TrialResult, Validity, accepted_ids};
use super::timeline::{Timeline, TimelineEntry};

const NOTHING: [&str; 0] = [];
const USUAL: [&str; 3] = ["GET /notes 200 web>db", "POST /notes 201 web>db", "GET /about 200"];

fn at(seconds: u64) -> Timestamp {
    Timestamp::default().after(Duration::from_secs(seconds))
}

fn links(text: &str) -> BTreeSet<ServicePair> {
    text.split(' ').filter_map(|link| link.split_once('>')).map(|(a, b)| [a.into(), b.into()]).collect()
}

/// One request each second, such as `GET /notes 200 web>db`. Instead of a status it can have `hangs` or `breaks`.
fn run(code: u8, requests: &[&str]) -> Run {
    let exchange = |(text, second): (&&str, u64)| {
        let words = Vec::from_iter(text.split(' '));
        Exchange {
            service: "web".into(),
            method: words[0].into(),
            target: words[1].into(),
            began: at(second),
            took: (words[2] != "hangs").then_some(Duration::from_millis(12)),
            status: words[2].parse().ok(),
            links: links(text),
        }
    };
    Run { exchanges: requests.iter().zip(0..).map(exchange).collect(), code: Some(code), ..Run::default() }
}

fn faulty(requests: &[&str]) -> Run {
    Run { fault_time: Some(at(0)..at(100)), ..run(1, requests) }
}

fn learned(runs: &[Run]) -> Baseline {
    let mut baseline = Baseline::default();
    (baseline.patience, baseline.is_repeatable) = (Duration::from_secs(10), true);
    baseline.services = ["db", "web", "worker"].map(String::from).into();
    baseline.learn(runs, &links("web>db worker>db"));
    baseline
}

fn shop() -> Baseline {
    learned(&[run(0, &USUAL)])
}

fn plan() -> Plan {
    Plan::new(&shop())
}

fn trial(name: &str) -> Trial {
    plan().find(&shop(), name).expect("a trial")
}

fn texts(baseline: &Baseline, name: &str, seen: &Observation) -> Vec<String> {
    judge(baseline, &trial(name), seen).into_iter().map(|finding| finding.text).collect()
}

fn observed(run: Run) -> Observation {
    Observation { run, ..Observation::default() }
}

#[test]
fn numbers_random_names_and_queries_make_no_routes_of_their_own() {
    let baseline = learned(&[
        run(0, &["GET /v2/users/kxq/notes/1?page=1 200", "GET / 200"]),
        run(0, &["GET /v2/users/pwd/notes/1?page=2 200", "GET /?a=/b 200"]),
    ]);
    let names = Vec::from_iter(baseline.routes.iter().map(|route| &route.name));
    assert_eq!(names, ["GET web/v2/users/*/notes/*", "GET web/"]);
}

#[test]
fn a_route_needs_what_fills_its_cache_and_not_what_ran_beside_it_once() {
    let cached = || run(0, &["GET /notes 200 web>db", "GET /notes 200", "GET /notes 200"]);
    let baseline = learned(&[cached(), cached(), run(0, &["GET /notes 200 web>db worker>db"])]);
    assert_eq!(baseline.routes[0].links, links("web>db"));
}

#[test]
fn services_that_call_each_other_have_one_link_which_both_directions_need() {
    let mut baseline = Baseline::default();
    baseline.learn(&[run(0, &["GET / 200 web>api"])], &links("web>api api>web db>db"));
    assert_eq!(baseline.links, links("api>web db>db"));
    assert_eq!(baseline.routes[0].links, links("api>web"));
}

#[test]
fn a_request_may_fail_while_something_that_it_needs_is_broken() {
    let seen = observed(faulty(&["GET /notes 500", "POST /notes breaks", "GET /about 404"]));
    for name in ["hang web db", "reset web db", "delay web db", "crash db", "crash web"] {
        assert_eq!(texts(&shop(), name, &seen), NOTHING, "{name}");
    }
    assert_eq!(
        texts(&shop(), "reset worker db", &seen),
        [
            "GET web/notes answered 500, although it does not need worker → db",
            "POST web/notes lost its connection, although it does not need worker → db"
        ]
    );
}

#[test]
fn retries_hide_no_hang_and_repeat_no_finding() {
    let run = Run { code: Some(0), ..faulty(&["GET /notes hangs", "GET /notes hangs", "GET /notes 200"]) };
    let findings = judge(&shop(), &trial("hang web db at POST web/notes"), &observed(run));
    let [finding] = &findings[..] else { panic!("{findings:?}") };
    assert_eq!(finding.id, "hang web db: no-answer GET web/notes");
    assert_eq!(finding.text, "GET web/notes gave no answer in 10s (usually 12ms)");
}

#[test]
fn an_answer_that_only_the_heal_has_released_is_none_unless_the_route_is_slow() {
    let taking = |seconds| {
        let mut run = faulty(&["GET /notes 200"]);
        run.exchanges[0].took = Some(Duration::from_secs(seconds));
        run
    };
    let count =
        |baseline: &Baseline, seconds| texts(baseline, "hang web db", &observed(taking(seconds))).len();
    assert_eq!([count(&shop(), 10), count(&shop(), 11)], [0, 1]);
    let slow = learned(&[taking(4)]);
    assert_eq!([count(&slow, 20), count(&slow, 21)], [0, 1]);
}

#[test]
fn a_hang_counts_also_on_a_route_that_only_the_fault_leads_to() {
    let seen = observed(faulty(&["DELETE /notes/7 hangs", "GET /notes/null 500"]));
    assert_eq!(texts(&shop(), "hang web db", &seen), ["DELETE web/notes/* gave no answer in 10s"]);
}

#[test]
fn what_also_fails_in_the_baseline_is_not_judged() {
    let requests = ["GET /poll hangs", "GET /flaky 200", "GET /flaky 503"];
    let seen = Observation { rerun: Some(run(0, &requests)), ..observed(faulty(&requests)) };
    assert_eq!(texts(&learned(&[run(0, &requests)]), "hang web db", &seen), NOTHING);
}

#[test]
fn a_failure_counts_under_the_fault_and_in_a_control_run_but_not_during_the_recovery() {
    let count = |fault_time| {
        let run = Run { fault_time, ..run(1, &["GET /notes 500", "GET /about 500"]) };
        texts(&shop(), "hang web db", &observed(run)).len()
    };
    assert_eq!([Some(at(0)..at(2)), None, Some(at(0)..at(1))].map(count), [1, 1, 0]);
}

#[test]
fn a_crash_is_reported_without_the_failures_that_follow_from_it() {
    let seen = Observation {
        crashed: ["web".to_owned()].into(),
        unhealthy: Some("web has exited with 1".into()),
        invariant: Some(run(1, &["GET /notes breaks"])),
        ..observed(faulty(&["GET /about breaks"]))
    };
    assert_eq!(
        texts(&shop(), "reset web db", &seen),
        ["web crashed", "after the heal, web has exited with 1"]
    );
}

#[test]
fn a_lasting_failure_names_the_request_or_the_silent_worker() {
    let found = |name, requests: &[&str], live| {
        let seen =
            Observation { rerun: Some(run(1, requests)), live_links: links(live), ..Observation::default() };
        texts(&shop(), name, &seen).concat()
    };
    assert_eq!(
        found("crash db", &["GET /notes 503"], ""),
        "after the heal, GET web/notes still answered 503"
    );
    for name in ["hang worker db", "crash db", "crash worker"] {
        assert_eq!(found(name, &USUAL, "web>db"), "after the heal, worker looks healthy but does no work");
    }
    for (name, live) in [("hang worker db", "web>db worker>db"), ("hang web db", "web>db")] {
        assert!(found(name, &USUAL, live).ends_with("but the command still fails"), "{name}");
    }
}

#[test]
fn a_command_that_stumbles_over_its_own_data_or_ignores_errors_does_not_decide_the_recovery() {
    let mut baseline = shop();
    assert!(has_recovered(&baseline, &run(1, &["POST /notes 409"])));
    assert!(has_recovered(&baseline, &run(0, &["GET /notes 500", "GET /notes 200"])));
    assert!(!has_recovered(&baseline, &run(0, &["GET /notes 500", "GET /about 200"])));
    assert!(!has_recovered(&baseline, &run(1, &["GET /notes 404"])));
    assert!(!has_recovered(&baseline, &Run { code: None, ..run(0, &USUAL) }));
    baseline.is_repeatable = false;
    assert!(has_recovered(&baseline, &run(1, &USUAL)));
    assert!(!has_recovered(&baseline, &run(1, &["GET /notes hangs"])));
}

#[test]
fn an_invariant_that_fails_or_never_ends_is_reported_with_the_failed_request() {
    let found = |code| {
        let invariant = Some(Run { code, ..Run::default() });
        texts(&shop(), "reset web db", &Observation { invariant, ..observed(faulty(&["POST /notes 500"])) })
    };
    assert_eq!(found(Some(0)), NOTHING);
    for code in [Some(1), None] {
        assert_eq!(found(code), ["POST web/notes answered 500, and the invariant failed"]);
    }
}

#[test]
fn the_control_run_stops_where_the_command_has_failed() {
    let requests = ["POST /notes 201", "GET /notes 500", "GET /notes 500"];
    assert_eq!(control_length(&faulty(&requests)), Some(1));
    assert_eq!(control_length(&Run { code: Some(0), ..faulty(&requests) }), None);
    assert_eq!(control_length(&faulty(&[])), None);
    let polling = faulty(&["GET /about 502", "POST /notes 201", "GET /notes 200", "GET /notes 200"]);
    assert_eq!(control_length(&Run { fault_time: Some(at(1)..at(9)), ..polling }), Some(2));
}

#[test]
fn a_lasting_failure_hides_no_broken_invariant_that_has_seen_the_data() {
    let kinds = |request| {
        let (invariant, rerun) = (Some(run(1, &[request])), Some(run(1, &["POST /notes 500"])));
        let seen = Observation { invariant, rerun, ..Observation::default() };
        Vec::from_iter(judge(&shop(), &trial("reset web db"), &seen).iter().map(|one| one.kind))
    };
    assert_eq!(kinds("GET /notes 200"), ["no-recovery", "invariant"]);
    assert_eq!(kinds("GET /notes 500"), ["no-recovery"]);
}

#[test]
fn the_crash_of_a_worker_excuses_no_page() {
    let seen = Observation { crashed: ["worker".to_owned()].into(), ..observed(faulty(&["GET /about 500"])) };
    assert_eq!(
        texts(&shop(), "crash db", &seen),
        ["GET web/about answered 500, although it does not need db", "worker crashed"]
    );
}

#[test]
fn any_route_may_need_a_service_whose_clients_take_no_link() {
    let (mut baseline, seen) = (shop(), observed(faulty(&["GET /about 502"])));
    assert_eq!(texts(&baseline, "crash worker", &seen), NOTHING);
    baseline.replicas = [("db".into(), true), ("worker".into(), false)].into();
    assert_eq!(texts(&baseline, "crash db", &seen), NOTHING);
    let is_planned = |name| Plan::new(&baseline).find(&baseline, name).is_some();
    assert_eq!(["hang web db", "hang worker db", "crash db"].map(is_planned), [false, true, true]);
}

#[test]
fn an_error_or_a_lack_of_valid_trials_keeps_an_exploration_from_passing() {
    use Validity::{Error, HitNothing, Inconclusive, Valid};
    let of = |all: [Validity; 2]| {
        exploration(all.map(|validity| TrialResult { validity, ..result("crash db", "", &[]) }).into())
    };
    assert!(of([Valid, HitNothing]).is_conclusive() && of([Valid, Inconclusive]).is_conclusive());
    assert!(!of([Valid, Error]).is_conclusive() && !of([HitNothing, Inconclusive]).is_conclusive());
    let [_, (_, junit), ..] = of([Inconclusive, Error]).files();
    assert!(junit.contains(r#"tests="2" failures="0" errors="1" skipped="1""#), "{junit}");
}

#[test]
fn hangs_of_the_links_that_requests_need_come_first() {
    assert_eq!(
        Vec::from_iter(plan().queue.iter().map(|(_, trial)| trial.name())).join(", "),
        "hang web db, hang worker db, reset web db, reset worker db, crash db, crash web, crash worker, delay web db, delay worker db"
    );
    for name in ["hang db web", "hang web db at GET web/absent", "crash", ""] {
        assert_eq!(plan().find(&shop(), name), None, "{name}");
    }
}

#[test]
fn a_fault_begins_again_at_each_route_that_the_command_has_not_reached() {
    let starts = |name, requests: &[&str], has_invariant| {
        let (mut plan, mut starts) = (Plan::default(), Vec::new());
        plan.queue.push((0, trial(name)));
        while let Some(next) = plan.queue.pop() {
            starts.extend(next.1.at.clone());
            plan.follow_up(&shop(), next, &faulty(requests), has_invariant);
        }
        starts
    };
    assert_eq!(starts("hang web db", &USUAL, false), NOTHING);
    assert_eq!(starts("hang web db", &["GET /notes 500"], false), ["POST web/notes", "GET web/about"]);
    let without_login = ["GET /notes 500", "POST /notes 401", "GET /about 200"];
    assert_eq!(starts("hang web db", &without_login, false), ["POST web/notes"]);
    assert_eq!(starts("crash web", &[], false), NOTHING);
    assert_eq!(starts("crash web", &[], true).len(), 3);
}

#[test]
fn a_fault_ends_when_the_command_only_retries_and_its_first_requests_had_their_time() {
    let second_of_heal = |code, requests: &[&str]| {
        let until = |second: usize| Run { code, ..run(0, &requests[..requests.len().min(second + 1)]) };
        (0..60).find(|second| may_heal(&shop(), &until(*second), at(0), at(*second as u64)))
    };
    assert_eq!(second_of_heal(Some(1), &["GET /notes 500"]), Some(1));
    assert_eq!(second_of_heal(Some(1), &["GET /notes hangs"]), Some(11));
    assert_eq!(second_of_heal(None, &[]), Some(2));
    assert_eq!(second_of_heal(None, &["GET /notes 500"; 60]), Some(3));
    assert_eq!(second_of_heal(None, &["GET /notes hangs"; 60]), Some(12));
    assert_eq!(second_of_heal(None, &USUAL), Some(5));
}

#[test]
fn other_protocols_are_no_requests() {
    assert_eq!(request_line(b"GET /a?b HTTP/1.1\r\nHost: c\r\n"), Some(("GET", "/a?b")));
    for bytes in [&b"PRI * HTTP/2.0\r\n"[..], b"GET key\r\n", b"SET /a b\r\n", b"\x16\x03\x01 / HTTP/1.", b""]
    {
        assert_eq!(request_line(bytes), None, "{bytes:?}");
    }
}

#[test]
fn the_final_status_is_found_in_pieces_of_any_size() {
    let answer = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Hints\r\nLink: a\r\n\r\nHTTP/1.0 503 No\r\n\r\n";
    let mut reader = StatusReader::default();
    for size in 1..=answer.len() {
        assert_eq!(answer.chunks(size).find_map(|chunk| reader.push(chunk)), Some(503), "{size}");
    }
    assert_eq!(reader.push(b"HTTP/1.1 101 Switching Protocols\r\n\r\n"), Some(101));
    assert_eq!(reader.push(b"-ERR unknown command"), Some(0));
}

#[test]
fn only_the_whole_port_of_this_machine_is_replaced() {
    let text = "http://localhost:80/a localhost:8080 db:80 127.0.0.1:80";
    assert_eq!(replace_port(text, 80, 7), "http://localhost:7/a localhost:8080 db:80 127.0.0.1:7");
}

fn result(name: &str, text: &str, accepted: &[bool]) -> TrialResult {
    let finding = |&is_accepted| Finding {
        id: format!("{name}: {text}"),
        kind: "crash",
        text: text.into(),
        is_accepted,
    };
    TrialResult {
        trial: trial(name),
        packets: Some(1),
        validity: Validity::Valid,
        findings: accepted.iter().map(finding).collect(),
        notes: Vec::new(),
        reproduce: vec!["mesita".into(), text.into()],
        timeline: vec![TimelineEntry { ms: 0, kind: "log", source: text.into(), text: text.into() }],
    }
}

fn exploration(trials: Vec<TrialResult>) -> Exploration {
    let services = ["db", "web", "worker"].map(String::from).into();
    Exploration { services, links: shop().links, trials, ..Exploration::default() }
}

#[test]
fn logs_and_urls_stay_text_in_each_file() {
    let text = "<img src=x>\"&]]>\0\x1b[2J\u{ffff}\nimport os '$(id)'";
    let mut found = exploration(vec![result("hang web db", text, &[false])]);
    (found.project, found.not_tried) = (text.into(), vec![text.into()]);
    found.services.push(text.into());
    let [page, junit, json, tests, accepted] = found.files().map(|(_, content)| content);
    for markup in [page, junit] {
        assert!(markup.contains("&lt;img src=x&gt;&quot;&amp;]]&gt;"), "{markup}");
        assert!(!markup.contains("<img") && !markup.contains(['\0', '\x1b', '\u{ffff}']), "{markup}");
    }
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["trials"][0]["findings"][0]["text"], text);
    assert_eq!(tests.lines().count(), 6, "{tests}");
    assert_eq!(accepted_ids(&accepted).unwrap().len(), 1);
}

#[test]
fn a_trial_that_hit_nothing_or_did_not_run_never_looks_passed() {
    let mut found = exploration(vec![
        result("hang web db", "a", &[true, false]),
        result("reset web db", "b", &[]),
        result("crash db", "c", &[true]),
        TrialResult { validity: Validity::HitNothing, ..result("hang worker db", "d", &[]) },
    ]);
    found.not_tried.push("crash web".into());
    assert_eq!(
        found.summary(),
        "3 findings in 4 trials; 2 findings accepted; 1 trial hit nothing; 1 planned trial did not run"
    );
    let [(_, page), (_, junit), ..] = found.files();
    assert!(junit.contains(r#"tests="5" failures="1" errors="0" skipped="3""#), "{junit}");
    assert!(junit.contains(r#"name="hang worker db"><skipped message="the fault hit nothing">"#), "{junit}");
    let counts = ["<path class=Failed", "<path class=Untested", "<g class=Accepted", "<g class=Untested"];
    assert_eq!(counts.map(|part| page.matches(part).count()), [1, 1, 1, 2]);
}

#[test]
fn the_graph_has_room_for_cycles_and_for_services_that_have_ended() {
    let found =
        Exploration { links: links("web>db db>worker worker>web db>db gone>db"), ..exploration(Vec::new()) };
    let [(_, page), ..] = found.files();
    assert_eq!(["<rect ", "<path "].map(|part| page.matches(part).count()), [3, 4]);
}

#[test]
fn accepted_findings_are_read_as_editors_save_them() {
    let text = "\u{feff}crash db:  crash\u{a0}web \r\n\r\n  # known\r\n\tcrash db: invariant # see 12";
    assert_eq!(Vec::from_iter(accepted_ids(text).unwrap()), ["crash db: crash web", "crash db: invariant"]);
    assert_eq!(accepted_ids("# known\nweb crashed\n"), Err(2));
}

#[test]
fn a_request_that_waits_for_the_start_of_a_crashed_service_is_no_finding() {
    let count = |name, heal| {
        let run =
            Run { fault_time: Some(at(0)..at(heal)), ..run(1, &["GET /notes 500", "GET /about hangs"]) };
        texts(&shop(), name, &observed(run)).len()
    };
    assert_eq!([1, 2, 10, 11].map(|heal| count("crash db", heal)), [0, 0, 0, 1]);
    assert_eq!(count("hang web db", 2), 1);
}

#[test]
fn a_failure_after_the_heal_that_passes_is_a_note() {
    let note = |first, later| {
        let (late_failure, rerun) = (run(1, &[first]).exchanges.pop(), Some(run(0, &[later])));
        transient_failure(&shop(), &Observation { late_failure, rerun, ..Observation::default() })
    };
    let expected = "after the heal, GET web/notes answered 500 (only at first)";
    assert_eq!(note("GET /notes 500", "GET /notes 200").as_deref(), Some(expected));
    assert_eq!(note("GET /notes 500", "GET /notes 500"), None);
    assert_eq!(note("PUT /unknown 500", "GET /notes 200"), None);
}

#[test]
fn a_broken_invariant_is_quoted_briefly_and_keeps_its_id() {
    let invariant = Some(Run { output: format!("checking\n{}", "ü".repeat(500)), ..run(1, &[]) });
    let findings = judge(&shop(), &trial("crash db"), &Observation { invariant, ..Observation::default() });
    assert_eq!(findings[0].id, "crash db: invariant");
    assert_eq!(findings[0].text, format!("the invariant failed: {}", "ü".repeat(100)));
}

#[test]
fn a_fault_at_routes_that_do_not_need_it_waits_for_the_first_trial_of_each_fault() {
    let position = |requests: &[&str]| {
        let mut plan = plan();
        let first = plan.queue.remove(0);
        plan.follow_up(&shop(), first, &faulty(requests), false);
        plan.queue.iter().position(|(_, trial)| trial.at.is_some())
    };
    assert_eq!([position(&USUAL[..1]), position(&USUAL[..2])], [Some(3), Some(8)]);
}

#[test]
fn the_time_left_includes_the_trial_that_outlasts_the_budget() {
    let left = |mean, budget| time_left(Duration::from_secs(mean), 5, Duration::from_secs(budget)).as_secs();
    assert_eq!([0, 1, 31, u64::MAX].map(|budget| left(30, budget)), [0, 30, 60, 150]);
    assert_eq!([left(0, 0), left(0, 9)], [0, 0]);
}

fn timeline_of(run: Run) -> Timeline {
    Timeline::new(&trial("hang web db"), &observed(run), Duration::from_secs(10))
}

fn lines(timeline: Timeline) -> Vec<String> {
    timeline.into_entries().iter().map(|one| format!("{} {} {}", one.ms, one.kind, one.text.trim())).collect()
}

#[test]
fn a_timeline_marks_an_answer_that_came_only_with_the_heal() {
    let mut run = run(1, &["GET /early 200", "GET /about 200", "GET /notes 200", "POST /notes hangs"]);
    (run.fault_time, run.took, run.code) = (Some(at(2)..at(13)), Duration::from_secs(20), None);
    run.exchanges[2].took = Some(Duration::from_secs(12));
    assert_eq!(
        lines(timeline_of(run)),
        [
            "-1000 request GET web/about answered 200 after 12 ms",
            "0 step hang web db",
            "0 failure GET web/notes answered 200 after 12000 ms, when the fault had ended",
            "1000 failure POST web/notes gave no answer",
            "11000 step healed",
            "18000 step took too long",
        ]
    );
}

#[test]
fn a_timeline_shows_no_fault_that_never_began() {
    assert_eq!(lines(timeline_of(run(3, &[]))), ["0 step exited with 3"]);
}

#[test]
fn a_flood_in_a_log_hides_neither_the_end_of_the_fault_nor_the_recovery() {
    let mut timeline = timeline_of(Run { fault_time: Some(at(1)..at(9)), ..Run::default() });
    let flood = |second, count| (0..count).map(move |line| (at(second), "log", format!("line {line}")));
    timeline.add("web", flood(0, 101).chain(flood(2, 5_000)).chain(flood(10, 102)));
    let lines = lines(timeline);
    for part in [
        ["-1000 log line 49", "-1000 log line 50", "-1000 log line 51"],
        ["1000 log line 49", "1000 step 4900 lines are left out", "1000 log line 4950"],
        ["1000 log line 4999", "8000 step healed", "9000 log line 0"],
        ["9000 log line 49", "9000 step 2 lines are left out", "9000 log line 52"],
    ] {
        assert!(lines.windows(3).any(|window| window == part), "{part:?}");
    }
}
