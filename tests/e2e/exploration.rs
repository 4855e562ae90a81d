//! Tests `mesita fault explore` on small projects. `scripts/labs/explore.sh` runs it on the full example.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::compose_folder::ComposeFolder;
use crate::engine::{containers_of, networks_of};
use crate::harness::busybox::busybox;
use crate::support::{own_run_id, wait_for};

/// Stands before each command, and defines `get PAGE`.
const GET: &str = r#"get() { "$BUSYBOX" wget -Y off -qO- "http://$WEB/cgi-bin/$1"; }; "#;

/// A project whose declared port is taken, as if its user had it running.
struct Shop {
    folder: ComposeFolder,
    original: TcpListener,
}

impl Shop {
    /// Each page of `web` is a script, whose failure is the status 500. `db` is there if a page calls it.
    fn with(pages: &[(&str, &str)]) -> Option<Self> {
        let (folder, original) = (ComposeFolder::new()?, TcpListener::bind("127.0.0.1:0").expect("a port"));
        fs::create_dir_all(folder.path().join("www/cgi-bin")).expect("a folder");
        for (name, script) in pages {
            let path = folder.path().join("www/cgi-bin").join(name);
            let answer = r#"printf "Status: $status -\r\n\r\n""#;
            fs::write(&path, format!("#!/bin/sh\nstatus=200\n({script}) >&2 || status=500\n{answer}"))
                .expect("written");
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("executable");
        }
        let port = format!("{}:80", original.local_addr().expect("an address"));
        let web = folder.service(
            "test ! -e /www/broken && exec httpd -f -h /www",
            json!({ "ports": [port], "volumes": ["./www:/www:ro", "/data"], "restart": "always" }),
        );
        let mut services = json!({ "web": web });
        if pages.iter().any(|(_, script)| script.contains(" db")) {
            services["db"] = folder
                .service("echo row > /www/index.html; exec httpd -f -h /www", json!({ "expose": [80] }));
        }
        folder.save(&json!({ "services": services }));
        Some(Self { folder, original })
    }

    fn prepared(&self, arguments: &[&str]) -> Command {
        let mut command = self.folder.command(arguments);
        command.env("WEB", self.original.local_addr().expect("an address").to_string());
        command.env("BUSYBOX", busybox().expect("the image has it"));
        command
    }

    fn command(&self, flags: &[&str], script: &str) -> Command {
        self.prepared(
            &[&["fault", "explore"], flags, &["--", "sh", "-ec", &format!("{GET}{script}")]].concat(),
        )
    }

    /// Merges services into the project.
    fn add(&self, services: &Value) {
        let file = json!({ "services": services });
        fs::write(self.folder.path().join("compose.override.yaml"), file.to_string()).expect("written");
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.folder.path().join(path)).unwrap_or_default()
    }

    /// Runs a command that must have this exit code and these texts, leave nothing, and not touch the user's own project.
    #[track_caller]
    fn expect(&self, mut command: Command, code: i32, texts: &[&str]) {
        let output = command.output().expect("it runs");
        let said = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        assert_eq!(output.status.code(), Some(code), "{said}");
        for text in texts {
            assert!(said.contains(text), "{text:?} is not in {said}");
        }
        assert_eq!((containers_of(&own_run_id()), networks_of(&own_run_id())), (Vec::new(), Vec::new()));
        self.original.set_nonblocking(true).expect("set");
        assert!(self.original.accept().is_err());
    }
}

#[test]
fn a_hang_is_found_within_the_budget_accepted_and_reproduced() {
    let Some(shop) = Shop::with(&[("about", "true"), ("notes", "echo '<b>asking'; wget -qO- db")]) else {
        return;
    };
    let id = "hang web db: no-answer GET web/cgi-bin/notes";
    fs::write(shop.folder.path().join("known.txt"), format!("# known\r\n{id}\r\n")).expect("written");
    let flags = ["--budget", "1s", "--patience", "4s", "--accepted", "known.txt"];
    let summary = "1 finding in 1 trial; 1 finding accepted; 5 planned trials did not run";
    shop.expect(
        shop.command(&flags, "get about; get notes"),
        0,
        &[
            "depends on no links",
            "depends on web → db",
            "did not run: reset web db, hang web db with many",
            summary,
        ],
    );

    assert!(shop.read("mesita-report/findings.txt").ends_with(&format!("\n{id}\n")));
    assert!(shop.read("mesita-report/index.html").contains("<span>web</span><div>&lt;b&gt;asking"));
    assert!(shop.read("mesita-report/junit.xml").contains(r#"tests="6" failures="0""#));
    let json = shop.read("mesita-report/report.json");
    let words = serde_json::from_str::<Value>(&json).expect("JSON")["trials"][0]["reproduce"].take();
    assert!(
        shop.read("mesita-report/findings.py").contains(&format!("assert subprocess.call({words}) == 0"))
    );
    let words = Vec::from_iter(words.as_array().expect("words").iter().skip(1).filter_map(Value::as_str));
    shop.expect(
        shop.prepared(&words),
        1,
        &["GET web/cgi-bin/notes did not respond within 4s", "1 finding in 1 trial."],
    );
    assert_eq!(shop.read("mesita-report/report.json"), json);
}

#[test]
fn a_fault_in_the_middle_of_a_run_shows_a_half_done_write() {
    let pages = [
        ("seed", "touch /data/seed"),
        ("health", "test -e /data/seed && wget -qO- db"),
        ("order", "touch /data/unpaid && wget -qO- db && rm /data/unpaid"),
        ("audit", "test ! -e /data/unpaid"),
    ];
    let Some(shop) = Shop::with(&pages) else { return };
    let (setup, invariant) = (format!("{GET}get seed"), format!("{GET}get audit"));
    let trial = "reset web db at GET web/cgi-bin/order";
    let flags = ["--setup", &setup, "--invariant", &invariant, "--patience", "4s", "--only", trial];
    let texts = ["GET web/cgi-bin/order returned 500, and the invariant failed", "1 finding in 1 trial."];
    shop.expect(shop.command(&flags, "get health; get order"), 1, &texts);
}

#[test]
fn a_crash_that_loses_the_only_write_of_the_command_breaks_the_invariant() {
    // A container gets a new /dev/shm at each start.
    let pages = [("put", "touch /dev/shm/job"), ("audit", "test -e /dev/shm/job")];
    let Some(shop) = Shop::with(&pages) else { return };
    let invariant = format!(r#"{GET}[ ! -e "$MESITA_TRIAL_DIR/acknowledged" ] || get audit"#);
    let script = r#"get put; touch "$MESITA_TRIAL_DIR/acknowledged""#;
    let texts = ["crash web after the command: the invariant failed", "1 finding in 2 trials."];
    shop.expect(shop.command(&["--invariant", &invariant, "--patience", "4s"], script), 1, &texts);
}

#[test]
fn a_sidecar_that_restarts_with_its_crashed_service_is_no_finding() {
    let Some(shop) = Shop::with(&[("about", "true")]) else { return };
    let sidecar = shop.folder.service("exec sleep 1000", json!({ "network_mode": "service:web" }));
    shop.add(&json!({ "sidecar": sidecar }));
    shop.expect(shop.command(&["--only", "crash web"], "get about"), 0, &["in 1 trial."]);
}

#[test]
fn a_command_that_only_trips_over_its_own_interruption_is_no_finding() {
    let Some(shop) = Shop::with(&[("lock", "mkdir /data/lock"), ("unlock", "rm -r /data/lock")]) else {
        return;
    };
    let flags = ["--patience", "4s", "--only", "crash web at GET web/cgi-bin/unlock"];
    let texts = [
        "GET web/cgi-bin/lock still returned 500 (also happened without the fault)",
        "0 findings in 1 trial; 1 trial inconclusive.",
    ];
    shop.expect(shop.command(&flags, "get lock; get unlock"), 125, &texts);
}

// An overloaded machine can add a run or slow a request down, which changes the verdict.
#[test(alone)]
fn a_failure_that_does_not_repeat_and_a_fault_that_hits_nothing_are_named() {
    let Some(shop) = Shop::with(&[
        ("notes", "printf 'GET / HTTP/1.0\\n\\n' | busybox nc db 80"),
        ("about", r#"test "$QUERY_STRING" != 5"#),
    ]) else {
        return;
    };
    // Four runs come before the first attempt.
    let script = r#"echo >> runs; get notes; get "about?$(wc -l < runs)""#;
    let texts = [
        "does not depend on web → db (happened in only one of two attempts)",
        "0 findings in 1 trial; 1 trial never triggered the fault.",
    ];
    shop.expect(shop.command(&["--only", "hang web db at GET web/cgi-bin/about"], script), 125, &texts);
}

#[test]
fn an_exploration_that_would_prove_nothing_is_refused() {
    let Some(shop) = Shop::with(&[("about", "true")]) else { return };
    fs::write(shop.folder.path().join("known.txt"), "\nweb crashed\n").expect("written");
    let first_copy_only = r#"[ -e first ] || echo "$WEB" > first; [ "$WEB" != "$(cat first)" ] || get about"#;
    for (flags, script, code, text) in [
        (&["--accepted", "known.txt"][..], "true", 2, "known.txt:2: not a valid finding ID"),
        (&["--accepted", "absent.txt"], "true", 125, "absent.txt: No such file"),
        (&["--report", "known.txt"], "true", 125, "known.txt: File exists"),
        (&["--patience", "0s"], "true", 2, "from 1s to 10m"),
        (&[], "echo no URL >&2; exit 3", 125, "must pass without a fault, but it exited with code 3"),
        (&[], "true", 125, "the command did not connect to web in the isolated project"),
        (
            &["--jobs", "2"],
            first_copy_only,
            125,
            "the command does not work against a second isolated project",
        ),
    ] {
        shop.expect(shop.command(flags, script), code, &[text]);
    }
}

#[test]
fn an_interrupt_leaves_nothing_and_the_next_start_removes_what_a_kill_has_left() {
    let Some(shop) = Shop::with(&[("about", "true")]) else { return };
    let mut killed = shop.command(&[], "kill -KILL $PPID");
    assert_eq!(killed.stderr(Stdio::null()).status().expect("it runs").code(), None);
    assert!(!containers_of(&own_run_id()).is_empty());
    let interrupted = shop.command(&[], "sleep 1000 & echo $! > child; kill -INT $PPID; wait");
    shop.expect(interrupted, 130, &["interrupted"]);
    let child = format!("/proc/{}/cmdline", shop.read("child").trim());
    wait_for("the end of the command's child", || {
        fs::read(&child).unwrap_or_default().is_empty().then_some(())
    });
}

#[test]
fn a_project_that_no_longer_starts_is_an_error_and_what_was_seen_before_stays() {
    let Some(shop) = Shop::with(&[("about", "true")]) else { return };
    let script = r#"get about; echo >> runs; [ "$(wc -l < runs)" -lt 4 ] || touch www/broken"#;
    let check = json!({ "test": "test ! -e /www/broken", "start_period": "90s", "start_interval": "200ms" });
    shop.add(&json!({ "web": { "restart": "no", "healthcheck": check } }));
    shop.expect(
        shop.command(&[], script),
        125,
        &["(unconfirmed); web", "0 findings in 1 trial; 1 trial failed with an error."],
    );
    assert!(
        shop.read("mesita-report/junit.xml")
            .contains(r#"name="crash web"><error message="after the fault was healed, web"#)
    );
}

#[test]
fn a_crash_outlasts_the_restart_policy_and_a_slow_invariant_gets_its_time() {
    let Some(shop) = Shop::with(&[("about", "true")]) else { return };
    // The sleep is the invariant's work. It takes longer than the command may.
    let flags = ["--patience", "5s", "--invariant", "sleep 7", "--json"];
    let script = r#"until get about; do "$MESITA" ps --json >> states; done"#;
    let mut command = shop.command(&flags, script);
    command.env("MESITA", env!("CARGO_BIN_EXE_mesita"));
    shop.expect(command, 0, &["crash web: no finding", r#""validity":"valid""#]);
    assert!(
        shop.read("mesita-report/junit.xml")
            .contains("inconclusive: --invariant did not connect to web in the isolated project")
    );
    assert!(shop.read("states").contains("suspended"), "{}", shop.read("states"));
}

#[test]
fn a_test_in_a_container_that_hangs_is_a_finding_and_no_part_of_the_project() {
    let Some(shop) = Shop::with(&[("notes", "wget -qO- db")]) else { return };
    // It has no profile, and its dependency has another definition in the copy than in the files.
    let tests = shop.folder.service("wget -qO- web/cgi-bin/notes", json!({ "depends_on": ["web"] }));
    shop.add(&json!({ "tests": tests }));
    let flags = ["fault", "explore", "--budget", "1s", "--patience", "8s", "--"];
    let command = [env!("CARGO_BIN_EXE_mesita"), "compose", "run", "--rm", "-T", "tests"];
    let texts = [
        "hang web db: the command hung for the entire duration of the fault",
        "mesita cannot parse the command's traffic to tests → web",
        "1 finding in 1 trial; 4 planned trials did not run",
    ];
    shop.expect(shop.prepared(&[&flags[..], &command].concat()), 1, &texts);
    let junit = shop.read("mesita-report/junit.xml");
    assert!(
        junit.contains(r#"name="inconclusive: mesita cannot parse"#) && !junit.contains("crash tests"),
        "{junit}"
    );
}

#[test]
fn a_worker_that_waits_for_an_outside_host_and_stays_healthy_is_found() {
    let Some(shop) = Shop::with(&[("about", "true")]) else { return };
    // The worker reaches this machine at the gateway of the engine's default network, which is outside of the project's.
    let server = TcpListener::bind("0.0.0.0:0").expect("a port");
    let port = server.local_addr().expect("an address").port();
    std::thread::spawn(move || {
        for mut connection in server.incoming().flatten() {
            BufReader::new(&connection).lines().map_while(Result::ok).find(String::is_empty);
            // The container may have ended.
            let _ = connection.write_all(b"HTTP/1.0 200 OK\r\n\r\n");
        }
    });
    let keys = json!({ "healthcheck": { "test": "true" }, "extra_hosts": ["outside:host-gateway"] });
    let worker = shop.folder.service(&format!("while sleep 0.1; do wget -qO- outside:{port}; done"), keys);
    shop.add(&json!({ "worker": worker }));
    let texts = [
        "worker calls the external host @",
        "worker was stuck waiting for @",
        &format!(":{port} for 6s, but its health check still passed"),
        "1 finding in 1 trial;",
    ];
    shop.expect(shop.command(&["--budget", "1s", "--patience", "4s"], "get about"), 1, &texts);
}

#[test]
fn requests_that_use_up_a_server_are_found_with_load() {
    // The server has one thread for the database, and each page waits for that.
    let pages = [
        ("about", "while [ -e /tmp/thread ]; do sleep 0.1; done"),
        ("notes", "mkdir /tmp/thread || exit 0; wget -qO- db; busybox rmdir /tmp/thread"),
    ];
    let Some(shop) = Shop::with(&pages) else { return };
    let flags = ["--patience", "8s", "--only", "hang web db with many GET web/cgi-bin/notes"];
    let text = "GET web/cgi-bin/about did not respond while many GET web/cgi-bin/notes requests were hanging";
    shop.expect(shop.command(&flags, "get about; get notes"), 1, &[text, "1 finding in 1 trial."]);
}

#[test]
fn copies_share_the_trials_and_keep_running_from_one_to_the_next() {
    let Some(shop) = Shop::with(&[("notes", "wget -qO- db")]) else { return };
    // The page has a time limit, so no trial has a finding, and none needs a reset.
    let page = "#!/bin/sh\ntimeout 5 wget -qO /dev/null db\nprintf 'Status: 200 OK\\r\\n\\r\\n'";
    fs::write(shop.folder.path().join("www/cgi-bin/notes"), page).expect("written");
    let script = r#"get notes; "$MESITA" compose ps -aq web >> containers"#;
    let mut command = shop.command(&["--patience", "60s", "--jobs", "2"], script);
    command.env("MESITA", env!("CARGO_BIN_EXE_mesita"));
    shop.expect(command, 0, &["starting isolated project 2 of 2", "0 findings in 5 trials"]);
    let containers = shop.read("containers");
    assert_eq!(BTreeSet::from_iter(containers.lines()).len(), 2, "{containers}");
}

#[test]
fn a_route_that_waits_for_a_worker_needs_its_link() {
    let page = "touch /data/ask; while [ -e /data/ask ]; do sleep 0.1; done; test -e /data/done # db";
    let Some(shop) = Shop::with(&[("report", &format!("{page}\n"))]) else { return };
    let work = "for n in 1 2 3 4 5; do wget -qO- db || break; [ $n != 5 ] || touch /data/done; done";
    let script = format!(
        "while sleep 0.1; do [ -e /data/ask ] || continue; busybox rm -f /data/done; {work}; busybox rm /data/ask; done"
    );
    let worker = shop.folder.service(&script, json!({ "volumes_from": ["web"] }));
    shop.add(&json!({ "worker": worker }));
    let texts = [
        "GET web/cgi-bin/report takes",
        "depends on no links",
        "reset worker db: no finding",
        "0 findings in 1 trial.",
    ];
    shop.expect(shop.command(&["--patience", "60s", "--only", "reset worker db"], "get report"), 0, &texts);
}

/// `web` hands each request of the page `job` to a worker through `db`, and fails it after three seconds.
fn with_worker(work: &str) -> Option<Shop> {
    let page = "busybox rm -f /data/done; touch /data/ask; for n in $(busybox seq 30); do [ -e /data/done ] && exit; sleep 0.1; done; exit 1 # db\n";
    let shop = Shop::with(&[("job", page)])?;
    let script = format!(
        "left=1000; while sleep 0.05; do [ -e /data/ask ] || continue; busybox rm /data/ask; {work}; done"
    );
    shop.add(&json!({ "worker": shop.folder.service(&script, json!({ "volumes_from": ["web"] })) }));
    Some(shop)
}

#[test]
fn a_worker_that_stops_after_one_more_job_is_found() {
    let work = "if wget -qO- db; then touch /data/done; left=$((left - 1)); else left=1; fi; [ $left != 0 ] || exec sleep 1000";
    let Some(shop) = with_worker(work) else { return };
    let flags = ["--patience", "4s", "--only", "reset worker db"];
    shop.expect(
        shop.command(&flags, "get job"),
        1,
        &["after the fault was healed, GET web/cgi-bin/job still returned 500"],
    );
}

#[test]
fn a_crash_during_a_job_shows_that_the_job_is_lost() {
    let Some(shop) = with_worker("wget -qO- db; sleep 1.5; touch /data/done") else { return };
    let invariant =
        format!("{} compose exec -T web busybox test -e /data/done", env!("CARGO_BIN_EXE_mesita"));
    let flags = ["--patience", "4s", "--invariant", &invariant, "--only", "crash worker during a job"];
    // The command only hands the job over, and reaches no port.
    let script = format!(
        "{} compose exec -T web sh -c 'busybox rm -f /data/done; touch /data/ask'; sleep 2.5",
        env!("CARGO_BIN_EXE_mesita")
    );
    let mut file: Value = serde_json::from_str(&shop.read("compose.yaml")).expect("JSON");
    file["services"]["web"]["ports"] = json!([]);
    shop.folder.save(&file);
    shop.expect(shop.command(&flags, &script), 1, &["the invariant failed"]);
    shop.expect(shop.command(&[], "true"), 125, &["the command did not use the isolated project"]);
}
