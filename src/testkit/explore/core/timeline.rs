//! What happened during a trial, in the order of time.

use std::ops::Range;
use std::time::Duration;

use mesita_base::time::Timestamp;
use serde::Serialize;

use super::baseline::{Exchange, Run};
use super::judge::Observation;
use super::plan::Trial;

/// How long before the fault a timeline begins.
const LEAD_TIME: Duration = Duration::from_secs(1);
/// Entries that a log or a run keeps at each end of the fault, and of the times before and after it.
const EDGE_ENTRIES: usize = 50;

/// A request, a line of a log, or a step of the trial.
#[derive(Debug, Serialize)]
pub(crate) struct TimelineEntry {
    /// The time since the beginning of the fault.
    pub(crate) ms: i64,
    /// `step`, `request`, `failure` or `log`.
    pub(crate) kind: &'static str,
    pub(crate) source: String,
    pub(crate) text: String,
}

pub(crate) struct Timeline {
    fault_time: Range<Timestamp>,
    entries: Vec<TimelineEntry>,
}

impl Timeline {
    /// Begins with the steps and the requests of an attempt.
    pub(crate) fn new(trial: &Trial, seen: &Observation, patience: Duration) -> Self {
        let Range { start, end } = seen.run.fault_time.clone().unwrap_or(seen.run.began..seen.run.began);
        let mut timeline = Self { fault_time: start..end, entries: Vec::new() };
        if seen.run.fault_time.is_some() {
            timeline.add("fault", [(start, "step", trial.fault_name()), (end, "step", "healed".to_owned())]);
        }
        timeline.add_run("command", &seen.run, patience);
        seen.invariant.iter().for_each(|run| timeline.add_run("invariant", run, patience));
        seen.rerun.iter().for_each(|run| timeline.add_run("rerun", run, patience));
        timeline
    }

    fn add_run(&mut self, name: &str, run: &Run, patience: Duration) {
        let heal = self.fault_time.end;
        let describe = |one: &Exchange| {
            let mut text = format!("{} {}{} {}", one.method, one.service, one.target, one.outcome());
            text.extend(one.took.map(|took| format!(" after {} ms", took.as_millis())));
            if one.took.is_some_and(|took| one.began < heal && heal < one.began.after(took)) {
                text += ", when the fault had ended";
            }
            (
                one.began,
                if one.has_failed() || one.took > Some(patience) { "failure" } else { "request" },
                text,
            )
        };
        self.add(name, run.exchanges.iter().map(describe));
        let end = run.code.map_or_else(|| "took too long".to_owned(), |code| format!("exited with {code}"));
        self.add(name, [(run.began.after(run.took), "step", format!("{end}\n{}", run.output))]);
    }

    /// Adds the events of one source, each with its time, kind and text. They must be in order.
    pub(crate) fn add(
        &mut self,
        source: &str,
        events: impl IntoIterator<Item = (Timestamp, &'static str, String)>,
    ) {
        let Range { start, end } = self.fault_time;
        let mut phases: [Vec<TimelineEntry>; 3] = Default::default();
        for (time, kind, text) in events.into_iter().filter(|(time, ..)| time.after(LEAD_TIME) >= start) {
            let (ms, source) = ((time.nanos() - start.nanos()) / 1_000_000, source.to_owned());
            phases[usize::from(time >= start) + usize::from(time >= end)].push(TimelineEntry {
                ms,
                kind,
                source,
                text,
            });
        }
        for mut phase in phases {
            if let omitted @ 2.. = phase.len().saturating_sub(2 * EDGE_ENTRIES) {
                phase.drain(EDGE_ENTRIES + 1..EDGE_ENTRIES + omitted);
                let gap = &mut phase[EDGE_ENTRIES];
                (gap.kind, gap.text) = ("step", format!("{omitted} lines are left out"));
            }
            self.entries.append(&mut phase);
        }
    }

    pub(crate) fn into_entries(mut self) -> Vec<TimelineEntry> {
        self.entries.sort_by_key(|entry| entry.ms);
        self.entries
    }
}
