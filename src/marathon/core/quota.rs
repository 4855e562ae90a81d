//! Says which quota holds an app back. The master enforces quota through its offers; the framework only explains.

use mesita_api::quota::describe;
use mesita_api::resources::roles::top_level;
use mesita_api::task_labels::ONE_OFF;
use mesita_definitions::AppSpec;

use super::instance_status::InstanceStatus;
use super::placement_failure::PlacementFailure;
use super::state::Services;

impl Services {
    /// The limit that leaves no room for another instance of an app, beside the instances of `holders`.
    fn exceeded_limit<'a>(
        &self,
        app: &AppSpec,
        holders: impl Iterator<Item = &'a InstanceStatus>,
    ) -> Option<PlacementFailure> {
        let role = top_level(app.role.as_str());
        let limits = &self.sharing.quotas.get(role)?.limits;
        let holders = holders.filter(|status| !status.is_over()).filter_map(|status| status.app.as_deref());
        let holders: Vec<&AppSpec> = holders.filter(|other| top_level(other.role.as_str()) == role).collect();
        limits.iter().find_map(|(name, limit)| {
            let used: i64 = holders.iter().map(|other| other.resources.milli(name)).sum();
            let wanted = app.resources.milli(name);
            (wanted > 0 && used + wanted > *limit).then(|| {
                let [wanted, limit, used] = [wanted, *limit, used].map(|milli| describe(name, milli));
                PlacementFailure {
                    reason: format!("it needs {wanted}, but the quota of {role} limits it to {limit}, and its services use {used}"),
                    remedy: format!("ask for less, or raise the limit with `mesita quota set {role}`"),
                }
            })
        })
    }

    /// Why quota keeps the missing instances of an app from starting now.
    pub(super) fn quota_reason(&self, id: &str) -> Option<String> {
        let app = self.target_version(id)?.app;
        if let Some(failure) = self.exceeded_limit(&app, self.all_statuses()) {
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
        Some(format!("offers leave out what is guaranteed to {roles}: see `mesita quota ls`"))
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
        self.exceeded_limit(&app, apps.flat_map(|other| self.lasting_instances(other.id())))
    }
}
