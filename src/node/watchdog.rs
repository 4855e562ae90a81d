//! Cleans up after a cluster whose program exits without stopping it.
//!
//! The watchdog is a second process of the same binary, so tests do not need a `mesita` binary. It reads from a pipe
//! that the cluster's owner holds open. A byte dismisses the watchdog; end-of-file without a byte means that the
//! program has exited. If the cluster has virtual hosts, the watchdog's standard output is their user namespace, by which
//! it finds all their processes.

use std::ffi::OsString;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use mesita_agent::containerizer::Leftovers;
use mesita_api::config::Executor;
use mesita_os::owner::{self, Owner};
use mesita_os::{namespaces, second_process};

use crate::{DirectoryUse, Node, reap_directories, reap_processes};

/// Turns a process into a watchdog. The value is [`WITH_CONTAINERS`] or [`WITHOUT_CONTAINERS`], followed by the data
/// directory.
const VARIABLE: &str = "MESITA_WATCHDOG";
const WITH_CONTAINERS: &str = "docker:";
const WITHOUT_CONTAINERS: &str = "process:";
/// A killed process closes its pipes before all its threads have exited.
const END_CHECK_INTERVAL: Duration = Duration::from_millis(10);
const MAX_END_CHECKS: u32 = 1_000;

/// The watchdog of a running cluster.
#[derive(Debug)]
pub struct Watchdog(Child);

impl Watchdog {
    /// `entry` is the function that calls [`watch_if_asked`] when the program starts. Returns `None` if the cluster needs no
    /// watchdog, or cannot have one.
    pub fn start(node: &Node, executor: Executor, entry: fn()) -> Option<Self> {
        let mut argument = OsString::from(match executor {
            Executor::Fake => return None,
            Executor::Process if node.machines().is_some() => WITHOUT_CONTAINERS,
            // The process executor also runs the tasks that have an image.
            Executor::Process | Executor::Docker => WITH_CONTAINERS,
        });
        argument.push(node.data_dir());
        let output = match node.machines() {
            Some(machines) => machines.user_namespace().map(Stdio::from).map_err(io::Error::other),
            None => Ok(Stdio::null()),
        };
        match output.and_then(|output| second_process::start(entry, VARIABLE, &argument, output)) {
            Ok(child) => Some(Self(child)),
            Err(error) => {
                tracing::warn!(%error, "cannot start the watchdog; if this program is killed, its tasks keep running until \
                     you run `mesita reap`");
                None
            }
        }
    }

    /// Tells the watchdog that the cluster has stopped normally, and waits for the watchdog to exit.
    pub fn dismiss(mut self) {
        let told = self.0.stdin.take().map_or(Ok(()), |mut pipe| pipe.write_all(b"."));
        let ended = self.0.wait();
        if let Err(error) = told.and(ended) {
            tracing::debug!(%error, "the watchdog exited early");
        }
    }
}

/// Runs the watchdog and exits, if this process was started as one. `remove_projects` gets the cluster's data directory, and
/// removes what its Compose projects have left after their containers are gone.
pub fn watch_if_asked(remove_projects: impl AsyncFnOnce(&Path) -> io::Result<()>) {
    let Some(argument) = second_process::argument(VARIABLE) else { return };
    let argument = argument.to_string_lossy();
    let (has_containers, data_dir) = match argument.strip_prefix(WITH_CONTAINERS) {
        Some(data_dir) => (true, data_dir),
        None => (false, argument.trim_start_matches(WITHOUT_CONTAINERS)),
    };
    let is_dismissed = io::stdin().read_exact(&mut [0]).is_ok();
    // Nobody is left to read an error. The next test, or `mesita reap`, finds what stays.
    let has_failed = !is_dismissed && clean_up(data_dir.into(), has_containers, remove_projects).is_err();
    second_process::exit(has_failed.into());
}

fn clean_up(
    data_dir: PathBuf,
    has_containers: bool,
    remove_projects: impl AsyncFnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let killed = namespaces::kill_all_in(io::stdout().as_fd());
    let here = owner::place();
    for _ in (0..MAX_END_CHECKS).take_while(|_| owner::look(&data_dir, &here) == Owner::Runs) {
        std::thread::sleep(END_CHECK_INTERVAL);
    }
    // A later cluster may have taken the directory over. These locks keep one from doing so meanwhile.
    let DirectoryUse::Stopped(_locks) = DirectoryUse::check(&data_dir).map_err(io::Error::other)? else {
        return Ok(());
    };
    let leftovers = Leftovers::StoppedNode(data_dir.clone());
    let ended = reap_processes(&leftovers, false);
    let _removed_groups = mesita_os::cgroup::end_dead(false);
    // If this fails, the directory is kept: the containers may still use it, and the next cleanup finds them through it.
    if has_containers {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            #[cfg(feature = "docker")]
            {
                let reaper = mesita_docker::containerizer::Reaper::default();
                let reaped = Box::pin(reaper.reap(&leftovers, false)).await.map_err(io::Error::other)?;
                if reaped.without_engine.is_some() {
                    return Ok(());
                }
                if !reaped.problems.is_empty() {
                    return Err(io::Error::other(reaped.problems.join("; ")));
                }
            }
            Box::pin(remove_projects(&data_dir)).await
        })?;
    }
    killed?;
    ended?;
    match reap_directories(Some(&data_dir), false).pop() {
        Some((_, Some(problem))) => Err(io::Error::other(problem)),
        _ => Ok(()),
    }
}
