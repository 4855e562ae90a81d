//! Changes a directory as a sender or an archive says.
//!
//! Entries come in the order of a walk, and each must be in a directory that an earlier one has named. So no path leads through
//! a link, whatever the sender says. The caller must keep other writers out of the directory.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{
    FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown, lchown, symlink,
};
use std::path::{Path, PathBuf};

use mesita_api::volume_orders::TransferError;
use mesita_os::{disk, files};
use nix::sys::stat::{Mode, SFlag, mknod};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_OMIT, XattrFlags};

use crate::blocks::{PAGE_BYTES, block_length, is_zero};
use crate::entry::{Entry, FileKind, attributes_of, below};
use crate::write_back::WriteBack;
use crate::{Result, failed};

/// Space that a copy leaves free, or a twentieth of a smaller disk. The node and its tasks may need the same disk.
const RESERVED_BYTES: u64 = 256 << 20;
/// Bytes after which the free space is checked again.
const SPACE_CHECK_BYTES: u64 = 2 << 20;

/// Ends a copy before it fills a disk.
#[derive(Default)]
pub(crate) struct SpaceGuard {
    unchecked_bytes: u64,
}

impl SpaceGuard {
    /// Notes that so many bytes are about to be written below a directory.
    pub(crate) fn take(&mut self, directory: &Path, bytes: usize) -> Result<()> {
        self.unchecked_bytes += bytes as u64;
        if self.unchecked_bytes < SPACE_CHECK_BYTES {
            return Ok(());
        }
        self.unchecked_bytes = 0;
        let is_short =
            |space: &disk::Space| space.free < RESERVED_BYTES.min(space.total / 20) + SPACE_CHECK_BYTES;
        disk::space(directory).filter(is_short).map_or(Ok(()), |space| {
            let (directory, free) = (directory.display(), space.free >> 20);
            Err(TransferError::lasting(format!(
                "the disk with {directory} is full ({free} MiB are left); free some space there"
            )))
        })
    }
}

pub(crate) struct Applier {
    root: PathBuf,
    /// The directories from the root down. They get their metadata last, because their content changes it.
    directories: Vec<Entry>,
    file: Option<OpenFile>,
    space: SpaceGuard,
    write_back: WriteBack,
}

/// The regular file whose blocks come now.
struct OpenFile {
    entry: Entry,
    file: File,
    /// Whether it had no content before.
    was_empty: bool,
}

impl Applier {
    pub(crate) fn new(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            directories: Vec::new(),
            file: None,
            space: SpaceGuard::default(),
            write_back: WriteBack::new(root),
        }
    }

    /// Creates a file, or prepares its change. One of another kind must have been removed.
    pub(crate) fn put(&mut self, entry: Entry) -> Result<()> {
        let path =
            match self.directories.is_empty() && entry.path.is_empty() && entry.kind() == FileKind::Directory
            {
                true => self.root.clone(),
                false => self.enter(&entry.path)?,
            };
        self.space.take(&self.root, PAGE_BYTES)?;
        self.create(&path, entry).map_err(|error| failed("write", &path, error))
    }

    fn create(&mut self, path: &Path, entry: Entry) -> io::Result<()> {
        match entry.kind() {
            FileKind::Directory => {
                match fs::create_dir(path) {
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                        make_writable(path, true).map(drop)?
                    }
                    created => created?,
                }
                self.directories.push(entry);
            }
            FileKind::Regular => {
                // Most files keep this mode, which saves a call. No other user reaches the directory.
                let mode = entry.mode & 0o777 | 0o600;
                let (file, was_empty) =
                    match OpenOptions::new().write(true).create_new(true).mode(mode).open(path) {
                        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                            let was_empty = make_writable(path, false)?.len() == 0;
                            (OpenOptions::new().write(true).open(path)?, was_empty)
                        }
                        created => (created?, true),
                    };
                self.file = Some(OpenFile { entry, file, was_empty });
            }
            FileKind::HardLink => self.link(path, &entry.target)?,
            _ => create_special(path, &entry)?,
        }
        Ok(())
    }

    fn link(&self, path: &Path, first: &[u8]) -> io::Result<()> {
        let source = below(&self.root, first);
        let status = fs::symlink_metadata(&source)?;
        if !is_relative(first)
            || !status.is_file()
            || source.canonicalize()? != below(&self.root.canonicalize()?, first)
        {
            return Err(io::Error::other("it is a hard link to something outside of the volume"));
        }
        if fs::symlink_metadata(path).is_ok_and(|own| own.ino() == status.ino()) {
            return Ok(());
        }
        remove_tree(path)?;
        fs::hard_link(source, path)
    }

    /// Writes a block of the last file.
    pub(crate) fn write(&mut self, offset: u64, data: &[u8]) -> Result<()> {
        self.space.take(&self.root, data.len())?;
        self.write_back.count(data.len())?;
        let OpenFile { entry, file, was_empty } = self.file.as_ref().ok_or_else(crate::error::unexpected)?;
        let written = if entry.is_sparse && *was_empty {
            let mut pages = (offset..)
                .step_by(PAGE_BYTES)
                .zip(data.chunks(PAGE_BYTES))
                .filter(|(_, page)| !is_zero(page));
            pages.try_for_each(|(offset, page)| file.write_all_at(page, offset))
        } else {
            file.write_all_at(data, offset)
        };
        written.map_err(|error| failed("write", &below(&self.root, &entry.path), error))
    }

    /// Turns a block of the last file into zeros.
    pub(crate) fn clear(&mut self, offset: u64) -> Result<()> {
        let OpenFile { entry, file, .. } = self.file.as_ref().ok_or_else(crate::error::unexpected)?;
        let length = block_length(entry.size, offset);
        if entry.is_sparse && files::punch_hole(file, offset, length as u64).is_ok() {
            return Ok(());
        }
        self.write(offset, &vec![0; length])
    }

    pub(crate) fn remove(&mut self, path: &[u8]) -> Result<()> {
        let path = self.enter(path)?;
        remove_tree(&path).map_err(|error| failed("remove", &path, error))
    }

    /// Completes the open entries, and begins the last sync.
    pub(crate) fn finish(mut self) -> Result<WriteBack> {
        self.leave(None)?;
        self.write_back.begin().map(|()| self.write_back)
    }

    /// Completes the entries that a path is not in, and checks that its parent is open.
    fn enter(&mut self, path: &[u8]) -> Result<PathBuf> {
        let parent = &path[..path.iter().rposition(|byte| *byte == b'/').unwrap_or(0)];
        self.leave(Some(parent))?;
        if self.directories.is_empty() || !is_relative(path) {
            let path = String::from_utf8_lossy(path);
            return Err(TransferError::lasting(format!(
                "the path {path:?} is in no directory of the volume"
            )));
        }
        Ok(below(&self.root, path))
    }

    fn leave(&mut self, until: Option<&[u8]>) -> Result<()> {
        if let Some(OpenFile { entry, file, .. }) = self.file.take() {
            set_metadata(&file, &entry)
                .map_err(|error| failed("set up", &below(&self.root, &entry.path), error))?;
        }
        while let Some(entry) = self.directories.pop_if(|open| Some(open.path.as_slice()) != until) {
            let path = below(&self.root, &entry.path);
            let set = File::open(&path).and_then(|directory| set_metadata(&directory, &entry));
            set.map_err(|error| failed("set up", &path, error))?;
        }
        Ok(())
    }
}

fn is_relative(path: &[u8]) -> bool {
    path.split(|byte| *byte == b'/').all(|name| !matches!(name, b"" | b"." | b".."))
}

/// Checks the kind of an existing file, and lets a node that is not root change it.
fn make_writable(path: &Path, is_directory: bool) -> io::Result<fs::Metadata> {
    let (status, needed) = (fs::symlink_metadata(path)?, if is_directory { 0o700 } else { 0o600 });
    if !(if is_directory { status.is_dir() } else { status.is_file() }) {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    if status.mode() & needed != needed {
        fs::set_permissions(path, Permissions::from_mode(status.mode() | needed))?;
    }
    Ok(status)
}

/// The size and the owner come first, because their changes clear setuid and capabilities.
fn set_metadata(file: &File, entry: &Entry) -> io::Result<()> {
    let mut status = file.metadata()?;
    if status.is_file() && status.len() != entry.size {
        status = file.set_len(entry.size).and_then(|()| file.metadata())?;
    }
    let has_new_owner = (status.uid(), status.gid()) != (entry.uid, entry.gid);
    if has_new_owner {
        fchown(file, Some(entry.uid), Some(entry.gid))?;
    }
    // A new file may have inherited an access control list.
    let present = attributes_of(file)?;
    for old in present.iter().filter(|old| entry.attributes.iter().all(|new| new.name != old.name)) {
        rustix::fs::fremovexattr(file, &old.name)?;
    }
    for new in entry.attributes.iter().filter(|new| !present.contains(new)) {
        rustix::fs::fsetxattr(file, &new.name, &new.value, XattrFlags::empty()).map_err(|error| {
            let name = String::from_utf8_lossy(&new.name);
            io::Error::new(error.kind(), format!("the extended attribute {name}: {error}"))
        })?;
    }
    let has_lost_bits = has_new_owner && entry.mode & 0o6000 != 0;
    if has_lost_bits || status.mode() & 0o7777 != entry.mode || present != entry.attributes {
        file.set_permissions(Permissions::from_mode(entry.mode))?;
    }
    if (status.mtime(), status.mtime_nsec()) != (entry.modified_seconds, entry.modified_nanos) {
        rustix::fs::futimens(file, &times(entry))?;
    }
    Ok(())
}

fn times(entry: &Entry) -> Timestamps {
    Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
        last_modification: Timespec { tv_sec: entry.modified_seconds, tv_nsec: entry.modified_nanos },
    }
}

/// Creates a symbolic link, a named pipe or a device anew.
fn create_special(path: &Path, entry: &Entry) -> io::Result<()> {
    remove_tree(path)?;
    let kind = match entry.kind() {
        FileKind::Fifo => Some(SFlag::S_IFIFO),
        FileKind::CharacterDevice => Some(SFlag::S_IFCHR),
        FileKind::BlockDevice => Some(SFlag::S_IFBLK),
        _ => None,
    };
    match kind {
        Some(kind) => {
            mknod(path, kind, Mode::empty(), i128::from(entry.device).try_into().map_err(io::Error::other)?)?
        }
        None => symlink(std::ffi::OsStr::from_bytes(&entry.target), path)?,
    }
    lchown(path, Some(entry.uid), Some(entry.gid))?;
    if kind.is_some() {
        fs::set_permissions(path, Permissions::from_mode(entry.mode))?;
    }
    Ok(rustix::fs::utimensat(CWD, path, &times(entry), AtFlags::SYMLINK_NOFOLLOW)?)
}

/// Removes a file, or a directory with all in it, even if that is read-only. A missing one is no error.
///
/// # Errors
/// The system refuses.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Ok(status) if status.is_dir() => fs::remove_dir_all(path).or_else(|_| {
            make_writable(path, true)?;
            fs::read_dir(path)?.try_for_each(|entry| remove_tree(&entry?.path()))?;
            fs::remove_dir(path)
        }),
        _ => fs::remove_file(path),
    }
}
