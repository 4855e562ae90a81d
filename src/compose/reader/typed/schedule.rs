//! Reads `x-mesita.schedule`, which makes a service a scheduled job.

use std::time::Duration;

use mesita_api::jobs::{Missed, Overlap, Period, Schedule};

use crate::reader::cursor::{Cursor, Fields};

/// Reads a cron expression, or a mapping with one and the rules for its runs.
pub(super) fn schedule(cursor: &Cursor<'_>) -> Option<Schedule> {
    let schedule = if cursor.is_mapping() {
        cursor.fields(rules).flatten()?
    } else {
        Schedule { cron: cursor.text()?, ..Schedule::default() }
    };
    if let Err(problem) = schedule.timetable() {
        cursor.invalid(&format!("a schedule, but {problem}"));
        return None;
    }
    Some(schedule)
}

fn rules(fields: &mut Fields<'_>) -> Option<Schedule> {
    let overlaps = [
        ("skip", Overlap::Skip),
        ("queue", Overlap::Queue),
        ("replace", Overlap::Replace),
        ("allow", Overlap::Allow),
    ];
    let misses = [("run", Missed::Run), ("skip", Missed::Skip)];
    let period = |cursor: &Cursor<'_>| cursor.duration_ms().map(Duration::from_millis).map(Period);
    let rules = Schedule {
        cron: String::new(),
        time_zone: fields.text("time_zone"),
        overlap: fields.read("overlap", |cursor| cursor.choice(&overlaps)).unwrap_or_default(),
        missed: fields.read("missed", |cursor| cursor.choice(&misses)).unwrap_or_default(),
        timeout: fields.read("timeout", period),
        retries: fields.read("retries", |cursor| cursor.integer("a number of retries")).unwrap_or_default(),
        retry_delay: fields.read("retry_delay", period),
    };
    Some(Schedule { cron: fields.required("cron")?.text()?, ..rules })
}
