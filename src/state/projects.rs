//! The replicated records of Compose projects: their releases, and the agents that may have their containers. A
//! project's services are the apps in its group ([`project_group`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use mesita_api::project_scope::project_group;
use mesita_api::projects::{FailureCause, Goal, Leftovers, Monitoring, Release, ServiceChange, Verdict};
use mesita_api::service::Instance;
pub use mesita_api::service::{EndRelease, NewRelease, Project as ProjectRecord, Release as ReleaseRecord};
use mesita_base::shared_map::SharedMap;
use mesita_base::time::Timestamp;
use mesita_definitions::ids;
use serde::{Deserialize, Serialize};

/// Number of releases with a verdict that a project keeps. Clients read a verdict right after it is reached.
const MAX_ENDED_RELEASES: usize = 50;

/// Number of releases of a project that keep their definitions, and with them their images and files. The last one that has
/// succeeded keeps them in any case.
const MAX_RESTORABLE_RELEASES: usize = 10;

/// Number of deleted projects whose records stay, so that clients can read the last verdict.
const MAX_DELETED_PROJECTS: usize = 100;

/// What a release does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "each is named as its variant of `ProjectChange`")]
pub enum Operation {
    #[default]
    Apply,
    Start,
    Stop,
    Restart,
    Remove,
    Delete,
    Rollback,
}

impl Operation {
    /// Its name in the API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Apply => "apply",
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Restart => "restart",
            Self::Remove => "remove",
            Self::Delete => "delete",
            Self::Rollback => "rollback",
        }
    }
}

/// What a release must achieve. Apps are named by their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReleaseOrder {
    /// What it does.
    pub operation: Operation,
    /// The apps that must reach `goal`.
    pub started: BTreeSet<String>,
    /// When these have.
    pub goal: Goal,
    /// Tasks of these apps that have ended for good, and get successors. The other instances of their apps go on.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub relaunched: BTreeSet<String>,
    /// The apps whose tasks must end.
    pub stopped: BTreeSet<String>,
    /// The apps that must be gone.
    pub removed: BTreeSet<String>,
    /// The definitions of those among them that a start can bring back, in Marathon's JSON.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub kept_definitions: BTreeMap<String, String>,
    /// Set if agents must then remove containers that the project no longer has, and these things.
    pub pruned: Option<Leftovers>,
    /// Time between the stop signal and SIGKILL for tasks that end meanwhile.
    pub stop_timeout_seconds: Option<u32>,
    /// Whether the project has no apps afterwards.
    pub ends_project: bool,
    /// Set if the cluster monitors it.
    pub monitoring: Option<Monitoring>,
    /// Set if the request has a minimal run time: the apps that must complete or run for a while, each with that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probation_ms: Option<BTreeMap<String, u64>>,
    /// The time that its client waits for it. After that, it no longer keeps other releases out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<u64>,
    /// Who asked for it.
    pub author: String,
    /// What it changes, for people.
    pub changes: BTreeMap<String, ServiceChange>,
    /// The release to which this rollback returns.
    pub restores: Option<u64>,
}

impl ReleaseOrder {
    /// Reads the order of a release. One that a later version wrote in another form asks for nothing.
    #[must_use]
    pub fn of(release: &ReleaseRecord) -> Self {
        serde_json::from_str(&release.order).unwrap_or_default()
    }
}

/// A release as the API shows it.
#[must_use]
pub fn shown_release(release: &ReleaseRecord) -> Release {
    let order = ReleaseOrder::of(release);
    Release {
        number: release.number,
        operation: order.operation.name().to_owned(),
        time: Timestamp::from_nanos(release.time_ns).rfc3339_millis(),
        verdict: verdict_of(release),
        author: order.author,
        changes: order.changes,
        is_deployment: release.is_deployment(),
        is_restorable: !release.definitions.is_empty(),
        restores: order.restores,
        rolled_back_by: release.rolled_back_by,
    }
}

fn verdict_of(release: &ReleaseRecord) -> Option<Verdict> {
    release.verdict.as_deref().and_then(|text| serde_json::from_str(text).ok())
}

fn is_restorable_success(release: &ReleaseRecord) -> bool {
    !release.definitions.is_empty() && verdict_of(release) == Some(Verdict::Succeeded)
}

/// Whether a release has its definitions, and all its services became ready. Leftovers on an agent do not count against it.
fn has_worked(release: &ReleaseRecord) -> bool {
    let has_only_leftovers = || matches!(verdict_of(release), Some(Verdict::Failed(failure)) if failure.cause == FailureCause::NotRemoved);
    is_restorable_success(release) || !release.definitions.is_empty() && has_only_leftovers()
}

/// The records of all projects, by the paths of their groups.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Projects(SharedMap<String, Arc<ProjectRecord>>);

impl Projects {
    /// The records, by the paths of their groups.
    #[must_use]
    pub fn by_group(&self) -> &SharedMap<String, Arc<ProjectRecord>> {
        &self.0
    }

    /// The record of a project.
    #[must_use]
    pub fn get(&self, project: &str) -> Option<&Arc<ProjectRecord>> {
        self.0.get(&project_group(project))
    }

    /// A release of a project, unless it is forgotten.
    #[must_use]
    pub fn release(&self, project: &str, number: u64) -> Option<&ReleaseRecord> {
        self.get(project)?.releases.iter().find(|release| release.number == number)
    }

    fn releases(&self, project: &str) -> &[ReleaseRecord] {
        self.get(project).map_or(&[], |record| &record.releases)
    }

    /// The number that the next release of a project gets.
    #[must_use]
    pub fn next_number(&self, project: &str) -> u64 {
        self.releases(project).last().map_or(1, |release| release.number + 1)
    }

    /// The releases of a project that have their definitions, the newest last.
    pub fn restorable<'a>(
        &'a self,
        project: &str,
    ) -> impl DoubleEndedIterator<Item = &'a ReleaseRecord> + use<'a> {
        self.releases(project).iter().filter(|release| !release.definitions.is_empty())
    }

    /// The release that has deployed the current definitions of a project.
    #[must_use]
    pub fn last_deployment(&self, project: &str) -> Option<&ReleaseRecord> {
        self.restorable(project).next_back()
    }

    /// The last release of a project that has its definitions, and whose services became ready.
    #[must_use]
    pub fn last_success(&self, project: &str) -> Option<&ReleaseRecord> {
        self.releases(project).iter().rfind(|release| has_worked(release))
    }

    /// The last release that succeeded before the current definitions were first deployed. So each further rollback goes further
    /// back, and none returns to what a user has just left, unless leaving it has failed.
    #[must_use]
    pub fn previous_release(&self, project: &str) -> Option<&ReleaseRecord> {
        let last = self.last_deployment(project)?;
        let first = self.first_deployment(project, last.number);
        if matches!(verdict_of(last), Some(Verdict::Failed(_)))
            && let Some(success) = self.last_success(project)
            && self.first_deployment(project, success.number) != first
        {
            return Some(success);
        }
        self.releases(project).iter().rfind(|release| release.number < first && has_worked(release))
    }

    /// The number of the release that introduced the definitions of this one, which may be a rollback.
    fn first_deployment(&self, project: &str, mut number: u64) -> u64 {
        while let Some(earlier) = self.release(project, number).and_then(|one| ReleaseOrder::of(one).restores)
        {
            number = earlier;
        }
        number
    }

    /// The definitions that the last removal of each app has kept, by id, unless the project has ended since. Some of these apps
    /// may exist again.
    #[must_use]
    pub fn kept_definitions(&self, project: &str) -> BTreeMap<String, String> {
        let mut kept = BTreeMap::new();
        for order in self.releases(project).iter().map(ReleaseOrder::of) {
            kept.retain(|id, _| {
                !order.ends_project && !order.removed.contains(id) && !order.started.contains(id)
            });
            kept.extend(order.kept_definitions);
        }
        kept
    }

    /// Whether a release is still removing services of a project, or the project. New services must wait for that, because
    /// the release may go on to remove their volumes.
    #[must_use]
    pub fn is_removing(&self, project: &str) -> bool {
        let open = self.releases(project).iter().filter(|one| one.verdict.is_none());
        open.map(ReleaseOrder::of)
            .any(|order| matches!(order.operation, Operation::Remove | Operation::Delete))
    }

    /// The record of the project in whose group an app is.
    #[must_use]
    pub fn of_app(&self, app_id: &str) -> Option<&Arc<ProjectRecord>> {
        self.0.get(ids::parent(app_id)?)
    }

    /// Records a release. A new project also learns the agents of the `instances` that were deployed through `/v2`.
    pub(super) fn add_release<'a>(&mut self, new: NewRelease, instances: impl Iterator<Item = &'a Instance>) {
        let group = project_group(&new.project);
        let project = self.0.get_or_insert_with(&group, || {
            let own = instances.filter(|instance| ids::parent(&instance.app_id) == Some(&group));
            let agent_ids: BTreeSet<String> = own.map(|instance| instance.agent_id.clone()).collect();
            Arc::new(ProjectRecord { agent_ids: agent_ids.into_iter().collect(), ..ProjectRecord::default() })
        });
        let project = Arc::make_mut(project);
        project.name = new.project;
        if let Some(end) = new.ends
            && let Some(failed) = project.releases.iter_mut().find(|release| release.number == end.number)
        {
            failed.verdict.get_or_insert(end.verdict);
            failed.rolled_back_by = Some(new.release.number);
        }
        let (is_deployment, is_end) =
            (new.release.is_deployment(), ReleaseOrder::of(&new.release).ends_project);
        for earlier in &mut project.releases {
            // The verdict on an open release would be about the new definitions, and say nothing about its own.
            if is_end || is_deployment && earlier.verdict.is_none() {
                earlier.definitions.clear();
            }
        }
        project.releases.push(new.release);
        forget_oldest_definitions(project);
    }

    /// Records a verdict. The first one on a release stands.
    pub(super) fn forget(&mut self, project: &str) {
        self.0.remove(&project_group(project));
    }

    pub(super) fn end_release(&mut self, end: EndRelease) {
        let Some(project) = self.0.get_mut(&project_group(&end.project)).map(Arc::make_mut) else { return };
        if let Some(release) = project.releases.iter_mut().find(|release| release.number == end.number) {
            release.verdict.get_or_insert(end.verdict);
        }
        let ended = project.releases.iter().filter(|release| release.verdict.is_some()).count();
        let newest = project.releases.last().map_or(0, |release| release.number);
        let mut surplus = ended.saturating_sub(MAX_ENDED_RELEASES);
        project.releases.retain(|release| {
            let is_needed = !release.definitions.is_empty() || [end.number, newest].contains(&release.number);
            let goes = surplus > 0 && release.verdict.is_some() && !is_needed;
            surplus -= usize::from(goes);
            !goes
        });
        if deleted_at(project).is_some() {
            self.forget_oldest_deleted();
        }
    }

    fn forget_oldest_deleted(&mut self) {
        let deleted =
            self.0.iter().filter_map(|(group, project)| Some((deleted_at(project)?, group.clone())));
        let deleted: BTreeSet<(i64, String)> = deleted.collect();
        if let Some((_, group)) = deleted.first().filter(|_| deleted.len() > MAX_DELETED_PROJECTS) {
            self.0.remove(group);
        }
    }

    pub(super) fn note_instance(&mut self, instance: &Instance) {
        let is_new =
            self.of_app(&instance.app_id).is_some_and(|one| !one.agent_ids.contains(&instance.agent_id));
        if let Some(project) =
            ids::parent(&instance.app_id).filter(|_| is_new).and_then(|path| self.0.get_mut(path))
        {
            Arc::make_mut(project).agent_ids.push(instance.agent_id.clone());
        }
    }

    pub(super) fn forget_agent(&mut self, agent_id: &str) {
        let users = self.0.iter().filter(|(_, project)| project.agent_ids.iter().any(|id| id == agent_id));
        for group in users.map(|(group, _)| group.clone()).collect::<Vec<_>>() {
            if let Some(project) = self.0.get_mut(&group) {
                Arc::make_mut(project).agent_ids.retain(|id| id != agent_id);
            }
        }
    }

    pub(super) fn to_wire(&self) -> Vec<ProjectRecord> {
        self.0.values().map(|project| (**project).clone()).collect()
    }

    pub(super) fn from_wire(projects: Vec<ProjectRecord>) -> Self {
        Self(projects.into_iter().map(|project| (project_group(&project.name), Arc::new(project))).collect())
    }
}

fn forget_oldest_definitions(project: &mut ProjectRecord) {
    let proven = project.releases.iter().rfind(|one| is_restorable_success(one)).map(|one| one.number);
    let restorable = project.releases.iter_mut().rev().filter(|release| !release.definitions.is_empty());
    for release in restorable.skip(MAX_RESTORABLE_RELEASES).filter(|release| Some(release.number) != proven) {
        release.definitions.clear();
    }
}

/// When a project was deleted. `None` unless its last release has done that, and all its releases have a verdict.
fn deleted_at(project: &ProjectRecord) -> Option<i64> {
    let last =
        project.releases.last().filter(|_| project.releases.iter().all(|one| one.verdict.is_some()))?;
    ReleaseOrder::of(last).ends_project.then_some(last.time_ns)
}
