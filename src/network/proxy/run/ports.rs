//! Finds out on which ports the containers of this node listen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use mesita_api::discovery::{ListeningPorts, Port, TaskKey};
use mesita_os::listening_ports;
use tokio::sync::{Notify, watch};

/// Interval between two looks at the containers. A client waits at most this long after a program has begun to listen.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Watches the containers of this node while someone wants to know their ports.
#[derive(Debug, Default)]
pub(super) struct PortWatcher {
    containers: Mutex<BTreeMap<TaskKey, Arc<Container>>>,
    ports: watch::Sender<Arc<ListeningPorts>>,
    /// Wakes [`PortWatcher::run`] for a new reader.
    has_readers: Notify,
}

#[derive(Debug)]
struct Container {
    /// One of its processes.
    pid: u32,
    /// `None` if this program may not look into the container.
    ports: OnceLock<Option<listening_ports::ListeningPorts>>,
}

/// A container that is watched until this value is dropped.
pub(super) struct WatchedContainer {
    watcher: Arc<PortWatcher>,
    task: TaskKey,
    container: Arc<Container>,
}

impl Drop for WatchedContainer {
    fn drop(&mut self) {
        let mut containers = self.watcher.containers();
        // After a restart of the node, a newer value watches the same task.
        if containers.get(&self.task).is_some_and(|known| Arc::ptr_eq(known, &self.container)) {
            containers.remove(&self.task);
        }
    }
}

impl PortWatcher {
    fn containers(&self) -> MutexGuard<'_, BTreeMap<TaskKey, Arc<Container>>> {
        self.containers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Watches the container of a task.
    pub(super) fn add(self: &Arc<Self>, task: TaskKey, pid: u32) -> WatchedContainer {
        let container = Arc::new(Container { pid, ports: OnceLock::new() });
        self.containers().insert(task.clone(), Arc::clone(&container));
        WatchedContainer { watcher: Arc::clone(self), task, container }
    }

    /// The ports of all containers now, and after each change.
    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<ListeningPorts>> {
        let ports = self.ports.subscribe();
        self.has_readers.notify_one();
        ports
    }

    /// Looks at the containers again and again, as long as there are readers.
    pub(super) async fn run(self: &Arc<Self>) {
        loop {
            while self.ports.receiver_count() == 0 {
                self.has_readers.notified().await;
            }
            let watcher = Arc::clone(self);
            match tokio::task::spawn_blocking(move || watcher.read()).await {
                Ok(found) => {
                    self.ports.send_if_modified(|known| {
                        let is_new = **known != found;
                        if is_new {
                            *known = Arc::new(found);
                        }
                        is_new
                    });
                }
                Err(error) => tracing::warn!(%error, "cannot look for the ports of containers"),
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Reads the ports of all containers. Blocks for microseconds for each of them.
    fn read(&self) -> ListeningPorts {
        let containers = self.containers().clone();
        let ports = containers.into_iter().filter_map(|(task, container)| Some((task, container.read()?)));
        ports.collect()
    }
}

impl Container {
    /// `None` if the ports are not known.
    fn read(&self) -> Option<BTreeSet<Port>> {
        let open = || {
            let opened = listening_ports::ListeningPorts::of_process(self.pid);
            let pid = self.pid;
            opened.inspect_err(|error| tracing::debug!(%error, pid, "cannot look into a container")).ok()
        };
        let ports = self.ports.get_or_init(open).as_ref()?.read();
        ports.inspect_err(|error| tracing::debug!(%error, "a container does not show its ports")).ok()
    }
}
