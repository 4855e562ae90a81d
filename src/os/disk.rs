//! Free disk space.

use std::path::Path;

use nix::sys::statvfs::statvfs;

pub use super::system::files::{allocate, drop_cache, read_ahead};

/// The size of a file system in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Free space for users other than root.
    pub free: u64,
    /// Used and free space together.
    pub total: u64,
}

/// Returns the space of the file system that contains a path; `None` if the system does not report it.
#[must_use]
pub fn space(path: &Path) -> Option<Space> {
    let stat = statvfs(path).ok()?;
    let size = stat.fragment_size();
    Some(Space { free: bytes(stat.blocks_available(), size), total: bytes(stat.blocks(), size) })
}

/// Like [`space`], but if this process is root, the free space includes what ext4 reserves for root.
#[must_use]
pub fn own_space(path: &Path) -> Option<Space> {
    let space = space(path)?;
    let reserve = if nix::unistd::geteuid().is_root() { super::system::files::root_reserve(path) } else { 0 };
    Some(Space { free: space.free.saturating_add(reserve), ..space })
}

/// With fewer free inodes than this, a disk counts as full. One image can have thousands of files.
const MIN_FREE_INODES: u64 = 1_000;
/// On a small disk, that minimum is at most one part in this many.
const MIN_FREE_INODES_DIVISOR: u64 = 16;

/// Whether the file system that contains a path has hardly any free inodes. One that `was_short` needs twice as many.
#[must_use]
pub fn lacks_inodes(path: &Path, was_short: bool) -> bool {
    statvfs(path).is_ok_and(|stat| are_too_few(stat.files_available(), stat.files(), was_short))
}

/// Btrfs and some other file systems have no fixed number of inodes, and report 0 for both.
fn are_too_few(free: impl Into<u64>, total: impl Into<u64>, was_short: bool) -> bool {
    let min_free = MIN_FREE_INODES.min(total.into() / MIN_FREE_INODES_DIVISOR);
    free.into() < if was_short { 2 * min_free } else { min_free }
}

/// macOS counts blocks in 32 bits, and Linux in 64.
fn bytes(blocks: impl Into<u64>, block_size: u64) -> u64 {
    blocks.into().saturating_mul(block_size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_of_inodes_ends_with_more_than_it_began_with() {
        let lacks =
            |free: u64, total: u64| [false, true].map(|was_short| are_too_few(free, total, was_short));
        assert_eq!(lacks(999, 1_000_000), [true, true]);
        assert_eq!(lacks(1_500, 1_000_000), [false, true]);
        assert_eq!(lacks(200, 1_600), [false, false]);
        assert_eq!(lacks(0, 0), [false, false]);
    }

    #[test]
    fn a_file_takes_the_room_that_it_asked_for() {
        use std::os::unix::fs::MetadataExt as _;
        let file = tempfile::tempfile().expect("a file");
        allocate(&file, 1 << 20).expect("there is room");
        let metadata = file.metadata().expect("open");
        assert_eq!((metadata.len(), metadata.blocks() * 512 >= 1 << 20), (1 << 20, true));
        let space = space(Path::new("/")).expect("known");
        assert!(space.free <= space.total && space.total > 0);
    }
}
