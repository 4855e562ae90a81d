//! Volumes that belong together. An instance needs all its volumes on one machine, so they move together. Those to which it
//! writes must be of the same moment, so they share their backups and restores.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesita_api::marathon::MarathonError;
use mesita_api::resources::DiskKind;
use mesita_api::transfers::{Machine, Volume};
use mesita_base::nearest::similar;
#[cfg(planted)]
use mesita_base::planted::{self, Bug};
use mesita_definitions::{Instance, Reservation, written_host_path};

use super::copies::instance_volumes;
use super::holds::reservation_of;
use super::machines::{Loads, machine_at, room_refusal};
use crate::replicas::replicas_near;
use crate::{AppsView, ClusterView, KnownAgent, PlacementView, VolumesView};

/// The volumes of some instances.
#[derive(Clone, Debug, Default)]
pub(super) struct VolumeGroup {
    pub(super) volumes: Vec<Volume>,
    /// The ids of the apps that use them.
    pub(super) services: Vec<String>,
    /// `None` if they do not exist yet, or were given up.
    pub(super) machine: Option<Machine>,
}

/// Names of volumes that instances use together, and the ids of their apps.
type Cluster = (BTreeSet<String>, BTreeSet<String>);

/// Whether an instance mounts one of these volumes.
pub(super) fn uses_any(instance: &Instance, volumes: &[Volume]) -> bool {
    instance_volumes(instance).any(|name| volumes.iter().any(|volume| volume.name == *name))
}

/// Whether a reservation has the volume with this name.
pub(super) fn has_volume(reservation: &Reservation, name: &str) -> bool {
    reservation.local_volumes.volumes.iter().any(|volume| volume.persistence_id == name)
}

/// The reservations with the data that instances use, by the names of their volumes. A move leaves an abandoned one with
/// the same names, which counts only without that successor.
pub(super) fn reservations_by_volume(view: &dyn AppsView) -> BTreeMap<&str, &Arc<Reservation>> {
    let mut kept: Vec<&Arc<Reservation>> =
        view.state().reservations().iter().filter(|one| !one.is_released).collect();
    kept.sort_by_key(|one| (!one.is_abandoned, one.left_order));
    let named = kept.into_iter().flat_map(|one| {
        one.local_volumes.volumes.iter().map(move |volume| (volume.persistence_id.as_str(), one))
    });
    named.collect()
}

/// All groups, in the order of their first names. Without `has_readers`, a volume that an instance only reads does not
/// join the others of that instance.
pub(super) fn volume_groups(view: &dyn VolumesView, has_readers: bool) -> Vec<VolumeGroup> {
    let reservations = reservations_by_volume(view);
    let mut groups = Vec::new();
    for (names, apps) in volume_clusters(view, &reservations, has_readers) {
        let mut by_host: BTreeMap<Option<String>, VolumeGroup> = BTreeMap::new();
        for name in names {
            let (reservation, location) =
                (reservations.get(name.as_str()), view.state().volumes().get(&name));
            let machine = match (reservation, location) {
                (Some(one), _) => Some(machine_at(view, &one.agent_id, &one.host, false)),
                (None, location) => location.map(|one| machine_at(view, &one.agent_id, &one.host, true)),
            };
            let group = by_host.entry(machine.as_ref().map(|machine| machine.host.clone())).or_default();
            if group.machine.is_none() || reservation.is_some() {
                group.machine = machine;
            }
            let labels = apps.iter().find_map(|id| view.app(id)?.volume_labels(&name)).unwrap_or_default();
            group.volumes.push(Volume {
                name,
                labels,
                role: reservation.map(|one| one.local_volumes.role.clone()),
                ..Volume::default()
            });
        }
        groups.extend(
            by_host
                .into_values()
                .map(|group| VolumeGroup { services: apps.iter().cloned().collect(), ..group }),
        );
    }
    groups
}

fn volume_clusters(
    view: &dyn VolumesView,
    reservations: &BTreeMap<&str, &Arc<Reservation>>,
    has_readers: bool,
) -> Vec<Cluster> {
    #[cfg(planted)]
    let has_readers = has_readers || planted::has(Bug::RestoreReadVolumes);
    let mut sets: Vec<(Option<&str>, Vec<String>)> =
        view.state().volumes().keys().map(|name| (None, vec![name.clone()])).collect();
    for app in view.apps().filter(|app| !app.is_global) {
        // An app that has shrunk keeps the volumes of its higher numbers.
        let exists = |number: &u32| {
            app.own_volumes_of_instance(*number).any(|name| view.state().volumes().contains_key(&name))
        };
        let numbers =
            (1..u32::MAX).take_while(|number| *number <= view.highest_volume_number(app) || exists(number));
        for number in numbers {
            let written: Vec<String> = app.written_volumes_of_instance(number).collect();
            let (together, read): (Vec<String>, Vec<String>) =
                app.volumes_of_instance(number).partition(|name| has_readers || written.contains(name));
            sets.extend(
                read.into_iter()
                    .map(|name| vec![name])
                    .chain([together])
                    .map(|names| (Some(app.id()), names)),
            );
        }
    }
    for reservation in reservations.values() {
        let named = view.app(&reservation.app_id).into_iter().flat_map(|app| {
            let is_joined =
                move |name: &&str| has_readers || app.written_volumes_of_instance(1).any(|one| one == *name);
            app.named_volumes().filter(is_joined).map(str::to_owned)
        });
        let own = reservation.local_volumes.volumes.iter().map(|volume| volume.persistence_id.clone());
        sets.push((Some(&reservation.app_id), own.chain(named).collect()));
    }
    // Each cluster is kept under one of its names, to which all others lead.
    let (mut clusters, mut keys): (BTreeMap<String, Cluster>, BTreeMap<String, String>) = Default::default();
    for (app, names) in sets {
        let mut merged: Cluster =
            (names.iter().cloned().collect(), app.map(str::to_owned).into_iter().collect());
        for (names, apps) in names.iter().filter_map(|name| clusters.remove(keys.get(name)?)) {
            merged.0.extend(names);
            merged.1.extend(apps);
        }
        let Some(key) = merged.0.first().cloned() else { continue };
        keys.extend(merged.0.iter().map(|name| (name.clone(), key.clone())));
        clusters.insert(key, merged);
    }
    clusters.into_values().collect()
}

/// The group of a volume, which is its first one.
pub(super) fn volume_group(
    view: &dyn VolumesView,
    name: &str,
    has_readers: bool,
) -> Result<VolumeGroup, MarathonError> {
    let mut groups = volume_groups(view, has_readers);
    let Some(at) = groups.iter().position(|group| group.volumes.iter().any(|volume| volume.name == name))
    else {
        let nearest =
            similar(name, groups.iter().flat_map(|group| &group.volumes).map(|volume| volume.name.as_str()));
        let remedy = nearest.map_or_else(
            || "`mesita volume ls` lists them".to_owned(),
            |name| format!("did you mean {name}?"),
        );
        return Err(MarathonError::NotFound(format!(
            "no service of the cluster has a volume {name}; {remedy}"
        )));
    };
    let mut group = groups.swap_remove(at);
    group.volumes.sort_by_key(|volume| volume.name != name);
    Ok(group)
}

/// A group with only some of its volumes, and the services that use these.
pub(super) fn narrow_group(
    view: &dyn AppsView,
    mut group: VolumeGroup,
    keeps: impl Fn(&Volume) -> bool,
) -> VolumeGroup {
    group.volumes.retain(keeps);
    let uses = |id: &str, volume: &Volume| match reservation_of(view, &volume.name) {
        Some(reservation) => reservation.app_id == id,
        None => view.app(id).is_some_and(|app| app.volume_labels(&volume.name).is_some()),
    };
    group.services.retain(|id| group.volumes.iter().any(|volume| uses(id, volume)));
    group
}

/// The other named volumes that a service needs on the machine of these, each with its machine.
pub(super) fn other_volumes<'a>(
    view: &'a dyn ClusterView,
    id: &str,
    volumes: &'a [Volume],
) -> impl Iterator<Item = (&'a str, Machine)> {
    let named = view.app(id).into_iter().flat_map(|app| app.named_volumes());
    named.filter(|name| volumes.iter().all(|volume| volume.name != *name)).filter_map(|name| {
        let place = view.state().volumes().get(name)?;
        Some((name, machine_at(view, &place.agent_id, &place.host, true)))
    })
}

/// Why the data of a group cannot be copied at all.
pub(super) fn group_problem(view: &dyn AppsView, group: &VolumeGroup) -> Option<String> {
    let mut apps = group.services.iter().filter_map(|id| view.app(id));
    let app =
        apps.find(|app| app.persistent_volumes.iter().any(|volume| volume.space.kind != DiskKind::Root))?;
    Some(format!(
        "{} has a persistent volume of the type path or mount; mesita copies only those of the type root",
        app.id()
    ))
}

/// Whether a persistent volume has only data that its app has left behind. A move would bring that back into use.
pub(super) fn is_abandoned_volume(view: &dyn AppsView, volume: &Volume) -> bool {
    reservation_of(view, &volume.name).is_some_and(|one| one.is_abandoned)
}

/// Names data of these services that would stay behind.
pub(super) fn host_path_problem(view: &dyn AppsView, services: &[String]) -> Option<String> {
    let (id, path) = services.iter().find_map(|id| Some((id, written_host_path(view.app(id)?)?)))?;
    Some(format!(
        "{id} writes to {path} on its host, which mesita does not copy; copy it yourself, and add --leave-host-paths"
    ))
}

/// Adds the instances of a group to the load of an agent.
///
/// # Errors
/// They could not run there.
pub(super) fn place_group(
    view: &dyn PlacementView,
    group: &VolumeGroup,
    agent: &KnownAgent,
    loads: &mut Loads,
) -> Result<(), String> {
    let mut load = loads.get(agent.id()).copied().unwrap_or_default();
    for app in group.services.iter().filter_map(|id| view.app(id)) {
        let live = view.live_instances(app.id());
        let (moving, staying): (Vec<Instance>, Vec<Instance>) =
            live.cloned().partition(|instance| uses_any(instance, &group.volumes));
        // A service that is down now may start later.
        let count = moving.len().max(app.instances().min(1));
        load = load.with(app, i64::try_from(count).unwrap_or(i64::MAX));
        if let Some(problem) = room_refusal(view, app, agent, &staying, load) {
            return Err(format!("{} cannot run there: {problem}", app.id()));
        }
    }
    loads.insert(agent.id().to_owned(), load);
    Ok(())
}

/// Places a group on the emptiest of these agents that can run its services.
///
/// # Errors
/// None can. The text has the reason of the emptiest.
pub(super) fn place_group_among(
    view: &dyn PlacementView,
    group: &VolumeGroup,
    agents: &[&KnownAgent],
    loads: &mut Loads,
) -> Result<Machine, String> {
    let mut agents = agents.to_vec();
    let near = |agent: &KnownAgent| group.services.iter().map(|id| replicas_near(view, id, agent, &[])).max();
    agents.sort_by_cached_key(|agent| (near(agent), loads.get(agent.id()).map(|load| load.rank())));
    let mut first_problem = None;
    for agent in agents {
        match place_group(view, group, agent, loads) {
            Ok(()) => return Ok(agent.machine()),
            Err(problem) => first_problem.get_or_insert(problem),
        };
    }
    Err(first_problem.unwrap_or_else(|| "no other node takes tasks".to_owned()))
}
