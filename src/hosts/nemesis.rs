//! Injects a seeded sequence of faults while a test's workload runs.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::core::allowed_exit::AllowedExit;
use crate::core::schedule::{Action, FaultKind, Schedule};
use crate::error::HostError;
use crate::host::Host;
use crate::hosts::Hosts;
use crate::link::Link;
use crate::replica::{Intent, Phase};
use crate::shared::lock;

pub(crate) const SEED_VARIABLE: &str = "MESITA_NEMESIS_SEED";
const MIN_FAULT_DURATION: Duration = Duration::from_millis(10);
const MAX_FAULT_DURATION: Duration = Duration::from_secs(3_600);

/// The settings for a random sequence of faults. One fault is active at a time.
///
/// The same seed and settings produce the same faults, in the same order and with the same durations. The programs
/// under test, and the choice of lost packets, are not deterministic, so a failure may need several runs to recur.
#[derive(Clone, Debug)]
#[must_use]
pub struct Nemesis {
    seed: Option<u64>,
    kinds: Vec<FaultKind>,
    hosts: Option<Vec<usize>>,
    fault_duration: Duration,
}

/// A nemesis that is injecting faults. Dropping it stops the nemesis and ends its current fault, without waiting.
#[derive(Debug)]
#[must_use = "dropping this value stops the nemesis"]
pub struct NemesisRun {
    hosts: Hosts,
    seed: u64,
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<InjectedFaults, HostError>>,
}

/// The faults of a nemesis so far.
#[derive(Debug, Default)]
struct InjectedFaults {
    faults: Vec<String>,
    /// Whether any of them has affected a packet, or a host that is in use.
    has_effect: bool,
}

/// What a nemesis did.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NemesisReport {
    /// The seed that repeats these faults.
    pub seed: u64,
    /// A description of each fault, with its planned timing. The last one may have ended early.
    pub faults: Vec<String>,
}

impl Default for Nemesis {
    fn default() -> Self {
        Self {
            seed: None,
            kinds: FaultKind::DEFAULT.to_vec(),
            hosts: None,
            fault_duration: Duration::from_secs(1),
        }
    }
}

impl Nemesis {
    /// Creates the default settings: the faults in [`FaultKind::DEFAULT`], on all hosts, for about one second each.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the seed. By default, it is read from `MESITA_NEMESIS_SEED`, or chosen at random.
    pub fn seed(self, seed: u64) -> Self {
        Self { seed: Some(seed), ..self }
    }

    /// Sets the kinds of faults. Each kind occurs once before any kind is repeated.
    pub fn faults(self, kinds: impl IntoIterator<Item = FaultKind>) -> Self {
        Self { kinds: kinds.into_iter().collect(), ..self }
    }

    /// Restricts the faults to these hosts (zero-based) and the links between them.
    pub fn on_hosts(self, hosts: impl IntoIterator<Item = usize>) -> Self {
        Self { hosts: Some(hosts.into_iter().collect()), ..self }
    }

    /// Sets the average duration of a fault, from 10 ms to one hour. The pause before each fault averages half of that.
    ///
    /// Choose a duration longer than your program's failure detection timeout, or it will not notice most faults.
    pub fn fault_duration(self, fault_duration: Duration) -> Self {
        Self { fault_duration, ..self }
    }

    fn choose_seed(&self) -> Result<u64, HostError> {
        let given = std::env::var_os(SEED_VARIABLE).filter(|text| !text.is_empty());
        match (self.seed, given) {
            (Some(seed), _) => Ok(seed),
            (None, None) => Ok(rand::random::<u32>().into()),
            (None, Some(text)) => text.to_string_lossy().parse().map_err(|_| {
                HostError::Invalid(format!("{SEED_VARIABLE} must be a non-negative integer, not {text:?}"))
            }),
        }
    }

    fn schedule(&self, hosts: &Hosts, seed: u64) -> Result<Schedule, HostError> {
        let duration = self.fault_duration;
        if !(MIN_FAULT_DURATION..=MAX_FAULT_DURATION).contains(&duration) {
            let problem = format!("the fault duration must be between 10 ms and one hour, not {duration:?}");
            return Err(HostError::Invalid(problem));
        }
        let numbers = self.hosts.clone().unwrap_or_else(|| (0..hosts.0.host_count).collect());
        numbers.iter().try_for_each(|number| hosts.host(*number).map(drop))?;
        Schedule::new(seed, &numbers, &self.kinds, duration).ok_or_else(|| {
            HostError::Invalid(format!(
                "the nemesis cannot apply {:?} to the hosts {numbers:?}; it needs at least one kind of fault and \
                 one host, or two hosts for network faults",
                self.kinds
            ))
        })
    }
}

impl NemesisRun {
    pub(crate) fn start(hosts: Hosts, nemesis: &Nemesis) -> Result<Self, HostError> {
        let seed = nemesis.choose_seed()?;
        let schedule = nemesis.schedule(&hosts, seed)?;
        lock(&hosts.0.history.seeds).push(seed);
        // A test that is killed by a timeout prints no report.
        eprintln!("mesita: the nemesis uses {SEED_VARIABLE}={seed}");
        hosts.0.record_fault(format!("the nemesis starts with seed {seed}"));
        let (stop, stopped) = oneshot::channel();
        let task = hosts.0.runtime.spawn(inject_until_stopped(hosts.clone(), schedule, stopped));
        Ok(Self { hosts, seed, stop, task })
    }

    /// Returns the seed.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Stops the nemesis, heals all faults, and waits until all replicas are ready.
    ///
    /// # Errors
    /// Returns an error if a replica has exited unexpectedly or does not recover within its timeout. Also returns an
    /// error if a fault could not be injected, if the workload finished before the first fault, or if no fault
    /// had an effect.
    pub async fn finish(self) -> Result<NemesisReport, HostError> {
        let Self { hosts, seed, stop, task } = self;
        drop(stop);
        let injected = task.await.unwrap_or(Err(HostError::Stopped));
        hosts.heal().await?;
        let InjectedFaults { faults, has_effect } =
            injected.map_err(|error| hosts.0.failed(format!("the nemesis failed: {error}")))?;
        if faults.is_empty() {
            return Err(HostError::Invalid(
                "the workload finished before the nemesis injected a fault; run it for longer, or reduce \
                 `fault_duration`"
                    .to_owned(),
            ));
        }
        let timeout = hosts.0.replicas().iter().map(|replica| replica.definition.timeout).max();
        hosts.wait_healthy(timeout.unwrap_or(Duration::MAX)).await?;
        if !has_effect {
            return Err(hosts.0.failed(
                "no fault of the nemesis affected a packet or a program; it acts only between hosts, so run replicas on \
                 several of them, choose theirs with `on_hosts`, or run the workload for longer"
                    .to_owned(),
            ));
        }
        Ok(NemesisReport { seed, faults })
    }
}

async fn inject_until_stopped(
    hosts: Hosts,
    mut schedule: Schedule,
    mut stopped: oneshot::Receiver<()>,
) -> Result<InjectedFaults, HostError> {
    let mut injected = InjectedFaults::default();
    loop {
        let step = schedule.next_step();
        if tokio::time::timeout(step.quiet, &mut stopped).await.is_ok() {
            return Ok(injected);
        }
        restart_after_full_disks(&hosts)?;
        injected.faults.push(step.to_string());
        let waiting = async { tokio::time::timeout(step.duration, &mut stopped).await.is_ok() };
        if with_fault(&hosts, step.action, waiting, &mut injected.has_effect).await? {
            return Ok(injected);
        }
    }
}

/// Keeps a fault active while `waiting` runs, and returns its result.
async fn with_fault(
    hosts: &Hosts,
    action: Action,
    waiting: impl Future<Output = bool>,
    has_effect: &mut bool,
) -> Result<bool, HostError> {
    if let Action::Crash(number) | Action::Pause(number) | Action::FillDisk(number) = action {
        // Without replicas, the test is about the agents and their tasks.
        *has_effect |=
            hosts.0.replicas().is_empty() || hosts.0.replicas_on(number).any(|one| one.is_running());
    }
    let is_stopped;
    match action {
        Action::Link { from, to, one_way, effect } => {
            let link = Link::between(&hosts.0, &from, &to)?;
            let outage = if one_way { link.one_way() } else { link }.inject(effect).await?;
            is_stopped = waiting.await;
            *has_effect |= outage.packets().await? > 0;
            outage.heal().await?;
        }
        Action::Crash(number) => {
            let host = Host::new(&hosts.0, number);
            host.crash().await?;
            is_stopped = waiting.await;
            host.restart().await?;
        }
        Action::Pause(number) => {
            let host = Host::new(&hosts.0, number);
            host.pause().await?;
            is_stopped = waiting.await;
            host.resume().await?;
        }
        Action::FillDisk(number) => {
            let host = Host::new(&hosts.0, number);
            let excuse_all = |freed| {
                hosts
                    .0
                    .replicas_on(number)
                    .for_each(|replica| replica.allow_exit(AllowedExit::FullDisk { freed }));
            };
            excuse_all(None);
            host.fill_disk()?;
            is_stopped = waiting.await;
            host.free_disk()?;
            excuse_all(Some(hosts.0.history.now()));
            restart_after_full_disks(hosts)?;
        }
    }
    Ok(is_stopped)
}

/// Restarts the replicas that a full disk has ended, as an operator would.
fn restart_after_full_disks(hosts: &Hosts) -> Result<(), HostError> {
    for replica in hosts.0.replicas() {
        let run = replica.run();
        let is_victim = matches!(
            (run.phase, run.intent, run.allowed_exit),
            (Phase::Exited { .. }, Intent::Killed, Some(AllowedExit::FullDisk { .. }))
        );
        if is_victim && hosts.0.running_host(replica.definition.host).is_ok() {
            replica.start(&hosts.0)?;
        }
    }
    Ok(())
}
