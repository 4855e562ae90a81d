//! Moves instances off machines before their maintenance windows start.
//!
//! From [`LEAD_TIME`] before a window until its end, the framework treats the machine's agents as draining
//! (`departures`) and declines their offers. Unlike a drain, this never stops an instance that has no replacement: such
//! instances run until the operator takes the machine down, and are restarted and updated there as usual.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesita_api::maintenance::period;
use mesita_api::v1;
use mesita_api::v1::scheduler::call;
use mesita_base::time::{Mono, Now, Timestamp};
use mesita_controllers::{AgentAvailability, KnownAgent};
use mesita_definitions::AppSpec;
use mesita_registry::core::Maintenance;

use super::departures::keeps_data_in_one_place;
use super::io::Effect;
use super::launch::DECLINE_DURATION;
use super::matcher::{Reject, RejectReason};
use super::state::Services;

/// How long before a window the instances begin to move.
const LEAD_TIME: Duration = Duration::from_secs(600);

/// The maintenance schedule, and the agents that the framework leaves for it.
#[derive(Debug, Default)]
pub(super) struct MaintenanceWindows {
    maintenance: Arc<Maintenance>,
    /// What the registry records of these agents, by their ids.
    vacated: BTreeMap<String, KnownAgent>,
    /// When the set of these agents changes by itself.
    next_change: Option<Mono>,
    /// The schedule or the agents have changed.
    is_stale: bool,
}

impl MaintenanceWindows {
    pub(super) fn set_schedule(&mut self, maintenance: &Arc<Maintenance>) {
        self.is_stale |= !Arc::ptr_eq(&self.maintenance, maintenance) && self.maintenance != *maintenance;
        self.maintenance = Arc::clone(maintenance);
    }

    /// Notes that the registry's record of an agent has changed.
    pub(super) fn note_agent(&mut self, id: &str) {
        self.vacated.remove(id);
        self.is_stale |= !self.maintenance.schedule().windows.is_empty();
    }

    pub(super) fn vacates(&self, agent_id: &str) -> bool {
        self.vacated.contains_key(agent_id)
    }

    pub(super) fn vacates_any(&self) -> bool {
        !self.vacated.is_empty()
    }

    pub(super) fn next_deadline(&self) -> Option<Mono> {
        self.next_change
    }
}

/// Whether instances must stay away from a machine with this window, and how long until that changes.
fn state_at(window: &v1::Unavailability, now: Timestamp) -> (bool, Option<Duration>) {
    let (start, end) = period(window);
    match start.since(now).saturating_sub(LEAD_TIME) {
        wait if !wait.is_zero() => (false, Some(wait)),
        _ if end.is_some_and(|end| end <= now) => (false, None),
        _ => (true, end.map(|end| end.since(now))),
    }
}

impl Services {
    /// Rejects the offer of a machine whose maintenance is near, unless the app cannot run elsewhere.
    pub(super) fn maintenance_refusal(
        &self,
        app: &AppSpec,
        offer: &v1::Offer,
        now: Timestamp,
    ) -> Option<Reject> {
        let window = offer.unavailability.filter(|window| state_at(window, now).0)?;
        if keeps_data_in_one_place(app) || self.stays_for_maintenance(app, &offer.agent_id.value) {
            return None;
        }
        let start = period(&window).0.rfc3339_millis();
        Some(
            RejectReason::AgentMaintenance
                .because(format!("the machine is scheduled for maintenance from {start}")),
        )
    }

    /// Whether an app keeps using an agent whose maintenance is near, because no other node can replace that one.
    pub(super) fn stays_for_maintenance(&self, app: &AppSpec, agent_id: &str) -> bool {
        self.windows.vacates(agent_id) && (app.is_global || !self.has_ready_node_for(app))
    }

    /// Begins to leave the agents whose windows are near, and returns to those whose windows are over or cancelled.
    pub(super) fn follow_maintenance(&mut self, now: Now) {
        let windows = &mut self.windows;
        if !std::mem::take(&mut windows.is_stale) && windows.next_change.is_none_or(|at| at > now.mono) {
            return;
        }
        let (mut changes, mut waits) = (Vec::new(), Vec::new());
        for (id, present) in self.nodes.iter() {
            let recorded = windows.vacated.remove(id).unwrap_or_else(|| present.clone());
            let mut wanted = recorded.clone();
            if let Some((_, window)) = windows.maintenance.window_of(&recorded.info) {
                let (is_near, wait) = state_at(&window, now.wall);
                waits.extend(wait);
                if is_near && recorded.keeps_instances() {
                    wanted.availability = AgentAvailability::MovesServices(period(&window).0);
                    windows.vacated.insert(id.clone(), recorded);
                }
            }
            changes.extend((wanted != *present).then(|| (id.clone(), Some(wanted))));
        }
        windows.next_change = waits.into_iter().min().map(|wait| now.mono.after(wait));
        if !changes.is_empty() {
            self.demand.on_relaxed_requirements();
            self.change_agents(changes);
        }
    }

    /// Tells the master that the framework will leave the agents in time. The registry has the windows, too.
    pub(super) fn accept_inverse_offers(&self, offers: Vec<v1::InverseOffer>, effects: &mut Vec<Effect>) {
        let accept = call::AcceptInverseOffers {
            inverse_offer_ids: offers.into_iter().map(|offer| offer.id).collect(),
            filters: Some(v1::Filters { refuse_seconds: Some(DECLINE_DURATION.as_secs_f64()) }),
        };
        self.call(call::Type::AcceptInverseOffers, |call| call.accept_inverse_offers = Some(accept), effects);
    }
}
