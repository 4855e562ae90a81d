//! The archives of a cluster on the disk of a node: images that no registry has, and files that containers mount
//! ([`mesita_api::archives`]).
//!
//! `docs/walks.md` follows an image on its way ("An image without a registry reaches a node").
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
