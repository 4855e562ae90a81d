//! Tests `mesita with`, which runs a cluster for a command, or until its input closes.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};

use serde_json::Value;

use crate::support::{end, file, lines_of, processes_of, program, request, wait_for};

const RUN_ID: &str = "MESITA_RUN_ID";

/// A run id of its own, so that a test can count what is left while other tests run.
fn own(name: &str) -> String {
    format!("{}-{name}", crate::support::own_run_id())
}

fn nothing_is_left(run_id: &str) {
    wait_for("everything to be gone", || processes_of(run_id).is_empty().then_some(()));
    assert_eq!(crate::support::directories_of(run_id), Vec::<std::path::PathBuf>::new());
}

#[test]
fn a_command_has_a_cluster_and_its_code_is_passed_on() {
    let run_id = own("code");
    let hello = file("testdata/apps/hello.json").display().to_string();
    let script = "echo \"$MESITA_ADDR $MESITA_MARATHON\"; \"$0\" ps -q; exit 7";
    let mesita = env!("CARGO_BIN_EXE_mesita");
    let output = program()
        .env(RUN_ID, &run_id)
        .args(["with", "--masters", "3", "--agents", "2", &hello, "--", "sh", "-c", script, mesita])
        .output()
        .expect("the program runs");
    let (said, told) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(7), "{said}{told}");
    let mut lines = said.lines();
    let addresses = lines.next().unwrap_or_default();
    assert_eq!(addresses.matches("http://127.0.0.1:").count(), 2, "{said}");
    assert_eq!(lines.collect::<Vec<_>>(), ["/hello"], "it was deployed before the command began");
    nothing_is_left(&run_id);
}

#[test]
fn what_cannot_be_run_says_so() {
    let output = program().args(["with", "--fake", "--", "/no/such/program"]).output().expect("it runs");
    assert_eq!(output.status.code(), Some(127));
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(told.contains("cannot run /no/such/program"), "{told}");
    let output = program().args(["with", "--masters", "0"]).output().expect("it runs");
    assert_eq!(output.status.code(), Some(2));
    let output = program().args(["with", "--resources", "cpus:many"]).output().expect("it runs");
    assert_eq!(output.status.code(), Some(2));
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(told.contains("--resources") && told.contains("many"), "{told}");
}

#[test]
fn simulated_tasks_are_healthy() {
    let hello = file("testdata/apps/hello.json").display().to_string();
    let mesita = env!("CARGO_BIN_EXE_mesita");
    let arguments = ["with", "--fake", "--timeout", "120s", &hello, "--", mesita, "ps", "--json"];
    let output = program().args(arguments).output().expect("the program runs");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{said}");
    let list: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!((&list["services"][0]["healthy"], &list["services"][0]["restarts"]), (&2.into(), &0.into()));
}

#[test]
fn apps_that_do_not_start_in_time_are_explained() {
    let large = file("testdata/apps/too-large.json").display().to_string();
    let arguments = ["with", "--fake", "--timeout", "5s", &large, "--", "true"];
    let output = program().args(arguments).output().expect("the program runs");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(125), "{said}");
    assert!(said.contains("/too-large is deploying") && said.contains("InsufficientCpus"), "{said}");
    assert!(
        !said.contains("still in progress")
            && !said.contains("remains in progress")
            && !said.contains("continues in the background")
            && !said.contains("mesita explain"),
        "the cluster is gone: {said}"
    );
}

/// Starts a cluster that ends with its input, and returns the line with its address.
fn around_a_pipe(run_id: &str) -> (Child, Value) {
    let mut child = program()
        .env(RUN_ID, run_id)
        .args(["with"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the program runs");
    let line = lines_of(&mut child).recv_timeout(crate::support::DEADLINE).expect("one line");
    let ready = serde_json::from_str(&line).expect("JSON");
    (child, ready)
}

#[test]
fn without_a_command_it_ends_with_its_input() {
    let run_id = own("pipe");
    let (mut child, ready) = around_a_pipe(&run_id);
    let (master, marathon) = (ready["masters"][0].as_str(), ready["marathon"].as_str());
    let (master, marathon) = (master.expect("a URL"), marathon.expect("a URL"));
    assert_eq!(request(master, "GET", "/health", &[], b"").0, 200);
    let app = br#"{ "id": "/sleep", "cmd": "exec sleep 1000", "cpus": 0.1, "mem": 32 }"#;
    let json = ("Content-Type", "application/json");
    assert_eq!(request(marathon, "POST", "/v2/apps", &[json], app).0, 201);
    wait_for("the task", || {
        processes_of(&run_id).iter().any(|line| line.contains("sleep 1000")).then_some(())
    });
    drop(child.stdin.take());
    assert!(child.wait().expect("our own child").success());
    nothing_is_left(&run_id);
}

#[test]
fn nothing_is_left_after_it_is_killed() {
    let run_id = own("killed");
    let (mut child, ready) = around_a_pipe(&run_id);
    let app = br#"{ "id": "/sleep", "cmd": "setsid sleep 1001 & exec sleep 1000", "cpus": 0.1, "mem": 32 }"#;
    let marathon = ready["marathon"].as_str().expect("a URL");
    assert_eq!(request(marathon, "POST", "/v2/apps", &[("Content-Type", "application/json")], app).0, 201);
    wait_for("the task", || {
        processes_of(&run_id).iter().any(|line| line.trim_end().ends_with(" sleep 1001")).then_some(())
    });
    child.kill().expect("killed");
    child.wait().expect("our own child");
    nothing_is_left(&run_id);
}

#[test]
fn it_ends_with_its_parent() {
    let run_id = own("parent");
    // The shell is the parent process. The pipe that is its input stays open all the time.
    // Dash replaces the input of a background command with /dev/null before it redirects, so the pipe needs a copy.
    let mut shell = std::process::Command::new("sh")
        .env(RUN_ID, &run_id)
        .args(["-c", "exec 3<&0; \"$0\" with <&3 & wait", env!("CARGO_BIN_EXE_mesita")])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("a shell");
    let input = shell.stdin.take();
    let mut line = String::new();
    BufReader::new(shell.stdout.take().expect("piped")).read_line(&mut line).expect("readable");
    assert!(line.contains("\"ready\""), "{line}");
    assert!(!processes_of(&run_id).is_empty());
    end(&mut shell);
    nothing_is_left(&run_id);
    let said = std::io::read_to_string(shell.stderr.take().expect("piped")).expect("readable");
    assert!(said.contains("the process that started this command has exited"), "{said}");
    drop(input);
}

/// Writes an example of `with` from the manual to a file.
fn example(kind: &str, name: &str) -> tempfile::TempDir {
    let text = std::fs::read_to_string(file("docs/guides/testing.md")).expect("a page");
    let (_, after) = text.split_once(&format!("<!-- with: {kind} -->")).expect("its example");
    let block = after.split("```").nth(1).expect("a block");
    let (_, body) = block.split_once('\n').expect("its language");
    let folder = tempfile::tempdir().expect("a directory");
    std::fs::write(folder.path().join(name), body).expect("written");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_mesita"), folder.path().join("mesita")).expect("a link");
    folder
}

/// The search path (`PATH`) with the built program first.
fn path_with(folder: &tempfile::TempDir) -> std::ffi::OsString {
    let known = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::iter::once(folder.path().to_owned()).chain(std::env::split_paths(&known));
    std::env::join_paths(folders).expect("a search path")
}

#[test]
fn the_shell_script_of_the_readme_runs() {
    let run_id = own("shell");
    let folder = example("sh", "check.sh");
    let (hello, script) = (file("testdata/apps/hello.json"), folder.path().join("check.sh"));
    let output = program()
        .env(RUN_ID, &run_id)
        .env("PATH", path_with(&folder))
        .args(["with", "--agents", "2"])
        .arg(hello)
        .args(["--", "sh"])
        .arg(script)
        .output()
        .expect("the program runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    nothing_is_left(&run_id);
}
