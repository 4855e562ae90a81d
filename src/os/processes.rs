//! Processes and process trees.

use std::collections::BTreeMap;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;

pub use crate::system::orphans::kill_and_reap;
pub use crate::system::processes::{
    boot, details, environment, find_program, has_mount, innermost_id, is_alive, is_here, is_in_cgroup, look,
    marked, own_children, own_mounts, path_of_pipe, root_of, snapshot, variable,
};
use crate::users::Account;

/// A process, as it was when [`look`] read its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process {
    /// Its id, which another process may have after its end.
    pub pid: i32,
    /// Its parent.
    pub parent: i32,
    /// Its process group.
    pub group: i32,
    /// When the process was started, in clock ticks since the system's start (Linux) or in seconds since 1970. Together
    /// with the id this identifies a process within one [`boot`].
    pub start: u64,
    /// The process has ended, and its parent has not reaped it yet.
    pub ended: bool,
}

impl Process {
    /// Its current state. `None` once it has been reaped, even if another process has its ID.
    #[must_use]
    pub fn refreshed(&self) -> Option<Self> {
        look(self.pid).filter(|process| process.start == self.start)
    }
}

/// What people want to know about a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Details {
    /// The user and group whose rights it has.
    pub account: Account,
    /// Processor time that it has used.
    pub cpu_time: Duration,
    /// Its program and arguments, separated by spaces.
    pub command: String,
}

/// Children of every process.
#[must_use]
pub fn children_of_all() -> BTreeMap<i32, Vec<i32>> {
    let mut children: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    for process in snapshot() {
        children.entry(process.parent).or_default().push(process.pid);
    }
    children
}

/// All descendants of a process, without itself.
#[must_use]
pub fn descendants(root: i32) -> Vec<i32> {
    descendants_of_all(&[root])
}

/// All descendants of these processes.
#[must_use]
pub fn descendants_of_all(roots: &[i32]) -> Vec<i32> {
    if roots.is_empty() {
        return Vec::new();
    }
    let mut children = children_of_all();
    let mut found = Vec::new();
    let mut waiting = roots.to_vec();
    while let Some(pid) = waiting.pop() {
        for child in children.remove(&pid).unwrap_or_default() {
            found.push(child);
            waiting.push(child);
        }
    }
    found
}

/// Sends a signal to a process; one that has ended is no error.
pub fn signal(pid: i32, signal: Signal) {
    // ESRCH means that the process has ended. EPERM happens only with children that changed their user, which this
    // process cannot signal at all.
    let _ = kill(Pid::from_raw(pid), signal);
    if signal == Signal::SIGSTOP {
        crate::system::processes::stop_threads(pid);
    }
}

/// Sends a signal to a process group; one that has ended is no error.
pub fn signal_group(pgid: i32, signal: Signal) {
    // The errors are harmless, as in `signal`.
    let _ = killpg(Pid::from_raw(pgid), signal);
}

/// Kills the process group of a process that leads one, and all descendants of the process.
///
/// # Errors
/// The group has ended (`ESRCH`), or belongs to another user (`EPERM`).
pub fn kill_tree(leader: i32) -> Result<(), Errno> {
    let below = descendants(leader);
    let killed = killpg(Pid::from_raw(leader), Signal::SIGKILL);
    below.into_iter().for_each(|pid| signal(pid, Signal::SIGKILL));
    killed
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_program_is_found_by_its_name_and_its_user() {
        let cat = Command::new("cat").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = cat.expect("it starts");
        // `spawn` can return before the kernel has given the process its name. It has the name once it answers.
        child.stdin.as_mut().expect("a pipe").write_all(b"x").expect("it reads");
        child.stdout.as_mut().expect("a pipe").read_exact(&mut [0]).expect("it answers");
        let user = crate::users::own().uid;
        let found = [user, u32::MAX - 1].map(|user| find_program("cat", user).is_some());
        child.kill().and_then(|()| child.wait()).expect("it ends");
        assert_eq!(found, [true, false]);
    }

    #[test]
    fn the_details_and_the_environment_of_this_process() {
        let own = i32::try_from(std::process::id()).expect("an id");
        let details = details(own).expect("it runs");
        assert_eq!(details.account, crate::users::own());
        let program = std::env::args().next().expect("a program");
        assert!(details.command.starts_with(&program), "{details:?}");
        let path = std::env::var_os("PATH").expect("a path");
        assert!(environment(own).expect("ours").contains(&("PATH".into(), path)));
        assert!(super::details(i32::MAX).is_none() && environment(i32::MAX).is_err());
    }
}
