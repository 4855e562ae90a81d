//! The records of copies: they follow the places of volumes, become claims for the machines, and keep services from starting
//! while it is not clear which copy is the current one.
//!
//! A developer's cluster has no named nodes. Its engine belongs to the developer, so it records copies only of volumes with
//! transfers or backups, and never refuses a launch.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::copies::{CopyState, Disposal, Expected, KnownCopy, VolumeClaim, VolumeCopies};
use mesita_api::jobs::Time;
use mesita_api::transfers::{Machine, Phase};
use mesita_api::volume_record::VolumeRecord;
#[cfg(planted)]
use mesita_base::planted::{self, Bug};
use mesita_base::time::Timestamp;
use mesita_definitions::{Instance, OperationsUpdate};

use super::backups::{find_backup, retain_backups};
use super::contention::transfer_of;
use super::holds::{left_reservations, reservation_of, reservations_with};
use super::machines::machine_at;
use super::progress::Operations;
use super::records::RecordsDraft;
use super::recovery_plan::{is_volume_lost, replica_advice};
use super::surveys::Surveys;
use super::volume_groups::reservations_by_volume;
use crate::replicas::replicas_of;
use crate::{AppsView, ClusterView, Command, Context, VolumesView};

/// What only this leader knows of its work on the records of copies.
#[derive(Debug, Default)]
pub(super) struct CopyProgress {
    /// The volumes whose records may differ from their places.
    pub(super) unchecked: BTreeSet<String>,
    /// The keys of the unreadable records that are in the log.
    logged_unreadable: BTreeSet<String>,
    /// The warnings of each volume that are in the log.
    logged: BTreeMap<String, Vec<String>>,
}

/// Where the registry has a volume.
pub(super) struct Home {
    /// With the agent that has created it there, or has got it.
    pub(super) machine: Machine,
    pub(super) role: Option<String>,
    /// Its app has gone on without it.
    is_abandoned: bool,
}

/// Whether two machines have the same copies. The agents of a host share its engine, but not their persistent volumes.
pub(super) fn is_same_place(one: &Machine, other: &Machine, role: Option<&String>) -> bool {
    one.agent_id == other.agent_id || role.is_none() && one.host == other.host
}

/// Notes that the volume goes on with other data than its last copy had. `rivals` is what competing copies become.
pub(super) fn break_history(record: &mut VolumeRecord, rivals: CopyState) {
    record.awaited.clear();
    for copy in &mut record.copies {
        copy.state = match copy.state {
            CopyState::Moved => CopyState::Replaced,
            CopyState::Competing => rivals,
            state => state,
        };
    }
}

impl CopyProgress {
    /// Brings the records of changed volumes in line with their places. Logs their new warnings, and has them surveyed.
    pub(super) fn advance(
        &mut self,
        view: &dyn ClusterView,
        context: &mut Context,
        surveys: &mut Surveys,
    ) -> Option<RecordsDraft> {
        let now = context.now;
        self.logged_unreadable.retain(|key| view.records().unreadable.contains_key(key));
        for (key, problem) in view.records().unreadable() {
            if self.logged_unreadable.insert(key.to_owned()) {
                context.commands.push(Command::WarnOperator(problem.to_owned()));
            }
        }
        let mut draft = RecordsDraft::new(view.state());
        for name in self.unchecked.clone() {
            let is_recorded =
                view.records().volumes.contains_key(&name) || transfer_of(view, &name).is_some();
            if enforces_copies(view) || view.has_copy_records() && is_recorded {
                reconcile_record(view, &name, &mut draft, now.wall);
            }
        }
        if draft.has_changes() {
            return Some(draft);
        }
        for name in std::mem::take(&mut self.unchecked) {
            let record = view.records().volume(&name);
            let (warnings, logged) = (record.warnings(&name, None), self.logged.remove(&name));
            let new =
                warnings.iter().filter(|text| logged.as_ref().is_none_or(|logged| !logged.contains(text)));
            context.commands.extend(new.map(|text| Command::WarnOperator(text.clone())));
            self.logged.extend((!warnings.is_empty()).then_some((name, warnings)));
            for copy in record.all_copies() {
                surveys.request(&responsible_machine(view, &copy.machine, record.role.as_ref()).agent_id);
            }
        }
        None
    }
}

impl Operations {
    /// Why a volume that the cluster has no place for must not be created on a host.
    pub fn creation_refusal(&self, view: &dyn ClusterView, name: &str, host: &str) -> Option<String> {
        let copies = view.records().copies(name).iter();
        let mut unreported = copies.filter(|copy| copy.stamp.is_none() && copy.machine.host == host);
        if let Some(copy) = unreported.next().filter(|_| view.nodes().have_names()) {
            let node = &copy.machine.name;
            return Some(format!(
                "{node} has not set its old copy of {name} aside; `mesita volume rm {name} --node {node}` removes it"
            ));
        }
        let hosts = self.surveys.unclaimed_hosts(view, name);
        let first = view.nodes().name(hosts.first().filter(|_| !hosts.contains(&host))?);
        Some(format!(
            "{first} has the volume {name} from an earlier cluster; to start without that data, remove it there"
        ))
    }
}

/// Whether services start only on the current copies of their volumes.
pub(super) fn enforces_copies(view: &dyn ClusterView) -> bool {
    view.has_copy_records() && view.nodes().have_names()
}

/// The names of all volumes that have a place or a record.
pub fn volume_names(view: &dyn ClusterView) -> BTreeSet<String> {
    placed_volumes(view).into_iter().chain(view.records().volumes.keys().cloned()).collect()
}

fn placed_volumes(view: &dyn AppsView) -> Vec<String> {
    let persistent = reservations_by_volume(view).into_keys().map(str::to_owned);
    view.state().volumes().keys().cloned().chain(persistent).collect()
}

pub(super) fn location_of(view: &dyn ClusterView, name: &str) -> Option<Home> {
    let machine = |agent_id: &str, host: &str| Machine {
        agent_id: agent_id.to_owned(),
        host: host.to_owned(),
        name: view.nodes().name_of(agent_id, host).to_owned(),
    };
    if let Some(place) = view.state().volumes().get(name) {
        return Some(Home {
            machine: machine(&place.agent_id, &place.host),
            role: None,
            is_abandoned: false,
        });
    }
    let reservation = reservation_of(view, name)?;
    let (role, is_abandoned) = (Some(reservation.local_volumes.role.clone()), reservation.is_abandoned);
    Some(Home { machine: machine(&reservation.agent_id, &reservation.host), role, is_abandoned })
}

/// The machine of a copy with the agent that answers for it now.
pub(super) fn responsible_machine(
    view: &dyn ClusterView,
    machine: &Machine,
    role: Option<&String>,
) -> Machine {
    let found = machine_at(view, &machine.agent_id, &machine.host, role.is_none());
    if view.nodes().has_left(&found) { machine.clone() } else { found }
}

fn reconcile_record(view: &dyn ClusterView, name: &str, draft: &mut RecordsDraft, now: Timestamp) {
    let (home, records) = (location_of(view, name), view.records());
    let record = draft.volume(records, name);
    let role = home.as_ref().map_or_else(|| record.role.clone(), |home| home.role.clone());
    let is_home = |copy: &KnownCopy| {
        home.as_ref().is_some_and(|home| is_same_place(&home.machine, &copy.machine, role.as_ref()))
    };
    let given_up = record.current.take_if(|current| !is_home(current));
    let has_ended = given_up.is_some() || home.is_none();
    if let Some(copy) = given_up {
        break_history(record, CopyState::Diverged);
        let is_reachable = view.is_reachable(&responsible_machine(view, &copy.machine, None).agent_id);
        let is_named = view
            .apps_with_volume(name)
            .filter_map(|id| view.app(id))
            .any(|app| app.named_volumes().any(|one| one == name));
        let state = if is_named && !is_reachable { CopyState::Diverged } else { CopyState::GivenUp };
        // The agent destroys a persistent volume with its reservation.
        record.copies.extend(role.is_none().then_some(KnownCopy { state, since: Some(Time(now)), ..copy }));
        #[cfg(planted)]
        if planted::has(Bug::ForgetOldCopies) {
            record.copies.clear();
        }
    }
    if role.is_some() {
        record.copies.retain(|copy| {
            !view.nodes().has_left(&copy.machine)
                && (copy.is_set_aside || !is_released_on(view, name, &copy.machine.agent_id))
        });
    }
    match &home {
        None if role.is_some() => record.awaited.clear(),
        None => {}
        Some(home) if record.current.is_some() || home.is_abandoned && record.copies.iter().any(is_home) => {}
        Some(home) => {
            // Version 11 may list the machine of the volume among those of its old copies.
            record.copies.retain(|copy| copy.stamp.is_some() || !is_home(copy));
            // It knows the old copies of a persistent volume only by their reservations.
            let unrecorded = unrecorded_copies(view, name, &record.copies);
            record.copies.extend(unrecorded);
            let (machine, since) = (home.machine.clone(), Some(Time(now)));
            record.current =
                Some(KnownCopy { machine, since, state: CopyState::Current, ..KnownCopy::default() });
        }
    }
    record.role = role;
    if has_ended {
        retain_backups(view, name, draft);
    }
}

/// Whether an agent is about to destroy its mounted copy of a persistent volume.
pub(super) fn is_released_on(view: &dyn AppsView, name: &str, agent_id: &str) -> bool {
    reservations_with(view, name).any(|one| one.is_released && one.agent_id == agent_id)
}

/// What the cluster expects of a volume on a machine.
pub(super) fn claim_for(view: &dyn ClusterView, name: &str, machine: &Machine) -> VolumeClaim {
    let (home, unrecorded) = (location_of(view, name), VolumeRecord::default());
    let record = view.records().volumes.get(name).unwrap_or(&unrecorded);
    let role = home.as_ref().map_or_else(|| record.role.clone(), |home| home.role.clone());
    let is_here = |other: &Machine| is_same_place(other, machine, role.as_ref());
    let home = home.filter(|home| is_here(&home.machine) && (record.current.is_some() || !home.is_abandoned));
    let old = || record.copies.iter().filter(|copy| copy.state.is_old() && is_here(&copy.machine));
    let expected = match (&home, record.current.as_ref().and_then(KnownCopy::id)) {
        (Some(_), Some(id)) => Expected::Copy(id.to_owned()),
        (Some(home), None) if home.machine.agent_id == machine.agent_id || !enforces_copies(view) => {
            Expected::New
        }
        (Some(_), None) => Expected::Existing,
        (None, _) if old().any(|copy| copy.stamp.is_none()) => Expected::OldCopy,
        // A task may have created it after the snapshot, and only a copy with a stamp is reported.
        (None, _) if record.awaits(machine) => Expected::OldCopy,
        (None, _) => Expected::Nothing,
    };
    // Another agent may only have got the address of the volume's machine. Its old copy may then be the last one.
    let has_current = home.as_ref().is_some_and(|home| home.machine.agent_id == machine.agent_id);
    let disposal = |copy: &KnownCopy| match (copy.state, home.is_some()) {
        (CopyState::Moved, true) if has_current => Disposal::Remove,
        (CopyState::Diverged, _) | (_, true) => Disposal::SetAside,
        (state, false) if state == CopyState::Moved || role.is_some() => Disposal::Keep,
        _ => Disposal::SetAside,
    };
    // Their machine may return with another address.
    let forgotten = record.forgotten.iter().map(|id| (id.clone(), Disposal::SetAside));
    VolumeClaim {
        volume: name.to_owned(),
        expected,
        old: old()
            .filter_map(|copy| Some((copy.id()?.to_owned(), disposal(copy))))
            .chain(forgotten)
            .collect(),
        generation: record.next_generation(),
        fence: record.fence,
        needs_contents: record.conflict(name).is_some(),
        is_lenient: !enforces_copies(view),
        role,
    }
}

/// The claims for the launch of an instance.
pub fn launch_claims(view: &dyn ClusterView, instance: &Instance) -> Vec<VolumeClaim> {
    let machine =
        Machine { agent_id: instance.agent_id.clone(), host: instance.host.clone(), name: String::new() };
    let is_checked = |name: &&String| {
        enforces_copies(view) || view.records().volumes.get(*name).is_some_and(|record| record.fence > 0)
    };
    instance_volumes(instance).filter(is_checked).map(|name| claim_for(view, name, &machine)).collect()
}

/// Why no instance may start with a volume until the cluster knows its current copy.
pub(super) fn copy_problem(view: &dyn ClusterView, name: &str) -> Option<String> {
    if let Some(problem) = view.records().unreadable_hold(name) {
        return Some(problem.to_owned());
    }
    let record = view.records().volumes.get(name).filter(|_| enforces_copies(view))?;
    if record.current.is_some() && location_of(view, name).is_none() {
        return Some(format!("the masters still record that the volume {name} was given up"));
    }
    let problems: Vec<String> = record.conflict(name).into_iter().chain(snapshot_wait(view, name)).collect();
    (!problems.is_empty()).then(|| problems.join(", and "))
}

/// Names the machines for which a volume waits. An operator needs them before choosing among the known copies.
pub(super) fn snapshot_wait(view: &dyn ClusterView, name: &str) -> Option<String> {
    let awaited = view.records().volumes.get(name).into_iter().flat_map(|record| &record.awaited);
    let names: Vec<&str> = awaited.map(|machine| machine.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!("the cluster was restored from a snapshot, and waits for {}, which may have a newer copy of the volume {name}", names.join(", "))
    })
}

/// What in the record of a volume decides whether and where instances may start with it.
pub fn launch_conditions(view: &dyn ClusterView, name: &str) -> (Option<String>, usize) {
    let copies = view.records().copies(name).iter();
    (copy_problem(view, name), copies.filter(|copy| copy.stamp.is_none()).count())
}

/// The volumes of an app's instances, also of those that do not run.
fn volumes_of_app(view: &dyn VolumesView, id: &str) -> BTreeSet<String> {
    let Some(app) = view.app(id).filter(|app| !app.is_global) else { return BTreeSet::new() };
    let of_engine = (1..=view.highest_volume_number(app)).flat_map(|number| app.volumes_of_instance(number));
    let vacant = view.awaited_reservations(id);
    let persistent =
        vacant.iter().flat_map(|one| &one.local_volumes.volumes).map(|one| one.persistence_id.clone());
    of_engine.chain(persistent).collect()
}

/// Why the missing instances of an app have no copy to start on, and how the operator decides that. With
/// `only_conflicts`, it leaves out what may end by itself.
pub fn copy_reasons(view: &dyn VolumesView, id: &str, only_conflicts: bool) -> Vec<String> {
    let has_no_records = view.records().volumes.is_empty() && view.records().unreadable.is_empty();
    if has_no_records || view.missing_instances(id) == 0 {
        return Vec::new();
    }
    let reason = |name: String| {
        if let Some(problem) = view.records().unreadable_hold(&name) {
            return Some(problem.to_owned());
        }
        let record = view.records().volumes.get(&name).filter(|_| transfer_of(view, &name).is_none())?;
        let problem =
            copy_problem(view, &name).filter(|_| !only_conflicts || record.conflict(&name).is_some())?;
        let present: Vec<String> =
            record.all_copies().filter(|copy| exists(copy)).map(ToString::to_string).collect();
        let choice = match present.is_empty() {
            true => "no machine has a copy".to_owned(),
            false => format!(
                "the copies are {}; `mesita volume use {name} COPY` chooses one",
                present.join(" and ")
            ),
        };
        Some(format!("{problem}: {choice}; {}", fallback_advice(view, &name)))
    };
    volumes_of_app(view, id).into_iter().filter_map(reason).collect()
}

/// What the operator can do if the machine of a volume does not return.
pub fn loss_advice(view: &dyn ClusterView, name: &str) -> String {
    let (role, copies) = (location_of(view, name).and_then(|home| home.role), old_copies(view, name));
    let usable = copies
        .iter()
        .filter(|copy| view.is_reachable(&responsible_machine(view, &copy.machine, role.as_ref()).agent_id));
    let newest = usable.max_by_key(|copy| copy.stamp.as_ref().map(|stamp| stamp.generation));
    let choice = newest.map(|copy| {
        let kind = if copy.id().is_some() { "the old copy " } else { "" };
        format!("`mesita volume use {name} {}` returns to {kind}{copy}; ", copy.label())
    });
    let replica = view.apps_with_volume(name).find(|id| replicas_of(view, id).len() > 1);
    let choice =
        replica.map(|id| format!("`mesita volume replace {id}` starts this replica empty; ")).or(choice);
    let caution = snapshot_wait(view, name).map(|wait| format!("; but {wait}"));
    format!("{}{}{}", choice.unwrap_or_default(), fallback_advice(view, name), caution.unwrap_or_default())
}

/// The advice for a volume that a restored cluster can get back from a backup. Every place that shows why its service
/// waits gives this one.
pub fn recovery_advice(view: &dyn ClusterView, name: &str) -> Option<String> {
    let record = view.records().volumes.get(name)?;
    let role = record.role.as_ref();
    let machine = responsible_machine(view, &record.current.as_ref()?.machine, role);
    let is_silent = !record.awaited.is_empty() && !view.is_reachable(&machine.agent_id);
    // A new machine with the address of the old one ends the wait, and reports the copy as missing.
    let is_gone = is_silent || record.has(CopyState::Missing);
    // Another copy or another replica may have later data than the backup, so the operator must see all choices.
    let is_at_hand =
        |copy: &KnownCopy| view.is_reachable(&responsible_machine(view, &copy.machine, role).agent_id);
    let has_choice = record.copies.iter().any(is_at_hand) || replica_advice(view, name).is_some();
    if !is_gone || has_choice || !is_volume_lost(view, name) {
        return None;
    }
    let backup = find_backup(view, name, None).ok().filter(|backup| !backup.is_of_earlier_volume)?;
    Some(format!("`mesita volume restore --lost` starts from the backup of {}", backup.time.0))
}

fn fallback_advice(view: &dyn ClusterView, name: &str) -> String {
    if let Some(advice) = recovery_advice(view, name) {
        return advice;
    }
    let backup = find_backup(view, name, None).map_or_else(
        |_| "the cluster knows no backup of it".to_owned(),
        |backup| format!("`mesita volume restore {name}` starts from the backup of {}", backup.time.0),
    );
    format!("{backup}, and `mesita volume rm {name}` gives the data up")
}

/// The update that lets services start with an empty volume, if that has no place and waits for a decision.
#[must_use]
pub fn give_up_unplaced(view: &dyn ClusterView, name: &str) -> Option<OperationsUpdate> {
    let mut draft = RecordsDraft::new(view.state());
    break_history(draft.volume(view.records(), name), CopyState::Diverged);
    (location_of(view, name).is_none() && draft.has_changes()).then(|| draft.finish())
}

/// The copies of a volume beside the current one.
#[must_use]
pub fn old_copies(view: &dyn ClusterView, volume: &str) -> Vec<KnownCopy> {
    let (home, filled) =
        (view.state().volumes().get(volume), transfer_of(view, volume).map(|transfer| &transfer.to));
    // Version 11 lists the target of a move from its last step on.
    let is_listed = |copy: &&KnownCopy| {
        copy.stamp.is_some()
            || home.is_none_or(|home| home.host != copy.machine.host)
                && (view.has_copy_records() || filled != Some(&copy.machine))
    };
    let mut copies: Vec<KnownCopy> =
        view.records().copies(volume).iter().filter(is_listed).cloned().collect();
    copies.extend(unrecorded_copies(view, volume, &copies));
    copies
}

/// The old copies of a persistent volume that have a reservation, and are not among `known`.
fn unrecorded_copies(view: &dyn ClusterView, volume: &str, known: &[KnownCopy]) -> Vec<KnownCopy> {
    let left = left_reservations(view, volume);
    left.filter(|left| known.iter().all(|copy| copy.machine.agent_id != left.agent_id))
        .map(|left| KnownCopy {
            machine: machine_at(view, &left.agent_id, &left.host, false),
            ..KnownCopy::default()
        })
        .collect()
}

/// The current copy of a volume, also if only its place is recorded.
pub(super) fn current_copy(view: &dyn ClusterView, name: &str) -> Option<KnownCopy> {
    let recorded = view.records().volumes.get(name).and_then(|record| record.current.clone());
    let home = location_of(view, name).filter(|home| recorded.is_some() || !home.is_abandoned)?;
    recorded.or_else(|| {
        Some(KnownCopy { machine: home.machine, state: CopyState::Current, ..KnownCopy::default() })
    })
}

/// All volumes that have a copy.
pub(super) fn all_copies(view: &dyn ClusterView) -> Vec<VolumeCopies> {
    let listed = volume_names(view).into_iter().map(|name| VolumeCopies {
        copies: current_copy(view, &name).into_iter().chain(old_copies(view, &name)).collect(),
        name,
    });
    listed.filter(|volume| !volume.copies.is_empty()).collect()
}

/// The volumes whose mounted copies on an agent no removal of a project may take along: they have writes of their own,
/// and the agent has not set them aside yet.
pub fn spared_volumes<'a>(view: &'a dyn ClusterView, agent_id: &str) -> Vec<&'a String> {
    let host = view.nodes().get(agent_id).map(|agent| &agent.info.hostname);
    let is_spared = |copy: &KnownCopy| {
        Some(&copy.machine.host) == host && !copy.is_set_aside && copy.state.is_undecided()
    };
    let records = view.records().volumes.iter();
    records.filter(|(_, record)| record.copies.iter().any(is_spared)).map(|(name, _)| name).collect()
}

/// The update that lets each volume wait for the reports of all nodes, and ends the open transfers.
pub fn await_reports_after_restore(view: &dyn ClusterView, now: Timestamp) -> Option<OperationsUpdate> {
    let (mut draft, records) = (RecordsDraft::new(view.state()), view.records());
    let nodes = view.nodes().agents().filter(|agent| agent.has_node_name());
    let machines: BTreeMap<&String, Machine> =
        nodes.map(|agent| (&agent.info.hostname, agent.machine())).collect();
    // A service may have created its volume after the snapshot.
    let apps = view.apps().filter(|app| !app.is_global);
    for name in apps.flat_map(|app| app.named_volumes().map(str::to_owned)).chain(placed_volumes(view)) {
        #[cfg(planted)]
        if planted::has(Bug::TrustSnapshot) {
            continue;
        }
        // A volume was given up just before the snapshot. Recorded later, that would end the wait.
        if draft.volume(records, &name).current.is_some() && location_of(view, &name).is_none() {
            reconcile_record(view, &name, &mut draft, now);
        }
        // The snapshot may be that of a restored cluster, which still waited for machines that were no nodes of it yet.
        let awaited = &mut draft.volume(records, &name).awaited;
        awaited.retain(|machine| !machines.contains_key(&machine.host));
        awaited.extend(machines.values().cloned());
    }
    for mut transfer in records.open_transfers().cloned() {
        (transfer.phase, transfer.ended) = (Phase::Failed, Some(Time(now)));
        transfer.problem = Some("the cluster was restored from a snapshot".to_owned());
        draft.put_transfer(&transfer);
    }
    draft.has_changes().then(|| draft.finish())
}

/// Whether a machine has a copy, as far as the cluster knows.
pub(super) fn exists(copy: &KnownCopy) -> bool {
    copy.state != CopyState::Missing || copy.is_set_aside
}

/// The names of all volumes of an instance.
pub(super) fn instance_volumes(instance: &Instance) -> impl Iterator<Item = &String> {
    let persistent = instance.local_volumes.iter().flat_map(|local| &local.volumes);
    instance.volumes.iter().chain(persistent.map(|volume| &volume.persistence_id))
}
