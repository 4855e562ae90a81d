//! Lets the kernel confine a path to a directory (`openat2`).

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};

use crate::beneath::Opened;

/// Returns device and inode of the file that `path` names for a process whose root directory is `root`. Follows links
/// as that process would.
///
/// # Errors
/// There is no such path, or the directory may not be entered.
pub fn identify(root: &Path, path: &Path) -> io::Result<(u64, u64)> {
    let folder = File::open(root)?;
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    let found = File::from(openat2(&folder, path, how)?).metadata()?;
    Ok((found.dev(), found.ino()))
}

/// Opens a file for reading, and follows only links that stay below `root`.
pub(crate) fn open(root: &Path, relative: &Path) -> io::Result<Opened> {
    // Without NONBLOCK opening a FIFO would wait for its writer.
    let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_NOCTTY;
    open_beneath(root, relative, flags, ResolveFlag::RESOLVE_NO_MAGICLINKS)
}

/// Opens a directory, and follows no links below `root`.
pub(crate) fn open_directory(root: &Path, relative: &Path) -> io::Result<Opened> {
    open_beneath(root, relative, OFlag::O_PATH | OFlag::O_DIRECTORY, ResolveFlag::RESOLVE_NO_SYMLINKS)
}

fn open_beneath(root: &Path, relative: &Path, flags: OFlag, links: ResolveFlag) -> io::Result<Opened> {
    let how = OpenHow::new().flags(flags | OFlag::O_CLOEXEC).resolve(ResolveFlag::RESOLVE_BENEATH | links);
    let path = if relative.as_os_str().is_empty() { Path::new(".") } else { relative };
    let file = openat2(File::open(root)?, path, how)?;
    Ok(Opened { path: PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd())), file: file.into() })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_begin_at_the_root_and_a_path_follows_its_directory() {
        let folder = tempfile::tempdir().expect("a directory");
        let root = folder.path().join("root");
        std::fs::create_dir_all(root.join("a")).expect("made");
        std::fs::write(root.join("a/file"), "inside").expect("written");
        symlink("file", root.join("a/in")).expect("linked");
        symlink("/a", root.join("absolute")).expect("linked");
        let inside = identify(&root, Path::new("/absolute/file")).expect("there");
        assert_eq!(inside, identify(&root, Path::new("a/in")).expect("there"), "links begin at the root");
        let directory = open_directory(&root, Path::new("a")).expect("a directory");
        std::fs::rename(root.join("a"), root.join("b")).expect("renamed");
        symlink(folder.path(), root.join("a")).expect("linked");
        assert!(directory.path.join("file").exists(), "the same directory as before");
        assert!(open_directory(&root, Path::new("a")).is_err(), "a link");
    }
}
