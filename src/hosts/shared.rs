//! The state that all handles of one cluster's virtual hosts share.

use std::collections::BTreeMap;
use std::net::{SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use mesita_base::clock::SystemClock;
use mesita_base::future::BoxFuture;
use mesita_base::time::{Clock as _, Mono};
use mesita_faults::VirtualNetwork;
use mesita_os::namespaces::{HostNamespaces, Network, UserNamespace};
use mesita_os::processes::Process;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::core::log::{Line, LogMark};
use crate::core::placement::Directory;
use crate::core::timeline::Timeline;
use crate::error::HostError;
use crate::forward::Protocol;
use crate::machine::Machine;
use crate::machines::AgentControl;
use crate::nemesis::SEED_VARIABLE;
use crate::replica::Replica;

/// Interval between checks of a condition.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long to wait for the machine's first process to reap killed daemons. Some check only every few seconds.
const ZOMBIE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Shared {
    /// The cluster's runtime. Its clock keeps running even if the test has paused its own.
    pub(crate) runtime: Handle,
    pub(crate) host_count: usize,
    /// Contains the files that the hosts see in `/etc`, and the mount points of their disks.
    pub(crate) directory: PathBuf,
    pub(crate) agents: OnceLock<Weak<dyn AgentControl>>,
    /// Adds a fault to the cluster's events.
    pub(crate) journal: Box<dyn Fn(String) + Send + Sync>,
    pub(crate) history: Arc<History>,
    pub(crate) replicas: Mutex<Vec<Arc<Replica>>>,
    /// `None` after the cluster has stopped.
    pub(crate) state: Mutex<Option<State>>,
}

/// Everything that is released when the cluster stops.
pub(crate) struct State {
    pub(crate) user: UserNamespace,
    pub(crate) network: VirtualNetwork,
    /// The network namespace from which the test's connections are opened.
    pub(crate) test: Network,
    pub(crate) machines: Vec<Machine>,
    pub(crate) names: Directory,
    /// The local address that leads to each address on a host.
    pub(crate) forwarded: BTreeMap<(Protocol, SocketAddrV4), SocketAddr>,
    /// The forwarders, and the timers that heal faults.
    pub(crate) tasks: JoinSet<()>,
}

/// Orders the events and output lines of a cluster.
#[derive(Debug, Default)]
pub(crate) struct History {
    clock: SystemClock,
    next_position: AtomicU64,
    timeline: Mutex<Timeline>,
    /// The seed of each nemesis so far.
    pub(crate) seeds: Mutex<Vec<u64>>,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl History {
    pub(crate) fn now(&self) -> Mono {
        self.clock.now().mono
    }

    /// The position after all lines so far.
    pub(crate) fn mark(&self) -> LogMark {
        LogMark(self.next_position.load(Ordering::SeqCst))
    }

    /// Gives a line its position and time. The caller must already hold the lock of the line's log, so that each line
    /// before a mark can be read.
    pub(crate) fn line(&self, text: String) -> Line {
        Line { position: LogMark(self.next_position.fetch_add(1, Ordering::SeqCst)), at: self.now(), text }
    }

    pub(crate) fn record(&self, event: String) {
        let mut timeline = lock(&self.timeline);
        timeline.push(self.line(event));
    }

    /// Blocks until killed processes have been reaped, so that their successors do not mistake them for running ones.
    pub(crate) fn await_reaping(&self, zombies: &[Process]) {
        let deadline = self.now().after(ZOMBIE_TIMEOUT);
        while let Some(zombie) = zombies.iter().find_map(Process::refreshed) {
            if self.now() >= deadline {
                return self.record(format!(
                    "the killed process {} keeps its ID, because process {} does not reap it; in a container, use \
                     `docker run --init`",
                    zombie.pid, zombie.parent
                ));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

pub(crate) fn crash_of(replica: &Replica, code: i32) -> String {
    format!("{} exited unexpectedly with code {code}", replica.name())
}

/// Erases the type of a task. Tokio compiles a lot of code for each type that it spawns, and every test pays for that.
pub(crate) fn boxed<T>(task: impl Future<Output = T> + Send + 'static) -> BoxFuture<'static, T> {
    Box::pin(task)
}

impl Shared {
    pub(crate) fn with_state<T>(
        &self,
        work: impl FnOnce(&mut State) -> Result<T, HostError>,
    ) -> Result<T, HostError> {
        let _entered = self.runtime.enter();
        work(lock(&self.state).as_mut().ok_or(HostError::Stopped)?)
    }

    /// The namespaces of a host on which a process can start now.
    pub(crate) fn running_host(&self, number: usize) -> Result<HostNamespaces, HostError> {
        self.with_state(|state| state.machines[number].running())
    }

    pub(crate) fn replicas(&self) -> Vec<Arc<Replica>> {
        lock(&self.replicas).clone()
    }

    pub(crate) fn replicas_on(&self, host: usize) -> impl Iterator<Item = Arc<Replica>> {
        self.replicas().into_iter().filter(move |replica| replica.definition.host == host)
    }

    /// Records a fault or its end in the timeline and in the cluster's events.
    pub(crate) fn record_fault(&self, event: String) {
        (self.journal)(event.clone());
        self.history.record(event);
    }

    /// Runs work on the cluster's runtime. Dropping the future cancels the work.
    pub(crate) async fn on_runtime<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, HostError>> + Send + 'static,
    ) -> Result<T, HostError> {
        let mut task = JoinSet::new();
        task.spawn_on(boxed(work), &self.runtime);
        match task.join_next().await {
            Some(Ok(outcome)) => outcome,
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            _ => Err(HostError::Stopped),
        }
    }

    /// Calls `check` until it returns a value or an error, or until the timeout expires.
    pub(crate) async fn wait_for<T>(
        &self,
        awaited: &str,
        timeout: Duration,
        mut check: impl FnMut() -> Result<Option<T>, HostError>,
    ) -> Result<T, HostError> {
        let deadline = self.history.now().after(timeout);
        loop {
            let is_last = self.history.now() >= deadline;
            if let Some(found) = check()? {
                return Ok(found);
            }
            if is_last {
                return Err(self.timed_out(awaited.to_owned(), timeout));
            }
            self.sleep(POLL_INTERVAL).await?;
        }
    }

    async fn sleep(&self, duration: Duration) -> Result<(), HostError> {
        self.on_runtime(async move {
            tokio::time::sleep(duration).await;
            Ok(())
        })
        .await
    }

    pub(crate) fn timed_out(&self, awaited: String, timeout: Duration) -> HostError {
        HostError::Timeout { awaited, timeout, report: self.report() }
    }

    pub(crate) fn failed(&self, problem: String) -> HostError {
        HostError::Failed { problem, report: self.report() }
    }

    /// Fails if any of these replicas has crashed without the test being told. Each crash is reported once.
    pub(crate) fn report_crashes(&self, replicas: &[Arc<Replica>]) -> Result<(), HostError> {
        let crashes = replicas.iter().filter_map(|replica| Some(crash_of(replica, replica.take_crash()?)));
        let crashes = Vec::from_iter(crashes);
        if crashes.is_empty() { Ok(()) } else { Err(self.failed(crashes.join("; "))) }
    }

    pub(crate) fn report(&self) -> String {
        let replicas = self.replicas();
        let states: String = replicas.iter().map(|replica| format!("{}\n", replica.describe())).collect();
        let guards = Vec::from_iter(replicas.iter().map(|replica| (replica.name(), lock(&replica.log))));
        let logs = Vec::from_iter(guards.iter().map(|(name, log)| (*name, &**log)));
        let mut text = lock(&self.history.timeline).render(&logs) + &states;
        for seed in lock(&self.history.seeds).iter() {
            text.push_str(&format!(
                "nemesis seed: {seed}; set {SEED_VARIABLE}={seed} to repeat its faults\n"
            ));
        }
        text
    }
}
