//! The frames on a relay's standard input and output. The relay program also includes this file.
//!
//! A frame consists of a header and a body. The relay handles frames in order, and responds to each one except
//! [`PACKET`] with any number of [`ANSWER`] frames followed by one [`DONE`]. On startup, it sends an unsolicited
//! response with the index and name of its TUN device.

/// Bytes of a header: the kind of the frame, and the length of its body (little-endian).
pub(crate) const HEADER_BYTES: usize = 3;

/// An IP packet for the TUN device, or from it.
pub(crate) const PACKET: u8 = 0;
/// A message for the netlink socket `NETLINK_ROUTE`.
pub(crate) const ROUTE: u8 = 1;
/// A message for the netlink socket `NETLINK_SOCK_DIAG`.
pub(crate) const SOCK_DIAG: u8 = 2;
/// Asks for the packets that wait in the TUN device.
pub(crate) const SYNC: u8 = 3;
/// A part of the answer to a request.
pub(crate) const ANSWER: u8 = 4;
/// The end of the answer.
pub(crate) const DONE: u8 = 5;
/// The last frame of a relay that cannot go on: `errno` as one byte, and what has failed as text.
pub(crate) const FAILURE: u8 = 6;
/// Asks for the extended attributes below [`ATTRIBUTES_ROOT`]. The answer is a sequence of [`SET_ATTRIBUTE`] frames.
pub(crate) const LIST_ATTRIBUTES: u8 = 7;
/// Sets an extended attribute: the path, a zero, the name, a zero, and the value. Checkpoints store these frames.
pub(crate) const SET_ATTRIBUTE: u8 = 8;

/// The directory with the volumes whose extended attributes a relay reads and sets.
pub(crate) const ATTRIBUTES_ROOT: &str = "/attributes";

/// The header of a frame whose body has at most 65,535 bytes.
pub(crate) const fn header(kind: u8, body_bytes: usize) -> [u8; HEADER_BYTES] {
    let [low, high, ..] = body_bytes.to_le_bytes();
    [kind, low, high]
}

/// The kind of a frame, and the length of its body.
pub(crate) const fn parse_header([kind, low, high]: [u8; HEADER_BYTES]) -> (u8, usize) {
    (kind, u16::from_le_bytes([low, high]) as usize)
}
