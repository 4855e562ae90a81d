//! Follows the open releases until each has a verdict, and ends one-off tasks whose clients are gone.
//!
//! A *release* is one change of a project, and its *verdict* says that it has succeeded, has failed or is superseded.
//! [`Releases::advance`] takes the verdict that the tasks justify through a row of gates. Each may hold a success back
//! (`None`) or turn it into a failure: monitoring, the end of surplus replicas, the election of primaries, the end of
//! renamed services, and pruning.
//!
//! A *one-off task* is that of `mesita run`. Its client renews a lease, and the task ends when the lease does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesita_api::jobs::JOB;
use mesita_api::projects::{FailureCause, LEASE_SECONDS, ReleaseFailure, Verdict};
use mesita_base::time::Mono;
use mesita_definitions::{AppSpec, ids};
use mesita_state::{EndRelease, Plan, ProjectRecord, ReleaseOrder, ReleaseRecord, State, project_group};
use serde_json::json;

use super::containers::{is_create_only, is_one_off, scale_of};
use super::grace::{GraceTime, stopping_tasks_of_release};
use super::inputs::InputsVerdict;
use super::monitoring::MonitorClock;
use super::primaries::ElectionClock;
use super::probation::Probation;
use super::pruning::Pruning;
use super::rollback::{RollbackCheck, RollbackStep, roll_back_failure};
use super::scale_in::RemovalClock;
use super::verdict::task_verdict;
use crate::command::Proposal;
use crate::{AppsView, Context, ReleasesView, plan};

/// Interval at which the framework looks at unfinished work of projects even if nothing happens.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The path of the group of a project, such as `/shop`, and the number of a release.
type ReleaseKey = (String, u64);

/// A release without a verdict.
#[derive(Clone, Debug)]
pub struct OpenRelease {
    pub(super) project: String,
    pub(super) number: u64,
    pub(super) time_ns: i64,
    /// What it must achieve.
    pub order: ReleaseOrder,
    /// Why the recorded order cannot be read. `order` is empty then.
    order_error: Option<String>,
}

/// The unfinished work of projects. Projects are named by the paths of their groups.
#[derive(Debug, Default)]
pub struct Releases {
    /// The open releases, without those whose verdict the framework has proposed.
    open: BTreeMap<ReleaseKey, Arc<OpenRelease>>,
    /// The apps of one-off tasks, each with the end of its lease. `None` until the framework has looked at it.
    one_offs: BTreeMap<String, Option<Mono>>,
    pub(super) pruning: Pruning,
    /// The clocks of the open releases that are monitored.
    pub(super) clocks: BTreeMap<ReleaseKey, MonitorClock>,
    /// The time for which each open release has waited for old instances.
    pub(super) grace_times: BTreeMap<ReleaseKey, GraceTime>,
    probations: BTreeMap<ReleaseKey, Probation>,
    /// Since when the services that a release has yet to remove run beside healthy successors.
    pub(super) overlaps: BTreeMap<ReleaseKey, Mono>,
    /// The open releases that end surplus replicas.
    pub(super) removals: BTreeMap<ReleaseKey, RemovalClock>,
    /// The open releases that wait for primaries.
    pub(super) elections: BTreeMap<ReleaseKey, ElectionClock>,
    /// Since when services of a release wait for each other's ports.
    pub(super) port_swaps: BTreeMap<ReleaseKey, Mono>,
    /// The failed releases whose rollback the framework has proposed, each with the number of that rollback. If another release
    /// gets this number first, the framework decides again.
    rollbacks: BTreeMap<ReleaseKey, u64>,
    /// The failed releases for whose rollback the framework has asked the agents. A new leader asks again.
    rollback_checks: BTreeMap<ReleaseKey, RollbackCheck>,
    needs_check: bool,
    next_check: Option<Mono>,
}

impl OpenRelease {
    fn read(project: &str, record: &ReleaseRecord) -> Self {
        let (order, order_error) = match serde_json::from_str(&record.order) {
            Ok(order) => (order, None),
            Err(error) => (ReleaseOrder::default(), Some(error.to_string())),
        };
        Self {
            project: project.to_owned(),
            number: record.number,
            time_ns: record.time_ns,
            order,
            order_error,
        }
    }

    /// The failure of a release whose order cannot be read. With its empty order, it would succeed at once.
    fn unreadable_order(&self) -> Option<ReleaseFailure> {
        let error = self.order_error.as_ref()?;
        let message = format!(
            "the leader cannot read the record of this release, and so cannot judge it ({error}); upgrade all masters, and repeat the command"
        );
        Some(ReleaseFailure {
            service: String::new(),
            container: None,
            is_dependency: false,
            cause: FailureCause::NotStarted,
            message,
        })
    }

    /// The group of its project, and its number.
    pub(super) fn key(&self) -> ReleaseKey {
        (project_group(&self.project), self.number)
    }
}

impl Releases {
    /// Notes that an app changed in some way, which may decide a release.
    pub fn note_change(&mut self) {
        self.needs_check = true;
    }

    /// When the next check is due even if nothing happens.
    pub fn next_deadline(&self) -> Option<Mono> {
        self.next_check
    }

    fn of_group<'a>(
        &'a self,
        group: &str,
    ) -> impl DoubleEndedIterator<Item = &'a Arc<OpenRelease>> + use<'a> {
        self.open.range((group.to_owned(), 0)..=(group.to_owned(), u64::MAX)).map(|(_, release)| release)
    }

    /// The time that the tasks of an app get to end, if an open release overrides that of the app.
    pub fn stop_timeout_seconds(&self, app_id: &str) -> Option<u32> {
        let concerns = |release: &&Arc<OpenRelease>| {
            let ReleaseOrder { started, stopped, removed, .. } = &release.order;
            [started, stopped, removed].iter().any(|apps| apps.contains(app_id))
        };
        self.of_group(ids::parent(app_id)?).rfind(concerns)?.order.stop_timeout_seconds
    }

    /// Notes a new definition of an app, or its removal.
    pub fn note_definition(&mut self, id: &str, before: Option<&AppSpec>, after: Option<&AppSpec>) {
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
        // So does a rollback that keeps a container, whose name the failed successor still has.
        let is_rollback = after.is_some_and(|app| app.kept.as_ref().is_some_and(|kept| kept.is_rollback));
        let leaves_containers = before.is_some_and(|app| is_rollback || kept < scale_of(app));
        if leaves_containers && let Some(group) = ids::parent(id) {
            self.pruning.request(group);
        }
    }

    /// Takes over the changes of the projects' records. Returns the releases that have opened.
    pub fn on_state(&mut self, old: &State, new: &State) -> Vec<Arc<OpenRelease>> {
        let mut opened = Vec::new();
        for (group, before, after) in old.projects().by_group().changes(new.projects().by_group()) {
            let known = before.and_then(|record| record.releases.last()).map_or(0, |release| release.number);
            let Some(record) = after else { continue };
            for release in &record.releases {
                let key = (group.clone(), release.number);
                if release.verdict.is_some() {
                    self.open.remove(&key);
                    self.clocks.remove(&key);
                    self.overlaps.remove(&key);
                    self.removals.remove(&key);
                    self.elections.remove(&key);
                    self.port_swaps.remove(&key);
                    self.rollbacks.remove(&key);
                    self.rollback_checks.remove(&key);
                    self.grace_times.remove(&key);
                } else if release.number > known {
                    let open = Arc::new(OpenRelease::read(&record.name, release));
                    opened.push(Arc::clone(&open));
                    self.open.insert(key, open);
                }
            }
            self.note_change();
        }
        opened
    }

    /// The ids of the apps for whose start an open release waits.
    pub fn awaited_apps(&self) -> impl Iterator<Item = &String> {
        self.open.values().flat_map(|release| &release.order.started)
    }

    /// Begins a check, if one is due. Each returned release needs [`Releases::advance`], and then [`Releases::end_check`] follows.
    pub fn begin_check(&mut self, state: &State, now: Mono) -> Option<Vec<Arc<OpenRelease>>> {
        let is_due = std::mem::take(&mut self.needs_check) || self.next_check.is_some_and(|at| at <= now);
        if !is_due {
            return None;
        }
        let undecided = self.undecided_releases(state);
        let kept = undecided.iter().filter_map(|release| self.probations.remove_entry(&release.key()));
        self.probations = kept.collect();
        Some(undecided)
    }

    /// Proposes the verdict on a release if it is reached.
    pub fn advance(&mut self, view: &dyn ReleasesView, context: &mut Context, release: &OpenRelease) {
        let now = context.now;
        if let Some(failure) = release.unreadable_order() {
            return self.end_release(view, context, release, Verdict::Failed(failure));
        }
        if let Some(check) = self.rollback_checks.get(&release.key()) {
            // A rollback must not undo a release that has come during the check.
            let verdict = match task_verdict(view, release, &BTreeMap::new(), now) {
                Some(Verdict::Superseded) => Verdict::Superseded,
                _ => Verdict::Failed(check.failure.clone()),
            };
            return self.end_release(view, context, release, verdict);
        }
        let grace_time = self.grace_times.entry(release.key()).or_insert_with(|| GraceTime::new(now.mono));
        grace_time.update(&stopping_tasks_of_release(view, release), now.mono);
        let verdict = match &release.order.probation_ms {
            Some(periods_ms) => {
                let new = || Probation::new(view, release, now.mono);
                self.probations
                    .entry(release.key())
                    .or_insert_with(new)
                    .verdict(view, release, periods_ms, now)
            }
            None => task_verdict(view, release, &BTreeMap::new(), now),
        };
        if verdict.is_none() {
            self.free_swapped_ports(view, context, release);
        }
        let verdict = self.monitored(view, release, verdict, now);
        let verdict = self.after_scale_in(view, context, release, verdict);
        let verdict = self.with_primaries(view, release, verdict, now.mono);
        let verdict = match self.after_removals(view, context, release, verdict) {
            Some(Verdict::Succeeded) if release.order.pruned.is_some() => {
                self.pruning.prune_for(view, context, release)
            }
            verdict => verdict,
        };
        if let Some(verdict) = verdict {
            self.end_release(view, context, release, verdict);
        }
    }

    /// Does what projects wait for apart from their releases.
    pub fn end_check(&mut self, view: &dyn ReleasesView, context: &mut Context) {
        let now = context.now.mono;
        self.pruning.prune_requested(view, context, |group| self.open.keys().all(|(busy, _)| busy != group));
        self.end_one_offs(view, context);
        let mut deadlines: Vec<Mono> =
            self.probations.values().filter_map(|probation| probation.end).collect();
        deadlines.extend(self.pruning.next_attempt(now));
        if !self.open.is_empty() || !self.one_offs.is_empty() {
            deadlines.push(now.after(CHECK_INTERVAL));
        }
        self.next_check = deadlines.into_iter().min();
    }

    /// The open releases, without those that wait for the record of their rollback.
    pub fn undecided_releases(&self, state: &State) -> Vec<Arc<OpenRelease>> {
        let is_undecided = |(key, release): &(&ReleaseKey, &Arc<OpenRelease>)| {
            let next = state.projects().next_number(&release.project);
            self.rollbacks.get(*key).is_none_or(|rollback| *rollback < next)
        };
        self.open.iter().filter(is_undecided).map(|(_, release)| Arc::clone(release)).collect()
    }

    /// Proposes the verdict on a release, with its rollback if it asks for one.
    pub fn end_release(
        &mut self,
        view: &dyn ReleasesView,
        context: &mut Context,
        release: &OpenRelease,
        mut verdict: Verdict,
    ) {
        let OpenRelease { project, number, .. } = release;
        let group = project_group(project);
        // What stays on an agent says nothing against the new definitions.
        if let Verdict::Failed(failure) = &mut verdict
            && failure.cause != FailureCause::NotRemoved
        {
            let checked = match self.rollback_checks.get(&release.key()) {
                // The agents have not answered yet.
                Some(RollbackCheck { verdict: None, .. }) => return,
                Some(check) => check.verdict.as_ref(),
                None => None,
            };
            match roll_back_failure(view, context, release, failure, checked) {
                Ok(RollbackStep::Checking) => {
                    let check = RollbackCheck { failure: failure.clone(), verdict: None };
                    self.rollback_checks.insert(release.key(), check);
                    return;
                }
                Ok(RollbackStep::Proposed(rollback)) => {
                    self.rollbacks.insert((group, *number), rollback);
                    return;
                }
                // The failure is recorded below.
                Ok(RollbackStep::Unwanted) => {}
                Err(problem) => failure.message.push_str(&format!("; it is not rolled back: {problem}")),
            }
        }
        self.pruning.forget_release(&group, *number);
        self.open.remove(&(group, *number));
        let end =
            EndRelease { project: project.clone(), number: *number, verdict: json!(verdict).to_string() };
        context.propose(Proposal::EndRelease(end));
    }

    /// Notes what the agents say about the rollback of a failed release. The next check acts on it.
    pub fn on_rollback_checked(&mut self, project: &str, release: u64, verdict: InputsVerdict) {
        if let Some(check) = self.rollback_checks.get_mut(&(project_group(project), release)) {
            check.verdict = Some(verdict);
            self.note_change();
        }
    }

    /// The client of a one-off task still runs. A task that was deployed through `/v2` has a lease only from its first renewal,
    /// because clients of earlier versions send none.
    pub fn renew_lease(&mut self, app_id: &str, now: Mono) {
        let end = now.after(Duration::from_secs(LEASE_SECONDS));
        if self.one_offs.insert(app_id.to_owned(), Some(end)).is_none() {
            self.note_change();
        }
    }

    /// Removes the apps of one-off tasks that have ended, or whose clients have.
    fn end_one_offs(&mut self, view: &dyn ReleasesView, context: &mut Context) {
        let now = context.now;
        let mut removed = Vec::new();
        for id in self.one_offs.keys().cloned().collect::<Vec<_>>() {
            if self.one_offs.get(&id) == Some(&None) {
                self.renew_lease(&id, now.mono);
            }
            let Some(app) = view.app(&id) else { continue };
            let Some(group) = ids::parent(&id) else { continue };
            let one_off = app.kept.as_ref().and_then(|kept| kept.one_off.as_ref());
            let has_client = one_off.is_none_or(|one_off| one_off.ends_with_client);
            let is_abandoned = has_client && self.one_offs[&id].is_some_and(|end| end <= now.mono);
            let has_run = !is_create_only(app)
                && view.ended(&id).any(|status| Some(status.instance.version_ns) >= view.config_ns(&id));
            let is_stopped = app.instances() == 0 && view.statuses(&id).next().is_none();
            let is_awaited = self.of_group(group).any(|release| release.order.started.contains(&id));
            // A client of `/v2` removes its app itself.
            if is_abandoned || ((has_run || is_stopped) && !is_awaited && one_off.is_some()) {
                removed.push(id);
            }
        }
        for id in removed {
            self.one_offs.remove(&id);
            propose_removal(view, context, vec![id]);
        }
    }
}

/// Removes apps outside of the plan of a release.
pub(super) fn propose_removal(view: &dyn ReleasesView, context: &mut Context, removed: Vec<String>) {
    let steps = plan(view.stored_apps(), view.state().groups().created(), &BTreeMap::new(), &removed);
    let deployment_id = context.rng.uuid().to_string();
    let plan =
        Plan { deployment_id, version: context.now.wall, removed, steps, force: true, ..Plan::default() };
    context.propose(Proposal::Put(Box::new(plan)));
}

pub(super) fn project_record<'a>(view: &'a dyn AppsView, group: &str) -> Option<&'a Arc<ProjectRecord>> {
    view.state().projects().by_group().get(group)
}
