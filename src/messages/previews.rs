//! Previews: short-lived copies of a project, one for each branch or pull request.
//!
//! A preview is an ordinary project with a [`Preview`] record. The record lets a preview token act on that project, and
//! tells the leader when to remove it. These types are both API documents and replicated records.

use std::collections::BTreeSet;
use std::time::Duration;

use mesita_api::ApiError;
use mesita_api::access::Permissions;
use mesita_base::future::BoxFuture;
use serde::{Deserialize, Serialize};

/// The path of the API.
pub const PATH: &str = mesita_api::http_names::PREVIEWS_PATH;
/// Maximum length of a preview's name, which leaves room for other parts in a DNS label.
pub const MAX_NAME_BYTES: usize = 30;
/// The time to live of a preview whose file specifies none.
pub const DEFAULT_TTL: Duration = Duration::from_secs(7 * 24 * 3600);
/// Maximum time to live.
pub const MAX_TTL: Duration = Duration::from_secs(90 * 24 * 3600);
/// Maximum number of previews in a cluster.
pub const MAX_PREVIEWS: u32 = 1000;

/// Separates the name of a project from the name of its preview.
const INFIX: &str = "-preview-";

/// The name of the project that runs a preview.
#[must_use]
pub fn project_name(of: &str, name: &str) -> String {
    format!("{of}{INFIX}{name}")
}

/// The scope that is stored in a token for the previews of a project. No project has such a name.
#[must_use]
pub fn token_scope(of: &str) -> String {
    project_name(of, "*")
}

/// The project whose previews a token manages, if `scope` is a [`token_scope`].
#[must_use]
pub fn previewed_by(scope: &str) -> Option<&str> {
    scope.strip_suffix('*')?.strip_suffix(INFIX)
}

/// The name of a secret that all previews of a project can use. No project owns its folder, because project names have
/// no dots.
#[must_use]
pub fn shared_secret(of: &str, key: &str) -> String {
    format!("{of}.previews/{key}")
}

/// Whether a name consists of lowercase letters and digits, with single dashes between them.
#[must_use]
pub fn is_valid_name(name: &str) -> bool {
    let is_word = |word: &str| {
        !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    };
    name.len() <= MAX_NAME_BYTES && name.split('-').all(is_word)
}

/// The record of a preview.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Preview {
    /// The project that it is a copy of.
    pub of: String,
    /// Its name, such as `pr-12`.
    pub name: String,
    /// Its hostnames, starting with the main one.
    pub hosts: Vec<String>,
    /// When it was created, in milliseconds since 1970.
    pub created_ms: i64,
    /// When the cluster removes it, in milliseconds since 1970.
    pub expires_ms: i64,
    /// The volumes that have been filled from a backup. They are never filled again.
    pub seeded: BTreeSet<String>,
    /// Whether the cluster is removing it.
    pub is_removing: bool,
}

impl Preview {
    /// The name of the project that runs it.
    #[must_use]
    pub fn project(&self) -> String {
        project_name(&self.of, &self.name)
    }
}

/// What an admin allows the preview tokens of a project to do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PreviewPolicy {
    /// The domain under which previews get their hostnames.
    pub domain: String,
    /// The maximum number of previews.
    pub max_previews: u32,
    /// The CPUs that all previews together may reserve, in thousandths.
    pub milli_cpus: Option<i64>,
    /// The memory that all previews together may reserve, in MiB.
    pub memory_mib: Option<i64>,
    /// Whether previews may be filled from the project's backups.
    pub allows_seed: bool,
}

impl PreviewPolicy {
    /// Whether the preview `name` may use a host: `NAME.DOMAIN`, `NAME-….DOMAIN`, or a name under one of these.
    #[must_use]
    pub fn allows_host(&self, name: &str, host: &str) -> bool {
        let labels = host.strip_suffix(&self.domain).and_then(|labels| labels.strip_suffix('.'));
        let rest = labels.and_then(|labels| labels.rsplit('.').next()?.strip_prefix(name));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    }
}

/// The response to `GET /PROJECT`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PreviewList {
    /// The project's policy, if an admin has set one.
    pub policy: Option<PreviewPolicy>,
    /// The previews, sorted by name.
    pub previews: Vec<PreviewStatus>,
}

/// A preview with the state of its project.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PreviewStatus {
    /// The record.
    #[serde(flatten)]
    pub preview: Preview,
    /// The name of the project that runs it.
    pub project: String,
    /// The URL of its main host.
    pub url: Option<String>,
    /// Why its last release or its removal has failed.
    pub problem: Option<String>,
}

/// The body of `PUT /PROJECT/NAME`, which creates a preview or renews it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct OpenPreview {
    /// See [`Preview::hosts`].
    pub hosts: Vec<String>,
    /// The time from now until the cluster removes the preview.
    pub ttl_seconds: u64,
    /// The project's volumes that the client is going to seed from, so that a missing permission or backup is reported
    /// before anything is created.
    #[serde(default)]
    pub seeds: Vec<Seed>,
}

/// A volume of a preview, and the volume whose latest backup fills it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Seed {
    /// The volume of the preview.
    pub volume: String,
    /// The volume of the original project.
    pub source: String,
}

/// The body of `POST /PROJECT/NAME/seed`. A client repeats the request until the volume is in [`Preview::seeded`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct SeedRequest {
    /// What to fill.
    pub seed: Seed,
    /// Whether to start again if the last attempt has failed. Otherwise, the response reports that failure.
    #[serde(default)]
    pub retries: bool,
}

/// A decoded request about the previews of one project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PreviewRequest {
    /// Lists the previews.
    List,
    /// Sets the policy.
    SetPolicy(PreviewPolicy),
    /// Creates or renews the preview with this name.
    Open(String, OpenPreview),
    /// Starts or checks the seeding of a volume of the preview with this name.
    Seed(String, SeedRequest),
    /// Starts to remove the preview with this name, if it exists.
    Remove(String),
}

/// The previews of a cluster. Each call fails unless the master leads.
pub trait PreviewApi: Send + Sync {
    /// Carries out a request about the previews of the project `of`, and lists them.
    fn call(
        &self,
        of: String,
        request: PreviewRequest,
        caller: Permissions,
    ) -> BoxFuture<'_, Result<PreviewList, ApiError>>;
}
