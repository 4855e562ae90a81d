//! The handle to a running program.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs};

use nix::sys::signal::Signal;

use crate::command::Output;
use crate::core::allowed_exit::AllowedExit;
use crate::core::log::{Line, LogMark, MAX_LOG_BYTES};
use crate::error::HostError;
use crate::host::Host;
use crate::program::{Program, check_relative};
use crate::readiness::wait_ready;
use crate::replica::{Intent, Phase, Replica};
use crate::shared::{Shared, lock};

/// The time between SIGTERM and SIGKILL, as in Docker.
const STOP_GRACE: Duration = Duration::from_secs(10);
/// How long a killed process may take to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);

/// A program on virtual hosts, or one of its replicas. Its methods match those of a Compose project's services.
///
/// Unless you select a replica with [`Service::replica`], signals, pauses and logs apply to all replicas. Operations
/// that need a single process use the first replica. Dropping this handle does not stop the program.
#[derive(Clone)]
pub struct Service {
    shared: Arc<Shared>,
    program: Arc<Program>,
    all: Arc<[Arc<Replica>]>,
    number: Option<u32>,
}

impl Service {
    pub(crate) fn new(shared: Arc<Shared>, program: Program, replicas: Vec<Arc<Replica>>) -> Self {
        Self { shared, program: Arc::new(program), all: replicas.into(), number: None }
    }

    /// Returns the service's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.program.name
    }

    /// Selects a single replica of the service. Replicas are numbered from 1.
    #[must_use]
    pub fn replica(&self, number: u32) -> Self {
        Self { number: Some(number), ..self.clone() }
    }

    /// Returns a handle for each replica, in order.
    #[must_use]
    pub fn replicas(&self) -> Vec<Self> {
        (1..).take(self.all.len()).map(|number| self.replica(number)).collect()
    }

    /// Returns the TCP ports that can be passed to [`Service::address`].
    #[must_use]
    pub fn ports(&self) -> Vec<u16> {
        self.program.ports.clone()
    }

    /// Returns the local address for a TCP port of the replica. See [`Host::address`].
    ///
    /// # Errors
    /// Returns an error if the program does not declare the port.
    pub fn address(&self, port: u16) -> Result<SocketAddr, HostError> {
        self.check_declared(port, &self.program.ports, "port")?;
        self.host()?.address(port)
    }

    /// Returns [`Service::address`] as `http://127.0.0.1:PORT`, without a trailing slash.
    ///
    /// # Errors
    /// See [`Service::address`].
    pub fn url(&self, port: u16) -> Result<String, HostError> {
        Ok(format!("http://{}", self.address(port)?))
    }

    /// Returns the local address for a UDP port of the replica. It stays the same for the lifetime of the cluster.
    ///
    /// # Errors
    /// Returns an error if the program does not declare the port.
    pub async fn udp_address(&self, port: u16) -> Result<SocketAddr, HostError> {
        self.check_declared(port, &self.program.udp_ports, "udp_port")?;
        self.host()?.udp_address(port)
    }

    /// Returns the replica's host.
    ///
    /// # Errors
    /// Returns an error if the selected replica does not exist.
    pub fn host(&self) -> Result<Host, HostError> {
        Ok(Host::new(&self.shared, self.first()?.definition.host))
    }

    /// Returns the zero-based number of the replica's agent and host.
    ///
    /// # Errors
    /// See [`Service::host`].
    pub async fn agent(&self) -> Result<usize, HostError> {
        Ok(self.host()?.number())
    }

    /// Returns a path through which the test can access the replica's working directory. See [`Host::data_dir`].
    ///
    /// # Errors
    /// See [`Service::host`].
    pub fn data_dir(&self) -> Result<PathBuf, HostError> {
        Ok(self.host()?.data_dir()?.join(self.first()?.name()))
    }

    /// Returns the contents of a file in the replica's working directory.
    ///
    /// # Errors
    /// Returns an error if the path is not relative, or the file cannot be read.
    pub async fn read_file(&self, path: &str) -> Result<Vec<u8>, HostError> {
        check_relative(path.as_ref())?;
        fs::read(self.data_dir()?.join(path)).map_err(HostError::cannot(format!("read {path} of {self}")))
    }

    /// Creates or replaces a file in the replica's working directory.
    ///
    /// # Errors
    /// Returns an error if the path is not relative, or the file cannot be written.
    pub async fn write_file(&self, path: &str, content: impl AsRef<[u8]>) -> Result<(), HostError> {
        check_relative(path.as_ref())?;
        fs::write(self.data_dir()?.join(path), content)
            .map_err(HostError::cannot(format!("write {path} of {self}")))
    }

    /// Runs a command on the replica's host, with the replica's environment and working directory.
    ///
    /// # Errors
    /// See [`Host::exec`].
    pub async fn exec(
        &self,
        words: impl IntoIterator<Item = impl Into<OsString>>,
    ) -> Result<Output, HostError> {
        let definition = &self.first()?.definition;
        let command = definition.invocation.with_words(words.into_iter().map(Into::into).collect());
        command.exec(&self.shared, definition.host).await
    }

    /// Returns everything that the service has written to stdout and stderr, including output from before restarts.
    ///
    /// # Errors
    /// Returns an error if a replica has written more than 64 MiB, so that its oldest lines were dropped.
    pub async fn logs(&self) -> Result<String, HostError> {
        self.logs_after(LogMark::default()).await
    }

    /// Returns a mark for the current end of the log.
    ///
    /// # Errors
    /// Returns an error if the selected replica does not exist.
    pub async fn log_mark(&self) -> Result<LogMark, HostError> {
        self.selected().map(|_| self.shared.history.mark())
    }

    /// Returns everything that the service has written after `mark`.
    ///
    /// # Errors
    /// Returns an error if a replica has written more than 64 MiB since then.
    pub async fn logs_after(&self, mark: LogMark) -> Result<String, HostError> {
        Ok(self.lines_after(mark, "")?.into_iter().map(|line| line.text + "\n").collect())
    }

    /// Waits for a log line that contains `text`, and returns the first match. Lines written before the call also match.
    ///
    /// # Errors
    /// Returns an error if the timeout expires. See also [`Service::logs`].
    pub async fn wait_for_log(&self, text: &str, timeout: Duration) -> Result<String, HostError> {
        self.wait_for_log_after(LogMark::default(), text, timeout).await
    }

    /// Like [`Service::wait_for_log`], but only matches lines after `mark`.
    ///
    /// # Errors
    /// Returns an error if the timeout expires. See also [`Service::logs_after`].
    pub async fn wait_for_log_after(
        &self,
        mark: LogMark,
        text: &str,
        timeout: Duration,
    ) -> Result<String, HostError> {
        let mut unread = mark;
        let search = || {
            let end = self.shared.history.mark();
            let found = self.lines_after(unread, text)?.into_iter().next();
            unread = end.max(mark);
            Ok(found.map(|line| line.text))
        };
        self.shared.wait_for(&format!("{self} to log a line containing {text:?}"), timeout, search).await
    }

    /// Waits until the replicas pass their readiness check. Restarts those that the test has killed.
    ///
    /// # Errors
    /// Returns an error if the timeout expires, or as soon as a replica exits unexpectedly.
    pub async fn wait_healthy(&self, timeout: Duration) -> Result<(), HostError> {
        wait_ready(&self.shared, self.selected()?.to_vec(), timeout).await
    }

    /// Sends SIGTERM, followed by SIGKILL after ten seconds. The service remains stopped until you call
    /// [`Service::start`], even if its host restarts.
    ///
    /// # Errors
    /// Returns an error if the host of a running replica is paused.
    pub async fn stop(&self) -> Result<(), HostError> {
        let replicas = self.selected()?;
        for replica in replicas.iter().filter(|replica| replica.is_running()) {
            self.shared.running_host(replica.definition.host)?;
        }
        self.shared.record_fault(format!("stopping {self}"));
        replicas.iter().for_each(|replica| replica.terminate());
        match self.wait_all_exited(replicas, STOP_GRACE).await {
            Err(HostError::Timeout { .. }) => {
                self.shared
                    .record_fault(format!("killing {self}, which has not stopped within {STOP_GRACE:?}"));
                replicas.iter().for_each(|replica| replica.kill());
            }
            exited => return exited,
        }
        self.wait_all_exited(replicas, KILL_TIMEOUT).await
    }

    /// Starts the replicas that are not running, with their existing data. Use `wait_healthy` to wait until they are ready.
    ///
    /// # Errors
    /// Returns an error if the program cannot be executed, or if a replica's host is down or paused. Also returns an
    /// error, once, if a replica has exited unexpectedly. To accept that exit, call [`Service::wait_exit`] first.
    pub async fn start(&self) -> Result<(), HostError> {
        self.shared.report_crashes(self.selected()?)?;
        self.selected()?.iter().try_for_each(|replica| replica.start(&self.shared))
    }

    /// Stops the service, and starts it again.
    ///
    /// # Errors
    /// See [`Service::stop`] and [`Service::start`].
    pub async fn restart(&self) -> Result<(), HostError> {
        self.stop().await?;
        self.start().await
    }

    /// Pauses the service's processes. Their connections stay open, but receive no responses.
    ///
    /// # Errors
    /// Returns an error if the service is not running.
    pub async fn pause(&self) -> Result<(), HostError> {
        let replicas = self.running()?;
        self.shared.record_fault(format!("pausing {self}"));
        replicas.iter().for_each(|replica| replica.set_paused(true));
        Ok(())
    }

    /// Resumes paused processes. On a paused host, they resume together with the host.
    ///
    /// # Errors
    /// Returns an error if the service is not running.
    pub async fn unpause(&self) -> Result<(), HostError> {
        let replicas = self.running()?;
        self.shared.record_fault(format!("resuming {self}"));
        for replica in replicas {
            if self.shared.running_host(replica.definition.host).is_ok() {
                replica.set_paused(false);
            } else {
                replica.mark_paused(false);
            }
        }
        Ok(())
    }

    /// Kills the service with SIGKILL, and waits until it has exited. It stays down until you call [`Service::start`] or
    /// `wait_healthy`. Unlike in a host crash, its peers see their connections close.
    ///
    /// # Errors
    /// Returns an error if the service is not running.
    pub async fn kill(&self) -> Result<(), HostError> {
        let replicas = self.running()?;
        self.shared.record_fault(format!("killing {self}"));
        for replica in &replicas {
            replica.expect_exit(Intent::Killed);
            replica.kill();
        }
        self.wait_all_exited(&replicas, KILL_TIMEOUT).await
    }

    /// Sends a signal such as `HUP` or `SIGTERM` to the main process, without waiting for its effect.
    ///
    /// After `TERM`, `INT`, `QUIT` or `KILL`, `wait_healthy` waits up to ten seconds for the process to exit, and restarts
    /// it. A later exit is expected only if its code is 0 or stands for that signal. An exit after any other signal is a
    /// failure of the service.
    ///
    /// # Errors
    /// Returns an error if the service is not running or the signal is unknown.
    pub async fn signal(&self, signal: &str) -> Result<(), HostError> {
        let name = signal.to_uppercase();
        let parsed: Signal = format!("SIG{}", name.trim_start_matches("SIG")).parse().map_err(|_| {
            HostError::Invalid(format!("cannot signal {self}: {signal:?} is not a signal name, such as HUP"))
        })?;
        let replicas = self.running()?;
        self.shared.record_fault(format!("sending {parsed} to {self}"));
        for replica in replicas {
            match parsed {
                Signal::SIGKILL => replica.expect_exit(Intent::Killed),
                Signal::SIGTERM | Signal::SIGINT | Signal::SIGQUIT => {
                    replica.allow_exit(AllowedExit::Signal {
                        number: parsed as i32,
                        sent: self.shared.history.now(),
                    });
                }
                _ => {}
            }
            replica.signal(parsed);
        }
        Ok(())
    }

    /// Waits until the replica is no longer running, and returns its exit code. If it was terminated by a signal, the
    /// code is 128 plus the signal number. An unexpected exit then no longer fails the test, and the replica
    /// stays down until you call [`Service::start`].
    ///
    /// # Errors
    /// Returns an error if the timeout expires.
    pub async fn wait_exit(&self, timeout: Duration) -> Result<i32, HostError> {
        let replica = self.first()?;
        let exit_code = || match replica.run().phase {
            Phase::Exited { code } => Ok(Some(code)),
            Phase::Running { .. } => Ok(None),
            Phase::NotStarted => Err(HostError::NotRunning { service: self.to_string() }),
        };
        let code = self.shared.wait_for(&format!("{} to exit", replica.name()), timeout, exit_code).await?;
        replica.accept_exit();
        Ok(code)
    }

    async fn wait_all_exited(&self, replicas: &[Arc<Replica>], timeout: Duration) -> Result<(), HostError> {
        // Another thread may restart a replica immediately.
        let phases = Vec::from_iter(replicas.iter().map(|replica| replica.run().phase));
        let has_exited = |(replica, before): (&Arc<Replica>, &Phase)| {
            !matches!(before, Phase::Running { .. }) || replica.run().phase != *before
        };
        let have_exited = || Ok(replicas.iter().zip(&phases).all(has_exited).then_some(()));
        self.shared.wait_for(&format!("{self} to exit"), timeout, have_exited).await
    }

    /// The lines that contain `text`, in order. Fails for an incomplete log, in which a search for errors could pass.
    fn lines_after(&self, mark: LogMark, text: &str) -> Result<Vec<Line>, HostError> {
        let mut lines = Vec::new();
        for replica in self.selected()? {
            let log = lock(&replica.log);
            if !log.is_complete_after(mark) {
                return Err(HostError::Invalid(format!(
                    "{} has written more than {} MiB, so its oldest output was dropped; use `log_mark` to read \
                     from a later position",
                    replica.name(),
                    MAX_LOG_BYTES >> 20
                )));
            }
            lines.extend(log.after(mark).filter(|line| line.text.contains(text)).cloned());
        }
        lines.sort_by_key(|line| line.position);
        Ok(lines)
    }

    /// The replicas that this handle refers to. There is at least one.
    fn selected(&self) -> Result<&[Arc<Replica>], HostError> {
        let Some(number) = self.number else { return Ok(&self.all) };
        let found = (number as usize).checked_sub(1).and_then(|index| self.all.get(index..=index));
        found.ok_or_else(|| {
            HostError::Invalid(format!(
                "{} has no replica {number}; its replicas are numbered from 1 to {}",
                self.name(),
                self.all.len()
            ))
        })
    }

    fn first(&self) -> Result<&Arc<Replica>, HostError> {
        Ok(&self.selected()?[0])
    }

    fn running(&self) -> Result<Vec<Arc<Replica>>, HostError> {
        let running = Vec::from_iter(self.selected()?.iter().filter(|replica| replica.is_running()).cloned());
        if running.is_empty() {
            Err(HostError::NotRunning { service: self.to_string() })
        } else {
            Ok(running)
        }
    }

    fn check_declared(&self, port: u16, declared: &[u16], method: &str) -> Result<(), HostError> {
        if declared.contains(&port) {
            return Ok(());
        }
        Err(HostError::Invalid(format!(
            "{} does not declare port {port}; use one of {declared:?}, or add it with `{method}`",
            self.name()
        )))
    }
}

/// The name of the service or the selected replica, such as `db` or `db-2`. It can be used as an end of a link.
impl fmt::Display for Service {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number {
            Some(number) => write!(formatter, "{}-{number}", self.name()),
            None => formatter.write_str(self.name()),
        }
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Service({self})")
    }
}
