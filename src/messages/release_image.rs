//! The image that a release runs for one service.
//!
//! The cluster resolves a tag once, and the definition of the service records the result in the label [`RELEASE_IMAGE`]. The
//! label travels with the definition into tasks, rollbacks, one-off tasks and job runs, so no later step resolves the tag again.

use std::collections::BTreeMap;

use mesita_api::docker::{check_image, repository, with_tag};
use mesita_api::marathon::App;
use mesita_api::v1;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Label of an app and of its tasks: a [`ReleaseImage`] as JSON.
pub const RELEASE_IMAGE: &str = "mesita/image";

/// Number of hexadecimal digits in a digest that is abbreviated for display, as in `docker images`.
const SHORT_DIGEST_DIGITS: usize = 12;

/// What the image name of a service means in one release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReleaseImage {
    /// The name in the compose file, with a tag.
    pub name: String,
    /// The `platform` of the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub platform: Option<String>,
    /// The digest of its manifest or index in the registry. `None` for an image that no registry is known to have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The pinned name, if the masters keep the image. Nodes then load it from the masters instead of pulling it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pinned: Option<String>,
    /// Whether the definition has the pinned name instead of `name`. A service that already runs this content keeps `name`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub uses_pinned_name: bool,
    /// Its content ID for each architecture ([`ImageReport::content`]).
    pub contents: BTreeMap<String, String>,
    /// Changes exactly when the content does, and is part of the inputs of the service. An image that was adopted from a release
    /// of version 0.3 keeps the engine's image ID that this release recorded. `None` if the definition has the pinned name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// As in [`ImageReport::created_ns`].
    pub created_ns: i64,
    /// The part of the image's configuration that the service inherits, in the format of the Docker API.
    pub inherited: Value,
    /// Set in a request that repeats the deployed image without resolving the tag. The cluster rejects such a request if another
    /// release has changed the image in the meantime. It is never stored.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_repeated: bool,
    /// Set by a client whose cluster records no digests. The client removes the label before it sends the definition.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_only_for_client: bool,
}

/// An image in one engine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ImageReport {
    /// Such as `amd64`.
    pub architecture: String,
    /// The *content ID*: a digest of the layers and the runtime configuration. Unlike an engine's image ID, it is the same in
    /// all image stores, and attestations, compression and other platforms of an index do not affect it.
    pub content: String,
    /// The ID of the image in this engine.
    pub engine_id: Option<String>,
    /// Its digest in the repository that was asked for, if the engine knows one.
    pub digest: Option<String>,
    /// When it was built, in nanoseconds since 1970. 0 if that is unknown.
    pub created_ns: i64,
    /// As in [`ReleaseImage::inherited`].
    pub inherited: Value,
}

impl ReleaseImage {
    /// An image with the content of these reports. If several have the same architecture, the newest one is used.
    #[must_use]
    pub fn of_reports(name: &str, platform: Option<&str>, reports: &[ImageReport]) -> Self {
        let mut by_age: Vec<&ImageReport> = reports.iter().collect();
        by_age.sort_by_key(|report| (report.created_ns, &report.content));
        let newest: BTreeMap<&str, &ImageReport> =
            by_age.into_iter().map(|report| (report.architecture.as_str(), report)).collect();
        let first = newest.values().next();
        Self {
            name: name.to_owned(),
            platform: platform.map(str::to_owned),
            contents: newest.values().map(|one| (one.architecture.clone(), one.content.clone())).collect(),
            id: first.map(|report| report.content.clone()),
            created_ns: first.map_or(0, |report| report.created_ns),
            inherited: first.map(|report| report.inherited.clone()).unwrap_or_default(),
            ..Self::default()
        }
    }

    /// The record of an app. `None` if it has none, or if a change through `/v2` has given the app another image since.
    #[must_use]
    pub fn of_app(app: &App) -> Option<Self> {
        let image = &app.container.as_ref()?.docker.as_ref()?.image;
        Self::of_label(app.labels.get(RELEASE_IMAGE)?, image)
    }

    /// The same for a task.
    #[must_use]
    pub fn of_task(task: &v1::TaskInfo) -> Option<Self> {
        let image = &task.container.as_ref()?.docker.as_ref()?.image;
        let label = task.labels.as_ref()?.labels.iter().find(|label| label.key == RELEASE_IMAGE)?;
        Self::of_label(label.value.as_deref()?, image)
    }

    fn of_label(text: &str, image: &str) -> Option<Self> {
        let record = Self::parse(text).ok()?;
        (record.name_in_definition() == with_tag(image)).then_some(record)
    }

    fn name_in_definition(&self) -> &str {
        self.pinned.as_ref().filter(|_| self.uses_pinned_name).unwrap_or(&self.name)
    }

    /// The same image as one that the masters keep under this name.
    #[must_use]
    pub fn pinned_as(self, pinned: String) -> Self {
        Self { pinned: Some(pinned), uses_pinned_name: true, id: None, ..self }
    }

    /// Parses the value of [`RELEASE_IMAGE`].
    ///
    /// # Errors
    /// It is malformed, or one of its names is not an image reference.
    pub fn parse(text: &str) -> Result<Self, serde_json::Error> {
        let record: Self = serde_json::from_str(text)?;
        let names = [Some(record.name.clone()), record.pinned.clone(), record.by_digest()];
        for name in names.into_iter().flatten() {
            check_image(&name).map_err(serde::de::Error::custom)?;
        }
        if record
            .id
            .as_ref()
            .is_some_and(|id| !id.chars().all(|one| one.is_ascii_alphanumeric() || one == ':'))
        {
            return Err(serde::de::Error::custom("its id is not a digest"));
        }
        Ok(record)
    }

    /// Stores the record in an app, and gives the app the pinned name if the record says so.
    pub fn record_in(&self, app: &mut App) {
        app.labels.insert(RELEASE_IMAGE.to_owned(), json!(self).to_string());
        let docker = app.container.as_mut().and_then(|container| container.docker.as_mut());
        if let Some(docker) = docker.filter(|_| self.uses_pinned_name) {
            self.name_in_definition().clone_into(&mut docker.image);
        }
    }

    /// The reference that means exactly this image in its registry, such as `redis@sha256:…`.
    #[must_use]
    pub fn by_digest(&self) -> Option<String> {
        Some(format!("{}@{}", repository(&self.name), self.digest.as_ref()?))
    }

    /// The name under which an engine that lacks the image asks for it.
    #[must_use]
    pub fn source(&self) -> String {
        self.pinned.clone().or_else(|| self.by_digest()).unwrap_or_else(|| self.name.clone())
    }

    /// Identifies the image for users: `redis:7@sha256:…`, the pinned name, or the name with the content ID.
    #[must_use]
    pub fn display_name(&self) -> String {
        match (&self.pinned, &self.digest, self.contents.values().next()) {
            _ if self.name.contains('@') => self.name.clone(),
            (_, Some(digest), _) => format!("{}@{digest}", self.name),
            (Some(pinned), None, _) => pinned.clone(),
            (None, None, Some(content)) => format!("{} (content {content})", self.name),
            (None, None, None) => self.name.clone(),
        }
    }

    /// Whether this is the record for a service with this image name and platform.
    #[must_use]
    pub fn is_for(&self, name: &str, platform: Option<&str>) -> bool {
        self.name == name && self.platform.as_deref() == platform
    }

    /// Whether an image of an engine has the recorded content.
    #[must_use]
    pub fn matches(&self, report: &ImageReport) -> bool {
        self.contents.get(&report.architecture) == Some(&report.content)
    }

    /// Whether two images have an architecture in common, and the same content for each such architecture.
    #[must_use]
    pub fn has_same_content(&self, other: &Self) -> bool {
        let mut common =
            self.contents.iter().filter_map(|(name, own)| Some(other.contents.get(name)? == own));
        common.next().is_some_and(|is_same| is_same && common.all(|is_same| is_same))
    }

    /// The record for a service that runs `deployed`. If the content is the same, the result replaces no container.
    #[must_use]
    pub fn succeeding(self, deployed: Option<&Self>) -> Self {
        let Some(deployed) = deployed.filter(|deployed| deployed.has_same_content(&self)) else {
            return self;
        };
        let is_same_name = deployed.name == self.name;
        let digest = self.digest.clone().or_else(|| deployed.digest.clone().filter(|_| is_same_name));
        // The masters' copy may lack an architecture that a new node needs.
        let is_covered = self.contents.keys().all(|name| deployed.contents.contains_key(name));
        if deployed.uses_pinned_name && is_covered && repository(&deployed.name) == repository(&self.name) {
            return Self { name: self.name, platform: self.platform, digest, ..deployed.clone() };
        }
        if deployed.uses_pinned_name || !is_same_name {
            return self;
        }
        let pinned = deployed.pinned.clone().filter(|_| is_covered).or(self.pinned);
        Self {
            digest,
            pinned,
            uses_pinned_name: false,
            id: deployed.id.clone(),
            created_ns: deployed.created_ns,
            ..self
        }
    }
}

/// Abbreviates every SHA-256 digest in a string.
#[must_use]
pub fn with_short_digests(text: &str) -> String {
    let mut parts = text.split("sha256:");
    let mut short = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let digits = part.bytes().take_while(u8::is_ascii_hexdigit).count();
        short += &format!("sha256:{}{}", &part[..digits.min(SHORT_DIGEST_DIGITS)], &part[digits..]);
    }
    short
}

#[cfg(test)]
#[path = "release_image_tests.rs"]
mod tests;
