//! The part of the relay program that reads and sets the extended attributes of the files in volumes.

use super::protocol::{
    ANSWER, ATTRIBUTES_ROOT, DONE, HEADER_BYTES, LIST_ATTRIBUTES, SET_ATTRIBUTE, header, parse_header,
};
use super::{EINVAL, fail, number, read_input, require, send, system_call, write_output};

const ENOENT: usize = 2;
const ENOTDIR: usize = 20;
const ENAMETOOLONG: usize = 36;
const ELOOP: usize = 40;
const ENOTSUP: usize = 95;
const PATH_MAX: usize = 4096;
/// `O_DIRECTORY | O_NOFOLLOW`.
const DIRECTORY_FLAGS: usize = if cfg!(target_arch = "aarch64") { 0o14_0000 } else { 0o60_0000 };
/// The attributes that containers can set and that Docker's archives omit. The others belong to the host, such as
/// SELinux labels, or are in the archives, such as file capabilities.
const NAME_PREFIXES: [&[u8]; 2] = [b"user.", b"system.posix_acl_"];

/// Has room for the largest list of names, and for the largest frame.
type Buffer = [u8; 1 << 16];

struct Walk {
    /// The current path, followed by a zero.
    path: [u8; PATH_MAX],
    names: Buffer,
    value: Buffer,
}

/// Handles requests until the input is closed. Returns if the container has no volumes to work on.
pub(super) fn serve() {
    let mut walk = Walk { path: [0; _], names: [0; _], value: [0; _] };
    let root_length = walk.set_path(0, ATTRIBUTES_ROOT.as_bytes());
    match open_directory(&walk.path) {
        Err(ENOENT) => return,
        other => require("open the volumes", other),
    };
    loop {
        send(DONE, &[]);
        let mut head = [0; HEADER_BYTES];
        read_exactly(&mut head);
        let (kind, length) = parse_header(head);
        read_exactly(&mut walk.value[..length]);
        match kind {
            LIST_ATTRIBUTES => {
                walk.set_path(0, ATTRIBUTES_ROOT.as_bytes());
                walk.visit_directory(root_length);
            }
            SET_ATTRIBUTE => set_attribute(&walk.value[..length]),
            _ => fail("read a frame", EINVAL),
        }
    }
}

impl Walk {
    /// Replaces the path from `start` on. Returns its new length.
    fn set_path(&mut self, start: usize, text: &[u8]) -> usize {
        let end = start + text.len();
        if end >= PATH_MAX {
            fail("read a directory", ENAMETOOLONG);
        }
        self.path[start..end].copy_from_slice(text);
        self.path[end] = 0;
        end
    }

    /// Sends the attributes of everything below the current path, if that is a directory.
    fn visit_directory(&mut self, length: usize) {
        // The offsets in `struct linux_dirent64`.
        const LENGTH_OFFSET: usize = 16;
        const TYPE_OFFSET: usize = 18;
        const NAME_OFFSET: usize = 19;
        const DT_UNKNOWN: u8 = 0;
        const DT_DIR: u8 = 4;
        let directory = match open_directory(&self.path) {
            Err(ENOTDIR | ELOOP) => return,
            other => require("open a directory", other),
        };
        // A path has at most 2,048 levels, so these buffers fit into the stack.
        let mut buffer = [0; 2048];
        loop {
            let arguments = [directory, buffer.as_mut_ptr() as usize, buffer.len(), 0];
            // SAFETY: The kernel writes only to the buffer.
            let filled = require("read a directory", unsafe { system_call(number::GETDENTS64, arguments) });
            if filled == 0 {
                break;
            }
            let mut entries = &buffer[..filled];
            while !entries.is_empty() {
                let name = until_zero(&entries[NAME_OFFSET..]);
                if !matches!(name, [b'.'] | [b'.', b'.']) {
                    let start = self.set_path(length, b"/");
                    let end = self.set_path(start, name);
                    self.send_attributes(end);
                    if matches!(entries[TYPE_OFFSET], DT_DIR | DT_UNKNOWN) {
                        self.visit_directory(end);
                    }
                }
                let entry_length = u16::from_ne_bytes([entries[LENGTH_OFFSET], entries[LENGTH_OFFSET + 1]]);
                entries = &entries[entry_length as usize..];
            }
        }
        // SAFETY: The call takes no pointer.
        require("close a directory", unsafe { system_call(number::CLOSE, [directory, 0, 0, 0]) });
    }

    /// Sends a [`SET_ATTRIBUTE`] frame for each attribute of the current path, as part of the answer.
    fn send_attributes(&mut self, length: usize) {
        let path = &self.path[..=length];
        let arguments = [path.as_ptr() as usize, self.names.as_mut_ptr() as usize, self.names.len(), 0];
        // SAFETY: The path ends with a zero, and the kernel writes only to the buffer.
        let filled = match unsafe { system_call(number::LLISTXATTR, arguments) } {
            Err(ENOTSUP) => return,
            other => require("list extended attributes", other),
        };
        for name in self.names[..filled].split_inclusive(|byte| *byte == 0) {
            if !NAME_PREFIXES.iter().any(|prefix| starts_with(name, prefix)) {
                continue;
            }
            let room = u16::MAX as usize - HEADER_BYTES - path.len() - name.len();
            let arguments =
                [path.as_ptr() as usize, name.as_ptr() as usize, self.value.as_mut_ptr() as usize, room];
            // SAFETY: The path and the name end with a zero, and `room` is less than the size of the buffer.
            let size = require("read an attribute", unsafe { system_call(number::LGETXATTR, arguments) });
            let body_bytes = path.len() + name.len() + size;
            write_output(&header(ANSWER, HEADER_BYTES + body_bytes));
            write_output(&header(SET_ATTRIBUTE, body_bytes));
            for part in [path, name, &self.value[..size]] {
                write_output(part);
            }
        }
    }
}

fn set_attribute(body: &[u8]) {
    let mut parts = body.splitn(3, |byte| *byte == 0);
    let (Some(path), Some(name), Some(value)) = (parts.next(), parts.next(), parts.next()) else {
        fail("read a frame", EINVAL)
    };
    let arguments = [path.as_ptr() as usize, name.as_ptr() as usize, value.as_ptr() as usize, value.len()];
    // SAFETY: A zero follows the path and the name, and the kernel only reads the value.
    match unsafe { system_call(number::LSETXATTR, arguments) } {
        // Docker's archives omit sockets, which can have an ACL.
        Err(ENOENT) => {}
        other => {
            require("set an attribute", other);
        }
    }
}

fn open_directory(path: &[u8; PATH_MAX]) -> Result<usize, usize> {
    // SAFETY: The path is absolute, and ends with a zero.
    unsafe { system_call(number::OPENAT, [0, path.as_ptr() as usize, DIRECTORY_FLAGS, 0]) }
}

fn read_exactly(buffer: &mut [u8]) {
    let mut filled = 0;
    while filled < buffer.len() {
        filled += read_input(&mut buffer[filled..]);
    }
}

fn until_zero(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or(bytes)
}

/// The method of slices would need `memcmp` from the C library.
fn starts_with(bytes: &[u8], prefix: &[u8]) -> bool {
    bytes.len() >= prefix.len() && bytes.iter().zip(prefix).all(|(left, right)| left == right)
}
