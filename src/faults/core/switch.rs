//! Decides what happens to each packet that a relay has taken from its container.
//!
//! **A reset** needs a segment with the exact sequence number that the receiver expects (RFC 5961). Every segment of a
//! connection reveals the numbers of both ends, so [`Switch::receive`] answers it with a RST to each end. If a number is
//! outdated, that end sends a challenge ACK, which is answered in the same way. An idle connection sends nothing, so
//! [`Switch::probe`] provokes a challenge ACK with a forged SYN.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use mesita_api::discovery::ProjectService;
use mesita_api::faults::LinkFault;
use mesita_base::rng::Rng;
use mesita_base::time::Mono;

use super::lane::{Lane, LaneEffects};
use super::netlink::Connection;
use super::packet::{Packet, RST, SYN};
use super::plan::ends_of;

/// The container that has an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AddressOwner {
    pub(crate) service: ProjectService,
    /// Whether packets can be given to it.
    pub(crate) has_relay: bool,
}

/// The packets between all relays.
#[derive(Debug)]
pub(crate) struct Switch {
    owners: BTreeMap<IpAddr, AddressOwner>,
    /// Both directions of each link with a fault, by sender and receiver.
    lanes: BTreeMap<ProjectService, BTreeMap<ProjectService, Lane>>,
    /// Packets that arrive at once.
    arrived: Vec<Packet>,
    rng: Rng,
}

impl Switch {
    pub(crate) fn new(seed: u64) -> Self {
        Self { owners: BTreeMap::new(), lanes: BTreeMap::new(), arrived: Vec::new(), rng: Rng::new(seed) }
    }

    /// Replaces the faults, the oldest first, and the addresses. Packets that wait are treated as the new faults demand.
    pub(crate) fn configure(
        &mut self,
        now: Mono,
        faults: &[LinkFault],
        owners: BTreeMap<IpAddr, AddressOwner>,
    ) {
        self.owners = owners;
        let mut wanted: BTreeMap<_, LaneEffects> = BTreeMap::new();
        for fault in faults {
            let [from, to] = ends_of(fault);
            if from != to {
                wanted.entry((to.clone(), from.clone())).or_default().add(fault, false);
            }
            wanted.entry((from, to)).or_default().add(fault, true);
        }
        let mut old = std::mem::take(&mut self.lanes);
        let mut waiting = Vec::new();
        for ((sender, receiver), effects) in wanted {
            let mut lane = old.get_mut(&sender).and_then(|lanes| lanes.remove(&receiver)).unwrap_or_default();
            waiting.push((sender.clone(), lane.change(effects)));
            self.lanes.entry(sender).or_default().insert(receiver, lane);
        }
        for (sender, lanes) in old {
            waiting.extend(lanes.into_values().map(|lane| (sender.clone(), lane.into_packets())));
        }
        for (sender, packets) in waiting {
            packets.into_iter().for_each(|packet| self.route(now, &sender, packet));
        }
    }

    /// Whether segments wait for a heal.
    pub(crate) fn holds_segments(&self) -> bool {
        self.lanes.values().flat_map(BTreeMap::values).any(Lane::holds_segments)
    }

    /// Drops those of them whose senders have none of these connections.
    pub(crate) fn keep_only(&mut self, open: &BTreeSet<Connection>) {
        let lanes = self.lanes.values_mut().flat_map(BTreeMap::values_mut);
        lanes.filter(|lane| lane.holds_segments()).for_each(|lane| lane.keep_only(open));
    }

    /// Takes a packet that a container of `sender` has sent.
    pub(crate) fn receive(&mut self, now: Mono, sender: &ProjectService, bytes: Vec<u8>) {
        let Some(packet) = Packet::parse(bytes) else { return };
        if !self.lane(sender, packet.destination).is_some_and(|lane| lane.is_full(now)) {
            self.route(now, sender, packet);
        }
    }

    /// Makes a container of `service` send a segment of an open connection, if that connection is to be reset.
    pub(crate) fn probe(&mut self, service: &ProjectService, connection: Connection) {
        let Connection { local, remote } = connection;
        // Replicas of a service reset each other, but not the connections within one container.
        if local.ip() != remote.ip()
            && self.lane(service, remote.ip()).is_some_and(|lane| lane.effects().resets)
        {
            self.arrived.push(Packet::forge(remote, local, SYN, 0));
        }
    }

    /// Takes out the packets whose time has come, in the order in which they are to be delivered.
    pub(crate) fn take_arrived(&mut self, now: Mono) -> Vec<Packet> {
        for lane in self.lanes.values_mut().flat_map(BTreeMap::values_mut) {
            self.arrived.extend(std::iter::from_fn(|| lane.pop_arrived(now)));
        }
        std::mem::take(&mut self.arrived)
    }

    /// When [`Switch::take_arrived`] has more.
    pub(crate) fn next_arrival(&self) -> Option<Mono> {
        self.lanes.values().flat_map(BTreeMap::values).filter_map(Lane::next_arrival).min()
    }

    fn lane(&self, sender: &ProjectService, destination: IpAddr) -> Option<&Lane> {
        self.lanes.get(sender)?.get(&self.owners.get(&destination)?.service)
    }

    fn route(&mut self, now: Mono, sender: &ProjectService, packet: Packet) {
        // Such as the multicast with which the kernel greets a new device.
        let Some(owner) = self.owners.get(&packet.destination) else { return };
        let Some(lane) = self.lanes.get_mut(sender).and_then(|lanes| lanes.get_mut(&owner.service)) else {
            return self.arrived.push(packet);
        };
        let Some(segment) = packet.tcp.filter(|segment| lane.effects().resets && !segment.has(SYN | RST))
        else {
            return lane.admit(now, packet, owner.has_relay, &mut self.rng);
        };
        // This may be the ACK that completes a handshake.
        if !segment.has_content() {
            self.arrived.push(packet);
        }
        self.arrived.push(Packet::forge(segment.source, segment.destination, RST, segment.sequence));
        self.arrived.push(Packet::forge(segment.destination, segment.source, RST, segment.acknowledgment));
    }
}
