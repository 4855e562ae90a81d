//! The top-level `x-mesita.preview`: how a project is copied for a branch or a pull request.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use mesita_definitions::route_rules::RouteRules;

/// The settings of a project's previews.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PreviewSettings {
    /// The domain under which previews get their hostnames.
    pub domain: Option<String>,
    /// How long a preview is kept after its last update.
    pub ttl: Option<Duration>,
    /// The rules that restrict access. They are added to every route.
    pub protection: RouteRules,
    /// The content of the htpasswd file of `protection`, unless it is in the cluster's secret store.
    pub local_users: Option<String>,
    /// Whether routes may be unprotected.
    pub is_public: bool,
    /// The keys of the volumes that are filled from production's latest backup.
    pub seed: BTreeSet<String>,
    /// What previews take from production.
    pub inherited: Inherited,
}

/// What previews take from production, although they otherwise would not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inherited {
    /// The keys of secrets.
    pub secrets: BTreeSet<String>,
    /// Host paths.
    pub folders: BTreeSet<PathBuf>,
    /// The names of scheduled jobs.
    pub jobs: BTreeSet<String>,
    /// The keys of the volumes whose backup schedules also apply to previews.
    pub backups: BTreeSet<String>,
}
