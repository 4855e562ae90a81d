//! Delays an app's restart while its dependencies are restarting.
//!
//! `depends_on` orders the first start of each configuration ([`super::dependencies`]). After that, a dependency never
//! keeps an app down. If both stop at the same time, for example when their host reboots, the dependency only gets a
//! head start of at most [`HEAD_START`]. It starts again when a node or its Docker Engine returns from an outage.

use std::time::Duration;

use mesita_api::v1::TaskState;
use mesita_base::time::Mono;
use mesita_controllers::Health;
use mesita_definitions::{AppSpec, Dependency, DependencyCondition};

use super::instance_status::InstanceStatus;
use super::state::Services;
use super::unreachable::has_data_on_machine;

/// Longest time from the end of the last instance of an app in which those that depend on it do not start again. Most
/// databases are back by then.
pub(super) const HEAD_START: Duration = Duration::from_secs(15);

/// How long an app has been without an instance that serves others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Absence {
    /// It had such an instance when the framework last looked.
    #[default]
    Present,
    /// Others wait for it until this time.
    AwaitedUntil(Mono),
    /// Others no longer wait for it.
    TooLong,
}

impl Services {
    /// Notes since when an app is absent. Returns when its head start ends.
    pub(super) fn advance_head_start(&mut self, id: &str, now: Mono) -> Option<Mono> {
        self.references.dependents(id).next()?;
        let app = self.apps.get_mut(id)?;
        let absence = match app.absence {
            _ if app.statuses().any(|status| is_present(status, DependencyCondition::Healthy)) => {
                Absence::Present
            }
            Absence::Present => Absence::AwaitedUntil(now.after(HEAD_START)),
            Absence::AwaitedUntil(end) if end > now => Absence::AwaitedUntil(end),
            Absence::AwaitedUntil(_) | Absence::TooLong => Absence::TooLong,
        };
        if std::mem::replace(&mut app.absence, absence) != absence {
            let waits = |other: &&String| self.apps.get(*other).is_some_and(|app| app.awaits_dependencies);
            // These may have been settled before this app.
            let waiting: Vec<String> = self.references.dependents(id).filter(waits).cloned().collect();
            self.dirty_apps.extend(waiting);
        }
        if let Absence::AwaitedUntil(end) = absence { Some(end) } else { None }
    }

    /// Gives absent apps a new head start, because a node can run tasks again. They may have been waiting for it.
    pub(super) fn renew_head_starts(&mut self) {
        for (id, app) in self.apps.iter_mut().filter(|(_, app)| app.absence != Absence::Present) {
            app.absence = Absence::Present;
            self.dirty_apps.insert(id.clone());
        }
    }

    /// Whether new instances with this definition can start: their secrets exist, and no dependency has a head start.
    pub(super) fn may_launch(&self, app: &AppSpec) -> bool {
        !self.lacks_secret(app) && self.absent_dependencies(app).next().is_none()
    }

    /// The dependencies of an app that have no running instance, and may soon have one.
    fn absent_dependencies<'a>(&'a self, app: &'a AppSpec) -> impl Iterator<Item = &'a Dependency> {
        app.awaited_dependencies().filter(|dependency| self.is_absent(dependency))
    }

    fn is_absent(&self, dependency: &Dependency) -> bool {
        let id = dependency.app_id.as_str();
        let is_needed = !dependency.is_optional
            && dependency.condition != DependencyCondition::Completed
            && self.apps.get(id).is_some_and(|app| app.absence != Absence::TooLong)
            && self.lost_machine(id).is_none()
            && self.definitions(id).is_some_and(|definitions| definitions.current.app.instances() > 0);
        is_needed && !self.instances_of(id).any(|(_, status)| is_present(status, dependency.condition))
    }

    /// Notes whether an app waits for its dependencies, so that their changes wake it.
    pub(super) fn note_absent_dependencies(&mut self, id: &str) {
        let target = self.target_version(id);
        let is_waiting = target.is_some_and(|target| self.absent_dependencies(&target.app).next().is_some());
        if let Some(app) = self.apps.get_mut(id) {
            app.awaits_dependencies = is_waiting;
            if is_waiting {
                app.rejects.clear();
            }
        }
    }

    /// Whether a change of its dependencies may let an app launch instances, or keep it from that.
    pub(super) fn follows_dependencies(&self, id: &str) -> bool {
        self.apps.get(id).is_some_and(|app| app.awaits_dependencies) || self.demand.needs(id)
    }

    /// What the missing instances of an app wait for, if that is a dependency without a running instance.
    pub(super) fn absence_reasons(&self, id: &str) -> Vec<String> {
        let target = self.target_version(id).filter(|_| self.missing_ignoring_delay(id) > 0);
        let Some(target) = target else { return Vec::new() };
        let reason = |dependency: &Dependency| {
            format!(
                "it is waiting up to {} s for {}, which is restarting",
                HEAD_START.as_secs(),
                dependency.app_id
            )
        };
        self.absent_dependencies(&target.app).map(reason).collect()
    }

    /// Names the unreachable machine for which an app waits: "whose data is on two, which is down since …".
    pub(super) fn lost_machine(&self, id: &str) -> Option<String> {
        let waiting = self.instances_of(id).filter(|(_, status)| !status.removal_proposed);
        let mut lost = waiting.filter_map(|(one, status)| Some((one, status.unreachable?.since)));
        let (instance, since) = lost.next()?;
        let what = if has_data_on_machine(&self.state, instance) {
            "whose data is on"
        } else {
            "which was running on"
        };
        Some(format!(
            "{what} {}, which has been down since {since}",
            self.nodes.name_of(&instance.agent_id, &instance.host)
        ))
    }
}

/// Whether an instance serves those that depend on it. After a restart, those that need it healthy wait for the first
/// result of its health check.
fn is_present(status: &InstanceStatus, condition: DependencyCondition) -> bool {
    let has_result = || matches!(status.health(), Health::Healthy | Health::Unhealthy);
    let runs = status.state == TaskState::TaskRunning && !status.removal_proposed;
    status.has_ended() || runs && (condition == DependencyCondition::Started || has_result())
}
