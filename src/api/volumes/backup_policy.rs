//! Backups that a service declares for its volumes, and the secrets with which the cluster encrypts archives.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::cron::Timetable;
use crate::retention::Retention;
use crate::transfers::{BackupStore, DumpCommands, Hooks, MAX_BACKUPS, ScheduleRequest};

/// Label of an app: a list of [`BackupPolicy`] as JSON. In a project, a change of it replaces no container.
pub const BACKUPS: &str = "mesita/backups";

/// The secret with the public keys for which archives are encrypted, as in a recipients file of age. No project can name it,
/// because it is in no folder.
pub const RECIPIENTS_SECRET: &str = "backup-recipients";
/// The secret with the cluster's own private keys, as in an identity file of age.
pub const IDENTITIES_SECRET: &str = "backup-identities";
/// The secret in which an operator lends the recovery key to a cluster.
pub const RECOVERY_KEY_SECRET: &str = "backup-recovery-key";

/// The region of a bucket, and the secret with its login, unless a user names others.
pub const DEFAULT_S3_REGION: &str = "us-east-1";
/// See [`DEFAULT_S3_REGION`].
pub const DEFAULT_S3_SECRET: &str = "backup/s3";
/// Number of backups that a schedule keeps, unless a user names another.
pub const DEFAULT_KEEP: usize = 7;
/// Most schedules of one volume.
pub const MAX_SCHEDULES: usize = mesita_base::limits::BACKUP_SCHEDULES.max;

/// One schedule of backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupPolicy {
    /// The name of a volume of the engine, or the `containerPath` of a persistent one.
    pub volume: String,
    /// `s3://BUCKET/PREFIX`, `node:NAME` or `node:NAME:/DIRECTORY`.
    pub to: String,
    /// A cron expression.
    pub schedule: String,
    /// Its time zone, and that of the periods in `keep`. The default is UTC.
    pub time_zone: Option<String>,
    /// The backups that stay.
    pub keep: Option<Retention>,
    /// The URL of the store. The default is that of Amazon.
    pub s3_endpoint: Option<String>,
    /// The region of the bucket.
    pub s3_region: Option<String>,
    /// The secret with the login.
    pub s3_secret: Option<String>,
    /// See [`Hooks::before`].
    pub before: Option<String>,
    /// See [`Hooks::after`].
    pub after: Option<String>,
    /// See [`DumpCommands::dump`].
    pub dump: Option<String>,
    /// See [`DumpCommands::load`].
    pub load: Option<String>,
    /// Whether a bucket also gets the state of the cluster. The default is true.
    pub cluster: Option<bool>,
    /// Pauses the containers for the last changes, instead of stopping them.
    #[serde(default)]
    pub pause: bool,
    /// Verifies each backup.
    #[serde(default)]
    pub verify: bool,
    /// The shell command with which it does, after the health check.
    pub verify_command: Option<String>,
}

impl BackupPolicy {
    /// Reads the policies in the labels of an app.
    ///
    /// # Errors
    /// The label is malformed.
    pub fn of(labels: &BTreeMap<String, String>) -> Result<Vec<Self>, serde_json::Error> {
        labels.get(BACKUPS).map_or_else(|| Ok(Vec::new()), |text| serde_json::from_str(text))
    }

    /// The backups that stay.
    #[must_use]
    pub fn retention(&self) -> Retention {
        self.keep.unwrap_or_else(|| Retention::of_last(DEFAULT_KEEP))
    }

    /// The schedule that it asks for. `None` if `to` is no store.
    #[must_use]
    pub fn request(&self) -> Option<ScheduleRequest> {
        let region = self.s3_region.as_deref().unwrap_or(DEFAULT_S3_REGION);
        let secret = self.s3_secret.as_deref().unwrap_or(DEFAULT_S3_SECRET);
        Some(ScheduleRequest {
            cron: self.schedule.clone(),
            time_zone: self.time_zone.clone().unwrap_or_else(|| "UTC".to_owned()),
            keep: self.retention().most(),
            store: BackupStore::parse(&self.to, self.s3_endpoint.as_deref(), region, secret)?,
            hooks: self.before.clone().map(|before| Hooks { before, after: self.after.clone() }),
        })
    }

    /// What a user must give instead, if the policy is not valid after the `earlier` ones of its list.
    #[must_use]
    pub fn problem(&self, earlier: &[Self]) -> Option<String> {
        let Some(request) = self.request() else {
            return Some("`to` as s3://BUCKET/PREFIX, node:NAME or node:NAME:/DIRECTORY".to_owned());
        };
        let others: Vec<_> =
            earlier.iter().filter(|other| other.volume == self.volume).filter_map(Self::request).collect();
        let rules = [
            (
                !(1..=MAX_BACKUPS).contains(&request.keep),
                format!("`keep` with 1 to {MAX_BACKUPS} backups in all"),
            ),
            (self.after.is_some() && self.before.is_none(), "`before` beside `after`".to_owned()),
            (
                u8::from(self.pause) + u8::from(self.before.is_some()) + u8::from(self.dump.is_some()) > 1,
                "only one of `pause`, `before` and `dump`".to_owned(),
            ),
            (
                (self.dump.is_some() || self.load.is_some()) && self.dump_commands().is_none(),
                "a command in both `dump` and `load`".to_owned(),
            ),
            (
                self.cluster == Some(true) && !matches!(request.store, BackupStore::S3(_)),
                "a bucket in `to` for the state of the cluster".to_owned(),
            ),
            (
                others.iter().any(|other| other.is_same(&request)),
                "other times or another store than the backups before it".to_owned(),
            ),
            (others.len() >= MAX_SCHEDULES, format!("at most {MAX_SCHEDULES} backups for a volume")),
        ];
        let invalid =
            Timetable::new(&request.cron, &request.time_zone).err().or_else(|| request.store.problem());
        let broken = rules.into_iter().find(|(is_broken, _)| *is_broken).map(|(_, expected)| expected);
        broken.or_else(|| invalid.map(|problem| format!("valid settings ({problem})")))
    }

    /// The commands of a backup that is a dump.
    #[must_use]
    pub fn dump_commands(&self) -> Option<DumpCommands> {
        let [dump, load] =
            [&self.dump, &self.load].map(|one| one.clone().filter(|text| !text.trim().is_empty()));
        Some(DumpCommands { dump: dump?, load: load? })
    }

    /// Whether a verification follows each backup.
    #[must_use]
    pub fn verifies(&self) -> bool {
        self.verify || self.verify_command.is_some()
    }
}

impl fmt::Display for BackupPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {} at \"{}\", keeps {}", self.volume, self.to, self.schedule, self.retention())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn policy(key: &str, value: Value) -> BackupPolicy {
        let mut all =
            json!({ "volume": "data", "to": "s3://backups/shop", "schedule": "@daily", "pause": true });
        all[key] = value;
        serde_json::from_value(all).expect("a policy")
    }

    #[test]
    fn a_policy_that_could_not_work_names_what_it_needs() {
        for (key, value, expected) in [
            ("to", json!("./backups"), "`to` as s3://"),
            ("to", json!("node:two:backups"), "an absolute path"),
            ("s3Endpoint", json!("https://key:secret@s3.example"), "without a password"),
            ("schedule", json!("nightly"), "not a cron expression"),
            ("timeZone", json!("Europe/Berlim"), "did you mean Europe/Berlin"),
            ("keep", json!({}), "1 to 200"),
            ("keep", json!({ "daily": usize::MAX, "weekly": 2 }), "1 to 200"),
            ("after", json!("true"), "`before` beside"),
            ("before", json!("true"), "only one of"),
            ("dump", json!("true"), "only one of"),
            ("load", json!("true"), "both `dump` and `load`"),
        ] {
            let problem = policy(key, value).problem(&[]).unwrap_or_default();
            assert!(problem.contains(expected), "{key}: {problem}");
        }
    }

    #[test]
    fn the_policies_of_a_volume_differ_and_are_few() {
        let earlier: Vec<_> =
            (0..MAX_SCHEDULES).map(|at| policy("to", json!(format!("s3://b/{at}")))).collect();
        let problem =
            |to: &str, count| policy("to", json!(to)).problem(&earlier[..count]).unwrap_or_default();
        assert!(
            problem("s3://b/0/", 1).contains("another store") && problem("s3://c", 10).contains("at most 10")
        );
        assert_eq!(
            (problem("s3://c", 9), policy("volume", json!("other")).problem(&earlier)),
            (String::new(), None)
        );
    }
}
