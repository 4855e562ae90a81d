//! What the load of a dump needs beyond the released types of backups and orders.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::backup_policy::{BACKUPS, BackupPolicy};
use crate::members::TakeMember as _;
use crate::transfers::DumpCommands;
use crate::v1;

/// A backup as its user has declared it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeclaredBackup {
    /// Its settings.
    pub policy: BackupPolicy,
    /// Whether the user has written `verify: false`. Without that key, the first dump is verified.
    pub skips_first_verification: bool,
}

/// How a node loads the archive of an order, if that turns out to be a dump.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct LoadSettings {
    /// The tasks that the services of the volume would get today, the likeliest database first.
    pub tasks: Vec<v1::TaskInfo>,
    /// The commands that the volume declares today.
    pub declared: Vec<DumpCommands>,
    /// The command that the operator has given for this transfer.
    pub given_load: Option<String>,
}

impl DeclaredBackup {
    /// `verify` is the value of that key, if the declaration has it.
    #[must_use]
    pub fn new(policy: BackupPolicy, verify: Option<bool>) -> Self {
        Self { policy, skips_first_verification: verify == Some(false) }
    }

    /// Reads the declarations in the labels of an app.
    ///
    /// # Errors
    /// The label is malformed.
    pub fn of(labels: &BTreeMap<String, String>) -> Result<Vec<Self>, serde_json::Error> {
        #[derive(Deserialize)]
        struct Written {
            verify: Option<bool>,
        }
        let Some(text) = labels.get(BACKUPS) else { return Ok(Vec::new()) };
        let written: Vec<Written> = serde_json::from_str(text)?;
        let policies = BackupPolicy::of(labels)?.into_iter();
        Ok(policies.zip(written).map(|(policy, written)| Self::new(policy, written.verify)).collect())
    }

    /// Its entry in that label.
    #[must_use]
    pub fn to_label_entry(&self) -> Value {
        let mut entry = json!(self.policy);
        let is_unwritten = !self.policy.verify && !self.skips_first_verification;
        if is_unwritten
            && self.policy.dump.is_some()
            && let Some(members) = entry.as_object_mut()
        {
            members.take_member("verify");
        }
        entry
    }
}

impl LoadSettings {
    /// The commands to try, in this order, for an archive that was written with these. A declared `load` corrects that of the
    /// archive only if it belongs to the same `dump`. Archives of 0.2.0 do not name their `dump`.
    #[must_use]
    pub fn loads<'a>(&'a self, archived_dump: Option<&str>, archived_load: &'a str) -> Vec<&'a str> {
        if let Some(given) = &self.given_load {
            return vec![given];
        }
        let fitting = self.declared.iter().filter(|one| archived_dump.is_none_or(|dump| dump == one.dump));
        let fitting: Vec<&str> = fitting.map(|one| one.load.as_str()).collect();
        match fitting[..] {
            [declared] if archived_dump.is_some() => vec![declared],
            [declared] if declared != archived_load => vec![archived_load, declared],
            _ => vec![archived_load],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_is_read_in_the_way_in_which_it_was_written() {
        let commands = |dump: &str, load: &str| DumpCommands { dump: dump.to_owned(), load: load.to_owned() };
        let mut settings = LoadSettings::default();
        assert_eq!(settings.loads(Some("plain"), "psql"), ["psql"]);
        settings.declared.push(commands("custom", "pg_restore"));
        assert_eq!(settings.loads(Some("plain"), "psql"), ["psql"]);
        assert_eq!(settings.loads(Some("custom"), "misspelt"), ["pg_restore"]);
        assert_eq!(settings.loads(None, "psql"), ["psql", "pg_restore"]);
        assert_eq!(settings.loads(None, "pg_restore"), ["pg_restore"]);
        settings.declared.push(commands("plain", "psql -q"));
        assert_eq!(settings.loads(Some("plain"), "psql"), ["psql -q"]);
        assert_eq!(settings.loads(None, "psql"), ["psql"]);
        settings.given_load = Some("by hand".to_owned());
        assert_eq!(settings.loads(Some("plain"), "psql"), ["by hand"]);
    }

    #[test]
    fn the_label_of_a_dump_tells_a_missing_verify_from_a_false_one() {
        for verify in [None, Some(false), Some(true)] {
            let dump = Some("pg_dump".to_owned());
            let policy = BackupPolicy { dump, verify: verify == Some(true), ..BackupPolicy::default() };
            let declared = DeclaredBackup::new(policy, verify);
            let labels = [(BACKUPS.to_owned(), json!([declared.to_label_entry()]).to_string())].into();
            assert_eq!(DeclaredBackup::of(&labels).expect("valid"), [declared], "{verify:?}");
        }
    }
}
