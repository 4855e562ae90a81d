//! Prevents apps from using capacity that is held for other apps ([`super::capacity`]). The master offers that capacity
//! to the framework as a whole, so the framework has to divide it.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesita_api::resources::roles::top_level;
use mesita_api::resources::{Amounts, Resources};
use mesita_definitions::AppSpec;
use mesita_state::{CapacityHold, UnusedHold};

use super::instance_status::InstanceStatus;
use super::nodes::violated_constraint;
use super::state::Services;

/// The unused part of a hold.
#[derive(Debug)]
struct Vacancy {
    app: Arc<AppSpec>,
    places: usize,
    unused: UnusedHold,
    /// The quota that was unused before this batch. The offers of other agents may contain it even after a place is filled.
    quota: Amounts,
    /// Whether the agent takes tasks of the app's current definition.
    is_agent_usable: bool,
}

impl Vacancy {
    /// Whether the next instance of its app can start here.
    fn takes_instance(&self) -> bool {
        let is_held = |(name, milli): (&str, i64)| self.quota.get(name).is_some_and(|held| *held >= milli);
        self.is_agent_usable && self.app.resources.scalar_sums().into_iter().all(is_held)
    }
}

/// The unused parts of all holds while one batch of offers is matched, by agent ID.
#[derive(Debug, Default)]
pub(super) struct Vacancies(BTreeMap<String, Vec<Vacancy>>);

impl Vacancies {
    fn of_others<'a>(
        &'a self,
        app: &'a AppSpec,
        agent_id: &str,
    ) -> impl Iterator<Item = &'a Vacancy> + use<'a> {
        // The master does not offer what is held in another role.
        self.0
            .get(agent_id)
            .into_iter()
            .flatten()
            .filter(|one| one.app.id() != app.id() && one.app.role == app.role)
    }

    /// The part of an offer that an app may use. `limits` is the quota of its role.
    pub(super) fn usable_by(
        &self,
        app: &AppSpec,
        agent_id: &str,
        offered: &Resources,
        limits: Option<&Amounts>,
    ) -> Resources {
        let mut left = offered.clone();
        for vacancy in self.of_others(app, agent_id) {
            left = left.without(&vacancy.unused.part_of(&left));
        }
        // Quota that is held on one agent can appear in the offer of any other. An offer does not say whether quota has
        // limited it, so this assumes that it has. The master offers a hold regardless of quota, so an app that used its own
        // quota elsewhere would get it twice.
        let elsewhere = self.0.iter().filter(|(other, _)| limits.is_some() && *other != agent_id);
        let is_needed_there =
            |one: &&Vacancy| one.app.role == app.role && (one.app.id() != app.id() || one.takes_instance());
        // The app's own room stays usable even if the role has exceeded its quota.
        let own = self.0.get(agent_id).into_iter().flatten().find(|one| one.app.id() == app.id());
        let own_hold = |name: &str| own.and_then(|one| one.unused.amounts.get(name)).copied().unwrap_or(0);
        for vacancy in elsewhere.flat_map(|(_, vacancies)| vacancies).filter(is_needed_there) {
            let limited =
                vacancy.quota.iter().filter(|(name, _)| limits.is_some_and(|all| all.contains_key(*name)));
            let most = limited
                .map(|(name, milli)| (name.clone(), (left.milli(name) - milli).max(own_hold(name))))
                .collect();
            left = left.cut_to(&most);
        }
        app.usable_resources(&left)
    }

    /// Whether a vacant place on this agent, or on any, has room for an instance of its app. That place has its own quota.
    pub(super) fn has_place_for(&self, app: &AppSpec, agent_id: Option<&str>) -> bool {
        let agents = self.0.iter().filter(|(id, _)| agent_id.is_none_or(|wanted| wanted == *id));
        let mut vacancies = agents.flat_map(|(_, vacancies)| vacancies);
        vacancies.any(|one| one.app.id() == app.id() && one.places > 0 && one.takes_instance())
    }

    /// An app other than this one for which room is held on an agent.
    pub(super) fn other_holder<'a>(&'a self, app: &'a AppSpec, agent_id: &str) -> Option<&'a str> {
        self.of_others(app, agent_id).find(|one| !one.unused.amounts.is_empty()).map(|one| one.app.id())
    }

    /// One definition for each vacant place of the other apps.
    pub(super) fn places_of_others<'a>(&'a self, app: &'a AppSpec) -> impl Iterator<Item = &'a AppSpec> {
        let others = self.0.values().flatten().filter(|one| one.app.id() != app.id());
        others.flat_map(|one| std::iter::repeat_n(&*one.app, one.places))
    }

    /// Notes that an instance was placed on an agent.
    pub(super) fn fill(&mut self, app: &AppSpec, agent_id: &str) {
        let mut of_agent = self.0.get_mut(agent_id).into_iter().flatten();
        if let Some(vacancy) = of_agent.find(|one| one.app.id() == app.id()) {
            vacancy.places = vacancy.places.saturating_sub(1);
            vacancy.unused.amounts.retain(|name, milli| {
                *milli -= app.resources.milli(name);
                *milli > 0
            });
        }
    }
}

impl Services {
    pub(super) fn vacancies(&self) -> Vacancies {
        let mut vacancies = Vacancies::default();
        for hold in self.state.capacity().iter() {
            let Some(definitions) = self.definitions(&hold.app_id) else { continue };
            let launching =
                self.unrecorded(&hold.app_id).filter(|instance| instance.agent_id == hold.agent_id);
            let launching = launching.filter_map(|instance| self.launched_from(instance));
            let used: Vec<Arc<AppSpec>> =
                self.occupants(hold).filter_map(|one| one.app.clone()).chain(launching).collect();
            let unused = hold.unused(used.iter().map(|app| &app.resources));
            let places = (hold.places as usize).saturating_sub(used.len());
            if places == 0 && unused.amounts.is_empty() {
                continue;
            }
            let app = &definitions.current.app;
            let agent = self.nodes.get(&hold.agent_id).filter(|agent| agent.takes_tasks());
            vacancies.0.entry(hold.agent_id.clone()).or_default().push(Vacancy {
                app: Arc::clone(app),
                is_agent_usable: agent.is_some_and(|agent| violated_constraint(agent, app).is_none()),
                places,
                quota: unused.amounts.clone(),
                unused,
            });
        }
        vacancies
    }

    /// The instances that are known to use a hold. After an election, a recorded instance may have exited unnoticed.
    pub(super) fn occupants<'a>(
        &'a self,
        hold: &'a CapacityHold,
    ) -> impl Iterator<Item = &'a InstanceStatus> {
        let here = self.instances_of(&hold.app_id).filter(|(instance, _)| instance.agent_id == hold.agent_id);
        here.map(|(_, status)| status).filter(|status| status.confirmed && !status.is_over())
    }

    /// The limits of the quota that applies to an app.
    pub(super) fn quota_limits(&self, app: &AppSpec) -> Option<&Amounts> {
        self.sharing
            .quotas
            .get(top_level(app.role.as_str()))
            .map(|quota| &quota.limits)
            .filter(|all| !all.is_empty())
    }
}
