//! Apps that wait for others before they start again.
//!
//! After its first start, an app does not care whether its dependencies are healthy: short failures of a database must
//! not keep the services that use it down. But it does not start while a dependency has no running instance at all, for
//! example because the machine with its data is lost. The instances that run already stay, also during an upgrade.

use mesita_api::v1::TaskState;
use mesita_definitions::{AppSpec, Dependency, DependencyCondition};

use super::instance_status::{Health, InstanceStatus};
use super::state::Services;
use super::unreachable::has_data_on_machine;

impl Services {
    /// Whether new instances with this definition can start: their secrets exist, and their dependencies run.
    pub(super) fn may_launch(&self, app: &AppSpec) -> bool {
        !self.lacks_secret(app) && self.absent_dependencies(app).next().is_none()
    }

    /// The dependencies of an app that have no running instance although they should.
    fn absent_dependencies<'a>(&'a self, app: &'a AppSpec) -> impl Iterator<Item = &'a Dependency> {
        app.awaited_dependencies().filter(|dependency| self.is_absent(dependency))
    }

    fn is_absent(&self, dependency: &Dependency) -> bool {
        let id = dependency.app_id.as_str();
        let is_needed = !dependency.is_optional
            && dependency.condition != DependencyCondition::Completed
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
                app.clear_rejects();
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
            let absence = self.lost_machine(&dependency.app_id);
            let absence = absence.unwrap_or_else(|| "which does not run".to_owned());
            format!("it waits for {}, {absence}", dependency.app_id)
        };
        self.absent_dependencies(&target.app).map(reason).collect()
    }

    /// Names the unreachable machine for which an app waits: "whose data is on two, which is down since …".
    pub(super) fn lost_machine(&self, id: &str) -> Option<String> {
        let waiting = self.instances_of(id).filter(|(_, status)| !status.removal_proposed);
        let mut lost = waiting.filter_map(|(one, status)| Some((one, status.unreachable?.since)));
        let (instance, since) = lost.next()?;
        let what =
            if has_data_on_machine(&self.state, instance) { "whose data is on" } else { "which ran on" };
        Some(format!("{what} {}, which is down since {since}", instance.host))
    }
}

/// Whether an instance serves those that depend on it. After a restart, those that need it healthy wait for the first
/// result of its health check.
fn is_present(status: &InstanceStatus, condition: DependencyCondition) -> bool {
    let has_result = || matches!(status.health(), Health::Healthy | Health::Unhealthy);
    let runs = status.state == TaskState::TaskRunning && !status.removal_proposed;
    status.has_ended() || runs && (condition == DependencyCondition::Started || has_result())
}
