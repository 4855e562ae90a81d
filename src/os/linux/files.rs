//! File system calls that are not in POSIX or are missing on macOS.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, PosixFadviseAdvice, fallocate, posix_fadvise, posix_fallocate};
use nix::libc;
use nix::sys::statfs::{PROC_SUPER_MAGIC, TMPFS_MAGIC, fstatfs};
// glibc has `renameat2` only from version 2.28, and rustix makes the system call itself.
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::users::Account;

/// Swaps the names of two files or directories on one file system, atomically. Blocks.
///
/// # Errors
/// One of them does not exist, or the system refused.
pub fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE).map_err(io::Error::from)
}

/// Allocates space on the disk for a file of this size.
///
/// # Errors
/// There is not enough space, or the disk refuses.
pub fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    let bytes = i64::try_from(bytes).map_err(io::Error::other)?;
    posix_fallocate(file, 0, bytes).map_err(io::Error::from)
}

/// Drops a synced file from the system's cache, so that the next reads come from the disk.
///
/// # Errors
/// The system refused.
pub fn drop_cache(file: &File) -> io::Result<()> {
    Ok(posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?)
}

/// Lets the disk begin to read the first bytes of a file into the system's cache.
pub fn read_ahead(file: &File, bytes: usize) {
    // This is only a hint. The later read reports the errors of the disk.
    let _ =
        posix_fadvise(file, 0, i64::try_from(bytes).unwrap_or(0), PosixFadviseAdvice::POSIX_FADV_WILLNEED);
}

/// Frees a part of a file, which then reads as zeros. The size stays.
///
/// # Errors
/// The file system has no holes.
pub fn punch_hole(file: &File, offset: u64, bytes: u64) -> io::Result<()> {
    let [offset, bytes] = [offset, bytes].map(|number| i64::try_from(number).map_err(io::Error::other));
    let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    Ok(fallocate(file, flags, offset?, bytes?)?)
}

/// Writes all changes of the file system of a file to the disk. Blocks.
///
/// # Errors
/// The disk has refused some.
pub fn sync_file_system(file: &File) -> io::Result<()> {
    Ok(nix::unistd::syncfs(file)?)
}

/// Whether the first write to a memory mapping after [`sync_file_system`] changes the times of a file there.
#[must_use]
pub fn times_follow_mapped_writes(file: &File) -> bool {
    fstatfs(file).is_ok_and(|system| system.filesystem_type() != TMPFS_MAGIC)
}

/// Renames a file or directory, and replaces nothing.
pub(crate) fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // Some network file systems do not support it. There an empty directory may be replaced.
        Err(rustix::io::Errno::INVAL) => fs::rename(from, to),
        renamed => renamed.map_err(io::Error::from),
    }
}

/// False for files of `/proc`.
pub(crate) fn is_of_disk(file: &File) -> bool {
    fstatfs(file).is_ok_and(|system| system.filesystem_type() != PROC_SUPER_MAGIC)
}

/// Gives the calling thread the rights of a user on files, for good. Only root can do so.
#[expect(unsafe_code, reason = "the safe wrappers change every thread of the process")]
pub(crate) fn switch_to(account: Account) -> io::Result<()> {
    // SAFETY: the call takes no memory of ours: there are no groups.
    let groups = unsafe { libc::syscall(libc::SYS_setgroups, 0, std::ptr::null::<libc::gid_t>()) };
    Errno::result(groups)?;
    for (call, id) in [(libc::SYS_setfsgid, account.gid), (libc::SYS_setfsuid, account.uid)] {
        // SAFETY: the call takes an integer and touches no memory of ours.
        unsafe { libc::syscall(call, id) };
        // The call reports no errors. To check it, call it again with an invalid id: that changes nothing and returns
        // the current id.
        let now = unsafe { libc::syscall(call, u32::MAX) };
        if u32::try_from(now) != Ok(id) {
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "only root can read files as another user",
            ));
        }
    }
    Ok(())
}

/// The free bytes that only root can use. Other file systems than ext4 report unusable space in the same way.
pub(crate) fn root_reserve(path: &std::path::Path) -> u64 {
    use nix::sys::statfs::{EXT4_SUPER_MAGIC, statfs};

    /// ext4 keeps up to 4,096 blocks for itself.
    const INTERNAL_BLOCKS: u64 = 4_096;
    let Some(stat) = statfs(path).ok().filter(|stat| stat.filesystem_type() == EXT4_SUPER_MAGIC) else {
        return 0;
    };
    let blocks = stat.blocks_free().saturating_sub(stat.blocks_available() + INTERNAL_BLOCKS);
    blocks.saturating_mul(u64::try_from(stat.block_size()).unwrap_or(0))
}
