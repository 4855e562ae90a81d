//! Stores the cluster's archives on a node's disk. Archives contain images that are not in any image registry, and
//! files that containers mount ([`mesita_api::archives`]).
//!
//! An image is distributed as follows:
//!
//! 1. `images::archives::keep_image` exports the image from Docker, and `images::export` creates one archive for each
//!    large layer and one for the rest. The archives that the leader is missing are uploaded to it in parts. The last
//!    part completes an archive if its digest matches (`store::complete`). `uploads::put_image` then records the
//!    image's name, archives and architectures in the registry (`messages::images::ImageRecord`).
//! 2. On every other master, `keeper::copy_missing` copies the archives, so that they survive the loss of one host.
//! 3. Another host receives a task that uses this image, but its Docker daemon does not have the image.
//!    `docker::containerizer::archives::load_from_masters` loads it, skipping layers that the daemon already has from
//!    earlier versions. `transfers::open` copies each archive from a master, once for all waiting tasks. An interrupted
//!    transfer resumes where it stopped. If an old instance must stop first, `marathon::core::image_loads` tells its
//!    node to load the image in advance.
//! 4. Files that a container mounts are distributed the same way: `project::shipment::adapt_volume` uploads them, and
//!    `docker::containerizer::archives::unpack_mounted_files` unpacks them into the sandbox.
//!
//! Nodes always fetch from masters, so no other node needs to keep the archives. When an image is no longer used by any
//! app, `records::remove_unused` removes it from the registry, and each node removes the archive from its disk
//! (`store::remove_dropped`). Archives that no app has ever used are removed after an hour (`store::remove_unneeded`).

mod keeper;
mod masters;
mod records;
mod store;
mod transfers;
mod uploads;

pub(crate) use keeper::ArchiveKeeper;
pub(crate) use masters::Masters;
pub(crate) use records::ImageRecords;
pub(crate) use store::Store;
pub use store::identify;
pub(crate) use transfers::Archives;
pub(crate) use uploads::ArchiveUploads;
