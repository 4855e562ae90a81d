//! Runs the real `restic` on a repository, with the recovery key as the only key, as the manual describes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::shop::{Shop, snapshot_of};
use crate::harness::needs::Need;
use crate::seaweed::{LOGIN, Seaweed};
use crate::support::output_of;

/// Checks [`Need::Restic`].
#[must_use]
pub(super) fn has_restic() -> bool {
    Need::Restic.check_programs(&["restic", "age"])
}

/// The repository of a shop.
pub(super) struct Restic<'a> {
    shop: &'a Shop,
    location: String,
}

impl<'a> Restic<'a> {
    /// Opens the repository whose keys in the bucket start with `prefix/`.
    pub(super) fn in_bucket(shop: &'a Shop, store: &Seaweed, prefix: &str) -> Self {
        fs::write(shop.path("password.age"), store.read(&format!("{prefix}/password.age"))).expect("written");
        Self { shop, location: format!("s3:{}/backups/{prefix}", store.endpoint) }
    }

    /// Opens the repository of the latest backup, whose destination is this directory.
    pub(super) fn in_directory(shop: &'a Shop, destination: &Path) -> Self {
        let latest = shop.backups().pop().expect("a backup");
        let repository = destination.join(snapshot_of(&latest).0);
        fs::copy(repository.join("password.age"), shop.path("password.age")).expect("copied");
        Self { shop, location: repository.display().to_string() }
    }

    fn run(&self, line: &str) -> Vec<u8> {
        let mut command = Command::new("restic");
        command.args(line.split(' ')).arg("--repo").arg(&self.location);
        command.args(["--password-command", "age -d -i recovery.key password.age", "--no-cache"]);
        // The node may still be cleaning up after a failed backup. A lock that it has abandoned fails the test.
        command.args(["--retry-lock", "30s"]);
        command.envs(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].into_iter().zip(LOGIN.split(':')));
        command.env("AWS_DEFAULT_REGION", "us-east-1").env_remove("AWS_SESSION_TOKEN");
        let output = output_of(command.current_dir(self.shop.path(".")).stdin(Stdio::null()));
        assert!(output.status.success(), "restic {line}: {output:?}");
        output.stdout
    }

    /// Checks the structure of the repository and all of its data.
    pub(super) fn check(&self) {
        self.run("check --read-data");
    }

    /// Follows restic's advice after the loss of a pack file. This truncates the files whose data is missing.
    pub(super) fn repair(&self) {
        self.run("repair index");
        self.run("repair snapshots --forget");
    }

    /// The tag of each snapshot, sorted.
    pub(super) fn tags(&self) -> Vec<String> {
        let snapshots: Vec<Value> = serde_json::from_slice(&self.run("snapshots --json")).expect("JSON");
        let mut tags = Vec::new();
        for snapshot in snapshots {
            assert_eq!(snapshot["hostname"], "mesita");
            tags.push(snapshot["tags"][0].as_str().expect("a tag").to_owned());
        }
        tags.sort();
        tags
    }

    /// Restores a snapshot in place of the previously restored one, and returns the directory of the volume.
    pub(super) fn restore(&self, snapshot: &str) -> PathBuf {
        let target = self.shop.path("restored");
        mesita_os::files::ignore_missing(fs::remove_dir_all(&target)).expect("removed");
        self.run(&format!("restore {snapshot} --sparse --target ./restored"));
        target.join(&self.shop.volume)
    }
}
