//! Tests that a project is identified by its name on its Docker Engine: commands find its cluster from any directory
//! with that name, start only one cluster, and do not touch what another owner is running. Also tests what `down`
//! requires, and the confirmation prompts before data is deleted.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use mesita_os::terminal::{PseudoTerminal, WindowSize, start_on};
use serde_json::{Value, json};

use crate::compose_folder::ComposeFolder;
use crate::engine::{engine, remove_containers_of};
use crate::nodes::{self, Node};
use crate::overlapping_launches::SlowEngine;
use crate::support::{DEADLINE, end, lines_of, output_of, own_run_id, signal_process, wait_for};

const SLEEP: &str = "exec sleep 1000";

fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// A project with a database on a named volume, and a job that needs it.
fn shop() -> Option<ComposeFolder> {
    let shop = ComposeFolder::new()?;
    let db =
        shop.service(&format!("hostname >> /data/starts; {SLEEP}"), json!({ "volumes": ["data:/data"] }));
    let job = shop.service("echo done", json!({ "profiles": ["tools"], "depends_on": ["db"] }));
    shop.save(&json!({ "name": shop.name, "services": { "db": db, "job": job }, "volumes": { "data": {} } }));
    Some(shop)
}

/// A new folder beside that of the project.
fn beside(shop: &ComposeFolder, name: &str) -> PathBuf {
    let path = shop.path().with_file_name(name);
    fs::create_dir_all(&path).expect("created");
    path
}

/// Runs a command that must succeed in another folder. Returns its output and its warnings.
fn says_in(shop: &ComposeFolder, folder: &Path, arguments: &[&str]) -> (String, String) {
    let output = output_of(shop.command(arguments).current_dir(folder));
    assert!(output.status.success(), "{arguments:?}: {}", errors(&output));
    (String::from_utf8_lossy(&output.stdout).into_owned(), errors(&output))
}

/// What `mesita projects` lists.
fn listed(shop: &ComposeFolder) -> Vec<Value> {
    let (json, _) = says_in(shop, Path::new("/"), &["projects", "--json"]);
    serde_json::from_str::<Value>(&json).expect("JSON")["projects"].as_array().expect("a list").clone()
}

fn has_volume(shop: &ComposeFolder) -> bool {
    engine("GET", &format!("/volumes/{}_data", shop.name), b"").0 == 200
}

/// The number of containers that have written to the volume of the database.
fn starts(shop: &ComposeFolder) -> usize {
    shop.says(&["exec", "db", "cat", "/data/starts"]).lines().count()
}

/// A command in the foreground. Dropping it ends the command.
struct Foreground(Child);

impl Foreground {
    /// Starts the command, and waits for its first line.
    fn start(mut command: Command) -> (Self, String) {
        let mut own =
            Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program runs"));
        let line = lines_of(&mut own.0).recv_timeout(DEADLINE).expect("a line");
        (own, line)
    }

    /// Closes the input, and waits for the end. Returns whether the command succeeded.
    fn finish(&mut self) -> bool {
        drop(self.0.stdin.take());
        wait_for("the end of the command", || self.0.try_wait().expect("our own child")).success()
    }
}

impl Drop for Foreground {
    fn drop(&mut self) {
        end(&mut self.0);
    }
}

#[test]
fn racing_commands_and_other_folders_find_one_cluster() {
    let Some(shop) = shop() else { return };
    let start = || shop.command(&["up", "-d"]).stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
    for racer in [start(), start(), start()] {
        let output = racer.expect("the program runs").wait_with_output().expect("it ends");
        assert!(output.status.success(), "{}", errors(&output));
    }
    assert_eq!(listed(&shop).len(), 1);
    let (dev, ready) = Foreground::start(shop.command(&["dev", "--json"]));
    assert!(ready.contains(listed(&shop)[0]["address"].as_str().expect("an address")), "{ready}");
    drop(dev);
    let refused = shop.run(&["dev", "--agents", "2"]);
    assert!(!refused.status.success() && errors(&refused).contains("is already running"), "{refused:?}");

    let copy = beside(&shop, "copy");
    fs::copy(shop.path().join("compose.yaml"), copy.join("compose.yaml")).expect("copied");
    let origin = format!("was started from {}", shop.path().display());
    let applies = format!("warning: this command applies to project {}, which {origin}", shop.name);
    let takes_over = format!("warning: {} {origin}", shop.name);
    for (command, warning) in
        [(&["ps"][..], &applies), (&["run", "job"][..], &applies), (&["up", "-d"][..], &takes_over)]
    {
        let (_, said) = says_in(&shop, &copy, command);
        assert!(said.contains(warning), "{command:?}: {said}");
    }
    assert!(!says_in(&shop, &copy, &["up", "-d"]).1.contains("warning"), "it belongs to this folder now");
    let renamed = copy.with_file_name("renamed");
    fs::rename(&copy, &renamed).expect("renamed");
    assert!(says_in(&shop, &renamed, &["up", "-d"]).1.contains("no longer exists"));
    assert_eq!((listed(&shop).len(), starts(&shop)), (1, 1));
    assert_eq!(says_in(&shop, &renamed, &["down"]).0, "stopped db\n");
    assert!(listed(&shop).is_empty());
    // The volume has outlived the project.
    let (_, said) = says_in(&shop, &shop.path(), &["run", "--no-deps", "job"]);
    assert!(said.contains(&format!("contain data from the project in {}", renamed.display())), "{said}");
}

#[test]
fn commands_find_the_node_that_runs_their_project() {
    let Some(shop) = shop() else { return };
    let data = shop.path().with_file_name("node");
    let mut command = nodes::command(&data, &["--bootstrap"]);
    command.env("XDG_STATE_HOME", shop.path().with_file_name("state")).env("MESITA_RUN_ID", own_run_id());
    let node = Node::of(&data, &mut command);
    shop.says(&["deploy", "--addr", &node.master()]);
    assert_eq!(shop.says(&["run", "job"]), "done\n");
    shop.says(&["up", "-d"]);
    shop.says(&["deploy"]);
    assert_eq!((listed(&shop).len(), starts(&shop)), (0, 1));
    let broken = format!("name: {}\nservices: [", shop.name);
    let elsewhere = beside(&shop, "elsewhere");
    fs::write(elsewhere.join("compose.yaml"), broken).expect("written");
    let (stopped, _) = says_in(&shop, &elsewhere, &["down", "--volumes"]);
    assert!(stopped.contains("stopped db\n") && !has_volume(&shop), "{stopped}");
}

/// Creates the container of the database as Docker Compose would, and returns its name.
fn create_as_compose(shop: &ComposeFolder, binds: &[&str]) -> String {
    let label = |name: &str| format!("com.docker.compose.{name}");
    let labels = json!({
        label("project"): shop.name, label("service"): "db", label("oneoff"): "False", "MESITA_RUN_ID": own_run_id(),
    });
    let body = json!({
        "Image": shop.name, "Cmd": ["sleep", "1000"], "Labels": labels, "Volumes": { "/unnamed": {} },
        "HostConfig": { "Binds": binds, "NetworkMode": "none" },
    });
    let name = format!("{}-db-1", shop.name);
    let (status, answer) =
        engine("POST", &format!("/containers/create?name={name}"), body.to_string().as_bytes());
    assert_eq!(status, 201, "{answer}");
    name
}

#[test]
fn nothing_starts_or_is_removed_beside_docker_compose() {
    let Some(shop) = shop() else { return };
    shop.says(&["up", "-d"]);
    shop.says(&["down"]);
    // Without a mount of the volume, only mesita's own care keeps it.
    let container = create_as_compose(&shop, &[]);
    assert_eq!(engine("POST", &format!("/containers/{container}/start"), b"").0, 204);
    let with = ["with", "compose.yaml", "--", "true"];
    for command in
        [&["up", "-d"][..], &["up"], &["dev"], &with, &["run", "job"], &["deploy"], &["down", "-v"]]
    {
        let refused = shop.run(command);
        let said = errors(&refused);
        let is_explained = said.contains(&container) && said.contains(&format!("-p {} down", shop.name));
        assert!(!refused.status.success() && is_explained, "{command:?}: {said}");
    }
    assert!(listed(&shop).is_empty() && shop.containers("db").is_empty() && has_volume(&shop));
    assert_eq!(engine("GET", &format!("/containers/{container}/json"), b"").1["State"]["Running"], true);
    remove_containers_of(&own_run_id());
}

#[test]
fn a_refusal_of_the_agent_ends_a_command_and_its_cluster() {
    let Some(shop) = shop() else { return };
    // Only the agent looks at stopped containers. It must not replace this one, which has a volume without a name.
    let container = create_as_compose(&shop, &[&format!("{}_data:/data", shop.name)]);
    for action in ["start", "kill", "wait"] {
        assert!(engine("POST", &format!("/containers/{container}/{action}"), b"").0 < 300, "{action}");
    }
    for command in [&["up", "-d"][..], &["dev"], &["run", "job"]] {
        let refused = shop.run(command);
        let said = errors(&refused);
        let is_explained =
            said.contains(&format!("{container}, which belongs to")) && said.contains(", is stopped");
        assert!(!refused.status.success() && is_explained, "{command:?}: {refused:?}");
        assert!(listed(&shop).is_empty(), "{command:?}");
    }
    remove_containers_of(&own_run_id());
}

#[test]
fn tasks_share_a_temporary_cluster_until_the_last_one_ends() {
    let Some(shop) = shop() else { return };
    let task = || Foreground::start(shop.command(&["run", "job", "sh", "-c", "echo begun; cat"])).0;
    let (mut first, mut second) = (task(), task());
    let refused = shop.run(&["up", "-d"]);
    assert!(!refused.status.success() && errors(&refused).contains("`mesita run`"), "{refused:?}");
    drop(first.0.stdin.take());
    wait_for("the end of the first task", || (shop.says(&["ps", "-q"]).lines().count() == 2).then_some(()));
    assert_eq!(starts(&shop), 1);
    assert!(second.finish() && first.finish());
    assert!(listed(&shop).is_empty() && shop.containers("db").is_empty());
}

#[test]
fn a_killed_with_leaves_no_containers_or_anonymous_volumes() {
    let Some(shop) = shop() else { return };
    shop.save(&json!({ "services": { "db": shop.service(SLEEP, json!({ "volumes": ["/data"] })) } }));
    let mut with = Foreground::start(shop.command(&["with", "compose.yaml"])).0;
    let container = shop.containers("db").remove(0);
    let mut mounts = container["Mounts"].as_array().expect("mounts").iter();
    let volume = format!("/volumes/{}", mounts.find_map(|mount| mount["Name"].as_str()).expect("a volume"));
    with.0.kill().expect("killed");
    with.0.wait().expect("our own child");
    wait_for("the watchdog's cleanup", || {
        (shop.containers("db").is_empty() && engine("GET", &volume, b"").0 == 404).then_some(())
    });
}

#[test]
fn with_runs_in_parallel_unless_data_is_shared() {
    let Some(shop) = shop() else { return };
    let with = |file: &str| Foreground::start(shop.command(&["with", file])).0;
    let mut first = with("compose.yaml");
    let refused = shop.run(&["with", "compose.yaml", "--", "true"]);
    assert!(refused.status.code() == Some(125) && errors(&refused).contains("kill "), "{refused:?}");
    assert_eq!(shop.containers("db").len(), 1);
    assert!(first.finish());

    shop.save(&json!({ "services": { "db": shop.service(SLEEP, json!({ "volumes": ["/data"] })) } }));
    let deploy = format!("{} deploy && cat", env!("CARGO_BIN_EXE_mesita"));
    let mut first = with("compose.yaml");
    let mut second = Foreground::start(shop.command(&["with", "--", "sh", "-c", &deploy])).0;
    let volume = |container: &Value| {
        let mut mounts = container["Mounts"].as_array().expect("mounts").iter();
        mounts.find_map(|mount| mount["Name"].as_str()).expect("a volume").to_owned()
    };
    let volumes: Vec<String> = shop.containers("db").iter().map(volume).collect();
    assert!(volumes.len() == 2 && volumes[0] != volumes[1], "{volumes:?}");
    assert!(first.finish() && second.finish());
    assert!(volumes.iter().all(|name| engine("GET", &format!("/volumes/{name}"), b"").0 == 404));
}

/// Writes the definition of a process that belongs to the project, and so needs no engine.
fn write_process_app(shop: &ComposeFolder) {
    let labels = json!({ "mesita/project": shop.name, "mesita/service": "db" });
    let app =
        json!({ "id": format!("/{}/db", shop.name), "cmd": SLEEP, "cpus": 0.01, "mem": 8, "labels": labels });
    fs::write(shop.path().join("app.json"), app.to_string()).expect("written");
}

#[test]
fn one_name_on_two_engines_is_two_projects() {
    let Some(shop) = shop() else { return };
    write_process_app(&shop);
    let other = format!("unix://{}", shop.path().join("no-engine.sock").display());
    let on_other = |arguments: &[&str]| output_of(shop.command(arguments).env("DOCKER_HOST", &other));
    shop.says(&["up", "-d", "app.json"]);
    let first = listed(&shop);
    assert!(on_other(&["up", "-d", "app.json"]).status.success());
    let both = listed(&shop);
    assert!(on_other(&["down"]).status.success() && on_other(&["down"]).status.success());
    assert_eq!((both.len(), listed(&shop)), (2, first));
    assert!(errors(&on_other(&["stop"])).contains("is not running on this Docker daemon"));
}

#[test]
fn down_ends_a_project_through_another_socket_of_its_engine() {
    let Some(shop) = shop() else { return };
    shop.says(&["up", "-d"]);
    let second = shop.path().with_file_name("second.sock");
    // It holds nothing back, because `down` creates no network.
    let _engine = SlowEngine::listen(&second);
    let host = format!("unix://{}", second.display());
    let down = output_of(shop.command(&["down", "--volumes"]).env("DOCKER_HOST", host));
    assert!(down.status.success() && shop.containers("db").is_empty() && !has_volume(&shop), "{down:?}");
}

#[test]
fn the_state_of_an_earlier_version_is_found_after_a_rename() {
    let Some(shop) = shop() else { return };
    write_process_app(&shop);
    shop.says(&["up", "-d", "app.json"]);
    let pid = listed(&shop)[0]["pid"].as_u64().and_then(|pid| u32::try_from(pid).ok()).expect("it runs");
    signal_process(pid, "TERM");
    let projects = shop.path().with_file_name("state").join("mesita/projects");
    wait_for("the end of the cluster", || {
        let state = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        (state.is_empty() || state.contains(") Z ")).then_some(())
    });
    // Earlier versions named the directory after the folder, and recorded no engine.
    let gone = shop.path().with_file_name("gone");
    let earlier =
        projects.join(format!("{}-{:08x}", shop.name, crc32c::crc32c(gone.to_string_lossy().as_bytes())));
    let own = fs::read_dir(&projects).expect("readable").flatten().next().expect("a project").path();
    fs::rename(own, &earlier).expect("renamed");
    fs::write(earlier.join("project.json"), json!({ "name": shop.name, "folder": gone }).to_string())
        .expect("written");

    shop.save(&json!({ "services": { "web": shop.service(SLEEP, json!({})) } }));
    shop.says(&["up", "-d"]);
    assert_eq!(shop.says(&["ps", "-q"]), format!("/{0}/db\n/{0}/web\n", shop.name));
    shop.says(&["down"]);
    assert_eq!(fs::read_dir(&projects).expect("readable").count(), 0);
}

#[test]
fn down_needs_only_the_name() {
    let Some(shop) = shop() else { return };
    shop.says(&["up", "-d"]);
    // The volume that the file of this folder names belongs to another project.
    let (unrelated, kept) = (beside(&shop, "unrelated"), format!("{}-kept", shop.name));
    let file = json!({ "services": { "a": { "image": "x", "volumes": ["v:/v"] } }, "volumes": { "v": { "name": kept } } });
    fs::write(unrelated.join("compose.yaml"), file.to_string()).expect("written");
    assert_eq!(engine("POST", "/volumes/create", json!({ "Name": kept }).to_string().as_bytes()).0, 201);
    let down = output_of(shop.command(&["down", "-v", "-p", &shop.name]).current_dir(&unrelated));
    assert_eq!(engine("DELETE", &format!("/volumes/{kept}"), b"").0, 204, "it is still there");
    assert!(down.status.success() && listed(&shop).is_empty() && !has_volume(&shop), "{down:?}");

    shop.says(&["up", "-d"]);
    shop.save(&json!({ "services": { "db": { "image": "${MESITA_TEST_UNSET:?}" } } }));
    assert_eq!(shop.says(&["down", "-v"]), format!("stopped db\nremoved volume {}_data\n", shop.name));
    // The name of the folder could be that of another project.
    shop.save(&json!({ "name": "${MESITA_TEST_UNSET:?}", "services": {} }));
    let unknown = shop.run(&["down", "-v"]);
    assert!(unknown.status.code() == Some(2) && errors(&unknown).contains("--project-name"), "{unknown:?}");
}

#[test]
fn a_word_means_a_service_although_a_folder_or_a_program_has_its_name() {
    let Some(shop) = shop() else { return };
    let service = shop.service(SLEEP, json!({}));
    shop.save(&json!({ "services": { "web": service, "api": service, "other": service } }));
    fs::create_dir(shop.path().join("web")).expect("created");
    fs::write(shop.path().join("api"), b"\x7fELF\xff").expect("written");
    assert!(!shop.says(&["plan", "web", "api"]).contains("other"));
    shop.says(&["up", "-d", "web"]);
    shop.says(&["deploy", "api"]);
    assert_eq!(shop.says(&["ps", "-q"]), format!("/{0}/api\n/{0}/web\n", shop.name));
    let folder = shop.run(&["up", "-d", "web/"]);
    assert!(folder.status.code() == Some(2) && errors(&folder).contains("is a directory"), "{folder:?}");
}

#[test]
fn a_folder_without_latin_letters_asks_for_a_name() {
    let Some(shop) = shop() else { return };
    let folder = beside(&shop, "商店");
    let file = json!({ "services": { "web": shop.service(SLEEP, json!({})) } });
    fs::write(folder.join("compose.yaml"), file.to_string()).expect("written");
    for command in [&["up", "-d"][..], &["dev"], &["plan"], &["deploy"], &["run", "web"], &["down"]] {
        let refused = output_of(shop.command(command).current_dir(&folder));
        assert!(
            !refused.status.success() && errors(&refused).contains("--project-name"),
            "{command:?}: {refused:?}"
        );
    }
    says_in(&shop, &folder, &["up", "-d", "-p", &shop.name]);
    assert_eq!(says_in(&shop, &folder, &["run", "web", "echo", "found"]).0, "found\n");
    assert_eq!(says_in(&shop, &folder, &["down"]).0, "stopped web\n");
}

/// Runs a command on a terminal, at which a person types a line. Returns whether it succeeded.
fn on_terminal(mut command: Command, typed: &str) -> bool {
    let size = WindowSize { rows: 24, columns: 80 };
    let PseudoTerminal { mut person, programs, .. } = PseudoTerminal::open(size).expect("a terminal");
    start_on(&mut command, &programs).expect("a terminal");
    let mut started = Foreground(command.spawn().expect("the program runs"));
    writeln!(person, "{typed}").expect("typed");
    started.finish()
}

#[test]
fn a_person_confirms_the_loss_of_a_volume_or_a_secret() {
    let Some(shop) = shop() else { return };
    shop.says(&["up", "-d"]);
    shop.says(&["stop", "db"]);
    let volume = format!("{}_data", shop.name);
    let remove = || shop.command(&["volume", "rm", &volume]);
    assert!(!on_terminal(remove(), "no") && has_volume(&shop));
    assert!(on_terminal(remove(), &volume) && !has_volume(&shop));

    let set = || shop.says(&["secret", "set", "key", "--file", "compose.yaml"]);
    set();
    assert!(!on_terminal(shop.command(&["secret", "rm", "key"]), ""));
    assert_eq!(shop.says(&["secret", "ls", "-q"]), "key\n");
    assert!(on_terminal(shop.command(&["secret", "rm", "--yes", "key"]), ""));
    set();
    assert_eq!(shop.says(&["secret", "rm", "key"]), "removed secret key\n", "a script is not asked");
}
