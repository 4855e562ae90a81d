//! Frees the host ports of processes before they start.
//!
//! The node itself may listen on such a port, because a service on another machine publishes it. The containerizer for
//! Docker does the same, but later in a launch: until an image is there, the port leads to the other machine.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mesita_api::interfaces::{ServiceGuard, ServiceNetwork};
use mesita_base::id::ContainerId;

/// The host ports that the node has freed for processes.
#[derive(Default)]
pub(super) struct ReservedPorts {
    /// `None` if the node listens for no services.
    pub(super) node: Option<Arc<dyn ServiceNetwork>>,
    guards: Mutex<BTreeMap<ContainerId, ServiceGuard>>,
}

impl ReservedPorts {
    /// The ports of each container, until its end is recorded.
    pub(super) fn guards(&self) -> MutexGuard<'_, BTreeMap<ContainerId, ServiceGuard>> {
        self.guards.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn reserve(&self, container_id: &ContainerId, ports: Vec<(u16, u16)>) {
        if let Some(node) = self.node.as_ref().filter(|_| !ports.is_empty()) {
            let guard = node.reserve_ports(ports).await;
            self.guards().insert(container_id.clone(), guard);
        }
    }
}
