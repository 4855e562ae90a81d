//! What transfers forbid the services: instances on volumes that are being transferred.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesita_api::transfers::{Phase, Transfer};
use mesita_definitions::{Instance, Reservation};

use super::volume_groups::{has_volume, uses_any};
use crate::replicas::is_planned_stop;
use crate::{InstanceView, View};

impl View {
    fn holding_transfers(&self) -> impl Iterator<Item = &Transfer> {
        self.records().transfers.values().filter(|transfer| transfer.holds_services())
    }

    /// The ids of the apps that may use the volumes of a transfer. A deployment may have added some since its beginning.
    fn apps_of<'a>(&'a self, transfer: &'a Transfer) -> BTreeSet<&'a String> {
        let later = transfer.volumes.iter().flat_map(|volume| self.apps_with_volume(&volume.name));
        transfer.services.iter().chain(later).collect()
    }

    /// The ids of the apps that cannot start on some volumes now.
    pub fn held_services(&self) -> BTreeSet<String> {
        let of_transfers = self.holding_transfers().flat_map(|transfer| self.apps_of(transfer));
        let of_unreadable = self.records().unreadable_volumes().flat_map(|name| self.apps_with_volume(name));
        of_transfers.chain(of_unreadable).cloned().collect()
    }

    /// The instances that use the volumes of a transfer, and have not ended.
    pub(super) fn users_of<'a>(&'a self, transfer: &'a Transfer) -> impl Iterator<Item = InstanceView<'a>> {
        let statuses = self.apps_of(transfer).into_iter().flat_map(|id| self.statuses(id));
        statuses.filter(|status| !status.is_over && uses_any(status.instance, &transfer.volumes))
    }

    /// Why no instance may start with a volume now.
    pub fn volume_hold(&self, volume: &str) -> Option<String> {
        let transfer = self.holding_transfers().find(|transfer| transfer.has_volume(volume));
        transfer.map(|transfer| format!("it waits for {transfer}")).or_else(|| self.copy_hold(volume))
    }

    /// The instances of an app that must end for a transfer. Those on a lost machine would only be forgotten, not ended.
    pub fn held_instances(&self, id: &str) -> Vec<Arc<Instance>> {
        let can_end =
            |status: &InstanceView<'_>| !status.is_over && !status.is_unreachable && !status.is_one_off();
        // Another replica may have gone down since the transfer has asked.
        let may_stop = |transfer: &&Transfer| !is_planned_stop(transfer) || self.replica_wait(id).is_none();
        let users = self.holding_transfers().filter(may_stop).flat_map(|transfer| {
            self.statuses(id).filter(|status| uses_any(status.instance, &transfer.volumes))
        });
        users.filter(can_end).map(|status| Arc::clone(status.instance)).collect()
    }

    /// Says which transfers concern an app, while they keep it from running.
    pub fn transfer_reasons(&self, id: &str) -> Vec<String> {
        let open =
            self.records().open_transfers().filter(|transfer| transfer.services.iter().any(|one| one == id));
        let reason = |transfer: &Transfer| match transfer.phase {
            _ if transfer.holds_services() => {
                Some(format!("it is stopped for {transfer} (transfer {})", transfer.number))
            }
            Phase::Starting => Some(format!("it starts again after {transfer}")),
            Phase::Copying => {
                self.transfer_wait(transfer).map(|reason| format!("{transfer} waits: {reason}"))
            }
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
        let (all, volume) = (self.state().reservations().by_instance(), volume.to_owned());
        let first = format!("{}.", volume.split('#').next().unwrap_or_default());
        let of_app = all.keys_after(&first).take_while(move |id| id.starts_with(&first));
        of_app.filter_map(move |id| all.get(id)).filter(move |one| has_volume(one, &volume))
    }
}
