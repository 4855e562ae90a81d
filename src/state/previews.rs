//! The replicated records of previews, and the policies that limit their tokens.

use mesita_base::shared_map::SharedMap;
use mesita_messages::previews::{Preview, PreviewPolicy, project_name};
use serde::{Deserialize, Serialize};

use crate::{Reply, SecretChange, State, project_group};

/// All previews and policies.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Previews {
    /// By the name of the project that runs the preview.
    by_project: SharedMap<String, Preview>,
    /// By the name of the original project.
    policies: SharedMap<String, PreviewPolicy>,
}

/// A change to the previews. A change that has lost a race gets [`Reply::Outdated`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum PreviewChange {
    /// Sets the policy of a project.
    SetPolicy {
        /// The original project.
        of: String,
        /// Its policy.
        policy: PreviewPolicy,
    },
    /// Adds a preview, or updates the hosts and the expiry of an existing one.
    Open {
        /// The record.
        preview: Preview,
        /// The maximum number of previews of the same project.
        max_previews: u32,
    },
    /// Notes that a volume has been filled from a backup.
    Seeded {
        /// The project that runs the preview.
        project: String,
        /// The volume.
        volume: String,
    },
    /// Starts the removal of a preview.
    Remove {
        /// The project that runs the preview.
        project: String,
        /// If set, the preview is kept unless it has expired at this time. A deployment may have just renewed it.
        if_expired_at_ms: Option<i64>,
    },
    /// Drops a preview whose services and volumes are gone, with its secrets, releases and names.
    Forget {
        /// The project that ran the preview.
        project: String,
    },
}

/// The form in a snapshot.
#[derive(Default, Serialize, Deserialize)]
struct Stored {
    previews: Vec<Preview>,
    policies: Vec<(String, PreviewPolicy)>,
}

impl Previews {
    /// The preview that a project runs.
    #[must_use]
    pub fn get(&self, project: &str) -> Option<&Preview> {
        self.by_project.get(project)
    }

    /// The previews of all projects.
    pub fn iter(&self) -> impl Iterator<Item = &Preview> {
        self.by_project.values()
    }

    /// The previews of one project.
    pub fn of<'a>(&'a self, of: &'a str) -> impl Iterator<Item = &'a Preview> {
        self.iter().filter(move |preview| preview.of == of)
    }

    /// The policy of a project.
    #[must_use]
    pub fn policy(&self, of: &str) -> Option<&PreviewPolicy> {
        self.policies.get(of)
    }

    /// Whether a project's name is one that the previews of a project with a policy can get.
    pub(crate) fn reserves(&self, project: &str) -> bool {
        self.policies.keys().any(|of| project.starts_with(&project_name(of, "")))
    }

    /// Empty if there is nothing to store, so that the snapshot of a cluster without previews is unchanged.
    pub(crate) fn to_json(&self) -> String {
        if *self == Self::default() {
            return String::new();
        }
        let policies = self.policies.iter().map(|(of, policy)| (of.clone(), policy.clone()));
        serde_json::json!(Stored { previews: self.iter().cloned().collect(), policies: policies.collect() })
            .to_string()
    }

    pub(crate) fn from_json(json: &str) -> Result<Self, serde_json::Error> {
        let stored = if json.is_empty() { Stored::default() } else { serde_json::from_str(json)? };
        Ok(Self {
            by_project: stored.previews.into_iter().map(|preview| (preview.project(), preview)).collect(),
            policies: stored.policies.into_iter().collect(),
        })
    }
}

impl State {
    /// The previews.
    #[must_use]
    pub fn previews(&self) -> &Previews {
        &self.previews
    }

    /// Whether a name is used by a project that is not a preview, or was used by one that may have left data behind.
    #[must_use]
    pub fn is_other_project(&self, project: &str) -> bool {
        let group = project_group(project);
        self.previews.get(project).is_none()
            && (self.apps_below(&group).next().is_some() || self.owners.has_group(&group))
    }

    pub(crate) fn change_previews(&mut self, change: PreviewChange) -> Reply {
        let is_applied = match change {
            PreviewChange::SetPolicy { of, policy } => {
                self.previews.policies.insert(of, policy);
                true
            }
            PreviewChange::Open { preview, max_previews } => self.open_preview(preview, max_previews),
            PreviewChange::Seeded { project, volume } => {
                self.previews.by_project.get_mut(&project).map(|known| known.seeded.insert(volume)).is_some()
            }
            PreviewChange::Remove { project, if_expired_at_ms } => {
                if let Some(known) = self.previews.by_project.get_mut(&project) {
                    known.is_removing |= if_expired_at_ms.is_none_or(|now| known.expires_ms <= now);
                }
                true
            }
            PreviewChange::Forget { project } => self.forget_preview(&project),
        };
        if is_applied { Reply::Done } else { Reply::Outdated }
    }

    fn open_preview(&mut self, preview: Preview, max_previews: u32) -> bool {
        let project = preview.project();
        if let Some(known) = self.previews.by_project.get_mut(&project) {
            if known.is_removing || known.of != preview.of {
                return false;
            }
            known.hosts = preview.hosts;
            known.expires_ms = preview.expires_ms;
            return true;
        }
        if self.previews.of(&preview.of).count() >= max_previews as usize || self.is_other_project(&project) {
            return false;
        }
        // Project names with underscores share their group with other names.
        if self.previews.iter().any(|other| project_group(&other.project()) == project_group(&project)) {
            return false;
        }
        self.previews.by_project.insert(project, preview);
        true
    }

    fn forget_preview(&mut self, project: &str) -> bool {
        let is_removing = self.previews.get(project).is_some_and(|known| known.is_removing);
        if !is_removing || self.apps_below(&project_group(project)).next().is_some() {
            return false;
        }
        let folder = format!("{project}/");
        let names = self.secrets.iter().map(|secret| secret.name.clone());
        for name in names.filter(|name| name.starts_with(&folder)).collect::<Vec<_>>() {
            std::sync::Arc::make_mut(&mut self.secrets).apply(SecretChange::Remove { name });
        }
        self.owners.forget(project);
        self.projects.forget(project);
        self.previews.by_project.remove(project);
        true
    }
}
