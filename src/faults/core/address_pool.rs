//! Predicts the address that the engine gives to a new container.
//!
//! The engine tells that address only when the program of the container is about to run, and may have connected. The
//! peers need their routes before that, or a short command would slip through a fault. A wrong prediction is corrected at
//! the start of either container, and costs an unrelated one a retransmission at most.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

/// The addresses of one family in a network.
#[derive(Debug)]
pub(crate) struct AddressPool {
    pub(crate) subnet: IpNet,
    /// The part of the subnet from which the engine chooses, if not all of it.
    pub(crate) range: Option<IpNet>,
    /// `None` if the engine does not tell it. It then has the first address.
    pub(crate) gateway: Option<IpAddr>,
}

impl AddressPool {
    /// The lowest address that is free.
    pub(crate) fn next_address(&self, taken: &BTreeSet<IpAddr>) -> Option<IpAddr> {
        let range = self.range.unwrap_or(self.subnet);
        let mut usable =
            std::iter::once(range.network()).chain(range.hosts()).filter(|one| *one != self.subnet.network());
        let gateway = self.gateway.or_else(|| usable.next())?;
        usable.find(|address| *address != gateway && !taken.contains(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_address_is_the_lowest_free_one_of_the_range() {
        let taken = ["10.0.0.2", "10.0.0.4", "fd00::2"].map(|address| address.parse().unwrap()).into();
        for (subnet, range, gateway, expected) in [
            ("10.0.0.0/24", "", "", "10.0.0.3"),
            ("10.0.0.0/24", "", "10.0.0.254", "10.0.0.1"),
            ("10.0.0.0/24", "10.0.0.128/25", "10.0.0.1", "10.0.0.128"),
            ("10.0.0.0/30", "", "", ""),
            ("fd00::/64", "", "", "fd00::3"),
        ] {
            let subnet = subnet.parse().unwrap();
            let range = range.parse().ok();
            let gateway = gateway.parse().ok();
            assert_eq!(AddressPool { subnet, range, gateway }.next_address(&taken), expected.parse().ok());
        }
    }
}
