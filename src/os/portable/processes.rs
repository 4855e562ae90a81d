//! Processes, as reported by the `sysinfo` crate.
//!
//! macOS hides the parent and start time of other users' processes, all exited processes, and the environment of
//! Apple's own binaries, such as `/bin/sh` (XNU, `sysctl_procargsx`).

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::time::Duration;

use nix::unistd::getpgid;
use sysinfo::{Pid, ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, Product, System, UpdateKind};

use super::needs_linux;
use crate::processes::{Details, Process, children_of_all};
use crate::users::{self, Account};

/// Does nothing: other systems stop all threads of a process at once.
pub(crate) fn stop_threads(_pid: i32) {}

/// Reads the state of a process; `None` if there is no such process.
#[must_use]
pub fn look(pid: i32) -> Option<Process> {
    read_one(pid, basics(), state_of)
}

/// Every process, in the order of their ids.
#[must_use]
pub fn snapshot() -> Vec<Process> {
    let mut all = read(ProcessesToUpdate::All, basics(), state_of);
    all.sort_by_key(|process| process.pid);
    all
}

/// The same text after every boot: start times count from 1970 here, so they stay valid when the system restarts.
#[must_use]
pub fn boot() -> String {
    "every-boot".to_owned()
}

/// Returns the value of the first of these variables that is in the environment with which a process was started.
/// `None` also if the system hides it.
#[must_use]
pub fn variable(pid: i32, names: &[&str]) -> Option<String> {
    read_one(pid, with_environment(), |process| first_variable(process, names))
}

/// The environment with which a process was started. It is empty if the system hides it.
///
/// # Errors
/// There is no such process.
pub fn environment(pid: i32) -> io::Result<Vec<(OsString, OsString)>> {
    let owned = |(name, value): (&OsStr, &OsStr)| (name.to_owned(), value.to_owned());
    read_one(pid, with_environment(), |process| Some(variables(process).map(owned).collect()))
        .ok_or_else(|| io::ErrorKind::NotFound.into())
}

/// Every process that was started with one of these variables and shows it, with the value of the first one.
#[must_use]
pub fn marked(names: &[&str]) -> Vec<(i32, String)> {
    read(ProcessesToUpdate::All, with_environment(), |process| {
        Some((id_of(process), first_variable(process, names)?))
    })
}

/// Reads the details of a process; `None` if there is no such process, or the system hides them.
#[must_use]
pub fn details(pid: i32) -> Option<Details> {
    let wanted = basics().with_user(UpdateKind::Always).with_cmd(UpdateKind::Always).with_cpu();
    read_one(pid, wanted, |process| {
        let command = process.cmd().join(OsStr::new(" ")).to_string_lossy().into_owned();
        Some(Details {
            account: Account { uid: **process.effective_user_id()?, gid: *process.effective_group_id()? },
            cpu_time: Duration::from_millis(process.accumulated_cpu_time()),
            command: if command.is_empty() { format!("[{}]", process.name().display()) } else { command },
        })
    })
}

/// Finds another process of this user whose program has this name. Blocks.
#[must_use]
pub fn find_program(name: &str, user: u32) -> Option<i32> {
    let found = read(ProcessesToUpdate::All, basics().with_user(UpdateKind::Always), |process| {
        let is_other = process.pid().as_u32() != std::process::id();
        (is_other && process.name() == name && **process.effective_user_id()? == user).then(|| id_of(process))
    });
    found.into_iter().min()
}

/// Whether a process exists. Without namespaces, all processes see the same files and processes.
#[must_use]
pub fn is_here(pid: i32) -> bool {
    look(pid).is_some()
}

/// Whether a process exists and has not ended.
#[must_use]
pub fn is_alive(pid: i32) -> bool {
    look(pid).is_some_and(|process| !process.ended)
}

/// Always false: containers run in a virtual machine, whose process ids mean nothing here.
#[must_use]
pub fn is_in_cgroup(_pid: u32, _name: &str) -> bool {
    false
}

/// Always false, see [`is_in_cgroup`].
#[must_use]
pub fn has_mount(_pid: u32, _name: &str) -> bool {
    false
}

/// Empty: only Linux lists the mounts of a process.
#[must_use]
pub fn own_mounts() -> String {
    String::new()
}

/// Always `None`, see [`is_in_cgroup`].
#[must_use]
pub fn root_of(_pid: u32, _group_name: &str) -> Option<PathBuf> {
    None
}

/// The id of a process that exists. Without namespaces, it has only one.
#[must_use]
pub fn innermost_id(pid: i32) -> Option<i32> {
    look(pid).map(|process| process.pid)
}

/// Direct children of this process.
#[must_use]
pub fn own_children() -> Vec<i32> {
    children_of_all().remove(&std::process::id().cast_signed()).unwrap_or_default()
}

/// A path by which other processes can open a pipe of this process.
///
/// # Errors
/// Always: pipes have no paths here.
pub fn path_of_pipe(_pipe: &OwnedFd) -> io::Result<PathBuf> {
    Err(needs_linux(
        "piping input into a process task",
        "have the command read from a file, or run it in a container",
    ))
}

/// Identifies the machine. The host name is only the second choice, because a Mac changes it with the network.
pub(crate) fn machine() -> String {
    Product::uuid().unwrap_or_else(crate::host::name)
}

/// Identifies the processes whose start times this process sees: those of its user.
pub(crate) fn scope() -> String {
    format!("user:[{}]", users::own().uid)
}

/// The name of the program of a process.
pub(super) fn program_of(pid: i32) -> Option<String> {
    read_one(pid, basics(), |process| Some(process.name().to_string_lossy().into_owned()))
}

/// Id, parent, name, state and start time. Threads do not count as processes.
pub(super) fn basics() -> ProcessRefreshKind {
    ProcessRefreshKind::nothing().without_tasks()
}

pub(super) fn read_one<T>(
    pid: i32,
    wanted: ProcessRefreshKind,
    convert: impl Fn(&sysinfo::Process) -> Option<T>,
) -> Option<T> {
    let pid = Pid::from_u32(u32::try_from(pid).ok().filter(|pid| *pid > 0)?);
    read(ProcessesToUpdate::Some(&[pid]), wanted, convert).pop()
}

/// Reads into a new `System`, because a used one keeps values of processes that have changed since.
fn read<T>(
    which: ProcessesToUpdate<'_>,
    wanted: ProcessRefreshKind,
    convert: impl Fn(&sysinfo::Process) -> Option<T>,
) -> Vec<T> {
    let mut system = System::new();
    system.refresh_processes_specifics(which, true, wanted);
    system.processes().values().filter_map(convert).collect()
}

fn with_environment() -> ProcessRefreshKind {
    basics().with_environ(UpdateKind::Always)
}

fn id_of(process: &sysinfo::Process) -> i32 {
    process.pid().as_u32().cast_signed()
}

fn state_of(process: &sysinfo::Process) -> Option<Process> {
    // To `getpgid`, the kernel's id 0 means this process.
    let pid = Some(id_of(process)).filter(|pid| *pid > 0)?;
    Some(Process {
        pid,
        parent: process.parent().map_or(0, |parent| parent.as_u32().cast_signed()),
        group: getpgid(Some(nix::unistd::Pid::from_raw(pid))).ok()?.as_raw(),
        start: process.start_time(),
        ended: matches!(process.status(), ProcessStatus::Zombie | ProcessStatus::Dead),
    })
}

fn variables(process: &sysinfo::Process) -> impl Iterator<Item = (&OsStr, &OsStr)> {
    process.environ().iter().filter_map(|one| {
        let mut parts = one.as_bytes().splitn(2, |byte| *byte == b'=').map(OsStr::from_bytes);
        parts.next().zip(parts.next())
    })
}

fn first_variable(process: &sysinfo::Process, names: &[&str]) -> Option<String> {
    let value_of = |wanted: &&str| variables(process).find(|(name, _)| name == wanted)?.1.to_str();
    names.iter().find_map(value_of).map(str::to_owned)
}
