//! Rescinds offers that a framework has left unanswered while another framework needs resources.
//!
//! Without this, a scheduler that hangs would keep all free resources, and no crashed service could restart. A framework
//! that has no competitor can keep its offers indefinitely, as in Mesos.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use mesita_base::id::{FrameworkId, OfferId};
use mesita_base::time::{Mono, Now};

use super::io::Effect;
use super::state::Master;

/// How long a framework can keep an offer that another framework may need. For the same time afterward, it is not offered
/// these resources again: its share is usually the smallest, so it would get them back at once.
const OFFER_TIMEOUT: Duration = Duration::from_secs(30);

/// The ages of the outstanding offers.
#[derive(Debug, Default)]
pub(super) struct OfferExpiry {
    /// The offers that are not overdue yet, each with the time when it will be, oldest first. Some may have ended.
    recent: VecDeque<(Mono, OfferId)>,
    overdue: BTreeMap<FrameworkId, BTreeSet<OfferId>>,
}

impl OfferExpiry {
    pub(super) fn add(&mut self, id: OfferId, now: Mono) {
        self.recent.push_back((now.after(OFFER_TIMEOUT), id));
    }

    pub(super) fn remove(&mut self, id: &OfferId, framework_id: &FrameworkId) {
        let Some(offers) = self.overdue.get_mut(framework_id) else { return };
        offers.remove(id);
        if offers.is_empty() {
            self.overdue.remove(framework_id);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Mono> {
        self.recent.front().map(|(due, _)| *due)
    }
}

impl Master {
    pub(super) fn expire_offers(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let expiry = &mut self.offer_expiry;
        while let Some((due, id)) = expiry.recent.front() {
            if let Some(offer) = self.offers.get(id) {
                if *due > now.mono {
                    break;
                }
                expiry.overdue.entry(offer.framework_id.clone()).or_default().insert(id.clone());
            }
            expiry.recent.pop_front();
        }
        let contested = expiry.overdue.iter().filter(|(holder, _)| self.allocator.has_competitor(holder));
        let expired: Vec<OfferId> = contested.flat_map(|(_, offers)| offers).cloned().collect();
        for id in expired {
            self.rescind(&id, Some(OFFER_TIMEOUT), now, effects);
        }
    }
}

#[cfg(test)]
mod tests {
    use mesita_api::v1::scheduler::{Call, call};

    use super::*;
    use crate::core::io::Input;
    use crate::core::script_tests::{Script, events, framework_info, offers};

    const SERVICES: u64 = 1;
    const SILENT: u64 = 2;

    /// A cluster with one agent, whose resources are all offered to a framework that never responds.
    struct Cluster {
        script: Script,
        services: FrameworkId,
    }

    impl Cluster {
        fn new() -> Self {
            let mut script = Script::new();
            script.master.config.agent_unreachable_after = Duration::from_secs(3_600);
            let services = script.framework(SERVICES, framework_info(60.0));
            let mut cluster = Self { script, services };
            cluster.call(call::Type::Suppress);
            cluster.script.framework(SILENT, framework_info(60.0));
            assert_eq!(offers(&cluster.script.register(1, "node"), SILENT).len(), 1);
            cluster
        }

        fn call(&mut self, kind: call::Type) -> Vec<Effect> {
            self.script.call(SERVICES, &self.services, Call { r#type: Some(kind.into()), ..Call::default() })
        }
    }

    fn rescinded(effects: &[Effect]) -> usize {
        events(effects, SILENT).iter().filter(|event| event.rescind.is_some()).count()
    }

    #[test]
    fn a_framework_keeps_an_old_offer_until_another_one_needs_resources() {
        let mut cluster = Cluster::new();
        assert_eq!(rescinded(&cluster.script.pass(120)), 0);
        let effects = cluster.call(call::Type::Revive);
        assert_eq!((rescinded(&effects), offers(&effects, SERVICES).len()), (1, 1));
        assert_eq!(offers(&effects, SILENT), []);
    }

    #[test]
    fn a_new_offer_lasts_for_the_timeout() {
        let mut cluster = Cluster::new();
        assert_eq!(rescinded(&cluster.call(call::Type::Revive)), 0);
        assert_eq!(rescinded(&cluster.script.pass(OFFER_TIMEOUT.as_secs() - 1)), 0);
        let effects = cluster.script.pass(1);
        assert_eq!((rescinded(&effects), offers(&effects, SERVICES).len()), (1, 1));
    }

    #[test]
    fn offers_that_have_ended_need_no_timer() {
        let mut cluster = Cluster::new();
        assert!(cluster.script.master.offer_expiry.next_deadline().is_some());
        cluster.script.hang_up(SILENT);
        cluster.script.feed(Input::Tick);
        assert_eq!(cluster.script.master.offer_expiry.next_deadline(), None);
    }
}
