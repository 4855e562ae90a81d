//! Tests `mesita dev --watch`: changed definitions are deployed, and changed files are synced to the containers.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::process::{Child, Output, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use serde_json::{Value, json};

use crate::compose_folder::ComposeFolder;
use crate::engine::{ContainerCleanup, Image};
use crate::support::{DEADLINE, end, lines_of, output_of, own_run_id, program, wait_for};

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// A `mesita dev --watch`. Dropping it ends the process.
struct Watching {
    child: Child,
    master: String,
    /// Lines that it prints for people.
    notes: mpsc::Receiver<String>,
}

impl Watching {
    /// Starts it in a folder, and waits until its services run.
    fn start(folder: &Path, arguments: &[&str]) -> Self {
        let free = "127.0.0.1:0";
        let mut child = program()
            .args(["dev", "--watch", "--json"])
            .args(["--master-addr", free, "--agent-addr", free, "--marathon-addr", free])
            .args(arguments)
            .current_dir(folder)
            .env("MESITA_RUN_ID", own_run_id())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the program starts");
        let stderr = child.stderr.take().expect("piped");
        let (sender, notes) = mpsc::channel();
        std::thread::spawn(move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                // The test may have dropped the receiver.
                let _ = sender.send(line);
            }
        });
        let lines = lines_of(&mut child);
        let mut watching = Self { child, master: String::new(), notes };
        let Ok(line) = lines.recv_timeout(DEADLINE) else {
            panic!("no ready line; it said {:?}", watching.notes.try_iter().collect::<Vec<_>>());
        };
        let ready: Value = serde_json::from_str(&line).expect("a JSON line");
        assert_eq!(ready["event"], "ready", "{line}");
        watching.master = ready["masters"][0].as_str().expect("a URL").to_owned();
        watching
    }

    fn cli(&self, arguments: &[&str]) -> Output {
        output_of(program().args(arguments).env("MESITA_ADDR", &self.master).stdin(Stdio::null()))
    }

    /// Waits until it prints a line with this text.
    fn says(&self, wanted: &str) {
        wait_for(&format!("the line {wanted:?}"), || {
            self.notes.try_iter().find(|line| line.contains(wanted))
        });
    }

    /// Waits until the running instances of a service have printed exactly this text.
    fn logs_are(&self, service: &str, wanted: &str) {
        wait_for(&format!("the output {wanted:?}"), || {
            (text(&self.cli(&["logs", service, "--no-prefix"]).stdout) == wanted).then_some(())
        });
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        end(&mut self.child);
    }
}

#[test]
fn a_changed_definition_is_deployed_and_a_mistake_is_only_reported() {
    let folder = tempfile::tempdir().expect("a directory");
    let save = |text: &str| fs::write(folder.path().join("web.json"), text).expect("written");
    let app =
        |word: &str| format!(r#"{{"id":"/web","cmd":"echo {word}; exec sleep 1000","cpus":0.01,"mem":8}}"#);
    save(&app("first"));
    let dev = Watching::start(folder.path(), &["web.json"]);
    dev.logs_are("web", "first\n");
    save(&app("second"));
    dev.says("/web: deploying its new definition");
    dev.logs_are("web", "second\n");

    save("{");
    dev.says("web.json");
    dev.says("the running services were left unchanged");
    dev.logs_are("web", "second\n");

    save(&format!("[{}]", app("third").replace("/web", "/site")));
    dev.says("/web: no longer defined");
    dev.logs_are("site", "third\n");
    dev.logs_are("web", "second\n");
}

#[test]
fn changed_files_are_copied_into_containers() {
    let Some(image) = Image::make() else { return };
    let _sweep = ContainerCleanup;
    let folder = tempfile::tempdir().expect("a directory");
    let page = folder.path().join("site/new/page");
    fs::create_dir(folder.path().join("site")).expect("created");
    let name = &image.name;
    // The image has no `rm`, which deletes files.
    let compose = format!(
        "name: {name}
services:
  web:
    image: {name}
    command: [sh, -c, 'busybox ln -s busybox /bin/rm; exec sleep 1000']
    develop:
      watch:
        - {{path: ./site, target: /www, action: sync, ignore: ['**/*.tmp']}}
"
    );
    fs::write(folder.path().join("compose.yaml"), compose).expect("written");
    let dev = Watching::start(folder.path(), &[]);
    let web = format!("{name}/web");
    let has = |wanted: Option<&str>| {
        wait_for(&format!("the page {wanted:?}"), || {
            let read = dev.cli(&["exec", &web, "cat", "/www/new/page"]);
            let found = read.status.success().then(|| text(&read.stdout));
            // Without the file, `cat` itself fails, and not the way into the container.
            let is_read = found.is_some() || read.status.code() == Some(1);
            (is_read && found.as_deref() == wanted).then_some(())
        });
    };
    fs::create_dir(page.parent().expect("a folder")).expect("created");
    fs::write(page.with_extension("tmp"), "ignored").expect("written");
    fs::write(&page, "one").expect("written");
    dev.says("web: copied 1 changed file");
    has(Some("one"));

    let restarted = dev.cli(&["restart", &web]);
    assert!(restarted.status.success(), "{}", text(&restarted.stderr));
    has(Some("one"));

    fs::remove_file(&page).expect("removed");
    dev.says("web: deleted 1 file");
    has(None);
}

#[test]
fn an_edit_reaches_an_unhealthy_service_of_a_project_that_is_already_running() {
    let Some(project) = ComposeFolder::new() else { return };
    fs::create_dir(project.path().join("site")).expect("created");
    let check = json!({ "test": "test -e /www/fixed", "interval": "1s", "start_period": "10m", "start_interval": "1s" });
    let develop = json!({ "watch": [{ "path": "./site", "target": "/www", "action": "sync" }] });
    let web = project.service("exec sleep 1000", json!({ "healthcheck": check, "develop": develop }));
    project.save(&json!({ "services": { "web": web } }));
    let started = output_of(&mut project.command(&["compose", "up", "--detach"]));
    assert!(started.status.success(), "{started:?}");

    let mut dev = project.command(&["dev", "--watch", "--json"]);
    let mut child = dev.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().expect("the program starts");
    let lines = lines_of(&mut child);
    let _dev = Watching { child, master: String::new(), notes: mpsc::channel().1 };
    let line = wait_for("the ready line", || {
        // The command may not be watching yet.
        fs::write(project.path().join("site/fixed"), "").expect("written");
        lines.recv_timeout(Duration::from_secs(1)).ok()
    });
    assert!(line.contains(r#""event":"ready""#), "{line}");
}

#[test]
fn a_service_that_has_restarted_with_a_file_does_not_need_the_original_any_more() {
    let Some(image) = Image::make() else { return };
    let _sweep = ContainerCleanup;
    let folder = tempfile::tempdir().expect("a directory");
    let path = |name: &str| folder.path().join(name);
    let name = &image.name;
    let compose = format!(
        "name: {name}
services:
  web:
    image: {name}
    command: [sleep, '1000']
    stop_grace_period: 0s
    develop:
      watch: [{{path: ./site, target: /www, action: sync+restart}}]
"
    );
    fs::write(path("compose.yaml"), compose).expect("written");
    fs::create_dir(path("site")).expect("created");
    let dev = Watching::start(folder.path(), &[]);
    let web = format!("{name}/web");
    let page = || text(&dev.cli(&["exec", &web, "cat", "/www/page"]).stdout);
    for content in ["one", "two"] {
        fs::write(path("site/page"), content).expect("written");
        wait_for(content, || (page() == content).then_some(()));
    }
    let definition = text(&dev.cli(&["export", &web]).stdout);
    assert!(definition.contains("/www/page") && !definition.contains("site/page"), "{definition}");
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("changed");
}

/// Creates files, and folders for the names that end with a slash.
fn create_in(folder: &Path, names: &[&str]) {
    for name in names {
        let (path, is_folder) = (folder.join(name), name.ends_with('/'));
        if is_folder { fs::create_dir(&path) } else { fs::write(&path, name) }.expect("created");
        chmod(&path, if is_folder { 0o755 } else { 0o644 });
    }
}

#[test]
fn the_target_stays_equal_to_the_source() {
    let Some(image) = Image::make() else { return };
    let _sweep = ContainerCleanup;
    let folder = tempfile::tempdir().expect("a directory");
    let path = |name: &str| folder.path().join(name);
    let create = |names: &[&str]| create_in(folder.path(), names);
    create(&["src/", "src/a", "src/b/", "src/b/x", "src/c/", "src/c/old", "src/d/", "src/d/x", "src/kept"]);
    create(&["src/cache/", "next/", "next/new"]);
    let name = &image.name;
    let compose = format!(
        "name: {name}
services:
  web:
    image: {name}
    user: '70:71'
    command: [sleep, '1000']
    stop_grace_period: 0s
    develop:
      watch: [{{path: ./src, target: /www/app, action: sync, initial_sync: true, ignore: [./cache]}}]
"
    );
    fs::write(path("compose.yaml"), compose).expect("written");
    let dev = Watching::start(folder.path(), &[]);
    let web = format!("{name}/web");
    let shell = |script: &str| text(&dev.cli(&["exec", "--user", "0", &web, "sh", "-c", script]).stdout);
    let becomes = |wanted: &[&str]| {
        let script =
            "cd /www/app && busybox find * | busybox sort | busybox xargs busybox stat -c '%n %A %u:%g'";
        wait_for(&format!("the files {wanted:?}"), || {
            shell(script).lines().eq(wanted.iter().copied()).then_some(())
        });
    };
    dev.says("web: copied 5 changed files");
    shell("busybox ln -s busybox /bin/rm; busybox chown 9:9 /www/app/kept /www/app/c");

    fs::remove_file(path("src/a")).expect("removed");
    create(&["src/a/", "src/a/inner", "src/empty/", "src/cache/junk"]);
    fs::remove_dir_all(path("src/b")).expect("removed");
    symlink("a", path("src/b")).expect("linked");
    fs::rename(path("src/c"), path("away")).expect("renamed");
    fs::rename(path("src/d"), path("src/e")).expect("renamed");
    fs::rename(path("next"), path("src/d")).expect("renamed");
    chmod(&path("src/kept"), 0o600);
    let mut wanted = vec![
        "a drwxr-xr-x 70:71",
        "a/inner -rw-r--r-- 70:71",
        "b lrwxrwxrwx 70:71",
        "d drwxr-xr-x 70:71",
        "d/new -rw-r--r-- 70:71",
        "e drwxr-xr-x 70:71",
        "e/x -rw-r--r-- 70:71",
        "empty drwxr-xr-x 70:71",
        "kept -rw------- 9:9",
    ];
    becomes(&wanted);

    fs::remove_file(path("src/b")).expect("removed");
    create(&["src/b/"]);
    fs::remove_dir(path("src/empty")).expect("removed");
    create(&["src/empty"]);
    fs::rename(path("src/e/x"), path("src/e/y")).expect("renamed");
    chmod(&path("src/d"), 0o700);
    (wanted[2], wanted[3]) = ("b drwxr-xr-x 70:71", "d drwx------ 70:71");
    (wanted[6], wanted[7]) = ("e/y -rw-r--r-- 70:71", "empty -rw-r--r-- 70:71");
    becomes(&wanted);
}
