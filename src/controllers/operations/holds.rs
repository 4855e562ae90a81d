//! What transfers forbid the services: instances on volumes that are being transferred.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesita_api::transfers::{Phase, Transfer};
use mesita_definitions::{Instance, Reservation};

use super::copies::copy_problem;
use super::volume_groups::{has_volume, uses_any};
use crate::replicas::{is_planned_stop, replica_wait, transfer_wait};
use crate::{AppsView, ClusterView, InstanceView};

fn holding_transfers(view: &dyn ClusterView) -> impl Iterator<Item = &Transfer> {
    view.records().transfers.values().filter(|transfer| transfer.holds_services())
}

/// The ids of the apps that may use the volumes of a transfer. A deployment may have added some since its beginning.
fn affected_apps<'a>(view: &'a dyn ClusterView, transfer: &'a Transfer) -> BTreeSet<&'a String> {
    let later = transfer.volumes.iter().flat_map(|volume| view.apps_with_volume(&volume.name));
    transfer.services.iter().chain(later).collect()
}

/// The ids of the apps that cannot start on some volumes now.
pub fn held_services(view: &dyn ClusterView) -> BTreeSet<String> {
    let of_transfers = holding_transfers(view).flat_map(|transfer| affected_apps(view, transfer));
    let of_unreadable = view.records().unreadable_volumes().flat_map(|name| view.apps_with_volume(name));
    of_transfers.chain(of_unreadable).cloned().collect()
}

/// The instances that use the volumes of a transfer, and have not ended.
pub(super) fn instances_using<'a>(
    view: &'a dyn ClusterView,
    transfer: &'a Transfer,
) -> impl Iterator<Item = InstanceView<'a>> {
    let statuses = affected_apps(view, transfer).into_iter().flat_map(|id| view.statuses(id));
    statuses.filter(|status| !status.is_over && uses_any(status.instance, &transfer.volumes))
}

/// Why no instance may start with a volume now.
pub fn volume_hold(view: &dyn ClusterView, volume: &str) -> Option<String> {
    let transfer = holding_transfers(view).find(|transfer| transfer.has_volume(volume));
    transfer.map(|transfer| format!("it waits for {transfer}")).or_else(|| copy_problem(view, volume))
}

/// The instances of an app that must end for a transfer. Those on a lost machine would only be forgotten, not ended.
pub fn held_instances(view: &dyn ClusterView, id: &str) -> Vec<Arc<Instance>> {
    let can_end =
        |status: &InstanceView<'_>| !status.is_over && !status.is_unreachable && !status.is_one_off();
    // Another replica may have gone down since the transfer has asked.
    let may_stop = |transfer: &&Transfer| !is_planned_stop(transfer) || replica_wait(view, id).is_none();
    let users = holding_transfers(view)
        .filter(may_stop)
        .flat_map(|transfer| view.statuses(id).filter(|status| uses_any(status.instance, &transfer.volumes)));
    users.filter(can_end).map(|status| Arc::clone(status.instance)).collect()
}

/// Says which transfers concern an app, while they keep it from running.
pub fn transfer_reasons(view: &dyn ClusterView, id: &str) -> Vec<String> {
    let open =
        view.records().open_transfers().filter(|transfer| transfer.services.iter().any(|one| one == id));
    let reason = |transfer: &Transfer| match transfer.phase {
        _ if transfer.holds_services() => {
            Some(format!("it is stopped for {transfer} (transfer {})", transfer.number))
        }
        Phase::Starting => Some(format!("it starts again after {transfer}")),
        Phase::Copying => transfer_wait(view, transfer).map(|reason| format!("{transfer} waits: {reason}")),
        _ => None,
    };
    open.filter_map(reason).collect()
}

/// The reservation with the data of a persistent volume that its instance uses.
#[must_use]
pub fn reservation_of<'a>(view: &'a dyn AppsView, volume: &str) -> Option<&'a Arc<Reservation>> {
    reservations_with(view, volume)
        .filter(|one| !one.is_released)
        .max_by_key(|one| (!one.is_abandoned, one.left_order))
}

/// The reservations that moves of a persistent volume have left.
pub(super) fn left_reservations<'a>(
    view: &'a dyn AppsView,
    volume: &'a str,
) -> impl Iterator<Item = &'a Arc<Reservation>> {
    let used = reservation_of(view, volume).map(|one| &one.instance_id);
    reservations_with(view, volume).filter(move |one| !one.is_released && Some(&one.instance_id) != used)
}

/// All reservations with a persistent volume. Its name begins as the ids of the app's instances do.
pub(super) fn reservations_with<'a>(
    view: &'a dyn AppsView,
    volume: &str,
) -> impl Iterator<Item = &'a Arc<Reservation>> + use<'a> {
    let (all, volume) = (view.state().reservations().by_instance(), volume.to_owned());
    let first = format!("{}.", volume.split('#').next().unwrap_or_default());
    let of_app = all.keys_after(&first).take_while(move |id| id.starts_with(&first));
    of_app.filter_map(move |id| all.get(id)).filter(move |one| has_volume(one, &volume))
}
