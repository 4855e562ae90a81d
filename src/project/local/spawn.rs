//! Starts the process of a project's cluster in the background. `cli::own_cluster::background` is what that process does.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use mesita_client::local::clusters::{self, RunningCluster};
use mesita_client::{ClientError, Result};
use mesita_os::files::private_options;
use mesita_os::processes;
use nix::sys::signal::Signal;

use crate::local::project_state::{ProjectState, last_lines};

/// Interval between checks whether the new cluster is ready.
const START_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Number of lines of its log that are shown if a cluster does not start.
const SHOWN_LOG_LINES: usize = 10;

/// Starts a cluster for the project in a process of its own, and waits until it is ready. If an earlier one was killed,
/// or the machine was restarted, the new one continues with its data. The caller must hold the project's lock. If
/// `ends_if_unused`, the cluster ends unless it has services when the caller releases that lock.
///
/// # Errors
/// The process cannot be started, ends, or is not ready in time.
pub async fn start_cluster(
    state: &ProjectState,
    ends_if_unused: bool,
    timeout: Duration,
) -> Result<RunningCluster> {
    let project = &state.project;
    state.create()?;
    let failed =
        |problem: std::io::Error| ClientError::new(format!("the cluster cannot be started: {problem}"));
    let log = private_options().create(true).append(true).open(state.log()).map_err(failed)?;
    let log_begin = log.metadata().map_err(failed)?.len();
    let child = Command::new(own_program()?)
        .arg("dev")
        .arg(format!("--background={}", project.name.as_deref().unwrap_or_default()))
        .args(ends_if_unused.then_some("--end-if-unused"))
        .arg("--data-dir")
        .arg(state.data_dir())
        .current_dir(if project.folder.is_dir() { &project.folder } else { Path::new("/") })
        .stdin(Stdio::null())
        .stdout(log.try_clone().map_err(failed)?)
        .stderr(log)
        .spawn()
        .map_err(failed)?;
    let mut starting = StartingProcess(Some(child));
    let ready = tokio::time::timeout(timeout, starting.wait_until_ready()).await;
    let problem = match ready {
        Ok(Ok(cluster)) => {
            state.record_start()?;
            starting.0 = None;
            return Ok(cluster);
        }
        Ok(Err(problem)) => problem,
        Err(_) => format!("it was not ready after {} s", timeout.as_secs()),
    };
    let log = last_lines(&state.log(), log_begin, SHOWN_LOG_LINES);
    Err(ClientError::new(format!("the cluster of {} did not start: {problem}\n{log}", project.title()))
        .hint(format!("its log is {}", state.log().display())))
}

/// The path of this program, for other processes that start it again: agents as the launcher, `up` as a cluster.
///
/// # Errors
/// The system does not know the path.
pub fn own_program() -> Result<PathBuf> {
    std::env::current_exe()
        .map_err(|error| ClientError::new(format!("the path of this program is unknown: {error}")))
}

/// The process of a cluster that is not ready yet. Dropping this value asks the process to end.
struct StartingProcess(Option<Child>);

impl StartingProcess {
    /// Waits until the cluster has announced itself. The error says how the process ended before that.
    async fn wait_until_ready(&mut self) -> Result<RunningCluster, String> {
        let Some(child) = &mut self.0 else { return Err("there is no process".to_owned()) };
        let pid = i32::try_from(child.id()).unwrap_or_default();
        loop {
            if let Some(cluster) = clusters::list().into_iter().find(|cluster| cluster.process.pid == pid) {
                return Ok(cluster);
            }
            match child.try_wait() {
                Ok(None) => tokio::time::sleep(START_POLL_INTERVAL).await,
                Ok(Some(status)) => {
                    self.0 = None;
                    return Err(format!("its process ended with {status}"));
                }
                Err(error) => return Err(error.to_string()),
            }
        }
    }
}

impl Drop for StartingProcess {
    fn drop(&mut self) {
        if let Some(pid) = self.0.as_ref().and_then(|child| i32::try_from(child.id()).ok()) {
            processes::signal(pid, Signal::SIGTERM);
        }
    }
}
