//! Stores backups as snapshots in [restic repositories](https://restic.readthedocs.io/en/stable/100_references.html).
//! All functions block.
//!
//! A backup goes through these steps:
//!
//! 1. [`upload`] sends the changed files while the services are running. Its result, a [`Draft`], is a snapshot that
//!    exists only in memory.
//! 2. [`Draft::capture`] reads the files that have changed since, while the services are stopped or paused. It writes
//!    their new chunks to a local *spool* directory, and does not use the network.
//! 3. [`publish`] uploads the spool, checks that the repository has all data of the snapshot, and writes the snapshot.
//!
//! [`forget`] removes a snapshot and prunes the repository, and [`SnapshotReader`] restores files.
//!
//! The `rustic_core` crate chunks, packs and prunes, through `backend`. This module does the rest, for these reasons:
//!
//! - The library has no locks (`lock`).
//! - It logs and skips a file that it cannot read, and so would store an incomplete snapshot (`source`).
//! - It is slow for unchanged files, which would prolong the pause (`scan`, `parent`).
//! - It trusts its index, and would build new snapshots on pack files that are missing (`index`, `check`).
//! - It confuses a file and a directory listing that have the same content (`prune`).
//! - It restores by path, and only logs metadata that it cannot set (`reader`).
//! - Its key files need 128 MiB of memory to open (`keys`).

mod backend;
mod backup;
mod check;
mod cipher;
mod files;
mod index;
mod keys;
mod lock;
mod nodes;
mod order;
mod parent;
mod prune;
mod reader;
pub(crate) mod remote;
mod repository;
mod scan;
mod source;
pub(crate) mod storage;
#[cfg(test)]
mod tests;

pub use backup::{Draft, publish, upload};
pub use keys::RepositoryKeys;
pub use prune::forget;
pub(crate) use reader::{SnapshotReader, TEMPORARY_CACHES};
pub use repository::Destination;
