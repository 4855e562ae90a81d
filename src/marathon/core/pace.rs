//! The pace of an upgrade whose app has an `update_config` or a `rollback_config`.
//!
//! The upgrade has `parallelism` slots. A replacement keeps its slot until the new instance has been healthy for `delay`.

use std::time::Duration;

use mesita_api::deploy_policy::{UpdateOrder, UpdatePolicy};
use mesita_base::time::Mono;
use mesita_controllers::{has_outdated_task, replicas_of};

use super::deploy::{TargetVersion, UpgradeLimits};
use super::instance_status::InstanceStatus;
use super::state::Services;

/// Longest pause between two replacements, whatever an app asks for.
const MAX_PAUSE: Duration = Duration::from_secs(24 * 3_600);

/// The pause that follows when a new instance has become healthy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum UpdatePause {
    #[default]
    NotBegun,
    Until(Mono),
    Over,
}

impl Services {
    /// The limits of an upgrade at this pace. `ends_first` says that old and new instances cannot run side by side.
    pub(super) fn paced_limits(
        &self,
        target: &TargetVersion,
        policy: UpdatePolicy,
        ends_first: bool,
    ) -> UpgradeLimits {
        let instances = target.app.instances();
        let slots = match usize::try_from(policy.parallelism) {
            Ok(0) | Err(_) => instances,
            Ok(slots) => slots.min(instances),
        };
        let is_pausing =
            |status: &&InstanceStatus| policy.delay_ms > 0 && status.update_pause != UpdatePause::Over;
        let free = slots.saturating_sub(self.ready_successors(target).filter(is_pausing).count());
        if ends_first || policy.order == Some(UpdateOrder::StopFirst) {
            UpgradeLimits { min_healthy: instances - free, max_running: instances }
        } else {
            UpgradeLimits { min_healthy: instances, max_running: instances + free }
        }
    }

    fn ready_successors<'a>(&'a self, target: &'a TargetVersion) -> impl Iterator<Item = &'a InstanceStatus> {
        let statuses = self.instances_of(target.app.id()).map(|(_, status)| status);
        statuses.filter(|status| is_ready_successor(status, target))
    }

    /// Whether the next replacement of an upgrade waits for the `delay` after the last one.
    pub(super) fn is_update_paused(&self, target: &TargetVersion) -> bool {
        let has_delay = target.app.update_policy().is_some_and(|policy| policy.delay_ms > 0);
        has_delay && self.ready_successors(target).any(|status| status.update_pause != UpdatePause::Over)
    }

    /// Begins and ends the pauses of an upgrade. Returns when the next one ends.
    pub(super) fn advance_pauses(&mut self, id: &str, now: Mono) -> Option<Mono> {
        let delay_ms = self.app(id)?.update_policy()?.delay_ms;
        let target = self.target_version(id).filter(|_| delay_ms > 0)?;
        let replicas = replicas_of(self, id).into_iter().map(|app| app.id().to_owned());
        let mut waiting: Vec<String> = replicas.filter(|id| has_outdated_task(self, id)).collect();
        if waiting.is_empty() {
            self.old_instances(id, target.replace_before_ns).next()?;
        }
        let end = now.after(Duration::from_millis(delay_ms).min(MAX_PAUSE));
        let mut next = None;
        for status in self.apps.get_mut(id)?.statuses_mut() {
            status.update_pause = match status.update_pause {
                UpdatePause::NotBegun if is_ready_successor(status, &target) => UpdatePause::Until(end),
                UpdatePause::Until(at) if at <= now => {
                    self.dirty_apps.extend(waiting.drain(..));
                    UpdatePause::Over
                }
                pause => pause,
            };
            if let UpdatePause::Until(at) = status.update_pause {
                next = Some(next.map_or(at, |next: Mono| next.min(at)));
            }
        }
        next
    }

    /// Says that an upgrade pauses.
    pub(super) fn pause_reason(&self, id: &str) -> Option<String> {
        let target = self.target_version(id).filter(|target| self.is_update_paused(target))?;
        self.old_instances(id, target.replace_before_ns).next()?;
        let delay = Duration::from_millis(target.app.update_policy()?.delay_ms);
        Some(format!("its update pauses for {delay:?} after each new instance has become healthy"))
    }
}

fn is_ready_successor(status: &InstanceStatus, target: &TargetVersion) -> bool {
    status.instance.version_ns >= target.replace_before_ns
        && status.is_ready()
        && status.has_passed_readiness()
}
