//! Copies a volume's files to another host or into an archive, preserving owners, modes, timestamps, links, extended
//! attributes and holes. Only the [`worker`], which does this on the leader's behalf, knows about Docker and the
//! cluster.
//!
//! A move goes through these steps:
//!
//! 1. [`link::run`] turns a connection into a blocking [`link::Link`] on each side.
//! 2. [`copy_live`] copies while the service is running. In each pass, the sender compares its sorted walk with a
//!    sorted listing from the receiver, and sends the differences. There is no round trip per file. The receiver then
//!    reads back what it wrote, and the sender compares that with what it sent.
//! 3. [`receive`] applies the differences to a directory next to the volume ([`Place`]).
//! 4. After the service stops, [`copy_final`] makes one more pass, which opens only the files that have changed since,
//!    and then has the receiver replace the volume with the copy.
//!
//! A backup does the same on a single host, and [`archive::write`] turns the resulting snapshot into a tar archive for
//! [`files`] or [`s3`]. [`encryption`] compresses and encrypts the archive as it is written. A backup in [`restic`]
//! format needs no local copy. [`contents`] reads both formats.
//!
//! Except for a restic repository's index, memory use does not grow with the amount of data. Only the names in the open directories, the paths of files with
//! multiple hard links, and the extents of one sparse file are kept in memory.

mod apply;
pub mod archive;
mod blocks;
pub mod cluster_archive;
pub mod contents;
mod copy_files;
mod directories;
pub mod encryption;
mod entry;
mod error;
mod fan_out;
pub mod files;
pub mod later_backups;
pub mod link;
mod meter;
mod place;
mod read_ahead;
mod receive;
mod records;
pub mod restic;
pub mod s3;
mod send;
mod space;
mod tar_reader;
#[cfg(test)]
mod tests;
mod trailer;
mod walk;
pub mod worker;
mod write_back;

pub use directories::remove_tree;
pub use error::{Result, blocking, failed};
pub use meter::ProgressMeter;
pub use place::{IfMissing, Place, Staging, UnknownFiles};
pub use receive::receive;
pub use send::{SentFiles, copy_final, copy_live};
pub use walk::measure;
