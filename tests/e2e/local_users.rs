//! Checks that other users of the machine can run their tasks, and nothing else.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::json;

use crate::harness::needs::is_root;
use crate::nodes::{Node, command};
use crate::support::{Dev, wait_for};

/// User and group `nobody`, as Debian has them.
const NOBODY: u32 = 65_534;

/// Everything below a directory, itself included. Links are not followed.
pub(crate) fn all_below(directory: &Path, found: &mut Vec<PathBuf>) {
    found.push(directory.to_owned());
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            all_below(&entry.path(), found);
        } else {
            found.push(entry.path());
        }
    }
}

/// Returns the paths that the user `nobody` may read or write.
fn open_to_nobody(paths: &[PathBuf]) -> String {
    let test = r#"for path in "$@"; do if [ -r "$path" ] || [ -w "$path" ]; then echo "$path"; fi; done"#;
    let mut command = Command::new("/bin/sh");
    command.args(["-c", test, "sh"]).args(paths).uid(NOBODY).gid(NOBODY).stdin(Stdio::null());
    let output = command.output().expect("a shell");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn a_local_user_reads_nothing_of_a_data_directory_and_runs_a_task_there() {
    if !is_root() {
        return;
    }
    let folder = tempfile::tempdir().expect("a directory");
    std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755)).expect("changed");
    let data = folder.path().join("data");
    let dev = Dev::start(&["--data-dir", data.to_str().expect("a path")]);
    let app = json!({
        "id": "/own", "user": "nobody", "cpus": 0.1, "mem": 32, "instances": 1,
        "cmd": "cd \"$MESOS_SANDBOX\" && id -un > name && mv name who && exec sleep 1000",
    });
    assert_eq!(dev.send("POST", "/v2/apps", &app).0, 201);
    let who = wait_for("the task's file in its sandbox", || {
        let mut all = Vec::new();
        all_below(&data, &mut all);
        all.into_iter().find(|path| path.ends_with("who"))
    });
    assert_eq!(std::fs::read_to_string(&who).expect("readable"), "nobody\n");
    let sandbox = who.parent().expect("a sandbox");
    assert_eq!(std::fs::metadata(sandbox).expect("there").uid(), NOBODY);

    let mut others = Vec::new();
    all_below(&data, &mut others);
    // The mode of a symbolic link has no meaning.
    others.retain(|path| !path.starts_with(sandbox) && !path.is_symlink());
    assert!(others.iter().any(|path| path.ends_with("registry/db")), "{others:?}");
    assert_eq!(open_to_nobody(&others), "", "open to every local user");
    // Check the modes themselves, too: a closed parent directory would hide a wrong one.
    for path in others {
        let mode = std::fs::symlink_metadata(&path).expect("there").mode() & 0o777;
        let is_on_the_way = sandbox.starts_with(&path);
        assert_eq!(mode & 0o077, if is_on_the_way { 0o011 } else { 0 }, "{}: {mode:o}", path.display());
    }
}

#[test]
fn users_of_tasks_can_pass_through_everything_that_a_node_creates() {
    let folder = tempfile::tempdir().expect("a directory");
    let data = folder.path().join("data");
    let mut command = command(&data, &["--bootstrap"]);
    std::fs::set_permissions(&data, std::fs::Permissions::from_mode(0o700)).expect("changed");
    // The node changes the mode only if it knows all files in the directory.
    let _node = Node::of(&data, &mut command);
    assert_eq!(std::fs::metadata(&data).expect("there").mode() & 0o777, 0o711);
}
