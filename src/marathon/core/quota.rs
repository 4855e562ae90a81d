//! Determines which quota is blocking an app. The master enforces quota through its offers. The framework enforces it
//! only for the default reservations of Compose services, which the master does not always see.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesita_api::quota::describe;
use mesita_api::resources::Resources;
use mesita_api::resources::roles::top_level;
use mesita_api::task_labels::ONE_OFF;
use mesita_definitions::AppSpec;

use super::instance_status::InstanceStatus;
use super::matcher::{Match, Mismatch, RejectReason};
use super::placement_failure::PlacementFailure;
use super::state::Services;
use super::vacancies::Vacancies;

/// The definitions of the instances that have not ended.
fn running<'a>(statuses: impl Iterator<Item = &'a InstanceStatus>) -> impl Iterator<Item = &'a AppSpec> {
    statuses.filter(|status| !status.is_over()).filter_map(|status| status.app.as_deref())
}

impl Services {
    /// Counts the default reservation of a new instance against the quota of its role. The task takes that reservation if
    /// `offered` has room, so that the master counts it too. `placed` has a definition for each instance that was placed on
    /// the current offers. An instance in a place that is held for it starts even if the limit was lowered meanwhile.
    ///
    /// # Errors
    /// The quota has no room for the instance.
    pub(super) fn within_quota(
        &self,
        app: &AppSpec,
        agent_id: &str,
        offered: &Resources,
        mut found: Match,
        placed: &[Arc<AppSpec>],
        vacancies: &Vacancies,
    ) -> Result<Match, Mismatch> {
        if app.kept.is_none() || self.quota_limits(app).is_none() {
            return Ok(found);
        }
        let unrecorded = self.apps.keys().flat_map(|id| self.unrecorded(id));
        let unrecorded: Vec<Arc<AppSpec>> = unrecorded.filter_map(|one| self.launched_from(one)).collect();
        let starting =
            unrecorded.iter().chain(placed).map(Arc::as_ref).chain(vacancies.places_of_others(app));
        // As in the master, an unreachable instance leaves its share to its replacement.
        let reachable = self.all_statuses().filter(|status| status.unreachable.is_none());
        if let Some(failure) = self.exceeded_limit(app, running(reachable).chain(starting))
            && !vacancies.has_place_for(app, Some(agent_id))
        {
            return Err(RejectReason::UnfulfilledConstraint.because(failure.to_string()).into());
        }
        if let Some(default) = offered.without(&found.resources).pick(&app.default_reservation) {
            found.resources.add(&default);
        }
        Ok(found)
    }

    /// The limit that leaves no room for another instance of an app, beside the instances of `holders`.
    fn exceeded_limit<'a>(
        &self,
        app: &AppSpec,
        holders: impl Iterator<Item = &'a AppSpec>,
    ) -> Option<PlacementFailure> {
        let role = top_level(app.role.as_str());
        let limits = &self.sharing.quotas.get(role)?.limits;
        let holders: Vec<&AppSpec> = holders.filter(|other| top_level(other.role.as_str()) == role).collect();
        limits.iter().find_map(|(name, limit)| {
            let used: i64 = holders.iter().map(|other| other.counted_milli(name)).sum();
            let wanted = app.counted_milli(name);
            (wanted > 0 && used + wanted > *limit).then(|| {
                let [wanted, limit, used] = [wanted, *limit, used].map(|milli| describe(name, milli));
                PlacementFailure {
                    reason: format!(
                        "it needs {wanted}, but the quota limit for role {role} is {limit} and the role's \
                         services already use {used}"
                    ),
                    remedy: format!(
                        "request fewer resources, or raise the limit with `mesita quota set {role}`"
                    ),
                }
            })
        })
    }

    /// Whether the running services leave too little quota for one more instance of each of these definitions.
    pub(super) fn lacks_quota(&self, additional: &[&AppSpec]) -> bool {
        self.lacks_quota_without(additional, &BTreeSet::new())
    }

    /// The same, once the instances of the apps with these IDs have stopped.
    pub(super) fn lacks_quota_without(&self, additional: &[&AppSpec], stopped: &BTreeSet<String>) -> bool {
        additional.iter().enumerate().any(|(position, app)| {
            let staying = self.all_statuses().filter(|status| !stopped.contains(&status.instance.app_id));
            let earlier = additional[..position].iter().copied();
            self.exceeded_limit(app, running(staying).chain(earlier)).is_some()
        })
    }

    /// Why quota keeps the missing instances of an app from starting now.
    pub(super) fn quota_reason(&self, id: &str) -> Option<String> {
        let app = self.target_version(id)?.app;
        if let Some(failure) = self.exceeded_limit(&app, running(self.all_statuses())) {
            return Some(failure.to_string());
        }
        let own = top_level(app.role.as_str());
        let competes = |name: &String| app.resources.milli(name) > 0;
        let mut others = self
            .sharing
            .quotas
            .iter()
            .filter(|(role, quota)| role.as_str() != own && quota.guarantees.keys().any(competes));
        let (first, _) = others.next()?;
        let roles =
            if others.next().is_some() { format!("{first} and other roles") } else { first.to_string() };
        Some(format!("offers exclude the resources guaranteed to {roles}; run `mesita quota ls` for details"))
    }

    /// Why quota keeps them from starting until a user acts: the instances that use it up will stay.
    pub(super) fn quota_failure(&self, id: &str) -> Option<PlacementFailure> {
        if self.sharing.quotas.is_empty() || self.missing_ignoring_delay(id) == 0 {
            return None;
        }
        let app = self.target_version(id).filter(|target| !target.waits)?.app;
        let competes = |other: &&AppSpec| {
            top_level(other.role.as_str()) == top_level(app.role.as_str())
                && !other.definition.labels.contains_key(ONE_OFF)
        };
        let apps = self.apps.keys().filter_map(|id| self.app(id)).filter(competes);
        let failure =
            self.exceeded_limit(&app, running(apps.flat_map(|other| self.lasting_instances(other.id()))))?;
        if self.vacancies().has_place_for(&app, None) { None } else { Some(failure) }
    }
}
