//! Backup schedules. A volume can have several, and each removes only the archives that it created.
//!
//! A schedule is either set by a command ([`set_schedule`]) or *declared* by a service's label; commands cannot change
//! declared schedules. [`advance_schedules`] starts the backups that are due, and [`expired_backups`] applies the
//! retention policy.

use std::collections::BTreeSet;
use std::time::Duration;

use mesita_api::backup_policy::MAX_SCHEDULES;
use mesita_api::cron::Timetable;
use mesita_api::jobs::Time;
use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{Backup, MAX_BACKUPS, Purpose, ScheduleRequest};
use mesita_api::volume_record::{FIRST_SCHEDULE, Schedule, VolumeRecord};
#[cfg(planted)]
use mesita_base::planted::{self, Bug};
use mesita_base::time::{Now, Timestamp};
use mesita_messages::operations::ScheduleStatus;

use super::backup_plan::{BackupMethod, plan_backup};
use super::contention::{check_record, idle_group};
use super::progress::Agenda;
use super::records::RecordsDraft;
use super::repositories::declared_format;
use super::transfer_plan::{begin_transfer, checked_store, refused};
use super::volume_groups::{Grouping, group_problem, volume_group};
use crate::clock_correction::is_from_wrong_clock;
use crate::replicas::{is_primary, is_up, replica_volumes};
use crate::{ClusterView, VolumesView};

/// Longest time between two checks of a schedule. Its next time is one of the wall clock, which may be set forward.
pub(super) const MAX_SLEEP: Duration = Duration::from_secs(15);

/// When the next backup of a schedule is due. [`advance_schedules`] reports times that cannot be read.
fn next_backup(schedule: &Schedule) -> Option<Timestamp> {
    let ScheduleRequest { cron, time_zone, .. } = &schedule.schedule;
    Timetable::new(cron, time_zone).ok()?.next_after(schedule.done_until.0)
}

/// The backups that a schedule no longer keeps. An archive can have several volumes, and later archives may lack some of them,
/// so the retention applies to each volume by itself.
pub(super) fn expired_backups<'a>(record: &'a VolumeRecord, schedule: &Schedule) -> Vec<&'a Backup> {
    #[cfg(planted)]
    if planted::has(Bug::ExpireAnyBackup) {
        return record
            .backups
            .iter()
            .rev()
            .filter(|backup| backup.is_scheduled)
            .skip(schedule.schedule.keep)
            .collect();
    }
    let own = record
        .backups
        .iter()
        .rev()
        .filter(|backup| schedule.has_made(backup) && !backup.is_of_earlier_volume);
    // Backups on which the service does not work must not push out the last one on which it did.
    let proved =
        own.clone().find(|backup| backup.verified.is_some() && backup.verification_failure.is_none());
    let mut kept = BTreeSet::from_iter(proved.map(|backup| backup.number));
    // Nor must those of a volume that has lost its data. Each store keeps its own last full one.
    for drop in record.size_drops() {
        if let Some(full) = own.clone().find(|backup| backup.number <= drop.before.number) {
            kept.insert(full.number);
        }
        // Only the small backup records the drop.
        kept.insert(drop.after.number);
    }
    for volume in own.clone().flat_map(|backup| &backup.volumes).collect::<BTreeSet<_>>() {
        let with_volume = own.clone().filter(|backup| backup.volumes.contains(volume));
        let times: Vec<Timestamp> = with_volume.clone().map(|backup| backup.time.0).collect();
        let stays = schedule.retention().kept(&times, &schedule.schedule.time_zone);
        kept.extend(with_volume.zip(stays).filter(|(_, stays)| *stays).map(|(backup, _)| backup.number));
    }
    own.filter(|backup| !kept.contains(&backup.number)).collect()
}

/// The number of a schedule, if a command may change it.
fn changeable_number(volume: &str, schedule: &Schedule) -> Result<u32, MarathonError> {
    let Some(declared) = &schedule.declared else { return Ok(schedule.number) };
    refused(format!(
        "{} declares backup schedule {} of {volume}; change it in the service's file and redeploy",
        declared.app, schedule.number
    ))
}

/// A schedule whose first backup is the next one after `now`.
pub(super) fn new_schedule(number: u32, schedule: ScheduleRequest, now: Timestamp) -> Schedule {
    Schedule { number, schedule, done_until: Time(now), failure: None, declared: None }
}

/// Adds a schedule, or changes the one with the same times and the same store.
pub(super) fn set_schedule(
    view: &dyn VolumesView,
    volume: &str,
    request: &ScheduleRequest,
    now: Timestamp,
) -> Result<RecordsDraft, MarathonError> {
    check_record(view, volume)?;
    let group = volume_group(view, volume, Grouping::Written)?;
    if let Some(problem) = group_problem(view, &group) {
        return refused(problem);
    }
    Timetable::new(&request.cron, &request.time_zone).map_err(MarathonError::BadRequest)?;
    if !(1..=MAX_BACKUPS).contains(&request.keep) {
        return refused(format!("a schedule must keep between 1 and {MAX_BACKUPS} backups"));
    }
    let request = ScheduleRequest { store: checked_store(view, &request.store)?, ..request.clone() };
    let mut draft = RecordsDraft::new(view.state());
    let record = draft.volume(view.records(), volume);
    let number = match record.schedules.iter().position(|known| known.schedule.is_same(&request)) {
        Some(at) => changeable_number(volume, &record.schedules.remove(at))?,
        None => new_schedule_number(view, volume, record)?,
    };
    record.schedules.push(new_schedule(number, request, now));
    record.schedules.sort_by_key(|schedule| schedule.number);
    Ok(draft)
}

/// The number of a schedule that a command adds.
fn new_schedule_number(
    view: &dyn ClusterView,
    volume: &str,
    record: &VolumeRecord,
) -> Result<u32, MarathonError> {
    if record.schedules.len() >= MAX_SCHEDULES {
        return refused(format!(
            "{volume} has reached the limit of {MAX_SCHEDULES} backup schedules; remove one with \
             `mesita volume backup {volume} --no-schedule=NUMBER`"
        ));
    }
    if !view.has_copy_records() {
        let problem = format!(
            "{volume} already has a backup schedule; upgrade all masters to add a second one, or remove it \
             with --no-schedule"
        );
        return if record.schedules.is_empty() {
            Ok(FIRST_SCHEDULE)
        } else {
            Err(MarathonError::NotImplemented(problem))
        };
    }
    Ok(unused_schedule_number(view, volume, record))
}

/// A number that no schedule and no backup of the volume has, so that the new schedule inherits no archives.
pub(super) fn unused_schedule_number(view: &dyn ClusterView, volume: &str, record: &VolumeRecord) -> u32 {
    let open = view.records().open_transfers().filter(|transfer| transfer.has_volume(volume));
    let open = open.filter_map(|transfer| match transfer.purpose {
        Purpose::Backup { schedule, .. } => schedule,
        _ => None,
    });
    let of_backups = record.backups.iter().filter_map(Backup::schedule_number);
    let used = record.schedules.iter().map(|schedule| schedule.number).chain(of_backups).chain(open);
    used.max().map_or(FIRST_SCHEDULE, |highest| highest.saturating_add(1))
}

/// Removes the schedule with a number, or all. Their backups stay.
pub(super) fn remove_schedule(
    view: &dyn ClusterView,
    volume: &str,
    number: Option<u32>,
) -> Result<RecordsDraft, MarathonError> {
    if view.records().is_volume_unreadable(volume) {
        check_record(view, volume)?;
    }
    let mut draft = RecordsDraft::new(view.state());
    let schedules = &mut draft.volume(view.records(), volume).schedules;
    let is_meant = |schedule: &mut Schedule| number.is_none_or(|number| number == schedule.number);
    let removed: Vec<Schedule> = schedules.extract_if(.., is_meant).collect();
    for schedule in &removed {
        changeable_number(volume, schedule)?;
    }
    if removed.is_empty() {
        let number = number.map(|number| format!(" {number}")).unwrap_or_default();
        return Err(MarathonError::NotFound(format!(
            "{volume} has no backup schedule{number}; run `mesita volume backups` to list schedules"
        )));
    }
    Ok(draft)
}

/// All schedules, each with its volume and the record of that.
pub(super) fn all_schedules(
    view: &dyn ClusterView,
) -> impl Iterator<Item = (&String, &VolumeRecord, &Schedule)> {
    let records = view.records().volumes.iter();
    records.flat_map(|(name, record)| record.schedules.iter().map(move |schedule| (name, record, schedule)))
}

pub(super) fn shown_schedules(view: &dyn ClusterView) -> Vec<ScheduleStatus> {
    let shown = all_schedules(view).map(|(name, record, schedule)| ScheduleStatus {
        volume: name.clone(),
        number: schedule.number,
        schedule: schedule.schedule.clone(),
        next: next_backup(schedule).map(Time),
        failure: schedule.failure.clone(),
        last_success: record.last_success(schedule),
        retention: schedule.retention(),
        declared_by: schedule.declared.as_ref().map(|declared| declared.app.clone()),
    });
    shown.collect()
}

/// The volumes of the replicas that declare the same schedule, each with the index of that schedule in its record. One backup
/// serves all of them. The first volume is best for it: that of a healthy secondary, if there is one.
fn replicas_with_schedule<'a>(
    view: &'a dyn ClusterView,
    volume: &str,
    schedule: &Schedule,
) -> Vec<(&'a str, usize)> {
    if schedule.declared.is_none() {
        return Vec::new();
    }
    let mut all = replica_volumes(view, volume);
    all.sort_by_cached_key(|(app, _)| (!is_up(view, app), is_primary(view, app.id())));
    let is_same = |other: &Schedule| other.schedule.is_same(&schedule.schedule);
    let position = |name: &str| view.records().volumes.get(name)?.schedules.iter().position(is_same);
    all.into_iter().filter_map(|(_, name)| Some((name, position(name)?))).collect()
}

/// The update that marks a schedule as failed if this leader cannot read its times, for example an unknown time zone.
fn report_unreadable_times(
    view: &dyn ClusterView,
    volume: &str,
    schedule: &Schedule,
) -> Option<RecordsDraft> {
    let Err(problem) = Timetable::new(&schedule.schedule.cron, &schedule.schedule.time_zone) else {
        return None;
    };
    let mut draft = RecordsDraft::new(view.state());
    let schedules = &mut draft.volume(view.records(), volume).schedules;
    let recorded = schedules.iter_mut().find(|recorded| recorded.number == schedule.number)?;
    recorded.failure = Some(format!("the leader cannot parse the schedule: {problem}"));
    draft.if_changed()
}

/// The update after which the next backup of a schedule is the first one after `now`.
fn restart_schedule(view: &dyn ClusterView, volume: &str, number: u32, now: Timestamp) -> RecordsDraft {
    let mut draft = RecordsDraft::new(view.state());
    let schedules = &mut draft.volume(view.records(), volume).schedules;
    schedules.iter_mut().filter(|one| one.number == number).for_each(|one| one.done_until = Time(now));
    draft
}

/// Begins the backup that is due the longest, or records why it cannot begin. One backup makes up for all missed times.
pub(super) fn advance_schedules(
    view: &dyn VolumesView,
    agenda: &mut Agenda,
    now: Now,
) -> Option<RecordsDraft> {
    let mut times: Vec<(Timestamp, String, Schedule)> = Vec::new();
    for (name, _, schedule) in all_schedules(view) {
        if schedule.declared.as_ref().is_some_and(|declared| declared.is_blocked) {
            continue;
        }
        if is_from_wrong_clock(schedule.done_until.0, now.wall) {
            return Some(restart_schedule(view, name, schedule.number, now.wall));
        }
        if let Some(due) = next_backup(schedule) {
            times.push((due, name.clone(), schedule.clone()));
        } else if let Some(draft) = report_unreadable_times(view, name, schedule) {
            return Some(draft);
        }
    }
    times.sort_by_key(|(due, ..)| *due);
    for (due, name, mut schedule) in times {
        if due > now.wall {
            agenda.wake_at(now.mono.after(due.since(now.wall).min(MAX_SLEEP)));
            break;
        }
        let replicas = replicas_with_schedule(view, &name, &schedule);
        // The schedule of that volume is due, too, or has made this backup already.
        if replicas.first().is_some_and(|(best, _)| *best != name) {
            continue;
        }
        let planned = idle_group(view, &name, Grouping::Written).and_then(|group| {
            let store = Some(&schedule.schedule.store);
            let method = BackupMethod::of(&schedule);
            let format = declared_format(view, &schedule);
            plan_backup(view, group, store, format, method, Some(schedule.number), now.wall)
        });
        let mut draft = match planned {
            Ok(transfer) => begin_transfer(view, &transfer),
            // Another transfer has the volume. Its end wakes the schedule.
            Err(MarathonError::Exists(_)) => continue,
            Err(refusal) => {
                schedule.failure = Some(refusal.to_string());
                RecordsDraft::new(view.state())
            }
        };
        for (other, at) in replicas.into_iter().skip(1) {
            let skipped = &mut draft.volume(view.records(), other).schedules[at];
            skipped.done_until = Time(now.wall);
            skipped.failure = None;
        }
        schedule.done_until = Time(now.wall);
        let schedules = &mut draft.volume(view.records(), &name).schedules;
        for one in schedules.iter_mut().filter(|one| one.number == schedule.number) {
            one.clone_from(&schedule);
        }
        return Some(draft);
    }
    None
}
