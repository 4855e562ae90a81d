//! Plans how a release replaces each service's running instances, and warns if there is not enough room.

use mesita_definitions::{AppSpec, OldInstance, replacement, replacement_of_all};
use mesita_messages::release_plan::{Order, Replacement};

use super::containers::name_of;
use super::planning::ReleaseDraft;
use crate::operations::{Loads, machine_loads};
use crate::{ClusterView, KnownAgent};

/// Says that the update of an app is waiting for room, and how to proceed.
#[must_use]
pub fn room_wait(app: &AppSpec, plan: &Replacement, lacks_quota: bool) -> String {
    let (missing, remedy) = match lacks_quota {
        true => ("quota", "raise the quota"),
        false => ("room", "free up resources, add a node"),
    };
    let permission = match app.is_service() {
        true => "set `deploy.update_config.order: stop-first`",
        false => "lower `upgradeStrategy.minimumHealthCapacity`",
    };
    format!(
        "its update is waiting for {missing} to start a new instance, because {} of its instances must \
         keep running; {remedy}, or {permission} to stop an old instance first",
        plan.min_healthy
    )
}

impl ReleaseDraft<'_> {
    /// Plans the replacement of each service that has instances with another configuration.
    pub(super) fn plan_replacements(&mut self) {
        let mut loads = None;
        for stored in self.services() {
            let new = self.view.on_nodes(&stored);
            let Some(plan) = self.replacement_of(&new) else { continue };
            let name = name_of(&new);
            if plan.order == Order::StartFirst {
                let lacks_quota = self.view.lacks_quota(&[&new]);
                if lacks_quota
                    || !has_room(self.view, loads.get_or_insert_with(|| machine_loads(self.view)), &new)
                {
                    self.warnings.push(match plan.waits_for_room {
                        true => format!("{name}: {}", room_wait(&new, &plan, lacks_quota)),
                        false => format!(
                            "{name} will stop before its new instance starts because there is no room for \
                             both; set `deploy.update_config.order: start-first` to wait for room instead"
                        ),
                    });
                }
            }
            self.plan.entry(name.to_owned()).or_default().replacement = Some(plan);
        }
    }

    fn replacement_of(&self, new: &AppSpec) -> Option<Replacement> {
        if new.instances() == 0 {
            return None;
        }
        // An earlier release may have left outdated instances of a service that this one does not change.
        let config_ns =
            if self.is_renewed(new.id()) { self.version_ns } else { self.view.config_ns(new.id())? };
        let is_kept = |instance_id: &str| self.survivors.iter().any(|kept| kept.instance_id == instance_id);
        let old = self.view.statuses(new.id()).filter(|status| {
            !status.is_over
                && status.instance.version_ns < config_ns
                && !is_kept(&status.instance.instance_id)
        });
        let old = old.map(|status| OldInstance {
            version_ns: status.instance.version_ns,
            app: status.app,
            is_stopping: status.killing,
        });
        let mut plan = replacement_of_all(old, new, |old| self.view.surroundings(old, new, &self.apps))?;
        // An instance records the number of instances at its launch, which scaling may have changed since.
        let before = self.view.app(new.id())?;
        let as_scaled = replacement(before, new, self.view.surroundings(before, new, &self.apps));
        plan.min_healthy = if as_scaled.order == plan.order {
            as_scaled.min_healthy
        } else {
            plan.min_healthy.min(as_scaled.min_healthy)
        };
        Some(plan)
    }
}

/// Whether a node may have room for another instance. The tasks of other frameworks are not known here.
#[must_use]
pub fn has_room_for_instance(view: &dyn ClusterView, app: &AppSpec) -> bool {
    has_room(view, &machine_loads(view), app)
}

fn has_room(view: &dyn ClusterView, loads: &Loads, app: &AppSpec) -> bool {
    let usable = loads.iter().filter(|(id, _)| view.nodes().get(id).is_some_and(KnownAgent::takes_tasks));
    let mut usable = usable.peekable();
    usable.peek().is_none() || usable.any(|(_, load)| load.with(app, 1).lacks().is_none())
}
