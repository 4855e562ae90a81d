//! Finds out on which ports the containers of this node listen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use mesita_api::discovery::{ListeningPorts, Port, TaskKey};
use mesita_os::listening_ports;
use tokio::sync::{Notify, watch};

/// Interval between two looks at the containers. A client usually waits at most this long after a program has begun to listen.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A new container has its ports read in each of so many looks, which take 30 s.
const STARTUP_LOOKS: u64 = 120;
/// Later, they are read if the number of its sockets has changed, and in one of so many looks in any case: a connection may
/// have ended just when a port was opened.
const LOOKS_PER_READING: u64 = 20;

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
    last: Mutex<LastReading>,
}

/// The ports of a container. Reading those of 30 containers in each look would take 2 % of a core.
#[derive(Debug, Default)]
struct LastReading {
    looks: u64,
    /// From just before the ports were read.
    socket_counts: Option<Vec<u32>>,
    ports: Option<BTreeSet<Port>>,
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
        let container = Arc::new(Container { pid, ports: OnceLock::new(), last: Mutex::default() });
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
        let source = self.ports.get_or_init(open).as_ref()?;
        let read = || {
            source
                .read()
                .inspect_err(|error| tracing::debug!(%error, "a container does not show its ports"))
                .ok()
        };
        self.last.lock().unwrap_or_else(PoisonError::into_inner).look(source.socket_counts(), read)
    }
}

impl LastReading {
    /// Returns the ports, and calls `read` if they may have changed.
    fn look(
        &mut self,
        socket_counts: Option<Vec<u32>>,
        read: impl FnOnce() -> Option<BTreeSet<Port>>,
    ) -> Option<BTreeSet<Port>> {
        self.looks += 1;
        let is_due = self.looks <= STARTUP_LOOKS || self.looks.is_multiple_of(LOOKS_PER_READING);
        let is_unchanged = socket_counts.is_some() && socket_counts == self.socket_counts;
        if is_due || !is_unchanged || self.ports.is_none() {
            self.socket_counts = socket_counts;
            self.ports = read();
        }
        self.ports.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a look finds the port of a container with so many sockets.
    fn finds(last: &mut LastReading, sockets: Option<u32>, port: u16) -> bool {
        let ports = Some(BTreeSet::from([Port::tcp(port)]));
        last.look(sockets.map(|count| vec![count]), || ports.clone()) == ports
    }

    fn after_startup() -> LastReading {
        let mut last = LastReading::default();
        for (port, _) in (1..).zip(0..STARTUP_LOOKS) {
            assert!(finds(&mut last, Some(1), port));
        }
        last
    }

    #[test]
    fn a_new_port_is_found_at_once_unless_another_socket_hides_it() {
        assert!(finds(&mut after_startup(), Some(2), 8080));
        let mut last = after_startup();
        assert_eq!((1..100).find(|_| finds(&mut last, Some(1), 8080)), Some(LOOKS_PER_READING));
    }

    #[test]
    fn what_the_kernel_has_not_told_is_asked_again() {
        let mut last = after_startup();
        assert!(finds(&mut last, None, 8080) && finds(&mut last, None, 8081));
        assert_eq!(last.look(Some(vec![2]), || None), None);
        assert!(finds(&mut last, Some(2), 8082));
    }
}
