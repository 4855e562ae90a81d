//! Free space on disks.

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

/// macOS counts blocks in 32 bits, and Linux in 64.
fn bytes(blocks: impl Into<u64>, block_size: u64) -> u64 {
    blocks.into().saturating_mul(block_size)
}

#[cfg(test)]
mod tests {
    use super::*;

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
