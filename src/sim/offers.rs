//! Tracks what every scheduler was offered and has declined, and checks new offers against that.

use std::collections::BTreeMap;
use std::time::Duration;

use mesita_api::resources::Resources;
use mesita_api::v1::scheduler::{Call, Event, call, event};
use mesita_base::time::Mono;
use mesita_master::core::ConnId;

use super::agents::RESOURCES;

/// An offer without an answer.
#[derive(Clone, Debug)]
struct Offer {
    agent: String,
    resources: Resources,
}

/// Resources that a scheduler has declined for a while.
#[derive(Clone, Debug)]
struct Filter {
    offer: Offer,
    until: Mono,
}

/// The offers and filters of one scheduler's stream.
#[derive(Debug, Default)]
struct StreamOffers {
    node: u64,
    /// Empty until the scheduler is subscribed.
    framework: String,
    offers: BTreeMap<String, Offer>,
    filters: Vec<Filter>,
}

/// The offers and filters of all schedulers.
#[derive(Debug, Default)]
pub(super) struct OfferTracker {
    streams: BTreeMap<ConnId, StreamOffers>,
    /// The newest stream of each framework at each master. Older ones must get no more events.
    newest: BTreeMap<(u64, String), ConnId>,
    /// A change of the maintenance schedule ends filters, and schedulers do not always learn of it.
    pub(super) has_maintenance: bool,
}

impl OfferTracker {
    /// A master sends an event to a scheduler. Returns a description of each broken rule.
    pub(super) fn told(&mut self, node: u64, conn: ConnId, event: &Event, now: Mono) -> Vec<String> {
        let stream = self.streams.entry(conn).or_default();
        stream.node = node;
        let mut problems = Vec::new();
        let kind = event.r#type.and_then(|kind| event::Type::try_from(kind).ok());
        if let Some(subscribed) = &event.subscribed {
            stream.framework.clone_from(&subscribed.framework_id.value);
            self.newest.insert((node, stream.framework.clone()), conn);
        }
        let newest = self.newest.get(&(node, stream.framework.clone()));
        if newest.is_some_and(|newest| *newest != conn) && kind != Some(event::Type::Error) {
            problems.push(format!(
                "an instance of {} gets {kind:?} after another one has replaced it",
                stream.framework
            ));
        }
        match kind {
            Some(event::Type::Offers) => {
                for offer in event.offers.iter().flat_map(|offers| &offers.offers) {
                    let resources = Resources::from_wire(&offer.resources).unwrap_or_default().unallocated();
                    let new = Offer { agent: offer.agent_id.value.clone(), resources };
                    stream.filters.retain(|filter| filter.until > now);
                    let refused = stream.filters.iter().find(|filter| {
                        filter.offer.agent == new.agent && filter.offer.resources.contains(&new.resources)
                    });
                    if let Some(filter) = refused.filter(|_| !self.has_maintenance) {
                        problems.push(format!(
                            "{} of {} is offered again, which was declined until {:?}",
                            new.resources,
                            new.agent,
                            filter.until.since_start()
                        ));
                    }
                    stream.offers.insert(offer.id.value.clone(), new);
                }
                problems.extend(self.too_much(node));
            }
            Some(event::Type::Rescind) => {
                if let Some(rescind) = &event.rescind {
                    stream.offers.remove(&rescind.offer_id.value);
                }
            }
            Some(event::Type::Failure) => {
                // The master forgets an agent, and with it the filters for that agent. The end of an executor changes
                // no filter.
                let failure = event.failure.as_ref().filter(|failure| failure.executor_id.is_none());
                let agent = failure.and_then(|failure| failure.agent_id.as_ref());
                let is_gone = |filter: &Filter| agent.is_some_and(|agent| agent.value == filter.offer.agent);
                stream.filters.retain(|filter| !is_gone(filter));
            }
            _ => {}
        }
        problems
    }

    /// Describes the offers of a master that are more than the agent has.
    fn too_much(&self, node: u64) -> Option<String> {
        let total = Resources::parse(RESOURCES).unwrap_or_default();
        let mut sums: BTreeMap<&str, Resources> = BTreeMap::new();
        for offer in self
            .streams
            .values()
            .filter(|stream| stream.node == node)
            .flat_map(|stream| stream.offers.values())
        {
            sums.entry(&offer.agent).or_default().add(&offer.resources);
        }
        let (agent, sum) = sums.into_iter().find(|(_, sum)| !total.contains(sum))?;
        Some(format!("{sum} of {agent} is on offer, but that agent has {total}"))
    }

    /// A master receives a scheduler's call.
    pub(super) fn called(&mut self, conn: ConnId, call: &Call, now: Mono) {
        let Some(stream) = self.streams.get_mut(&conn) else { return };
        match call.r#type.and_then(|kind| call::Type::try_from(kind).ok()) {
            Some(call::Type::Decline) => {
                let Some(decline) = &call.decline else { return };
                let seconds = decline.filters.as_ref().and_then(|filters| filters.refuse_seconds);
                for id in &decline.offer_ids {
                    let Some(offer) = stream.offers.remove(&id.value) else { continue };
                    if let Some(seconds) = seconds.filter(|seconds| (0.0..=3_600.0).contains(seconds)) {
                        stream
                            .filters
                            .push(Filter { offer, until: now.after(Duration::from_secs_f64(seconds)) });
                    }
                }
            }
            Some(call::Type::Accept) => {
                for id in call.accept.iter().flat_map(|accept| &accept.offer_ids) {
                    stream.offers.remove(&id.value);
                }
            }
            Some(call::Type::Revive) => stream.filters.clear(),
            Some(call::Type::Teardown) => drop(self.streams.remove(&conn)),
            _ => {}
        }
    }

    pub(super) fn close(&mut self, conn: ConnId) {
        self.streams.remove(&conn);
    }

    pub(super) fn close_all(&mut self, node: u64) {
        self.streams.retain(|_, stream| stream.node != node);
        self.newest.retain(|(at, _), _| *at != node);
    }
}
