//! The archives of a cluster on the disk of a node: images that no registry has, and files that containers mount
//! ([`mesita_api::archives`]).
//!
//! An image takes this way:
//!
//! 1. `images::archives::keep_image` gets the image out of the engine, and `images::export` makes an archive
//!    of each large layer and one of the rest. The leading master gets those that it lacks, in parts. The last part
//!    completes an archive if its digest is right (`store::complete`). Then `uploads::put_image` lets the registry
//!    record the name of the image with its archives and its architectures (`messages::images::ImageRecord`).
//! 2. `keeper::copy_missing` on every other master copies the archives, so that the loss of one machine does not
//!    matter.
//! 3. Another machine gets a task with this image, and its engine does not have it.
//!    `docker::containerizer::archives::load_from_masters` loads it, without the layers of its earlier versions in that
//!    engine. `transfers::open` copies each archive from a master, once for all tasks that wait. A copy that broke off
//!    continues where it ended. If an old instance must end first, `marathon::core::image_loads` has its node do this
//!    beforehand.
//! 4. Files that a container mounts take the same way: `project::shipment::adapt_volume` sends them, and
//!    `docker::containerizer::archives::unpack_mounted_files` unpacks them into the sandbox.
//!
//! Each node fetches from masters, so that no other node must have a copy. When no app uses an image any
//! more, `keeper::forget_images` removes it from the registry, and each node removes the archive from its disk
//! (`store::remove_dropped`). What no app has ever used goes after an hour (`store::remove_unneeded`).

mod keeper;
mod masters;
mod store;
mod transfers;
mod uploads;

pub(crate) use keeper::ArchiveKeeper;
pub(crate) use masters::Masters;
pub(crate) use store::Store;
pub use store::identify;
pub(crate) use transfers::Archives;
pub(crate) use uploads::ArchiveUploads;
