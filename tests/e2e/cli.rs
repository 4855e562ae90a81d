//! Tests the CLI: output formats, exit codes, and errors that say what failed and how to fix it.

use serde_json::Value;

use crate::support::{Dev, file, program, run, wait_for};

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn version_in_every_form() {
    let plain = run(&["version"]);
    assert!(text(&plain.stdout).starts_with(concat!("mesita ", env!("CARGO_PKG_VERSION"))));
    let json: Value = serde_json::from_slice(&run(&["version", "--json"]).stdout).expect("JSON");
    assert_eq!((&json["schema"], &json["mesos_api"]), (&Value::from(1), &Value::from("1.11.0")));
    assert_eq!(text(&run(&["version", "-q"]).stdout).trim(), env!("CARGO_PKG_VERSION"));
}

#[test]
fn a_log_filter_names_a_module_of_the_library() {
    // A master that becomes the leader says so.
    let log = |filter: &str| text(&run(&["--log-level", filter, "with", "--fake", "--", "true"]).stderr);
    assert!(log("mesita::consensus=info").contains("mesita_consensus::run"));
    assert!(!log("mesita::service=info").contains("mesita_consensus"));
}

#[test]
fn usage_errors_name_the_nearest() {
    let wrong = run(&["deplyo"]);
    assert_eq!(wrong.status.code(), Some(2));
    assert!(text(&wrong.stderr).contains("deploy"), "{}", text(&wrong.stderr));
    let wrong = run(&["list"]);
    let said = text(&wrong.stderr);
    assert!(wrong.status.code() == Some(2) && said.contains("mesita ps"), "{said}");
    let wrong = run(&["cluster", "token", "create", "fw"]);
    let said = text(&wrong.stderr);
    assert!(
        wrong.status.code() == Some(2)
            && said.contains("--read, --role ROLE, --project NAME, --previews PROJECT or --admin"),
        "{said}"
    );
    let wrong = run(&["dev", "--agent-resources", "cpus:many"]);
    assert_eq!(wrong.status.code(), Some(2));
    assert!(text(&wrong.stderr).contains("cpus"), "{}", text(&wrong.stderr));
}

#[test]
fn without_a_cluster_the_hint_says_what_to_type() {
    let address = "127.0.0.1:1";
    let wrong = program().args(["ps", "--addr", address]).output().expect("it runs");
    assert_eq!(wrong.status.code(), Some(1));
    let said = text(&wrong.stderr);
    assert!(said.contains(address) && said.contains("hint:") && said.contains("mesita dev"), "{said}");
    let json = program().args(["ps", "--json", "--addr", address]).output().expect("it runs");
    let error: Value = serde_json::from_slice(&json.stderr).expect("a JSON error");
    assert_eq!(error["error"]["code"], 1);
}

#[test]
fn bad_files_are_refused_before_anything_starts() {
    let folder = tempfile::tempdir().expect("a directory");
    for (content, needle) in [
        (r#"{"id":"/a","cmd":"x","instnaces":2}"#, "did you mean \"instances\""),
        (r#"{"id":"/a","image":"nginx"}"#, "did you mean \"container.docker.image\""),
        (r#"{"id":"/a","cmd":"x","cpus":"many"}"#, "/cpus"),
        (r#"{"id":"/a","cmd":"x","mem":"64"}"#, "/mem: must be a number, not the string \"64\""),
        (r#"{"id":"/a","cmd":"x","ports":["80:80"]}"#, "container.portMappings"),
        (r#"{"id":"/a","cmd":"x","cpus":-1}"#, "/cpus"),
        (r#"{"id":"/a","cmd":"x","mem":1e300}"#, "/mem"),
        (r#"{"id":"/A b","cmd":"x"}"#, "lowercase"),
        (r#"{"id":"/a"}"#, "requires cmd or args"),
        (
            r#"{"id":"/a","cmd":"x","healthChecks":[{"protocol":"HTTP","portIndex":7}]}"#,
            "/healthChecks(0)/portIndex",
        ),
        (r#"{"id":"/a","cmd":"x","residency":{}}"#, "requires a persistent volume"),
        (r#"{"id":"/a","cmd":"x","env":{"A":{"secret":"b"}}}"#, "is not declared in the definition"),
        (r#"{"id":"/a","cmd":"x""#, "EOF"),
        ("[]", "does not define any apps or pods"),
        (r#"[{"id":"/a","cmd":"x"},{"id":"/a","cmd":"y"}]"#, "twice"),
    ] {
        let path = folder.path().join("app.json");
        std::fs::write(&path, content).expect("written");
        let wrong = run(&["dev", path.to_str().expect("a path")]);
        let said = text(&wrong.stderr);
        assert_eq!(wrong.status.code(), Some(2), "{content}: {said}");
        assert!(said.contains(needle) && said.contains("app.json"), "{content}: {said}");
    }
    let missing = run(&["dev", "no/such/file.json"]);
    assert!(missing.status.code() == Some(2) && text(&missing.stderr).contains("no/such/file.json"));
}

#[test]
fn run_passes_the_command_s_own_code_on() {
    let dev = Dev::start(&[]);
    let ran = dev.cli(&["run", "--", "sh", "-c", "echo out; echo err >&2; exit 7"]);
    assert_eq!(ran.status.code(), Some(7), "{}", text(&ran.stderr));
    assert_eq!(text(&ran.stdout), "out\n");
    assert!(text(&ran.stderr).contains("err\n"));
    let ran = dev.cli(&["run", "--env", "WHO=me", "--", "sh", "-c", "echo $WHO $HOME; kill -9 $$"]);
    assert_eq!(ran.status.code(), Some(137), "{}", text(&ran.stderr));
    assert_eq!(text(&ran.stdout), "me\n", "nothing of the agent's environment is inherited");
    let ran = dev.cli(&["run", "--", "no-such-command-here"]);
    assert_eq!(ran.status.code(), Some(127), "{}", text(&ran.stderr));
    assert!(text(&ran.stderr).contains("\"no-such-command-here\" was not found"), "{}", text(&ran.stderr));
    let ran = dev.cli(&["run", "--", "/etc/passwd"]);
    assert_eq!(ran.status.code(), Some(126), "{}", text(&ran.stderr));
    let ran = dev.cli(&["run", "--cpus", "4000", "--timeout", "1s", "--", "true"]);
    assert_eq!(ran.status.code(), Some(125), "{}", text(&ran.stderr));
    assert!(text(&ran.stderr).contains("cpus:4000"), "{}", text(&ran.stderr));
}

#[test]
fn lists_logs_and_names() {
    let dev = Dev::start(&[file("testdata/apps/hello.json").to_str().expect("a path")]);
    let list = text(&dev.cli(&["ps"]).stdout);
    assert!(list.contains("SERVICE") && list.contains("/hello") && list.contains("2/2"), "{list}");
    assert_eq!(text(&dev.cli(&["ps", "-q"]).stdout), "/hello\n");
    let json: Value = serde_json::from_slice(&dev.cli(&["ps", "hello", "--json"]).stdout).expect("JSON");
    assert_eq!(json["instances"].as_array().map(Vec::len), Some(2));
    let logs = wait_for("log lines of both instances", || {
        let logs = text(&dev.cli(&["logs", "hello"]).stdout);
        (logs.lines().count() >= 2).then_some(logs)
    });
    assert!(logs.lines().all(|line| line.starts_with("hello ") && line.contains(" | ")), "{logs}");
    let wrong = dev.cli(&["ps", "helo-x"]);
    assert_eq!(wrong.status.code(), Some(7));
    assert!(text(&wrong.stderr).contains("/hello"), "{}", text(&wrong.stderr));
}

#[test]
fn a_taken_port_that_was_asked_for_is_an_error() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("an address").to_string();
    let wrong = run(&["dev", "--marathon-addr", &address]);
    assert_eq!(wrong.status.code(), Some(1));
    let said = text(&wrong.stderr);
    assert!(said.contains(&address) && said.contains("--marathon-addr"), "{said}");
}

#[test]
fn nothing_that_others_wrote_acts_on_the_terminal() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let bad = "\u{1b}[2J\u{9b}31m\u{202e}\nerror: forged\r";
    let server = std::thread::spawn(move || {
        // One response for the human-readable output, one for JSON.
        for stream in listener.incoming().take(2) {
            let mut stream = stream.expect("a connection");
            let mut head = [0; 4_096];
            let _ = std::io::Read::read(&mut stream, &mut head).expect("a request");
            let body = serde_json::json!({ "message": bad }).to_string();
            let head =
                format!("HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Length: {}", body.len());
            std::io::Write::write_all(&mut stream, format!("{head}\r\n\r\n{body}").as_bytes()).expect("read");
        }
    });
    for form in ["table", "json"] {
        let failed = program()
            .args(["ps", "--color", "always", "-o", form, "--addr", &address])
            .output()
            .expect("it runs");
        let said = text(&failed.stderr);
        assert!(said.contains("forged") && !said.contains("\nerror: forged"), "{said:?}");
        let acts = |letter: &char| (letter.is_control() && *letter != '\n') || *letter == '\u{202e}';
        assert_eq!(said.chars().find(acts), None, "{said:?}");
    }
    server.join().expect("both were answered");
    let wrong = run(&["stop", "--timeout", "\u{1b}[2J", "x"]);
    assert!(!text(&wrong.stderr).contains('\u{1b}'), "{:?}", text(&wrong.stderr));
}

#[test]
fn the_short_id_before_a_line_of_output_names_its_instance() {
    let dev = Dev::start(&[]);
    let app = serde_json::json!({ "id": "/web", "cmd": "echo hello; exec sleep 1000", "instances": 2, "cpus": 0.01, "mem": 1 });
    assert_eq!(dev.send("POST", "/v2/apps", &app).0, 201);
    let lines = wait_for("the output of both", || {
        let said = text(&dev.cli(&["logs", "web"]).stdout);
        let lines: Vec<String> = said.lines().map(str::to_owned).collect();
        (lines.len() == 2).then_some(lines)
    });
    let short = lines[0].split(' ').nth(1).expect("service and instance").to_owned();
    assert_eq!(text(&dev.cli(&["logs", &short]).stdout).trim(), lines[0]);
    assert_eq!(text(&dev.cli(&["ps", &short, "-q"]).stdout).lines().count(), 1);
    assert!(text(&dev.cli(&["explain", &short]).stdout).starts_with("/web is "));
    let stopped = dev.cli(&["stop", &short]);
    assert!(stopped.status.success(), "{}", text(&stopped.stderr));
    let left = text(&dev.cli(&["ps", "web", "-q"]).stdout);
    assert!(left.lines().count() == 1 && !left.contains(&short), "{left}");
    assert!(dev.cli(&["scale", left.trim(), "2"]).status.success());
}

#[test]
fn a_crash_loop_and_a_command_that_ends_at_once_are_explained() {
    let dev = Dev::start(&[]);
    let app = |id: &str, cmd: &str| serde_json::json!({ "id": id, "cmd": cmd, "cpus": 0.01, "mem": 32, "backoffSeconds": 0 });
    for app in [app("/loop", "echo LAST WORDS; sleep 1; exit 3"), app("/done", "echo ALL DONE")] {
        assert_eq!(dev.send("POST", "/v2/apps", &app).0, 201);
    }
    let explain = |id: &str| text(&dev.cli(&["explain", id]).stdout);
    // Between two crashes, the service looks as if nothing were wrong.
    let said = wait_for("the crash loop", || {
        let said = explain("loop");
        (said.contains("1 of 1 instances running") && said.contains(" times since ")).then_some(said)
    });
    assert!(said.contains("status 3") && said.contains("    LAST WORDS"), "{said}");
    let said = wait_for("the reason", || Some(explain("done")).filter(|said| said.contains("foreground")));
    assert!(said.contains("exited with status 0") && said.contains("    ALL DONE"), "{said}");
    assert_eq!(dev.get("/v2/apps/done").1["app"].get("lastTaskFailure"), None, "as in Marathon");
}

#[test]
fn restart_replaces_every_instance_of_a_service() {
    let dev = Dev::start(&[file("testdata/apps/hello.json").to_str().expect("a path")]);
    let ids = || -> Vec<String> { dev.tasks("/hello").iter().map(|task| task["id"].to_string()).collect() };
    let before = ids();
    let restarted = dev.cli(&["restart", "hello"]);
    assert_eq!(text(&restarted.stdout), "restarted /hello\n", "{}", text(&restarted.stderr));
    let after = ids();
    assert!(after.len() == 2 && after.iter().all(|id| !before.contains(id)), "{before:?} {after:?}");
    let wrong = dev.cli(&["restart", after[0].trim_matches('"')]);
    assert_eq!(wrong.status.code(), Some(2));
    assert!(text(&wrong.stderr).contains("mesita restart /hello"), "{}", text(&wrong.stderr));
}
