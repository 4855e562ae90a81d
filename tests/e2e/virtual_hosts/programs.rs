//! Tests how programs start, become ready, fail and stop.

use std::time::Duration;

use mesita::hosts::{BlockingService, HostError, Program};

use super::{Lab, PATIENTLY, problem, python, shell};
use crate::support::{DEADLINE, request, wait_for};

/// The timeout of a wait that cannot succeed.
const SHORT: Duration = Duration::from_millis(300);

#[test]
fn replicas_get_their_arguments_files_and_only_the_chosen_variables() {
    let Some(lab) = Lab::new() else { return };
    let script = r#"echo "$0|$1|$(cat conf/own)|$PEER|$MESITA_TEST_REPORT$CARGO_PKG_NAME|$(hostname)"; exec sleep 1000"#;
    let program = shell("app", script).args(["id={replica}", "a 'b' $c"]).env("PEER", "{ip}");
    let program = program.file("conf/own", "{name}").on_hosts([2, 0]).ready_log("|");
    let app = lab.run(program).unwrap();
    assert_eq!(app.replica(1).logs().unwrap(), "id=1|a 'b' $c|app-1|10.213.0.3||agent-2\n");
    assert_eq!(app.replica(2).logs().unwrap(), "id=2|a 'b' $c|app-2|10.213.0.1||agent-0\n");
    let output = app.replica(2).exec(["sh", "-c", "cat conf/own; echo $PEER >&2; exit 4"]).unwrap();
    assert_eq!((output.code, &*output.stdout, &*output.stderr), (4, "app-2", "10.213.0.1\n"));
    assert_eq!(problem(app.replica(3).logs()), "app has no replica 3; its replicas are numbered from 1 to 2");

    let passed = lab.run(shell("passed", "echo home=$HOME").pass_env("HOME").replicas(1)).unwrap();
    assert_eq!(passed.logs().unwrap(), format!("home={}\n", std::env::var("HOME").unwrap()));
}

#[test]
fn a_program_that_cannot_run_fails_with_its_output() {
    let Some(lab) = Lab::new() else { return };
    let missing = problem(lab.run(Program::new("no-such-program")));
    assert!(missing.starts_with(r#"cannot start "no-such-program" for no-such-program-1: "#), "{missing}");
    assert!(missing.ends_with("install it, or give its path"), "{missing}");

    let error = lab.run(shell("broken", "echo unknown flag >&2; seq 30; exit 3").port(80)).unwrap_err();
    let HostError::Failed { problem, report } = error else { panic!("{error}") };
    assert_eq!(problem, "broken-1 exited unexpectedly with code 3");
    assert!(report.contains("unknown flag"), "{report}");
}

#[test]
fn a_server_that_exits_with_code_0_is_not_ready() {
    let Some(lab) = Lab::new() else { return };
    assert_eq!(
        problem(lab.run(shell("daemon", "true").port(80))),
        "daemon-1 exited unexpectedly with code 0"
    );
}

#[test]
fn a_timeout_says_why_a_replica_is_not_ready() {
    let Some(lab) = Lab::new() else { return };
    let server = |name: &str, address: &str| {
        let script = format!(
            "import http.server as h; s = h.HTTPServer(('{address}', 8080), h.SimpleHTTPRequestHandler); \
             print('up', flush=True); s.serve_forever()"
        );
        Program::new(python()).name(name).args(["-c", &script]).port(8080)
    };
    let idle = |name: &str| shell(name, "echo up; exec sleep 1000");
    let cases = [
        (server("local", "127.0.0.1").on_hosts([0]), "it listens on 127.0.0.1:8080 only"),
        (server("web", "0.0.0.0").on_hosts([1]).ready_http(8080, "/ready"), "GET /ready returned status 404"),
        (idle("quiet").ready_log("ready"), r#"it has not logged "ready""#),
        (idle("checked").ready_command(["sh", "-c", "echo not yet; exit 2"]), "exited with code 2: not yet"),
    ];
    let mut services = Vec::new();
    for (program, expected) in cases {
        let service = lab.spawn(program).unwrap();
        service.wait_for_log("up", DEADLINE).unwrap();
        // On a busy machine, a single check can take longer than the timeout.
        let reason = wait_for("a finished check", || {
            Some(problem(service.wait_healthy(SHORT))).filter(|reason| !reason.ends_with("has not finished"))
        });
        assert!(reason.contains(expected), "{reason}");
        services.push(service);
    }
    let web = &services[1];
    web.write_file("ready", "yes").unwrap();
    web.wait_healthy(DEADLINE).unwrap();
    assert_eq!(request(&web.url(8080).unwrap(), "GET", "/ready", &[], b""), (200, b"yes".to_vec()));
    assert!(problem(web.address(81)).starts_with("web does not declare port 81"));
}

#[test]
fn a_killed_replica_closes_its_connections_and_wait_healthy_restarts_it() {
    let Some(lab) = Lab::new() else { return };
    let second = lab.run_peers().replica(2);
    let mut open = lab.connected(0, 1);
    let mark = second.log_mark().unwrap();
    second.kill().unwrap();
    assert_eq!(second.wait_exit(DEADLINE).unwrap(), 137);
    assert_eq!(open.read(PATIENTLY), "closed");
    assert_eq!(lab.connecting(0, 1, PATIENTLY), "ECONNREFUSED");
    assert!(problem(second.kill()).starts_with("peer-2 is not running"));
    lab.wait_healthy(DEADLINE).unwrap();
    lab.connected(0, 1);
    second.wait_for_log_after(mark, "listening", DEADLINE).unwrap();
    assert_eq!(second.logs().unwrap(), "listening\nlistening\n");
}

#[test]
fn an_exit_after_a_harmless_signal_is_a_failure() {
    let Some(lab) = Lab::new() else { return };
    let script = "trap 'echo reloaded' HUP; trap 'exit 7' USR1; echo up; while true; do sleep 0.05; done";
    let app = lab.run(shell("app", script).ready_log("up")).unwrap();
    app.signal("hup").unwrap();
    app.wait_for_log("reloaded", DEADLINE).unwrap();
    assert!(problem(app.signal("RELOAD")).contains(r#""RELOAD" is not a signal name"#));
    app.signal("SIGUSR1").unwrap();
    wait_for("the exit", || lab.report().contains("app-1 exited").then_some(()));
    assert_eq!(problem(lab.wait_healthy(DEADLINE)), "app-1 exited unexpectedly with code 7");
}

/// A service that ignores QUIT, and exits with code 7 on USR1.
fn run_fragile(lab: &Lab) -> BlockingService {
    let script = "trap 'echo dumped' QUIT; trap 'exit 7' USR1; echo up; while true; do sleep 0.05; done";
    lab.run(shell("app", script).ready_log("up")).unwrap()
}

/// Makes that service crash, without a call that would report the exit.
fn crash(lab: &Lab, app: &BlockingService) {
    app.signal("USR1").unwrap();
    wait_for("the exit", || lab.report().contains("agent-0: exited with code 7").then_some(()));
}

const CRASHED: &str = "app-1 exited unexpectedly with code 7";

#[test]
fn a_restart_reports_a_crash_once_unless_the_test_has_seen_it() {
    let Some(lab) = Lab::new() else { return };
    let app = run_fragile(&lab);
    crash(&lab, &app);
    assert_eq!(problem(app.restart()), CRASHED);
    app.start().unwrap();
    app.wait_healthy(DEADLINE).unwrap();
    crash(&lab, &app);
    assert_eq!(app.wait_exit(DEADLINE).unwrap(), 7);
    lab.wait_healthy(DEADLINE).unwrap();
    app.restart().unwrap();
    lab.cluster.shutdown().unwrap();
}

#[test]
fn a_crash_is_reported_even_while_a_child_of_the_program_is_still_running() {
    for ends_with_wait in [true, false] {
        let Some(lab) = Lab::new() else { return };
        // The child keeps the output open.
        let script =
            "setsid sleep 1000 & echo $$ >pid; trap 'exit 7' USR1; echo up; while true; do sleep 0.05; done";
        let app = lab.run(shell("app", script).ready_log("up")).unwrap();
        let pid = String::from_utf8(app.read_file("pid").unwrap()).unwrap();
        app.signal("USR1").unwrap();
        wait_for("the exit", || (!std::path::Path::new("/proc").join(pid.trim()).exists()).then_some(()));
        let error = match ends_with_wait {
            true => problem(lab.wait_healthy(DEADLINE)),
            false => lab.cluster.shutdown().unwrap_err().to_string(),
        };
        assert!(error.starts_with(CRASHED), "{error}");
    }
}

#[test]
fn a_program_stays_ready_after_the_log_has_dropped_its_ready_line() {
    let Some(lab) = Lab::new() else { return };
    let script = "echo up; head -c 70000000 /dev/zero; echo; touch written; exec sleep 1000";
    let app = lab.run(shell("app", script).ready_log("up")).unwrap();
    wait_for("the output", || app.read_file("written").ok());
    assert!(app.logs().is_err(), "the log has dropped its first lines");
    app.wait_healthy(DEADLINE).unwrap();
}

#[test]
fn an_unnoticed_crash_fails_the_shutdown_or_the_drop_of_the_cluster() {
    let Some(lab) = Lab::new() else { return };
    crash(&lab, &run_fragile(&lab));
    let error = lab.cluster.shutdown().unwrap_err().to_string();
    assert!(error.starts_with(CRASHED), "{error}");

    let lab = Lab::start();
    crash(&lab, &run_fragile(&lab));
    let Lab { cluster, hosts } = lab;
    let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| drop(cluster))).unwrap_err();
    assert!(panic.downcast_ref::<String>().unwrap().starts_with(CRASHED));
    assert!(matches!(hosts.heal(), Err(HostError::Stopped)), "the cluster still stops");
}

#[test]
fn a_program_that_survives_quit_becomes_healthy_and_can_still_crash() {
    let Some(lab) = Lab::new() else { return };
    let app = run_fragile(&lab);
    app.signal("QUIT").unwrap();
    lab.wait_healthy(DEADLINE).unwrap();
    assert_eq!(app.logs().unwrap(), "up\ndumped\n");
    crash(&lab, &app);
    assert_eq!(problem(lab.wait_healthy(DEADLINE)), CRASHED);
}

#[test]
fn a_program_that_aborts_while_it_stops_fails_its_restart() {
    let Some(lab) = Lab::new() else { return };
    let script = "ulimit -c 0; trap 'kill -ABRT $$' TERM; echo up; while true; do sleep 0.05; done";
    let app = lab.run(shell("app", script).ready_log("up")).unwrap();
    assert_eq!(problem(app.restart()), "app-1 exited unexpectedly with code 134");
}

#[test]
fn a_replica_whose_directory_was_wiped_starts_with_its_initial_files() {
    let Some(lab) = Lab::new() else { return };
    let db = lab
        .run(shell("db", "ls; touch rows; echo up; exec sleep 1000").file("conf", "").ready_log("up"))
        .unwrap();
    db.kill().unwrap();
    std::fs::remove_dir_all(db.data_dir().unwrap()).unwrap();
    db.wait_healthy(DEADLINE).unwrap();
    assert_eq!(db.logs().unwrap(), "conf\nup\nconf\nup\n");
}

#[test]
fn a_rejected_program_leaves_its_name_and_ports_free() {
    let Some(lab) = Lab::new() else { return };
    let idle = || shell("db", "echo up; exec sleep 1000").port(80).ready_log("up");
    let problems = [
        (problem(lab.run(idle().replicas(4))), "port 80"),
        (problem(lab.run(idle().on_hosts([3]))), "there is no host 3"),
        (problem(lab.run(idle().file("../escape", ""))), "is not a file in the replica's working directory"),
        (problem(lab.run(idle().name("db\n10.0.0.1 other"))), "is not a valid service name"),
    ];
    for (problem, expected) in problems {
        assert!(problem.contains(expected), "{problem}");
    }
    assert_eq!(lab.run(idle().replicas(3)).unwrap().replicas().len(), 3);
    assert!(problem(lab.run(idle())).contains("already"));
}

#[test]
fn programs_can_write_coverage_data_when_the_cluster_stops() {
    let Some(lab) = Lab::new() else { return };
    let folder = tempfile::tempdir().unwrap();
    let script = r#"trap 'echo covered > "$0/{name}"; exit' TERM; echo up; while true; do sleep 0.05; done"#;
    let app = lab.run(shell("app", script).arg(folder.path()).replicas(2).ready_log("up")).unwrap();
    app.replica(2).host().unwrap().pause().unwrap();
    let Lab { cluster, hosts } = lab;
    cluster.shutdown().unwrap();
    for name in ["app-1", "app-2"] {
        assert_eq!(std::fs::read_to_string(folder.path().join(name)).unwrap(), "covered\n");
    }
    assert!(matches!(hosts.heal(), Err(HostError::Stopped)));
    assert!(matches!(app.start(), Err(HostError::Stopped)));
}
