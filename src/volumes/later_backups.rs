//! Finds the backups in a bucket that were made after the last one that a saved cluster state lists. A cluster can be
//! lost between a volume backup and the next backup of its own state.

use mesita_api::transfers::{BackupFile, BackupStore};

use crate::restic::{Destination, RepositoryKeys};
use crate::s3::BucketObject;
use crate::{ProgressMeter, Result, failed};

/// The length of a time such as `20270102T120000`.
const TIME_BYTES: usize = 15;

/// Returns the newest backup of the same volume and format in the bucket of `known`, if it is newer than `known`. Blocks.
///
/// # Errors
/// The bucket cannot be listed, or the recovery key does not open the repository.
pub fn find(known: &BackupFile, login: &str, recovery_key: &str) -> Result<Option<BackupFile>> {
    let BackupStore::S3(bucket) = &known.store else { return Ok(None) };
    let meter = ProgressMeter::default();
    let names = match known.snapshot() {
        None => BucketObject::new(bucket, &known.name, login, &meter)?.list_siblings()?,
        Some(snapshot) => {
            let name = snapshot.repository;
            let cache =
                tempfile::tempdir().map_err(|error| failed("create", &std::env::temp_dir(), error))?;
            let keys = RepositoryKeys::derive(name, "", "", recovery_key);
            let tags = Destination::in_bucket(bucket, name, login, cache.path(), keys)?.tags(&meter)?;
            tags.iter().map(|tag| format!("{name}@{tag}")).collect()
        }
    };
    Ok(newest_after(&known.name, &names)
        .map(|name| BackupFile { store: known.store.clone(), name: name.clone() }))
}

/// A restored cluster reuses numbers, so a later backup must also have a later time.
fn newest_after<'a>(known: &str, names: &'a [String]) -> Option<&'a String> {
    let (stem, time, number) = split(known)?;
    let all = names.iter().filter_map(|name| Some((split(name)?, name)));
    let later = all.filter(|(own, _)| own.0 == stem && own.1 >= time && own.2 > number);
    later.max().map(|(_, name)| name)
}

/// The stem, time and number in `data-20270102T120000Z-7.tar` or `data.restic@20270102T120000Z-7`.
fn split(name: &str) -> Option<(&str, &str, u64)> {
    let (start, end) = name.rsplit_once("Z-")?;
    let (stem, time) = start.split_at_checked(start.len().checked_sub(TIME_BYTES)?)?;
    Some((stem, time, end.split('.').next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_backup_of_the_same_volume_counts() {
        let newest = |known: &str, names: &[&str]| {
            newest_after(known, &Vec::from_iter(names.iter().map(|name| (*name).to_owned()))).cloned()
        };
        let known = "data-20270102T120000Z-7.tar.zst.age";
        let mut names = vec![
            known,
            "data-20270101T120000Z-6.tar",
            "data-20261231T120000Z-90.tar",
            "data-logs-20270103T120000Z-8.tar",
            "Z-1",
            "notes.txt",
        ];
        assert_eq!(newest(known, &names), None);
        names.extend(["data-20270104T120000Z-10.dump.tar", "data-20270103T120000Z-9.tar"]);
        assert_eq!(newest(known, &names).as_deref(), Some("data-20270104T120000Z-10.dump.tar"));
        let snapshots = ["data.restic@20270102T120000Z-8", "data.restic@clock-reset-1"];
        assert_eq!(newest("data.restic@20270102T120000Z-7", &snapshots).as_deref(), Some(snapshots[0]));
    }
}
