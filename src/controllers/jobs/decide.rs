//! Decides the next update for a single job.
//!
//! A *job* is an app with a schedule and no instances. Each scheduled time becomes a *run*, which stays open until it
//! has an outcome. A run has one *attempt*, plus any retries; each attempt is a separate app with one task.
//! [`JobDraft::advance`] finishes and starts attempts and adds the run that is due, and [`JobDraft::finish`] returns
//! all these changes as one update.

use std::collections::BTreeSet;
use std::time::Duration;

use mesita_api::jobs::{
    Attempt, AttemptEnd, AttemptTask, DEFAULT_RETRY_DELAY, JOB, Missed, Outcome, Overlap, Run, Time,
};
use mesita_api::kept_container::{KEPT_CONTAINER, KeptContainer};
use mesita_api::marathon::{App, UnreachableStrategy};
use mesita_api::one_off::task_definition;
use mesita_api::projects::OneOff;
use mesita_api::task_labels::{PROJECT, SERVICE};
use mesita_base::time::Timestamp;
use mesita_definitions::AppSpec;
use mesita_state::jobs::{JobRecord, JobUpdate, read_run, run_record};
use mesita_state::{AppVersion, State, new_version};
use serde_json::json;

use super::progress::{JobDefinition, Jobs};
use crate::clock_correction::is_from_wrong_clock;
use crate::instances::exit_code;
use crate::{AppsView, InstanceView, describe};

/// Delay up to which a run counts as due, and not as missed. It covers an election and the restart of a single master.
const MAX_DELAY: Duration = Duration::from_secs(60);

/// Number of runs of one job that may be open with [`Overlap::Allow`]. Further ones are skipped.
const MAX_OPEN_RUNS: usize = 10;

/// Time in which an attempt must find an agent and start, so that a job without a timeout does not wait for ever.
const START_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Collects the parts of an update.
pub(super) struct JobDraft<'a> {
    view: &'a dyn AppsView,
    state: &'a State,
    /// `None` if the app was removed, or is no job any more.
    definition: Option<&'a JobDefinition>,
    record: Option<&'a JobRecord>,
    now: Timestamp,
    /// The runs that were open, and new ones, the oldest first.
    runs: Vec<Run>,
    /// The numbers of the runs that the update must record.
    changed: BTreeSet<u64>,
    update: JobUpdate,
}

impl<'a> JobDraft<'a> {
    pub(super) fn new(
        jobs: &'a Jobs,
        view: &'a dyn AppsView,
        state: &'a State,
        id: &str,
        now: Timestamp,
    ) -> Self {
        let record = state.jobs().by_id().get(id).map(AsRef::as_ref);
        let open = record.iter().flat_map(|record| &record.runs).filter(|run| run.is_open);
        let mut runs: Vec<Run> = open.map(read_run).collect();
        runs.sort_by_key(|run| run.number);
        let revision = Some(state.jobs().revision(id));
        let update = JobUpdate { job_id: id.to_owned(), revision, ..JobUpdate::default() };
        Self {
            view,
            state,
            definition: jobs.definition(id),
            record,
            now,
            runs,
            changed: BTreeSet::new(),
            update,
        }
    }

    /// Does all that is due.
    pub(super) fn advance(&mut self) {
        // A new leader does not know yet whether an earlier run has ended.
        let is_unsure = self
            .runs
            .iter()
            .filter_map(|run| run.attempts.last())
            .flat_map(|attempt| self.view.statuses(&attempt.app_id))
            .any(|status| !status.confirmed && !status.is_over);
        if is_unsure || self.view.is_damaged(&self.update.job_id) {
            return;
        }
        if self.definition.is_none() && self.runs.is_empty() {
            self.update.forgets_job = true;
            return;
        }
        self.advance_runs();
        if !self.view.is_shutting_down() {
            self.add_due_run();
            self.advance_runs();
        }
    }

    /// The update. `None` if nothing has changed.
    pub(super) fn finish(mut self) -> Option<JobUpdate> {
        let changed = self.runs.iter().filter(|run| self.changed.contains(&run.number));
        self.update.runs = changed.map(run_record).collect();
        let update = self.update;
        let has_changes = !update.runs.is_empty() || update.done_until_ns.is_some() || update.forgets_job;
        if has_changes { Some(update) } else { None }
    }

    pub(super) fn has_open_runs(&self) -> bool {
        self.open().next().is_some()
    }

    fn open(&self) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(|run| run.outcome.is_none())
    }

    /// The first time that has not become a run yet.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.definition?.timetable.as_ref()?.next_after(self.done_until())
    }

    /// The time up to which the schedule is done. A new, changed or resumed schedule owes no runs for earlier times.
    fn done_until(&self) -> Timestamp {
        let mut recorded = self.record.map_or(0, |record| record.done_until_ns);
        if self.new_timetable().is_some()
            && let Some(entry) = self.state.apps().get(&self.update.job_id)
        {
            recorded = recorded.max(entry.current.version_ns);
        }
        let recorded = Timestamp::from_nanos(recorded);
        if !is_from_wrong_clock(recorded, self.now) {
            return recorded;
        }
        // The replicated state never lowers the recorded time, so the runs themselves show what is done.
        let stored = self.record.iter().flat_map(|record| &record.runs).map(|run| read_run(run).due.0);
        let done = stored.chain(self.runs.iter().map(|run| run.due.0)).filter(|due| *due <= self.now);
        let max_delay_ns = i64::try_from(MAX_DELAY.as_nanos()).unwrap_or_default();
        done.fold(Timestamp::from_nanos(self.now.nanos() - max_delay_ns), Timestamp::max)
    }

    /// The text that stands for the times of the job, if its record has another one.
    fn new_timetable(&self) -> Option<String> {
        let JobDefinition { schedule, timetable, .. } = self.definition?;
        // A stopped job has no times.
        let text = match timetable {
            Some(_) => format!("{} {}", schedule.cron, schedule.zone()),
            None => String::new(),
        };
        if self.record.is_some_and(|record| record.timetable == text) { None } else { Some(text) }
    }

    fn add_due_run(&mut self) {
        let Some(definition) = self.definition else { return };
        if let Some(text) = self.new_timetable() {
            self.update.done_until_ns = Some(self.done_until().nanos());
            self.update.timetable = Some(text);
        }
        let Some(due) = self.next_due().filter(|due| *due <= self.now) else { return };
        let delay = self.now.since(due);
        if delay <= MAX_DELAY {
            self.update.done_until_ns = Some(due.nanos());
            self.add_run(due, None);
            return;
        }
        // One record stands for all times that are too long ago.
        let limit = due.after(delay.saturating_sub(MAX_DELAY));
        self.update.done_until_ns = Some(limit.nanos());
        let next = definition.timetable.as_ref().and_then(|timetable| timetable.next_after(limit));
        let is_made_up = definition.schedule.missed == Missed::Run && next.is_none_or(|next| next > self.now);
        let run = self.add_run(due, None);
        if !is_made_up {
            run.outcome = Some(Outcome::Missed);
        }
    }

    /// Adds a run, which is skipped if the rule for overlaps says so.
    pub(super) fn add_run(&mut self, due: Timestamp, author: Option<String>) -> &mut Run {
        let is_skipped = match self.overlap() {
            Overlap::Skip => self.has_open_runs(),
            Overlap::Queue => self.open().any(|run| run.attempts.is_empty()),
            Overlap::Replace => false,
            Overlap::Allow => self.open().count() >= MAX_OPEN_RUNS,
        };
        let number = self.record.map_or(0, |record| record.last_number) + 1;
        let index = self.runs.len();
        let outcome = if is_skipped { Some(Outcome::Skipped) } else { None };
        self.changed.insert(number);
        self.runs.push(Run { number, due: Time(due), author, outcome, ..Run::default() });
        &mut self.runs[index]
    }

    fn overlap(&self) -> Overlap {
        self.definition.map(|definition| definition.schedule.overlap).unwrap_or_default()
    }

    fn advance_runs(&mut self) {
        for index in 0..self.runs.len() {
            if self.runs[index].outcome.is_none() {
                self.advance_run(index);
            }
        }
    }

    /// Ends the attempt of an open run if that is over. Then gives the run its outcome, or begins its next attempt.
    fn advance_run(&mut self, index: usize) {
        let is_followed = self.runs[index + 1..].iter().any(|later| later.outcome.is_none());
        let abort = match self.definition {
            None => Some((Outcome::Cancelled, "its job was removed")),
            Some(_) if is_followed && self.overlap() == Overlap::Replace => {
                Some((Outcome::Replaced, "it was replaced by a later run"))
            }
            Some(_) => None,
        };
        if let Some(attempt) = self.runs[index].attempts.last().filter(|attempt| attempt.end.is_none()) {
            let aborted = || abort.map(|(outcome, message)| self.end(outcome, message.to_owned()));
            let Some(end) = self.end_of(attempt).or_else(aborted) else { return };
            self.end_attempt(index, end);
        }
        let run = &self.runs[index];
        let last = run.attempts.last();
        // A task that is being killed keeps its run open, so that no other one starts beside it.
        if last.is_some_and(|attempt| self.has_task(&attempt.app_id)) {
            return;
        }
        let end = last.and_then(|attempt| attempt.end.as_ref());
        let schedule = self.definition.map(|definition| &definition.schedule);
        let retries = schedule.map_or(0, |schedule| schedule.retries as usize);
        let own = end.map(|end| end.outcome).filter(|own| !own.is_failure() || run.attempts.len() > retries);
        if let Some(outcome) = own.or_else(|| abort.map(|(outcome, _)| outcome)) {
            self.changed.insert(run.number);
            self.runs[index].outcome = Some(outcome);
            return;
        }
        let delay =
            schedule.and_then(|schedule| schedule.retry_delay).map_or(DEFAULT_RETRY_DELAY, |one| one.0);
        let is_next_in_queue =
            self.overlap() == Overlap::Allow || self.runs[..index].iter().all(|run| run.outcome.is_some());
        // An end in the future means that the clock was set back.
        let has_paused = end.is_none_or(|end| self.now.since(end.time.0) >= delay || end.time.0 > self.now);
        if is_next_in_queue && has_paused && !self.view.is_shutting_down() {
            self.begin_attempt(index);
        }
    }

    fn has_task(&self, app_id: &str) -> bool {
        self.view.statuses(app_id).any(|status| !status.is_over) || self.view.has_unrecorded_launch(app_id)
    }

    fn end(&self, outcome: Outcome, message: String) -> AttemptEnd {
        AttemptEnd { time: Time(self.now), outcome, exit_code: None, message }
    }

    /// How an attempt has ended, or why it must end now.
    fn end_of(&self, attempt: &Attempt) -> Option<AttemptEnd> {
        let id = attempt.app_id.as_str();
        if self.update.started.iter().any(|version| version.id == id) {
            return None;
        }
        let status = status_of_attempt(self.view, id);
        if let Some(end) = status.and_then(|status| status.instance.end.as_ref()) {
            let outcome = if end.succeeded { Outcome::Succeeded } else { Outcome::Failed };
            let has_exited = end.succeeded || end.exit_code.is_some() || end.signal.is_some();
            let exit_code = if has_exited { Some(exit_code(end)) } else { None };
            return Some(AttemptEnd {
                exit_code,
                ..self.end(outcome, format!("its task {}", describe(end)))
            });
        }
        if status.is_some_and(|status| status.has_ended) {
            // The registry is about to record the end.
            return None;
        }
        if !self.state.apps().contains_key(id) {
            return Some(self.end(Outcome::Cancelled, "its task was removed".to_owned()));
        }
        if let Some(status) = status.filter(|status| status.is_unreachable) {
            return Some(self.end(Outcome::Lost, format!("{} is unreachable", status.instance.host)));
        }
        if let Some(problem) = self.view.failed_dependency(id) {
            return Some(self.end(Outcome::Failed, format!("it cannot start because {problem}")));
        }
        let timeout = self.definition.and_then(|definition| definition.schedule.timeout).map(|one| one.0);
        let (since, limit, problem) = match status.and_then(|status| status.started) {
            Some(started) => (started, timeout?, "it did not finish"),
            None => (attempt.created.0, START_TIMEOUT, "it did not start"),
        };
        if self.now.since(since) < limit {
            return None;
        }
        let message = format!("{problem} within {}", mesita_api::config::duration::text(limit));
        Some(self.end(Outcome::TimedOut, message))
    }

    /// Ends the open attempt with this app. The next update closes or retries its run.
    pub(super) fn interrupt(&mut self, app_id: &str, outcome: Outcome, message: String) {
        let is_own = |attempt: &Attempt| attempt.app_id == app_id && attempt.end.is_none();
        if let Some(index) = self.runs.iter().position(|run| run.attempts.last().is_some_and(is_own)) {
            self.end_attempt(index, self.end(outcome, message));
        }
    }

    fn end_attempt(&mut self, index: usize, end: AttemptEnd) {
        let run = &mut self.runs[index];
        let Some(attempt) = run.attempts.last_mut() else { return };
        attempt.task = task_of_attempt(self.view, &attempt.app_id);
        attempt.end = Some(end);
        self.update.started.retain(|version| version.id != attempt.app_id);
        self.update.removed.push(attempt.app_id.clone());
        self.changed.insert(run.number);
    }

    fn begin_attempt(&mut self, index: usize) {
        let Some(definition) = self.definition else { return };
        let run = &self.runs[index];
        let suffix = match run.attempts.len() {
            0 => run.number.to_string(),
            earlier => format!("{}-{}", run.number, earlier + 1),
        };
        let app_id = format!("{}-run-{suffix}", self.update.job_id);
        let mut attempt = Attempt { app_id: String::new(), created: Time(self.now), task: None, end: None };
        if self.state.apps().contains_key(&app_id) {
            attempt.end =
                Some(self.end(Outcome::Failed, format!("the id {app_id} is already used by another app")));
        } else {
            match app_of_attempt(&definition.app, &suffix, self.now) {
                Ok(app) => {
                    attempt.app_id = app_id;
                    self.update.started.push(app);
                }
                Err(error) => attempt.end = Some(self.end(Outcome::Failed, error.to_string())),
            }
        }
        self.changed.insert(run.number);
        self.runs[index].attempts.push(attempt);
    }
}

/// The instance of an attempt. Among several, one with a recorded end counts, and then one that is not being removed.
fn status_of_attempt<'a>(view: &'a dyn AppsView, app_id: &str) -> Option<InstanceView<'a>> {
    view.statuses(app_id).max_by_key(|status| (status.instance.end.is_some(), !status.removal_proposed))
}

/// The task that the app of an attempt has now.
pub(super) fn task_of_attempt(view: &dyn AppsView, app_id: &str) -> Option<AttemptTask> {
    status_of_attempt(view, app_id).map(|status| AttemptTask {
        id: status.instance.task_id.clone(),
        agent_id: status.instance.agent_id.clone(),
        host: status.instance.host.clone(),
        started: status.started.map(Time),
    })
}

/// The one-off app of an attempt. Its id and the name of its container end with `suffix`.
fn app_of_attempt(job: &AppSpec, suffix: &str, now: Timestamp) -> Result<AppVersion, serde_json::Error> {
    let mut app: App = serde_json::from_value(task_definition(&json!(job.definition), suffix))?;
    let version_ns = now.nanos() / 1_000_000 * 1_000_000;
    app.generated_ports.clear();
    // Other strategies would launch a second task while the first one is still recorded.
    app.unreachable_strategy = UnreachableStrategy::default();
    app.labels.insert(JOB.to_owned(), job.id().to_owned());
    let label = |name: &str| job.definition.labels.get(name);
    if let (Some(kept), Some(project), Some(service)) = (job.kept.as_deref(), label(PROJECT), label(SERVICE))
    {
        let name = format!("{project}-{service}-run-{suffix}");
        let kept = KeptContainer {
            hash: format!("{}-{version_ns:x}", kept.hash),
            identity: kept.identity.clone(),
            restored_image: kept.restored_image.clone(),
            one_off: Some(OneOff { name, ends_with_client: false, removes_container: true }),
            ..KeptContainer::default()
        };
        app.labels.insert(KEPT_CONTAINER.to_owned(), json!(kept).to_string());
    }
    Ok(new_version(app.id.clone(), serde_json::to_vec(&app)?, version_ns, version_ns))
}
