//! Monitors free space on the disk that contains a data directory. While space is low, the node accepts no new work. A
//! ballast file reserves some space: when the disk is full, the node deletes that file so that it has enough room to
//! restart.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use mesita_base::host::{MIN_FREE_BYTES, min_free_bytes};
use mesita_os::disk::{Space, allocate, lacks_inodes, own_space, space};
use mesita_os::files::create_private;

use super::Faults;

/// Name of the ballast file in a data directory.
const BALLAST_FILE: &str = "ballast";
const MIB: u64 = 1024 * 1024;
/// Size of the ballast file.
const BALLAST_BYTES: u64 = 32 * MIB;
/// On a small disk, the ballast file takes at most one part in this many.
const BALLAST_DIVISOR: u64 = 16;
/// After a shortage, the node accepts new work again when this many quarters of the minimum are free. A store takes
/// and frees space all the time, so with one limit for both the node would switch back and forth.
const RECOVERY_QUARTERS: u64 = 5;

/// Watches the free space for a data directory.
#[derive(Debug)]
pub struct DiskSpace {
    directory: PathBuf,
    /// The size of the ballast file on a large disk.
    max_ballast_bytes: u64,
    /// Whether the ballast file exists, as far as this process knows.
    has_ballast: AtomicBool,
    /// A write found the disk full. This process ends, and leaves the space of the ballast file to the next one.
    is_disk_full: AtomicBool,
    /// Whether the last check found too little free space.
    was_short: AtomicBool,
}

/// A disk has too little free space, or too few free inodes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Shortage {
    /// Too few bytes are free.
    #[error(
        "the disk containing {} is nearly full ({:.1} MiB free). The node will accept new work again when \
         {:.1} MiB is free",
        .directory.display(), in_mib(*.free), in_mib(*.wanted)
    )]
    Space {
        /// The data directory.
        directory: PathBuf,
        /// Bytes that are free.
        free: u64,
        /// Bytes that should be free.
        wanted: u64,
    },
    /// Hardly any more files can be created.
    #[error("the disk containing {} is nearly out of inodes. The node will accept new work again when files \
         are removed", .0.display())]
    Inodes(PathBuf),
}

impl Shortage {
    /// Describes the shortage without figures, so that the text stays the same while it lasts.
    #[must_use]
    pub fn summary(&self) -> String {
        match self {
            Self::Space { directory, .. } => format!("{} is out of space", directory.display()),
            Self::Inodes(directory) => format!("{} is out of inodes", directory.display()),
        }
    }
}

/// The free space on the disk of one store.
#[derive(Clone, Debug)]
pub struct StoreDiskSpace {
    /// Watches the disk; `None` for a store in memory.
    pub(super) disk: Option<Arc<DiskSpace>>,
    pub(super) store: String,
    pub(super) faults: Faults,
}

impl StoreDiskSpace {
    /// Checks the free space now. Returns `None` if there is enough.
    #[must_use]
    pub fn shortage(&self) -> Option<Shortage> {
        if self.faults.is_full(&self.store) {
            let directory = PathBuf::from(format!("{} (an injected fault)", self.store));
            return Some(Shortage::Space { directory, free: 0, wanted: MIN_FREE_BYTES });
        }
        self.disk.as_ref()?.shortage()
    }

    /// The size and the free space of the disk. `None` for a store in memory, or if the system does not report it.
    #[must_use]
    pub fn space(&self) -> Option<Space> {
        space(&self.disk.as_ref()?.directory)
    }
}

fn in_mib(bytes: u64) -> f64 {
    // Tenths of a MiB are precise enough.
    u32::try_from(bytes * 10 / MIB).map_or(f64::INFINITY, |tenths| f64::from(tenths) / 10.0)
}

impl DiskSpace {
    /// Creates the watch for a directory. It does not touch the disk yet.
    #[must_use]
    pub fn of(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            max_ballast_bytes: BALLAST_BYTES,
            has_ballast: AtomicBool::new(false),
            is_disk_full: AtomicBool::new(false),
            was_short: AtomicBool::new(false),
        }
    }

    /// The same watch without a ballast file. It removes one that an earlier process has left.
    #[must_use]
    pub fn without_ballast(self) -> Self {
        Self { max_ballast_bytes: 0, ..self }
    }

    /// Creates the ballast file if there is room for it, and removes it if hardly any space is left. Only the process
    /// that owns the directory may call this.
    pub(super) fn prepare(&self) {
        if let Some(space) = own_space(&self.directory)
            && let Err(error) = self.adjust_ballast(space)
        {
            let directory = self.directory.display();
            tracing::warn!(%directory, %error, "cannot reserve emergency disk space (ballast file)");
        }
    }

    fn adjust_ballast(&self, space: Space) -> io::Result<()> {
        let (path, bytes) =
            (self.directory.join(BALLAST_FILE), ballast_bytes(space).min(self.max_ballast_bytes));
        let has = fs::metadata(&path).map_or(0, |ballast| ballast.len());
        if bytes == 0 {
            self.remove_ballast();
            // Nothing is missing, so no space is set aside for it.
            self.has_ballast.store(true, Ordering::Relaxed);
        } else if has > 0 && space.free < bytes / 2 {
            self.remove_ballast();
        } else if has < bytes && space.free >= bytes + min_free_bytes(space.total) {
            allocate(&create_private(&path)?, bytes).inspect_err(|_| self.remove_ballast())?;
            self.has_ballast.store(true, Ordering::Relaxed);
        } else if has >= bytes {
            self.has_ballast.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Handles a write that found the disk full: removes the ballast file, which leaves space for the next start.
    pub(super) fn on_disk_full(&self) {
        self.is_disk_full.store(true, Ordering::Relaxed);
        self.remove_ballast();
    }

    /// Removes the ballast file.
    fn remove_ballast(&self) {
        self.has_ballast.store(false, Ordering::Relaxed);
        match fs::remove_file(self.directory.join(BALLAST_FILE)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(directory = %self.directory.display(), %error, "cannot remove the ballast file");
            }
            _ => {}
        }
    }

    /// Checks the free space now. Returns `None` if there is enough. In that case a missing ballast file is created
    /// again, unless a write has found the disk full.
    #[must_use]
    pub fn shortage(&self) -> Option<Shortage> {
        let space = own_space(&self.directory)?;
        let has_ballast = self.has_ballast.load(Ordering::Relaxed);
        let was_short = self.was_short.load(Ordering::Relaxed);
        let wanted = wanted(space, was_short, has_ballast);
        let shortage = if space.free < wanted {
            Some(Shortage::Space { directory: self.directory.clone(), free: space.free, wanted })
        } else {
            lacks_inodes(&self.directory, was_short).then(|| Shortage::Inodes(self.directory.clone()))
        };
        self.was_short.store(shortage.is_some(), Ordering::Relaxed);
        if shortage.is_none() && !has_ballast && !self.is_disk_full.load(Ordering::Relaxed) {
            self.prepare();
        }
        shortage
    }
}

fn ballast_bytes(space: Space) -> u64 {
    BALLAST_BYTES.min(space.total / BALLAST_DIVISOR)
}

/// Bytes that should be free. Without the ballast file they include its size: the space that it left is for a
/// restart, not for new work, so the file must come back first.
fn wanted(space: Space, was_short: bool, has_ballast: bool) -> u64 {
    let min_free = min_free_bytes(space.total);
    match (has_ballast, was_short) {
        (false, _) => min_free + ballast_bytes(space),
        (true, true) => min_free / 4 * RECOVERY_QUARTERS,
        (true, false) => min_free,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_ends_with_more_free_space_than_it_began_with() {
        let large = Space { free: 0, total: 100 * MIN_FREE_BYTES };
        assert_eq!((wanted(large, false, true), wanted(large, true, true)), (64 * MIB, 80 * MIB));
        let small = Space { free: 0, total: 64 * MIB };
        assert_eq!((wanted(small, false, true), wanted(small, true, true)), (8 * MIB, 10 * MIB));
        // Without the ballast file there must be room for it, too.
        assert_eq!((wanted(large, false, false), wanted(large, true, false)), (96 * MIB, 96 * MIB));
        assert_eq!(wanted(small, false, false), 12 * MIB);
    }

    #[test]
    fn the_ballast_file_is_created_once_and_removed() {
        let folder = tempfile::tempdir().expect("a directory");
        let space = space(folder.path()).expect("known");
        let disk_space = DiskSpace::of(folder.path());
        disk_space.prepare();
        assert_eq!(disk_space.shortage(), None, "this test needs {MIN_FREE_BYTES} bytes");
        let ballast = folder.path().join(BALLAST_FILE);
        let length = fs::metadata(&ballast).expect("a ballast file").len();
        assert_eq!(length, ballast_bytes(space));
        DiskSpace::of(folder.path()).prepare();
        assert_eq!(fs::metadata(&ballast).expect("still a ballast file").len(), length);
        disk_space.remove_ballast();
        disk_space.remove_ballast();
        assert!(!ballast.exists());
        // A crash may leave a ballast file that is too short. The next check with enough free space completes it.
        fs::write(&ballast, b"short").expect("written");
        assert_eq!(disk_space.shortage(), None);
        assert_eq!(fs::metadata(&ballast).expect("a ballast file again").len(), length);
        // A ballast file that was removed because of a full disk stays removed.
        disk_space.on_disk_full();
        assert_eq!((disk_space.shortage(), ballast.exists()), (None, false));
    }

    #[test]
    fn a_watch_without_ballast_removes_an_earlier_file_and_creates_none() {
        let folder = tempfile::tempdir().expect("a directory");
        let ballast = folder.path().join(BALLAST_FILE);
        fs::write(&ballast, b"of an earlier version").expect("written");
        let disk_space = DiskSpace::of(folder.path()).without_ballast();
        disk_space.prepare();
        assert_eq!((disk_space.shortage(), ballast.exists()), (None, false));
    }

    #[test]
    fn a_shortage_says_where_and_how_much() {
        let shortage =
            Shortage::Space { directory: PathBuf::from("/data"), free: 3 * MIB / 2, wanted: MIN_FREE_BYTES };
        let text = shortage.to_string();
        assert!(
            text.contains("/data") && text.contains("(1.5 MiB free)") && text.contains(" 64.0 MiB"),
            "{text}"
        );
    }
}
