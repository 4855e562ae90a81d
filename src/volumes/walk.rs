//! Walks a directory in a fixed order.
//!
//! A container may change the files meanwhile, and the node is root. So the walk opens each name relative to its open parent,
//! and follows no link.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, vec};

use mesita_api::volume_orders::DataSize;
use mesita_base::clock::SystemClock;
use mesita_base::time::Clock as _;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, openat, readlinkat, statat};
use rustix::io::Errno;

use crate::entry::{Entry, FileKind, attributes_of, below};
use crate::{Meter, Result, failed};

/// A file that has changed within this time is likely to change again before a service stops.
const ACTIVE_PERIOD: Duration = Duration::from_secs(60);

/// An entry, with what only this machine knows of it.
pub(crate) struct Found {
    pub(crate) entry: Entry,
    /// Of a regular file.
    pub(crate) file: Option<File>,
    /// When the inode last changed, in seconds since 1970.
    pub(crate) changed_seconds: i64,
    /// Bytes that the content takes, without holes.
    pub(crate) bytes: u64,
}

pub(crate) struct Walk {
    root: PathBuf,
    has_begun: bool,
    /// The directories from the root down: each with its path and its remaining names.
    open: Vec<(File, Vec<u8>, vec::IntoIter<Vec<u8>>)>,
    /// The first path of each file with several links, by device and inode.
    linked: BTreeMap<(u64, u64), Vec<u8>>,
}

impl Walk {
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), has_begun: false, open: Vec::new(), linked: BTreeMap::new() }
    }

    /// The next entry. The root is the first one.
    pub(crate) fn next(&mut self) -> Result<Option<Found>> {
        if !std::mem::replace(&mut self.has_begun, true) {
            let root = File::open(&self.root).and_then(|root| self.of_open(root, Vec::new()));
            return root.map_err(|error| failed("read", &self.root, error));
        }
        while let Some((_, parent, names)) = self.open.last_mut() {
            let Some(name) = names.next() else {
                self.open.pop();
                continue;
            };
            let path =
                if parent.is_empty() { name.clone() } else { [parent.as_slice(), b"/", &name].concat() };
            match self.look_at(&name, path.clone()) {
                Ok(None) => {}
                // The service has just removed or replaced it.
                Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::LOOP)) => {}
                found => return found.map_err(|error| failed("read", &below(&self.root, &path), error)),
            }
        }
        Ok(None)
    }

    fn look_at(&mut self, name: &[u8], path: Vec<u8>) -> io::Result<Option<Found>> {
        let Some((parent, ..)) = self.open.last() else { return Ok(None) };
        let status = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
        let mut entry = Entry { path, ..of_status(&status) };
        match FileType::from_raw_mode(status.st_mode) {
            FileType::Directory | FileType::RegularFile => {
                let flags =
                    OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
                let file = File::from(openat(parent, name, flags, Mode::empty())?);
                return self.of_open(file, entry.path);
            }
            FileType::Symlink => {
                (entry.mode, entry.target) = (0o777, readlinkat(parent, name, Vec::new())?.into_bytes());
                entry.set_kind(FileKind::Symlink);
            }
            FileType::Fifo => entry.set_kind(FileKind::Fifo),
            FileType::CharacterDevice => entry.set_kind(FileKind::CharacterDevice),
            FileType::BlockDevice => entry.set_kind(FileKind::BlockDevice),
            FileType::Socket | FileType::Unknown => return Ok(None),
        }
        Ok(Some(Found { entry, file: None, changed_seconds: 0, bytes: 0 }))
    }

    /// Describes a directory or a regular file.
    fn of_open(&mut self, file: File, path: Vec<u8>) -> io::Result<Option<Found>> {
        let status = file.metadata()?;
        let entry = Entry {
            path,
            mode: status.mode() & 0o7777,
            uid: status.uid(),
            gid: status.gid(),
            modified_seconds: status.mtime(),
            modified_nanos: status.mtime_nsec(),
            attributes: attributes_of(&file)?,
            ..Entry::default()
        };
        let mut found = Found { entry, file: None, changed_seconds: status.ctime(), bytes: 0 };
        if status.is_dir() {
            let names = names_in(&file)?.into_iter();
            self.open.push((file, found.entry.path.clone(), names));
            return Ok(Some(found));
        }
        if !status.is_file() {
            return Ok(None);
        }
        if status.nlink() > 1 {
            let first =
                self.linked.entry((status.dev(), status.ino())).or_insert_with(|| found.entry.path.clone());
            if *first != found.entry.path {
                let kind = FileKind::HardLink.into();
                found.entry =
                    Entry { path: found.entry.path, kind, target: first.clone(), ..Entry::default() };
                return Ok(Some(found));
            }
        }
        found.bytes = status.len().min(status.blocks().saturating_mul(512));
        found.entry.set_kind(FileKind::Regular);
        (found.entry.size, found.entry.is_sparse) = (status.len(), found.bytes < status.len());
        found.entry.stamp =
            [status.ino().to_le_bytes(), status.ctime().to_le_bytes(), status.ctime_nsec().to_le_bytes()]
                .concat();
        Ok(Some(Found { file: Some(file), ..found }))
    }
}

/// The types of these fields differ between systems.
fn of_status(status: &Stat) -> Entry {
    fn number<T: TryFrom<i128> + Default>(field: impl Into<i128>) -> T {
        T::try_from(field.into()).unwrap_or_default()
    }
    Entry {
        device: number(status.st_rdev),
        mode: number(status.st_mode & 0o7777),
        uid: status.st_uid,
        gid: status.st_gid,
        modified_seconds: number(status.st_mtime),
        modified_nanos: number(status.st_mtime_nsec),
        ..Entry::default()
    }
}

fn names_in(directory: &File) -> io::Result<Vec<Vec<u8>>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        let name = entry?.file_name().to_bytes().to_vec();
        names.extend((name != b"." && name != b"..").then_some(name));
    }
    names.sort_unstable();
    Ok(names)
}

/// The time `ago` before now, in seconds since 1970.
pub(crate) fn seconds_before_now(ago: Duration) -> i64 {
    SystemClock::new().now().wall.nanos() / 1_000_000_000 - i64::try_from(ago.as_secs()).unwrap_or(0)
}

/// Adds up the files below a directory. Blocks.
///
/// # Errors
/// A file cannot be read.
pub fn measure(root: &Path, meter: &Meter) -> Result<DataSize> {
    let (mut walk, mut size, active_since) =
        (Walk::new(root), DataSize::default(), seconds_before_now(ACTIVE_PERIOD));
    meter.begin("counting", 0);
    while let Some(found) = walk.next()? {
        meter.advance(found.bytes)?;
        size.files += 1;
        size.bytes += found.bytes;
        size.active_bytes += if found.changed_seconds >= active_since { found.bytes } else { 0 };
    }
    Ok(size)
}
