//! What operations forbid the rest of the core: instances on volumes that are being transferred, and places for the
//! successors of evicted instances.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesita_api::task_labels::ONE_OFF;
use mesita_api::transfers::{Phase, Transfer};
use mesita_definitions::{AppSpec, Instance, Reservation};

use super::volume_groups::{has_volume, uses_any};
use crate::core::Services;
use crate::core::instance_status::InstanceStatus;
use crate::core::matcher::{Reject, RejectReason};

/// Instances of an app that end as soon as their successors on certain agents are healthy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Eviction {
    pub(super) app_id: String,
    pub(super) task_ids: BTreeSet<String>,
    /// The ids of the agents for the successors.
    pub(super) to: BTreeSet<String>,
    /// What has asked for it, in words.
    pub(super) cause: &'static str,
}

impl InstanceStatus {
    /// Whether a stop would lose its work, because it does not start again.
    pub(super) fn is_one_off(&self) -> bool {
        self.app.as_ref().is_some_and(|app| app.definition.labels.contains_key(ONE_OFF))
    }
}

impl Services {
    fn holding_transfers(&self) -> impl Iterator<Item = &Transfer> {
        self.operations.records.transfers.values().filter(|transfer| transfer.holds_services())
    }

    /// The ids of the apps that may use the volumes of a transfer. A deployment may have added some since its beginning.
    fn apps_of<'a>(&'a self, transfer: &'a Transfer) -> BTreeSet<&'a String> {
        let later = transfer.volumes.iter().flat_map(|volume| self.references.volume_users(&volume.name));
        transfer.services.iter().chain(later).collect()
    }

    /// The ids of the apps that cannot start on some volumes now.
    pub(super) fn held_services(&self) -> BTreeSet<String> {
        self.holding_transfers().flat_map(|transfer| self.apps_of(transfer)).cloned().collect()
    }

    /// The instances that use the volumes of a transfer, and have not ended.
    pub(super) fn users_of<'a>(&'a self, transfer: &'a Transfer) -> impl Iterator<Item = &'a InstanceStatus> {
        let statuses =
            self.apps_of(transfer).into_iter().flat_map(|id| self.instances_of(id)).map(|(_, status)| status);
        statuses.filter(|status| !status.is_over() && uses_any(&status.instance, &transfer.volumes))
    }

    /// The open transfer of a volume, if it has one.
    #[must_use]
    pub fn transfer_of(&self, volume: &str) -> Option<&Transfer> {
        self.operations.records.open_transfers().find(|transfer| transfer.has_volume(volume))
    }

    /// Why no instance may start with a volume now.
    pub(in crate::core) fn volume_hold(&self, volume: &str) -> Option<String> {
        let transfer = self.holding_transfers().find(|transfer| transfer.has_volume(volume));
        transfer.map(|transfer| format!("it waits for {transfer}")).or_else(|| self.copy_hold(volume))
    }

    /// The instances of an app that must end for a transfer. Those on a lost machine would only be forgotten, not ended.
    pub(in crate::core) fn held_instances(&self, id: &str) -> Vec<Arc<Instance>> {
        let of_transfer = |transfer: &Transfer| {
            let users = self.instances_of(id).filter(|(instance, status)| {
                !status.is_over()
                    && status.unreachable.is_none()
                    && !status.is_one_off()
                    && uses_any(instance, &transfer.volumes)
            });
            users.map(|(instance, _)| Arc::clone(instance)).collect::<Vec<_>>()
        };
        self.holding_transfers().flat_map(of_transfer).collect()
    }

    /// Says which transfers concern an app, while they keep it from running.
    pub(in crate::core) fn transfer_reasons(&self, id: &str) -> Vec<String> {
        let open = self
            .operations
            .records
            .open_transfers()
            .filter(|transfer| transfer.services.iter().any(|one| one == id));
        let reason = |transfer: &Transfer| match transfer.phase {
            _ if transfer.holds_services() => {
                Some(format!("it is stopped for {transfer} (transfer {})", transfer.number))
            }
            Phase::Starting => Some(format!("it starts again after {transfer}")),
            _ => None,
        };
        open.filter_map(reason).collect()
    }

    /// The reservation with the data of a persistent volume that its instance uses.
    #[must_use]
    pub fn reservation_of(&self, volume: &str) -> Option<&Arc<Reservation>> {
        self.reservations_with(volume)
            .filter(|one| !one.is_released)
            .max_by_key(|one| (!one.is_abandoned, one.left_order))
    }

    /// The reservations that moves of a persistent volume have left.
    pub(super) fn left_reservations<'a>(
        &'a self,
        volume: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Reservation>> {
        let used = self.reservation_of(volume).map(|one| &one.instance_id);
        self.reservations_with(volume).filter(move |one| !one.is_released && Some(&one.instance_id) != used)
    }

    /// All reservations with a persistent volume. Its name begins as the ids of the app's instances do.
    pub(super) fn reservations_with<'a>(
        &'a self,
        volume: &str,
    ) -> impl Iterator<Item = &'a Arc<Reservation>> + use<'a> {
        let (all, volume) = (self.state.reservations().by_instance(), volume.to_owned());
        let first = format!("{}.", volume.split('#').next().unwrap_or_default());
        let of_app = all.keys_after(&first).take_while(move |id| id.starts_with(&first));
        of_app.filter_map(move |id| all.get(id)).filter(move |one| has_volume(one, &volume))
    }

    /// What evicts an instance, if anything does.
    pub(in crate::core) fn evicted_by(&self, instance: &Instance) -> Option<&'static str> {
        self.operations
            .eviction
            .as_ref()
            .filter(|eviction| eviction.task_ids.contains(&instance.task_id))
            .map(|eviction| eviction.cause)
    }

    /// Replaces the eviction.
    pub(super) fn evict(&mut self, eviction: Option<Eviction>) {
        if self.operations.eviction == eviction {
            return;
        }
        let earlier = std::mem::replace(&mut self.operations.eviction, eviction.clone());
        earlier.into_iter().chain(eviction).for_each(|eviction| self.mark_dirty(&eviction.app_id));
        self.demand.on_relaxed_requirements();
    }

    /// Why a new instance of an app should not start on an agent, because instances are to leave it or to go elsewhere.
    pub(in crate::core) fn eviction_refusal(&self, app: &AppSpec, agent_id: &str) -> Option<Reject> {
        let details = match self.operations.eviction.as_ref().filter(|eviction| eviction.app_id == app.id()) {
            Some(eviction) if eviction.to.contains(agent_id) => return None,
            Some(eviction) => format!("{} moves the service to another machine", eviction.cause),
            None if self.migration_avoids(app, agent_id) => "a migration empties the machine".to_owned(),
            None => return None,
        };
        Some(RejectReason::UnfulfilledConstraint.because(details))
    }
}
