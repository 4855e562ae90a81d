//! Substitutes for Linux-only file system calls.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;

use super::needs_linux;
use crate::users::Account;

/// Swaps the names of two files or directories in three steps. After a crash between them the names may be wrong.
///
/// # Errors
/// One of them does not exist, or the system refused.
pub fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    let between = other.with_extension("exchanging");
    fs::rename(one, &between)?;
    fs::rename(other, one)?;
    fs::rename(&between, other)
}

/// Allocates space on the disk for a file of this size, by appending zeros.
///
/// # Errors
/// There is not enough space, or the disk refuses.
pub fn allocate(mut file: &File, bytes: u64) -> io::Result<()> {
    let missing = bytes.saturating_sub(file.seek(SeekFrom::End(0))?);
    io::copy(&mut io::repeat(0).take(missing), &mut file).map(drop)
}

/// Leaves the file in the system's cache, because macOS has no `posix_fadvise`. So a reader may see data that the disk
/// has refused, until the system restarts.
///
/// # Errors
/// Only on Linux.
pub fn drop_cache(_file: &File) -> io::Result<()> {
    Ok(())
}

/// Does nothing, because macOS has no `posix_fadvise`.
pub fn read_ahead(_file: &File, _bytes: usize) {}

/// Refuses, so that the caller writes zeros.
///
/// # Errors
/// Always.
pub fn punch_hole(_file: &File, _offset: u64, _bytes: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Has the system write the changes of all file systems, and waits for the disk of a file.
///
/// # Errors
/// The disk refuses.
pub fn sync_file_system(file: &File) -> io::Result<()> {
    nix::unistd::sync();
    file.sync_all()
}

/// Always false: POSIX promises that only after `msync`.
#[must_use]
pub fn times_follow_mapped_writes(_file: &File) -> bool {
    false
}

/// Renames a file or directory. It may replace an empty directory.
pub(crate) fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)
}

/// Always true: macOS has no file system that shows processes.
pub(crate) fn is_of_disk(_file: &File) -> bool {
    true
}

/// Refuses, because a user belongs to a whole process here, and not to a thread.
pub(crate) fn switch_to(_account: Account) -> io::Result<()> {
    Err(needs_linux("accessing files as another user", "omit `user`"))
}

/// The free bytes that only root can use.
pub(crate) const fn root_reserve(_path: &std::path::Path) -> u64 {
    0
}

#[cfg(test)]
mod tests {
    use crate::as_user::with_rights_of;
    use crate::users::{Account, own};

    #[test]
    fn work_for_another_user_is_refused() {
        let other = Account { uid: own().uid + 1, ..own() };
        let refusal = with_rights_of(Some(other), || Ok(())).expect_err("another user");
        assert_eq!(refusal.to_string(), "accessing files as another user requires Linux; omit `user`");
    }
}
