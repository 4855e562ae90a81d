//! Applies [`mesita_definitions::replacement`] to the running instances of an app, and explains what its update is waiting for.

use mesita_controllers::room_wait;
use mesita_definitions::{AppSpec, Apps, OldInstance, Surroundings, replacement_of_all};
use mesita_messages::release_plan::{Order, Replacement};

use super::deploy::TargetVersion;
use super::state::Services;

impl Services {
    /// What the cluster adds to two definitions. `apps` has all definitions as they are during the update.
    pub(super) fn surroundings(&self, old: &AppSpec, new: &AppSpec, apps: &Apps) -> Surroundings {
        Surroundings {
            direct_address: self.direct_address(new, apps),
            port_conflict: self.port_conflict(new),
            reuses_container: self.starts_same_container(old, new),
        }
    }

    /// How the old instances of an app are replaced. `None` if there are no old instances.
    pub(super) fn replacement(&self, target: &TargetVersion) -> Option<Replacement> {
        let old = self.old_instances(target.app.id(), target.replace_before_ns).map(|(instance, status)| {
            OldInstance {
                version_ns: instance.version_ns,
                app: status.app.as_deref(),
                is_stopping: status.killing,
            }
        });
        replacement_of_all(old, &target.app, |old| self.surroundings(old, &target.app, &self.known_apps.apps))
    }

    /// Whether an update may stop an old instance before its replacement is running.
    pub(super) fn ends_old_instance_first(&self, target: &TargetVersion) -> bool {
        let is_planned =
            self.replacement(target).is_some_and(|plan| matches!(plan.order, Order::StopFirst(_)));
        is_planned && self.may_launch(&target.app) || self.blocking(target.app.id()).is_some()
    }

    /// Why old instances of an app stop before new ones start, if they do.
    pub(super) fn replacement_reason(&self, id: &str) -> Option<String> {
        let target = self.target_version(id)?;
        let cause = match self.replacement(&target)?.order {
            Order::StopFirst(cause) => cause.to_string(),
            _ if !self.is_making_room(&target) => return None,
            Order::StopFirstIfNeeded(cause) => cause.to_string(),
            Order::StartFirst => "no node has capacity for both".to_owned(),
        };
        Some(format!("its old instances stop before new ones start: {cause}"))
    }

    /// Says that an update is waiting for room, and how to proceed.
    pub(super) fn room_wait_reason(&self, id: &str) -> Option<String> {
        let target = self.target_version(id)?;
        let plan = self
            .replacement(&target)
            .filter(|plan| plan.waits_for_room && plan.order == Order::StartFirst)?;
        let rejects = &self.apps.get(id)?.rejects;
        // A node that is completely full makes no offer at all.
        let lacks_room = rejects.is_empty() || rejects.values().any(|reject| reject.reason.is_shortage());
        let is_waiting = self.demand.needs(id) && !self.is_replacing(&target);
        let lacks_quota = self.lacks_quota(&[&target.app]);
        (is_waiting && (lacks_room || lacks_quota)).then(|| room_wait(&target.app, &plan, lacks_quota))
    }
}
