//! Scheduled jobs, and mesita's API for them below `/mesita/v1/jobs`.
//!
//! A job is an app without instances that has the label [`SCHEDULE`]. Each due time becomes a numbered [`Run`], and each
//! [`Attempt`] of a run is a one-off task with the definition of that app.

use std::time::Duration;

use mesita_base::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::config::duration;
use crate::cron::Timetable;
use crate::marathon::App;

/// The path of the API.
pub const PATH: &str = "/mesita/v1/jobs";

/// Label of an app: a cron expression, or a [`Schedule`] as JSON.
pub const SCHEDULE: &str = "mesita/schedule";

/// Label of the app of an [`Attempt`]: the id of its job.
pub const JOB: &str = "mesita/job";

/// Most retries of one run.
pub const MAX_RETRIES: u32 = mesita_base::limits::JOB_RETRIES.max_u32();

/// Pause before a retry, unless the schedule names one.
pub const DEFAULT_RETRY_DELAY: Duration = Duration::from_secs(10);

/// What is wrong with a label of an app. `None` for a valid [`SCHEDULE`], and for other labels.
#[must_use]
pub fn check_label(name: &str, value: &str, app: &App) -> Option<String> {
    match (name == SCHEDULE).then(|| Schedule::parse(value))? {
        Err(problem) => Some(problem),
        Ok(_) if app.instances > 0 => {
            Some("a job only runs at its times, or with `mesita job run`; set its instances to 0".to_owned())
        }
        Ok(_) if app.persistent_volumes().next().is_some() => Some(
            "each run of a job would get a new persistent volume; mount a named volume instead".to_owned(),
        ),
        Ok(_) => None,
    }
}

/// A decoded request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobRequest {
    /// `GET /`: a [`JobStatus`] for each job, with its open runs and the last one that has ended.
    List,
    /// `GET /ID`: a [`JobStatus`] with all runs that the cluster remembers.
    Status {
        /// The app of the job.
        id: String,
    },
    /// `POST /ID`: a new [`Run`], outside of the schedule.
    Run {
        /// The app of the job.
        id: String,
        /// Who asks for it.
        author: String,
    },
}

/// When and how a job runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Schedule {
    /// The times, as a cron expression.
    pub cron: String,
    /// The zone of these times. `None` for UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// What happens if a run is due while an earlier one is open.
    pub overlap: Overlap,
    /// What happens to times that passed while no master led.
    pub missed: Missed,
    /// Time after which the cluster ends an attempt. `None` for no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Period>,
    /// Number of further attempts after one has failed.
    pub retries: u32,
    /// Pause before each of these. `None` for [`DEFAULT_RETRY_DELAY`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_delay: Option<Period>,
}

impl Schedule {
    /// Reads the value of [`SCHEDULE`].
    ///
    /// # Errors
    /// It is malformed, or [`Schedule::timetable`] refuses it.
    pub fn parse(text: &str) -> Result<(Self, Timetable), String> {
        let schedule = match text.trim_start().starts_with('{') {
            true => serde_json::from_str(text).map_err(|error| error.to_string())?,
            false => Self { cron: text.to_owned(), ..Self::default() },
        };
        schedule.timetable().map(|timetable| (schedule, timetable))
    }

    /// The value for [`SCHEDULE`].
    #[must_use]
    pub fn to_label(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// The name of its time zone.
    #[must_use]
    pub fn zone(&self) -> &str {
        self.time_zone.as_deref().unwrap_or("UTC")
    }

    /// Checks the schedule, and returns its times.
    ///
    /// # Errors
    /// The expression, the zone, the timeout or the number of retries is not valid.
    pub fn timetable(&self) -> Result<Timetable, String> {
        if self.retries > MAX_RETRIES {
            return Err(format!("a run can have at most {MAX_RETRIES} retries, not {}", self.retries));
        }
        if self.timeout.is_some_and(|timeout| timeout.0.is_zero()) {
            return Err("a timeout of 0 would end each run at once; leave it out for no limit".to_owned());
        }
        Timetable::new(&self.cron, self.zone())
    }
}

/// What happens if a run is due while an earlier one is open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Overlap {
    /// The new run is skipped.
    #[default]
    Skip,
    /// It starts after the earlier one. Only one run waits; further ones are skipped.
    Queue,
    /// The earlier run is stopped, and then the new one starts.
    Replace,
    /// Both run.
    Allow,
}

/// What happens to times that passed while no master led.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Missed {
    /// One run makes up for all of them.
    #[default]
    Run,
    /// The job waits for its next time.
    Skip,
}

/// A duration that JSON has as a text such as `1h30m`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Period(pub Duration);

impl TryFrom<String> for Period {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        duration::parse(&text).map(Self)
    }
}

impl From<Period> for String {
    fn from(period: Period) -> Self {
        duration::text(period.0)
    }
}

/// A time that JSON has in the form of RFC 3339, with milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Time(pub Timestamp);

impl TryFrom<String> for Time {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Timestamp::parse_rfc3339(&text).map(Self).map_err(|error| error.to_string())
    }
}

impl From<Time> for String {
    fn from(time: Time) -> Self {
        time.0.rfc3339_millis()
    }
}

/// The state of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct JobStatus {
    /// Its app in `/v2`.
    pub id: String,
    /// Its compose project.
    pub project: Option<String>,
    /// Its service in that project.
    pub service: Option<String>,
    /// When and how it runs.
    pub schedule: Schedule,
    /// When it is due next. `None` while its service is stopped.
    pub next: Option<Time>,
    /// The framework of its tasks. Agents need it to find their output.
    pub framework_id: String,
    /// Its runs, the newest last.
    pub runs: Vec<Run>,
}

/// One due time of a job, or one request to run it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Run {
    /// From 1.
    pub number: u64,
    /// When it was due, or asked for.
    pub due: Time,
    /// Who asked for it. `None` if the schedule did.
    pub author: Option<String>,
    /// Its attempts, the newest last.
    pub attempts: Vec<Attempt>,
    /// How it has ended. `None` while it is open.
    pub outcome: Option<Outcome>,
    /// What an open run waits for. Only answers have this.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<String>,
}

/// One task of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Attempt {
    /// Its app in `/v2`, which exists until the attempt ends.
    pub app_id: String,
    /// When the cluster created that app.
    pub created: Time,
    /// Its task. `None` until an agent is found.
    pub task: Option<AttemptTask>,
    /// How it has ended. `None` until then.
    pub end: Option<AttemptEnd>,
}

/// The task of an [`Attempt`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AttemptTask {
    /// The task in Mesos.
    pub id: String,
    /// Its agent, which has its output.
    pub agent_id: String,
    /// Its machine.
    pub host: String,
    /// When it began to run. `None` if it has not.
    pub started: Option<Time>,
}

/// The end of an [`Attempt`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AttemptEnd {
    /// When the cluster recorded it.
    pub time: Time,
    /// What has happened.
    pub outcome: Outcome,
    /// How its program has ended, as a shell reports that. `None` if the cluster ended or lost it.
    pub exit_code: Option<i32>,
    /// What has happened, in a sentence.
    pub message: String,
}

/// How a run or an attempt has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// Its program exited with 0.
    Succeeded,
    /// Its program failed, or could not start.
    Failed,
    /// The cluster ended it after its timeout.
    TimedOut,
    /// Its machine was lost, so the cluster does not know how far it came.
    Lost,
    /// A later run took its place.
    Replaced,
    /// A user stopped it, or removed its job.
    Cancelled,
    /// It did not start, because an earlier run was open.
    Skipped,
    /// It did not start, because no master led at its time.
    Missed,
}

impl Outcome {
    /// Whether the attempt ended without its work, and no user stopped it. The cluster retries such an attempt.
    #[must_use]
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::TimedOut | Self::Lost)
    }

    /// The outcome in words.
    #[must_use]
    pub fn words(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::TimedOut => "timed out",
            Self::Lost => "lost",
            Self::Replaced => "replaced",
            Self::Cancelled => "cancelled",
            Self::Skipped => "skipped",
            Self::Missed => "missed",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_is_an_expression_or_has_all_rules() {
        let schedule = |text: &str| Schedule::parse(text).map(|(schedule, _)| schedule);
        assert_eq!(schedule("@daily"), Ok(Schedule { cron: "@daily".to_owned(), ..Schedule::default() }));
        let full = schedule(r#"{"cron":"0 3 * * *","overlap":"queue","timeout":"1h30m","retryDelay":"0s"}"#);
        let full = full.expect("valid");
        assert_eq!((full.overlap, full.timeout), (Overlap::Queue, Some(Period(Duration::from_secs(5_400)))));
        assert_eq!(schedule(&full.to_label()), Ok(full));
        for (text, wanted) in [
            (r#"{"cron":"@daily","retry":1}"#, "unknown field `retry`"),
            (r#"{"cron":"@daily","retries":11}"#, "at most 10 retries"),
            (r#"{"cron":"@daily","timeout":"0s"}"#, "a timeout of 0"),
            ("{}", "is not a cron expression"),
        ] {
            let problem = schedule(text).expect_err(text);
            assert!(problem.contains(wanted), "{problem}");
        }
    }
}
