//! Keeps an update from trusting a new instance that has only just started.
//!
//! A program that cannot start usually runs for a moment. Without a health check, that moment would let the update stop the next
//! old instance, and a crash loop would stop them all. Marathon apps keep Marathon's rule, for which running is enough.

use std::time::Duration;

use mesita_base::time::Mono;

use super::instance_status::InstanceStatus;
use super::pace::{UpdatePause, is_ready_successor};
use super::state::Services;

impl Services {
    /// Sets how long a new instance of a service without a health check must run before it replaces an old one.
    pub fn set_min_run(&mut self, min_run: Duration) {
        self.min_run = min_run;
    }

    /// Starts and ends these periods for the instances of an app. Returns when the next one ends.
    pub(super) fn advance_min_runs(&mut self, id: &str, now: Mono) -> Option<Mono> {
        let target = self.target_version(id).filter(|_| !self.min_run.is_zero())?;
        let is_unchecked = target.app.is_service() && target.app.health_checks.is_empty();
        let applies = is_unchecked && self.old_instances(id, target.replace_before_ns).next().is_some();
        let end = now.after(self.min_run);
        let mut next: Option<Mono> = None;
        for status in self.apps.get_mut(id)?.statuses_mut() {
            status.min_run = match status.min_run {
                UpdatePause::NotBegun if applies && is_ready_successor(status, &target) => {
                    UpdatePause::Until(end)
                }
                UpdatePause::Until(at) if at <= now => UpdatePause::Over,
                unchanged => unchanged,
            };
            if let UpdatePause::Until(at) = status.min_run {
                next = Some(next.map_or(at, |next| next.min(at)));
            }
        }
        next
    }
}

impl InstanceStatus {
    /// Whether this new instance may take the place of an old one.
    pub(super) fn is_proven(&self) -> bool {
        self.has_passed_readiness() && (self.has_ended() || !matches!(self.min_run, UpdatePause::Until(_)))
    }
}
