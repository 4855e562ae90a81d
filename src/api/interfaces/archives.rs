//! The interfaces to the archives that the masters keep for the agents ([`crate::archives`]). Clients send archives
//! to the leading master through mesita's own API below `/mesita/v1/archives` ([`ArchivesApi`]).

use std::fs::File;

use async_trait::async_trait;
use hyper::body::Bytes;
use serde::{Deserialize, Serialize};

use crate::ApiError;
use crate::archives::ArchiveId;

/// The path of this API.
pub const PATH: &str = crate::http_names::ARCHIVES_PATH;
/// The path of the images, below which nothing else is.
pub const IMAGES_PATH: &str = "/mesita/v1/archives/images";

/// What the masters keep, and who may need it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivesStatus {
    /// Whether the cluster has several machines, so that a task may run on another machine than its client.
    pub has_several_machines: bool,
    /// Whether the leader lets containers mount no path of its host, so that they need copies even on a single machine.
    #[serde(default)]
    pub refuses_host_paths: bool,
    /// The host names of the machines that run tasks.
    pub machines: Vec<String>,
    /// The images, in the order of their names.
    pub images: Vec<ImageStatus>,
}

/// An image that the masters keep.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageStatus {
    /// Its pinned name.
    pub name: String,
    /// Names that users gave it.
    pub aliases: Vec<String>,
    /// The ID of its archive.
    pub archive: String,
    /// When a client last named it.
    pub stored_at: String,
}

/// How much of an archive the leading master has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceivedArchive {
    /// Number of bytes. The client continues there.
    pub received_bytes: u64,
    /// Whether the archive is whole and has the right digest.
    pub is_complete: bool,
}

/// A request to keep an image whose archive the leading master has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeepImageRequest {
    /// Its pinned name.
    pub name: String,
    /// The ID of its archive.
    pub archive: String,
    /// Further names, which are taken away from other images.
    #[serde(default)]
    pub aliases: Vec<String>,
}

/// A request to describe an image, for a client that does not have it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DescribeImageRequest {
    /// Its name.
    pub name: String,
    /// Such as `linux/arm64`. `None` for the platform of the master's engine.
    pub platform: Option<String>,
    /// When the master pulls it.
    pub pull: Pull,
}

/// When an image is pulled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pull {
    /// Not at all.
    #[default]
    Never,
    /// If the engine does not have it.
    Missing,
    /// In any case.
    Always,
}

/// The answer to a [`DescribeImageRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum ImageDescription {
    /// The pull goes on. The client repeats its request.
    Pulling,
    /// The engine has the image.
    Present {
        /// The part of the engine's description that services inherit.
        image: serde_json::Value,
    },
}

/// Keeps archives for the agents. The leading master implements this interface.
#[async_trait]
pub trait ArchivesApi: Send + Sync {
    /// Returns what the masters keep.
    async fn status(&self) -> Result<ArchivesStatus, ApiError>;

    /// Returns how much of an archive this master has.
    async fn received(&self, archive: ArchiveId) -> Result<ReceivedArchive, ApiError>;

    /// Adds a part of an archive that begins at this offset. If the master needs another part, it ignores this one, and
    /// the result says where to continue.
    async fn append(
        &self,
        archive: ArchiveId,
        offset_bytes: u64,
        part: Bytes,
    ) -> Result<ReceivedArchive, ApiError>;

    /// Records an image, so that agents find it. Answers `Conflict` if this master does not have its archive.
    async fn put_image(&self, request: KeepImageRequest) -> Result<(), ApiError>;

    /// Describes an image with the engine of this master. Answers `NotFound` with the reason if that cannot have the image.
    async fn describe_image(&self, request: DescribeImageRequest) -> Result<ImageDescription, ApiError>;

    /// Removes an image, or one of the names that users gave it.
    async fn remove_image(&self, name: String) -> Result<(), ApiError>;
}

/// An image that the masters keep, as agents see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterImage {
    /// The pinned name. The image in the archive has this name.
    pub name: String,
    /// The archive.
    pub archive: ArchiveId,
}

/// Gets archives whose images are in one piece. The nodes of this version use an internal interface, which knows layers.
#[async_trait]
pub trait ArchiveSource: Send + Sync {
    /// Opens an archive on this machine, after it was copied from a master if necessary. All callers that want the same
    /// archive share one copy. Calls `on_progress` with the number of copied bytes whenever it grows.
    ///
    /// # Errors
    /// No master has the archive, or none answers. Another attempt continues where this one ended.
    async fn open(
        &self,
        archive: ArchiveId,
        on_progress: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<File, ApiError>;

    /// Finds an image by any of its names. `None` if the masters do not keep it.
    ///
    /// # Errors
    /// No master answers.
    async fn find_image(&self, name: &str) -> Result<Option<ClusterImage>, ApiError>;
}
