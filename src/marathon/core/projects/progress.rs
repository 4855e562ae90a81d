//! Follows the open releases until each has a verdict, and ends one-off tasks whose clients are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mesita_api::jobs::JOB;
use mesita_api::projects::{FailureCause, LEASE_SECONDS, Verdict};
use mesita_base::time::{Mono, Now};
use mesita_definitions::{AppSpec, Command, EndRelease, Plan, ProjectRecord, ReleaseOrder, State, ids};
use serde_json::json;

use super::containers::{is_create_only, is_one_off, scale_of};
use super::monitoring::MonitorClock;
use super::probation::Probation;
use super::pruning::Pruning;
use crate::core::app_state::AppState;
use crate::core::{ClusterAgent, Effect, Services, plan};

/// Interval at which the framework looks at unfinished work of projects even if nothing happens.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A release without a verdict.
#[derive(Clone, Debug)]
pub(super) struct OpenRelease {
    pub(super) project: String,
    pub(super) number: u64,
    pub(super) time_ns: i64,
    pub(super) order: ReleaseOrder,
}

/// The unfinished work of projects. Projects are named by the paths of their groups.
#[derive(Debug, Default)]
pub(in crate::core) struct ProjectProgress {
    /// The open releases, without those whose verdict the framework has proposed.
    open: BTreeMap<(String, u64), Arc<OpenRelease>>,
    /// The apps of one-off tasks, each with the end of its lease. `None` until the framework has looked at it.
    one_offs: BTreeMap<String, Option<Mono>>,
    pub(super) pruning: Pruning,
    /// The clocks of the open releases that are monitored.
    pub(super) clocks: BTreeMap<(String, u64), MonitorClock>,
    probations: BTreeMap<(String, u64), Probation>,
    /// The failed releases whose rollback the framework has proposed, each with the number of that rollback. If another release
    /// gets this number first, the framework decides again.
    rollbacks: BTreeMap<(String, u64), u64>,
    needs_check: bool,
    next_check: Option<Mono>,
}

impl ProjectProgress {
    /// Notes that an app changed in some way, which may decide a release.
    pub(in crate::core) fn note_change(&mut self) {
        self.needs_check = true;
    }

    pub(in crate::core) fn next_deadline(&self) -> Option<Mono> {
        self.next_check
    }

    fn of_group<'a>(
        &'a self,
        group: &str,
    ) -> impl DoubleEndedIterator<Item = &'a Arc<OpenRelease>> + use<'a> {
        self.open.range((group.to_owned(), 0)..=(group.to_owned(), u64::MAX)).map(|(_, release)| release)
    }

    /// The time that the tasks of an app get to end, if an open release overrides that of the app.
    pub(in crate::core) fn stop_timeout_seconds(&self, app_id: &str) -> Option<u32> {
        let concerns = |release: &&Arc<OpenRelease>| {
            let ReleaseOrder { started, stopped, removed, .. } = &release.order;
            [started, stopped, removed].iter().any(|apps| apps.contains(app_id))
        };
        self.of_group(ids::parent(app_id)?).rfind(concerns)?.order.stop_timeout_seconds
    }

    /// Notes a new definition of an app, or its removal.
    pub(in crate::core) fn note_definition(
        &mut self,
        id: &str,
        before: Option<&AppSpec>,
        after: Option<&AppSpec>,
    ) {
        // A job records the end of its task before it removes the app.
        let own = after.filter(|app| !app.definition.labels.contains_key(JOB));
        if own.is_some_and(|app| app.kept.as_ref().is_some_and(|kept| kept.one_off.is_some())) {
            self.one_offs.entry(id.to_owned()).or_default();
        } else {
            self.one_offs.remove(id);
        }
        // Requests to `/v2` also leave containers without a use.
        let before = before.filter(|app| app.kept.is_some() && !is_one_off(app));
        let kept = after.filter(|app| app.kept.is_some()).map_or(0, scale_of);
        if let Some(group) = ids::parent(id).filter(|_| before.is_some_and(|app| kept < scale_of(app))) {
            self.pruning.request(group);
        }
    }
}

impl Services {
    /// Takes over the changes of the projects' records.
    pub(in crate::core) fn projects_changed(&mut self, old: &State, new: &State) {
        for (group, before, after) in old.projects().by_group().changes(new.projects().by_group()) {
            let known = before.and_then(|record| record.releases.last()).map_or(0, |release| release.number);
            let Some(record) = after else { continue };
            for release in &record.releases {
                let key = (group.clone(), release.number);
                if release.verdict.is_some() {
                    self.projects.open.remove(&key);
                    self.projects.clocks.remove(&key);
                    self.projects.rollbacks.remove(&key);
                } else if release.number > known {
                    let (project, order) = (record.name.clone(), ReleaseOrder::of(release));
                    let open =
                        OpenRelease { project, number: release.number, time_ns: release.time_ns, order };
                    self.begin_release(&open.order);
                    self.projects.open.insert(key, Arc::new(open));
                }
            }
            self.projects.note_change();
        }
    }

    fn begin_release(&mut self, order: &ReleaseOrder) {
        // The user may have removed the cause of failures without changing a definition.
        for id in order.started.iter() {
            if self.apps.get(id).is_some_and(|app| app.delay().is_some()) {
                self.end_delay(id);
            }
        }
        // Tasks that are ending already get the new time limit.
        for id in order.stopped.iter().chain(&order.removed).filter(|_| order.stop_timeout_seconds.is_some())
        {
            self.apps
                .get_mut(id)
                .into_iter()
                .flat_map(AppState::statuses_mut)
                .for_each(|one| one.kill_sent = None);
            self.mark_dirty(id);
        }
    }

    /// Proposes the verdicts that are reached, and does what else projects wait for.
    pub(in crate::core) fn advance_projects(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let is_due = self.projects.next_check.is_some_and(|at| at <= now.mono);
        if !std::mem::take(&mut self.projects.needs_check) && !is_due {
            return;
        }
        let mut probations = std::mem::take(&mut self.projects.probations);
        for release in self.undecided_releases() {
            self.relaunch_for(&release, now, effects);
            let verdict = match &release.order.probation_ms {
                Some(periods_ms) => {
                    let key = (mesita_definitions::project_group(&release.project), release.number);
                    let mut probation =
                        probations.remove(&key).unwrap_or_else(|| Probation::new(self, &release, now.mono));
                    let verdict = probation.verdict(self, &release, periods_ms, now);
                    self.projects.probations.insert(key, probation);
                    verdict
                }
                None => self.verdict(&release, &BTreeMap::new(), now),
            };
            let verdict = match self.monitored(&release, verdict, now) {
                Some(Verdict::Succeeded) if release.order.pruned.is_some() => {
                    self.prune_for(&release, now, effects)
                }
                verdict => verdict,
            };
            if let Some(verdict) = verdict {
                self.end_release(&release, verdict, now, effects);
            }
        }
        self.prune_requested(|projects, group| projects.of_group(group).next().is_none(), now, effects);
        self.end_one_offs(now, effects);
        let ProjectProgress { open, one_offs, pruning, probations, .. } = &self.projects;
        let soon = (!open.is_empty() || !one_offs.is_empty()).then(|| now.mono.after(CHECK_INTERVAL));
        let ends = probations.values().filter_map(|probation| probation.end);
        self.projects.next_check = ends.chain(soon).chain(pruning.next_attempt(now.mono)).min();
    }

    /// Gives up the ended tasks that get successors in a release.
    fn relaunch_for(&mut self, release: &OpenRelease, now: Now, effects: &mut Vec<Effect>) {
        // The framework ignores a task that it has given up or forgotten.
        self.kill_tasks(&Vec::from_iter(release.order.relaunched.iter().cloned()), now, effects);
    }

    /// The open releases, without those that wait for the record of their rollback.
    fn undecided_releases(&self) -> Vec<Arc<OpenRelease>> {
        let is_undecided = |(key, release): &(&(String, u64), &Arc<OpenRelease>)| {
            let next = self.state.projects().next_number(&release.project);
            self.projects.rollbacks.get(*key).is_none_or(|rollback| *rollback < next)
        };
        self.projects.open.iter().filter(is_undecided).map(|(_, release)| Arc::clone(release)).collect()
    }

    fn end_release(
        &mut self,
        release: &OpenRelease,
        mut verdict: Verdict,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        let OpenRelease { project, number, .. } = release;
        let group = mesita_definitions::project_group(project);
        // What stays on an agent says nothing against the new definitions.
        if let Verdict::Failed(failure) = &mut verdict
            && failure.cause != FailureCause::NotRemoved
        {
            match self.roll_back_failure(release, failure, now, effects) {
                Ok(Some(rollback)) => {
                    self.projects.rollbacks.insert((group, *number), rollback);
                    return;
                }
                Ok(None) => {}
                Err(problem) => failure.message.push_str(&format!("; it is not rolled back: {problem}")),
            }
        }
        self.projects.pruning.forget_release(&group, *number);
        self.projects.open.remove(&(group, *number));
        let end =
            EndRelease { project: project.clone(), number: *number, verdict: json!(verdict).to_string() };
        self.propose(Command::EndRelease(end), effects);
    }

    /// Whether a release waits for an app that cannot be launched. Then [`Services::fail_unplaceable`] may end it.
    #[must_use]
    pub fn has_waiting_release(&self) -> bool {
        let waits = |id: &String| {
            self.apps.get(id).is_some_and(|app| !app.rejects().is_empty())
                || self.secret_failure(id).is_some()
                || self.quota_failure(id).is_some()
        };
        self.projects.open.values().any(|release| release.order.started.iter().any(waits))
    }

    /// Ends the releases with a service that none of these agents can run until the user acts.
    pub fn fail_unplaceable(&mut self, agents: &[ClusterAgent<'_>], now: Now, effects: &mut Vec<Effect>) {
        for release in self.undecided_releases() {
            let failure = release.order.started.iter().find_map(|id| {
                let failure = self.placement_failure(id, agents, now)?;
                Some(self.failure(id, None, FailureCause::NotPlaceable, failure.to_string()))
            });
            if let Some(failure) = failure {
                self.end_release(&release, Verdict::Failed(failure), now, effects);
            }
        }
    }

    /// The client of a one-off task still runs. A task that was deployed through `/v2` has a lease only from its first renewal,
    /// because clients of earlier versions send none.
    pub(in crate::core) fn renew_lease(&mut self, app_id: &str, now: Mono) {
        let end = now.after(Duration::from_secs(LEASE_SECONDS));
        if self.projects.one_offs.insert(app_id.to_owned(), Some(end)).is_none() {
            self.projects.note_change();
        }
    }

    /// Removes the apps of one-off tasks that have ended, or whose clients have.
    fn end_one_offs(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let mut removed = Vec::new();
        for id in self.projects.one_offs.keys().cloned().collect::<Vec<_>>() {
            if self.projects.one_offs.get(&id) == Some(&None) {
                self.renew_lease(&id, now.mono);
            }
            let (Some(definitions), Some(group)) = (self.definitions(&id), ids::parent(&id)) else {
                continue;
            };
            let app = &definitions.current.app;
            let one_off = app.kept.as_ref().and_then(|kept| kept.one_off.as_ref());
            let has_client = one_off.is_none_or(|one_off| one_off.ends_with_client);
            let is_abandoned = has_client && self.projects.one_offs[&id].is_some_and(|end| end <= now.mono);
            let has_run = !is_create_only(app)
                && self.ended(&id).any(|one| one.instance.version_ns >= definitions.config_ns);
            let is_stopped = app.instances() == 0 && self.instances_of(&id).next().is_none();
            let is_awaited = self.projects.of_group(group).any(|release| release.order.started.contains(&id));
            // A client of `/v2` removes its app itself.
            if is_abandoned || (has_run || is_stopped) && !is_awaited && one_off.is_some() {
                removed.push(id);
            }
        }
        for id in removed {
            self.projects.one_offs.remove(&id);
            let removed = vec![id];
            let steps =
                plan(&self.known_apps.apps, self.state.groups().created(), &BTreeMap::new(), &removed);
            let (deployment_id, version) = (self.rng.uuid().to_string(), now.wall);
            let (apps, group_changes, release) = (Vec::new(), None, None);
            let plan = Plan {
                deployment_id,
                version,
                apps,
                removed,
                steps,
                force: true,
                create: false,
                group_changes,
                release,
            };
            self.propose(Command::Put(Box::new(plan)), effects);
        }
    }

    /// The ids of the apps in a group, also of removed ones that still have instances.
    pub(super) fn apps_in(&self, group: &str) -> BTreeSet<&str> {
        let beginning = format!("{group}/");
        let ids = self.apps.range(beginning.clone()..).map(|(id, _)| id.as_str());
        ids.take_while(|id| id.starts_with(&beginning)).collect()
    }

    pub(super) fn record_of(&self, group: &str) -> Option<&Arc<ProjectRecord>> {
        self.state.projects().by_group().get(group)
    }
}
