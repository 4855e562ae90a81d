//! Monitors the Docker daemon and its disk, and reports their conditions to the agent.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use mesita_agent::core::container::ContainerEvent;
use mesita_messages::node_conditions::{Condition, Conditions};
use mesita_os::files::private_directory;
use tokio::sync::{Notify, watch};

use super::containers::Shared;
use crate::engine::{EngineDisk, Examination};

/// Interval between checks of a healthy engine.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between checks during an outage.
const OUTAGE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long the engine of a node may take for a check.
const NODE_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// The same on a developer's machine, which is often overloaded and has no other node that could take over.
const LOCAL_CHECK_TIMEOUT: Duration = Duration::from_secs(25);
/// Number of checks after an outage that also stop containers without a task. An engine that thaws still carries out the starts
/// that the agent has given up.
const SWEEPS_AFTER_OUTAGE: u8 = 3;
/// The file beside the log checkpoints that says that this node has had an engine. A node without Docker is not faulty.
const MARKER_FILE: &str = "has-engine";

/// What the monitor shares with the rest of the containerizer.
#[derive(Default)]
pub(super) struct EngineHealth {
    /// The result of the last check.
    observed: watch::Sender<Conditions>,
    suspicion: Notify,
    is_monitored: AtomicBool,
}

impl EngineHealth {
    /// The result of the last check.
    pub(super) fn conditions(&self) -> Conditions {
        self.observed.borrow().clone()
    }

    /// Whether the last check has found the engine down or unresponsive.
    pub(super) fn has_outage(&self) -> bool {
        self.observed.borrow().engine_outage().is_some()
    }

    /// Returns as soon as [`Self::has_outage`] holds.
    pub(super) async fn until_outage(&self) {
        // This cannot fail, because `self` has the sender.
        let _ = self.observed.subscribe().wait_for(|observed| observed.engine_outage().is_some()).await;
    }

    /// Asks for a thorough check now.
    pub(super) fn suspect(&self) {
        self.suspicion.notify_one();
    }
}

/// What the monitor remembers between checks.
#[derive(Default)]
struct Monitor {
    has_engine: bool,
    /// `None` until the engine has named its directories, and again after an outage.
    disk: Option<EngineDisk>,
    shortage: Option<String>,
    /// Whether the previous check has seen something that waits for the engine.
    had_open_work: bool,
    sweeps_left: u8,
}

impl Shared {
    /// Starts the monitor, unless it runs.
    pub(super) fn monitor_engine(self: &Arc<Self>) {
        if !self.health.is_monitored.swap(true, Ordering::Relaxed) {
            let has_engine =
                self.engine.has_answered() || self.config.log_checkpoint_dir.join(MARKER_FILE).exists();
            tokio::spawn(Monitor { has_engine, ..Monitor::default() }.run(Arc::downgrade(self)));
        }
    }

    /// Records that this node has an engine, so that its next run reports an engine that does not start.
    fn remember_engine(&self) {
        let directory = &self.config.log_checkpoint_dir;
        let written =
            private_directory(directory).and_then(|()| std::fs::write(directory.join(MARKER_FILE), ""));
        if let Err(error) = written {
            tracing::warn!(%error, directory = %directory.display(), "cannot record that this node has Docker");
        }
    }
}

impl Monitor {
    async fn run(mut self, shared: Weak<Shared>) {
        let mut is_suspected = false;
        while let Some(shared) = shared.upgrade().filter(|shared| !shared.has_left()) {
            let checking = async {
                Box::pin(self.check(&shared, is_suspected)).await;
                let pause = if shared.health.has_outage() { OUTAGE_CHECK_INTERVAL } else { CHECK_INTERVAL };
                tokio::time::timeout(pause, shared.health.suspicion.notified()).await.is_ok()
            };
            tokio::select! {
                suspected = checking => is_suspected = suspected,
                () = shared.events.closed() => return,
            }
        }
    }

    async fn check(&mut self, shared: &Shared, is_suspected: bool) {
        let has_open_work = shared.waits_for_engine();
        let is_stuck = std::mem::replace(&mut self.had_open_work, has_open_work) && has_open_work;
        let is_thorough = is_suspected || is_stuck || shared.health.has_outage();
        let how = if is_thorough { Examination::Thorough } else { Examination::Quick };
        let timeout = if shared.config.is_node { NODE_CHECK_TIMEOUT } else { LOCAL_CHECK_TIMEOUT };
        let outage = shared.engine.examine(how, timeout).await;
        if outage.is_none() {
            self.on_response(shared).await;
        } else if !self.has_engine {
            // An engine that accepts connections exists, even if it is slow to start.
            let lacks_engine = shared.config.is_node && matches!(outage, Some((Condition::EngineDown, _)));
            return publish(shared, Conditions { lacks_engine, ..Conditions::default() });
        }
        self.check_disk().await;
        let hides_containers = outage.is_some() && shared.has_invisible_processes();
        if outage.is_some() {
            self.sweeps_left = SWEEPS_AFTER_OUTAGE;
        }
        let of_disk = self.shortage.clone().map(|details| (Condition::EngineDiskFull, details));
        publish(
            shared,
            Conditions {
                present: outage.into_iter().chain(of_disk).collect(),
                hides_containers,
                lacks_engine: false,
            },
        );
    }

    async fn on_response(&mut self, shared: &Shared) {
        // The engine may have restarted with another configuration.
        if self.disk.is_none() || shared.health.has_outage() {
            if shared.config.is_node {
                shared.remember_engine();
            }
            match tokio::time::timeout(CHECK_INTERVAL, EngineDisk::find()).await {
                Ok(Ok(disk)) => self.disk = Some(disk),
                Ok(Err(problem)) => tracing::debug!(%problem, "cannot determine which disk Docker uses"),
                Err(_) => tracing::debug!("timed out asking Docker which disk it uses"),
            }
        }
        self.has_engine = true;
        if self.sweeps_left > 0 && shared.may_sweep() {
            self.sweeps_left -= 1;
            match tokio::time::timeout(NODE_CHECK_TIMEOUT, shared.sweep()).await {
                Ok(Ok(())) => {}
                Ok(Err(problem)) => tracing::warn!(%problem, "cannot check for orphaned containers"),
                Err(_) => tracing::warn!("timed out waiting for Docker to stop orphaned containers"),
            }
        }
    }

    async fn check_disk(&mut self) {
        let Some(disk) = self.disk.clone() else { return };
        let was_short = self.shortage.is_some();
        // A panic has already been logged.
        self.shortage = tokio::task::spawn_blocking(move || disk.shortage(was_short)).await.ok().flatten();
    }
}

fn publish(shared: &Shared, observed: Conditions) {
    let before = shared.health.conditions();
    if before.present.keys().eq(observed.present.keys())
        && before.hides_containers == observed.hides_containers
        && before.lacks_engine == observed.lacks_engine
    {
        return;
    }
    for (condition, details) in observed.present.iter().filter(|(one, _)| !before.present.contains_key(one)) {
        tracing::warn!(%details, "{}", condition.describe("this node"));
    }
    if observed.lacks_engine {
        tracing::info!("Docker is not running, so this node gets no containers until it starts");
    } else if observed.is_empty() {
        tracing::info!("the Docker engine is available");
    }
    shared.health.observed.send_replace(observed.clone());
    // Sending fails if the agent has ended, and then the event does not matter.
    let _ = shared.events.send(ContainerEvent::Engine(observed));
}
