//! The program that runs in a relay container. It is not a module of the crate: `build.rs` compiles it separately.
//!
//! It creates a TUN device, and forwards frames (`protocol`) between its standard input and output on one side, and
//! that device and two netlink sockets on the other. It exits when its input is closed.
//!
//! If its container has a `/proxy` socket, it only sends sockets from its network namespace there (`address`). If the
//! container has a `/volume` directory, it only fills that directory. If it has an `/attributes` directory, it only
//! reads and sets extended attributes (`program_attributes`).

#![no_std]
#![no_main]

mod program_attributes;
mod protocol;

use core::arch::{asm, global_asm};

use protocol::{ANSWER, DONE, FAILURE, HEADER_BYTES, PACKET, ROUTE, SOCK_DIAG, SYNC, header, parse_header};

const STDIN: usize = 0;
const STDOUT: usize = 1;
const EINTR: usize = 4;
const EAGAIN: usize = 11;
const EINVAL: usize = 22;
/// The same number is `SOCK_NONBLOCK`.
const O_NONBLOCK: usize = 0o4000;
/// Bytes of the largest frame.
const MAX_FRAME_BYTES: usize = HEADER_BYTES + u16::MAX as usize;
/// Bytes that are read or written at once, to save system calls here and in the engine.
const BATCH_BYTES: usize = 64 << 10;
/// Batches that [`SYNC`] waits for. This is more than the device holds, and ends the wait if packets keep coming.
const MAX_SYNC_BATCHES: usize = 128;

/// Has room for a batch, and for the rest of a frame that begins in it.
type Buffer = [u8; BATCH_BYTES + MAX_FRAME_BYTES];

#[cfg(target_arch = "x86_64")]
mod number {
    pub const READ: usize = 0;
    pub const WRITE: usize = 1;
    pub const IOCTL: usize = 16;
    pub const SOCKET: usize = 41;
    pub const CONNECT: usize = 42;
    pub const SENDMSG: usize = 46;
    pub const CLOSE: usize = 3;
    pub const EXIT: usize = 60;
    pub const OPENAT: usize = 257;
    pub const PPOLL: usize = 271;
    pub const GETDENTS64: usize = 217;
    pub const LSETXATTR: usize = 189;
    pub const LGETXATTR: usize = 192;
    pub const LLISTXATTR: usize = 195;
}

#[cfg(target_arch = "aarch64")]
mod number {
    pub const READ: usize = 63;
    pub const WRITE: usize = 64;
    pub const IOCTL: usize = 29;
    pub const SOCKET: usize = 198;
    pub const CONNECT: usize = 203;
    pub const SENDMSG: usize = 211;
    pub const CLOSE: usize = 57;
    pub const EXIT: usize = 93;
    pub const OPENAT: usize = 56;
    pub const PPOLL: usize = 73;
    pub const GETDENTS64: usize = 61;
    pub const LSETXATTR: usize = 6;
    pub const LGETXATTR: usize = 9;
    pub const LLISTXATTR: usize = 12;
}

#[cfg(target_arch = "x86_64")]
global_asm!(".globl _start", "_start:", "call {}", sym run);
#[cfg(target_arch = "aarch64")]
global_asm!(".globl _start", "_start:", "bl {}", sym run);

#[repr(C)]
struct PollFd {
    fd: i32,
    events: i16,
    revents: i16,
}

/// `struct ifreq`.
#[repr(C, align(8))]
struct InterfaceRequest {
    name: [u8; 16],
    /// The flags, or the index.
    value: u32,
    padding: [u8; 20],
}

struct Relay {
    tun: usize,
    route: usize,
    sock_diag: usize,
    output: Buffer,
}

extern "C" fn run() -> ! {
    const POLLIN: i16 = 1;
    const NETLINK_ROUTE: usize = 0;
    const NETLINK_SOCK_DIAG: usize = 4;
    lend_sockets();
    fill_volume();
    program_attributes::serve();
    let route = netlink_socket(NETLINK_ROUTE);
    let sock_diag = netlink_socket(NETLINK_SOCK_DIAG);
    let (tun, device) = create_tun(route);
    send(ANSWER, &device.value.to_le_bytes());
    send(ANSWER, &device.name);
    send(DONE, &[]);
    let mut relay = Relay { tun, route, sock_diag, output: [0; _] };
    let mut input: Buffer = [0; _];
    loop {
        let mut files = [STDIN, tun].map(|fd| PollFd { fd: fd as i32, events: POLLIN, revents: 0 });
        // SAFETY: The kernel writes only to the two entries. There is no timeout and no signal mask.
        require("poll", unsafe { system_call(number::PPOLL, [files.as_mut_ptr() as usize, 2, 0, 0]) });
        if files[0].revents != 0 {
            relay.handle_input(&mut input);
        }
        if files[1].revents != 0 {
            relay.forward(tun, PACKET);
        }
    }
}

/// Returns if no proxy asks for sockets.
fn lend_sockets() {
    const AF_UNIX: usize = 1;
    const AF_INET: usize = 2;
    const SOCK_STREAM: usize = 1;
    let address = b"\x01\0/proxy\0";
    let mut byte = [0];
    // SAFETY: The arrays have the layouts of `sockaddr_un`, `iovec`, `cmsghdr` and `msghdr` with 64 bits and the low byte first.
    unsafe {
        let proxy = require("open a socket", system_call(number::SOCKET, [AF_UNIX, SOCK_STREAM, 0, 0]));
        if system_call(number::CONNECT, [proxy, address.as_ptr() as usize, address.len(), 0]).is_err() {
            return;
        }
        while read(proxy, &mut byte) == Ok(1) {
            let socket = require("open a socket", system_call(number::SOCKET, [AF_INET, SOCK_STREAM, 0, 0]));
            // 20 bytes of `SOL_SOCKET` and `SCM_RIGHTS`.
            let data = [byte.as_ptr() as usize, 1];
            let control = [20, 1 | 1 << 32, socket];
            let message = [0, 0, data.as_ptr() as usize, 1, control.as_ptr() as usize, 24, 0];
            require("send a socket", system_call(number::SENDMSG, [proxy, message.as_ptr() as usize, 0, 0]));
            require("close a socket", system_call(number::CLOSE, [socket, 0, 0, 0]));
        }
    }
    exit(0)
}

/// Returns if there is no volume. The file has no name, so services do not see it, and its space is free when this program ends.
fn fill_volume() {
    const ENOENT: usize = 2;
    const ENOSPC: usize = 28;
    /// `O_TMPFILE | O_WRONLY`.
    const FLAGS: usize = if cfg!(target_arch = "aarch64") { 0o2004_0001 } else { 0o2020_0001 };
    // SAFETY: The path ends with a zero.
    let file = match unsafe { system_call(number::OPENAT, [0, c"/volume".as_ptr() as usize, FLAGS, 0]) } {
        Err(ENOENT) => return,
        other => require("create a file in the volume", other),
    };
    let mut zeros: Buffer = [0; _];
    loop {
        match write(file, &zeros) {
            Err(ENOSPC) => break,
            other => require("fill the volume", other),
        };
    }
    send(DONE, &[]);
    loop {
        read_input(&mut zeros);
    }
}

impl Relay {
    /// Handles the frames that have arrived, and waits for the rest of the last one.
    fn handle_input(&mut self, input: &mut Buffer) {
        let mut start = 0;
        let mut end = read_input(&mut input[..BATCH_BYTES]);
        while start < end {
            let body = start + HEADER_BYTES;
            while end < body {
                end += read_input(&mut input[end..body]);
            }
            let (kind, length) = parse_header([input[start], input[start + 1], input[start + 2]]);
            start = body + length;
            while end < start {
                end += read_input(&mut input[end..start]);
            }
            self.handle(kind, &input[body..start]);
        }
    }

    fn handle(&mut self, kind: u8, body: &[u8]) {
        match kind {
            PACKET => {
                // A packet that the kernel refuses is lost, as on any network.
                let _ = write(self.tun, body);
                return;
            }
            ROUTE => self.ask_kernel(self.route, body),
            SOCK_DIAG => self.ask_kernel(self.sock_diag, body),
            SYNC => {
                let mut batches = 0;
                while self.forward(self.tun, PACKET) && batches < MAX_SYNC_BATCHES {
                    batches += 1;
                }
            }
            _ => fail("read a frame", EINVAL),
        }
        send(DONE, &[]);
    }

    /// Netlink works within the calls that write and read, so the answer is complete when a read would block.
    fn ask_kernel(&mut self, socket: usize, message: &[u8]) {
        require("write to netlink", write(socket, message));
        while self.forward(socket, ANSWER) {}
    }

    /// Sends one batch of the messages that wait in a file, each as a frame. Returns whether more may wait.
    fn forward(&mut self, file: usize, kind: u8) -> bool {
        let mut end = 0;
        while end < BATCH_BYTES {
            let (head, body) = self.output[end..end + MAX_FRAME_BYTES].split_at_mut(HEADER_BYTES);
            let length = match read(file, body) {
                Err(EAGAIN) => break,
                other => require("read from the kernel", other),
            };
            head.copy_from_slice(&header(kind, length));
            end += HEADER_BYTES + length;
        }
        write_output(&self.output[..end]);
        end >= BATCH_BYTES
    }
}

fn netlink_socket(protocol: usize) -> usize {
    const AF_NETLINK: usize = 16;
    const SOCK_RAW: usize = 3;
    // SAFETY: The call takes no pointer.
    let socket = unsafe { system_call(number::SOCKET, [AF_NETLINK, SOCK_RAW | O_NONBLOCK, protocol, 0]) };
    require("open a netlink socket", socket)
}

/// Returns the file, the name and the index of a new TUN device. The device exists until the file is closed.
fn create_tun(socket: usize) -> (usize, InterfaceRequest) {
    const O_RDWR: usize = 2;
    const TUNSETIFF: usize = 0x4004_54ca;
    const SIOCGIFINDEX: usize = 0x8933;
    const IFF_TUN: u32 = 0x0001;
    const IFF_NO_PI: u32 = 0x1000;
    let path = c"/dev/net/tun".as_ptr() as usize;
    let mut request =
        InterfaceRequest { name: *b"mesita%d\0\0\0\0\0\0\0\0", value: IFF_TUN | IFF_NO_PI, padding: [0; _] };
    let pointer = &raw mut request as usize;
    // SAFETY: The path ends with a zero, and both requests use only the `struct ifreq`.
    unsafe {
        let tun =
            require("open /dev/net/tun", system_call(number::OPENAT, [0, path, O_RDWR | O_NONBLOCK, 0]));
        require("create a TUN device", system_call(number::IOCTL, [tun, TUNSETIFF, pointer, 0]));
        require("find its TUN device", system_call(number::IOCTL, [socket, SIOCGIFINDEX, pointer, 0]));
        (tun, request)
    }
}

fn read_input(buffer: &mut [u8]) -> usize {
    match require("read its input", read(STDIN, buffer)) {
        0 => exit(0),
        length => length,
    }
}

fn send(kind: u8, body: &[u8]) {
    write_output(&header(kind, body.len()));
    write_output(body);
}

fn write_output(mut bytes: &[u8]) {
    while !bytes.is_empty() {
        let Ok(length) = write(STDOUT, bytes) else { exit(1) };
        bytes = &bytes[length..];
    }
}

fn require(action: &str, result: Result<usize, usize>) -> usize {
    result.unwrap_or_else(|errno| fail(action, errno))
}

fn fail(action: &str, errno: usize) -> ! {
    write_output(&header(FAILURE, 1 + action.len()));
    write_output(&[errno as u8]);
    write_output(action.as_bytes());
    exit(1)
}

fn read(file: usize, buffer: &mut [u8]) -> Result<usize, usize> {
    // SAFETY: The kernel writes only to the buffer.
    unsafe { system_call(number::READ, [file, buffer.as_mut_ptr() as usize, buffer.len(), 0]) }
}

fn write(file: usize, bytes: &[u8]) -> Result<usize, usize> {
    // SAFETY: The kernel only reads the bytes.
    unsafe { system_call(number::WRITE, [file, bytes.as_ptr() as usize, bytes.len(), 0]) }
}

fn exit(code: usize) -> ! {
    loop {
        // SAFETY: The call takes no pointer.
        let _ = unsafe { system_call(number::EXIT, [code, 0, 0, 0]) };
    }
}

/// Makes a system call, again if a signal interrupts it. Its fifth argument is 0. The error is `errno`.
///
/// # Safety
/// Pointers among the arguments must be valid for that call.
unsafe fn system_call(number: usize, [a, b, c, d]: [usize; 4]) -> Result<usize, usize> {
    loop {
        let result: isize;
        // SAFETY: This is the calling convention of Linux, and the caller answers for the arguments.
        unsafe {
            #[cfg(target_arch = "x86_64")]
            asm!("syscall", inlateout("rax") number => result, in("rdi") a, in("rsi") b, in("rdx") c, in("r10") d,
                in("r8") 0_usize, lateout("rcx") _, lateout("r11") _, options(nostack));
            #[cfg(target_arch = "aarch64")]
            asm!("svc 0", in("x8") number, inlateout("x0") a => result, in("x1") b, in("x2") c, in("x3") d,
                in("x4") 0_usize, options(nostack));
        }
        match (result < 0, result.unsigned_abs()) {
            (true, EINTR) => {}
            (true, errno) => return Err(errno),
            (false, value) => return Ok(value),
        }
    }
}

#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    exit(101)
}

// The compiler expects the next two functions in the C library. Volatile writes keep it from turning their loops into
// calls of themselves.

#[unsafe(no_mangle)]
unsafe extern "C" fn memset(target: *mut u8, byte: i32, length: usize) -> *mut u8 {
    // SAFETY: The caller passes `length` bytes.
    (0..length).for_each(|at| unsafe { target.add(at).write_volatile(byte as u8) });
    target
}

#[unsafe(no_mangle)]
unsafe extern "C" fn memcpy(target: *mut u8, source: *const u8, length: usize) -> *mut u8 {
    // SAFETY: The caller passes `length` bytes on both sides.
    (0..length).for_each(|at| unsafe { target.add(at).write_volatile(source.add(at).read()) });
    target
}
