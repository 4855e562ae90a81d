//! Process trees, read from `/proc`.

use std::ffi::OsString;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;
use std::{fs, io};

use crate::processes::{Details, Process, children_of_all};
use crate::users::Account;

/// The kernel's unit of processor time in `/proc`, which is the same on all common processors.
pub(super) const CLOCK_TICK: Duration = Duration::from_millis(10);
/// Checks for the environment of a process that loads a program, and the pause between them. That usually takes less than a
/// millisecond. After the last check, the environment counts as empty.
const LOADING_CHECKS: (usize, Duration) = (2_000, Duration::from_millis(1));

/// Sends SIGSTOP to each thread of a process. Linux delivers a signal for the process to only one thread, and on a busy
/// machine, the others keep running until that one is scheduled.
#[expect(unsafe_code, reason = "nix has no tgkill")]
pub(crate) fn stop_threads(pid: i32) {
    // A process that has exited has no threads.
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    for thread in threads.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok()) {
        // SAFETY: the call takes no pointers. It fails only if the thread has exited or belongs to another user.
        unsafe { nix::libc::syscall(nix::libc::SYS_tgkill, pid, thread, nix::libc::SIGSTOP) };
    }
}

/// Every process id, in ascending order.
pub(super) fn all() -> Vec<i32> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).collect()
}

/// The content of `/proc/PID/stat`.
pub(super) struct ProcessStat(String);

impl ProcessStat {
    /// `None` if there is no such process.
    pub(super) fn read(pid: i32) -> Option<Self> {
        fs::read_to_string(format!("/proc/{pid}/stat")).ok().map(Self)
    }

    /// The name of the program. It stands in parentheses, and may contain anything.
    fn name(&self) -> Option<&str> {
        Some(self.0.rsplit_once(") ")?.0.split_once('(')?.1)
    }

    /// A field after the name, by its number in proc(5). The first one is the state, with number 3.
    pub(super) fn field<T: FromStr>(&self, number: usize) -> Option<T> {
        self.0.rsplit_once(") ")?.1.split_whitespace().nth(number.checked_sub(3)?)?.parse().ok()
    }
}

/// Reads the state of a process; `None` if there is no such process.
#[must_use]
pub fn look(pid: i32) -> Option<Process> {
    let stat = ProcessStat::read(pid)?;
    Some(Process {
        pid,
        parent: stat.field(4)?,
        group: stat.field(5)?,
        start: stat.field(22)?,
        ended: matches!(stat.field(3)?, 'Z' | 'X'),
    })
}

/// Every process.
#[must_use]
pub fn snapshot() -> Vec<Process> {
    all().into_iter().filter_map(look).collect()
}

/// Identifies the current boot of the system. Process ids and start times are valid only within one boot.
#[must_use]
pub fn boot() -> String {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    text.trim().to_owned()
}

/// Reads the environment of a process. The kernel shows none, or a part, while the process loads another program, so this
/// waits until that is done.
fn read_environment(pid: i32) -> io::Result<Vec<u8>> {
    let read = || fs::read(format!("/proc/{pid}/environ"));
    let environment = read()?;
    if environment.ends_with(&[0]) {
        return Ok(environment);
    }
    let (checks, pause) = LOADING_CHECKS;
    for _ in (0..checks).take_while(|_| is_loading(pid)) {
        std::thread::sleep(pause);
    }
    read()
}

/// Whether a process is in the middle of `execve`: it has memory, but no code yet (proc(5): `vsize`, `startcode`).
fn is_loading(pid: i32) -> bool {
    let Some(stat) = ProcessStat::read(pid) else { return false };
    stat.field::<u64>(23).is_some_and(|size| size != 0) && stat.field::<u64>(26) == Some(0)
}

/// Returns the value of the first of these variables that is in the environment with which a process was started.
/// `None` also if this process may not read it.
#[must_use]
pub fn variable(pid: i32, names: &[&str]) -> Option<String> {
    let environment = read_environment(pid).ok()?;
    names.iter().find_map(|name| {
        environment.split(|byte| *byte == 0).find_map(|one| {
            let value = std::str::from_utf8(one).ok()?.strip_prefix(*name)?.strip_prefix('=')?;
            Some(value.to_owned())
        })
    })
}

/// The environment with which a process was started.
///
/// # Errors
/// There is no such process, or this process may not read its environment.
pub fn environment(pid: i32) -> io::Result<Vec<(OsString, OsString)>> {
    let text = read_environment(pid)?;
    let variables = text.split(|byte| *byte == 0).filter_map(|one| {
        let end_of_name = one.iter().position(|byte| *byte == b'=')?;
        let (name, value) = (one.get(..end_of_name)?, one.get(end_of_name + 1..)?);
        Some((OsString::from_vec(name.to_vec()), OsString::from_vec(value.to_vec())))
    });
    Ok(variables.collect())
}

/// Reads the details of a process; `None` if there is no such process.
#[must_use]
pub fn details(pid: i32) -> Option<Details> {
    let (status, stat) = (fs::read_to_string(format!("/proc/{pid}/status")).ok()?, ProcessStat::read(pid)?);
    // The real, the effective and two more ids.
    let effective = |name: &str| -> Option<u32> {
        status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().nth(1)?.parse().ok()
    };
    let arguments = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let command = String::from_utf8_lossy(&arguments).trim_end_matches('\0').replace('\0', " ");
    // A process that has ended has only its name left.
    let name = stat.name()?;
    Some(Details {
        account: Account { uid: effective("Uid:")?, gid: effective("Gid:")? },
        cpu_time: CLOCK_TICK * stat.field::<u32>(14)?.saturating_add(stat.field(15)?),
        command: if command.is_empty() { format!("[{name}]") } else { command },
    })
}

/// Finds another process of this user whose program has this name. Every user may read both, also of processes whose
/// files are hidden. Blocks.
#[must_use]
pub fn find_program(name: &str, user: u32) -> Option<i32> {
    let own = i32::try_from(std::process::id()).ok();
    all().into_iter().filter(|pid| Some(*pid) != own).find(|pid| {
        fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|found| found.trim_end() == name)
            && details(*pid).is_some_and(|details| details.account.uid == user)
    })
}

/// Every process that was started with one of these variables, with the value of the first one.
#[must_use]
pub fn marked(names: &[&str]) -> Vec<(i32, String)> {
    all().into_iter().filter_map(|pid| Some((pid, variable(pid, names)?))).collect()
}

/// Whether a process sees the same files and the same processes as this one.
#[must_use]
pub fn is_here(pid: i32) -> bool {
    let of = |pid: &str, kind: &str| fs::read_link(format!("/proc/{pid}/ns/{kind}")).ok();
    ["mnt", "pid"].iter().all(|kind| {
        let own = of("self", kind);
        own.is_some() && own == of(&pid.to_string(), kind)
    })
}

/// Whether a process is in a control group whose name contains `name`.
#[must_use]
pub fn is_in_cgroup(pid: u32, name: &str) -> bool {
    !name.is_empty()
        && fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|text| text.contains(name))
}

/// Whether a thread of a process runs. One whose main thread has exited looks ended, although the others go on.
#[must_use]
pub fn is_alive(pid: i32) -> bool {
    let has_other_threads =
        || fs::read_dir(format!("/proc/{pid}/task")).is_ok_and(|threads| threads.count() > 1);
    look(pid).is_some_and(|process| !process.ended || has_other_threads())
}

/// The id of a process in its own, innermost PID namespace.
#[must_use]
pub fn innermost_id(pid: i32) -> Option<i32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("NSpid:"))?.split_whitespace().last()?.parse().ok()
}

/// Direct children of this process.
#[must_use]
pub fn own_children() -> Vec<i32> {
    let own = std::process::id();
    let Ok(text) = fs::read_to_string(format!("/proc/self/task/{own}/children")) else {
        return children_of_all().remove(&i32::try_from(own).unwrap_or(0)).unwrap_or_default();
    };
    text.split_whitespace().filter_map(|pid| pid.parse().ok()).collect()
}

/// Whether a process has a mount whose description contains `name`.
#[must_use]
pub fn has_mount(pid: u32, name: &str) -> bool {
    !name.is_empty()
        && fs::read_to_string(format!("/proc/{pid}/mountinfo")).is_ok_and(|text| text.contains(name))
}

/// The mounts of this process, in the format of `mountinfo` (proc(5)). Empty if the system does not show them.
#[must_use]
pub fn own_mounts() -> String {
    fs::read_to_string("/proc/self/mountinfo").unwrap_or_default()
}

/// A link to the root directory of a process. `None` unless the process is in a control group whose name contains
/// `group_name`.
#[must_use]
pub fn root_of(pid: u32, group_name: &str) -> Option<PathBuf> {
    is_in_cgroup(pid, group_name).then(|| PathBuf::from(format!("/proc/{pid}/root")))
}

/// A path by which other processes of this user can open a pipe of this process.
///
/// # Errors
/// Only on other systems than Linux.
pub fn path_of_pipe(pipe: &OwnedFd) -> io::Result<PathBuf> {
    Ok(PathBuf::from(format!("/proc/{}/fd/{}", std::process::id(), pipe.as_raw_fd())))
}

/// Identifies the machine.
pub(crate) fn machine() -> String {
    fs::read_to_string("/etc/machine-id").unwrap_or_default().trim().to_owned()
}

/// Identifies the processes and files that this process sees on its machine: its PID and mount namespaces.
pub(crate) fn scope() -> String {
    let of = |kind: &str| fs::read_link(format!("/proc/self/ns/{kind}")).unwrap_or_default();
    format!("{} {}", of("pid").display(), of("mnt").display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_has_its_variables_from_the_moment_of_its_start() {
        // `spawn` returns while the kernel still loads the program.
        for _ in 0..200 {
            let mut child =
                std::process::Command::new("sleep").arg("1000").env("MARK", "x").spawn().expect("it starts");
            let found = variable(i32::try_from(child.id()).expect("an id"), &["MARK"]);
            child.kill().and_then(|()| child.wait()).expect("it ends");
            assert_eq!(found.as_deref(), Some("x"));
        }
    }
}
