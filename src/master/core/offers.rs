//! Creates offers, and removes them when they are no longer outstanding.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesita_api::resources::{Format, ScalarTotals};
use mesita_api::v1;
use mesita_api::v1::scheduler::{Event, call, event};
use mesita_base::id::{AgentId, FrameworkId, OfferId, Role};
use mesita_base::shared_map::SharedMap;
use mesita_base::time::{Mono, Now, seconds_capped};
use mesita_registry::core::Maintenance;

use super::agents::Agent;
use super::frameworks::Framework;
use super::io::Effect;
use super::state::Master;
use super::wire;
use crate::allocator::Grant;

/// Longest time for which a framework can refuse resources: 365 days.
const MAX_REFUSAL: Duration = Duration::from_secs(31_536_000);
/// Refusal time if the framework gives none, or a negative one.
const DEFAULT_REFUSAL: Duration = Duration::from_secs(5);

/// Resources of one agent that a framework can use in one role.
pub(super) type Offer = Grant;

/// The offers that are still valid. Their frameworks and agents list them, too; only this file changes those lists.
#[derive(Clone, Debug, Default)]
pub(super) struct Offers {
    offers: SharedMap<OfferId, Offer>,
    /// The resources of all offers.
    resources: ScalarTotals,
}

impl Offers {
    pub(super) fn get(&self, id: &OfferId) -> Option<&Offer> {
        self.offers.get(id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&OfferId, &Offer)> {
        self.offers.iter()
    }

    pub(super) fn count(&self) -> usize {
        self.offers.len()
    }

    /// The resources of all offers.
    pub(super) fn resources(&self) -> &ScalarTotals {
        &self.resources
    }

    fn insert(&mut self, id: OfferId, offer: Offer) {
        self.resources.add(&offer.resources);
        self.offers.insert(id, offer);
    }

    fn remove(&mut self, id: &OfferId) -> Option<Offer> {
        let offer = self.offers.remove(id)?;
        self.resources.subtract(&offer.resources);
        Some(offer)
    }
}

/// How long the master does not offer declined resources to the framework again (Mesos: 5 s if absent or negative, at
/// most a year).
pub(super) fn refuse_duration(filters: Option<&v1::Filters>) -> Duration {
    match filters.and_then(|filters| filters.refuse_seconds) {
        Some(seconds) if seconds >= 0.0 => seconds_capped(seconds, MAX_REFUSAL),
        _ => DEFAULT_REFUSAL,
    }
}

impl Master {
    /// Turns the allocator's grants into offers, with one event for each framework.
    pub(super) fn make_offers(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let mut events: BTreeMap<FrameworkId, Vec<v1::Offer>> = BTreeMap::new();
        for grant in self.allocator.allocate(now.mono) {
            let framework_id = grant.framework_id.clone();
            match self.make_offer(&grant, now.mono) {
                Some(offer) => events.entry(framework_id).or_default().push(offer),
                // The framework has disconnected, or the agent is gone.
                None => self.release(&grant, None, now),
            }
        }
        for (framework_id, offers) in events {
            let Some(conn) = self.frameworks.conn(&framework_id) else { continue };
            let offers = Some(event::Offers { offers });
            effects.push(Effect::to_scheduler(conn, Event { offers, ..wire::event(event::Type::Offers) }));
        }
    }

    fn make_offer(&mut self, grant: &Grant, now: Mono) -> Option<v1::Offer> {
        let framework =
            self.frameworks.get_mut(&grant.framework_id).filter(|framework| framework.conn.is_some())?;
        let agent = self.agents.get_mut(&grant.agent_id)?;
        let id = self.ids.next_offer();
        framework.offers.insert(id.clone());
        agent.offers.insert(id.clone());
        let message = offer_message(&id, grant, agent, Some(framework), &self.maintenance);
        self.offer_expiry.add(id.clone(), now);
        self.offers.insert(id, grant.clone());
        if message.unavailability.is_some() {
            self.inverse_offers.plan_check(&grant.agent_id, Mono::default());
        }
        Some(message)
    }

    pub(super) fn decline(&mut self, id: &FrameworkId, decline: call::Decline, now: Now) {
        let refuse_duration = refuse_duration(decline.filters.as_ref());
        for offer_id in decline.offer_ids {
            let offer_id = OfferId::new(&offer_id.value);
            if self.offers.get(&offer_id).is_some_and(|offer| &offer.framework_id == id) {
                self.take_back(&offer_id, Some(refuse_duration), now);
            }
        }
    }

    /// Ends an offer and releases its resources.
    pub(super) fn take_back(&mut self, id: &OfferId, refuse_duration: Option<Duration>, now: Now) {
        if let Some(offer) = self.end_offer(id) {
            self.release(&offer, refuse_duration, now);
        }
    }

    /// Returns the resources of an offer to the allocator.
    fn release(&mut self, offer: &Offer, refuse: Option<Duration>, now: Now) {
        self.allocator.release(&offer.framework_id, &offer.agent_id, &offer.resources, refuse, now.mono);
    }

    /// Ends an offer. Its resources stay charged to the framework.
    pub(super) fn end_offer(&mut self, id: &OfferId) -> Option<Offer> {
        let offer = self.offers.remove(id)?;
        self.offer_expiry.remove(id, &offer.framework_id);
        if let Some(framework) = self.frameworks.get_mut(&offer.framework_id) {
            framework.offers.remove(id);
        }
        if let Some(agent) = self.agents.get_mut(&offer.agent_id) {
            agent.offers.remove(id);
        }
        Some(offer)
    }

    /// Takes an offer back and tells its framework, which does not get the resources again for `refuse_duration`.
    pub(super) fn rescind(
        &mut self,
        id: &OfferId,
        refuse_duration: Option<Duration>,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        let Some(offer) = self.offers.get(id) else { return };
        let conn = self.frameworks.conn(&offer.framework_id);
        self.take_back(id, refuse_duration, now);
        if let Some(conn) = conn {
            let rescind = Some(event::Rescind { offer_id: wire::offer_id(id) });
            effects.push(Effect::to_scheduler(conn, Event { rescind, ..wire::event(event::Type::Rescind) }));
        }
    }

    /// Rescinds all offers of an agent's resources.
    pub(super) fn rescind_all(&mut self, id: &AgentId, now: Now, effects: &mut Vec<Effect>) {
        let offers: Vec<_> =
            self.agents.get(id).map(|agent| agent.offers.iter().cloned().collect()).unwrap_or_default();
        for offer_id in offers {
            self.rescind(&offer_id, None, now, effects);
        }
    }

    /// Rescinds a framework's offers for roles that it has left.
    pub(super) fn rescind_other_roles(
        &mut self,
        id: &FrameworkId,
        roles: &BTreeSet<Role>,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        let Some(framework) = self.frameworks.get(id) else { return };
        let other = framework
            .offers
            .iter()
            .filter(|offer_id| self.offers.get(offer_id).is_some_and(|offer| !roles.contains(&offer.role)));
        let other: Vec<OfferId> = other.cloned().collect();
        for offer_id in other {
            self.rescind(&offer_id, None, now, effects);
        }
    }
}

/// The API message of an offer, with the fields that the framework's capabilities allow. For the operator API there
/// is no framework, and the message has all fields.
pub(super) fn offer_message(
    id: &OfferId,
    offer: &Offer,
    agent: &Agent,
    framework: Option<&Framework>,
    maintenance: &Maintenance,
) -> v1::Offer {
    let info = &agent.info;
    let refined = framework.is_none_or(|framework| framework.capabilities.reservation_refinement);
    let allocation = framework.is_none_or(|framework| framework.capabilities.multi_role);
    let format = if refined { Format::PostRefinement } else { Format::PreRefinement };
    let resources = if allocation { offer.resources.clone() } else { offer.resources.unallocated() };
    let role = Some(offer.role.to_string());
    let executors = agent.executors.of(&offer.framework_id);
    v1::Offer {
        id: wire::offer_id(id),
        framework_id: wire::framework_id(&offer.framework_id),
        agent_id: wire::agent_id(&offer.agent_id),
        hostname: info.hostname.clone(),
        url: Some(agent_url(info)),
        unavailability: maintenance.window_of(info).map(|(_, window)| window),
        domain: info.domain.clone(),
        resources: resources.to_wire(format),
        attributes: info.attributes.clone(),
        executor_ids: executors.map(|executor| executor.info.executor_id.clone()).collect(),
        allocation_info: allocation.then_some(v1::resource::AllocationInfo { role }),
    }
}

/// The address of an agent in offers and inverse offers.
pub(super) fn agent_url(info: &v1::AgentInfo) -> v1::Url {
    let address = v1::Address {
        hostname: Some(info.hostname.clone()),
        ip: Some(info.hostname.clone()),
        port: info.port(),
    };
    v1::Url { scheme: "http".to_owned(), address, path: Some("/slave(1)".to_owned()), ..Default::default() }
}
