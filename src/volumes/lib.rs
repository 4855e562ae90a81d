//! Copies the files of a volume to another machine or into an archive, with owners, modes, times, links, extended attributes
//! and holes. Only the [`worker`], which does this for the leader, knows engines and the cluster.
//!
//! A move takes this way:
//!
//! 1. [`link::run`] turns a connection into a blocking [`link::Link`] on each side.
//! 2. [`copy_live`] copies while the service runs. In each pass, the sender compares its sorted walk with a sorted listing of
//!    the other side, and sends the differences. No file costs a round trip. Then the other side reads what it has written, and the
//!    sender compares that with what it has sent.
//! 3. [`receive`] applies them to a directory beside the volume ([`Place`]).
//! 4. After the service has stopped, [`copy_final`] makes one more pass, which opens only the files that have changed
//!    since, and has the copy put in the place of the volume.
//!
//! A backup does the same on one machine, and [`archive::write`] turns that snapshot into a tar archive for [`files`] or [`s3`].
//! [`encryption`] compresses and encrypts it on the way.
//!
//! Memory does not grow with the data. It holds the names in the open directories, the paths of files with several links,
//! and the extents of one sparse file.

mod apply;
pub mod archive;
mod blocks;
pub mod cluster_archive;
mod copy_files;
mod directories;
pub mod encryption;
mod entry;
mod error;
mod fan_out;
pub mod files;
pub mod link;
mod meter;
mod place;
mod read_ahead;
mod receive;
mod records;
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
