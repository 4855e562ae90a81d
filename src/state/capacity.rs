//! Capacity holds: resources on an agent that are set aside for an app while its instances are being replaced.
//!
//! The service framework records a hold before it stops an instance that it will replace, and for as long as an
//! instance can run on only one node. The part of a hold that the app's tasks are not using is not offered to other
//! frameworks, is not used for other apps, and counts against the quota of the app's role.
//! Holds are replicated, so a new leader respects them from its first offer.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesita_api::resources::{AcceptedReservations, Amounts, Ranges, Resources, Scalar, Value};
use mesita_base::id::Role;
use mesita_base::shared_map::SharedMap;
use mesita_definitions::ids;
use prost::Message;

/// The room that one app keeps on one agent, including what its running instances use.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CapacityHold {
    /// The app.
    #[prost(string, tag = "1")]
    pub app_id: String,
    /// The agent.
    #[prost(string, tag = "2")]
    pub agent_id: String,
    /// The agent's host, as instances record it.
    #[prost(string, tag = "3")]
    pub host: String,
    /// The role in which the app receives offers.
    #[prost(string, tag = "4")]
    pub role: String,
    /// The number of instances that the room is for. In a command, zero removes the hold.
    #[prost(uint32, tag = "5")]
    pub places: u32,
    /// The scalar resources of all places together, in thousandths.
    #[prost(btree_map = "string, int64", tag = "6")]
    pub amounts: BTreeMap<String, i64>,
    /// The host ports that the instances have used, in ascending order.
    #[prost(uint32, repeated, tag = "7")]
    pub ports: Vec<u32>,
    /// Whether the app can use unreserved resources.
    #[prost(bool, tag = "8")]
    pub accepts_unreserved: bool,
    /// Whether the app can use resources that are reserved for its role.
    #[prost(bool, tag = "9")]
    pub accepts_reserved: bool,
}

/// The part of a hold that no task uses.
#[derive(Clone, Debug, PartialEq)]
pub struct UnusedHold {
    /// The role of the hold.
    pub role: Role,
    /// The scalar resources, in thousandths. All are positive.
    pub amounts: Amounts,
    ports: Ranges,
    accepted: AcceptedReservations,
}

/// All holds, by app ID and agent ID.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CapacityHolds(SharedMap<(String, String), Arc<CapacityHold>>);

impl CapacityHold {
    /// The start of the IDs of the app's tasks.
    #[must_use]
    pub fn task_prefix(&self) -> String {
        format!("{}.instance-", ids::safe(&self.app_id))
    }

    /// What is left of the hold while the app's tasks on the agent use these resources.
    pub fn unused<'a>(&self, used: impl Iterator<Item = &'a Resources>) -> UnusedHold {
        let mut amounts = self.amounts.clone();
        for resources in used {
            amounts.iter_mut().for_each(|(name, milli)| *milli -= resources.milli(name));
        }
        amounts.retain(|_, milli| *milli > 0);
        let runs = self.ports.chunk_by(|port, next| port + 1 == *next);
        let ranges = runs.filter_map(|run| Some((u64::from(*run.first()?), u64::from(*run.last()?))));
        UnusedHold {
            role: Role::new(&self.role),
            amounts,
            // The ports came from the offers of one agent, so they are valid ranges.
            ports: Ranges::new(ranges).unwrap_or_default(),
            accepted: AcceptedReservations {
                unreserved: self.accepts_unreserved,
                own_role: self.accepts_reserved,
            },
        }
    }
}

impl UnusedHold {
    /// The part of an agent's free resources that is held. It is smaller than the hold if less is free.
    #[must_use]
    pub fn part_of(&self, free: &Resources) -> Resources {
        let usable = free.open_to(&self.role, self.accepted);
        let mut wanted = Resources::new();
        for (name, milli) in &self.amounts {
            wanted.add(&Resources::one(
                name,
                Value::Scalar(Scalar::from_milli(usable.milli(name).min(*milli))),
            ));
        }
        let free_ports = Ranges::new(usable.ranges("ports")).unwrap_or_default();
        wanted.add(&Resources::one(
            "ports",
            Value::Ranges(free_ports.without(&free_ports.without(&self.ports))),
        ));
        // `usable` contains everything in `wanted`.
        usable.pick(&wanted).unwrap_or_default()
    }
}

impl CapacityHolds {
    /// Whether there are no holds, which is the usual case.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All holds.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<CapacityHold>> {
        self.0.values()
    }

    /// The holds of one app.
    pub fn of_app<'a>(&'a self, app_id: &'a str) -> impl Iterator<Item = &'a Arc<CapacityHold>> {
        let keys = self.0.keys_after(&(app_id.to_owned(), String::new()));
        keys.take_while(move |(id, _)| id == app_id).filter_map(|key| self.0.get(key))
    }

    /// The holds that differ in a later state: the app ID and agent ID, and the new hold unless it was removed.
    pub fn changes<'a>(
        &'a self,
        later: &'a Self,
    ) -> impl Iterator<Item = (&'a (String, String), Option<&'a Arc<CapacityHold>>)> {
        self.0.changes(&later.0).into_iter().map(|(key, _, after)| (key, after))
    }

    pub(super) fn apply(&mut self, holds: Vec<CapacityHold>) {
        for hold in holds {
            let key = (hold.app_id.clone(), hold.agent_id.clone());
            match hold.places {
                0 => self.0.remove(&key),
                _ => self.0.insert(key, Arc::new(hold)),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use mesita_base::time::Timestamp;

    use super::*;
    use crate::{Command, State};

    fn parse(text: &str) -> Resources {
        Resources::parse(text).expect("valid resources")
    }

    fn hold(app_id: &str, places: u32) -> CapacityHold {
        CapacityHold {
            app_id: app_id.to_owned(),
            agent_id: "agent".to_owned(),
            role: "eng".to_owned(),
            places,
            amounts: [("cpus".to_owned(), 2_000), ("mem".to_owned(), 64_000)].into(),
            ports: vec![31_000, 31_005],
            accepts_unreserved: true,
            accepts_reserved: true,
            ..CapacityHold::default()
        }
    }

    #[test]
    fn only_what_is_free_and_not_used_by_the_app_is_held() {
        let unused = hold("/web", 2).unused([&parse("cpus:0.5;mem:100")].into_iter());
        let held = unused.part_of(&parse("cpus:4;mem:512;ports:[31001-31009]"));
        assert_eq!(held, parse("cpus:1.5;ports:[31005-31005]"));
        assert_eq!(unused.part_of(&parse("cpus:0.25;cpus(ops):8")), parse("cpus:0.25"));
        assert_eq!(unused.part_of(&Resources::new()), Resources::new());
    }

    #[test]
    fn reserved_resources_are_held_only_if_the_app_can_use_them() {
        let free = parse("cpus:4;cpus(eng):4");
        let part = |hold: CapacityHold| hold.unused(std::iter::empty()).part_of(&free);
        assert_eq!(part(hold("/web", 1)), parse("cpus(eng):2"));
        assert_eq!(part(CapacityHold { accepts_reserved: false, ..hold("/web", 1) }), parse("cpus:2"));
    }

    #[test]
    fn holds_survive_the_log_and_a_snapshot() {
        let mut state = State::default();
        for holds in [vec![hold("/a", 1), hold("/a/b", 1), hold("/web", 2)], vec![hold("/a/b", 0)]] {
            let command = Command::decode(&Command::HoldCapacity(holds).encode()).expect("our own bytes");
            state.apply(command, Timestamp::default());
        }
        let restored = State::decode(&state.encode()).expect("our own bytes");
        assert_eq!(restored, state);
        let places = |id| Vec::from_iter(restored.capacity().of_app(id).map(|hold| hold.places));
        assert_eq!(["/a", "/a/b", "/web"].map(places), [vec![1], vec![], vec![2]]);
    }
}
