//! Tests the library from an external project's test suite. Set `OUTSIDE_IMAGE` to an image that contains BusyBox.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use mesita::cluster::{Cluster, Executor, ProjectOptions};
use mesita::hosts::Program;
use serde_json::json;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const MAX_CHECKS: usize = 300;

fn output_of(words: &[&str]) -> String {
    let output = Command::new(words[0]).args(&words[1..]).output().expect("a program");
    assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn the_library_does_not_change_the_order_of_json_keys() {
    assert_eq!(json!({ "b": 1, "a": 1 }).to_string(), r#"{"a":1,"b":1}"#);
}

#[test]
fn a_project_keeps_its_volume_and_reads_its_secret_without_the_server_features() {
    let cluster = Cluster::builder().executor(Executor::Docker).agents(2).start_blocking().unwrap();
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("password"), "opensesame").unwrap();
    let service = json!({
        "image": std::env::var("OUTSIDE_IMAGE").unwrap(),
        "pull_policy": "never",
        "command": ["sh", "-c", "cat /run/secrets/password >>/data/log; exec sleep 1000"],
        "stop_grace_period": "0s",
        "volumes": ["data:/data"],
        "secrets": ["password"],
    });
    let secrets = json!({ "password": { "file": "password" } });
    let file = json!({ "services": { "db": service }, "volumes": { "data": {} }, "secrets": secrets });
    fs::write(folder.path().join("compose.yaml"), file.to_string()).unwrap();
    let project = cluster.up(folder.path()).unwrap();
    project.service("db").unwrap().restart().unwrap();
    project.wait_healthy(Duration::from_secs(60)).unwrap();
    assert_eq!(project.service("db").unwrap().read_file("/data/log").unwrap(), b"opensesame".repeat(2));
}

#[test]
#[ignore = "the next test runs it, and kills it"]
fn victim() {
    let processes = Cluster::builder().executor(Executor::Process).start_blocking().unwrap();
    let pid_file = std::env::var("PID_FILE").unwrap();
    // The program is not the first process of its task.
    let cmd = format!("sh -c 'echo $$ >{pid_file}; exec sleep 1000'; true");
    processes.deploy(json!({ "id": "/process", "cmd": cmd, "cpus": 0.1, "mem": 32 })).unwrap();
    processes.wait_healthy("/process", Duration::from_secs(60)).unwrap();
    let cluster = Cluster::builder().executor(Executor::Docker).start_blocking().unwrap();
    let options = ProjectOptions::container("db", &std::env::var("OUTSIDE_IMAGE").unwrap(), [80])
        .service_command("db", ["sleep", "1000"])
        .override_yaml(
            "{services: {db: {pull_policy: never, volumes: ['data:/data']}}, volumes: {data: {}}}",
        );
    let project = cluster.up(options).unwrap();
    println!("\nproject {}", project.name());
    loop {
        std::thread::park();
    }
}

#[test]
fn nothing_survives_the_kill_of_a_test() {
    let folder = tempfile::tempdir().unwrap();
    let temporary = folder.path().join("tmp");
    fs::create_dir(&temporary).unwrap();
    let pid_file = folder.path().join("pid");
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--ignored", "--nocapture", "victim"]).env("PID_FILE", &pid_file).env("TMPDIR", &temporary);
    let mut victim = command.stdout(Stdio::piped()).process_group(0).spawn().unwrap();
    let mut lines = BufReader::new(victim.stdout.take().unwrap()).lines();
    let project = lines.find_map(|line| Some(line.unwrap().strip_prefix("project ")?.to_owned())).unwrap();
    let filter = format!("--filter=name={project}");
    let status = format!("/proc/{}/cmdline", fs::read_to_string(pid_file).unwrap().trim());
    let leftovers = || {
        [
            // That of a zombie is empty.
            fs::read_to_string(&status).unwrap_or_default(),
            output_of(&["docker", "ps", "--all", "--quiet", &filter]),
            output_of(&["docker", "network", "ls", "--quiet", &filter]),
            output_of(&["docker", "volume", "ls", "--quiet", &filter]),
            // The empty lock files of port ranges belong to all tests of the machine.
            output_of(&[
                "find",
                temporary.to_str().unwrap(),
                "-mindepth",
                "1",
                "!",
                "-name",
                "mesita-ports-*.lock",
            ]),
        ]
    };
    assert!(leftovers().iter().all(|found| !found.is_empty()), "{:?}", leftovers());
    // As nextest does after a timeout.
    output_of(&["sh", "-c", &format!("kill -9 -{}", victim.id())]);
    victim.wait().unwrap();
    for _ in (0..MAX_CHECKS).take_while(|_| !leftovers().concat().is_empty()) {
        std::thread::sleep(CHECK_INTERVAL);
    }
    assert_eq!(leftovers(), [""; 5]);
}

#[tokio::test(start_paused = true)]
async fn waits_take_real_time_while_the_clock_of_the_test_is_paused() {
    let cluster = Cluster::builder().executor(Executor::Process).start().await.unwrap();
    cluster.deploy(json!({ "id": "/s", "cmd": "exec sleep 1000", "cpus": 0.1, "mem": 32 })).await.unwrap();
    cluster.wait_healthy("/s", Duration::from_secs(60)).await.unwrap();
    let cluster = Cluster::builder().executor(Executor::Docker).start().await.unwrap();
    let refusal = cluster.up(ProjectOptions::container("db", "db", [])).await.unwrap_err();
    assert!(refusal.to_string().contains("this runtime's clock is paused"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn virtual_hosts_work_while_the_clock_of_the_test_is_paused() -> Result<(), Box<dyn std::error::Error>>
{
    let cluster = Cluster::builder().agents(2).virtual_hosts().start().await?;
    let hosts = cluster.hosts()?;
    // The sleep is the start of the program.
    let program = Program::new("sh").args(["-c", "sleep 0.3; echo up; exec sleep 1000"]);
    let app = hosts.run(program.ready_log("up")).await?;
    app.host()?.crash().await?;
    app.host()?.restart().await?;
    hosts.wait_healthy(Duration::from_secs(60)).await?;
    assert_eq!(app.logs().await?, "up\nup\n");
    Ok(())
}
