//! Keeps the schedules of volumes as the labels of their services declare them. The clusters of laptops and tests ignore those.

use std::collections::BTreeMap;

use mesita_api::backup_policy::{BackupPolicy, RECIPIENTS_SECRET};
use mesita_api::marathon::App;
use mesita_api::volume_record::{Declaration, Schedule, VolumeRecord};
use mesita_base::time::{Now, Timestamp};
use mesita_definitions::AppSpec;

use super::copies::enforces_copies;
use super::progress::Agenda;
use super::records::RecordsDraft;
use super::schedules::{MAX_SLEEP, new_schedule, unused_schedule_number};
use super::transfer_plan::checked_store;
use super::volume_groups::volume_groups;
use crate::{AppsView, ClusterView, VolumesView};

/// The policies of the apps that have some, by their ids.
#[derive(Debug, Default)]
pub(super) struct DeclaredBackups(BTreeMap<String, Vec<BackupPolicy>>);

impl DeclaredBackups {
    /// Notes a new definition of an app, or its removal. Returns whether schedules may change.
    pub(super) fn note_app(&mut self, id: &str, app: Option<&AppSpec>) -> bool {
        let had_some = self.0.remove(id).is_some();
        let policies =
            app.and_then(|app| BackupPolicy::of(&app.definition.labels).ok()).filter(|all| !all.is_empty());
        self.0.extend(policies.map(|policies| (id.to_owned(), policies)));
        had_some || self.0.contains_key(id)
    }

    pub(super) fn advance(
        &self,
        view: &dyn ClusterView,
        agenda: &mut Agenda,
        now: Now,
    ) -> Option<RecordsDraft> {
        if !enforces_copies(view) {
            return None;
        }
        let recorded = view.records().volumes.iter();
        let recorded =
            recorded.filter(|(_, record)| record.schedules.iter().any(|one| one.declared.is_some()));
        let mut wanted: BTreeMap<String, Vec<(&String, &BackupPolicy)>> =
            recorded.map(|(name, _)| (name.clone(), Vec::new())).collect();
        for (id, policy) in self.0.iter().flat_map(|(id, all)| all.iter().map(move |policy| (id, policy))) {
            // A missing secret may be set at any time.
            agenda.wake_at(now.mono.after(MAX_SLEEP));
            for name in declared_volumes(view, id, policy) {
                wanted.entry(name).or_default().push((id, policy));
            }
        }
        let mut draft = RecordsDraft::new(view.state());
        for (name, declared) in wanted {
            declare_schedules(view, &name, draft.volume(view.records(), &name), &declared, now.wall);
        }
        draft.has_changes().then_some(draft)
    }
}

/// The names of the volumes that a policy of an app means.
fn declared_volumes(view: &dyn AppsView, id: &str, policy: &BackupPolicy) -> Vec<String> {
    if view.app(id).is_some_and(|app| app.named_volumes().any(|name| name == policy.volume)) {
        return vec![policy.volume.clone()];
    }
    let reservations =
        view.state().reservations().of_app(id).filter(|one| !one.is_released && !one.is_abandoned);
    let volumes = reservations.flat_map(|one| &one.local_volumes.volumes);
    volumes.filter(|one| one.container_path == policy.volume).map(|one| one.persistence_id.clone()).collect()
}

/// Gives a volume these declared schedules. One with the same times and the same store goes on, also if a command has set it.
fn declare_schedules(
    view: &dyn ClusterView,
    name: &str,
    record: &mut VolumeRecord,
    declared: &[(&String, &BackupPolicy)],
    now: Timestamp,
) {
    let mut numbers = Vec::new();
    for &(app, policy) in declared {
        let Some(mut request) = policy.request() else { continue };
        // Backups record the name of their node, which users can also give by its address.
        request.store = checked_store(view, &request.store).unwrap_or(request.store);
        let known = record.schedules.iter().position(|known| known.schedule.is_same(&request));
        let at = known.unwrap_or_else(|| {
            let number = unused_schedule_number(view, name, record);
            record.schedules.push(new_schedule(number, request.clone(), now));
            record.schedules.len() - 1
        });
        let (schedule, obstacle) = (&mut record.schedules[at], backup_obstacle(view, policy));
        // Each service with the volume declares the same.
        if numbers.contains(&schedule.number) {
            continue;
        }
        numbers.push(schedule.number);
        let declaration =
            Declaration { app: app.clone(), policy: policy.clone(), is_blocked: obstacle.is_some() };
        if schedule.declared.replace(declaration).is_some_and(|old| old.is_blocked) || obstacle.is_some() {
            schedule.failure = obstacle;
        }
        schedule.schedule = request;
    }
    record.schedules.retain(|one| {
        numbers.contains(&one.number) || one.declared.as_ref().is_none_or(|old| view.is_damaged(&old.app))
    });
}

/// What the cluster lacks for a declared backup.
pub(super) fn backup_obstacle(view: &dyn ClusterView, policy: &BackupPolicy) -> Option<String> {
    if !view.has_copy_records() {
        return Some("not all masters know declared backups; upgrade them".to_owned());
    }
    if view.state().secrets().get(RECIPIENTS_SECRET).is_none() {
        return Some(
            "the cluster has no key for backups; create it with `mesita volume backup-key FILE`".to_owned(),
        );
    }
    checked_store(view, &policy.request()?.store).err().map(|refusal| refusal.to_string())
}

/// Names the backups of an app that could not run now.
pub(crate) fn backup_warnings(view: &dyn ClusterView, app: &App) -> Vec<String> {
    let policies = BackupPolicy::of(&app.labels).into_iter().flatten().filter(|_| view.nodes().have_names());
    policies
        .filter_map(|policy| {
            Some(format!("{} gets no backups yet: {}", policy.volume, backup_obstacle(view, &policy)?))
        })
        .collect()
}

/// The volumes with a name of their own and with data that no schedule backs up. Empty for a laptop.
pub(super) fn unscheduled_volumes(view: &dyn VolumesView) -> Vec<String> {
    let schedules = |name: &String| view.records().volumes.get(name).map_or(&[][..], |one| &one.schedules);
    // A dump has only its own volume.
    let has_whole_group = |one: &Schedule| one.policy().is_none_or(|policy| policy.dump.is_none());
    let mut names = Vec::new();
    for group in
        volume_groups(view, false).iter().filter(|group| group.machine.is_some() && view.nodes().have_names())
    {
        let named: Vec<&str> =
            group.services.iter().filter_map(|id| view.app(id)).flat_map(AppSpec::named_volumes).collect();
        if !group.volumes.iter().any(|volume| schedules(&volume.name).iter().any(has_whole_group)) {
            let own =
                group.volumes.iter().filter(|one| one.role.is_some() || named.contains(&one.name.as_str()));
            names.extend(own.map(|volume| volume.name.clone()).filter(|name| schedules(name).is_empty()));
        }
    }
    names
}
