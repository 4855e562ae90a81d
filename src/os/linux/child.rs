//! Sets up a child process's cgroups, user and parent.

use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::fcntl::{OFlag, open};
use nix::sys::prctl::{set_child_subreaper, set_pdeathsig};
use nix::sys::resource::Resource;
use nix::sys::signal::Signal;
use nix::sys::stat::Mode;
use nix::unistd::{Gid, Uid, getppid, read, setgid, setgroups, setuid, write};

use crate::users::Account;

/// Whether [`adopt_orphans`] has an effect on this system.
pub const CAN_ADOPT_ORPHANS: bool = true;

/// Makes this process the parent of its descendants whose own parents end.
///
/// # Errors
/// The system refused.
pub fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(true)?)
}

/// Makes the child as likely to be killed for lack of memory as any process, even if its parent is protected.
fn drop_memory_protection() -> nix::Result<()> {
    let score = open(c"/proc/self/oom_score_adj", OFlag::O_RDWR | OFlag::O_CLOEXEC, Mode::empty())?;
    let mut sign = [0];
    read(&score, &mut sign)?;
    if sign == *b"-" {
        write(&score, b"0")?;
    }
    Ok(())
}

/// Lets the child enter control groups and switch to a user.
#[expect(unsafe_code, reason = "code between fork and exec")]
pub(crate) fn enter(command: &mut Command, entrances: Vec<File>, account: Option<Account>) {
    let prepare = move || {
        // A sandbox may have no /proc, and the task must run in any case.
        let _ = drop_memory_protection();
        // Enter the groups before the switch of users, because the task's user may not change them.
        for entrance in &entrances {
            write(entrance, b"0")?;
        }
        if let Some(account) = account {
            setgroups(&[])?;
            setgid(Gid::from_raw(account.gid))?;
            setuid(Uid::from_raw(account.uid))?;
        }
        Ok(())
    };
    // SAFETY: the closure makes a few system calls and allocates nothing.
    unsafe {
        command.pre_exec(prepare);
    }
}

/// Lets the kernel kill the child when the calling thread ends. Call it after [`enter`].
#[expect(unsafe_code, reason = "code between fork and exec")]
pub(crate) fn die_with_us(command: &mut Command) {
    let parent = nix::unistd::getpid();
    let prepare = move || {
        // After the switch of users, which would clear it.
        set_pdeathsig(Signal::SIGKILL)?;
        // A parent that died before this call caused no signal.
        if getppid() == parent { Ok(()) } else { Err(io::Error::from(io::ErrorKind::BrokenPipe)) }
    };
    // SAFETY: the closure makes two system calls and allocates nothing. It runs after that of `enter`.
    unsafe {
        command.pre_exec(prepare);
    }
}

/// The resource limit with this name, among those that not all systems have.
pub(crate) fn own_resource(name: &str) -> Option<Resource> {
    Some(match name {
        "LOCKS" => Resource::RLIMIT_LOCKS,
        "MEMLOCK" => Resource::RLIMIT_MEMLOCK,
        "MSGQUEUE" => Resource::RLIMIT_MSGQUEUE,
        "NICE" => Resource::RLIMIT_NICE,
        "NPROC" => Resource::RLIMIT_NPROC,
        "RSS" => Resource::RLIMIT_RSS,
        "RTPRIO" => Resource::RLIMIT_RTPRIO,
        "RTTIME" => Resource::RLIMIT_RTTIME,
        "SIGPENDING" => Resource::RLIMIT_SIGPENDING,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root; scripts/test.sh runs it as root"]
    fn as_root_a_task_does_not_inherit_the_protection_from_the_oom_killer() {
        let score_of_child = |own: &str| {
            std::fs::write("/proc/self/oom_score_adj", own).expect("written");
            let mut command = Command::new("cat");
            enter(command.arg("/proc/self/oom_score_adj"), Vec::new(), None);
            String::from_utf8(command.output().expect("an output").stdout).expect("a number")
        };
        // Root in a container may not lower its score.
        if std::fs::write("/proc/self/oom_score_adj", "-500").is_ok() {
            assert_eq!(score_of_child("-500"), "0\n");
        }
        assert_eq!(score_of_child("200"), "200\n");
    }
}
