//! One replica of a program: starts its process, collects its output, and signals it.
//!
//! Each run has two threads. One is the parent of the process, so Linux kills the process if the test is killed. The
//! other reads the output, so a busy runtime never blocks the program.

use std::fs;
use std::io::{self, BufRead as _, BufReader, PipeReader, Read as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use mesita_base::time::Mono;
use mesita_os::namespaces::HostNamespaces;
use mesita_os::processes::Process;
use mesita_os::{ended, processes};
use nix::sys::signal::Signal;

use crate::command::Invocation;
use crate::core::addresses::host_name;
use crate::core::allowed_exit::{AllowedExit, is_fatal};
use crate::core::log::{Log, LogMark};
use crate::core::timeline::exit_of;
use crate::error::HostError;
use crate::readiness::Readiness;
use crate::shared::{History, Shared, lock};

/// Longer lines are split.
const MAX_LINE_BYTES: u64 = 1 << 20;
/// How long to wait for the last output after an exit. It takes this long only if a child outside the process group
/// still has the pipe open.
const LAST_OUTPUT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Definition {
    pub(crate) name: String,
    pub(crate) host: usize,
    pub(crate) invocation: Invocation,
    /// Relative paths and their contents.
    pub(crate) files: Vec<(PathBuf, String)>,
    pub(crate) readiness: Readiness,
    /// Whether an exit with code 0 is its expected end, because it has neither a port nor a readiness check.
    pub(crate) may_complete: bool,
    pub(crate) timeout: Duration,
}

#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) definition: Definition,
    pub(crate) log: Mutex<Log>,
    run: Mutex<Run>,
    /// The descendants of the main process when it was asked to exit. They cannot be found afterwards.
    last_descendants: Mutex<Vec<Process>>,
    /// The exit code of a crash that the test has not been told about. It is kept even if the replica restarts.
    unreported_crash: Mutex<Option<i32>>,
    /// Locked from the exit of the main process until that exit is recorded.
    cleanup: Mutex<()>,
    /// The position of the last line with the text that makes the replica ready. The log may have dropped that line.
    ready_line: Mutex<Option<LogMark>>,
}

/// The current or last run of a replica.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Run {
    pub(crate) phase: Phase,
    pub(crate) intent: Intent,
    pub(crate) allowed_exit: Option<AllowedExit>,
    pub(crate) is_paused: bool,
    /// Whether the main process has exited. The phase changes only once its children have ended too.
    pub(crate) has_exited: bool,
    pub(crate) started: Mono,
    pub(crate) log_start: LogMark,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    #[default]
    NotStarted,
    Running {
        pid: i32,
    },
    Exited {
        code: i32,
    },
}

/// What the test expects of a replica, and therefore what its exit means.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Intent {
    /// An exit without an [`AllowedExit`] is a crash.
    #[default]
    Run,
    /// A fault has ended it, and `wait_healthy` restarts it.
    Killed,
    /// The test has stopped it, and only `start` restarts it.
    Stopped,
    /// Its host has crashed.
    StartAtBoot,
}

impl Replica {
    pub(crate) fn new(definition: Definition) -> Self {
        Self {
            definition,
            log: Mutex::default(),
            run: Mutex::default(),
            last_descendants: Mutex::default(),
            unreported_crash: Mutex::default(),
            cleanup: Mutex::default(),
            ready_line: Mutex::default(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.definition.name
    }

    pub(crate) fn run(&self) -> Run {
        *lock(&self.run)
    }

    pub(crate) fn intent(&self) -> Intent {
        self.run().intent
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.run().phase, Phase::Running { .. })
    }

    /// One line for a report.
    pub(crate) fn describe(&self) -> String {
        let run = self.run();
        let state = match run.phase {
            Phase::NotStarted => "not started".to_owned(),
            Phase::Running { .. } if run.is_paused => "paused".to_owned(),
            Phase::Running { .. } => "running".to_owned(),
            Phase::Exited { code } => format!("exited with code {code}"),
        };
        format!("{} on {}: {state}", self.name(), host_name(self.definition.host))
    }

    /// Starts the process, unless it is running.
    pub(crate) fn start(self: &Arc<Self>, shared: &Shared) -> Result<(), HostError> {
        // The state stays locked, so that the host cannot crash or pause before the process is on it.
        let started = shared.with_state(|state| {
            let mut run = lock(&self.run);
            if matches!(run.phase, Phase::Running { .. }) {
                return Ok(Ok(()));
            }
            let host = state.machines[self.definition.host].running()?;
            shared.history.record(format!("starting {} on {}", self.name(), host_name(self.definition.host)));
            // The test may have wiped the replica's data.
            let directory = host.system.disk_outside().join(self.name());
            if !directory.exists() {
                create_files(&self.definition, &directory)
                    .map_err(HostError::cannot(format!("create the files of {}", self.name())))?;
            }
            let log_start = shared.history.mark();
            Ok(self.spawn(&host, &shared.history).map(|pid| {
                let started = shared.history.now();
                *run = Run { phase: Phase::Running { pid }, started, log_start, ..Run::default() };
            }))
        })?;
        started.map_err(|error| {
            let program = &self.definition.invocation.words[0];
            let remedy = match error.kind() {
                io::ErrorKind::NotFound => "; install it, or give its path",
                _ => "",
            };
            shared.failed(format!("cannot start {program:?} for {}: {error}{remedy}", self.name()))
        })
    }

    /// Returns the process ID.
    fn spawn(self: &Arc<Self>, host: &HostNamespaces, history: &Arc<History>) -> io::Result<i32> {
        let mut command = self.definition.invocation.command(host)?;
        mesita_os::child::begin_clean_and_die_with_us(&mut command, Vec::new(), None);
        let (output, writer) = io::pipe()?;
        command.stderr(writer.try_clone()?).stdout(writer);
        let output_ended = self.collect_output(output, Arc::clone(history))?;

        let (report_start, start) = mpsc::channel();
        let replica = Arc::clone(self);
        let history = Arc::clone(history);
        std::thread::Builder::new().name("mesita-replica".to_owned()).spawn(move || {
            if let Some(child) = spawn_and_report(command, &report_start) {
                replica.await_exit(child, &output_ended, &history);
            }
        })?;
        start.recv().map_err(io::Error::other)?
    }

    /// The returned channel closes at the end of the output.
    fn collect_output(
        self: &Arc<Self>,
        output: PipeReader,
        history: Arc<History>,
    ) -> io::Result<mpsc::Receiver<()>> {
        let (open, ended) = mpsc::channel();
        let replica = Arc::clone(self);
        std::thread::Builder::new().name("mesita-output".to_owned()).spawn(move || {
            let _open = open;
            let mut output = BufReader::new(output);
            let mut line = Vec::new();
            // A pipe reports no error other than an interruption, which `read_until` retries.
            while output
                .by_ref()
                .take(MAX_LINE_BYTES)
                .read_until(b'\n', &mut line)
                .is_ok_and(|bytes| bytes > 0)
            {
                let text = String::from_utf8_lossy(line.strip_suffix(b"\n").unwrap_or(&line)).into_owned();
                let mut log = lock(&replica.log);
                let entry = history.line(text);
                if matches!(&replica.definition.readiness, Readiness::Log(wanted) if entry.text.contains(wanted)) {
                    *lock(&replica.ready_line) = Some(entry.position);
                }
                log.push(entry);
                line.clear();
            }
        })?;
        Ok(ended)
    }

    fn await_exit(&self, mut child: Child, output_ended: &mpsc::Receiver<()>, history: &History) {
        // The status is lost only if other code in the test process has reaped the child.
        let code = child.wait().map_or(u8::MAX, ended::exit_code).into();
        let _cleanup = lock(&self.cleanup);
        // The cleanup below takes time, during which the test may stop a replica that has already crashed.
        let is_crash = self.classify_exit(code, history.now());
        let group = child.id().cast_signed();
        let mut left = std::mem::take(&mut *lock(&self.last_descendants));
        left.extend(processes::snapshot().into_iter().filter(|process| process.group == group));
        let zombies = processes::kill_and_reap(&left);
        // A process may have forked since the snapshot.
        processes::signal_group(group, Signal::SIGKILL);
        history.await_reaping(&zombies);
        if output_ended.recv_timeout(LAST_OUTPUT_TIMEOUT) == Err(mpsc::RecvTimeoutError::Timeout) {
            history.record(format!("a child process of {} is still running", self.name()));
        }
        let mut run = lock(&self.run);
        history.record(format!("{} {code}", exit_of(self.name())));
        if is_crash {
            *lock(&self.unreported_crash) = Some(code);
        }
        run.phase = Phase::Exited { code };
        run.is_paused = false;
    }

    /// Attributes an exit to a fault, if one explains it. Returns whether it is a crash.
    fn classify_exit(&self, code: i32, now: Mono) -> bool {
        let mut run = lock(&self.run);
        run.has_exited = true;
        let has_completed = code == 0 && self.definition.may_complete;
        match run.allowed_exit.filter(|allowed| allowed.explains_exit(code, now)) {
            _ if run.intent != Intent::Run => return is_fatal(code),
            None | Some(AllowedExit::FullDisk { .. }) if has_completed => {}
            Some(_) => run.intent = Intent::Killed,
            None => return true,
        }
        false
    }

    /// Blocks while an exit of the main process has not been recorded yet.
    pub(crate) fn await_cleanup(&self) {
        drop(lock(&self.cleanup));
    }

    /// Whether a run has logged the text that makes the replica ready.
    pub(crate) fn has_logged_ready_text(&self, run: Run) -> bool {
        lock(&self.ready_line).is_some_and(|position| position >= run.log_start)
    }

    /// Returns the exit code of a crash that the test has not been told about, and marks it as reported.
    pub(crate) fn take_crash(&self) -> Option<i32> {
        lock(&self.unreported_crash).take()
    }

    /// Declares that the test knows of the last exit. A replica that has crashed then stays down like a stopped one.
    pub(crate) fn accept_exit(&self) {
        let mut run = lock(&self.run);
        if self.take_crash().is_some() && matches!(run.phase, Phase::Exited { .. }) {
            run.intent = Intent::Stopped;
        }
    }

    /// Declares that the running process may exit because of a fault.
    pub(crate) fn allow_exit(&self, allowed_exit: AllowedExit) {
        let mut run = lock(&self.run);
        if matches!(run.phase, Phase::Running { .. }) {
            run.allowed_exit = Some(allowed_exit);
        }
    }

    /// Declares that the running process is about to exit, and why. A later crash of the host does not undo a stop.
    pub(crate) fn expect_exit(&self, intent: Intent) {
        let mut run = lock(&self.run);
        let is_affected = match run.phase {
            Phase::Running { .. } => run.intent != Intent::Stopped,
            _ => intent == Intent::Stopped && run.intent != Intent::Run,
        };
        if is_affected {
            run.intent = intent;
        }
    }

    /// Sends a signal to the main process.
    pub(crate) fn signal(&self, signal: Signal) {
        if let Phase::Running { pid } = self.run().phase {
            *lock(&self.last_descendants) = descendants(pid);
            processes::signal(pid, signal);
        }
    }

    /// Asks the main process to exit, even if it is paused.
    pub(crate) fn terminate(&self) {
        self.expect_exit(Intent::Stopped);
        self.signal(Signal::SIGTERM);
        self.set_paused(false);
    }

    /// Kills the main process and its descendants.
    pub(crate) fn kill(&self) {
        // Otherwise, a process could see another one exit and react to it.
        self.signal_all(Signal::SIGSTOP);
        let Phase::Running { pid } = self.run().phase else { return };
        let tree = Vec::from_iter(processes::look(pid).into_iter().chain(descendants(pid)));
        // `await_exit` waits for any that are left.
        lock(&self.last_descendants).clone_from(&tree);
        processes::kill_and_reap(&tree);
    }

    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.mark_paused(is_paused);
        self.signal_all(if is_paused { Signal::SIGSTOP } else { Signal::SIGCONT });
    }

    /// Records whether the processes stay paused when their host resumes.
    pub(crate) fn mark_paused(&self, is_paused: bool) {
        let mut run = lock(&self.run);
        run.is_paused = is_paused && matches!(run.phase, Phase::Running { .. });
    }

    pub(crate) fn paused_processes(&self) -> Vec<i32> {
        match self.run() {
            Run { phase: Phase::Running { pid }, is_paused: true, .. } => {
                [vec![pid], processes::descendants(pid)].concat()
            }
            _ => Vec::new(),
        }
    }

    fn signal_all(&self, signal: Signal) {
        let Phase::Running { pid } = self.run().phase else { return };
        // Descendants may have left the process group. They can only be found while their parents are alive.
        let descendants = processes::descendants(pid);
        processes::signal_group(pid, signal);
        descendants.into_iter().chain([pid]).for_each(|pid| processes::signal(pid, signal));
    }
}

pub(crate) fn create_files(definition: &Definition, directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    for (path, content) in &definition.files {
        let path = directory.join(path);
        fs::create_dir_all(path.parent().unwrap_or(directory))?;
        fs::write(path, content)?;
    }
    Ok(())
}

fn descendants(pid: i32) -> Vec<Process> {
    processes::descendants(pid).into_iter().filter_map(processes::look).collect()
}

/// Takes the command by value, because it keeps the output pipe and the host's namespaces open.
fn spawn_and_report(mut command: Command, report: &mpsc::Sender<io::Result<i32>>) -> Option<Child> {
    let (outcome, child) = match command.spawn() {
        Ok(child) => (Ok(child.id().cast_signed()), Some(child)),
        Err(error) => (Err(error), None),
    };
    // The receiver waits for this message, so sending cannot fail.
    let _ = report.send(outcome);
    child
}
