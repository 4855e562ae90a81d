//! GET_FRAMEWORKS.

use mesita_api::resources::Format;
use mesita_api::v1::master::response::{self, get_frameworks};
use mesita_base::id::FrameworkId;

use crate::core::frameworks::Framework;
use crate::core::offers::offer_message;
use crate::core::snapshot::Snapshot;
use crate::core::usage::Usage;
use crate::core::wire;

impl Snapshot {
    pub(super) fn get_frameworks(&self, usage: &Usage) -> response::GetFrameworks {
        response::GetFrameworks {
            frameworks: self.running_frameworks(usage).collect(),
            completed_frameworks: self.completed_frameworks(usage).collect(),
            ..Default::default()
        }
    }

    pub(super) fn running_frameworks(
        &self,
        usage: &Usage,
    ) -> impl Iterator<Item = get_frameworks::Framework> {
        self.frameworks.iter().map(move |(id, framework)| self.framework_message(id, framework, usage))
    }

    /// The removed frameworks.
    pub(super) fn completed_frameworks(
        &self,
        usage: &Usage,
    ) -> impl Iterator<Item = get_frameworks::Framework> {
        self.completed.iter().map(move |completed| self.framework_message(&completed.0, &completed.1, usage))
    }

    pub(in crate::core) fn framework_message(
        &self,
        id: &FrameworkId,
        framework: &Framework,
        usage: &Usage,
    ) -> get_frameworks::Framework {
        let share = usage.of_framework(id);
        let offers = framework.offers.iter().filter_map(|offer_id| {
            let offer = self.offers.get(offer_id)?;
            let agent = self.agents.get(&offer.agent_id)?;
            Some(offer_message(offer_id, offer, agent, None, &self.maintenance))
        });
        get_frameworks::Framework {
            framework_info: (*framework.info).clone(),
            active: framework.conn.is_some(),
            connected: framework.conn.is_some(),
            recovered: framework.recovered,
            registered_time: Some(wire::time_info(framework.registered)),
            reregistered_time: Some(wire::time_info(framework.reregistered)),
            unregistered_time: framework.unregistered.map(wire::time_info),
            offers: offers.collect(),
            inverse_offers: self.inverse_offers.open_of(id).cloned().collect(),
            allocated_resources: share.used.to_wire(Format::Endpoint),
            offered_resources: share.offered.to_wire(Format::Endpoint),
            // Mesos always writes them, even if the framework has none.
            offer_constraints: Some(framework.constraints.clone().unwrap_or_default()),
        }
    }
}
